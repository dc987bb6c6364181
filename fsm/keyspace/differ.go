package keyspace

import (
	"encoding/binary"
	"slices"

	"github.com/redoubtdb/redoubt/fsm/keyspace/dense"
	"github.com/redoubtdb/redoubt/persistence/layout"
)

// Differ is a value that can say which of its elements have changed since it was cloned. A clone
// shares all pages but those that were written to since, so this costs little more than the change.
// To update a remote copy of the clone after a call of Since, call Drop for each name and then Put
// for each element, in order. Lists and streams are described further down.
type Differ interface {
	Value
	// Since calls gone with the names of the elements that only old has, and put with those that
	// are new or have another value. It may tell a part of them only: from is 0, or the next that the
	// call before has returned, and next is 0 after the last part. Neither value may change in
	// between. ok is false, and nothing was called, if the two cannot be compared.
	Since(old Value, from int, gone func(name []byte), put func(e Element)) (next int, ok bool)
	// Drop deletes an element, and Put adds or updates one. They return false if the change does
	// not apply, which means that this is not a copy of the value that Since has compared.
	Drop(name []byte) bool
	Put(e Element) bool
}

var (
	_ Differ = (*Hash)(nil)
	_ Differ = (*Set)(nil)
	_ Differ = (*ZSet)(nil)
	_ Differ = (*List)(nil)
	_ Differ = (*Stream)(nil)
)

// Since implements Differ. Small hashes are not compared. The cursor (from, next) covers the fields
// first, then their expiry times.
func (h *Hash) Since(old Value, from int, gone func([]byte), put func(Element)) (int, bool) {
	o, ok := old.(*Hash)
	if !ok || o.large == nil || h.large == nil {
		return 0, false
	}
	isNew := func(p *pair) bool {
		at := o.find(view(p.field))
		return at < 0 || o.large.dense.At(at).value != p.value
	}
	send := func(p *pair) {
		put(Element{A: view(p.field), B: view(p.value), Expire: h.ExpireAt(view(p.field))})
	}
	next := dense.Differences(&o.large.dense, &h.large.dense, from, func(was, is *pair) {
		stays := was != nil && is != nil && was.field == is.field // the usual case; saves lookups
		if was != nil && !stays && h.find(view(was.field)) < 0 {
			gone(view(was.field))
		}
		if stays || is != nil && isNew(is) {
			send(is)
		}
	})
	if next != 0 {
		return next, true
	}
	fields := max(o.Len(), h.Len())
	next = h.timesSince(o, max(from-fields, 0), func(field []byte) {
		if at := h.find(field); at >= 0 && !isNew(h.large.dense.At(at)) { // others were sent above
			send(h.large.dense.At(at))
		}
	})
	if next == 0 {
		return 0, true
	}
	return fields + next, true
}

// timesSince calls fn with the fields whose expiry was added, removed or changed since old. from
// and next are as in Since.
func (h *Hash) timesSince(old *Hash, from int, fn func(field []byte)) (next int) {
	was, is := old.times(), h.times()
	if next, ok := is.Since(was, from, fn, func(e Element) { fn(e.A) }); ok {
		return next
	}
	was.Range(0, was.Len(), func(field []byte, at float64) bool {
		if now, ok := is.Score(field); !ok || now != at {
			fn(field)
		}
		return true
	})
	is.Range(0, is.Len(), func(field []byte, _ float64) bool {
		if _, ok := was.Score(field); !ok {
			fn(field)
		}
		return true
	})
	return 0
}

// times returns when fields expire.
func (h *Hash) times() *ZSet {
	if h.Timed() {
		return h.more.times
	}
	return NewZSet()
}

// Put implements Differ.
func (h *Hash) Put(e Element) bool {
	h.Set(e.A, e.B)
	h.SetExpire(e.A, e.Expire)
	return true
}

// Drop implements Differ.
func (h *Hash) Drop(name []byte) bool {
	h.Delete(name)
	return true
}

// Since implements Differ. Small sets are not compared.
func (s *Set) Since(old Value, from int, gone func([]byte), put func(Element)) (int, bool) {
	o, ok := old.(*Set)
	if !ok || o.large() == nil || s.large() == nil {
		return 0, false
	}
	return dense.Differences(&o.large().dense, &s.large().dense, from, func(was, is *string) {
		if was != nil && s.find(view(*was)) < 0 {
			gone(view(*was))
		}
		if is != nil && o.find(view(*is)) < 0 {
			put(Element{A: view(*is)})
		}
	}), true
}

