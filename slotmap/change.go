package slotmap

// Kind says what a Change does. Kinds are stored in logs: a name is never reused for another
// meaning.
type Kind string

// The kinds of changes. Each is idempotent: see the constructor of the same name.
const (
	KindAddNode          Kind = "add-node"
	KindRemoveNode       Kind = "remove-node"
	KindLeave            Kind = "leave"
	KindSetLeaving       Kind = "set-leaving"
	KindDropMember       Kind = "drop-member"
	KindDropFormer       Kind = "drop-former"
	KindMoveNode         Kind = "move-node"
	KindAssignSlots      Kind = "assign-slots"
	KindUnassignSlots    Kind = "unassign-slots"
	KindBeginHandoff     Kind = "begin-handoff"
	KindFinishHandoff    Kind = "finish-handoff"
	KindCancelHandoff    Kind = "cancel-handoff"
	KindSetHealth        Kind = "set-health"
	KindReportLeader     Kind = "report-leader"
	KindSetWitness       Kind = "set-witness"
	KindSetAddress       Kind = "set-address"
	KindRenewIncarnation Kind = "renew-incarnation"
	KindBumpEpoch        Kind = "bump-epoch"
	KindSetConfigEpoch   Kind = "set-config-epoch"
	KindRaiseLevel       Kind = "raise-level"
	KindBeginMigrations  Kind = "begin-migrations"
	KindQueueSlots       Kind = "queue-slots"
	KindReleaseMigration Kind = "release-migration"
	KindReturnMigration  Kind = "return-migration"
	KindFinishMigration  Kind = "finish-migration"
	KindEndMigration     Kind = "end-migration"
	KindPauseMigration   Kind = "pause-migration"
	KindChangeUsers      Kind = "change-users"
	KindAddLibraries     Kind = "add-libraries"
	KindSetLibraries     Kind = "set-libraries"
	KindDropLibrary      Kind = "drop-library"
	KindSetDiskFull      Kind = "set-disk-full"
	KindAskWitness       Kind = "ask-witness"
	KindSetDiskHangs     Kind = "set-disk-hangs"
	KindBeginRecovery    Kind = "begin-recovery"
	KindFinishRecovery   Kind = "finish-recovery"
	KindCancelRecovery   Kind = "cancel-recovery"
	KindNameAnother      Kind = "name-another"
	KindBeginPause       Kind = "begin-pause"
	KindRenewPause       Kind = "renew-pause"
	KindEndPause         Kind = "end-pause"
	KindLapsePause       Kind = "lapse-pause"
)

// The kinds that only release 0.2.0 has written. They have no constructors: see legacy.go.
const (
	KindTakeover        Kind = "takeover"
	KindSkipEntry       Kind = "skip-entry"
	KindClaimSlots      Kind = "claim-slots"
	KindClaimGeneration Kind = "claim-generation"
	KindClaimVoter      Kind = "claim-voter"
	KindClaimSkipped    Kind = "claim-skipped"
	KindRetakeSlots     Kind = "retake-slots"
	KindSeizeSlots      Kind = "seize-slots"
	KindReturnNode      Kind = "return-node"
)

