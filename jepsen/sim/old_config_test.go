package sim

import (
	"slices"
	"testing"
	"time"
)

// backUpConfig copies the config file of a host. putBack is for when its node is down.
func (c *Cluster) backUpConfig(t *testing.T, host int) (putBack func()) {
	t.Helper()
	disk := c.hosts[host].disk
	backup, err := disk.LoadConfig()
	if err != nil {
		t.Fatal(err)
	}
	return func() {
		t.Helper()
		disk.Reopen()
		if err := disk.SaveConfig(backup); err != nil {
			t.Fatal(err)
		}
	}
}

// The config file of the node with the only vote in the metadata group is lost, and an old copy is
// put back, from before that group was rebuilt. The node does not remove what it has of the group.
func TestOldConfigFileAfterARebuild(t *testing.T) {
	simulate(t, 2, 1, func(t *testing.T, c *Cluster) {
		stays := 0
		if c.leadsMeta(0) {
			stays = 1
		}
		putBack := c.backUpConfig(t, stays)
		c.Kill(1 - stays)
		c.rebuildMeta(t, stays)
		if err := c.Start(1 - stays); err != nil {
			t.Fatal(err)
		}
		sees(t, c, stays, "before", 0, 1)
		c.Kill(stays)
		putBack()
		if err := c.Start(stays); err != nil {
			t.Fatal(err)
		}
		sees(t, c, stays, "after", 0, 1)
	})
}

// The same on the last node of a cluster, so that no peer can send the rebuilt map. The node finds
// it in its data directory.
func TestOldConfigFileOfTheLastNode(t *testing.T) {
	simulate(t, 2, 1, func(t *testing.T, c *Cluster) {
		stays := 0
		if c.leadsMeta(0) {
			stays = 1
		}
		lost := c.Node(1 - stays).Self()
		putBack := c.backUpConfig(t, stays)
		c.Kill(1 - stays)
		takeOverAlone(t, c, stays)
		do(t, c, stays, "CLUSTER", "FORGET", string(lost))
		sees(t, c, stays, "before", stays)
		c.Kill(stays)
		putBack()
		back(t, c, stays)
		sees(t, c, stays, "after", stays)
		if m := c.Node(stays).Map(); m.User("before") == nil || m.Node(lost) != nil {
			t.Error("the node goes by the map from before the rebuild")
		}
	})
}

// A copy of a replica's config file is from the time that a rebuild has missed. The node returns,
// and later becomes the only member of another group. The old file does not take it out of that.
func TestOldConfigFileDoesNotMoveAMaster(t *testing.T) {
	simulate(t, 5, 5, func(t *testing.T, c *Cluster) {
		const by, first, second, added = 0, 1, 2, 5
		if err := c.addSpares(1); err != nil {
			t.Fatal(err)
		}
		slot, id := c.firstSlot(second), groupOf(c, second)
		do(t, c, second, "SET", keyOf(slot), "kept")
		isolateUntilFailed(t, c, by, first)
		meet(t, c, added, first)
		replicateSoon(t, c, added, first)
		time.Sleep(5 * time.Second) // it has saved the map
		putBack := c.backUpConfig(t, added)
		c.rebuildMeta(t, by)
		c.Net.HealAll()
		await(t, "the return", func() bool { return c.Node(added).Map().MetaGroup() != 0 })
		replicateSoon(t, c, added, second)
		await(t, "it is the master", func() bool {
			c.Call(added, "CLUSTER", "FAILOVER")
			return c.leadsGroup(added, id)
		})
		replicateSoon(t, c, second, first)
		await(t, "it is the only member", func() bool {
			g := c.Node(added).Map().Group(id)
			return len(g.Members) == 1 && len(g.Former) == 0 && g.Witness == ""
		})
		c.Kill(added)
		putBack()
		back(t, c, added)
		mustKeep(t, c, slot)
	}, "--cluster-require-full-coverage", "no")
}

