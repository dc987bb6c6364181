package agent

import (
	"context"
	"time"

	"github.com/redoubtdb/redoubt/metaraft"
	"github.com/redoubtdb/redoubt/shardgroup"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
)

// How a node gives up the leadership of its groups before it stops, or restarts its members.

// FailoverTimeout is how long a master may take to transfer leadership, and its successor to be
// elected: five seconds, as in Redis, or longer if the node time-out allows for slow disks and
// links.
func (ag *Agent) FailoverTimeout() time.Duration { return max(5*time.Second, 3*ag.NodeTimeout()) }

// TransferAll transfers leadership before a stop, so that no group has to wait for an election
// time-out. It returns when the successors lead: they may need this node's votes, if another member
// has just been started or is down.
func (ag *Agent) TransferAll(ctx context.Context) {
	leading := func(g *shardgroup.Group) bool {
		return g.Replica().IsLeader() && len(g.Replica().Configuration().Servers) > 1
	}
	for _, g := range ag.Running(leading) {
		if err := g.Transfer(ctx); err != nil {
			ag.Log.Info("no leadership was handed over: the other members elect a leader",
				"group", g.ID(), "error", err)
			continue
		}
		ag.awaitSuccessor(ctx, g.Replica())
	}
	ag.transferMeta(ctx, ag.topology.MetaMember())
}

func (ag *Agent) transferMeta(ctx context.Context, member *metaraft.Member) {
	if member == nil || !member.IsLeader() || len(ag.topology.Map().Nodes()) < 2 {
		return
	}
	if err := member.StepDown(ctx); err != nil {
		ag.Log.Info("no leadership was handed over: the other members elect a leader",
			"group", "meta", "error", err)
		return
	}
	ag.awaitSuccessor(ctx, member.Replica())
}

// awaitSuccessor waits, for a node time-out at most, until a member that has transferred leadership
// knows the new leader.
func (ag *Agent) awaitSuccessor(ctx context.Context, r *replica.Replica) {
	ag.UntilTimeout(ctx, func() bool {
		leader, _ := r.Leader()
		return leader != ""
	})
}
