package boltlog

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"github.com/redoubtdb/redoubt/persistence/internal/disk"
	"github.com/redoubtdb/redoubt/persistence/internal/raftstore"
	"go.etcd.io/bbolt"
)

// boltLockTimeout bounds the wait for a bolt file's own lock. That lock should be free, since this
// process has locked the data directory.
const boltLockTimeout = time.Second

// Create makes a bolt file with its buckets and syncs it.
func Create(path string) error {
	s, err := newBolt(path)
	if err != nil {
		return err
	}
	return errors.Join(s.Sync(), s.Close())
}

func newBolt(path string) (*raftboltdb.BoltStore, error) {
	return raftboltdb.New(raftboltdb.Options{
		Path: path,
		BoltOptions: &bbolt.Options{
			Timeout:        boltLockTimeout,
			NoFreelistSync: true,
			FreelistType:   bbolt.FreelistMapType,
		},
	})
}

// openBolt opens an existing bolt file. Bolt panics on damage, in goroutines of
// its own too, so the file is walked first where a panic can be caught. The sizes of large
// entries are noted in large.
func openBolt(path string, large *largeEntries) (s *raftboltdb.BoltStore, err error) {
	if _, err := os.Stat(path); err != nil {
		return nil, err
	}
	if err := checkBoltPages(path); err != nil {
		return nil, disk.DamageAt(path, err)
	}
	if err := walkBolt(path, large); err != nil {
		return nil, disk.DamageAt(path, err)
	}
	defer func() {
		if r := recover(); r != nil {
			s, err = nil, disk.Damaged(path, fmt.Errorf("open: %v", r))
		}
	}()
	s, err = newBolt(path)
	if err != nil {
		return nil, disk.DamageAt(path, err)
	}
	return s, nil
}

// NoteBadMeta sets the flag raftstore.TornName (wal/log_end.go) if one of a file's two meta pages
// is not intact. Bolt goes by the other one, which may be that of the transaction before the last,
// and overwrites the bad one at its next write.
func NoteBadMeta(path string, log *slog.Logger) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	meta, err := ReadMeta(f)
	if err != nil {
		return disk.DamageAt(path, err)
	}
	for page := range 2 {
		if _, ok, err := boltMetaAt(f, page*meta.PageSize); err != nil {
			return err
		} else if !ok {
			log.Warn("log has a bad meta page, as after a crash: its last write may be lost",
				"path", path, "page", page)
			return disk.SetFlag(filepath.Dir(path), raftstore.TornName, true)
		}
	}
	return nil
}

// boltLogBucket is where raft-boltdb keeps the entries, by big-endian index.
const boltLogBucket = "logs"

// walkBolt reads every page in use, and notes the sizes of large entries.
func walkBolt(path string, large *largeEntries) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true)) // a page beyond the file's end
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("read: %v", r)
		}
	}()
	db, err := bbolt.Open(path, disk.FileMode,
		&bbolt.Options{ReadOnly: true, Timeout: boltLockTimeout})
	if err != nil {
		return err
	}
	defer db.Close()
	return db.View(func(tx *bbolt.Tx) error {
		info, err := os.Stat(path)
		if err != nil {
			return err
		}
		if info.Size() < tx.Size() {
			return fmt.Errorf("file of %d bytes, should be %d", info.Size(), tx.Size())
		}
		return tx.ForEach(func(name []byte, b *bbolt.Bucket) error {
			return b.ForEach(func(k, v []byte) error {
				if v == nil {
					return errors.New("a bucket where a value should be")
				}
				if string(name) == boltLogBucket && len(k) == 8 {
					large.note(binary.BigEndian.Uint64(k), len(v))
				}
				return nil
			})
		})
	})
}

// Open opens the log engine boltdb and reads every entry once.
func Open(path string, spaceWait *disk.SpaceWait, log *slog.Logger) (raftstore.Engine, error) {
	w := &Log{path: path, spaceWait: spaceWait, log: log}
	b, err := openBolt(path, &w.large)
	if err != nil {
		return nil, err
	}
	w.BoltStore = b
	l, err := raftstore.ReadWhole(raftstore.NewCheckedLog(w), func(error) string { return path })
	if err == nil {
		w.releaseSpace()
	}
	return l, err
}

// Log is a bolt log that waits for disk space.
type Log struct {
	*raftboltdb.BoltStore
	path      string
	spaceWait *disk.SpaceWait
	log       *slog.Logger
	large     largeEntries

	// pagesMu is shared by all transactions, and locked by releaseSpace: a write takes free pages,
	// and a read may still look at pages that were freed after it began.
	pagesMu sync.RWMutex
}

// FirstIndex returns the index of the first entry.
func (b *Log) FirstIndex() (uint64, error) {
	b.pagesMu.RLock()
	defer b.pagesMu.RUnlock()
	return b.BoltStore.FirstIndex()
}

