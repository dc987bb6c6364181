package main

// The host of a virtual machine may take a processor away for a tenth of a second. Two such stalls
// in 150 s decide the 99.9th percentile, whatever the server does. So an open load notes them, and
// the table has that percentile twice: of all requests, and of those between the stalls.

import (
	"context"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"
)

const (
	stealInterval = 100 * time.Millisecond
	stealTick     = 10 * time.Millisecond // the unit of /proc/stat
	// minStall is how much the host must take of one processor in one stealInterval.
	minStall = 40 * time.Millisecond
)

// stall is a time, after the start of a load, in which requests may have waited for the host.
type stall struct{ from, to time.Duration }

// watchStalls returns the stalls until ctx ends. It finds none where there is no /proc/stat.
func watchStalls(ctx context.Context, start time.Time) (stalls []stall) {
	var before []time.Duration
	for from := time.Duration(0); pause(ctx, stealInterval) == nil; from = time.Since(start) {
		text, _ := os.ReadFile("/proc/stat")
		now, most := parseSteal(string(text)), time.Duration(0)
		for i := range min(len(before), len(now)) {
			most = max(most, now[i]-before[i])
		}
		// The kernel counts a stall when it is over, and the server needs time to catch up.
		if most >= minStall {
			stalls = append(stalls, stall{from - most, time.Since(start) + most})
		}
		before = now
	}
	return stalls
}

// parseSteal reads from /proc/stat how much the host has taken of each processor.
func parseSteal(text string) (stolen []time.Duration) {
	const column = 8
	for line := range strings.Lines(text) {
		if !strings.HasPrefix(line, "cpu") {
			break
		}
		if f := strings.Fields(line); f[0] != "cpu" && len(f) > column {
			ticks, _ := strconv.ParseInt(f[column], 10, 64)
			stolen = append(stolen, time.Duration(ticks)*stealTick)
		}
	}
	return stolen
}

// betweenStalls returns the sorted latencies of the requests that were due in none of the stalls.
func betweenStalls(parts []latencies, stalls []stall) (rest []time.Duration) {
	for _, p := range parts {
		for i, due := range p.due {
			if !slices.ContainsFunc(stalls, func(s stall) bool { return s.from <= due && due < s.to }) {
				rest = append(rest, p.all[i])
			}
		}
	}
	slices.Sort(rest)
	return rest
}
