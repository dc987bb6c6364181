package persistence

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/redoubtdb/redoubt/persistence/boltlog"
	"github.com/redoubtdb/redoubt/persistence/internal/disk"
	"github.com/redoubtdb/redoubt/persistence/internal/raftstore"
)

// FreeSpace is asked for every entry that is made: it must not wait for a group that is being
// opened, whose log may be long.
func TestFullDoesNotWait(t *testing.T) {
	d := openTestDir(t, t.TempDir())
	d.mu.Lock()
	defer d.mu.Unlock()
	asked := make(chan bool, 1)
	go func() { asked <- d.FreeSpace() < 0 }()
	select {
	case <-asked:
	case <-time.After(10 * time.Second):
		t.Error("it waits")
	}
}

// fullGroup opens a group on a small disk and appends large entries until one waits for
// space. It returns the index of that one, and what became of it.
func fullGroup(
	t *testing.T, engine string,
) (d *Dir, g *GroupStore, last uint64, outcome chan error) {
	t.Helper()
	work := smallDisk(t, 12)
	d = openTestDir(t, work)
	g, err := d.OpenGroup("g", GroupOptions{Engine: engine,
		OnFailure: func(err error) { t.Errorf("failed: %v", err) }})
	check(t, err)
	check(t, g.Log.StoreLogs(entries(1, 3, 1)))
	ballast, err := os.Create(filepath.Join(work, "ballast"))
	check(t, err)
	defer ballast.Close()
	for err == nil { // to the last page
		_, err = ballast.Write(make([]byte, 64<<10))
	}
	outcome = make(chan error, 1)
	for last = uint64(4); ; last++ {
		go func() { outcome <- g.Log.StoreLogs([]*raft.Log{largeEntry(last)}) }()
		if waits(t, d, outcome) {
			return d, g, last, outcome
		}
	}
}

// waits returns true when a write waits for space, and false when it is over.
func waits(t *testing.T, d *Dir, outcome chan error) bool {
	t.Helper()
	for end := time.Now().Add(30 * time.Second); time.Now().Before(end); {
		select {
		case err := <-outcome:
			check(t, err)
			return false
		case <-time.After(time.Millisecond):
			if d.open["g"].spaceWait.Waiting.Load() > 0 {
				return true
			}
		}
	}
	t.Fatal("a write neither ends nor waits for space")
	return false
}

func largeEntry(index uint64) *raft.Log {
	return &raft.Log{Index: index, Term: 1, Data: []byte(strings.Repeat("x", 100<<10))}
}

// A write that finds no space waits for it, and is stored then, once.
func TestFullDiskIsWaitedFor(t *testing.T) {
	for _, engine := range []string{EngineWAL, EngineBolt} {
		t.Run(engine, func(t *testing.T) {
			d, g, last, outcome := fullGroup(t, engine)
			if d.FreeSpace() >= 0 {
				t.Error("a disk without space does not count as full")
			}
			check(t, os.Remove(filepath.Join(filepath.Dir(d.Path()), "ballast")))
			check(t, <-outcome)
			eventuallyRoom(t, d)
			check(t, g.Log.StoreLogs([]*raft.Log{largeEntry(last + 1)}))
			check(t, g.Stable.SetUint64([]byte("CurrentTerm"), 9))
			check(t, g.Close())
			g, err := d.OpenGroup("g", GroupOptions{})
			check(t, err)
			defer g.Close()
			if first, got, err := raftstore.LogRange(g.Log); err != nil || first != 1 || got != last+1 {
				t.Fatalf("the log is from %d to %d, not to %d (%v)", first, got, last+1, err)
			}
			for i := uint64(4); i <= last+1; i++ {
				var e raft.Log
				if err := g.Log.GetLog(i, &e); err != nil || len(e.Data) != 100<<10 {
					t.Fatalf("entry %d of %d: %d bytes, %v", i, last+1, len(e.Data), err)
				}
			}
		})
	}
}

