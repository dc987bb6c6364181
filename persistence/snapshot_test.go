package persistence

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/hashicorp/raft"
	"github.com/redoubtdb/redoubt/persistence/internal/disk"
)

func TestSnapshotRoundTrip(t *testing.T) {
	forEachGroup(t, GroupOptions{}, func(t *testing.T, reopen func() *GroupStore) {
		g := reopen()
		if got := ids(t, g.Snapshots); len(got) != 0 {
			t.Fatalf("snapshots %q", got)
		}
		data := strings.Repeat("state", 100000)
		id := addSnapshot(t, g.Snapshots, 7, 3, data)
		for range 2 {
			meta, got, err := readSnapshot(g.Snapshots, id)
			check(t, err)
			if got != data {
				t.Errorf("%d bytes, want %d", len(got), len(data))
			}
			servers := meta.Configuration.Servers
			if meta.Version != 1 || meta.ID != id || meta.Index != 7 || meta.Term != 3 ||
				meta.ConfigurationIndex != 6 ||
				meta.Size != int64(len(data)) || !slices.Equal(servers, testConfiguration().Servers) {
				t.Errorf("got %+v", meta)
			}
			g = reopen()
		}
		if _, _, err := g.Snapshots.Open("1-1-1"); !errors.Is(err, ErrNoSnapshot) {
			t.Errorf("no such snapshot: %v", err)
		}
		if _, _, err := g.Snapshots.Open("../" + id); !errors.Is(err, ErrNoSnapshot) {
			t.Errorf("no id: %v", err)
		}
	})
}

func TestSnapshotsAreKeptNewestFirst(t *testing.T) {
	forEachGroup(t, GroupOptions{RetainSnapshots: 3}, func(t *testing.T, reopen func() *GroupStore) {
		g := reopen()
		a := addSnapshot(t, g.Snapshots, 9, 1, "a")
		b := addSnapshot(t, g.Snapshots, 10, 1, "b")
		again := addSnapshot(t, g.Snapshots, 10, 1, "same index and term")
		if got := ids(t, g.Snapshots); !slices.Equal(got, []string{again, b, a}) {
			t.Errorf("got %q, want %q", got, []string{again, b, a})
		}
		c := addSnapshot(t, g.Snapshots, 11, 2, "c")
		want := []string{c, again, b}
		if got := ids(t, g.Snapshots); !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
		if got := ids(t, reopen().Snapshots); !slices.Equal(got, want) {
			t.Errorf("reopened: got %q, want %q", got, want)
		}
	})
}

// A snapshot that is being sent must not be pulled away from its reader.
func TestReaderOutlivesItsSnapshot(t *testing.T) {
	forEachGroup(t, GroupOptions{RetainSnapshots: 1}, func(t *testing.T, reopen func() *GroupStore) {
		g := reopen()
		data := strings.Repeat("old", disk.DisposeBytes) // some pieces
		_, r, err := g.Snapshots.Open(addSnapshot(t, g.Snapshots, 1, 1, data))
		check(t, err)
		defer r.Close()
		addSnapshot(t, g.Snapshots, 2, 1, "new")
		b, err := io.ReadAll(r)
		if err != nil || string(b) != data {
			t.Errorf("%d bytes, %v", len(b), err)
		}
	})
}

// Operators copy a snapshot while the node runs, or link to it. Its removal must not cut it short.
func TestBackupOutlivesItsSnapshot(t *testing.T) {
	for _, how := range []string{"link", "copy"} {
		t.Run(how, func(t *testing.T) {
			if how == "copy" && runtime.GOOS != "linux" {
				t.Skip("only Linux tells whether a file is open")
			}
			work := t.TempDir()
			g, err := openTestDir(t, work).OpenGroup("g", GroupOptions{RetainSnapshots: 1})
			check(t, err)
			data := strings.Repeat("old", disk.DisposeBytes) // some pieces
			id := addSnapshot(t, g.Snapshots, 1, 1, data)
			dump := filepath.Join(groupDir(work), snapshotsName, id, dumpFileName)
			read := func() ([]byte, error) { return os.ReadFile(filepath.Join(work, "backup")) }
			if how == "link" {
				check(t, os.Link(dump, filepath.Join(work, "backup")))
			} else {
				f, err := os.Open(dump)
				check(t, err)
				defer f.Close()
				read = func() ([]byte, error) { return io.ReadAll(f) }
			}
			addSnapshot(t, g.Snapshots, 2, 1, "new")
			check(t, g.Close()) // the old one is gone when that returns
			if b, err := read(); err != nil || string(b) != data {
				t.Errorf("the backup has %d bytes of %d: %v", len(b), len(data), err)
			}
		})
	}
}

