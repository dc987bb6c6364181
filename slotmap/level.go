package slotmap

import (
	"bytes"
	"fmt"
)

// Level is the number of a set of things that all nodes of a cluster must understand alike. A node
// is upgraded by being restarted with a newer build, one node after another, while the cluster
// serves. So for a while builds of different ages read the same logs, and one that finds something
// there that it does not know must stop: it never guesses. Therefore each cluster has a level,
// which is stored in its map. Nothing is written that needs a higher one. The metadata leader
// raises it as soon as all nodes know more (metaraft/level.go); it never falls.
//
// # When you add something
//
// It needs a level if a node of the last release could meet it and not know it: a command of the
// state machine, a field or a kind of entry, a section of snapshots, a field of the map or a kind
// of change.
//
//  1. Is there a level above that of the last release? Use it, and add to its comment. Otherwise
//     make the next one, set NewestLevel, and extend Change.Needs and metaraft/first_level.go,
//     which checks changes only at the first level.
//  2. Write the new thing only where Map.Allows says so, or Ctx.Level, or the level of a machine
//     that is frozen. A command needs no more than the level in its Spec.
//  3. Read it without asking for the level: what is in a log or a snapshot was allowed there.
//  4. Never change the meaning of an older level: existing logs contain its entries.
//
// Calls between nodes need no level as long as they are JSON: new fields are omitted when they are
// empty, a receiver ignores fields that it does not know, and the caller of a new method handles
// bus.ErrNoMethod. docs/adr/0033 has the reasons; TestUpgrade (jepsen/proc) finds what you have
// forgotten.
type Level uint8

// The levels. A number is never reused; what a level adds is listed here.
const (
	// LevelFirst is that of all clusters before there were levels.
	LevelFirst Level = 1
	// LevelSecond adds commands of databases above 0, commands whose keys are in several slots,
	// migrations of slots with their keys, clients that wait for keys, eviction, functions, users,
	// availability zones of nodes, their ports with and without TLS, limits of streams' nodes,
	// metadata groups that were rebuilt, changes that may arrive late (GiveBack, Abandon, and the
	// methods Leave, SetLeaving, DropMember and DropFormer of Map), MoveBack, SetDiskFull,
	// SetDiskHangs, AskWitness, Group.OlderWitnesses, and all commands and types of value that
	// LevelFirst lacks. It is not released yet: two builds that know it may differ in its rules.
	LevelSecond Level = 2

	// NewestLevel is the newest one that this build knows.
	NewestLevel = LevelSecond
)

// Allows reports whether what a level adds may be used in the cluster yet. The answer turns from no
// to yes, and never back.
func (m *Map) Allows(l Level) bool { return l <= m.Level }

// Rises reports whether the cluster's level is below newest and should rise once all nodes know a
// higher one. A lone node that does not own all slots keeps its level: it may be about to join a
// cluster of a lower level, which it could not do with higher-level entries in its log.
func (m *Map) Rises(newest Level) bool {
	return m.Level < newest && (len(m.nodes) > 1 || m.index.assigned == SlotCount)
}

// ForOlderBuild returns the map for a node whose build may know only the first level. If that node
// was forgotten while it was down, the level may have risen since. It could not decode m then, and
// would serve its old keys for ever. So it gets a map of the first level, which only shows that it
// is out. That is not done after a rebuild, which may have missed a node that is to return.
func (m *Map) ForOlderBuild(asker NodeID) *Map {
	if m.Level == LevelFirst || m.Node(asker) != nil || m.MetaGroup() != 0 {
		return m
	}
	n := m.nodes[0]
	plain := Node{ID: n.ID, Incarnation: n.Incarnation, Host: n.Host, Port: n.Port, BusPort: n.BusPort}
	short := NewMap(m.ClusterID, plain, Group{ID: GroupID(n.ID)})
	short.Version = m.Version
	return short
}

// Needs returns the level that a build must know to decode the change.
func (c Change) Needs() Level {
	switch c.Kind {
	case KindAddNode, KindRemoveNode, KindLeave, KindSetLeaving, KindDropMember, KindDropFormer,
		KindMoveNode, KindAssignSlots, KindUnassignSlots, KindBeginHandoff, KindFinishHandoff,
		KindCancelHandoff, KindSetHealth, KindReportLeader, KindSetWitness, KindSetAddress,
		KindRenewIncarnation, KindBumpEpoch, KindSetConfigEpoch, KindTakeover, KindSkipEntry:
		whole, _ := EncodeChange(c) // cannot fail for this type
		if part, _ := EncodeChange(c.firstLevelPart()); bytes.Equal(whole, part) {
			return LevelFirst
		}
	}
	return LevelSecond
}

// firstLevelPart returns the change without the fields that came after LevelFirst. It lists those
// that it keeps, so it is right for any field that is added later.
func (c Change) firstLevelPart() Change {
	part := Change{
		Kind: c.Kind, ID: c.ID, Group: c.Group, To: c.To, Slots: c.Slots, Term: c.Term,
		Epoch: c.Epoch, Failed: c.Failed, Force: c.Force, Incarnation: c.Incarnation, Old: c.Old,
		Lost: c.Lost, By: c.By, Generation: c.Generation, Entry: c.Entry, Agreed: c.Agreed,
		Version: c.Version,
	}
	if n := c.Node; n != nil {
		part.Node = &Node{
			ID: n.ID, Incarnation: n.Incarnation, Host: n.Host, Port: n.Port, BusPort: n.BusPort,
			AnnounceHost: n.AnnounceHost, AnnouncePort: n.AnnouncePort,
			AnnounceBusPort: n.AnnounceBusPort, Hostname: n.Hostname, Moved: n.Moved,
			Group: n.Group, Failed: n.Failed, Leaving: n.Leaving,
		}
	}
	if j := c.Joiner; j != nil {
		g := j.Group
		part.Joiner = &Joiner{Slots: j.Slots, Epoch: j.Epoch, Fence: j.Fence, Group: Group{
			ID: g.ID, Members: g.Members, Witness: g.Witness, Leader: g.Leader, Term: g.Term,
			Epoch: g.Epoch, Former: g.Former, Generation: g.Generation, Origin: g.Origin,
			Skipped: g.Skipped,
		}}
	}
	return part
}

// CheckLevel returns ErrLevel, with what to do about it, if a build that knows the levels up to
// newest cannot be a part of a cluster.
func CheckLevel(cluster, newest Level) error {
	if cluster <= newest {
		return nil
	}
	return fmt.Errorf("%w: the cluster has level %d, "+
		"and this node's build knows the levels up to %d: start a newer build",
		ErrLevel, cluster, newest)
}

// RaiseLevel lets the cluster use what a level adds. All nodes of the map with the given version
// know it; if the map has another version by now: ErrVersion. A level that the cluster has already:
// no effect.
func RaiseLevel(l Level, version uint64) Change {
	return Change{Kind: KindRaiseLevel, Level: l, Version: version}
}

func applyRaiseLevel(d *draft, c Change) error {
	switch {
	case c.Level <= d.Level:
		return nil
	case c.Version != d.Version:
		return ErrVersion
	}
	d.Level, d.dirty = c.Level, true
	return nil
}
