package slotmap_test

import (
	"testing"

	"github.com/redoubtdb/redoubt/slotmap"
)

// Nodes a and b are one group, c is another, and d has no standalone port.
func TestSentinelMaster(t *testing.T) {
	m := slotmap.NewMap("cluster", slotmap.Node{ID: "d", Incarnation: "1"}, slotmap.Group{ID: "D"})
	m = applyAll(t, m, slotmap.RaiseLevel(slotmap.LevelThird, m.Version))
	for id, group := range map[slotmap.NodeID]slotmap.GroupID{"a": "A", "b": "B", "c": "C"} {
		n := slotmap.Node{ID: id, Incarnation: "1", Access: slotmap.Access{StandalonePort: 6379}}
		m = applyAll(t, m, slotmap.AddNode(n, slotmap.Group{ID: group}, nil, 0, 0))
	}
	slot := func(n uint16) []slotmap.Range { return []slotmap.Range{{Start: n, End: n}} }
	for _, step := range []struct {
		why    string
		change slotmap.Change
		want   slotmap.NodeID
	}{
		{"nothing is served", slotmap.MoveNode("a", "B"), ""},
		{"any node can forward", slotmap.AssignSlots("D", slot(0)), "a"},
		{"a master with slots is better", slotmap.AssignSlots("C", slot(1)), "c"},
		{"it stays", slotmap.AssignSlots("B", slot(2)), "c"},
		{"a master comes before a replica", slotmap.SetHealth("c", true), "b"},
		{"the failed node is back", slotmap.SetHealth("c", false), "b"},
		{"another node stops", slotmap.NameAnother("a"), "b"},
		{"the named one stops", slotmap.NameAnother("b"), "c"},
		{"another node fails", slotmap.SetHealth("b", true), "c"},
		{"only a replica is left", slotmap.SetHealth("c", true), "a"},
		{"nobody can follow it", slotmap.NameAnother("a"), "a"},
		{"nobody is left", slotmap.SetLeaving("a"), ""},
	} {
		var err error
		if m, err = slotmap.Decode([]byte(mustEncode(t, applyAll(t, m, step.change)))); err != nil {
			t.Fatal(err)
		}
		var got slotmap.NodeID
		if n := m.SentinelMaster(); n != nil {
			got = n.ID
		}
		if got != step.want {
			t.Fatalf("%s: %q is named, want %q", step.why, got, step.want)
		}
	}
}
