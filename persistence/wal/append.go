package wal

import (
	"errors"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/hashicorp/raft-wal/types"
	"github.com/redoubtdb/redoubt/persistence/internal/disk"
	"github.com/redoubtdb/redoubt/resp/long"
)

// How an append reaches the disk. The tailWriter encodes it and calls segmentFile.write
// once. StoreLogs then syncs it. After StoreUnsynced and under NoSync (persistence/lazy.go) that is
// done later. Every sync of an append ends in segmentFile.syncNow.

// Tail is the last segment of a log. No other one has unsynced appends, since it is synced
// before the next one is listed. So a segment whose sync has failed stays the last.
type Tail struct {
	file atomic.Pointer[segmentFile] // nil until the log has opened one
	Lazy bool                        // GroupOptions.NoSync: appends do not sync
}

// Sync makes all earlier appends durable. It may run beside an append.
func (t *Tail) Sync() error {
	if f := t.file.Load(); f != nil {
		return f.syncNow()
	}
	return nil
}

// A segment's file is preallocated, but the file system records which blocks are still unwritten.
// The first sync of a block must therefore commit the journal too, which takes twice the time and
// CPU of syncing data alone. So zeros are written in chunks ahead of the log's end, and later
// entries overwrite them. A reader sees no difference: unwritten blocks read as zeros.
const (
	// zeroAheadBytes is the size of a chunk of zeros.
	zeroAheadBytes = 256 << 10
	// zeroForBytes is the largest write that is followed by zeros: larger writes gain little.
	zeroForBytes = 32 << 10
)

// segmentFile is a segment that is being written, by one goroutine and only at its
// end.
type segmentFile struct {
	types.WritableFile // file, except in tests

	file      *os.File
	name      string
	raw       syscall.RawConn
	zeros     []byte
	lastSync  *lastSync
	spaceWait *disk.SpaceWait // nil, except in walLog.sealTail
	end       atomic.Int64    // of this process's last complete append; 0 before the first
	size      int64           // the allocated size
	filled    int64           // up to where the file was written, with entries or zeros

	syncing sync.Mutex // serializes syncs, and guards what follows
	synced  int64      // what end was when the last good sync began
	failed  error      // of the sync that failed
}

// createSegment creates and preallocates the file of a segment, and syncs it and its directory. If
// that fails it removes the file.
func createSegment(path string, size int64) (*os.File, error) {
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE|os.O_EXCL, disk.FileMode)
	if err != nil {
		return nil, err
	}
	if err = grow(f, 0, size); err == nil {
		err = errors.Join(disk.SyncFile(f), disk.SyncDir(filepath.Dir(path)))
	}
	if err != nil {
		return nil, errors.Join(err, f.Close(), os.Remove(path))
	}
	return f, nil
}

// listSpaceBytes is left free by grow for a truncation, which has to replace the list of segments.
const listSpaceBytes = 64 << 10

// grow makes a file longer, and allocates the new part if the file system can do that. If the disk
// is too full, the file keeps its size.
func grow(f *os.File, size, newSize int64) error {
	err := disk.Allocate(f, size, newSize-size+listSpaceBytes)
	if err != nil && !errors.Is(err, errors.ErrUnsupported) {
		return errors.Join(&os.PathError{Op: "allocate", Path: f.Name(), Err: err}, f.Truncate(size))
	}
	return f.Truncate(newSize)
}

// newSegmentFile wraps the open file of the tail.
func (l *walLog) newSegmentFile(file *os.File) (*segmentFile, error) {
	info, err := file.Stat()
	if err != nil {
		return nil, err
	}
	raw, err := file.SyscallConn()
	if err != nil {
		return nil, err
	}
	return &segmentFile{WritableFile: file, file: file, name: info.Name(), raw: raw,
		zeros: l.zeros, lastSync: l.LastSync, size: info.Size()}, nil
}

// write writes an append at the end of the log. It may find the disk full: the append that fills a
// segment goes beyond the preallocated size, and not every file system preallocates.
func (f *segmentFile) write(parts *long.Parts, off int64) error {
	end := off + int64(parts.Len())
	if err := f.spaceWait.Await(func() error { return f.writeParts(parts, off, end) }); err != nil {
		return err
	}
	f.end.Store(end) // only now: a sync that runs meanwhile must not note half an append
	if end <= f.filled {
		return nil
	}
	f.filled = end
	if parts.Len() <= zeroForBytes {
		return f.zeroAhead()
	}
	return nil
}

func (f *segmentFile) writeParts(parts *long.Parts, off, end int64) error {
	if end > f.size {
		if err := grow(f.file, f.size, end); err != nil {
			return err
		}
		f.size = end
	}
	for part := range parts.All {
		if _, err := f.WriteAt(part, off); err != nil {
			return err
		}
		off += int64(len(part))
	}
	return nil
}

func (f *segmentFile) zeroAhead() error {
	ahead := min(int64(len(f.zeros)), f.size-f.filled)
	if ahead <= 0 {
		return nil
	}
	n, err := f.WritableFile.WriteAt(f.zeros[:ahead], f.filled)
	f.filled += int64(n)
	if disk.IsDiskFull(err) {
		return nil // the zeros are only an optimization
	}
	return err
}

// syncNow syncs new appends, if there are any, and notes that. The file's name is durable already
// (createSegment). After a failure it syncs no more: the writes of that sync may be lost, and a
// later one would succeed and note them as durable.
func (f *segmentFile) syncNow() error {
	f.syncing.Lock()
	defer f.syncing.Unlock()
	end := f.end.Load()
	if f.failed != nil || end == f.synced {
		return f.failed
	}
	if f.failed = disk.SyncData(f.WritableFile, f.raw); f.failed != nil {
		return f.failed
	}
	f.synced = end
	f.lastSync.note(f.name, end)
	return nil
}
