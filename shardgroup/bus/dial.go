package bus

import (
	"context"
	"fmt"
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
	l, err := b.dial(ctx, addr)
	return l, h, err
}

// dial opens a connection. It is of no use before its handshake.
func (b *Bus) dial(ctx context.Context, addr string) (*link, error) {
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
	return l, nil
}

// handshake makes the handshake of a connection that was dialed, and closes it if that fails.
func (b *Bus) handshake(ctx context.Context, l *link, h *preamble) error {
	peer, err := b.greetWithin(ctx, l, h)
	if err != nil {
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
	if err != nil {
		return Identity{}, err
	}
	return peer, conn.SetDeadline(time.Time{})
}
