package shardgroup

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/shardgroup/timing"
)

// Group commit: how the writes of many connections become one entry of the log. The loop is in this
// file; Do, Submit, propose and conclude are in batch.go, the queue in pending.go, and the batch
// that awaits its outcome in inflight.go.
//
//  1. Do puts a connection's request into the queue, and waits. The event loop uses Submit, which
//     takes the requests of many connections and does not wait.
//  2. Only one entry of commands is in flight at a time. Meanwhile requests gather in the queue.
//  3. When its outcome is known the commit loop arms the queue: it says how many requests make the
//     next entry (queue.arm). The connection whose request is the last of them takes all requests
//     out and makes the entry itself (propose), so that no goroutine has to wake up in between.
//     If they do not come in time the loop makes the entry of those that are there. The timer
//     starts when the first request arrives. The loop also makes entries that may take long, for
//     callers of Submit: its stack has grown to what scripts need.
//  4. propose runs scripts (scripts.go) or a part of a batch across groups (parts.go), encodes the
//     requests, and hands the entry to Raft.
//  5. The entry is applied. On this member the applier finds the batch again (member.Apply), writes
//     the replies into the connections' buffers, and wakes those who wait in Do.
//  6. The commit loop learns the outcome from Raft (conclude). Requests that the applier has not
//     answered get ErrNotLeading if the entry certainly is in no log. If leadership has ended they
//     wait for the entry's fate (inflight.go). After any other failure they get ErrIndeterminate.
//  7. If the keys have grown far beyond maxmemory, the loop commits entries that only evict
//     before it arms the queue again (evictOvershoot).
//
// Requests that wait for longer than Options.RequestTimeout fail (expire): with ErrNoQuorum in the
// queue, with ErrIndeterminate in flight, blocking and forwarded commands excepted. Why there is
// one entry at a time, and what the waiting gains: DESIGN.md.

// committer takes the clients' requests through the log.
type committer struct {
	*proposer
	awaitMedian func()                  // timekeeper.awaitMedian
	lacksSpace  func(bytes int) bool    // diskSpace.lacksSpace
	memory      func() *fsm.MemoryRules // see Deps.Memory

	commits timing.Histogram // see Commits

	proposals atomic.Uint64
	queue     *queue
	inflight  *inflight
	proposed  chan *batch     // passes the result of propose to the commit loop; capacity 1
	slow      chan []*pending // or the requests, for the loop to propose; capacity 1
	enc       fsm.Encoder     // used only within propose, which never runs twice at once
	spare     *batch          // a finished batch for propose to reuse
	pool      sync.Pool
	expiring  atomic.Bool   // the timer of expire is running
	waits     chan struct{} // wakes expire; capacity 1
	waited    chan struct{} // a client has begun to wait for a key; capacity 1
}

func newCommitter(p *proposer, clocks *timekeeper, space *diskSpace, d *Deps) *committer {
	q := &queue{}
	return &committer{
		proposer: p, awaitMedian: clocks.awaitMedian, lacksSpace: space.lacksSpace, memory: d.Memory,
		queue: q, inflight: &inflight{queue: q}, proposed: make(chan *batch, 1),
		slow: make(chan []*pending, 1), waits: make(chan struct{}, 1), waited: make(chan struct{}, 1),
	}
}

// expiryChecks is how many times per RequestTimeout expire checks the waiting requests.
const expiryChecks = 80

// lostTimeout is the age at which a write expires if leadership has ended before its commit. By
// default it is below the two seconds after which Jedis sends a write again.
func (c *committer) lostTimeout() time.Duration { return c.opt.NodeTimeout * 3 / 2 }

// commitLoop waits for the outcome of each entry and lets the next one be made: by
// itself, or by the connection whose request completes it.
type commitLoop struct {
	c     *committer
	pacer pacer
	timer *time.Timer   // ends the wait for more requests
	limit time.Duration // of that wait; guarded by the queue's lock while it is armed
	used  int64         // bytes of the keys after the last entry: see evictOvershoot
}

// commitEntries is the goroutine of the commit loop.
func (c *committer) commitEntries() {
	l := &commitLoop{c: c, timer: time.NewTimer(0)}
	l.timer.Stop()
	c.queue.onWait = func() { l.timer.Reset(l.limit) }
	outcomes := c.replica.NewWaiter()
	defer outcomes.Close()
	defer c.inflight.giveUp()
	for {
		b, open := l.next()
		if !open {
			return
		}
		if b == nil {
			l.pacer.skipWait()
			continue
		}
		l.follow(outcomes, b)
	}
}

// follow waits for the outcome of an entry.
func (l *commitLoop) follow(outcomes *replica.Waiter, b *batch) {
	err := outcomes.Wait(b.proposal)
	took := time.Since(b.proposed)
	if err != nil || b.full {
		l.pacer.skipWait()
	} else {
		l.pacer.ended(len(b.pendings), took)
	}
	l.c.conclude(b, err)
	if err == nil {
		l.c.commits.Add(took)
		l.evictOvershoot()
	}
}

