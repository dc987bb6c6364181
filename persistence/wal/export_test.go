package wal

import (
	"errors"
	"os"
	"syscall"

	"github.com/hashicorp/raft"
	"github.com/hashicorp/raft-wal/types"
	"github.com/redoubtdb/redoubt/persistence/internal/raftstore"
)

// Of returns the engine below a group's log.
func Of(log raft.LogStore) *walLog {
	return log.(*raftstore.GuardedLog).LogStore.(raftstore.CheckedLog).Engine.(*walLog)
}

// WatchedSyncs stands in for the syncs of a segment, which use Control on Linux and Sync elsewhere.
type WatchedSyncs struct {
	types.WritableFile
	syscall.RawConn
	Count  int
	fail   error  // of the next sync only, as the kernel reports a lost write once
	During func() // if set, runs inside each sync
}

// WatchSyncs watches the last segment of a group's log.
func WatchSyncs(log raft.LogStore, fail error) *WatchedSyncs {
	f := Of(log).Tail.file.Load()
	f.syncing.Lock()
	defer f.syncing.Unlock()
	w := &WatchedSyncs{WritableFile: f.WritableFile, RawConn: f.raw, fail: fail}
	f.WritableFile, f.raw = w, w
	return w
}

func (w *WatchedSyncs) Sync() (err error) {
	w.Count++
	if w.During != nil {
		w.During()
	}
	err, w.fail = w.fail, nil
	return err
}

func (w *WatchedSyncs) Control(call func(uintptr)) error {
	return errors.Join(w.Sync(), w.RawConn.Control(call))
}

// FailSyncs makes each sync of the last segment return err.
func (l *walLog) FailSyncs(err error) { l.Tail.file.Load().failed = err }

// Creator returns the place of the function that creates the log's segments.
func (l *walLog) Creator() *func(path string, size int64) (*os.File, error) { return &l.create }

var CreateSegment = createSegment

const FrameHeaderBytes = frameHeaderBytes
