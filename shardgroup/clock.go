package shardgroup

import (
	"context"
	"encoding/binary"
	"iter"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

// The log time. Keys expire by the time in the entries, which never goes back. One entry from a
// clock that is a day ahead would delete a day's keys, and keep the group ahead for long. So no
// member trusts its wall clock alone:
//
//  1. Every data member asks the voters for their clocks now and then (askClocks). It takes the
//     median of the answers, the earlier of the middle two if their number is even, and counts on
//     from there by its monotonic clock. Its own clock counts as it was when it asked, so a jump
//     has no effect until the others have been asked again.
//  2. The trusted time is the wall clock's while that is within clockTolerance of the median, and
//     otherwise the median. Entries, reads and TIME go by it.
//  3. If an earlier entry has a later time, because most clocks were wrong, the group is ahead. Its
//     time must not stand still then, or no key would expire. So the leader advances it by the
//     monotonic clock, a little slower: relative expiry times are off by a tenth at most, and
//     absolute ones are exact again once the trusted time has caught up. Reads and the next leader
//     go by the later of their trusted time and the latest entry, so the leader logs its count with
//     ticks (readLag), and forgets what it has not logged when it leads again (reset).
//
// Followers ask too, so a new leader has the median already. Only one that has had no answer since
// it was opened asks before its first entry (beginClock). A member that gets no answer keeps its
// median. One that has none, or is the only voter, trusts its own clock. So does one without an
// answer below level 3, since nodes of 0.2.0 cannot tell their clocks.
//
// An answer that a pause has delayed is dropped. If the pause has stopped the monotonic clock too,
// the median is behind until the member asks again, which it does as soon as its wall clock jumps
// or it hears a leader after a silence. A leader whose wall clock has jumped ahead stamps no
// commands until it has the answers: if all clocks have jumped, their keys would expire at once.

const (
	// clockMethod asks a member for its wall clock. The answer has eight bytes: ms since 1970.
	clockMethod = "clock"
	// clockTolerance is how far a clock may be from the median and count as right.
	clockTolerance = time.Second
	// clockTimeout is how long an answer may take. A reading is off by half of that at most.
	clockTimeout = time.Second
	// clockInterval is how often the voters are asked while all clocks are right. Otherwise they are
	// asked every lagInterval.
	clockInterval = 15 * time.Second
	// While the group is ahead its time runs slow by 1/slewParts.
	slewParts = 10
)

// An origin is a reading of a wall clock, as the time in ms since 1970 that the clock would have
// shown at clock.began. It stays the same while that clock runs steadily.
type origin int64

// agrees reports whether two clocks are within clockTolerance of each other.
func (o origin) agrees(other origin) bool {
	return max(o-other, other-o) <= origin(clockTolerance.Milliseconds())
}

// clock gives the time that this member reads by, and stamps entries with.
type clock struct {
	wall  func() int64 // ms since 1970
	began time.Time

	median atomic.Int64                 // an origin; 0: the wall clock is trusted
	asked  atomic.Pointer[clockPoll]    // how things stood when the voters were last asked
	judged atomic.Int64                 // an origin: the own clock in the last finished poll
	wrong  atomic.Pointer[secondsAhead] // see Group.WrongClocks
	ask    chan struct{}                // makes watchClocks ask at once; capacity 1

	mu   sync.Mutex    // guards the rest
	last int64         // ms: the latest result of now
	from int64         // ms: the time that was last adopted from the trusted time or an entry
	at   time.Duration // when it was adopted, counted from began
}

// clockPoll is what a member knew when it asked the voters.
type clockPoll struct {
	own    origin
	voters int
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
	c := &clock{wall: wall, began: time.Now(), ask: make(chan struct{}, 1)}
	c.asked.Store(&clockPoll{})
	c.wrong.Store(new(secondsAhead))
	return c
}

// own reads this machine's clock. A pause between the two readings makes it seem behind, not ahead.
func (c *clock) own() origin {
	wall := c.wall()
	return origin(wall - time.Since(c.began).Milliseconds())
}

// correct turns a recent reading of the wall clock into the trusted time.
func (c *clock) correct(wall int64) int64 {
	median := c.median.Load()
	if median == 0 {
		return wall
	}
	elapsed := time.Since(c.began).Milliseconds()
	if origin(wall - elapsed).agrees(origin(median)) {
		return wall
	}
	return median + elapsed
}

// jumpedAhead reports whether this machine's clock is ahead of the median, and the voters have not
// been asked since it got there.
func (c *clock) jumpedAhead() bool {
	median := origin(c.median.Load())
	if median == 0 {
		return false
	}
	own := c.own()
	return own > median && !own.agrees(median) && !own.agrees(origin(c.judged.Load()))
}

// trusted is the trusted time, in ms since 1970.
func (c *clock) trusted() int64 { return c.correct(c.wall()) }

// now is the time for the next entry, given that of the latest applied one. It never decreases
// within a term.
func (c *clock) now(applied int64) int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.advance(c.trusted(), time.Since(c.began), applied)
}

