package topology

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/metaraft/identity"
	"github.com/redoubtdb/redoubt/metaraft/process"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

// When a node shows its stamp to its peers, and when its count rises. The rule by which they refuse
// a copy is in metaraft/identity/copies.go.

const (
	// stampInterval is how often the count rises while logs or votes change.
	stampInterval = 10 * time.Second
	// stampPeers is how many nodes are told of each count, besides those of this node's group.
	stampPeers = 8
	// GreetTimeout bounds the wait for a connection to a silent peer, or to an address that a node
	// has left. It is short because a start waits for it.
	GreetTimeout = 500 * time.Millisecond
	// greetRetry is the pause before a node that has reached no peer tries again.
	greetRetry = 500 * time.Millisecond
)

// WhyNoPeer is what the log and CLUSTER GROUPS say while AwaitsPeer holds.
const WhyNoPeer = "this node has reached no peer since its start, and serves no keys until it " +
	"does: its files might be an old copy"

// loadStamps reads this node's stamps. The topology must have its first map.
func (v *Addresses) loadStamps() (err error) {
	v.startMap = v.topology.Map()
	v.mayServe.Store(!slices.ContainsFunc(v.startMap.Nodes(), func(n *slotmap.Node) bool {
		return n.ID != v.topology.Self() && !n.Failed
	}))
	v.stamps, err = identity.LoadStamps(v.identity, identity.StampDeps{
		Listed: func(id slotmap.NodeID) *slotmap.Node {
			if n := v.topology.Map().Node(id); n != nil {
				return v.Newest(n)
			}
			return nil
		},
		Ask: func(addr string) (bus.Greeting, error) {
			ctx, cancel := v.Bus.DialAhead(v.Ctx, addr, GreetTimeout)
			defer cancel()
			return v.Bus.AskStamp(ctx, addr)
		},
		Disconnect: func(id slotmap.NodeID) {
			v.Bus.CloseLinks(func(peer bus.Identity) bool { return peer.Node == string(id) })
		},
		Fail: v.Fail,
	})
	return err
}

// AwaitsPeer reports whether this process must serve no keys, because no peer has accepted it yet.
// It does not wait for peers that were marked as failed before its start, nor after an operator has
// recovered the cluster or a group, or forgotten all others.
func (v *Addresses) AwaitsPeer() bool {
	if v.mayServe.Load() {
		return false
	}
	m := v.topology.Map()
	recovered := m.ClusterID != v.startMap.ClusterID ||
		slices.ContainsFunc(m.Groups(), func(g *slotmap.Group) bool {
			before := v.startMap.Group(g.ID)
			return before != nil && before.Generation < g.Generation
		})
	if v.stamps.WasAccepted() || recovered || len(m.Nodes()) < 2 {
		v.mayServe.Store(true)
	}
	return !v.mayServe.Load()
}

// GreetPeers makes a handshake with all peers, which ends the node if it is a copy. Only then does
// it tell them its address. It reports whether this process may be counted.
func (v *Addresses) GreetPeers() (passed bool) {
	needsNone := !v.AwaitsPeer()
	var mu sync.Mutex // guards answered
	answered, known := map[string][]*slotmap.Node{}, v.known()
	process.CallAll(append(v.PeerAddrs(), v.Contacts()...), func(addr string) {
		ctx, cancel := v.Bus.DialAhead(v.Ctx, addr, GreetTimeout)
		defer cancel()
		if theirs, err := v.compare(ctx, addr, known); err == nil {
			mu.Lock()
			defer mu.Unlock()
			answered[addr] = theirs
		}
	})
	if v.Err() != nil {
		return false
	}
	process.CallAll(slices.Sorted(maps.Keys(answered)), func(addr string) {
		ctx, cancel := context.WithTimeout(v.Ctx, process.CallTimeout)
		defer cancel()
		if v.learnHost(ctx, addr) == nil {
			v.told.Note(addr, sameAddresses(v.list(), answered[addr]))
			_ = v.sendNews(ctx, addr, process.CallTimeout, answered[addr])
		}
	})
	return needsNone || len(answered) > 0
}

// StampLoop counts this process once GreetPeers has passed, unless it is counted. Then it raises
// the count whenever progress has changed within stampInterval, and saves the peers' records.
func (v *Addresses) StampLoop(passed bool, progress func() uint64) {
	if !passed {
		v.Log.Warn(WhyNoPeer)
	}
	for ; !passed; passed = v.GreetPeers() {
		if !process.Sleep(v.Ctx, greetRetry) {
			return
		}
	}
	if v.stamps.IsCounted() || v.SaveStamps(true) {
		v.showStamp(v.Ctx)
	}
	var counted uint64
	for process.Sleep(v.Ctx, replica.UntilAligned(stampInterval)) {
		now := progress()
		raise := now != counted || !v.stamps.IsCounted()
		if v.SaveStamps(raise) && raise {
			counted = now
			v.showStamp(v.Ctx)
		}
	}
}

// SaveStamps is Stamps.Save. If it fails the node goes on under the count that it has.
func (v *Addresses) SaveStamps(raise bool) (saved bool) {
	if v.FreeSpace() < 0 {
		return false // the write would give up the space that is held for identity.json
	}
	err := v.stamps.Save(v.topology.Map(), raise)
	if err != nil {
		v.Log.Warn("the stamps file cannot be written", "error", err)
	}
	return err == nil
}

// CountStop raises the count of a node that is told to stop.
func (v *Addresses) CountStop(ctx context.Context) {
	if v.Err() == nil && v.stamps.IsCounted() && v.SaveStamps(true) {
		ctx, cancel := context.WithTimeout(ctx, GreetTimeout)
		defer cancel()
		v.showStamp(ctx)
	}
}

// showStamp makes a handshake with the other nodes of this one's group, and with the stampPeers
// that follow it in the map: open connections carry no stamps.
func (v *Addresses) showStamp(ctx context.Context) {
	nodes, self := v.topology.Map().Nodes(), v.topology.Self()
	own := slices.IndexFunc(nodes, func(n *slotmap.Node) bool { return n.ID == self })
	if own < 0 {
		return
	}
	var addrs []string
	for i, n := range slices.Concat(nodes[own+1:], nodes[:own]) {
		if i < stampPeers || n.Group == nodes[own].Group {
			addrs = append(addrs, v.BusAddr(n))
		}
	}
	ctx, cancel := context.WithTimeout(ctx, v.ContactTimeout())
	defer cancel()
	process.CallAll(addrs, func(addr string) { _, _ = v.Bus.CallMember(ctx, addr, MethodWho, nil) })
}

// ShownStamps returns what the bus shows and checks in its handshakes.
func (v *Addresses) ShownStamps() *identity.Stamps { return v.stamps }
