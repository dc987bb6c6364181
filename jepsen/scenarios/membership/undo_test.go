package membership

import (
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/slotmap"
)

// An operator gets an error for a command that goes on all the same, and wants to undo it. The node
// must not answer OK because it finds nothing to do.

// unheardChange sends a command to a host, and cuts that off as soon as the metadata leader's map
// is changed. The client is told that the outcome is unknown.
func unheardChange(
	t *testing.T, c *sim.Cluster, host int, changed func(*slotmap.Map) bool, words ...string,
) {
	t.Helper()
	leader := sim.MetaLeader(c)
	c.Net.Delay(c.Name(leader), c.Name(host), 100*time.Millisecond)
	var cutting sync.WaitGroup
	cutting.Go(func() {
		if !sim.Until(time.Second, func() bool { return changed(c.Node(leader).Map()) }) {
			t.Error("the map does not get the change")
		}
		c.Isolate(host)
	})
	simtest.Refused(t, c, host, "is unknown", words...)
	cutting.Wait()
}

func TestReplicateBackByAnOldMap(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		s, leader := simtest.ShardWithoutMetaLeader(t, c), sim.MetaLeader(c)
		id, home := c.Node(s.Replica).Self(), sim.GroupOf(c, s.Master)
		other := slices.IndexFunc(c.AllBut(), func(h int) bool {
			g := c.Node(h).Map().GroupOf(c.Node(h).Self())
			return g.ID != home && g.Leader == c.Node(h).Self() && g.Witness != id
		})
		away := func(m *slotmap.Map) bool { return m.Node(id).Group != home }
		unheardChange(t, c, s.Replica, away, "CLUSTER", "REPLICATE", string(c.Node(other).Self()))
		back := []string{"CLUSTER", "REPLICATE", string(c.Node(s.Master).Self())}
		simtest.Refused(t, c, s.Replica, "was not run", back...)
		c.Net.HealAll()
		simtest.Do(t, c, s.Replica, back...)
		if !sim.Until(time.Second, func() bool { return !away(c.Node(leader).Map()) }) {
			t.Error("the replica follows the other master")
		}
	})
}

func TestFlushSlotsByAnOldMap(t *testing.T) {
	simtest.Simulate(t, 3, 3, func(t *testing.T, c *sim.Cluster) {
		const empty = 3
		free, number := freeSlot(t, c, 0)
		if err := c.AddSpares(1); err != nil {
			t.Fatal(err)
		}
		simtest.Meet(t, c, empty, 0)
		simtest.Together(t, c, 4, 0, 1, 2, empty)
		owned := func(m *slotmap.Map) bool { return m.Owner(free) != "" }
		unheardChange(t, c, empty, owned, "CLUSTER", "ADDSLOTS", number)
		simtest.Refused(t, c, empty, "was not run", "CLUSTER", "FLUSHSLOTS")
		c.Net.HealAll()
		simtest.Do(t, c, empty, "CLUSTER", "FLUSHSLOTS")
		if owned(c.Node(0).Map()) {
			t.Error("the slot has an owner")
		}
	}, "--cluster-require-full-coverage", "no")
}

func TestSetSlotBackByAnOldMap(t *testing.T) {
	simtest.Simulate(t, 3, 3, func(t *testing.T, c *sim.Cluster) {
		master := (sim.MetaLeader(c) + 1) % 3
		slot := c.Node(master).Map().Ranges(sim.GroupOf(c, master))[0].Start
		number := strconv.Itoa(int(slot))
		begun := func(m *slotmap.Map) bool { return m.HandoffEpoch(slot) != 0 }
		unheardChange(t, c, master, begun, "CLUSTER", "DELSLOTS", number)
		back := []string{"CLUSTER", "SETSLOT", number, "NODE", string(c.Node(master).Self())}
		simtest.Refused(t, c, master, "was not run", back...)
		c.Net.HealAll()
		if !sim.Until(10*time.Second, func() bool { return c.Call(master, back...).Err == nil }) {
			t.Fatal("SETSLOT is still refused")
		}
		if sim.Until(10*time.Second, func() bool {
			return c.Node(master).Map().Owner(slot) == ""
		}) {
			t.Error("SETSLOT has answered OK, and the slot loses its owner")
		}
	})
}

