package membership

import (
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/nemesis"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
)

// unconfirmed is in each refusal of a RESET that the cluster does not confirm.
const unconfirmed = "the removal of this node"

// RESET is refused without any effect where no leader could confirm it, and names the way out. It
// works when the others are back.
func TestRefusedResetChangesNothing(t *testing.T) {
	const master, replica = 0, 3
	for name, strike := range map[string]func(c *sim.Cluster) (down []int){
		"alone":               func(c *sim.Cluster) []int { return c.AllBut(master) },
		"without its replica": func(*sim.Cluster) []int { return []int{replica} },
		"without a majority of its group": func(c *sim.Cluster) []int {
			return []int{replica, c.WitnessOf(master, sim.GroupOf(c, master))}
		},
	} {
		t.Run(name, func(t *testing.T) {
			simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
				id, down := c.Node(master).Self(), strike(c)
				c.Kill(down...)
				time.Sleep(5 * time.Second) // they are missed
				simtest.Refused(t, c, master, "redoubt-cluster recover", "CLUSTER", "RESET", "HARD")
				simtest.Restart(t, c, down...)
				simtest.Settled(t, c)
				if m := c.Node(replica).Map(); m.Node(id) == nil || m.Node(id).Leaving ||
					m.Assigned() != sim.SlotCount {
					t.Fatalf("the node is listed as %+v, and %d slots are assigned", m.Node(id),
						m.Assigned())
				}
				simtest.Do(t, c, master, "CLUSTER", "RESET", "HARD")
				simtest.Together(t, c, 5, c.AllBut(master)...)
			})
		})
	}
}

// loseMajorityAndForget kills the master of a replica and the host of their group's witness, so
// that the group has lost its majority, and has the master forgotten, which cannot come to its end.
func loseMajorityAndForget(t *testing.T, c *sim.Cluster, replica int) {
	t.Helper()
	group := c.Node(replica).Map().GroupOf(c.Node(replica).Self())
	master, witness := c.HostOf(group.Leader), c.HostOf(group.Witness)
	c.Kill(witness, master)
	time.Sleep(5 * time.Second)
	for i := range c.Hosts {
		if i != master && i != witness && i != replica {
			if c.Call(i, "CLUSTER", "FORGET", string(group.Leader)).Err == nil {
				t.Error("the master is forgotten: the test shows nothing")
			}
			return
		}
	}
}

// A group has lost its majority, and its dead master is being forgotten. RESET of the replica,
// which may have the only copy of the keys, is refused, and the replica keeps them.
func TestRefusedResetKeepsTheKeys(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		const key, master, replica = "a", 2, 5
		simtest.Do(t, c, master, "SET", key, "1")
		simtest.Do(t, c, master, "WAIT", "1", "5000")
		loseMajorityAndForget(t, c, replica)
		simtest.Refused(t, c, replica, unconfirmed, "CLUSTER", "RESET")
		time.Sleep(5 * time.Second)
		simtest.TakeOver(t, c, replica)
		if got := simtest.Do(t, c, replica, "GET", key); got != "1" {
			t.Errorf("the key is %q", got)
		}
	}, "--cluster-require-full-coverage", "no")
}

// A group has lost its master and its witness, and the replica, which has the only copy of the
// keys, is told to replicate another master. That is refused as soon as the cluster knows that the
// others are dead. If it was told before, it still keeps its copy, also if somebody resets or
// forgets it. It can go back to the group, and take it over.
func TestReplicaOfTheDeadKeepsTheKeys(t *testing.T) {
	for _, known := range []bool{false, true} {
		simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
			const key, master, replica = "a", 2, 5
			simtest.Do(t, c, master, "SET", key, "1")
			simtest.Do(t, c, master, "WAIT", "1", "5000")
			group := c.Node(replica).Map().GroupOf(c.Node(replica).Self())
			witness := c.HostOf(group.Witness)
			other := 1 - witness%3 // the master of the group that loses no data member
			to := string(c.Node(other).Map().GroupOf(c.Node(other).Self()).Leader)
			c.Kill(witness, master)
			if known {
				if !sim.Until(10*time.Second, func() bool {
					return c.Node(replica).Map().Node(group.Leader).Failed
				}) {
					t.Fatal("the master is not marked as failed")
				}
				simtest.Refused(t, c, replica, "failed", "CLUSTER", "REPLICATE", to)
			} else {
				simtest.Do(t, c, replica, "CLUSTER", "REPLICATE", to)
				time.Sleep(5 * time.Second) // it has left its group, as far as the living know
				if r := c.Call(replica, "CLUSTER", "RESET"); r.Err == nil {
					t.Error("it is reset")
				}
				if r := c.Call(other, "CLUSTER", "FORGET", string(c.Node(replica).Self())); r.Err ==
					nil {
					t.Error("it is forgotten")
				}
				time.Sleep(5 * time.Second) // whoever wanted to remove its copy has had the time
				simtest.Do(t, c, replica, "CLUSTER", "REPLICATE", string(group.Leader))
			}
			simtest.TakeOver(t, c, replica)
			if got := simtest.Do(t, c, replica, "GET", key); got != "1" {
				t.Errorf("the key is %q", got)
			}
		}, "--cluster-require-full-coverage", "no")
	}
}

