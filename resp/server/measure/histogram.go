package measure

import (
	"math/bits"
	"sync/atomic"

	"github.com/redoubtdb/redoubt/shardgroup/timing"
)

// Histogram counts times of commands. Those up to 256 ns have a counter each; above, each power of
// two is divided into 128 parts. So percentiles are right to two digits, as Redis' are.
type Histogram struct {
	counts [(maxTimeBits - partBits + 1) << partBits]atomic.Int64
}

const (
	partBits    = 7
	maxTimeBits = 31 // of nanoseconds: longer times count as two seconds
)

// Add records a time with the weight share.
func (h *Histogram) Add(nanos, share int64) {
	h.counts[partOf(min(max(nanos, 1), 1<<maxTimeBits-1))].Add(share)
}

// partOf returns the counter of a time.
func partOf(nanos int64) int {
	shift := max(bits.Len64(uint64(nanos))-partBits-1, 0)
	return shift<<partBits + int(nanos>>shift)
}

// longest returns the longest time that a counter stands for.
func longest(part int) int64 {
	shift := max(part>>partBits-1, 0)
	return int64(part-shift<<partBits+1)<<shift - 1
}

// Total returns the sum of all counters.
func (h *Histogram) Total() (n int64) {
	for i := range h.counts {
		n += h.counts[i].Load()
	}
	return n
}

// Counts returns the times in the buckets of package timing, without their sum.
func (h *Histogram) Counts() (c timing.Counts) {
	part := 0
	addUpTo := func(last int) {
		for ; part <= last; part++ {
			c.Count += uint64(h.counts[part].Load())
		}
	}
	for _, bound := range timing.Bounds() {
		if bound < 1<<maxTimeBits {
			addUpTo(partOf(int64(bound)))
			c.Within = append(c.Within, c.Count)
		}
	}
	addUpTo(len(h.counts) - 1)
	return c
}

// Percentile returns the time that a share of all commands did not exceed, in microseconds.
func (h *Histogram) Percentile(percent float64) float64 {
	left := max(int64(percent/100*float64(h.Total())+0.5), 1)
	for i := range h.counts {
		if left -= h.counts[i].Load(); left <= 0 && h.counts[i].Load() > 0 {
			return float64(longest(i)) / 1000
		}
	}
	return 0
}

// Cumulative returns, for about each power of two, how many commands have not taken longer: pairs
// of microseconds and a count, where the count changes.
func (h *Histogram) Cumulative() (out [][2]int64) {
	const first = 1024
	total, sum, part := h.Total(), int64(0), 0
	for limit := int64(first); sum < total; limit *= 2 {
		before := sum
		for ; part < len(h.counts) && part <= partOf(limit); part++ {
			sum += h.counts[part].Load()
		}
		if sum > before {
			out = append(out, [2]int64{longest(partOf(limit)) / 1000, sum})
		}
		if part == len(h.counts) {
			break
		}
	}
	return out
}
