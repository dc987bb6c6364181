package membership

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/redoubtdb/redoubt/metaraft"
	"github.com/redoubtdb/redoubt/metaraft/process"
	"github.com/redoubtdb/redoubt/resp/server/cluster"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/slotmap"
)

// CLUSTER FORGET marks a node as leaving. The leaders of its groups then remove it, and after them
// the metadata leader takes it out of the map. The node begins anew when it sees that, and sets
// aside the stores whose removal no leader confirms (agent/stores.go).
//
// The last member of a group with slots cannot be forgotten, since it may still serve them. But a
// node that has given up its join never was a member, though the map lists it with its slots. If it
// says so, it is taken out of the map directly.
//
// Anybody may listen at a node's address, so FORGET proves only the cluster's key there, and never
// the password.

// errForgetLast is errOthersFailed for FORGET, which is sent to another node.
var errForgetLast = process.ReplyError("ERR all other nodes with the data of the node to be " +
	"forgotten have failed: start one of them, or FORGET them, first")

// errForgetSuccessor refuses FORGET of the node that a leaving master waits for.
var errForgetSuccessor = process.ReplyError("ERR the master of the node to be forgotten is being " +
	"forgotten too, and has no other replica to hand its keys to: give it one first")

// errForgetOnlyStaying refuses FORGET of the only node that is not leaving.
var errForgetOnlyStaying = process.ReplyError("ERR all other nodes are leaving the cluster, so " +
	"that node has to stay: start it if it is down. If it is gone for good, stop the remaining " +
	"nodes and move their files aside")

// errForgetWaits is ErrTimedOut for FORGET.
var errForgetWaits = process.ReplyError("ERR the node is not forgotten yet, and the work goes " +
	"on: one of its groups copies data or has no leader, which CLUSTER GROUPS on their other " +
	"members shows, or another member's disk is slow. If a majority is gone for good, run " +
	"redoubt-cluster recover")

// Forget implements CLUSTER FORGET: the node is removed from its group, then from the map, for the
// whole cluster at once.
func (ms *Membership) Forget(ctx context.Context, id slotmap.NodeID) error {
	if id != "" && id == ms.identity.Record().OpenJoin.JoinNode {
		// If the map has the node afterwards, the join has succeeded after all.
		if err := ms.giveUpJoin(ctx); err != nil || ms.topology.Map().Node(id) == nil {
			return err
		}
	}
	ms.AwaitMasterInMap(ctx)
	m := ms.topology.Map()
	if m.Node(id) == nil && ms.topology.ForgottenNode(id) != nil { // it may have joined again since
		var err error
		if m, err = ms.ChangeForClient(ctx, slotmap.NoChange()); err != nil {
			return process.ClientError(err)
		}
	}
	switch {
	case id == ms.topology.Self():
		return process.ReplyError(cluster.ErrForgetSelf)
	case m.Node(id) == nil && ms.topology.ForgottenNode(id) != nil:
		return nil
	case m.Node(id) == nil:
		return fmt.Errorf("ERR Unknown node %s", id)
	case m.GroupOf(ms.topology.Self()).Master() == id:
		return process.ReplyError(cluster.ErrForgetMaster)
	case IsLastLiveMember(m, m.Node(id)), isLastFormerMember(m, m.Node(id)):
		return errForgetLast
	}
	ctx, cancel := context.WithTimeout(ctx, process.AdminTimeout)
	defer cancel()
	ms.awaitWitnessRemoved(ctx, id)
	switch node, err := m.Node(id), ms.setLeaving(ctx, m, id); {
	case errors.Is(err, slotmap.ErrLastHolder) && ms.saysItHasLeft(ctx, node):
		if _, err := ms.ChangeForClient(ctx, slotmap.Leave(id, node.Incarnation)); err != nil {
			return process.ClientError(err)
		}
	case errors.Is(err, slotmap.ErrLastHolder) && waitsToTransfer(m, node):
		return errForgetSuccessor
	case errors.Is(err, slotmap.ErrBadChange): // SetLeaving has no other reason for it
		return errForgetOnlyStaying
	case errors.Is(err, process.ErrChanging):
		return ms.JoiningError()
	case err != nil && !errors.Is(err, slotmap.ErrNoNode):
		return process.ClientError(err)
	}
	if !ms.Until(ctx, func() bool { return ms.topology.Map().Node(id) == nil }) {
		return errForgetWaits
	}
	ms.awaitAlone(ctx, m.Node(id), ms.NodeTimeout())
	return nil
}

