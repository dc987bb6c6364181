package replica

import (
	"sync"
	"weak"

	"github.com/hashicorp/raft"
)

// The latest entries stay in memory. A leader reads them to send them, and a follower to apply
// them, a moment after they were stored. The library also reads a whole entry when it needs only
// its term: the one before those that it sends, and on an idle leader the last one, repeatedly.
//
// So the last entry stays whatever its size. One that has to go for its size is still found until
// the garbage collector takes it, which costs no memory, and is nearly always long enough.

// What the latest entries may take in memory, unless the last one alone takes more.
const (
	recentCount = 128
	recentBytes = 8 << 20
)

// recentEntries is a log whose latest entries are in memory. The library's LogCache limits only the
// number of entries: 128 of the largest take 8 GB.
type recentEntries struct {
	raft.LogStore
	exposed hazards

	mu          sync.RWMutex // guards what follows
	entries     [recentCount]*raft.Log
	first, next uint64 // the indexes in [first, next) are cached
	bytes       int    // of their data
	dropped     [recentCount]weak.Pointer[raft.Log]
}

var (
	_ raft.LogStore          = (*recentEntries)(nil)
	_ raft.MonotonicLogStore = (*recentEntries)(nil)
)

// IsMonotonic is the inner log's.
func (r *recentEntries) IsMonotonic() bool {
	m, ok := r.LogStore.(raft.MonotonicLogStore)
	return ok && m.IsMonotonic()
}

// GetLog reads an entry.
func (r *recentEntries) GetLog(index uint64, e *raft.Log) error {
	if found := r.find(index); found != nil {
		*e = *found
		return nil
	}
	return r.LogStore.GetLog(index, e)
}

// find returns an entry that is in memory, or nil.
func (r *recentEntries) find(index uint64) *raft.Log {
	r.mu.RLock()
	defer r.mu.RUnlock()
	e := r.entries[index%recentCount]
	if index < r.first {
		e = r.dropped[index%recentCount].Value()
	}
	if e == nil || e.Index != index || r.exposed.has(hazardRereads) && len(e.Data) > recentBytes {
		return nil
	}
	return e
}

// StoreLog stores one entry.
func (r *recentEntries) StoreLog(e *raft.Log) error { return r.StoreLogs([]*raft.Log{e}) }

// StoreLogs stores entries, and remembers them.
func (r *recentEntries) StoreLogs(entries []*raft.Log) error {
	if err := r.LogStore.StoreLogs(entries); err != nil {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, e := range entries {
		r.remember(e)
	}
	return nil
}

// remember caches the last entry of the log. r.mu is held.
func (r *recentEntries) remember(e *raft.Log) {
	if e.Index != r.next {
		r.forget(r.next)
		clear(r.dropped[:])
		r.first, r.next = e.Index, e.Index
	}
	r.forget(r.next + 1 - min(r.next+1, recentCount))
	r.entries[e.Index%recentCount] = e
	r.bytes += len(e.Data)
	r.next++
	for r.bytes > recentBytes && r.first < e.Index {
		r.dropped[r.first%recentCount] = weak.Make(r.entries[r.first%recentCount])
		r.forget(r.first + 1)
	}
}

// forget drops the cached entries below an index. r.mu is held.
func (r *recentEntries) forget(before uint64) {
	for ; r.first < before; r.first++ {
		e := &r.entries[r.first%recentCount]
		r.bytes -= len((*e).Data)
		*e = nil
	}
}

// DeleteRange deletes entries. Only those after a deleted prefix stay in memory.
func (r *recentEntries) DeleteRange(from, to uint64) error {
	r.mu.Lock()
	if from == wholePrefix && to < r.next {
		r.forget(to + 1)
	} else {
		r.forget(r.next)
	}
	clear(r.dropped[:])
	r.mu.Unlock()
	return r.LogStore.DeleteRange(from, to)
}
