package failover

import (
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/cmd/redoubt-server/node"
	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/resp/server/cluster"
)

// founderComesBack lets the first master of a group, host 0, move to another group and come back.
// It loses the connection to its new master, host 2, after a while. The group's log has more than
// 600 entries; part reports whether host 0 has some of them then, and not all.
func founderComesBack(t *testing.T, c *sim.Cluster, cut time.Duration) (part bool) {
	t.Helper()
	replicate := func(i, master int) {
		t.Helper()
		simtest.Do(t, c, i, "CLUSTER", "REPLICATE", string(c.Node(master).Self()))
		if err := c.Settle(time.Minute); err != nil {
			t.Fatal(err)
		}
	}
	simtest.Do(t, c, 0, "CLUSTER", "ADDSLOTSRANGE", "0", "16383")
	simtest.SetKeys(t, c, 0, "b", 0, 300) // while it is alone
	for i := 1; i < len(c.Hosts); i++ {
		simtest.Meet(t, c, i, 0)
	}
	simtest.Together(t, c, len(c.Hosts), 0, 1, 2, 3)
	replicate(2, 0)
	replicate(3, 0)
	simtest.Do(t, c, 2, "CLUSTER", "FAILOVER")
	if err := c.Settle(time.Minute); err != nil {
		t.Fatal(err)
	}
	replicate(0, 1)
	time.Sleep(5 * time.Second) // its copy is removed
	simtest.SetKeys(t, c, 2, "b", 300, 600)
	c.Net.Delay(c.Name(2), c.Name(0), 20*time.Millisecond)
	go c.Call(0, "CLUSTER", "REPLICATE", string(c.Node(2).Self()))
	time.Sleep(cut)
	c.Net.CutBoth(c.Name(0), c.Name(2))
	for _, g := range c.Node(0).Groups() {
		if g.Kind == cluster.GroupData && g.ID == c.Node(2).Map().GroupOf(c.Node(2).Self()).ID {
			return 0 < g.LastIndex && g.LastIndex < 600
		}
	}
	return false
}

// A member that comes back has the beginning of the log, in which it was alone, when it is cut off
// from its master. It does not lead with that.
func TestFounderIsCutOffAsItComesBack(t *testing.T) {
	parts := 0
	for at := 80 * time.Millisecond; at <= 280*time.Millisecond; at += 20 * time.Millisecond {
		simtest.Bare(t, 4, func(t *testing.T, c *sim.Cluster) {
			if !founderComesBack(t, c, at) {
				return
			}
			parts++
			group := node.Leadership{Group: c.Node(2).Map().GroupOf(c.Node(2).Self()).ID}
			for range 100 {
				time.Sleep(30 * time.Millisecond)
				if leads(c, 0, group) {
					t.Fatalf("cut off %v after REPLICATE host 0 leads", at)
				}
			}
			c.Net.HealAll()
			if err := c.Settle(time.Minute); err != nil {
				t.Error(err)
			}
			master := c.Master(3300)
			for i := range 600 {
				if got := simtest.Do(t, c, master, "GET", "{b}"+strconv.Itoa(i)); got !=
					strconv.Itoa(i) {
					t.Fatalf("cut off %v after REPLICATE key %d is %q", at, i, got)
				}
			}
		})
	}
	if parts == 0 {
		t.Error("host 0 never had a part of the log: the test shows nothing")
	}
}

// All nodes die right after the replicas have joined. The first write after their return must have
// a second copy.
func TestNewReplicasSurviveADeathOfAll(t *testing.T) {
	simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
		c.KillAll()
		for i := range c.Hosts {
			if err := c.Start(i); err != nil {
				t.Fatal(err)
			}
		}
		written := -1
		if !sim.Until(30*time.Second, func() bool {
			written = c.Master(0)
			return written >= 0 && c.Call(written, "SET", "a", "1").Err == nil
		}) {
			t.Fatalf("no service: %s", c.Unsettled())
		}
		c.Kill(written) // for good
		if !sim.Until(30*time.Second, func() bool {
			m := c.Master(0)
			return m >= 0 && m != written && c.Call(m, "GET", "a").Value.String() == "1"
		}) {
			t.Fatalf("the write is on the lost node alone: %s", c.Unsettled())
		}
	})
}

// A replica moves to another master, and removes what it had of the old one's group. Whenever it
// dies after that it comes back with a map that says so. By an older one it would begin as a member
// of that group again, without data, and follow a master that has been deposed since.
func TestNoOldMapBehindARemovedCopy(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		for _, master := range []int{1, 2, 0} {
			old := c.Node(3).Map().GroupOf(c.Node(3).Self()).ID
			simtest.Do(t, c, 3, "CLUSTER", "REPLICATE", string(c.Node(master).Self()))
			for removed := false; !removed; time.Sleep(time.Millisecond) {
				removed = !slices.ContainsFunc(c.Node(3).Groups(),
					func(g cluster.GroupStatus) bool {
						return g.ID == old
					})
			}
			c.Kill(3)
			if err := c.Start(3); err != nil {
				t.Fatal(err)
			}
			if c.Node(3).Map().GroupOf(c.Node(3).Self()).ID == old {
				t.Errorf("it comes back as a replica of its old master")
			}
			if err := c.Settle(time.Minute); err != nil {
				t.Fatal(err)
			}
		}
	})
}
