package bus

import (
	"container/list"
	"net"
	"sync"
)

// connLimit bounds the number of connections that are not known to be a member's: of callers in
// their handshake, and of non-members after it. When there are too many, the one that has been
// quiet for the longest time is closed. A peer needs a few round trips only, so an attacker who
// merely holds connections open cannot keep peers out, however many it holds.
type connLimit struct {
	max int

	mu      sync.Mutex // guards the rest
	order   *list.List // of *limitedConn that are not closed, the one quiet for longest first
	open    int        // all that were added and not removed yet, closed ones included
	removed sync.Cond  // signals that open has shrunk
}

// limitedConn is a connection that a connLimit counts.
type limitedConn struct {
	conn   net.Conn
	at     *list.Element // its element of connLimit.order; nil once the connLimit has closed it
	closed chan struct{} // closed at that moment
}

// closingFactor times max bounds all counted connections, including closed ones whose goroutines
// have not ended yet. So the number of goroutines is bounded however slowly they end.
const closingFactor = 2

func newConnLimit(most int) *connLimit {
	l := &connLimit{max: most, order: list.New()}
	l.removed.L = &l.mu
	return l
}

// add counts a connection, and closes the quietest one if there are too many. At the limit of
// closingFactor it waits: to refuse the new connection would let a flood keep peers out.
func (l *connLimit) add(conn net.Conn) *limitedConn {
	l.mu.Lock()
	defer l.mu.Unlock()
	for l.open >= closingFactor*l.max {
		l.removed.Wait()
	}
	if l.order.Len() >= l.max {
		quietest := l.order.Remove(l.order.Front()).(*limitedConn)
		quietest.at = nil
		close(quietest.closed)
		_ = quietest.conn.Close()
	}
	c := &limitedConn{conn: conn, closed: make(chan struct{})}
	c.at = l.order.PushBack(c)
	l.open++
	return c
}

// used records activity on a connection.
func (l *connLimit) used(c *limitedConn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if c.at != nil {
		l.order.MoveToBack(c.at)
	}
}

// remove stops counting a connection. It returns false if add has closed the connection.
func (l *connLimit) remove(c *limitedConn) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.open--
	l.removed.Signal()
	if c.at == nil {
		return false
	}
	l.order.Remove(c.at)
	return true
}
