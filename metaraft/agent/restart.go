package agent

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/redoubtdb/redoubt/metaraft"
	"github.com/redoubtdb/redoubt/metaraft/identity"
	"github.com/redoubtdb/redoubt/metaraft/process"
	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/resp/server/config"
	"github.com/redoubtdb/redoubt/shardgroup"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/shardgroup/verify"
	"github.com/redoubtdb/redoubt/slotmap"
)

// GroupFailed acts on the failure of a member. It runs on one of the member's goroutines, for which
// closing the member waits, so a restart happens in the background. Errors that a restart cannot
// cure are faults of the disk or of the state, and end the node.
func (ag *Agent) GroupFailed(s memberKey, err error) {
	switch {
	case errors.Is(err, shardgroup.ErrHoldOver):
		ag.Log.Warn("a member that was held is opened anew", "group", s.group)
		ag.reopenMember(s, nil)
	case errors.Is(err, replica.ErrTransferStuck):
		ag.Log.Error("a member failed and is restarted", "error", err)
		ag.reopenMember(s, nil)
	case errors.Is(err, replica.ErrRolledBack) && (!ag.Syncs() || s.role == roleWitness):
		// A witness does not know the appendfsync of the members that have lost the entries.
		ag.Log.Error("A MAJORITY OF A GROUP HAS LOST ACKNOWLEDGED WRITES, "+
			"as can happen without appendfsync always; "+
			"this member discards its copy and fetches the leader's", "error", err)
		ag.reopenMember(s, replica.Discard)
	case errors.Is(err, verify.ErrDiverged), errors.Is(err, replica.ErrRolledBack):
		note := identity.Note{Cause: identity.Diverged, Group: s.group, Reason: err.Error()}
		if err := ag.identity.WriteNote(note); err != nil {
			ag.Log.Error("it could not be noted that this node's state is wrong: "+
				"do not start it again with its data", "error", err)
		}
		ag.Fail(err)
	default:
		ag.Fail(err)
	}
}

// reopenMember opens a member anew, in the background.
func (ag *Agent) reopenMember(s memberKey, between func(*persistence.GroupStore) error) {
	ag.Background(func() {
		for _, g := range ag.Running(func(g *shardgroup.Group) bool {
			return MemberKeyOf(g) == s
		}) {
			_ = ag.reopen(g, between) // an error ends the node
		}
	})
}

// reopen closes a member, calls between (if not nil) with its store, and opens it again. It returns
// ErrChanging if the member was closed already. Any other error ends the node, except a full disk:
// then Reconcile opens the member as soon as there is space.
func (ag *Agent) reopen(g *shardgroup.Group, between func(*persistence.GroupStore) error) error {
	ag.mu.Lock()
	defer ag.mu.Unlock()
	s := MemberKeyOf(g)
	if ag.closing || ag.open[s] != g {
		return process.ErrChanging
	}
	ag.stopGroup(s)
	err := ag.withStore(s, between)
	if m := ag.topology.Map(); err == nil && ag.sealOf(m, s.group) == "" {
		err = ag.startGroup(m, s)
	}
	if err != nil {
		ag.failUnlessFull(err)
		ag.formerStarted = false // so that Reconcile also retries a former member
		return err
	}
	ag.formerStarted = ag.formerStarted && ag.open[s] != nil
	ag.useOwnGroup(ag.topology.Map())
	return nil
}

// withStore calls do, if that is not nil, with the store of a member that is closed.
func (ag *Agent) withStore(s memberKey, do func(*persistence.GroupStore) error) error {
	if do == nil {
		return nil
	}
	store, err := ag.openStore(s)
	if err != nil {
		return err
	}
	return errors.Join(do(store), store.Close())
}

// MetaFailed acts on the failure of the member of the metadata group.
func (ag *Agent) MetaFailed(member *metaraft.Member, err error) {
	if !errors.Is(err, replica.ErrTransferStuck) {
		ag.Fail(fmt.Errorf("the metadata group: %w", err))
		return
	}
	ag.Log.Error("the member of the metadata group failed and is restarted", "error", err)
	ag.mu.Lock()
	defer ag.mu.Unlock()
	if ag.closing || ag.topology.MetaMember() != member {
		return
	}
	ag.closeMeta()
	if err := ag.openMeta(ag.topology.Map()); err != nil {
		ag.failUnlessFull(err)
	}
}

// ConfigChanged acts on CONFIG SET.
func (ag *Agent) ConfigChanged(before, now *config.Config) {
	if before.Cluster.NodeTimeout != now.Cluster.NodeTimeout {
		ag.restarts.Add(1)
		ag.Background(func() {
			defer ag.restarts.Add(-1)
			ag.restartMembers()
		})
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
func (ag *Agent) restartDelay() time.Duration {
	nodes := ag.topology.Map().Nodes()
	before := slices.IndexFunc(nodes, func(n *slotmap.Node) bool { return n.ID == ag.topology.Self() })
	return time.Duration(max(before, 0)) * min(restartInterval, restartSpan/time.Duration(len(nodes)))
}

// restartMembers makes a new cluster-node-timeout take effect: Raft's time-outs are fixed when
// a member starts, so each member is restarted, after its leadership was transferred.
func (ag *Agent) restartMembers() {
	waiting, cancel := context.WithTimeout(ag.Ctx, restartLimit)
	defer cancel()
	for waited := true; waited; { // stagger again: other nodes may have waited for the same member
		if !process.Sleep(ag.Ctx, ag.restartDelay()) {
			return
		}
		waited = false
		for _, g := range ag.Running(nil) {
			waited = g.AwaitMembers(waiting) || waited
		}
	}
	ag.Log.Info("cluster-node-timeout has changed: restarting this node's Raft members",
		"timeout", ag.NodeTimeout())
	ctx, cancel := context.WithTimeout(ag.Ctx, ag.FailoverTimeout())
	ag.TransferAll(ctx)
	cancel()
	for _, g := range ag.Running(nil) {
		g.AwaitMembers(waiting)
		_ = ag.reopen(g, nil) // an error ends the node
	}
	ag.mu.Lock()
	defer ag.mu.Unlock()
	if ag.closing || ag.identity.Record().Replaces != "" {
		return
	}
	ag.closeMeta()
	if err := ag.openMeta(ag.topology.Map()); err != nil {
		ag.failUnlessFull(err)
		return
	}
	ag.Log.Info("the new cluster-node-timeout is in effect")
}

// IsRestarting reports whether a call of restartMembers is not over.
func (ag *Agent) IsRestarting() bool { return ag.restarts.Load() > 0 }
