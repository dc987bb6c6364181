package keyspace

import (
	"bytes"
	"fmt"
	"slices"
	"testing"

	"pgregory.net/rapid"
)

func topOf(s *Stream) StreamID {
	id, _ := s.Top()
	return id
}

func hasEntry(s *Stream, id StreamID) bool {
	found, _ := s.Finder().Has(id)
	return found
}

// mutateStream changes a stream somehow: n says what, grow whether entries come.
func mutateStream(s *Stream, b []byte, grow bool) {
	n := numberOf(b)
	id := StreamID{Ms: s.last.Ms + uint64(n%3), Seq: uint64(n)}
	if id.Compare(s.last) <= 0 {
		id, _ = s.last.Next()
	}
	nth := func() (nth StreamID) {
		left := n % (s.n + 1)
		s.Range(StreamID{}, LastStreamID(), func(e *StreamEntry) bool {
			nth = e.ID
			left--
			return left > 0
		})
		return nth
	}
	switch {
	case grow && n%5 == 0:
		s.Add(id, [][]byte{[]byte("field"), b, []byte("other"), bytes.Repeat(b, 200)}, NodeLimits{})
	case grow:
		s.Add(id, [][]byte{[]byte("field"), b}, NodeLimits{uint32(n%7 + 1), 1000})
	case n%7 == 0:
		s.Trim(&Trimming{MaxLen: uint64(max(0, s.n-n%150)), Rough: n%2 == 0})
	case n%7 == 1:
		s.Trim(&Trimming{ByID: true, MinID: nth(), Rough: n%2 == 0})
	case n%7 == 2:
		back := StreamID{Ms: s.last.Ms - min(s.last.Ms, 1)}
		s.SetLast(maxID(topOf(s), back), uint64(s.n), s.maxDeleted)
	case n%7 == 3:
		s.Trim(&Trimming{MaxLen: uint64(s.n / 2), Refs: References(n%2 + 1)})
	case n%7 < 6:
		s.Delete(nth())
	default:
		mutateGroup(s, n, nth())
	}
}

func mutateGroup(s *Stream, n int, id StreamID) {
	name := fmt.Append(nil, n%3)
	g := s.Group(name)
	if g == nil {
		s.AddGroup(name, id, int64(n))
		return
	}
	c := g.Consumer(fmt.Append(nil, n%4))
	switch {
	case n%31 == 0:
		s.RemoveGroup(name)
	case c == nil:
		g.AddConsumer(fmt.Append(nil, n%4), int64(n))
	case n%23 == 0:
		g.RemoveConsumer(c)
	case n%5 == 0:
		p, _ := g.PendingFrom(StreamID{})
		g.Acknowledge(p.ID)
	default:
		g.Consume(id, false, func(e *StreamEntry) bool { return e.ID == id }) // two entries at most
		g.SetTimes(c, int64(n), int64(n-n%3))
		g.Deliver(c, Pending{ID: id, Delivered: int64(n), Count: uint64(n % 9)})
	}
}

func renderStream(s *Stream) string {
	out := "stream"
	s.Elements(0, s.Count(), func(e Element) bool {
		out += fmt.Sprintf(" %q=%x", e.A, e.B)
		return true
	})
	return out
}

// copyByParts makes a stream of the parts of another one, which come in several turns.
func copyByParts(t interface{ Fatalf(string, ...any) }, s *Stream, step int) *Stream {
	c := NewStream()
	for from := 0; from < s.Count(); from += step {
		to := min(from+step, s.Count())
		s.Elements(from, to, func(e Element) bool {
			if !c.Take(e) {
				t.Fatalf("part %x of %s was refused", e.B, renderStream(s))
			}
			from++
			return true
		})
		if from != to {
			t.Fatalf("%d parts until %d", from, to)
		}
		from -= step
	}
	return c
}

// A stream of which only some parts have come is the same when it is written and read again, also
// if a node of it has no entries any more.
func TestSomePartsOfAStream(t *testing.T) {
	s := NewStream()
	for ms := range uint64(9) {
		s.Add(StreamID{Ms: ms + 1}, [][]byte{{'f'}, {'v'}}, NodeLimits{3, 1000})
	}
	s.Delete(StreamID{Ms: 9})
	s.Trim(&Trimming{ByID: true, MinID: StreamID{Ms: 9}})
	s.Add(StreamID{Ms: 10}, [][]byte{{'f'}, {'v'}}, NodeLimits{3, 1000})
	if s.Len() != 1 || s.nodes.n != 2 {
		t.Fatalf("%d nodes have %d entries", s.nodes.n, s.Len())
	}
	for parts := range s.Count() {
		some := NewStream()
		s.Elements(0, parts, some.Take)
		if got, want := renderStream(copyByParts(t, some, 1)), renderStream(some); got != want {
			t.Errorf("%d parts: %s became %s", parts, want, got)
		}
	}
}