// The space of entries that were deleted from a bolt log returns to a disk that is short of it.
func TestBoltGivesSpaceBack(t *testing.T) {
	for name, crash := range map[string]bool{"at once": false, "when opened": true} {
		t.Run(name, func(t *testing.T) {
			d := openTestDir(t, smallDisk(t, 12))
			g, err := d.OpenGroup("g", GroupOptions{Engine: EngineBolt})
			check(t, err)
			const first, last = 50, 90 // there is no free space for a copy of these
			for i := uint64(1); i <= last; i++ {
				check(t, g.Log.StoreLog(largeEntry(i)))
			}
			eventually(t, "the disk is full", func() bool { return d.FreeSpace() < 0 })
			addSnapshot(t, g.Snapshots, first, 1, "keys")
			reopen := func() { // which verifies every entry
				check(t, g.Close())
				g, err = d.OpenGroup("g", GroupOptions{})
				check(t, err)
			}
			if crash { // right after bolt's commit
				bolt := g.Log.(*raftstore.GuardedLog).LogStore.(raftstore.CheckedLog).Engine.(*boltlog.Log)
				check(t, bolt.BoltStore.DeleteRange(1, first-1))
				reopen()
			} else {
				check(t, g.Log.DeleteRange(1, first-1))
			}
			eventuallyRoom(t, d)
			check(t, g.Log.StoreLog(largeEntry(last+1)))
			reopen()
			if from, to, err := raftstore.LogRange(g.Log); err != nil || from != first || to != last+1 {
				t.Errorf("the log is from %d to %d (%v)", from, to, err)
			}
			check(t, g.Close())
		})
	}
}

// Giving space back does not harm the entries that are written and read meanwhile.
func TestBoltGivesSpaceBackWhileInUse(t *testing.T) {
	g, err := openTestDir(t, smallDisk(t, 12)).OpenGroup("g", GroupOptions{Engine: EngineBolt})
	check(t, err)
	defer g.Close()
	const kept = 20
	for i := uint64(1); i < 300; i++ {
		var wg sync.WaitGroup
		var errs [3]error
		if i > kept {
			wg.Go(func() { errs[0] = g.Log.DeleteRange(i-kept, i-kept) })
			wg.Go(func() { errs[1] = g.Log.GetLog(i-1, new(raft.Log)) })
		}
		errs[2] = g.Log.StoreLog(largeEntry(i))
		wg.Wait()
		check(t, errors.Join(errs[:]...))
	}
}

// Close ends the waiting of a write, which is an error then, and loses nothing else.
func TestCloseOnAFullDisk(t *testing.T) {
	for _, engine := range []string{EngineWAL, EngineBolt} {
		t.Run(engine, func(t *testing.T) {
			work := smallDisk(t, 12)
			d := openTestDir(t, work)
			g, err := d.OpenGroup("g", GroupOptions{Engine: engine})
			check(t, err)
			check(t, g.Log.StoreLogs(entries(1, 3, 1)))
			big := &raft.Log{Index: 4, Term: 1, Data: make([]byte, 20<<20)} // larger than the disk
			outcome := make(chan error, 1)
			go func() { outcome <- g.Log.StoreLogs([]*raft.Log{big}) }()
			if !waits(t, d, outcome) {
				t.Fatal("an entry larger than the disk was stored")
			}
			_ = g.Close() // it cannot note a clean stop without space
			if err := <-outcome; !errors.Is(err, ErrClosed) || !errors.Is(err, syscall.ENOSPC) {
				t.Errorf("the write ended with %v", err)
			}
			check(t, d.Close())
			g, err = openTestDir(t, work).OpenGroup("g", GroupOptions{})
			check(t, err)
			defer g.Close()
			checkLog(t, g.Log, 1, 3)
		})
	}
}

// fillSegment stores a first entry that fills its segment.
func fillSegment(t *testing.T, g *GroupStore) {
	t.Helper()
	check(t, g.Log.StoreLog(&raft.Log{Index: 1, Term: 1, Data: make([]byte, disk.MinSegmentBytes)}))
}

// A write waits for the space of the next segment. Closing the group then makes that write fail,
// which is no failure of the disk.
func TestCloseWhileASegmentWaitsForSpace(t *testing.T) {
	work := smallDisk(t, 12)
	d := openTestDir(t, work)
	g, err := d.OpenGroup("g", GroupOptions{Engine: EngineWAL,
		OnFailure: func(err error) { t.Errorf("failed: %v", err) }})
	check(t, err)
	space, err := disk.SpaceOf(work)
	check(t, err)
	ballast := filepath.Join(work, "ballast")
	check(t, os.WriteFile(ballast, make([]byte, space.Free-disk.MinSegmentBytes/2), 0o600))
	fillSegment(t, g)
	outcome := make(chan error, 1)
	go func() { outcome <- g.Log.StoreLogs(entries(2, 2, 1)) }()
	if !waits(t, d, outcome) {
		t.Fatal("an entry was stored behind a full segment")
	}
	check(t, g.Close())
	if <-outcome == nil {
		t.Error("the write has ended without an error")
	}
	check(t, os.Remove(ballast))
	g, err = d.OpenGroup("g", GroupOptions{})
	check(t, err)
	defer g.Close()
	check(t, g.Log.StoreLogs(entries(2, 2, 1)))
}

