package replica

import (
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

func TestElectionAndProposals(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		l := g.leader()
		for i := range 100 {
			g.mustPut(l, fmt.Sprint(i))
		}
		g.converge()
		for _, m := range g.others(l) {
			if m.LeaseValid() || m.IsLeader() {
				t.Errorf("%s is no leader", m.name)
			}
			if id, _ := m.Leader(); id != idOf(l.name) {
				t.Errorf("%s follows %s", m.name, id)
			}
		}
		if err := l.Confirm(t.Context()); err != nil {
			t.Error(err)
		}
		p := l.Progress()
		if len(p) != 2 || p[0].Matched != l.LastIndex() ||
			time.Since(p[0].LastContact) > 200*time.Millisecond {
			t.Errorf("progress %+v, last index %d", p, l.LastIndex())
		}
	})
}

// A group of one leads at once, also after a restart, and always has its lease.
func TestGroupOfOne(t *testing.T) {
	inBubble(t, "a", func(t *testing.T, g *trio) {
		began := time.Now()
		l := g.leader()
		g.mustPut(l, "x")
		if d := time.Since(began); d > 50*time.Millisecond {
			t.Errorf("took %v to lead alone", d)
		}
		time.Sleep(time.Minute)
		if !l.LeaseValid() {
			t.Error("lost its lease against nobody")
		}
		if err := l.Confirm(t.Context()); err != nil {
			t.Error(err)
		}
		l.crash()
		l.restart()
		g.leader()
		g.converge()
	})
}

// A voter that was away while another was replaced does not know the new one. If then the
// leader's disk is lost, these two are a majority, and must elect.
func TestVoteForUnknownVoter(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		l := g.leader()
		g.mustPut(l, "x")
		g.converge()
		rest := g.others(l)
		away, old := rest[0], rest[1]
		g.isolate(away)
		d := g.join("d")
		if err := l.AddLearner(d.options.ID); err != nil {
			t.Fatal(err)
		}
		g.mustPut(l, "y")
		g.eventually("d has caught up", func() bool {
			return l.Promote(t.Context(), d.options.ID) == nil
		})
		if err := l.Remove(t.Context(), old.options.ID); err != nil {
			t.Fatal(err)
		}
		g.mustPut(l, "z")
		old.shutdown()
		l.crash() // for good
		g.net.HealBoth(away.name, d.name)
		heir := g.leader(l, old)
		g.mustPut(heir, "after")
		for _, m := range []*member{away, d} {
			g.eventually("all of it at "+m.name, func() bool {
				return m.fsm.has("y") && m.fsm.has("z") && m.fsm.has("after")
			})
		}
	})
}

// A member that has never been told anything votes for nobody: an earlier life of the same
// name may have a vote in somebody's old configuration.
func TestBlankMemberDoesNotVote(t *testing.T) {
	inBubble(t, "a", func(t *testing.T, g *trio) {
		g.leader()
		b := g.join("b")
		time.Sleep(time.Second)
		a := g.member("a")
		var vote raft.RequestVoteResponse
		head := raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte("x:1"),
			Addr: []byte("x:1")}
		err := a.transport.NetworkTransport.RequestVote(raft.ServerID(b.options.ID),
			raft.ServerAddress(b.options.ID),
			&raft.RequestVoteRequest{RPCHeader: head, Term: 9, LastLogIndex: 9, LastLogTerm: 9}, &vote)
		if err != nil {
			t.Fatal(err)
		}
		if vote.Granted {
			t.Error("it voted")
		}
	})
}

// Whoever has voted for one candidate refuses every other one in that term, even if it has been
// restarted in between. Two masters could be elected otherwise.
func TestOneVoteATerm(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		asker := g.join("d") // has no vote, so it does not stand itself
		g.member("b").shutdown()
		g.member("c").shutdown()
		time.Sleep(2 * time.Second) // nobody leads now
		voter := g.member("a")
		term := voter.Term() + 1
		ask := func(candidate string) bool {
			t.Helper()
			var vote raft.RequestVoteResponse
			head := raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax,
				ID: []byte(candidate), Addr: []byte(candidate)}
			request := &raft.RequestVoteRequest{RPCHeader: head, Term: term,
				LastLogIndex: 999, LastLogTerm: term}
			g.eventually("an answer", func() bool { // not over connections from before a restart
				return asker.transport.NetworkTransport.RequestVote(raft.ServerID(voter.options.ID),
					raft.ServerAddress(voter.options.ID), request, &vote) == nil
			})
			return vote.Granted
		}
		if !ask("b:1") {
			t.Fatal("b gets no vote, which it must have for this test to show anything")
		}
		if ask("c:1") {
			t.Error("c gets a vote, too")
		}
		voter.crash()
		voter.restart()
		time.Sleep(2 * time.Second) // it votes for nobody at first
		if voter.Term() != term {
			t.Fatalf("the term is %d, not %d: the test proves nothing", voter.Term(), term)
		}
		if ask("c:1") {
			t.Error("c gets a vote, too, after a restart")
		}
		if !ask("b:1") {
			t.Error("b does not get the vote that it has")
		}
	})
}

