package keyspace

import (
	"iter"
	"math/bits"
	"slices"

	"github.com/redoubtdb/redoubt/slotmap"
)

// slotSet has a bit for each slot in which a database has keys. So what concerns all keys costs in
// proportion to them, and not to the 16,384 slots.
type slotSet [slotmap.SlotCount / 64]uint64

func (s *slotSet) set(slot uint16, used bool) {
	if used {
		s[slot/64] |= 1 << (slot % 64)
	} else {
		s[slot/64] &^= 1 << (slot % 64)
	}
}

// next returns the first slot of the set from the given one on, or -1.
func (s *slotSet) next(slot int) int {
	for i, from := slot/64, slot%64; i < len(s); i, from = i+1, 0 {
		if rest := s[i] >> from; rest != 0 {
			return i*64 + from + bits.TrailingZeros64(rest)
		}
	}
	return -1
}

// Used returns the dictionaries that have keys, by slot. db may be nil.
func (db *DB) Used() iter.Seq[*Dict] {
	return func(yield func(*Dict) bool) {
		if db.Len() == 0 {
			return
		}
		for slot := db.used.next(0); slot >= 0 && yield(db.dict(slot)); {
			slot = db.used.next(slot + 1)
		}
	}
}

// dict returns the dictionary of a slot for reading. A staged database must have one.
func (db *DB) dict(slot int) *Dict {
	if !db.staged {
		return db.all.slots[slot].In(db.number)
	}
	i, _ := slices.BinarySearchFunc(db.dicts, uint16(slot), (*Dict).compareSlot)
	return db.dicts[i]
}
