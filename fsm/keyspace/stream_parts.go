package keyspace

import (
	"slices"

	"github.com/redoubtdb/redoubt/fsm/keyspace/dense"
	"github.com/redoubtdb/redoubt/persistence/layout"
)

// The elements of a stream are its parts, as package layout lists them: B has the part and its
// numbers, A is the text.

// noOwner is the consumer of a loaded pending entry until a StreamOwned part assigns it.
const noOwner = 1<<64 - 1

// Count returns the number of parts. While a stream is still taking its parts, pending entries may
// have no consumer yet; a snapshot of a stage writes such a stream.
func (s *Stream) Count() int {
	n := 2 + s.nodes.n
	for _, g := range s.groups {
		n += 2 + g.pending.n
		for _, c := range g.consumers {
			n += 1 + c.pending.n
			if c.active != c.seen {
				n++
			}
		}
	}
	return n
}

// Elements calls fn for the parts from..to-1. Each element is valid only during the call.
func (s *Stream) Elements(from, to int, fn func(e Element) bool) {
	w := &partWriter{skip: from, left: to - from, fn: fn}
	w.put(layout.StreamNodes, nil, uint64(s.nodes.n))
	putAll(w, &s.nodes, func(n *streamNode) {
		w.put(layout.StreamNode, n.data, n.first.Ms, n.first.Seq)
	})
	w.put(layout.StreamHead, nil, uint64(s.n), s.last.Ms, s.last.Seq, s.first.Ms, s.first.Seq,
		s.maxDeleted.Ms, s.maxDeleted.Seq, s.added, uint64(len(s.groups)))
	for _, g := range s.groups {
		if w.left <= 0 {
			return
		}
		g.parts(w)
	}
	for i, g := range s.groups {
		for _, c := range g.consumers {
			if w.left <= 0 {
				return
			}
			if c.active != c.seen {
				w.put(layout.StreamActive, view(c.Name), uint64(c.active), uint64(i))
			}
		}
	}
}

func (g *StreamGroup) parts(w *partWriter) {
	w.put(layout.StreamGroup, view(g.Name), g.last.Ms, g.last.Seq, uint64(g.read), uint64(g.pending.n))
	putAll(w, &g.pending, func(p *Pending) {
		w.put(layout.StreamPending, nil, p.ID.Ms, p.ID.Seq, uint64(p.Delivered), p.Count)
	})
	w.put(layout.StreamConsumers, nil, uint64(len(g.consumers)))
	for _, c := range g.consumers {
		if w.left <= 0 {
			return
		}
		w.put(layout.StreamConsumer, view(c.Name), uint64(c.seen), uint64(c.pending.n))
		putAll(w, &c.pending, func(id *StreamID) { w.put(layout.StreamOwned, nil, id.Ms, id.Seq) })
	}
}

// partWriter gives parts to fn, from a position on and for as long as they are wanted.
type partWriter struct {
	skip, left int
	fn         func(e Element) bool
	buf        [layout.StreamPartBytes]byte
}

func (w *partWriter) put(part layout.StreamPart, text []byte, numbers ...uint64) {
	switch {
	case w.skip > 0:
		w.skip--
		return
	case w.left <= 0:
		return
	}
	b := layout.AppendPart(w.buf[:0], part, numbers...)
	if w.left--; !w.fn(Element{A: text, B: b}) {
		w.left = 0
	}
}

// putAll puts a part for each item in a list, and goes quickly over those that are skipped.
func putAll[T identified](w *partWriter, l *idList[T], put func(v *T)) {
	if w.skip >= l.n {
		w.skip -= l.n
		return
	}
	p := l.skip(w.skip)
	for w.skip = 0; w.left > 0 && l.at(p) != nil; p = l.next(p) {
		put(l.at(p))
	}
}

// Take appends a part. It returns false if the part is out of place or corrupt.
func (s *Stream) Take(e Element) bool {
	part, n, _, ok := layout.ReadPart(e.B)
	if !ok {
		return false
	}
	id := StreamID{n[0], n[1]}
	switch part {
	case layout.StreamNodes:
		return s.nodes.n == 0 && s.added == 0 && len(s.groups) == 0
	case layout.StreamNode:
		return s.takeNode(id, e.A)
	case layout.StreamHead:
		return s.takeHead(&n)
	case layout.StreamGroup:
		return s.takeGroup(e.A, id, int64(n[2]))
	case layout.StreamActive:
		return s.takeActive(n[1], e.A, int64(n[0]))
	}
	if len(s.groups) == 0 {
		return false
	}
	g := s.groups[len(s.groups)-1]
	switch part {
	case layout.StreamPending:
		_, twice := g.putPending(Pending{id, int64(n[2]), n[3], noOwner})
		return !twice
	case layout.StreamConsumers:
		return len(g.consumers) == 0
	case layout.StreamConsumer:
		return g.AddConsumer(e.A, int64(n[0])) == g.lastConsumer()
	case layout.StreamOwned:
		return g.takeOwned(id)
	}
	return false
}

