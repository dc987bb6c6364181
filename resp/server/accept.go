package server

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"sync/atomic"
	"time"

	"github.com/redoubtdb/redoubt/resp"
)

// How a connection begins. Serve accepts it, and turns it away if protected mode or maxclients says
// so (admitClient). Otherwise it is registered, and served by the event loop or by a goroutine of
// its own. On a port for TLS the encryption is put between the client and the connection first
// (tls.go); the handshake comes before the first round.

// Accept usually fails for lack of file descriptors. Existing connections are still served, and new
// clients wait in the listener's backlog until descriptors are freed.
const (
	acceptRetryMilli = 50 // the pause after a failure
	acceptLogSeconds = 10 // the minimum interval between logged failures
)

// strangerLogSeconds is the minimum interval between log lines that unauthenticated clients cause.
const strangerLogSeconds = 60

// refusalWriteMilli is how long a client that is turned away may take to read why.
const refusalWriteMilli = 100

const errMaxClients = "ERR max number of clients + cluster connections reached"

const errProtectedMode = "DENIED Redis is running in protected mode because protected mode is " +
	"enabled and no password is set for the default user. In this mode connections are only " +
	"accepted from the loopback interface. To connect from other hosts, set a password " +
	"(requirepass) or turn protected mode off (CONFIG SET protected-mode no, or " +
	"--protected-mode no)."

// Serve accepts clients on ln until Close, which closes ln. It returns ErrClosed then, or why
// accepting failed.
func (s *Server) Serve(ln net.Listener) error { return s.accept(ln, portKind{}) }

// ServeTLS is Serve for clients that speak TLS. ln itself does not.
func (s *Server) ServeTLS(ln net.Listener) error {
	return s.accept(ln, portKind{tls: s.certificates.Server()})
}

// ServeStandalone is Serve for the standalone port.
func (s *Server) ServeStandalone(ln net.Listener) error {
	return s.accept(ln, portKind{standalone: true})
}

// ServeStandaloneTLS is ServeTLS for the standalone port.
func (s *Server) ServeStandaloneTLS(ln net.Listener) error {
	return s.accept(ln, portKind{standalone: true, tls: s.certificates.Server()})
}

// portKind is how the clients of a listener are served.
type portKind struct {
	tls        *tls.Config // nil: none
	standalone bool
	sentinel   bool
}

func (s *Server) accept(ln net.Listener, kind portKind) error {
	if !s.addListener(ln) {
		_ = ln.Close()
		return ErrClosed
	}
	defer s.wg.Done()
	s.serving.Do(func() {
		// Two watchers: checking all subscriptions may take minutes, and closing a deleted user's
		// connections must not wait for that.
		s.wg.Go(func() { s.watchUsers(s.mayWait) })
		s.wg.Go(func() { s.watchUsers(s.mayListen) })
	})
	var quietUntil time.Time
	for {
		nc, err := ln.Accept()
		switch {
		case err == nil:
			s.admitClient(nc, kind)
		case s.clients.closing.Load():
			return ErrClosed
		case errors.Is(err, net.ErrClosed):
			return err
		default:
			if now := time.Now(); now.After(quietUntil) {
				quietUntil = now.Add(acceptLogSeconds * time.Second)
				s.log.Warn("accept failed", "addr", ln.Addr(), "error", err)
			}
			s.sleep(acceptRetryMilli * time.Millisecond)
		}
	}
}

// addListener registers ln and reports whether the server is still open. If so, the caller must
// call s.wg.Done.
func (s *Server) addListener(ln net.Listener) bool {
	r := &s.clients
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closed {
		return false
	}
	if r.listeners == nil {
		r.listeners = map[net.Listener]struct{}{}
	}
	r.listeners[ln] = struct{}{}
	s.wg.Add(1)
	return true
}

func (s *Server) sleep(d time.Duration) {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
	case <-s.ctx.Done():
	}
}

// admitClient starts a connection or turns it away.
func (s *Server) admitClient(nc net.Conn, kind portKind) {
	s.stats.Connections.Add(1)
	cfg := s.cfg.Load()
	switch {
	case s.ProtectsFrom(nc.RemoteAddr()):
		s.turnAway(nc, errProtectedMode, kind.tls != nil)
		return
	case kind.standalone && kind.tls == nil && s.plainPortIsShut():
		s.turnAway(nc, "DENIED "+errPlainPort.Error(), false)
		return
	case s.clientCount() >= cfg.Clients.Max:
		s.turnAway(nc, errMaxClients, kind.tls != nil)
		return
	}
	keepAlive(nc, cfg.Network.KeepAlive)
	if c := s.register(nc, kind); c == nil {
		return
	} else if c.loop.socket != nil {
		s.loop.add(c)
	} else {
		go c.serve()
	}
}

