package persistence

import (
	"errors"
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/hashicorp/raft-wal/types"
)

// How an append reaches the disk. The engine writes it to the last segment and calls Sync, which
// does nothing during StoreUnsynced (defer.go) and under NoSync (lazy.go). Both call logTail.sync
// later. Every sync of an append ends in segmentFile.syncNow.

// logTail is the last segment of a log. No other one has unsynced appends, since CommitState syncs
// it before the next one is listed. So a segment whose sync has failed stays the last.
type logTail struct {
	file     atomic.Pointer[segmentFile] // nil until the engine has opened one
	lazy     bool                        // GroupOptions.NoSync: appends do not sync, see lazy.go
	deferred atomic.Bool                 // StoreUnsynced is running: its append does not sync
}

// sync makes all earlier appends durable. It may run beside an append.
func (t *logTail) sync() error {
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
	types.WritableFile
	handle *segmentHandle // reads and closes the file: wal_descriptors.go
	fs     *walFS
	name   string
	raw    syscall.RawConn
	end    atomic.Int64 // of this process's last complete append; 0 before the first
	size   int64        // the preallocated size
	filled int64        // up to where the file was written, with entries or zeros

	syncing sync.Mutex // serializes syncs, and guards what follows
	synced  int64      // what end was when the last good sync began
	failed  error      // of the sync that failed
}

// newSegmentFile wraps a file that the log opened.
func (f *walFS) newSegmentFile(path string, file types.WritableFile) (*segmentFile, error) {
	osFile, ok := file.(interface {
		Stat() (os.FileInfo, error)
		SyscallConn() (syscall.RawConn, error)
	})
	if !ok {
		return nil, fmt.Errorf("segment of type %T: %w", file, errors.ErrUnsupported)
	}
	info, err := osFile.Stat()
	if err != nil {
		return nil, err
	}
	raw, err := osFile.SyscallConn()
	if err != nil {
		return nil, err
	}
	handle := &segmentHandle{path: path, sealed: &f.sealed}
	handle.file.Store(new(types.ReadableFile(file)))
	return &segmentFile{
		WritableFile: file, handle: handle, fs: f, name: info.Name(), raw: raw, size: info.Size(),
	}, nil
}

func (f *segmentFile) ReadAt(b []byte, off int64) (int, error) { return f.handle.ReadAt(b, off) }
func (f *segmentFile) Close() error                            { return f.handle.Close() }

// WriteAt writes at the end of the log. It may have to wait for disk space: not every file system
// preallocates, and an entry may be larger than a segment.
func (f *segmentFile) WriteAt(b []byte, off int64) (n int, err error) {
	err = f.fs.spaceWait.await(func() error {
		m, err := f.WritableFile.WriteAt(b[n:], off+int64(n))
		n += m
		return err
	})
	if err != nil {
		return n, err
	}
	end := off + int64(n)
	f.end.Store(end)
	if end <= f.filled {
		return n, nil
	}
	f.filled = end
	if len(b) <= zeroForBytes {
		err = f.zeroAhead()
	}
	return n, err
}

func (f *segmentFile) zeroAhead() error {
	ahead := min(int64(len(f.fs.zeros)), f.size-f.filled)
	if ahead <= 0 {
		return nil
	}
	n, err := f.WritableFile.WriteAt(f.fs.zeros[:ahead], f.filled)
	f.filled += int64(n)
	if IsDiskFull(err) {
		return nil // the zeros are only an optimization
	}
	return err
}

// Sync is called by the engine after each append. It may leave the work to logTail.sync.
func (f *segmentFile) Sync() error {
	if f.fs.tail.lazy || f.fs.tail.deferred.Load() {
		return nil
	}
	return f.syncNow()
}

// syncNow syncs new appends, if there are any, and notes that. The file's name is durable already
// (preallocate). After a failure it syncs no more: the writes of that sync may be lost, and a later
// one would succeed and note them as durable.
func (f *segmentFile) syncNow() error {
	f.syncing.Lock()
	defer f.syncing.Unlock()
	end := f.end.Load()
	if f.failed != nil || end == f.synced {
		return f.failed
	}
	if f.failed = syncData(f); f.failed != nil {
		return f.failed
	}
	f.synced = end
	f.fs.lastSync.note(f.name, end)
	return nil
}
