package node

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/redoubtdb/redoubt/metaraft"
	"github.com/redoubtdb/redoubt/metaraft/identity"
	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/shardgroup"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Which cluster this node is in: it runs a member of that cluster's metadata group, shows its map,
// and keeps the map in the cluster config file. Moving to another cluster (moveTo) and leaving for
// good (beginAnew) exchange all of them at once.

const (
	// saveMapInterval is the shortest time between two writes of the config file
	// that only bring the map in it up to date.
	saveMapInterval = time.Second
)

// initialMap returns the map to use until the metadata group delivers one: the map in the config
// file, or else that of a lone node.
func initialMap(p *process, r *identity.Record) (*slotmap.Map, error) {
	if len(r.Map) > 0 {
		m, err := slotmap.Decode(r.Map)
		if err != nil {
			return nil, fmt.Errorf("the map in the cluster config file cannot be used: %w", err)
		}
		if m.ClusterID == r.Cluster {
			return m, nil
		}
	}
	c := p.config.Load()
	return singleNodeMap(r, describe(c, r, c.Cluster.Announce, p.ports.OwnHost())), nil
}

// singleNodeMap is the map of a node that is by itself a whole cluster.
func singleNodeMap(r *identity.Record, self slotmap.Node) *slotmap.Map {
	return slotmap.NewMap(r.Cluster, self, slotmap.Group{ID: r.Founding})
}

// metaStore names the store of the metadata group that a map belongs to. Each cluster that this
// node is in has one of its own, and another one each time that release 0.2.0 has rebuilt it.
func metaStore(m *slotmap.Map) string {
	name := metaraft.StorePrefix + m.ClusterID
	if group := m.MetaGroup(); group > 0 {
		name += "." + strconv.FormatUint(group, 10)
	}
	return name
}

// isStrayMeta reports whether a store belongs to a metadata group that this node has left, going by
// m. The store of a later rebuild of the same cluster is not stray: m may come from an old config
// file that an operator has restored.
func isStrayMeta(name string, m *slotmap.Map) bool {
	own := metaraft.StorePrefix + m.ClusterID
	if later, ok := strings.CutPrefix(name, own+"."); ok {
		group, err := strconv.ParseUint(later, 10, 64)
		return err != nil || group < m.MetaGroup()
	}
	return strings.HasPrefix(name, metaraft.StorePrefix) && (name != own || m.MetaGroup() > 0)
}

// openMetaStore opens the store of a map's metadata group.
func (gs *groups) openMetaStore(
	m *slotmap.Map, o persistence.GroupOptions,
) (*persistence.GroupStore, error) {
	name := metaStore(m)
	store, err := gs.dep.Storage.OpenGroup(name, o)
	if err != nil {
		return nil, err
	}
	if err := gs.identity.NoteStore(name, true); err != nil {
		return nil, errors.Join(err, store.Close())
	}
	return store, nil
}

// openMeta starts this node's member of the metadata group. m stays the current map until the
// group's log has a newer one. The caller holds mu, except during Start.
func (gs *groups) openMeta(m *slotmap.Map) error {
	me := gs.identity.Record()
	if me.Replaces != "" {
		return nil // first the cluster must know the new incarnation: rejoin.go
	}
	if me.Seal != nil || gs.topology.metaMember() != nil {
		return nil // see seal.go
	}
	if gs.identity.Resetting() {
		return nil // the old incarnation may have lost its votes already
	}
	o := metaraft.Options{Self: me.ServerID(), NodeTimeout: gs.nodeTimeout(), Known: m,
		Newest: gs.newest}
	if len(m.Nodes()) == 1 && m.Node(me.Node) != nil {
		o.Genesis = m
	}
	member, err := metaraft.Open(metaraft.Deps{
		OpenStore: func(o persistence.GroupOptions) (*persistence.GroupStore, error) {
			return gs.openMetaStore(m, o)
		},
		Bus: gs.bus, Logger: gs.log, OnMap: gs.topology.show, NodeMap: gs.topology.Map,
		KeepsLevel: gs.identity.IsJoining,
	}, o)
	if err != nil {
		return fmt.Errorf("starting the metadata group: %w", err)
	}
	gs.background(func() {
		select {
		case err := <-member.Failed():
			gs.metaFailed(member, err)
		case <-member.Closed():
		}
	})
	gs.topology.setMember(member)
	gs.topology.showApplied(member)
	return nil
}

