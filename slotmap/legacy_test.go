package slotmap_test

import (
	"errors"
	"math"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/redoubtdb/redoubt/slotmap"
)

// addNode lets a node join without slots. Its group is named after it.
func addNode(id slotmap.NodeID) slotmap.Change {
	return slotmap.AddNode(slotmap.Node{ID: id, Incarnation: "1"},
		slotmap.Group{ID: "g" + slotmap.GroupID(id)}, nil, 0, 0)
}

// Of two nodes that a rebuilt metadata group has not heard of one returns. One that it has
// forgotten stays out, although that one knows a later map of the old group.
func TestReturn(t *testing.T) {
	left := applyAll(t, startMap(), addNode("n1"), addNode("n2"))
	lost := applyAll(t, left, addNode("n3"),
		slotmap.AssignSlots("gn3", []slotmap.Range{{Start: 7, End: 9}}))
	rebuilt := applyAll(t, left.Rebuilt(left, 0, 1),
		slotmap.SetLeaving("n2"), slotmap.RemoveNode("n2"))
	if !rebuilt.LacksVersion(lost.Version) || rebuilt.LacksVersion(left.Version) {
		t.Error("the map does not know which maps it has come from")
	}
	if _, err := rebuilt.Apply(lost.ReturnNode("n2", rebuilt)); !errors.Is(err, slotmap.ErrNoNode) {
		t.Errorf("a node that was forgotten returns: %v", err)
	}
	if _, err := rebuilt.Apply(left.ReturnNode("n2", rebuilt)); !errors.Is(err, slotmap.ErrNoNode) {
		t.Errorf("a node that was forgotten returns by an old map: %v", err)
	}
	m := applyAll(t, rebuilt, lost.ReturnNode("n3", rebuilt),
		slotmap.ClaimSlots("gn3", []slotmap.Range{{Start: 7, End: 9}}, lost.SlotEpoch(7)))
	if m.Node("n3") == nil || m.Owner(8) != "gn3" || m.SlotEpoch(8) != lost.SlotEpoch(8) {
		t.Errorf("the node that returns is in %q, and its slot is %q's", m.GroupOf("n3").ID, m.Owner(8))
	}
}

// The first to return of a group that a rebuilt metadata group has not heard of is neither its
// leader nor the member that it was rebuilt from. These may never come: the map is sound without
// them, and shows the leader as soon as that says so, in whatever term it has been leading.
func TestReturnOfAGroup(t *testing.T) {
	const group, term = "gn2", 7
	for _, listed := range []bool{true, false} {
		left := applyAll(t, startMap(), addNode("n1"))
		if listed {
			left = applyAll(t, left, addNode("n3"))
		}
		lost := applyAll(t, left, addNode("n2"), addNode("n3"), slotmap.MoveNode("n3", group),
			slotmap.Takeover(group, "n2", 1), slotmap.ReportLeader(group, "n2", term))
		m := left.Rebuilt(left, 0, 1)
		m = applyAll(t, m, lost.ReturnNode("n3", m))
		if err := m.Check(); err != nil {
			t.Errorf("listed %t: %v", listed, err)
		}
		if _, err := slotmap.Decode([]byte(mustEncode(t, m))); err != nil {
			t.Errorf("listed %t: nobody can read the map: %v", listed, err)
		}
		m = applyAll(t, m, lost.ReturnNode("n2", m), slotmap.ReportLeader(group, "n2", term))
		if g := m.Group(group); g.Leader != "n2" {
			t.Errorf("listed %t: the leader is %q", listed, g.Leader)
		}
	}
}

// A rebuilt metadata group has missed that a node lost its disk, and that it became a replica then.
func TestReturnUnderANewName(t *testing.T) {
	left := applyAll(t, startMap(), addNode("n1"), addNode("n2"))
	lost := applyAll(t, left, slotmap.RenewIncarnation("n2", "1", "2"), slotmap.MoveNode("n2", "gn1"))
	m := left.Rebuilt(left, 0, 1)
	m = applyAll(t, m, lost.ReturnNode("n2", m))
	if n := m.Node("n2"); n.Incarnation != "2" || n.Group != "gn1" {
		t.Errorf("it is listed as %+v", n)
	}
}

