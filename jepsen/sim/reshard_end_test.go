package sim

import (
	"strconv"
	"strings"
	"testing"
	"time"
)

// redis-cli ends a reshard while its last slots are on their way. The sleeps let them arrive.

// keepSlots leaves host 0 with its first n slots.
func keepSlots(t *testing.T, c *Cluster, n int) {
	m := c.Node(0).Map()
	do(t, c, 0, "CLUSTER", "DELSLOTSRANGE", strconv.Itoa(n), strconv.Itoa(m.Count(m.Owner(0))-1))
}

// stuffSlot puts so many megabytes into a slot of host 0.
func stuffSlot(t *testing.T, c *Cluster, key string, mb int) {
	do(t, c, 0, "SET", key, "x")
	for i := range 10 * mb {
		do(t, c, 0, "SET", "{"+strings.Trim(key, "{}")+"}"+strconv.Itoa(i),
			strings.Repeat("x", 100_000))
	}
}

func mustReshard(t *testing.T, c *Cluster, slot uint16, to int) {
	t.Helper()
	if err := c.reshard(slot, 0, to, forCommands(100)); err != nil {
		t.Fatal(err)
	}
}

func TestFlushBehindAMoveThatFails(t *testing.T) {
	simulate(t, 3, 3, func(t *testing.T, c *Cluster) {
		stuffSlot(t, c, keyOf(0), 4)
		do(t, c, 1, "CONFIG", "SET", "maxmemory", "5mb")
		mustReshard(t, c, 0, 1)
		r := c.Call(0, "FLUSHALL")
		time.Sleep(5 * time.Second) // the migration ends, one way or the other
		if do(t, c, c.Master(0), "GET", keyOf(0)) != "x" {
			t.Errorf("the key is gone; FLUSHALL: %v, owner %d", r.Err, c.Master(0))
		}
	})
}

func TestDrainThatIsNotDone(t *testing.T) {
	for _, why := range []string{"failed", "cancelled", "scarce"} {
		t.Run(why, func(t *testing.T) {
			simulate(t, 3, 3, func(t *testing.T, c *Cluster) {
				keepSlots(t, c, 2)
				stuffSlot(t, c, keyOf(0), 4)
				slow := 1
				switch why {
				case "failed": // more than failureNews before the other move ends
					do(t, c, 1, "CONFIG", "SET", "maxmemory", "5mb")
					stuffSlot(t, c, keyOf(1), 4)
					slow = 2
				case "cancelled":
					time.AfterFunc(3*time.Second, func() { c.Call(0, "CLUSTER", "CANCELSLOTMIGRATIONS") })
				case "scarce": // the last slot arrives before the source hears SETSLOT NODE
					do(t, c, 2, "CONFIG", "SET", "maxmemory", "3300kb")
				}
				do(t, c, slow, "CONFIG", "SET", "cluster-slot-migration-bandwidth", "256kb")
				mustReshard(t, c, 0, 1)
				if c.reshard(1, 0, 2, forCommands(100)) == nil && c.Master(0) == 0 {
					t.Errorf("all answers were OK, and the source has %s keys", do(t, c, 0, "DBSIZE"))
				}
			}, "--cluster-require-full-coverage", "no")
		})
	}
}

func TestLeaveBehindADrain(t *testing.T) {
	for _, what := range []string{"RESET", "REPLICATE"} {
		t.Run(what, func(t *testing.T) {
			withDelays(t, func(t *testing.T, c *Cluster, id func(int) string) {
				do(t, c, 0, "SET", keyOf(0), "x")
				keepSlots(t, c, 1)
				for h := range 4 {
					do(t, c, h, "CONFIG", "SET", "cluster-require-full-coverage", "no")
				}
				mustReshard(t, c, 0, 1)
				if what == "RESET" {
					do(t, c, 0, "CLUSTER", what)
				} else {
					do(t, c, 0, "CLUSTER", what, id(1))
				}
			})
		})
	}
}

// A snapshot has what the client was told before: of slots that have moved, and by WAIT.
func TestSaveHasWhatWasAnswered(t *testing.T) {
	withDelays(t, func(t *testing.T, c *Cluster, _ func(int) string) {
		do(t, c, 0, "SET", keyOf(0), "x")
		do(t, c, 0, "WAIT", "1", "0")
		written, _ := strconv.Atoi(c.Info(0, "raft_applied_index", "INFO", "raft"))
		do(t, c, 2, "SAVE")
		if saved, _ := strconv.Atoi(c.Info(2, "raft_snapshot_index", "INFO", "raft")); saved < written {
			t.Errorf("the replica has saved %d of %d entries", saved, written)
		}
		mustReshard(t, c, 0, 1)
		do(t, c, 1, "SAVE")
		if !c.Node(1).Serves(0) {
			t.Error("the target has saved before it had the slot")
		}
	})
}
