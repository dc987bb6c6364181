package sim

import (
	"slices"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/resp/client"
	"github.com/redoubtdb/redoubt/slotmap"
)

// takeoverLimit is how long the operator repeats a TAKEOVER that is refused.
const takeoverLimit = 15 * time.Second

// losses knows which acknowledged writes a TAKEOVER may have lost: those to the slots of its group,
// until every node that had a part in the group knows of the new generation. Before that the old
// members may be a majority again, and go on without it.
type losses struct {
	mu  sync.Mutex // guards all
	all []*loss
}

type loss struct {
	group      slotmap.GroupID
	generation uint64 // that has lost its majority
	slots      []slotmap.Range
	unaware    []int     // hosts that may not know of the next one
	until      time.Time // zero: it goes on
}

func (l *losses) add(one *loss) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.all = append(l.all, one)
}

// isOver reports whether everybody knows that a group has been taken over. Its operator must stop
// then, even if no answer has said so: one more TAKEOVER, when others are down, would lose more.
func (l *losses) isOver(one *loss) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return !one.until.IsZero()
}

// cover reports whether a write to a key at that time, or before, may be lost.
func (l *losses) cover(key string, at time.Time) bool {
	return l.coverSlot(slotmap.KeySlot([]byte(key)), at)
}

func (l *losses) coverSlot(slot uint16, at time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.ContainsFunc(l.all, func(one *loss) bool {
		return slotmap.Contains(one.slots, slot) && (one.until.IsZero() || !at.After(one.until))
	})
}

// slotsOf lists the slots that a group has by the map of any host, and those that it may get before
// it dies. The host that is to take it over may have been cut off since it got some.
func (c *Cluster) slotsOf(id slotmap.GroupID) (slots []slotmap.Range) {
	for _, h := range c.hosts {
		if h.node == nil {
			continue
		}
		m := h.node.Map()
		slots = append(slots, m.Ranges(id)...)
		for _, moving := range m.Migrations() {
			if moving.To == id && moving.Phase.Active() {
				slots = append(slots, moving.Slots...)
			}
		}
	}
	return slots
}

// look ends the losses of groups whose nodes all know of the new generation.
func (l *losses) look(c *Cluster) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, one := range l.all {
		one.unaware = slices.DeleteFunc(one.unaware, func(h int) bool {
			n := c.hosts[h].node
			if n == nil {
				return false
			}
			g := n.Map().Group(one.group)
			return g == nil || g.Generation > one.generation
		})
		if len(one.unaware) == 0 && one.until.IsZero() {
			one.until = time.Now()
		}
	}
}

// loseMajority kills everybody else who may have something of a host's group, if the metadata group
// can bear that, and lets an operator rebuild the group from that host. The lost ones come back by
// other steps.
func (n *Nemesis) loseMajority(h int) string {
	survivor := n.c.hosts[h].node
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
	one := &loss{group: g.ID, generation: g.Generation, slots: n.c.slotsOf(g.ID)}
	for i, host := range n.c.hosts {
		if host.node == nil || i == h || slices.Contains(others, host.node.Self()) {
			one.unaware = append(one.unaware, i)
		}
	}
	victims := slices.DeleteFunc(slices.Clone(one.unaware), func(i int) bool { return i == h })
	if !n.metaSurvives(h, victims) {
		return "the metadata group could not bear it"
	}
	n.c.losses.add(one)
	n.kill(victims)
	n.takeovers.Add(1)
	n.commands.Go(func() {
		defer n.takeovers.Add(-1)
		n.takeOver(h, one)
	})
	return "killed " + numbers(victims)
}

// configurationOf lists the nodes in Raft's configuration of a data group, as a host sees it.
func (n *Nemesis) configurationOf(h int, id slotmap.GroupID) (nodes []slotmap.NodeID) {
	for _, g := range n.c.hosts[h].node.Groups() {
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
	voters := n.c.hosts[h].node.MetaVoters()
	left := 0
	for i, host := range n.c.hosts {
		if host.node != nil && !slices.Contains(victims, i) &&
			slices.Contains(voters, host.node.Self()) {
			left++
		}
	}
	return 2*left > len(voters)
}

// takeOver is an operator who repeats a TAKEOVER that is refused: the lost nodes are not missed at
// once.
func (n *Nemesis) takeOver(h int, one *loss) {
	var r client.Reply
	Until(takeoverLimit, func() bool {
		if n.c.losses.isOver(one) {
			return true
		}
		r = n.c.Call(h, "CLUSTER", "FAILOVER", "TAKEOVER")
		return r.Err == nil
	})
	n.note("host %d answered CLUSTER FAILOVER TAKEOVER with %q %v", h, r.Value.String(), r.Err)
}