// Change is one step from a Map to the next. Which fields count depends on the kind; make changes
// with the constructors.
type Change struct {
	Kind Kind `json:"kind"`

	// Cluster, if set, is the id of the only cluster in which the change may be proposed. The
	// proposing node checks it: it may have joined another cluster since the change was made.
	Cluster string `json:"-"`

	ID          NodeID  `json:"id,omitempty"`
	Group       GroupID `json:"group,omitempty"`
	To          GroupID `json:"to,omitempty"`
	Slots       []Range `json:"slots,omitempty"`
	Term        uint64  `json:"term,omitempty"`
	Epoch       uint64  `json:"epoch,omitempty"` // a config epoch, or the epoch of a step
	Failed      bool    `json:"failed,omitempty"`
	DiskFull    bool    `json:"disk_full,omitempty"`
	DiskHangs   bool    `json:"disk_hangs,omitempty"`
	Asks        bool    `json:"asks,omitempty"` // AskWitness
	Force       bool    `json:"force,omitempty"`
	Staged      bool    `json:"staged,omitempty"` // RetakeSlots
	Incarnation string  `json:"incarnation,omitempty"`
	Old         string  `json:"old,omitempty"` // the incarnation that is replaced

	Lost []NodeID `json:"lost,omitempty"` // BeginRecovery
	Plan string   `json:"plan,omitempty"` // the id of a recovery

	By         GroupID `json:"by,omitempty"`         // see MadeBy
	Generation uint64  `json:"generation,omitempty"` // of By

	// KindSkipEntry; Version is of other kinds too
	Entry   *LogEntry `json:"entry,omitempty"`
	Agreed  []string  `json:"agreed,omitempty"`  // server ids
	Version uint64    `json:"version,omitempty"` // of the map from which the change was made

	// ChangeUsers, with Version
	Users []*User  `json:"users,omitempty"`
	Gone  []string `json:"gone,omitempty"`

	// Level is the new one for RaiseLevel; for AddNode the newest one that the joiner's build
	// knows, 0 for the first.
	Level Level `json:"level,omitempty"`

	Migrations []Migration `json:"migrations,omitempty"` // BeginMigrations, QueueSlots
	Migration  string      `json:"migration,omitempty"`  // the id of the migration to change
	Why        string      `json:"why,omitempty"`        // EndMigration
	Paused     bool        `json:"paused,omitempty"`     // PauseMigration
	At         int64       `json:"at,omitempty"`         // when the migration changed
	Libraries  []Library   `json:"libraries,omitempty"`  // AddLibraries, SetLibraries
	Name       string      `json:"name,omitempty"`       // DropLibrary, EndPause
	Pause      *Pause      `json:"pause,omitempty"`      // the other changes of pauses

	Node   *Node   `json:"node,omitempty"`   // AddNode, SetAddress, ReturnNode
	Joiner *Joiner `json:"joiner,omitempty"` // AddNode, ReturnNode
	Again  bool    `json:"again,omitempty"`  // AddNode; needs LevelThird
	// ReturnNode: the group To, which the node has left, as its own map has it; nil if it has ended.
	Left *Group `json:"left,omitempty"`
	// ReturnNode of a leaving node without a group, in place of Joiner: the groups that may need it.
	NeededBy []GroupID `json:"needed_by,omitempty"`
}

// MadeBy records that the leader of this generation of a group proposes the change. The change has
// no effect if the group has another generation when it is applied, except for ClaimGeneration.
func (c Change) MadeBy(group GroupID, generation uint64) Change {
	c.By, c.Generation = group, generation
	return c
}

// Joiner is the state that a joining node brings from its single-node cluster.
type Joiner struct {
	Group Group   `json:"group"`
	Slots []Range `json:"slots,omitempty"`
	Epoch uint64  `json:"epoch"` // its cluster's epoch
	Fence uint64  `json:"fence"` // its cluster's fence: no gate of its group has a higher epoch

	Libraries []Library `json:"libraries,omitempty"`
	Users     []*User   `json:"users,omitempty"`
}

// AddNode lets a node join with its group and slots. The node again with the same incarnation: no
// effect; with another: ErrIncarnation. A build that does not know the cluster's level: ErrLevel.
// Slots that other groups own: *SlotConflictError, or may own: ErrSeized. Libraries that do not
// fit: ErrLibrary. Its users become the cluster's only if that has none; if they would be lost:
// ErrUsers, from LevelThird on. The cluster's epoch and fence become the greater of both; a config
// epoch that another group has is replaced by a new one.
//
// An incarnation that was removed: ErrForgotten, since its request may be older than the removal.
// A joiner that has given up such a request sets Change.Again in a new one.
func AddNode(n Node, g Group, slots []Range, epoch, fence uint64) Change {
	return Change{Kind: KindAddNode, Node: &n, Level: NewestLevel,
		Joiner: &Joiner{Group: g, Slots: slots, Epoch: epoch, Fence: fence}}
}

// Join makes the AddNode change with which the only node of this map joins another cluster, or
// ErrKnowsOthers if it is not the only one.
func (m *Map) Join() (Change, error) {
	if len(m.nodes) != 1 {
		return Change{}, ErrKnowsOthers
	}
	n, g := m.nodes[0], m.groups[0]
	c := AddNode(*n, *g, m.Ranges(g.ID), m.Epoch, m.Fence)
	c.Joiner.Libraries, c.Joiner.Users = m.libraries, m.users
	return c, nil
}

