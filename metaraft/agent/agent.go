package agent

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/metaraft/identity"
	"github.com/redoubtdb/redoubt/metaraft/process"
	"github.com/redoubtdb/redoubt/metaraft/topology"
	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/shardgroup"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Which members of groups run here. The map says of which group this node is a data member, and of
// which groups a witness; Reconcile starts the missing members. A member that the map no longer
// lists keeps running until the group's leader has removed it from Raft's configuration, which may
// need its vote. Then, once the map has the term of its last entry (hasTermOf), it is stopped, and
// its store is removed (stores.go).

const (
	// unsettledInterval is how often Reconcile runs while it has work left, for example while a
	// member that the map no longer lists waits for its removal from Raft's configuration.
	unsettledInterval = 300 * time.Millisecond
	// settledInterval is about how often Reconcile runs otherwise, if the map does not change.
	settledInterval = time.Second
)

// role is what this node is in a group.
type role uint8

const (
	roleNone role = iota
	roleData
	roleWitness
)

// memberKey names a member of a group that runs here. A node can for a while be both a data member
// of a group and its witness, when it changes from one to the other. Nothing of an older generation
// of the group is of any use to a later one, so each generation has members, and stores, of its
// own.
type memberKey struct {
	group      slotmap.GroupID
	role       role
	generation uint64
}

// MemberKeyOf returns the key of a member that runs.
func MemberKeyOf(g *shardgroup.Group) memberKey {
	if g.Witness() {
		return memberKey{g.ID(), roleWitness, g.Generation()}
	}
	return memberKey{g.ID(), roleData, g.Generation()}
}

// store names the member's store: what a witness has on disk is of no use to a data member.
func (s memberKey) store() string { return s.storeName().String() }

func (s memberKey) storeName() shardgroup.StoreName {
	return shardgroup.StoreName{
		Group: s.group, Generation: s.generation, Witness: s.role == roleWitness,
	}
}

// serverID is the name of this node in the member's group.
func (ag *Agent) serverID(s memberKey) string {
	r := ag.identity.Record()
	if s.role == roleWitness {
		return slotmap.WitnessID(r.Node, r.Incarnation)
	}
	return r.ServerID()
}

// roleOf reads this node's role in a group from the map.
func roleOf(m *slotmap.Map, self slotmap.NodeID, id slotmap.GroupID) role {
	n, g := m.Node(self), m.Group(id)
	switch {
	case n == nil || g == nil:
		return roleNone
	case n.Group == id:
		return roleData
	case g.Witness == self:
		return roleWitness
	}
	return roleNone
}

// Agent has the members of Raft groups that run here, that of the metadata group too.
type Agent struct {
	*process.Process
	identity  *identity.Identity
	topology  *topology.Topology
	addresses *topology.Addresses
	Own       *OwnGroup
	Table     *command.Table
	Stats     *fsm.Stats  // of all machines that were ever open
	Events    *fsm.Events // likewise

	Changing  process.Busy                    // one change of cluster at a time
	reporting process.Busy                    // reportDiskFull is changing the map
	rules     atomic.Pointer[fsm.MemoryRules] // for maxmemory
	restarts  atomic.Int32                    // calls of restartMembers that are not over
	SetAside  atomic.Pointer[setAsideSize]    // see measureSetAside
	links     followerLinks

	// sorted has the members of open, by id. It is replaced under mu, and may be read without it.
	sorted atomic.Pointer[[]*shardgroup.Group]

	mu            process.Lock // guards what follows, the topology's member, and changes of cluster
	open          map[memberKey]*shardgroup.Group
	shelved       map[memberKey]bool // closed stores of other generations than the map's
	wasOpen       []memberKey        // since the start: see replica.Options.RetryHeld
	formerStarted bool               // all former members were started, except absent ones
	absent        []memberKey        // stored members of groups that the map did not have at the start
	closing       bool
	hasOldMap     bool       // see awaitsNewerMap
	lacksSpace    bool       // something could not be started or written since the disk is full
	retryAt       retryTimes // of members that have found the disk full

	sealed    map[slotmap.GroupID]sealedGroup // see sealed.go
	undeleted map[memberKey]identity.Proof    // stores that wait for space to be removed
}

