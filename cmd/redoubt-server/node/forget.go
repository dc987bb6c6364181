package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/resp/server/cluster"
	"github.com/redoubtdb/redoubt/slotmap"
)

// CLUSTER FORGET marks a node as leaving. The leaders of its groups then remove it, and after them
// the metadata leader takes it out of the map. The node deletes its data when it sees that. So
// FORGET is refused if the node may have the only copy of keys. A node that says that it has left
// already is taken out of the map directly, since its groups may have no leader.

// errForgetLast is errOthersFailed for FORGET, which is sent to another node.
var errForgetLast = replyError("ERR all other nodes with the data of the node to be forgotten " +
	"have failed: start one of them, or FORGET them, first")

// errForgetSuccessor refuses FORGET of the node that a leaving master waits for.
var errForgetSuccessor = replyError("ERR the master of the node to be forgotten is being " +
	"forgotten too, and has no other replica to hand its keys to: give it one first")

// errForgetOnlyStaying refuses FORGET of the only node that is not leaving.
var errForgetOnlyStaying = replyError("ERR all other nodes are leaving the cluster, so that node " +
	"has to stay: start it if it is down. " +
	"If it is gone for good, stop the remaining nodes and remove their files")

// errForgetWaits is errTimedOut for FORGET.
var errForgetWaits = replyError("ERR the node is not forgotten yet, and the work goes on: one of " +
	"its groups copies data or has no leader, which CLUSTER GROUPS on their other members shows, " +
	"or another member's disk is slow")

// Forget implements CLUSTER FORGET: the node is removed from its group, then from the map, for the
// whole cluster at once.
func (ms *membership) Forget(ctx context.Context, id slotmap.NodeID) error {
	if id != "" && id == ms.identity.Record().OpenJoin.JoinNode {
		// If the map has the node afterwards, the join has succeeded after all.
		if err := ms.giveUpJoin(ctx); err != nil || ms.topology.Map().Node(id) == nil {
			return err
		}
	}
	ms.awaitMasterInMap(ctx)
	m := ms.topology.Map()
	if m.Node(id) == nil && ms.forgotten.node(id) != nil { // it may have joined again since
		var err error
		if m, err = ms.changeForClient(ctx, slotmap.NoChange()); err != nil {
			return clientError(err)
		}
	}
	switch {
	case id == ms.topology.Self():
		return replyError(cluster.ErrForgetSelf)
	case m.Node(id) == nil && ms.forgotten.node(id) != nil:
		return nil
	case m.Node(id) == nil:
		return fmt.Errorf("ERR Unknown node %s", id)
	case masterOf(m.GroupOf(ms.topology.Self())) == id:
		return replyError(cluster.ErrForgetMaster)
	case isLastLiveMember(m, m.Node(id)), isLastFormerMember(m, m.Node(id)):
		return errForgetLast
	}
	ctx, cancel := context.WithTimeout(ctx, adminTimeout)
	defer cancel()
	err := ms.setLeaving(ctx, m, id)
	if node := m.Node(id); errors.Is(err, slotmap.ErrLastHolder) && ms.hasLeft(ctx, node) {
		if err := ms.removeDirectly(ctx, node); err != nil {
			return err
		}
	} else if errors.Is(err, slotmap.ErrLastHolder) && waitsToHandOver(m, node) {
		return errForgetSuccessor
	} else if errors.Is(err, slotmap.ErrBadChange) { // SetLeaving has no other reason for it
		return errForgetOnlyStaying
	} else if err != nil && !errors.Is(err, slotmap.ErrNoNode) {
		return clientError(err)
	}
	gone := func() bool { return ms.topology.Map().Node(id) == nil }
	removing, stop := context.WithTimeout(ctx, ms.contactTimeout()) // a node time-out may outlast ctx
	defer stop()
	if !ms.until(removing, gone) && ms.hasLeft(ctx, m.Node(id)) {
		// The node has left already, but a group without a leader cannot remove it. It will never
		// vote again, so take it out of the map directly.
		_ = ms.removeDirectly(ctx, m.Node(id))
	}
	if !ms.until(ctx, gone) {
		return errForgetWaits
	}
	ms.awaitAlone(ctx, m.Node(id))
	return nil
}

