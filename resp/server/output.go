package server

import (
	"bytes"
	"context"
	"errors"
	"math"
	"net"
	"os"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/resp/server/config"
	"github.com/redoubtdb/redoubt/resp/server/poll"
)

// How replies and messages reach a client.
//
// One goroutine at a time writes to a connection, so that output is never interleaved.
//
//  1. Replies are gathered in Conn.out by the goroutine that serves the connection, or by the
//     applier while that goroutine waits for its request. When the client has sent nothing more
//     that is complete, the connection's goroutine writes them all at once (Conn.flush).
//  2. Other goroutines have messages for the client: a line of MONITOR, what was published, and
//     which keys a client has to forget. They leave them in the outbox (Conn.push), from any
//     goroutine, and never wait. The connection is notified (Conn.notify), and puts the messages
//     before the replies to what it reads next (Conn.takeMessages). So a message that was left
//     before a command was sent is there before its reply.
//  3. A command that waits gives its reply later, through the same two steps (waiting.go).
//  4. A client may send a whole pipeline before it reads the first reply; then neither side could
//     go on. So a write that stalls leaves the rest to a drainer, and the connection goes on
//     reading. While there is a drainer all output goes through it; it ends when it has caught up.
//     For most clients there never is one.
//  5. With TLS, Conn.flush encrypts what it sends, and from there on the way is the same: TLS
//     itself never sees that a write stalled, which would end it (tls.go).
//
// The output that waits for a client, in messages and with the drainer, is bounded by the
// client-output-buffer-limit of its class. A client that exceeds it is dropped at once with that
// output, as in Redis. A client that has not authenticated has a very low limit (maxStrangerBytes):
// errors are longer than the requests that cause them, and could fill the memory.
//
// Connections of the event loop go the same way. They are written to without waiting first; only if
// the client does not take all at once, a goroutine waits for it, and may start the drainer.

// Limits of the output path.
const (
	maxKeptReplyBytes = 64 << 10 // a larger reply buffer is freed after use
	maxUnsentBytes    = 1 << 30  // where the configuration sets no limit
	maxStrangerBytes  = 16 << 10 // the fixed limit for an unauthenticated client
	minBacklogBytes   = 16 << 10 // INFO shows less pending output as none
	minStallMilli     = 100      // a blocked write counts as stalled after at least this time
	maxStallMilli     = 200      // and after at most this time
	maxPieceBytes     = 64 << 10 // the size of one write of the drainer, so that it sees progress
	softGraceMilli    = 1        // the soft limit must be exceeded for longer than its seconds
	lingerPollMilli   = 10       // how often linger looks at the socket
)

// message is out-of-band output, such as a published message. All recipients share one value.
type message struct {
	resp2, resp3 []byte // its encoding in each protocol; nil: not sent in that protocol
	muted        bool   // suppressed by CLIENT REPLY OFF and SKIP, like a reply
	listening    bool   // sent to a RESP2 client only while it is subscribed
	monitored    bool   // a line of MONITOR

	to *subscription // the subscription that a recipient must still have; nil: none
}

func (m *message) size() int64 { return int64(max(len(m.resp2), len(m.resp3))) }

// outbox holds a client's pending output and the state of its drainer.
type outbox struct {
	nc      net.Conn // the raw connection, below TLS if there is any
	owner   *Conn
	expiry  time.Time // the deadline that direct writes have
	counted int64     // bytes of messages in owner.out, which are part of unsent

	mu        sync.Mutex    // guards all below
	messages  []*message    // until the owner takes them
	queue     [][]byte      // for the drainer
	draining  bool          // the drainer owns the write side of nc
	unsent    int64         // bytes of messages and queue
	err       error         // nothing can be sent any more
	softTimer *time.Timer   // runs while unsent is above the soft limit
	done      chan struct{} // closed when the drainer ends
}

// push leaves a message for the client. Any goroutine may call it, and it does not wait.
func (c *Conn) push(m *message) {
	o := &c.box
	o.mu.Lock()
	if o.err != nil {
		o.mu.Unlock()
		return
	}
	o.messages = append(o.messages, m)
	if o.grow(m.size()) != nil {
		o.err = net.ErrClosed
		o.mu.Unlock()
		c.tooSlow(true)
		c.kill()
		return
	}
	o.mu.Unlock()
	c.notify()
}

// isOpen reports whether push would keep a message.
func (o *outbox) isOpen() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.err == nil
}

// takeMessages appends the pending messages to c.out. It must not be called in the middle of a
// reply.
func (c *Conn) takeMessages() {
	o := &c.box
	o.mu.Lock()
	messages := o.messages
	o.messages = nil
	o.mu.Unlock()
	c.replies.drop(c.out)
	for _, m := range messages {
		o.counted += m.size()
		c.out.Raw(c.formOf(m))
	}
	c.replies.keep(c.out)
}

