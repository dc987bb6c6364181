package membership

import (
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Nodes that meet each other at once end up together: in pairs, and in a star with one
// node that meets and is met by all the others, as redis-cli --cluster create does it.
func TestMeetAtOnce(t *testing.T) {
	simtest.Bare(t, 4, func(t *testing.T, c *sim.Cluster) {
		for _, p := range [][2]int{{0, 1}, {1, 0}, {2, 3}, {3, 2}} {
			simtest.Meet(t, c, p[0], p[1])
		}
		simtest.Together(t, c, 2, 0, 1)
		simtest.Together(t, c, 2, 2, 3)
		simtest.Refused(t, c, 0, "two clusters", "CLUSTER", "MEET", c.Name(2), "7000")
		if n := len(c.Node(0).Map().Nodes()); n != 2 {
			t.Errorf("a refused MEET left %d nodes", n)
		}
	})
	simtest.Bare(t, 5, func(t *testing.T, c *sim.Cluster) {
		for i := 1; i < 5; i++ {
			simtest.Meet(t, c, i, 0)
			simtest.Meet(t, c, 0, i)
		}
		simtest.Together(t, c, 5, 0, 1, 2, 3, 4)
	})
}

func TestMeetNobody(t *testing.T) {
	simtest.Bare(t, 2, func(t *testing.T, c *sim.Cluster) {
		began := time.Now()
		simtest.Do(t, c, 0, "CLUSTER", "MEET", "10.0.0.99", "7000")
		if took := time.Since(began); took > 3*time.Second {
			t.Errorf("MEET with an unreachable address took %v", took)
		}
		simtest.Do(t, c, 0, "CLUSTER", "MEET", c.Name(0), "7000") // itself: nothing happens
		time.Sleep(time.Minute)
		if n := len(c.Node(0).Map().Nodes()); n != 1 {
			t.Errorf("it knows %d nodes", n)
		}
		simtest.Meet(t, c, 0, 1) // and it can still meet somebody
		simtest.Together(t, c, 2, 0, 1)
	})
}

// A joiner brings its slots and keys; slots that both sides own are given up when they
// are empty, and keys in them make the join fail without any loss.
func TestMeetWithSlots(t *testing.T) {
	simtest.Bare(t, 2, func(t *testing.T, c *sim.Cluster) {
		simtest.Do(t, c, 0, "CLUSTER", "ADDSLOTSRANGE", "0", "8191")
		simtest.Do(t, c, 1, "CLUSTER", "ADDSLOTSRANGE", "8192", "16383")
		if !sim.Until(5*time.Second, func() bool {
			return c.Call(1, "CONFIG", "SET", "cluster-require-full-coverage", "no").Err == nil
		}) {
			t.Fatal("no coverage setting")
		}
		simtest.Do(t, c, 1, "SET", "a", "1") // slot 15495
		simtest.Meet(t, c, 0, 1)
		simtest.Together(t, c, 2, 0, 1)
		if err := c.Settle(30 * time.Second); err != nil {
			t.Fatal(err)
		}
		if got := simtest.Do(t, c, 1, "GET", "a"); got != "1" {
			t.Errorf("the key is %q after its node joined", got)
		}
		simtest.Refused(t, c, 0, "already busy", "CLUSTER", "ADDSLOTS", "15495")
	})
	for _, keys := range []bool{false, true} {
		simtest.Bare(t, 2, func(t *testing.T, c *sim.Cluster) {
			for i := range 2 {
				simtest.Do(t, c, i, "CLUSTER", "ADDSLOTSRANGE", "0", "16383")
				if keys {
					simtest.Do(t, c, i, "SET", "a", c.Name(i))
				}
			}
			simtest.Meet(t, c, 0, 1)
			if !keys {
				simtest.Together(t, c, 2, 0, 1)
				if err := c.Settle(30 * time.Second); err != nil {
					t.Error(err)
				}
				return
			}
			time.Sleep(30 * time.Second)
			for i := range 2 {
				if got := simtest.Do(t, c, i, "GET", "a"); got != c.Name(i) {
					t.Errorf("host %d lost its key: %q", i, got)
				}
				if n := len(c.Node(i).Map().Nodes()); n != 1 {
					t.Errorf("host %d knows %d nodes after a join that had to be refused", i, n)
				}
			}
		})
	}
}

// everyOther lists each second slot from the first one on.
func everyOther(first, end int) (slots []string) {
	for i := first; i < end; i += 2 {
		slots = append(slots, strconv.Itoa(i))
	}
	return slots
}

// A joiner may bring more than a stranger may send: functions, or slots in thousands of pieces. It
// may have to give up slots in as many, and keeps all others.
func TestMeetWithManyPieces(t *testing.T) {
	for name, bring := range map[string]func(t *testing.T, c *sim.Cluster){
		"functions": func(t *testing.T, c *sim.Cluster) {
			simtest.Do(t, c, 2, "FUNCTION", "LOAD",
				"#!lua name=mine\n--"+strings.Repeat("x", 1<<19)+
					"\nredis.register_function('f', function() end)")
			simtest.Do(t, c, 2, "CLUSTER", "ADDSLOTSRANGE", "0", "16383")
		},
		"slots": func(t *testing.T, c *sim.Cluster) {
			simtest.Do(t, c, 2,
				append([]string{"CLUSTER", "ADDSLOTS"}, everyOther(0, sim.SlotCount)...)...)
			simtest.Do(t, c, 0,
				append([]string{"CLUSTER", "ADDSLOTS"}, everyOther(1, sim.SlotCount)...)...)
		},
		"slots of both": func(t *testing.T, c *sim.Cluster) {
			simtest.Do(t, c, 0, "CLUSTER", "ADDSLOTSRANGE", "1000", "16383")
			simtest.Do(t, c, 2, "CLUSTER", "ADDSLOTSRANGE", "0", "999")
			simtest.Do(t, c, 2,
				append([]string{"CLUSTER", "ADDSLOTS"}, everyOther(1000, 3000)...)...)
		},
	} {
		t.Run(name, func(t *testing.T) {
			simtest.Bare(t, 3, func(t *testing.T, c *sim.Cluster) {
				simtest.Meet(t, c, 1, 0)
				simtest.Together(t, c, 2, 0, 1)
				if !sim.Until(5*time.Second, func() bool {
					return c.Level() == slotmap.NewestLevel
				}) {
					t.Fatal("the cluster's level does not rise")
				}
				bring(t, c)
				simtest.Meet(t, c, 2, 0)
				simtest.Together(t, c, 3, 0, 1, 2)
				if n := c.Node(0).Map().Assigned(); n != sim.SlotCount {
					t.Errorf("%d slots have an owner", n)
				}
			})
		})
	}
}

func TestAdminAnswers(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		id := func(i int) string { return string(c.Node(i).Self()) }
		simtest.Refused(t, c, 0, "already busy", "CLUSTER", "ADDSLOTS", "9000")
		simtest.Refused(t, c, 0, "can't forget myself", "CLUSTER", "FORGET", id(0))
		simtest.Refused(t, c, 3, "Can't forget my master", "CLUSTER", "FORGET", id(0))
		simtest.Refused(t, c, 0, "Unknown node", "CLUSTER", "FORGET", strings.Repeat("0", 40))
		simtest.Refused(t, c, 0, "must be empty", "CLUSTER", "REPLICATE", id(1))
		simtest.Refused(t, c, 4, "only replicate a master", "CLUSTER", "REPLICATE", id(3))
		simtest.Refused(t, c, 0, "to a replica", "CLUSTER", "FAILOVER")

		// A master whose replica is forgotten keeps its slots; it cannot be forgotten itself then.
		simtest.Do(t, c, 0, "CLUSTER", "FORGET", id(5))
		simtest.Do(t, c, 1, "CLUSTER", "FORGET", id(5)) // redis-cli sends it to every node
		simtest.Refused(t, c, 0, "only copy", "CLUSTER", "FORGET", id(2))
		simtest.Together(t, c, 5, 0, 1, 2, 3, 4)
		// The forgotten node is alone and can come back.
		if !sim.Until(20*time.Second, func() bool { return len(c.Node(5).Map().Nodes()) == 1 }) {
			t.Fatal("the forgotten node is not alone")
		}
		simtest.Meet(t, c, 5, 0)
		simtest.Together(t, c, 6, 0, 1, 2, 3, 4, 5)
		simtest.Do(t, c, 5, "CLUSTER", "REPLICATE", id(2))
		if err := c.Settle(time.Minute); err != nil {
			t.Error(err)
		}
		simtest.Verify(t, c)
	})
}

