package sim

import (
	"log/slog"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/shardgroup"
	"github.com/redoubtdb/redoubt/slotmap"
)

// missedMove is a cluster of seven masters in which slots move while one node is cut off. That node
// then rebuilds the metadata group.
type missedMove struct {
	t     *testing.T
	c     *Cluster
	slots slotmap.Range // the slots that move
	key   string        // in the first of them
}

const moveSource, moveTarget, moveThird, moveRebuilder = 1, 2, 3, 4

func missMove(t *testing.T, test func(*missedMove)) {
	simulate(t, 7, 7, func(t *testing.T, c *Cluster) {
		slots := c.Node(moveSource).Map().Ranges(groupOf(c, moveSource))[0]
		m := &missedMove{t, c, slots, keyOf(slots.Start)}
		do(t, c, moveSource, "SET", m.key, "acknowledged")
		m.cutOff()
		test(m)
	}, "--cluster-require-full-coverage", "no")
}

func (m *missedMove) cutOff() {
	m.c.Isolate(moveRebuilder)
	time.Sleep(10 * time.Second) // the others have a metadata leader, and another voter
}

func (m *missedMove) within(what string, done func() bool) {
	m.t.Helper()
	await(m.t, what, done)
}

// moveTo moves the slots to a host, which dies at a step of that; "": at none.
func (m *missedMove) moveTo(host int, dies shardgroup.MigrationStep) {
	m.t.Helper()
	m.moveStepwise(host, dies, func(shardgroup.MigrationStep) {})
}

// moveStepwise is moveTo that calls before at each step.
func (m *missedMove) moveStepwise(
	host int, dies shardgroup.MigrationStep, before func(shardgroup.MigrationStep),
) {
	m.t.Helper()
	m.within("a map with the owner", func() bool {
		h := m.c.Master(m.slots.Start)
		return h >= 0 && m.c.Node(host).Map().Owner(m.slots.Start) == groupOf(m.c, h)
	})
	var dead atomic.Bool
	at := func(s shardgroup.MigrationStep) {
		before(s)
		if s == dies && dead.CompareAndSwap(false, true) {
			m.c.Isolate(host) // or it would connect anew before it is killed
			m.c.crash(host)
		}
	}
	m.c.probe.at.Store(&at)
	defer m.c.probe.at.Store(nil)
	m.c.Call(host, "CLUSTER", "MIGRATION", "IMPORT",
		strconv.Itoa(int(m.slots.Start)), strconv.Itoa(int(m.slots.End)))
	if dies == "" {
		m.within("the migration", func() bool { return m.c.Master(m.slots.Start) == host })
		return
	}
	m.within("the step", dead.Load)
	m.c.Kill(host)
}

// onceBegun returns a function for moveStepwise that calls f when all have heard of the migration.
func onceBegun(f func()) func(shardgroup.MigrationStep) { return onceAt(shardgroup.StepSeen, f) }

// onceAt is onceBegun for any step.
func onceAt(step shardgroup.MigrationStep, f func()) func(shardgroup.MigrationStep) {
	var called atomic.Bool
	return func(s shardgroup.MigrationStep) {
		if s == step && called.CompareAndSwap(false, true) {
			time.Sleep(time.Second) // the map with the migration spreads
			f()
		}
	}
}

// moveUntilOpening moves the slots to the target, which dies before it opens them. noted says
// whether it has noted the end of the migration as applied by then.
func (m *missedMove) moveUntilOpening(noted bool) {
	m.t.Helper()
	m.moveStepwise(moveTarget, shardgroup.StepOpen, func(s shardgroup.MigrationStep) {
		if s == shardgroup.StepOpen && noted {
			time.Sleep(500 * time.Millisecond) // its metadata log gets that end
		}
	})
	if !noted {
		m.c.loseAppliedVersion(m.t, moveTarget)
	}
}

func (m *missedMove) hasNoKeys(host int) func() bool {
	return func() bool { return m.c.Call(host, "DBSIZE").Value.String() == "0" }
}

func (m *missedMove) rebuild() {
	m.t.Helper()
	m.c.rebuildMeta(m.t, moveRebuilder)
	m.c.Net.HealAll()
	m.within("the new map", func() bool {
		return m.c.Node(0).Map().MetaGroup() == m.c.Node(moveRebuilder).Map().MetaGroup()
	})
	time.Sleep(5 * time.Second) // all become members of the new metadata group
}

func (m *missedMove) start(hosts ...int) {
	m.t.Helper()
	for _, h := range hosts {
		if err := m.c.Start(h); err != nil {
			m.t.Fatal(err)
		}
	}
}

