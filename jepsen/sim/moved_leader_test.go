package sim

import (
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/cmd/redoubt-server/node"
	"github.com/redoubtdb/redoubt/slotmap"
)

// A replica that has moved to another group keeps its vote for a while, and may be elected in its
// former group. It serves no client there, so it has to hand over to any member that can.

// The replica is elected while its master is down, and the metadata group has no majority. It
// cannot change the group's members then. The master comes back, and serves.
func TestMovedReplicaHandsOverWithoutMetadata(t *testing.T) {
	simulate(t, 8, 4, func(t *testing.T, c *Cluster) {
		master, replica, witness := groupWithFewMetaVotes(t, c)
		group, key := groupOf(c, master), keyOf(c.firstSlot(master))
		do(t, c, master, "SET", key, "v")
		c.Kill(master)
		moveAway(t, c, replica, master)
		await(t, "the witness is not wanted", func() bool { return c.witnessOf(replica, group) < 0 })
		c.Kill(c.allBut(replica, witness)...)
		leads := func() bool { return c.leads(replica, node.Leadership{Group: group}) }
		if leads() {
			t.Fatal("the replica was elected beside a metadata leader: the test shows nothing")
		}
		await(t, "the replica leads", leads)
		back(t, c, master)
		wantServedAgain(t, c, master, key)
		if c.Node(master).MetaLeader() != "" {
			t.Error("the metadata group has a leader: the test shows nothing")
		}
	})
}

// groupWithFewMetaVotes returns the hosts of a group that have no majority in the metadata group,
// and whose master does not lead that. Host i is a master, and host i+4 its replica.
func groupWithFewMetaVotes(t *testing.T, c *Cluster) (master, replica, witness int) {
	t.Helper()
	voters := c.Node(metaLeader(c)).MetaVoters()
	isLearner := func(h int) bool { return !slices.Contains(voters, c.Node(h).Self()) }
	for master := range 4 {
		hosts := []int{master, master + 4, c.witnessOf(master, groupOf(c, master))}
		if master != metaLeader(c) && slices.ContainsFunc(hosts, isLearner) {
			return hosts[0], hosts[1], hosts[2]
		}
	}
	t.Fatalf("the metadata voters are %v", voters)
	return 0, 0, 0
}

// A group goes to a new node, which copies the keys for a minute. Meanwhile the replica is moved
// away, and the master is being forgotten. The master restarts, and serves until the copy is done.
func TestMovedReplicaHandsOverToALeavingMaster(t *testing.T) {
	bare(t, 5, func(t *testing.T, c *Cluster) {
		const master, replica, fresh, other = 0, 1, 2, 3
		masterAndSpares(t, c)
		replicateSoon(t, c, replica, master)
		settled(t, c)
		setKilobytes(t, c, master, 2000)
		do(t, c, master, "SET", "k", "v")
		id, group := c.Node(master).Self(), groupOf(c, master)
		for _, h := range c.allBut(fresh) {
			c.Net.Narrow(c.Name(h), c.Name(fresh), 30_000)
		}
		replicateSoon(t, c, fresh, master)
		replicateSoon(t, c, replica, other)
		refused(t, c, other, "the work goes on", "CLUSTER", "FORGET", string(id))
		c.Kill(master)
		await(t, "the replica leads", func() bool {
			return c.leads(replica, node.Leadership{Group: group})
		})
		back(t, c, master)
		wantServedAgain(t, c, master, "k")
		if !Until(5*time.Minute, func() bool { return c.Node(other).Map().Node(id) == nil }) {
			t.Fatal("the master is not forgotten")
		}
		wantServedAgain(t, c, fresh, "k")
	}, "--raft-snapshot-entries", "100", "--raft-trailing-entries", "10")
}

// The master comes back while its link to the elected replica is cut. It serves with the witness.
func TestMovedReplicaCannotReachTheMaster(t *testing.T) {
	simulate(t, 8, 4, func(t *testing.T, c *Cluster) {
		master, replica, witness := groupWithFewMetaVotes(t, c)
		group, key := groupOf(c, master), keyOf(c.firstSlot(master))
		do(t, c, master, "SET", key, "v")
		c.Kill(master)
		moveAway(t, c, replica, master)
		leads := func() bool { return c.leads(replica, node.Leadership{Group: group}) }
		await(t, "the replica leads", leads)
		await(t, "the master is marked as failed", func() bool {
			m := c.Node(replica).Map()
			return m.Node(m.Group(group).Members[0]).Failed
		})
		await(t, "the replica leads", leads)
		if Until(20*time.Second, func() bool { return !leads() }) {
			t.Error("the replica gives way, though no member could serve")
		}
		c.Net.CutBoth(c.Name(master), c.Name(replica))
		c.Net.Delay(c.Name(witness), c.Name(master), 30*time.Millisecond) // the replica answers first
		back(t, c, master)
		wantServedAgain(t, c, master, key)
		do(t, c, master, "SET", key, "w")
	})
}

