package keyspace

import (
	"cmp"
	"iter"
	"slices"
	"sync"

	"github.com/redoubtdb/redoubt/fsm/keyspace/dense"
)

// Slot is one hash slot: its lock, and its dictionary in each database. The caller holds the lock
// for every call, exclusively if the call may write.
//
// The lock, the number of keys in database 0, and the pointer to their first page share a cache
// line. So a lookup in a small slot reads three places in memory: the Slot, the records, and the
// key.
type Slot struct {
	sync.RWMutex
	first Dict // of database 0; those of the others stand in Keyspace.others
}

// others are a slot's dictionaries in the databases above 0, by number. The slot's lock guards
// them.
type others []*Dict

func (s *Slot) others() *others { return &s.first.all.others[s.first.slot] }

// In returns the slot's dictionary in a database for reading.
func (s *Slot) In(database uint32) *Dict {
	if database == 0 {
		return &s.first
	}
	return s.other(database)
}

func (s *Slot) other(database uint32) *Dict {
	others := *s.others()
	if i, ok := slices.BinarySearchFunc(others, database, (*Dict).compare); ok {
		return others[i]
	}
	return &s.first.all.none
}

// Make returns the slot's dictionary in a database for writing. The caller holds the locks that
// guard all databases' counts, as for every call that adds keys.
func (s *Slot) Make(database uint32) *Dict {
	if database == 0 {
		return &s.first
	}
	others := s.others()
	i, ok := slices.BinarySearchFunc(*others, database, (*Dict).compare)
	if !ok {
		*others = slices.Insert(*others, i, s.first.all.makeDict(database, s.first.slot))
	}
	return (*others)[i]
}

// Dicts returns the slot's dictionaries by the number of their database, that of database 0 first.
func (s *Slot) Dicts() iter.Seq[*Dict] {
	return func(yield func(*Dict) bool) {
		if !yield(&s.first) {
			return
		}
		for _, d := range *s.others() {
			if !yield(d) {
				return
			}
		}
	}
}

// Len returns the number of keys in all databases.
func (s *Slot) Len() (n int) {
	for d := range s.Dicts() {
		n += d.Len()
	}
	return n
}

// scanLimit is the number of keys up to which a dictionary needs no index and compares them one by
// one.
const scanLimit = 8

// Dict is the dictionary of one slot in one database. It is complete in itself: its keys, their
// number, and when they expire.
type Dict struct {
	dense  dense.Array[record]
	index  dense.Index
	expiry *expiry // nil: no key has had an expiry
	all    *Keyspace
	db     *DB
	slot   uint16
	units  uint32 // what the keys take; see account.go
	usage  *usage // nil: the use of keys is not tracked
}

func (d *Dict) compare(database uint32) int { return cmp.Compare(d.db.number, database) }

func (d *Dict) compareSlot(slot uint16) int { return cmp.Compare(d.slot, slot) }

// Slot returns the slot's number.
func (d *Dict) Slot() uint16 { return d.slot }

// Database returns the number of the database.
func (d *Dict) Database() uint32 { return d.db.number }

// Len returns the number of keys.
func (d *Dict) Len() int { return d.dense.Len() }

// Lookup returns the value for reading and when it expires (ms, 0 never), expired or not.
func (d *Dict) Lookup(key []byte) (v Value, expire int64, ok bool) {
	return d.ValueAt(d.find(key))
}

// ValueAt is Lookup of the key at a position, which is -1 for a key that is absent.
func (d *Dict) ValueAt(pos int) (v Value, expire int64, ok bool) {
	if pos < 0 {
		return nil, 0, false
	}
	r := d.dense.At(pos)
	return r.value(), r.expire, true
}

// Rev returns the revision of the key's last modification.
func (d *Dict) Rev(key []byte) (rev uint64, ok bool) {
	pos := d.find(key)
	if pos < 0 {
		return 0, false
	}
	return d.dense.At(pos).rev(), true
}

// Each calls fn for every key in dense order until it returns false. The slot must not be changed
// meanwhile.
func (d *Dict) Each(fn func(key []byte, v Value, expire int64) bool) {
	for pos := range d.dense.Len() {
		r := d.dense.At(pos)
		if !fn(view(r.key()), r.value(), r.expire) {
			return
		}
	}
}