// servedBy waits until a host serves the slots, and looks at the key.
func (m *missedMove) servedBy(host int, value string) {
	m.t.Helper()
	m.within("an owner", func() bool {
		h := m.c.Master(m.slots.Start)
		return h >= 0 && m.c.Node(h).Map().Owner(m.slots.Start) == groupOf(m.c, h)
	})
	h := m.c.Master(m.slots.Start)
	if got := do(m.t, m.c, h, "GET", m.key); h != host || got != value {
		m.t.Errorf("host %d serves the slot, and the key is %q", h, got)
	}
	if got := do(m.t, m.c, h, "DBSIZE"); got != "1" {
		m.t.Errorf("it has %s keys", got)
	}
}

// The target dies before it opens the slots, and the source deletes the keys. They are only in the
// target's stage then, of a migration that the rebuilt map does not know.
func TestRebuildMissesTheEndOfAMigration(t *testing.T) {
	notedOrNot(t, func(t *testing.T, noted bool) {
		missMove(t, func(m *missedMove) {
			m.moveUntilOpening(noted)
			m.within("the deletion", m.hasNoKeys(moveSource))
			m.rebuild()
			m.start(moveTarget)
			m.servedBy(moveTarget, "acknowledged")
		})
	})
}

// stageAtNewMaster leaves the key only in the stage of a master without slots, which just starts.
func (m *missedMove) stageAtNewMaster() {
	m.rebuild()
	m.within("DELSLOTS", func() bool {
		return m.c.Call(moveTarget, "CLUSTER", "FLUSHSLOTS").Err == nil
	})
	time.Sleep(time.Second) // all hear of it
	m.cutOff()
	m.moveUntilOpening(false)
	m.within("the deletion", m.hasNoKeys(moveSource))
	m.rebuild()
	m.start(moveTarget)
}

// A new master with such a stage looks empty until it has the slots: it has no others.
func TestStagedKeysKeepAMasterFromReplicating(t *testing.T) {
	missMove(t, func(m *missedMove) {
		m.stageAtNewMaster()
		time.Sleep(5 * time.Second) // it becomes a member of the new metadata group
		refused(m.t, m.c, moveTarget, "must be empty", "CLUSTER", "REPLICATE",
			string(m.c.Node(moveThird).Self()))
		m.servedBy(moveTarget, "acknowledged")
	})
}

// Nor is it forgotten, whether it still counts as failed or has the new map.
func TestStagedKeysKeepAMasterFromBeingForgotten(t *testing.T) {
	for _, running := range []time.Duration{0, 5 * time.Second} {
		missMove(t, func(m *missedMove) {
			m.stageAtNewMaster()
			time.Sleep(running) // virtual
			refused(m.t, m.c, moveThird, "was rebuilt", "CLUSTER", "FORGET",
				string(m.c.Node(moveTarget).Self()))
			m.servedBy(moveTarget, "acknowledged")
		})
	}
}

// A master that really is empty can be forgotten after a rebuild, running or dead.
func TestForgetEmptyMastersAfterARebuild(t *testing.T) {
	missMove(t, func(m *missedMove) {
		m.rebuild()
		for _, h := range []int{moveTarget, moveThird} {
			id := m.c.Node(h).Self()
			m.within("DELSLOTS", func() bool { return m.c.Call(h, "CLUSTER", "FLUSHSLOTS").Err == nil })
			if h == moveThird {
				m.c.Kill(h)
				m.within("the failure", func() bool { return m.c.Node(0).Map().Node(id).Failed })
			}
			m.within("the map", func() bool {
				now := m.c.Node(0).Map()
				return now.Count(now.Node(id).Group) == 0
			})
			do(m.t, m.c, 0, "CLUSTER", "FORGET", string(id))
		}
	})
}

// The target dies with all keys in its stage, but the source takes the slots back and is written
// to. The stage is outdated, also while the source is down and cannot say so.
func TestRebuildMissesThatSlotsWentBack(t *testing.T) {
	missMove(t, func(m *missedMove) {
		m.moveTo(moveTarget, shardgroup.StepFinish)
		m.within("the return", func() bool {
			return m.c.Call(moveSource, "SET", m.key, "later").Err == nil
		})
		m.c.Kill(moveSource)
		m.rebuild()
		m.start(moveTarget)
		time.Sleep(time.Minute) // longer than a slot waits for a claim
		if h := m.c.Master(m.slots.Start); h >= 0 {
			m.t.Errorf("host %d serves the slot", h)
		}
		m.start(moveSource)
		m.servedBy(moveSource, "later")
		m.within("RESET, which a stage prevents", func() bool {
			return m.c.Call(moveTarget, "CLUSTER", "RESET").Err == nil
		})
	})
}

