package memstore

import (
	"errors"
	"fmt"
	"testing"

	"github.com/hashicorp/raft"
	"github.com/redoubtdb/redoubt/persistence"
)

// crashed opens a group, lets during crash the Memory in the middle of the write after
// those, and returns what is found afterwards.
func crashed(
	t *testing.T, seed uint64, o persistence.GroupOptions,
	before, during func(g *persistence.GroupStore) error,
	crash func(m *Memory),
) *persistence.GroupStore {
	t.Helper()
	m := New()
	m.Seed(seed)
	g, err := m.OpenGroup("g", o)
	check(t, err)
	check(t, before(g))
	m.SetFault(func(string, string) error {
		crash(m)
		return nil
	})
	if during(g) == nil {
		t.Fatal("a write was acknowledged although the crash came before its end")
	}
	m.SetFault(nil)
	m.Reopen()
	g, err = m.OpenGroup("g", o)
	check(t, err)
	return g
}

// A crash leaves all that was acknowledged, and of the write under way nothing, the first
// few entries, or all: over many seeds each of them.
func TestMemoryCrashDuringStoreLogs(t *testing.T) {
	found := map[uint64]int{}
	for seed := range uint64(100) {
		g := crashed(t, seed, persistence.GroupOptions{},
			func(g *persistence.GroupStore) error { return g.Log.StoreLogs(someLogs(1, 5)) },
			func(g *persistence.GroupStore) error { return g.Log.StoreLogs(someLogs(6, 9)) },
			(*Memory).Crash)
		last, err := g.Log.LastIndex()
		check(t, err)
		if last < 5 || last > 9 {
			t.Fatalf("the log ends at %d", last)
		}
		var e raft.Log
		check(t, g.Log.GetLog(last, &e))
		found[last]++
	}
	if len(found) != 5 {
		t.Errorf("where the log ended, and how often: %v", found)
	}
}

func TestMemoryCrashDuringVote(t *testing.T) {
	found := map[string]int{}
	for seed := range uint64(50) {
		g := crashed(t, seed, persistence.GroupOptions{},
			func(g *persistence.GroupStore) error { return g.Stable.Set([]byte("vote"), []byte("old")) },
			func(g *persistence.GroupStore) error { return g.Stable.Set([]byte("vote"), []byte("new")) },
			(*Memory).Crash)
		v, err := g.Stable.Get([]byte("vote"))
		check(t, err)
		found[string(v)]++
	}
	if len(found) != 2 || found["old"]+found["new"] != 50 {
		t.Errorf("what the vote was, and how often: %v", found)
	}
}

// Entries that only the operating system has outlive the process, and not always the
// machine.
func TestMemoryPowerCut(t *testing.T) {
	for _, c := range []struct {
		noSync bool
		crash  func(m *Memory)
		lost   bool
	}{{false, (*Memory).PowerCut, false}, {true, (*Memory).Crash, false},
		{true, (*Memory).PowerCut, true}} {
		lost := false
		for seed := range uint64(20) {
			g := crashed(t, seed, persistence.GroupOptions{NoSync: c.noSync},
				func(g *persistence.GroupStore) error { return g.Log.StoreLogs(someLogs(1, 5)) },
				func(g *persistence.GroupStore) error { return g.Stable.Set([]byte("vote"), []byte("new")) },
				c.crash)
			last, err := g.Log.LastIndex()
			check(t, err)
			lost = lost || last < 5
		}
		if lost != c.lost {
			t.Errorf("without sync %v: acknowledged entries were lost: %v", c.noSync, lost)
		}
	}
}

// A disk that fails may have written all the same; the session that was told so does
// not see it.
func TestMemoryFailedWriteMayLand(t *testing.T) {
	landed := 0
	for seed := range uint64(50) {
		m := New()
		m.Seed(seed)
		g, err := m.OpenGroup("g", persistence.GroupOptions{})
		check(t, err)
		m.SetFault(func(string, string) error { return errors.New("disk") })
		if g.Log.StoreLogs(someLogs(1, 1)) == nil {
			t.Fatal("the write did not fail")
		}
		if last, _ := g.Log.LastIndex(); last != 0 {
			t.Fatal("the failed write is there at once")
		}
		check(t, g.Close())
		m.SetFault(nil)
		g, err = m.OpenGroup("g", persistence.GroupOptions{})
		check(t, err)
		last, err := g.Log.LastIndex()
		check(t, err)
		landed += int(last)
	}
	if landed == 0 || landed == 50 {
		t.Errorf("%d of 50 failed writes were there after a restart", landed)
	}
}

