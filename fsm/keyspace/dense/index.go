package dense

import (
	"hash/maphash"
	"slices"
)

// Namer returns the name of the entry at a position of a dense array.
type Namer func(pos int) string

// Index finds positions of a dense array by hash. What it costs to grow is spread out: it consists
// of segments of bounded size, each of which is split alone when it is full (extendible hashing),
// so that no single command waits for millions of entries.
//
// The seed is random and nothing observable depends on the order of cells: nothing may iterate an
// index but to rebuild it.
type Index struct {
	seed maphash.Seed
	root Segment    // the only segment, until it is first split or a long name enters
	dir  *directory // the segments after that; nil while root is used
}

// directory maps hash bits to segments. It uses as many bits as the deepest segment needs; a
// segment of lower depth appears several times.
type directory struct {
	segs []*Segment // 2^bits of them
	gen  uint32     // segments of another generation are copied before they are written to
	long longHashes
}

// On reports whether the index exists; without one the owner scans its few entries.
func (x *Index) On() bool { return x.root.cells != nil || x.dir != nil }

func (x *Index) Hash(key []byte) uint64 { return maphash.Bytes(x.seed, key) }

// hashAt returns the hash of an entry that is in the index.
func (x *Index) hashAt(pos int, nameAt Namer) uint64 {
	if name := nameAt(pos); len(name) < longNameBytes {
		return maphash.String(x.seed, name)
	}
	return x.dir.long.at(pos)
}

func (x *Index) hasher(nameAt Namer) hasher {
	return func(pos int) uint64 { return x.hashAt(pos, nameAt) }
}

func (x *Index) hasLongNames() bool { return x.dir != nil && x.dir.long.tree != nil }

// Segment returns the segment to search for a hash.
func (x *Index) Segment(h uint64) *Segment {
	if x.dir == nil {
		return &x.root
	}
	return x.dir.segs[x.dir.place(h)]
}

// build makes the index for the first n entries.
func (x *Index) build(n int, nameAt Namer) {
	x.seed = maphash.MakeSeed()
	x.root = makeSegment(minCells, n, 0, 0)
	for pos := range n {
		x.add(pos, nameAt)
	}
}

// Enter adds the last of the array's n entries to the index. Up to limit entries need no index,
// unless one has a long name.
func (x *Index) Enter(n, limit int, nameAt Namer) {
	switch {
	case x.On():
		x.add(n-1, nameAt)
	case n > limit || len(nameAt(n-1)) >= longNameBytes:
		x.build(n, nameAt)
	}
}

// Reserve makes room for n entries in one step, as far as a single segment goes. It does nothing
// while there is no index.
func (x *Index) Reserve(n int) {
	cells := len(x.root.cells)
	for 0 < cells && cells < segmentCells && n*4 > cells*3 {
		cells *= 2
	}
	if cells > len(x.root.cells) {
		x.root.resize(cells)
	}
}

// Leave takes out the entry at pos and gives its place to the last one. The array has not changed
// yet.
func (x *Index) Leave(pos, last int, nameAt Namer) (h uint64) {
	if !x.On() {
		return 0
	}
	h = x.remove(pos, nameAt)
	if pos != last {
		x.move(last, pos, nameAt)
	}
	if x.hasLongNames() {
		x.dir.long.exchange(pos, last)
		x.dir.long.remove(last)
	}
	return h
}

// Settle shrinks the index after a removal. h is the result of Leave, and n the array's new length.
func (x *Index) Settle(h uint64, n, limit int, nameAt Namer) {
	switch {
	case !x.On():
	case n <= limit/2 && !x.hasLongNames():
		x.Drop()
	default:
		x.tidy(h, nameAt)
	}
}

// Drop forgets everything.
func (x *Index) Drop() { *x = Index{} }

// Clone returns an index with the same content. Both copy a segment before they next write to it.
func (x *Index) Clone() Index {
	c := *x
	c.root.cells = slices.Clone(x.root.cells)
	if x.dir != nil {
		x.dir.gen++
		c.dir = &directory{segs: slices.Clone(x.dir.segs), gen: x.dir.gen, long: x.dir.long.clone()}
	}
	return c
}

// add enters position pos, which must not be there yet.
func (x *Index) add(pos int, nameAt Namer) {
	name := nameAt(pos)
	h := maphash.String(x.seed, name)
	if len(name) >= longNameBytes {
		x.needDirectory().long.add(pos, h)
	}
	seg := x.writable(h)
	for !seg.takes(h, pos) {
		x.enlarge(seg, pos, h, nameAt)
		seg = x.writable(h)
	}
	seg.add(h, pos)
}

// move changes an entry's position. nameAt must still find the entry at from.
func (x *Index) move(from, to int, nameAt Namer) {
	h := x.hashAt(from, nameAt)
	x.writable(h).move(h, from, to)
}

