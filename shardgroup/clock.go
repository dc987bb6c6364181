package shardgroup

import (
	"sync"
	"time"
)

// While the group's time is ahead of the wall clock it runs slow by 1/slewParts, until the wall
// clock has caught up.
const slewParts = 10

// clock gives the time that this member stamps entries with. That is the wall clock's time, unless
// an earlier entry has a later one, because the clock was set back or an earlier leader's clock ran
// ahead. The group's time must not go back then. Nor may it stand still, or no key would expire
// until the wall clock caught up. So it advances by the monotonic clock, a little slower: relative
// expiry times are off by a tenth at most, and absolute ones are exact again once the wall clock
// has caught up.
//
// Only the leader counts like that. Reads and the next leader go by the later of their wall clock
// and the latest entry, so the leader logs its count with ticks (readLag), and forgets what it
// has not logged when it leads again (reset).
type clock struct {
	wall  func() int64 // ms since 1970
	began time.Time

	mu   sync.Mutex    // guards the rest
	last int64         // ms: the latest result of now
	from int64         // ms: the time that was last adopted from the wall clock or an entry
	at   time.Duration // when it was adopted, counted from began
}

// stopwatch returns a function that gives the nanoseconds since this call.
func stopwatch() func() int64 {
	began := time.Now()
	return func() int64 { return int64(time.Since(began)) }
}

func newClock(wall func() int64) *clock {
	if wall == nil {
		wall = func() int64 { return time.Now().UnixMilli() }
	}
	return &clock{wall: wall, began: time.Now()}
}

// now is the time for the next entry, given that of the latest applied one. It never decreases
// within a term.
func (c *clock) now(applied int64) int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.advance(c.wall(), time.Since(c.began), applied)
}

// advance computes the result of now from readings of both clocks. c.mu is held.
func (c *clock) advance(wall int64, elapsed time.Duration, applied int64) int64 {
	floor := max(c.last, applied)
	switch {
	case wall >= floor:
		c.last, c.from, c.at = wall, wall, elapsed
		return wall
	case applied > c.last: // another leader has stamped that entry
		c.from, c.at = applied, elapsed
	}
	passed := elapsed - c.at
	c.last = c.from + (passed - passed/slewParts).Milliseconds()
	return c.last
}

// reset makes the clock go on from the log. Its count of an earlier term may be ahead of what other
// leaders have stamped since, and their keys would expire early by the difference.
func (c *clock) reset() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.last = 0
}

// readLag is how far the time that reads go by is behind now. Unlike now it never adopts the wall
// clock's time, so an error of that clock which nothing else has seen leaves no trace.
func (c *clock) readLag(applied int64) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	wall := c.wall()
	if wall >= max(c.last, applied) {
		return 0
	}
	lag := c.advance(wall, time.Since(c.began), applied) - max(applied, wall)
	return time.Duration(lag) * time.Millisecond
}

// ahead is how far the group's time is ahead of the wall clock.
func (c *clock) ahead(applied int64) time.Duration {
	return max(0, time.Duration(applied-c.wall())*time.Millisecond)
}

// now is the time that this member would stamp an entry with.
func (g *Group) now() int64 { return g.clock.now(g.Machine().Now()) }

// TimeAhead is how far the group's time is ahead of this machine's clock.
func (g *Group) TimeAhead() time.Duration {
	if !g.HasState() {
		return 0
	}
	return g.clock.ahead(g.Machine().Now())
}

// warnIfAhead logs once that the group's time is well ahead, until the clock has caught up.
func (r *leaderTerm) warnIfAhead() {
	switch ahead := r.g.TimeAhead(); {
	case ahead == 0:
		r.warnedAhead = false
	case ahead > aheadWarning && !r.warnedAhead:
		r.warnedAhead = true
		r.g.log.Warn("the group's time is ahead of this machine's clock: some leader's clock was "+
			"wrong, or this one is", "ahead", ahead)
	}
}
