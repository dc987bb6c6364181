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

// checkedLog is a log engine whose entries have checksums. The engines do not
// check what they read (bolt has no checksums, the WAL looks at those of its last
// append alone), so they are handed an entry as the data of another.
type checkedLog struct {
	engineLog
	wrapper *wrapper
	sizes   *logSizes
}

// newCheckedLog wraps a log that gives space back in pieces of so many bytes.
func newCheckedLog(l engineLog, piece int) checkedLog {
	return checkedLog{l, &wrapper{}, &logSizes{piece: uint64(piece)}}
}

// StoreLog stores one entry.
func (l checkedLog) StoreLog(e *raft.Log) error { return l.StoreLogs([]*raft.Log{e}) }

// StoreLogs stores entries.
func (l checkedLog) StoreLogs(entries []*raft.Log) error {
	return l.store(entries, l.engineLog.StoreLogs)
}

// store has wrapped entries stored, and counts them.
func (l checkedLog) store(entries []*raft.Log, store func([]*raft.Log) error) error {
	err := l.wrapper.wrap(entries, store)
	if err == nil {
		l.sizes.stored(entries...)
	}
	return err
}

// wrapper makes of entries those that the engine is handed.
type wrapper struct {
	salt uint64 // stands in each of them: see log_end.go

	mu  sync.Mutex
	buf []byte // guarded by mu; their data, which engines copy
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
// The checksum (CRC-32C) covers all that follows. Appended is in Unix
// nanoseconds, the smallest number for none.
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

// cutPart copies a part off b.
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

// readWhole reads a log that was just opened, and closes it where that fails. It asks which file
// an error is about.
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
	closing bool           // no write begins any more, and onFailure is not told
	writes  sync.WaitGroup // that are under way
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
	if !errors.Is(err, ErrClosed) { // its owner has closed it, while a slow disk was writing
		g.fail(err)
	}
	return err
}

// begin counts a write, or says why there must be none.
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

// close ends all writes, and waits for those that are under way: a group whose disk is slow or full
// is closed without waiting for Raft. Those that wait for space, or behind a segment that does,
// fail now, which says nothing about the disk.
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

// guardedLog is a log store behind a guard. It insists on entries without gaps,
// as the WAL does, whatever the engine, so that Raft treats all alike.
type guardedLog struct {
	raft.LogStore
	guard *guard
	flush func() error // makes all entries durable, in a log that is not synced; nil: it is
	// syncs reports whether entries call for that.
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
	if err == nil && l.flush != nil && l.syncs(entries) {
		err = l.guard.write("sync log", l.flush)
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
