package persistence

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"

	"github.com/hashicorp/raft"
	"github.com/redoubtdb/redoubt/persistence/internal/raftstore"
	"github.com/redoubtdb/redoubt/persistence/wal"
)

// TestOpenEmptiesLogBehindSnapshot dies between the two steps of installing a
// snapshot: it is there, the log it replaces is too.
func TestOpenEmptiesLogBehindSnapshot(t *testing.T) {
	tests := []struct {
		name           string
		index, term    uint64 // of the snapshot; the log holds 1 to 10 of term 1
		first, last    uint64 // of the log when opened again
		next, nextTerm uint64
	}{
		{"beyond the log", 50, 2, 0, 0, 51, 2},
		{"in the log, another entry", 5, 2, 0, 0, 6, 2},
		{"in the log, same entry", 5, 1, 1, 10, 11, 1},
		{"at its end", 10, 1, 1, 10, 11, 1},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			forEachGroup(t, GroupOptions{}, func(t *testing.T, reopen func() *GroupStore) {
				g := reopen()
				check(t, g.Log.StoreLogs(entries(1, 10, 1)))
				addSnapshot(t, g.Snapshots, tt.index, tt.term, "installed")
				g = reopen()
				checkLog(t, g.Log, tt.first, tt.last)
				check(t, g.Log.StoreLogs(entries(tt.next, tt.next, tt.nextTerm)))
			})
		})
	}
}

func TestContinuity(t *testing.T) {
	tests := []struct {
		name                           string
		first, last, snapshot, damaged uint64
		ok                             bool
	}{
		{"nothing", 0, 0, 0, 0, true},
		{"log alone", 1, 9, 0, 0, true},
		{"log without its beginning", 2, 9, 0, 0, false},
		{"snapshot alone", 0, 0, 9, 0, true},
		{"log follows", 10, 12, 9, 0, true},
		{"log overlaps", 5, 12, 9, 0, true},
		{"log misses one", 11, 12, 9, 0, false},
		{"log makes up for damage", 5, 12, 4, 12, true},
		{"log makes up for damage of the first", 1, 12, 0, 12, true},
		{"log ends before the damage", 5, 11, 4, 12, false},
		{"log begins behind the good one", 6, 12, 4, 12, false},
		{"all there is is damaged", 0, 0, 0, 12, false},
		{"log was emptied for the damaged", 0, 0, 4, 12, false},
		{"damage is older", 10, 12, 9, 5, true},
	}
	for _, tt := range tests {
		err := raftstore.CheckContinuity(tt.first, tt.last, tt.snapshot, tt.damaged)
		if (err == nil) != tt.ok {
			t.Errorf("%s: %v", tt.name, err)
		}
	}
}

// unreadable makes a file one that the operating system refuses to open, as it does where too
// many are open or a disk fails, and returns what makes it readable again.
func unreadable(t *testing.T, path string) (heal func()) {
	t.Helper()
	check(t, os.Rename(path, path+".aside"))
	check(t, os.Symlink(path, path)) // ELOOP, for root too
	return func() {
		t.Helper()
		check(t, os.Rename(path+".aside", path))
	}
}

// That a snapshot cannot be read for a moment proves no damage: it is neither left out, nor
// removed, nor does an older one pass for the newest.
func TestErrorOfTheSystemIsNoDamage(t *testing.T) {
	for _, file := range []string{metaFileName, dumpFileName} {
		t.Run(file, func(t *testing.T) {
			work := t.TempDir()
			d := openTestDir(t, work)
			g, err := d.OpenGroup("g", GroupOptions{})
			check(t, err)
			check(t, g.Log.StoreLogs(entries(1, 10, 1)))
			old := addSnapshot(t, g.Snapshots, 4, 1, "old state")
			newest := addSnapshot(t, g.Snapshots, 8, 1, "new state")
			heal := unreadable(t, filepath.Join(groupDir(work), snapshotsName, newest, file))
			if _, err := g.Snapshots.List(); !errors.Is(err, syscall.ELOOP) {
				t.Errorf("List: %v", err)
			}
			check(t, g.Snapshots.(*snapshotDir).removeOld())
			check(t, d.Close())

			d = openTestDir(t, work)
			_, err = d.OpenGroup("g", GroupOptions{})
			if !errors.Is(err, syscall.ELOOP) || errors.Is(err, ErrCorrupt) {
				t.Errorf("opened, or refused with %v", err)
			}
			heal()
			g, err = d.OpenGroup("g", GroupOptions{})
			check(t, err)
			defer g.Close()
			if got := ids(t, g.Snapshots); !slices.Equal(got, []string{newest, old}) {
				t.Errorf("snapshots %q, want %q", got, []string{newest, old})
			}
		})
	}
}

