package slotmap_test

import (
	"errors"
	"slices"
	"testing"

	"github.com/redoubtdb/redoubt/slotmap"
)

// applyAll makes changes that must succeed.
func applyAll(t *testing.T, m *slotmap.Map, changes ...slotmap.Change) *slotmap.Map {
	t.Helper()
	for _, c := range changes {
		next, err := m.Apply(c)
		if err != nil {
			t.Fatalf("%s: %v", c.Kind, err)
		}
		m = next
	}
	return m
}

// A node that was taken over alone joins another cluster: its replicas look for its group in the
// generation that it has.
func TestGenerationOutlivesJoin(t *testing.T) {
	lone := applyAll(t, startMap(), slotmap.Takeover("g0", "n0", 3))
	join, err := lone.Join()
	if err != nil {
		t.Fatal(err)
	}
	other := slotmap.NewMap("d", slotmap.Node{ID: "n1", Incarnation: "1"}, slotmap.Group{ID: "g1"})
	if g := applyAll(t, other, join).Group("g0"); g.Generation != 3 || g.Origin != "n0" {
		t.Errorf("it joined with generation %d from %q", g.Generation, g.Origin)
	}
}

// What the leader of an older generation says has no effect, and a lost node that lives refuses the
// change.
func TestOldGenerationIsNotHeard(t *testing.T) {
	m := applyAll(t, startMap(),
		slotmap.AddNode(slotmap.Node{ID: "n1", Incarnation: "1"}, slotmap.Group{ID: "g1"}, nil, 0, 0),
		slotmap.MoveNode("n1", "g0"), slotmap.ReportLeader("g0", "n0", 7).MadeBy("g0", 0))
	_, err := m.Apply(slotmap.Takeover("g0", "n1", 1, "n0"))
	if !errors.Is(err, slotmap.ErrNotFailed) {
		t.Errorf("taken over although the master lives: %v", err)
	}
	m = applyAll(t, m, slotmap.SetHealth("n0", true), slotmap.Takeover("g0", "n1", 1, "n0"),
		slotmap.ReportLeader("g0", "n0", 9).MadeBy("g0", 0))
	if g := m.Group("g0"); g.Leader != "" || g.Term != 7 {
		t.Errorf("the old leader is heard: %q leads in term %d", g.Leader, g.Term)
	}
	m = applyAll(t, m, slotmap.ReportLeader("g0", "n1", 8).MadeBy("g0", 1))
	if g := m.Group("g0"); g.Leader != "n1" {
		t.Errorf("%q leads", g.Leader)
	}
}

// The map keeps a group's witnesses through any number of TAKEOVERs, until the group has a leader.
func TestOlderWitnessesAreKept(t *testing.T) {
	m := applyAll(t, startMap(),
		slotmap.AddNode(slotmap.Node{ID: "n1", Incarnation: "1"}, slotmap.Group{ID: "g1"}, nil, 0, 0),
		slotmap.AddNode(slotmap.Node{ID: "n2", Incarnation: "1"}, slotmap.Group{ID: "g2"}, nil, 0, 0),
		slotmap.SetWitness("g0", "n2"), slotmap.SetWitness("g0", "n1"))
	expect := func(when string, m *slotmap.Map, want ...slotmap.NodeID) {
		t.Helper()
		if got := m.Group("g0").OlderWitnesses; !slices.Equal(got, want) {
			t.Errorf("%s: %v, want %v", when, got, want)
		}
	}
	first := slotmap.Takeover("g0", "n0", 1)
	expect("at the first level", applyAll(t, m, first))
	m = applyAll(t, m, slotmap.RaiseLevel(slotmap.LevelSecond, m.Version), first)
	expect("after a TAKEOVER", m, "n1", "n2")
	m = applyAll(t, m, slotmap.SetWitness("g0", "n1"), slotmap.Takeover("g0", "n0", 2))
	expect("after another", m, "n1", "n2")
	expect("with a leader", applyAll(t, m, slotmap.ReportLeader("g0", "n0", 9).MadeBy("g0", 2)))
}
