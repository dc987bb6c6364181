package replica

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/redoubtdb/redoubt/jepsen/tier"
)

// standIn is a member as its filter sees it.
type standIn struct {
	term      uint64
	leader    string
	follows   bool
	candidate bool
	snap      position
	applied   uint64
	install   []bool
	known     candidateStatus
	campaigns int
	lost      []uint64
	noData    bool // the leader is a witness
}

func (s *standIn) Term() uint64                                { return s.term }
func (s *standIn) following() (string, bool)                   { return s.leader, s.follows }
func (s *standIn) candidateStatus(string) candidateStatus      { return s.known }
func (s *standIn) eligible(r *raft.RequestPreVoteRequest) bool { return r.LastLogIndex >= 10 }
func (s *standIn) snapshot() position                          { return s.snap }
func (s *standIn) appliedByRaft() uint64                       { return s.applied }
func (s *standIn) rollback(index uint64)                       { s.lost = append(s.lost, index) }
func (s *standIn) termOf(index uint64) (uint64, bool) {
	return s.snap.term, index == s.snap.index && index > 0
}
func (s *standIn) isCandidate() bool                        { return s.candidate }
func (s *standIn) connectToVoters(done func(error))         { done(nil) }
func (s *standIn) campaign()                                { s.campaigns++ }
func (s *standIn) checkNewcomer(*raft.AppendEntriesRequest) {}

func (s *standIn) Torn() bool                                     { return false }
func (s *standIn) noteLeaderLog(*raft.AppendEntriesRequest) error { return nil }
func (s *standIn) supports(Entry) bool                            { return true }

func (s *standIn) answerQuestion(*raft.RequestPreVoteRequest) *raft.RequestPreVoteResponse {
	return nil
}
func (s *standIn) witness(string) bool                     { return s.noData }
func (s *standIn) committed() uint64                       { return s.applied }
func (s *standIn) fail(error)                              {}
func (s *standIn) mute() error                             { return nil }
func (s *standIn) forgetTail(*raft.InstallSnapshotRequest) {}
func (s *standIn) abandonSnapshot()                        {}
func (s *standIn) makeSpace(uint64)                        {}
func (s *standIn) installing(yes bool)                     { s.install = append(s.install, yes) }

// outcome is what the filter made of a request.
type outcome struct {
	passed  any // what the library got, nil if nothing
	answer  any
	refused error
}

// ask sends one request through a filter.
func ask(g *filter, command any, data string) outcome {
	in, stop, done := make(chan raft.RPC), make(chan struct{}), make(chan struct{})
	go func() { g.run(in, stop); close(done) }()
	answer := make(chan raft.RPCResponse, 1)
	in <- raft.RPC{Command: command, RespChan: answer, Reader: bytes.NewBufferString(data)}
	synctest.Wait()
	var o outcome
	select {
	case rpc := <-g.out:
		o.passed = rpc.Command
		rpc.Respond("from the library", nil)
		synctest.Wait()
	default:
	}
	select {
	case a := <-answer:
		o.answer, o.refused = a.Response, a.Error
	default:
	}
	close(stop)
	<-done
	return o
}

