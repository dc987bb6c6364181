package failover

import (
	"errors"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/cmd/redoubt-server/node"
	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/resp/server/cluster"
	"github.com/redoubtdb/redoubt/slotmap"
)

// leads reports whether a host leads a group, in whatever term.
func leads(c *sim.Cluster, host int, group node.Leadership) bool {
	return slices.ContainsFunc(c.Node(host).Leaderships(), func(l node.Leadership) bool {
		return l.Meta == group.Meta && l.Group == group.Group
	})
}

// A replica is down, and the master's log begins behind what it has. The witness is replaced, and
// the new one gets a snapshot of the master and takes markers of its own. Then the master's disk is
// lost: what the new witness has brings the replica up to date, with every acknowledged write.
func TestReplacedWitnessHasTheData(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		const tag = "b" // slot 3300, of hosts 0 and 3
		group := c.Node(0).Map().GroupOf(c.Node(0).Self()).ID
		simtest.SetKeys(t, c, 0, tag, 0, 50)
		c.Kill(3)
		simtest.SetKeys(t, c, 0, tag, 50, 300)
		old := c.WitnessOf(0, group)
		c.Kill(old)
		if !sim.Until(10*time.Second, func() bool {
			w := c.WitnessOf(0, group)
			return w >= 0 && w != old
		}) {
			t.Fatal("the witness is not replaced")
		}
		if err := c.Start(old); err != nil {
			t.Fatal(err)
		}
		if !sim.Until(20*time.Second, func() bool { return c.Votes(0, c.WitnessOf(0, group)) }) {
			t.Fatal("the new witness does not vote")
		}
		if !sim.Until(20*time.Second, func() bool {
			return !c.Counts(0, group, c.Node(old).Self())
		}) {
			t.Fatal("the old witness stays")
		}
		// No pause behind the writes: the witness would fetch another snapshot of the master, which
		// makes up for a marker that it should not have taken.
		simtest.SetKeys(t, c, 0, tag, 300, 800)
		c.Kill(0)
		c.Wipe(0, false)
		if err := c.Start(3); err != nil {
			t.Fatal(err)
		}
		if !sim.Until(20*time.Second, func() bool {
			return c.Call(3, "GET", "{"+tag+"}0").Err == nil
		}) {
			t.Fatal("the replica and the witness, two voters of three with their disks, have no " +
				"master")
		}
		for i := range 800 {
			if got := simtest.Do(t, c, 3, "GET", "{"+tag+"}"+strconv.Itoa(i)); got !=
				strconv.Itoa(i) {
				t.Fatalf("key %d is %q", i, got)
			}
		}
		if err := c.Start(0); err != nil {
			t.Fatal(err)
		}
		if err := c.Settle(time.Minute); err != nil {
			t.Error(err)
		}
		simtest.Verify(t, c)
	}, "--raft-snapshot-entries", "64", "--raft-trailing-entries", "16")
}

