package metaraft

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/slotmap"
)

// A node whose link to the leader is broken still has to change the map: it may be elected master,
// get slots, or remove a member from its group. So it sends its changes through a third node.
//
// It first asks who can relay, and sends the change only to a node that has just said so. A node
// that is cut off from all others, or whose cluster has no leader, thus sends nothing, and can say
// that the change has not run.
//
// The sender's log does not get the entry. So the third node waits until it has applied the entry
// itself, and answers with its map. The sender's log would lead to the same map: the methods' names
// keep a rebuilt metadata group apart. Between its changes the sender's node asks others for newer
// maps (FetchMap).

// maxRelaySearch bounds one search for a node that relays. A leader may be heard meanwhile.
const maxRelaySearch = time.Second

// needsRelay reports whether no leader was heard for longer than an election takes.
func (m *Member) needsRelay() bool { return m.replica.LeaderSilence() > 2*m.opt.NodeTimeout }

// relay has another node send a change to the leader. If that node cannot tell the outcome, it may
// have lost its connection or be stopping, and the change may arrive until its deadline
// (bus/late.go). The caller cannot see that in the error, so relay does not return before.
func (m *Member) relay(ctx context.Context, c slotmap.Change) (changeAnswer, error) {
	via := m.findRelay(ctx)
	if via == "" {
		return changeAnswer{}, fmt.Errorf("%w: %w", ErrNotRun, ErrNoLeader)
	}
	a, err := m.forward(ctx, via, methodRelay, c)
	var remote *bus.RemoteError
	if errors.As(err, &remote) && remote.Code == codeUnknown {
		<-ctx.Done()
	}
	return a, err
}

// findRelay asks a few random nodes at once, and returns the first that can relay, "" for none.
func (m *Member) findRelay(ctx context.Context) (serverID string) {
	now := m.deps.NodeMap() // the log and Raft's configuration stand still until the leader is heard
	if now == nil {
		return ""
	}
	others := slices.DeleteFunc(slices.Clone(now.Nodes()), func(n *slotmap.Node) bool {
		return n.ServerID() == m.opt.Self
	})
	ctx, cancel := context.WithTimeout(ctx, min(m.opt.NodeTimeout/2, maxRelaySearch))
	defer cancel()
	var first sync.Once
	var wg sync.WaitGroup
	for _, i := range rand.Perm(len(others))[:min(len(others), maxAsked)] {
		wg.Go(func() {
			id := others[i].ServerID()
			if _, err := m.deps.Bus.Call(ctx, id, methodCanRelay+m.suffix(), nil); err == nil {
				first.Do(func() { serverID = id })
				cancel()
			}
		})
	}
	wg.Wait()
	return serverID
}

// serveCanRelay answers without an error if this node can relay the caller's changes. It does not
// for a forgotten node, which hears no leader either.
func (m *Member) serveCanRelay(_ context.Context, from bus.Identity, _ []byte) ([]byte, error) {
	if m.Leader() == "" || m.replica.MayBeStuck() {
		return nil, ErrNoLeader
	}
	if now := m.Map(); now == nil || now.Node(slotmap.NodeID(from.Node)) == nil {
		return nil, slotmap.ErrNoNode
	}
	return nil, nil
}

// serveRelay passes a change on to the leader, and the leader's answer back, with a map.
func (m *Member) serveRelay(ctx context.Context, from bus.Identity, body []byte) ([]byte, error) {
	ctx, cancel := m.bound(ctx)
	defer cancel()
	answer, err := m.passOn(ctx, from, body)
	if err != nil {
		return nil, err
	}
	a, err := readAnswer(answer)
	if err == nil {
		a.Map, err = m.awaitApplied(ctx, a.Index)
	}
	if err != nil {
		return nil, withCode(err)
	}
	return seal(envelopeAnswer, a)
}

// passOn calls serveChange on the leader.
func (m *Member) passOn(ctx context.Context, from bus.Identity, body []byte) ([]byte, error) {
	leader := m.Leader()
	if leader == "" || leader == m.opt.Self {
		return m.serveChange(ctx, from, body)
	}
	answer, err := m.deps.Bus.Call(ctx, leader, methodChange+m.suffix(), body)
	if err != nil {
		return nil, withCode(forwardError(err))
	}
	return answer, nil
}
