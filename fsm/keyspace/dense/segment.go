package dense

import (
	"math/bits"
	"slices"
)

const (
	segmentBits  = 10
	segmentCells = 1 << segmentBits // cells of a segment at most
	minCells     = 16               // and at least
	freeCell     = 0
	sparePosBits = 2  // positions may grow fourfold before cells must be written anew
	copiedAtOnce = 64 // cells: see copyTo
)

// Segment is a hash table of positions: open addressing, linear probing, four bytes a cell.
//
//	cell: | bits of the hash | position+1, posBits |
//
// The hash bits let a probe skip most wrong entries without reading them. The table is at most
// three quarters full.
//
// Most indexes have a single segment, of depth 0. Its positions are small, so its cells have room
// for the bits that give the home cell too. It grows, shrinks and closes gaps without a look at the
// entries, each of which would be a cache miss.
type Segment struct {
	cells   []uint32
	gen     uint32 // of the index that may write to it; see Array
	used    uint16 // cells that are not free
	posBits uint8
	depth   uint8 // number of hash bits that all its entries have in common; see directory
}

// hasher returns the hash of the entry at a position.
type hasher func(pos int) uint64

// makeSegment returns an empty segment for positions up to pos.
func makeSegment(cells, pos int, depth uint8, gen uint32) Segment {
	s := Segment{cells: make([]uint32, cells), gen: gen, posBits: segmentBits, depth: depth}
	if depth > 0 {
		s.posBits = posBitsFor(pos)
	}
	return s
}

func posBitsFor(pos int) uint8 { return uint8(min(32, bits.Len(uint(pos+1))+sparePosBits)) }

// widen makes room for positions up to pos. Cells stay where they are, and lose some bits of the
// hash: all segments need it at about the same time, so it must not look at the entries.
func (s *Segment) widen(pos int) {
	before := s.posMask()
	s.posBits = posBitsFor(pos)
	for i, c := range s.cells {
		s.cells[i] = c&before | c&^s.posMask()
	}
}

func (s *Segment) wrap() uint32    { return uint32(len(s.cells) - 1) }
func (s *Segment) posMask() uint32 { return uint32(1)<<s.posBits - 1 }

// home is the cell where the search for a hash begins. It comes from the lowest bits; the
// directory's index comes from the next ones.
func (s *Segment) home(h uint64) uint32 { return uint32(h) & s.wrap() }

// tag is what a cell keeps of a hash: its highest bits, or in a single segment its lowest.
func (s *Segment) tag(h uint64) uint32 {
	if s.depth == 0 {
		return uint32(h) << segmentBits
	}
	return uint32(h>>32) &^ s.posMask()
}

// hashIn returns as much of the hash of a cell's entry as home and tag look at.
func (s *Segment) hashIn(cell uint32, hashAt hasher) uint64 {
	if s.depth == 0 {
		return uint64(s.cells[cell] >> segmentBits)
	}
	return hashAt(s.pos(cell))
}

// First returns the first position that may be the one searched and its cell; -1 if there is none.
func (s *Segment) First(h uint64) (pos int, cell uint32) { return s.probe(h, s.home(h)) }

// Home returns what stands in the cell where the search for a hash begins.
func (s *Segment) Home(h uint64) uint32 { return s.cells[s.home(h)] }

// Next continues a search after cell.
func (s *Segment) Next(h uint64, cell uint32) (pos int, at uint32) {
	return s.probe(h, (cell+1)&s.wrap())
}

func (s *Segment) probe(h uint64, cell uint32) (int, uint32) {
	wrap, mask, tag := s.wrap(), s.posMask(), s.tag(h)
	for {
		c := s.cells[cell]
		if c == freeCell {
			return -1, cell
		}
		if c&^mask == tag {
			return int(c&mask) - 1, cell
		}
		cell = (cell + 1) & wrap
	}
}

