package membership

import (
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/nemesis"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/slotmap"
)

// A replica moves to another master while its old one is down, and is forgotten at once.
// Its old group still counts its vote and cannot let it go, so it may not begin anew, which
// would empty its disk, before the old master is back.
func TestForgetRightAfterMoving(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		l := sim.StartLoad(c, 2, 11)
		time.Sleep(time.Second)
		m := c.Node(0).Map()
		groupAt := func(h int) *slotmap.Group { return m.GroupOf(c.Node(h).Self()) }
		// Where the replica is the other group's witness it has to be replaced first, and where its
		// master leads the metadata group the change waits. It would be a master by then.
		var master, other int
		for i := range 9 {
			if master, other = i/3, i%3; master != other && !c.LeadsMeta(master) &&
				groupAt(master).Witness != c.Node(other).Self() &&
				groupAt(other).Witness != c.Node(master+3).Self() {
				break
			}
		}
		moves, group := master+3, groupAt(master)
		if group.Leader != c.Node(master).Self() || groupAt(moves) != group {
			t.Fatalf("host %d should be the master of host %d: %+v", master, moves, group)
		}
		witness := c.HostOf(group.Witness)
		forgotten := c.Node(moves).Self()
		counted := func(host int) bool { return c.Counts(host, group.ID, forgotten) }
		if !counted(witness) {
			t.Fatal("the witness does not know the replica")
		}
		c.Kill(master)
		simtest.Do(t, c, moves, "CLUSTER", "REPLICATE", string(c.Node(other).Self()))
		var operator sync.WaitGroup
		defer operator.Wait()
		operator.Go(func() { c.Call(other, "CLUSTER", "FORGET", string(forgotten)) })
		for range 80 {
			time.Sleep(100 * time.Millisecond)
			if len(c.Node(moves).Map().Nodes()) == 1 && counted(witness) {
				t.Fatal("it began anew although its old group counts on it")
			}
		}
		if err := c.Start(master); err != nil {
			t.Fatal(err)
		}
		if !sim.Until(20*time.Second, func() bool {
			return len(c.Node(moves).Map().Nodes()) == 1 && !counted(master)
		}) {
			t.Errorf("it was not forgotten: it knows %d nodes; its old group counts it: %v",
				len(c.Node(moves).Map().Nodes()), counted(master))
		}
		l.Stop()
		if a := l.Check(); len(a.Wrong) > 0 {
			t.Error(a.Wrong)
		}
	})
}

// A node is reset while the others are out of its reach: they list it, and count its votes, until
// somebody forgets it. It may come back under its old id afterwards.
func TestResetOutOfReach(t *testing.T) {
	simtest.Simulate(t, 4, 2, func(t *testing.T, c *sim.Cluster) {
		n := nemesis.NewNemesis(c, &nemesis.Schedule{})
		c.Net.Partition([]string{c.Name(3)}, []string{c.Name(0), c.Name(1), c.Name(2)})
		id := c.Node(3).Self()
		n.Command(3, "CLUSTER", "RESET")
		n.Commands.Wait()
		for i := range 3 { // else its wish to leave would arrive after all
			c.Net.Reset(c.Name(3), c.Name(i))
		}
		c.Net.HealAll()
		if known := c.Node(3).Map().Nodes(); len(known) != 1 {
			t.Fatalf("after the reset it knows %d nodes", len(known))
		}
		time.Sleep(10 * time.Second)
		if c.Node(0).Map().Node(id) == nil {
			t.Fatal("the cluster let the node go by itself")
		}
		n.ForgetReset(simtest.ServiceLimit)
		if err := c.SettleAround(time.Minute); err != nil {
			t.Error(err)
		}
		if c.Node(0).Map().Node(id) != nil {
			t.Error("the cluster lists the node that it forgot")
		}
		simtest.Do(t, c, 0, "CLUSTER", "MEET", c.Name(3), "7000")
		if !sim.Until(20*time.Second, func() bool { return len(c.Node(3).Map().Nodes()) == 4 }) {
			t.Errorf("met again, it knows %d nodes", len(c.Node(3).Map().Nodes()))
		}
		for _, w := range n.Wrong() {
			t.Error(w)
		}
	})
}

