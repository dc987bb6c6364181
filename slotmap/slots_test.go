package slotmap_test

import (
	"testing"

	"pgregory.net/rapid"

	"github.com/redoubtdb/redoubt/slotmap"
)

// A change of slots gives their pages other values, and any other change none.
func TestSlotsAreCompared(t *testing.T) {
	m := slotmap.NewMap("c", newNode("a"), slotmap.Group{ID: "g"})
	apply := func(c slotmap.Change) bool {
		t.Helper()
		next, err := m.Apply(c)
		if err != nil {
			t.Fatal(err)
		}
		same := next.Page(0) == m.Page(0)
		m = next
		return same
	}
	all := []slotmap.Range{{Start: 0, End: slotmap.SlotCount - 1}}
	if apply(slotmap.AssignSlots("g", all)) {
		t.Error("the same slots after an assignment")
	}
	if !apply(slotmap.ReportLeader("g", "a", 7)) {
		t.Error("other slots after the report of a leader")
	}
	if apply(slotmap.UnassignSlots("g", []slotmap.Range{{Start: 9, End: 9}}, true)) {
		t.Error("the same slots after one of them was taken away")
	}
	if !apply(slotmap.UnassignSlots("g", []slotmap.Range{slotmap.PageRange(1)}, true)) {
		t.Error("other slots after some of another page were taken away")
	}
}

// The ranges of a group agree with the owners of the slots, as pages begin and cease to be uniform.
func TestRangesAtTheEdgesOfPages(t *testing.T) {
	edges := rapid.SampledFrom([]uint16{0, 1, 100, 255, 256, 257, 511, 512, slotmap.SlotCount - 1})
	rapid.Check(t, func(t *rapid.T) {
		m := slotmap.NewMap("c", newNode("a"), slotmap.Group{ID: "g"})
		for range 8 {
			a, b := edges.Draw(t, "a"), edges.Draw(t, "b")
			some := []slotmap.Range{{Start: min(a, b), End: max(a, b)}}
			change := slotmap.AssignSlots("g", some)
			if m.Owner(a) != "" {
				change = slotmap.UnassignSlots("g", some, true)
			}
			if next, err := m.Apply(change); err == nil { // refused if the slots are of both kinds
				m = next
			}
			for i := range uint16(slotmap.SlotCount) {
				if slotmap.Contains(m.Ranges("g"), i) != (m.Owner(i) == "g") {
					t.Fatalf("slot %d of %q, ranges %v", i, m.Owner(i), m.Ranges("g"))
				}
			}
		}
	})
}