func TestRefusedSnapshotLeavesNothing(t *testing.T) {
	refusal := errors.New("a witness's marker")
	o := GroupOptions{CheckSnapshot: func(r io.Reader) error {
		b, err := io.ReadAll(r)
		if err == nil && bytes.Equal(b, []byte("bad")) {
			return refusal
		}
		return err
	}}
	forEachGroup(t, o, func(t *testing.T, reopen func() *GroupStore) {
		g := reopen()
		good := addSnapshot(t, g.Snapshots, 1, 1, "good")
		sink := beginSnapshot(t, g.Snapshots, 2, 1)
		_, err := sink.Write([]byte("bad"))
		check(t, err)
		for range 2 {
			if err := sink.Close(); !errors.Is(err, ErrSnapshotRefused) || !errors.Is(err, refusal) {
				t.Errorf("Close: %v", err)
			}
		}
		check(t, sink.Cancel())
		if got := ids(t, g.Snapshots); !slices.Equal(got, []string{good}) {
			t.Errorf("snapshots %q", got)
		}
		if got := ids(t, reopen().Snapshots); !slices.Equal(got, []string{good}) {
			t.Errorf("reopened: snapshots %q", got)
		}
	})
}

func TestUnfinishedSnapshotsLeaveNothing(t *testing.T) {
	forEachGroup(t, GroupOptions{}, func(t *testing.T, reopen func() *GroupStore) {
		g := reopen()
		cancelled := beginSnapshot(t, g.Snapshots, 1, 1)
		check(t, cancelled.Cancel())
		check(t, cancelled.Cancel())
		if _, err := cancelled.Write([]byte("x")); err == nil {
			t.Error("written after Cancel")
		}
		abandoned := beginSnapshot(t, g.Snapshots, 2, 1)
		_, err := abandoned.Write([]byte("half"))
		check(t, err)
		if got := ids(t, g.Snapshots); len(got) != 0 {
			t.Errorf("snapshots %q", got)
		}
		if got := ids(t, reopen().Snapshots); len(got) != 0 {
			t.Errorf("reopened: snapshots %q", got)
		}
	})
}

func TestSnapshotOfUnknownVersion(t *testing.T) {
	forEachGroup(t, GroupOptions{}, func(t *testing.T, reopen func() *GroupStore) {
		if _, err := reopen().Snapshots.Create(0, 1, 1, raft.Configuration{}, 1, nil); err == nil {
			t.Error("no error")
		}
	})
}

// A member finishes a snapshot of its own, and removes old ones, just as the leader's arrives.
func TestNewSnapshotIsNotTakenForOld(t *testing.T) {
	d := openTestDir(t, t.TempDir())
	g, err := d.OpenGroup("g", GroupOptions{})
	check(t, err)
	defer g.Close()
	var done atomic.Bool
	var removing sync.WaitGroup
	defer removing.Wait()
	defer done.Store(true)
	removing.Go(func() {
		for !done.Load() {
			_ = d.open["g"].snapshots.removeOld() // it may find a snapshot gone already
		}
	})
	for index := uint64(2); index < 100; index++ {
		_, _, err := readSnapshot(g.Snapshots, addSnapshot(t, g.Snapshots, index, 1, "data"))
		check(t, err)
	}
}

// The sync of a snapshot's final name fails. A crash may leave that name all the same, so the files
// under it must stay until another name is durable: a part of a snapshot counts as damage.
func TestSnapshotWhoseNameIsNotSynced(t *testing.T) {
	g, err := openTestDir(t, t.TempDir()).OpenGroup("g", GroupOptions{})
	check(t, err)
	defer g.Close()
	store, sink := g.Snapshots.(*snapshotDir), beginSnapshot(t, g.Snapshots, 9, 1)
	dir, err := os.OpenRoot(sink.(*snapshotSink).path) // it follows the directory's names
	check(t, err)
	defer dir.Close()
	store.syncDir = func(string) error { return syscall.EIO }
	if err := sink.Close(); !errors.Is(err, syscall.EIO) {
		t.Fatalf("the snapshot ended with %v", err)
	}
	if got := ids(t, store); len(got) != 0 {
		t.Errorf("snapshots %q", got)
	}
	for _, name := range []string{metaFileName, dumpFileName} {
		_, err := dir.Stat(name)
		check(t, err)
	}
}
