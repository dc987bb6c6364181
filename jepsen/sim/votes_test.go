package sim

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redoubtdb/redoubt/resp/server/cluster"
	"github.com/redoubtdb/redoubt/slotmap"
)

// A node never has two votes in a group, as a witness and as a data member: with two of four lost
// the others would be no majority, and nobody would lead again.
func TestOneVoteForEachNode(t *testing.T) {
	for name, command := range map[string]func(t *testing.T, c *Cluster) command{
		"the witness's node becomes a replica": func(t *testing.T, c *Cluster) command {
			witness := spareWitness(t, c, 1)
			return on(witness, "REPLICATE", string(c.Node(1).Self()))
		},
		"a replica goes, and a witness comes": func(_ *testing.T, c *Cluster) command {
			return on(4, "REPLICATE", string(c.Node(1).Self()))
		},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, 5, 2, func(t *testing.T, c *Cluster) {
				c.slow(rand.New(rand.NewPCG(1, 1)))
				d := command(t, c)
				done := make(chan error, 1)
				go func() { done <- c.Call(d.host, d.words...).Err }()
				for len(done) == 0 || c.lacks(c.largest()) != "" {
					time.Sleep(time.Millisecond)
					if why := c.twoVotes(); why != "" {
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
	for name, other := range map[string]func(c *Cluster, spare int) command{
		"a third replica copies": func(c *Cluster, spare int) command {
			return on(spare, "REPLICATE", string(c.Node(0).Self()))
		},
		"the first replica moves away": func(c *Cluster, spare int) command {
			return on(1, "REPLICATE", string(c.Node(spare).Self()))
		},
	} {
		t.Run(name, func(t *testing.T) {
			bare(t, 6, func(t *testing.T, c *Cluster) {
				witness, spare := witnessBesideSlowSpares(t, c)
				do(t, c, witness, "CLUSTER", "REPLICATE", string(c.Node(0).Self()))
				d := other(c, spare)
				do(t, c, d.host, d.words...)
				await(t, "the witness's node has two votes", func() bool { return c.twoVotes() != "" })
				if !Until(2*time.Second, func() bool { return c.twoVotes() == "" }) {
					t.Error(c.twoVotes())
				}
				killUntilFailed(t, c, witness)
				await(t, "a write is acknowledged", func() bool {
					return c.Master(0) >= 0 && c.Call(c.Master(0), "SET", "key", "value").Err == nil
				})
			})
		})
	}
}

// pairWithKeys gives host 0 a megabyte of keys and a replica on host 1. It returns the host of
// their witness.
func pairWithKeys(t *testing.T, c *Cluster) (witness int) {
	t.Helper()
	masterAndSpares(t, c)
	do(t, c, 1, "CLUSTER", "REPLICATE", string(c.Node(0).Self()))
	settled(t, c)
	setKilobytes(t, c, 0, 1000)
	return c.witnessOf(0, groupOf(c, 0))
}

// letCopy lets three seconds pass of a copy from host 0 that must take longer.
func letCopy(t *testing.T, c *Cluster, to int) {
	t.Helper()
	if Until(3*time.Second, func() bool { return c.votes(0, to) }) {
		t.Fatalf("host %d has its copy too soon", to)
	}
}

// witnessBesideSlowSpares is pairWithKeys. A copy takes ten seconds to the witness's host, and
// minutes to the others, of which it returns one.
func witnessBesideSlowSpares(t *testing.T, c *Cluster) (witness, spare int) {
	t.Helper()
	witness = pairWithKeys(t, c)
	for _, spare = range c.allBut(0, 1, witness) {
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
	simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
		leader := metaLeader(c) // its own group has the witness elsewhere
		host := spareWitness(t, c, leader)
		do(t, c, host, "ACL", "SETUSER", "a") // it has a connection, on which the change gets lost
		c.Net.CutBoth(c.Name(host), c.Name(leader))
		refused(t, c, host, "unknown", "CLUSTER", "REPLICATE", string(c.Node(leader).Self()))
		if m := c.Node(leader).Map(); m.GroupOf(c.Node(host).Self()).ID == groupOf(c, leader) {
			t.Error("it is a member of the group")
		}
	})
}

// twoVotes names a node that has two votes in a group, "" if there is none.
func (c *Cluster) twoVotes() string {
	for _, h := range c.hosts {
		for _, g := range h.node.Groups() {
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
	simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
		set(t, c, 0, "b", 0, 2000) // slot 3300, of hosts 0 and 3
		c.Kill(3)
		if err := c.addSpares(1); err != nil {
			t.Fatal(err)
		}
		do(t, c, 6, "CLUSTER", "MEET", c.Name(0), "7000")
		together(t, c, 7, 0, 6)
		c.slowDisk(6, 50*time.Millisecond)
		do(t, c, 6, "CLUSTER", "REPLICATE", string(c.Node(0).Self()))
		for end := time.Now().Add(20 * time.Second); !c.votes(0, 6); time.Sleep(time.Millisecond) {
			if c.Node(6).Unsettled() == "" && !c.votes(0, 6) {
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
	simulate(t, 9, 3, func(t *testing.T, c *Cluster) {
		leader, voters := metaLeader(c), slices.DeleteFunc(c.metaVoters(), c.leadsMeta)
		defer c.hang(voters[0])()
		defer c.hang(voters[1])()
		do(t, c, leader, "ACL", "SETUSER", "before")
		time.Sleep(20 * time.Second) // beyond slotmap.LastingSilence
		if c.Node(leader).Map().Node(c.Node(voters[0]).Self()).Failed {
			t.Error("a node that may still serve reads is marked as failed")
		}
		c.Kill(voters[2])
		do(t, c, leader, "ACL", "SETUSER", "after")
	})
}

// A new node is alone in its data group, and in the zone of the metadata leader. It gets no vote
// that another zone had.
func TestVotersStayInThreeZones(t *testing.T) {
	simulate(t, 3, 1, func(t *testing.T, c *Cluster) {
		leader := metaLeader(c)
		newNode(t, c)
		for host, zone := range []int{0, 1, 2, leader} {
			do(t, c, host, "CONFIG", "SET", "availability-zone", fmt.Sprint("z", zone))
		}
		time.Sleep(10 * time.Second) // many rounds of the planner, none of which may give it a vote
		if voters := c.metaVoters(); slices.Contains(voters, 3) {
			t.Errorf("hosts %v vote; %d and 3 are in one zone", voters, leader)
		}
	})
}

// A lone master gets two replicas. It hands over to the first and moves to another group, while it
// still sends its snapshot to the second. It keeps its vote and its keys until that one has them.
func TestMovedMasterVotesUntilReplaced(t *testing.T) {
	bare(t, 5, func(t *testing.T, c *Cluster) {
		const quick, slow, other = 1, 2, 3
		masterAndSpares(t, c)
		setKilobytes(t, c, 0, 1000)
		master, group := c.Node(0).Self(), groupOf(c, 0)
		for _, h := range c.allBut(0, quick) {
			c.Net.Narrow(c.Name(0), c.Name(h), 100_000)
		}
		for _, h := range []int{slow, quick} {
			do(t, c, h, "CLUSTER", "REPLICATE", string(master))
		}
		await(t, "a replica votes", func() bool { return c.votes(0, quick) })
		do(t, c, quick, "CLUSTER", "FAILOVER")
		replicateSoon(t, c, 0, other)
		await(t, "the former master is removed", func() bool { return !c.counts(quick, group, master) })
		if !c.votes(quick, slow) {
			t.Error("one disk has the only copy of the keys")
		}
	}, "--raft-snapshot-entries", "100", "--raft-trailing-entries", "10")
}

// One of four voters is dead, and not wanted any more. It goes though a new replica still copies
// the data: until then the group needs each of the other three, and could replace none of them.
func TestDeadFourthVoteDoesNotLast(t *testing.T) {
	for name, lose := range map[string]func(t *testing.T, c *Cluster, quick, slow int){
		"a replica is replaced": forgetBesideACopy,
		"the witness dies":      loseWitnessBesideACopy,
	} {
		t.Run(name, func(t *testing.T) {
			bare(t, 7, func(t *testing.T, c *Cluster) {
				spares := c.allBut(0, 1, pairWithKeys(t, c))
				c.Net.Narrow(c.Name(0), c.Name(spares[1]), 100_000)
				lose(t, c, spares[0], spares[1])
				letCopy(t, c, spares[1])
				c.Kill(1)
				if !Until(20*time.Second, func() bool { return c.Call(0, "SET", "k", "v").Err == nil }) {
					t.Error("the group has not survived the loss of a replica")
				}
			}, "--raft-snapshot-entries", "100", "--raft-trailing-entries", "10",
				"--cluster-node-timeout", "3000")
		})
	}
}

// forgetBesideACopy gives host 0 a second replica, which dies, and is forgotten while the slow host
// copies the data in its place. The witness that comes meanwhile is the fourth voter.
func forgetBesideACopy(t *testing.T, c *Cluster, quick, slow int) {
	t.Helper()
	do(t, c, quick, "CLUSTER", "REPLICATE", string(c.Node(0).Self()))
	settled(t, c)
	dead := killUntilFailed(t, c, quick)
	replicateSoon(t, c, slow, 0)
	go c.Call(0, "CLUSTER", "FORGET", string(dead))
}

// loseWitnessBesideACopy gives host 0 two more replicas, and kills its witness when one votes.
func loseWitnessBesideACopy(t *testing.T, c *Cluster, quick, slow int) {
	t.Helper()
	witness := c.witnessOf(0, groupOf(c, 0))
	for _, h := range []int{slow, quick} {
		do(t, c, h, "CLUSTER", "REPLICATE", string(c.Node(0).Self()))
	}
	await(t, "a second replica votes", func() bool { return c.votes(0, quick) })
	if !c.votes(0, witness) {
		t.Fatal("the witness has lost its vote")
	}
	killUntilFailed(t, c, witness)
}

// A master's only replica is forgotten. The master needs the witness's vote until that is removed
// too, so it must not say that nothing is pending: somebody might then stop the witness's node.
func TestLoneMasterIsPendingWhileItNeedsTheWitness(t *testing.T) {
	simulate(t, 4, 2, func(t *testing.T, c *Cluster) {
		const master, other, replica = 0, 1, 2
		for _, h := range c.allBut() {
			c.slowDisk(h, 20*time.Millisecond)
		}
		id := groupOf(c, master)
		go c.Call(other, "CLUSTER", "FORGET", string(c.Node(replica).Self()))
		for end := time.Now().Add(time.Minute); time.Now().Before(end); time.Sleep(time.Millisecond) {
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
	bare(t, 5, func(t *testing.T, c *Cluster) {
		const moved, forgotten, added, other = 1, 2, 3, 4
		masterAndSpares(t, c)
		replicateSoon(t, c, moved, 0)
		replicateSoon(t, c, forgotten, 0)
		settled(t, c)
		setKilobytes(t, c, 0, 1000)
		c.Net.Narrow(c.Name(0), c.Name(added), 50_000)
		replicateSoon(t, c, added, 0)
		replicateSoon(t, c, moved, other)
		killUntilFailed(t, c, other)
		go c.Call(0, "CLUSTER", "FORGET", string(c.Node(forgotten).Self()))
		await(t, "the witness is placed", func() bool { return c.witnessOf(0, groupOf(c, 0)) == moved })
		letCopy(t, c, added)
		c.Kill(moved)
		await(t, "the new replica votes", func() bool { return c.votes(0, added) })
	})
}

// A lone master gets two replicas, and the disk of one hangs during its copy. The other two must
// not be the only voters for as long as that lasts.
func TestWitnessComesForAReplicaWhoseDiskHangs(t *testing.T) {
	bare(t, 5, func(t *testing.T, c *Cluster) {
		masterAndSpares(t, c)
		setKilobytes(t, c, 0, 1000)
		spares := c.allBut(0, metaLeader(c))
		quick, slow := spares[0], spares[1]
		c.Net.Narrow(c.Name(0), c.Name(slow), 100_000)
		replicateSoon(t, c, slow, 0)
		replicateSoon(t, c, quick, 0)
		letCopy(t, c, slow)
		defer c.hang(slow)()
		await(t, "the disk is marked", func() bool {
			c.Call(0, "ACL", "SETUSER", "a") // something to write
			return c.Node(0).Map().Node(c.Node(slow).Self()).DiskHangs
		})
		await(t, "a witness votes", func() bool {
			witness := c.witnessOf(0, groupOf(c, 0))
			return witness >= 0 && c.votes(0, witness)
		})
	})
}

// The witness's node is forgotten while a second replica copies the data, and the master's link to
// that replica is cut. The map knows of no fault, but the group has to get another witness.
func TestWitnessComesForAReplicaBehindACutLink(t *testing.T) {
	bare(t, 6, func(t *testing.T, c *Cluster) {
		witness := pairWithKeys(t, c)
		master := masterBesideMetaLeader(t, c)
		spare := c.allBut(0, 1, witness, metaLeader(c))[0]
		c.Net.Narrow(c.Name(master), c.Name(spare), 100_000)
		replicateSoon(t, c, spare, master)
		group, id := groupOf(c, master), c.Node(witness).Self()
		await(t, "the replica is added", func() bool {
			return c.counts(master, group, c.Node(spare).Self())
		})
		c.Net.CutBoth(c.Name(master), c.Name(spare))
		go c.Call(master, "CLUSTER", "FORGET", string(id))
		await(t, "the witness is removed", func() bool { return !c.counts(master, group, id) })
		if next := c.witnessOf(master, group); next < 0 || !c.votes(master, next) {
			t.Error("only the master and one replica vote")
		}
	})
}

// A master gets a replica, and does not reach the safest node for their witness. It has the witness
// moved to the replica's zone. That one must not be moved back before it has its copy and its vote.
func TestMovedWitnessGetsItsVote(t *testing.T) {
	bare(t, 4, func(t *testing.T, c *Cluster) {
		const replica, safest, reached = 1, 2, 3
		masterAndSpares(t, c)
		for host, zone := range []string{"a", "b", "c", "b"} {
			do(t, c, host, "CONFIG", "SET", "availability-zone", zone)
		}
		setKilobytes(t, c, 0, 1000)
		settled(t, c)
		c.Net.CutBoth(c.Name(0), c.Name(safest))
		c.Net.Narrow(c.Name(0), c.Name(reached), 100_000)
		replicateSoon(t, c, replica, 0)
		if !Until(2*time.Minute, func() bool { return c.votes(0, reached) }) {
			t.Error("only the master and the replica vote")
		}
	})
}

// The map has moved a witness back behind a cut link, so the former one keeps its vote. When that
// one's disk is full, or its node is forgotten, a third node gets the vote.
func TestWitnessThatKeptItsVoteIsReplaced(t *testing.T) {
	for name, end := range map[string]func(c *Cluster, host int){
		"full": func(c *Cluster, host int) { c.hosts[host].full.Store(true) },
		"forgotten": func(c *Cluster, host int) {
			go c.Call(0, "CLUSTER", "FORGET", string(c.Node(host).Self()))
		},
	} {
		t.Run(name, func(t *testing.T) {
			bare(t, 5, func(t *testing.T, c *Cluster) {
				voter, third := witnessMovedBack(t, c)
				group, id := groupOf(c, 0), c.Node(voter).Self()
				time.Sleep(time.Minute) // the silent witness has long been given up
				end(c, voter)
				await(t, "the witness is removed", func() bool { return !c.counts(0, group, id) })
				if !c.votes(0, third) {
					t.Error("only the master and the replica vote")
				}
			})
		})
	}
}

// witnessMovedBack gives host 0 a replica, and cuts its link to the safest node for their witness.
// It returns when the map names that node again, while one of the two others votes.
func witnessMovedBack(t *testing.T, c *Cluster) (voter, third int) {
	t.Helper()
	const replica, safest = 1, 2
	masterAndSpares(t, c)
	for host, zone := range []string{"a", "b", "c", "b", "b"} {
		do(t, c, host, "CONFIG", "SET", "availability-zone", zone)
	}
	settled(t, c)
	c.Net.CutBoth(c.Name(0), c.Name(safest))
	replicateSoon(t, c, replica, 0)
	await(t, "the witness is moved back", func() bool {
		return (c.votes(0, 3) || c.votes(0, 4)) && c.witnessOf(0, groupOf(c, 0)) == safest
	})
	if c.votes(0, 3) {
		return 3, 4
	}
	return 4, 3
}

// A new witness moves away from a full disk before it has a vote, but the next disk is full too.
// When the first one has room again, the witness goes back there.
func TestWitnessWithoutRoomGoesBack(t *testing.T) {
	bare(t, 4, func(t *testing.T, c *Cluster) {
		const replica = 1
		masterAndSpares(t, c)
		setKilobytes(t, c, 0, 200)
		do(t, c, 0, "SAVE")
		group := groupOf(c, 0)
		for _, h := range c.allBut(0, replica) {
			c.fill(h, "witness-", "snapshot")
		}
		replicateSoon(t, c, replica, 0)
		await(t, "a witness is placed", func() bool { return c.witnessOf(0, group) >= 0 })
		first := c.witnessOf(0, group)
		second := c.allBut(0, replica, first)[0]
		c.hosts[first].full.Store(true)
		await(t, "the witness has moved", func() bool { return c.witnessOf(0, group) == second })
		c.hosts[second].full.Store(true)
		c.hosts[first].full.Store(false)
		runsOn(t, c, first)
		if !Until(3*time.Minute, func() bool { return c.votes(0, first) }) {
			t.Error("only the master and the replica vote")
		}
	}, "--raft-trailing-entries", "10")
}
