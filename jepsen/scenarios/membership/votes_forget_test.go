package membership

import (
	"slices"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/slotmap"
)

// How long a forgotten member keeps its vote: see shardgroup/learners.go.

// A master is forgotten, and hands over while it sends its snapshot to a new replica. That one
// answers the next master nothing until it has the snapshot, but is not dead. The forgotten vote
// stays, or one disk would have the only copy of the keys.
func TestForgottenMasterVotesUntilReplaced(t *testing.T) {
	simtest.Bare(t, 6, func(t *testing.T, c *sim.Cluster) {
		witness := pairWithKeys(t, c)
		master, group, spare := c.Node(0).Self(), sim.GroupOf(c, 0), c.AllBut(0, 1, witness)[0]
		for _, h := range c.AllBut(0, 1) {
			c.Net.Narrow(c.Name(0), c.Name(h), 200_000)
		}
		simtest.Do(t, c, spare, "CLUSTER", "REPLICATE", string(master))
		simtest.Await(t, "the replica is added", func() bool {
			return c.Counts(0, group, c.Node(spare).Self())
		})
		done := make(chan error, 1)
		go func() { done <- c.Call(witness, "CLUSTER", "FORGET", string(master)).Err }()
		simtest.Await(t, "the master is forgotten", func() bool {
			if !c.Counts(1, group, master) && !c.Votes(1, spare) {
				t.Fatal("the master is removed before the new replica votes")
			}
			return len(done) > 0 && c.Node(1).Map().Node(master) == nil
		})
	}, "--raft-snapshot-entries", "100", "--raft-trailing-entries", "10")
}

// The same holds when the new replica has just got the snapshot, and its first answer to the next
// master is still on its way.
func TestForgottenVoteOutlastsTheSnapshot(t *testing.T) {
	simtest.Bare(t, 6, func(t *testing.T, c *sim.Cluster) {
		witness := pairWithKeys(t, c)
		master, group := c.Node(0).Self(), sim.GroupOf(c, 0)
		spare := c.AllBut(0, 1, witness, sim.MetaLeader(c))[0]
		for _, h := range c.AllBut(0, 1) {
			c.Net.Narrow(c.Name(0), c.Name(h), 100_000)
		}
		simtest.Do(t, c, spare, "CLUSTER", "REPLICATE", string(master))
		simtest.Await(t, "the replica is added", func() bool {
			return c.Counts(0, group, c.Node(spare).Self())
		})
		simtest.Do(t, c, 1, "CLUSTER", "FAILOVER")
		c.Net.Delay(c.Name(spare), c.Name(1), time.Second)
		simtest.Await(t, "the replica has the snapshot", func() bool {
			return c.Counts(spare, group, master)
		})
		go c.Call(1, "CLUSTER", "FORGET", string(master))
		simtest.Await(t, "the former master is removed", func() bool {
			return !c.Counts(1, group, master)
		})
		if !c.Votes(1, spare) {
			t.Error("the new replica has no vote yet")
		}
	}, "--raft-snapshot-entries", "100", "--raft-trailing-entries", "10",
		"--cluster-node-timeout", "5000")
}

// A replica of three is forgotten, and the witness is placed on a node that still loads its own
// keys. It is silent until then, but not dead: the group must survive the loss of its master.
func TestForgottenVoteWaitsForALoadingNode(t *testing.T) {
	simtest.Bare(t, 4, func(t *testing.T, c *sim.Cluster) {
		started := trioBesideALoadingNode(t, c)
		answer := c.Call(0, "CLUSTER", "FORGET", string(c.Node(2).Self()))
		c.Kill(0)
		if err := <-started; err != nil {
			t.Fatal(err)
		}
		if !sim.Until(time.Minute, func() bool {
			return c.Call(1, "SET", "key", "value").Err == nil
		}) {
			t.Errorf("the group has no master; FORGET has answered %q", answer.Value.String())
		}
	})
}