// awaitAlone waits a moment until a forgotten node that answers has begun anew. Before that a MEET
// would take it for a member, and do nothing.
func (ms *membership) awaitAlone(ctx context.Context, node *slotmap.Node) {
	if node.Failed {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, ms.nodeTimeout())
	defer cancel()
	ms.until(ctx, func() bool {
		them, err := ms.askWho(ctx, node.BusAddr())
		return err != nil || them.Node != node.ID || them.Cluster != ms.topology.Map().ClusterID
	})
}

// removeDirectly takes a node that has left out of the map, without waiting for its groups. Its
// errors are for the client.
func (ms *membership) removeDirectly(ctx context.Context, n *slotmap.Node) error {
	for {
		m := ms.topology.Map()
		if err := ms.checkFormerCopies(ctx, m, n.ID); err != nil {
			return err
		}
		_, err := ms.topology.Change(ctx, m.Leave(n.ID, n.Incarnation))
		newer := func() bool { return ms.topology.Map() != m }
		if !errors.Is(err, slotmap.ErrVersion) {
			return clientError(err)
		}
		if !ms.until(ctx, newer) {
			return errTimedOut
		}
	}
}

// checkFormerCopies refuses FORGET of the last member of a group with slots while a former member
// may have the keys, which it would delete when the group ends.
func (ms *membership) checkFormerCopies(
	ctx context.Context, m *slotmap.Map, id slotmap.NodeID,
) error {
	g := m.GroupOf(id)
	if g == nil || len(g.Members) > 1 || m.Count(g.ID) == 0 {
		return nil
	}
	for _, former := range g.Former {
		if former != id && ms.mayHaveCopy(ctx, m.Node(former), g) {
			return fmt.Errorf("ERR node %s has left the group of the node to be forgotten, and may "+
				"have the only copy of its keys: send it CLUSTER REPLICATE %s, and then "+
				"CLUSTER FAILOVER TAKEOVER, or, if it is gone for good, FORGET it first", former, id)
		}
	}
	return nil
}

// mayHaveCopy reports whether a node may have a data member's store of a group. One that does not
// answer may, unless it has left the cluster, or has failed and is being forgotten.
func (ms *membership) mayHaveCopy(ctx context.Context, n *slotmap.Node, g *slotmap.Group) bool {
	key := memberKey{g.ID, roleData, g.Generation}
	if n.ID == ms.topology.Self() {
		members, err := ms.groups.storedMembers()
		return err != nil || slices.Contains(members, key)
	}
	asking, cancel := context.WithTimeout(ctx, lostNodeTimeout)
	defer cancel()
	if stored, err := ms.groups.askStored(asking, n, key); err == nil {
		return stored
	}
	return !(n.Failed && n.Leaving) && !ms.hasLeft(ctx, n)
}

// setLeaving marks a node of the map m as leaving. If m is stale and the node has a new
// incarnation, it retries with a newer map.
func (ms *membership) setLeaving(ctx context.Context, m *slotmap.Map, id slotmap.NodeID) error {
	for {
		_, err := ms.changeForClient(ctx, m.SetLeaving(id))
		newer := func() bool { return ms.topology.Map() != m }
		if !errors.Is(err, slotmap.ErrIncarnation) || !ms.until(ctx, newer) {
			return err
		}
		m = ms.topology.Map()
	}
}

// isLastLiveMember reports whether a node is up and has or gets slots, while all other members of
// its group that stay have failed. It could not leave until one of them is back.
func isLastLiveMember(m *slotmap.Map, n *slotmap.Node) bool {
	g := m.Group(n.Group)
	return g != nil && !n.Failed && !n.Leaving && hasOrGetsSlots(m, g.ID) && m.OthersFailed(g, n.ID)
}

