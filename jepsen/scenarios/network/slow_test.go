package network

import (
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Disks and links that are slow all the time, and do not count as failed. Host 0 is the master of
// the key "b", and host 3 its replica.

// whileSlow runs a test under load, once for each kind of slowness.
func whileSlow(t *testing.T, test func(*testing.T, *sim.Cluster)) {
	const ms = time.Millisecond
	for name, slow := range map[string]func(*sim.Cluster){
		"slow replica":      func(c *sim.Cluster) { c.SlowDisk(3, 200*ms) },
		"very slow replica": func(c *sim.Cluster) { c.SlowDisk(3, 400*ms) },
		"far replica":       func(c *sim.Cluster) { c.MoveAway(250*ms, 3) },
		"all far":           func(c *sim.Cluster) { c.MoveAway(200*ms, 0, 1, 2, 3, 4, 5) },
	} {
		t.Run(name, func(t *testing.T) {
			simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
				slow(c)
				defer simtest.KeepWriting(c)()
				time.Sleep(12 * time.Second) // the connections of the last election are closed
				test(t, c)
			})
		})
	}
}

// termOf is the term in which the map says that a host leads its group; 0 if it does not.
func termOf(c *sim.Cluster, host int) uint64 {
	n := c.Node(host)
	if g := n.Map().GroupOf(n.Self()); g.Leader == n.Self() {
		return g.Term
	}
	return 0
}

func TestFailoverTakesOneElectionWhileSlow(t *testing.T) {
	whileSlow(t, func(t *testing.T, c *sim.Cluster) {
		before := termOf(c, 0)
		simtest.Do(t, c, 3, "CLUSTER", "FAILOVER")
		if !sim.Until(10*time.Second, func() bool { return termOf(c, 3) == before+1 }) {
			t.Errorf("the replica leads in term %d, after %d", termOf(c, 3), before)
		}
	})
}

// Hand-over and election take a dozen writes of the replica. FAILOVER answers when they are done.
func TestFailoverAnswersWhenTheSlowReplicaServes(t *testing.T) {
	for _, write := range []time.Duration{400 * time.Millisecond, 500 * time.Millisecond} {
		simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
			c.SlowDisk(3, write)
			defer simtest.KeepWriting(c)()
			time.Sleep(3 * time.Second) // the replica is as far behind as it gets
			simtest.Do(t, c, 3, "CLUSTER", "FAILOVER")
			if !c.Node(3).Serves(slotmap.KeySlot([]byte("b"))) {
				t.Errorf("if a write takes %v the replica does not serve yet", write)
			}
		})
	}
}

func TestMasterIsForgottenWhileSlow(t *testing.T) {
	whileSlow(t, func(t *testing.T, c *sim.Cluster) {
		master := c.Node(0).Self()
		c.Call(1, "CLUSTER", "FORGET", string(master)) // may answer that the work goes on
		if !sim.Until(20*time.Second, func() bool { return c.Node(1).Map().Node(master) == nil }) {
			t.Error("the master stays")
		}
	})
}

// What is too slow for the default time-out works with the one that operators are advised to set.
func TestVerySlowReplicaWithALongTimeout(t *testing.T) {
	for _, slow := range []func(*sim.Cluster){
		func(c *sim.Cluster) { c.SlowDisk(4, 900*time.Millisecond) },
		func(c *sim.Cluster) { c.MoveAway(400*time.Millisecond, 4) },
	} {
		simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
			simtest.Do(t, c, 4, "CLUSTER", "REPLICATE", string(c.Node(0).Self()))
			slow(c)
			defer simtest.KeepWriting(c)()
			if !sim.Until(time.Minute, func() bool { return c.Votes(0, 4) }) {
				t.Fatal("the replica gets no vote")
			}
			// the witness has gone, and idle connections are closed
			time.Sleep(12 * time.Second)
			r := c.Call(4, "CLUSTER", "FAILOVER") // the client may give up first
			if !sim.Until(20*time.Second, func() bool { return termOf(c, 4) != 0 }) {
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
		simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
			simtest.SetKeys(t, c, 0, "b", 0, 5)
			c.SlowDisk(c.WitnessOf(0, sim.GroupOf(c, 0)), write.witness)
			c.SlowDisk(3, write.replica)
			c.Kill(0)
			if !sim.Until(time.Minute, func() bool {
				return c.Call(3, "SET", "b", "v").Err == nil
			}) {
				t.Errorf("no master if a write takes %v on the witness, %v on the replica",
					write.witness, write.replica)
			}
		})
	}
}

