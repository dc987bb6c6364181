package replica

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
)

// tornRestore has a follower fail half-way in restoring the snapshot that it is sent. It returns
// whether the follower goes on with half a state, and its failure.
func tornRestore(t *testing.T, h hazards) (torn bool, failure error) {
	inBubbleExposed(t, "a b c", h, func(t *testing.T, g *trio) {
		l := g.leader()
		f := g.others(l)[0]
		g.mustPut(l, "first")
		g.converge()
		g.isolate(f)
		for i := range 100 {
			g.mustPut(l, fmt.Sprint(i))
		}
		if err := l.TakeSnapshot(); err != nil {
			t.Fatal(err)
		}
		f.fsm.mu.Lock()
		f.fsm.tear = true
		f.fsm.mu.Unlock()
		time.Sleep(5 * time.Second) // entries that were to be sent before are given up
		g.net.HealAll()
		time.Sleep(5 * time.Second)
		failure = f.failedWithin(0)
		all := f.fsm.all()
		torn = failure == nil && slices.Contains(all, "9") && !slices.Contains(all, "99")
		if h != 0 {
			return
		}
		g.mustPut(g.leader(f), "meanwhile")
		f.shutdown()
		f.restart()
		g.converge()
	})
	return torn, failure
}

// A restore that fails half-way ends the member; it begins anew, from a whole state.
func TestRestoreThatFailsHalfWay(t *testing.T) {
	torn, failure := tornRestore(t, 0)
	if torn || !errors.Is(failure, ErrHalted) {
		t.Errorf("went on with half a state: %v; failure: %v", torn, failure)
	}
}

// A member that cannot load its snapshot says why: its build may be too old.
func TestStartNamesWhyASnapshotIsNotLoaded(t *testing.T) {
	inBubble(t, "a", func(t *testing.T, g *trio) {
		l := g.leader()
		g.mustPut(l, "x")
		if err := l.TakeSnapshot(); err != nil {
			t.Fatal(err)
		}
		l.shutdown()
		l.open()
		defer func() { _, _ = l.bus.Close(), l.store.Close() }()
		layer, err := l.bus.Layer(bus.Channel{Kind: bus.KindGroup, Group: "g"})
		if err != nil {
			t.Fatal(err)
		}
		_, err = Start(Deps{Store: l.store, Layer: layer, FSM: &list{tear: true}}, l.options)
		if !errors.Is(err, ErrHalted) {
			t.Errorf("started with %v", err)
		}
	})
}

func TestHaltAfterRestoreIsNeeded(t *testing.T) {
	if torn, failure := tornRestore(t, hazardRestore); !torn {
		t.Errorf("it does not go on with half a state (%v): the test shows nothing", failure)
	}
}

// sentSnapshot is a snapshot that a test sends, as its leader would.
type sentSnapshot struct {
	t    *testing.T
	req  raft.InstallSnapshotRequest
	data []byte
}

// newestSnapshot is the newest one of a leader.
func (m *member) newestSnapshot() *sentSnapshot {
	m.t.Helper()
	list, err := m.store.Snapshots.List()
	if err != nil || len(list) == 0 {
		m.t.Fatal(list, err)
	}
	meta, rc, err := m.store.Snapshots.Open(list[0].ID)
	if err != nil {
		m.t.Fatal(err)
	}
	data, _ := io.ReadAll(rc)
	return &sentSnapshot{m.t, raft.InstallSnapshotRequest{
		RPCHeader:       m.header(),
		SnapshotVersion: 1, Term: m.Term(), LastLogIndex: meta.Index, LastLogTerm: meta.Term,
		Configuration:      raft.EncodeConfiguration(meta.Configuration),
		ConfigurationIndex: meta.ConfigurationIndex, Size: int64(len(data)),
	}, data}
}

// send sends it over a member's connections.
func (s *sentSnapshot) send(by, to *member) {
	s.t.Helper()
	var resp raft.InstallSnapshotResponse
	target := raft.ServerAddress(to.options.ID)
	err := by.transport.NetworkTransport.InstallSnapshot(raft.ServerID(target), target, &s.req, &resp,
		bytes.NewReader(s.data))
	if err != nil || !resp.Success {
		s.t.Fatal(resp, err)
	}
}

