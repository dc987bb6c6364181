package shardgroup

import (
	"context"
	"slices"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/slotmap"
)

// How a slot is handed over. The map says which group should own a slot. A gate in each group's
// replicated state says whether that group serves it. Every step takes a number, its epoch, from
// one counter of the map. A gate keeps the epoch of its last change and ignores changes with an
// older one. Each leader compares the map with its gates (planGates):
//
//  1. The map begins a hand-over, with epoch h, to another group or to none.
//  2. The owner commits *release h* in its log. It does so even if it never served the slot: a
//     member with an older map may be elected at any time, and only an epoch in the log keeps it
//     from opening the gate. A slot becomes unassigned only if it is empty when that entry is
//     applied; if it has keys the owner goes on serving, and the leader has the map cancel the
//     hand-over.
//  3. The map finishes the hand-over of epoch h. The slot is the other group's, with a new epoch f.
//  4. The other group commits *acquire f*.
//  5. What the former owner still holds of the slot is deleted by an entry of its log.
//
// Each step can be repeated, so any leader goes on after any crash.
//
// Until step 3 the keys belong to the owner. If the hand-over is cancelled, for example because the
// other group is gone, the owner serves them again. After step 3 they must never be visible again.
// But the owner may miss step 3, and see the map only when the slot is its own once more. So it
// compares the gate's epoch with Map.OwnedSince. If the gate was shut no later than that, the keys
// are stale: they are deleted, and only then does the gate open.
//
// A map that release 0.2.0 has rebuilt may not know of some steps: see missed_steps.go.

// gatesPlan is what a leader does about its slots.
type gatesPlan struct {
	changes     []fsm.GateChange // for the group's own log
	conditional uint64           // epoch of the changes with IfEmpty; 0: there are none
	released    []handover       // released in this log: the map may finish these hand-overs
	givenUp     []slotmap.Range  // shut in the log alone: the map has to unassign them
	busy        pageSet          // the pages with a slot for which something is due
}

// pageSet is a set of the map's pages of slots.
type pageSet [slotmap.SlotPages]bool

// handover is slots that go to a group in one step.
type handover struct {
	slots []slotmap.Range
	to    slotmap.GroupID // "": the slots become unassigned
	epoch uint64
}

// gateView is what planning needs of a machine.
type gateView interface {
	Gate(slot uint16) (fsm.Gate, uint64)
	SlotLen(slot uint16) int
}

// gatesSeen records the inputs of a plan for each page of slots. Comparing all gates with the map
// in every round of the leader loop would cost too much, so a leader skips the pages that are
// unchanged since it last found nothing to do there.
type gatesSeen struct {
	machine *fsm.Machine
	pages   [slotmap.SlotPages]pageSeen
}

type pageSeen struct {
	shown   slotmap.Page
	version uint64 // of the machine's gates, read before the gates themselves
	seen    bool
}

func seeGates(m *slotmap.Map, machine *fsm.Machine) *gatesSeen {
	s := &gatesSeen{machine: machine}
	for i := range s.pages {
		s.pages[i] = pageSeen{m.Page(i), machine.GateVersion(i), true}
	}
	return s
}

// changed returns the pages that are not what they were before.
func (s *gatesSeen) changed(before *gatesSeen) (pages pageSet, some bool) {
	for i := range s.pages {
		pages[i] = s.machine != before.machine || s.pages[i] != before.pages[i]
		some = some || pages[i]
	}
	return pages, some
}

// planGates compares the map with the machine's gates, on some pages, and says what is due.
func planGates(
	m *slotmap.Map, id slotmap.GroupID, machine gateView, pages *pageSet,
) (p gatesPlan) {
	for i, look := range pages {
		if look {
			for slot := range slotmap.SlotsOf([]slotmap.Range{slotmap.PageRange(i)}) {
				p.slot(m, id, machine, slot)
			}
		}
	}
	return p
}

