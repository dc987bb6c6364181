package wal_test

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/persistence/internal/disk"
	"github.com/redoubtdb/redoubt/persistence/internal/raftstore"
	"github.com/redoubtdb/redoubt/persistence/internal/storetest"
	"github.com/redoubtdb/redoubt/persistence/wal"
)

// The tests of this file reach the log as a node does: through a group in a data directory.

func openTestDir(t *testing.T, work string) *persistence.Dir {
	t.Helper()
	d, err := persistence.OpenDir(work, "node.conf", slog.New(slog.DiscardHandler))
	check(t, err)
	t.Cleanup(func() { d.Close() })
	return d
}

func small(noSync bool) persistence.GroupOptions {
	return persistence.GroupOptions{SegmentBytes: smallSegmentBytes, NoSync: noSync}
}

func openSmall(t *testing.T, work string, noSync bool) *persistence.GroupStore {
	t.Helper()
	g, err := openTestDir(t, work).OpenGroup("g", small(noSync))
	check(t, err)
	return g
}

func walDir(work string) string { return filepath.Join(work, "node.data", "groups", "g", "wal") }

var (
	check       = storetest.Check
	entry       = storetest.Entry
	entries     = storetest.Entries
	checkLog    = storetest.CheckLog
	addSnapshot = storetest.AddSnapshot
	usedBytes   = storetest.UsedBytes
	eventually  = storetest.Eventually
	onlySegment = storetest.OnlySegment
)

const smallSegmentBytes = storetest.SmallSegmentBytes

// What was put off is done by Sync, once. Under NoSync it is left to Close.
func TestSyncThatIsPutOff(t *testing.T) {
	for noSync, want := range map[bool][]int{false: {0, 1, 1, 2, 2, 3}, true: {0, 0, 0, 0, 0, 1}} {
		d := openTestDir(t, t.TempDir())
		g, err := d.OpenGroup("g", small(noSync))
		check(t, err)
		log, syncs := g.Log.(persistence.DeferringLog), wal.WatchSyncs(g.Log, nil)
		for i, step := range []func() error{
			func() error { return log.StoreUnsynced(entries(1, 1, 1)) },
			log.Sync,
			log.Sync,
			func() error { return log.StoreLogs(entries(2, 2, 1)) },
			func() error { return log.StoreUnsynced(entries(3, 3, 1)) },
			g.Close,
		} {
			check(t, step())
			if syncs.Count != want[i] {
				t.Errorf("NoSync %v: %d syncs after step %d, want %d", noSync, syncs.Count, i, want[i])
			}
		}
	}
}

// A sync in the background fails while the next append is written. The kernel reports that once, so
// a second sync at Close would succeed, and note bytes that the disk does not have.
func TestNothingIsNotedAfterAFailedSync(t *testing.T) {
	work := t.TempDir()
	d := openTestDir(t, work)
	g, err := d.OpenGroup("g", small(true))
	check(t, err)
	check(t, g.Log.StoreLogs(entries(1, 3, 1)))
	check(t, g.SyncLog())
	_, synced := onlySegment(t, walDir(work))
	wal.WatchSyncs(g.Log, syscall.EIO)
	check(t, g.Log.StoreLogs(entries(4, 4, 1)))
	failure := wal.Of(g.Log).Tail.Sync()
	check(t, g.Log.StoreLogs(entries(5, 5, 1)))
	if err := g.Close(); failure == nil || err == nil {
		t.Fatalf("the sync returns %v, and Close %v", failure, err)
	}
	after := t.TempDir()
	check(t, os.CopyFS(after, os.DirFS(work)))
	path, _ := onlySegment(t, walDir(after))
	check(t, os.WriteFile(path, synced, 0o600))
	checkLog(t, openSmall(t, after, true).Log, 1, 3)
}

// A sync may miss an append that runs beside it, so the next sync must not be skipped.
func TestAppendDuringASync(t *testing.T) {
	d := openTestDir(t, t.TempDir())
	g, err := d.OpenGroup("g", small(true))
	check(t, err)
	defer g.Close()
	check(t, g.Log.StoreLogs(entries(5, 5, 1))) // in a new segment, to which the syncs must move
	syncs := wal.WatchSyncs(g.Log, nil)
	syncs.During = func() { check(t, g.Log.StoreLogs(entries(6, 6, 1))) }
	check(t, g.SyncLog())
	syncs.During = nil
	check(t, g.SyncLog())
	if syncs.Count != 2 {
		t.Errorf("%d syncs, want 2", syncs.Count)
	}
}

// A sync in the background that fails is the last thing a group does.
func TestFailedLazySync(t *testing.T) {
	d := openTestDir(t, t.TempDir())
	failed := make(chan error, 1)
	g, err := d.OpenGroup("g",
		persistence.GroupOptions{NoSync: true, SyncEvery: time.Millisecond,
			OnFailure: func(err error) { failed <- err }})
	check(t, err)
	defer g.Close()
	wal.WatchSyncs(g.Log, syscall.EIO)
	check(t, g.Log.StoreLogs(entries(1, 3, 1)))
	select {
	case <-failed:
	case <-time.After(10 * time.Second):
		t.Fatal("a sync that failed went unnoticed")
	}
	if err := g.Log.StoreLogs(entries(4, 4, 1)); !errors.Is(err, persistence.ErrFailed) {
		t.Errorf("a write after it: %v", err)
	}
}

