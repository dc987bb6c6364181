package replica

import (
	"errors"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/shardgroup/timing"
)

// What stands between the library and the disk. The library's log is recentEntries, which keeps the
// latest entries in memory (recent.go). Below it logStore handles errors and limits what is
// truncated, and the flusher syncs a leader's entries in the background. Term and vote go through
// stableStore.
//
// Errors. The library panics at some errors of its stores, and goes on after others. Here the first
// error fails the replica, and from then on (and after Shutdown, when the storage may be closed)
// the storage is not touched any more:
//
//   - A write ends the library's main goroutine, which is the only one that
//     writes: its deferred functions run, nothing else does, and the process
//     lives.
//   - A read of the log finds empty entries. They go nowhere: a failed replica
//     sends nothing as leader and gives its state machine nothing.
//
// While the library starts, on our own goroutine, errors are just returned. That ends before it
// starts its own goroutines (transport.SetHeartbeatHandler): they may write before Start returns.
//
// Syncs. The library writes a leader's entries to its disk before it sends them, so that a write
// would wait for two disks one after the other. A leader here stores them without waiting for its
// disk (Raft thesis, section 10.2.1): they go to the followers while the sync is under way. The
// library counts the leader's own copy at once, which is too early, so what follows from that count
// waits for the sync:
//
//   - The leader's state machine gets an entry only when it is durable here (machine.Apply): what
//     was answered, or read, is on the disks of a majority.
//   - Followers are told of a commit index only as far as it is durable here (capCommit): else they
//     would apply an entry that only one disk has.
//   - A former leader answers a new leader only when what it stored is durable (filter.awaitSync).
//
// Only one sync is under way at a time, and whatever else writes to the log waits for it. So a
// crash leaves at most one torn append, at the end.

// stores is what the log, the stable store and the snapshots share: whether they may be used, and
// since when a write has been under way.
type stores struct {
	fail        func(error) // sets over
	libraryRuns atomic.Bool // it has goroutines of its own; until then Start returns the errors
	over        atomic.Bool // failed, or shut down
	// installing: the library installs a snapshot.
	installing  atomic.Bool
	installedAt atomic.Pointer[time.Time] // when that last began or ended
	writing     atomic.Pointer[time.Time] // start of the present write to the log, plus its allowance
	marking     stopwatch                 // runs while marks are written (suspect.go)
	stableWrite stopwatch                 // runs while the term or a vote is written
	termWrite   atomic.Int64              // how many nanoseconds the latest write of the term took
	truncations atomic.Int32              // of the log, under way
}

// write runs a write of the main goroutine.
func (s *stores) write(what string, f func() error) error {
	if s.over.Load() {
		runtime.Goexit()
	}
	err := s.check(what, f())
	if err != nil && s.over.Load() {
		runtime.Goexit()
	}
	return err
}

// check passes a result on, and fails the replica at an error.
func (s *stores) check(what string, err error) error {
	if err == nil {
		return nil
	}
	err = fmt.Errorf("%w: %s: %w", ErrStore, what, err)
	if s.libraryRuns.Load() {
		s.fail(err)
	}
	return err
}

// stalledFor returns how long the present write to the log (less its allowance), the marks or the
// stable store has lasted, whichever is longest.
func (s *stores) stalledFor() time.Duration {
	stalled := max(s.marking.elapsed(), s.stableWrite.elapsed())
	if since := s.writing.Load(); since != nil {
		stalled = max(stalled, time.Since(*since))
	}
	return stalled
}

// stopwatch times an operation in progress. It does not allocate, since it runs for each entry.
type stopwatch struct {
	born  time.Time
	since atomic.Int64 // the start, in nanoseconds after born; 0: stopped
}

func (w *stopwatch) start() { w.since.Store(max(1, int64(time.Since(w.born)))) }

func (w *stopwatch) stop() { w.since.Store(0) }

func (w *stopwatch) elapsed() time.Duration {
	since := w.since.Load()
	if since == 0 {
		return 0
	}
	return time.Since(w.born) - time.Duration(since)
}

// logStore wraps the log on disk: it handles errors, limits truncation and defers syncs.
type logStore struct {
	inner      raft.LogStore
	stores     *stores
	snapshots  *snapshotStore
	retain     func() uint64 // nil: no limit
	trailing   func() uint64 // entries that stay when a snapshot is taken
	committed  func() uint64 // this member's commit index; nil: no check for rollbacks
	rolledBack func(error)   // told of a rollback
	flusher    *flusher
	deferred   func([]*raft.Log) bool // whether entries may be stored before they are durable
	newEntries *entrySignal           // told of what was stored

	exchanging atomic.Bool // ExchangeLog is under way

	diskStall time.Duration             // see Options
	stalledAt atomic.Pointer[time.Time] // the end of the latest synced append, if that was a stall
}

