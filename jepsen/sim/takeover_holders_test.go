package sim

import (
	"errors"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/slotmap"
)

// A master that has more than its replica is started again, and the witness is dead. While the
// master loads its keys, or waits for space on its disk, TAKEOVER is refused to the replica.
func TestTakeoverWhileTheMasterLoads(t *testing.T) {
	for _, full := range []bool{false, true} {
		simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
			const key, slot, master, replica = "a", 15495, 2, 5
			group := c.Node(master).Map().GroupOf(c.Node(master).Self())
			c.Net.CutBoth(c.Name(master), c.Name(replica))
			do(t, c, master, "SET", key, "1")
			c.Kill(c.hostOf(group.Witness))
			c.Kill(master)
			c.Net.Reset(c.Name(master), c.Name(replica)) // what was on its way is lost
			c.Net.HealAll()
			c.hasManyKeys(master)
			if full {
				c.hosts[master].disk.SetFault(func(what, name string) error {
					if what == "open" && strings.HasPrefix(name, "group-") {
						return syscall.ENOSPC
					}
					return nil
				})
			}
			started := make(chan error, 1)
			go func() { started <- c.Start(master) }()
			time.Sleep(loadingTime / 2) // the witness is marked as failed, and the master is not
			refused(t, c, replica, "not opened", "CLUSTER", "FAILOVER", "TAKEOVER")
			c.hosts[master].disk.SetFault(nil)
			if err := <-started; err != nil {
				t.Fatal(err)
			}
			if !Until(20*time.Second, func() bool { return c.Master(slot) >= 0 }) {
				t.Fatal("the slot has no master")
			}
			if got := do(t, c, c.Master(slot), "GET", key); got != "1" {
				t.Errorf("the key is %q", got)
			}
		}, "--cluster-require-full-coverage", "no")
	}
}

// movedAway lets the master of a group, which has the key "a", and its witness lose their disks,
// and sends the replica to another master before anybody knows. Then the two come back. It returns
// the group as it was, and a host that had no part in it.
func movedAway(t *testing.T, c *Cluster, master, replica int) (group *slotmap.Group, other int) {
	t.Helper()
	do(t, c, master, "SET", "a", "1")
	do(t, c, master, "WAIT", "1", "5000")
	time.Sleep(2 * time.Second) // the map is stored
	group = c.Node(replica).Map().GroupOf(c.Node(replica).Self())
	lost := []int{master, c.hostOf(group.Witness)}
	other = 1 - min(lost[1]%3, 1)
	for _, h := range lost {
		c.Kill(h)
		c.Wipe(h, false)
	}
	do(t, c, replica, "CLUSTER", "REPLICATE", string(c.Node(other).Self()))
	for _, h := range lost {
		if err := c.Start(h); err != nil {
			t.Fatal(err)
		}
	}
	time.Sleep(10 * time.Second) // they are members again, without data
	return group, other
}

// The only copy of a group's keys is on a node that has moved away. TAKEOVER on the empty master
// says how to get at them, and not that this node should be stopped.
func TestTakeoverNamesWhoMovedAway(t *testing.T) {
	simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
		const master, replica = 2, 5
		group, _ := movedAway(t, c, master, replica)
		refused(t, c, master, "CLUSTER REPLICATE "+string(group.Leader),
			"CLUSTER", "FAILOVER", "TAKEOVER")
		comeBack(t, c, replica, group)
	}, "--cluster-require-full-coverage", "no")
}

// comeBack sends a node back to a group, which it takes over with the key "a".
func comeBack(t *testing.T, c *Cluster, host int, group *slotmap.Group) {
	t.Helper()
	do(t, c, host, "CLUSTER", "REPLICATE", string(group.Leader))
	takeOver(t, c, host)
	if got := do(t, c, host, "GET", "a"); got != "1" {
		t.Errorf("the key is %q", got)
	}
}

