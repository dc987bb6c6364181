package keyspace

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

// longStream is a stream of many entries with a group that has all of them pending.
func longStream(entries int) *Stream {
	s := NewStream()
	s.AddGroup([]byte("g"), StreamID{}, 0)
	g := s.Group([]byte("g"))
	c := g.AddConsumer([]byte("c"), 0)
	pair := [][]byte{[]byte("field"), []byte("a value of some length")}
	for i := range entries {
		id := StreamID{Ms: uint64(i + 1)}
		s.Add(id, pair, NodeLimits{})
		g.Deliver(c, Pending{ID: id, Count: 1})
	}
	return s
}

// changeLongStream does what must not depend on a stream's length, which stays.
func changeLongStream(s *Stream, turn int) {
	middle := StreamID{Ms: s.first.Ms + uint64(s.n/2+turn)}
	s.Range(middle, LastStreamID(), func(*StreamEntry) bool { return false })
	s.Delete(middle)
	s.Group([]byte("g")).Acknowledge(middle)
	for range 2 {
		next, _ := s.last.Next()
		s.Add(next, [][]byte{[]byte("field"), []byte("value")}, NodeLimits{})
	}
	s.Trim(&Trimming{MaxLen: uint64(s.n - 1)})
}

// TestLongStream: changes of a long stream, also of one that has just been copied, and their
// undoing take far less time than a look at all entries.
func TestLongStream(t *testing.T) {
	const entries, rounds = 400_000, 200
	db, key := New(), []byte("s")
	d := db.Slot(0).In(0)
	d.Put(key, longStream(entries), 0)
	began := time.Now()
	d.Edit(key).(*Stream).Range(StreamID{}, LastStreamID(), func(*StreamEntry) bool { return true })
	look := time.Since(began)
	began = time.Now()
	for i := range rounds {
		db.BeginUndo()
		s := d.Edit(key).(*Stream)
		changeLongStream(s, i)
		s.Clone()
		changeLongStream(s, i+1)
		db.Undo()
	}
	if took := time.Since(began) / rounds; took > look/4 {
		t.Errorf("each took %v, a look at all entries %v", took, look)
	}
	if s := d.Edit(key).(*Stream); s.Len() != entries || s.Group([]byte("g")).Len() != entries {
		t.Error("the stream is another one")
	}
}

// BenchmarkStream changes streams of several lengths.
func BenchmarkStream(b *testing.B) {
	for _, entries := range []int{1_000, 1_000_000} {
		b.Run(fmt.Sprint(entries), func(b *testing.B) {
			before := heapBytes()
			s := longStream(entries)
			perEntry := float64(heapBytes()-before) / float64(entries)
			for i := 0; b.Loop(); i++ {
				changeLongStream(s, i%100)
			}
			b.ReportMetric(perEntry, "bytes/entry")
		})
	}
}

// TestManyConsumersComeQuickly: workers that choose a new name at each start leave a consumer each.
// A snapshot with them is loaded one consumer after the other.
func TestManyConsumersComeQuickly(t *testing.T) {
	s := NewStream()
	s.AddGroup([]byte("g"), StreamID{}, 0)
	g, began := s.Groups()[0], time.Now()
	for i := range 400_000 {
		g.AddConsumer(fmt.Appendf(nil, "%08d", i), 1)
		if i%1000 == 0 && time.Since(began) > 15*time.Second {
			t.Fatalf("%d consumers take %v", i, time.Since(began))
		}
	}
}

