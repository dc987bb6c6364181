package keyspace

import (
	"math"
	"slices"
)

// streamNode is a run of entries of a stream: one listpack, as Redis has it, byte for byte.
// Trimming and dump files know nodes, so clients see where a node ends. It begins with
//
//	entries, deleted ones, number of fields, field ..., 0
//
// where the fields are those of the first entry, which most others share. Then each entry is
//
//	flags, ms, seq, value ..., elements                     if it has the same fields
//	flags, ms, seq, number of fields, field, value ..., elements
//
// with ms and seq as differences from the node's own id. The final element counts the entry's other
// elements, for backward iteration. A deleted entry is only flagged, and stays until the node is
// removed.
type streamNode struct {
	first StreamID
	last  StreamID // the highest of first and the ids of all entries, deleted ones included
	data  []byte
	gen   uint64 // of the list that may write to the data
}

// NodeLimits say when a stream begins its next node. The zero value stands for Redis' defaults.
type NodeLimits struct {
	Entries uint32 // maximum per node, deleted entries included
	Bytes   uint32 // a node that would reach this size is full
}

// MaxNodeBytes is the highest limit: a node is copied before its first change after a snapshot.
const MaxNodeBytes = 1 << 20

// NodeLimitsOf converts stream-node-max-entries and stream-node-max-bytes, in which 0 means no
// limit.
func NodeLimitsOf(entries, bytes int64) NodeLimits {
	if entries <= 0 || entries > math.MaxUint32 {
		entries = math.MaxUint32
	}
	if bytes <= 0 || bytes > MaxNodeBytes {
		bytes = MaxNodeBytes
	}
	if entries == nodeEntries && bytes == nodeBytes {
		return NodeLimits{}
	}
	return NodeLimits{uint32(entries), uint32(bytes)}
}

const (
	nodeEntries = 100 // the defaults
	nodeBytes   = 4096

	entryDeleted    = 1 // flags
	entrySameFields = 2
	entryHeadParts  = 3 // elements before those of an entry's fields
)

func (n streamNode) id() StreamID { return n.first }

// newNode returns a node without entries whose first one will have these pairs.
func newNode(first StreamID, pairs [][]byte, gen uint64) streamNode {
	size := 0
	for _, b := range pairs {
		size += len(b) + 2
	}
	p := packTail(newPack(packHead + 2*size))
	p = appendNumber(p, 0)
	p = appendNumber(p, 0)
	p = appendNumber(p, int64(len(pairs)/2))
	for i := 0; i < len(pairs); i += 2 {
		p = appendText(p, pairs[i])
	}
	return streamNode{first, first, sealPack(appendNumber(p, 0), 4+len(pairs)/2), gen}
}

// nodeHead is what stands before the entries of a node.
type nodeHead struct {
	live, deleted int64 // entries
	deletedAt     int   // offset of the number of deleted ones
	fields        int
	fieldsAt      int // offset of the first field
}

func (n *streamNode) head() (h nodeHead) {
	h.live, h.deletedAt = numberAt(n.data, packHead)
	deleted, at := numberAt(n.data, h.deletedAt)
	fields, at := numberAt(n.data, at)
	h.deleted, h.fields, h.fieldsAt = deleted, int(fields), at
	return h
}

// full reports whether an entry with size bytes of fields and values needs another node.
func (n *streamNode) full(size int, l NodeLimits) bool {
	if l == (NodeLimits{}) {
		l = NodeLimits{nodeEntries, nodeBytes}
	}
	live, deleted := n.counts()
	return len(n.data)+size >= int(l.Bytes) || live+deleted >= int64(l.Entries)
}

// counts returns how many entries there are, and how many deleted ones.
func (n *streamNode) counts() (live, deleted int64) {
	live, at := numberAt(n.data, packHead)
	deleted, _ = numberAt(n.data, at)
	return live, deleted
}

// single reports whether the node has one entry, whose id is last, and no deleted ones. An entry
// that exceeds NodeLimits.Bytes stands in such a node, so its id is known without a walk over its
// fields.
func (n *streamNode) single() bool {
	live, deleted := n.counts()
	return live == 1 && deleted == 0
}

// empty reports whether all entries of the node are deleted.
func (n *streamNode) empty() bool {
	live, _ := numberAt(n.data, packHead)
	return live == 0
}

// highest computes last from the entries.
func (n *streamNode) highest() StreamID {
	var e StreamEntry
	id := n.first
	for e.enter(n, false); e.next(); {
		id = maxID(id, e.ID)
	}
	return id
}

// add appends an entry.
func (n *streamNode) add(id StreamID, pairs [][]byte) {
	flags := int64(0)
	if n.sameFields(pairs) {
		flags = entrySameFields
	}
	n.count(packHead, 1) // may shift all later bytes
	p := appendNumber(packTail(n.data), flags)
	p = appendNumber(p, int64(id.Ms-n.first.Ms))
	p = appendNumber(p, int64(id.Seq-n.first.Seq))
	parts := entryHeadParts + len(pairs)/2
	if flags == 0 {
		p = appendNumber(p, int64(len(pairs)/2))
		parts += 1 + len(pairs)/2
	}
	for i, b := range pairs {
		if flags == 0 || i%2 == 1 {
			p = appendText(p, b)
		}
	}
	n.data = sealPack(appendNumber(p, int64(parts)), parts+1)
}

