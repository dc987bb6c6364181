package replica

import (
	"fmt"
	"math"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/redoubtdb/redoubt/persistence"
)

// longestPause is how long writes may wait until a leader finds out that it needs the witness.
const longestPause = 3*lagCheckInterval + 2*time.Millisecond

// withWitness runs a test on a, which leads, its replica b, and the witness w.
func withWitness(t *testing.T, test func(t *testing.T, g *trio, a, b, w *member)) {
	t.Helper()
	inBubble(t, "a b w", func(t *testing.T, g *trio) {
		a, b, w := g.member("a"), g.member("b"), g.member("w")
		w.shutdown()
		w.options.Witness = true
		w.restart()
		if l := g.leader(); l != a {
			if err := l.Transfer(t.Context(), a.options.ID); err != nil {
				t.Fatal(err)
			}
			g.leader(b, w)
		}
		test(t, g, a, b, w)
	})
}

// burst writes one entry after the other, with a millisecond between them, and returns how long
// they took together.
func (g *trio) burst(m *member, name string, writes int) (took time.Duration) {
	g.t.Helper()
	for i := range writes {
		time.Sleep(time.Millisecond)
		began := time.Now()
		g.mustPut(m, fmt.Sprintf("%s %d", name, i))
		took += time.Since(began)
	}
	return took
}

// countWrites counts the writes to a member's log.
func (m *member) countWrites() *atomic.Int64 {
	n := new(atomic.Int64)
	m.disk.SetFault(func(what, _ string) error {
		if what == "log" {
			n.Add(1)
		}
		return nil
	})
	return n
}

// While the replica keeps up the witness gets its entries in large portions, and soon has all.
func TestWitnessIsFedInPortions(t *testing.T) {
	withWitness(t, func(t *testing.T, g *trio, a, b, w *member) {
		g.burst(a, "before", 200)
		const writes = 2000
		replica, witness := b.countWrites(), w.countWrites()
		for range 10 {
			if took := g.burst(a, fmt.Sprint(replica.Load()), writes/10); took > time.Millisecond {
				t.Errorf("writes waited for %v", took)
			}
			if lag := a.LastIndex() - w.LastIndex(); lag > uint64(maxDelay/time.Millisecond)+2 {
				t.Errorf("the witness lacks %d entries", lag)
			}
		}
		if r, n := replica.Load(), witness.Load(); r < writes || n > writes/40 {
			t.Errorf("%d entries were %d writes for the replica and %d for the witness", writes, r, n)
		}
		time.Sleep(maxDelay + time.Millisecond)
		if w.LastIndex() != a.LastIndex() {
			t.Errorf("the witness has %d entries of %d", w.LastIndex(), a.LastIndex())
		}
		time.Sleep(2 * DefaultCommitInterval)
		g.converge()
	})
}

// Whatever happens to the replica, one write waits for the witness, and not for long.
func TestWitnessIsFedWhenItIsNeeded(t *testing.T) {
	for _, c := range []struct {
		name   string
		limit  time.Duration
		happen func(g *trio, a, b *member)
	}{
		{"the replica is killed", time.Millisecond, func(_ *trio, _, b *member) { b.crash() }},
		{"the replica hears nothing", longestPause, func(g *trio, a, b *member) {
			g.net.Cut(a.name, b.name)
		}},
		{"the replica is paused", longestPause, func(g *trio, a, b *member) {
			g.net.Cut(b.name, a.name)
		}},
		{"the replica's disk is slow", longestPause, func(_ *trio, _, b *member) {
			b.disk.SetFault(func(string, string) error { time.Sleep(200 * time.Millisecond); return nil })
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			withWitness(t, func(t *testing.T, g *trio, a, b, w *member) {
				g.burst(a, "before", 100)
				done := make(chan struct{})
				go func() {
					defer close(done)
					time.Sleep(33 * time.Millisecond)
					c.happen(g, a, b)
				}()
				if took := g.burst(a, "meanwhile", 100); took > c.limit {
					t.Errorf("writes waited for %v", took)
				}
				<-done
				if took := g.burst(a, "after", 100); took > time.Millisecond {
					t.Errorf("writes waited for %v when that was known", took)
				}
				if a.LastIndex() > w.LastIndex() {
					t.Errorf("the witness has %d entries of %d", w.LastIndex(), a.LastIndex())
				}
				g.net.HealAll()
				b.disk.SetFault(nil)
				if !b.up {
					b.restart()
				}
				g.converge()
			})
		})
	}
}

