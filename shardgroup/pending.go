package shardgroup

import (
	"math"
	"slices"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
)

// pending is one request on its way through consensus. Its owner waits in Do, or gets a callback
// (Submit). It is finished exactly once. Before it is proposed, that is up to the goroutine that
// takes it out of the queue. Afterwards it is up to the applier if that claims the request, and
// otherwise to the goroutine whose Request.Abandon succeeds.
type pending struct {
	req   *fsm.Request
	done  chan error      // capacity 1
	tell  func(err error) // Submit's callback, used instead of done; must not block
	since time.Time

	tunnel    *Tunnel // by which it came, or nil
	overtaken bool    // scripts were put before it once: see splitBehindOvertaken
	part      *Part   // whose place in the queue it is, or nil
}

// finish hands the outcome to the owner. After it p must not be touched.
func (p *pending) finish(err error) {
	if p.tell != nil {
		p.tell(err)
		return
	}
	p.done <- err
}

func finishAll(ps []*pending, err error) {
	for _, p := range ps {
		p.finish(err)
	}
}

// queue holds the requests that no entry carries yet, in order of arrival. One entry is made at a
// time: arm sets how many requests complete the next entry. The call of add that reaches this
// number returns them all, and its caller makes the entry. After that add returns none until arm is
// called again.
type queue struct {
	mu       sync.Mutex // guards what follows
	items    []*pending
	parked   []*pending // they wait for the settlement of the intent: see intents.go
	spare    []*pending // memory for items
	need     int        // requests that complete an entry; 0: one is being made or in flight
	counting bool       // countArrivals was called since the last arm
	arrived  int        // requests added since that call
	closed   bool

	// idle is not nil while the queue is suspended. It is closed once no entry is under way.
	idle chan struct{}

	// onWait, if not nil, is called with mu held when an armed queue first has requests, but too
	// few for an entry.
	onWait func()
}

// add appends ps and returns the requests of an entry if they are complete; false
// means that the queue is closed and ps were not taken.
func (q *queue) add(ps ...*pending) (entry []*pending, ok bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.closed {
		return nil, false
	}
	first := len(q.items) == 0
	q.items = append(q.items, ps...)
	if q.counting {
		q.arrived += len(ps)
	}
	if q.need == 0 || len(q.items) < q.need && (q.idle != nil || !slices.ContainsFunc(ps, leads)) {
		if first && q.need > 0 {
			q.notifyWait()
		}
		return nil, true
	}
	return q.take(), true
}

func (q *queue) notifyWait() {
	if q.onWait != nil {
		q.onWait()
	}
}

// take returns everything. q.mu is held.
func (q *queue) take() []*pending {
	entry := q.items
	q.items, q.spare, q.need = q.spare[:0], nil, 0
	return entry
}

// countArrivals is called before the clients of an entry are answered. Requests that they send
// before arm is called count as new arrivals, so that arm does not wait for these clients a second
// time.
func (q *queue) countArrivals() {
	q.mu.Lock()
	q.counting, q.arrived = true, 0
	q.mu.Unlock()
}

// arm allows the next entry. more is the number of new requests that complete it, counted from the
// last countArrivals or, without one, from this call. arm returns the requests if they are complete
// already, and how many waited; false means that the queue is closed.
func (q *queue) arm(more int) (entry []*pending, waited int, ok bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	waited = max(0, len(q.items)-q.arrived)
	q.counting, q.arrived = false, 0
	q.need = max(1, waited+more)
	if q.closed {
		return nil, waited, false
	}
	if q.idle != nil {
		q.becomeIdle()
		return nil, waited, true
	}
	if len(q.items) >= q.need || slices.ContainsFunc(q.items, leads) {
		entry = q.take()
	} else if len(q.items) > 0 {
		q.notifyWait()
	}
	return entry, waited, true
}

// takeArmed returns the requests that wait, for the entry that arm has allowed; none, if a caller
// of add has made that entry already.
func (q *queue) takeArmed() []*pending {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.need == 0 || len(q.items) == 0 || q.idle != nil {
		return nil
	}
	return q.take()
}

// suspend allows no further entry until resume. The result is closed when none is being made or in
// flight. See stand.go.
func (q *queue) suspend() <-chan struct{} {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.idle = make(chan struct{})
	if q.need > 0 {
		q.becomeIdle()
	}
	return q.idle
}

// becomeIdle arms a suspended queue with a number that add never reaches. q.mu is held.
func (q *queue) becomeIdle() {
	q.need = math.MaxInt
	close(q.idle)
}

// resume ends a suspension. The commit loop's timer makes an entry of the requests that wait,
// unless a further request comes first.
func (q *queue) resume() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.idle, q.need = nil, min(q.need, 1)
	if q.need > 0 && len(q.items) > 0 {
		q.notifyWait()
	}
}

// finished reports whether the queue is closed and no entry is being made.
func (q *queue) finished() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.closed && q.need > 0
}

// putBack returns requests to the head of the queue, in their order. The queue may
// have been closed meanwhile: then it returns false and the caller finishes them.
func (q *queue) putBack(ps []*pending) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.closed {
		return false
	}
	first := len(q.items) == 0
	q.items = slices.Concat(ps, q.items)
	if first && q.need > 0 {
		q.notifyWait()
	}
	return true
}

// recycle gives back the memory of an entry's requests.
func (q *queue) recycle(entry []*pending) {
	clear(entry)
	q.mu.Lock()
	q.spare = entry[:0]
	q.mu.Unlock()
}

// empty reports whether no request waits for an entry.
func (q *queue) empty() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.items) == 0 && len(q.parked) == 0
}

// park keeps requests until unpark. It finishes them if the queue is closed.
func (q *queue) park(ps []*pending) {
	q.mu.Lock()
	closed := q.closed
	if !closed {
		q.parked = append(q.parked, ps...)
	}
	q.mu.Unlock()
	if closed {
		finishAll(ps, ErrClosed)
	}
}

// unpark takes out the parked requests.
func (q *queue) unpark() []*pending {
	q.mu.Lock()
	defer q.mu.Unlock()
	parked := q.parked
	q.parked = nil
	return parked
}

// expire takes out the requests that have waited since before a time.
func (q *queue) expire(before time.Time) []*pending {
	q.mu.Lock()
	defer q.mu.Unlock()
	var late []*pending
	isLate := func(p *pending) bool {
		if !p.since.Before(before) {
			return false
		}
		late = append(late, p)
		return true
	}
	q.parked, q.items = slices.DeleteFunc(q.parked, isLate), slices.DeleteFunc(q.items, isLate)
	return late
}

// drain takes out all requests that wait, except the parked ones.
func (q *queue) drain() []*pending {
	q.mu.Lock()
	defer q.mu.Unlock()
	left := q.items
	q.items = nil
	return left
}

// isClosed reports whether the queue is closed.
func (q *queue) isClosed() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.closed
}

// close refuses further requests and returns those that waited.
func (q *queue) close() []*pending {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.closed = true
	left := append(q.parked, q.items...)
	q.items, q.parked = nil, nil
	return left
}
