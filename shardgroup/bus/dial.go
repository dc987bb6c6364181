package bus

import (
	"context"
	"fmt"
	"time"
)

// dialLimit bounds a dial, whatever the caller's deadline.
const dialLimit = 2 * handshakeLimit

// dial connects to a member for a channel. See connect for the two contexts.
func (b *Bus) dial(ctx, handshake context.Context, serverID string, ch Channel) (*link, error) {
	to, ok := splitServerID(serverID)
	if !ok {
		return nil, fmt.Errorf("bus: %q is no server id", serverID)
	}
	addr, err := b.deps.Resolve(serverID)
	if err != nil {
		return nil, fmt.Errorf("bus: resolve %s: %w", serverID, err)
	}
	return b.connect(ctx, handshake, addr, &preamble{to: to, channel: ch, from: b.deps.Self()})
}

// connect dials an address within one context, and makes the handshake within the other.
func (b *Bus) connect(ctx, handshake context.Context, addr string, h *preamble) (*link, error) {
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
	peer, err := b.greetWithin(handshake, l, h)
	if err != nil {
		_ = l.Close()
		return nil, fmt.Errorf("bus: %s: %w", addr, err)
	}
	b.setPeer(l, peer, h.channel)
	return l, nil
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