// Commits counts the entries of requests that this member has committed as the leader, by their
// times from being proposed to being applied.
func (c *committer) Commits() timing.Counts { return c.commits.Counts() }

// next returns the next batch that was proposed, nil if proposing failed. open is false once the
// group is closed.
func (l *commitLoop) next() (b *batch, open bool) {
	q := l.c.queue
	more := l.pacer.plan()
	l.limit = l.pacer.waitLimit()
	taken, waited, open := q.arm(more)
	if !open {
		return nil, false
	}
	if len(taken) > 0 {
		l.pacer.gathered(len(taken) - waited)
		return l.c.propose(taken), true
	}
	b, open = l.await()
	if b != nil {
		l.pacer.gathered(len(b.pendings) - waited)
	}
	return b, open
}

// await waits until the armed queue has yielded an entry. Its results are those of next.
func (l *commitLoop) await() (b *batch, open bool) {
	defer l.timer.Stop()
	for stop := l.c.stop; ; {
		select {
		case b := <-l.c.proposed:
			return b, true
		case taken := <-l.c.slow:
			return l.c.propose(taken), true
		case <-l.timer.C:
			if taken := l.c.queue.takeArmed(); len(taken) > 0 {
				return l.c.propose(taken), true
			}
		case <-stop:
			if l.c.queue.finished() {
				return nil, false
			}
			stop = nil // somebody has taken requests
		}
	}
}

// expire gives up requests that have waited too long, until the group is closed. It looks for them
// only while requests wait.
func (c *committer) expire() {
	every := max(c.opt.RequestTimeout/expiryChecks, time.Millisecond)
	t := time.NewTimer(every)
	defer t.Stop()
	for {
		select {
		case <-c.waits:
			t.Reset(every)
		case now := <-t.C:
			finishAll(c.queue.expire(now.Add(-c.opt.RequestTimeout)), ErrNoQuorum)
			c.inflight.expire(now, c.opt.RequestTimeout, c.lostTimeout())
			if c.requestsWait() {
				t.Reset(every)
			}
		case <-c.stop:
			return
		}
	}
}

// wakeExpire starts the timer of expire, unless it runs. It is called after a request was queued or
// proposed.
func (c *committer) wakeExpire() {
	if !c.expiring.Load() && c.expiring.CompareAndSwap(false, true) {
		c.waits <- struct{}{}
	}
}

// requestsWait reports whether any request is queued or in flight. If not, it clears g.expiring, so
// that the next request wakes expire.
func (c *committer) requestsWait() bool {
	waits := func() bool { return !c.queue.empty() || !c.inflight.empty() }
	if waits() {
		return true
	}
	c.expiring.Store(false)
	// A request that came before this Store has not woken expire.
	return waits() && c.expiring.CompareAndSwap(false, true)
}

// Pace of entries.
const (
	// minWait and maxWait bound how long an entry waits for the clients just
	// answered.
	minWait = 50 * time.Microsecond
	maxWait = 10 * time.Millisecond
	// An entry does not wait for the last 1/stragglerPart of those clients.
	stragglerPart = 8
	// maxSkip bounds how many entries are made without waiting after a wait that was in vain.
	maxSkip = 63
	// Each entry contributes 1/flightWeight to the moving average pacer.flight.
	flightWeight = 8
)

// pacer decides when the next entry is made. Most clients send their next command as
// soon as they have the answer to the last; but the first of them to come back would
// make an entry of its own, and all others would wait for two entries. So an entry
// waits, for no longer than entries take, until as many requests have come as were
// just answered, some stragglers excepted. Where that does not pay, since the clients
// do other things in between, entries go out at once for a while.
type pacer struct {
	flight   time.Duration // mean time from proposal to outcome
	answered int           // requests of the entry that has just ended; 0: do not wait
	skip     int           // how many more entries are made without waiting
	penalty  int           // skip after the last wait in vain; doubles with each in a row
	expected int           // how many requests the present wait is for; 0: no wait
}

// ended notes that an entry of n requests has been applied.
func (p *pacer) ended(n int, took time.Duration) {
	p.answered = n
	if p.flight == 0 {
		p.flight = took
	}
	p.flight += (took - p.flight) / flightWeight
}

// skipWait lets the next entry be made at once, because the last entry failed or was full.
func (p *pacer) skipWait() { p.answered = 0 }

// plan returns how many requests the next entry waits for.
func (p *pacer) plan() (more int) {
	p.expected = 0
	switch {
	case p.answered == 0:
	case p.skip > 0:
		p.skip--
	default:
		p.expected = p.answered - p.answered/stragglerPart
	}
	return p.expected
}

// waitLimit returns how long a request may wait for others.
func (p *pacer) waitLimit() time.Duration { return min(max(p.flight, minWait), maxWait) }

// gathered notes how many requests came while an entry waited.
func (p *pacer) gathered(n int) {
	switch {
	case p.expected == 0:
	case 2*n >= p.expected:
		p.penalty = 0
	default:
		p.penalty = min(2*p.penalty+1, maxSkip)
		p.skip = p.penalty
	}
}
