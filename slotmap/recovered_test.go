package slotmap_test

import (
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/redoubtdb/redoubt/slotmap"
)

// Slot 7 belongs to gn1, and may be on its way to gn2. Each case gives the groups' latest steps.
func TestRecoveredSettlesASlot(t *testing.T) {
	seven := []slotmap.Range{{Start: 7, End: 7}}
	still := applyAll(t, startMap(), addNode("n1"), addNode("n2"), addNode("n3"),
		slotmap.AssignSlots("gn1", seven), slotmap.AssignSlots("g0", []slotmap.Range{{}}))
	releasing := applyAll(t, still, slotmap.RaiseLevel(slotmap.LevelSecond, still.Version),
		slotmap.BeginMigrations(slotmap.Migration{ID: "m", Slots: seven, From: "gn1", To: "gn2"}),
		slotmap.ReleaseMigration("m", 0, 0))
	e, h := still.SlotEpoch(7), releasing.HandoffEpoch(7)
	returned := applyAll(t, releasing, slotmap.ReturnMigration("m", h, 0))
	done := applyAll(t, releasing, slotmap.FinishMigration("m", h, 0))
	type steps = map[slotmap.GroupID]slotmap.SlotStep
	as := func(state slotmap.SlotState) func(uint64) slotmap.SlotStep {
		return func(epoch uint64) slotmap.SlotStep {
			return slotmap.SlotStep{Slots: seven, Epoch: epoch, State: state}
		}
	}
	open, staged := as(slotmap.SlotOpen), as(slotmap.SlotStaged)
	kept, emptied := as(slotmap.SlotKept), as(slotmap.SlotEmpty)
	for name, c := range map[string]struct {
		m        *slotmap.Map
		steps    steps
		gone     slotmap.GroupID
		owner    slotmap.GroupID
		came     uint64
		same     bool // the slot keeps its epoch
		released bool
	}{
		"at rest":          {m: still, steps: steps{"gn1": open(e)}, owner: "gn1", same: true},
		"owner has no log": {m: still, owner: "gn1", same: true},
		"owner is gone":    {m: still, gone: "gn1"},
		"not released yet": {m: releasing, steps: steps{"gn1": open(e)},
			owner: "gn1"},
		"released": {m: releasing, steps: steps{"gn1": kept(h)},
			owner: "gn1", released: true},
		"keys have left": {m: releasing, steps: steps{"gn1": emptied(h)},
			owner: "gn1", released: true},
		"release missed": {m: still, steps: steps{"gn1": kept(h)},
			owner: "gn1", released: true},
		"staged": {m: releasing, steps: steps{"gn1": kept(h), "gn2": staged(h)},
			owner: "gn2", came: h},
		"source lost its step": {m: still, steps: steps{"gn1": open(e), "gn2": staged(h)},
			owner: "gn2", came: h},
		"source is gone": {m: still, steps: steps{"gn2": staged(h)},
			gone: "gn1", owner: "gn2", came: h},
		"finish missed": {m: still, steps: steps{"gn1": kept(h), "gn2": open(h + 1)},
			owner: "gn2"},
		"return missed": {m: releasing, steps: steps{"gn1": open(h + 1), "gn2": staged(h)},
			owner: "gn1"},
		"returned": {m: returned, steps: steps{"gn1": kept(h), "gn2": staged(h)},
			owner: "gn1", same: true},
		"finished": {m: done, steps: steps{"gn1": kept(h), "gn2": staged(h)},
			owner: "gn2", came: h, same: true},
		"passed on": {m: still,
			steps: steps{"gn1": kept(h), "gn2": emptied(h + 2), "gn3": open(h + 3)},
			owner: "gn3"},
		"passed on, and empty": {m: still, steps: steps{"gn1": kept(h), "gn2": emptied(h + 2)},
			owner: "gn2", released: true},
		"given up before a join": {m: still,
			steps: steps{"gn1": open(e), "gn3": emptied(still.Fence)},
			owner: "gn1", same: true},
		"missed by a rebuild": {m: still.Rebuilt(still, 0, 1),
			steps: steps{"gn1": emptied(h), "gn2": open(h + 1)},
			owner: "gn2"},
	} {
		s := slotmap.Survey{Cluster: "next", Logs: map[slotmap.GroupID]*slotmap.GroupLog{}}
		if c.gone != "" {
			s.Gone = append(s.Gone, c.gone)
		}
		for id, step := range c.steps {
			s.Logs[id] = &slotmap.GroupLog{Steps: []slotmap.SlotStep{step}}
		}
		first, released := c.m.Recovered(c.m, s)
		if err := first.Check(); err != nil || first.MetaGroup() != 0 {
			t.Errorf("%s: %v, metadata group %d", name, err, first.MetaGroup())
		}
		if same := first.SlotEpoch(7) == c.m.SlotEpoch(7); first.Owner(7) != c.owner ||
			first.CameBy(7) != c.came || same != c.same ||
			slotmap.Contains(released, 7) != c.released {
			t.Errorf("%s: owner %q, came by %d, same epoch %t, released %v",
				name, first.Owner(7), first.CameBy(7), same, released)
		}
		for id, step := range c.steps { // the rule by which a leader deletes keys
			stale := step.Epoch <= first.OwnedSince(7)
			if step.State == slotmap.SlotKept && stale == (id == c.owner) {
				t.Errorf("%s: the keys of %s are stale: %t", name, id, stale)
			}
		}
	}
}