// KeyAt returns the key at position i, 0 <= i < Len().
func (d *Dict) KeyAt(i int) (key []byte, v Value, expire int64) {
	r := d.dense.At(i)
	return view(r.key()), r.value(), r.expire
}

// At returns all of the key at position i, 0 <= i < Len().
func (d *Dict) At(i int) (key []byte, v Value, expire int64, rev uint64) {
	r := d.dense.At(i)
	return view(r.key()), r.value(), r.expire, r.rev()
}

// Scan visits count positions downwards from cursor (0: from the top) and returns the cursor to
// continue with, 0 when all are done. A key that exists from the first call to the last is visited
// at least once, whatever is added and deleted between the calls.
func (d *Dict) Scan(
	cursor uint64, count int, fn func(key []byte, v Value, expire int64),
) (next uint64) {
	return scanDown(cursor, d.dense.Len(), count, func(pos int) {
		r := d.dense.At(pos)
		fn(view(r.key()), r.value(), r.expire)
	})
}

// find returns the position of key, or -1.
func (d *Dict) find(key []byte) int {
	if d.dense.Len() <= scanLimit {
		return d.scan(key)
	}
	h := d.index.Hash(key)
	seg := d.index.Segment(h)
	pos, cell := seg.First(h)
	for pos >= 0 && d.dense.At(pos).key() != string(key) {
		pos, cell = seg.Next(h, cell)
	}
	return pos
}

// scan is find among the few keys of one page.
func (d *Dict) scan(key []byte) int {
	tag := tagOf(key)
	items := d.dense.First()
	for pos := range items {
		if r := &items[pos]; r.mark&tagMask == tag && r.key() == string(key) {
			return pos
		}
	}
	return -1
}

func (d *Dict) nameAt(pos int) string { return d.dense.At(pos).key() }

// FindToWrite is Find for a caller that may write the key next. The caller holds the slot's lock
// exclusively.
func (d *Dict) FindToWrite(key []byte) int { return d.findAgain(key) }

// findAgain is find for the writer. A command looks up the same key several times, so findAgain
// first tries the position of the last key found.
func (d *Dict) findAgain(key []byte) int {
	last := &d.all.recent
	if last.dict == d && last.pos < d.dense.Len() && d.dense.At(last.pos).key() == string(key) {
		return last.pos
	}
	pos := d.find(key)
	if pos >= 0 {
		last.dict, last.pos = d, pos
	}
	return pos
}

// Edit returns the value to change in place, nil if the key is absent. It first copies a value that
// a Frozen still reads, or that shares a block with its key. The caller calls Touch after a change
// that counts for WATCH, and otherwise UpdateSize. Changes of consumer groups do not count, so Edit
// itself reports the key to Changes.
func (d *Dict) Edit(key []byte) Value {
	pos := d.findAgain(key)
	if pos < 0 {
		return nil
	}
	r := d.dense.At(pos)
	if d.all.frozen() || r.fixed() {
		r = d.writable(pos)
		if r.fixed() || r.mark&sharedBit != 0 {
			r.detach()
		}
	}
	d.changed(r)
	v := r.value()
	v.noteIn(&d.all.undo)
	return v
}

// PutString inserts or replaces a string, of which it takes a copy, and its expiry (ms, 0 never).
func (d *Dict) PutString(key, value []byte, expire int64) {
	d.put(key, packedRecord(key, value, expire, d.all.nextRev()))
}

// Put inserts or replaces the value and its expiry (ms, 0 never). The value may come from another
// key that was deleted (RENAME), and so may be shared with a Frozen.
func (d *Dict) Put(key []byte, v Value, expire int64) {
	if str, ok := v.(*String); ok && str.packed() && str.Len() <= repackMax {
		d.PutString(key, str.Bytes(), expire)
		return
	}
	r := boxedRecord(key, v, expire, d.all.nextRev())
	if d.all.frozen() && !d.all.undo.removedUnshared(v) {
		r.mark |= sharedBit
	}
	d.put(key, r)
}

func (d *Dict) put(key []byte, r record) {
	d.appears(&r)
	if u := &d.all.undo; u.weighs {
		u.made += WeightOf(r.value())
	}
	pos := d.findAgain(key)
	if pos < 0 {
		d.insert(r)
		return
	}
	old := d.writable(pos)
	before := *old
	d.changed(&before)
	*old = r
	d.recount(old, before.counted())
	if d.usage != nil {
		d.usage.use(pos, d.all.now, d.all.rev)
	}
	if before.expires() || r.expires() {
		d.reschedule(old, before.listed())
	}
	d.all.undo.noteDict(d, changeReplaced, pos, before)
}

