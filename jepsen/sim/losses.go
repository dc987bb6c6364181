package sim

import (
	"slices"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/slotmap"
)

// Losses knows which acknowledged writes a recovery may have lost. The checks excuse these.
type Losses struct {
	mu  sync.Mutex // guards all
	all []*loss
}

// loss covers the writes to some slots up to a time.
type loss struct {
	slots []slotmap.Range
	until time.Time // zero: it goes on
}

// Excuse lets the writes to some slots be lost, and the slots have two owners, until end is called.
func (l *Losses) Excuse(slots ...slotmap.Range) (end func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	one := &loss{slots: slots}
	l.all = append(l.all, one)
	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		one.until = time.Now()
	}
}

// Cover reports whether a write to a key at that time, or before, may be lost.
func (l *Losses) Cover(key string, at time.Time) bool {
	return l.coverSlot(slotmap.KeySlot([]byte(key)), at)
}

// CoverAny is Cover for any key at all.
func (l *Losses) CoverAny(at time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.ContainsFunc(l.all, func(one *loss) bool {
		return len(one.slots) > 0 && (one.until.IsZero() || !at.After(one.until))
	})
}

func (l *Losses) coverSlot(slot uint16, at time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.ContainsFunc(l.all, func(one *loss) bool {
		return slices.ContainsFunc(one.slots, func(r slotmap.Range) bool {
			return r.Start <= slot && slot <= r.End
		}) && (one.until.IsZero() || !at.After(one.until))
	})
}
