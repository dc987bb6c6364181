package network

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/resp/client"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Six nodes restart one after the other, each under a new address, as pods do: service goes on,
// and in the end everybody knows everybody's address.
func TestRestartsUnderNewAddresses(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		l := sim.StartLoad(c, 4, 1)
		for i := range c.Hosts {
			c.Stop(i)
			c.Move(i)
			if err := c.Start(i); err != nil {
				t.Fatal(err)
			}
			if err := c.Settle(20 * time.Second); err != nil {
				t.Fatalf("host %d has a new address: %v", i, err)
			}
		}
		shown(t, c)
		simtest.Finish(t, c, l)
	})
}

// shown waits until every node knows where every node listens.
func shown(t *testing.T, c *sim.Cluster) {
	t.Helper()
	if !sim.Until(20*time.Second, func() bool {
		for i := range c.Hosts {
			for j := range c.Hosts {
				if n := c.Node(i).Map().Node(c.Node(j).Self()); n == nil || n.Host != c.IP(j) {
					return false
				}
			}
		}
		return true
	}) {
		t.Error("somebody's address is not known to everybody")
	}
}

// Everybody knows each node's availability zone, also when it changes.
func TestZones(t *testing.T) {
	simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
		zones := []string{"east", "east", "east"}
		known := func() bool {
			for i := range c.Hosts {
				for j, zone := range zones {
					if n := c.Node(i).Map().Node(c.Node(j).Self()); n == nil || n.Zone != zone {
						return false
					}
				}
			}
			return true
		}
		if !sim.Until(20*time.Second, known) {
			t.Fatal("the zones that the nodes were started with are not known")
		}
		zones[1] = "west"
		if r := c.Call(1, "CONFIG", "SET", "availability-zone", "west"); r.Outcome != client.Done {
			t.Fatal(r.Err)
		}
		if !sim.Until(20*time.Second, known) {
			t.Fatal("a zone that has changed is not known")
		}
	}, "--availability-zone", "east")
}

// Nodes that move at the same time find each other through one that stays, whoever that is.
func TestAllButOneMove(t *testing.T) {
	for stays := range 3 {
		simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
			l := sim.StartLoad(c, 2, 1)
			simtest.MoveAll(t, c, (stays+1)%3, (stays+2)%3)
			if err := c.Settle(20 * time.Second); err != nil {
				t.Fatal(err)
			}
			shown(t, c)
			simtest.Finish(t, c, l)
		})
	}
}

// Where all nodes move at once they find each other by name, and without names an operator
// introduces them to one of them.
func TestAllMove(t *testing.T) {
	everybody := []int{0, 1, 2, 3, 4, 5}
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		l := sim.StartLoad(c, 4, 1)
		for range 2 {
			simtest.MoveAll(t, c, everybody...)
			if err := c.Settle(20 * time.Second); err != nil {
				t.Fatal(err)
			}
			shown(t, c)
		}
		simtest.Finish(t, c, l)
	}, "--cluster-announce-hostname", sim.Itself+sim.Domain)
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		l := sim.StartLoad(c, 4, 1)
		simtest.MoveAll(t, c, everybody...)
		time.Sleep(10 * time.Second)
		if c.Settle(time.Second) == nil {
			t.Fatal("they found each other by themselves: this shows nothing")
		}
		for _, i := range everybody[1:] {
			simtest.Meet(t, c, 0, i)
		}
		if err := c.Settle(30 * time.Second); err != nil {
			t.Fatal(err)
		}
		shown(t, c)
		simtest.Finish(t, c, l)
	})
}

// All nodes move while DNS is down, as when a data centre starts again. They need no operator.
func TestAllMoveWhileDNSIsDown(t *testing.T) {
	for _, directive := range []string{"--cluster-announce-hostname", "--cluster-announce-ip"} {
		simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
			l := sim.StartLoad(c, 2, 1)
			for _, h := range c.Hosts {
				h.NoDNS.Store(int64(5 * time.Second))
			}
			simtest.MoveAll(t, c, 0, 1, 2)
			if sim.Until(time.Minute, func() bool { return c.Master(0) >= 0 }) {
				t.Error("the nodes have found each other without DNS")
			}
			for _, h := range c.Hosts {
				h.NoDNS.Store(0)
			}
			if err := c.Settle(20 * time.Second); err != nil {
				t.Fatal(err)
			}
			simtest.Finish(t, c, l)
		}, directive, sim.Itself+sim.Domain)
	}
}

