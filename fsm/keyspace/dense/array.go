// Package dense has the arrays in which dictionaries, hashes, sets and sorted sets keep their
// entries, and the hash indexes that find them there. It knows nothing of keys and values.
//
// An Array has no holes: Remove moves the last entry into the place of the removed one. So the
// order of entries follows from the changes that were made, and is the same on every member. An
// Index finds the position of an entry by its hash. Its seed is random, so nothing may depend on
// its order.
//
// Copies of an array, and of an index, share their pages until one of them writes. That makes
// snapshots and COPY cheap, whatever the size.
package dense

import "slices"

// PageLen is how many entries a page has at most.
const PageLen = 1 << pageBits

const (
	pageBits = 4
	pageMask = PageLen - 1

	tablePages = 32                   // pages per table
	tableLen   = tablePages * PageLen // entries per table
	nearLen    = 8 * tableLen         // entries whose pages are not in a table

	// comparedPages is how many pages one call of Differences looks into, in about a millisecond.
	comparedPages = 512
)

// page is a run of entries. Only the array whose generation equals the page's may write to it.
type page[T any] struct {
	items []T
	gen   uint64
}

// table is a run of pages. Like a page, it is writable only by the array of its generation.
type table[T any] struct {
	pages *[tablePages]page[T]
	gen   uint64
}

// Array is a growing array in pages that are copied on write. All pages but the last are full. The
// first is embedded, since most arrays have no other. The pages of a long array are grouped in
// tables, which are copied on write too: with a flat list of pages, each clone would block the
// array's owner while megabytes are copied.
//
// The lists near and far are the array's own. A page or table of the array's generation is
// reachable from this array alone. Clone and Detach, which share pages, raise the generation of
// each array that may still write.
type Array[T any] struct {
	first page[T]
	n     int
	gen   uint64
	near  []page[T]   // the pages after the first, up to position nearLen
	far   *[]table[T] // from there on; nil: there are none
}

// New returns an empty array of a generation; see Detach. The zero value is one of generation 0.
func New[T any](gen uint64) Array[T] { return Array[T]{gen: gen} }

// Len returns the number of entries.
func (a *Array[T]) Len() int { return a.n }

// page returns the page of position i for reading.
func (a *Array[T]) page(i int) *page[T] {
	switch {
	case i < PageLen:
		return &a.first
	case i < nearLen:
		return &a.near[i>>pageBits-1]
	}
	return &a.table(i).pages[uint(i)/PageLen%tablePages]
}

// table returns the table of position i >= nearLen.
func (a *Array[T]) table(i int) *table[T] { return &(*a.far)[uint(i-nearLen)/tableLen] }

// pageToChange is page, in a table of the array's own. The entries may still be shared.
func (a *Array[T]) pageToChange(i int) *page[T] {
	if i >= nearLen {
		if t := a.table(i); t.gen != a.gen {
			pages := *t.pages
			t.pages, t.gen = &pages, a.gen
		}
	}
	return a.page(i)
}

// At returns the entry at position i for reading.
func (a *Array[T]) At(i int) *T { return &a.page(i).items[i&pageMask] }

// Own returns the entry at position i for writing, until the next Push or Pop. If the entries of
// its page had to be copied for that, since other arrays share them, it returns all of them too.
func (a *Array[T]) Own(i int) (entry *T, copied []T) {
	p := a.pageToChange(i)
	if p.gen != a.gen {
		p.items = Resized(p.items, cap(p.items))
		p.gen = a.gen
		copied = p.items
	}
	return &p.items[i&pageMask], copied
}

// Reclaim makes the page of position i writable without a copy, if its generation is at least
// since. The caller guarantees that no copy of the array from those generations is still read.
func (a *Array[T]) Reclaim(i int, since uint64) {
	if p := a.pageToChange(i); p.gen >= since {
		p.gen = a.gen
	}
}

// BeginsPage reports whether the next entry begins a page. If not, the caller of Push has to Own
// the last one first.
func (a *Array[T]) BeginsPage() bool { return a.n&pageMask == 0 }

// Push appends v.
func (a *Array[T]) Push(v T) {
	switch {
	case a.n == 0 || !a.BeginsPage():
	case a.n < nearLen:
		a.near = append(a.near, page[T]{})
	case a.n%tableLen == 0:
		if a.far == nil {
			a.far = new([]table[T])
		}
		*a.far = append(*a.far, table[T]{new([tablePages]page[T]), a.gen})
	}
	p := a.pageToChange(a.n)
	if a.BeginsPage() {
		*p = page[T]{gen: a.gen}
	}
	if len(p.items) == cap(p.items) {
		p.items = Resized(p.items, grownPage(len(p.items)))
	}
	p.items = append(p.items, v)
	a.n++
}

// Reserve makes room for more entries in one step, as far as the last page goes. The caller has to
// Own the last entry.
func (a *Array[T]) Reserve(more int) {
	p := a.page(a.n - 1)
	if n := min(len(p.items)+more, PageLen); n > cap(p.items) {
		p.items = Resized(p.items, n)
	}
}

// Pop drops the last entry, which the caller has to Own.
func (a *Array[T]) Pop() {
	p := a.page(a.n - 1)
	last := len(p.items) - 1
	clear(p.items[last:])
	p.items = p.items[:last]
	a.n--
	if last == 0 {
		*p = page[T]{}
		a.dropPage()
		return
	}
	if c := cap(p.items); c >= 16 && last*4 <= c {
		p.items = Resized(p.items, c/2)
	}
}