// ProtectsFrom reports whether protected mode turns a peer away.
func (s *Server) ProtectsFrom(peer net.Addr) bool {
	return s.cfg.Load().Network.ProtectedMode && s.users().defaultUser.NeedsNoPassword() &&
		!isLocal(peer)
}

// mayLogStranger rate-limits log lines about unauthenticated clients, which could otherwise fill
// the disk. It reports whether one may be written now.
func (s *Server) mayLogStranger() bool {
	return s.isDue(&s.strangers, strangerLogSeconds*time.Second)
}

// isDue rate-limits an action: it reports whether enough time has passed since last, and if so
// updates last. last is in nanoseconds since the server was made; 0: never.
func (s *Server) isDue(last *atomic.Int64, pause time.Duration) bool {
	now, before := max(time.Since(s.started), 1), last.Load()
	due := before == 0 || now-time.Duration(before) >= pause
	return due && last.CompareAndSwap(before, int64(now))
}

// turnAway answers once and closes. The client gets no chance to hold up the accept loop for long.
// A client with TLS gets no handshake and cannot read the answer, so that is logged too.
func (s *Server) turnAway(nc net.Conn, text string, speaksTLS bool) {
	if speaksTLS && s.mayLogStranger() {
		s.log.Warn("a client with TLS was turned away", "addr", nc.RemoteAddr(), "reason", text)
	}
	s.stats.Rejected.Add(1)
	var w resp.Writer
	w.Error(text)
	_ = nc.SetWriteDeadline(time.Now().Add(refusalWriteMilli * time.Millisecond))
	_, _ = nc.Write(w.Bytes())
	_ = nc.Close()
}

// register creates and registers a Conn for nc, or returns nil if the server is closed. The
// connection is counted in s.wg until forget.
func (s *Server) register(nc net.Conn, kind portKind) *Conn {
	r := &s.clients
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closed {
		_ = nc.Close()
		return nil
	}
	if r.conns == nil {
		r.conns = map[int64]*Conn{}
	}
	r.lastID++
	c := newConn(s, nc, r.lastID)
	c.standalone, c.sentinel = kind.standalone, kind.sentinel
	if kind.sentinel {
		c.hub = s.sentinel.hub
	}
	c.reader.AnySlot = kind.standalone
	if kind.tls != nil {
		c.encrypt(kind.tls)
	} else if s.loop.serves(nc) {
		s.loop.join(c)
	}
	r.conns[c.id] = c
	s.wg.Add(1)
	return c
}

func (s *Server) forget(c *Conn) {
	c.blocking.show(false)
	s.clients.mu.Lock()
	delete(s.clients.conns, c.id)
	s.clients.mu.Unlock()
	s.clientMemory.Add(-c.shared.memory.Load())
	c.budget.close()
	s.wg.Done()
}

// clientCount returns the number of connected clients.
func (s *Server) clientCount() int {
	s.clients.mu.Lock()
	defer s.clients.mu.Unlock()
	return len(s.clients.conns)
}

// isLocal reports whether a peer counts as local. What has no IP address does: unix sockets, pipes.
func isLocal(a net.Addr) bool {
	t, ok := a.(*net.TCPAddr)
	return !ok || IsLocalIP(t.IP)
}

// IsLocalIP reports whether protected mode admits calls from ip. As in redis-server, the other
// loopback addresses do not count: a proxy may pass on strangers' calls from there.
func IsLocalIP(ip net.IP) bool {
	return ip.Equal(net.IPv4(127, 0, 0, 1)) || ip.Equal(net.IPv6loopback)
}

func keepAlive(nc net.Conn, every time.Duration) {
	t, ok := nc.(*net.TCPConn)
	if !ok {
		return
	}
	_ = t.SetNoDelay(true)
	_ = t.SetKeepAliveConfig(net.KeepAliveConfig{Enable: every > 0, Idle: every,
		Interval: every / 3, Count: 3})
}

// Context ends when the client is killed or dismissed, or Close stops waiting for it.
func (c *Conn) Context() context.Context { return c.ctx }
