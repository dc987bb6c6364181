package cluster

import (
	"slices"
	"strings"
	"time"

	"github.com/redoubtdb/redoubt/resp/server/config"
	"github.com/redoubtdb/redoubt/slotmap"
)

// view is the cluster as this node reports it: the map, plus local state that may be newer. Replies
// are pure functions of a view.
type view struct {
	*slotmap.Map
	self   slotmap.NodeID
	leader slotmap.NodeID // of self's own group as its Raft knows it; "" unknown
	// self's group has no known leader, or this node was just elected and does not serve yet
	unready   bool
	refuses   bool   // this node serves nothing, as some slot has no owner
	endpoints string // cluster-preferred-endpoint-type
	zone      string // from self's config: the map of a single node may lack it
	plainPort int    // from self's config; set only if there is a TLS port
	tlsPort   int    // of self, 0: there is none
	// from self's config: the map has it only from slotmap.LevelThird on
	clientAddress config.ClientAddress
	client        slotmap.Client // who asks
	now           time.Time
	// since a node last answered, as far as this node knows
	heard   map[slotmap.NodeID]time.Duration
	offsets map[slotmap.NodeID]uint64 // replication offsets, as far as this node knows
	open    []openSlot                // what SETSLOT has announced to self
	// nodes at whose addresses another cluster answers, or another member
	displaced []slotmap.NodeID
	accepting []slotmap.NodeID // see Topology.AcceptsClients
	unreached []slotmap.NodeID // see Health.Unreachable
}

// glance returns a partial view that suffices for roles and owners. It is cheaper than view.
func (h *Handler) glance() *view {
	cfg := &h.node.Config.Load().Cluster
	return &view{
		Map: h.node.Topology.Map(), self: h.node.Topology.Self(), leader: h.node.Group.Leader(),
		endpoints: cfg.EndpointType, now: time.Now(), client: h.caller.Client(cfg),
		clientAddress: cfg.Announce.Client,
	}
}

// view gathers what the commands show.
func (h *Handler) view() *view {
	v, cfg := h.glance(), &h.node.Config.Load().Cluster
	v.heard, v.offsets = map[slotmap.NodeID]time.Duration{}, map[slotmap.NodeID]uint64{}
	v.open, v.zone = h.open.list(v), cfg.Announce.Zone
	if all := h.node.Config.Load(); all.TLS.Port != 0 {
		v.plainPort, v.tlsPort = all.ClientPorts(cfg.Announce)
	}
	v.refuses = Incomplete(v.Map, cfg)
	v.unready = v.leader == "" || v.leader == v.self && !h.node.Group.Leading()
	for _, g := range h.node.Inspect.Groups() {
		for _, m := range g.Members {
			if m.LastContact >= 0 && g.Leader == v.self {
				v.heard[m.Node] = m.LastContact
			}
		}
	}
	for _, n := range v.Nodes() {
		if h.node.Topology.Displaced(n) || v.addressReused(n) {
			v.displaced = append(v.displaced, n.ID)
		}
		if h.node.Topology.AcceptsClients(n) {
			v.accepting = append(v.accepting, n.ID)
		}
		if h.node.Inspect.Health().Unreachable(n.ID) {
			v.unreached = append(v.unreached, n.ID)
		}
	}
	status := h.node.Data().Replication()
	v.offsets[v.self] = status.Offset
	for _, r := range status.Replicas {
		v.offsets[r.Node] = r.Offset
	}
	return v
}

// state returns cluster_state. It is fail if this node refuses all commands with keys, if no slot
// is assigned, or if its own shard has slots but no leader that serves them.
func (v *view) state() slotmap.State {
	me := v.Node(v.self)
	if v.refuses || v.Assigned() == 0 || v.unready && me != nil && v.Count(me.Group) > 0 {
		return slotmap.StateFail
	}
	return slotmap.StateOK
}

// master returns the master of a group: the local Raft leader for this node's own group, else the
// leader in the map, else the first member.
func (v *view) master(g *slotmap.Group) slotmap.NodeID {
	if me := v.Node(v.self); me != nil && me.Group == g.ID && slices.Contains(g.Members, v.leader) {
		return v.leader
	}
	if slices.Contains(g.Members, g.Leader) || len(g.Members) == 0 {
		return g.Leader
	}
	return g.Members[0]
}

// masterOf returns the master of a node's group, the node itself if it is one or has no group.
func (v *view) masterOf(n *slotmap.Node) slotmap.NodeID {
	g := v.Group(n.Group)
	if g == nil {
		return n.ID
	}
	return v.master(g)
}

// ledBefore reports whether the map has ever recorded a leader for a node's group.
func (v *view) ledBefore(n *slotmap.Node) bool {
	g := v.Group(n.Group)
	return g != nil && g.Term > 0
}

// isMaster reports whether a node is shown as a master.
func (v *view) isMaster(n *slotmap.Node) bool { return v.masterOf(n) == n.ID }

// port is the port of a node that the client is told.
func (v *view) port(n *slotmap.Node) int {
	plain, tls := v.ports(n)
	if v.client.TLS && tls != 0 || plain == 0 {
		return v.unlessDisplaced(n, tls)
	}
	return v.unlessDisplaced(n, plain)
}

func (v *view) isDisplaced(n *slotmap.Node) bool { return slices.Contains(v.displaced, n.ID) }

