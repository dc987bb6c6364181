package recovery

import (
	"slices"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
)

// A master is held before a deadly entry while its replica is gone for good: nobody can say whether
// the replica has applied it. Nor can they when it is forgotten. The operator gives the entry up,
// and the group goes on.
func TestHeldWithoutItsReplica(t *testing.T) {
	simtest.Simulate(t, 6, 3, testHeldWithoutItsReplica)
}

func testHeldWithoutItsReplica(t *testing.T, c *sim.Cluster) {
	simtest.SetKeys(t, c, 0, "b", 0, 20)
	gone := c.Node(3).Self()
	c.Kill(3)
	c.Plant("deadly", 0, 1, 2, 3, 4, 5)
	_ = c.Call(0, "SET", "{b}", "deadly")
	for restarts := 0; restarts < 3; {
		time.Sleep(50 * time.Millisecond)
		n, err := c.Supervise()
		if err != nil {
			t.Fatal(err)
		}
		restarts += n
	}
	time.Sleep(10 * time.Second)
	if c.Master(3300) >= 0 {
		t.Fatal("somebody serves, though the replica may have applied the entry")
	}
	simtest.Do(t, c, 1, "CLUSTER", "FORGET", string(gone))
	supervised(t, c, "the operator's turn", func() bool { return c.Held(0) })
	simtest.Do(t, c, 0, "CLUSTER", "FAILOVER", "TAKEOVER")
	if !sim.Until(time.Minute, func() bool { return c.Master(3300) >= 0 }) {
		t.Fatalf("nobody serves: %s", c.Unsettled())
	}
	if got := simtest.Do(t, c, 0, "GET", "{b}19"); got != "19" {
		t.Errorf("a key is %q", got)
	}
}

// The replica is held at an entry that its master has acknowledged, and the master at a later one.
// TAKEOVER on the replica would give the first entry up.
func TestTakeoverOfAMemberThatIsHeldEarlier(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		const master, replica = 0, 3
		holdBoth(t, c, master, replica)
		time.Sleep(5 * time.Second) // their logs are alike
		simtest.Refused(t, c, replica, "has applied it", "CLUSTER", "FAILOVER", "TAKEOVER")
		supervised(t, c, "TAKEOVER", func() bool {
			return c.Call(master, "CLUSTER", "FAILOVER", "TAKEOVER").Err == nil
		})
		if got := simtest.Do(t, c, master, "GET", "b"); got != "first" {
			t.Errorf("what was acknowledged is %q", got)
		}
	})
}

// holdBoth has a replica held at a write that its master has acknowledged, and the master at the
// next one.
func holdBoth(t *testing.T, c *sim.Cluster, master, replica int) {
	t.Helper()
	c.Stop(replica)
	c.Plant("first", replica)
	c.Plant("second", master, replica)
	simtest.Do(t, c, master, "SET", "b", "first")
	c.Call(master, "SET", "b", "second")
	supervised(t, c, "the master's hold", func() bool { return c.Held(master) })
	if err := c.Start(replica); err != nil {
		t.Fatal(err)
	}
	supervised(t, c, "two holds", func() bool { return c.Held(replica) })
}

// holdReplica has a replica held at a write that its master has acknowledged. The replica cannot
// store a copy of the master's state, so the hold lasts.
func holdReplica(t *testing.T, c *sim.Cluster, master, replica int) {
	t.Helper()
	c.Plant("deadly", replica)
	c.Fill(replica, "group-", "snapshot")
	simtest.Do(t, c, master, "SET", "b", "deadly")
	supervised(t, c, "the hold", func() bool { return c.Held(replica) })
}

// A master is forgotten while its only replica is held. It serves on until that one has its state.
func TestHeldReplicaIsNoSuccessor(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		const master, replica = 0, 3
		holdReplica(t, c, master, replica)
		simtest.Refused(t, c, 1, "not forgotten yet", "CLUSTER", "FORGET", string(c.ID(master)))
		simtest.Do(t, c, master, "GET", "b")
		c.Hosts[replica].Disk.SetFault(nil)
		simtest.Together(t, c, 1, master)
		simtest.AwaitOnAnyHost(t, c, "b", "deadly")
	})
}

// The master is forgotten while it is down, and returns. The held replica leads, and has the log,
// but the key is only in the master's store.
func TestHeldLeaderConfirmsNoRemoval(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		const master, replica = 0, 3
		holdReplica(t, c, master, replica)
		store := "group-" + string(sim.GroupOf(c, master))
		id := simtest.KillUntilFailed(t, c, master)
		simtest.Await(t, "FORGET", func() bool {
			return c.Call(1, "CLUSTER", "FORGET", string(id)).Err == nil
		})
		simtest.Restart(t, c, master)
		simtest.Together(t, c, 1, master)
		if names := c.Hosts[master].Disk.SetAsideNames(); !slices.Contains(names, store) {
			t.Errorf("%q are set aside, but not %s", names, store)
		}
	})
}
