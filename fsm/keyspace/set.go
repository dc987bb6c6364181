package keyspace

import (
	"strconv"

	"github.com/redoubtdb/redoubt/fsm/keyspace/dense"
)

const (
	intsetLen   = 512 // members up to which Redis' default set of integers is an intset
	elementSize = 26  // bytes of a member or list element in a large collection without its data
)

// Set is a set of members, in dense order.
//
// It has one of three forms. A small set that Redis would keep as an intset holds numbers in its
// block (see appendIntMember), any other small set holds text there, and a large set has an array
// of text with an index. Callers see only text. Order and Size do not depend on the form, so the
// form may differ between the nodes of a group.
type Set struct {
	small stringBlock // its flags are those of the set
	more  *setMore    // nil for a small set until Dict.Edit returns it
}

// The flags of a set.
const (
	setSticky = 1 << iota // it has had a member that is no integer, or too many for an intset
	setLarge              // its members are in more, and small is empty
)

// setMore is what does not fit into the 24 bytes of a Set. A large set has its own. Small sets need
// only the pointer to the undo log, so they all share undoLog.smallSet.
type setMore struct {
	undoable
	members
}

// members are those of a large set.
type members struct {
	dense dense.Array[string]
	index dense.Index
	bytes uint64 // of all of them, see blockSize
}

var (
	_ Value  = (*Set)(nil)
	_ Sticky = (*Set)(nil)
)

// NewSet returns an empty set.
func NewSet() *Set { return &Set{} }

// large returns the members of a large set, nil for a small one.
func (s *Set) large() *members {
	if s.small.flags&setLarge == 0 {
		return nil
	}
	return &s.more.members
}

// Len returns the number of members.
func (s *Set) Len() int {
	if l := s.large(); l != nil {
		return l.dense.Len()
	}
	return s.small.count()
}

// Has reports whether m is a member.
func (s *Set) Has(m []byte) bool { return s.find(m) >= 0 }

// At returns the member at position i, 0 <= i < Len().
func (s *Set) At(i int) []byte {
	if l := s.large(); l != nil {
		return view(*l.dense.At(i))
	}
	if s.holdsNumbers() {
		return view(strconv.FormatInt(readIntMember(s.small.at(i)), 10))
	}
	return s.small.at(i)
}

// Each calls fn for every member in dense order until it returns false.
func (s *Set) Each(fn func(m []byte) bool) { s.rangeOver(0, s.Len(), fn) }

// rangeOver calls fn for the members at the positions from..to-1 until it returns false.
func (s *Set) rangeOver(from, to int, fn func(m []byte) bool) {
	switch {
	case s.holdsNumbers():
		text := s.asText()
		text.rangeOver(from, to, fn)
	case s.large() == nil:
		s.small.rangeOver(from, to, fn)
	default:
		for ; from < to && fn(s.At(from)); from++ {
		}
	}
}

// Scan visits members as Dict.Scan visits keys.
func (s *Set) Scan(cursor uint64, count int, fn func(m []byte)) (next uint64) {
	return scanDown(cursor, s.Len(), count, func(pos int) { fn(s.At(pos)) })
}

// Add stores a copy of m and reports whether it is new.
func (s *Set) Add(m []byte) bool { return s.add(m, false) }

// AddAll stores copies of members and returns how many are new.
func (s *Set) AddAll(all [][]byte) (added int) {
	reserves := s.holdsNumbers() && s.Len() == 0 && len(all) <= smallLen
	if reserves {
		s.reserve(all)
	}
	for _, m := range all {
		if s.Add(m) {
			added++
		}
	}
	if reserves && added < len(all) && s.large() == nil {
		s.small.put(0, 0) // a copy without the room for repeated members, which Size does not count
	}
	return added
}

// reserve gives a new set room for its first members. Growing step by step would free blocks of
// the sizes that keys have, and leave holes between the keys.
func (s *Set) reserve(all [][]byte) {
	var buf [maxNumberBytes]byte
	var size uint64
	for _, m := range all {
		if isInt(m) {
			size += blockSize(appendIntMember(buf[:0], m))
		} else {
			size += blockSize(m)
		}
	}
	if size <= smallBytes {
		s.small.set(newPiece(int(size)), 0)
	}
}