// addressReused reports whether n has failed, and a running member has its address or hostname.
// Clients know nodes by their addresses, and would take that member for failed, or for a replica.
// A master with slots is exempt: some clients do not start if they cannot connect to every master.
func (v *view) addressReused(n *slotmap.Node) bool {
	if !n.Failed || n.ID == v.self || v.isMaster(n) && v.Count(n.Group) > 0 {
		return false
	}
	host, port := n.AddrFor(v.client, slotmap.ClusterPort)
	return slices.ContainsFunc(v.Nodes(), func(o *slotmap.Node) bool {
		otherHost, otherPort := o.AddrFor(v.client, slotmap.ClusterPort)
		sameHost := otherHost == host || n.Hostname != "" && o.Hostname == n.Hostname
		return !o.Failed && sameHost && otherPort == port
	})
}

// unlessDisplaced returns a port of a node, or 0 if it would lead to another node. Redis also
// empties the host, which some clients cannot parse. go-redis replaces 0 with the port that it has
// asked, so SLOTS and SHARDS hide the endpoint too, and SHARDS shows the node as failed.
func (v *view) unlessDisplaced(n *slotmap.Node, port int) int {
	if v.isDisplaced(n) {
		return 0
	}
	return port
}

// current returns a node of the map; for self, a copy with the ports and the client address of its
// configuration, which the map may lack.
func (v *view) current(n *slotmap.Node) *slotmap.Node {
	if n.ID != v.self {
		return n
	}
	me, a := *n, v.clientAddress
	me.Access = slotmap.Access{IPv4: a.IPv4, IPv6: a.IPv6, Port: a.Port, TLSPort: a.TLSPort}
	if v.tlsPort != 0 {
		me.PlainPort, me.TLSPort = v.plainPort, v.tlsPort
	}
	return &me
}

// ip is the address of a node that the client is told.
func (v *view) ip(n *slotmap.Node) string {
	ip, _ := v.current(n).AddrFor(v.client, slotmap.ClusterPort)
	return ip
}

// endpoint is Endpoint for the client.
func (v *view) endpoint(n *slotmap.Node) string { return Endpoint(n, v.ip(n), v.endpoints) }

// ports returns the plain and TLS ports of a node that the client is told, 0 for none. If the map
// has neither, the node's ClientPort counts as the plain port.
func (v *view) ports(n *slotmap.Node) (plain, tls int) {
	n, client := v.current(n), v.client
	if n.PlainPort != 0 || n.TLSPort == 0 {
		client.TLS = false
		_, plain = n.AddrFor(client, slotmap.ClusterPort)
	}
	if n.TLSPort != 0 {
		client.TLS = true
		_, tls = n.AddrFor(client, slotmap.ClusterPort)
	}
	return plain, tls
}

// visible reports whether a node is shown at all. One that is being forgotten is not, as if FORGET
// were over at once, unless slots are still served by it.
func (v *view) visible(n *slotmap.Node) bool {
	switch {
	case n.ID == v.self:
		return true
	case n.Group == "":
		return false
	}
	return !n.Leaving || v.isMaster(n) && v.Count(n.Group) > 0
}

// nodes returns the nodes that are shown, by id.
func (v *view) nodes() []*slotmap.Node {
	return slices.DeleteFunc(slices.Clone(v.Nodes()),
		func(n *slotmap.Node) bool { return !v.visible(n) })
}

// find returns a node that is shown, or nil.
func (v *view) find(id slotmap.NodeID) *slotmap.Node {
	if n := v.Node(id); n != nil && v.visible(n) {
		return n
	}
	return nil
}

// members returns the shown nodes of a group, its master first.
func (v *view) members(g *slotmap.Group) []*slotmap.Node {
	var out []*slotmap.Node
	for _, id := range g.Members {
		if n := v.find(id); n != nil {
			out = append(out, n)
		}
	}
	master := v.master(g)
	slices.SortStableFunc(out, func(a, b *slotmap.Node) int {
		switch master {
		case a.ID:
			return -1
		case b.ID:
			return 1
		}
		return strings.Compare(string(a.ID), string(b.ID))
	})
	return out
}

// epoch is the config epoch that is shown for a node: its master's.
func (v *view) epoch(n *slotmap.Node) uint64 {
	if g := v.Group(n.Group); g != nil {
		return g.Epoch
	}
	return 0
}

// Incomplete reports whether this node serves nothing because some slot has no owner, as
// cluster-require-full-coverage wants it. It is the only question about other groups that a command
// with keys has to pass, and cluster_state of CLUSTER INFO asks the same: see
// docs/adr/0031-full-coverage.md.
func Incomplete(m *slotmap.Map, cfg *config.Cluster) bool {
	return cfg.RequireFullCoverage && m.State() != slotmap.StateOK
}

// unknownHost is the endpoint of a node to which clients cannot connect.
const unknownHost = "?"

// Endpoint is the host of a node that a client is told, for which the node has the address ip.
// Empty means: the one the client is connected to.
func Endpoint(n *slotmap.Node, ip, endpointType string) string {
	switch endpointType {
	case endpointHostname:
		if n.Hostname == "" {
			return unknownHost
		}
		return n.Hostname
	case endpointUnknown:
		return ""
	}
	return ip
}