var (
	_ raft.LogStore          = (*logStore)(nil)
	_ raft.MonotonicLogStore = (*logStore)(nil)
)

// IsMonotonic is the inner store's.
func (l *logStore) IsMonotonic() bool {
	m, ok := l.inner.(raft.MonotonicLogStore)
	return ok && m.IsMonotonic()
}

// FirstIndex is the first index in the log, 0 if it is empty.
func (l *logStore) FirstIndex() (uint64, error) {
	if l.stores.over.Load() {
		return 0, ErrStore
	}
	i, err := l.inner.FirstIndex()
	return i, l.stores.check("first index", err)
}

// LastIndex is the last index in the log, 0 if it is empty.
func (l *logStore) LastIndex() (uint64, error) {
	if l.stores.over.Load() {
		return 0, ErrStore
	}
	i, err := l.inner.LastIndex()
	return i, l.stores.check("last index", err)
}

// GetLog reads an entry. That an entry is not there is no failure: the library
// sends a snapshot then.
func (l *logStore) GetLog(index uint64, e *raft.Log) error {
	if !l.stores.over.Load() {
		err := l.inner.GetLog(index, e)
		if errors.Is(err, raft.ErrLogNotFound) {
			return raft.ErrLogNotFound
		}
		if err = l.stores.check("read log", err); err == nil || !l.stores.over.Load() {
			return err
		}
	}
	*e = raft.Log{Index: index, Type: raft.LogNoop}
	return nil
}

// StoreLog stores one entry.
func (l *logStore) StoreLog(e *raft.Log) error { return l.StoreLogs([]*raft.Log{e}) }

// StoreLogs stores entries, and records when the write began, for stalledFor.
func (l *logStore) StoreLogs(entries []*raft.Log) error {
	if len(entries) == 0 {
		return nil
	}
	l.flusher.awaitSync() // that time counts for the write before
	began := time.Now().Add(allowance(entries))
	l.stores.writing.Store(&began)
	if l.deferred(entries) {
		err := l.stores.write("store log", func() error { return l.flusher.store(entries) })
		if err != nil {
			l.stores.writing.Store(nil)
			return err
		}
		l.newEntries.stored(entries[len(entries)-1].Index)
		return nil
	}
	defer l.flusher.timeAppend(time.Now(), allowance(entries))
	defer l.stores.writing.Store(nil)
	err := l.stores.write("store log", func() error { return l.inner.StoreLogs(entries) })
	if time.Since(began) > l.diskStall {
		l.stalledAt.Store(new(time.Now()))
	} else {
		l.stalledAt.Store(nil)
	}
	if err == nil {
		last := entries[len(entries)-1].Index
		l.flusher.durable.Store(last)
		l.newEntries.stored(last)
	}
	return err
}

// allowance is how much longer than others a write of entries may take, for their size.
func allowance(entries []*raft.Log) time.Duration {
	size := 0
	for _, e := range entries {
		size += len(e.Data)
	}
	return time.Duration(size) * time.Second / ackRate
}

// wholePrefix is the start of each range that a snapshot replaces. No entry has that index. With
// the log's first index, a compaction would look like a conflict at the first entry.
const wholePrefix = 0

// DeleteRange truncates the log. The range is either a prefix that a snapshot replaces, or a suffix
// that conflicts with the leader's log. If such a suffix has committed entries, it stays: see
// rollback.go.
func (l *logStore) DeleteRange(from, to uint64) error {
	l.flusher.awaitSync()
	first, err := l.FirstIndex()
	if err != nil {
		return err
	}
	if from == wholePrefix {
		from = first
		to, err = l.prefixEnd(to)
	} else {
		err = l.checkRollback(from)
	}
	if err != nil || to < from {
		return err
	}
	l.stores.truncations.Add(1)
	defer l.stores.truncations.Add(-1)
	return l.stores.check("truncate log", l.inner.DeleteRange(from, to))
}

