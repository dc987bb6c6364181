package metaraft

import (
	"sync"

	"github.com/redoubtdb/redoubt/slotmap"
)

// broadcast wakes all goroutines that wait for an event. The zero value is ready.
type broadcast struct {
	mu sync.Mutex
	ch chan struct{}
}

// next returns a channel that is closed by the next fire. Call it before reading the state, so that
// no event is missed.
func (b *broadcast) next() <-chan struct{} {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.ch == nil {
		b.ch = make(chan struct{})
	}
	return b.ch
}

func (b *broadcast) fire() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.ch != nil {
		close(b.ch)
		b.ch = nil
	}
}

// Map returns the newest map this node knows; nil only for a joiner that was given none.
func (m *Member) Map() *slotmap.Map { return m.shown.Load() }

// Latest returns the map that results from this member's whole log, including uncommitted entries.
// It is for rebuilding a group that has lost its majority.
func (m *Member) Latest() *slotmap.Map {
	latest, _ := m.machine.state()
	m.replica.HasUnapplied(func(data []byte) bool {
		latest = mapAfter(latest, data)
		return false
	})
	return latest
}

// mapAfter returns the map that results from applying an entry to now; now itself if the entry is
// unreadable or refused.
func mapAfter(now *slotmap.Map, data []byte) *slotmap.Map {
	var e entry
	if unseal(envelopeEntry, data, &e) != nil {
		return now
	}
	if now == nil {
		return e.Genesis
	}
	c, err := slotmap.DecodeChange(e.Change)
	if err != nil {
		return now
	}
	if next, err := now.Apply(c); err == nil {
		return next
	}
	return now
}

// Changed returns a channel that is closed when there is a newer map than now. Take it before Map.
func (m *Member) Changed() <-chan struct{} { return m.changed.next() }

// follow gives fn the present map and every newer one, or the newest of several, until Close.
func (m *Member) follow(fn func(*slotmap.Map)) {
	var last *slotmap.Map
	for {
		changed := m.Changed()
		if now := m.Map(); now != last {
			last = now
			fn(now)
			continue
		}
		select {
		case <-changed:
		case <-m.ctx.Done():
			return
		}
	}
}