// A master without a replica has lost its data. Its reset leaves its slots to whoever is given
// them.
func TestResetAfterLoss(t *testing.T) {
	simtest.Simulate(t, 4, 4, func(t *testing.T, c *sim.Cluster) {
		const lost = 3
		id := c.Node(lost).Self()
		m := c.Node(0).Map()
		slots, before := m.Ranges(m.GroupOf(id).ID), m.Node(id).Incarnation
		c.Kill(lost)
		c.Wipe(lost, false)
		simtest.Restart(t, c, lost)
		if !sim.Until(20*time.Second, func() bool {
			return c.Node(0).Map().Node(id).Incarnation != before &&
				c.Node(lost).Map().Node(id).Incarnation != before
		}) {
			t.Fatal("the node has not come back to its cluster")
		}
		time.Sleep(time.Second) // it starts its group
		simtest.Do(t, c, lost, "CLUSTER", "RESET")
		if !sim.Until(simtest.ServiceLimit, func() bool {
			return c.Node(0).Map().Node(id) == nil
		}) {
			t.Fatalf("the others still list it: %+v", c.Node(0).Map().Node(id))
		}
		for _, r := range slots {
			simtest.Do(t, c, 0, "CLUSTER", "ADDSLOTSRANGE", strconv.Itoa(int(r.Start)),
				strconv.Itoa(int(r.End)))
		}
		if err := c.SettleAround(time.Minute); err != nil {
			t.Error(err)
		}
	})
}

// A master without slots and its replica are forgotten at the same time.
func TestForgetWholeGroup(t *testing.T) {
	simtest.Bare(t, 4, func(t *testing.T, c *sim.Cluster) {
		simtest.Do(t, c, 0, "CLUSTER", "ADDSLOTSRANGE", "0", "16383")
		for i := 1; i < 4; i++ {
			simtest.Meet(t, c, i, 0)
		}
		simtest.Together(t, c, 4, 0, 1, 2, 3)
		simtest.Do(t, c, 2, "CLUSTER", "REPLICATE", string(c.Node(1).Self()))
		if err := c.Settle(time.Minute); err != nil {
			t.Fatal(err)
		}
		var operator sync.WaitGroup
		for _, i := range []int{1, 2} {
			id := string(c.Node(i).Self())
			operator.Go(func() {
				if r := c.Call(0, "CLUSTER", "FORGET", id); r.Err != nil {
					t.Errorf("forgetting host %d: %v", i, r.Err)
				}
			})
		}
		operator.Wait()
		simtest.Together(t, c, 2, 0, 3)
		simtest.Together(t, c, 1, 1)
		simtest.Together(t, c, 1, 2)
	})
}

// A node is told to forget a replica, and what it sends to the metadata leader hangs. Another node
// forgets the replica, which comes back later, and stays when the first change arrives.
func TestLateForgetTakesNobodyOut(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		const late = time.Minute
		leader := sim.MetaLeader(c)
		gone := 3 + (leader+1)%3 // a replica of another group
		by := 3 + (leader+2)%3
		id := string(c.Node(gone).Self())
		c.Net.Delay(c.Name(by), c.Name(leader), late)
		if r := c.Call(by, "CLUSTER", "FORGET", id); r.Err == nil {
			t.Error("the metadata leader has answered: the test shows nothing")
		}
		c.Net.Delay(c.Name(by), c.Name(leader), time.Millisecond)
		simtest.Do(t, c, leader, "CLUSTER", "FORGET", id)
		simtest.Together(t, c, 1, gone)
		simtest.Meet(t, c, gone, leader)
		simtest.Together(t, c, 6, 0, 1, 2, 3, 4, 5)
		simtest.Do(t, c, gone, "CLUSTER", "REPLICATE", string(c.Node((leader+1)%3).Self()))
		time.Sleep(late) // the change arrives
		if c.Node(leader).Map().Node(c.Node(gone).Self()) == nil {
			t.Error("the replica is forgotten once more")
		}
	})
}

