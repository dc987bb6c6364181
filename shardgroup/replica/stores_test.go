package replica

import (
	"context"
	"errors"
	"fmt"
	"math"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/persistence/memstore"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
)

// A disk that fails ends the member, not the process; the others go on.
func TestDiskFailure(t *testing.T) {
	for _, what := range []string{"log", "stable"} {
		t.Run(what, func(t *testing.T) {
			inBubble(t, "a b c", func(t *testing.T, g *trio) {
				l := g.leader()
				l.disk.SetFault(func(w, _ string) error {
					if w == what {
						return errors.New("input/output error")
					}
					return nil
				})
				if what == "log" {
					if err := g.put(l, "x"); !errors.Is(err, ErrUnknown) {
						t.Errorf("put: %v", err)
					}
				} else { // the next election writes there
					g.isolate(l)
					g.leader(l)
					g.net.HealAll()
				}
				if err := <-l.Failed(); !errors.Is(err, ErrStore) {
					t.Errorf("failure: %v", err)
				}
				next := g.leader(l)
				g.mustPut(next, "y")
				l.shutdown()
				l.disk.SetFault(nil)
				l.restart()
				g.converge()
			})
		})
	}
}

// The library's timers run before Start has returned. If Start is held up, a lone voter begins an
// election. A write that fails then ends the member, not the process.
func TestDiskFailsDuringTheStart(t *testing.T) {
	inBubble(t, "a", func(t *testing.T, g *trio) {
		m := g.leader()
		m.shutdown()
		m.open()
		defer func() { _, _ = m.bus.Close(), m.store.Close() }()
		layer, err := m.bus.Layer(bus.Channel{Kind: bus.KindGroup, Group: "g"})
		if err != nil {
			t.Fatal(err)
		}
		r, err := newReplica(Deps{Store: m.store, Layer: layer, FSM: &list{}}, m.options)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = r.Shutdown() }()
		m.disk.SetFault(func(string, string) error { return errors.New("input/output error") })
		if err := <-r.Failed(); !errors.Is(err, ErrStore) {
			t.Errorf("failure: %v", err)
		}
		r.takePart()
	})
}

// unreadableLog is a log of which nothing can be read once it is broken.
type unreadableLog struct {
	raft.LogStore
	broken *atomic.Bool
}

func (l unreadableLog) GetLog(index uint64, e *raft.Log) error {
	if l.broken.Load() {
		return errors.New("input/output error")
	}
	return l.LogStore.GetLog(index, e)
}

// A leader's log cannot be read just when Shutdown has begun, and its connections are still open.
// The empty entries that the library is given then must not reach anybody: a member that catches up
// would store them in place of the real ones.
func TestUnreadEntriesAreNotSent(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		var broken atomic.Bool
		for _, m := range g.members {
			m.shutdown()
			m.wrapLog = func(log raft.LogStore) raft.LogStore { return unreadableLog{log, &broken} }
			m.restart()
		}
		l := g.leader()
		g.mustPut(l, "x")
		g.converge()
		to := g.members[(slices.Index(g.members, l)+1)%len(g.members)]
		last, term := l.LastIndex(), l.Term()

		l.stop() // the first step of Shutdown
		broken.Store(true)
		var e raft.Log
		if err := l.entries.GetLog(last+1, &e); err != nil {
			t.Fatal(err)
		}
		broken.Store(false)
		id, addr := raft.ServerID(idOf(to.name)), raft.ServerAddress(idOf(to.name))
		req := &raft.AppendEntriesRequest{RPCHeader: header(), Term: term,
			PrevLogEntry: last, PrevLogTerm: term, Entries: []*raft.Log{&e}}
		req.ID, req.Addr = []byte(idOf(l.name)), []byte(idOf(l.name))
		err := l.transport.AppendEntries(id, addr, req, new(raft.AppendEntriesResponse))
		if !errors.Is(err, errMuted) || to.LastIndex() != last {
			t.Errorf("sent with %v; the other log ends at %d, not %d", err, to.LastIndex(), last)
		}
	})
}

