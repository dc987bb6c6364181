package metaraft

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

// A node that the leader does not hear may be healthy: only the link between the two is broken, and
// clients and the node's own group still reach it. So before the leader marks the node as failed it
// asks other nodes to ping it. A successful ping counts as an answer to the leader. If the
// link stays broken, another node gets its vote, unless that would crowd a zone or a machine.
//
// A node whose disk hangs is silent too, and says so when it is pinged. It is not marked as failed,
// since it may still serve reads. But if that lasts, other nodes get its vote and its witnesses.
//
// A node behind a broken link sends its changes through a third node: see relay.go.

// pingResult is what a ping has shown, and the answer to methodReach.
type pingResult string

const (
	pingFailed  pingResult = "no"
	pingOK      pingResult = "yes"
	pingStalled pingResult = "stalled" // the node answers, but its disk hangs
)

// reached is the latest successful ping of a server.
type reached struct {
	at      time.Time // when it was requested
	stalled bool
}

// maxAsked is how many nodes are asked at a time: about a silent one, or whether they can relay.
const maxAsked = 3

// reachability records the indirect pings of the servers that the leader does not hear.
type reachability struct {
	mu     sync.Mutex
	heard  map[string]reached // by server id
	asking map[string]bool
	asked  map[string]time.Time // when the latest ping was requested
}

func newReachability() *reachability {
	return &reachability{heard: map[string]reached{}, asking: map[string]bool{},
		asked: map[string]time.Time{}}
}

// last returns when another node last reached the server; zero for never.
func (v *reachability) last(serverID string) reached {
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
func (v *reachability) end(serverID string, began time.Time, result pingResult) {
	v.mu.Lock()
	defer v.mu.Unlock()
	delete(v.asking, serverID)
	if result != pingFailed {
		v.heard[serverID] = reached{began, result == pingStalled}
	}
}

// askOthers starts an indirect ping of every server that has been silent for half a node time-out.
func (c *controller) askOthers(ctx context.Context, now time.Time, peers []replica.Peer) {
	limit := c.m.opt.NodeTimeout
	var near []string // servers that were just heard
	for _, p := range peers {
		if now.Sub(p.LastContact) < limit/2 {
			near = append(near, p.ID)
		}
	}
	if len(near) == len(peers) {
		return
	}
	asked := sync.OnceValue(func() []string { return chooseAsked(c.m.Map(), c.m.opt.Self, near) })
	for _, p := range peers {
		id := p.ID
		if now.Sub(p.LastContact) < limit/2 || len(near) == 0 || !c.reachability.begin(id, now, limit/4) {
			continue
		}
		c.wg.Go(func() { c.reachability.end(id, now, c.m.reachedByAny(ctx, id, asked())) })
	}
}

// keepAsking calls askOthers until stop is called. An action may take seconds, and the round after
// it would otherwise mark nodes as failed that nobody has pinged.
func (c *controller) keepAsking(ctx context.Context) (stop func()) {
	acting, stop := context.WithCancel(ctx)
	c.wg.Go(func() {
		for c.wait(acting, c.tick(), nil) {
			c.askOthers(ctx, time.Now(), c.m.replica.Progress())
		}
	})
	return stop
}

// chooseAsked returns maxAsked of the servers, spread like voters: nodes in the leader's zone or on
// its machine are likely to have lost the same links.
func chooseAsked(m *slotmap.Map, leader string, servers []string) (asked []string) {
	var chosen, others []*slotmap.Node
	for _, n := range m.Nodes() {
		if id := n.ServerID(); id == leader {
			chosen = append(chosen, n)
		} else if slices.Contains(servers, id) {
			others = append(others, n)
		}
	}
	var p planner
	for range min(len(others), maxAsked) {
		next := p.best(others, func(n *slotmap.Node) cost {
			return p.cost(append(slices.Clone(chosen), n))
		})
		chosen, others = append(chosen, next), without(others, next)
		asked = append(asked, next.ServerID())
	}
	return asked
}

// reachedByAny asks several nodes at once whether they reach a server; one of them is enough.
func (m *Member) reachedByAny(ctx context.Context, serverID string, others []string) pingResult {
	ctx, cancel := context.WithTimeout(ctx, m.opt.NodeTimeout/2)
	defer cancel()
	answers := make(chan pingResult, len(others))
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel() // before the wait
	for _, other := range others {
		wg.Go(func() {
			answer, err := m.deps.Bus.Call(ctx, other, methodReach, []byte(serverID))
			if err != nil {
				answer = []byte(pingFailed)
			}
			answers <- pingResult(answer)
		})
	}
	for range others {
		if result := <-answers; result != pingFailed {
			return result
		}
	}
	return pingFailed
}

// serveReach tries to reach a server for the leader.
func (m *Member) serveReach(ctx context.Context, _ bus.Identity, body []byte) ([]byte, error) {
	return []byte(m.pingWithin(ctx, string(body), m.opt.NodeTimeout/2)), nil
}

func (m *Member) pingWithin(ctx context.Context, serverID string, limit time.Duration) pingResult {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	return m.ping(ctx, serverID)
}

func (m *Member) ping(ctx context.Context, serverID string) pingResult {
	switch answer, err := m.deps.Bus.Call(ctx, serverID, methodPing, nil); {
	case err != nil:
		return pingFailed
	case pingResult(answer) == pingStalled:
		return pingStalled
	}
	return pingOK
}

// servePing shows that this node is there.
func (m *Member) servePing(context.Context, bus.Identity, []byte) ([]byte, error) {
	if m.replica.Stalled() {
		return []byte(pingStalled), nil
	}
	return nil, nil
}

// ReachableWitness returns the best node that this master reaches, to replace the witness of its
// group; "" if there is none. It pings all candidates at once, with a goroutine each: a whole zone
// may be out of reach, and FORGET waits only five node time-outs for the move.
func (m *Member) ReachableWitness(
	ctx context.Context, now *slotmap.Map, g *slotmap.Group, master slotmap.NodeID,
) slotmap.NodeID {
	ctx, cancel := context.WithTimeout(ctx, m.opt.NodeTimeout)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel() // before the wait
	nodes := otherWitnesses(now, g, master)
	results := make([]chan pingResult, len(nodes))
	for i, n := range nodes {
		results[i] = make(chan pingResult, 1)
		wg.Go(func() { results[i] <- m.ping(ctx, n.ServerID()) })
	}
	for i, n := range nodes {
		if <-results[i] == pingOK {
			return n.ID
		}
	}
	return ""
}
