package sim

import (
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/slotmap"
)

// Disks and links that are slow all the time, and do not count as failed. Host 0 is the master of
// the key "b", and host 3 its replica.

// moveAway gives all links of some hosts a round trip.
func (c *Cluster) moveAway(roundTrip time.Duration, hosts ...int) {
	for _, i := range hosts {
		for j := range c.hosts {
			if i != j {
				c.Net.Delay(c.Name(i), c.Name(j), roundTrip/2)
				c.Net.Delay(c.Name(j), c.Name(i), roundTrip/2)
			}
		}
	}
}

// keepWriting has clients write to "b" until stop is called.
func (c *Cluster) keepWriting() (stop func()) {
	var clients sync.WaitGroup
	done := make(chan struct{})
	for i := range 4 {
		clients.Go(func() {
			for {
				select {
				case <-done:
					return
				case <-time.After(time.Duration(70+13*i) * time.Millisecond):
				}
				if c.Call(0, "INCR", "b").Err != nil {
					c.Call(3, "INCR", "b")
				}
			}
		})
	}
	return func() { close(done); clients.Wait() }
}

// whileSlow runs a test under load, once for each kind of slowness.
func whileSlow(t *testing.T, test func(*testing.T, *Cluster)) {
	const ms = time.Millisecond
	for name, slow := range map[string]func(*Cluster){
		"slow replica":      func(c *Cluster) { c.slowDisk(3, 200*ms) },
		"very slow replica": func(c *Cluster) { c.slowDisk(3, 400*ms) },
		"far replica":       func(c *Cluster) { c.moveAway(250*ms, 3) },
		"all far":           func(c *Cluster) { c.moveAway(200*ms, 0, 1, 2, 3, 4, 5) },
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
				slow(c)
				defer c.keepWriting()()
				time.Sleep(12 * time.Second) // the connections of the last election are closed
				test(t, c)
			})
		})
	}
}

// termOf is the term in which the map says that a host leads its group; 0 if it does not.
func (c *Cluster) termOf(host int) uint64 {
	n := c.Node(host)
	if g := n.Map().GroupOf(n.Self()); g.Leader == n.Self() {
		return g.Term
	}
	return 0
}

func TestFailoverTakesOneElectionWhileSlow(t *testing.T) {
	whileSlow(t, func(t *testing.T, c *Cluster) {
		before := c.termOf(0)
		do(t, c, 3, "CLUSTER", "FAILOVER")
		if !Until(10*time.Second, func() bool { return c.termOf(3) == before+1 }) {
			t.Errorf("the replica leads in term %d, after %d", c.termOf(3), before)
		}
	})
}

// Hand-over and election take a dozen writes of the replica. FAILOVER answers when they are done.
func TestFailoverAnswersWhenTheSlowReplicaServes(t *testing.T) {
	for _, write := range []time.Duration{400 * time.Millisecond, 500 * time.Millisecond} {
		simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
			c.slowDisk(3, write)
			defer c.keepWriting()()
			time.Sleep(3 * time.Second) // the replica is as far behind as it gets
			do(t, c, 3, "CLUSTER", "FAILOVER")
			if !c.Node(3).Serves(slotmap.KeySlot([]byte("b"))) {
				t.Errorf("if a write takes %v the replica does not serve yet", write)
			}
		})
	}
}

func TestMasterIsForgottenWhileSlow(t *testing.T) {
	whileSlow(t, func(t *testing.T, c *Cluster) {
		master := c.Node(0).Self()
		c.Call(1, "CLUSTER", "FORGET", string(master)) // may answer that the work goes on
		if !Until(20*time.Second, func() bool { return c.Node(1).Map().Node(master) == nil }) {
			t.Error("the master stays")
		}
	})
}

// What is too slow for the default time-out works with the one that operators are advised to set.
func TestVerySlowReplicaWithALongTimeout(t *testing.T) {
	for _, slow := range []func(*Cluster){
		func(c *Cluster) { c.slowDisk(4, 900*time.Millisecond) },
		func(c *Cluster) { c.moveAway(400*time.Millisecond, 4) },
	} {
		simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
			do(t, c, 4, "CLUSTER", "REPLICATE", string(c.Node(0).Self()))
			slow(c)
			defer c.keepWriting()()
			if !Until(time.Minute, func() bool { return c.votes(0, 4) }) {
				t.Fatal("the replica gets no vote")
			}
			time.Sleep(12 * time.Second)          // the witness has gone, and idle connections are closed
			r := c.Call(4, "CLUSTER", "FAILOVER") // the client may give up first
			if !Until(20*time.Second, func() bool { return c.termOf(4) != 0 }) {
				t.Errorf("it does not become the master: %v", r.Err)
			}
		}, "--cluster-node-timeout", "5000")
	}
}

