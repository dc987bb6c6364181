package recovery

import (
	"slices"
	"testing"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
)

// othersOf returns the two replicas of a master.
func othersOf(c *sim.Cluster, master int) []int {
	return slices.DeleteFunc(c.AllBut(master), func(h int) bool {
		return sim.GroupOf(c, h) != sim.GroupOf(c, master)
	})
}

// The anchor loses its majority while another master has an intent. Only the pending slot waits.
// The recovery frees it. The batch is in both groups or, if the decision is lost, in none.
func TestRecoveredAnchorFreesPendingSlots(t *testing.T) {
	for name, want := range map[string]string{"decision kept": "new", "decision lost": "old"} {
		t.Run(name, func(t *testing.T) {
			simtest.Simulate(t, 6, 2, func(t *testing.T, c *sim.Cluster) {
				masters := simtest.AnchorAndOthers(c)
				anchor, late, replicas := masters[0], masters[1], othersOf(c, masters[0])
				slot := c.FirstSlot(late)
				own, pending, free := sim.KeyOf(c.FirstSlot(anchor)), sim.KeyOf(slot), sim.KeyOf(slot+1)
				simtest.Do(t, c, anchor, "SET", own, "old")
				simtest.Do(t, c, late, "SET", pending, "old")
				simtest.Settled(t, c)
				simtest.Await(t, "both replicas have the old value", func() bool {
					return c.Node(replicas[0]).Report().Usage.Keys == 1 &&
						c.Node(replicas[1]).Report().Usage.Keys == 1
				})
				behind := replicas[0] // so that the other one has the decision
				if want == "old" {
					behind = replicas[1]
				}
				c.Net.Cut(c.Name(anchor), c.Name(behind))
				simtest.SetUnsettled(t, c, anchor, late, own, pending)
				simtest.LoseNow(c, anchor, replicas[0])
				simtest.AwaitFailed(t, c, simtest.IDs(c, anchor, replicas[0])...)

				simtest.Await(t, "another slot is served", func() bool {
					return c.Call(late, "SET", free, "v").Err == nil
				})
				if r := c.Call(late, "GET", pending); r.Err == nil {
					t.Errorf("the pending key is read as %v", r.Value)
				}
				p := simtest.Recover(t, c, replicas[1], anchor, replicas[0])
				simtest.MustSay(t, p, "across masters", "may be partly applied")
				simtest.AwaitOnAnyHost(t, c, pending, want)
				simtest.AwaitOnAnyHost(t, c, own, want)
				if _, err := simtest.StandaloneAt(t, c, late).Ask("DEL", own, pending); err != nil {
					t.Error(err)
				}
			}, sim.Standalone("--cluster-require-full-coverage", "no")...)
		})
	}
}

// A group loses its majority with the intent of an acknowledged write. Its successor commits it.
func TestSeedKeepsTheIntent(t *testing.T) {
	simtest.Simulate(t, 6, 2, func(t *testing.T, c *sim.Cluster) {
		masters := simtest.AnchorAndOthers(c)
		anchor, late, replicas := masters[0], masters[1], othersOf(c, masters[1])
		key := sim.KeyOf(c.FirstSlot(late))
		simtest.SetUnsettled(t, c, anchor, late, sim.KeyOf(c.FirstSlot(anchor)), key)
		lose(t, c, late, replicas[0])
		simtest.Recover(t, c, replicas[1], late, replicas[0])
		simtest.AwaitOnAnyHost(t, c, key, "new")
	}, sim.Standalone()...)
}