// A replica is down, and the witness is being replaced. The old witness is elected before the new
// one has anything: its marker must not take the place of the log there. When the master's disk is
// lost later, the new witness brings the replica up to date.
func TestWitnessIsElectedWhileItIsReplaced(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		const tag = "b" // slot 3300, of hosts 0 and 3
		group := c.Node(0).Map().GroupOf(c.Node(0).Self()).ID
		simtest.SetKeys(t, c, 0, tag, 0, 200)
		time.Sleep(time.Second) // the witness is told that it may cut its log
		c.Kill(3)
		simtest.SetKeys(t, c, 0, tag, 200, 300)
		old, next := c.WitnessOf(0, group), -1
		oldID := c.Node(old).Self()
		c.Kill(old)
		if !sim.Until(10*time.Second, func() bool {
			next = c.WitnessOf(0, group)
			return next >= 0
		}) {
			t.Fatal("the witness is not replaced")
		}
		c.Hosts[next].Disk.SetFault(func(what, _ string) error { // it gets nothing of the master
			if what == "snapshot" {
				return syscall.ENOSPC
			}
			return nil
		})
		if err := c.Start(old); err != nil {
			t.Fatal(err)
		}
		if !sim.Until(20*time.Second, func() bool {
			return c.Counts(0, group, c.Node(next).Self())
		}) {
			t.Fatal("the new witness is not taken in")
		}
		time.Sleep(time.Second) // the old one hears of it
		c.Net.CutBoth(c.Name(0), c.Name(next))
		c.Hosts[next].Disk.SetFault(nil)
		restartUntilElected(t, c, 0, old, group)
		time.Sleep(time.Second)
		c.Net.HealAll()
		if !sim.Until(time.Minute, func() bool {
			return c.Votes(0, next) && !c.Counts(0, group, oldID)
		}) {
			t.Fatal("the new witness does not take the place of the old one")
		}
		time.Sleep(time.Second)
		c.Kill(0)
		c.Wipe(0, false)
		if err := c.Start(3); err != nil {
			t.Fatal(err)
		}
		if !sim.Until(20*time.Second, func() bool {
			return c.Call(3, "GET", "{"+tag+"}0").Err == nil
		}) {
			t.Fatal("the replica and the witness, two voters of three with their disks, have no " +
				"master")
		}
		for i := range 300 {
			if got := simtest.Do(t, c, 3, "GET", "{"+tag+"}"+strconv.Itoa(i)); got !=
				strconv.Itoa(i) {
				t.Fatalf("key %d is %q", i, got)
			}
		}
	}, "--raft-snapshot-entries", "64", "--raft-trailing-entries", "16")
}

// restartUntilElected kills a master and starts it again, until its witness wins the election.
func restartUntilElected(t *testing.T, c *sim.Cluster, master, witness int, group slotmap.GroupID) {
	t.Helper()
	for range 100 {
		c.Kill(master)
		time.Sleep(2 * time.Second) // the witness is a candidate by then
		if err := c.Start(master); err != nil {
			t.Fatal(err)
		}
		for began := time.Now(); !c.LeadsGroup(master, group); time.Sleep(time.Millisecond) {
			if c.LeadsGroup(witness, group) {
				return
			}
			if time.Since(began) > time.Minute {
				t.Fatal("nobody is elected")
			}
		}
		time.Sleep(time.Second)
	}
	t.Fatal("the witness is never elected: the test shows nothing")
}

// A witness that was replaced while it was down goes when it is back, although the group's leader
// sends nothing to a member that it does not have any more.
func TestReplacedWitnessGoes(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		group := c.Node(0).Map().GroupOf(c.Node(0).Self()).ID
		old := c.WitnessOf(0, group)
		id := c.Node(old).Self()
		c.Kill(old)
		counted := func(g cluster.GroupStatus) bool {
			return g.ID == group && slices.ContainsFunc(g.Members,
				func(m cluster.MemberStatus) bool { return m.Node == id })
		}
		if !sim.Until(time.Minute, func() bool {
			return !slices.ContainsFunc(c.Node(0).Groups(), counted)
		}) {
			t.Fatal("the witness is not replaced")
		}
		time.Sleep(5 * time.Second) // the leader does not try any more to tell it
		if err := c.Start(old); err != nil {
			t.Fatal(err)
		}
		time.Sleep(10 * time.Second)
		if slices.ContainsFunc(c.Node(old).Groups(),
			func(g cluster.GroupStatus) bool { return g.ID == group }) {
			t.Error("the former witness stays")
		}
	})
}