// Somebody wants to forget that node, which cannot come to its end. It can still go back, and
// says so itself.
func TestForgottenNodeGoesBackWithTheKeys(t *testing.T) {
	simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
		const master, replica = 2, 5
		group, other := movedAway(t, c, master, replica)
		if c.Call(other, "CLUSTER", "FORGET", string(c.Node(replica).Self())).Err == nil {
			t.Fatal("it is forgotten")
		}
		time.Sleep(10 * time.Second) // it is out of the group that it had moved to
		for _, h := range []int{master, replica} {
			refused(t, c, h, "REPLICATE "+string(group.Leader), "CLUSTER", "FAILOVER", "TAKEOVER")
		}
		comeBack(t, c, replica, group)
		if c.Node(replica).Map().Node(c.Node(replica).Self()).Leaving {
			t.Error("it is still to be forgotten")
		}
		if got := do(t, c, replica, "WAIT", "1", "5000"); got != "1" {
			t.Errorf("it has %s replicas", got)
		}
	}, "--cluster-require-full-coverage", "no")
}

// Somebody wants to reset and forget the empty master. The group would end with it, and the node
// that has moved away would remove the keys.
func TestResetOfAMasterWhoseKeysMovedAway(t *testing.T) {
	simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
		const master, replica = 2, 5
		group, other := movedAway(t, c, master, replica)
		refused(t, c, master, "CLUSTER REPLICATE "+string(group.Leader), "CLUSTER", "RESET")
		if c.Call(other, "CLUSTER", "FORGET", string(group.Leader)).Err == nil {
			t.Error("it is forgotten")
		}
		time.Sleep(5 * time.Second) // whoever wanted to remove the keys has had the time
		comeBack(t, c, replica, group)
	}, "--cluster-require-full-coverage", "no")
}

// The same while the node that has the keys is down.
func TestResetOfAMasterWhoseKeysAreOutOfReach(t *testing.T) {
	simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
		const master, replica = 2, 5
		group, other := movedAway(t, c, master, replica)
		c.Kill(replica)
		time.Sleep(10 * time.Second) // other groups do without it
		refused(t, c, master, "does not answer", "CLUSTER", "RESET")
		if c.Call(other, "CLUSTER", "FORGET", string(group.Leader)).Err == nil {
			t.Error("it is forgotten")
		}
		if err := c.Start(replica); err != nil {
			t.Fatal(err)
		}
		time.Sleep(5 * time.Second) // whoever wanted to remove the keys has had the time
		comeBack(t, c, replica, group)
	}, "--cluster-require-full-coverage", "no")
}

// resetBeforeRejoining lets a host lose its disk, and resets it before it has found its cluster.
func resetBeforeRejoining(t *testing.T, c *Cluster, host int) {
	t.Helper()
	c.Kill(host)
	c.Wipe(host, false)
	c.Isolate(host)
	if err := c.Start(host); err != nil {
		t.Fatal(err)
	}
	do(t, c, host, "CLUSTER", "RESET")
	c.Net.HealAll()
	time.Sleep(10 * time.Second) // the metadata group does without it
}

// The empty master is reset while it cannot know where the keys are. It is not forgotten until the
// node that has them has taken the group over.
func TestForgetOfAMasterWhoseKeysMovedAway(t *testing.T) {
	simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
		const master, replica = 2, 5
		group, other := movedAway(t, c, master, replica)
		resetBeforeRejoining(t, c, master)
		id := string(group.Leader)
		for _, h := range []int{other, replica} {
			refused(t, c, h, "CLUSTER REPLICATE "+id, "CLUSTER", "FORGET", id)
		}
		comeBack(t, c, replica, group)
		do(t, c, other, "CLUSTER", "FORGET", id)
	}, "--cluster-require-full-coverage", "no")
}

