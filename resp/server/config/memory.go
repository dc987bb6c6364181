package config

import "math"

// What follows from the memory that the process may have, in a container or under GOMEMLIMIT.
//
// A node takes up to 1.5 times its keys and spareBytes, snapshots included. So the keys may take
// only what is left by that rule (KeysMax). This bound works like maxmemory, and replaces a higher
// one. It is the same on all members with the same limit, so a master that keeps to it also
// protects its replicas. If the process comes near its limit all the same, it is Short, and refuses
// the same writes. Package tuning finds out both.

const (
	// spareBytes is what a node needs whatever its keys take.
	spareBytes = 100 << 20
	// However small the limit is, the keys get 1/leastKeysPart of it.
	leastKeysPart = 4

	// Without maxmemory-clients the clients may hold maxClientsBytes, and 1/clientsPart of the limit.
	maxClientsBytes = 4 << 30
	clientsPart     = 4
	minClientsBytes = 128 << 10 // a lower maxmemory-clients is raised to this, as in Redis
)

// MemoryLimit is the memory that the process may have. No directive sets it.
type MemoryLimit struct {
	Bytes uint64 // 0: there is no limit
	Short bool   // the process is near the limit, whatever its keys take
}

// SetMemoryLimit changes Memory.Limit.
func (l *Live) SetMemoryLimit(limit MemoryLimit) {
	l.mu.Lock()
	defer l.mu.Unlock()
	next := l.Load().clone()
	next.Memory.Limit = limit
	l.publish(next)
}

// KeysMax returns how many bytes the keys may take, 0 for any number. byLimit says that the
// process's limit decides that, and not maxmemory.
func (m *Memory) KeysMax() (bytes int64, byLimit bool) {
	limit := m.Limit.Bytes
	fits := max((limit-min(limit, spareBytes))/3*2, (limit+leastKeysPart-1)/leastKeysPart)
	if limit > 0 && (m.Max == 0 || m.Max > fits) {
		return int64(min(fits, math.MaxInt64)), true
	}
	return int64(min(m.Max, math.MaxInt64)), false
}

// ClientsLimit returns how many bytes all clients together may hold.
func (m *Memory) ClientsLimit() int64 {
	bytes := m.ClientsMax
	if m.ClientsPerc > 0 {
		bytes = m.Max / 100 * uint64(m.ClientsPerc)
	}
	if bytes == 0 {
		bytes = maxClientsBytes
		if m.Limit.Bytes > 0 {
			bytes = min(bytes, m.Limit.Bytes/clientsPart)
		}
	}
	return int64(min(max(bytes, minClientsBytes), math.MaxInt64))
}
