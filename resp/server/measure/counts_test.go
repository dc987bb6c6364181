package measure

import (
	"slices"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/shardgroup/timing"
)

// TestCounts: a time beyond the histogram's range is in no bucket that has an end.
func TestCounts(t *testing.T) {
	var h Histogram
	h.Add(int64(time.Microsecond), 64)
	h.Add(int64(time.Millisecond), 1)
	h.Add(int64(time.Minute), 1)
	c, at := h.Counts(), slices.Index(timing.Bounds(), time.Millisecond)
	got := []uint64{c.Within[0], c.Within[at-1], c.Within[at], c.Within[len(c.Within)-1], c.Count}
	if want := []uint64{64, 64, 65, 65, 66}; !slices.Equal(got, want) {
		t.Errorf("the buckets have %v, want %v", got, want)
	}
}
