package slotmap_test

import (
	"errors"
	"testing"

	"github.com/redoubtdb/redoubt/slotmap"
)

// beforeRecovery has the group g0 of n0, its failed master, and n1. n2 is in the group g2.
func beforeRecovery(t *testing.T) *slotmap.Map {
	m := applyAll(t, startMap(),
		slotmap.AddNode(slotmap.Node{ID: "n1", Incarnation: "1"}, slotmap.Group{ID: "g1"}, nil, 0, 0),
		slotmap.AddNode(slotmap.Node{ID: "n2", Incarnation: "1"}, slotmap.Group{ID: "g2"}, nil, 0, 0),
		slotmap.MoveNode("n1", "g0"), slotmap.ReportLeader("g0", "n0", 7), slotmap.SetHealth("n0", true))
	return applyAll(t, m, slotmap.RaiseLevel(slotmap.LevelThird, m.Version))
}

func beginRecovery(m *slotmap.Map, plan string, origin, lost slotmap.NodeID) slotmap.Change {
	r := slotmap.Recovery{Plan: plan, Origin: origin, Lost: []slotmap.NodeID{lost}}
	return slotmap.BeginRecovery("g0", r, m.Version)
}

func TestBeginRecoveryIsRefused(t *testing.T) {
	m := beforeRecovery(t)
	sealed := applyAll(t, m, beginRecovery(m, "p", "n1", "n0"))
	cancelled := applyAll(t, sealed, slotmap.CancelRecovery("g0", "p"))
	for name, c := range map[string]struct {
		m      *slotmap.Map
		change slotmap.Change
		want   error
	}{
		"below its level":    {startMap(), beginRecovery(startMap(), "p", "n0", "n9"), slotmap.ErrLevel},
		"by a stranger":      {m, beginRecovery(m, "p", "n2", "n0"), slotmap.ErrNotMember},
		"by a failed node":   {m, beginRecovery(m, "p", "n0", "n9"), slotmap.ErrBadChange},
		"a lost node lives":  {m, beginRecovery(m, "p", "n1", "n2"), slotmap.ErrNotFailed},
		"beside another":     {sealed, beginRecovery(sealed, "q", "n1", "n0"), slotmap.ErrBadChange},
		"again after CANCEL": {cancelled, beginRecovery(m, "p", "n1", "n0"), slotmap.ErrVersion},
	} {
		if _, err := c.m.Apply(c.change); !errors.Is(err, c.want) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// A FinishRecovery that comes after the plan has ended, for whatever reason, has no effect.
func TestWhatCancelsARecovery(t *testing.T) {
	m := beforeRecovery(t)
	m = applyAll(t, m, beginRecovery(m, "p", "n1", "n0"))
	for name, c := range map[string]slotmap.Change{
		"the command":        slotmap.CancelRecovery("g0", "p"),
		"a lost node is ok":  slotmap.SetHealth("n0", false),
		"the origin fails":   slotmap.SetHealth("n1", true),
		"the origin moves":   slotmap.MoveNode("n1", "g2"),
		"the origin's disk":  slotmap.RenewIncarnation("n1", "1", "2"),
		"a leader":           slotmap.ReportLeader("g0", "n0", 8),
		"a slot is assigned": slotmap.AssignSlots("g0", []slotmap.Range{{Start: 9, End: 9}}),
	} {
		g := applyAll(t, m, c, slotmap.FinishRecovery("g0", "p", 0)).Group("g0")
		if g.Recovery != nil || g.Generation != 0 {
			t.Errorf("%s: %+v", name, g)
		}
	}
}

// Changes of other plans and groups leave a plan alone. The successor's generation is above all
// that were seen, and neither CANCEL nor the ended group's leader has an effect on it.
func TestFinishRecovery(t *testing.T) {
	m := beforeRecovery(t)
	m = applyAll(t, m, beginRecovery(m, "p", "n1", "n0"), slotmap.CancelRecovery("g0", "q"),
		slotmap.FinishRecovery("g0", "q", 0), slotmap.SetWitness("g0", "n2"),
		slotmap.AssignSlots("g2", []slotmap.Range{{Start: 9, End: 9}}),
		slotmap.FinishRecovery("g0", "p", 4))
	g := m.Group("g0")
	if g.Generation != 5 || g.Origin != "n1" || g.Seed != "p" || g.Recovery != nil ||
		g.Leader != "" || g.Witness != "" {
		t.Errorf("the successor is %+v", g)
	}
	if applyAll(t, m, slotmap.CancelRecovery("g0", "p"), slotmap.FinishRecovery("g0", "p", 4),
		slotmap.ReportLeader("g0", "n0", 9).MadeBy("g0", 0)) != m {
		t.Error("a late change has had an effect")
	}
}
