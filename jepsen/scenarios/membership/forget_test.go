package membership

import (
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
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
		simtest.Refused(t, c, 1, "CLUSTER RECOVER", "CLUSTER", "FORGET", replica)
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
