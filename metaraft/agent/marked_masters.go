package agent

import (
	"context"
	"time"

	"github.com/redoubtdb/redoubt/metaraft/process"
	"github.com/redoubtdb/redoubt/metaraft/topology"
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
//     served. So a master that sees its mark has its replicas dial its client port. It transfers
//     leadership to a replica that cannot connect, and that could be elected without it
//     (OwnMarkLoop).

const (
	// methodShouldLead asks a replica whether it should take over.
	methodShouldLead = "node.should-lead"
	shouldLead       = "yes"
	// transferPause is the time between two attempts to transfer leadership. Each stops writes for a
	// moment.
	transferPause = 5 * time.Second
)

// HandleCalls registers what the agent answers on the bus.
func (ag *Agent) HandleCalls() { ag.Bus.Handle(methodShouldLead, ag.serveShouldLead) }

// OwnMarkLoop checks whether clients reach this node while it is a marked master.
func (ag *Agent) OwnMarkLoop() {
	for pause := time.Second; process.Sleep(ag.Ctx, replica.UntilAligned(pause)); {
		pause = time.Second
		m, g := ag.topology.Map(), ag.Own.Member()
		if me := m.Node(ag.topology.Self()); me != nil && me.Failed && g != nil && g.Leading() {
			ag.transferIfUnreachable(m, g)
			pause = transferPause
		}
	}
}

// transferIfUnreachable transfers leadership to the most advanced replica that says it should lead.
func (ag *Agent) transferIfUnreachable(m *slotmap.Map, g *shardgroup.Group) {
	other := func(n *slotmap.Node) bool { return n.Group == g.ID() && !n.Failed }
	successors := topology.ProbeNodes(m, other, func(n *slotmap.Node) bool {
		ctx, cancel := context.WithTimeout(ag.Ctx, 3*ag.ContactTimeout()) // the call, and two dials
		defer cancel()
		answer, _ := ag.Bus.Call(ctx, n.ServerID(), methodShouldLead, nil)
		return string(answer) == shouldLead
	})
	if len(successors) == 0 {
		return
	}
	var to []slotmap.NodeID
	for _, n := range successors {
		to = append(to, n.ID)
	}
	ag.Log.Warn("neither this master's bus port nor its client port is reached: handing over. "+
		"Check bind, cluster-announce-ip and firewalls", "to", to)
	ctx, cancel := context.WithTimeout(ag.Ctx, ag.FailoverTimeout())
	defer cancel()
	if err := g.Transfer(ctx, to...); err != nil {
		ag.Log.Warn("handing over failed", "to", to, "error", err)
	}
}

// serveShouldLead says yes if this node cannot reach the caller's client port, and could be
// elected.
func (ag *Agent) serveShouldLead(
	ctx context.Context, from bus.Identity, _ []byte,
) ([]byte, error) {
	master, g := ag.topology.Map().ByServerID(from.ServerID()), ag.Own.Member()
	if master == nil || g == nil || ag.addresses.ReachesClientPort(master) {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, ag.ContactTimeout())
	defer cancel()
	if !g.CouldBeElected(ctx) {
		return nil, nil
	}
	return []byte(shouldLead), nil
}