// FORGET of a replica waits, since its group has no leader. REPLICATE does not keep the node.
func TestReplicateWhileLeaving(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		s := simtest.ShardWithoutMetaLeader(t, c)
		c.Net.CutBoth(c.Name(s.Master), c.Name(s.Replica))
		c.Net.CutBoth(c.Name(s.Master), c.Name(s.Witness))
		c.Net.CutBoth(c.Name(s.Witness), c.Name(s.Replica))
		id, master := string(c.Node(s.Replica).Self()), string(c.Node(s.Master).Self())
		simtest.Refused(t, c, sim.MetaLeader(c), "not forgotten yet", "CLUSTER", "FORGET", id)
		simtest.Refused(t, c, s.Replica, "being forgotten", "CLUSTER", "REPLICATE", master)
	})
}

// SETSLOT NODE answers before the slot has arrived. It must not arrive after a FLUSHSLOTS.
func TestFlushSlotsRightAfterSetSlot(t *testing.T) {
	simtest.Simulate(t, 3, 3, func(t *testing.T, c *sim.Cluster) {
		const empty = 3
		if err := c.AddSpares(1); err != nil {
			t.Fatal(err)
		}
		simtest.Meet(t, c, empty, 0)
		simtest.Together(t, c, 4, 0, 1, 2, empty)
		simtest.Do(t, c, empty, "CLUSTER", "SETSLOT", "0", "NODE", string(c.Node(empty).Self()))
		simtest.Do(t, c, empty, "CLUSTER", "FLUSHSLOTS")
		if sim.Until(5*time.Second, func() bool {
			return c.Node(0).Map().Count(sim.GroupOf(c, empty)) > 0
		}) {
			t.Error("FLUSHSLOTS has answered OK, and the node gets a slot")
		}
	})
}

// DELSLOTS has timed out while the group had no leader, and is sent again for more slots. The first
// of them is given up by the earlier command. The others stay, since one has a key.
func TestDelSlotsBehindAnEarlierOne(t *testing.T) {
	simtest.Simulate(t, 5, 4, func(t *testing.T, c *sim.Cluster) {
		const master, replica = 0, 4
		simtest.Do(t, c, master, "SET", sim.KeyOf(7), "1")
		witness := c.WitnessOf(master, sim.GroupOf(c, master))
		c.Kill(replica, witness)
		simtest.Await(t, "the master steps down", func() bool { return c.Master(7) < 0 })
		simtest.Refused(t, c, master, "may still do it", "CLUSTER", "DELSLOTS", "5")
		answer := make(chan error, 1)
		go func() { answer <- c.Call(master, "CLUSTER", "DELSLOTSRANGE", "5", "10").Err }()
		time.Sleep(time.Second) // the second hand-over has begun
		simtest.Restart(t, c, replica, witness)
		if err := <-answer; err == nil || !strings.Contains(err.Error(), "have keys") {
			t.Errorf("slot 7 is served by host %d, and the answer is %v", c.Master(7), err)
		}
	}, "--cluster-require-full-coverage", "no")
}

// freeSlot lets a host give its first slot back, and waits until all know that.
func freeSlot(t *testing.T, c *sim.Cluster, host int) (slot uint16, number string) {
	t.Helper()
	slot = c.FirstSlot(host)
	number = strconv.Itoa(int(slot))
	simtest.Do(t, c, host, "CLUSTER", "DELSLOTS", number)
	simtest.Await(t, "maps without an owner", func() bool {
		return c.All(func(i int) bool { return c.Node(i).Map().Owner(slot) == "" })
	})
	return slot, number
}
