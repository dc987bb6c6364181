package membership

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/redoubtdb/redoubt/metaraft/process"
	"github.com/redoubtdb/redoubt/resp/server/cluster"
	"github.com/redoubtdb/redoubt/shardgroup"
	"github.com/redoubtdb/redoubt/slotmap"
)

// CLUSTER RESET is FORGET of this node (forget.go), and then a new beginning. It goes on only when
// the map lacks the node, or has nothing else. So a node never takes a vote with it that a group
// still counts, and what remains of a dead cluster cannot be reset.
//
// RESET adds one step to FORGET: the last member of a group first gives up the group's slots, as
// by DELSLOTS. An entry of the group's log decides whether they are empty, so no acknowledged write
// is lost, although clients may write all the time.

const (
	// resetTimeout bounds the wait for the removal. The transfer and leaving take about fifty round
	// trips.
	resetTimeout = 20 * time.Second
	// leavePollInterval is how often a leaving node asks for the map.
	leavePollInterval = 50 * time.Millisecond

	resetWayOut = ". Start the nodes that are down. If they are gone for good, run " +
		"redoubt-cluster recover (CLUSTER RECOVER), or stop this node and move its files aside"
)

// Errors of CLUSTER RESET.
var (
	errKeysInside = process.ReplyError(cluster.ErrResetKeys)
	errResetLast  = process.ReplyError("ERR the cluster cannot confirm the removal of this node, as " +
		"those that would take its place have failed, so it stays until they are forgotten" + resetWayOut)
	// ErrCannotLeave is returned before anything has changed.
	ErrCannotLeave = process.ReplyError("ERR the cluster cannot confirm the removal of this node, " +
		"as the metadata group or one of its other groups has no leader, so it stays" + resetWayOut)
	// ErrStillLeaving is returned when the node may be marked as leaving.
	ErrStillLeaving = process.ReplyError("ERR the cluster has not confirmed the removal of this " +
		"node yet, and may still do it: a group copies data, or needs its vote" + resetWayOut)
)

// Reset implements CLUSTER RESET. With hard the node gets a new id.
func (ms *Membership) Reset(ctx context.Context, hard bool) error {
	ms.AwaitMasterInMap(ctx)
	if !ms.UntilJoined(ctx, ms.agent.Changing.Start) {
		return errBusy
	}
	defer ms.agent.Changing.Finish()
	if err := ms.checkReset(ctx); err != nil {
		return err
	}
	if err := ms.leave(ctx); err != nil {
		return err
	}
	if err := ms.agent.BeginAnew(hard); err != nil {
		return fmt.Errorf("ERR the reset has begun, and goes on when the disk can be written; "+
			"send it again if the node is restarted before: %w", err)
	}
	return nil
}

// hasLeftCluster reports whether all that remains of a reset is the new beginning.
func (ms *Membership) hasLeftCluster() bool {
	return ms.identity.Resetting() || ms.topology.Map().Node(ms.topology.Self()) == nil
}

// checkReset returns the refusals that can be foreseen, and changes nothing.
func (ms *Membership) checkReset(ctx context.Context) error {
	if ms.identity.IsJoining() {
		return ms.JoiningError()
	}
	if err := ms.identity.CheckWritable(); err != nil && !ms.identity.Resetting() {
		return fmt.Errorf("ERR %w", err) // the new beginning would fail
	}
	ctx, cancel := context.WithTimeout(ctx, process.AdminTimeout)
	defer cancel()
	ready := func() bool { return ms.hasLeftCluster() || ms.groupsHaveLeaders(ctx) }
	if !ms.Until(ctx, ready) {
		return ErrCannotLeave
	}
	own, m := ms.agent.OwnMember(), ms.topology.Map() // the first waits for a new beginning
	me := m.Node(ms.topology.Self())
	if me == nil || ms.identity.Resetting() {
		return nil
	}
	otherIsUp := func(n *slotmap.Node) bool { return n != me && isUp(n) }
	switch group := m.Group(me.Group); {
	case group.Master() == me.ID && !me.Leaving && own != nil && own.Machine().Keys() > 0:
		return errKeysInside
	case group != nil && m.OthersFailed(group, me.ID), isLastFormerMember(m, me),
		len(m.Nodes()) > 1 && !slices.ContainsFunc(m.Nodes(), otherIsUp):
		return errResetLast
	}
	ms.awaitWitnessRemoved(ctx, me.ID)
	return nil
}

