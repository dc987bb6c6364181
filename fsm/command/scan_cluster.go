package command

import (
	"math/bits"
	"slices"

	"github.com/redoubtdb/redoubt/slotmap"
)

// SCAN over the whole cluster, for standalone ports.
//
// The scan goes through the slots in ascending order. Each call is sent to the group that serves
// its cursor's slot (ScanSlot), and ends before the first slot that this group does not serve. The
// gates are read at the same moment as the keys, so no slot is passed over while it is elsewhere.
//
// All members of a group keep a slot's keys in the same order, so a position within a slot outlasts
// a failover. It does not outlast a migration. Therefore the cursor also has the low bits of the
// epoch of the slot's gate, and the slot is scanned from its start if they differ.
//
// A cursor has 53 bits, which clients can hold in a floating-point number. From the lowest up:
//
//	14 bits         the slot
//	width bits      the position in the slot; 0 is its start
//	34-width bits   the epoch
//	5 bits          the width

const (
	cursorSlotBits = 14
	cursorRestBits = 34 // position and epoch
	maxCursorWidth = 31
)

// ScanSlot returns the slot at which a SCAN over the cluster goes on. The cursor must be valid.
func ScanSlot(cursor []byte) uint16 {
	return uint16(parseScanCursor(&Args{}, cursor) % slotmap.SlotCount)
}

// clusterCursor returns the client's cursor for one of the keyspace, given the epoch of its slot.
func clusterCursor(cursor, epoch uint64) uint64 {
	slot, position := cursor%slotmap.SlotCount, cursor>>cursorSlotBits
	width := bits.Len64(position)
	if width == 0 || width > maxCursorWidth {
		return slot
	}
	rest := (epoch<<width | position) & (1<<cursorRestBits - 1)
	return (uint64(width)<<cursorRestBits|rest)<<cursorSlotBits | slot
}

// keyspaceCursor undoes clusterCursor. For another epoch it returns the start of the slot.
func keyspaceCursor(cursor, epoch uint64) uint64 {
	slot, width := cursor%slotmap.SlotCount, cursor>>(cursorSlotBits+cursorRestBits)
	own := cursor & (1<<(cursorSlotBits+width) - 1)
	if clusterCursor(own, epoch) != cursor {
		return slot
	}
	return own
}

// errScanElsewhere answers a SCAN that its transaction has taken to another group.
const errScanElsewhere = "ERR the cursor's keys are at another master than the transaction's: " +
	"send SCAN outside of MULTI"

// scanCluster answers one call of a SCAN over the cluster.
func (s *keyScan) scanCluster(c *Ctx) {
	first := uint16(s.cursor % slotmap.SlotCount)
	epoch, open := c.Gate(first)
	if !open {
		c.W.Error(errScanElsewhere)
		return
	}
	next, found := s.scan(c, keyspaceCursor(s.cursor, epoch))
	last := uint16(next % slotmap.SlotCount)
	if next == 0 {
		last = slotmap.SlotCount - 1
	}
	from := first + 1
	if c.allGatesOpen() {
		from = max(from, last)
	}
	for slot := from; slot <= last; slot++ {
		if epoch, open = c.Gate(slot); !open {
			beyond := func(key []byte) bool { return slotmap.KeySlot(key) >= slot }
			s.write(c, uint64(slot), slices.DeleteFunc(found, beyond))
			return
		}
	}
	s.write(c, clusterCursor(next, epoch), found)
}
