package bus

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"time"
)

// acceptLoop accepts connections until the bus closes. If more than maxHandshakes are in their
// handshake, the oldest of them is closed.
func (b *Bus) acceptLoop() {
	for {
		conn, err := b.listener.Accept()
		if b.ctx.Err() != nil {
			if err == nil {
				_ = conn.Close()
			}
			return
		}
		if err != nil {
			b.notices.note(slog.LevelWarn, "bus: accept failed", "error", err)
			b.pause(acceptPause)
			continue
		}
		place := b.handshakes.add(conn)
		if place == nil {
			_ = conn.Close()
			continue
		}
		if !b.spawn(func() { b.serve(conn, place) }) {
			_ = conn.Close()
			return
		}
	}
}

// pause waits for d, or until the bus closes.
func (b *Bus) pause(d time.Duration) {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
	case <-b.ctx.Done():
	}
}

// serve makes the handshake of an incoming connection and passes it on.
func (b *Bus) serve(conn net.Conn, place *limitedConn) {
	l, h, self, err := b.acceptHandshake(conn)
	if !b.handshakes.remove(place) && err == nil {
		_ = l.Close()
		err = errCrowded
	}
	if errors.Is(err, errSilent) {
		_ = conn.Close()
		return
	}
	if err != nil {
		args := []any{"remote", conn.RemoteAddr().String(), "error", err}
		if auth := (*AuthError)(nil); errors.As(err, &auth) && auth.Password {
			args = append(args, "hint", b.deps.PasswordHint)
		}
		notices := b.notices
		if errors.Is(err, ErrNoChannel) || errors.Is(err, ErrWrongNode) ||
			errors.Is(err, ErrWrongIncarnation) {
			notices = b.absences
		}
		notices.note(slog.LevelInfo, "bus: connection refused", args...)
		_ = conn.Close()
		return
	}
	if h.stranger() {
		b.serveStranger(l, h, self)
		return
	}
	if h.channel.Kind == KindRPC {
		newCallee(b, l, h, self).run()
		return
	}
	b.mu.Lock()
	layer := b.layers[h.channel]
	b.mu.Unlock()
	// If this node's identity changed during the handshake, the layer may belong to the new one.
	if layer == nil || b.deps.Self() != self || !layer.deliver(l) {
		_ = l.Close()
	}
}

// errCrowded means that a connection was closed during its handshake to make room for newer ones.
var errCrowded = errors.New("too many connections that have not said who they are")

// serveStranger answers a stranger's calls until the connection ends or strangerConns closes it.
func (b *Bus) serveStranger(l *link, h *preamble, self Identity) {
	place := b.strangerConns.add(l)
	if place == nil {
		_ = l.Close()
		return
	}
	defer b.strangerConns.remove(place)
	c := newCallee(b, l, h, self)
	c.place = place
	c.run()
}

// acceptHandshake runs the handshake of an incoming connection.
func (b *Bus) acceptHandshake(conn net.Conn) (*link, *preamble, Identity, error) {
	l, err := b.adopt(conn, Link{Addr: conn.RemoteAddr().String(), Since: time.Now()})
	if err != nil {
		return nil, nil, Identity{}, err
	}
	self := b.deps.Self()
	_ = conn.SetDeadline(time.Now().Add(handshakeLimit))
	judge := func(h *preamble) error { return b.judge(h, self, conn) }
	h, err := receive(l, self, b.secret, judge)
	if err != nil {
		_ = l.Close()
		if h != nil {
			err = fmt.Errorf("node %.40s: %w", h.from.Node, err)
		}
		return nil, nil, Identity{}, err
	}
	_ = conn.SetDeadline(time.Time{})
	b.setPeer(l, h.from, h.channel)
	return l, h, self, nil
}

// judge decides whether a preamble is accepted.
func (b *Bus) judge(h *preamble, self Identity, conn net.Conn) error {
	switch {
	case h.version != protoVersion:
		return ErrVersion
	case h.from.Node == "" || h.from.Incarnation == "":
		return fmt.Errorf("a caller without a name: %w", ErrDenied)
	case h.access() != accessMember && h.channel.Kind != KindRPC:
		return ErrDenied
	case h.stranger():
		return b.admitStranger(conn)
	case h.from.Cluster != self.Cluster:
		return ErrForeignCluster
	case h.access() == accessReturning:
		return nil
	case h.to.Node != self.Node:
		return ErrWrongNode
	case h.to.Incarnation != self.Incarnation:
		return ErrWrongIncarnation
	case !b.serves(h.channel):
		return ErrNoChannel
	}
	return b.admit(h.from, h.channel)
}

func (b *Bus) admitStranger(conn net.Conn) error {
	if b.deps.AdmitStranger == nil {
		return nil
	}
	return b.deps.AdmitStranger(conn.LocalAddr(), conn.RemoteAddr())
}

func (b *Bus) serves(ch Channel) bool {
	if ch.Kind == KindRPC {
		return ch.Group == ""
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.layers[ch] != nil
}
