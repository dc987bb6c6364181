package failover

import (
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/slotmap"
)

// CONFIG SET cluster-node-timeout has each node open its groups anew. The members of a group do it
// one after the other, however long it takes: the group is served all the time.
func TestNodeTimeoutChangesWithManyKeys(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		l := sim.StartLoad(c, 6, 13)
		time.Sleep(time.Second) // some writes first
		var opened [6]*atomic.Int32
		for i := range opened {
			opened[i] = simtest.HasManyKeys(c, i)
		}
		for i := range opened {
			go c.Call(i, "CONFIG", "SET", "cluster-node-timeout", "2000")
		}
		time.Sleep(6 * simtest.LoadingTime) // one node after the other
		if w := l.Worst(); w > simtest.LoadingTime/4 {
			t.Errorf("a client waited %v for its next acknowledged write", w)
		}
		for i := range opened {
			if n := opened[i].Load(); n != 1 {
				t.Errorf("node %d has opened its group %d times", i, n)
			}
			c.Hosts[i].Disk.SetFault(nil)
		}
		simtest.Finish(t, c, l)
	})
}

// The same holds while one of three replicas is switched off, so that each call to it takes longer
// than the nodes' restarts are apart.
func TestNodeTimeoutChangesBesideASilentReplica(t *testing.T) {
	const dead = 2
	simtest.Simulate(t, 8, 2, func(t *testing.T, c *sim.Cluster) {
		slot := c.FirstSlot(0)
		c.SilenceDeadHosts()
		c.Kill(dead)
		time.Sleep(20 * time.Second) // it is marked as failed
		for _, i := range c.AllBut(dead) {
			simtest.HasManyKeys(c, i)
			defer c.Hosts[i].Disk.SetFault(nil)
			simtest.Do(t, c, i, "CONFIG", "SET", "cluster-node-timeout", "16000")
		}
		for began := time.Now(); time.Since(began) < 10*simtest.LoadingTime; {
			if !sim.Until(time.Second, func() bool { return c.Master(slot) >= 0 }) {
				t.Fatal("the group has lost its master")
			}
			time.Sleep(time.Second) // a pause between two looks
		}
	}, "--cluster-node-timeout", "15000")
}

// A node that is started again votes in other groups, as their witness, before it has loaded its
// own keys.
func TestWitnessVotesWhileItsNodeLoads(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		var last slotmap.GroupID
		for _, g := range c.Node(0).Map().Groups() {
			last = max(last, g.ID)
		}
		witness, master := c.WitnessOf(0, last), c.MasterOf(last)
		simtest.HasManyKeys(c, witness)
		c.Kill(witness)
		started := make(chan error, 1)
		go func() { started <- c.Start(witness) }()
		time.Sleep(3 * time.Second) // the node runs, and is still loading
		c.Kill(master)
		if !sim.Until(5*time.Second, func() bool {
			for i, h := range c.Hosts {
				if i != witness && h.Node != nil && c.LeadsGroup(i, last) {
					return true
				}
			}
			return false
		}) {
			t.Error("the group has no master")
		}
		if err := <-started; err != nil {
			t.Error(err)
		}
	})
}

// A replica has the only copy of a key, and gets RESET while it opens its member anew.
func TestResetWhileTheMemberIsReopened(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		const master, replica = 2, 5
		simtest.Do(t, c, master, "SET", "a", "1")
		simtest.Do(t, c, master, "WAIT", "1", "5000")
		witness := c.WitnessOf(master, sim.GroupOf(c, master))
		opened := simtest.HasManyKeys(c, replica)
		simtest.Do(t, c, replica, "CONFIG", "SET", "cluster-node-timeout", "2000")
		if !sim.Until(time.Minute, func() bool { return opened.Load() > 0 }) {
			t.Fatal("the member is not opened anew")
		}
		c.Hosts[replica].Disk.SetFault(nil)
		c.Kill(master, witness)
		time.Sleep(simtest.LoadingTime - time.Second) // it is still loading
		simtest.Refused(t, c, replica, "the removal of this node", "CLUSTER", "RESET")
		simtest.TakeOver(t, c, replica)
		if got := simtest.Do(t, c, replica, "GET", "a"); got != "1" {
			t.Errorf("the key is %q", got)
		}
	}, "--cluster-require-full-coverage", "no")
}

