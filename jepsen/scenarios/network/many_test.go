package network

import (
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
)

// Without a metadata leader a node does not call all others each second, and yet it soon knows of
// one whose process has ended, or whose machine is out of reach.
func TestManyNodesWithoutMetadataLeader(t *testing.T) {
	const nodes, seconds = 30, 5
	simtest.Simulate(t, nodes, nodes/2, func(t *testing.T, c *sim.Cluster) {
		c.Kill(c.MetaVoters()[:3]...)
		time.Sleep(8 * time.Second) // the first rounds ask all nodes
		before, left := c.Net.Dials(), c.Running()
		time.Sleep(seconds * time.Second)
		if each := (c.Net.Dials() - before) / seconds / len(left); each >= len(left) {
			t.Errorf("each of %d nodes makes %d connections a second", len(left), each)
		}
		missed := func(host int, fault func(), limit time.Duration) {
			t.Helper()
			id := string(c.ID(host))
			fault()
			if !sim.Until(limit, func() bool { return isDisconnected(c, left[0], id) }) {
				t.Errorf("host %d is not missed within %v", host, limit)
			}
		}
		missed(left[1], func() { c.Kill(left[1]) }, 2*time.Second)
		missed(left[2], func() { c.Isolate(left[2]) }, 10*time.Second)
	})
}

// isDisconnected reports whether CLUSTER NODES of a host shows a node as disconnected.
func isDisconnected(c *sim.Cluster, host int, id string) bool {
	for line := range strings.Lines(c.Call(host, "CLUSTER", "NODES").Value.String()) {
		if strings.HasPrefix(line, id) {
			return strings.Contains(line, "disconnected")
		}
	}
	return false
}
