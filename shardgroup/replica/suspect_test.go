package replica

import (
	"reflect"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/persistence/memstore"
)

// life is the story of one member's processes, told to suspects.
type life struct {
	t    *testing.T
	disk *memstore.Memory
	now  *suspects

	retries bool // Options.RetryHeld
}

func newLife(t *testing.T) *life { return &life{t: t, disk: memstore.New()} }

// start begins a process; what the last one left is there.
func (l *life) start(skipped ...Entry) {
	l.t.Helper()
	l.disk.Crash()
	l.open(0, skipped...)
}

// open begins a process whose log ends at last.
func (l *life) open(last uint64, skipped ...Entry) {
	l.t.Helper()
	l.disk.Reopen()
	store, err := l.disk.OpenGroup("g", persistence.GroupOptions{})
	if err != nil {
		l.t.Fatal(err)
	}
	if l.now, err = newSuspects(store.Marks, last, skipped, func(err error) {
		l.t.Error(err)
	}); err != nil {
		l.t.Fatal(err)
	}
	if l.retries {
		l.now.retry()
	}
}

// apply lets entries from..to run, all of term 1.
func (l *life) apply(from, to uint64) {
	l.t.Helper()
	for i := from; i <= to; i++ {
		l.expect(i, applyEntry)
		l.now.noteApplied(i)
	}
}

func (l *life) expect(index uint64, want decision) {
	l.t.Helper()
	if got := l.now.decide(Entry{index, 1}); got != want {
		l.t.Fatalf("entry %d: decision %d, want %d", index, got, want)
	}
}

// die ends n processes at an entry, each after those before it.
func (l *life) die(at uint64, n int) {
	for range n {
		l.start()
		l.apply(1, at-1)
		l.expect(at, applyEntry)
	}
}

func TestThirdDeathHolds(t *testing.T) {
	l := newLife(t)
	l.die(5, deadlyStarts)
	for range 3 { // opening the member again does not end it
		l.start()
		l.apply(1, 4)
		l.expect(5, holdEntry)
		l.expect(6, holdEntry)
		if h, ok := l.now.held(); !ok || h != (Entry{5, 1}) {
			t.Fatalf("held %+v, %v", h, ok)
		}
	}
	l.start(Entry{5, 1})
	l.apply(1, 4)
	l.expect(5, skipEntry)
	l.apply(6, 9)
	l.start() // with an older map
	l.apply(1, 4)
	l.expect(5, skipEntry)
}

func TestDeathsElsewhereDoNotCount(t *testing.T) {
	l := newLife(t)
	l.die(5, deadlyStarts-1)
	l.die(3, 1)
	l.die(5, deadlyStarts-1)
	l.start()
	l.apply(1, 7) // it was not the entry's fault
	l.die(8, deadlyStarts-1)
	l.start()
	l.apply(1, 7)
	l.start() // killed between two entries
	l.apply(1, 7)
	l.die(8, 1)
	l.start()
	l.apply(1, 8)
}

// TestOnceAppliedIsRemembered: what a member has applied it may have acknowledged.
func TestOnceAppliedIsRemembered(t *testing.T) {
	l := newLife(t)
	l.start()
	l.apply(1, 9)
	l.die(5, deadlyStarts)
	l.start()
	l.apply(1, 4)
	l.expect(5, holdEntry)
	if e, applied := HeldAt(l.now.marks); e != (Entry{5, 1}) || applied != 9 {
		t.Errorf("held at %+v, applied up to %d", e, applied)
	}
}

// Each start of a node that was held makes one attempt. One death renews the hold, and a success
// ends it for good.
func TestRestartRetriesOnce(t *testing.T) {
	l := newLife(t)
	l.retries = true
	l.die(5, deadlyStarts)
	for range 2 {
		l.start()
		l.apply(1, 4)
		l.expect(5, holdEntry)
		l.die(5, 1)
	}
	l.start()
	l.apply(1, 4)
	l.expect(5, holdEntry)
	for range 2 {
		l.start()
		l.apply(1, 9)
		if e, _ := HeldAt(l.now.marks); e.Index != 0 {
			t.Errorf("held at %+v", e)
		}
	}
}

func TestSnapshotEndsHold(t *testing.T) {
	l := newLife(t)
	l.die(5, deadlyStarts)
	l.start()
	l.apply(1, 4)
	l.expect(5, holdEntry)
	l.now.restored(7)
	l.apply(8, 9)
	if _, ok := l.now.held(); ok {
		t.Error("still held")
	}
	l.start()
	l.apply(8, 9)
}

// TestHoldOutlivesAKillBeforeIt: a held member that is killed while it applies what comes before
// the entry is held all the same.
func TestHoldOutlivesAKillBeforeIt(t *testing.T) {
	l := newLife(t)
	l.die(5, deadlyStarts)
	l.start()
	l.apply(1, 2)
	l.expect(3, applyEntry)
	l.start()
	l.apply(1, 4)
	l.expect(5, holdEntry)
}

// TestPowerFailsBetweenDeaths: the power takes back marks, but not what has been found out about an
// entry at which a process has died.
func TestPowerFailsBetweenDeaths(t *testing.T) {
	for seed := range uint64(16) {
		l := newLife(t)
		l.disk.Seed(seed)
		power := func() {
			l.disk.PowerCut()
			l.open(9)
		}
		l.die(5, 1)
		l.start() // which finds the death
		for range deadlyStarts - 1 {
			power()
			l.apply(1, 4)
			l.expect(5, applyEntry)
			l.start()
		}
		l.apply(1, 4)
		l.expect(5, holdEntry)
		if _, applied := HeldAt(l.now.marks); applied >= 5 {
			t.Errorf("seed %d: the entry counts as applied", seed)
		}
	}
}

