package replica

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// The library reads committed entries faster than they are applied, and queues up to 128 batches of
// them. After a restart that can be the whole log, for which a process with a memory limit has no
// room. So after each Options.ReadAheadBytes the reader waits until the entries before those are
// applied. That blocks the library's main loop, as its own full queue does.
//
// The library passes entries on only in whole batches, so the awaited one may still be in the
// reader's hands. Therefore the wait also ends when the state machine has nothing to do. And it
// lasts an election time at most, so nothing can wait for ever.

// readAheadPoll is how often the reader looks at the state machine while it waits.
const readAheadPoll = time.Millisecond

// readAhead counts what the library has read for the state machine.
type readAhead struct {
	mu    sync.Mutex // guards what follows
	after uint64     // the index of an entry
	bytes uint64     // of the entries that were read after it
}

// add counts an entry. It reports whether more than limit is counted, and after which index.
func (a *readAhead) add(e *raft.Log, limit uint64) (after uint64, full bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.bytes += uint64(len(e.Data))
	return a.after, a.bytes > limit
}

// restart begins a new count after an index.
func (a *readAhead) restart(after uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.after, a.bytes = after, 0
}

// paceReading is called with each entry that the library has read.
func (r *Replica) paceReading(e *raft.Log) {
	limit := r.options.ReadAheadBytes
	if limit == 0 || !r.started.Load() ||
		e.Index <= r.raft.AppliedIndex() || e.Index > r.raft.CommitIndex() {
		return
	}
	if after, full := r.readAhead.add(e, limit); full && r.awaitMachine(after) {
		r.readAhead.restart(e.Index)
	}
}

// awaitMachine reports whether the state machine has applied an entry or run out of work in time.
func (r *Replica) awaitMachine(index uint64) bool {
	m, deadline := r.machine, time.Now().Add(r.options.election())
	for before := m.applied.Load(); before < index; before = m.applied.Load() {
		if r.ctx.Err() != nil || time.Now().After(deadline) {
			return false
		}
		if time.Sleep(readAheadPoll); !m.busy.Load() && m.applied.Load() == before {
			break
		}
	}
	return true
}
