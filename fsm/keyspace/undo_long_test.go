package keyspace

import (
	"fmt"
	"testing"
	"time"
)

// TestUndoOfPushesIsShort: what was pushed to either end of a long list is taken back in constant
// time. Scripts push to long lists, and each is taken back once.
func TestUndoOfPushesIsShort(t *testing.T) {
	db := New()
	s, key := db.Slot(0).In(0), []byte("l")
	l := NewList()
	for range 3_000_000 {
		l.PushBack(nil)
	}
	s.Put(key, l, 0)
	began := time.Now()
	const rounds = 2000
	for range rounds {
		db.BeginUndo()
		l := s.Edit(key).(*List)
		l.PushFront([]byte("a"))
		l.PushBack([]byte("b"))
		db.Undo()
	}
	if took := time.Since(began) / rounds; took > 20*time.Microsecond {
		t.Errorf("each took %v", took)
	}
	if l := s.Edit(key).(*List); l.Len() != 3_000_000 || len(l.Index(0)) != 0 ||
		len(l.Index(l.Len()-1)) != 0 {
		t.Error("the list is another one")
	}
}

// TestUndoOfPopsIsShort: a transaction that takes some hundred elements at a time from a long list
// kept a copy of its directory for each time, gigabytes in all.
func TestUndoOfPopsIsShort(t *testing.T) {
	const length, taken, times = 1_000_000, 500, 100
	db := New()
	s, key := db.Slot(0).In(0), []byte("l")
	l := NewList()
	for range length {
		l.PushBack(nil)
	}
	s.Put(key, l, 0)
	db.BeginUndo()
	for range times {
		l := s.Edit(key).(*List)
		l.Trim(taken, l.Len()-1)
	}
	if n := len(db.undo.rare.copies); n > 0 {
		t.Errorf("%d copies are kept", n)
	}
	if n := s.Edit(key).(*List).Len(); n != length-taken*times {
		t.Errorf("%d elements are left", n)
	}
	db.Undo()
	if n := s.Edit(key).(*List).Len(); n != length {
		t.Errorf("%d elements are back", n)
	}
}

// A trim of many elements copies no chunk that it removes, wherever the range begins and ends.
func TestTrimDropsWholeChunks(t *testing.T) {
	const length = 100 * chunkMax
	numbers := func(from, to int) *List {
		l := NewList()
		for i := from; i <= to; i++ {
			l.PushBack(fmt.Append(nil, i))
		}
		return l
	}
	db := New()
	d, key := db.Slot(0).In(0), []byte("l")
	d.Put(key, numbers(0, length-1), 0)
	l := d.Edit(key).(*List)
	has := func(from, to int) bool {
		want := numbers(from, to)
		same := l.Len() == want.Len() && l.Size() == want.Size()
		l.RangeBack(func(i int, e []byte) bool {
			same = same && string(e) == string(want.Index(i))
			return same
		})
		return same
	}
	ends := []int{0, 1, 2*chunkMax - 1, 2 * chunkMax, 2*chunkMax + 1, length / 2, length - 1}
	for i, from := range ends {
		for _, to := range ends[i:] {
			right := true
			trim := func(check bool) {
				db.BeginUndo()
				l.Trim(from, to)
				right = right && (!check || has(from, to))
				db.Undo()
			}
			if trim(true); !right || !has(0, length-1) {
				t.Fatalf("%d..%d: wrong after the undo, or before it: %v", from, to, !right)
			}
			if n := testing.AllocsPerRun(1, func() { trim(false) }); n > 20 {
				t.Fatalf("%d..%d: %v allocations", from, to, n)
			}
		}
	}
}
