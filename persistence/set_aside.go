package persistence

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/redoubtdb/redoubt/persistence/internal/disk"
)

// A group that may be the last copy of something is not deleted, but renamed to
// set-aside/NAME@TIME in the data directory. The node never opens or deletes what is there; the
// operator imports it (OpenStopped) or removes it, at any time.
//
// One rename moves the group, so after a crash it is whole, in one of the two places. The directory
// set-aside is made at the start, and a group gets no directory of its own in it: making one needs
// a block, which a full disk lacks.

const (
	// SetAsideName is the directory in the data directory.
	SetAsideName = "set-aside"

	setAsideMark = "@" // no group has it in its name
	setAsideTime = "20060102T150405Z"
)

// SetAsideGroup moves a group that is not open into the directory set-aside.
func (d *Dir) SetAsideGroup(name string) error {
	return d.withClosedGroup("set aside", name, func(path string) error {
		aside := filepath.Join(d.data, SetAsideName)
		if err := disk.MakeDir(aside); err != nil { // the operator may have removed it
			return err
		}
		// Rename refuses to replace a directory.
		err := fs.ErrExist
		for at := time.Now().UTC(); errors.Is(err, fs.ErrExist); at = at.Add(time.Second) {
			err = os.Rename(path, filepath.Join(aside, name+setAsideMark+at.Format(setAsideTime)))
		}
		if err := disk.IfExists(err); err != nil {
			return err
		}
		if err := disk.SyncDir(aside); err != nil { // first, or a crash could lose both names
			return err
		}
		return disk.SyncDir(filepath.Dir(path))
	})
}

// SetAsideSize counts the groups that are set aside, and the bytes in their files. It leaves out
// what it cannot list: the operator may be removing it.
func (d *Dir) SetAsideSize() (groups int, bytes int64) {
	paths := setAsideIn(filepath.Join(d.data, SetAsideName))
	for _, path := range paths {
		_ = filepath.Walk(path, func(_ string, info fs.FileInfo, err error) error {
			if err == nil && info.Mode().IsRegular() {
				bytes += info.Size()
			}
			return nil
		})
	}
	return len(paths), bytes
}

// setAsideIn returns the paths of the groups that were set aside into a directory.
func setAsideIn(dir string) (paths []string) {
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		if _, ok := formerName(e.Name()); ok && e.IsDir() {
			paths = append(paths, filepath.Join(dir, e.Name()))
		}
	}
	return paths
}

// formerName returns the name that a group had before it was set aside. ok is false if the path is
// not that of such a group.
func formerName(path string) (name string, ok bool) {
	name, at, _ := strings.Cut(filepath.Base(path), setAsideMark)
	_, err := time.Parse(setAsideTime, at)
	return name, err == nil && disk.CheckName(name) == nil
}
