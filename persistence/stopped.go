package persistence

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// Stopped is the data directory of a node that does not run, of any format, or one group that a
// node has set aside. It is only read: a group is opened as a copy, since opening repairs what a
// crash has left.
type Stopped struct {
	path  string
	lock  *os.File // nil: the directory is a copy without the file, or was set aside
	aside string   // the former name of the group at path; "": path is a data directory
}

// FindStopped returns the data directories at a path: the path itself, or those up to two levels
// below it. It returns groups that were set aside only if the path is one, or their directory.
func FindStopped(path string) (found []string, err error) {
	if _, err := os.ReadDir(path); err != nil {
		return nil, err
	}
	if _, ok := formerName(path); ok {
		return []string{path}, nil
	}
	found = setAsideIn(path)
	for _, pattern := range []string{".", "*.data", "*/*.data"} {
		matches, err := fs.Glob(os.DirFS(path), filepath.Join(pattern, groupsName))
		if err != nil {
			return nil, err
		}
		for _, groups := range matches {
			found = append(found, filepath.Join(path, filepath.Dir(groups)))
		}
	}
	return found, nil
}

// OpenStopped opens a data directory, and keeps its node from starting until Close. It returns
// ErrLocked if the node runs. A group that was set aside needs no lock: its node never touches it.
func OpenStopped(path string) (*Stopped, error) {
	if name, ok := formerName(path); ok {
		return &Stopped{path: path, aside: name}, nil
	}
	lock, err := openLocked(filepath.Join(path, lockName), os.O_RDONLY, unix.LOCK_SH)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	return &Stopped{path: path, lock: lock}, nil
}

// Close lets the node start again.
func (s *Stopped) Close() error {
	if s.lock == nil {
		return nil
	}
	return s.lock.Close()
}

// Path returns the data directory's path.
func (s *Stopped) Path() string { return s.path }

// ReadFile returns a file of the data directory.
func (s *Stopped) ReadFile(name string) ([]byte, error) {
	return os.ReadFile(filepath.Join(s.path, name))
}

// IsSetAside reports whether this is a group that was set aside, and no data directory.
func (s *Stopped) IsSetAside() bool { return s.aside != "" }

// HasSetAside reports whether the data directory has groups that were set aside.
func (s *Stopped) HasSetAside() bool {
	return len(setAsideIn(filepath.Join(s.path, SetAsideName))) > 0
}

// GroupNames lists the groups, sorted.
func (s *Stopped) GroupNames() ([]string, error) {
	if s.IsSetAside() {
		return []string{s.aside}, nil
	}
	return groupNames(s.path)
}

// GroupCopy is an open copy of a group's store. Its Close removes it.
type GroupCopy struct {
	*GroupStore
	Format1 bool // release 0.1.0 has written the original
}

// OpenCopy copies a group's directory into scratch, and opens the copy.
func (s *Stopped) OpenCopy(name, scratch string) (c GroupCopy, err error) {
	path, err := os.MkdirTemp(scratch, name)
	if err != nil {
		return c, err
	}
	original := filepath.Join(s.path, groupsName, name)
	if s.IsSetAside() {
		original = s.path
	}
	g, err := openCopy(original, path, &c.Format1)
	if corrupt, ok := errors.AsType[*CorruptError](err); ok { // its advice is for a node
		file, _ := filepath.Rel(path, corrupt.Path)
		err = fmt.Errorf("%s: %w: %w", file, ErrCorrupt, corrupt.Err)
	}
	if err != nil {
		return c, errors.Join(fmt.Errorf("%s: %w", original, err), os.RemoveAll(path))
	}
	c.GroupStore = g.store(func() error { return errors.Join(g.close(), os.RemoveAll(path)) })
	return c, nil
}

func openCopy(original, path string, format1 *bool) (*groupFiles, error) {
	if err := os.CopyFS(path, withoutLinks{os.DirFS(original)}); err != nil {
		return nil, err
	}
	o, log := GroupOptions{RetainSnapshots: DefaultRetainSnapshots}, slog.New(slog.DiscardHandler)
	g, err := openGroup(path, o, log)
	if *format1 = errors.Is(err, ErrOldFormat); !*format1 {
		return g, err
	}
	if err := createMarks(path); err != nil { // the other files of format 1 are as today's
		return nil, err
	}
	return openGroup(path, o, log)
}

// withoutLinks makes os.CopyFS fail at a symbolic link, whose copy would lead to the original.
type withoutLinks struct{ fs.FS }

func (w withoutLinks) Lstat(name string) (fs.FileInfo, error) { return fs.Lstat(w.FS, name) }

func (withoutLinks) ReadLink(name string) (string, error) {
	return "", fmt.Errorf("%s is a symbolic link: import a copy made by cp -rL", name)
}
