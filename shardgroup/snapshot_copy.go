package shardgroup

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/shardgroup/bus"
)

// How a member fetches another member's snapshot outside of Raft. A held member does so to get past
// an entry (hold.go), and a witness to replace a long log (witness.go).
//
// The snapshot is fetched in parts (copier). Each part is a call of its own:
//
//	request:   index that the snapshot has to hold, offset         8 bytes each
//	answer:    length of the description, description, bytes       the length in 4 bytes
//
// An answer without bytes is the end. If the description changes, the source has another snapshot
// by now, and the copy fails.

const (
	// copyPart is how many bytes a part has.
	copyPart = 4 << 20
	// copyTimeout bounds the call for one part of a snapshot. The first may have to wait for the
	// snapshot to be taken. If that is too short, the next attempts wait four times as long each,
	// up to maxCopyWait.
	copyTimeout = 5 * time.Minute
	maxCopyWait = 4 * time.Hour
)

// copySource is a snapshot that another member is copying from this one.
type copySource struct {
	about  []byte
	file   io.ReadCloser
	offset uint64
	limit  *time.Timer // closes the file if no further call comes
}

// copySources holds what other members are copying, by server id. A call takes its source out while
// it works with it. If no more calls come the file is closed: as long as it is open the disk keeps
// its space.
type copySources struct {
	mu     sync.Mutex // guards what follows
	idle   map[string]*copySource
	closed bool
}

// take removes and returns a member's source; nil if there is none, or another call is using it.
func (c *copySources) take(id string) *copySource {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.idle[id]
	if s != nil {
		s.limit.Stop()
		delete(c.idle, id)
	}
	return s
}

// put keeps a source for the next call. What that member was copying before is given up.
func (c *copySources) put(id string, s *copySource) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		_ = s.file.Close()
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
	_ = s.file.Close()
}

func (c *copySources) close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.closed = true
	for _, s := range c.idle {
		s.end()
	}
}

// serveCopy answers with a part of this member's newest snapshot.
func (g *Group) serveCopy(_ context.Context, from bus.Identity, body []byte) ([]byte, error) {
	if g.member == nil || len(body) != 16 {
		return nil, ErrNotOwned
	}
	index, offset := binary.BigEndian.Uint64(body), binary.BigEndian.Uint64(body[8:])
	s := g.copying.take(from.ServerID())
	if s != nil && offset != s.offset {
		_ = s.file.Close()
		s = nil
	}
	if s == nil {
		if offset != 0 {
			return nil, errCopyLost
		}
		about, file, err := g.replica.OpenSnapshot(index)
		if err != nil {
			return nil, err
		}
		s = &copySource{about: about, file: file}
	}
	answer := binary.BigEndian.AppendUint32(nil, uint32(len(s.about)))
	answer = append(answer, s.about...)
	head := len(answer)
	answer = append(answer, make([]byte, copyPart)...)
	n, err := io.ReadFull(s.file, answer[head:])
	if errors.Is(err, io.ErrUnexpectedEOF) {
		err = nil
	}
	if err != nil {
		_ = s.file.Close()
		if errors.Is(err, io.EOF) {
			return answer[:head], nil
		}
		return nil, err
	}
	s.offset += uint64(n)
	g.copying.put(from.ServerID(), s)
	return answer[:head+n], nil
}

var errCopyLost = errors.New("shardgroup: this part of the snapshot is not at hand; begin anew")

// copyState stores another member's state as a snapshot of this one.
func (g *Group) copyState(ctx context.Context, from string, index uint64) error {
	g.log.Warn("taking over the state of another member", "from", from, "entry", index)
	c, err := g.copyFrom(ctx, from, index)
	if err != nil {
		return err
	}
	if err := g.replica.StoreSnapshot(c.about, c); err != nil {
		return fmt.Errorf("copying the state of %s: %w", from, err)
	}
	return nil
}

// copier reads the snapshot of another member.
type copier struct {
	ctx    context.Context
	g      *Group
	from   string
	index  uint64
	offset uint64
	about  []byte
	part   []byte
	over   bool
}

// copyFrom begins to read the snapshot of another member, which has to hold the entry at index.
func (g *Group) copyFrom(ctx context.Context, from string, index uint64) (*copier, error) {
	c := &copier{ctx: ctx, g: g, from: from, index: index}
	began, wait := time.Now(), max(copyTimeout, time.Duration(g.copyWait.Load()))
	if err := c.fill(wait); err != nil {
		if time.Since(began) >= wait {
			g.copyWait.Store(int64(min(4*wait, maxCopyWait)))
		}
		return nil, fmt.Errorf("copying the state of %s: %w", from, err)
	}
	return c, nil
}

// Read implements io.Reader.
func (c *copier) Read(b []byte) (int, error) {
	if len(c.part) == 0 && !c.over {
		if err := c.fill(copyTimeout); err != nil {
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
func (c *copier) fill(timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(c.ctx, timeout)
	defer cancel()
	ask := binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, c.index), c.offset)
	answer, err := c.g.call(ctx, c.from, "copy", ask)
	if err != nil {
		return err
	}
	if len(answer) < 4 || len(answer)-4 < int(binary.BigEndian.Uint32(answer)) {
		return errors.New("malformed answer")
	}
	head := 4 + int(binary.BigEndian.Uint32(answer))
	about, part := answer[4:head], answer[head:]
	if c.about != nil && string(about) != string(c.about) {
		return errCopyLost
	}
	c.about, c.part, c.over = about, part, len(part) == 0
	c.offset += uint64(len(part))
	return nil
}
