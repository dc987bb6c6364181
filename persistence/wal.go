package persistence

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"
	walfs "github.com/hashicorp/raft-wal/fs"
	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"
)

// segmentBytes is the preallocated size of a log segment, unless the disk is small. The space of
// old entries is freed a segment at a time.
const segmentBytes = 16 << 20

// segmentSuffix is how the names of the engine's segments end.
const segmentSuffix = ".wal"

// walLog is the log engine wal.
type walLog struct {
	*wal.WAL
	meta        *walMeta
	dir         string
	files       *walFS
	segmentSize int64 // of new segments

	// closing keeps Close apart from reads: the engine may panic in a read that Close overtakes.
	closing sync.RWMutex
}

var _ engineLog = (*walLog)(nil)

// createWAL makes the directory of an empty log.
func createWAL(dir string) error {
	if err := os.Mkdir(dir, dataDirMode); err != nil {
		return err
	}
	return createMeta(dir)
}

// walOptions are how to open the log.
type walOptions struct {
	size      int        // of a segment
	salt      uint64     // of the group
	spaceWait *spaceWait // nil: a full disk is an error like others
	tail      *logTail   // nil: one that syncs every append
	unsynced  bool       // the log may hold entries that NoSync left unsynced
	clean     bool       // the previous process synced and closed the log
	lastSync  *lastSync  // nil: syncs are not noted
	disposer  *disposer  // nil: segments are deleted at once
	log       *slog.Logger
}

// openWAL opens the log in dir: mends what a crash left, opens, and reads every
// entry once.
func openWAL(dir string, o walOptions) (engineLog, error) {
	files := &walFS{FS: walfs.New(), tail: cmp.Or(o.tail, &logTail{}), spaceWait: o.spaceWait,
		lastSync: o.lastSync, disposer: o.disposer}
	if !files.tail.lazy {
		files.zeros = make([]byte, zeroAheadBytes)
	}
	meta, err := openMeta(dir, files)
	if err != nil {
		return nil, err
	}
	if err := removeUnlisted(dir, meta.state()); err != nil {
		return nil, err
	}
	if err := mendTail(dir, meta, o); err != nil {
		return nil, err
	}
	w, err := wal.Open(dir,
		wal.WithMetaStore(meta),
		wal.WithSegmentSize(o.size),
		wal.WithSegmentFiler(newSegmentFiler(dir, files)),
		wal.WithLogger(hclogTo(o.log)))
	if err != nil {
		return nil, walDamage(dir, err)
	}
	l := newCheckedLog(&walLog{WAL: w, meta: meta, dir: dir, files: files,
		segmentSize: int64(o.size)}, o.size)
	l.wrapper.salt = o.salt
	return readWhole(l, func(err error) string { return entryFile(dir, meta.state(), err) })
}

// removeUnlisted removes segment files that are not in the list of segments, which a crash can
// leave. The engine removes such files too, but it collects their names before it creates the next
// segment, and would delete that segment if it has one of those names.
func removeUnlisted(dir string, state types.PersistentState) error {
	files, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	listed := make(map[string]bool)
	for _, s := range state.Segments {
		listed[segment.FileName(s)] = true
	}
	for _, f := range files {
		if filepath.Ext(f.Name()) == segmentSuffix && !listed[f.Name()] {
			if err := os.Remove(filepath.Join(dir, f.Name())); err != nil {
				return err
			}
		}
	}
	return nil
}

// Close makes what was stored durable and closes the log.
func (l *walLog) Close() error {
	err := l.files.tail.sync()
	l.closing.Lock()
	defer l.closing.Unlock()
	return errors.Join(err, l.WAL.Close())
}

// FirstIndex returns the first index in the log, 0 if it is empty.
func (l *walLog) FirstIndex() (uint64, error) {
	l.closing.RLock()
	defer l.closing.RUnlock()
	return l.WAL.FirstIndex()
}

