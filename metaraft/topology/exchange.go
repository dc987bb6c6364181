package topology

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/metaraft/process"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/slotmap"
)

// How two nodes exchange the addresses that they know; addresses.go tells why.
//
// Each node that starts does so with all others, and nearly always both know the same. Whole lists
// would make the restart of a cluster grow with the cube of its size. So the caller sends a digest
// of its list, and gets the peer's list only if that differs. Then it sends what the peer lacks. A
// node whose own address is not in the map yet sends that at once, in place of the digest.

const (
	// methodAddresses takes some nodes, of which only the addresses are used, and answers with all.
	methodAddresses = "node.addresses"
	// methodCompare takes a digest, and answers with all nodes, or nothing if they have that digest.
	// Nodes of earlier releases lack it.
	methodCompare = "node.addresses.compare"
)

// TellPeers exchanges addresses with all reachable peers, and with the members at more. It returns
// the addresses that have answered.
func (v *Addresses) TellPeers(more ...string) (answered []string) {
	var mu sync.Mutex // guards answered
	process.CallAll(append(v.PeerAddrs(), more...), func(addr string) {
		if v.SwapAddresses(v.Ctx, addr, v.ContactTimeout()) == nil {
			mu.Lock()
			defer mu.Unlock()
			answered = append(answered, addr)
		}
	})
	return answered
}

// TellDuePeers is TellPeers for a loop that runs while no metadata leader is known. A peer
// rests once it is found to know the same: here, in GreetPeers, or by a call of its own.
func (v *Addresses) TellDuePeers() {
	due := v.told.Next()
	addrs := slices.DeleteFunc(v.PeerAddrs(), func(addr string) bool { return !due(addr) })
	process.CallAll(addrs, func(addr string) {
		same, _ := v.swap(v.Ctx, addr, v.ContactTimeout())
		v.told.Note(addr, same)
	})
}

// TellPeersWhile runs load, and meanwhile calls the peers whenever no metadata leader is known. One
// that has missed this node's join would otherwise be recovered without it.
func (v *Addresses) TellPeersWhile(load func()) {
	loading, stop := context.WithCancel(v.Ctx)
	defer stop()
	v.Background(func() {
		for process.Sleep(loading, time.Second) {
			if v.topology.MetaLeader() == "" {
				v.TellDuePeers()
			}
		}
	})
	load()
}

// SwapAddresses tells the member of this cluster at addr all addresses, and learns those that it
// knows. limit bounds each call.
func (v *Addresses) SwapAddresses(ctx context.Context, addr string, limit time.Duration) error {
	_, err := v.swap(ctx, addr, limit)
	return err
}

// swap is SwapAddresses, and reports whether the peer has turned out to know the same.
func (v *Addresses) swap(
	ctx context.Context, addr string, limit time.Duration,
) (same bool, err error) {
	asking, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	if err := v.learnHost(asking, addr); err != nil {
		return false, err
	}
	var theirs []*slotmap.Node
	list := v.list()
	if me := v.unpublished(list); me != nil {
		theirs, err = v.sendAddresses(asking, addr, me)
	} else {
		theirs, err = v.compare(asking, addr, list)
	}
	if err != nil {
		return false, err
	}
	return sameAddresses(list, theirs), v.sendNews(ctx, addr, limit, theirs)
}

// unpublished returns this node of a list, if its address there is newer than the map's.
func (v *Addresses) unpublished(list []*slotmap.Node) []*slotmap.Node {
	known := v.topology.Map().Node(v.topology.Self())
	for i, n := range list {
		if known != nil && n.ID == known.ID && n.Moved > known.Moved {
			return list[i : i+1]
		}
	}
	return nil
}

// compare learns the addresses that the member at addr knows, and returns them. It tells it none.
func (v *Addresses) compare(
	ctx context.Context, addr string, list []*slotmap.Node,
) (theirs []*slotmap.Node, err error) {
	answer, err := v.Bus.CallMember(ctx, addr, methodCompare, digest(list))
	switch {
	case errors.Is(err, bus.ErrNoMethod):
		return v.sendAddresses(ctx, addr, nil)
	case err != nil:
		return nil, err
	case len(answer) == 0:
		return list, nil
	}
	return v.learnAddresses(answer)
}

