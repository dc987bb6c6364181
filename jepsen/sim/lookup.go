package sim

import (
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/redoubtdb/redoubt/cmd/redoubt-server/node"
	"github.com/redoubtdb/redoubt/resp/server/cluster"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Level is that of the cluster as host 0 knows it.
func (c *Cluster) Level() slotmap.Level { return c.Hosts[0].Node.Map().Level }

// KeyOf is a key in a slot.
func KeyOf(slot uint16) string {
	for i := 0; ; i++ {
		if key := strconv.Itoa(i); slotmap.KeySlot([]byte(key)) == slot {
			return key
		}
	}
}

// KeysOf returns names of keys in n different slots of a range.
func KeysOf(n int, slots slotmap.Range) (keys []string) {
	taken := make(map[uint16]bool)
	for i := 0; len(keys) < n; i++ {
		key := fmt.Sprint("k", i)
		if slot := slotmap.KeySlot([]byte(key)); slots.Start <= slot && slot <= slots.End &&
			!taken[slot] {
			taken[slot] = true
			keys = append(keys, key)
		}
	}
	return keys
}

// MasterSoon waits for the master of a key; host 0 if there is none.
func (c *Cluster) MasterSoon(key string) (host int) {
	Until(20*time.Second, func() bool {
		host = c.Master(slotmap.KeySlot([]byte(key)))
		return host >= 0
	})
	return max(host, 0)
}

// NewestMap is the newest map that a living node of a cluster has, nil if none is left.
func (c *Cluster) NewestMap(cluster string, but ...int) (newest *slotmap.Map) {
	for i, h := range c.Hosts {
		if slices.Contains(but, i) || h.Node == nil || h.Node.Map().ClusterID != cluster {
			continue
		}
		if m := h.Node.Map(); newest == nil || m.Version > newest.Version {
			newest = m
		}
	}
	return newest
}

// Counts reports whether a host's member of a group has a server of a node in its configuration.
func (c *Cluster) Counts(host int, group slotmap.GroupID, id slotmap.NodeID) bool {
	for _, g := range c.Hosts[host].Node.Groups() {
		if g.ID == group && slices.ContainsFunc(g.Members, func(m cluster.MemberStatus) bool {
			return m.Node == id
		}) {
			return true
		}
	}
	return false
}

// LeadsMeta reports whether a host leads the metadata group.
func (c *Cluster) LeadsMeta(host int) bool {
	return slices.ContainsFunc(c.Hosts[host].Node.Leaderships(),
		func(l node.Leadership) bool { return l.Meta })
}

// LeadsGroup reports whether a host leads a data group.
func (c *Cluster) LeadsGroup(host int, id slotmap.GroupID) bool {
	return slices.ContainsFunc(c.Hosts[host].Node.Leaderships(),
		func(l node.Leadership) bool { return l.Group == id })
}

// HostOf finds the host of a node, -1 if there is none.
func (c *Cluster) HostOf(id slotmap.NodeID) int {
	return slices.IndexFunc(c.Hosts, func(h *Host) bool {
		return h.Node != nil && h.Node.Self() == id
	})
}

// VotingWitness returns the host of the witness that votes. The map may have moved the role back
// behind the cut, to spread the witnesses; the former one then keeps its vote (silent_witness.go).
func (c *Cluster) VotingWitness(g *slotmap.Group) int {
	master, listed := c.HostOf(g.Leader), c.HostOf(g.Witness)
	for _, h := range append([]int{listed}, c.AllBut(listed)...) {
		if !slices.Contains(g.Members, c.Node(h).Self()) && c.Votes(master, h) {
			return h
		}
	}
	return listed
}

// ByID returns two hosts in the order of their node ids, in which a leader looks at them.
func (c *Cluster) ByID(a, b int) (first, second int) {
	if c.Node(a).Self() > c.Node(b).Self() {
		return b, a
	}
	return a, b
}

// MasterOf is the host that leads a group by its own map.
func (c *Cluster) MasterOf(id slotmap.GroupID) int {
	return slices.IndexFunc(c.Hosts, func(h *Host) bool {
		return h.Node != nil && h.Node.Map().Group(id).Leader == h.Node.Self()
	})
}

// MetaLeader is the host that host 0 takes for the metadata leader.
func MetaLeader(c *Cluster) int {
	leader := c.Node(0).MetaLeader()
	return slices.IndexFunc(c.Hosts, func(h *Host) bool { return h.Node.Self() == leader })
}

// GroupOf is the group of a host by its own map.
func GroupOf(c *Cluster, host int) slotmap.GroupID {
	return c.Node(host).Map().GroupOf(c.Node(host).Self()).ID
}

// FirstSlot is the lowest slot of a host's group.
func (c *Cluster) FirstSlot(host int) uint16 {
	return c.Node(host).Map().Ranges(GroupOf(c, host))[0].Start
}

// Names are the names of hosts on the network.
func (c *Cluster) Names(hosts []int) (names []string) {
	for _, h := range hosts {
		names = append(names, c.Name(h))
	}
	return names
}

// MetaVoters lists the hosts that vote in the metadata group.
func (c *Cluster) MetaVoters() (hosts []int) {
	for _, id := range c.Node(MetaLeader(c)).MetaVoters() {
		hosts = append(hosts, c.HostOf(id))
	}
	return hosts
}

// WitnessOf finds the host of a group's witness in the map of host at, -1 for none.
func (c *Cluster) WitnessOf(at int, group slotmap.GroupID) int {
	for i, h := range c.Hosts {
		if h.Node != nil && h.Node.Self() == c.Node(at).Map().Group(group).Witness {
			return i
		}
	}
	return -1
}

// Votes reports whether a host votes in the group of the master on another one.
func (c *Cluster) Votes(master, host int) bool {
	for _, g := range c.Node(master).Groups() {
		for _, m := range g.Members {
			if g.Kind == cluster.GroupData && m.Node == c.Node(host).Self() {
				return m.Voter
			}
		}
	}
	return false
}

// VotesWithKeys is Votes, but a witness's vote does not count.
func (c *Cluster) VotesWithKeys(master, host int) bool {
	return slices.ContainsFunc(c.Node(master).Groups(), func(g cluster.GroupStatus) bool {
		return g.ID == GroupOf(c, master) &&
			slices.ContainsFunc(g.Members, func(m cluster.MemberStatus) bool {
				return m.Node == c.Node(host).Self() && m.Voter && !m.Witness
			})
	})
}

// ID is the id of a host's node, also while that is down; "" if its config file is gone.
func (c *Cluster) ID(host int) slotmap.NodeID {
	if n := c.Hosts[host].Node; n != nil {
		return n.Self()
	}
	var file struct{ Node slotmap.NodeID }
	if b, err := c.Hosts[host].Disk.Copy().LoadConfig(); err == nil {
		_ = json.Unmarshal(b, &file)
	}
	return file.Node
}

// Running lists the hosts whose nodes are up.
func (c *Cluster) Running() []int {
	return slices.DeleteFunc(c.AllBut(), func(h int) bool { return c.Hosts[h].Node == nil })
}

// OnlyOn lists the data groups whose leader has committed, and so may have acknowledged, an entry
// that is on no disk but those of some hosts.
func (c *Cluster) OnlyOn(hosts ...int) (groups []slotmap.GroupID) {
	for _, i := range c.Running() {
		for _, l := range c.Node(i).Leaderships() {
			last, ok := c.Node(i).Applied(l)
			if !ok {
				continue
			}
			for _, g := range c.Node(i).Groups() {
				if g.ID == l.Group {
					last.Index = max(last.Index, g.CommitIndex) // a replica may have applied it
				}
			}
			term, _ := c.Hosts[i].Disk.Holds(last.Store, last.Index)
			if !slices.ContainsFunc(c.AllBut(hosts...), func(h int) bool {
				return c.Hosts[h].holds(l.Store(false), last.Index, term) ||
					c.Hosts[h].holds(l.Store(true), last.Index, term)
			}) {
				groups = append(groups, l.Group)
			}
		}
	}
	return groups
}

// holds reports whether a store has an entry in its log, or in a snapshot.
func (h *Host) holds(store string, index, term uint64) bool {
	own, ok := h.Disk.Holds(store, index)
	return ok && (own == 0 || term == 0 || own == term)
}
