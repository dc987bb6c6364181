package persistence

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"

	"github.com/hashicorp/raft"
	"github.com/redoubtdb/redoubt/persistence/internal/disk"
	"github.com/redoubtdb/redoubt/persistence/internal/raftstore"
)

// snapshotDir is a group's snapshots, one directory each:
//
//	ID/meta.json      what raft.SnapshotMeta says, and the dump's checksum
//	ID/dump.rdb       what the state machine wrote
//	.new-ID/          being written; swept away at the next opening
//
// An ID is "term-index-milliseconds".
type snapshotDir struct {
	path     string
	retain   int
	check    func(io.Reader) error
	syncLog  func() error            // nil: every append is synced
	syncDir  func(path string) error // tests let it fail
	disposer *disk.Disposer
	log      *slog.Logger

	// publishing is held from a snapshot's rename until its name is synced. If the sync fails the
	// snapshot is removed, so keepNewest must not take it for the newest. Lock it before mu.
	publishing sync.Mutex
	closed     bool // guarded by publishing

	mu      sync.Mutex
	bad     map[string]bool // ids found damaged; guarded by mu
	readers map[string]int  // the number of open readers, by id; guarded by mu
}

var _ raft.SnapshotStore = (*snapshotDir)(nil)

const (
	metaFileName = "meta.json"
	dumpFileName = "dump.rdb"
)

// openSnapshots opens the directory and verifies snapshots, newest first, until one is intact.
func openSnapshots(
	path string, o GroupOptions, d *disk.Disposer, log *slog.Logger,
) (*snapshotDir, error) {
	if err := disk.Sweep(path); err != nil {
		return nil, err
	}
	s := &snapshotDir{path: path, retain: o.RetainSnapshots, check: o.CheckSnapshot,
		syncDir: disk.SyncDir, disposer: d, log: log,
		bad: map[string]bool{}, readers: map[string]int{}}
	metas, err := s.List()
	if err != nil {
		return nil, err
	}
	for _, m := range metas {
		err := s.verify(m.ID)
		if err == nil {
			break
		}
		if !isSnapshotDamage(err) {
			return nil, err
		}
		s.reject(m.ID, err)
	}
	return s, nil
}

// Close makes the snapshots fail that are still being written. One that appeared after closed.json
// would make the other files look like an old copy (clean_stop.go).
func (s *snapshotDir) Close() error {
	s.publishing.Lock()
	defer s.publishing.Unlock()
	s.closed = true
	return nil
}

// verify reads a snapshot's dump once.
func (s *snapshotDir) verify(id string) error {
	_, r, err := s.Open(id)
	if err != nil {
		return err
	}
	_, err = io.Copy(io.Discard, r)
	return errors.Join(err, r.Close())
}

// isSnapshotDamage reports whether an error from reading a snapshot proves that it is damaged. A
// missing file does, since the directory got its name only when it was complete. Other operating
// system errors (too many open files, an I/O error, no permission) may be temporary.
func isSnapshotDamage(err error) bool {
	if system, ok := errors.AsType[syscall.Errno](err); ok {
		return system == syscall.ENOENT
	}
	return !errors.Is(err, ErrNewFormat)
}

// reject remembers that a snapshot is damaged, and logs that the first time.
func (s *snapshotDir) reject(id string, err error) {
	s.mu.Lock()
	known := s.bad[id]
	s.bad[id] = true
	s.mu.Unlock()
	if !known {
		s.log.Error("snapshot is damaged, skipped", "path", filepath.Join(s.path, id), "error", err)
	}
}

func (s *snapshotDir) rejected(id string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.bad[id]
}

// damaged returns the index of the newest damaged snapshot, by its name.
func (s *snapshotDir) damaged() (newest uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for id := range s.bad {
		_, index, _, _ := raftstore.ParseID(id)
		newest = max(newest, index)
	}
	return newest
}

