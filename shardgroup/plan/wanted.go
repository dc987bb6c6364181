package plan

import (
	"slices"

	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Wanted is the membership the map asks for, as Raft server ids.
type Wanted struct {
	Data    []string
	Witness string   // "" none
	leaving []string // servers of nodes that are being forgotten
	// leavingMembers are those of leaving that the map still lists as members, not as former ones.
	leavingMembers []string

	nodes     map[string]bool // both server ids of every node in the map: these may come back
	Placed    bool            // the map names a witness, or will not place one
	OtherHost bool            // a node besides that of the map's witness could take the role
}

// Want reads a group's membership from the map.
func Want(m *slotmap.Map, id slotmap.GroupID) (Wanted, bool) {
	g := m.Group(id)
	if g == nil {
		return Wanted{}, false
	}
	w := Wanted{nodes: make(map[string]bool)}
	for _, member := range g.Members {
		switch n := m.Node(member); {
		case n == nil:
		case n.Leaving:
			w.leaving = append(w.leaving, n.ServerID())
			w.leavingMembers = append(w.leavingMembers, n.ServerID())
		default:
			w.Data = append(w.Data, n.ServerID())
		}
	}
	for _, id := range g.Former {
		if n := m.Node(id); n != nil && n.Leaving {
			w.leaving = append(w.leaving, n.ServerID(), n.WitnessID())
		}
	}
	if n := m.Node(g.Witness); n != nil && !n.Leaving {
		w.Witness = n.WitnessID()
	}
	for _, n := range m.Nodes() {
		w.nodes[n.ServerID()], w.nodes[n.WitnessID()] = true, true
		w.OtherHost = w.OtherHost || n.ID != g.Witness && isWitnessCandidate(n, id)
	}
	w.Placed = w.Witness != "" || !w.OtherHost || len(w.Data)%2 != 0
	return w, true
}

// isWitnessCandidate reports whether n may be the group's witness, and has no fault. Its disk may
// be full.
func isWitnessCandidate(n *slotmap.Node, group slotmap.GroupID) bool {
	return n.MayWitness(group) && !n.HasFault()
}

// Servers lists the wanted servers.
func (w *Wanted) Servers() []string {
	if w.Witness == "" {
		return slices.Clone(w.Data)
	}
	return append(slices.Clone(w.Data), w.Witness)
}

// RemovedMember finds a data member that is being forgotten and is out of Raft's configuration
// already, the latest and the one that is committed: the map may drop it from the group.
func RemovedMember(
	m *slotmap.Map, id slotmap.GroupID, have ...replica.Configuration,
) slotmap.NodeID {
	g := m.Group(id)
	if g == nil {
		return ""
	}
	for _, member := range g.Members {
		n := m.Node(member)
		if n == nil || !n.Leaving {
			continue
		}
		ofNode := func(s replica.Server) bool {
			return slotmap.NodeOf(s.ID) == member && !slotmap.IsWitnessID(s.ID)
		}
		if !slices.ContainsFunc(have, func(c replica.Configuration) bool {
			return slices.ContainsFunc(c.Servers, ofNode)
		}) {
			return member
		}
	}
	return ""
}

// FormerMember finds a node that the map has taken out of the group, as a member or as its witness,
// and that is out of Raft's configuration too, the latest and the one that is committed: it may be
// forgotten.
//
// A node that could be the witness stays in Group.Former until the present one votes. Otherwise the
// witness might be moved back behind a cut link, again and again, and no copy would ever end. But
// a witness with a full disk has to move, and that node may be the only place for it.
func FormerMember(
	m *slotmap.Map, id slotmap.GroupID, w Wanted, have ...replica.Configuration,
) slotmap.NodeID {
	g := m.Group(id)
	if g == nil {
		return ""
	}
	awaitsVote := w.Witness != "" && !m.Node(g.Witness).DiskFull &&
		slices.ContainsFunc(have, func(c replica.Configuration) bool {
			return !slices.Contains(c.VoterIDs(), w.Witness)
		})
	for _, node := range g.Former {
		if n := m.Node(node); awaitsVote && n != nil && isWitnessCandidate(n, id) {
			continue
		}
		ofNode := func(s replica.Server) bool {
			return slotmap.NodeOf(s.ID) == node && s.ID != w.Witness && !slices.Contains(w.Data, s.ID)
		}
		if !slices.ContainsFunc(have, func(c replica.Configuration) bool {
			return slices.ContainsFunc(c.Servers, ofNode)
		}) {
			return node
		}
	}
	return ""
}
