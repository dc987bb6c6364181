package failover

import (
	"strconv"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/slotmap"
)

func TestForm(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		l := sim.StartLoad(c, 4, 1)
		time.Sleep(5 * time.Second)
		simtest.Finish(t, c, l)
	})
}

// Tests cut a node off when the cluster has settled, and rely on what it knows then. One that has
// missed both a DELSLOTS and an ADDSLOTS sees nothing wrong with its map.
func TestSettleWaitsForLateMaps(t *testing.T) {
	simtest.Simulate(t, 5, 5, func(t *testing.T, c *sim.Cluster) {
		leader := sim.MetaLeader(c)
		taker, late := (leader+1)%5, (leader+2)%5
		slot := c.FirstSlot(leader)
		c.Net.Delay(c.Name(leader), c.Name(late), 300*time.Millisecond)
		simtest.Do(t, c, leader, "CLUSTER", "DELSLOTS", strconv.Itoa(int(slot)))
		simtest.Do(t, c, taker, "CLUSTER", "ADDSLOTS", strconv.Itoa(int(slot)))
		if err := c.Settle(time.Minute); err != nil {
			t.Fatal(err)
		}
		if c.Node(late).Map().Owner(slot) != sim.GroupOf(c, taker) {
			t.Error("the cluster has settled, and a node does not know whose the slot is")
		}
	})
}

// Killing any one node of three masters with a replica each stops no slot for longer
// than a failover and loses nothing, whatever the node's roles are.
func TestKillAnyNode(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		l := sim.StartLoad(c, 6, 2)
		for i := range 6 {
			time.Sleep(3 * time.Second)
			c.Kill(i)
			time.Sleep(6 * time.Second)
			if err := c.Start(i); err != nil {
				t.Fatal(err)
			}
			if err := c.Settle(time.Minute); err != nil {
				t.Fatalf("after killing host %d: %v", i, err)
			}
		}
		if w := l.Worst(); w > 5*time.Second {
			t.Errorf("a client waited %v for its next acknowledged write", w)
		}
		simtest.Finish(t, c, l)
	})
}

func TestWipeAnyNode(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		l := sim.StartLoad(c, 4, 3)
		for i := range 6 {
			time.Sleep(2 * time.Second)
			before := c.Hosts[i].Node.Self()
			c.Kill(i)
			c.Wipe(i, false)
			time.Sleep(3 * time.Second)
			if err := c.Start(i); err != nil {
				t.Fatal(err)
			}
			if got := c.Hosts[i].Node.Self(); got != before {
				t.Fatalf("host %d came back as %s, it was %s", i, got, before)
			}
			if err := c.Settle(time.Minute); err != nil {
				t.Fatalf("after wiping host %d: %v", i, err)
			}
		}
		simtest.Finish(t, c, l)
	})
}

func TestKillAllUnderLoad(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		l := sim.StartLoad(c, 6, 4)
		for range 3 {
			time.Sleep(5 * time.Second)
			c.KillAll()
			for i := range 6 {
				if err := c.Start(i); err != nil {
					t.Fatal(err)
				}
			}
			if err := c.Settle(30 * time.Second); err != nil {
				t.Fatal(err)
			}
		}
		simtest.Finish(t, c, l)
	})
}

func TestIsolateMasters(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		l := sim.StartLoad(c, 6, 5)
		for i := range 6 {
			time.Sleep(2 * time.Second)
			c.Isolate(i)
			time.Sleep(5 * time.Second)
			c.Net.HealAll()
		}
		simtest.Finish(t, c, l)
	})
}

func TestFreezeMasters(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		l := sim.StartLoad(c, 6, 6)
		for i := range 6 {
			time.Sleep(2 * time.Second)
			if r := c.Call(i, "DEBUG", "SLEEP", "4"); r.Err != nil {
				t.Fatal(r.Err)
			}
		}
		simtest.Finish(t, c, l)
	})
}

// Without the metadata group's majority the data groups that have theirs go on serving.
func TestMetadataMinority(t *testing.T) {
	simtest.Simulate(t, 9, 3, func(t *testing.T, c *sim.Cluster) {
		var voters []slotmap.NodeID
		if !sim.Until(5*time.Second, func() bool {
			voters = c.Hosts[0].Node.MetaVoters()
			return len(voters) == 5
		}) {
			t.Fatalf("nine nodes have %d metadata voters, want 5", len(voters))
		}
		l := sim.StartLoad(c, 4, 7)
		time.Sleep(2 * time.Second)
		down := 0
		for i := 8; i >= 3 && down < 3; i-- { // replicas: their groups keep two of three
			for _, v := range voters {
				if c.Hosts[i].Node != nil && v == c.Hosts[i].Node.Self() {
					c.Kill(i)
					down++
				}
			}
		}
		before := l.Acked()
		time.Sleep(5 * time.Second)
		if got := l.Acked() - before; got < 100 {
			t.Errorf("%d writes acknowledged in five seconds with %d metadata voters down", got,
				down)
		}
		simtest.Finish(t, c, l)
	})
}

// A replica that was away longer than the log reaches catches up by snapshot.
func TestCatchUpBySnapshot(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		l := sim.StartLoad(c, 6, 8)
		time.Sleep(time.Second)
		c.Kill(3)
		time.Sleep(30 * time.Second)
		simtest.Finish(t, c, l)
	}, "--raft-snapshot-entries", "64", "--raft-trailing-entries", "16")
}
