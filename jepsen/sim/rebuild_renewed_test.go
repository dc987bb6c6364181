package sim

import (
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/cmd/redoubt-server/node"
)

// All other nodes have lost their disks while one was away, one after the other, and came back
// under new names. When it is back, and asked to rebuild the metadata group, they tell it that
// there is a leader.
func TestRebuildWhereAllOthersAreRenewed(t *testing.T) {
	simulate(t, 5, 1, func(t *testing.T, c *Cluster) {
		const away = 4
		c.renewOthers(t, away)
		if err := c.Start(away); err != nil {
			t.Fatal(err)
		}
		refused(t, c, away, "leader", "CLUSTER", "REBUILD-METADATA")
		if err := c.Settle(time.Minute); err != nil {
			t.Error(err)
		}
	})
}

// renewOthers ends the node of the last host. While it is away all others lose their disks, one
// after the other, and come back.
func (c *Cluster) renewOthers(t *testing.T, away int) {
	t.Helper()
	c.Kill(away)
	for i := range away {
		time.Sleep(10 * time.Second) // the one before is a member again
		c.Kill(i)
		c.Wipe(i, false)
		if err := c.Start(i); err != nil {
			t.Fatal(err)
		}
	}
	time.Sleep(10 * time.Second) // so is the last one
}

// A node was forgotten while it was away, and all others had lost their disks by then. It knows
// them by their former names only, and hears all the same that it is out.
func TestForgottenWhereAllOthersAreRenewed(t *testing.T) {
	simulate(t, 5, 1, func(t *testing.T, c *Cluster) {
		const away = 4
		id := string(c.Node(away).Self())
		c.renewOthers(t, away)
		do(t, c, 0, "CLUSTER", "FORGET", id)
		together(t, c, 4, 0, 1, 2, 3)
		if err := c.Start(away); err != nil {
			t.Fatal(err)
		}
		together(t, c, 1, away)
	})
}

// A node comes back to a cluster in which all whom it knew were replaced, and is told to rebuild
// the metadata group at once. It waits for a moment, in which it hears that there is a leader.
func TestRebuildRightAfterTheStart(t *testing.T) {
	bare(t, 4, func(t *testing.T, c *Cluster) {
		do(t, c, 0, "CLUSTER", "ADDSLOTSRANGE", "0", "16383")
		meet(t, c, 1, 0)
		together(t, c, 2, 0, 1)
		c.Kill(1)
		meet(t, c, 2, 0)
		meet(t, c, 3, 0)
		together(t, c, 4, 0, 2, 3)
		do(t, c, 2, "CLUSTER", "REPLICATE", string(c.Node(0).Self()))
		if !Until(20*time.Second, func() bool {
			return c.Call(2, "CLUSTER", "FAILOVER").Err == nil && c.Master(0) == 2
		}) {
			t.Fatal("the slots have no other master")
		}
		if !Until(20*time.Second, func() bool { // as soon as the map says who leads
			return c.Call(2, "CLUSTER", "FORGET", string(c.Node(0).Self())).Err == nil
		}) {
			t.Fatal("the first node cannot be forgotten")
		}
		together(t, c, 3, 2, 3)
		sees(t, c, 2, "new", 2, 3)
		c.Kill(0)
		if err := c.Start(1); err != nil {
			t.Fatal(err)
		}
		if r := c.Call(1, "CLUSTER", rebuildMetadata); r.Err == nil {
			t.Error("it has rebuilt the metadata group of a cluster that is well")
		}
		sees(t, c, 3, "newer", 1, 2, 3)
		if c.Node(2).Map().User("new") == nil {
			t.Error("the cluster has lost a change")
		}
	})
}

