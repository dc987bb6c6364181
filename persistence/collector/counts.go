//go:build !go1.28 && !plainruntime

package collector

import "runtime/metrics"

// newCounter returns a function that reads the runtime's counts. Its calls must not be concurrent.
func newCounter() func() counts {
	// Reuse the samples: a new histogram for each read would create a lot of garbage.
	s := []metrics.Sample{
		{Name: "/gc/cycles/total:gc-cycles"}, {Name: "/sched/pauses/total/gc:seconds"},
	}
	return func() counts {
		metrics.Read(s)
		c := counts{cycles: s[0].Value.Uint64()}
		for _, n := range s[1].Value.Float64Histogram().Counts {
			c.stops += n
		}
		return c
	}
}
