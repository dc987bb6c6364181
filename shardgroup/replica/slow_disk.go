package replica

import (
	"slices"
	"sync"
	"time"
)

// How a member knows that its disk is slow. Nobody else may notice: a group commits at the pace of
// its faster voters, and needs the slow one only after a failure.
//
// One slow write says little, so the disk counts as slow when several in a row are. The next fast
// one ends that. So does a long time without writes, in which the disk cannot show that it is well.

const (
	// A write is slow if it takes over 1/slowPart of the node time-out. Below minSlowWrite none is:
	// no election is shorter than ElectionFloor, whatever the time-out.
	slowPart     = 5
	minSlowWrite = 200 * time.Millisecond
	// slowInARow is how many writes have to be slow.
	slowInARow = 3
	// slowMemory is how long after the last of them they count.
	slowMemory = 30 * time.Second
)

// latestWrites has the durations of the latest appends to a log. The zero value is ready.
type latestWrites struct {
	mu    sync.Mutex // guards all below
	took  [slowInARow]time.Duration
	next  int // the place of the oldest one
	ended time.Time
}

func (w *latestWrites) add(ended time.Time, took time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.took[w.next], w.next, w.ended = took, (w.next+1)%slowInARow, ended
}

// slow returns the shortest of the durations if all are slow and still count, and else 0.
func (w *latestWrites) slow(now time.Time, nodeTimeout time.Duration) time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	least := slices.Min(w.took[:])
	if least <= max(nodeTimeout/slowPart, minSlowWrite) || now.Sub(w.ended) > slowMemory {
		return 0
	}
	return least
}

// SlowWrites returns how long each of the latest writes to this member's log has taken at least, if
// its disk is slow, and else 0.
func (r *Replica) SlowWrites() time.Duration {
	return r.flusher.latest.slow(time.Now(), r.options.NodeTimeout)
}
