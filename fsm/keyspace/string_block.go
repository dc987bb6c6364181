package keyspace

import (
	"math"
	"unsafe"
)

// stringBlock holds a few byte strings, in order, in one piece of memory without pointers: the form
// of small hashes, sets and lists, which are many.
//
//	length (1 or 2 bytes, the lower seven bits first) string ...
//
// Lookups scan from the beginning. Strings that were returned to callers must never change, so only
// an append writes in place; other changes reslice or allocate a new piece. Copies of a block share
// its piece, and only one of them may use the spare capacity.
//
// A collection's reported size follows from its elements alone. Its form does not: one that has
// outgrown the limits stays large when it shrinks, until it is loaded from a snapshot. Clients
// cannot observe the form.
type stringBlock struct{ piece }

const (
	smallLen   = 32      // elements of a small collection at most
	smallBytes = 1 << 10 // and bytes, since most changes copy them

	shortString = 0x80 // lengths below this are encoded in one byte

	smallSize = 48 // bytes of a small collection without its block, at most
	largeSize = 80 // bytes that a large one takes besides; see containerSize
)

// isSmall reports whether n elements of the given total blockSize fit the small form.
func isSmall(n int, bytes uint64) bool { return n <= smallLen && bytes <= smallBytes }

// blockSize returns how many bytes a string takes in a block.
func blockSize[S string | []byte](s S) uint64 {
	if len(s) < shortString {
		return uint64(len(s)) + 1
	}
	return uint64(len(s)) + 2
}

func appendBlock(data, s []byte) []byte {
	if len(s) < shortString {
		data = append(data, byte(len(s)))
	} else {
		data = append(data, byte(len(s))|shortString, byte(len(s)>>7))
	}
	return append(data, s...)
}

// readBlock returns the string that begins at an offset, and where the next one begins.
func readBlock(data []byte, at int) (s []byte, next int) {
	size := int(data[at])
	at++
	if size >= shortString {
		size += (int(data[at]) - 1) << 7
		at++
	}
	next = at + size
	return data[at:next:next], next
}

// offset returns where string i begins, 0 <= i <= count().
func (b *stringBlock) offset(i int) (at int) {
	if i == b.count() {
		return int(b.len)
	}
	data := b.bytes()
	for range i {
		_, at = readBlock(data, at)
	}
	return at
}

// at returns string i, 0 <= i < count().
func (b *stringBlock) at(i int) []byte {
	s, _ := readBlock(b.bytes(), b.offset(i))
	return s
}

// rangeOver calls fn for the strings from..to-1 until it returns false. fn may change the block.
func (b *stringBlock) rangeOver(from, to int, fn func(s []byte) bool) {
	data := b.bytes()
	for at := b.offset(min(from, b.count())); from < to; from++ {
		s, next := readBlock(data, at)
		if at = next; !fn(s) {
			return
		}
	}
}

// find returns the index of s, or -1. It compares only the strings at multiples of step.
func (b *stringBlock) find(s []byte, step int) int {
	data := b.bytes()
	for i, at := 0, 0; at < len(data); i += step {
		other, next := readBlock(data, at)
		if string(other) == string(s) {
			return i
		}
		for range step - 1 {
			_, next = readBlock(data, next)
		}
		at = next
	}
	return -1
}

// add appends strings.
func (b *stringBlock) add(all ...[]byte) {
	data, size := b.bytes(), int(b.len)
	for _, s := range all {
		size += int(blockSize(s))
	}
	if size > cap(data) {
		data = append(newPiece(size), data...)
	}
	for _, s := range all {
		data = appendBlock(data, s)
	}
	b.set(data, b.count()+len(all))
}

// newPiece returns an empty buffer for size bytes. Small collections are numerous, so the capacity
// is only rounded up to the allocation unit.
func newPiece(size int) []byte { return make([]byte, 0, inUnits(int64(size))) }

// put puts other strings in the place of those from..to-1.
func (b *stringBlock) put(from, to int, all ...[]byte) {
	old, begin, end := b.bytes(), b.offset(from), b.offset(to)
	size := len(old) - (end - begin)
	for _, s := range all {
		size += int(blockSize(s))
	}
	data := append(newPiece(size), old[:begin]...)
	for _, s := range all {
		data = appendBlock(data, s)
	}
	b.set(append(data, old[end:]...), b.count()-(to-from)+len(all))
}

// keep cuts off all strings but the first n.
func (b *stringBlock) keep(n int) {
	end := b.offset(n)
	b.set(b.bytes()[:end:end], n)
}

// skip cuts off the first string.
func (b *stringBlock) skip() {
	data := b.bytes()
	_, next := readBlock(data, 0)
	b.set(data[next:], b.count()-1)
}

// removeDense takes out step strings from i on and moves the last ones into their place, as
// dense.Remove does with a large collection.
func (b *stringBlock) removeDense(i, step int) {
	last := b.count() - step
	if i == last {
		b.keep(last)
		return
	}
	old, begin, end, tail := b.bytes(), b.offset(i), b.offset(i+step), b.offset(last)
	data := append(newPiece(len(old)-(end-begin)), old[:begin]...)
	data = append(data, old[tail:]...)
	b.set(append(data, old[end:tail]...), last)
}

// reinsertDense puts strings back to the place from which removeDense took them.
func (b *stringBlock) reinsertDense(i int, all ...[]byte) {
	if i == b.count() {
		b.add(all...)
		return
	}
	moved := b.bytes()[b.offset(i):b.offset(i+len(all))]
	b.put(i, i+len(all), all...)
	b.set(append(b.bytes(), moved...), b.count()+len(all)) // in place, or in a piece of its own
}

// copied returns a block with the same strings. Both may be changed.
func (b *stringBlock) copied() (c stringBlock) {
	c = *b
	c.cap = c.len
	return c
}

// piece is a slice of bytes and the number of elements in them, with a head of 16 bytes: there are
// many small collections. It holds 64 KiB at most.
type piece struct {
	first    *byte
	len, cap uint16
	n        uint16 // elements
	flags    uint16 // of the collection, in what would be padding; see Set
}

func (p *piece) bytes() []byte { return unsafe.Slice(p.first, int(p.cap))[:p.len] }

func (p *piece) count() int { return int(p.n) }

// set gives the piece other bytes, which hold n elements.
func (p *piece) set(data []byte, n int) {
	if len(data) > math.MaxUint16 {
		panic("keyspace: a small collection has grown large")
	}
	p.first, p.n = unsafe.SliceData(data), uint16(n)
	p.len, p.cap = uint16(len(data)), uint16(min(cap(data), math.MaxUint16))
}
