package persistence

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// checkedLog adds checksums to the entries of a log engine. The engines do not check what they
// read: bolt has no checksums, and the WAL verifies only its last append. So each entry is encoded
// with a checksum and given to the engine as the Data of an outer entry.
type checkedLog struct {
	engineLog
	wrapper *wrapper
	sizes   *logSizes
}

// newCheckedLog wraps a log that frees disk space in units of piece bytes.
func newCheckedLog(l engineLog, piece int) checkedLog {
	return checkedLog{l, &wrapper{}, &logSizes{piece: uint64(piece)}}
}

// StoreLog stores one entry.
func (l checkedLog) StoreLog(e *raft.Log) error { return l.StoreLogs([]*raft.Log{e}) }

// StoreLogs stores entries.
func (l checkedLog) StoreLogs(entries []*raft.Log) error {
	return l.store(entries, l.engineLog.StoreLogs)
}

// store wraps entries, passes them to the given function, and records their sizes.
func (l checkedLog) store(entries []*raft.Log, store func([]*raft.Log) error) error {
	err := l.wrapper.wrap(entries, store)
	if err == nil {
		l.sizes.stored(entries...)
	}
	return err
}

// wrapper builds the outer entries that the engine stores.
type wrapper struct {
	salt uint64 // stored as the Term of each outer entry: see log_end.go

	mu  sync.Mutex
	buf []byte // guarded by mu; the encoded entries; reused, since engines copy them
}

// wrapperKeepBytes is how much memory a wrapper keeps between two calls.
const wrapperKeepBytes = 1 << 20

// wrap calls store with wrapped entries, which are valid until it returns.
func (w *wrapper) wrap(entries []*raft.Log, store func([]*raft.Log) error) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	out := make([]*raft.Log, len(entries))
	b := w.buf[:0]
	for i, e := range entries {
		start := len(b)
		b = appendEntry(b, e)
		out[i] = &raft.Log{Index: e.Index, Term: w.salt, Data: b[start:]}
	}
	w.buf = nil
	if cap(b) <= wrapperKeepBytes {
		w.buf = b
	}
	return store(out)
}

// GetLog returns an entry, or raft.ErrLogNotFound. The engines' decoders may
// panic on damage.
func (l checkedLog) GetLog(index uint64, e *raft.Log) (err error) {
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("%w: %v", errEntryDamaged, r)
		}
	}()
	var wrapped raft.Log
	if err := l.engineLog.GetLog(index, &wrapped); err != nil {
		return err
	}
	return decodeEntry(wrapped.Data, e)
}

// An entry's bytes:
//
//	checksum:4 index:8 term:8 type:1 appended:8 data:4+n extensions:4+n
//
// The checksum (CRC-32C) covers all that follows. Appended is in Unix nanoseconds, or noTime if it
// is not set.
const (
	entryHeadBytes  = 4 + 8 + 8 + 1 + 8
	entryFixedBytes = entryHeadBytes + 4 + 4
	noTime          = -1 << 63
)

var errEntryDamaged = errors.New("log entry is damaged")

// appendEntry appends an entry's bytes.
func appendEntry(b []byte, e *raft.Log) []byte {
	start := len(b)
	b = append(slices.Grow(b, entryFixedBytes+len(e.Data)+len(e.Extensions)), 0, 0, 0, 0)
	b = binary.LittleEndian.AppendUint64(b, e.Index)
	b = binary.LittleEndian.AppendUint64(b, e.Term)
	b = append(b, byte(e.Type))
	appended := int64(noTime)
	if !e.AppendedAt.IsZero() {
		appended = e.AppendedAt.UnixNano()
	}
	b = binary.LittleEndian.AppendUint64(b, uint64(appended))
	for _, part := range [][]byte{e.Data, e.Extensions} {
		b = binary.LittleEndian.AppendUint32(b, uint32(len(part)))
		b = append(b, part...)
	}
	binary.LittleEndian.PutUint32(b[start:], checksum(b[start+4:]))
	return b
}