// New returns an agent that runs no member yet.
func New(
	p *process.Process, i *identity.Identity, t *topology.Topology, v *topology.Addresses,
	table *command.Table,
) *Agent {
	events := &fsm.Events{}
	ag := &Agent{
		undeleted: make(map[memberKey]identity.Proof),
		Process:   p, identity: i, topology: t, addresses: v,
		Own: &OwnGroup{events: events, topology: t}, Table: table, Stats: &fsm.Stats{},
		Events: events, mu: process.NewLock(),
		open: make(map[memberKey]*shardgroup.Group), shelved: make(map[memberKey]bool),
		retryAt: make(retryTimes), sealed: make(map[slotmap.GroupID]sealedGroup),
	}
	ag.rules.Store(memoryRules(&p.Config.Load().Memory))
	p.Config.Subscribe(ag.useMemory) // now: memory may get short while the keys are loaded
	return ag
}

// Close stops all members for good.
func (ag *Agent) Close() {
	ag.mu.Lock()
	defer ag.mu.Unlock()
	ag.closing = true
	ag.unsealAll()
	for s := range ag.open {
		ag.stopGroup(s)
	}
	ag.closeMeta()
}

// ReconcileLoop keeps the groups that run here equal to those the map wants here, and reports a
// full disk or a silent witness to the metadata group.
func (ag *Agent) ReconcileLoop() {
	timer := time.NewTimer(unsettledInterval)
	defer timer.Stop()
	var space spaceHistory
	for {
		changed := ag.topology.Changed()
		if ag.Reconcile() {
			timer.Reset(replica.UntilAligned(settledInterval))
		} else {
			timer.Reset(unsettledInterval)
		}
		ag.reportDiskFull(&space)
		ag.checkLinks()
		ag.removeLeftovers()
		ag.measureSetAside()
		select {
		case <-ag.Ctx.Done():
			return
		case <-changed:
		case <-timer.C:
		}
	}
}

// Reconcile starts and stops members of groups once. It reports whether those that run are those of
// the map.
func (ag *Agent) Reconcile() (settled bool) {
	removals := ag.checkRemovals()
	ag.mu.Lock()
	defer ag.mu.Unlock()
	m, me := ag.topology.Map(), ag.identity.Record()
	resetting := ag.identity.Resetting()
	if ag.closing || !resetting && (m.ClusterID != me.Cluster || me.Replaces != "") {
		return false
	}
	if resetting || m.Node(me.Node) == nil {
		if ag.Changing.IsOn() {
			return false // RESET is removing the data
		}
		if !ag.lacksSpace {
			ag.Log.Warn("the cluster has forgotten this node: it begins anew, alone")
		}
		if err := ag.wipe(false, removals); err != nil {
			ag.failUnlessFull(err)
		}
		return false
	}
	switch member := ag.topology.MetaMember(); {
	case me.Seal != nil:
	case member == nil:
		if err := ag.openMeta(m); err != nil {
			ag.failUnlessFull(err)
			return false
		}
		ag.RemoveStrayStores()
	case member.Group() != m.MetaGroup():
		if err := ag.followRebuild(); err != nil {
			ag.Log.Error("the rebuilt metadata group cannot be followed yet", "error", err)
		}
	}
	if me.IsReplacedIn(m) {
		return false // the map's roles are the successor's
	}
	if ag.awaitsNewerMap(m) {
		return false
	}
	sealed := ag.followSeals(m)
	ag.retryDeletions(m)
	ag.unshelve(m)
	lacksSpace, err := ag.startFormerMembers(m)
	if err != nil {
		ag.Fail(err)
		return false
	}
	for s, g := range ag.open {
		switch {
		case s.generation < GenerationOf(m, s.group):
			ag.stopGroup(s)
			ag.shelved[s] = true
		case removals[g].stillValid(g) && !ag.isListed(m, g):
			ag.removeMember(s, removals[g].proof(g))
		}
	}
	for _, s := range ag.missing(m) {
		waits, err := ag.tryStart(m, s)
		if err != nil {
			ag.Fail(err)
			return false
		}
		lacksSpace = lacksSpace || waits
	}
	if ag.lacksSpace = lacksSpace; !lacksSpace {
		clear(ag.retryAt)
	}
	ag.formerStarted = !lacksSpace && !sealed // a member that waits may be a former one by then
	ag.useOwnGroup(m)
	return ag.dropOlder(m) && len(removals) == 0 && !lacksSpace
}

