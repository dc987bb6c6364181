package bus

import (
	"cmp"
	"errors"
	"net"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// link is a connection of the bus after its handshake (before it, Peer is
// unknown). The bus knows every one of them, to list and to close them.
type link struct {
	net.Conn
	bus            *Bus
	once           sync.Once
	sent, received atomic.Uint64
	seal           *seal    // encrypts what follows the handshake; nil without a secret
	proved         string   // incoming links: the secret that the caller proved
	dialed         string   // outgoing links: the address
	self           Identity // this node's, when the link was made
	patient        net.Conn // nil, or reads and writes in place of Conn: see FollowProgress
	unsent         []byte   // what TryWrite has left for FinishWrite

	// Guarded by bus.mu.
	info  Link
	swept uint64 // sent at the last sweep
}

func (l *link) Read(b []byte) (int, error) {
	n, err := l.read(b)
	l.received.Add(uint64(n))
	return n, err
}

func (l *link) Write(b []byte) (int, error) {
	n, err := l.write(b)
	l.sent.Add(uint64(n))
	return n, err
}

func (l *link) read(b []byte) (int, error) {
	if l.seal == nil || len(b) == 0 {
		return l.wire().Read(b)
	}
	return l.seal.in.read(l.wire(), b)
}

// ReadProgress returns when a Read last had a part of an encrypted record, and went on waiting for
// the rest; zero if none has. Over a narrow link one record takes seconds.
func (l *link) ReadProgress() time.Time {
	if l.seal != nil {
		if at := l.seal.in.partAt.Load(); at != nil {
			return *at
		}
	}
	return time.Time{}
}

func (l *link) write(b []byte) (int, error) {
	if l.seal == nil {
		return l.wire().Write(b)
	}
	return l.seal.out.write(l.wire(), b)
}

// wire returns the connection below the encryption.
func (l *link) wire() net.Conn {
	if l.patient != nil {
		return l.patient
	}
	return l.Conn
}

// FollowProgress lets Read and Write go on after their deadlines, until no written bytes have
// reached the peer for limit(). It does nothing if the network does not report that. It must not be
// called during a Read or a Write. From then on a past deadline interrupts neither: use Close.
func (l *link) FollowProgress(limit func() time.Duration) {
	if c, ok := l.Conn.(progressConn); ok {
		l.patient = &patientConn{c, limit}
	}
}

// Unacknowledged reports whether sent bytes have yet to reach the peer's machine. It returns false
// if the network does not report that.
func (l *link) Unacknowledged() bool {
	c, ok := l.Conn.(interface{ Unacknowledged() bool })
	return ok && c.Unacknowledged()
}

// progressConn is a connection that knows when written bytes last reached the peer's machine.
type progressConn interface {
	net.Conn
	WriteProgress() time.Time
}

// patientConn implements FollowProgress. It lies below the encryption, which cannot resume a
// Write that has timed out.
type patientConn struct {
	progressConn
	limit func() time.Duration
}

func (c *patientConn) Read(b []byte) (int, error) {
	for {
		n, err := c.progressConn.Read(b)
		if n > 0 || !c.postpone(err, c.SetReadDeadline) {
			return n, err
		}
	}
}

func (c *patientConn) Write(b []byte) (written int, err error) {
	for {
		n, err := c.progressConn.Write(b[written:])
		if written += n; !c.postpone(err, c.SetWriteDeadline) {
			return written, err
		}
	}
}

// postpone sets a new deadline, and returns true, if err is a time-out soon after progress.
func (c *patientConn) postpone(err error, setDeadline func(time.Time) error) bool {
	if !errors.Is(err, os.ErrDeadlineExceeded) {
		return false
	}
	due := c.WriteProgress().Add(c.limit())
	return due.After(time.Now()) && setDeadline(due) == nil
}

// Close closes the connection and lets the bus forget it.
func (l *link) Close() error {
	l.once.Do(func() { l.bus.forget(l) })
	return l.Conn.Close()
}

// adopt makes a connection one of the bus's links, unless the bus is closed
// or has too many.
func (b *Bus) adopt(conn net.Conn, info Link) (*link, error) {
	l := &link{Conn: conn, bus: b, info: info, self: b.deps.Self()}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.closed {
		return nil, ErrClosed
	}
	if len(b.links) >= maxLinks {
		return nil, ErrBusy
	}
	b.links[l] = struct{}{}
	return l, nil
}

// setPeer records who is at the other end of a link.
func (b *Bus) setPeer(l *link, peer Identity, ch Channel) {
	b.mu.Lock()
	defer b.mu.Unlock()
	l.info.Peer, l.info.Channel = peer, ch
}

func (b *Bus) forget(l *link) {
	b.mu.Lock()
	defer b.mu.Unlock()
	delete(b.links, l)
}

// Disconnect closes the connections that were made to a member at addr, which it has left. Dials to
// that address begin anew.
func (b *Bus) Disconnect(serverID, addr string) {
	b.mu.Lock()
	for d := range b.dials {
		if d.serverID == serverID && d.addr == addr {
			d.cancel()
		}
	}
	b.mu.Unlock()
	b.closeLinks(func(l Link) bool {
		return l.Outgoing && l.Addr == addr && l.Peer.ServerID() == serverID
	})
}

// CloseLinks closes the connections with the peers that match. The peer of a connection in its
// handshake is the zero Identity.
func (b *Bus) CloseLinks(match func(peer Identity) bool) {
	b.closeLinks(func(l Link) bool { return match(l.Peer) })
}

func (b *Bus) closeLinks(match func(Link) bool) {
	var links []*link
	b.mu.Lock()
	for l := range b.links {
		if match(l.info) {
			links = append(links, l)
		}
	}
	b.mu.Unlock()
	for _, l := range links {
		_ = l.Close()
	}
}

const sweepInterval = time.Minute

// sweepLoop closes the idle links of identities that are gone, at either end. Such links wait in
// pools from which nobody will take them again. Then it forgets the routes of ended links.
func (b *Bus) sweepLoop() {
	for b.pause(sweepInterval); b.ctx.Err() == nil; b.pause(sweepInterval) {
		for l, peer := range b.idleLinks() {
			if _, err := b.deps.Resolve(peer.ServerID()); err != nil || l.self != b.deps.Self() {
				_ = l.Close()
			}
		}
		b.callers.dropEnded()
	}
}

// idleLinks returns the outgoing links that sent nothing since the last call, with their peers.
func (b *Bus) idleLinks() map[*link]Identity {
	b.mu.Lock()
	defer b.mu.Unlock()
	idle := make(map[*link]Identity)
	for l := range b.links {
		sent := l.sent.Load()
		if l.info.Outgoing && l.info.Peer.Node != "" && sent == l.swept {
			idle[l] = l.info.Peer
		}
		l.swept = sent
	}
	return idle
}

// Links lists the live connections with a known peer, oldest first.
func (b *Bus) Links() []Link {
	b.mu.Lock()
	list := make([]Link, 0, len(b.links))
	for l := range b.links {
		if l.info.Peer.Node == "" {
			continue
		}
		info := l.info
		info.Sent, info.Received = l.sent.Load(), l.received.Load()
		list = append(list, info)
	}
	b.mu.Unlock()
	slices.SortFunc(list, func(x, y Link) int {
		return cmp.Or(x.Since.Compare(y.Since), cmp.Compare(x.Peer.Node, y.Peer.Node),
			cmp.Compare(x.Addr, y.Addr))
	})
	return list
}
