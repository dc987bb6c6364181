// Package tracking remembers what clients have cached: which of them has read which key, and who
// wants to hear of all keys with a prefix. It sends nothing; clients are numbers to it.
package tracking

import (
	"cmp"
	"maps"
	"slices"
	"sync"

	"github.com/redoubtdb/redoubt/slotmap"
)

// Table is what a node remembers. The zero value is empty and ready.
//
// Keys are kept by slot, so that those of a slot that the node loses are found. A client that is
// gone stays in the table until its keys change, or Sweep takes it out.
type Table struct {
	mu       sync.Mutex // guards what follows
	slots    map[uint16]map[string][]int64
	removed  map[uint16]int // keys of each slot, since its map was made
	keys     int
	bytes    int                           // of their names
	items    int                           // pairs of key and client
	swept    int                           // items that the last sweep has left
	prefixes map[string]map[int64]struct{} // the BCAST clients of each prefix
	lengths  []prefixLength                // of prefixes, in ascending order
}

// prefixLength counts the prefixes of one length. Prefixes looks up each length rather than
// scanning all prefixes under the lock: one client may have hundreds of thousands.
type prefixLength struct{ bytes, prefixes int }

// Forgotten is a key with the clients that had read it.
type Forgotten struct {
	Key     string
	Clients []int64
}

// maxNameBytes is how long the names of all keys may be together, whatever their number. Clients
// may read keys that do not exist, with names of megabytes.
const maxNameBytes = 256 << 20

// Track notes that a client may have the value of a key. If that makes more keys than limit (0: any
// number), or their names exceed maxNameBytes, it evicts and returns other keys, which the caller
// must invalidate.
func (t *Table) Track(client int64, key []byte, limit int64) (forgotten []Forgotten) {
	t.mu.Lock()
	defer t.mu.Unlock()
	slot := slotmap.KeySlot(key)
	if t.slots[slot] == nil {
		if t.slots == nil {
			t.slots, t.removed = map[uint16]map[string][]int64{}, map[uint16]int{}
		}
		t.slots[slot] = map[string][]int64{}
	}
	clients, known := t.slots[slot][string(key)]
	if at, found := slices.BinarySearch(clients, client); !found {
		t.slots[slot][string(key)] = slices.Insert(clients, at, client)
		t.items++
	}
	if !known {
		t.keys++
		t.bytes += len(key)
	}
	return t.trim(limit, string(key))
}

// Trim forgets keys until there are no more than limit; 0: any number.
func (t *Table) Trim(limit int64) (forgotten []Forgotten) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.trim(limit, "")
}

func (t *Table) trim(limit int64, but string) (forgotten []Forgotten) {
	for limit > 0 && int64(t.keys) > limit || t.keys > 1 && t.bytes > maxNameBytes {
		forgotten = append(forgotten, t.forgetAny(but))
	}
	return forgotten
}

// forgetAny forgets some key, but not the one that is given.
func (t *Table) forgetAny(but string) Forgotten {
	for slot, keys := range t.slots {
		for key, clients := range keys {
			if key != but {
				t.forget(slot, key)
				return Forgotten{key, clients}
			}
		}
	}
	return Forgotten{}
}

// forget forgets a key. It may replace the map of its slot.
func (t *Table) forget(slot uint16, key string) {
	t.items -= len(t.slots[slot][key])
	t.keys--
	t.bytes -= len(key)
	delete(t.slots[slot], key)
	t.removed[slot]++
	switch keys := t.slots[slot]; {
	case len(keys) == 0:
		delete(t.slots, slot)
		delete(t.removed, slot)
	case t.removed[slot] > 4*len(keys)+8: // a map never shrinks
		t.slots[slot], t.removed[slot] = maps.Collect(maps.All(keys)), 0
	}
}