func TestFilterKeepsPromise(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := &standIn{term: 5, leader: "a:1", follows: true, known: knownVoter}
		g := newFilter(b, 500*time.Millisecond)
		vote := func(transfer bool) outcome {
			return ask(g, &raft.RequestVoteRequest{Term: 6, LeadershipTransfer: transfer}, "")
		}
		pre := func(last uint64) outcome {
			return ask(g, &raft.RequestPreVoteRequest{Term: 6, LastLogIndex: last}, "")
		}
		granted := func(o outcome) bool {
			r, ok := o.answer.(*raft.RequestPreVoteResponse)
			return ok && r.Granted && r.Term == 6
		}
		if o := vote(false); o.passed == nil {
			t.Error("a member that promised nothing refuses to vote")
		}
		ask(g, &raft.AppendEntriesRequest{Term: 4}, "") // of the past
		if o := vote(false); o.passed == nil {
			t.Error("a leader of the past was given a promise")
		}
		ask(g, &raft.AppendEntriesRequest{Term: 5}, "")
		for range 299 {
			if o := vote(false); o.passed != nil || o.answer.(*raft.RequestVoteResponse).Granted {
				t.Fatal("the promise was broken by a vote")
			}
			if o := pre(100); o.passed != nil || granted(o) {
				t.Fatal("the promise was broken by a pre-vote")
			}
			if !g.votingSuspended() {
				t.Fatal("and by a candidacy")
			}
			time.Sleep(time.Millisecond)
		}
		if o := vote(true); o.passed == nil {
			t.Error("a transfer was refused")
		}
		time.Sleep(time.Millisecond)
		// Free to vote, but the leader is not silent yet: the library decides, and it refuses.
		if o := vote(false); o.passed == nil || o.passed.(*raft.RequestVoteRequest).LeadershipTransfer {
			t.Errorf("after the promise: %+v", o)
		}
		if o := pre(100); o.passed == nil {
			t.Errorf("after the promise: %+v", o)
		}
		time.Sleep(200 * time.Millisecond)
		// The leader is silent for too long: any good candidate will do.
		if o := vote(false); o.passed == nil || !o.passed.(*raft.RequestVoteRequest).LeadershipTransfer {
			t.Errorf("silent leader: %+v", o)
		}
		if o := pre(100); !granted(o) {
			t.Errorf("silent leader: %+v", o)
		}
		if b.campaigns > 0 {
			t.Error("a member stands for election although another one did that could win")
		}
		if o := pre(9); granted(o) || b.campaigns != 1 {
			t.Errorf("a candidate with a shorter log was encouraged, or one with a longer log was not: %d",
				b.campaigns)
		}
		b.follows = false // it leads, or is a candidate: the library knows best
		if o := vote(false); o.passed == nil || o.passed.(*raft.RequestVoteRequest).LeadershipTransfer {
			t.Errorf("no follower: %+v", o)
		}
	})
}

// A candidate that knows a leader keeps its promise like a follower, and votes when that leader is
// silent. A leader does not take itself for silent.
func TestFilterOfACandidateThatKnowsALeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const silent = 500 * time.Millisecond
		b := &standIn{term: 5, leader: "a:1", candidate: true, known: knownVoter}
		g := newFilter(b, silent)
		vote := func() (passed, despiteLeader bool) {
			o := ask(g, &raft.RequestVoteRequest{Term: 6}, "")
			req, ok := o.passed.(*raft.RequestVoteRequest)
			return ok, ok && req.LeadershipTransfer
		}
		ask(g, &raft.AppendEntriesRequest{Term: 5}, "")
		time.Sleep(ElectionFloor - time.Millisecond)
		if passed, _ := vote(); passed {
			t.Error("the promise was broken")
		}
		time.Sleep(silent - ElectionFloor)
		if _, despiteLeader := vote(); despiteLeader {
			t.Error("it votes before its leader is silent")
		}
		time.Sleep(time.Millisecond)
		if _, despiteLeader := vote(); !despiteLeader {
			t.Error("it refuses a candidate for a leader that is silent")
		}
		b.candidate = false // it has been elected
		if _, despiteLeader := vote(); despiteLeader {
			t.Error("a leader votes for another one")
		}
	})
}

// A candidate that is a moment early waits for its answer: a refusal would cost it an election
// time. If the leader is heard of in that moment after all, it is refused.
func TestFilterLetsEarlyCandidatesWait(t *testing.T) {
	for _, c := range []struct {
		name    string
		early   time.Duration
		returns bool // the leader
		waits   time.Duration
		want    string
	}{
		{"a moment", 50 * time.Millisecond, false, 50 * time.Millisecond, "granted"},
		{"as long as it may be", 125 * time.Millisecond, false, 125 * time.Millisecond, "granted"},
		{"too early", 130 * time.Millisecond, false, 0, "left to the library, which refuses"},
		{"the leader is back", 50 * time.Millisecond, true, 50 * time.Millisecond, "refused"},
	} {
		synctest.Test(t, func(t *testing.T) {
			g := newFilter(&standIn{term: 5, leader: "a:1", follows: true, known: knownVoter},
				500*time.Millisecond)
			in, stop := make(chan raft.RPC), make(chan struct{})
			defer synctest.Wait()
			defer close(stop)
			go g.run(in, stop)
			g.hear(5)
			time.Sleep(500*time.Millisecond - c.early)
			began := time.Now()
			answer := make(chan raft.RPCResponse, 1)
			in <- raft.RPC{Command: &raft.RequestPreVoteRequest{Term: 6, LastLogIndex: 100},
				RespChan: answer}
			if c.returns {
				time.Sleep(c.early / 2)
				heard := make(chan raft.RPCResponse, 1)
				in <- raft.RPC{Command: &raft.AppendEntriesRequest{Term: 5}, RespChan: heard}
				<-g.out
			}
			got := "refused"
			select {
			case a := <-answer:
				if a.Response.(*raft.RequestPreVoteResponse).Granted {
					got = "granted"
				}
			case <-g.out:
				got = "left to the library, which refuses"
			}
			if waited := time.Since(began); got != c.want || waited != c.waits {
				t.Errorf("%s: %s after %v, want %s after %v", c.name, got, waited, c.want, c.waits)
			}
		})
	}
}

