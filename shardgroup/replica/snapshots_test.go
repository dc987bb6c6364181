package replica

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/redoubtdb/redoubt/persistence"
)

// A learner that lags is not promoted, one with a long way to go catches up by
// snapshot.
func TestSnapshotCatchUp(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		l := g.leader()
		for i := range 600 {
			g.mustPut(l, fmt.Sprint(i))
		}
		if err := l.TakeSnapshot(); err != nil {
			t.Fatal(err)
		}
		if first, _ := l.store.Log.FirstIndex(); l.SnapshotIndex() == 0 || first < 500 {
			t.Fatalf("snapshot at %d, log from %d", l.SnapshotIndex(), first)
		}
		d := g.add("d")
		d.open()
		if err := l.AddLearner("d:1"); err != nil {
			t.Fatal(err)
		}
		err := l.Promote(t.Context(), "d:1")
		if !errors.Is(err, ErrNotCaughtUp) || !errors.Is(err, ErrNotRun) {
			t.Errorf("promoted a member that is not even up: %v", err)
		}
		d.start()
		g.converge()
		if d.fsm.restore != 1 || d.AppliedIndex() < 600 {
			t.Errorf("%d snapshots restored, applied %d", d.fsm.restore, d.AppliedIndex())
		}
		g.eventually("d is promoted", func() bool { return l.Promote(t.Context(), "d:1") == nil })
		d.crash()
		d.restart()
		g.mustPut(l, "after")
		g.converge()
	})
}

// A few short entries can take long to apply. A restart must not have to repeat hours of that.
func TestSnapshotAfterLongWork(t *testing.T) {
	inBubble(t, "a", func(t *testing.T, g *trio) {
		const entries = 200 // take replayLimit
		a := g.leader()
		a.shutdown()
		a.options.SnapshotEntries, a.options.SnapshotBytes = 1<<30, 1<<30
		a.restart()
		g.leader()
		a.fsm.pace = replayLimit / entries
		for range 2*entries - 1 {
			g.mustPut(a, "slow")
		}
		if at := a.SnapshotIndex(); at < entries || at > entries*3/2 {
			t.Errorf("the newest snapshot is at entry %d", at)
		}
	})
}

// Snapshots are taken by entries and by bytes, and a restart begins with one.
func TestSnapshotsByEntriesAndBytes(t *testing.T) {
	for name, o := range map[string]Options{
		"entries": {SnapshotEntries: 50, SnapshotBytes: 1 << 30},
		"bytes":   {SnapshotEntries: 1 << 30, SnapshotBytes: 1000},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, "a", func(t *testing.T, g *trio) {
				a := g.leader()
				a.shutdown()
				a.options.SnapshotEntries, a.options.SnapshotBytes = o.SnapshotEntries, o.SnapshotBytes
				a.restart()
				g.leader()
				for i := range 300 {
					g.mustPut(a, fmt.Sprintf("entry %09d", i))
				}
				g.eventually("a snapshot", func() bool { return a.SnapshotIndex() > 200 })
				synctest.Wait() // the log is truncated after the snapshot is stored
				if first, _ := a.store.Log.FirstIndex(); first < 100 {
					t.Errorf("the log still begins at %d", first)
				}
				list, err := a.store.Snapshots.List()
				if err != nil || len(list) == 0 || list[0].Index != a.SnapshotIndex() {
					t.Errorf("snapshots %v %v", list, err)
				}
				a.crash()
				a.restart()
				g.leader()
				g.converge()
				if a.fsm.restore != 1 {
					t.Errorf("%d snapshots restored", a.fsm.restore)
				}
			})
		})
	}
}

