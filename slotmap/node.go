package slotmap

import (
	"cmp"
	"net"
	"slices"
	"strconv"
	"strings"
)

// NodeID names a node for good: 40 lower-case hexadecimal digits.
type NodeID string

// GroupID names a group, which clients know as a shard: 40 lower-case hexadecimal digits.
type GroupID string

// Node is one process of the cluster. Nodes inside a Map are never modified.
type Node struct {
	ID          NodeID `json:"id"`
	Incarnation string `json:"incarnation"` // 16 hex digits, new after each loss of the data

	// Where the process listens, as its peers reach it.
	Host    string `json:"host"`
	Port    int    `json:"port"`
	BusPort int    `json:"bus_port"`

	// What clients (and peers, behind address translation) are told instead; empty and zero mean
	// "the same".
	AnnounceHost    string `json:"announce_host,omitempty"`
	AnnouncePort    int    `json:"announce_port,omitempty"`
	AnnounceBusPort int    `json:"announce_bus_port,omitempty"`
	Hostname        string `json:"hostname,omitempty"`

	// PlainPort and TLSPort are the ports announced to clients without and with TLS; 0 if the node
	// has no such port. Both are 0 if the node has only Port, or has not reported them.
	PlainPort int `json:"plain_port,omitempty"`
	TLSPort   int `json:"tls_port,omitempty"`

	// Access is the node's client address, and its standalone and Sentinel ports.
	Access Access `json:"access,omitzero"`

	// Zone is the node's availability zone, "" if none is configured.
	Zone string `json:"zone,omitempty"`

	// Moved grows with each change of the node's addresses: the greater number is the newer record.
	Moved uint64 `json:"moved,omitempty"`
	// MovedAtStart says that the last such change came with a start of the node, so that no client
	// was connected. It needs LevelFourth.
	MovedAtStart bool `json:"moved_at_start,omitempty"`

	Group   GroupID `json:"group,omitempty"`   // "" only between leaving its group and leaving the map
	Failed  bool    `json:"failed,omitempty"`  // the metadata leader's verdict
	Leaving bool    `json:"leaving,omitempty"` // FORGET has begun: leaves its group, then the map

	// DiskFull is the node's own report that its disk is full.
	DiskFull bool `json:"disk_full,omitempty"`
	// DiskHangs is the metadata leader's verdict that a write of the node has hung for long.
	DiskHangs bool `json:"disk_hangs,omitempty"`
}

// LastingSilence is after how many node time-outs a silent voter or witness is replaced although
// its node has not failed.
const LastingSilence = 15

// HasFault reports whether the node is marked as failed, or its disk as hanging.
func (n *Node) HasFault() bool { return n.Failed || n.DiskHangs }

// MayWitness reports whether the node's place in the cluster lets it be a group's witness: it is a
// member of another group, and stays. Its health is not considered.
func (n *Node) MayWitness(group GroupID) bool {
	return n.Group != group && n.Group != "" && !n.Leaving
}

// ServerID is the node's name in every Raft group. A node that lost its disk has another one.
func (n *Node) ServerID() string { return ServerID(n.ID, n.Incarnation) }

// ServerID joins a node id and an incarnation to the name that Raft groups use.
func ServerID(id NodeID, incarnation string) string { return string(id) + ":" + incarnation }

// witnessSuffix ends the name of a witness.
const witnessSuffix = "~w"

// WitnessID is the node's name in a group that it is a witness of. It is not ServerID: a node may
// be witness of a group first and hold its data later, or the other way round, and the two are
// different servers to Raft. What one of them has in its log says nothing about what the other one
// holds.
func (n *Node) WitnessID() string { return WitnessID(n.ID, n.Incarnation) }

// WitnessID is ServerID for a witness.
func WitnessID(id NodeID, incarnation string) string {
	return ServerID(id, incarnation) + witnessSuffix
}

// IsWitnessID reports whether a server id is that of a witness.
func IsWitnessID(serverID string) bool { return strings.HasSuffix(serverID, witnessSuffix) }

// SplitServerID is the inverse of ServerID and of WitnessID; ok is false if there is no incarnation
// in it.
func SplitServerID(serverID string) (id NodeID, incarnation string, ok bool) {
	serverID = strings.TrimSuffix(serverID, witnessSuffix)
	for i := len(serverID) - 1; i >= 0; i-- {
		if serverID[i] == ':' {
			return NodeID(serverID[:i]), serverID[i+1:], i > 0 && i < len(serverID)-1
		}
	}
	return NodeID(serverID), "", false
}

// NodeOf returns the node of a server id.
func NodeOf(serverID string) NodeID {
	id, _, _ := SplitServerID(serverID)
	return id
}

// DataID returns the server id of a server's node as a data member. That is also the node's name on
// the bus, which does not know of roles.
func DataID(serverID string) string {
	id, incarnation, _ := SplitServerID(serverID)
	return ServerID(id, incarnation)
}

