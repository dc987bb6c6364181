package replica

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// For each hazard of the library there is a test that it does no harm, and one, whose name
// ends in IsNeeded, that it does when our wrapper is taken out: so the first one can fail.

// elections watches, by what the library logs, who becomes leader of which term, and can make a
// member's main goroutine pause where it has won an election.
type elections struct {
	armed atomic.Bool // the next winner pauses
	mu    sync.Mutex  // guards won
	won   map[uint64][]string
}

// electionLog is the log handler of one member.
type electionLog struct {
	slog.Handler
	of *elections
	m  *member
}

func (e electionLog) Enabled(context.Context, slog.Level) bool { return true }
func (e electionLog) WithAttrs([]slog.Attr) slog.Handler       { return e }

func (e electionLog) Handle(_ context.Context, r slog.Record) error {
	switch r.Message {
	case "raft: election won":
		if e.of.armed.CompareAndSwap(true, false) {
			time.Sleep(3 * time.Second)
		}
	case "raft: entering leader state":
		if running := e.m.running.Load(); running != nil {
			e.of.mu.Lock()
			defer e.of.mu.Unlock()
			term := running.raft.CurrentTerm()
			e.of.won[term] = append(e.of.won[term], e.m.name)
		}
	}
	return nil
}

// twoLeaders lets a member win an election and then pause, while others elect a leader of the
// next term, who sends it heartbeats. It returns whether a term had two leaders.
func twoLeaders(t *testing.T, h hazards) (found bool) {
	inBubbleExposed(t, "a b c", h, func(t *testing.T, g *trio) {
		seen := &elections{won: make(map[uint64][]string)}
		for _, m := range g.members {
			m.shutdown()
			m.logger = slog.New(electionLog{slog.DiscardHandler, seen, m})
			m.restart()
		}
		old := g.leader()
		seen.armed.Store(true)
		g.isolate(old)
		g.eventually("somebody has won an election", func() bool { return !seen.armed.Load() })
		g.net.HealAll()
		time.Sleep(8 * time.Second)
		seen.mu.Lock()
		defer seen.mu.Unlock()
		if len(seen.won) < 2 {
			t.Errorf("leaders %v: the test shows nothing", seen.won)
		}
		for _, names := range seen.won {
			found = found || len(names) > 1
		}
		if h != 0 {
			g.overlap = 0 // it is no wonder
			return
		}
		g.mustPut(g.leader(), "x")
		g.converge()
	})
	return found
}

// Heartbeats do not overtake the main loop (hashicorp/raft #695): a member that has won an
// election does not become the leader of a term that it hears of in this moment.
func TestHeartbeatsTakeTheMainLoop(t *testing.T) {
	if twoLeaders(t, 0) {
		t.Error("two members led in one term")
	}
}

func TestHeartbeatsInTheMainLoopIsNeeded(t *testing.T) {
	if !twoLeaders(t, hazardHeartbeats) {
		t.Error("no two leaders in one term: the test shows nothing")
	}
}

// failedWithin is why the member failed, nil if it has not in that time.
func (m *member) failedWithin(d time.Duration) error {
	time.Sleep(d)
	select {
	case err := <-m.Failed():
		return err
	default:
		return nil
	}
}

// stuckTransfer makes the library begin a transfer that does not end (hashicorp/raft #696): its
// target is silent and lacks entries, and the request to send them that an earlier transfer has
// left behind is never taken.
//
// The goroutine that waits for that stays for ever, also after the member's end; release lets it
// go.
func (g *trio) stuckTransfer() (l, silent *member, release func()) {
	g.t.Helper()
	l = g.leader()
	silent = g.others(l)[0]
	g.net.CutBoth(l.name, silent.name)
	for range 3 {
		g.mustPut(l, fmt.Sprint("lacking ", l.LastIndex()))
		time.Sleep(3 * time.Second)
	}
	to := raft.ServerID(silent.options.ID)
	first := l.raft.LeadershipTransferToServer(to, raft.ServerAddress(to))
	if first.Error() == nil {
		g.t.Fatal("a transfer to a member that is silent succeeded")
	}
	g.eventually("the first one is over", func() bool {
		return g.put(l, fmt.Sprint("between ", l.LastIndex())) == nil
	})
	l.raft.LeadershipTransferToServer(to, raft.ServerAddress(to))
	time.Sleep(2 * l.options.election())
	synctest.Wait()
	field := replicationQueue(l.raft, to)
	queue := reflect.ValueOf(field.Interface())
	field.SetZero()               // or the sender might take the request when the term ends
	_ = l.raft.Barrier(0).Error() // is refused; it orders our look before the end of the term
	return l, silent, func() {
		for range 2 {
			queue.TryRecv()
			synctest.Wait()
		}
	}
}

