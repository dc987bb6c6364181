// Package collector lets long jobs, such as snapshots and migrations, wait while the runtime
// collects garbage. A collection takes a part of every processor, and all idle processors. A job
// that allocates heavily meanwhile forces other goroutines to assist the collector, including those
// that serve clients.
package collector

import (
	"context"
	"sync"
	"time"
)

const (
	poll    = 2 * time.Millisecond
	maxWait = time.Second // longest wait for the end of one collection
)

// Watch watches the garbage collector. Any goroutine may use it.
type Watch struct {
	mu    sync.Mutex // guards what follows
	read  func() counts
	ended counts    // the counts when the last collection was seen to have ended
	until time.Time // Await does not wait before this time
}

// counts holds the numbers of finished collections and of their stop-the-world pauses. A collection
// has one pause at its start and one at its end.
type counts struct{ cycles, stops uint64 }

// NewWatch begins to watch. A collection that is under way already is not noticed.
func NewWatch() *Watch {
	read := newCounter()
	return &Watch{read: read, ended: read()}
}

// Await waits for the end of the collection that is under way, if there is one. After a wait of
// duration d it does not wait again for d, so that a job finishes even if the collector runs
// constantly.
func (w *Watch) Await(ctx context.Context) {
	began := time.Now()
	if !w.running() || !w.mayWait(began) {
		return
	}
	for time.Since(began) < maxWait && ctx.Err() == nil && w.running() {
		time.Sleep(poll)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.until = time.Now().Add(time.Since(began))
	if time.Since(began) >= maxWait {
		// Treat the collection as ended. Either it is taking too long, or none is running: w.ended
		// may have been read after a cycle was counted but before its last pause was.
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