// A master whose only replica is dead cannot be forgotten, and is not marked as leaving: it would
// be until the replica is back, and then be gone.
func TestForgetMasterWithDeadReplica(t *testing.T) {
	simtest.Simulate(t, 4, 2, func(t *testing.T, c *sim.Cluster) {
		replica := string(c.Node(2).Self())
		c.Kill(2)
		time.Sleep(5 * time.Second)
		simtest.Refused(t, c, 1, "the node to be forgotten have failed", "CLUSTER", "FORGET",
			string(c.Node(0).Self()))
		simtest.Do(t, c, 1, "CLUSTER", "FORGET", replica)
		simtest.Refused(t, c, 1, "only copy", "CLUSTER", "FORGET", string(c.Node(0).Self()))
		if c.Node(1).Map().Node(c.Node(0).Self()).Leaving {
			t.Error("the master is leaving")
		}
	})
}

// The replica of a dead master has no keys, and is reset. If the master never comes back it can be
// forgotten, and its slots given to another one. If it does, it may be given them again itself.
func TestResetOfTheLastLivingMember(t *testing.T) {
	for _, marked := range []time.Duration{0, 5 * time.Second} {
		for _, comesBack := range []bool{false, true} {
			simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
				master, replica, other := simtest.PairWithoutMeta(t, c)
				slots := c.Node(other).Map().Ranges(
					c.Node(other).Map().GroupOf(c.Node(master).Self()).ID)
				id := string(c.Node(master).Self())
				c.Kill(master)
				time.Sleep(marked)
				simtest.Do(t, c, replica, "CLUSTER", "RESET")
				heir := other
				if comesBack {
					if err := c.Start(master); err != nil {
						t.Fatal(err)
					}
					heir = master
				} else {
					simtest.Do(t, c, other, "CLUSTER", "FORGET", id)
				}
				if !sim.Until(20*time.Second, func() bool {
					return c.Node(heir).Map().Owner(slots[0].Start) == ""
				}) {
					t.Fatal("the slots are not free")
				}
				simtest.Do(t, c, heir, "CLUSTER", "ADDSLOTSRANGE",
					strconv.Itoa(int(slots[0].Start)),
					strconv.Itoa(int(slots[0].End)))
				if !sim.Until(20*time.Second, func() bool {
					return c.Master(slots[0].Start) >= 0
				}) {
					t.Error("the slots have no master")
				}
			})
		}
	}
}

// Nobody is left of a group but its dead master: the replica that took over has lost its majority,
// and was reset and forgotten. A new node can be given the slots.
func TestNewNodeForAGroupWithoutAMaster(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		master, replica, other := simtest.PairWithoutMeta(t, c)
		m := c.Node(other).Map()
		group := m.GroupOf(c.Node(master).Self())
		dead, gone := string(c.Node(master).Self()), string(c.Node(replica).Self())
		witness := c.HostOf(group.Witness)
		c.Kill(master)
		if !sim.Until(10*time.Second, func() bool {
			return c.Node(other).Map().Group(group.ID).Leader == c.Node(replica).Self()
		}) {
			t.Fatal("the replica is not shown as the master")
		}
		c.Kill(witness)
		time.Sleep(5 * time.Second)
		simtest.Do(t, c, replica, "CLUSTER", "RESET")
		simtest.Do(t, c, other, "CLUSTER", "FORGET", gone)
		simtest.Do(t, c, replica, "CLUSTER", "MEET", c.Name(other), "7000")
		simtest.Together(t, c, 6, other, replica)
		simtest.Do(t, c, replica, "CLUSTER", "REPLICATE", dead)
		simtest.Do(t, c, replica, "CLUSTER", "FAILOVER", "TAKEOVER")
		// its group may have had the dead master as a witness
		if err := c.Start(witness); err != nil {
			t.Fatal(err)
		}
		simtest.Do(t, c, other, "CLUSTER", "FORGET", dead)
		slot := m.Ranges(group.ID)[0].Start
		if !sim.Until(20*time.Second, func() bool { return c.Master(slot) == replica }) {
			t.Error("the slots have no master")
		}
	})
}

