package persistence

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/redoubtdb/redoubt/persistence/internal/disk"
	"github.com/redoubtdb/redoubt/persistence/internal/raftstore"
	"golang.org/x/sys/unix"
)

// Dir is the Storage of a real node:
//
//	node-7000.conf            the file named by cluster-config-file
//	node-7000.data/           derived from its name, so that nodes can share a directory
//	    lock                  held while the node runs
//	    spare.tmp             holds space for WriteFile, see space.go
//	    NAME                  files of WriteFile
//	    groups/NAME/          one directory a group, see group.go
//	    set-aside/NAME@TIME/  groups that may be last copies, see set_aside.go
type Dir struct {
	config  string // path of the configuration file
	data    string // path of the data directory
	log     *slog.Logger
	lock    *os.File
	space   spaceWatch
	groups  atomic.Int64   // len(open), for FreeSpace, which must not wait for mu
	waiting atomic.Int32   // writes of all groups that wait for space
	openers sync.WaitGroup // calls of OpenGroup, for which Close waits

	mu      sync.Mutex
	closed  bool                   // guarded by mu, as is what follows
	open    map[string]*groupFiles // groups that are open
	opening map[string]bool        // groups whose files are being checked, which may take long
}

var _ Storage = (*Dir)(nil)

const (
	lockName   = "lock"
	groupsName = "groups"
)

// OpenDir opens the storage of the node whose cluster-config-file is configFile,
// relative to workdir, and locks it: a second opening gets ErrLocked.
func OpenDir(workdir, configFile string, log *slog.Logger) (*Dir, error) {
	config := configFile
	if !filepath.IsAbs(config) {
		config = filepath.Join(workdir, configFile)
	}
	d := &Dir{config: config, data: dataDirName(config), log: log,
		open: map[string]*groupFiles{}, opening: map[string]bool{}}
	if err := d.start(); err != nil {
		return nil, fmt.Errorf("open data directory: %w", err)
	}
	return d, nil
}

// dataDirName derives the data directory: node-7000.conf has node-7000.data.
func dataDirName(config string) string {
	return strings.TrimSuffix(config, ".conf") + ".data"
}

func (d *Dir) start() error {
	if err := disk.MakeDir(d.data); err != nil {
		return err
	}
	lock, err := lockFile(filepath.Join(d.data, lockName))
	if err != nil {
		return err
	}
	groups := filepath.Join(d.data, groupsName)
	if err := errors.Join(disk.MakeDir(groups), d.syncNames(), disk.Sweep(groups)); err != nil {
		lock.Close()
		return err
	}
	d.lock = lock
	d.sweepSnapshots()
	_ = disk.MakeDir(filepath.Join(d.data, SetAsideName)) // SetAsideGroup tries again
	return nil
}

// sweepSnapshots removes the unfinished and the hidden snapshots of all groups. One of them may
// have filled the disk, and a log may need that space to open. It ignores errors: opening a group
// does the same again, and reports them.
func (d *Dir) sweepSnapshots() {
	names, _ := d.GroupNames()
	for _, name := range names {
		path := filepath.Join(d.group(name), snapshotsName)
		if disk.SyncDir(path) == nil { // or a crash could leave a part of a snapshot under its old name
			_ = disk.Sweep(path)
		}
	}
}

// syncNames syncs the directories that hold the node's files and groups; groupFiles.syncNames
// explains why.
func (d *Dir) syncNames() error {
	groups := filepath.Join(d.data, groupsName)
	return errors.Join(disk.SyncDir(filepath.Dir(d.config)), disk.SyncDir(d.data),
		disk.SyncDir(groups))
}

// Path returns the data directory's path.
func (d *Dir) Path() string { return d.data }

// Close closes the groups that are still open and unlocks the directory.
func (d *Dir) Close() error {
	d.mu.Lock()
	if d.closed {
		d.mu.Unlock()
		return nil
	}
	d.closed = true
	d.mu.Unlock()
	d.openers.Wait()

	d.mu.Lock()
	left := d.open
	d.open = nil
	d.mu.Unlock()

	var err error
	for name, g := range left {
		err = errors.Join(err, d.closeGroup(name, g))
	}
	return errors.Join(err, d.lock.Close())
}

func (d *Dir) check() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.closed {
		return ErrClosed
	}
	return nil
}

// LoadConfig returns the cluster configuration file.
func (d *Dir) LoadConfig() ([]byte, error) {
	if err := d.check(); err != nil {
		return nil, err
	}
	return os.ReadFile(d.config)
}

// SaveConfig replaces the cluster configuration file.
func (d *Dir) SaveConfig(b []byte) error {
	if err := d.check(); err != nil {
		return err
	}
	return disk.ReplaceFile(d.config, b, configFileMode)
}

// ReadFile returns a file of the data directory.
func (d *Dir) ReadFile(name string) ([]byte, error) {
	path, err := d.file(name)
	if err != nil {
		return nil, err
	}
	return os.ReadFile(path)
}

// WriteFile replaces a file of the data directory.
func (d *Dir) WriteFile(name string, b []byte) error {
	path, err := d.file(name)
	if err != nil {
		return err
	}
	return replaceUsingSpare(path, b)
}

// file returns the path of a file of the data directory. The names the directory
// itself uses, and those of temporary files, are refused.
func (d *Dir) file(name string) (string, error) {
	if err := disk.CheckName(name); err != nil {
		return "", err
	}
	if name == lockName || name == groupsName || name == SetAsideName ||
		strings.HasSuffix(name, disk.TempSuffix) {
		return "", fmt.Errorf("%q: %w", name, ErrBadName)
	}
	return filepath.Join(d.data, name), d.check()
}