// replicationQueue is where the library's transfer asks for entries to be sent to a peer.
func replicationQueue(r *raft.Raft, peer raft.ServerID) reflect.Value {
	open := func(v reflect.Value) reflect.Value {
		return reflect.NewAt(v.Type(), v.Addr().UnsafePointer()).Elem()
	}
	peers := open(reflect.ValueOf(r).Elem().FieldByName("leaderState").FieldByName("replState"))
	return open(peers.MapIndex(reflect.ValueOf(peer)).Elem().FieldByName("triggerDeferErrorCh"))
}

// A transfer that does not end is noticed: the member says so, its group goes on without it, and it
// is well again after a restart. We would not have begun it: the target is silent.
func TestTransferThatHangs(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		l, silent, release := g.stuckTransfer()
		defer release()
		if err := l.Transfer(t.Context(), silent.options.ID); !errors.Is(err, ErrNotRun) ||
			!errors.Is(err, ErrNotCaughtUp) {
			t.Errorf("a transfer to a member that is silent: %v", err)
		}
		term, began := l.Term(), time.Now()
		l.spawn(func() { l.watchTransfer(term, 0, began) })
		err := l.failedWithin(2 * transferFactor * l.options.election())
		if !errors.Is(err, ErrTransferStuck) {
			t.Errorf("%v after %v", err, time.Since(began))
		}
		g.mustPut(g.leader(l), "x")
		l.shutdown()
		g.net.HealAll()
		l.restart()
		g.converge()
	})
}

// pausedSender returns a leader, and a member that answers its heartbeats and is sent nothing else
// for ten seconds: it could not store its snapshots, and the library pauses after failures.
func (g *trio) pausedSender() (l, back *member) {
	g.t.Helper()
	l = g.leader()
	back = g.others(l)[0]
	g.isolate(back)
	for i := range 50 {
		g.mustPut(l, fmt.Sprint("lacking ", i))
	}
	if err := l.TakeSnapshot(); err != nil {
		g.t.Fatal(err)
	}
	time.Sleep(2 * l.Replica.options.rpcLimit()) // what was on its way is given up
	back.disk.SetFault(func(what, _ string) error {
		if what == "snapshot" {
			return errors.New("no room")
		}
		return nil
	})
	g.net.HealAll()
	attempt := func() (delivery, bool) { return l.transport.deliveries.latest(back.options.ID) }
	g.eventually("it is sent a snapshot", func() bool { _, ok := attempt(); return ok })
	time.Sleep(time.Minute)
	before, _ := attempt()
	g.eventually("another attempt", func() bool { now, _ := attempt(); return now != before })
	time.Sleep(4 * DefaultCommitInterval) // the pause before the next one has begun
	back.disk.SetFault(nil)
	g.eventually("it answers", func() bool { return l.caughtUp(back.options.ID) == nil })
	return l, back
}

// A transfer has failed since nothing is sent to its target. A second one is not begun: it would
// hang, also beyond the term, and this member would refuse all writes whenever it leads.
func TestSecondTransferWhileNothingIsSent(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		l, back := g.pausedSender()
		if err := g.elect(l, back); !errors.Is(err, ErrUnknown) {
			t.Fatalf("the first transfer: %v: the test shows nothing", err)
		}
		time.Sleep(20 * time.Millisecond)
		second := l.Transfer(t.Context(), back.options.ID)
		g.electAgain(l)
		time.Sleep(time.Minute)
		if !errors.Is(second, ErrNotRun) {
			t.Errorf("the second transfer: %v", second)
		}
		if err := g.put(l, "x"); err != nil {
			t.Errorf("a write, a minute after it was elected again: %v", err)
		}
	})
}

// Transfer watches what it begins. Here that hangs behind a transfer that it knows nothing of.
func TestTransferIsWatched(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		l, back := g.pausedSender()
		to, election := raft.ServerID(back.options.ID), l.Replica.options.election()
		_ = l.raft.LeadershipTransferToServer(to, raft.ServerAddress(to)).Error()
		g.eventually("the first one is over", func() bool { return l.barrier() == nil })
		defer replicationQueue(l.raft, to).TryRecv() // lets the goroutine of the second one go
		if err := g.elect(l, back); !errors.Is(err, ErrUnknown) {
			t.Fatalf("the second transfer: %v: the test shows nothing", err)
		}
		if err := l.failedWithin(2 * transferFactor * election); !errors.Is(err, ErrTransferStuck) {
			t.Errorf("%v; a write: %v", err, g.put(l, "x"))
		}
	})
}

