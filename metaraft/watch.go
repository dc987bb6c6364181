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
