package slotmap

import (
	"fmt"
	"slices"
)

// What only release 0.2.0 has written: maps of a rebuilt metadata group (CLUSTER REBUILD-METADATA),
// the claims and returns that corrected them, its TAKEOVER, and its skips of entries. Stored logs
// are replayed, and must lead to the same maps, so nothing here may change. A leader of LevelThird
// proposes none of these changes (Kind.Legacy).
//
// A step is a change of a slot's ownership, and has an epoch. A rebuilt map may have missed steps
// that groups have in their logs (Missed). Such a slot is left alone: a step of the map would
// outrank the missed one, and a group would delete the only copy of the keys. For the same reason a
// rebuilt map marks a slot that becomes unassigned as seized, and refuses to assign it (ErrSeized).
// A recovery of the whole cluster settles these slots, and its map has no rebuilds.

// Legacy reports whether only release 0.2.0 proposes changes of this kind.
func (k Kind) Legacy() bool {
	switch k {
	case KindTakeover, KindSkipEntry, KindClaimSlots, KindClaimGeneration, KindClaimVoter,
		KindClaimSkipped, KindRetakeSlots, KindSeizeSlots, KindReturnNode:
		return true
	}
	return false
}

// Rebuild is one time that the metadata group was rebuilt.
type Rebuild struct {
	From  uint64 `json:"from"`  // the version of the newest map that was known to be committed
	Began uint64 `json:"began"` // the version of the first map after that

	By []NodeID `json:"by,omitempty"` // the node that rebuilt the group, and those that answered it

	Gone []NodeID `json:"gone,omitempty"` // nodes whose FORGET or RESET has begun since

	Ended []string `json:"ended,omitempty"` // server ids that have left, or were replaced, since

	Awaited []GroupID `json:"awaited,omitempty"` // groups whose members may yet return

	Unmoved []NodeID `json:"unmoved,omitempty"` // nodes that have returned, and were not moved back
}

// MetaGroup identifies the metadata group: it is the version of the first map after the latest
// rebuild, 0 if there was none. Steps of that group have epochs above this number, steps of earlier
// groups below it.
func (m *Map) MetaGroup() uint64 {
	if len(m.rebuilds) == 0 {
		return 0
	}
	return m.rebuilds[len(m.rebuilds)-1].Began
}

// firstGeneration is the lowest generation that TAKEOVER begins in this metadata group.
func (m *Map) firstGeneration() uint64 { return m.MetaGroup() }

// LacksVersion reports whether a rebuild has skipped this version, so that m may have missed
// changes of the map that had it.
func (m *Map) LacksVersion(version uint64) bool {
	return slices.ContainsFunc(m.rebuilds, func(r Rebuild) bool {
		return r.From < version && version < r.Began
	})
}

// editLastRebuild returns the draft's own copy of the last rebuild, nil if there was none. Its
// lists are still shared with older maps.
func (d *draft) editLastRebuild() *Rebuild {
	if len(d.rebuilds) == 0 {
		return nil
	}
	d.rebuilds = slices.Clone(d.rebuilds)
	return &d.rebuilds[len(d.rebuilds)-1]
}

// noteGone records that a node's removal has begun after a rebuild. Once the node is out of the
// map, ReturnNode refuses it under any incarnation.
func (d *draft) noteGone(id NodeID) {
	if last := d.editLastRebuild(); last != nil {
		last.Gone = append(slices.Clone(last.Gone), id)
	}
}

// hasForgotten reports whether node, as the map of this version lists it, was removed after a
// rebuild.
func (m *Map) hasForgotten(node *Node, version uint64) bool {
	return m.Node(node.ID) == nil && (m.hasEnded(node) || m.goneAfter(node.ID, version))
}

// goneAfter reports whether noteGone has recorded id in a rebuild that began after the version. In
// an earlier one the id may stand for a former incarnation, after whose removal it joined again.
func (m *Map) goneAfter(id NodeID, version uint64) bool {
	return slices.ContainsFunc(m.rebuilds, func(r Rebuild) bool {
		return version < r.Began && slices.Contains(r.Gone, id)
	})
}

// noteEnded records that a node's incarnation was removed or replaced after a rebuild.
func (d *draft) noteEnded(node *Node) {
	if last := d.editLastRebuild(); last != nil {
		last.Ended = append(slices.Clone(last.Ended), node.ServerID())
	}
}

