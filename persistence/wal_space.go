package persistence

import (
	"math"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft"
)

// How the log can be cut while an append waits for space.
//
// The engine has one lock for appends, for laying out the next segment, and for cuts. If it waited
// for space under that lock, the cut that frees the space would never run. So an append that may
// fill its segment waits before it enters the engine, until the next segment fits too.
//
// Nothing is reserved. The engine still waits under its lock if the space is taken just then, if a
// quota is used up, or if the file system does not preallocate.

const (
	// frameBytes bounds what the engine adds to an entry, of which indexBytes are written when the
	// segment is full.
	frameBytes = 80
	indexBytes = 4
	// cutBytes is left free for a cut, which has to replace the list of segments.
	cutBytes = 64 << 10
	// probeName has the suffix of a segment, so that removeUnlisted removes it after a crash.
	probeName = "probe" + segmentSuffix
)

// StoreLogs appends entries and syncs them.
func (l *walLog) StoreLogs(entries []*raft.Log) error {
	if err := l.awaitSpace(entries); err != nil {
		return err
	}
	return l.WAL.StoreLogs(entries)
}

// awaitSpace waits until the disk has the space that an append needs.
func (l *walLog) awaitSpace(entries []*raft.Log) error {
	if l.spaceNeeded(entries) == 0 {
		return nil
	}
	// The append before may have filled the segment. An empty cut waits until there is a new one.
	if err := l.DeleteRange(math.MaxUint64, math.MaxUint64); err != nil {
		return err
	}
	return l.files.spaceWait.await(func() error { return l.checkSpace(l.spaceNeeded(entries)) })
}

// spaceNeeded returns the free bytes that an append needs: none if it cannot fill the last segment.
func (l *walLog) spaceNeeded(entries []*raft.Log) int64 {
	if len(entries) == 0 {
		return 0
	}
	end := l.files.tail.file.Load().end.Load() // before the list, which changes first
	segments := l.meta.state().Segments
	tail := segments[len(segments)-1]
	if end > 0 { // an empty log may go on at any index
		end += indexBytes * int64(entries[0].Index-tail.BaseIndex)
	}
	for _, e := range entries {
		end += frameBytes + int64(len(e.Data))
	}
	if excess := end - int64(tail.SizeLimit); excess > 0 {
		return excess + l.segmentSize + cutBytes
	}
	return 0
}

// checkSpace returns the error of a full disk if so many bytes do not fit. Root may use more than a
// disk reports as free. So if that is too little, a file of that size is tried.
func (l *walLog) checkSpace(bytes int64) error {
	if s, err := spaceOf(l.dir); err != nil || bytes <= s.free {
		return nil
	}
	defer os.Remove(filepath.Join(l.dir, probeName))
	probe, err := l.files.FS.Create(l.dir, probeName, uint64(bytes))
	if err == nil {
		err = probe.Close()
	}
	if IsDiskFull(err) {
		return err
	}
	return nil // other errors need not concern the append
}
