package slotmap

import (
	"fmt"
	"slices"
)

// What becomes of the map when the metadata group is rebuilt.
//
// If the majority of the metadata group is gone for good, an operator has one node restart the
// group from the newest map that the surviving nodes have (CLUSTER REBUILD-METADATA). The lost
// majority may have committed changes that no survivor has seen, or may only be cut off and still
// be committing. So nodes and data groups may have acted on changes that the rebuilt map has
// missed.
//
// A step is a change of a slot's ownership: an assignment, or the beginning or end of a hand-over.
// Each step has an epoch. A data group obeys the step with the highest epoch, and deletes its keys
// of a slot that has gone to another group. Hence the invariant:
//
// The rebuilt map must not overrule a step that it has missed, since a group could then delete the
// only copy of a slot's keys. The groups' logs are the authority on such steps, and the map stays
// open to correction (Missed) until it takes a step of its own with the slot. That step is final,
// so its proposer first makes sure that no other group has the slot (shardgroup/claims.go).
//
// The map's own steps outrank all missed ones:
//
//   - The first map's version and fence are far above any that the old group can reach. They are
//     also at least the time in nanoseconds, so the later of two rebuilds that know nothing of each
//     other outranks the earlier. A random part keeps two at the same time from using the same
//     epochs.
//   - For the same reason, a later TAKEOVER gets a generation that no other metadata group gives
//     out (firstGeneration).
//
// The rebuild itself overrules no step:
//
//   - The first map has the changes of the newest log, committed or not, but only the steps that
//     are known to be committed (see also metaraft/latest.go). The old group may have reused the
//     epoch of an uncommitted step, which no claim could correct, whereas a committed step that is
//     left out is just another missed step. (The caller leaves out a log that contradicts the
//     committed map.)
//   - Hand-overs and migrations under way are dropped, but their slots keep their epochs: only the
//     groups' logs show how far they got. The migrations stay listed as failed (MayHaveMigrated).
//   - A member's FORGET is cancelled unless it is known to be committed, and so is any FORGET that
//     would end a group which is not ending in the committed map. The old group may have given
//     that group slots instead.
//
// The groups correct the map:
//
//   - A group that serves a slot by a missed step claims it (ClaimSlots).
//   - If a slot was released and no group serves it, the last group to have its keys takes it
//     (RetakeSlots). If no group has them, the slot becomes unassigned (SeizeSlots).
//   - The leader of a generation that a missed TAKEOVER has begun claims that (ClaimGeneration).
//   - A node that still votes in a group is listed as a former member of it (ClaimVoter).
//   - An entry that a group has skipped is listed again (ClaimSkipped).
//
// Unassigning a slot without a hand-over overrules no step either. Such a slot is seized: it has no
// owner, but can still be claimed.
//
//   - Besides those of SeizeSlots, this applies to slots that are unassigned in the first map,
//     which the old group may have assigned, and to those of an owner that is reset or forgotten,
//     which may have given them away long ago. The owner's group can claim them too: it may return
//     with a member, or a generation, that the map has missed.
//   - Assigning a seized slot, also to a joining node, does overrule claims, so all groups are
//     asked first (AllowSeized).
//
// Nodes follow the same principle: a node that the map has missed returns, a forgotten one does
// not.
//
//   - A node that joined, or changed its group, by a missed change has itself entered again with
//     that group (ReturnNode, in return.go), unless it has been forgotten since (Rebuild.Gone).
//   - That may leave a group without members, until its present ones return. It is out of the map
//     meanwhile, but has not ended, so nobody deletes a copy or a vote of it (Rebuild.Awaited).
//   - A leaving node that its own group has let go returns too, while other groups may need it
//     (returnLeaving).
//   - A node that is leaving, or that keeps its listed group in the map, is not moved
//     (Rebuild.Unmoved).
//   - A FORGET from before the rebuild holds only for the incarnation that the map lists. It may
//     have ended long ago, and the node may have joined again and got slots.
//   - An incarnation that has ended since does not replace its successor (Rebuild.Ended). The old
//     machine may come back after a new one has rejoined with its config file.
//   - Nodes that were forgotten while they were down may be started much later, reach no peer, and
//     be used for a rebuild. So the first map names the participants (Rebuild.By), and a cluster
//     that has forgotten all of them does not adopt it (ByForgotten).

// Rebuild is one time that the metadata group was rebuilt.
type Rebuild struct {
	From  uint64 `json:"from"`  // the version of the newest map that was known to be committed
	Began uint64 `json:"began"` // the version of the first map after that

	By []NodeID `json:"by,omitempty"` // the node that rebuilt the group, and those that answered it

	Gone []NodeID `json:"gone,omitempty"` // nodes whose FORGET or RESET has begun since

	Ended []string `json:"ended,omitempty"` // server ids that have left, or were replaced, since

	Awaited []GroupID `json:"awaited,omitempty"` // see Map.IsAwaited

	Unmoved []NodeID `json:"unmoved,omitempty"` // nodes that have returned, and were not moved back
}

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

