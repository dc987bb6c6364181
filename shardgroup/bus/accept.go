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
func (b *Bus) acceptLoop(listener net.Listener) {
	for {
		conn, err := listener.Accept()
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
	self := b.deps.Self()
	var nonMemberPlace *limitedConn
	l, h, err := b.acceptHandshake(conn, self, func(h *preamble) error {
		err := b.judge(h, self, conn)
		if err == nil {
			err = b.judgeCaller(h)
		}
		if err == nil && h.nonMember() {
			// Before the verdict is sent, or non-members who came earlier could be counted later, and
			// push this one out.
			nonMemberPlace = b.nonMemberConns.add(conn)
		}
		return err
	})
	if nonMemberPlace != nil {
		defer b.nonMemberConns.remove(nonMemberPlace)
	}
	if !b.handshakes.remove(place) && err == nil {
		_ = l.Close()
		err = errCrowded
	}
	if err != nil {
		b.noteRefusal(conn, err)
		_ = conn.Close()
		return
	}
	if h.flags&flagStampOnly != 0 {
		_ = l.Close()
		return
	}
	if h.channel.Kind == KindRPC {
		c := newCallee(b, l, h, self)
		c.place = nonMemberPlace
		c.run()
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

// noteRefusal logs why a handshake failed, unless the caller said nothing at all.
func (b *Bus) noteRefusal(conn net.Conn, err error) {
	if errors.Is(err, errSilent) {
		return
	}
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
}

// acceptHandshake runs the handshake of an incoming connection.
func (b *Bus) acceptHandshake(
	conn net.Conn, self Identity, judge func(*preamble) error,
) (*link, *preamble, error) {
	l, err := b.adopt(conn, Link{Addr: conn.RemoteAddr().String(), Since: time.Now()})
	if err != nil {
		return nil, nil, err
	}
	_ = conn.SetDeadline(time.Now().Add(handshakeLimit))
	h, err := receive(l, self, b.secret, judge, b.deps.Harmless, b.deps.HasLeft)
	if err != nil {
		_ = l.Close()
		if h != nil {
			err = fmt.Errorf("node %.40s: %w", h.from.Node, err)
		}
		return nil, nil, err
	}
	_ = conn.SetDeadline(time.Time{})
	b.setPeer(l, h.from, h.channel)
	return l, h, nil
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
	case h.nonMember():
		return b.admitNonMember(conn)
	case h.from.Cluster != self.Cluster && b.deps.Succeeds != nil && b.deps.Succeeds(h.from.Cluster):
		return ErrRecovered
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

func (b *Bus) admitNonMember(conn net.Conn) error {
	if b.deps.AdmitNonMember == nil {
		return nil
	}
	return b.deps.AdmitNonMember(conn.RemoteAddr())
}

func (b *Bus) serves(ch Channel) bool {
	if ch.Kind == KindRPC {
		return ch.Group == ""
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.layers[ch] != nil
}
