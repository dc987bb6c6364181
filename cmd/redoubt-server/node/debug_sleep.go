package node

import (
	"context"
	"net"
	"sync/atomic"
	"time"

	"github.com/redoubtdb/redoubt/shardgroup/bus"
)

// debugSleep is what DEBUG SLEEP does. The whole node stands still, as a server with one thread
// does: commands wait, and nothing is read from or written to the cluster bus, so the other members
// of its Raft groups do not hear it.
type debugSleep struct {
	over atomic.Pointer[chan struct{}] // closed at the end; nil: the node does not sleep
	turn chan struct{}                 // capacity 1: one sleep after the other
}

func newDebugSleep() *debugSleep { return &debugSleep{turn: make(chan struct{}, 1)} }

// awaitEnd returns when the node does not sleep.
func (s *debugSleep) awaitEnd() {
	if over := s.over.Load(); over != nil {
		<-*over
	}
}

// run lets the node sleep for d. The end of ctx ends it early.
func (s *debugSleep) run(ctx context.Context, d time.Duration) {
	s.turn <- struct{}{}
	over := make(chan struct{})
	s.over.Store(&over)
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
	case <-ctx.Done():
	}
	s.over.Store(nil)
	close(over)
	<-s.turn
}

// sleepingNetwork is a bus network whose connections stand still while the node sleeps.
type sleepingNetwork struct {
	bus.Network
	s *debugSleep
}

func (n sleepingNetwork) Listen(addr string) (net.Listener, error) {
	l, err := n.Network.Listen(addr)
	if err != nil {
		return nil, err
	}
	return sleepingListener{l, n.s}, nil
}

func (n sleepingNetwork) Dial(ctx context.Context, addr string) (net.Conn, error) {
	n.s.awaitEnd()
	c, err := n.Network.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	return sleepingConn{c, n.s}, nil
}

type sleepingListener struct {
	net.Listener
	s *debugSleep
}

func (l sleepingListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return sleepingConn{c, l.s}, nil
}

// sleepingConn delivers nothing and sends nothing while the node sleeps. What arrives meanwhile is
// seen afterwards, as by a process that was stopped.
type sleepingConn struct {
	net.Conn
	s *debugSleep
}

func (c sleepingConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.s.awaitEnd()
	return n, err
}

func (c sleepingConn) Write(b []byte) (int, error) {
	c.s.awaitEnd()
	return c.Conn.Write(b)
}

// WriteSome passes on a method that the bus looks for in a connection. It must not wait, so it
// takes nothing while the node sleeps.
func (c sleepingConn) WriteSome(b []byte) int {
	if w, ok := c.Conn.(bus.QuickWriter); ok && c.s.over.Load() == nil {
		return w.WriteSome(b)
	}
	return 0
}

// Unacknowledged passes on a method that the bus looks for in a connection.
func (c sleepingConn) Unacknowledged() bool {
	u, ok := c.Conn.(interface{ Unacknowledged() bool })
	return ok && u.Unacknowledged()
}

// WriteProgress passes on a method that the bus looks for in a connection.
func (c sleepingConn) WriteProgress() time.Time {
	if p, ok := c.Conn.(interface{ WriteProgress() time.Time }); ok {
		return p.WriteProgress()
	}
	return time.Time{}
}
