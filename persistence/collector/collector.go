// Package collector lets long jobs, such as snapshots and migrations, wait while the runtime
// collects garbage. A collection takes a part of every processor, and all of those that are idle.
// Whoever allocates much meanwhile makes everybody help with it, the goroutines of clients too.
package collector

import (
	"context"
	"runtime/metrics"
	"sync"
	"time"
)

const (
	poll     = 2 * time.Millisecond
	patience = time.Second // longest wait for the end of one collection
)

// Watch watches the garbage collector. Any goroutine may use it.
type Watch struct {
	mu    sync.Mutex // guards what follows
	read  func() counts
	ended counts    // when the last collection was seen to have ended
	until time.Time // nobody waits before
}

// counts are how many collections have ended, and how often they have stopped the world: as each
// begins, and again as it ends.
type counts struct{ cycles, stops uint64 }

// NewWatch begins to watch. A collection that is under way already is not noticed.
func NewWatch() *Watch {
	// The samples are used again: a new histogram for each look is much garbage.
	s := []metrics.Sample{
		{Name: "/gc/cycles/total:gc-cycles"}, {Name: "/sched/pauses/total/gc:seconds"},
	}
	return &Watch{read: func() counts { return readCounts(s) }, ended: readCounts(s)}
}

func readCounts(s []metrics.Sample) counts {
	metrics.Read(s)
	c := counts{cycles: s[0].Value.Uint64()}
	for _, n := range s[1].Value.Float64Histogram().Counts {
		c.stops += n
	}
	return c
}

// Await waits for the end of the collection that is under way, if there is one. After a wait it
// returns at once for as long as that took, so that a job ends even if collections never do.
func (w *Watch) Await(ctx context.Context) {
	began := time.Now()
	if !w.running() || !w.mayWait(began) {
		return
	}
	for time.Since(began) < patience && ctx.Err() == nil && w.running() {
		time.Sleep(poll)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.until = time.Now().Add(time.Since(began))
	if time.Since(began) >= patience {
		// It takes too long. Or there is none, since the counts were read between the end of the
		// last one and its last stop of the world.
		w.ended = w.read()
	}
}

func (w *Watch) mayWait(now time.Time) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return !now.Before(w.until)
}

// running reports whether a collection is under way.
func (w *Watch) running() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := w.read()
	if now.cycles != w.ended.cycles {
		w.ended = now
	}
	return now.stops > w.ended.stops
}
