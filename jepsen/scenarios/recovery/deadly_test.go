package recovery

import (
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
)

// deathsUntilHeld is how often a process dies at an entry before its member is held there.
const deathsUntilHeld = 3

// supervised restarts what dies at planted entries until something is done, for a minute at most.
func supervised(t *testing.T, c *sim.Cluster, what string, done func() bool) {
	t.Helper()
	supervisedFor(t, c, time.Minute, what, done)
}

// retryLimit has room for the minute after which a member that is held tries its entry again.
const retryLimit = 2 * time.Minute

func supervisedFor(
	t *testing.T, c *sim.Cluster, limit time.Duration, what string, done func() bool,
) {
	t.Helper()
	if !sim.Until(limit, func() bool {
		if _, err := c.Supervise(); err != nil {
			t.Fatal(err)
		}
		return done()
	}) {
		t.Fatalf("%s: not within %v: %s", what, limit, c.Unsettled())
	}
}

// TestDeadlyEntry plants an entry at which every process of a group dies that applies it. The
// members find it, agree, and go on without it; nothing that was acknowledged is lost.
func TestDeadlyEntry(t *testing.T) {
	for name, hosts := range map[string][]int{
		"on all members": {0, 1, 2}, "on the master": {0}, "on two": {0, 1},
	} {
		t.Run(name, func(t *testing.T) {
			simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
				l := sim.StartLoad(c, 4, 1)
				time.Sleep(3 * time.Second)
				c.Plant("deadly", hosts...)
				if r := c.Call(c.Master(0), "SET", "deadly", "1"); len(hosts) == 3 && r.Err == nil {
					t.Errorf("a command at which the node died was answered %q", r.Value)
				}
				restarts := 0
				if !sim.Until(time.Minute, func() bool {
					n, err := c.Supervise()
					if err != nil {
						t.Fatal(err)
					}
					restarts += n
					return restarts >= deathsUntilHeld*len(hosts) && c.Unsettled() == "" &&
						c.Master(0) >= 0
				}) {
					t.Fatalf("no service after %d restarts: %s", restarts, c.Unsettled())
				}
				t.Logf("%d restarts", restarts)
				want := "1"
				if len(hosts) == 3 {
					want = ""
				}
				if r := c.Call(c.Master(0), "GET", "deadly"); r.Err != nil ||
					r.Value.String() != want {
					t.Errorf("the entry left %q, %v; want %q", r.Value, r.Err, want)
				}
				simtest.Finish(t, c, l)
			})
		})
	}
}

// TestDeadlyEntryAndPower: the power fails everywhere when the first processes have died at an
// entry, so nobody knows whether it was acknowledged. The members are held, until the operator
// decides.
func TestDeadlyEntryAndPower(t *testing.T) {
	simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
		simtest.Do(t, c, c.Master(0), "SET", "before", "1")
		c.Plant("deadly", 0, 1, 2)
		c.Call(c.Master(0), "SET", "deadly", "1")
		c.PowerCut()
		for i := range 3 {
			if err := c.Start(i); err != nil {
				t.Fatal(err)
			}
		}
		supervised(t, c, "a hold", func() bool { return c.Held(0) && c.Held(1) })
		supervised(t, c, "TAKEOVER", func() bool {
			return c.Call(0, "CLUSTER", "FAILOVER", "TAKEOVER").Err == nil
		})
		supervised(t, c, "service", func() bool {
			return c.Master(0) >= 0 && c.Unsettled() == ""
		})
		if got := simtest.Do(t, c, c.Master(0), "GET", "before"); got != "1" {
			t.Errorf("what was acknowledged before is %q", got)
		}
	})
}

// A node that was alone when all its group's members, itself, skipped an entry joins a cluster. The
// replica that it gets there skips the entry too.
func TestSkippedEntryOfAJoiner(t *testing.T) {
	simtest.Bare(t, 3, func(t *testing.T, c *sim.Cluster) {
		simtest.Do(t, c, 0, "CLUSTER", "ADDSLOTSRANGE", "0", "16383")
		simtest.Do(t, c, 0, "SET", "a", "1")
		c.Plant("deadly", 0)
		c.Call(0, "APPEND", "a", "deadly")
		if !sim.Until(time.Minute, func() bool {
			if _, err := c.Supervise(); err != nil {
				t.Fatal(err)
			}
			return c.Call(0, "GET", "a").Value.String() == "1"
		}) {
			t.Fatal("the entry was not skipped")
		}
		simtest.Meet(t, c, 1, 2)
		simtest.Together(t, c, 2, 1, 2)
		simtest.Meet(t, c, 0, 1)
		simtest.Together(t, c, 3, 0, 1, 2)
		simtest.Do(t, c, 1, "CLUSTER", "REPLICATE", string(c.Node(0).Self()))
		if err := c.Settle(time.Minute); err != nil {
			t.Fatal(err)
		}
		simtest.Do(t, c, 1, "CLUSTER", "FAILOVER")
		if got := simtest.Do(t, c, 1, "GET", "a"); got != "1" {
			t.Errorf("after a failover the key is %q", got)
		}
	})
}

