package topology

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redoubtdb/redoubt/metaraft"
	"github.com/redoubtdb/redoubt/metaraft/identity"
	"github.com/redoubtdb/redoubt/metaraft/process"
	"github.com/redoubtdb/redoubt/resp/server/bind"
	"github.com/redoubtdb/redoubt/resp/server/config"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

// How the others find a node that comes back under a new address.
//
// The map has every node's address, so the metadata leader, which would have to commit the new one,
// calls the node at the old one. Therefore the node tells its peers directly: it exchanges all
// known addresses with each of them (exchange.go), by calls that need only the cluster's key. From
// then on the peers, including the leader, use the new address, and the node has the map changed as
// usual (putInMap). It repeats the exchange until the map shows the new address, and also while it
// knows no metadata leader; so nodes that have moved at the same time find each other through a
// node that has not. If all have moved they look each other up by cluster-announce-hostname;
// without hostnames an operator introduces them with CLUSTER MEET.
//
// A machine may also get another address while the node runs. The node looks for that as long as it
// runs (checkHost), and then does the same. How it learns its own address is in own_host.go.
//
// Of two addresses of a node the one with the greater number (Node.Moved) is newer. Only the node
// itself assigns numbers: one more than the greatest that it has assigned or heard from a peer.

const (
	// MethodNodeInfo asks a node to describe itself, and MethodWho only for its ids. Package
	// membership answers both, also to callers that are not in the map.
	MethodNodeInfo = "node.hello"
	MethodWho      = "node.who"

	BusPortOffset = 10000 // is added to the client port to make the bus port

	// The pause between two attempts to get a new address into the map doubles within these bounds.
	minPublishRetry = 200 * time.Millisecond
	maxPublishRetry = 2 * time.Second
	// publishTimeout bounds one attempt.
	publishTimeout = 3 * time.Second
	// hostCheckInterval is about how often a node looks whether its machine has a new address.
	hostCheckInterval = time.Second
)

// Addresses tracks this node's address, and the addresses of peers that are newer than the map's.
type Addresses struct {
	*process.Process
	identity *identity.Identity
	topology *Topology
	proposed atomic.Pointer[config.Announce] // while CONFIG SET waits for the map to show it

	wasShown atomic.Bool // the map has shown the address with which this process has started

	told process.Rounds // by address: see TellDuePeers

	// See stamps.go.
	stamps   *identity.Stamps
	startMap *slotmap.Map // with which this process has started
	mayServe atomic.Bool  // AwaitsPeer is false for good

	mu    sync.Mutex               // guards what follows
	nodes map[string]*slotmap.Node // whose address is newer than the one in the map, by server id

	// See own_host.go.
	host      string    // this machine's address in connections to peers, "" unknown
	lost      []string  // the addresses of this node that the machine has lost, oldest first
	postponed string    // a new address that the node has not taken yet
	dialedAt  time.Time // when a connection last showed from where the machine calls

	contactAddrs []string // see noteContacts
}

// NewAddresses reads the node's stamps. The topology must have its first map.
func NewAddresses(p *process.Process, i *identity.Identity, t *Topology) (*Addresses, error) {
	v := &Addresses{Process: p, identity: i, topology: t}
	return v, v.loadStamps()
}

// HandleCalls registers what this package answers on the bus.
func (v *Addresses) HandleCalls() {
	v.Bus.HandleReturning(methodAddresses, v.serveAddresses)
	v.Bus.HandleReturning(methodCompare, v.serveCompare)
}

// Describe is a node for the map; host is where its process is reached.
func Describe(c *config.Config, r *identity.Record, a config.Announce, host string) slotmap.Node {
	n := slotmap.Node{
		ID: r.Node, Incarnation: r.Incarnation,
		Host: host, Port: c.Cluster.Port, BusPort: c.Cluster.BusPort,
		AnnounceHost: a.Host, AnnouncePort: a.Port, AnnounceBusPort: a.BusPort,
		Hostname: a.Hostname,
	}
	if n.Port != c.Network.Port {
		n.AnnouncePort = a.TLSPort
	}
	return n
}

// announced is what the cluster-announce-… directives say, or are about to say.
func (v *Addresses) announced() config.Announce {
	if a := v.proposed.Load(); a != nil {
		return *a
	}
	return v.Config.Load().Cluster.Announce
}