// MetaGroup identifies the metadata group: it is the version of the first map after the latest
// rebuild, 0 if there was none. Steps of that group have epochs above this number, steps of earlier
// groups below it.
func (m *Map) MetaGroup() uint64 {
	if len(m.rebuilds) == 0 {
		return 0
	}
	return m.rebuilds[len(m.rebuilds)-1].Began
}

// VersionBeforeRebuilds is the newest version that the cluster's first metadata group is known to
// have committed.
func (m *Map) VersionBeforeRebuilds() uint64 {
	if len(m.rebuilds) == 0 {
		return m.Version
	}
	return m.rebuilds[0].From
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

// ByForgotten reports whether this map descends from a rebuild made only by nodes that now, another
// map of the same cluster, has forgotten. The nodes of now must not adopt this map then. It is
// false if now has a single node.
func (m *Map) ByForgotten(now *Map) bool {
	// A forgotten node may have left m's side after the rebuild, and joined now's side again under
	// its old id. It still counts as forgotten. So known requires that both maps list the node, or
	// that m has removed the same incarnation that now lists.
	known := func(id NodeID) bool {
		n := now.Node(id)
		return n != nil && (m.Node(id) != nil || m.hasEnded(n))
	}
	return len(now.nodes) > 1 && slices.ContainsFunc(m.rebuilds, func(r Rebuild) bool {
		return r.From < now.Version && now.Version < r.Began && len(r.By) > 0 &&
			!slices.ContainsFunc(r.By, known)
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

// HasForgotten reports whether node, as the map of this version lists it, was removed after a
// rebuild.
func (m *Map) HasForgotten(node *Node, version uint64) bool {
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

// AllowSeized lets an AssignSlots or an AddNode take seized slots. The caller must have confirmed
// with the leaders of all groups that no group has them.
func (c Change) AllowSeized() Change {
	c.Force = true
	return c
}

// checkSeized returns ErrSeized if a change would take seized slots without AllowSeized.
func (d *draft) checkSeized(c Change, slots []Range) error {
	for i := range SlotsOf(slots) {
		if d.slot(i).seized() && !c.Force {
			return ErrSeized
		}
	}
	return nil
}

// ClaimSlots gives a group the slots that it serves by a step of this epoch, if the map has missed
// that step. Slots with which the map has taken a later step are left alone.
func ClaimSlots(group GroupID, slots []Range, epoch uint64) Change {
	return Change{Kind: KindClaimSlots, Group: group, Slots: slots, Epoch: epoch}
}

// checkStep refuses an epoch above the fence. It can only come from a newer map, and would outrank
// the next steps of this one.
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

// ClaimGeneration is ReportLeader from a generation that the map has missed; MadeBy says which.
// That ends the generation which the map knows, as the TAKEOVER had done. It has no effect if the
// group has reached the claimed one. A leader that is no member (see moveBack) is listed as a
// former one, and hands over when a member has its data. The older generation's skipped entries are
// dropped; the leader claims its own (ClaimSkipped).
func ClaimGeneration(group GroupID, leader NodeID, term uint64) Change {
	return Change{Kind: KindClaimGeneration, Group: group, ID: leader, Term: term}
}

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
func ClaimVoter(group GroupID, id NodeID) Change {
	return Change{Kind: KindClaimVoter, Group: group, ID: id}
}

func applyClaimVoter(d *draft, c Change) error {
	if g := d.Group(c.Group); g != nil && d.Node(c.ID) != nil && !g.Lists(c.ID) {
		d.addFormer(g.ID, c.ID)
	}
	return nil
}

// ClaimSkipped lists an entry that a group has skipped by a SkipEntry that the map has missed.
func ClaimSkipped(group GroupID, e LogEntry) Change {
	return Change{Kind: KindClaimSkipped, Group: group, Entry: &e}
}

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

// MayHaveMigrated reports whether the slot was in a migration when the metadata group was rebuilt,
// and the map has taken no step with it since. The old metadata group may have finished the
// migration.
func (m *Map) MayHaveMigrated(slot uint16) bool { return m.SlotEpoch(slot) < m.calledOffAt(slot) }

// KnowsTarget reports whether a missed release of the slot, with this epoch, belongs to a migration
// that a rebuild has called off. That is so for the migration's own hand-over, and for the epoch
// after the slot's, which a source takes when it only assumes a release. Any other release may
// belong to a later migration, whose target the map lacks.
func (m *Map) KnowsTarget(slot uint16, release uint64) bool {
	return slices.ContainsFunc(m.migrations, func(g *Migration) bool {
		return m.calledOff(g, slot) && (release == g.Handoff || release == m.SlotEpoch(slot)+1)
	})
}

// calledOff reports whether a rebuild has called g off, and the slot's owner was moving it by g.
func (m *Map) calledOff(g *Migration, slot uint16) bool {
	return g.Why == whyRebuilt && g.From == m.Owner(slot) && Contains(g.Slots, slot)
}

// calledOffAt returns the MetaGroup of the last rebuild at which the slot's owner was migrating it;
// 0 if there was none, or the map no longer remembers that migration.
func (m *Map) calledOffAt(slot uint16) (began uint64) {
	for _, g := range m.migrations {
		if m.calledOff(g, slot) {
			began = max(began, g.Ended)
		}
	}
	return began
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
