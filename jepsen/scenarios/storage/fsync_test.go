package storage

import (
	"slices"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
)

// Both data members have appendfsync always. Their witness stands on a node that has not.
func TestWitnessOfAShardThatSyncs(t *testing.T) {
	simtest.Simulate(t, 3, 2, func(t *testing.T, c *sim.Cluster) {
		c.Stop(1)
		c.Hosts[1].Args = slices.Concat(c.Hosts[1].Args, []string{"--appendfsync", "everysec"})
		simtest.Start(t, c, 1)
		c.Stop(2)
		time.Sleep(5 * time.Second) // it is marked as failed
		for range 30 {
			simtest.Do(t, c, 0, "INCR", sim.KeyOf(0))
		}
		c.CutPower(0, 1)
		simtest.Restart(t, c, 1, 2)
		simtest.Await(t, "host 2 serves", func() bool { return c.Node(2).Serves(0) })
		if got := simtest.Do(t, c, 2, "GET", sim.KeyOf(0)); got != "30" {
			t.Errorf("the counter is %q", got)
		}
	})
}

// The two lines of a stock redis.conf. Until the next start, a change of them has no effect.
func TestAppendonlyYesWeakensNothing(t *testing.T) {
	simtest.Simulate(t, 1, 1, func(t *testing.T, c *sim.Cluster) {
		simtest.Do(t, c, 0, "CONFIG", "SET", "appendonly", "yes")
		simtest.Do(t, c, 0, "CONFIG", "SET", "cluster-node-timeout", "2000")
		time.Sleep(time.Minute) // the member is opened anew
		for range 30 {
			simtest.Do(t, c, 0, "INCR", sim.KeyOf(0))
		}
		c.CutPower(0)
		simtest.Start(t, c, 0)
		if got := simtest.Do(t, c, 0, "GET", sim.KeyOf(0)); got != "30" {
			t.Errorf("the counter is %q", got)
		}
	}, "--appendonly", "no", "--appendfsync", "everysec")
}