// A witness is to move to nodes whose disks are full. They go on with their other groups, and take
// the witness when there is space.
func TestWitnessWaitsForSpace(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		group := c.Node(0).Map().GroupOf(c.Node(0).Self()).ID
		old := c.WitnessOf(0, group)
		for i := range 6 {
			if i != old {
				c.Hosts[i].Disk.SetFault(func(what, _ string) error {
					if what == "group" {
						return syscall.ENOSPC
					}
					return nil
				})
			}
		}
		c.Kill(old)
		time.Sleep(30 * time.Second)
		for i := range 6 {
			if i != old {
				simtest.Do(t, c, i, "PING")
				c.Hosts[i].Disk.SetFault(nil)
			}
		}
		if !sim.Until(10*time.Second, func() bool {
			w := c.WitnessOf(0, group)
			return w >= 0 && w != old && c.Votes(0, w)
		}) {
			t.Error("the group has no witness that votes")
		}
		if err := errors.Join(c.Start(old), c.Settle(time.Minute)); err != nil {
			t.Error(err)
		}
	})
}

// A witness was replaced while its node was down, and the disk is full when that comes back. The
// node serves its other groups, and the witness goes when there is space.
func TestFormerWitnessWaitsForSpace(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		group := c.Node(0).Map().GroupOf(c.Node(0).Self()).ID
		old := c.WitnessOf(0, group)
		c.Kill(old)
		if !sim.Until(time.Minute, func() bool {
			w := c.WitnessOf(0, group)
			return w >= 0 && w != old && c.Votes(0, w)
		}) {
			t.Fatal("the witness is not replaced")
		}
		disk := c.Hosts[old].Disk
		var refused atomic.Int32
		disk.SetFault(func(what, name string) error {
			if what == "open" && strings.HasPrefix(name, "witness-") {
				refused.Add(1)
				return syscall.ENOSPC
			}
			return nil
		})
		if err := c.Start(old); err != nil {
			t.Fatal(err)
		}
		time.Sleep(10 * time.Second)
		if simtest.Do(t, c, old, "PING"); refused.Load() == 0 {
			t.Fatal("nobody has tried to open the witness")
		}
		disk.SetFault(nil)
		if !sim.Until(10*time.Second, func() bool {
			names, err := disk.GroupNames()
			return err == nil && !slices.Contains(names, "witness-"+string(group))
		}) {
			t.Error("the former witness stays")
		}
		if err := c.Settle(time.Minute); err != nil {
			t.Error(err)
		}
	})
}

// A witness moves away from a disk that has no room for the shorter list of stores, so its store
// cannot be deleted. That is done when there is room.
func TestFormerWitnessIsDeletedLater(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		group := sim.GroupOf(c, 0)
		old := c.WitnessOf(0, group)
		stored := func() bool {
			names, err := c.Hosts[old].Disk.GroupNames()
			return err != nil || slices.Contains(names, "witness-"+string(group))
		}
		c.Fill(old, "", "file", "config")
		c.Hosts[old].Full.Store(true)
		if !sim.Until(time.Minute, func() bool {
			return !strings.Contains(simtest.Do(t, c, old, "CLUSTER", "GROUPS"), string(group))
		}) {
			t.Fatal("the witness is not stopped")
		}
		if sim.Until(3*time.Second, func() bool { return !stored() }) {
			t.Fatal("a store that is still listed was deleted")
		}
		simtest.RunsOn(t, c, old)
		if !sim.Until(10*time.Second, func() bool { return !stored() }) {
			t.Error("the former witness's store stays")
		}
	})
}

