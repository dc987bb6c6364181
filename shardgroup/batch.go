package shardgroup

import (
	"errors"
	"slices"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
)

const (
	// maxEntryBytes bounds one entry; requests after it wait for the next one.
	maxEntryBytes = 1 << 20
	// maxRequestBytes bounds an entry that one large request makes: the log takes no
	// more. The frontend refuses such a request with a text of its own.
	maxRequestBytes = persistence.MaxEntryBytes
)

// batch is the requests of one entry. It is reused once its outcome is known and the applier has
// finished with it.
type batch struct {
	seq        uint64
	pendings   []*pending
	requests   []*fsm.Request // the same requests, as the machine takes them
	proposal   *replica.Proposal
	proposed   time.Time
	full       bool // more requests waited than fit into the entry
	locksState bool // it holds proposer.stateLock

	// Guarded by inflight.mu.
	lostIn  uint64         // the entry's term, if leadership has ended before its commit; else 0
	expired []*fsm.Request // applied, but answered with ErrIndeterminate: see inflight.ran
}

// reset empties the batch for reuse.
func (b *batch) reset() {
	clear(b.requests)
	*b = batch{requests: b.requests[:0]}
}

// fail finishes with err the requests that the applier has not claimed.
func (b *batch) fail(err error) {
	for _, p := range b.pendings {
		if p.req.Abandon() {
			p.finish(err)
		}
	}
}

// giveUp fails all requests with ErrIndeterminate: their entry was not applied completely.
func (b *batch) giveUp() {
	if b == nil {
		return
	}
	for _, p := range b.pendings {
		if p.req.Abandon() || p.req.Claimed() {
			p.finish(ErrIndeterminate)
		}
	}
}

// EndRequests answers all requests that wait, and those that are yet to come: the member
// is about to be closed, and so are the connections of the clients that wait.
func (c *committer) EndRequests() {
	finishAll(c.queue.close(), ErrClosed)
	c.inflight.expireAll() // propose expires a batch that is not in flight yet
}

// Do hands the request to consensus and returns when it is answered into r.W (nil),
// when it certainly did not run (ErrNotRun) or when its outcome is unknown
// (ErrIndeterminate: r, its writer and the memory of its arguments are lost to the
// caller, since the applier may still look at r).
func (c *committer) Do(r *fsm.Request) error {
	if !c.Leading() {
		return ErrNotLeading
	}
	p := c.getPending(r)
	taken, ok := c.queue.add(p)
	if !ok {
		return ErrClosed
	}
	if len(taken) > 0 {
		c.proposed <- c.propose(taken)
	} else {
		c.wakeExpire()
	}
	err := <-p.done
	if err == nil {
		c.noteWait(r)
	}
	if err != ErrIndeterminate { // after ErrIndeterminate the batch still refers to p
		p.req = nil
		c.pool.Put(p)
	}
	return err
}

// Submit is Do for several requests at once, and does not wait for them. tell[i] is called once
// with the outcome of requests[i], from any goroutine, maybe before Submit returns, and must return
// at once. Neither slice is kept.
func (c *committer) Submit(requests []*fsm.Request, tell []func(err error)) {
	c.submit(nil, requests, tell)
}

// submit is Submit for the requests of a tunnel, or of none.
func (c *committer) submit(t *Tunnel, requests []*fsm.Request, tell []func(err error)) {
	if !c.Leading() {
		tellAll(tell, ErrNotLeading)
		return
	}
	now := time.Now()
	all, pendings := make([]pending, len(requests)), make([]*pending, len(requests))
	for i := range all {
		all[i] = pending{req: requests[i], tell: c.alsoNoteWait(requests[i], tell[i]), since: now,
			tunnel: t}
		pendings[i] = &all[i]
	}
	c.enqueue(pendings, tell)
}

// enqueue adds requests to the queue, and has their entry made if it is due.
func (c *committer) enqueue(pendings []*pending, tell []func(err error)) {
	taken, ok := c.queue.add(pendings...)
	switch {
	case !ok:
		tellAll(tell, ErrClosed)
	case len(taken) == 0:
		c.wakeExpire()
	case c.mayTakeLong(taken):
		c.slow <- taken
	default:
		c.proposed <- c.propose(taken)
	}
}

// mayTakeLong reports whether propose may run scripts or a part, or wait for the voters' clocks.
func (c *committer) mayTakeLong(taken []*pending) bool {
	long := func(p *pending) bool { return p.part != nil || evaluates(p) }
	return slices.ContainsFunc(taken, long) || c.clock.jumpedAhead()
}

func tellAll(tell []func(err error), err error) {
	for _, f := range tell {
		f(err)
	}
}

func (c *committer) getPending(r *fsm.Request) *pending {
	p, _ := c.pool.Get().(*pending)
	if p == nil {
		p = &pending{done: make(chan error, 1)}
	}
	p.req, p.since, p.overtaken = r, time.Now(), false
	return p
}

