package membership

import (
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/nemesis"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/metaraft/membership"
)

// All nodes but one are reset at the same time, which is most of the metadata group's voters. The
// one that stays keeps its keys and can change its cluster: the others come back.
func TestResetOthersAtOnce(t *testing.T) {
	for _, hosts := range []int{3, 4, 6} {
		simtest.Simulate(t, hosts, 1, func(t *testing.T, c *sim.Cluster) {
			simtest.Do(t, c, 0, "SET", "a", "1")
			n := nemesis.NewNemesis(c, &nemesis.Schedule{})
			n.Delay(n.Hosts(), n.Hosts(), 5*time.Millisecond)
			for i := range hosts {
				n.SetDisk(i, 10*time.Millisecond)
			}
			var operator sync.WaitGroup
			for i := 1; i < hosts; i++ {
				operator.Go(func() { c.Call(i, "CLUSTER", "RESET") })
			}
			operator.Wait()
			for i := 1; i < hosts; i++ {
				if n := len(c.Node(i).Map().Nodes()); n != 1 {
					t.Errorf("host %d knows %d nodes after its reset", i, n)
				}
			}
			for i := 1; i < hosts; i++ {
				simtest.Meet(t, c, 0, i)
			}
			if !sim.Until(20*time.Second, func() bool {
				return len(c.Node(0).Map().Nodes()) == hosts
			}) {
				t.Fatalf("%d hosts: host 0 knows %d nodes", hosts, len(c.Node(0).Map().Nodes()))
			}
			if err := c.Settle(time.Minute); err != nil {
				t.Error(err)
			}
			if got := simtest.Do(t, c, 0, "GET", "a"); got != "1" {
				t.Errorf("the key is %q", got)
			}
		})
	}
}

// The nodes are far from each other, and all are well. The one that leads its group and the
// metadata group needs many seconds to leave, and RESET waits for that.
func TestResetOverSlowLinks(t *testing.T) {
	for _, roundTrip := range []time.Duration{100 * time.Millisecond, 200 * time.Millisecond} {
		t.Run(roundTrip.String(), func(t *testing.T) {
			simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
				leader := sim.MetaLeader(c)
				c.MoveAway(roundTrip, 0, 1, 2, 3, 4, 5)
				simtest.Do(t, c, leader, "CLUSTER", "RESET")
			})
		})
	}
}

// Of two nodes one has the only vote in the metadata group. Whichever is reset, the other one goes
// on: it has its keys, and takes new nodes in.
func TestResetOneOfTwo(t *testing.T) {
	for round := range 8 { // who has the vote is chance
		reset := round % 2
		simtest.Bare(t, 3, func(t *testing.T, c *sim.Cluster) {
			n := nemesis.NewNemesis(c, &nemesis.Schedule{})
			n.Delay(n.Hosts(), n.Hosts(), 5*time.Millisecond)
			for i := range c.Hosts {
				n.SetDisk(i, 10*time.Millisecond)
			}
			stays := 1 - reset
			simtest.Do(t, c, stays, "CLUSTER", "ADDSLOTSRANGE", "8192", "16383")
			if round > 3 {
				simtest.Do(t, c, reset, "CLUSTER", "ADDSLOTSRANGE", "0", "8191")
			}
			simtest.Do(t, c, stays, "CONFIG", "SET", "cluster-require-full-coverage", "no")
			simtest.Do(t, c, stays, "SET", "a", "1")
			simtest.Meet(t, c, 0, 1)
			simtest.Together(t, c, 2, 0, 1)
			time.Sleep(time.Second)
			simtest.Do(t, c, reset, "CLUSTER", "RESET")
			simtest.Together(t, c, 1, stays)
			simtest.Meet(t, c, stays, 2)
			simtest.Together(t, c, 2, stays, 2)
			if got := simtest.Do(t, c, stays, "GET", "a"); got != "1" {
				t.Errorf("the key is %q", got)
			}
		})
	}
}

// A node is reset while another one is out of reach, as it has been for a while: the cluster lets
// it go without being told to forget it.
func TestResetBesideASilentNode(t *testing.T) {
	for silent := range 5 {
		simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
			id, other := c.Node(5).Self(), 0
			if silent == 0 {
				other = 1
			}
			c.Isolate(silent)
			time.Sleep(5 * time.Second)
			if silent == 2 { // its master: nobody else has their group's data
				simtest.Refused(t, c, 5, "have failed", "CLUSTER", "RESET")
				return
			}
			simtest.Do(t, c, 5, "CLUSTER", "RESET")
			if !sim.Until(10*time.Second, func() bool {
				return c.Node(other).Map().Node(id) == nil
			}) {
				t.Errorf("host %d is silent: the cluster still lists the node that was reset",
					silent)
			}
		})
	}
}