// missing lists the members that a map wants here and that do not run, witnesses first: their
// groups may need their votes, and a data member can take minutes to load its keys. The caller
// holds mu.
func (ag *Agent) missing(m *slotmap.Map) []memberKey {
	var witnesses, data []memberKey
	self := ag.identity.Record().Node
	for _, g := range m.Groups() {
		role := roleOf(m, self, g.ID)
		s := memberKey{g.ID, role, g.Generation}
		switch {
		case ag.open[s] != nil, ag.hasLater(s), ag.sealOf(m, g.ID) != "":
		case role == roleWitness:
			witnesses = append(witnesses, s)
		case role == roleData:
			data = append(data, s)
		}
	}
	return append(witnesses, data...)
}

// memberOfStore is the inverse of memberKey.store; false for stores of the metadata group.
func memberOfStore(name string) (s memberKey, ok bool) {
	n, ok := shardgroup.ParseStoreName(name)
	s = memberKey{n.Group, roleData, n.Generation}
	if n.Witness {
		s.role = roleWitness
	}
	return s, ok
}

// storedMembers lists the members that have a store.
func (ag *Agent) storedMembers() (members []memberKey, err error) {
	names, err := ag.Deps.Storage.GroupNames()
	if err != nil {
		return nil, fmt.Errorf("listing the data directory: %w", err)
	}
	for _, name := range names {
		if s, ok := memberOfStore(name); ok {
			members = append(members, s)
		}
	}
	return members, nil
}

// GenerationOf is a group's generation, 0 for one that the map does not have any more.
func GenerationOf(m *slotmap.Map, id slotmap.GroupID) uint64 {
	if g := m.Group(id); g != nil {
		return g.Generation
	}
	return 0
}

// hasLater reports whether this node has a store of a later generation than s. Then s does not
// start: this node may have removed its store, and with it the record of its votes. The caller
// holds mu.
func (ag *Agent) hasLater(s memberKey) bool {
	for o := range ag.shelved {
		if o.group == s.group && o.generation > s.generation {
			return true
		}
	}
	return false
}

// unshelve lets the stores of a generation be started that the map has reached. The caller holds
// mu.
func (ag *Agent) unshelve(m *slotmap.Map) {
	for s := range ag.shelved {
		if g := m.Group(s.group); g != nil && g.Generation == s.generation {
			delete(ag.shelved, s)
			ag.formerStarted = false // the map need not list it
		}
	}
}

// dropOlder sets the stores of ended generations aside. It reports whether none is left. A TAKEOVER
// of release 0.2.0 may not have copied them yet. Then they stay, for a recovery. The caller
// holds mu.
func (ag *Agent) dropOlder(m *slotmap.Map) bool {
	for s := range ag.shelved {
		g := m.Group(s.group)
		if g != nil && (s.generation > g.Generation || g.Seed == "" && g.Leader == "") ||
			ag.sealOf(m, s.group) != "" {
			continue
		}
		ag.Log.Info("removing what is left of an older generation of the group", "group", s.group)
		if err := ag.removeStore(s, identity.Proof{}); err != nil {
			ag.Log.Error("removing a group's data", "group", s.group, "error", err)
		}
	}
	return len(ag.shelved) == 0
}