// TestDeadlyEntryAndNewcomer: a node becomes a member by the map while the leader is held, and so
// takes nobody in. It promises to hold at the entry as well, and the group goes on without it.
func TestDeadlyEntryAndNewcomer(t *testing.T) {
	simtest.Simulate(t, 4, 2, func(t *testing.T, c *sim.Cluster) {
		simtest.Do(t, c, 0, "SET", "b", "1")
		c.Plant("deadly", 0, 2, 3)
		c.Stop(2)
		c.Call(0, "APPEND", "b", "deadly")
		supervised(t, c, "a hold", func() bool { return c.Held(0) })
		id := string(c.Node(0).Self())
		supervised(t, c, "a newcomer", func() bool {
			return c.Call(3, "CLUSTER", "REPLICATE", id).Err == nil
		})
		if err := c.Start(2); err != nil {
			t.Fatal(err)
		}
		supervised(t, c, "service", func() bool {
			m := c.Master(0)
			return m >= 0 && c.Call(m, "GET", "b").Value.String() == "1"
		})
		supervised(t, c, "a replica", func() bool {
			return c.Master(0) == 3 || c.Call(3, "CLUSTER", "FAILOVER").Err == nil
		})
		if got := simtest.Do(t, c, 3, "GET", "b"); got != "1" {
			t.Errorf("after a failover the key is %q", got)
		}
	})
}

// An entry ends only the replica's process; the master acknowledges it and then loses its disk. It
// is not skipped: who takes the master's place applies it, or, if that one dies at it too, the
// members wait until the operator has given them more memory.
func TestDeadlyEntryOfALostMaster(t *testing.T) {
	for name, diesToo := range map[string]bool{"it applies it": false, "it dies too": true} {
		t.Run(name, func(t *testing.T) {
			simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
				const master, replica = 0, 3
				witness := c.WitnessOf(replica, c.Node(replica).Map().Owner(0))
				c.Plant("deadly", replica)
				simtest.Do(t, c, master, "SET", "b", "deadly")
				c.Kill(master)
				supervised(t, c, "a hold", func() bool { return c.Held(replica) })
				c.Wipe(master, false)
				if diesToo {
					c.Plant("deadly", master, replica)
				}
				// Without a majority nobody is taken in: the master promises before it has the
				// entry.
				c.Kill(witness)
				for _, host := range []int{master, witness} {
					if err := c.Start(host); err != nil {
						t.Fatal(err)
					}
					time.Sleep(10 * time.Second) // it joins, and is asked
				}
				if diesToo {
					supervised(t, c, "two holds", func() bool {
						return c.WaitsForOperator(master) && c.WaitsForOperator(replica)
					})
					c.Deadly.Disarm()
				}
				supervisedFor(t, c, retryLimit, "service", func() bool { return c.Master(0) >= 0 })
				if got := simtest.Do(t, c, c.Master(0), "GET", "b"); got != "deadly" {
					t.Errorf("what was acknowledged is %q", got)
				}
			})
		})
	}
}

// The replica is held at an entry that its master has acknowledged. The master is held at a later
// one, so it takes no snapshot that the replica could copy. Each of the two things that the log
// tells the operator to do ends both holds.
func TestHoldsAtTwoEntries(t *testing.T) {
	const master, replica = 0, 3
	for name, act := range map[string]func(c *sim.Cluster) bool{
		"more memory": func(c *sim.Cluster) bool { c.Plant("first"); return true },
		"TAKEOVER": func(c *sim.Cluster) bool {
			return c.Call(master, "CLUSTER", "FAILOVER", "TAKEOVER").Err == nil
		},
	} {
		t.Run(name, func(t *testing.T) {
			simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
				holdBoth(t, c, master, replica)
				supervised(t, c, name, func() bool { return act(c) })
				supervisedFor(t, c, retryLimit, "service", func() bool {
					return c.Master(0) >= 0 && c.Unsettled() == ""
				})
				if got := simtest.Do(t, c, c.Master(0), "GET", "b"); got != "first" {
					t.Errorf("what was acknowledged is %q", got)
				}
			})
		})
	}
}