// A master is away while its slots are given to another one. It comes back with its old map, by
// which they are its own and its log has given them up, and reaches the metadata group late.
func TestMasterWithAnOldMapTakesNoSlots(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		master, replica, other := simtest.PairWithoutMeta(t, c)
		m := c.Node(other).Map()
		group := m.GroupOf(c.Node(master).Self())
		slots, heir := m.Ranges(group.ID)[0], m.GroupOf(c.Node(other).Self()).ID
		witness := c.HostOf(group.Witness)
		c.Kill(master)
		time.Sleep(5 * time.Second)
		simtest.Do(t, c, replica, "CLUSTER", "RESET")
		simtest.Do(t, c, other, "CLUSTER", "ADDSLOTSRANGE", strconv.Itoa(int(slots.Start)),
			strconv.Itoa(int(slots.End)))
		for i := range c.Hosts {
			if i != master && i != witness {
				c.Net.Partition([]string{c.Name(master)}, []string{c.Name(i)})
			}
		}
		if err := c.Start(master); err != nil {
			t.Fatal(err)
		}
		if !sim.Until(10*time.Second, func() bool { return c.LeadsGroup(master, group.ID) }) {
			t.Fatal("it does not lead its group: the test shows nothing")
		}
		time.Sleep(time.Second)
		c.Net.HealAll()
		time.Sleep(10 * time.Second)
		if now := c.Node(other).Map().Owner(slots.Start); now != heir {
			t.Errorf("the slots belong to %q, not to %q", now, heir)
		}
	})
}

// A replica is told to follow another master. The change hangs in the network, so the client gets
// an error, and has it follow a third one. When the first change arrives it is too late.
func TestLateReplicateMovesNobody(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		const late = time.Minute
		leader := sim.MetaLeader(c)
		moved, third := 3+(leader+1)%3, (leader+2)%3
		// its first change would move the witness
		if c.WitnessOf(leader, sim.GroupOf(c, leader)) == moved {
			moved, third = 3+third, moved-3
		}
		first, second := string(c.Node(leader).Self()), string(c.Node(third).Self())
		c.Net.Delay(c.Name(moved), c.Name(leader), late)
		simtest.Refused(t, c, moved, "is unknown", "CLUSTER", "REPLICATE", first)
		c.Net.Delay(c.Name(moved), c.Name(leader), time.Millisecond)
		simtest.Do(t, c, moved, "CLUSTER", "REPLICATE", second)
		time.Sleep(late) // the change arrives
		m := c.Node(leader).Map()
		if m.GroupOf(c.Node(moved).Self()) != m.GroupOf(slotmap.NodeID(second)) {
			t.Error("the replica follows the master that it was refused before")
		}
	})
}

// Both members of a group are dead for good, and an operator tries to forget them. The answers say
// what the cluster waits for, and what to do. So does that to a change without a metadata leader.
func TestForgetSaysWhatToDo(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		master, replica := string(c.Node(0).Self()), string(c.Node(3).Self())
		c.Kill(0, 3)
		time.Sleep(5 * time.Second) // both are marked as failed
		simtest.Refused(t, c, 1, "has no leader", "CLUSTER", "FORGET", master)
		simtest.Refused(t, c, 1, "FAILOVER TAKEOVER", "CLUSTER", "FORGET", replica)
		c.Kill(2, 4, 5)
		time.Sleep(5 * time.Second) // the one that is left knows no metadata leader any more
		simtest.Refused(t, c, 1, "start the nodes that are down", "ACL", "SETUSER", "a")
	})
}