// Graceful hand-overs interrupt writes for less than a tenth of a second.
func TestHandOver(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		l := sim.StartLoad(c, 6, 11)
		time.Sleep(time.Second)
		for range 3 {
			for _, i := range []int{3, 0} {
				simtest.Do(t, c, i, "CLUSTER", "FAILOVER")
				if !sim.Until(5*time.Second, func() bool { return c.Master(0) == i }) {
					t.Fatalf("host %d is not master after CLUSTER FAILOVER", i)
				}
				time.Sleep(time.Second)
			}
		}
		c.Stop(0)
		time.Sleep(2 * time.Second)
		if w := l.Worst(); w > 200*time.Millisecond {
			t.Errorf("a client waited %v for its next acknowledged write", w)
		}
		simtest.Finish(t, c, l)
	})
}

// RESET takes every node of a cluster back to the beginning, one after the other.
func TestResetAll(t *testing.T) {
	simtest.Simulate(t, 3, 3, func(t *testing.T, c *sim.Cluster) {
		for _, i := range []int{2, 1, 0} {
			before := c.Node(i).Self()
			began := time.Now()
			simtest.Do(t, c, i, "CLUSTER", "RESET", "HARD")
			if took := time.Since(began); took > 5*time.Second {
				t.Errorf("RESET of host %d took %v", i, took)
			}
			if m := c.Node(i).Map(); len(m.Nodes()) != 1 || m.Assigned() != 0 ||
				c.Node(i).Self() == before {
				t.Errorf("host %d after RESET HARD: %d nodes, %d slots, id %s", i, len(m.Nodes()),
					m.Assigned(), c.Node(i).Self())
			}
		}
		for i := range 3 {
			simtest.Do(t, c, i, "CLUSTER", "ADDSLOTSRANGE", []string{"0", "6000", "12000"}[i],
				[]string{"5999", "11999", "16383"}[i])
			simtest.Meet(t, c, i, 0)
		}
		simtest.Together(t, c, 3, 0, 1, 2)
		if err := c.Settle(30 * time.Second); err != nil {
			t.Error(err)
		}
	})
}