// A witness lets data members stand for election first.
func TestWitnessIsPatient(t *testing.T) {
	inBubble(t, "a b w", func(t *testing.T, g *trio) {
		w := g.member("w")
		w.shutdown()
		w.options.Witness = true
		w.restart()
		for i := range 10 {
			l := g.leader()
			g.mustPut(l, fmt.Sprint(i))
			g.converge()
			if l == w {
				t.Fatal("the witness leads although data members could")
			}
			l.crash()
			g.leader(l)
			l.restart()
			g.converge()
		}
	})
}

// The leader dies, and of the two that are left only the witness has all: it does not wait for its
// own time-out.
func TestWitnessStandsAtOnceWhereItMust(t *testing.T) {
	inBubble(t, "a b w", func(t *testing.T, g *trio) {
		a, b, w := g.member("a"), g.member("b"), g.member("w")
		w.shutdown()
		w.options.Witness = true
		w.restart()
		for i := range 10 {
			if l := g.leader(w); l != a {
				if err := l.Transfer(t.Context(), "a:1"); err != nil {
					t.Fatal(err)
				}
				g.leader(w, b)
			}
			g.mustPut(a, fmt.Sprint("both ", i))
			g.converge()
			g.isolate(b)
			g.mustPut(a, fmt.Sprint("not b ", i))
			a.crash()
			g.net.Reset(a.name, b.name)
			g.net.HealAll()
			began := time.Now()
			g.eventually("the witness leads, and hands over", func() bool {
				if w.IsLeader() {
					_ = w.Transfer(t.Context(), "b:1")
				}
				return b.IsLeader()
			})
			o := w.running.Load().options
			if took, limit := time.Since(began), o.election()*5/4+20*time.Millisecond; took > limit {
				t.Errorf("a new leader took %v, not at most %v; the time-out of a witness is %v",
					took, limit, o.leaderTimeout())
			}
			g.mustPut(b, fmt.Sprint("b ", i))
			a.restart()
			g.converge()
		}
	})
}

func TestNextChange(t *testing.T) {
	yes, no := func(term uint64) LeaderChange { return LeaderChange{true, term} },
		func(term uint64) LeaderChange { return LeaderChange{false, term} }
	for _, c := range []struct {
		told, now, next LeaderChange
		pending         bool
	}{
		{told: no(0), now: no(0)},
		{told: no(0), now: yes(2), next: yes(2), pending: true},
		{told: yes(2), now: yes(2)},
		{told: yes(2), now: no(2), next: no(2), pending: true},
		{told: yes(2), now: yes(4), next: no(2), pending: true}, // lost and won again meanwhile
		{told: no(2), now: yes(4), next: yes(4), pending: true},
		{told: no(2), now: no(4)}, // won and lost meanwhile: nothing to tell
	} {
		if next, pending := nextChange(c.told, c.now); pending != c.pending || pending && next != c.next {
			t.Errorf("told %v, now %v: %v %v", c.told, c.now, next, pending)
		}
	}
}

// A new leader has to hear from a majority sooner than a new connection is made over these links.
func TestFarLeaderKeepsItsFirstTerm(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		old := g.leader()
		left := g.others(old)
		time.Sleep(2 * entriesIdle) // the connections of the first election are closed
		g.net.Delay(left[0].name, left[1].name, 75*time.Millisecond)
		g.net.Delay(left[1].name, left[0].name, 75*time.Millisecond)
		old.crash()
		l := g.leaderAny(old)
		term := l.Term()
		time.Sleep(2 * l.Replica.options.leaderLease())
		if !l.staysElected(term) {
			t.Error("it has stepped down")
		}
	})
}

// leaderAny waits for a leader, with or without a lease.
func (g *trio) leaderAny(not *member) (found *member) {
	g.eventually("a leader", func() bool {
		for _, m := range g.members {
			if m.up && m != not && m.IsLeader() {
				found = m
			}
		}
		return found != nil
	})
	return found
}

