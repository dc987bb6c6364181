package replica

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/json"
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
// on above the given one. skipped is Options.Skipped: a store that has only a copy from a witness
// has no marks. fsm must be empty; it is not used afterwards.
//
// The old store stays as it is, and the fresh one counts as blank until the last write. So Recover
// can be repeated after a crash, and does nothing once it has completed. Only the old store's marks
// change: an entry at which a member would be held (suspect.go) is skipped.
func Recover(
	old, fresh *persistence.GroupStore, id string, term uint64, skipped []Entry, fsm StateMachine,
	log *slog.Logger,
) error {
	if blank, err := IsBlank(fresh); err != nil || !blank {
		return err
	}
	if own, err := old.Stable.GetUint64(keyTerm()); err == nil {
		term = max(term, own)
	}
	last, err := LastOf(old) // Extend may have added entries of a later term
	if err != nil {
		return err
	}
	if err := fresh.Stable.SetUint64(keyTerm(), max(term, last.Term, 1)); err != nil {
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
	suspects, err := newSuspects(old.Marks, 0, skipped, func(err error) { unmarked = err })
	if err != nil {
		return err
	}
	snapshots := &splitSnapshots{SnapshotStore: newestSnapshot{old.Snapshots}, to: fresh.Snapshots}
	err = raft.RecoverCluster(conf, recovering{fsm, suspects, log, &snapshots.unread},
		readOnlyLog{old.Log}, old.Stable, snapshots, transport, alone)
	if err = errors.Join(snapshots.end(err), unmarked); err != nil {
		return fmt.Errorf("rebuilding the group from this member: %w", err)
	}
	return nil
}

// LastOf is where the log of a closed member ends, or else its newest snapshot: see Replica.Last.
func LastOf(store *persistence.GroupStore) (Entry, error) {
	snapshot, log, err := endsOf(store)
	return cmp.Or(log, snapshot), err
}

// endsOf returns the last entries of a closed member's newest snapshot and of its log; zero if it
// has none. A log that ends before the snapshot, or in an earlier term, counts as empty: the
// snapshot came from another member, and the log is what was there before.
func endsOf(store *persistence.GroupStore) (snapshot, log Entry, err error) {
	snapshots, err := store.Snapshots.List()
	if err != nil {
		return Entry{}, Entry{}, err
	}
	if len(snapshots) > 0 {
		snapshot = Entry{snapshots[0].Index, snapshots[0].Term}
	}
	last, err := store.Log.LastIndex()
	if err != nil || last == 0 || last < snapshot.Index {
		return snapshot, Entry{}, err
	}
	var e raft.Log
	if err := store.Log.GetLog(last, &e); err != nil || e.Term < snapshot.Term {
		return snapshot, Entry{}, err
	}
	return snapshot, Entry{last, e.Term}, nil
}

// ReadStore passes the newest snapshot of a closed member to restore, if there is one, and then
// each later command, committed or not, to apply. It stops at their first error.
func ReadStore(
	store *persistence.GroupStore, restore func(io.Reader) error,
	apply func(e Entry, data []byte) error,
) error {
	snapshot, log, err := endsOf(store)
	if err != nil {
		return err
	}
	if snapshot.Index > 0 {
		_, _, file, err := OpenNewest(store)
		if err != nil {
			return err
		}
		if err := errors.Join(restore(file), file.Close()); err != nil {
			return err
		}
	}
	for i := snapshot.Index + 1; i <= log.Index; i++ {
		var e raft.Log
		if err := store.Log.GetLog(i, &e); err != nil {
			return err
		}
		if e.Type != raft.LogCommand {
			continue
		}
		if err := apply(Entry{e.Index, e.Term}, e.Data); err != nil {
			return err
		}
	}
	return nil
}

// ConfigurationOf returns the latest configuration in a closed member's store, committed or not.
func ConfigurationOf(store *persistence.GroupStore) (Configuration, error) {
	snapshot, log, err := endsOf(store)
	for i := log.Index; err == nil && i > snapshot.Index; i-- {
		var e raft.Log
		if err = store.Log.GetLog(i, &e); err == nil && e.Type == raft.LogConfiguration {
			return fromRaft(raft.DecodeConfiguration(e.Data)), nil
		}
	}
	if err != nil {
		return Configuration{}, err
	}
	snapshots, err := store.Snapshots.List()
	if err != nil || len(snapshots) == 0 {
		return Configuration{}, err
	}
	return fromRaft(snapshots[0].Configuration), nil
}

// Continue gives the log of a member that will never run again the end of another closed member's
// log, if that is more up to date. ErrCompacted: the other log begins too late.
func Continue(store, other *persistence.GroupStore) error {
	for more := true; more; {
		last, err := LastOf(store)
		if err != nil {
			return err
		}
		entries, err := EntriesAfter(other, last)
		switch {
		case errors.Is(err, ErrNeverCommitted):
			err = DropLast(store)
		case err == nil:
			more, err = Extend(store, entries)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// Why EntriesAfter has no entries for another member.
var (
	// ErrNeverCommitted is returned when the other's last entry is not in this log, which ends in a
	// later term. A leader of that term would have had the entry if it had been committed by then.
	ErrNeverCommitted = errors.New("the last entry was never committed")
	// ErrCompacted is returned when this log begins after the other one's end.
	ErrCompacted = errors.New("the log begins later")
	// errLogMismatch is returned when the logs do not fit for any other reason.
	errLogMismatch = errors.New("one log does not continue the other")
)

// termAt returns the term of an entry in a closed member's log, or of the one at which its newest
// snapshot ends; snapshot and log are from endsOf. It is 0 before the first entry of all.
// raft.ErrLogNotFound: the store cannot tell.
func termAt(store *persistence.GroupStore, snapshot, log Entry, index uint64) (uint64, error) {
	switch {
	case index > 0 && index == snapshot.Index:
		return snapshot.Term, nil
	case log.Index == 0:
		return 0, raft.ErrLogNotFound
	}
	if first, err := store.Log.FirstIndex(); err != nil || index == 0 && first == 1 {
		return 0, err
	}
	var e raft.Log
	err := store.Log.GetLog(index, &e)
	return e.Term, err
}

// EntriesAfter encodes, for Extend, some megabytes of a closed member's log that follow another
// log's last entry; none if the log ends before. It fails if it ends later, and does not have that
// entry.
func EntriesAfter(store *persistence.GroupStore, after Entry) ([]byte, error) {
	term, index := after.Term, after.Index
	snapshot, log, err := endsOf(store)
	if err != nil {
		return nil, err
	}
	last := cmp.Or(log, snapshot)
	req := raft.AppendEntriesRequest{PrevLogEntry: index, PrevLogTerm: term}
	if !after.Before(last) {
		return appendRequest(nil, &req), nil
	}
	own, err := termAt(store, snapshot, log, index)
	switch missing := errors.Is(err, raft.ErrLogNotFound); {
	case err != nil && !missing:
		return nil, err
	case missing && index < last.Index:
		return nil, ErrCompacted
	case !missing && own == term:
	case last.Term > term:
		return nil, ErrNeverCommitted
	default:
		return nil, errLogMismatch
	}
	for i, size := index+1, 0; i <= last.Index; i++ {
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
	snapshot, log, err := endsOf(store)
	if err != nil {
		return false, err
	}
	if cmp.Or(log, snapshot) != (Entry{req.PrevLogEntry, req.PrevLogTerm}) {
		return false, errLogMismatch
	}
	if log.Index == 0 {
		if err := emptyLog(store.Log); err != nil {
			return false, err
		}
	}
	return true, store.Log.StoreLogs(req.Entries)
}

func emptyLog(log raft.LogStore) error {
	first, err := log.FirstIndex()
	if err != nil || first == 0 {
		return err
	}
	last, err := log.LastIndex()
	if err != nil {
		return err
	}
	return log.DeleteRange(first, last)
}

// ErrCommitted is returned by DropLast when the member's snapshot has the entry, which then stays.
var ErrCommitted = errors.New("the last entry is in a snapshot")

// DropLast removes the last entry of a member that will never run again: see ErrNeverCommitted.
func DropLast(store *persistence.GroupStore) error {
	snapshot, log, err := endsOf(store)
	if err != nil || log.Index <= snapshot.Index {
		return cmp.Or(err, ErrCommitted)
	}
	return store.Log.DeleteRange(log.Index, log.Index)
}

// OpenNewest opens the newest snapshot of a closed member, for another one's ReplaceLog. about
// describes it, and size is that of the file.
func OpenNewest(
	store *persistence.GroupStore,
) (about []byte, size uint64, file io.ReadCloser, err error) {
	snapshots, err := store.Snapshots.List()
	if err != nil || len(snapshots) == 0 {
		return nil, 0, nil, cmp.Or(err, persistence.ErrNoSnapshot)
	}
	meta, file, err := store.Snapshots.Open(snapshots[0].ID)
	if err != nil {
		return nil, 0, nil, err
	}
	if about, err = json.Marshal(meta); err != nil {
		return nil, 0, nil, errors.Join(err, file.Close())
	}
	return about, uint64(meta.Size), file, nil
}

// ReplaceLog stores another member's snapshot in place of the log of a member that will never run
// again. ErrCompacted: the snapshot does not go beyond that log, and nothing was changed.
func ReplaceLog(store *persistence.GroupStore, about []byte, file io.Reader) error {
	m, err := decodeAbout(about)
	if err != nil {
		return err
	}
	if last, err := LastOf(store); err != nil || m.Index <= last.Index {
		return cmp.Or(err, ErrCompacted)
	}
	if err := storeCopy(store.Snapshots, m, file, false); err != nil {
		return err
	}
	return emptyLog(store.Log)
}

// readOnlyLog keeps the library from truncating the old log.
type readOnlyLog struct{ raft.LogStore }

func (readOnlyLog) DeleteRange(uint64, uint64) error { return nil }

// splitSnapshots reads snapshots of one store and writes them to another one.
type splitSnapshots struct {
	raft.SnapshotStore
	to     raft.SnapshotStore
	sink   watchedSink
	unread error // why the old snapshot could not be opened or loaded
}

func (m *splitSnapshots) Open(id string) (meta *raft.SnapshotMeta, r io.ReadCloser, _ error) {
	meta, r, m.unread = m.SnapshotStore.Open(id)
	return meta, r, m.unread
}

func (m *splitSnapshots) Create(
	v raft.SnapshotVersion, index, term uint64, c raft.Configuration, at uint64, t raft.Transport,
) (raft.SnapshotSink, error) {
	m.sink.SnapshotSink, m.sink.err = m.to.Create(v, index, term, c, at, t)
	return &m.sink, m.sink.err
}

// end cancels an unfinished snapshot, which the library leaves open. It prefers the store's error
// to the library's, err: the library passes on only the text, which hides a full disk. Of a failed
// read it passes on nothing.
func (m *splitSnapshots) end(err error) error {
	if err = cmp.Or(m.unread, m.sink.err, err); err == nil || m.sink.SnapshotSink == nil {
		return err
	}
	return errors.Join(err, m.sink.Cancel())
}

// watchedSink remembers its first error.
type watchedSink struct {
	raft.SnapshotSink
	err error
}

func (s *watchedSink) Write(b []byte) (int, error) {
	n, err := s.SnapshotSink.Write(b)
	s.err = cmp.Or(s.err, err)
	return n, err
}

func (s *watchedSink) Close() error {
	s.err = cmp.Or(s.err, s.SnapshotSink.Close())
	return s.err
}

// recovering is the state machine as the library wants it for Recover.
type recovering struct {
	fsm      StateMachine
	suspects *suspects
	log      *slog.Logger
	unread   *error // gets the error of Restore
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
	*r.unread = r.fsm.Restore(rc)
	return *r.unread
}

// recovered writes the captured state.
type recovered struct{ Snapshot }

func (s recovered) Persist(sink raft.SnapshotSink) error { return s.Write(sink) }
