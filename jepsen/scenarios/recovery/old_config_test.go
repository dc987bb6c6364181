package recovery

import (
	"slices"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/resp/server/cluster"
)

// A node's config file is put back from when it was alone. With it the node would be a cluster of
// its own again, and take its member of the real metadata group for a leftover.
func TestOldConfigFileFromBeforeAJoin(t *testing.T) {
	simtest.Bare(t, 2, func(t *testing.T, c *sim.Cluster) {
		const joiner = 1
		simtest.Do(t, c, 0, "CLUSTER", "ADDSLOTS", "0")
		putOld := simtest.BackUpConfig(t, c, joiner)
		simtest.Meet(t, c, joiner, 0)
		simtest.Together(t, c, 2, 0, joiner)
		c.Stop(joiner)
		c.Hosts[joiner].Disk.Reopen()
		putNewest := simtest.BackUpConfig(t, c, joiner)
		putOld()
		simtest.Exits(t, c, joiner, "config file is an old copy")
		putNewest()
		simtest.Return(t, c, joiner)
		simtest.Sees(t, c, 0, "after", 0, joiner)
	})
}

// A survivor's config file is put back from before its member was sealed, or from before the sealed
// store was set aside. By that map it would run the member again, beside the successor.
func TestOldConfigFileFromBeforeASeal(t *testing.T) {
	ofData := func(g cluster.GroupStatus) bool { return g.Kind != cluster.GroupMeta }
	for _, committed := range []bool{false, true} {
		simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
			s := simtest.ShardWithoutMetaLeader(t, c)
			check := simtest.Watch(t, c)
			simtest.Do(t, c, s.Replica, "CLUSTER", "SAVECONFIG")
			putBack := simtest.BackUpConfig(t, c, s.Replica)
			simtest.Lose(t, c, s.Master, s.Witness)
			if plan := simtest.Prepare(t, c, s.Replica, s.Master, s.Witness); committed {
				simtest.Commit(t, c, plan)
			}
			c.Kill(s.Replica)
			putBack()
			simtest.LoseAppliedVersion(t, c, s.Replica)
			c.Isolate(s.Replica)
			simtest.Restart(t, c, s.Replica)
			if sim.Until(10*time.Second, func() bool {
				return slices.ContainsFunc(c.Node(s.Replica).Groups(), ofData)
			}) {
				t.Errorf("committed %t: a member runs under the old map", committed)
			}
			c.Net.HealAll()
			simtest.Return(t, c, s.Master, s.Witness) // another group may need both of them
			check()
		})
	}
}

// A config file from before a recovery of the whole cluster is refused, and the stores stay.
func TestOldConfigFileAfterARecovery(t *testing.T) {
	simtest.Simulate(t, 2, 1, func(t *testing.T, c *sim.Cluster) {
		check := simtest.Watch(t, c)
		putBackOld := simtest.BackUpConfig(t, c, 1)
		simtest.Lose(t, c, 0)
		simtest.Recover(t, c, 1, 0)
		putBackNew := simtest.BackUpConfig(t, c, 1)
		c.Kill(1)
		putBackOld()
		mustFail(t, c.Start(1), "the cluster config file is an old copy")
		putBackNew()
		check()
	})
}

// An old config file has a password that was revoked since. Whoever logged in with it at the start
// would stay logged in. The founder's file may be from when it had no peers to ask.
func TestOldConfigFileHasARevokedPassword(t *testing.T) {
	const founder = 0
	withOldPassword := func(t *testing.T, c *sim.Cluster) {
		simtest.Do(t, c, founder, "CLUSTER", "ADDSLOTSRANGE", "0", "16383")
		simtest.Do(t, c, founder, "ACL", "SETUSER", "u", "on", ">old")
	}
	grow := func(t *testing.T, c *sim.Cluster) {
		simtest.Meet(t, c, 1, founder)
		simtest.Meet(t, c, 2, founder)
		simtest.Together(t, c, 3, c.AllBut()...)
		simtest.Settled(t, c)
	}
	t.Run("the founder", func(t *testing.T) {
		simtest.Bare(t, 3, func(t *testing.T, c *sim.Cluster) {
			withOldPassword(t, c)
			putBack := simtest.BackUpConfig(t, c, founder)
			grow(t, c)
			simtest.KillUntilFailed(t, c, founder)
			simtest.Do(t, c, 1, "ACL", "SETUSER", "u", "resetpass", ">new")
			putBack()
			simtest.Restart(t, c, founder)
			simtest.Refused(t, c, founder, "WRONGPASS", "AUTH", "u", "old")
		})
	})
	t.Run("all nodes", func(t *testing.T) {
		simtest.Bare(t, 3, func(t *testing.T, c *sim.Cluster) {
			withOldPassword(t, c)
			grow(t, c)
			var putBack []func()
			for h := range c.Hosts {
				putBack = append(putBack, simtest.BackUpConfig(t, c, h))
			}
			simtest.Do(t, c, founder, "ACL", "SETUSER", "u", "resetpass", ">new")
			c.KillAll()
			for h := range c.Hosts {
				putBack[h]()
				simtest.Restart(t, c, h)
				simtest.Refused(t, c, h, "WRONGPASS", "AUTH", "u", "old")
			}
		})
	})
}

// A master is cut off, and does not notice: a long time-out stands for a pause here. Its replica
// succeeds it, hands over, moves away and removes its copy. By an old config file that node would
// be an empty member of the group again, and the two would be a majority. The metadata log may know
// better, but need not.
func TestOldConfigFileGivesNoMajorityToADeposedMaster(t *testing.T) {
	simtest.NotedOrNot(t, testOldConfigFileAndADeposedMaster)
}

func testOldConfigFileAndADeposedMaster(t *testing.T, noted bool) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		const deposed, other, moved, successor = 0, 1, 3, 4
		id, key := sim.GroupOf(c, deposed), sim.KeyOf(0)
		simtest.LeadWithLongTimeout(t, c, deposed)
		simtest.Do(t, c, deposed, "SET", key, "old")
		simtest.Do(t, c, moved, "CLUSTER", "SAVECONFIG")
		putBack := simtest.BackUpConfig(t, c, moved)

		simtest.IsolateUntilFailed(t, c, deposed, other)
		simtest.ReplicateSoon(t, c, successor, moved)
		simtest.Await(t, "the successor leads", func() bool {
			c.Call(successor, "CLUSTER", "FAILOVER")
			return c.LeadsGroup(successor, id)
		})
		simtest.ReplicateSoon(t, c, moved, other)
		simtest.Await(t, "the copy is removed", func() bool {
			names, err := c.Hosts[moved].Disk.GroupNames()
			return err == nil && !slices.Contains(names, "group-"+string(id))
		})
		simtest.Do(t, c, successor, "SET", key, "new")

		c.Kill(moved)
		putBack()
		if !noted {
			simtest.LoseAppliedVersion(t, c, moved)
		}
		c.Net.HealAll()
		for _, h := range c.AllBut(deposed, moved) {
			c.Net.CutBoth(c.Name(h), c.Name(deposed))
			c.Net.CutBoth(c.Name(h), c.Name(moved))
		}
		simtest.Restart(t, c, moved)
		if sim.Until(20*time.Second, func() bool {
			return c.Call(deposed, "GET", key).Err == nil
		}) {
			t.Errorf("the deposed master answers GET with %q, and SET with %q",
				simtest.Do(t, c, deposed, "GET", key),
				simtest.Do(t, c, deposed, "SET", key, "lost"))
		}
	})
}