// The slots have moved, and their new owner has released them for a third group, which does not
// have all keys yet. Nobody serves them, and the owner by the rebuilt map has no keys.
func TestRebuildMissesTwoMigrations(t *testing.T) {
	missMove(t, func(m *missedMove) {
		m.moveTo(moveTarget, "")
		m.within("the deletion", m.hasNoKeys(moveSource))
		m.moveTo(moveThird, shardgroup.StepComplete)
		m.c.Kill(moveTarget) // before it takes the slots back
		m.rebuild()
		m.start(moveTarget, moveThird)
		m.servedBy(moveTarget, "acknowledged")
	})
}

// The source has given all its slots away and was reset. By the rebuilt map it still has them, and
// they become unassigned when it is forgotten. The target is down meanwhile.
func TestRebuildMissesThatTheSourceHasLeft(t *testing.T) {
	for name, dies := range map[string]shardgroup.MigrationStep{
		"served": shardgroup.StepOpened, "staged": shardgroup.StepOpen,
	} {
		t.Run(name, func(t *testing.T) {
			missMove(t, func(m *missedMove) {
				c, source := m.c, m.c.Node(moveSource).Self()
				m.moveTo(moveTarget, dies)
				m.within("the deletion", m.hasNoKeys(moveSource))
				do(m.t, c, moveSource, "CLUSTER", "RESET")
				m.rebuild()
				do(m.t, c, 0, "CLUSTER", "FORGET", string(source))
				first := strconv.Itoa(int(m.slots.Start))
				refused(m.t, c, moveThird, "has no master", "CLUSTER", "ADDSLOTS", first)
				m.start(moveTarget)
				for range 20 { // before the target has the slots, and after
					if c.Call(moveThird, "CLUSTER", "ADDSLOTS", first).Err == nil {
						m.t.Fatal("the slot is given to somebody else")
					}
					time.Sleep(500 * time.Millisecond)
				}
				m.servedBy(moveTarget, "acknowledged")
			})
		})
	}
}

// Slots that nobody has can be given away in a rebuilt cluster, as soon as all groups have said so
// or are forgotten.
func TestSlotsOfAResetMasterAfterARebuild(t *testing.T) {
	missMove(t, func(m *missedMove) {
		c, first := m.c, strconv.Itoa(int(m.slots.Start))
		m.rebuild()
		do(m.t, c, moveTarget, "CLUSTER", "FLUSHSLOTS")
		dead := c.Node(moveTarget).Self()
		c.Kill(moveTarget)
		do(m.t, c, moveSource, "FLUSHALL")
		reset := c.Node(moveSource).Self()
		do(m.t, c, moveSource, "CLUSTER", "RESET")
		m.within("a map without the source", func() bool {
			return c.Node(moveThird).Map().Node(reset) == nil
		})
		refused(m.t, c, moveThird, string(dead), "CLUSTER", "ADDSLOTS", first)
		do(m.t, c, moveThird, "CLUSTER", "FORGET", string(dead))
		do(m.t, c, moveThird, "CLUSTER", "ADDSLOTS", first)
		do(m.t, c, moveThird, "SET", m.key, "new")
	})
}

// freeSlot lets a host give its first slot back, and waits until all know that.
func freeSlot(t *testing.T, c *Cluster, host int) (m *missedMove, number string) {
	t.Helper()
	slot := c.firstSlot(host)
	m = &missedMove{t, c, slotmap.Range{Start: slot, End: slot}, keyOf(slot)}
	number = strconv.Itoa(int(slot))
	do(t, c, host, "CLUSTER", "DELSLOTS", number)
	m.within("maps without an owner", func() bool {
		return c.all(func(i int) bool { return c.Node(i).Map().Owner(slot) == "" })
	})
	return m, number
}

// spareWith starts a node that is alone, and gives it a slot.
func spareWith(t *testing.T, c *Cluster, slot string) (host int) {
	t.Helper()
	if err := c.addSpares(1); err != nil {
		t.Fatal(err)
	}
	host = len(c.hosts) - 1
	do(t, c, host, "CLUSTER", "ADDSLOTS", slot)
	return host
}

