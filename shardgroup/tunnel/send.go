package tunnel

import (
	"bytes"

	"github.com/redoubtdb/redoubt/shardgroup/bus"
)

// keptBytes is the largest buffer that is kept for the next batch.
const keptBytes = 4 * FrameBytes

// outbox is what waits to be sent. One batch at a time is taken out of it and written.
type outbox struct {
	short     []byte // frames
	long      []longMessage
	longBytes int    // of long, with a head for each, less what has been taken
	batch     []byte // the frames that are being written; otherwise an empty buffer
	state     writeState
	again     bool // Flush was called during a write
}

// writeState says who writes the batch.
type writeState byte

const (
	idle       writeState = iota // there is no batch
	writing                      // a caller of Flush, or the writer
	unfinished                   // Flush could not write it all, and the writer has to finish it
)

// longMessage is a long message, or a short one that must not overtake it.
type longMessage struct {
	kind  byte
	body  []byte
	taken int // bytes of body
}

func (o *outbox) queued() int { return len(o.short) + o.longBytes + len(o.batch) }

// backlog is queued without the first long message, which may exceed MaxQueuedBytes by itself.
func (o *outbox) backlog() int {
	if len(o.long) == 0 {
		return o.queued()
	}
	return o.queued() - (len(o.long[0].body) - o.long[0].taken)
}

// take makes the next batch: all short messages, and then about a frame of the long ones.
func (o *outbox) take() []byte {
	o.batch, o.short, o.state, o.again = o.short, o.batch, writing, false
	for full := len(o.batch) + FrameBytes; len(o.long) > 0 && len(o.batch) < full; {
		m := &o.long[0]
		part := m.body[m.taken:min(len(m.body), m.taken+FrameBytes)]
		typ := framePart
		if len(m.body) <= FrameBytes {
			typ = frameShort
		} else if m.taken == 0 {
			o.batch = appendHead(o.batch, frameLong, m.kind, len(m.body))
		}
		o.batch = append(appendHead(o.batch, typ, m.kind, len(part)), part...)
		o.longBytes -= len(part)
		if m.taken += len(part); m.taken == len(m.body) {
			*m = longMessage{}
			o.long, o.longBytes = o.long[1:], o.longBytes-headBytes
		}
	}
	return o.batch
}

// written ends a batch.
func (o *outbox) written() {
	if o.batch, o.state = o.batch[:0], idle; cap(o.batch) > keptBytes {
		o.batch = nil
	}
}

// Send queues a copy of the parts as one message. It is written after the next Flush or FlushSoon.
// Any error but ErrTooLarge is the reason why the tunnel has ended.
func (t *Tunnel) Send(kind byte, parts ...[]byte) error { return t.send(kind, parts, false) }

// SendInOrder is Send for a message that must arrive after all that were sent before it.
func (t *Tunnel) SendInOrder(kind byte, parts ...[]byte) error { return t.send(kind, parts, true) }

func (t *Tunnel) send(kind byte, parts [][]byte, inOrder bool) error {
	size := 0
	for _, p := range parts {
		if len(p) > t.limits.send-size {
			return ErrTooLarge
		}
		size += len(p)
	}
	var long []byte
	if size > FrameBytes {
		long = bytes.Join(parts, nil) // before the lock, for which others would wait
	}
	t.mu.Lock()
	o := &t.out
	switch {
	case t.err != nil || o.backlog() >= t.limits.queued:
		t.mu.Unlock()
		t.end(ErrOverflow)
		return t.Err()
	case long != nil || inOrder && len(o.long) > 0:
		if long == nil {
			long = bytes.Join(parts, nil)
		}
		o.long = append(o.long, longMessage{kind: kind, body: long})
		o.longBytes += headBytes + size
	default:
		o.short = appendHead(o.short, frameShort, kind, size)
		for _, p := range parts {
			o.short = append(o.short, p...)
		}
	}
	t.mu.Unlock()
	return nil
}

// signal sends a ping or a pong. Frames that wait already serve as well, except that they get no
// answer; so pongs do not pile up for a peer that does not read.
func (t *Tunnel) signal(typ byte) {
	t.mu.Lock()
	if t.err == nil && (typ == framePing || len(t.out.short) == 0) {
		t.out.short = appendHead(t.out.short, typ, 0, 0)
	}
	t.mu.Unlock()
	t.Flush()
}

// Flush has all queued messages written, and does not wait for the network. If they are few and no
// write is under way, it writes them itself.
func (t *Tunnel) Flush() {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch o := &t.out; {
	case o.state != idle:
		o.again = true
	case len(o.long) > 0 || len(o.short) > bus.MaxTryBytes:
		t.FlushSoon()
	case len(o.short) > 0:
		batch := o.take()
		t.mu.Unlock()
		done := t.conn.TryWrite(batch)
		t.wrote.Store(true)
		t.mu.Lock()
		if o.state = unfinished; done {
			o.written()
		}
		if !done || o.again {
			t.FlushSoon()
		}
	}
}

// FlushSoon has all queued messages written by the writer's goroutine, together with those that are
// sent until it runs.
func (t *Tunnel) FlushSoon() {
	select {
	case t.wake <- struct{}{}:
	default:
	}
}

// Queued returns how many bytes wait to be written.
func (t *Tunnel) Queued() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.out.queued()
}

// writeLoop is the writer's goroutine. It returns when the tunnel has ended, or has to end.
func (t *Tunnel) writeLoop() error {
	for {
		select {
		case <-t.wake:
		case <-t.done:
			return ErrClosed
		}
		for more := true; more; {
			var err error
			if more, err = t.writeBatch(); err != nil {
				return err
			}
		}
	}
}

// writeBatch writes a batch if there is one for the writer, and reports whether there was.
func (t *Tunnel) writeBatch() (wrote bool, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	o := &t.out
	switch {
	case t.err != nil || o.queued() == 0:
		return false, t.err
	case o.state == writing: // Flush is at it, and will wake the writer
		o.again = true
		return false, nil
	case o.state == unfinished:
		t.mu.Unlock()
		err = t.conn.FinishWrite()
	default:
		batch := o.take()
		t.mu.Unlock()
		_, err = t.conn.Write(batch)
	}
	t.wrote.Store(true)
	t.mu.Lock()
	o.written()
	return true, err
}
