package replica

import (
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// elect is the end of a transfer whose successor was fine a moment ago, when it was checked.
func (g *trio) elect(from, to *member) error {
	return transfer{leader: from.Replica, to: to.options.ID, term: from.Term()}.elect(g.t.Context())
}

func TestTransfer(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		l := g.leader()
		next := g.others(l)[0]
		if err := l.Transfer(t.Context(), l.options.ID); !errors.Is(err, ErrNotRun) {
			t.Errorf("transferred to itself: %v", err)
		}
		if err := next.Transfer(t.Context(), l.options.ID); !errors.Is(err, ErrNotLeader) {
			t.Errorf("a follower transferred: %v", err)
		}
		g.mustPut(l, "x")
		began := time.Now()
		if err := l.Transfer(t.Context(), next.options.ID); err != nil {
			t.Fatal(err)
		}
		if g.leader() != next || time.Since(began) > 100*time.Millisecond {
			t.Errorf("%s leads after %v", g.leader().name, time.Since(began))
		}
		g.mustPut(next, "y")
		g.converge()
	})
}

// A member closes connections on which nothing comes. Leadership can be handed to it all the same,
// when the request to take over meets such a connection.
func TestTransferOnIdleConnection(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		for i := range 6 {
			l := g.leader()
			next := g.others(l)[i%2]
			var requests sync.WaitGroup
			for range maxPool { // as many connections
				requests.Go(func() {
					id := raft.ServerID(next.options.ID)
					req := &raft.RequestPreVoteRequest{ProtocolVersion: 3}
					_ = l.transport.NetworkTransport.RequestPreVote(id, raft.ServerAddress(id), req,
						new(raft.RequestPreVoteResponse))
				})
			}
			requests.Wait()
			time.Sleep(2 * idleLimit)
			g.net.Delay(l.name, next.name, 100*time.Millisecond) // heartbeats keep the living one busy
			time.Sleep(time.Second)
			if err := l.Transfer(t.Context(), next.options.ID); err != nil {
				t.Errorf("transfer %d: %v", i, err)
			}
			g.net.Delay(l.name, next.name, 0)
		}
		g.converge()
	})
}

// A transfer to a member that falls silent fails; the leader leads on, writes,
// and does not use its lease for the rest of the term.
func TestFailedTransfer(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		l := g.leader()
		dead := g.others(l)[0]
		g.net.CutBoth(l.name, dead.name)
		if err := g.elect(l, dead); err == nil || errors.Is(err, ErrNotRun) {
			t.Fatalf("transfer: %v", err)
		}
		term := l.Term()
		for range 3000 {
			if l.Term() == term && l.LeaseValid() {
				t.Fatal("a lease after a failed transfer")
			}
			time.Sleep(time.Millisecond)
		}
		if l.IsLeader() && l.Term() == term {
			if err := l.Confirm(t.Context()); err != nil {
				t.Error(err)
			}
			g.mustPut(l, "x")
		}
		// The request to take over arrives late: nobody obeys.
		g.net.HealAll()
		time.Sleep(time.Second)
		select {
		case err := <-l.Failed():
			t.Errorf("failed: %v", err)
		default:
		}
		// A member that lags or is away is not even tried.
		g.isolate(dead)
		now := g.leaderAny(dead)
		time.Sleep(time.Second)
		if err := now.Transfer(t.Context(), dead.options.ID); !errors.Is(err, ErrNotCaughtUp) {
			t.Errorf("transfer to a member that is away: %v", err)
		}
		g.net.HealAll()
		g.converge()
	})
}

// A transfer fails since the other member's disk is slow. It was not asked to take over, so the
// leader has its lease as before.
func TestLeaseAfterTransferThatWasNotSent(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		l := g.leader()
		slow := g.others(l)[0]
		g.mustPut(l, "before")
		g.converge()
		slow.slowLog(2 * time.Second)
		g.mustPut(l, "x")
		err := g.elect(l, slow)
		if err == nil || errors.Is(err, ErrNotRun) {
			t.Fatalf("transfer: %v", err)
		}
		if !l.LeaseValid() {
			t.Error("no lease")
		}
		slow.disk.SetFault(nil)
		g.eventually("writes go on", func() bool { return g.put(l, "after") == nil })
		g.converge()
	})
}

// The successor accepts, and is lost before it has asked for votes. The leader waits for it no
// longer than a slow one may take.
func TestSuccessorIsLostAfterItAccepted(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		l := g.leader()
		lost := g.others(l)[0]
		lost.disk.SetFault(func(what, _ string) error {
			if what == "stable" {
				time.Sleep(time.Millisecond) // its answer gets out
				g.isolate(lost)
			}
			return nil
		})
		began, limit := time.Now(), l.Replica.options.transferLimit()
		err := l.Transfer(t.Context(), lost.options.ID)
		g.mustPut(l, "x")
		if took := time.Since(began); !errors.Is(err, ErrUnknown) || took > limit+limit/10 {
			t.Errorf("%v after %v", err, took)
		}
	})
}

// A successor that cannot be told of the transfer costs the leader neither writes nor its lease.
func TestTransferToAMemberThatIsCutOff(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		l := g.leader()
		away := g.others(l)[0]
		g.isolate(away)
		done := make(chan error, 1)
		go func() { done <- l.Transfer(t.Context(), away.options.ID) }()
		for len(done) == 0 {
			g.mustPut(l, time.Now().String())
			time.Sleep(pollInterval)
		}
		if err := <-done; !errors.Is(err, ErrNotRun) || !l.LeaseValid() {
			t.Errorf("%v; lease: %v", err, l.LeaseValid())
		}
	})
}

// A proposal that was accepted before the leader began to refuse them reaches the log just when a
// slow successor has all the rest. The leader waits for it longer than the library would.
func TestTransferAfterALateProposal(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		l := g.leader()
		target := g.others(l)[0]
		g.converge()
		target.slowLog(l.Replica.options.election() * 6 / 5)
		defer target.slowLog(0)
		g.mustPut(l, "x")
		var late sync.WaitGroup
		late.Go(func() {
			for last := l.LastIndex(); l.Matched(target.options.ID) < last; {
				time.Sleep(libraryLag / 4)
			}
			if err := l.raft.Barrier(0).Error(); err != nil {
				t.Errorf("the entry comes too late, the test shows nothing: %v", err)
			}
		})
		if err := l.TransferAfter(t.Context(), target.options.ID, 0); err != nil {
			t.Error(err)
		}
		late.Wait()
	})
}
