package sim

import (
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/slotmap"
)

// loadingTime is how long a node here takes to load its keys.
const loadingTime = 20 * time.Second

// hasManyKeys makes a host take long to open its data member. It returns how often that was.
func (c *Cluster) hasManyKeys(host int) *atomic.Int32 {
	opened := new(atomic.Int32)
	c.hosts[host].disk.SetFault(func(what, name string) error {
		if what == "open" && strings.HasPrefix(name, "group-") {
			opened.Add(1)
			time.Sleep(loadingTime)
		}
		return nil
	})
	return opened
}

// CONFIG SET cluster-node-timeout has each node open its groups anew. The members of a group do it
// one after the other, however long it takes: the group is served all the time.
func TestNodeTimeoutChangesWithManyKeys(t *testing.T) {
	simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
		l := StartLoad(c, 6, 13)
		time.Sleep(time.Second) // some writes first
		var opened [6]*atomic.Int32
		for i := range opened {
			opened[i] = c.hasManyKeys(i)
		}
		for i := range opened {
			go c.Call(i, "CONFIG", "SET", "cluster-node-timeout", "2000")
		}
		time.Sleep(6 * loadingTime) // one node after the other
		if w := l.Worst(); w > loadingTime/4 {
			t.Errorf("a client waited %v for its next acknowledged write", w)
		}
		for i := range opened {
			if n := opened[i].Load(); n != 1 {
				t.Errorf("node %d has opened its group %d times", i, n)
			}
			c.hosts[i].disk.SetFault(nil)
		}
		finish(t, c, l)
	})
}

// The same holds while one of three replicas is switched off, so that each call to it takes longer
// than the nodes' restarts are apart.
func TestNodeTimeoutChangesBesideASilentReplica(t *testing.T) {
	const dead = 2
	simulate(t, 8, 2, func(t *testing.T, c *Cluster) {
		slot := c.firstSlot(0)
		c.silenceDeadHosts()
		c.Kill(dead)
		time.Sleep(20 * time.Second) // it is marked as failed
		for _, i := range c.allBut(dead) {
			c.hasManyKeys(i)
			defer c.hosts[i].disk.SetFault(nil)
			do(t, c, i, "CONFIG", "SET", "cluster-node-timeout", "16000")
		}
		for began := time.Now(); time.Since(began) < 10*loadingTime; {
			if !Until(time.Second, func() bool { return c.Master(slot) >= 0 }) {
				t.Fatal("the group has lost its master")
			}
			time.Sleep(time.Second) // a pause between two looks
		}
	}, "--cluster-node-timeout", "15000")
}

// A node that is started again votes in other groups, as their witness, before it has loaded its
// own keys.
func TestWitnessVotesWhileItsNodeLoads(t *testing.T) {
	simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
		var last slotmap.GroupID
		for _, g := range c.Node(0).Map().Groups() {
			last = max(last, g.ID)
		}
		witness, master := c.witnessOf(0, last), c.masterOf(last)
		c.hasManyKeys(witness)
		c.Kill(witness)
		started := make(chan error, 1)
		go func() { started <- c.Start(witness) }()
		time.Sleep(3 * time.Second) // the node runs, and is still loading
		c.Kill(master)
		if !Until(5*time.Second, func() bool {
			for i, h := range c.hosts {
				if i != witness && h.node != nil && c.leadsGroup(i, last) {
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
	simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
		const master, replica = 2, 5
		do(t, c, master, "SET", "a", "1")
		do(t, c, master, "WAIT", "1", "5000")
		witness := c.witnessOf(master, groupOf(c, master))
		opened := c.hasManyKeys(replica)
		do(t, c, replica, "CONFIG", "SET", "cluster-node-timeout", "2000")
		if !Until(time.Minute, func() bool { return opened.Load() > 0 }) {
			t.Fatal("the member is not opened anew")
		}
		c.hosts[replica].disk.SetFault(nil)
		c.Kill(master, witness)
		time.Sleep(loadingTime - time.Second) // it is still loading
		refused(t, c, replica, "keys", "CLUSTER", "RESET")
		takeOver(t, c, replica)
		if got := do(t, c, replica, "GET", "a"); got != "1" {
			t.Errorf("the key is %q", got)
		}
	}, "--cluster-require-full-coverage", "no")
}

// handOvers are the ways in which host 0 is made to hand over to host 3.
var handOvers = map[string]func(*Cluster) error{
	"failover": func(c *Cluster) error { return c.Call(3, "CLUSTER", "FAILOVER").Err },
	"forget": func(c *Cluster) error {
		return c.Call(1, "CLUSTER", "FORGET", string(c.Node(0).Self())).Err
	},
}

// A replica has few entries to apply, which take long. It is not made the master before it is
// through.
func TestHandOverWaitsForCostlyEntries(t *testing.T) {
	for name, handOver := range handOvers {
		t.Run(name+" after a restart", func(t *testing.T) {
			simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
				c.restartWithCostlyLog(t, 250*time.Millisecond)
				wantSmoothHandOver(t, c, handOver)
			})
		})
		t.Run(name+" after a burst", func(t *testing.T) {
			simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
				c.slowApply(3, "costly", 150*time.Millisecond)
				c.writeCostly(t, 20)
				wantSmoothHandOver(t, c, handOver)
			})
		})
	}
}