// A replica is moved to another group, and its master has just died, with writes that only the
// witness has besides. The two that are left are a majority of the group: the witness is elected
// and hands over to the replica, which serves again when the operator has moved it back.
func TestMasterDiesAsItsReplicaMoves(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		master := c.Node(0).Self()
		group := c.Node(0).Map().GroupOf(master).ID
		witness := c.WitnessOf(0, group)
		for leads(c, witness, node.Leadership{Meta: true}) { // the master would hear of the move
			c.Stop(witness)
			if err := errors.Join(c.Start(witness), c.Settle(time.Minute)); err != nil {
				t.Fatal(err)
			}
			witness = c.WitnessOf(0, group)
		}
		for i := range 6 {
			if i != 0 && i != witness {
				c.Net.CutBoth(c.Name(0), c.Name(i))
			}
		}
		simtest.SetKeys(t, c, 0, "b", 0, 20)
		if !sim.Until(10*time.Second, func() bool {
			return slices.ContainsFunc([]int{1, 2, 3, 4, 5}, func(i int) bool {
				return leads(c, i, node.Leadership{Meta: true})
			})
		}) {
			t.Fatal("the majority has no metadata leader")
		}
		// The witness can hand nothing over to the replica before it has moved. It must not lead
		// the metadata group either, since the replica's move is committed there.
		c.Net.CutBoth(c.Name(3), c.Name(witness))
		for leads(c, witness, node.Leadership{Meta: true}) {
			c.Stop(witness)
			if err := c.Start(witness); err != nil {
				t.Fatal(err)
			}
		}
		other := c.Node(3).Map().GroupOf(c.Node(1).Self()).Leader
		c.Kill(0) // the witness's node would tell it of the move
		r := c.Call(3, "CLUSTER", "REPLICATE", string(other))
		known := r.Err != nil && strings.Contains(r.Err.Error(), "have failed")
		if r.Err != nil && !known { // once the death is known the replica has to stay
			t.Fatal(r.Err)
		}
		c.Net.HealBoth(c.Name(3), c.Name(witness))
		if !sim.Until(10*time.Second, func() bool {
			return leads(c, 3, node.Leadership{Group: group})
		}) {
			t.Fatal("the only data member that is left does not lead")
		}
		if !known {
			simtest.Do(t, c, 3, "CLUSTER", "REPLICATE", string(master))
		}
		if !sim.Until(10*time.Second, func() bool { return c.Master(3300) == 3 }) {
			t.Fatal("nobody serves the group's slots")
		}
		for i := range 20 {
			if got := simtest.Do(t, c, 3, "GET", "{b}"+strconv.Itoa(i)); got != strconv.Itoa(i) {
				t.Errorf("key %d is %q", i, got)
			}
		}
		c.Net.HealAll()
		if err := c.Start(0); err != nil {
			t.Fatal(err)
		}
		if err := c.Settle(time.Minute); err != nil {
			t.Error(err)
		}
	}, "--cluster-require-full-coverage", "no")
}

// A second replica dies before it gets its vote, and then the witness. The master names the
// replica. Once that is forgotten the group settles, and survives the loss of its master.
func TestReplicaDiesBeforeItVotes(t *testing.T) {
	simtest.Bare(t, 7, func(t *testing.T, c *sim.Cluster) {
		learner, witness := addLearner(t, c)
		late := simtest.KillUntilFailed(t, c, learner)
		simtest.KillUntilFailed(t, c, witness)
		pending := c.Info(0, "raft_pending", "INFO", "raft")
		if !strings.Contains(pending, string(late)) || !strings.Contains(pending, "FORGET") {
			t.Errorf("raft_pending is %q", pending)
		}
		simtest.Do(t, c, 0, "CLUSTER", "FORGET", string(late))
		simtest.Settled(t, c)
		firstReplicaTakesOver(t, c)
	})
}

// If nobody forgets that replica, the witness is replaced as quickly as any other, once. That holds
// too if the witness is forgotten, or if the replica lives and cannot copy the data. When the
// replica has its vote the witness goes.
func TestWitnessIsReplacedBesideALearner(t *testing.T) {
	for _, name := range []string{"dead learner", "live learner", "forgotten witness"} {
		t.Run(name, func(t *testing.T) {
			simtest.Bare(t, 7, func(t *testing.T, c *sim.Cluster) {
				late, witness := addLearner(t, c)
				group, old := sim.GroupOf(c, 0), c.Node(witness).Self()
				if name != "live learner" {
					simtest.KillUntilFailed(t, c, late)
				}
				simtest.KillUntilFailed(t, c, witness)
				if name == "forgotten witness" {
					simtest.Do(t, c, 0, "CLUSTER", "FORGET", string(old))
				}
				if !sim.Until(5*time.Second, func() bool {
					witness = c.WitnessOf(0, group)
					return witness >= 0 && c.Votes(0, witness) && !c.Counts(0, group, old)
				}) {
					t.Fatal("the witness is not replaced")
				}
				if sim.Until(time.Minute, func() bool { return c.WitnessOf(0, group) != witness }) {
					t.Fatal("the witness changes again")
				}
				firstReplicaTakesOver(t, c)
				if name != "live learner" {
					simtest.Restart(t, c, late)
				}
				simtest.Await(t, "the witness goes", func() bool {
					return c.Votes(1, late) && !c.Counts(1, group, c.Node(witness).Self())
				})
			})
		})
	}
}