// startFormerMembers starts the stored members that the map no longer lists: their groups may need
// their votes to remove them. It scans the stores once after start-up, and again while members wait
// for disk space. Members whose group is not in the map are retried on each call, since a later map
// may have the group. The caller holds mu.
func (ag *Agent) startFormerMembers(m *slotmap.Map) (lacksSpace bool, err error) {
	members := ag.absent
	if !ag.formerStarted {
		if members, err = ag.storedMembers(); err != nil {
			return false, err
		}
	}
	ag.absent = nil
	slices.SortFunc(members, func(a, b memberKey) int {
		return cmp.Compare(b.generation, a.generation) // newest first, for hasLater
	})
	for _, s := range members {
		switch {
		case ag.open[s] != nil, ag.isUndeleted(s), ag.sealOf(m, s.group) != "":
			continue
		case m.Group(s.group) == nil:
			ag.absent = append(ag.absent, s)
			continue
		case s.generation != GenerationOf(m, s.group):
			ag.shelved[s] = true
			continue
		case roleOf(m, ag.identity.Record().Node, s.group) == s.role, ag.hasLater(s):
			continue
		}
		waits, err := ag.tryStart(m, s)
		if err != nil {
			return false, err
		}
		if lacksSpace = lacksSpace || waits; !waits {
			ag.Log.Info("a former member is not released yet", "group", s.group,
				"witness", s.role == roleWitness)
		}
	}
	return lacksSpace, nil
}

// isListed reports whether the map lists this node in the role that g plays.
func (ag *Agent) isListed(m *slotmap.Map, g *shardgroup.Group) bool {
	return roleOf(m, ag.identity.Record().Node, g.ID()) == MemberKeyOf(g).role
}

// Running lists the groups that run here and that keep accepts (nil: all), by id. It waits for a
// member that is being started or stopped.
func (ag *Agent) Running(keep func(*shardgroup.Group) bool) []*shardgroup.Group {
	ag.mu.Lock()
	defer ag.mu.Unlock()
	var out []*shardgroup.Group
	for _, g := range ag.RunningNow() {
		if keep == nil || keep(g) {
			out = append(out, g)
		}
	}
	return out
}

// RunningNow lists the groups that run here, by id, without waiting. Clients' questions about the
// cluster use it, since mu is held while a disk hangs or a member loads its keys.
func (ag *Agent) RunningNow() []*shardgroup.Group {
	if sorted := ag.sorted.Load(); sorted != nil {
		return *sorted
	}
	return nil
}

// Progress returns a number that changes with the logs and the terms of the members that run here,
// except by the ticks of an idle group.
func (ag *Agent) Progress() (sum uint64) {
	if member := ag.topology.MetaMember(); member != nil {
		sum = member.Replica().LastIndex() + member.Replica().Term()
	}
	for _, g := range ag.RunningNow() {
		sum += g.LastChange() + g.Replica().SnapshotIndex() + g.Replica().Term()
	}
	return sum
}

// openChanged brings sorted up to date. The caller holds mu.
func (ag *Agent) openChanged() {
	sorted := slices.SortedFunc(maps.Values(ag.open), func(a, b *shardgroup.Group) int {
		return cmp.Compare(a.ID(), b.ID())
	})
	ag.sorted.Store(&sorted)
}