// A transfer hangs, and its term ends before it is looked at. It is noticed in the next one that
// this member leads.
func TestTransferThatHangsBeyondItsTerm(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		l, _, release := g.stuckTransfer()
		defer release()
		l.transfer.repeated.Store(true) // as Transfer would have noted
		g.electAgain(l)
		err := l.failedWithin(2 * transferFactor * l.Replica.options.election())
		if !errors.Is(err, ErrTransferStuck) {
			t.Errorf("%v; a write: %v", err, g.put(l, "x"))
		}
	})
}

// electAgain ends a member's term, and has it lead in a later one.
func (g *trio) electAgain(l *member) {
	g.t.Helper()
	g.isolate(l)
	g.eventually("its term ends", func() bool { return !l.IsLeader() })
	g.net.HealAll()
	g.eventually("it is elected again", func() bool {
		for _, m := range g.others(l) {
			if m.IsLeader() {
				_ = m.Transfer(g.t.Context(), l.options.ID)
			}
		}
		return l.IsLeader()
	})
}

// stallAround lets this member's disk count as stalled for a moment around a time from now. That is
// too short to end its leadership.
func (m *member) stallAround(at time.Duration) {
	const half = 50 * time.Millisecond
	marking := &m.stores.marking
	time.AfterFunc(at-half, func() { marking.since.Store(1) }) // going on from the start
	time.AfterFunc(at+half, marking.stop)
}

// A transfer that does not end is noticed although the disk stalls when it is looked at first.
func TestTransferThatHangsWhileTheDiskStalls(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		l, _, release := g.stuckTransfer()
		defer release()
		term, began, limit := l.Term(), time.Now(), transferFactor*l.Replica.options.election()
		l.stallAround(limit)
		l.spawn(func() { l.watchTransfer(term, 0, began) })
		if err := l.failedWithin(4 * limit); !errors.Is(err, ErrTransferStuck) {
			t.Errorf("%v; a write: %v", err, g.put(l, "x"))
		}
	})
}

// A witness's request to take over is slow, and leads to nothing. The library waits longer on a
// witness than on others before it gives up: that is no transfer that hangs.
func TestSlowTransferOfAWitness(t *testing.T) {
	withWitness(t, func(t *testing.T, g *trio, a, b, w *member) {
		g.eventually("the witness leads", func() bool {
			_ = a.Transfer(t.Context(), w.options.ID)
			return w.IsLeader()
		})
		g.mustPut(w, "x")
		time.Sleep(time.Second)
		election := w.Replica.options.election()
		b.disk.SetFault(func(what, _ string) error {
			if what == "stable" { // so it does not begin its term
				time.Sleep(20 * election)
			}
			return nil
		})
		g.net.Delay(b.name, w.name, 3*election/2)
		term := w.Term()
		_ = g.elect(w, b)
		if err := w.failedWithin(4 * transferFactor * election); err != nil || w.Term() != term {
			t.Errorf("%v in term %d, after %d", err, w.Term(), term)
		}
		b.disk.SetFault(nil)
		time.Sleep(20 * election)
	})
}

// The link to the successor is slow, and breaks during the transfer. To catch up, to dial and to
// wait for an answer may then take over three election times: that is no transfer that hangs.
func TestTransferOverASlowLinkThatBreaks(t *testing.T) {
	const delay = 150 * time.Millisecond
	for cut := 2 * delay; cut <= 8*delay; cut += delay {
		inBubble(t, "a b c", func(t *testing.T, g *trio) {
			l := g.leader()
			target := g.others(l)[0]
			g.mustPut(l, "x")
			g.converge()
			g.net.Delay(l.name, target.name, delay)
			g.net.Delay(target.name, l.name, delay)
			l.transport.CloseStreams() // so that TimeoutNow has to dial
			time.AfterFunc(cut, func() { g.isolate(target) })
			_ = g.elect(l, target)
			if err := l.failedWithin(4 * transferFactor * l.Replica.options.election()); err != nil {
				t.Errorf("cut after %v: %v", cut, err)
			}
		})
	}
}