// sendNews sends the member at addr the nodes that its list lacks, or has with older addresses.
func (v *Addresses) sendNews(
	ctx context.Context, addr string, limit time.Duration, theirs []*slotmap.Node,
) error {
	has := make(map[slotmap.NodeID]*slotmap.Node, len(theirs))
	for _, n := range theirs {
		has[n.ID] = n
	}
	news := slices.DeleteFunc(v.list(), func(n *slotmap.Node) bool {
		t := has[n.ID]
		return t != nil && t.Incarnation == n.Incarnation && t.Moved >= n.Moved
	})
	if len(news) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	_, err := v.sendAddresses(ctx, addr, news)
	return err
}

// sendAddresses sends the addresses of nodes to the member at addr. That answers with all addresses
// that it knows, which are recorded here and returned.
func (v *Addresses) sendAddresses(
	ctx context.Context, addr string, nodes []*slotmap.Node,
) (theirs []*slotmap.Node, err error) {
	body, err := json.Marshal(nodes)
	if err != nil {
		return nil, err
	}
	answer, err := v.Bus.CallMember(ctx, addr, methodAddresses, body)
	if err != nil {
		return nil, err
	}
	return v.learnAddresses(answer)
}

// errOwnCall is returned when a node calls a peer's address, and has that address itself by now. An
// answer would count as the peer's.
var errOwnCall = errors.New("the caller has the id of this node")

// serveAddresses answers methodAddresses.
func (v *Addresses) serveAddresses(
	_ context.Context, from bus.Identity, body []byte,
) ([]byte, error) {
	if slotmap.NodeID(from.Node) == v.topology.Self() {
		return nil, errOwnCall
	}
	if _, err := v.learnAddresses(body); err != nil {
		return nil, err
	}
	return json.Marshal(v.list())
}

// serveCompare answers methodCompare.
func (v *Addresses) serveCompare(
	_ context.Context, from bus.Identity, body []byte,
) ([]byte, error) {
	if slotmap.NodeID(from.Node) == v.topology.Self() {
		return nil, errOwnCall
	}
	list := v.list()
	same := bytes.Equal(body, digest(list))
	if n := v.topology.Map().ByServerID(from.ServerID()); n != nil {
		v.told.Note(v.BusAddr(n), same)
	}
	if same {
		return nil, nil
	}
	return json.Marshal(list)
}

// digest is the same for two lists from which neither side can learn anything.
func digest(list []*slotmap.Node) []byte {
	h := sha256.New()
	var b []byte
	for _, n := range list {
		b = binary.AppendUvarint(append(append(b[:0], n.ID...), n.Incarnation...), uint64(n.Moved))
		_, _ = h.Write(b)
	}
	return h.Sum(nil)
}

func sameAddresses(a, b []*slotmap.Node) bool { return bytes.Equal(digest(a), digest(b)) }

func decodeAddresses(body []byte) (told []*slotmap.Node, err error) {
	if err := json.Unmarshal(body, &told); err != nil {
		return nil, fmt.Errorf("malformed list of addresses: %w", err)
	}
	if slices.Contains(told, nil) {
		return nil, errors.New("malformed list of addresses")
	}
	return told, nil
}

// learnAddresses learns an encoded list of addresses, and returns it.
func (v *Addresses) learnAddresses(body []byte) ([]*slotmap.Node, error) {
	told, err := decodeAddresses(body)
	if err != nil {
		return nil, err
	}
	v.noteContacts(told)
	for _, n := range v.learn(v.topology.Map(), told) {
		// If that machine is switched off, each open connection would cost a time-out.
		v.Bus.Disconnect(n.ServerID(), n.BusAddr())
	}
	return told, nil
}