// restartWithCostlyLog leaves host 3 in the middle of twenty entries of a cost each.
func (c *Cluster) restartWithCostlyLog(t *testing.T, cost time.Duration) {
	c.writeCostly(t, 20)
	c.Kill(3)
	c.slowApply(3, "costly", cost)
	if err := c.Start(3); err != nil {
		t.Fatal(err)
	}
	time.Sleep(2 * time.Second) // it hears its master
	if c.Node(3).Unsettled() == "" {
		t.Error("nothing is pending")
	}
}

// wantSmoothHandOver checks that a hand-over neither holds up nor loses writes.
func wantSmoothHandOver(t *testing.T, c *Cluster, handOver func(*Cluster) error) {
	l := StartLoad(c, 6, 1)
	answer := make(chan error, 1)
	go func() { answer <- handOver(c) }()
	await(t, "the master steps down", func() bool { return !c.Node(0).Serves(0) })
	wantWriteWithin(t, c, 3, time.Second)
	if err := <-answer; err != nil {
		t.Error(err)
	}
	time.Sleep(time.Second) // some writes to the new master
	if w := l.Worst(); w > time.Second {
		t.Errorf("a client waited %v for its next acknowledged write", w)
	}
	do(t, c, 0, "CLUSTER", "MEET", c.IP(1), strconv.Itoa(clientPort)) // it may have been forgotten
	finish(t, c, l)
}

// A master whose disk is full still serves reads, which a replica in the middle of its log cannot.
func TestFullMasterWaitsForCostlyEntries(t *testing.T) {
	simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
		c.restartWithCostlyLog(t, time.Second)
		c.hosts[0].full.Store(true)
		refused(t, c, 0, "MISCONF", "SET", "b", "1")
		await(t, "the master steps down", func() bool { return !c.Node(0).Serves(0) })
		wantWriteWithin(t, c, 3, time.Second)
	})
}

// A replica always has a few costly entries to apply, as its master has. It can be made the master.
func TestHandOverToABusyReplica(t *testing.T) {
	simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
		c.slowApply(0, "INCR", 200*time.Millisecond)
		c.slowApply(3, "INCR", 230*time.Millisecond)
		defer c.keepWriting()()
		time.Sleep(3 * time.Second) // the replica falls a little behind
		do(t, c, 3, "CLUSTER", "FAILOVER")
	})
}

// A node that is started alone cannot tell how much of its log is committed, and applies none of
// it. Its snapshot would be no backup.
func TestSaveWaitsForTheLog(t *testing.T) {
	simulate(t, 3, 1, func(t *testing.T, c *Cluster) {
		do(t, c, 0, "SET", "key", "value")
		c.Kill(1, 2)
		time.Sleep(3 * time.Second) // it steps down
		do(t, c, 0, "SAVE")
		c.Kill(0)
		back(t, c, 1)
		time.Sleep(time.Second) // it opens its group
		refused(t, c, 1, "would lack keys", "SAVE")
		refused(t, c, 1, "would lack keys", "BGSAVE")
		start(t, c, 0, 2)
		do(t, c, 1, "SAVE")
	})
}