// Self describes this process for the map.
func (v *Addresses) Self() slotmap.Node {
	a := v.announced()
	n := Describe(v.Config.Load(), v.identity.Record(), a, v.OwnHost())
	n.Zone = a.Zone
	if plain, tls := v.Config.Load().ClientPorts(a); tls != 0 {
		n.PlainPort, n.TLSPort = plain, tls
	}
	n.Access = v.topology.Map().AllowedAccess(access(a, v.Config.Load().Standalone))
	return n
}

// access is what only clients need to know of this node.
func access(a config.Announce, s config.Standalone) slotmap.Access {
	return slotmap.Access{
		IPv4: a.Client.IPv4, IPv6: a.Client.IPv6, Port: a.Client.Port, TLSPort: a.Client.TLSPort,
		StandalonePort: s.Port, StandaloneTLSPort: s.TLSPort, SentinelPort: s.SentinelPort,
		ForSentinels: slotmap.ForSentinels(a.ForSentinels),
	}
}

// Newest is a node of the map with the newest address known.
func (v *Addresses) Newest(n *slotmap.Node) *slotmap.Node {
	v.mu.Lock()
	defer v.mu.Unlock()
	if moved := v.nodes[n.ServerID()]; moved != nil && moved.Moved > n.Moved {
		return moved
	}
	return n
}

// BusAddr returns the newest known bus address of a node of the map.
func (v *Addresses) BusAddr(n *slotmap.Node) string { return v.Newest(n).BusAddr() }

// learn keeps the addresses that are newer than the map's, and none of nodes that are not in the
// map. It returns the nodes that have left a host, with their former addresses.
func (v *Addresses) learn(m *slotmap.Map, told []*slotmap.Node) (left []*slotmap.Node) {
	v.mu.Lock()
	defer v.mu.Unlock()
	kept := make(map[string]*slotmap.Node)
	for _, n := range m.Nodes() {
		if moved := v.nodes[n.ServerID()]; moved != nil && moved.Moved > n.Moved {
			kept[n.ServerID()] = moved
		}
	}
	for _, t := range told {
		n := m.ByServerID(t.ServerID())
		if known := kept[t.ServerID()]; known != nil {
			n = known
		}
		if n != nil && t.Moved > n.Moved {
			kept[t.ServerID()] = t
			if t.Host != n.Host && t.BusAddr() != n.BusAddr() && !bind.IsLoopback(n.Host) {
				left = append(left, n)
			}
		}
	}
	v.nodes = kept
	return left
}

// present returns this node with its current addresses; known is its entry in the map. A new
// address and its number are saved before any peer is told, so that the number is not reused: those
// peers may be unreachable when the address changes again.
func (v *Addresses) present(known *slotmap.Node) *slotmap.Node {
	me := v.Self()
	if me.Host == "" {
		me.Host = v.keptHost(known)
	}
	me.MovedAtStart = !v.wasShown.Load() && v.topology.Map().Allows(slotmap.LevelFourth)
	if last := v.lastTold(known, v.identity.Record()); last.SameAddress(&me) {
		me.Moved = last.Moved
		return &me
	}
	err := v.identity.Amend(func(r *identity.Record) {
		last := v.lastTold(known, r)
		me.Moved = last.Moved
		if !last.SameAddress(&me) {
			me.Moved++
		}
		r.Announced = &me
	})
	if err != nil {
		v.Log.Warn("this node's new address cannot be noted", "error", err)
	}
	return &me
}

// lastTold returns this node with the newest address that a peer may have been told.
func (v *Addresses) lastTold(known *slotmap.Node, r *identity.Record) *slotmap.Node {
	last := v.Newest(known)
	if r.Announced != nil && r.Announced.Moved > last.Moved {
		return r.Announced
	}
	return last
}

// known returns the nodes of the map with the newest addresses that this node has heard of.
func (v *Addresses) known() (list []*slotmap.Node) {
	for _, node := range v.topology.Map().Nodes() {
		list = append(list, v.Newest(node))
	}
	return list
}