// checkStream compares what a stream knows of itself with its entries.
func checkStream(t interface{ Fatalf(string, ...any) }, s *Stream) {
	var up, down []StreamID
	into := func(ids *[]StreamID) func(*StreamEntry) bool {
		return func(e *StreamEntry) bool { *ids = append(*ids, e.ID); return true }
	}
	s.Range(StreamID{}, LastStreamID(), into(&up))
	s.RangeBack(StreamID{}, LastStreamID(), into(&down))
	var size int64
	for p := (idPlace{}); s.nodes.at(p) != nil; p = s.nodes.next(p) {
		size += int64(len(s.nodes.at(p).data))
	}
	if len(up) != s.n || len(down) != s.n || size != s.bytes {
		t.Fatalf("%d entries up, %d down, %d counted; %d bytes, %d counted",
			len(up), len(down), s.n, size, s.bytes)
	}
	for i, id := range up {
		if down[len(down)-1-i] != id || i > 0 && id.Compare(up[i-1]) <= 0 || !hasEntry(s, id) {
			t.Fatalf("entry %v is out of order", id)
		}
	}
	var first, top StreamID
	if s.n > 0 {
		first, top = up[0], up[s.n-1]
	}
	if s.first != first || topOf(s) != top || s.last.Compare(top) < 0 {
		t.Fatalf("first %v, top %v, last %v of %v", s.first, topOf(s), s.last, up)
	}
	checkFinder(t, s, up)
	checkCounts(t, s)
}

// checkFinder asks one finder for the ids of all entries and their neighbours. So it is asked for
// the same id again, and for lower ones.
func checkFinder(t interface{ Fatalf(string, ...any) }, s *Stream, all []StreamID) {
	f := s.Finder()
	for _, id := range all {
		before, _ := id.Previous()
		after, _ := id.Next()
		for _, id := range []StreamID{before, id, id, after} {
			_, want := slices.BinarySearchFunc(all, id, StreamID.Compare)
			if e, _ := f.Find(id); want != (e != nil) || want && e.ID != id {
				t.Fatalf("%v is there: %t; found: %v", id, want, e)
			}
		}
	}
}

// checkCounts checks that a member which has loaded the stream counts the same size and work.
func checkCounts(t interface{ Fatalf(string, ...any) }, s *Stream) {
	loaded, groups := copyByParts(t, s, s.Count()), int64(0)
	for _, g := range s.groups {
		groups += g.size()
	}
	if s.groupsSize != groups || loaded.Size() != s.Size() {
		t.Fatalf("groups of %d bytes count as %d, loaded as %d", groups, s.groupsSize, loaded.groupsSize)
	}
	s.nodes.each(func(n *streamNode) {
		if last := loaded.nodes.get(n.first).last; last != n.last { // decides which nodes are walked
			t.Fatalf("a node ends at %v, loaded at %v", n.last, last)
		}
	})
}

// TestStreamStates changes streams at random: whatever comes of it agrees with itself, can be
// undone and copied part by part.
func TestStreamStates(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		db, key := New(), []byte("s")
		d := db.Slot(0).In(0)
		d.Put(key, NewStream(), 0)
		for range rapid.IntRange(1, 20).Draw(t, "turns") {
			before := renderStream(d.Edit(key).(*Stream))
			db.BeginUndo()
			mutate(t, d.Edit(key))
			s := d.Edit(key).(*Stream)
			checkStream(t, s)
			after := renderStream(s)
			c := copyByParts(t, s, rapid.IntRange(1, 300).Draw(t, "parts"))
			if renderStream(c) != after {
				t.Fatalf("the copy is\n%s\nof\n%s", renderStream(c), after)
			}
			if rapid.Bool().Draw(t, "keep") {
				db.EndUndo()
				continue
			}
			db.Undo()
			if now := renderStream(s); now != before {
				t.Fatalf("after undo\n%s\nbefore\n%s", now, before)
			}
			checkStream(t, s)
		}
	})
}

