package membership

import (
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/nemesis"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/slotmap"
)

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
		simtest.Refused(t, c, replica, "keys", "CLUSTER", "RESET")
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
// forgets it. TAKEOVER tells it the way back to the group, and works there.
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
				simtest.Refused(t, c, replica, "REPLICATE "+string(group.Leader), "CLUSTER",
					"FAILOVER", "TAKEOVER")
				simtest.Do(t, c, replica, "CLUSTER", "REPLICATE", string(group.Leader))
			}
			simtest.TakeOver(t, c, replica)
			if got := simtest.Do(t, c, replica, "GET", key); got != "1" {
				t.Errorf("the key is %q", got)
			}
		}, "--cluster-require-full-coverage", "no")
	}
}

// The same without keys, where the replica's node is also the witness of another group, and has the
// only copy of a write that the member lacks which is left there.
func TestRefusedResetKeepsTheWitness(t *testing.T) {
	simtest.Simulate(t, 8, 4, func(t *testing.T, c *sim.Cluster) {
		m := c.Node(0).Map()
		other := m.Groups()[0]
		witness, slot := c.HostOf(other.Witness), m.Ranges(other.ID)[0].Start
		if own := m.GroupOf(other.Witness); own.Leader == other.Witness { // it shall be a replica
			next := own.Members[0]
			if next == own.Leader {
				next = own.Members[1]
			}
			simtest.Do(t, c, c.HostOf(next), "CLUSTER", "FAILOVER")
			if !sim.Until(10*time.Second, func() bool {
				return c.Node(witness).Map().Group(own.ID).Leader == next
			}) {
				t.Fatal("the master is not replaced")
			}
		}
		key := "0"
		for i := 0; slotmap.KeySlot([]byte(key)) != slot; i++ {
			key = strconv.Itoa(i)
		}
		simtest.Do(t, c, c.Master(slot), "SET", key, "1")
		simtest.Do(t, c, c.Master(slot), "WAIT", "1", "5000")
		members := []int{c.HostOf(other.Members[0]), c.HostOf(other.Members[1])}
		loseMajorityAndForget(t, c, witness)
		away := members[0]
		if c.Node(away) != nil && c.Node(members[1]) == nil || away == c.Master(slot) {
			away = members[1]
		}
		c.Kill(away)
		if !sim.Until(10*time.Second, func() bool { return c.Master(slot) >= 0 }) {
			t.Fatal("the other group has no master")
		}
		master := c.Master(slot)
		simtest.Do(t, c, master, "SET", key, "2")
		c.Kill(master)
		c.Wipe(master, false)
		time.Sleep(5 * time.Second)
		if c.Call(witness, "CLUSTER", "RESET").Err == nil {
			t.Error("the node is reset")
		}
		time.Sleep(5 * time.Second)
		if err := c.Start(away); err != nil {
			t.Fatal(err)
		}
		if !sim.Until(20*time.Second, func() bool { return c.Master(slot) == away }) {
			t.Fatal("the other group has no master")
		}
		if got := simtest.Do(t, c, away, "GET", key); got != "2" {
			t.Errorf("the key is %q", got)
		}
	}, "--cluster-require-full-coverage", "no")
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
			simtest.Refused(t, c, master, "disk", "CLUSTER", "RESET")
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

// A master without keys is reset while the metadata group has no majority. That is refused, as
// another group needs its vote. When all nodes are back its slots can be given to somebody again.
func TestRefusedResetFreesTheSlots(t *testing.T) {
	simtest.Simulate(t, 4, 3, func(t *testing.T, c *sim.Cluster) {
		m := c.Node(0).Map()
		group := m.GroupOf(c.Node(3).Self()) // the only one with a replica
		host := c.HostOf(group.Witness)
		slots := m.Ranges(m.GroupOf(group.Witness).ID)
		others := slices.DeleteFunc(c.MetaVoters(), func(i int) bool { return i == host })
		if len(others) != 2 || !slices.ContainsFunc(others, func(i int) bool {
			return !slices.Contains(group.Members, c.Node(i).Self())
		}) {
			t.Fatalf("beside host %d vote %v: the test shows nothing", host, others)
		}
		c.Kill(others...)
		time.Sleep(3 * time.Second)
		simtest.Refused(t, c, host, "vote", "CLUSTER", "RESET")
		for _, i := range others {
			if err := c.Start(i); err != nil {
				t.Fatal(err)
			}
		}
		if !sim.Until(30*time.Second, func() bool {
			return c.Node(host).Map().Owner(slots[0].Start) == ""
		}) {
			t.Fatalf("slots %v are neither served nor free", slots)
		}
		simtest.Do(t, c, host, "CLUSTER", "ADDSLOTSRANGE", strconv.Itoa(int(slots[0].Start)),
			strconv.Itoa(int(slots[0].End)))
		if !sim.Until(30*time.Second, func() bool { return c.Master(slots[0].Start) == host }) {
			t.Errorf("slots %v have no master", slots)
		}
	}, "--cluster-require-full-coverage", "no")
}

// witnessApart finds the witness of the only group with a replica, which is on the node of a lone
// master, and the metadata leader. It restarts leaders until one has no part in that group.
func witnessApart(t *testing.T, c *sim.Cluster) (witness, leader int, group *slotmap.Group) {
	t.Helper()
	for range 60 { // most elections have a winner with a part in it
		leader = sim.MetaLeader(c)
		m := c.Node(leader).Map()
		group = m.Groups()[slices.IndexFunc(m.Groups(), func(g *slotmap.Group) bool {
			return len(g.Members) == 2
		})]
		witness = c.HostOf(group.Witness)
		if witness != leader && !slices.Contains(group.Members, c.Node(leader).Self()) {
			return witness, leader, group
		}
		c.Kill(leader)
		time.Sleep(3 * time.Second) // somebody else is elected
		simtest.Start(t, c, leader)
	}
	t.Fatal("the metadata leader always has a part in the group")
	return
}

// A master without keys is reset, and refused, since another group needs its vote. What it had sent
// to have its slots taken away hangs in a connection that was closed since, and arrives when it has
// been given them again, and has keys there.
func TestRefusedResetTakesNoSlotsLater(t *testing.T) {
	simtest.Simulate(t, 5, 4, func(t *testing.T, c *sim.Cluster) {
		const late = 15 * time.Second
		host, leader, group := witnessApart(t, c)
		slots := c.Node(host).Map().Ranges(sim.GroupOf(c, host))[0]
		c.Kill(c.HostOf(group.Members[0]))
		time.Sleep(3 * time.Second) // the other one leads, with the witness
		var shut atomic.Int64
		looking := func(of int, entry []byte) bool {
			h, err := fsm.DecodeHeader(entry)
			if err == nil && h.Kind == fsm.KindGates && of == host && shut.Add(1) == 2 {
				c.Net.Delay(c.Name(host), c.Name(leader), late) // before the map is asked to follow
			}
			return false
		}
		c.Applying.Store(&looking)
		simtest.Refused(t, c, host, "vote", "CLUSTER", "RESET")
		c.Applying.Store(nil)
		began := time.Now()
		c.Net.Delay(c.Name(host), c.Name(leader), time.Millisecond)
		if shut.Load() < 2 {
			t.Fatal("the slots were not shut twice: the test shows nothing")
		}
		if !sim.Until(late/3, func() bool { return c.Node(host).Map().Owner(slots.Start) == "" }) {
			t.Fatal("the slots are not free")
		}
		simtest.Do(t, c, host, "CLUSTER", "ADDSLOTSRANGE", strconv.Itoa(int(slots.Start)),
			strconv.Itoa(int(slots.End)))
		simtest.Do(t, c, host, "SET", sim.KeyOf(slots.Start), "1")
		t.Logf("there is a key %v after the refusal", time.Since(began))
		time.Sleep(late) // the change arrives
		if r := c.Call(host, "GET", sim.KeyOf(slots.Start)); r.Value.String() != "1" {
			t.Errorf("the key is %q %v", r.Value, r.Err)
		}
	}, "--cluster-require-full-coverage", "no")
}

// A master dies for good, and one of its two replicas is elected while it is being reset.
func TestResetOfWhoIsElectedMeanwhile(t *testing.T) {
	simtest.Simulate(t, 6, 2, func(t *testing.T, c *sim.Cluster) {
		const master, reset, stays = 0, 2, 4
		n := nemesis.NewNemesis(c, &nemesis.Schedule{})
		n.Delay(n.Hosts(), n.Hosts(), 20*time.Millisecond)
		c.Net.CutBoth(c.Name(master), c.Name(stays)) // with the shorter log it cannot win
		simtest.Do(t, c, master, "SET", "b", "1")    // slot 3300
		c.Kill(master)
		simtest.Refused(t, c, reset, "this node's vote", "CLUSTER", "RESET")
		time.Sleep(time.Minute) // the node may leave by itself
		if m := c.Master(3300); m < 0 || simtest.Do(t, c, m, "GET", "b") != "1" {
			t.Error("the key is not served")
		}
	}, "--cluster-node-timeout", "15000")
}

// A master dies as its only replica is being reset. The replica is elected, and cannot leave with
// the keys. It does leave when the master is back, so its answer must not be a plain refusal.
func TestResetOfWhoIsElectedSaysThatItLeaves(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		master := (sim.MetaLeader(c) + 1) % 3
		reset, key := master+3, sim.KeyOf(c.FirstSlot(master))
		simtest.Do(t, c, master, "SET", key, "1")
		c.Kill(master)
		for range 2 { // the second time it is the master from the start
			simtest.Refused(t, c, reset, "it leaves the cluster as soon as", "CLUSTER", "RESET")
		}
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

// One of three voters of the metadata group is dead, and another is to leave, by FORGET or by its
// own RESET. The leader takes the dead node's vote first. Just then the other is restarted, cut
// off, with a saved map from before: only its log says that it leaves.
func TestResetOfAVoterWhoseLogSaysItLeaves(t *testing.T) {
	simtest.NotedOrNot(t, resetOfALeavingVoter)
}

func resetOfALeavingVoter(t *testing.T, noted bool) {
	for _, first := range []string{"FORGET", "RESET"} {
		t.Run(first, func(t *testing.T) {
			simtest.Simulate(t, 3, 3, func(t *testing.T, c *sim.Cluster) {
				leader := sim.MetaLeader(c)
				dead, reset := (leader+1)%3, (leader+2)%3
				id := c.Node(reset).Self()
				simtest.Do(t, c, reset, "CLUSTER", "FLUSHSLOTS")
				c.Kill(dead)
				time.Sleep(5 * time.Second) // it is marked as failed
				putBack := simtest.BackUpConfig(t, c, reset)
				c.Net.Delay(c.Name(leader), c.Name(reset), 100*time.Millisecond)
				if first == "FORGET" {
					go c.Call(leader, "CLUSTER", "FORGET", string(id))
				} else {
					go c.Call(reset, "CLUSTER", "RESET")
				}
				simtest.Await(t, "two voters", func() bool {
					return len(c.Node(leader).MetaVoters()) == 2 &&
						(!noted || c.Node(reset).Map().Node(id).Leaving)
				})
				c.Isolate(reset)
				c.Kill(reset)
				if !noted {
					simtest.LoseAppliedVersion(t, c, reset)
				}
				putBack()
				simtest.Restart(t, c, reset)
				if c.Node(reset).Map().Node(id).Leaving != noted ||
					!slices.Contains(c.Node(leader).MetaVoters(), id) {
					t.Fatal("its map is not the intended one, or it has no vote: " +
						"the test shows nothing")
				}
				simtest.Refused(t, c, reset, "this node's vote", "CLUSTER", "RESET")
				c.Net.HealAll()
				simtest.Sees(t, c, leader, "later", leader)
			}, "--cluster-require-full-coverage", "no")
		})
	}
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
				simtest.Refused(t, c, reset, "this node's vote", "CLUSTER", "RESET")
				c.Net.HealAll()
				simtest.Sees(t, c, leader, "later", leader)
			}, "--cluster-require-full-coverage", "no")
		})
	}
}