// add is Add. lent: m never changes, and a large set may keep it.
func (s *Set) add(m []byte, lent bool) bool {
	if s.find(m) >= 0 {
		return false
	}
	flags := s.small.flags
	if !s.Sticky() && (s.Len() >= intsetLen || !isInt(m)) {
		s.SetSticky()
	}
	if s.large() == nil && !isSmall(s.small.count()+1, uint64(s.small.len)+blockSize(m)) {
		s.outgrow()
	}
	var buf [maxNumberBytes]byte
	switch l := s.large(); {
	case l == nil:
		s.small.add(s.stored(buf[:0], m))
	case lent:
		l.append(lend(m))
	default:
		l.append(own(m))
	}
	s.note(changeInserted, s.Len()-1, flags, "")
	return true
}

// Union returns a new set with the members of all sets, in the order in which they are met; nil is
// an empty set. If clones is set the first one may be cloned, which a reader must not do.
func Union(sets []*Set, clones bool) *Set {
	out := NewSet()
	for _, s := range sets {
		switch {
		case s == nil:
		case clones && out.Len() == 0 && s.Len() > intsetLen: // see SetSticky
			out = s.Clone().(*Set)
		default:
			s.Each(func(m []byte) bool {
				out.add(m, s.large() != nil)
				return true
			})
		}
	}
	return out
}

// Remove takes m out and reports whether it was a member. m may be what At returned.
func (s *Set) Remove(m []byte) bool {
	pos := s.find(m)
	if pos < 0 {
		return false
	}
	old := s.At(pos)
	s.remove(pos)
	s.note(changeRemoved, pos, s.small.flags, lend(old))
	return true
}

func (s *Set) noteIn(log *undoLog) {
	if s.large() != nil {
		s.more.noteIn(log)
	} else if s.more != &log.smallSet {
		s.more = &log.smallSet
	}
}

// note notes a change, and the flags before it.
func (s *Set) note(kind changeKind, pos int, flags uint16, member string) {
	if s.more != nil {
		s.more.undo.note(s, kind, pos, uint64(flags), member, "")
	}
}

// takeBack restores the members, their order and the sticky flag. A large set stays large.
func (s *Set) takeBack(c *valueChange) {
	var buf [maxNumberBytes]byte
	switch pos, l := int(c.pos), s.large(); {
	case c.kind == changeInserted:
		s.remove(pos)
	case l == nil:
		s.small.reinsertDense(pos, s.stored(buf[:0], view(c.a)))
	default:
		dense.Reinsert(&l.dense, &l.index, pos, c.a, l.nameAt)
		l.bytes += blockSize(c.a)
	}
	if c.size&setSticky == 0 && s.Sticky() {
		s.small = s.asNumbers() // empty, if the set is large
		s.small.flags &^= setSticky
	}
}

func (s *Set) Kind() Kind { return KindSet }

// Clone shares the block, or the pages, with the original until one of them writes.
func (s *Set) Clone() Value {
	c := &Set{small: s.small.copied()}
	if l := s.large(); l != nil {
		c.more = &setMore{members: members{l.dense.Clone(), l.index.Clone(), l.bytes}}
	}
	return c
}

// Size counts members by their digits, in whatever form they are held.
func (s *Set) Size() int64 {
	n, bytes := s.Len(), s.textBytes()
	if isSmall(n, bytes) {
		return smallSize + int64(bytes)
	}
	return smallSize + largeSize + int64(bytes) + int64(n)*elementSize + dense.IndexBytes(n)
}

func (s *Set) Encoding() string {
	if s.Sticky() {
		return "hashtable"
	}
	return "intset"
}

// Sticky reports whether the set was anything but a small set of integers once.
func (s *Set) Sticky() bool { return s.small.flags&setSticky != 0 }

// SetSticky marks the set so.
func (s *Set) SetSticky() {
	if s.holdsNumbers() && s.Len() > 0 {
		s.small = s.asText()
	}
	s.small.flags |= setSticky
}

