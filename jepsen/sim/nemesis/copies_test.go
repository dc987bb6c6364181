package nemesis

import (
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
)

// lacking counts how often, in some seconds of load, a master has applied what too few disks have.
func lacking(t *testing.T, args ...string) (found int) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		whole := make(map[string]int)
		for i := range c.Hosts {
			whole[c.Node(i).ServerID()] = i
		}
		l := sim.StartLoad(c, 6, 12)
		defer l.Stop()
		c.Pace.Set(2 * time.Millisecond)
		looked := 0
		for range 500 {
			time.Sleep(7 * time.Millisecond)
			for i := range c.Hosts {
				for _, lead := range c.Node(i).Leaderships() {
					if lead.Meta {
						continue
					}
					looked++
					if lacksCopies(c, whole, i, lead) != "" {
						found++
					}
				}
			}
		}
		if looked == 0 {
			t.Error("nobody has led")
		}
	}, args...)
	return found
}

// The nemesis finds writes that are on too few disks: where nobody syncs there are some.
func TestCopiesAreCounted(t *testing.T) {
	if n := lacking(t); n > 0 {
		t.Errorf("%d times a master had applied what too few disks had", n)
	}
	if lacking(t, "--appendfsync", "no") == 0 {
		t.Error("nothing was found where nobody syncs: the count shows nothing")
	}
}