// A replica is down while all other nodes are reset, its master first. The witness is refused, and
// cannot forget the replica, the only node that stays. It names a way out, which works.
func TestResetOfAllButADeadReplica(t *testing.T) {
	simtest.Simulate(t, 4, 3, func(t *testing.T, c *sim.Cluster) {
		const master, replica = 0, 3
		masterID, replicaID := string(c.Node(master).Self()), string(c.Node(replica).Self())
		witness := c.WitnessOf(master, sim.GroupOf(c, master))
		simtest.KillUntilFailed(t, c, replica)
		simtest.Do(t, c, master, "FLUSHALL")
		simtest.Do(t, c, master, "CLUSTER", "RESET")
		simtest.Refused(t, c, witness, "this node's vote", "CLUSTER", "RESET")
		simtest.Refused(t, c, 3-witness, "this node's vote", "CLUSTER", "RESET")
		simtest.Refused(t, c, witness, "start it", "CLUSTER", "FORGET", replicaID)
		if nodes := simtest.Do(t, c, witness, "CLUSTER", "NODES"); strings.Contains(nodes,
			masterID) {
			t.Errorf("the master that has left is named:\n%s", nodes)
		}
		simtest.Restart(t, c, replica)
		for i := range c.Hosts {
			simtest.Await(t, "the node is alone", func() bool {
				return len(c.Node(i).Map().Nodes()) == 1
			})
		}
		simtest.Do(t, c, replica, "CLUSTER", "RESET")
	})
}