// lateSnapshot sends a follower a snapshot that is older than its state. It returns whether entries
// that it had applied are gone.
func lateSnapshot(t *testing.T, h hazards) (lost bool) {
	inBubbleExposed(t, "a b c", h, func(t *testing.T, g *trio) {
		l := g.leader()
		f := g.others(l)[0]
		for i := range 50 {
			g.mustPut(l, fmt.Sprint(i))
		}
		if err := l.TakeSnapshot(); err != nil {
			t.Fatal(err)
		}
		snapshot := l.newestSnapshot()
		for i := range 20 {
			g.mustPut(l, fmt.Sprint("more ", i))
		}
		g.converge()
		snapshot.send(l, f)
		lost = !slices.Contains(f.fsm.all(), "more 19")
		if h == 0 {
			g.mustPut(l, "end")
			g.converge()
		}
	})
	return lost
}

// stayCandidate makes a candidate one by transfer: no heartbeat of its term ends this election.
func (m *member) stayCandidate() { m.filter.takeOver(m.ctx.Done()) }

// A candidate gets a snapshot, and its sender is lost. The other voter has the longer log, and
// needs the candidate's vote.
func TestCandidateThatGotASnapshotVotes(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		l := g.leader()
		behind, ahead := g.others(l)[0], g.others(l)[1]
		g.converge()
		g.isolate(behind)
		g.mustPut(l, "x")
		if err := l.raft.Snapshot().Error(); err != nil {
			t.Fatal(err)
		}
		snapshot := l.newestSnapshot()
		g.mustPut(l, "y")
		g.eventually("a candidate", behind.isCandidate)
		l.crash()
		g.net.HealBoth(ahead.name, behind.name)
		behind.stayCandidate()
		err := (<-behind.receive(&snapshot.req, snapshot.data)).Error
		if !errors.Is(err, errCandidate) {
			t.Errorf("its answer: %v", err)
		}
		if leader, _ := behind.following(); leader == "" {
			t.Fatal("the library knows no leader: the test shows nothing")
		}
		if leader, _ := behind.Leader(); leader != "" {
			t.Errorf("a candidate knows %s as its leader", leader)
		}
		g.mustPut(g.leader(), "z")
	})
}

// A snapshot that arrives late takes nothing away.
func TestLateSnapshot(t *testing.T) {
	if lateSnapshot(t, 0) {
		t.Error("acknowledged entries are gone")
	}
}

func TestRefusalOfLateSnapshotsIsNeeded(t *testing.T) {
	if !lateSnapshot(t, hazardInstall) {
		t.Error("nothing is lost: the test shows nothing")
	}
}

// A follower has stored a change of the members, and its answer was lost. The leader has cut its
// log just before that, so it sends a snapshot. The follower, which was started again and has not
// applied anything yet, still knows the members.
func TestSnapshotBeforeKnownEntries(t *testing.T) {
	t.Run("in the member's term", func(t *testing.T) { testSnapshotBeforeKnownEntries(t, 0) })
	t.Run("in a later term", func(t *testing.T) { testSnapshotBeforeKnownEntries(t, 1) })
}

func testSnapshotBeforeKnownEntries(t *testing.T, termsAhead uint64) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		l := g.leader()
		f, other := g.others(l)[0], g.others(l)[1]
		g.mustPut(l, "first")
		if err := l.TakeSnapshot(); err != nil {
			t.Fatal(err)
		}
		snapshot := l.newestSnapshot()
		if err := l.AddLearner("d:1"); err != nil {
			t.Fatal(err)
		}
		g.converge()
		f.crash()
		g.net.CutBoth(l.name, f.name)
		f.restart()
		snapshot.req.Term += termsAhead
		snapshot.send(other, f)
		if _, ok := f.Configuration().Find("d:1"); !ok || f.Term() != snapshot.req.Term {
			t.Errorf("it is in term %d, with the members %v", f.Term(), f.Configuration())
		}
		g.net.HealAll()
		g.eventually("the sender's term", func() bool { return l.Term() >= snapshot.req.Term })
		g.mustPut(g.leader(), "last")
		g.converge()
	})
}