// LastIndex returns the last index in the log, 0 if it is empty.
func (l *walLog) LastIndex() (uint64, error) {
	l.closing.RLock()
	defer l.closing.RUnlock()
	return l.WAL.LastIndex()
}

// readAttempts is how often GetLog reads an entry whose segment is closed meanwhile.
const readAttempts = 4

// GetLog returns an entry. It checks the first index itself, since the engine still returns entries
// that were deleted from the start of a segment.
func (l *walLog) GetLog(index uint64, e *raft.Log) error {
	l.closing.RLock()
	defer l.closing.RUnlock()
	first, err := l.WAL.FirstIndex()
	if err != nil {
		return err
	}
	if index < first {
		return raft.ErrLogNotFound
	}
	// DeleteRange may close a segment under its reader. The index may even have a new entry by now.
	for range readAttempts {
		if err = l.WAL.GetLog(index, e); !errors.Is(err, os.ErrClosed) {
			break
		}
	}
	if err != nil && l.deleted(index) {
		return raft.ErrLogNotFound
	}
	return err
}

// deleted reports whether index is known to lie outside the log. l.closing is held.
func (l *walLog) deleted(index uint64) bool {
	first, errFirst := l.WAL.FirstIndex()
	last, errLast := l.WAL.LastIndex()
	return errFirst == nil && errLast == nil && (index < first || index > last)
}

// walDamage marks an error of opening the log as damage, unless it is the
// operating system's.
func walDamage(dir string, err error) error {
	if errors.Is(err, types.ErrCorrupt) {
		return at(dir, err)
	}
	return damageAt(dir, fmt.Errorf("open log: %w", err))
}

// entryFile names the segment that holds the entry an error is about.
func entryFile(dir string, state types.PersistentState, err error) string {
	if e, ok := errors.AsType[*entryError](err); ok {
		for _, s := range slices.Backward(state.Segments) {
			if s.BaseIndex <= e.index {
				return filepath.Join(dir, segment.FileName(s))
			}
		}
	}
	return dir
}

// walFS is the file system the log sees.
type walFS struct {
	*walfs.FS
	tail      *logTail
	spaceWait *spaceWait
	lastSync  *lastSync
	disposer  *disposer
	sealed    sealedFiles
	zeros     []byte // zeroAheadBytes zeros; nil with NoSync
}

// preallocate creates the file of a segment, unless it exists, and syncs it and its directory. An
// attempt that finds the disk full removes the partial file.
func (f *walFS) preallocate(dir, name string, size uint64) error {
	if _, err := os.Stat(filepath.Join(dir, name)); err == nil {
		return nil
	}
	return f.spaceWait.await(func() error {
		file, err := f.FS.Create(dir, name, size)
		if IsDiskFull(err) {
			return errors.Join(err, ifExists(os.Remove(filepath.Join(dir, name))))
		}
		if err != nil {
			return err
		}
		return errors.Join(file.Sync(), file.Close())
	})
}

// Create opens a new segment, whose file CommitState has already preallocated.
func (f *walFS) Create(dir, name string, _ uint64) (types.WritableFile, error) {
	return f.OpenWriter(dir, name)
}

// Delete deletes a segment that is no longer listed, nor open. One that a crash leaves behind is
// deleted by removeUnlisted.
func (f *walFS) Delete(dir, name string) error {
	return f.disposer.dispose(filepath.Join(dir, name))
}