// A node has lost its disk and is a member again, which a rebuilt map has missed. It comes back
// under a new address. So nobody finds it, and all whom it calls take it for a stranger.
func TestRebuildMissesANodeThatHasMoved(t *testing.T) {
	simulate(t, 5, 1, func(t *testing.T, c *Cluster) {
		const renewed, by = 3, 4
		c.Kill(by, renewed)
		c.Wipe(renewed, false)
		if err := c.Start(renewed); err != nil {
			t.Fatal(err)
		}
		knownTo := func(h int) bool {
			m := c.Node(h).Map()
			n := m.ByServerID(c.Node(renewed).ServerID())
			return n != nil && !n.Failed && n.Host == c.IP(renewed)
		}
		if !Until(20*time.Second, func() bool { return knownTo(0) && knownTo(renewed) }) {
			t.Fatal("the node has not come back")
		}
		for h := range by {
			c.Kill(h)
		}
		c.Move(renewed)
		if err := c.Start(by); err != nil {
			t.Fatal(err)
		}
		do(t, c, by, "CLUSTER", rebuildMetadata, "FORCE")
		if err := c.Start(renewed); err != nil {
			t.Fatal(err)
		}
		if !Until(30*time.Second, func() bool { return knownTo(by) }) {
			t.Error("the node has not returned")
		}
	})
}

// The metadata group's only voter is lost. The other node rebuilds the group, and a new machine
// rejoins with the lost one's config file. Then the old machine starts, with a map that the rebuild
// has missed. It must not take its place back: the group needs the new machine's vote.
func TestReplacedIncarnationDoesNotReturn(t *testing.T) {
	simulate(t, 2, 1, func(t *testing.T, c *Cluster) {
		old := metaLeader(c)
		by, fresh := 1-old, copyOutOfReach(t, c, old)
		c.Kill(by)
		do(t, c, old, "ACL", "SETUSER", "missed")
		do(t, c, old, "CLUSTER", "SAVECONFIG")
		c.Kill(old)
		c.Wipe(fresh, false)
		c.Net.HealAll()
		back(t, c, by, fresh)
		c.rebuildMeta(t, by)
		await(t, "the group is taken over", func() bool {
			return c.Call(by, "CLUSTER", "FAILOVER", "TAKEOVER").Err == nil
		})
		settled(t, c)
		c.Net.CutBoth(c.Name(old), c.Name(fresh)) // or it would find that one, and not start
		back(t, c, old)
		awaitEndOfCopy(t, c, old)
		if c.Node(by).Map().ByServerID(c.Node(fresh).ServerID()) == nil {
			t.Fatal("the old machine has shut the new one out")
		}
		do(t, c, by, "SET", "a", "1")
	})
}

// A node's old machine starts while the new one is down. It hears no leader, since the others have
// shut it out. They do answer, so it must not rebuild the metadata group from its old map.
func TestReplacedIncarnationDoesNotRebuild(t *testing.T) {
	simulate(t, 2, 2, func(t *testing.T, c *Cluster) {
		leader := metaLeader(c)
		old := 1 - leader
		fresh := copyOutOfReach(t, c, old)
		c.Wipe(fresh, false)
		c.Kill(old)
		back(t, c, fresh)
		await(t, "the new machine has rejoined", func() bool {
			n := c.Node(leader).Map().ByServerID(c.Node(fresh).ServerID())
			return n != nil && n.Host == c.IP(fresh)
		})
		c.Kill(fresh)
		back(t, c, old)
		do(t, c, old, "PING")
		do(t, c, leader, "ACL", "SETUSER", "alice")
		refused(t, c, old, "has a leader", "CLUSTER", rebuildMetadata)
		if c.Node(leader).Map().User("alice") == nil {
			t.Error("the cluster has lost a change")
		}
	})
}

// A rebuild has missed that a node has rejoined, and that group loses its majority too. The node
// must not begin one whose map lists it under its former incarnation: it would run no member.
func TestMissedIncarnationDoesNotRebuild(t *testing.T) {
	simulate(t, 5, 1, func(t *testing.T, c *Cluster) {
		const renewed, by, other = 2, 3, 4
		c.Kill(by, other)
		await(t, "three nodes vote", func() bool { return len(c.Node(0).MetaVoters()) == 3 })
		do(t, c, renewed, "CLUSTER", "SAVECONFIG")
		c.Kill(renewed)
		c.Wipe(renewed, false)
		back(t, c, renewed)
		id := c.Node(renewed).ServerID()
		listed := func(h int) bool { return c.Node(h).Map().ByServerID(id) != nil }
		await(t, "it has rejoined", func() bool { return listed(renewed) })
		c.KillAll()
		back(t, c, by, other)
		c.rebuildMeta(t, by)
		sees(t, c, by, "alice", other)
		c.Kill(by)
		await(t, "there is no leader", func() bool { return c.Node(other).MetaLeader() == "" })
		back(t, c, renewed)
		refused(t, c, renewed, "another incarnation", "CLUSTER", rebuildMetadata, "FORCE")
		c.rebuildMeta(t, other)
		await(t, "it returns", func() bool { return listed(other) })
	})
}