// foreignCommit sends a follower, whose log ends with entries that nobody else has, a request
// without entries that names a high commit index. It returns whether the follower applies its own
// wrong ones.
func foreignCommit(t *testing.T, h hazards) (wrong bool) {
	inBubbleExposed(t, "a b c", h, func(t *testing.T, g *trio) {
		victim := g.leader()
		g.mustPut(victim, "known")
		g.converge()
		known := victim.LastIndex()
		g.isolate(victim)
		for i := range 10 {
			victim.Propose([]byte(fmt.Sprint("lost ", i)))
		}
		time.Sleep(time.Second)
		l := g.leader(victim)
		for i := range 20 {
			g.mustPut(l, fmt.Sprint("new ", i))
		}
		e := new(raft.Log)
		if err := l.store.Log.GetLog(known, e); err != nil {
			t.Fatal(err)
		}
		req := &raft.AppendEntriesRequest{
			RPCHeader: l.header(),
			Term:      l.Term(), PrevLogEntry: known, PrevLogTerm: e.Term,
			LeaderCommitIndex: l.CommitIndex(),
		}
		answer := make(chan raft.RPCResponse, 1)
		rpc := raft.RPC{Command: req, RespChan: answer}
		if !victim.filter.refuse(&rpc) {
			victim.filter.pass(rpc, t.Context().Done())
		}
		<-answer
		time.Sleep(100 * time.Millisecond)
		wrong = slices.Contains(victim.fsm.all(), "lost 0")
		if h == 0 {
			g.net.HealAll()
			g.converge()
		}
	})
	return wrong
}

// A commit index counts only as far as the request shows that the logs are the same.
func TestCommitIndexBeyondTheRequest(t *testing.T) {
	if foreignCommit(t, 0) {
		t.Error("entries were applied that nobody committed")
	}
}

func TestLimitOfCommitIndexIsNeeded(t *testing.T) {
	if !foreignCommit(t, hazardBegin) {
		t.Error("nothing wrong was applied: the test shows nothing")
	}
}

// receive gives a request to a member as if it had come over the network, and waits until the
// member has done what it can.
func (m *member) receive(command any, data []byte) <-chan raft.RPCResponse {
	answer := make(chan raft.RPCResponse, 1)
	m.filter.entries <- raft.RPC{Command: command, Reader: bytes.NewReader(data), RespChan: answer}
	synctest.Wait()
	return answer
}

// wrongTail cuts a leader off with entries that nobody else gets. It returns that member, and a
// snapshot of the next leader that ends so many entries before the last of them.
func (g *trio) wrongTail(entries int) (*member, *sentSnapshot) {
	old := g.leader()
	g.mustPut(old, "before")
	g.converge()
	g.isolate(old)
	for range 3 + entries {
		old.Propose([]byte("never committed"))
	}
	next := g.leader(old) // which has appended two entries
	g.mustPut(next, "acknowledged")
	if err := next.TakeSnapshot(); err != nil {
		g.t.Fatal(err)
	}
	return old, next.newestSnapshot()
}

// Nothing is left of a log that differs from the installed snapshot: neither for elections, nor for
// the last resorts, which use uncommitted entries too.
func TestWrongTailEndsWithTheSnapshot(t *testing.T) {
	for _, entries := range []int{2, 0} {
		inBubble(t, "a b c", func(t *testing.T, g *trio) {
			old, s := g.wrongTail(entries)
			<-old.receive(&s.req, s.data)
			end := Entry{s.req.LastLogIndex, s.req.LastLogTerm}
			if last := old.Last(); last != end {
				t.Errorf("it ends at %v, its snapshot at %v", last, end)
			}
			if old.HasAfter(old.AppliedIndex(), func([]byte) bool { return true }) {
				t.Error("it has entries after the snapshot")
			}
			vote := <-old.receive(&raft.RequestVoteRequest{
				RPCHeader: s.req.RPCHeader, Term: old.Term() + 1, LeadershipTransfer: true,
				LastLogIndex: end.Index - 1, LastLogTerm: end.Term,
			}, nil)
			if vote.Response.(*raft.RequestVoteResponse).Granted {
				t.Error("it votes for a candidate that lacks a part of the snapshot")
			}
			old.crash()
			state := &list{}
			old.edit(func(store *persistence.GroupStore) error { return readInto(state, store) })
			if !slices.Equal(state.all(), g.acked) {
				t.Errorf("recovered %q", state.all())
			}
		})
	}
}

