package replica

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	metrics "github.com/hashicorp/go-metrics"
	"github.com/hashicorp/raft"

	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/persistence/memstore"
)

// join starts a member that is in nobody's configuration yet.
func (g *trio) join(name string) *member {
	g.t.Helper()
	m := g.add(name)
	m.open()
	m.start()
	return m
}

func TestLearnerBecomesVoter(t *testing.T) {
	inBubble(t, "a", func(t *testing.T, g *trio) {
		l := g.leader()
		g.mustPut(l, "x")
		b := g.join("b")
		if err := l.Promote(t.Context(), b.options.ID); !errors.Is(err, ErrNoMember) ||
			!errors.Is(err, ErrNotRun) {
			t.Errorf("promoted a stranger: %v", err)
		}
		if err := l.AddLearner(b.options.ID); err != nil {
			t.Fatal(err)
		}
		g.converge()
		if s, ok := l.Configuration().Find("b:1"); !ok || s.Voter {
			t.Errorf("b is %+v", s)
		}
		g.net.CutBoth("a", "b")
		if !l.LeaseValid() {
			t.Error("a learner is needed for the lease")
		}
		g.mustPut(l, "y")
		g.net.HealAll()
		g.converge()
		if err := l.Promote(t.Context(), "b:1"); err != nil {
			t.Fatal(err)
		}
		g.mustPut(l, "z")
		g.converge()
		for _, m := range g.members {
			if c := m.CommittedConfiguration(); c == nil || c.Voters() != 2 {
				t.Errorf("%s knows %+v", m.name, c)
			}
		}
		// Of two voters each is needed.
		g.net.CutBoth("a", "b")
		time.Sleep(time.Second)
		if l.LeaseValid() || l.IsLeader() {
			t.Error("leads without the other of two voters")
		}
		g.net.HealAll()
		g.leader()
		if err := g.put(g.leader(), "v"); err != nil {
			t.Error(err)
		}
		g.converge()
	})
}

// A new leader may make its request for a learner before it knows what is committed. The learner
// gets its vote only when it has heard that too: until then it would vote for nobody.
//
// The delays force that order. The leader's first request is made before its own entry is stored,
// so it is empty, and goes out at once. The learner's refusal comes after that entry is stored and
// before it is committed: the second request has the whole log, and no commit index. The learner
// takes so long to store it that it answers a heartbeat meanwhile, which is all that a vote needs
// without the wait in Promote.
func TestNoVoteForANewcomer(t *testing.T) {
	inBubble(t, "a b", func(t *testing.T, g *trio) {
		if err := g.leader().AddLearner("d:1"); err != nil {
			t.Fatal(err)
		}
		for _, m := range g.members {
			m.crash()
			m.options.CommitInterval, m.deaf = 200*time.Millisecond, true // no entry follows the first
		}
		g.net.Delay("a", "b", 20*time.Millisecond)
		g.net.Delay("b", "a", 20*time.Millisecond)
		for _, m := range g.members {
			g.net.Delay(m.name, "d", 3*time.Millisecond)
			m.restart()
			m.slowLog(time.Millisecond)
		}
		d := g.join("d")
		d.slowLog(200 * time.Millisecond)
		var l *member
		g.eventually("a leader has committed an entry", func() bool {
			i := slices.IndexFunc(g.members, func(m *member) bool { return m.IsLeader() })
			l = g.members[max(i, 0)]
			return i >= 0 && l.CommitIndex() > 0
		})
		var promotion sync.WaitGroup
		defer promotion.Wait()
		promotion.Go(func() { _ = l.Promote(t.Context(), "d:1") })
		g.eventually("d has a vote", func() bool { return l.Configuration().Voters() == 3 })
		if d.newcomer.Load() {
			t.Error("d has a vote, and does not use it")
		}
	})
}

