package cross

import (
	"strconv"
	"testing"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/jepsen/workload"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/shardgroup/bus/memnet"
	"github.com/redoubtdb/redoubt/slotmap"
)

// move begins to move slots to one of the groups.
func (c *cluster) move(slots slotmap.Range, to int) {
	c.t.Helper()
	simtest.Await(c.t, "the beginning of a migration", func() bool {
		return c.Call(c.leader(to), "CLUSTER", "MIGRATION", "IMPORT", strconv.Itoa(int(slots.Start)),
			strconv.Itoa(int(slots.End))).Err == nil
	})
}

// awaitOwner waits until all nodes know that one of the groups has a slot.
func (c *cluster) awaitOwner(slot uint16, group int) {
	c.t.Helper()
	simtest.Await(c.t, "the end of a migration", func() bool {
		return c.All(func(h int) bool { return c.Node(h).Map().Owner(slot) == c.groups[group] })
	})
}

// Each slot that the transactions use goes to another group, though batches keep it pending much of
// the time.
func TestSlotsMoveUnderBatches(t *testing.T) {
	report(t, simulate(t, func(c *cluster) {
		c.work(60, workload.Crossing()...)
		for i := range workload.Tags {
			slot, to := slotmap.KeySlot([]byte(workload.Tag(i))), i%3
			if c.Node(0).Map().Owner(slot) == c.groups[to] {
				to = (to + 1) % 3
			}
			c.move(slotmap.Range{Start: slot, End: slot}, to)
			c.awaitOwner(slot, to)
		}
		c.awaitBatches(5)
	}))
}

// The anchor gives away its last slots, and later gets its first one again. The coordinator of that
// time is kept from the new map, so that two commit batches side by side.
//
// The bus replaces the stalled connections after a second, and so brings the map. In every other
// run that is before both have had their turns. Such a run is judged too, and another one follows.
func TestTwoAnchors(t *testing.T) {
	const runs = 30
	for range runs {
		if playTwoAnchors(t) || t.Failed() {
			return
		}
	}
	t.Errorf("in none of %d runs has the old anchor kept its map", runs)
}

// playTwoAnchors reports whether the former anchor has kept its map through all turns.
func playTwoAnchors(t *testing.T) (kept bool) {
	report(t, simulate(t, func(c *cluster) {
		c.work(60, "append", "script", "bank")
		all := c.Node(0).Map().Ranges(c.groups[0])[0]
		c.move(all, 2)
		c.awaitOwner(all.Start, 2)
		c.awaitBatches(5)

		if c.LeadsMeta(c.leader(1)) { // it would have each map first
			simtest.HandOver(c.t, c.Cluster, (c.leader(1)+3)%6)
		}
		first, second := c.leader(0), c.leader(1)
		c.keys[0] = sim.KeyOf(all.End) // it stays with the last group
		release := c.withholdMaps(second)
		c.move(slotmap.Range{Start: all.Start, End: all.Start}, 0)
		simtest.Await(c.t, "the new anchor", func() bool {
			return c.Node(first).Map().Anchor() == c.groups[0]
		})
		for turn, host := range []int{first, second, first, second} {
			before := c.batchesOf(host)
			c.proxy = host
			mark := "side by side " + strconv.Itoa(turn)
			c.ranOnce(mark, c.push(mark)())
			kept = c.Node(second).Map().Anchor() == c.groups[1]
			if (kept || host == first) && c.batchesOf(host) == before {
				c.t.Errorf("host %d is no coordinator", host)
			}
		}
		release()
		c.awaitOwner(all.Start, 0)
		c.awaitBatches(5)
	}, "--cluster-allow-replica-migration", "no"))
	return kept
}

func (c *cluster) batchesOf(host int) string {
	return c.Info(host, "cross_batches", "INFO", "forwarding")
}

// withholdMaps lets a host hear nothing but tunnels and its group, until release is called.
func (c *cluster) withholdMaps(host int) (release func()) {
	carriesMaps := func(first []byte) bool {
		ch, ok := bus.ChannelOf(first)
		return ok && (ch.Kind == bus.KindMeta || ch.Kind == bus.KindRPC)
	}
	var stalled []memnet.Conn
	for _, other := range c.Names(c.AllBut(host)) {
		stalled = append(stalled, c.Net.Dialed(other, c.Name(host), carriesMaps)...)
		stalled = append(stalled, c.Net.Dialed(c.Name(host), other, carriesMaps)...)
	}
	for _, conn := range stalled {
		conn.Stall(true, true)
	}
	return func() {
		for _, conn := range stalled {
			conn.Reset()
		}
	}
}
