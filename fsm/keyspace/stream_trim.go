package keyspace

// Trimming says which of a stream's oldest entries to remove: those in excess of MaxLen, or those
// with ids below MinID.
type Trimming struct {
	ByID   bool
	MaxLen uint64
	MinID  StreamID
	Rough  bool  // remove only whole nodes
	Limit  int64 // maximum entries to remove; 0: no limit
	Refs   References
}

// References says what happens to the pending entries of consumer groups that refer to an entry
// which shall be deleted.
type References uint8

const (
	KeepReferences References = iota // they stay
	DropReferences                   // they go too
	OnlyUnneeded                     // the entry stays as long as a group has not acknowledged it
)

// Trim removes entries from the beginning and returns how many. Whole nodes go at once, unless
// pending entries matter. With OnlyUnneeded it does not look at the entries that a group has yet to
// read: there may be millions while consumers are down, and each XADD may trim.
// looked counts the groups and pending entries that it has examined; walked: see Stream.
func (s *Stream) Trim(t *Trimming) (removed int64, looked, walked int) {
	refs := referrers{groups: s.groups, read: LastStreamID(), keep: t.Refs == OnlyUnneeded}
	if refs.keep {
		refs.read = s.readByAll()
	}
	removed, walked = s.trim(t, &refs)
	if refs.keep || refs.begun {
		looked = len(s.groups) + refs.looked
	}
	return removed, looked, walked
}

func (s *Stream) trim(t *Trimming, refs *referrers) (removed int64, walked int) {
	var e StreamEntry
	for at := (idPlace{}); ; {
		node := s.nodes.at(at)
		if node == nil || node.first.Compare(refs.read) > 0 || !t.ByID && uint64(s.n) <= t.MaxLen {
			return removed, e.walked
		}
		first := node.first
		live, _ := node.counts()
		if t.Limit > 0 && removed+live > t.Limit {
			return removed, e.walked
		}
		whole, quick := t.whole(&e, node, uint64(s.n), live), t.Refs == KeepReferences
		if !whole && (quick && t.Rough || node.single()) {
			return removed, e.walked
		}
		quick = quick || whole && live > 1 && s.unreferenced(at, refs)
		marked := int64(0)
		stays := node.single() && refs.need(node.last) // known without a walk over a wide entry
		if (!whole || !quick) && !stays {
			e.enter(node, false)
			marked = s.trimNode(&e, t, refs)
			removed += marked
		}
		switch {
		case !whole: // all later nodes stay too
			return removed, e.walked
		case quick || marked == live:
			removed += live - marked
			s.removeNode(first)
			at, _ = s.nodes.seek(first) // the removal has invalidated at
		default:
			at = s.nodes.next(at)
		}
	}
}

// unreferenced reports whether the node at a place ends before refs.read and has no pending entry.
// It takes the start of the next node for its end, which is the same on all members, and so is
// false for the last node.
func (s *Stream) unreferenced(at idPlace, refs *referrers) bool {
	next := s.nodes.at(s.nodes.next(at))
	if next == nil || next.first.Compare(refs.read) > 0 {
		return false
	}
	last, _ := next.first.Previous()
	return refs.find(s.nodes.at(at).first, last) == nil
}

// whole reports whether all entries of a node are to be trimmed from a stream of n entries. It may
// move e.
func (t *Trimming) whole(e *StreamEntry, node *streamNode, n uint64, live int64) bool {
	if !t.ByID {
		return n-uint64(live) >= t.MaxLen
	}
	if node.single() {
		return node.last.Compare(t.MinID) < 0
	}
	e.enter(node, true)
	return e.previous() && e.ID.Compare(t.MinID) < 0
}

// done reports whether trimming stops at e, in a stream of n entries.
func (t *Trimming) done(e *StreamEntry, n uint64) bool {
	if t.ByID {
		return e.ID.Compare(t.MinID) >= 0
	}
	return n <= t.MaxLen
}

