package membership

import (
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/slotmap"
)

// A loaded cluster of an older build is upgraded node by node, and back as long as the level has
// not risen. A node of the older build halts at the first entry of a newer level, so this test
// shows that none meets one.
func TestUpgradeUnderLoad(t *testing.T) {
	simtest.SimulateAs(t, slotmap.BaseLevel, 6, 3, func(t *testing.T, c *sim.Cluster) {
		l := sim.StartLoad(c, 4, 41)
		for i := range 5 {
			simtest.RestartAs(t, c, i, 0)
		}
		last := string(c.Node(5).Self())
		if !sim.Until(5*time.Second, func() bool {
			_, waits := simtest.Level(c, 0)
			return waits == last
		}) {
			_, waits := simtest.Level(c, 0)
			t.Errorf("the level waits for %q, not for %q", waits, last)
		}
		for i := range 5 {
			simtest.RestartAs(t, c, i, slotmap.BaseLevel)
		}
		simtest.UntilLevel(t, c, slotmap.BaseLevel)
		for i := range 6 {
			simtest.RestartAs(t, c, i, 0)
		}
		simtest.UntilLevel(t, c, slotmap.NewestLevel)

		// The older build ends at its start now, and has lost nothing.
		c.Stop(2)
		c.Hosts[2].Newest = slotmap.BaseLevel
		if err := c.Start(2); err == nil || !strings.Contains(err.Error(), "start a newer build") {
			t.Errorf("an older build starts: %v", err)
		}
		c.Hosts[2].Newest = 0
		simtest.Finish(t, c, l)
	})
}
