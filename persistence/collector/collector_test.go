package collector

import (
	"context"
	"runtime"
	"runtime/debug"
	"testing"
	"testing/synctest"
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

// A job rests until a collection has ended, but neither for ever nor for most of its time.
func TestRest(t *testing.T) {
	const never = time.Hour
	for _, c := range []struct {
		name        string
		takes, idle time.Duration // a collection, and the time until the next one
		limit       time.Duration // of the job's context
		want        time.Duration // for a job of a hundred milliseconds
	}{
		{"no collection", 0, never, never, 100 * time.Millisecond},
		{"one", 300 * time.Millisecond, never, never, 400 * time.Millisecond},
		{"one that does not end", never, 0, never, patience + 100*time.Millisecond},
		{"the job is given up", never, 0, 21 * time.Millisecond, 122 * time.Millisecond},
		{"one after the other", 20 * time.Millisecond, 2 * time.Millisecond, never, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), c.limit)
			defer cancel()
			began := time.Now()
			w := &Watch{read: func() counts {
				period := c.takes + c.idle
				n := uint64(time.Since(began) / period)
				if time.Since(began)%period < c.takes {
					return counts{n, 2*n + 1}
				}
				return counts{n + 1, 2*n + 2}
			}}
			for range 100 {
				w.Rest(ctx)
				time.Sleep(time.Millisecond)
			}
			got := time.Since(began)
			if c.want == 0 && (got < 120*time.Millisecond || got > 220*time.Millisecond) ||
				c.want != 0 && got != c.want {
				t.Errorf("%s: the job took %v", c.name, got)
			}
		})
	}
}
