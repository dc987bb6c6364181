package keyspace

// List is a list of elements. A large one is a deque of chunks.
type List struct {
	small stringBlock
	large *chunks // then small is empty
	undoable
}

var _ Value = (*List)(nil)

// NewList returns an empty list.
func NewList() *List { return &List{} }

// Len returns the number of elements.
func (l *List) Len() int {
	if l.large != nil {
		return l.large.n
	}
	return l.small.count()
}

// PushBack appends a copy of b.
func (l *List) PushBack(b []byte) {
	if l.staysSmall(1, b) {
		l.small.add(b)
	} else {
		l.large.pushBack(own(b))
	}
	l.undo.note(l, changeInserted, l.Len()-1, 0, "", "")
}

// PushFront prepends a copy of b.
func (l *List) PushFront(b []byte) {
	if l.staysSmall(1, b) {
		l.small.put(0, 0, b)
	} else {
		l.large.pushFront(own(b))
	}
	l.undo.note(l, changeInserted, 0, 0, "", "")
}

// PushPopped is PushFront, or PushBack, for an element that was popped from a list. A long element
// is not copied: the undo log keeps the original, so every move in a transaction would add another
// copy.
func (l *List) PushPopped(e []byte, front bool) {
	short := len(e) <= smallBytes || l.staysSmall(1, e) // a short element may point into a block
	switch {
	case short && front:
		l.PushFront(e)
	case short:
		l.PushBack(e)
	case front:
		l.large.pushFront(lend(e))
		l.undo.note(l, changeInserted, 0, 0, "", "")
	default:
		l.large.pushBack(lend(e))
		l.undo.note(l, changeInserted, l.Len()-1, 0, "", "")
	}
}

// PopBack removes the last element and returns it.
func (l *List) PopBack() ([]byte, bool) {
	last := l.Len() - 1
	if last < 0 {
		return nil, false
	}
	var e []byte
	if l.large != nil {
		e = l.large.popBack()
	} else {
		e = l.small.at(last)
		l.small.keep(last)
	}
	l.undo.note(l, changeRemoved, last, 0, lend(e), "")
	return e, true
}

// PopFront removes the first element and returns it.
func (l *List) PopFront() ([]byte, bool) {
	if l.Len() == 0 {
		return nil, false
	}
	var e []byte
	if l.large != nil {
		e = l.large.popFront()
	} else {
		e = l.small.at(0)
		l.small.skip()
	}
	l.undo.note(l, changeRemoved, 0, 0, lend(e), "")
	return e, true
}

// Index returns element i, 0 <= i < Len().
func (l *List) Index(i int) []byte {
	if l.large != nil {
		return l.large.index(i)
	}
	return l.small.at(i)
}

// Set replaces element i, 0 <= i < Len(), with a copy of b.
func (l *List) Set(i int, b []byte) {
	old := l.Index(i)
	if l.staysSmall(0, b) {
		l.small.put(i, i+1, b)
	} else {
		l.large.set(i, b)
	}
	l.undo.note(l, changeReplaced, i, 0, lend(old), "")
}

// InsertBefore puts a copy of b before element i, 0 <= i < Len().
func (l *List) InsertBefore(i int, b []byte) {
	if l.staysSmall(1, b) {
		l.small.put(i, i, b)
	} else {
		l.large.insertBefore(i, b)
	}
	l.undo.note(l, changeInserted, i, 0, "", "")
}

// InsertAfter puts a copy of b after element i, 0 <= i < Len().
func (l *List) InsertAfter(i int, b []byte) {
	if i == l.Len()-1 {
		l.PushBack(b)
		return
	}
	l.InsertBefore(i+1, b)
}

// Remove deletes the elements at these positions, which must be in descending order. It makes one
// pass over the chunks, however many elements are deleted.
func (l *List) Remove(at ...int) {
	if len(at) != 1 {
		l.undo.whole(l, func() { l.removeAll(at) })
		return
	}
	e := l.Index(at[0])
	l.removeAll(at)
	l.undo.note(l, changeRemoved, at[0], 0, lend(e), "")
}