// A new leader's commit index is of an earlier term at first, and does not let a newcomer vote.
func TestNoVoteByAnOldCommitIndex(t *testing.T) {
	inBubble(t, "a b", func(t *testing.T, g *trio) {
		for _, m := range g.members {
			m.crash()
			m.options.CommitInterval = 200 * time.Millisecond
			m.restart()
		}
		old := g.leader()
		l := g.others(old)[0]
		if err := old.AddLearner("d:1"); err != nil {
			t.Fatal(err)
		}
		g.eventually("all is committed", func() bool { return l.CommitIndex() == old.LastIndex() })
		g.net.Delay(old.name, l.name, 50*time.Millisecond)
		g.net.CutBoth(old.name, "d")
		d := g.join("d")
		var calls sync.WaitGroup
		defer calls.Wait()
		calls.Go(func() { _ = old.Transfer(t.Context(), l.options.ID) })
		g.eventually("the other one leads", l.IsLeader)
		calls.Go(func() { _ = l.Promote(t.Context(), "d:1") })
		g.eventually("d has a vote", func() bool { return l.Configuration().Voters() == 3 })
		if d.newcomer.Load() {
			t.Error("d has a vote, and does not use it")
		}
	})
}

// Promote relies on this: when a newcomer has a commit index of its leader's term and the log up to
// there, a heartbeat lets it vote. Which commit index it heard first does not matter, nor whether
// it got entries or a snapshot, nor whether it was restarted before the heartbeat.
func TestHeartbeatLetsANewcomerVote(t *testing.T) {
	t.Run("running", func(t *testing.T) { testHeartbeatLetsANewcomerVote(t, false) })
	t.Run("restarted", func(t *testing.T) { testHeartbeatLetsANewcomerVote(t, true) })
}

func testHeartbeatLetsANewcomerVote(t *testing.T, restart bool) {
	inBubble(t, "a", func(t *testing.T, g *trio) {
		l := g.leader()
		g.mustPut(l, "x")
		last, log := l.LastIndex(), []*raft.Log(nil)
		for i := range last {
			log = append(log, new(raft.Log))
			if err := l.entries.GetLog(i+1, log[i]); err != nil {
				t.Fatal(err)
			}
		}
		if err := l.TakeSnapshot(); err != nil {
			t.Fatal(err)
		}
		send := func(to *member, commit uint64, entries []*raft.Log) {
			req := &raft.AppendEntriesRequest{RPCHeader: l.header(), Term: l.Term(),
				LeaderCommitIndex: commit, Entries: entries}
			id, resp := to.options.ID, new(raft.AppendEntriesResponse)
			g.eventually("an answer", func() bool { // a restart breaks the connections
				return l.transport.exchange(raft.ServerID(id), raft.ServerAddress(id), req, resp) == nil
			})
			if !resp.Success {
				t.Fatal(resp)
			}
		}
		votes := func(m *member) bool {
			if restart {
				m.crash()
				m.restart()
			}
			send(m, 0, nil)
			return !m.newcomer.Load()
		}
		b, c, d := g.join("b"), g.join("c"), g.join("d")
		send(b, 1, nil) // of an earlier term
		send(b, last, log)
		if !votes(b) {
			t.Error("it has all entries, and does not vote")
		}
		send(c, last-1, log[:1])
		l.newestSnapshot().send(l, c)
		if !votes(c) {
			t.Error("it has a snapshot of all entries, and does not vote")
		}
		if send(d, 1, log); votes(d) {
			t.Error("it votes, and knows of no committed entry of its leader's term")
		}
		e := g.join("e")
		if send(e, last, log[:last-1]); votes(e) {
			t.Error("it votes, and lacks an entry that was committed when it came")
		}
	})
}

// A leader is cut off when only it has the entry that promotes a learner. The next one reaches only
// that learner, and is lost. The first one needs the learner's vote then, and the third voter needs
// that of the first one.
func TestLeadersAreLostWhileALearnerIsPromoted(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		first := g.leader()
		rest := g.others(first)
		d := g.join("d")
		if err := first.AddLearner(d.options.ID); err != nil {
			t.Fatal(err)
		}
		g.mustPut(first, "x")
		g.converge()
		onEntry := func(m *member, f func()) {
			var writes atomic.Int32 // the first one is the barrier of awaitQuickMajority
			m.disk.SetFault(func(what, _ string) error {
				if what == "log" && writes.Add(1) > 1 {
					f()
				}
				return nil
			})
		}
		onEntry(first, func() { g.isolate(first) })
		for _, m := range rest {
			onEntry(m, func() { g.net.CutBoth(rest[0].name, rest[1].name) })
		}
		if err := first.Promote(t.Context(), d.options.ID); !errors.Is(err, ErrUnknown) {
			t.Fatalf("the change has ended with %v", err)
		}
		leads := func(m *member) bool { return m.IsLeader() }
		g.eventually("another leader", func() bool { return slices.ContainsFunc(rest, leads) })
		second := rest[slices.IndexFunc(rest, leads)]
		g.eventually("it steps down", func() bool { return !second.IsLeader() })
		second.crash()
		for _, m := range g.members {
			m.disk.SetFault(nil)
			g.net.Reset(first.name, m.name) // what was on its way is lost
			g.net.Reset(second.name, m.name)
		}
		g.net.HealAll()
		g.mustPut(g.leader(), "y")
	})
}

