package shardgroup

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/slotmap"
)

// How a member fetches another member's snapshot outside of Raft. A held member does so to get past
// an entry (hold.go), a witness to replace a long log (witness_role.go), and the origin of a
// recovery to build its seed (sealed.go).
//
// A SnapshotCopy fetches parts from a SnapshotSource. Each part is a call of its own:
//
//	request:   index that the snapshot has to hold, offset         8 bytes each
//	answer:    length of the description, description, bytes       the length in 4 bytes
//
// An answer without bytes is the end. If the description changes, the source has another snapshot
// by now, and the copy fails. A recovery has requests of its own, with the same answers.

const (
	// copyPart is how many bytes a part has.
	copyPart = 4 << 20
	// copyTimeout bounds the wait for one part of a snapshot. The first may have to wait for the
	// snapshot to be taken. If that is too short, the next attempts wait four times as long each,
	// up to maxCopyWait.
	copyTimeout = 5 * time.Minute
	maxCopyWait = 4 * time.Hour
)

// ErrSnapshotChanged is returned when the source has another snapshot than at the first part.
var ErrSnapshotChanged = errors.New("shardgroup: the source has another snapshot by now")

// SnapshotSource answers one receiver's calls. It keeps the file open from one part to the next.
// The zero value is ready.
type SnapshotSource struct {
	about  []byte
	file   io.ReadCloser // nil: closed
	offset uint64        // how much of file has been read
}

// Part returns the answer for an offset. Unless that follows the previous part it calls open.
func (s *SnapshotSource) Part(
	offset uint64, open func() (about []byte, file io.ReadCloser, err error),
) ([]byte, error) {
	if s.file == nil || s.offset != offset {
		s.Close()
		about, file, err := open()
		if err != nil {
			return nil, err
		}
		*s = SnapshotSource{about, file, offset}
		if _, err := io.CopyN(io.Discard, file, int64(offset)); err != nil {
			s.Close()
			return nil, fmt.Errorf("%w: %w", ErrSnapshotChanged, err)
		}
	}
	answer := bytes.NewBuffer(binary.BigEndian.AppendUint32(nil, uint32(len(s.about))))
	answer.Write(s.about)
	answer.Grow(copyPart + bytes.MinRead)
	n, err := answer.ReadFrom(io.LimitReader(s.file, copyPart))
	if s.offset += uint64(n); err != nil || n == 0 {
		s.Close()
	}
	if err != nil {
		return nil, err
	}
	return answer.Bytes(), nil
}

// Close closes the file, if it is open.
func (s *SnapshotSource) Close() {
	if s.file != nil {
		_ = s.file.Close() // it was only read
		s.file = nil
	}
}

// SnapshotCopy reads the snapshot of another member.
type SnapshotCopy struct {
	About []byte // its description

	fetch  func(offset uint64) (answer []byte, err error)
	offset uint64
	part   []byte
	over   bool
}

// CopySnapshot fetches the first part. fetch returns the result of SnapshotSource.Part.
func CopySnapshot(fetch func(offset uint64) (answer []byte, err error)) (*SnapshotCopy, error) {
	c := &SnapshotCopy{fetch: fetch}
	if err := c.fill(); err != nil {
		return nil, err
	}
	return c, nil
}

// Read implements io.Reader.
func (c *SnapshotCopy) Read(b []byte) (int, error) {
	if len(c.part) == 0 && !c.over {
		if err := c.fill(); err != nil {
			return 0, err
		}
	}
	if len(c.part) == 0 {
		return 0, io.EOF
	}
	n := copy(b, c.part)
	c.part = c.part[n:]
	return n, nil
}

// fill fetches the next part.
func (c *SnapshotCopy) fill() error {
	answer, err := c.fetch(c.offset)
	if err != nil {
		return err
	}
	if len(answer) < 4 || len(answer)-4 < int(binary.BigEndian.Uint32(answer)) {
		return errors.New("malformed answer")
	}
	head := 4 + int(binary.BigEndian.Uint32(answer))
	about, part := answer[4:head], answer[head:]
	if c.About != nil && string(about) != string(c.About) {
		return ErrSnapshotChanged
	}
	c.About, c.part, c.over = about, part, len(part) == 0
	c.offset += uint64(len(part))
	return nil
}

