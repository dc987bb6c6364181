package data

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
)

// Connections outlast their node's member, its role, and its slots.

// A member that is opened anew applies its log again. Subscribers have heard of all that.
func TestReplayNotifiesNobody(t *testing.T) {
	for _, hosts := range []int{1, 3} {
		t.Run(fmt.Sprint(hosts), func(t *testing.T) {
			simtest.Simulate(t, hosts, 1, func(t *testing.T, c *sim.Cluster) {
				s := subscribe(t, c, 0, "PSUBSCRIBE __keyspace@0__:*")
				simtest.Do(t, c, 0, "SET", "session", "old", "PX", "10")
				time.Sleep(time.Second) // the key expires
				simtest.Do(t, c, 0, "SET", "session", "new")
				time.Sleep(time.Second) // the events arrive
				s.take()
				simtest.Do(t, c, 0, "CONFIG", "SET", "cluster-node-timeout", "2000")
				time.Sleep(20 * time.Second) // the member is opened anew
				s.want(t, "nothing was written")
			}, "--notify-keyspace-events", "KA")
		})
	}
}

// Nor does a new replica, or a restarted node, tell the past of its group.
func TestPastNotifiesNobody(t *testing.T) {
	for _, how := range []string{"replicate", "restart"} {
		t.Run(how, func(t *testing.T) {
			simtest.Simulate(t, 4, 2, func(t *testing.T, c *sim.Cluster) {
				simtest.Do(t, c, 0, "SET", sim.KeyOf(0), "old", "PX", "10")
				time.Sleep(time.Minute) // the key expires
				var s *subscriber
				if how == "replicate" {
					s = subscribe(t, c, 3, "PSUBSCRIBE __keyspace@0__:*")
					simtest.Do(t, c, 3, "CLUSTER", "REPLICATE", string(c.Node(0).Self()))
				} else {
					c.KillAll()
					simtest.Restart(t, c, 0)
					s = subscribe(t, c, 0, "PSUBSCRIBE __keyspace@0__:*")
					simtest.Restart(t, c, 1, 2, 3)
				}
				time.Sleep(20 * time.Second) // the log is applied
				s.want(t, "nothing was written")
				simtest.Do(t, c, c.Master(0), "SET", sim.KeyOf(0), "new")
				simtest.Await(t, "an event", func() bool { return len(s.take()) > 0 })
			}, "--notify-keyspace-events", "KA")
		})
	}
}

// A replica that died before a write never counts for it, also while the master is opened anew.
func TestWaitWhileTheMemberReopens(t *testing.T) {
	for _, command := range []string{"WAIT 1 5000", "WAITAOF 1 1 5000"} {
		t.Run(command, func(t *testing.T) {
			simtest.Simulate(t, 3, 2, func(t *testing.T, c *sim.Cluster) {
				replica := c.Node(2).Self() // the only one of host 0
				c.Kill(2)
				simtest.Await(t, "a mark of failure", func() bool {
					return c.Node(0).Map().Node(replica).Failed
				})
				conn := simtest.ConnectTo(t, c, 0)
				// WAITAOF covers the writes of all clients
				simtest.Do(t, c, 0, "SET", sim.KeyOf(0), "1")
				if strings.HasPrefix(command, "WAIT ") {
					conn.Do("SET", sim.KeyOf(0), "2")
				}
				simtest.Do(t, c, 0, "CONFIG", "SET", "cluster-node-timeout", "2000")
				if !sim.Until(time.Minute, func() bool { return c.Call(0, "DBSIZE").Err != nil }) {
					t.Fatal("the member is not opened anew")
				}
				time.Sleep(50 * time.Millisecond) // it is open, and not yet elected
				got := fmt.Sprint(conn.Do(strings.Fields(command)...).Value)
				if got == "1" || got == "[1 1]" {
					t.Errorf("%s answers %s", command, got)
				}
			})
		})
	}
}

// Revisions of another group say nothing about a watched key.
func TestWatchAcrossGroups(t *testing.T) {
	simtest.Simulate(t, 2, 2, func(t *testing.T, c *sim.Cluster) {
		key, conn := sim.KeyOf(0), simtest.ConnectTo(t, c, 0)
		conn.Do("SET", key, "old")
		conn.Do("WATCH", key)
		simtest.Do(t, c, 0, "DEL", key)
		simtest.Do(t, c, 0, "CLUSTER", "DELSLOTS", "0")
		time.Sleep(time.Second) // all know of that
		simtest.Do(t, c, 1, "CLUSTER", "ADDSLOTS", "0")
		simtest.Do(t, c, 1, "SET", key, "new")
		simtest.Do(t, c, 1, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", "0", "0", "NODE",
			string(c.Node(0).Self()))
		simtest.AwaitMigration(t, c, nil)
		simtest.Do(t, c, 0, "GET", key)
		conn.Do("MULTI")
		conn.Do("SET", key, "old+1")
		if r := conn.Do("EXEC"); !r.Nil() {
			t.Errorf("EXEC answers %v, %v", r.Value, r.Err)
		}
	})
}

// A write that CLIENT PAUSE holds does not run because the node stops.
func TestStopRunsNoPausedWrite(t *testing.T) {
	simtest.Simulate(t, 1, 1, func(t *testing.T, c *sim.Cluster) {
		simtest.Do(t, c, 0, "CLIENT", "PAUSE", "600000", "WRITE")
		for range 20 {
			subscribe(t, c, 0, "INCR n")
		}
		subscribe(t, c, 0, strings.Repeat("INCR n\r\n", 20000))
		c.Stop(0)
		simtest.Start(t, c, 0)
		if got := simtest.Do(t, c, 0, "GET", "n"); got != "" {
			t.Errorf("%s paused writes have run", got)
		}
	})
}

// A master that has discarded writes gives their revisions to other writes.
func TestWatchAfterALoss(t *testing.T) {
	simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
		conn := simtest.ConnectTo(t, c, 0)
		for range 50 {
			conn.Do("APPEND", "k", "a")
		}
		conn.Do("WATCH", "k")
		c.Isolate(0)
		c.CutPower(1, 2)
		simtest.Restart(t, c, 1, 2)
		time.Sleep(10 * time.Second) // they go on without the writes
		c.Net.HealAll()
		time.Sleep(20 * time.Second) // the former master discards them
		simtest.FailOverTo(t, c, 0)
		if simtest.Do(t, c, 0, "STRLEN", "k") == "50" {
			t.Fatal("nothing was lost: the test shows nothing")
		}
		for simtest.Do(t, c, 0, "APPEND", "k", "b") != "50" {
		}
		conn.Do("MULTI")
		conn.Do("SET", "k", "mine")
		if r := conn.Do("EXEC"); !r.Nil() {
			t.Errorf("EXEC answers %v, %v", r.Value, r.Err)
		}
	}, "--appendfsync", "no")
}