func someLogs(from, to uint64) (logs []*raft.Log) {
	for i := from; i <= to; i++ {
		logs = append(logs, &raft.Log{Index: i, Term: 1, Data: fmt.Append(nil, i)})
	}
	return logs
}

// Entries that a killed process has not synced are there for the next one. They outlive a loss of
// power after that, unless nobody syncs them when the log is opened.
func TestMemoryPowerCutAfterCrash(t *testing.T) {
	for _, trusting := range []bool{false, true} {
		lost := 0
		for seed := range uint64(20) {
			m := New()
			m.Seed(seed)
			if trusting {
				m.TrustLeftovers()
			}
			g, err := m.OpenGroup("g", persistence.GroupOptions{})
			check(t, err)
			check(t, g.Log.StoreLogs(someLogs(1, 5)))
			check(t, g.Log.(persistence.DeferringLog).StoreUnsynced(someLogs(6, 9)))
			for _, crash := range []func(){m.Crash, m.PowerCut} {
				crash()
				m.Reopen()
				g, err = m.OpenGroup("g", persistence.GroupOptions{})
				check(t, err)
				last, err := g.Log.LastIndex()
				check(t, err)
				lost += 9 - int(last)
			}
		}
		if (lost > 0) != trusting {
			t.Errorf("leftovers taken for durable: %v; entries lost: %d", trusting, lost)
		}
	}
}

// A node leaves a group, and closes its storage while a slow disk writes. That is no fault of the
// disk, for which the node would have to end.
func TestClosedDuringAWrite(t *testing.T) {
	m := New()
	g, err := m.OpenGroup("g", persistence.GroupOptions{OnFailure: func(err error) {
		t.Errorf("the disk has failed: %v", err)
	}})
	check(t, err)
	writing, closed := make(chan struct{}), make(chan struct{})
	m.SetFault(func(string, string) error {
		close(writing)
		<-closed
		return nil
	})
	result := make(chan error)
	go func() { result <- g.Stable.SetUint64([]byte("LastVoteTerm"), 7) }()
	<-writing
	check(t, g.Close())
	close(closed)
	if err := <-result; !errors.Is(err, persistence.ErrClosed) {
		t.Errorf("the write returns %v", err)
	}
}

// A wrong bit is found as Dir finds it: by whoever reads it, and when the group is opened.
func TestMemoryDamage(t *testing.T) {
	found := map[string]int{}
	for seed := range uint64(40) {
		m := New()
		m.Seed(seed)
		g, err := m.OpenGroup("g", persistence.GroupOptions{})
		check(t, err)
		check(t, g.Log.StoreLogs(entries(1, 10, 1)))
		old := addSnapshot(t, g.Snapshots, 4, 1, "old state")
		newest := addSnapshot(t, g.Snapshots, 8, 1, "new state")
		logIsCut := seed%2 == 0
		if logIsCut {
			check(t, g.Log.DeleteRange(1, 7))
		}
		m.Damage()
		_, _, unreadable := readSnapshot(g.Snapshots, newest)
		check(t, g.Close())

		g, err = m.OpenGroup("g", persistence.GroupOptions{})
		if unreadable != nil && !logIsCut {
			check(t, err)
			if got := ids(t, g.Snapshots); len(got) != 1 || got[0] != old {
				t.Errorf("snapshots %q, want %q alone", got, old)
			}
			found["skipped"]++
			continue
		}
		if !errors.Is(err, persistence.ErrCorrupt) || !m.Repair() || m.Repair() {
			t.Fatalf("seed %d: opened with %v, or not repaired at once", seed, err)
		}
		found[fmt.Sprint("refused; in the snapshot: ", unreadable != nil)]++
		g, err = m.OpenGroup("g", persistence.GroupOptions{})
		check(t, err)
		if _, state, err := readSnapshot(g.Snapshots, newest); state != "new state" {
			t.Errorf("the snapshot that was repaired: %q, %v", state, err)
		}
	}
	if len(found) != 3 {
		t.Errorf("what happened, and how often: %v", found)
	}
}

