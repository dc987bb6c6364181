package node

import (
	"context"
	"fmt"

	"github.com/redoubtdb/redoubt/metaraft/process"
	"github.com/redoubtdb/redoubt/resp/server/cluster"
	"github.com/redoubtdb/redoubt/shardgroup"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Failover implements CLUSTER FAILOVER: leadership is handed to this node.
func (ad *admin) Failover(ctx context.Context, mode cluster.FailoverMode) error {
	g := ad.shard.Member()
	serves := g != nil && g.Leading() && g.Held() == 0
	if mode == cluster.FailoverTakeover && !serves {
		if hasMaster, err := ad.takeover(ctx); !hasMaster {
			return err
		}
		g, mode = ad.agent.OwnMember(), cluster.FailoverGraceful
	}
	if g == nil || serves {
		return process.ReplyError(cluster.ErrFailoverMaster)
	}
	if mode == cluster.FailoverGraceful && ad.awaitLeader(ctx, g) == ad.topology.Self() {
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
	// they elect this node, ask the new leader to transfer leadership.
	ad.Background(func() {
		ctx, cancel := context.WithTimeout(ad.Ctx, process.AdminTimeout)
		defer cancel()
		ad.Until(ctx, func() bool { return g.Leading() || ad.requestTransfer(ctx, g) == nil })
	})
	return nil
}

// errDiskStalled is returned when a former master cannot write its log.
var errDiskStalled = process.ReplyError("ERR this node cannot be the master: its disk hangs or " +
	"is full")

// errNotElected is returned when the master has given way, and this node has not taken its place.
var errNotElected = process.ReplyError("ERR the master has stepped down, but this node was not " +
	"elected")

// requestTransfer asks the group's leader to transfer leadership to this node, and asks again if
// the same leader is re-elected instead. The election has a time-out of its own: once the master
// has stepped down it goes on whatever this command answers.
func (ad *admin) requestTransfer(ctx context.Context, g *shardgroup.Group) error {
	leader, term := g.Replica().Leader()
	if leader == "" {
		return process.ReplyError(cluster.ErrFailoverDown)
	}
	asking, cancel := context.WithTimeout(ctx, ad.agent.FailoverTimeout())
	defer cancel()
	for again := true; again; {
		// This node may have been elected although the master's request to it seemed lost.
		if _, err := g.RequestTransfer(asking, leader); err != nil && !g.Replica().IsLeader() {
			return fmt.Errorf("ERR the master could not hand over: %w", err)
		}
		asked := term
		electing, cancel := context.WithTimeout(ctx, ad.agent.FailoverTimeout())
		ad.Until(electing, func() bool {
			if reopened := ad.shard.Member(); reopened != nil && reopened.ID() == g.ID() {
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
func (ad *admin) awaitLeader(ctx context.Context, g *shardgroup.Group) (leader slotmap.NodeID) {
	ad.UntilTimeout(ctx, func() bool {
		leader = g.Leader()
		return leader != "" && (leader != ad.topology.Self() || g.Leading())
	})
	return leader
}
