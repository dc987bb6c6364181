package agent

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
	"github.com/redoubtdb/redoubt/metaraft/process"
	"github.com/redoubtdb/redoubt/metaraft/topology"
	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/shardgroup"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Which cluster this node is in: it runs a member of that cluster's metadata group, shows its map,
// and keeps the map in the cluster config file. Moving to another cluster (MoveTo) and leaving for
// good (BeginAnew) exchange all of them at once.

const (
	// saveMapInterval is the shortest time between two writes of the config file
	// that only bring the map in it up to date.
	saveMapInterval = time.Second
)

// InitialMap returns the map to use until the metadata group delivers one: the map in the config
// file, or else that of a lone node.
func InitialMap(p *process.Process, r *identity.Record) (*slotmap.Map, error) {
	if len(r.Map) > 0 {
		m, err := slotmap.Decode(r.Map)
		if err != nil {
			return nil, fmt.Errorf("the map in the cluster config file cannot be used: %w", err)
		}
		if m.ClusterID == r.Cluster {
			return m, nil
		}
	}
	c := p.Config.Load()
	return singleNodeMap(r, topology.Describe(c, r, c.Cluster.Announce, p.Ports.OwnHost())), nil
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
func (ag *Agent) openMetaStore(
	m *slotmap.Map, o persistence.GroupOptions,
) (*persistence.GroupStore, error) {
	name := metaStore(m)
	store, err := ag.Deps.Storage.OpenGroup(name, o)
	if err != nil {
		return nil, err
	}
	if err := ag.identity.NoteStore(name, true); err != nil {
		return nil, errors.Join(err, store.Close())
	}
	return store, nil
}

// openMeta starts this node's member of the metadata group. m stays the current map until the
// group's log has a newer one. The caller holds mu, except during Start.
func (ag *Agent) openMeta(m *slotmap.Map) error {
	me := ag.identity.Record()
	if me.Replaces != "" {
		return nil // first the cluster must know the new incarnation: membership/rejoin.go
	}
	if me.Seal != nil || ag.topology.MetaMember() != nil {
		return nil // see sealed_cluster.go
	}
	if ag.identity.Resetting() {
		return nil // the old incarnation may have lost its votes already
	}
	o := metaraft.Options{Self: me.ServerID(), NodeTimeout: ag.NodeTimeout(), Known: m,
		Newest: ag.Newest}
	if len(m.Nodes()) == 1 && m.Node(me.Node) != nil {
		o.Genesis = m
	}
	member, err := metaraft.Open(metaraft.Deps{
		OpenStore: func(o persistence.GroupOptions) (*persistence.GroupStore, error) {
			return ag.openMetaStore(m, o)
		},
		Bus: ag.Bus, Logger: ag.Log, OnMap: ag.topology.Show, NodeMap: ag.topology.Map,
		KeepsLevel: ag.identity.IsJoining,
	}, o)
	if err != nil {
		return fmt.Errorf("starting the metadata group: %w", err)
	}
	ag.Background(func() {
		select {
		case err := <-member.Failed():
			ag.MetaFailed(member, err)
		case <-member.Closed():
		}
	})
	ag.topology.SetMember(member)
	ag.topology.ShowApplied(member)
	return nil
}

// StartMeta opens the metadata member at the node's start, unless a recovery has sealed it by now.
func (ag *Agent) StartMeta() error {
	ag.mu.Lock()
	defer ag.mu.Unlock()
	return ag.openMeta(ag.topology.Map())
}

// closeMeta stops the metadata member, if there is one. The caller holds mu.
func (ag *Agent) closeMeta() {
	member := ag.topology.MetaMember()
	if member == nil {
		return
	}
	ag.topology.SetMember(nil)
	if err := member.Close(); err != nil {
		ag.Log.Warn("closing the metadata group", "error", err)
	}
}

// followRebuild moves this node's member to the metadata group of the present map, which release
// 0.2.0 has rebuilt while the node was away. The caller holds mu.
func (ag *Agent) followRebuild() error {
	if err := ag.saveMapLocked(); err != nil { // or else a restart would find the old group
		return err
	}
	ag.Log.Warn("the metadata group was rebuilt; this node leaves the old one")
	ag.closeMeta() // the next Reconcile opens the other one
	return nil
}

// MoveTo makes this node a member of the cluster of m, which has it in it already, with the
// cluster's key. The config file is the point of no return; the former cluster's log is garbage
// after it. If the disk is full the node stays where it is, and the caller has to ask again. That
// write may still have reached the disk; a restart goes by the config file.
func (ag *Agent) MoveTo(m *slotmap.Map, key string) error {
	ag.mu.Lock()
	defer ag.mu.Unlock()
	return ag.moveToLocked(m, key)
}

func (ag *Agent) moveToLocked(m *slotmap.Map, key string) error {
	if ag.closing {
		return errStopping
	}
	raw, err := json.Marshal(m)
	if err != nil {
		return err
	}
	ag.closeMeta()
	if err := ag.identity.Move(m.ClusterID, key, raw); err != nil {
		ag.failUnlessFull(err)
		return err
	}
	if lost := lostUsers(ag.topology.Map(), m); len(lost) > 0 {
		ag.Log.Warn("joining the cluster drops users of this node", "users", lost)
	}
	ag.topology.Replace(m)
	if err := ag.openMeta(m); err != nil {
		ag.failUnlessFull(err)
		return err
	}
	ag.RemoveStrayStores()
	ag.Log.Info("member of the cluster", "cluster", m.ClusterID, "nodes", len(m.Nodes()))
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

// BeginAnew makes this node a cluster of its own again: with hard under a new id, always under a
// new incarnation and without any data. There is no way back: if the disk is full, Reconcile
// finishes the work later, and no member runs until then.
func (ag *Agent) BeginAnew(hard bool) error {
	removals := ag.checkRemovals()
	ag.mu.Lock()
	defer ag.mu.Unlock()
	if ag.closing {
		return nil
	}
	err := ag.wipe(hard, removals)
	if err != nil {
		ag.failUnlessFull(err)
	}
	return err
}

// wipe does the work of BeginAnew. The caller holds mu.
func (ag *Agent) wipe(hard bool, removals map[*shardgroup.Group]removal) error {
	proofs := make(map[string]identity.Proof)
	for s, proof := range ag.undeleted {
		proofs[s.store()] = proof
	}
	for s, g := range ag.open {
		proofs[s.store()] = removals[g].proof(g)
		ag.stopGroup(s) // keep the data until the config file has the new identity
	}
	ag.unsealAll()
	last := ag.topology.Map()
	ended := len(last.Nodes()) == 1 && last.Node(ag.topology.Self()) != nil
	proofs[metaStore(last)] = identity.Proof{Confirmed: last.Node(ag.topology.Self()) == nil}
	ag.closeMeta()
	if err := ag.identity.BeginAnew(hard, ended, last.Users(), proofs); err != nil {
		return err
	}
	clear(ag.shelved)
	ag.absent = nil
	clear(ag.undeleted)
	ag.addresses.ForgetHost()
	m := singleNodeMap(ag.identity.Record(), ag.addresses.Self())
	ag.topology.Replace(m)
	ag.topology.AllowChanges()
	return ag.openMeta(m)
}

// SaveMapLoop keeps the map in the config file up to date: a node that lost its data, or starts
// while its cluster is down, finds its peers there. Changes of the peers are written at once, since
// a node that knows no peer acts as a cluster of its own. So are changes of the users: a starting
// node authenticates clients by the saved users, and those clients stay logged in. And those of
// the functions, since it runs the saved ones.
func (ag *Agent) SaveMapLoop() {
	for {
		saved := ag.topology.Map()
		if !ag.trySaveMap() { // a full disk, say: retry even if the map does not change
			if !process.Sleep(ag.Ctx, saveMapInterval) {
				return
			}
			continue
		}
		ag.topology.NoteSaved(saved)
		if !ag.awaitMapChange(saved) {
			return
		}
	}
}

// awaitMapChange returns when the peers, users or functions are not those of the saved map, or when
// anything else has changed and saveMapInterval is over; false means that the node stops.
func (ag *Agent) awaitMapChange(saved *slotmap.Map) bool {
	interval := time.NewTimer(saveMapInterval)
	defer interval.Stop()
	for over := false; ; {
		changed := ag.topology.Changed()
		now := ag.topology.Map()
		if !samePeers(saved, now) || !topology.SameUsersAndCode(saved, now) || over && now != saved {
			return true
		}
		select {
		case <-ag.Ctx.Done():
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
func (ag *Agent) trySaveMap() bool {
	err := ag.saveMap()
	if errors.Is(err, identity.ErrOtherDirectory) {
		ag.Fail(err) // its members would write their snapshots there
	} else if err != nil {
		ag.Log.Error("the cluster config file cannot be written", "error", err)
	}
	return err == nil
}

// saveMap takes mu and calls saveMapLocked.
func (ag *Agent) saveMap() error {
	ag.mu.Lock()
	defer ag.mu.Unlock()
	return ag.saveMapLocked()
}

// RewriteConfig writes the config file even if the map has not changed: it may be lost or damaged.
func (ag *Agent) RewriteConfig() error {
	ag.mu.Lock()
	defer ag.mu.Unlock()
	if err := ag.saveMapLocked(); err != nil || ag.closing {
		return err
	}
	return ag.identity.RewriteConfig()
}

// saveMapLocked writes the config file with the present map. The caller holds mu.
func (ag *Agent) saveMapLocked() error {
	m := ag.topology.Map()
	if ag.closing || m.ClusterID != ag.identity.Record().Cluster {
		return nil
	}
	raw, err := json.Marshal(m)
	if err != nil {
		return err
	}
	if string(raw) == string(ag.identity.Record().Map) {
		return nil
	}
	return ag.identity.Amend(func(r *identity.Record) {
		if r.Map = raw; len(m.Users()) > 0 {
			r.Kept = identity.KeptUsers{}
		}
	})
}

// noteMapLocked keeps members from opening under an older map than the present one. It is called
// before a store is sealed, reopened or removed. The caller holds mu.
func (ag *Agent) noteMapLocked() error {
	m := ag.topology.Map()
	// This only spares the next start a wait, and a full disk must not keep a store from going.
	if err := ag.saveMapLocked(); err != nil {
		ag.Log.Warn("the cluster config file cannot be written", "error", err)
	}
	return ag.identity.NoteMap(m)
}

// awaitsNewerMap reports whether m is too old for the stores, and logs that once. The caller holds
// mu.
func (ag *Agent) awaitsNewerMap(m *slotmap.Map) bool {
	old := ag.identity.IsOld(m)
	if old && !ag.hasOldMap {
		ag.Log.Warn("the map in the cluster config file is older than the data directory: " +
			"this node opens no data until it has a newer one")
	}
	ag.hasOldMap = old
	return old
}