// A candidate that our configuration does not know gets a vote if its log deserves it;
// who has no configuration votes for nobody.
func TestFilterUnknownVoters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := &standIn{term: 5, follows: true, known: unknownVoter}
		g := newFilter(b, 500*time.Millisecond)
		vote := func() outcome {
			return ask(g,
				&raft.RequestVoteRequest{RPCHeader: raft.RPCHeader{ID: []byte("x:1"),
					Addr: []byte("x:1")}, Term: 6}, "")
		}
		pre := func(last uint64) bool {
			r, ok := ask(g, &raft.RequestPreVoteRequest{Term: 6, LastLogIndex: last},
				"").answer.(*raft.RequestPreVoteResponse)
			return ok && r.Granted
		}
		if o := vote(); o.passed == nil || len(o.passed.(*raft.RequestVoteRequest).ID) != 0 ||
			string(o.passed.(*raft.RequestVoteRequest).Addr) != "x:1" {
			t.Errorf("an unknown voter: %+v", o)
		}
		if !pre(10) || pre(9) {
			t.Error("an unknown voter is judged by its log")
		}
		b.leader = "a:1"
		if pre(10) {
			t.Error("an unknown voter was encouraged against a leader")
		}
		b.known, b.leader = noConfiguration, ""
		if o := vote(); o.passed != nil || o.answer.(*raft.RequestVoteResponse).Granted || pre(10) {
			t.Errorf("without a configuration: %+v", o)
		}
	})
}

func TestFilterTransfers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newFilter(&standIn{term: 5, leader: "a:1", follows: true}, time.Second)
		for _, c := range []struct {
			name   string
			from   string
			addr   []byte
			passes bool
		}{
			{"our leader", "a:1", binary.BigEndian.AppendUint64(nil, 5), true},
			{"an earlier term", "a:1", binary.BigEndian.AppendUint64(nil, 4), false},
			{"somebody else", "b:1", binary.BigEndian.AppendUint64(nil, 5), false},
			{"no term", "a:1", []byte("a:1"), false},
		} {
			o := ask(g,
				&raft.TimeoutNowRequest{RPCHeader: raft.RPCHeader{ID: []byte(c.from), Addr: c.addr}}, "")
			if (o.passed != nil) != c.passes || (o.refused == nil) != c.passes {
				t.Errorf("%s: %+v", c.name, o)
			}
		}
	})
}

// An announcement never starts an election: the leader still has its lease.
func TestFilterAnswersAnnouncements(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newFilter(&standIn{term: 5, leader: "a:1", follows: true}, time.Second)
		for from, want := range map[string]error{"a:1": nil, "b:1": errStaleTransfer} {
			h := raft.RPCHeader{ID: []byte(from), Addr: binary.BigEndian.AppendUint64(nil, noTerm)}
			o := ask(g, &raft.TimeoutNowRequest{RPCHeader: h}, "")
			if o.passed != nil || !errors.Is(o.refused, want) {
				t.Errorf("from %s: %+v", from, o)
			}
		}
	})
}

// A candidate makes no connections for a transfer, and may follow again when TimeoutNow comes. So
// its answer to an announcement must not let the transfer go on.
func TestCandidateRefusesAnnouncements(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newFilter(&standIn{term: 5, leader: "a:1", candidate: true}, time.Second)
		h := raft.RPCHeader{ID: []byte("a:1"), Addr: binary.BigEndian.AppendUint64(nil, noTerm)}
		if o := ask(g, &raft.TimeoutNowRequest{RPCHeader: h}, ""); !errors.Is(o.refused, errCandidate) {
			t.Errorf("%+v", o)
		}
	})
}

