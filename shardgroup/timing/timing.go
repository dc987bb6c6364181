// Package timing counts durations in fixed buckets, and has the type in which a member of a Raft
// group tells what it has done. INFO and /metrics read the same counts.
package timing

import (
	"slices"
	"sync/atomic"
	"time"
)

const (
	us = time.Microsecond
	ms = time.Millisecond
)

// bounds are the upper ends of the buckets.
var bounds = [...]time.Duration{
	5 * us, 25 * us, 100 * us, 250 * us, 500 * us, ms, 2500 * us, 5 * ms, 10 * ms, 25 * ms, 50 * ms,
	100 * ms, 250 * ms, 500 * ms, time.Second, 5 * time.Second,
}

// Bounds returns the upper ends of the buckets, the shortest first.
func Bounds() []time.Duration { return slices.Clone(bounds[:]) }

// Counts is a reading of a histogram.
type Counts struct {
	Count uint64
	Sum   time.Duration
	// Within has, for each of Bounds, how many durations were not longer. It ends early if the
	// histogram cannot tell the longer ones apart.
	Within []uint64
}

// Histogram counts durations. The zero value is ready, and safe for concurrent use.
type Histogram struct {
	buckets [len(bounds) + 1]atomic.Uint64 // the last one has no end
	nanos   atomic.Int64
}

// Add counts a duration.
func (h *Histogram) Add(d time.Duration) {
	i, _ := slices.BinarySearch(bounds[:], d)
	h.buckets[i].Add(1)
	h.nanos.Add(int64(d))
}

// Since counts the time since start.
func (h *Histogram) Since(start time.Time) { h.Add(time.Since(start)) }

// Counts reads the histogram.
func (h *Histogram) Counts() Counts {
	c := Counts{Sum: time.Duration(h.nanos.Load()), Within: make([]uint64, len(bounds))}
	for i := range bounds {
		c.Count += h.buckets[i].Load()
		c.Within[i] = c.Count
	}
	c.Count += h.buckets[len(bounds)].Load()
	return c
}

// Activity is what a member of a Raft group has done since it was opened.
type Activity struct {
	Commits       Counts // entries of requests that it has proposed, each until it was applied
	LogSyncs      Counts // appends to its log, each with the sync that appendfsync asks for
	Snapshots     Counts // written or received
	LeaderChanges uint64 // how often it has learned of another leader than the last
}
