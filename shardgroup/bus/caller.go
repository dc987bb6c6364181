package bus

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"
)

// A waiting call sends a ping every pingEvery. It closes the connection if the peer has sent
// nothing for deadAfter since a request or a ping.
const (
	pingEvery = time.Second
	deadAfter = 3 * time.Second
)

// caller is one outgoing call connection; many calls run on it at a time.
type caller struct {
	bus   *Bus
	conn  *link
	out   *frameWriter
	self  Identity     // this node's identity when the connection was made
	asked atomic.Int64 // since when a reply is due, in ns after born; 0: none is due
	born  time.Time
	ended chan struct{} // closed when the connection is of no more use
	clock *peerClock

	receiving atomic.Bool // an answer has begun to arrive, and is not complete

	mu      sync.Mutex // guards the rest
	over    bool
	nextID  uint64
	waiting map[uint64]chan frame
}

// newCaller starts the reader of an outgoing connection.
func newCaller(b *Bus, conn *link, self Identity) (*caller, error) {
	c := &caller{
		bus: b, conn: conn, out: newFrameWriter(conn), self: self, born: time.Now(),
		ended: make(chan struct{}), waiting: make(map[uint64]chan frame), clock: newPeerClock(),
	}
	if !b.spawn(c.read) {
		_ = conn.Close()
		return nil, ErrClosed
	}
	return c, nil
}

// read hands each answer to its call until the connection ends.
func (c *caller) read() {
	defer c.end()
	in := bufio.NewReader(c)
	for {
		f, err := c.next(in)
		if err != nil {
			return
		}
		if f.kind == framePong {
			c.clock.set(f.payload)
			continue
		}
		c.mu.Lock()
		ch := c.waiting[f.id]
		delete(c.waiting, f.id)
		c.mu.Unlock()
		if ch != nil {
			ch <- f // buffered: never blocks
		}
	}
}

// next reads a frame, and keeps c.receiving up to date.
func (c *caller) next(in *bufio.Reader) (frame, error) {
	c.receiving.Store(false)
	f, size, err := readHead(in, MaxBody)
	if err == nil {
		c.receiving.Store(f.kind != framePong)
		f.payload, err = readPayload(in, size)
	}
	return f, err
}

// awaitIdle returns at the first tick at which no answer is arriving, or when ctx ends.
func (c *caller) awaitIdle(ctx context.Context, ticks <-chan time.Time) {
	for {
		select {
		case <-ticks:
			if !c.receiving.Load() {
				return
			}
		case <-ctx.Done():
			return
		}
	}
}

// Read reads from the connection. Any bytes end the peer's silence: a long answer may take more
// than deadAfter, and pongs wait behind it.
func (c *caller) Read(b []byte) (int, error) {
	n, err := c.conn.Read(b)
	if n > 0 {
		c.asked.Store(0)
	}
	return n, err
}

// end closes the connection; calls that wait see ended.
func (c *caller) end() {
	_ = c.conn.Close()
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.over {
		c.over = true
		close(c.ended)
	}
}

// usable reports whether a new call may be put on the connection. It closes a silent one: the last
// call may have given up before deadAfter.
func (c *caller) usable() bool {
	if c.silent() {
		c.end()
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return !c.over && c.bus.deps.Self() == c.self
}

// call runs one call. Errors with ErrNotSent: the handler did not run.
func (c *caller) call(ctx context.Context, name string, body []byte) ([]byte, error) {
	for {
		answer, err := c.once(ctx, name, body)
		if !errors.Is(err, ErrTooLate) || ctx.Err() != nil {
			return answer, err
		}
		c.clock.forget()
	}
}

// once sends a request and waits for its answer. If it returns ErrTooLate before the deadline, our
// estimate of the peer's clock is wrong.
func (c *caller) once(ctx context.Context, name string, body []byte) ([]byte, error) {
	id, answer, err := c.register()
	if err != nil {
		return nil, notSent(err)
	}
	defer c.unregister(id)
	request, err := c.timed(ctx, id, &request{method: name, body: body})
	if err != nil {
		return nil, notSent(err)
	}
	whole, err := c.out.write(ctx, request)
	if err != nil {
		if whole {
			return nil, fmt.Errorf("%w: %w", ErrConnectionLost, err)
		}
		return nil, notSent(err)
	}
	c.expectReply()
	f, err := c.await(ctx, id, answer)
	if err != nil {
		return nil, err
	}
	c.asked.Store(0) // the answer may have come before expectReply
	return f.result()
}

func (c *caller) register() (uint64, chan frame, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.over {
		return 0, nil, ErrConnectionLost
	}
	c.nextID++
	ch := make(chan frame, 1)
	c.waiting[c.nextID] = ch
	return c.nextID, ch, nil
}

func (c *caller) unregister(id uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.waiting, id)
}

// await waits for the answer of a call that was sent.
func (c *caller) await(ctx context.Context, id uint64, answer chan frame) (frame, error) {
	tick := time.NewTimer(pingEvery)
	defer tick.Stop()
	for {
		select {
		case f := <-answer:
			return f, nil
		case <-c.ended:
			select {
			case f := <-answer: // the answer arrived before the connection ended
				return f, nil
			default:
				return frame{}, ErrConnectionLost
			}
		case <-ctx.Done():
			if c.silent() {
				c.end()
			} else {
				c.bus.spawn(func() { c.cancel(id) })
			}
			return frame{}, ctx.Err()
		case <-tick.C:
			if c.silent() {
				c.end()
				return frame{}, ErrConnectionLost
			}
			c.expectReply()
			c.bus.spawn(func() { c.out.try(frame{kind: framePing}) })
			tick.Reset(pingEvery)
		}
	}
}

// cancel tells the peer that a call was abandoned. It also sends a ping, so that a live peer
// replies even if the handler does not return.
func (c *caller) cancel(id uint64) {
	if _, err := c.out.write(c.bus.ctx, frame{kind: frameCancel, id: id}); err == nil {
		c.out.try(frame{kind: framePing})
	}
}

// expectReply starts measuring the peer's silence, unless a reply is already due.
func (c *caller) expectReply() { c.asked.CompareAndSwap(0, int64(max(time.Since(c.born), 1))) }

// silent reports whether a reply has been due for deadAfter. The time is kept per connection, so a
// series of calls with shorter time-outs also detects a dead peer. A part of an encrypted record
// counts as a reply, though Read does not return it.
func (c *caller) silent() bool {
	asked := c.asked.Load()
	return asked != 0 && time.Since(c.born)-time.Duration(asked) >= deadAfter &&
		time.Since(c.conn.ReadProgress()) >= deadAfter
}

// result converts an answer frame to the return values of Call.
func (f frame) result() ([]byte, error) {
	if f.kind == frameResponse {
		return f.payload, nil
	}
	code, msg, err := decodeCoded(f.payload)
	if err != nil {
		return nil, err
	}
	switch f.kind {
	case frameError:
		return nil, &RemoteError{Code: code, Msg: msg}
	case frameRefusal:
		return nil, notSent(&Refusal{Code: code, Msg: msg})
	}
	return nil, errMalformed
}
