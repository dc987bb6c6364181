package keyspace

import (
	"fmt"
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
