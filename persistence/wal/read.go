package wal

import (
	"bytes"
	"errors"
	"os"
	"slices"

	"github.com/hashicorp/raft"
	"github.com/hashicorp/raft-wal/types"
	"github.com/redoubtdb/redoubt/persistence/internal/disk"
	"github.com/redoubtdb/redoubt/persistence/internal/raftstore"
)

// A log grows with the data, but a node has a fixed reserve of file descriptors. So only the tail
// and a few sealed segments are open. Any other is opened when it is read, in place of the one that
// has been open longest. A read holds walLog.mu, so no file is closed under it.

// maxOpenSealed is how many sealed segments of a log are open: enough for a few lagging followers,
// each of which reads one segment after the other.
const maxOpenSealed = 4

// sealedSegment is a sealed segment that is open.
type sealedSegment struct {
	types.SegmentReader
	info types.SegmentInfo
}

// errNotOpen is returned by read for an entry whose segment has to be opened first.
var errNotOpen = errors.New("the segment is not open")

// FirstIndex returns the first index in the log, 0 if it is empty.
func (l *walLog) FirstIndex() (uint64, error) {
	r, err := l.indexes()
	return r.first, err
}

// LastIndex returns the last index in the log, 0 if it is empty.
func (l *walLog) LastIndex() (uint64, error) {
	r, err := l.indexes()
	return r.last, err
}

func (l *walLog) indexes() (indexRange, error) {
	if r := l.bounds.Load(); r != nil {
		return *r, nil
	}
	return indexRange{}, disk.ErrClosed
}

// GetLog returns an entry, or raft.ErrLogNotFound.
func (l *walLog) GetLog(index uint64, e *raft.Log) error {
	record, err := l.read(index, false)
	if errors.Is(err, errNotOpen) {
		record, err = l.read(index, true)
	}
	if err != nil {
		return err
	}
	if err := decodeRecord(record, e); err != nil {
		return err
	}
	return raftstore.DecodeEntry(e.Data, e)
}

// read returns the record of an entry. If it may open the segment, it keeps other readers out.
func (l *walLog) read(index uint64, mayOpen bool) ([]byte, error) {
	lock := l.mu.RLocker()
	if mayOpen {
		lock = &l.mu
	}
	lock.Lock()
	defer lock.Unlock()
	r, err := l.indexes()
	if err != nil {
		return nil, err
	}
	if r.last == 0 || index < r.first || index > r.last {
		return nil, raft.ErrLogNotFound
	}
	info := l.list.Segments[l.position(index)]
	if info.ID == l.tailInfo().ID {
		return l.writer.read(index)
	}
	for _, s := range l.sealed {
		if s.info.ID == info.ID {
			return readSealed(s, index)
		}
	}
	if !mayOpen {
		return nil, errNotOpen
	}
	reader, err := l.openSealed(info)
	if err != nil {
		return nil, err
	}
	return readSealed(reader, index)
}

// readSealed returns a record in memory of its own. raft-wal reads a short one into a buffer
// that it uses again, so that is copied.
func readSealed(s types.SegmentReader, index uint64) ([]byte, error) {
	record, err := s.GetLog(index)
	if err != nil {
		return nil, err
	}
	defer record.Close()
	if record.CloseFn != nil {
		return bytes.Clone(record.Bs), nil
	}
	return record.Bs, nil
}

// openSealed opens a sealed segment. The caller holds l.mu.
func (l *walLog) openSealed(info types.SegmentInfo) (types.SegmentReader, error) {
	if len(l.sealed) == maxOpenSealed {
		oldest := l.sealed[0].info.ID
		l.closeSealed(func(s types.SegmentInfo) bool { return s.ID == oldest })
	}
	file, err := os.Open(l.path(info))
	if err != nil {
		return nil, err
	}
	reader, err := filerOf(file).Open(info)
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	l.sealed = append(l.sealed, sealedSegment{reader, info})
	return reader, nil
}

// closeSealed closes the open sealed segments that match. The caller holds l.mu.
func (l *walLog) closeSealed(match func(types.SegmentInfo) bool) {
	l.sealed = slices.DeleteFunc(l.sealed, func(s sealedSegment) bool {
		if !match(s.info) {
			return false
		}
		_ = s.Close() // it was only read
		return true
	})
}
