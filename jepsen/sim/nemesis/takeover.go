package nemesis

import (
	"slices"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/resp/client"
	"github.com/redoubtdb/redoubt/slotmap"
)

// takeoverLimit is how long the operator repeats a TAKEOVER that is refused.
const takeoverLimit = 15 * time.Second

// slotsOf lists the slots that a group has by the map of any host, and those that it may get before
// it dies. The host that is to take it over may have been cut off since it got some.
func slotsOf(c *sim.Cluster, id slotmap.GroupID) (slots []slotmap.Range) {
	for _, h := range c.Hosts {
		if h.Node == nil {
			continue
		}
		m := h.Node.Map()
		slots = append(slots, m.Ranges(id)...)
		for _, moving := range m.Migrations() {
			if moving.To == id && moving.Phase.Active() {
				slots = append(slots, moving.Slots...)
			}
		}
	}
	return slots
}

// loseMajority kills everybody else who may have something of a host's group, if the metadata group
// can bear that, and lets an operator rebuild the group from that host. The lost ones come back by
// other steps.
func (n *Nemesis) loseMajority(h int) string {
	survivor := n.c.Hosts[h].Node
	if survivor == nil {
		return "it is down"
	}
	m := survivor.Map()
	g := m.GroupOf(survivor.Self())
	if g == nil || m.Count(g.ID) == 0 || len(g.Members) < 2 {
		return "its group has no slots, or no other member"
	}
	others := slices.Concat(g.Members, g.Former, []slotmap.NodeID{g.Witness},
		n.configurationOf(h, g.ID))
	one := &sim.Loss{Group: g.ID, Generation: g.Generation, Slots: slotsOf(n.c, g.ID)}
	for i, host := range n.c.Hosts {
		if host.Node == nil || i == h || slices.Contains(others, host.Node.Self()) {
			one.Unaware = append(one.Unaware, i)
		}
	}
	victims := slices.DeleteFunc(slices.Clone(one.Unaware), func(i int) bool { return i == h })
	if !n.metaSurvives(h, victims) {
		return "the metadata group could not bear it"
	}
	n.c.Losses.Add(one)
	n.kill(victims)
	n.takeovers.Add(1)
	n.Commands.Go(func() {
		defer n.takeovers.Add(-1)
		n.takeOver(h, one)
	})
	return "killed " + numbers(victims)
}

// configurationOf lists the nodes in Raft's configuration of a data group, as a host sees it.
func (n *Nemesis) configurationOf(h int, id slotmap.GroupID) (nodes []slotmap.NodeID) {
	for _, g := range n.c.Hosts[h].Node.Groups() {
		if g.ID == id {
			for _, member := range g.Members {
				nodes = append(nodes, member.Node)
			}
		}
	}
	return nodes
}

// metaSurvives reports whether a majority of the metadata group's voters runs on when the victims
// are killed.
func (n *Nemesis) metaSurvives(h int, victims []int) bool {
	voters := n.c.Hosts[h].Node.MetaVoters()
	left := 0
	for i, host := range n.c.Hosts {
		if host.Node != nil && !slices.Contains(victims, i) &&
			slices.Contains(voters, host.Node.Self()) {
			left++
		}
	}
	return 2*left > len(voters)
}

// TakeOver is an operator who repeats a TAKEOVER that is refused: the lost nodes are not missed at
// once.
func (n *Nemesis) takeOver(h int, one *sim.Loss) {
	var r client.Reply
	sim.Until(takeoverLimit, func() bool {
		if n.c.Losses.IsOver(one) {
			return true
		}
		r = n.c.Call(h, "CLUSTER", "FAILOVER", "TAKEOVER")
		return r.Err == nil
	})
	n.note("host %d answered CLUSTER FAILOVER TAKEOVER with %q %v", h, r.Value.String(), r.Err)
}
