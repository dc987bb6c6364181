package measure

import (
	"sync/atomic"
	"time"

	"github.com/redoubtdb/redoubt/slotmap"
)

// SlotCosts is what the commands of each slot have cost, while cluster-slot-stats-enabled was set.
type SlotCosts struct {
	all atomic.Pointer[[slotmap.SlotCount]slotCost]
}

type slotCost struct{ nanos, in, out atomic.Int64 }

// SlotCost is the cost of one slot: time, and bytes of requests and replies.
type SlotCost struct{ Micros, BytesIn, BytesOut int64 }

// Add counts a command.
func (s *SlotCosts) Add(slot int32, nanos, in, out int64) {
	if s.all.Load() == nil {
		s.all.CompareAndSwap(nil, &[slotmap.SlotCount]slotCost{})
	}
	if all := s.all.Load(); all != nil { // nil: it was reset a moment ago
		all[slot].nanos.Add(nanos)
		all[slot].in.Add(in)
		all[slot].out.Add(out)
	}
}

// Of returns what a slot has cost since the last reset.
func (s *SlotCosts) Of(slot uint16) (c SlotCost) {
	if all := s.all.Load(); all != nil {
		c.Micros = all[slot].nanos.Load() / int64(time.Microsecond)
		c.BytesIn, c.BytesOut = all[slot].in.Load(), all[slot].out.Load()
	}
	return c
}