// handOvers are the ways in which host 0 is made to hand over to host 3.
var handOvers = map[string]func(*sim.Cluster) error{
	"failover": func(c *sim.Cluster) error { return c.Call(3, "CLUSTER", "FAILOVER").Err },
	"forget": func(c *sim.Cluster) error {
		return c.Call(1, "CLUSTER", "FORGET", string(c.Node(0).Self())).Err
	},
}

// A replica has few entries to apply, which take long. It is not made the master before it is
// through.
func TestHandOverWaitsForCostlyEntries(t *testing.T) {
	for name, handOver := range handOvers {
		t.Run(name+" after a restart", func(t *testing.T) {
			simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
				restartWithCostlyLog(t, c, 250*time.Millisecond)
				wantSmoothHandOver(t, c, handOver)
			})
		})
		t.Run(name+" after a burst", func(t *testing.T) {
			simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
				c.SlowApply(3, "costly", 150*time.Millisecond)
				writeCostly(t, c, 20)
				wantSmoothHandOver(t, c, handOver)
			})
		})
	}
}

// restartWithCostlyLog leaves host 3 in the middle of twenty entries of a cost each.
func restartWithCostlyLog(t *testing.T, c *sim.Cluster, cost time.Duration) {
	writeCostly(t, c, 20)
	c.Kill(3)
	c.SlowApply(3, "costly", cost)
	if err := c.Start(3); err != nil {
		t.Fatal(err)
	}
	time.Sleep(2 * time.Second) // it hears its master
	if c.Node(3).Unsettled() == "" {
		t.Error("nothing is pending")
	}
}

// wantSmoothHandOver checks that a hand-over neither holds up nor loses writes.
func wantSmoothHandOver(t *testing.T, c *sim.Cluster, handOver func(*sim.Cluster) error) {
	l := sim.StartLoad(c, 6, 1)
	answer := make(chan error, 1)
	go func() { answer <- handOver(c) }()
	simtest.Await(t, "the master steps down", func() bool { return !c.Node(0).Serves(0) })
	wantWriteWithin(t, c, 3, time.Second)
	if err := <-answer; err != nil {
		t.Error(err)
	}
	time.Sleep(time.Second) // some writes to the new master
	if w := l.Worst(); w > time.Second {
		t.Errorf("a client waited %v for its next acknowledged write", w)
	}
	// it may have been forgotten
	simtest.Do(t, c, 0, "CLUSTER", "MEET", c.IP(1), strconv.Itoa(sim.ClientPort))
	simtest.Finish(t, c, l)
}

// A master whose disk is full still serves reads, which a replica in the middle of its log cannot.
func TestFullMasterWaitsForCostlyEntries(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		restartWithCostlyLog(t, c, time.Second)
		c.Hosts[0].Full.Store(true)
		simtest.Refused(t, c, 0, "MISCONF", "SET", "b", "1")
		simtest.Await(t, "the master steps down", func() bool { return !c.Node(0).Serves(0) })
		wantWriteWithin(t, c, 3, time.Second)
	})
}

// A replica always has a few costly entries to apply, as its master has. It can be made the master.
func TestHandOverToABusyReplica(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		c.SlowApply(0, "INCR", 200*time.Millisecond)
		c.SlowApply(3, "INCR", 230*time.Millisecond)
		defer simtest.KeepWriting(c)()
		time.Sleep(3 * time.Second) // the replica falls a little behind
		simtest.Do(t, c, 3, "CLUSTER", "FAILOVER")
	})
}

// A node that is started alone cannot tell how much of its log is committed, and applies none of
// it. Its snapshot would be no backup.
func TestSaveWaitsForTheLog(t *testing.T) {
	simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
		simtest.Do(t, c, 0, "SET", "key", "value")
		c.Kill(1, 2)
		time.Sleep(3 * time.Second) // it steps down
		simtest.Do(t, c, 0, "SAVE")
		c.Kill(0)
		simtest.Restart(t, c, 1)
		time.Sleep(time.Second) // it opens its group
		simtest.Refused(t, c, 1, "would lack keys", "SAVE")
		simtest.Refused(t, c, 1, "would lack keys", "BGSAVE")
		simtest.Start(t, c, 0, 2)
		simtest.Do(t, c, 1, "SAVE")
	})
}