// SetExpire changes when the key expires (ms, 0 never); false if there is no such key.
func (d *Dict) SetExpire(key []byte, ms int64) bool {
	pos := d.find(key)
	if pos < 0 {
		return false
	}
	r := d.writable(pos)
	before, listed, counted := *r, r.listed(), r.counted()
	d.changed(&before)
	r.setRev(d.all.nextRev())
	d.appears(r)
	r.expire = ms
	d.recount(r, counted)
	d.reschedule(r, listed)
	d.all.undo.noteDict(d, changeReplaced, pos, before)
	return true
}

// Touch gives the key a new revision.
func (d *Dict) Touch(key []byte) {
	if pos := d.findAgain(key); pos >= 0 {
		r := d.writable(pos)
		before := *r
		d.changed(&before)
		r.setRev(d.all.nextRev())
		d.appears(r)
		d.recount(r, r.counted())
		if r.timed() != nil { // the expiries of its fields may have changed
			d.reschedule(r, r.listed())
		}
		d.all.undo.noteDict(d, changeReplaced, pos, before)
	}
}

// Delete removes the key and reports whether there was one.
func (d *Dict) Delete(key []byte) bool {
	pos := d.find(key)
	if pos < 0 {
		return false
	}
	d.remove(pos)
	return true
}

// SetRev gives a staged key its revision from the source group, after its value has changed.
func (d *Dict) SetRev(key []byte, rev uint64) {
	if pos := d.find(key); pos >= 0 {
		r := d.writable(pos)
		r.setRev(rev)
		d.recount(r, r.counted())
		d.reschedule(r, r.listed())
	}
}

// Restore appends a key from a snapshot with its revision, without advancing the revision counter.
// It returns false if the key exists.
func (d *Dict) Restore(key []byte, v Value, expire int64, rev uint64) bool {
	return d.restore(key, boxedRecord(key, v, expire, rev))
}

// RestoreString is Restore for a string, of which it takes a copy.
func (d *Dict) RestoreString(key, value []byte, expire int64, rev uint64) bool {
	return d.restore(key, packedRecord(key, value, expire, rev))
}

// Reserve, right after a key was restored, says how many more will follow. It saves growing in
// small steps.
func (d *Dict) Reserve(more int) {
	d.dense.Reserve(more)
	d.index.Reserve(d.dense.Len() + more)
}

func (d *Dict) restore(key []byte, r record) bool {
	if d.find(key) >= 0 {
		return false
	}
	d.insert(r)
	return true
}

func (d *Dict) insert(r record) {
	d.changed(&r)
	d.dense.Detach(d.all.epoch)
	if !d.dense.BeginsPage() {
		d.writable(d.dense.Len() - 1)
	}
	d.dense.Push(r)
	d.db.grew(d.slot, 1, d.Len())
	d.recount(&r, 0)
	d.addUsage()
	d.index.Enter(d.dense.Len(), scanLimit, d.nameAt)
	if r.expires() {
		d.reschedule(&r, deadlines{})
	}
	d.all.undo.noteDict(d, changeInserted, d.dense.Len()-1, record{})
}

// remove deletes the record at pos and moves the last one into its place.
func (d *Dict) remove(pos int) {
	r, last := d.writable(pos), d.dense.Len()-1
	old := *r
	d.changed(&old)
	d.grow(-old.counted())
	d.dropUsage(pos, last)
	d.unlist(r)
	h := d.index.Leave(pos, last, d.nameAt)
	if pos != last {
		*r = *d.writable(last)
	}
	d.writable(last)
	d.dense.Pop()
	d.db.grew(d.slot, -1, d.Len())
	d.index.Settle(h, d.dense.Len(), scanLimit, d.nameAt)
	d.all.undo.noteDict(d, changeRemoved, pos, old)
}

// writable returns the record at pos in a page of this slot's own. All values of a page that had to
// be copied are shared with the original from then on.
func (d *Dict) writable(pos int) *record {
	d.dense.Detach(d.all.epoch)
	if !d.all.slotFrozen(d.slot) {
		d.dense.Reclaim(pos, d.all.summed.Load())
	}
	r, copied := d.dense.Own(pos)
	for i := range copied {
		copied[i].mark |= sharedBit
	}
	return r
}
