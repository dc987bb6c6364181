package failover

import (
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/resp/server/cluster"
	"github.com/redoubtdb/redoubt/slotmap"
)

// A master is cut off, and does not notice: a long time-out stands for a pause here. Meanwhile one
// replica is replaced, and the other one dies as the new one is being forgotten. The master must
// not report that one as removed, for never having had it: it has the only copy of later writes.
func TestDeposedMasterLetsNobodyGo(t *testing.T) {
	simtest.Bare(t, 7, func(t *testing.T, c *sim.Cluster) {
		const deposed, fresh, other = 0, 3, 4
		simtest.MasterAndSpares(t, c)
		simtest.ReplicateSoon(t, c, 1, deposed)
		simtest.ReplicateSoon(t, c, 2, deposed)
		simtest.Settled(t, c)
		simtest.LeadWithLongTimeout(t, c, deposed)
		group := sim.GroupOf(c, deposed)
		time.Sleep(35 * time.Second) // no tick of the idle group is due during the pause

		isolateUntilReplaced(t, c, deposed, other)
		successor, replaced := 1, 2
		simtest.Await(t, "a replica leads", func() bool {
			successor, replaced = replaced, successor
			return c.LeadsGroup(successor, group)
		})
		simtest.ReplicateSoon(t, c, fresh, successor)
		simtest.Do(t, c, other, "CLUSTER", "FORGET", string(c.Node(replaced).Self()))
		simtest.Do(t, c, successor, "SET", "k", "v")
		simtest.Await(t, "five metadata voters again", func() bool {
			voters := c.Node(other).MetaVoters()
			return len(voters) == 5 && !slices.Contains(voters, c.Node(deposed).Self())
		})

		c.Kill(successor) // for good
		simtest.Refused(t, c, other, "the work goes on", "CLUSTER", "FORGET",
			string(c.Node(fresh).Self()))
		wantUnaware(t, c.LeadsGroup(deposed, group))
		c.Net.HealAll()
		time.Sleep(3 * time.Second) // for the report that must not come
		c.Kill(deposed)
		c.Hosts[deposed].Args = nil
		simtest.Restart(t, c, deposed)
		wantServedAgain(t, c, deposed, "k")
	})
}

// A master is cut off as above. Its replicas move away, and one of them gives a new member its
// vote, and dies. The map still names the master, which must not tell the new member that it is
// removed: RESET would delete a vote that the group needs.
func TestDeposedMasterLetsNobodyReset(t *testing.T) {
	simtest.Bare(t, 9, func(t *testing.T, c *sim.Cluster) {
		const deposed, fresh = 0, 3
		simtest.MasterAndSpares(t, c)
		simtest.ReplicateSoon(t, c, 1, deposed)
		simtest.ReplicateSoon(t, c, 2, deposed)
		simtest.Settled(t, c)
		simtest.LeadWithLongTimeout(t, c, deposed)
		simtest.Do(t, c, deposed, "SET", "k", "v")
		group := sim.GroupOf(c, deposed)
		time.Sleep(35 * time.Second) // no tick of the idle group is due during the pause

		c.Isolate(deposed)
		for _, h := range []int{1, 2} { // so that the vote is seen before the hand-over
			c.Net.Delay(c.Name(h), c.Name(fresh), 10*time.Millisecond)
			c.Net.Delay(c.Name(fresh), c.Name(h), 10*time.Millisecond)
		}
		var moves sync.WaitGroup
		for h, master := range map[int]int{1: 4, 2: 5, fresh: deposed} {
			moves.Go(func() { c.Call(h, "CLUSTER", "REPLICATE", string(c.Node(master).Self())) })
		}
		successor, other := 1, 2
		for end := time.Now().Add(time.Minute); !votesIn(c, fresh,
			group); time.Sleep(time.Millisecond) {
			// Not await, which looks too seldom: the hand-over follows the vote at once.
			if time.Now().After(end) {
				t.Fatal("the new member gets no vote")
			}
		}
		if c.LeadsGroup(other, group) {
			successor, other = other, successor
		}
		witness := c.WitnessOf(fresh, group)
		c.Kill(successor, other) // the first for good
		if c.Node(fresh).Map().Group(group).Leader != c.Node(deposed).Self() {
			t.Fatal("the map has another master: the test shows nothing")
		}
		moves.Wait()
		time.Sleep(5 * time.Second) // past the time-outs, so that the new member knows no leader
		simtest.Refused(t, c, fresh, "the removal of this node", "CLUSTER", "RESET")
		wantUnaware(t, c.LeadsGroup(deposed, group))
		c.Net.HealBoth(c.Name(deposed), c.Name(fresh))
		simtest.Refused(t, c, fresh, "the removal of this node", "CLUSTER", "RESET")

		c.Kill(deposed, witness) // the second for good
		c.Net.HealAll()
		c.Hosts[deposed].Args = nil
		simtest.Restart(t, c, deposed, other)
		wantServedAgain(t, c, deposed, "k")
	})
}