// A master has lost its disk, and its replica is reset before the master has the keys back: the
// replica keeps them until then.
func TestResetOfTheOnlyCopy(t *testing.T) {
	const key, slot = "a", 15495
	for _, wait := range []time.Duration{0, 200 * time.Millisecond, 700 * time.Millisecond} {
		simtest.Simulate(t, 4, 2, func(t *testing.T, c *sim.Cluster) {
			n := nemesis.NewNemesis(c, &nemesis.Schedule{})
			master := c.Master(slot)
			replica := master + 2
			simtest.Do(t, c, master, "SET", key, "1")
			time.Sleep(time.Second)
			c.Kill(master)
			c.Wipe(master, false)
			if err := c.Start(master); err != nil {
				t.Fatal(err)
			}
			n.SetDisk(master, 1500*time.Millisecond)
			time.Sleep(wait)
			if c.Call(replica, "CLUSTER", "RESET").Err == nil && c.Node(master).Leaderless() {
				t.Error("the replica has left before the master has the keys")
			}
			n.SetDisk(master, 0)
			if !sim.Until(20*time.Second, func() bool { return c.Master(slot) >= 0 }) {
				t.Fatal("the slots have no master")
			}
			if got := simtest.Do(t, c, c.Master(slot), "GET", key); got != "1" {
				t.Errorf("the key is %q", got)
			}
		})
	}
}

// A node that meets somebody who does not answer yet is reset: it stays alone.
func TestResetEndsMeetings(t *testing.T) {
	simtest.Bare(t, 2, func(t *testing.T, c *sim.Cluster) {
		c.Kill(1)
		simtest.Meet(t, c, 0, 1)
		simtest.Do(t, c, 0, "CLUSTER", "RESET")
		if err := c.Start(1); err != nil {
			t.Fatal(err)
		}
		time.Sleep(20 * time.Second)
		if n := len(c.Node(0).Map().Nodes()); n != 1 {
			t.Errorf("after the reset it has come to know %d nodes", n)
		}
	})
}

// A replica, or the node of a witness, is reset while another member of the group is down: without
// its vote the group would stand still until that one is back.
func TestResetOfAVoteThatCounts(t *testing.T) {
	for _, masters := range []int{1, 2} {
		simtest.Simulate(t, 3, masters, func(t *testing.T, c *sim.Cluster) {
			// with two masters host 2 is the replica of host 0, and host 1 the witness
			down, reset := 2, 1
			simtest.Do(t, c, 0, "CONFIG", "SET", "cluster-require-full-coverage", "no")
			simtest.Do(t, c, 0, "SET", "b", "1") // slot 3300
			c.Kill(down)
			time.Sleep(3 * time.Second)
			simtest.Refused(t, c, reset, unconfirmed, "CLUSTER", "RESET")
			time.Sleep(3 * time.Second)
			if r := c.Call(0, "SET", "b", "2"); r.Err != nil {
				t.Errorf("%d masters: %v", masters, r.Err)
			}
			if err := c.Start(down); err != nil {
				t.Fatal(err)
			}
			simtest.Together(t, c, 1, reset)
		})
	}
}

// A master dies while its replica is being reset, which becomes the master and takes writes.
func TestResetOfWhoBecomesMaster(t *testing.T) {
	for after := time.Duration(0); after < 3*time.Second; after += 300 * time.Millisecond {
		simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
			simtest.Do(t, c, 5, "CONFIG", "SET", "cluster-require-full-coverage", "no")
			simtest.Do(t, c, 2, "SET", "a", "1") // slot 15495: hosts 2 and 5
			simtest.Do(t, c, 2, "WAIT", "1", "5000")
			c.Net.CutBoth(c.Name(2), c.Name(5))
			go c.Call(5, "CLUSTER", "RESET")
			time.Sleep(after)
			c.Kill(2)
			if !sim.Until(2*time.Second, func() bool {
				return c.Call(5, "SET", "a", "2").Err == nil
			}) {
				return // it was let go before
			}
			time.Sleep(10 * time.Second)
			if r := c.Call(5, "GET", "a"); r.Value.String() != "2" {
				t.Errorf("killed after %v: the key is %q, %v", after, r.Value, r.Err)
			}
		})
	}
}