// Admitted reports whether the map contains the joiner as c, made by Join, describes it. It is
// false if the map lists the node from an earlier, abandoned join, and the node's slots or epochs
// have changed since.
func (m *Map) Admitted(c Change) bool {
	id := c.Joiner.Group.ID
	for s := range SlotsOf(c.Joiner.Slots) {
		if m.Owner(s) != id {
			return false
		}
	}
	for s := range SlotsOf(m.Ranges(id)) {
		if m.OwnedSince(s) <= c.Joiner.Fence {
			return false
		}
	}
	return m.Fence >= c.Joiner.Fence
}

// RemoveNode removes a node that is in no group any more, or whose group has no other member and no
// slots; that group is removed too. It fails with ErrInGroup if the group has other members or some
// Group.Former lists the node, and with ErrLastHolder if the group owns slots. It has no effect if
// the node is absent. After a rebuild ErrInGroup also protects a node that is not leaving: it may
// have returned since the removal was planned.
func RemoveNode(id NodeID) Change { return Change{Kind: KindRemoveNode, ID: id} }

// Leave takes out a node that has left already, or that is forgotten with all others of
// its group. If it is the last member of its group, the group's slots become unassigned. A node
// that is absent or has another incarnation meanwhile: no effect; an empty incarnation means any.
func Leave(id NodeID, incarnation string) Change {
	return Change{Kind: KindLeave, ID: id, Incarnation: incarnation}
}

// Leave is like the function Leave, for a node that its group can spare according to this map. The
// change may arrive late, when the group needs the node again. So it fails with ErrVersion on any
// other version of the map.
func (m *Map) Leave(id NodeID, incarnation string) Change {
	c := Leave(id, incarnation)
	c.Version = m.Version
	return c
}

// SetLeaving begins to forget a node (FORGET). ErrLastHolder if its group owns slots, or is about
// to, and has no other member that stays.
func SetLeaving(id NodeID) Change { return Change{Kind: KindSetLeaving, ID: id} }

// SetLeaving is like the function SetLeaving, for the node as it is in this map. If it has been
// forgotten since, and has come back: ErrIncarnation.
func (m *Map) SetLeaving(id NodeID) Change {
	c := SetLeaving(id)
	if n := m.Node(id); n != nil {
		c.Incarnation = n.Incarnation
	}
	return c
}

// DropMember says that a leaving node is out of its group's Raft configuration: RemoveNode may
// follow. A node that is absent or not in the group: no effect. Last member: ErrLastHolder if the
// group owns slots, else ErrInGroup.
func DropMember(id NodeID, group GroupID) Change {
	return Change{Kind: KindDropMember, ID: id, Group: group}
}

// DropMember is like the function DropMember, for the node as it is in this map. If it has been
// forgotten since, and is a member again: ErrIncarnation.
func (m *Map) DropMember(id NodeID, group GroupID) Change {
	c := DropMember(id, group)
	if n := m.Node(id); n != nil {
		c.Incarnation = n.Incarnation
	}
	return c
}

// DropFormer says that a node that moved away from a group, or was its witness, is out of the
// group's Raft configuration. No effect if Group.Former does not list the node.
func DropFormer(id NodeID, group GroupID) Change {
	return Change{Kind: KindDropFormer, ID: id, Group: group}
}

// DropFormer is like the function DropFormer, for the group as it is in this map. The change may
// arrive late, when the node has come back to the group and moved away once more: with any other
// version of the map ErrVersion.
func (m *Map) DropFormer(id NodeID, group GroupID) Change {
	c := DropFormer(id, group)
	c.Version = m.Version
	return c
}

// MoveNode makes a node a member of another group (REPLICATE). Its old group is dropped if that
// leaves it empty. ErrNotEmpty if the old group owns slots, or is about to, and the node leads it
// or is its last member that stays: a master with slots does not become a replica. If the node was
// the new group's witness, it ceases to be.
func MoveNode(id NodeID, group GroupID) Change {
	return Change{Kind: KindMoveNode, ID: id, Group: group}
}

// MoveBack is MoveNode to a group that still lists the node in Group.Former. It also cancels a
// pending FORGET of the node, which may have the last copy of that group's data.
func (m *Map) MoveBack(id NodeID, group GroupID) Change {
	c := MoveNode(id, group)
	c.Force = true
	return c
}

// AssignSlots gives slots without owner to a group. All or none: *SlotBusyError if another group
// owns one; ErrSeized.
func AssignSlots(group GroupID, slots []Range) Change {
	return Change{Kind: KindAssignSlots, Group: group, Slots: slots}
}

