package network

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/slotmap"
)

// A client address stays out of the map while a node has an older build, and gets in by itself when
// the level has risen. CONFIG SET changes it, and a node that is reset leaves it out again.
func TestClientAddressWaitsForTheLevel(t *testing.T) {
	const announcer, other, old = 0, 1, 2
	simtest.Bare(t, 3, func(t *testing.T, c *sim.Cluster) {
		c.Kill(announcer, old)
		c.Hosts[old].Newest = slotmap.BaseLevel
		c.Hosts[announcer].Args = slices.Concat(c.Hosts[announcer].Args,
			[]string{"--cluster-announce-client-ipv4", "192.0.2.1", "--standalone-port", "6380"})
		simtest.Restart(t, c, announcer, old)
		simtest.Meet(t, c, other, old)
		simtest.Together(t, c, 2, other, old)
		simtest.Do(t, c, other, "CLUSTER", "ADDSLOTSRANGE", "0", "16383")
		simtest.Meet(t, c, announcer, old)
		simtest.Together(t, c, 3, announcer, other, old)
		simtest.Do(t, c, announcer, "CONFIG", "SET", "cluster-announce-client-port", "81")
		id := c.Node(announcer).Self()
		access := func(by int) slotmap.Access { return c.Node(by).Map().Node(id).Access }
		if a := access(announcer); a != (slotmap.Access{}) {
			t.Errorf("beside an older build the map has %+v", a)
		}
		shows := func(by int, addr string) {
			t.Helper()
			simtest.Await(t, fmt.Sprintf("host %d shows %s", by, addr), func() bool {
				nodes := c.Call(by, "CLUSTER", "NODES").Value.String()
				return strings.Contains(nodes, string(id)+" "+addr+"@")
			})
		}
		shows(announcer, "192.0.2.1:81")

		simtest.RestartAs(t, c, old, 0)
		shows(old, "192.0.2.1:81")
		if a := access(old); a.StandalonePort != 6380 {
			t.Errorf("at the newest level the map has %+v", a)
		}
		simtest.Do(t, c, announcer, "CONFIG", "SET", "cluster-announce-client-ipv4", "")
		shows(other, c.IP(announcer)+":81")

		simtest.Do(t, c, announcer, "CLUSTER", "RESET")
		simtest.Together(t, c, 1, announcer)
		if m := c.Node(announcer).Map(); m.Nodes()[0].Access != (slotmap.Access{}) {
			t.Errorf("after RESET the map of level %d has %+v", m.Level, m.Nodes()[0].Access)
		}
	})
}
