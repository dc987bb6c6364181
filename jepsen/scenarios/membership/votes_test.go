package membership

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/resp/server/cluster"
	"github.com/redoubtdb/redoubt/slotmap"
)

// A node never has two votes in a group, as a witness and as a data member: with two of four lost
// the others would be no majority, and nobody would lead again.
func TestOneVoteForEachNode(t *testing.T) {
	for name, command := range map[string]func(t *testing.T, c *sim.Cluster) simtest.Command{
		"the witness's node becomes a replica": func(t *testing.T, c *sim.Cluster) simtest.Command {
			witness := simtest.SpareWitness(t, c, 1)
			return simtest.On(witness, "REPLICATE", string(c.Node(1).Self()))
		},
		"a replica goes, and a witness comes": func(_ *testing.T, c *sim.Cluster) simtest.Command {
			return simtest.On(4, "REPLICATE", string(c.Node(1).Self()))
		},
	} {
		t.Run(name, func(t *testing.T) {
			simtest.Simulate(t, 5, 2, func(t *testing.T, c *sim.Cluster) {
				simtest.Slow(c, rand.New(rand.NewPCG(1, 1)))
				d := command(t, c)
				done := make(chan error, 1)
				go func() { done <- c.Call(d.Host, d.Words...).Err }()
				for len(done) == 0 || simtest.Lacks(c, simtest.Largest(c)) != "" {
					time.Sleep(time.Millisecond)
					if why := twoVotes(c); why != "" {
						t.Fatal(why)
					}
				}
				if err := <-done; err != nil {
					t.Error(err)
				}
			})
		})
	}
}

// With many keys REPLICATE does not wait until another witness has copied them, so the witness's
// node gets a second vote. It must not keep both while some other member copies: the group has to
// survive the loss of that node.
func TestSecondVoteDoesNotLast(t *testing.T) {
	for name, other := range map[string]func(c *sim.Cluster, spare int) simtest.Command{
		"a third replica copies": func(c *sim.Cluster, spare int) simtest.Command {
			return simtest.On(spare, "REPLICATE", string(c.Node(0).Self()))
		},
		"the first replica moves away": func(c *sim.Cluster, spare int) simtest.Command {
			return simtest.On(1, "REPLICATE", string(c.Node(spare).Self()))
		},
	} {
		t.Run(name, func(t *testing.T) {
			simtest.Bare(t, 6, func(t *testing.T, c *sim.Cluster) {
				witness, spare := witnessBesideSlowSpares(t, c)
				simtest.Do(t, c, witness, "CLUSTER", "REPLICATE", string(c.Node(0).Self()))
				d := other(c, spare)
				simtest.Do(t, c, d.Host, d.Words...)
				simtest.Await(t, "the witness's node has two votes", func() bool {
					return twoVotes(c) != ""
				})
				if !sim.Until(2*time.Second, func() bool { return twoVotes(c) == "" }) {
					t.Error(twoVotes(c))
				}
				simtest.KillUntilFailed(t, c, witness)
				simtest.Await(t, "a write is acknowledged", func() bool {
					return c.Master(0) >= 0 && c.Call(c.Master(0), "SET", "key", "value").Err == nil
				})
			})
		})
	}
}

// pairWithKeys gives host 0 a megabyte of keys and a replica on host 1. It returns the host of
// their witness.
func pairWithKeys(t *testing.T, c *sim.Cluster) (witness int) {
	t.Helper()
	simtest.MasterAndSpares(t, c)
	simtest.Do(t, c, 1, "CLUSTER", "REPLICATE", string(c.Node(0).Self()))
	simtest.Settled(t, c)
	simtest.SetKilobytes(t, c, 0, 1000)
	return c.WitnessOf(0, sim.GroupOf(c, 0))
}

// letCopy lets three seconds pass of a copy from host 0 that must take longer.
func letCopy(t *testing.T, c *sim.Cluster, to int) {
	t.Helper()
	if sim.Until(3*time.Second, func() bool { return c.Votes(0, to) }) {
		t.Fatalf("host %d has its copy too soon", to)
	}
}

// witnessBesideSlowSpares is pairWithKeys. A copy takes ten seconds to the witness's host, and
// minutes to the others, of which it returns one.
func witnessBesideSlowSpares(t *testing.T, c *sim.Cluster) (witness, spare int) {
	t.Helper()
	witness = pairWithKeys(t, c)
	for _, spare = range c.AllBut(0, 1, witness) {
		c.Net.Narrow(c.Name(0), c.Name(spare), 10_000)
	}
	c.Net.Narrow(c.Name(0), c.Name(witness), 100_000)
	for _, h := range []int{1, witness} { // so that the moment of two votes can be seen
		c.Net.Delay(c.Name(h), c.Name(0), 40*time.Millisecond)
	}
	return witness, spare
}

