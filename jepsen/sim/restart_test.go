package sim

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

// What a node answers between its start and the moment when it has caught up.

func TestReplacedFunctionDoesNotRunAgain(t *testing.T) {
	load := func(t *testing.T, c *Cluster, version string) {
		do(t, c, 1, "FUNCTION", "LOAD", "REPLACE",
			"#!lua name=l\nredis.register_function('f', function() return '"+version+"' end)")
	}
	for name, replace := range map[string]func(*testing.T, *Cluster){
		"before all die": func(t *testing.T, c *Cluster) {
			load(t, c, "new")
			c.KillAll()
			back(t, c, 0, 1, 2)
		},
		"while it is down": func(t *testing.T, c *Cluster) {
			c.Stop(0)
			load(t, c, "new")
			time.Sleep(time.Minute) // the metadata leader calls it less often
			back(t, c, 0)
		},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, 3, 3, func(t *testing.T, c *Cluster) {
				load(t, c, "old")
				replace(t, c)
				if got := do(t, c, 0, "FUNCTION", "LIST", "WITHCODE"); !strings.Contains(got, "'new'") {
					t.Errorf("the node starts with %s", got)
				}
			})
		})
	}
}

// A master shows no half-applied log, even where replicas may.
func TestMasterThatAppliesItsLog(t *testing.T) {
	simulate(t, 3, 3, func(t *testing.T, c *Cluster) {
		c.writeCostly(t, 500)
		c.Stop(0)
		c.slowApply(0, "costly", 100*time.Millisecond)
		back(t, c, 0)
		time.Sleep(2 * time.Second) // it has applied a few entries
		for _, line := range []string{"KEYS *", "CLUSTER COUNTKEYSINSLOT 0",
			"CLUSTER GETKEYSINSLOT 0 1", "CLUSTER SLOT-STATS SLOTSRANGE 0 0"} {
			if r := c.Call(0, strings.Fields(line)...); r.Err == nil {
				t.Errorf("%s answers %v", line, r.Value)
			}
		}
		c.slowApply(0, "", 0)
	}, "--replica-read-consistency", "stale")
}

// Nor does it give old answers when it is cut off.
func TestCutMasterIsNoStaleReplica(t *testing.T) {
	simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
		do(t, c, 0, "SET", "b", "old")
		c.Isolate(0)
		defer c.Net.HealAll()
		await(t, "a new master", func() bool { return c.Call(3, "SET", "b", "new").Err == nil })
		time.Sleep(5 * time.Second) // the old one steps down
		if r := c.Call(0, "EVAL", "return redis.call('GET','b')", "0"); r.Err == nil {
			t.Errorf("the script answers %v", r.Value)
		}
	}, "--replica-read-consistency", "stale")
}

// Nor does a replica that is elected while it has entries left to apply.
func TestElectedMasterIsNoStaleReplica(t *testing.T) {
	simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
		do(t, c, 0, "SET", "b", "old")
		c.slowApply(3, "costly", 500*time.Millisecond)
		defer c.slowApply(3, "", 0)
		c.writeCostly(t, 60)
		do(t, c, 0, "SET", "b", "new")
		do(t, c, 0, "WAIT", "1", "0")
		c.Kill(0)
		await(t, "a new master", func() bool { return c.Info(3, "role", "INFO") == "master" })
		if r := c.Call(3, "EVAL", "return redis.call('GET','b')", "0"); r.Value.String() == "old" {
			t.Error("the script reads the old value")
		}
	}, "--replica-read-consistency", "stale")
}

// A replica that was away is not ready before it has what it has missed.
func TestReplicaIsReadyWhenItHasCaughtUp(t *testing.T) {
	simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
		c.Stop(3)
		for i := range 300 {
			do(t, c, 0, "SET", fmt.Sprint("{b}", i), strings.Repeat("x", 50_000))
		}
		c.Net.Narrow(c.Name(0), c.Name(3), 2<<20)
		back(t, c, 3)
		await(t, "readiness", func() bool {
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
	simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
		pending := func() string { return c.Info(3, "raft_pending", "INFO") }
		await(t, "readiness", func() bool { return pending() == "" })
		c.Net.Narrow(c.Name(0), c.Name(3), 32<<10)
		do(t, c, 0, "SET", "b", strings.Repeat("x", 1<<20))
		await(t, "something pending", func() bool { return pending() != "" })
		c.Net.Narrow(c.Name(0), c.Name(3), 0)
		await(t, "readiness again", func() bool { return pending() == "" })
		if db := c.Info(3, "db0", "INFO"); !strings.HasPrefix(db, "keys=1,") {
			t.Errorf("it is ready with %q", db)
		}
	})
}

func TestChangedPasswordIsSaved(t *testing.T) {
	simulate(t, 3, 3, func(t *testing.T, c *Cluster) {
		do(t, c, 0, "ACL", "SETUSER", "u", "on", ">old")
		for _, h := range c.hosts {
			h.disk.SetFault(func(what, _ string) error {
				if what == "config" {
					time.Sleep(200 * time.Millisecond) // what the write takes
				}
				return nil
			})
		}
		do(t, c, 0, "ACL", "SETUSER", "u", "resetpass", ">new")
		c.KillAll()
		for h := range c.hosts { // each alone
			back(t, c, h)
			do(t, c, h, "AUTH", "u", "new")
			c.Kill(h)
		}
		start(t, c, 0, 1, 2)
	})
}