// List returns the intact snapshots, newest first. A snapshot that is unreadable but not proved
// damaged is skipped if a newer one is listed. Otherwise List fails, so that an older snapshot is
// not mistaken for the newest.
func (s *snapshotDir) List() ([]*raft.SnapshotMeta, error) {
	ids, err := s.ids()
	if err != nil {
		return nil, fmt.Errorf("list snapshots: %w", err)
	}
	var metas []*raft.SnapshotMeta
	for _, id := range ids {
		d, err := s.describe(id)
		switch {
		case err == nil:
			metas = append(metas, &d.meta)
		case s.removed(id): // removed since the directory was read
		case isSnapshotDamage(err):
			s.reject(id, err)
		case len(metas) == 0:
			return nil, fmt.Errorf("list snapshots: %w", err)
		}
	}
	return metas, nil
}

// ids returns the names of the snapshots that are not known to be damaged, newest first.
func (s *snapshotDir) ids() (ids []string, err error) {
	entries, err := os.ReadDir(s.path)
	for _, e := range entries {
		if _, _, _, ok := raftstore.ParseID(e.Name()); ok && !s.rejected(e.Name()) {
			ids = append(ids, e.Name())
		}
	}
	slices.SortFunc(ids, raftstore.CompareIDs)
	return ids, err
}

func (s *snapshotDir) removed(id string) bool {
	_, err := os.Stat(filepath.Join(s.path, id))
	return errors.Is(err, fs.ErrNotExist)
}

// describe reads a snapshot's meta.json and compares it with the dump's size.
func (s *snapshotDir) describe(id string) (description, error) {
	b, err := os.ReadFile(filepath.Join(s.path, id, metaFileName))
	if err != nil {
		return description{}, err
	}
	d, err := decodeDescription(b)
	if err != nil {
		return d, err
	}
	info, err := os.Stat(filepath.Join(s.path, id, dumpFileName))
	if err != nil {
		return d, err
	}
	if d.meta.ID != id || info.Size() != d.meta.Size {
		return d, fmt.Errorf("it says id %s and %d bytes, there are %d",
			d.meta.ID, d.meta.Size, info.Size())
	}
	return d, nil
}

// Open opens a snapshot for reading. If the dump is damaged, the last Read returns an error.
func (s *snapshotDir) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	if _, _, _, ok := raftstore.ParseID(id); !ok {
		return nil, nil, fmt.Errorf("open snapshot %q: %w", id, ErrNoSnapshot)
	}
	d, err := s.describe(id)
	if os.IsNotExist(err) {
		return nil, nil, fmt.Errorf("open snapshot %s: %w", id, ErrNoSnapshot)
	}
	if err != nil {
		return nil, nil, fmt.Errorf("open snapshot %s: %w", id, err)
	}
	s.addReaders(id, 1)
	f, err := os.Open(filepath.Join(s.path, id, dumpFileName))
	if err != nil {
		s.addReaders(id, -1)
		return nil, nil, fmt.Errorf("open snapshot %s: %w", id, err)
	}
	return &d.meta, &raftstore.DumpReader{File: f, Name: f.Name(), Left: d.meta.Size, Want: d.sum,
		Done: func() { s.addReaders(id, -1) }}, nil
}

// addReaders adjusts the number of open readers of a dump.
func (s *snapshotDir) addReaders(id string, more int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.readers[id] += more; s.readers[id] == 0 {
		delete(s.readers, id)
	}
}

// removeOld removes all but the newest snapshots. It decides by name alone, so that a temporary
// read error cannot cause a snapshot to be removed.
func (s *snapshotDir) removeOld() error {
	ids, err := s.ids()
	if err != nil {
		return err
	}
	old := ids[min(len(ids), s.retain):] // another sink may add a newer one meanwhile
	return s.removeIf(func(id string) bool { return slices.Contains(old, id) || s.rejected(id) })
}

