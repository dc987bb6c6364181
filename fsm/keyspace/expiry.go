package keyspace

import (
	"container/heap"
	"math/bits"

	"github.com/google/btree"
)

// deadline says that this key, or a field of it, expires at this time.
type deadline struct {
	at  int64
	key string
}

// before orders deadlines by (time, key). That is unique in a dictionary, so the tree's order does
// not depend on the order of insertion.
func (a deadline) before(b deadline) bool {
	if a.at != b.at {
		return a.at < b.at
	}
	return a.key < b.key
}

// expiry holds exactly the current deadlines of a dictionary: those of its keys with a TTL, and of
// its hashes with expiring fields. It is a tree because every operation blocks the applier and must
// be short. A heap with lazy deletion needs periodic clean-ups, which took seconds with two million
// keys.
type expiry struct {
	tree  *btree.BTreeG[deadline]
	next  deadline // the first one, if there is any
	place int      // in the heap of dictionaries; -1: none of the keys expires now

	keys, hashes int // keys with a TTL, and hashes with expiring fields

	times timeSum // sum of the keys' expiry times
}

// timeSum is a sum of times in ms, of 128 bits: two times can overflow 64.
type timeSum struct{ high, low uint64 }

func (s *timeSum) add(o timeSum) {
	low, carry := bits.Add64(s.low, o.low, 0)
	s.high, s.low = s.high+o.high+carry, low
}

func (s *timeSum) subtract(o timeSum) {
	low, borrow := bits.Sub64(s.low, o.low, 0)
	s.high, s.low = s.high-o.high-borrow, low
}

// replace takes one time out of the sum and puts another in; 0 stands for none.
func (s *timeSum) replace(before, now int64) {
	s.add(timeSum{low: uint64(now)})
	s.subtract(timeSum{low: uint64(before)})
}

// MeanExpiry returns the mean of the times at which keys expire, in ms; 0 if none does.
func (db *DB) MeanExpiry() int64 {
	if db.times.high >= uint64(db.expires) { // no key expires; Div64 would panic
		return 0
	}
	mean, _ := bits.Div64(db.times.high, db.times.low, uint64(db.expires))
	return int64(mean)
}

const expiryDegree = 32 // of the tree's nodes

// deadlines are when a key expires, and when the first field of it does, if it is a hash; 0: never.
type deadlines struct{ key, field int64 }

func (at deadlines) has(ms int64) bool { return at.key == ms || at.field == ms }

// listed returns the deadlines under which the record's key stands in its dictionary's expiry.
func (r *record) listed() deadlines {
	if h := r.timed(); h != nil {
		return deadlines{r.expire, h.more.listed}
	}
	return deadlines{key: r.expire}
}

// expires reports whether the record's key may expire, or fields of it.
func (r *record) expires() bool { return r.expire != 0 || r.timed() != nil }

// timed returns the record's value if it is a hash of which fields may expire.
func (r *record) timed() *Hash {
	if r.packed() {
		return nil
	}
	if h, ok := (*box)(r.ref).val.(*Hash); ok && h.Timed() {
		return h
	}
	return nil
}

// reschedule replaces the record's previous deadlines, before, with its current ones.
func (d *Dict) reschedule(r *record, before deadlines) {
	now := deadlines{key: r.expire}
	if h := r.timed(); h != nil {
		now.field = h.NextExpiry()
		h.more.listed = now.field
	}
	if now != before {
		d.relist(r, before, now)
	}
}

// unlist removes the record's deadlines from the dictionary's expiry.
func (d *Dict) unlist(r *record) {
	if before := r.listed(); before != (deadlines{}) {
		d.relist(r, before, deadlines{})
	}
}

func (d *Dict) relist(r *record, before, now deadlines) {
	for _, ms := range [...]int64{now.key, now.field} {
		if ms != 0 && !before.has(ms) {
			d.addDeadline(deadline{ms, r.ownKey()})
		}
	}
	for _, ms := range [...]int64{before.key, before.field} {
		if ms != 0 && !now.has(ms) {
			d.removeDeadline(deadline{ms, r.key()})
		}
	}
	d.count(oneIf(now.key != 0)-oneIf(before.key != 0), oneIf(now.field != 0)-oneIf(before.field != 0))
	d.expiry.times.replace(before.key, now.key)
	d.db.times.replace(before.key, now.key)
}

// FieldDue reports whether a field of a hash expired before now.
func (d *Dict) FieldDue(now int64) (due bool) {
	if d.expiry == nil || d.expiry.hashes == 0 {
		return false
	}
	d.expiry.tree.Ascend(func(at deadline) bool {
		if at.at >= now {
			return false
		}
		h := d.dense.At(d.find([]byte(at.key))).timed()
		due = h != nil && h.NextExpiry() != 0 && h.NextExpiry() < now
		return !due
	})
	return due
}

