package slotmap

import (
	"fmt"
	"slices"
)

func applyAddNode(d *draft, c Change) error {
	if c.Node == nil || c.Joiner == nil || c.Node.ID == "" || c.Joiner.Group.ID == "" {
		return fmt.Errorf("%w: a joiner is a node and a group", ErrBadChange)
	}
	if err := checkRanges(c.Joiner.Slots); err != nil {
		return err
	}
	if known := d.Node(c.Node.ID); known != nil {
		if known.Incarnation != c.Node.Incarnation {
			return ErrIncarnation
		}
		return nil
	}
	if slices.Contains(d.removed, c.Node.ServerID()) && !c.Again {
		return ErrForgotten
	}
	if err := CheckLevel(d.Level, max(c.Level, LevelFirst)); err != nil {
		return err
	}
	if d.Group(c.Joiner.Group.ID) != nil {
		return ErrGroupExists
	}
	if taken := d.taken(c.Joiner.Slots); len(taken) > 0 {
		return &SlotConflictError{Slots: truncateRanges(taken)}
	}
	if err := d.checkSeized(c, c.Joiner.Slots); err != nil {
		return err
	}
	if err := d.CheckJoinerUsers(c); err != nil && d.Allows(LevelThird) {
		return err
	}
	d.admit(*c.Node, *c.Joiner)
	if err := d.adoptUsers(c.Joiner.Users); err != nil {
		return err
	}
	return d.addLibraries(c.Joiner.Libraries, false)
}

// maxConflictBytes bounds the text of the ranges in a *SlotConflictError. The bus truncates error
// texts at 512 bytes, and a truncated number would name the wrong slot. The joiner learns of
// further conflicts when it has given up these slots and tries again.
const maxConflictBytes = 450

// truncateRanges returns the longest prefix of ranges whose text fits in maxConflictBytes.
func truncateRanges(ranges []Range) []Range {
	room := maxConflictBytes
	for i, r := range ranges {
		if room -= len(r.String()) + 1; room < 0 {
			return ranges[:i]
		}
	}
	return ranges
}

// taken returns those of the slots that have an owner.
func (d *draft) taken(ranges []Range) []Range {
	var slots []uint16
	for i := range SlotsOf(ranges) {
		if d.slot(i).owner != "" {
			slots = append(slots, i)
		}
	}
	return RangesOf(slots)
}

// admit adds the joiner, its group and its slots.
func (d *draft) admit(n Node, j Joiner) {
	n.Group, n.Failed, n.Leaving = j.Group.ID, false, false
	n.Access = d.AllowedAccess(n.Access)
	d.insertNode(&n)
	d.admitGroup(n.ID, j)
	for i := range SlotsOf(j.Slots) {
		*d.editSlot(i) = ownedSlot(j.Group.ID, d.nextFence())
	}
}

// admitGroup adds the joiner's group, with member as its only member and its leader.
func (d *draft) admitGroup(member NodeID, j Joiner) {
	g := Group{
		ID: j.Group.ID, Members: []NodeID{member}, Leader: member, Term: j.Group.Term,
		Epoch: j.Group.Epoch, Generation: j.Group.Generation, Origin: j.Group.Origin,
	}
	if d.Allows(LevelSecond) {
		g.Skipped = j.Group.Skipped
	}
	d.Epoch = max(d.Epoch, j.Epoch, g.Epoch)
	d.raiseFence(j.Fence)
	if d.epochTaken(g.Epoch) {
		d.Epoch++
		g.Epoch = d.Epoch
	}
	d.insertGroup(&g)
}

// epochTaken reports whether another group has this config epoch. Zero means "none yet" and may
// repeat.
func (d *draft) epochTaken(epoch uint64) bool {
	return epoch != 0 && slices.ContainsFunc(d.groups, func(g *Group) bool { return g.Epoch == epoch })
}

func applyRemoveNode(d *draft, c Change) error {
	n := d.Node(c.ID)
	if n == nil {
		return nil
	}
	if d.othersStay(n.ID) == 0 {
		return errLastNode()
	}
	if d.IsFormer(n.ID) {
		return ErrInGroup
	}
	if g := d.Group(n.Group); g != nil {
		if returned := d.MetaGroup() != 0 && !n.Leaving; returned || len(g.Members) > 1 {
			return ErrInGroup
		}
		if d.index.counts[g.ID] > 0 {
			return ErrLastHolder
		}
	}
	d.removeEverywhere(n)
	return nil
}

func applyLeave(d *draft, c Change) error {
	n := d.Node(c.ID)
	if n == nil || c.Incarnation != "" && c.Incarnation != n.Incarnation {
		return nil
	}
	if c.Version != 0 && c.Version != d.Version {
		return ErrVersion
	}
	if d.othersStay(n.ID) == 0 {
		return errLastNode()
	}
	d.removeEverywhere(n)
	return nil
}

// othersStay counts the nodes besides one that are not leaving.
func (d *draft) othersStay(id NodeID) (n int) {
	for _, other := range d.nodes {
		if other.ID != id && !other.Leaving {
			n++
		}
	}
	return n
}

func errLastNode() error {
	return fmt.Errorf("%w: a cluster keeps one node at least", ErrBadChange)
}

// maxRemoved is how many removed nodes the map remembers, to refuse their old requests to join.
const maxRemoved = 64

