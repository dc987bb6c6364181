package sim

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/shardgroup"
	"github.com/redoubtdb/redoubt/slotmap"
)

// A rebuilt map has missed the end of a migration, and a TAKEOVER loses the source's release.

// The rebuilt map has missed a whole migration. The source loses its disk and is rebuilt by
// TAKEOVER, without the release, and written to. One group's keys are lost then (docs/adr/0028),
// but the slots get one owner, and no stage stays for ever. A target that has not noted the end of
// the migration leaves the slots to the source. A target that has noted it opens and claims them.
func TestTakeoverAfterAMissedMigrationLeavesOneOwner(t *testing.T) {
	notedOrNot(t, takeOverAfterMissedMigration)
}

func takeOverAfterMissedMigration(t *testing.T, noted bool) {
	missMove(t, func(m *missedMove) {
		m.moveUntilOpening(noted)
		m.c.Kill(moveSource)
		m.c.Wipe(moveSource, false)
		m.rebuild()
		m.start(moveSource)
		takeOver(m.t, m.c, moveSource)
		m.within("a write", func() bool {
			return m.c.Call(moveSource, "SET", m.key, "later").Err == nil
		})
		m.c.Isolate(moveTarget) // it goes by its own map at first
		m.start(moveTarget)
		time.Sleep(5 * time.Second) // it is elected, and opens the slots if that map says so
		m.c.Net.HealAll()
		if err := m.c.Settle(time.Minute); err != nil {
			m.t.Error(err)
		}
		if noted {
			m.within("the claim", m.hasNoKeys(moveSource))
			m.servedBy(moveTarget, "acknowledged")
		} else {
			m.servedBy(moveSource, "later")
		}
	})
}

// The rebuilt map has missed the end of a migration that it knows, and the target is down. The
// source gets a TAKEOVER on a member that lacks the release. It must not serve those slots until
// the target has answered: one of the two groups would lose what it has acknowledged.
func TestTakeoverWaitsForTheTargetOfAMigration(t *testing.T) {
	for name, s := range map[string]struct {
		dies  shardgroup.MigrationStep
		empty bool // the source has lost its disk, and has no replica
		came  bool // the source has got the slots by a migration
	}{
		"replica, staged": {dies: shardgroup.StepOpen},
		"replica, served": {dies: shardgroup.StepOpened},
		"empty, staged":   {dies: shardgroup.StepOpen, empty: true},
		"empty, served":   {dies: shardgroup.StepOpened, empty: true, came: true},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, 7, 7, func(t *testing.T, c *Cluster) {
				m := moveAllButLast(t, c)
				if s.came {
					m.moveTo(moveThird, "")
					m.moveTo(moveSource, "")
				}
				origin := m.takeOverMidway(s.dies, s.empty)
				m.staysShut(origin)
				if s.empty { // otherwise raft_pending names the lost member
					m.within("raft_pending", func() bool { return c.pendingHas(origin, "all groups") })
				}
				m.start(moveTarget)
				m.servedBy(moveTarget, "acknowledged")
			}, "--cluster-require-full-coverage", "no")
		})
	}
}

// The same, but the target did not get all keys. The source serves its own when it has heard that.
func TestTakeoverKeepsTheSlotsOfAnUnfinishedMigration(t *testing.T) {
	simulate(t, 7, 7, func(t *testing.T, c *Cluster) {
		m := moveAllButLast(t, c)
		origin := m.takeOverMidway(shardgroup.StepHandOver, false)
		m.staysShut(origin)
		m.start(moveTarget)
		m.servedBy(origin, "acknowledged")
	}, "--cluster-require-full-coverage", "no")
}

// The metadata leader is cut off with the cancellation of a migration in its log, and the others
// finish that migration. The map that it rebuilds must not take the cancellation for certain: after
// a TAKEOVER the source would serve the slots without waiting for the target.
func TestTakeoverAfterACancellationThatNeverCounted(t *testing.T) {
	simulate(t, 7, 7, func(t *testing.T, c *Cluster) {
		origin := metaLeader(c)
		source, target := (origin+1)%7, (origin+2)%7
		m := replicatedMove(t, c, source, origin)
		m.moveStepwise(target, shardgroup.StepOpened, onceBegun(func() {
			if c.Node(origin).MetaLeader() != c.Node(origin).Self() {
				t.Error("another node leads the metadata group: the test shows nothing")
			}
			c.Isolate(origin)
			c.Call(origin, "CLUSTER", "CANCELSLOTMIGRATIONS")
		}))
		m.takeOverWithoutTarget(source, target, origin)
	}, "--cluster-require-full-coverage", "no")
}