// A snapshot that takes long is followed by another only if enough entries have come meanwhile.
func TestEntriesDuringASnapshot(t *testing.T) {
	for entries, another := range map[int]bool{140: false, 300: true} {
		inBubble(t, "a", func(t *testing.T, g *trio) {
			a := g.leader()
			a.shutdown()
			a.options.SnapshotEntries = 100 // the first one begins at 125 at the latest
			a.restart()
			g.leader()
			until := make(chan struct{})
			a.fsm.delay(until)
			for i := range entries {
				g.mustPut(a, fmt.Sprint(i))
				synctest.Wait()
			}
			took := a.Snapshotting()
			close(until)
			time.Sleep(time.Minute)
			if !took || a.Snapshotting() {
				t.Errorf("a snapshot is under way: %v, and later %v", took, a.Snapshotting())
			}
			if at := a.SnapshotIndex(); at < 100 || at >= uint64(entries) != another {
				t.Errorf("after %d entries the newest snapshot ends at %d", entries, at)
			}
		})
	}
}

// Who has taken two snapshots since the members changed, and starts again, knows them all: the log
// does not tell it any more. (Redis-Raft forgot them with the second one, issue 44.)
func TestSecondSnapshotHasTheMembers(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		l := g.leader()
		g.join("d")
		if err := l.AddLearner("d:1"); err != nil {
			t.Fatal(err)
		}
		g.eventually("d is promoted", func() bool { return l.Promote(t.Context(), "d:1") == nil })
		for round := range 2 {
			for i := range 600 {
				g.mustPut(l, fmt.Sprint(round, i))
			}
			g.converge()
			for _, m := range g.members {
				if err := m.TakeSnapshot(); err != nil {
					t.Fatal(err)
				}
			}
		}
		for _, m := range g.members {
			m.crash()
		}
		for _, m := range g.members {
			m.restart()
			if n := m.Configuration().Voters(); n != 4 {
				t.Errorf("%s knows %d voters, want 4", m.name, n)
			}
		}
		g.mustPut(g.leader(), "after")
		g.converge()
	})
}

// Behind a snapshot there stays no more of the log than would be less to send than the snapshot;
// how many entries that is depends on their size.
func TestTrailingLogIsBoundedByBytes(t *testing.T) {
	inBubble(t, "a", func(t *testing.T, g *trio) {
		l := g.leader()
		l.shutdown()
		l.options.TrailingEntries = 16384
		l.restart()
		l = g.leader()
		large := strings.Repeat("x", 256<<10)
		for range 40 {
			if err := l.Propose([]byte(large)).Wait(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		l.fsm.keep(8)
		if err := l.TakeSnapshot(); err != nil {
			t.Fatal(err)
		}
		if log, data := l.LogBytes(), l.SnapshotBytes(); log > data || log < data/2 {
			t.Errorf("behind a snapshot of %d bytes the log has %d", data, log)
		}
		if err := l.Compact(); err != nil {
			t.Fatal(err)
		}
		if log := l.LogBytes(); log > 1<<20 {
			t.Errorf("%d bytes are left of a log that was to be as short as possible", log)
		}
	})
}

type turnTaker struct {
	raft.SnapshotSink
	yields, writes int
}

func (s *turnTaker) Yield() { s.yields++ }

func (s *turnTaker) Write(b []byte) (int, error) {
	s.writes++
	return len(b), nil
}

type written struct{}

func (written) Write(w io.Writer) error { _, err := w.Write([]byte("state")); return err }
func (written) Release()                {}

// A member's own snapshot takes turns with its other work; one that it is sent, and waits for, does
// not.
func TestOwnSnapshotsYield(t *testing.T) {
	own, sent, store := &turnTaker{}, &turnTaker{}, &snapshotStore{stores: &stores{}}
	snapshot := &machineSnapshot{inner: written{}}
	if err := snapshot.Persist(&snapshotSink{SnapshotSink: own, store: store}); err != nil {
		t.Fatal(err)
	}
	sink := &snapshotSink{SnapshotSink: sent, store: store}
	if _, err := sink.Write([]byte("state")); err != nil {
		t.Fatal(err)
	}
	if own.yields != 1 || own.writes != 1 || sent.yields != 0 || sent.writes != 1 {
		t.Errorf("own %+v, sent %+v", own, sent)
	}
}

// A member that needs a snapshot catches up although the group is written to, and its leader takes
// more snapshots, before it has stored the one that it was sent.
func TestSnapshotIsFollowedByTheLog(t *testing.T) { catchUpBySnapshot(t, 800*time.Millisecond) }

// So it does if that takes longer than to store as many bytes of entries.
func TestSnapshotThatLoadsSlowly(t *testing.T) { catchUpBySnapshot(t, 3*time.Second) }

// catchUpBySnapshot has a member take so long for each snapshot.
func catchUpBySnapshot(t *testing.T, takes time.Duration) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		for _, m := range g.members {
			m.shutdown()
			m.options.SnapshotEntries = 100
			m.restart()
		}
		l := g.leader()
		g.mustPut(l, strings.Repeat("x", 1<<20)) // the snapshot is larger than the log
		behind := g.others(l)[0]
		behind.crash()
		n := 0
		write := func() {
			n++
			g.mustPut(l, fmt.Sprint(n))
			time.Sleep(2 * time.Millisecond)
		}
		for range 500 {
			write()
		}
		behind.disk.SetFault(func(what, _ string) error {
			if what == "snapshot" {
				time.Sleep(takes)
			}
			return nil
		})
		behind.restart()
		for began := time.Now(); behind.AppliedIndex()+100 < l.LastIndex(); write() {
			if time.Since(began) > time.Minute {
				t.Fatalf("it has %d of %d entries after %d snapshots",
					behind.AppliedIndex(), l.LastIndex(), behind.fsm.restore)
			}
		}
		behind.disk.SetFault(nil)
		g.converge()
	})
}

