package keyspace

import (
	"slices"

	"github.com/redoubtdb/redoubt/fsm/keyspace/dense"
)

// Staged is dictionaries that no command sees: the keys of slots on their way to this keyspace.
// They share its freezes, its undo log and its memory, but its sizes do not count their keys, and
// none of them expires. Attach puts the dictionaries of a slot into their places, in a time that
// does not depend on the number of keys.
type Staged struct {
	all *Keyspace
	dbs []*DB // by number
}

// Stage returns a Staged without keys.
func (all *Keyspace) Stage() *Staged { return &Staged{all: all} }

// Make returns the dictionary of a slot in a database for writing.
func (s *Staged) Make(database uint32, slot uint16) *Dict {
	i, ok := slices.BinarySearchFunc(s.dbs, database, (*DB).compare)
	if !ok {
		s.dbs = slices.Insert(s.dbs, i, &DB{all: s.all, number: database, staged: true})
	}
	db := s.dbs[i]
	i, ok = slices.BinarySearchFunc(db.dicts, slot, (*Dict).compareSlot)
	if !ok {
		d := &Dict{all: s.all, db: db, slot: slot}
		db.dicts = slices.Insert(db.dicts, i, d)
	}
	return db.dicts[i]
}

// Len returns the number of keys.
func (s *Staged) Len() (n int) {
	for _, db := range s.dbs {
		n += db.keys
	}
	return n
}

// Dicts calls fn for all dictionaries, by database and slot.
func (s *Staged) Dicts(fn func(d *Dict)) {
	for _, db := range s.dbs {
		for _, d := range db.dicts {
			fn(d)
		}
	}
}

// Clear deletes all keys of some databases.
func (s *Staged) Clear(of func(database uint32) bool) {
	for _, db := range s.dbs {
		if of(db.number) {
			db.Clear()
		}
	}
}

// WrongCopy is the revision of a staged key that is known to differ from its source.
const WrongCopy = revMask

// KeepWhole deletes wrong copies, and the keys without a revision, of which only parts have come.
// It returns the highest revision of the others.
func (s *Staged) KeepWhole() (highest uint64) {
	s.Dicts(func(d *Dict) {
		for pos := d.Len() - 1; pos >= 0; pos-- {
			if rev, _ := d.RevAt(pos); rev == 0 || rev == WrongCopy {
				d.remove(pos)
			} else {
				highest = max(highest, rev)
			}
		}
	})
	return highest
}

// Freeze returns the current state. Call it right after Keyspace.Freeze: the result is valid until
// that Frozen is released.
func (s *Staged) Freeze() []FrozenDB {
	frozen := make([]FrozenDB, len(s.dbs))
	for i, db := range s.dbs {
		frozen[i] = db.freeze()
	}
	return frozen
}

// Attach gives the keyspace the staged keys of a slot. The slot must have no keys, and the caller
// holds its lock.
func (s *Staged) Attach(slot uint16) {
	for _, db := range s.dbs {
		i, ok := slices.BinarySearchFunc(db.dicts, slot, (*Dict).compareSlot)
		if !ok || db.dicts[i].Len() == 0 {
			continue
		}
		d := db.dicts[i]
		db.dicts = slices.Delete(db.dicts, i, i+1)
		db.grew(slot, -d.Len(), 0)
		db.bytes -= d.bytes()
		s.all.slots[slot].Make(db.number).adopt(d)
	}
}

// adopt moves the keys of from into d, which must be empty.
func (d *Dict) adopt(from *Dict) {
	d.dense, d.index, d.expiry = from.dense, from.index, from.expiry
	d.db.grew(d.slot, d.Len(), d.Len())
	d.grow(from.bytes())
	d.startUsage()
	if d.expiry != nil && d.expiry.tree.Len() > 0 {
		from.db.expires -= d.expiry.keys
		from.db.timed -= d.expiry.hashes
		d.db.expires += d.expiry.keys
		d.db.timed += d.expiry.hashes
		from.db.times.subtract(d.expiry.times)
		d.db.times.add(d.expiry.times)
		d.all.expiring.move(d)
	}
}

// Abandon deletes all keys of the dictionary at once, in a time that does not depend on their
// number. It cannot be undone.
func (d *Dict) Abandon() {
	if d.Len() == 0 {
		return
	}
	d.all.tellCleared(int(d.slot))
	d.db.grew(d.slot, -d.Len(), 0)
	d.grow(-d.bytes())
	d.usage = nil
	d.dense = dense.New[record](d.all.epoch)
	d.index.Drop()
	if d.expiry != nil && d.expiry.tree.Len() > 0 {
		d.db.expires -= d.expiry.keys
		d.db.timed -= d.expiry.hashes
		d.db.times.subtract(d.expiry.times)
		d.all.expiring.remove(d)
	}
	d.expiry = nil
}
