package bus

import (
	"net"
	"time"
)

// Dial is Layer.DialChannel without an open layer.
func (b *Bus) Dial(ch Channel, serverID string, timeout time.Duration) (net.Conn, error) {
	return (&Layer{bus: b, ctx: b.ctx}).DialChannel(ch, serverID, timeout)
}

// Routes returns how many routes the bus remembers.
func (b *Bus) Routes() int {
	b.callers.mu.Lock()
	defer b.callers.mu.Unlock()
	return len(b.callers.routes)
}