// TestLongForeignNodesAreCut: a client may restore a stream whose nodes have millions of entries.
// To look for one of them would take as long as to read all.
func TestLongForeignNodesAreCut(t *testing.T) {
	from, to := NewStream(), NewStream()
	for i := range uint64(5000) {
		from.Add(StreamID{Ms: i / 3, Seq: i + 1}, [][]byte{fmt.Append(nil, i%2), fmt.Append(nil, "v", i)},
			NodeLimits{Entries: 3000, Bytes: MaxNodeBytes})
	}
	for i := range uint64(1000) {
		from.Delete(StreamID{Ms: i, Seq: 3*i + 1})
	}
	from.AddGroup([]byte("g"), from.First(), 1)
	from.Elements(0, from.Count(), func(e Element) bool {
		if _, ok := to.TakeForeign(e, MaxNodeBytes); !ok {
			t.Fatalf("%x is refused", e.B)
		}
		return true
	})
	text := func(s *Stream) (all string) {
		s.Range(StreamID{}, LastStreamID(), func(e *StreamEntry) bool {
			all += string(e.ID.AppendTo(nil))
			e.Each(func(field, value []byte) { all += fmt.Sprintf(" %s=%s", field, value) })
			return true
		})
		return all
	}
	if text(from) != text(to) || from.streamHead.n != to.n || from.last != to.last ||
		from.added != to.added || from.maxDeleted != to.maxDeleted || len(to.groups) != 1 {
		t.Errorf("the streams differ: %+v, %+v", from.streamHead, to.streamHead)
	}
	if from.nodes.n != 2 || to.nodes.n < 40 {
		t.Errorf("%d nodes were cut into %d", from.nodes.n, to.nodes.n)
	}
}

func TestEmptyForeignNodesAreDropped(t *testing.T) {
	from, to := NewStream(), NewStream()
	for ms := range uint64(1000) {
		from.Add(StreamID{Ms: ms + 1}, [][]byte{{'f'}, {'v'}}, NodeLimits{1, 1000})
	}
	from.Range(StreamID{}, StreamID{Ms: 999}, func(e *StreamEntry) bool { from.mark(e); return true })
	from.Elements(0, from.Count(), func(e Element) bool {
		_, ok := to.TakeForeign(e, 0)
		return ok
	})
	if checkStream(t, to); to.Len() != 1 || to.Added() != 1000 || to.nodes.n != keptLeadingNodes+1 {
		t.Errorf("%d nodes: %+v", to.nodes.n, to.streamHead)
	}
}

func TestRemovedConsumersAreNotCopied(t *testing.T) {
	s := NewStream()
	s.AddGroup([]byte("g"), StreamID{}, 0)
	g := s.Groups()[0]
	for i := range uint64(1000) {
		g.Deliver(g.AddConsumer(fmt.Append(nil, i), 0), Pending{ID: StreamID{Ms: i}})
	}
	for i := range 998 {
		g.RemoveConsumer(g.Consumer(fmt.Append(nil, i)))
	}
	g = s.Clone().(*Stream).Groups()[0]
	if p, _ := g.Pending(StreamID{Ms: 999}); cap(g.numbered) != 2 || g.Owner(p).Name != "999" {
		t.Errorf("room for %d consumers; the owner is %s", cap(g.numbered), g.Owner(p).Name)
	}
}

// Each write asks for the size. The test takes the group away, so that a look at it panics.
func TestSizeLooksAtNoGroup(t *testing.T) {
	s := longStream(3)
	want := s.Size()
	if s.groups[0] = nil; s.Size() != want {
		t.Errorf("%d bytes, want %d", s.Size(), want)
	}
}

func TestNamesOfConsumersCount(t *testing.T) {
	s, name := NewStream(), make([]byte, 1<<20)
	s.AddGroup([]byte("g"), StreamID{}, 0)
	g, before := s.Group([]byte("g")), s.Size()
	c := g.AddConsumer(name, 0)
	if size := s.Size(); size < int64(len(name)) || s.Clone().Size() != size {
		t.Errorf("%d bytes, its copy %d", size, s.Clone().Size())
	}
	if g.RemoveConsumer(c); s.Size() != before {
		t.Errorf("%d bytes without the consumer, %d before", s.Size(), before)
	}
}

// A count with another spelling of its length could not be changed back to the same bytes.
func TestCountsHaveOneForm(t *testing.T) {
	for length, bad := range map[byte]bool{0x01: false, 0x80: true} {
		r := packReader{data: sealPack(append(packTail(newPack(0)), 0, length), 1), at: packHead}
		if r.number(); r.bad != bad {
			t.Errorf("a length of %#x: refused is %v", length, r.bad)
		}
	}
}
