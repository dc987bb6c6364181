package persistence

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// A disk that has run full would stop the log at its next segment. So a part of it is
// a reserve, for what a node has to write whatever its clients do: segments that are
// begun by elections, expiry and changes of membership, votes, the metadata. Writes of
// clients are to be refused while only the reserve is left; see SpaceReporter.
const (
	// minSegmentBytes is the size of segments on the smallest disks.
	minSegmentBytes = 1 << 20
	// segmentDiskDivisor limits a segment to this fraction (1/n) of the disk.
	segmentDiskDivisor = 32
	// maxSmallBytes is the reserve for files other than segments.
	maxSmallBytes = 4 << 20
	// smallDiskDivisor limits the reserve for those files to this fraction (1/n) of the disk.
	smallDiskDivisor = 16
	// The free space is cached for half the time that writing fillRate bytes a second would take to
	// fill the disk, but at least for spaceAge and at most for maxSpaceAge.
	spaceAge    = 20 * time.Millisecond
	maxSpaceAge = time.Second
	fillRate    = 16 << 30
)

const (
	// MinReserveBytes is a reserve that even the smallest disk with a group has.
	MinReserveBytes = 2 * minSegmentBytes
	// UnlimitedRoom is the room of a disk without a known limit. Sizes can be added to it.
	UnlimitedRoom int64 = 1 << 62
)

// SpaceReporter is implemented by a Storage that may run out of space.
type SpaceReporter interface {
	// Room returns the free bytes minus the reserve. The disk is full if that is below zero.
	Room() int64
}

var _ SpaceReporter = (*Dir)(nil)

// diskSpace is the size and the free space of a file system, in bytes.
type diskSpace struct {
	total, free int64
	noInodes    bool // it reports that no file can be made
}

func spaceOf(path string) (diskSpace, error) {
	var s unix.Statfs_t
	if err := unix.Statfs(path, &s); err != nil {
		return diskSpace{}, err
	}
	block := blockBytes(&s)
	return diskSpace{total: int64(s.Blocks) * block, free: int64(s.Bavail) * block,
		noInodes: s.Files > 0 && s.Ffree == 0}, nil
}

// segmentSize is the size of a log's segments on such a disk.
func (d diskSpace) segmentSize() int {
	return int(min(max(d.total/segmentDiskDivisor, minSegmentBytes), segmentBytes))
}

// goodFor returns how long d may be cached.
func (d diskSpace) goodFor() time.Duration {
	toFill := time.Duration(float64(d.free) / fillRate * float64(time.Second))
	return min(max(toFill/2, spaceAge), maxSpaceAge)
}

// reserve returns the bytes to keep free: a segment for each group, room for small files, and one
// more segment, since a truncated segment is deleted only after its successor exists.
func (d diskSpace) reserve(groups int) int64 {
	return int64(groups+1)*int64(d.segmentSize()) + min(d.total/smallDiskDivisor, maxSmallBytes)
}

// spaceWatch caches the result of spaceOf. A disk without free inodes counts as full: each vote
// and each segment needs a new file.
type spaceWatch struct {
	mu    sync.Mutex // guards what follows
	asked time.Time
	last  diskSpace
	err   error
}

func (w *spaceWatch) look(path string) (diskSpace, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if time.Since(w.asked) > w.last.goodFor() {
		w.last, w.err = spaceOf(path)
		if w.last.noInodes && refusesFiles(path) { // not all file systems count their inodes
			w.last.free = 0
		}
		w.asked = time.Now()
	}
	return w.last, w.err
}

// refusesFiles reports whether a directory has no space for an empty file.
func refusesFiles(dir string) bool {
	probe := filepath.Join(dir, "probe"+tempSuffix)
	defer os.Remove(probe)
	return IsDiskFull(os.WriteFile(probe, nil, dataFileMode))
}

// Room implements SpaceReporter. It returns UnlimitedRoom if the free space cannot be determined.
// The disk is also full while a write waits for space: a long append waits without taking any.
func (d *Dir) Room() int64 {
	s, err := d.space.look(d.data)
	if err != nil {
		return UnlimitedRoom
	}
	room := s.free - s.reserve(int(d.groups.Load()))
	if d.waiting.Load() > 0 {
		return min(room, -1)
	}
	return room
}

