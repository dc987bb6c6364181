package persistence

import (
	"errors"
	"log/slog"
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
	// disksSegment is the part of a disk that a segment may take at most.
	disksSegment = 32
	// maxSmallBytes is the reserve for everything that is no segment.
	maxSmallBytes = 4 << 20
	// disksSmall is the part of a disk that this may be at most.
	disksSmall = 16
	// spaceAge is how old the answer to the question for the free space may be, at least. Where
	// there is much room it may be older: half the time in which fillRate bytes a second take it
	// all, and maxSpaceAge at most.
	spaceAge    = 20 * time.Millisecond
	maxSpaceAge = time.Second
	fillRate    = 16 << 30
)

// SpaceReporter is implemented by a Storage that may run out of space.
type SpaceReporter interface {
	// Full reports whether nothing but the reserve would be left after bytes more.
	Full(bytes int) bool
}

var _ SpaceReporter = (*Dir)(nil)

// diskSpace is what a file system says of itself.
type diskSpace struct{ total, free int64 }

func spaceOf(path string) (diskSpace, error) {
	var s unix.Statfs_t
	if err := unix.Statfs(path, &s); err != nil {
		return diskSpace{}, err
	}
	block := int64(s.Bsize)
	return diskSpace{total: int64(s.Blocks) * block, free: int64(s.Bavail) * block}, nil
}

// segmentSize is the size of a log's segments on such a disk.
func (d diskSpace) segmentSize() int {
	return int(min(max(d.total/disksSegment, minSegmentBytes), segmentBytes))
}

// goodFor is how long the answer may be relied on.
func (d diskSpace) goodFor() time.Duration {
	toFill := time.Duration(float64(d.free) / fillRate * float64(time.Second))
	return min(max(toFill/2, spaceAge), maxSpaceAge)
}

// reserve is what groups need besides what they have: a segment each, and one of those
// that are cut off goes only when the next is there.
func (d diskSpace) reserve(groups int) int64 {
	return int64(groups+1)*int64(d.segmentSize()) + min(d.total/disksSmall, maxSmallBytes)
}

// spaceWatch remembers for a moment what the file system said.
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
		w.asked = time.Now()
	}
	return w.last, w.err
}

// Full implements SpaceReporter. A file system that does not tell counts as having room.
func (d *Dir) Full(bytes int) bool {
	s, err := d.space.look(d.data)
	if err != nil {
		return false
	}
	return s.free-int64(bytes) < s.reserve(int(d.groups.Load()))
}

// spacePoll is how often a write that a full disk refused is tried again.
const spacePoll = 200 * time.Millisecond

// spaceWait lets writes wait for space. A write that found none has changed nothing: the
// disk has not lost what it once took, so it need not be mistrusted as after other
// errors. Only writes that may be repeated as a whole go through it, and no sync ever:
// that one cannot be repeated. Whoever watches the writer sees it stall.
type spaceWait struct {
	path  string
	log   *slog.Logger
	armed atomic.Bool // while the group is being opened nothing waits: the error is told
	once  sync.Once
	gone  chan struct{} // closed when nobody needs the write any more

	waiting atomic.Int32 // writes that wait
}

func newSpaceWait(path string, log *slog.Logger) *spaceWait {
	return &spaceWait{path: path, log: log, gone: make(chan struct{})}
}

// Close ends the waiting.
func (w *spaceWait) Close() error {
	w.once.Do(func() { close(w.gone) })
	return nil
}

// await runs a write until it finds space.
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