// keepNewest removes all intact snapshots but the newest, and frees their space at once.
func (s *snapshotDir) keepNewest() error {
	s.publishing.Lock()
	metas, err := s.List()
	s.publishing.Unlock()
	for _, m := range metas[min(len(metas), 1):] {
		err = errors.Join(err, s.remove(m.ID, nil))
	}
	return err
}

func (s *snapshotDir) RemoveAll() error { return s.removeIf(func(string) bool { return true }) }

// removeIf removes the snapshots, intact or damaged, that are obsolete.
func (s *snapshotDir) removeIf(obsolete func(id string) bool) error {
	entries, err := os.ReadDir(s.path)
	if err != nil {
		return err
	}
	for _, e := range entries {
		if _, _, _, ok := raftstore.ParseID(e.Name()); !ok || !obsolete(e.Name()) {
			continue
		}
		if err := s.remove(e.Name(), s.disposer); err != nil {
			return err
		}
	}
	return nil
}

// remove durably hides a snapshot, and then has d delete its files; a nil d does so at once. If the
// sync fails they stay until the next opening: a crash must not leave a part under the old name.
// A dump that is being read is unlinked without being truncated, so that its readers can finish.
func (s *snapshotDir) remove(id string, d *disk.Disposer) error {
	s.mu.Lock()
	isRead := s.readers[id] > 0
	trash, err := disk.HideDir(filepath.Join(s.path, id))
	s.mu.Unlock()
	if err == nil {
		err = s.syncDir(s.path)
	}
	switch {
	case err != nil:
		return err
	case isRead:
		return os.RemoveAll(trash)
	}
	return d.Dispose(trash)
}

// Create begins a snapshot.
func (s *snapshotDir) Create(
	version raft.SnapshotVersion, index, term uint64,
	configuration raft.Configuration, configurationIndex uint64, _ raft.Transport,
) (raft.SnapshotSink, error) {
	meta, err := raftstore.NewMeta(version, index, term, configuration, configurationIndex)
	if err != nil {
		return nil, err
	}
	for s.exists(meta.ID) {
		meta.ID = raftstore.NextID(meta.ID)
	}
	k := &snapshotSink{store: s, meta: meta, path: filepath.Join(s.path, disk.NewPrefix+meta.ID)}
	if err := os.Mkdir(k.path, disk.DirMode); err != nil {
		return nil, fmt.Errorf("create snapshot: %w", err)
	}
	k.dump, err = os.OpenFile(filepath.Join(k.path, dumpFileName), os.O_RDWR|os.O_CREATE|os.O_EXCL,
		disk.FileMode)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("create snapshot: %w", err), os.RemoveAll(k.path))
	}
	return k, nil
}

// exists reports whether an id is taken, by a snapshot or by one being written.
func (s *snapshotDir) exists(id string) bool {
	for _, name := range []string{id, disk.NewPrefix + id} {
		if _, err := os.Stat(filepath.Join(s.path, name)); err == nil {
			return true
		}
	}
	return false
}

// pushBytes is how many bytes of a snapshot accumulate before they are written out to the disk.
// Otherwise the final sync would write the whole snapshot at once, and delay the log's syncs and so
// every write of the group. Each piece then leaves the page cache: a snapshot is rarely read, and
// freeing all of it at its deletion stalls a virtual machine that returns memory to its host.
const pushBytes = 1 << 20

// snapshotSink is a snapshot being written.
type snapshotSink struct {
	store *snapshotDir
	meta  raft.SnapshotMeta
	path  string // the temporary directory
	dump  *os.File
	out   int64 // bytes of the dump that were pushed out
	sum   uint32
	done  bool
	err   error  // the result of Close
	turns *turns // nil: write without pauses

	expected  int64 // estimate of the dump's final size; 0: none
	allocated int64 // the size to which keepSpace may have extended the file
}

var _ raft.SnapshotSink = (*snapshotSink)(nil)