// A leader whose disk hangs does not hold the group: its followers stop
// hearing from it, and it reads and confirms nothing meanwhile.
func TestDiskStall(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		l := g.leader()
		g.mustPut(l, "before")
		hang := make(chan struct{})
		l.disk.SetFault(func(what, _ string) error {
			if what == "log" {
				<-hang
			}
			return nil
		})
		p := l.Propose([]byte("stalled"))
		began := time.Now()
		next := g.leader(l)
		if d := time.Since(began); d > 6*time.Second {
			t.Errorf("the group hung for %v", d)
		}
		if l.IsLeader() || l.LeaseValid() {
			t.Error("a stalled leader leads on")
		}
		g.mustPut(next, "meanwhile")
		l.disk.SetFault(nil)
		close(hang)
		switch err := p.Wait(t.Context()); {
		case err == nil: // the followers had it before the disk hung, and so it counts like any other
			g.acked = append(g.acked, "stalled")
		case !errors.Is(err, ErrUnknown):
			t.Errorf("stalled: %v", err)
		}
		g.converge()
	})
}

// An entry waits for the sync of the one before, as a tick does behind a write. Neither write takes
// long enough for a stall, so the leader goes on.
func TestTwoSlowWritesAreNoStall(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		l := g.leader()
		term := l.Term()
		l.slowLog(l.Replica.options.DiskStall * 9 / 10)
		l.Propose([]byte("first"))
		g.eventually("the first sync is under way", func() bool { return l.flusher.underWay() != nil })
		l.Propose([]byte("second"))
		stalled := false
		g.eventually("both are applied", func() bool {
			stalled = stalled || l.Stalled()
			return l.fsm.has("second")
		})
		if stalled || !l.staysElected(term) {
			t.Errorf("stalled: %v, still the leader: %v", stalled, l.staysElected(term))
		}
	})
}

// The latest entries are in memory, but not more of them than a few megabytes, and what is read is
// what the log has, whatever was cut off.
func TestRecentEntries(t *testing.T) {
	store, err := memstore.New().OpenGroup("g", persistence.GroupOptions{})
	if err != nil {
		t.Fatal(err)
	}
	log := &recentEntries{LogStore: store.Log}
	put := func(from, to, term uint64, size int) {
		t.Helper()
		for i := from; i <= to; i++ {
			e := &raft.Log{Index: i, Term: term, Data: make([]byte, size)}
			if err := log.StoreLog(e); err != nil {
				t.Fatal(err)
			}
		}
	}
	check := func(from, to, term uint64, size int) {
		t.Helper()
		for i := from; i <= to; i++ {
			var e raft.Log
			if err := log.GetLog(i, &e); err != nil || e.Index != i || e.Term != term ||
				len(e.Data) != size {
				t.Fatalf("entry %d: index %d term %d, %d bytes, %v",
					i, e.Index, e.Term, len(e.Data), err)
			}
		}
		if log.bytes > recentBytes {
			t.Fatalf("%d bytes are in memory", log.bytes)
		}
	}
	put(1, 300, 1, 10)
	check(1, 300, 1, 10)
	if log.next-log.first != recentCount {
		t.Errorf("%d entries are in memory", log.next-log.first)
	}
	if err := log.DeleteRange(290, 300); err != nil {
		t.Fatal(err)
	}
	put(290, 400, 2, recentBytes/50)
	check(1, 289, 1, 10)
	check(290, 400, 2, recentBytes/50)
	if n := log.next - log.first; n != 50 {
		t.Errorf("%d large entries are in memory", n)
	}
	put(401, 401, 3, recentBytes+1)
	put(402, 402, 4, 1)
	check(401, 401, 3, recentBytes+1)
	check(402, 402, 4, 1)
}

// A large entry is not read from the disk while it is the last one, or in memory anyway. One that
// was deleted is not found.
func TestLargeEntriesAreNotReadAgain(t *testing.T) {
	store, err := memstore.New().OpenGroup("g", persistence.GroupOptions{})
	if err != nil {
		t.Fatal(err)
	}
	reads := 0
	log := &recentEntries{LogStore: hookedLog{store.Log, func(uint64) { reads++ }}}
	first := &raft.Log{Index: 1, Data: make([]byte, recentBytes+1)}
	err = log.StoreLogs([]*raft.Log{first, {Index: 2, Data: first.Data}})
	runtime.GC()
	var e raft.Log
	if err := errors.Join(err, log.GetLog(1, &e), log.GetLog(2, &e)); err != nil || reads > 0 {
		t.Errorf("%d reads: %v", reads, err)
	}
	if err := log.DeleteRange(1, 2); err != nil || log.GetLog(1, &e) == nil ||
		log.GetLog(2, &e) == nil {
		t.Errorf("a deleted entry is found: %v", err)
	}
	runtime.KeepAlive(first)
}

