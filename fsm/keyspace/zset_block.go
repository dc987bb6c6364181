package keyspace

import (
	"encoding/binary"
	"math"
	"slices"
)

// memberBlock holds the members of a small sorted set, in order, in one piece of memory without
// pointers:
//
//	length(1 byte) score(4 or 8 bytes, little-endian) member ...
//
// A score that is a whole number, as most are, takes four bytes, and the length has a flag then.
// Lookups scan from the beginning, as in Redis' listpack, which has the same limits.
type memberBlock struct{ piece }

const (
	blockMembers = 128    // at most
	blockMember  = 64     // bytes of a member at most
	blockKept    = 256    // a block up to this capacity is never shrunk
	wholeScore   = 1 << 7 // flag in the length
	longestHead  = 1 + 8  // bytes before a member
)

// fits reports whether one more member can be added.
func (b *memberBlock) fits(member []byte) bool {
	return b.n < blockMembers && len(member) <= blockMember
}

// readMember returns the member that begins at an offset, and where the next one begins.
func readMember(data []byte, at int) (m scored, next int) {
	size := int(data[at])
	at++
	if size&wholeScore != 0 {
		m.score = float64(int32(binary.LittleEndian.Uint32(data[at:])))
		at += 4
	} else {
		m.score = math.Float64frombits(binary.LittleEndian.Uint64(data[at:]))
		at += 8
	}
	next = at + size&^wholeScore
	m.member = lend(data[at:next])
	return m, next
}

// appendHead appends what stands before a member.
func appendHead(data []byte, m scored) []byte {
	size := byte(len(m.member))
	// Converting a score outside the int32 range gives a processor-dependent result, but the
	// comparison then fails on every processor.
	if whole := int32(m.score); float64(whole) == m.score {
		return binary.LittleEndian.AppendUint32(append(data, size|wholeScore), uint32(whole))
	}
	return binary.LittleEndian.AppendUint64(append(data, size), math.Float64bits(m.score))
}

// offset returns where the member of a rank begins.
func (b *memberBlock) offset(rank int) (at int) {
	data := b.bytes()
	for range rank {
		_, at = readMember(data, at)
	}
	return at
}

// at returns the member of a rank.
func (b *memberBlock) at(rank int) scored {
	m, _ := readMember(b.bytes(), b.offset(rank))
	return m
}

// find returns the rank of a member and its score, -1 if it is not there.
func (b *memberBlock) find(member []byte) (rank int, m scored) {
	data := b.bytes()
	for at := 0; at < len(data); rank++ {
		if m, at = readMember(data, at); m.member == string(member) {
			return rank, m
		}
	}
	return -1, scored{}
}

// rangeUp calls fn for the members of the ranks from..to-1, upwards, until it returns false.
func (b *memberBlock) rangeUp(from, to int, fn func(member []byte, score float64) bool) {
	data := b.bytes()
	for at := b.offset(min(from, b.count())); from < to; from++ {
		m, next := readMember(data, at)
		if at = next; !fn(view(m.member), m.score) {
			return
		}
	}
}

// rangeDown calls fn for the members of the ranks to-1..from, downwards, until it returns false.
func (b *memberBlock) rangeDown(from, to int, fn func(member []byte, score float64) bool) {
	var begin [blockMembers]uint16 // of each member
	data := b.bytes()
	for rank, at := 0, 0; rank < to; rank++ {
		begin[rank] = uint16(at)
		_, at = readMember(data, at)
	}
	for to--; to >= from; to-- {
		if m, _ := readMember(data, int(begin[to])); !fn(view(m.member), m.score) {
			return
		}
	}
}

// insert adds a copy of a member that is not there yet and returns its rank.
func (b *memberBlock) insert(m scored) (rank int) {
	data, at := b.bytes(), 0
	for ; rank < b.count(); rank++ {
		other, next := readMember(data, at)
		if other.compare(m) > 0 {
			break
		}
		at = next
	}
	var buf [longestHead + blockMember]byte
	entry := append(appendHead(buf[:0], m), m.member...)
	data = grown(data, len(entry))
	copy(data[at+len(entry):], data[at:])
	copy(data[at:], entry)
	b.set(data, b.count()+1)
	return rank
}

// rescore changes the score of the member of a rank and returns what it was, and the new rank.
func (b *memberBlock) rescore(rank int, score float64) (old float64, newRank int) {
	m := b.at(rank)
	var member [blockMember]byte
	n := copy(member[:], m.member)
	b.remove(rank)
	return m.score, b.insert(scored{lend(member[:n]), score})
}

// grown makes data longer. There are many small sets: they get no more room than they need.
func grown(data []byte, by int) []byte {
	size := len(data) + by
	if size > cap(data) {
		data = append(newPiece(size), data...)
	}
	return data[:size]
}

// remove takes out the member of a rank.
func (b *memberBlock) remove(rank int) {
	data, at := b.bytes(), b.offset(rank)
	_, next := readMember(data, at)
	data = slices.Delete(data, at, next)
	if cap(data) > blockKept && len(data) < cap(data)/4 {
		data = slices.Clone(data)
	}
	b.set(data, b.count()-1)
}
