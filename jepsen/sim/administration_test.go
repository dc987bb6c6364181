package sim

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/resp/client"
)

// Administrative commands by chance, many at the same time, on healthy machines of ordinary speed:
// no cluster may lose the majority of its metadata group by that, and no group of data its own.
func TestAdministration(t *testing.T) {
	for seed := range uint64(40) {
		rng := rand.New(rand.NewPCG(seed, 5))
		hosts := 3 + rng.IntN(5)
		f := func(t *testing.T, c *Cluster) {
			if why := administrate(c, rng); why != "" {
				t.Errorf("seed %d: %s", seed, why)
			}
		}
		if rng.IntN(2) == 0 {
			simulate(t, hosts, 1+rng.IntN(hosts), f)
		} else {
			bare(t, hosts, f)
		}
	}
}

// administrate sends commands for a while. It returns what cannot be put right any more afterwards.
func administrate(c *Cluster, rng *rand.Rand) (why string) {
	n := NewNemesis(c, &Schedule{})
	for _, h := range n.hosts() {
		n.setDisk(h, time.Duration(rng.IntN(15))*time.Millisecond)
	}
	n.delay(n.hosts(), n.hosts(), time.Duration(rng.IntN(20))*time.Millisecond)
	pause := []int{5, 100, 1000}[rng.IntN(3)]
	for range 20 + rng.IntN(40) {
		n.command(rng.IntN(len(c.hosts)), anyAdministration(rng, c)...)
		time.Sleep(time.Duration(rng.IntN(pause)) * time.Millisecond)
	}
	n.commands.Wait()
	Until(2*time.Minute, func() bool { why = c.unmanageable(); return why == "" })
	return why
}

// anyAdministration makes up a command.
func anyAdministration(rng *rand.Rand, c *Cluster) []string {
	other := rng.IntN(len(c.hosts))
	id := string(c.Node(other).Self())
	slot := rng.IntN(slotCount)
	commands := [][]string{
		{"MEET", c.IP(other), strconv.Itoa(clientPort)},
		{"MEET", c.IP(other), strconv.Itoa(clientPort)},
		{"MEET", c.IP(other), strconv.Itoa(clientPort)},
		{"REPLICATE", id},
		{"REPLICATE", id},
		{"FORGET", id},
		{"RESET"},
		{"RESET", "HARD"},
		{"FAILOVER"},
		{"ADDSLOTSRANGE", strconv.Itoa(slot), strconv.Itoa(min(slot+100, slotCount-1))},
		{"FLUSHSLOTS"},
	}
	return append([]string{"CLUSTER"}, commands[rng.IntN(len(commands))]...)
}

// unmanageable says what an operator cannot put right any more, "" if there is nothing. What FORGET
// puts right, for nodes that left without the cluster's consent, does not count, nor what RESET
// does, for nodes that were forgotten by a cluster that then ended.
func (c *Cluster) unmanageable() string {
	for i, h := range c.hosts {
		m := h.node.Map()
		var gone, leaving []string
		for _, member := range m.Nodes() {
			other := c.hostOf(member.ID)
			if other < 0 || c.hosts[other].node.Map().ClusterID != m.ClusterID {
				gone = append(gone, string(member.ID))
			} else if member.Leaving {
				leaving = append(leaving, string(member.ID))
			}
		}
		name := fmt.Sprintf("host%d.%d", i, time.Now().UnixMilli())
		r := c.Call(i, "CONFIG", "SET", "cluster-announce-hostname", name)
		alone := len(gone) > 0 && len(gone) == len(m.Nodes())-1
		group := m.GroupOf(h.node.Self())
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
		case h.node.Leaderless():
			return fmt.Sprintf("the group of host %d has no master", i)
		}
	}
	return ""
}
