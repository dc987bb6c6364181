package data

import (
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/slotmap"
)

// pausedKey is in simtest.MovingSlots, as is the hash beside it.
const pausedKey, pausedHash = "b", "{b}h"

// storePast stores a key and a field whose times have passed.
func storePast(t *testing.T, c *sim.Cluster) {
	t.Helper()
	master := c.MasterSoon(pausedKey)
	simtest.Do(t, c, master, "SET", pausedKey, "1", "PXAT", "7")
	simtest.Do(t, c, master, "HSETEX", pausedHash, "PXAT", "8", "FIELDS", "1", "f", "v")
}

func mustHavePast(t *testing.T, c *sim.Cluster, when string) {
	t.Helper()
	const script = `return redis.call('PEXPIRETIME', KEYS[1]) .. ' ' ..
		redis.call('HPEXPIRETIME', KEYS[2], 'FIELDS', 1, 'f')[1]`
	time.Sleep(time.Second) // for ticks
	got := simtest.Do(t, c, c.MasterSoon(pausedKey), "EVAL", script, "2", pausedKey, pausedHash)
	if got != "7 8" {
		t.Fatalf("%s the times are %s", when, got)
	}
}

func awaitResumed(t *testing.T, c *sim.Cluster) {
	t.Helper()
	simtest.Await(t, "expiry resumes", func() bool {
		return c.All(func(i int) bool {
			return c.Info(i, "expiry_paused", "INFO") == "0" && c.Call(i, "DBSIZE").Value.String() == "0"
		})
	})
}

func TestPauseOfExpiryHoldsThroughFaults(t *testing.T) {
	simtest.Simulate(t, 4, 2, func(t *testing.T, c *sim.Cluster) {
		simtest.Do(t, c, 3, "EXPIRY", "PAUSE", "one", "600")
		storePast(t, c)
		mustHavePast(t, c, "at first")

		master := c.MasterSoon(pausedKey)
		simtest.KillUntilFailed(t, c, master)
		mustHavePast(t, c, "after a failover")
		simtest.Start(t, c, master)

		simtest.AwaitMigration(t, c, simtest.Migrate(t, c))
		mustHavePast(t, c, "after a migration")

		for i := range c.Hosts {
			simtest.Do(t, c, i, "SAVE")
		}
		c.KillAll()
		simtest.Start(t, c, c.AllBut()...)
		mustHavePast(t, c, "after a restart")
		simtest.Verify(t, c)

		simtest.Do(t, c, 0, "EXPIRY", "RENEW", "one", "600")
		simtest.Do(t, c, 1, "EXPIRY", "PAUSE", "two", "600")
		simtest.Do(t, c, 2, "EXPIRY", "RESUME", "one")
		mustHavePast(t, c, "with another pause")
		simtest.Do(t, c, 2, "EXPIRY", "RESUME", "two")
		awaitResumed(t, c)
		simtest.Verify(t, c)
	})
}

func TestPauseOfExpiryLapses(t *testing.T) {
	simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
		simtest.Refused(t, c, 0, "1 to 3600 seconds", "EXPIRY", "PAUSE", "one", "0")
		simtest.Refused(t, c, 0, "the name of a pause", "EXPIRY", "PAUSE", "o\nne", "5")
		simtest.Do(t, c, 0, "EXPIRY", "PAUSE", "one", "5")
		storePast(t, c)
		for i := range 6 {
			time.Sleep(3 * time.Second)
			simtest.Do(t, c, i%3, "EXPIRY", "RENEW", "one", "5")
		}
		mustHavePast(t, c, "after renewals")
		if c.Info(1, "expiry_paused", "INFO") != "1" {
			t.Error("INFO does not show the pause")
		}
		awaitResumed(t, c)
		simtest.Refused(t, c, 1, "NOPAUSE", "EXPIRY", "RENEW", "one", "5")
		simtest.Refused(t, c, 1, "NOPAUSE", "EXPIRY", "RESUME", "one")
	})
}

// A master that has joined during the pause keeps the keys of the slots that it gets.
func TestPauseOfExpiryReachesNewGroups(t *testing.T) {
	simtest.Simulate(t, 1, 1, func(t *testing.T, c *sim.Cluster) {
		simtest.UntilLevel(t, c, slotmap.NewestLevel)
		simtest.Do(t, c, 0, "EXPIRY", "PAUSE", "one", "600")
		storePast(t, c)
		simtest.NewNode(t, c)
		simtest.MustReshard(t, c, slotmap.KeySlot([]byte(pausedKey)), 1)
		mustHavePast(t, c, "at the new master")
	})
}

func TestPauseOfExpiryOnTheStandalonePort(t *testing.T) {
	simtest.Simulate(t, 4, 2, func(t *testing.T, c *sim.Cluster) {
		conn, err := c.OpenStandalone(3, time.Minute)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		if _, err := conn.Ask("EXPIRY", "PAUSE", "one", "600"); err != nil {
			t.Fatal(err)
		}
		storePast(t, c)
		mustHavePast(t, c, "in the pause")
		if _, err := conn.Ask("EXPIRY", "RESUME", "one"); err != nil {
			t.Fatal(err)
		}
		awaitResumed(t, c)
	}, sim.Standalone()...)
}
