package bus

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"
)

// dialLimit bounds a dial, whatever the caller's deadline.
const dialLimit = 2 * handshakeLimit

// dialMember opens a connection to a member, and returns it with the preamble for a channel.
func (b *Bus) dialMember(
	ctx context.Context, serverID string, ch Channel,
) (*link, *preamble, error) {
	to, ok := splitServerID(serverID)
	if !ok {
		return nil, nil, fmt.Errorf("bus: %q is no server id", serverID)
	}
	addr, err := b.deps.Resolve(serverID)
	if err != nil {
		return nil, nil, fmt.Errorf("bus: resolve %s: %w", serverID, err)
	}
	h := &preamble{to: to, channel: ch, from: b.deps.Self()}
	dialing, done := b.noteDial(ctx, serverID, addr)
	defer done()
	l, err := b.dial(dialing, addr)
	if err != nil && dialing.Err() != nil && ctx.Err() == nil {
		return b.dialMember(ctx, serverID, ch) // it has moved
	}
	return l, h, err
}

// memberDial is a dial that is under way.
type memberDial struct {
	serverID, addr string
	cancel         context.CancelFunc
}

// noteDial returns the context for a dial, which Disconnect cancels.
func (b *Bus) noteDial(ctx context.Context, serverID, addr string) (context.Context, func()) {
	ctx, cancel := context.WithCancel(ctx)
	d := &memberDial{serverID, addr, cancel}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.dials[d] = struct{}{}
	return ctx, func() {
		cancel()
		b.mu.Lock()
		defer b.mu.Unlock()
		delete(b.dials, d)
	}
}

// dialedAhead is a connection that DialAhead has made. Its key in a context is a nil pointer.
type dialedAhead struct {
	addr string
	link atomic.Pointer[link] // nil once it is taken
}

// DialAhead returns the context for a call to addr. It dials at once, and allows the call timeout
// and some times what the dial took. So a distant node gets the time that it needs, and a silent
// address costs only timeout. If the dial fails, the context has ended. The first call to addr with
// that context uses the connection.
func (b *Bus) DialAhead(
	ctx context.Context, addr string, timeout time.Duration,
) (context.Context, context.CancelFunc) {
	const maxRoundTrips = 8 // of a call on a new connection, with TLS
	dialing, stop := context.WithTimeout(ctx, timeout)
	defer stop()
	began, ahead := time.Now(), &dialedAhead{addr: addr}
	l, err := b.dial(dialing, addr)
	if err != nil {
		return dialing, stop
	}
	ahead.link.Store(l)
	ctx, cancel := context.WithTimeout(context.WithValue(ctx, (*dialedAhead)(nil), ahead),
		timeout+maxRoundTrips*time.Since(began))
	return ctx, func() {
		cancel()
		if l := ahead.link.Swap(nil); l != nil {
			_ = l.Close()
		}
	}
}

// dial opens a connection. It is of no use before its handshake.
func (b *Bus) dial(ctx context.Context, addr string) (*link, error) {
	if ahead, ok := ctx.Value((*dialedAhead)(nil)).(*dialedAhead); ok && ahead.addr == addr {
		if l := ahead.link.Swap(nil); l != nil {
			return l, nil
		}
	}
	ctx, cancel := context.WithTimeout(ctx, dialLimit)
	defer cancel()
	defer context.AfterFunc(b.ctx, cancel)()
	if b.ctx.Err() != nil {
		return nil, ErrClosed
	}
	conn, err := b.deps.Network.Dial(ctx, addr)
	if err != nil {
		return nil, fmt.Errorf("bus: dial: %w", err)
	}
	l, err := b.adopt(conn, Link{Outgoing: true, Addr: addr, Since: time.Now()})
	if err != nil {
		_ = conn.Close()
		return nil, err
	}
	l.dialed = addr
	return l, nil
}

// handshake makes the handshake of a connection that was dialed, and closes it if that fails.
func (b *Bus) handshake(ctx context.Context, l *link, h *preamble) error {
	b.addStamp(h)
	peer, err := b.greetWithin(ctx, l, h)
	if err = b.judgeCallee(h, peer, l.dialed, err); err != nil {
		_ = l.Close()
		return fmt.Errorf("bus: %s: %w", l.RemoteAddr(), err)
	}
	b.setPeer(l, peer, h.channel)
	return nil
}

// greetWithin makes the handshake within the context and the handshake limit.
func (b *Bus) greetWithin(ctx context.Context, conn *link, h *preamble) (Identity, error) {
	deadline := time.Now().Add(handshakeLimit)
	if d, ok := ctx.Deadline(); ok && d.Before(deadline) {
		deadline = d
	}
	_ = conn.SetDeadline(deadline)
	stop := context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Now()) })
	peer, err := greet(conn, h, b.secret(h.access()))
	if !stop() && err == nil {
		err = ctx.Err()
	}
	if errors.Is(err, ErrRecovered) && !h.nonMember() && b.deps.OnRecovered != nil {
		b.deps.OnRecovered(h.from, peer)
	}
	if err != nil {
		return peer, err
	}
	return peer, conn.SetDeadline(time.Time{})
}
