package replica

import (
	"errors"
	"strconv"
	"testing"
	"time"
)

// A replica that has just started knows what it has stored, and not yet how much of it is
// committed: it must not say that it is there again before a leader has told it.
func TestRestored(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		l := g.leader()
		for range 5 {
			if err := g.put(l, "entry"); err != nil {
				t.Fatal(err)
			}
		}
		follower := g.members[0]
		if follower == l {
			follower = g.members[1]
		}
		g.eventually("the follower has all", func() bool {
			return follower.Restored() && len(follower.fsm.all()) >= 5
		})
		had := len(follower.fsm.all())
		for _, m := range g.members {
			m.shutdown()
		}
		follower.restart()
		if follower.Restored() {
			t.Error("a member that has heard of no leader says that its state is as it was")
		}
		for _, m := range g.members {
			if m != follower {
				m.restart()
			}
		}
		g.eventually("the state is as it was", follower.Restored)
		if n := len(follower.fsm.all()); n < had {
			t.Errorf("restored with %d entries of %d", n, had)
		}
	})
}

// A member that begins without data has its state only when it has what was there when it came, and
// not when the beginning of the log has arrived.
func TestRestoredNewcomer(t *testing.T) {
	inBubble(t, "a b", func(t *testing.T, g *trio) {
		l := g.leader()
		const entries = 5 * DefaultMaxAppend
		for i := range entries {
			g.mustPut(l, strconv.Itoa(i))
		}
		g.net.Delay(l.name, "c", 50*time.Millisecond)
		c := g.join("c")
		if err := l.AddLearner(c.options.ID); err != nil {
			t.Fatal(err)
		}
		g.eventually("its state is there", func() bool {
			have := len(c.fsm.all())
			if c.Restored() && have < entries-DefaultMaxAppend {
				t.Fatalf("it has %d entries of %d", have, entries)
			}
			return c.Restored()
		})
	})
}

// A leader whose state machine knows only the members from before a server came does not let that
// server go while its removal is not committed.
func TestHasLeftAfterARestart(t *testing.T) {
	inBubble(t, "a b", func(t *testing.T, g *trio) {
		l := g.leader()
		other := g.others(l)[0]
		if err := errors.Join(l.TakeSnapshot(), l.AddLearner("x:1")); err != nil {
			t.Fatal(err)
		}
		other.crash()
		if l.raft.RemoveServer("x:1", 0, 0).Error() == nil {
			t.Fatal("the removal is committed")
		}
		l.crash()
		l.deaf = true // it proposes nothing, like a witness
		l.restart()
		other.restart()
		other.slowLog(100 * time.Millisecond)
		g.expectLeftAt(l, "x:1", l.LastIndex())
	})
}

// The same holds for a leader that has committed in its term, and applies slowly.
func TestHasLeftWhileApplying(t *testing.T) {
	inBubble(t, "a b", func(t *testing.T, g *trio) {
		l := g.leader()
		release := make(chan struct{})
		defer close(release)
		l.fsm.mu.Lock()
		l.fsm.onApply = func(uint64, string) { <-release }
		l.fsm.mu.Unlock()
		last := l.LastIndex()
		l.Propose([]byte("slow"))
		g.eventually("the entry", func() bool { return l.CommitIndex() == last+1 })
		l.raft.AddNonvoter("x:1", "x:1", 0, 0)
		g.eventually("the learner", func() bool { return l.CommitIndex() == last+2 })
		g.others(l)[0].slowLog(100 * time.Millisecond)
		l.raft.RemoveServer("x:1", 0, 0)
		g.expectLeftAt(l, "x:1", last+3)
	})
}

// RESET asks more than once, so the answer must not change while another server comes or goes.
func TestHasLeftDuringTheNextChange(t *testing.T) {
	inBubble(t, "a b", func(t *testing.T, g *trio) {
		l := g.leader()
		if err := errors.Join(l.AddLearner("x:1"), l.Remove(t.Context(), "x:1")); err != nil {
			t.Fatal(err)
		}
		g.others(l)[0].slowLog(100 * time.Millisecond)
		last := l.LastIndex()
		l.raft.AddNonvoter("y:1", "y:1", 0, 0)
		g.eventually("the next change", func() bool { return l.LastIndex() > last })
		if left := l.HasLeft("x:1"); !left || l.CommitIndex() > last {
			t.Errorf("left: %t, at commit index %d of %d", left, l.CommitIndex(), l.LastIndex())
		}
	})
}

// expectLeftAt checks that a leader lets a server go, and not before an index is committed.
func (g *trio) expectLeftAt(l *member, id string, removal uint64) {
	g.t.Helper()
	g.eventually("it has left", func() bool { return l.IsLeader() && l.HasLeft(id) })
	if commit := l.CommitIndex(); commit < removal {
		g.t.Errorf("let go at commit index %d, removed by entry %d", commit, removal)
	}
}