// A new replica has a slow disk, and the master is written to all the time. Without the replica's
// vote the group would not survive its master.
func TestSlowReplicaGetsItsVoteUnderLoad(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		c.SlowDisk(4, 300*time.Millisecond)
		simtest.Do(t, c, 4, "CLUSTER", "REPLICATE", string(c.Node(0).Self()))
		if !sim.Until(time.Minute, func() bool {
			simtest.Do(t, c, 0, "INCR", "b")
			return c.Votes(0, 4)
		}) {
			t.Error("the replica gets no vote")
		}
	})
}

// A replica catches up over a link on which long requests miss their deadline.
func TestCatchUpOverANarrowLink(t *testing.T) {
	simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
		c.Kill(2)
		for range 9000 {
			simtest.Do(t, c, 0, "SET", "long", strings.Repeat("x", 1000))
		}
		c.Net.HideProgress()
		c.Net.Narrow(c.Name(0), c.Name(2), 200<<10)
		simtest.Restart(t, c, 2)
		time.Sleep(2 * time.Minute) // the log takes 50 s
		c.Kill(1)
		simtest.Do(t, c, 0, "INCR", "b")
	})
}

// A long entry stops the writes only for the time that it needs to pass the link once, whether or
// not it fits into the network's buffers.
func TestLongEntryIsSentOnce(t *testing.T) {
	for _, size := range []int{200 << 10, 600 << 10} {
		t.Run(strconv.Itoa(size), func(t *testing.T) {
			simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
				const passage = 4 * time.Second // less than a client's request may take
				for _, h := range c.AllBut(0) {
					c.Net.Narrow(c.Name(0), c.Name(h), size/int(passage.Seconds()))
				}
				began := time.Now()
				simtest.Do(t, c, 0, "SET", "long", strings.Repeat("x", size))
				simtest.Do(t, c, 0, "INCR", "b")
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
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		const write, watched = 5 * time.Millisecond, 2 * time.Second
		for h := range c.Hosts {
			c.SlowDisk(h, write)
		}
		simtest.Do(t, c, 0, "EVAL", "for i=1,2000 do redis.call('SET',KEYS[1]..i,1,'PX',2*i) end",
			"1", "{b}")
		time.Sleep(time.Second) // ticks have their fastest pace
		simtest.Do(t, c, 0, "SETRANGE", "b", "1000000", "x")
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
	simtest.Simulate(t, 4, 2, func(t *testing.T, c *sim.Cluster) {
		master := sim.MetaLeader(c) % 2 // so the metadata leader is not its witness
		group := c.Node(master).Map().Group(sim.GroupOf(c, master))
		witness, leaving := c.VotingWitness(group), onlyReplica(c, group)
		replica := c.Node(leaving).Self()
		c.SlowDisk(witness, 2*time.Second)
		c.Call(master, "CLUSTER", "FORGET", string(replica)) // times out, and goes on
		simtest.Do(t, c, master, "SET", sim.KeyOf(c.FirstSlot(master)), "1")

		c.SlowDisk(leaving, 600*time.Millisecond)
		time.Sleep(4 * time.Second) // some attempts to remove it find all commits late
		c.SlowDisk(leaving, 0)
		// without the replica, the master would have stepped down by now
		time.Sleep(10 * time.Second)
		simtest.Do(t, c, master, "SET", sim.KeyOf(c.FirstSlot(master)), "2")

		c.SlowDisk(witness, 0)
		if !sim.Until(time.Minute, func() bool {
			return c.Node(master).Map().Node(replica) == nil
		}) {
			t.Error("the replica is not forgotten, though the witness is quick again")
		}
	})
}

// One of three nodes is forgotten while another one's disk hangs. It keeps its vote in the metadata
// group until that disk works, so the map can still change.
func TestVoterIsForgottenBesideAHangingDisk(t *testing.T) {
	simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
		leader := sim.MetaLeader(c)
		others := c.AllBut(leader)
		replica := c.Node(others[1]).Self()
		resume := c.Hang(others[0])
		defer resume()
		c.Call(leader, "CLUSTER", "FORGET", string(replica)) // times out, and goes on
		simtest.Do(t, c, leader, "ACL", "SETUSER", "alice")
		resume()
		if !sim.Until(time.Minute, func() bool {
			return c.Node(leader).Map().Node(replica) == nil
		}) {
			t.Error("the replica is not forgotten, though the disk works again")
		}
	})
}

// The same with five voters, two of which have such disks: four voters would need one of the two.
func TestVoterIsForgottenBesideTwoHangingDisks(t *testing.T) {
	simtest.Simulate(t, 5, 1, func(t *testing.T, c *sim.Cluster) {
		others := slices.DeleteFunc(c.AllBut(0), func(h int) bool { return h == sim.MetaLeader(c) })
		defer c.Hang(others[0])()
		defer c.Hang(others[1])()
		c.Call(0, "CLUSTER", "FORGET", string(c.Node(others[2]).Self())) // times out, and goes on
		simtest.Do(t, c, 0, "SET", "k", "1")
	})
}

// A witness is so distant that its master could not lead with its answers alone.
func TestReplicaIsForgottenBesideADistantWitness(t *testing.T) {
	simtest.Simulate(t, 4, 2, func(t *testing.T, c *sim.Cluster) {
		master := sim.MetaLeader(c) % 2 // so the metadata leader is not its witness
		group := c.Node(master).Map().Group(sim.GroupOf(c, master))
		c.MoveAway(800*time.Millisecond, c.VotingWitness(group))
		c.Call(master, "CLUSTER", "FORGET", string(c.Node(onlyReplica(c, group)).Self()))
		// without the replica, the master would have stepped down by now
		time.Sleep(10 * time.Second)
		simtest.Do(t, c, master, "SET", sim.KeyOf(c.FirstSlot(master)), "1")
	}, "--cluster-require-full-coverage", "no")
}

// addVerySlowReplica makes a master a replica of host 0, with a disk that takes a little longer
// than a node time-out. Host 0 has to serve all the while.
func addVerySlowReplica(t *testing.T, c *sim.Cluster, host int) {
	simtest.Do(t, c, host, "CLUSTER", "FLUSHSLOTS")
	simtest.Do(t, c, host, "CLUSTER", "REPLICATE", string(c.Node(0).Self()))
	c.SlowDisk(host, 1200*time.Millisecond)
	for range 30 {
		simtest.Do(t, c, 0, "INCR", "b")
		time.Sleep(time.Second) // so few writes let the replica catch up
	}
}

// With a vote, the only replica would be needed for every majority.
func TestVerySlowReplicaWaitsForItsVote(t *testing.T) {
	simtest.Simulate(t, 2, 2, func(t *testing.T, c *sim.Cluster) {
		addVerySlowReplica(t, c, 1)
		c.SlowDisk(1, 0)
		simtest.Await(t, "the replica votes", func() bool { return c.Votes(0, 1) })
	}, "--cluster-require-full-coverage", "no")
}

// A second replica does not wait behind it, and then the group can afford the slow one's vote.
func TestVerySlowReplicaHoldsUpNoOther(t *testing.T) {
	simtest.Simulate(t, 3, 3, func(t *testing.T, c *sim.Cluster) {
		slow, quick := c.ByID(1, 2)
		addVerySlowReplica(t, c, slow)
		simtest.Do(t, c, quick, "CLUSTER", "FLUSHSLOTS")
		simtest.Do(t, c, quick, "CLUSTER", "REPLICATE", string(c.Node(0).Self()))
		simtest.Await(t, "both vote", func() bool { return c.Votes(0, quick) && c.Votes(0, slow) })
	}, "--cluster-require-full-coverage", "no")
}

// One of the metadata group's three voters dies, and the only other node has such a disk. The two
// that are left can change the map, but four voters would need the slow one.
func TestVerySlowNodeReplacesNoVoter(t *testing.T) {
	simtest.Simulate(t, 4, 4, func(t *testing.T, c *sim.Cluster) {
		leader, voters := sim.MetaLeader(c), c.MetaVoters()
		var slow, dead int
		for _, h := range c.AllBut(leader) {
			if slices.Contains(voters, h) {
				dead = h
			} else {
				slow = h
			}
		}
		c.SlowDisk(slow, 2*time.Second)
		c.Kill(dead)
		time.Sleep(15 * time.Second) // for several attempts to promote it
		simtest.Do(t, c, leader, "ACL", "SETUSER", "alice")
		c.SlowDisk(slow, 0)
		simtest.Await(t, "it votes", func() bool { return slices.Contains(c.MetaVoters(), slow) })
	})
}

// Under steady writes a new entry waits behind several others. The replica stores each in time.
func TestSlowFirstReplicaGetsItsVoteUnderLoad(t *testing.T) {
	simtest.Simulate(t, 4, 4, func(t *testing.T, c *sim.Cluster) {
		simtest.Do(t, c, 3, "CLUSTER", "FLUSHSLOTS")
		simtest.Do(t, c, 3, "CLUSTER", "REPLICATE", string(c.Node(0).Self()))
		c.SlowDisk(3, 600*time.Millisecond)
		defer simtest.KeepWriting(c)()
		simtest.Await(t, "the replica votes", func() bool { return c.Votes(0, 3) })
	}, "--cluster-require-full-coverage", "no")
}

// The new replica is too slow for a vote beside a dead voter, so FORGET must not wait for that.
func TestDeadReplicaIsForgottenBesideAVerySlowOne(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		dead, slow := c.Node(3).Self(), 4
		if c.WitnessOf(0, sim.GroupOf(c, 0)) == slow {
			slow = 5
		}
		c.Kill(3)
		time.Sleep(5 * time.Second) // the metadata group has replaced it
		simtest.Do(t, c, slow, "CLUSTER", "REPLICATE", string(c.Node(0).Self()))
		c.SlowDisk(slow, 1200*time.Millisecond)
		time.Sleep(30 * time.Second)                 // it has caught up
		c.Call(0, "CLUSTER", "FORGET", string(dead)) // may answer that the work goes on
		simtest.Await(t, "the dead replica is out", func() bool {
			return c.Node(0).Map().Node(dead) == nil
		})
	})
}

