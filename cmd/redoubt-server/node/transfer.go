package node

import (
	"context"
	"time"

	"github.com/redoubtdb/redoubt/metaraft"
	"github.com/redoubtdb/redoubt/shardgroup"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
)

// How a node gives up the leadership of its groups before it stops, or restarts its members.

// failoverTimeout is how long a master may take to hand over, and its successor to be elected: five
// seconds, as in Redis, or longer if the node time-out allows for slow disks and links.
func (gs *groups) failoverTimeout() time.Duration { return max(5*time.Second, 3*gs.nodeTimeout()) }

// handOver transfers leadership before a stop, so that no group has to wait for an election
// time-out. It returns when the successors lead: they may need this node's votes, if another member
// has just been started or is down.
func (gs *groups) handOver(ctx context.Context) {
	leading := func(g *shardgroup.Group) bool {
		return g.Replica().IsLeader() && len(g.Replica().Configuration().Servers) > 1
	}
	for _, g := range gs.running(leading) {
		if err := g.Transfer(ctx); err != nil {
			gs.log.Info("no leadership was handed over: the other members elect a leader",
				"group", g.ID(), "error", err)
			continue
		}
		gs.awaitSuccessor(ctx, g.Replica())
	}
	gs.handOverMeta(ctx, gs.topology.metaMember())
}

func (gs *groups) handOverMeta(ctx context.Context, member *metaraft.Member) {
	if member == nil || !member.IsLeader() || len(gs.topology.Map().Nodes()) < 2 {
		return
	}
	if err := member.StepDown(ctx); err != nil {
		gs.log.Info("no leadership was handed over: the other members elect a leader",
			"group", "meta", "error", err)
		return
	}
	gs.awaitSuccessor(ctx, member.Replica())
}

// awaitSuccessor waits, for a node time-out at most, until a member that has handed over knows the
// new leader.
func (gs *groups) awaitSuccessor(ctx context.Context, r *replica.Replica) {
	gs.untilTimeout(ctx, func() bool {
		leader, _ := r.Leader()
		return leader != ""
	})
}