// copySource is a SnapshotSource with a time limit between calls.
type copySource struct {
	SnapshotSource
	limit *time.Timer // closes the file if no further call comes
}

// copySources holds what other members are copying, by server id. A call takes its source out while
// it works with it. If no more calls come the file is closed: as long as it is open the disk keeps
// its space.
type copySources struct {
	mu     sync.Mutex // guards what follows
	idle   map[string]*copySource
	closed bool
}

// take removes and returns a member's source; a new one if it has none, or another call uses it.
func (c *copySources) take(id string) *copySource {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.idle[id]
	if s == nil {
		return new(copySource)
	}
	s.limit.Stop()
	delete(c.idle, id)
	return s
}

// put keeps a source for the next call. What that member was copying before is given up.
func (c *copySources) put(id string, s *copySource) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed || s.file == nil {
		s.Close()
		return
	}
	if old := c.idle[id]; old != nil {
		old.end()
	}
	if c.idle == nil {
		c.idle = map[string]*copySource{}
	}
	c.idle[id] = s
	s.limit = time.AfterFunc(copyTimeout, func() { c.giveUp(id, s) })
}

// giveUp closes a source for which no call has come.
func (c *copySources) giveUp(id string, s *copySource) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.idle[id] == s {
		delete(c.idle, id)
		s.end()
	}
}

func (s *copySource) end() {
	s.limit.Stop()
	s.Close()
}

func (c *copySources) close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.closed = true
	for _, s := range c.idle {
		s.end()
	}
}

// copies is a member's part in copies of snapshots, as the source or the receiver.
type copies struct {
	*base
	sources copySources
	wait    atomic.Int64 // ns: see copyTimeout
}

// serveCopy answers with a part of this member's newest snapshot.
func (cp *copies) serveCopy(_ context.Context, from bus.Identity, body []byte) ([]byte, error) {
	if cp.member == nil || len(body) != 16 {
		return nil, ErrNotOwned
	}
	index, offset := binary.BigEndian.Uint64(body), binary.BigEndian.Uint64(body[8:])
	s := cp.sources.take(from.ServerID())
	defer cp.sources.put(from.ServerID(), s)
	return s.Part(offset, func() ([]byte, io.ReadCloser, error) {
		return cp.replica.OpenSnapshot(index)
	})
}

// copyState stores another member's state as a snapshot of this one.
func (cp *copies) copyState(ctx context.Context, from string, index uint64) error {
	cp.log.Warn("taking over the state of another member", "from", from, "entry", index)
	c, err := cp.copyFrom(ctx, from, index)
	if err != nil {
		return err
	}
	if err := cp.replica.StoreSnapshot(c.About, c); err != nil {
		return fmt.Errorf("copying the state of %s: %w", from, err)
	}
	return nil
}

// copyFrom begins to read the snapshot of another member, which has to hold the entry at index.
func (cp *copies) copyFrom(ctx context.Context, from string, index uint64) (*SnapshotCopy, error) {
	began, wait := time.Now(), max(copyTimeout, time.Duration(cp.wait.Load()))
	method := methodOf(cp.opt.ID, cp.opt.Generation, "copy", false) // only data members serve it
	c, err := CopySnapshot(func(offset uint64) ([]byte, error) {
		timeout := copyTimeout
		if offset == 0 {
			timeout = wait
		}
		ask := binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, index), offset)
		return cp.bus.Fetch(ctx, slotmap.DataID(from), method, ask, timeout)
	})
	if err != nil {
		if time.Since(began) >= wait {
			cp.wait.Store(int64(min(4*wait, maxCopyWait)))
		}
		return nil, fmt.Errorf("copying the state of %s: %w", from, err)
	}
	return c, nil
}
