package persistence

import (
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/persistence/internal/disk"
)

func TestDirIsLocked(t *testing.T) {
	work := t.TempDir()
	first := openTestDir(t, work)
	_, err := OpenDir(work, "node-7000.conf", slog.New(slog.DiscardHandler))
	if !errors.Is(err, ErrLocked) ||
		!strings.Contains(err.Error(), filepath.Join(work, "node-7000.data", "lock")) {
		t.Errorf("second opening: %v", err)
	}
	check(t, first.Close())
	check(t, openTestDir(t, work).Close())
}

// TestNodesShareWorkingDirectory has two nodes in one directory, and one whose
// configuration file is named by its whole path.
func TestNodesShareWorkingDirectory(t *testing.T) {
	work, other := t.TempDir(), t.TempDir()
	for config, data := range map[string]string{
		"node-7000.conf":                 filepath.Join(work, "node-7000.data"),
		"nodes":                          filepath.Join(work, "nodes.data"),
		filepath.Join(other, "nodes.x"):  filepath.Join(other, "nodes.x.data"),
		filepath.Join(other, "far.conf"): filepath.Join(other, "far.data"),
	} {
		d, err := OpenDir(work, config, slog.New(slog.DiscardHandler))
		check(t, err)
		defer d.Close()
		if d.Path() != data {
			t.Errorf("%s: data in %s, want %s", config, d.Path(), data)
		}
		check(t, d.SaveConfig([]byte(config)))
		if !filepath.IsAbs(config) {
			config = filepath.Join(work, config)
		}
		if b, err := os.ReadFile(config); err != nil || !strings.Contains(config, string(b)) {
			t.Errorf("%s: %q, %v", config, b, err)
		}
	}
}

func TestNoSuchWorkingDirectory(t *testing.T) {
	_, err := OpenDir(filepath.Join(t.TempDir(), "none"), "node.conf", slog.New(slog.DiscardHandler))
	if !errors.Is(err, fs.ErrNotExist) {
		t.Error(err)
	}
}

func TestClosedDirFails(t *testing.T) {
	d := openTestDir(t, t.TempDir())
	check(t, d.Close())
	check(t, d.Close())
	_, loadErr := d.LoadConfig()
	_, openErr := d.OpenGroup("g", GroupOptions{})
	_, namesErr := d.GroupNames()
	for _, err := range []error{loadErr, openErr, namesErr, d.SaveConfig(nil), d.WriteFile("f", nil),
		d.RemoveGroup("g")} {
		if !errors.Is(err, ErrClosed) {
			t.Errorf("got %v", err)
		}
	}
}

func TestReservedNames(t *testing.T) {
	d := openTestDir(t, t.TempDir())
	for _, name := range []string{"lock", "groups", "file.tmp"} {
		if err := d.WriteFile(name, nil); !errors.Is(err, ErrBadName) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// TestGroupKeepsItsEngine changes the configured engine of a group that exists.
func TestGroupKeepsItsEngine(t *testing.T) {
	d := openTestDir(t, t.TempDir())
	for _, engine := range []string{EngineWAL, EngineBolt} {
		g, err := d.OpenGroup("g", GroupOptions{Engine: engine})
		check(t, err)
		if engine == EngineWAL {
			check(t, g.Log.StoreLogs(entries(1, 3, 1)))
		}
		checkLog(t, g.Log, 1, 3)
		check(t, g.Close())
	}
}

// TestCrashLeftoversAreSwept leaves what a crash may leave while directories are
// made and removed.
func TestCrashLeftoversAreSwept(t *testing.T) {
	work := t.TempDir()
	d := openTestDir(t, work)
	g, err := d.OpenGroup("g", GroupOptions{})
	check(t, err)
	id := addSnapshot(t, g.Snapshots, 1, 1, "state")
	check(t, d.Close())
	groups := filepath.Dir(groupDir(work))
	leftovers := []string{
		filepath.Join(groups, ".new-h"), filepath.Join(groups, ".trash-i"),
		filepath.Join(groupDir(work), "snapshots", ".new-1-2-3"),
		filepath.Join(groupDir(work), "snapshots", ".trash-1-0-3"),
	}
	for _, path := range leftovers {
		check(t, os.Mkdir(path, 0o700))
		check(t, os.WriteFile(filepath.Join(path, "dump.rdb"), []byte("half"), 0o600))
	}
	check(t, os.WriteFile(filepath.Join(work, "node-7000.conf.tmp"), []byte("half"), 0o600))
	d = openTestDir(t, work)
	g, err = d.OpenGroup("g", GroupOptions{})
	check(t, err)
	if got := ids(t, g.Snapshots); !slices.Equal(got, []string{id}) {
		t.Errorf("snapshots %q", got)
	}
	names, err := d.GroupNames()
	check(t, err)
	if !slices.Equal(names, []string{"g"}) {
		t.Errorf("groups %q", names)
	}
	for _, path := range leftovers {
		if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%s is still there: %v", path, err)
		}
	}
	if _, err := d.LoadConfig(); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("configuration: %v", err)
	}
	check(t, d.SaveConfig([]byte("whole")))
}

