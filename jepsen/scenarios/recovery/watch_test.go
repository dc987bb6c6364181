package recovery

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
)

// A node is lost, and no majority with it. That needs no recovery, and passes the same check.
func TestOneNodeIsLost(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		check := simtest.Watch(t, c)
		simtest.Lose(t, c, 0)
		check()
	})
}

// The check notices a deleted store whose keys no other disk has, be they in a log or a snapshot.
func TestDeletedLastCopyIsNoticed(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		load := sim.StartLoad(c, 3, 1)
		load.GuardLastCopies()
		time.Sleep(3 * time.Second)
		load.Stop()
		for _, h := range c.AllBut(3) {
			c.Hosts[h].Lost.Store(true)
		}
		simtest.ReplicateSoon(t, c, 3, 1)
		simtest.Settled(t, c)
		if wrong := load.Check().Wrong; !slices.ContainsFunc(wrong, func(w string) bool {
			return strings.Contains(w, "with the last copy")
		}) {
			t.Errorf("the check has found %q", wrong)
		}
	}, "--raft-snapshot-entries", "64", "--raft-trailing-entries", "16")
}
