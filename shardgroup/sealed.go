package shardgroup

import (
	"errors"
	"io"

	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
)

// ErrNotSealed is returned when a node is asked for sealed stores, and does not know of the plan.
var ErrNotSealed = errors.New("it is not sealed for this plan")

// Sealed is the store of a member that is closed for a recovery (metaraft/recovery). It can only be
// read, by one goroutine at a time.
type Sealed struct {
	Name StoreName

	store    *persistence.GroupStore
	snapshot SnapshotSource
}

// NewSealed returns a Sealed that owns the store.
func NewSealed(name StoreName, store *persistence.GroupStore) *Sealed {
	return &Sealed{Name: name, store: store}
}

// SealedLog says what a sealed store has.
type SealedLog struct {
	Store       StoreName       `json:"store"`
	Last        replica.Entry   `json:"last"`     // zero if the store is blank
	HasSnapshot bool            `json:"snapshot"` // or a witness's marker
	HasKeys     bool            `json:"keys"`     // see HasKeys
	Torn        bool            `json:"torn"`     // its end may be missing
	Held        replica.Entry   `json:"held"`     // at which its process died again and again
	Applied     uint64          `json:"applied"`  // the highest index that it has ever applied
	Skipped     []replica.Entry `json:"skipped"`
}

// Describe says what the store has.
func (s *Sealed) Describe() (l SealedLog, err error) {
	l = SealedLog{Store: s.Name, Torn: s.store.Torn}
	l.Held, l.Applied = replica.HeldAt(s.store.Marks)
	l.Skipped = replica.AppendSkipped(nil, s.store.Marks)
	snapshots, err := s.store.Snapshots.List()
	if l.HasSnapshot = len(snapshots) > 0; err == nil {
		l.Last, err = replica.LastOf(s.store)
	}
	if err == nil {
		l.HasKeys, err = HasKeys(s.store)
	}
	return l, err
}

// EntriesAfter is replica.EntriesAfter.
func (s *Sealed) EntriesAfter(after replica.Entry) ([]byte, error) {
	return replica.EntriesAfter(s.store, after)
}

// SnapshotPart returns a part of the newest snapshot, for CopySnapshot.
func (s *Sealed) SnapshotPart(offset uint64) ([]byte, error) {
	return s.snapshot.Part(offset, func() ([]byte, io.ReadCloser, error) {
		return replica.OpenNewest(s.store)
	})
}

// Close closes the store.
func (s *Sealed) Close() error {
	s.snapshot.Close()
	return s.store.Close()
}