// propose makes one entry of the first requests of taken and hands it to Raft; those that do not
// fit go back to the queue. It returns nil if it proposed nothing. The goroutine that took the
// requests out of the queue calls it, or the commit loop in its place. No second entry is made
// until the commit loop knows the outcome of this one.
func (c *committer) propose(taken []*pending) *batch {
	if c.clock.jumpedAhead() {
		c.awaitMedian()
	}
	term, ok := c.leadingTerm()
	if !ok {
		finishAll(taken, ErrNotLeading)
		return nil
	}
	taken, locked := c.arrange(taken, term)
	if len(taken) == 0 {
		return nil
	}
	b := c.spare
	if b == nil {
		b = &batch{}
	}
	c.spare, b.locksState = nil, locked
	data := c.compose(b, taken)
	var problem error
	switch {
	case len(b.pendings) == 0: // its scripts have met pending slots
		problem = ErrNotRun
	case len(data) > maxRequestBytes:
		problem = ErrTooLarge
	case len(data) > 2*maxEntryBytes && c.lacksSpace(len(data)): // smaller ones fit the reserve
		problem = ErrNoSpace
	}
	if problem != nil {
		b.fail(problem)
		c.unlockState(b)
		return nil
	}
	c.inflight.put(b)
	if c.queue.isClosed() {
		c.inflight.expireAll()
	}
	c.wakeExpire()
	c.proposals.Add(1)
	b.proposal = c.replica.Propose(data)
	return b
}

// compose makes the entry of a batch. What does not fit goes back to the queue.
func (c *committer) compose(b *batch, taken []*pending) []byte {
	var left []*pending
	taken, behindOvertaken := splitBehindOvertaken(taken)
	taken, later := splitAtWithdrawals(taken)
	scripts := slices.ContainsFunc(taken, evaluates)
	// Wait even for a slow tick: a script that runs before it is applied has to run again.
	b.locksState = b.locksState || scripts && c.stateLock.lockWithin(c.opt.RequestTimeout)
	b.seq, b.proposed = c.seq.Add(1), time.Now()
	h := c.header(fsm.KindCommands, b.seq)
	if scripts {
		taken, left = c.evaluate(h, taken)
	}
	data := c.encode(b, h, taken)
	n := len(b.requests)
	left = slices.Concat(taken[n:], left, later, behindOvertaken)
	b.pendings, b.full = taken[:n], len(left) > 0
	c.putBack(left)
	return data
}

// putBack returns requests to the head of the queue, or finishes them if that is closed.
func (c *committer) putBack(ps []*pending) {
	if len(ps) > 0 && !c.queue.putBack(ps) {
		finishAll(ps, ErrClosed)
	}
}

// unlockState unlocks proposer.stateLock if the batch has locked it.
func (c *committer) unlockState(b *batch) {
	if b.locksState {
		b.locksState = false
		c.stateLock.unlock()
	}
}

// encode writes as many requests into an entry as fit, at least one.
func (c *committer) encode(b *batch, h fsm.Header, taken []*pending) []byte {
	c.enc.Begin(h)
	c.addRoom()
	for _, p := range taken {
		if c.enc.Size() >= maxEntryBytes {
			break
		}
		c.enc.AddRequest(p.req)
		b.requests = append(b.requests, p.req)
	}
	c.enc.AddVictims(c.victims(h, c.enc.Size()))
	return c.enc.Finish()
}

// conclude is called with the outcome of a batch's proposal. If the applier has not taken the
// batch, conclude fails its requests, or leaves them in flight until the log tells their fate.
func (c *committer) conclude(b *batch, err error) {
	c.unlockState(b)
	if err != nil && !errors.Is(err, replica.ErrNotRun) {
		c.inflight.tunnels.endAll()
	}
	if term := b.proposal.LostIn(); term != 0 {
		c.inflight.lost(b, term)
		return
	}
	left := c.inflight.take(b.seq) != nil
	switch {
	case left && errors.Is(err, replica.ErrNotRun):
		b.fail(ErrNotLeading)
	case left:
		b.fail(ErrIndeterminate)
	}
	if left || err == nil { // otherwise the applier may still be using b
		c.queue.recycle(b.pendings)
		b.reset()
		c.spare = b
	}
}

// refuseWrites finishes the requests that write if there is no space for them, and
// returns the rest: reads that need an entry, to let keys expire.
func (c *committer) refuseWrites(taken []*pending) []*pending {
	if !c.lacksSpace(0) {
		return taken
	}
	return slices.DeleteFunc(taken, func(p *pending) bool {
		if !slices.ContainsFunc(p.req.Ops, func(op fsm.Op) bool { return op.Grows() }) {
			return false
		}
		p.finish(ErrNoSpace)
		return true
	})
}
