package node

import (
	"context"
	"time"

	"github.com/redoubtdb/redoubt/shardgroup"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

// What happens to a master that is marked as failed, but still leads.
//
// The mark only says that the metadata leader cannot call the master. Raft needs no connection but
// those that the master makes itself, so no failover follows. Its client port decides:
//
//   - If that is open, the master goes on. Some clients send nothing to a node whose health in
//     CLUSTER SHARDS is "fail". But they also need that word for a dead master, to look for a new
//     one. So each node dials the client port of every marked master with slots, and calls it
//     online while that succeeds (AcceptsClients).
//   - If that is closed too, as when bind names an address that the machine has lost, nobody is
//     served. So a master that sees its mark has its replicas dial its client port. It hands over
//     to a replica that cannot connect, and that could be elected without it (ownMarkLoop).

const (
	// methodShouldLead asks a replica whether it should take over.
	methodShouldLead = "node.should-lead"
	shouldLead       = "yes"
	// transferPause is the time between two attempts to hand over. Each stops writes for a moment.
	transferPause = 5 * time.Second
)

// handleCalls registers what the agent answers on the bus.
func (gs *groups) handleCalls() { gs.bus.Handle(methodShouldLead, gs.serveShouldLead) }

// ownMarkLoop checks whether clients reach this node while it is a marked master.
func (gs *groups) ownMarkLoop() {
	for pause := time.Second; sleep(gs.ctx, replica.UntilAligned(pause)); {
		pause = time.Second
		m, g := gs.topology.Map(), gs.own.member()
		if me := m.Node(gs.topology.Self()); me != nil && me.Failed && g != nil && g.Leading() {
			gs.handOverIfUnreachable(m, g)
			pause = transferPause
		}
	}
}

// handOverIfUnreachable hands over to the most advanced replica that says it should lead.
func (gs *groups) handOverIfUnreachable(m *slotmap.Map, g *shardgroup.Group) {
	other := func(n *slotmap.Node) bool { return n.Group == g.ID() && !n.Failed }
	successors := probeNodes(m, other, func(n *slotmap.Node) bool {
		ctx, cancel := context.WithTimeout(gs.ctx, 3*gs.contactTimeout()) // the call, and two dials
		defer cancel()
		answer, _ := gs.bus.Call(ctx, n.ServerID(), methodShouldLead, nil)
		return string(answer) == shouldLead
	})
	if len(successors) == 0 {
		return
	}
	var to []slotmap.NodeID
	for _, n := range successors {
		to = append(to, n.ID)
	}
	gs.log.Warn("neither this master's bus port nor its client port is reached: handing over. "+
		"Check bind, cluster-announce-ip and firewalls", "to", to)
	ctx, cancel := context.WithTimeout(gs.ctx, gs.failoverTimeout())
	defer cancel()
	if err := g.Transfer(ctx, to...); err != nil {
		gs.log.Warn("handing over failed", "to", to, "error", err)
	}
}

// serveShouldLead says yes if this node cannot reach the caller's client port, and could be
// elected.
func (gs *groups) serveShouldLead(
	ctx context.Context, from bus.Identity, _ []byte,
) ([]byte, error) {
	master, g := gs.topology.Map().ByServerID(from.ServerID()), gs.own.member()
	if master == nil || g == nil || gs.addresses.reachesClientPort(master) {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, gs.contactTimeout())
	defer cancel()
	if !g.CouldBeElected(ctx) {
		return nil, nil
	}
	return []byte(shouldLead), nil
}