// The metadata leader is cut off as above. A node joins and gets its vote, and another voter dies.
// The deposed leader must not tell the new voter that it is removed, for never having had it.
func TestDeposedMetadataLeaderLetsNobodyReset(t *testing.T) {
	simtest.Bare(t, 4, func(t *testing.T, c *sim.Cluster) {
		const deposed, fresh = 0, 3
		simtest.Do(t, c, deposed, "CLUSTER", "ADDSLOTSRANGE", "0", "16383")
		c.Stop(deposed)
		c.Hosts[deposed].Args = simtest.LongTimeout
		simtest.Restart(t, c, deposed)
		for _, h := range []int{1, 2} {
			simtest.Meet(t, c, h, deposed)
			simtest.Together(t, c, h+1, deposed, h)
		}
		simtest.Await(t, "three voters", func() bool { return len(c.Node(1).MetaVoters()) == 3 })
		simtest.Await(t, "all know of them", func() bool {
			return len(c.Node(deposed).MetaVoters()) == 3 && len(c.Node(2).MetaVoters()) == 3
		})

		simtest.IsolateUntilFailed(t, c, deposed, 1)
		simtest.Meet(t, c, fresh, 1)
		isolateUntilReplaced(t, c, deposed, 1)
		leader, lost := 1, 2
		if c.LeadsMeta(lost) {
			leader, lost = lost, leader
		}
		c.Kill(lost) // for good
		wantUnaware(t, c.LeadsMeta(deposed))
		c.Net.HealBoth(c.Name(deposed), c.Name(fresh))
		// the deposed one answers first
		c.Net.Delay(c.Name(leader), c.Name(fresh), 5*time.Millisecond)
		simtest.Do(t, c, fresh, "CLUSTER", "RESET")

		c.Kill(deposed)
		c.Net.HealAll()
		c.Hosts[deposed].Args = nil
		simtest.Restart(t, c, deposed)
		simtest.Await(t, "the map can be changed", func() bool {
			return c.Call(leader, "ACL", "SETUSER", "alice").Err == nil
		})
	})
}

// wantUnaware ends a test whose deposed leader does not believe any more that it leads.
func wantUnaware(t *testing.T, leads bool) {
	t.Helper()
	if !leads {
		t.Fatal("the leader knows that it is deposed: the test shows nothing")
	}
}

// votesIn reports whether a host's data member of a group has a vote by its own log.
func votesIn(c *sim.Cluster, host int, group slotmap.GroupID) bool {
	self := c.Node(host).Self()
	return slices.ContainsFunc(c.Node(host).Groups(), func(g cluster.GroupStatus) bool {
		return g.ID == group && slices.ContainsFunc(g.Members, func(m cluster.MemberStatus) bool {
			return m.Node == self && m.Voter && !m.Witness
		})
	})
}

// isolateUntilReplaced is IsolateUntilFailed, and waits until the host has no vote in the metadata
// group, which can then lose another node.
func isolateUntilReplaced(t *testing.T, c *sim.Cluster, h, other int) {
	t.Helper()
	simtest.IsolateUntilFailed(t, c, h, other)
	simtest.Await(t, "another node has its vote", func() bool {
		voters := c.Node(other).MetaVoters()
		return len(voters)%2 == 1 && !slices.Contains(voters, c.Node(h).Self())
	})
}