// waitsToHandOver reports whether the master of a node's group is up, and is being forgotten.
func waitsToHandOver(m *slotmap.Map, n *slotmap.Node) bool {
	master := m.Node(masterOf(m.Group(n.Group)))
	return master != nil && master.Leaving && !master.Failed
}

// isLastFormerMember is isLastLiveMember for the groups that list the node in Group.Former.
func isLastFormerMember(m *slotmap.Map, n *slotmap.Node) bool {
	return !n.Failed && !n.Leaving && slices.ContainsFunc(m.Groups(), func(g *slotmap.Group) bool {
		return slices.Contains(g.Former, n.ID) && m.Count(g.ID) > 0 && m.OthersFailed(g, n.ID)
	})
}

// hasOrGetsSlots reports whether a group has slots, or is the target of a migration under way.
func hasOrGetsSlots(m *slotmap.Map, id slotmap.GroupID) bool {
	return m.Count(id) > 0 || slices.ContainsFunc(m.Migrations(), func(mig *slotmap.Migration) bool {
		return mig.To == id && mig.Phase.Active()
	})
}

// hasLeft asks a node of the map whether it still belongs to this cluster.
func (ms *membership) hasLeft(ctx context.Context, node *slotmap.Node) bool {
	them, err := ms.askWho(ctx, node.BusAddr())
	return err == nil && them.hasLeft(node, ms.topology.Map().ClusterID)
}

// hasLeft reports whether the process that answers at a node's address does not belong to the
// cluster any more: it was reset while it could not reach the others, and has lost its data; or it
// never got the answer to its request to join, and an operator has ended the join: then it keeps
// its data for itself.
func (h *nodeInfo) hasLeft(node *slotmap.Node, cluster string) bool {
	stayedAlone := h.Node == node.ID && h.Cluster != cluster &&
		slices.Contains(h.AbandonedJoins, cluster)
	return stayedAlone || slices.Contains(h.FormerIDs, node.ServerID())
}

// forgetRepeatLimit is how long a repeated CLUSTER FORGET of the same node is answered OK:
// redis-cli sends it to every node of the cluster.
const forgetRepeatLimit = 60 * time.Second

// forgotten are the nodes that left the map a short while ago. Groups may still need their votes
// for the change of configuration that removes them.
type forgotten struct {
	log   *slog.Logger
	mu    sync.Mutex // guards nodes
	nodes map[slotmap.NodeID]formerNode
}

// formerNode is a node as the map had it last.
type formerNode struct {
	*slotmap.Node
	at time.Time
}

// watch records the nodes that leave the map, so that FORGET can be repeated on any node. It also
// warns when the cluster becomes a single group of two.
func (f *forgotten) watch(before, now *slotmap.Map) {
	if twoNodesOneGroup(now) && !twoNodesOneGroup(before) {
		f.log.Warn("a group of two has no third node for a witness: its writes wait for both members, " +
			"and the loss of either stops it")
	}
	for _, node := range before.Nodes() {
		if now.Node(node.ID) == nil {
			f.add(node)
		}
	}
}

func (f *forgotten) add(n *slotmap.Node) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.nodes == nil {
		f.nodes = make(map[slotmap.NodeID]formerNode)
	}
	f.nodes[n.ID] = formerNode{n, time.Now()}
}

// node is a node that has left, nil if none has that id.
func (f *forgotten) node(id slotmap.NodeID) *slotmap.Node {
	f.mu.Lock()
	defer f.mu.Unlock()
	for id, d := range f.nodes {
		if time.Since(d.at) > forgetRepeatLimit {
			delete(f.nodes, id)
		}
	}
	return f.nodes[id].Node
}

// twoNodesOneGroup reports whether a cluster of two nodes has them in one group.
func twoNodesOneGroup(m *slotmap.Map) bool {
	return len(m.Nodes()) == 2 && len(m.Groups()) == 1
}
