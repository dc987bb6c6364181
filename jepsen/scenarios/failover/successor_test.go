package failover

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
)

// A firewall lets a voter make no calls. It answers its leader, and has the whole log, but it can
// win no election. A leader that must go may give way to it once, but not again and again.

// The master is being forgotten, and has no other replica. It serves until it gets one.
func TestLeavingMasterServesBesideAReplicaThatCannotCall(t *testing.T) {
	simtest.Bare(t, 5, func(t *testing.T, c *sim.Cluster) {
		const master, other = 0, 3
		simtest.MasterAndSpares(t, c)
		replica, fresh := c.ByID(1, 2) // of two equal successors the lower id is asked first
		simtest.ReplicateSoon(t, c, replica, master)
		simtest.Settled(t, c)
		id := c.Node(master).Self()
		simtest.BlockCallsFrom(c, replica)
		simtest.Refused(t, c, other, "the work goes on", "CLUSTER", "FORGET", string(id))
		wantSteadyService(t, c, master, "SET", "k", "v")
		simtest.ReplicateSoon(t, c, fresh, master)
		simtest.Await(t, "the master is forgotten", func() bool {
			return c.Node(other).Map().Node(id) == nil
		})
		wantServedAgain(t, c, fresh, "k")
	})
}

// A voter that has refused is passed over by a master that is being forgotten, and by one that
// stops. So no election has to wait for a time-out. That holds with Redis' node time-out too.
func TestMasterPassesOverAReplicaThatCannotCall(t *testing.T) {
	for _, timeout := range []string{"1000", "15000"} {
		for _, how := range []string{"forgotten", "stopped"} {
			t.Run(how+"/"+timeout, func(t *testing.T) {
				simtest.Bare(t, 5, func(t *testing.T, c *sim.Cluster) {
					simtest.MasterAndSpares(t, c)
					master, next := masterBesideARefusingReplica(t, c)
					if how == "stopped" {
						c.Stop(master)
					} else { // the answer may also wait for a hand-over of the metadata group
						c.Call(4, "CLUSTER", "FORGET", string(c.Node(master).Self()))
					}
					if !sim.Until(100*time.Millisecond, func() bool {
						return c.Master(0) == next
					}) {
						t.Errorf("host %d serves, and not host %d", c.Master(0), next)
					}
				}, "--cluster-node-timeout", timeout)
			})
		}
	}
}

// masterBesideARefusingReplica makes a group of the first three hosts, with all slots. The replica
// that the master asks first cannot call, and has found that out. next is the other one.
func masterBesideARefusingReplica(t *testing.T, c *sim.Cluster) (master, next int) {
	t.Helper()
	simtest.ReplicateSoon(t, c, 1, 0)
	simtest.ReplicateSoon(t, c, 2, 0)
	simtest.Settled(t, c)
	hosts := []int{0, 1, 2} // of equal successors the lowest id is asked first
	slices.SortFunc(hosts, func(a, b int) int {
		return cmp.Compare(c.Node(a).Self(), c.Node(b).Self())
	})
	blocked, first, second := hosts[0], hosts[1], hosts[2]
	if c.Master(0) != first {
		simtest.FailOverTo(t, c, first)
	}
	simtest.BlockCallsFrom(c, blocked)
	c.Stop(second) // or it might be ahead of the blocked one, which would then not be asked
	c.Stop(first)  // it hands over to the blocked one, in vain
	simtest.Restart(t, c, first, second)
	simtest.Await(t, "a master", func() bool { return c.Master(0) >= 0 })
	time.Sleep(30 * time.Second) // its dials have failed, and all three have the whole log
	if c.Master(0) == first {
		return first, second
	}
	return second, first
}

// The metadata leader is being forgotten, and has left the last other vote to such a node.
func TestLeavingMetadataLeaderServesBesideAVoterThatCannotCall(t *testing.T) {
	simtest.Bare(t, 3, func(t *testing.T, c *sim.Cluster) {
		const leader, other, voter = 0, 1, 2 // of two equal voters the older one loses its vote
		simtest.MasterAndSpares(t, c)
		simtest.Do(t, c, leader, "CLUSTER", "FLUSHSLOTS")
		id := c.Node(leader).Self()
		simtest.BlockCallsFrom(c, voter)
		simtest.Refused(t, c, other, "the work goes on", "CLUSTER", "FORGET", string(id))
		wantSteadyService(t, c, other, "CLUSTER", "BUMPEPOCH")
		c.Net.HealAll()
		simtest.Await(t, "the leader is forgotten", func() bool {
			return c.Node(other).Map().Node(id) == nil
		})
	})
}