// A node whose disk was lost comes back under a new address too.
func TestWipedAndMoved(t *testing.T) {
	simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
		l := sim.StartLoad(c, 2, 1)
		time.Sleep(time.Second)
		c.Kill(1)
		c.Wipe(1, false)
		simtest.MoveAll(t, c, 1, 2)
		if err := c.Settle(20 * time.Second); err != nil {
			t.Fatal(err)
		}
		shown(t, c)
		simtest.Finish(t, c, l)
	})
}

// A node moves twice while only its master hears of it, and a third time while only its master does
// not: the master goes on calling it at the second address if it takes that for the newest.
func TestMovesHeardOfInPart(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		l := sim.StartLoad(c, 4, 1)
		master, replica := 0, 3
		if c.LeadsMeta(master) || c.LeadsMeta(replica) {
			master, replica = 1, 4
		}
		c.Isolate(replica)
		c.Net.HealBoth(c.Name(replica), c.Name(master))
		for range 2 {
			simtest.MoveAll(t, c, replica)
			time.Sleep(10 * time.Second)
		}
		c.Kill(replica)
		c.Net.HealAll()
		c.Net.CutBoth(c.Name(replica), c.Name(master))
		simtest.MoveAll(t, c, replica)
		time.Sleep(10 * time.Second)
		c.Net.HealAll()
		if err := c.Settle(time.Minute); err != nil {
			t.Fatal(err)
		}
		shown(t, c)
		simtest.Finish(t, c, l)
	})
}

// A node gets a new address for a moment, and dies before it hears that the map has it. It comes
// back under the address that it believes to be in the map.
func TestMovesThereAndBack(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		l := sim.StartLoad(c, 4, 1)
		h := 5
		if c.Node(0).MetaLeader() == c.Node(h).Self() {
			h = 4
		}
		node, before := c.Node(h).Self(), c.IP(h)
		for i := range h {
			c.Net.Delay(c.Name(i), c.Name(h), 100*time.Millisecond)
		}
		simtest.MoveAll(t, c, h)
		for c.Node(0).Map().Node(node).Host == before {
			time.Sleep(time.Millisecond)
		}
		c.Kill(h)
		c.Hosts[h].MoveTo(before)
		if err := c.Start(h); err != nil {
			t.Fatal(err)
		}
		if host := c.Node(h).Map().Node(node).Host; host != before {
			t.Fatalf("the node has heard that it is at %s: this shows nothing", host)
		}
		for i := range h {
			c.Net.Delay(c.Name(i), c.Name(h), 0)
		}
		if err := c.Settle(20 * time.Second); err != nil {
			t.Fatal(err)
		}
		shown(t, c)
		simtest.Finish(t, c, l)
	})
}

// Nodes are restarted at once, each at an address that another one had.
func TestAddressesChangePlaces(t *testing.T) {
	for _, hosts := range [][]int{{0, 1}, {1, 2}, {0, 1, 2}, {0, 1, 2, 3}} {
		simtest.Simulate(t, 4, 2, func(t *testing.T, c *sim.Cluster) {
			c.Kill(hosts...)
			first := c.IP(hosts[0])
			for n, i := range hosts {
				if n+1 < len(hosts) {
					c.Hosts[i].MoveTo(c.IP(hosts[n+1]))
				} else {
					c.Hosts[i].MoveTo(first)
				}
			}
			for _, i := range hosts {
				if err := c.Start(i); err != nil {
					t.Fatal(err)
				}
			}
			if err := c.Settle(30 * time.Second); err != nil {
				t.Errorf("%v: %v", hosts, err)
			}
			shown(t, c)
		})
	}
}

// CONFIG SET has the map changed first, and the configuration after that. In between the node must
// not take the map for wrong, and announce the old value again.
func TestAnnouncementIsNotTakenBack(t *testing.T) {
	simtest.Simulate(t, 1, 1, func(t *testing.T, c *sim.Cluster) {
		// The master's report of its first term is a change too, and may come after Settle.
		if !sim.Until(time.Minute, func() bool { return c.Node(0).Map().Groups()[0].Term > 0 }) {
			t.Fatal("the master has not reported its term")
		}
		for i := range 100 {
			name := "name-" + strconv.Itoa(i)
			before := c.Node(0).Map().Version
			simtest.Do(t, c, 0, "CONFIG", "SET", "cluster-announce-hostname", name)
			time.Sleep(time.Second) // for a change that takes it back, and one that mends that
			if m := c.Node(0).Map(); m.Version != before+1 || m.Nodes()[0].Hostname != name {
				t.Fatalf("%s took %d changes: %+v", name, m.Version-before, m.Nodes()[0])
			}
		}
	})
}