// trimNode marks the first entries of e's node as deleted, except those that are needed. It does
// not remove the node, even if no live entry is left. e must have just entered the node.
func (s *Stream) trimNode(e *StreamEntry, t *Trimming, refs *referrers) (removed int64) {
	for e.next() && !t.done(e, uint64(s.n)) {
		if e.deleted() || refs.need(e.ID) {
			continue
		}
		if t.Refs == DropReferences {
			refs.forget(e.ID)
		}
		s.mark(e)
		removed++
	}
	if removed > 0 && e.node.first.Compare(s.first) <= 0 {
		s.findFirst(s.first)
	}
	return removed
}

// referrers finds the groups in which the entries of one trimming are pending. The ids that it is
// asked about must not descend. Its work grows with the sum of groups, entries and pending entries,
// not with a product of them.
//
// A group that lacks an id is not asked again before its next pending entry. A group that has the
// id stays on top of the heap, and the others are not asked: the oldest entries may be pending in
// all groups for long, and each XADD may trim.
type referrers struct {
	groups []*StreamGroup
	keep   bool     // OnlyUnneeded
	read   StreamID // entries above it stay
	looked int

	begun  bool       // lowest is set
	lowest StreamID   // of all pending ids; most trimmings end below it, and need no heap
	heap   []referrer // the lowest from is on top; nil until it is needed
}

// referrer is a group that need not be asked about ids below from.
type referrer struct {
	group *StreamGroup
	from  StreamID
	near  idPlace // where the last search of its pending entries has ended
}

// find returns a group that has one of the ids from..to pending, nil if there is none.
func (r *referrers) find(from, to StreamID) *StreamGroup {
	if !r.begun {
		r.begun, r.lowest = true, lowestPending(r.groups)
	}
	if to.Compare(r.lowest) < 0 {
		return nil
	}
	if r.heap == nil {
		r.fill()
	}
	for ; len(r.heap) > 0 && r.heap[0].from.Compare(to) <= 0; r.looked++ {
		top := &r.heap[0]
		top.near = top.group.pending.seekNear(top.near, from)
		switch p := top.group.pending.at(top.near); {
		case p == nil:
			last := len(r.heap) - 1
			*top, r.heap = r.heap[last], r.heap[:last]
		case p.ID.Compare(to) <= 0:
			return top.group
		default:
			top.from = p.ID
		}
		r.sink(0)
	}
	return nil
}

// lowestPending returns the lowest id that is pending in any group, LastStreamID if there is none.
func lowestPending(groups []*StreamGroup) StreamID {
	id := LastStreamID()
	for _, g := range groups {
		if p := g.pending.at(idPlace{}); p != nil && p.ID.Compare(id) < 0 {
			id = p.ID
		}
	}
	return id
}

// fill puts the groups into the heap by their first pending entries.
func (r *referrers) fill() {
	r.heap = make([]referrer, 0, len(r.groups))
	for _, g := range r.groups {
		if p := g.pending.at(idPlace{}); p != nil {
			r.heap = append(r.heap, referrer{group: g, from: p.ID})
		}
	}
	for at := len(r.heap)/2 - 1; at >= 0; at-- {
		r.sink(at)
	}
}

// need reports whether an entry has to stay for the sake of a group.
func (r *referrers) need(id StreamID) bool {
	if !r.keep || id.Compare(r.read) <= 0 && r.find(id, id) == nil {
		return false
	}
	r.looked++
	return true
}

// forget is Stream.Forget, but asks only the groups that may have the id pending.
func (r *referrers) forget(id StreamID) {
	for g := r.find(id, id); g != nil; g = r.find(id, id) {
		g.Acknowledge(id)
	}
}

// sink moves an item of the heap down to its place. With container/heap each XADD that trims would
// allocate.
func (r *referrers) sink(at int) {
	h := r.heap
	for child := 2*at + 1; child < len(h); at, child = child, 2*child+1 {
		if child+1 < len(h) && h[child+1].from.Compare(h[child].from) < 0 {
			child++
		}
		if h[at].from.Compare(h[child].from) <= 0 {
			return
		}
		h[at], h[child] = h[child], h[at]
	}
}