// Three metadata leaders in a row are forgotten. Each asks such a voter first, and then another.
func TestLeavingMetadataLeaderPassesOverAVoterThatCannotCall(t *testing.T) {
	simtest.Bare(t, 8, func(t *testing.T, c *sim.Cluster) {
		const blocked = 1
		simtest.MasterAndSpares(t, c)
		simtest.Do(t, c, 0, "CLUSTER", "FLUSHSLOTS")
		simtest.BlockCallsFrom(c, blocked)
		stays := c.AllBut(blocked)
		for range 3 {
			leader := -1
			simtest.Await(t, "a metadata leader", func() bool {
				leader = slices.IndexFunc(stays, c.LeadsMeta)
				return leader >= 0
			})
			id := c.Node(stays[leader]).Self()
			stays = slices.Delete(stays, leader, leader+1)
			if voters := c.Node(blocked).MetaVoters(); !slices.Contains(voters[:2],
				c.Node(blocked).Self()) {
				t.Fatal("the blocked voter is not the first successor: the test shows nothing")
			}
			simtest.Do(t, c, stays[len(stays)-1], "CLUSTER", "FORGET", string(id))
		}
	})
}

// The only replica of a master that is being forgotten loses the large packets that it sends. It is
// elected, commits no long write, and resigns. From then on the master has to serve, until the
// network is mended and an operator tells the replica to take over.
func TestLeavingMasterServesBesideAReplicaThatHasResigned(t *testing.T) {
	simtest.Bare(t, 4, func(t *testing.T, c *sim.Cluster) {
		const master, replica, other = 0, 1, 2
		simtest.MasterAndSpares(t, c)
		simtest.ReplicateSoon(t, c, replica, master)
		simtest.Settled(t, c)
		id, long := c.Node(master).Self(), strings.Repeat("x", 3000)
		loseLargeFrom(c, replica, 1400)
		defer loseLargeFrom(c, replica, 0)
		defer keepSending(c, replica, "SET", "long", long)() // its first entries are long ones
		simtest.Refused(t, c, other, "the work goes on", "CLUSTER", "FORGET", string(id))
		simtest.Await(t, "the master serves again", func() bool {
			return c.Call(master, "SET", "k", "v").Err == nil
		})
		wantSteadyService(t, c, master, "SET", "long", long)
		loseLargeFrom(c, replica, 0)
		simtest.Do(t, c, replica, "CLUSTER", "FAILOVER")
		simtest.Await(t, "the master is forgotten", func() bool {
			return c.Node(other).Map().Node(id) == nil
		})
		wantServedAgain(t, c, replica, "k")
	})
}

// loseLargeFrom has the network lose a host's packets that are longer than mtu; 0 ends that. Each
// link takes some milliseconds, so that clients get a turn between two changes of the members.
func loseLargeFrom(c *sim.Cluster, host, mtu int) {
	for _, h := range c.AllBut(host) {
		c.Net.Delay(c.Name(host), c.Name(h), 20*time.Millisecond)
		c.Net.LoseLarge(c.Name(host), c.Name(h), mtu)
	}
}

// keepSending sends a host a command every few milliseconds, whatever it answers.
func keepSending(c *sim.Cluster, host int, words ...string) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var writing sync.WaitGroup
	writing.Go(func() {
		for ; ctx.Err() == nil; time.Sleep(10 * time.Millisecond) {
			c.Call(host, words...)
		}
	})
	return func() { cancel(); writing.Wait() }
}

// wantSteadyService repeats a command for half a minute. Each has to succeed within a moment.
func wantSteadyService(t *testing.T, c *sim.Cluster, host int, words ...string) {
	t.Helper()
	var err error
	var took time.Duration
	if sim.Until(30*time.Second, func() bool {
		began := time.Now()
		err = c.Call(host, words...).Err
		took = time.Since(began)
		return err != nil || took > 500*time.Millisecond
	}) {
		t.Errorf("%v took %v, and its error is %v", words, took, err)
	}
}