// prefixEnd returns how far a prefix may be deleted: as far as trailing and retain allow.
//
// After it has installed a snapshot the library asks to empty the log. That is done unless the log
// has the snapshot's last entry. Entries that follow another one at that index were never
// committed, and do not continue the snapshot: see forgetTail.
func (l *logStore) prefixEnd(to uint64) (uint64, error) {
	last, err := l.LastIndex()
	if err != nil {
		return 0, err
	}
	snapshot := l.snapshots.position()
	switch {
	case to >= last && l.stores.installing.Load():
		// Our own snapshot may be completed while the leader's arrives. The log has its last entry.
		if own, err := l.has(snapshot); !own {
			return to, err
		}
		to = min(to, snapshot.index)
	case to > snapshot.index: // an installation too: Shutdown has cleared installing early
		return to, nil
	}
	to = min(to, last-min(last, l.trailing()))
	if l.retain == nil {
		return to, nil
	}
	// The entry before the first that is needed stays too: AppendEntries names it.
	keep := l.retain()
	if keep < 2 {
		return 0, nil
	}
	return min(to, keep-2), nil
}

// has reports whether the log has that entry.
func (l *logStore) has(p position) (bool, error) {
	var e raft.Log
	err := l.GetLog(p.index, &e)
	if l.stores.over.Load() {
		return false, ErrStore
	}
	return err == nil && e.Term == p.term, nil
}

// suffices reports whether the log by itself brings every data member up to date. A witness takes
// no snapshot until then: its own has no data, and would be sent in place of the full snapshot that
// precedes its log.
func (l *logStore) suffices() bool {
	if l.retain == nil {
		return true
	}
	if l.exchanging.Load() || l.stores.installing.Load() { // the log is about to be truncated
		return false
	}
	first, err := l.FirstIndex()
	return err == nil && (first == 1 || first > 0 && first < l.retain())
}

// flusher makes the entries of a leader durable in the background.
type flusher struct {
	log     persistence.DeferringLog
	done    func(err error)  // called with each sync's outcome, before its waiters wake
	durable atomic.Uint64    // entries up to this index are durable, or were never stored by a leader
	told    atomic.Uint64    // the highest commit index that this member has sent to others as leader
	syncs   timing.Histogram // of all appends, deferred or not
	latest  latestWrites     // the same

	mu     sync.Mutex
	busy   chan struct{} // guarded by mu; closed when the sync under way has ended; nil: none
	ending sync.WaitGroup
}

// syncedLog is a log that cannot store before it syncs.
type syncedLog struct{ raft.LogStore }

func (l syncedLog) StoreUnsynced(entries []*raft.Log) error { return l.StoreLogs(entries) }

func (syncedLog) Sync() error { return nil }

// newFlusher makes the flusher of a log whose content is durable.
func (r *Replica) newFlusher(log raft.LogStore) (*flusher, error) {
	last, err := log.LastIndex()
	if err != nil {
		return nil, err
	}
	deferring, ok := log.(persistence.DeferringLog)
	if !ok {
		deferring = syncedLog{log}
	}
	f := &flusher{log: deferring, done: r.flushed}
	f.durable.Store(max(last, r.snapshots.position().index))
	return f, nil
}

// store stores entries and starts their sync.
func (f *flusher) store(entries []*raft.Log) error {
	began := time.Now()
	f.durable.Store(entries[0].Index - 1)
	if err := f.log.StoreUnsynced(entries); err != nil {
		return err
	}
	busy := make(chan struct{})
	f.mu.Lock()
	f.busy = busy
	f.mu.Unlock()
	last, allowed := entries[len(entries)-1].Index, allowance(entries)
	f.ending.Go(func() {
		err := f.log.Sync()
		f.timeAppend(began, allowed)
		if err == nil {
			f.durable.Store(last)
		}
		f.done(err)
		f.mu.Lock()
		f.busy = nil
		f.mu.Unlock()
		close(busy)
	})
	return nil
}

// timeAppend counts an append that has just ended, and might take some time more for its size.
func (f *flusher) timeAppend(began time.Time, allowed time.Duration) {
	now := time.Now()
	f.syncs.Add(now.Sub(began))
	f.latest.add(now, now.Sub(began)-allowed)
}

// underWay returns a channel that is closed when the sync under way has ended, nil if there is
// none.
func (f *flusher) underWay() <-chan struct{} {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.busy
}

// awaitSync waits for the sync under way, if there is one.
func (f *flusher) awaitSync() {
	if busy := f.underWay(); busy != nil {
		<-busy
	}
}