// A snapshot that finds no space is an error, and leaves the space that it took.
func TestSnapshotOnAFullDisk(t *testing.T) {
	work := smallDisk(t, 12)
	g, err := openTestDir(t, work).OpenGroup("g",
		GroupOptions{OnFailure: func(err error) { t.Errorf("failed: %v", err) }})
	check(t, err)
	defer g.Close()
	check(t, g.Log.StoreLogs(entries(1, 3, 1)))
	sink := beginSnapshot(t, g.Snapshots, 3, 1)
	for err == nil {
		_, err = sink.Write(make([]byte, 1<<20))
	}
	if !errors.Is(err, syscall.ENOSPC) {
		t.Fatalf("the snapshot ended with %v", err)
	}
	check(t, sink.Cancel())
	check(t, g.Log.StoreLogs(entries(4, 6, 1)))
	addSnapshot(t, g.Snapshots, 5, 1, "a smaller one")
}

// Other files take all the space beside the reserve while a snapshot is written. It fits all the
// same, and keeps no more than it needs.
func TestSnapshotKeepsItsRoom(t *testing.T) {
	const size = 6 << 20
	for _, estimate := range []int64{size - 1<<20, size, 100 * size} {
		work := smallDisk(t, 16)
		g, err := openTestDir(t, work).OpenGroup("g", GroupOptions{})
		check(t, err)
		defer g.Close()
		sink := beginSnapshot(t, g.Snapshots, 1, 1)
		sink.(SizedSink).Expect(estimate)
		s, err := disk.SpaceOf(work)
		check(t, err)
		if s.Free < MinReserveBytes {
			t.Fatalf("an estimate of %d bytes leaves the log %d", estimate, s.Free)
		}
		ballast := make([]byte, s.Free-MinReserveBytes)
		check(t, os.WriteFile(filepath.Join(work, "ballast"), ballast, 0o600))
		_, err = sink.Write(make([]byte, size))
		check(t, errors.Join(err, sink.Close()))
		if got := ids(t, g.Snapshots); len(got) != 1 { // List checks the file's size
			t.Fatalf("with an estimate of %d bytes the snapshots are %q", estimate, got)
		}
	}
}

// On a disk without a free page, the older snapshot makes space for a new one at once.
func TestOlderSnapshotMakesRoom(t *testing.T) {
	work := smallDisk(t, 12)
	g, err := openTestDir(t, work).OpenGroup("g", GroupOptions{})
	check(t, err)
	defer g.Close()
	data := strings.Repeat("x", 1<<20)
	addSnapshot(t, g.Snapshots, 1, 1, data)
	newest := addSnapshot(t, g.Snapshots, 2, 1, data)
	err = os.WriteFile(filepath.Join(work, "ballast"), make([]byte, 12<<20), 0o600)
	if !IsDiskFull(err) {
		t.Fatalf("the disk is not full: %v", err)
	}
	for range 2 {
		check(t, g.KeepNewestSnapshot())
		if got := ids(t, g.Snapshots); len(got) != 1 || got[0] != newest {
			t.Fatalf("snapshots %q, want %q", got, newest)
		}
	}
	addSnapshot(t, g.Snapshots, 3, 1, data[:len(data)/2])
}

// Raft stores its term again at each start. That must not wait for space, since nothing can close a
// member that is being opened. A new term does wait.
func TestSameTermNeedsNoSpace(t *testing.T) {
	work, key := smallDisk(t, 12), []byte("CurrentTerm")
	d := openTestDir(t, work)
	g, err := d.OpenGroup("g", GroupOptions{})
	check(t, err)
	defer g.Close()
	check(t, g.Stable.SetUint64(key, 7))
	ballast := filepath.Join(work, "ballast")
	if err := os.WriteFile(ballast, make([]byte, 12<<20), 0o600); !IsDiskFull(err) {
		t.Fatalf("filling the disk: %v", err)
	}
	outcome := make(chan error, 1)
	go func() { outcome <- g.Stable.SetUint64(key, 7) }()
	if waits(t, d, outcome) {
		t.Fatal("the term that is stored already waits for space")
	}
	go func() { outcome <- g.Stable.SetUint64(key, 8) }()
	if !waits(t, d, outcome) {
		t.Fatal("a new term counts as stored")
	}
	check(t, os.Remove(ballast))
	check(t, <-outcome)
}

