package shardgroup

import (
	"testing"
	"time"
)

// The master is lost while its witness is replaced, so four members vote. The others restart. The
// new witness is elected, and can commit nothing: the old one needs a data member's snapshot. So
// the replica learns no commit index, and has to take over before it has applied its log.
func TestWitnessThatCannotCommitHandsOver(t *testing.T) {
	inBubble(t, "a b", func(t *testing.T, g *trio) {
		a, b := g.members[0], g.members[1]
		g.addWitness()
		g.leaveWitnessBehind(3 << 20)
		g.net.CutBoth("v", "w")
		v := g.placeWitness("v")
		g.net.Delay("a", "b", 20*time.Millisecond)
		g.until("the new witness votes", func() bool { return v.replica.Configuration().Voters() == 4 })
		g.net.Reset("a", "b") // the replica does not get that entry
		g.stop(a)
		g.restart(b)
		g.restart(v)
		g.net.HealBoth("v", "w")
		g.until("the new witness is elected", v.replica.IsLeader)
		g.net.HealAll()
		if out, err := g.do("GET key:1"); out != "$1\r\n1\r\n" {
			t.Fatalf("%q, %v", out, err)
		}
	})
}
