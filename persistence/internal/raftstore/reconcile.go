package raftstore

import (
	"errors"
	"fmt"

	"github.com/hashicorp/raft"
)

// Reconcile makes the log and the snapshots consistent when a group is opened. It repairs what a
// crash between two steps of Raft can leave, and returns an error for missing entries.
//
// Raft installs a snapshot by writing it, then emptying the log. If the process dies between the
// two, the log still holds entries that the snapshot replaces; Raft would go on after the snapshot,
// and the log would refuse the gap for ever. So a log that ends before the snapshot, or that has a
// different term at the snapshot's index, is emptied here.
//
// damaged is the index of the newest snapshot that cannot be read, 0 if none.
func Reconcile(log raft.LogStore, snapshots raft.SnapshotStore, damaged uint64) error {
	first, last, err := LogRange(log)
	if err != nil {
		return err
	}
	newest, err := newestSnapshot(snapshots)
	if err != nil {
		return err
	}
	if err := CheckContinuity(first, last, newest.Index, damaged); err != nil {
		return err
	}
	if last == 0 {
		return nil
	}
	obsolete, err := replacedBy(log, first, last, newest)
	if err != nil || !obsolete {
		return err
	}
	if err := log.DeleteRange(first, last); err != nil {
		return fmt.Errorf("empty the log behind snapshot %s: %w", newest.ID, err)
	}
	return nil
}

// ErrMissing is returned when neither the log nor a snapshot has some entries.
var ErrMissing = errors.New("entries are missing")

// newestSnapshot returns the newest snapshot, or the zero value.
func newestSnapshot(snapshots raft.SnapshotStore) (raft.SnapshotMeta, error) {
	metas, err := snapshots.List()
	if err != nil || len(metas) == 0 {
		return raft.SnapshotMeta{}, err
	}
	return *metas[0], nil
}

// CheckContinuity checks that no entry is missing between the snapshot and the log, and that the
// log covers the entries of a damaged newer snapshot.
func CheckContinuity(first, last, snapshot, damaged uint64) error {
	if last != 0 && first > snapshot+1 {
		return fmt.Errorf("%w: the log begins at index %d, but the newest snapshot ends at %d",
			ErrMissing, first, snapshot)
	}
	if damaged > snapshot && last < damaged {
		return fmt.Errorf("%w: the snapshot at index %d is damaged, and the log ends at %d",
			ErrMissing, damaged, last)
	}
	return nil
}

// replacedBy reports whether a log holds only what the snapshot replaces.
func replacedBy(log raft.LogStore, first, last uint64, snapshot raft.SnapshotMeta) (bool, error) {
	switch {
	case last < snapshot.Index:
		return true, nil
	case snapshot.Index < first:
		return false, nil
	}
	var e raft.Log
	if err := log.GetLog(snapshot.Index, &e); err != nil {
		return false, fmt.Errorf("read log at %d: %w", snapshot.Index, err)
	}
	return e.Term != snapshot.Term, nil
}
