package replica

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"log/slog"

	"github.com/hashicorp/raft"

	"github.com/redoubtdb/redoubt/persistence"
)

// Recover makes the first snapshot of a group that begins anew with one member: the state after all
// that the old store has, its snapshot and its whole log, committed or not, with a configuration
// that names this member alone. Where the old store has nothing it founds an empty group. Terms go
// on above the given one. fsm must be empty; it is not used afterwards.
//
// The old store stays as it is, and the fresh one counts as blank until the last write. So Recover
// can be repeated after a crash, and does nothing once it has completed. Only the old store's marks
// change: an entry at which a member would be held (suspect.go) is skipped.
func Recover(
	old, fresh *persistence.GroupStore, id string, term uint64, fsm StateMachine, log *slog.Logger,
) error {
	if blank, err := IsBlank(fresh); err != nil || !blank {
		return err
	}
	if own, err := old.Stable.GetUint64(keyTerm()); err == nil {
		term = max(term, own)
	}
	lastTerm, _, err := LastOf(old) // Extend may have added entries of a later term
	if err != nil {
		return err
	}
	if err := fresh.Stable.SetUint64(keyTerm(), max(term, lastTerm, 1)); err != nil {
		return fmt.Errorf("storing the term: %w", err)
	}
	alone := toRaft(Configuration{Servers: []Server{{ID: id, Voter: true}}})
	if blank, err := IsBlank(old); err != nil {
		return err
	} else if blank {
		return storeFirst(fresh, alone)
	}
	conf := raft.DefaultConfig()
	conf.LocalID = raft.ServerID(id)
	conf.Logger = newHclog(log)
	_, transport := raft.NewInmemTransport(raft.ServerAddress(id)) // only encodes addresses
	var unmarked error
	suspects, err := newSuspects(old.Marks, 0, nil, func(err error) { unmarked = err })
	if err != nil {
		return err
	}
	snapshots := splitSnapshots{newestSnapshot{old.Snapshots}, fresh.Snapshots}
	err = raft.RecoverCluster(conf, recovering{fsm, suspects, log}, readOnlyLog{old.Log}, old.Stable,
		snapshots, transport, alone)
	if err = errors.Join(err, unmarked); err != nil {
		return fmt.Errorf("rebuilding the group from this member: %w", err)
	}
	return nil
}

// LastOf is where the log of a closed member ends, or else its newest snapshot: see Replica.Last.
func LastOf(store *persistence.GroupStore) (term, index uint64, err error) {
	if index, err = store.Log.LastIndex(); err != nil {
		return 0, 0, err
	}
	if index > 0 {
		var e raft.Log
		err = store.Log.GetLog(index, &e)
		return e.Term, index, err
	}
	snapshots, err := store.Snapshots.List()
	if err != nil || len(snapshots) == 0 {
		return 0, 0, err
	}
	return snapshots[0].Term, snapshots[0].Index, nil
}

// errLogMismatch is returned when entries do not follow the last one that a member has.
var errLogMismatch = errors.New("one log does not continue the other")

// EntriesAfter encodes, for Extend, some megabytes of a closed member's log that follow the entry
// with this term and index. It fails if the log does not have that entry.
func EntriesAfter(store *persistence.GroupStore, term, index uint64) ([]byte, error) {
	var previous raft.Log
	if err := store.Log.GetLog(index, &previous); err != nil {
		return nil, err
	}
	if previous.Term != term {
		return nil, errLogMismatch
	}
	last, err := store.Log.LastIndex()
	if err != nil {
		return nil, err
	}
	req := raft.AppendEntriesRequest{PrevLogEntry: index, PrevLogTerm: term}
	for i, size := index+1, 0; i <= last; i++ {
		e := new(raft.Log)
		if err := store.Log.GetLog(i, e); err != nil {
			return nil, err
		}
		if size += len(e.Data); size > fillBytes && len(req.Entries) > 0 {
			break
		}
		req.Entries = append(req.Entries, e)
	}
	return appendRequest(nil, &req), nil
}

// Extend appends the result of another member's EntriesAfter to the log of a member that will never
// run again, and reports whether there were any entries. As in Raft, two logs that have one entry
// in common agree on all before it.
func Extend(store *persistence.GroupStore, entries []byte) (extended bool, err error) {
	req, err := readRequest(bufio.NewReader(bytes.NewReader(entries)))
	if err != nil || len(req.Entries) == 0 {
		return false, err
	}
	term, index, err := LastOf(store)
	if err != nil {
		return false, err
	}
	if req.PrevLogTerm != term || req.PrevLogEntry != index {
		return false, errLogMismatch
	}
	return true, store.Log.StoreLogs(req.Entries)
}

// readOnlyLog keeps the library from truncating the old log.
type readOnlyLog struct{ raft.LogStore }

func (readOnlyLog) DeleteRange(uint64, uint64) error { return nil }

// splitSnapshots reads snapshots of one store and writes them to another one.
type splitSnapshots struct {
	raft.SnapshotStore
	to raft.SnapshotStore
}

func (m splitSnapshots) Create(
	v raft.SnapshotVersion, index, term uint64, c raft.Configuration, at uint64, t raft.Transport,
) (raft.SnapshotSink, error) {
	return m.to.Create(v, index, term, c, at, t)
}

// recovering is the state machine as the library wants it for Recover.
type recovering struct {
	fsm      StateMachine
	suspects *suspects
	log      *slog.Logger
}

var _ raft.FSM = recovering{}

func (r recovering) Apply(l *raft.Log) any {
	if r.halted() != nil {
		return errHaltedBefore
	}
	e := Entry{l.Index, l.Term}
	switch r.suspects.decide(e) {
	case holdEntry:
		r.log.Error("TAKEOVER GIVES UP AN ENTRY AT WHICH THE PROCESS DIED AGAIN AND AGAIN",
			"entry", e.Index, "term", e.Term)
		r.suspects.giveUp(e)
		return ErrSkipped
	case skipEntry:
		return ErrSkipped
	}
	r.fsm.Apply(l.Index, l.Term, l.Data)
	if err := r.halted(); err != nil {
		r.suspects.halted(e)
		return err
	}
	r.suspects.noteApplied(l.Index)
	return nil
}

func (r recovering) halted() error {
	if h, ok := r.fsm.(Halter); ok {
		return h.Halted()
	}
	return nil
}

// Snapshot is called after all entries are applied, and before anything is written.
func (r recovering) Snapshot() (raft.FSMSnapshot, error) {
	if err := r.halted(); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrHalted, err)
	}
	s, err := r.fsm.Snapshot()
	return recovered{s}, err
}

func (r recovering) Restore(rc io.ReadCloser) error {
	defer rc.Close()
	return r.fsm.Restore(rc)
}

// recovered writes the captured state.
type recovered struct{ Snapshot }

func (s recovered) Persist(sink raft.SnapshotSink) error { return s.Write(sink) }
