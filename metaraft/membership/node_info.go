package membership

import (
	"context"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"

	"github.com/redoubtdb/redoubt/metaraft/identity"
	"github.com/redoubtdb/redoubt/metaraft/process"
	"github.com/redoubtdb/redoubt/metaraft/topology"
	"github.com/redoubtdb/redoubt/resp/server"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/slotmap"
)

// How a node describes itself to others, also to those that are not in its cluster.

const (
	// maxPeersTold bounds the addresses in a nodeInfo, and maxNamesTold those by name.
	maxPeersTold = 16
	maxNamesTold = 4
	// maxNodeInfoBytes bounds a nodeInfo before it is decoded: a non-member may have sent it.
	maxNodeInfoBytes = 128 << 10
)

// nodeInfo is a node's description of itself, which non-members may ask for too.
type nodeInfo struct {
	Cluster        string         `json:"cluster"`
	Node           slotmap.NodeID `json:"node"`
	Known          int            `json:"known"`             // nodes in its cluster, itself included
	Peers          []string       `json:"peers,omitempty"`   // bus addresses of some of the others
	Names          []string       `json:"names,omitempty"`   // some bus addresses by hostname
	Listed         bool           `json:"listed,omitempty"`  // its map lists the caller
	ListedAt       string         `json:"at,omitempty"`      // with this bus address
	EndedClusters  []string       `json:"left,omitempty"`    // clusters that ended when it left them
	FormerIDs      []string       `json:"was,omitempty"`     // server ids from before it was reset
	AbandonedJoins []string       `json:"gaveup,omitempty"`  // clusters that it has given up joining
	Level          slotmap.Level  `json:"level,omitempty"`   // of its cluster
	Newest         slotmap.Level  `json:"newest,omitempty"`  // highest level that its build knows
	Open           bool           `json:"open,omitempty"`    // its default user needs no password
	Trusts         bool           `json:"trusts,omitempty"`  // and may do everything: server.Open
	Run            string         `json:"run,omitempty"`     // names the process
	Stake          stake          `json:"stake,omitempty"`   // decides which of two lone nodes moves
	Joining        bool           `json:"joining,omitempty"` // another cluster may have added it
	Past           uint32         `json:"past,omitempty"`    // see pastOf
	Incarnation    string         `json:"incarnation,omitempty"`
	ListedAs       string         `json:"as,omitempty"` // the caller's incarnation in its map
}

// isCopy reports whether h describes the node id, but another process than run.
func (h *nodeInfo) isCopy(id slotmap.NodeID, run string) bool {
	return h.Node == id && h.Run != "" && h.Run != run
}

func (ms *Membership) serveNodeInfo(
	_ context.Context, from bus.Identity, _ []byte,
) ([]byte, error) {
	h, m := ms.nodeInfo(), ms.topology.Map()
	h.Incarnation = ms.identity.Record().Incarnation
	if asker := m.Node(slotmap.NodeID(from.Node)); asker != nil {
		h.Listed, h.ListedAt, h.ListedAs = true, ms.addresses.BusAddr(asker), asker.Incarnation
	}
	for _, peer := range m.Nodes() {
		if peer.ID != h.Node && !peer.Failed && len(h.Peers) < maxPeersTold {
			h.Peers = append(h.Peers, peer.BusAddr())
		}
		if peer.Hostname != "" && !peer.Failed && len(h.Names) < maxNamesTold {
			h.Names = append(h.Names, topology.NamedAddr(peer))
		}
	}
	return json.Marshal(h)
}

func (ms *Membership) nodeInfo() nodeInfo {
	m, me := ms.topology.Map(), ms.identity.Record()
	return nodeInfo{
		Cluster: m.ClusterID, Node: me.Node, Known: len(m.Nodes()),
		EndedClusters: me.EndedClusters, FormerIDs: me.FormerIDs, AbandonedJoins: me.StillAbandoned(),
		Level: m.Level, Newest: ms.Newest, Open: needNoPassword(m.Users()), Run: ms.runID,
		Stake: stakeOf(m), Joining: ms.identity.IsJoining(), Past: pastOf(me),
		Trusts: len(m.Users()) > 0 && ms.openness() == server.Open,
	}
}

// pastOf returns a checksum that changes whenever a node begins anew or gives up a join. It is 0
// for a node that has done neither.
func pastOf(r *identity.Record) uint32 {
	return crc32.ChecksumIEEE([]byte(strings.Join(slices.Concat(r.FormerIDs, r.AbandonedJoins), " ")))
}

// stake ranks what a lone node would lose by moving into another cluster. With slots it has
// clients, who need its users.
type stake int

// The stakes, from low to high. Nodes send each other these numbers.
const (
	stakeNone  stake = 1
	stakeSlots stake = 3
)

func stakeOf(m *slotmap.Map) stake {
	if m.Assigned() > 0 {
		return stakeSlots
	}
	return stakeNone
}

func (ms *Membership) askNodeInfo(ctx context.Context, addr string) (nodeInfo, error) {
	ctx, cancel := context.WithTimeout(ctx, ms.ContactTimeout())
	defer cancel()
	return callForInfo(ctx, ms.Bus.CallAddr, addr, topology.MethodNodeInfo)
}

// serveWho tells this node's present and former identities, even to a non-member that is otherwise
// refused. Only release 0.2.0 reads them, for FORGET and RESET; others call it to show a stamp.
func (ms *Membership) serveWho(context.Context, bus.Identity, []byte) ([]byte, error) {
	h := ms.nodeInfo()
	return json.Marshal(nodeInfo{
		Cluster: h.Cluster, Node: h.Node, FormerIDs: h.FormerIDs, AbandonedJoins: h.AbandonedJoins,
	})
}

// addrCall is Bus.CallAddr, or Bus.CallMember if only a member of this cluster may answer.
type addrCall func(ctx context.Context, addr, method string, body []byte) ([]byte, error)

// callForInfo calls a method that answers with a nodeInfo. After an error that is empty.
func callForInfo(ctx context.Context, call addrCall, addr, method string) (nodeInfo, error) {
	body, err := call(ctx, addr, method, nil)
	if len(body) > maxNodeInfoBytes {
		err = bus.ErrTooLarge
	}
	if err != nil {
		return nodeInfo{}, fmt.Errorf("asking %s who it is: %w", addr, err)
	}
	var h nodeInfo
	if err := json.Unmarshal(body, &h); err != nil {
		return nodeInfo{}, fmt.Errorf("malformed answer of %s: %w", addr, err)
	}
	return h, nil
}

// inquire calls MethodNodeInfo at addr; the result is empty if nobody answers soon.
func (ms *Membership) inquire(addr string, call addrCall) nodeInfo {
	ctx, cancel := ms.Bus.DialAhead(ms.Ctx, addr, topology.GreetTimeout)
	defer cancel()
	them, _ := callForInfo(ctx, call, addr, topology.MethodNodeInfo)
	return them
}

// methodCallBack asks which process a peer reaches at an address. A node of release 0.2.0 that
// announces its address does not vote before it has the answer.
const methodCallBack = "node.call-back"

func (ms *Membership) serveCallBack(
	ctx context.Context, _ bus.Identity, addr []byte,
) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, process.CallTimeout)
	defer cancel()
	them, err := callForInfo(ctx, ms.Bus.CallMember, string(addr), topology.MethodNodeInfo)
	return []byte(them.Run), err
}
