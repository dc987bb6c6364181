package slotmap

import (
	"fmt"
	"slices"
	"strings"
)

// Map is the whole cluster as the metadata group knows it. It is immutable: Apply makes a new one,
// which shares what did not change. Pointers and slices it returns are shared too and must not be
// modified.
type Map struct {
	ClusterID string
	Version   uint64 // number of changes
	Epoch     uint64 // Redis' currentEpoch
	Fence     uint64 // the last epoch of a slot or a hand-over; the next one is higher
	Level     Level  // what may be written to logs; see Allows

	libraries       []Library            // sorted by name
	functions       map[string]*Function // of libraries, by their names in lower case
	longestFunction int                  // the bytes of the longest of those names

	nodes  []*Node  // sorted by id
	groups []*Group // sorted by id
	pages  [pageCount]*page
	index  *slotIndex

	migrations []*Migration // in the order in which they began
	rebuilds   []Rebuild    // of the metadata group, in order
	removed    []string     // server ids of the last maxRemoved nodes that were removed, in order
	succeeded  []string     // ids of the clusters that recoveries have ended, in order

	users   []*User // sorted by name
	usersAt uint64  // version in which they changed last; 0: never

	sentinelMaster NodeID  // see sentinel.go; "": none
	pauses         []Pause // of expiry, sorted by name
}

// NewMap makes the map of a cluster of one node and its group, with no slots.
func NewMap(clusterID string, n Node, g Group) *Map {
	n.Group = g.ID
	g.Members = []NodeID{n.ID}
	if g.Leader == "" {
		g.Leader = n.ID
	}
	m := &Map{ClusterID: clusterID, Version: 1, Epoch: g.Epoch, Level: BaseLevel,
		nodes: []*Node{&n}, groups: []*Group{&g}}
	n.Access = m.AllowedAccess(n.Access)
	m.index = m.makeIndex()
	return m
}

// Node returns a node, or nil.
func (m *Map) Node(id NodeID) *Node {
	if i, ok := findNode(m.nodes, id); ok {
		return m.nodes[i]
	}
	return nil
}

// Nodes returns all nodes sorted by id.
func (m *Map) Nodes() []*Node { return m.nodes }

// Group returns a group, or nil.
func (m *Map) Group(id GroupID) *Group {
	if i, ok := findGroup(m.groups, id); ok {
		return m.groups[i]
	}
	return nil
}

// Groups returns all groups sorted by id.
func (m *Map) Groups() []*Group { return m.groups }

// GroupOf returns the group of a node, or nil.
func (m *Map) GroupOf(id NodeID) *Group {
	if n := m.Node(id); n != nil {
		return m.Group(n.Group)
	}
	return nil
}

// ByServerID returns the node that has this Raft server id now, as a witness or otherwise, or nil
// if it is unknown or has another incarnation.
func (m *Map) ByServerID(serverID string) *Node {
	id, incarnation, _ := SplitServerID(serverID)
	if n := m.Node(id); n != nil && n.Incarnation == incarnation {
		return n
	}
	return nil
}

// NameOf returns what to call a server in a message: its node, and the address if that is known.
func (m *Map) NameOf(serverID string) string {
	id, _, _ := SplitServerID(serverID)
	switch n := m.Node(id); {
	case n == nil:
		return fmt.Sprintf("node %s", id)
	case m.ByServerID(serverID) == nil:
		return fmt.Sprintf("the lost data of node %s (%s)", id, n.ClientAddr())
	default:
		return fmt.Sprintf("node %s (%s)", id, n.ClientAddr())
	}
}

// Owner returns the group that a slot is assigned to, or "".
func (m *Map) Owner(slot uint16) GroupID { return m.slot(slot).owner }

// SlotEpoch returns the epoch of the slot's assignment. It grows when the owner changes or a
// hand-over is cancelled. It decreases only when a group claims a seized slot, to the epoch of that
// claim (legacy.go).
func (m *Map) SlotEpoch(slot uint16) uint64 { return m.slot(slot).epoch }

// OwnedSince returns the epoch with which the slot's owner got it, or with which its last owner
// lost it. Keys that a group has in the slot from before that step are outdated, and must be
// deleted.
func (m *Map) OwnedSince(slot uint16) uint64 { return m.slot(slot).since }

// Handoff reports whether a slot's owner must release it, and which group gets it then; "" means
// that it becomes unassigned.
func (m *Map) Handoff(slot uint16) (to GroupID, active bool) {
	s := m.slot(slot)
	return s.to, s.handoff != 0
}

// HandoffEpoch returns the epoch of the slot's hand-over, 0 if there is none.
func (m *Map) HandoffEpoch(slot uint16) uint64 { return m.slot(slot).handoff }

// Handoffs returns all hand-overs under way, by slot.
func (m *Map) Handoffs() []Handoff { return m.index.handoffs }

// Ranges returns the slots of a group.
func (m *Map) Ranges(g GroupID) []Range { return m.index.ranges[g] }

// Count returns the number of slots of a group.
func (m *Map) Count(g GroupID) int { return m.index.counts[g] }

// Anchor returns the first group that owns slots, or "". Its leader runs the batches across groups.
func (m *Map) Anchor() GroupID {
	for _, g := range m.groups {
		if m.Count(g.ID) > 0 {
			return g.ID
		}
	}
	return ""
}

// IsEnding reports whether a group owns no slots and all its members are being forgotten. Such a
// group cannot be given slots, so its members are removed without waiting for its leader.
func (m *Map) IsEnding(g *Group) bool { return m.Count(g.ID) == 0 && m.Staying(g.ID, "") == 0 }

// IsFormer reports whether some group lists a node as a former member or witness.
func (m *Map) IsFormer(id NodeID) bool {
	return slices.ContainsFunc(m.groups, func(g *Group) bool { return slices.Contains(g.Former, id) })
}

// Staying counts a group's members that are not leaving, except the node named by without.
func (m *Map) Staying(id GroupID, without NodeID) (n int) {
	for _, member := range m.Group(id).Members {
		if member != without && !m.Node(member).Leaving {
			n++
		}
	}
	return n
}

// OthersFailed reports whether a group has staying members other than id, and all of them have
// failed.
func (m *Map) OthersFailed(g *Group, id NodeID) bool {
	failed := 0
	for _, member := range g.Members {
		switch other := m.Node(member); {
		case member == id || other.Leaving:
		case other.Failed:
			failed++
		default:
			return false
		}
	}
	return failed > 0
}

// Assigned returns the number of slots that have an owner.
func (m *Map) Assigned() int { return m.index.assigned }

// State is cluster_state of CLUSTER INFO.
type State string

// The two states of a cluster.
const (
	StateOK   State = "ok"
	StateFail State = "fail"
)

// State is ok if every slot has an owner. Nodes marked as failed do not change that: the mark only
// says that the metadata leader does not hear them, and their groups may serve all the same.
func (m *Map) State() State {
	if m.index.assigned != SlotCount {
		return StateFail
	}
	return StateOK
}

func findNode(nodes []*Node, id NodeID) (int, bool) {
	return slices.BinarySearchFunc(nodes, id, func(n *Node, id NodeID) int {
		return strings.Compare(string(n.ID), string(id))
	})
}

func findGroup(groups []*Group, id GroupID) (int, bool) {
	return slices.BinarySearchFunc(groups, id, func(g *Group, id GroupID) int {
		return strings.Compare(string(g.ID), string(id))
	})
}
