package replica

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// The state machine of one member halts: that member says so, applies nothing
// more, and another leads.
func TestHalt(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		l := g.leader()
		l.fsm.mu.Lock()
		l.fsm.halted = nil
		l.fsm.onApply = func(_ uint64, e string) {
			if e == "bad here" {
				l.fsm.halted = errors.New("cannot decode")
			}
		}
		l.fsm.mu.Unlock()
		if err := l.Propose([]byte("bad here")).Wait(t.Context()); !errors.Is(err, ErrUnknown) ||
			!errors.Is(err, ErrHalted) {
			t.Errorf("halting entry: %v", err)
		}
		if err := <-l.Failed(); !errors.Is(err, ErrHalted) {
			t.Errorf("failure: %v", err)
		}
		if l.LeaseValid() || l.IsLeader() {
			t.Error("a halted member reads or leads")
		}
		count := len(l.fsm.all())
		next := g.leader(l)
		g.mustPut(next, "x")
		time.Sleep(time.Second)
		if len(l.fsm.all()) != count {
			t.Error("a halted member applied entries")
		}
		if err := l.TakeSnapshot(); err == nil {
			t.Error("a halted member took a snapshot")
		}
		l.crash()
		l.restart() // with a state machine that can
		g.converge()
	})
}

// A member fails while it loads a snapshot. The end of the loading does not undo the halt.
func TestRestoreKeepsTheHalt(t *testing.T) {
	inBubble(t, "a", func(t *testing.T, g *trio) {
		l := g.leader()
		_, file, err := l.OpenSnapshot(l.AppliedIndex())
		if err != nil {
			t.Fatal(err)
		}
		defer file.Close()
		l.fsm.onRestore = func() { l.Fail(ErrStore) }
		if err := l.machine.Restore(file); err != nil {
			t.Fatal(err)
		}
		<-l.Failed()
		if err := l.TakeSnapshot(); !hasTextOf(err, ErrHalted) {
			t.Errorf("the state machine goes on; a snapshot: %v", err)
		}
	})
}

// Shutdown returns although the disk does not, and says so.
func TestShutdownWithHangingDisk(t *testing.T) {
	inBubble(t, "a", func(t *testing.T, g *trio) {
		l := g.leader()
		hang := make(chan struct{})
		l.disk.SetFault(func(what, _ string) error { <-hang; return nil })
		p := l.Propose([]byte("x"))
		synctest.Wait()
		l.up = false
		began := time.Now()
		if err := l.Shutdown(); !errors.Is(err, ErrShutdownStuck) || time.Since(began) > 2*shutdownLimit {
			t.Errorf("%v after %v", err, time.Since(began))
		}
		if err := p.Wait(t.Context()); !errors.Is(err, ErrUnknown) {
			t.Error(err)
		}
		l.follow.Wait()
		_ = l.bus.Close()
		_ = l.store.Close()
		close(hang)
		synctest.Wait()
	})
}

// So it does where the disk hung on a leader, and the next one has sent entries since: they wait
// for the disk too.
func TestShutdownOfStalledFormerLeader(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		l := g.leader()
		g.mustPut(l, "before")
		hang := make(chan struct{})
		l.disk.SetFault(func(string, string) error { <-hang; return nil })
		p := l.Propose([]byte("stalled"))
		next := g.leader(l)
		g.mustPut(next, "meanwhile")
		time.Sleep(time.Second)
		l.up = false
		began := time.Now()
		release := time.AfterFunc(time.Minute, func() { close(hang) })
		if err := l.Shutdown(); !errors.Is(err, ErrShutdownStuck) ||
			time.Since(began) > 2*shutdownLimit {
			t.Errorf("%v after %v", err, time.Since(began))
		}
		if release.Stop() {
			defer synctest.Wait()
			defer close(hang)
		}
		_ = p.Wait(t.Context())
		l.follow.Wait()
		_ = l.bus.Close()
		_ = l.store.Close()
	})
}

// fullDisk makes writes wait until the store is closed, as a disk without space does.
type fullDisk struct {
	waits  atomic.Bool
	closed chan struct{}
}

// fillDisk makes a member's writes of one kind wait: see memstore.Fault.
func (m *member) fillDisk(kind string) *fullDisk {
	d := &fullDisk{closed: make(chan struct{})}
	m.disk.SetFault(func(what, _ string) error {
		if what == kind {
			d.wait()
		}
		return nil
	})
	return d
}

func (d *fullDisk) wait() {
	d.waits.Store(true)
	<-d.closed
}

