package slotmap_test

import (
	"errors"
	"testing"

	"github.com/redoubtdb/redoubt/slotmap"
)

// A rebuilt map has n1 alone in its first group, and has missed that n2 has taken its place there.
// n1 returns to g0 only if its first group will come back, with whoever has the data.
func TestLastListedMemberReturns(t *testing.T) {
	old := applyAll(t, startMap(), addNode("n1"), addNode("n2"), addNode("n3"))
	replaced := applyAll(t, old, slotmap.MoveNode("n2", "gn1"), slotmap.ReportLeader("gn1", "n2", 3),
		slotmap.MoveNode("n1", "g0"))
	settled := applyAll(t, replaced, slotmap.DropFormer("n1", "gn1"))
	rebuilt := old.Rebuilt(old, 0, 1)
	leaving := applyAll(t, rebuilt, slotmap.SetLeaving("n2"))
	unmoved := applyAll(t, leaving, settled.ReturnNode("n2", leaving))
	forgetful := applyAll(t, old, slotmap.MoveNode("n3", "gn1"), slotmap.ReportLeader("gn1", "n3", 3),
		slotmap.MoveNode("n1", "g0"), slotmap.DropFormer("n1", "gn1"))
	for _, c := range []struct {
		name         string
		own, rebuilt *slotmap.Map
		want         slotmap.GroupID
	}{
		{"its successor has yet to return", settled, rebuilt, "g0"},
		{"a former member may have the data", replaced, rebuilt, "gn1"},
		{"its successor was not moved back", settled, unmoved, "gn1"},
		{"a member that it has not heard of was not moved back", forgetful, unmoved, "gn1"},
	} {
		m := applyAll(t, c.rebuilt, c.own.ReturnNode("n1", c.rebuilt))
		if got := m.Node("n1").Group; got != c.want || m.IsAwaited("gn1") != (got == "g0") {
			t.Errorf("%s: n1 is in %s, and gn1 awaited: %v", c.name, got, m.IsAwaited("gn1"))
		}
	}
}

// A rebuilt map has missed the join of n2, which is leaving, and only waits for its former group.
func TestLeavingNodeReturns(t *testing.T) {
	old := applyAll(t, startMap(), addNode("n1"))
	own := applyAll(t, old, addNode("n2"), slotmap.MoveNode("n2", "gn1"), slotmap.MoveNode("n2", "g0"),
		slotmap.SetLeaving("n2"), slotmap.DropMember("n2", "g0"))
	rebuilt := old.Rebuilt(old, 0, 1)
	request := own.ReturnNode("n2", rebuilt)
	m := applyAll(t, rebuilt, request)
	if n := m.Node("n2"); !n.Leaving || n.Group != "" || !m.Group("gn1").MayNeed("n2") {
		t.Errorf("it returns as %+v, to %+v", n, m.Group("gn1"))
	}
	m = applyAll(t, m, slotmap.DropFormer("n2", "gn1"), request, slotmap.RemoveNode("n2"))
	if _, err := m.Apply(request); !errors.Is(err, slotmap.ErrNoNode) {
		t.Errorf("a late request, when it has left: %v", err)
	}
}

// The same, but the rebuilt map has n2 in its first group, and from before it lost its disk.
func TestLeavingNodeReturnsWithANewIncarnation(t *testing.T) {
	old := applyAll(t, startMap(), addNode("n1"), addNode("n2"))
	own := applyAll(t, old, slotmap.RenewIncarnation("n2", "", "new"), slotmap.MoveNode("n2", "gn1"),
		slotmap.MoveNode("n2", "g0"), slotmap.SetLeaving("n2"), slotmap.DropMember("n2", "g0"))
	rebuilt := old.Rebuilt(old, 0, 1)
	m := applyAll(t, rebuilt, own.ReturnNode("n2", rebuilt))
	n := m.Node("n2")
	if n.Incarnation != "new" || n.Leaving || n.Group != "gn2" || !m.Group("gn1").MayNeed("n2") {
		t.Errorf("it returns as %+v, to %+v", n, m.Group("gn1"))
	}
}
