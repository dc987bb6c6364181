package node

import (
	"context"
	"encoding/json"
	"fmt"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/slotmap"
)

// Two processes that are the same node.
//
// Somebody copies the files of a node, or its cluster-config-file alone, to make another node of
// them, or starts a copy of a whole machine. To the cluster that looks like a node that has moved,
// or has lost its disk: it would go on with the copy, which lacks what was acknowledged since, and
// the first process would have no place any more.
//
// So a node that starts, or finds that it is not where the map has it, looks whether another
// process answers there under its name, before it tells the others of itself. If so it ends. It
// asks the others first where that is: the node may have moved since the files were copied.

// copyTimeout bounds each wait for answers: nobody is at the address that a node has left.
const copyTimeout = 500 * time.Millisecond

// errCopies refuses to let two copies meet.
var errCopies = replyError("ERR that node has the id of this one, as its files were copied: " +
	"send one of them CLUSTER RESET HARD first")

// isCopy reports whether who answers is the node of this id, and not the process that asks.
func (h *nodeInfo) isCopy(id slotmap.NodeID, run string) bool {
	return h.Node == id && h.Run != "" && h.Run != run
}

// endIfCopy ends this node if another process is the same one.
func (v *addresses) endIfCopy() bool {
	m, self := v.topology.Map(), v.topology.Self()
	known := m.Node(self)
	if known == nil || len(m.Nodes()) < 2 {
		return false
	}
	v.askPeers()
	ctx, cancel := context.WithTimeout(v.ctx, copyTimeout)
	defer cancel()
	addr := v.newest(known).BusAddr()
	body, err := v.bus.CallMember(ctx, addr, methodNodeInfo, nil)
	var them nodeInfo
	if err != nil || json.Unmarshal(body, &them) != nil || !them.isCopy(self, v.run) {
		return false
	}
	v.fail(fmt.Errorf("another process runs as this node, %s, at %s: stop that one first if this is "+
		"to take its place; if its files were copied to make a new node, remove the cluster config "+
		"file and all that is in %s", self, addr, dataPath(v.dep.Storage)))
	return true
}

// askPeers learns the addresses that the others know, and tells them none.
func (v *addresses) askPeers() {
	ctx, cancel := context.WithTimeout(v.ctx, copyTimeout)
	defer cancel()
	var wg sync.WaitGroup
	for _, addr := range v.peerAddrs() {
		wg.Go(func() { _ = v.sendAddresses(ctx, addr, nil) })
	}
	wg.Wait()
}