func decodeEntry(b []byte, e *raft.Log) error {
	if len(b) < entryFixedBytes || binary.LittleEndian.Uint32(b) != checksum(b[4:]) {
		return errEntryDamaged
	}
	e.Index = binary.LittleEndian.Uint64(b[4:])
	e.Term = binary.LittleEndian.Uint64(b[12:])
	e.Type = raft.LogType(b[20])
	e.AppendedAt = time.Time{}
	if appended := int64(binary.LittleEndian.Uint64(b[21:])); appended != noTime {
		e.AppendedAt = time.Unix(0, appended)
	}
	rest := b[entryHeadBytes:]
	var ok bool
	if e.Data, rest, ok = cutPart(rest); !ok {
		return errEntryDamaged
	}
	if e.Extensions, rest, ok = cutPart(rest); !ok || len(rest) != 0 {
		return errEntryDamaged
	}
	return nil
}

// cutPart returns a copy of the length-prefixed field at the start of b, and the bytes after it.
func cutPart(b []byte) (part, rest []byte, ok bool) {
	if len(b) < 4 {
		return nil, nil, false
	}
	n := uint64(binary.LittleEndian.Uint32(b))
	b = b[4:]
	if n > uint64(len(b)) {
		return nil, nil, false
	}
	if n == 0 {
		return nil, b, true
	}
	return append([]byte(nil), b[:n]...), b[n:], true
}

// checksum is CRC-32C, for which the processor has an instruction.
func checksum(b []byte) uint32 { return updateChecksum(0, b) }

func updateChecksum(sum uint32, b []byte) uint32 {
	return crc32.Update(sum, crc32.MakeTable(crc32.Castagnoli), b)
}

// readWhole verifies every entry of a log that was just opened, and closes the log if that fails.
// file maps an error to the path of the damaged file.
func readWhole(l checkedLog, file func(error) string) (engineLog, error) {
	if err := l.verify(); err != nil {
		return nil, errors.Join(damageAt(file(err), err), l.Close())
	}
	return l, nil
}

// verify reads every entry once.
func (l checkedLog) verify() error {
	first, last, err := logRange(l)
	if err != nil || last == 0 {
		return err
	}
	for i := first; i <= last; i++ {
		var e raft.Log
		if err := l.GetLog(i, &e); err != nil {
			return &entryError{i, err}
		}
		if e.Index != i {
			return &entryError{i, fmt.Errorf("%w: it says index %d", errEntryDamaged, e.Index)}
		}
		l.sizes.stored(&e)
	}
	return nil
}

// entryError is an error about one entry.
type entryError struct {
	index uint64
	err   error
}

func (e *entryError) Error() string { return fmt.Sprintf("entry %d: %v", e.index, e.err) }

func (e *entryError) Unwrap() error { return e.err }

// guard refuses all writes to a group's storage after one has failed: a disk, or the page cache,
// that has dropped a write may report success at the next try.
type guard struct {
	onFailure func(error)

	mu      sync.Mutex     // guards what follows
	err     error          // the first failure
	closing bool           // new writes are refused, and onFailure is not called
	writes  sync.WaitGroup // writes in progress
}

// write runs one write, unless one has failed before.
func (g *guard) write(what string, f func() error) error {
	if err := g.begin(); err != nil {
		return fmt.Errorf("%s: %w", what, err)
	}
	defer g.writes.Done()
	err := f()
	if err == nil {
		return nil
	}
	err = fmt.Errorf("%s: %w", what, err)
	if !errors.Is(err, ErrClosed) { // the store was closed during the write: no disk failure
		g.fail(err)
	}
	return err
}

// begin registers a write, or returns an error if the store has failed or is closing.
func (g *guard) begin() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	switch {
	case g.err != nil:
		return fmt.Errorf("%w: %w", ErrFailed, g.err)
	case g.closing:
		return ErrClosed
	}
	g.writes.Add(1)
	return nil
}

// close refuses new writes and waits for those in progress. There may be some, since a group whose
// disk is slow or full is closed without waiting for Raft. Writes that wait for disk space, or for
// a new segment that needs space, fail now; onFailure is not called for them.
func (g *guard) close(space *spaceWait) {
	g.mu.Lock()
	g.closing = true
	g.mu.Unlock()
	_ = space.Close()
	g.writes.Wait()
}

