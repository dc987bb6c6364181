package persistence

import (
	"errors"
	"fmt"

	"github.com/redoubtdb/redoubt/persistence/internal/disk"
	"github.com/redoubtdb/redoubt/persistence/internal/raftstore"
)

// Errors of opening.
var (
	// ErrLocked is returned when another process has the data directory.
	ErrLocked = errors.New("the data directory is in use by another process; " +
		"make sure that each node has a cluster-config-file of its own")
	// ErrCorrupt is returned when files are damaged or missing, in a way that no
	// crash explains.
	ErrCorrupt = errors.New("damaged data")
	// ErrOldFormat is returned when files are those of release 0.1.0. Only Stopped reads them.
	ErrOldFormat = errors.New("the files have format 1, of release 0.1.0, on which this release " +
		"does not run: keep them, start a new cluster in other directories, and load them into it " +
		"with redoubt-cluster import DIRECTORY... --addr HOST:PORT")
	// ErrNewFormat is returned when a file has a later version than this build knows.
	ErrNewFormat = errors.New("a newer release has written it: start that release")
	// ErrGroupOpen is returned when a group is opened twice, or removed while open.
	ErrGroupOpen = errors.New("the group's storage is open")
	// ErrBadName is returned when a file's or group's name is not one plain path element.
	ErrBadName = disk.ErrBadName
	// ErrUnknownEngine is returned when GroupOptions.Engine is not a known engine.
	ErrUnknownEngine = errors.New("unknown log engine")
)

// Errors of use.
var (
	// ErrClosed is returned by everything after Close.
	ErrClosed = disk.ErrClosed
	// ErrFailed is returned by every write after one that failed.
	ErrFailed = raftstore.ErrFailed
	// ErrEntryTooLarge is returned when an entry is larger than MaxEntryBytes; nothing was written.
	ErrEntryTooLarge = raftstore.ErrEntryTooLarge
	// ErrGap is returned when an entry stored is not the one after the last.
	ErrGap = raftstore.ErrGap
	// ErrSnapshotRefused is returned when CheckSnapshot refused a snapshot.
	ErrSnapshotRefused = errors.New("snapshot refused")
	// ErrNoSnapshot is returned when a snapshot is opened that does not exist.
	ErrNoSnapshot = errors.New("no such snapshot")
	// ErrKeyNotFound is returned when the stable store does not have a key. hashicorp/raft compares
	// its text.
	ErrKeyNotFound = errors.New("not found")
)

// CorruptError is damage found in a file: errors.Is(err, ErrCorrupt).
type CorruptError struct {
	Path    string // the file or directory that is damaged
	DataDir string // which must be moved aside for the node to start over
	Err     error
}

func (e *CorruptError) Error() string {
	return fmt.Sprintf("%s: %v: %v; "+
		"if every group of this node has other members that are healthy, "+
		"stop it and move %s aside: the node will rejoin and fetch snapshots",
		e.Path, ErrCorrupt, e.Err, e.DataDir)
}

// Is makes errors.Is(err, ErrCorrupt) true.
func (e *CorruptError) Is(target error) bool { return target == ErrCorrupt }

// Unwrap returns what is wrong.
func (e *CorruptError) Unwrap() error { return e.Err }

// checkVersion compares a file's version with the one that this build writes.
func checkVersion(version, known uint64) error {
	switch {
	case version > known:
		return fmt.Errorf("version %d: %w", version, ErrNewFormat)
	case version < known:
		return fmt.Errorf("unknown version %d", version)
	}
	return nil
}

type unknownEngineError struct{ engine string }

func (e *unknownEngineError) Error() string {
	return fmt.Sprintf("%v %q: want %s or %s", ErrUnknownEngine, e.engine, EngineWAL, EngineBolt)
}

func (e *unknownEngineError) Unwrap() error { return ErrUnknownEngine }

// IsDiskFull reports whether a write found no space.
func IsDiskFull(err error) bool { return disk.IsDiskFull(err) }

// RewrapDiskFull makes IsDiskFull work for an error of raft, which keeps only the text of a cause.
func RewrapDiskFull(err error) error { return disk.RewrapDiskFull(err) }
