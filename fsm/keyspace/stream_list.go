package keyspace

import (
	"slices"
	"sort"

	"github.com/redoubtdb/redoubt/fsm/keyspace/dense"
)

// idList holds items in order of their ids: the nodes of a stream, or pending entries. It is cut
// into chunks, which are copied on write: a chunk belongs to the list whose generation it has; see
// dense.Array.
//
// The chunk boundaries depend on the list's history, so nothing observable may depend on them.
type idList[T identified] struct {
	chunks []*idChunk[T] // none of them empty
	n      int
	gen    uint64
}

type identified interface{ id() StreamID }

type idChunk[T identified] struct {
	items []T
	gen   uint64
}

const idChunkLen = 64 // maximum items per chunk

// idPlace is an item's position in a list. It is valid until the list changes.
type idPlace struct{ chunk, at int }

// seek returns the place of an id, or of the first item after it; exact: the id is there.
func (l *idList[T]) seek(id StreamID) (p idPlace, exact bool) {
	p.chunk = sort.Search(len(l.chunks), func(i int) bool {
		items := l.chunks[i].items
		return items[len(items)-1].id().Compare(id) >= 0
	})
	if p.chunk == len(l.chunks) {
		return p, false
	}
	items := l.chunks[p.chunk].items
	p.at = sort.Search(len(items), func(i int) bool { return items[i].id().Compare(id) >= 0 })
	return p, items[p.at].id() == id
}

// seekNear returns the place that seek does. It is faster if the id stands at near or right after
// it. near may be stale.
func (l *idList[T]) seekNear(near idPlace, id StreamID) idPlace {
	if near.chunk < len(l.chunks) {
		items := l.chunks[near.chunk].items
		for at := near.at; at < min(near.at+2, len(items)); at++ {
			if items[at].id() == id {
				return idPlace{near.chunk, at}
			}
		}
	}
	p, _ := l.seek(id)
	return p
}

// skip returns the place of item i, 0 <= i.
func (l *idList[T]) skip(i int) (p idPlace) {
	for p.chunk < len(l.chunks) && i >= len(l.chunks[p.chunk].items) {
		i -= len(l.chunks[p.chunk].items)
		p.chunk++
	}
	p.at = i
	return p
}

// at returns the item at a place for reading, or nil if the place is outside the list.
func (l *idList[T]) at(p idPlace) *T {
	if p.chunk < 0 || p.chunk >= len(l.chunks) {
		return nil
	}
	return &l.chunks[p.chunk].items[p.at]
}

func (l *idList[T]) next(p idPlace) idPlace {
	if p.at++; p.at == len(l.chunks[p.chunk].items) {
		return idPlace{p.chunk + 1, 0}
	}
	return p
}

func (l *idList[T]) previous(p idPlace) idPlace {
	if p.at > 0 {
		return idPlace{p.chunk, p.at - 1}
	}
	if p.chunk--; p.chunk >= 0 {
		p.at = len(l.chunks[p.chunk].items) - 1
	}
	return p
}

// last returns the place of the last item.
func (l *idList[T]) last() idPlace { return l.previous(idPlace{len(l.chunks), 0}) }

// get returns the item with an id, or nil.
func (l *idList[T]) get(id StreamID) *T {
	if p, ok := l.seek(id); ok {
		return l.at(p)
	}
	return nil
}

// own returns the item at a place for writing.
func (l *idList[T]) own(p idPlace) *T { return &l.ownChunk(p.chunk).items[p.at] }

func (l *idList[T]) ownChunk(i int) *idChunk[T] {
	c := l.chunks[i]
	if c.gen != l.gen {
		c = &idChunk[T]{dense.Resized(c.items, cap(c.items)), l.gen}
		l.chunks[i] = c
	}
	return c
}

// put adds v, or replaces the item with the same id and returns that item.
func (l *idList[T]) put(v T) (old T, replaced bool) {
	p, exact := l.seek(v.id())
	if exact {
		item := l.own(p)
		old, *item = *item, v
		return old, true
	}
	l.n++
	p = l.makeRoom(p)
	c := l.ownChunk(p.chunk)
	if len(c.items) == cap(c.items) {
		c.items = dense.Resized(c.items, min(idChunkLen, 2*len(c.items)+1))
	}
	c.items = slices.Insert(c.items, p.at, v)
	return old, false
}

// makeRoom prepares an insert at p, adding or splitting a chunk if needed, and returns where to
// insert.
func (l *idList[T]) makeRoom(p idPlace) idPlace {
	if p.chunk == len(l.chunks) { // after the last item
		if p.chunk == 0 || len(l.chunks[p.chunk-1].items) == idChunkLen {
			l.chunks = append(l.chunks, &idChunk[T]{gen: l.gen})
			return p
		}
		return idPlace{p.chunk - 1, len(l.chunks[p.chunk-1].items)}
	}
	if len(l.chunks[p.chunk].items) < idChunkLen {
		return p
	}
	const half = idChunkLen / 2
	c := l.ownChunk(p.chunk)
	right := &idChunk[T]{slices.Clone(c.items[half:]), l.gen}
	clear(c.items[half:])
	c.items = c.items[:half]
	l.chunks = slices.Insert(l.chunks, p.chunk+1, right)
	if p.at > half {
		return idPlace{p.chunk + 1, p.at - half}
	}
	return p
}

// remove deletes the item with an id and returns it.
func (l *idList[T]) remove(id StreamID) (old T, removed bool) {
	p, exact := l.seek(id)
	if !exact {
		return old, false
	}
	l.n--
	c := l.ownChunk(p.chunk)
	old = c.items[p.at]
	c.items = slices.Delete(c.items, p.at, p.at+1)
	switch {
	case len(c.items) > 0:
		l.unite(p.chunk)
	case p.chunk == 0: // common for queues: avoid shifting the other chunks
		l.chunks[0] = nil
		l.chunks = l.chunks[1:]
	default:
		l.chunks = slices.Delete(l.chunks, p.chunk, p.chunk+1)
	}
	return old, true
}

// unite joins a chunk with the one before it if they would fill half a chunk at most.
func (l *idList[T]) unite(i int) {
	if i == 0 || len(l.chunks[i-1].items)+len(l.chunks[i].items) > idChunkLen/2 {
		return
	}
	c := l.ownChunk(i - 1)
	c.items = append(c.items, l.chunks[i].items...)
	l.chunks = slices.Delete(l.chunks, i, i+1)
}

// without returns a list of the items for which drop is false. It shares nothing with l.
func (l *idList[T]) without(drop func(*T) bool) (rest idList[T]) {
	var to *idChunk[T]
	for _, c := range l.chunks {
		for i := range c.items {
			if drop(&c.items[i]) {
				continue
			}
			if rest.n%idChunkLen == 0 {
				to = &idChunk[T]{items: make([]T, 0, idChunkLen)}
				rest.chunks = append(rest.chunks, to)
			}
			to.items = append(to.items, c.items[i])
			rest.n++
		}
	}
	return rest
}

// clone returns a list with the same content. Both copy a chunk before they next write to it.
func (l *idList[T]) clone() idList[T] {
	l.gen++
	return idList[T]{slices.Clone(l.chunks), l.n, l.gen}
}
