package persistence

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/redoubtdb/redoubt/persistence/internal/raftstore"
)

// loseEndOfLog zeroes the only segment of the group g from an offset on, and returns its path.
func loseEndOfLog(t *testing.T, work string, from int64) string {
	t.Helper()
	path, b := onlySegment(t, filepath.Join(groupDir(work), walName))
	clear(b[from:])
	check(t, os.WriteFile(path, b, 0o600))
	return path
}

// crashGroup returns a new directory with the files that a kill of the process would leave.
func crashGroup(t *testing.T, work string) string {
	t.Helper()
	copied := t.TempDir()
	check(t, os.CopyFS(copied, os.DirFS(work)))
	return copied
}

func openSmallGroup(t *testing.T, work string, noSync bool) *raftstore.GuardedLog {
	t.Helper()
	d := openTestDir(t, work)
	g, err := d.OpenGroup("g", GroupOptions{SegmentBytes: smallSegmentBytes, NoSync: noSync})
	check(t, err)
	check(t, d.open["g"].disposer.Close()) // so that no file is deleted while it is copied
	return g.Log.(*raftstore.GuardedLog)
}

// After a crash the last append is missing. That is damage if it had been synced, in whichever way.
func TestLostEndOfLog(t *testing.T) {
	for _, way := range []string{"at once", "deferred", "in the background", "at the next start"} {
		t.Run(way, func(t *testing.T) {
			work := t.TempDir()
			log := openSmallGroup(t, work, way == "in the background")
			check(t, log.StoreLogs(entries(1, 3, 1)))
			_, b := onlySegment(t, filepath.Join(groupDir(work), walName))
			third := endOfSegment(b)
			check(t, log.StoreUnsynced(entries(4, 5, 1)))

			torn := crashGroup(t, work)
			loseEndOfLog(t, torn, third)
			checkLog(t, openSmallGroup(t, torn, false), 1, 3)

			switch way {
			case "at once":
				work = crashGroup(t, torn)
				check(t, openSmallGroup(t, work, false).StoreLogs(entries(4, 5, 1)))
			case "deferred":
				check(t, log.Sync())
			case "in the background":
				check(t, log.SyncLog())
			case "at the next start":
				work = crashGroup(t, work)
				openSmallGroup(t, work, false)
			}
			damaged := crashGroup(t, work)
			segment := loseEndOfLog(t, damaged, third)
			for range 2 { // a refusal does not remove the proof
				if got := openDamaged(t, damaged); got != segment {
					t.Fatalf("the error names %q, want %s", got, segment)
				}
			}
			// The way out for a group that has no other copy.
			check(t, os.Remove(filepath.Join(groupDir(damaged), lastSyncName)))
			checkLog(t, openSmallGroup(t, damaged, false), 1, 3)
		})
	}
}

// A loss of power, or an older build, may leave any earlier note. None proves damage, whatever has
// been deleted since.
func TestOldNotesOfSyncsProveNothing(t *testing.T) {
	work := t.TempDir()
	log := openSmallGroup(t, work, false)
	var notes [][]byte
	for _, step := range []func() error{
		func() error { return log.StoreLogs(entries(1, 9, 1)) },
		func() error { return log.DeleteRange(4, 9) },
		func() error { return log.StoreLogs(entries(4, 7, 2)) },
		func() error { return log.DeleteRange(4, 7) },
		func() error { return log.DeleteRange(1, 3) },
		func() error { return log.StoreLogs(entries(1, 1, 3)) },
	} {
		check(t, step())
		note, err := os.ReadFile(filepath.Join(groupDir(work), lastSyncName))
		check(t, err)
		notes = append(notes, note)
		first, last, err := raftstore.LogRange(log)
		check(t, err)
		for _, note := range notes {
			crashed := crashGroup(t, work)
			check(t, os.WriteFile(filepath.Join(groupDir(crashed), lastSyncName), note, 0o600))
			checkLog(t, openSmallGroup(t, crashed, false), first, last)
		}
	}
}
