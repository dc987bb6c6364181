package shardgroup

import (
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
)

// scripts has the scripts that run here. One that may write is evaluated while an entry is made
// (see fsm/evaluate.go), one that only reads delays the next entry. Either way other requests wait.
// When a script has run for longer than busy-reply-threshold they are answered BUSY, and so is
// every request that comes before the script has ended or was killed.
type scripts struct {
	*base
	queue *queue // whose requests are answered BUSY

	mu      sync.Mutex                    // guards what follows
	running map[*fsm.Evaluation]time.Time // since when
	closed  bool

	busy atomic.Int32 // how many have been running for too long
}

const (
	// evaluationTime is how long scripts of one entry may take together: the answer to the first of
	// them waits for the last.
	evaluationTime = 10 * time.Millisecond
	// deposedInterval is how often a member checks that it still leads while a script that may
	// write runs. If not it ends the script, which cannot commit and delays the new leader's
	// entries.
	deposedInterval = time.Second
	// longEvaluation is after how long an evaluation the entry takes no other writes. Its time is from
	// before the scripts, so a lock with a short TTL would be granted when it has expired.
	longEvaluation = 2 * evaluationTime
	// killAfter is from when on a script can be killed, even if others do not get BUSY yet.
	killAfter = time.Second
	// stateLockTime is how long a tick or an eviction waits for scripts before it is left out.
	stateLockTime = 100 * time.Millisecond
)

var errScriptsRun = errors.New("scripts are being evaluated")

// stateLock keeps the state unchanged from the evaluation of scripts until their entry is applied.
// The leader's own entries need it too, even if they change no key. Otherwise, where keys expire
// all the time, a tick would come in between again and again, and a long script would have to be
// evaluated anew each time, also after it was killed. A part holds the lock likewise (parts.go).
type stateLock chan struct{} // capacity 1

// lockWithin takes the lock, and reports whether it got it within limit.
func (s stateLock) lockWithin(limit time.Duration) bool {
	select {
	case s <- struct{}{}:
		return true
	default:
	}
	t := time.NewTimer(limit)
	defer t.Stop()
	select {
	case s <- struct{}{}:
		return true
	case <-t.C:
		return false
	}
}

func (s stateLock) unlock() { <-s }

// scriptBegins is called by the machine when a script begins. The machine calls ended afterwards.
func (s *scripts) scriptBegins(e *fsm.Evaluation) (ended func()) {
	s.mu.Lock()
	if s.running == nil {
		s.running = make(map[*fsm.Evaluation]time.Time)
	}
	s.running[e] = time.Now()
	if s.closed {
		e.End()
	}
	s.mu.Unlock()
	notBusy := s.tellBusyLater(e)
	watch := time.AfterFunc(deposedInterval, func() { s.endIfDeposed(e) })
	return func() {
		watch.Stop()
		s.mu.Lock()
		delete(s.running, e)
		s.mu.Unlock()
		notBusy()
	}
}

// endIfDeposed ends scripts that may write when this member does not lead any more.
func (s *scripts) endIfDeposed(e *fsm.Evaluation) {
	for e.Writes() && s.Leading() {
		select {
		case <-e.Done():
			return
		case <-time.After(deposedInterval):
		}
	}
	if e.Writes() {
		e.End()
	}
}

// EndScripts ends all scripts, and those that are yet to begin: the member is about to be closed,
// and the connection of a script without an end cannot be closed before.
func (s *scripts) EndScripts() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	for e := range s.running {
		e.End()
	}
}

// busyAfter returns Options.BusyAfter; 0: the group never answers BUSY.
func (o *Options) busyAfter() time.Duration {
	if o.BusyAfter == nil {
		return 0
	}
	return o.BusyAfter()
}

// tellBusyLater makes the group answer BUSY once the script has run for Options.BusyAfter, until
// end is called.
func (s *scripts) tellBusyLater(e *fsm.Evaluation) (end func()) {
	limit := s.opt.busyAfter()
	if limit <= 0 {
		return func() {}
	}
	told := make(chan struct{})
	t := time.AfterFunc(limit, func() {
		defer close(told)
		s.log.Warn("a script has been running for too long; SCRIPT KILL ends it", "for", limit)
		s.busy.Add(1)
		e.TellBusy()
		finishAll(s.queue.drain(), ErrBusy)
	})
	return func() {
		if !t.Stop() {
			<-told
			s.busy.Add(-1)
		}
	}
}