// A master is started on a full disk, so that its group waits for space. RESET is refused: nobody
// knows whether it has keys.
func TestResetOnAFullDisk(t *testing.T) {
	for _, hosts := range []int{1, 3} {
		simtest.Simulate(t, hosts, hosts, func(t *testing.T, c *sim.Cluster) {
			const key, slot = "a", 15495
			master := c.Master(slot)
			simtest.Do(t, c, master, "SET", key, "1")
			c.Kill(master)
			c.Hosts[master].Disk.SetFault(func(what, name string) error {
				if what == "open" && !strings.HasPrefix(name, "meta-") {
					return syscall.ENOSPC
				}
				return nil
			})
			if err := c.Start(master); err != nil {
				t.Fatal(err)
			}
			time.Sleep(5 * time.Second)
			simtest.Refused(t, c, master, unconfirmed, "CLUSTER", "RESET")
			c.Hosts[master].Disk.SetFault(nil)
			if !sim.Until(20*time.Second, func() bool { return c.Master(slot) >= 0 }) {
				t.Fatal("the slots have no master")
			}
			if got := simtest.Do(t, c, master, "GET", key); got != "1" {
				t.Errorf("the key is %q", got)
			}
		})
	}
}

// A master dies as its only replica is being reset. The replica is elected, and cannot leave with
// the keys. It does leave when the master is back, so its answer must not be a plain refusal.
func TestResetOfWhoIsElectedSaysThatItLeaves(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		master := (sim.MetaLeader(c) + 1) % 3
		reset, key := master+3, sim.KeyOf(c.FirstSlot(master))
		simtest.Do(t, c, master, "SET", key, "1")
		c.Kill(master)
		simtest.Refused(t, c, reset, "may still do it", "CLUSTER", "RESET")
		simtest.Restart(t, c, master)
		simtest.Together(t, c, 1, reset)
		if got := simtest.Do(t, c, master, "GET", key); got != "1" {
			t.Errorf("the key is %q", got)
		}
	})
}

// The client of a RESET that would be refused is killed, so that all calls to other nodes fail.
func TestResetThatIsCancelled(t *testing.T) {
	simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
		const master, reset, down = 0, 1, 2
		c.Kill(down)
		time.Sleep(3 * time.Second)
		go c.Call(reset, "CLUSTER", "RESET")
		time.Sleep(time.Second)
		simtest.Do(t, c, reset, "CLIENT", "KILL", "TYPE", "normal")
		time.Sleep(10 * time.Second)
		simtest.Do(t, c, master, "SET", "b", "1")
	})
}

// One of three nodes is forgotten and loses its vote in the metadata group. Just then another one
// is cut off, with or without that entry. It has one of the last two votes, so RESET is refused.
func TestResetOfOneOfTheLastTwoVoters(t *testing.T) {
	for name, knows := range map[string]bool{"it has the entry": true, "it lacks it": false} {
		t.Run(name, func(t *testing.T) {
			simtest.Simulate(t, 3, 3, func(t *testing.T, c *sim.Cluster) {
				leader := sim.MetaLeader(c)
				forgotten, reset := (leader+1)%3, (leader+2)%3
				simtest.Do(t, c, forgotten, "CLUSTER", "FLUSHSLOTS")
				simtest.Do(t, c, reset, "CLUSTER", "FLUSHSLOTS")
				c.Net.Delay(c.Name(leader), c.Name(reset), 50*time.Millisecond)
				c.Net.Delay(c.Name(reset), c.Name(leader), 50*time.Millisecond)
				go c.Call(leader, "CLUSTER", "FORGET", string(c.Node(forgotten).Self()))
				at := leader
				if knows {
					at = reset
				}
				simtest.Await(t, "two voters", func() bool {
					return len(c.Node(at).MetaVoters()) == 2
				})
				c.Isolate(reset)
				c.Kill(reset)
				simtest.Restart(t, c, reset)
				simtest.Refused(t, c, reset, unconfirmed, "CLUSTER", "RESET")
				c.Net.HealAll()
				simtest.Sees(t, c, leader, "later", leader)
			}, "--cluster-require-full-coverage", "no")
		})
	}
}