// hasEnded reports whether noteEnded has recorded a node's incarnation.
func (m *Map) hasEnded(node *Node) bool {
	return slices.ContainsFunc(m.rebuilds, func(r Rebuild) bool {
		return slices.Contains(r.Ended, node.ServerID())
	})
}

// Missed reports whether this map has missed the step with this epoch that a group's log has for
// the slot. Then the log is right. It happens only after the metadata group was rebuilt.
func (m *Map) Missed(slot uint16, epoch uint64) bool {
	s := m.slot(slot)
	return len(m.rebuilds) > 0 && (epoch > s.lastStep() || s.seizureYieldsTo(epoch))
}

// lastStep is the epoch of the map's last step with the slot.
func (s slot) lastStep() uint64 { return max(s.epoch, s.handoff) }

// seizureYieldsTo reports whether the slot is seized, and a step of this epoch can claim it
// although the step is older than the seizure.
func (s slot) seizureYieldsTo(epoch uint64) bool {
	return s.seized() && s.claimFrom <= epoch && epoch < s.epoch
}

func (s slot) seized() bool { return s.claimFrom != 0 }

// seize makes a slot unassigned without a hand-over. If the metadata group was rebuilt, steps with
// the epoch claimFrom or a later one can still claim it.
func (d *draft) seize(i uint16, claimFrom uint64) {
	s := ownedSlot("", d.nextFence())
	if len(d.rebuilds) > 0 {
		s.claimFrom = claimFrom
	}
	*d.editSlot(i) = s
}

// checkSeized returns ErrSeized if a change would take seized slots without Force.
func (d *draft) checkSeized(c Change, slots []Range) error {
	for i := range SlotsOf(slots) {
		if d.slot(i).seized() && !c.Force {
			return ErrSeized
		}
	}
	return nil
}

// checkStep refuses an epoch above the fence. It can only come from a newer map, and would outrank
// the next steps of this one.
func (d *draft) checkStep(epoch uint64) error {
	if epoch > d.Fence {
		return fmt.Errorf("%w: epoch %d is above all others", ErrBadChange, epoch)
	}
	return nil
}

// ClaimSlots gives a group the slots that it serves by a step of this epoch, if the map has missed
// that step. Slots with which the map has taken a later step are left alone.
func applyClaimSlots(d *draft, c Change) error {
	if d.Group(c.Group) == nil {
		return ErrNoGroup
	}
	if err := d.checkStep(c.Epoch); err != nil {
		return err
	}
	for i := range SlotsOf(c.Slots) {
		if d.Missed(i, c.Epoch) {
			*d.editSlot(i) = ownedSlot(c.Group, c.Epoch)
		}
	}
	d.keepOwner(c.Group)
	return nil
}

// keepOwner cancels the FORGET of all members of a group if that would end it although it has just
// got slots. Refusing the slots instead would lose their keys.
func (d *draft) keepOwner(id GroupID) {
	if d.slotDirty {
		d.reindex()
		d.keepLastMembers(d.Group(id))
	}
}

// RetakeSlots says that slots were released by a step of this epoch, which the map may not know,
// and that no group serves them or knows of a later step. This group has their keys: it has
// released them, or it has staged them for that hand-over. It takes them up under a new epoch.
// Slots with which the map has taken a later step are left alone.
func applyRetakeSlots(d *draft, c Change) error {
	if d.Group(c.Group) == nil {
		return ErrNoGroup
	}
	if err := d.checkStep(c.Epoch); err != nil {
		return err
	}
	for i := range SlotsOf(c.Slots) {
		switch {
		case !d.Missed(i, c.Epoch):
		case c.Staged:
			*d.editSlot(i) = slot{
				owner: c.Group, since: d.nextFence(), epoch: d.nextFence(), came: c.Epoch,
			}
		case d.slot(i).owner == c.Group:
			d.cancel(i)
		default: // the group owned the slot until the release, so its keys are not outdated
			*d.editSlot(i) = slot{owner: c.Group, since: c.Epoch - 1, epoch: d.nextFence()}
		}
	}
	d.keepOwner(c.Group)
	return nil
}

// SeizeSlots says that slots were released by a step of this epoch, which the map may not know, and
// that no group of the map has their keys: they become unassigned. A group that the map does not
// know yet may have them, and can claim them by that step or a later one. Slots with which the map
// has taken a later step are left alone.
func applySeizeSlots(d *draft, c Change) error {
	if err := d.checkStep(c.Epoch); err != nil {
		return err
	}
	for i := range SlotsOf(c.Slots) {
		if again := d.slot(i).claimFrom == c.Epoch; !again && d.Missed(i, c.Epoch) {
			d.seize(i, c.Epoch)
		}
	}
	return nil
}

