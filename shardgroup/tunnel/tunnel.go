// Package tunnel carries messages in both directions between two members of a cluster, over one
// connection of the bus. A message is a kind and a body. What they mean is not its job, and neither
// is sending anything again: when a tunnel ends, what was under way may or may not have arrived.
//
// # Batches
//
// Send copies a message into a buffer, and never waits. Flush writes the buffer in the caller's
// goroutine, as far as the socket takes it at once, so a batch costs one system call and wakes no
// goroutine. The tunnel's writer goroutine takes over what is left, and everything after FlushSoon.
// At the other end Run reads, and calls the Handler in its own goroutine.
//
// # Order
//
// A message of more than FrameBytes is long. Long messages wait in a queue of their own, and are
// sent one after another, a frame with each batch. So a short message that is given to Send can
// overtake that queue, and nothing else is ever reordered. SendInOrder puts a message at the end of
// that queue unless it is empty, so that it arrives after everything that was sent before it.
//
// # Memory
//
// A sender that can wait does so while Queued is above RoomBytes. For those that cannot, the tunnel
// ends at MaxQueuedBytes. A receiver holds one long message at most.
//
// # Silence
//
// Each end looks at its tunnel four times in a time-out. Unless it has both written and read since
// the last look, it sends a ping, which the other end answers. So the ends need not agree on the
// time-out. After four looks without anything read it ends the tunnel. It counts looks and not
// time, so that it does not blame the peer for a pause of its own. If only one direction fails, the
// end that hears nothing closes the connection, which the other one sees.
package tunnel

import (
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redoubtdb/redoubt/shardgroup/bus"
)

// Limits of a tunnel.
const (
	FrameBytes      = 64 << 10  // the longest short message, and a part of a long one
	MaxRequestBytes = 64 << 20  // the longest message of the end that dialed
	MaxReplyBytes   = 1<<31 - 1 // the longest message of the end that accepted
	RoomBytes       = 8 << 20   // with this much queued, senders should wait
	MaxQueuedBytes  = 1 << 30   // with this much queued besides one long message, Send overflows

	looksPerTimeout = 4
)

// Errors of a tunnel. It can also end with one of the connection, of the bus or of its Handler.
var (
	// ErrTooLarge is returned when a message exceeds the limit of its direction. The tunnel goes on.
	ErrTooLarge = errors.New("tunnel: message too large")
	// ErrClosed is returned when this end has closed the tunnel.
	ErrClosed = errors.New("tunnel: closed")
	// ErrSilent is returned when nothing was read for the time-out.
	ErrSilent = errors.New("tunnel: the peer is silent")
	// ErrOverflow is returned when a message was sent beyond MaxQueuedBytes.
	ErrOverflow = errors.New("tunnel: too much waits to be sent")
	// ErrMalformed is returned when the peer has sent something that is no frame.
	ErrMalformed = errors.New("tunnel: malformed frame")
)

// Handler receives what happens in a tunnel. Its functions may call the tunnel's methods. Nothing
// is read while Message or Drained runs, so if that lasts for the time-out, the tunnel ends.
type Handler struct {
	// Message gets each message. A body of more than FrameBytes may be kept; a shorter one is valid
	// only during the call. An error ends the tunnel.
	Message func(kind byte, body []byte) error
	// Drained, if set, is called after the last of the messages that have arrived together.
	Drained func()
}

// Tunnel is one end of a tunnel. Its methods may be called from any goroutine.
type Tunnel struct {
	conn         bus.Stream
	timeout      func() time.Duration
	limits       limits
	heard, wrote atomic.Bool   // since the last look
	wake         chan struct{} // holds a token when the writer has to look for work
	done         chan struct{}

	mu  sync.Mutex // guards the rest; not held during a write or a callback
	err error      // why the tunnel has ended
	out outbox
}

// limits are those of one end, in bytes.
type limits struct{ send, receive, queued int }

func newTunnel(conn bus.Stream, timeout func() time.Duration, l limits) *Tunnel {
	return &Tunnel{
		conn: conn, timeout: timeout, limits: l,
		wake: make(chan struct{}, 1), done: make(chan struct{}),
	}
}

// Peer is the member at the other end.
func (t *Tunnel) Peer() bus.Identity { return t.conn.Peer() }

// Run serves the tunnel until it ends, and returns the reason. No function of h runs afterwards.
// It must be called once.
func (t *Tunnel) Run(h Handler) error {
	var helpers sync.WaitGroup
	helpers.Go(func() { t.end(t.writeLoop()) })
	helpers.Go(func() { t.end(t.watch()) })
	t.end(t.readLoop(h))
	helpers.Wait()
	return t.Err()
}

// Close ends the tunnel, and drops what has not been written. It does not wait for Run.
func (t *Tunnel) Close() { t.end(ErrClosed) }

// Done is closed when the tunnel has ended. Its Handler may still be running then.
func (t *Tunnel) Done() <-chan struct{} { return t.done }

// Err returns why the tunnel has ended, or nil.
func (t *Tunnel) Err() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.err
}

// end ends the tunnel, unless it has ended already.
func (t *Tunnel) end(reason error) {
	t.mu.Lock()
	first := t.err == nil
	if first {
		t.err, t.out = reason, outbox{}
	}
	t.mu.Unlock()
	if first {
		close(t.done)
		_ = t.conn.Close()
	}
}

// readLoop hands the messages to h, until an error.
func (t *Tunnel) readLoop(h Handler) error {
	in := parser{limit: t.limits.receive, ping: func() { t.signal(framePong) }}
	handed := false // since the last call of Drained
	in.message = func(kind byte, body []byte) error {
		select {
		case <-t.done:
			return ErrClosed
		default:
		}
		handed = true
		return h.Message(kind, body)
	}
	for {
		n, err := t.conn.Read(in.space())
		if n == 0 && err != nil {
			return err
		}
		t.heard.Store(true)
		if err := in.parse(n); err != nil {
			return err
		}
		if handed && h.Drained != nil && !t.conn.Buffered() {
			handed = false
			h.Drained()
		}
	}
}

// watch looks at the tunnel until it has ended, or has to end.
func (t *Tunnel) watch() error {
	timer := time.NewTimer(t.timeout() / looksPerTimeout)
	defer timer.Stop()
	var progress time.Time
	for silent := 0; silent < looksPerTimeout; timer.Reset(t.timeout() / looksPerTimeout) {
		select {
		case <-timer.C:
		case <-t.done:
			return ErrClosed
		}
		if err := t.conn.Admitted(); err != nil {
			return err
		}
		before := progress
		progress = t.conn.ReadProgress()
		if silent++; t.heard.Swap(false) || progress.After(before) {
			silent = 0
		}
		if !t.wrote.Swap(false) || silent > 0 {
			t.signal(framePing)
		}
	}
	return ErrSilent
}
