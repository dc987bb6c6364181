package slotmap

import (
	"fmt"
	"slices"
)

// How a node of release 0.2.0 returns to a rebuilt map that has missed its join, its new
// incarnation or its move to another group. Nothing here may change: see legacy.go.
//
// A return that moves a node can leave the group that the map had it in without members, which
// takes that group out of the map. Usually its present members bring it back when they return, and
// it is awaited until then. Where none may do so, the node is not moved (mustStayForTakeover).

// ReturnNode enters a node into the rebuilt map as the node's own map, m, has
// it. If the rebuilt map lists another incarnation, that is replaced. If it lists the node in
// another group, the node moves (see moveBack for the exceptions). The change fails with ErrNoNode
// if the node is missing because it was forgotten: the rebuilt map descends from m, or has removed
// the node since the rebuild. It fails with ErrIncarnation if the rebuilt map has had the node's
// incarnation, and has a later one.
//
// The change may arrive late, after the node has returned and then changed its group or lost its
// disk. So it records the node's group and incarnation in the rebuilt map. If either has changed it
// has no effect, and fails with ErrVersion if the incarnation is not that of m.
func applyReturnNode(d *draft, c Change) error {
	leaving := len(c.NeededBy) > 0
	if c.Node == nil || c.Node.ID == "" || !leaving && (c.Joiner == nil || c.Joiner.Group.ID == "") {
		return fmt.Errorf("%w: who returns is a node with a group, or one that is needed", ErrBadChange)
	}
	known := d.Node(c.Node.ID)
	same := known != nil && known.Incarnation == c.Node.Incarnation
	late := known != nil && (known.Incarnation != c.Old || known.Group != c.To)
	switch {
	case same && (late || leaving || !d.LacksVersion(c.Version)):
		return nil
	case !d.LacksVersion(c.Version), d.hasForgotten(c.Node, c.Version):
		return ErrNoNode
	case late:
		return ErrVersion
	case !same && d.hasEnded(c.Node):
		return ErrIncarnation
	}
	if known != nil && !same {
		d.noteEnded(known)
		n := d.editNode(known.ID)
		n.Incarnation = c.Node.Incarnation
		n.Leaving = n.Leaving && d.goneAfter(n.ID, c.Version) // an earlier FORGET is not for it
	}
	if leaving {
		d.returnLeaving(*c.Node, c.NeededBy)
		return nil
	}
	d.raiseFence(c.Joiner.Fence)
	d.Epoch = max(d.Epoch, c.Joiner.Epoch)
	if known != nil {
		d.moveBack(d.Node(known.ID), *c.Joiner, c.Left)
		return nil
	}
	n := *c.Node
	n.Group, n.Failed, n.Leaving = "", false, false
	d.insertNode(&n)
	d.returnTo(n.ID, *c.Joiner)
	return nil
}

// returnLeaving enters a node whose own group has let it go, and which only waits for others that
// need its vote or its log. It becomes a former member of those that the map has. It goes on
// leaving, unless the map has it in a group: then the FORGET is one more change that was missed.
func (d *draft) returnLeaving(n Node, neededBy []GroupID) {
	if d.Node(n.ID) == nil {
		n.Group, n.Failed = "", false
		d.insertNode(&n)
	}
	if listed := d.editNode(n.ID); listed.Group == "" {
		listed.Leaving = true
		d.noteGone(n.ID)
	}
	for _, group := range neededBy {
		if group != d.Node(n.ID).Group {
			d.addFormer(group, n.ID)
		}
	}
}

// returnTo enters a node into the group j.Group, which is added if the map lacks it. In an added
// group Leader and Origin stay empty unless they name this node: other members may never return.
func (d *draft) returnTo(id NodeID, j Joiner) {
	if d.Group(j.Group.ID) != nil {
		d.enterGroup(id, j.Group.ID)
		return
	}
	d.editNode(id).Group = j.Group.ID
	d.admitGroup(id, j)
	d.stopAwaiting(j.Group.ID)
	g := d.editGroup(j.Group.ID)
	if j.Group.Leader != id {
		g.Leader = ""
	}
	if g.Origin != id {
		g.Origin = ""
	}
}

// moveBack moves a node to the group j.Group, even if this map has it as the master or the last
// member of another one: this map has missed its move, and the node will not ask again. left is
// that other group as the node knows it. In two cases the node is only listed as a former member of
// j.Group, so that FORGET and TAKEOVER know of its vote and its copy:
//
//   - It is leaving.
//   - It has to stay for a TAKEOVER of the other group. But if the map lacks j.Group the node moves
//     all the same: it may be the last one that can bring that group back.
//
// A group whose members are all leaving takes the node too: it may have slots that the map has
// missed, and the node their last copy.
func (d *draft) moveBack(n *Node, j Joiner, left *Group) {
	former, group := n.Group, j.Group.ID
	if former == group {
		return
	}
	if n.Leaving || d.Group(group) != nil && d.mustStayForTakeover(n, left) {
		d.addFormer(group, n.ID)
		last := d.editLastRebuild()
		last.Unmoved = append(slices.Clone(last.Unmoved), n.ID)
		return
	}
	d.leaveGroup(n)
	d.addFormer(former, n.ID)
	if left != nil && former != "" && d.Group(former) == nil {
		last := d.editLastRebuild()
		last.Awaited = append(slices.Clone(last.Awaited), former)
	}
	d.returnTo(n.ID, j)
}

// mustStayForTakeover reports whether a node must stay so that its group remains in the map. It is
// the last listed member, and the group's data may be on a node whose return will not add the group
// again. TAKEOVER and ClaimSlots need a listed group. left is as in moveBack.
func (d *draft) mustStayForTakeover(n *Node, left *Group) bool {
	g := d.Group(n.Group)
	if left == nil || g == nil || len(g.Members) > 1 {
		return false
	}
	if len(left.Former) > 0 { // they return to other groups
		return true
	}
	return slices.ContainsFunc(g.Former, func(id NodeID) bool { // a member that has returned already
		return slices.Contains(left.Members, id) || d.isUnmoved(id)
	})
}

// isUnmoved reports whether moveBack has ever left a node in the wrong group. That is not cleared
// when the node moves later: at worst another one stays without need, until it is sent REPLICATE.
func (m *Map) isUnmoved(id NodeID) bool {
	return slices.ContainsFunc(m.rebuilds, func(r Rebuild) bool {
		return slices.Contains(r.Unmoved, id)
	})
}

// stopAwaiting notes that a group is in the map again.
func (d *draft) stopAwaiting(id GroupID) {
	d.rebuilds = slices.Clone(d.rebuilds)
	for i, r := range d.rebuilds {
		d.rebuilds[i].Awaited = slices.DeleteFunc(slices.Clone(r.Awaited),
			func(other GroupID) bool { return other == id })
	}
}
