package node

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/redoubtdb/redoubt/metaraft"
	"github.com/redoubtdb/redoubt/resp/server/cluster"
	"github.com/redoubtdb/redoubt/shardgroup"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Failover implements CLUSTER FAILOVER: leadership is handed to this node.
func (ad *admin) Failover(ctx context.Context, mode cluster.FailoverMode) error {
	g := ad.shard.group.Load()
	serves := g != nil && g.Leading() && g.Held() == 0
	if mode == cluster.FailoverTakeover && !serves {
		if hasMaster, err := ad.takeover(ctx); !hasMaster {
			return err
		}
		g, mode = ad.groups.ownMember(), cluster.FailoverGraceful
	}
	if g == nil || serves {
		return replyError(cluster.ErrFailoverMaster)
	}
	if mode == cluster.FailoverGraceful && ad.groups.awaitLeader(ctx, g) == ad.topology.Self() {
		if g.Replica().Stalled() { // Raft stands still, and names this node whoever leads by now
			return errDiskStalled
		}
		return nil // elected meanwhile
	}
	err := ad.requestTransfer(ctx, g)
	if err == nil || mode == cluster.FailoverGraceful {
		return err
	}
	// FORCE: the master does not answer, so the members will elect a leader on their own. Unless
	// they elect this node, ask the new leader to hand over.
	ad.background(func() {
		ctx, cancel := context.WithTimeout(ad.ctx, adminTimeout)
		defer cancel()
		ad.until(ctx, func() bool { return g.Leading() || ad.requestTransfer(ctx, g) == nil })
	})
	return nil
}

// errDiskStalled is returned when a former master cannot write its log.
var errDiskStalled = replyError("ERR this node cannot be the master: its disk hangs or is full")

// errNotElected is returned when the master has given way, and this node has not taken its place.
var errNotElected = replyError("ERR the master has stepped down, but this node was not elected")

// requestTransfer asks the group's leader to hand over to this node, and asks again if the same
// leader is re-elected instead. The election has a time-out of its own: once the master has stepped
// down it goes on whatever this command answers.
func (ad *admin) requestTransfer(ctx context.Context, g *shardgroup.Group) error {
	leader, term := g.Replica().Leader()
	if leader == "" {
		return replyError(cluster.ErrFailoverDown)
	}
	asking, cancel := context.WithTimeout(ctx, ad.groups.failoverTimeout())
	defer cancel()
	for again := true; again; {
		// This node may have been elected although the master's request to it seemed lost.
		if _, err := g.RequestTransfer(asking, leader); err != nil && !g.Replica().IsLeader() {
			return fmt.Errorf("ERR the master could not hand over: %w", err)
		}
		asked := term
		electing, cancel := context.WithTimeout(ctx, ad.groups.failoverTimeout())
		ad.until(electing, func() bool {
			if reopened := ad.shard.group.Load(); reopened != nil && reopened.ID() == g.ID() {
				g = reopened
			}
			var now string
			now, term = g.Replica().Leader()
			again = now == leader && term > asked
			return again || g.Leading()
		})
		cancel()
	}
	if g.Leader() != ad.topology.Self() {
		return errNotElected
	}
	return nil
}

// awaitLeader waits, for a node time-out at most, until this node knows who leads its group: right
// after a failover the map may say so while nothing has come from the new leader yet.
func (gs *groups) awaitLeader(ctx context.Context, g *shardgroup.Group) (leader slotmap.NodeID) {
	gs.untilTimeout(ctx, func() bool {
		leader = g.Leader()
		return leader != "" && (leader != gs.topology.Self() || g.Leading())
	})
	return leader
}

// awaitMasterInMap waits a moment until the map names the present master of this node's group. ROLE
// shows a failover before the map does, and commands that depend on roles go by the map.
func (ms *membership) awaitMasterInMap(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, settleTimeout)
	defer cancel()
	ms.until(ctx, func() bool {
		leader, group := ms.shard.knownLeader(), ms.topology.Map().GroupOf(ms.topology.Self())
		return group == nil || !slices.Contains(group.Members, leader) || group.Leader == leader ||
			ms.topology.MetaLeader() == ""
	})
}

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