// The last data member that knows everything dies while the other lags: the
// witness still has in its log what the other lacks, snapshots or not, leads
// for as long as it takes, and hands over. Without its limit it would not have.
func TestWitnessKeepsWhatADataMemberLacks(t *testing.T) {
	inBubble(t, "a b w", func(t *testing.T, g *trio) {
		a, b, w := g.member("a"), g.member("b"), g.member("w")
		var keep atomic.Uint64
		w.shutdown()
		w.options.Witness, w.options.SnapshotEntries, w.options.TrailingEntries = true, 20, 1
		w.retain = keep.Load
		w.restart()
		l := g.leader()
		if l != a {
			if err := l.Transfer(t.Context(), "a:1"); err != nil {
				t.Fatal(err)
			}
			g.leader(w, b)
		}
		for i := range 10 {
			g.mustPut(a, fmt.Sprint("both ", i))
		}
		g.converge()
		keep.Store(b.LastIndex() + 1)
		lacks := b.LastIndex() + 1

		g.isolate(b)
		for i := range 200 {
			g.mustPut(a, fmt.Sprint("not b ", i))
		}
		g.eventually("the witness takes snapshots", func() bool { return w.SnapshotIndex() > lacks+100 })
		time.Sleep(10 * time.Second)
		if first, _ := w.store.Log.FirstIndex(); first == 0 || first > lacks {
			t.Fatalf("the witness begins at %d, b lacks %d", first, lacks)
		}
		a.crash()
		g.net.HealAll()
		g.eventually("b has everything", func() bool { return len(b.fsm.all()) >= len(g.acked) })
		if b.fsm.restore != 0 {
			t.Error("b was given a snapshot of the witness")
		}
		if w.IsLeader() {
			g.eventually("the witness hands over", func() bool {
				return w.Transfer(t.Context(), "b:1") == nil
			})
		}
		g.mustPut(g.leader(w), "x")

		keep.Store(b.LastIndex())
		g.eventually("the witness truncates when it may", func() bool {
			_ = g.put(b, "y")
			_ = w.TakeSnapshot()
			first, _ := w.store.Log.FirstIndex()
			return first > lacks+100
		})
		a.restart()
		g.converge()
	})
}

// The limit on truncation, by itself.
func TestRetainLimit(t *testing.T) {
	for _, c := range []struct {
		name         string
		keep         uint64
		from, to     uint64
		first, after uint64 // first index left, last index left
	}{
		{"nothing is known", 0, wholePrefix, 50, 1, 100},
		{"below the limit", 60, wholePrefix, 50, 51, 100},
		{"at the limit", 52, wholePrefix, 50, 51, 100},
		{"beyond the limit", 30, wholePrefix, 50, 29, 100},
		{"close to the head", 2, wholePrefix, 50, 1, 100},
		{"the limit is at the head", 1, wholePrefix, 50, 1, 100},
		{"a suffix", 30, 80, 100, 1, 79},
		{"everything", 30, 1, 100, 0, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			inner := raft.NewInmemStore()
			l := &logStore{
				inner: inner, newEntries: &entrySignal{}, stores: &stores{},
				snapshots: &snapshotStore{newest: position{index: 50}},
				retain:    func() uint64 { return c.keep }, trailing: func() uint64 { return 1 },
				flusher: &flusher{log: syncedLog{inner}}, deferred: func([]*raft.Log) bool { return false },
			}
			for i := range uint64(100) {
				if err := l.StoreLog(&raft.Log{Index: i + 1}); err != nil {
					t.Fatal(err)
				}
			}
			if err := l.DeleteRange(c.from, c.to); err != nil {
				t.Fatal(err)
			}
			first, _ := l.FirstIndex()
			last, _ := l.LastIndex()
			if first != c.first || last != c.after {
				t.Errorf("left %d to %d, want %d to %d", first, last, c.first, c.after)
			}
		})
	}
}

