package persistence

import (
	"os"
	"path/filepath"
	"testing"

	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"github.com/redoubtdb/redoubt/persistence/boltlog"
	"github.com/redoubtdb/redoubt/persistence/internal/disk"
	"github.com/redoubtdb/redoubt/persistence/internal/raftstore"
	"golang.org/x/sys/unix"
)

// abandon leaves a directory as a killed process does: nothing is closed or synced any more,
// and the lock is free.
func abandon(t *testing.T, d *Dir) {
	t.Helper()
	check(t, d.lock.Close())
}

// syncAll has the kernel give everything to the disk that holds path.
func syncAll(t *testing.T, path string) {
	t.Helper()
	f, err := os.Open(path)
	check(t, err)
	defer f.Close()
	check(t, unix.Syncfs(int(f.Fd())))
}

// What a killed process had written, but not synced, is there for the next one, which answers
// for it: Raft does not store an entry again that it finds, nor a vote. So it must be durable
// before anybody sees it.
func TestPowerCutAfterAKill(t *testing.T) {
	for _, engine := range []string{EngineWAL, EngineBolt} {
		t.Run(engine, func(t *testing.T) {
			image, work := imageDisk(t, 64)
			d := openTestDir(t, work)
			o := GroupOptions{Engine: engine}
			g, err := d.OpenGroup("g", o)
			check(t, err)
			check(t, g.Log.StoreLogs(entries(1, 3, 1)))
			check(t, g.Stable.SetUint64([]byte("CurrentTerm"), 1))
			syncAll(t, work)
			writeWithoutSync(t, d, g, engine)
			abandon(t, d)

			again := openTestDir(t, work)
			g, err = again.OpenGroup("g", o)
			check(t, err)
			first, last, err := raftstore.LogRange(g.Log)
			check(t, err)
			vote, err := g.Stable.GetUint64([]byte("CurrentTerm"))
			check(t, err)
			if last != 6 || vote != 2 {
				t.Fatalf("nothing to lose: the log ends at %d, the term is %d", last, vote)
			}
			w := &powerWriter{told: ledger{first: first, last: last, vote: vote}}
			copied, told := w.cutPower(t, image)
			if what := lostIn(t, copied, o, told); what != "" {
				t.Error(what)
			}
			check(t, again.Close())
		})
	}
}

// writeWithoutSync stores three entries and a term up to the point at which they would be synced.
func writeWithoutSync(t *testing.T, d *Dir, g *GroupStore, engine string) {
	t.Helper()
	if engine == EngineBolt {
		bolt := g.Log.(*raftstore.GuardedLog).LogStore.(raftstore.CheckedLog).Engine.(*boltlog.Log)
		check(t, bolt.Close())
		path := filepath.Join(d.group("g"), boltLogName)
		store, err := raftboltdb.New(raftboltdb.Options{Path: path, NoSync: true})
		check(t, err)
		unsynced, err := raftstore.ReadWhole(raftstore.NewCheckedLog(store),
			func(error) string { return path })
		check(t, err)
		check(t, unsynced.StoreLogs(entries(4, 6, 1)))
		check(t, unsynced.Close())
	} else {
		check(t, g.Log.(DeferringLog).StoreUnsynced(entries(4, 6, 1)))
	}
	path := filepath.Join(d.group("g"), stableName)
	values := []byte(`{"CurrentTerm":"AAAAAAAAAAI="}`)
	check(t, disk.WriteSynced(path+disk.TempSuffix, disk.Seal(values), disk.FileMode))
	check(t, os.Rename(path+disk.TempSuffix, path)) // and the directory is not synced
}

// The same is true of the node's own files: its name, its groups, its map.
func TestPowerCutAfterAKillOfASave(t *testing.T) {
	image, work := imageDisk(t, 64)
	d := openTestDir(t, work)
	check(t, d.WriteFile("identity", []byte("old")))
	check(t, d.SaveConfig([]byte("old")))
	syncAll(t, work)
	for _, path := range []string{filepath.Join(d.Path(), "identity"), d.config} {
		check(t, disk.WriteSynced(path+disk.TempSuffix, []byte("new"), disk.FileMode))
		check(t, os.Rename(path+disk.TempSuffix, path)) // and the directory is not synced
	}
	abandon(t, d)

	check(t, openTestDir(t, work).Close())
	copied, _ := new(powerWriter).cutPower(t, image)
	dir := t.TempDir()
	mount(t, dir, "-o", "loop", copied)
	d = openTestDir(t, dir)
	defer d.Close()
	name, err := d.ReadFile("identity")
	check(t, err)
	config, err := d.LoadConfig()
	check(t, err)
	if string(name) != "new" || string(config) != "new" {
		t.Errorf("after the loss of power the files say %q and %q", name, config)
	}
}

// A file that was replaced is the new one also when the power fails right afterwards.
func TestPowerCutAfterReplaceFile(t *testing.T) {
	image, work := imageDisk(t, 64)
	path := filepath.Join(work, "redis.conf")
	check(t, os.WriteFile(path, []byte("old"), 0o644))
	syncAll(t, work)
	check(t, ReplaceFile(path, []byte("new"), 0o644))
	copied, _ := new(powerWriter).cutPower(t, image)
	dir := t.TempDir()
	mount(t, dir, "-o", "loop", copied)
	if b, err := os.ReadFile(filepath.Join(dir, "redis.conf")); err != nil || string(b) != "new" {
		t.Errorf("after the loss of power it says %q, %v", b, err)
	}
}

// A bolt transaction that finds the disk full has written some free pages, and not synced them. If
// the group is closed then, the checksum that it notes must be that of the file on the disk.
func TestPowerCutAfterAnUnfinishedTransaction(t *testing.T) {
	image, work := imageDisk(t, 32)
	d, o := openTestDir(t, work), GroupOptions{Engine: EngineBolt}
	g, err := d.OpenGroup("g", o)
	check(t, err)
	check(t, g.Log.StoreLogs(entries(1, 3, 1)))
	f, err := os.OpenFile(filepath.Join(d.group("g"), boltLogName), os.O_RDWR, 0)
	check(t, err)
	meta, err := boltlog.ReadMeta(f)
	check(t, err)
	_, err = f.WriteAt([]byte("a new page"), int64(meta.Pages)*int64(meta.PageSize))
	check(t, err)
	check(t, f.Close())
	check(t, d.Close())
	copied, _ := new(powerWriter).cutPower(t, image)
	if what := lostIn(t, copied, o, ledger{first: 1, last: 3}); what != "" {
		t.Error(what)
	}
}
