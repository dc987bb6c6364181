package membership

import (
	"net"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/nemesis"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/slotmap"
)

// A command that has answered OK takes effect, whatever the node has missed, and no command that
// was sent before it takes that effect back.

// lists reports whether the map of one host has the node of another.
func lists(c *sim.Cluster, host, other int) bool {
	return c.Node(host).Map().Node(c.Node(other).Self()) != nil
}

// withSpare runs f on three masters and a fourth node, which is alone.
func withSpare(t *testing.T, f func(t *testing.T, c *sim.Cluster, spare int)) {
	t.Helper()
	simtest.Simulate(t, 3, 3, func(t *testing.T, c *sim.Cluster) {
		simtest.UntilLevel(t, c, slotmap.NewestLevel)
		if err := c.AddSpares(1); err != nil {
			t.Fatal(err)
		}
		f(t, c, 3)
	})
}

// A node has seen a FORGET, but not that the forgotten node has joined again.
func TestForgetAfterAnUnheardJoin(t *testing.T) {
	withSpare(t, func(t *testing.T, c *sim.Cluster, spare int) {
		leader := sim.MetaLeader(c)
		late := (leader + 1) % 3
		forget := []string{"CLUSTER", "FORGET", string(c.Node(spare).Self())}
		simtest.Meet(t, c, spare, leader)
		simtest.Together(t, c, 4, 0, 1, 2, spare)
		simtest.Do(t, c, leader, forget...)
		simtest.Together(t, c, 3, 0, 1, 2)
		simtest.Do(t, c, late, forget...) // as redis-cli repeats it
		c.Isolate(late)
		simtest.Meet(t, c, spare, leader)
		simtest.Together(t, c, 4, leader, spare)
		time.AfterFunc(3*time.Second, c.Net.HealAll)
		if r := c.Call(late, forget...); r.Err == nil && lists(c, leader, spare) {
			t.Error("FORGET has answered OK, and the node is a member")
		}
	})
}

// A member is cut off while it tries to meet a node: before the MEET, or after one round trip or
// another, so that an invitation hangs too. The node joins by another member, and is forgotten.
func TestMeetOfACutOffMemberUndoesNoForget(t *testing.T) {
	const trip = 10 * time.Millisecond
	for trips := range 10 {
		withSpare(t, func(t *testing.T, c *sim.Cluster, spare int) {
			leader := sim.MetaLeader(c)
			late := (leader + 1) % 3
			c.Net.Delay(c.Name(late), c.Name(spare), trip)
			if trips == 0 {
				c.Net.CutBoth(c.Name(late), c.Name(spare))
			}
			simtest.Meet(t, c, late, spare)
			time.Sleep(time.Duration(trips)*trip - trip/2)
			c.Net.CutBoth(c.Name(late), c.Name(spare))
			simtest.Do(t, c, spare, "CLUSTER", "MEET", c.IP(leader), strconv.Itoa(sim.ClientPort))
			simtest.Together(t, c, 4, leader, spare)
			simtest.Do(t, c, leader, "CLUSTER", "FORGET", string(c.Node(spare).Self()))
			c.Net.HealAll()
			if sim.Until(10*time.Second, func() bool { return lists(c, leader, spare) }) {
				t.Fatalf("cut after %d trips: the forgotten node is a member again", trips)
			}
			simtest.Meet(t, c, late, spare)
			simtest.Together(t, c, 4, 0, 1, 2, spare)
		})
	}
}

// A joiner is cut off before it hears that it was added. It is forgotten, and goes on asking.
func TestOpenJoinUndoesNoForget(t *testing.T) {
	for _, invited := range []bool{false, true} {
		for _, away := range []time.Duration{0, 2 * time.Minute} {
			withSpare(t, func(t *testing.T, c *sim.Cluster, spare int) {
				leader := sim.MetaLeader(c)
				from, to := spare, leader
				if invited {
					from, to = leader, spare
				}
				c.Net.Delay(c.Name(leader), c.Name(spare), 20*time.Millisecond)
				simtest.Meet(t, c, from, to)
				for began := time.Now(); !lists(c, leader, spare); time.Sleep(time.Millisecond) {
					if time.Since(began) > 5*time.Second {
						t.Fatal("the node is not added")
					}
				}
				c.Isolate(spare)
				c.Net.Reset(c.Name(leader), c.Name(spare)) // the answer is lost
				simtest.Do(t, c, leader, "CLUSTER", "FORGET", string(c.Node(spare).Self()))
				time.Sleep(away)
				c.Net.HealAll()
				if sim.Until(20*time.Second, func() bool { return lists(c, leader, spare) }) {
					t.Fatalf("invited %t, away %v: the forgotten node is a member again", invited,
						away)
				}
				simtest.Meet(t, c, from, to)
				simtest.Together(t, c, 4, 0, 1, 2, spare)
			})
		}
	}
}

