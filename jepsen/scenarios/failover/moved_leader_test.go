package failover

import (
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/cmd/redoubt-server/node"
	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/slotmap"
)

// A replica that has moved to another group keeps its vote for a while, and may be elected in its
// former group. It serves no client there, so it has to hand over to any member that can.

// The replica is elected while its master is down, and the metadata group has no majority. It
// cannot change the group's members then. The master comes back, and serves.
func TestMovedReplicaHandsOverWithoutMetadata(t *testing.T) {
	simtest.Simulate(t, 8, 4, func(t *testing.T, c *sim.Cluster) {
		master, replica, witness := groupWithFewMetaVotes(t, c)
		group, key := sim.GroupOf(c, master), sim.KeyOf(c.FirstSlot(master))
		simtest.Do(t, c, master, "SET", key, "v")
		c.Kill(master)
		moveAway(t, c, replica, master)
		simtest.Await(t, "the witness is not wanted", func() bool {
			return c.WitnessOf(replica, group) < 0
		})
		c.Kill(c.AllBut(replica, witness)...)
		leads := func() bool { return leads(c, replica, node.Leadership{Group: group}) }
		if leads() {
			t.Fatal("the replica was elected beside a metadata leader: the test shows nothing")
		}
		simtest.Await(t, "the replica leads", leads)
		simtest.Restart(t, c, master)
		wantServedAgain(t, c, master, key)
		if c.Node(master).MetaLeader() != "" {
			t.Error("the metadata group has a leader: the test shows nothing")
		}
	})
}

// groupWithFewMetaVotes returns the hosts of a group that have no majority in the metadata group,
// and whose master does not lead that. Host i is a master, and host i+4 its replica.
func groupWithFewMetaVotes(t *testing.T, c *sim.Cluster) (master, replica, witness int) {
	t.Helper()
	voters := c.Node(sim.MetaLeader(c)).MetaVoters()
	isLearner := func(h int) bool { return !slices.Contains(voters, c.Node(h).Self()) }
	for master := range 4 {
		hosts := []int{master, master + 4, c.WitnessOf(master, sim.GroupOf(c, master))}
		if master != sim.MetaLeader(c) && slices.ContainsFunc(hosts, isLearner) {
			return hosts[0], hosts[1], hosts[2]
		}
	}
	t.Fatalf("the metadata voters are %v", voters)
	return 0, 0, 0
}

// A group goes to a new node, which copies the keys for a minute. Meanwhile the replica is moved
// away, and the master is being forgotten. The master restarts, and serves until the copy is done.
func TestMovedReplicaHandsOverToALeavingMaster(t *testing.T) {
	simtest.Bare(t, 5, func(t *testing.T, c *sim.Cluster) {
		const master, replica, fresh, other = 0, 1, 2, 3
		simtest.MasterAndSpares(t, c)
		simtest.ReplicateSoon(t, c, replica, master)
		simtest.Settled(t, c)
		simtest.SetKilobytes(t, c, master, 2000)
		simtest.Do(t, c, master, "SET", "k", "v")
		id, group := c.Node(master).Self(), sim.GroupOf(c, master)
		for _, h := range c.AllBut(fresh) {
			c.Net.Narrow(c.Name(h), c.Name(fresh), 30_000)
		}
		simtest.ReplicateSoon(t, c, fresh, master)
		simtest.ReplicateSoon(t, c, replica, other)
		simtest.Refused(t, c, other, "the work goes on", "CLUSTER", "FORGET", string(id))
		c.Kill(master)
		simtest.Await(t, "the replica leads", func() bool {
			return leads(c, replica, node.Leadership{Group: group})
		})
		simtest.Restart(t, c, master)
		wantServedAgain(t, c, master, "k")
		if !sim.Until(5*time.Minute, func() bool { return c.Node(other).Map().Node(id) == nil }) {
			t.Fatal("the master is not forgotten")
		}
		wantServedAgain(t, c, fresh, "k")
	}, "--raft-snapshot-entries", "100", "--raft-trailing-entries", "10")
}

// The master comes back while its link to the elected replica is cut. It serves with the witness.
func TestMovedReplicaCannotReachTheMaster(t *testing.T) {
	simtest.Simulate(t, 8, 4, func(t *testing.T, c *sim.Cluster) {
		master, replica, witness := groupWithFewMetaVotes(t, c)
		group, key := sim.GroupOf(c, master), sim.KeyOf(c.FirstSlot(master))
		simtest.Do(t, c, master, "SET", key, "v")
		c.Kill(master)
		moveAway(t, c, replica, master)
		leads := func() bool { return leads(c, replica, node.Leadership{Group: group}) }
		simtest.Await(t, "the replica leads", leads)
		simtest.Await(t, "the master is marked as failed", func() bool {
			m := c.Node(replica).Map()
			return m.Node(m.Group(group).Members[0]).Failed
		})
		simtest.Await(t, "the replica leads", leads)
		if sim.Until(20*time.Second, func() bool { return !leads() }) {
			t.Error("the replica gives way, though no member could serve")
		}
		c.Net.CutBoth(c.Name(master), c.Name(replica))
		// the replica answers first
		c.Net.Delay(c.Name(witness), c.Name(master), 30*time.Millisecond)
		simtest.Restart(t, c, master)
		wantServedAgain(t, c, master, key)
		simtest.Do(t, c, master, "SET", key, "w")
	})
}

