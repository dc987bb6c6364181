package sim

import (
	"slices"
	"strconv"
	"testing"
	"time"
)

// A new node becomes a replica, and one node does not hear of it. That one rebuilds the metadata
// group while it reaches nobody, and has the new node in a group of its own, of which nothing is
// left. When all see each other the node is a replica again. If it had a slot, which it gave back
// before, the map has that too, and an operator lets it take the group over, empty.
func TestRebuildMissesAReplica(t *testing.T) {
	for _, hadSlot := range []bool{false, true} {
		simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
			if err := c.addSpares(1); err != nil {
				t.Fatal(err)
			}
			meet(t, c, 6, 0)
			together(t, c, 7, 0, 1, 2, 3, 4, 5, 6)
			slot := strconv.Itoa(int(c.firstSlot(0)))
			if hadSlot {
				do(t, c, 0, "CLUSTER", "DELSLOTS", slot)
				do(t, c, 6, "CLUSTER", "ADDSLOTS", slot)
			}
			if err := c.Settle(time.Minute); err != nil {
				t.Fatal(err)
			}
			left := 5
			if c.leadsMeta(left) {
				left = 4
			}
			c.Isolate(left)
			if hadSlot {
				do(t, c, 6, "CLUSTER", "DELSLOTS", slot)
			}
			isReplica := func() bool {
				return slices.Contains(c.Node(0).Map().GroupOf(c.Node(0).Self()).Members,
					c.Node(6).Self()) && c.Node(6).Unsettled() == ""
			}
			master := c.Node(0).Map().GroupOf(c.Node(0).Self()).Leader
			do(t, c, 6, "CLUSTER", "REPLICATE", string(master))
			if !Until(20*time.Second, isReplica) {
				t.Fatal("it does not become a replica")
			}
			time.Sleep(5 * time.Second) // nothing is left of its own group
			c.rebuildMeta(t, left)
			c.Net.HealAll()
			together(t, c, 7, 0, 1, 2, 3, 4, 5, 6)
			if !Until(time.Minute, func() bool { return c.Node(6).Map().MetaGroup() != 0 }) {
				t.Fatal("it does not hear of the rebuilt metadata group")
			}
			if hadSlot {
				takeOver(t, c, 6)
			}
			if err := c.Settle(time.Minute); err != nil {
				t.Error(err)
			}
			if !hadSlot && !Until(20*time.Second, isReplica) {
				t.Errorf("it is in %+v", c.Node(0).Map().GroupOf(c.Node(6).Self()))
			}
			verify(t, c)
		}, "--cluster-require-full-coverage", "no")
	}
}

// A replica goes to an empty master, which then gets a slot. The rebuilt map has missed both. The
// master is dead and is being forgotten when the replica returns: that takes a while, since it is
// the witness of a group without a leader.
func TestReturnToAGroupThatIsBeingForgotten(t *testing.T) {
	simulate(t, 5, 4, func(t *testing.T, c *Cluster) {
		master, leader, former := c.witnessApart(t)
		id, other := c.Node(master).Self(), c.hostOf(former.Leader)
		replica := c.hostOf(former.Members[0]) + c.hostOf(former.Members[1]) - other
		left := c.allBut(master, leader, other, replica)[0]
		slot := c.firstSlot(master)
		do(t, c, master, "CLUSTER", "FLUSHSLOTS")
		await(t, "an empty master", func() bool {
			return c.Node(left).Map().Count(groupOf(c, master)) == 0
		})
		c.Isolate(left)
		do(t, c, replica, "CLUSTER", "REPLICATE", string(id))
		do(t, c, master, "CLUSTER", "ADDSLOTS", strconv.Itoa(int(slot)))
		time.Sleep(10 * time.Second) // the group has a witness
		do(t, c, master, "SET", keyOf(slot), "kept")
		do(t, c, master, "WAIT", "1", "5000")
		c.Kill(master, other, replica)
		c.rebuildMeta(t, left)
		c.Net.HealAll()
		await(t, "the failure", func() bool { return c.Node(left).Map().Node(id).Failed })
		refused(t, c, left, "not forgotten yet", "CLUSTER", "FORGET", string(id))
		back(t, c, replica)
		await(t, "the return", func() bool { return c.Node(replica).Map().MetaGroup() != 0 })
		back(t, c, other)
		mustKeep(t, c, slot)
	}, "--cluster-require-full-coverage", "no")
}