// slowSnapshot is written when it is told to.
type slowSnapshot struct {
	Snapshot
	until <-chan struct{}
}

func (s slowSnapshot) Write(w io.Writer) error {
	<-s.until
	return s.Snapshot.Write(w)
}

// A replica writes a snapshot, falls behind meanwhile, and is sent a newer one. When its own is
// written, too, it still knows where the newer one ends: as a master it brings others up to date.
func TestSnapshotThatIsOvertaken(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		l := g.leader()
		f := g.others(l)[0]
		for i := range 50 {
			g.mustPut(l, fmt.Sprint(i))
		}
		g.converge()
		until := make(chan struct{})
		f.fsm.delay(until)
		taken := make(chan error, 1)
		go func() { taken <- f.TakeSnapshot() }()
		g.isolate(f)
		for i := range 100 {
			g.mustPut(l, fmt.Sprint("more ", i))
		}
		if err := l.TakeSnapshot(); err != nil {
			t.Fatal(err)
		}
		g.net.HealAll()
		g.converge()
		close(until)
		if err := <-taken; err != nil {
			t.Errorf("taking the snapshot: %v", err)
		}
		if known := f.raft.Stats()["last_snapshot_index"]; known != fmt.Sprint(f.SnapshotIndex()) {
			t.Fatalf("the library takes the snapshot at %s for the newest, not that at %d",
				known, f.SnapshotIndex())
		}
		g.mustPut(l, "the end")
		g.eventually("the replica leads", func() bool {
			return l.Transfer(t.Context(), f.options.ID) == nil
		})
		g.mustPut(g.leader(l), "of the other master")
		g.join("d")
		if err := f.AddLearner("d:1"); err != nil {
			t.Fatal(err)
		}
		g.converge()
	})
}

// busySnapshots cannot open its newest snapshot, as if too many files were open.
type busySnapshots struct{ raft.SnapshotStore }

func (s busySnapshots) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	list, err := s.List()
	if err == nil && id == list[0].ID {
		err = fmt.Errorf("open snapshot: %w", syscall.EMFILE)
	}
	if err != nil {
		return nil, nil, err
	}
	return s.SnapshotStore.Open(id)
}