// openStore opens the log and the snapshots of a group. The caller holds mu.
func (ag *Agent) openStore(s memberKey) (*persistence.GroupStore, error) {
	cfg := ag.Config.Load()
	check := shardgroup.CheckDataSnapshot
	if s.role == roleWitness {
		check = shardgroup.CheckWitnessSnapshot
	}
	o := persistence.GroupOptions{Engine: cfg.Raft.LogEngine, CheckSnapshot: check}
	if !ag.Syncs() && s.role != roleWitness { // a witness's group may count on every write
		o.NoSync, o.OnFailure = true, func(err error) { ag.GroupFailed(s, err) }
		o.SyncEntry = fsm.NeedsSync
		if ag.AppendFsync == "everysec" {
			o.SyncEvery = time.Second
		}
	}
	store, err := ag.Deps.Storage.OpenGroup(s.store(), o)
	if err != nil {
		return nil, fmt.Errorf("opening the log of group %s: %w", s.group, err)
	}
	if err := ag.identity.NoteStore(s.store(), true); err != nil {
		return nil, errors.Join(err, store.Close())
	}
	return store, nil
}

// tryStart is startGroup, but returns no error for a full disk (space.go). Then Reconcile tries
// again. The caller holds mu.
func (ag *Agent) tryStart(m *slotmap.Map, s memberKey) (lacksSpace bool, err error) {
	began := time.Now()
	if began.Before(ag.retryAt[s]) {
		return true, nil
	}
	err = ag.startGroup(m, s)
	switch {
	case persistence.IsDiskFull(err):
		ag.retryAt[s] = time.Now().Add(retryDelay(time.Since(began)))
		if !ag.lacksSpace {
			ag.Log.Error("a group waits for space on the disk", "group", s.group, "error", err)
		}
		return true, nil
	case err != nil:
		return false, fmt.Errorf("group %s cannot be started: %w", s.group, err)
	}
	return false, nil
}

// saveNewGeneration writes the map to the config file before a later generation of a group gets
// its first store: with a map from before the recovery this node would start again with what is
// left of the older one. The caller holds mu.
func (ag *Agent) saveNewGeneration(s memberKey) error {
	if s.generation == 0 {
		return nil
	}
	return ag.saveMapLocked()
}

// startGroup opens this node's member of a group; m is the map by which the caller has decided on
// that. The caller holds mu.
func (ag *Agent) startGroup(m *slotmap.Map, s memberKey) error {
	if err := ag.saveNewGeneration(s); err != nil {
		return err
	}
	if err := ag.takeSeed(m, s); err != nil {
		return err
	}
	store, err := ag.openStore(s)
	if err != nil {
		return err
	}
	cfg := ag.Config.Load()
	if err := ag.bootstrapOwn(s, store); err != nil {
		_ = store.Close()
		return fmt.Errorf("founding group %s: %w", s.group, err)
	}
	g, err := shardgroup.Open(shardgroup.Deps{
		Store: store, Bus: ag.Bus, Topology: ag.topology, Table: ag.Table, Stats: ag.Stats,
		Events: ag.Events, Databases: ag.Databases, Memory: ag.rules.Load,
		Compact: ag.compactLimits, Nodes: ag.nodeLimits,
		Logger: ag.Log, FreeSpace: ag.FreeSpace, Applying: ag.Deps.Applying, Probe: ag.Deps.Probe,
		AwaitGC: ag.Deps.AwaitGC, CountLong: ag.Deps.CountLong, LeaseClock: ag.Deps.LeaseClock,
		Fail: func(err error) { ag.GroupFailed(s, err) },
	}, shardgroup.Options{
		ID: s.group, Generation: s.generation, Node: ag.identity.Record().Node,
		ServerID: ag.serverID(s), Witness: s.role == roleWitness,
		NodeTimeout: ag.NodeTimeout(), RequestTimeout: ag.RequestTimeout(),
		SnapshotEntries: uint64(cfg.Raft.SnapshotEntries),
		TrailingEntries: uint64(cfg.Raft.TrailingEntries),
		ReadAheadBytes:  cfg.Memory.Limit.Bytes / readAheadPart,
		Reads:           ag.ReadConsistency, BusyAfter: ag.BusyAfter, Clock: ag.Deps.Clock,
		RetryHeld: !slices.Contains(ag.wasOpen, s),
		Newest:    ag.Newest, MigrationBytes: ag.MigrationBytes,
	})
	if err != nil {
		return errors.Join(err, store.Close())
	}
	ag.open[s] = g
	if !slices.Contains(ag.wasOpen, s) {
		ag.wasOpen = append(ag.wasOpen, s)
	}
	ag.openChanged()
	ag.topology.WithMap(g.NoteGeneration) // maps may have come while it loaded its keys
	return nil
}

