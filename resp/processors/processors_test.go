package processors

import (
	"context"
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// Whoever comes, goes, or gives up while a processor comes: none is lost, and none too many.
func TestAtRandom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var all processors
		most := int64(max(runtime.GOMAXPROCS(0), least))
		var had, running atomic.Int64
		for i := range 1000 {
			go func() {
				ctx, cancel := context.WithTimeout(t.Context(), time.Duration(i%7)*time.Millisecond)
				defer cancel()
				time.Sleep(time.Duration(i%11) * time.Millisecond)
				taken, ok := all.take(ctx, Class(i%2), cancelPoll, nil)
				if !ok {
					return
				}
				had.Add(1)
				if n := running.Add(1); n > most {
					t.Errorf("%d run at once", n)
				}
				time.Sleep(time.Duration(i%3) * time.Millisecond)
				running.Add(-1)
				all.free(taken)
			}()
		}
		time.Sleep(time.Minute)
		all.mu.Lock()
		defer all.mu.Unlock()
		wait := len(all.waiting[First]) + len(all.waiting[Later])
		if had.Load() == 0 || all.running != 0 || wait > 0 {
			t.Errorf("%d have had one, %d run, %d wait", had.Load(), all.running, wait)
		}
	})
}

// Nobody waits behind what does not end.
func TestWaitIsOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var all Long
		for all.any() {
			all.Take(t.Context(), nil)
		}
		began := time.Now()
		if all.Take(t.Context(), func() bool { return time.Since(began) >= time.Second }) {
			t.Error("there is one too many")
		}
		if took := time.Since(began); took < time.Second || took > 2*time.Second {
			t.Errorf("the wait was over after %v", took)
		}
	})
}

// Who has little to do waits for one of those who have much, however many these are; and they go on
// all the same.
func TestLittleComesFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var all Short
		var first Taken
		for all.any() {
			first, _ = all.Take(t.Context(), First)
		}
		var order string
		for _, class := range []Class{Later, Later, Later, First, First} {
			go func() {
				taken, _ := all.Take(t.Context(), class)
				order += string("FL"[class])
				all.Free(taken)
			}()
			synctest.Wait()
		}
		all.Free(first)
		synctest.Wait()
		if order != "LFLFL" {
			t.Errorf("they came to %s", order)
		}
	})
}

// Short jobs that come to wait for something hold the others up for a moment, and not those who
// come after that.
func TestShortJobsThatWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var all Short
		var stand []Taken
		for all.any() {
			taken, _ := all.Take(t.Context(), First)
			stand = append(stand, taken)
		}
		began := time.Now()
		for range 100 {
			taken, ok := all.Take(t.Context(), First)
			if !ok {
				t.Fatal("none came")
			}
			all.Free(taken)
		}
		if took := time.Since(began); took > 3*shortJob {
			t.Errorf("the others waited for %v", took)
		}
		for _, taken := range stand {
			all.Free(taken)
		}
		if all.running != 0 {
			t.Errorf("%d run", all.running)
		}
	})
}
