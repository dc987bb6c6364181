package keyspace

import (
	"bytes"
	"fmt"
	"math"
	"slices"
	"strconv"
	"testing"
	"unsafe"

	"pgregory.net/rapid"
)

// TestElementsNeverChange keeps the elements of small collections, whose blocks are written to in
// place, and looks at them again after many changes, some of which are undone.
func TestElementsNeverChange(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		type kept struct {
			e    []byte
			what string
		}
		var all []kept
		db, key := New(), []byte("key")
		d := db.Slot(0).In(0)
		kind := rapid.SampledFrom([]Kind{KindList, KindSet, KindHash}).Draw(t, "kind")
		v, err := NewValue(kind)
		if err != nil {
			t.Fatal(err)
		}
		d.Put(key, v, 0)
		for range rapid.IntRange(1, 80).Draw(t, "steps") {
			db.BeginUndo()
			v := d.Edit(key)
			b, grow := drawBytes(t), rapid.IntRange(0, 2).Draw(t, "grow") > 0
			switch v := v.(type) {
			case *List:
				mutateList(v, b, grow)
			case *Set:
				if !grow || !v.Add(b) {
					v.Remove(b)
				}
			case *Hash:
				mutateHash(v, b, grow)
			}
			keep := func(e []byte) { all = append(all, kept{e, string(e)}) }
			v.Elements(0, v.Count(), func(e Element) bool {
				keep(e.A)
				keep(e.B)
				return true
			})
			if rapid.IntRange(0, 3).Draw(t, "undo") == 0 {
				db.Undo()
			} else {
				db.EndUndo()
			}
		}
		for _, k := range all {
			if string(k.e) != k.what {
				t.Fatalf("%q has become %q", k.what, k.e)
			}
		}
	})
}

// TestStringBlockLengths: strings of all lengths come out as they went in.
func TestStringBlockLengths(t *testing.T) {
	var b stringBlock
	lengths := []int{0, 1, 127, 128, 129, 255, 256, 1000}
	for _, n := range lengths {
		b.add(bytes.Repeat([]byte{'x'}, n))
	}
	want := 0
	for i, n := range lengths {
		if got := b.at(i); len(got) != n || len(bytes.Trim(got, "x")) > 0 {
			t.Errorf("string %d has %d bytes, want %d", i, len(got), n)
		}
		want += int(blockSize(b.at(i)))
	}
	if int(b.len) != want {
		t.Errorf("%d bytes, want %d", b.len, want)
	}
}

// TestSetOfFewIntegers: such a set is two pieces of memory, and one of them is its head.
func TestSetOfFewIntegers(t *testing.T) {
	var members [][]byte
	for i := range 10 {
		members = append(members, fmt.Append(nil, 1_000_000+i))
	}
	var s *Set
	allocations := testing.AllocsPerRun(10, func() {
		s = NewSet()
		s.AddAll(members)
	})
	head, block := unsafe.Sizeof(*s), s.small.cap
	if allocations != 2 || head != 24 || block != 48 || s.Len() != len(members) {
		t.Errorf("%v allocations, a head of %d bytes, a block of %d, %d members", allocations, head,
			block, s.Len())
	}
}

// TestSetKeepsNoRoomForRepeats: room for a member that was given many times would not be counted.
func TestSetKeepsNoRoomForRepeats(t *testing.T) {
	s := NewSet()
	s.AddAll(slices.Repeat([][]byte{bytes.Repeat([]byte("m"), 31)}, smallLen))
	if s.Len() != 1 || int64(s.small.cap) > s.Size() {
		t.Errorf("%d members in a block of %d bytes count as %d", s.Len(), s.small.cap, s.Size())
	}
}

func TestDecimalLen(t *testing.T) {
	all := []int64{math.MinInt64, math.MaxInt64}
	for n := int64(1); ; n *= 10 {
		if all = append(all, n-1, n, 1-n, -n); n > math.MaxInt64/10 {
			break
		}
	}
	for _, n := range all {
		if got, want := decimalLen(n), len(strconv.FormatInt(n, 10)); got != want {
			t.Errorf("%d has %d characters, want %d", n, got, want)
		}
	}
}

