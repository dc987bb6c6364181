package keyspace

import (
	"cmp"
	"encoding/binary"
	"math"
	"sort"
	"strconv"

	"github.com/redoubtdb/redoubt/fsm/keyspace/dense"
)

// Stream is a log of entries, each with an id and some fields and their values. Ids only grow.
//
// Entries stand in nodes (see streamNode), and these in an idList, which a copy of the stream
// shares. So a stream of millions of entries is copied at once, and one more entry touches its last
// node only. Consumer groups read the stream: stream_group.go.
//
// Each new id is above the ids of all nodes. SetLast can lower Last, but not below a live entry; it
// removes the empty nodes that begin above the new value.
//
// A lookup walks over a node from one of its ends, which takes long if the node is large. Methods
// that do so return walked, about how many listpack elements they have passed. It decides whether a
// transaction is discarded, so it must depend only on what a snapshot keeps.
//
// Each change records its undo as a closure (undoLog.step). The closure runs in the state right
// after the change, and looks nodes up by id because pointers may be stale by then.
type Stream struct {
	streamHead
	nodes      idList[streamNode]
	groups     []*StreamGroup // by name
	groupsSize int64          // the sum of their sizes
	undoable
}

// streamHead is what a stream knows of its entries without looking at them.
type streamHead struct {
	n          int
	bytes      int64 // of the nodes' data
	first      StreamID
	last       StreamID // the next entry's id must be above this
	maxDeleted StreamID
	added      uint64 // entries that were ever there
}

var _ Value = (*Stream)(nil)

// NewStream returns an empty stream.
func NewStream() *Stream { return &Stream{} }

// Len returns the number of entries.
func (s *Stream) Len() int { return s.n }

// First returns the id of the first entry, 0-0 if there is none.
func (s *Stream) First() StreamID { return s.first }

// Last returns the id that the next entry's must be above.
func (s *Stream) Last() StreamID { return s.last }

// MaxDeleted returns the highest id of those entries that Delete removed.
func (s *Stream) MaxDeleted() StreamID { return s.maxDeleted }

// Added returns how many entries the stream ever had.
func (s *Stream) Added() uint64 { return s.added }

// nodeWalk is the cost of visiting a node, in listpack elements.
const nodeWalk = 16

// Top returns the id of the last entry, 0-0 if there is none.
func (s *Stream) Top() (id StreamID, walked int) {
	p := s.nodes.last()
	for ; s.nodes.at(p) != nil && s.nodes.at(p).empty(); p = s.nodes.previous(p) {
		walked += nodeWalk
	}
	node := s.nodes.at(p)
	switch {
	case node == nil:
		return id, walked
	case node.single():
		return node.last, walked
	}
	var e StreamEntry
	for e.enter(node, true); e.previous() && e.deleted(); {
	}
	return e.ID, walked + e.walked
}

// StreamFinder looks entries up by their ids. While the ids ascend it walks over each node once.
// The stream's entries must not change while it is in use.
type StreamFinder struct {
	stream *Stream
	asked  StreamID    // the id that the last walk looked for
	entry  StreamEntry // the node's first live entry that is not below asked
	ended  bool        // the node has no such entry
}

// Finder returns a StreamFinder for the stream.
func (s *Stream) Finder() *StreamFinder { return &StreamFinder{stream: s} }

// Has reports whether there is an entry with an id.
func (f *StreamFinder) Has(id StreamID) (found bool, walked int) {
	node := f.stream.nodes.at(f.stream.nodeOf(id))
	if node != nil && node.single() {
		return node.last == id, 0
	}
	e, walked := f.findIn(node, id)
	return e != nil, walked
}

// Find returns the entry with an id, nil if there is none. It is valid until the next lookup.
func (f *StreamFinder) Find(id StreamID) (e *StreamEntry, walked int) {
	return f.findIn(f.stream.nodes.at(f.stream.nodeOf(id)), id)
}

func (f *StreamFinder) findIn(node *streamNode, id StreamID) (e *StreamEntry, walked int) {
	if node == nil || node.first.Compare(id) > 0 || node.last.Compare(id) < 0 || node.empty() {
		return nil, 0
	}
	e = &f.entry
	e.walked = nodeWalk
	if e.node != node || id.Compare(f.asked) < 0 {
		e.enter(node, false)
		f.ended = !e.next()
	}
	f.asked = id
	for !f.ended && (e.deleted() || e.ID.Compare(id) < 0) {
		f.ended = !e.next()
	}
	if f.ended || e.ID != id {
		return nil, e.walked
	}
	return e, e.walked
}

// MostWalked returns an upper bound of the walk over the node in which an id would stand.
func (s *Stream) MostWalked(id StreamID) int {
	node := s.nodes.at(s.nodeOf(id))
	if node == nil || node.single() {
		return 0
	}
	return mostElements(node.data)
}