// A witness's node is told to become a replica of that group, and its link to the metadata leader
// breaks, so that the witness stays. It must not become a replica by way of a third node.
func TestWitnessThatCannotMoveStaysOut(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		leader := sim.MetaLeader(c) // its own group has the witness elsewhere
		host := simtest.SpareWitness(t, c, leader)
		// it has a connection, on which the change gets lost
		simtest.Do(t, c, host, "ACL", "SETUSER", "a")
		c.Net.CutBoth(c.Name(host), c.Name(leader))
		simtest.Refused(t, c, host, "unknown", "CLUSTER", "REPLICATE",
			string(c.Node(leader).Self()))
		if m := c.Node(leader).Map(); m.GroupOf(c.Node(host).Self()).ID == sim.GroupOf(c, leader) {
			t.Error("it is a member of the group")
		}
	})
}

// twoVotes names a node that has two votes in a group, "" if there is none.
func twoVotes(c *sim.Cluster) string {
	for _, h := range c.Hosts {
		for _, g := range h.Node.Groups() {
			votes := make(map[slotmap.NodeID]int)
			for _, m := range g.Members {
				if m.Voter {
					votes[m.Node]++
				}
				if votes[m.Node] > 1 {
					return fmt.Sprintf("%s has two votes in group %s", m.Node, g.ID)
				}
			}
		}
	}
	return ""
}

// A replica takes a dead one's place. While it reads the group's log, with the members of that
// time, it does not say that its group is complete: somebody might then discard the master.
func TestNewReplicaIsPendingUntilItVotes(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		simtest.SetKeys(t, c, 0, "b", 0, 2000) // slot 3300, of hosts 0 and 3
		c.Kill(3)
		if err := c.AddSpares(1); err != nil {
			t.Fatal(err)
		}
		simtest.Do(t, c, 6, "CLUSTER", "MEET", c.Name(0), "7000")
		simtest.Together(t, c, 7, 0, 6)
		c.SlowDisk(6, 50*time.Millisecond)
		simtest.Do(t, c, 6, "CLUSTER", "REPLICATE", string(c.Node(0).Self()))
		for end := time.Now().Add(20 * time.Second); !c.Votes(0, 6); time.Sleep(time.Millisecond) {
			if c.Node(6).Unsettled() == "" && !c.Votes(0, 6) {
				t.Fatal("the new replica has no vote, and says that nothing is pending")
			}
			if time.Now().After(end) {
				t.Fatal("the new replica gets no vote")
			}
		}
	})
}

// The disks of two voters of the metadata group hang, and later a third voter dies. Learners have
// taken the votes of the two by then.
func TestVotersWithHangingDisksAreReplaced(t *testing.T) {
	simtest.Simulate(t, 9, 3, func(t *testing.T, c *sim.Cluster) {
		leader, voters := sim.MetaLeader(c), slices.DeleteFunc(c.MetaVoters(), c.LeadsMeta)
		defer c.Hang(voters[0])()
		defer c.Hang(voters[1])()
		simtest.Do(t, c, leader, "ACL", "SETUSER", "before")
		time.Sleep(20 * time.Second) // beyond slotmap.LastingSilence
		if c.Node(leader).Map().Node(c.Node(voters[0]).Self()).Failed {
			t.Error("a node that may still serve reads is marked as failed")
		}
		c.Kill(voters[2])
		simtest.Do(t, c, leader, "ACL", "SETUSER", "after")
	})
}

// A new node is alone in its data group, and in the zone of the metadata leader. It gets no vote
// that another zone had.
func TestVotersStayInThreeZones(t *testing.T) {
	simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
		leader := sim.MetaLeader(c)
		simtest.NewNode(t, c)
		for host, zone := range []int{0, 1, 2, leader} {
			simtest.Do(t, c, host, "CONFIG", "SET", "availability-zone", fmt.Sprint("z", zone))
		}
		time.Sleep(10 * time.Second) // many rounds of the planner, none of which may give it a vote
		if voters := c.MetaVoters(); slices.Contains(voters, 3) {
			t.Errorf("hosts %v vote; %d and 3 are in one zone", voters, leader)
		}
	})
}

