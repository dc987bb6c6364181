package persistence

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/redoubtdb/redoubt/persistence/internal/disk"
	"github.com/redoubtdb/redoubt/persistence/internal/raftstore"
)

// With SyncEvery what was stored is on disk soon after, without anybody asking for it.
func TestSyncEvery(t *testing.T) {
	for _, engine := range []string{EngineWAL, EngineBolt} {
		t.Run(engine, func(t *testing.T) {
			o := GroupOptions{Engine: engine, NoSync: true, SyncEvery: 20 * time.Millisecond}
			image, dir := imageDisk(t, 32)
			g, err := openTestDir(t, dir).OpenGroup("g", o)
			check(t, err)
			defer g.Close()
			check(t, g.Log.StoreLogs(entries(1, 100, 1)))
			w := &powerWriter{store: g, told: ledger{first: 1, last: 100}}
			var what string
			for end := time.Now().Add(10 * time.Second); ; {
				copied, told := w.cutPower(t, image)
				if what = lostIn(t, copied, o, told); what == "" {
					return
				}
				if time.Now().After(end) {
					t.Fatal(what)
				}
			}
		})
	}
}

// survivesPowerCut lets write store the entries 1 to 100 with NoSync, and cuts the power.
func survivesPowerCut(t *testing.T, engine string, write func(*GroupStore, []*raft.Log)) {
	t.Helper()
	o := GroupOptions{Engine: engine, NoSync: true}
	image, dir := imageDisk(t, 32)
	g, err := openTestDir(t, dir).OpenGroup("g", o)
	check(t, err)
	defer g.Close()
	write(g, entries(1, 100, 1))
	w := &powerWriter{store: g, told: ledger{first: 1, last: 100}}
	copied, told := w.cutPower(t, image)
	if what := lostIn(t, copied, o, told); what != "" {
		t.Errorf("%s: %s", engine, what)
	}
}

// Who is in the group is on disk at once, and what comes before it, even if nothing else is synced.
func TestMembersAreSynced(t *testing.T) {
	for _, engine := range []string{EngineWAL, EngineBolt} {
		survivesPowerCut(t, engine, func(g *GroupStore, all []*raft.Log) {
			all[len(all)-1].Type = raft.LogConfiguration
			check(t, g.Log.StoreLogs(all))
		})
	}
}

// A log that ended before its snapshot would be emptied, and a witness has nothing but its log.
func TestSnapshotSyncsTheLog(t *testing.T) {
	survivesPowerCut(t, EngineWAL, func(g *GroupStore, all []*raft.Log) {
		check(t, g.Log.StoreLogs(all))
		addSnapshot(t, g.Snapshots, uint64(len(all)), 1, "marker")
	})
}

func TestSyncLog(t *testing.T) {
	survivesPowerCut(t, EngineWAL, func(g *GroupStore, all []*raft.Log) {
		check(t, g.Log.StoreLogs(all))
		check(t, g.SyncLog())
	})
}

// A bolt log has all its entries after a loss of power, whatever the options say.
func TestBoltIsAlwaysSynced(t *testing.T) {
	survivesPowerCut(t, EngineBolt, func(g *GroupStore, all []*raft.Log) {
		check(t, g.Log.StoreLogs(all))
	})
}

// After a crash of the machine the last segment of a log that was not synced has holes. It
// is cut there. In a log that was synced a hole is damage.
func TestHolesInUnsyncedLog(t *testing.T) {
	for _, synced := range []bool{false, true} {
		work := t.TempDir()
		d := openTestDir(t, work)
		g, err := d.OpenGroup("g", GroupOptions{NoSync: !synced})
		check(t, err)
		for i := uint64(1); i <= 200; i++ {
			check(t, g.Log.StoreLogs(entries(i, i, 1)))
		}
		crashed := filepath.Join(t.TempDir(), "g")
		check(t, os.CopyFS(crashed, os.DirFS(groupDir(work))))
		segments, err := filepath.Glob(filepath.Join(crashed, "wal", "*.wal"))
		check(t, err)
		f, err := os.OpenFile(segments[0], os.O_RDWR, 0)
		check(t, err)
		_, err = f.WriteAt(make([]byte, 4096), 4096)
		check(t, errors.Join(err, f.Close()))

		files, err := openGroup(crashed, GroupOptions{RetainSnapshots: 1}, slog.New(slog.DiscardHandler))
		if synced {
			if !errors.Is(err, ErrCorrupt) {
				t.Errorf("a hole in a synced log: %v", err)
			}
			continue
		}
		check(t, err)
		first, last, err := raftstore.LogRange(files.log)
		if err != nil || first != 1 || last < 10 || last >= 200 {
			t.Errorf("the log is from %d to %d (%v)", first, last, err)
		}
		checkLog(t, files.log, first, last)
		if left, err := disk.HasFlag(crashed, unsyncedName); err != nil || left {
			t.Error("a log that is synced from now on is called unsynced")
		}
		check(t, files.close())
	}
}

// An opening with NoSync that fails must not make the next one take a synced log for unsynced.
func TestDamageIsRefusedAgainWithoutSync(t *testing.T) {
	work := t.TempDir()
	d := openTestDir(t, work)
	g, err := d.OpenGroup("g", GroupOptions{SegmentBytes: smallSegmentBytes})
	check(t, err)
	check(t, g.Log.StoreLogs(entries(1, 1, 1)))
	check(t, g.Log.StoreLogs(entries(2, 2, 1)))
	abandon(t, d)
	path, b := onlySegment(t, filepath.Join(groupDir(work), walName))
	b[segmentHeaderBytes+frameHeaderBytes] ^= 1
	check(t, os.WriteFile(path, b, disk.FileMode))
	d = openTestDir(t, work)
	for i := range 2 {
		if _, err := d.OpenGroup("g", GroupOptions{NoSync: true}); !errors.Is(err, ErrCorrupt) {
			t.Fatalf("opening %d: %v", i+1, err)
		}
	}
}