// The disks are slow, but do not count as stalled. A vote then takes longer than an election time.
func TestFailoverWithSlowDisks(t *testing.T) {
	const ms = time.Millisecond
	for _, write := range []struct{ witness, replica time.Duration }{
		{350 * ms, 0}, {600 * ms, 0}, {0, 400 * ms}, {300 * ms, 300 * ms},
	} {
		simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
			set(t, c, 0, "b", 0, 5)
			c.slowDisk(c.witnessOf(0, groupOf(c, 0)), write.witness)
			c.slowDisk(3, write.replica)
			c.Kill(0)
			if !Until(time.Minute, func() bool { return c.Call(3, "SET", "b", "v").Err == nil }) {
				t.Errorf("no master if a write takes %v on the witness, %v on the replica",
					write.witness, write.replica)
			}
		})
	}
}

// A new replica has a slow disk, and the master is written to all the time. Without the replica's
// vote the group would not survive its master.
func TestSlowReplicaGetsItsVoteUnderLoad(t *testing.T) {
	simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
		c.slowDisk(4, 300*time.Millisecond)
		do(t, c, 4, "CLUSTER", "REPLICATE", string(c.Node(0).Self()))
		if !Until(time.Minute, func() bool {
			do(t, c, 0, "INCR", "b")
			return c.votes(0, 4)
		}) {
			t.Error("the replica gets no vote")
		}
	})
}

// A replica catches up over a link on which long requests miss their deadline.
func TestCatchUpOverANarrowLink(t *testing.T) {
	simulate(t, 3, 1, func(t *testing.T, c *Cluster) {
		c.Kill(2)
		for range 9000 {
			do(t, c, 0, "SET", "long", strings.Repeat("x", 1000))
		}
		c.Net.HideProgress()
		c.Net.Narrow(c.Name(0), c.Name(2), 200<<10)
		back(t, c, 2)
		time.Sleep(2 * time.Minute) // the log takes 50 s
		c.Kill(1)
		do(t, c, 0, "INCR", "b")
	})
}

// A long entry stops the writes only for the time that it needs to pass the link once, whether or
// not it fits into the network's buffers.
func TestLongEntryIsSentOnce(t *testing.T) {
	for _, size := range []int{200 << 10, 600 << 10} {
		t.Run(strconv.Itoa(size), func(t *testing.T) {
			simulate(t, 3, 1, func(t *testing.T, c *Cluster) {
				const passage = 4 * time.Second // less than a client's request may take
				for _, h := range c.allBut(0) {
					c.Net.Narrow(c.Name(0), c.Name(h), size/int(passage.Seconds()))
				}
				began := time.Now()
				do(t, c, 0, "SET", "long", strings.Repeat("x", size))
				do(t, c, 0, "INCR", "b")
				if took := time.Since(began); took < passage || took > passage+time.Second {
					t.Errorf("the writes took %v", took)
				}
			})
		})
	}
}

// Some key always expires while a tick is committed. That is no reason for more ticks, even if the
// other keys have grown.
func TestSteadyExpiryGetsOneTickARound(t *testing.T) {
	simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
		const write, watched = 5 * time.Millisecond, 2 * time.Second
		for h := range c.hosts {
			c.slowDisk(h, write)
		}
		do(t, c, 0, "EVAL", "for i=1,2000 do redis.call('SET',KEYS[1]..i,1,'PX',2*i) end", "1", "{b}")
		time.Sleep(time.Second) // ticks have their fastest pace
		do(t, c, 0, "SETRANGE", "b", "1000000", "x")
		applied := func() int {
			n, _ := strconv.Atoi(c.Info(0, "raft_applied_index", "INFO", "raft"))
			return n
		}
		before := applied()
		time.Sleep(watched)
		if ticks := applied() - before; ticks > int(watched/(20*time.Millisecond)) {
			t.Errorf("%d ticks in %v, for 1,000 keys", ticks, watched)
		}
	})
}

// A witness whose disk takes longer than a node time-out still answers heartbeats. The replica
// keeps its vote until the witness can take entries in time, so the group goes on serving.
func TestReplicaIsForgottenBesideASlowWitness(t *testing.T) {
	simulate(t, 4, 2, func(t *testing.T, c *Cluster) {
		master := metaLeader(c) % 2 // so the metadata leader is not its witness
		group := c.Node(master).Map().Group(groupOf(c, master))
		witness, leaving := c.votingWitness(group), c.onlyReplica(group)
		replica := c.Node(leaving).Self()
		c.slowDisk(witness, 2*time.Second)
		c.Call(master, "CLUSTER", "FORGET", string(replica)) // times out, and goes on
		do(t, c, master, "SET", keyOf(c.firstSlot(master)), "1")

		c.slowDisk(leaving, 600*time.Millisecond)
		time.Sleep(4 * time.Second) // some attempts to remove it find all commits late
		c.slowDisk(leaving, 0)
		time.Sleep(10 * time.Second) // without the replica, the master would have stepped down by now
		do(t, c, master, "SET", keyOf(c.firstSlot(master)), "2")

		c.slowDisk(witness, 0)
		if !Until(time.Minute, func() bool { return c.Node(master).Map().Node(replica) == nil }) {
			t.Error("the replica is not forgotten, though the witness is quick again")
		}
	})
}