// A member that cannot open its newest snapshot must not begin with an older one: it would have
// forgotten what it acknowledged between the two.
func TestOlderSnapshotIsNoSubstitute(t *testing.T) {
	inBubble(t, "a", func(t *testing.T, g *trio) {
		l := g.leader()
		for i := range 40 {
			g.mustPut(l, fmt.Sprint(i))
			if i%20 == 19 {
				if err := l.TakeSnapshot(); err != nil {
					t.Fatal(err)
				}
			}
		}
		l.shutdown()
		l.edit(func(s *persistence.GroupStore) error { // as after InstallSnapshot
			first, _ := s.Log.FirstIndex()
			last, _ := s.Log.LastIndex()
			return s.Log.DeleteRange(first, last)
		})
		l.open()
		newest := l.store.Snapshots
		d := Deps{Store: l.store, Layer: &deadLayer{done: make(chan struct{})}, FSM: &list{}}
		d.Store.Snapshots = busySnapshots{newest}
		if r, err := Start(d, l.options); err == nil {
			t.Errorf("started at index %d", r.AppliedIndex())
			_ = r.Shutdown()
		}
		d.Store.Snapshots = busySnapshots{newest}
		if err := readInto(&list{}, d.Store); err == nil {
			t.Error("recovered from an older snapshot")
		}
		d.Store.Snapshots = newest
		l.start()
		g.converge()
	})
}

// entriesOf makes entries from..to of term 3.
func entriesOf(from, to uint64) (out []*raft.Log) {
	for i := from; i <= to; i++ {
		out = append(out, &raft.Log{Index: i, Term: 3})
	}
	return out
}

func TestBeginBehindSnapshot(t *testing.T) {
	for _, c := range []struct {
		name             string
		prev, prevTerm   uint64
		from, to, commit uint64
		want             string // prev prevTerm entries commit
	}{
		{"a heartbeat", 0, 0, 1, 0, 0, "0 0 [] 0"},
		{"behind the snapshot", 25, 3, 26, 28, 27, "25 3 [26 27 28] 27"},
		{"commit beyond what is sent", 25, 3, 26, 28, 99, "25 3 [26 27 28] 28"},
		{"commit beyond, nothing sent", 25, 3, 1, 0, 99, "25 3 [] 25"},
		{"exactly behind", 20, 3, 21, 22, 21, "0 0 [21 22] 21"},
		{"exactly behind, nothing sent", 20, 3, 1, 0, 99, "0 0 [] 20"},
		{"another entry there", 20, 2, 21, 22, 21, "20 2 [21 22] 21"},
		{"begins before", 15, 3, 16, 22, 22, "0 0 [21 22] 22"},
		{"from the first on", 0, 0, 1, 25, 25, "0 0 [21 22 23 24 25] 25"},
		{"ends at it", 15, 3, 16, 20, 20, "0 0 [] 20"},
		{"ends before it", 10, 3, 11, 15, 99, "0 0 [] 15"},
	} {
		t.Run(c.name, func(t *testing.T) {
			b := &standIn{term: 5, snap: position{20, 3}}
			req := &raft.AppendEntriesRequest{Term: 5, PrevLogEntry: c.prev, PrevLogTerm: c.prevTerm,
				Entries: entriesOf(c.from, c.to), LeaderCommitIndex: c.commit}
			before := *req
			got := newFilter(b, time.Second).beginAfterSnapshot(req)
			indexes := []uint64{}
			for _, e := range got.Entries {
				indexes = append(indexes, e.Index)
			}
			s := fmt.Sprint(got.PrevLogEntry, " ", got.PrevLogTerm, " ", indexes, " ", got.LeaderCommitIndex)
			if s != c.want {
				t.Errorf("got %s, want %s", s, c.want)
			}
			if req.PrevLogEntry != before.PrevLogEntry || len(req.Entries) != len(before.Entries) {
				t.Error("the request itself was changed")
			}
		})
	}
}