// A cluster grows to three nodes. The slow one cannot have the second vote, but the third.
func TestVerySlowNodeGetsTheThirdVote(t *testing.T) {
	simtest.Simulate(t, 1, 1, func(t *testing.T, c *sim.Cluster) {
		if err := c.AddSpares(2); err != nil {
			t.Fatal(err)
		}
		_, port, _ := strings.Cut(c.Addr(0), ":")
		simtest.Do(t, c, 0, "CLUSTER", "MEET", c.IP(1), port)
		time.Sleep(3 * time.Second) // it has caught up
		c.SlowDisk(1, 1200*time.Millisecond)
		c.Call(0, "CLUSTER", "MEET", c.IP(2), port) // may answer that the work goes on
		if !sim.Until(time.Minute, func() bool { return len(c.Node(0).MetaVoters()) == 3 }) {
			t.Errorf("the voters are %v", c.Node(0).MetaVoters())
		}
	})
}

// The metadata leader waits for a slow node that is to replace a dead voter. Meanwhile it has to
// keep asking about another voter, which only the others reach.
func TestSlowPromotionMarksNobodyAsFailed(t *testing.T) {
	simtest.Simulate(t, 6, 6, func(t *testing.T, c *sim.Cluster) {
		leader, slow := sim.MetaLeader(c), c.AllBut(c.MetaVoters()...)[0]
		voters := c.AllBut(leader, slow)
		c.SlowDisk(slow, 1200*time.Millisecond)
		defer c.SlowDisk(slow, 0)
		c.Net.CutBoth(c.Name(leader), c.Name(voters[0]))
		c.Kill(voters[1])
		if sim.Until(20*time.Second, func() bool {
			return c.Node(leader).Map().Node(c.Node(voters[0]).Self()).Failed
		}) {
			t.Error("a node that others reach is marked as failed")
		}
	})
}

// A replica whose disk stalls at each write cannot keep the leadership, and each hand-over to it
// stops writes for seconds. So a master that is forgotten waits until that disk is better.
func TestMasterIsForgottenBesideAStallingReplica(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		master, term := c.Node(0).Self(), termOf(c, 0)
		c.SlowDisk(3, 1200*time.Millisecond)
		for i := range 20 {
			if i == 3 {
				go c.Call(1, "CLUSTER", "FORGET", string(master)) // times out, and goes on
			}
			simtest.Do(t, c, 0, "INCR", "b")
			time.Sleep(3 * time.Second) // so few writes let the replica keep up
		}
		if now := termOf(c, 0); now != term {
			t.Errorf("the term has gone from %d to %d", term, now)
		}
		c.SlowDisk(3, 0)
		if !sim.Until(time.Minute, func() bool { return c.Node(1).Map().Node(master) == nil }) {
			t.Error("the master is not forgotten, though the disk is quick again")
		}
	})
}

// onlyReplica returns the host of the replica in a group of two members.
func onlyReplica(c *sim.Cluster, g *slotmap.Group) int {
	return c.HostOf(g.Members[1-slices.Index(g.Members, g.Leader)])
}