// What needs only the id of an entry with very many fields does not walk over them. The test cuts
// them off, so that a walk panics.
func TestWideEntryIsNotWalked(t *testing.T) {
	s, wide := NewStream(), slices.Repeat([][]byte{[]byte("f"), []byte("v")}, nodeBytes)
	first, middle, last := StreamID{Ms: 10}, StreamID{Ms: 20}, StreamID{Ms: 30}
	s.Add(first, wide, NodeLimits{})
	s.Add(middle, wide[:2], NodeLimits{})
	s.Add(last, make([][]byte, len(wide)), NodeLimits{}) // empty fields
	for _, id := range []StreamID{first, last} {
		node := s.nodes.at(s.nodeOf(id))
		node.data = slices.Clip(node.data[:packHead+16])
	}
	deleted, _ := s.Delete(middle)
	if !deleted || s.First() != first || topOf(s) != last || !hasEntry(s, last) {
		t.Errorf("the entries go from %v to %v", s.First(), topOf(s))
	}
	if removed, _, _ := s.Trim(&Trimming{ByID: true, MinID: first}); removed != 0 {
		t.Errorf("%d entries were trimmed", removed)
	}
	s.AddGroup([]byte("g"), first, 0)
	g := s.Groups()[0]
	g.Deliver(g.AddConsumer([]byte("c"), 0), Pending{ID: first})
	if removed, _, _ := s.Trim(&Trimming{Refs: OnlyUnneeded}); removed != 0 {
		t.Errorf("%d needed entries were trimmed", removed)
	}
	for _, gap := range []StreamID{{Ms: 5}, middle, {Ms: 35}} {
		s.RangeBack(gap, gap, func(e *StreamEntry) bool {
			t.Errorf("%v is found at %v", e.ID, gap)
			return true
		})
	}
}

// changesAtOnce checks that change does to a stream what oneByOne does, that it needs far fewer
// undo notes than the stream has entries, and that it can be undone. A copy must not see it.
func changesAtOnce(t *testing.T, s *Stream, change, oneByOne func(*Stream)) {
	t.Helper()
	db, key := New(), []byte("s")
	d := db.Slot(0).In(0)
	d.Put(key, s, 0)
	s = d.Edit(key).(*Stream)
	state := func(s *Stream) string { return fmt.Sprint(s.Size(), renderStream(s)) }
	before, copied, want := state(s), s.Clone().(*Stream), s.Clone().(*Stream)
	oneByOne(want)
	db.BeginUndo()
	if change(s); state(s) != state(want) {
		t.Error("the result differs")
	}
	if notes := len(db.undo.values); notes > copied.Len()/4 {
		t.Errorf("%d undo notes for %d entries", notes, copied.Len())
	}
	checkStream(t, s)
	s.Forget(s.groups[0].LastPending())
	if db.Undo(); state(s) != before {
		t.Error("the change is not undone")
	}
	if oneByOne(s); state(copied) != before {
		t.Error("the copy has changed")
	}
}

func TestConsumerWithManyEntriesGoesAtOnce(t *testing.T) {
	s := longStream(1000)
	g := s.groups[0]
	other := g.AddConsumer([]byte("other"), 0)
	for ms := uint64(1); ms < 1000; ms += 3 {
		g.Deliver(other, Pending{ID: StreamID{Ms: ms}, Count: ms})
	}
	remove := func(s *Stream) { s.groups[0].RemoveConsumer(s.groups[0].consumers[0]) }
	changesAtOnce(t, s, remove, func(s *Stream) {
		for c := s.groups[0].consumers[0]; c.Len() > 0; {
			s.Forget(*c.pending.at(idPlace{}))
		}
		remove(s)
	})
}

// Nodes have 100 entries here. The first of one is pending, and the last of another; the group has
// read to the middle of a third.
func TestTrimDropsNodesThatNoGroupNeeds(t *testing.T) {
	const entries, read, kept = 3000, 2750, 50
	for _, refs := range []References{DropReferences, OnlyUnneeded} {
		s := NewStream()
		for ms := range uint64(entries) {
			s.Add(StreamID{Ms: ms + 1}, [][]byte{{'f'}, {'v'}}, NodeLimits{})
		}
		s.AddGroup([]byte("ahead"), s.last, entries)
		s.AddGroup([]byte("g"), StreamID{Ms: read}, read)
		g := s.Group([]byte("g"))
		c := g.AddConsumer([]byte("c"), 0)
		g.Deliver(c, Pending{ID: StreamID{Ms: 301}})
		g.Deliver(c, Pending{ID: StreamID{Ms: 900}})
		trim := func(s *Stream) { s.Trim(&Trimming{MaxLen: kept, Refs: refs}) }
		changesAtOnce(t, s, trim, func(s *Stream) {
			for id := s.first; id.Ms <= entries-kept; id.Ms++ {
				if refs == DropReferences || !s.Needed(id) {
					s.Forget(id)
					s.Delete(id)
				}
			}
			s.maxDeleted = StreamID{} // trimming does not set it
		})
	}
}

