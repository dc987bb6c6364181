package keyspace

import (
	"sync"
	"sync/atomic"

	"github.com/redoubtdb/redoubt/slotmap"
)

// WATCH of a key that does not exist.
//
// EXEC compares revisions, and an absent key has none. That is not enough: another client creates
// the key, the watcher reads it, the key is deleted again, and the transaction would run on a value
// that is gone. So the watcher's node counts how often such a key is written, under the lock of its
// slot, and thus before anybody can read it there. If the count has changed when EXEC arrives, the
// frontend gives the transaction a revision that no key has. The counts are not replicated.
//
// A key that comes and goes after EXEC has arrived is not noticed. The client has not seen it, and
// the transaction runs on the state that the client has seen.

// AbsentKeys are the absent keys that clients of a node watch. It is safe for concurrent use, and
// the zero value is ready.
type AbsentKeys struct {
	watches atomic.Int64
	mu      sync.Mutex // guards keys and what they point to
	keys    map[ChangedKey]*absentKey
}

type absentKey struct {
	name    ChangedKey
	slot    uint16
	watches int
	writes  uint64
}

// AbsentWatch is one client's watch of an absent key. It must be ended.
type AbsentWatch struct {
	all    *AbsentKeys
	key    *absentKey
	writes uint64 // when it began
}

// ReportTo has the keyspace tell a of the keys that are written.
func (all *Keyspace) ReportTo(a *AbsentKeys) { all.absent = a }

// Watch begins a watch. The caller looks whether the key exists afterwards.
func (a *AbsentKeys) Watch(database uint32, key []byte) *AbsentWatch {
	name, slot := ChangedKey{database, string(key)}, slotmap.KeySlot(key)
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.keys == nil {
		a.keys = map[ChangedKey]*absentKey{}
	}
	k := a.keys[name]
	if k == nil {
		k = &absentKey{name: name, slot: slot}
		a.keys[name] = k
	}
	k.watches++
	a.watches.Add(1)
	return &AbsentWatch{a, k, k.writes}
}

// Appeared reports whether the key may have existed since the watch began.
func (w *AbsentWatch) Appeared() bool {
	w.all.mu.Lock()
	defer w.all.mu.Unlock()
	return w.key.writes != w.writes
}

// End ends the watch, unless w is nil.
func (w *AbsentWatch) End() {
	if w == nil {
		return
	}
	w.all.mu.Lock()
	defer w.all.mu.Unlock()
	w.all.watches.Add(-1)
	if w.key.watches--; w.key.watches == 0 {
		delete(w.all.keys, w.key.name)
	}
}

// Watched reports whether any key is watched. a may be nil.
func (a *AbsentKeys) Watched() bool { return a != nil && a.watches.Load() > 0 }

// appears is called when a record gets a revision. It need not be a new one: WATCH may have found
// the key expired while an earlier write that renews it was on its way.
func (d *Dict) appears(r *record) {
	if d.all.absent.Watched() {
		d.all.absent.count(d.db.number, r)
	}
}

func (a *AbsentKeys) count(database uint32, r *record) {
	name := ChangedKey{database, r.key()}
	a.mu.Lock()
	defer a.mu.Unlock()
	if k := a.keys[name]; k != nil {
		k.writes++
	}
}

// AssumeAppeared says that keys of the slots first..last may come about without being written on
// this node, by a migration or a snapshot. Their watches count them as having appeared. a may be
// nil.
func (a *AbsentKeys) AssumeAppeared(first, last uint16) {
	if !a.Watched() {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, k := range a.keys {
		if first <= k.slot && k.slot <= last {
			k.writes++
		}
	}
}