// The rebuilt map has missed that an unassigned slot was given to a group, which is down now. The
// slot is not given to another one, nor to a new node that brings it.
func TestMissedAddSlots(t *testing.T) {
	simulate(t, 7, 7, func(t *testing.T, c *Cluster) {
		m, number := freeSlot(t, c, moveSource)
		m.cutOff()
		do(t, c, moveTarget, "CLUSTER", "ADDSLOTS", number)
		do(t, c, moveTarget, "SET", m.key, "acknowledged")
		down := c.Node(moveTarget).Self()
		c.Kill(moveTarget)
		m.rebuild()
		refused(t, c, moveThird, string(down), "CLUSTER", "ADDSLOTS", number)
		spare := spareWith(t, c, number)
		meet(t, c, spare, moveThird)
		time.Sleep(20 * time.Second) // it has given up by then
		m.start(moveTarget)
		m.within("the claim", func() bool {
			return c.Node(moveThird).Map().Owner(m.slots.Start) == groupOf(c, moveTarget)
		})
		meet(t, c, spare, moveThird) // it gives its empty slot up
		together(t, c, 8, spare, moveThird)
		m.servedBy(moveTarget, "acknowledged")
	}, "--cluster-require-full-coverage", "no")
}

// A new node brings a slot that had no owner at a rebuild. All groups say that they do not have it,
// so it joins with its keys.
func TestJoinWithASeizedSlot(t *testing.T) {
	simulate(t, 7, 7, func(t *testing.T, c *Cluster) {
		m, number := freeSlot(t, c, moveSource)
		m.cutOff()
		m.rebuild()
		spare := spareWith(t, c, number)
		do(t, c, spare, "SET", m.key, "brought")
		meet(t, c, spare, moveThird)
		together(t, c, 8, spare, moveThird)
		m.servedBy(spare, "brought")
	}, "--cluster-require-full-coverage", "no")
}

// The metadata leader is cut off, so only its own log has its ADDSLOTS. The others give the slot to
// another group, with the same epoch. Then that leader rebuilds the metadata group from its log.
func TestRebuildFromAnAddSlotsThatNeverCounted(t *testing.T) {
	simulate(t, 7, 7, func(t *testing.T, c *Cluster) {
		former := metaLeader(c)
		owner := (former + 1) % 7
		m, number := freeSlot(t, c, owner)
		c.Isolate(former)
		if c.Call(former, "CLUSTER", "ADDSLOTS", number).Err == nil {
			t.Fatal("ADDSLOTS has counted: the test shows nothing")
		}
		m.within("ADDSLOTS", func() bool {
			return c.Call(owner, "CLUSTER", "ADDSLOTS", number).Err == nil
		})
		do(t, c, owner, "SET", m.key, "acknowledged")
		c.rebuildMeta(t, former)
		time.Sleep(30 * time.Second) // longer than a slot waits for a claim
		if c.Call(former, "GET", m.key).Err == nil {
			t.Error("two groups serve the slot")
		}
		c.Net.HealAll()
		start(t, c)
		m.servedBy(owner, "acknowledged")
	}, "--cluster-require-full-coverage", "no")
}

// The same with FORGET of a master without slots, to which the others then give one.
func TestRebuildFromAForgetThatNeverCounted(t *testing.T) {
	simulate(t, 7, 7, func(t *testing.T, c *Cluster) {
		former := metaLeader(c)
		owner := (former + 1) % 7
		m, number := freeSlot(t, c, owner)
		do(t, c, owner, "CLUSTER", "FLUSHSLOTS")
		m.within("a master without slots", func() bool {
			return c.Node(former).Map().Count(groupOf(c, owner)) == 0
		})
		c.Isolate(former)
		if c.Call(former, "CLUSTER", "FORGET", string(c.Node(owner).Self())).Err == nil {
			t.Fatal("FORGET has counted: the test shows nothing")
		}
		m.within("ADDSLOTS", func() bool {
			return c.Call(owner, "CLUSTER", "ADDSLOTS", number).Err == nil
		})
		do(t, c, owner, "SET", m.key, "acknowledged")
		c.rebuildMeta(t, former)
		time.Sleep(30 * time.Second) // time enough to carry the FORGET out
		c.Net.HealAll()
		m.within("the rebuilt map", func() bool {
			return c.Node(former).Map().Owner(m.slots.Start) == groupOf(c, owner)
		})
		m.servedBy(owner, "acknowledged")
	}, "--cluster-require-full-coverage", "no")
}

