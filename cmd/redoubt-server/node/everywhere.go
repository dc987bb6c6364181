package node

import (
	"cmp"
	"context"
	"maps"
	"strconv"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/slotmap"
)

// A change of users or functions is answered when all nodes have it, since the client's next
// command may go to any of them; and have saved it, since they begin with what is saved. The change
// is committed before that wait begins, so the wait is short and never fails the command.
//
// DELSLOTS and the cancellation of a migration wait likewise. A node that hears of either only
// after the next SETSLOT would take that move for cancelled.

// methodAwaitMap takes a version. The empty answer comes when the node's map is at least that new,
// and no command waits there for a key that the map's users forbid it.
const methodAwaitMap = "node.await-map"

const (
	// everywhereTimeout is how long a change waits for the other nodes.
	everywhereTimeout = 500 * time.Millisecond
	// lateNodePause is for how long no change waits for a node that has missed that time-out.
	// Otherwise one silent node would delay every command of a series.
	lateNodePause = time.Second
)

// changeEverywhere commits a change, and waits until the nodes have it.
func (ad *admin) changeEverywhere(ctx context.Context, c slotmap.Change) error {
	c.Cluster = cmp.Or(c.Cluster, ad.topology.Map().ClusterID)
	m, err := ad.change(ctx, c)
	if err == nil {
		ad.awaitEverywhere(ctx, m)
	}
	return err
}

// awaitEverywhere waits until the nodes that are not marked as failed have the map m. It does not
// wait for a node that refuses the call, as one does that is down.
func (ad *admin) awaitEverywhere(ctx context.Context, m *slotmap.Map) {
	deadline := time.Now().Add(everywhereTimeout)
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	version := strconv.AppendUint(nil, m.Version, 10)
	var calls sync.WaitGroup
	for _, n := range m.Nodes() {
		if n.ID == ad.topology.Self() || n.Failed || ad.late.has(n.ID) {
			continue
		}
		calls.Go(func() {
			_, err := ad.Bus.Call(ctx, n.ServerID(), methodAwaitMap, version)
			if err != nil && !time.Now().Before(deadline) {
				ad.late.add(n.ID)
			}
		})
	}
	_ = ad.topology.AwaitSaved(ctx)
	calls.Wait()
}

// serveAwaitMap answers methodAwaitMap.
func (n *Node) serveAwaitMap(
	ctx context.Context, _ bus.Identity, body []byte,
) ([]byte, error) {
	t := n.topology
	version, err := strconv.ParseUint(string(body), 10, 64)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, everywhereTimeout)
	defer cancel()
	for changed := t.Changed(); t.Map().Version < version; changed = t.Changed() {
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	if frontend := n.frontend.Load(); frontend != nil {
		frontend.EnforceUsers(ctx)
	}
	return nil, t.AwaitSaved(ctx)
}

// lateNodes are the nodes that have missed everywhereTimeout within the last lateNodePause.
type lateNodes struct {
	mu sync.Mutex // guards at
	at map[slotmap.NodeID]time.Time
}

func (l *lateNodes) add(id slotmap.NodeID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.at == nil {
		l.at = map[slotmap.NodeID]time.Time{}
	}
	maps.DeleteFunc(l.at, func(_ slotmap.NodeID, at time.Time) bool {
		return time.Since(at) >= lateNodePause
	})
	l.at[id] = time.Now()
}

func (l *lateNodes) has(id slotmap.NodeID) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return time.Since(l.at[id]) < lateNodePause
}
