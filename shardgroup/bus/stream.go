package bus

import (
	"context"
	"fmt"
	"net"
	"time"
)

// MaxTryBytes is the most that Stream.TryWrite takes.
const MaxTryBytes = maxRecord

// Stream is a connection of a Layer, with what a user needs who keeps it for long and writes from
// goroutines that must not wait. Every connection that a Layer accepts or dials is one.
type Stream interface {
	net.Conn
	// Peer is the member at the other end.
	Peer() Identity
	// Admitted returns an error if this node has changed its identity since the handshake, or if
	// Deps.Admit refuses the peer by now.
	Admitted() error
	// TryWrite begins to write b, which is not empty, and never waits. If it returns false, b must
	// not change, and nothing else be written, until FinishWrite has returned. Neither of the two may
	// run beside another write.
	TryWrite(b []byte) (done bool)
	// FinishWrite writes what TryWrite has left, or returns its error.
	FinishWrite() error
	// Buffered reports whether more bytes have arrived, for which a Read would not wait. If in doubt
	// it returns false.
	Buffered() bool
	// ReadProgress returns when a Read last got bytes that it could not return yet.
	ReadProgress() time.Time
}

var _ Stream = (*link)(nil)

// QuickWriter is a connection of a Network that can write without waiting. Without that, TryWrite
// leaves everything to FinishWrite.
type QuickWriter interface {
	// WriteSome returns how much of b it has written. It leaves errors to the next Write.
	WriteSome(b []byte) int
}

// DialStream is Dial within a context.
func (l *Layer) DialStream(ctx context.Context, serverID string) (Stream, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(l.ctx, cancel)()
	conn, err := l.bus.dialChannel(ctx, l.channel, serverID)
	if err != nil {
		return nil, err
	}
	return conn.(Stream), nil
}

// Peer needs no lock: setPeer has run before a link is handed out.
func (l *link) Peer() Identity { return l.info.Peer }

func (l *link) Admitted() error {
	if l.bus.deps.Self() != l.self {
		return fmt.Errorf("this node has changed its identity: %w", ErrDenied)
	}
	return l.bus.admit(l.info.Peer, l.info.Channel)
}

func (l *link) TryWrite(b []byte) (done bool) {
	l.sent.Add(uint64(len(b)))
	if l.seal != nil {
		b = l.seal.out.record(b)
	}
	if c, ok := l.Conn.(QuickWriter); ok {
		b = b[c.WriteSome(b):]
	}
	l.unsent = b
	return len(b) == 0
}

func (l *link) FinishWrite() error {
	_, err := l.wire().Write(l.unsent)
	l.unsent = nil
	return err
}

func (l *link) Buffered() bool { return l.seal != nil && l.seal.in.buffered() }
