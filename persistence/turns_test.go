package persistence

import (
	"bytes"
	"context"
	"io"
	"testing"
	"testing/synctest"
	"time"
)

// A long job pauses by how long it has worked; what is over in a moment, and what somebody waits
// for, does not.
func TestTurns(t *testing.T) {
	const pieces = 4
	noGC := func(context.Context) {}
	for _, c := range []struct {
		name  string
		turns *turns
		work  time.Duration
		want  time.Duration // for all pieces
	}{
		{"long pieces", &turns{pauseFactor: 1, awaitGC: noGC}, 5 * time.Millisecond,
			2 * pieces * 5 * time.Millisecond},
		{"garbage is collected",
			&turns{pauseFactor: 1, awaitGC: func(context.Context) { time.Sleep(time.Millisecond) }},
			5 * time.Millisecond, 2*pieces*5*time.Millisecond + pieces*time.Millisecond},
		{"short pieces are put together", &turns{pauseFactor: 1, awaitGC: noGC},
			600 * time.Microsecond, 2 * pieces * 600 * time.Microsecond},
		{"few processors", &turns{pauseFactor: pauseFactorOn(2), awaitGC: noGC},
			400 * time.Microsecond, 4 * pieces * 400 * time.Microsecond},
		{"memory is short", &turns{pauseFactor: 1, hurries: func() bool { return true }},
			5 * time.Millisecond, pieces * 5 * time.Millisecond},
		{"nobody waits for others", nil, 5 * time.Millisecond, pieces * 5 * time.Millisecond},
	} {
		if c.turns != nil && c.turns.hurries == nil {
			c.turns.hurries = func() bool { return false }
		}
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			r := &yieldingReader{bytes.NewReader(make([]byte, pieces)), c.turns}
			for {
				if _, err := r.Read(make([]byte, 1)); err == io.EOF {
					break
				}
				time.Sleep(c.work)
			}
			if got := time.Since(began); got != c.want {
				t.Errorf("%s: %v, want %v", c.name, got, c.want)
			}
		})
	}
}