// removeEverywhere takes a node out of its group, the groups that it is a witness of, its former
// groups, and the map.
func (d *draft) removeEverywhere(n *Node) {
	if !n.Leaving { // otherwise its removal began with SetLeaving
		d.noteGone(n.ID)
	}
	if d.Allows(LevelThird) {
		kept := d.removed[max(0, len(d.removed)+1-maxRemoved):]
		d.removed = append(slices.Clone(kept), n.ServerID())
	}
	d.noteEnded(n)
	d.leaveGroup(n)
	for _, g := range slices.Clone(d.groups) {
		if g.Witness == n.ID {
			d.editGroup(g.ID).Witness = ""
		}
		d.dropFormer(g.ID, n.ID)
	}
	if i, ok := findNode(d.nodes, n.ID); ok {
		d.nodes = slices.Delete(d.nodes, i, i+1)
		d.dirty = true
	}
}

// leaveGroup takes a node out of its group, and drops the group if it was the last member.
func (d *draft) leaveGroup(n *Node) {
	if n.Group == "" {
		return
	}
	g := d.editGroup(n.Group)
	g.Members = slices.DeleteFunc(g.Members, func(id NodeID) bool { return id == n.ID })
	if g.Leader == n.ID {
		g.Leader = ""
	}
	if g.Origin == n.ID {
		g.Origin = ""
	}
	if len(g.Members) == 0 {
		d.dropGroup(g.ID)
	} else {
		d.keepLastMembers(g)
	}
	d.editNode(n.ID).Group = ""
}

// keepLastMembers cancels the FORGET of a group's members if all of them are leaving although the
// group owns slots or is about to. SetLeaving refuses to bring that about, but Leave can.
func (d *draft) keepLastMembers(g *Group) {
	if d.ownsOrAwaits(g.ID) && d.Staying(g.ID, "") == 0 {
		d.keepAll(g)
	}
}

// keepAll cancels the FORGET of all members of a group.
func (d *draft) keepAll(g *Group) {
	for _, id := range g.Members {
		d.editNode(id).Leaving = false
	}
}

func (d *draft) dropGroup(id GroupID) {
	d.unassignAll(id)
	i, _ := findGroup(d.groups, id)
	d.groups = slices.Delete(d.groups, i, i+1)
}

func applySetLeaving(d *draft, c Change) error {
	n := d.Node(c.ID)
	switch {
	case n == nil:
		return ErrNoNode
	case c.Incarnation != "" && c.Incarnation != n.Incarnation:
		return ErrIncarnation
	case n.Leaving:
		return nil
	case n.Group != "" && d.ownsOrAwaits(n.Group) && d.Staying(n.Group, n.ID) == 0:
		return ErrLastHolder
	case d.othersStay(n.ID) == 0:
		return errLastNode()
	}
	d.noteGone(c.ID)
	d.editNode(c.ID).Leaving = true
	return nil
}

// ownsOrAwaits reports whether a group owns slots or is about to.
func (d *draft) ownsOrAwaits(g GroupID) bool {
	return d.index.counts[g] > 0 || d.index.incoming[g] > 0
}

func applySetHealth(d *draft, c Change) error {
	return d.setMark(c.ID, c.Failed, func(n *Node) *bool { return &n.Failed })
}

func applySetDiskFull(d *draft, c Change) error {
	return d.setMark(c.ID, c.DiskFull, func(n *Node) *bool { return &n.DiskFull })
}

func applySetDiskHangs(d *draft, c Change) error {
	return d.setMark(c.ID, c.DiskHangs, func(n *Node) *bool { return &n.DiskHangs })
}

// setMark sets one of a node's marks. The node is edited only if that changes it.
func (d *draft) setMark(id NodeID, to bool, mark func(*Node) *bool) error {
	n := d.Node(id)
	if n == nil {
		return ErrNoNode
	}
	if *mark(n) != to {
		*mark(d.editNode(id)) = to
	}
	return nil
}

func applySetAddress(d *draft, c Change) error {
	if c.Node == nil {
		return fmt.Errorf("%w: no address", ErrBadChange)
	}
	n := d.Node(c.ID)
	if n == nil {
		return ErrNoNode
	}
	if c.Node.Moved < n.Moved || c.Node.Moved == n.Moved && n.SameAddress(c.Node) {
		return nil
	}
	from, to := c.Node, d.editNode(c.ID)
	to.Host, to.Port, to.BusPort, to.Hostname = from.Host, from.Port, from.BusPort, from.Hostname
	to.AnnounceHost, to.AnnouncePort = from.AnnounceHost, from.AnnouncePort
	to.AnnounceBusPort = from.AnnounceBusPort
	to.PlainPort, to.TLSPort = from.PlainPort, from.TLSPort
	to.Access, to.Zone, to.Moved = d.AllowedAccess(from.Access), from.Zone, from.Moved
	to.MovedAtStart = from.MovedAtStart && d.Allows(LevelFourth)
	return nil
}

func applyRenewIncarnation(d *draft, c Change) error {
	n := d.Node(c.ID)
	switch {
	case n == nil:
		return ErrNoNode
	case c.Incarnation == "":
		return fmt.Errorf("%w: empty incarnation", ErrBadChange)
	case n.Incarnation == c.Incarnation:
		return nil
	case c.Old != "" && c.Old != n.Incarnation:
		return ErrIncarnation
	}
	d.noteEnded(n)
	d.editNode(c.ID).Incarnation = c.Incarnation
	return nil
}
