package collector

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

// A job waits until a collection has ended, but neither for ever nor for most of its time.
func TestAwait(t *testing.T) {
	const never, job = time.Hour, 3 * maxWait
	for _, c := range []struct {
		name        string
		takes, idle time.Duration // a collection, and the time until the next one
		limit       time.Duration // of the job's context
		least, most time.Duration // that the job waits
	}{
		{"no collection", 0, never, never, 0, 0},
		{"one", 300 * time.Millisecond, never, never, 300 * time.Millisecond, 300 * time.Millisecond},
		{"one that does not end", never, 0, never, maxWait, maxWait},
		{"the job is given up", never, 0, 5 * poll / 2, 3 * poll, 3 * poll},
		{"one after the other", 20 * time.Millisecond, poll, never, job / 5, job + 20*time.Millisecond},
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
			for range job / time.Millisecond {
				w.Await(ctx)
				time.Sleep(time.Millisecond)
			}
			if got := time.Since(began) - job; got < c.least || got > c.most {
				t.Errorf("%s: the job waited for %v", c.name, got)
			}
		})
	}
}