// Range calls fn for the entries from..to, both included, until it returns false.
func (s *Stream) Range(from, to StreamID, fn func(e *StreamEntry) bool) (walked int) {
	e := &StreamEntry{}
	for p := s.nodeOf(from); ; p = s.nodes.next(p) {
		node := s.nodes.at(p)
		e.walked += nodeWalk
		switch {
		case node == nil || node.first.Compare(to) > 0:
			return e.walked
		case node.last.Compare(from) < 0 || node.empty():
			continue
		}
		for e.enter(node, false); e.next(); {
			switch {
			case e.deleted() || e.ID.Compare(from) < 0:
			case e.ID.Compare(to) > 0 || !fn(e):
				return e.walked
			}
		}
	}
}

// RangeBack is Range from the last entry to the first.
func (s *Stream) RangeBack(from, to StreamID, fn func(e *StreamEntry) bool) (walked int) {
	e := &StreamEntry{}
	for p := s.nodeOf(to); ; p = s.nodes.previous(p) {
		node := s.nodes.at(p)
		e.walked += nodeWalk
		switch {
		case node == nil || node.first.Compare(to) > 0 || node.last.Compare(from) < 0:
			return e.walked
		case node.empty():
			continue
		}
		for e.enter(node, true); e.previous(); {
			switch {
			case e.deleted() || e.ID.Compare(to) > 0:
			case e.ID.Compare(from) < 0 || !fn(e):
				return e.walked
			}
		}
	}
}

// nodeOf returns the place of the node in which an id stands, or would stand.
func (s *Stream) nodeOf(id StreamID) idPlace {
	p, exact := s.nodes.seek(id)
	if !exact && p != (idPlace{}) {
		return s.nodes.previous(p)
	}
	return p
}

// Add appends an entry with an id above Last. pairs are its fields, each followed by its value.
func (s *Stream) Add(id StreamID, pairs [][]byte, limits NodeLimits) {
	size := 0
	for _, b := range pairs {
		size += len(b)
	}
	size = max(size, len(pairs)/2) // very many empty fields need a node of their own too
	was, at := s.streamHead, s.nodes.last()
	if last := s.nodes.at(at); last == nil || last.full(size, limits) {
		if last != nil {
			s.compact(at)
		}
		s.nodes.put(newNode(id, pairs, s.nodes.gen))
		at = s.nodes.last()
	}
	node := s.ownNode(at)
	header, length, first, last := [packHead]byte(node.data), len(node.data), node.first, node.last
	node.add(id, pairs)
	node.last = maxID(last, id)
	s.n, s.last, s.added = s.n+1, id, s.added+1
	if s.n == 1 {
		s.first = id
	}
	s.bytes += int64(len(node.data))
	if first != id {
		s.bytes -= int64(length)
	}
	s.undo.step(s, func() {
		s.streamHead = was
		if first == id {
			s.nodes.remove(id)
			return
		}
		node := s.ownNode(s.nodes.last())
		node.cut(length, header)
		node.last = last
	})
}

// ownNode returns the node at a place, to be written to.
func (s *Stream) ownNode(p idPlace) *streamNode {
	node := s.nodes.own(p)
	if node.gen != s.nodes.gen {
		node.data, node.gen = dense.Resized(node.data, cap(node.data)), s.nodes.gen
	}
	return node
}

// compact gives back the memory that a full node does not need.
func (s *Stream) compact(p idPlace) {
	if node := s.nodes.at(p); cap(node.data)-len(node.data) > len(node.data)/8 {
		node = s.nodes.own(p)
		node.data, node.gen = dense.Resized(node.data, len(node.data)), s.nodes.gen
	}
}

// Delete removes an entry and reports whether it was there.
func (s *Stream) Delete(id StreamID) (deleted bool, walked int) {
	walked = s.Range(id, id, func(e *StreamEntry) bool {
		deleted = true
		if e.head.live == 1 {
			s.removeNode(e.node.first)
			return false
		}
		s.mark(e)
		if id == s.first {
			s.findFirst(id)
		}
		return false
	})
	if deleted {
		s.maxDeleted = maxID(s.maxDeleted, id) // the undo step above restores the old value
	}
	return deleted, walked
}

func maxID(a, b StreamID) StreamID {
	if a.Compare(b) > 0 {
		return a
	}
	return b
}

// mark marks an entry as deleted, and updates e so that iteration can continue from it. The caller
// updates s.first.
func (s *Stream) mark(e *StreamEntry) {
	was := s.streamHead
	p, _ := s.nodes.seek(e.node.first)
	node := s.ownNode(p)
	size := len(node.data)
	first, now := node.first, node.mark(e.flagsAt, true)
	grown := len(node.data) - size // the counts in the node's head may have changed length
	e.node, e.head, e.entriesAt, e.end = node, node.head(), e.entriesAt+grown, e.end+grown
	s.n, s.bytes = s.n-1, s.bytes+int64(grown)
	s.undo.step(s, func() {
		s.streamHead = was
		p, _ := s.nodes.seek(first)
		s.ownNode(p).mark(now, false)
	})
}

