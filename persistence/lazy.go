package persistence

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/hashicorp/raft-wal/types"
)

// lazySync syncs the log under GroupOptions.NoSync: periodically if SyncEvery is set, before a
// segment is listed as closed or a snapshot is added, and at Close. So a crash of the machine can
// tear only the segment that was being written.
type lazySync struct {
	fail func(error) // called when a periodic sync fails: unsynced writes may be lost

	flushing sync.Mutex // serializes flushes; locked before mu
	failed   error      // of the first sync that failed; guarded by flushing
	mu       sync.Mutex // guards dirty
	dirty    map[syncer]bool

	stop chan struct{}
	wg   sync.WaitGroup
}

// syncer is a file, or a log engine.
type syncer interface{ Sync() error }

func newLazySync(every time.Duration, fail func(error)) *lazySync {
	l := &lazySync{fail: fail, dirty: map[syncer]bool{}, stop: make(chan struct{})}
	if every > 0 {
		l.wg.Go(func() { l.run(every) })
	}
	return l
}

// run flushes until Close.
func (l *lazySync) run(every time.Duration) {
	t := time.NewTicker(every)
	defer t.Stop()
	for {
		select {
		case <-t.C:
			if err := l.flush(); err != nil {
				l.fail(err)
				return
			}
		case <-l.stop:
			return
		}
	}
}

// mark notes that s was written to.
func (l *lazySync) mark(s syncer) {
	l.mu.Lock()
	l.dirty[s] = true
	l.mu.Unlock()
}

// forget is called when s is closed.
func (l *lazySync) forget(s syncer) {
	l.mu.Lock()
	delete(l.dirty, s)
	l.mu.Unlock()
}

// flush makes all earlier writes durable. It skips files that are closed meanwhile: they are no
// longer part of the log. After a failure it syncs no more: the writes of that sync may be lost,
// and a later one would succeed and note them as durable (last_sync.go).
func (l *lazySync) flush() error {
	l.flushing.Lock()
	defer l.flushing.Unlock()
	if l.failed != nil {
		return l.failed
	}
	l.mu.Lock()
	dirty := l.dirty
	l.dirty = map[syncer]bool{}
	l.mu.Unlock()
	for s := range dirty {
		if err := s.Sync(); err != nil && !errors.Is(err, os.ErrClosed) {
			l.failed = cmp.Or(l.failed, fmt.Errorf("sync log: %w", err))
		}
	}
	return l.failed
}

// Close ends the flushing, and flushes for the last time.
func (l *lazySync) Close() error {
	close(l.stop)
	l.wg.Wait()
	return l.flush()
}

// lazyFile is a segment that lazySync syncs.
type lazyFile struct {
	types.WritableFile
	lazy *lazySync
}

// Sync only marks the file, for lazySync to sync later.
func (f lazyFile) Sync() error {
	f.lazy.mark(f.WritableFile)
	return nil
}

// Close closes the file.
func (f lazyFile) Close() error {
	f.lazy.forget(f.WritableFile)
	return f.WritableFile.Close()
}

// unsyncedName is a file that exists in a group's directory while its log may hold unsynced
// entries. After a crash of the machine the last segment may then have holes anywhere, so an intact
// entry after a hole does not prove damage.
const unsyncedName = "unsynced"

func isUnsynced(dir string) (bool, error) {
	_, err := os.Stat(filepath.Join(dir, unsyncedName))
	return err == nil, ifExists(err)
}

// noteUnsynced creates or removes the file unsyncedName.
func noteUnsynced(dir string, unsynced bool) error {
	path := filepath.Join(dir, unsyncedName)
	switch has, err := isUnsynced(dir); {
	case err != nil || has == unsynced:
		return err
	case unsynced:
		return errors.Join(writeSynced(path, nil, dataFileMode), syncDir(dir))
	}
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return syncDir(dir)
}

// settleFile syncs a file that an earlier process wrote and drops it from the page cache, so that
// it is read from the disk. Syncing alone is not enough: after a failed sync the kernel keeps the
// unwritten pages cached and marks them clean, and the next sync skips them.
func settleFile(path string) error {
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	err = syncFile(f)
	if err == nil {
		err = dropCached(f, 0)
	}
	return errors.Join(err, f.Close())
}

// syncPath makes what was written to a file durable.
func syncPath(path string) error {
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	return errors.Join(syncFile(f), f.Close())
}
