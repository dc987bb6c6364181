package slotmap

import (
	"cmp"
	"maps"
	"slices"
)

// The first map after a recovery of the whole cluster (metaraft/recovery).
//
// The lost nodes may have committed changes that no survivor knows, and groups may have acted on
// them. So nodes, groups, users and functions are those of the best surviving metadata log,
// committed or not, but slots are not: the epoch of an uncommitted step may have been given to
// another one. Slots begin as in the newest committed map, and the groups' logs correct them:
//
// A slot goes to the group with the latest step for it, if that is later than the map's. A complete
// stage ranks after the release of the same epoch. The latest step may be a release: the source has
// kept the keys then, unless they have reached a group whose log is lost.
//
// The groups need not stand still for this. Once they have reported, they act only on maps that are
// no newer than the committed one, and such a step changes no winner: a source that releases keeps
// its keys, and a stage that becomes complete is dropped.

// SlotState is what a step has made of a slot in a group's log, in the order in which steps of one
// epoch rank.
type SlotState uint8

// The states.
const (
	SlotEmpty  SlotState = iota // the gate is shut, and the slot has no keys
	SlotKept                    // the gate is shut, and the slot has keys
	SlotStaged                  // a stage is complete for this hand-over
	SlotOpen
)

// SlotStep is the latest step that a group's log has for some slots.
type SlotStep struct {
	Slots []Range   `json:"slots"`
	Epoch uint64    `json:"epoch"`
	State SlotState `json:"state,omitempty"`
}

// GroupLog is what a group's master, or its seed, reports to a recovery of the whole cluster.
type GroupLog struct {
	Generation uint64     `json:"generation"`
	Origin     NodeID     `json:"origin,omitempty"` // that has the seed; "": the group goes on
	Voters     []string   `json:"voters,omitempty"` // server ids
	Skipped    []LogEntry `json:"skipped,omitempty"`
	Steps      []SlotStep `json:"steps,omitempty"`
}

// Survey is what a recovery of the whole cluster has found.
type Survey struct {
	Cluster  string   // the new id
	Replaced []string // ids of plans that this one has replaced
	Lost     []NodeID
	Logs     map[GroupID]*GroupLog
	Gone     []GroupID // of which no survivor has anything that a later recovery could use
}

const (
	// recoveryGap is how far a recovery advances the version and the fence. It is more changes than
	// the lost nodes can have committed.
	recoveryGap = 1 << 32
	// maxSucceeded is how many former cluster ids a map remembers.
	maxSucceeded = 64
)

// Succeeds reports whether a recovery has ended the cluster with that id, and led to this one.
func (m *Map) Succeeds(cluster string) bool { return slices.Contains(m.succeeded, cluster) }

// FoundedBy reports whether a recovery with that plan has founded this cluster.
func (m *Map) FoundedBy(plan string) bool { return m.ClusterID == plan && len(m.succeeded) > 0 }

// Recovered returns the first map of the cluster that succeeds this one. m is the map of the best
// metadata log, and descends from committed. Slots that have changed have the new Fence as their
// epoch. released are those whose latest known step is a release.
func (m *Map) Recovered(committed *Map, s Survey) (first *Map, released []Range) {
	d := newDraft(m)
	succeeded := slices.Concat(m.succeeded, s.Replaced, []string{m.ClusterID})
	d.ClusterID, d.succeeded = s.Cluster, succeeded[max(0, len(succeeded)-maxSucceeded):]
	d.Level, d.rebuilds, d.dirty = max(m.Level, LevelThird), nil, true
	d.Version += recoveryGap
	d.pauses = nil // their holders must learn that writes may be lost
	for _, n := range m.nodes {
		n = d.editNode(n.ID)
		n.Failed = slices.Contains(s.Lost, n.ID)
		n.Leaving = n.Group == "" || slices.Contains(s.Gone, n.Group)
	}
	for _, g := range m.groups {
		d.recoverGroup(g.ID, s)
	}
	d.migrations = slices.Clone(committed.migrations)
	for _, g := range committed.migrations {
		if g.Phase.Active() {
			d.editMigration(g.ID, MigrationFailed, g.Changed).Why = "the cluster was recovered"
		}
	}
	released = d.settleSlots(committed, s)
	return d.finish(), released
}