// A leader whose disk stalls just when its transfer fails does not say that it has handed over.
func TestFailedTransferWhileTheDiskStalls(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		l := g.leader()
		term, target := l.Term(), g.others(l)[0]
		time.Sleep(2 * l.Replica.options.DiskStall) // so that a write from the start is a stall
		g.net.CutBoth(l.name, target.name)
		l.stallAround(l.Replica.options.election())
		err := g.elect(l, target)
		if l.mute() == nil {
			t.Fatal("its disk does not stall: the test shows nothing")
		}
		g.eventually("it takes writes again", func() bool { return g.put(l, "x") == nil })
		if l.Term() != term || !errors.Is(err, ErrUnknown) {
			t.Errorf("it leads in term %d, as in %d, and the transfer has said: %v", l.Term(), term, err)
		}
	})
}

// A member whose disk stands still answers heartbeats, and takes no entries: nothing is handed over
// to it, and writes go on.
func TestNoTransferToAStalledDisk(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		l := g.leader()
		stalled := g.others(l)[0]
		stalled.slowLog(10 * time.Second)
		for i := range 3 {
			g.mustPut(l, fmt.Sprint("lacking ", i))
		}
		time.Sleep(l.options.election())
		for i := range 5 {
			err := l.Transfer(t.Context(), stalled.options.ID)
			if !errors.Is(err, ErrNotRun) || !errors.Is(err, ErrNotCaughtUp) {
				t.Errorf("attempt %d to hand over to it: %v", i, err)
			}
			began := time.Now()
			g.mustPut(l, fmt.Sprint("meanwhile ", i))
			if took := time.Since(began); took > l.options.election()/2 {
				t.Errorf("then a write took %v", took)
			}
		}
		stalled.disk.SetFault(nil)
		g.converge()
	})
}

func TestTransferWatchIsNeeded(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		l, _, release := g.stuckTransfer()
		defer release()
		for range 30 { // half a minute, with a majority and all
			if err := g.put(l, "x"); !errors.Is(err, ErrTransferring) {
				t.Fatalf("the transfer ended by itself (%v): the test shows nothing", err)
			}
			time.Sleep(time.Second)
		}
		if !l.IsLeader() {
			t.Error("somebody else leads: the test shows nothing")
		}
	})
}

// The applied index is that of what the state machine has done, and configurations reach it.
// The library's own runs ahead: what waits for it may read the past.
func TestAppliedIndexIsTheMachines(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		l := g.leader()
		var done atomic.Uint64
		l.fsm.mu.Lock()
		l.fsm.onApply = func(index uint64, _ string) {
			time.Sleep(50 * time.Millisecond)
			done.Store(index)
		}
		l.fsm.mu.Unlock()
		for i := range 20 {
			l.Propose([]byte(fmt.Sprint(i)))
		}
		ahead := false
		for range 2000 {
			theirs, ours := l.raft.AppliedIndex(), l.AppliedIndex()
			now := done.Load()
			if ours > now && now > 0 {
				t.Fatalf("applied index %d, the state machine has done %d", ours, now)
			}
			ahead = ahead || now > 0 && theirs > now
			time.Sleep(time.Millisecond)
		}
		if !ahead {
			t.Error("the library's index never ran ahead: the test shows nothing")
		}
		before := l.AppliedIndex()
		if err := l.AddLearner("z:1"); err != nil {
			t.Fatal(err)
		}
		g.eventually("the configuration is applied", func() bool { return l.AppliedIndex() > before })
		if _, ok := l.CommittedConfiguration().Find("z:1"); !ok {
			t.Error("the committed configuration is another one")
		}
	})
}

// staleReads counts the moments at which a new leader, who does not know yet what the one before
// has acknowledged, says that it may read. The only other voter answers it, but needs time to catch
// up, so that the first entry of the term is committed late.
func staleReads(t *testing.T, h hazards) (stale int) {
	inBubbleExposed(t, "a b c", h, func(t *testing.T, g *trio) {
		for _, m := range g.members {
			m.shutdown()
			m.options.MaxAppend = 1
			m.restart()
		}
		for round := range 5 {
			old := g.leader()
			g.converge()
			behind, next := g.others(old)[0], g.others(old)[1]
			g.net.CutBoth(old.name, behind.name)
			last := ""
			for i := range 20 {
				last = fmt.Sprint("acknowledged ", round, " ", i)
				g.mustPut(old, last)
			}
			old.crash()
			behind.disk.SetFault(func(what, _ string) error {
				if what == "log" {
					time.Sleep(20 * time.Millisecond)
				}
				return nil
			})
			g.net.HealAll()
			for range 2000 {
				if next.LeaseValid() && !next.fsm.has(last) {
					stale++
				}
				time.Sleep(time.Millisecond)
			}
			behind.disk.SetFault(nil)
			old.restart()
		}
		g.leader()
		g.converge()
	})
	return stale
}

