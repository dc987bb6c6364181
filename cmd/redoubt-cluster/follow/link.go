package follow

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/show"
	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/target"
	"github.com/redoubtdb/redoubt/resp/client"
)

const (
	linkBufferBytes = 256 << 10
	// linkTimeout is how long a master may be silent, as Redis' repl-timeout. stallTimeout is how
	// long if it is known to have more.
	linkTimeout  = time.Minute
	stallTimeout = 5 * time.Second
	// snapshotPause lies between a snapshot that has failed and the next, each of which is a fork.
	snapshotPause = 2 * time.Second
	// markBytes is the length of the mark behind a snapshot whose size was not known.
	markBytes = 40
	// valkeyVersion is the newest Valkey whose files package rdb reads. To a replica that names no
	// version, Valkey sends no hash with times of fields.
	valkeyVersion = "9.2.0"
)

var (
	// errRefused is returned when a master will not have this replica.
	errRefused = errors.New("the source refuses to be followed")
	// errAbandoned is returned by a link whose history is of no more use.
	errAbandoned = errors.New("a new snapshot is needed")
)

// history is a snapshot and the stream behind it.
type history struct {
	start    position
	snapshot *scratch
	spool    *spool

	id        atomic.Pointer[string] // is set before bytes of that id enter the spool
	received  atomic.Int64           // the offset of the spool's end
	abandoned atomic.Bool            // the target no longer matches it

	found   atomic.Int64 // keys in the snapshot
	counts  target.Counts
	keys    atomic.Int64             // how many the master had when it was last asked
	settled atomic.Pointer[position] // applied with no key in doubt; nil: it is not loaded yet
	wrote   atomic.Int64             // the offset of the last write that expiry cannot have caused
	deleted atomic.Int64             // the offset of the last one that it can
	ackNow  chan struct{}            // what the master has asked about is settled

	mu      sync.Mutex // guards what is below
	marks   []mark     // that are not reached yet
	reached time.Time  // of the last mark that is
}

// mark is an offset that the master had at some time.
type mark struct {
	offset int64
	at     time.Time
}

func (h *history) mark(v *view) {
	h.keys.Store(v.keys)
	h.mu.Lock()
	defer h.mu.Unlock()
	h.marks = append(h.marks[:min(len(h.marks), maxMarks)], mark{v.offset, v.at})
}

// lag returns how long ago the master is last known to have had nothing that is missing here.
func (h *history) lag() time.Duration {
	h.mu.Lock()
	defer h.mu.Unlock()
	settled := h.settled.Load()
	for settled != nil && len(h.marks) > 0 && h.marks[0].offset <= settled.offset {
		h.reached, h.marks = h.marks[0].at, h.marks[1:]
	}
	return time.Since(h.reached) // forever, if none is reached
}

func (h *history) close() {
	h.snapshot.close()
	h.spool.close()
}

// receive keeps a link to the master until ctx ends.
func (s *shard) receive(ctx context.Context) error {
	for {
		err := s.replicate(ctx)
		wait := tick
		if s.arrived.Swap(-1) >= 0 {
			wait = snapshotPause
		}
		switch {
		case ctx.Err() != nil:
			return nil
		case isFinal(err):
			return err
		case !errors.Is(err, errAbandoned):
			s.complain(err)
		}
		pause(ctx, wait)
	}
}

// replicate is the life of one link.
func (s *shard) replicate(ctx context.Context) error {
	v, err := s.probe(ctx)
	if err != nil {
		return err
	}
	c, err := s.from.Dial(ctx, v.addr)
	if err != nil {
		return err
	}
	defer c.Close()
	defer context.AfterFunc(ctx, c.Close)()
	l := &link{shard: s, addr: v.addr, heard: time.Now()}
	if err = l.begin(c); err == nil {
		err = l.stream(ctx)
	}
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		err = errors.New("the master has closed it")
	}
	return fmt.Errorf("the link to %s: %w", v.addr, err)
}

// link is a replica's connection.
type link struct {
	shard   *shard
	addr    string
	socket  net.Conn
	in      *bufio.Reader // of the link itself
	heard   time.Time
	history *history // nil until the stream begins
}

// begin continues the latest history, or receives the snapshot of a new one.
func (l *link) begin(c *client.Conn) error {
	s := l.shard
	c.Do("CLIENT", "SETNAME", "redoubt-follow")
	c.Do("REPLCONF", "version", valkeyVersion) // Redis does not know it
	if _, err := c.Ask("REPLCONF", "capa", "eof", "capa", "psync2"); err != nil {
		return err
	}
	h, request := s.latest.Load(), client.AppendCommand(nil, "PSYNC", "?", "-1")
	if h != nil && !h.abandoned.Load() {
		request = client.AppendCommand[any](nil, "PSYNC", *h.id.Load(), h.received.Load()+1)
	}
	if err := c.Send(request, linkTimeout).Err; err != nil {
		return err
	}
	l.socket, l.in = c.Socket(), bufio.NewReaderSize(l, linkBufferBytes)
	s.arrived.Store(0) // a master answers only when it begins its snapshot
	line, err := readLine(l.in)
	words := strings.Fields(line)
	if err == nil && len(words) == 3 && words[0] == "+FULLRESYNC" {
		if offset, err := strconv.ParseInt(words[2], 10, 64); err == nil {
			return l.beginHistory(position{words[1], offset})
		}
	}
	s.arrived.Store(-1)
	switch {
	case err != nil:
		return err
	case h != nil && len(words) == 2 && words[0] == "+CONTINUE":
		h.id.Store(&words[1])
		l.history = h
		s.trouble.Store(nil)
		s.say("Continuing with the stream of %s", l.addr)
		return nil
	case h == nil && strings.HasPrefix(line, "-ERR") && !strings.Contains(line, "failing over"):
		return fmt.Errorf("PSYNC: %s: %w", line[1:], errRefused)
	}
	return fmt.Errorf("PSYNC: %s", strings.TrimPrefix(line, "-"))
}