// A member without data takes no snapshot while somebody may need the whole one behind which its
// log begins.
func TestLogSuffices(t *testing.T) {
	for _, c := range []struct {
		name        string
		first, keep uint64 // first index in the log; first index that somebody lacks
		want        bool
	}{
		{"nothing was cut off", 1, 0, true},
		{"everybody has the first entry", 50, 51, true},
		{"somebody lacks the first entry", 50, 50, false},
		{"somebody lacks what was cut off", 50, 20, false},
		{"a snapshot and no log", 0, 20, false},
	} {
		inner := raft.NewInmemStore()
		if c.first > 0 {
			if err := inner.StoreLog(&raft.Log{Index: c.first}); err != nil {
				t.Fatal(err)
			}
		}
		l := &logStore{inner: inner, stores: &stores{},
			retain: func() uint64 { return c.keep }}
		if got := l.suffices(); got != c.want {
			t.Errorf("%s: %v", c.name, got)
		}
	}
}

// lateLog is a log whose sync takes as long as the test says.
type lateLog struct {
	persistence.DeferringLog
	mu   sync.Mutex
	hold chan struct{} // guarded by mu; nil: the sync takes no time
	err  error         // guarded by mu: what the sync says
}

func (l *lateLog) StoreUnsynced(entries []*raft.Log) error { return l.StoreLogs(entries) }

func (l *lateLog) Sync() error {
	l.mu.Lock()
	hold, err := l.hold, l.err
	l.mu.Unlock()
	if hold != nil {
		<-hold
	}
	return err
}

func (l *lateLog) set(hold chan struct{}, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.hold, l.err = hold, err
}

// withLateLogs restarts a group on such logs.
func (g *trio) withLateLogs() map[*member]*lateLog {
	logs := make(map[*member]*lateLog)
	for _, m := range g.members {
		m.shutdown()
		m.wrapLog = func(inner raft.LogStore) raft.LogStore {
			logs[m] = &lateLog{DeferringLog: syncedLog{inner}}
			return logs[m]
		}
	}
	for _, m := range g.members {
		m.restart()
	}
	return logs
}

// While the leader's own disk is at it the followers get the entry, and nobody's state machine
// does.
func TestLeaderSyncsWhileItSends(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		logs := g.withLateLogs()
		l := g.leader()
		g.mustPut(l, "before")
		hold := make(chan struct{})
		logs[l].set(hold, nil)
		index := l.LastIndex() + 1
		p := l.Propose([]byte("x"))
		g.eventually("the followers have the entry", func() bool {
			return g.others(l)[0].LastIndex() >= index && g.others(l)[1].LastIndex() >= index
		})
		time.Sleep(5 * DefaultCommitInterval)
		for _, m := range g.members {
			if m.fsm.has("x") {
				t.Errorf("%s has applied an entry that its leader's disk does not have", m.name)
			}
		}
		logs[l].set(nil, nil)
		close(hold)
		if err := p.Wait(context.Background()); err != nil {
			t.Fatal(err)
		}
		g.converge()
	})
}

// The mutation: followers that are told of a commit that counts an unsynced copy apply it.
func TestLeaderSyncIsNeeded(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		logs := g.withLateLogs()
		l := g.leader()
		hold := make(chan struct{})
		logs[l].set(hold, nil)
		index := l.LastIndex() + 1
		p := l.Propose([]byte("x"))
		g.eventually("a follower has the entry", func() bool {
			return g.others(l)[0].LastIndex() >= index
		})
		l.flusher.durable.Store(math.MaxUint64)
		g.eventually("a follower applies what its leader's disk does not have", func() bool {
			return g.others(l)[0].fsm.has("x")
		})
		logs[l].set(nil, nil)
		close(hold)
		_ = p.Wait(context.Background())
	})
}

