package keyspace

import (
	"strings"
	"sync"

	"github.com/redoubtdb/redoubt/fsm/keyspace/dense"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Changes records which keys of some slots change, so that a migration knows what to copy again. It
// misses no change, but may list a key whose change was undone.
type Changes struct {
	slots [slotmap.SlotCount]bool

	mu      sync.Mutex // guards the rest
	known   map[ChangedKey]struct{}
	order   []ChangedKey // oldest first; may include keys since removed from known
	bytes   int64        // approximate memory of the keys in known
	cleared bool
}

// ChangedKey is a key that was put, changed or deleted.
type ChangedKey struct {
	Database uint32
	Key      string
}

// NewChanges returns a Changes for some slots. It notes nothing before Follow.
func NewChanges(slots []slotmap.Range) *Changes {
	c := &Changes{known: map[ChangedKey]struct{}{}}
	for slot := range slotmap.SlotsOf(slots) {
		c.slots[slot] = true
	}
	return c
}

// Follow sets the Changes that record changes from now on. The caller holds all locks.
func (all *Keyspace) Follow(by []*Changes) { all.followers = by }

// changed tells the followers that the record's key has changed, or is about to. The caller holds
// the slot's lock until the change is complete.
func (d *Dict) changed(r *record) {
	d.all.edits++
	if len(d.all.followers) > 0 && !d.db.staged && d.db.number != LoanDatabase {
		d.tell(r.key())
	}
}

func (d *Dict) tell(key string) {
	for _, c := range d.all.followers {
		if c.slots[d.slot] {
			c.note(ChangedKey{d.db.number, key})
		}
	}
}

func (c *Changes) note(k ChangedKey) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, ok := c.known[k]; ok {
		return
	}
	k.Key = strings.Clone(k.Key) // the key may share its allocation with a value
	c.known[k] = struct{}{}
	c.order = append(c.order, k)
	c.bytes += k.bytes()
}

// bytes returns about how much memory a Changes needs to record the key.
func (k *ChangedKey) bytes() int64 {
	const besidesName = 120
	return besidesName + int64(len(k.Key))
}

// forget takes a key out, and reports whether it was there. c.mu is held.
func (c *Changes) forget(k ChangedKey) bool {
	if _, ok := c.known[k]; !ok {
		return false
	}
	delete(c.known, k)
	c.bytes -= k.bytes()
	return true
}

// Has reports whether a key has changed.
func (c *Changes) Has(k ChangedKey) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	_, ok := c.known[k]
	return ok
}

// Forget removes a key. The caller holds the slot's lock and reads the key's current state.
func (c *Changes) Forget(k ChangedKey) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.forget(k)
}

// Take removes up to n of the keys that changed first and returns them. No change is lost: a later
// read of such a key sees the change, or the key is recorded again.
func (c *Changes) Take(n int) (taken []ChangedKey) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for ; len(taken) < n && len(c.order) > 0; c.order = c.order[1:] {
		if k := c.order[0]; c.forget(k) {
			taken = append(taken, k)
		}
	}
	return taken
}

// First returns up to n of the keys that Take would, and leaves them.
func (c *Changes) First(n int) (first []ChangedKey) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, k := range c.order[:min(n, len(c.order))] {
		if _, ok := c.known[k]; ok {
			first = append(first, k)
		}
	}
	return first
}

// Len returns how many keys have changed.
func (c *Changes) Len() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.known)
}

// Bytes returns about how much memory the recorded keys take. They include deleted keys, so the
// number can grow without bound unless Take is called.
func (c *Changes) Bytes() int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.bytes
}

// Cleared reports whether a database or a slot was deleted as a whole. The keys are not noted.
func (c *Changes) Cleared() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.cleared
}

// anySlot stands for all slots of a database.
const anySlot = -1

// tellCleared sets Cleared on the followers of a slot, or on all of them for anySlot.
func (all *Keyspace) tellCleared(slot int) {
	all.edits++
	for _, c := range all.followers {
		if slot != anySlot && !c.slots[slot] {
			continue
		}
		c.mu.Lock()
		c.cleared = true
		c.mu.Unlock()
	}
}

// Sums computes a checksum over the revisions of keys, for one freeze after another. Frozen pages
// never change, so it caches the sums of dictionaries and pages, and reads only new ones. It does
// not use Changes: the checksum is there to show that Changes has missed nothing.
type Sums struct {
	of    func(rev uint64) uint64
	dicts map[uint32][]dictSum // by database, in the order of their slots

	Looked int // number of keys read so far
}

// dictSum is the cached checksum of a dictionary.
type dictSum struct {
	slot    uint16
	version dense.Version[record]
	sum     uint64
	pages   []pageSum
}

// pageSum is the cached checksum of a page.
type pageSum struct {
	first *record // identifies the page; holding the pointer prevents reuse of the address
	n     int
	sum   uint64
}

// NewSums returns a Sums to which each key contributes of(revision).
func NewSums(of func(rev uint64) uint64) *Sums {
	return &Sums{of: of, dicts: make(map[uint32][]dictSum)}
}

// Add returns the number of keys in some slots, and their sum.
func (s *Sums) Add(f *Frozen, in func(slot uint16) bool) (keys int, sum uint64) {
	f.keepPages()
	for i := range f.dbs {
		db := &f.dbs[i]
		known := s.dicts[db.Number]
		now := make([]dictSum, 0, len(known))
		for j := range db.Dicts {
			d := &db.Dicts[j]
			if !in(d.Slot) {
				continue
			}
			for len(known) > 0 && known[0].slot < d.Slot {
				known = known[1:]
			}
			if len(known) > 0 && known[0].slot == d.Slot {
				now = append(now, known[0])
			} else {
				now = append(now, dictSum{slot: d.Slot})
			}
			keys += d.Len()
			sum += s.add(&now[len(now)-1], d)
		}
		s.dicts[db.Number] = now
	}
	return keys, sum
}

// add updates a dictionary's cached checksum, and returns it.
func (s *Sums) add(known *dictSum, d *FrozenDict) (sum uint64) {
	if known.version == d.dense.Version() {
		return known.sum
	}
	pages, at := known.pages, 0
	d.dense.Pages(func(items []record) bool {
		if at == len(pages) {
			pages = append(pages, pageSum{})
		}
		if p := &pages[at]; p.first != &items[0] || p.n != len(items) {
			*p = pageSum{first: &items[0], n: len(items)}
			for i := range items {
				p.sum += s.of(items[i].rev())
			}
			s.Looked += len(items)
		}
		sum += pages[at].sum
		at++
		return true
	})
	clear(pages[at:])
	known.version, known.sum, known.pages = d.dense.Version(), sum, pages[:at]
	return sum
}