// closeOn closes a member as its owner does: Shutdown, its own goroutines, and then the store.
func (g *trio) closeOn(d *fullDisk, m *member) {
	g.t.Helper()
	m.up = false
	var ended atomic.Bool
	go func() {
		_ = m.Shutdown()
		m.follow.Wait()
		ended.Store(true)
	}()
	defer close(d.closed)
	defer m.store.Close()
	defer m.bus.Close()
	g.eventually("the member is shut down", ended.Load)
	if !d.waits.Load() {
		g.t.Error("no write has waited")
	}
}

// Nor does Shutdown wait for this package's own writes. Only closing the store would end those.
func TestShutdownOnAFullDisk(t *testing.T) {
	t.Run("a newcomer notes a commit index", func(t *testing.T) {
		inBubble(t, "a", func(t *testing.T, g *trio) {
			l, n := g.leader(), g.add("n")
			n.options.Term = l.Term() // so that the library has no term to write
			n.restart()
			disk := n.fillDisk("stable")
			if err := l.AddLearner(n.options.ID); err != nil {
				t.Fatal(err)
			}
			g.eventually("a write waits", disk.waits.Load)
			g.closeOn(disk, n)
		})
	})
	t.Run("the log is exchanged", func(t *testing.T) {
		inBubble(t, "a b", func(t *testing.T, g *trio) {
			w := g.member("b")
			w.shutdown()
			w.retain = func() uint64 { return 0 }
			w.restart()
			g.mustPut(g.leader(), "x")
			g.converge()
			disk := w.fillDisk("log")
			w.follow.Go(func() {
				_ = w.ExchangeLog(t.Context(), func(index uint64) ([]byte, io.Reader, error) {
					return g.member("a").OpenSnapshot(index)
				})
			})
			g.eventually("a write waits", disk.waits.Load)
			g.closeOn(disk, w)
		})
	})
	t.Run("the clean end is marked", func(t *testing.T) {
		inBubble(t, "a", func(t *testing.T, g *trio) {
			a := g.loneMemberWithMarks()
			disk := a.fillDisk("")
			a.disk.SetStandstill(disk.wait)
			g.closeOn(disk, a)
		})
	})
}

// loneMemberWithMarks restarts "a" so that it marks what it applies, and lets it apply an entry.
func (g *trio) loneMemberWithMarks() *member {
	a := g.member("a")
	a.shutdown()
	a.options.MayHold = true
	a.restart()
	g.mustPut(g.leader(), "x")
	return a
}

// The library ends after Shutdown has stopped waiting for it. No clean end is marked then: the
// storage is the owner's again.
func TestStuckShutdownMarksNothingLater(t *testing.T) {
	inBubble(t, "a", func(t *testing.T, g *trio) {
		a := g.loneMemberWithMarks()
		disk := a.fillDisk("log")
		a.raft.Barrier(0)
		g.eventually("a write waits", disk.waits.Load)
		if err := a.Shutdown(); !errors.Is(err, ErrShutdownStuck) {
			t.Errorf("Shutdown: %v", err)
		}
		close(disk.closed)
		synctest.Wait()
		if a.store.Marks.Load(markApplying) != unnamed {
			t.Error("the marks were changed after Shutdown")
		}
	})
}

// Shutdown does not wait until a large snapshot is loaded or written. Neither goes on afterwards:
// the member may be opened anew, and there may be no memory for two states.
func TestShutdownEndsSnapshots(t *testing.T) {
	inBubble(t, "a", func(t *testing.T, g *trio) {
		l := g.leader()
		_, file, err := l.OpenSnapshot(l.AppliedIndex())
		if err != nil {
			t.Fatal(err)
		}
		defer file.Close()
		sink, err := l.snapshots.Create(1, l.AppliedIndex(), l.Term(), raft.Configuration{}, 1, nil)
		if err != nil {
			t.Fatal(err)
		}
		defer sink.Cancel()
		l.shutdown()
		if _, err := file.Read(make([]byte, 1)); !errors.Is(err, ErrClosed) {
			t.Errorf("a read: %v", err)
		}
		if _, err := sink.Write(make([]byte, 1)); !errors.Is(err, ErrClosed) {
			t.Errorf("a write: %v", err)
		}
	})
}