// One of three nodes is forgotten while another one's disk hangs. It keeps its vote in the metadata
// group until that disk works, so the map can still change.
func TestVoterIsForgottenBesideAHangingDisk(t *testing.T) {
	simulate(t, 3, 1, func(t *testing.T, c *Cluster) {
		leader := metaLeader(c)
		others := c.allBut(leader)
		replica := c.Node(others[1]).Self()
		resume := c.hang(others[0])
		defer resume()
		c.Call(leader, "CLUSTER", "FORGET", string(replica)) // times out, and goes on
		do(t, c, leader, "ACL", "SETUSER", "alice")
		resume()
		if !Until(time.Minute, func() bool { return c.Node(leader).Map().Node(replica) == nil }) {
			t.Error("the replica is not forgotten, though the disk works again")
		}
	})
}

// The same with five voters, two of which have such disks: four voters would need one of the two.
func TestVoterIsForgottenBesideTwoHangingDisks(t *testing.T) {
	simulate(t, 5, 1, func(t *testing.T, c *Cluster) {
		others := slices.DeleteFunc(c.allBut(0), func(h int) bool { return h == metaLeader(c) })
		defer c.hang(others[0])()
		defer c.hang(others[1])()
		c.Call(0, "CLUSTER", "FORGET", string(c.Node(others[2]).Self())) // times out, and goes on
		do(t, c, 0, "SET", "k", "1")
	})
}

// A witness is so distant that its master could not lead with its answers alone.
func TestReplicaIsForgottenBesideADistantWitness(t *testing.T) {
	simulate(t, 4, 2, func(t *testing.T, c *Cluster) {
		master := metaLeader(c) % 2 // so the metadata leader is not its witness
		group := c.Node(master).Map().Group(groupOf(c, master))
		c.moveAway(800*time.Millisecond, c.votingWitness(group))
		c.Call(master, "CLUSTER", "FORGET", string(c.Node(c.onlyReplica(group)).Self()))
		time.Sleep(10 * time.Second) // without the replica, the master would have stepped down by now
		do(t, c, master, "SET", keyOf(c.firstSlot(master)), "1")
	}, "--cluster-require-full-coverage", "no")
}

// addVerySlowReplica makes a master a replica of host 0, with a disk that takes a little longer
// than a node time-out. Host 0 has to serve all the while.
func addVerySlowReplica(t *testing.T, c *Cluster, host int) {
	do(t, c, host, "CLUSTER", "FLUSHSLOTS")
	do(t, c, host, "CLUSTER", "REPLICATE", string(c.Node(0).Self()))
	c.slowDisk(host, 1200*time.Millisecond)
	for range 30 {
		do(t, c, 0, "INCR", "b")
		time.Sleep(time.Second) // so few writes let the replica catch up
	}
}

// With a vote, the only replica would be needed for every majority.
func TestVerySlowReplicaWaitsForItsVote(t *testing.T) {
	simulate(t, 2, 2, func(t *testing.T, c *Cluster) {
		addVerySlowReplica(t, c, 1)
		c.slowDisk(1, 0)
		await(t, "the replica votes", func() bool { return c.votes(0, 1) })
	}, "--cluster-require-full-coverage", "no")
}

// A second replica does not wait behind it, and then the group can afford the slow one's vote.
func TestVerySlowReplicaHoldsUpNoOther(t *testing.T) {
	simulate(t, 3, 3, func(t *testing.T, c *Cluster) {
		slow, quick := c.byID(1, 2)
		addVerySlowReplica(t, c, slow)
		do(t, c, quick, "CLUSTER", "FLUSHSLOTS")
		do(t, c, quick, "CLUSTER", "REPLICATE", string(c.Node(0).Self()))
		await(t, "both vote", func() bool { return c.votes(0, quick) && c.votes(0, slow) })
	}, "--cluster-require-full-coverage", "no")
}

// One of the metadata group's three voters dies, and the only other node has such a disk. The two
// that are left can change the map, but four voters would need the slow one.
func TestVerySlowNodeReplacesNoVoter(t *testing.T) {
	simulate(t, 4, 4, func(t *testing.T, c *Cluster) {
		leader, voters := metaLeader(c), c.metaVoters()
		var slow, dead int
		for _, h := range c.allBut(leader) {
			if slices.Contains(voters, h) {
				dead = h
			} else {
				slow = h
			}
		}
		c.slowDisk(slow, 2*time.Second)
		c.Kill(dead)
		time.Sleep(15 * time.Second) // for several attempts to promote it
		do(t, c, leader, "ACL", "SETUSER", "alice")
		c.slowDisk(slow, 0)
		await(t, "it votes", func() bool { return slices.Contains(c.metaVoters(), slow) })
	})
}