// When that node has loaded its keys and started the witness, it no longer says that it gets ready.
// The master has yet to connect to the witness then, and the forgotten vote stays.
func TestForgottenVoteOutlastsTheLoading(t *testing.T) {
	const forgotten, loading = 2, 3
	// The master asks every two seconds. In one of these runs it does so just after the start.
	for phase := time.Duration(0); phase < 2400*time.Millisecond; phase += 400 * time.Millisecond {
		simtest.Bare(t, 4, func(t *testing.T, c *sim.Cluster) {
			started := trioBesideALoadingNode(t, c)
			c.Net.Delay(c.Name(loading), c.Name(0), 200*time.Millisecond)
			time.Sleep(phase)
			group, id := sim.GroupOf(c, 0), c.Node(forgotten).Self()
			go c.Call(0, "CLUSTER", "FORGET", string(id))
			simtest.Await(t, "the replica is removed", func() bool {
				return !c.Counts(0, group, id)
			})
			if !c.Votes(0, loading) {
				t.Error("only the master and one replica vote")
			}
			if err := <-started; err != nil {
				t.Fatal(err)
			}
		})
	}
}

// trioBesideALoadingNode gives host 0 replicas on hosts 1 and 2, and restarts host 3. It returns
// while that one loads its keys; started has the result of its start.
func trioBesideALoadingNode(t *testing.T, c *sim.Cluster) (started chan error) {
	t.Helper()
	simtest.MasterAndSpares(t, c)
	master, loading := c.Node(0).Self(), c.Node(3).Self()
	for _, h := range []int{1, 2} {
		simtest.Do(t, c, h, "CLUSTER", "REPLICATE", string(master))
	}
	simtest.Settled(t, c)
	simtest.Await(t, "host 3 is no witness any more", func() bool {
		return len(c.Node(3).Groups()) == 2
	})
	opened := simtest.HasManyKeys(c, 3)
	simtest.KillUntilFailed(t, c, 3)
	started = make(chan error, 1)
	go func() { started <- c.Start(3) }()
	simtest.Await(t, "the node is up, and loads", func() bool {
		return opened.Load() > 0 && !c.Node(0).Map().Node(loading).Failed
	})
	return started
}

// The disk of a new replica hangs in the middle of the snapshot. FORGET of a dead replica does not
// wait for that copy.
func TestForgetDoesNotWaitForAHangingCopy(t *testing.T) {
	simtest.Bare(t, 6, func(t *testing.T, c *sim.Cluster) {
		witness := pairWithKeys(t, c)
		spare := c.AllBut(0, 1, witness, sim.MetaLeader(c))[0]
		c.Net.Narrow(c.Name(0), c.Name(spare), 100_000)
		simtest.Do(t, c, spare, "CLUSTER", "REPLICATE", string(c.Node(0).Self()))
		simtest.Await(t, "the replica copies", func() bool {
			return c.PendingHas(spare, "yet to copy")
		})
		defer c.Hang(spare)()
		dead := simtest.KillUntilFailed(t, c, 1)
		simtest.Await(t, "the dead replica is forgotten", func() bool {
			return c.Call(0, "CLUSTER", "FORGET", string(dead)).Err == nil
		})
	}, "--raft-snapshot-entries", "100", "--raft-trailing-entries", "10")
}

// A replica of three is forgotten, and the witness that comes in its place needs a while for its
// copy. The replica's vote counts until then: two voters could not lose one.
func TestForgottenVoteStaysUntilReplaced(t *testing.T) {
	simtest.Simulate(t, 5, 2, func(t *testing.T, c *sim.Cluster) {
		simtest.SetKeys(t, c, 0, "b", 0, 200)
		group := c.Node(0).Map().GroupOf(c.Node(0).Self()).ID
		for _, i := range []int{1, 3} { // one of them will be the witness
			c.Hosts[i].Disk.SetFault(func(what, _ string) error {
				if what == "snapshot" {
					time.Sleep(700 * time.Millisecond) // the copy outlasts several rounds of the leader loop
				}
				return nil
			})
		}
		done := make(chan error, 1)
		id := string(c.Node(4).Self())
		go func() { done <- c.Call(0, "CLUSTER", "FORGET", id).Err }()
		if !sim.Until(time.Minute, func() bool {
			for _, g := range c.Node(0).Groups() {
				voters := 0
				for _, m := range g.Members {
					if m.Voter {
						voters++
					}
				}
				if g.ID == group && voters < 3 {
					t.Fatalf("the group has %d voters", voters)
				}
			}
			return len(done) > 0 && simtest.Lacks(c, simtest.Largest(c)) == ""
		}) {
			t.Fatal(simtest.Lacks(c, simtest.Largest(c)))
		}
	}, "--raft-snapshot-entries", "64", "--raft-trailing-entries", "16")
}