// Busy reports whether a script has been running for so long that requests are answered BUSY.
func (s *scripts) Busy() bool { return s.busy.Load() > 0 }

// RunningScript returns the command whose script has been running for longest, and for how long;
// nil: there is none.
func (s *scripts) RunningScript() (command [][]byte, since time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for e, began := range s.running {
		if c := e.Command(); c != nil && time.Since(began) >= since {
			command, since = c, time.Since(began)
		}
	}
	return command, since
}

// KillScript ends the running scripts that take long, which then have done nothing, and reports
// whether there was one. It waits to see which those are: client libraries send SCRIPT KILL to all
// masters, and it must not hit the short scripts of the others.
func (s *scripts) KillScript() (killed bool) {
	s.mu.Lock()
	running := maps.Clone(s.running)
	s.mu.Unlock()
	maps.DeleteFunc(running, func(e *fsm.Evaluation, _ time.Time) bool {
		return e.Command() == nil // it only waits for another script
	})
	older := func(a, b *fsm.Evaluation) int { return running[a].Compare(running[b]) }
	for _, e := range slices.SortedFunc(maps.Keys(running), older) {
		select {
		case <-e.Done():
			continue
		case <-e.Busy():
		case <-time.After(time.Until(running[e].Add(killAfter))):
		}
		e.Stop()
		killed = true
	}
	return killed
}

// evaluate runs scripts among the requests of the next entry, whose header is h: as many as the
// entry has room for, and as run within evaluationTime. It returns the requests in the order in
// which the entry takes them, and those that are left for the next one.
func (c *committer) evaluate(h fsm.Header, taken []*pending) (ready, left []*pending) {
	var scripts, others []*pending
	var requests []*fsm.Request
	for _, p := range taken {
		switch {
		case !evaluates(p):
			p.overtaken = true
			others = append(others, p)
		case p.req.Dismissed != nil && p.req.Dismissed():
			// Scripts may wait for minutes behind each other, and their user may be deleted by then.
			finishAll([]*pending{p}, ErrDismissed)
		default:
			scripts, requests = append(scripts, p), append(requests, p.req)
		}
	}
	if len(scripts) == 0 {
		return others, nil
	}
	began := time.Now()
	n := c.Machine().Evaluate(h, requests, func(bytes int) bool {
		return bytes < maxEntryBytes && time.Since(began) < evaluationTime
	})
	if n == 0 { // see EndScripts and endIfDeposed
		finishAll(scripts, ErrClosed)
		return others, nil
	}
	now := time.Now()
	for _, p := range taken { // the time spent on scripts does not count for RequestTimeout
		p.since = now
	}
	if limit := c.opt.busyAfter(); limit > 0 && now.Sub(began) >= limit {
		// Many clients may have sent the same endless script. Each would need its own SCRIPT KILL.
		finishAll(scripts[n:], ErrBusy)
		scripts = scripts[:n]
	}
	ready = c.parkInterrupted(scripts[:n:n])
	if now.Sub(began) > longEvaluation {
		return ready, append(others, scripts[n:]...)
	}
	return append(ready, others...), scripts[n:]
}

// splitBehindOvertaken returns the requests that the next entry may take, and those that wait.
// Scripts stand first in an entry, and may fill it. A request that they have pushed out once goes
// before further ones, or scripts that write much would keep it waiting for ever.
func splitBehindOvertaken(taken []*pending) (now, later []*pending) {
	behind := false
	for i, p := range taken {
		if behind && evaluates(p) {
			return taken[:i], taken[i:]
		}
		behind = behind || p.overtaken
	}
	return taken, nil
}

func evaluates(p *pending) bool { return p.req.Evaluates() }

// requeue puts back requests whose scripts have to run again, because the state changed between
// their evaluation and their entry.
func (c *committer) requeue(stale []*pending) {
	for _, p := range stale {
		p.req.Requeue()
	}
	c.putBack(stale)
}
