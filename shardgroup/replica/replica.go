// Package replica is one member of one Raft group, and the only place besides
// persistence that knows hashicorp/raft.
//
// Its job: to start and stop the member, to propose entries and report what became of them, to tell
// who leads and whether this member may read as leader (lease, quorum), to change the configuration
// one step at a time, to transfer leadership, to decide when a snapshot is due, and to work around
// what the library leaves to its user (see DESIGN.md).
//
// This file starts and stops a member, from what options.go describes. It wraps each part of the
// library: the log (stores.go), snapshots (snapshots.go, install.go), what is sent to other members
// (transport.go, entries.go), what comes in from them (filter.go), and the state machine
// (machine.go). What the owner asks of a member is in propose.go, lease.go, round.go,
// election.go, transfer.go, members.go and status.go.
//
// Not its job: what an entry means, which configuration is desired, group commit,
// and what a client is told.
//
// Invariants:
//   - ErrNotRun means that the entry is in no log and never will be. Whatever
//     is not certain is ErrUnknown.
//   - At no moment do two members of a group report LeaseValid. It rests on a rule that every
//     member keeps: no vote, for itself or for another, within ElectionFloor of an AppendEntries it
//     may have answered with success, or of its own restart.
//   - Index and term given to the state machine never decrease, and no entry
//     is given twice, except after a Restore.
//   - Once Failed has delivered an error the state machine is given nothing
//     more, nothing is proposed and no lease is valid.
//   - Shutdown returns: the library's goroutines are cut off from network and
//     disk rather than waited for.
package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/redoubtdb/redoubt/persistence"
)

// Replica is one running member of one group.
type Replica struct {
	options    Options
	log        *slog.Logger
	raft       *raft.Raft
	machine    *machine
	stores     *stores
	flusher    *flusher
	feeder     *feeder
	snapshots  *snapshotStore
	entries    raft.LogStore
	guarded    *logStore  // the store below entries
	libraryLog libraryLog // entries, as the library sees them
	readAhead  readAhead
	sized      persistence.SizedLog // nil: the log does not know its size
	transport  *transport
	evidence   *evidence
	rounds     *rounds
	filter     *filter
	newEntries entrySignal
	transfer   transferState
	leaders    leaderChanges
	stable     raft.StableStore // without the stableStore wrapper
	syncLog    func() error     // see persistence.GroupStore.SyncLog

	freeSpace  func(snapshotBytes, logBytes uint64) // Deps.MakeSpace
	leaseClock func() time.Time                     // Deps.LeaseClock

	ctx      context.Context // ends when Shutdown begins
	stop     context.CancelFunc
	spawning sync.Mutex     // makes wg's growth and Shutdown exclude each other
	wg       sync.WaitGroup // our goroutines

	proposals   atomic.Int64 // in flight
	started     atomic.Bool  // raft is set, and the member takes part
	failed      atomic.Bool
	failure     chan error        // has room for the one error
	leadership  chan LeaderChange // to its one reader
	timeouts    sync.Mutex        // held while the library's time-outs are changed
	lengthened  bool              // they are long; guarded by timeouts
	roleChanged chan struct{}     // signals that this member began or ceased to lead
	campaignNow chan struct{}     // signals that watchLeader is not to wait any longer: see campaign
	candidacies candidacies       // since a leader was last known
	snapshotDue chan struct{}     // signals that a snapshot is due
	taking      atomic.Int32      // calls of TakeSnapshot that are under way
	changing    sync.Mutex        // held during a configuration change or a transfer
	renewed     atomic.Int64      // when a damaged snapshot was last replaced, ns since 1970
	compacting  atomic.Int32      // calls of Compact that are under way
	unsaved     atomic.Bool       // the last snapshot failed
	restoring   atomic.Uint64     // what was committed when a leader was first heard: see Restored
	past        atomic.Uint64     // the last index for IsPast
	newcomer    atomic.Bool       // this member does not vote yet: members.go
	commits     leaderCommits     // that a newcomer has heard; the filter's goroutine uses it
	torn        tornLog           // torn.go

	resignation atomic.Pointer[resignation] // the latest one, or nil
}

// Start opens the member and lets it take part.
func Start(d Deps, o Options) (*Replica, error) {
	r, err := newReplica(d, o)
	if err != nil {
		return nil, err
	}
	r.takePart()
	return r, nil
}

