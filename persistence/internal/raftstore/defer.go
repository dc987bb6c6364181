package raftstore

import "github.com/hashicorp/raft"

// DeferringLog is a log whose entries can be stored before they are durable, so that the caller can
// do something else meanwhile. At most one append is unsynced at a time: a crash then leaves a torn
// end and nothing worse.
type DeferringLog interface {
	raft.LogStore
	// StoreUnsynced stores entries that can be read at once. They are durable when Sync has
	// returned without an error. Until then nothing else may be written to the log.
	StoreUnsynced(entries []*raft.Log) error
	Sync() error
}

var (
	_ DeferringLog = (*GuardedLog)(nil)
	_ DeferringLog = CheckedLog{}
)

// StoreUnsynced appends entries without syncing them.
func (l *GuardedLog) StoreUnsynced(entries []*raft.Log) error {
	return l.store(entries, func() error { return StoreUnsynced(l.LogStore, entries) })
}

// Sync makes what was stored durable.
func (l *GuardedLog) Sync() error {
	d, ok := l.LogStore.(DeferringLog)
	if !ok {
		return nil
	}
	return l.Guard.Write("sync log", d.Sync)
}

// StoreUnsynced appends entries without syncing them.
func (l CheckedLog) StoreUnsynced(entries []*raft.Log) error {
	return l.store(entries, func(wrapped []*raft.Log) error {
		return StoreUnsynced(l.Engine, wrapped)
	})
}

// Sync makes what was stored durable.
func (l CheckedLog) Sync() error {
	if d, ok := l.Engine.(DeferringLog); ok {
		return d.Sync()
	}
	return nil
}

// StoreUnsynced stores entries and defers the sync if the log supports that. Bolt does not: its
// sync is part of the commit.
func StoreUnsynced(log raft.LogStore, entries []*raft.Log) error {
	if d, ok := log.(DeferringLog); ok {
		return d.StoreUnsynced(entries)
	}
	return log.StoreLogs(entries)
}
