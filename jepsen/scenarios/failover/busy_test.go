package failover

import (
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
)

// As slow_test.go, but the master commits thousands of entries a second without the slow voter.

// keepBusy has a client write to host 0, up to 3000 times a second, until stop is called.
func keepBusy(c *sim.Cluster) (stop func()) {
	var writer sync.WaitGroup
	var done atomic.Bool
	writer.Go(func() {
		for pace := time.Tick(time.Millisecond / 3); !done.Load(); <-pace {
			c.Call(0, "INCR", "b")
		}
	})
	return func() { done.Store(true); writer.Wait() }
}

// wantWriteWithin checks how long it takes until a host acknowledges a write.
func wantWriteWithin(t *testing.T, c *sim.Cluster, host int, limit time.Duration) {
	t.Helper()
	began := time.Now()
	simtest.Await(t, "a write", func() bool { return c.Call(host, "INCR", "b").Err == nil })
	if took := time.Since(began); took > limit {
		t.Errorf("no write for %v", took)
	}
}

// whileBusy runs a test when the master has been busy for a while beside a far or a slow replica.
func whileBusy(t *testing.T, test func(t *testing.T, c *sim.Cluster, stop func())) {
	for name, slow := range map[string]func(*sim.Cluster){
		"far":  func(c *sim.Cluster) { c.MoveAway(150*time.Millisecond, 3) },
		"slow": func(c *sim.Cluster) { c.SlowDisk(3, 100*time.Millisecond) },
	} {
		t.Run(name, func(t *testing.T) {
			simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
				slow(c)
				stop := keepBusy(c)
				defer stop()
				time.Sleep(3 * time.Second) // a replica that cannot keep up is far behind by now
				test(t, c, stop)
			})
		})
	}
}

func TestReplicaKeepsUpWithABusyMaster(t *testing.T) {
	whileBusy(t, func(t *testing.T, c *sim.Cluster, stop func()) {
		stop()
		c.Kill(0)
		wantWriteWithin(t, c, 3, 7*time.Second)
	})
}

func TestBusyMasterHandsOver(t *testing.T) {
	whileBusy(t, func(t *testing.T, c *sim.Cluster, _ func()) {
		simtest.Do(t, c, 3, "CLUSTER", "FAILOVER")
	})
}

func TestBusyMasterGivesAFarReplicaItsVote(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		c.MoveAway(200*time.Millisecond, 4)
		simtest.Do(t, c, 4, "CLUSTER", "REPLICATE", string(c.Node(0).Self()))
		defer keepBusy(c)()
		if !sim.Until(15*time.Second, func() bool { return c.Votes(0, 4) }) {
			t.Error("the replica gets no vote")
		}
	})
}

// A far witness falls behind during a short cut. Later the replica dies.
func TestFarWitnessCatchesUp(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		far := c.WitnessOf(0, sim.GroupOf(c, 0))
		c.MoveAway(70*time.Millisecond, far)
		c.Net.CutBoth(c.Name(0), c.Name(far))
		stop := keepBusy(c)
		time.Sleep(200 * time.Millisecond) // the length of the cut
		c.Net.HealBoth(c.Name(0), c.Name(far))
		time.Sleep(4 * time.Second) // time to catch up
		stop()
		c.Kill(3)
		wantWriteWithin(t, c, 0, time.Second)
	})
}
