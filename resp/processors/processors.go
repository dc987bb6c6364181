// Package processors has semaphores that bound how many jobs run at once: as many as there are
// processors. To "take a processor" is to acquire such a semaphore.
//
// The Go scheduler gives each goroutine up to 10 ms at a time. With a hundred long jobs from a
// hundred connections, a leader would send no heartbeat for longer than the election time. So all
// work that a client can cause takes a processor first, unless it is quick. A job must not hold a
// processor while it waits for something else, except as Short allows.
//
// Long is for jobs that may take long, such as reads of many elements. They get processors in the
// order in which they came, within their Class.
//
// Short is for a steady flow of short jobs: what a connection does between two reads. It differs in
// two ways:
//
//   - Busy clients queue in a class of their own, so that a client with little to do waits for one
//     of them and not for all.
//   - A job may block, on a lock for example, while it holds a processor. If all holders did, no
//     other client would be served. So a waiting job checks whether any processor was freed lately.
//     If none was, the holders no longer count, and as many other jobs may run. Their later calls
//     of Free, recognized by Taken, free nothing.
package processors

import (
	"context"
	"runtime"
	"slices"
	"sync"
	"time"
)

// Long are the processors of one kind of long jobs. The zero value is ready.
type Long struct{ processors }

// HalfLong returns a Long that uses only half of the processors, leaving the rest to other work.
func HalfLong() *Long { return &Long{processors{half: true}} }

// Short are the processors of one kind of short jobs. The zero value is ready.
type Short struct{ processors }

// processors is the semaphore for one kind of job. Its capacity is GOMAXPROCS, at least two.
type processors struct {
	half bool // halves the capacity

	mu      sync.Mutex            // guards what follows
	running int                   // jobs that hold a processor
	present Taken                 // their token; passOver changes it
	waiting [classes][]chan Taken // queued jobs; empty while a processor is free
	latest  Class                 // the class of the last job that left a queue

	ended  bool      // a job has ended since the last call of passOver
	seenAt time.Time // when passOver last saw ended set, or reset running
}

// Taken is the token that Short.Take returns and Short.Free needs. It tells whether the job still
// counts as a holder.
type Taken int

// Class is the queue in which a job waits. While jobs of both classes wait they get
// processors alternately.
type Class uint8

// The classes.
const (
	First Class = iota // for clients that have little to do, and for Long.Take
	Later              // for busy clients, and for the later steps of a long job

	classes
)

// least is how many jobs of a kind run at once in any case.
const least = 2

const (
	cancelPoll = 100 * time.Millisecond // how often a waiting job checks whether to give up
	shortJob   = 20 * time.Millisecond  // a short job that takes longer is assumed to be blocked
)

// Take waits for a processor, in FIFO order, and reports whether it got one. It gives up when ctx
// ends, or soon after over returns true. over may be nil.
func (p *Long) Take(ctx context.Context, over func() bool) bool {
	_, ok := p.take(ctx, First, cancelPoll, over)
	return ok
}

// TakeAs is Take for a job of the given class. Only the end of ctx ends the wait.
func (p *Long) TakeAs(ctx context.Context, c Class) bool {
	_, ok := p.take(ctx, c, cancelPoll, nil)
	return ok
}

// Free gives a processor back.
func (p *Long) Free() { p.free(0) }

// Take waits for a processor, and reports whether it got one. Only the end of ctx ends the wait.
func (p *Short) Take(ctx context.Context, c Class) (taken Taken, ok bool) {
	return p.take(ctx, c, shortJob, func() bool { p.passOver(); return false })
}

// Free gives a processor back.
func (p *Short) Free(taken Taken) { p.free(taken) }

func (p *processors) free(taken Taken) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.freeLocked(taken)
}

// freeLocked is free for a caller that holds p.mu.
func (p *processors) freeLocked(taken Taken) {
	if taken == p.present {
		p.running--
		p.ended = true
		p.next()
	}
}

// take waits for a processor. While it waits it polls over at the interval every.
func (p *processors) take(
	ctx context.Context, c Class, every time.Duration, over func() bool,
) (taken Taken, ok bool) {
	taken, comes := p.ask(c)
	if comes == nil {
		return taken, true
	}
	var look <-chan time.Time
	if over != nil { // thousands of jobs may wait, and their ticks slow down those that run
		ticker := time.NewTicker(every)
		defer ticker.Stop()
		look = ticker.C
	}
	for {
		select {
		case taken = <-comes:
			// The runtime runs a newly woken goroutine ahead of the other runnable ones. Without
			// yielding, a chain of jobs that wake each other would starve them.
			runtime.Gosched()
			return taken, true
		case <-ctx.Done():
			p.withdraw(comes)
			return 0, false
		case <-look:
			if over() {
				p.withdraw(comes)
				return 0, false
			}
		}
	}
}

// passOver stops counting the running jobs if none has ended for shortJob, so that waiting jobs can
// start.
func (p *processors) passOver() {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	switch {
	case p.ended:
		p.ended, p.seenAt = false, now
	case now.Sub(p.seenAt) >= shortJob:
		p.seenAt = now
		p.running = 0
		p.present++
		p.next()
	}
}

// ask takes a free processor, or queues the job and returns the channel that will grant it one.
func (p *processors) ask(c Class) (taken Taken, comes chan Taken) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.any() {
		p.running++
		return p.present, nil
	}
	comes = make(chan Taken, 1)
	p.waiting[c] = append(p.waiting[c], comes)
	return 0, comes
}

// any reports whether a processor is free.
func (p *processors) any() bool {
	most := max(runtime.GOMAXPROCS(0), least)
	if p.half {
		most /= 2
	}
	return p.running < most
}

// withdraw removes a job that has given up from its queue.
func (p *processors) withdraw(comes chan Taken) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for c, waiting := range p.waiting {
		if i := slices.Index(waiting, comes); i >= 0 {
			p.waiting[c] = slices.Delete(waiting, i, i+1)
			return
		}
	}
	p.freeLocked(<-comes) // the job was granted a processor meanwhile
}

// next grants the free processors to waiting jobs. p.mu is held.
func (p *processors) next() {
	for p.any() {
		c := classes - 1 - p.latest // the other class
		if len(p.waiting[c]) == 0 {
			c = p.latest
		}
		if len(p.waiting[c]) == 0 {
			return
		}
		p.waiting[c][0] <- p.present
		p.waiting[c] = p.waiting[c][1:]
		p.latest = c
		p.running++
	}
}