// A learner that has died since it caught up gets no vote: with one of three voters dead, the group
// would need it, and could not take its vote back.
func TestPromotionOfTheDead(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		l := g.leader()
		d := g.join("d")
		if err := l.AddLearner("d:1"); err != nil {
			t.Fatal(err)
		}
		g.eventually("d has caught up", func() bool { return l.caughtUp("d:1") == nil })
		dead := g.others(l)[0]
		dead.crash()
		g.mustPut(l, "x")
		if err := l.awaitLearner(t.Context(), "d:1"); err != nil {
			t.Fatal(err)
		}
		d.crash()
		if err := l.Promote(t.Context(), "d:1"); !errors.Is(err, ErrNoMajority) ||
			!errors.Is(err, ErrNotRun) {
			t.Errorf("promoted: %v", err)
		}
		g.mustPut(l, "y")
		d.restart()
		g.eventually("d is promoted", func() bool { return l.Promote(t.Context(), "d:1") == nil })
		if err := l.Remove(t.Context(), dead.options.ID); err != nil {
			t.Fatal(err)
		}
		g.mustPut(l, "z")
		g.converge()
	})
}

// slowDispatch holds up a leader's main loop after it has sent entries, where the library takes a
// measurement.
type slowDispatch struct{ metrics.BlackholeSink }

func (*slowDispatch) AddSampleWithLabels(key []string, _ float32, _ []metrics.Label) {
	if key[len(key)-1] == "dispatchLog" {
		time.Sleep(5 * time.Millisecond)
	}
}

// The new voter answers before the library counts it, and the majority needs that answer.
func TestPromotionThatIsAnsweredEarly(t *testing.T) {
	measureWith := func(sink metrics.MetricSink) {
		config := &metrics.Config{FilterDefault: true, TimerGranularity: time.Millisecond}
		if _, err := metrics.NewGlobal(config, sink); err != nil {
			t.Fatal(err)
		}
	}
	measureWith(new(slowDispatch))
	defer measureWith(new(metrics.BlackholeSink))
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		l := g.leader()
		dead, slow := g.others(l)[0], g.others(l)[1]
		g.join("d")
		if err := l.AddLearner("d:1"); err != nil {
			t.Fatal(err)
		}
		g.converge()
		dead.crash()
		slow.slowLog(20 * time.Millisecond) // it answers when d is counted
		g.mustPut(l, "x")
		if err := l.Promote(t.Context(), "d:1"); err != nil {
			t.Error(err)
		}
	})
}

// One of four voters loses its vote, and the leader reaches only that one with the change before it
// is lost. The other three elect a leader.
func TestLeaderIsLostWhileItTakesAVote(t *testing.T) {
	for name, change := range map[string]func(*Replica, context.Context, string) error{
		"remove": (*Replica).Remove, "demote": (*Replica).Demote,
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, "a b c d", func(t *testing.T, g *trio) {
				l := g.leader()
				g.mustPut(l, "x")
				g.converge()
				out, stay := g.others(l)[0], g.others(l)[1:]
				l.disk.SetFault(func(what, _ string) error {
					if what == "log" { // the change
						g.net.CutBoth(l.name, stay[0].name)
						g.net.CutBoth(l.name, stay[1].name)
					}
					return nil
				})
				if err := change(l.Replica, t.Context(), out.options.ID); !errors.Is(err, ErrUnknown) {
					t.Fatalf("the change has ended with %v", err)
				}
				l.crash()
				g.mustPut(g.leader(l), "y")
			})
		})
	}
}