// groupsHaveLeaders reports whether the metadata group commits, and each data group has a leader
// that would have to remove this node, or to release slots.
func (ms *Membership) groupsHaveLeaders(ctx context.Context) bool {
	if ms.changeBriefly(ctx, slotmap.NoChange()) != nil {
		return false
	}
	members, m, self := ms.agent.Running(nil), ms.topology.Map(), ms.topology.Self()
	return !slices.ContainsFunc(m.Groups(), func(g *slotmap.Group) bool {
		led := func(own *shardgroup.Group) bool { return own.ID() == g.ID && own.Leader() != "" }
		// A member that its leader has just removed hears from it no more.
		return g.Lists(self) && (m.Count(g.ID) > 0 || m.Staying(g.ID, self) > 0) &&
			!slices.ContainsFunc(members, led) && (g.Leader == self || !isUp(m.Node(g.Leader)))
	})
}

func isUp(n *slotmap.Node) bool { return n != nil && !n.Failed }

// leave has the cluster forget this node, or waits until all other nodes have left. It repeats what
// fails, since those may be leaving at the same time.
func (ms *Membership) leave(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, resetTimeout)
	defer cancel()
	for !ms.hasLeftCluster() && !ms.endCluster(ctx) {
		m, self, member := ms.topology.Map(), ms.topology.Self(), ms.topology.MetaMember()
		if me := m.Node(self); me == nil || me.Leaving {
			if member != nil { // its log may end before the entry that removes this node
				ms.findNewerMap(member, new(process.Rounds))
			}
		} else if errors.Is(ms.changeBriefly(ctx, m.SetLeaving(self)), slotmap.ErrLastHolder) {
			switch err := ms.GiveBack(ctx, m, m.Ranges(me.Group)); {
			case errors.Is(err, ErrSlotsInUse):
				return errKeysInside
			case errors.Is(err, errMissedSteps):
				return err
			}
		}
		if !process.Sleep(ctx, leavePollInterval) && !ms.hasLeftCluster() {
			return ErrStillLeaving
		}
	}
	return nil
}

// endCluster reports whether this node is its whole cluster, and has no slots. If so, no change of
// the map is taken any more, or a node could still join.
func (ms *Membership) endCluster(ctx context.Context) bool {
	member := ms.topology.MetaMember()
	alone := func(m *slotmap.Map) bool {
		return len(m.Nodes()) == 1 && m.Assigned() == 0 &&
			len(member.Replica().Configuration().Servers) == 1
	}
	if member == nil || !alone(ms.topology.Map()) {
		return false
	}
	if ms.topology.BlockChanges(ctx) == nil {
		if m, err := ms.topology.Commit(ctx, member, slotmap.NoChange()); err == nil && alone(m) {
			// Nodes that have just been removed may not know it yet, and can only ask this one.
			process.CallAll(ms.topology.ForgottenNodes(), func(n *slotmap.Node) {
				ms.awaitAlone(ctx, n, process.CallTimeout)
			})
			return true
		}
	}
	ms.topology.AllowChanges()
	return false
}

// changeBriefly commits a change, but does not wait long for this node's map to show it: the
// metadata leader may have removed this node by then.
func (ms *Membership) changeBriefly(ctx context.Context, c slotmap.Change) error {
	ctx, cancel := context.WithTimeout(ctx, ms.ContactTimeout())
	defer cancel()
	_, err := ms.topology.Change(ctx, c)
	return err
}
