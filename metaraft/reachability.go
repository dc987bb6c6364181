package metaraft

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
)

// A node that the leader does not hear may be healthy: only the link between the two is broken, and
// clients and the node's own group still reach it. So before the leader marks the node as failed it
// asks other nodes to ping it. A successful ping counts as an answer to the leader.

// maxAsked is how many nodes are asked about a silent one at a time.
const maxAsked = 3

// reachability records the indirect pings of the servers that the leader does not hear.
type reachability struct {
	mu     sync.Mutex
	heard  map[string]time.Time // by server id: when the latest successful ping was requested
	asking map[string]bool
	asked  map[string]time.Time // when the latest ping was requested
}

func newReachability() *reachability {
	return &reachability{heard: map[string]time.Time{}, asking: map[string]bool{},
		asked: map[string]time.Time{}}
}

// last returns when another node last reached the server; zero for never.
func (v *reachability) last(serverID string) time.Time {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.heard[serverID]
}

// begin reports whether an indirect ping of a server may start: one at a time, and at least pause
// apart. If so, the caller must call end.
func (v *reachability) begin(serverID string, now time.Time, pause time.Duration) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.asking[serverID] || now.Sub(v.asked[serverID]) < pause {
		return false
	}
	v.asking[serverID], v.asked[serverID] = true, now
	return true
}

// end notes the answer.
func (v *reachability) end(serverID string, began time.Time, well bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	delete(v.asking, serverID)
	if well {
		v.heard[serverID] = began
	}
}

// askOthers starts an indirect ping of every server that has been silent for half a node time-out.
func (c *controller) askOthers(ctx context.Context, now time.Time, peers map[string]replica.Peer) {
	limit := c.m.opt.NodeTimeout
	var near []string // servers that were just heard
	for id, p := range peers {
		if now.Sub(p.LastContact) < limit/2 {
			near = append(near, id)
		}
	}
	slices.Sort(near)
	near = near[:min(len(near), maxAsked)]
	for id, p := range peers {
		if now.Sub(p.LastContact) < limit/2 || len(near) == 0 || !c.reachability.begin(id, now, limit/4) {
			continue
		}
		c.wg.Go(func() { c.reachability.end(id, now, c.m.reachedByAny(ctx, id, near)) })
	}
}

// reachedByAny asks several nodes at once whether they reach a server; one of them is enough.
func (m *Member) reachedByAny(ctx context.Context, serverID string, others []string) bool {
	ctx, cancel := context.WithTimeout(ctx, m.opt.NodeTimeout/2)
	defer cancel()
	answers := make(chan bool, len(others))
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel() // before the wait
	for _, other := range others {
		wg.Go(func() {
			answer, err := m.deps.Bus.Call(ctx, other, methodReach, []byte(serverID))
			answers <- err == nil && string(answer) == "yes"
		})
	}
	for range others {
		if <-answers {
			return true
		}
	}
	return false
}

// serveReach tries to reach a server for the leader.
func (m *Member) serveReach(ctx context.Context, _ bus.Identity, body []byte) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, m.opt.NodeTimeout/2)
	defer cancel()
	if _, err := m.deps.Bus.Call(ctx, string(body), methodPing, nil); err != nil {
		return []byte("no"), nil
	}
	return []byte("yes"), nil
}

// servePing shows that this node is there.
func (m *Member) servePing(context.Context, bus.Identity, []byte) ([]byte, error) {
	return nil, nil
}
