package bus

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"sync"
	"time"
)

// Limits of one incoming connection.
const (
	maxCallsPerLink     = 256             // handlers that run for a member
	maxOpenCallsPerLink = 4               // handlers that run for a non-member
	openIdleLimit       = 5 * time.Second // between a non-member's frames; waiting calls send pings
)

// callee answers the calls of one incoming connection.
type callee struct {
	bus    *Bus
	conn   *link
	out    *frameWriter
	self   Identity // this node's identity when the connection was accepted
	from   Identity
	access access
	open   bool // a non-member's connection
	// accepted is the zero point of the clock that pongs report (late.go).
	accepted time.Time
	// place is the connection's entry in Bus.nonMemberConns, if the caller is a non-member.
	place *limitedConn

	mu      sync.Mutex                    // guards running
	running map[uint64]context.CancelFunc // until the handler has returned, cancelled or not
}

func newCallee(b *Bus, conn *link, h *preamble, self Identity) *callee {
	return &callee{
		bus: b, conn: conn, out: newFrameWriter(conn), self: self,
		from: h.from, access: h.access(), open: h.nonMember(), accepted: time.Now(),
		running: make(map[uint64]context.CancelFunc),
	}
}

// run reads frames until the connection ends; then it cancels what still runs.
func (c *callee) run() {
	defer c.cancelAll()
	defer c.conn.Close()
	in := bufio.NewReader(c.conn)
	c.out.try(c.pong(0))
	for {
		f, err := c.next(in)
		if err != nil {
			return
		}
		switch f.kind {
		case frameRequest, frameTimed:
			err = c.request(f)
		case frameCancel:
			c.cancel(f.id)
		case framePing:
			_, err = c.out.write(c.bus.ctx, c.pong(f.id))
		default:
			err = errMalformed
		}
		if err != nil {
			return
		}
	}
}

// next reads a frame. A non-member's frames have a lower size limit and a read deadline.
func (c *callee) next(in io.Reader) (frame, error) {
	if !c.open {
		return readFrame(in, MaxBody)
	}
	_ = c.conn.SetReadDeadline(time.Now().Add(openIdleLimit))
	f, size, err := readHead(in, maxOpenBody)
	if err == nil && c.conn.proved == "" {
		err = c.paceFrame()
	}
	if err == nil {
		f.payload, err = readPayload(in, size)
	}
	c.bus.nonMemberConns.used(c.place)
	return f, err
}

// The bus serves at most openFrames per openFramesPeriod to all non-members without a password.
const (
	openFrames       = 20
	openFramesPeriod = 20 * time.Millisecond
)

// framePace counts the frames that paceFrame has let through in the current period.
type framePace struct {
	lock   chan struct{} // guards the rest; holds a token while it is taken
	since  time.Time
	frames int
}

// paceFrame waits until a frame may be served. Where only users have passwords anybody can send
// frames, and a hundred busy connections would keep Raft's goroutines from running in time.
func (c *callee) paceFrame() error {
	p := &c.bus.pace
	select {
	case p.lock <- struct{}{}:
		defer func() { <-p.lock }()
	case <-c.place.closed: // connLimit.add may be waiting for this goroutine
		return errCrowded
	}
	if p.frames == openFrames {
		c.bus.pause(openFramesPeriod - time.Since(p.since))
		p.frames, p.since = 0, time.Now()
	}
	p.frames++
	return c.bus.ctx.Err()
}

// request starts the handler of a request, or refuses it. It returns an error
// only if the connection must end.
func (c *callee) request(f frame) error {
	if c.bus.deps.Self() != c.self {
		return errors.New("we are someone else by now")
	}
	left := time.Duration(math.MaxInt64)
	if f.kind == frameTimed {
		left = c.timeLeft(&f)
	}
	r, err := decodeRequest(f.payload)
	switch {
	case err != nil:
		return err
	case left <= 0:
		return c.refuse(f.id, ErrTooLate)
	}
	r.timeout = min(r.timeout, left)
	m, err := c.permitted(r)
	if err != nil {
		return c.refuse(f.id, err)
	}
	ctx, err := c.begin(f.id, r.timeout)
	if err != nil {
		return c.refuse(f.id, err)
	}
	if !c.bus.spawn(func() { c.answer(ctx, f.id, m.handler, r.body) }) {
		c.finish(f.id)
		return ErrClosed
	}
	return nil
}

