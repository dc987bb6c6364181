package cross

import (
	"context"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/slotmap"
)

const (
	// A batch takes further jobs for gatherTime, and until it has gatherBytes of steps and results.
	gatherTime  = 10 * time.Millisecond
	gatherBytes = 1 << 20
	// A group has a quarter of the node time-out to open its part. That doubles with each failure,
	// up to maxDoublings times, and halves after calmTime without one.
	patienceParts = 4
	maxDoublings  = 4
	calmTime      = 2 * time.Second
	// failurePause lets a group recover before the commands that wait here run again.
	failurePause = 2 * time.Millisecond
)

// Job is a forwarded request. Its ticket needs no term.
type Job struct {
	Request *fsm.Request
	Client  Client

	withdrawn atomic.Bool
	ops       int     // how many of the request's may run; 0: all
	waiter    *waiter // nil unless it waits here
}

// Coordinator runs the batches of a node while that leads the anchor.
type Coordinator struct {
	dep   Deps
	wake  chan struct{} // capacity 1
	turn  chan struct{} // has a token while a batch runs, or during a Hold; capacity 1
	tasks sync.WaitGroup

	batches, ops, aborts atomic.Uint64
	waiting              atomic.Int64

	mu    sync.Mutex // guards what follows; nothing is called under it
	jobs  []*Job
	ended []*Job // they were withdrawn, or their time is over
	rung  []fsm.AlarmKey
	reset bool                     // alarms may have been lost
	slow  map[slotmap.GroupID]bool // see probe
	heard map[Group]bool           // a goroutine awaits its alarms

	// Only Run's goroutine uses the rest.
	waiters   waiters
	scripter  *fsm.Scripter
	mostOps   int // in a batch; it halves when one is crowded, and doubles when one had room
	doublings int
	failed    time.Time // when doublings last changed
}

// New returns a Coordinator. It does nothing until Run is called.
func New(d Deps) *Coordinator {
	return &Coordinator{dep: d, wake: make(chan struct{}, 1), waiters: newWaiters(d.Map),
		turn: make(chan struct{}, 1), slow: map[slotmap.GroupID]bool{}, heard: map[Group]bool{},
		mostOps: math.MaxInt}
}

// Stats returns the counters.
func (c *Coordinator) Stats() Stats {
	return Stats{c.batches.Load(), c.ops.Load(), c.aborts.Load(), int(c.waiting.Load())}
}

// Submit queues jobs. The slice is not kept.
func (c *Coordinator) Submit(jobs []*Job) { c.note(func() { c.jobs = append(c.jobs, jobs...) }) }

// Withdraw ends the wait of a blocking command, unless a batch is about to serve it.
func (c *Coordinator) Withdraw(j *Job) {
	j.withdrawn.Store(true)
	c.note(func() { c.ended = append(c.ended, j) })
}

// note calls f under the lock, and wakes Run.
func (c *Coordinator) note(f func()) {
	c.mu.Lock()
	f()
	c.mu.Unlock()
	select {
	case c.wake <- struct{}{}:
	default:
	}
}