// OpenGroup opens a group, and makes it where there is none.
func (d *Dir) OpenGroup(name string, o GroupOptions) (*GroupStore, error) {
	if err := disk.CheckName(name); err != nil {
		return nil, err
	}
	o, err := o.WithDefaults()
	if err != nil {
		return nil, err
	}
	g, err := d.openGroup(name, o)
	if err != nil {
		return nil, fmt.Errorf("open group %s: %w", name, err)
	}
	return g.store(func() error { return d.closeGroup(name, g) }), nil
}

// store returns the open files as a GroupStore with that Close.
func (g *groupFiles) store(closeStore func() error) *GroupStore {
	return &GroupStore{
		Log:       g.log,
		Stable:    g.stable,
		Snapshots: g.snapshots,
		Marks:     g.marks,
		SyncLog:   g.snapshots.syncLog,
		Close:     closeStore,
		Torn:      g.torn,
		ClearTorn: func() error {
			return g.guard.Write("clear torn", func() error {
				return disk.SetFlag(g.path, raftstore.TornName, false)
			})
		},

		KeepNewestSnapshot: g.snapshots.keepNewest,
	}
}

func (d *Dir) openGroup(name string, o GroupOptions) (g *groupFiles, err error) {
	if err := d.beginOpening(name); err != nil {
		return nil, err
	}
	defer func() { d.endOpening(name, g) }()
	path := d.group(name)
	if _, err = os.Stat(path); errors.Is(err, fs.ErrNotExist) {
		err = createGroup(path, o.Engine)
	}
	if err != nil {
		return nil, err
	}
	o.waiting = &d.waiting
	return openGroup(path, o, d.log)
}

// beginOpening reserves a group, so that it can be opened without holding up the others.
func (d *Dir) beginOpening(name string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	switch {
	case d.closed:
		return ErrClosed
	case d.inUse(name):
		return ErrGroupOpen
	}
	d.opening[name] = true
	d.openers.Add(1)
	return nil
}

// endOpening ends the reservation. g is nil if the group could not be opened.
func (d *Dir) endOpening(name string, g *groupFiles) {
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.opening, name)
	if g != nil {
		d.open[name] = g
		d.groups.Add(1)
	}
	d.openers.Done()
}

// inUse reports whether a group is open or being opened. The caller holds mu.
func (d *Dir) inUse(name string) bool { return d.open[name] != nil || d.opening[name] }

func (d *Dir) group(name string) string { return filepath.Join(d.data, groupsName, name) }

// dataDirOf returns the data directory that contains a group's directory.
func dataDirOf(group string) string { return filepath.Dir(filepath.Dir(group)) }

// closeGroup closes a group, once. Its name stays in use until closed.json is written.
func (d *Dir) closeGroup(name string, g *groupFiles) (err error) {
	g.closing.Do(func() {
		err = g.close()
		d.mu.Lock()
		defer d.mu.Unlock()
		delete(d.open, name)
		d.groups.Add(-1)
	})
	return err
}

// RemoveGroup deletes a group that is not open.
func (d *Dir) RemoveGroup(name string) error {
	return d.withClosedGroup("remove", name, disk.RemoveDir)
}

// RenameGroup gives a group that is not open a name that no other has.
func (d *Dir) RenameGroup(name, to string) error {
	if err := disk.CheckName(to); err != nil {
		return err
	}
	return d.withClosedGroup("rename", name, func(path string) error {
		if err := os.Rename(path, d.group(to)); err != nil { // it refuses to replace a directory
			return err
		}
		return disk.SyncDir(filepath.Dir(path))
	})
}

// withClosedGroup calls do with the path of a group, which is not open and cannot be opened
// meanwhile. verb names the operation in errors.
func (d *Dir) withClosedGroup(verb, name string, do func(path string) error) error {
	if err := disk.CheckName(name); err != nil {
		return err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.closed {
		return ErrClosed
	}
	err := ErrGroupOpen
	if !d.inUse(name) {
		err = do(d.group(name))
	}
	if err != nil {
		return fmt.Errorf("%s group %s: %w", verb, name, err)
	}
	return nil
}

// GroupNames lists the groups, sorted.
func (d *Dir) GroupNames() ([]string, error) {
	if err := d.check(); err != nil {
		return nil, err
	}
	return groupNames(d.data)
}

func groupNames(data string) ([]string, error) {
	entries, err := os.ReadDir(filepath.Join(data, groupsName))
	if err != nil {
		return nil, err
	}
	var names []string
	for _, e := range entries {
		if e.IsDir() && disk.CheckName(e.Name()) == nil {
			names = append(names, e.Name())
		}
	}
	return names, nil
}

// lockFile creates path if necessary, locks it exclusively and returns the open file. The lock is
// released when the file is closed or the process dies.
func lockFile(path string) (*os.File, error) {
	return openLocked(path, os.O_RDWR|os.O_CREATE, unix.LOCK_EX)
}

func openLocked(path string, flag, how int) (*os.File, error) {
	f, err := os.OpenFile(path, flag, disk.FileMode)
	if err != nil {
		return nil, err
	}
	err = unix.Flock(int(f.Fd()), how|unix.LOCK_NB)
	if err == nil {
		return f, nil
	}
	f.Close()
	if errors.Is(err, unix.EWOULDBLOCK) {
		return nil, fmt.Errorf("%s: %w", path, ErrLocked)
	}
	return nil, fmt.Errorf("lock %s: %w", path, err)
}

// configFileMode lets only its owner read the configuration file, like the data directory: it
// contains the cluster's key.
const configFileMode = 0o600

// ReplaceFile replaces the contents of path, a file outside of a Storage, with b. It is atomic even
// if the power fails. Calls for the same path must not be concurrent.
func ReplaceFile(path string, b []byte, mode fs.FileMode) error {
	return disk.ReplaceFile(path, b, mode)
}