// Put implements Differ.
func (s *Set) Put(e Element) bool {
	s.Add(e.A)
	return true
}

// Drop implements Differ.
func (s *Set) Drop(name []byte) bool {
	s.Remove(name)
	return true
}

// Since implements Differ. Small sorted sets are not compared.
func (z *ZSet) Since(old Value, from int, gone func([]byte), put func(Element)) (int, bool) {
	o, ok := old.(*ZSet)
	if !ok || o.large == nil || z.large == nil {
		return 0, false
	}
	return dense.Differences(&o.large.dense, &z.large.dense, from, func(was, is *scored) {
		if was != nil && z.large.find(view(was.member)) < 0 {
			gone(view(was.member))
		}
		if is == nil {
			return
		}
		if at := o.large.find(view(is.member)); at < 0 || o.large.dense.At(at).score != is.score {
			put(Element{A: view(is.member), Score: is.score})
		}
	}), true
}

// Put implements Differ.
func (z *ZSet) Put(e Element) bool {
	z.Set(e.A, e.Score)
	return true
}

// Drop implements Differ.
func (z *ZSet) Drop(name []byte) bool {
	z.Remove(name)
	return true
}

// Lists and streams as Differ. Their elements have an order, and no names of their own, so Since
// tells all in one call.
//
// For a list, a name is a range of positions: start and length. Ranges are reported from last to
// first, so that dropping one does not shift those still to come. The elements follow from first to
// last, each with its position in B.
//
// For a stream, a name is the id of a node, and elements are as Elements gives them: new or changed
// nodes, and the head. If a consumer group was created or deleted, the empty name drops all groups
// and they are sent again. Otherwise only their changes are sent, with two more forms of name: an
// id that is no longer pending, and the group's position; or 0-0, the position, a zero byte, and
// the name of a deleted consumer.

// run is a range of a list in which the elements was have been replaced by the elements is.
type run struct {
	from, at int // position of the first one in the old list, and in the new one
	was, is  []string
}

// trim leaves out what is the same at both ends.
func (r *run) trim() {
	for len(r.was) > 0 && len(r.is) > 0 && r.was[0] == r.is[0] {
		r.was, r.is = r.was[1:], r.is[1:]
		r.from, r.at = r.from+1, r.at+1
	}
	for len(r.was) > 0 && len(r.is) > 0 && r.was[len(r.was)-1] == r.is[len(r.is)-1] {
		r.was, r.is = r.was[:len(r.was)-1], r.is[:len(r.is)-1]
	}
}

// since returns the runs in which a list differs from its clone. Chunks that both share stand in
// the same order in both.
func (l *chunks) since(old *chunks) (runs []run) {
	was := old.all()
	place := make(map[*chunk]int, len(was))
	for i, c := range was {
		place[c] = i
	}
	next, r := 0, run{} // next: the first chunk of the old list not yet handled
	leave := func(until int) {
		for ; next < until; next++ {
			r.was = append(r.was, was[next].items()...)
		}
		from, at := r.from+len(r.was), r.at+len(r.is)
		if r.trim(); len(r.was)+len(r.is) > 0 {
			runs = append(runs, r)
		}
		r = run{from: from, at: at}
	}
	for _, c := range l.all() {
		if i, shared := place[c]; shared && i >= next {
			leave(i)
			next++
			r.from, r.at = r.from+c.len(), r.at+c.len()
			continue
		}
		r.is = append(r.is, c.items()...)
	}
	leave(len(was))
	return runs
}

const positionBytes = 8

func appendPosition(b []byte, n int) []byte { return binary.BigEndian.AppendUint64(b, uint64(n)) }

// position reads a number up to limit that appendPosition has written.
func position(b []byte, limit int) (n int, ok bool) {
	if len(b) != positionBytes {
		return 0, false
	}
	at := binary.BigEndian.Uint64(b)
	return int(at), at <= uint64(limit)
}

