package topology

import (
	"context"
	"slices"
	"time"

	"github.com/redoubtdb/redoubt/metaraft/process"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

// How clients are kept from following the map into another cluster.
//
// The map keeps a node's address until that node commits a new one. Meanwhile the address may go to
// a node of another cluster, as those of pods do: the first node is displaced. A client that was
// sent there would read and write the other cluster's keys.
//
// So each node asks who answers at the addresses that it may give to clients, unless the metadata
// leader vouches for them. The frontend hides those of displaced nodes. Nothing is committed or
// saved: when many nodes have moved, the metadata group may have no majority.
//
// Anybody may listen at such an address, so the question is a handshake with the cluster's key, and
// never with the password. A node with another key refuses it, and tells only if it is harmless.

// Displaced implements server.Topology.
func (t *Topology) Displaced(n *slotmap.Node) bool {
	foreign := t.foreignAddrs.Load()
	if foreign == nil || len(*foreign) == 0 { // as for nearly every MOVED; BusAddr allocates
		return false
	}
	return slices.Contains(*foreign, n.BusAddr()) && t.doubtsAddress(n)
}

// doubtsAddress reports whether nothing shows that a node is at its address in the map.
func (t *Topology) doubtsAddress(n *slotmap.Node) bool {
	return n.ID != t.Self() && (n.Failed || t.MetaLeader() == "")
}

// DisplacedLoop keeps Displaced up to date, until the node stops.
func (v *Addresses) DisplacedLoop() {
	var rounds process.Rounds
	for process.Sleep(v.Ctx, replica.UntilAligned(max(v.NodeTimeout(), time.Second))) {
		if v.topology.MetaLeader() != "" {
			rounds.Reset()
		}
		v.topology.foreignAddrs.Store(new(v.findForeignAddrs(&rounds)))
	}
}

// findForeignAddrs returns the bus addresses of the displaced nodes.
func (v *Addresses) findForeignAddrs(rounds *process.Rounds) (addrs []string) {
	m, due := v.topology.Map(), v.DueOrDisconnected(rounds)
	doubted := func(n *slotmap.Node) bool {
		return v.topology.doubtsAddress(n) && getsClients(m, n) && due(n)
	}
	ask := func(n *slotmap.Node) bool { return v.askIfDisplaced(n, rounds) }
	for _, n := range ProbeNodes(m, doubted, ask) {
		if !v.topology.Displaced(n) {
			v.Log.Warn("a node of another cluster has a peer's address: clients are not sent there",
				"peer", n.ID, "address", n.BusAddr())
		}
		addrs = append(addrs, n.BusAddr())
	}
	return addrs
}

// DueOrDisconnected begins a round, by server ids. A node rests only while a connection with it is
// open, and its address is the map's. So one whose process ends is asked in the next round.
func (v *Addresses) DueOrDisconnected(rounds *process.Rounds) func(*slotmap.Node) bool {
	due := rounds.Next()
	return func(n *slotmap.Node) bool {
		id := n.ServerID()
		return due(id) || v.Newest(n) != n || !v.Bus.IsConnected(id)
	}
}

// ProbeNodes runs probe for the chosen nodes, all at once, and returns those for which it is true.
func ProbeNodes(m *slotmap.Map, chosen, probe func(*slotmap.Node) bool) (found []*slotmap.Node) {
	var nodes []*slotmap.Node
	for _, n := range m.Nodes() {
		if chosen(n) {
			nodes = append(nodes, n)
		}
	}
	hits, _ := process.AskAll(nodes, func(n *slotmap.Node) (bool, error) { return probe(n), nil })
	for i, n := range nodes {
		if hits[i] {
			found = append(found, n)
		}
	}
	return found
}

// getsClients reports whether CLUSTER SLOTS names a node.
func getsClients(m *slotmap.Map, n *slotmap.Node) bool {
	return m.Count(n.Group) > 0 && (!n.Failed || m.Group(n.Group).Master() == n.ID)
}

// askIfDisplaced asks whether a node of another cluster is at a node's address.
func (v *Addresses) askIfDisplaced(n *slotmap.Node, rounds *process.Rounds) bool {
	ctx, cancel := context.WithTimeout(v.Ctx, v.ContactTimeout())
	defer cancel()
	foreign, err := v.Bus.IsForeign(ctx, n.BusAddr(), n.ServerID())
	rounds.Note(n.ServerID(), err == nil && !foreign)
	if err != nil { // the other cluster's node may only be slow, or restarting
		return v.topology.Displaced(n)
	}
	return foreign
}

// IsHarmless is this node's answer to askIfDisplaced of another cluster. A node that is still
// joining that cluster lacks its key, but has the data that its map says. A cluster without slots
// serves no keys, and is left in sight: some clients do not start if they cannot connect to every
// master.
func (v *Addresses) IsHarmless(cluster, serverID string) bool {
	me := v.identity.Record()
	joining := me.ServerID() == serverID && me.JoinCluster == cluster
	return joining || v.topology.Map().Assigned() == 0
}

// AcceptsClients implements server.Topology; metaraft/agent/marked_masters.go tells the story.
func (t *Topology) AcceptsClients(n *slotmap.Node) bool {
	accepting := t.accepting.Load()
	return accepting != nil && slices.Contains(*accepting, n.ID)
}

// MarkedMastersLoop keeps AcceptsClients up to date, until the node stops.
func (v *Addresses) MarkedMastersLoop() {
	for process.Sleep(v.Ctx, replica.UntilAligned(time.Second)) {
		m := v.topology.Map()
		marked := func(n *slotmap.Node) bool { return n.Failed && getsClients(m, n) }
		var accepting []slotmap.NodeID
		for _, n := range ProbeNodes(m, marked, v.ReachesClientPort) {
			accepting = append(accepting, n.ID)
		}
		v.topology.accepting.Store(&accepting)
	}
}

// ReachesClientPort reports whether a node's client port accepts a connection within a second.
func (v *Addresses) ReachesClientPort(n *slotmap.Node) bool {
	ctx, cancel := context.WithTimeout(v.Ctx, time.Second)
	defer cancel()
	c, err := v.Deps.Bus.Dial(ctx, n.ClientAddr())
	if err == nil {
		_ = c.Close()
	}
	return err == nil
}