// startMeta opens the metadata member at the node's start, unless a recovery has sealed it by now.
func (gs *groups) startMeta(m *slotmap.Map) error {
	gs.mu.lock()
	defer gs.mu.unlock()
	return gs.openMeta(m)
}

// closeMeta stops the metadata member, if there is one. The caller holds mu.
func (gs *groups) closeMeta() {
	member := gs.topology.metaMember()
	if member == nil {
		return
	}
	gs.topology.setMember(nil)
	if err := member.Close(); err != nil {
		gs.log.Warn("closing the metadata group", "error", err)
	}
}

// followRebuild moves this node's member to the metadata group of the present map, which release
// 0.2.0 has rebuilt while the node was away. The caller holds mu.
func (gs *groups) followRebuild() error {
	if err := gs.saveMapLocked(); err != nil { // or else a restart would find the old group
		return err
	}
	gs.log.Warn("the metadata group was rebuilt; this node leaves the old one")
	gs.closeMeta() // the next reconcile opens the other one
	return nil
}

// moveTo makes this node a member of the cluster of m, which has it in it already, with the
// cluster's key. The config file is the point of no return; the former cluster's log is garbage
// after it. If the disk is full the node stays where it is, and the caller has to ask again. That
// write may still have reached the disk; a restart goes by the config file.
func (gs *groups) moveTo(m *slotmap.Map, key string) error {
	gs.mu.lock()
	defer gs.mu.unlock()
	return gs.moveToLocked(m, key)
}

func (gs *groups) moveToLocked(m *slotmap.Map, key string) error {
	if gs.closing {
		return errStopping
	}
	raw, err := json.Marshal(m)
	if err != nil {
		return err
	}
	gs.closeMeta()
	if err := gs.identity.Move(m.ClusterID, key, raw); err != nil {
		gs.failUnlessFull(err)
		return err
	}
	if lost := lostUsers(gs.topology.Map(), m); len(lost) > 0 {
		gs.log.Warn("joining the cluster drops users of this node", "users", lost)
	}
	gs.topology.replace(m)
	if err := gs.openMeta(m); err != nil {
		gs.failUnlessFull(err)
		return err
	}
	gs.removeStrayStores()
	gs.log.Info("member of the cluster", "cluster", m.ClusterID, "nodes", len(m.Nodes()))
	return nil
}

// lostUsers returns the names of the users that one map has, and the next one lacks.
func lostUsers(m, next *slotmap.Map) (names []string) {
	for _, u := range m.Users() {
		if next.User(u.Name) == nil {
			names = append(names, u.Name)
		}
	}
	return names
}

// beginAnew makes this node a cluster of its own again: with hard under a new id, always under a
// new incarnation and without any data. There is no way back: if the disk is full, reconcile
// finishes the work later, and no member runs until then.
func (gs *groups) beginAnew(hard bool) error {
	removals := gs.checkRemovals()
	gs.mu.lock()
	defer gs.mu.unlock()
	if gs.closing {
		return nil
	}
	err := gs.wipe(hard, removals)
	if err != nil {
		gs.failUnlessFull(err)
	}
	return err
}

// wipe does the work of beginAnew. The caller holds mu.
func (gs *groups) wipe(hard bool, removals map[*shardgroup.Group]removal) error {
	proofs := make(map[string]identity.Proof)
	for s, proof := range gs.undeleted {
		proofs[s.store()] = proof
	}
	for s, g := range gs.open {
		proofs[s.store()] = removals[g].proof(g)
		gs.stopGroup(s) // keep the data until the config file has the new identity
	}
	gs.unsealAll()
	last := gs.topology.Map()
	ended := len(last.Nodes()) == 1 && last.Node(gs.topology.Self()) != nil
	proofs[metaStore(last)] = identity.Proof{Confirmed: last.Node(gs.topology.Self()) == nil}
	gs.closeMeta()
	if err := gs.identity.BeginAnew(hard, ended, last.Users(), proofs); err != nil {
		return err
	}
	clear(gs.shelved)
	gs.absent = nil
	clear(gs.undeleted)
	gs.addresses.forgetHost()
	m := singleNodeMap(gs.identity.Record(), gs.addresses.self())
	gs.topology.replace(m)
	gs.topology.allowChanges()
	return gs.openMeta(m)
}