// The marks are written in place, which needs space on some file systems all the same.
func TestMarksOnAFullDisk(t *testing.T) {
	full, err := os.OpenFile("/dev/full", os.O_WRONLY, 0)
	if err != nil {
		t.Skip(err)
	}
	defer full.Close()
	r := disk.NewSpaceWait("marks", nil, slog.New(slog.DiscardHandler))
	r.Armed.Store(true)
	f := &marksFile{File: full, spaceWait: r}
	outcome := make(chan error, 1)
	go func() { outcome <- f.put(0, []uint64{1}) }()
	for r.Waiting.Load() == 0 {
		select {
		case err := <-outcome:
			t.Fatalf("no space, and nobody waits for it: %v", err)
		case <-time.After(time.Millisecond):
		}
	}
	check(t, r.Close())
	if err := unlessClosed(<-outcome); err != nil {
		t.Error(err)
	}
}

// Without space a group that has to begin a segment is not opened, and the error is no
// advice to remove anything.
func TestOpenOnAFullDisk(t *testing.T) {
	work := smallDisk(t, 12)
	d := openTestDir(t, work)
	check(t, os.WriteFile(filepath.Join(work, "small"), make([]byte, 1<<20), 0o600))
	ballast, err := os.Create(filepath.Join(work, "ballast"))
	check(t, err)
	for err == nil {
		_, err = ballast.Write(make([]byte, 64<<10))
	}
	check(t, ballast.Close())
	check(t, os.Truncate(filepath.Join(work, "small"), 1<<19)) // space for all but a segment
	_, err = d.OpenGroup("g", GroupOptions{})
	if !errors.Is(err, syscall.ENOSPC) || errors.Is(err, ErrCorrupt) {
		t.Fatalf("opened, or refused with %v", err)
	}
	check(t, os.Remove(filepath.Join(work, "ballast")))
	g, err := d.OpenGroup("g", GroupOptions{})
	check(t, err)
	check(t, g.Log.StoreLogs(entries(1, 3, 1)))
	check(t, g.Close())
}

// The process ends after it has stored a leader's snapshot. The next one has to empty the log, and
// finds no free space for a new segment. That is no failure of the disk, for which the node would
// end.
func TestLogIsEmptiedOnAFullDisk(t *testing.T) {
	work := smallDisk(t, 4)
	d := openTestDir(t, work)
	o := GroupOptions{NoSync: true, OnFailure: func(err error) { t.Errorf("failed: %v", err) }}
	g, err := d.OpenGroup("g", o)
	check(t, err)
	check(t, g.Log.StoreLogs(entries(1, 3, 1)))
	addSnapshot(t, g.Snapshots, 9, 1, "keys")
	check(t, g.Close())
	space, err := disk.SpaceOf(work)
	check(t, err)
	ballast := filepath.Join(work, "ballast")
	check(t, os.WriteFile(ballast, make([]byte, space.Free-disk.MinSegmentBytes/2), 0o600))
	if _, err := d.OpenGroup("g", o); !IsDiskFull(err) {
		t.Fatalf("opened, or refused with %v", err)
	}
	check(t, os.Remove(ballast))
	g, err = d.OpenGroup("g", o)
	check(t, err)
	check(t, g.Log.StoreLogs(entries(10, 11, 1)))
	checkLog(t, g.Log, 10, 11)
}

// The process ends while a snapshot is being written, which has left no free space for a log's next
// segment. The next process frees that space, whichever group it opens first.
func TestUnfinishedSnapshotFillsADisk(t *testing.T) {
	for _, waiting := range []string{"g", "other"} {
		t.Run(waiting, func(t *testing.T) {
			work := smallDisk(t, 6)
			d, groups := openTestDir(t, work), map[string]*GroupStore{}
			for _, name := range []string{"g", "other"} {
				g, err := d.OpenGroup(name, GroupOptions{})
				check(t, err)
				groups[name] = g
			}
			space, err := disk.SpaceOf(work)
			check(t, err)
			sink := beginSnapshot(t, groups["g"].Snapshots, 1, 1)
			_, err = sink.Write(make([]byte, space.Free-disk.MinSegmentBytes/2))
			check(t, err)
			fillSegment(t, groups[waiting])
			outcome := make(chan error, 1)
			go func() { outcome <- groups[waiting].Log.StoreLogs(entries(2, 2, 1)) }()
			if !waits(t, d, outcome) {
				t.Fatal("an entry was stored behind a full segment")
			}
			check(t, sink.(*snapshotSink).dump.Close()) // as the end of the process does
			_ = d.Close()                               // it may find no space to note a clean stop

			g, err := openTestDir(t, work).OpenGroup(waiting, GroupOptions{})
			check(t, err)
			check(t, g.Log.StoreLogs(entries(2, 2, 1)))
		})
	}
}

