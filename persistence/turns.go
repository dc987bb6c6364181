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
	// Yield is called before the first Write of a snapshot that nobody waits for. From then on the
	// sink pauses at least as long as its writer, or the check at the end, has worked.
	Yield()
}

var _ YieldingSink = (*snapshotSink)(nil)

// Yield makes the sink take turns.
func (k *snapshotSink) Yield() {
	k.turns = &turns{
		pauseFactor: pauseFactorOn(runtime.NumCPU()), awaitGC: collector.NewWatch().Await,
	}
}

// minPause is the shortest pause: the runtime's timers are not finer.
const minPause = time.Millisecond

// pauseFactorOn returns how many times as long as a turn its pause is, on a machine with so many
// processors. A snapshot takes half of one at most, and a quarter where there are few, since it
// often shares one with the threads that serve. A container's quota does not make them fewer.
func pauseFactorOn(processors int) int {
	if processors < 4 {
		return 3
	}
	return 1
}

// turns splits a long job into pieces with pauses. On a machine without a free processor a job of
// seconds costs every request a time slice at each of the dozen steps it takes; a job that works in
// short turns costs it little. It waits while garbage is collected. Nil does not pause.
type turns struct {
	pauseFactor int                   // a pause is so many times as long as the turn before it
	since       time.Time             // the present turn began; zero: none has
	awaitGC     func(context.Context) // waits while garbage is collected
}

// pause ends a turn, if it was long enough.
func (t *turns) pause() {
	if t == nil || t.since.IsZero() {
		return
	}
	if pause := time.Since(t.since) * time.Duration(t.pauseFactor); pause >= minPause {
		time.Sleep(pause)
		t.awaitGC(context.Background())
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

// Read reads.
func (r *yieldingReader) Read(b []byte) (int, error) {
	r.turns.pause()
	defer r.turns.resume()
	return r.r.Read(b)
}
