package failover

import (
	"math/bits"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/slotmap"
)

// The cluster is cut into two halves, each with a master and the majority of its group. Both groups
// go on, whatever the metadata group, which has its majority in one of the halves, says of the
// other one.
func TestCutThroughTheMiddle(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		sides, masters := halves(c)
		if masters == nil {
			t.Fatal("no such cut")
		}
		c.Net.Partition(sides[0], sides[1])
		time.Sleep(5 * time.Second) // marks and elections are over
		for round := range 20 {
			for slot, master := range masters {
				if r := c.Call(master, "SET", sim.KeyOf(slot), strconv.Itoa(round)); r.Err != nil {
					t.Errorf("host %d, which has its majority, refuses slot %d: %v", master, slot,
						r.Err)
				}
				if s := c.Info(master, "cluster_state", "CLUSTER", "INFO"); s != "ok" {
					t.Errorf("host %d, which serves, says that the cluster's state is %q", master,
						s)
				}
			}
			if t.Failed() {
				return
			}
			time.Sleep(time.Second)
		}
		c.Net.HealAll()
		if err := c.Settle(time.Minute); err != nil {
			t.Error(err)
		}
	})
}

// Three zones have two hosts each, and no master shares one with its replica. Any zone may go down,
// also after another one has been away, and witnesses have had to leave it.
func TestZonesGoDownInTurn(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		simtest.UntilLevel(t, c, slotmap.NewestLevel)
		for _, zone := range [][]int{{0, 1}, {2, 3}, {4, 5}, {0, 1}} {
			time.Sleep(2 * time.Second) // for each node to tell the map of itself
			if err := c.Settle(time.Minute); err != nil {
				t.Fatalf("before hosts %v go down: %v", zone, err)
			}
			c.Kill(zone...)
			time.Sleep(10 * time.Second) // elections are over, witnesses have moved
			for _, slot := range []uint16{0, 8000, 16000} {
				if !slices.ContainsFunc([]int{0, 1, 2, 3, 4, 5}, func(h int) bool {
					return c.Node(h) != nil && c.Call(h, "SET", sim.KeyOf(slot), "1").Err == nil
				}) {
					t.Fatalf("without hosts %v nobody serves slot %d", zone, slot)
				}
			}
			for _, h := range zone {
				if err := c.Start(h); err != nil {
					t.Fatal(err)
				}
			}
		}
	}, "--availability-zone", sim.ItsZone)
}

// halves finds a cut into halves of which each has a master with the majority of its group: slots
// has the host of every such master by a slot of its group.
func halves(c *sim.Cluster) (sides [2][]string, slots map[uint16]int) {
	m := c.Node(0).Map()
	for set := range 1 << len(c.Hosts) {
		if bits.OnesCount(uint(set)) != len(c.Hosts)/2 {
			continue
		}
		sides, slots = [2][]string{}, map[uint16]int{}
		for i := range c.Hosts {
			sides[set>>i&1] = append(sides[set>>i&1], c.Name(i))
		}
		served := [2]bool{}
		for _, g := range m.Groups() {
			with, master := 0, c.HostOf(g.Leader)
			for _, id := range append(slices.Clone(g.Members), g.Witness) {
				if set>>c.HostOf(id)&1 == set>>master&1 {
					with++
				}
			}
			if with > (len(g.Members)+1)/2 && m.Count(g.ID) > 0 {
				slots[m.Ranges(g.ID)[0].Start] = master
				served[set>>master&1] = true
			}
		}
		if served[0] && served[1] {
			return sides, slots
		}
	}
	return sides, nil
}