// The only node outside a group of three has a disk that hangs, and so gets no witness. FORGET of a
// dead replica does not wait for one.
func TestForgetWaitsForNoWitnessOnAHangingDisk(t *testing.T) {
	simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
		const dead, outside = 2, 3
		simtest.NewNode(t, c)
		simtest.Settled(t, c)
		defer c.Hang(outside)()
		simtest.Await(t, "the disk is marked, and the three have the votes", func() bool {
			c.Call(0, "ACL", "SETUSER", "a") // something to write
			return c.Node(0).Map().Node(c.Node(outside).Self()).DiskHangs &&
				len(c.Node(0).MetaVoters()) == 3 && !slices.Contains(c.MetaVoters(), outside)
		})
		id := c.Node(dead).Self()
		c.Kill(dead)
		simtest.Await(t, "the dead replica is forgotten", func() bool {
			return c.Call(0, "CLUSTER", "FORGET", string(id)).Err == nil
		})
	})
}

// A replica of three is forgotten, and the witness that comes in its place dies during its copy.
// Another node gets that role in a moment, so the replica's vote stays: two could not lose one.
func TestForgottenVoteWaitsForTheNextWitness(t *testing.T) {
	simtest.Bare(t, 7, func(t *testing.T, c *sim.Cluster) {
		const forgotten = 2
		pairWithKeys(t, c)
		simtest.Do(t, c, forgotten, "CLUSTER", "REPLICATE", string(c.Node(0).Self()))
		simtest.Settled(t, c)
		group, id := sim.GroupOf(c, 0), c.Node(forgotten).Self()
		awaitNoFormer(t, c, 0, group)
		for _, h := range c.AllBut(0, 1, forgotten) {
			c.Net.Narrow(c.Name(0), c.Name(h), 100_000)
		}
		go c.Call(0, "CLUSTER", "FORGET", string(id))
		simtest.Await(t, "a witness is added", func() bool {
			witness := c.Node(0).Map().Group(group).Witness
			return witness != "" && c.Counts(0, group, witness)
		})
		first := c.WitnessOf(0, group)
		letCopy(t, c, first)
		c.Kill(first)
		simtest.Await(t, "the replica is removed", func() bool { return !c.Counts(0, group, id) })
		if witness := c.WitnessOf(0, group); witness < 0 || !c.Votes(0, witness) {
			t.Error("only the master and one replica vote")
		}
	}, "--raft-snapshot-entries", "100", "--raft-trailing-entries", "10")
}

// The only replica in a cluster of two is forgotten while a new node copies the data in its place.
// With a short node time-out a pause makes it seem dead before the master steps down. It stays, or
// one disk would have the only copy of the keys.
func TestForgottenSecondVoterOutlastsAPause(t *testing.T) {
	for name, story := range map[string]struct {
		snapshotEntries string
		pause           func(c *sim.Cluster) (resume func())
	}{
		"its disk hangs beside a snapshot": {"100", func(c *sim.Cluster) func() {
			return c.Hang(1)
		}},
		"the master is cut off while it sends its log": {"100000", func(c *sim.Cluster) func() {
			c.Isolate(0)
			return c.Net.HealAll
		}},
	} {
		t.Run(name, func(t *testing.T) {
			simtest.Simulate(t, 2, 1, func(t *testing.T, c *sim.Cluster) {
				forgetSecondVoter(t, c, story.pause)
			},
				"--raft-snapshot-entries", story.snapshotEntries, "--raft-trailing-entries", "10",
				"--cluster-node-timeout", "300")
		})
	}
}

