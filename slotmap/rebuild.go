package slotmap

import (
	"fmt"
	"slices"
)

// What becomes of the map when the metadata group is rebuilt.
//
// If the majority of the metadata group is gone for good, an operator lets one node begin the group
// anew with the newest map that anybody has left (CLUSTER REBUILD-METADATA). The lost majority may
// have made changes that nobody has heard of, or it may not be lost at all but only out of reach,
// and go on by itself. So there may be maps of which the rebuilt group is unaware, and nodes and
// groups that have acted by them.
//
//   - The new map's version, and its fence, are far above those of any such map. So it is newer for
//     everybody, and what it says of a slot from then on counts in every group. Both have the same
//     random part: the group may be rebuilt on both sides of a partition, and then no step with a
//     slot may have the same epoch on both.
//   - A data group that is rebuilt from one member after that has a generation which no other map
//     gives (firstGeneration), for the same reason.
//   - The new map has all that is in the latest log, committed or not, except for steps with slots.
//     These count only if they are known to be committed: the old group may have given the same
//     epoch to another step, and no claim could correct that. If such a step was committed after
//     all, it is one that the map has missed. restoreSlots has one exception.
//   - Hand-overs and migrations under way are called off, but the slots keep their epochs: whether
//     an owner has released them, and who has taken them up since, only the groups' logs can tell.
//   - A group that serves slots by a step that the map does not know tells it so (ClaimSlots): the
//     groups' logs are the authority on slots. The claim has no effect if the map has taken a step
//     with the slot since. If nobody serves a slot that was on its way, the group that had it last
//     takes it up (RetakeSlots).
//   - A slot is seized if it becomes unassigned by force: its owner is reset or forgotten, or has
//     released it and has no keys (SeizeSlots). That owner may have given it away long ago, so this
//     is no step that overrules a claim. Assigning the slot is one, and so all groups are asked
//     first, also if a new node brings it (AllowSeized). If the owner's group ends, it can claim
//     the slot too: it may have members of which the map has not heard. Slots that are unassigned
//     in the first map are seized too: the old group may have assigned them.
//   - A node that was in such a map, and is not in the new one, was not forgotten: it has itself
//     entered again, with its group (ReturnNode), unless it has been forgotten since. Likewise one
//     that was in another group there: it may have nothing left of the one that it is listed in.
//   - Nodes that were forgotten while they were away may not know it: machines that were put away,
//     say, and are started again a year later where they see nobody else. So the first map says who
//     began the group anew (Rebuild.By), and a cluster that has forgotten all of them does not
//     follow it (ByForgotten): they stay two clusters.

// Rebuild is one time that the metadata group was rebuilt.
type Rebuild struct {
	From  uint64 `json:"from"`  // the version of the newest map that was known to be committed
	Began uint64 `json:"began"` // the version of the first map after that

	By []NodeID `json:"by,omitempty"` // who began it, and who had answered that node

	Gone []NodeID `json:"gone,omitempty"` // nodes that have left since, in the order in which they did
}

// unseenSteps is more steps than a cluster takes while others do not hear of them.
const unseenSteps = 1 << 32

// Rebuilt returns the map with which the metadata group begins anew after this one. committed is
// the newest map that is known to be committed; the old group may have given later versions to
// other maps than this one. random separates two rebuilds at the same time: the higher version
// wins. by are the nodes that take part.
func (m *Map) Rebuilt(committed *Map, random uint32, by ...NodeID) *Map {
	d := newDraft(m)
	ahead := unseenSteps + uint64(random)
	began := m.Version + ahead
	d.rebuilds = append(slices.Clone(m.rebuilds),
		Rebuild{From: committed.Version, Began: began, By: by})
	d.Version, d.Fence, d.dirty = began-1, max(m.Fence, committed.Fence)+ahead, true
	for _, g := range m.migrations {
		known := committed.Migration(g.ID)
		if g.Phase.Active() || known != nil && known.Phase == MigrationReleasing {
			d.editMigration(g.ID, MigrationFailed, g.Changed).Why = whyRebuilt
		}
	}
	d.restoreSlots(committed)
	return d.finish()
}