// CONFIG SET cluster-node-timeout takes effect on running nodes without loss.
func TestNodeTimeoutChanges(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		l := sim.StartLoad(c, 4, 12)
		time.Sleep(time.Second)
		for _, timeout := range []string{"5000", "800"} {
			for i := range 6 {
				simtest.Do(t, c, i, "CONFIG", "SET", "cluster-node-timeout", timeout)
				time.Sleep(3 * time.Second)
			}
		}
		if err := c.Settle(time.Minute); err != nil {
			t.Fatal(err)
		}
		before := l.Acked()
		c.Kill(c.Master(0))
		if !sim.Until(5*time.Second, func() bool { return c.Master(0) >= 0 }) {
			t.Error("no failover five seconds after the master was killed, with a node time-out " +
				"of 800 ms")
		}
		if l.Acked() == before {
			t.Error("nothing was acknowledged after the kill")
		}
		simtest.Finish(t, c, l)
	})
}

// CONFIG SET cluster-node-timeout on all nodes at once leaves every group its majority. With a long
// time-out nobody else would lead for as long.
func TestNodeTimeoutChangesEverywhere(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		l := sim.StartLoad(c, 6, 13)
		time.Sleep(time.Second)
		for i := range 6 {
			go c.Call(i, "CONFIG", "SET", "cluster-node-timeout", "15000")
		}
		time.Sleep(15 * time.Second)
		if w := l.Worst(); w > time.Second {
			t.Errorf("a client waited %v for its next acknowledged write", w)
		}
		simtest.Finish(t, c, l)
	})
}

// Nodes whose bind names no address find out their own, also the one that the others join and that
// calls nobody itself. Else nobody could call it, and REPLICATE of it would wait in vain.
func TestMeetTellsOwnAddresses(t *testing.T) {
	simtest.Bare(t, 3, func(t *testing.T, c *sim.Cluster) {
		first := 0 // with the lowest id: the others join it
		for i := range 3 {
			if c.Node(i).Self() < c.Node(first).Self() {
				first = i
			}
		}
		simtest.Do(t, c, first, "CLUSTER", "ADDSLOTSRANGE", "0", "16383")
		for i := range 3 {
			if i != first {
				simtest.Meet(t, c, i, first)
			}
		}
		simtest.Together(t, c, 3, 0, 1, 2)
		nodes := c.Call(first, "CLUSTER", "NODES").Value.String()
		for i := range 3 {
			if !strings.Contains(nodes, " "+c.IP(i)+":7000") {
				t.Errorf("the address %s is missing in\n%s", c.IP(i), nodes)
			}
		}
		for i := range 3 {
			if i != first {
				simtest.Do(t, c, i, "CLUSTER", "REPLICATE", string(c.Node(first).Self()))
			}
		}
	}, "--bind", "*")
}