// A second replica copies the data for a long time, and the witness fails. It loses its vote when
// the next one votes: with four votes the group could lose neither that one nor its master.
func TestWitnessIsReplacedDuringALongCopy(t *testing.T) {
	simtest.Bare(t, 7, func(t *testing.T, c *sim.Cluster) {
		late, witness := addLearner(t, c)
		simtest.SetKilobytes(t, c, 0, 1000)
		c.Net.Narrow(c.Name(0), c.Name(late), 10_000)
		c.Net.HealBoth(c.Name(0), c.Name(late))
		time.Sleep(5 * time.Second) // the master hears the replica again
		group, old := sim.GroupOf(c, 0), simtest.KillUntilFailed(t, c, witness)
		if !sim.Until(10*time.Second, func() bool { return !c.Counts(0, group, old) }) {
			t.Error("the failed witness keeps its vote")
		}
		if c.Votes(0, late) {
			t.Fatal("the copy has ended too early")
		}
		time.Sleep(time.Second) // the removal is committed
		firstReplicaTakesOver(t, c)
	})
}

// The witness that votes in place of a dead learner is named in the map again: no data are copied.
func TestWitnessStaysBesideADeadLearner(t *testing.T) {
	simtest.Bare(t, 7, func(t *testing.T, c *sim.Cluster) {
		late, witness := addLearner(t, c)
		c.Kill(late)
		simtest.Await(t, "the map names a witness", func() bool {
			return c.WitnessOf(0, sim.GroupOf(c, 0)) >= 0
		})
		if now := c.WitnessOf(0, sim.GroupOf(c, 0)); now != witness {
			t.Errorf("the witness has moved from host %d to %d", witness, now)
		}
	})
}

// addLearner gives host 0 a replica on host 1, and a second one that it does not reach. It returns
// the hosts of that one and of the witness, which still votes, but is a former one in the map.
func addLearner(t *testing.T, c *sim.Cluster) (late, witness int) {
	t.Helper()
	simtest.MasterAndSpares(t, c)
	master := c.Node(0).Self()
	simtest.Do(t, c, 1, "CLUSTER", "REPLICATE", string(master))
	simtest.Settled(t, c)
	simtest.Do(t, c, 0, "SET", "key", "value")
	witness = c.WitnessOf(0, sim.GroupOf(c, 0))
	late = slices.DeleteFunc([]int{2, 3, 4}, func(i int) bool {
		return i == witness || c.LeadsMeta(i)
	})[0]
	c.Net.Delay(c.Name(late), c.Name(0), 100*time.Millisecond) // or it would get its vote at once
	simtest.Do(t, c, late, "CLUSTER", "REPLICATE", string(master))
	c.Net.CutBoth(c.Name(late), c.Name(0))
	simtest.Await(t, "the map drops the witness", func() bool {
		return c.WitnessOf(0, sim.GroupOf(c, 0)) < 0
	})
	return late, witness
}

// firstReplicaTakesOver kills host 0, and expects host 1 to serve its key.
func firstReplicaTakesOver(t *testing.T, c *sim.Cluster) {
	t.Helper()
	c.Kill(0)
	if !sim.Until(10*time.Second, func() bool { return c.Master(0) == 1 }) {
		t.Fatal("the replica does not take over")
	}
	if got := simtest.Do(t, c, 1, "GET", "key"); got != "value" {
		t.Errorf("the key is %q", got)
	}
}
