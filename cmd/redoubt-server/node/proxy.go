package node

import (
	"fmt"
	"time"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp/server/health"
	"github.com/redoubtdb/redoubt/resp/server/info"
	"github.com/redoubtdb/redoubt/shardgroup"
	"github.com/redoubtdb/redoubt/shardgroup/forward"
)

// openProxy starts forwarding. A node without a standalone port needs it too, since other nodes
// forward to it when it is a master.
func (n *Node) openProxy(table *command.Table) (err error) {
	n.proxy, err = forward.Open(forward.Deps{
		Bus: n.Bus, Table: table, Events: n.agent.Events, Logger: n.Log,
		Map: n.topology.Map, Self: n.topology.Self, NodeTimeout: n.NodeTimeout,
		Timeout:  func() time.Duration { return n.Config.Load().Standalone.Timeout },
		Frontend: func() forward.Frontend { return n.frontend.Load() },
		Member: func() *shardgroup.Group {
			if n.frontend.Load() == nil {
				return nil
			}
			return n.shard.serving()
		},
	})
	if err != nil {
		return fmt.Errorf("starting the proxy: %w", err)
	}
	return nil
}

// forwarding is server.Deps.ProxyStats.
func (n *Node) forwarding() info.Forwarding {
	in := n.intent(n.shard.Member())
	return info.Forwarding{
		ProxyStats: info.ProxyStats(n.proxy.Stats()), PendingSlots: in.Slots, PendingMillis: in.Millis,
	}
}

// intent describes the intent of a member, which may be nil.
func (n *Node) intent(g *shardgroup.Group) health.Intent {
	if g == nil || !g.HasState() {
		return health.Intent{}
	}
	in := g.Machine().Intent()
	if in == nil {
		return health.Intent{}
	}
	now := max(g.TrustedTime(n.Deps.Clock()), g.Machine().Now())
	return health.Intent{Anchor: in.Anchor, Slots: in.Slots(), Millis: max(now-in.Time(), 0)}
}