// A member whose disk stalls just as it is elected is told of its term all the same. It would lead
// for good otherwise, and nobody would be served.
func TestElectedWhileTheDiskStalls(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		l := g.leader()
		next := g.others(l)[0]
		next.shutdown()
		next.deaf = true
		next.restart()
		g.mustPut(l, "before")
		g.converge()
		next.disk.SetFault(func(what, _ string) error {
			if what != "log" { // its term: it has taken the request to take over
				next.stores.marking.since.Store(1) // a write that has been going on from the start
			}
			return nil
		})
		time.Sleep(2 * next.Replica.options.DiskStall) // so that such a write is a stall
		if err := l.Transfer(t.Context(), next.options.ID); err != nil {
			t.Fatal(err)
		}
		g.eventually("it is elected", func() bool { return next.raft.State() == raft.Leader })
		synctest.Wait()
		if next.IsLeader() {
			t.Fatal("its disk does not stall: the test shows nothing")
		}
		next.disk.SetFault(nil)
		next.stores.marking.stop()
		select {
		case change := <-next.Leadership():
			if !change.Leader || change.Term != next.Term() {
				t.Errorf("it leads in term %d, and is told %+v", next.Term(), change)
			}
		case <-time.After(time.Minute):
			t.Errorf("it is not told of its term; it leads: %v", next.IsLeader())
		}
	})
}

// tornVotes is a stable store that fails the second write of the second vote.
type tornVotes struct {
	raft.StableStore
	writes int
}

func (s *tornVotes) fails(key []byte) bool {
	if string(key) == "LastVoteTerm" || string(key) == "LastVoteCand" {
		s.writes++
	}
	return s.writes == 4
}

func (s *tornVotes) Set(key, value []byte) error {
	if s.fails(key) {
		return errRotten
	}
	return s.StableStore.Set(key, value)
}

func (s *tornVotes) SetUint64(key []byte, n uint64) error {
	if s.fails(key) {
		return errRotten
	}
	return s.StableStore.SetUint64(key, n)
}

// A member that dies between the two writes of a vote has given no vote by that: neither to the
// previous candidate in the new term, nor to the new candidate in the previous term.
func TestTornVote(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		for _, m := range g.members {
			m.shutdown()
		}
		voter := g.member("a")
		voter.open()
		voter.store.Stable = &tornVotes{StableStore: voter.store.Stable}
		voter.start()
		ask := func(candidate string, term, last uint64) bool {
			g.eventually("it may vote", func() bool { return !voter.filter.votingSuspended() })
			answer := make(chan raft.RPCResponse, 1)
			voter.filter.entries <- raft.RPC{RespChan: answer, Command: &raft.RequestVoteRequest{
				RPCHeader: g.member(candidate).header(), Term: term,
				LastLogIndex: last, LastLogTerm: last,
			}}
			return (<-answer).Response.(*raft.RequestVoteResponse).Granted
		}
		if !ask("b", 5, 4) || ask("c", 6, 4) || voter.failedWithin(time.Second) == nil {
			t.Fatal("no vote is torn: the test shows nothing")
		}
		voter.crash()
		voter.restart()
		if ask("b", 6, 0) {
			t.Error("the previous candidate gets a vote with an empty log")
		}
		if ask("c", 5, 4) {
			t.Error("a second candidate gets a vote in the previous term")
		}
		if !ask("c", 6, 4) {
			t.Error("the vote cannot be repeated")
		}
	})
}

// The two voters that are left have disks that only just do not count as stalled. Only the first of
// the configuration can win, and that one stores its own vote before it asks: six writes in a row.
func TestElectionOnTheSlowestDisks(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		l := g.leader()
		left := g.others(l)
		g.isolate(left[1])
		g.mustPut(l, "x")
		l.crash()
		g.net.Reset(l.name, left[1].name)
		g.net.HealAll()
		for _, m := range left {
			write := m.Replica.options.DiskStall - 10*time.Millisecond
			m.disk.SetFault(func(_, _ string) error { time.Sleep(write); return nil })
			defer m.disk.SetFault(nil)
		}
		for began := time.Now(); !left[0].LeaseValid(); time.Sleep(pollInterval) {
			if time.Since(began) > 2*time.Minute {
				t.Fatal("no leader")
			}
		}
	})
}