func (g *guard) failed() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.err
}

func (g *guard) fail(err error) {
	g.mu.Lock()
	tell := g.err == nil && !g.closing
	if g.err == nil {
		g.err = err
	}
	g.mu.Unlock()
	if tell && g.onFailure != nil {
		g.onFailure(err)
	}
}

// guardedLog is a log store whose writes go through a guard. It refuses gaps between indexes with
// every engine, as the WAL does, so that Raft treats all engines alike.
type guardedLog struct {
	raft.LogStore
	guard   *guard
	syncLog func() error // syncs a NoSync log; nil if every append is synced
	// syncs reports whether syncLog must be called after storing these entries.
	syncs func(entries []*raft.Log) bool
}

var (
	_ raft.LogStore          = (*guardedLog)(nil)
	_ raft.MonotonicLogStore = (*guardedLog)(nil)
	_ raft.StableStore       = (*guardedStable)(nil)
)

// IsMonotonic tells Raft to empty the log when it installs a snapshot, rather
// than to leave a gap in it.
func (l *guardedLog) IsMonotonic() bool { return true }

// StoreLog stores one entry.
func (l *guardedLog) StoreLog(e *raft.Log) error { return l.StoreLogs([]*raft.Log{e}) }

// StoreLogs stores entries that follow the last one stored.
func (l *guardedLog) StoreLogs(entries []*raft.Log) error {
	return l.store(entries, func() error { return l.LogStore.StoreLogs(entries) })
}

// store runs a write of entries that follow the last one stored.
func (l *guardedLog) store(entries []*raft.Log, write func() error) error {
	if len(entries) == 0 {
		return nil
	}
	last, err := l.LastIndex()
	if err != nil {
		return fmt.Errorf("store log: %w", err)
	}
	if err := checkEntries(entries, last); err != nil {
		return fmt.Errorf("store log: %w", err)
	}
	err = l.guard.write("store log", write)
	if err == nil && l.syncLog != nil && l.syncs(entries) {
		err = l.syncLog()
	}
	return err
}

// mustSync reports whether any of the entries must be synced even with NoSync. Configuration
// entries must: the first one creates the group, and a member that loses one does not know whose
// votes count. appendfsync everysec may lose writes, but not the group. SyncEntry can name more.
func (o *GroupOptions) mustSync(entries []*raft.Log) bool {
	return slices.ContainsFunc(entries, func(e *raft.Log) bool {
		return e.Type == raft.LogConfiguration ||
			e.Type == raft.LogCommand && o.SyncEntry != nil && o.SyncEntry(e.Data)
	})
}

// DeleteRange deletes a prefix or a suffix of the log.
func (l *guardedLog) DeleteRange(from, to uint64) error {
	return l.guard.write("truncate log", func() error { return l.LogStore.DeleteRange(from, to) })
}

// checkEntries checks that entries follow last (0: the log is empty) and are not
// too large.
func checkEntries(entries []*raft.Log, last uint64) error {
	for _, e := range entries {
		if last != 0 && e.Index != last+1 {
			return fmt.Errorf("%w: index %d after %d", ErrGap, e.Index, last)
		}
		if size := len(e.Data) + len(e.Extensions); size > MaxEntryBytes {
			return fmt.Errorf("%w: %d bytes at index %d, limit %d",
				ErrEntryTooLarge, size, e.Index, MaxEntryBytes)
		}
		last = e.Index
	}
	return nil
}

// guardedStable is a stable store behind a guard.
type guardedStable struct {
	raft.StableStore
	guard *guard
}

// Set stores a value.
func (s *guardedStable) Set(key, value []byte) error {
	return s.guard.write("store "+string(key), func() error {
		return s.StableStore.Set(key, value)
	})
}

// SetUint64 stores a number.
func (s *guardedStable) SetUint64(key []byte, n uint64) error {
	return s.guard.write("store "+string(key), func() error {
		return s.StableStore.SetUint64(key, n)
	})
}