// UnassignSlots makes slots of a group unassigned. A hand-over without a target must be under way
// for them, unless force is set, which is only for a group that is gone for good. Slots that the
// group does not own are left alone. Only release 0.2.0 proposes it, for RESET.
func UnassignSlots(group GroupID, slots []Range, force bool) Change {
	return Change{Kind: KindUnassignSlots, Group: group, Slots: slots, Force: force}
}

// BeginHandoff tells the owners of slots to release them for the target group to; with "" the slots
// will become unassigned. Slots that the target owns, or that are being handed over to it, are left
// alone. Errors: ErrHandoffActive, ErrUnassigned, ErrMigrating.
func BeginHandoff(slots []Range, to GroupID) Change {
	return Change{Kind: KindBeginHandoff, Slots: slots, To: to}
}

// GiveBack is BeginHandoff without a target, limited to one group's slots. The caller's map may be
// stale, so slots that the group no longer owns are left alone.
func (m *Map) GiveBack(group GroupID, slots []Range) Change {
	c := BeginHandoff(slots, "")
	c.Group = group
	return c
}

// FinishHandoff gives slots to the target group to, after their owner has released them in its own
// log. epoch must be Map.HandoffEpoch, or else ErrStaleHandoff. Slots that the target owns already
// are left alone.
func FinishHandoff(slots []Range, to GroupID, epoch uint64) Change {
	return Change{Kind: KindFinishHandoff, Slots: slots, To: to, Epoch: epoch}
}

// CancelHandoff cancels the hand-overs of these slots that have the given epoch, or any epoch if it
// is 0. The owners keep the slots under a new epoch, with which they acquire them again if they had
// released them.
func CancelHandoff(slots []Range, epoch uint64) Change {
	return Change{Kind: KindCancelHandoff, Slots: slots, Epoch: epoch}
}

// NoChange has no effect. Once it is applied, so is every change that was committed before it was
// proposed.
func NoChange() Change { return CancelHandoff(nil, 0) }

// SetHealth marks a node as failed or not.
func SetHealth(id NodeID, failed bool) Change {
	return Change{Kind: KindSetHealth, ID: id, Failed: failed}
}

// SetDiskFull says whether a node's disk is full.
func SetDiskFull(id NodeID, full bool) Change {
	return Change{Kind: KindSetDiskFull, ID: id, DiskFull: full}
}

// SetDiskHangs says whether a node's disk hangs.
func SetDiskHangs(id NodeID, hangs bool) Change {
	return Change{Kind: KindSetDiskHangs, ID: id, DiskHangs: hangs}
}

// ReportLeader records a group's leader. A report from an older term, or about a node that is no
// longer a member, has no effect. A new leader gets a new config epoch.
func ReportLeader(group GroupID, node NodeID, term uint64) Change {
	return Change{Kind: KindReportLeader, Group: group, ID: node, Term: term}
}

// SetWitness places a group's witness; "" removes it.
func SetWitness(group GroupID, node NodeID) Change {
	return Change{Kind: KindSetWitness, Group: group, ID: node}
}

// AskWitness sets Group.AsksWitness. If the group asks and the map names no witness, voting becomes
// the witness, if it can: a former one that still votes, "" for none.
func AskWitness(group GroupID, asks bool, voting NodeID) Change {
	return Change{Kind: KindAskWitness, Group: group, Asks: asks, ID: voting}
}

// SetAddress replaces all addresses of the node by those of n. No effect if n.Moved says that they
// are older than what the map has.
func SetAddress(n Node) Change {
	return Change{Kind: KindSetAddress, ID: n.ID, Node: &n}
}

// RenewIncarnation replaces a node's incarnation. If old is given and is not the present one:
// ErrIncarnation.
func RenewIncarnation(id NodeID, old, renewed string) Change {
	return Change{Kind: KindRenewIncarnation, ID: id, Old: old, Incarnation: renewed}
}

// BumpEpoch gives a node's group the highest config epoch, unless it has it already.
func BumpEpoch(id NodeID) Change { return Change{Kind: KindBumpEpoch, ID: id} }

// SetConfigEpoch sets the config epoch of a node that knows no other and has none: ErrKnowsOthers,
// ErrEpochSet.
func SetConfigEpoch(id NodeID, epoch uint64) Change {
	return Change{Kind: KindSetConfigEpoch, ID: id, Epoch: epoch}
}