// The metadata leader dies, and the other two voters are reset. With a long node time-out they have
// elected nobody by the time that RESET stops waiting.
func TestResetDuringAMetadataElection(t *testing.T) {
	simtest.Simulate(t, 3, 3, func(t *testing.T, c *sim.Cluster) {
		leader := sim.MetaLeader(c)
		for _, h := range c.AllBut(leader) {
			simtest.Do(t, c, h, "CLUSTER", "FLUSHSLOTS")
		}
		c.Kill(leader)
		for _, h := range c.AllBut(leader) {
			simtest.Refused(t, c, h, "send RESET again", "CLUSTER", "RESET")
		}
		if err := c.Start(leader); err != nil {
			t.Fatal(err)
		}
		if !sim.Until(time.Minute, func() bool { return c.Node(leader).MetaLeader() != "" }) {
			t.Fatal("the metadata group has no leader")
		}
		for _, h := range c.AllBut(leader) {
			simtest.Do(t, c, h, "CLUSTER", "RESET")
		}
		simtest.Do(t, c, leader, "CLUSTER", "BUMPEPOCH")
	}, "--cluster-node-timeout", "30000")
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
				simtest.Refused(t, c, witness, "this node's vote", "CLUSTER", "RESET")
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

// masterWithoutMetaVote returns the members of the first group of four hosts with three masters.
// The master has no vote in the metadata group: RESET of a voter would be refused anyway.
func masterWithoutMetaVote(t *testing.T, c *sim.Cluster) (master, replica int) {
	t.Helper()
	time.Sleep(5 * time.Second) // until only one of the two votes
	if !slices.Contains(c.Node(0).MetaVoters(), c.Node(0).Self()) {
		return 0, 3
	}
	simtest.Do(t, c, 3, "CLUSTER", "FAILOVER")
	time.Sleep(time.Second) // until all know the new master
	return 3, 0
}

// A master without keys is reset while its replica is silent, but not marked as failed yet. It
// acknowledges a write while RESET waits for the replica's answer.
func TestResetOfAMasterThatGetsAKeyLate(t *testing.T) {
	simtest.Simulate(t, 4, 3, func(t *testing.T, c *sim.Cluster) {
		const key = "b"
		master, replica := masterWithoutMetaVote(t, c)
		c.Isolate(replica)
		var operator sync.WaitGroup
		defer operator.Wait()
		operator.Go(func() { simtest.Refused(t, c, master, "keys", "CLUSTER", "RESET") })
		time.Sleep(5 * time.Second) // RESET still waits for the replica
		simtest.Do(t, c, master, "SET", key, "1")
		operator.Wait()
		if got := simtest.Do(t, c, master, "GET", key); got != "1" {
			t.Errorf("the key is %q", got)
		}
	}, "--cluster-node-timeout", "15000")
}

// A replica without keys is reset just after its master has died, and is elected meanwhile. It may
// acknowledge a write at any moment, so it stays until it can give up the slots.
func TestResetOfAMasterThatStillServes(t *testing.T) {
	simtest.Simulate(t, 4, 3, func(t *testing.T, c *sim.Cluster) {
		reset, dead := masterWithoutMetaVote(t, c)
		simtest.Do(t, c, dead, "CLUSTER", "FAILOVER")
		time.Sleep(time.Second) // until all know the new master
		c.Kill(dead)
		simtest.Refused(t, c, reset, "this node's vote", "CLUSTER", "RESET")
		time.Sleep(30 * time.Second) // until the dead node is marked as failed
		simtest.Do(t, c, reset, "CLUSTER", "RESET")
		simtest.Await(t, "the slots are free", func() bool {
			return c.Node(1).Map().Owner(0) == ""
		})
	}, "--cluster-node-timeout", "15000")
}

// In a cluster of two the replica is reset while its master is down. The master comes back for a
// moment, too short for an election. It still needs the replica's vote afterwards.
func TestResetWhileTheMasterIsBackForAMoment(t *testing.T) {
	for at := 3 * time.Second; at < 5*time.Second; at += 100 * time.Millisecond {
		simtest.Simulate(t, 2, 1, func(t *testing.T, c *sim.Cluster) {
			simtest.Do(t, c, 0, "SET", "a", "1")
			time.Sleep(time.Second)
			c.Kill(0)
			time.Sleep(2 * time.Second)
			answer := make(chan error, 1)
			go func() { answer <- c.Call(1, "CLUSTER", "RESET").Err }()
			time.Sleep(at)
			simtest.Restart(t, c, 0)
			time.Sleep(400 * time.Millisecond)
			c.Kill(0)
			err := <-answer
			simtest.Restart(t, c, 0)
			// The replica may have been elected, and be about to lose its office: then it
			// redirects.
			served := func() bool {
				return c.Call(c.MasterSoon("a"), "GET", "a").Value.String() == "1"
			}
			if !sim.Until(20*time.Second, served) {
				t.Errorf("back %v after RESET, which answered %v: the group has no master", at, err)
			}
		})
	}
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
		simtest.Refused(t, c, founder, "without this one's vote", "CLUSTER", "RESET")
		c.Net.HealAll()
		simtest.Await(t, "the joiner can change its map", func() bool {
			return c.Call(joiner, "CLUSTER", "BUMPEPOCH").Err == nil
		})
	}, "--cluster-require-full-coverage", "no")
}