// The library shows a new term only when that is on the disk. A request to take over that comes
// meanwhile is of the past all the same: the new leader has a lease.
func TestLateTransferBehindANewLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newFilter(&standIn{term: 5, leader: "a:1", follows: true}, time.Second)
		if o := ask(g, &raft.AppendEntriesRequest{Term: 6}, ""); o.passed == nil {
			t.Fatalf("the new leader's request: %+v", o)
		}
		from := raft.RPCHeader{ID: []byte("a:1"), Addr: binary.BigEndian.AppendUint64(nil, 5)}
		if o := ask(g, &raft.TimeoutNowRequest{RPCHeader: from}, ""); o.passed != nil {
			t.Error("it takes over from a leader that has not agreed")
		}
	})
}

// slowDisks makes all disks take that long for a write to the log.
func (g *trio) slowDisks(d time.Duration) {
	for _, m := range g.members {
		m.slowLog(d)
	}
}

// The disks of all members are slow for a moment, or have much to store. Nobody else could lead
// any better, so the leader stays, and reads go on.
func TestLeaderStaysWhileDisksAreSlow(t *testing.T) {
	for _, test := range []struct {
		name  string
		bytes int
		takes time.Duration
	}{
		{"a moment", 10, 700 * time.Millisecond},
		{"a large entry", 24 << 20, 3 * time.Second},
	} {
		t.Run(test.name, func(t *testing.T) {
			inBubble(t, "a b c", func(t *testing.T, g *trio) {
				l := g.leader()
				g.mustPut(l, "before")
				term := l.Term()
				time.Sleep(time.Second)
				g.slowDisks(test.takes)
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				p := l.Propose(make([]byte, test.bytes))
				for range int(test.takes / time.Millisecond) {
					time.Sleep(time.Millisecond)
					if !l.LeaseValid() {
						t.Fatal("the lease is over")
					}
				}
				if err := p.Wait(ctx); err != nil || l.Term() != term {
					t.Errorf("%v, and the term went from %d to %d", err, term, l.Term())
				}
			})
		})
	}
}

// A voter whose disk is busy has been without its leader for long enough to vote for another one,
// whose request waits for the disk. If the leader is back before that has its turn, it must not be
// told that this member follows it: its lease would go on while the other one is elected.
func TestNoLeaseBesideAVoteThatWaits(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		for range 10 {
			l := g.leader()
			busy, candidate := g.others(l)[0], g.others(l)[1]
			g.mustPut(l, "before")
			g.net.Delay(candidate.name, l.name, 200*time.Millisecond) // so the leader goes on longer
			time.Sleep(time.Second)
			busy.slowLog(740 * time.Millisecond) // at 750 its disk would count as one that stands still
			l.Propose([]byte("slow"))
			time.Sleep(time.Millisecond)
			busy.disk.SetFault(nil)
			g.net.Cut(l.name, busy.name)
			g.net.Cut(l.name, candidate.name)
			time.Sleep(630 * time.Millisecond) // the candidate asks for votes after 625 at most
			g.net.Heal(l.name, busy.name)
			time.Sleep(10 * time.Millisecond)
			g.net.CutBoth(l.name, busy.name)
			time.Sleep(time.Second) // the leases are watched
			g.net.Delay(candidate.name, l.name, 0)
			g.net.HealAll()
			time.Sleep(time.Second)
		}
	})
}

// Disks are slow, answers late, and links cut off for about as long as leases and elections take:
// no two members ever have a lease.
func TestLeasesWhileAllIsSlow(t *testing.T) {
	tier.Seeds(t, chaosSeeds, func(t *testing.T, seed uint64) {
		inBubble(t, "a b c", func(t *testing.T, g *trio) {
			rnd := rand.New(rand.NewPCG(seed, 0))
			for range 100 {
				g.slowRound(g.leader(), rnd)
			}
		})
	})
}

// slowRound has a leader write, and keeps it from the others for a while.
func (g *trio) slowRound(l *member, rnd *rand.Rand) {
	g.t.Helper()
	about := func(from, to int) time.Duration {
		return time.Duration(from+rnd.IntN(to-from)) * time.Millisecond
	}
	for _, m := range g.others(l) {
		g.net.Delay(m.name, l.name, about(0, 250))
		if rnd.IntN(2) == 0 {
			m.slowLog(about(400, 745)) // more would be a disk that stands still
		}
	}
	time.Sleep(about(0, 400))
	l.Propose([]byte("slow"))
	time.Sleep(about(0, 10))
	var cuts sync.WaitGroup
	for _, m := range g.others(l) {
		m.disk.SetFault(nil)
		g.net.Cut(l.name, m.name)
		back, gone, goes := about(450, 850), about(0, 200), rnd.IntN(2) == 0
		cuts.Go(func() {
			time.Sleep(back)
			g.net.Heal(l.name, m.name)
			time.Sleep(gone)
			if goes {
				g.net.CutBoth(l.name, m.name)
			}
		})
	}
	if rnd.IntN(4) == 0 {
		time.Sleep(about(0, 700))
		ctx, cancel := context.WithTimeout(g.t.Context(), 500*time.Millisecond)
		_ = l.Transfer(ctx, g.others(l)[0].options.ID)
		cancel()
	}
	cuts.Wait()
	time.Sleep(about(0, 1000))
	for _, m := range g.others(l) {
		g.net.Delay(m.name, l.name, 0)
	}
	if l.transfer.noLease.Load() == l.Term() { // it has none for the rest of the term
		g.isolate(l)
		g.leader(l)
	}
	g.net.HealAll()
	time.Sleep(about(0, 1000))
}

