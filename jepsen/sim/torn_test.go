package sim

import (
	"strings"
	"testing"
	"time"
)

// tearBehindMaster has a write acknowledged by the master of slot 0, host 0, and one other voter,
// whose log then loses it. The master stays away, the two others are back.
func tearBehindMaster(t *testing.T, c *Cluster, torn, behind int) {
	t.Helper()
	do(t, c, 0, "SET", keyOf(0), "old")
	time.Sleep(time.Second)
	c.Kill(behind)
	do(t, c, 0, "SET", keyOf(0), "new")
	c.Kill(0, torn)
	c.hosts[torn].disk.Tear(1)
	back(t, c, torn, behind)
}

// expectWaitFor fails the test unless slot 0 stays without a master, and a host names the node
// that it waits for.
func expectWaitFor(t *testing.T, c *Cluster, host int, node string) {
	t.Helper()
	if Until(10*time.Second, func() bool { return c.Master(0) >= 0 }) {
		t.Fatalf("host %d serves, with %q", c.Master(0), do(t, c, c.Master(0), "GET", keyOf(0)))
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
			simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
				const replica = 3
				master, torn, behind := c.Node(0).Self(), replica, c.witnessOf(0, groupOf(c, 0))
				if role == "witness" {
					torn, behind = behind, torn
				}
				tearBehindMaster(t, c, torn, behind)
				expectWaitFor(t, c, replica, string(master))
				start(t, c, 0)
				if got := do(t, c, c.Master(0), "GET", keyOf(0)); got != "new" {
					t.Errorf("the key is %q", got)
				}
			})
		})
	}
}

// TAKEOVER ends the wait for a master that is gone for good, at the price of that write.
func TestTakeoverEndsTheWaitOfATornLog(t *testing.T) {
	simulate(t, 9, 3, func(t *testing.T, c *Cluster) {
		const torn, behind = 3, 6
		master := c.Node(0).Self()
		tearBehindMaster(t, c, torn, behind)
		expectWaitFor(t, c, torn, string(master))
		takeOver(t, c, behind)
		awaitValue(t, c, behind, keyOf(0), "old")
		do(t, c, behind, "SET", keyOf(0), "newer")
	})
}

// The power fails everywhere, and tears every log. The cluster comes back by itself.
func TestPowerCutTearsAllLogs(t *testing.T) {
	simulate(t, 4, 2, func(t *testing.T, c *Cluster) {
		l := StartLoad(c, 2, 12)
		time.Sleep(300 * time.Millisecond)
		c.PowerCut()
		for _, h := range c.hosts {
			h.disk.Tear(0)
		}
		back(t, c, c.allBut()...)
		if err := c.Settle(10 * time.Second); err != nil {
			t.Fatal(err)
		}
		finish(t, c, l)
	})
}

// awaitValue waits until a host serves a key, and checks its value.
func awaitValue(t *testing.T, c *Cluster, host int, key, want string) {
	t.Helper()
	await(t, "a master", func() bool { return c.Call(host, "GET", key).Err == nil })
	if got := do(t, c, host, "GET", key); got != want {
		t.Errorf("the key is %q", got)
	}
}
