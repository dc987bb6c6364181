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
	got := []uint64{c.Within[0], c.Within[at-1], c.Within[at], c.Within[at+1], c.Within[len(bounds)-1]}
	if want := []uint64{1, 1, 2, 3, 3}; !slices.Equal(got, want) {
		t.Errorf("the buckets have %v, want %v", got, want)
	}
}
