package sim

import (
	"slices"
	"testing"
	"time"
)

// A firewall lets a voter make no calls. It answers its leader, and has the whole log, but it can
// win no election. A leader that must go may give way to it once, but not again and again.

// The master is being forgotten, and has no other replica. It serves until it gets one.
func TestLeavingMasterServesBesideAReplicaThatCannotCall(t *testing.T) {
	bare(t, 5, func(t *testing.T, c *Cluster) {
		const master, other = 0, 3
		masterAndSpares(t, c)
		replica, fresh := c.byID(1, 2) // of two equal successors the lower id is asked first
		replicateSoon(t, c, replica, master)
		settled(t, c)
		id := c.Node(master).Self()
		blockCallsFrom(c, replica)
		refused(t, c, other, "the work goes on", "CLUSTER", "FORGET", string(id))
		wantSteadyService(t, c, master, "SET", "k", "v")
		replicateSoon(t, c, fresh, master)
		await(t, "the master is forgotten", func() bool { return c.Node(other).Map().Node(id) == nil })
		wantServedAgain(t, c, fresh, "k")
	})
}

// The same for the metadata leader, which has left the last other vote to such a node.
func TestLeavingMetadataLeaderServesBesideAVoterThatCannotCall(t *testing.T) {
	bare(t, 3, func(t *testing.T, c *Cluster) {
		const leader, other, voter = 0, 1, 2 // of two equal voters the older one loses its vote
		masterAndSpares(t, c)
		do(t, c, leader, "CLUSTER", "FLUSHSLOTS")
		id := c.Node(leader).Self()
		blockCallsFrom(c, voter)
		refused(t, c, other, "the work goes on", "CLUSTER", "FORGET", string(id))
		wantSteadyService(t, c, other, "CLUSTER", "BUMPEPOCH")
		c.Net.HealAll()
		await(t, "the leader is forgotten", func() bool { return c.Node(other).Map().Node(id) == nil })
	})
}

// Three metadata leaders in a row are forgotten. Each asks such a voter first, and then another.
func TestLeavingMetadataLeaderPassesOverAVoterThatCannotCall(t *testing.T) {
	bare(t, 8, func(t *testing.T, c *Cluster) {
		const blocked = 1
		masterAndSpares(t, c)
		do(t, c, 0, "CLUSTER", "FLUSHSLOTS")
		blockCallsFrom(c, blocked)
		stays := c.allBut(blocked)
		for range 3 {
			leader := -1
			await(t, "a metadata leader", func() bool {
				leader = slices.IndexFunc(stays, c.leadsMeta)
				return leader >= 0
			})
			id := c.Node(stays[leader]).Self()
			stays = slices.Delete(stays, leader, leader+1)
			if voters := c.Node(blocked).MetaVoters(); !slices.Contains(voters[:2], c.Node(blocked).Self()) {
				t.Fatal("the blocked voter is not the first successor: the test shows nothing")
			}
			do(t, c, stays[len(stays)-1], "CLUSTER", "FORGET", string(id))
		}
	})
}

// blockCallsFrom ends a host's connections, and lets it make no new ones. Others can still call it.
func blockCallsFrom(c *Cluster, host int) {
	for _, h := range c.allBut(host) {
		c.Net.DropDials(c.Name(host), c.Name(h), busPort)
		c.Net.Reset(c.Name(host), c.Name(h))
	}
	time.Sleep(2 * time.Second) // the others have connected again
}

// wantSteadyService repeats a command for half a minute. Each has to succeed within a moment.
func wantSteadyService(t *testing.T, c *Cluster, host int, words ...string) {
	t.Helper()
	var err error
	var took time.Duration
	if Until(30*time.Second, func() bool {
		began := time.Now()
		err = c.Call(host, words...).Err
		took = time.Since(began)
		return err != nil || took > 500*time.Millisecond
	}) {
		t.Errorf("%v took %v, and its error is %v", words, took, err)
	}
}
