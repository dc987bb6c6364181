package membership

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/metaraft"
	"github.com/redoubtdb/redoubt/slotmap"
)

// lateChange cuts a node from the metadata leader and sends it a change. When that has been
// answered with an error, newer runs, and the link heals.
func lateChange(t *testing.T, c *sim.Cluster, from int, words []string, newer func()) {
	t.Helper()
	simtest.Do(t, c, from, "ACL", "DELUSER", "nobody") // the connection to the leader is in use
	c.Net.CutBoth(c.Name(from), c.Name(sim.MetaLeader(c)))
	r := c.Call(from, words...)
	if r.Err == nil {
		t.Fatal("the change went over a cut link")
	}
	newer()
	c.Net.HealAll()
	time.Sleep(15 * time.Second) // the change arrives
}

// A call gives up on a silent connection before its deadline. It must not undo a newer change.
func TestChangeGivenUpEarlyIsNotRun(t *testing.T) {
	t.Run("functions", func(t *testing.T) {
		simtest.Simulate(t, 3, 3, func(t *testing.T, c *sim.Cluster) {
			leader := sim.MetaLeader(c)
			lateChange(t, c, (leader+1)%3, []string{"FUNCTION", "FLUSH"}, func() {
				simtest.Do(t, c, leader, "FUNCTION", "FLUSH")
				simtest.Do(t, c, leader, simtest.LoadIncr("")...)
			})
			if len(c.Call(leader, "FUNCTION", "LIST").Value.Array()) != 1 {
				t.Error("the library that was loaded last is gone")
			}
		})
	})
	t.Run("users", func(t *testing.T) {
		simtest.Simulate(t, 3, 3, func(t *testing.T, c *sim.Cluster) {
			leader := sim.MetaLeader(c)
			lateChange(t, c, (leader+1)%3, strings.Fields("ACL SETUSER tmp on >p ~* +@all"),
				func() {
					simtest.Do(t, c, leader, "ACL", "DELUSER", "tmp")
				})
			if r := c.Call(leader, "AUTH", "tmp", "p"); r.Err == nil {
				t.Error("the user that was deleted last logs in")
			}
		})
	})
}

// The same where the connection is that of a node which relays the change, and may stop meanwhile.
func TestRelayedChangeGivenUpEarlyIsNotRun(t *testing.T) {
	for _, stops := range []bool{false, true} {
		// Of four nodes all others are asked to relay, and one has no vote that the leader would
		// miss.
		simtest.Simulate(t, 4, 4, func(t *testing.T, c *sim.Cluster) {
			leader, from := sim.MetaLeader(c), c.AllBut(c.MetaVoters()...)[0]
			via := c.AllBut(leader, from)[0]
			c.Isolate(from)
			c.Net.HealBoth(c.Name(from), c.Name(via))
			time.Sleep(10 * time.Second)                // its other connections are given up
			simtest.Do(t, c, from, "FUNCTION", "FLUSH") // the connection to the leader is in use
			// The change takes two calls, one to find a relay and one through it. The link is cut
			// before the last one.
			const call = 300 * time.Millisecond
			c.Net.Delay(c.IP(from), c.IP(via), call)
			answer, began := make(chan error), time.Now()
			go func() { answer <- c.Call(from, "FUNCTION", "FLUSH").Err }()
			time.Sleep(call)
			c.Net.CutBoth(c.Name(via), c.Name(leader))
			if stops {
				time.Sleep(2 * call) // the change is on its way
				c.Stop(via)
			}
			unknown := "ERR " + metaraft.ErrUnknownOutcome.Error()
			if err := <-answer; err == nil || !strings.HasPrefix(err.Error(), unknown) {
				t.Fatalf("the change does not hang in the cut link: %v", err)
			}
			const deadline = 10 * time.Second // of a change
			if took := time.Since(began); took < deadline {
				t.Errorf("stops %t: answered after %v, while the change can still arrive", stops,
					took)
			}
			simtest.Do(t, c, leader, simtest.LoadIncr("")...)
			c.Net.HealAll()
			time.Sleep(15 * time.Second) // the change arrives
			if len(c.Call(leader, "FUNCTION", "LIST").Value.Array()) != 1 {
				t.Errorf("stops %t: the library that was loaded last is gone", stops)
			}
		})
	}
}