// slot adds to the plan what is due for one slot; at is the epoch of its gate. The step numbers are
// those at the head of this file. The first case that matches wins, and their order matters:
//
//   - Missed steps come first: the map is wrong about such a slot, and must not be acted on.
//   - Stale keys are deleted before any case that opens the gate, or they would be served again.
//   - Staged keys are acquired before a further hand-over releases the slot, or they would be lost.
//   - A hand-over comes before the plain acquire, so that a slot that is leaving is not opened.
func (p *gatesPlan) slot(m *slotmap.Map, id slotmap.GroupID, machine gateView, slot uint16) {
	gate, at := machine.Gate(slot)
	shut, mine, epoch := gate == fsm.GateNone, m.Owner(slot) == id, m.SlotEpoch(slot)
	to, leaving := m.Handoff(slot)
	switch {
	case m.Missed(slot, at):
		// Left alone: see missed_steps.go.
	case shut && at <= m.OwnedSince(slot) && machine.SlotLen(slot) > 0:
		// Step 5: the slot has changed owner since the gate was shut, so these keys are stale.
		p.change(slot, fsm.GateChange{Epoch: at, Drop: true})
	case mine && at < m.OwnedSince(slot) && m.CameBy(slot) != 0:
		// Step 4, for a slot that a migration has brought with its keys.
		p.acquireWithKeys(m, slot, shut, at)
	case mine && leaving && m.HandoffEpoch(slot) > at:
		// Step 2: the release is not in the log yet.
		p.change(slot, fsm.GateChange{Epoch: m.HandoffEpoch(slot), IfEmpty: to == ""})
	case mine && leaving && shut && m.MigrationOf(slot) != nil:
		// Released for a migration: the target's leader takes step 3, once it has all keys.
	case mine && leaving && shut:
		// Step 3: the release is in the log.
		p.release(slot, to, m.HandoffEpoch(slot))
	case mine && leaving:
		// The gate was opened after this hand-over began, so m is stale. Wait for a newer map.
	case mine && epoch > at:
		// Step 4; also for a newly assigned slot, or one whose hand-over was cancelled.
		p.change(slot, fsm.GateChange{Gate: fsm.GateOwned, Epoch: epoch})
	case mine && shut && epoch == at:
		// Shut with the epoch of its assignment: a RESET of release 0.2.0 has given the slot up.
		// The map refuses to take it back during a migration.
		p.busy[slotmap.PageOf(slot)] = true
		if m.MigrationOf(slot) == nil {
			p.givenUp = appendSlot(p.givenUp, slot)
		}
	case !mine && !shut && epoch > at:
		// The map has taken the slot away without a release in this log.
		p.change(slot, shutLost(m, slot, at))
	}
}

// shutLost returns the change that shuts the gate of a slot which has left the group without a
// release in its log; at is the gate's epoch. Keys count as stale only if their gate was shut no
// later than Map.OwnedSince, and a cancelled hand-over raises the slot's epoch above that.
func shutLost(m *slotmap.Map, slot uint16, at uint64) fsm.GateChange {
	if since := m.OwnedSince(slot); at <= since {
		return fsm.GateChange{Epoch: since}
	}
	return fsm.GateChange{Epoch: max(at, m.SlotEpoch(slot))} // the keys are newer than the owner's
}

// acquireWithKeys is step 4 for a slot whose keys have come with it. If this group still has keys
// from before, when it missed that it lost the slot, these are deleted first.
func (p *gatesPlan) acquireWithKeys(m *slotmap.Map, slot uint16, shut bool, at uint64) {
	if !shut {
		p.change(slot, fsm.GateChange{Epoch: at})
		return
	}
	p.change(slot,
		fsm.GateChange{Gate: fsm.GateOwned, Epoch: m.SlotEpoch(slot), Came: m.CameBy(slot)})
}

// change adds a change of one slot's gate. An entry makes all of its IfEmpty changes or none, so a
// plan takes those of one hand-over only; other hand-overs wait for the next plan.
func (p *gatesPlan) change(slot uint16, c fsm.GateChange) {
	p.busy[slotmap.PageOf(slot)] = true
	if c.IfEmpty {
		if p.conditional != 0 && p.conditional != c.Epoch {
			return
		}
		p.conditional = c.Epoch
	}
	p.changes = appendChange(p.changes, slot, c)
}

