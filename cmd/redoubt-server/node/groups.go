package node

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/metaraft/identity"
	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/shardgroup"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Which members of groups run here. The map says of which group this node is a data member, and of
// which groups a witness; reconcile starts the missing members. A member that the map no longer
// lists keeps running until the group's leader has removed it from Raft's configuration, which may
// need its vote. Then, once the map has the term of its last entry (hasTermOf), it is stopped, and
// its store is removed (stores.go).

const (
	// unsettledInterval is how often reconcile runs while it has work left, for example while a
	// member that the map no longer lists waits for its removal from Raft's configuration.
	unsettledInterval = 300 * time.Millisecond
	// settledInterval is about how often reconcile runs otherwise, if the map does not change.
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

func memberKeyOf(g *shardgroup.Group) memberKey {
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
func (gs *groups) serverID(s memberKey) string {
	r := gs.identity.Record()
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

// groups are the members of Raft groups that run here, that of the metadata group too.
type groups struct {
	*process
	identity  *identity.Identity
	topology  *topology
	addresses *addresses
	own       *ownGroup
	table     *command.Table
	stats     *fsm.Stats  // of all machines that were ever open
	events    *fsm.Events // likewise

	changing  busy                            // one change of cluster at a time
	reporting busy                            // reportDiskFull is changing the map
	rules     atomic.Pointer[fsm.MemoryRules] // for maxmemory
	restarts  atomic.Int32                    // calls of restartMembers that are not over
	setAside  atomic.Pointer[setAsideSize]    // see measureSetAside
	links     followerLinks

	// sorted has the members of open, by id. It is replaced under mu, and may be read without it.
	sorted atomic.Pointer[[]*shardgroup.Group]

	mu            lock // guards what follows, the topology's member, and changes of cluster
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

// newGroups returns an agent that runs no member yet.
func newGroups(
	p *process, i *identity.Identity, t *topology, v *addresses, table *command.Table,
) *groups {
	events := &fsm.Events{}
	gs := &groups{
		undeleted: make(map[memberKey]identity.Proof),
		process:   p, identity: i, topology: t, addresses: v,
		own: &ownGroup{events: events, topology: t}, table: table, stats: &fsm.Stats{}, events: events, mu: newLock(),
		open: make(map[memberKey]*shardgroup.Group), shelved: make(map[memberKey]bool),
		retryAt: make(retryTimes), sealed: make(map[slotmap.GroupID]sealedGroup),
	}
	gs.rules.Store(memoryRules(&p.config.Load().Memory))
	return gs
}

// close stops all members for good.
func (gs *groups) close() {
	gs.mu.lock()
	defer gs.mu.unlock()
	gs.closing = true
	gs.unsealAll()
	for s := range gs.open {
		gs.stopGroup(s)
	}
	gs.closeMeta()
}

// reconcileLoop keeps the groups that run here equal to those the map wants here, and reports a
// full disk or a silent witness to the metadata group.
func (gs *groups) reconcileLoop() {
	timer := time.NewTimer(unsettledInterval)
	defer timer.Stop()
	var space spaceHistory
	for {
		changed := gs.topology.Changed()
		if gs.reconcile() {
			timer.Reset(replica.UntilAligned(settledInterval))
		} else {
			timer.Reset(unsettledInterval)
		}
		gs.reportDiskFull(&space)
		gs.checkLinks()
		gs.removeLeftovers()
		gs.measureSetAside()
		select {
		case <-gs.ctx.Done():
			return
		case <-changed:
		case <-timer.C:
		}
	}
}

// reconcile starts and stops members of groups once. It reports whether those that run are those of
// the map.
func (gs *groups) reconcile() (settled bool) {
	removals := gs.checkRemovals()
	gs.mu.lock()
	defer gs.mu.unlock()
	m, me := gs.topology.Map(), gs.identity.Record()
	resetting := gs.identity.Resetting()
	if gs.closing || !resetting && (m.ClusterID != me.Cluster || me.Replaces != "") {
		return false
	}
	if resetting || m.Node(me.Node) == nil {
		if gs.changing.isOn() {
			return false // RESET is removing the data
		}
		if !gs.lacksSpace {
			gs.log.Warn("the cluster has forgotten this node: it begins anew, alone")
		}
		if err := gs.wipe(false, removals); err != nil {
			gs.failUnlessFull(err)
		}
		return false
	}
	switch member := gs.topology.metaMember(); {
	case me.Seal != nil:
	case member == nil:
		if err := gs.openMeta(m); err != nil {
			gs.failUnlessFull(err)
			return false
		}
		gs.removeStrayStores()
	case member.Group() != m.MetaGroup():
		if err := gs.followRebuild(); err != nil {
			gs.log.Error("the rebuilt metadata group cannot be followed yet", "error", err)
		}
	}
	if me.IsReplacedIn(m) {
		return false // the map's roles are the successor's
	}
	if gs.awaitsNewerMap(m) {
		return false
	}
	sealed := gs.followSeals(m)
	gs.retryDeletions(m)
	gs.unshelve(m)
	lacksSpace, err := gs.startFormerMembers(m)
	if err != nil {
		gs.fail(err)
		return false
	}
	for s, g := range gs.open {
		switch {
		case s.generation < generationOf(m, s.group):
			gs.stopGroup(s)
			gs.shelved[s] = true
		case removals[g].stillValid(g) && !gs.isListed(m, g):
			gs.removeMember(s, removals[g].proof(g))
		}
	}
	for _, s := range gs.missing(m) {
		waits, err := gs.tryStart(m, s)
		if err != nil {
			gs.fail(err)
			return false
		}
		lacksSpace = lacksSpace || waits
	}
	if gs.lacksSpace = lacksSpace; !lacksSpace {
		clear(gs.retryAt)
	}
	gs.formerStarted = !lacksSpace && !sealed // a member that waits may be a former one by then
	gs.useOwnGroup(m)
	return gs.dropOlder(m) && len(removals) == 0 && !lacksSpace
}

// missing lists the members that a map wants here and that do not run, witnesses first: their
// groups may need their votes, and a data member can take minutes to load its keys. The caller
// holds mu.
func (gs *groups) missing(m *slotmap.Map) []memberKey {
	var witnesses, data []memberKey
	self := gs.identity.Record().Node
	for _, g := range m.Groups() {
		role := roleOf(m, self, g.ID)
		s := memberKey{g.ID, role, g.Generation}
		switch {
		case gs.open[s] != nil, gs.hasLater(s), gs.sealOf(m, g.ID) != "":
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
func (gs *groups) storedMembers() (members []memberKey, err error) {
	names, err := gs.dep.Storage.GroupNames()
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

// generationOf is a group's generation, 0 for one that the map does not have any more.
func generationOf(m *slotmap.Map, id slotmap.GroupID) uint64 {
	if g := m.Group(id); g != nil {
		return g.Generation
	}
	return 0
}

// hasLater reports whether this node has a store of a later generation than s. Then s does not
// start: this node may have removed its store, and with it the record of its votes. The caller
// holds mu.
func (gs *groups) hasLater(s memberKey) bool {
	for o := range gs.shelved {
		if o.group == s.group && o.generation > s.generation {
			return true
		}
	}
	return false
}

// unshelve lets the stores of a generation be started that the map has reached. The caller holds
// mu.
func (gs *groups) unshelve(m *slotmap.Map) {
	for s := range gs.shelved {
		if g := m.Group(s.group); g != nil && g.Generation == s.generation {
			delete(gs.shelved, s)
			gs.formerStarted = false // the map need not list it
		}
	}
}

// dropOlder sets the stores of ended generations aside. It reports whether none is left. A TAKEOVER
// of release 0.2.0 may not have copied them yet. Then they stay, for a recovery. The caller holds mu.
func (gs *groups) dropOlder(m *slotmap.Map) bool {
	for s := range gs.shelved {
		g := m.Group(s.group)
		if g != nil && (s.generation > g.Generation || g.Seed == "" && g.Leader == "") ||
			gs.sealOf(m, s.group) != "" {
			continue
		}
		gs.log.Info("removing what is left of an older generation of the group", "group", s.group)
		if err := gs.removeStore(s, identity.Proof{}); err != nil {
			gs.log.Error("removing a group's data", "group", s.group, "error", err)
		}
	}
	return len(gs.shelved) == 0
}

// startFormerMembers starts the stored members that the map no longer lists: their groups may need
// their votes to remove them. It scans the stores once after start-up, and again while members wait
// for disk space. Members whose group is not in the map are retried on each call, since a later map
// may have the group. The caller holds mu.
func (gs *groups) startFormerMembers(m *slotmap.Map) (lacksSpace bool, err error) {
	members := gs.absent
	if !gs.formerStarted {
		if members, err = gs.storedMembers(); err != nil {
			return false, err
		}
	}
	gs.absent = nil
	slices.SortFunc(members, func(a, b memberKey) int {
		return cmp.Compare(b.generation, a.generation) // newest first, for hasLater
	})
	for _, s := range members {
		switch {
		case gs.open[s] != nil, gs.isUndeleted(s), gs.sealOf(m, s.group) != "":
			continue
		case m.Group(s.group) == nil:
			gs.absent = append(gs.absent, s)
			continue
		case s.generation != generationOf(m, s.group):
			gs.shelved[s] = true
			continue
		case roleOf(m, gs.identity.Record().Node, s.group) == s.role, gs.hasLater(s):
			continue
		}
		waits, err := gs.tryStart(m, s)
		if err != nil {
			return false, err
		}
		if lacksSpace = lacksSpace || waits; !waits {
			gs.log.Info("a former member is not released yet", "group", s.group,
				"witness", s.role == roleWitness)
		}
	}
	return lacksSpace, nil
}

// isListed reports whether the map lists this node in the role that g plays.
func (gs *groups) isListed(m *slotmap.Map, g *shardgroup.Group) bool {
	return roleOf(m, gs.identity.Record().Node, g.ID()) == memberKeyOf(g).role
}

// running lists the groups that run here and that keep accepts (nil: all), by id. It waits for a
// member that is being started or stopped.
func (gs *groups) running(keep func(*shardgroup.Group) bool) []*shardgroup.Group {
	gs.mu.lock()
	defer gs.mu.unlock()
	var out []*shardgroup.Group
	for _, g := range gs.runningNow() {
		if keep == nil || keep(g) {
			out = append(out, g)
		}
	}
	return out
}

// runningNow lists the groups that run here, by id, without waiting. Clients' questions about the
// cluster use it, since mu is held while a disk hangs or a member loads its keys.
func (gs *groups) runningNow() []*shardgroup.Group {
	if sorted := gs.sorted.Load(); sorted != nil {
		return *sorted
	}
	return nil
}

// progress returns a number that changes with the logs and the terms of the members that run here,
// except by the ticks of an idle group.
func (gs *groups) progress() (sum uint64) {
	if member := gs.topology.metaMember(); member != nil {
		sum = member.Replica().LastIndex() + member.Replica().Term()
	}
	for _, g := range gs.runningNow() {
		sum += g.LastChange() + g.Replica().SnapshotIndex() + g.Replica().Term()
	}
	return sum
}

// openChanged brings sorted up to date. The caller holds mu.
func (gs *groups) openChanged() {
	sorted := slices.SortedFunc(maps.Values(gs.open), func(a, b *shardgroup.Group) int {
		return cmp.Compare(a.ID(), b.ID())
	})
	gs.sorted.Store(&sorted)
}

// openStore opens the log and the snapshots of a group. The caller holds mu.
func (gs *groups) openStore(s memberKey) (*persistence.GroupStore, error) {
	cfg := gs.config.Load()
	check := shardgroup.CheckDataSnapshot
	if s.role == roleWitness {
		check = shardgroup.CheckWitnessSnapshot
	}
	o := persistence.GroupOptions{Engine: cfg.Raft.LogEngine, CheckSnapshot: check}
	if !gs.syncs() && s.role != roleWitness { // a witness's group may count on every write
		o.NoSync, o.OnFailure = true, func(err error) { gs.groupFailed(s, err) }
		o.SyncEntry = fsm.MovesSlots
		if gs.appendFsync == "everysec" {
			o.SyncEvery = time.Second
		}
	}
	store, err := gs.dep.Storage.OpenGroup(s.store(), o)
	if err != nil {
		return nil, fmt.Errorf("opening the log of group %s: %w", s.group, err)
	}
	if err := gs.identity.NoteStore(s.store(), true); err != nil {
		return nil, errors.Join(err, store.Close())
	}
	return store, nil
}

// tryStart is startGroup, but returns no error for a full disk (space.go). Then reconcile tries
// again. The caller holds mu.
func (gs *groups) tryStart(m *slotmap.Map, s memberKey) (lacksSpace bool, err error) {
	began := time.Now()
	if began.Before(gs.retryAt[s]) {
		return true, nil
	}
	err = gs.startGroup(m, s)
	switch {
	case persistence.IsDiskFull(err):
		gs.retryAt[s] = time.Now().Add(retryDelay(time.Since(began)))
		if !gs.lacksSpace {
			gs.log.Error("a group waits for space on the disk", "group", s.group, "error", err)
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
func (gs *groups) saveNewGeneration(s memberKey) error {
	if s.generation == 0 {
		return nil
	}
	return gs.saveMapLocked()
}

// startGroup opens this node's member of a group; m is the map by which the caller has decided on
// that. The caller holds mu.
func (gs *groups) startGroup(m *slotmap.Map, s memberKey) error {
	if err := gs.saveNewGeneration(s); err != nil {
		return err
	}
	if err := gs.takeSeed(m, s); err != nil {
		return err
	}
	store, err := gs.openStore(s)
	if err != nil {
		return err
	}
	cfg := gs.config.Load()
	if err := gs.bootstrapOwn(s, store); err != nil {
		_ = store.Close()
		return fmt.Errorf("founding group %s: %w", s.group, err)
	}
	g, err := shardgroup.Open(shardgroup.Deps{
		Store: store, Bus: gs.bus, Topology: gs.topology, Table: gs.table, Stats: gs.stats,
		Events: gs.events, Databases: gs.databases, Memory: gs.rules.Load,
		Compact: gs.compactLimits, Nodes: gs.nodeLimits,
		Logger: gs.log, Room: gs.diskRoom, Applying: gs.dep.Applying, Probe: gs.dep.Probe,
		AwaitGC: gs.dep.AwaitGC, CountLong: gs.dep.CountLong, LeaseClock: gs.dep.LeaseClock,
		Fail: func(err error) { gs.groupFailed(s, err) },
	}, shardgroup.Options{
		ID: s.group, Generation: s.generation, Node: gs.identity.Record().Node,
		ServerID: gs.serverID(s), Witness: s.role == roleWitness,
		NodeTimeout: gs.nodeTimeout(), RequestTimeout: gs.requestTimeout(),
		SnapshotEntries: uint64(cfg.Raft.SnapshotEntries),
		TrailingEntries: uint64(cfg.Raft.TrailingEntries),
		Reads:           gs.readConsistency, BusyAfter: gs.busyAfter, Clock: gs.dep.Clock,
		RetryHeld: !slices.Contains(gs.wasOpen, s),
		Newest:    gs.newest, MigrationBytes: gs.migrationBytes,
	})
	if err != nil {
		return errors.Join(err, store.Close())
	}
	gs.open[s] = g
	if !slices.Contains(gs.wasOpen, s) {
		gs.wasOpen = append(gs.wasOpen, s)
	}
	gs.openChanged()
	gs.topology.withMap(g.NoteGeneration) // maps may have come while it loaded its keys
	return nil
}

// bootstrapOwn makes this node the first member of its own group, once. If it comes back to that
// group later it is a learner like every other node: with a configuration of its own it would lead,
// and serve the group's slots, until the real leader reaches it. The same holds if the group was
// taken over while this node had no space to found it. The caller holds mu.
func (gs *groups) bootstrapOwn(s memberKey, store *persistence.GroupStore) error {
	if r := gs.identity.Record(); r.Founded || s != (memberKey{r.Founding, roleData, 0}) {
		return nil
	}
	if err := shardgroup.Bootstrap(store, gs.serverID(s)); err != nil {
		return err
	}
	return gs.identity.Amend(func(r *identity.Record) { r.Founded = true })
}

// stopGroup closes a member. The caller holds mu.
func (gs *groups) stopGroup(s memberKey) {
	g := gs.open[s]
	delete(gs.open, s)
	gs.openChanged()
	gs.own.drop(g)
	if err := g.Close(); err != nil {
		gs.log.Warn("closing a group", "group", s.group, "error", err)
	}
}

// useOwnGroup points the frontend to this node's data group. The caller holds mu.
func (gs *groups) useOwnGroup(m *slotmap.Map) {
	if me := m.Node(gs.identity.Record().Node); me != nil {
		gs.own.setGroup(gs.open[memberKey{me.Group, roleData, generationOf(m, me.Group)}])
	}
}

// ownMember returns this node's data member, nil if there is none. It waits for a member that is
// being opened: shard.group is nil while the keys are loaded.
func (gs *groups) ownMember() *shardgroup.Group {
	gs.mu.lock()
	defer gs.mu.unlock()
	return gs.own.member()
}

// databases returns how many databases clients may use.
func (gs *groups) databases() int { return gs.config.Load().Clients.Databases }

// compactLimits returns the limits of Redis' compact encodings.
func (gs *groups) compactLimits() keyspace.CompactLimits {
	return keyspace.CompactLimits(gs.config.Load().Compact)
}

// nodeLimits returns the limits of streams' nodes.
func (gs *groups) nodeLimits() keyspace.NodeLimits {
	c := &gs.config.Load().Stream
	return keyspace.NodeLimitsOf(c.NodeEntries, c.NodeBytes)
}

// crossSlots reports whether the keys of a command may be in several slots of one group.
func (gs *groups) crossSlots() bool { return gs.config.Load().Cluster.AllowCrossSlot }

// noteGenerations shows a map to the members that run here, before clients see it.
func (gs *groups) noteGenerations(m *slotmap.Map) {
	for _, g := range gs.runningNow() {
		g.NoteGeneration(m)
	}
}