// Of two SETSLOT NODE that are answered OK the second counts.
func TestSetSlotIsTakenBack(t *testing.T) {
	simtest.Simulate(t, 2, 2, func(t *testing.T, c *sim.Cluster) {
		from, to := c.Master(0), simtest.OtherMaster(c)
		simtest.Do(t, c, from, "CLUSTER", "SETSLOT", "0", "NODE", string(c.Node(to).Self()))
		simtest.Do(t, c, from, "CLUSTER", "SETSLOT", "0", "NODE", string(c.Node(from).Self()))
		time.Sleep(5 * time.Second) // both moves are made
		if c.Master(0) != from {
			t.Errorf("OK for host %d, and host %d has the slot", from, c.Master(0))
		}
	})
}

// All masters are told of a move, and the source cancels it. No other one begins it again, even if
// it hears of the cancellation only after it has asked for the move.
func TestCancelledSetSlotStaysCancelled(t *testing.T) {
	for _, delay := range []time.Duration{0, 150 * time.Millisecond} {
		simtest.Simulate(t, 3, 3, func(t *testing.T, c *sim.Cluster) {
			simtest.UntilLevel(t, c, slotmap.NewestLevel)
			from := sim.MetaLeader(c)
			to, m := (from+1)%3, c.Node(from).Map()
			slot := m.Ranges(sim.GroupOf(c, from))[0].Start
			move := []string{"CLUSTER", "SETSLOT", fmt.Sprint(slot), "NODE",
				string(c.Node(to).Self())}
			c.Net.Delay(c.IP(from), c.IP(to), delay+time.Millisecond)
			simtest.Do(t, c, from, move...)
			time.Sleep(395 * time.Millisecond) // the source is due just before the target
			simtest.Do(t, c, (from+2)%3, move...)
			time.Sleep(10 * time.Millisecond) // so that the other two are due at different times
			simtest.Do(t, c, to, move...)
			simtest.Do(t, c, from, "CLUSTER", "CANCELSLOTMIGRATIONS")
			moved := func() bool { return c.Master(slot) != from }
			if sim.Until(10*time.Second, moved) {
				t.Fatalf("delay %v: the slot has moved", delay)
			}
			simtest.Do(t, c, to, move...)
			if !sim.Until(10*time.Second, moved) {
				t.Errorf("delay %v: a later SETSLOT does not move the slot", delay)
			}
		})
	}
}

// A move is cancelled, and at once asked for again on a master whose map comes late.
func TestSetSlotRightAfterACancellation(t *testing.T) {
	simtest.Simulate(t, 3, 3, func(t *testing.T, c *sim.Cluster) {
		simtest.UntilLevel(t, c, slotmap.NewestLevel)
		from := sim.MetaLeader(c)
		to, m := (from+1)%3, c.Node(from).Map()
		slot := m.Ranges(sim.GroupOf(c, from))[0].Start
		number, target := fmt.Sprint(slot), string(c.Node(to).Self())
		c.Net.Delay(c.IP(from), c.IP(to), 100*time.Millisecond)
		simtest.Do(t, c, from, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", number, number, "NODE",
			target)
		simtest.Do(t, c, from, "CLUSTER", "CANCELSLOTMIGRATIONS")
		simtest.Do(t, c, to, "CLUSTER", "SETSLOT", number, "NODE", target)
		if !sim.Until(10*time.Second, func() bool { return c.Master(slot) == to }) {
			t.Error("SETSLOT was answered with OK, but the slot stays")
		}
	})
}

// A slot is given up, and at once taken with SETSLOT by a master whose map comes late.
func TestSetSlotRightAfterDelSlots(t *testing.T) {
	simtest.Simulate(t, 3, 3, func(t *testing.T, c *sim.Cluster) {
		from := sim.MetaLeader(c)
		to, slot := (from+1)%3, c.FirstSlot(from)
		c.Net.Delay(c.IP(from), c.IP(to), 100*time.Millisecond)
		simtest.Do(t, c, from, "CLUSTER", "DELSLOTS", fmt.Sprint(slot))
		simtest.Do(t, c, to, "CLUSTER", "SETSLOT", fmt.Sprint(slot), "NODE",
			string(c.Node(to).Self()))
		simtest.Await(t, "the slot is served", func() bool { return c.Master(slot) == to })
	})
}
