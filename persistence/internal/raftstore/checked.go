package raftstore

import (
	"errors"
	"fmt"
	"io"
	"sync"

	"github.com/hashicorp/raft"
	"github.com/redoubtdb/redoubt/persistence/internal/disk"
)

// CheckedLog is a log whose entries have checksums (entry.go), and which knows their sizes. The
// libraries do not check what they read: bolt has no checksums, and raft-wal verifies only its last
// append.
type CheckedLog struct {
	Engine
	wrapper *wrapper // nil if the engine encodes the entries itself
	sizes   *logSizes
}

// NewCheckedLog wraps an engine that knows no checksums. It is given each encoded entry as the Data
// of an outer entry.
func NewCheckedLog(l Engine) CheckedLog { return CheckedLog{l, &wrapper{}, &logSizes{}} }

// NewSelfCheckedLog wraps an engine that encodes the entries itself, and frees disk space in units
// of piece bytes.
func NewSelfCheckedLog(l Engine, piece int) CheckedLog {
	return CheckedLog{l, nil, &logSizes{piece: uint64(piece)}}
}

// StoreLog stores one entry.
func (l CheckedLog) StoreLog(e *raft.Log) error { return l.StoreLogs([]*raft.Log{e}) }

// StoreLogs stores entries.
func (l CheckedLog) StoreLogs(entries []*raft.Log) error {
	return l.store(entries, l.Engine.StoreLogs)
}

// store wraps entries, passes them to the given function, and records their sizes.
func (l CheckedLog) store(entries []*raft.Log, store func([]*raft.Log) error) error {
	err := l.wrapper.wrap(entries, store)
	if err == nil {
		l.sizes.stored(entries...)
	}
	return err
}

// wrapper builds the outer entries that the engine stores.
type wrapper struct {
	mu  sync.Mutex
	buf []byte // guarded by mu; the encoded entries; reused, since engines copy them
}

// wrapperKeepBytes is how much memory a wrapper keeps between two calls.
const wrapperKeepBytes = 1 << 20

// wrap calls store with wrapped entries, which are valid until it returns.
func (w *wrapper) wrap(entries []*raft.Log, store func([]*raft.Log) error) error {
	if w == nil {
		return store(entries)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	out := make([]*raft.Log, len(entries))
	b := w.buf[:0]
	for i, e := range entries {
		start := len(b)
		b = AppendEntry(b, e)
		out[i] = &raft.Log{Index: e.Index, Data: b[start:]}
	}
	w.buf = nil
	if cap(b) <= wrapperKeepBytes {
		w.buf = b
	}
	return store(out)
}

// GetLog returns an entry, or raft.ErrLogNotFound. The engines' decoders may
// panic on damage.
func (l CheckedLog) GetLog(index uint64, e *raft.Log) (err error) {
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("%w: %v", ErrEntryDamaged, r)
		}
	}()
	if l.wrapper == nil {
		return l.Engine.GetLog(index, e)
	}
	var wrapped raft.Log
	if err := l.Engine.GetLog(index, &wrapped); err != nil {
		return err
	}
	return DecodeEntry(wrapped.Data, e)
}

// ReadWhole verifies every entry of a log that was just opened, and closes the log if that fails.
// file maps an error to the path of the damaged file.
func ReadWhole(l CheckedLog, file func(error) string) (Engine, error) {
	if err := l.verify(); err != nil {
		return nil, errors.Join(disk.DamageAt(file(err), err), l.Close())
	}
	return l, nil
}

// verify reads every entry once.
func (l CheckedLog) verify() error {
	first, last, err := LogRange(l)
	if err != nil || last == 0 {
		return err
	}
	for i := first; i <= last; i++ {
		var e raft.Log
		if err := l.GetLog(i, &e); err != nil {
			return &EntryError{i, err}
		}
		if e.Index != i {
			return &EntryError{i, fmt.Errorf("%w: it says index %d", ErrEntryDamaged, e.Index)}
		}
		l.sizes.stored(&e)
	}
	return nil
}

// Engine is what a log engine opens.
type Engine interface {
	raft.LogStore
	io.Closer
}

// LogRange returns the first and last index of a log. Both are 0 if it is empty.
func LogRange(log raft.LogStore) (first, last uint64, err error) {
	if first, err = log.FirstIndex(); err != nil {
		return 0, 0, err
	}
	last, err = log.LastIndex()
	return first, last, err
}

// TornName is the flag in a group's directory behind GroupStore.Torn.
const TornName = "torn"
