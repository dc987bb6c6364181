// Package stall lets single goroutines of a simulated cluster stand still, in virtual time.
//
// In a simulation computing takes no time. A goroutine that has checked that its member leads acts
// on that in the same instant, and no election can come in between. On a real machine it can: a
// page fault, a busy processor or a lock holds up one goroutine while the others go on.
//
// mutant.BuildWithStalls compiles a call of Point before the statements of the code under test.
// Between Begin and its end, some of these calls sleep. In an ordinary build nothing happens.
//
// A call sleeps with a chance proportional to the mean time between the calls from its place. So a
// statement that runs once in an election is hit as often as one that runs for each write.
// Code that a test or the simulator calls directly, such as the start of a node, never stalls.
//
// Point has no argument by which to find its simulation, so a process can stall only one at a time.
package stall

import (
	"fmt"
	"math/rand/v2"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// Enabled is true in the build that has the calls of Point.
const Enabled = false

// MaxPlaces bounds the argument of Point.
const MaxPlaces = 1 << 16

// lengths are those of stalls: as long as a write, a round of messages, a lease, an election, and
// two changes of leader.
var lengths = [...]time.Duration{
	3 * time.Millisecond, 30 * time.Millisecond, 250 * time.Millisecond, time.Second, 3 * time.Second,
}

// period is the time from Begin to its end.
type period struct {
	began  time.Time
	every  time.Duration
	note   func(string)
	calls  [MaxPlaces]atomic.Uint32
	stalls atomic.Int64
	over   chan struct{}
}

var current atomic.Pointer[period]

// Begin lets goroutines stall. every is the mean time between two stalls at one place, and note is
// called for each. end wakes all that still sleep, and returns how many stalls there were.
func Begin(every time.Duration, note func(string)) (end func() int) {
	if !Enabled {
		return func() int { return 0 }
	}
	p := &period{began: time.Now(), every: every, note: note, over: make(chan struct{})}
	if !current.CompareAndSwap(nil, p) {
		panic("stall: two simulations in one process")
	}
	return sync.OnceValue(func() int {
		current.Store(nil)
		close(p.over)
		return int(p.stalls.Load())
	})
}

// Point may sleep. Each place in the source that calls it has a number of its own.
func Point(place uint16) {
	p := current.Load()
	if p == nil {
		return
	}
	between := time.Since(p.began) / time.Duration(p.calls[place].Add(1))
	if rand.N(p.every) >= between || calledByTest() {
		return
	}
	d := lengths[rand.IntN(len(lengths))]
	_, file, line, _ := runtime.Caller(1)
	p.stalls.Add(1)
	p.note(fmt.Sprintf("a goroutine stalls for %v at %s:%d", d, file, line))
	select {
	case <-time.After(d):
	case <-p.over:
	}
}

// calledByTest reports whether this goroutine belongs to a test, whose checks look at several nodes
// in one instant.
func calledByTest() bool {
	var callers [128]uintptr
	frames := runtime.CallersFrames(callers[:runtime.Callers(0, callers[:])])
	for {
		f, more := frames.Next()
		if strings.HasSuffix(f.File, "_test.go") || strings.Contains(f.Function, "/jepsen/sim") {
			return true
		}
		if !more {
			return false
		}
	}
}