// A replica that always takes longer than the witness does not make writes wait again and again.
func TestReplicaIsAlwaysSlower(t *testing.T) {
	const replica, witness, writes = 20 * time.Millisecond, 5 * time.Millisecond, 1000
	for _, pause := range []time.Duration{0, 20 * time.Millisecond} {
		t.Run(pause.String(), func(t *testing.T) {
			withWitness(t, func(t *testing.T, g *trio, a, b, w *member) {
				b.slowLog(replica)
				w.slowLog(witness)
				g.burst(a, "before", writes)
				late := 0
				for i := range writes {
					time.Sleep(pause)
					if g.burst(a, fmt.Sprint("write ", i), 1) > witness {
						late++
					}
				}
				if late > writes/50 {
					t.Errorf("%d writes of %d waited for longer than the witness takes", late, writes)
				}
				b.disk.SetFault(nil)
				w.disk.SetFault(nil)
			})
		})
	}
}

// slowLog makes each write to a member's log take some time.
func (m *member) slowLog(d time.Duration) {
	m.disk.SetFault(func(what, _ string) error {
		if what == "log" {
			time.Sleep(d)
		}
		return nil
	})
}

// The master dies right after a burst, of which the witness lacks the end. The replica has it,
// leads, and needs no longer than otherwise.
func TestMasterDiesAfterBurst(t *testing.T) {
	withWitness(t, func(t *testing.T, g *trio, a, b, w *member) {
		for i := range 5 {
			g.burst(a, fmt.Sprint("burst ", i), 110)
			if w.LastIndex() == a.LastIndex() {
				t.Fatal("the witness has everything: the test shows nothing")
			}
			a.crash()
			began := time.Now()
			if l := g.leader(a); l != b {
				t.Fatalf("%s leads", l.name)
			}
			limit := b.running.Load().options.election()*5/4 + 50*time.Millisecond
			if took := time.Since(began); took > limit {
				t.Errorf("the replica led after %v, not %v", took, limit)
			}
			g.mustPut(b, fmt.Sprint("new master ", i))
			a.restart()
			g.converge()
			if err := b.Transfer(t.Context(), a.options.ID); err != nil {
				t.Fatal(err)
			}
			g.leader(b, w)
		}
	})
}

// Before a leader hands over the witness has what was there, and so it is before a change of the
// members.
func TestWitnessIsFedBeforeChanges(t *testing.T) {
	withWitness(t, func(t *testing.T, g *trio, a, b, w *member) {
		var there uint64
		lacks := func() {
			t.Helper()
			time.Sleep(2 * promptTime)
			g.burst(a, fmt.Sprint("burst ", there), 120)
			if there = a.LastIndex(); w.LastIndex() >= there {
				t.Fatal("the witness has everything: the test shows nothing")
			}
		}
		lacks()
		began := time.Now()
		a.feedWitnessesAndWait()
		if took := time.Since(began); w.LastIndex() < there || took > time.Millisecond {
			t.Errorf("after %v the witness has %d entries of %d", took, w.LastIndex(), there)
		}
		second := g.add("w2")
		second.options.Witness = true
		second.open()
		second.start()
		lacks()
		if err := a.AddLearner(second.options.ID); err != nil {
			t.Fatal(err)
		}
		if w.LastIndex() < there {
			t.Errorf("the witness has %d entries of %d", w.LastIndex(), there)
		}
		g.eventually("the second witness has everything", func() bool {
			return second.LastIndex() == a.LastIndex()
		})
		for i := range 200 { // a learner gets everything at once
			g.burst(a, fmt.Sprint("learner ", i), 1)
			time.Sleep(time.Millisecond / 2)
			if second.LastIndex() != a.LastIndex() {
				t.Fatalf("a learner has %d entries of %d", second.LastIndex(), a.LastIndex())
			}
		}
		g.eventually("the second witness votes", func() bool {
			return a.Promote(t.Context(), second.options.ID) == nil
		})
		for _, m := range []*member{w, second} { // with four voters a replica is not enough
			if took := g.burst(a, "four "+m.name, 50); took > time.Millisecond {
				t.Errorf("writes waited for %v", took)
			}
		}
		if err := a.Remove(t.Context(), w.options.ID); err != nil {
			t.Fatal(err)
		}
		w.shutdown()
		w = second
		lacks()
		if err := a.Transfer(t.Context(), b.options.ID); err != nil {
			t.Fatal(err)
		}
		if w.LastIndex() < there {
			t.Errorf("the witness has %d entries of %d", w.LastIndex(), there)
		}
		g.mustPut(g.leader(a, w), "x")
	})
}

