package sim

import (
	"slices"
	"testing"
	"time"
)

// Both data members have appendfsync always. Their witness stands on a node that has not.
func TestWitnessOfAShardThatSyncs(t *testing.T) {
	simulate(t, 3, 2, func(t *testing.T, c *Cluster) {
		c.Stop(1)
		c.hosts[1].args = slices.Concat(c.hosts[1].args, []string{"--appendfsync", "everysec"})
		start(t, c, 1)
		c.Stop(2)
		time.Sleep(5 * time.Second) // it is marked as failed
		for range 30 {
			do(t, c, 0, "INCR", keyOf(0))
		}
		c.cutPower(0, 1)
		back(t, c, 1, 2)
		await(t, "host 2 serves", func() bool { return c.Node(2).Serves(0) })
		if got := do(t, c, 2, "GET", keyOf(0)); got != "30" {
			t.Errorf("the counter is %q", got)
		}
	})
}

// The two lines of a stock redis.conf. Until the next start, a change of them has no effect.
func TestAppendonlyYesWeakensNothing(t *testing.T) {
	simulate(t, 1, 1, func(t *testing.T, c *Cluster) {
		do(t, c, 0, "CONFIG", "SET", "appendonly", "yes")
		do(t, c, 0, "CONFIG", "SET", "cluster-node-timeout", "2000")
		time.Sleep(time.Minute) // the member is opened anew
		for range 30 {
			do(t, c, 0, "INCR", keyOf(0))
		}
		c.cutPower(0)
		start(t, c, 0)
		if got := do(t, c, 0, "GET", keyOf(0)); got != "30" {
			t.Errorf("the counter is %q", got)
		}
	}, "--appendonly", "no", "--appendfsync", "everysec")
}