// While a member's disk hangs others repeat their requests again and again. These do not pile up
// there: whoever asks anew has given up the request before.
func TestRequestsDoNotPileUp(t *testing.T) {
	for name, pick := range map[string]func(g *trio) *member{
		"follower":      func(g *trio) *member { return g.others(g.leader())[0] },
		"former leader": func(g *trio) *member { return g.leader() },
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, "a b c", func(t *testing.T, g *trio) {
				m := pick(g)
				g.mustPut(g.leader(), "before")
				g.converge()
				hang := make(chan struct{})
				m.disk.SetFault(func(string, string) error { <-hang; return nil })
				_ = m.Propose([]byte("stalled"))
				l := g.leader(m)
				for i := range 100 {
					g.mustPut(l, fmt.Sprint(i))
				}
				time.Sleep(2 * time.Minute)
				synctest.Wait()
				if n := m.connections(); n > 20 {
					t.Errorf("%d connections", n)
				}
				if n := len(m.filter.kept); n > 10 {
					t.Errorf("%d requests are kept", n)
				}
				m.disk.SetFault(nil)
				close(hang)
				g.converge()
			})
		})
	}
}

// connections counts those that this member has with others.
func (m *member) connections() int {
	s := m.transport.streams
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.conns)
}

// A replica has been started again, and has a long log to apply, when the master dies: the other
// one needs its vote, and leads at once.
func TestVoteWhileApplying(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		l := g.leader()
		slow, other := g.others(l)[0], g.others(l)[1]
		for i := range 3000 {
			g.mustPut(l, fmt.Sprint(i))
		}
		g.converge()
		slow.crash()
		slow.pace = 5 * time.Millisecond
		slow.restart()
		g.eventually("it hears what is committed", func() bool { return slow.raft.CommitIndex() > 0 })
		if slow.Restored() {
			t.Error("it counts as restored at once")
		}
		time.Sleep(100 * time.Millisecond)
		if err := l.Transfer(t.Context(), slow.options.ID); !errors.Is(err, ErrNotCaughtUp) {
			t.Errorf("asked to take over it says %v", err)
		}
		l.crash()
		began := time.Now()
		if now := g.leader(l); now != other {
			t.Errorf("%s leads, which has %d entries to apply", now.name,
				now.LastIndex()-now.AppliedIndex())
		}
		// Two tries at an election, and two answers behind a batch each; the log takes 15 s.
		if took := time.Since(began); took > 3*time.Second {
			t.Errorf("nobody led for %v", took)
		}
		l.restart()
		g.mustPut(other, "last")
		g.eventually("it has applied everything", slow.Restored)
		g.converge()
	})
}

// A member that is behind takes over from a leader that has told it no commit index.
func TestFilterTransferWithoutCommitIndex(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := &standIn{term: 5, leader: "w:1", follows: true}
		g := newFilter(b, time.Second)
		transfer := func(commit uint64) outcome {
			req := &raft.AppendEntriesRequest{Term: b.term, LeaderCommitIndex: commit}
			g.limitCommit(req, req)
			g.rest = nil // as when the library has refused it
			return ask(g, &raft.TimeoutNowRequest{RPCHeader: raft.RPCHeader{
				ID: []byte(b.leader), Addr: binary.BigEndian.AppendUint64(nil, b.term),
			}}, "")
		}
		if o := transfer(10 * maxCommitAhead); !errors.Is(o.refused, errBehind) {
			t.Errorf("behind its own leader: %+v", o)
		}
		b.term++
		if o := transfer(0); o.passed == nil {
			t.Errorf("behind a former leader: %+v", o)
		}
	})
}
