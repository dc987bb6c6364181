package keyspace

import (
	"fmt"
	"slices"
	"testing"

	"pgregory.net/rapid"
)

// Whoever has the elements of a clone gets those of a later one by what Since says.
func TestDifferencesMakeTheNextValue(t *testing.T) {
	for _, kind := range []Kind{KindList, KindSet, KindHash, KindZSet, KindStream} {
		t.Run(kind.String(), func(t *testing.T) {
			compared := 0
			rapid.Check(t, func(t *rapid.T) { compared += followChanges(t, kind) })
			if compared == 0 {
				t.Error("no value was large enough to be compared")
			}
		})
	}
}

// followChanges changes a value again and again, and returns how often it could be compared with
// what it was before.
func followChanges(t *rapid.T, kind Kind) (compared int) {
	value, err := NewValue(kind)
	if err != nil {
		t.Fatal(err)
	}
	for range rapid.IntRange(1, 5).Draw(t, "edits") {
		mutate(t, value)
	}
	v := value.(Differ)
	there := taken(t, v)
	for range rapid.IntRange(1, 10).Draw(t, "rounds") {
		before := v.Clone()
		mutate(t, v)
		now := v.Clone().(Differ)
		mutate(t, v) // which changes neither clone
		v = now.Clone().(Differ)
		names, elements, ok := since(now, before)
		if !ok {
			there = taken(t, now)
			continue
		}
		compared++
		for _, name := range names {
			if !there.Drop(name) {
				t.Fatalf("there is no %q to be deleted", name)
			}
		}
		for _, e := range elements {
			if !there.Put(e) {
				t.Fatalf("%+v does not fit", e)
			}
		}
		if got, want := elementsOf(there), elementsOf(now); !slices.Equal(got, want) {
			t.Fatalf("the value has\n%q\nwant\n%q", got, want)
		}
	}
	return compared
}

func since(now Differ, before Value) (names [][]byte, elements []Element, ok bool) {
	for next, more := 0, true; more; more = next != 0 {
		next, ok = now.Since(before, next, func(name []byte) { names = append(names, name) },
			func(e Element) { elements = append(elements, e) })
	}
	return names, elements, ok
}

// taken returns a value of its own with the same elements.
func taken(t *rapid.T, v Value) Differ {
	c, err := NewValue(v.Kind())
	if err != nil {
		t.Fatal(err)
	}
	if s, ok := v.(Sticky); ok && s.Sticky() {
		c.(Sticky).SetSticky()
	}
	v.Elements(0, v.Count(), func(e Element) bool {
		if !c.Take(e) {
			t.Fatalf("%+v cannot be taken", e)
		}
		return true
	})
	return c.(Differ)
}

// elementsOf writes the elements, in order where they have one.
func elementsOf(v Value) (all []string) {
	v.Elements(0, v.Count(), func(e Element) bool {
		all = append(all, fmt.Sprintf("%q %q %v %d", e.A, e.B, e.Score, e.Expire))
		return true
	})
	if v.Kind() != KindList && v.Kind() != KindStream {
		slices.Sort(all)
	}
	return all
}

// Where much has changed Since tells it in parts, each of which can be applied by itself.
func TestDifferencesComeInParts(t *testing.T) {
	const many = 40_000
	for _, v := range []Differ{NewSet(), NewHash(), NewZSet()} {
		element := func(i, version int) (e Element) {
			switch e.A = fmt.Append(nil, i); v.Kind() {
			case KindHash:
				e.B, e.Expire = fmt.Append(nil, version*(i%2)), int64(1000+version*(i%3))
			case KindZSet:
				e.Score = float64(version * (i % 2))
			}
			return e
		}
		for i := range many {
			v.Put(element(i, 1))
		}
		before, there := v.Clone(), v.Clone().(Differ)
		for i := range many * 5 / 4 {
			if v.Put(element(i, 2)); i%7 == 0 {
				v.Drop(element(i/2, 2).A) // another one takes its position
			}
		}
		parts := 0
		for next, more := 0, true; more; more = next != 0 {
			var elements []Element
			next, _ = v.Since(before, next, func(name []byte) { there.Drop(name) },
				func(e Element) { elements = append(elements, e) })
			for _, e := range elements {
				there.Put(e)
			}
			parts++
		}
		if equal := slices.Equal(elementsOf(there), elementsOf(v)); !equal || parts < 3 {
			t.Errorf("%s: %d parts, equal in the end: %v", v.Kind(), parts, equal)
		}
	}
}

// What Since says follows the size of the change, not that of the value.
func TestDifferencesAreSmall(t *testing.T) {
	const many, few = 100_000, 40
	list, hash, stream := NewList(), NewHash(), NewStream()
	stream.AddGroup([]byte("g"), StreamID{}, 0)
	group := stream.groups[0]
	for _, name := range []string{"a", "b"} {
		group.AddConsumer([]byte(name), 0)
	}
	for i := range many {
		b := fmt.Appendf(nil, "%07d", i)
		list.PushBack(b)
		hash.Set(b, b)
		hash.SetExpire(b, int64(1000+i))
		stream.Add(StreamID{Ms: uint64(i + 1)}, [][]byte{b, b}, NodeLimits{})
		group.Deliver(group.consumers[0], Pending{ID: StreamID{Ms: uint64(i + 1)}})
	}
	changes := map[string]func(){
		"a queue": func() { list.PopFront(); list.PushBack([]byte("x")) },
		"a stack": func() { list.PushFront([]byte("x")); list.PushFront([]byte("y")); list.PopFront() },
		"inside":  func() { list.Set(many/3, []byte("x")); list.InsertBefore(many/2, []byte("y")) },
		"fields":  func() { hash.Set([]byte("0005000"), []byte("x")); hash.Delete([]byte("0007000")) },
		"times":   func() { hash.SetExpire([]byte("0008000"), 5); hash.SetExpire([]byte("0009000"), 0) },
		"first":   func() { hash.DeleteExpired(1003, &ExpiryBudget{2, 1 << 30}) },
		"a log": func() {
			stream.Add(StreamID{Ms: stream.last.Ms + 1}, [][]byte{{'f'}, {'v'}}, NodeLimits{})
		},
		"trimmed": func() { stream.Trim(&Trimming{MaxLen: uint64(stream.Len() - 150)}) },
		"groups":  func() { group.SetLast(StreamID{Ms: 7}, 7) },
		"seen":    func() { group.SetTimes(group.consumers[1], 7, 7) },
		"active":  func() { group.SetTimes(group.consumers[1], 7, NeverActive) },
		"claimed": func() { group.Deliver(group.consumers[1], Pending{ID: StreamID{Ms: many / 3}}) },
		"acknowledged": func() {
			group.Acknowledge(StreamID{Ms: 1})
			group.Acknowledge(StreamID{Ms: many / 2})
		},
	}
	for name, change := range changes {
		before := []Value{list.Clone(), hash.Clone(), stream.Clone()}
		change()
		total := 0
		for i, v := range []Differ{list, hash, stream} {
			names, elements, ok := since(v, before[i])
			if !ok {
				t.Errorf("%s: a %s is not compared", name, v.Kind())
			}
			total += len(names) + len(elements)
		}
		if total == 0 || total > few {
			t.Errorf("%s: %d elements are sent", name, total)
		}
	}
}