// TestPowerFailsAfterSuccess: an entry that has killed a process once, and was applied by the next,
// was perhaps acknowledged, whatever the power takes back.
func TestPowerFailsAfterSuccess(t *testing.T) {
	for seed := range uint64(16) {
		l := newLife(t)
		l.disk.Seed(seed)
		l.die(5, 1)
		l.start()
		l.apply(1, 8)
		l.disk.PowerCut()
		l.open(8)
		l.apply(1, 4)
		l.expect(5, applyEntry)
		l.die(5, deadlyStarts-1)
		l.start()
		l.apply(1, 4)
		l.expect(5, holdEntry)
		if _, applied := HeldAt(l.now.marks); applied < 5 {
			t.Errorf("seed %d: the entry counts as never applied", seed)
		}
	}
}

// The power takes back the marks of entries that were applied, and the next process is killed when
// it has just opened its store. The entries count as applied all the same.
func TestKillAfterPowerFailure(t *testing.T) {
	for seed := range uint64(16) {
		l := newLife(t)
		l.disk.Seed(seed)
		l.start()
		l.apply(1, 8)
		l.disk.PowerCut()
		l.disk.Reopen()
		openStore(t, l.disk, "g")
		l.disk.Crash()
		l.open(8)
		l.die(5, deadlyStarts)
		l.start()
		l.apply(1, 4)
		l.expect(5, holdEntry)
		if _, applied := HeldAt(l.now.marks); applied < 5 {
			t.Errorf("seed %d: the entry counts as never applied", seed)
		}
	}
}

// TestOrdinaryLifeMarksOnce: the entry that is about to be applied is only marked where a process
// has died, or where the last one has been.
func TestOrdinaryLifeMarksOnce(t *testing.T) {
	l := newLife(t)
	marksFirst := func(index uint64) bool {
		before := l.now.marks.Load(markApplying)
		l.expect(index, applyEntry)
		defer l.now.noteApplied(index)
		return l.now.marks.Load(markApplying) != before
	}
	expect := func(index uint64, want bool) {
		t.Helper()
		if marksFirst(index) != want {
			t.Errorf("entry %d: marked before it is applied: %v, want %v", index, !want, want)
		}
	}
	l.start()
	l.apply(1, 3)
	expect(4, false)
	l.now.close()
	l.disk.Crash()
	l.open(9)
	l.apply(1, 8)
	expect(9, true)
	expect(10, false)
	l.expect(11, applyEntry)
	l.disk.Crash()
	l.open(11)
	l.apply(1, 10)
	expect(11, true)
	l.apply(12, 11+carefulEntries-1)
	expect(11+carefulEntries, true)
	expect(11+carefulEntries+1, false)
}

// TestEndBetweenEntries: a process that ends while nothing is being applied has died at no entry,
// whether it was killed or told to stop.
func TestEndBetweenEntries(t *testing.T) {
	for name, end := range map[string]func(l *life) (last uint64){
		"killed with nothing to apply": func(*life) uint64 { return 4 },
		"stopped with an entry that is not committed": func(l *life) uint64 {
			l.now.close()
			return 5
		},
	} {
		l := newLife(t)
		l.start()
		l.apply(1, 4)
		last := end(l)
		l.disk.Crash()
		l.open(last)
		if l.now.died != 0 {
			t.Errorf("%s: counts as a death", name)
		}
	}
}

// TestHaltIsADeath: a member that cannot apply an entry ends in order, and has died there all the
// same.
func TestHaltIsADeath(t *testing.T) {
	l := newLife(t)
	for range deadlyStarts {
		l.start()
		l.apply(1, 4)
		l.expect(5, applyEntry)
		l.now.halted(Entry{5, 1})
		l.now.close()
	}
	l.start()
	l.apply(1, 4)
	l.expect(5, holdEntry)
}

// A member whose map lacks a skipped entry gets a no-op in its place.
func TestSkippedEntryIsNotSent(t *testing.T) {
	l := newLife(t)
	l.start(Entry{5, 1})
	req := &raft.AppendEntriesRequest{Entries: []*raft.Log{
		{Index: 4, Term: 1, Data: []byte("kept")}, {Index: 5, Term: 1, Data: []byte("skipped")},
	}}
	l.now.hideSkipped(req)
	want := []*raft.Log{
		{Index: 4, Term: 1, Data: []byte("kept")}, {Index: 5, Term: 1, Type: raft.LogNoop},
	}
	if !reflect.DeepEqual(req.Entries, want) {
		t.Errorf("sent %+v and %+v", req.Entries[0], req.Entries[1])
	}
}

// flip damages one bit of a mark.
func (l *life) flip(mark, bit int) {
	l.t.Helper()
	l.now.marks.Store(mark, l.now.marks.Load(mark)^1<<bit)
	if err := l.now.marks.Sync(); err != nil {
		l.t.Fatal(err)
	}
}

// Whichever bit flips in the count of skipped entries, the member starts, and skips the same ones.
func TestDamagedCountOfSkippedEntries(t *testing.T) {
	for bit := range 64 {
		l := newLife(t)
		l.start(Entry{5, 1})
		l.flip(markSkipped, bit)
		l.start() // with an older map
		l.apply(1, 4)
		l.expect(5, skipEntry)
		l.apply(6, 9)
	}
}