func (c *callee) refuse(id uint64, reason error) error {
	r := refuse(reason)
	_, err := c.out.write(c.bus.ctx,
		frame{kind: frameRefusal, id: id, payload: encodeCoded(r.Code, r.Msg)})
	return err
}

func (c *callee) permitted(r *request) (method, error) {
	m, ok := c.bus.method(r.method)
	if !ok || m.access < c.access {
		return method{}, fmt.Errorf("%w: %.64q", ErrNoMethod, r.method)
	}
	switch c.access {
	case accessMember:
		return m, c.bus.admit(c.from, Channel{Kind: KindRPC})
	case accessNonMember:
		return m, c.admitOpenCall(r.method)
	}
	return m, nil
}

// admitOpenCall checks one call of a non-member, whose connection may be older than the current
// password. AdmitOpenCall assumes that the caller has proved the current password. So the password
// is compared afterwards, which also catches a change while AdmitOpenCall runs.
func (c *callee) admitOpenCall(method string) (err error) {
	if c.bus.deps.AdmitOpenCall != nil {
		err = c.bus.deps.AdmitOpenCall(c.conn.RemoteAddr(), method)
	}
	if err == nil && c.conn.proved != c.bus.secret(accessNonMember) {
		err = fmt.Errorf("%w: the password has changed since the handshake", ErrAuth)
	}
	if err != nil {
		c.bus.notices.note(slog.LevelInfo, "bus: call refused",
			"remote", c.conn.RemoteAddr().String(), "error", err)
	}
	return err
}

// begin makes the context of a handler and counts it.
func (c *callee) begin(id uint64, timeout time.Duration) (context.Context, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, ok := c.running[id]; ok {
		return nil, errMalformed
	}
	if c.open && len(c.running) >= maxOpenCallsPerLink ||
		len(c.running) >= maxCallsPerLink || !c.claim() {
		return nil, ErrBusy
	}
	ctx, cancel := c.bus.callContext(timeout)
	c.running[id] = cancel
	return ctx, nil
}

// callContext makes the context of a handler; without a timeout only a
// cancellation or the end of the bus ends it.
func (b *Bus) callContext(timeout time.Duration) (context.Context, context.CancelFunc) {
	if timeout > 0 {
		return context.WithTimeout(b.ctx, timeout)
	}
	return context.WithCancel(b.ctx)
}

// claim takes the token of a handler that is to run for a non-member. A member
// needs none.
func (c *callee) claim() bool {
	if !c.open {
		return true
	}
	select {
	case c.bus.openRuns <- struct{}{}:
		return true
	default:
		return false
	}
}

// finish forgets a handler that has returned.
func (c *callee) finish(id uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if cancel, ok := c.running[id]; ok {
		cancel()
		delete(c.running, id)
		if c.open {
			<-c.bus.openRuns
		}
	}
}

// cancel cancels a handler's context. The handler counts against the limits until it returns;
// otherwise a caller could start any number of handlers by cancelling each request at once.
func (c *callee) cancel(id uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if cancel, ok := c.running[id]; ok {
		cancel()
	}
}

func (c *callee) cancelAll() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, cancel := range c.running {
		cancel()
	}
}

// answer runs a handler and sends what it returned.
func (c *callee) answer(ctx context.Context, id uint64, h Handler, body []byte) {
	defer c.finish(id)
	result, err := h(ctx, c.from, body)
	f := frame{kind: frameResponse, id: id, payload: result}
	if err == nil && len(result) > MaxBody {
		err = fmt.Errorf("answer of %d bytes: %w", len(result), ErrTooLarge)
	}
	if err != nil {
		f.kind, f.payload = frameError, encodeCoded(c.bus.codeOf(err), err.Error())
	}
	_, _ = c.out.write(c.bus.ctx, f)
}

// codeOf is the code of a handler's error, or "error".
func (b *Bus) codeOf(err error) string {
	if b.deps.ErrorCode != nil {
		if code := b.deps.ErrorCode(err); code != "" {
			return code
		}
	}
	var coded interface{ Code() string }
	if errors.As(err, &coded) {
		return coded.Code()
	}
	var remote *RemoteError // of a call the handler made itself
	if errors.As(err, &remote) {
		return remote.Code
	}
	return "error"
}