// ConvertStreamTime returns a part of a stream with convert applied to its time: when a pending
// entry was delivered, or a consumer was seen or active. It does not write to e.B.
func ConvertStreamTime(e Element, convert func(ms int64) int64) Element {
	part, n, count, _ := layout.ReadPart(e.B)
	switch part {
	case layout.StreamPending, changedPending:
		n[2] = uint64(convert(int64(n[2])))
	case layout.StreamConsumer, changedConsumer:
		n[0] = uint64(convert(int64(n[0])))
	case layout.StreamActive:
		if int64(n[0]) != NeverActive {
			n[0] = uint64(convert(int64(n[0])))
		}
	default:
		return e
	}
	e.B = layout.AppendPart(make([]byte, 0, len(e.B)), part, n[:count]...)
	return e
}

// foreignNodeBytes is the longest imported node that TakeForeign does not split.
const foreignNodeBytes = 4 * nodeBytes

// keptLeadingNodes is how many of an imported stream's first nodes are kept even if they have no
// live entry. Trimming may leave such a node at the beginning, and XINFO and DUMP show it.
const keptLeadingNodes = 64

// mostAdded bounds the entries-added counter of an imported stream; XSETID allows two thirds of it.
// A higher counter could overflow and fall below the stream's length. Our own streams go on
// counting from there, so Take has no such limit.
const mostAdded = 3 << 62

// TakeForeign is Take for an imported stream, as from RESTORE. Lookups walk a node from its start,
// so it splits a long node into nodes of the size that Add makes. Each of these repeats the field
// names, so together they may be far larger. more is the number of extra bytes; TakeForeign fails
// if that exceeds room. It drops nodes without live entries, but see keptLeadingNodes.
func (s *Stream) TakeForeign(e Element, room int) (more int, ok bool) {
	part, n, _, ok := layout.ReadPart(e.B)
	switch {
	case part == layout.StreamHead && n[7] > mostAdded:
		return 0, false
	case !ok || part != layout.StreamNode:
		return 0, s.Take(e)
	case len(e.A) <= foreignNodeBytes:
		return 0, s.takeForeignNode(StreamID{n[0], n[1]}, e.A)
	}
	node := streamNode{first: StreamID{n[0], n[1]}, data: e.A}
	if _, _, ok := soundNode(node.first, node.data, s.last); !ok {
		return 0, false
	}
	var entry StreamEntry
	uncut := s.bytes + int64(len(e.A))
	for entry.enter(&node, false); more <= room && entry.next(); {
		if entry.deleted() {
			continue
		}
		var pairs [][]byte
		entry.Each(func(field, value []byte) {
			pairs = append(pairs, slices.Clone(field), slices.Clone(value))
		})
		s.Add(entry.ID, pairs, NodeLimits{})
		more = int(max(s.bytes-uncut, 0))
	}
	return more, more <= room
}

func (s *Stream) takeForeignNode(first StreamID, data []byte) bool {
	ok := s.takeNode(first, data)
	if ok && s.nodes.n > keptLeadingNodes && s.nodes.get(first).empty() {
		s.removeNode(first)
	}
	return ok
}

// StreamCheck finds what is wrong with a stream's entries, as Take would, and keeps none of them.
type StreamCheck struct {
	first, last StreamID // of the latest node, and of the latest entry that is not deleted
	n           uint64
}

// Take looks at the next part.
func (c *StreamCheck) Take(e Element) bool {
	part, n, _, ok := layout.ReadPart(e.B)
	id := StreamID{n[0], n[1]}
	switch {
	case ok && part == layout.StreamNode:
		live, top, sound := soundNode(id, e.A, c.last)
		ok = sound && id.Compare(c.first) > 0
		c.first, c.last, c.n = id, top, c.n+uint64(live)
	case ok && part == layout.StreamHead:
		ok = soundHead(&n, c.n, c.last)
	}
	return ok
}

// soundHead reports whether a stream's head is consistent with its number of entries and highest
// id.
func soundHead(n *[layout.StreamNumbers]uint64, entries uint64, top StreamID) bool {
	last := StreamID{n[1], n[2]}
	return n[0] == entries && last.Compare(top) >= 0
}

// takeNode adds a node.
func (s *Stream) takeNode(first StreamID, data []byte) bool {
	live, top, ok := soundNode(first, data, s.last)
	if last := s.nodes.at(s.nodes.last()); !ok || last != nil && first.Compare(last.first) <= 0 {
		return false
	}
	s.putWhole(first, data, live, top)
	return true
}