// A snapshot arrives while a slow disk stores entries that go beyond it. Neither the state nor the
// members go back to those of the snapshot.
func TestSnapshotBehindEntriesThatAreBeingStored(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		l := g.leader()
		f := g.others(l)[0]
		g.mustPut(l, "before")
		g.converge()
		g.isolate(f)
		g.mustPut(l, "in the snapshot")
		if err := errors.Join(l.TakeSnapshot(), l.AddLearner("d:1")); err != nil {
			t.Fatal(err)
		}
		g.mustPut(l, "after it")
		req := &raft.AppendEntriesRequest{RPCHeader: l.header(), Term: l.Term(),
			PrevLogEntry: f.LastIndex(), PrevLogTerm: l.Term(), Entries: []*raft.Log{{}}}
		if err := l.entries.GetLog(f.LastIndex()+1, req.Entries[0]); err != nil {
			t.Fatal(err)
		}
		l.feeder.fill(req, fillEntries)

		f.slowLog(100 * time.Millisecond)
		f.receive(req, nil)
		s := l.newestSnapshot()
		<-f.receive(&s.req, s.data)
		synctest.Wait()
		if !f.fsm.has("after it") {
			t.Errorf("its state is %q", f.fsm.all())
		}
		g.net.HealAll()
		g.mustPut(l, "last")
		g.converge()
	})
}

// A former leader's goroutine for a peer finds a snapshot of a later term. If the peer installed it
// in the old term, it would take a late request of that term for a sign of lost entries, and fail.
func TestFormerLeaderSendsNoSnapshot(t *testing.T) {
	inBubble(t, "a b c d e", func(t *testing.T, g *trio) {
		old := g.leader()
		peer, term := g.others(old)[0], old.Term()
		g.mustPut(old, "first")
		g.converge()
		g.isolate(peer)
		g.mustPut(old, "second")
		next := g.others(old)[1].options.ID
		g.eventually("a transfer", func() bool { return old.Transfer(t.Context(), next) == nil })
		g.mustPut(g.leader(old), "third")
		g.eventually("it follows", func() bool { return old.fsm.has("third") })
		if err := old.TakeSnapshot(); err != nil {
			t.Fatal(err)
		}
		s, id := old.newestSnapshot(), peer.options.ID
		s.req.Term = term
		g.net.HealBoth(old.name, peer.name)
		err := old.transport.InstallSnapshot(raft.ServerID(id), raft.ServerAddress(id), &s.req,
			new(raft.InstallSnapshotResponse), bytes.NewReader(s.data))
		if !errors.Is(err, ErrNotLeader) {
			t.Errorf("the peer is in term %d, and ends at %v: %v", peer.Term(), peer.Last(), err)
		}
		<-peer.receive(&raft.AppendEntriesRequest{RPCHeader: old.header(), Term: term,
			PrevLogEntry: s.req.LastLogIndex, PrevLogTerm: term}, nil)
		peer.expectHealthy()
	})
}

// The log engines take entries below the end of the log that an installed snapshot has emptied.
func TestWrongTailInFiles(t *testing.T) {
	for _, engine := range []string{persistence.EngineWAL, persistence.EngineBolt} {
		inBubble(t, "a b c", func(t *testing.T, g *trio) {
			dir, err := persistence.OpenDir(t.TempDir(), "nodes.conf", slog.New(slog.DiscardHandler))
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _ = dir.Close() })
			reopen := func(m *member) {
				m.shutdown()
				m.open()
				_ = m.store.Close()
				m.store, err = dir.OpenGroup(m.name, persistence.GroupOptions{Engine: engine})
				if err == nil && m.LastIndex() == 1 {
					err = Bootstrap(m.store, m.Configuration())
				}
				if err != nil {
					t.Fatal(err)
				}
				m.start()
			}
			for _, m := range g.members {
				reopen(m)
			}
			old, s := g.wrongTail(5)
			if err := errors.Join((<-old.receive(&s.req, s.data)).Error, old.TakeSnapshot()); err != nil {
				t.Fatal(err)
			}
			g.net.HealAll()
			g.mustPut(g.leader(), "after")
			g.converge()
			reopen(old)
			g.converge()
		})
	}
}