// Nodes change groups and masters at will, and a rebuild misses it. They return in any order. No
// group counts as ended meanwhile unless it has, and in the end each node has its place again.
func TestAllReturnToTheirPlaces(t *testing.T) {
	ids := []slotmap.NodeID{"n1", "n2", "n3", "n4", "n5"}
	rapid.Check(t, func(r *rapid.T) {
		left := applyAll(t, startMap(), addNode("n1"), addNode("n2"), addNode("n3"),
			slotmap.AssignSlots("gn1", []slotmap.Range{{Start: 7, End: 7}}),
			slotmap.AssignSlots("gn2", []slotmap.Range{{Start: 8, End: 8}}))
		lost := applyAll(t, left, addNode("n4"), addNode("n5"))
		for term := range rapid.Uint64Range(1, 12).Draw(r, "moves") {
			id := rapid.SampledFrom(ids).Draw(r, "node")
			from, to := lost.GroupOf(id).ID, rapid.SampledFrom(lost.Groups()).Draw(r, "group").ID
			if len(lost.GroupOf(id).Members) == 1 {
				lost = applyAll(t, lost, lost.Abandon(from))
			}
			if moved, err := lost.Apply(slotmap.MoveNode(id, to)); err == nil {
				lost = applyAll(t, moved, moved.DropFormer(id, from), slotmap.ReportLeader(to, id, term+2))
			}
		}
		m := left.Rebuilt(left, 0, 1)
		for _, id := range rapid.Permutation(ids).Draw(r, "order") {
			m = applyAll(t, m, lost.ReturnNode(id, m))
			for _, g := range left.Groups() {
				if lost.Group(g.ID) != nil && m.Group(g.ID) == nil && !m.IsAwaited(g.ID) {
					r.Fatalf("group %s has ended\n%s%s", g.ID, render(lost), render(m))
				}
			}
		}
		for _, id := range ids {
			if g := m.GroupOf(id).ID; g != lost.GroupOf(id).ID || m.IsAwaited(g) {
				r.Fatalf("node %s is in %s\n%s%s", id, g, render(lost), render(m))
			}
		}
	})
}

