package failover

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
)

// What a node answers between its start and the moment when it has caught up.

func TestReplacedFunctionDoesNotRunAgain(t *testing.T) {
	load := func(t *testing.T, c *sim.Cluster, version string) {
		simtest.Do(t, c, 1, "FUNCTION", "LOAD", "REPLACE",
			"#!lua name=l\nredis.register_function('f', function() return '"+version+"' end)")
	}
	for name, replace := range map[string]func(*testing.T, *sim.Cluster){
		"before all die": func(t *testing.T, c *sim.Cluster) {
			load(t, c, "new")
			c.KillAll()
			simtest.Restart(t, c, 0, 1, 2)
		},
		"while it is down": func(t *testing.T, c *sim.Cluster) {
			c.Stop(0)
			load(t, c, "new")
			time.Sleep(time.Minute) // the metadata leader calls it less often
			simtest.Restart(t, c, 0)
		},
	} {
		t.Run(name, func(t *testing.T) {
			simtest.Simulate(t, 3, 3, func(t *testing.T, c *sim.Cluster) {
				load(t, c, "old")
				replace(t, c)
				if got := simtest.Do(t, c, 0, "FUNCTION", "LIST",
					"WITHCODE"); !strings.Contains(got, "'new'") {
					t.Errorf("the node starts with %s", got)
				}
			})
		})
	}
}

// A master shows no half-applied log, even where replicas may.
func TestMasterThatAppliesItsLog(t *testing.T) {
	simtest.Simulate(t, 3, 3, func(t *testing.T, c *sim.Cluster) {
		writeCostly(t, c, 500)
		c.Stop(0)
		c.SlowApply(0, "costly", 100*time.Millisecond)
		simtest.Restart(t, c, 0)
		time.Sleep(2 * time.Second) // it has applied a few entries
		for _, line := range []string{"KEYS *", "CLUSTER COUNTKEYSINSLOT 0",
			"CLUSTER GETKEYSINSLOT 0 1", "CLUSTER SLOT-STATS SLOTSRANGE 0 0"} {
			if r := c.Call(0, strings.Fields(line)...); r.Err == nil {
				t.Errorf("%s answers %v", line, r.Value)
			}
		}
		c.SlowApply(0, "", 0)
	}, "--replica-read-consistency", "stale")
}

// Nor does it give old answers when it is cut off.
func TestCutMasterIsNoStaleReplica(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		simtest.Do(t, c, 0, "SET", "b", "old")
		c.Isolate(0)
		defer c.Net.HealAll()
		simtest.Await(t, "a new master", func() bool {
			return c.Call(3, "SET", "b", "new").Err == nil
		})
		time.Sleep(5 * time.Second) // the old one steps down
		if r := c.Call(0, "EVAL", "return redis.call('GET','b')", "0"); r.Err == nil {
			t.Errorf("the script answers %v", r.Value)
		}
	}, "--replica-read-consistency", "stale")
}

// Nor does a replica that is elected while it has entries left to apply.
func TestElectedMasterIsNoStaleReplica(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		simtest.Do(t, c, 0, "SET", "b", "old")
		c.SlowApply(3, "costly", 500*time.Millisecond)
		defer c.SlowApply(3, "", 0)
		writeCostly(t, c, 60)
		simtest.Do(t, c, 0, "SET", "b", "new")
		simtest.Do(t, c, 0, "WAIT", "1", "0")
		c.Kill(0)
		simtest.Await(t, "a new master", func() bool {
			return c.Info(3, "role", "INFO") == "master"
		})
		if r := c.Call(3, "EVAL", "return redis.call('GET','b')", "0"); r.Value.String() == "old" {
			t.Error("the script reads the old value")
		}
	}, "--replica-read-consistency", "stale")
}

// A replica that was away is not ready before it has what it has missed.
func TestReplicaIsReadyWhenItHasCaughtUp(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		c.Stop(3)
		for i := range 300 {
			simtest.Do(t, c, 0, "SET", fmt.Sprint("{b}", i), strings.Repeat("x", 50_000))
		}
		c.Net.Narrow(c.Name(0), c.Name(3), 2<<20)
		simtest.Restart(t, c, 3)
		simtest.Await(t, "readiness", func() bool {
			return c.Info(3, "raft_pending", "INFO") == "" ||
				c.Info(3, "master_link_status", "INFO") == "up"
		})
		if db := c.Info(3, "db0", "INFO"); !strings.HasPrefix(db, "keys=300") {
			t.Errorf("it is ready with %q", db)
		}
	})
}

// A replica that hears its master all the time is not ready while it is far behind.
func TestReplicaThatLagsIsNotReady(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		pending := func() string { return c.Info(3, "raft_pending", "INFO") }
		simtest.Await(t, "readiness", func() bool { return pending() == "" })
		c.Net.Narrow(c.Name(0), c.Name(3), 32<<10)
		simtest.Do(t, c, 0, "SET", "b", strings.Repeat("x", 1<<20))
		simtest.Await(t, "something pending", func() bool { return pending() != "" })
		c.Net.Narrow(c.Name(0), c.Name(3), 0)
		simtest.Await(t, "readiness again", func() bool { return pending() == "" })
		if db := c.Info(3, "db0", "INFO"); !strings.HasPrefix(db, "keys=1,") {
			t.Errorf("it is ready with %q", db)
		}
	})
}

func TestChangedPasswordIsSaved(t *testing.T) {
	simtest.Simulate(t, 3, 3, func(t *testing.T, c *sim.Cluster) {
		simtest.Do(t, c, 0, "ACL", "SETUSER", "u", "on", ">old")
		for _, h := range c.Hosts {
			h.Disk.SetFault(func(what, _ string) error {
				if what == "config" {
					time.Sleep(200 * time.Millisecond) // what the write takes
				}
				return nil
			})
		}
		simtest.Do(t, c, 0, "ACL", "SETUSER", "u", "resetpass", ">new")
		c.KillAll()
		for h := range c.Hosts { // each alone
			simtest.Restart(t, c, h)
			simtest.Do(t, c, h, "AUTH", "u", "new")
			c.Kill(h)
		}
		simtest.Start(t, c, 0, 1, 2)
	})
}
