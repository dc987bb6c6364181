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
	last, needed := LastStreamID(), func(StreamID) bool { return false } // trimming stops at last
	if t.Refs == OnlyUnneeded {
		last, needed = s.readByAll(), s.neededInOrder(&looked)
		looked = len(s.groups)
	}
	var e StreamEntry
	for at := (idPlace{}); ; {
		node := s.nodes.at(at)
		if node == nil || node.first.Compare(last) > 0 || !t.ByID && uint64(s.n) <= t.MaxLen {
			return removed, looked, e.walked
		}
		first := node.first
		live, _ := node.counts()
		if t.Limit > 0 && removed+live > t.Limit {
			return removed, looked, e.walked
		}
		whole, quick := t.whole(&e, node, uint64(s.n), live), t.Refs == KeepReferences
		if !whole && (quick && t.Rough || node.single()) {
			return removed, looked, e.walked
		}
		quick = quick || whole && live > 1 && s.unreferenced(at, last, &looked)
		marked := int64(0)
		stays := node.single() && needed(node.last) // known without a walk over a wide entry
		if (!whole || !quick) && !stays {
			e.enter(node, false)
			marked = s.trimNode(&e, t, needed)
			removed += marked
		}
		switch {
		case !whole: // all later nodes stay too
			return removed, looked, e.walked
		case quick || marked == live:
			removed += live - marked
			s.removeNode(first)
			at, _ = s.nodes.seek(first) // the removal has invalidated at
		default:
			at = s.nodes.next(at)
		}
	}
}

// unreferenced reports whether the node at a place ends before last and has no pending entry. It
// takes the start of the next node for its end, which is the same on all members, and so is false
// for the last node. It adds the groups that it has asked to looked.
func (s *Stream) unreferenced(at idPlace, last StreamID, looked *int) bool {
	first, next := s.nodes.at(at).first, s.nodes.at(s.nodes.next(at))
	if next == nil || next.first.Compare(last) > 0 {
		return false
	}
	for _, g := range s.groups {
		*looked++
		if p, ok := g.PendingFrom(first); ok && p.ID.Compare(next.first) < 0 {
			return false
		}
	}
	return true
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
func (s *Stream) trimNode(
	e *StreamEntry, t *Trimming, needed func(id StreamID) bool,
) (removed int64) {
	for e.next() && !t.done(e, uint64(s.n)) {
		if e.deleted() || needed(e.ID) {
			continue
		}
		if t.Refs == DropReferences {
			s.Forget(e.ID)
		}
		s.mark(e)
		removed++
	}
	if removed > 0 && e.node.first.Compare(s.first) <= 0 {
		s.findFirst(s.first)
	}
	return removed
}