// One that led before says that it holds what it stored itself only when that is durable. A new
// leader's first request may be without entries, so that nothing else in it waits for the disk.
func TestDeposedLeaderSyncsBeforeItAnswers(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		logs := g.withLateLogs()
		l := g.leader()
		g.mustPut(l, "before")
		other := g.others(l)[0]
		hold := make(chan struct{})
		logs[l].set(hold, nil)
		index := l.LastIndex() + 1
		p := l.Propose([]byte("x"))
		g.eventually("a follower has the entry", func() bool { return other.LastIndex() >= index })
		var held atomic.Bool
		held.Store(true)
		var asking sync.WaitGroup
		asking.Go(func() {
			req := &raft.AppendEntriesRequest{
				RPCHeader: other.header(),
				Term:      l.Term() + 1, PrevLogEntry: index, PrevLogTerm: l.Term(), LeaderCommitIndex: 1,
			}
			var resp raft.AppendEntriesResponse
			err := other.transport.NetworkTransport.AppendEntries(raft.ServerID(l.options.ID),
				raft.ServerAddress(l.options.ID), req, &resp)
			if err != nil || !resp.Success {
				t.Errorf("a request that fits was answered with %+v, %v", resp, err)
			}
			if held.Load() {
				t.Error("it has said that it holds an entry that is not durable")
			}
		})
		time.Sleep(200 * time.Millisecond)
		held.Store(false)
		logs[l].set(nil, nil)
		close(hold)
		asking.Wait()
		_ = p.Wait(context.Background())
		g.mustPut(g.leader(), "after")
		g.converge()
	})
}

// A sync that fails ends the member, and nothing is answered.
func TestFailedLateSync(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		logs := g.withLateLogs()
		l := g.leader()
		broken := errors.New("broken")
		logs[l].set(nil, broken)
		if err := g.put(l, "x"); !errors.Is(err, ErrUnknown) {
			t.Errorf("put: %v", err)
		}
		if err := <-l.Failed(); !errors.Is(err, broken) {
			t.Errorf("failed with %v", err)
		}
		next := g.leader(l)
		g.mustPut(next, "after")
		if l.fsm.has("x") {
			t.Error("it has applied what its disk has lost")
		}
		l.shutdown()
		g.converge()
	})
}

// killedWhileStoring lets a follower be killed while it stores an entry. When it is back its
// leader sends the entry again, and it says yes to what it finds. Then it loses its power, and
// its leader everything. It says whether the entry was acknowledged, and whether the two that
// are left have it.
func killedWhileStoring(t *testing.T, seed uint64, trusting bool) (acked, kept bool) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		leader := g.leader()
		g.mustPut(leader, "before")
		g.converge()
		follower, third := g.others(leader)[0], g.others(leader)[1]
		third.crash()
		follower.disk.Seed(seed)
		if trusting {
			follower.disk.TrustLeftovers()
		}
		storing, killed := make(chan struct{}, 1), make(chan struct{})
		follower.disk.SetFault(func(what, _ string) error {
			if what == "log" {
				storing <- struct{}{}
				<-killed
			}
			return nil
		})
		answer := make(chan error, 1)
		go func() { answer <- g.put(leader, "entry") }()
		<-storing
		follower.end(func(disk *memstore.Memory) {
			disk.Crash()
			disk.SetFault(nil)
			close(killed)
		})
		follower.restart()
		acked = <-answer == nil

		follower.end(func(disk *memstore.Memory) {
			disk.PowerCut()
			disk.ForgetTorn() // or it would wait for the leader, which hides the loss
		})
		leader.crash()
		follower.restart()
		third.restart()
		next := g.leader(leader)
		g.eventually("the log is applied", func() bool { return next.fsm.has("before") })
		time.Sleep(time.Second)
		kept = next.fsm.has("entry")
	})
	return acked, kept
}

// What a killed member had written and not synced counts when it is back, so it must be synced
// first.
func TestLeftoversOfAKillAreDurable(t *testing.T) {
	for seed := range uint64(10) {
		if acked, kept := killedWhileStoring(t, seed, false); !acked || !kept {
			t.Errorf("seed %d: acknowledged %v, kept %v", seed, acked, kept)
		}
	}
}

// The mutation: without that sync an acknowledged entry is lost.
func TestSyncOfLeftoversIsNeeded(t *testing.T) {
	lost := 0
	for seed := range uint64(10) {
		if acked, kept := killedWhileStoring(t, seed, true); acked && !kept {
			lost++
		}
	}
	if lost == 0 {
		t.Error("nothing was synced at the restart, and nothing was lost")
	}
}
