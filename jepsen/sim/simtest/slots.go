package simtest

import (
	"slices"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/resp/client"
	"github.com/redoubtdb/redoubt/shardgroup/migrate"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Strike begins a migration and kills hosts at a step of it.
func Strike(
	t *testing.T, c *sim.Cluster, step migrate.Step, victims []int,
) (before []*slotmap.Migration) {
	t.Helper()
	var seen, done atomic.Bool // seen: what comes is a step of this migration, not of the last one
	hit := make(chan struct{})
	at := func(s migrate.Step) {
		if s == migrate.StepSeen {
			seen.Store(true)
		}
		if s == step && seen.Load() && done.CompareAndSwap(false, true) {
			for _, i := range victims {
				c.Crash(i)
			}
			close(hit)
		}
	}
	c.Probe.OnStep.Store(&at)
	defer c.Probe.OnStep.Store(nil)
	before = Migrate(t, c)
	select {
	case <-hit:
	case <-time.After(10 * time.Second):
		t.Fatalf("the step did not come: %s", step)
	}
	c.Kill(victims...)
	return before
}

// MovingSlots are those that the tests move to and fro: half of a cluster of two masters.
func MovingSlots() slotmap.Range { return slotmap.Range{Start: 0, End: sim.SlotCount/2 - 1} }

// Migrate begins to move the slots from their master to the other one. It returns those that were
// there before, for AwaitMigration.
func Migrate(t *testing.T, c *sim.Cluster) (before []*slotmap.Migration) {
	t.Helper()
	slots := MovingSlots()
	var from, to int
	if !sim.Until(10*time.Second, func() bool {
		from, to = c.Master(slots.Start), OtherMaster(c)
		return from >= 0 && to >= 0
	}) {
		t.Fatal("nobody serves the slots")
	}
	before = c.Node(from).Map().Migrations()
	var r client.Reply
	// the metadata group may have no leader at the moment
	if !sim.Until(10*time.Second, func() bool {
		r = c.Call(from, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", strconv.Itoa(int(slots.Start)),
			strconv.Itoa(int(slots.End)), "NODE", string(c.Node(to).Self()))
		return r.Outcome != client.Failed || LatestMigration(c, from, before).ID != ""
	}) {
		t.Fatal(r.Err)
	}
	return before
}

// LatestMigration returns a migration that was not there before, as a host's map shows it.
func LatestMigration(c *sim.Cluster, host int, before []*slotmap.Migration) (g slotmap.Migration) {
	all := c.Node(host).Map().Migrations()
	if len(all) > 0 && !slices.ContainsFunc(before, func(old *slotmap.Migration) bool {
		return old.ID == all[len(all)-1].ID
	}) {
		return *all[len(all)-1]
	}
	return g
}

// AwaitMigration returns the migration that has begun last when it is over.
func AwaitMigration(
	t *testing.T, c *sim.Cluster, before []*slotmap.Migration,
) (g slotmap.Migration) {
	t.Helper()
	if !sim.Until(time.Minute, func() bool {
		g = LatestMigration(c, 0, before)
		return g.ID != "" && !g.Phase.Active()
	}) {
		t.Fatalf("the migration does not end: %+v", g)
	}
	return g
}

// DelayLinks lets the steps of a migration take some time.
func DelayLinks(c *sim.Cluster) {
	for i := range c.Hosts {
		for j := range i {
			c.Net.Delay(c.Name(i), c.Name(j), time.Millisecond)
			c.Net.Delay(c.Name(j), c.Name(i), time.Millisecond)
		}
	}
}

// OtherMaster is the master that does not have the moving slots.
func OtherMaster(c *sim.Cluster) int {
	m := c.Node(0).Map()
	for i, h := range c.Hosts {
		g := m.GroupOf(h.Node.Self())
		if g.Leader == h.Node.Self() && g.ID != m.Owner(MovingSlots().Start) {
			return i
		}
	}
	return -1
}

// TaskField is a number of the latest migration in CLUSTER MIGRATION STATUS.
func TaskField(c *sim.Cluster, host int, field string) int {
	all := c.Call(host, "CLUSTER", "MIGRATION", "STATUS", "ALL").Value.Array()
	if len(all) == 0 {
		return 0
	}
	for i, v := range all[0].Array() {
		if v.String() == field {
			return all[0].Array()[i+1].Integer()
		}
	}
	return -1
}

// MasterAndSpares makes a cluster of all hosts, in which host 0 has all slots.
func MasterAndSpares(t *testing.T, c *sim.Cluster) {
	t.Helper()
	Do(t, c, 0, "CLUSTER", "ADDSLOTSRANGE", "0", "16383")
	for i := 1; i < len(c.Hosts); i++ {
		Meet(t, c, i, 0)
		Together(t, c, i+1, 0, i)
	}
	Settled(t, c)
}

// AwaitFailed waits until all running hosts know that some nodes have failed.
func AwaitFailed(t *testing.T, c *sim.Cluster, ids ...slotmap.NodeID) {
	t.Helper()
	for _, id := range ids {
		knows := func(i int) bool { return c.Node(i).Map().Node(id).Failed }
		if !sim.Until(time.Minute, func() bool { return c.All(knows) }) {
			t.Fatalf("node %s is not marked as failed", id)
		}
	}
}

// KeepSlots leaves host 0 with its first n slots.
func KeepSlots(t *testing.T, c *sim.Cluster, n int) {
	m := c.Node(0).Map()
	Do(t, c, 0, "CLUSTER", "DELSLOTSRANGE", strconv.Itoa(n), strconv.Itoa(m.Count(m.Owner(0))-1))
}

// MustReshard is Cluster.Reshard from the slot's master, and fails the test at an error.
func MustReshard(t *testing.T, c *sim.Cluster, slot uint16, to int) {
	t.Helper()
	if err := c.Reshard(slot, 0, to, sim.ForCommands(100)); err != nil {
		t.Fatal(err)
	}
}

// Always lets the redis-cli of Cluster.Reshard live to its end.
func Always() bool { return true }
