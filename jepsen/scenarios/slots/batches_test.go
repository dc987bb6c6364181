package slots

import (
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/resp/client"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Slots that are pending most of the time migrate, also those of the anchor. No transfer
// fails, and DBSIZE and FLUSHALL see each key once.
func TestMigrationsUnderBatches(t *testing.T) {
	for _, meanwhile := range []string{"DBSIZE", "FLUSHALL"} {
		t.Run(meanwhile, func(t *testing.T) {
			simtest.Simulate(t, 4, 3, func(t *testing.T, c *sim.Cluster) {
				simtest.DelayLinks(c)
				conn, load := simtest.StandaloneAt(t, c, 3), simtest.StartTransfers(t, c)
				defer load.Stop()
				simtest.Await(t, "all accounts exist", func() bool {
					return conn.Do("DBSIZE").Value.Integer() == len(load.Accounts)
				})
				masters := simtest.AnchorAndOthers(c)
				for _, move := range [][2]int{{1, 2}, {0, 1}, {2, 0}} {
					before := simtest.MigrateAll(t, c, masters[move[0]], masters[move[1]])
					for range 3 { // not for ever: each FLUSHALL makes the copying begin anew
						askAllMasters(t, conn, load, meanwhile)
					}
					if g := simtest.AwaitMigration(t, c, before); g.Phase != slotmap.MigrationDone {
						t.Fatalf("the migration is %+v", g)
					}
					askAllMasters(t, conn, load, meanwhile)
				}
				if meanwhile == "DBSIZE" {
					load.Check(t, conn)
				}
				load.Stop()
				simtest.Settled(t, c)
				simtest.Verify(t, c)
			}, sim.Standalone()...)
		})
	}
}

// askAllMasters sends DBSIZE or FLUSHALL, and checks the total of the accounts.
func askAllMasters(t *testing.T, conn *client.Conn, load *simtest.Transfers, command string) {
	t.Helper()
	answer, err := conn.Ask(command)
	if err != nil || command == "DBSIZE" && answer.Integer() != len(load.Accounts) {
		t.Fatalf("%s is answered %v, %v", command, answer, err)
	}
	var total int64
	for _, balance := range load.Read(t, conn) {
		total += balance
	}
	if total != 0 {
		t.Fatalf("after %s the total is %d", command, total)
	}
}

// Each batch needs the same slot, and the next part waits when the settlement comes. The release
// must come between them.
func TestSlotOfEveryBatchMigrates(t *testing.T) {
	simtest.Simulate(t, 3, 3, func(t *testing.T, c *sim.Cluster) {
		simtest.DelayLinks(c)
		masters := simtest.AnchorAndOthers(c)
		hot, other := sim.KeyOf(c.FirstSlot(masters[1])), sim.KeyOf(c.FirstSlot(masters[0]))
		var (
			stopped atomic.Bool
			clients sync.WaitGroup
		)
		defer clients.Wait()
		defer stopped.Store(true)
		for i := range 6 {
			c.SlowDisk(i%3, time.Millisecond)
			conn := simtest.StandaloneAt(t, c, i%3)
			clients.Go(func() {
				for !stopped.Load() {
					if _, err := conn.Ask("MSET", hot, "v", other, "v"); err != nil {
						t.Error(err)
						return
					}
				}
			})
		}
		time.Sleep(50 * time.Millisecond)
		began := time.Now().UnixMilli()
		g := simtest.AwaitMigration(t, c, simtest.MigrateAll(t, c, masters[1], masters[2]))
		if g.Phase != slotmap.MigrationDone || g.Changed-began > 1000 {
			t.Errorf("after %d ms the migration is %+v", g.Changed-began, g)
		}
	}, sim.Standalone()...)
}