// A lone master gets two replicas. It hands over to the first and moves to another group, while it
// still sends its snapshot to the second. It keeps its vote and its keys until that one has them.
func TestMovedMasterVotesUntilReplaced(t *testing.T) {
	simtest.Bare(t, 5, func(t *testing.T, c *sim.Cluster) {
		const quick, slow, other = 1, 2, 3
		simtest.MasterAndSpares(t, c)
		simtest.SetKilobytes(t, c, 0, 1000)
		master, group := c.Node(0).Self(), sim.GroupOf(c, 0)
		for _, h := range c.AllBut(0, quick) {
			c.Net.Narrow(c.Name(0), c.Name(h), 100_000)
		}
		for _, h := range []int{slow, quick} {
			simtest.Do(t, c, h, "CLUSTER", "REPLICATE", string(master))
		}
		simtest.Await(t, "a replica votes", func() bool { return c.Votes(0, quick) })
		simtest.Do(t, c, quick, "CLUSTER", "FAILOVER")
		simtest.ReplicateSoon(t, c, 0, other)
		simtest.Await(t, "the former master is removed", func() bool {
			return !c.Counts(quick, group, master)
		})
		if !c.Votes(quick, slow) {
			t.Error("one disk has the only copy of the keys")
		}
	}, "--raft-snapshot-entries", "100", "--raft-trailing-entries", "10")
}

// One of four voters is dead, and not wanted any more. It goes though a new replica still copies
// the data: until then the group needs each of the other three, and could replace none of them.
func TestDeadFourthVoteDoesNotLast(t *testing.T) {
	for name, lose := range map[string]func(t *testing.T, c *sim.Cluster, quick, slow int){
		"a replica is replaced": forgetBesideACopy,
		"the witness dies":      loseWitnessBesideACopy,
	} {
		t.Run(name, func(t *testing.T) {
			simtest.Bare(t, 7, func(t *testing.T, c *sim.Cluster) {
				spares := c.AllBut(0, 1, pairWithKeys(t, c))
				c.Net.Narrow(c.Name(0), c.Name(spares[1]), 100_000)
				lose(t, c, spares[0], spares[1])
				letCopy(t, c, spares[1])
				c.Kill(1)
				if !sim.Until(20*time.Second, func() bool {
					return c.Call(0, "SET", "k", "v").Err == nil
				}) {
					t.Error("the group has not survived the loss of a replica")
				}
			}, "--raft-snapshot-entries", "100", "--raft-trailing-entries", "10",
				"--cluster-node-timeout", "3000")
		})
	}
}

// forgetBesideACopy gives host 0 a second replica, which dies, and is forgotten while the slow host
// copies the data in its place. The witness that comes meanwhile is the fourth voter.
func forgetBesideACopy(t *testing.T, c *sim.Cluster, quick, slow int) {
	t.Helper()
	simtest.Do(t, c, quick, "CLUSTER", "REPLICATE", string(c.Node(0).Self()))
	simtest.Settled(t, c)
	dead := simtest.KillUntilFailed(t, c, quick)
	simtest.ReplicateSoon(t, c, slow, 0)
	go c.Call(0, "CLUSTER", "FORGET", string(dead))
}

// loseWitnessBesideACopy gives host 0 two more replicas, and kills its witness when one votes.
func loseWitnessBesideACopy(t *testing.T, c *sim.Cluster, quick, slow int) {
	t.Helper()
	witness := c.WitnessOf(0, sim.GroupOf(c, 0))
	for _, h := range []int{slow, quick} {
		simtest.Do(t, c, h, "CLUSTER", "REPLICATE", string(c.Node(0).Self()))
	}
	simtest.Await(t, "a second replica votes", func() bool { return c.Votes(0, quick) })
	if !c.Votes(0, witness) {
		t.Fatal("the witness has lost its vote")
	}
	simtest.KillUntilFailed(t, c, witness)
}

