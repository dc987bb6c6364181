package keyspace

import (
	"iter"
	"slices"
	"sync/atomic"

	"github.com/redoubtdb/redoubt/fsm/keyspace/dense"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Frozen is the keyspace as it was at one moment. It may be read while the keyspace is written to,
// without any lock. Release it: as long as one is held, edits clone values.
type Frozen struct {
	all      *Keyspace
	dbs      []FrozenDB
	rev      uint64
	epoch    uint64
	released atomic.Bool
}

// FrozenDB is one database of a Frozen.
type FrozenDB struct {
	Number  uint32
	Keys    int
	Expires int          // keys that have an expiry
	Timed   int          // hashes of which fields expire
	Dicts   []FrozenDict // those with keys, by slot
}

// FrozenDict is one dictionary of a Frozen. The live dictionary copies its lists of pages before
// its next write.
type FrozenDict struct {
	Slot  uint16
	dense dense.Array[record]
}

// Freeze takes the present state in a time that depends on the number of dictionaries with keys.
// The caller holds all locks.
func (all *Keyspace) Freeze() *Frozen {
	all.epoch++
	all.live.Add(1)
	f := &Frozen{all: all, dbs: make([]FrozenDB, len(all.dbs)), rev: all.rev, epoch: all.epoch}
	for i, db := range all.dbs {
		f.dbs[i] = db.freeze()
	}
	return f
}

func (db *DB) freeze() FrozenDB {
	f := FrozenDB{Number: db.number, Keys: db.keys, Expires: db.expires, Timed: db.timed}
	f.Dicts = make([]FrozenDict, 0, min(db.keys, len(db.dicts)))
	for d := range db.Used() {
		f.Dicts = append(f.Dicts, FrozenDict{d.slot, d.dense})
	}
	return f
}

// frozen reports whether some Frozen is still read.
func (all *Keyspace) frozen() bool { return all.live.Load() > 0 }

// slotFrozen reports whether some Frozen may still read a slot. With several freezes it ignores
// Keyspace.passed, which describes only one of them.
func (all *Keyspace) slotFrozen(slot uint16) bool {
	live := all.live.Load() // before passed: Release changes them in the other order
	return live > 1 || live == 1 && uint32(slot) >= all.passed.Load()
}

// DBs returns the databases that have had keys, by number. Database 0 is always there.
func (f *Frozen) DBs() []FrozenDB { return f.dbs }

// Each calls visit for all keys of a database.
func (f *Frozen) Each(database uint32, visit func(key []byte, v Value, expire int64)) {
	dicts := f.DB(database).Dicts
	for i := range dicts {
		dicts[i].Each(func(key []byte, v Value, expire int64, _ uint64) bool {
			visit(key, v, expire)
			return true
		})
	}
}

// DB returns a database, an empty one if it has never had keys.
func (f *Frozen) DB(database uint32) FrozenDB {
	for i := range f.dbs {
		if f.dbs[i].Number == database {
			return f.dbs[i]
		}
	}
	return FrozenDB{Number: database}
}

// Scan is DB.Scan, and has the same cursors.
func (f *Frozen) Scan(
	database uint32, cursor uint64, count int, visit func(key []byte, v Value, expire int64),
) (next uint64) {
	slot, pos := uint16(cursor%slotmap.SlotCount), cursor/slotmap.SlotCount
	for _, d := range f.DB(database).Dicts {
		if d.Slot < slot {
			continue
		}
		n := uint64(d.Len())
		if d.Slot > slot || pos == 0 {
			pos = n
		}
		if count > 0 {
			before := min(pos, n)
			pos = scanDown(pos, int(n), count, func(at int) {
				r := d.dense.At(at)
				visit(view(r.key()), r.value(), r.expire)
			})
			count -= int(before - pos)
		}
		if pos > 0 {
			return pos*slotmap.SlotCount + uint64(d.Slot)
		}
	}
	return 0
}

// Len returns the number of keys.
func (f *Frozen) Len() (n int) {
	for i := range f.dbs {
		n += f.dbs[i].Keys
	}
	return n
}

// Rev returns the revision counter.
func (f *Frozen) Rev() uint64 { return f.rev }

// Len returns the number of keys.
func (d *FrozenDict) Len() int { return d.dense.Len() }

// Each calls fn for every key in dense order until it returns false.
func (d *FrozenDict) Each(fn func(key []byte, v Value, expire int64, rev uint64) bool) {
	var keys [dense.PageLen]string
	d.dense.Pages(func(items []record) bool {
		// Keys stand anywhere in memory. In a loop of their own the processor fetches all at once.
		for i := range items {
			keys[i] = items[i].key()
		}
		for i := range items {
			r := &items[i]
			if !fn(view(keys[i]), r.value(), r.expire, r.rev()) {
				return false
			}
		}
		return true
	})
}

// CopyDict makes the empty dictionary to, of another keyspace, a copy of from in which keys can be
// looked up until Release. It must not be written to. The caller has held all locks since Freeze.
func (*Frozen) CopyDict(to, from *Dict) DictVersion {
	if from.Len() == 0 { // Clear skips an empty dictionary, which would keep sharing the memory
		return from.Version()
	}
	to.dense, to.index = from.dense, from.index.Clone()
	to.db.grew(to.slot, to.Len(), to.Len())
	return from.Version()
}

// DictVersion tells the states of a dictionary apart.
type DictVersion = dense.Version[record]

// Version identifies the dictionary's state. One that is taken right after Freeze differs from any
// that is taken after a later write.
func (d *Dict) Version() DictVersion { return d.dense.Version() }

// Read yields the dictionaries of a database, by slot.
func (*Frozen) Read(db *FrozenDB) iter.Seq[*FrozenDict] {
	return func(yield func(*FrozenDict) bool) {
		for i := 0; i < len(db.Dicts) && yield(&db.Dicts[i]); i++ {
		}
	}
}

// Consume is Read for the only reader, which takes the databases in order. Each dictionary is
// released once it was yielded, so that the values which have been replaced since the freeze can be
// collected.
func (f *Frozen) Consume(db *FrozenDB) iter.Seq[*FrozenDict] {
	isLast := !slices.ContainsFunc(f.dbs, func(other FrozenDB) bool {
		return other.Number > db.Number && other.Keys > 0
	})
	return func(yield func(*FrozenDict) bool) {
		for d := range f.Read(db) {
			if isLast {
				f.ReleaseBelow(d.Slot)
			}
			if !yield(d) {
				return
			}
			d.dense = dense.Array[record]{}
		}
	}
}

// ReleaseBelow ends the freeze of the slots below slot, in all databases, so that writes to them
// need no copies. Most of the garbage that a snapshot makes is those copies.
func (f *Frozen) ReleaseBelow(slot uint16) { f.all.passed.Store(uint32(slot)) }

// keepPages keeps the frozen pages immutable even after Release, for the cache of Sums.
func (f *Frozen) keepPages() {
	for last := f.all.summed.Load(); last < f.epoch; last = f.all.summed.Load() {
		f.all.summed.CompareAndSwap(last, f.epoch)
	}
}

// Release ends the freeze; f must not be read afterwards. Calling it again does nothing.
func (f *Frozen) Release() {
	if f.released.CompareAndSwap(false, true) {
		f.dbs = nil
		f.all.passed.Store(0)
		f.all.live.Add(-1)
	}
}
