package persistence

import (
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/persistence/internal/disk"
)

const (
	// MinReserveBytes is a reserve that even the smallest disk with a group has.
	MinReserveBytes = 2 * disk.MinSegmentBytes
	// UnlimitedSpace is the space of a disk without a known limit. Sizes can be added to it.
	UnlimitedSpace int64 = 1 << 62
)

// SpaceReporter is implemented by a Storage that may run out of space.
type SpaceReporter interface {
	// FreeSpace returns the free bytes minus the reserve. The disk is full if that is below zero.
	FreeSpace() int64
}

var _ SpaceReporter = (*Dir)(nil)

// spaceWatch caches the result of disk.SpaceOf. A disk without free inodes counts as full: each
// vote and each segment needs a new file.
type spaceWatch struct {
	mu    sync.Mutex // guards what follows
	asked time.Time
	last  disk.Space
	err   error
}

func (w *spaceWatch) look(path string) (disk.Space, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if time.Since(w.asked) > w.last.GoodFor() {
		w.last, w.err = disk.SpaceOf(path)
		if w.last.NoInodes && refusesFiles(path) { // not all file systems count their inodes
			w.last.Free = 0
		}
		w.asked = time.Now()
	}
	return w.last, w.err
}

// refusesFiles reports whether a directory has no space for an empty file.
func refusesFiles(dir string) bool {
	probe := filepath.Join(dir, "probe"+disk.TempSuffix)
	defer os.Remove(probe)
	return IsDiskFull(os.WriteFile(probe, nil, disk.FileMode))
}

// FreeSpace implements SpaceReporter. It returns UnlimitedSpace if the free space cannot be
// determined. The disk is also full while a write waits for space: a long append waits without
// taking any.
func (d *Dir) FreeSpace() int64 {
	s, err := d.space.look(d.data)
	if err != nil {
		return UnlimitedSpace
	}
	free := s.Free - s.Reserve(int(d.groups.Load()))
	if d.waiting.Load() > 0 {
		return min(free, -1)
	}
	return free
}

// A log may grow faster than a snapshot is written. If it took the snapshot's space, no later one
// would fit either, and the log could never be truncated. So when space gets short, a snapshot
// allocates what it still needs. Writes of clients are then refused until it is stored, and not for
// good.

// SizedSink is a sink that can keep the space for its snapshot.
type SizedSink interface {
	// Expect gives an estimate of the snapshot's size, before the first Write.
	Expect(bytes int64)
}

var _ SizedSink = (*snapshotSink)(nil)

// shortFactor says when space is short: the rest of a snapshot fits fewer times than this.
const shortFactor = 4

// Expect implements SizedSink.
func (k *snapshotSink) Expect(bytes int64) {
	k.expected = bytes
	k.keepSpace()
}

// keepSpace allocates the rest of the dump if space is short, as far as that leaves the log a
// reserve. If that fails the snapshot may fit all the same. finish cuts off what was not needed.
func (k *snapshotSink) keepSpace() {
	end := max(k.meta.Size, k.allocated)
	rest := k.expected - end
	if rest <= 0 {
		return
	}
	s, err := disk.SpaceOf(k.path)
	if free := s.Free - s.Reserve(1); err == nil && 0 < free && free < shortFactor*rest {
		k.allocated = end + min(rest, free)
		_ = disk.Allocate(k.dump, end, k.allocated-end)
	}
}

// Logs may use up the reserve to the last byte. To remove a group, which would end that, a node
// must first replace the file that lists its groups. So a spare file holds the space for that.
const (
	spareName  = "spare" + disk.TempSuffix
	spareBytes = 16 << 10
)

// replaceUsingSpare replaces a file of the data directory. On a full disk it removes the spare file
// first. It makes a new one, if it can, from the space of the replaced file.
func replaceUsingSpare(path string, b []byte) error {
	spare := filepath.Join(filepath.Dir(path), spareName)
	err := disk.ReplaceFile(path, b, disk.FileMode)
	if IsDiskFull(err) && os.Remove(spare) == nil {
		err = disk.ReplaceFile(path, b, disk.FileMode)
	}
	if info, err := os.Stat(spare); err != nil || info.Size() < spareBytes {
		_ = os.WriteFile(spare, make([]byte, spareBytes), disk.FileMode) // or at the next call
	}
	return err
}
