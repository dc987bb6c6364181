// Package processors has semaphores that bound how many jobs run at once: as many as there are
// processors. To "take a processor" is to acquire such a semaphore.
//
// The Go scheduler gives each goroutine up to 10 ms at a time. With a hundred long jobs from a
// hundred connections, a leader would send no heartbeat for longer than the election time. So all
// work that a client can cause takes a processor first, unless it is quick. A job must not hold a
// processor while it waits for something else.
//
// Long is for jobs that may take long, such as reads of many elements. They get processors in the
// order in which they came.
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

// HalfLong is Long with half as many: the others are left to everything else.
func HalfLong() *Long { return &Long{processors{half: true}} }

// Short are the processors of one kind of short jobs. The zero value is ready.
type Short struct{ processors }

// processors are those of one kind of jobs: as many as there are, and two in any case.
type processors struct {
	half bool // only half as many

	mu      sync.Mutex            // guards what follows
	running int                   // jobs that count
	present Taken                 // theirs
	waiting [classes][]chan Taken // by which processors come. Nobody waits while one is free
	latest  Class                 // of whoever had to wait and got one last

	ended  bool      // a job has, since passOver looked
	seenAt time.Time // when passOver last found that, or passed over those that ran
}

// Taken is the token that Short.Take returns and Short.Free needs. It tells whether the job still
// counts as a holder.
type Taken int

// Class is the queue in which a short job waits. While jobs of both classes wait they get
// processors alternately.
type Class uint8

// The classes.
const (
	First Class = iota // for clients that have little to do
	Later              // for those that have much

	classes
)

// least is how many jobs of a kind run at once in any case.
const least = 2

const (
	cancelPoll = 100 * time.Millisecond // how often a waiting job checks whether to give up
	shortJob   = 20 * time.Millisecond  // no short job takes longer, but by mistake
)

// Take waits for a processor, in the order of the calls, and reports whether it has come. It gives
// up when ctx ends, or soon after over says so. Nil: nothing else ends the wait.
func (p *Long) Take(ctx context.Context, over func() bool) bool {
	_, ok := p.take(ctx, First, cancelPoll, over)
	return ok
}

// Free gives a processor back.
func (p *Long) Free() { p.free(0) }

// Take waits for a processor, and reports whether it has come. Only the end of ctx ends the wait.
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

// freeLocked is free for who holds p.mu.
func (p *processors) freeLocked(taken Taken) {
	if taken == p.present {
		p.running--
		p.ended = true
		p.next()
	}
}

// take waits for a processor. As long as it does it calls over each time that every has passed.
func (p *processors) take(
	ctx context.Context, c Class, every time.Duration, over func() bool,
) (taken Taken, ok bool) {
	taken, comes := p.ask(c)
	if comes == nil {
		return taken, true
	}
	look := time.NewTicker(every)
	defer look.Stop()
	for {
		select {
		case taken = <-comes:
			// The runtime lets a goroutine that was just woken run before all that are ready. These
			// would wait for as long as one job follows the other.
			runtime.Gosched()
			return taken, true
		case <-ctx.Done():
			p.withdraw(comes)
			return 0, false
		case <-look.C:
			if over != nil && over() {
				p.withdraw(comes)
				return 0, false
			}
		}
	}
}

// passOver lets others run if no job has ended for shortJob.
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

// ask takes a processor if one is there, or else returns the channel by which it comes.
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

// withdraw is called by who does not wait any more.
func (p *processors) withdraw(comes chan Taken) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for c, waiting := range p.waiting {
		if i := slices.Index(waiting, comes); i >= 0 {
			p.waiting[c] = slices.Delete(waiting, i, i+1)
			return
		}
	}
	p.freeLocked(<-comes) // it has come meanwhile
}

// next gives the processors that are free to those who wait. p.mu is held.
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
