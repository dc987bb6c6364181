package node

import (
	"errors"
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redoubtdb/redoubt/metaraft/membership"
	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/persistence/memstore"
	"github.com/redoubtdb/redoubt/resp/server/cluster"
	"github.com/redoubtdb/redoubt/shardgroup/bus/memnet"
	"github.com/redoubtdb/redoubt/slotmap"
)

// These tests run in virtual time. Their pauses let the cluster do what it does by itself.

// machines is the usual cluster: three machines, each with a master and the replica of another one.
// Node i stands on machine i%3, and the first three are the masters.
type machines struct {
	t       *testing.T
	network *memnet.Net
	disks   [6]persistence.Storage
	nodes   [6]*Node // nil while one is down
}

func machineOf(node int) string { return "10.0.0." + strconv.Itoa(1+node%3) }

func formMachines(t *testing.T) *machines {
	c := &machines{t: t, network: memnet.New()}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	for i := range c.nodes {
		c.disks[i] = memstore.New()
		c.start(i)
		must(c.nodes[i].membership.Meet(t.Context(), machineOf(0), 7000, 0))
		time.Sleep(5 * time.Second)
	}
	for i, master := range c.nodes[:3] {
		must(master.admin.AddSlots(t.Context(), []slotmap.Range{{Start: uint16(i), End: uint16(i)}}))
		must(c.nodes[3+(i+1)%3].admin.Replicate(t.Context(), master.Self()))
	}
	c.settle()
	return c
}

// settle waits as an operator does: until no node is marked as failed, and nothing is pending.
func (c *machines) settle() {
	c.t.Helper()
	failed := func(n *slotmap.Node) bool { return n.Failed }
	pending := func(n *Node) bool {
		return n.Unsettled() != "" || slices.ContainsFunc(n.Map().Nodes(), failed)
	}
	for began := time.Now(); time.Since(began) < time.Minute; {
		time.Sleep(time.Second)
		if !slices.ContainsFunc(c.nodes[:], pending) {
			return
		}
	}
	c.t.Fatal("the cluster does not settle")
}

func (c *machines) start(i int) {
	host := c.network.Host(machineOf(i))
	c.nodes[i] = startOn(c.t, host, host, c.disks[i], "--port", strconv.Itoa(7000+i))
	c.t.Cleanup(c.nodes[i].Kill)
}

// lose ends the nodes of a machine, and checks that the others serve all slots.
func (c *machines) lose(machine int) {
	c.t.Helper()
	for _, i := range []int{machine, machine + 3} {
		c.nodes[i].Kill()
		c.nodes[i] = nil
	}
	time.Sleep(10 * time.Second)
	for slot := range uint16(3) {
		if !slices.ContainsFunc(c.nodes[:], func(n *Node) bool { return n != nil && n.Serves(slot) }) {
			c.t.Fatalf("nobody serves slot %d without machine %d", slot, machine)
		}
	}
}

// While a machine is away its witness has to stand beside a member of its group. It must not stay
// there, or that group would not survive the loss of the next machine.
func TestMachinesAreRestartedInTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := formMachines(t)
		for _, machine := range []int{0, 1, 2, 0} {
			c.lose(machine)
			c.start(machine)
			c.start(machine + 3)
			c.settle()
		}
	})
}

// The map changes every second, as in a long reshard.
func TestWitnessMovesWhileSlotsDo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := formMachines(t)
		c.lose(0)
		c.start(0)
		c.start(3)
		n := c.nodes[1]
		for slot := uint16(100); slot < 130; slot++ {
			one := []slotmap.Range{{Start: slot, End: slot}}
			change := slotmap.AssignSlots(n.Map().Owner(0), one)
			if _, err := n.topology.Change(t.Context(), change); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Second)
		}
		for i, n := range c.nodes {
			if why := n.Unsettled(); why != "" {
				t.Errorf("node %d: %s", i, why)
			}
		}
	})
}

// meetMachines starts a cluster of n nodes without slots, and returns its metadata leader too.
func meetMachines(t *testing.T, n int) (c *machines, leader int) {
	c = &machines{t: t, network: memnet.New()}
	for i := range n {
		c.disks[i] = memstore.New()
		c.start(i)
		mustMeet(t, c.nodes[i], machineOf(0))
	}
	return c, slices.IndexFunc(c.nodes[:n], leadsMetadata)
}

func leadsMetadata(n *Node) bool { return n.topology.MetaMember().IsLeader() }