// A master's only replica is forgotten. The master needs the witness's vote until that is removed
// too, so it must not say that nothing is pending: somebody might then stop the witness's node.
func TestLoneMasterIsPendingWhileItNeedsTheWitness(t *testing.T) {
	simtest.Simulate(t, 4, 2, func(t *testing.T, c *sim.Cluster) {
		const master, other, replica = 0, 1, 2
		for _, h := range c.AllBut() {
			c.SlowDisk(h, 20*time.Millisecond)
		}
		id := sim.GroupOf(c, master)
		go c.Call(other, "CLUSTER", "FORGET", string(c.Node(replica).Self()))
		for end := time.Now().Add(time.Minute); time.Now().Before(end); time.Sleep(
			time.Millisecond) {
			synctest.Wait() // so that the two looks are of one moment
			groups, pending := c.Node(master).Groups(), c.Node(master).Unsettled()
			own := slices.IndexFunc(groups, func(g cluster.GroupStatus) bool { return g.ID == id })
			switch members := groups[own].Members; {
			case pending != "":
			case len(members) == 2:
				t.Fatalf("nothing is pending, and the group needs both of %+v", members)
			case len(members) == 1:
				return
			}
		}
		t.Error("the master is not left alone")
	})
}

// A replica moves away and another is forgotten, while a new one copies the data. The only node for
// a witness is the one that has moved. It has a vote already, and the group must survive its loss.
func TestMovedReplicaGetsNoSecondVote(t *testing.T) {
	simtest.Bare(t, 5, func(t *testing.T, c *sim.Cluster) {
		const moved, forgotten, added, other = 1, 2, 3, 4
		simtest.MasterAndSpares(t, c)
		simtest.ReplicateSoon(t, c, moved, 0)
		simtest.ReplicateSoon(t, c, forgotten, 0)
		simtest.Settled(t, c)
		simtest.SetKilobytes(t, c, 0, 1000)
		c.Net.Narrow(c.Name(0), c.Name(added), 50_000)
		simtest.ReplicateSoon(t, c, added, 0)
		simtest.ReplicateSoon(t, c, moved, other)
		simtest.KillUntilFailed(t, c, other)
		go c.Call(0, "CLUSTER", "FORGET", string(c.Node(forgotten).Self()))
		simtest.Await(t, "the witness is placed", func() bool {
			return c.WitnessOf(0, sim.GroupOf(c, 0)) == moved
		})
		letCopy(t, c, added)
		c.Kill(moved)
		simtest.Await(t, "the new replica votes", func() bool { return c.Votes(0, added) })
	})
}

// A lone master gets two replicas, and the disk of one hangs during its copy. The other two must
// not be the only voters for as long as that lasts.
func TestWitnessComesForAReplicaWhoseDiskHangs(t *testing.T) {
	simtest.Bare(t, 5, func(t *testing.T, c *sim.Cluster) {
		simtest.MasterAndSpares(t, c)
		simtest.SetKilobytes(t, c, 0, 1000)
		spares := c.AllBut(0, sim.MetaLeader(c))
		quick, slow := spares[0], spares[1]
		c.Net.Narrow(c.Name(0), c.Name(slow), 100_000)
		simtest.ReplicateSoon(t, c, slow, 0)
		simtest.ReplicateSoon(t, c, quick, 0)
		letCopy(t, c, slow)
		defer c.Hang(slow)()
		simtest.Await(t, "the disk is marked", func() bool {
			c.Call(0, "ACL", "SETUSER", "a") // something to write
			return c.Node(0).Map().Node(c.Node(slow).Self()).DiskHangs
		})
		simtest.Await(t, "a witness votes", func() bool {
			witness := c.WitnessOf(0, sim.GroupOf(c, 0))
			return witness >= 0 && c.Votes(0, witness)
		})
	})
}

// The witness's node is forgotten while a second replica copies the data, and the master's link to
// that replica is cut. The map knows of no fault, but the group has to get another witness.
func TestWitnessComesForAReplicaBehindACutLink(t *testing.T) {
	simtest.Bare(t, 6, func(t *testing.T, c *sim.Cluster) {
		witness := pairWithKeys(t, c)
		master := masterBesideMetaLeader(t, c)
		spare := c.AllBut(0, 1, witness, sim.MetaLeader(c))[0]
		c.Net.Narrow(c.Name(master), c.Name(spare), 100_000)
		simtest.ReplicateSoon(t, c, spare, master)
		group, id := sim.GroupOf(c, master), c.Node(witness).Self()
		simtest.Await(t, "the replica is added", func() bool {
			return c.Counts(master, group, c.Node(spare).Self())
		})
		c.Net.CutBoth(c.Name(master), c.Name(spare))
		go c.Call(master, "CLUSTER", "FORGET", string(id))
		simtest.Await(t, "the witness is removed", func() bool {
			return !c.Counts(master, group, id)
		})
		if next := c.WitnessOf(master, group); next < 0 || !c.Votes(master, next) {
			t.Error("only the master and one replica vote")
		}
	})
}

