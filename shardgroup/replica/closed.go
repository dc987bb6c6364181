package replica

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"github.com/hashicorp/raft"

	"github.com/redoubtdb/redoubt/persistence"
)

// What can be done with the store of a closed member: recoveries and imports read it, continue a
// copy of it with another log, and found a group from the result.

// Found writes the first snapshot of a group whose only member is id into a blank store. write
// gives the state after the entry last. If that is zero the group begins empty. Its terms go on
// above the given one.
func Found(
	store *persistence.GroupStore, id string, term uint64, last Entry, write func(io.Writer) error,
) error {
	if blank, err := IsBlank(store); err != nil || !blank {
		return cmp.Or(err, ErrNotEmpty)
	}
	if err := store.Stable.SetUint64(keyTerm(), max(term, last.Term, 1)); err != nil {
		return fmt.Errorf("storing the term: %w", err)
	}
	alone := toRaft(Configuration{Servers: []Server{{ID: id, Voter: true}}})
	if last.Index == 0 {
		return storeFirst(store, alone)
	}
	_, transport := raft.NewInmemTransport("") // only encodes addresses
	sink, err := store.Snapshots.Create(
		raft.SnapshotVersionMax, last.Index, last.Term, alone, 1, transport)
	if err != nil {
		return err
	}
	if err := write(sink); err != nil {
		return errors.Join(err, sink.Cancel())
	}
	return sink.Close()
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
		_, file, err := OpenNewest(store)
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
// log, if that is more up to date. entriesAfter is EntriesAfter of that one. As in Raft, entries
// that conflict with it are dropped first. ErrCompacted: the other log begins too late.
func Continue(store *persistence.GroupStore, entriesAfter func(Entry) ([]byte, error)) error {
	for more := true; more; {
		last, err := LastOf(store)
		if err != nil {
			return err
		}
		entries, err := entriesAfter(last)
		switch {
		case errors.Is(err, ErrNeverCommitted):
			err = dropLast(store)
		case err == nil:
			more, err = extend(store, entries)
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

// EntriesAfter encodes, for Continue, some megabytes of a closed member's log that follow another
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

// extend appends the result of another member's EntriesAfter to the log of a member that will never
// run again, and reports whether there were any entries. As in Raft, two logs that have one entry
// in common agree on all before it.
func extend(store *persistence.GroupStore, entries []byte) (extended bool, err error) {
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

// ErrCommitted is returned by Continue when an entry that conflicts is in the snapshot.
var ErrCommitted = errors.New("the last entry is in a snapshot")

// dropLast removes the last entry of a member that will never run again: see ErrNeverCommitted.
func dropLast(store *persistence.GroupStore) error {
	snapshot, log, err := endsOf(store)
	if err != nil || log.Index <= snapshot.Index {
		return cmp.Or(err, ErrCommitted)
	}
	return store.Log.DeleteRange(log.Index, log.Index)
}

// OpenNewest opens the newest snapshot of a closed member. about describes it, for StoreCopy.
func OpenNewest(store *persistence.GroupStore) (about []byte, file io.ReadCloser, err error) {
	snapshots, err := store.Snapshots.List()
	if err != nil || len(snapshots) == 0 {
		return nil, nil, cmp.Or(err, persistence.ErrNoSnapshot)
	}
	meta, file, err := store.Snapshots.Open(snapshots[0].ID)
	if err != nil {
		return nil, nil, err
	}
	if about, err = json.Marshal(meta); err != nil {
		return nil, nil, errors.Join(err, file.Close())
	}
	return about, file, nil
}

// StoreCopy stores another member's snapshot in a blank store.
func StoreCopy(store *persistence.GroupStore, about []byte, file io.Reader) error {
	m, err := decodeAbout(about)
	if err != nil {
		return err
	}
	return storeCopy(store.Snapshots, m, file, false)
}
