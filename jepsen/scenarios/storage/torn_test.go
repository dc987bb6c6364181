package storage

import (
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
)

// tearBehindMaster has a write acknowledged by the master of slot 0, host 0, and one other voter,
// whose log then loses it. The master stays away, the two others are back.
func tearBehindMaster(t *testing.T, c *sim.Cluster, torn, behind int) {
	t.Helper()
	simtest.Do(t, c, 0, "SET", sim.KeyOf(0), "old")
	time.Sleep(time.Second)
	c.Kill(behind)
	simtest.Do(t, c, 0, "SET", sim.KeyOf(0), "new")
	c.Kill(0, torn)
	c.Hosts[torn].Disk.Tear(1)
	simtest.Restart(t, c, torn, behind)
}

// expectWaitFor fails the test unless slot 0 stays without a master, and a host names the node
// that it waits for.
func expectWaitFor(t *testing.T, c *sim.Cluster, host int, node string) {
	t.Helper()
	if sim.Until(10*time.Second, func() bool { return c.Master(0) >= 0 }) {
		t.Fatalf("host %d serves, with %q", c.Master(0),
			simtest.Do(t, c, c.Master(0), "GET", sim.KeyOf(0)))
	}
	why := c.Info(host, "raft_pending", "INFO", "raft")
	if !strings.Contains(why, "is torn, so it waits for node "+node) {
		t.Errorf("raft_pending is %q", why)
	}
}

// Damage to the end of a replica's log, or of a witness's, passes for a torn append. The group
// waits for its master, which has the only other copy of a write.
func TestTornLogWaitsForTheMaster(t *testing.T) {
	for _, role := range []string{"replica", "witness"} {
		t.Run(role, func(t *testing.T) {
			simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
				const replica = 3
				master, torn, behind := c.Node(0).Self(), replica, c.WitnessOf(0, sim.GroupOf(c, 0))
				if role == "witness" {
					torn, behind = behind, torn
				}
				tearBehindMaster(t, c, torn, behind)
				expectWaitFor(t, c, replica, string(master))
				simtest.Start(t, c, 0)
				if got := simtest.Do(t, c, c.Master(0), "GET", sim.KeyOf(0)); got != "new" {
					t.Errorf("the key is %q", got)
				}
			})
		})
	}
}

// TAKEOVER ends the wait for a master that is gone for good, at the price of that write.
func TestTakeoverEndsTheWaitOfATornLog(t *testing.T) {
	simtest.Simulate(t, 9, 3, func(t *testing.T, c *sim.Cluster) {
		const torn, behind = 3, 6
		master := c.Node(0).Self()
		tearBehindMaster(t, c, torn, behind)
		expectWaitFor(t, c, torn, string(master))
		simtest.TakeOver(t, c, behind)
		awaitValue(t, c, behind, sim.KeyOf(0), "old")
		simtest.Do(t, c, behind, "SET", sim.KeyOf(0), "newer")
	})
}

// The power fails everywhere, and tears every log. The cluster comes back by itself.
func TestPowerCutTearsAllLogs(t *testing.T) {
	simtest.Simulate(t, 4, 2, func(t *testing.T, c *sim.Cluster) {
		l := sim.StartLoad(c, 2, 12)
		time.Sleep(300 * time.Millisecond)
		c.PowerCut()
		for _, h := range c.Hosts {
			h.Disk.Tear(0)
		}
		simtest.Restart(t, c, c.AllBut()...)
		if err := c.Settle(10 * time.Second); err != nil {
			t.Fatal(err)
		}
		simtest.Finish(t, c, l)
	})
}

// awaitValue waits until a host serves a key, and checks its value.
func awaitValue(t *testing.T, c *sim.Cluster, host int, key, want string) {
	t.Helper()
	simtest.Await(t, "a master", func() bool { return c.Call(host, "GET", key).Err == nil })
	if got := simtest.Do(t, c, host, "GET", key); got != want {
		t.Errorf("the key is %q", got)
	}
}