// Since implements Differ. Small lists are not compared.
func (l *List) Since(old Value, _ int, gone func([]byte), put func(Element)) (int, bool) {
	o, ok := old.(*List)
	if !ok || o.large == nil || l.large == nil {
		return 0, false
	}
	runs := l.large.since(o.large)
	for _, r := range slices.Backward(runs) {
		if len(r.was) > 0 {
			gone(appendPosition(appendPosition(nil, r.from), len(r.was)))
		}
	}
	for _, r := range runs {
		for i, e := range r.is {
			put(Element{A: view(e), B: appendPosition(nil, r.at+i)})
		}
	}
	return 0, true
}

// Drop implements Differ.
func (l *List) Drop(name []byte) bool {
	if len(name) != 2*positionBytes {
		return false
	}
	from, ok1 := position(name[:positionBytes], l.Len())
	n, ok2 := position(name[positionBytes:], l.Len()-from)
	switch {
	case !ok1 || !ok2:
		return false
	case from == 0:
		for range n {
			l.PopFront()
		}
	case from+n == l.Len():
		for range n {
			l.PopBack()
		}
	default:
		at := make([]int, 0, n)
		for i := from + n - 1; i >= from; i-- {
			at = append(at, i)
		}
		l.Remove(at...)
	}
	return true
}

// Put implements Differ.
func (l *List) Put(e Element) bool {
	at, ok := position(e.B, l.Len())
	switch {
	case !ok:
		return false
	case at == l.Len():
		l.PushBack(e.A)
	case at == 0:
		l.PushFront(e.A)
	default:
		l.InsertBefore(at, e.A)
	}
	return true
}

// Since implements Differ.
func (s *Stream) Since(old Value, _ int, gone func([]byte), put func(Element)) (int, bool) {
	o, ok := old.(*Stream)
	if !ok {
		return 0, false
	}
	head := 1 + s.nodes.n // the head's position among the elements
	end := head + 1
	if slices.EqualFunc(o.groups, s.groups, (*StreamGroup).sameName) {
		for i, g := range s.groups {
			g.since(o.groups[i], i, gone, put)
		}
	} else {
		gone(nil)
		end = s.Count()
	}
	o.nodes.each(func(n *streamNode) {
		if s.nodes.get(n.first) == nil {
			gone(appendID(nil, n.first))
		}
	})
	i := 0
	s.nodes.each(func(n *streamNode) {
		i++
		was := o.nodes.get(n.first)
		if was == nil || len(was.data) != len(n.data) || &was.data[0] != &n.data[0] {
			s.Elements(i, i+1, func(e Element) bool { return kept(put, e) })
		}
	})
	s.Elements(head, end, func(e Element) bool { return kept(put, e) })
	return 0, true
}

// kept calls put with an element that put may retain. It copies B, which Stream.Elements reuses.
func kept(put func(e Element), e Element) bool {
	e.B = slices.Clone(e.B)
	put(e)
	return true
}

// each calls fn for all items in a list.
func (l *idList[T]) each(fn func(v *T)) {
	for _, c := range l.chunks {
		for i := range c.items {
			fn(&c.items[i])
		}
	}
}

// Parts of a stream that only Since makes, in addition to those of package layout. Their text is
// the position of a group, followed by a consumer's name except in changedGroup.
const (
	changedGroup    = layout.StreamOwned + 1 + iota // last id, entries read
	changedConsumer                                 // when seen: the active time too, so far
	changedPending                                  // id, when delivered, how often
)

func (g *StreamGroup) sameName(o *StreamGroup) bool { return g.Name == o.Name }

// since is Stream.Since for the group at a position, which old is a clone of.
func (g *StreamGroup) since(old *StreamGroup, at int, gone func([]byte), put func(Element)) {
	place := appendPosition(nil, at)
	for _, p := range old.pending.notIn(&g.pending) {
		if g.pending.get(p.ID) == nil {
			gone(append(appendID(nil, p.ID), place...))
		}
	}
	for _, c := range old.consumers {
		if g.Consumer(view(c.Name)) == nil {
			gone(slices.Concat(appendID(nil, StreamID{}), place, []byte{0}, view(c.Name)))
		}
	}
	if g.last != old.last || g.read != old.read {
		put(Element{A: place,
			B: layout.AppendPart(nil, changedGroup, g.last.Ms, g.last.Seq, uint64(g.read))})
	}
	owners := make(map[uint64][]byte, len(g.consumers)) // Element.A for each consumer, by number
	for _, c := range g.consumers {
		owners[c.number] = slices.Concat(place, view(c.Name))
		was := old.Consumer(view(c.Name))
		if was != nil && was.seen == c.seen && was.active == c.active {
			continue
		}
		put(Element{A: owners[c.number], B: layout.AppendPart(nil, changedConsumer, uint64(c.seen))})
		if c.active != c.seen {
			put(Element{A: view(c.Name),
				B: layout.AppendPart(nil, layout.StreamActive, uint64(c.active), uint64(at))})
		}
	}
	for _, p := range g.pending.notIn(&old.pending) {
		was, ok := old.Pending(p.ID)
		if !ok || was != p || old.Owner(was).Name != g.Owner(p).Name {
			put(Element{A: owners[p.consumer], B: layout.AppendPart(nil, changedPending,
				p.ID.Ms, p.ID.Seq, uint64(p.Delivered), p.Count)})
		}
	}
}

