package membership

import (
	"testing"

	"github.com/redoubtdb/redoubt/slotmap"
)

// Of two lone nodes exactly one moves, and both know which.
func TestStakesOfMeetingNodes(t *testing.T) {
	for stakes, aMoves := range map[[2]stake]bool{
		{stakeNone, stakeSlots}: true,
		{stakeSlots, stakeNone}: false, {stakeSlots, stakeSlots}: false,
	} {
		a := nodeInfo{Node: "a", Known: 1, Stake: stakes[0]}
		b := nodeInfo{Node: "b", Known: 1, Stake: stakes[1]}
		if a.mustJoin(b) != aMoves || b.mustJoin(a) == aMoves {
			t.Errorf("stakes %v: a moves: %v, b moves: %v", stakes, a.mustJoin(b), b.mustJoin(a))
		}
	}
}

func TestLevelsOfMeetingNodes(t *testing.T) {
	node := func(id slotmap.NodeID, known int, level, newest slotmap.Level) nodeInfo {
		return nodeInfo{Node: id, Known: known, Level: level, Newest: newest}
	}
	for _, c := range []struct {
		name     string
		me, them nodeInfo
		moves    bool // I have to move
		possible bool
	}{
		{"two fresh nodes", node("b", 1, 2, 3), node("a", 1, 2, 3), true, true},
		{"the same, seen by the other", node("a", 1, 2, 3), node("b", 1, 2, 3), false, true},
		{"a fresh node and one that serves", node("a", 1, 2, 3), node("b", 1, 3, 3), true, true},
		{"the same, seen by the other", node("b", 1, 3, 3), node("a", 1, 2, 3), false, true},
		{"a fresh node and an old one", node("b", 1, 2, 3), node("a", 1, 1, 2), false, true},
		{"a fresh node and an old cluster", node("a", 1, 2, 3), node("b", 3, 2, 2), true, true},
		{"an old build and a newer level", node("a", 1, 1, 2), node("b", 1, 3, 3), true, false},
		{"the same, seen by the other", node("b", 1, 3, 3), node("a", 1, 1, 2), false, false},
		{"one that serves and an old cluster", node("a", 1, 3, 3), node("b", 3, 2, 2), true, false},
		{"a fresh node and a cluster that may rise", node("a", 1, 2, 3),
			node("b", 3, 1, 2), true, true},
	} {
		if got := c.me.mustJoin(c.them); got != c.moves {
			t.Errorf("%s: moves is %v", c.name, got)
		}
		if err := checkMeetLevels(c.me, c.them); (err == nil) != c.possible {
			t.Errorf("%s: %v", c.name, err)
		}
	}
}