// ExpiredKeys calls fn with the keys that expired before now, and their revisions, until it returns
// false.
func (d *Dict) ExpiredKeys(now int64, fn func(key []byte, rev uint64) bool) {
	if d.expiry == nil || d.expiry.keys == 0 {
		return
	}
	d.expiry.tree.Ascend(func(at deadline) bool {
		if at.at >= now {
			return false
		}
		r := d.dense.At(d.find([]byte(at.key)))
		return r.expire != at.at || fn(view(r.key()), r.rev()) // otherwise it is a field that expires
	})
}

// count adds to the numbers of keys with a TTL and of hashes with expiring fields.
func (d *Dict) count(keys, hashes int) {
	d.expiry.keys += keys
	d.expiry.hashes += hashes
	d.db.expires += keys
	d.db.timed += hashes
}

func oneIf(b bool) int {
	if b {
		return 1
	}
	return 0
}

func (d *Dict) addDeadline(at deadline) {
	if d.expiry == nil {
		tree := btree.NewWithFreeListG(expiryDegree, deadline.before, d.all.nodes)
		d.expiry = &expiry{tree: tree, place: -1}
	}
	e := d.expiry
	e.tree.ReplaceOrInsert(at)
	if e.tree.Len() == 1 || at.before(e.next) {
		e.next = at
		d.all.expiring.move(d)
	}
}

func (d *Dict) removeDeadline(at deadline) {
	e := d.expiry
	e.tree.Delete(at)
	if at == e.next {
		e.next, _ = e.tree.Min()
		d.all.expiring.move(d)
	}
}

// expiring is a heap of the dictionaries with keys or fields that expire. The first is the one
// whose next deadline comes first, by (time, database, slot).
type expiring struct {
	dicts []*Dict
	next  int64 // the first deadline, 0 if there is none: every write asks for it
}

// move finds the dictionary's place when its next deadline has changed.
func (x *expiring) move(d *Dict) {
	switch e := d.expiry; {
	case d.db.staged: // staged keys do not expire
	case e.tree.Len() == 0:
		heap.Remove(x, e.place)
	case e.place < 0:
		heap.Push(x, d)
	default:
		heap.Fix(x, e.place)
	}
	x.updateNext()
}

// remove takes a dictionary out that has lost all its keys at once.
func (x *expiring) remove(d *Dict) {
	heap.Remove(x, d.expiry.place)
	x.updateNext()
}

func (x *expiring) updateNext() {
	x.next = 0
	if len(x.dicts) > 0 {
		x.next = x.dicts[0].expiry.next.at
	}
}

// clean drops dictionaries that have lost all their keys at once.
func (x *expiring) clean() {
	kept := x.dicts[:0]
	for _, d := range x.dicts {
		if d.expiry != nil {
			d.expiry.place = len(kept)
			kept = append(kept, d)
		}
	}
	clear(x.dicts[len(kept):])
	x.dicts = kept
	heap.Init(x)
	x.updateNext()
}

// Len is part of heap.Interface, as the methods below.
func (x *expiring) Len() int { return len(x.dicts) }

func (x *expiring) Less(i, j int) bool {
	a, b := x.dicts[i], x.dicts[j]
	if s, t := a.expiry.next.at, b.expiry.next.at; s != t {
		return s < t
	}
	if a.db != b.db {
		return a.db.number < b.db.number
	}
	return a.slot < b.slot
}

func (x *expiring) Swap(i, j int) {
	x.dicts[i], x.dicts[j] = x.dicts[j], x.dicts[i]
	x.dicts[i].expiry.place, x.dicts[j].expiry.place = i, j
}

// Push adds a *Dict at the end.
func (x *expiring) Push(d any) {
	d.(*Dict).expiry.place = len(x.dicts)
	x.dicts = append(x.dicts, d.(*Dict))
}

// Pop removes the last one.
func (x *expiring) Pop() any {
	last := len(x.dicts) - 1
	d := x.dicts[last]
	x.dicts[last], x.dicts = nil, x.dicts[:last]
	d.expiry.place = -1
	return d
}

// NextExpiry returns when the next key or field expires.
func (all *Keyspace) NextExpiry() (ms int64, ok bool) {
	return all.expiring.next, len(all.expiring.dicts) > 0
}

// Due returns the first key, by (expiry, database, slot, key), whose expiry or that of a field of
// it lies before now, and its dictionary.
func (all *Keyspace) Due(now int64) (d *Dict, key []byte, ok bool) {
	if at, ok := all.NextExpiry(); !ok || at >= now {
		return nil, nil, false
	}
	d = all.expiring.dicts[0]
	return d, view(d.expiry.next.key), true
}
