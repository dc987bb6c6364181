package persistence

import (
	"context"
	"io"
	"runtime"
	"time"

	"github.com/hashicorp/raft"
	"github.com/redoubtdb/redoubt/persistence/collector"
)

// YieldingSink is a sink that can write in short turns, so that a snapshot does not delay requests.
type YieldingSink interface {
	raft.SnapshotSink
	// Yield is called before the first Write of a background snapshot. From then on the sink pauses
	// after each turn of writing or of the final check, at least as long as the turn took.
	Yield()
}

var _ YieldingSink = (*snapshotSink)(nil)

// Yield implements YieldingSink.
func (k *snapshotSink) Yield() {
	k.turns = &turns{
		pauseFactor: pauseFactorOn(runtime.NumCPU()), awaitGC: collector.NewWatch().Await,
		hurries: collector.NewGrowth().IsCostly,
	}
}

// minPause is the shortest pause: the runtime's timers are not finer.
const minPause = time.Millisecond

// pauseFactorOn returns the ratio of pause to work for a machine's number of processors. A snapshot
// uses at most half a processor, or a quarter on small machines, where it often shares a processor
// with the threads that serve clients. A container's CPU quota is not considered.
func pauseFactorOn(processors int) int {
	if processors < 4 {
		return 3
	}
	return 1
}

// turns splits a long job into short turns with pauses between them. On a machine without a free
// processor, a job that runs for seconds delays a request by a time slice at each of the request's
// dozen steps; short turns delay it little. The job also waits during garbage collection. A nil
// *turns never pauses.
//
// A snapshot keeps the old values of the keys that change before it has written them. So it does
// not pause while that takes memory which the node lacks.
type turns struct {
	pauseFactor int                   // the ratio of a pause to the turn before it
	since       time.Time             // start of the current turn; zero between turns
	awaitGC     func(context.Context) // waits while garbage is collected
	hurries     func() bool           // reports whether pauses are to be left out
}

// pause ends a turn, if it was long enough.
func (t *turns) pause() {
	if t == nil || t.since.IsZero() {
		return
	}
	if pause := time.Since(t.since) * time.Duration(t.pauseFactor); pause >= minPause {
		if !t.hurries() {
			time.Sleep(pause)
			t.awaitGC(context.Background())
		}
		t.since = time.Time{}
	}
}

// resume begins a turn.
func (t *turns) resume() {
	if t != nil && t.since.IsZero() {
		t.since = time.Now()
	}
}

// yieldingReader pauses at reads.
type yieldingReader struct {
	r     io.Reader
	turns *turns
}

// Read implements io.Reader.
func (r *yieldingReader) Read(b []byte) (int, error) {
	r.turns.pause()
	defer r.turns.resume()
	return r.r.Read(b)
}
