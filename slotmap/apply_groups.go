package slotmap

import "slices"

func applyDropMember(d *draft, c Change) error {
	n, g := d.Node(c.ID), d.Group(c.Group)
	switch {
	case n == nil || g == nil || n.Group != g.ID:
		return nil
	case c.Incarnation != "" && c.Incarnation != n.Incarnation:
		return ErrIncarnation
	case len(g.Members) == 1 && d.index.counts[g.ID] > 0:
		return ErrLastHolder
	case len(g.Members) == 1 || !n.Leaving:
		return ErrInGroup
	}
	d.leaveGroup(n)
	return nil
}

func applyMoveNode(d *draft, c Change) error {
	n, g := d.Node(c.ID), d.Group(c.Group)
	switch {
	case n == nil:
		return ErrNoNode
	case g == nil:
		return ErrNoGroup
	case n.Group == g.ID:
		return nil
	case n.Leaving && !(c.Force && slices.Contains(g.Former, n.ID)), d.Staying(g.ID, "") == 0:
		return ErrLeaving
	case n.Group != "" && d.needs(n):
		return ErrNotEmpty
	}
	former := n.Group
	d.leaveGroup(n)
	d.addFormer(former, n.ID)
	d.enterGroup(n.ID, g.ID)
	d.editNode(n.ID).Leaving = false
	return nil
}

// addFormer notes that a group's Raft configuration may still have a node; no effect if the group
// is gone.
func (d *draft) addFormer(group GroupID, id NodeID) {
	g := d.Group(group)
	if g == nil {
		return
	}
	if i, found := slices.BinarySearch(g.Former, id); !found {
		g = d.editGroup(group)
		g.Former = slices.Insert(g.Former, i, id)
	}
}

func applyDropFormer(d *draft, c Change) error {
	g := d.Group(c.Group)
	if g == nil || !slices.Contains(g.Former, c.ID) {
		return nil
	}
	if c.Version != 0 && c.Version != d.Version {
		return ErrVersion
	}
	d.dropFormer(c.Group, c.ID)
	return nil
}

// dropFormer is the opposite of addFormer.
func (d *draft) dropFormer(group GroupID, id NodeID) {
	if g := d.Group(group); g != nil && slices.Contains(g.Former, id) {
		g = d.editGroup(group)
		g.Former = slices.DeleteFunc(g.Former, func(other NodeID) bool { return other == id })
	}
}

// needs reports whether a node's group cannot spare it: the group owns slots or is about to, and
// the node is its leader or no other member is staying.
func (d *draft) needs(n *Node) bool {
	return d.ownsOrAwaits(n.Group) &&
		(d.Group(n.Group).Leader == n.ID || d.Staying(n.Group, n.ID) == 0)
}

// enterGroup makes a node a data member of a group. If the node was the group's witness, it ceases
// to be.
func (d *draft) enterGroup(id NodeID, group GroupID) {
	d.editNode(id).Group = group
	g := d.editGroup(group)
	i, _ := slices.BinarySearch(g.Members, id)
	g.Members = slices.Insert(g.Members, i, id)
	if g.Witness == id {
		g.Witness = ""
		d.addFormer(group, id)
	}
}

func applySetWitness(d *draft, c Change) error {
	g := d.Group(c.Group)
	switch {
	case g == nil:
		return ErrNoGroup
	case g.Witness == c.ID:
		return nil
	}
	if c.ID != "" {
		if err := d.mayWitness(c.ID, g); err != nil {
			return err
		}
	}
	if g.Witness != "" {
		d.addFormer(g.ID, g.Witness)
	}
	d.editGroup(g.ID).Witness = c.ID
	return nil
}

func applyAskWitness(d *draft, c Change) error {
	g := d.Group(c.Group)
	switch {
	case g == nil:
		return ErrNoGroup
	case g.AsksWitness == c.Asks:
		return nil
	}
	g = d.editGroup(g.ID)
	g.AsksWitness = c.Asks
	if c.Asks && g.Witness == "" && d.mayWitness(c.ID, g) == nil {
		g.Witness = c.ID
	}
	return nil
}

func (d *draft) mayWitness(id NodeID, g *Group) error {
	n := d.Node(id)
	switch {
	case n == nil:
		return ErrNoNode
	case n.Group == g.ID || n.Group == "":
		return ErrWitness
	case n.Leaving:
		return ErrLeaving
	}
	return nil
}

func applyReportLeader(d *draft, c Change) error {
	g := d.Group(c.Group)
	switch {
	case g == nil:
		return ErrNoGroup
	case c.Term < g.Term || c.Term == g.Term && g.Leader != "" || !slices.Contains(g.Members, c.ID):
		return nil
	}
	first, same := g.Term == 0, g.Leader == c.ID
	edit := d.editGroup(g.ID)
	edit.Leader, edit.Term, edit.OlderWitnesses = c.ID, c.Term, nil
	if !first && !same {
		d.newConfigEpoch(g.ID)
	}
	return nil
}

func applyBumpEpoch(d *draft, c Change) error {
	g := d.GroupOf(c.ID)
	if g == nil {
		return ErrNoNode
	}
	if g.Epoch == 0 || g.Epoch != d.Epoch {
		d.newConfigEpoch(g.ID)
	}
	return nil
}

func applySetConfigEpoch(d *draft, c Change) error {
	g := d.GroupOf(c.ID)
	switch {
	case g == nil:
		return ErrNoNode
	case g.Epoch == c.Epoch && c.Epoch != 0:
		return nil
	case len(d.nodes) > 1:
		return ErrKnowsOthers
	case g.Epoch != 0:
		return ErrEpochSet
	case c.Epoch == 0:
		return nil // the config epoch is 0 already
	}
	d.editGroup(g.ID).Epoch = c.Epoch
	d.Epoch = max(d.Epoch, c.Epoch)
	return nil
}