func forgetSecondVoter(t *testing.T, c *sim.Cluster, pause func(c *sim.Cluster) (resume func())) {
	const forgotten, spare = 1, 2
	simtest.SetKilobytes(t, c, 0, 1000)
	if err := c.AddSpares(1); err != nil {
		t.Fatal(err)
	}
	c.Net.Narrow(c.Name(0), c.Name(spare), 30_000)
	simtest.Meet(t, c, spare, 0)
	simtest.ReplicateSoon(t, c, spare, 0)
	c.Net.Delay(c.Name(forgotten), c.Name(0), 100*time.Millisecond)
	group, id := sim.GroupOf(c, 0), c.Node(forgotten).Self()
	go c.Call(0, "CLUSTER", "FORGET", string(id))
	letCopy(t, c, spare)
	if !c.Counts(0, group, id) {
		t.Fatal("the replica is removed without a pause")
	}
	resume := pause(c)
	go c.Call(0, "SET", "key", "value")
	time.Sleep(2 * time.Second) // the length of the pause
	resume()
	if !sim.Until(3*time.Minute, func() bool { return !c.Counts(0, group, id) }) {
		t.Fatal("the replica is not removed")
	}
	if !c.VotesWithKeys(0, spare) {
		t.Error("one disk has the only copy of the keys")
	}
}

// A replica of three is forgotten, and the only node for a witness is far away. With a new
// connection its first answer takes more than a node time-out. The replica's vote stays.
func TestForgottenVoteWaitsForADistantWitness(t *testing.T) {
	simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
		const forgotten, distant = 2, 3
		simtest.SetKilobytes(t, c, 0, 500)
		simtest.NewNode(t, c)
		simtest.Settled(t, c)
		c.Net.Narrow(c.Name(0), c.Name(distant), 100_000)
		c.Net.Delay(c.Name(distant), c.Name(0), 250*time.Millisecond)
		group, id := sim.GroupOf(c, 0), c.Node(forgotten).Self()
		go c.Call(0, "CLUSTER", "FORGET", string(id))
		simtest.Await(t, "the replica is removed", func() bool { return !c.Counts(0, group, id) })
		if !c.Votes(0, distant) {
			t.Error("only the master and one replica vote")
		}
	})
}

// A dead replica of three is forgotten. The witness that comes in its place is sent the keys, since
// the dead one lacks some, and has no room for them. FORGET does not wait for that copy.
func TestForgetWaitsForNoWitnessWithoutRoom(t *testing.T) {
	simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
		const dead, outside = 2, 3
		simtest.NewNode(t, c)
		simtest.Settled(t, c)
		id := simtest.KillUntilFailed(t, c, dead)
		simtest.SetKilobytes(t, c, 0, 100)
		simtest.Do(t, c, 0, "SAVE")
		c.Fill(outside, "witness-", "snapshot")
		simtest.Await(t, "the dead replica is forgotten", func() bool {
			return c.Call(0, "CLUSTER", "FORGET", string(id)).Err == nil
		})
	}, "--raft-trailing-entries", "10")
}

// A master's only replica is forgotten while its replacement copies the log. The link to that one
// is cut for a moment, and its node is well. The forgotten vote stays.
func TestForgottenVoteOutlastsAShortCut(t *testing.T) {
	simtest.Bare(t, 6, func(t *testing.T, c *sim.Cluster) {
		const forgotten = 1
		witness := pairWithKeys(t, c)
		spare := c.AllBut(0, forgotten, witness, sim.MetaLeader(c))[0]
		c.Net.Narrow(c.Name(0), c.Name(spare), 50_000)
		simtest.ReplicateSoon(t, c, spare, 0)
		group, id := sim.GroupOf(c, 0), c.Node(forgotten).Self()
		go c.Call(0, "CLUSTER", "FORGET", string(id))
		letCopy(t, c, spare)
		letCopy(t, c, spare) // it is not new any more
		c.Net.CutBoth(c.Name(0), c.Name(spare))
		time.Sleep(3 * time.Second) // the length of the cut
		c.Net.HealAll()
		simtest.Await(t, "the replica is removed", func() bool { return !c.Counts(0, group, id) })
		if !c.VotesWithKeys(0, spare) {
			t.Error("one disk has the only copy of the keys")
		}
	})
}