// The target leads the metadata group, and is cut off just as it finishes the migration: only its
// own log has that. The others give the slots back to the source, with the same epoch, and it is
// written to. Then the target rebuilds the metadata group from its log.
func TestRebuildFromAnEndThatNeverCounted(t *testing.T) {
	simulate(t, 7, 7, func(t *testing.T, c *Cluster) {
		target := metaLeader(c)
		source := (target + 1) % 7
		slots := c.Node(source).Map().Ranges(groupOf(c, source))[0]
		m := &missedMove{t, c, slots, keyOf(slots.Start)}
		do(t, c, source, "SET", m.key, "before")
		var cut atomic.Bool
		at := func(s shardgroup.MigrationStep) {
			if s == shardgroup.StepFinish && cut.CompareAndSwap(false, true) {
				c.Isolate(target)
			}
		}
		c.probe.at.Store(&at)
		defer c.probe.at.Store(nil)
		c.Call(target, "CLUSTER", "MIGRATION", "IMPORT",
			strconv.Itoa(int(slots.Start)), strconv.Itoa(int(slots.End)))
		m.within("the cut", cut.Load)
		m.within("the return", func() bool { return c.Call(source, "SET", m.key, "later").Err == nil })
		c.rebuildMeta(t, target)
		time.Sleep(30 * time.Second) // longer than a slot waits for a claim
		if r := c.Call(target, "GET", m.key); r.Err == nil {
			t.Errorf("the target serves the slot beside the source: %q", r.Value.String())
		}
		c.Net.HealAll()
		if err := c.Settle(time.Minute); err != nil {
			t.Error(err)
		}
		m.servedBy(source, "later")
	}, "--cluster-require-full-coverage", "no")
}

// The rebuilt map has missed that the target has joined, too, so nobody can wait for its answer.
func TestRebuildMissesTheTarget(t *testing.T) {
	for name, dies := range map[string]shardgroup.MigrationStep{
		"served": shardgroup.StepOpened, "staged": shardgroup.StepOpen,
	} {
		t.Run(name, func(t *testing.T) {
			missMove(t, func(m *missedMove) {
				const target = 7
				if err := m.c.addSpares(1); err != nil {
					m.t.Fatal(err)
				}
				meet(m.t, m.c, target, 0)
				together(m.t, m.c, 8, 0, target)
				m.moveTo(target, dies)
				m.within("the deletion", m.hasNoKeys(moveSource))
				m.rebuild()
				time.Sleep(time.Minute) // longer than a slot waits for a claim
				if h := m.c.Master(m.slots.Start); h >= 0 {
					m.t.Errorf("host %d serves the slot", h)
				}
				m.start(target)
				m.servedBy(target, "acknowledged")
			})
		})
	}
}

// The rebuilt map knows the beginning of a migration, or its release too. It has missed its end,
// and that the target has passed the slots on to a new node, which is down. The source must not
// take them up empty.
func TestRebuildMissesThatTheTargetPassedSlotsOn(t *testing.T) {
	for name, known := range map[string]shardgroup.MigrationStep{
		"begun": shardgroup.StepSeen, "released": shardgroup.StepFinish,
	} {
		t.Run(name, func(t *testing.T) {
			missLateOwner(t, func(m *missedMove) {
				m.moveStepwise(moveTarget, "", onceAt(known, func() { m.c.Isolate(moveRebuilder) }))
			})
		})
	}
}

// The same, but the slots have gone to the new node from the source itself. The migration that the
// map knows was cancelled, or called off by an earlier rebuild, so its target has nothing to tell.
func TestRebuildKnowsOnlyAnEarlierMigration(t *testing.T) {
	for name, end := range map[string]func(m *missedMove){
		"cancelled": func(m *missedMove) {
			m.c.Isolate(moveRebuilder)
			m.within("the cancellation", func() bool {
				return m.c.Call(moveSource, "CLUSTER", "CANCELSLOTMIGRATIONS").Err == nil
			})
		},
		"called off": func(m *missedMove) {
			m.cutOff()
			m.rebuild()
		},
	} {
		t.Run(name, func(t *testing.T) {
			missLateOwner(t, func(m *missedMove) {
				m.c.Net.CutBoth(m.c.Name(moveSource), m.c.Name(moveTarget)) // no key is copied
				do(m.t, m.c, moveTarget, "CLUSTER", "MIGRATION", "IMPORT",
					strconv.Itoa(int(m.slots.Start)), strconv.Itoa(int(m.slots.End)))
				do(m.t, m.c, moveTarget, "CLUSTER", "MIGRATION", "PAUSE", "ALL")
				m.c.Net.HealAll()
				m.within("the migration in all maps", func() bool {
					return m.c.all(func(h int) bool {
						return m.c.Node(h).Map().MigrationOf(m.slots.Start) != nil
					})
				})
				end(m)
			})
		})
	}
}

