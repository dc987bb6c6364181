package slotmap

import "slices"

// What release 0.2.0 made, for the tests of the code that replays it.

// rebuildGap is the least amount by which a rebuild advances the version and the fence. It is more
// changes than the old metadata group can commit.
const rebuildGap = 1 << 32

// maxRebuildTimeMs, in the year 2116, bounds the time that a rebuild takes from a clock, so
// that a wrong one leaves room for later versions.
const maxRebuildTimeMs = (1 << 62) / 1_000_000

// Rebuilt returns the map with which the metadata group begins anew after this one. committed is
// the newest map that is known to be committed; the old group may have given later versions to
// other maps than this one. now is the time in ms since 1970, and random adds up to 4.3 s to it.
// by are the nodes that take part.
func (m *Map) Rebuilt(committed *Map, now int64, random uint32, by ...NodeID) *Map {
	d := newDraft(m)
	nanoseconds := uint64(min(max(now, 0), maxRebuildTimeMs)) * 1_000_000
	highest := max(m.Version, m.Fence, committed.Fence)
	began := max(highest+rebuildGap, nanoseconds) + uint64(random)
	d.rebuilds = append(slices.Clone(m.rebuilds),
		Rebuild{From: committed.Version, Began: began, By: by})
	d.Version, d.Fence, d.dirty = began-1, began, true
	for _, g := range m.migrations {
		known := committed.Migration(g.ID) // the old group may have ended it in another way than m
		if g.Phase.Active() || g.Ended > committed.Version || known != nil && known.Phase.Active() {
			d.editMigration(g.ID, MigrationFailed, g.Changed).Why = whyRebuilt
		}
	}
	d.restoreSlots(committed)
	for _, g := range m.groups {
		d.keepMembers(g, committed)
	}
	return d.finish()
}

// restoreSlots gives each slot the owner and the epoch that it has in the committed map, without
// any hand-over. If all members of a restored owner are leaving, their FORGET is cancelled.
func (d *draft) restoreSlots(committed *Map) {
	for i := range uint16(SlotCount) {
		s := committed.slot(i)
		switch {
		case s.owner == "" && !s.seized():
			d.seize(i, s.epoch+1) // only a later step can claim it
		case s.owner != "" && d.Group(s.owner) == nil:
			d.seize(i, s.epoch) // the owner can claim it too, should it return
		default:
			s.to, s.handoff = "", 0
			*d.editSlot(i) = s
		}
	}
	d.reindex()
	for _, g := range d.groups {
		d.keepLastMembers(g)
	}
}

// keepMembers cancels the FORGET of a group's members if it is not known to be committed, or if it
// ends the group only because of changes that are not.
func (d *draft) keepMembers(g *Group, committed *Map) {
	for _, id := range g.Members {
		if known := committed.Node(id); known == nil || !known.Leaving {
			d.editNode(id).Leaving = false
		}
	}
	if known := committed.Group(g.ID); !d.IsEnding(g) || known != nil && committed.IsEnding(known) {
		return
	}
	d.keepAll(g)
}

const whyRebuilt = "the metadata group was rebuilt"

// AllowSeized lets an AssignSlots or an AddNode take seized slots. The caller must have confirmed
// with the leaders of all groups that no group has them.
func (c Change) AllowSeized() Change {
	c.Force = true
	return c
}

func ClaimSlots(group GroupID, slots []Range, epoch uint64) Change {
	return Change{Kind: KindClaimSlots, Group: group, Slots: slots, Epoch: epoch}
}

func RetakeSlots(group GroupID, slots []Range, epoch uint64, staged bool) Change {
	return Change{Kind: KindRetakeSlots, Group: group, Slots: slots, Epoch: epoch, Staged: staged}
}

func SeizeSlots(slots []Range, epoch uint64) Change {
	return Change{Kind: KindSeizeSlots, Slots: slots, Epoch: epoch}
}

func ClaimGeneration(group GroupID, leader NodeID, term uint64) Change {
	return Change{Kind: KindClaimGeneration, Group: group, ID: leader, Term: term}
}

func ClaimVoter(group GroupID, id NodeID) Change {
	return Change{Kind: KindClaimVoter, Group: group, ID: id}
}

func ClaimSkipped(group GroupID, e LogEntry) Change {
	return Change{Kind: KindClaimSkipped, Group: group, Entry: &e}
}

func (m *Map) ReturnNode(id NodeID, rebuilt *Map) Change {
	c := Change{Kind: KindReturnNode, Node: m.Node(id), Version: m.Version}
	if listed := rebuilt.Node(id); listed != nil {
		c.Old, c.To = listed.Incarnation, listed.Group
	}
	if c.Node.Group == "" { // see returnLeaving
		c.NeededBy = m.NeededBy(id)
		return c
	}
	c.Joiner = &Joiner{Group: *m.GroupOf(id), Epoch: m.Epoch, Fence: m.Fence}
	if c.To != c.Joiner.Group.ID {
		c.Left = m.Group(c.To)
	}
	return c
}

// IsAwaited reports whether a group is missing only because the members that a rebuilt map had
// listed have returned to other groups. Its present members may yet return.
func (m *Map) IsAwaited(id GroupID) bool {
	return slices.ContainsFunc(m.rebuilds, func(r Rebuild) bool {
		return slices.Contains(r.Awaited, id)
	})
}

// SkipEntry says that no member of the group ever applies an entry of its log: processes die at it.
//
// agreed lists the servers that agreed not to apply the entry, asked after the map had reached the
// given version. It must include all data members and all nodes of Group.Former (ErrNotAgreed). The
// map must still have that version (ErrVersion), so no member can have joined, applied the entry
// and left in between; members that join later find the skip in the map. No effect if the entry is
// skipped already.
func SkipEntry(group GroupID, e LogEntry, agreed []string, version uint64) Change {
	return Change{Kind: KindSkipEntry, Group: group, Entry: &e, Agreed: agreed, Version: version}
}

// Takeover rebuilds a group from what one of its members has: it begins a new generation, in which
// that member has the only vote, and which the others enter without data when they are back. The
// lost nodes are those that may have had more; all of them must be marked as failed (ErrNotFailed).
// A generation that the group has reached already: no effect.
func Takeover(group GroupID, id NodeID, generation uint64, lost ...NodeID) Change {
	return Change{Kind: KindTakeover, Group: group, ID: id, Term: generation, Lost: lost}
}

// Abandon unassigns, by force, all slots that a group owns in this map: the group's log has shut
// their gates, or is gone for good. If the change arrives late, slots that have got a newer epoch
// in the meantime are left alone: the group may serve them again. So are all slots after a
// recovery: the new generation has a log of its own, in which the gates may be open.
func (m *Map) Abandon(group GroupID) Change {
	c := UnassignSlots(group, m.Ranges(group), true)
	if g := m.Group(group); g != nil {
		c = c.MadeBy(group, g.Generation)
	}
	c.Epoch = m.Fence
	return c
}

// NeededBy lists the groups that may need the vote or the log of a node that is not their member.
func (m *Map) NeededBy(id NodeID) (ids []GroupID) {
	for _, g := range m.groups {
		if g.MayNeed(id) {
			ids = append(ids, g.ID)
		}
	}
	return ids
}
