package keyspace

import (
	"slices"
)

// chunks are the elements of a large list: a deque of chunks. Access at either end takes constant
// time; access by index is linear in the number of chunks.
type chunks struct {
	dir   []*chunk // free places, then the chunks, none of them empty
	head  int      // number of free places
	n     int
	bytes uint64 // of all elements, see blockSize
	gen   uint64
}

func (l *chunks) pushBack(e string) {
	if c := l.all(); len(c) == 0 || c[len(c)-1].full() {
		l.growBack()
	}
	l.own(len(l.all()) - 1).pushBack(l.addElement(e))
}

func (l *chunks) pushFront(e string) {
	if c := l.all(); len(c) == 0 || c[0].full() {
		l.growFront()
	}
	l.own(0).pushFront(l.addElement(e))
}

func (l *chunks) popBack() []byte {
	last := len(l.all()) - 1
	e := l.own(last).popBack()
	l.dropElement(last, e)
	return view(e)
}

func (l *chunks) popFront() []byte {
	e := l.own(0).popFront()
	l.dropElement(0, e)
	return view(e)
}

func (l *chunks) index(i int) []byte {
	c, at := l.locate(i)
	return view(*l.all()[c].at(at))
}

func (l *chunks) set(i int, b []byte) {
	c, at := l.locate(i)
	e := l.own(c).at(at)
	l.bytes += blockSize(b) - blockSize(*e)
	*e = own(b)
}

func (l *chunks) insertBefore(i int, b []byte) {
	c, at := l.locate(i)
	target := l.own(c)
	if target.full() {
		l.dir = slices.Insert(l.dir, l.head+c+1, target.split())
		if at >= target.len() {
			at -= target.len()
			target = l.all()[c+1]
		}
	}
	target.insert(at, l.addElement(own(b)))
}

func (l *chunks) removeAll(at []int) {
	start := l.n
	for c := len(l.all()) - 1; c >= 0 && len(at) > 0; c-- {
		start -= l.all()[c].len()
		here := 0
		for here < len(at) && at[here] >= start {
			here++
		}
		if here > 0 {
			l.bytes -= l.own(c).remove(at[:here], start)
			l.n -= here
			at = at[here:]
		}
	}
	l.tidy()
}

// dropOutside removes the chunks that have none of the elements from..to, and returns how many
// elements it has removed at the front.
func (l *chunks) dropOutside(from, to int) (front int) {
	first, at := l.locate(from)
	last, _ := l.locate(to)
	for _, outside := range [][]*chunk{l.all()[:first], l.all()[last+1:]} {
		for _, c := range outside {
			l.n -= c.len()
			for _, e := range c.items() {
				l.bytes -= blockSize(e)
			}
		}
		clear(outside)
	}
	l.dir, l.head = l.dir[:l.head+last+1], l.head+first
	return from - at
}

func (l *chunks) rangeOver(from, to int, fn func(i int, e []byte) bool) {
	c, at := l.locate(from)
	all := l.all()
	for i := from; i <= to; i++ {
		if at == all[c].len() {
			c, at = c+1, 0
		}
		if !fn(i, view(*all[c].at(at))) {
			return
		}
		at++
	}
}

func (l *chunks) rangeBack(fn func(i int, e []byte) bool) {
	i := l.n
	for _, c := range slices.Backward(l.all()) {
		for at := c.len() - 1; at >= 0; at-- {
			if i--; !fn(i, view(*c.at(at))) {
				return
			}
		}
	}
}

func (l *chunks) clone() *chunks {
	l.gen++
	return &chunks{dir: slices.Clone(l.all()), n: l.n, bytes: l.bytes, gen: l.gen}
}

// all returns the chunks in order.
func (l *chunks) all() []*chunk { return l.dir[l.head:] }

// locate returns the chunk of element i and its place there, searching from the nearer end.
func (l *chunks) locate(i int) (c, at int) {
	chunks := l.all()
	if i > l.n/2 {
		start := l.n
		for c = len(chunks) - 1; ; c-- {
			if start -= chunks[c].len(); start <= i {
				return c, i - start
			}
		}
	}
	for i >= chunks[c].len() {
		i -= chunks[c].len()
		c++
	}
	return c, i
}

// own returns chunk c, copied first if it is shared with another list.
func (l *chunks) own(c int) *chunk {
	chunks := l.all()
	if chunks[c].gen != l.gen {
		chunks[c] = chunks[c].copy(l.gen)
	}
	return chunks[c]
}

// growBack adds an empty chunk at the end. Before the directory grows, its free places are used up.
func (l *chunks) growBack() {
	if len(l.dir) == cap(l.dir) && l.head > len(l.dir)/2 {
		n := copy(l.dir, l.all())
		clear(l.dir[n:])
		l.dir, l.head = l.dir[:n], 0
	}
	l.dir = append(l.dir, &chunk{gen: l.gen})
}