// An idle master has lost its replica's vote, and is down while its witness's node is reset. The
// witness has no write to keep, but the master cannot be elected without it.
func TestResetOfAWitnessWhoseMasterNeedsIt(t *testing.T) {
	const master, replica, key = 0, 4, "b"
	for name, loseReplica := range map[string]func(*testing.T, *sim.Cluster){
		"dead": func(t *testing.T, c *sim.Cluster) { simtest.KillUntilFailed(t, c, replica) },
		"forgotten": func(t *testing.T, c *sim.Cluster) {
			n, id, group := nemesis.NewNemesis(c, &nemesis.Schedule{}), c.Node(replica).Self(),
				sim.GroupOf(c, master)
			witness := c.WitnessOf(master, group)
			c.Net.Delay(c.Name(witness), c.Name(master), 100*time.Millisecond)
			n.Command(master, "CLUSTER", "FORGET", string(id))
			simtest.Await(t, "the replica is removed", func() bool {
				return !c.Counts(witness, group, id)
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			simtest.Simulate(t, 5, 4, func(t *testing.T, c *sim.Cluster) {
				witness := c.WitnessOf(master, sim.GroupOf(c, master))
				for range 70 { // enough for a new safe index
					simtest.Do(t, c, master, "SET", key, "1")
				}
				time.Sleep(3 * time.Second) // the witness learns that the replica has them all
				loseReplica(t, c)
				c.Kill(master)
				simtest.Refused(t, c, witness, unconfirmed, "CLUSTER", "RESET")
				simtest.Restart(t, c, master)
				if got := simtest.Do(t, c, c.MasterSoon(key), "GET", key); got != "1" {
					t.Errorf("the key is %q", got)
				}
				simtest.Await(t, "the witness leaves", func() bool {
					return len(c.Node(witness).Map().Nodes()) == 1
				})
			}, "--cluster-require-full-coverage", "no")
		})
	}
}

// A master without keys is reset while its replica is silent, but not marked as failed yet. It
// acknowledges a write while RESET waits for the replica's answer.
func TestResetOfAMasterThatGetsAKeyLate(t *testing.T) {
	simtest.Simulate(t, 4, 3, func(t *testing.T, c *sim.Cluster) {
		const key = "b"
		const master, replica = 0, 3
		c.Isolate(replica)
		var operator sync.WaitGroup
		defer operator.Wait()
		operator.Go(func() { simtest.Refused(t, c, master, unconfirmed, "CLUSTER", "RESET") })
		time.Sleep(5 * time.Second) // RESET still waits for the replica
		simtest.Do(t, c, master, "SET", key, "1")
		operator.Wait()
		if got := simtest.Do(t, c, master, "GET", key); got != "1" {
			t.Errorf("the key is %q", got)
		}
	}, "--cluster-node-timeout", "15000")
}

// A node with keys has joined, and is cut off before it gets an entry of the metadata log. If the
// only voter were reset now, that node could not change its map, and with keys it cannot be reset.
func TestResetBesideAJoinerWithSlots(t *testing.T) {
	simtest.Bare(t, 2, func(t *testing.T, c *sim.Cluster) {
		founder, joiner := c.ByID(0, 1)
		simtest.Do(t, c, founder, "CLUSTER", "ADDSLOTSRANGE", "0", "8000")
		simtest.Do(t, c, joiner, "CLUSTER", "ADDSLOTSRANGE", "8001", "16383")
		simtest.Do(t, c, joiner, "SET", "a", "1")
		c.MoveAway(20*time.Millisecond, joiner)
		go c.Call(joiner, "CLUSTER", "MEET", c.IP(founder), "7000")
		for end := time.Now().Add(time.Second); len(c.Node(joiner).Map().Nodes()) < 2; {
			if time.Sleep(time.Millisecond); time.Now().After(end) {
				t.Fatal("it has not joined")
			}
		}
		c.Isolate(joiner)
		time.Sleep(10 * time.Second) // the meeting is over
		simtest.Refused(t, c, founder, unconfirmed, "CLUSTER", "RESET")
		c.Net.HealAll()
		simtest.Await(t, "the joiner can change its map", func() bool {
			return c.Call(joiner, "CLUSTER", "BUMPEPOCH").Err == nil
		})
	}, "--cluster-require-full-coverage", "no")
}

// formOneShard joins bare nodes into a cluster in which one master, with one replica, has all
// slots. The other nodes stay empty masters.
func formOneShard(t *testing.T, c *sim.Cluster, master, replica int) {
	t.Helper()
	simtest.Do(t, c, master, "CLUSTER", "ADDSLOTSRANGE", "0", "16383")
	for _, h := range c.AllBut(master) {
		simtest.Meet(t, c, h, master)
	}
	simtest.Together(t, c, len(c.Hosts), c.AllBut()...)
	simtest.Do(t, c, replica, "CLUSTER", "REPLICATE", string(c.Node(master).Self()))
	simtest.Settled(t, c)
}

// A master has released all its slots for a migration when it dies, and so does the target. Its
// replica is reset just then, and elected. All gates are shut already, but the slots have keys.
func TestResetWhileAllSlotsAreReleased(t *testing.T) {
	simtest.Bare(t, 6, func(t *testing.T, c *sim.Cluster) {
		const master, replica = 0, 1
		formOneShard(t, c, master, replica)
		simtest.Do(t, c, master, "SET", sim.KeyOf(0), "kept")
		target := c.AllBut(master, replica, c.WitnessOf(master, sim.GroupOf(c, master)))[0]
		c.Net.Delay(c.Name(target), c.Name(master), 200*time.Millisecond)
		simtest.Do(t, c, target, "CLUSTER", "MIGRATION", "IMPORT", "0", "16383")
		simtest.Await(t, "the release", func() bool { return !c.Node(master).Serves(0) })
		c.Kill(master, target)
		if err := c.Call(replica, "CLUSTER", "RESET").Err; err == nil {
			t.Error("the last live copy was reset")
		}
		c.Net.Delay(c.Name(target), c.Name(master), 0)
		simtest.Restart(t, c, master, target)
		time.Sleep(10 * time.Second) // time to delete the key
		if simtest.Do(t, c, master, "DBSIZE") == "0" && simtest.Do(t, c, target, "DBSIZE") == "0" {
			t.Fatal("the key was deleted")
		}
		simtest.MustKeep(t, c, 0)
	})
}

// A replica is sent to another master and then reset, while its former group cannot remove it yet:
// the witness has just gone down. The former master loses its disk while RESET waits. The replica
// has the only copy now, and with the witness it is a majority.
func TestResetOfAMovedReplicaWhoseMasterDies(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		time.Sleep(5 * time.Second) // until the votes are spread
		voters := c.Node(0).MetaVoters()
		votes := func(h *sim.Host) bool { return slices.Contains(voters, h.Node.Self()) }
		// The metadata group has to do without the master, the replica and the witness.
		master := slices.IndexFunc(c.Hosts, func(h *sim.Host) bool { return !votes(h) })
		replica := (master + 3) % 6
		if master > replica {
			simtest.Do(t, c, master, "CLUSTER", "FAILOVER")
			time.Sleep(time.Second) // until all know the new master
		}
		key := sim.KeyOf(c.FirstSlot(master))
		witness := c.WitnessOf(master, c.Node(master).Map().GroupOf(c.Node(master).Self()).ID)
		other := c.Node(3 - master%3 - witness%3).Self() // the master of the third group
		simtest.Do(t, c, master, "SET", key, "1")
		simtest.Do(t, c, master, "WAIT", "1", "5000")
		c.Stop(witness)
		simtest.Do(t, c, replica, "CLUSTER", "REPLICATE", string(other))
		var reset sync.WaitGroup
		reset.Go(func() {
			simtest.Refused(t, c, replica, unconfirmed, "CLUSTER", "RESET")
		})
		time.Sleep(100 * time.Millisecond) // RESET has passed its first check for the only copy
		c.Kill(master)
		c.Wipe(master, false)
		reset.Wait()
		simtest.Restart(t, c, witness, master)
		simtest.Await(t, "the key is served again", func() bool {
			return c.Call(master, "GET", key).Value.String() == "1"
		})
	})
}
