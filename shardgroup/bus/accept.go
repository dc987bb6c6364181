package bus

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"time"
)

// acceptLoop takes connections until the bus closes. Beyond maxHandshakes of
// them that have not said who they are, the quietest is closed.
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

// pause waits, but not longer than the bus lives.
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
	l, h, self, err := b.meet(conn)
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
	// the layer may be a later one, of what this node has become during the handshake
	if layer == nil || b.deps.Self() != self || !layer.deliver(l) {
		_ = l.Close()
	}
}

// errCrowded ends a connection that was closed during its handshake, since others came.
var errCrowded = errors.New("too many connections that have not said who they are")

// serveStranger answers the calls of a stranger until it ends, or others need its place.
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

// meet makes the handshake of an incoming connection.
func (b *Bus) meet(conn net.Conn) (*link, *preamble, Identity, error) {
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
	b.introduce(l, h.from, h.channel)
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