// The same with a change that the leader has made in an earlier term, and that nobody else has.
func TestLeaderIsLostWhileItTakesAVoteAgain(t *testing.T) {
	inBubble(t, "a b c d", func(t *testing.T, g *trio) {
		l := g.leader()
		g.mustPut(l, "x")
		g.converge()
		out, stay := g.others(l)[0], g.others(l)[1:]
		term := l.Term()
		l.disk.SetFault(func(what, _ string) error {
			if what == "log" { // the change, and then the first entry of the next term
				g.net.CutBoth(l.name, stay[0].name)
				g.net.CutBoth(l.name, stay[1].name)
			}
			return nil
		})
		parted := func() { // only l can be elected
			g.net.HealAll()
			g.net.CutBoth(out.name, stay[0].name)
			g.net.CutBoth(out.name, stay[1].name)
			g.net.CutBoth(stay[0].name, stay[1].name)
		}
		parted()
		if err := l.Demote(t.Context(), out.options.ID); !errors.Is(err, ErrUnknown) {
			t.Fatalf("the change has ended with %v", err)
		}
		time.Sleep(5 * time.Second) // l steps down
		for _, n := range stay {
			g.net.Reset(l.name, n.name) // what was on its way is lost
		}
		parted()
		time.Sleep(10 * time.Second) // l is elected, and steps down again
		if l.Last().Term == term {
			t.Fatal("it was not elected again: the test shows nothing")
		}
		l.crash()
		for _, n := range stay {
			g.net.Reset(l.name, n.name)
		}
		g.net.HealAll()
		g.mustPut(g.leader(l), "y")
	})
}

func TestRemoveAndDemote(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		l := g.leader()
		out, other := g.others(l)[0], g.others(l)[1]
		if err := other.Remove(t.Context(), out.options.ID); !errors.Is(err, ErrNotRun) ||
			!errors.Is(err, ErrNotLeader) {
			t.Errorf("a follower removed a member: %v", err)
		}
		if err := l.Demote(t.Context(), out.options.ID); err != nil {
			t.Fatal(err)
		}
		if err := l.Remove(t.Context(), out.options.ID); err != nil {
			t.Fatal(err)
		}
		term := l.Term()
		time.Sleep(10 * time.Second) // the removed member does not disturb
		if !l.IsLeader() || l.Term() != term {
			t.Errorf("the removed member disturbed: term %d, now %d", term, l.Term())
		}
		out.shutdown()
		g.mustPut(l, "x")
		if err := l.Remove(t.Context(), other.options.ID); err != nil {
			t.Fatal(err)
		}
		g.eventually("a lease alone", l.LeaseValid)
		if err := l.Remove(t.Context(), l.options.ID); !errors.Is(err, ErrNotRun) {
			t.Errorf("removed the last voter: %v", err)
		}
		if err := l.Demote(t.Context(), l.options.ID); !errors.Is(err, ErrNotRun) {
			t.Errorf("demoted the last voter: %v", err)
		}
		other.shutdown()
		g.mustPut(l, "y")
		g.converge()
	})
}

// A leader that removes itself steps down; the rest go on.
func TestLeaderRemovesItself(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		l := g.leader()
		if err := l.Remove(t.Context(), l.options.ID); err != nil {
			t.Fatal(err)
		}
		next := g.leader(l)
		if l.IsLeader() || l.LeaseValid() {
			t.Error("leads on")
		}
		l.shutdown()
		g.mustPut(next, "x")
		g.converge()
	})
}

func TestBootstrapOnlyOnce(t *testing.T) {
	disk := memstore.New()
	store, err := disk.OpenGroup("g", persistence.GroupOptions{})
	if err != nil {
		t.Fatal(err)
	}
	c := Configuration{Servers: []Server{{ID: "a:1", Voter: true}}}
	if err := Bootstrap(store, Configuration{}); err == nil {
		t.Error("bootstrapped without a voter")
	}
	if err := store.Stable.SetUint64(keyTerm(), 1); err != nil { // a crash in the middle
		t.Fatal(err)
	}
	if err := Bootstrap(store, c); err != nil {
		t.Fatal(err)
	}
	if err := Bootstrap(store, c); !errors.Is(err, ErrNotEmpty) {
		t.Error(err)
	}
}