// beginHistory receives a snapshot, and hands it to the goroutine that applies.
func (l *link) beginHistory(start position) error {
	s := l.shard
	file, err := newScratch()
	if err != nil {
		return err
	}
	if err := readSnapshot(l.in, file, &s.arrived); err != nil {
		file.close()
		return err
	}
	h := &history{start: start, snapshot: file, spool: newSpool(segmentBytes),
		ackNow: make(chan struct{}, 1)}
	h.id.Store(&start.id)
	h.received.Store(start.offset)
	if last := s.latest.Swap(h); last != nil {
		last.spool.end()
	}
	select {
	case unused := <-s.histories:
		unused.close()
	default:
	}
	s.say("Received a snapshot of %s from %s", show.Bytes(file.size), l.addr)
	s.histories <- h
	l.history = h
	s.arrived.Store(-1)
	s.trouble.Store(nil)
	return nil
}

// readLine passes over the empty lines with which a master says that it is at work.
func readLine(in *bufio.Reader) (string, error) {
	for {
		line, err := in.ReadSlice('\n')
		if line = bytes.TrimSpace(line); err != nil || len(line) > 0 {
			return string(line), err
		}
	}
}

// readSnapshot copies a snapshot, which begins with its size, or else with the mark that ends it.
// Behind that mark a master sends nothing until it is acknowledged.
func readSnapshot(in *bufio.Reader, to io.Writer, arrived *atomic.Int64) error {
	head, err := readLine(in)
	if err != nil {
		return err
	}
	end, marked := strings.CutPrefix(head, "$EOF:")
	left, err := strconv.ParseInt(head[1:], 10, 64)
	if marked && len(end) != markBytes || !marked && (head[0] != '$' || err != nil || left < 0) {
		return fmt.Errorf("in place of a snapshot came %.100q", head)
	}
	for marked || left > 0 {
		least := 1
		if marked {
			least = markBytes + 1 // no snapshot is empty
		}
		if _, err := in.Peek(least); err != nil {
			return err
		}
		b, _ := in.Peek(in.Buffered())
		n := int(min(int64(len(b)), left))
		if marked {
			n = len(b) - markBytes // the rest may be the mark
		}
		if _, err := to.Write(b[:n]); err != nil {
			return err
		}
		arrived.Add(int64(n))
		if marked && string(b[n:]) == end {
			_, err := in.Discard(len(b))
			return err
		}
		_, _ = in.Discard(n) // they are buffered
		left -= int64(n)
	}
	return nil
}

// stream copies the link into the spool, and acknowledges what has been applied.
func (l *link) stream(ctx context.Context) error {
	ctx, stop := context.WithCancel(ctx)
	var acks sync.WaitGroup
	acks.Go(func() { l.acknowledge(ctx) })
	defer acks.Wait()
	defer stop()
	for {
		if _, err := l.in.Peek(1); err != nil {
			return err
		}
		b, _ := l.in.Peek(l.in.Buffered())
		if _, err := l.history.spool.Write(b); errors.Is(err, os.ErrClosed) {
			return errAbandoned
		} else if err != nil {
			return err
		}
		l.history.received.Add(int64(len(b)))
		_, _ = l.in.Discard(len(b)) // they are buffered
	}
}

// acknowledge does so at every tick, and as soon as the master's REPLCONF GETACK is settled.
func (l *link) acknowledge(ctx context.Context) {
	for ctx.Err() == nil {
		_ = l.socket.SetWriteDeadline(time.Now().Add(stallTimeout)) // Write fails too
		ack := client.AppendCommand[any](nil, "REPLCONF", "ACK", l.ackOffset())
		if _, err := l.socket.Write(ack); err != nil {
			return // the master ends a link without acknowledgements
		}
		select {
		case <-l.history.ackNow:
		case <-time.After(tick):
		case <-ctx.Done():
		}
	}
}

// ackOffset returns what the master is told. FAILOVER would pick this link if that were the
// master's own offset, so it is one byte less than what is settled. That is enough for WAIT, since
// the GETACK follows the write. A master that shuts down waits for equal offsets, and loses
// nothing if what it has sent is still in the spool.
func (l *link) ackOffset() int64 {
	if v := l.shard.seen.Load(); v.stopping && v.addr == l.addr {
		return l.history.received.Load()
	}
	if settled := l.history.settled.Load(); settled != nil {
		return max(0, settled.offset-1)
	}
	return 0
}

// Read waits for the master as long as the link is of use.
func (l *link) Read(b []byte) (int, error) {
	for {
		v, h := l.shard.seen.Load(), l.history
		if h != nil && h.abandoned.Load() {
			return 0, errAbandoned
		}
		if err := l.socket.SetReadDeadline(time.Now().Add(tick)); err != nil {
			return 0, err
		}
		n, err := l.socket.Read(b)
		silent := time.Since(l.heard)
		switch {
		case v.addr != l.addr:
			return 0, fmt.Errorf("the master is now %s", v.addr)
		case n > 0:
			l.heard = time.Now()
			return n, nil
		case !errors.Is(err, os.ErrDeadlineExceeded):
			return 0, err
		case silent > linkTimeout, h != nil && silent > stallTimeout &&
			(v.offset > h.received.Load() || v.id != *h.id.Load()):
			return 0, errors.New("nothing arrives")
		}
	}
}
