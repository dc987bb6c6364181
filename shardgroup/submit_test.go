package shardgroup

import (
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/resp"
)

// submitted is requests for which nobody waits, and what was told of them.
type submitted struct {
	mu      sync.Mutex
	told    []int // how often, for each
	errs    []error
	replies []*resp.Writer
}

// submit submits n requests together that increment a key.
func (g *trio) submit(s *testMember, n int) *submitted {
	out := &submitted{told: make([]int, n), errs: make([]error, n)}
	var requests []*fsm.Request
	var tell []func(error)
	for i := range n {
		w := new(resp.Writer)
		out.replies = append(out.replies, w)
		requests = append(requests, &fsm.Request{Ops: []fsm.Op{g.op("INCR n")}, W: w})
		tell = append(tell, func(err error) {
			out.mu.Lock()
			defer out.mu.Unlock()
			out.told[i]++
			out.errs[i] = err
		})
	}
	s.Submit(requests, tell)
	return out
}

// check expects that each of them was told once, and returns how many have run.
func (s *submitted) check(t *testing.T, errs ...error) (ran int) {
	t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	for i, n := range s.told {
		if n != 1 {
			t.Errorf("request %d was told %d times", i, n)
		}
		known := s.errs[i] == nil
		for _, err := range errs {
			known = known || errors.Is(s.errs[i], err)
		}
		if !known {
			t.Errorf("request %d: %v", i, s.errs[i])
		}
		if s.errs[i] == nil {
			ran++
		}
	}
	return ran
}

// Requests that are submitted together become one entry, and whoever submitted them is told once
// what became of each, whatever happens to the group.
func TestSubmit(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		l := g.leader()
		before := l.proposals.Load()
		commits := l.Commits().Count
		all := g.submit(l, 5)
		time.Sleep(time.Second)
		if n := l.Commits().Count; n != commits+1 {
			t.Errorf("%d commits are counted", n-commits)
		}
		if ran := all.check(t); ran != 5 || l.proposals.Load() != before+1 {
			t.Errorf("%d ran, in %d entries", ran, l.proposals.Load()-before)
		}
		if got := string(all.replies[4].Bytes()); got != ":5\r\n" {
			t.Errorf("the last reply is %q", got)
		}
		if ran := g.submit(g.followers()[0], 3).check(t, ErrNotLeading); ran != 0 {
			t.Errorf("%d ran on a follower", ran)
		}
		for _, f := range g.followers() {
			g.stop(f)
		}
		onItsWay, waiting := g.submit(l, 2), g.submit(l, 2)
		time.Sleep(time.Minute)
		if ran := onItsWay.check(t, ErrIndeterminate) + waiting.check(t, ErrNotRun,
			ErrIndeterminate); ran != 0 {
			t.Errorf("%d ran without a majority", ran)
		}
	})
	inBubble(t, "a", func(t *testing.T, g *trio) {
		l := g.leader()
		onItsWay, waiting := g.submit(l, 2), g.submit(l, 2)
		g.stop(l)
		onItsWay.check(t, ErrIndeterminate, ErrClosed)
		waiting.check(t, ErrIndeterminate, ErrClosed)
	})
}

// Clients that were answered together and come back late, one after the other, become one entry all
// the same; and one that comes back alone does not wait for long.
func TestLateClientsBecomeOneEntry(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		l := g.leader()
		g.submit(l, 8)
		time.Sleep(time.Second)
		before := l.proposals.Load()
		first := g.submit(l, 4)
		synctest.Wait()
		second := g.submit(l, 4)
		time.Sleep(time.Second)
		if ran := first.check(t) + second.check(t); ran != 8 || l.proposals.Load() != before+1 {
			t.Errorf("%d ran, in %d entries", ran, l.proposals.Load()-before)
		}
		alone := g.submit(l, 1)
		time.Sleep(2*maxWait + time.Millisecond)
		if alone.check(t) != 1 {
			t.Error("a request waits for others that do not come")
		}
	})
}