// list is known, with this node's present address.
func (v *Addresses) list() []*slotmap.Node {
	nodes, self := v.topology.Map().Nodes(), v.topology.Self()
	list := make([]*slotmap.Node, len(nodes))
	for i, node := range nodes {
		if list[i] = v.Newest(node); node.ID == self {
			list[i] = v.present(node)
		}
	}
	return list
}

// noteContacts keeps the bus addresses of live members that the map lacks. A node that has to
// rejoin, or has moved, gets no newer map until the cluster knows that, and all peers in its own
// map may be gone. A node without a metadata leader asks these contacts for their maps.
func (v *Addresses) noteContacts(told []*slotmap.Node) {
	m, me := v.topology.Map(), v.identity.Record()
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, n := range told {
		unknown := n.ID != me.Node && m.ByServerID(n.ServerID()) == nil
		if unknown && !n.Failed && !slices.Contains(v.contactAddrs, n.BusAddr()) {
			v.contactAddrs = identity.AppendBounded(v.contactAddrs, n.BusAddr())
		}
	}
}

// Contacts returns what noteContacts has kept.
func (v *Addresses) Contacts() []string {
	v.mu.Lock()
	defer v.mu.Unlock()
	return slices.Clone(v.contactAddrs)
}

func (v *Addresses) forgetContacts() {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.contactAddrs = nil
}

// PeerAddrs is where the other nodes of the cluster may be found.
func (v *Addresses) PeerAddrs() (addrs []string) {
	for _, peer := range v.topology.Map().Nodes() {
		if peer.ID == v.topology.Self() {
			continue
		}
		peer = v.Newest(peer)
		addrs = append(addrs, peer.BusAddr())
		if peer.Hostname != "" {
			addrs = append(addrs, NamedAddr(peer))
		}
	}
	return addrs
}

// nameKeeper is a network that looks names up before they are dialed.
type nameKeeper interface{ Expect(hosts []string) }

var _ nameKeeper = bus.TCPNetwork{}

// expectPeers tells the network which hosts a failover would have to dial: see bus.Names.
func (v *Addresses) expectPeers() {
	network, ok := v.Deps.Bus.(nameKeeper)
	if !ok {
		return
	}
	var hosts []string
	for _, n := range v.topology.Map().Nodes() {
		hosts = append(hosts, v.Newest(n).ClientHost())
	}
	network.Expect(hosts)
}

// NamedAddr is the bus address of a node by its hostname.
func NamedAddr(n *slotmap.Node) string {
	return net.JoinHostPort(n.Hostname, strconv.Itoa(n.ClientBusPort()))
}

// PublishAddress keeps this node's address in the map up to date until the node stops.
func (v *Addresses) PublishAddress() {
	if err := v.CheckReachable(v.PeerAddrs()...); err != nil {
		v.Log.Warn("the cluster has nodes that cannot call this one", "error", err)
	}
	if host := v.announced().Host; v.Ports.LeavesOut(host) {
		v.Log.Warn("cluster-announce-ip is not in bind: neither clients nor nodes reach this node "+
			"there, unless something forwards its ports", "address", host)
	}
	for pause := minPublishRetry; ; pause = min(2*pause, maxPublishRetry) {
		v.checkHost()
		v.expectPeers()
		for changed := v.topology.Changed(); v.shown(); changed = v.topology.Changed() {
			v.wasShown.Store(true)
			if v.topology.MetaLeader() != "" { // otherwise they are asked for newer maps
				v.forgetContacts()
				v.told.Reset()
			}
			select {
			case <-v.Ctx.Done():
				return
			case <-changed:
			case <-time.After(replica.UntilAligned(hostCheckInterval)):
			}
			pause = minPublishRetry
			v.checkHost()
			v.expectPeers()
		}
		v.TellPeers(v.Contacts()...)
		ctx, cancel := context.WithTimeout(v.Ctx, publishTimeout)
		_ = v.putInMap(ctx) // tried again until it is shown
		cancel()
		if !process.Sleep(v.Ctx, pause) {
			return
		}
	}
}