// appendChange adds a change of one slot. If the last change is the same and ends at the slot
// before, its range is extended instead.
func appendChange(changes []fsm.GateChange, slot uint16, c fsm.GateChange) []fsm.GateChange {
	if n := len(changes); n > 0 {
		longer := changes[n-1]
		longer.To++
		if c.From, c.To = longer.From, slot; c == longer {
			changes[n-1] = longer
			return changes
		}
	}
	c.From, c.To = slot, slot
	return append(changes, c)
}

// release adds a slot to the hand-over with that epoch, which it appends if there is none.
func (p *gatesPlan) release(slot uint16, to slotmap.GroupID, epoch uint64) {
	p.busy[slotmap.PageOf(slot)] = true
	i := slices.IndexFunc(p.released, func(h handover) bool { return h.epoch == epoch })
	if i < 0 {
		i = len(p.released)
		p.released = append(p.released, handover{to: to, epoch: epoch})
	}
	p.released[i].slots = appendSlot(p.released[i].slots, slot)
}

// appendSlot adds a slot that is higher than all others.
func appendSlot(slots []slotmap.Range, slot uint16) []slotmap.Range {
	if n := len(slots); n > 0 && slots[n-1].End+1 == slot {
		slots[n-1].End = slot
		return slots
	}
	return append(slots, slotmap.Range{Start: slot, End: slot})
}

// mapChanges are the changes of the map that follow from what the group's log says. m, by which the
// plan was made, may be an old one.
func (p *gatesPlan) mapChanges(m *slotmap.Map, id slotmap.GroupID) (changes []slotmap.Change) {
	for _, h := range p.released {
		changes = append(changes, slotmap.FinishHandoff(h.slots, h.to, h.epoch))
	}
	if len(p.givenUp) > 0 {
		changes = append(changes, m.GiveBack(id, p.givenUp))
	}
	return changes
}

// cancellations are the changes of the map that cancel a hand-over without a target. They are due
// if the entry that was to release its slots is applied and has released none, since some have
// keys.
func (p *gatesPlan) cancellations(machine gateView) []slotmap.Change {
	var slots []slotmap.Range
	for _, c := range p.changes {
		if _, at := machine.Gate(c.From); c.IfEmpty && at < c.Epoch {
			slots = append(slots, slotmap.Range{Start: c.From, End: c.To})
		}
	}
	if len(slots) == 0 {
		return nil
	}
	return []slotmap.Change{slotmap.CancelHandoff(slots, p.conditional)}
}

// gates makes the slots' gates follow the map, and tells the metadata group what has come of it.
func (r *leaderTerm) gates(ctx context.Context, m *slotmap.Map) {
	g, machine := r.g, r.g.Machine()
	seen := seeGates(m, machine)
	pages, some := seen.changed(&r.quiet)
	if !some {
		return
	}
	due := planGates(m, g.opt.ID, machine, &pages)
	var forMap []slotmap.Change
	if len(due.changes) > 0 {
		if g.proposeGates(ctx, due.changes) != nil {
			return
		}
		forMap = due.cancellations(machine)
		seen = seeGates(m, machine)
		due = planGates(m, g.opt.ID, machine, &pages)
	}
	leaving := due.mapChanges(m, g.opt.ID)
	r.finishHandovers(ctx, machine, forMap, leaving)
	forMap = append(forMap, leaving...)
	r.unfinished = len(due.changes) > 0 && len(forMap) == 0
	for i, looked := range pages {
		switch {
		case !looked:
			seen.pages[i] = r.quiet.pages[i]
		case due.busy[i] || len(forMap) > 0:
			seen.pages[i] = pageSeen{}
		}
	}
	r.quiet = *seen
}

// finishHandovers is change for the gates. Slots leave only when last_slots.go allows it.
func (r *leaderTerm) finishHandovers(
	ctx context.Context, machine *fsm.Machine, cancelled, leaving []slotmap.Change,
) {
	if len(cancelled)+len(leaving) == 0 || !r.calls.gates.start() {
		return
	}
	r.wg.Go(func() {
		defer r.calls.gates.finish()
		r.send(ctx, cancelled...)
		if len(leaving) == 0 {
			return
		}
		if err := r.g.settleIfLast(ctx, machine); err != nil {
			r.unsettled.Do(func() { r.g.log.Warn("released slots cannot leave yet", "error", err) })
			return
		}
		r.send(ctx, leaving...)
	})
}
