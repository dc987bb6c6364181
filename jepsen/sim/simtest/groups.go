package simtest

import (
	"slices"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/slotmap"
)

// MoveAll restarts hosts under new addresses, all at once.
func MoveAll(t *testing.T, c *sim.Cluster, hosts ...int) {
	t.Helper()
	for _, i := range hosts {
		c.Kill(i)
		c.Move(i)
	}
	for _, i := range hosts {
		if err := c.Start(i); err != nil {
			t.Fatal(err)
		}
	}
}

// MasterAndTwoPeers makes a cluster of hosts 0 to 2, and returns the last, which has all slots.
func MasterAndTwoPeers(t *testing.T, c *sim.Cluster) int {
	t.Helper()
	const master = 2
	Do(t, c, master, "CLUSTER", "ADDSLOTSRANGE", "0", "16383")
	for i := 1; i <= master; i++ {
		Meet(t, c, i, 0)
		Together(t, c, i+1, 0, i)
	}
	Await(t, "all three vote", func() bool { return c.Node(master).Unsettled() == "" })
	return master
}

// LongTimeout is a node time-out so long that a leader does not notice being cut off. That stands
// for a pause in which its clocks stop.
var LongTimeout = []string{"--cluster-node-timeout", "600000"}

// LeadWithLongTimeout makes a host its group's master, with LongTimeout.
func LeadWithLongTimeout(t *testing.T, c *sim.Cluster, host int) {
	t.Helper()
	c.Stop(host)
	c.Hosts[host].Args = LongTimeout
	Start(t, c, host)
	FailOverTo(t, c, host)
}

// PairWithoutMeta finds a master and its only replica, and a host of another group. Neither the
// master nor the witness leads the metadata group.
func PairWithoutMeta(t *testing.T, c *sim.Cluster) (master, replica, other int) {
	t.Helper()
	m := c.Node(0).Map()
	for _, g := range m.Groups() {
		master, other = c.HostOf(g.Leader), c.HostOf(g.Witness)
		if len(g.Members) == 2 && !c.LeadsMeta(master) && !c.LeadsMeta(other) {
			i := slices.IndexFunc(g.Members, func(id slotmap.NodeID) bool { return id != g.Leader })
			replica = c.HostOf(g.Members[i])
			for other == c.HostOf(g.Witness) || other == master || other == replica {
				other = (other + 1) % len(c.Hosts)
			}
			return master, replica, other
		}
	}
	t.Fatal("there is none")
	return
}

// RunsOn checks that the node of a host has not ended, and empties its disk a bit.
func RunsOn(t *testing.T, c *sim.Cluster, host int) {
	t.Helper()
	select {
	case <-c.Node(host).Done():
		t.Fatalf("the node of host %d has ended: %v", host, c.Node(host).Err())
	default:
	}
	c.Hosts[host].Disk.SetFault(nil)
}

// NewNode adds a master without slots.
func NewNode(t *testing.T, c *sim.Cluster) {
	t.Helper()
	n := len(c.Hosts)
	if err := c.AddSpares(1); err != nil {
		t.Fatal(err)
	}
	Meet(t, c, n, 0)
	Together(t, c, n+1, n, 0)
	Settled(t, c)
}

// SpareWitness finds the witness of a master's group, and sees to it that it is a replica.
func SpareWitness(t *testing.T, c *sim.Cluster, master int) int {
	t.Helper()
	m := c.Node(master).Map()
	witness := c.WitnessOf(master, m.GroupOf(c.Node(master).Self()).ID)
	if g := m.GroupOf(c.Node(witness).Self()); g.Leader == c.Node(witness).Self() {
		i := slices.IndexFunc(g.Members, func(id slotmap.NodeID) bool { return id != g.Leader })
		HandOver(t, c, c.HostOf(g.Members[i]))
	}
	return witness
}

// shard is the hosts of a master, its one replica and their witness.
type shard struct {
	ID                       slotmap.GroupID
	Slot                     uint16 // one of its slots
	Master, Replica, Witness int
}

// ShardWithoutMetaLeader returns a shard in which the metadata leader has no part.
func ShardWithoutMetaLeader(t *testing.T, c *sim.Cluster) shard {
	t.Helper()
	for master, slot := range []uint16{0, 6000, 12000} {
		g := c.Node(0).Map().GroupOf(c.Node(master).Self())
		s := shard{g.ID, slot, master, master + 3, c.HostOf(g.Witness)}
		if !c.LeadsMeta(s.Master) && !c.LeadsMeta(s.Replica) && !c.LeadsMeta(s.Witness) {
			return s
		}
	}
	t.Fatal("the metadata leader has a part in all shards")
	return shard{}
}

// BlockCallsFrom ends a host's connections, and lets it make no new ones. Others can still call it.
func BlockCallsFrom(c *sim.Cluster, host int) {
	for _, h := range c.AllBut(host) {
		c.Net.DropDials(c.Name(host), c.Name(h), sim.BusPort)
		c.Net.Reset(c.Name(host), c.Name(h))
	}
	time.Sleep(2 * time.Second) // the others have connected again
}

// IsolateUntilFailed cuts a host off, and waits until another one has it as failed. So the metadata
// group has a leader again.
func IsolateUntilFailed(t *testing.T, c *sim.Cluster, h, other int) {
	t.Helper()
	c.Isolate(h)
	Await(t, "the failure", func() bool {
		return c.Node(other).Map().Node(c.Node(h).Self()).Failed
	})
}

// KillUntilFailed kills a host, and returns its node when all others know that it has failed.
func KillUntilFailed(t *testing.T, c *sim.Cluster, host int) slotmap.NodeID {
	t.Helper()
	id := c.Node(host).Self()
	c.Kill(host)
	AwaitFailed(t, c, id)
	return id
}