// ID returns the id the snapshot will have.
func (k *snapshotSink) ID() string { return k.meta.ID }

// Write writes a part of the dump.
func (k *snapshotSink) Write(b []byte) (int, error) {
	if k.done {
		return 0, ErrClosed
	}
	k.turns.pause()
	defer k.turns.resume()
	n, err := k.dump.Write(b)
	k.sum = disk.UpdateChecksum(k.sum, b[:n])
	k.meta.Size += int64(n)
	if err == nil && k.meta.Size-k.out >= pushBytes {
		err = disk.PushOut(k.dump, k.out, k.meta.Size-k.out)
		k.out = k.meta.Size
		_ = disk.DropCached(k.dump, k.out) // a failure only costs memory
		k.keepSpace()
	}
	return n, err
}

// Cancel gives the snapshot up. After Close it does nothing.
func (k *snapshotSink) Cancel() error {
	if k.done {
		return nil
	}
	k.done = true
	return errors.Join(k.dump.Close(), os.RemoveAll(k.path))
}

// Close checks the snapshot, makes it durable, and adds it to the store. If that fails, the
// snapshot is removed. A second Close returns the same result.
func (k *snapshotSink) Close() error {
	if k.done {
		return k.err
	}
	k.done = true
	err := k.finish()
	err = errors.Join(err, k.dump.Close())
	if err == nil {
		err = k.publish()
	}
	if err != nil {
		k.err = errors.Join(fmt.Errorf("snapshot %s: %w", k.meta.ID, err), os.RemoveAll(k.path))
		return k.err
	}
	if err := k.store.removeOld(); err != nil {
		k.store.log.Error("cannot remove old snapshots", "path", k.store.path, "error", err)
	}
	return nil
}

// finish cuts the dump to what was written, syncs and checks it, and writes meta.json beside it.
func (k *snapshotSink) finish() error {
	if k.allocated > k.meta.Size {
		if err := k.dump.Truncate(k.meta.Size); err != nil {
			return err
		}
	}
	if err := disk.SyncFile(k.dump); err != nil {
		return err
	}
	if k.store.check != nil {
		if err := k.store.check(&yieldingReader{&uncachedReader{f: k.dump}, k.turns}); err != nil {
			return fmt.Errorf("%w: %w", ErrSnapshotRefused, err)
		}
	}
	b, err := encodeDescription(description{k.meta, k.sum})
	if err != nil {
		return err
	}
	return disk.WriteSynced(filepath.Join(k.path, metaFileName), b, disk.FileMode)
}

// uncachedReader reads a file from its start, and drops what it has read from the page cache.
type uncachedReader struct {
	f             *os.File
	read, dropped int64
}

// Read implements io.Reader.
func (r *uncachedReader) Read(b []byte) (int, error) {
	n, err := r.f.ReadAt(b, r.read)
	if r.read += int64(n); r.read-r.dropped >= pushBytes {
		r.dropped = r.read
		_ = disk.DropCached(r.f, r.dropped) // a failure only costs memory
	}
	return n, err
}

// publish durably renames the temporary directory to the snapshot's id. It syncs the log first:
// reconcile would empty a log that ends before the snapshot, and a witness's snapshot has no data.
func (k *snapshotSink) publish() error {
	if k.store.syncLog != nil {
		if err := k.store.syncLog(); err != nil {
			return err
		}
	}
	if err := disk.SyncDir(k.path); err != nil {
		return err
	}
	k.store.publishing.Lock()
	defer k.store.publishing.Unlock()
	if k.store.closed {
		return ErrClosed
	}
	final := filepath.Join(k.store.path, k.meta.ID)
	if err := os.Rename(k.path, final); err != nil {
		return err
	}
	if err := k.store.syncDir(k.store.path); err != nil {
		return errors.Join(err, k.store.remove(k.meta.ID, nil))
	}
	return nil
}
