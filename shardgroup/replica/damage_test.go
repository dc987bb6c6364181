package replica

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/persistence/memstore"
)

var errRotten = errors.New("the checksum does not match")

// rotten is the storage of a member in which one snapshot, or one entry of the log, has become
// unreadable. The stores of persistence find out by their checksums when they read.
type rotten struct {
	raft.SnapshotStore
	raft.LogStore
	memstore.SnapshotFaults
	snapshot    atomic.Pointer[string]
	description atomic.Pointer[string] // of one for which List fails while it is the newest
	entry       atomic.Uint64
	opened      atomic.Int64 // how often a snapshot was opened
	createTime  atomic.Int64 // how many nanoseconds it takes to begin one
}

// rot puts it between a member that is stopped and its storage.
func rot(m *member) *rotten {
	m.open()
	r := &rotten{SnapshotStore: m.store.Snapshots, LogStore: m.store.Log}
	m.disk.SetSnapshotFaults("", &r.SnapshotFaults)
	m.store = &persistence.GroupStore{Log: rottenLog{r}, Stable: m.store.Stable, Snapshots: r,
		Close: m.store.Close}
	return r
}

type rottenLog struct{ *rotten }

func (r rottenLog) IsMonotonic() bool { return true }

func (r *rotten) GetLog(index uint64, e *raft.Log) error {
	if index == r.entry.Load() {
		return errRotten
	}
	return r.LogStore.GetLog(index, e)
}

func (r *rotten) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	r.opened.Add(1)
	time.Sleep(time.Millisecond) // virtual: a loop without a pause must not stop the clock
	meta, rc, err := r.SnapshotStore.Open(id)
	if bad := r.snapshot.Load(); err == nil && bad != nil && *bad == id {
		rc = io.NopCloser(io.MultiReader(io.LimitReader(rc, 10), failing{}))
	}
	return meta, rc, err
}

func (r *rotten) Create(
	v raft.SnapshotVersion, index, term uint64, c raft.Configuration, at uint64, t raft.Transport,
) (raft.SnapshotSink, error) {
	time.Sleep(time.Duration(r.createTime.Load())) // virtual: a slow disk
	return r.SnapshotStore.Create(v, index, term, c, at, t)
}

func (r *rotten) List() ([]*raft.SnapshotMeta, error) {
	list, err := r.SnapshotStore.List()
	if bad := r.description.Load(); bad != nil && len(list) > 0 && *bad == list[0].ID {
		return nil, syscall.EIO
	}
	return list, err
}

type failing struct{}

func (failing) Read([]byte) (int, error) { return 0, errRotten }

// A leader whose snapshot on disk is damaged replaces it, and brings a member up to date that
// needs one. The member takes nothing of the damaged one.
func TestDamagedSnapshotIsReplaced(t *testing.T) {
	replaceSnapshot(t, 1, func(disk *rotten, s *raft.SnapshotMeta) { disk.snapshot.Store(&s.ID) })
}

// The store does not list a snapshot whose file is missing or too short, so no read fails. The
// leader replaces it all the same: its log no longer continues an older one.
func TestMissingSnapshotIsReplaced(t *testing.T) {
	for name, snapshots := range map[string]int{"the only one": 1, "the newer one": 2} {
		t.Run(name, func(t *testing.T) {
			replaceSnapshot(t, snapshots, func(disk *rotten, s *raft.SnapshotMeta) {
				disk.Missing.Store(s.Index)
			})
		})
	}
}

// Until a missing snapshot is replaced, the leader pauses between its attempts with the older one.
func TestOlderSnapshotIsSentWithPauses(t *testing.T) {
	var slow *rotten
	replaceSnapshot(t, 2, func(disk *rotten, s *raft.SnapshotMeta) {
		slow = disk
		disk.createTime.Store(int64(time.Second))
		disk.Missing.Store(s.Index)
	})
	if n := slow.opened.Load(); n > 20 {
		t.Errorf("snapshots were opened %d times", n)
	}
}

// The store lists nothing while the description of its newest snapshot cannot be read.
func TestUnlistableSnapshotIsReplaced(t *testing.T) {
	replaceSnapshot(t, 1, func(disk *rotten, s *raft.SnapshotMeta) { disk.description.Store(&s.ID) })
}

// The library looks for the snapshot again at each new entry, until another one is written.
func TestDamagedSnapshotIsLoggedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var lines strings.Builder
		r := &Replica{log: slog.New(slog.NewTextHandler(&lines, nil))}
		for want := 1; want <= 2; want++ {
			for range 10 {
				r.snapshotDamaged("1-1", errRotten)
			}
			if got := strings.Count(lines.String(), "\n"); got != want {
				t.Fatalf("%d lines, want %d", got, want)
			}
			time.Sleep(renewLimit) // the next renewal is due
		}
	})
}

