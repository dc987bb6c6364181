package keyspace

import "github.com/redoubtdb/redoubt/fsm/keyspace/dense"

const (
	hashListpackLen   = 512 // fields up to which Redis' default hash is a listpack
	hashListpackValue = 64  // bytes of the longest field or value in such a hash
	jointMax          = 64  // bytes of a value that is stored together with its field
	containerSize     = 96  // bytes of an empty large collection
	pairSize          = 42  // bytes of a field and a value without their data

	largeFlag = 1 << 63 // in Hash.bytes: the hash has outgrown Redis' compact encoding
	timedFlag = 1 << 62 // in Hash.bytes: fields may expire
	hashFlags = largeFlag | timedFlag
)

// Hash maps fields to values, in dense order. Fields may expire: see field_times.go.
type Hash struct {
	small stringBlock // fields and values, alternating
	large *pairs      // then small is empty
	bytes uint64      // of all fields and values, see blockSize; and flags
	more  *hashMore   // nil until Dict.Edit returns the hash or a field gets an expiry
}

// pairs are the fields of a large hash.
type pairs struct {
	dense dense.Array[pair]
	index dense.Index
}

// pair is a field and its value, both immutable.
type pair struct{ field, value string }

const pairLen = 2 // strings of a pair in a block

var (
	_ Value  = (*Hash)(nil)
	_ Sticky = (*Hash)(nil)
)

// NewHash returns an empty hash.
func NewHash() *Hash { return &Hash{} }

// Len returns the number of fields.
func (h *Hash) Len() int {
	if h.large != nil {
		return h.large.dense.Len()
	}
	return h.small.count() / pairLen
}

// Get returns the field's value.
func (h *Hash) Get(field []byte) (value []byte, ok bool) {
	pos := h.find(field)
	if pos < 0 {
		return nil, false
	}
	_, value = h.At(pos)
	return value, true
}

// At returns the field at position i, 0 <= i < Len().
func (h *Hash) At(i int) (field, value []byte) {
	if h.large != nil {
		p := h.large.dense.At(i)
		return view(p.field), view(p.value)
	}
	data := h.small.bytes()
	field, at := readBlock(data, h.small.offset(i*pairLen))
	value, _ = readBlock(data, at)
	return field, value
}

// Each calls fn for every field in dense order until it returns false.
func (h *Hash) Each(fn func(field, value []byte) bool) { h.rangeOver(0, h.Len(), fn) }

// rangeOver calls fn for the fields at the positions from..to-1 until it returns false.
func (h *Hash) rangeOver(from, to int, fn func(field, value []byte) bool) {
	if h.large != nil {
		for ; from < to && fn(h.At(from)); from++ {
		}
		return
	}
	data := h.small.bytes() // fn may change the hash
	for at := h.small.offset(min(from*pairLen, h.small.count())); from < to; from++ {
		field, middle := readBlock(data, at)
		value, next := readBlock(data, middle)
		if at = next; !fn(field, value) {
			return
		}
	}
}

// Scan visits fields as Dict.Scan visits keys.
func (h *Hash) Scan(cursor uint64, count int, fn func(field, value []byte)) (next uint64) {
	return scanDown(cursor, h.Len(), count, func(pos int) { fn(h.At(pos)) })
}

// Set stores copies of field and value and reports whether the field is new. An existing field
// keeps its expiry.
func (h *Hash) Set(field, value []byte) (added bool) {
	before := h.bytes
	if len(field) > hashListpackValue || len(value) > hashListpackValue {
		h.SetSticky()
	}
	if pos := h.find(field); pos >= 0 {
		_, old := h.At(pos)
		if string(old) == string(value) {
			return false
		}
		h.resize(0, blockSize(value)-blockSize(old))
		h.replace(pos, value)
		h.note(changeReplaced, pos, before, "", lend(old))
		return false
	}
	h.resize(1, blockSize(field)+blockSize(value))
	h.append(field, value)
	if h.Len() > hashListpackLen {
		h.SetSticky()
	}
	h.note(changeInserted, h.Len()-1, before, "", "")
	return true
}