// A replica is reset while another member is down and the master is being restarted.
func TestResetWhileTheMasterRestarts(t *testing.T) {
	for after := time.Duration(0); after < 5*time.Second; after += 500 * time.Millisecond {
		simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
			simtest.Do(t, c, 0, "SET", "b", "1")
			c.Kill(2)
			time.Sleep(3 * time.Second)
			go c.Call(1, "CLUSTER", "RESET")
			time.Sleep(after)
			c.Kill(0)
			time.Sleep(300 * time.Millisecond)
			if err := c.Start(0); err != nil {
				t.Fatal(err)
			}
			time.Sleep(10 * time.Second)
			master := 0
			if m := c.Node(0).Map(); m.Node(c.ID(1)) != nil && !m.Node(c.ID(1)).Leaving {
				master = max(0, c.Master(0)) // the replica may have been elected, and refused RESET
			}
			if r := c.Call(master, "SET", "b", "2"); r.Err != nil {
				t.Errorf("killed after %v: %v", after, r.Err)
			}
		})
	}
}

// A master that is being written to is reset just when its replica has gone to another master, or
// is coming. Whether the key is there at that moment is chance, so the moments are played again,
// a little later each, until RESET has been both carried out and refused.
func TestResetBesideAReplicaThatMoves(t *testing.T) {
	const moments, rounds = 16, 10
	for _, comes := range []bool{false, true} {
		resets, at := 0, 0
		for ; at < moments || (resets == 0 || resets == at) && at < rounds*moments; at++ {
			simtest.Bare(t, 3, func(t *testing.T, c *sim.Cluster) {
				simtest.Do(t, c, 0, "CLUSTER", "ADDSLOTSRANGE", "0", "16383")
				simtest.Meet(t, c, 0, 1)
				simtest.Together(t, c, 2, 0, 1)
				simtest.Meet(t, c, 2, 1)
				simtest.Together(t, c, 3, 0, 1, 2)
				if !comes {
					simtest.Do(t, c, 2, "CLUSTER", "REPLICATE", string(c.Node(0).Self()))
				}
				if err := c.Settle(time.Minute); err != nil {
					t.Fatal(err)
				}
				c.SlowDisk(0, time.Millisecond)
				w := write(c, 0, "a")
				time.Sleep(100 * time.Millisecond)
				to := 1
				if comes {
					to = 0
				}
				go c.Call(2, "CLUSTER", "REPLICATE", string(c.Node(to).Self()))
				time.Sleep(time.Duration(at%moments*4310+at/moments*430) * time.Microsecond)
				r := c.Call(0, "CLUSTER", "RESET")
				time.Sleep(10 * time.Millisecond)
				w.end()
				got := ""
				switch {
				case w.sets == 0:
					t.Error("nothing was written")
				case r.Err == nil ||
					sim.Answered(r, membership.ErrStillLeaving):
					if r.Err == nil {
						resets++
					}
					if !sim.Until(10*time.Second, func() bool {
						m := c.Master(15495)
						if m >= 0 {
							got = c.Call(m, "GET", "a").Value.String()
						}
						return m >= 0
					}) && c.Node(1).Map().Assigned() > 0 {
						t.Errorf("%d: RESET answered %v, and the slots have no master", at, r.Err)
					}
					if got != w.last {
						t.Errorf("%d: RESET answered %v, and %s, which was acknowledged, is %q", at,
							r.Err, w.last, got)
					}
				default:
					if !sim.Until(10*time.Second, func() bool { return c.Master(15495) >= 0 }) {
						t.Fatalf("%d: no master after %v", at, r.Err)
					}
					if got := simtest.Do(t, c, c.Master(15495), "GET", "a"); got != w.last {
						t.Errorf("%d: after %v the key is %q, not %q", at, r.Err, got, w.last)
					}
				}
			})
		}
		if resets == 0 || resets == at {
			t.Errorf("%d of %d resets were carried out: the test shows nothing", resets, at)
		}
	}
}

// A replica is reset while it is cut off from everybody: it may have the only copy of its keys, and
// keeps them.
func TestResetOfAReplicaThatIsCutOff(t *testing.T) {
	simtest.Simulate(t, 4, 2, func(t *testing.T, c *sim.Cluster) {
		const key, slot = "a", 15495
		master := c.Master(slot)
		replica := master + 2
		simtest.Do(t, c, master, "SET", key, "1")
		simtest.Do(t, c, master, "WAIT", "1", "5000")
		c.Isolate(replica)
		simtest.Refused(t, c, replica, unconfirmed, "CLUSTER", "RESET")
		c.Kill(master)
		c.Wipe(master, false)
		c.Net.HealAll()
		if !sim.Until(20*time.Second, func() bool { return c.Master(slot) >= 0 }) {
			t.Fatal("the slots have no master")
		}
		if got := simtest.Do(t, c, c.Master(slot), "GET", key); got != "1" {
			t.Errorf("the key is %q", got)
		}
	}, "--cluster-require-full-coverage", "no")
}