// shown reports whether the map shows this node's address, and no peer can have been told a newer
// one.
func (v *Addresses) shown() bool {
	m := v.topology.Map()
	known := m.Node(v.topology.Self())
	if known == nil {
		return true // this node has been forgotten; Reconcile handles that
	}
	if v.Config.Changing() {
		return true // CONFIG SET changes the map first, so it is the configuration that may be old
	}
	me := v.Self()
	if me.Host == "" {
		if len(m.Nodes()) > 1 {
			return false // it has yet to reach a peer; the map may have no address either
		}
		me.Host = v.keptHost(known)
	}
	return known.SameAddress(&me) && v.lastTold(known, v.identity.Record()).Moved == known.Moved
}

// Announce implements server.Announcer. The peers are told first, as the address that they know may
// no longer work. If the change of the map fails, PublishAddress announces the old address again.
//
// But a new bus address holds even if no metadata leader is reached, as it does after a restart.
// There may be no leader until several nodes have been given their right addresses.
func (v *Addresses) Announce(ctx context.Context, a config.Announce) error {
	old := v.announced()
	v.proposed.Store(&a)
	defer v.proposed.Store(nil)
	v.TellPeers()
	err := v.putInMap(ctx)
	if errors.Is(err, metaraft.ErrNotRun) && (a.Host != old.Host || a.BusPort != old.BusPort) {
		v.Log.Warn("the new address is set, but the map does not have it yet", "error", err)
		return nil
	}
	return err
}

// putInMap is setAddress, with its error worded for a client.
func (v *Addresses) putInMap(ctx context.Context) error {
	return process.ClientError(v.setAddress(ctx))
}

// setAddress brings this node's addresses in the map up to date.
func (v *Addresses) setAddress(ctx context.Context) error {
	known := v.topology.Map().Node(v.topology.Self())
	if known == nil {
		return nil
	}
	me := v.present(known)
	if known.SameAddress(me) && known.Moved == me.Moved {
		return nil
	}
	_, err := v.topology.Change(ctx, slotmap.SetAddress(*me))
	return err
}

// ErrNotInMap is returned while a node has been forgotten and does not have a map of its own yet.
var ErrNotInMap = errors.New("this node is leaving its cluster")

// ShowHost commits this node's address to its map before it joins or invites the node at addr. It
// works even while changes are blocked.
func (v *Addresses) ShowHost(ctx context.Context, addr string) error {
	if err := v.learnHost(ctx, addr); err != nil {
		return err
	}
	known := v.topology.Map().Node(v.topology.Self())
	if known == nil {
		return ErrNotInMap
	}
	me := v.present(known)
	if known.SameAddress(me) {
		return nil
	}
	_, err := v.topology.Commit(ctx, v.topology.MetaMember(), slotmap.SetAddress(*me))
	return err
}

// ShowHostTo has the map show this node's address before the joiner is in it. A node that was alone
// may not know its address yet, and without it the others could not call this node.
func (v *Addresses) ShowHostTo(ctx context.Context, joiner *slotmap.Node) error {
	ctx, cancel := context.WithTimeout(ctx, v.ContactTimeout())
	defer cancel()
	if err := v.learnHost(ctx, joiner.BusAddr()); err != nil {
		return fmt.Errorf("the joining node cannot be called back: %w", err)
	}
	return v.putInMap(ctx)
}

// Resolve finds the bus address of a Raft server id, also of one that has just left the map.
func (v *Addresses) Resolve(serverID string) (string, error) {
	seal := v.identity.Record().Seal
	if seal.Excludes(serverID) {
		return "", errExcluded
	}
	node := cmp.Or(seal.Survivor(serverID), v.topology.Map().ByServerID(serverID))
	if node == nil {
		id, incarnation, _ := slotmap.SplitServerID(serverID)
		if left := v.topology.ForgottenNode(id); left != nil && left.Incarnation == incarnation {
			node = left
		}
	}
	if node == nil {
		return "", fmt.Errorf("node: %s is not in the map", serverID)
	}
	return v.BusAddr(node), nil
}

// NodeAt returns which member of this cluster answers a new connection to addr.
func (v *Addresses) NodeAt(ctx context.Context, addr string) (slotmap.NodeID, error) {
	var them struct {
		Node slotmap.NodeID `json:"node"`
	}
	answer, err := v.Bus.CallMember(ctx, addr, MethodNodeInfo, nil)
	if err == nil {
		err = json.Unmarshal(answer, &them)
	}
	return them.Node, err
}