// Under steady writes a new entry waits behind several others. The replica stores each in time.
func TestSlowFirstReplicaGetsItsVoteUnderLoad(t *testing.T) {
	simulate(t, 4, 4, func(t *testing.T, c *Cluster) {
		do(t, c, 3, "CLUSTER", "FLUSHSLOTS")
		do(t, c, 3, "CLUSTER", "REPLICATE", string(c.Node(0).Self()))
		c.slowDisk(3, 600*time.Millisecond)
		defer c.keepWriting()()
		await(t, "the replica votes", func() bool { return c.votes(0, 3) })
	}, "--cluster-require-full-coverage", "no")
}

// The new replica is too slow for a vote beside a dead voter, so FORGET must not wait for that.
func TestDeadReplicaIsForgottenBesideAVerySlowOne(t *testing.T) {
	simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
		dead, slow := c.Node(3).Self(), 4
		if c.witnessOf(0, groupOf(c, 0)) == slow {
			slow = 5
		}
		c.Kill(3)
		time.Sleep(5 * time.Second) // the metadata group has replaced it
		do(t, c, slow, "CLUSTER", "REPLICATE", string(c.Node(0).Self()))
		c.slowDisk(slow, 1200*time.Millisecond)
		time.Sleep(30 * time.Second)                 // it has caught up
		c.Call(0, "CLUSTER", "FORGET", string(dead)) // may answer that the work goes on
		await(t, "the dead replica is out", func() bool { return c.Node(0).Map().Node(dead) == nil })
	})
}

// A cluster grows to three nodes. The slow one cannot have the second vote, but the third.
func TestVerySlowNodeGetsTheThirdVote(t *testing.T) {
	simulate(t, 1, 1, func(t *testing.T, c *Cluster) {
		if err := c.addSpares(2); err != nil {
			t.Fatal(err)
		}
		_, port, _ := strings.Cut(c.Addr(0), ":")
		do(t, c, 0, "CLUSTER", "MEET", c.IP(1), port)
		time.Sleep(3 * time.Second) // it has caught up
		c.slowDisk(1, 1200*time.Millisecond)
		c.Call(0, "CLUSTER", "MEET", c.IP(2), port) // may answer that the work goes on
		if !Until(time.Minute, func() bool { return len(c.Node(0).MetaVoters()) == 3 }) {
			t.Errorf("the voters are %v", c.Node(0).MetaVoters())
		}
	})
}

// The metadata leader waits for a slow node that is to replace a dead voter. Meanwhile it has to
// keep asking about another voter, which only the others reach.
func TestSlowPromotionMarksNobodyAsFailed(t *testing.T) {
	simulate(t, 6, 6, func(t *testing.T, c *Cluster) {
		leader, slow := metaLeader(c), c.allBut(c.metaVoters()...)[0]
		voters := c.allBut(leader, slow)
		c.slowDisk(slow, 1200*time.Millisecond)
		defer c.slowDisk(slow, 0)
		c.Net.CutBoth(c.Name(leader), c.Name(voters[0]))
		c.Kill(voters[1])
		if Until(20*time.Second, func() bool {
			return c.Node(leader).Map().Node(c.Node(voters[0]).Self()).Failed
		}) {
			t.Error("a node that others reach is marked as failed")
		}
	})
}

// A replica whose disk stalls at each write cannot keep the leadership, and each hand-over to it
// stops writes for seconds. So a master that is forgotten waits until that disk is better.
func TestMasterIsForgottenBesideAStallingReplica(t *testing.T) {
	simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
		master, term := c.Node(0).Self(), c.termOf(0)
		c.slowDisk(3, 1200*time.Millisecond)
		for i := range 20 {
			if i == 3 {
				go c.Call(1, "CLUSTER", "FORGET", string(master)) // times out, and goes on
			}
			do(t, c, 0, "INCR", "b")
			time.Sleep(3 * time.Second) // so few writes let the replica keep up
		}
		if now := c.termOf(0); now != term {
			t.Errorf("the term has gone from %d to %d", term, now)
		}
		c.slowDisk(3, 0)
		if !Until(time.Minute, func() bool { return c.Node(1).Map().Node(master) == nil }) {
			t.Error("the master is not forgotten, though the disk is quick again")
		}
	})
}

// onlyReplica returns the host of the replica in a group of two members.
func (c *Cluster) onlyReplica(g *slotmap.Group) int {
	return c.hostOf(g.Members[1-slices.Index(g.Members, g.Leader)])
}