// A master has given its slots to another one, and has then taken that one's place. A rebuild
// misses it all, and leaves the node in its former group, which seems to need it. FORGET of the
// master that has left must not end the group whose keys the node has.
func TestNodeThatIsNotMovedBackKeepsItsKeys(t *testing.T) {
	simulate(t, 3, 3, func(t *testing.T, c *Cluster) {
		const left, moved, by = 0, 1, 2
		id, key, former := string(c.Node(left).Self()), keyOf(c.firstSlot(left)), groupOf(c, moved)
		slots := c.Node(moved).Map().Ranges(former)[0]
		do(t, c, left, "SET", key, "1")
		do(t, c, by, "CLUSTER", "SAVECONFIG")
		c.Kill(by)
		sees(t, c, left, "missed", moved)
		do(t, c, left, "CLUSTER", "MIGRATION", "IMPORT",
			strconv.Itoa(int(slots.Start)), strconv.Itoa(int(slots.End)))
		replicates := func() bool { return c.Call(moved, "CLUSTER", "REPLICATE", id).Err == nil }
		await(t, "it is a replica", replicates)
		await(t, "it is the master", func() bool {
			c.Call(moved, "CLUSTER", "FAILOVER")
			return c.Master(slots.Start) == moved
		})
		c.addHost(3, c.hosts[0].args) // the metadata group needs another vote
		back(t, c, 3)
		meet(t, c, 3, moved)
		await(t, "FORGET", func() bool { return c.Call(moved, "CLUSTER", "FORGET", id).Err == nil })
		together(t, c, 1, left)
		do(t, c, moved, "CLUSTER", "SAVECONFIG")
		c.Kill(moved, 3)
		back(t, c, by)
		c.rebuildMeta(t, by)
		back(t, c, moved)
		await(t, "the slots are claimed", func() bool { return c.Node(by).Map().Count(former) == 0 })
		refused(t, c, by, "only copy", "CLUSTER", "FORGET", id)
		await(t, "it goes back", replicates)
		await(t, "the key is served", func() bool {
			return c.Call(moved, "GET", key).Value.String() == "1"
		})
	}, "--cluster-require-full-coverage", "no")
}

// A replica goes to another master. A rebuild misses that, and FORGET of the replica begins before
// it returns. Its former group lets it go, but its present one needs its vote: the witness is dead.
func TestForgetWaitsForAGroupThatARebuildHasMissed(t *testing.T) {
	simulate(t, 4, 4, func(t *testing.T, c *Cluster) {
		const master, former, left = 0, 1, 2
		replica := addReplica(t, c, former)
		id, key := c.Node(replica).Self(), keyOf(c.firstSlot(master))
		c.Isolate(left)
		await(t, "it is sent on", func() bool {
			return c.Call(replica, "CLUSTER", "REPLICATE", string(c.Node(master).Self())).Err == nil
		})
		await(t, "the group has a witness", func() bool {
			g := c.Node(master).Map().Group(groupOf(c, master))
			return g.Witness != "" && g.Witness != c.Node(left).Self() && c.Node(master).Unsettled() == ""
		})
		do(t, c, master, "SET", key, "1")
		witness := c.hostOf(c.Node(master).Map().GroupOf(id).Witness)
		c.rebuildMeta(t, left)
		refused(t, c, left, "not forgotten yet", "CLUSTER", "FORGET", string(id))
		cutOffTogether(c, left, replica) // once the FORGET has ended, it is too late to return
		await(t, "it returns", func() bool { return c.Node(replica).Map().MetaGroup() != 0 })
		c.Net.HealAll()
		c.Isolate(master)
		await(t, "its former group lets it go", func() bool {
			return c.Node(left).Map().GroupOf(id) == nil
		})
		time.Sleep(5 * time.Second) // it would have left by now
		c.Kill(witness)
		c.Net.HealAll()
		await(t, "the key is served", func() bool {
			return c.Call(master, "GET", key).Value.String() == "1"
		})
		await(t, "it is forgotten", func() bool { return c.Node(left).Map().Node(id) == nil })
	}, "--cluster-require-full-coverage", "no")
}
