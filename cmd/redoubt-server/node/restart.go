package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/redoubtdb/redoubt/metaraft"
	"github.com/redoubtdb/redoubt/metaraft/identity"
	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/resp/server/config"
	"github.com/redoubtdb/redoubt/shardgroup"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/shardgroup/verify"
	"github.com/redoubtdb/redoubt/slotmap"
)

// groupFailed acts on the failure of a member. It runs on one of the member's goroutines, for which
// closing the member waits, so a restart happens in the background. Errors that a restart cannot
// cure are faults of the disk or of the state, and end the node.
func (gs *groups) groupFailed(s memberKey, err error) {
	switch {
	case errors.Is(err, shardgroup.ErrHoldOver):
		gs.log.Warn("a member that was held is opened anew", "group", s.group)
		gs.reopenMember(s, nil)
	case errors.Is(err, replica.ErrTransferStuck):
		gs.log.Error("a member failed and is restarted", "error", err)
		gs.reopenMember(s, nil)
	case errors.Is(err, replica.ErrRolledBack) && (!gs.syncs() || s.role == roleWitness):
		// A witness does not know the appendfsync of the members that have lost the entries.
		gs.log.Error("A MAJORITY OF A GROUP HAS LOST ACKNOWLEDGED WRITES, "+
			"as can happen without appendfsync always; "+
			"this member discards its copy and fetches the leader's", "error", err)
		gs.reopenMember(s, replica.Discard)
	case errors.Is(err, verify.ErrDiverged), errors.Is(err, replica.ErrRolledBack):
		note := identity.Note{Cause: identity.Diverged, Group: s.group, Reason: err.Error()}
		if err := gs.identity.WriteNote(note); err != nil {
			gs.log.Error("it could not be noted that this node's state is wrong: "+
				"do not start it again with its data", "error", err)
		}
		gs.fail(err)
	default:
		gs.fail(err)
	}
}

// reopenMember opens a member anew, in the background.
func (gs *groups) reopenMember(s memberKey, between func(*persistence.GroupStore) error) {
	gs.background(func() {
		for _, g := range gs.running(func(g *shardgroup.Group) bool {
			return memberKeyOf(g) == s
		}) {
			_ = gs.reopen(g, between) // an error ends the node
		}
	})
}

// reopen closes a member, calls between (if not nil) with its store, and opens it again. It returns
// errChanging if the member was closed already. Any other error ends the node, except a full disk:
// then reconcile opens the member as soon as there is space.
func (gs *groups) reopen(g *shardgroup.Group, between func(*persistence.GroupStore) error) error {
	gs.mu.lock()
	defer gs.mu.unlock()
	s := memberKeyOf(g)
	if gs.closing || gs.open[s] != g {
		return errChanging
	}
	gs.stopGroup(s)
	err := gs.withStore(s, between)
	if m := gs.topology.Map(); err == nil && gs.sealOf(m, s.group) == "" {
		err = gs.startGroup(m, s)
	}
	if err != nil {
		gs.failUnlessFull(err)
		gs.formerStarted = false // so that reconcile also retries a former member
		return err
	}
	gs.formerStarted = gs.formerStarted && gs.open[s] != nil
	gs.useOwnGroup(gs.topology.Map())
	return nil
}

// withStore calls do, if that is not nil, with the store of a member that is closed.
func (gs *groups) withStore(s memberKey, do func(*persistence.GroupStore) error) error {
	if do == nil {
		return nil
	}
	store, err := gs.openStore(s)
	if err != nil {
		return err
	}
	return errors.Join(do(store), store.Close())
}

// metaFailed acts on the failure of the member of the metadata group.
func (gs *groups) metaFailed(member *metaraft.Member, err error) {
	if !errors.Is(err, replica.ErrTransferStuck) {
		gs.fail(fmt.Errorf("the metadata group: %w", err))
		return
	}
	gs.log.Error("the member of the metadata group failed and is restarted", "error", err)
	gs.mu.lock()
	defer gs.mu.unlock()
	if gs.closing || gs.topology.metaMember() != member {
		return
	}
	gs.closeMeta()
	if err := gs.openMeta(gs.topology.Map()); err != nil {
		gs.failUnlessFull(err)
	}
}

// configChanged acts on CONFIG SET.
func (gs *groups) configChanged(before, now *config.Config) {
	if before.Cluster.NodeTimeout != now.Cluster.NodeTimeout {
		gs.restarts.Add(1)
		gs.background(func() {
			defer gs.restarts.Add(-1)
			gs.restartMembers()
		})
	}
	if before.Memory != now.Memory {
		gs.useMemory(&now.Memory)
	}
}

// If a directive is changed on all nodes at once, the nodes restart their members one after
// another, so that each group keeps its majority: restartInterval apart, or closer in a large
// cluster. A member with many keys takes longer to restart, and the other nodes wait for it.
const (
	restartInterval = time.Second
	restartSpan     = 30 * time.Second // for all nodes
	restartLimit    = 30 * time.Minute // for members that are away
)

// restartDelay returns how long this node delays its restart, by its position in the map.
func (gs *groups) restartDelay() time.Duration {
	nodes := gs.topology.Map().Nodes()
	before := slices.IndexFunc(nodes, func(n *slotmap.Node) bool { return n.ID == gs.topology.Self() })
	return time.Duration(max(before, 0)) * min(restartInterval, restartSpan/time.Duration(len(nodes)))
}

// restartMembers makes a new cluster-node-timeout take effect: Raft's time-outs are fixed when
// a member starts, so each member is restarted, after its leadership was handed over.
func (gs *groups) restartMembers() {
	waiting, cancel := context.WithTimeout(gs.ctx, restartLimit)
	defer cancel()
	for waited := true; waited; { // stagger again: other nodes may have waited for the same member
		if !sleep(gs.ctx, gs.restartDelay()) {
			return
		}
		waited = false
		for _, g := range gs.running(nil) {
			waited = g.AwaitMembers(waiting) || waited
		}
	}
	gs.log.Info("cluster-node-timeout has changed: restarting this node's Raft members",
		"timeout", gs.nodeTimeout())
	ctx, cancel := context.WithTimeout(gs.ctx, gs.failoverTimeout())
	gs.handOver(ctx)
	cancel()
	for _, g := range gs.running(nil) {
		g.AwaitMembers(waiting)
		_ = gs.reopen(g, nil) // an error ends the node
	}
	gs.mu.lock()
	defer gs.mu.unlock()
	if gs.closing || gs.identity.Record().Replaces != "" {
		return
	}
	gs.closeMeta()
	if err := gs.openMeta(gs.topology.Map()); err != nil {
		gs.failUnlessFull(err)
		return
	}
	gs.log.Info("the new cluster-node-timeout is in effect")
}

// isRestarting reports whether a call of restartMembers is not over.
func (gs *groups) isRestarting() bool { return gs.restarts.Load() > 0 }
