package membership

import (
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/shardgroup/migrate"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Scripts send the next administrative command as soon as the last one is answered. The sleeps here
// let whatever was begun come to its end, or choose the moment of the second command.

// Keys that MIGRATE and SETSLOT NODE have sent away are not deleted with their former master's.
func TestImpatientFlushBehindAReshard(t *testing.T) {
	simtest.WithDelays(t, func(t *testing.T, c *sim.Cluster, _ func(int) string) {
		simtest.Do(t, c, 0, "SET", sim.KeyOf(0), "x")
		simtest.MustReshard(t, c, 0, 1)
		simtest.Do(t, c, 0, "FLUSHALL")
		time.Sleep(5 * time.Second)
		if got := simtest.Do(t, c, 1, "GET", sim.KeyOf(0)); got != "x" {
			t.Errorf("the key is %q", got)
		}
	})
}

func TestImpatientStopBehindAReshard(t *testing.T) {
	simtest.Simulate(t, 3, 3, func(t *testing.T, c *sim.Cluster) {
		simtest.Do(t, c, 0, "SET", sim.KeyOf(0), "x")
		simtest.MustReshard(t, c, 0, 1)
		c.Stop(0)
		time.Sleep(20 * time.Second)
		simtest.Do(t, c, 1, "GET", sim.KeyOf(0))
	})
}

func TestImpatientMeetBehindForget(t *testing.T) {
	simtest.WithDelays(t, func(t *testing.T, c *sim.Cluster, id func(int) string) {
		for range 5 {
			simtest.Do(t, c, 0, "CLUSTER", "FORGET", id(2))
			simtest.Do(t, c, 0, "CLUSTER", "MEET", c.IP(2), strconv.Itoa(sim.ClientPort))
			time.Sleep(10 * time.Second)
			if len(c.Node(2).Map().Nodes()) == 1 {
				t.Fatal("MEET was answered OK, and the node is alone")
			}
		}
	})
}

func TestImpatientCancelTooLate(t *testing.T) {
	simtest.WithDelays(t, func(t *testing.T, c *sim.Cluster, id func(int) string) {
		var cancelled atomic.Bool
		at := func(s migrate.Step) {
			if s == migrate.StepFinish {
				time.AfterFunc(3*time.Millisecond, func() {
					cancelled.Store(c.Call(0, "CLUSTER", "CANCELSLOTMIGRATIONS").Err == nil)
				})
			}
		}
		c.Probe.OnStep.Store(&at)
		simtest.Do(t, c, 0, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", "0", "9", "NODE", id(1))
		time.Sleep(5 * time.Second)
		if cancelled.Load() && c.Master(0) != 0 {
			t.Error("the cancellation was answered OK, and the slots have moved")
		}
	})
}

func TestImpatientFailoverWhileReopened(t *testing.T) {
	simtest.WithDelays(t, func(t *testing.T, c *sim.Cluster, id func(int) string) {
		place := slices.IndexFunc(c.Node(2).Map().Nodes(),
			func(n *slotmap.Node) bool { return string(n.ID) == id(2) })
		for i := range 10 {
			simtest.Do(t, c, 2, "CONFIG", "SET", "cluster-node-timeout", strconv.Itoa(1100+i))
			time.Sleep(time.Duration(place) * time.Second)
			r := c.Call(2, "CLUSTER", "FAILOVER")
			time.Sleep(3 * time.Second)
			if r.Err != nil && c.Master(0) == 2 {
				t.Fatalf("the new master has answered %v", r.Err)
			}
			c.Call(0, "CLUSTER", "FAILOVER")
			time.Sleep(time.Second)
		}
	})
}

func TestImpatientSaveDuringAFailover(t *testing.T) {
	simtest.WithDelays(t, func(t *testing.T, c *sim.Cluster, _ func(int) string) {
		for ms := 0; ms < 30 && !t.Failed(); ms++ {
			master := c.Master(0)
			var failover sync.WaitGroup
			failover.Go(func() { c.Call(2-master, "CLUSTER", "FAILOVER") })
			time.Sleep(time.Duration(ms) * time.Millisecond)
			if r := c.Call(master, "SAVE"); r.Err != nil {
				t.Error(r.Err)
			}
			failover.Wait()
			time.Sleep(time.Second)
		}
	})
}

// A master that has sent its last slot away may be killed at once.
func TestImpatientKillBehindADrain(t *testing.T) {
	simtest.Simulate(t, 3, 3, func(t *testing.T, c *sim.Cluster) {
		simtest.KeepSlots(t, c, 1)
		simtest.Do(t, c, 0, "SET", sim.KeyOf(0), "x")
		simtest.MustReshard(t, c, 0, 1)
		c.Kill(0)
		simtest.Await(t, "the key", func() bool {
			return c.Call(1, "GET", sim.KeyOf(0)).Value.String() == "x"
		})
	}, "--cluster-require-full-coverage", "no")
}

// A first replica whose link is up can replace its master.
func TestImpatientKillBehindTheFirstReplica(t *testing.T) {
	simtest.Simulate(t, 4, 3, func(t *testing.T, c *sim.Cluster) {
		c.SlowDisk(0, 100*time.Millisecond) // one of these gets the witness
		c.SlowDisk(2, 100*time.Millisecond)
		simtest.Do(t, c, 3, "CLUSTER", "REPLICATE", string(c.Node(1).Self()))
		simtest.Await(t, "the link", func() bool {
			return c.Info(3, "master_link_status", "INFO") == "up"
		})
		c.Kill(1)
		simtest.Await(t, "a failover", func() bool {
			return c.Node(3).Serves(slotmap.SlotCount / 2)
		})
	})
}
