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
	"sync"
	"sync/atomic"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/resp/processors"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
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
	Store    *persistence.GroupStore // owned by the Group from Open on
	Bus      *bus.Bus
	Topology Topology
	Table    *command.Table
	Stats    *fsm.Stats  // nil: none are collected
	Events   *fsm.Events // receives what happens to keys; may be nil
	Logger   *slog.Logger
	Room     func() int64       // see persistence.SpaceReporter
	Fail     func(error)        // called when the group can no longer be trusted: the node must stop
	Applying func(entry []byte) // for tests: called before each entry is applied; may be nil
	Probe    MigrationProbe     // for tests; may be nil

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
	Reads           func() ReadConsistency // may change while running
	BusyAfter       func() time.Duration   // until scripts make the group answer BUSY; 0, nil: never
	Clock           func() int64           // the wall clock in ms since 1970, nil: time.Now
	MigrationBytes  func() int64           // of migrations, in a second; 0, nil: no limit
	Newest          slotmap.Level          // the highest that this node knows; 0: the build's
}

// Group is this node's member of one data group.
type Group struct {
	dep     Deps
	opt     Options
	log     *slog.Logger
	replica *replica.Replica
	member  *member  // nil on a witness
	witness *witness // nil on a data member

	proposer  uint64
	seq       atomic.Uint64
	proposals atomic.Uint64
	queue     *queue
	inflight  *inflight
	proposed  chan *batch // passes the result of propose to the commit loop; capacity 1
	enc       fsm.Encoder // used only within propose, which never runs twice at once
	spare     *batch      // a finished batch for propose to reuse
	pool      sync.Pool
	expiring  atomic.Bool   // the timer of expire is running
	waits     chan struct{} // wakes expire; capacity 1
	waited    chan struct{} // a client has begun to wait for a key; capacity 1
	transfers chan transferRequest
	full      fullMembers
	diskCheck diskCheck
	syncedAt  atomic.Pointer[time.Time] // when durableIndex last synced the log
	syncs     syncs
	compared  comparisons
	scripts   scripts
	stateLock stateLock
	preparing chan struct{} // held while a long write is prepared; capacity 1
	copying   copySources
	reads     [fsm.Lengths]processors.Long

	hasCaughtUp   atomic.Bool   // see HasCaughtUp
	caughtUpAfter atomic.Uint64 // Replica.Silences when it last caught up: see MissesWrites
	dueIndex      atomic.Uint64 // what its leader had applied a while ago: see Lags
	copyWait      atomic.Int64  // ns: see copyTimeout

	readIndexes readIndexes

	arrivals   arrivals
	departures departures

	keepExpired atomic.Bool // see SetActiveExpire
	superseded  atomic.Bool // see NoteGeneration

	clock *clock
	stamp sync.Mutex // guards rng
	rng   *rand.Rand

	stop chan struct{}
	wg   sync.WaitGroup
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
	g := &Group{
		dep: d, opt: o,
		log:       d.Logger.With("group", short(o.ID)),
		proposer:  binary.LittleEndian.Uint64(seed[:8]),
		clock:     newClock(o.Clock),
		rng:       rand.New(rand.NewChaCha8(seed)),
		queue:     &queue{},
		inflight:  &inflight{},
		proposed:  make(chan *batch, 1),
		waits:     make(chan struct{}, 1),
		waited:    make(chan struct{}, 1),
		transfers: make(chan transferRequest),
		stateLock: make(stateLock, 1),
		preparing: make(chan struct{}, 1),
		arrivals:  arrivals{turn: make(chan struct{}, 1)},
		stop:      make(chan struct{}),
	}
	if o.Witness {
		g.log = g.log.With("witness", true)
	}
	layer, err := openLayer(d.Bus, &o)
	if err != nil {
		return nil, fmt.Errorf("shardgroup: opening the bus channel: %w", err)
	}
	g.inflight.queue = g.queue
	rd := replica.Deps{Store: d.Store, Layer: layer, Logger: g.log, LeaseClock: d.LeaseClock}
	if o.Witness {
		g.witness = &witness{fail: g.fail, newest: o.Newest, growth: newLogGrowth()}
		rd.FSM, rd.Retain = g.witness, g.witness.retain
	} else {
		machines := fsm.Options{Table: d.Table, Stats: d.Stats, Events: d.Events,
			Databases: d.Databases, Compact: d.Compact, Memory: d.Memory,
			Scripts: g.scriptBegins, Clock: stopwatch()}
		g.member = newMember(g.proposer, g.inflight, machines, g.fail)
		g.member.requeue, g.member.resubmit, g.member.newest = g.requeue, g.resubmit, o.Newest
		g.member.panics.log, g.member.applying = g.log, d.Applying
		g.member.makeRoom = g.makeRoomToCompact
		rd.FSM, rd.ForWitness, rd.MakeRoom = g.member, g.markerForWitness, g.makeRoom
	}
	g.replica, err = replica.Start(rd, replica.Options{
		ID: o.ServerID, NodeTimeout: o.NodeTimeout, Witness: o.Witness,
		SnapshotEntries: o.SnapshotEntries, TrailingEntries: o.TrailingEntries,
		IsWitness: slotmap.IsWitnessID,
		MayHold:   !o.Witness, Skipped: SkippedEntries(d.Topology.Map().Group(o.ID), o.Generation),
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
		g.wg.Go(g.watchLog)
	} else {
		g.member.replica.Store(g.replica)
		g.wg.Go(g.watchHold)
		g.wg.Go(g.watchCatchingUp)
		g.wg.Go(g.watchLag)
		g.wg.Go(g.watchClocks)
	}
	g.wg.Go(g.watchDisk)
	g.wg.Go(g.compactForSpace)
	return g, nil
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
	finishAll(g.queue.close(), ErrClosed)
	close(g.stop)
	g.syncs.close()
	g.EndScripts()
	g.unhandle()
	g.copying.close()
	err := g.replica.Shutdown()
	g.wg.Wait()
	if g.member != nil {
		g.member.drop() // the member may be opened anew while this Group is still referenced
		g.member.digests.wg.Wait()
	}
	if cerr := g.dep.Store.Close(); err == nil {
		err = cerr
	}
	return err
}

// untilStop returns a context that ends when the group is closed, or by cancel.
func (g *Group) untilStop() (ctx context.Context, cancel context.CancelFunc) {
	ctx, cancel = context.WithCancel(context.Background())
	g.wg.Go(func() {
		defer cancel()
		select {
		case <-g.stop:
		case <-ctx.Done():
		}
	})
	return ctx, cancel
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
func (g *Group) Proposer() uint64 { return g.proposer }

// Witness reports whether this member holds no data.
func (g *Group) Witness() bool { return g.opt.Witness }

// Leading reports whether this member leads the group and has applied an entry of its
// own term, so that its state holds everything acknowledged before.
func (g *Group) Leading() bool {
	_, ok := g.leadingTerm()
	return ok
}

// NoteGeneration makes Leading false if a map has a later generation of the group. It does not
// block, whereas it may take long until the node gets to closing the member.
//
// So does a map that lacks the group and lists this node under another incarnation. The group may
// have ended after a TAKEOVER, and by that map a leader would delete the keys from before it.
func (g *Group) NoteGeneration(m *slotmap.Map) {
	group := m.Group(g.opt.ID)
	if group == nil {
		g.superseded.Store(m.Node(g.opt.Node) != nil && m.ByServerID(g.opt.ServerID) == nil)
		return
	}
	g.superseded.Store(group.Generation > g.opt.Generation)
}

// leadingTerm is the term in which this node leads, if it does.
func (g *Group) leadingTerm() (term uint64, ok bool) {
	if g.member == nil || g.superseded.Load() {
		return 0, false
	}
	term, ok = g.replica.LeadingTerm()
	return term, ok && g.member.termSeen.Load() == term
}

// Leader is the node this member takes for its group's leader, "" if it knows none.
func (g *Group) Leader() slotmap.NodeID {
	id, _ := g.replica.Leader()
	return slotmap.NodeOf(id)
}

// Machine is the current state, nil on a witness. Restoring a snapshot replaces it.
func (g *Group) Machine() *fsm.Machine {
	if g.member == nil {
		return nil
	}
	return g.member.machine.Load()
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
		return g.witness.changed.Load()
	}
	return g.member.changed.Load()
}