// The owner's DELSLOTS waits, since its group has no leader.
func TestSetSlotWhileDelSlotsWaits(t *testing.T) {
	simtest.Simulate(t, 5, 4, func(t *testing.T, c *sim.Cluster) {
		const master, replica = 0, 4
		witness := c.WitnessOf(master, sim.GroupOf(c, master))
		to := c.AllBut(master, replica, witness)[0]
		take := []string{"CLUSTER", "SETSLOT", "5", "NODE", string(c.Node(to).Self())}
		c.Kill(replica, witness)
		simtest.Await(t, "the master steps down", func() bool { return c.Master(5) < 0 })
		simtest.Refused(t, c, master, "may still do it", "CLUSTER", "DELSLOTS", "5")
		simtest.Refused(t, c, to, "DELSLOTS of slot 5 has not ended", take...)
		simtest.Restart(t, c, replica, witness)
		simtest.Await(t, "SETSLOT is taken", func() bool { return c.Call(to, take...).Err == nil })
		simtest.Await(t, "the slot is served", func() bool { return c.Master(5) == to })
	})
}

// A master gets SETSLOT NODE, and has missed that the slot was given up, or that the same move was
// cancelled.
func TestSetSlotByAnOldMap(t *testing.T) {
	for _, missed := range []string{"CANCELSLOTMIGRATIONS", "DELSLOTS"} {
		simtest.Simulate(t, 3, 3, func(t *testing.T, c *sim.Cluster) {
			from := sim.MetaLeader(c)
			to, slot := (from+1)%3, c.FirstSlot(from)
			number, target := strconv.Itoa(int(slot)), string(c.Node(to).Self())
			c.Isolate(to)
			if missed == "DELSLOTS" {
				simtest.Do(t, c, from, "CLUSTER", missed, number)
			} else {
				simtest.Do(t, c, from, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", number, number,
					"NODE", target)
				simtest.Do(t, c, from, "CLUSTER", missed)
			}
			time.AfterFunc(50*time.Millisecond, c.Net.HealAll)
			simtest.Do(t, c, to, "CLUSTER", "SETSLOT", number, "NODE", target)
			if !sim.Until(10*time.Second, func() bool { return c.Master(slot) == to }) {
				t.Errorf("after %s: SETSLOT has answered OK, and the slot does not come", missed)
			}
		})
	}
}

// heldRestore is a connection on which the keys of MIGRATE hang until meanwhile has returned.
type heldRestore struct {
	net.Conn
	meanwhile func()
}

func (h heldRestore) Write(b []byte) (int, error) {
	if strings.Contains(string(b), "RESTORE-ASKING") {
		h.meanwhile()
	}
	return h.Conn.Write(b)
}

// MIGRATE names another master by a name that the map lacks. While the key travels that master gets
// the slot, and a client writes the key there. The user may not ask who the target is.
func TestMigrateUndoesNoWriteInItsCluster(t *testing.T) {
	simtest.Simulate(t, 2, 2, func(t *testing.T, c *sim.Cluster) {
		key, slot := nemesis.MovedKey(0), strconv.Itoa(int(nemesis.MovedSlot()))
		simtest.Do(t, c, 0, "ACL", "SETUSER", "u", "on", ">p", "+restore-asking", "~*")
		simtest.Do(t, c, 0, "SET", key, "old")
		travels, written := make(chan struct{}), make(chan struct{})
		c.Wrap.Store(new(func(conn net.Conn, _ *sim.Host, addr string) net.Conn {
			if addr != c.Addr(1) {
				return conn
			}
			return heldRestore{conn, func() { close(travels); <-written }}
		}))
		var migrating sync.WaitGroup
		migrating.Go(func() {
			simtest.Refused(t, c, 0, "of the same cluster", "MIGRATE", c.Name(1)+sim.Domain,
				strconv.Itoa(sim.ClientPort), key, "0", "60000", "REPLACE", "AUTH2", "u", "p")
		})
		<-travels
		target := string(c.Node(1).Self())
		simtest.Do(t, c, 0, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", target)
		simtest.Await(t, "the write is taken", func() bool {
			return c.Call(1, "SET", key, "new").Err == nil
		})
		close(written)
		migrating.Wait()
		if got := simtest.Do(t, c, 1, "GET", key); got != "new" {
			t.Errorf("the acknowledged write is undone: the key has %q", got)
		}
	})
}