// putWhole adds a node that has live undeleted entries, possibly none, with ids up to top. It also
// updates the stream's head from the node, so that a stream whose head part has not arrived yet is
// unchanged by writing and loading a snapshot.
func (s *Stream) putWhole(first StreamID, data []byte, live int, top StreamID) {
	last := maxID(first, top)
	node := streamNode{first, last, dense.Resized(data, len(data)), s.nodes.gen}
	if _, deleted := node.counts(); deleted > 0 {
		node.last = node.highest()
	}
	s.nodes.put(node)
	s.n, s.bytes = s.n+live, s.bytes+int64(len(data))
	s.last, s.added = maxID(s.last, last), max(s.added, uint64(s.n))
	if live > 0 && (s.n == live || first.Compare(s.first) < 0) {
		s.findFirst(StreamID{})
	}
}

func (s *Stream) takeHead(n *[layout.StreamNumbers]uint64) bool {
	if top, _ := s.Top(); !soundHead(n, uint64(s.n), top) {
		return false
	}
	s.findFirst(StreamID{})
	s.SetLast(StreamID{n[1], n[2]}, max(n[0], n[7]), StreamID{n[5], n[6]})
	return true
}

// takeGroup adds a group. Names come in order, as those of consumers do.
func (s *Stream) takeGroup(name []byte, last StreamID, read int64) bool {
	if read < ReadUnknown {
		read = s.position(last)
	}
	return s.AddGroup(name, last, read) && s.groups[len(s.groups)-1].Name == string(name)
}

// takeActive sets the active time of a consumer of the group at a position.
func (s *Stream) takeActive(group uint64, name []byte, at int64) bool {
	if group >= uint64(len(s.groups)) {
		return false
	}
	g := s.groups[group]
	c := g.Consumer(name)
	if c != nil {
		g.SetTimes(c, c.seen, at)
	}
	return c != nil
}

func (g *StreamGroup) lastConsumer() *StreamConsumer {
	if len(g.consumers) == 0 {
		return nil
	}
	return g.consumers[len(g.consumers)-1]
}

// takeOwned gives a pending entry to the last consumer.
func (g *StreamGroup) takeOwned(id StreamID) bool {
	c := g.lastConsumer()
	p, ok := g.pending.seek(id)
	if c == nil || !ok || g.pending.at(p).consumer != noOwner {
		return false
	}
	g.pending.own(p).consumer = c.number
	c.pending.put(id)
	return true
}

// soundNode reports whether a node has the layout described at streamNode, with ascending ids
// greater than above. It returns the number of undeleted entries and the highest of their ids.
func soundNode(first StreamID, data []byte, above StreamID) (live int, top StreamID, ok bool) {
	if !soundPack(data) {
		return 0, top, false
	}
	r := packReader{data: data, at: packHead}
	entries, deleted, fields := r.number(), r.number(), r.number()
	r.skip(fields)
	end := r.number()
	r.bad = r.bad || end != 0 || entries < 0 || entries+deleted <= 0 || first.Compare(above) <= 0
	for top = above; r.at < len(data)-1 && !r.bad; {
		flags := r.number()
		id := StreamID{first.Ms + uint64(r.number()), first.Seq + uint64(r.number())}
		parts, n := int64(entryHeadParts), fields
		if flags&entrySameFields == 0 {
			n = r.number()
			r.skip(n) // fields and values: twice as many
			parts += 1 + n
		}
		r.skip(n)
		elements := r.number()
		r.bad = r.bad || elements != parts+n || flags&^(entryDeleted|entrySameFields) != 0
		if flags&entryDeleted != 0 {
			deleted--
			continue
		}
		r.bad = r.bad || id.Compare(top) <= 0 || id.Compare(first) < 0
		live, top = live+1, id
	}
	return live, top, !r.bad && deleted == 0 && int64(live) == entries
}

// packReader reads a well-formed listpack whose elements may not have the expected types or count.
type packReader struct {
	data []byte
	at   int
	bad  bool
}

// number reads a number, which must have its shortest form, so that it can be changed and changed
// back.
func (r *packReader) number() (n int64) {
	if r.bad = r.bad || r.at >= len(r.data)-1; r.bad {
		return 0
	}
	from := r.at
	if _, head := measure(r.data, from); head != 0 {
		r.bad = true
		return 0
	}
	n, r.at = numberAt(r.data, from)
	var buf [16]byte
	r.bad = string(appendNumber(buf[:0], n)) != string(r.data[from:r.at])
	return n
}

func (r *packReader) skip(elements int64) {
	r.bad = r.bad || elements < 0 || elements > int64(len(r.data))
	for ; elements > 0 && !r.bad; elements-- {
		if r.bad = r.at >= len(r.data)-1; !r.bad {
			r.at = behind(r.data, r.at)
		}
	}
}