// newReplica returns a member whose library runs, but neither gets nor sends requests.
func newReplica(d Deps, o Options) (*Replica, error) {
	o, err := o.withDefaults()
	if err != nil {
		return nil, err
	}
	if d.Store == nil || d.Layer == nil || d.FSM == nil {
		return nil, errors.New("replica: Store, Layer and FSM are needed")
	}
	if d.Logger == nil {
		d.Logger = slog.New(slog.DiscardHandler)
	}
	if d.LeaseClock == nil {
		d.LeaseClock = time.Now
	}
	r := &Replica{
		options:     o,
		log:         d.Logger,
		freeSpace:   d.MakeSpace,
		leaseClock:  d.LeaseClock,
		failure:     make(chan error, 1),
		leadership:  make(chan LeaderChange),
		roleChanged: make(chan struct{}, 1),
		campaignNow: make(chan struct{}, 1),
		snapshotDue: make(chan struct{}, 1),
	}
	r.ctx, r.stop = context.WithCancel(context.Background())
	if err := r.open(d); err != nil {
		r.stop()
		return nil, fmt.Errorf("replica: start: %w", err)
	}
	return r, nil
}

// takePart lets the member get and send requests, and starts this package's goroutines.
func (r *Replica) takePart() {
	r.started.Store(true)
	r.spawn(func() { r.filter.run(r.transport.NetworkTransport.Consumer(), r.ctx.Done()) })
	r.spawn(r.followLeadership)
	r.spawn(r.rounds.watch)
	r.spawn(r.snapshotLoop)
	r.spawn(r.watchLeader)
	if r.Torn() {
		r.spawn(r.awaitCompleteLog)
	} else {
		r.spawn(r.firstElection)
	}
}

// spawn runs f as a goroutine that Shutdown waits for; once Shutdown has begun f is not run.
func (r *Replica) spawn(f func()) {
	r.spawning.Lock()
	defer r.spawning.Unlock()
	if r.ctx.Err() == nil {
		r.wg.Go(f)
	}
}

// open builds what the library needs, and the library on top of it.
func (r *Replica) open(d Deps) (err error) {
	r.stores, r.stable = &stores{fail: r.fail}, d.Store.Stable
	r.syncLog = d.Store.SyncLog
	r.stores.marking.born, r.stores.stableWrite.born = time.Now(), time.Now()
	newest := newestSnapshot{d.Store.Snapshots}
	r.snapshots = &snapshotStore{SnapshotStore: newest, stores: r.stores, damaged: r.snapshotDamaged}
	fresh, err := r.inspect(d)
	if err != nil {
		return err
	}
	if err := errors.Join(r.lookForNewcomer(d), r.lookForTorn(d)); err != nil {
		return err
	}
	if r.flusher, err = r.newFlusher(d.Store.Log); err != nil {
		return err
	}
	guarded := &logStore{
		inner: d.Store.Log, stores: r.stores, snapshots: r.snapshots, newEntries: &r.newEntries,
		retain: d.Retain, trailing: r.trailing, flusher: r.flusher, deferred: r.deferred,
		diskStall: r.options.DiskStall,
	}
	r.guarded = guarded
	r.sized, _ = d.Store.Log.(persistence.SizedLog)
	if !r.options.exposed.has(hazardRollback) {
		guarded.committed, guarded.rolledBack = r.committed, r.failUnlessWitnessLeads
	}
	recent := &recentEntries{LogStore: guarded, exposed: r.options.exposed}
	r.entries, r.libraryLog.recentEntries, r.libraryLog.read = recent, recent, r.paceReading
	r.machine = &machine{
		inner: d.FSM, fail: r.fail, due: r.checkSnapshotDue,
		durable:     r.flusher.await,
		maySnapshot: guarded.suffices, exposed: r.options.exposed,
	}
	if err := r.watchDeaths(d); err != nil {
		return err
	}
	r.evidence = newEvidence(r.options.ID, r.Configuration)
	r.rounds = newRounds(r)
	r.feeder = &feeder{member: r}
	r.filter = newFilter(r, r.options.election())
	r.filter.syncing = r.flusher.underWay
	r.filter.exposed = r.options.exposed
	if !fresh {
		r.filter.suspendVoting()
	}
	r.transport = r.newTransport(d)
	defer func() {
		if err != nil {
			_ = r.transport.Close()
		}
	}()
	config := r.options.raftConfig()
	config.Logger = newHclog(d.Logger)
	if r.abstains() {
		config.HeartbeatTimeout, config.ElectionTimeout = neverElects, neverElects
	}
	return r.newRaft(config, &r.libraryLog, &stableStore{inner: d.Store.Stable, stores: r.stores})
}

// inspect looks at the storage before the library does. fresh: this member
// has never taken part.
func (r *Replica) inspect(d Deps) (fresh bool, err error) {
	state, err := raft.HasExistingState(d.Store.Log, d.Store.Stable, d.Store.Snapshots)
	if err != nil {
		return false, err
	}
	list, err := d.Store.Snapshots.List()
	if err != nil {
		return false, err
	}
	if len(list) > 0 {
		r.snapshots.note(position{list[0].Index, list[0].Term}, uint64(list[0].Size))
	}
	return !state, nil
}

