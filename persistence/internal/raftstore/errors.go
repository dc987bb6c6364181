package raftstore

import "errors"

// Errors that package persistence passes on.
var (
	// ErrFailed is returned by every write after one that failed.
	ErrFailed = errors.New("storage has failed before")
	// ErrEntryTooLarge is returned when an entry is larger than MaxEntryBytes;
	// nothing was written.
	ErrEntryTooLarge = errors.New("log entry too large")
	// ErrGap is returned when an entry stored is not the one after the last.
	ErrGap = errors.New("log entry is not the next")
)

// MaxEntryBytes is the largest Raft entry (its Data and Extensions) that the log
// takes. A larger one is refused with ErrEntryTooLarge, which is no failure of
// the disk.
const MaxEntryBytes = 63 << 20