// The same, but the node with the keys is down. The master is forgotten when that node has been
// given up, or has come back without them.
func TestForgetOfAMasterWhoseKeysAreLost(t *testing.T) {
	for _, returns := range []bool{false, true} {
		simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
			const master, replica = 2, 5
			group, other := movedAway(t, c, master, replica)
			resetBeforeRejoining(t, c, master)
			holder := string(c.Node(replica).Self())
			c.Kill(replica)
			time.Sleep(10 * time.Second) // it is marked as failed
			refused(t, c, other, holder, "CLUSTER", "FORGET", string(group.Leader))
			if returns {
				c.Wipe(replica, false)
				if err := c.Start(replica); err != nil {
					t.Fatal(err)
				}
			} else {
				c.Call(other, "CLUSTER", "FORGET", holder) // cannot finish before the group has ended
			}
			if !Until(time.Minute, func() bool {
				return c.Call(other, "CLUSTER", "FORGET", string(group.Leader)).Err == nil
			}) {
				t.Error("the master is not forgotten")
			}
		}, "--cluster-require-full-coverage", "no")
	}
}

// The node that has taken a group over loses its disk before anybody has copied it. The old master
// comes back, and loads the keys of the older generation: the empty node must not take over again.
func TestTakeoverWhileAnOlderGenerationLoads(t *testing.T) {
	simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
		const key, master, replica = "a", 2, 5
		do(t, c, master, "SET", key, "1")
		do(t, c, master, "WAIT", "1", "5000")
		time.Sleep(2 * time.Second) // the map is stored
		_, witness := loseMajority(t, c, replica)
		c.Kill(replica)
		c.Wipe(replica, false)
		c.hasManyKeys(master)
		started := make(chan error, 1)
		go func() { started <- c.Start(master) }()
		if err := errors.Join(c.Start(witness), c.Start(replica)); err != nil {
			t.Fatal(err)
		}
		time.Sleep(loadingTime / 2) // all are members again
		refused(t, c, replica, "not opened", "CLUSTER", "FAILOVER", "TAKEOVER")
		c.hosts[master].disk.SetFault(nil)
		if err := <-started; err != nil {
			t.Fatal(err)
		}
		takeOver(t, c, master)
		if got := do(t, c, master, "GET", key); got != "1" {
			t.Errorf("the key is %q", got)
		}
	}, "--cluster-require-full-coverage", "no")
}

// All members of a group are lost, and the node of its witness joins it and takes it over. It has
// the writes in the witness's log.
func TestTakeoverBesideTheWitness(t *testing.T) {
	simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
		witness := witnessJoinsLostGroup(t, c, func(master int) { do(t, c, master, "SET", "a", "1") })
		takeOver(t, c, witness)
		if got := do(t, c, witness, "GET", "a"); got != "1" {
			t.Errorf("the key is %q", got)
		}
	}, "--cluster-require-full-coverage", "no")
}

// The same, and the witness has exchanged the beginning of its log for the master's snapshot.
func TestTakeoverBesideTheWitnessWithASnapshot(t *testing.T) {
	simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
		const writes = 2500
		witness := witnessJoinsLostGroup(t, c, func(master int) {
			countSlowly(t, c, master, "a", writes) // the witness looks at its log every ten seconds
		})
		takeOver(t, c, witness)
		if got := do(t, c, witness, "GET", "a"); got != strconv.Itoa(writes) {
			t.Errorf("the key is %q", got)
		}
	}, "--cluster-require-full-coverage", "no", "--raft-snapshot-entries", "100")
}

// witnessJoinsLostGroup kills the replica of the key "a", calls write, and kills the master. Then
// the node of their witness joins the group. It returns that host.
func witnessJoinsLostGroup(t *testing.T, c *Cluster, write func(master int)) (witness int) {
	t.Helper()
	const master, replica = 2, 5
	group := c.Node(master).Map().GroupOf(c.Node(master).Self())
	witness = c.hostOf(group.Witness)
	c.Kill(replica)
	write(master)
	c.Kill(master)
	replicateLost(t, c, witness, group.Leader)
	await(t, "its own map with the move", func() bool { return groupOf(c, witness) == group.ID })
	return witness
}

// replicateLost has one of six nodes join the group of a lost master.
func replicateLost(t *testing.T, c *Cluster, host int, lost slotmap.NodeID) {
	t.Helper()
	var err error
	if !Until(time.Minute, func() bool {
		c.Call((host+3)%6, "CLUSTER", "FAILOVER") // only a replica may be sent to another master
		err = c.Call(host, "CLUSTER", "REPLICATE", string(lost)).Err
		return err == nil
	}) {
		t.Fatalf("REPLICATE is refused: %v", err)
	}
}

