package node

import (
	"errors"

	"github.com/redoubtdb/redoubt/slotmap"
)

// How CLUSTER MEET refuses a copy of a node's files from when that node was alone.
//
// Such a copy has no peers, so it finds no original by itself (copied.go). It is refused even if
// the original is dead: it is the only voter in its logs, and would lead beside the real leaders.
// If the original has joined another cluster, that one lists the copy before it has asked
// (joinOnce). If others have joined the original, they have maps that the copy's log lacks
// (meetsCopyOfFounder).

// errCopies refuses to let two copies meet.
var errCopies = replyError("ERR that node has the id of this one, as its files were copied: " +
	"send one of them CLUSTER RESET HARD first")

// errLoneCopy refuses to let a copy into the cluster of its original.
var errLoneCopy = replyError("ERR the node that is alone has the id of one that runs in the " +
	"cluster, as its files were copied: send it CLUSTER RESET HARD first")

// errCopyOfMember is errLoneCopy for an original that need not run.
var errCopyOfMember = errors.New("the node that is alone has been a member of that cluster, " +
	"and its files do not show it: if they were copied, send it CLUSTER RESET HARD first; " +
	"otherwise FORGET it there")

// meetsLoneCopy reports whether one side of a MEET is a lone node whose id the other side's cluster
// lists, at an address where a different process answers under that id.
func (ms *membership) meetsLoneCopy(them *nodeInfo) bool {
	lone, addr := ms.nodeInfo(), them.ListedAt
	if known := ms.topology.Map().Node(them.Node); known != nil && them.Known == 1 {
		lone, addr = *them, ms.addresses.busAddr(known)
	}
	if lone.Known > 1 || addr == "" {
		return false
	}
	listed := ms.addresses.inquire(addr, ms.bus.CallAddr)
	return listed.isCopy(lone.Node, lone.Run)
}

// loneVersion returns the version of m if this node is alone, and no newer map can exist: it leads
// the cluster's first metadata group, and has applied its log. Otherwise it returns 0.
func (ms *membership) loneVersion(m *slotmap.Map) uint64 {
	member := ms.topology.metaMember()
	if len(m.Nodes()) > 1 || m.MetaGroup() != 0 || member == nil || !member.IsLeader() ||
		m.Version < member.MaxAppliedVersion() {
		return 0
	}
	return m.Version
}

// meetsCopyOfFounder reports whether one side of a MEET is alone, and lacks a map that the other
// side knows to be committed in the same cluster. before describes this node as it was before it
// called the other one: the lone side must be looked at last, since a node may be joining it.
func (ms *membership) meetsCopyOfFounder(before, them *nodeInfo) bool {
	lacks := func(lone, other *nodeInfo) bool {
		return lone.Cluster == other.Cluster && lone.LoneVersion != 0 &&
			lone.LoneVersion < other.Committed
	}
	return lacks(them, before) || lacks(new(ms.nodeInfo()), them)
}
