package wal

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"
	"github.com/redoubtdb/redoubt/persistence/internal/disk"
	"github.com/redoubtdb/redoubt/persistence/internal/raftstore"
)

// The log engine wal is a row of segment files, and a list that says which indexes each one holds
// (list.go). The format of a segment is that of hashicorp/raft-wal, whose package segment
// reads the sealed ones. The last segment (tail.go), the syncs and the list are managed here.
//
// Entries are appended to the last segment, the tail (append.go). The append that fills the
// tail also seals it: it writes an index of the entries. The next append then begins a new segment.
// So the tail may be sealed on disk while the list calls it open, after a crash or otherwise.
//
// A truncation changes no entry, only the list. To delete a prefix, it raises the first index. To
// delete a suffix, it seals the tail, lowers the last index, and begins a new segment. Files that
// are no longer listed are deleted.
//
// The list changes in this order: the tail is synced, the new segment (if any) is preallocated and
// synced, the list is replaced. So only the tail can have unsynced entries, and a listed segment
// that is missing or too short always means damage. log_end.go mends the tail after a crash.
//
// A write that finds the disk full gives back the space that it took, and waits without a lock. So
// the truncation that frees space can run meanwhile.
//
// Locks are taken in the order walLog.writing, walLog.mu. Reads (read.go) take only the second,
// which is never held during a write to the disk.

// Options are how to open the log.
type Options struct {
	Size      int             // of a new segment
	Salt      uint64          // of the group
	SpaceWait *disk.SpaceWait // nil: a full disk is an error like others
	Tail      *Tail           // nil: one that syncs every append
	Unsynced  bool            // the log may hold entries that NoSync left unsynced
	Clean     bool            // the previous process synced and closed the log
	LastSync  *lastSync       // nil: syncs are not noted
	Disposer  *disk.Disposer  // nil: segments are deleted at once
	Log       *slog.Logger
}

// walLog is the log engine wal.
type walLog struct {
	Options
	dir    string
	zeros  []byte                                          // zeroAheadBytes; nil with NoSync
	create func(path string, size int64) (*os.File, error) // createSegment, except in tests
	bounds atomic.Pointer[indexRange]                      // nil after Close

	writing sync.Mutex // serializes writes, and guards failed
	failed  error      // why all writes are refused

	mu     sync.RWMutex          // guards what follows; list and writer change under writing too
	list   types.PersistentState // what the list's file holds
	writer *tailWriter
	sealed []sealedSegment // the other segments that are open, in the order of opening
}

var (
	_ raftstore.Engine       = (*walLog)(nil)
	_ raftstore.DeferringLog = (*walLog)(nil)
)

// indexRange is the first and last index of a log. Both are 0 if it is empty.
type indexRange struct{ first, last uint64 }

// Create makes the directory of an empty log.
func Create(dir string) error {
	if err := os.Mkdir(dir, disk.DirMode); err != nil {
		return err
	}
	return createList(dir)
}

// Open opens the log in dir: mends what a crash left, and reads every entry once.
func Open(dir string, o Options) (raftstore.Engine, error) {
	list, err := readList(dir)
	if err != nil {
		return nil, err
	}
	if err := removeUnlisted(dir, list); err != nil {
		return nil, err
	}
	o.Tail = cmp.Or(o.Tail, &Tail{})
	w := &walLog{Options: o, dir: dir, create: createSegment, list: list}
	if !o.Tail.Lazy {
		w.zeros = make([]byte, zeroAheadBytes)
	}
	if len(list.Segments) == 0 {
		err = w.beginSegment(nil, 1)
	} else {
		err = w.openTail()
	}
	if err != nil {
		return nil, err
	}
	l := raftstore.NewSelfCheckedLog(w, o.Size)
	return raftstore.ReadWhole(l, w.damagedFile)
}

