package lua

import (
	"context"
	"runtime"
	"runtime/metrics"
	"sync/atomic"
	"time"

	glua "github.com/yuin/gopher-lua"
)

// watch ends a script that was told to stop, or that takes too much memory. It is the
// context.Context of gopher-lua, which calls Done before every instruction; the loops of library
// functions call [state.tick].
//
// Go does not account for memory by goroutine, so the watch samples the whole heap. The live heap
// must not exceed the heap's size at the script's start by more than a limit. No other writes run
// beside a script that may write, so nearly all of the growth is the script's.
//
// The garbage of one script raises the starting size for the next. The collector's pacing bounds
// that, unless a collection has met a large script and raised the heap goal: see [watch.large].
type watch struct {
	context.Context        // supplies the methods that watch does not override
	state           *state // the guards find their state here
	stopped         *atomic.Bool
	why             string        // why the run must end; empty while it may go on
	ended           chan struct{} // always closed; Done returns it to end the run

	maxSteps int // of a run; 0: no limit
	steps    int // of this run, until the last check of the heap

	limit  uint64    // bytes
	heap   uint64    // heap size at the run's first check; 0: no check yet
	alive  uint64    // live heap at that check
	turn   int       // steps since the last check of the heap
	asks   int       // value of turn at which to call lookIfDue next
	looked time.Time // time of the last check
	read   []metrics.Sample
}

const (
	// stepsPerLook is the number of instructions between checks of the heap. Each check also yields
	// the processor: the leader's heartbeats must not wait for a script.
	stepsPerLook = 16384
	// bytesPerStep is how many allocated bytes count as one instruction.
	bytesPerStep = 256
	// lookTime bounds the time between checks when instructions are slow: one that passes on "..."
	// may allocate megabytes unreported. The clock is read once in stepsPerClock instructions.
	lookTime      = 5 * time.Millisecond
	stepsPerClock = 256
)

// Texts of the errors that end a script for good.
const (
	errKilled = "Script killed by user with SCRIPT KILL..."
	errMemory = "Script exceeded its budget of memory"
	errSteps  = "Script exceeded its budget of instructions"
	// After a panic inside gopher-lua variables may share registers, so no script may catch it.
	errInternal = "internal error of the script engine"
)

func newWatch(limit, maxSteps int) *watch {
	ended := make(chan struct{})
	close(ended)
	return &watch{
		Context: context.Background(), ended: ended, limit: uint64(limit), maxSteps: maxSteps,
		read: []metrics.Sample{{Name: "/memory/classes/heap/objects:bytes"},
			{Name: "/gc/heap/live:bytes"}},
	}
}

// begin prepares for a run. stopped may be nil.
func (w *watch) begin(stopped *atomic.Bool) {
	if stopped == nil {
		stopped = new(atomic.Bool)
	}
	w.stopped, w.why, w.heap, w.turn, w.steps = stopped, "", 0, 0, 0
	w.asks, w.looked = stepsPerClock, time.Now()
}

// Done returns a closed channel if the run must end, else nil.
func (w *watch) Done() <-chan struct{} {
	if w.turn++; w.turn >= w.asks {
		w.lookIfDue()
	}
	if w.why == "" && !w.stopped.Load() {
		return nil
	}
	if w.why == "" {
		w.why = errKilled
	}
	return w.ended
}

func (w *watch) lookIfDue() {
	if w.turn >= stepsPerLook || time.Since(w.looked) >= lookTime {
		w.look()
		w.turn, w.looked = 0, time.Now()
	}
	w.asks = w.turn + stepsPerClock
}

func (w *watch) look() {
	metrics.Read(w.read)
	all, alive := w.read[0].Value.Uint64(), w.read[1].Value.Uint64()
	if w.heap == 0 {
		w.heap, w.alive = all, alive
	}
	if alive > w.heap+w.limit && w.why == "" {
		w.why = errMemory
	}
	if w.steps += w.turn; w.maxSteps > 0 && w.steps > w.maxSteps && w.why == "" {
		w.why = errSteps
	}
	runtime.Gosched()
}

// took reports an allocation, which brings the next check forward.
func (w *watch) took(bytes int) { w.turn += bytes / bytesPerStep }

// large reports whether the live heap has grown by more than a quarter of the limit during the run.
func (w *watch) large() bool {
	if w.heap == 0 {
		return false // the run was short
	}
	metrics.Read(w.read)
	return w.read[1].Value.Uint64() > w.alive+w.limit/4
}

// Err says why Done's channel is closed.
func (w *watch) Err() error { return stopError(w.why) }

// stopError ends the run; no pcall catches it.
type stopError string

func (e stopError) Error() string { return string(e) }

// tick lets the loop of a library function be stopped. Functions that catch errors call it too, so
// that no script can catch the end of its run.
func (s *state) tick(L *glua.LState) {
	if s.watch.Done() != nil {
		s.stop(L)
	}
}

// stop ends the run for good.
func (s *state) stop(L *glua.LState) { s.throw(L, glua.LString(s.watch.why)) }

// fits ends the run if n bytes exceed the memory limit. Call it before allocating them.
func (s *state) fits(L *glua.LState, n int) {
	if uint64(n) > s.watch.limit { // also catches a negative n
		s.watch.why = errMemory
		s.stop(L)
	}
}

// newString returns a string that a library function has made.
func (s *state) newString(text string) glua.LString {
	s.watch.took(len(text))
	return glua.LString(text)
}