// A snapshot that we have already is not installed again, one that we lack is,
// and the log knows for how long.
func TestFilterInstall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := &standIn{term: 5, applied: 100}
		g := newFilter(b, time.Second)
		durable := false
		g.syncing = func() <-chan struct{} { durable = true; return nil }
		late := ask(g, &raft.InstallSnapshotRequest{Term: 5, LastLogIndex: 90, Size: 3}, "old")
		if !durable {
			t.Error("it has said that it has what may not be durable")
		}
		if r, ok := late.answer.(*raft.InstallSnapshotResponse); late.passed != nil || !ok || !r.Success {
			t.Errorf("a snapshot that came late: %+v", late)
		}
		fine := ask(g, &raft.InstallSnapshotRequest{Term: 5, LastLogIndex: 110, Size: 3}, "new")
		if fine.passed == nil || fine.answer != "from the library" ||
			!slices.Equal(b.install, []bool{true, false}) {
			t.Errorf("a new snapshot: %+v, installing %v", fine, b.install)
		}
		if o := ask(g, &raft.InstallSnapshotRequest{Term: 4, LastLogIndex: 90}, ""); o.passed == nil {
			t.Error("a snapshot of a leader of the past is the library's to refuse")
		}
	})
}

// A member whose log went on, wrongly, behind the snapshot that it is sent is
// caught up without a restart.
func TestSnapshotOverWrongTail(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		l := g.leader()
		for i := range 100 {
			g.mustPut(l, fmt.Sprint(i))
		}
		victim := l
		g.isolate(victim)
		for i := range 50 { // nobody else gets these
			victim.Propose([]byte(fmt.Sprint("lost ", i)))
		}
		time.Sleep(time.Second)
		l = g.leader(victim)
		for i := range 20 {
			g.mustPut(l, fmt.Sprint("more ", i))
		}
		if err := l.TakeSnapshot(); err != nil {
			t.Fatal(err)
		}
		first, _ := l.store.Log.FirstIndex()
		if last := victim.LastIndex(); first < 105 || l.SnapshotIndex() >= last {
			t.Fatalf("the leader has %d on, snapshot %d, the victim ends at %d: nothing to test",
				first, l.SnapshotIndex(), last)
		}
		time.Sleep(5 * time.Second) // entries that were to be sent before are given up
		g.net.HealAll()
		began := time.Now()
		g.mustPut(l, "end")
		g.converge()
		if d := time.Since(began); d > 2*time.Second {
			t.Errorf("took %v", d)
		}
		if victim.fsm.restore == 0 {
			t.Error("no snapshot was needed: the test tests nothing")
		}
	})
}

// entriesFromBelow sends a member entries that begin before the snapshot behind which its log
// begins, and returns whether they are accepted.
func entriesFromBelow(t *testing.T, h hazards) (ok bool) {
	inBubbleExposed(t, "a b c", h, func(t *testing.T, g *trio) {
		l := g.leader()
		for i := range 100 {
			g.mustPut(l, fmt.Sprint(i))
		}
		g.converge()
		f := g.others(l)[0]
		if err := f.TakeSnapshot(); err != nil {
			t.Fatal(err)
		}
		first, _ := f.store.Log.FirstIndex()
		req := &raft.AppendEntriesRequest{
			RPCHeader: l.header(),
			Term:      l.Term(), PrevLogEntry: first - 20, PrevLogTerm: l.Term(),
			LeaderCommitIndex: l.CommitIndex(),
		}
		for i := first - 19; i <= l.LastIndex(); i++ {
			e := new(raft.Log)
			if err := l.store.Log.GetLog(i, e); err != nil {
				t.Fatal(err)
			}
			req.Entries = append(req.Entries, e)
		}
		var resp raft.AppendEntriesResponse
		target := raft.ServerAddress(f.options.ID)
		err := l.transport.NetworkTransport.AppendEntries(raft.ServerID(target), target, req, &resp)
		ok = err == nil && resp.Success
		g.mustPut(l, "end")
		g.converge()
	})
	return ok
}