// The same with the node of a witness, which has the only other copy of a write of a master that is
// dead.
func TestResetOfAWitnessThatIsCutOff(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		const key, slot = "a", 15495 // hosts 2 and 5
		witness := c.HostOf(c.Node(2).Map().GroupOf(c.Node(2).Self()).Witness)
		simtest.Do(t, c, 2, "SET", key, "1")
		simtest.Do(t, c, 2, "WAIT", "1", "5000")
		c.Isolate(5)
		simtest.Do(t, c, 2, "SET", key, "2")
		c.Isolate(witness)
		c.Kill(2)
		c.Wipe(2, false)
		if err := c.Call(witness, "CLUSTER", "RESET").Err; err == nil {
			t.Error("the witness is reset")
		}
		c.Net.HealAll()
		if !sim.Until(20*time.Second, func() bool { return c.Master(slot) >= 0 }) {
			t.Fatal("the slots have no master")
		}
		if got := simtest.Do(t, c, c.Master(slot), "GET", key); got != "2" {
			t.Errorf("the key is %q", got)
		}
	}, "--cluster-require-full-coverage", "no")
}

// A master without keys and its replica are reset, one shortly after the other. If one of them has
// to stay it has a master: the other one's vote is not missing.
func TestResetMasterAndReplica(t *testing.T) {
	for later := range 11 {
		between := time.Duration(150+5*later) * time.Millisecond
		simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
			n := nemesis.NewNemesis(c, &nemesis.Schedule{})
			n.Delay(n.Hosts(), n.Hosts(), 5*time.Millisecond)
			for i := range c.Hosts {
				n.SetDisk(i, 5*time.Millisecond)
			}
			n.Command(1, "CLUSTER", "RESET", "HARD")
			time.Sleep(between)
			n.Command(4, "CLUSTER", "RESET", "HARD")
			n.Commands.Wait()
			for i := range c.Hosts {
				if !sim.Until(20*time.Second, func() bool { return !c.Node(i).Leaderless() }) {
					t.Errorf("%v later: the group of host %d has no master", between, i)
				}
			}
		})
	}
}

// A master without slots and its replica are reset at the same moment. Their group ends without
// removing either, and needs no vote for that.
func TestResetWholeGroupAtOnce(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		for _, r := range c.Node(1).Map().Ranges(sim.GroupOf(c, 1)) {
			simtest.Do(t, c, 1, "CLUSTER", "DELSLOTSRANGE", strconv.Itoa(int(r.Start)),
				strconv.Itoa(int(r.End)))
		}
		n := nemesis.NewNemesis(c, &nemesis.Schedule{})
		n.Delay([]int{0, 2, 3, 5}, n.Hosts(), 20*time.Millisecond)
		var operator sync.WaitGroup
		for _, i := range []int{1, 4} {
			operator.Go(func() {
				if err := c.Call(i, "CLUSTER", "RESET", "HARD").Err; err != nil {
					t.Errorf("host %d: %v", i, err)
				}
			})
		}
		operator.Wait()
	})
}

// The fixtures of client libraries empty a cluster, and reset all of its nodes at the same time.
func TestResetAllAtOnceAfterFlush(t *testing.T) {
	for round := range 12 {
		simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
			n := nemesis.NewNemesis(c, &nemesis.Schedule{})
			n.Delay(n.Hosts(), n.Hosts(), time.Duration(round%4)*time.Millisecond)
			for i, key := range []string{"b", "c", "a"} {
				simtest.Do(t, c, i, "SET", key, "1")
				simtest.Do(t, c, i, "FLUSHALL")
			}
			var fixture sync.WaitGroup
			for i := range 6 {
				n.SetDisk(i, time.Duration(1+round/4)*time.Millisecond)
				fixture.Go(func() {
					if err := c.Call(i, "CLUSTER", "RESET").Err; err != nil {
						t.Errorf("round %d, host %d: %v", round, i, err)
					}
				})
			}
			fixture.Wait()
		})
	}
}

// All nodes are reset at the same time, over links so slow that news of a removal takes longer than
// the rest of the last node's reset. That node waits, since nobody else could tell the others.
func TestLastNodeWaitsForTheOthers(t *testing.T) {
	for _, hosts := range []int{2, 3} {
		for far := range hosts {
			simtest.Simulate(t, hosts, 1, func(t *testing.T, c *sim.Cluster) {
				c.MoveAway(50*time.Millisecond, far)
				var fixture sync.WaitGroup
				for i := range hosts {
					fixture.Go(func() {
						if err := c.Call(i, "CLUSTER", "RESET").Err; err != nil {
							t.Errorf("host %d of %d, with host %d far away: %v", i, hosts, far, err)
						}
					})
				}
				fixture.Wait()
			})
		}
	}
}