// A group that is reset has no entries and no snapshots, keeps what it has voted, and takes
// entries from any index on.
func TestReset(t *testing.T) {
	for _, next := range []uint64{1, 5, 500} {
		forEachGroup(t, GroupOptions{}, func(t *testing.T, reopen func() *GroupStore) {
			g := reopen()
			check(t, g.Stable.SetUint64([]byte("CurrentTerm"), 7))
			check(t, g.Log.StoreLogs(entries(1, 20, 1)))
			addSnapshot(t, g.Snapshots, 8, 1, "older")
			addSnapshot(t, g.Snapshots, 18, 1, "newer")
			check(t, g.Log.DeleteRange(1, 10))
			check(t, g.Reset())
			for range 2 {
				checkLog(t, g.Log, 0, 0)
				if got := ids(t, g.Snapshots); len(got) != 0 {
					t.Errorf("snapshots %q", got)
				}
				if term, err := g.Stable.GetUint64([]byte("CurrentTerm")); err != nil || term != 7 {
					t.Errorf("term %d, %v", term, err)
				}
				g = reopen()
			}
			if next > 1 {
				addSnapshot(t, g.Snapshots, next-1, 8, "the leader's")
			}
			check(t, g.Log.StoreLogs(entries(next, next+3, 8)))
			checkLog(t, reopen().Log, next, next+3)
		})
	}
}

// A large group takes long to open. Here that is because one of its files is a pipe.
func TestOpeningHoldsUpNoOtherGroup(t *testing.T) {
	d := openTestDir(t, t.TempDir())
	defer d.Close()
	check(t, createGroup(d.group("large"), EngineWAL))
	path := filepath.Join(d.group("large"), groupFileName)
	info, err := os.ReadFile(path)
	check(t, errors.Join(err, os.Remove(path), syscall.Mkfifo(path, 0o600)))
	opened := make(chan error, 2)
	open := func(name string) {
		_, err := d.OpenGroup(name, GroupOptions{})
		opened <- err
	}
	go open("large")
	pipe, err := os.OpenFile(path, os.O_WRONLY, 0) // returns when the pipe has a reader
	check(t, err)
	defer pipe.Close()
	go open("small")
	select {
	case err := <-opened:
		check(t, err)
	case <-time.After(time.Minute):
		t.Fatal("the small group waits for the large one")
	}
	if err := d.RemoveGroup("large"); !errors.Is(err, ErrGroupOpen) {
		t.Errorf("removing a group that is being opened: %v", err)
	}
	_, err = pipe.Write(info)
	check(t, errors.Join(err, pipe.Close(), <-opened))
}

type closerFunc func() error

func (f closerFunc) Close() error { return f() }

// Otherwise closed.json could be written beside a log that is open again.
func TestClosingGroupKeepsItsName(t *testing.T) {
	d := openTestDir(t, t.TempDir())
	defer d.Close()
	store, err := d.OpenGroup("g", GroupOptions{})
	check(t, err)
	g := d.open["g"]
	g.closers = append(g.closers, closerFunc(func() error {
		_, err = d.OpenGroup("g", GroupOptions{})
		return nil
	}))
	check(t, store.Close())
	if !errors.Is(err, ErrGroupOpen) {
		t.Fatalf("opening a group that is being closed: %v", err)
	}
	check(t, d.RemoveGroup("g"))
}

// Opening ends if it cannot tell whether the group exists. If it went on after a passing error,
// the missing files of a new group would count as damage.
func TestGroupThatMayNotExist(t *testing.T) {
	d := openTestDir(t, t.TempDir())
	defer d.Close()
	check(t, os.Symlink("g", d.group("g"))) // a loop, which makes stat fail
	_, err := d.OpenGroup("g", GroupOptions{})
	if e, ok := errors.AsType[*fs.PathError](err); !ok || e.Path != d.group("g") {
		t.Errorf("refused with %v", err)
	}
}

// The name of a directory is no pattern: neither a wrong one, nor one that fits another node's.
func TestOddNamesOfDirectories(t *testing.T) {
	work := t.TempDir()
	open := func(name string) *GroupStore {
		check(t, os.MkdirAll(filepath.Join(work, name), disk.DirMode))
		g, err := openTestDir(t, filepath.Join(work, name)).OpenGroup("g", GroupOptions{})
		check(t, err)
		return g
	}
	check(t, open("node1").Log.StoreLogs(entries(1, 3, 1)))
	open("node[1]")
	onlySegment(t, filepath.Join(groupDir(filepath.Join(work, "node1")), walName))
	open("node[")
}
