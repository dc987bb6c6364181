package slotmap

import (
	"iter"
	"slices"
)

// Slots are kept in pages, so that a change of a few slots copies a few pages:
//
//	Map.pages [64]*page ──► page [256]slot     nil page: 256 slots that never had an owner
const (
	pageSlots = 256
	pageCount = SlotCount / pageSlots
)

type page struct {
	slots   [pageSlots]slot
	uniform bool // all slots are known to be equal, so that the first stands for them
}

// slot is what the map knows of one slot. A hand-over is under way if handoff is not zero.
type slot struct {
	owner   GroupID // "" unassigned
	since   uint64  // epoch of the latest change of owner
	epoch   uint64  // the same, or the epoch of a cancelled hand-over after it
	to      GroupID // the hand-over's target; "" means that the slot becomes unassigned
	handoff uint64  // epoch of the hand-over under way, 0 none
	came    uint64  // see Map.CameBy

	// claimFrom is not 0 if the slot is seized: the lowest epoch of a step that can claim it.
	claimFrom uint64
}

// ownedSlot is a slot that was just given to a group; "": to none.
func ownedSlot(owner GroupID, fence uint64) slot {
	return slot{owner: owner, since: fence, epoch: fence}
}

// SlotPages is how many pages of slots a map has, all of the same size.
const SlotPages = pageCount

// Page is a comparable handle of a page of slots. Equal handles mean equal owners, epochs and
// hand-overs. A change of the map preserves the handles of the pages that it does not touch.
type Page struct{ slots *page }

// Page returns page i.
func (m *Map) Page(i int) Page { return Page{m.pages[i]} }

// PageOf returns the number of a slot's page.
func PageOf(slot uint16) int { return int(slot) / pageSlots }

// PageRange returns the slots of page i.
func PageRange(i int) Range {
	return Range{Start: uint16(i * pageSlots), End: uint16((i+1)*pageSlots - 1)}
}

func (m *Map) slot(i uint16) slot {
	if i >= SlotCount || m.pages[i/pageSlots] == nil {
		return slot{}
	}
	p := m.pages[i/pageSlots]
	if p.uniform { // all slots take over a megabyte, and these few stay in the processor's cache
		return p.slots[0]
	}
	return p.slots[i%pageSlots]
}

// slotIndex summarizes all slots; it is recomputed whenever a slot changes.
type slotIndex struct {
	ranges   map[GroupID][]Range
	counts   map[GroupID]int
	incoming map[GroupID]int // slots being handed over to a group
	assigned int
	handoffs []Handoff
}

// Handoff is a run of slots that is being handed over, all of it in one step.
type Handoff struct {
	Range Range
	From  GroupID
	To    GroupID // "" means that the slots become unassigned
	Epoch uint64  // of the step: the owner releases with it, and FinishHandoff must quote it
}

// reindex brings up to date what is derived from the slots, after some have changed.
func (d *draft) reindex() {
	for i, p := range d.pages {
		if d.copied[i] {
			p.uniform = !slices.ContainsFunc(p.slots[:], func(s slot) bool { return s != p.slots[0] })
		}
	}
	d.index = d.makeIndex()
}

func (m *Map) makeIndex() *slotIndex {
	x := &slotIndex{ranges: map[GroupID][]Range{}, counts: map[GroupID]int{},
		incoming: map[GroupID]int{}}
	for s, r := range m.slotRuns() {
		if s.owner == "" {
			continue
		}
		x.assigned += r.Len()
		x.counts[s.owner] += r.Len()
		x.ranges[s.owner] = extend(x.ranges[s.owner], r)
		if s.handoff != 0 {
			x.incoming[s.to] += r.Len()
			x.addHandoff(r, s)
		}
	}
	return x
}

func (x *slotIndex) addHandoff(r Range, s slot) {
	if n := len(x.handoffs); n > 0 {
		last := &x.handoffs[n-1]
		if last.Range.End+1 == r.Start && last.From == s.owner && last.To == s.to &&
			last.Epoch == s.handoff {
			last.Range.End = r.End
			return
		}
	}
	x.handoffs = append(x.handoffs, Handoff{Range: r, From: s.owner, To: s.to, Epoch: s.handoff})
}

// slotRuns walks over all slots in order, in runs of equal ones.
func (m *Map) slotRuns() iter.Seq2[slot, Range] {
	return func(yield func(slot, Range) bool) {
		run, start := m.slot(0), 0
		for here := 1; here < SlotCount; here++ {
			if s := m.slot(uint16(here)); s != run {
				if !yield(run, Range{Start: uint16(start), End: uint16(here - 1)}) {
					return
				}
				run, start = s, here
			}
			if p := m.pages[here/pageSlots]; p == nil || p.uniform {
				here |= pageSlots - 1 // nothing new on this page
			}
		}
		yield(run, Range{Start: uint16(start), End: SlotCount - 1})
	}
}
