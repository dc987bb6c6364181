package agent

import (
	"context"
	"maps"
	"slices"

	"github.com/redoubtdb/redoubt/metaraft/identity"
	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/shardgroup"
	"github.com/redoubtdb/redoubt/slotmap"
)

// How stores leave this node. identity.RemoveStore decides whether a store is deleted or set aside;
// this file gathers the proof that it goes by.

// removal is the result of asking whether a member's group has removed it.
type removal struct {
	confirmed bool   // by the group's leader
	ended     bool   // the map lacks the group, so nobody can confirm it
	lastIndex uint64 // of the member's log before the leader was asked
}

// stillValid reports whether g may go, and has received no entries since that was asked. New
// entries mean that it may have been added again, with a vote, before this node's map shows that.
func (r removal) stillValid(g *shardgroup.Group) bool {
	return (r.confirmed || r.ended) && r.lastIndex == g.Replica().LastIndex()
}

// proof returns what is known of the store of g, which is about to be closed.
func (r removal) proof(g *shardgroup.Group) identity.Proof {
	if r.confirmed && r.stillValid(g) {
		return identity.Proof{Confirmed: true}
	}
	index, empty := g.EmptyAt()
	return identity.Proof{Empty: empty, Applied: index}
}

// checkRemovals returns a removal for each running member that the map no longer lists. It is
// confirmed if the leader has taken the member out of Raft's configuration, and the map has the
// term of its last entry.
func (ag *Agent) checkRemovals() map[*shardgroup.Group]removal {
	removals := make(map[*shardgroup.Group]removal)
	m := ag.topology.Map()
	for _, g := range ag.Running(nil) {
		if ag.isListed(m, g) || g.Generation() < GenerationOf(m, g.ID()) {
			continue
		}
		r := removal{ended: m.Group(g.ID()) == nil, lastIndex: g.Replica().LastIndex()}
		r.confirmed = !r.ended && hasTermOf(m, g) && ag.isRemoved(ag.Ctx, g)
		removals[g] = r
	}
	return removals
}

// hasTermOf reports whether a map has the term of a member's last entry. A member that comes back
// without its store begins in the map's term, and must not follow a leader from before that entry.
// The map does not get the term of a leader that has moved away, but that of its successor.
func hasTermOf(m *slotmap.Map, g *shardgroup.Group) bool {
	group := m.Group(g.ID())
	return group == nil || group.Term >= g.Replica().Last().Term
}

func (ag *Agent) isRemoved(ctx context.Context, g *shardgroup.Group) bool {
	ctx, cancel := context.WithTimeout(ctx, ag.NodeTimeout())
	defer cancel()
	return g.Removed(ctx)
}

// removeMember closes a member, and removes its store. The caller holds mu.
func (ag *Agent) removeMember(s memberKey, proof identity.Proof) {
	ag.stopGroup(s)
	ag.Log.Info("this node is no longer a member of the group; removing its copy", "group", s.group,
		"witness", s.role == roleWitness)
	if err := ag.removeStore(s, proof); err != nil {
		ag.Log.Error("removing a group's data", "group", s.group, "error", err)
		if persistence.IsDiskFull(err) {
			ag.undeleted[s] = proof
		}
	}
}

// removeStore removes the store of a closed member. The caller holds mu.
func (ag *Agent) removeStore(s memberKey, proof identity.Proof) error {
	if err := ag.noteMapLocked(); err != nil {
		return err
	}
	if err := ag.identity.RemoveStore(s.store(), proof); err != nil {
		return err
	}
	delete(ag.shelved, s)
	return nil
}

// isUndeleted reports whether a store waits for retryDeletions. The caller holds mu.
func (ag *Agent) isUndeleted(s memberKey) bool {
	_, waits := ag.undeleted[s]
	return waits
}

// retryDeletions removes the stores that removeMember could not: it takes space to write the list
// of stores without them. A member that the map lists again keeps its store. The caller holds mu.
func (ag *Agent) retryDeletions(m *slotmap.Map) {
	maps.DeleteFunc(ag.undeleted, func(s memberKey, proof identity.Proof) bool {
		if roleOf(m, ag.identity.Record().Node, s.group) == s.role {
			return true
		}
		// Unlike removeStore alone, keep the store until the map is saved.
		return ag.saveMapLocked() == nil && ag.removeStore(s, proof) == nil
	})
}

// RemoveStrayStores removes what is left of metadata groups that this node is no longer a member
// of.
func (ag *Agent) RemoveStrayStores() {
	names, err := ag.Deps.Storage.GroupNames()
	if err != nil {
		ag.Log.Warn("listing the data directory", "error", err)
		return
	}
	for _, name := range names {
		if !isStrayMeta(name, ag.topology.Map()) {
			continue
		}
		if err := ag.identity.NoteMap(ag.topology.Map()); err != nil {
			ag.Log.Warn("keeping a stray store", "store", name, "error", err)
			return
		}
		ag.Log.Info("removing the metadata of a former cluster", "store", name)
		proof := identity.Proof{Joined: ag.topology.Map()}
		if err := ag.identity.RemoveStore(name, proof); err != nil {
			ag.Log.Warn("removing a stray store", "store", name, "error", err)
		}
	}
}

// removeLeftovers sets aside the stores of groups that had ended when this node started. It first
// makes sure of its map: an old one also lacks later groups, whose members must keep their votes.
func (ag *Agent) removeLeftovers() {
	ag.mu.Lock()
	none := len(ag.absent) == 0
	ag.mu.Unlock()
	if none || ag.topology.MetaLeader() == "" {
		return
	}
	ctx, cancel := context.WithTimeout(ag.Ctx, ag.ContactTimeout())
	defer cancel()
	m, err := ag.topology.CurrentMap(ctx)
	ag.mu.Lock()
	defer ag.mu.Unlock()
	if err != nil || ag.closing || m.ClusterID != ag.identity.Record().Cluster {
		return
	}
	ag.absent = slices.DeleteFunc(ag.absent, func(s memberKey) bool {
		return ag.topology.Map().Group(s.group) == nil && ag.removeStore(s, identity.Proof{}) == nil
	})
}

// setAsideSize is how much the directory set-aside holds.
type setAsideSize struct {
	Stores int
	Bytes  int64
}

// measureSetAside brings SetAside up to date, so that INFO need not wait for the disk.
func (ag *Agent) measureSetAside() {
	stores, bytes := ag.Deps.Storage.SetAsideSize()
	ag.SetAside.Store(&setAsideSize{stores, bytes})
}