// A voter leaves the group and comes back under its old name with an empty disk, as a witness does
// that is placed elsewhere and here again. It loses its connections when it has a part of the log,
// in which it votes, and meets a member that was away all the time, and counts its vote. The two
// must not lead: the others are the group.
func TestFormerVoterComesBack(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		l := g.leader()
		for i := range 2 * DefaultMaxAppend {
			g.mustPut(l, "before "+strconv.Itoa(i))
		}
		g.converge()
		rest := g.others(l)
		away, former := rest[0], rest[1]
		g.isolate(away)
		d := g.join("d")
		if err := l.AddLearner(d.options.ID); err != nil {
			t.Fatal(err)
		}
		g.eventually("d votes", func() bool { return l.Promote(t.Context(), d.options.ID) == nil })
		if err := l.Remove(t.Context(), former.options.ID); err != nil {
			t.Fatal(err)
		}
		for i := range 5 * DefaultMaxAppend {
			g.mustPut(l, strconv.Itoa(i))
		}
		former.shutdown()
		former.disk = memstore.New()
		former.restart()
		g.net.Delay(l.name, former.name, 50*time.Millisecond)
		if err := l.AddLearner(former.options.ID); err != nil {
			t.Fatal(err)
		}
		g.eventually("it has a part of the log", func() bool { return former.LastIndex() > 1 })
		g.net.CutBoth(l.name, former.name)
		g.net.CutBoth(d.name, former.name)
		g.net.HealBoth(away.name, former.name)
		if last := former.LastIndex(); last >= away.LastIndex() {
			t.Fatalf("it has %d entries already: the test shows nothing", last)
		}
		for range 2 {
			for range 3000 {
				time.Sleep(time.Millisecond)
				if away.IsLeader() || former.IsLeader() {
					t.Fatal("there are two leaders")
				}
			}
			if leader, _ := former.Leader(); leader != "" {
				t.Errorf("it still takes %s for its leader", leader)
			}
			former.shutdown() // a restart changes nothing
			former.restart()
		}
		g.net.HealAll()
		g.eventually("it votes again", func() bool {
			return l.Promote(t.Context(), former.options.ID) == nil
		})
		g.converge()
		if former.newcomer.Load() {
			t.Error("it has a vote and may not use it")
		}
	})
}

// A server that is removed and added again in one term may have deleted its log in between.
func TestServerThatIsAddedAgainHasNothing(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		l := g.leader()
		former := g.others(l)[0]
		id := former.options.ID
		g.eventually("it has the log", func() bool { return l.Matched(id) == l.LastIndex() })
		former.crash()
		former.disk = memstore.New()
		if err := errors.Join(l.Remove(t.Context(), id), l.AddLearner(id)); err != nil {
			t.Fatal(err)
		}
		if n := l.Matched(id); n != 0 {
			t.Errorf("an empty server counts as having %d entries", n)
		}
		former.restart()
		g.eventually("it has the log again", func() bool { return l.Matched(id) == l.LastIndex() })
	})
}

// A member that begins without data, and knows that the group has had a leader since, does not
// follow one that was deposed before, who may still count it as the voter that it was.
func TestNewcomerFollowsNoDeposedLeader(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		l := g.leader()
		g.mustPut(l, "x")
		g.converge()
		former := g.others(l)[0]
		former.shutdown()
		former.disk = memstore.New()
		former.options.Term = l.Term() + 5
		g.isolate(g.others(l)[1]) // with the two that are left l would have a majority
		former.open()
		former.start()
		for range 20 {
			time.Sleep(100 * time.Millisecond)
			if former.LastIndex() > 0 {
				t.Fatal("it follows a leader of an older term")
			}
		}
	})
}

func TestHasLeftOnlyByACommittedConfiguration(t *testing.T) {
	voters := func(ids ...string) (c Configuration) {
		for _, id := range ids {
			c.Servers = append(c.Servers, Server{ID: id, Voter: true})
		}
		return c
	}
	one, two := voters("a"), voters("a", "b")
	if hasLeft("b", nil, one) {
		t.Error("nothing is known to be committed, and b is let go")
	}
	if hasLeft("b", &two, one) {
		t.Error("b is let go while its removal is not committed")
	}
	if hasLeft("b", &one, two) {
		t.Error("b is let go although it is about to come back")
	}
	if !hasLeft("b", &one, one) {
		t.Error("b is not let go")
	}
}
