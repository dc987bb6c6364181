package keyspace

import (
	"encoding/binary"
	"math"
	"strconv"

	"github.com/redoubtdb/redoubt/persistence/layout"
	"github.com/redoubtdb/redoubt/resp/long"
)

// A listpack is Redis' compact encoding of a sequence, here of a stream's entries. Its layout in
// memory is the same as in an RDB file (see package rdb):
//
//	size(4 bytes) elements(2 bytes) element ... 0xFF
//
// An element is a number or text, and ends with its own length, for backward iteration. The
// functions here append elements and read those that are known to be sound; see soundPack.
const (
	packHead     = 4 + 2
	packEnd      = 0xFF
	packElements = math.MaxUint16 // as an element count: this many or more
)

// newPack returns an empty listpack.
func newPack(capacity int) []byte {
	return append(make([]byte, 0, capacity), packHead+1, 0, 0, 0, 0, 0, packEnd)
}

// packTail takes the end off, so that elements can be appended; sealPack puts it back and counts.
func packTail(p []byte) []byte { return p[:len(p)-1] }

func sealPack(p []byte, added int) []byte {
	p = append(p, packEnd)
	binary.LittleEndian.PutUint32(p, uint32(len(p)))
	n := min(int(binary.LittleEndian.Uint16(p[4:]))+added, packElements)
	binary.LittleEndian.PutUint16(p[4:], uint16(n))
	return p
}

// mostElements returns how many elements a listpack has, or an upper bound if its head cannot say.
func mostElements(p []byte) int {
	if n := int(binary.LittleEndian.Uint16(p[4:])); n < packElements {
		return n
	}
	return len(p) / 2 // the shortest element has two bytes
}

// appendText appends an element. Text that is a number is kept as one.
func appendText(p, text []byte) []byte {
	if isInt(text) {
		n, _ := strconv.ParseInt(lend(text), 10, 64)
		return appendNumber(p, n)
	}
	from, n := len(p), len(text)
	switch {
	case n < 1<<6:
		p = append(p, 0x80|byte(n))
	case n < 1<<12:
		p = append(p, 0xE0|byte(n>>8), byte(n))
	default:
		p = binary.LittleEndian.AppendUint32(append(p, 0xF0), uint32(n))
	}
	return appendLength(long.Append(p, text), from)
}

// appendNumber appends a number in its shortest form.
func appendNumber(p []byte, n int64) []byte {
	from := len(p)
	switch {
	case n >= 0 && n < 1<<7:
		p = append(p, byte(n))
	case n >= -1<<12 && n < 1<<12:
		p = append(p, 0xC0|byte(n>>8)&0x1F, byte(n))
	case n >= math.MinInt16 && n <= math.MaxInt16:
		p = append(p, 0xF1, byte(n), byte(n>>8))
	case n >= -1<<23 && n < 1<<23:
		p = append(p, 0xF2, byte(n), byte(n>>8), byte(n>>16))
	case n >= math.MinInt32 && n <= math.MaxInt32:
		p = binary.LittleEndian.AppendUint32(append(p, 0xF3), uint32(n))
	default:
		p = binary.LittleEndian.AppendUint64(append(p, 0xF4), uint64(n))
	}
	return appendLength(p, from)
}

// appendLength ends the element that began at an offset: seven bits a byte, the highest first, and
// all but the first are marked.
func appendLength(p []byte, from int) []byte {
	n := len(p) - from
	for i := layout.LengthBytes(n) - 1; i >= 0; i-- {
		b := byte(n>>(7*i)) & 0x7F
		if len(p)-from > n {
			b |= 0x80
		}
		p = append(p, b)
	}
	return p
}

// measure returns how many bytes the element at an offset takes without its length, and how many of
// them stand before text, 0 if it is a number.
func measure(p []byte, at int) (size, head int) {
	switch first := p[at]; {
	case first < 0x80:
		return 1, 0
	case first < 0xC0:
		return 1 + int(first&0x3F), 1
	case first < 0xE0:
		return 2, 0
	case first < 0xF0:
		return 2 + int(first&0x0F)<<8 + int(p[at+1]), 2
	case first == 0xF0:
		return 5 + int(binary.LittleEndian.Uint32(p[at+1:])), 5
	case first == 0xF4:
		return 9, 0
	default:
		return int(first-0xF1) + 3, 0
	}
}

// behind returns where the element after the one at an offset begins.
func behind(p []byte, at int) int {
	size, _ := measure(p, at)
	return at + size + layout.LengthBytes(size)
}

// before returns where the element begins that ends at an offset.
func before(p []byte, end int) int {
	n, at := 0, end-1
	for shift := 0; ; shift += 7 {
		n |= int(p[at]&0x7F) << shift
		if p[at]&0x80 == 0 {
			return at - n
		}
		at--
	}
}

// numberAt returns the number at an offset, and where the next element begins.
func numberAt(p []byte, at int) (n int64, next int) {
	size, _ := measure(p, at)
	next = at + size + layout.LengthBytes(size)
	switch size {
	case 1:
		return int64(p[at]), next
	case 2:
		n = int64(p[at]&0x1F)<<8 | int64(p[at+1])
		return n << 51 >> 51, next
	}
	for i := size - 1; i > 0; i-- {
		n = n<<8 | int64(p[at+i])
	}
	unused := 64 - 8*(size-1)
	return n << unused >> unused, next
}

// textAt returns the element at an offset as text, and where the next one begins. A number is
// written to digits.
func textAt(p []byte, at int, digits []byte) (text []byte, next int) {
	size, head := measure(p, at)
	if head == 0 {
		n, next := numberAt(p, at)
		return strconv.AppendInt(digits, n, 10), next
	}
	return p[at+head : at+size : at+size], at + size + layout.LengthBytes(size)
}

// soundPack reports whether p is a well-formed listpack, which the other functions can safely read.
func soundPack(p []byte) bool {
	if len(p) <= packHead || int(binary.LittleEndian.Uint32(p)) != len(p) {
		return false
	}
	if p[len(p)-1] != packEnd {
		return false
	}
	at, elements, end := packHead, 0, len(p)-1
	for ; at < end; elements++ {
		if p[at] > 0xF4 || p[at] == 0xF0 && end-at < 5 {
			return false
		}
		size, _ := measure(p, at)
		next := at + size + layout.LengthBytes(size)
		if next > end || before(p, next) != at {
			return false
		}
		at = next
	}
	known := int(binary.LittleEndian.Uint16(p[4:]))
	return known == packElements || known == elements
}
