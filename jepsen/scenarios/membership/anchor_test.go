package membership

import (
	"strconv"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
)

// A master dies with the intent of an acknowledged write. The anchor alone knows that it has
// committed, so it keeps its last slots, and cannot leave, until that master is back.
func TestAnchorStaysUntilSettled(t *testing.T) {
	for _, how := range []string{"FORGET", "REPLICATE", "RESET"} {
		t.Run(how, func(t *testing.T) {
			simtest.Simulate(t, 3, 3, func(t *testing.T, c *sim.Cluster) {
				masters := simtest.AnchorAndOthers(c)
				anchor, late, third := masters[0], masters[1], masters[2]
				group, id := sim.GroupOf(c, anchor), string(c.ID(anchor))
				keys := []string{sim.KeyOf(c.FirstSlot(late)), sim.KeyOf(c.FirstSlot(third))}
				simtest.SetUnsettled(t, c, anchor, late, keys...)
				c.Kill(late)
				c.Net.HealAll()
				simtest.AwaitFailed(t, c, simtest.IDs(c, late)...)
				leave := map[string]simtest.Command{
					"FORGET":    simtest.On(third, "FORGET", id),
					"REPLICATE": simtest.On(anchor, "REPLICATE", string(c.ID(third))),
					"RESET":     simtest.On(anchor, "RESET"),
				}[how]
				if how != "RESET" {
					simtest.MigrateAll(t, c, anchor, third)
				}
				hasLeft := func() bool {
					if c.Node(third).Map().Group(group) != nil {
						c.Call(leave.Host, leave.Words...)
					}
					return c.Node(third).Map().Group(group) == nil
				}
				if sim.Until(3*time.Second, hasLeft) || c.Node(third).Map().Count(group) == 0 {
					t.Error("the anchor has given up its last slots")
				}
				simtest.Restart(t, c, late)
				if !sim.Until(time.Minute, hasLeft) {
					t.Fatal("the anchor cannot leave")
				}
				for _, key := range keys {
					simtest.AwaitOnAnyHost(t, c, key, "new")
				}
			}, sim.Standalone("--cluster-require-full-coverage", "no")...)
		})
	}
}

// A master whose only key is in an intent is not empty.
func TestIntentKeepsItsSlot(t *testing.T) {
	simtest.Simulate(t, 5, 3, func(t *testing.T, c *sim.Cluster) {
		masters := simtest.AnchorAndOthers(c)
		anchor, late := masters[0], masters[1]
		slot := c.FirstSlot(late)
		simtest.SetUnsettled(t, c, anchor, late, sim.KeyOf(slot), sim.KeyOf(c.FirstSlot(anchor)))
		defer time.AfterFunc(700*time.Millisecond, c.Net.HealAll).Stop()
		simtest.Refused(t, c, late, "have keys", "CLUSTER", "DELSLOTS", strconv.Itoa(int(slot)))
		simtest.AwaitOnAnyHost(t, c, sim.KeyOf(slot), "new")
	}, sim.Standalone()...)
}
