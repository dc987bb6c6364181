package backup

import (
	"math/rand/v2"
	"strconv"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
)

// Transfers across masters run without a break, and slots move. Each backup has the exact total,
// and without a migration the first attempt succeeds.
func TestDuringTransfersAcrossMasters(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		simtest.Slow(c, rand.New(rand.NewPCG(5, 6)))
		load := simtest.StartTransfers(t, c)
		defer load.Stop()
		backUp := func(host int) *begun {
			acked := load.Acked()
			simtest.Await(t, "further transfers", func() bool { return load.Acked() > acked+6 })
			b := mustBegin(t, c, host)
			defer b.conn.Close()
			if _, err := b.keys(t); err != nil {
				t.Fatal(err)
			}
			total := 0
			for _, value := range b.values {
				n, _ := strconv.Atoi(value)
				total += n
			}
			if total != 0 || len(b.values) == 0 {
				t.Errorf("the total is %d: %q", total, b.values)
			}
			return b
		}
		for i := range 12 {
			time.Sleep(time.Duration(i) * time.Millisecond)
			if b := backUp(i % 6); b.Pauses != 1 {
				t.Errorf("backup %d has paused writes %d times", i, b.Pauses)
			}
		}
		masters := simtest.AnchorAndOthers(c)
		before := simtest.MigrateAll(t, c, masters[0], masters[1])
		for over, i := false, 0; !over; i++ {
			g := simtest.LatestMigration(c, 0, before)
			over = g.ID != "" && !g.Phase.Active()
			backUp(i % 6)
		}
		if got := simtest.AnchorAndOthers(c); len(got) != 2 {
			t.Errorf("the anchor has kept its slots: the masters are %v", got)
		}
		load.Check(t, simtest.StandaloneAt(t, c, 0))
	}, sim.Standalone()...)
}

// There is no backup while a master does not learn the outcome of an acknowledged write.
func TestWaitsForTheSettlement(t *testing.T) {
	simtest.Simulate(t, 5, 3, func(t *testing.T, c *sim.Cluster) {
		masters := simtest.AnchorAndOthers(c)
		anchor, late, third := masters[0], masters[1], masters[2]
		simtest.SetUnsettled(t, c, anchor, late,
			sim.KeyOf(c.FirstSlot(anchor)), sim.KeyOf(c.FirstSlot(late)))
		defer time.AfterFunc(500*time.Millisecond, c.Net.HealAll).Stop()
		if keys, err := mustBegin(t, c, third).keys(t); err != nil || len(keys) != 2 {
			t.Errorf("the backup has %v, %v", keys, err)
		}
	}, sim.Standalone()...)
}