// Two replicas are cut off, elect one of them, and are lost. The master takes the group over, and
// is lost too when a new replica has its writes. Then one of the two comes back. Its log has a term
// as high as the new replica's, and more entries, but is of the older generation.
func TestTakeoverPrefersTheLaterGeneration(t *testing.T) {
	simulate(t, 9, 3, func(t *testing.T, c *Cluster) {
		const origin, old, other, fresh = 0, 3, 6, 7
		slot := c.firstSlot(origin)
		for _, h := range c.allBut(old, other) {
			c.Net.CutBoth(c.Name(h), c.Name(old))
			c.Net.CutBoth(c.Name(h), c.Name(other))
		}
		await(t, "a master behind the cut", func() bool { return c.Master(slot) > origin })
		for range 50 {
			do(t, c, c.Master(slot), "SET", keyOf(slot), "older")
		}
		c.Kill(old, other)
		c.Net.HealAll()
		takeOver(t, c, origin)
		id := c.Node(origin).Self()
		await(t, "REPLICATE", func() bool {
			return c.Call(fresh, "CLUSTER", "REPLICATE", string(id)).Err == nil
		})
		do(t, c, origin, "SET", keyOf(slot), "kept")
		do(t, c, origin, "WAIT", "1", "10000")
		await(t, "a witness", func() bool { return c.Node(origin).Map().GroupOf(id).Witness != "" })
		await(t, "five live voters of the metadata group", func() bool {
			voters := c.metaVoters()
			return len(voters) == 5 && slices.Min(voters) >= 0
		})
		witness := c.Node(origin).Map().GroupOf(id).Witness
		c.Kill(origin, c.hostOf(witness))
		back(t, c, old)
		await(t, "the map", func() bool { // or the refusal may name one of the dead
			m := c.Node(old).Map()
			return m.Node(id).Failed && m.Node(witness).Failed && !m.Node(c.Node(old).Self()).Failed
		})
		refused(t, c, old, string(c.Node(fresh).Self()), "CLUSTER", "FAILOVER", "TAKEOVER")
		takeOver(t, c, fresh)
		mustKeep(t, c, slot)
	}, "--cluster-require-full-coverage", "no")
}

// The master of an idle group cannot call its replica, which therefore knows no leader, and lacks
// no entry. The master would go on acknowledging writes until it heard of the new generation.
func TestTakeoverAsksWhetherAMemberLeads(t *testing.T) {
	simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
		master := (metaLeader(c) + 1) % 3
		replica := master + 3
		time.Sleep(40 * time.Second) // the ticks of an idle group become rare
		c.Net.DropDials(c.Name(master), c.Name(replica), busPort)
		c.Net.Reset(c.Name(master), c.Name(replica))
		await(t, "no leader", c.Node(replica).Leaderless)
		refused(t, c, replica, "has a leader", "CLUSTER", "FAILOVER", "TAKEOVER")
	})
}

// The same, but the master is distant, and needs a round trip of its own for the proof that it
// leads. If TAKEOVER were accepted, a write in that moment would make the master the origin, and
// that would wait for the replica which it cannot call.
func TestTakeoverWaitsForADistantMastersProof(t *testing.T) {
	for _, roundTrip := range []time.Duration{450 * time.Millisecond, 600 * time.Millisecond} {
		t.Run(roundTrip.String(), func(t *testing.T) {
			simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
				master := (metaLeader(c) + 1) % 3
				replica, key := master+3, keyOf(c.firstSlot(master))
				c.moveAway(roundTrip, master)
				time.Sleep(100 * time.Second) // the ticks of an idle group become rare
				c.Net.DropDials(c.Name(master), c.Name(replica), busPort)
				c.Net.Reset(c.Name(master), c.Name(replica))
				await(t, "no leader", c.Node(replica).Leaderless)
				go func() {
					Until(30*time.Second, func() bool {
						return c.Node(replica).Map().Group(groupOf(c, replica)).Generation > 0
					})
					c.Call(master, "SET", key, "1")
				}()
				for range 2 { // the first attempt may find no connection
					c.Call(replica, "CLUSTER", "FAILOVER", "TAKEOVER")
				}
				time.Sleep(2 * time.Minute)
				do(t, c, master, "SET", key, "2")
			}, "--cluster-node-timeout", "5000")
		})
	}
}