func (l *List) removeAll(at []int) {
	if l.large != nil {
		l.large.removeAll(at)
		return
	}
	for _, i := range at {
		l.small.put(i, i+1)
	}
}

// Range calls fn for the elements from..to, both included, until it returns false.
func (l *List) Range(from, to int, fn func(i int, e []byte) bool) {
	from, to = max(from, 0), min(to, l.Len()-1)
	switch {
	case from > to:
	case l.large != nil:
		l.large.rangeOver(from, to, fn)
	default:
		l.small.rangeOver(from, to+1, func(e []byte) bool {
			from++
			return fn(from-1, e)
		})
	}
}

// RangeBack calls fn for all elements from the last to the first until it returns false.
func (l *List) RangeBack(fn func(i int, e []byte) bool) {
	if l.large != nil {
		l.large.rangeBack(fn)
		return
	}
	for i := l.small.count() - 1; i >= 0 && fn(i, l.small.at(i)); i-- {
	}
}

// Trim keeps the elements from..to, both included.
func (l *List) Trim(from, to int) {
	const few = 1024 // undo notes are cheaper than a clone if at most 1/few of the list is removed
	from, to = max(from, 0), min(to, l.Len()-1)
	if from <= to && l.Len()-(to-from+1) <= max(chunkMax, l.Len()/few) {
		l.trim(from, to)
		return
	}
	l.undo.whole(l, func() {
		dropped := 0
		if l.large != nil && from <= to {
			dropped = l.large.dropOutside(from, to)
		}
		l.trim(from-dropped, to-dropped)
	})
}

func (l *List) trim(from, to int) {
	if from > to {
		l.small, l.large = stringBlock{}, nil
		return
	}
	for drop := l.Len() - 1 - to; drop > 0; drop-- {
		l.PopBack()
	}
	for ; from > 0; from-- {
		l.PopFront()
	}
}

func (l *List) takeBack(c *valueChange) {
	pos := int(c.pos)
	switch {
	case c.kind == changeWhole:
		old := l.undo.rare.copies[c.pos].(*List)
		l.small, l.large = old.small, old.large
	case c.kind == changeReplaced:
		l.Set(pos, view(c.a))
	case c.kind == changeInserted && pos == l.Len()-1:
		l.PopBack()
	case c.kind == changeInserted && pos == 0:
		l.PopFront()
	case c.kind == changeInserted:
		l.Remove(pos)
	case pos == l.Len():
		l.PushPopped(view(c.a), false)
	case pos == 0:
		l.PushPopped(view(c.a), true)
	default:
		l.InsertBefore(pos, view(c.a))
	}
}

func (l *List) Kind() Kind { return KindList }

// Clone shares the block, or the chunks, with the original until one of them writes.
func (l *List) Clone() Value {
	if l.large != nil {
		return &List{large: l.large.clone()}
	}
	return &List{small: l.small.copied()}
}

func (l *List) Size() int64 {
	n, bytes := l.small.count(), uint64(l.small.len)
	if l.large != nil {
		n, bytes = l.large.n, l.large.bytes
	}
	if isSmall(n, bytes) {
		return smallSize + int64(bytes)
	}
	return smallSize + largeSize + int64(bytes) + int64(n)*elementSize
}

// Encoding is that of a long list: see CompactLimits.Encoding.
func (l *List) Encoding() string { return "quicklist" }

// staysSmall reports whether the list is still small after b is added (more = 1) or replaces an
// element (more = 0). If not, it converts the list to the large form.
func (l *List) staysSmall(more int, b []byte) bool {
	if l.large != nil {
		return false
	}
	if isSmall(l.small.count()+more, uint64(l.small.len)+blockSize(b)) {
		return true
	}
	large := &chunks{}
	l.small.rangeOver(0, l.small.count(), func(e []byte) bool {
		large.pushBack(string(e))
		return true
	})
	l.small, l.large = stringBlock{}, large
	return false
}