// BusAddr is where peers dial the node's cluster bus.
func (n *Node) BusAddr() string {
	port := n.BusPort
	if n.AnnounceBusPort != 0 {
		port = n.AnnounceBusPort
	}
	return net.JoinHostPort(n.ClientHost(), strconv.Itoa(port))
}

// ClientHost is the host that nodes and clients are told, but see AddrFor.
func (n *Node) ClientHost() string {
	if n.AnnounceHost != "" {
		return n.AnnounceHost
	}
	return n.Host
}

// ClientPort is the port that clients are told, but see AddrFor.
func (n *Node) ClientPort() int {
	if n.AnnouncePort != 0 {
		return n.AnnouncePort
	}
	return n.Port
}

// ClientAddr returns ClientHost and ClientPort as an address to dial.
func (n *Node) ClientAddr() string {
	return net.JoinHostPort(n.ClientHost(), strconv.Itoa(n.ClientPort()))
}

// ClientPortFor returns the port announced to a client with or without TLS. It is ClientPort if the
// node has only one port.
func (n *Node) ClientPortFor(tls bool) int {
	if tls {
		return cmp.Or(n.TLSPort, n.ClientPort())
	}
	return cmp.Or(n.PlainPort, n.ClientPort())
}

// ClientBusPort is the bus port that clients are told (CLUSTER NODES shows it after the '@').
func (n *Node) ClientBusPort() int {
	if n.AnnounceBusPort != 0 {
		return n.AnnounceBusPort
	}
	return n.BusPort
}

// SameAddress reports whether two nodes are reached and announced alike.
func (n *Node) SameAddress(o *Node) bool {
	return n.Host == o.Host && n.Port == o.Port && n.BusPort == o.BusPort &&
		n.AnnounceHost == o.AnnounceHost && n.AnnouncePort == o.AnnouncePort &&
		n.AnnounceBusPort == o.AnnounceBusPort && n.Hostname == o.Hostname && n.Zone == o.Zone &&
		n.PlainPort == o.PlainPort && n.TLSPort == o.TLSPort && n.Access == o.Access
}

// Group is one Raft group of data: a master and its replicas. Groups inside a Map are never
// modified.
type Group struct {
	ID      GroupID  `json:"id"`
	Members []NodeID `json:"members"`           // data members, learners too, sorted
	Witness NodeID   `json:"witness,omitempty"` // "" if there is none
	Leader  NodeID   `json:"leader,omitempty"`  // as last reported; a data member or ""
	Term    uint64   `json:"term"`              // of that report
	Epoch   uint64   `json:"epoch"`             // the master's config epoch

	// AsksWitness is the leader's report that the group needs a witness although its members are
	// odd in number, since not all of them vote.
	AsksWitness bool `json:"asks_witness,omitempty"`

	// Former lists, sorted, the former members and witnesses whose removal from the Raft
	// configuration the group's leader has not reported yet. Until it does, the group may need
	// their votes and logs.
	Former []NodeID `json:"former,omitempty"`

	// Generation grows when a recovery founds the group's successor: what is left of an older
	// generation must not act any more. Origin is the member that it began with, "" once that has left
	// the group. Seed is the id of that recovery, "" if a TAKEOVER of release 0.2.0 began it.
	Generation uint64 `json:"generation,omitempty"`
	Origin     NodeID `json:"origin,omitempty"`
	Seed       string `json:"seed,omitempty"`

	// Recovery is the plan for which the group is sealed, nil if there is none.
	Recovery *Recovery `json:"recovery,omitempty"`

	// OlderWitnesses lists, sorted, the nodes that may have been witnesses of older generations, until
	// this one has a leader. Their logs may have writes that the origin lacks. They may have left the
	// map since. Only a TAKEOVER of release 0.2.0 fills it.
	OlderWitnesses []NodeID `json:"older_witnesses,omitempty"`

	// Skipped are the entries of the group's log, by index, that no member may apply. Only
	// release 0.2.0 adds to them.
	Skipped []LogEntry `json:"skipped,omitempty"`
}

// MayNeed reports whether the group may need the vote or the log of a node besides its members: of
// its witness, a former member or witness, or one of OlderWitnesses.
func (g *Group) MayNeed(id NodeID) bool {
	return g.Witness == id || slices.Contains(g.Former, id) || slices.Contains(g.OlderWitnesses, id)
}

// Lists reports whether a node is a member of the group or its witness, or a former one.
func (g *Group) Lists(id NodeID) bool {
	return slices.Contains(g.Members, id) || g.Witness == id || slices.Contains(g.Former, id)
}

// LogEntry names an entry of a group's log.
type LogEntry struct {
	Index uint64 `json:"index"`
	Term  uint64 `json:"term"`
}

// Master returns the node that is shown as the group's master; "" if it has none, or g is nil.
func (g *Group) Master() NodeID {
	if g == nil {
		return ""
	}
	return g.Leader
}