// A node that is known by a loopback address, as with the redis.conf that is delivered, meets no
// node of another machine. That one would call itself, and take 127.0.0.1 for its own address.
func TestMeetFromLoopback(t *testing.T) {
	simtest.Bare(t, 2, func(t *testing.T, c *sim.Cluster) {
		simtest.Do(t, c, 0, "CONFIG", "SET", "cluster-announce-ip", "127.0.0.1")
		simtest.Refused(t, c, 0, "set bind or cluster-announce-ip", "CLUSTER", "MEET", c.IP(1),
			"7000")
		simtest.Do(t, c, 0, "CONFIG", "SET", "cluster-announce-ip", "")
		simtest.Meet(t, c, 0, 1)
		simtest.Together(t, c, 2, 0, 1)
	})
}

// A lone node dies before its config file has its slots, and is told to join as soon as it runs
// again. It has to go by its metadata log, or it would join without the slots.
func TestMeetBeforeTheLogIsApplied(t *testing.T) {
	simtest.NotedOrNot(t, meetBeforeTheLogIsApplied)
}

func meetBeforeTheLogIsApplied(t *testing.T, noted bool) {
	simtest.Bare(t, 3, func(t *testing.T, c *sim.Cluster) {
		const joiner = 2
		simtest.Meet(t, c, 1, 0)
		simtest.Together(t, c, 2, 0, 1)
		simtest.Do(t, c, joiner, "CLUSTER", "SAVECONFIG")
		putBack := simtest.BackUpConfig(t, c, joiner)
		simtest.Do(t, c, joiner, "CLUSTER", "ADDSLOTS", "15495")
		simtest.Do(t, c, joiner, "SET", "a", "1")
		synctest.Wait()
		c.Kill(joiner)
		if !noted {
			simtest.LoseAppliedVersion(t, c, joiner)
		}
		putBack()
		c.Hosts[joiner].Disk.SetFault(func(what, _ string) error {
			if what == "log" {
				time.Sleep(20 * time.Millisecond) // the start ends before the first commit
			}
			return nil
		})
		simtest.Restart(t, c, joiner)
		if knows := c.Node(joiner).Map().Assigned() > 0; knows != noted {
			t.Fatalf("the node knows its slots: %t", knows)
		}
		simtest.Meet(t, c, joiner, 0)
		simtest.Together(t, c, 3, 0, 1, joiner)
		simtest.AwaitOnAnyHost(t, c, "a", "1")
	}, "--cluster-require-full-coverage", "no")
}

// The power fails before a node's config file has the nodes that have joined it. It has the longest
// log, so no other can be elected. It has to find their addresses in that log.
func TestSavedMapLacksAllPeers(t *testing.T) {
	simtest.Bare(t, 3, func(t *testing.T, c *sim.Cluster) {
		const founder, behind = 0, 1
		// the higher level stays
		simtest.Do(t, c, founder, "CLUSTER", "ADDSLOTSRANGE", "0", "16383")
		simtest.Do(t, c, founder, "CLUSTER", "SAVECONFIG")
		putBack := simtest.BackUpConfig(t, c, founder)
		simtest.Meet(t, c, behind, founder)
		simtest.Meet(t, c, 2, founder)
		simtest.Together(t, c, 3, c.AllBut()...)
		simtest.Settled(t, c)
		c.Kill(behind)
		simtest.Do(t, c, founder, "ACL", "SETUSER", "last")
		c.PowerCut()
		putBack()
		// A peer that calls the node would tell it of the others.
		c.Net.DropDials(c.Name(behind), c.Name(founder), sim.BusPort)
		defer c.Net.HealAll()
		simtest.Restart(t, c, founder, behind)
		simtest.Await(t, "there is a leader", func() bool {
			return c.Node(behind).MetaLeader() != ""
		})
	})
}
