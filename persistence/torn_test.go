package persistence

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/redoubtdb/redoubt/persistence/boltlog"
	"github.com/redoubtdb/redoubt/persistence/internal/disk"
)

// openTorn opens the group g, and fails the test unless its log is torn as wanted.
func openTorn(t *testing.T, work string, o GroupOptions, want bool) *GroupStore {
	t.Helper()
	d := openTestDir(t, work)
	g, err := d.OpenGroup("g", o)
	check(t, err)
	check(t, d.open["g"].disposer.Close()) // so that no file is deleted while it is copied
	if g.Torn != want {
		t.Fatalf("Torn is %v", g.Torn)
	}
	return g
}

// damageLastWrite flips a bit in what the last append has written, as a crash leaves the group g.
func damageLastWrite(t *testing.T, work, engine string) {
	t.Helper()
	if engine == EngineWAL {
		path, b := onlySegment(t, filepath.Join(groupDir(work), walName))
		b[endOfSegment(b)-1] ^= 1
		check(t, os.WriteFile(path, b, disk.FileMode))
		check(t, os.Remove(filepath.Join(groupDir(work), lastSyncName))) // it is never synced
		return
	}
	f, err := os.OpenFile(filepath.Join(groupDir(work), boltLogName), os.O_RDWR, 0)
	check(t, err)
	defer f.Close()
	meta, err := boltlog.ReadMeta(f)
	check(t, err)
	_, err = f.WriteAt([]byte{0}, int64(meta.Tx%2)*int64(meta.PageSize)+boltlog.HeaderBytes)
	check(t, err)
}

// Damage to the last append looks like a crash in its midst. The store says so until ClearTorn,
// although later appends leave no trace of it in the log.
func TestTornLogIsRemembered(t *testing.T) {
	for _, engine := range []string{EngineWAL, EngineBolt} {
		t.Run(engine, func(t *testing.T) {
			work, o := t.TempDir(), GroupOptions{Engine: engine, SegmentBytes: smallSegmentBytes}
			g := openTorn(t, work, o, false)
			check(t, g.Log.StoreLogs(entries(1, 3, 1)))
			check(t, g.Log.StoreLogs(entries(4, 5, 1)))
			openTorn(t, crashGroup(t, work), o, false)

			work = crashGroup(t, work)
			damageLastWrite(t, work, engine)
			g = openTorn(t, work, o, true)
			checkLog(t, g.Log, 1, 3)
			check(t, g.Log.StoreLogs(entries(4, 4, 2)))
			openTorn(t, crashGroup(t, work), o, true)
			check(t, g.Close())

			work = crashGroup(t, work)
			check(t, openTorn(t, work, o, true).ClearTorn())
			openTorn(t, crashGroup(t, work), o, false)
		})
	}
}

// A log that is not synced at each append is expected to lose its end.
func TestUnsyncedLogIsNeverTorn(t *testing.T) {
	work, o := t.TempDir(), GroupOptions{NoSync: true, SegmentBytes: smallSegmentBytes}
	g := openTorn(t, work, o, false)
	check(t, g.Log.StoreLogs(entries(1, 3, 1)))
	check(t, g.Log.StoreLogs(entries(4, 5, 1)))
	work = crashGroup(t, work)
	damageLastWrite(t, work, EngineWAL)
	checkLog(t, openTorn(t, work, o, false).Log, 1, 3)
}