func ifExists(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// OpenWriter opens a segment that is still written to.
func (f *walFS) OpenWriter(dir, name string) (types.WritableFile, error) {
	file, err := f.FS.OpenWriter(dir, name)
	if err != nil {
		return nil, err
	}
	wrapped, err := f.newSegmentFile(filepath.Join(dir, name), file)
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	if before := f.tail.file.Swap(wrapped); before != nil {
		before.handle.unpin() // CommitState has synced it
	}
	return wrapped, nil
}

// OpenReader opens a sealed segment.
func (f *walFS) OpenReader(dir, name string) (types.ReadableFile, error) {
	h := &segmentHandle{path: filepath.Join(dir, name), sealed: &f.sealed}
	if err := h.open(); err != nil {
		return nil, err
	}
	return h, nil
}

// walMeta keeps the log's list of segments in a small checksummed file, which is
// replaced as a whole. The stable store is elsewhere.
type walMeta struct {
	path      string
	tail      *logTail
	spaceWait *spaceWait
	allocate  func(dir, name string, size uint64) error
	failed    error // of CommitState, whose calls the engine serializes

	mu   sync.Mutex
	last types.PersistentState // what the file holds; guarded by mu
}

var _ types.MetaStore = (*walMeta)(nil)

const metaName = "segments.json"

var errNoStable = errors.New("the log keeps no stable values")

// createMeta makes the file of an empty log.
func createMeta(dir string) error {
	m := &walMeta{path: filepath.Join(dir, metaName), tail: &logTail{}}
	return m.CommitState(types.PersistentState{})
}

func openMeta(dir string, files *walFS) (*walMeta, error) {
	m := &walMeta{path: filepath.Join(dir, metaName), tail: files.tail, spaceWait: files.spaceWait,
		allocate: files.preallocate}
	b, err := os.ReadFile(m.path)
	if err != nil {
		return nil, err
	}
	body, err := unseal(b)
	if err == nil {
		err = json.Unmarshal(body, &m.last)
	}
	if err != nil {
		return nil, at(m.path, err)
	}
	_ = os.Remove(m.path + tempSuffix) // left by a crash; harmless if it stays
	return m, nil
}

func (m *walMeta) state() types.PersistentState {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.last
}

// Load returns the list.
func (m *walMeta) Load(string) (types.PersistentState, error) { return m.state(), nil }

// CommitState replaces the list of segments. It first syncs the segments that the list calls
// closed, and preallocates the last one. So a listed segment that is missing or too short always
// means damage.
//
// After a failure it never succeeds again. The engine only logs one in the background, where the
// guard does not see it, and the next call could list the unfinished file that it has left.
func (m *walMeta) CommitState(s types.PersistentState) error {
	if m.failed == nil {
		m.failed = m.commit(s)
	}
	return m.failed
}

func (m *walMeta) commit(s types.PersistentState) error {
	if err := m.tail.sync(); err != nil {
		return fmt.Errorf("sync segment: %w", err)
	}
	body, err := json.Marshal(s)
	if err != nil {
		return err
	}
	if n := len(s.Segments); n > 0 {
		tail := s.Segments[n-1]
		err := m.allocate(filepath.Dir(m.path), segment.FileName(tail), uint64(tail.SizeLimit))
		if err != nil {
			return fmt.Errorf("lay out segment: %w", err)
		}
	}
	if err := m.spaceWait.await(func() error {
		return replaceFile(m.path, seal(body), dataFileMode)
	}); err != nil {
		return fmt.Errorf("save list of segments: %w", err)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.last = s
	return nil
}

// GetStable is not used.
func (m *walMeta) GetStable([]byte) ([]byte, error) { return nil, errNoStable }

// SetStable is not used.
func (m *walMeta) SetStable(_, _ []byte) error { return errNoStable }

// Close has nothing to close.
func (m *walMeta) Close() error { return nil }

// hclogTo returns a logger for the log engine that writes to log.
func hclogTo(log *slog.Logger) hclog.Logger {
	l := hclog.NewInterceptLogger(&hclog.LoggerOptions{Level: hclog.Info, Output: io.Discard})
	l.RegisterSink(slogSink{log})
	return l
}

type slogSink struct{ log *slog.Logger }

// Accept passes a message on.
func (s slogSink) Accept(_ string, level hclog.Level, msg string, args ...any) {
	s.log.Log(context.Background(), slogLevel(level), msg, args...)
}

func slogLevel(level hclog.Level) slog.Level {
	switch {
	case level >= hclog.Error:
		return slog.LevelError
	case level == hclog.Warn:
		return slog.LevelWarn
	case level == hclog.Info:
		return slog.LevelInfo
	}
	return slog.LevelDebug
}