// The master dies while the replica that stays restarts, so the moved one is elected. It hands over
// when the other has applied its log, though the witness has no vote yet.
func TestMovedReplicaHandsOverBesideASlowLearner(t *testing.T) {
	besideASlowLearner(t, func(t *testing.T, c *sim.Cluster, master, stays, moved int) {
		group := sim.GroupOf(c, master)
		c.Kill(stays)
		simtest.Do(t, c, master, "SET", "k", "v")
		c.Kill(master)
		c.SlowApply(stays, "large", 50*time.Millisecond)
		simtest.Restart(t, c, stays)
		simtest.Await(t, "the moved replica leads", func() bool {
			return c.LeadsGroup(moved, group)
		})
		wantServedAgain(t, c, stays, "k")
	})
}

// Nor does a master with a full disk wait for that vote.
func TestFullMasterHandsOverBesideASlowLearner(t *testing.T) {
	besideASlowLearner(t, func(t *testing.T, c *sim.Cluster, master, stays, _ int) {
		c.Hosts[master].Full.Store(true)
		if !sim.Until(10*time.Second, func() bool {
			return c.Call(stays, "SET", "k", "v").Err == nil
		}) {
			t.Fatalf("the master keeps its place, and answers %v",
				c.Call(master, "SET", "k", "v").Err)
		}
	})
}

// besideASlowLearner moves one of two replicas away, and calls f. The witness that replaces it
// copies for a minute. It lacks so few entries that each leader tries all that time to promote it.
func besideASlowLearner(
	t *testing.T, f func(t *testing.T, c *sim.Cluster, master, stays, moved int),
) {
	t.Helper()
	simtest.Bare(t, 6, func(t *testing.T, c *sim.Cluster) {
		const master, stays, moved, other = 0, 1, 2, 3
		simtest.MasterAndSpares(t, c)
		simtest.ReplicateSoon(t, c, stays, master)
		simtest.ReplicateSoon(t, c, moved, master)
		simtest.Settled(t, c)
		for range 30 {
			simtest.Do(t, c, master, "SET", "large", strings.Repeat("x", 200_000))
		}
		for _, member := range []int{master, stays, moved} {
			for _, spare := range c.AllBut(master, stays, moved) {
				c.Net.Narrow(c.Name(member), c.Name(spare), 100_000)
			}
		}
		simtest.ReplicateSoon(t, c, moved, other)
		simtest.Await(t, "the copy has begun", func() bool {
			group := sim.GroupOf(c, master)
			witness := c.WitnessOf(master, group)
			return witness >= 0 && c.Node(witness).WitnessLog(group) > 0
		})
		f(t, c, master, stays, moved)
		if c.Votes(stays, c.WitnessOf(stays, sim.GroupOf(c, stays))) {
			t.Error("the witness has its vote: the test shows nothing")
		}
	})
}

// MoveAway sends the replica to another of the first four hosts than its master.
func moveAway(t *testing.T, c *sim.Cluster, replica, master int) {
	t.Helper()
	other := slices.IndexFunc([]int{0, 1, 2, 3}, func(h int) bool { // REPLICATE waits for a witness
		return h != master && c.WitnessOf(h, sim.GroupOf(c, h)) != replica
	})
	simtest.Do(t, c, replica, "CLUSTER", "REPLICATE", string(c.Node(other).Self()))
}

// A master is cut off, and does not notice: a long time-out stands for a pause here. Its replicas
// move away just then. One of them leads and removes two others, but the map does not get its term.
// The two are sent back. Without their stores they would follow the deposed master, as a majority.
func TestMovedLeaderGivesNoMajorityToADeposedMaster(t *testing.T) {
	simtest.Bare(t, 9, func(t *testing.T, c *sim.Cluster) {
		const deposed = 0
		replicas := []int{1, 2, 3, 4}
		simtest.MasterAndSpares(t, c)
		for _, h := range replicas {
			simtest.ReplicateSoon(t, c, h, deposed)
		}
		simtest.Settled(t, c)
		simtest.LeadWithLongTimeout(t, c, deposed)
		group := sim.GroupOf(c, deposed)

		c.Isolate(deposed)
		var moves sync.WaitGroup
		for _, h := range replicas {
			moves.Go(func() { c.Call(h, "CLUSTER", "REPLICATE", string(c.Node(h+4).Self())) })
		}
		moves.Wait()
		time.Sleep(10 * time.Second) // for the removals, and the deletions that must not follow
		leader := slices.IndexFunc(c.AllBut(), func(h int) bool {
			return h != deposed && c.LeadsGroup(h, group)
		})
		removed := slices.DeleteFunc(replicas, func(h int) bool {
			return c.Counts(leader, group, c.Node(h).Self())
		})
		if len(removed) != 2 {
			t.Fatalf("host %d has removed %v", leader, removed)
		}

		c.Kill(leader)
		for _, h := range removed {
			simtest.ReplicateSoon(t, c, h, deposed)
		}
		wantUnaware(t, c.LeadsGroup(deposed, group))
		for _, h := range removed {
			c.Net.HealBoth(c.Name(h), c.Name(deposed))
		}
		if sim.Until(20*time.Second, func() bool {
			return c.Call(deposed, "SET", "k", "v").Err == nil
		}) {
			t.Error("the deposed master acknowledges a write")
		}
		c.Net.HealAll()
		simtest.Start(t, c, leader)
	})
}

// wantServedAgain checks that a host soon serves a key that was set to "v".
func wantServedAgain(t *testing.T, c *sim.Cluster, host int, key string) {
	t.Helper()
	if !sim.Until(10*time.Second, func() bool {
		return c.Call(host, "GET", key).Value.String() == "v"
	}) {
		t.Fatalf("GET: %v; host %d serves the slot", c.Call(host, "GET", key).Err,
			c.Master(slotmap.KeySlot([]byte(key))))
	}
}