// Entries that lie before the snapshot of a member whose log begins behind it are accepted, as the
// paper has it, from wherever the leader begins.
func TestEntriesFromBelowTheSnapshot(t *testing.T) {
	if !entriesFromBelow(t, 0) {
		t.Error("they were refused")
	}
}

func TestBeginningBehindSnapshotIsNeeded(t *testing.T) {
	if entriesFromBelow(t, hazardBegin) {
		t.Error("they were accepted: the test shows nothing")
	}
}

// All that is left of a former leader's log lies behind its snapshot, and was never committed.
// The next leader was started again, so its requests name no commit index yet. The two are a
// majority, and go on.
func TestEntriesFromBelowWithoutCommitIndex(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		old := g.leader()
		g.mustPut(old, "before")
		g.converge()
		g.isolate(old)
		var lost []*Proposal
		for range old.options.TrailingEntries { // as many as stay behind a snapshot
			lost = append(lost, old.Propose([]byte("lost")))
		}
		for _, p := range lost {
			if p.Wait(t.Context()) == nil {
				t.Fatal("a write without a majority")
			}
		}
		if err := old.TakeSnapshot(); err != nil {
			t.Fatal(err)
		}
		if first, _ := old.store.Log.FirstIndex(); first != old.SnapshotIndex()+1 {
			t.Fatalf("its log begins at %d: the test shows nothing", first)
		}
		next := g.leader(old)
		g.mustPut(next, "meanwhile")
		for _, m := range g.others(old) {
			m.crash()
		}
		g.net.HealAll()
		next.restart()
		g.mustPut(g.leader(), "after")
		g.converge()
	})
}

// A snapshot is due on a witness while it installs its leader's. It takes none: its own would end
// at the same entry, and be sent in place of the one with the data.
func TestWitnessTakesNoSnapshotWhileItInstalls(t *testing.T) {
	withWitness(t, func(t *testing.T, g *trio, a, b, w *member) {
		w.shutdown()
		g.mustPut(a, "first")
		time.Sleep(time.Second) // the request that is repeated from now on has none of the others
		for i := range 50 {
			g.mustPut(a, fmt.Sprint("lacking ", i))
		}
		if err := a.TakeSnapshot(); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		w.retain = func() uint64 { return 0 }
		g.isolate(w)
		w.restart()
		w.slowLog(10 * time.Millisecond)
		loading := make(chan struct{})
		w.fsm.mu.Lock()
		w.fsm.onRestore = func() {
			close(loading)
			time.Sleep(100 * time.Millisecond)
		}
		w.fsm.mu.Unlock()
		g.net.HealAll()
		select {
		case <-loading:
		case <-time.After(time.Minute):
			t.Fatal("it is sent no snapshot")
		}
		sent, _ := w.store.Snapshots.List()
		if err := w.TakeSnapshot(); err != nil {
			t.Fatal(err)
		}
		if now, _ := w.store.Snapshots.List(); now[0].ID != sent[0].ID {
			t.Errorf("its newest snapshot is %s, not the leader's, %s", now[0].ID, sent[0].ID)
		}
	})
}

func TestLargeSnapshotsAreRarer(t *testing.T) {
	inBubble(t, "a", func(t *testing.T, g *trio) {
		a := g.leader()
		a.shutdown()
		a.options.SnapshotEntries = 10
		a.restart()
		g.leader()
		a.snapshots.note(position{1, 1}, 10*largeSnapshot)
		for i := range 300 {
			if g.mustPut(a, "entry"); i < 50 && a.SnapshotIndex() > 1 {
				t.Fatalf("a snapshot after %d entries", i)
			}
		}
		g.eventually("a snapshot", func() bool { return a.SnapshotIndex() > 1 })
	})
}