// As TestForgottenMasterDoesNotAskToReturn, but a new machine has taken the lost master's place.
func TestReplacedMasterDoesNotAskToReturn(t *testing.T) {
	simulate(t, 2, 2, func(t *testing.T, c *Cluster) {
		old := metaLeader(c)
		by, key, fresh := 1-old, keyOf(c.firstSlot(old)), copyOutOfReach(t, c, old)
		c.Wipe(fresh, false)
		c.Kill(by)
		do(t, c, old, "CONFIG", "SET", "cluster-announce-hostname", "missed")
		do(t, c, old, "CLUSTER", "SAVECONFIG")
		c.Kill(old)
		back(t, c, by, fresh)
		c.rebuildMeta(t, by)
		takeOver(t, c, fresh)
		c.Kill(fresh)
		goOn := make(chan struct{})
		defer close(goOn)
		c.hosts[by].disk.SetFault(func(_, _ string) error { <-goOn; return nil })
		back(t, c, old)
		await(t, "it ends", func() bool {
			if c.Node(old).Err() == nil && c.Call(old, "SET", key, "lost").Err == nil {
				t.Fatal("the replaced master takes a write")
			}
			return c.Node(old).Err() != nil
		})
	}, "--cluster-require-full-coverage", "no")
}

// A node that is asked under its former incarnation needs two connections. It does not count as
// lost for the time that those take.
func TestRebuildAsksRenewedNodesOverDistantLinks(t *testing.T) {
	simulate(t, 5, 1, func(t *testing.T, c *Cluster) {
		const away = 4
		c.renewOthers(t, away)
		n, leader := NewNemesis(c, &Schedule{}), c.hosts[metaLeader(c)]
		n.delay([]int{away}, c.allBut(away), 160*time.Millisecond)
		c.Net.Delay(c.hosts[away].name, leader.name, time.Minute)
		back(t, c, away)
		refused(t, c, away, "has a leader", "CLUSTER", rebuildMetadata, "FORCE")
	})
}

// A node has been a replica in another group and has moved back. That group keeps its vote, since
// its other replica has none yet. A rebuilt map has missed all this, and must not let the node go.
func TestRebuildMissesAFormerVoter(t *testing.T) {
	simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
		const rebuilder, master, home, moved, replica = 2, 0, 1, 4, 3
		isolateUntilFailed(t, c, rebuilder, master)
		replicateSoon(t, c, moved, master)
		await(t, "the vote", func() bool { return c.votes(master, moved) })
		replicateSoon(t, c, replica, home)
		await(t, "the removal", func() bool { return !c.votes(master, replica) })
		c.Net.CutBoth(c.Name(replica), c.Name(master))
		replicateSoon(t, c, replica, master)
		replicateSoon(t, c, moved, home)
		time.Sleep(10 * time.Second) // the groups settle as far as they can
		c.rebuildMeta(t, rebuilder)
		for _, h := range c.allBut(rebuilder) {
			c.Net.HealBoth(c.Name(rebuilder), c.Name(h))
		}
		time.Sleep(10 * time.Second) // all follow the rebuilt map
		if !c.votes(master, moved) {
			t.Fatal("the group has let the vote go")
		}
		switch err := c.Call(moved, "CLUSTER", "RESET").Err; {
		case err == nil && c.votes(master, moved):
			t.Error("the node has deleted a copy whose vote counts")
		case err != nil && err.Error() != node.ErrVoteNeeded.Error():
			t.Errorf("RESET: %v", err)
		}
	}, "--cluster-require-full-coverage", "no")
}
