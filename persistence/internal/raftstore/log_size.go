package raftstore

import (
	"sync"

	"github.com/hashicorp/raft"
)

// SizedLog is a log that knows the size of its entries. Both answers may be some 100 KiB too large.
type SizedLog interface {
	raft.LogStore
	// Bytes returns the total size of the entries.
	Bytes() uint64
	// Last returns how many of the newest entries fit in bytes. If the log frees space in larger
	// units (segments), the size of one unit is used instead.
	Last(bytes uint64) (entries uint64)
}

var (
	_ SizedLog = (*GuardedLog)(nil)
	_ SizedLog = CheckedLog{}
)

// Bytes implements SizedLog. It returns 0 if the inner log does not know its size.
func (l *GuardedLog) Bytes() uint64 {
	if s, ok := l.LogStore.(SizedLog); ok {
		return s.Bytes()
	}
	return 0
}

// Last implements SizedLog. It returns 0 if the inner log does not know its size.
func (l *GuardedLog) Last(bytes uint64) uint64 {
	if s, ok := l.LogStore.(SizedLog); ok {
		return s.Last(bytes)
	}
	return 0
}

// SizeStep is the resolution of logSizes: small entries share a mark until they reach this size.
const SizeStep = 64 << 10

// logSizes maps a log's indexes to approximate byte offsets: it has a mark for each large entry,
// and one for each SizeStep of small ones.
type logSizes struct {
	piece uint64 // the unit in which the log frees space, in bytes

	mu    sync.Mutex // guards what follows
	marks []sizeMark // in order; the first is at or before the log's first entry
	end   uint64     // offset of the log's end, on the same scale as sizeMark.before
	next  uint64     // index after the last entry
}

// sizeMark is an entry's index and its byte offset from where the log began when it was opened.
type sizeMark struct{ index, before uint64 }

// EntrySize returns the encoded size of an entry.
func EntrySize(e *raft.Log) uint64 {
	return uint64(entryFixedBytes + len(e.Data) + len(e.Extensions))
}

// stored records that entries were appended.
func (s *logSizes) stored(entries ...*raft.Log) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, e := range entries {
		size, n := EntrySize(e), len(s.marks)
		if n == 0 || size >= SizeStep || s.end-s.marks[n-1].before >= SizeStep {
			s.marks = append(s.marks, sizeMark{e.Index, s.end})
		}
		s.end += size
		s.next = e.Index + 1
	}
}

// deleted records that a prefix or a suffix of the log was deleted.
func (s *logSizes) deleted(from, to uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if to+1 < s.next {
		gone := 0
		for gone+1 < len(s.marks) && s.marks[gone+1].index <= to+1 {
			gone++
		}
		s.marks = append(s.marks[:0], s.marks[gone:]...)
		if len(s.marks) > 0 {
			s.marks[0].index = max(s.marks[0].index, to+1)
		}
		return
	}
	s.next = min(s.next, from)
	for n := len(s.marks); n > 0 && s.marks[n-1].index >= from; n-- {
		s.end = s.marks[n-1].before
		s.marks = s.marks[:n-1]
	}
}

func (s *logSizes) bytes() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.marks) == 0 {
		return 0
	}
	return s.end - s.marks[0].before
}

// last returns how many of the newest entries fit in max(bytes, s.piece).
func (s *logSizes) last(bytes uint64) uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	bytes = max(bytes, s.piece)
	first := s.next
	for i := len(s.marks) - 1; i >= 0 && s.end-s.marks[i].before <= bytes; i-- {
		first = s.marks[i].index
	}
	return s.next - first
}

// Bytes implements SizedLog.
func (l CheckedLog) Bytes() uint64 { return l.sizes.bytes() }

// Last implements SizedLog.
func (l CheckedLog) Last(bytes uint64) uint64 { return l.sizes.last(bytes) }

// DeleteRange deletes a prefix or a suffix of the log.
func (l CheckedLog) DeleteRange(from, to uint64) error {
	err := l.Engine.DeleteRange(from, to)
	if err == nil {
		l.sizes.deleted(from, to)
	}
	return err
}
