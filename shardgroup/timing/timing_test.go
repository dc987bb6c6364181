package timing

import (
	"slices"
	"testing"
	"time"
)

func TestHistogram(t *testing.T) {
	var h Histogram
	for _, d := range []time.Duration{0, ms, ms + 1, time.Minute} {
		h.Add(d)
	}
	c := h.Counts()
	if c.Count != 4 || c.Sum != time.Minute+2*ms+1 {
		t.Errorf("%d durations of %v in all", c.Count, c.Sum)
	}
	at := slices.Index(Bounds(), ms)
	w := c.Within
	got := []uint64{w[0], w[at-1], w[at], w[at+1], w[len(bounds)-1]}
	if want := []uint64{1, 1, 2, 3, 3}; !slices.Equal(got, want) {
		t.Errorf("the buckets have %v, want %v", got, want)
	}
}