// A witness completes a snapshot of its own while one of a deposed leader arrives, which it
// refuses. It keeps the log that a data member needs.
func TestWitnessKeepsItsLogBesideARefusedSnapshot(t *testing.T) {
	withWitness(t, func(t *testing.T, g *trio, a, b, w *member) {
		needed := b.LastIndex() + 1
		w.shutdown()
		w.retain = func() uint64 { return needed }
		w.restart()
		b.shutdown()
		g.mustPut(g.leader(), "b lacks this")
		g.converge()

		written, taken := make(chan struct{}), make(chan error)
		w.fsm.delay(written)
		go func() { taken <- w.TakeSnapshot() }()
		synctest.Wait()
		data, sender := io.Pipe()
		defer sender.Close()
		w.filter.entries <- raft.RPC{
			Reader: data, RespChan: make(chan raft.RPCResponse, 1),
			Command: &raft.InstallSnapshotRequest{RPCHeader: b.header(), SnapshotVersion: 1,
				Term: w.Term() - 1, LastLogIndex: 1, LastLogTerm: 1},
		}
		synctest.Wait()
		close(written)
		if err := <-taken; err != nil || w.SnapshotIndex() != w.LastIndex() {
			t.Fatalf("no snapshot of the whole log, the test shows nothing: %v", err)
		}
		if first, _ := w.store.Log.FirstIndex(); first == 0 || first >= needed {
			t.Errorf("its log begins at %d, and entry %d is needed", first, needed)
		}
	})
}

// The library's goroutine for snapshots, played by the test, stands still between storing one and
// recording it as the newest. The leader's snapshot must not be recorded before that.
func TestSnapshotThatIsOvertakenWhenStored(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		l := g.leader()
		f := g.others(l)[0]
		g.mustPut(l, "in both")
		g.converge()
		g.isolate(f)
		own, err := f.machine.Snapshot()
		if err != nil {
			t.Fatal(err)
		}
		members := f.raft.GetConfiguration().Configuration()
		sink, err := f.snapshots.Create(1, f.AppliedIndex(), f.Term(), members, 1, f.transport)
		if err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(own.Persist(sink), sink.Close()); err != nil {
			t.Fatal(err)
		}
		g.mustPut(l, "in the leader's")
		if err := l.TakeSnapshot(); err != nil {
			t.Fatal(err)
		}
		sent := l.newestSnapshot()
		answer := f.receive(&sent.req, sent.data)
		if _, newest := f.ends(); newest.Index != 0 {
			t.Errorf("the older snapshot would replace that at %d", newest.Index)
		}
		own.Release()
		a := <-answer
		if _, newest := f.ends(); a.Error != nil || newest.Index != sent.req.LastLogIndex {
			t.Errorf("the newest snapshot is at %d: %v", newest.Index, a.Error)
		}
	})
}

// The leader vanishes while it sends a snapshot that the receiver has no use for. The election
// needs the receiver, and must not wait for the rest.
func TestElectionDuringARedundantSnapshot(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		l := g.leader()
		g.mustPut(l, "in all")
		g.converge()
		if err := l.TakeSnapshot(); err != nil {
			t.Fatal(err)
		}
		data, sender := io.Pipe()
		defer sender.Close()
		answer := make(chan raft.RPCResponse, 1)
		f := g.others(l)[0]
		g.net.Cut(l.name, f.name)
		g.mustPut(l, "so that the receiver cannot win")
		f.filter.entries <- raft.RPC{Command: &l.newestSnapshot().req, Reader: data, RespChan: answer}
		g.isolate(l)
		g.mustPut(g.leader(l), "in the next term")
		if len(answer) > 0 {
			t.Error("after this answer the rest of the snapshot would be read as a request")
		}
	})
}