// bootstrapOwn makes this node the first member of its own group, once. If it comes back to that
// group later it is a learner like every other node: with a configuration of its own it would lead,
// and serve the group's slots, until the real leader reaches it. The same holds if the group was
// taken over while this node had no space to found it. The caller holds mu.
func (ag *Agent) bootstrapOwn(s memberKey, store *persistence.GroupStore) error {
	if r := ag.identity.Record(); r.Founded || s != (memberKey{r.Founding, roleData, 0}) {
		return nil
	}
	if err := shardgroup.Bootstrap(store, ag.serverID(s)); err != nil {
		return err
	}
	return ag.identity.Amend(func(r *identity.Record) { r.Founded = true })
}

// FoundOwn makes this new node the first member of its own group, with the snapshot that write
// gives. It is called before the first Reconcile. If an earlier start has written such a snapshot,
// that one stays.
func (ag *Agent) FoundOwn(write func(w io.Writer, index, term uint64) error) error {
	ag.mu.Lock()
	defer ag.mu.Unlock()
	s := memberKey{ag.identity.Record().Founding, roleData, 0}
	store, err := ag.openStore(s)
	if err != nil {
		return err
	}
	first := replica.Entry{Index: 1, Term: 1}
	err = replica.Found(store, ag.serverID(s), first.Term, first, func(w io.Writer) error {
		return write(w, first.Index, first.Term)
	})
	if err == nil || errors.Is(err, replica.ErrNotEmpty) {
		err = ag.bootstrapOwn(s, store)
	}
	return errors.Join(err, store.Close())
}

// stopGroup closes a member. The caller holds mu.
func (ag *Agent) stopGroup(s memberKey) {
	g := ag.open[s]
	delete(ag.open, s)
	ag.openChanged()
	ag.Own.drop(g)
	if err := g.Close(); err != nil {
		ag.Log.Warn("closing a group", "group", s.group, "error", err)
	}
}

// useOwnGroup points the frontend to this node's data group. The caller holds mu.
func (ag *Agent) useOwnGroup(m *slotmap.Map) {
	if me := m.Node(ag.identity.Record().Node); me != nil {
		ag.Own.setGroup(ag.open[memberKey{me.Group, roleData, GenerationOf(m, me.Group)}])
	}
}

// OwnMember returns this node's data member, nil if there is none. It waits for a member that is
// being opened: Own has none while the keys are loaded.
func (ag *Agent) OwnMember() *shardgroup.Group {
	ag.mu.Lock()
	defer ag.mu.Unlock()
	return ag.Own.Member()
}

// Databases returns how many databases clients may use.
func (ag *Agent) Databases() int { return ag.Config.Load().Clients.Databases }

// compactLimits returns the limits of Redis' compact encodings.
func (ag *Agent) compactLimits() keyspace.CompactLimits {
	return keyspace.CompactLimits(ag.Config.Load().Compact)
}

// nodeLimits returns the limits of streams' nodes.
func (ag *Agent) nodeLimits() keyspace.NodeLimits {
	c := &ag.Config.Load().Stream
	return keyspace.NodeLimitsOf(c.NodeEntries, c.NodeBytes)
}

// CrossSlots reports whether the keys of a command may be in several slots.
func (ag *Agent) CrossSlots() bool { return ag.Config.Load().Cluster.AllowCrossSlot }

// NoteGenerations shows a map to the members that run here, before clients see it.
func (ag *Agent) NoteGenerations(m *slotmap.Map) {
	for _, g := range ag.RunningNow() {
		g.NoteGeneration(m)
	}
}