// Exchange swaps the positions of two entries. Call it before swapping them in the array.
func (x *Index) Exchange(a, b int, nameAt Namer) {
	if !x.On() {
		return
	}
	ha, hb := x.hashAt(a, nameAt), x.hashAt(b, nameAt)
	x.writable(ha).move(ha, a, b)
	// It may find the cell of the other entry if both have the same tag. Then the two swap cells.
	x.writable(hb).move(hb, b, a)
	if x.hasLongNames() {
		x.dir.long.exchange(a, b)
	}
}

// remove deletes position pos and returns its hash. nameAt must still find the entry there.
func (x *Index) remove(pos int, nameAt Namer) (h uint64) {
	h = x.hashAt(pos, nameAt)
	x.writable(h).remove(h, pos, x.hasher(nameAt))
	return h
}

// tidy gives memory back after remove, whose result h is. Positions must be up to date again.
func (x *Index) tidy(h uint64, nameAt Namer) {
	seg := x.Segment(h)
	switch {
	case !seg.sparse():
	case seg.depth > 0:
		x.merge(h, nameAt)
	case len(seg.cells) > minCells:
		seg.resize(len(seg.cells) / 2) // remove has made it writable
	}
}

// enlarge makes room in seg, the segment of hash h, for an entry at pos, the highest position of
// all.
func (x *Index) enlarge(seg *Segment, pos int, h uint64, nameAt Namer) {
	switch {
	case !seg.full(h):
		seg.widen(pos)
	case len(seg.cells) < segmentCells:
		seg.resize(2 * len(seg.cells))
	default:
		x.split(h, pos, nameAt)
	}
}

// writable returns the segment of a hash to write to.
func (x *Index) writable(h uint64) *Segment {
	seg := x.Segment(h)
	if x.dir == nil || seg.gen == x.dir.gen {
		return seg
	}
	c := *seg
	c.cells, c.gen = slices.Clone(seg.cells), x.dir.gen
	x.dir.put(h, &c)
	return &c
}

// needDirectory returns the directory. If there is none it makes one, of the root segment.
func (x *Index) needDirectory() *directory {
	if x.dir == nil {
		root := x.root
		x.root, x.dir = Segment{}, &directory{segs: []*Segment{&root}, gen: root.gen}
	}
	return x.dir
}

// split divides the full segment of hash h by one more bit.
func (x *Index) split(h uint64, pos int, nameAt Namer) {
	d := x.needDirectory()
	old := d.segs[d.place(h)]
	if d.deepest(old) {
		d.segs = slices.Concat(d.segs, d.segs)
	}
	halves := [2]Segment{
		makeSegment(segmentCells, pos, old.depth+1, d.gen),
		makeSegment(segmentCells, pos, old.depth+1, d.gen),
	}
	bit := segmentBits + old.depth
	old.copyTo(x.hasher(nameAt), func(h uint64) *Segment { return &halves[h>>bit&1] })
	d.put(h&^(1<<bit), &halves[0])
	d.put(h|1<<bit, &halves[1])
}

// merge joins the segment of hash h with the one it was split from, if both are nearly empty.
func (x *Index) merge(h uint64, nameAt Namer) {
	d := x.dir
	seg := d.segs[d.place(h)]
	buddy := d.segs[d.place(h^1<<(segmentBits+seg.depth-1))]
	if buddy.depth != seg.depth || (seg.used+buddy.used)*4 > segmentCells {
		return
	}
	deepest := d.deepest(seg)
	both := makeSegment(segmentCells, max(seg.highest(), buddy.highest()), seg.depth-1, d.gen)
	into := func(uint64) *Segment { return &both }
	seg.copyTo(x.hasher(nameAt), into)
	buddy.copyTo(x.hasher(nameAt), into)
	if both.depth == 0 && !x.hasLongNames() {
		x.root, x.dir = both, nil
		return
	}
	d.put(h, &both)
	if deepest {
		d.shrink()
	}
}

// place returns where the segment of a hash stands.
func (d *directory) place(h uint64) int { return int(h>>segmentBits) & (len(d.segs) - 1) }

// put sets the segment of a hash, and of all hashes that share the segment's bits.
func (d *directory) put(h uint64, seg *Segment) {
	step := 1 << seg.depth
	for i := int(h>>segmentBits) & (step - 1); i < len(d.segs); i += step {
		d.segs[i] = seg
	}
}

// deepest reports whether the segment needs all the bits the directory has.
func (d *directory) deepest(seg *Segment) bool { return 1<<seg.depth == len(d.segs) }

// shrink halves the directory when no segment needs all its bits.
func (d *directory) shrink() {
	half := len(d.segs) / 2
	if slices.Equal(d.segs[:half], d.segs[half:]) {
		d.segs = slices.Clone(d.segs[:half])
	}
}

// IndexBytes estimates the size of an index from its number of entries alone.
func IndexBytes(n int) int64 { return int64(n) * 7 }