func (s *Stream) removeNode(first StreamID) {
	was := s.streamHead
	node, _ := s.nodes.remove(first)
	s.n, s.bytes = s.n-int(node.head().live), s.bytes-int64(len(node.data))
	if !node.empty() && first.Compare(s.first) <= 0 {
		s.findFirst(first)
	}
	s.undo.step(s, func() {
		s.streamHead = was
		s.nodes.put(node)
	})
}

// findFirst sets s.first. No live entry has an id below from.
func (s *Stream) findFirst(from StreamID) {
	p := s.nodeOf(from)
	for s.nodes.at(p) != nil && s.nodes.at(p).empty() {
		p = s.nodes.next(p)
	}
	switch node := s.nodes.at(p); {
	case node == nil:
		s.first = StreamID{}
	case node.single():
		s.first = node.last
	default:
		var e StreamEntry
		for e.enter(node, false); e.next() && e.deleted(); {
		}
		s.first = e.ID
	}
}

// SetLast sets the metadata that the entries do not determine: the last id, which must not be below
// an entry's, the number of entries ever added, and the highest deleted id.
func (s *Stream) SetLast(last StreamID, added uint64, maxDeleted StreamID) {
	for s.nodes.n > 0 { // the next entry must not go into a node that begins at a higher id
		top := s.nodes.at(s.nodes.last()).first
		if top.Compare(last) <= 0 {
			break
		}
		s.removeNode(top)
	}
	was := s.streamHead
	s.last, s.added, s.maxDeleted = last, added, maxDeleted
	s.undo.step(s, func() { s.streamHead = was })
}

func (s *Stream) takeBack(c *valueChange) { s.undo.rare.steps[c.pos]() }

func (s *Stream) Kind() Kind { return KindStream }

// Clone shares all entries with the original until one of the two writes.
func (s *Stream) Clone() Value {
	c := &Stream{streamHead: s.streamHead, nodes: s.nodes.clone(), groupsSize: s.groupsSize}
	for _, g := range s.groups {
		c.groups = append(c.groups, g.clone(c))
	}
	return c
}

func (s *Stream) Size() int64 {
	const header, node = 400, 64
	return header + s.bytes + int64(s.nodes.n)*node + s.groupsSize
}

func (s *Stream) Encoding() string { return "stream" }

// TreeSize returns how many nodes of entries there are, and how many nodes the radix tree has in
// which Redis keeps them. XINFO shows both.
func (s *Stream) TreeSize() (keys, nodes int) {
	ids := make([][idBytes]byte, 0, s.nodes.n)
	for _, c := range s.nodes.chunks {
		for i := range c.items {
			var id [idBytes]byte
			binary.BigEndian.PutUint64(id[:], c.items[i].first.Ms)
			binary.BigEndian.PutUint64(id[8:], c.items[i].first.Seq)
			ids = append(ids, id)
		}
	}
	if len(ids) == 0 {
		return 0, 1
	}
	return len(ids), radixNodes(ids, 0)
}

const idBytes = 16

// radixNodes counts the radix tree nodes for sorted ids whose first from bytes are equal, leaving
// out that prefix. A run of bytes without a fork is one node.
func radixNodes(ids [][idBytes]byte, from int) (nodes int) {
	fork, last := from, len(ids)-1
	for fork < idBytes && ids[0][fork] == ids[last][fork] {
		fork++
	}
	nodes = 1
	if fork > from {
		nodes++
	}
	for fork < idBytes && len(ids) > 0 {
		n := sort.Search(len(ids), func(i int) bool { return ids[i][fork] > ids[0][fork] })
		nodes += radixNodes(ids[:n], fork+1)
		ids = ids[n:]
	}
	return nodes
}

// StreamID names an entry of a stream: a time in ms since 1970, and a number that tells the entries
// of that time apart.
type StreamID struct{ Ms, Seq uint64 }

// LastStreamID returns the highest id there can be. The lowest one is the zero value, which no
// entry has.
func LastStreamID() StreamID { return StreamID{math.MaxUint64, math.MaxUint64} }

// Compare orders ids as cmp.Compare does.
func (id StreamID) Compare(other StreamID) int {
	if id.Ms != other.Ms {
		return cmp.Compare(id.Ms, other.Ms)
	}
	return cmp.Compare(id.Seq, other.Seq)
}

// Next returns the id after this one; false if there is none.
func (id StreamID) Next() (StreamID, bool) {
	if id == LastStreamID() {
		return StreamID{}, false
	}
	if id.Seq++; id.Seq == 0 {
		id.Ms++
	}
	return id, true
}

// Previous returns the id before this one; false if there is none.
func (id StreamID) Previous() (StreamID, bool) {
	if id == (StreamID{}) {
		return LastStreamID(), false
	}
	if id.Seq--; id.Seq == math.MaxUint64 {
		id.Ms--
	}
	return id, true
}

// AppendTo appends the id as clients see it.
func (id StreamID) AppendTo(b []byte) []byte {
	return strconv.AppendUint(append(strconv.AppendUint(b, id.Ms, 10), '-'), id.Seq, 10)
}

func (id StreamID) id() StreamID { return id }