// A master without keys is reset while its only replica has no vote yet, and is not marked as
// failed. That replica can never be elected, so the slots must not stay with its group.
func TestResetBesideAReplicaWithoutAVote(t *testing.T) {
	simtest.Simulate(t, 4, 4, func(t *testing.T, c *sim.Cluster) {
		leader := sim.MetaLeader(c)
		master, replica := (leader+1)%4, (leader+2)%4
		slot, id := c.FirstSlot(master), string(c.Node(master).Self())
		simtest.Do(t, c, replica, "CLUSTER", "FLUSHSLOTS")
		c.Net.CutBoth(c.Name(master), c.Name(replica))
		simtest.Do(t, c, replica, "CLUSTER", "REPLICATE", id)
		time.Sleep(time.Second)
		simtest.Do(t, c, master, "CLUSTER", "RESET")
		c.Net.HealAll()
		simtest.Await(t, "the slots become unassigned", func() bool {
			return c.Node(leader).Map().Owner(slot) == ""
		})
		simtest.Do(t, c, leader, "CLUSTER", "ADDSLOTS", strconv.Itoa(int(slot)))
		simtest.Do(t, c, leader, "SET", sim.KeyOf(slot), "1")
		simtest.Do(t, c, leader, "CLUSTER", "FORGET", id)
		simtest.Await(t, "the replica names the way out", func() bool {
			return strings.Contains(c.Info(replica, "raft_pending", "INFO"),
				"REPLICATE another master")
		})
		simtest.Do(t, c, replica, "CLUSTER", "REPLICATE", string(c.Node(leader).Self()))
		simtest.Await(t, "the replica follows its new master", func() bool {
			return !c.Node(replica).Leaderless()
		})
	}, "--cluster-require-full-coverage", "no")
}