// A node has lost its data, and all the peers that it remembers are gone. MEET brings it back,
// whichever side is sent it.
func TestWipedNodeMeetsNewPeers(t *testing.T) {
	const wiped, newer = 2, 3
	for _, sides := range [][2]int{{wiped, newer}, {newer, wiped}} {
		simtest.Bare(t, 6, func(t *testing.T, c *sim.Cluster) {
			for i := 1; i <= wiped; i++ {
				simtest.Meet(t, c, i, 0)
				simtest.Together(t, c, i+1, 0, i)
			}
			id := c.Node(wiped).Self()
			if !sim.Until(time.Minute, func() bool { return c.Node(wiped).Unsettled() == "" }) {
				t.Fatal(c.Node(wiped).Unsettled())
			}
			c.Kill(wiped)
			c.Wipe(wiped, false)
			for i := newer; i < 6; i++ {
				simtest.Meet(t, c, i, 0)
				simtest.Together(t, c, i+1, 0, i)
			}
			for old := range wiped {
				simtest.Do(t, c, newer, "CLUSTER", "FORGET", string(c.Node(old).Self()))
				c.Kill(old)
			}
			if err := c.Start(wiped); err != nil {
				t.Fatal(err)
			}
			awaitBack := func() bool {
				return sim.Until(30*time.Second, func() bool {
					return len(c.Node(wiped).Map().Nodes()) == 4 &&
						!c.Node(newer).Map().Node(id).Failed
				})
			}
			if awaitBack() {
				t.Fatal("the node is back without MEET: this shows nothing")
			}
			simtest.Meet(t, c, sides[0], sides[1])
			if !awaitBack() {
				t.Errorf("the node is not back after MEET on host %d", sides[0])
			}
		})
	}
}

// replacePeers puts hosts 3 to 5 in the place of hosts 0 and 1, while host 2 is down. It returns
// one of them that does not lead the metadata group.
func replacePeers(t *testing.T, c *sim.Cluster) (follower int) {
	t.Helper()
	newer := []int{3, 4, 5}
	for _, i := range newer {
		simtest.Meet(t, c, i, 0)
		simtest.Together(t, c, i+1, 0, i)
	}
	for old := range 2 {
		simtest.Do(t, c, 3, "CLUSTER", "FORGET", string(c.Node(old).Self()))
		c.Kill(old)
	}
	simtest.Await(t, "a new node leads", func() bool {
		return slices.ContainsFunc(newer, c.LeadsMeta)
	})
	return slices.DeleteFunc(newer, c.LeadsMeta)[0]
}

// A master comes back under a new address, and all the peers that it remembers are gone. MEET with
// any present node brings it back, whichever side is sent it.
func TestMovedNodeMeetsNewPeers(t *testing.T) {
	for side := range 2 {
		simtest.Bare(t, 6, func(t *testing.T, c *sim.Cluster) {
			moved := simtest.MasterAndTwoPeers(t, c)
			id := c.Node(moved).Self()
			c.Kill(moved)
			sides := []int{moved, replacePeers(t, c)}
			c.Move(moved)
			simtest.Restart(t, c, moved)
			simtest.Do(t, c, moved, "PING") // it answers on the bus too
			simtest.Meet(t, c, sides[side], sides[1-side])
			simtest.Await(t, "the map has its new address", func() bool {
				return c.Node(3).Map().Node(id).Host == c.IP(moved)
			})
		})
	}
}

// Both nodes have moved, and MEET is sent a moment before the second one is up.
func TestMeetWaitsForAMovedNode(t *testing.T) {
	simtest.Simulate(t, 2, 2, func(t *testing.T, c *sim.Cluster) {
		c.KillAll()
		c.Move(0)
		c.Move(1)
		simtest.Restart(t, c, 0)
		simtest.Meet(t, c, 0, 1)
		simtest.Restart(t, c, 1)
		shown(t, c)
	})
}

