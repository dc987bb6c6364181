package disk

import (
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"time"
)

// A file system frees all space of a deleted file at once, and may send the disk a discard for it.
// For a file of 100 MiB that took 15 ms, during which the log's syncs, and so every write of the
// group, had to wait. So large files are truncated piece by piece before they are deleted.
const (
	DisposeBytes = 8 << 20               // the smallest piece
	disposePause = 50 * time.Millisecond // the pause after each piece
	disposeParts = 64                    // the most pieces a file is cut into
	// A path that has waited for disposeLimit gets no pauses, or a fast log would fill the disk.
	disposeLimit = 10 * time.Second
	// With fewer free bytes than disposeSpace there are none either: that time may be too long.
	disposeSpace = 1 << 30
)

// Disposer deletes obsolete files and directories in the background. Those left by a crash are
// removed when the group is next opened. A nil disposer deletes at once.
type Disposer struct {
	log   *slog.Logger
	space func(path string) (Space, error) // SpaceOf, except in tests
	stop  chan struct{}

	mu    sync.Mutex
	paths []obsoletePath // guarded by mu; still to be deleted; the first is under way
	ended bool           // guarded by mu
	wg    sync.WaitGroup
}

type obsoletePath struct {
	name  string
	since time.Time
}

// NewDisposer returns a Disposer, which must be closed.
func NewDisposer(log *slog.Logger) *Disposer {
	return &Disposer{log: log, space: SpaceOf, stop: make(chan struct{})}
}

// Dispose deletes a path at some time before Close returns.
func (d *Disposer) Dispose(path string) error {
	if d == nil {
		return os.RemoveAll(path)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.ended {
		return os.RemoveAll(path)
	}
	if d.paths = append(d.paths, obsoletePath{path, time.Now()}); len(d.paths) == 1 {
		d.wg.Go(d.run)
	}
	return nil
}

// run deletes the queued paths until none is left.
func (d *Disposer) run() {
	for path, ok := d.next(false); ok; path, ok = d.next(true) {
		d.shrink(path)
		if err := os.RemoveAll(path.name); err != nil {
			d.log.Warn("cannot delete what is no longer needed", "path", path.name, "error", err)
		}
		d.pause(path)
	}
}

// next returns the first queued path. If done is set, it first drops the path just deleted.
func (d *Disposer) next(done bool) (obsoletePath, bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if done {
		d.paths = d.paths[1:]
	}
	if len(d.paths) == 0 {
		return obsoletePath{}, false
	}
	return d.paths[0], true
}

// shrink truncates each file at or under path step by step, until one piece is left. It skips
// shared files (isShared), and ignores errors: the deletion that follows reports its own.
func (d *Disposer) shrink(path obsoletePath) {
	_ = filepath.Walk(path.name, func(name string, info os.FileInfo, err error) error {
		if err != nil || !info.Mode().IsRegular() || isShared(name, info) {
			return nil
		}
		piece := max(DisposeBytes, info.Size()/disposeParts)
		for size := info.Size() - piece; size > 0; size -= piece {
			if os.Truncate(name, size) != nil || !d.pause(path) {
				return filepath.SkipAll
			}
		}
		return nil
	})
}

// isShared reports whether a file has another name, or is open. Operators make backups by linking
// to a snapshot, or by copying it, which may take longer than the node keeps it.
func isShared(path string, info os.FileInfo) bool {
	stat, ok := info.Sys().(*syscall.Stat_t)
	return ok && stat.Nlink > 1 || isOpen(path)
}

// pause sleeps for disposePause, but not beyond the path's disposeLimit. It returns false, without
// waiting, if the disk has little free space, and once Close has been called.
func (d *Disposer) pause(path obsoletePath) bool {
	if s, err := d.space(filepath.Dir(path.name)); err == nil && s.Free < disposeSpace {
		return false
	}
	t := time.NewTimer(min(disposePause, disposeLimit-time.Since(path.since)))
	defer t.Stop()
	select {
	case <-t.C:
		return true
	case <-d.stop:
		return false
	}
}

// Close deletes the rest without pauses.
func (d *Disposer) Close() error {
	d.mu.Lock()
	ended := d.ended
	d.ended = true
	d.mu.Unlock()
	if !ended {
		close(d.stop)
	}
	d.wg.Wait()
	return nil
}
