package node

import (
	"context"
	"time"

	"github.com/redoubtdb/redoubt/shardgroup/backup"
	"github.com/redoubtdb/redoubt/slotmap"
)

// backupFetchTimeout is how long a master may be silent when a piece of its file is due.
const backupFetchTimeout = 15 * time.Second

// newBackups makes the node's part in backups, and has the bus answer its calls.
func (n *Node) newBackups() *backup.Service {
	s := backup.New(backup.Deps{
		Self: n.topology.Self, Member: n.shard.serving, Call: n.Bus.Call,
		Fetch: func(ctx context.Context, serverID, method string, body []byte) ([]byte, error) {
			return n.Bus.Fetch(ctx, serverID, method, body, backupFetchTimeout)
		},
		LatestMap: func(ctx context.Context) (*slotmap.Map, error) {
			err := n.admin.RefreshMap(ctx)
			return n.topology.Map(), err
		},
		HoldBatches: n.proxy.HoldBatches,
		Ctx:         n.Ctx, Background: n.Background, Logger: n.Log,
	})
	s.Handle(n.Bus)
	return s
}
