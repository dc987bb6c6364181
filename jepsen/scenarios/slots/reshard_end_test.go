package slots

import (
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
)

// redis-cli ends a reshard while its last slots are on their way. The sleeps let them arrive.

// stuffSlot puts so many megabytes into a slot of host 0.
func stuffSlot(t *testing.T, c *sim.Cluster, key string, mb int) {
	simtest.Do(t, c, 0, "SET", key, "x")
	for i := range 10 * mb {
		simtest.Do(t, c, 0, "SET", "{"+strings.Trim(key, "{}")+"}"+strconv.Itoa(i),
			strings.Repeat("x", 100_000))
	}
}

func TestFlushBehindAMoveThatFails(t *testing.T) {
	simtest.Simulate(t, 3, 3, func(t *testing.T, c *sim.Cluster) {
		stuffSlot(t, c, sim.KeyOf(0), 4)
		simtest.Do(t, c, 1, "CONFIG", "SET", "maxmemory", "5mb")
		simtest.MustReshard(t, c, 0, 1)
		r := c.Call(0, "FLUSHALL")
		time.Sleep(5 * time.Second) // the migration ends, one way or the other
		if simtest.Do(t, c, c.Master(0), "GET", sim.KeyOf(0)) != "x" {
			t.Errorf("the key is gone; FLUSHALL: %v, owner %d", r.Err, c.Master(0))
		}
	})
}

func TestDrainThatIsNotDone(t *testing.T) {
	for _, why := range []string{"failed", "cancelled", "scarce"} {
		t.Run(why, func(t *testing.T) {
			simtest.Simulate(t, 3, 3, func(t *testing.T, c *sim.Cluster) {
				simtest.KeepSlots(t, c, 2)
				stuffSlot(t, c, sim.KeyOf(0), 4)
				slow := 1
				switch why {
				case "failed": // more than failureNews before the other move ends
					simtest.Do(t, c, 1, "CONFIG", "SET", "maxmemory", "5mb")
					stuffSlot(t, c, sim.KeyOf(1), 4)
					slow = 2
				case "cancelled":
					time.AfterFunc(3*time.Second, func() {
						c.Call(0, "CLUSTER", "CANCELSLOTMIGRATIONS")
					})
				case "scarce": // the last slot arrives before the source hears SETSLOT NODE
					simtest.Do(t, c, 2, "CONFIG", "SET", "maxmemory", "3300kb")
				}
				simtest.Do(t, c, slow, "CONFIG", "SET", "cluster-slot-migration-bandwidth", "256kb")
				simtest.MustReshard(t, c, 0, 1)
				if c.Reshard(1, 0, 2, sim.ForCommands(100)) == nil && c.Master(0) == 0 {
					t.Errorf("all answers were OK, and the source has %s keys",
						simtest.Do(t, c, 0, "DBSIZE"))
				}
			}, "--cluster-require-full-coverage", "no")
		})
	}
}

func TestLeaveBehindADrain(t *testing.T) {
	for _, what := range []string{"RESET", "REPLICATE"} {
		t.Run(what, func(t *testing.T) {
			simtest.WithDelays(t, func(t *testing.T, c *sim.Cluster, id func(int) string) {
				simtest.Do(t, c, 0, "SET", sim.KeyOf(0), "x")
				simtest.KeepSlots(t, c, 1)
				for h := range 4 {
					simtest.Do(t, c, h, "CONFIG", "SET", "cluster-require-full-coverage", "no")
				}
				simtest.MustReshard(t, c, 0, 1)
				if what == "RESET" {
					simtest.Do(t, c, 0, "CLUSTER", what)
				} else {
					simtest.Do(t, c, 0, "CLUSTER", what, id(1))
				}
			})
		})
	}
}

// A snapshot has what the client was told before: of slots that have moved, and by WAIT.
func TestSaveHasWhatWasAnswered(t *testing.T) {
	simtest.WithDelays(t, func(t *testing.T, c *sim.Cluster, _ func(int) string) {
		simtest.Do(t, c, 0, "SET", sim.KeyOf(0), "x")
		simtest.Do(t, c, 0, "WAIT", "1", "0")
		written, _ := strconv.Atoi(c.Info(0, "raft_applied_index", "INFO", "raft"))
		simtest.Do(t, c, 2, "SAVE")
		if saved, _ := strconv.Atoi(c.Info(2, "raft_snapshot_index", "INFO", "raft")); saved <
			written {
			t.Errorf("the replica has saved %d of %d entries", saved, written)
		}
		simtest.MustReshard(t, c, 0, 1)
		simtest.Do(t, c, 1, "SAVE")
		if !c.Node(1).Serves(0) {
			t.Error("the target has saved before it had the slot")
		}
	})
}
