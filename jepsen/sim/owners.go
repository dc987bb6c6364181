package sim

import (
	"fmt"
	"slices"
	"time"

	"github.com/redoubtdb/redoubt/cmd/redoubt-server/node"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Owners looks for two that claim the same thing: a slot, served by right of a lease, or
// the leadership of a group in the same term.
type Owners struct {
	Slots   []uint16 // one of each group, and the one that moves
	Leaders map[node.Leadership]string
	Wrong   []string
}

// Look samples all nodes.
func (o *Owners) Look(c *Cluster) {
	for i, h := range c.Hosts {
		if h.Node == nil {
			continue
		}
		for _, l := range h.Node.Leaderships() {
			o.leader(c.Name(i), l)
		}
	}
	for _, slot := range o.Slots {
		// otherwise the old master may not know yet that it is replaced
		if !c.Losses.coverSlot(slot, time.Now()) {
			o.Slot(c, slot)
		}
	}
}

// leader notes who leads. Each cluster that a spare host founds has its own groups.
func (o *Owners) leader(name string, l node.Leadership) {
	if known, ok := o.Leaders[l]; ok && known != name {
		o.complain("both %s and %s led %+v", known, name, l)
	}
	o.Leaders[l] = name
}

// Slot looks for two holders. What is seen of one node and then of another is not seen at
// the same moment: the first must still hold when the second was seen to.
func (o *Owners) Slot(c *Cluster, slot uint16) {
	first, firstTerm := -1, uint64(0)
	for i, h := range c.Hosts {
		term, ok := holds(h.Node, slot)
		if !ok || h.Spare && len(h.Node.Map().Nodes()) == 1 { // a cluster by itself
			continue
		}
		if h.Lost.Load() { // a lost node that runs is outside the promises
			continue
		}
		if first >= 0 && !related(c.Hosts[first].Node.Map(), h.Node.Map()) {
			continue // two spares have met, and are a cluster by themselves
		}
		if first >= 0 {
			if again, still := holds(c.Hosts[first].Node, slot); still && again == firstTerm {
				o.complain("hosts %d and %d both served slot %d under a lease, in terms %d and %d",
					first, i, slot, firstTerm, term)
			}
		}
		first, firstTerm = i, term
	}
}

// related reports whether two maps are of one cluster, or of a cluster and its successor.
func related(a, b *slotmap.Map) bool {
	return a.ClusterID == b.ClusterID ||
		slices.ContainsFunc(a.Groups(), func(g *slotmap.Group) bool { return b.Group(g.ID) != nil })
}

// holds reports whether a node would answer a read of the slot without asking anybody.
func holds(n *node.Node, slot uint16) (term uint64, ok bool) {
	if n == nil {
		return 0, false
	}
	return n.HoldsLease(slot)
}

// maxComplaints bounds how often the same sort of thing is told.
const maxComplaints = 20

func (o *Owners) complain(format string, a ...any) {
	if len(o.Wrong) < maxComplaints {
		o.Wrong = append(o.Wrong, fmt.Sprintf(format, a...))
	}
}
