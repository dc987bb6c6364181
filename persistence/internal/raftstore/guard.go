package raftstore

import (
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/hashicorp/raft"
	"github.com/redoubtdb/redoubt/persistence/internal/disk"
)

// Guard refuses all writes to a group's storage after one has failed: a disk, or the page cache,
// that has dropped a write may report success at the next try.
type Guard struct {
	OnFailure func(error)

	mu      sync.Mutex     // guards what follows
	err     error          // the first failure
	closing bool           // new writes are refused, and OnFailure is not called
	writes  sync.WaitGroup // writes in progress
}

// Write runs one write, unless one has failed before.
func (g *Guard) Write(what string, f func() error) error {
	if err := g.begin(); err != nil {
		return fmt.Errorf("%s: %w", what, err)
	}
	defer g.writes.Done()
	err := f()
	if err == nil {
		return nil
	}
	err = fmt.Errorf("%s: %w", what, err)
	if !errors.Is(err, disk.ErrClosed) { // the store was closed during the write: no disk failure
		g.fail(err)
	}
	return err
}

// begin registers a write, or returns an error if the store has failed or is closing.
func (g *Guard) begin() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	switch {
	case g.err != nil:
		return fmt.Errorf("%w: %w", ErrFailed, g.err)
	case g.closing:
		return disk.ErrClosed
	}
	g.writes.Add(1)
	return nil
}

// Close refuses new writes and waits for those in progress. There may be some, since a group whose
// disk is slow or full is closed without waiting for Raft. Writes that wait for disk space, or for
// a new segment that needs space, fail now; onFailure is not called for them.
func (g *Guard) Close(space *disk.SpaceWait) {
	g.mu.Lock()
	g.closing = true
	g.mu.Unlock()
	_ = space.Close()
	g.writes.Wait()
}

// Failed returns the first failure, or nil.
func (g *Guard) Failed() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.err
}

func (g *Guard) fail(err error) {
	g.mu.Lock()
	tell := g.err == nil && !g.closing
	if g.err == nil {
		g.err = err
	}
	g.mu.Unlock()
	if tell && g.OnFailure != nil {
		g.OnFailure(err)
	}
}

// GuardedLog is a log store whose writes go through a guard. It refuses gaps between indexes with
// every engine, as the WAL does, so that Raft treats all engines alike.
type GuardedLog struct {
	raft.LogStore
	Guard   *Guard
	SyncLog func() error // syncs a NoSync log; nil if every append is synced
	// SyncEntry names more entries after which SyncLog is called: see MustSync. It may be nil.
	SyncEntry func(data []byte) bool
}

var (
	_ raft.LogStore          = (*GuardedLog)(nil)
	_ raft.MonotonicLogStore = (*GuardedLog)(nil)
	_ raft.StableStore       = (*GuardedStable)(nil)
)

// IsMonotonic tells Raft to empty the log when it installs a snapshot, rather
// than to leave a gap in it.
func (l *GuardedLog) IsMonotonic() bool { return true }

// StoreLog stores one entry.
func (l *GuardedLog) StoreLog(e *raft.Log) error { return l.StoreLogs([]*raft.Log{e}) }

// StoreLogs stores entries that follow the last one stored.
func (l *GuardedLog) StoreLogs(entries []*raft.Log) error {
	return l.store(entries, func() error { return l.LogStore.StoreLogs(entries) })
}

// store runs a write of entries that follow the last one stored.
func (l *GuardedLog) store(entries []*raft.Log, write func() error) error {
	if len(entries) == 0 {
		return nil
	}
	last, err := l.LastIndex()
	if err != nil {
		return fmt.Errorf("store log: %w", err)
	}
	if err := CheckEntries(entries, last); err != nil {
		return fmt.Errorf("store log: %w", err)
	}
	err = l.Guard.Write("store log", write)
	if err == nil && l.SyncLog != nil && MustSync(entries, l.SyncEntry) {
		err = l.SyncLog()
	}
	return err
}

// MustSync reports whether any of the entries must be synced even with NoSync. Configuration
// entries must: the first one creates the group, and a member that loses one does not know whose
// votes count. appendfsync everysec may lose writes, but not the group. syncEntry can name more.
func MustSync(entries []*raft.Log, syncEntry func(data []byte) bool) bool {
	return slices.ContainsFunc(entries, func(e *raft.Log) bool {
		return e.Type == raft.LogConfiguration ||
			e.Type == raft.LogCommand && syncEntry != nil && syncEntry(e.Data)
	})
}

// DeleteRange deletes a prefix or a suffix of the log.
func (l *GuardedLog) DeleteRange(from, to uint64) error {
	return l.Guard.Write("truncate log", func() error { return l.LogStore.DeleteRange(from, to) })
}

// CheckEntries checks that entries follow last (0: the log is empty) and are not
// too large.
func CheckEntries(entries []*raft.Log, last uint64) error {
	for _, e := range entries {
		if last != 0 && e.Index != last+1 {
			return fmt.Errorf("%w: index %d after %d", ErrGap, e.Index, last)
		}
		if size := len(e.Data) + len(e.Extensions); size > MaxEntryBytes {
			return fmt.Errorf("%w: %d bytes at index %d, limit %d",
				ErrEntryTooLarge, size, e.Index, MaxEntryBytes)
		}
		last = e.Index
	}
	return nil
}

// GuardedStable is a stable store behind a guard.
type GuardedStable struct {
	raft.StableStore
	Guard *Guard
}

// Set stores a value.
func (s *GuardedStable) Set(key, value []byte) error {
	return s.Guard.Write("store "+string(key), func() error {
		return s.StableStore.Set(key, value)
	})
}

// SetUint64 stores a number.
func (s *GuardedStable) SetUint64(key []byte, n uint64) error {
	return s.Guard.Write("store "+string(key), func() error {
		return s.StableStore.SetUint64(key, n)
	})
}
