package node

import (
	"context"
	"errors"

	"github.com/redoubtdb/redoubt/metaraft/membership"
	"github.com/redoubtdb/redoubt/metaraft/process"
	"github.com/redoubtdb/redoubt/slotmap"
)

// A node with cluster-enabled no stands in for a redis-server on one machine. It is a cluster of
// one that takes all slots by itself, and its only client ports are standalone ports. It opens no
// bus port, so no other node can meet it, and it refuses the files of a node that has peers. To
// grow, it is started once more as a cluster node.

var errHasPeers = errors.New("cluster-enabled no is for a node that is alone, but this one is a " +
	"member of a cluster: leave that directive out, and set standalone-port instead")

// checkAlone returns errHasPeers if the node must be alone, and its map has other nodes.
func (n *Node) checkAlone() error {
	if n.Config.Load().Standalone.Alone && len(n.topology.Map().Nodes()) > 1 {
		return errHasPeers
	}
	return nil
}

// takeAllSlots returns when the node's group owns all slots, at a level that allows a standalone
// port. A node that has them already writes nothing, so it starts with a full disk too.
func (n *Node) takeAllSlots() error {
	if n.topology.Map().State() != slotmap.StateOK {
		if err := n.admin.AwaitLatestMap(n.Ctx); err != nil { // the config file's may be older
			return err
		}
		if err := n.checkAlone(); err != nil {
			return err
		}
	}
	if free := unassigned(n.topology.Map()); len(free) > 0 {
		if err := n.admin.AddSlots(n.Ctx, free); err != nil {
			return err
		}
		n.Log.Info("this node has taken all slots, since cluster-enabled is no")
	}
	ctx, cancel := context.WithTimeout(n.Ctx, process.SettleTimeout)
	defer cancel()
	n.Until(ctx, func() bool { return !membership.LevelWillRise(n.topology.Map(), n.Newest) })
	n.saves.dumpAtStart()
	return n.Err()
}

// unassigned returns the slots without an owner.
func unassigned(m *slotmap.Map) []slotmap.Range {
	var free []uint16
	for slot := range uint16(slotmap.SlotCount) {
		if m.Owner(slot) == "" {
			free = append(free, slot)
		}
	}
	return slotmap.RangesOf(free)
}
