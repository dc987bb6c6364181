package sim

import (
	"slices"
	"strconv"
	"testing"
	"time"
)

// missAGroup lets a node join with a group of its own, host 6, and get a slot and a key, and
// somebody's replica become its replica. One host, left, does not hear of any of it, and is still
// cut off.
func missAGroup(t *testing.T, c *Cluster) (left, replica int, slot uint16) {
	t.Helper()
	if err := c.addSpares(1); err != nil {
		t.Fatal(err)
	}
	left, replica = -1, -1
	for h := range 6 {
		switch {
		case c.leadsMeta(h):
		case c.leadsGroup(h, groupOf(c, h)):
			left = h
		default:
			replica = h
		}
	}
	slot = c.firstSlot(left)
	do(t, c, left, "CLUSTER", "DELSLOTS", strconv.Itoa(int(slot)))
	c.Isolate(left)
	meet(t, c, 6, replica)
	others := slices.DeleteFunc([]int{0, 1, 2, 3, 4, 5, 6}, func(h int) bool { return h == left })
	together(t, c, 7, others...)
	do(t, c, 6, "CLUSTER", "ADDSLOTS", strconv.Itoa(int(slot)))
	do(t, c, replica, "CLUSTER", "REPLICATE", string(c.Node(6).Self()))
	if !Until(20*time.Second, func() bool { return c.Node(replica).Unsettled() == "" }) {
		t.Fatal(c.Node(replica).Unsettled())
	}
	time.Sleep(5 * time.Second) // the group has a witness
	do(t, c, 6, "SET", keyOf(slot), "kept")
	return left, replica, slot
}

// mustKeep waits until keyOf(slot) is served with the value "kept".
func mustKeep(t *testing.T, c *Cluster, slot uint16) {
	t.Helper()
	if !Until(time.Minute, func() bool {
		h := c.Master(slot)
		return h >= 0 && c.Call(h, "GET", keyOf(slot)).Value.String() == "kept"
	}) {
		t.Errorf("the slot is served by host %d", c.Master(slot))
	}
}

// The metadata group is rebuilt by a node that has not heard of a whole group. That group's replica
// hears of it before the master does, or that one never comes back: the map that the replica is
// shown lacks its group. The replica and the witness are then all that the group has, and what was
// acknowledged stays.
func TestRebuildMissesAGroup(t *testing.T) {
	for _, comesBack := range []bool{true, false} {
		simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
			left, _, slot := missAGroup(t, c)
			if comesBack {
				c.Isolate(6)
			} else {
				c.Kill(6)
			}
			c.rebuildMeta(t, left)
			for h := range 6 {
				c.Net.HealBoth(c.Name(left), c.Name(h))
			}
			time.Sleep(10 * time.Second) // they know the map without their group
			c.Net.HealAll()
			mustKeep(t, c, slot)
		}, "--cluster-require-full-coverage", "no")
	}
}

// The same where the group is well all the time, and its replica returns first: the map shows the
// master as soon as that is back, though it has been leading since before.
func TestReturnedGroupShowsItsMaster(t *testing.T) {
	simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
		left, replica, slot := missAGroup(t, c)
		c.rebuildMeta(t, left)
		c.Net.HealBoth(c.Name(left), c.Name(replica))
		time.Sleep(10 * time.Second) // only the replica is back
		c.Net.HealAll()
		together(t, c, 7, 0, 1, 2, 3, 4, 5, 6)
		if !Until(20*time.Second, func() bool {
			m := c.Node(left).Map()
			g := m.Group(m.Owner(slot))
			return g != nil && g.Leader != "" && c.hostOf(g.Leader) == c.Master(slot)
		}) {
			t.Errorf("host %d is the master, and not shown", c.Master(slot))
		}
	}, "--cluster-require-full-coverage", "no")
}

// The same where the master never comes back, and the witness's node is started again before the
// group has returned: the replica needs its vote.
func TestWitnessOfAMissedGroupRestarts(t *testing.T) {
	simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
		left, replica, slot := missAGroup(t, c)
		witness := c.hostOf(c.Node(6).Map().GroupOf(c.Node(6).Self()).Witness)
		c.Kill(6)
		c.Isolate(replica)
		c.rebuildMeta(t, left)
		for h := range 6 {
			if h != replica {
				c.Net.HealBoth(c.Name(left), c.Name(h))
			}
		}
		if !Until(time.Minute, func() bool { return c.Node(witness).Map().MetaGroup() != 0 }) {
			t.Fatal("the witness does not hear of the rebuilt group")
		}
		time.Sleep(5 * time.Second) // its map is stored
		c.Kill(witness)
		if err := c.Start(witness); err != nil {
			t.Fatal(err)
		}
		time.Sleep(5 * time.Second) // it has started what its map lists
		c.Net.HealAll()
		mustKeep(t, c, slot)
	}, "--cluster-require-full-coverage", "no")
}

// The rebuilt map has missed that a group has a slot, and the group has no leader to claim it. Its
// master is lost. The replica has the last copy, so it must not leave: the group would end.
func TestLastCopyOfMissedSlotsStays(t *testing.T) {
	for _, command := range []string{"REPLICATE", "RESET"} {
		t.Run(command, func(t *testing.T) { testLastCopyOfMissedSlotsStays(t, command) })
	}
}