// A master is forgotten just when its replica has died. FORGET of the replica must not advise to
// give up the keys, which the master has.
func TestForgetOfALeavingMastersReplica(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		s, by := simtest.ShardWithoutMetaLeader(t, c), sim.MetaLeader(c)
		replica := c.Node(s.Replica).Self()
		c.Kill(s.Replica)
		c.Call(by, "CLUSTER", "FORGET", string(c.Node(s.Master).Self()))
		r := c.Call(by, "CLUSTER", "FORGET", string(replica))
		if r.Err == nil || !strings.Contains(r.Err.Error(), "give it one first") {
			t.Error(r.Err)
		}
	})
}

func TestForgottenNodeLeavesNoLinks(t *testing.T) {
	simtest.Simulate(t, 5, 2, func(t *testing.T, c *sim.Cluster) {
		gone := string(c.Node(4).Self())
		simtest.Do(t, c, 0, "CLUSTER", "FORGET", gone)
		for host := range 4 {
			for began := time.Now(); strings.Contains(simtest.Do(t, c, host, "CLUSTER", "LINKS"),
				gone); {
				if time.Since(began) > 10*time.Minute {
					t.Fatalf("host %d keeps its links", host)
				}
				time.Sleep(time.Second) // until the next look
			}
		}
	})
}

// While a forgotten node is down, all nodes that it knows are replaced. Then a new one meets it.
func TestForgottenNodeKnowsNobody(t *testing.T) {
	simtest.Bare(t, 4, func(t *testing.T, c *sim.Cluster) {
		const forgotten, successor = 2, 3
		simtest.Meet(t, c, 1, 0)
		simtest.Meet(t, c, forgotten, 0)
		simtest.Await(t, "three voters", func() bool {
			return len(c.Node(forgotten).MetaVoters()) == 3
		})
		simtest.Do(t, c, forgotten, "CLUSTER", "SAVECONFIG")
		ids := []slotmap.NodeID{c.Node(forgotten).Self(), c.Node(0).Self(), c.Node(1).Self()}
		c.Kill(forgotten)
		simtest.Meet(t, c, successor, 0)
		simtest.Together(t, c, 4, 0, 1, successor)
		for _, id := range ids {
			simtest.Do(t, c, successor, "CLUSTER", "FORGET", string(id))
		}
		c.Kill(0, 1, successor) // so that no call to the forgotten node is under way
		simtest.Restart(t, c, successor, forgotten)
		simtest.Meet(t, c, successor, forgotten)
		simtest.Together(t, c, 1, forgotten)
		simtest.Meet(t, c, successor, forgotten)
		simtest.Together(t, c, 2, successor, forgotten)
	})
}

// A node was reset while its group had no leader that could remove it. FORGET takes it out of the
// map, also if the node time-out is longer than the command may take.
func TestForgetOfAResetNodeWithALongTimeout(t *testing.T) {
	simtest.Simulate(t, 9, 3, func(t *testing.T, c *sim.Cluster) {
		const master, dead, reset = 1, 4, 7
		id := c.Node(reset).Self()
		c.Kill(master, dead)
		time.Sleep(30 * time.Second) // both are marked as failed
		simtest.Do(t, c, reset, "CLUSTER", "RESET")
		simtest.Do(t, c, 0, "CLUSTER", "FORGET", string(id))
	}, "--cluster-node-timeout", "11000")
}

// A node without bind learns its address from a connection to a peer. The only survivor has none
// after a restart, and must be able to forget the others all the same.
func TestSurvivorWithoutBindForgets(t *testing.T) {
	simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
		lost := []string{string(c.Node(1).Self()), string(c.Node(2).Self())}
		c.KillAll()
		simtest.Restart(t, c, 0)
		simtest.Recover(t, c, 0, 1, 2)
		for _, id := range lost {
			simtest.Do(t, c, 0, "CLUSTER", "FORGET", id)
		}
	}, "--bind", "0.0.0.0")
}
