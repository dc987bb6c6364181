package sim

import (
	"errors"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/slotmap"
)

// A new node becomes a replica, and one node does not hear of it. That one rebuilds the metadata
// group while it reaches nobody, and has the new node in a group of its own, of which nothing is
// left. When all see each other the node is a replica again. If it had a slot, which it gave back
// before, that is without an owner again.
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
			if err := c.Settle(time.Minute); err != nil {
				t.Error(err)
			}
			if !Until(20*time.Second, isReplica) {
				t.Errorf("it is in %+v", c.Node(0).Map().GroupOf(c.Node(6).Self()))
			}
			if hadSlot {
				do(t, c, c.hostOf(master), "CLUSTER", "ADDSLOTS", slot)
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
// misses it all, and has the node in its former group, which seems to need it. FORGET of the master
// that has left must not end the group whose keys the node has.
func TestMovedMasterKeepsItsKeys(t *testing.T) {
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
		replicateSoon(t, c, moved, left)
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
		await(t, "FORGET", func() bool { return c.Call(by, "CLUSTER", "FORGET", id).Err == nil })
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
		replicateSoon(t, c, replica, master)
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

// A new replica moves to another master, and is being forgotten. Its former group needs its vote:
// the witness is dead. A rebuild has missed its join. It has to return, and keep its copy.
func TestLeavingNodeReturnsWhileItsVoteIsNeeded(t *testing.T) {
	simulate(t, 7, 7, func(t *testing.T, c *Cluster) {
		const by, master, replica = 0, 1, 7
		if err := c.addSpares(1); err != nil {
			t.Fatal(err)
		}
		isolateUntilReplaced(t, c, by, master)
		meet(t, c, replica, master)
		replicateSoon(t, c, replica, master)
		rebuildWhileItLeaves(t, c, by, master, replica)
		await(t, "it is forgotten", func() bool { return len(c.Node(replica).Map().Nodes()) == 1 })
	}, "--cluster-require-full-coverage", "no")
}

// The same with a replica that the rebuilt map lists, but from before it lost its disk.
func TestLeavingNodeReturnsWithANewIncarnation(t *testing.T) {
	simulate(t, 8, 7, func(t *testing.T, c *Cluster) {
		const by, master, replica = 1, 0, 7
		isolateUntilReplaced(t, c, by, master)
		awaitThreeVotes(t, c, by, master, replica)
		c.Kill(replica)
		c.Wipe(replica, false)
		back(t, c, replica)
		await(t, "it has copied the keys", func() bool {
			n := c.Node(replica)
			return n.Map().ByServerID(n.ServerID()) != nil && n.Unsettled() == ""
		})
		rebuildWhileItLeaves(t, c, by, master, replica)
	}, "--cluster-require-full-coverage", "no")
}

// rebuildWhileItLeaves has the only replica of a master move away and be forgotten, while the
// group cannot spare its vote. After a rebuild on by, which is cut off, the group has to serve.
func rebuildWhileItLeaves(t *testing.T, c *Cluster, by, master, replica int) {
	t.Helper()
	slot, id := c.firstSlot(master), c.Node(replica).Self()
	witness := awaitThreeVotes(t, c, by, master, replica)
	do(t, c, master, "SET", keyOf(slot), "kept")
	c.Kill(witness)
	c.Net.CutBoth(c.Name(master), c.Name(replica))
	others := c.allBut(by, master, witness)
	replicateSoon(t, c, replica, others[0])
	refused(t, c, others[1], "not forgotten yet", "CLUSTER", "FORGET", string(id))
	await(t, "it only waits", func() bool { return c.Node(replica).Map().GroupOf(id) == nil })
	c.rebuildMeta(t, by)
	for _, h := range c.allBut(by) {
		c.Net.HealBoth(c.Name(by), c.Name(h))
	}
	await(t, "it hears of the rebuild", func() bool {
		return c.Node(replica).Map().MetaGroup() != 0 || len(c.Node(replica).Map().Nodes()) == 1
	})
	time.Sleep(5 * time.Second) // it would have left by now
	c.Net.HealAll()
	mustKeep(t, c, slot)
}

// awaitThreeVotes waits until a master's replica and a witness vote, and the host away does not.
func awaitThreeVotes(t *testing.T, c *Cluster, away, master, replica int) (witness int) {
	t.Helper()
	await(t, "three votes", func() bool {
		witness = c.witnessOf(master, groupOf(c, master))
		return witness >= 0 && witness != away && c.votes(master, witness) &&
			c.votes(master, replica) && !c.votes(master, away)
	})
	return witness
}

// isolateUntilFailed cuts a host off, and waits until another one has it as failed. So the metadata
// group has a leader again.
func isolateUntilFailed(t *testing.T, c *Cluster, h, other int) {
	t.Helper()
	c.Isolate(h)
	await(t, "the failure", func() bool { return c.Node(other).Map().Node(c.Node(h).Self()).Failed })
}

// isolateUntilReplaced is isolateUntilFailed, and waits until the host has no vote in the metadata
// group, which can then lose another node.
func isolateUntilReplaced(t *testing.T, c *Cluster, h, other int) {
	t.Helper()
	isolateUntilFailed(t, c, h, other)
	await(t, "another node has its vote", func() bool {
		voters := c.Node(other).MetaVoters()
		return len(voters)%2 == 1 && !slices.Contains(voters, c.Node(h).Self())
	})
}

// replicateSoon repeats REPLICATE until it is accepted.
func replicateSoon(t *testing.T, c *Cluster, h, master int) {
	t.Helper()
	await(t, "REPLICATE", func() bool {
		return c.Call(h, "CLUSTER", "REPLICATE", string(c.Node(master).Self())).Err == nil
	})
}

// changePlaces lets the master moved give its slots to the lone node added, which ends its group,
// and take the place of the master replaced. That one becomes a replica of added.
func changePlaces(t *testing.T, c *Cluster, moved, replaced, added int) {
	t.Helper()
	slots := c.Node(moved).Map().Ranges(groupOf(c, moved))[0]
	meet(t, c, added, moved)
	await(t, "the slots go", func() bool {
		return c.Call(added, "CLUSTER", "MIGRATION", "IMPORT",
			strconv.Itoa(int(slots.Start)), strconv.Itoa(int(slots.End))).Err == nil
	})
	replicateSoon(t, c, moved, replaced)
	await(t, "it is the master", func() bool {
		c.Call(moved, "CLUSTER", "FAILOVER")
		return c.leadsGroup(moved, groupOf(c, replaced))
	})
	replicateSoon(t, c, replaced, added)
	awaitNoFormer(t, c, replaced, groupOf(c, moved))
}

// returnInOrder lets hosts hear of the rebuild on the host by, one after the other. Those that have
// heard of it are cut off from the rest.
func returnInOrder(t *testing.T, c *Cluster, by int, hosts ...int) {
	t.Helper()
	for i, h := range hosts {
		heard := append([]int{by}, hosts[:i+1]...)
		c.Net.HealAll()
		c.Net.Partition(c.names(heard), c.names(c.allBut(heard...)))
		await(t, "it returns", func() bool { return c.Node(h).Map().MetaGroup() != 0 })
		time.Sleep(3 * time.Second) // it would have deleted a store by now
	}
}

// A rebuild has missed that two masters have changed places. In whatever order they return, each
// gets its place back, the group that has ended ends again, and all keys are served.
func TestRebuildMissesThatMastersChangedPlaces(t *testing.T) {
	const by, moved, replaced, added = 0, 1, 2, 3
	for _, order := range [][]int{
		{moved, replaced, added}, {replaced, moved, added}, {added, replaced, moved},
	} {
		simulate(t, 3, 3, func(t *testing.T, c *Cluster) {
			if err := c.addSpares(1); err != nil {
				t.Fatal(err)
			}
			slots := []uint16{c.firstSlot(moved), c.firstSlot(replaced)}
			do(t, c, moved, "SET", keyOf(slots[0]), "kept")
			do(t, c, replaced, "SET", keyOf(slots[1]), "kept")
			isolateUntilFailed(t, c, by, moved)
			changePlaces(t, c, moved, replaced, added)
			c.rebuildMeta(t, by)
			returnInOrder(t, c, by, order...)
			mustKeep(t, c, slots[0])
			mustKeep(t, c, slots[1])
			if err := c.Settle(time.Minute); err != nil {
				t.Error(order, err)
			}
		}, "--cluster-require-full-coverage", "no")
	}
}

// As before, and the group of the replaced master gets a replica and a witness. The witness returns
// first. Then the replaced master takes that group out of the map, until a present member returns.
// Its master is dead, so the replica needs the witness.
func TestWitnessStaysWhileItsGroupIsAwaited(t *testing.T) {
	simulate(t, 3, 3, func(t *testing.T, c *Cluster) {
		const by, moved, replaced, added, replica = 0, 1, 2, 3, 4
		if err := c.addSpares(2); err != nil {
			t.Fatal(err)
		}
		slot, id := c.firstSlot(replaced), groupOf(c, replaced)
		isolateUntilFailed(t, c, by, moved)
		changePlaces(t, c, moved, replaced, added)
		meet(t, c, replica, moved)
		replicateSoon(t, c, replica, moved)
		c.Kill(replaced) // so that added gets the witness
		await(t, "the group has a witness", func() bool {
			g := c.Node(moved).Map().Group(id)
			return g.Witness == c.Node(added).Self() && len(g.Former) == 0 &&
				c.Node(moved).Unsettled() == ""
		})
		do(t, c, moved, "SET", keyOf(slot), "kept")
		c.Kill(moved)
		c.Isolate(replica)
		c.rebuildMeta(t, by)
		returnInOrder(t, c, by, added)
		back(t, c, replaced)
		returnInOrder(t, c, by, added, replaced, replica)
		mustKeep(t, c, slot)
	}, "--cluster-require-full-coverage", "no")
}

// A master hands over to a new replica, and moves to another group just after that one is lost for
// good. A rebuild has missed it all. The node has the only copy, so it stays, and takes over.
func TestNodeWithTheOnlyCopyIsNotMovedBack(t *testing.T) {
	simulate(t, 5, 5, func(t *testing.T, c *Cluster) {
		const by, moved, other, lost = 0, 1, 2, 5
		if err := c.addSpares(1); err != nil {
			t.Fatal(err)
		}
		slot := c.firstSlot(moved)
		do(t, c, moved, "SET", keyOf(slot), "kept")
		isolateUntilFailed(t, c, by, moved)
		onlyCopyMovesAndReturns(t, c, slot, by, moved, other, lost)
	}, "--cluster-require-full-coverage", "no")
}

// The same, but the only copy is on a master in between, which the rebuilt map never had in that
// group. The first master stays there, so that the other one can be sent back.
func TestNodeStaysForTheCopyOfAnother(t *testing.T) {
	simulate(t, 5, 5, func(t *testing.T, c *Cluster) {
		const by, moved, other, holder, lost = 0, 1, 2, 5, 6
		if err := c.addSpares(2); err != nil {
			t.Fatal(err)
		}
		slot, id := c.firstSlot(moved), groupOf(c, moved)
		do(t, c, moved, "SET", keyOf(slot), "kept")
		isolateUntilFailed(t, c, by, moved)
		replaceMaster(t, c, holder, moved)
		replicateSoon(t, c, moved, other)
		awaitNoFormer(t, c, moved, id)
		loseSuccessor(t, c, lost, holder)
		replicateSoon(t, c, holder, other)
		c.rebuildMeta(t, by)
		returnInOrder(t, c, by, other, moved, holder, 3, 4)
		replicateSoon(t, c, holder, moved)
		takeOver(t, c, holder)
		mustKeep(t, c, slot)
	}, "--cluster-require-full-coverage", "no")
}

// A master hands over to a replica that is down afterwards, takes the place of an empty master, and
// gets a slot there. A rebuild has missed it all, and the node stays in its first group.
// The empty master returns before the slot is claimed, and must not take that group out of the map:
// its only member has returned already.
func TestGroupStaysForAMemberThatWasNotMovedBack(t *testing.T) {
	simulate(t, 5, 5, func(t *testing.T, c *Cluster) {
		const by, moved, empty, other, successor = 0, 1, 2, 3, 5
		slot := emptyMasterAndSpare(t, c, empty, by)
		id := groupOf(c, empty)
		isolateUntilFailed(t, c, by, moved)
		loseSuccessor(t, c, successor, moved)
		replaceMaster(t, c, moved, empty)
		replicateSoon(t, c, empty, other)
		awaitNoFormer(t, c, moved, id)
		do(t, c, moved, "CLUSTER", "ADDSLOTS", strconv.Itoa(int(slot)))
		do(t, c, moved, "SET", keyOf(slot), "kept")
		c.rebuildMeta(t, by)
		c.Net.Delay(c.Name(moved), c.Name(by), 100*time.Millisecond) // the claim takes that long
		cutOffTogether(c, by, moved)
		await(t, "it returns", func() bool { return c.Node(moved).Map().MetaGroup() != 0 })
		c.Isolate(moved)
		returnInOrder(t, c, by, empty)
		c.Net.HealAll()
		back(t, c, successor)
		mustKeep(t, c, slot)
	}, "--cluster-require-full-coverage", "no")
}

// As before, but the group has its slots all the time. Its first master has been down since before
// the node came, and does not know that the node is a member.
func TestGroupStaysForAMemberThatItsFirstMasterHasMissed(t *testing.T) {
	simulate(t, 6, 6, func(t *testing.T, c *Cluster) {
		const by, moved, first, other, successor, second = 0, 1, 2, 3, 6, 7
		if err := c.addSpares(2); err != nil {
			t.Fatal(err)
		}
		slot, id := c.firstSlot(first), groupOf(c, first)
		leave := func(h int) {
			replicateSoon(t, c, h, other)
			awaitNoFormer(t, c, h, id)
		}
		do(t, c, first, "SET", keyOf(slot), "kept")
		isolateUntilFailed(t, c, by, moved)
		replaceMaster(t, c, second, first)
		leave(first)
		do(t, c, first, "CLUSTER", "SAVECONFIG")
		isolateUntilFailed(t, c, first, moved)
		c.Kill(first)
		loseSuccessor(t, c, successor, moved)
		replaceMaster(t, c, moved, second)
		leave(second)
		c.rebuildMeta(t, by)
		returnInOrder(t, c, by, moved)
		c.Isolate(moved)
		back(t, c, first)
		returnInOrder(t, c, by, first)
		c.Net.HealAll()
		back(t, c, successor)
		mustKeep(t, c, slot)
	}, "--cluster-require-full-coverage", "no")
}

// As TestNodeWithTheOnlyCopyIsNotMovedBack, but the rebuild has also missed that the group has got
// its slot.
func TestNodeWithTheOnlyCopyOfMissedSlotsIsNotMovedBack(t *testing.T) {
	simulate(t, 5, 5, func(t *testing.T, c *Cluster) {
		const by, moved, other, lost = 0, 1, 2, 5
		slot := emptyMasterAndSpare(t, c, moved, by)
		isolateUntilFailed(t, c, by, moved)
		do(t, c, moved, "CLUSTER", "ADDSLOTS", strconv.Itoa(int(slot)))
		do(t, c, moved, "SET", keyOf(slot), "kept")
		onlyCopyMovesAndReturns(t, c, slot, by, moved, other, lost)
	}, "--cluster-require-full-coverage", "no")
}

// onlyCopyMovesAndReturns lets the master moved hand over to the host lost, which dies, and become
// a replica of other. After a rebuild on by it takes its first group over, and must have the key.
func onlyCopyMovesAndReturns(t *testing.T, c *Cluster, slot uint16, by, moved, other, lost int) {
	t.Helper()
	loseSuccessor(t, c, lost, moved)
	replicateSoon(t, c, moved, other)
	c.rebuildMeta(t, by)
	returnInOrder(t, c, by, moved)
	takeOver(t, c, moved)
	mustKeep(t, c, slot)
}

// An empty master hands over to a replica that is down afterwards, moves to another group, and
// takes that one over. A rebuild has missed it all, and the node stays in its first group. It still
// has to claim its generation, or a TAKEOVER by the old master is accepted, and deletes its writes.
func TestMasterOfAMissedTakeoverIsNotMovedBack(t *testing.T) {
	simulate(t, 7, 7, func(t *testing.T, c *Cluster) {
		const by, moved, old, successor = 0, 1, 2, 7
		emptyMasterAndSpare(t, c, moved, by)
		slot, id := c.firstSlot(old), groupOf(c, old)
		isolateUntilFailed(t, c, by, moved)
		loseSuccessor(t, c, successor, moved)
		replicateSoon(t, c, moved, old)
		time.Sleep(10 * time.Second) // the groups settle as far as they can
		witness := c.witnessOf(moved, id)
		c.Kill(old, witness)
		takeOver(t, c, moved)
		do(t, c, moved, "SET", keyOf(slot), "kept")
		back(t, c, witness)
		c.rebuildMeta(t, by)
		returnInOrder(t, c, by, moved)
		c.Net.HealAll()
		back(t, c, successor)
		time.Sleep(10 * time.Second) // all follow the rebuilt map
		back(t, c, old)
		time.Sleep(20 * time.Second) // it would have a master by now
		if c.Node(old).Leaderless() {
			t.Errorf("the group has no master: %s", c.Node(old).Unsettled())
			takeOver(t, c, old)
		}
		mustKeep(t, c, slot)
	}, "--cluster-require-full-coverage", "no")
}

// emptyMasterAndSpare adds a spare host, and takes all slots from a master. It returns one of them,
// when the host observer has heard of that.
func emptyMasterAndSpare(t *testing.T, c *Cluster, master, observer int) (slot uint16) {
	t.Helper()
	if err := c.addSpares(1); err != nil {
		t.Fatal(err)
	}
	slot = c.firstSlot(master)
	do(t, c, master, "CLUSTER", "FLUSHSLOTS")
	await(t, "no owner", func() bool { return c.Node(observer).Map().Owner(slot) == "" })
	return slot
}

// awaitNoFormer waits until, by a host's map, a group has let all its former members go.
func awaitNoFormer(t *testing.T, c *Cluster, h int, id slotmap.GroupID) {
	t.Helper()
	await(t, "the group lets them go", func() bool {
		return len(c.Node(h).Map().Group(id).Former) == 0
	})
}

// replaceMaster lets a node join, if need be, and take the place of a master, which becomes its
// replica.
func replaceMaster(t *testing.T, c *Cluster, h, master int) {
	t.Helper()
	meet(t, c, h, master)
	replicateSoon(t, c, h, master)
	await(t, "it is the master", func() bool {
		c.Call(h, "CLUSTER", "FAILOVER")
		return c.Node(master).Map().GroupOf(c.Node(master).Self()).Leader == c.Node(h).Self()
	})
}

// loseSuccessor lets a node take the place of a master without replicas, and kills it. No witness
// of the group can make a store until then, so none has a vote, and the group is left without a
// majority. Otherwise chance would decide whether the former master is elected again.
func loseSuccessor(t *testing.T, c *Cluster, successor, master int) {
	t.Helper()
	witness := "witness-" + string(groupOf(c, master))
	for _, h := range c.hosts {
		await(t, "an earlier witness is gone", func() bool {
			stores, _ := h.disk.GroupNames()
			return !slices.Contains(stores, witness)
		})
		h.disk.SetFault(func(what, name string) error {
			if what == "group" && name == witness {
				return errors.New("too many open files")
			}
			return nil
		})
		defer h.disk.SetFault(nil)
	}
	replaceMaster(t, c, successor, master)
	c.Kill(successor)
}

// A node has the rebuilt map, but its disk is slow, so it is still a member of the old metadata
// group. That one has its majority and commits a change, which the node must not acknowledge.
func TestChangeThatOnlyTheOldMetadataGroupCommits(t *testing.T) {
	bare(t, 5, func(t *testing.T, c *Cluster) {
		masterAndSpares(t, c)
		followers := c.allBut(0, metaLeader(c))
		slow, stale := followers[0], followers[1]
		c.Isolate(stale)
		c.rebuildMeta(t, stale)
		c.hosts[slow].disk.SetFault(func(what, _ string) error {
			if what == "config" {
				time.Sleep(3 * time.Second) // it saves the map before it leaves the old group
			}
			return nil
		})
		c.Net.HealBoth(c.Name(stale), c.Name(slow))
		await(t, "the rebuilt map", func() bool { return c.Node(slow).Map().MetaGroup() != 0 })
		refused(t, c, slow, "has just been rebuilt", "FUNCTION", "LOAD",
			"#!lua name=l\nredis.register_function('one', function() return 1 end)")
		c.hosts[slow].disk.SetFault(nil)
	})
}

// missReplicate has a node rebuild the metadata group alone, from a map that lacks a REPLICATE.
// The rebuilt group is idle afterwards.
func missReplicate(t *testing.T, c *Cluster, stale, moved, master int) {
	t.Helper()
	c.Isolate(stale)
	replicateSoon(t, c, moved, master)
	c.rebuildMeta(t, stale)
	await(t, "the others are marked as failed", func() bool {
		return c.all(func(h int) bool {
			return h == stale || c.Node(stale).Map().Node(c.Node(h).Self()).Failed
		})
	})
}

// A node asks to return to a rebuilt map, whose leader is slow to answer. Meanwhile the old
// metadata group moves it to another master. The request that is under way must not undo that.
func TestReplicateWhileANodeAsksToReturn(t *testing.T) {
	bare(t, 5, func(t *testing.T, c *Cluster) {
		masterAndSpares(t, c)
		followers := c.allBut(0, metaLeader(c))
		stale, moved := followers[0], followers[1]
		missReplicate(t, c, stale, moved, followers[2])
		var asked atomic.Bool
		answers := make(chan struct{})
		c.hosts[stale].disk.SetFault(func(what, _ string) error {
			if what == "log" {
				asked.Store(true)
				<-answers
			}
			return nil
		})
		answer := sync.OnceFunc(func() { close(answers) })
		defer answer()
		c.Net.HealBoth(c.Name(stale), c.Name(moved))
		await(t, "the node asks to return", asked.Load)
		do(t, c, moved, "CLUSTER", "REPLICATE", string(c.Node(0).Self()))
		answer()
		await(t, "it has returned", func() bool { return c.Node(moved).Map().MetaGroup() != 0 })
		if groupOf(c, moved) != groupOf(c, 0) {
			t.Error("REPLICATE has answered OK, and was undone")
		}
	})
}

// The first call of such a node gets no answer. Meanwhile it is sent back to the master with which
// the rebuilt map has it, and follows that map. It must not go on asking the other nodes.
func TestReplicateBackWhileANodeAsksToReturn(t *testing.T) {
	bare(t, 5, func(t *testing.T, c *Cluster) {
		masterAndSpares(t, c)
		followers := c.allBut(0, metaLeader(c))
		stale, moved, other := followers[0], followers[1], followers[2]
		replicateSoon(t, c, moved, 0)
		settled(t, c)
		missReplicate(t, c, stale, moved, other)
		c.Net.HealBoth(c.Name(stale), c.Name(moved))
		c.Net.DropDials(c.Name(moved), c.Name(stale), busPort)
		time.Sleep(3 * time.Second) // it has got the map, and its call takes five seconds
		do(t, c, moved, "CLUSTER", "REPLICATE", string(c.Node(0).Self()))
		for _, h := range c.allBut(stale, moved) {
			c.Net.HealBoth(c.Name(stale), c.Name(h))
		}
		if Until(20*time.Second, func() bool { return groupOf(c, moved) != groupOf(c, 0) }) {
			t.Error("REPLICATE has answered OK, and was undone")
		}
		c.Net.HealAll()
		sees(t, c, stale, "afterwards", c.allBut()...)
	})
}