// formOf returns the encoding of m for this client, or nil if the client should not get it.
func (c *Conn) formOf(m *message) []byte {
	switch {
	case m.muted && (c.replies.off || c.replies.skipNext), m.to != nil &&
		!c.hasSubscription(m.to), !c.mayReceive(m):
		return nil
	case c.session.proto == 3:
		return m.resp3
	case m.listening && !c.shared.has(flagPubSub):
		return nil
	}
	return m.resp2
}

// send writes or queues the content of w, and empties w. After an error the connection is unusable.
func (o *outbox) send(w *resp.Writer) error {
	if queued, err := o.toDrainer(w); queued || err != nil {
		return err
	}
	rest, err := o.write(w.Bytes()) // without the lock: only this goroutine starts a drainer
	if errors.Is(err, os.ErrDeadlineExceeded) {
		return o.drain(takeLast(w, rest))
	}
	recycle(w)
	o.settle()
	return err
}

// recycle empties w, and frees its buffer if that is large.
func recycle(w *resp.Writer) {
	if cap(w.Bytes()) > maxKeptReplyBytes {
		w.Detach(nil)
	}
	w.Reset()
}

// takeLast empties w and returns its last n bytes, in memory of at most twice that size: limits
// count only the bytes, and another client may have grown the buffer.
func takeLast(w *resp.Writer, n int) []byte {
	last := w.Bytes()[w.Len()-n:]
	if cap(w.Bytes()) <= 2*n {
		w.Detach(nil)
		return last
	}
	defer recycle(w)
	return bytes.Clone(last)
}

// settle subtracts the messages in owner.out from unsent, once they have been sent or dropped.
func (o *outbox) settle() {
	if o.counted != 0 {
		o.taken(o.counted)
		o.counted = 0
	}
}

// toDrainer leaves the replies to the drainer if there is one.
func (o *outbox) toDrainer(w *resp.Writer) (queued bool, err error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.err != nil || !o.draining {
		return false, o.err
	}
	return true, o.enqueue(takeLast(w, w.Len()))
}

// write writes directly, with a deadline a little ahead that is renewed rarely.
func (o *outbox) write(b []byte) (rest int, err error) {
	now := time.Now()
	o.owner.shared.touchAt(now)
	if s := o.owner.loop.socket; s != nil {
		n, err := s.TryWrite(b)
		if n == len(b) || err != nil && !errors.Is(err, poll.ErrNotReady) {
			return len(b) - n, err
		}
		b = b[n:]
	}
	o.owner.yieldLoop()
	if o.expiry.Sub(now) < minStallMilli*time.Millisecond {
		o.expiry = now.Add(maxStallMilli * time.Millisecond)
		_ = o.nc.SetWriteDeadline(o.expiry)
	}
	n, err := o.nc.Write(b)
	return len(b) - n, err
}

// drain starts the drainer.
func (o *outbox) drain(b []byte) error {
	_ = o.nc.SetWriteDeadline(time.Time{})
	o.expiry = time.Time{}
	o.mu.Lock()
	defer o.mu.Unlock()
	if err := o.enqueue(b); err != nil {
		return err
	}
	o.draining = true
	o.done = make(chan struct{})
	o.owner.srv.wg.Add(1)
	go o.drainer()
	return nil
}

// enqueue leaves b to the drainer. o.mu is held.
func (o *outbox) enqueue(b []byte) error {
	o.queue = append(o.queue, b)
	more := int64(len(b)) - o.counted
	o.counted = 0
	err := o.grow(more)
	if o.unsent >= maxStrangerBytes && !o.owner.authenticated() {
		return errOutputLimit
	}
	return err
}

// grow adds n bytes to the pending output. It returns an error at the hard limit, and starts the
// timer at the soft limit. o.mu is held.
func (o *outbox) grow(n int64) error {
	o.setUnsent(o.unsent + n)
	o.owner.addMemory(n)
	limit := o.limit()
	if uint64(o.unsent) >= hardLimit(limit.Hard) {
		return errOutputLimit
	}
	if o.softTimer == nil && limit.Soft > 0 && uint64(o.unsent) >= limit.Soft {
		after := limit.SoftTimeout + softGraceMilli*time.Millisecond
		o.softTimer = time.AfterFunc(after, o.softLimitOver)
	}
	return nil
}

// setUnsent notes the size of the pending output. o.mu is held.
func (o *outbox) setUnsent(n int64) {
	switch was, is := o.unsent >= minBacklogBytes, n >= minBacklogBytes; {
	case is && !was:
		o.owner.srv.backlogs.Store(o, nil)
	case was && !is:
		o.owner.srv.backlogs.Delete(o)
	}
	o.unsent = n
}

// backlogs has the outboxes with at least minBacklogBytes as its keys, so that INFO need not visit
// the other clients.
type backlogs struct{ sync.Map }

// largest returns the most bytes that wait for one client, or 0 if none has a backlog.
func (b *backlogs) largest() (most int64) {
	for o := range b.Range {
		_, size := o.(*outbox).waiting()
		most = max(most, size)
	}
	return most
}

