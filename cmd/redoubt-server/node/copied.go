package node

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/redoubtdb/redoubt/slotmap"
)

// Two processes that are the same node.
//
// An operator may copy a node's files, or just its cluster-config-file, to make another node, or
// start a clone of a whole machine. To the cluster that looks like a node that has moved or lost
// its disk. It would shut out the original and go on with the copy, which lacks the writes
// acknowledged since.
//
// So a node that starts, or finds that the map has another address for it, checks whether another
// process answers there under its name. If so it exits, before it has announced itself. It first
// asks its peers for that address: the original may have moved since the files were copied. A copy
// made while the node was alone has no peers to ask, and is detected at CLUSTER MEET.
//
// Silence at that address means nothing while the network is down, as on a clone that has just
// booted. So a node tells nobody its address, and does not rejoin, until it has looked for the
// original after hearing from a peer (checkUnique).

// copyTimeout bounds each call that looks for a copy. It is short because normally no process
// answers at an address that a node has left.
const copyTimeout = 500 * time.Millisecond

// errCopies refuses to let two copies meet.
var errCopies = replyError("ERR that node has the id of this one, as its files were copied: " +
	"send one of them CLUSTER RESET HARD first")

// errLoneCopy refuses to let a copy into the cluster of the first process.
var errLoneCopy = replyError("ERR the node that is alone has the id of one that runs in the " +
	"cluster, as its files were copied: send it CLUSTER RESET HARD first")

var errIsCopy = errors.New("another process runs as this node")

// isCopy reports whether h describes the node id, but another process than run.
func (h *nodeInfo) isCopy(id slotmap.NodeID, run string) bool {
	return h.Node == id && h.Run != "" && h.Run != run
}

// endIfCopy ends this process, and returns true, if another process runs as the same node.
func (v *addresses) endIfCopy() bool {
	online := v.askPeers()
	found := v.endIfOriginalRuns()
	if online && !found {
		v.unique.Store(true)
	}
	return found
}

// checkUniqueAt is checkUnique before a call to the peer at addr, which has to answer first.
func (v *addresses) checkUniqueAt(ctx context.Context, addr string, limit time.Duration) error {
	if v.unique.Load() {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	if err := v.sendAddresses(ctx, addr, nil); err != nil {
		return err
	}
	return v.checkUnique()
}

// askDistantPeers is checkUniqueAt for peers that are too far away to answer tellPeers in time. The
// map can still be changed over such links.
func (v *addresses) askDistantPeers() {
	v.callPeers(func(addr string) { _ = v.checkUniqueAt(v.ctx, addr, joinCallTimeout) })
}

// checkUnique ends this process if the original runs. Call it when a peer has been heard. Once it
// has found none it does not look again.
func (v *addresses) checkUnique() error {
	if !v.unique.Load() && v.endIfOriginalRuns() {
		return errIsCopy
	}
	v.unique.Store(true)
	return nil
}

// endIfOriginalRuns is endIfCopy with the addresses that are known already.
func (v *addresses) endIfOriginalRuns() bool {
	m, self := v.topology.Map(), v.topology.Self()
	known := m.Node(self)
	if known == nil || len(m.Nodes()) < 2 {
		return false
	}
	ctx, cancel := context.WithTimeout(v.ctx, copyTimeout)
	defer cancel()
	addr := v.newest(known).BusAddr()
	body, err := v.bus.CallMember(ctx, addr, methodNodeInfo, nil)
	var them nodeInfo
	if err != nil || json.Unmarshal(body, &them) != nil || !them.isCopy(self, v.run) {
		return false
	}
	v.fail(fmt.Errorf("%w, %s, at %s: stop that one first if this is "+
		"to take its place; if its files were copied to make a new node, remove the cluster config "+
		"file and all that is in %s", errIsCopy, self, addr, dataPath(v.dep.Storage)))
	return true
}

// meetsLoneCopy reports whether one side of a MEET is a lone node whose id the other side's cluster
// lists, at an address where a different process answers under that id.
func (ms *membership) meetsLoneCopy(ctx context.Context, them *nodeInfo) bool {
	lone, addr := ms.nodeInfo(), them.ListedAt
	if known := ms.topology.Map().Node(them.Node); known != nil && them.Known == 1 {
		lone, addr = *them, ms.addresses.newest(known).BusAddr()
	}
	if lone.Known > 1 || addr == "" {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, copyTimeout)
	defer cancel()
	first, err := ms.askNodeInfo(ctx, addr)
	return err == nil && first.isCopy(lone.Node, lone.Run)
}

// askPeers learns the addresses that the others know, and tells them none.
func (v *addresses) askPeers() (answered bool) {
	ctx, cancel := context.WithTimeout(v.ctx, copyTimeout)
	defer cancel()
	var heard atomic.Bool
	v.callPeers(func(addr string) {
		if v.sendAddresses(ctx, addr, nil) == nil {
			heard.Store(true)
		}
	})
	return heard.Load()
}
