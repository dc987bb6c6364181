package shardgroup

import (
	"cmp"
	"context"
	crand "crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/shardgroup/migrate"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/shardgroup/verify"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Topology is what a group needs of the metadata group.
type Topology interface {
	Map() *slotmap.Map
	Changed() <-chan struct{}
	Change(ctx context.Context, c slotmap.Change) (*slotmap.Map, error)
	// ReachableWitness returns another node for the witness of g that this one reaches, or "".
	ReachableWitness(ctx context.Context, m *slotmap.Map, g *slotmap.Group) slotmap.NodeID
}

// Deps is what a Group is made of.
type Deps struct {
	Store     *persistence.GroupStore // owned by the Group from Open on
	Bus       *bus.Bus
	Topology  Topology
	Table     *command.Table
	Stats     *fsm.Stats  // nil: none are collected
	Events    *fsm.Events // receives what happens to keys; may be nil
	Logger    *slog.Logger
	FreeSpace func() int64       // see persistence.SpaceReporter
	Fail      func(error)        // called when the group can no longer be trusted: the node must stop
	Applying  func(entry []byte) // for tests: called before each entry is applied; may be nil
	Probe     migrate.Probe      // for tests; may be nil

	LeaseClock func() time.Time // see replica.Deps

	AwaitGC   func(context.Context) // waits while garbage is collected; nil: no waiting
	CountLong func(more int)        // 1 before a command that takes long, -1 after it; may be nil

	Databases func() int                    // how many there are; nil: any number
	Compact   func() keyspace.CompactLimits // that OBJECT ENCODING goes by; nil: the defaults
	Nodes     func() keyspace.NodeLimits    // of streams; nil: the defaults
	Memory    func() *fsm.MemoryRules       // for maxmemory; nil: no limit
}

// Options is how a Group runs.
type Options struct {
	ID              slotmap.GroupID
	Generation      uint64 // of the group, when this member was opened
	Node            slotmap.NodeID
	ServerID        string // slotmap.ServerID or, with Witness, slotmap.WitnessID
	Witness         bool
	RetryHeld       bool // see replica.Options
	NodeTimeout     time.Duration
	RequestTimeout  time.Duration // how long a request may wait for consensus
	SnapshotEntries uint64
	TrailingEntries uint64
	ReadAheadBytes  uint64                 // see replica.Options
	Reads           func() ReadConsistency // may change while running
	BusyAfter       func() time.Duration   // until scripts make the group answer BUSY; 0, nil: never
	Clock           func() int64           // the wall clock in ms since 1970, nil: time.Now
	MigrationBytes  func() int64           // of migrations, in a second; 0, nil: no limit
	Newest          slotmap.Level          // the highest that this node knows; 0: the build's
}

// Group is this node's member of one data group. It starts and stops the parts below, and runs the
// leader loop (lead.go). No part knows the Group. The exported methods of the embedded ones are
// Group's own.
type Group struct {
	base
	*committer
	*reader
	*scripts
	*preparer
	*syncs

	dep        Deps
	clock      *clock
	timekeeper *timekeeper
	space      *diskSpace
	transfers  *transfers
	copies     *copies
	truncation *truncation
	witness    *witnessRole     // nil on a data member
	verifier   *verify.Verifier // nil on a witness
	mover      *migrate.Mover   // likewise

	keepExpired atomic.Bool // see SetActiveExpire
	stands      stands
}

// Bootstrap writes the first configuration of a group, this server alone, into an
// empty store. A store that has been in use is left as it is.
func Bootstrap(store *persistence.GroupStore, serverID string) error {
	err := replica.Bootstrap(store,
		replica.Configuration{Servers: []replica.Server{{ID: serverID, Voter: true}}})
	if errors.Is(err, replica.ErrNotEmpty) {
		return nil
	}
	return err
}

// Open starts this node's member of a group. The store must have been bootstrapped,
// or the group's leader will add this member.
func Open(d Deps, o Options) (*Group, error) {
	var seed [32]byte
	if _, err := crand.Read(seed[:]); err != nil {
		return nil, fmt.Errorf("shardgroup: seeding: %w", err)
	}
	o.Newest = cmp.Or(o.Newest, slotmap.NewestLevel)
	layer, err := openLayer(d.Bus, &o)
	if err != nil {
		return nil, fmt.Errorf("shardgroup: opening the bus channel: %w", err)
	}
	g := newGroup(d, o, seed)
	rd := replica.Deps{Store: d.Store, Layer: layer, Logger: g.log, LeaseClock: d.LeaseClock}
	if o.Witness {
		rd.FSM, rd.Retain = g.witness.state, g.witness.state.retain
	} else {
		rd.FSM, rd.MakeSpace = g.member, g.space.makeSpace
		rd.ForWitness = g.truncation.markerForWitness
	}
	g.replica, err = replica.Start(rd, replica.Options{
		ID: o.ServerID, NodeTimeout: o.NodeTimeout, Witness: o.Witness,
		SnapshotEntries: o.SnapshotEntries, TrailingEntries: o.TrailingEntries,
		ReadAheadBytes: o.ReadAheadBytes,
		IsWitness:      slotmap.IsWitnessID,
		MayHold:        !o.Witness, Skipped: SkippedEntries(d.Topology.Map().Group(o.ID), o.Generation),
		RetryHeld: o.RetryHeld, Term: lastTerm(d.Topology.Map(), o.ID),
	})
	if err != nil {
		_ = layer.Close()
		return nil, fmt.Errorf("shardgroup: starting the group's Raft: %w", err)
	}
	g.handle()
	g.wg.Go(g.watchFailure)
	g.wg.Go(g.lead)
	g.wg.Go(g.commitEntries)
	g.wg.Go(g.expire)
	if o.Witness {
		g.wg.Go(g.witness.watchLog)
	} else {
		g.member.replica.Store(g.replica)
		g.noteReplay()
		g.wg.Go((&holdWatcher{&g.base, g.copies, g.transfers}).watchHold)
		g.wg.Go(g.watchCatchingUp)
		g.wg.Go(g.watchLag)
		g.wg.Go(g.timekeeper.watchClocks)
	}
	g.wg.Go(g.space.watchDisk)
	g.wg.Go(g.space.compactForSpace)
	return g, nil
}

// newGroup connects the parts of a member. It starts nothing.
func newGroup(d Deps, o Options, seed [32]byte) *Group {
	g := &Group{dep: d, clock: newClock(o.Clock)}
	g.base = base{opt: o, log: d.Logger.With("group", short(o.ID)), bus: d.Bus,
		topology: d.Topology, stop: make(chan struct{})}
	b, id, countLong := &g.base, binary.LittleEndian.Uint64(seed[:8]), d.CountLong
	if countLong == nil {
		countLong = func(int) {}
	}
	g.timekeeper = &timekeeper{base: b, clock: g.clock}
	g.space = &diskSpace{base: b, free: d.FreeSpace, store: d.Store}
	g.copies = &copies{base: b}
	g.truncation = &truncation{base: b, syncLog: d.Store.SyncLog}
	g.syncs = &syncs{base: b, syncLog: d.Store.SyncLog}
	g.transfers = &transfers{base: b, mayWinWithSpace: g.space.mayWinWithSpace,
		requests: make(chan transferRequest)}
	g.committer = newCommitter(&proposer{base: b, id: id, clock: g.clock, nodes: d.Nodes,
		probe: d.Probe, stateLock: make(stateLock, 1), rng: rand.New(rand.NewChaCha8(seed)),
	}, g.timekeeper, g.space, &d)
	g.scripts = &scripts{base: b, queue: g.committer.queue}
	g.reader = &reader{base: b, proposer: id, clock: g.clock, do: g.Do, expireKept: g.expireKept,
		busy: g.Busy, countLong: countLong}
	g.preparer = &preparer{base: b, clock: g.clock, do: g.Do, countLong: countLong,
		preparing: make(chan struct{}, 1)}
	if o.Witness {
		g.log = g.log.With("witness", true)
		g.space.witness = &witness{fail: g.fail, newest: o.Newest, growth: newLogGrowth()}
		g.witness = &witnessRole{base: b, state: g.space.witness, ownFull: g.space.ownFull,
			copies: g.copies, transfers: g.transfers}
		return g
	}
	g.member = newMember(id, g.inflight, fsm.Options{Table: d.Table, Stats: d.Stats,
		Events: d.Events, Databases: d.Databases, Compact: d.Compact, Memory: d.Memory,
		Scripts: g.scriptBegins, Clock: stopwatch()}, g.fail)
	g.member.requeue, g.member.resubmit, g.member.newest = g.requeue, g.resubmit, o.Newest
	g.member.panics.log, g.member.applying = g.log, d.Applying
	g.member.makeSpace = g.space.makeSpaceToCompact
	g.verifier, g.mover = g.newVerifier(), g.newMover()
	return g
}

// lastTerm is the newest term in which a leader of a group has reported itself to the metadata
// group.
func lastTerm(m *slotmap.Map, id slotmap.GroupID) uint64 {
	if g := m.Group(id); g != nil {
		return g.Term
	}
	return 0
}

// Close stops the member. Requests that wait are answered: ErrNotRun where they had
// not been handed to Raft, ErrIndeterminate otherwise.
func (g *Group) Close() error {
	finishAll(g.committer.queue.close(), ErrClosed)
	close(g.stop)
	g.syncs.close()
	g.EndScripts()
	g.unhandle()
	g.copies.sources.close()
	err := g.replica.Shutdown()
	g.wg.Wait()
	if g.member != nil {
		g.member.drop() // the member may be opened anew while this Group is still referenced
		g.member.digests.Wait()
	}
	if cerr := g.dep.Store.Close(); err == nil {
		err = cerr
	}
	return err
}

// fail reports a fault after which this member must not go on.
func (g *Group) fail(err error) { g.dep.Fail(fmt.Errorf("group %s: %w", g.opt.ID, err)) }

// watchFailure passes on what the replica reports.
func (g *Group) watchFailure() {
	select {
	case err := <-g.replica.Failed():
		g.fail(err)
	case <-g.stop:
	}
}

// ID is the group's id.
func (g *Group) ID() slotmap.GroupID { return g.opt.ID }

// Generation is the group's generation that this member belongs to.
func (g *Group) Generation() uint64 { return g.opt.Generation }

// Proposer is the number by which this member recognizes its own entries, until it is closed.
func (g *Group) Proposer() uint64 { return g.committer.id }

// Witness reports whether this member holds no data.
func (g *Group) Witness() bool { return g.opt.Witness }

// NoteGeneration makes Leading false if a map has a later generation of the group. It does not
// block, whereas it may take long until the node gets to closing the member.
//
// So does a map that lacks the group and lists this node under another incarnation. The group may
// have ended after a recovery, and by that map a leader would delete the keys from before it.
func (g *Group) NoteGeneration(m *slotmap.Map) {
	group := m.Group(g.opt.ID)
	if group == nil {
		g.superseded.Store(m.Node(g.opt.Node) != nil && m.ByServerID(g.opt.ServerID) == nil)
		return
	}
	g.superseded.Store(group.Generation > g.opt.Generation)
}

// Leader is the node this member takes for its group's leader, "" if it knows none.
func (g *Group) Leader() slotmap.NodeID {
	id, _ := g.replica.Leader()
	return slotmap.NodeOf(id)
}

// SetActiveExpire sets whether this member, while it leads, has keys deleted when they expire, as
// it does from the start. Otherwise they are hidden until a client reads one. For tests: as long as
// there is such a key the group makes no ticks, so a witness keeps its log.
func (g *Group) SetActiveExpire(on bool) { g.keepExpired.Store(!on) }

// Replica is the Raft side of this member, for reports.
func (g *Group) Replica() *replica.Replica { return g.replica }

// TakeSnapshot writes a snapshot now.
func (g *Group) TakeSnapshot() error { return g.replica.TakeSnapshot() }

// Compact writes a snapshot now, and leaves as little of the log as it can.
func (g *Group) Compact() error { return g.replica.Compact() }

// short is the head of a group's id, for logs.
func short(id slotmap.GroupID) string {
	if len(id) > 8 {
		return string(id[:8])
	}
	return string(id)
}

// LastChange returns the index of the last entry that this process has applied, other than a tick.
// It stands still in an idle group.
func (g *Group) LastChange() uint64 {
	if g.Witness() {
		return g.witness.state.changed.Load()
	}
	return g.member.changed.Load()
}
