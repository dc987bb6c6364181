package metaraft

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
)

// Raft needs only the connections that the leader makes. Behind a firewall it may go on leading
// while no other node can send it a change, not even that a group has a new master. So now and then
// the leader has a voter call it back. If that fails it asks all voters. One that gets through is
// enough, since it can relay (relay.go). If none does, the leader transfers leadership to one that
// could be elected without it.

const (
	callBackInterval = 9 * time.Second
	// callBackTimeout bounds one attempt to reach a node. It is long enough for a distant one.
	callBackTimeout = 5 * time.Second
)

// The answers to methodCallBack. An empty one says neither.
const (
	calledBack = "called"
	couldLead  = "could lead" // the call has failed, but this voter connects to a majority
)

// checkCallBacks transfers leadership if no voter can call this leader. It runs until ctx ends.
func (c *controller) checkCallBacks(ctx context.Context) {
	for c.wait(ctx, replica.UntilAligned(callBackInterval), nil) {
		voters := c.m.successors()
		if len(voters) == 0 || c.m.askCallBack(ctx, voters[0].ID) == calledBack {
			continue
		}
		answers := make([]string, len(voters))
		var wg sync.WaitGroup
		for i, p := range voters {
			wg.Go(func() { answers[i] = c.m.askCallBack(ctx, p.ID) })
		}
		wg.Wait()
		next := slices.Index(answers, couldLead)
		if next < 0 || slices.Contains(answers, calledBack) {
			continue
		}
		to := voters[next].ID
		c.m.log.Warn("no voter can call this node's bus port: handing over", "to", to)
		if err := c.act(ctx, Action{Kind: ActTransfer, Server: to}); err != nil && ctx.Err() == nil {
			c.m.log.Warn("handing over failed", "to", to, "error", err)
		}
	}
}

func (m *Member) askCallBack(ctx context.Context, serverID string) string {
	ctx, cancel := context.WithTimeout(ctx, 3*callBackTimeout) // this call, and the voter's two steps
	defer cancel()
	answer, _ := m.deps.Bus.Call(ctx, serverID, methodCallBack+m.suffix(), []byte(m.opt.Self))
	return string(answer)
}

func (m *Member) serveCallBack(ctx context.Context, _ bus.Identity, leader []byte) ([]byte, error) {
	switch {
	case m.pingWithin(ctx, string(leader), callBackTimeout) != pingFailed:
		return []byte(calledBack), nil
	case m.connectsToMajority(ctx) && !m.replica.RecentlyStalled():
		return []byte(couldLead), nil
	}
	return nil, nil
}

// connectsToMajority reports whether this voter can make the new connections for an election.
func (m *Member) connectsToMajority(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, callBackTimeout)
	defer cancel()
	return m.deps.Bus.ConnectsToMajority(ctx, m.replica.Configuration().VoterIDs())
}