// restoreSlots gives each slot the owner and the epoch that it has in the committed map, without
// any hand-over. An owner that was being forgotten stays.
//
// If the log has both the release and the end of a migration, the committed map is an old one that
// a restarted node had saved. That migration stands: its source may have deleted the keys long ago.
func (d *draft) restoreSlots(committed *Map) {
	for i := range uint16(SlotCount) {
		s := committed.slot(i)
		if s.handoff == 0 && d.slot(i).came > s.epoch {
			s = d.slot(i)
		}
		switch {
		case s.owner == "" && !s.seized():
			d.seize(i, s.epoch+1) // only a later step can claim it
		case s.owner != "" && d.Group(s.owner) == nil:
			d.seize(i, s.epoch) // so can its owner, should it return
		default:
			s.to, s.handoff = "", 0
			*d.editSlot(i) = s
		}
	}
	d.index = d.makeIndex()
	for _, g := range d.groups {
		d.keepLastMembers(g)
	}
}

const whyRebuilt = "the metadata group was rebuilt"

// MetaGroup names the metadata group: it is the version with which that was rebuilt last, 0 if it
// never was.
func (m *Map) MetaGroup() uint64 {
	if len(m.rebuilds) == 0 {
		return 0
	}
	return m.rebuilds[len(m.rebuilds)-1].Began
}

// firstGeneration is the lowest generation that TAKEOVER begins in this metadata group.
func (m *Map) firstGeneration() uint64 { return m.MetaGroup() }

// LacksVersion reports whether this map has not come from the one with that version: the metadata
// group was rebuilt from an earlier one.
func (m *Map) LacksVersion(version uint64) bool {
	return slices.ContainsFunc(m.rebuilds, func(r Rebuild) bool {
		return r.From < version && version < r.Began
	})
}

// ByForgotten reports whether this map descends from a rebuild made only by nodes that now, another
// map of the same cluster, has forgotten. The nodes of now must not adopt this map then. It is
// false if now has a single node.
func (m *Map) ByForgotten(now *Map) bool {
	return len(now.nodes) > 1 && slices.ContainsFunc(m.rebuilds, func(r Rebuild) bool {
		return r.From < now.Version && now.Version < r.Began && len(r.By) > 0 &&
			!slices.ContainsFunc(r.By, func(id NodeID) bool { return now.Node(id) != nil })
	})
}

// noteGone notes that a node has left, if it may know a map of which this one is unaware.
func (d *draft) noteGone(id NodeID) {
	if n := len(d.rebuilds); n > 0 {
		d.rebuilds = slices.Clone(d.rebuilds)
		last := &d.rebuilds[n-1]
		last.Gone = append(slices.Clone(last.Gone), id)
	}
}

// isGone reports whether a node has left since the metadata group was first rebuilt.
func (m *Map) isGone(id NodeID) bool {
	return slices.ContainsFunc(m.rebuilds, func(r Rebuild) bool { return slices.Contains(r.Gone, id) })
}

// Missed reports whether this map has missed the step with this epoch that a group's log has for
// the slot. Then the log is right. It happens only after the metadata group was rebuilt.
func (m *Map) Missed(slot uint16, epoch uint64) bool {
	s := m.slot(slot)
	return len(m.rebuilds) > 0 && (epoch > s.lastStep() || s.seizureYieldsTo(epoch))
}

// lastStep is the epoch of the map's last step with the slot.
func (s slot) lastStep() uint64 { return max(s.epoch, s.handoff) }

// seizureYieldsTo reports whether the slot is seized, and a step of this epoch overrules that,
// although it is older than the seizure.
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

// AllowSeized lets an AssignSlots or an AddNode take slots that were seized: the leaders of all
// groups have said that theirs do not have them.
func (c Change) AllowSeized() Change {
	c.Force = true
	return c
}

// checkSeized returns ErrSeized if a change would take seized slots although nobody was asked.
func (d *draft) checkSeized(c Change, slots []Range) error {
	for i := range SlotsOf(slots) {
		if d.slot(i).seized() && !c.Force {
			return ErrSeized
		}
	}
	return nil
}

// ClaimSlots says that a group serves slots by a step of this epoch, which the map may not know:
// then they are the group's. Slots with which the map has taken a later step are left alone.
func ClaimSlots(group GroupID, slots []Range, epoch uint64) Change {
	return Change{Kind: KindClaimSlots, Group: group, Slots: slots, Epoch: epoch}
}

// checkStep refuses the epoch of a step that only a later map can have taken: it would count as
// later than whatever this map does about it.
func (d *draft) checkStep(epoch uint64) error {
	if epoch > d.Fence {
		return fmt.Errorf("%w: epoch %d is above all others", ErrBadChange, epoch)
	}
	return nil
}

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
	return nil
}

