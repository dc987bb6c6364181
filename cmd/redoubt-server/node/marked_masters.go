package node

import (
	"context"
	"slices"
	"time"

	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

// What clients are told about a master that is marked as failed.
//
// The mark only says that the metadata leader cannot call the master. Its group may still have a
// majority, and then no failover follows. Some clients send nothing to a node whose health in
// CLUSTER SHARDS is "fail". But they also need that word for a dead master, to look for a new one.
//
// So each node dials the client port of every marked master with slots, and calls it online while
// that succeeds.

// AcceptsClients implements server.Topology.
func (t *topology) AcceptsClients(n *slotmap.Node) bool {
	accepting := t.accepting.Load()
	return accepting != nil && slices.Contains(*accepting, n.ID)
}

// markedMastersLoop keeps AcceptsClients up to date, until the node stops.
func (ms *membership) markedMastersLoop() {
	for sleep(ms.ctx, replica.UntilAligned(time.Second)) {
		m := ms.topology.Map()
		marked := func(n *slotmap.Node) bool { return n.Failed && getsClients(m, n) }
		var accepting []slotmap.NodeID
		for _, n := range probeNodes(m, marked, ms.reachesClientPort) {
			accepting = append(accepting, n.ID)
		}
		ms.topology.accepting.Store(&accepting)
	}
}

func (ms *membership) reachesClientPort(n *slotmap.Node) bool {
	ctx, cancel := context.WithTimeout(ms.ctx, time.Second)
	defer cancel()
	c, err := ms.dep.Bus.Dial(ctx, n.ClientAddr())
	if err == nil {
		_ = c.Close()
	}
	return err == nil
}
