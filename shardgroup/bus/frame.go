package bus

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"slices"
	"time"
)

// A call connection carries frames in both directions:
//
//	length (4, of what follows) | kind (1) | call id (8) | payload
//
// The payload of a request is the caller's remaining time in milliseconds (4,
// 0 = no limit), the method (string) and the body; of an error or refusal the
// code and the message (strings, the message truncated); of a response the body.
//
// The payload of a pong is the callee's clock: the nanoseconds since it accepted the connection
// (8). The payload of a timed request is the caller's deadline on the callee's clock (8), followed
// by the payload of a request.
const (
	frameRequest  byte = 1
	frameResponse byte = 2
	frameError    byte = 3 // the handler returned an error
	frameRefusal  byte = 4 // the handler did not run
	frameCancel   byte = 5 // the caller does not wait any more
	framePing     byte = 6
	framePong     byte = 7
	frameTimed    byte = 8 // a request with a deadline (late.go)
)

// Limits of a frame.
const (
	MaxBody     = 16 << 20 // bytes in the body of a call or of its answer
	maxOpenBody = 64 << 10 // bytes in the body of a non-member's call
	maxMethod   = 96       // bytes
	frameRoom   = 1024     // bytes around a body: kind, id, method, code, message
	frameHead   = 4 + 1 + 8
	readStep    = 64 << 10         // bytes allocated before they have arrived
	writeLimit  = 10 * time.Second // the longest time allowed for writing one step
	writeStep   = 64 << 10         // bytes of a frame written at once
	writeFloor  = time.Second      // the shortest, even if the call's deadline is nearer
)

type frame struct {
	kind    byte
	id      uint64
	payload []byte
}

// request is the payload of frameRequest.
type request struct {
	timeout time.Duration
	method  string
	body    []byte
}

// encode appends the encoded request to head.
func (r *request) encode(head []byte) []byte {
	ms := uint32(min(r.timeout.Milliseconds(), 1<<31))
	if r.timeout > 0 {
		ms = max(ms, 1)
	}
	b := slices.Grow(head, 4+2+len(r.method)+len(r.body))
	b = binary.BigEndian.AppendUint32(b, ms)
	b = appendString(b, r.method)
	return append(b, r.body...)
}

func decodeRequest(p []byte) (*request, error) {
	d := decoder{b: p}
	r := &request{timeout: time.Duration(d.uint32()) * time.Millisecond, method: d.string()}
	r.body = d.b
	return r, d.err
}

func encodeCoded(code, msg string) []byte {
	b := appendString(nil, code[:min(len(code), maxMethod)])
	return appendString(b, msg[:min(len(msg), maxReason)])
}

func decodeCoded(p []byte) (code, msg string, err error) {
	d := decoder{b: p}
	code, msg = d.string(), d.string()
	return code, msg, d.err
}

// readFrame reads one frame of at most limit bytes; memory grows with what
// arrives and not with what the header announces.
func readFrame(r io.Reader, limit int) (frame, error) {
	f, size, err := readHead(r, limit)
	if err == nil {
		f.payload, err = readPayload(r, size)
	}
	return f, err
}

// readHead reads a frame up to its payload, and returns the size of that.
func readHead(r io.Reader, limit int) (frame, int64, error) {
	var head [frameHead]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return frame{}, 0, err
	}
	d := decoder{b: head[:]}
	n := int64(d.uint32()) - (frameHead - 4)
	f := frame{kind: d.byte(), id: d.uint64()}
	switch {
	case n < 0:
		return frame{}, 0, errMalformed
	case n > int64(limit)+frameRoom:
		return frame{}, 0, fmt.Errorf("frame of %d bytes: %w", n, ErrTooLarge)
	}
	return f, n, nil
}

func readPayload(r io.Reader, n int64) ([]byte, error) {
	if n <= readStep {
		payload := make([]byte, n)
		_, err := io.ReadFull(r, payload)
		return payload, err
	}
	var buf bytes.Buffer
	buf.Grow(readStep)
	if _, err := io.CopyN(&buf, r, n); err != nil {
		return nil, err
	}
	return buf.Bytes(), nil
}

// frameWriter writes whole frames of several goroutines to one connection.
type frameWriter struct {
	conn *link
	lock chan struct{} // the write lock: holds a token while it is free
}

func newFrameWriter(conn *link) *frameWriter {
	w := &frameWriter{conn: conn, lock: make(chan struct{}, 1)}
	w.lock <- struct{}{}
	return w
}

// write sends a frame. whole is false if the peer certainly has not got all
// of it; after an error the connection is closed, since it may have got a part.
func (w *frameWriter) write(ctx context.Context, f frame) (whole bool, err error) {
	select {
	case <-w.lock:
	case <-ctx.Done():
		return false, ctx.Err()
	}
	var deadline time.Time
	if d, ok := ctx.Deadline(); ok {
		deadline = time.Now().Add(max(time.Until(d), writeFloor))
	}
	return w.send(f, deadline)
}

// try sends a small frame unless another goroutine is writing.
func (w *frameWriter) try(f frame) {
	select {
	case <-w.lock:
		_, _ = w.send(f, time.Now().Add(writeFloor))
	default:
	}
}

// copiedBytes is how much of a payload is copied, so that it is written together with its head.
const copiedBytes = 4 << 10

// send writes a frame and releases the write lock. Without a deadline it goes on for as long as it
// makes progress.
func (w *frameWriter) send(f frame, deadline time.Time) (whole bool, err error) {
	defer func() { w.lock <- struct{}{} }()
	copied := min(len(f.payload), copiedBytes)
	b := make([]byte, 0, frameHead+copied)
	b = binary.BigEndian.AppendUint32(b, uint32(frameHead-4+len(f.payload)))
	b = append(b, f.kind)
	b = binary.BigEndian.AppendUint64(b, f.id)
	b = append(b, f.payload[:copied]...)
	n, err := w.step(b, deadline)
	for err == nil && n < frameHead+len(f.payload) {
		rest := f.payload[n-frameHead:]
		var more int
		more, err = w.step(rest[:min(len(rest), writeStep)], deadline)
		n += more
	}
	if err != nil {
		_ = w.conn.Close()
	}
	return n == frameHead+len(f.payload), err
}

// step writes a part of a frame within writeLimit, and before the deadline if there is one.
func (w *frameWriter) step(b []byte, deadline time.Time) (int, error) {
	if limit := time.Now().Add(writeLimit); deadline.IsZero() || limit.Before(deadline) {
		deadline = limit
	}
	_ = w.conn.SetWriteDeadline(deadline)
	return w.conn.Write(b)
}
