package nemesis

import (
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
)

// While the metadata group has no leader nobody can tell whose disk it can bear to lose; that a
// spare leads one of its own, alone, says nothing.
func TestSparesDoNotDecideWhatIsBorne(t *testing.T) {
	simtest.Simulate(t, 4, 2, func(t *testing.T, c *sim.Cluster) {
		if err := c.AddSpares(1); err != nil {
			t.Fatal(err)
		}
		n := NewNemesis(c, &Schedule{Hosts: 4, Masters: 2, Spares: 1})
		leader := -1
		if !sim.Until(5*time.Second, func() bool {
			n.supervise()
			for h := range 4 {
				if c.LeadsMeta(h) {
					leader = h
				}
			}
			return leader >= 0 && n.canLose(leader)
		}) {
			t.Fatal("the cluster cannot bear to lose one disk")
		}
		c.Kill(leader)
		for h := range 4 {
			if h != leader && n.canLose(h) {
				t.Errorf("the disk of host %d may be lost although its metadata group has no "+
					"leader", h)
			}
		}
		if err := c.Start(leader); err != nil {
			t.Fatal(err)
		}
		if err := c.SettleAround(time.Minute); err != nil {
			t.Error(err)
		}
	})
}

// Bits go wrong in the files of one node after another, while each is down. A node that has no
// older snapshot to begin with refuses to start.
func TestWrongBitsAreNoticed(t *testing.T) {
	simtest.Simulate(t, 4, 2, func(t *testing.T, c *sim.Cluster) {
		n := NewNemesis(c, &Schedule{Hosts: 4, Masters: 2})
		l := sim.StartLoad(c, 2, 1)
		for h := range 4 {
			n.pass(time.Now().Add(2 * time.Second))
			n.kill([]int{h})
			n.do(Step{Kind: KindDamage, Hosts: []int{h}})
			if how := n.start(h); !strings.Contains(how, "damaged data") {
				t.Errorf("start of host %d: %s", h, how)
			}
			n.restart(h)
		}
		for _, w := range n.Wrong() {
			t.Error(w)
		}
		simtest.Finish(t, c, l)
	})
}