// ClaimGeneration is ReportLeader from a generation that the map has missed; MadeBy says which.
// That ends the generation which the map knows, as the TAKEOVER had done. It has no effect if the
// group has reached the claimed one. A leader that is no member (see moveBack) is listed as a
// former one, and hands over when a member has its data. The older generation's skipped entries are
// dropped; the leader claims its own (ClaimSkipped).
func applyClaimGeneration(d *draft, c Change) error {
	g := d.Group(c.Group)
	switch {
	case g == nil:
		return ErrNoGroup
	case g.Generation >= c.Generation:
		return nil
	case d.Node(c.ID) == nil:
		return ErrNoNode
	}
	g = d.editGroup(c.Group)
	g.Generation, g.Origin, g.OlderWitnesses = c.Generation, "", nil
	// The older generation may have gone on, to a higher term and with entries that this one lacks.
	g.Leader, g.Term, g.Skipped = "", c.Term, nil
	if slices.Contains(g.Members, c.ID) {
		g.Leader = c.ID
		d.editNode(c.ID).Leaving = false
	} else {
		d.addFormer(g.ID, c.ID)
	}
	d.newConfigEpoch(g.ID)
	d.endMigrationsOf(g.ID)
	return nil
}

// ClaimVoter lists a node as a former member of a group, in which it has a vote that the map has
// missed. Then it is not forgotten until the group's leader has removed it (DropFormer).
func applyClaimVoter(d *draft, c Change) error {
	if g := d.Group(c.Group); g != nil && d.Node(c.ID) != nil && !g.Lists(c.ID) {
		d.addFormer(g.ID, c.ID)
	}
	return nil
}

// ClaimSkipped lists an entry that a group has skipped by a SkipEntry that the map has missed.
func applyClaimSkipped(d *draft, c Change) error {
	if c.Entry == nil {
		return ErrBadChange
	}
	if g := d.Group(c.Group); g != nil && !slices.Contains(g.Skipped, *c.Entry) {
		g = d.editGroup(g.ID)
		g.Skipped = append(g.Skipped, *c.Entry)
	}
	return nil
}

func checkRebuilds(m *Map) error {
	last := uint64(0)
	for _, r := range m.rebuilds {
		if r.From >= r.Began || r.From < last || r.Began > m.Version {
			return fmt.Errorf("the metadata group was rebuilt at %d from %d, after %d",
				r.Began, r.From, last)
		}
		last = r.Began
	}
	return nil
}

func applyTakeover(d *draft, c Change) error {
	g := d.Group(c.Group)
	switch {
	case g == nil:
		return ErrNoGroup
	case !slices.Contains(g.Members, c.ID):
		return ErrNotMember
	case g.Generation >= c.Term:
		return nil
	}
	for _, id := range c.Lost {
		if n := d.Node(id); n != nil && !n.Failed {
			return fmt.Errorf("%w: %s", ErrNotFailed, id)
		}
	}
	g = d.editGroup(c.Group)
	if d.Allows(LevelSecond) {
		g.OlderWitnesses = possibleWitnesses(g)
	}
	g.Leader, g.Witness, g.Former, g.AsksWitness = "", "", nil, false
	g.Generation, g.Origin = max(c.Term, d.firstGeneration()), c.ID
	d.editNode(c.ID).Leaving = false
	d.endMigrationsOf(c.Group)
	return nil
}

// possibleWitnesses returns OlderWitnesses for the generation after g's. A witness that was
// replaced while the group had no leader is in Former, and still has its vote.
func possibleWitnesses(g *Group) []NodeID {
	ids := slices.Concat(g.OlderWitnesses, g.Former)
	if g.Witness != "" {
		ids = append(ids, g.Witness)
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}

func applySkipEntry(d *draft, c Change) error {
	g := d.Group(c.Group)
	switch {
	case g == nil:
		return ErrNoGroup
	case c.Entry == nil:
		return ErrBadChange
	case slices.Contains(g.Skipped, *c.Entry):
		return nil
	case c.Version != d.Version:
		return ErrVersion
	}
	for _, id := range slices.Concat(g.Members, g.Former) {
		if !slices.Contains(c.Agreed, d.Node(id).ServerID()) {
			return fmt.Errorf("%w: %s", ErrNotAgreed, id)
		}
	}
	g = d.editGroup(c.Group)
	g.Skipped = append(g.Skipped, *c.Entry)
	return nil
}