// A master without keys is cut off, and its group is taken over. It is reset, and the cut heals
// while it asks to unassign the slots that it has shut in the old generation's log.
func TestResetOfAMasterThatWasTakenOver(t *testing.T) {
	for _, late := range []time.Duration{200, 500, 800} {
		simtest.Simulate(t, 4, 4, func(t *testing.T, c *sim.Cluster) {
			leader := sim.MetaLeader(c)
			master, replica := (leader+1)%4, (leader+2)%4
			key := sim.KeyOf(c.FirstSlot(master))
			simtest.Do(t, c, replica, "CLUSTER", "FLUSHSLOTS")
			c.Net.CutBoth(c.Name(master), c.Name(replica))
			simtest.Do(t, c, replica, "CLUSTER", "REPLICATE", string(c.Node(master).Self()))
			time.Sleep(time.Second) // until the map has moved the replica
			c.Isolate(master)
			simtest.TakeOver(t, c, replica)
			simtest.Do(t, c, replica, "SET", key, "acknowledged")
			time.Sleep(3 * time.Second) // until the old master knows that it is alone
			var reset sync.WaitGroup
			reset.Go(func() { c.Call(master, "CLUSTER", "RESET") })
			// it has waited for its removal in vain
			time.Sleep(3*time.Second + late*time.Millisecond)
			c.Net.HealAll()
			reset.Wait()
			time.Sleep(5 * time.Second) // time to delete the key
			if n := simtest.Do(t, c, replica, "DBSIZE"); n != "1" {
				t.Errorf("the new master has %s keys", n)
			}
			if got := simtest.Do(t, c, replica, "GET", key); got != "acknowledged" {
				t.Errorf("the key is %q", got)
			}
		}, "--cluster-require-full-coverage", "no")
	}
}