// dropPage removes the page that Pop has just emptied.
func (a *Array[T]) dropPage() {
	switch {
	case a.n == 0:
	case a.n < nearLen:
		a.near = a.near[:len(a.near)-1]
	case a.n == nearLen:
		a.far = nil
	case a.n%tableLen == 0:
		*a.far = slices.Delete(*a.far, len(*a.far)-1, len(*a.far))
	}
}

// Clone returns an array with the same content. Both copy a page before they next write to it.
func (a *Array[T]) Clone() Array[T] {
	a.gen++
	c := *a
	c.copyLists()
	return c
}

// Detach is called after the array was copied by value (c := *a). The copy keeps the present
// content, and a copies each page before it next writes to it. gen must be higher than at any
// earlier copy; it may be repeated as long as no new copy was made.
func (a *Array[T]) Detach(gen uint64) {
	if a.gen != gen {
		a.copyLists()
		a.gen = gen
	}
}

// Version tells copies of an array apart without a look at their pages.
type Version[T any] struct {
	gen   uint64
	n     int
	first *T
}

// Version is the same for two copies of an array's value (see Detach) only if it was not written to
// in between.
func (a *Array[T]) Version() Version[T] {
	if a.n == 0 {
		return Version[T]{}
	}
	return Version[T]{a.gen, a.n, &a.first.items[0]}
}

// copyLists replaces the lists of pages and tables by copies.
func (a *Array[T]) copyLists() {
	a.near = slices.Clone(a.near)
	if a.far != nil {
		far := slices.Clone(*a.far)
		a.far = &far
	}
}

// First returns the entries of the first page.
func (a *Array[T]) First() []T { return a.first.items }

// Pages calls fn with the entries of every page until it returns false.
func (a *Array[T]) Pages(fn func(items []T) bool) {
	for i := 0; i < a.n; i += PageLen {
		if !fn(a.page(i).items) {
			return
		}
	}
}

// Differences calls differ with the entries of two arrays that stand at the same position in both
// and are not equal; nil stands for one that an array does not have. It looks only into pages that
// are not shared, and only into some: it begins at from, which is 0 or what the call before has
// returned, and returns 0 when it has come to the end.
func Differences[T comparable](old, now *Array[T], from int, differ func(was, is *T)) (next int) {
	compared := 0
	for i := from; i < max(old.n, now.n); i += PageLen {
		if i%tableLen == 0 && old.sharesTable(now, i) {
			i += tableLen - PageLen
			continue
		}
		before, after := old.itemsFrom(i), now.itemsFrom(i)
		if len(before) == len(after) && &before[0] == &after[0] {
			continue
		}
		if compared++; compared > comparedPages {
			return i
		}
		for at := range max(len(before), len(after)) {
			switch {
			case at >= len(after):
				differ(&before[at], nil)
			case at >= len(before):
				differ(nil, &after[at])
			case before[at] != after[at]:
				differ(&before[at], &after[at])
			}
		}
	}
	return 0
}

// sharesTable reports whether position i stands in the same table in both arrays.
func (a *Array[T]) sharesTable(other *Array[T], i int) bool {
	return i >= nearLen && i < min(a.n, other.n) && a.table(i).pages == other.table(i).pages
}

// itemsFrom returns the entries of the page that begins at position i, or nil past the end.
func (a *Array[T]) itemsFrom(i int) []T {
	if i >= a.n {
		return nil
	}
	return a.page(i).items
}

// grownPage returns the capacity that follows n: small steps, since many arrays stay small.
func grownPage(n int) int {
	if n < 4 {
		return n + max(1, n)
	}
	return min(PageLen, n+4)
}

// Resized returns a copy of items with a capacity.
func Resized[T any](items []T, capacity int) []T {
	c := make([]T, len(items), capacity)
	copy(c, items)
	return c
}

// maxUnindexed is the number of entries up to which Append makes no index: its owner compares them
// one by one.
const maxUnindexed = 16

// Append adds v to an array and its index.
func Append[T any](a *Array[T], x *Index, v T, nameAt Namer) {
	if !a.BeginsPage() {
		a.Own(a.n - 1)
	}
	a.Push(v)
	x.Enter(a.n, maxUnindexed, nameAt)
}

// Find returns the position of the entry with a name, -1 if there is none. nameOf returns the name
// of an entry.
func Find[T any](a *Array[T], x *Index, name []byte, nameOf func(*T) string) (pos int) {
	if !x.On() || a.n <= maxUnindexed/2 { // so few have an index only for their long names
		for pos := range a.Len() {
			if nameOf(a.At(pos)) == string(name) {
				return pos
			}
		}
		return -1
	}
	sum := x.Hash(name)
	seg := x.Segment(sum)
	pos, cell := seg.First(sum)
	for pos >= 0 && nameOf(a.At(pos)) != string(name) {
		pos, cell = seg.Next(sum, cell)
	}
	return pos
}

// Remove removes the entry at pos and moves the last one into its place.
func Remove[T any](a *Array[T], x *Index, pos int, nameAt Namer) {
	last := a.n - 1
	h := x.Leave(pos, last, nameAt)
	from, _ := a.Own(last)
	if pos != last {
		to, _ := a.Own(pos)
		*to = *from
	}
	a.Pop()
	x.Settle(h, a.n, maxUnindexed, nameAt)
}

// Reinsert puts v back to the position from which Remove took it.
func Reinsert[T any](a *Array[T], x *Index, pos int, v T, nameAt Namer) {
	Append(a, x, v, nameAt)
	last := a.n - 1
	if pos == last {
		return
	}
	x.Exchange(pos, last, nameAt)
	p, _ := a.Own(pos)
	q, _ := a.Own(last)
	*p, *q = *q, *p
}