func (n *streamNode) sameFields(pairs [][]byte) bool {
	h := n.head()
	if h.fields != len(pairs)/2 {
		return false
	}
	var digits [numberDigits]byte
	for i, at := 0, h.fieldsAt; i < len(pairs); i += 2 {
		var field []byte
		if field, at = textAt(n.data, at, digits[:0]); string(field) != string(pairs[i]) {
			return false
		}
	}
	return true
}

// cut takes back add: the node gets the length and the header that it had.
func (n *streamNode) cut(length int, header [packHead]byte) {
	n.count(packHead, -1)
	n.data = append(n.data[:length-1], packEnd)
	copy(n.data, header[:])
}

// mark deletes the entry whose flags stand at an offset, or brings it back, and returns their
// offset then.
func (n *streamNode) mark(flagsAt int, deleted bool) (now int) {
	flags, _ := numberAt(n.data, flagsAt)
	n.set(flagsAt, flags^entryDeleted)
	size, by := len(n.data), -1
	if deleted {
		by = 1
	}
	n.count(n.head().deletedAt, by)
	n.count(packHead, -by)
	return flagsAt + len(n.data) - size
}

// count adds to the number at an offset.
func (n *streamNode) count(at, by int) {
	was, _ := numberAt(n.data, at)
	n.set(at, was+int64(by))
}

// set replaces the number at an offset.
func (n *streamNode) set(at int, number int64) {
	var buf [16]byte
	n.data = slices.Replace(n.data, at, behind(n.data, at), appendNumber(buf[:0], number)...)
	n.data = sealPack(packTail(n.data), 0)
}

const numberDigits = 20 // of an int64, with its sign

// StreamEntry is the current entry of an iteration. It is valid only during the callback.
type StreamEntry struct {
	ID StreamID

	node     *streamNode
	head     nodeHead
	flags    int64
	flagsAt  int // where it begins
	fields   int
	valuesAt int // offset of the first value, or of the field before it
	end      int // offset after the entry; when iterating backwards, of its start
	digits   [2][numberDigits]byte

	entriesAt int // offset of the node's first entry
	walked    int // listpack elements that the iteration has passed: see Stream
}

// Len returns the number of fields.
func (e *StreamEntry) Len() int { return e.fields }

// Each calls fn for each field and its value.
func (e *StreamEntry) Each(fn func(field, value []byte)) {
	shared, at, data := e.head.fieldsAt, e.valuesAt, e.node.data
	for range e.fields {
		var field, value []byte
		if e.flags&entrySameFields != 0 {
			field, shared = textAt(data, shared, e.digits[0][:0])
		} else {
			field, at = textAt(data, at, e.digits[0][:0])
		}
		value, at = textAt(data, at, e.digits[1][:0])
		fn(field, value)
	}
}

func (e *StreamEntry) deleted() bool { return e.flags&entryDeleted != 0 }

// enter goes to a node: before its first entry, or after its last one.
func (e *StreamEntry) enter(n *streamNode, atEnd bool) {
	e.node, e.head = n, n.head()
	at := e.head.fieldsAt
	for range e.head.fields + 1 {
		at = behind(n.data, at)
	}
	e.walked += e.head.fields
	if e.entriesAt, e.end = at, at; atEnd {
		e.end = len(n.data) - 1
	}
}

// next goes to the next entry of the node; false if there is none.
func (e *StreamEntry) next() bool {
	if e.end == len(e.node.data)-1 {
		return false
	}
	e.read(e.end)
	elements := e.fields
	if e.flags&entrySameFields == 0 {
		elements *= 2
	}
	e.walked += entryHeadParts + elements
	at := e.valuesAt
	for range elements + 1 {
		at = behind(e.node.data, at)
	}
	e.end = at
	return true
}

// previous goes to the entry before; false if there is none.
func (e *StreamEntry) previous() bool {
	if e.end == e.entriesAt {
		return false
	}
	at := before(e.node.data, e.end)
	elements, _ := numberAt(e.node.data, at)
	e.walked += int(elements)
	for range elements {
		at = before(e.node.data, at)
	}
	e.read(at)
	e.end = at
	return true
}

// read decodes the flags, id and field count of the entry at an offset.
func (e *StreamEntry) read(at int) {
	data := e.node.data
	e.flagsAt = at
	e.flags, at = numberAt(data, at)
	ms, at := numberAt(data, at)
	seq, at := numberAt(data, at)
	e.ID = StreamID{e.node.first.Ms + uint64(ms), e.node.first.Seq + uint64(seq)}
	e.fields = e.head.fields
	if e.flags&entrySameFields == 0 {
		var fields int64
		fields, at = numberAt(data, at)
		e.fields = int(fields)
	}
	e.valuesAt = at
}
