package fsm

import (
	"fmt"
	"math"
	"math/bits"

	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Keys on their way to another group, and staged ones in snapshots, are a sequence of items;
// integers are unsigned varints unless said:
//
//	key:   1, database, key, type(1 byte), flags(1 byte), expiry, revision, elements
//	more:  2, database, key, revision, elements     to append
//	gone:  3, database, key
//	patch: 4, database, key, flags(1 byte), expiry, revision, names, elements
//
//	names:    of elements that are deleted: number, then each
//	elements: number, then each: first part, second part, score (its bits from the last to the
//	          first), expiry
//
// A key item replaces any staged key of that name. A large key arrives in parts, and only the last
// part carries its revision: until then the key counts as incomplete. When a large value other than
// a string changes, patches update the staged copy: see keyspace.Differ.
const (
	itemKey   = 1
	itemMore  = 2
	itemGone  = 3
	itemPatch = 4

	keySticky = 1 // flags of a key
)

// A key up to partBytes is sent whole. partBytes and partElements bound each part of a larger one.
const (
	partBytes    = 64 << 10
	partElements = 1024
)

// patch holds the changes of a large value. They are computed in parts, as they are sent: computing
// all at once would stall the node.
type patch struct {
	flags    byte
	expire   int64
	old, now keyspace.Differ
	next     int // where the comparison resumes; 0: it has finished
	found    int // names and elements so far
	gone     [][]byte
	put      []keyspace.Element
}

// newPatch begins to compare two clones of a value. It returns nil if a patch is impossible, or if
// sending the whole value is cheaper.
func newPatch(old, now keyspace.Differ, expire int64) *patch {
	if old == nil || isSticky(old) && !isSticky(now) { // a patch cannot take the flag away
		return nil
	}
	p := &patch{old: old, now: now, expire: expire}
	if isSticky(now) {
		p.flags |= keySticky
	}
	switch {
	case !p.compare():
		return nil
	case p.found >= now.Count(): // the patch is no shorter than the value
		return nil
	case p.next != 0 && old.Count() > 2*now.Count(): // more elements were deleted than remain
		return nil
	}
	return p
}

// compare finds the next part of the changes. false: the clones cannot be compared.
func (p *patch) compare() (ok bool) {
	p.next, ok = p.now.Since(p.old, p.next, func(name []byte) { p.gone = append(p.gone, name) },
		func(e keyspace.Element) { p.put = append(p.put, e) })
	p.found += p.unsent()
	return ok
}

// unsent returns how many names and elements were found, and are still to be sent.
func (p *patch) unsent() int { return len(p.gone) + len(p.put) }

// patch writes as much of p as fits into one part, and removes that from p. All deletions go before
// any element, because the positions of a list's new elements assume that the deletions are done.
func (e *Encoder) patch(database uint32, key []byte, p *patch, rev uint64) (last bool) {
	gone, put, size := 0, 0, 0
	for ; gone < min(len(p.gone), partElements) && size < partBytes; gone++ {
		size += len(p.gone[gone])
	}
	if gone < len(p.gone) {
		size = partBytes
	}
	for ; put < min(len(p.put), partElements) && size < partBytes; put++ {
		size += len(p.put[put].A) + len(p.put[put].B)
	}
	last = gone+put == p.unsent() && p.next == 0
	e.buf = append(e.buf, itemPatch)
	e.number(uint64(database))
	e.bytes(key)
	e.buf = append(e.buf, p.flags)
	e.number(uint64(e.expiry(p.expire)))
	e.lastRev(last, rev)
	e.number(uint64(gone))
	for _, name := range p.gone[:gone] {
		e.bytes(name)
	}
	e.number(uint64(put))
	for _, el := range p.put[:put] {
		e.element(el)
	}
	p.gone, p.put = p.gone[gone:], p.put[put:]
	return last
}

// keyHead writes a key without its elements.
func (e *Encoder) keyHead(
	database uint32, key []byte, v keyspace.Value, expire int64, rev uint64,
) {
	e.buf = append(e.buf, itemKey)
	e.number(uint64(database))
	e.bytes(key)
	flags := byte(0)
	if isSticky(v) {
		flags |= keySticky
	}
	e.buf = append(e.buf, byte(v.Kind()), flags)
	e.number(uint64(e.expiry(expire)))
	e.number(rev)
}

// expiry returns what is written for a time at which a key or a field expires.
func (e *Encoder) expiry(ms int64) int64 {
	if ms == 0 {
		return 0
	}
	return ms - e.earlier
}

// part writes one part of a value, starting at element from, or at byte from of a string. The last
// part carries the revision.
func (e *Encoder) part(
	database uint32, key []byte, v keyspace.Value, from int, rev uint64,
) (to int, last bool) {
	e.buf = append(e.buf, itemMore)
	e.number(uint64(database))
	e.bytes(key)
	if text, ok := v.(*keyspace.String); ok {
		all := text.Bytes()
		to = min(from+partBytes, len(all))
		last = to == len(all)
		e.lastRev(last, rev)
		e.number(1)
		e.element(keyspace.Element{A: all[from:to]})
		return to, last
	}
	to, size, count := from, 0, v.Count()
	v.Elements(from, min(from+partElements, count), func(el keyspace.Element) bool {
		to, size = to+1, size+len(el.A)+len(el.B)
		return size < partBytes
	})
	last = to == count
	e.lastRev(last, rev)
	e.elements(v, from, to)
	return to, last
}

func (e *Encoder) lastRev(last bool, rev uint64) {
	if !last {
		rev = 0
	}
	e.number(rev)
}

func (e *Encoder) elements(v keyspace.Value, from, to int) {
	e.number(uint64(to - from))
	v.Elements(from, to, func(el keyspace.Element) bool {
		e.element(el)
		return true
	})
}

func (e *Encoder) element(el keyspace.Element) {
	e.bytes(el.A)
	e.bytes(el.B)
	e.number(bits.Reverse64(math.Float64bits(el.Score)))
	e.number(uint64(e.expiry(el.Expire)))
}

func (d *decoder) element() keyspace.Element {
	el := keyspace.Element{A: d.bytes(), B: d.bytes()}
	el.Score = math.Float64frombits(bits.Reverse64(d.number()))
	el.Expire = int64(d.number())
	return el
}

// item takes one item into the stage.
func (s *stage) item(d *decoder) error {
	item, database, key := d.byte(), d.database(), d.bytes()
	slot := slotmap.KeySlot(key)
	if d.bad || !slotmap.Contains(s.Slots, slot) {
		return errNotStaged(key)
	}
	dict := s.keys.Make(database, slot)
	if rev, ok := dict.Rev(key); ok {
		s.sum -= revisionSum(rev)
		if item == itemKey || item == itemGone {
			dict.Delete(key)
		}
	}
	switch item {
	case itemGone:
		return d.err()
	case itemKey:
		return s.whole(d, dict, key)
	case itemMore:
		return s.part(d, dict, key)
	case itemPatch:
		return s.patch(d, dict, key)
	}
	return errNotStaged(key)
}

// whole applies an itemKey.
func (s *stage) whole(d *decoder, dict *keyspace.Dict, key []byte) error {
	kind, flags := keyspace.Kind(d.byte()), d.byte()
	expire, rev, n := int64(d.number()), d.number(), d.count()
	if expire != 0 {
		expire = later(expire, s.Later)
	}
	s.sum += revisionSum(rev)
	if kind == keyspace.KindString && flags&keySticky == 0 && n == 1 {
		dict.RestoreString(key, d.element().A, expire, rev)
		return d.err()
	}
	v, err := keyspace.NewValue(kind)
	if err != nil || flags&^keySticky != 0 {
		return errNotStaged(key)
	}
	if sticky, ok := v.(keyspace.Sticky); ok && flags&keySticky != 0 {
		sticky.SetSticky() // first, since the order of elements may follow from it
	}
	err = s.takeElements(d, v, n)
	dict.Restore(key, v, expire, rev)
	return err
}

// later returns at+ms, saturating at math.MaxInt64.
func later(at, ms int64) int64 {
	if ms > 0 && at > math.MaxInt64-ms {
		return math.MaxInt64
	}
	return at + ms
}

// part applies an itemMore: it appends elements to a staged key.
func (s *stage) part(d *decoder, dict *keyspace.Dict, key []byte) error {
	rev, n := d.number(), d.count()
	v := dict.Edit(key)
	if v == nil {
		return errNotStaged(key)
	}
	s.sum += revisionSum(rev)
	err := s.takeElements(d, v, n)
	dict.SetRev(key, rev)
	return err
}

// patch applies an itemPatch to a staged key.
func (s *stage) patch(d *decoder, dict *keyspace.Dict, key []byte) error {
	flags, expire, rev := d.byte(), int64(d.number()), d.number()
	before, _ := dict.Rev(key)
	v, ok := dict.Edit(key).(keyspace.Differ)
	if !ok || flags&^keySticky != 0 {
		return errNotStaged(key)
	}
	if sticky, ok := v.(keyspace.Sticky); ok && flags&keySticky != 0 {
		sticky.SetSticky()
	}
	fits := before != keyspace.WrongCopy
	for range d.count() {
		fits = v.Drop(d.bytes()) && fits
	}
	for range d.count() {
		fits = v.Put(s.element(d, v)) && fits
	}
	if !fits {
		rev = keyspace.WrongCopy // the sums will differ, and all keys be copied again
	}
	if expire != 0 {
		expire = later(expire, s.Later)
	}
	s.sum += revisionSum(rev)
	dict.SetExpire(key, expire)
	dict.SetRev(key, rev)
	return d.err()
}

// element reads an element of v, and converts its times to this group's. A stream's times are in
// the past, so they are limited to the time of the piece. That cannot be reversed: unlike expiries,
// a snapshot holds them converted.
func (s *stage) element(d *decoder, v keyspace.Value) keyspace.Element {
	e := d.element()
	if e.Expire != 0 {
		e.Expire = min(e.Expire+s.Later, keyspace.MaxFieldExpiry)
	}
	if s.now != 0 && v.Kind() == keyspace.KindStream {
		e = keyspace.ConvertStreamTime(e, func(at int64) int64 {
			return min(later(at, s.Later), s.now)
		})
	}
	return e
}

func (s *stage) takeElements(d *decoder, v keyspace.Value, n int) error {
	text, isText := v.(*keyspace.String)
	for range n {
		e := s.element(d, v)
		if isText {
			text.Extend(e.A)
		} else if !d.bad && !v.Take(e) {
			return fmt.Errorf("%w: an element of a stage stands twice", ErrCorrupt)
		}
	}
	return d.err()
}

// revisionSum is a key's term in the checksum that source and target compare. Each change gives a
// key a new revision, so equal sums mean that no change was missed. A key that has arrived only in
// part has revision 0.
func revisionSum(rev uint64) uint64 { return mix(rev*hashMulA + hashMulB) }