// A lone master gets a replica, which stores the log much faster than it applies it.
func TestNewReplicaDoesNotSlowItsMaster(t *testing.T) {
	simulate(t, 2, 2, func(t *testing.T, c *Cluster) {
		c.writeCostlyLog(t, 1, 4*time.Millisecond)
		do(t, c, 1, "CLUSTER", "FLUSHSLOTS")
		do(t, c, 1, "CLUSTER", "REPLICATE", string(c.Node(0).Self()))
		await(t, "the replica votes", func() bool { return c.votes(0, 1) })
		began := time.Now()
		for range 100 {
			do(t, c, 0, "INCR", "b")
		}
		if took := time.Since(began); took > 3*time.Second {
			t.Errorf("a hundred writes took %v", took)
		}
	}, "--cluster-require-full-coverage", "no")
}

// writeCostly writes entries with the word "costly" to host 0.
func (c *Cluster) writeCostly(t *testing.T, entries int) {
	for range entries {
		do(t, c, 0, "SET", "{b}other", "costly")
	}
}

// writeCostlyLog writes 5000 entries to host 0, each of which takes another host a time to apply.
func (c *Cluster) writeCostlyLog(t *testing.T, slow int, cost time.Duration) {
	c.writeCostly(t, 5000)
	c.slowApply(slow, "costly", cost)
}

// Two replicas join. The one that the master looks at first takes long to apply the log.
func TestSlowLearnerHoldsUpNoOther(t *testing.T) {
	simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
		slow, quick := c.byID(4, 5)
		c.writeCostlyLog(t, slow, 12*time.Millisecond)
		wantOvertaking(t, c, slow, quick)
	})
}

// As before, but the slow one still fetches a log of few, long entries.
func TestFetchingLearnerHoldsUpNoOther(t *testing.T) {
	simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
		slow, quick := c.byID(4, 5)
		for range 300 {
			do(t, c, 0, "SET", "b", strings.Repeat("x", 100_000))
		}
		c.Net.Narrow(c.Name(0), c.Name(slow), 500<<10)
		wantOvertaking(t, c, slow, quick)
	})
}

// byID returns two hosts in the order of their node ids, in which a leader looks at them.
func (c *Cluster) byID(a, b int) (first, second int) {
	if c.Node(a).Self() > c.Node(b).Self() {
		return b, a
	}
	return a, b
}

// wantOvertaking makes two hosts replicas of host 0, and checks that the later one gets its vote.
func wantOvertaking(t *testing.T, c *Cluster, slow, quick int) {
	do(t, c, slow, "CLUSTER", "REPLICATE", string(c.Node(0).Self()))
	time.Sleep(8 * time.Second) // it is a learner, and has stored a log of short entries
	do(t, c, quick, "CLUSTER", "REPLICATE", string(c.Node(0).Self()))
	if !Until(20*time.Second, func() bool {
		return c.votes(0, quick) && c.Call(quick, "DBSIZE").Value.String() == "1"
	}) {
		t.Error("the quick replica waits for the slow one")
	}
}

// A busy master dies, and is started again at once. The witness is elected, since the replica is a
// little further away. It does not wait until the former master has applied its log.
func TestRestartedMasterDelaysNoFailover(t *testing.T) {
	for _, entries := range []int{25, 2500} {
		simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
			master, replica := c.byID(0, 3)
			c.writeCostly(t, entries)
			if master != 0 {
				handOver(t, c, master)
			}
			c.slowApply(master, "costly", 25*time.Second/time.Duration(entries))
			c.moveAway(30*time.Millisecond, replica)
			for range 200 {
				do(t, c, master, "INCR", "b")
			}
			c.Kill(master)
			time.Sleep(300 * time.Millisecond) // the restart
			back(t, c, master)
			wantWriteWithin(t, c, replica, 5*time.Second)
		})
	}
}

// Of two replicas one has much to apply. A master that has to go hands over to the other.
func TestHandOverToTheQuickerReplica(t *testing.T) {
	for name, leave := range map[string]func(*Cluster) error{
		"forget": handOvers["forget"],
		"full":   func(c *Cluster) error { c.hosts[0].full.Store(true); return nil },
		"stop":   func(c *Cluster) error { c.Stop(0); return nil },
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
				do(t, c, 4, "CLUSTER", "REPLICATE", string(c.Node(0).Self()))
				settled(t, c)
				slow, quick := c.byID(3, 4)
				c.slowApply(slow, "costly", 500*time.Millisecond)
				c.writeCostly(t, 60)
				do(t, c, 0, "WAIT", "2", "0")
				if err := leave(c); err != nil {
					t.Error(err)
				}
				wantWriteWithin(t, c, quick, 10*time.Second)
			})
		})
	}
}