// eventuallyRoom waits until the directory has noticed that there is space.
func eventuallyRoom(t *testing.T, d *Dir) {
	t.Helper()
	for end := time.Now().Add(10 * time.Second); d.FreeSpace() < 0; time.Sleep(disk.SpaceAge) {
		if time.Now().After(end) {
			t.Fatal("a disk with space counts as full")
		}
	}
}

// A node lists its stores in a file, which it has to replace before it can remove one.
func TestFileIsReplacedWithoutAFreeByte(t *testing.T) {
	work := smallDisk(t, 12)
	d := openTestDir(t, work)
	check(t, d.WriteFile("stores", []byte("a b c")))
	for _, want := range []string{"a b", "a"} {
		ballast := filepath.Join(work, "ballast "+want)
		if err := os.WriteFile(ballast, make([]byte, 12<<20), 0o600); !IsDiskFull(err) {
			t.Fatalf("filling the disk: %v", err)
		}
		check(t, d.WriteFile("stores", []byte(want)))
		if got, err := d.ReadFile("stores"); string(got) != want {
			t.Fatalf("the file has %q, %v", got, err)
		}
	}
}

// A snapshot is stored while an append waits for space. The cut that follows frees that space, so
// it must not wait for the append.
func TestLogIsCutWhileAnAppendWaits(t *testing.T) {
	for name, store := range map[string]func(raft.LogStore, []*raft.Log) error{
		"synced": raft.LogStore.StoreLogs, "unsynced": raftstore.StoreUnsynced,
	} {
		for _, size := range []int{10, 1 << 10, 20 << 10} { // up to two segments in an append
			t.Run(fmt.Sprint(name, size), func(t *testing.T) {
				d := openTestDir(t, smallDisk(t, 12))
				g, err := d.OpenGroup("g", GroupOptions{Engine: EngineWAL})
				check(t, err)
				outcome, last := make(chan error, 2), uint64(0)
				for ; ; last += 100 {
					batch := entries(last+1, last+100, 1)
					for _, e := range batch {
						e.Data = make([]byte, size)
					}
					go func() { outcome <- errors.Join(store(g.Log, batch), g.Log.(DeferringLog).Sync()) }()
					if waits(t, d, outcome) {
						break
					}
				}
				go func() { outcome <- g.Log.DeleteRange(1, last-1) }()
				eventually(t, "the cut and the append end", func() bool { return len(outcome) == 2 })
				check(t, errors.Join(<-outcome, <-outcome))
				if from, to, err := raftstore.LogRange(g.Log); from != last || to != last+100 {
					t.Errorf("the log is from %d to %d after a cut at %d (%v)", from, to, last, err)
				}
			})
		}
	}
}

// Without a free inode no vote can be stored, however many bytes are free.
func TestDiskWithoutInodesIsFull(t *testing.T) {
	work := t.TempDir()
	mount(t, work, "-t", "tmpfs", "-o", "size=64m,nr_inodes=50", "tmpfs")
	d := openTestDir(t, work)
	eventuallyRoom(t, d)
	var err error
	for i := 0; err == nil; i++ {
		err = os.WriteFile(filepath.Join(work, fmt.Sprint(i)), nil, 0o600)
	}
	eventually(t, "the disk counts as full", func() bool { return d.FreeSpace() < 0 })
	check(t, os.Remove(filepath.Join(work, "0")))
	eventuallyRoom(t, d)
}

// An append that is longer than the reserve waits while more than the reserve is free. The disk has
// to count as full: only then does a node report it, and remove older snapshots.
func TestDiskIsFullWhileALongAppendWaits(t *testing.T) {
	d := openTestDir(t, smallDisk(t, 12))
	g, err := d.OpenGroup("g", GroupOptions{Engine: EngineWAL})
	check(t, err)
	outcome := make(chan error, 1)
	go func() { outcome <- g.Log.StoreLog(&raft.Log{Index: 1, Data: make([]byte, 12<<20)}) }()
	if !waits(t, d, outcome) {
		t.Fatal("the append does not wait")
	}
	if room := d.FreeSpace(); room >= 0 {
		t.Errorf("the disk has room for %d bytes", room)
	}
	check(t, g.Close())
	eventuallyRoom(t, d)
}