// missLateOwner calls first. Then the slots move to a new node, of which the rebuilder does not
// hear, and which is down at the rebuild. It has to have its key when it returns.
func missLateOwner(t *testing.T, first func(*missedMove)) {
	simulate(t, 7, 7, func(t *testing.T, c *Cluster) {
		m := moveAllButLast(t, c)
		do(t, c, moveSource, "SET", m.key, "acknowledged")
		// Or the release could have the epoch of one that a TAKEOVER assumes: see Map.KnowsTarget.
		do(t, c, moveThird, "CLUSTER", "FLUSHSLOTS")
		first(m)
		const late = 7
		if err := c.addSpares(1); err != nil {
			t.Fatal(err)
		}
		m.cutOff()
		meet(t, c, late, moveTarget)
		together(t, c, 8, moveTarget, late)
		m.moveTo(late, "")
		m.within("the deletion", m.hasNoKeys(moveSource))
		m.within("the deletion", m.hasNoKeys(moveTarget))
		c.Kill(late)
		m.rebuild()
		time.Sleep(30 * time.Second) // longer than a slot waits for a claim
		m.start(late)
		m.servedBy(late, "acknowledged")
	}, "--cluster-require-full-coverage", "no")
}

// A slot was given back, which the rebuilt map has missed. It can be assigned again.
func TestRebuildMissesDelSlots(t *testing.T) {
	missMove(t, func(m *missedMove) {
		last := strconv.Itoa(int(m.slots.End))
		do(m.t, m.c, moveSource, "CLUSTER", "DELSLOTS", last)
		m.rebuild()
		m.within("ADDSLOTS", func() bool {
			return m.c.Call(moveThird, "CLUSTER", "ADDSLOTS", last).Err == nil
		})
		do(m.t, m.c, moveThird, "SET", keyOf(m.slots.End), "new")
		m.servedBy(moveSource, "acknowledged")
	})
}

// A master was reset, joined again and was given slots with their keys. By the rebuilt map it is
// still all that its former group has.
func TestRebuildMissesThatTheTargetWasReset(t *testing.T) {
	missMove(t, func(m *missedMove) {
		c, id := m.c, m.c.Node(moveTarget).Self()
		do(m.t, c, moveTarget, "CLUSTER", "RESET")
		m.within("the leave", func() bool { return c.Node(0).Map().Node(id) == nil })
		meet(m.t, c, moveTarget, 0)
		together(m.t, c, 7, 0, moveTarget)
		m.moveTo(moveTarget, "")
		m.within("the deletion", m.hasNoKeys(moveSource))
		m.rebuild()
		m.servedBy(moveTarget, "acknowledged")
	})
}

// A master was replaced by a new node, which is down. By the rebuilt map the old one is still all
// that the group has, and the group ends when it is forgotten.
func TestRebuildMissesThatAMasterWasReplaced(t *testing.T) {
	missMove(t, func(m *missedMove) {
		const successor = 7
		c, old := m.c, m.c.Node(moveSource).Self()
		if err := c.addSpares(1); err != nil {
			m.t.Fatal(err)
		}
		meet(m.t, c, successor, 0)
		together(m.t, c, 8, 0, successor)
		do(m.t, c, successor, "CLUSTER", "REPLICATE", string(c.Node(moveSource).Self()))
		do(m.t, c, 0, "CLUSTER", "FORGET", string(old))
		together(m.t, c, 1, moveSource)
		m.servedBy(successor, "acknowledged")
		time.Sleep(5 * time.Second) // it has saved the map, and has no witness any more
		c.Kill(successor)
		m.rebuild()
		do(m.t, c, 0, "CLUSTER", "FORGET", string(old))
		m.start(successor)
		m.within("the return", func() bool { return c.Node(successor).Map().MetaGroup() != 0 })
		time.Sleep(time.Second) // its gates follow that map
		m.servedBy(successor, "acknowledged")
	})
}

// A master got a replica, and was lost. That replica is down and lacks the last write, and the
// rebuilt map has missed it. The master comes back without its disk and is reset, as all that is
// left of its group. The replica and the witness still have it all.
func TestResetBesideAMissedReplica(t *testing.T) {
	missMove(t, func(m *missedMove) {
		successor := m.addReplica()
		time.Sleep(5 * time.Second) // it has a vote, and has saved the map
		m.c.Kill(successor)
		do(m.t, m.c, moveSource, "SET", m.key, "later")
		m.c.Kill(moveSource)
		m.c.Wipe(moveSource, false)
		m.rebuild()
		m.start(moveSource)
		time.Sleep(5 * time.Second) // it is back under a new incarnation
		do(m.t, m.c, moveSource, "CLUSTER", "RESET")
		time.Sleep(3 * time.Second) // the witness would delete its log meanwhile
		m.start(successor)
		m.servedBy(successor, "later")
	})
}

