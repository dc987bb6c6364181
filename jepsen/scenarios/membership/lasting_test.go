package membership

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/jepsen/tier"
	"github.com/redoubtdb/redoubt/resp/client"
	"github.com/redoubtdb/redoubt/slotmap"
)

// lastingFault is a cut link between two hosts, or, if they are the same, a disk that hangs.
type lastingFault struct{ a, b int }

// parts reports whether two hosts cannot commit anything together.
func (f lastingFault) parts(x, y int) bool {
	return slices.Contains([]int{x, y}, f.a) && slices.Contains([]int{x, y}, f.b)
}

// The faults of the random schedules are over before service is checked. Here one never ends, and
// when the cluster has had time to get around it a node dies. Each group that still has a majority
// must be served, wherever a client asks. The long form plays all cases, not every eleventh.
func TestDeathBesideALastingFault(t *testing.T) {
	const hosts = 6
	nth := 0
	for a := range hosts {
		for b := a; b < hosts; b++ {
			for dead := range hosts {
				if nth++; a == b && a == dead || nth%11 != 0 && !tier.Long() {
					continue
				}
				t.Run(fmt.Sprintf("%d-%d,%d", a, b, dead), func(t *testing.T) {
					simtest.Simulate(t, hosts, 3, func(t *testing.T, c *sim.Cluster) {
						lastingFault{a, b}.play(t, c, dead)
					})
				})
			}
		}
	}
}

func (f lastingFault) play(t *testing.T, c *sim.Cluster, dead int) {
	if f.a == f.b {
		defer c.Hang(f.a)()
	} else {
		c.Net.CutBoth(c.Name(f.a), c.Name(f.b))
		defer c.Net.HealAll()
	}
	slots := []uint16{0, 6000, 12000}
	for _, slot := range slots {
		f.wantServed(t, c, slot)
	}
	time.Sleep(30 * time.Second) // well beyond slotmap.LastingSilence
	m := c.NewestMap(c.Node(0).Map().ClusterID)
	slots = slices.DeleteFunc(slots, func(slot uint16) bool {
		g := m.Group(m.Owner(slot))
		if master, witness := c.HostOf(g.Leader), c.VotingWitness(g); f.parts(master, witness) {
			t.Errorf("master %d still has its witness on %d", master, witness)
		}
		return !f.leavesMajority(c, g, dead)
	})
	c.Kill(dead)
	for _, slot := range slots {
		f.wantServed(t, c, slot)
	}
}

// leavesMajority reports whether two of a group's three voters can commit without a host.
func (f lastingFault) leavesMajority(c *sim.Cluster, g *slotmap.Group, dead int) bool {
	left := []int{c.HostOf(g.Members[0]), c.HostOf(g.Members[1]), c.VotingWitness(g)}
	left = slices.DeleteFunc(left, func(h int) bool { return h == dead })
	return len(left) == 3 || !f.parts(left[0], left[1])
}

// wantServed has a client write to a slot from each running node, following only redirections.
func (f lastingFault) wantServed(t *testing.T, c *sim.Cluster, slot uint16) {
	t.Helper()
	for first := range c.Hosts {
		if c.Node(first) == nil {
			continue
		}
		var r client.Reply
		if !sim.Until(2*simtest.ServiceLimit, func() bool {
			r = c.Call(first, "INCR", sim.KeyOf(slot))
			for h := range c.Hosts {
				if to, _ := client.Moved(r); to == c.Addr(h) {
					r = c.Call(h, "INCR", sim.KeyOf(slot))
				}
			}
			return r.Err == nil
		}) {
			t.Errorf("slot %d from host %d: %v", slot, first, r.Err)
		}
	}
}

// slowness is a lasting fault of a host that still answers heartbeats.
type slowness struct{ write, roundTrip time.Duration }

// memberChange is an operator's command about a host. Any answer will do: it may be refused, or
// still be under way.
type memberChange struct {
	name string
	send func(c *sim.Cluster, host int)
}

func memberChanges() []memberChange {
	otherMaster := func(c *sim.Cluster, host int) *slotmap.Node {
		m := c.Node(host).Map()
		other := m.Owner(0)
		if other == sim.GroupOf(c, host) {
			other = m.Owner(12000)
		}
		return m.Node(m.Group(other).Leader)
	}
	return []memberChange{
		{"forget", func(c *sim.Cluster, host int) {
			c.Call(c.HostOf(otherMaster(c, host).ID), "CLUSTER", "FORGET",
				string(c.Node(host).Self()))
		}},
		{"replicate", func(c *sim.Cluster, host int) {
			c.Call(host, "CLUSTER", "REPLICATE", string(otherMaster(c, host).ID))
		}},
		{"reset", func(c *sim.Cluster, host int) { c.Call(host, "CLUSTER", "RESET") }},
		{"failover", func(c *sim.Cluster, host int) { c.Call(host, "CLUSTER", "FAILOVER") }},
	}
}

// A group that serves beside a slow host has to go on serving, whatever an operator asks of its
// members. The long form plays all cases, not every 23rd.
func TestChangeBesideASlowHost(t *testing.T) {
	const ms, masters = time.Millisecond, 2
	nth := 0
	for _, hosts := range []int{3, 4, 5} {
		for _, how := range []slowness{{write: 1200 * ms}, {write: 3000 * ms},
			{roundTrip: 800 * ms}} {
			for _, change := range memberChanges() {
				for pair := range hosts * hosts {
					if nth++; nth%23 != 0 && !tier.Long() {
						continue
					}
					slow, target := pair/hosts, pair%hosts
					name := fmt.Sprintf("%d,%d-%v-%v,%s-%d",
						hosts, slow, how.write, how.roundTrip, change.name, target)
					t.Run(name, func(t *testing.T) {
						simtest.Simulate(t, hosts, masters, func(t *testing.T, c *sim.Cluster) {
							how.play(t, c, slow, func() { change.send(c, target) })
						}, "--cluster-require-full-coverage", "no")
					})
				}
			}
		}
	}
}

func (s slowness) play(t *testing.T, c *sim.Cluster, slow int, change func()) {
	cluster := c.Node(0).Map().ClusterID
	masterOf := func(slot uint16) int {
		m := c.NewestMap(cluster)
		return c.HostOf(m.Group(m.Owner(slot)).Leader)
	}
	// served returns the slots that take the last five of fifteen writes.
	served := func() (slots []uint16) {
		for _, slot := range []uint16{0, 12000} {
			inARow := 0
			for range 15 {
				if inARow++; c.Call(masterOf(slot), "INCR", sim.KeyOf(slot)).Err != nil {
					inARow = 0
				}
				time.Sleep(time.Second) // so few writes let the slow host keep up
			}
			if inARow >= 5 {
				slots = append(slots, slot)
			}
		}
		return slots
	}
	c.SlowDisk(slow, s.write)
	defer c.SlowDisk(slow, 0)
	c.MoveAway(s.roundTrip, slow)
	// A master refuses writes while its own disk stalls. Only a single client does not notice that.
	before := slices.DeleteFunc(served(), func(slot uint16) bool {
		return s.write > 0 && masterOf(slot) == slow
	})
	if len(before) == 0 {
		t.Fatal("one slow host stops all groups")
	}
	change()
	after := served()
	for _, slot := range before {
		if !slices.Contains(after, slot) {
			t.Errorf("slot %d is no longer served", slot)
		}
	}
}
