package slots

import (
	"testing"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/resp/client"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Slots that are pending most of the time migrate at the first attempt, also those of the anchor.
// No transfer fails, and DBSIZE and FLUSHALL see each key once.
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
					var g slotmap.Migration
					simtest.Await(t, "the migration ends", func() bool {
						askAllMasters(t, conn, load, meanwhile)
						g = simtest.LatestMigration(c, 0, before)
						return g.ID != "" && !g.Phase.Active()
					})
					if g.Phase != slotmap.MigrationDone || g.Returns != 0 {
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
