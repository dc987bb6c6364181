package membership

import (
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
)

// Both replicas of a group of three go to another group, and are cut off from their master in the
// moment in which that has written down that the first of them leaves. It must not go on with the
// second before a majority of the three knows: it would be a majority by itself, beside that of the
// two.
func TestReplicasLeaveTogether(t *testing.T) {
	simtest.Simulate(t, 6, 2, func(t *testing.T, c *sim.Cluster) {
		group, master := sim.GroupOf(c, 0), c.Master(0)
		var leaving []int
		for h := range 6 {
			if h != master && sim.GroupOf(c, h) == group {
				leaving = append(leaving, h)
			}
		}
		other := c.Master(16383)
		for _, h := range leaving {
			c.Net.Delay(c.Name(master), c.Name(h), 50*time.Millisecond)
		}
		for _, h := range leaving {
			go c.Call(h, "CLUSTER", "REPLICATE", string(c.Node(other).Self()))
		}
		members := func() (n int) {
			for _, h := range leaving {
				if c.Counts(master, group, c.Node(h).Self()) {
					n++
				}
			}
			return n
		}
		for began := time.Now(); members() == len(leaving); time.Sleep(time.Millisecond) {
			if time.Since(began) > 20*time.Second {
				t.Fatal("nobody leaves")
			}
		}
		for h := range 6 { // the group may have a witness by now
			if h != master {
				c.Net.CutBoth(c.Name(master), c.Name(h))
			}
		}
		if sim.Until(5*time.Second, func() bool {
			return c.Call(master, "SET", sim.KeyOf(0), "by one of three").Err == nil
		}) {
			t.Fatal("the master, alone, has taken a write")
		}
		c.Net.HealAll()
		if err := c.Settle(time.Minute); err != nil {
			t.Error(err)
		}
		simtest.Verify(t, c)
	})
}
