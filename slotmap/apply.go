package slotmap

import (
	"fmt"
	"slices"
)

// Apply returns the map after a change. The receiver is not touched. A change that has no effect
// returns the receiver itself, so a change that is sent again after an unknown outcome does no
// harm.
func (m *Map) Apply(c Change) (*Map, error) {
	apply := applier(c.Kind)
	if apply == nil {
		return nil, fmt.Errorf("%w: %q", ErrUnknownKind, c.Kind)
	}
	if err := checkRanges(c.Slots); err != nil {
		return nil, err
	}
	if g := m.Group(c.By); g != nil && g.Generation != c.Generation &&
		c.Kind != KindClaimGeneration {
		return m, nil
	}
	d := newDraft(m)
	if err := apply(d, c); err != nil {
		return nil, err
	}
	return d.finish(), nil
}

// applier returns the function of a kind, nil for an unknown one.
func applier(k Kind) func(*draft, Change) error {
	switch k {
	case KindAddNode:
		return applyAddNode
	case KindRemoveNode:
		return applyRemoveNode
	case KindLeave:
		return applyLeave
	case KindSetLeaving:
		return applySetLeaving
	case KindDropMember:
		return applyDropMember
	case KindDropFormer:
		return applyDropFormer
	case KindMoveNode:
		return applyMoveNode
	case KindAssignSlots:
		return applyAssignSlots
	case KindUnassignSlots:
		return applyUnassignSlots
	case KindBeginHandoff:
		return applyBeginHandoff
	case KindFinishHandoff:
		return applyFinishHandoff
	case KindCancelHandoff:
		return applyCancelHandoff
	case KindSetHealth:
		return applySetHealth
	case KindSetDiskFull:
		return applySetDiskFull
	case KindSetDiskHangs:
		return applySetDiskHangs
	case KindReportLeader:
		return applyReportLeader
	case KindSetWitness:
		return applySetWitness
	case KindAskWitness:
		return applyAskWitness
	case KindSetAddress:
		return applySetAddress
	case KindRenewIncarnation:
		return applyRenewIncarnation
	case KindBumpEpoch:
		return applyBumpEpoch
	case KindSetConfigEpoch:
		return applySetConfigEpoch
	case KindTakeover:
		return applyTakeover
	case KindSkipEntry:
		return applySkipEntry
	case KindBeginRecovery:
		return applyBeginRecovery
	case KindFinishRecovery:
		return applyFinishRecovery
	case KindCancelRecovery:
		return applyCancelRecovery
	case KindNameAnother:
		return applyNameAnother
	case KindBeginPause:
		return applyBeginPause
	case KindRenewPause:
		return applyRenewPause
	case KindEndPause:
		return applyEndPause
	case KindLapsePause:
		return applyLapsePause
	case KindRaiseLevel:
		return applyRaiseLevel
	case KindBeginMigrations:
		return applyBeginMigrations
	case KindQueueSlots:
		return applyQueueSlots
	case KindReleaseMigration:
		return applyReleaseMigration
	case KindReturnMigration:
		return applyReturnMigration
	case KindFinishMigration:
		return applyFinishMigration
	case KindEndMigration:
		return applyEndMigration
	case KindPauseMigration:
		return applyPauseMigration
	case KindChangeUsers:
		return applyChangeUsers
	case KindAddLibraries:
		return applyAddLibraries
	case KindSetLibraries:
		return applySetLibraries
	case KindDropLibrary:
		return applyDropLibrary
	case KindClaimSlots:
		return applyClaimSlots
	case KindClaimGeneration:
		return applyClaimGeneration
	case KindClaimVoter:
		return applyClaimVoter
	case KindClaimSkipped:
		return applyClaimSkipped
	case KindRetakeSlots:
		return applyRetakeSlots
	case KindSeizeSlots:
		return applySeizeSlots
	case KindReturnNode:
		return applyReturnNode
	}
	return nil
}

// OfUsersOrLibraries reports whether the kind changes users or libraries of functions.
func (k Kind) OfUsersOrLibraries() bool {
	return k == KindChangeUsers ||
		k == KindAddLibraries || k == KindSetLibraries || k == KindDropLibrary
}

// Known reports whether this build can apply changes of a kind.
func (k Kind) Known() bool { return applier(k) != nil }

func checkRanges(ranges []Range) error {
	for _, r := range ranges {
		if !r.valid() {
			return fmt.Errorf("%w: %d-%d", ErrBadRange, r.Start, r.End)
		}
	}
	return nil
}

// draft is a map under construction. It shares everything with the map it began from until the
// first write: every write goes through editNode, editGroup, editSlot and the like, which copy
// what they hand out.
type draft struct {
	Map
	from      *Map
	dirty     bool
	slotDirty bool
	fenced    bool // this change has advanced the fence
	copied    [pageCount]bool
}

func newDraft(m *Map) *draft {
	d := &draft{Map: *m, from: m}
	d.nodes = slices.Clone(m.nodes)
	d.groups = slices.Clone(m.groups)
	d.migrations = slices.Clone(m.migrations)
	return d
}

func (d *draft) finish() *Map {
	if !d.dirty {
		return d.from
	}
	d.endBroken()
	if d.slotDirty {
		d.reindex()
	}
	d.cancelOutdated()
	d.keepSentinelMaster()
	next := d.Map
	next.Version++
	return &next
}

// editNode copies a node and puts the copy into its place; nil if absent.
func (d *draft) editNode(id NodeID) *Node {
	i, ok := findNode(d.nodes, id)
	if !ok {
		return nil
	}
	n := *d.nodes[i]
	d.nodes[i] = &n
	d.dirty = true
	return &n
}

// editGroup copies a group and puts the copy into its place; nil if absent.
func (d *draft) editGroup(id GroupID) *Group {
	i, ok := findGroup(d.groups, id)
	if !ok {
		return nil
	}
	g := *d.groups[i]
	g.Members, g.Former = slices.Clone(g.Members), slices.Clone(g.Former)
	g.OlderWitnesses, g.Skipped = slices.Clone(g.OlderWitnesses), slices.Clone(g.Skipped)
	d.groups[i] = &g
	d.dirty = true
	return &g
}

// editSlot copies the slot's page if it is still shared.
func (d *draft) editSlot(i uint16) *slot {
	p := i / pageSlots
	if !d.copied[p] {
		fresh := new(page)
		if d.pages[p] != nil {
			*fresh = *d.pages[p]
		}
		d.pages[p] = fresh
		d.copied[p] = true
	}
	d.dirty, d.slotDirty = true, true
	d.pages[p].uniform = false
	return &d.pages[p].slots[i%pageSlots]
}

func (d *draft) insertNode(n *Node) {
	i, _ := findNode(d.nodes, n.ID)
	d.nodes = slices.Insert(d.nodes, i, n)
	d.dirty = true
}

func (d *draft) insertGroup(g *Group) {
	i, _ := findGroup(d.groups, g.ID)
	d.groups = slices.Insert(d.groups, i, g)
	d.dirty = true
}

// nextFence returns the epoch for the slots that this change touches. Only the first call advances
// the fence, so all slots of one change get the same epoch.
func (d *draft) nextFence() uint64 {
	if !d.fenced {
		d.fenced = true
		d.Fence++
	}
	return d.Fence
}

// raiseFence makes the fence at least that of another cluster.
func (d *draft) raiseFence(fence uint64) { d.Fence = max(d.Fence, fence) }

// newConfigEpoch gives a group an epoch that is higher than any other.
func (d *draft) newConfigEpoch(id GroupID) {
	d.Epoch++
	d.editGroup(id).Epoch = d.Epoch
}