// RetakeSlots says that slots were released by a step of this epoch, which the map may not know,
// and that no group serves them or knows of a later step. This group has their keys: it has
// released them, or it has staged them for that hand-over. It takes them up under a new epoch.
// Slots with which the map has taken a later step are left alone.
func RetakeSlots(group GroupID, slots []Range, epoch uint64, staged bool) Change {
	return Change{Kind: KindRetakeSlots, Group: group, Slots: slots, Epoch: epoch, Staged: staged}
}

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
		default: // it had the slot before it released it, so its keys are not outdated
			*d.editSlot(i) = slot{owner: c.Group, since: c.Epoch - 1, epoch: d.nextFence()}
		}
	}
	return nil
}

// SeizeSlots says that slots were released by a step of this epoch, which the map may not know, and
// that no group of the map has their keys: they become unassigned. A group that the map does not
// know yet may have them, and can claim them by that step or a later one. Slots with which the map
// has taken a later step are left alone.
func SeizeSlots(slots []Range, epoch uint64) Change {
	return Change{Kind: KindSeizeSlots, Slots: slots, Epoch: epoch}
}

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

// CalledOff reports whether the slot was in a migration when the metadata group was rebuilt.
func (m *Map) CalledOff(slot uint16) bool {
	return slices.ContainsFunc(m.migrations, func(g *Migration) bool {
		return g.Why == whyRebuilt && g.From == m.Owner(slot) && Contains(g.Slots, slot)
	})
}

// ReturnNode enters a node again, with its group as it is in this map, the node's own, into that of
// the rebuilt metadata group, which lacks it. If that one lists the node with another incarnation,
// this is replaced; if in another group, the node moves, unless that group needs it and the map has
// both. ErrNoNode if the rebuilt map has come from the node's, or has forgotten it.
//
// The change may arrive late, when the node has returned, and has become a replica of somebody else
// since, or lost its disk. So it says how the rebuilt map lists the node. Once that has changed: no
// effect, or ErrVersion if the node has another incarnation by now.
func (m *Map) ReturnNode(id NodeID, rebuilt *Map) Change {
	c := Change{
		Kind: KindReturnNode, Node: m.Node(id), Version: m.Version,
		Joiner: &Joiner{Group: *m.GroupOf(id), Epoch: m.Epoch, Fence: m.Fence},
	}
	if listed := rebuilt.Node(id); listed != nil {
		c.Old, c.To = listed.Incarnation, listed.Group
	}
	return c
}

func applyReturnNode(d *draft, c Change) error {
	if c.Node == nil || c.Joiner == nil || c.Node.ID == "" || c.Joiner.Group.ID == "" {
		return fmt.Errorf("%w: who returns is a node with a group", ErrBadChange)
	}
	known := d.Node(c.Node.ID)
	same := known != nil && known.Incarnation == c.Node.Incarnation
	late := known != nil && (known.Incarnation != c.Old || known.Group != c.To)
	switch {
	case same && (late || !d.LacksVersion(c.Version)):
		return nil
	case !d.LacksVersion(c.Version), known == nil && d.isGone(c.Node.ID):
		return ErrNoNode
	case late:
		return ErrVersion
	}
	d.raiseFence(c.Joiner.Fence)
	d.Epoch = max(d.Epoch, c.Joiner.Epoch)
	if known != nil {
		if !same {
			d.editNode(known.ID).Incarnation = c.Node.Incarnation
		}
		d.moveBack(d.Node(known.ID), *c.Joiner)
		return nil
	}
	n := *c.Node
	n.Group, n.Failed, n.Leaving = "", false, false
	d.insertNode(&n)
	d.returnTo(n.ID, *c.Joiner)
	return nil
}

// returnTo enters a node into the group that it was in. If the map does not have that yet, the node
// brings it. Who leads the group, and whom it was rebuilt from, may come later, or never.
func (d *draft) returnTo(id NodeID, j Joiner) {
	if d.Group(j.Group.ID) != nil {
		d.enterGroup(id, j.Group.ID)
		return
	}
	d.editNode(id).Group = j.Group.ID
	d.admitGroup(id, j)
	g := d.editGroup(j.Group.ID)
	if j.Group.Leader != id {
		g.Leader = ""
	}
	if g.Origin != id {
		g.Origin = ""
	}
}

// moveBack moves a node to the group that it was in. If the map does not have that yet, the node
// moves even if its group by the map needs it: nobody else may be left to bring the other one.
func (d *draft) moveBack(n *Node, j Joiner) {
	former, group := n.Group, j.Group.ID
	if former == group || n.Leaving ||
		d.Group(group) != nil && (former != "" && d.needs(n) || d.staying(group, "") == 0) {
		return
	}
	d.leaveGroup(n)
	d.addFormer(former, n.ID)
	d.returnTo(n.ID, j)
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