// advance computes the result of now from the trusted time and the monotonic clock. c.mu is held.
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

// readLag is how far the time that reads go by is behind now. Unlike now it never adopts the
// trusted time, so an error in that which nothing else has seen leaves no trace.
func (c *clock) readLag(applied int64) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	wall := c.trusted()
	if wall >= max(c.last, applied) {
		return 0
	}
	lag := c.advance(wall, time.Since(c.began), applied) - max(applied, wall)
	return time.Duration(lag) * time.Millisecond
}

// ahead is how far the log time is ahead of the trusted time.
func (c *clock) ahead(applied int64) time.Duration {
	return max(0, time.Duration(applied-c.trusted())*time.Millisecond)
}

// TrustedTime returns wall, a recent reading of this machine's clock in ms since 1970, or the
// median of the voters' clocks if that disagrees.
func (g *Group) TrustedTime(wall int64) int64 { return g.clock.correct(wall) }

// secondsAhead says by how much nodes' clocks are ahead of the median.
type secondsAhead = map[slotmap.NodeID]float64

// WrongClocks returns the clocks that disagreed with the median when the voters were last asked.
// The caller must not change the result.
func (g *Group) WrongClocks() secondsAhead { return *g.clock.wrong.Load() }

// TimeAhead is how far the log time is ahead of the trusted time.
func (g *Group) TimeAhead() time.Duration {
	if !g.HasState() {
		return 0
	}
	return g.clock.ahead(g.Machine().Now())
}

// timekeeper keeps a clock's median up to date, by asking the voters.
type timekeeper struct {
	*base
	clock *clock
}

// beginClock readies the clock for the first entry of the term.
func (t *timekeeper) beginClock() {
	if t.clock.median.Load() == 0 && t.topology.Map().Allows(slotmap.LevelThird) {
		t.awaitMedian()
	} else {
		trySignal(t.clock.ask)
	}
	t.clock.reset()
}

// awaitMedian asks the voters, and waits until the median is known, for clockTimeout at most.
func (t *timekeeper) awaitMedian() {
	known := make(chan struct{}, 1)
	t.wg.Go(func() {
		ctx, cancel := t.untilStop()
		defer cancel()
		defer trySignal(known)
		t.askClocks(ctx, known)
	})
	<-known
}

// checkClock has the voters asked if this machine's clock has jumped, or their number has changed.
func (t *timekeeper) checkClock() {
	asked := t.clock.asked.Load()
	if !asked.own.agrees(t.clock.own()) || asked.voters != t.replica.Configuration().Voters() {
		trySignal(t.clock.ask)
	}
}

