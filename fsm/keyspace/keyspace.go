package keyspace

import (
	"cmp"
	"math"
	"slices"
	"sync/atomic"

	"github.com/google/btree"

	"github.com/redoubtdb/redoubt/fsm/keyspace/dense"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Keyspace is all keys of one machine: a dictionary for each slot and database.
type Keyspace struct {
	slots    []Slot
	others   []others // by slot
	dbs      []*DB    // those that have had keys, by number; database 0 is always there
	rev      uint64
	edits    uint64 // see Edits
	expiring expiring
	nodes    *btree.FreeListG[deadline]
	undo     undoLog
	none     Dict   // always empty; see Slot.In
	tracked  *Usage // see Track
	now      int64  // see SetNow

	followers []*Changes  // see Follow
	absent    *AbsentKeys // see ReportTo

	recent struct { // the key that the writer looked for last: see findAgain
		dict *Dict
		pos  int
	}

	epoch  uint64        // number of freezes so far
	live   atomic.Int64  // freezes not yet released
	passed atomic.Uint32 // one freeze has released the slots below this: see Frozen.ReleaseBelow
	summed atomic.Uint64 // the last freeze whose pages Sums may have cached
}

// New returns an empty keyspace.
func New() *Keyspace {
	all := &Keyspace{slots: make([]Slot, slotmap.SlotCount), others: make([]others, slotmap.SlotCount)}
	all.nodes = btree.NewFreeListG[deadline](btree.DefaultFreeListSize)
	db := &DB{all: all, dicts: make([]*Dict, len(all.slots))}
	all.dbs = []*DB{db}
	all.undo.plain.undo, all.undo.smallSet.undo = &all.undo, &all.undo
	for i := range all.slots {
		d := &all.slots[i].first
		d.all, d.db, d.slot = all, db, uint16(i)
		db.dicts[i] = d
	}
	return all
}

// Slot returns a slot.
func (all *Keyspace) Slot(i uint16) *Slot { return &all.slots[i] }

// DB returns a database; nil: it has never had a key.
func (all *Keyspace) DB(number uint32) *DB {
	if number == 0 {
		return all.dbs[0]
	}
	if i, ok := slices.BinarySearchFunc(all.dbs, number, (*DB).compare); ok {
		return all.dbs[i]
	}
	return nil
}

// DBs returns the databases that have had keys, by number. Database 0 is always there.
func (all *Keyspace) DBs() []*DB { return all.dbs }

// makeDict returns a new dictionary.
func (all *Keyspace) makeDict(database uint32, slot uint16) *Dict {
	i, ok := slices.BinarySearchFunc(all.dbs, database, (*DB).compare)
	if !ok {
		all.dbs = slices.Insert(all.dbs, i, &DB{all: all, number: database})
	}
	db := all.dbs[i]
	d := &Dict{all: all, db: db, slot: slot}
	i, _ = slices.BinarySearchFunc(db.dicts, slot, (*Dict).compareSlot)
	db.dicts = slices.Insert(db.dicts, i, d)
	return d
}

// Len returns the number of keys in all databases.
func (all *Keyspace) Len() (n int) {
	for _, db := range all.dbs {
		n += db.keys
	}
	return n
}

// Expires returns the number of keys in all databases that have an expiry.
func (all *Keyspace) Expires() (n int) {
	for _, db := range all.dbs {
		n += db.expires
	}
	return n
}

// Rev returns the last revision given to a key.
func (all *Keyspace) Rev() uint64 { return all.rev }

// Edits grows with every change. Unlike Rev it counts deletions and changes of consumer groups, and
// also what was loaded or undone. So it differs between members.
func (all *Keyspace) Edits() uint64 { return all.edits }

// SetRev sets the revision counter, when a snapshot is loaded.
func (all *Keyspace) SetRev(rev uint64) { all.rev = rev }

func (all *Keyspace) nextRev() uint64 {
	all.rev++
	return all.rev
}

// Clear deletes all keys of all databases. Revisions go on counting.
func (all *Keyspace) Clear() {
	for _, db := range all.dbs {
		db.Clear()
	}
}

const (
	blockBits = 7 // slots are counted in blocks of 128, to find the n-th key quickly
	blocks    = slotmap.SlotCount >> blockBits
)

// LoanDatabase has the copies of other groups' keys while one command runs. No client can select
// it, and between commands it is empty.
const LoanDatabase = math.MaxInt32

// DB is one database: the dictionaries of that number in all slots.
type DB struct {
	all     *Keyspace
	number  uint32
	keys    int
	expires int         // keys that have an expiry
	times   timeSum     // at which they expire
	timed   int         // hashes of which fields expire
	bytes   int64       // about what the keys take; see account.go
	counts  [blocks]int // keys in each block of slots
	used    slotSet     // the slots that have keys
	dicts   []*Dict     // by slot; many may be empty
	staged  bool        // it belongs to a Staged
}

func (db *DB) compare(number uint32) int { return cmp.Compare(db.number, number) }

// Number returns the database's number.
func (db *DB) Number() uint32 { return db.number }

// Len returns the number of keys.
func (db *DB) Len() int {
	if db == nil {
		return 0
	}
	return db.keys
}

// Expires returns the number of keys that have an expiry.
func (db *DB) Expires() int { return db.expires }

// TimedHashes returns the number of hashes of which fields expire.
func (db *DB) TimedHashes() int { return db.timed }

// grew counts keys added to or removed from a slot. left is how many the slot has now.
func (db *DB) grew(slot uint16, by, left int) {
	db.keys += by
	db.counts[slot>>blockBits] += by
	db.used.set(slot, left > 0)
}

// Clear deletes all keys. Revisions go on counting.
func (db *DB) Clear() {
	if db.Len() == 0 {
		return
	}
	db.all.undo.noteClear(db)
	db.all.tellCleared(anySlot)
	for d := range db.Used() {
		d.dense = dense.New[record](db.all.epoch)
		d.index.Drop()
		d.expiry, d.usage, d.units = nil, nil, 0
	}
	db.counts, db.keys, db.expires, db.timed, db.bytes = [blocks]int{}, 0, 0, 0, 0
	db.times, db.used = timeSum{}, slotSet{}
	db.all.expiring.clean()
}

// KeyAt returns the key of the given rank, 0 <= rank < Len(), in order of slot and position.
func (db *DB) KeyAt(rank int) (key []byte, v Value, expire int64) {
	d, pos := db.dictOf(rank)
	return d.KeyAt(pos)
}

// Each calls fn for every key in order of rank until it returns false.
func (db *DB) Each(fn func(key []byte, v Value, expire int64) bool) {
	for d := range db.Used() {
		for pos := range d.Len() {
			if !fn(d.KeyAt(pos)) {
				return
			}
		}
	}
}

// dictOf returns the dictionary that has the key of a rank, and its position there.
func (db *DB) dictOf(rank int) (d *Dict, pos int) {
	block := 0
	for rank >= db.counts[block] {
		rank -= db.counts[block]
		block++
	}
	slot := db.used.next(block << blockBits)
	for rank >= db.dict(slot).Len() {
		rank -= db.dict(slot).Len()
		slot = db.used.next(slot + 1)
	}
	return db.dict(slot), rank
}

// Scan visits count positions of the whole database, slots upwards and positions in a slot
// downwards, with the guarantee of Dict.Scan. The cursor is position<<14 | slot and never 0 before
// the end.
func (db *DB) Scan(
	cursor uint64, count int, fn func(key []byte, v Value, expire int64),
) (next uint64) {
	if db == nil {
		return 0
	}
	slot, pos := int(cursor%slotmap.SlotCount), cursor/slotmap.SlotCount
	for {
		if pos == 0 || db.dict(slot).Len() == 0 {
			slot = db.used.next(slot)
			if slot < 0 {
				return 0
			}
			pos = uint64(db.dict(slot).Len())
		}
		if count <= 0 {
			return pos*slotmap.SlotCount + uint64(slot)
		}
		before := min(pos, uint64(db.dict(slot).Len()))
		pos = db.dict(slot).Scan(pos, count, fn)
		count -= int(before - pos)
		if pos == 0 {
			slot++
		}
	}
}

// scanDown visits up to count positions below cursor (0: below n) and returns the next cursor.
func scanDown(cursor uint64, n, count int, visit func(pos int)) (next uint64) {
	pos := n
	if cursor > 0 && cursor < uint64(n) {
		pos = int(cursor)
	}
	for ; pos > 0 && count > 0; count-- {
		pos--
		visit(pos)
	}
	return uint64(pos)
}
