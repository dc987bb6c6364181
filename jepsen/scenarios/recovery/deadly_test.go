package recovery

import (
	"strings"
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
	if !sim.Until(time.Minute, func() bool {
		if _, err := c.Supervise(); err != nil {
			t.Fatal(err)
		}
		return done()
	}) {
		t.Fatalf("%s: not within a minute: %s", what, c.Unsettled())
	}
}

// giveUp has a host give up the entry at which its group is held.
func giveUp(t *testing.T, c *sim.Cluster, host int) {
	t.Helper()
	simtest.Recover(t, c, host)
}

// addMemory lets all processes survive the planted entries, and restarts one host.
func addMemory(t *testing.T, c *sim.Cluster, host int) {
	t.Helper()
	c.Deadly.Disarm()
	c.Stop(host)
	simtest.Restart(t, c, host)
}

// wayOut is what an operator does about a hold, and the value of a key afterwards.
type wayOut struct {
	act  func(t *testing.T, c *sim.Cluster, host int)
	want string
}

func waysOut(applied, givenUp string) map[string]wayOut {
	return map[string]wayOut{"more memory": {addMemory, applied}, "a recovery": {giveUp, givenUp}}
}

// TestDeadlyEntry plants an entry at which some processes of a group die. They copy the state of
// one that has applied it, and nothing is lost.
func TestDeadlyEntry(t *testing.T) {
	for name, hosts := range map[string][]int{
		"on the master": {0}, "on two": {0, 1},
	} {
		t.Run(name, func(t *testing.T) {
			simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
				l := sim.StartLoad(c, 4, 1)
				time.Sleep(3 * time.Second)
				c.Plant("deadly", hosts...)
				c.Call(c.Master(0), "SET", "deadly", "1")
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
				if got := simtest.Do(t, c, c.Master(0), "GET", "deadly"); got != "1" {
					t.Errorf("the entry left %q", got)
				}
				simtest.Finish(t, c, l)
			})
		})
	}
}

// All members die at an entry. They stay held, and tell the way out, until the operator acts. Only
// a recovery gives the entry up.
func TestAllMembersAreHeld(t *testing.T) {
	for name, way := range waysOut("1deadly", "1") {
		t.Run(name, func(t *testing.T) {
			simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
				holdAll(t, c)
				way.act(t, c, 1)
				supervised(t, c, "service", func() bool {
					return c.Master(0) >= 0 && c.Unsettled() == ""
				})
				if got := simtest.Do(t, c, c.Master(0), "GET", "a"); got != way.want {
					t.Errorf("the key is %q, want %q", got, way.want)
				}
			})
		})
	}
}

// A node that is started again tries its entry once. A member that is only reopened does not.
func TestHeldMemberRetriesOncePerStart(t *testing.T) {
	simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
		holdAll(t, c)
		simtest.Do(t, c, 0, "CONFIG", "SET", "cluster-node-timeout", "1100")
		wantDeaths(t, c, 0)
		c.Stop(1)
		_ = c.Start(1) // it may die before the start has ended
		wantDeaths(t, c, 1)
	})
}

// holdAll sets the key a to 1, and has the three hosts held at an entry that appends to it.
func holdAll(t *testing.T, c *sim.Cluster) {
	t.Helper()
	simtest.Do(t, c, c.Master(0), "SET", "a", "1")
	c.Plant("deadly", 0, 1, 2)
	if r := c.Call(c.Master(0), "APPEND", "a", "deadly"); r.Err == nil {
		t.Errorf("a command at which the node died was answered %q", r.Value)
	}
	supervised(t, c, "three holds", func() bool { return c.Held(0) && c.Held(1) && c.Held(2) })
	wantDeaths(t, c, 0)
	const wayOut = "CLUSTER RECOVER"
	told := false
	for host := range 3 {
		err := c.Call(host, "GET", "a").Err
		if err == nil {
			t.Errorf("host %d serves", host)
		}
		told = told || err != nil && strings.Contains(err.Error(), wayOut)
		groups := c.Call(host, "CLUSTER", "GROUPS").Value
		if !strings.Contains(groups.String(), wayOut) {
			t.Errorf("CLUSTER GROUPS on host %d: %v", host, groups)
		}
	}
	if !told {
		t.Error("the master does not tell its clients the way out")
	}
}

// wantDeaths checks how many processes die in the next 30 seconds, and that all are held then.
func wantDeaths(t *testing.T, c *sim.Cluster, want int) {
	t.Helper()
	deaths := 0
	sim.Until(30*time.Second, func() bool {
		n, err := c.Supervise()
		if err != nil {
			t.Fatal(err)
		}
		deaths += n
		return false
	})
	if deaths != want || !c.Held(0) || !c.Held(1) || !c.Held(2) {
		t.Fatalf("%d deaths, want %d; %s", deaths, want, c.Unsettled())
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
		giveUp(t, c, 0)
		supervised(t, c, "service", func() bool {
			return c.Master(0) >= 0 && c.Unsettled() == ""
		})
		if got := simtest.Do(t, c, c.Master(0), "GET", "before"); got != "1" {
			t.Errorf("what was acknowledged before is %q", got)
		}
	})
}

// A node becomes a member by the map while the leader is held. After the recovery it
// has the same keys as the others.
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
		supervised(t, c, "all are held", func() bool { return c.Held(2) && c.Held(3) })
		giveUp(t, c, 0)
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

// An entry ends only the replica's process; the master acknowledges it and then loses its disk. Who
// takes the master's place applies it, or, if that one dies at it too, the members wait until the
// operator has given one of them more memory.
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
				c.Kill(witness)
				for _, host := range []int{master, witness} {
					if err := c.Start(host); err != nil {
						t.Fatal(err)
					}
					time.Sleep(10 * time.Second) // it joins
				}
				if diesToo {
					supervised(t, c, "two holds", func() bool {
						return c.Held(master) && c.Held(replica)
					})
					addMemory(t, c, replica)
				}
				supervised(t, c, "service", func() bool { return c.Master(0) >= 0 })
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
	for name, way := range waysOut("second", "first") {
		t.Run(name, func(t *testing.T) {
			simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
				holdBoth(t, c, master, replica)
				way.act(t, c, master)
				supervised(t, c, "service", func() bool {
					return c.Master(0) >= 0 && c.Unsettled() == ""
				})
				if got := simtest.Do(t, c, c.Master(0), "GET", "b"); got != way.want {
					t.Errorf("the key is %q, want %q", got, way.want)
				}
			})
		})
	}
}