// openTail mends and opens the last segment of the list.
func (l *walLog) openTail() error {
	info := l.tailInfo()
	found, err := mendTail(l.dir, info, l.Options)
	if err != nil {
		return err
	}
	file, err := os.OpenFile(l.path(info), os.O_RDWR, 0)
	if err != nil {
		return err
	}
	tail, err := l.newSegmentFile(file)
	if err != nil {
		return errors.Join(err, file.Close())
	}
	l.writer = &tailWriter{info: info, file: tail, salt: l.Salt, written: found}
	l.Tail.file.Store(tail)
	l.publishBounds()
	return nil
}

func (l *walLog) tailInfo() types.SegmentInfo { return l.list.Segments[len(l.list.Segments)-1] }

func (l *walLog) path(s types.SegmentInfo) string {
	return filepath.Join(l.dir, segment.FileName(s))
}

// publishBounds shows readers the entries that the list and the tail hold.
func (l *walLog) publishBounds() {
	r := indexRange{l.list.Segments[0].MinIndex, l.writer.lastIndex()}
	if r.last < r.first {
		r = indexRange{}
	}
	l.bounds.Store(&r)
}

// write runs step under l.writing, and repeats it while the disk is full. Any other error, and a
// sync that has failed for lack of space, makes the log refuse all further writes.
func (l *walLog) write(step func() error) error {
	var failed error
	err := l.SpaceWait.Await(func() error {
		l.writing.Lock()
		defer l.writing.Unlock()
		if l.failed == nil {
			err := step()
			if l.failed == nil && disk.IsDiskFull(err) {
				return err
			}
			l.failed = err
		}
		failed = l.failed
		return nil
	})
	return cmp.Or(err, failed)
}

// syncTail syncs the tail in a step of write.
func (l *walLog) syncTail() error {
	l.failed = l.Tail.Sync()
	return l.failed
}

// StoreLog appends one entry and syncs it.
func (l *walLog) StoreLog(e *raft.Log) error { return l.StoreLogs([]*raft.Log{e}) }

// StoreLogs appends entries and syncs them, except under NoSync.
func (l *walLog) StoreLogs(entries []*raft.Log) error { return l.append(entries, !l.Tail.Lazy) }

// append stores entries. If it syncs them, readers see them only after that.
func (l *walLog) append(entries []*raft.Log, sync bool) error {
	if len(entries) == 0 {
		return nil
	}
	return l.write(func() error {
		if err := l.prepareTail(entries[0].Index); err != nil {
			return err
		}
		if err := l.writer.append(entries); err != nil {
			return err
		}
		if sync {
			if err := l.syncTail(); err != nil {
				return err
			}
		}
		l.publishBounds()
		return nil
	})
}

// prepareTail begins a new segment if the tail is full, or if an empty log goes on at another index
// than its tail expects.
func (l *walLog) prepareTail(next uint64) error {
	last := l.bounds.Load().last
	if last == 0 && next != l.tailInfo().BaseIndex {
		return l.beginSegment(nil, next)
	}
	if !l.writer.sealed() {
		return nil
	}
	return l.continueAfter(last)
}

// DeleteRange deletes a prefix or a suffix of the log.
func (l *walLog) DeleteRange(from, to uint64) error {
	return l.write(func() error {
		switch r := l.bounds.Load(); {
		case r.last == 0 || max(from, r.first) > min(to, r.last):
			return nil
		case from <= r.first && to >= r.last:
			return l.beginSegment(nil, r.last+1)
		case from <= r.first:
			return l.startAt(to + 1)
		case to >= r.last:
			return l.continueAfter(from - 1)
		}
		return fmt.Errorf("entries %d to %d are neither a prefix nor a suffix of the log", from, to)
	})
}

// startAt drops the entries before first, which is in the log.
func (l *walLog) startAt(first uint64) error {
	if err := l.syncTail(); err != nil {
		return err
	}
	list := l.list
	list.Segments = slices.Clone(list.Segments[l.position(first):])
	list.Segments[0].MinIndex = first
	if err := l.saveList(list); err != nil {
		return err
	}
	l.install(list, l.writer)
	return nil
}