// A node comes back over links on which a call on a new connection takes over a node time-out.
func TestDistantNodeComesBack(t *testing.T) {
	for name, change := range map[string]func(*sim.Cluster){
		"moved": func(c *sim.Cluster) { c.Move(2) },
		"wiped": func(c *sim.Cluster) { c.Wipe(2, false) },
	} {
		t.Run(name, func(t *testing.T) {
			simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
				before := c.Node(0).Map().Node(c.Node(2).Self())
				c.Kill(2)
				simtest.Await(t, "another node leads", func() bool {
					return c.LeadsMeta(0) || c.LeadsMeta(1)
				})
				c.MoveAway(520*time.Millisecond, 2)
				change(c)
				simtest.Restart(t, c, 2)
				simtest.Await(t, "the map has the change", func() bool {
					now := c.Node(0).Map().Node(before.ID)
					return now.Host != before.Host || now.Incarnation != before.Incarnation
				})
			}, "--cluster-node-timeout", "2000")
		})
	}
}

// Two distant nodes have moved, and calls to their old addresses hang. So the one that is met
// answers late: it looks for its original first.
func TestDistantMovedNodesMeet(t *testing.T) {
	simtest.Simulate(t, 2, 2, func(t *testing.T, c *sim.Cluster) {
		c.KillAll()
		c.MoveAway(400*time.Millisecond, 0, 1)
		for i := range c.Hosts {
			old, err := c.Net.Host("nobody").Listen(c.IP(i) + ":" + strconv.Itoa(sim.BusPort))
			if err != nil {
				t.Fatal(err)
			}
			defer old.Close()
			c.Net.CutBoth("nobody", c.Name(i))
		}
		simtest.MoveAll(t, c, 0, 1)
		simtest.Do(t, c, 1, "PING") // it answers on the bus too
		simtest.Meet(t, c, 0, 1)
		shown(t, c)
	}, "--cluster-node-timeout", "2000")
}

// Three distant nodes have moved. Two of them learn of each other through the one that meets them.
func TestAllDistantNodesMove(t *testing.T) {
	simtest.Simulate(t, 3, 3, func(t *testing.T, c *sim.Cluster) {
		c.KillAll()
		c.MoveAway(260*time.Millisecond, 0, 1, 2)
		simtest.MoveAll(t, c, 0, 1, 2)
		simtest.Meet(t, c, 0, 1)
		simtest.Meet(t, c, 0, 2)
		shown(t, c)
	}, "--cluster-node-timeout", "2000", "--requirepass", "secret") // it adds a round trip
}

// All nodes announce a wrong bus port, so there is no metadata leader until several are corrected.
func TestWrongBusPortsAreCorrected(t *testing.T) {
	simtest.Simulate(t, 3, 3, func(t *testing.T, c *sim.Cluster) {
		for _, h := range c.Hosts {
			h.Args = slices.Concat(h.Args, []string{"--cluster-announce-bus-port", "9"})
		}
		leader := sim.MetaLeader(c)
		// the connections that exist go on working
		for _, i := range append(c.AllBut(leader), leader) {
			simtest.Do(t, c, i, "CONFIG", "SET", "cluster-announce-bus-port", "9")
		}
		time.Sleep(5 * time.Second) // all have saved that map
		c.KillAll()
		for i := range c.Hosts {
			simtest.Restart(t, c, i)
		}
		simtest.Refused(t, c, 0, "was not run", "CONFIG", "SET", "availability-zone", "east")
		for i := range c.Hosts {
			simtest.Do(t, c, i, "CONFIG", "SET", "cluster-announce-bus-port", "0")
		}
		simtest.Meet(t, c, 0, 1) // as whenever all have moved
		simtest.Meet(t, c, 0, 2)
		simtest.Await(t, "the map has the right ports", func() bool {
			return !slices.ContainsFunc(c.Node(0).Map().Nodes(), func(n *slotmap.Node) bool {
				return n.AnnounceBusPort != 0 || n.Failed
			})
		})
	})
}

// Two of three voters move, and the third is down. The node that stays was down when they joined.
func TestNodeThatStaysHasAnOldMap(t *testing.T) {
	simtest.Simulate(t, 2, 2, func(t *testing.T, c *sim.Cluster) {
		leader := sim.MetaLeader(c)
		stays := 1 - leader
		id := c.Node(stays).Self()
		c.Kill(stays)
		simtest.Await(t, "it has failed", func() bool {
			return c.Node(leader).Map().Node(id).Failed
		})
		if err := c.AddSpares(2); err != nil {
			t.Fatal(err)
		}
		simtest.Meet(t, c, 2, leader)
		simtest.Meet(t, c, 3, leader)
		simtest.Await(t, "both vote", func() bool {
			return len(c.Node(2).MetaVoters()) == 3 && len(c.Node(3).MetaVoters()) == 3
		})
		c.Kill(leader)
		simtest.MoveAll(t, c, 2, 3)
		simtest.Restart(t, c, stays)
		simtest.Await(t, "there is a leader", func() bool {
			return c.Node(stays).MetaLeader() != ""
		})
	})
}