// The rebuilder's log has a whole migration, but it dies before it notes any of that as applied.
// The rebuilt map leaves the slots to the source, so it must not list the migration as done.
func TestTakeoverAfterAMigrationThatIsOnlyInTheLog(t *testing.T) {
	simulate(t, 7, 7, func(t *testing.T, c *Cluster) {
		m := moveAllButLast(t, c)
		do(t, c, moveSource, "SET", m.key, "acknowledged")
		do(t, c, moveRebuilder, "CLUSTER", "SAVECONFIG")
		putBack := c.backUpConfig(t, moveRebuilder)
		m.moveTo(moveTarget, "")
		time.Sleep(time.Second) // all store its end
		c.Kill(moveSource, moveTarget, moveRebuilder)
		c.Wipe(moveSource, false)
		putBack()
		c.loseAppliedVersion(t, moveRebuilder)
		c.Isolate(moveRebuilder)
		m.start(moveRebuilder)
		m.rebuild()
		m.start(moveSource)
		takeOver(t, c, moveSource)
		m.staysShut(moveSource)
		m.start(moveTarget)
		m.servedBy(moveTarget, "acknowledged")
	}, "--cluster-require-full-coverage", "no")
}

// A hand-over takes too long, and the source opens the slots again. Its replica has that entry, but
// misses the map that goes with it, and the second hand-over. After a TAKEOVER it must not claim
// the slots by that entry.
func TestTakeoverMissesTheSecondHandOver(t *testing.T) {
	simulate(t, 7, 7, func(t *testing.T, c *Cluster) {
		leader := metaLeader(c)
		origin, source, target := (leader+1)%7, (leader+2)%7, (leader+3)%7
		m := replicatedMove(t, c, source, origin)
		var slow atomic.Bool
		m.moveStepwise(target, shardgroup.StepOpened, func(s shardgroup.MigrationStep) {
			if s == shardgroup.StepComplete && slow.CompareAndSwap(false, true) {
				time.Sleep(4 * time.Second) // the slots go back after five
				c.Net.CutBoth(c.Name(origin), c.Name(leader))
				time.Sleep(1500 * time.Millisecond) // the replica gets the reopening, but no map
				c.Isolate(origin)
			}
		})
		m.takeOverWithoutTarget(source, target, origin)
	}, "--cluster-require-full-coverage", "no")
}

// replicatedMove makes a master the replica of the source, and returns a move of all of its slots.
func replicatedMove(t *testing.T, c *Cluster, source, replica int) *missedMove {
	slots := c.Node(source).Map().Ranges(groupOf(c, source))[0]
	demote(t, c, replica, source)
	do(t, c, source, "SET", keyOf(slots.Start), "acknowledged")
	return &missedMove{t, c, slots, keyOf(slots.Start)}
}

// demote has the master h give up its slots, and become the replica of another one.
func demote(t *testing.T, c *Cluster, h, master int) {
	t.Helper()
	do(t, c, h, "CLUSTER", "FLUSHSLOTS")
	replicateSoon(t, c, h, master)
	settled(t, c)
}

// takeOverWithoutTarget kills the source. Its replica, which is cut off, rebuilds the metadata
// group and its own. It has to leave the slots to the target, which is started later.
func (m *missedMove) takeOverWithoutTarget(source, target, origin int) {
	t, c := m.t, m.c
	c.Kill(source)
	c.rebuildMeta(t, origin)
	takeOver(t, c, origin)
	c.Net.HealAll()
	m.staysShut(origin)
	m.start(target)
	m.servedBy(target, "acknowledged")
}

// staysShut checks that a host does not take the slots up while the target is down.
func (m *missedMove) staysShut(host int) {
	m.t.Helper()
	time.Sleep(30 * time.Second) // longer than a slot waits for a claim
	if m.c.Call(host, "SET", m.key, "later").Err == nil {
		m.t.Error("the source serves a slot that the target may have")
	}
}

// moveAllButLast returns a move that leaves the source its last slot.
func moveAllButLast(t *testing.T, c *Cluster) *missedMove {
	all := c.Node(moveSource).Map().Ranges(groupOf(c, moveSource))[0]
	return &missedMove{t, c, slotmap.Range{Start: all.Start, End: all.End - 1}, keyOf(all.Start)}
}

// takeOverMidway cuts the rebuilder off when the migration has begun. The target dies at a step,
// and the source after it. Then the source's group is taken over: by the source without its disk if
// empty, or else by the rebuilder as its replica. It returns that host when it serves the slot that
// was to stay.
func (m *missedMove) takeOverMidway(dies shardgroup.MigrationStep, empty bool) (origin int) {
	t, c := m.t, m.c
	origin = moveSource
	if !empty {
		origin = moveRebuilder
		demote(t, c, origin, moveSource)
	}
	do(t, c, moveSource, "SET", m.key, "acknowledged")
	m.moveStepwise(moveTarget, dies, onceBegun(func() { c.Isolate(moveRebuilder) }))
	c.Kill(moveSource)
	c.rebuildMeta(t, moveRebuilder)
	if !c.Node(moveRebuilder).Map().MayHaveMigrated(m.slots.Start) {
		t.Fatal("the rebuilt map does not know the migration: the test shows nothing")
	}
	if empty {
		c.Net.HealAll()
		c.Wipe(origin, false)
		m.start(origin)
	}
	m.within("the slot that stays", func() bool {
		time.Sleep(time.Second) // a TAKEOVER that was accepted has time to end
		c.Call(origin, "CLUSTER", "FAILOVER", "TAKEOVER")
		return c.Call(origin, "GET", keyOf(m.slots.End+1)).Err == nil
	})
	c.Net.HealAll()
	return origin
}