// Trimming does what asking each group about each entry would do.
func TestTrimWithRandomGroups(t *testing.T) {
	const entries = 200
	for seed := range uint64(100) {
		r, s := rand.New(rand.NewPCG(seed, 0)), NewStream()
		for ms := range uint64(entries) {
			s.Add(StreamID{Ms: ms + 1}, [][]byte{{'f'}, {'v'}}, NodeLimits{1 + r.Uint32N(20), 1000})
		}
		some := func() StreamID { return StreamID{Ms: 1 + r.Uint64N(entries)} }
		for i := range r.IntN(10) {
			s.AddGroup([]byte{byte(i)}, StreamID{Ms: entries - r.Uint64N(30)}, 0)
			c := s.groups[i].AddConsumer([]byte("c"), 0)
			for range r.IntN(1 << r.IntN(10)) {
				s.groups[i].Deliver(c, Pending{ID: some()})
			}
			s.Delete(some())
		}
		want, end, refs := s.Clone().(*Stream), maxID(some(), some()), References(1+seed%2)
		s.Trim(&Trimming{ByID: true, MinID: end, Refs: refs})
		for id := (StreamID{}); id.Ms <= entries; id.Ms++ {
			stays := hasEntry(want, id)
			if stays && id.Ms < end.Ms && (refs == DropReferences || !want.Needed(id)) {
				stays = false
				want.Forget(id)
			}
			same := slices.EqualFunc(s.groups, want.groups, func(a, b *StreamGroup) bool {
				return (a.pending.get(id) == nil) == (b.pending.get(id) == nil)
			})
			if hasEntry(s, id) != stays || !same {
				t.Fatalf("seed %d: %v should stay: %t; pending as it should: %t", seed, id, stays, same)
			}
		}
	}
}

// Samples and migrations ask for a few parts. A look at the nil group or consumer would panic.
func TestPartsEndWithTheLastOneWanted(t *testing.T) {
	s := longStream(3)
	want, got := s.Count(), 0
	s.groups[0].consumers = append(s.groups[0].consumers, nil)
	s.groups = append(s.groups, nil)
	if s.Elements(0, want, func(Element) bool { got++; return true }); got != want {
		t.Errorf("%d parts, want %d", got, want)
	}
}

// Consumers that keep up have only new entries pending, and each XADD trims an old one.
func TestTrimBelowAllPendingEntriesIsCheap(t *testing.T) {
	cost := func(refs References, groups int) (allocs float64, looked int) {
		s := NewStream()
		for ms := range uint64(50) {
			s.Add(StreamID{Ms: ms + 1}, [][]byte{{'f'}, {'v'}}, NodeLimits{})
		}
		for i := range groups {
			s.AddGroup([]byte{byte(i)}, s.Last(), 0)
			s.groups[i].Deliver(s.groups[i].AddConsumer([]byte("c"), 0), Pending{ID: s.Last()})
		}
		allocs = testing.AllocsPerRun(20, func() {
			_, looked, _ = s.Trim(&Trimming{MaxLen: uint64(s.Len() - 1), Refs: refs})
		})
		return allocs, looked
	}
	for _, refs := range []References{DropReferences, OnlyUnneeded} {
		want, _ := cost(refs, 0)
		if allocs, looked := cost(refs, 100); allocs > want || looked > 100 {
			t.Errorf("%v: %v allocations, want %v; looks at %d", refs, allocs, want, looked)
		}
	}
}
