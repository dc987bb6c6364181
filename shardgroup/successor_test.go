package shardgroup

import (
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/slotmap"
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

// The replica is forgotten and its replacement is down, so the master and two witnesses vote. Then
// the master is lost. The replacement needs a snapshot of keys, which only the new witness has.
func TestWitnessPromotesALearner(t *testing.T) {
	for elected, other := range map[string]string{"v": "w", "w": "v"} {
		t.Run(elected, func(t *testing.T) {
			inBubble(t, "a b", func(t *testing.T, g *trio) {
				a, w := g.members[0], g.addWitness()
				g.fill(tickLagEntries)
				g.until("there is a safe index", func() bool { return w.witness.safe.Load() > 0 })
				g.compactAfterWrite(w)
				g.compactAfterWrite(a)
				g.placeWitness("v", joinAlone("c"), slotmap.MoveNode("c", testGroup),
					slotmap.SetLeaving("b"))
				g.until("the replica is out", func() bool { return a.replica.HasLeft("b:1") })
				g.net.CutBoth("a", other)
				g.writeLong("SET last", 1)
				g.stop(a)
				g.open("c", false)
				if out, err := g.do("GET last"); out != "$1\r\nx\r\n" {
					t.Fatalf("%q, %v", out, err)
				}
			})
		})
	}
}

// An only witness is elected, and hears a learner before the distant replica. Its disk is slow, so
// the learner still has its whole log. The learner has yet to apply it, and must get no vote.
func TestOnlyWitnessPromotesNobody(t *testing.T) {
	inBubble(t, "a b", func(t *testing.T, g *trio) {
		a, w := g.members[0], g.addWitness()
		g.fill(caughtUpEntries + 100)
		done := make(chan struct{})
		defer close(done)
		stall := func(s *testMember) {
			if s.node == "c" {
				<-done
			}
		}
		g.applying.Store(&stall)
		for _, change := range []slotmap.Change{joinAlone("c"), slotmap.MoveNode("c", testGroup)} {
			if _, err := g.Change(t.Context(), change); err != nil {
				t.Fatal(err)
			}
		}
		g.open("c", false)
		g.until("the learner is added", func() bool { return a.replica.Matched("c:1") > 0 })
		g.net.CutBoth("a", "b")
		g.writeLong("SET last", 1)
		g.until("it has the log", func() bool {
			return a.replica.Matched("c:1") == a.replica.LastIndex()
		})
		g.stop(a)
		g.net.Delay("b", "w", 40*time.Millisecond)
		w.disk.SetFault(func(_, _ string) error {
			time.Sleep(60 * time.Millisecond) // a slow disk
			return nil
		})
		g.fill(1)
		if c, _ := w.replica.Configuration().Find("c:1"); c.Voter {
			t.Error("the learner has a vote")
		}
		g.fill(300)
	})
}