// continueAfter makes last, which is in the log, the end of a sealed segment. It drops the entries
// after it and begins a new segment.
func (l *walLog) continueAfter(last uint64) error {
	kept := slices.Clone(l.list.Segments[:l.position(last)+1])
	end := &kept[len(kept)-1]
	end.MaxIndex = last
	if end.SealTime.IsZero() {
		indexStart, err := l.sealTail()
		if err != nil {
			return err
		}
		end.IndexStart, end.SealTime = indexStart, time.Now()
	}
	return l.beginSegment(kept, last+1)
}

// sealTail writes the tail's index, unless it has one, and returns its offset. This one write
// waits for space under the lock, so that no append follows half an index.
func (l *walLog) sealTail() (indexStart uint64, err error) {
	file := l.Tail.file.Load()
	file.spaceWait = l.SpaceWait
	indexStart, l.failed = l.writer.seal()
	file.spaceWait = nil
	return indexStart, l.failed
}

// beginSegment makes the log consist of the sealed segments kept, and a new tail for the entries
// from base on.
func (l *walLog) beginSegment(kept []types.SegmentInfo, base uint64) error {
	if err := l.syncTail(); err != nil {
		return err
	}
	info := types.SegmentInfo{ID: l.list.NextSegmentID, BaseIndex: base, MinIndex: base,
		Codec: recordCodec, SizeLimit: uint32(l.Size), CreateTime: time.Now()}
	list := types.PersistentState{NextSegmentID: info.ID + 1, Segments: append(kept, info)}
	file, err := l.create(l.path(info), int64(l.Size))
	if err != nil {
		return fmt.Errorf("lay out segment: %w", err)
	}
	tail, err := l.newSegmentFile(file)
	if err == nil {
		err = l.saveList(list)
	}
	if err != nil {
		if l.failed == nil { // or else the list on disk may name the file
			err = errors.Join(err, os.Remove(file.Name()))
		}
		return errors.Join(err, file.Close())
	}
	l.Tail.file.Store(tail)
	l.install(list, &tailWriter{info: info, file: tail, salt: l.Salt})
	return nil
}

// install shows readers a list that was saved, and the writer of its tail. It closes and deletes
// the files that the log does not need any more. They are synced, and the next opening removes any
// that stay, so errors do not matter.
func (l *walLog) install(list types.PersistentState, writer *tailWriter) {
	l.mu.Lock()
	before := l.list.Segments
	if l.writer != nil && l.writer != writer {
		_ = l.writer.file.Close()
	}
	l.list, l.writer = list, writer
	l.publishBounds()
	unlisted := func(s types.SegmentInfo) bool {
		i := l.position(s.BaseIndex)
		return i < 0 || list.Segments[i].ID != s.ID
	}
	l.closeSealed(unlisted)
	l.mu.Unlock()
	for _, s := range before {
		if unlisted(s) {
			_ = l.Disposer.Dispose(l.path(s))
		}
	}
}

// Close makes what was stored durable and closes the log.
func (l *walLog) Close() error {
	l.writing.Lock()
	defer l.writing.Unlock()
	err := l.Tail.Sync()
	l.failed = disk.ErrClosed
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.bounds.Swap(nil) == nil {
		return nil
	}
	l.closeSealed(func(types.SegmentInfo) bool { return true })
	return errors.Join(err, l.writer.file.Close())
}

// filerOf returns the means to decode a segment in a file that is open already.
func filerOf(file types.WritableFile) *segment.Filer {
	return segment.NewFiler("", oneFile{file: file})
}

// oneFile is a file system in which every name stands for the same open file. It can only open
// it for reading.
type oneFile struct {
	types.VFS
	file types.WritableFile
}

func (o oneFile) OpenReader(_, _ string) (types.ReadableFile, error) { return o.file, nil }

// StoreUnsynced appends entries without syncing them.
func (l *walLog) StoreUnsynced(entries []*raft.Log) error { return l.append(entries, false) }

// Sync makes what was stored durable, except under NoSync.
func (l *walLog) Sync() error {
	if l.Tail.Lazy {
		return nil
	}
	return l.Tail.Sync()
}
