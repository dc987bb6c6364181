package memnet

import "syscall"

// maxOpening bounds what is kept of a connection's first write.
const maxOpening = 1024

// Conn is one live connection, for faults that leave the rest of its link alone.
type Conn struct{ dialer *pipe }

// Dialed returns the live connections that one host has made to another, and whose first write
// satisfies opens. That is called with the network's lock held.
func (n *Net) Dialed(from, to string, opens func(first []byte) bool) (found []Conn) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for p := range n.conns {
		if p.local == from && p.remote == to && !p.closed && p.failed == nil && opens(p.opening) {
			found = append(found, Conn{p})
		}
	}
	return found
}

// Reset breaks the connection at both ends at once. What was on its way is lost.
func (c Conn) Reset() {
	c.dialer.net.mu.Lock()
	defer c.dialer.net.mu.Unlock()
	c.dialer.fail(syscall.ECONNABORTED)
	c.dialer.other.fail(syscall.ECONNABORTED)
}

// Stall says for each direction whether it stands still, as over a cut link. What has waited
// arrives when a direction goes on.
func (c Conn) Stall(fromDialer, toDialer bool) {
	c.dialer.net.mu.Lock()
	defer c.dialer.net.mu.Unlock()
	c.dialer.other.stalled, c.dialer.stalled = fromDialer, toDialer
	c.dialer.other.wake()
	c.dialer.wake()
}

// Bytes returns how many both ends have written.
func (c Conn) Bytes() int {
	c.dialer.net.mu.Lock()
	defer c.dialer.net.mu.Unlock()
	return c.dialer.written + c.dialer.other.written
}
