package node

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
func (gs *groups) checkRemovals() map[*shardgroup.Group]removal {
	removals := make(map[*shardgroup.Group]removal)
	m := gs.topology.Map()
	for _, g := range gs.running(nil) {
		if gs.isListed(m, g) || g.Generation() < generationOf(m, g.ID()) {
			continue
		}
		r := removal{ended: m.Group(g.ID()) == nil, lastIndex: g.Replica().LastIndex()}
		r.confirmed = !r.ended && hasTermOf(m, g) && gs.isRemoved(gs.ctx, g)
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

func (gs *groups) isRemoved(ctx context.Context, g *shardgroup.Group) bool {
	ctx, cancel := context.WithTimeout(ctx, gs.nodeTimeout())
	defer cancel()
	return g.Removed(ctx)
}

// removeMember closes a member, and removes its store. The caller holds mu.
func (gs *groups) removeMember(s memberKey, proof identity.Proof) {
	gs.stopGroup(s)
	gs.log.Info("this node is no longer a member of the group; removing its copy", "group", s.group,
		"witness", s.role == roleWitness)
	if err := gs.removeStore(s, proof); err != nil {
		gs.log.Error("removing a group's data", "group", s.group, "error", err)
		if persistence.IsDiskFull(err) {
			gs.undeleted[s] = proof
		}
	}
}

// removeStore removes the store of a closed member. The caller holds mu.
func (gs *groups) removeStore(s memberKey, proof identity.Proof) error {
	if err := gs.noteMapLocked(); err != nil {
		return err
	}
	if err := gs.identity.RemoveStore(s.store(), proof); err != nil {
		return err
	}
	delete(gs.shelved, s)
	return nil
}

// isUndeleted reports whether a store waits for retryDeletions. The caller holds mu.
func (gs *groups) isUndeleted(s memberKey) bool {
	_, waits := gs.undeleted[s]
	return waits
}

// retryDeletions removes the stores that removeMember could not: it takes space to write the list
// of stores without them. A member that the map lists again keeps its store. The caller holds mu.
func (gs *groups) retryDeletions(m *slotmap.Map) {
	maps.DeleteFunc(gs.undeleted, func(s memberKey, proof identity.Proof) bool {
		if roleOf(m, gs.identity.Record().Node, s.group) == s.role {
			return true
		}
		// Unlike removeStore alone, keep the store until the map is saved.
		return gs.saveMapLocked() == nil && gs.removeStore(s, proof) == nil
	})
}

// removeStrayStores removes what is left of metadata groups that this node is no longer a member
// of.
func (gs *groups) removeStrayStores() {
	names, err := gs.dep.Storage.GroupNames()
	if err != nil {
		gs.log.Warn("listing the data directory", "error", err)
		return
	}
	for _, name := range names {
		if !isStrayMeta(name, gs.topology.Map()) {
			continue
		}
		if err := gs.identity.NoteMap(gs.topology.Map()); err != nil {
			gs.log.Warn("keeping a stray store", "store", name, "error", err)
			return
		}
		gs.log.Info("removing the metadata of a former cluster", "store", name)
		proof := identity.Proof{Joined: gs.topology.Map()}
		if err := gs.identity.RemoveStore(name, proof); err != nil {
			gs.log.Warn("removing a stray store", "store", name, "error", err)
		}
	}
}

// removeLeftovers sets aside the stores of groups that had ended when this node started. It first
// makes sure of its map: an old one also lacks later groups, whose members must keep their votes.
func (gs *groups) removeLeftovers() {
	gs.mu.lock()
	none := len(gs.absent) == 0
	gs.mu.unlock()
	if none || gs.topology.MetaLeader() == "" {
		return
	}
	ctx, cancel := context.WithTimeout(gs.ctx, gs.contactTimeout())
	defer cancel()
	m, err := gs.topology.currentMap(ctx)
	gs.mu.lock()
	defer gs.mu.unlock()
	if err != nil || gs.closing || m.ClusterID != gs.identity.Record().Cluster {
		return
	}
	gs.absent = slices.DeleteFunc(gs.absent, func(s memberKey) bool {
		return gs.topology.Map().Group(s.group) == nil && gs.removeStore(s, identity.Proof{}) == nil
	})
}

// setAsideSize is how much the directory set-aside holds.
type setAsideSize struct {
	stores int
	bytes  int64
}

// measureSetAside brings setAside up to date, so that INFO need not wait for the disk.
func (gs *groups) measureSetAside() {
	stores, bytes := gs.dep.Storage.SetAsideSize()
	gs.setAside.Store(&setAsideSize{stores, bytes})
}