// A sync in the background has failed, and the guard does not know yet. The writer's own sync must
// not report the write as durable, and no new segment may hide the failure.
func TestFlushAfterAFailedOne(t *testing.T) {
	for _, noSync := range []bool{false, true} {
		d := openTestDir(t, t.TempDir())
		g, err := d.OpenGroup("g", small(noSync))
		check(t, err)
		wal.WatchSyncs(g.Log, syscall.EIO)
		check(t, raftstore.StoreUnsynced(g.Log, entries(1, 3, 1)))
		tail := wal.Of(g.Log).Tail
		for i, err := range []error{tail.Sync(), tail.Sync(), g.Log.DeleteRange(1, 3), g.Close()} {
			if err == nil {
				t.Errorf("NoSync %v: call %d succeeds", noSync, i)
			}
		}
	}
}

// A client whose values look like pieces of a log cannot have a torn end taken for damage: after a
// loss of power no member of its group would start any more.
func TestValuesProveNoDamage(t *testing.T) {
	dir := t.TempDir()
	g := openSmall(t, dir, false)
	check(t, g.Log.StoreLogs(entries(1, 3, 1)))
	_, before := onlySegment(t, walDir(dir))
	forged := &raft.Log{Index: 4, Term: 1, Data: wal.ForgedEntry(t, 6)}
	check(t, raftstore.StoreUnsynced(g.Log, []*raft.Log{forged}))
	_, after := onlySegment(t, walDir(dir))
	from, to := int(usedBytes(before)), int(usedBytes(after))
	for i := from; i < to; i += wal.FrameHeaderBytes {
		for name, torn := range map[string][2]int{"beginning": {from, i}, "end": {i, to}} {
			crashed := t.TempDir()
			check(t, os.CopyFS(crashed, os.DirFS(dir)))
			path, b := onlySegment(t, walDir(crashed))
			clear(b[torn[0]:torn[1]])
			check(t, os.WriteFile(path, b, 0o600))
			d := openTestDir(t, crashed)
			if _, err := d.OpenGroup("g", small(false)); err != nil {
				t.Fatalf("%s lost at byte %d of %d to %d: %v", name, i, from, to, err)
			}
			check(t, d.Close())
		}
	}
}

// A member whose disk is slow is closed without waiting for Raft, perhaps while that truncates the
// log. The end that is noted must be the one behind the truncation, or the next start finds entries
// missing.
func TestClosedWhileTheLogIsCut(t *testing.T) {
	d := openTestDir(t, t.TempDir())
	g, err := d.OpenGroup("g", persistence.GroupOptions{Engine: persistence.EngineWAL})
	check(t, err)
	check(t, g.Log.StoreLogs(entries(1, 10, 1)))
	log := wal.Of(g.Log)
	cutting := make(chan struct{})
	*log.Creator() = func(path string, size int64) (*os.File, error) {
		close(cutting)
		<-log.SpaceWait.Gone // Close has begun
		return wal.CreateSegment(path, size)
	}
	cut := make(chan error)
	go func() { cut <- g.Log.DeleteRange(8, 10) }()
	<-cutting
	check(t, g.Close())
	check(t, <-cut)
	g, err = d.OpenGroup("g", persistence.GroupOptions{})
	check(t, err)
	defer g.Close()
	checkLog(t, g.Log, 1, 7)
}

// An append fails to begin the next segment. A truncation after that, which may come before the
// guard knows, must not list the unfinished file, or the next start takes the log for damaged.
func TestUnfinishedSegmentIsNotListed(t *testing.T) {
	d := openTestDir(t, t.TempDir())
	g, err := d.OpenGroup("g", small(false))
	check(t, err)
	log := wal.Of(g.Log)
	*log.Creator() = func(path string, _ int64) (*os.File, error) {
		*log.Creator() = wal.CreateSegment
		return nil, errors.Join(syscall.EIO, os.WriteFile(path, nil, disk.FileMode))
	}
	check(t, g.Log.StoreLog(entry(1, 1, strings.Repeat("x", smallSegmentBytes))))
	addSnapshot(t, g.Snapshots, 9, 1, "of the leader")
	if err := log.StoreLog(entry(2, 1, "")); !errors.Is(err, syscall.EIO) {
		t.Errorf("append without a segment: %v", err)
	}
	if err := g.Log.DeleteRange(1, 1); !errors.Is(err, syscall.EIO) {
		t.Errorf("truncation after the failure: %v", err)
	}
	check(t, g.Close())
	g, err = d.OpenGroup("g", persistence.GroupOptions{})
	check(t, err)
	check(t, g.Log.StoreLogs(entries(10, 11, 1)))
	checkLog(t, g.Log, 10, 11)
}

// A sync that fails for lack of space may have lost writes: it is a failure, not a reason to wait.
func TestSyncWithoutSpaceIsNotRepeated(t *testing.T) {
	d := openTestDir(t, t.TempDir())
	g, err := d.OpenGroup("g", small(false))
	check(t, err)
	wal.Of(g.Log).FailSyncs(syscall.ENOSPC)
	outcome := make(chan error, 1)
	go func() { outcome <- g.Log.StoreLogs(entries(1, 3, 1)) }()
	eventually(t, "the append ends", func() bool { return len(outcome) == 1 })
	if err := <-outcome; !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("the append ends with %v", err)
	}
	if last, err := g.Log.LastIndex(); last != 0 || err != nil {
		t.Errorf("the log shows entries up to %d that are not durable (%v)", last, err)
	}
}
