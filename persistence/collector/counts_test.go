//go:build !go1.28 && !plainruntime

package collector

import (
	"runtime"
	"runtime/debug"
	"testing"
	"time"
)

// A collection is noticed while it is under way, and its end too.
func TestCollectorIsWatched(t *testing.T) {
	heap := make([]*[2]*int, 1<<20)
	for i := range heap {
		heap[i] = &[2]*int{new(int)}
	}
	defer debug.SetGCPercent(debug.SetGCPercent(-1)) // none but this test's
	runtime.GC()
	c := NewWatch()
	done := make(chan struct{})
	go func() {
		defer close(done)
		runtime.GC()
	}()
	seen := false
	for over := false; !over; {
		select {
		case <-done:
			over = true
		default:
			seen = seen || c.running()
		}
	}
	if !seen {
		t.Error("a collection was not noticed")
	}
	deadline := time.Now().Add(10 * time.Second)
	for c.running() && time.Now().Before(deadline) {
		runtime.Gosched()
	}
	if c.running() {
		t.Error("a collection that has ended seems to go on")
	}
	runtime.KeepAlive(heap)
}