// watchClocks keeps the median up to date while a data member is open. It wakes with watchLag.
func (t *timekeeper) watchClocks() {
	ctx, cancel := t.untilStop()
	defer cancel()
	timer := time.NewTimer(0)
	defer timer.Stop()
	var due time.Time
	for {
		select {
		case <-t.stop:
			return
		case <-t.clock.ask:
		case <-timer.C:
			timer.Reset(replica.UntilAligned(lagInterval))
			if time.Now().Before(due) {
				t.checkClock()
				continue
			}
		}
		due = time.Now()
		if answered := t.askClocks(ctx, nil); answered && len(*t.clock.wrong.Load()) == 0 {
			due = due.Add(clockInterval - lagInterval/2)
		}
	}
}

// askClocks asks the voters for their clocks, sets the median, and reports whether another voter
// has answered. If a majority agrees with this machine's clock, the other answers cannot move the
// median far: it then sets that and signals known, if not nil, without waiting for them.
func (t *timekeeper) askClocks(ctx context.Context, known chan struct{}) (answered bool) {
	c, config := t.clock, t.replica.Configuration()
	own, voters := c.own(), config.Voters()
	c.asked.Store(&clockPoll{own: own, voters: voters})
	defer c.judged.Store(int64(own))
	clocks, agreeing := make(map[string]origin), 0
	for id, clock := range t.readClocks(ctx, config, own) {
		clocks[id] = clock
		answered = answered || id != t.opt.ServerID
		if clock.agrees(own) {
			if agreeing++; answered && agreeing > voters/2 {
				c.median.Store(int64(own))
				trySignal(known)
			}
		}
	}
	switch {
	case ctx.Err() != nil:
	case answered:
		median := slices.Sorted(maps.Values(clocks))[(len(clocks)-1)/2]
		c.median.Store(int64(median))
		clocks[t.opt.ServerID] = own // also if this member has no vote
		t.reportClocks(clocks, median)
	case voters == 1 && len(clocks) == 1 || !t.topology.Map().Allows(slotmap.LevelThird):
		c.median.Store(0)
		t.reportClocks(nil, 0)
	}
	return answered
}

// readClocks yields the server id and the clock of each voter that answers within clockTimeout, as
// the answers arrive. own is the reading for this member.
func (t *timekeeper) readClocks(
	ctx context.Context, config replica.Configuration, own origin,
) iter.Seq2[string, origin] {
	type answer struct {
		id    string
		clock origin
		ok    bool
	}
	return func(yield func(string, origin) bool) {
		var wg sync.WaitGroup
		defer wg.Wait()
		ctx, cancel := context.WithCancel(ctx) // a deadline would cost a ping before each call
		defer cancel()
		defer time.AfterFunc(clockTimeout, cancel).Stop()
		answers := make(chan answer, len(config.Servers))
		for _, s := range config.Servers {
			switch {
			case !s.Voter:
			case s.ID == t.opt.ServerID:
				answers <- answer{s.ID, own, true}
			default:
				wg.Go(func() {
					clock, ok := t.readClock(ctx, s.ID)
					answers <- answer{s.ID, clock, ok}
				})
			}
		}
		for range config.Voters() {
			if a := <-answers; a.ok && !yield(a.id, a.clock) {
				return
			}
		}
	}
}

// readClock asks another member for its clock, which counts as read halfway through the call.
func (t *timekeeper) readClock(ctx context.Context, id string) (clock origin, ok bool) {
	sent := time.Since(t.clock.began)
	wall, err := decodeIndex(t.call(ctx, id, clockMethod, nil))
	took := time.Since(t.clock.began) - sent
	return origin(int64(wall) - (sent + took/2).Milliseconds()), err == nil && took <= clockTimeout
}

// serveClock answers clockMethod.
func (t *timekeeper) serveClock(context.Context, bus.Identity, []byte) ([]byte, error) {
	return binary.BigEndian.AppendUint64(nil, uint64(t.clock.wall())), nil
}

// reportClocks sets WrongClocks.
func (t *timekeeper) reportClocks(clocks map[string]origin, median origin) {
	wrong := secondsAhead{}
	for id, clock := range clocks {
		if !clock.agrees(median) {
			wrong[slotmap.NodeOf(id)] = float64(clock-median) / 1000
		}
	}
	t.clock.wrong.Store(&wrong)
}
