package check

import (
	"math"
	"slices"
	"time"

	"github.com/redoubtdb/redoubt/resp/client"
)

// Counters judges counters that are counted up by one.
//
// Call T(v) the moment at which a counter became v. An INCR that was answered v ran at T(v), which
// lies between its beginning and its end. A value that nobody was answered was reached by an INCR
// of unknown outcome, after that began. A read that got v ran from T(v) on and before T(v+1). So
// each T has an earliest and a latest moment, and the history is linearizable exactly if, with
// every T as early as possible, none is too late.
func Counters(ops []Op) []Finding {
	keys, of := byKey(ops, Incr, Count)
	var found []Finding
	for _, key := range keys {
		found = append(found, counter(key, of[key])...)
	}
	return found
}

// countsOf is the operations that were answered with one value.
type countsOf struct {
	incr  *Op
	reads []*Op
}

func counter(key string, all []access) (found []Finding) {
	if f := missing(key, all); f != nil {
		return []Finding{*f}
	}
	counts := make(map[int]*countsOf)
	at := func(v int) *countsOf {
		if counts[v] == nil {
			counts[v] = &countsOf{}
		}
		return counts[v]
	}
	var unknown []*Op
	highest := 0
	for _, a := range all {
		switch {
		case a.op.Outcome == client.Unknown && a.Do == Incr:
			unknown = append(unknown, a.op)
		case a.op.Outcome != client.Done:
		case a.Do == Count:
			at(a.Got).reads = append(at(a.Got).reads, a.op)
		case at(a.Got).incr != nil:
			found = append(found, finding(Lost, "lost update", a.op.Ended,
				"%s was counted up to %d twice, so one of the two is lost: %v; and %v",
				key, a.Got, at(a.Got).incr, a.op))
		default:
			at(a.Got).incr = a.op
		}
		if a.op.Outcome == client.Done {
			highest = max(highest, a.Got)
		}
	}
	slices.SortStableFunc(unknown, func(a, b *Op) int { return int(a.Began - b.Began) })
	return append(found, replay(key, at, highest, unknown)...)
}

// missing compares what was acknowledged with the last read, if that came after everything.
func missing(key string, all []access) *Finding {
	acked, last, end := 0, access{}, time.Duration(0)
	for _, a := range all {
		switch {
		case a.op.Outcome != client.Done:
		case a.Do == Incr:
			acked, end = acked+1, max(end, a.op.Ended)
		case last.op == nil || a.op.Began > last.op.Began:
			last = a
		}
	}
	if last.op == nil || last.op.Began <= end || last.Got >= acked {
		return nil
	}
	f := finding(Lost, "lost updates", firstTwice(all, last.op.Began),
		"%s was counted up %d times, and is %d in the end: %v", key, acked, last.Got, last.op)
	f.Count = acked - last.Got
	return &f
}

// firstTwice returns when the first INCR ended that got the same answer as another one. If there
// is none it returns otherwise.
func firstTwice(all []access, otherwise time.Duration) time.Duration {
	first := otherwise
	ended := make(map[int]time.Duration)
	for _, a := range all {
		if a.Do != Incr || a.op.Outcome != client.Done {
			continue
		}
		if e, twice := ended[a.Got]; twice {
			first = min(first, e, a.op.Ended)
		}
		ended[a.Got] = a.op.Ended
	}
	return first
}

// replay goes through the values of a counter, each as early as possible.
func replay(key string, at func(int) *countsOf, highest int, unknown []*Op) (found []Finding) {
	var now time.Duration // T(v)
	var after *Op         // the operation before whose beginning it cannot be
	later := func(o *Op) {
		if o.Began > now {
			now, after = o.Began, o
		}
	}
	for v := 0; v <= highest; v++ {
		c := at(v)
		latest, by := time.Duration(math.MaxInt64), (*Op)(nil)
		told := c.reads
		if c.incr != nil {
			told = append([]*Op{c.incr}, told...)
			later(c.incr)
		}
		if v > 0 && c.incr == nil {
			if len(unknown) == 0 {
				more := 0
				for ; v <= highest; v++ {
					if at(v).incr == nil {
						more++
					}
				}
				f := finding(Doubled, "counted too far", now,
					"%s reached %d, which is %d more than clients can have added",
					key, highest, more)
				f.Count = more
				return append(found, f)
			}
			later(unknown[0])
			unknown = unknown[1:]
		}
		for _, o := range told {
			if o.Ended < latest {
				latest, by = o.Ended, o
			}
		}
		if now > latest {
			found = append(found, finding(Stale, "count out of order", by.Ended,
				"%s was %d for %v; but it cannot have been that before this began: %v",
				key, v, by, after))
			now = latest
		}
		for _, o := range c.reads {
			later(o)
		}
	}
	return found
}