// notIn returns the items of the chunks that l does not share with other.
func (l *idList[T]) notIn(other *idList[T]) (all []T) {
	shared := make(map[*idChunk[T]]bool, len(other.chunks))
	for _, c := range other.chunks {
		shared[c] = true
	}
	for _, c := range l.chunks {
		if !shared[c] {
			all = append(all, c.items...)
		}
	}
	return all
}

// groupAt returns the group whose position a text begins with, nil if there is none, and the rest.
func (s *Stream) groupAt(text []byte) (g *StreamGroup, rest []byte) {
	i, ok := position(text[:min(len(text), positionBytes)], len(s.groups))
	if !ok || i == len(s.groups) {
		return nil, nil
	}
	return s.groups[i], text[positionBytes:]
}

// dropFromGroup deletes a pending entry, or a consumer if text has a name after the group's
// position.
func (s *Stream) dropFromGroup(id StreamID, text []byte) bool {
	g, consumer := s.groupAt(text)
	switch {
	case g == nil:
		return false
	case len(consumer) == 0:
		return g.Acknowledge(id)
	}
	c := g.Consumer(consumer[1:])
	if c != nil {
		g.RemoveConsumer(c)
	}
	return c != nil
}

// putChange applies a changedGroup, changedConsumer or changedPending part.
func (s *Stream) putChange(
	part layout.StreamPart, text []byte, n *[layout.StreamNumbers]uint64,
) bool {
	g, name := s.groupAt(text)
	if g == nil {
		return false
	}
	id, c := StreamID{n[0], n[1]}, g.Consumer(name)
	switch {
	case part == changedGroup:
		g.SetLast(id, int64(n[2]))
	case part == changedConsumer && c == nil:
		g.AddConsumer(name, int64(n[0]))
	case part == changedConsumer:
		g.SetTimes(c, int64(n[0]), int64(n[0]))
	case part == changedPending && c != nil:
		g.Deliver(c, Pending{ID: id, Delivered: int64(n[2]), Count: n[3]})
	default:
		return false
	}
	return true
}

func appendID(b []byte, id StreamID) []byte {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(b, id.Ms), id.Seq)
}

// Drop implements Differ.
func (s *Stream) Drop(name []byte) bool {
	if len(name) == 0 {
		for len(s.groups) > 0 {
			s.RemoveGroup(view(s.groups[len(s.groups)-1].Name))
		}
		return true
	}
	if len(name) < idBytes {
		return false
	}
	id := StreamID{binary.BigEndian.Uint64(name), binary.BigEndian.Uint64(name[idBytes/2:])}
	switch {
	case len(name) > idBytes:
		return s.dropFromGroup(id, name[idBytes:])
	case s.nodes.get(id) == nil:
		return false
	}
	s.removeNode(id)
	return true
}

// Put implements Differ. A node may be inserted between others, and a head may lower the values
// that the previous head has set.
func (s *Stream) Put(e Element) bool {
	part, n, _, ok := layout.ReadPart(e.B)
	switch {
	case !ok:
		return false
	case part == layout.StreamNode:
		return s.putNode(StreamID{n[0], n[1]}, e.A)
	case part >= changedGroup && part <= changedPending:
		return s.putChange(part, e.A, &n)
	}
	return s.Take(e)
}

func (s *Stream) putNode(first StreamID, data []byte) bool {
	live, top, ok := soundNode(first, data, StreamID{})
	if !ok {
		return false
	}
	if s.nodes.get(first) != nil {
		s.removeNode(first)
	}
	s.putWhole(first, data, live, top)
	return true
}