// A candidate among three voters is told that there are five, while a pre-vote for it is on its
// way. Two votes must not elect it: the other three have committed an entry.
func TestCandidateIsSentMoreVoters(t *testing.T) {
	t.Run("in a snapshot", func(t *testing.T) {
		testCandidateIsSentMoreVoters(t, func(l, candidate *member) {
			if err := l.TakeSnapshot(); err != nil {
				l.t.Fatal(err)
			}
			s := l.newestSnapshot()
			<-candidate.receive(&s.req, s.data)
		})
	})
	t.Run("in entries", func(t *testing.T) {
		testCandidateIsSentMoreVoters(t, func(l, candidate *member) {
			req := &raft.AppendEntriesRequest{RPCHeader: l.header(), Term: l.Term(),
				PrevLogEntry: candidate.raft.LastIndex(), PrevLogTerm: l.Term()}
			for i := req.PrevLogEntry + 1; i <= l.raft.LastIndex(); i++ {
				var e raft.Log
				if err := l.entries.GetLog(i, &e); err != nil {
					l.t.Fatal(err)
				}
				req.Entries = append(req.Entries, &e)
			}
			<-candidate.receive(req, nil)
		})
	})
}

func testCandidateIsSentMoreVoters(t *testing.T, send func(l, candidate *member)) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		l, candidate, voter := g.member("a"), g.member("b"), g.member("c")
		for m, timeout := range map[*member]time.Duration{l: time.Minute, candidate: 8 * time.Second} {
			m.shutdown()
			m.options.NodeTimeout = timeout
			m.restart()
		}
		g.eventually("a transfer", func() bool {
			_ = g.leader().Transfer(t.Context(), l.options.ID)
			return g.leader() == l
		})
		learners := []*member{g.join("d"), g.join("e")}
		connected := candidate.transport.announceTransfer(voter.options.ID)
		if err := errors.Join(connected, l.AddLearner("d:1"), l.AddLearner("e:1")); err != nil {
			t.Fatal(err)
		}
		g.mustPut(l, "before")
		g.converge()
		g.isolate(candidate)
		g.isolate(voter)
		g.net.Heal(candidate.name, voter.name)
		g.eventually("a pre-vote", voter.filter.sawPreVote.Load)

		g.net.HealBoth(l.name, voter.name)
		for _, m := range learners {
			g.eventually("its vote", func() bool { return l.Promote(t.Context(), m.options.ID) == nil })
		}
		g.mustPut(l, "among five")
		g.eventually("the voter has that", func() bool { return voter.fsm.has("among five") })
		g.net.CutBoth(l.name, voter.name)
		candidate.stayCandidate()
		send(l, candidate)
		g.mustPut(l, "acknowledged")

		g.eventually("the voter misses its leader", voter.isCandidate)
		g.net.Heal(voter.name, candidate.name)
		g.eventually("an election", func() bool { return voter.Term() > l.Term() })
		if candidate.poll(t.Context(), time.Second, candidate.IsLeader) {
			t.Errorf("two of %d voters have elected it", candidate.Configuration().Voters())
		}
		g.net.HealAll()
		g.converge()
	})
}

// A partition interrupts a snapshot, and the member becomes a candidate. Afterwards the snapshot
// arrives before any heartbeat. It is not sent in vain.
func TestSnapshotEndsACandidacy(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		l := g.leader()
		behind := g.others(l)[0]
		behind.shutdown()
		for i := range 200 {
			g.mustPut(l, fmt.Sprint(i, strings.Repeat("x", 10_000)))
		}
		if err := l.TakeSnapshot(); err != nil {
			t.Fatal(err)
		}
		g.net.Narrow(l.name, behind.name, 1<<20)
		g.net.Delay(l.name, behind.name, time.Millisecond)
		behind.restart()
		g.eventually("a snapshot", behind.Installing)
		g.isolate(behind)
		g.net.Reset(l.name, behind.name)
		g.eventually("a candidate", behind.isCandidate)
		g.net.HealAll()
		g.eventually("the snapshot again", behind.Installing)
		g.eventually("its end", func() bool { return !behind.Installing() })
		if behind.SnapshotIndex() == 0 {
			t.Error("the snapshot was sent in vain")
		}
		g.converge()
	})
}