// A leader that cuts its log keeps what it holds back: otherwise the witness would need a snapshot.
func TestHeldEntriesStayInTheLog(t *testing.T) {
	withWitness(t, func(t *testing.T, g *trio, a, b, w *member) {
		for i := range 20 {
			g.burst(a, fmt.Sprint("burst ", i), 60+i)
			if err := a.Compact(); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(time.Second)
		g.converge()
		if w.fsm.restore > 0 {
			t.Errorf("the witness was sent %d snapshots", w.fsm.restore)
		}
	})
}

// A deposed leader sends nothing of its successor's log as its own.
func TestDeposedLeaderAddsNothing(t *testing.T) {
	withWitness(t, func(t *testing.T, g *trio, a, b, w *member) {
		term, last := a.Term(), a.LastIndex()
		g.isolate(a)
		g.mustPut(g.leader(a), "x")
		g.net.HealAll()
		g.eventually("a follows", func() bool { return !a.IsLeader() && a.LastIndex() > last })
		req := request(a, term, last)
		a.feeder.fill(req, math.MaxInt)
		if len(req.Entries) != 1 || req.LeaderCommitIndex != 0 {
			t.Errorf("the request has %d entries, and says that %d is committed", len(req.Entries),
				req.LeaderCommitIndex)
		}
		now := request(b, b.Term(), last)
		if b.IsLeader() {
			if b.feeder.fill(now, math.MaxInt); len(now.Entries) == 1 {
				t.Error("the leader adds nothing: the test shows nothing")
			}
		}
	})
}

// request is one of a leader in that term, with the entry at an index.
func request(m *member, term, index uint64) *raft.AppendEntriesRequest {
	e := new(raft.Log)
	if err := m.entries.GetLog(index, e); err != nil {
		m.t.Fatal(err)
	}
	return &raft.AppendEntriesRequest{Term: term, PrevLogEntry: index - 1, Entries: []*raft.Log{e}}
}

// A member that comes back gets what it lacks in pieces that fit into memory. They used to be 64
// entries, whatever their size: with large values that could end the leader, and then the next one.
func TestLargeEntriesComeInPieces(t *testing.T) {
	const size, entries, most = 1 << 20, 40, fillBytes + libraryEntries<<20
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		l := g.leader()
		away := g.others(l)[0]
		away.shutdown()
		for i := range entries {
			g.mustPut(l, strconv.Itoa(i)+strings.Repeat("x", size))
		}
		largest := &largestWrite{}
		away.wrapLog = func(log raft.LogStore) raft.LogStore {
			largest.LogStore = log
			return largest
		}
		away.restart()
		g.converge()
		if largest.bytes > most || largest.bytes < 2*size {
			t.Errorf("%d bytes came at once", largest.bytes)
		}
	})
}

// largestWrite is a log that knows how much was written to it at once.
type largestWrite struct {
	raft.LogStore
	bytes int
}

func (l *largestWrite) StoreLogs(entries []*raft.Log) error {
	bytes := 0
	for _, e := range entries {
		bytes += len(e.Data)
	}
	l.bytes = max(l.bytes, bytes)
	return l.LogStore.StoreLogs(entries)
}

// IsMonotonic is the log's own.
func (l *largestWrite) IsMonotonic() bool {
	m, ok := l.LogStore.(raft.MonotonicLogStore)
	return ok && m.IsMonotonic()
}

var _ persistence.DeferringLog = (*largestWrite)(nil)

func (l *largestWrite) StoreUnsynced(entries []*raft.Log) error {
	return l.LogStore.(persistence.DeferringLog).StoreUnsynced(entries)
}

func (l *largestWrite) Sync() error { return l.LogStore.(persistence.DeferringLog).Sync() }