// saveMapLoop keeps the map in the config file up to date: a node that lost its data, or starts
// while its cluster is down, finds its peers there. Changes of the peers are written at once, since
// a node that knows no peer acts as a cluster of its own. So are changes of the users: a starting
// node authenticates clients by the saved users, and those clients stay logged in. And those of
// the functions, since it runs the saved ones.
func (gs *groups) saveMapLoop() {
	for {
		saved := gs.topology.Map()
		if !gs.trySaveMap() { // a full disk, say: retry even if the map does not change
			if !sleep(gs.ctx, saveMapInterval) {
				return
			}
			continue
		}
		gs.topology.noteSaved(saved)
		if !gs.awaitMapChange(saved) {
			return
		}
	}
}

// awaitMapChange returns when the peers, users or functions are not those of the saved map, or when
// anything else has changed and saveMapInterval is over; false means that the node stops.
func (gs *groups) awaitMapChange(saved *slotmap.Map) bool {
	interval := time.NewTimer(saveMapInterval)
	defer interval.Stop()
	for over := false; ; {
		changed := gs.topology.Changed()
		now := gs.topology.Map()
		if !samePeers(saved, now) || !sameUsersAndCode(saved, now) || over && now != saved {
			return true
		}
		select {
		case <-gs.ctx.Done():
			return false
		case <-changed:
		case <-interval.C:
			over = true
		}
	}
}

// samePeers reports whether two maps have the same server ids, addresses and level.
func samePeers(a, b *slotmap.Map) bool {
	return a.Level == b.Level && slices.EqualFunc(a.Nodes(), b.Nodes(), func(x, y *slotmap.Node) bool {
		return x.ServerID() == y.ServerID() && x.SameAddress(y)
	})
}

// trySaveMap writes the config file; false means that it cannot be written now.
func (gs *groups) trySaveMap() bool {
	err := gs.saveMap()
	if errors.Is(err, identity.ErrOtherDirectory) {
		gs.fail(err) // its members would write their snapshots there
	} else if err != nil {
		gs.log.Error("the cluster config file cannot be written", "error", err)
	}
	return err == nil
}

// saveMap takes mu and calls saveMapLocked.
func (gs *groups) saveMap() error {
	gs.mu.lock()
	defer gs.mu.unlock()
	return gs.saveMapLocked()
}

// rewriteConfig writes the config file even if the map has not changed: it may be lost or damaged.
func (gs *groups) rewriteConfig() error {
	gs.mu.lock()
	defer gs.mu.unlock()
	if err := gs.saveMapLocked(); err != nil || gs.closing {
		return err
	}
	return gs.identity.RewriteConfig()
}

// saveMapLocked writes the config file with the present map. The caller holds mu.
func (gs *groups) saveMapLocked() error {
	m := gs.topology.Map()
	if gs.closing || m.ClusterID != gs.identity.Record().Cluster {
		return nil
	}
	raw, err := json.Marshal(m)
	if err != nil {
		return err
	}
	if string(raw) == string(gs.identity.Record().Map) {
		return nil
	}
	return gs.identity.Amend(func(r *identity.Record) {
		if r.Map = raw; len(m.Users()) > 0 {
			r.Kept = identity.KeptUsers{}
		}
	})
}

// noteMapLocked keeps members from opening under an older map than the present one. It is called
// before a store is sealed, reopened or removed. The caller holds mu.
func (gs *groups) noteMapLocked() error {
	m := gs.topology.Map()
	// This only spares the next start a wait, and a full disk must not keep a store from going.
	if err := gs.saveMapLocked(); err != nil {
		gs.log.Warn("the cluster config file cannot be written", "error", err)
	}
	return gs.identity.NoteMap(m)
}

// awaitsNewerMap reports whether m is too old for the stores, and logs that once. The caller holds
// mu.
func (gs *groups) awaitsNewerMap(m *slotmap.Map) bool {
	old := gs.identity.IsOld(m)
	if old && !gs.hasOldMap {
		gs.log.Warn("the map in the cluster config file is older than the data directory: " +
			"this node opens no data until it has a newer one")
	}
	gs.hasOldMap = old
	return old
}