// recoverGroup makes a group's entry fit its log.
func (d *draft) recoverGroup(id GroupID, s Survey) {
	g, log := d.editGroup(id), s.Logs[id]
	g.Recovery = nil
	lost := func(id NodeID) bool { return slices.Contains(s.Lost, id) }
	switch {
	case log == nil: // it has no leader to remove these nodes, so they could not be forgotten
		if g.Former = slices.DeleteFunc(g.Former, lost); lost(g.Witness) {
			g.Witness = ""
		}
	case log.Origin != "":
		d.beginGeneration(id, log.Origin, s.Cluster, log.Generation)
	default:
		if g.Generation != log.Generation { // the map's origin and seed are of another one
			g.Generation, g.Origin, g.Seed = log.Generation, "", ""
		}
		for _, e := range log.Skipped {
			if !slices.Contains(g.Skipped, e) {
				g.Skipped = append(g.Skipped, e)
			}
		}
		for _, voter := range log.Voters {
			if n := d.ByServerID(voter); n != nil && !d.Group(id).Lists(n.ID) {
				d.addFormer(id, n.ID)
			}
		}
	}
}

// groupStep is a group's step for one slot.
type groupStep struct {
	group GroupID
	epoch uint64
	state SlotState
}

// latestSteps returns the latest step for each slot. An empty, shut slot may have its epoch from
// the cluster in which the group was before it joined. So it counts only if the epoch is that of
// the committed map's hand-over, or above its fence.
func latestSteps(committed *Map, logs map[GroupID]*GroupLog) []groupStep {
	latest := make([]groupStep, SlotCount)
	for _, id := range slices.Sorted(maps.Keys(logs)) {
		for _, step := range logs[id].Steps {
			for i := range SlotsOf(step.Slots) {
				l, now := &latest[i], committed.slot(i)
				counts := step.State != SlotEmpty || step.Epoch > committed.Fence ||
					now.owner == id && step.Epoch == now.handoff
				order := cmp.Or(cmp.Compare(step.Epoch, l.epoch), cmp.Compare(step.State, l.state))
				if counts && order > 0 {
					*l = groupStep{id, step.Epoch, step.State}
				}
			}
		}
	}
	return latest
}

// settleSlots gives each slot one owner, and ends all hand-overs.
func (d *draft) settleSlots(committed *Map, s Survey) (released []Range) {
	latest := latestSteps(committed, s.Logs)
	for _, log := range s.Logs {
		for _, step := range log.Steps {
			d.raiseFence(step.Epoch)
		}
	}
	d.Fence += recoveryGap
	for i := range uint16(SlotCount) {
		now, step := committed.slot(i), latest[i]
		switch {
		case step.epoch > now.epoch || now.seizureYieldsTo(step.epoch):
			now = step.slot(d.Fence)
			if step.state <= SlotKept {
				released = extend(released, Range{Start: i, End: i})
			}
		case now.handoff != 0:
			now.epoch, now.to, now.handoff = d.Fence, "", 0
		}
		if now.owner != "" && (d.Group(now.owner) == nil || slices.Contains(s.Gone, now.owner)) {
			now = ownedSlot("", d.Fence)
		}
		now.claimFrom = 0
		*d.editSlot(i) = now
	}
	return released
}

// slot returns the slot as the step's group gets it, with a new epoch. Keys count as stale if their
// gate was shut no later than since: those of all other groups, and none of this step's.
func (s groupStep) slot(epoch uint64) slot {
	switch s.state {
	case SlotEmpty, SlotKept:
		return slot{owner: s.group, since: s.epoch - 1, epoch: epoch}
	case SlotStaged:
		return slot{owner: s.group, since: epoch, epoch: epoch, came: s.epoch}
	}
	return slot{owner: s.group, since: s.epoch, epoch: epoch}
}
