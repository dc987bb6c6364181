package slotmap

// Which node the Sentinel ports name as the master.
//
// Any node with a standalone port would do, and a master saves its clients a hop. But a client
// closes its connections when a Sentinel names another node, and then sends again what was under
// way, so a write can run twice. A client that stays with a living node has each write run once,
// through any failover. So the named node stays named, also as a replica, until it has failed,
// stops or leaves.
//
// The choice is a part of the map, since all nodes must name the same one: a client may ask any of
// them. Each change ends with keepSentinelMaster. Only nodes with Access can be named, so a map
// below LevelThird names none.

// SentinelMaster returns the node that Sentinel ports name, or nil.
func (m *Map) SentinelMaster() *Node { return m.Node(m.sentinelMaster) }

// NameAnother makes the Sentinel ports name another node than this one, which stops. It has no
// effect if they do already, or if no other node can be named. It needs LevelThird.
func NameAnother(id NodeID) Change { return Change{Kind: KindNameAnother, ID: id} }

func applyNameAnother(d *draft, c Change) error {
	if next := d.bestSentinelMaster(c.ID); d.sentinelMaster == c.ID && next != nil {
		d.sentinelMaster, d.dirty = next.ID, true
	}
	return nil
}

// keepSentinelMaster replaces the named node if it cannot serve. One whose group has no slots, as
// while a cluster is being formed, also gives way to one whose group has some.
func (d *draft) keepSentinelMaster() {
	now := d.fitness(d.SentinelMaster())
	if now >= fitReplica {
		return
	}
	if best := d.bestSentinelMaster(""); best == nil {
		d.sentinelMaster = ""
	} else if d.fitness(best) > now {
		d.sentinelMaster = best.ID
	}
}

// bestSentinelMaster returns the fittest node but one, of equals the one whose group has the lowest
// id; nil if all are unfit.
func (m *Map) bestSentinelMaster(but NodeID) (best *Node) {
	most := unfit
	for _, n := range m.nodes {
		f := m.fitness(n)
		if n.ID != but && f != unfit && (f > most || f == most && n.Group < best.Group) {
			best, most = n, f
		}
	}
	return best
}

// fitness ranks the nodes that could be named.
type fitness uint8

const (
	unfit      fitness = iota
	fitSpare           // its group has no slots
	fitReplica         // of a group with slots
	fitMaster
)

// fitness returns that of a node, which may be nil.
func (m *Map) fitness(n *Node) fitness {
	switch {
	case n == nil || !n.Access.HasStandalonePort(),
		n.HasFault() || n.Leaving || m.Assigned() == 0:
		return unfit
	case m.Count(n.Group) == 0:
		return fitSpare
	case m.Group(n.Group).Master() != n.ID:
		return fitReplica
	}
	return fitMaster
}