// TestSetsOfNumbers changes a set whose members are integers as a rule, and a list of them beside
// it. The set passes between numbers, text and the large form, also by undoing.
func TestSetsOfNumbers(t *testing.T) {
	digits := func(n int64) string { return strconv.FormatInt(n, 10) }
	integer := rapid.Map(rapid.OneOf(rapid.Int64(), rapid.Int64Range(-130, 130)), digits)
	other := rapid.SampledFrom([]string{"", "-0", "01", "+1", "\x02", "9223372036854775808"})
	rapid.Check(t, func(t *rapid.T) {
		db, key := New(), []byte("key")
		d := db.Slot(0).In(0)
		d.Put(key, NewSet(), 0)
		var want []string
		for range rapid.IntRange(1, 60).Draw(t, "steps") {
			db.BeginUndo()
			s, before := d.Edit(key).(*Set), slices.Clone(want)
			wasSticky, undone := s.Sticky(), rapid.IntRange(0, 3).Draw(t, "undo") == 0
			for range rapid.IntRange(1, 4).Draw(t, "changes") {
				m := integer.Draw(t, "integer")
				switch kind := rapid.IntRange(0, 9).Draw(t, "kind"); {
				case kind == 9 && undone:
					m = other.Draw(t, "other")
				case kind == 8 && len(want) > 0:
					m = rapid.SampledFrom(want).Draw(t, "member")
				}
				if i := slices.Index(want, m); i >= 0 {
					s.Remove([]byte(m))
					want[i] = want[len(want)-1]
					want = want[:len(want)-1]
				} else {
					s.Add([]byte(m))
					want = append(want, m)
				}
				checkMembers(t, s, want)
			}
			if !undone {
				db.EndUndo()
				continue
			}
			db.Undo()
			if want = before; s.Sticky() != wasSticky {
				t.Fatalf("sticky: %v after undoing", s.Sticky())
			}
			checkMembers(t, s, want)
		}
	})
}

// checkMembers wants the members of a set in an order, and the size that they have as text.
func checkMembers(t *rapid.T, s *Set, want []string) {
	var got []string
	s.Each(func(m []byte) bool {
		got = append(got, string(m))
		return true
	})
	if !slices.Equal(got, want) {
		t.Fatalf("members %q, want %q", got, want)
	}
	text := NewSet()
	text.SetSticky()
	for i, m := range want {
		if text.Add([]byte(m)); string(s.At(i)) != m || !s.Has([]byte(m)) {
			t.Fatalf("member %d is %q, want %q; found: %v", i, s.At(i), m, s.Has([]byte(m)))
		}
	}
	if s.Size() != text.Size() || s.Has([]byte("\x04")) {
		t.Fatalf("size %d, as text %d; 2 is found by its bytes: %v", s.Size(), text.Size(),
			s.Has([]byte("\x04")))
	}
}

// TestSmallCollectionsAreSmall: ten elements take little more than their bytes.
func TestSmallCollectionsAreSmall(t *testing.T) {
	const keys, most = 20_000, 320
	makes := map[string]func() Value{
		"hash": func() Value {
			h := NewHash()
			for i := range 10 {
				h.Set(fmt.Append(nil, "field", i), fmt.Append(nil, "value", i))
			}
			return h
		},
		"set": func() Value {
			s := NewSet()
			for i := range 10 {
				s.Add(fmt.Append(nil, "member", i))
			}
			return s
		},
		"list": func() Value {
			l := NewList()
			for i := range 10 {
				l.PushBack(fmt.Append(nil, "element", i))
			}
			return l
		},
	}
	for name, fresh := range makes {
		db := New()
		before := heapInUse()
		for i := range keys {
			db.Slot(uint16(i%16384)).In(0).Put(fmt.Appendf(nil, "key:%010d", i), fresh(), 0)
		}
		if each := (heapInUse() - before) / keys; each > most {
			t.Errorf("a %s of ten takes %d bytes, want %d at most", name, each, most)
		} else {
			t.Logf("a %s of ten takes %d bytes", name, each)
		}
		db.Len()
	}
}
