package node

import (
	"fmt"
	"time"

	"github.com/redoubtdb/redoubt/fsm/command"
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
