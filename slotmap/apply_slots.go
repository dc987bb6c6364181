package slotmap

import "fmt"

func applyAssignSlots(d *draft, c Change) error {
	g := d.Group(c.Group)
	if g == nil {
		return ErrNoGroup
	}
	free := false
	for i := range SlotsOf(c.Slots) {
		switch d.slot(i).owner {
		case g.ID:
		case "":
			free = true
		default:
			return &SlotBusyError{Slot: i}
		}
	}
	if !free {
		return nil
	}
	if err := d.checkSeized(c, c.Slots); err != nil {
		return err
	}
	if d.Staying(g.ID, "") == 0 {
		return ErrLeaving
	}
	for i := range SlotsOf(c.Slots) {
		if d.slot(i).owner == "" {
			*d.editSlot(i) = ownedSlot(g.ID, d.nextFence())
		}
	}
	d.assigned(g.ID)
	return nil
}

// assigned gives the group that got slots a new config epoch, except on a lone node: see the
// package comment.
func (d *draft) assigned(id GroupID) {
	if len(d.nodes) > 1 {
		d.newConfigEpoch(id)
	}
}

func applyUnassignSlots(d *draft, c Change) error {
	if c.Group == "" {
		return ErrNoGroup
	}
	for i := range SlotsOf(c.Slots) {
		if s := d.slot(i); s.owner == c.Group && !c.Force && (s.handoff == 0 || s.to != "") {
			return ErrStaleHandoff
		}
	}
	for i := range SlotsOf(c.Slots) {
		late := c.Epoch != 0 && d.slot(i).epoch > c.Epoch // release 0.2.0 sets Epoch to its fence
		if d.slot(i).owner == c.Group && !late {
			d.seize(i, d.slot(i).firstClaim())
		}
	}
	return nil
}

// firstClaim is the lowest epoch that can claim the slot after it is unassigned. After a hand-over
// only a later step can. Otherwise the owner can too: it may still serve the slot, by a member or a
// generation that a rebuilt map has missed.
func (s slot) firstClaim() uint64 {
	if s.handoff != 0 {
		return s.handoff + 1
	}
	return s.epoch
}

// cancel ends a slot's hand-over. The owner keeps the slot under a new epoch, with which it can
// acquire the slot again if it has released it already.
func (d *draft) cancel(i uint16) {
	s := d.slot(i)
	*d.editSlot(i) = slot{owner: s.owner, since: s.since, epoch: d.nextFence(), came: s.came}
}

// unassignAll makes all slots of a group unassigned, and cancels the hand-overs to the group.
func (d *draft) unassignAll(g GroupID) {
	for i := range SlotsOf(d.index.ranges[g]) {
		d.seize(i, d.slot(i).epoch) // the group may return with a member that a rebuilt map lacks
	}
	for _, h := range d.index.handoffs {
		if h.To != g {
			continue
		}
		for i := range SlotsOf([]Range{h.Range}) {
			d.cancel(i)
		}
	}
}

func applyBeginHandoff(d *draft, c Change) error {
	if c.To != "" && d.Group(c.To) == nil {
		return ErrNoGroup
	}
	fresh := false
	leftAlone := func(s slot) bool { return c.Group != "" && s.owner != c.Group } // see GiveBack
	for i := range SlotsOf(c.Slots) {
		switch s := d.slot(i); {
		case leftAlone(s):
		case d.MigrationOf(i) != nil:
			return fmt.Errorf("%w: %d", ErrMigrating, i)
		case s.owner == c.To && s.handoff == 0:
		case s.owner == "":
			return ErrUnassigned
		case s.handoff == 0:
			fresh = true
		case s.to != c.To:
			return ErrHandoffActive
		}
	}
	if fresh && c.To != "" && d.Staying(c.To, "") == 0 {
		return ErrLeaving
	}
	for i := range SlotsOf(c.Slots) {
		if s := d.slot(i); s.owner != c.To && s.handoff == 0 && !leftAlone(s) {
			s.to, s.handoff = c.To, d.nextFence()
			*d.editSlot(i) = s
		}
	}
	return nil
}

func applyFinishHandoff(d *draft, c Change) error {
	for i := range SlotsOf(c.Slots) {
		if d.MigrationOf(i) != nil { // its keys are not there yet
			return fmt.Errorf("%w: %d", ErrMigrating, i)
		}
		if s := d.slot(i); !s.isSettled(c.To) &&
			(s.handoff == 0 || s.to != c.To || s.handoff != c.Epoch) {
			return ErrStaleHandoff
		}
	}
	moved := false
	for i := range SlotsOf(c.Slots) {
		if !d.slot(i).isSettled(c.To) {
			*d.editSlot(i) = ownedSlot(c.To, d.nextFence())
			moved = true
		}
	}
	if moved && c.To != "" {
		d.assigned(c.To)
	}
	return nil
}

// isSettled reports whether a slot is owned by g (unassigned if g is "") and is not being handed
// over.
func (s slot) isSettled(g GroupID) bool { return s.owner == g && s.handoff == 0 }

func applyCancelHandoff(d *draft, c Change) error {
	for i := range SlotsOf(c.Slots) {
		if h := d.slot(i).handoff; h != 0 && (c.Epoch == 0 || c.Epoch == h) {
			d.cancel(i)
		}
	}
	return nil
}