// A master's address now belongs to another cluster, which has all slots and none of the keys.
// Clients are not sent there, whether or not the metadata group can mark that master as failed.
func TestNoRedirectionIntoAnotherCluster(t *testing.T) {
	for name, down := range map[string][]int{"marked": {0}, "no majority": {0, 2}} {
		t.Run(name, func(t *testing.T) {
			simtest.Simulate(t, 3, 3, func(t *testing.T, c *sim.Cluster) {
				simtest.Do(t, c, 0, "SET", "b", "v")
				disk := c.Hosts[0].Disk
				answers := func(text string) func() bool {
					return func() bool {
						return strings.Contains(fmt.Sprint(c.Call(1, "GET", "b").Err), text)
					}
				}
				c.Kill(down...)
				c.Wipe(0, true)
				simtest.Restart(t, c, 0)
				if sim.Until(5*time.Second, answers("CLUSTERDOWN")) {
					t.Error("a node without slots is hidden")
				}
				simtest.Do(t, c, 0, "CLUSTER", "ADDSLOTSRANGE", "0", "16383")
				simtest.Await(t, "clients are kept away", answers("CLUSTERDOWN"))
				c.Kill(0)
				if sim.Until(5*time.Second, answers("MOVED")) {
					t.Error("clients are sent there while the other cluster's node restarts")
				}
				c.Hosts[0].Disk = disk
				simtest.Restart(t, c, 0)
				simtest.Await(t, "clients are sent to the master again", answers(c.Addr(0)))
			})
		})
	}
}

// A replica's machine is switched off, and the node starts on another one. The leaders do not wait
// for their connections to the first, nor for their dials, which begin after a node time-out.
func TestMoveFromASilentMachine(t *testing.T) {
	simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
		moved := c.AllBut(0, sim.MetaLeader(c))[0]
		c.SilenceDeadHosts()
		for _, down := range []time.Duration{0, 16 * time.Second} {
			c.Kill(moved)
			time.Sleep(down) // its new machine starts
			c.Move(moved)
			simtest.Restart(t, c, moved)
			if !sim.Until(2*time.Second, func() bool {
				me := c.Node(moved).Map().Node(c.Node(moved).Self())
				return me.Host == c.IP(moved) && !me.Failed
			}) {
				t.Fatalf("down for %v: the node gets no entries, or stays marked", down)
			}
		}
	}, "--cluster-node-timeout", "15000")
}

// A replica with an acknowledged write starts on another machine, under the same name. It is still
// marked as failed, and calls to it wait for the former machine. TAKEOVER must not give it up.
func TestTakeoverFindsANodeBehindItsName(t *testing.T) {
	simtest.Simulate(t, 6, 2, func(t *testing.T, c *sim.Cluster) {
		const master, lagging, moved = 0, 2, 4
		ids := []slotmap.NodeID{c.Node(master).Self(), c.Node(moved).Self()}
		c.SilenceDeadHosts()
		c.Net.CutBoth(c.Name(master), c.Name(lagging))
		simtest.Do(t, c, master, "SET", sim.KeyOf(c.FirstSlot(master)), "value")
		c.Kill(master, moved)
		if !sim.Until(3*time.Minute, func() bool {
			m := c.Node(lagging).Map()
			return m.Node(ids[0]).Failed && m.Node(ids[1]).Failed
		}) {
			t.Fatal("the dead nodes are not marked")
		}
		defer c.Net.HealAll()
		for _, h := range c.AllBut(lagging, moved) { // so that the mark stays
			c.Net.CutBoth(c.Name(h), c.Name(moved))
		}
		simtest.Do(t, c, lagging, "PUBLISH", "news", "text")
		time.Sleep(100 * time.Millisecond) // the call with that message has begun
		c.Move(moved)
		simtest.Restart(t, c, moved)
		reply := c.Call(lagging, "CLUSTER", "FAILOVER", "TAKEOVER")
		if c.Node(lagging).Map().GroupOf(ids[1]).Generation > 0 {
			t.Errorf("TAKEOVER has taken a running node for lost, and answers %v", reply.Err)
		}
	}, "--cluster-node-timeout", "15000", "--cluster-announce-ip", sim.Itself+sim.Domain)
}
