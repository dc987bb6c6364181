package nemesis

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"strconv"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/resp/client"
)

// Administrative commands by chance, many at the same time, on healthy machines of ordinary speed:
// no cluster may lose the majority of its metadata group by that, and no group of data its own.
func TestAdministration(t *testing.T) {
	for seed := range uint64(40) {
		rng := rand.New(rand.NewPCG(seed, 5))
		hosts := 3 + rng.IntN(5)
		f := func(t *testing.T, c *sim.Cluster) {
			if why := administrate(c, rng); why != "" {
				t.Errorf("seed %d: %s", seed, why)
			}
		}
		if rng.IntN(2) == 0 {
			simtest.Simulate(t, hosts, 1+rng.IntN(hosts), f)
		} else {
			simtest.Bare(t, hosts, f)
		}
	}
}

// administrate sends commands for a while. It returns what cannot be put right any more afterwards.
func administrate(c *sim.Cluster, rng *rand.Rand) (why string) {
	n := NewNemesis(c, &Schedule{})
	for _, h := range n.Hosts() {
		n.SetDisk(h, time.Duration(rng.IntN(15))*time.Millisecond)
	}
	n.Delay(n.Hosts(), n.Hosts(), time.Duration(rng.IntN(20))*time.Millisecond)
	pause := []int{5, 100, 1000}[rng.IntN(3)]
	for range 20 + rng.IntN(40) {
		n.Command(rng.IntN(len(c.Hosts)), anyAdministration(rng, c)...)
		time.Sleep(time.Duration(rng.IntN(pause)) * time.Millisecond)
	}
	n.Commands.Wait()
	sim.Until(2*time.Minute, func() bool { why = unmanageable(c); return why == "" })
	return why
}

// anyAdministration makes up a command.
func anyAdministration(rng *rand.Rand, c *sim.Cluster) []string {
	other := rng.IntN(len(c.Hosts))
	id := string(c.Node(other).Self())
	slot := rng.IntN(sim.SlotCount)
	commands := [][]string{
		{"MEET", c.IP(other), strconv.Itoa(sim.ClientPort)},
		{"MEET", c.IP(other), strconv.Itoa(sim.ClientPort)},
		{"MEET", c.IP(other), strconv.Itoa(sim.ClientPort)},
		{"REPLICATE", id},
		{"REPLICATE", id},
		{"FORGET", id},
		{"RESET"},
		{"RESET", "HARD"},
		{"FAILOVER"},
		{"ADDSLOTSRANGE", strconv.Itoa(slot), strconv.Itoa(min(slot+100, sim.SlotCount-1))},
		{"FLUSHSLOTS"},
	}
	return append([]string{"CLUSTER"}, commands[rng.IntN(len(commands))]...)
}

// askedInEndedCluster returns the id of the node that a host has asked to let it join, if that
// join is open and no host is in that cluster any more. docs/limits.md has the remedy.
func askedInEndedCluster(c *sim.Cluster, h *sim.Host) string {
	var join struct{ JoinCluster, JoinNode string }
	content, err := h.Disk.LoadConfig()
	elsewhere := func(i int) bool { return c.Node(i).Map().ClusterID != join.JoinCluster }
	if err != nil || json.Unmarshal(content, &join) != nil || !c.All(elsewhere) {
		return ""
	}
	return join.JoinNode
}

// unmanageable says what an operator cannot put right any more, "" if there is nothing. What FORGET
// puts right does not count: nodes that left without the cluster's consent, and a join of a cluster
// that has ended. Nor does what RESET puts right: nodes that were forgotten by such a cluster.
func unmanageable(c *sim.Cluster) string {
	for i, h := range c.Hosts {
		if asked := askedInEndedCluster(c, h); asked != "" {
			r := c.Call(i, "CLUSTER", "FORGET", asked)
			return fmt.Sprintf("host %d cannot give up joining a cluster that has ended: %v", i, r.Err)
		}
		m := h.Node.Map()
		var gone, leaving []string
		for _, member := range m.Nodes() {
			other := c.HostOf(member.ID)
			if other < 0 || c.Hosts[other].Node.Map().ClusterID != m.ClusterID {
				gone = append(gone, string(member.ID))
			} else if member.Leaving {
				leaving = append(leaving, string(member.ID))
			}
		}
		name := fmt.Sprintf("host%d.%d", i, time.Now().UnixMilli())
		r := c.Call(i, "CONFIG", "SET", "cluster-announce-hostname", name)
		alone := len(gone) > 0 && len(gone) == len(m.Nodes())-1
		group := m.GroupOf(h.Node.Self())
		if alone && (r.Outcome != client.Done || len(leaving) > 0) &&
			(group == nil || m.Count(group.ID) == 0) {
			r = c.Call(i, "CLUSTER", "RESET")
			return fmt.Sprintf("host %d, which is alone, cannot be reset: %v", i, r.Err)
		}
		switch {
		case r.Outcome != client.Done:
			return fmt.Sprintf("host %d cannot change its map: %v", i, r.Err)
		case len(gone) > 0:
			r = c.Call(i, "CLUSTER", "FORGET", gone[0])
			return fmt.Sprintf("host %d lists %s, which is elsewhere: %v", i, gone[0], r.Err)
		case len(leaving) > 0:
			return fmt.Sprintf("%v are still leaving the cluster of host %d", leaving, i)
		case h.Node.Leaderless():
			return fmt.Sprintf("the group of host %d has no master", i)
		}
	}
	return ""
}