// await waits until an entry that is committed is durable here; false means that it will not be.
func (f *flusher) await(index uint64) bool {
	busy := f.underWay()
	// busy is read before durable, so it is this entry's sync and not a later one, which may hang.
	if f.durable.Load() < index && busy != nil {
		<-busy
	}
	return f.durable.Load() >= index
}

// deferred reports whether entries may be stored before they are durable. That is so only for a
// leader's commands. The library acts on its own entries, such as configurations, as soon as it
// counts them as committed.
func (r *Replica) deferred(entries []*raft.Log) bool {
	if !r.started.Load() || r.raft.State() != raft.Leader {
		return false
	}
	for _, e := range entries {
		if e.Type != raft.LogCommand {
			return false
		}
	}
	return true
}

// flushed is called after a sync. It ends the timing of the write; an error fails the member.
func (r *Replica) flushed(err error) {
	r.stores.writing.Store(nil)
	_ = r.stores.check("sync log", err)
}

// capCommit limits the commit index of a request to what is durable here. Without it a follower
// would apply an entry that was counted on this disk and is not on it yet.
func (f *flusher) capCommit(req *raft.AppendEntriesRequest) {
	req.LeaderCommitIndex = min(req.LeaderCommitIndex, f.durable.Load())
	for told := f.told.Load(); told < req.LeaderCommitIndex; told = f.told.Load() {
		f.told.CompareAndSwap(told, req.LeaderCommitIndex)
	}
}

// Where the library keeps its latest vote.
const (
	keyVoteTerm      = "LastVoteTerm"
	keyVoteCandidate = "LastVoteCand"
)

// stableStore guards term and vote.
//
// The library stores a vote in two writes: the term, then the candidate. A crash between them would
// leave a vote in the new term for the previous candidate, which the library would grant "again"
// without comparing logs. So the order is reversed here. The new candidate beside the previous term
// is harmless: the current term is stored before the vote, and requests of older terms are refused.
type stableStore struct {
	inner    raft.StableStore
	stores   *stores
	voteTerm uint64 // of the vote that is being stored; only the library's main goroutine uses it
}

var _ raft.StableStore = (*stableStore)(nil)

// Set stores a value, and after the candidate of a vote its term.
func (s *stableStore) Set(key, value []byte) error {
	return s.write(key, func() error {
		if err := s.inner.Set(key, value); err != nil || string(key) != keyVoteCandidate {
			return err
		}
		s.stores.stableWrite.start() // each write is timed by itself
		return s.inner.SetUint64([]byte(keyVoteTerm), s.voteTerm)
	})
}

// SetUint64 stores a number. It leaves the term of a vote to Set.
func (s *stableStore) SetUint64(key []byte, n uint64) error {
	if string(key) == keyVoteTerm {
		s.voteTerm = n
		return nil
	}
	began := time.Now()
	err := s.write(key, func() error { return s.inner.SetUint64(key, n) })
	s.stores.termWrite.Store(int64(time.Since(began))) // the library stores no other number
	return err
}

// write runs the write of a key, and times it for stalledFor.
func (s *stableStore) write(key []byte, f func() error) error {
	s.stores.stableWrite.start()
	defer s.stores.stableWrite.stop()
	return s.stores.write("store "+string(key), f)
}

// Get reads a value.
func (s *stableStore) Get(key []byte) ([]byte, error) {
	if s.stores.over.Load() {
		return nil, ErrStore
	}
	v, err := s.inner.Get(key)
	return v, s.checkRead(key, err)
}

// GetUint64 reads a number.
func (s *stableStore) GetUint64(key []byte) (uint64, error) {
	if s.stores.over.Load() {
		return 0, ErrStore
	}
	v, err := s.inner.GetUint64(key)
	return v, s.checkRead(key, err)
}

// checkRead is stores.check for a read, except that "not found" is returned unchanged.
func (s *stableStore) checkRead(key []byte, err error) error {
	if err == nil || isNotFound(err) {
		return err
	}
	return s.stores.check("read "+string(key), err)
}

// isNotFound reports whether an error of a stable store says that it has no such key. The library,
// which looks for it too, knows it by its text.
func isNotFound(err error) bool { return err != nil && err.Error() == "not found" }

// storedNumber reads a number from a stable store, 0 if there is none.
func storedNumber(s raft.StableStore, key []byte) (uint64, error) {
	n, err := s.GetUint64(key)
	if isNotFound(err) {
		return 0, nil
	}
	return n, err
}