func TestRecoveredGroups(t *testing.T) {
	m := applyAll(t, busyMap(t), addNode("n4"), addNode("n5"), slotmap.SetWitness("g0", "n1"),
		slotmap.SetWitness("g1", "n2"), slotmap.SetWitness("gn4", "n2"))
	skipped := []slotmap.LogEntry{{Index: 3, Term: 1}}
	first, _ := m.Recovered(m, slotmap.Survey{
		Cluster: "next", Replaced: []string{"plan"}, Lost: []slotmap.NodeID{"n0", "n2", "n4"},
		Gone: []slotmap.GroupID{"g2"},
		Logs: map[slotmap.GroupID]*slotmap.GroupLog{
			"g0": {Generation: 1, Origin: "n3"},
			"g1": {Voters: []string{"n1:1", m.Node("n5").WitnessID(), "n9:1"}, Skipped: skipped},
		},
	})
	if g := first.Group("g0"); g.Origin != "n3" || g.Generation != 1 || g.Witness != "" ||
		g.Leader != "" || first.Node("n3").Leaving {
		t.Errorf("the successor is %+v, and its origin %+v", g, first.Node("n3"))
	}
	if g := first.Group("g1"); !slices.Equal(g.Former, []slotmap.NodeID{"n5"}) ||
		!slices.Equal(g.Skipped, skipped) || g.Witness != "n2" {
		t.Errorf("the group that goes on is %+v", g)
	}
	if g := first.Group("gn4"); g.Witness != "" || first.IsEnding(g) {
		t.Errorf("the group that is left for later is %+v", g)
	}
	if !first.IsEnding(first.Group("g2")) {
		t.Error("the group that is gone does not end")
	}
	if !first.Succeeds("c") || !first.Succeeds("plan") || first.Succeeds("next") {
		t.Error("it succeeds the wrong clusters")
	}
}

// The lost nodes go on for a while after the newest map that a survivor knows to be committed, and
// the best log may have other changes. The groups that report have followed the lost nodes.
func TestRecoveredFollowsTheGroups(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		goOn := func(m *slotmap.Map) *slotmap.Map {
			for range rapid.IntRange(0, 20).Draw(t, "changes") {
				if next, err := m.Apply(drawChange(t, m)); err == nil {
					m = next
				}
			}
			return m
		}
		committed := goOn(busyMap(t))
		latest, actual := goOn(committed), goOn(committed)
		s := slotmap.Survey{Cluster: "next", Logs: map[slotmap.GroupID]*slotmap.GroupLog{}}
		for _, g := range actual.Groups() {
			if latest.Group(g.ID) == nil || rapid.IntRange(0, 3).Draw(t, "lost") == 0 {
				s.Lost = append(s.Lost, g.Members...)
				continue
			}
			s.Logs[g.ID] = &slotmap.GroupLog{Steps: openGates(actual, g.ID)}
		}
		first, _ := latest.Recovered(committed, s)
		raw, _ := first.MarshalJSON()
		if read, err := slotmap.Decode(raw); err != nil || !read.Succeeds(latest.ClusterID) {
			t.Fatalf("%v\n%s", err, render(first))
		}
		if len(first.Handoffs()) > 0 || first.Fence <= actual.Fence ||
			first.Version <= actual.Version {
			t.Fatalf("it does not outrank the lost map:\n%s%s", render(first), render(actual))
		}
		for i := range uint16(slotmap.SlotCount) {
			want := actual.Owner(i)
			if s.Logs[want] == nil {
				want = committed.Owner(i)
			}
			if got := first.Owner(i); got != want && latest.Group(want) != nil {
				t.Fatalf("slot %d goes to %q, not to %q", i, got, want)
			}
		}
	})
}

// openGates returns the steps of a group that has acquired all its slots.
func openGates(m *slotmap.Map, id slotmap.GroupID) (steps []slotmap.SlotStep) {
	for i := range slotmap.SlotsOf(m.Ranges(id)) {
		n := len(steps)
		if n > 0 && steps[n-1].Epoch == m.SlotEpoch(i) && steps[n-1].Slots[0].End+1 == i {
			steps[n-1].Slots[0].End = i
			continue
		}
		steps = append(steps, slotmap.SlotStep{Slots: []slotmap.Range{{Start: i, End: i}},
			Epoch: m.SlotEpoch(i), State: slotmap.SlotOpen})
	}
	return steps
}