func (s *Set) find(m []byte) int {
	if l := s.large(); l != nil {
		return l.find(m)
	}
	if s.holdsNumbers() && !isInt(m) {
		return -1
	}
	var buf [maxNumberBytes]byte
	return s.small.find(s.stored(buf[:0], m), 1)
}

func (s *Set) remove(pos int) {
	l := s.large()
	if l == nil {
		s.small.removeDense(pos, 1)
		return
	}
	l.bytes -= blockSize(*l.dense.At(pos))
	dense.Remove(&l.dense, &l.index, pos, l.nameAt)
}

// outgrow makes a large set of a small one.
func (s *Set) outgrow() {
	more := &setMore{}
	if s.more != nil {
		more.undo = s.more.undo
	}
	s.Each(func(m []byte) bool {
		more.append(string(m))
		return true
	})
	s.small.set(nil, 0)
	s.small.flags |= setLarge
	s.more = more
}

// holdsNumbers reports whether the set is small and its block holds numbers.
func (s *Set) holdsNumbers() bool { return s.small.flags&(setSticky|setLarge) == 0 }

// stored returns m in the form that the block holds. A number is appended to buf.
func (s *Set) stored(buf, m []byte) []byte {
	if s.holdsNumbers() {
		return appendIntMember(buf, m)
	}
	return m
}

// textBytes returns how many bytes the members take in a block of text.
func (s *Set) textBytes() (n uint64) {
	if l := s.large(); l != nil {
		return l.bytes
	}
	if !s.holdsNumbers() {
		return uint64(s.small.len)
	}
	s.small.rangeOver(0, s.Len(), func(number []byte) bool {
		n += 1 + uint64(decimalLen(readIntMember(number)))
		return true
	})
	return n
}

// asText returns a copy of the block in which the numbers are text.
func (s *Set) asText() stringBlock {
	var buf [smallLen * (1 + maxDecimalLen)]byte
	data := buf[:0]
	s.small.rangeOver(0, s.small.count(), func(number []byte) bool {
		at := len(data) // of the length, which takes one byte
		data = strconv.AppendInt(append(data, 0), readIntMember(number), 10)
		data[at] = byte(len(data) - at - 1)
		return true
	})
	text := s.small
	text.set(append(newPiece(len(data)), data...), text.count())
	return text
}

// asNumbers is the opposite of asText.
func (s *Set) asNumbers() stringBlock {
	var buf [maxNumberBytes]byte
	numbers := s.small
	numbers.set(nil, 0)
	s.small.rangeOver(0, s.small.count(), func(m []byte) bool {
		numbers.add(appendIntMember(buf[:0], m))
		return true
	})
	return numbers
}

const (
	maxNumberBytes = 8
	maxDecimalLen  = len("-9223372036854775808")
)

// appendIntMember appends the number of m, which must pass isInt: zigzag-encoded, little-endian,
// without high zero bytes. So 0 takes no byte.
func appendIntMember(b, m []byte) []byte {
	n, _ := strconv.ParseInt(lend(m), 10, 64)
	for u := uint64(n<<1 ^ n>>63); u != 0; u >>= 8 {
		b = append(b, byte(u))
	}
	return b
}

// readIntMember decodes what appendIntMember has appended.
func readIntMember(b []byte) int64 {
	var u uint64
	for i, c := range b {
		u |= uint64(c) << (8 * i)
	}
	return int64(u>>1) ^ -int64(u&1)
}

// decimalLen returns how many characters n is written with.
func decimalLen(n int64) int {
	length, u := 1, uint64(n)
	if n < 0 {
		length, u = 2, -u
	}
	for ; u >= 1e8; u /= 1e8 {
		length += 8
	}
	for limit := uint64(10); u >= limit; limit *= 10 {
		length++
	}
	return length
}

func (l *members) append(m string) {
	dense.Append(&l.dense, &l.index, m, l.nameAt)
	l.bytes += blockSize(m)
}

func (l *members) find(m []byte) int {
	return dense.Find(&l.dense, &l.index, m, func(e *string) string { return *e })
}

func (l *members) nameAt(pos int) string { return *l.dense.At(pos) }
