package web

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"slices"
	"sync"
)

// maxConns bounds the connections of the port. Their file descriptors come out of those that the
// node reserves for itself.
const maxConns = 64

// conns are the port's connections.
//
// When there are too many, an old one is closed and not the new one. Otherwise strangers who
// connect and say nothing would make the probes fail, and a supervisor would restart the node.
type conns struct {
	mu        sync.Mutex // guards all below
	strangers []net.Conn // the oldest first
	admitted  []net.Conn // those that have had a user; the one that had it longest ago first
}

// note is http.Server.ConnState.
func (c *conns) note(conn net.Conn, state http.ConnState) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch state {
	case http.StateNew:
		if len(c.strangers)+len(c.admitted) >= maxConns {
			c.closeOldest()
		}
		c.strangers = append(c.strangers, conn)
	case http.StateClosed, http.StateHijacked:
		c.remove(conn)
	}
}

// closeOldest closes a connection of the larger class. The caller holds mu.
func (c *conns) closeOldest() {
	class := c.strangers
	if len(c.admitted) > len(class) {
		class = c.admitted
	}
	conn := class[0]
	c.remove(conn)
	if t, ok := conn.(*tls.Conn); ok { // whose Close may wait for the client
		conn = t.NetConn()
	}
	_ = conn.Close()
}

// remove forgets a connection, and reports whether it was known. The caller holds mu.
func (c *conns) remove(conn net.Conn) bool {
	before := len(c.strangers) + len(c.admitted)
	same := func(o net.Conn) bool { return o == conn }
	c.strangers = slices.DeleteFunc(c.strangers, same)
	c.admitted = slices.DeleteFunc(c.admitted, same)
	return len(c.strangers)+len(c.admitted) < before
}

// keep notes that a request of this connection has had a user.
func (c *conns) keep(conn net.Conn) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.remove(conn) {
		c.admitted = append(c.admitted, conn)
	}
}

type connKey struct{}

// withConn is http.Server.ConnContext.
func withConn(ctx context.Context, conn net.Conn) context.Context {
	return context.WithValue(ctx, connKey{}, conn)
}

func connOf(r *http.Request) net.Conn { return r.Context().Value(connKey{}).(net.Conn) }