// A master without keys was cut off, and a new node took its group over and was written to. The
// rebuilt map has missed that node, which is down. The old master is reset.
func TestResetBesideAMissedTakeover(t *testing.T) {
	missMove(t, func(m *missedMove) {
		do(m.t, m.c, moveSource, "DEL", m.key)
		m.c.Kill(moveSource)
		successor := m.addReplica()
		m.takeOverUntilServed(successor)
		do(m.t, m.c, successor, "SET", m.key, "acknowledged")
		m.c.Kill(successor)
		m.rebuild()
		m.start(moveSource)
		time.Sleep(5 * time.Second) // it follows the rebuilt map
		do(m.t, m.c, moveSource, "CLUSTER", "RESET")
		m.start(successor)
		m.within("the return", func() bool { return m.c.Node(successor).Map().MetaGroup() != 0 })
		time.Sleep(time.Second) // its gates follow that map
		m.servedBy(successor, "acknowledged")
	})
}

// addReplica lets a new node join the group of the source.
func (m *missedMove) addReplica() (host int) {
	m.t.Helper()
	host = len(m.c.hosts)
	if err := m.c.addSpares(1); err != nil {
		m.t.Fatal(err)
	}
	m.c.Net.CutBoth(m.c.Name(host), m.c.Name(moveRebuilder))
	meet(m.t, m.c, host, 0)
	owners := m.c.Node(0).Map()
	master := owners.Group(owners.Owner(m.slots.Start)).Leader
	m.within("REPLICATE", func() bool {
		return m.c.Call(host, "CLUSTER", "REPLICATE", string(master)).Err == nil
	})
	return host
}

// takeOverUntilServed repeats TAKEOVER until a host serves the slots.
func (m *missedMove) takeOverUntilServed(host int) {
	m.t.Helper()
	m.within("the service", func() bool {
		time.Sleep(time.Second)
		m.c.Call(host, "CLUSTER", "FAILOVER", "TAKEOVER")
		return m.c.Master(m.slots.Start) == host
	})
}

// While the target stays down the source says now and then what it waits for.
func TestWaitingSlotsDoNotFillTheLog(t *testing.T) {
	missMove(t, func(m *missedMove) {
		m.moveTo(moveTarget, shardgroup.StepOpen)
		m.rebuild()
		logs := &logBuffer{}
		m.c.Stop(moveSource)
		m.c.log = slog.New(slog.NewTextHandler(logs, nil))
		m.start(moveSource)
		time.Sleep(time.Minute)
		if n := strings.Count(string(logs.all()), "are not served until"); n == 0 || n > 6 {
			m.t.Errorf("%d lines in a minute", n)
		}
	})
}

// The node that rebuilds has a whole migration in its log, but was restarted with a saved map from
// before it, or from the middle of its hand-over. The keys are only in the target's stage. The
// source comes back, with its disk or without.
func TestRebuildWithAnOldSavedMap(t *testing.T) {
	for name, s := range map[string]struct{ wiped, midway bool }{
		"restart": {}, "takeover": {wiped: true}, "takeover, midway": {wiped: true, midway: true},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, 3, 3, func(t *testing.T, c *Cluster) {
				rebuildWithOldMap(t, c, s.wiped, s.midway)
			}, "--cluster-require-full-coverage", "no")
		})
	}
}

func rebuildWithOldMap(t *testing.T, c *Cluster, wiped, midway bool) {
	slots := c.Node(moveSource).Map().Ranges(groupOf(c, moveSource))[0]
	m := &missedMove{t, c, slots, keyOf(slots.Start)}
	do(t, c, moveSource, "SET", m.key, "acknowledged")
	time.Sleep(3 * time.Second) // all have saved the map
	putBack := c.backUpConfig(t, 0)
	m.moveStepwise(moveTarget, shardgroup.StepOpen, func(s shardgroup.MigrationStep) {
		if midway && s == shardgroup.StepFinish {
			if !Until(time.Second, func() bool { return len(c.Node(0).Map().Handoffs()) > 0 }) ||
				c.Call(0, "CLUSTER", "SAVECONFIG").Err != nil {
				t.Error("the map of the hand-over was not saved")
			}
			putBack = c.backUpConfig(t, 0)
		}
	})
	m.within("the deletion", m.hasNoKeys(moveSource))
	time.Sleep(time.Second) // host 0 has the whole log
	c.Kill(0, moveSource)
	putBack()
	c.Net.HealAll()
	m.start(0)
	c.rebuildMeta(t, 0)
	if wiped {
		c.Wipe(moveSource, false)
	}
	m.start(moveSource)
	if wiped {
		takeOver(t, c, moveSource)
	}
	m.start(moveTarget)
	time.Sleep(30 * time.Second) // longer than a slot waits for a claim
	m.servedBy(moveTarget, "acknowledged")
}