// An incarnation that has got a successor since the rebuild does not take its place back.
func TestNoReturnUnderAnEndedName(t *testing.T) {
	left := applyAll(t, startMap(), addNode("n1"))
	lost, rebuilt := applyAll(t, left, addNode("n2")), left.Rebuilt(left, 0, 1)
	renew, again := slotmap.RenewIncarnation("n1", "1", "2"), addNode("n1")
	again.Node.Incarnation = "2"
	for name, changes := range map[string][]slotmap.Change{
		"rejoined":    {renew},
		"added again": {slotmap.Leave("n1", ""), again},
		"returned":    {applyAll(t, lost, renew).ReturnNode("n1", rebuilt)},
	} {
		m := applyAll(t, rebuilt, changes...)
		if _, err := m.Apply(lost.ReturnNode("n1", m)); !errors.Is(err, slotmap.ErrIncarnation) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// Of two rebuilds that know nothing of each other the later one counts, whatever the earlier one's
// luck. No clock keeps a rebuild from outranking the map that it begins with.
func TestOrderOfRebuilds(t *testing.T) {
	const now = 1_800_000_000_000
	old := startMap()
	outranks := func(a, b *slotmap.Map) bool { return a.Version > b.Version && a.Fence > b.Fence }
	if !outranks(old.Rebuilt(old, now+5000, 0), old.Rebuilt(old, now, math.MaxUint32)) {
		t.Error("the earlier one counts")
	}
	for _, clock := range []int64{now, math.MaxInt64, now, 0, math.MinInt64} {
		next := old.Rebuilt(old, clock, 0)
		if !outranks(next, old) || next.Version > math.MaxInt64 {
			t.Errorf("at %d, version %d follows %d", clock, next.Version, old.Version)
		}
		old = next
	}
}

// A node that has left and joined again between two rebuilds returns, unless it is forgotten anew.
func TestReturnAfterTwoRebuilds(t *testing.T) {
	old, again := applyAll(t, startMap(), addNode("n1")), addNode("n1")
	again.Node.Incarnation = "2"
	left := applyAll(t, old.Rebuilt(old, 0, 1), slotmap.Leave("n1", ""))
	lost, m := applyAll(t, left, again), left.Rebuilt(left, 0, 1)
	for name, stale := range map[string]*slotmap.Map{
		"before both":      applyAll(t, old, slotmap.RenewIncarnation("n1", "1", "3")),
		"beside the first": old.Rebuilt(old, 0, 100),
	} {
		if _, err := m.Apply(stale.ReturnNode("n1", m)); !errors.Is(err, slotmap.ErrNoNode) {
			t.Errorf("it returns by a map from %s: %v", name, err)
		}
	}
	m = applyAll(t, m, lost.ReturnNode("n1", m), slotmap.Leave("n1", ""))
	if _, err := m.Apply(lost.ReturnNode("n1", m)); !errors.Is(err, slotmap.ErrNoNode) {
		t.Errorf("it returns although it was forgotten anew: %v", err)
	}
}

// A slot that a rebuilt map has taken from its owner by force can still be claimed, but only by a
// step that the map has missed, or by the last one, and only until it is assigned.
func TestSeizedSlot(t *testing.T) {
	slots := []slotmap.Range{{Start: 7, End: 7}}
	old := applyAll(t, startMap(), addNode("n1"), addNode("n2"), addNode("n3"),
		slotmap.AssignSlots("gn1", slots))
	known := old.SlotEpoch(7)
	applyAll(t, old, slotmap.Leave("n1", ""), slotmap.AssignSlots("gn3", slots)) // never rebuilt

	encoded, err := applyAll(t, old.Rebuilt(old, 0, 1), slotmap.Leave("n1", "")).MarshalJSON()
	if err != nil {
		t.Fatal(err)
	}
	m, err := slotmap.Decode(encoded)
	if err != nil {
		t.Fatal(err)
	}
	for epoch, want := range map[uint64]slotmap.GroupID{
		known - 1: "", known: "gn2", known + 1: "gn2", m.SlotEpoch(7): "",
	} {
		if got := applyAll(t, m, slotmap.ClaimSlots("gn2", slots, epoch)).Owner(7); got != want {
			t.Errorf("after a claim of epoch %d the owner is %q", epoch, got)
		}
	}
	abandoned := old.Rebuilt(old, 0, 1)
	abandoned = applyAll(t, abandoned, abandoned.Abandon("gn1"))
	for epoch, want := range map[uint64]slotmap.GroupID{known - 1: "", known: "gn1"} {
		if got := applyAll(t, abandoned, slotmap.ClaimSlots("gn1", slots, epoch)).Owner(7); got != want {
			t.Errorf("after a claim of epoch %d the owner of an abandoned slot is %q", epoch, got)
		}
	}
	if _, err := m.Apply(slotmap.AssignSlots("gn3", slots)); !errors.Is(err, slotmap.ErrSeized) {
		t.Errorf("it is assigned without asking: %v", err)
	}
	m = applyAll(t, m, slotmap.AssignSlots("gn3", slots).AllowSeized(),
		slotmap.ClaimSlots("gn2", slots, known+1))
	if m.Owner(7) != "gn3" {
		t.Errorf("the owner is %q", m.Owner(7))
	}
}

// Whatever a log has done with a slot that is not known to be committed, the old group may have
// done something else with the same epochs. The rebuilt map takes the claim of that.
func TestStepsThatMayNeverHaveCounted(t *testing.T) {
	slots := []slotmap.Range{{Start: 7, End: 7}}
	free := applyAll(t, startMap(), addNode("n1"), addNode("n2"))
	owned := applyAll(t, free, slotmap.AssignSlots("gn1", slots))
	leaving := applyAll(t, owned, slotmap.BeginHandoff(slots, ""))
	joiner := addNode("n3")
	joiner.Joiner.Slots = slots
	for name, tc := range map[string]struct {
		committed *slotmap.Map
		logged    slotmap.Change
	}{
		"ADDSLOTS":           {free, slotmap.AssignSlots("gn1", slots)},
		"MEET":               {free, joiner},
		"RESET":              {owned, slotmap.Leave("n1", "")},
		"DELSLOTS":           {leaving, slotmap.FinishHandoff(slots, "", leaving.HandoffEpoch(7))},
		"cancelled DELSLOTS": {leaving, slotmap.CancelHandoff(slots, 0)},
	} {
		latest := applyAll(t, tc.committed, tc.logged)
		m := applyAll(t, latest.Rebuilt(tc.committed, 0, 1),
			slotmap.ClaimSlots("gn2", slots, latest.SlotEpoch(7)))
		if m.Owner(7) != "gn2" {
			t.Errorf("%s: the owner is %q", name, m.Owner(7))
		}
	}
}

// A master is being forgotten when it turns out to have a slot. It stays.
func TestOwnerOfAClaimedSlotStays(t *testing.T) {
	slots := []slotmap.Range{{Start: 7, End: 7}}
	old := applyAll(t, startMap(), addNode("n1"))
	for _, c := range []slotmap.Change{
		slotmap.ClaimSlots("gn1", slots, old.Fence+5),
		slotmap.RetakeSlots("gn1", slots, old.Fence+5, true),
	} {
		m := applyAll(t, old.Rebuilt(old, 0, 1), slotmap.SetLeaving("n1"), c)
		if m.Owner(7) != "gn1" || m.Node("n1").Leaving {
			t.Error(c.Kind, render(m))
		}
	}
}

// A master was being forgotten, after a DELSLOTS that the rebuilt map takes back. It stays.
func TestOwnerOfARestoredSlotStays(t *testing.T) {
	slots := []slotmap.Range{{Start: 7, End: 7}}
	committed := applyAll(t, startMap(), addNode("n1"), slotmap.AssignSlots("gn1", slots))
	latest := applyAll(t, committed, committed.Abandon("gn1"), slotmap.SetLeaving("n1"))
	if m := latest.Rebuilt(committed, 0, 1); m.Owner(7) != "gn1" || m.Node("n1").Leaving {
		t.Error(render(m))
	}
}

// pairMap has the group gn1 of n1 and n2, without slots, and n3 and n4 in groups of their own.
func pairMap(t *testing.T) *slotmap.Map {
	t.Helper()
	return applyAll(t, startMap(), addNode("n1"), addNode("n2"), addNode("n3"), addNode("n4"),
		slotmap.MoveNode("n2", "gn1"))
}

// A FORGET that may never have counted does not end a group when its other member is forgotten
// later. One that is known to be committed goes on.
func TestForgetThatMayNeverHaveCounted(t *testing.T) {
	committed := applyAll(t, pairMap(t), slotmap.SetLeaving("n3"))
	latest := applyAll(t, committed, slotmap.SetLeaving("n2"))
	m := applyAll(t, latest.Rebuilt(committed, 0, 1), slotmap.SetLeaving("n1"))
	if m.IsEnding(m.Group("gn1")) || !m.IsEnding(m.Group("gn3")) {
		t.Error(render(m))
	}
	m = applyAll(t, latest, slotmap.SetLeaving("n1")).Rebuilt(latest, 0, 1)
	if m.Node("n1").Leaving || !m.Node("n2").Leaving {
		t.Error(render(m))
	}
}

// The last staying member has left its group by a REPLICATE that never counted, and the old
// metadata group has given that group a slot. The member returns to it.
func TestMoveThatNeverCountedEndsNoGroup(t *testing.T) {
	committed := applyAll(t, pairMap(t), slotmap.SetLeaving("n1"))
	lost := applyAll(t, committed, slotmap.AssignSlots("gn1", []slotmap.Range{{Start: 7, End: 7}}))
	m := applyAll(t, committed, slotmap.MoveNode("n2", "gn3")).Rebuilt(committed, 0, 1)
	if m = applyAll(t, m, lost.ReturnNode("n2", m)); m.Node("n2").Group != "gn1" {
		t.Error(render(m))
	}
}

// A node has left, and joined again. A FORGET from before the rebuild was for its former
// incarnation, however far it has got. One that is sent after the rebuild is for any.
func TestReturnAfterAnEarlierForget(t *testing.T) {
	type changes = []slotmap.Change
	forget, drop := slotmap.SetLeaving("n2"), slotmap.DropMember("n2", "gn1")
	remove, again := slotmap.RemoveNode("n2"), addNode("n2")
	again.Node.Incarnation = "2"
	before := pairMap(t)
	leaving := applyAll(t, before, forget)
	lost := applyAll(t, leaving, drop, remove, again)
	for name, done := range map[string]changes{
		"leaving": {}, "in no group": {drop}, "removed": {drop, remove},
	} {
		t.Run(name, func(t *testing.T) {
			stays := func(m, own *slotmap.Map) bool {
				m, err := m.Apply(own.ReturnNode("n2", m))
				return err == nil && !m.Node("n2").Leaving
			}
			if stays(applyAll(t, before.Rebuilt(before, 0, 1), append(changes{forget}, done...)...), lost) {
				t.Error("it undoes a FORGET from after the rebuild")
			}
			m := applyAll(t, leaving.Rebuilt(leaving, 0, 1), done...)
			if stays(m, applyAll(t, leaving, addNode("n5"))) {
				t.Error("the former incarnation stays")
			}
			m = applyAll(t, m, lost.ReturnNode("n2", m))
			if n := m.Node("n2"); n.Leaving || n.Group != "gn2" {
				t.Errorf("it is listed as %+v", n)
			}
			if _, err := m.Apply(remove); err == nil {
				t.Error("a removal that was planned before its return takes effect")
			}
		})
	}
}

// The leader of a missed generation has it entered as it is, even with a lower term. If it is
// listed in another group it becomes a former member. A claim that comes late has no effect.
func TestClaimGeneration(t *testing.T) {
	old := applyAll(t, startMap(), addNode("n1"), addNode("n2"), slotmap.MoveNode("n1", "g0"),
		slotmap.ReportLeader("g0", "n0", 9))
	rebuilt := old.Rebuilt(old, 0, 1)
	claim := func(leader slotmap.NodeID, generation uint64) slotmap.Change {
		return slotmap.ClaimGeneration("g0", leader, 4).MadeBy("g0", generation)
	}
	if _, err := rebuilt.Apply(claim("unknown", 2)); !errors.Is(err, slotmap.ErrNoNode) {
		t.Errorf("a stranger's claim: %v", err)
	}
	if g := applyAll(t, rebuilt, claim("n2", 2)).Group("g0"); g.Generation != 2 || g.Leader != "" ||
		!slices.Contains(g.Former, "n2") {
		t.Errorf("after a claim from another group: %+v", g)
	}
	m := applyAll(t, rebuilt, claim("n1", 2))
	if g := m.Group("g0"); g.Generation != 2 || g.Leader != "n1" || g.Term != 4 || g.Origin != "" {
		t.Errorf("after the claim: %+v", g)
	}
	if applyAll(t, m, claim("n0", 2), claim("n0", 1)) != m {
		t.Error("a late claim has changed the map")
	}
}

// A missed voter becomes a former member, once. A member and an unknown node do not.
func TestClaimVoter(t *testing.T) {
	old := applyAll(t, startMap(), addNode("n1"))
	m := old.Rebuilt(old, 0, 1)
	for _, id := range []slotmap.NodeID{"n0", "n1", "n1", "unknown"} {
		m = applyAll(t, m, slotmap.ClaimVoter("g0", id))
	}
	if former := m.Group("g0").Former; !slices.Equal(former, []slotmap.NodeID{"n1"}) {
		t.Errorf("the former members are %v", former)
	}
}

// A skipped entry is listed once, without anybody's agreement.
func TestClaimSkipped(t *testing.T) {
	old, e := startMap(), slotmap.LogEntry{Index: 7, Term: 2}
	claim := slotmap.ClaimSkipped("g0", e)
	m := applyAll(t, old.Rebuilt(old, 0, 1), claim, claim, slotmap.ClaimSkipped("unknown", e))
	if skipped := m.Group("g0").Skipped; !slices.Equal(skipped, []slotmap.LogEntry{e}) {
		t.Errorf("the skipped entries are %v", skipped)
	}
}