// Forget forgets a key that has changed and returns the clients that had read it. keep, if it is
// one of them, stays there.
func (t *Table) Forget(key []byte, keep int64) (clients []int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	slot := slotmap.KeySlot(key)
	clients, known := t.slots[slot][string(key)]
	if !known {
		return nil
	}
	at, kept := slices.BinarySearch(clients, keep)
	t.forget(slot, string(key))
	if !kept {
		return clients
	}
	if t.slots[slot] == nil {
		t.slots[slot] = map[string][]int64{}
	}
	t.slots[slot][string(key)] = []int64{keep}
	t.keys++
	t.bytes += len(key)
	t.items++
	return slices.Delete(clients, at, at+1)
}

// ForgetSlots forgets all keys of the slots first..last.
func (t *Table) ForgetSlots(first, last uint16) (forgotten []Forgotten) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for slot, keys := range t.slots {
		if slot < first || slot > last {
			continue
		}
		for key, clients := range keys {
			forgotten = append(forgotten, Forgotten{key, clients})
			t.forget(slot, key)
		}
	}
	return forgotten
}

// minSweptItems is the number of pairs of key and client below which Sweep does nothing.
const minSweptItems = 100_000

// Sweep takes out clients that are gone, if there are twice as many pairs of key and client as
// after the last time. Otherwise keys that never change would keep each client that has ever read
// them.
func (t *Table) Sweep(gone func(client int64) bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.items < max(2*t.swept, minSweptItems) {
		return
	}
	known := map[int64]bool{}
	isGone := func(client int64) bool {
		is, asked := known[client]
		if !asked {
			is = gone(client)
			known[client] = is
		}
		return is
	}
	for slot, keys := range t.slots {
		for key, clients := range keys {
			before := len(clients)
			left := slices.DeleteFunc(clients, isGone)
			t.items -= before - len(left)
			if t.slots[slot][key] = left; len(left) == 0 {
				t.forget(slot, key)
			} else if len(left) < before {
				t.slots[slot][key] = slices.Clone(left) // frees the unused capacity
			}
		}
	}
	t.swept = t.items
}

// Clear forgets all keys.
func (t *Table) Clear() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.slots, t.keys, t.bytes, t.items, t.swept = nil, 0, 0, 0, 0
}

// Listen lets a client hear of all keys with a prefix.
func (t *Table) Listen(client int64, prefix string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.prefixes == nil {
		t.prefixes = map[string]map[int64]struct{}{}
	}
	if t.prefixes[prefix] == nil {
		t.prefixes[prefix] = map[int64]struct{}{}
		t.countLength(len(prefix), 1)
	}
	t.prefixes[prefix][client] = struct{}{}
}

// Unlisten undoes Listen.
func (t *Table) Unlisten(client int64, prefix string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	clients, listened := t.prefixes[prefix]
	if delete(clients, client); listened && len(clients) == 0 {
		delete(t.prefixes, prefix)
		t.countLength(len(prefix), -1)
	}
}

// countLength adds more, possibly negative, to the number of prefixes of a length.
func (t *Table) countLength(bytes, more int) {
	at, found := slices.BinarySearchFunc(t.lengths, bytes, func(l prefixLength, bytes int) int {
		return cmp.Compare(l.bytes, bytes)
	})
	if !found {
		t.lengths = slices.Insert(t.lengths, at, prefixLength{bytes: bytes})
	}
	if t.lengths[at].prefixes += more; t.lengths[at].prefixes == 0 {
		t.lengths = slices.Delete(t.lengths, at, at+1)
	}
}

// Prefixes returns the registered prefixes that match key, the shortest first.
func (t *Table) Prefixes(key []byte) (prefixes []string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, length := range t.lengths {
		n := length.bytes
		if n > len(key) {
			break
		}
		if _, listened := t.prefixes[string(key[:n])]; listened {
			prefixes = append(prefixes, string(key[:n]))
		}
	}
	return prefixes
}

// Listeners returns the clients that want to hear of all keys with a prefix.
func (t *Table) Listeners(prefix string) []int64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Sorted(maps.Keys(t.prefixes[prefix]))
}

// Sizes returns how many keys, pairs of key and client, and prefixes there are.
func (t *Table) Sizes() (keys, items, prefixes int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.keys, t.items, len(t.prefixes)
}
