package shardgroup

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/shardgroup/plan"
	"github.com/redoubtdb/redoubt/slotmap"
)

// What a member knows of the others: from Raft, and by asking them how much they have applied.

const (
	// catchUpPoll is how often a member looks whether another one has caught up.
	catchUpPoll = 20 * time.Millisecond
	// failedNodeTimeout is how long AwaitMembers waits for the answer of a node that is marked as
	// failed. It is much less than the time between two nodes' restarts.
	failedNodeTimeout = 100 * time.Millisecond
)

// without returns a copy of servers that lacks one of them.
func without(servers []string, id string) []string {
	return slices.DeleteFunc(slices.Clone(servers), func(other string) bool { return other == id })
}

// AwaitMembers waits until the other data members have loaded and applied their state, since this
// member is about to be away for as long as that takes. It does not wait for members whose nodes do
// not answer. It reports whether it had to wait.
func (g *Group) AwaitMembers(ctx context.Context) (waited bool) {
	away := func(id string) bool { return id != g.opt.ServerID && g.askCatchesUp(ctx, id) }
	for slices.ContainsFunc(g.dataMembers(), away) && g.pause(ctx, loopInterval) {
		waited = true
	}
	return waited
}

// askCatchesUp reports whether a member answers, and is not ready. A node that is marked as failed
// gets little time: while this member waits, one that was ready may begin its own restart.
func (g *Group) askCatchesUp(ctx context.Context, id string) bool {
	if n := g.topology.Map().ByServerID(id); n != nil && n.Failed {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, failedNodeTimeout)
		defer cancel()
	}
	return g.askReady(ctx, id).catchesUp()
}

// readiness is what a member has said of its applying.
type readiness struct {
	answers bool // its node replied, even if it has not started the member yet
	replays bool // it has refused, as it does while it applies its log after a start
	ready   bool // few entries are left
	applied uint64
}

func (r readiness) catchesUp() bool { return r.answers && !r.ready }

// askReady asks whether a member is ready to lead, which only a voter can be.
func (b *base) askReady(ctx context.Context, id string) readiness {
	r := b.askApplied(ctx, id, unlessReplaying)
	server, _ := b.replica.Configuration().Find(id)
	r.ready = r.ready && server.Voter
	return r
}

// askApplied asks a member how much it has applied. body is for serveApplied.
func (b *base) askApplied(ctx context.Context, id, body string) readiness {
	ctx, cancel := context.WithTimeout(ctx, b.opt.NodeTimeout/2)
	defer cancel()
	due := b.replica.LastIndex()
	if b.peersNow()[id].RecentlyCaughtUp {
		due = b.replica.Matched(id) // the rest is on its way
	}
	applied, err := b.appliedBy(ctx, id, body)
	if err == nil {
		return readiness{answers: true, ready: applied+plan.CaughtUpEntries >= due, applied: applied}
	}
	var refusal *bus.RemoteError
	unopened := errors.Is(err, bus.ErrNoMethod)
	replays := !unopened && errors.As(err, &refusal)
	return readiness{answers: unopened || replays, replays: replays}
}

// dataMembers lists the data members of Raft's configuration.
func (b *base) dataMembers() (ids []string) {
	for _, s := range b.replica.Configuration().Servers {
		if !slotmap.IsWitnessID(s.ID) {
			ids = append(ids, s.ID)
		}
	}
	return ids
}

// peersNow returns the state of the other members, for callers that do not need plan.Peer.Dead:
// that is always false.
func (b *base) peersNow() map[string]plan.Peer { return b.peerStates(nil) }

func (b *base) peerStates(since map[string]time.Time) map[string]plan.Peer {
	last := b.replica.LastIndex()
	return plan.Peers(b.replica.Progress(), last, since, time.Now(), b.opt.NodeTimeout)
}

// appliedBy calls serveApplied on another member.
func (b *base) appliedBy(ctx context.Context, id, body string) (uint64, error) {
	return decodeIndex(b.call(ctx, id, "applied", []byte(body)))
}

// mapMembers lists the data members of the map, none if it lacks the group.
func (b *base) mapMembers() []string {
	w, _ := plan.Want(b.topology.Map(), b.opt.ID)
	return w.Data
}