// replaceSnapshot lets a leader take some snapshots, damages the newest, and starts a member that
// needs it.
func replaceSnapshot(t *testing.T, snapshots int, damage func(disk *rotten, s *raft.SnapshotMeta)) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		l := g.leader()
		late := g.others(l)[0]
		for _, m := range g.members {
			m.shutdown()
		}
		disk := rot(l)
		l.start()
		g.others(l)[1].restart()
		g.eventually("it leads", func() bool {
			now := g.leader()
			return now == l || now.Transfer(t.Context(), l.options.ID) == nil && g.leader() == l
		})
		for round := range snapshots {
			for i := range 100 {
				g.mustPut(l, fmt.Sprint(100*round+i))
			}
			if err := l.TakeSnapshot(); err != nil {
				t.Fatal(err)
			}
		}
		list, err := l.store.Snapshots.List()
		if err != nil || len(list) == 0 {
			t.Fatal(list, err)
		}
		damage(disk, list[0])
		late.restart()
		g.converge()
		if late.fsm.restore == 0 {
			t.Error("no snapshot was sent: the test tests nothing")
		}
		if l.failedWithin(0) != nil {
			t.Error("the leader has failed, whose state is well")
		}
	})
}

// A leader that meets damage in its log, when it reads it for a member that is behind, sends
// nothing of it: it stops and says so, and another one, whose log is whole, leads and sends it.
func TestDamagedLogEndsItsLeader(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		l := g.leader()
		late := g.others(l)[0]
		for _, m := range g.members {
			m.shutdown()
		}
		disk := rot(l)
		l.options.TrailingEntries = 1 << 20
		l.start()
		g.others(l)[1].restart()
		g.eventually("it leads", func() bool {
			now := g.leader()
			return now == l || now.Transfer(t.Context(), l.options.ID) == nil && g.leader() == l
		})
		for i := range 3 * recentCount { // beyond what is kept in memory
			g.mustPut(l, fmt.Sprint(i))
		}
		disk.entry.Store(100)
		late.restart()
		err := l.failedWithin(5 * time.Second)
		if !errors.Is(err, ErrStore) || !errors.Is(err, errRotten) {
			t.Errorf("%v", err)
		}
		next := g.leader(l)
		g.mustPut(next, "from a whole log")
		l.shutdown()
		g.converge()
		disk.entry.Store(0) // the operator has replaced its disk
		l.restart()
		g.converge()
	})
}

// So does a follower, which stops applying where it cannot read on.
func TestDamagedLogEndsItsFollower(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		l := g.leader()
		f := g.others(l)[0]
		for i := range 3 * recentCount {
			g.mustPut(l, fmt.Sprint(i))
		}
		g.converge()
		f.shutdown()
		disk := rot(f)
		g.isolate(f)
		f.start()
		disk.entry.Store(100)
		g.net.HealAll() // now it has to apply its log again
		err := f.failedWithin(5 * time.Second)
		if !errors.Is(err, ErrStore) || !errors.Is(err, errRotten) {
			t.Errorf("%v", err)
		}
		if at := f.AppliedIndex(); at >= 100 {
			t.Errorf("it went on to entry %d", at)
		}
		g.mustPut(g.leader(f), "meanwhile")
		f.shutdown()
		f.restart()
		g.converge()
	})
}

// hookedSnapshots calls a function before the first snapshot is opened.
type hookedSnapshots struct {
	raft.SnapshotStore
	first  func() error
	opened atomic.Bool
}

func (s *hookedSnapshots) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	if !s.opened.Swap(true) {
		if err := s.first(); err != nil {
			return nil, nil, err
		}
	}
	return s.SnapshotStore.Open(id)
}

// restartHooked starts a member with hookedSnapshots.
func (m *member) restartHooked(first func() error) *hookedSnapshots {
	m.open()
	s := &hookedSnapshots{SnapshotStore: m.store.Snapshots, first: first}
	m.store.Snapshots = s
	m.start()
	return s
}

// A member that has stored its leader's snapshot and cannot open it stops, and loads it at its next
// start. It does not apply the wrong entries that its log has in the snapshot's place.
func TestSnapshotThatIsStoredAndNotLoaded(t *testing.T) {
	for name, wrong := range map[string]int{"short log": 0, "wrong tail": 50} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, "a b c", func(t *testing.T, g *trio) { testUnloadedSnapshot(t, g, wrong) })
		})
	}
}

func testUnloadedSnapshot(t *testing.T, g *trio, wrong int) {
	victim := g.leader()
	g.isolate(victim)
	for range wrong {
		victim.Propose([]byte("lost"))
	}
	l := g.leader(victim)
	victim.crash()
	for i := range 30 {
		g.mustPut(l, fmt.Sprint(i))
	}
	g.converge()
	for _, m := range g.others(victim) {
		if err := m.TakeSnapshot(); err != nil {
			t.Fatal(err)
		}
	}
	l.shutdown() // it is repeating a request that would cut the wrong entries off
	l.restart()
	g.mustPut(g.leader(), "after")
	g.net.HealAll()
	victim.restartHooked(func() error { return errRotten })
	err := victim.failedWithin(20 * time.Second)
	if !errors.Is(err, ErrStore) || !hasTextOf(err, errRotten) {
		t.Errorf("its failure: %v", err)
	}
	if victim.fsm.has("lost") {
		t.Error("it has applied entries that were never committed")
	}
	victim.shutdown()
	victim.restart()
	g.converge()
}
