package failover

import (
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
)

// pauseMaster lets the others elect a new master and acknowledge "SET k new" and "SET {k}2 new",
// while no time passes for host 0. It still takes itself for the master, and so does host 1.
func pauseMaster(t *testing.T, c *sim.Cluster) {
	t.Helper()
	for _, i := range []int{0, 1} { // their timers must not fire either
		simtest.Do(t, c, i, "CONFIG", "SET", "cluster-node-timeout", "60000")
		if err := c.Settle(5 * time.Minute); err != nil {
			t.Fatal(err)
		}
	}
	if c.Master(0) != 0 {
		simtest.FailOverTo(t, c, 0)
	}
	simtest.Do(t, c, 0, "SET", "k", "old")
	t.Cleanup(c.StopClocks(0))
	for other := 2; other < 5; other++ {
		c.Net.CutBoth(c.Name(0), c.Name(other))
		c.Net.CutBoth(c.Name(1), c.Name(other))
	}
	simtest.Await(t, "a new master", func() bool {
		for other := 2; other < 5; other++ {
			if c.Call(other, "MSET", "k", "new", "{k}2", "new").Err == nil {
				return true
			}
		}
		return false
	})
	if !c.Node(0).Serves(0) {
		t.Fatal("the old master has noticed already")
	}
}

// With the default settings no kind of read shows the past, on the paused master or its replica.
func TestPausedMasterAnswersNoRead(t *testing.T) {
	simtest.Simulate(t, 5, 1, func(t *testing.T, c *sim.Cluster) {
		pauseMaster(t, c)
		defer c.Net.HealAll()
		var reads sync.WaitGroup
		for _, line := range []string{
			"GET k", "DBSIZE", "KEYS *", "SCAN 0", "RANDOMKEY", "WATCH k",
			"EVAL_RO return(redis.call('GET','k')) 1 k", "EVAL return(redis.call('GET','k')) 1 k",
		} {
			for host := range 2 {
				conn := simtest.Reader(t, c, host)
				reads.Go(func() {
					defer conn.Close()
					if r := conn.Do(strings.Fields(line)...); r.Err == nil {
						t.Errorf("host %d: %s answers %v", host, line, r.Value)
					}
				})
			}
		}
		reads.Wait()
	})
}

// A lease does rest on the clocks, so the test above can fail.
func TestPausedMasterTrustsItsLease(t *testing.T) {
	simtest.Simulate(t, 5, 1, func(t *testing.T, c *sim.Cluster) {
		pauseMaster(t, c)
		defer c.Net.HealAll()
		if got := simtest.Do(t, c, 0, "GET", "k"); got != "old" {
			t.Errorf("GET answers %q", got)
		}
	}, "--read-consistency", "lease")
}