// A TAKEOVER is committed, and its origin waits for a member that has fallen silent. The origin
// must not move away meanwhile: nobody else would begin the generation.
func TestWaitingOriginStaysInItsGroup(t *testing.T) {
	simulate(t, 6, 2, func(t *testing.T, c *Cluster) {
		time.Sleep(5 * time.Second) // until the votes are spread
		leader := metaLeader(c)
		master := 1 - leader%2
		// Without a leader the first member is shown as the master, and refuses REPLICATE anyway.
		silent, origin := c.byID(master+2, master+4)
		group, key := groupOf(c, master), keyOf(c.firstSlot(master))
		do(t, c, master, "SET", key, "1")
		do(t, c, master, "WAIT", "2", "5000")
		mended := make(chan struct{})
		c.hosts[silent].disk.SetFault(func(_, name string) error {
			if name == "group-"+string(group) { // it answers, but cannot store a vote
				<-mended
			}
			return nil
		})
		killUntilFailed(t, c, master)
		c.Net.Delay(c.Name(leader), c.Name(origin), 200*time.Millisecond)
		var operator sync.WaitGroup
		operator.Go(func() { beginTakeover(t, c, origin) })
		await(t, "the commit", func() bool { return c.Node(leader).Map().Group(group).Generation > 0 })
		c.Net.CutBoth(c.Name(origin), c.Name(silent))
		close(mended)
		operator.Wait()
		refused(t, c, origin, "only copy", "CLUSTER", "REPLICATE", string(c.Node(1-master).Self()))
		c.Net.HealAll()
		awaitValue(t, c, origin, key, "1")
	}, "--cluster-require-full-coverage", "no")
}

// The node with a group's keys has moved away, and is down during a TAKEOVER, whose origin is lost
// before it leads. That node can still go back, as its refusal of RESET advises.
func TestNodeGoesBackWithAnOlderGeneration(t *testing.T) {
	simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
		const master, replica = 2, 5
		group, _ := movedAway(t, c, master, replica)
		killUntilFailed(t, c, replica)
		c.fill(master, "group-"+string(group.ID)+".", "group")
		beginTakeover(t, c, master)
		killUntilFailed(t, c, master)
		back(t, c, replica)
		await(t, "the news", func() bool { return c.Node(replica).Map().Group(group.ID).Generation > 0 })
		refused(t, c, replica, "REPLICATE that master again", "CLUSTER", "RESET")
		comeBack(t, c, replica, group)
	}, "--cluster-require-full-coverage", "no")
}

// Master and witness have just been started, and have no leader yet, when the replica is told to
// take over. They answer it, but are cut off from the metadata leader, and hear of the new
// generation late. Until then they can elect the master, whose writes must stay.
func TestTakeoverWaitsUntilTheMembersKnow(t *testing.T) {
	simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
		s := shardWithoutMetaLeader(t, c)
		key, leader := keyOf(s.slot), metaLeader(c)
		do(t, c, s.master, "SET", key, "0")
		time.Sleep(40 * time.Second) // the ticks of an idle group become rare
		c.Kill(s.master, s.witness)
		time.Sleep(10 * time.Second) // the metadata group replaces their votes
		c.Net.CutBoth(c.Name(leader), c.Name(s.master))
		c.Net.CutBoth(c.Name(leader), c.Name(s.witness))
		var calls sync.WaitGroup
		calls.Go(func() { back(t, c, s.master) })
		back(t, c, s.witness)
		calls.Wait()
		calls.Go(func() { c.Call(s.replica, "CLUSTER", "FAILOVER", "TAKEOVER") })
		acked := 0
		for range 100 {
			if c.Node(s.master).Serves(s.slot) && c.Call(s.master, "INCR", key).Err == nil {
				acked++
			}
			time.Sleep(100 * time.Millisecond)
		}
		calls.Wait()
		c.Net.HealAll()
		start(t, c)
		if got, _ := strconv.Atoi(do(t, c, c.masterSoon(key), "GET", key)); got < acked {
			t.Errorf("%d of %d acknowledged writes are left", got, acked)
		}
	}, "--cluster-require-full-coverage", "no")
}

