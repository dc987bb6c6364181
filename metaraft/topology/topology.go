package topology

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redoubtdb/redoubt/metaraft"
	"github.com/redoubtdb/redoubt/metaraft/identity"
	"github.com/redoubtdb/redoubt/metaraft/process"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Topology is the cluster as this node knows it. It outlives the metadata group's
// member, which is another one after the node has joined or left a cluster.
type Topology struct {
	identity  *identity.Identity
	current   atomic.Pointer[slotmap.Map]
	first     atomic.Pointer[slotmap.Map] // this process's first map of the present cluster
	checkedAt atomic.Pointer[time.Time]   // when a peer last knew a metadata leader
	// onNewer is called with mu held, before a newer map of the same cluster is shown.
	onNewer   func(*slotmap.Map)
	forgotten forgotten

	mu      sync.Mutex // guards what follows
	member  *metaraft.Member
	changed chan struct{}
	blocked bool          // no changes now: the node is changing clusters
	running int           // changes under way
	idle    chan struct{} // closed when running falls to zero; nil unless BlockChanges waits

	saved atomic.Pointer[slotmap.Map] // the config file has this map, or a newer one; nil: unknown

	foreignAddrs atomic.Pointer[[]string]         // where other clusters answer: displaced.go
	accepting    atomic.Pointer[[]slotmap.NodeID] // see agent/marked_masters.go
}

// New begins with the map m. onNewer sees each newer map of the same cluster first.
func New(m *slotmap.Map, i *identity.Identity, onNewer func(*slotmap.Map)) *Topology {
	t := &Topology{identity: i, changed: make(chan struct{}), onNewer: onNewer}
	t.blocked = i.IsJoining() // until it is known where this node belongs
	t.current.Store(m)
	t.first.Store(m)
	return t
}

// Map is the newest map known here.
func (t *Topology) Map() *slotmap.Map { return t.current.Load() }

// Changed is closed when there is a newer map than at the time of the call.
func (t *Topology) Changed() <-chan struct{} {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.changed
}

// Show makes m the current map unless a newer one of the same cluster is shown.
func (t *Topology) Show(m *slotmap.Map) {
	t.mu.Lock()
	defer t.mu.Unlock()
	old := t.current.Load()
	if old.ClusterID != m.ClusterID || old.Version >= m.Version {
		return // of a cluster this node has left, or older
	}
	if t.identity.Record().Seal != nil {
		return // a recovery counts on the map that this node has
	}
	t.forgotten.watch(old, m)
	t.onNewer(m)
	t.current.Store(m)
	close(t.changed)
	t.changed = make(chan struct{})
}

// WithMap calls f with the current map, in order with the calls of onNewer.
func (t *Topology) WithMap(f func(*slotmap.Map)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	f(t.current.Load())
}

// Replace makes m the current map whatever was shown before: the node has changed
// clusters.
func (t *Topology) Replace(m *slotmap.Map) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.current.Store(m)
	t.first.Store(m)
	close(t.changed)
	t.changed = make(chan struct{})
}

// SetMember makes member the one that takes changes; nil for none.
func (t *Topology) SetMember(member *metaraft.Member) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.member = member
}

// BlockChanges refuses changes from now on and returns when none is under way any more, so that the
// map that the node brings into another cluster is complete. AllowChanges undoes it.
func (t *Topology) BlockChanges(ctx context.Context) error {
	t.mu.Lock()
	t.blocked = true
	idle := make(chan struct{})
	if t.running == 0 {
		close(idle)
	} else {
		t.idle = idle
	}
	t.mu.Unlock()
	select {
	case <-idle:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// AllowChanges lets changes through again.
func (t *Topology) AllowChanges() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.blocked = false
}

// TakesChanges reports whether Change would pass a change on now.
func (t *Topology) TakesChanges() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.member != nil && !t.blocked
}

// CurrentMap returns a map with all changes that were committed before the call.
func (t *Topology) CurrentMap(ctx context.Context) (*slotmap.Map, error) {
	return t.Change(ctx, slotmap.NoChange())
}

// ReachableWitness implements shardgroup.Topology.
func (t *Topology) ReachableWitness(
	ctx context.Context, m *slotmap.Map, g *slotmap.Group,
) slotmap.NodeID {
	member := t.MetaMember()
	if member == nil {
		return ""
	}
	return member.ReachableWitness(ctx, m, g, t.Self())
}