// refusesReset resets a node, calls strike as soon as due reports true, and wants RESET refused.
func (c *machines) refusesReset(n *Node, due func() bool, strike func()) {
	c.t.Helper()
	answer := make(chan error, 1)
	go func() { answer <- n.membership.Reset(c.t.Context(), false) }()
	for ; !due(); time.Sleep(time.Millisecond) {
		if len(answer) > 0 {
			c.t.Fatal("RESET has ended too early: the test shows nothing")
		}
	}
	strike()
	if err := <-answer; !errors.Is(err, membership.ErrStillLeaving) {
		c.t.Errorf("RESET: %v", err)
	}
}

// parts checks that a node leaves by itself, and that another one leads the metadata group then.
func (c *machines) parts(leaves, stays *Node) {
	c.t.Helper()
	time.Sleep(30 * time.Second)
	if known := len(leaves.Map().Nodes()); !leadsMetadata(stays) || known != 1 {
		c.t.Errorf("a leader: %t; the node that was reset knows %d", leadsMetadata(stays), known)
	}
}

// One of three voters of the metadata group is down, and another one is reset. The leader takes the
// vote of the first, and dies before it has taken that of the second.
func TestResetWhileTwoVotersAreLeft(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, leader := meetMachines(t, 3)
		leaves := c.nodes[(leader+1)%3]
		c.nodes[(leader+2)%3].Kill()
		time.Sleep(5 * time.Second)
		c.network.Delay(machineOf(leader+1), machineOf(leader), 50*time.Millisecond)
		member := leaves.topology.MetaMember().Replica()
		c.refusesReset(leaves, func() bool { return member.Configuration().Voters() == 2 },
			c.nodes[leader].Kill)
		c.start(leader)
		c.parts(leaves, c.nodes[leader])
	})
}

// The same, but the node is cut off before it hears that its leaving is committed.
func TestResetThatDoesNotHearOfItsLeaving(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, leader := meetMachines(t, 3)
		leaves := c.nodes[(leader+1)%3]
		c.nodes[(leader+2)%3].Kill()
		time.Sleep(5 * time.Second)
		c.network.Delay(machineOf(leader+1), machineOf(leader), 50*time.Millisecond)
		member := leaves.topology.MetaMember().Replica()
		last := member.LastIndex() // RESET commits an empty change first
		c.refusesReset(leaves, func() bool { return member.LastIndex() > last+1 },
			func() { c.network.Cut(machineOf(leader), machineOf(leader+1)) })
		err := leaves.membership.Reset(t.Context(), false)
		if !errors.Is(err, membership.ErrCannotLeave) {
			t.Errorf("RESET once more: %v", err)
		}
		c.network.HealAll()
		c.parts(leaves, c.nodes[leader])
	})
}

// Of two nodes the one with the vote is reset. The other one answers, but its disk hangs.
func TestResetWhileNobodyCanTakeTheVote(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, leader := meetMachines(t, 2)
		free := make(chan struct{})
		c.disks[1-leader].(*memstore.Memory).SetFault(func(_, _ string) error { <-free; return nil })
		err := c.nodes[leader].membership.Reset(t.Context(), false)
		if !errors.Is(err, membership.ErrStillLeaving) {
			t.Errorf("RESET: %v", err)
		}
		close(free)
		c.parts(c.nodes[leader], c.nodes[1-leader])
	})
}

// A script goes on as soon as ROLE shows the failover, which the map does a little later.
func TestCommandsRightAfterAFailover(t *testing.T) {
	for _, command := range []string{"FORGET", "REPLICATE"} {
		synctest.Test(t, func(t *testing.T) {
			c := formMachines(t)
			for i := range 3 {
				c.network.Delay(machineOf(i), machineOf(i+1), 20*time.Millisecond)
			}
			old, heir := c.nodes[0], c.nodes[4]
			if err := heir.admin.Failover(t.Context(), cluster.FailoverGraceful); err != nil {
				t.Fatal(err)
			}
			old.UntilTimeout(t.Context(), func() bool { return old.shard.Leader() == heir.Self() })
			var err error
			if command == "FORGET" {
				err = heir.membership.Forget(t.Context(), old.Self())
			} else {
				err = old.admin.Replicate(t.Context(), c.nodes[1].Self())
			}
			if err != nil {
				t.Errorf("%s: %v", command, err)
			}
		})
	}
}