// A log may grow faster than a snapshot is written. If it took the snapshot's room, no later one
// would fit either, and the log could never be cut. So when space gets short, a snapshot allocates
// what it still needs. Writes of clients are then refused until it is stored, and not for good.

// SizedSink is a sink that can keep the room for its snapshot.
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
	k.keepRoom()
}

// keepRoom allocates the rest of the dump if space is short, as far as that leaves the log a
// reserve. If that fails the snapshot may fit all the same. finish cuts off what was not needed.
func (k *snapshotSink) keepRoom() {
	end := max(k.meta.Size, k.allocated)
	rest := k.expected - end
	if rest <= 0 {
		return
	}
	s, err := spaceOf(k.path)
	if room := s.free - s.reserve(1); err == nil && 0 < room && room < shortFactor*rest {
		k.allocated = end + min(rest, room)
		_ = allocate(k.dump, end, k.allocated-end)
	}
}

// Logs may use up the reserve to the last byte. To remove a group, which would end that, a node
// must first replace the file that lists its groups. So a spare file holds the space for that.
const (
	spareName  = "spare" + tempSuffix
	spareBytes = 16 << 10
)

// replaceUsingSpare replaces a file of the data directory. On a full disk it removes the spare file
// first. It makes a new one, if it can, from the space of the replaced file.
func replaceUsingSpare(path string, b []byte) error {
	spare := filepath.Join(filepath.Dir(path), spareName)
	err := replaceFile(path, b, dataFileMode)
	if IsDiskFull(err) && os.Remove(spare) == nil {
		err = replaceFile(path, b, dataFileMode)
	}
	if info, err := os.Stat(spare); err != nil || info.Size() < spareBytes {
		_ = os.WriteFile(spare, make([]byte, spareBytes), dataFileMode) // or at the next call
	}
	return err
}

// spacePoll is how often a write that a full disk refused is tried again.
const spacePoll = 200 * time.Millisecond

// spaceWait retries writes that find the disk full. Unlike other errors, a full disk does not
// suggest that earlier writes were lost, so the store stays usable. Only writes that can be
// repeated as a whole go through spaceWait; a failed sync alone must never be retried. To the
// caller the wait looks like a stalled disk.
type spaceWait struct {
	path  string
	log   *slog.Logger
	armed atomic.Bool // false while the group is being opened: a full disk is an error then
	once  sync.Once
	gone  chan struct{} // closed by Close

	waiting *atomic.Int32 // writes that wait; the groups of a Dir share it
}

func newSpaceWait(path string, waiting *atomic.Int32, log *slog.Logger) *spaceWait {
	if waiting == nil {
		waiting = new(atomic.Int32)
	}
	return &spaceWait{path: path, log: log, gone: make(chan struct{}), waiting: waiting}
}

// Close ends the waiting.
func (w *spaceWait) Close() error {
	w.once.Do(func() { close(w.gone) })
	return nil
}

// await runs write, and retries it while the disk is full, until Close.
func (w *spaceWait) await(write func() error) error {
	err := write()
	if !IsDiskFull(err) || w == nil || !w.armed.Load() {
		return err
	}
	w.waiting.Add(1)
	defer w.waiting.Add(-1)
	began := time.Now()
	w.log.Error("the disk is full: this group's log waits for space", "path", w.path, "error", err)
	again := time.NewTicker(spacePoll)
	defer again.Stop()
	for IsDiskFull(err) {
		select {
		case <-again.C:
			err = write()
		case <-w.gone:
			return errors.Join(ErrClosed, err)
		}
	}
	w.log.Info("the log does not wait for space any more", "path", w.path,
		"waited", time.Since(began), "error", err)
	return err
}

// IsDiskFull reports whether a write found no space.
func IsDiskFull(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

// RewrapDiskFull makes IsDiskFull work for an error of bolt or of the Raft library, which keep only
// the text of a cause. Other errors are returned as they are.
func RewrapDiskFull(err error) error {
	if err == nil {
		return nil
	}
	for _, full := range []error{syscall.ENOSPC, syscall.EDQUOT} {
		if text, ok := strings.CutSuffix(err.Error(), full.Error()); ok {
			return fmt.Errorf("%s%w", text, full)
		}
	}
	return err
}
