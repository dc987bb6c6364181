package replica

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"
)

func TestUntilCommon(t *testing.T) {
	const interval = 150 * time.Millisecond
	common := time.Date(2030, 1, 2, 3, 4, 6, 0, time.UTC) // a multiple of the interval
	for _, c := range []struct{ after, want time.Duration }{
		{0, interval},
		{time.Millisecond, interval - time.Millisecond},
		{interval / 2, interval / 2},
		{interval - 20*time.Millisecond, 20 * time.Millisecond},
		{interval - time.Millisecond, interval + time.Millisecond}, // the timer was early
	} {
		if got := untilCommon(common.Add(c.after), interval); got != c.want {
			t.Errorf("%v after a common moment: %v, want %v", c.after, got, c.want)
		}
	}
}

// The heartbeats leave time for an answer before the read lease ends, and a follower that misses
// two of them goes on waiting.
func TestHeartbeatInterval(t *testing.T) {
	for _, node := range []time.Duration{0, 100 * time.Millisecond, time.Second, 15 * time.Second} {
		o := Options{NodeTimeout: node}
		if i := o.heartbeatInterval(); i < 50*time.Millisecond || i > Lease*3/4 || i > o.election()*3/10 {
			t.Errorf("node time-out %v: a heartbeat every %v", node, i)
		}
	}
}

// An idle leader sends each follower a heartbeat every 150 ms and hardly anything else, and keeps
// its lease.
func TestIdleGroupIsQuiet(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		l := g.leader()
		g.mustPut(l, "x")
		time.Sleep(time.Second)
		const seconds = 60
		before, term := l.evidence.order.Load(), l.Term()
		for range seconds * 1000 {
			if !l.LeaseValid() {
				t.Fatal("an idle leader has no lease")
			}
			time.Sleep(time.Millisecond)
		}
		sent := l.evidence.order.Load() - before
		if perFollower := float64(sent) / 2 / seconds; perFollower < 6 || perFollower > 7.5 {
			t.Errorf("%.1f requests a second to each follower", perFollower)
		}
		if l.Term() != term {
			t.Error("there was an election")
		}
	})
}

// Whenever a write comes, a sender that has been waiting for entries sends it at once.
func TestWritesAfterPauses(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		l := g.leader()
		rnd := rand.New(rand.NewPCG(1, 0))
		for i := range 500 {
			time.Sleep(time.Duration(rnd.IntN(100_000)) * time.Microsecond)
			began := time.Now()
			g.mustPut(l, fmt.Sprint(i))
			if took := time.Since(began); took > time.Millisecond {
				t.Fatalf("write %d took %v", i, took)
			}
		}
		time.Sleep(DefaultCommitInterval * 2)
		for _, m := range g.others(l) {
			if m.CommitIndex() != l.LastIndex() {
				t.Errorf("%s does not know that the last write is committed", m.name)
			}
		}
	})
}

// A follower that has restarted while nothing was written is noticed before a write needs it.
func TestRestartOfIdleFollower(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		l := g.leader()
		back, dead := g.others(l)[0], g.others(l)[1]
		for i := range 10 {
			time.Sleep(2*quietLimit + 2*time.Second) // a moment at which the sender would not send anyway
			back.crash()
			back.restart()
			time.Sleep(500 * time.Millisecond)
			dead.crash()
			began := time.Now()
			g.mustPut(l, fmt.Sprint(i))
			if took := time.Since(began); took > 5*time.Millisecond {
				t.Errorf("the write took %v", took)
			}
			dead.restart()
		}
		g.converge()
	})
}