// A failure ends the loading of a snapshot, which fails the member once more. Failed delivers the
// cause even if its goroutine is slow: the owner decides by it whether the node has to stop.
func TestFailedDeliversTheCause(t *testing.T) {
	r := &Replica{
		log: slog.New(slog.DiscardHandler), machine: &machine{}, stores: &stores{},
		filter: newFilter(nil, 0), failure: make(chan error, 1),
	}
	r.stores.libraryRuns.Store(true)
	r.ctx = hookedContext{t.Context(), func() { // in the middle of Fail
		r.ctx = t.Context()
		if r.stores.over.Load() {
			r.fail(ErrClosed)
		}
	}}
	r.Fail(ErrRolledBack)
	if err := <-r.Failed(); !errors.Is(err, ErrRolledBack) {
		t.Errorf("Failed delivers: %v", err)
	}
}

// hookedContext calls a function before each Err.
type hookedContext struct {
	context.Context
	before func()
}

func (c hookedContext) Err() error {
	c.before()
	return c.Context.Err()
}

// A member is shut down while the library hands committed entries to a busy state machine. The
// library then drops some of them at random, so this takes several rounds.
func TestShutdownLeavesNoGaps(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		l := g.leader()
		for i := range maxCommitAhead {
			g.mustPut(l, fmt.Sprint(i))
		}
		g.converge()
		f := g.others(l)[0]
		f.shutdown()
		f.pace = 10 * time.Millisecond
		for range 20 {
			var started, reading atomic.Bool // a start reads the whole log too
			resume := make(chan struct{})
			f.wrapLog = func(log raft.LogStore) raft.LogStore {
				return hookedLog{log, func(index uint64) {
					if started.Load() && index == 2*libraryEntries {
						reading.Store(true)
						<-resume
					}
				}}
			}
			g.isolate(f)
			f.restart()
			started.Store(true)
			g.net.HealAll()
			g.eventually("the library reads committed entries", reading.Load)
			time.AfterFunc(time.Millisecond, func() { close(resume) })
			f.shutdown()
			if got := f.fsm.all(); !slices.Equal(got, g.acked[:len(got)]) {
				t.Fatalf("it has applied %v", got)
			}
		}
	})
}

// A damaged newest snapshot does not start.
func TestSnapshotThatDoesNotRestore(t *testing.T) {
	inBubble(t, "a", func(t *testing.T, g *trio) {
		l := g.leader()
		for i := range 100 {
			g.mustPut(l, fmt.Sprint(i))
		}
		l.shutdown()
		l.open()
		sink, err := l.store.Snapshots.Create(1, 90, 2,
			toRaft(Configuration{Servers: []Server{{"a:1", true}}}), 1, nil)
		if err != nil {
			t.Fatal(err)
		}
		_, _ = sink.Write([]byte("no snapshot at all"))
		if err := sink.Close(); err != nil {
			t.Fatal(err)
		}
		layer := &deadLayer{done: make(chan struct{})}
		if _, err := Start(Deps{Store: l.store, Layer: layer, FSM: &list{}}, l.options); err == nil {
			t.Error("started on a damaged snapshot")
		}
		_ = l.bus.Close()
		_ = l.store.Close()
		g.acked = nil
	})
}

// deadLayer is a stream layer that reaches nobody.
type deadLayer struct {
	once sync.Once
	done chan struct{}
}

func (d *deadLayer) Accept() (net.Conn, error) { <-d.done; return nil, net.ErrClosed }
func (d *deadLayer) Close() error              { d.once.Do(func() { close(d.done) }); return nil }
func (d *deadLayer) Addr() net.Addr            { return selfAddr("dead") }
func (d *deadLayer) Dial(string, time.Duration) (net.Conn, error) {
	return nil, errors.New("unreachable")
}

// A member stops at once, although its main loop reads a snapshot whose sender has fallen silent.
func TestShutdownWaitsForNobody(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		l := g.leader()
		g.mustPut(l, "x")
		f := g.others(l)[0]
		req := &raft.InstallSnapshotRequest{
			RPCHeader:       l.header(),
			SnapshotVersion: 1, Term: l.Term(), LastLogIndex: l.LastIndex() + 100, LastLogTerm: l.Term(),
			Configuration:      raft.EncodeConfiguration(toRaft(l.Configuration())),
			ConfigurationIndex: 1, Size: 1000,
		}
		silent, end := io.Pipe()
		var w sync.WaitGroup
		w.Go(func() {
			target := raft.ServerAddress(f.options.ID)
			_ = l.transport.NetworkTransport.InstallSnapshot(raft.ServerID(target), target, req,
				new(raft.InstallSnapshotResponse), silent)
		})
		time.Sleep(100 * time.Millisecond)
		began := time.Now()
		f.shutdown()
		if took := time.Since(began); took > 100*time.Millisecond {
			t.Errorf("took %v", took)
		}
		_ = end.Close()
		w.Wait()
	})
}
