package keyspace

import (
	"github.com/redoubtdb/redoubt/fsm/keyspace/dense"
	"github.com/redoubtdb/redoubt/slotmap"
)

// A lookup among many keys spends most of its time waiting for memory: for the slot, then for the
// records or the index, then for the key. Each address is known only when the read before it has
// come back, so one lookup cannot be made faster. But the processor can wait for many places at
// once. Prefetch takes each of these steps for several keys together, and the lookups that follow
// find everything in the cache.
//
// The processor looks ahead only some hundred instructions. So each step is a short loop of its
// own: if one loop both computed addresses and read them, few reads would overlap.

// MaxPrefetched is how many keys one Prefetch looks at.
const MaxPrefetched = 16

// prefetch is how far Prefetch has come with one key.
type prefetch struct {
	slot   *Slot
	dict   *Dict   // nil: the slot is being written to, and is left alone
	record *record // probably the key's; nil: there is none
}

// Prefetch reads the memory that lookups of some keys will need. It changes nothing and waits for
// no lock. The result means nothing: without it the compiler would leave the reads out.
func (all *Keyspace) Prefetch(database uint32, keys [][]byte) (sum uint64) {
	var steps [MaxPrefetched]prefetch
	keys = keys[:min(len(keys), MaxPrefetched)]
	found := steps[:len(keys)]
	for i, key := range keys {
		found[i].slot = all.Slot(slotmap.KeySlot(key))
	}
	for i := range found {
		sum += found[i].readSlot()
	}
	for i := range found {
		if p := &found[i]; p.slot.TryRLock() {
			p.dict = p.slot.In(database)
		}
	}
	sum += findIndexed(found, keys) + findScanned(found, keys)
	for i := range found {
		if r := found[i].record; r != nil {
			sum += uint64(*(*byte)(r.ref))
		}
	}
	for i := range found {
		if p := &found[i]; p.dict != nil {
			p.slot.RUnlock()
		}
	}
	return sum
}

// readSlot reads the two fields of a slot that need no lock: the mutex, at its start, and the
// number, near its end. Locking would load the slot too, but only one slot at a time.
func (p *prefetch) readSlot() uint64 {
	return uint64(peekLock(&p.slot.RWMutex)) + uint64(p.slot.first.slot)
}

// findIndexed finds the records in dictionaries that have an index.
func findIndexed(found []prefetch, keys [][]byte) (sum uint64) {
	type search struct {
		*prefetch
		hash    uint64
		segment *dense.Segment
		pos     int
	}
	var room [MaxPrefetched]search
	n := 0
	for i := range found {
		if d := found[i].dict; d != nil && d.Len() > scanLimit {
			room[n] = search{prefetch: &found[i], hash: d.index.Hash(keys[i])}
			n++
		}
	}
	all := room[:n]
	for i := range all {
		all[i].segment = all[i].dict.index.Segment(all[i].hash)
	}
	for i := range all {
		sum += uint64(all[i].segment.Home(all[i].hash))
	}
	for i := range all {
		all[i].pos, _ = all[i].segment.First(all[i].hash)
	}
	for i := range all {
		if s := &all[i]; s.pos >= 0 {
			s.record = s.dict.dense.At(s.pos)
		}
	}
	return sum
}

// findScanned finds the records in dictionaries that are too small for an index.
func findScanned(found []prefetch, keys [][]byte) (sum uint64) {
	var records [MaxPrefetched][]record
	for i := range found {
		if d := found[i].dict; d != nil && d.Len() <= scanLimit {
			records[i] = d.dense.First()
		}
	}
	for _, items := range records[:len(found)] {
		if n := len(items); n > 0 { // unlike a loop over all, this has no branch to mispredict
			sum += items[0].mark + items[n/2].mark + items[n-1].mark
		}
	}
	for i, items := range records[:len(found)] {
		if len(items) == 0 {
			continue
		}
		tag := tagOf(keys[i])
		for j := range items {
			if items[j].mark&tagMask == tag {
				found[i].record = &items[j]
				break
			}
		}
	}
	return sum
}
