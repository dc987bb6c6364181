package node

import (
	"errors"

	"github.com/redoubtdb/redoubt/metaraft"
	"github.com/redoubtdb/redoubt/metaraft/identity"
	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/shardgroup"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

// What a recovery of the whole cluster (metaraft/recovery/cluster.go) does to the members that run
// here. The seal is in the config file, and all else follows from it, also after a restart:
// openMeta and reconcile leave members closed, the topology takes no newer map, and the bus is
// refused to nodes that are not survivors.

var errStopping = errors.New("the node is stopping")

// sealing implements recovery.Members.
type sealing struct{ gs *groups }

// sealing returns what a recovery of the whole cluster may do to the members here.
func (gs *groups) sealing() sealing { return sealing{gs} }

// Seal implements recovery.Members.
func (s sealing) Seal(seal *identity.Seal) error {
	gs := s.gs
	gs.mu.lock()
	defer gs.mu.unlock()
	if gs.closing {
		return errStopping
	}
	if err := gs.saveMapLocked(); err != nil { // no newer one comes after a restart
		return err
	}
	if err := gs.identity.Amend(func(r *identity.Record) { r.Seal = seal }); err != nil {
		return err
	}
	gs.formerStarted = false
	if seal == nil {
		if err := gs.openMeta(gs.topology.Map()); err != nil {
			gs.failUnlessFull(err)
		}
		return nil
	}
	gs.closeMeta()
	gs.followSeals(gs.topology.Map())
	return nil
}

// ReadMeta implements recovery.Members.
func (s sealing) ReadMeta(read func(*persistence.GroupStore) error) error {
	gs := s.gs
	gs.mu.lock()
	defer gs.mu.unlock()
	if gs.closing || gs.identity.Record().Seal == nil {
		return errors.New("the node is not sealed")
	}
	return gs.withMetaStore(gs.topology.Map(), read)
}

// Running implements recovery.Members.
func (s sealing) Running() []*shardgroup.Group { return s.gs.running(nil) }

// Enter implements recovery.Members. The new group's store is complete before the config file
// names it.
func (s sealing) Enter(first *slotmap.Map, found bool) error {
	gs := s.gs
	gs.mu.lock()
	defer gs.mu.unlock()
	me := gs.identity.Record()
	if found && !gs.closing {
		err := gs.withMetaStore(first, func(store *persistence.GroupStore) error {
			return metaraft.Found(store, me.ServerID())
		})
		if err != nil && !errors.Is(err, replica.ErrNotEmpty) { // or else COMMIT was sent before
			return err
		}
	}
	gs.formerStarted = false
	return gs.moveToLocked(first, me.Key)
}

// Rename implements recovery.Members. The old map stays for its addresses, until the node rejoins.
func (s sealing) Rename(cluster string) error {
	gs := s.gs
	gs.mu.lock()
	defer gs.mu.unlock()
	if gs.closing || gs.identity.Record().Replaces == "" {
		return nil
	}
	m := *gs.topology.Map()
	m.ClusterID = cluster
	raw, err := m.MarshalJSON()
	if err == nil {
		err = gs.identity.Amend(func(r *identity.Record) { r.Cluster, r.Map = cluster, raw })
	}
	if err == nil {
		gs.topology.replace(&m)
	}
	return err
}

// withMetaStore calls do with the closed store of a map's metadata group. The caller holds mu.
func (gs *groups) withMetaStore(m *slotmap.Map, do func(*persistence.GroupStore) error) error {
	store, err := gs.openMetaStore(m, metaraft.StoreOptions())
	if err != nil {
		return err
	}
	return errors.Join(do(store), store.Close())
}