// missSlots gives hosts 1 and 4, master and replica, a slot with a key. The host left does not hear
// of that, and rebuilds the metadata group when the master and the witness are down.
func missSlots(t *testing.T, c *Cluster) (left, witness int, slot uint16) {
	t.Helper()
	const master, replica = 1, 4
	slot, witness = c.firstSlot(master), c.witnessOf(master, groupOf(c, master))
	left = slices.DeleteFunc(c.allBut(master, replica, witness), c.leadsMeta)[0]
	do(t, c, master, "CLUSTER", "FLUSHSLOTS")
	await(t, "no owner", func() bool { return c.Node(left).Map().Owner(slot) == "" })
	c.Isolate(left)
	do(t, c, master, "CLUSTER", "ADDSLOTS", strconv.Itoa(int(slot)))
	do(t, c, master, "SET", keyOf(slot), "kept")
	do(t, c, master, "WAIT", "1", "5000")
	c.Kill(master, witness)
	c.rebuildMeta(t, left)
	c.Net.HealAll()
	return left, witness, slot
}

func testLastCopyOfMissedSlotsStays(t *testing.T, command string) {
	simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
		const master, replica = 1, 4
		id := c.Node(master).Self()
		left, witness, slot := missSlots(t, c)
		go c.Call(left, "CLUSTER", "FORGET", string(id)) // waits for a leader
		await(t, "FORGET", func() bool { return c.Node(replica).Map().Node(id).Leaving })
		time.Sleep(5 * time.Second) // virtual; the other groups have reported their masters
		words := []string{"CLUSTER", command}
		if command == "REPLICATE" {
			words = append(words, string(c.Node(replica).Map().GroupOf(c.Node(left).Self()).Leader))
		}
		refused(t, c, replica, "only copy", words...)
		back(t, c, witness)
		mustKeep(t, c, slot)
	}, "--cluster-require-full-coverage", "no")
}

// The same, but the replica is told to leave first, and waits for a leader. The master, which is
// dead or has lost its disk, is then the last member that stays, and must not end the group.
func TestLeavingReplicaKeepsMissedSlots(t *testing.T) {
	for _, command := range []string{"FORGET", "RESET", "REPLICATE"} {
		t.Run(command, func(t *testing.T) { testLeavingReplicaKeepsMissedSlots(t, command) })
	}
}

func testLeavingReplicaKeepsMissedSlots(t *testing.T, command string) {
	simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
		const master, replica = 1, 4
		id := c.Node(master).Self()
		left, witness, slot := missSlots(t, c)
		awaitFailed(t, c, id)
		if command != "FORGET" {
			c.Wipe(master, false)
			back(t, c, master)
			await(t, "a rejoin", func() bool { return c.Node(master).MetaLeader() != "" })
		}
		refused(t, c, left, "not forgotten yet", "CLUSTER", "FORGET", string(c.Node(replica).Self()))
		switch other := c.Node(left).Map().GroupOf(c.Node(left).Self()).Leader; command {
		case "FORGET":
			c.Call(left, "CLUSTER", command, string(id))
		case "RESET":
			c.Call(master, "CLUSTER", command)
		case "REPLICATE":
			c.Call(master, "CLUSTER", command, string(other))
		}
		time.Sleep(5 * time.Second) // the group would end meanwhile
		back(t, c, witness)
		mustKeep(t, c, slot)
	}, "--cluster-require-full-coverage", "no")
}

// The same, but the master has lost its disk, and the replica has moved to another group. RESET of
// the master names the replica, and how to get the keys from it.
func TestMovedReplicaKeepsMissedSlots(t *testing.T) {
	simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
		const master, replica = 1, 4
		left, witness, slot := missSlots(t, c)
		c.Wipe(master, false)
		back(t, c, master)
		await(t, "a rejoin", func() bool { return c.Node(master).MetaLeader() != "" })
		replicateSoon(t, c, replica, c.hostOf(c.Node(left).Map().GroupOf(c.Node(left).Self()).Leader))
		await(t, "the master hears of it", func() bool {
			return len(c.Node(master).Map().Group(groupOf(c, master)).Members) == 1
		})
		refused(t, c, master, "and then CLUSTER FAILOVER TAKEOVER", "CLUSTER", "RESET")
		replicateSoon(t, c, replica, master)
		back(t, c, witness)
		mustKeep(t, c, slot)
	}, "--cluster-require-full-coverage", "no")
}

// A rebuild has missed a group. Its replica returns first, without keys, and does not reach the
// witness. It leaves, which ends the group in the map. The witness has to stay for the master.
func TestFirstToReturnLeavesItsGroup(t *testing.T) {
	for _, command := range []string{"REPLICATE", "RESET"} {
		t.Run(command, func(t *testing.T) { testFirstToReturnLeavesItsGroup(t, command) })
	}
}

func testFirstToReturnLeavesItsGroup(t *testing.T, command string) {
	simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
		const master = 6
		left, replica, slot := missAGroup(t, c)
		do(t, c, master, "DEL", keyOf(slot))
		witness := c.witnessOf(master, groupOf(c, master))
		c.rebuildMeta(t, left)
		c.Kill(master)
		c.Net.HealAll()
		c.Net.CutBoth(c.Name(replica), c.Name(witness))
		await(t, "the return", func() bool {
			return c.Node(replica).MetaLeader() == c.Node(left).Self() &&
				c.Node(witness).Map().Version == c.Node(replica).Map().Version
		})
		words := []string{"CLUSTER", command}
		if command == "REPLICATE" {
			words = append(words, string(c.Node(left).Map().GroupOf(c.Node(left).Self()).Leader))
		}
		do(t, c, replica, words...)
		time.Sleep(5 * time.Second) // the witness would go meanwhile
		c.Net.HealAll()
		back(t, c, master)
		await(t, "the slot is served", func() bool {
			h := c.Master(slot)
			return h >= 0 && c.Call(h, "SET", keyOf(slot), "1").Err == nil
		})
	}, "--cluster-require-full-coverage", "no")
}