// A new leader whose commit index is old does not read before an entry of its own term is applied.
func TestNewLeaderReadsNothingOld(t *testing.T) {
	if n := staleReads(t, 0); n > 0 {
		t.Errorf("%d moments at which a new leader would have read the past", n)
	}
}

func TestEntryOfTheOwnTermIsNeeded(t *testing.T) {
	if n := staleReads(t, hazardOldCommit); n == 0 {
		t.Error("no stale read even without it: the test shows nothing")
	}
}

// The future of the library is not answered while its disk hangs (hashicorp/raft #145), ours is
// when the caller's time is up.
func TestFutureThatIsNeverAnswered(t *testing.T) {
	inBubble(t, "a", func(t *testing.T, g *trio) {
		l := g.leader()
		hang := make(chan struct{})
		l.disk.SetFault(func(string, string) error { <-hang; return nil })
		raw := l.raft.Apply([]byte("theirs"), time.Second)
		var answered atomic.Bool
		var w sync.WaitGroup
		w.Go(func() { _ = raw.Error(); answered.Store(true) })
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		began := time.Now()
		if err := l.Propose([]byte("ours")).Wait(ctx); !errors.Is(err, ErrUnknown) &&
			!errors.Is(err, ErrNotRun) || time.Since(began) > 2*time.Second {
			t.Errorf("%v after %v", err, time.Since(began))
		}
		time.Sleep(time.Minute)
		if answered.Load() {
			t.Error("the library has answered: the test shows nothing")
		}
		l.disk.SetFault(nil)
		close(hang)
		w.Wait()
	})
}

// An entry whose leader has lost its leadership may be committed all the same: nobody may be told
// that it was not run.
func TestLostLeadershipIsNoRefusal(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		l := g.leader()
		g.converge()
		for _, m := range g.others(l) { // they hear, and are not heard
			g.net.Cut(m.name, l.name)
		}
		err := g.put(l, "in doubt")
		if !errors.Is(err, ErrUnknown) || errors.Is(err, ErrNotRun) {
			t.Errorf("%v", err)
		}
		next := g.leader(l)
		g.mustPut(next, "x")
		if !slices.Contains(next.fsm.all(), "in doubt") {
			t.Error("the entry was not committed: the test shows nothing")
		}
		g.net.HealAll()
		g.converge()
	})
}

// Without the limit on a stalled disk its leader holds the group for as long as the disk hangs,
// since it goes on sending heartbeats (hashicorp/raft #503, #612). TestDiskStall has the limit.
func TestDiskStallIsNeeded(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		for _, m := range g.members {
			m.shutdown()
			m.options.DiskStall = time.Hour
			m.restart()
		}
		l := g.leader()
		hang := make(chan struct{})
		l.disk.SetFault(func(what, _ string) error {
			if what == "log" {
				<-hang
			}
			return nil
		})
		l.Propose([]byte("stalled"))
		for range 60 {
			for _, m := range g.others(l) {
				if m.IsLeader() {
					t.Fatal("somebody else leads: the test shows nothing")
				}
			}
			time.Sleep(time.Second)
		}
		l.disk.SetFault(nil)
		close(hang)
		g.converge()
	})
}

// serves reports whether a group of one, whose owner reads no changes of leadership, can be used.
func serves(t *testing.T, h hazards) (ok bool) {
	inBubbleExposed(t, "a", h, func(t *testing.T, g *trio) {
		m := g.members[0]
		m.shutdown()
		m.deaf = true
		m.restart()
		for range 60 {
			time.Sleep(time.Second)
			if m.raft.State() == raft.Leader && g.put(m, "x") == nil {
				ok = true
			}
		}
	})
	return ok
}

// An owner that does not listen to changes of leadership delays nobody.
func TestNobodyListensToLeadership(t *testing.T) {
	if !serves(t, 0) {
		t.Error("the leader waits for somebody who listens")
	}
}

func TestNoNotifyChIsNeeded(t *testing.T) {
	if serves(t, hazardNotify) {
		t.Error("the leader does not wait: the test shows nothing")
	}
}