// loseLarge loses the large packets from a member to some others.
func (g *trio) loseLarge(from *member, to ...*member) {
	for _, m := range to {
		g.net.LoseLarge(from.name, m.name, 1000)
	}
}

// A leader whose entries reach no majority gives way, though its heartbeats pass and its log is the
// longest.
func TestLeaderThatLosesEntriesResigns(t *testing.T) {
	for _, names := range []string{"a b c", "a b c d e"} {
		for _, size := range []int{2000, longRequest, 2 * writeBytes} {
			inBubble(t, names, func(t *testing.T, g *trio) {
				l := g.leader()
				g.loseLarge(l, g.others(l)[:len(g.members)/2+1]...)
				l.Propose(make([]byte, size))
				g.mustPut(g.leader(l), strings.Repeat("x", size))
				g.converge()
			})
		}
	}
}

// A leader stays if no other one could be elected, or would do better.
func TestLeaderDoesNotResignInVain(t *testing.T) {
	narrow := func(g *trio, l *member) {
		for _, m := range g.others(l) {
			g.net.Narrow(l.name, m.name, 1<<10)
		}
	}
	for name, fault := range map[string]func(g *trio, l *member){
		"one peer gets the entries": func(g *trio, l *member) { g.loseLarge(l, g.others(l)[0]) },
		"one peer is down": func(g *trio, l *member) {
			g.others(l)[0].shutdown()
			g.loseLarge(l, g.others(l)...)
		},
		"narrow links":                narrow,
		"narrow links behind a proxy": func(g *trio, l *member) { narrow(g, l); g.net.HideProgress() },
		"slow disks": func(g *trio, l *member) {
			for _, m := range g.others(l) {
				m.shutdown()
				m.options.DiskStall = time.Hour // it goes on answering heartbeats
				m.restart()
				g.mustPut(l, m.name)
				g.converge()
			}
			end := time.Now().Add(20 * time.Second)
			for _, m := range g.others(l) {
				m.disk.SetFault(func(_, _ string) error {
					time.Sleep(time.Until(end)) // virtual: a slow disk
					return nil
				})
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, "a b c", func(t *testing.T, g *trio) {
				l := g.leader()
				fault(g, l)
				l.Propose(make([]byte, 32<<10))
				time.Sleep(20 * time.Second) // more than twice what a resignation takes
				if l.resignation.Load() != nil {
					t.Error("the leader has resigned")
				}
			})
		})
	}
}

// Large packets are lost between two zones, and the fifth voter is down. Only the leader's
// neighbour could be elected. It has the long entry too, so it would commit nothing and never read.
func TestReadsOutlastLossBetweenZones(t *testing.T) {
	inBubble(t, "a b c d e", func(t *testing.T, g *trio) {
		l := g.leader()
		others := g.others(l)
		others[0].shutdown()
		g.loseLarge(l, others[2:]...)
		g.loseLarge(others[1], others[2:]...)
		l.Propose(make([]byte, 2000))
		time.Sleep(15 * time.Second) // about twice what a resignation takes
		g.leader()
	})
}

// If all members lose large packets, and each leader gets a long entry, elections become rare.
func TestResignationsBecomeRare(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		for _, m := range g.members {
			g.loseLarge(m, g.others(m)...)
		}
		for leaders := 1; leaders <= 3*len(g.members); leaders++ {
			l := g.leader()
			g.mustPut(l, fmt.Sprint(leaders))
			l.Propose(make([]byte, 2000))
			began := time.Now()
			g.eventually("it resigns", func() bool { return !l.IsLeader() })
			if time.Since(began) > 20*time.Second {
				return
			}
		}
		t.Error("no leader has stayed for 20 s")
	})
}

// If the others elect nobody, a leader that has resigned is a candidate again.
func TestResignationEnds(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		l := g.leader()
		others := g.others(l)
		g.net.CutBoth(others[0].name, others[1].name)
		g.loseLarge(l, others...)
		l.Propose(make([]byte, 2000))
		g.eventually("it steps down", l.isCandidate)
		g.eventually("it is elected again", l.IsLeader)
		g.net.LoseLarge(l.name, others[0].name, 0)
		g.mustPut(g.leader(), "after")
	})
}

// A kernel that has given up a connection no longer shows what was unacknowledged.
func TestKernelTimeoutCountsAsLoss(t *testing.T) {
	if c := new(entryConn); !c.lost(os.NewSyscallError("read", syscall.ETIMEDOUT)) {
		t.Error("it does not count")
	}
}