// An old config file has a password that was revoked since. Whoever logged in with it at the start
// would stay logged in. The founder's file may be from when it had no peers to ask.
func TestOldConfigFileHasARevokedPassword(t *testing.T) {
	const founder = 0
	withOldPassword := func(t *testing.T, c *Cluster) {
		do(t, c, founder, "CLUSTER", "ADDSLOTSRANGE", "0", "16383")
		do(t, c, founder, "ACL", "SETUSER", "u", "on", ">old")
	}
	grow := func(t *testing.T, c *Cluster) {
		meet(t, c, 1, founder)
		meet(t, c, 2, founder)
		together(t, c, 3, c.allBut()...)
		settled(t, c)
	}
	t.Run("the founder", func(t *testing.T) {
		bare(t, 3, func(t *testing.T, c *Cluster) {
			withOldPassword(t, c)
			putBack := c.backUpConfig(t, founder)
			grow(t, c)
			killUntilFailed(t, c, founder)
			do(t, c, 1, "ACL", "SETUSER", "u", "resetpass", ">new")
			putBack()
			back(t, c, founder)
			refused(t, c, founder, "WRONGPASS", "AUTH", "u", "old")
		})
	})
	t.Run("all nodes", func(t *testing.T) {
		bare(t, 3, func(t *testing.T, c *Cluster) {
			withOldPassword(t, c)
			grow(t, c)
			var putBack []func()
			for h := range c.hosts {
				putBack = append(putBack, c.backUpConfig(t, h))
			}
			do(t, c, founder, "ACL", "SETUSER", "u", "resetpass", ">new")
			c.KillAll()
			for h := range c.hosts {
				putBack[h]()
				back(t, c, h)
				refused(t, c, h, "WRONGPASS", "AUTH", "u", "old")
			}
		})
	})
}

// A master is cut off, and does not notice: a long time-out stands for a pause here. Its replica
// succeeds it, hands over, moves away and removes its copy. By an old config file that node would
// be an empty member of the group again, and the two would be a majority.
func TestOldConfigFileGivesNoMajorityToADeposedMaster(t *testing.T) {
	simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
		const deposed, other, moved, successor = 0, 1, 3, 4
		id, key := groupOf(c, deposed), keyOf(0)
		leadWithLongTimeout(t, c, deposed)
		do(t, c, deposed, "SET", key, "old")
		do(t, c, moved, "CLUSTER", "SAVECONFIG")
		putBack := c.backUpConfig(t, moved)

		isolateUntilFailed(t, c, deposed, other)
		replicateSoon(t, c, successor, moved)
		await(t, "the successor leads", func() bool {
			c.Call(successor, "CLUSTER", "FAILOVER")
			return c.leadsGroup(successor, id)
		})
		replicateSoon(t, c, moved, other)
		await(t, "the copy is removed", func() bool {
			names, err := c.hosts[moved].disk.GroupNames()
			return err == nil && !slices.Contains(names, "group-"+string(id))
		})
		do(t, c, successor, "SET", key, "new")

		c.Kill(moved)
		putBack()
		c.Net.HealAll()
		for _, h := range c.allBut(deposed, moved) {
			c.Net.CutBoth(c.Name(h), c.Name(deposed))
			c.Net.CutBoth(c.Name(h), c.Name(moved))
		}
		back(t, c, moved)
		if Until(20*time.Second, func() bool { return c.Call(deposed, "GET", key).Err == nil }) {
			t.Errorf("the deposed master answers GET with %q, and SET with %q",
				do(t, c, deposed, "GET", key), do(t, c, deposed, "SET", key, "lost"))
		}
	})
}

// takeOverAlone is what an operator does with the one that is left of two nodes.
func takeOverAlone(t *testing.T, c *Cluster, stays int) {
	t.Helper()
	if !Until(5*time.Second, func() bool {
		return c.Node(stays).MetaLeader() == c.Node(stays).Self()
	}) {
		refused(t, c, stays, "REBUILD-METADATA", "CLUSTER", "FAILOVER", "TAKEOVER")
		c.rebuildMeta(t, stays)
	}
	takeOver(t, c, stays)
}
