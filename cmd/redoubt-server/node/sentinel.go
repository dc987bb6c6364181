package node

import (
	"context"
	"time"

	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

// What the node does for Sentinel ports; slotmap/sentinel.go tells which node they name.

// cutOffTimeouts is for how many node time-outs a node that hears no metadata leader still trusts
// its map. An election takes less.
const cutOffTimeouts = 3

// metaContact implements server.Contact.
type metaContact struct{ *Node }

// CatchUp commits nothing, so a node without a leader may try it again and again.
func (n metaContact) CatchUp(ctx context.Context) bool {
	m := n.admin.fetchLeadersMap(ctx, n.NodeTimeout())
	return m != nil && m.Version <= n.topology.Map().Version
}

// NextCheck lets an idle node wake for its heartbeats only.
func (metaContact) NextCheck() time.Duration { return replica.UntilAligned(time.Millisecond) }

// CutOff reports whether the others may have named another node without this one hearing of it.
func (n metaContact) CutOff() bool {
	member := n.topology.MetaMember()
	return member == nil || member.HeardLeader() == "" &&
		member.Replica().LeaderSilence() > cutOffTimeouts*n.NodeTimeout()
}

// nameAnother has another node named, if this one is. A node that stops calls it when its clients
// have their last replies: clients that hear of the change drop the commands that are under way. If
// it fails, the change comes when this node is marked as failed.
func (n *Node) nameAnother() {
	named := n.topology.Map().SentinelMaster()
	if named == nil || named.ID != n.topology.Self() || n.Err() != nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), n.ContactTimeout())
	defer cancel()
	if _, err := n.topology.Change(ctx, slotmap.NameAnother(named.ID)); err != nil {
		n.Log.Info("the Sentinel ports still name this node", "error", err)
	}
}
