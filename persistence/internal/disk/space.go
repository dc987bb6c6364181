package disk

import (
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

// A disk that has run full would stop the log at its next segment. So a part of it is
// a reserve, for what a node has to write whatever its clients do: segments that are
// begun by elections, expiry and changes of membership, votes, the metadata. Writes of
// clients are to be refused while only the reserve is left; see persistence.SpaceReporter.
const (
	// MinSegmentBytes is the size of segments on the smallest disks.
	MinSegmentBytes = 1 << 20
	// segmentDiskDivisor limits a segment to this fraction (1/n) of the disk.
	segmentDiskDivisor = 32
	// maxSmallBytes is the reserve for files other than segments.
	maxSmallBytes = 4 << 20
	// smallDiskDivisor limits the reserve for those files to this fraction (1/n) of the disk.
	smallDiskDivisor = 16
	// The free space is cached for half the time that writing fillRate bytes a second would take to
	// fill the disk, but at least for SpaceAge and at most for maxSpaceAge.
	SpaceAge    = 20 * time.Millisecond
	maxSpaceAge = time.Second
	fillRate    = 16 << 30
)

// MaxSegmentBytes is the preallocated size of a log segment, unless the disk is small. The space of
// old entries is freed a segment at a time.
const MaxSegmentBytes = 16 << 20

// Space is the size and the free space of a file system, in bytes.
type Space struct {
	Total, Free int64
	NoInodes    bool // it reports that no file can be made
}

// SpaceOf returns the space of the file system that holds path.
func SpaceOf(path string) (Space, error) {
	var s unix.Statfs_t
	if err := unix.Statfs(path, &s); err != nil {
		return Space{}, err
	}
	block := blockBytes(&s)
	return Space{Total: int64(s.Blocks) * block, Free: int64(s.Bavail) * block,
		NoInodes: s.Files > 0 && s.Ffree == 0}, nil
}

// SegmentSize is the size of a log's segments on such a disk.
func (d Space) SegmentSize() int {
	return int(min(max(d.Total/segmentDiskDivisor, MinSegmentBytes), MaxSegmentBytes))
}

// GoodFor returns how long d may be cached.
func (d Space) GoodFor() time.Duration {
	toFill := time.Duration(float64(d.Free) / fillRate * float64(time.Second))
	return min(max(toFill/2, SpaceAge), maxSpaceAge)
}

// Reserve returns the bytes to keep free: a segment for each group, space for small files, and one
// more segment, since a truncated segment is deleted only after its successor exists.
func (d Space) Reserve(groups int) int64 {
	return int64(groups+1)*int64(d.SegmentSize()) + min(d.Total/smallDiskDivisor, maxSmallBytes)
}

// spacePoll is how often a write that a full disk refused is tried again.
const spacePoll = 200 * time.Millisecond

// SpaceWait retries writes that find the disk full. Unlike other errors, a full disk does not
// suggest that earlier writes were lost, so the store stays usable. Only writes that can be
// repeated as a whole go through SpaceWait; a failed sync alone must never be retried. To the
// caller the wait looks like a stalled disk.
type SpaceWait struct {
	path  string
	log   *slog.Logger
	Armed atomic.Bool // false while the group is being opened: a full disk is an error then
	once  sync.Once
	Gone  chan struct{} // closed by Close

	Waiting *atomic.Int32 // writes that wait; the groups of a Dir share it
}

// NewSpaceWait returns a SpaceWait that is not armed yet. waiting may be nil.
func NewSpaceWait(path string, waiting *atomic.Int32, log *slog.Logger) *SpaceWait {
	if waiting == nil {
		waiting = new(atomic.Int32)
	}
	return &SpaceWait{path: path, log: log, Gone: make(chan struct{}), Waiting: waiting}
}

// Close ends the waiting.
func (w *SpaceWait) Close() error {
	w.once.Do(func() { close(w.Gone) })
	return nil
}

// Await runs write, and retries it while the disk is full, until Close.
func (w *SpaceWait) Await(write func() error) error {
	err := write()
	if !IsDiskFull(err) || w == nil || !w.Armed.Load() {
		return err
	}
	w.Waiting.Add(1)
	defer w.Waiting.Add(-1)
	began := time.Now()
	w.log.Error("the disk is full: this group's log waits for space", "path", w.path, "error", err)
	again := time.NewTicker(spacePoll)
	defer again.Stop()
	for IsDiskFull(err) {
		select {
		case <-again.C:
			err = write()
		case <-w.Gone:
			return errors.Join(ErrClosed, err)
		}
	}
	w.log.Info("the log does not wait for space any more", "path", w.path,
		"waited", time.Since(began), "error", err)
	return err
}