// The new master of a TAKEOVER loses its disk before the old one is back. Both then run empty
// members of the new generation, when a map arrives that was rebuilt without it. The old master's
// closed store is the only copy of the keys, also after a restart.
func TestClosedStoreOutlivesAMissedTakeover(t *testing.T) {
	for _, command := range []string{"RESET", "TAKEOVER"} {
		t.Run(command, func(t *testing.T) { testClosedStoreOutlivesAMissedTakeover(t, command) })
	}
}

func testClosedStoreOutlivesAMissedTakeover(t *testing.T, command string) {
	simulate(t, 8, 4, func(t *testing.T, c *Cluster) {
		const master, replica = 3, 7 // slot 15495
		do(t, c, master, "SET", "a", "1")
		witness := c.witnessOf(master, groupOf(c, master))
		rebuilder := c.allBut(master, replica, witness)[0]
		c.Isolate(rebuilder)
		time.Sleep(10 * time.Second) // other votes have replaced its own
		c.Kill(master, witness)
		c.Wipe(witness, false)
		takeOver(t, c, replica)
		c.Kill(replica)
		c.Wipe(replica, false)
		back(t, c, master, replica, witness)
		time.Sleep(10 * time.Second) // they open members of the new generation
		c.rebuildMeta(t, rebuilder)
		c.Net.HealAll()
		time.Sleep(20 * time.Second) // until all follow the rebuilt map
		if command == "RESET" {
			refused(t, c, master, "the only copy", "CLUSTER", "RESET")
		}
		c.Kill(master)
		back(t, c, master)
		time.Sleep(5 * time.Second) // until it has looked at its stores
		if command == "RESET" {
			refused(t, c, master, "the only copy", "CLUSTER", "RESET")
		} else {
			refused(t, c, replica, "may hold acknowledged writes", "CLUSTER", "FAILOVER", "TAKEOVER")
		}
		c.Call(master, "CLUSTER", "FAILOVER", "TAKEOVER")
		time.Sleep(10 * time.Second) // time to delete the key
		awaitOnAnyHost(t, c, "a", "1")
	}, "--cluster-require-full-coverage", "no")
}

// A master is lost while two new replicas copy. One has stored its snapshot, and is still loading
// it. TAKEOVER on the other one, which has nothing, must not discard those keys.
func TestTakeoverCountsASnapshotThatIsBeingLoaded(t *testing.T) {
	bare(t, 5, func(t *testing.T, c *Cluster) {
		const loading, empty = 1, 2
		masterAndSpares(t, c)
		setKilobytes(t, c, 0, 1000)
		for _, h := range c.allBut(0, loading) {
			c.Net.Narrow(c.Name(0), c.Name(h), 50_000)
		}
		c.hosts[loading].snapshots.ReadTime.Store(int64(loadingTime))
		for _, h := range []int{loading, empty} {
			do(t, c, h, "CLUSTER", "REPLICATE", string(c.Node(0).Self()))
		}
		await(t, "the snapshot is stored", func() bool {
			return c.Info(loading, "raft_snapshot_index", "INFO", "raft") > "0"
		})
		killUntilFailed(t, c, 0)
		refusedForLong(t, c, empty, string(c.Node(loading).Self()))
		await(t, "the other replica takes over", func() bool {
			c.Call(loading, "CLUSTER", "FAILOVER", "TAKEOVER")
			return c.Master(0) >= 0
		})
		if r := c.Call(c.Master(0), "EXISTS", "0"); r.Value.Integer() != 1 {
			t.Errorf("host %d serves without the keys (%v)", c.Master(0), r.Err)
		}
	}, "--raft-snapshot-entries", "100", "--raft-trailing-entries", "10")
}
