package persistence

import (
	"errors"
	"fmt"
	"io"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"github.com/redoubtdb/redoubt/persistence/internal/raftstore"
)

// Storage is one node's storage.
type Storage interface {
	// LoadConfig returns the cluster configuration file; the error is
	// fs.ErrNotExist when there is none. SaveConfig replaces it atomically.
	LoadConfig() ([]byte, error)
	SaveConfig(b []byte) error

	// ReadFile and WriteFile do the same for a file of the data directory. A
	// name is one path element.
	ReadFile(name string) ([]byte, error)
	WriteFile(name string, b []byte) error

	// OpenGroup opens the storage of one Raft group, and creates it where there
	// is none. RemoveGroup deletes it; no error when there is none. GroupNames
	// lists what exists, sorted.
	OpenGroup(name string, o GroupOptions) (*GroupStore, error)
	RemoveGroup(name string) error
	GroupNames() ([]string, error)

	// RenameGroup gives a closed group a name that no other has, atomically and durably.
	RenameGroup(name, to string) error

	// SetAsideGroup takes a group out of use as RemoveGroup does, but keeps its files for the
	// operator. SetAsideSize tells how much is kept so.
	SetAsideGroup(name string) error
	SetAsideSize() (groups int, bytes int64)

	// Close closes the groups that are still open and unlocks the directory.
	Close() error
}

// The log engines.
const (
	EngineWAL  = "wal"
	EngineBolt = "boltdb"
)

// GroupOptions are how to open a group's storage.
type GroupOptions struct {
	// Engine is EngineWAL (default) or EngineBolt. A group that exists keeps the
	// engine it was made with.
	Engine string

	// NoSync leaves it to the operating system when writes of the log reach the disk, until the
	// group is closed. Snapshots are still synced. If SyncEvery is set, the log is synced in the
	// background at that interval, and a failure is reported to OnFailure.
	//
	// EngineBolt ignores it: without the order that syncs give to its pages, a loss of power could
	// destroy the whole log and not just its end.
	NoSync    bool
	SyncEvery time.Duration
	// SyncEntry, if set, reports whether an entry with this data must be synced even with NoSync.
	// The log is then synced up to that entry before the append returns.
	SyncEntry func(data []byte) bool

	// CheckSnapshot, if set, reads a complete snapshot before it is added to the store; its error
	// refuses the snapshot.
	CheckSnapshot func(r io.Reader) error

	// RetainSnapshots is how many snapshots are kept; DefaultRetainSnapshots if 0.
	RetainSnapshots int

	// OnFailure, if set, is called once, with the first write that failed. From then on the
	// GroupStore refuses to write: the member must be stopped. Writes that fail while the store is
	// being closed are not reported.
	OnFailure func(err error)

	// SegmentBytes is the size of a segment of EngineWAL, for tests. If it is 0, it is derived from
	// the size of the disk.
	SegmentBytes int

	waiting *atomic.Int32 // counts the writes that wait for space; may be nil
}

// DefaultRetainSnapshots is how many snapshots are kept where the options do
// not say.
const DefaultRetainSnapshots = 2

// MaxEntryBytes is the largest Raft entry (its Data and Extensions) that the log takes.
const MaxEntryBytes = raftstore.MaxEntryBytes

// What a GroupStore's log implements besides raft.LogStore.
type (
	// DeferringLog is a log whose entries can be stored before they are durable.
	DeferringLog = raftstore.DeferringLog
	// SizedLog is a log that knows the size of its entries.
	SizedLog = raftstore.SizedLog
)

// GroupStore is the open storage of one group. Log implements
// raft.MonotonicLogStore and wants entries without gaps.
type GroupStore struct {
	Log       raft.LogStore
	Stable    raft.StableStore
	Snapshots raft.SnapshotStore
	Marks     *Marks
	Close     func() error
	// SyncLog makes the entries that were stored with NoSync durable. It may be called while others
	// are stored. It is nil if every append is synced.
	SyncLog func() error
	// KeepNewestSnapshot removes the older snapshots. Their space is free when it returns, or, for
	// one that is being read, when its last reader is closed.
	KeepNewestSnapshot func() error

	// Torn says that an unreadable end was cut off the log, at this opening or an earlier one, so
	// the log may lack entries that were acknowledged. It is set at each opening until ClearTorn.
	Torn      bool
	ClearTorn func() error
}

// WithDefaults fills in what is not set and checks the rest.
func (o GroupOptions) WithDefaults() (GroupOptions, error) {
	if o.Engine == "" {
		o.Engine = EngineWAL
	}
	if o.Engine != EngineWAL && o.Engine != EngineBolt {
		return o, &unknownEngineError{o.Engine}
	}
	if o.RetainSnapshots <= 0 {
		o.RetainSnapshots = DefaultRetainSnapshots
	}
	return o, nil
}

// Reset empties the log and removes the snapshots of a group. What Raft must not forget,
// term and vote, stays. A crash in between leaves snapshots without a log, never the
// reverse.
func (s *GroupStore) Reset() error {
	first, last, err := raftstore.LogRange(s.Log)
	if err == nil && last != 0 {
		err = s.Log.DeleteRange(first, last)
	}
	if err != nil {
		return fmt.Errorf("empty the log: %w", err)
	}
	r, ok := s.Snapshots.(interface{ RemoveAll() error })
	if !ok {
		return fmt.Errorf("remove snapshots: %w", errors.ErrUnsupported)
	}
	if err := r.RemoveAll(); err != nil {
		return fmt.Errorf("remove snapshots: %w", err)
	}
	return nil
}
