package keyspace

import (
	"encoding/binary"
	"slices"

	"github.com/redoubtdb/redoubt/fsm/keyspace/dense"
	"github.com/redoubtdb/redoubt/persistence/layout"
)

// Differ is a value that can say which of its elements have changed since it was cloned. A clone
// shares all pages but those that were written to since, so this costs little more than the change.
// Whoever has the clone's elements elsewhere brings them up to date after each call of Since: with
// Drop for each name, and then with Put for each element, in their order. Lists and streams follow
// at the end.
type Differ interface {
	Value
	// Since calls gone with the names of the elements that only old has, and put with those that
	// are new or have another value. It may tell a part of them only: from is 0, or the next that the
	// call before has returned, and next is 0 after the last part. Neither value may change in
	// between. ok is false, and nothing was called, if the two cannot be compared.
	Since(old Value, from int, gone func(name []byte), put func(e Element)) (next int, ok bool)
	// Drop deletes an element, and Put adds one, or gives it another value. false: that makes no
	// sense here, so the value is not the one that Since has compared.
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

// Since implements Differ. Small hashes are not compared. Behind the positions of the fields come
// those of their times.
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
		stays := was != nil && is != nil && was.field == is.field // as a rule: nothing to look up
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

// timesSince calls fn with the fields that expired at another time in old, or in only one of both.
// from and next are as those of Since.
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
// Of a list a name is a run of positions: the first, and how many. Runs go from the last to the
// first, so that no position changes before its turn. Then elements come, from the first to the
// last, each with its position in B.
//
// Of a stream a name is the id of a node, and elements are what Elements gives: nodes that are new
// or have changed, and the head. If a group has come or gone, all groups are gone, which the empty
// name says, and come again. Otherwise what has changed in them is sent. Then a name is an id that
// is not pending any more, and the group's position; or 0-0, the position, a zero byte, and the
// name of a consumer that is gone.

// run is elements of a list that stand where others stood before.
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
	next, r := 0, run{} // next: the chunk of the old list that is due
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
	head := 1 + s.nodes.n // where it stands among the elements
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

// kept gives an element of a stream to somebody who keeps it.
func kept(put func(e Element), e Element) bool {
	e.B = slices.Clone(e.B)
	put(e)
	return true
}

// each calls fn for all things in a list.
func (l *idList[T]) each(fn func(v *T)) {
	for _, c := range l.chunks {
		for i := range c.items {
			fn(&c.items[i])
		}
	}
}

// Parts of a stream that only Since makes, beside those of package layout. Their text is the
// position of a group and, but for the first, the name of a consumer.
const (
	changedGroup    = layout.StreamOwned + 1 + iota // last id, entries read
	changedConsumer                                 // when seen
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
	owners := make([][]byte, len(g.numbered)) // what their elements begin with
	for _, c := range g.consumers {
		owners[c.number] = slices.Concat(place, view(c.Name))
		if was := old.Consumer(view(c.Name)); was == nil || was.seen != c.seen {
			put(Element{A: owners[c.number],
				B: layout.AppendPart(nil, changedConsumer, uint64(c.seen))})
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

// notIn returns what stands in chunks that another list does not share.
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

// dropFromGroup deletes a pending entry, or a consumer if there is more than a position.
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

// putChange takes what has changed in a group.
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
		g.See(c, int64(n[0]))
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

// Put implements Differ. A node may stand between others, and the head say less than the last one
// did.
func (s *Stream) Put(e Element) bool {
	part, n, _, ok := layout.ReadPart(e.B)
	switch {
	case !ok:
		return false
	case part == layout.StreamNode:
		return s.putNode(StreamID{n[0], n[1]}, e.A)
	case part >= changedGroup:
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