// find returns the cell that holds pos.
func (s *Segment) find(h uint64, pos int) uint32 {
	p, cell := s.First(h)
	for p != pos {
		if p < 0 {
			panic(Damage("a position is missing from its index"))
		}
		p, cell = s.Next(h, cell)
	}
	return cell
}

// takes reports whether pos can be added, whose hash is h.
func (s *Segment) takes(h uint64, pos int) bool { return !s.full(h) && s.fits(pos) }

// full reports whether the segment of hash h has to be enlarged. Segments fill at the same pace,
// and thousands would be split within a few commands. So each counts as full 0 to 255 entries
// early, by a hash of the bits that its entries have in common.
func (s *Segment) full(h uint64) bool {
	const golden = 0x9e3779b97f4a7c15 // spreads small numbers over the highest bits
	common := h >> segmentBits & (1<<s.depth - 1)
	early := int(common * golden >> 56)
	return (int(s.used)+1+early)*4 > len(s.cells)*3
}

func (s *Segment) fits(pos int) bool { return uint64(pos)+1 <= uint64(s.posMask()) }

// sparse reports whether a quarter of the cells would do.
func (s *Segment) sparse() bool { return int(s.used)*8 < len(s.cells) }

func (s *Segment) add(h uint64, pos int) {
	cell := s.home(h)
	for s.cells[cell] != freeCell {
		cell = (cell + 1) & s.wrap()
	}
	s.cells[cell] = s.tag(h) | uint32(pos+1)
	s.used++
}

// move changes an entry's position.
func (s *Segment) move(h uint64, from, to int) {
	s.cells[s.find(h, from)] = s.tag(h) | uint32(to+1)
}

// remove frees the cell of pos and closes the gap after it.
func (s *Segment) remove(h uint64, pos int, hashAt hasher) {
	hole := s.find(h, pos)
	for cell := (hole + 1) & s.wrap(); s.cells[cell] != freeCell; cell = (cell + 1) & s.wrap() {
		home := s.home(s.hashIn(cell, hashAt))
		if (cell-home)&s.wrap() >= (cell-hole)&s.wrap() {
			s.cells[hole] = s.cells[cell]
			hole = cell
		}
	}
	s.cells[hole] = freeCell
	s.used--
}

// pos returns the position in a cell that is not free.
func (s *Segment) pos(cell uint32) int { return int(s.cells[cell]&s.posMask()) - 1 }

// copyTo adds each entry to the segment that into returns for its hash. Their order cannot be
// observed.
//
// Entries stand anywhere in memory. In a loop that does nothing but hash them the processor fetches
// several at once.
func (s *Segment) copyTo(hashAt hasher, into func(h uint64) *Segment) {
	var positions [copiedAtOnce]int
	var hashes [copiedAtOnce]uint64
	for cells := range slices.Chunk(s.cells, copiedAtOnce) {
		n := 0
		for _, c := range cells {
			if c != freeCell {
				positions[n] = int(c&s.posMask()) - 1
				n++
			}
		}
		for i, pos := range positions[:n] {
			hashes[i] = hashAt(pos)
		}
		for i, h := range hashes[:n] {
			into(h).add(h, positions[i])
		}
	}
}

// highest returns the highest position in the segment.
func (s *Segment) highest() int {
	top := -1
	for cell, c := range s.cells {
		if c != freeCell {
			top = max(top, s.pos(uint32(cell)))
		}
	}
	return top
}

// resize gives the single segment of an index another number of cells.
func (s *Segment) resize(cells int) {
	old := *s
	s.cells, s.used = make([]uint32, cells), 0
	for cell := range uint32(len(old.cells)) {
		if old.cells[cell] != freeCell {
			s.add(old.hashIn(cell, nil), old.pos(cell))
		}
	}
}

// Damage is the panic value for a structure in memory that contradicts itself.
type Damage string

func (d Damage) Error() string { return "keyspace: " + string(d) }