// masterBesideMetaLeader returns the master of hosts 0 and 1, after a FAILOVER if that has led the
// metadata group too.
func masterBesideMetaLeader(t *testing.T, c *sim.Cluster) int {
	t.Helper()
	if sim.MetaLeader(c) != 0 {
		return 0
	}
	simtest.Do(t, c, 1, "CLUSTER", "FAILOVER")
	simtest.Await(t, "host 1 is the master", func() bool { return c.Master(0) == 1 })
	return 1
}

// A replica of three is forgotten, and the master's first connections to the only node for a
// witness fail. The replica's vote stays.
func TestForgottenVoteWaitsForTheFirstConnection(t *testing.T) {
	simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
		const forgotten, outside = 2, 3
		simtest.NewNode(t, c)
		simtest.Settled(t, c)
		master := masterBesideMetaLeader(t, c)
		group, id := sim.GroupOf(c, master), c.Node(forgotten).Self()
		c.Net.CutBoth(c.Name(master), c.Name(outside))
		go c.Call(master, "CLUSTER", "FORGET", string(id))
		if sim.Until(4*time.Second, func() bool { return !c.Counts(master, group, id) }) {
			t.Fatal("only the master and one replica vote")
		}
		c.Net.HealAll()
		simtest.Await(t, "the replica is removed", func() bool {
			return !c.Counts(master, group, id)
		})
	})
}

// A new replica is cut off from its master, but not from the metadata leader, so the map knows of
// no fault. FORGET of the other replica does not wait for it for ever.
func TestForgetDoesNotWaitForALearnerOutOfReach(t *testing.T) {
	simtest.Bare(t, 6, func(t *testing.T, c *sim.Cluster) {
		witness := pairWithKeys(t, c)
		master := masterBesideMetaLeader(t, c)
		replica, spare := c.Node(1-master).Self(), c.AllBut(0, 1, witness, sim.MetaLeader(c))[0]
		c.Net.Narrow(c.Name(master), c.Name(spare), 100_000)
		simtest.ReplicateSoon(t, c, spare, master)
		group, learner := sim.GroupOf(c, master), c.Node(spare).Self()
		simtest.Await(t, "the replica is added", func() bool {
			return c.Counts(master, group, learner)
		})
		c.Net.CutBoth(c.Name(master), c.Name(spare))
		go c.Call(master, "CLUSTER", "FORGET", string(replica))
		simtest.Await(t, "the other replica is removed", func() bool {
			return !c.Counts(master, group, replica)
		})
		if c.Node(master).Map().Node(learner).HasFault() {
			t.Error("the map has marked the new replica")
		}
	})
}

// The witness's node is forgotten while a second replica copies the data, and that replica dies.
// The group is about to get another witness, so the forgotten vote stays.
func TestForgottenVoteWaitsForTheWitnessAskedFor(t *testing.T) {
	simtest.Bare(t, 6, func(t *testing.T, c *sim.Cluster) {
		witness := pairWithKeys(t, c)
		spare := c.AllBut(0, 1, witness, sim.MetaLeader(c))[0]
		for _, h := range c.AllBut(0, 1, witness) {
			c.Net.Narrow(c.Name(0), c.Name(h), 100_000)
		}
		simtest.ReplicateSoon(t, c, spare, 0)
		group, id := sim.GroupOf(c, 0), c.Node(witness).Self()
		simtest.Await(t, "the map drops the witness", func() bool {
			return c.WitnessOf(0, group) < 0
		})
		go c.Call(0, "CLUSTER", "FORGET", string(id))
		letCopy(t, c, spare)
		c.Kill(spare)
		simtest.Await(t, "the witness is removed", func() bool { return !c.Counts(0, group, id) })
		if next := c.WitnessOf(0, group); next < 0 || !c.Votes(0, next) {
			t.Error("only the master and one replica vote")
		}
	})
}