// Change commits a change in the metadata group and returns when Map shows it.
func (t *Topology) Change(ctx context.Context, c slotmap.Change) (*slotmap.Map, error) {
	t.mu.Lock()
	member := t.member
	moved := c.Cluster != "" && c.Cluster != t.Map().ClusterID
	if member == nil || moved || t.blocked {
		t.mu.Unlock()
		return nil, process.ErrChanging
	}
	t.running++
	t.mu.Unlock()
	defer t.finished()
	return t.Commit(ctx, member, c)
}

// finished notes the end of a change.
func (t *Topology) finished() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.running--; t.running == 0 && t.idle != nil {
		close(t.idle)
		t.idle = nil
	}
}

// Commit is Change without the checks of BlockChanges, for the changes that a join itself makes.
// member is nil while it is being restarted.
func (t *Topology) Commit(
	ctx context.Context, member *metaraft.Member, c slotmap.Change,
) (*slotmap.Map, error) {
	if member == nil {
		return nil, process.ErrChanging
	}
	m, err := member.Change(ctx, c)
	if err != nil {
		return nil, err
	}
	t.Show(m)
	return m, nil
}

// NotePeerKnowsLeader records that a peer with no newer map knows the metadata leader.
func (t *Topology) NotePeerKnowsLeader() { t.checkedAt.Store(new(time.Now())) }

// GetsMapUpdates reports whether this node would hear of a newer map: it knows the metadata leader,
// or a peer that does has compared maps with it within a time.
func (t *Topology) GetsMapUpdates(within time.Duration) bool {
	at := t.checkedAt.Load()
	return t.MetaLeader() != "" || at != nil && time.Since(*at) < within
}

// MetaMember is the current member of the metadata group, nil while there is none.
func (t *Topology) MetaMember() *metaraft.Member {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.member
}

// Self implements server.Topology.
func (t *Topology) Self() slotmap.NodeID { return t.identity.Record().Node }

// MetaLeader implements server.Topology.
func (t *Topology) MetaLeader() slotmap.NodeID {
	member := t.MetaMember()
	if member == nil {
		return ""
	}
	id, _, _ := slotmap.SplitServerID(member.Leader())
	return id
}

// MyGroup is the group this node holds data of, "" while it has none.
func (t *Topology) MyGroup(m *slotmap.Map) slotmap.GroupID {
	if me := m.Node(t.Self()); me != nil {
		return me.Group
	}
	return ""
}

// Behind implements cluster.Topology.
func (t *Topology) Behind() (ids []slotmap.NodeID) {
	if member := t.MetaMember(); member != nil {
		for _, b := range member.Behind() {
			ids = append(ids, b.Node)
		}
	}
	return ids
}

// ShowApplied makes the map that a former process has applied the current one, if the config file
// has an older one. The older map may still accept revoked passwords, or lack the nodes whose votes
// this one needs. It may also list a member whose store was removed since, which would begin empty
// and might follow a deposed leader.
func (t *Topology) ShowApplied(member *metaraft.Member) {
	if member.MaxAppliedVersion() <= t.Map().Version {
		return
	}
	if _, committed := member.Latest(); committed != nil {
		t.Show(committed)
	}
}

// errUnlisted refuses a peer that the map does not know, or knows under another incarnation.
var errUnlisted = errors.New("node: the peer, in this incarnation, is not in the map")

// errExcluded is returned for a peer with which a sealed node does not speak.
var errExcluded = errors.New("node: a recovery is under way that takes the peer for lost")

// Admit decides whether a peer of this cluster may use a channel. The metadata channel
// is open to all of the cluster, since a node with an old map learns the new one there.
func (t *Topology) Admit(from bus.Identity, ch bus.Channel) error {
	if t.identity.Record().Seal.Excludes(from.ServerID()) {
		return errExcluded
	}
	if ch.Kind == bus.KindMeta {
		return nil
	}
	node := t.Map().Node(slotmap.NodeID(from.Node))
	switch {
	case node == nil && ch.Kind != bus.KindRPC:
		return errUnlisted
	case node != nil && node.Incarnation != from.Incarnation:
		return errUnlisted
	}
	return nil
}