// Delete removes the field and reports whether there was one.
func (h *Hash) Delete(field []byte) bool {
	pos := h.find(field)
	if pos < 0 {
		return false
	}
	if h.Timed() {
		h.more.times.Remove(field)
	}
	old, value := h.At(pos)
	before := h.bytes
	h.remove(pos)
	h.bytes -= blockSize(old) + blockSize(value)
	h.note(changeRemoved, pos, before, lend(old), lend(value))
	return true
}

func (h *Hash) takeBack(c *valueChange) {
	pos := int(c.pos)
	switch c.kind {
	case changeReplaced:
		h.replace(pos, view(c.b))
	case changeInserted:
		h.remove(pos)
	case changeRemoved:
		h.reinsert(pos, view(c.a), view(c.b))
	}
	h.bytes = c.size | h.bytes&timedFlag
}

func (h *Hash) Kind() Kind { return KindHash }

// Clone shares the block, or the pages, with the original until one of them writes.
func (h *Hash) Clone() Value {
	c := &Hash{small: h.small.copied(), bytes: h.bytes}
	if h.large != nil {
		c.large = &pairs{h.large.dense.Clone(), h.large.index.Clone()}
	}
	if h.Timed() {
		c.more = h.more.clone()
	}
	return c
}

func (h *Hash) Size() int64 {
	size := h.sizeOfFields()
	if h.timedFields() > 0 {
		size += h.more.times.Size()
	}
	return size
}

func (h *Hash) sizeOfFields() int64 {
	bytes := h.bytes &^ hashFlags
	size := smallSize + int64(bytes)
	if n := h.Len(); h.large != nil && !isSmall(n, bytes) {
		size += largeSize + int64(n)*pairSize + dense.IndexBytes(n)
	}
	return size
}

func (h *Hash) Encoding() string {
	if h.Sticky() {
		return "hashtable"
	}
	return "listpack"
}

// Sticky reports whether the hash has outgrown Redis' listpack.
func (h *Hash) Sticky() bool { return h.bytes&largeFlag != 0 }

// SetSticky marks the hash as outgrown.
func (h *Hash) SetSticky() { h.bytes |= largeFlag }

// The methods below hide the difference between small and large hashes.

// resize accounts for fields and bytes that are about to be added, and converts the hash to the
// large form if they exceed the small limits.
func (h *Hash) resize(fields int, bytes uint64) {
	h.bytes += bytes
	if h.large != nil || isSmall(h.Len()+fields, h.bytes&^hashFlags) {
		return
	}
	large := &pairs{}
	h.Each(func(field, value []byte) bool {
		large.append(field, value)
		return true
	})
	h.small, h.large = stringBlock{}, large
}

func (h *Hash) find(field []byte) int {
	if h.large != nil {
		return h.large.find(field)
	}
	if i := h.small.find(field, pairLen); i >= 0 {
		return i / pairLen
	}
	return -1
}

func (h *Hash) append(field, value []byte) {
	if h.large != nil {
		h.large.append(field, value)
		return
	}
	h.small.add(field, value)
}

func (h *Hash) replace(pos int, value []byte) {
	if h.large == nil {
		h.small.put(pos*pairLen+1, pos*pairLen+pairLen, value)
		return
	}
	p, _ := h.large.dense.Own(pos)
	p.value = own(value)
}

func (h *Hash) remove(pos int) {
	if h.large == nil {
		h.small.removeDense(pos*pairLen, pairLen)
		return
	}
	dense.Remove(&h.large.dense, &h.large.index, pos, h.large.nameAt)
}

func (h *Hash) reinsert(pos int, field, value []byte) {
	if h.large == nil {
		h.small.reinsertDense(pos*pairLen, field, value)
		return
	}
	dense.Reinsert(&h.large.dense, &h.large.index, pos, joint(field, value), h.large.nameAt)
}

func (l *pairs) append(field, value []byte) {
	dense.Append(&l.dense, &l.index, joint(field, value), l.nameAt)
}

func (l *pairs) find(field []byte) int {
	return dense.Find(&l.dense, &l.index, field, func(e *pair) string { return e.field })
}

func (l *pairs) nameAt(pos int) string { return l.dense.At(pos).field }

// joint copies field and value, in one piece when the value is small.
func joint(field, value []byte) pair {
	if len(value) > jointMax {
		return pair{own(field), own(value)}
	}
	buf := make([]byte, 0, len(field)+len(value))
	s := lend(append(append(buf, field...), value...))
	return pair{s[:len(field)], s[len(field):]}
}