// A master gets a replica, and does not reach the safest node for their witness. It has the witness
// moved to the replica's zone. That one must not be moved back before it has its copy and its vote.
func TestMovedWitnessGetsItsVote(t *testing.T) {
	simtest.Bare(t, 4, func(t *testing.T, c *sim.Cluster) {
		const replica, safest, reached = 1, 2, 3
		simtest.MasterAndSpares(t, c)
		for host, zone := range []string{"a", "b", "c", "b"} {
			simtest.Do(t, c, host, "CONFIG", "SET", "availability-zone", zone)
		}
		simtest.SetKilobytes(t, c, 0, 1000)
		simtest.Settled(t, c)
		c.Net.CutBoth(c.Name(0), c.Name(safest))
		c.Net.Narrow(c.Name(0), c.Name(reached), 100_000)
		simtest.ReplicateSoon(t, c, replica, 0)
		if !sim.Until(2*time.Minute, func() bool { return c.Votes(0, reached) }) {
			t.Error("only the master and the replica vote")
		}
	})
}

// The map has moved a witness back behind a cut link, so the former one keeps its vote. When that
// one's disk is full, or its node is forgotten, a third node gets the vote.
func TestWitnessThatKeptItsVoteIsReplaced(t *testing.T) {
	for name, end := range map[string]func(c *sim.Cluster, host int){
		"full": func(c *sim.Cluster, host int) { c.Hosts[host].Full.Store(true) },
		"forgotten": func(c *sim.Cluster, host int) {
			go c.Call(0, "CLUSTER", "FORGET", string(c.Node(host).Self()))
		},
	} {
		t.Run(name, func(t *testing.T) {
			simtest.Bare(t, 5, func(t *testing.T, c *sim.Cluster) {
				voter, third := witnessMovedBack(t, c)
				group, id := sim.GroupOf(c, 0), c.Node(voter).Self()
				time.Sleep(time.Minute) // the silent witness has long been given up
				end(c, voter)
				simtest.Await(t, "the witness is removed", func() bool {
					return !c.Counts(0, group, id)
				})
				if !c.Votes(0, third) {
					t.Error("only the master and the replica vote")
				}
			})
		})
	}
}

// witnessMovedBack gives host 0 a replica, and cuts its link to the safest node for their witness.
// It returns when the map names that node again, while one of the two others votes.
func witnessMovedBack(t *testing.T, c *sim.Cluster) (voter, third int) {
	t.Helper()
	const replica, safest = 1, 2
	simtest.MasterAndSpares(t, c)
	for host, zone := range []string{"a", "b", "c", "b", "b"} {
		simtest.Do(t, c, host, "CONFIG", "SET", "availability-zone", zone)
	}
	simtest.Settled(t, c)
	c.Net.CutBoth(c.Name(0), c.Name(safest))
	simtest.ReplicateSoon(t, c, replica, 0)
	simtest.Await(t, "the witness is moved back", func() bool {
		return (c.Votes(0, 3) || c.Votes(0, 4)) && c.WitnessOf(0, sim.GroupOf(c, 0)) == safest
	})
	if c.Votes(0, 3) {
		return 3, 4
	}
	return 4, 3
}

// A new witness moves away from a full disk before it has a vote, but the next disk is full too.
// When the first one has room again, the witness goes back there.
func TestWitnessWithoutRoomGoesBack(t *testing.T) {
	simtest.Bare(t, 4, func(t *testing.T, c *sim.Cluster) {
		const replica = 1
		simtest.MasterAndSpares(t, c)
		simtest.SetKilobytes(t, c, 0, 200)
		simtest.Do(t, c, 0, "SAVE")
		group := sim.GroupOf(c, 0)
		for _, h := range c.AllBut(0, replica) {
			c.Fill(h, "witness-", "snapshot")
		}
		simtest.ReplicateSoon(t, c, replica, 0)
		simtest.Await(t, "a witness is placed", func() bool { return c.WitnessOf(0, group) >= 0 })
		first := c.WitnessOf(0, group)
		second := c.AllBut(0, replica, first)[0]
		c.Hosts[first].Full.Store(true)
		simtest.Await(t, "the witness has moved", func() bool {
			return c.WitnessOf(0, group) == second
		})
		c.Hosts[second].Full.Store(true)
		c.Hosts[first].Full.Store(false)
		simtest.RunsOn(t, c, first)
		if !sim.Until(3*time.Minute, func() bool { return c.Votes(0, first) }) {
			t.Error("only the master and the replica vote")
		}
	}, "--raft-trailing-entries", "10")
}