// growFront adds an empty chunk at the front. Free places are made for half as many chunks as there
// are, so that it takes constant time on average.
func (l *chunks) growFront() {
	if l.head == 0 {
		chunks := l.all()
		l.head = len(chunks)/2 + 1
		l.dir = append(make([]*chunk, l.head, l.head+len(chunks)), chunks...)
	}
	l.head--
	l.dir[l.head] = &chunk{gen: l.gen}
}

// addElement counts an element that is about to be added, and returns it.
func (l *chunks) addElement(e string) string {
	l.n++
	l.bytes += blockSize(e)
	return e
}

// dropElement counts element e of chunk c as removed, and the chunk too if it is empty now.
func (l *chunks) dropElement(c int, e string) {
	l.n--
	l.bytes -= blockSize(e)
	switch {
	case l.all()[c].len() > 0:
	case c == 0:
		l.dir[l.head] = nil
		l.head++
	default:
		l.dir = slices.Delete(l.dir, l.head+c, l.head+c+1)
	}
}

// tidy drops empty chunks, and unites neighbours that are at most half full together, so that a
// list that lost elements everywhere does not consist of nearly empty chunks.
func (l *chunks) tidy() {
	chunks := l.all()
	kept := 0 // chunks[:kept] are done
	for i, c := range chunks {
		switch {
		case c.len() == 0:
		case kept > 0 && chunks[kept-1].len()+c.len() <= chunkMax/2:
			target := l.own(kept - 1)
			for _, e := range c.items() {
				target.pushBack(e)
			}
		default:
			chunks[kept] = chunks[i]
			kept++
		}
	}
	clear(chunks[kept:])
	l.dir = l.dir[:l.head+kept]
}

const chunkMax = 128 // maximum elements per chunk

// chunk is a run of list elements with room at either end:
//
//	buf: | free | elements lo..hi | free |
//
// A chunk belongs to the list whose generation it has; see dense.Array.
type chunk struct {
	gen    uint64
	lo, hi int
	buf    []string
}

func (c *chunk) len() int         { return c.hi - c.lo }
func (c *chunk) items() []string  { return c.buf[c.lo:c.hi] }
func (c *chunk) full() bool       { return c.len() == chunkMax }
func (c *chunk) at(i int) *string { return &c.buf[c.lo+i] }

func (c *chunk) pushBack(e string) {
	if c.hi == len(c.buf) {
		c.makeRoom(0)
	}
	c.buf[c.hi] = e
	c.hi++
}

func (c *chunk) pushFront(e string) {
	if c.lo == 0 {
		c.makeRoom(1)
	}
	c.lo--
	c.buf[c.lo] = e
}

// makeRoom gives the chunk, which is not full, free places at the front (share 1) or the back
// (share 0): in a larger buffer, or by moving the elements to the other end.
func (c *chunk) makeRoom(share int) {
	old, n := c.items(), c.len()
	if size := len(c.buf); size < chunkMax && n >= size/2 {
		c.buf = make([]string, min(chunkMax, max(2, n+n/2+1)))
	}
	c.lo = (len(c.buf) - n) * share
	c.hi = c.lo + n
	copy(c.buf[c.lo:], old)
	clear(c.buf[:c.lo])
	clear(c.buf[c.hi:])
}

func (c *chunk) popBack() (e string) {
	c.hi--
	e, c.buf[c.hi] = c.buf[c.hi], ""
	return e
}

func (c *chunk) popFront() (e string) {
	e, c.buf[c.lo] = c.buf[c.lo], ""
	c.lo++
	return e
}

// insert puts e before element i of a chunk that is not full.
func (c *chunk) insert(i int, e string) {
	c.pushBack(e)
	items := c.items()
	copy(items[i+1:], items[i:])
	items[i] = e
}

// remove takes the elements at these positions of the list out, the highest first, and returns how
// many bytes they had. The chunk begins at position start.
func (c *chunk) remove(at []int, start int) (bytes uint64) {
	items := c.items()
	first := len(items) // start of the kept elements, which are moved to the end
	for i := len(items) - 1; i >= 0; i-- {
		if len(at) > 0 && at[0] == start+i {
			bytes += blockSize(items[i])
			at = at[1:]
			continue
		}
		first--
		items[first] = items[i]
	}
	clear(items[:first])
	c.lo += first
	return bytes
}

// split moves the upper half into a new chunk.
func (c *chunk) split() *chunk {
	half := c.len() / 2
	upper := &chunk{gen: c.gen, buf: make([]string, chunkMax)}
	upper.hi = copy(upper.buf, c.items()[half:])
	clear(c.items()[half:])
	c.hi = c.lo + half
	return upper
}

func (c *chunk) copy(gen uint64) *chunk {
	return &chunk{gen: gen, lo: c.lo, hi: c.hi, buf: append([]string(nil), c.buf...)}
}
