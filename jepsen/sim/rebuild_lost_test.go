package sim

import (
	"testing"
	"time"
)

// A node loses its disk and returns under a new name, which one node does not hear of. Then all
// others are lost for good, and the node's disk once more. The one that is left rebuilds the
// metadata group, knows the node under its first name only, and takes it in all the same.
func TestLostTwiceBeforeARebuild(t *testing.T) {
	simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
		returns, left := 5, 0
		if c.leadsMeta(returns) {
			returns = 4
		}
		if c.leadsMeta(left) {
			left = 1
		}
		c.Isolate(left)
		first := c.Node(returns).ServerID()
		c.Kill(returns)
		c.Wipe(returns, false)
		if err := c.Start(returns); err != nil {
			t.Fatal(err)
		}
		listed := func(by int) bool {
			n := c.Node(by).Map().Node(c.Node(returns).Self())
			return n != nil && n.ServerID() == c.Node(returns).ServerID() && n.ServerID() != first
		}
		if !Until(20*time.Second, func() bool { return listed(2) && listed(returns) }) {
			t.Fatal("it does not return")
		}
		c.Kill(c.allBut(left)...)
		c.Wipe(returns, false)
		c.Net.HealAll()
		c.rebuildMeta(t, left)
		if err := c.Start(returns); err != nil {
			t.Fatal(err)
		}
		if !Until(30*time.Second, func() bool { return listed(left) }) {
			t.Errorf("it is listed as %v", c.Node(left).Map().Node(c.Node(returns).Self()).ServerID())
		}
	}, "--cluster-require-full-coverage", "no")
}
