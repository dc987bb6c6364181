package agent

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
// openMeta and Reconcile leave members closed, the topology takes no newer map, and the bus is
// refused to nodes that are not survivors.

var errStopping = errors.New("the node is stopping")

// sealing implements recovery.Members.
type sealing struct{ ag *Agent }

// Sealing returns what a recovery of the whole cluster may do to the members here.
func (ag *Agent) Sealing() sealing { return sealing{ag} }

// Seal implements recovery.Members.
func (s sealing) Seal(seal *identity.Seal) error {
	ag := s.ag
	ag.mu.Lock()
	defer ag.mu.Unlock()
	if ag.closing {
		return errStopping
	}
	if err := ag.saveMapLocked(); err != nil { // no newer one comes after a restart
		return err
	}
	if err := ag.identity.Amend(func(r *identity.Record) { r.Seal = seal }); err != nil {
		return err
	}
	ag.formerStarted = false
	if seal == nil {
		if err := ag.openMeta(ag.topology.Map()); err != nil {
			ag.failUnlessFull(err)
		}
		return nil
	}
	ag.closeMeta()
	ag.followSeals(ag.topology.Map())
	return nil
}

// ReadMeta implements recovery.Members.
func (s sealing) ReadMeta(read func(*persistence.GroupStore) error) error {
	ag := s.ag
	ag.mu.Lock()
	defer ag.mu.Unlock()
	if ag.closing || ag.identity.Record().Seal == nil {
		return errors.New("the node is not sealed")
	}
	return ag.withMetaStore(ag.topology.Map(), read)
}

// Running implements recovery.Members.
func (s sealing) Running() []*shardgroup.Group { return s.ag.Running(nil) }

// Enter implements recovery.Members. The new group's store is complete before the config file
// names it.
func (s sealing) Enter(first *slotmap.Map, found bool) error {
	ag := s.ag
	ag.mu.Lock()
	defer ag.mu.Unlock()
	me := ag.identity.Record()
	if found && !ag.closing {
		err := ag.withMetaStore(first, func(store *persistence.GroupStore) error {
			return metaraft.Found(store, me.ServerID())
		})
		if err != nil && !errors.Is(err, replica.ErrNotEmpty) { // or else COMMIT was sent before
			return err
		}
	}
	ag.formerStarted = false
	return ag.moveToLocked(first, me.Key)
}

// Rename implements recovery.Members. The old map stays for its addresses, until the node rejoins.
func (s sealing) Rename(cluster string) error {
	ag := s.ag
	ag.mu.Lock()
	defer ag.mu.Unlock()
	if ag.closing || ag.identity.Record().Replaces == "" {
		return nil
	}
	m := *ag.topology.Map()
	m.ClusterID = cluster
	raw, err := m.MarshalJSON()
	if err == nil {
		err = ag.identity.Amend(func(r *identity.Record) { r.Cluster, r.Map = cluster, raw })
	}
	if err == nil {
		ag.topology.Replace(&m)
	}
	return err
}

// withMetaStore calls do with the closed store of a map's metadata group. The caller holds mu.
func (ag *Agent) withMetaStore(m *slotmap.Map, do func(*persistence.GroupStore) error) error {
	store, err := ag.openMetaStore(m, metaraft.StoreOptions())
	if err != nil {
		return err
	}
	return errors.Join(do(store), store.Close())
}