// A master without keys is reset while its replica is down, and unassigns its slots. The replica
// comes back just then, gets another slot, and is elected. The master has not shut that slot.
func TestResetWhileTheReplicaGetsASlot(t *testing.T) {
	simtest.Simulate(t, 5, 4, func(t *testing.T, c *sim.Cluster) {
		const master, replica = 0, 4
		witness, leader, group := witnessApart(t, c)
		if c.HostOf(group.Leader) != master {
			simtest.HandOver(t, c, master)
		}
		slot := c.FirstSlot(leader)
		number := strconv.Itoa(int(slot))
		simtest.Do(t, c, leader, "CLUSTER", "DELSLOTS", number)
		c.Isolate(replica)
		time.Sleep(2 * time.Second) // until the replica is marked as failed
		var reset sync.WaitGroup
		defer reset.Wait()
		reset.Go(func() { c.Call(master, "CLUSTER", "RESET") })
		time.Sleep(2700 * time.Millisecond) // almost as long as RESET waits for its removal
		c.Net.Delay(c.Name(master), c.Name(leader), 450*time.Millisecond)
		time.Sleep(400 * time.Millisecond) // it has waited for its removal, and has shut its slots
		for _, h := range c.AllBut(master, replica) {
			c.Net.HealBoth(c.Name(h), c.Name(replica))
		}
		c.Net.CutBoth(c.Name(master), c.Name(witness))
		simtest.Do(t, c, replica, "CLUSTER", "ADDSLOTS", number)
		c.Net.Delay(c.Name(master), c.Name(leader), 0)
		c.Net.Partition(c.Names([]int{replica, witness}), c.Names(c.AllBut(replica, witness)))
		simtest.Await(t, "the replica serves", func() bool { return c.Node(replica).Serves(slot) })
		simtest.Do(t, c, replica, "SET", sim.KeyOf(slot), "acknowledged")
		reset.Wait()
		c.Net.HealAll()
		time.Sleep(10 * time.Second) // time to delete the key
		if n := simtest.Do(t, c, replica, "DBSIZE"); n != "1" {
			t.Errorf("the new master has %s keys", n)
		}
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

// The machines of a master and its replica are switched off. The witness's node, an empty master,
// is sent REPLICATE, and RESET while that waits for the silent master. It still leads its former
// group then, whose gates say nothing about the slots of the new one.
func TestResetRightAfterReplicate(t *testing.T) {
	simtest.Bare(t, 6, func(t *testing.T, c *sim.Cluster) {
		const master, replica = 0, 1
		formOneShard(t, c, master, replica)
		ids := []slotmap.NodeID{c.Node(master).Self(), c.Node(replica).Self()}
		simtest.Do(t, c, master, "SET", "a", "1")
		group := sim.GroupOf(c, master)
		witness := c.WitnessOf(master, group)
		c.SilenceDeadHosts()
		c.Kill(master, replica)
		simtest.AwaitFailed(t, c, ids...)
		time.Sleep(time.Minute) // other votes have replaced the lost ones
		var replicate sync.WaitGroup
		replicate.Go(func() { c.Call(witness, "CLUSTER", "REPLICATE", string(ids[0])) })
		simtest.Await(t, "the move", func() bool { return sim.GroupOf(c, witness) == group })
		c.Call(witness, "CLUSTER", "RESET")
		replicate.Wait()
		simtest.Restart(t, c, master, replica)
		time.Sleep(time.Minute) // time to delete the key
		if n := simtest.Do(t, c, master, "DBSIZE"); n != "1" {
			t.Errorf("the master has %s keys", n)
		}
	}, "--cluster-node-timeout", "15000")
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

// A master without keys is reset while its replica has no vote yet, so it shuts its slots. One of
// them is in a migration, and cannot be given back. The replica gets its vote and is elected. The
// map has to show that, or the migration never ends, and no slot of the group is served again.
func TestResetOfASourceWhoseReplicaIsElected(t *testing.T) {
	simtest.Simulate(t, 4, 4, func(t *testing.T, c *sim.Cluster) {
		leader := sim.MetaLeader(c)
		source, replica, target := (leader+1)%4, (leader+2)%4, (leader+3)%4
		slot := c.FirstSlot(source)
		moving, other := strconv.Itoa(int(slot)), strconv.Itoa(int(slot)+1)
		simtest.Do(t, c, replica, "CLUSTER", "FLUSHSLOTS")
		c.Net.Delay(c.Name(replica), c.Name(leader), time.Millisecond) // a change has to take time
		c.Net.CutBoth(c.Name(source), c.Name(target))
		c.Net.CutBoth(c.Name(source), c.Name(replica))
		simtest.Do(t, c, target, "CLUSTER", "MIGRATION", "IMPORT", moving, moving)
		simtest.Do(t, c, replica, "CLUSTER", "REPLICATE", string(c.Node(source).Self()))
		var reset sync.WaitGroup
		defer reset.Wait()
		reset.Go(func() { c.Call(source, "CLUSTER", "RESET") })
		time.Sleep(100 * time.Millisecond) // RESET has shut the slots
		c.Net.HealBoth(c.Name(source), c.Name(replica))
		simtest.Await(t, "the replica is elected", func() bool {
			return len(c.Node(replica).Leaderships()) > 0
		})
		c.Net.HealBoth(c.Name(source), c.Name(target))
		simtest.Await(t, "the migration ends", func() bool { return c.Master(slot) == target })
		simtest.Await(t, "the other slots become unassigned", func() bool {
			return c.Node(target).Map().Owner(slot+1) == ""
		})
		simtest.Do(t, c, target, "CLUSTER", "ADDSLOTS", other)
	}, "--cluster-require-full-coverage", "no")
}

// A group of two has no leader, as the master's disk hangs, so RESET of the replica is refused. It
// still is if a new cluster-node-timeout restarts the replica's member at any moment of the RESET,
// even if the member cannot be opened again.
func TestResetWhileTheMembersAreRestarted(t *testing.T) {
	for at := time.Duration(0); at < 6*time.Second; at += 500 * time.Millisecond {
		for _, opening := range []error{nil, syscall.ENOSPC} {
			simtest.Simulate(t, 2, 1, func(t *testing.T, c *sim.Cluster) {
				resetDuringRestart(t, c, at, opening)
			})
		}
	}
}

func resetDuringRestart(t *testing.T, c *sim.Cluster, at time.Duration, opening error) {
	const master, replica = 0, 1
	mended := make(chan struct{})
	c.Hosts[master].Disk.SetFault(func(string, string) error { <-mended; return nil })
	c.Isolate(master)
	time.Sleep(3 * time.Second) // the master steps down
	c.Net.HealAll()
	time.Sleep(3 * time.Second) // it answers again, but cannot store a vote
	c.Hosts[replica].Disk.SetFault(func(what, name string) error {
		if what == "open" && strings.HasPrefix(name, "group-") {
			return opening
		}
		return nil
	})
	answer := make(chan error, 1)
	go func() { answer <- c.Call(replica, "CLUSTER", "RESET").Err }()
	time.Sleep(at)
	simtest.Do(t, c, replica, "CONFIG", "SET", "cluster-node-timeout", "1200")
	err := <-answer
	close(mended)
	c.Hosts[replica].Disk.SetFault(nil)
	if err == nil {
		t.Fatalf("with a restart after %v, and %v at the opening, RESET answers OK", at, opening)
	}
	simtest.Await(t, "the group has a master again", func() bool { return c.Master(0) >= 0 })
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
			simtest.Refused(t, c, replica, "all of this one's keys", "CLUSTER", "RESET")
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

// The replica in a cluster of two is reset behind a cut link, which heals at any moment of the
// RESET. So the master may be silent about the vote, and then confirm that it has the keys.
func TestResetBehindALinkThatHeals(t *testing.T) {
	for at, late := time.Duration(0), false; !late && !t.Failed(); at += 250 * time.Millisecond {
		simtest.Simulate(t, 2, 1, func(t *testing.T, c *sim.Cluster) {
			replica := 1
			if sim.MetaLeader(c) == replica { // its RESET would be refused anyway
				simtest.Do(t, c, replica, "CLUSTER", "FAILOVER")
				replica = 0
			}
			simtest.Do(t, c, 1-replica, "SET", "a", "1")
			time.Sleep(time.Second) // the replica has applied it
			c.Isolate(replica)
			time.Sleep(2 * time.Second) // the master has stepped down
			answer := make(chan error, 1)
			go func() { answer <- c.Call(replica, "CLUSTER", "RESET").Err }()
			time.Sleep(at)
			late = len(answer) > 0
			c.Net.HealAll()
			err := <-answer
			served := func() bool {
				return c.Call(c.MasterSoon("a"), "GET", "a").Value.String() == "1"
			}
			if !sim.Until(20*time.Second, served) {
				t.Errorf("up %v after RESET, which answered %v: the group has no master", at, err)
			}
		})
	}
}

// The metadata leader is cut off as it gives the third vote. Only its own log has that entry, so
// the others still count its vote as one of two.
func TestResetOfALeaderWhoseThirdVoterIsNotCommitted(t *testing.T) {
	simtest.Bare(t, 3, func(t *testing.T, c *sim.Cluster) {
		const leader, second, third = 0, 1, 2
		// so that the others join it
		simtest.Do(t, c, leader, "CLUSTER", "ADDSLOTSRANGE", "0", "16383")
		simtest.Meet(t, c, second, leader)
		simtest.Together(t, c, 2, leader, second)
		for _, h := range c.AllBut(leader) { // so that the cut comes before the entry
			c.Net.Delay(c.Name(leader), c.Name(h), 10*time.Millisecond)
		}
		var meeting sync.WaitGroup
		meeting.Go(func() {
			c.Call(third, "CLUSTER", "MEET", c.IP(leader), strconv.Itoa(sim.ClientPort))
		})
		for end := time.Now().Add(time.Minute); len(c.Node(leader).MetaVoters()) < 3; {
			if time.Now().After(end) {
				t.Fatal("the third vote is not given")
			}
			time.Sleep(time.Millisecond) // not await, which looks too seldom
		}
		c.Isolate(leader)
		meeting.Wait()
		for _, h := range c.AllBut(leader) {
			c.Net.Reset(c.Name(leader), c.Name(h))
			if len(c.Node(h).MetaVoters()) > 2 {
				t.Fatalf("host %d has the entry: the test shows nothing", h)
			}
		}
		simtest.Refused(t, c, leader, "needs this node's vote", "CLUSTER", "RESET")
		c.Net.HealAll()
		simtest.Await(t, "the map can be changed", func() bool {
			return c.Call(second, "CLUSTER", "BUMPEPOCH").Err == nil
		})
	})
}