// Hold returns when the running batch has ended. No other begins until release is called, which
// must be soon, and only once.
func (c *Coordinator) Hold(ctx context.Context) (release func(), err error) {
	select {
	case c.turn <- struct{}{}:
		return func() { <-c.turn }, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// Run runs batches until ctx ends.
func (c *Coordinator) Run(ctx context.Context) {
	defer c.tasks.Wait()
	var jobs []*Job
	for ctx.Err() == nil {
		if jobs = c.gather(jobs); len(jobs) > 0 || c.waiters.due() {
			c.turn <- struct{}{}
			jobs = c.runBatch(ctx, jobs)
			<-c.turn
			continue
		}
		select {
		case <-c.wake:
		case <-ctx.Done():
		}
	}
	c.waiters.stopTimers()
}

// gather takes what other goroutines have noted, and appends the new jobs.
func (c *Coordinator) gather(jobs []*Job) []*Job {
	c.mu.Lock()
	jobs = append(jobs, c.jobs...)
	clear(c.jobs)
	ended, rung, reset := c.ended, c.rung, c.reset
	c.jobs, c.ended, c.rung, c.reset = c.jobs[:0], nil, nil, false
	c.mu.Unlock()
	for _, j := range ended {
		if j.waiter != nil && j.withdrawn.Load() {
			c.endWait(j, fsm.EndGone)
		} else if j.waiter != nil {
			c.endWait(j, fsm.EndTimeout)
		}
	}
	c.waiters.wake(rung, reset)
	c.waiting.Store(int64(c.waiters.count))
	return jobs
}

// runBatch runs the waiters that are due and some of the jobs. It returns the jobs that are left.
func (c *Coordinator) runBatch(ctx context.Context, jobs []*Job) (left []*Job) {
	b := c.newBatch(ctx)
	b.serveWaiters(c.waiters.takeDue()...)
	for ; len(jobs) > 0 && b.hasRoom(); jobs = jobs[1:] {
		b.take(jobs[0])
	}
	b.flush()
	verdict := Aborted
	if b.intact() {
		verdict = b.finish()
	} else {
		b.endAll(Drop)
	}
	switch {
	case verdict == Committed:
		c.conclude(b)
		return jobs
	case verdict == Aborted && b.failure == nil:
		left = c.takeOut(b)
	default:
		c.giveUp(b, verdict)
	}
	c.aborts.Add(1)
	c.waiters.woken = append(c.waiters.woken, b.served...)
	return append(left, jobs...)
}

// conclude does what remains after the jobs of a committed batch were answered.
func (c *Coordinator) conclude(b *batch) {
	for _, t := range b.turns {
		c.ops.Add(uint64(t.ran))
		switch j := t.job; {
		case t.waits == nil:
			c.waiters.remove(j)
		case j.waiter == nil:
			c.beginWait(j, t.waits)
		default:
			j.waiter.due = false
		}
	}
	if len(b.parts) > 0 {
		c.batches.Add(1)
	}
	for _, p := range b.parts {
		if p.alarmed {
			c.listen(b.ctx, p.group)
		}
	}
	if b.ops >= c.mostOps && b.bytes < gatherBytes {
		c.mostOps *= 2
	}
	if c.doublings > 0 && time.Since(c.failed) > calmTime {
		c.doublings, c.failed = c.doublings-1, time.Now()
	}
}

// takeOut deals with the ops that have spoiled a batch, and returns the jobs to run again.
func (c *Coordinator) takeOut(b *batch) (again []*Job) {
	if b.crowded {
		c.mostOps = max(b.ops/2, 1)
	}
	for _, t := range b.turns {
		switch j := t.job; {
		case t.spoiled && t.spoiledAt == 0 && t.problem == "":
			c.sendBack(j)
		case t.spoiled && t.spoiledAt == 0:
			c.fail(j, t.problem)
		case j.waiter == nil:
			if again = append(again, j); t.spoiled {
				j.ops = t.spoiledAt
			}
		}
	}
	return again
}

// giveUp lets the jobs of a batch go in which a group has failed.
func (c *Coordinator) giveUp(b *batch, verdict Verdict) {
	c.dep.Logger.Debug("a batch across masters was given up", "error", b.failure)
	for _, t := range b.turns {
		if verdict == Unknown {
			c.waiters.remove(t.job)
		} else if t.job.waiter == nil {
			c.sendBack(t.job)
		}
	}
	c.doublings, c.failed = min(c.doublings+1, maxDoublings), time.Now()
	for _, p := range b.parts {
		if p.unopened {
			c.probe(b.ctx, p)
		}
	}
	select {
	case <-time.After(failurePause + rand.N(failurePause)):
	case <-b.ctx.Done():
	}
}

// sendBack tells the proxy that a job did not run.
func (c *Coordinator) sendBack(j *Job) {
	if j.waiter != nil {
		c.endWait(j, fsm.EndNewTerm)
	} else {
		j.Client.Answer(fsm.Receipt{})
	}
}

// fail answers the first op of a job with an error. One that is only here with its pipeline is sent
// back instead, since its own group has other limits.
func (c *Coordinator) fail(j *Job, text string) {
	op := &j.Request.Ops[0]
	if op.Slot >= 0 && len(op.Watch) == 0 && !slices.ContainsFunc(op.Queue, overAllSlots) {
		c.sendBack(j)
		return
	}
	c.waiters.remove(j)
	j.Request.W.Reset()
	j.Request.W.Error(errorFor(op, text))
	j.Client.Answer(fsm.Receipt{Ran: 1})
}

func overAllSlots(op fsm.Op) bool { return op.Spec != nil && op.Spec.Flags.Has(command.AllSlots) }

func (c *Coordinator) patience() time.Duration {
	return c.dep.NodeTimeout() / patienceParts << c.doublings
}

// probe keeps a group out of batches until it has opened a part by itself, so that a busy group
// does not hold the others still again and again.
func (c *Coordinator) probe(ctx context.Context, p *part) {
	c.note(func() { c.slow[p.id] = true })
	b, patience := fsm.Batch{Number: newNumber()}, c.patience()
	c.tasks.Go(func() {
		defer c.note(func() { delete(c.slow, p.id) })
		for ctx.Err() == nil && c.reach(p.id) == p.group {
			if _, _, err := p.group.Run(ctx, b.Number, patience, nil); err == nil {
				_ = p.group.End(ctx, b, Drop) // or it times out
				return
			}
			select {
			case <-time.After(patience / patienceParts):
			case <-ctx.Done():
			}
		}
	})
}

// reach returns the leader of a group, or nil.
func (c *Coordinator) reach(id slotmap.GroupID) Group {
	if own := c.dep.Anchor(id); own != nil {
		return own
	}
	return c.dep.Group(id)
}

// usable is reach for a batch.
func (c *Coordinator) usable(id slotmap.GroupID) Group {
	c.mu.Lock()
	slow := c.slow[id]
	c.mu.Unlock()
	if slow {
		return nil
	}
	return c.reach(id)
}

// newNumber returns the number of a batch. Two may be the same once in 2^63.
func newNumber() uint64 { return rand.Uint64() | 1 }