func (r *Replica) newTransport(d Deps) *transport {
	s := newStreams(d.Layer, r.options.ID, r.options.rpcLimit())
	s.extraAnswerTime = r.minElectionTime
	t := &transport{
		evidence:        r.evidence,
		filter:          r.filter,
		flusher:         r.flusher,
		feeder:          r.feeder,
		suspects:        r.machine.suspects,
		streams:         s,
		newEntries:      &r.newEntries,
		mute:            r.mute,
		witness:         r.witness,
		transfer:        &r.transfer,
		awaitsSuccessor: r.awaitsSuccessor,
		spawn:           r.spawn,
		noteAttempt:     r.noteAttempt,
		noteCandidacy:   r.candidacies.note,
		elected:         r.staysElected,
		leads:           r.leadsPeer,
		answersCheck:    r.answersCheck,
		libraryRuns:     &r.stores.libraryRuns,
		done:            r.ctx.Done(),
		exposed:         r.options.exposed,
	}
	if choose := d.ForWitness; choose != nil {
		t.forWitness = func(id string, index uint64, size int64) ([]byte, bool) {
			return choose(r.ctx, id, index, size)
		}
	}
	s.serve = t.serveEntries
	t.NetworkTransport = raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream:  s,
		MaxPool: maxPool,
		Timeout: r.options.rpcLimit(),
		Logger:  &hclogger{log: d.Logger, peers: true},
	})
	return t
}

// newRaft starts the library, which panics at some errors of its stores.
func (r *Replica) newRaft(c *raft.Config, log raft.LogStore, stable raft.StableStore) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("%w: %v", ErrStore, p)
		}
	}()
	r.raft, err = raft.NewRaft(c, r.machine, log, stable, r.snapshots, r.transport)
	if err != nil && r.machine.halted.Load() { // without an error, Failed delivers the halt
		return *r.machine.haltedBy.Load() // the library says only that no snapshot could be loaded
	}
	if err == nil {
		r.past.Store(r.raft.LastIndex())
		r.leaders.follow(r.raft)
	}
	return err
}

// fail ends this member's part: from now on it does nothing as leader or
// candidate, and its state machine gets nothing more. The first error is
// delivered by Failed.
func (r *Replica) fail(err error) {
	if !r.stores.libraryRuns.Load() {
		return
	}
	first := r.ctx.Err() == nil && r.failed.CompareAndSwap(false, true)
	r.machine.halted.Store(true) // only now: this and the next line cause further errors
	r.stores.over.Store(true)
	if !first {
		return
	}
	r.log.Error("replica failed", "member", r.options.ID, "error", err)
	close(r.filter.broken)
	r.failure <- err
}

// Fail ends this member's part for a reason that its owner knows; Failed delivers it.
func (r *Replica) Fail(err error) { r.fail(err) }

// Failed delivers the error that ended this member, once. Its owner must then
// call Shutdown.
func (r *Replica) Failed() <-chan error { return r.failure }

// mute returns an error if this member must not act as leader or candidate. It goes by stores.over,
// since from then on reads of the log find empty entries: failed is not set during Shutdown.
func (r *Replica) mute() error {
	if !r.started.Load() || r.stores.over.Load() || r.Stalled() || r.resigned() {
		return errMuted
	}
	return nil
}

// Shutdown stops the member; the storage may be closed when it returns, even with ErrShutdownStuck:
// the remaining goroutines only finish the step that they are in, such as a write, the mark of an
// applied entry, or the closing of a snapshot.
//
// Order: first the goroutines that wait for the library are woken, and it gets no more requests;
// then it is told to stop, and every connection is closed, so that its goroutines do not wait for
// peers; then Shutdown waits for them, and for those of this package. Both waits have a limit: a
// write that waits for space ends only when the storage is closed.
//
// The state machine is halted before the library is told. From then on the library drops committed
// entries at random, and passes later ones on: a read would see a state that lacks writes.
func (r *Replica) Shutdown() error {
	r.spawning.Lock()
	r.stop()
	r.spawning.Unlock()
	r.machine.halted.Store(true)
	future := r.raft.Shutdown()
	_ = r.transport.Close()
	err := withinShutdownLimit(func() {
		_ = future.Error()
		r.transport.pipes.Wait()
		r.flusher.ending.Wait()
	})
	r.stores.over.Store(true)
	return cmp.Or(err, withinShutdownLimit(func() {
		if err == nil { // otherwise the state machine may still run
			r.machine.suspects.close()
		}
		r.wg.Wait()
	}))
}

// withinShutdownLimit runs f, and leaves it behind if it takes too long.
func withinShutdownLimit(f func()) error {
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		f()
	}()
	t := time.NewTimer(shutdownLimit)
	defer t.Stop()
	select {
	case <-ended:
		return nil
	case <-t.C:
		return ErrShutdownStuck
	}
}