// After a rebuild ADDSLOTS asks all groups. Their round trips add up to more than its time-out.
func TestAddSlotsAsksManyDistantGroups(t *testing.T) {
	simulate(t, 9, 9, func(t *testing.T, c *Cluster) {
		do(t, c, 0, "CLUSTER", "DELSLOTS", "0")
		lost := c.metaVoters()[:3]
		others := c.allBut(lost...)
		c.Kill(lost...)
		c.rebuildMeta(t, others[0])
		back(t, c, lost...)
		c.moveAway(400*time.Millisecond, others[1])
		await(t, "ADDSLOTS", func() bool {
			return c.Call(others[1], "CLUSTER", "ADDSLOTS", "0").Err == nil
		})
	}, "--cluster-node-timeout", "5000")
}

// A master has released a slot when all other nodes are lost. It must take the slot up again before
// it joins another cluster, whose epochs would make its keys stale.
func TestSurvivorWithReleasedSlotsJoinsLater(t *testing.T) {
	bare(t, 5, func(t *testing.T, c *Cluster) {
		const source, target, third, first, second = 0, 1, 2, 3, 4
		const slot = 15495
		do(t, c, source, "CLUSTER", "ADDSLOTS", strconv.Itoa(slot))
		do(t, c, source, "SET", "a", "1")
		do(t, c, source, "CLUSTER", "MEET", c.IP(target), "7000")
		do(t, c, source, "CLUSTER", "MEET", c.IP(third), "7000")
		do(t, c, first, "CLUSTER", "ADDSLOTS", "0")
		do(t, c, first, "CLUSTER", "MEET", c.IP(second), "7000")
		settled(t, c)
		var released atomic.Bool
		at := func(s shardgroup.MigrationStep) {
			if s == shardgroup.StepReleased && released.CompareAndSwap(false, true) {
				c.Isolate(source)
			}
		}
		c.probe.at.Store(&at)
		c.Call(target, "CLUSTER", "MIGRATION", "IMPORT", strconv.Itoa(slot), strconv.Itoa(slot))
		await(t, "the release", released.Load)
		lost := []slotmap.NodeID{c.Node(target).Self(), c.Node(third).Self()}
		c.Kill(target, third)
		c.Net.HealAll()
		c.rebuildMeta(t, source)
		for _, id := range lost {
			do(t, c, source, "CLUSTER", "FORGET", string(id))
		}
		refused(t, c, source, "on their way", "CLUSTER", "MEET", c.IP(first), "7000")
		refused(t, c, first, "on their way", "CLUSTER", "MEET", c.IP(source), "7000")
		await(t, "the slot", func() bool { return c.Node(source).Serves(slot) })
		do(t, c, source, "CLUSTER", "MEET", c.IP(first), "7000")
		together(t, c, 3, source, first, second)
		settled(t, c)
		if got := do(t, c, source, "GET", "a"); got != "1" {
			t.Errorf("the key is %q", got)
		}
	}, "--cluster-require-full-coverage", "no")
}

// The rebuilt map has missed that a slot was given to a new node, and the operator gives it to
// another one. That one begins to hand it over, and takes that back. When the new node returns, its
// keys are deleted all the same.
func TestSlotOfAMissedNodeIsGivenAway(t *testing.T) {
	simulate(t, 7, 7, func(t *testing.T, c *Cluster) {
		m, number := freeSlot(t, c, moveSource)
		m.cutOff()
		missed := spareWith(t, c, number)
		c.Net.Cut(c.Name(missed), c.Name(moveRebuilder))
		meet(t, c, missed, moveThird)
		together(t, c, 8, missed, moveThird)
		m.within("the slot", func() bool { return c.Call(missed, "SET", m.key, "old").Err == nil })
		c.Kill(missed)
		m.rebuild()
		m.within("ADDSLOTS", func() bool {
			return c.Call(moveTarget, "CLUSTER", "ADDSLOTS", number).Err == nil
		})
		do(t, c, moveTarget, "SET", m.key, "new")
		refused(t, c, moveTarget, "have keys", "CLUSTER", "DELSLOTS", number)
		m.start(missed)
		together(t, c, 8, missed, moveThird)
		m.within("the deletion", m.hasNoKeys(missed))
		m.servedBy(moveTarget, "new")
	}, "--cluster-require-full-coverage", "no")
}
