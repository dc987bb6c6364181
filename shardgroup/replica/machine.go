package replica

import (
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/redoubtdb/redoubt/persistence"
)

// How committed entries reach the owner's StateMachine. The library calls machine, which passes an
// entry on only when it is durable here (stores.go) and the member is not held before it
// (suspect.go). machine also notes what is applied, since the library's own index runs ahead. After
// the first error it halts, and the state machine gets nothing more.

// StateMachine is what committed entries are applied to. All its methods are
// called from one goroutine.
type StateMachine interface {
	// Apply runs one entry. data belongs to the log and must not be changed.
	Apply(index, term uint64, data []byte)
	// Snapshot captures the state in constant time.
	Snapshot() (Snapshot, error)
	// Restore replaces the state. After an error nothing else is called.
	Restore(r io.Reader) error
}

// Halter is implemented by a state machine that can find itself unable to go
// on, for example at an entry it cannot decode. It is asked after every Apply;
// an error is reported by Failed, and nothing is applied after it.
type Halter interface {
	Halted() error
}

// Answerer is implemented by a state machine that answers clients before Apply returns. It has to
// call f when the entry has run, before it answers them.
type Answerer interface {
	OnApplied(f func(index uint64))
}

// Snapshot is a captured state, written once at most, while entries go on being applied.
type Snapshot interface {
	Write(w io.Writer) error
	Release()
}

// machine is the library's view of the state machine. Its methods run on the library's state
// machine goroutine, except the accessors.
type machine struct {
	inner       StateMachine
	fail        func(error)
	due         func()                  // checkSnapshotDue, called after each entry
	durable     func(index uint64) bool // waits until an entry is durable here; false: it will not be
	maySnapshot func() bool             // reports whether a new snapshot may replace the last one
	busy        atomic.Bool             // the state machine applies an entry
	halted      atomic.Bool
	haltedBy    atomic.Pointer[error]         // the latest error of the state machine
	applied     atomic.Uint64                 // index of what the state machine got last
	term        atomic.Uint64                 // term of the last entry
	bytes       atomic.Uint64                 // in entries since the last Snapshot
	applyNanos  atomic.Int64                  // that those entries took
	config      atomic.Pointer[Configuration] // the latest that is committed
	removals    sync.Map                      // server id -> index of the entry that removed it
	exposed     hazards

	suspects *suspects // nil: every entry is applied
}

var (
	_ raft.FSM                = (*machine)(nil)
	_ raft.ConfigurationStore = (*machine)(nil)
)

var errHaltedBefore = errors.New("the state machine had halted before this entry")

// Apply gives one committed entry to the state machine. What it returns is an
// error only for entries that were not applied.
func (m *machine) Apply(l *raft.Log) any {
	if m.halted.Load() {
		return errHaltedBefore
	}
	if !m.durable(l.Index) {
		return m.halt(fmt.Errorf("entry %d is committed and not durable here", l.Index))
	}
	switch m.decide(l) {
	case holdEntry:
		return ErrHeld
	case skipEntry:
		m.applied.Store(l.Index)
		m.term.Store(l.Term)
		return ErrSkipped
	}
	began := time.Now()
	m.busy.Store(true)
	m.inner.Apply(l.Index, l.Term, l.Data)
	m.busy.Store(false)
	m.applyNanos.Add(int64(time.Since(began)))
	if h, ok := m.inner.(Halter); ok {
		if err := h.Halted(); err != nil {
			m.suspects.halted(Entry{l.Index, l.Term})
			return m.halt(fmt.Errorf("entry %d: %w", l.Index, err))
		}
	}
	if m.suspects != nil {
		m.suspects.noteApplied(l.Index)
	}
	m.applied.Store(l.Index)
	m.term.Store(l.Term)
	m.bytes.Add(uint64(len(l.Data)))
	if m.maySnapshot() {
		m.due()
	}
	return nil
}

func (m *machine) decide(l *raft.Log) decision {
	if m.suspects == nil {
		return applyEntry
	}
	return m.suspects.decide(Entry{l.Index, l.Term})
}

func (m *machine) halt(err error) error {
	err = fmt.Errorf("%w: %w", ErrHalted, err)
	m.haltedBy.Store(&err) // first: newRaft reads it when it sees halted
	m.halted.Store(true)
	m.fail(err)
	return err
}

// StoreConfiguration notes a committed configuration.
func (m *machine) StoreConfiguration(index uint64, c raft.Configuration) {
	if m.halted.Load() {
		return
	}
	m.noteRemovals(index, fromRaft(c)) // first: cutAtRemoval reads them when it sees the new config
	m.noteConfiguration(c)
	if _, held := m.suspects.held(); !held {
		m.applied.Store(index)
	}
}

// noteRemovals records the servers that the configuration at an index takes out of the group.
func (m *machine) noteRemovals(index uint64, next Configuration) {
	before := m.config.Load()
	if before == nil {
		return
	}
	for _, s := range before.Servers {
		if _, stays := next.Find(s.ID); !stays {
			m.removals.Store(s.ID, index)
		}
	}
}

// removedAt returns the index of a server's latest removal, 0 if this machine has applied none.
func (m *machine) removedAt(id string) uint64 {
	v, _ := m.removals.Load(id)
	index, _ := v.(uint64)
	return index
}

func (m *machine) noteConfiguration(c raft.Configuration) {
	now := fromRaft(c)
	m.config.Store(&now)
}

// Snapshot captures the state, if a snapshot may be taken now.
func (m *machine) Snapshot() (raft.FSMSnapshot, error) {
	if m.halted.Load() {
		return nil, ErrHalted
	}
	if !m.maySnapshot() {
		return nil, raft.ErrNothingNewToSnapshot
	}
	if _, held := m.suspects.held(); held {
		return nil, ErrHeld // the library would label the state with an index that it has not reached
	}
	s, err := m.inner.Snapshot()
	if err != nil {
		return nil, err
	}
	m.bytes.Store(0)
	m.applyNanos.Store(0)
	return &machineSnapshot{s, make(chan struct{})}, nil
}

// Restore replaces the state by a snapshot. A failure halts: the library would
// go on with entries that do not follow what the state machine has.
func (m *machine) Restore(rc io.ReadCloser) error {
	if m.halted.Load() {
		return ErrHalted
	}
	meta, ok := snapshotOf(rc)
	if !ok {
		return m.halt(errors.New("restore from an unknown source"))
	}
	if err := m.inner.Restore(rc); err != nil {
		if m.exposed.has(hazardRestore) {
			return err
		}
		return m.halt(fmt.Errorf("restore snapshot %s: %w", meta.ID, err))
	}
	if m.suspects != nil {
		m.suspects.restored(meta.Index)
	}
	m.noteConfiguration(meta.Configuration)
	m.applied.Store(meta.Index)
	m.term.Store(meta.Term)
	m.bytes.Store(0)
	m.applyNanos.Store(0)
	return nil
}

// machineSnapshot is a captured state on its way to the store.
type machineSnapshot struct {
	inner    Snapshot
	released chan struct{} // closed when the library is done with it
}

// Persist writes it; the library closes or cancels the sink.
func (s *machineSnapshot) Persist(sink raft.SnapshotSink) error {
	if own, ok := sink.(*snapshotSink); ok {
		own.released = s.released
	}
	if y, ok := sink.(persistence.YieldingSink); ok {
		y.Yield()
	}
	return s.inner.Write(sink)
}

func (s *machineSnapshot) Release() {
	close(s.released)
	s.inner.Release()
}