// awaitWitnessRemoved waits a moment until the group of which a node is the only member has removed
// its witness and its former members. They would set their stores aside if the group ended first.
func (ms *Membership) awaitWitnessRemoved(ctx context.Context, id slotmap.NodeID) {
	ctx, cancel := context.WithTimeout(ctx, process.SettleTimeout)
	defer cancel()
	ms.Until(ctx, func() bool {
		g := ms.topology.Map().GroupOf(id)
		return g == nil || len(g.Members) > 1 || g.Witness == "" && len(g.Former) == 0
	})
}

// awaitAlone waits until a forgotten node that answers has begun anew, and so has another key.
// Before that a MEET would take it for a member, and do nothing.
func (ms *Membership) awaitAlone(ctx context.Context, node *slotmap.Node, limit time.Duration) {
	if node.Failed {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	ms.Until(ctx, func() bool {
		return ms.inquire(node.BusAddr(), ms.Bus.CallMember).Node != node.ID
	})
}

// setLeaving marks a node of the map m as leaving. If m is stale and the node has a new
// incarnation, it retries with a newer map.
func (ms *Membership) setLeaving(ctx context.Context, m *slotmap.Map, id slotmap.NodeID) error {
	for {
		_, err := ms.ChangeForClient(ctx, m.SetLeaving(id))
		newer := func() bool { return ms.topology.Map() != m }
		if !errors.Is(err, slotmap.ErrIncarnation) || !ms.Until(ctx, newer) {
			return err
		}
		m = ms.topology.Map()
	}
}

// IsLastLiveMember reports whether a node is up and has or gets slots, while all other members of
// its group that stay have failed. It could not leave until one of them is back.
func IsLastLiveMember(m *slotmap.Map, n *slotmap.Node) bool {
	g := m.Group(n.Group)
	return g != nil && !n.Failed && !n.Leaving && hasOrGetsSlots(m, g.ID) && m.OthersFailed(g, n.ID)
}

// waitsToTransfer reports whether the master of a node's group is up, and is being forgotten.
func waitsToTransfer(m *slotmap.Map, n *slotmap.Node) bool {
	master := m.Node(m.Group(n.Group).Master())
	return master != nil && master.Leaving && !master.Failed
}

// isLastFormerMember is IsLastLiveMember for the groups that list the node in Group.Former.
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

// saysItHasLeft asks the process at a node's address for HasLeft.
func (ms *Membership) saysItHasLeft(ctx context.Context, node *slotmap.Node) bool {
	ctx, cancel := context.WithTimeout(ctx, ms.ContactTimeout())
	defer cancel()
	return ms.Bus.HasLeft(ctx, node.BusAddr(), node.ServerID())
}

// HasLeft reports whether this node has given up joining a cluster that lists it as serverID, or
// has begun anew since it had that name.
func (ms *Membership) HasLeft(cluster, serverID string) bool {
	me := ms.identity.Record()
	return serverID == me.ServerID() && slices.Contains(me.StillAbandoned(), cluster) ||
		slices.Contains(me.FormerIDs, serverID)
}

// methodRemoved is how a node of release 0.2.0 asks, during RESET, whether it has been removed.
const methodRemoved = "node.released"

// serveRemoved answers as the metadata leader: "yes" if the caller is out of the configuration. It
// hears a majority first: a leader that was paused may not know that it is deposed.
func (ms *Membership) serveRemoved(
	ctx context.Context, from bus.Identity, _ []byte,
) ([]byte, error) {
	member := ms.topology.MetaMember()
	if member == nil || !member.IsLeader() {
		return nil, metaraft.ErrNoLeader
	}
	term := member.Replica().Term()
	if !member.Replica().HasLeft(from.ServerID()) {
		return []byte("no"), nil
	}
	if !member.Replica().StillLeads(ctx, term) {
		return nil, metaraft.ErrNoLeader
	}
	return []byte("yes"), nil
}

// AwaitMasterInMap waits a moment until the map names the present master of this node's group. ROLE
// shows a failover before the map does, and commands that depend on roles go by the map.
func (ms *Membership) AwaitMasterInMap(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, process.SettleTimeout)
	defer cancel()
	ms.Until(ctx, func() bool {
		leader, group := ms.own.KnownLeader(), ms.topology.Map().GroupOf(ms.topology.Self())
		return group == nil || !slices.Contains(group.Members, leader) || group.Leader == leader ||
			ms.topology.MetaLeader() == ""
	})
}
