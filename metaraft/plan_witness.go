package metaraft

import (
	"cmp"
	"slices"

	"github.com/redoubtdb/redoubt/slotmap"
)

// planWitnesses gives every group with an even number of members a witness on a node of another
// group, and takes it from the others. A witness whose node has failed or has a full disk moves, if
// there is a better place. So does one that shares a zone or a host with a member, when the map is
// calm.
func (p *planner) planWitnesses() {
	load := witnessLoad(p.Map)
	for _, g := range p.Map.Groups() {
		want := p.witness(g, load)
		if want == g.Witness {
			continue
		}
		if g.Witness != "" {
			load[g.Witness]--
		}
		if want != "" {
			load[want]++
		}
		p.change(slotmap.SetWitness(g.ID, want))
	}
}

// witnessLoad counts the witnesses of each node.
func witnessLoad(m *slotmap.Map) map[slotmap.NodeID]int {
	load := map[slotmap.NodeID]int{}
	for _, g := range m.Groups() {
		if g.Witness != "" {
			load[g.Witness]++
		}
	}
	return load
}

// OtherWitness returns the best node for a group's witness but the one that it is on; "" if there
// is no other.
func OtherWitness(m *slotmap.Map, g *slotmap.Group) slotmap.NodeID {
	p := planner{View: View{Map: m}}
	return p.witnessHost(g, witnessLoad(m), g.Witness)
}

// WitnessWillMove reports whether a group's witness is about to go to a safer node.
func WitnessWillMove(m *slotmap.Map, g *slotmap.Group) bool {
	p := planner{View: View{Map: m}}
	return p.saferHost(g, nil) != ""
}

// saferHost returns a node with lower risks than a group's witness has; "" if there is none, or the
// group has a failed member or one that has yet to go. While a machine is restarted a witness may
// have to stand beside a member, where one failure takes two votes. The log that a witness keeps
// for a failed member may be what has filled its disk, and would fill the next one.
//
// A witness with a full disk does not wait for those that have yet to go: they may be waiting for
// its vote. It does not move to one of them, which would have two votes.
func (p *planner) saferHost(g *slotmap.Group, load map[slotmap.NodeID]int) slotmap.NodeID {
	present := p.Map.Node(g.Witness)
	failed := func(id slotmap.NodeID) bool { return !p.alive(p.Map.Node(id)) }
	if present == nil || len(g.Former) > 0 && !present.DiskFull ||
		slices.ContainsFunc(g.Members, failed) {
		return ""
	}
	now := p.risks(present, g)
	if slices.Max(now) == 0 {
		return ""
	}
	best := p.Map.Node(p.witnessHost(g, load, g.Witness))
	if best == nil || slices.Contains(g.Former, best.ID) ||
		slices.Compare(p.risks(best, g), now) >= 0 {
		return ""
	}
	return best.ID
}

// witness returns where a group's witness should be; "" nowhere. Members that are leaving count
// until they have left: a dead one may not be the only other voter when the witness goes. If those
// that stay will be even in number, the witness comes before the others go, so that the group can
// always lose one.
func (p *planner) witness(g *slotmap.Group, load map[slotmap.NodeID]int) slotmap.NodeID {
	if staying := p.staying(g); len(g.Members)%2 != 0 && (staying == 0 || staying%2 != 0) {
		return ""
	}
	present := p.Map.Node(g.Witness)
	if present != nil && !present.Leaving && p.alive(present) {
		if p.Calm || present.DiskFull {
			return cmp.Or(p.saferHost(g, load), g.Witness)
		}
		return g.Witness
	}
	if best := p.witnessHost(g, load, ""); best != "" {
		return best
	}
	if present != nil && !present.Leaving {
		return g.Witness
	}
	return ""
}

// staying counts the members that are not leaving.
func (p *planner) staying(g *slotmap.Group) (count int) {
	for _, id := range g.Members {
		if n := p.Map.Node(id); n != nil && !n.Leaving {
			count++
		}
	}
	return count
}

// witnessHost returns the best living node of another group, but not the given one: with the lowest
// risks, not one that has just left the group, with the fewest witnesses, with the lowest id. Who
// has just left has a vote there still, and the group could not lose a node with two.
func (p *planner) witnessHost(
	g *slotmap.Group, load map[slotmap.NodeID]int, but slotmap.NodeID,
) slotmap.NodeID {
	var best *slotmap.Node
	var bestCost []int
	for _, n := range p.Map.Nodes() {
		if n.Group == g.ID || n.Group == "" || n.ID == but || n.Leaving || !p.alive(n) {
			continue
		}
		former := 0
		if slices.Contains(g.Former, n.ID) {
			former = 1
		}
		cost := append(p.risks(n, g), former, load[n.ID])
		if best == nil || slices.Compare(cost, bestCost) < 0 {
			best, bestCost = n, cost
		}
	}
	if best == nil {
		return ""
	}
	return best.ID
}

// risks counts what speaks against a node as a group's witness, the gravest first. With a full disk
// it is of no help whichever member fails. Then come the members that may fail together with it:
// those in its zone, those that announce its address, and those that have its own. What is
// announced tells more: containers have addresses of their own, the same on each machine, and
// announce their machine's.
func (p *planner) risks(n *slotmap.Node, g *slotmap.Group) []int {
	var full, zone, announced, own int
	if n.DiskFull {
		full = 1
	}
	for _, id := range g.Members {
		member := p.Map.Node(id)
		if n.Zone != "" && member.Zone == n.Zone {
			zone++
		}
		if member.ClientHost() == n.ClientHost() {
			announced++
		}
		if member.Host == n.Host {
			own++
		}
	}
	return []int{full, zone, announced, own}
}