// In memory, too, a power cut may take what was not synced yet, and nothing else.
func TestMemoryPowerCutBeforeSync(t *testing.T) {
	for _, synced := range []bool{false, true} {
		lost := false
		for seed := range uint64(20) {
			g := crashed(t, seed, persistence.GroupOptions{}, func(g *persistence.GroupStore) error {
				log := g.Log.(persistence.DeferringLog)
				check(t, log.StoreLogs(someLogs(1, 3)))
				check(t, log.StoreUnsynced(someLogs(4, 5)))
				if synced {
					check(t, log.Sync())
				}
				return nil
			}, func(g *persistence.GroupStore) error { return g.Stable.Set([]byte("vote"), []byte("new")) },
				(*Memory).PowerCut)
			last, err := g.Log.LastIndex()
			check(t, err)
			if last < 3 {
				t.Fatalf("synced entries are gone: the log ends at %d", last)
			}
			lost = lost || last < 5
		}
		if lost == synced {
			t.Errorf("synced %v: entries were lost: %v", synced, lost)
		}
	}
}

func TestFirstFailureIsTheLast(t *testing.T) {
	m := New()
	var told []error
	g, err := m.OpenGroup("g", persistence.GroupOptions{
		OnFailure: func(err error) { told = append(told, err) },
	})
	check(t, err)
	check(t, g.Log.StoreLogs(entries(1, 1, 1)))
	disk := errors.New("input/output error")
	m.SetFault(func(what, name string) error {
		if what == "log" && name == "g" {
			return disk
		}
		return nil
	})
	if err := g.Log.StoreLogs(entries(2, 2, 1)); !errors.Is(err, disk) ||
		errors.Is(err, persistence.ErrFailed) {
		t.Errorf("first: %v", err)
	}
	m.SetFault(nil)
	for _, err := range []error{g.Log.StoreLogs(entries(2, 2, 1)), g.Log.DeleteRange(1, 1),
		g.Stable.SetUint64([]byte("k"), 1)} {
		if !errors.Is(err, persistence.ErrFailed) || !errors.Is(err, disk) {
			t.Errorf("later: %v", err)
		}
	}
	if len(told) != 1 || !errors.Is(told[0], disk) {
		t.Errorf("told %v", told)
	}
	checkLog(t, g.Log, 1, 1)
}

// TestMemoryCrash cuts a member off its storage, which keeps what was stored.
func TestMemoryCrash(t *testing.T) {
	m := New()
	g, err := m.OpenGroup("g", persistence.GroupOptions{})
	check(t, err)
	check(t, g.Log.StoreLogs(entries(1, 3, 1)))
	sink := beginSnapshot(t, g.Snapshots, 2, 1)
	m.Crash()
	_, openErr := m.OpenGroup("g", persistence.GroupOptions{})
	_, listErr := g.Snapshots.List()
	for i, err := range []error{g.Log.StoreLogs(entries(4, 4, 1)),
		g.Stable.SetUint64([]byte("k"), 1), sink.Close(),
		m.SaveConfig(nil), m.WriteFile("f", nil), openErr, listErr} {
		if err == nil {
			t.Errorf("call %d worked", i)
		}
	}
	m.Reopen()
	if err := g.Log.StoreLogs(entries(4, 4, 1)); err == nil {
		t.Error("the old node writes again")
	}
	g, err = m.OpenGroup("g", persistence.GroupOptions{})
	check(t, err)
	checkLog(t, g.Log, 1, 3)
	if got := ids(t, g.Snapshots); len(got) != 0 {
		t.Errorf("snapshots %q", got)
	}
}

// TestMemoryKeepsCopies changes what was handed over after it was stored.
func TestMemoryKeepsCopies(t *testing.T) {
	m := New()
	g, err := m.OpenGroup("g", persistence.GroupOptions{})
	check(t, err)
	b := []byte("before")
	check(t, g.Log.StoreLog(&raft.Log{Index: 1, Data: b, Extensions: b}))
	check(t, g.Stable.Set([]byte("k"), b))
	check(t, m.SaveConfig(b))
	copy(b, "after!")
	var e raft.Log
	check(t, g.Log.GetLog(1, &e))
	v, err := g.Stable.Get([]byte("k"))
	check(t, err)
	config, err := m.LoadConfig()
	check(t, err)
	got := fmt.Sprintf("%s %s %s %s", e.Data, e.Extensions, v, config)
	if got != "before before before before" {
		t.Error(got)
	}
}
