package keyspace

import (
	"sync/atomic"
	"unsafe"

	"github.com/redoubtdb/redoubt/slotmap"
)

// A lookup among many keys spends most of its time waiting for memory: for the slot, then for the
// records or the index, then for the key. Each address is known only when the read before it has
// come back, so one lookup cannot be made faster. But the processor can wait for many places at
// once. Prefetch takes each of these steps for several keys together, and the lookups that follow
// find everything in the cache.

// MaxPrefetched is how many keys one Prefetch looks at.
const MaxPrefetched = 16

// prefetch is how far Prefetch has come with one key.
type prefetch struct {
	slot   *Slot
	dict   *Dict // nil: the slot is being written to, and is left alone
	hash   uint64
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
	for i := range found {
		sum += found[i].readIndex(keys[i])
	}
	for i := range found {
		sum += found[i].readRecord(keys[i])
	}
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
	lock := (*uint32)(unsafe.Pointer(&p.slot.RWMutex))
	return uint64(atomic.LoadUint32(lock)) + uint64(p.slot.first.slot)
}

// readIndex reads where the search for a key begins.
func (p *prefetch) readIndex(key []byte) (sum uint64) {
	d := p.dict
	switch {
	case d == nil:
	case d.Len() > scanLimit:
		p.hash = d.index.Hash(key)
		sum = uint64(d.index.Segment(p.hash).Home(p.hash))
	default:
		items := d.dense.First()
		for i := range items {
			sum += items[i].mark
		}
	}
	return sum
}

// readRecord finds the first record that may be the key's, and reads it.
func (p *prefetch) readRecord(key []byte) uint64 {
	d := p.dict
	switch {
	case d == nil:
	case d.Len() > scanLimit:
		if pos, _ := d.index.Segment(p.hash).First(p.hash); pos >= 0 {
			p.record = d.dense.At(pos)
			return p.record.mark
		}
	default:
		tag, items := tagOf(key), d.dense.First()
		for i := range items {
			if items[i].mark&tagMask == tag {
				p.record = &items[i]
				break
			}
		}
	}
	return 0
}