// A replica of three is forgotten, and the master's link to the witness that comes in its place is
// cut. The master has that one replaced, so the replica's vote stays.
func TestForgottenVoteOutlastsAWitnessBehindACutLink(t *testing.T) {
	simtest.Bare(t, 6, func(t *testing.T, c *sim.Cluster) {
		const forgotten = 2
		pairWithKeys(t, c)
		master := masterBesideMetaLeader(t, c)
		simtest.ReplicateSoon(t, c, forgotten, master)
		simtest.Settled(t, c)
		awaitNoFormer(t, c, master, sim.GroupOf(c, master))
		forgetAndCutOffSuccessor(t, c, master, forgotten)
	})
}

// The witness's node is forgotten, and the master's link to the next witness is cut. The master has
// that one replaced although the forgotten one answers, whose vote stays until then.
func TestForgottenWitnessOutlastsASuccessorBehindACutLink(t *testing.T) {
	simtest.Bare(t, 6, func(t *testing.T, c *sim.Cluster) {
		forgotten := pairWithKeys(t, c)
		forgetAndCutOffSuccessor(t, c, masterBesideMetaLeader(t, c), forgotten)
	})
}

// forgetAndCutOffSuccessor forgets the third voter of hosts 0 and 1, and cuts the master's link to
// the witness that comes in its place. Another witness has to vote when the forgotten one is gone.
func forgetAndCutOffSuccessor(t *testing.T, c *sim.Cluster, master, forgotten int) {
	t.Helper()
	group, id := sim.GroupOf(c, master), c.Node(forgotten).Self()
	for _, h := range c.AllBut(0, 1, forgotten) {
		c.Net.Narrow(c.Name(master), c.Name(h), 200_000)
	}
	go c.Call(master, "CLUSTER", "FORGET", string(id))
	simtest.Await(t, "a new witness is placed", func() bool {
		return !slices.Contains([]int{-1, forgotten}, c.WitnessOf(master, group))
	})
	c.Net.CutBoth(c.Name(master), c.Name(c.WitnessOf(master, group)))
	simtest.Await(t, "the forgotten voter is removed", func() bool {
		return !c.Counts(master, group, id)
	})
	if !c.Votes(master, c.WitnessOf(master, group)) {
		t.Error("only the master and one replica vote")
	}
}

// A replica of three is forgotten, and the master reaches no node of the safest zone for a witness.
// However many they are, it finds another node before it gives up the replica's vote.
func TestForgottenVoteOutlastsAZoneBehindCutLinks(t *testing.T) {
	simtest.Bare(t, 12, func(t *testing.T, c *sim.Cluster) {
		const forgotten, reached = 2, 3
		simtest.MasterAndSpares(t, c)
		for host, zone := range "abaacccccccc" {
			simtest.Do(t, c, host, "CONFIG", "SET", "availability-zone", string(zone))
		}
		simtest.ReplicateSoon(t, c, 1, 0)
		simtest.ReplicateSoon(t, c, forgotten, 0)
		simtest.Settled(t, c)
		master := masterBesideMetaLeader(t, c)
		group, id := sim.GroupOf(c, master), c.Node(forgotten).Self()
		awaitNoFormer(t, c, master, group)
		for _, h := range c.AllBut(0, 1, forgotten, reached) {
			c.Net.CutBoth(c.Name(master), c.Name(h))
		}
		go c.Call(master, "CLUSTER", "FORGET", string(id))
		simtest.Await(t, "the replica is removed", func() bool {
			return !c.Counts(master, group, id)
		})
		if !c.Votes(master, reached) {
			t.Error("only the master and one replica vote")
		}
	})
}

// awaitNoFormer waits until, by a host's map, a group has let all its former members go.
func awaitNoFormer(t *testing.T, c *sim.Cluster, h int, id slotmap.GroupID) {
	t.Helper()
	simtest.Await(t, "the group lets them go", func() bool {
		return len(c.Node(h).Map().Group(id).Former) == 0
	})
}