// An older snapshot that cannot be read keeps nobody from the newest.
func TestUnreadableOlderSnapshot(t *testing.T) {
	work := t.TempDir()
	d := openTestDir(t, work)
	g, err := d.OpenGroup("g", GroupOptions{})
	check(t, err)
	check(t, g.Log.StoreLogs(entries(1, 10, 1)))
	old := addSnapshot(t, g.Snapshots, 4, 1, "old state")
	newest := addSnapshot(t, g.Snapshots, 8, 1, "new state")
	defer unreadable(t, filepath.Join(groupDir(work), snapshotsName, old, metaFileName))()
	check(t, d.Close())
	g, err = openTestDir(t, work).OpenGroup("g", GroupOptions{})
	check(t, err)
	defer g.Close()
	if got := ids(t, g.Snapshots); !slices.Equal(got, []string{newest}) {
		t.Errorf("snapshots %q, want %q", got, newest)
	}
}

// failingLog is a log of which one entry cannot be read.
type failingLog struct {
	raftstore.Engine
	err error
}

func (l failingLog) GetLog(uint64, *raft.Log) error { return l.err }

// An I/O error while the log is read at its opening is no advice to remove it.
func TestLogThatCannotBeRead(t *testing.T) {
	g := &groupFiles{path: "group"}
	for err, damaged := range map[error]bool{syscall.EIO: false, raftstore.ErrEntryDamaged: true} {
		dir := filepath.Join(t.TempDir(), walName)
		check(t, wal.Create(dir))
		l, opened := wal.Open(dir, wal.Options{Size: smallSegmentBytes,
			Log: slog.New(slog.DiscardHandler)})
		check(t, opened)
		check(t, l.StoreLogs(entries(1, 3, 1)))
		_, err := raftstore.ReadWhole(raftstore.NewCheckedLog(failingLog{l, err}),
			func(error) string { return dir })
		if err == nil || errors.Is(g.damage(err), ErrCorrupt) != damaged {
			t.Errorf("refused with %v", g.damage(err))
		}
	}
}

// Whether the log was synced decides what counts as damage, so it must be known.
func TestUnsyncedMarkThatCannotBeRead(t *testing.T) {
	work := t.TempDir()
	d := openTestDir(t, work)
	g, err := d.OpenGroup("g", GroupOptions{NoSync: true})
	check(t, err)
	check(t, g.Log.StoreLogs(entries(1, 3, 1)))
	abandon(t, d)
	heal := unreadable(t, filepath.Join(groupDir(work), unsyncedName))
	d = openTestDir(t, work)
	if _, err := d.OpenGroup("g", GroupOptions{}); !errors.Is(err, syscall.ELOOP) {
		t.Errorf("opened, or refused with %v", err)
	}
	heal()
	_, err = d.OpenGroup("g", GroupOptions{})
	check(t, err)
}

// An old copy that is unpacked over a group's files leaves their newer snapshot in place. A member
// that began from it would skip the entries that its group now writes at those indexes.
func TestOldCopyOverNewerFilesIsRefused(t *testing.T) {
	for _, engine := range []string{EngineWAL, EngineBolt} {
		work, old := t.TempDir(), t.TempDir()
		d, o := openTestDir(t, work), GroupOptions{Engine: engine}
		g, err := d.OpenGroup("g", o)
		check(t, err)
		check(t, g.Log.StoreLogs(entries(1, 10, 1)))
		check(t, g.Close())
		check(t, os.CopyFS(old, os.DirFS(groupDir(work))))

		g, err = d.OpenGroup("g", o)
		check(t, err)
		check(t, g.Log.StoreLogs(entries(11, 11, 1)))
		newer := filepath.Join(snapshotsName, addSnapshot(t, g.Snapshots, 11, 1, "newer"))
		check(t, g.Close())
		check(t, os.Rename(filepath.Join(groupDir(work), newer), filepath.Join(old, newer)))
		check(t, os.RemoveAll(groupDir(work)))
		check(t, os.Rename(old, groupDir(work)))

		for start := range 2 { // a supervisor tries again
			if _, err := d.OpenGroup("g", o); !errors.Is(err, errMixedFiles) {
				t.Fatalf("%s, start %d: %v", engine, start, err)
			}
		}
	}
}

// A snapshot that ends after the clean stop would look like one of other files.
func TestNoSnapshotIsAddedAfterClose(t *testing.T) {
	d := openTestDir(t, t.TempDir())
	g, err := d.OpenGroup("g", GroupOptions{})
	check(t, err)
	check(t, g.Log.StoreLogs(entries(1, 10, 1)))
	late := beginSnapshot(t, g.Snapshots, 50, 2)
	check(t, g.Close())
	if err := late.Close(); !errors.Is(err, ErrClosed) {
		t.Errorf("closing the snapshot: %v", err)
	}
	g, err = d.OpenGroup("g", GroupOptions{})
	check(t, err)
	checkLog(t, g.Log, 1, 10)
}