// The master dies while the replica that stays restarts, so the moved one is elected. It hands over
// when the other has applied its log, though the witness has no vote yet.
func TestMovedReplicaHandsOverBesideASlowLearner(t *testing.T) {
	besideASlowLearner(t, func(t *testing.T, c *Cluster, master, stays, moved int) {
		group := groupOf(c, master)
		c.Kill(stays)
		do(t, c, master, "SET", "k", "v")
		c.Kill(master)
		c.slowApply(stays, "large", 50*time.Millisecond)
		back(t, c, stays)
		await(t, "the moved replica leads", func() bool { return c.leadsGroup(moved, group) })
		wantServedAgain(t, c, stays, "k")
	})
}

// Nor does a master with a full disk wait for that vote.
func TestFullMasterHandsOverBesideASlowLearner(t *testing.T) {
	besideASlowLearner(t, func(t *testing.T, c *Cluster, master, stays, _ int) {
		c.hosts[master].full.Store(true)
		if !Until(10*time.Second, func() bool { return c.Call(stays, "SET", "k", "v").Err == nil }) {
			t.Fatalf("the master keeps its place, and answers %v", c.Call(master, "SET", "k", "v").Err)
		}
	})
}

// besideASlowLearner moves one of two replicas away, and calls f. The witness that replaces it
// copies for a minute. It lacks so few entries that each leader tries all that time to promote it.
func besideASlowLearner(t *testing.T, f func(t *testing.T, c *Cluster, master, stays, moved int)) {
	t.Helper()
	bare(t, 6, func(t *testing.T, c *Cluster) {
		const master, stays, moved, other = 0, 1, 2, 3
		masterAndSpares(t, c)
		replicateSoon(t, c, stays, master)
		replicateSoon(t, c, moved, master)
		settled(t, c)
		for range 30 {
			do(t, c, master, "SET", "large", strings.Repeat("x", 200_000))
		}
		for _, member := range []int{master, stays, moved} {
			for _, spare := range c.allBut(master, stays, moved) {
				c.Net.Narrow(c.Name(member), c.Name(spare), 100_000)
			}
		}
		replicateSoon(t, c, moved, other)
		await(t, "the copy has begun", func() bool {
			group := groupOf(c, master)
			witness := c.witnessOf(master, group)
			return witness >= 0 && c.Node(witness).WitnessLog(group) > 0
		})
		f(t, c, master, stays, moved)
		if c.votes(stays, c.witnessOf(stays, groupOf(c, stays))) {
			t.Error("the witness has its vote: the test shows nothing")
		}
	})
}

// moveAway sends the replica to another of the first four hosts than its master.
func moveAway(t *testing.T, c *Cluster, replica, master int) {
	t.Helper()
	other := slices.IndexFunc([]int{0, 1, 2, 3}, func(h int) bool { // REPLICATE waits for a witness
		return h != master && c.witnessOf(h, groupOf(c, h)) != replica
	})
	do(t, c, replica, "CLUSTER", "REPLICATE", string(c.Node(other).Self()))
}

// A master is cut off, and does not notice: a long time-out stands for a pause here. Its replicas
// move away just then. One of them leads and removes two others, but the map does not get its term.
// The two are sent back. Without their stores they would follow the deposed master, as a majority.
func TestMovedLeaderGivesNoMajorityToADeposedMaster(t *testing.T) {
	bare(t, 9, func(t *testing.T, c *Cluster) {
		const deposed = 0
		replicas := []int{1, 2, 3, 4}
		masterAndSpares(t, c)
		for _, h := range replicas {
			replicateSoon(t, c, h, deposed)
		}
		settled(t, c)
		leadWithLongTimeout(t, c, deposed)
		group := groupOf(c, deposed)

		c.Isolate(deposed)
		var moves sync.WaitGroup
		for _, h := range replicas {
			moves.Go(func() { c.Call(h, "CLUSTER", "REPLICATE", string(c.Node(h+4).Self())) })
		}
		moves.Wait()
		time.Sleep(10 * time.Second) // for the removals, and the deletions that must not follow
		leader := slices.IndexFunc(c.allBut(), func(h int) bool {
			return h != deposed && c.leadsGroup(h, group)
		})
		removed := slices.DeleteFunc(replicas, func(h int) bool {
			return c.counts(leader, group, c.Node(h).Self())
		})
		if len(removed) != 2 {
			t.Fatalf("host %d has removed %v", leader, removed)
		}

		c.Kill(leader)
		for _, h := range removed {
			replicateSoon(t, c, h, deposed)
		}
		wantUnaware(t, c.leadsGroup(deposed, group))
		for _, h := range removed {
			c.Net.HealBoth(c.Name(h), c.Name(deposed))
		}
		if Until(20*time.Second, func() bool { return c.Call(deposed, "SET", "k", "v").Err == nil }) {
			t.Error("the deposed master acknowledges a write")
		}
		c.Net.HealAll()
		start(t, c, leader)
	})
}

// wantServedAgain checks that a host soon serves a key that was set to "v".
func wantServedAgain(t *testing.T, c *Cluster, host int, key string) {
	t.Helper()
	if !Until(10*time.Second, func() bool { return c.Call(host, "GET", key).Value.String() == "v" }) {
		t.Fatalf("GET: %v; host %d serves the slot", c.Call(host, "GET", key).Err,
			c.Master(slotmap.KeySlot([]byte(key))))
	}
}