// limit returns the client-output-buffer-limit of the client's class.
func (o *outbox) limit() *config.OutputLimit {
	return &o.owner.srv.cfg.Load().Clients.Output[o.owner.shared.class()]
}

func hardLimit(configured uint64) uint64 {
	if configured == 0 {
		return maxUnsentBytes
	}
	return min(configured, math.MaxInt)
}

// taken notes that the client took n bytes.
func (o *outbox) taken(n int64) {
	o.owner.shared.touch()
	o.owner.addMemory(-n)
	o.mu.Lock()
	defer o.mu.Unlock()
	o.setUnsent(o.unsent - n)
	if o.softTimer != nil && uint64(o.unsent) < o.limit().Soft {
		o.softTimer.Stop()
		o.softTimer = nil
	}
}

// softLimitOver drops a client that has been above the soft limit for too long, unless the limit
// was raised meanwhile.
func (o *outbox) softLimitOver() {
	o.mu.Lock()
	soft := o.limit().Soft
	exceeded := o.softTimer != nil && o.err == nil && soft > 0 && uint64(o.unsent) >= soft
	o.softTimer = nil
	o.mu.Unlock()
	if exceeded {
		o.owner.tooSlow(true)
		o.owner.kill()
	}
}

// drainer writes the queue until it is empty or the connection is gone.
func (o *outbox) drainer() {
	defer o.owner.srv.wg.Done()
	for b := o.next(); b != nil; b = o.next() {
		for size := len(b); len(b) > 0; {
			n, err := o.nc.Write(b[:min(len(b), maxPieceBytes)])
			o.taken(int64(n))
			if err != nil {
				o.fail(err)
				return
			}
			b = b[n:]
			if len(b) < size/4 { // copy the rest, so that the sent part can be freed
				b, size = bytes.Clone(b), len(b)
			}
		}
	}
}

// next returns the next replies to write, nil when all are written: then the drainer has ended.
func (o *outbox) next() []byte {
	o.mu.Lock()
	defer o.mu.Unlock()
	if len(o.queue) == 0 {
		o.draining, o.queue = false, nil
		close(o.done)
		return nil
	}
	b := o.queue[0]
	o.queue[0] = nil
	o.queue = o.queue[1:]
	return b
}

// fail ends the drainer, and the connection with it.
func (o *outbox) fail(err error) {
	o.mu.Lock()
	o.err, o.queue, o.draining = err, nil, false
	close(o.done)
	o.mu.Unlock()
	_ = o.nc.Close()
}

// finish waits until the drainer has written all pending output. It gives up when ctx ends, when
// the client reads nothing for timeout, or when mustCloseNow says so.
func (o *outbox) finish(ctx context.Context, timeout time.Duration) {
	o.mu.Lock()
	done, draining := o.done, o.draining && o.err == nil
	o.mu.Unlock()
	if !draining {
		return
	}
	t := time.NewTimer(timeout)
	defer t.Stop()
	for {
		select {
		case <-done:
			return
		case <-ctx.Done():
			return
		case <-t.C:
		}
		left := timeout - o.owner.shared.idle()
		if left <= 0 || o.owner.mustCloseNow() {
			return
		}
		t.Reset(left)
	}
}

// owesReplies reports whether replies to writes may still be on their way to the client.
func (c *Conn) owesReplies() bool { return c.pipeline.wrote.Load() && poll.Undelivered(c.box.nc) }

// linger keeps the socket open for a short while if it owes replies: input for a closed socket
// makes the kernel reset the connection and drop its send queue. Meanwhile the connection still
// counts for maxclients. After SHUTDOWN the socket stays open for good.
func (c *Conn) linger() {
	if c.shutsDown {
		poll.HoldOpen(c.box.nc)
		return
	}
	end := deadline(writeOnCloseGraceMilli * time.Millisecond)
	for c.owesReplies() && poll.Linger(c.box.nc) && time.Now().Before(end) {
		if c.mustCloseNow() || !sleep(c.srv.ctx, lingerPollMilli*time.Millisecond) {
			return
		}
	}
}

// end refuses further output and waits for the drainer to exit. The connection is already closed.
func (o *outbox) end() {
	o.mu.Lock()
	done := o.done
	if o.softTimer != nil {
		o.softTimer.Stop()
		o.softTimer = nil
	}
	if o.err == nil {
		o.err = net.ErrClosed
	}
	o.messages = nil
	o.mu.Unlock()
	if done != nil {
		<-done
	}
	o.owner.srv.backlogs.Delete(o)
}

// stalled reports whether replies are left that the client has not taken.
func (o *outbox) stalled() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.draining
}

// waiting returns the size of the pending output, for CLIENT LIST and INFO.
func (o *outbox) waiting() (pieces int, size int64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	pieces = len(o.messages) + len(o.queue)
	if o.draining {
		pieces++ // the one that is being written
	}
	return pieces, o.unsent
}