// LastIndex returns the index of the last entry.
func (b *Log) LastIndex() (uint64, error) {
	b.pagesMu.RLock()
	defer b.pagesMu.RUnlock()
	return b.BoltStore.LastIndex()
}

// GetLog reads an entry.
func (b *Log) GetLog(index uint64, e *raft.Log) error {
	b.pagesMu.RLock()
	defer b.pagesMu.RUnlock()
	e.Data = b.large.buffer(index)
	return b.BoltStore.GetLog(index, e)
}

// StoreLogs stores entries.
func (b *Log) StoreLogs(entries []*raft.Log) error {
	for _, e := range entries {
		b.large.note(e.Index, len(e.Data))
	}
	return b.write(func() error { return b.BoltStore.StoreLogs(entries) })
}

// DeleteRange deletes entries.
func (b *Log) DeleteRange(from, to uint64) error {
	err := b.write(func() error { return b.BoltStore.DeleteRange(from, to) })
	if err == nil {
		b.large.forget(from, to)
		b.releaseSpace()
	}
	return err
}

// write runs a transaction, and repeats it while its pages find no space. A failed sync is final,
// even on a full disk. The new meta page may be in memory only, but bolt goes by it: a second
// attempt would overwrite pages that the meta page on the disk still points to.
func (b *Log) write(transaction func() error) error {
	var outcome error
	err := b.spaceWait.Await(func() error {
		b.pagesMu.RLock()
		defer b.pagesMu.RUnlock()
		outcome = transaction()
		return boltWriteError(outcome)
	})
	return cmp.Or(err, outcome)
}

// boltWriteError returns why a transaction could not write its pages, or nil if err is about
// something else.
func boltWriteError(err error) error {
	if e, ok := errors.AsType[*os.PathError](err); ok && e.Op == "write" {
		return err
	}
	if err == nil || !strings.HasPrefix(err.Error(), "file resize error") {
		return nil
	}
	if err = disk.RewrapDiskFull(err); disk.IsDiskFull(err) {
		return err
	}
	return nil
}

// releaseSpace gives the free pages back to the file system. Bolt never shrinks its file, so one
// burst of writes could otherwise leave the disk full for good. The log stands still meanwhile, for
// a second or two per gigabyte, so this waits until less is free than the file's length.
func (b *Log) releaseSpace() {
	info, err := os.Stat(b.path)
	if err != nil || info.Size() < disk.MinSegmentBytes {
		return
	}
	if space, err := disk.SpaceOf(b.path); err != nil || info.Size() < space.Free {
		return
	}
	b.pagesMu.Lock()
	defer b.pagesMu.Unlock()
	if err := punchFreePages(b.path); err != nil {
		b.log.Warn("the log cannot give its free space back", "path", b.path, "error", err)
	}
}

// punchFreePages turns the pages that the newest transaction does not use into holes. Bolt itself
// may overwrite those at any time, so a crash in the middle does no harm. No page holds a list of
// free pages (NoFreelistSync).
func punchFreePages(path string) error {
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	w, err := walkBoltPages(f)
	if err != nil {
		return err
	}
	size := int64(w.meta.PageSize)
	for page := range 2 { // if one is damaged, the walk may have followed the older meta page
		if m, ok, err := boltMetaAt(f, page*w.meta.PageSize); !ok || m.Tx > w.meta.Tx {
			return cmp.Or(err, fmt.Errorf("%w: %d", errBoltPage, page))
		}
	}
	from := uint64(2) // after the meta pages
	for _, used := range append(slices.Sorted(maps.Keys(w.seen)), w.meta.Pages) {
		if used > from {
			if err := disk.PunchHole(f, int64(from)*size, int64(used-from)*size); err != nil {
				return err
			}
		}
		from = used + 1
	}
	return nil
}

// boltDecodeStep is by how much raft-boltdb's decoder grows a buffer that is too small. It copies
// the buffer each time, which adds up to 2 GiB for an entry of 32 MiB.
const boltDecodeStep = 256 << 10

// largeEntries has the sizes of the entries above boltDecodeStep, so that the decoder can be given
// a buffer that is large enough. A wrong size costs only time.
type largeEntries struct {
	sizes sync.Map // int by index
}

func (l *largeEntries) note(index uint64, size int) {
	if size > boltDecodeStep {
		l.sizes.Store(index, size)
	}
}

func (l *largeEntries) forget(from, to uint64) {
	for key := range l.sizes.Range {
		if index := key.(uint64); from <= index && index <= to {
			l.sizes.Delete(key)
		}
	}
}

// buffer returns room for an entry's data, or nil if the entry is small.
func (l *largeEntries) buffer(index uint64) []byte {
	if size, ok := l.sizes.Load(index); ok {
		return make([]byte, 0, size.(int))
	}
	return nil
}
