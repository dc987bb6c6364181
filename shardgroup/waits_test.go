package shardgroup

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// waiting is a request of a client that waits for a list.
func (g *trio) waiting(line string, end func(fsm.Ending, *resp.Writer)) *fsm.Request {
	g.t.Helper()
	op := g.op(line)
	op.Waits = true
	return &fsm.Request{Ops: []fsm.Op{op}, W: new(resp.Writer), Waiting: &fsm.Waiting{End: end}}
}

// A client whose time is over hears of it soon, whether somebody waits for its request or not.
func TestWaitsEndInTime(t *testing.T) {
	const wait, late = 30 * time.Millisecond, 25 * time.Millisecond
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		l := g.leader()
		for _, submits := range []bool{false, true} {
			for range 10 {
				ended, began := make(chan fsm.Ending, 1), time.Now()
				r := g.waiting("BLPOP list 0.03", func(how fsm.Ending, _ *resp.Writer) {
					ended <- how
				})
				if submits {
					l.Submit([]*fsm.Request{r}, []func(error){func(error) {}})
				} else if err := l.Do(r); err != nil {
					t.Fatal(err)
				}
				how := <-ended
				if took := time.Since(began); how != fsm.EndTimeout || took > wait+late {
					t.Errorf("submitted: %v; it ended after %v: %v", submits, took, how)
				}
				time.Sleep(7 * time.Millisecond)
			}
		}
	})
}

// A client that was told that the outcome is unknown gets nothing later, also if its command had
// been applied by then.
func TestWaitOfUnknownOutcomeEnds(t *testing.T) {
	inBubble(t, "a", func(t *testing.T, g *trio) {
		l, free := g.leader(), make(chan struct{})
		time.Sleep(time.Second)
		l.disk.SetStandstill(func() { <-free })
		r := g.waiting("BLPOP list 0", func(how fsm.Ending, _ *resp.Writer) {
			t.Logf("ended: %v", how)
		})
		r.Waiting.Gone = func() bool { return true } // or it would wait for the disk
		if err := l.Do(r); !errors.Is(err, ErrIndeterminate) {
			t.Fatalf("the disk stands still, and the outcome is %v", err)
		}
		l.disk.SetStandstill(nil)
		close(free)
		time.Sleep(time.Second)
		if got, err := g.do("RPUSH list a"); got != ":1\r\n" || err != nil {
			t.Fatalf("%q, %v", got, err)
		}
		if got, err := g.do("LLEN list"); got != ":1\r\n" || err != nil {
			t.Errorf("%q, %v: nobody got the element", got, err)
		}
	})
}

// The leader loop runs however often clients begin to wait, as the workers of a busy queue do.
func TestDutiesWhileClientsBeginToWait(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		l, leaves := g.leader(), g.followers()[0]
		if _, err := g.Change(t.Context(), slotmap.SetLeaving(leaves.node)); err != nil {
			t.Fatal(err)
		}
		for range 1000 {
			r := g.waiting("BLPOP jobs 0", func(fsm.Ending, *resp.Writer) {})
			if err := l.Do(r); err != nil {
				t.Fatal(err)
			}
			if _, err := g.doOn(l, "RPUSH jobs a"); err != nil {
				t.Fatal(err)
			}
			time.Sleep(minTick / 2) // waits begin more often than its rounds are due
			if l.replica.HasLeft(leaves.opt.ServerID) {
				return
			}
		}
		t.Error("a replica that is being forgotten is still a member after ten seconds")
	})
}

// In the names of requests, a and b block, A and B withdraw them, p is a push and s a script.
// m is a b that pushes, as BLMOVE does.
func TestSplitAtWithdrawals(t *testing.T) {
	a, b := &fsm.Waiting{}, &fsm.Waiting{}
	push := []fsm.Op{{Spec: &command.Spec{Flags: command.Write}}}
	move := []fsm.Op{{Spec: &command.Spec{Flags: command.Write | command.DenyOOM}}}
	script := &command.Spec{Flags: command.Script, Do: command.Plain(func(*command.Ctx) {})}
	requests := map[rune]*pending{
		'p': {req: &fsm.Request{Ops: push}},
		's': {req: &fsm.Request{Ops: []fsm.Op{{Spec: script}}}},
		'a': {req: &fsm.Request{Ops: push, Waiting: a}},
		'b': {req: &fsm.Request{Ops: push, Waiting: b}},
		'm': {req: &fsm.Request{Ops: move, Waiting: b}},
		'A': {req: &fsm.Request{Ops: []fsm.Op{a.Withdraw(fsm.EndGone)}}},
		'B': {req: &fsm.Request{Ops: []fsm.Op{b.Withdraw(fsm.EndGone)}}},
	}
	named := func(names string) (all []*pending) {
		for _, name := range names {
			all = append(all, requests[name])
		}
		return all
	}
	for _, c := range []struct{ taken, now, later string }{
		{"aps", "aps", ""}, {"sAp", "sAp", ""}, {"Asp", "Ap", "s"}, {"Aa", "Aa", ""},
		{"paAbs", "pa", "Abs"}, {"aApbB", "ab", "ApB"}, {"aAmB", "a", "AmB"},
	} {
		now, later := splitAtWithdrawals(named(c.taken))
		if !slices.Equal(now, named(c.now)) || !slices.Equal(later, named(c.later)) {
			t.Errorf("%s is not split into %s and %s", c.taken, c.now, c.later)
		}
	}
}