// A lone master gets a replica, which stores the log much faster than it applies it.
func TestNewReplicaDoesNotSlowItsMaster(t *testing.T) {
	simtest.Simulate(t, 2, 2, func(t *testing.T, c *sim.Cluster) {
		writeCostlyLog(t, c, 1, 4*time.Millisecond)
		simtest.Do(t, c, 1, "CLUSTER", "FLUSHSLOTS")
		simtest.Do(t, c, 1, "CLUSTER", "REPLICATE", string(c.Node(0).Self()))
		simtest.Await(t, "the replica votes", func() bool { return c.Votes(0, 1) })
		began := time.Now()
		for range 100 {
			simtest.Do(t, c, 0, "INCR", "b")
		}
		if took := time.Since(began); took > 3*time.Second {
			t.Errorf("a hundred writes took %v", took)
		}
	}, "--cluster-require-full-coverage", "no")
}

// writeCostly writes entries with the word "costly" to host 0.
func writeCostly(t *testing.T, c *sim.Cluster, entries int) {
	for range entries {
		simtest.Do(t, c, 0, "SET", "{b}other", "costly")
	}
}

// writeCostlyLog writes 5000 entries to host 0, each of which takes another host a time to apply.
func writeCostlyLog(t *testing.T, c *sim.Cluster, slow int, cost time.Duration) {
	writeCostly(t, c, 5000)
	c.SlowApply(slow, "costly", cost)
}

// Two replicas join. The one that the master looks at first takes long to apply the log.
func TestSlowLearnerHoldsUpNoOther(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		slow, quick := c.ByID(4, 5)
		writeCostlyLog(t, c, slow, 12*time.Millisecond)
		wantOvertaking(t, c, slow, quick)
	})
}

// As before, but the slow one still fetches a log of few, long entries.
func TestFetchingLearnerHoldsUpNoOther(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		slow, quick := c.ByID(4, 5)
		for range 300 {
			simtest.Do(t, c, 0, "SET", "b", strings.Repeat("x", 100_000))
		}
		c.Net.Narrow(c.Name(0), c.Name(slow), 500<<10)
		wantOvertaking(t, c, slow, quick)
	})
}

// wantOvertaking makes two hosts replicas of host 0, and checks that the later one gets its vote.
func wantOvertaking(t *testing.T, c *sim.Cluster, slow, quick int) {
	simtest.Do(t, c, slow, "CLUSTER", "REPLICATE", string(c.Node(0).Self()))
	time.Sleep(8 * time.Second) // it is a learner, and has stored a log of short entries
	simtest.Do(t, c, quick, "CLUSTER", "REPLICATE", string(c.Node(0).Self()))
	if !sim.Until(20*time.Second, func() bool {
		return c.Votes(0, quick) && c.Call(quick, "DBSIZE").Value.String() == "1"
	}) {
		t.Error("the quick replica waits for the slow one")
	}
}

// A busy master dies, and is started again at once. The witness is elected, since the replica is a
// little further away. It does not wait until the former master has applied its log.
func TestRestartedMasterDelaysNoFailover(t *testing.T) {
	for _, entries := range []int{25, 2500} {
		simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
			master, replica := c.ByID(0, 3)
			writeCostly(t, c, entries)
			if master != 0 {
				simtest.HandOver(t, c, master)
			}
			c.SlowApply(master, "costly", 25*time.Second/time.Duration(entries))
			c.MoveAway(30*time.Millisecond, replica)
			for range 200 {
				simtest.Do(t, c, master, "INCR", "b")
			}
			c.Kill(master)
			time.Sleep(300 * time.Millisecond) // the restart
			simtest.Restart(t, c, master)
			wantWriteWithin(t, c, replica, 5*time.Second)
		})
	}
}

// Of two replicas one has much to apply. A master that has to go hands over to the other.
func TestHandOverToTheQuickerReplica(t *testing.T) {
	for name, leave := range map[string]func(*sim.Cluster) error{
		"forget": handOvers["forget"],
		"full":   func(c *sim.Cluster) error { c.Hosts[0].Full.Store(true); return nil },
		"stop":   func(c *sim.Cluster) error { c.Stop(0); return nil },
	} {
		t.Run(name, func(t *testing.T) {
			simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
				simtest.Do(t, c, 4, "CLUSTER", "REPLICATE", string(c.Node(0).Self()))
				simtest.Settled(t, c)
				slow, quick := c.ByID(3, 4)
				c.SlowApply(slow, "costly", 500*time.Millisecond)
				writeCostly(t, c, 60)
				simtest.Do(t, c, 0, "WAIT", "2", "0")
				if err := leave(c); err != nil {
					t.Error(err)
				}
				wantWriteWithin(t, c, quick, 10*time.Second)
			})
		})
	}
}
