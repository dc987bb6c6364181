package disk

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

// Permissions of new files and directories.
const (
	FileMode = 0o600
	DirMode  = 0o700
)

// IfExists returns err, unless it says that a file does not exist.
func IfExists(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// TempSuffix marks a file that is being written. If a crash leaves such a file, the next write
// overwrites it.
const TempSuffix = ".tmp"

// ReplaceFile atomically replaces the contents of path with b: it writes and syncs a temporary
// file, renames it, and syncs the directory.
func ReplaceFile(path string, b []byte, mode fs.FileMode) error {
	temp := path + TempSuffix
	if err := WriteSynced(temp, b, mode); err != nil {
		os.Remove(temp)
		return err
	}
	if err := os.Rename(temp, path); err != nil {
		return err
	}
	return SyncDir(filepath.Dir(path))
}

// WriteSynced writes a file and syncs it.
func WriteSynced(path string, b []byte, mode fs.FileMode) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, mode)
	if err != nil {
		return err
	}
	_, err = f.Write(b)
	if err == nil {
		err = SyncFile(f)
	}
	return errors.Join(err, f.Close())
}

// SyncDir makes changes to a directory's entries durable.
func SyncDir(path string) error {
	d, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(SyncFile(d), d.Close())
}

// MakeDir makes a directory, if it is not there, and syncs its parent.
func MakeDir(path string) error {
	err := os.Mkdir(path, DirMode)
	if errors.Is(err, fs.ErrExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return SyncDir(filepath.Dir(path))
}

// RemoveDir deletes a directory. It renames the directory first, so that a crash cannot leave a
// part of it under the old name.
func RemoveDir(path string) error {
	trash, err := HideDir(path)
	if err == nil {
		err = SyncDir(filepath.Dir(path))
	}
	if err != nil {
		return err
	}
	return os.RemoveAll(trash)
}

// HideDir renames a directory, if it is there, so that sweep removes it at the next start.
func HideDir(path string) (trash string, err error) {
	trash = filepath.Join(filepath.Dir(path), trashPrefix+filepath.Base(path))
	if err := os.RemoveAll(trash); err != nil {
		return trash, err
	}
	return trash, IfExists(os.Rename(path, trash))
}

// Directories that are being made or removed begin with a '.', and are swept
// away when their parent is opened.
const (
	trashPrefix = ".trash-"
	NewPrefix   = ".new-"
)

// Sweep removes what a crash left of directories being made or removed.
func Sweep(parent string) error {
	entries, err := os.ReadDir(parent)
	if err != nil {
		return err
	}
	for _, e := range entries {
		if e.Name()[0] != '.' {
			continue
		}
		if err := os.RemoveAll(filepath.Join(parent, e.Name())); err != nil {
			return fmt.Errorf("remove what a crash left: %w", err)
		}
	}
	return nil
}

// HasFlag reports whether a directory has a flag: an empty file, which needs no block of the disk.
func HasFlag(dir, name string) (bool, error) {
	_, err := os.Stat(filepath.Join(dir, name))
	return err == nil, IfExists(err)
}

// SetFlag creates or removes a flag, durably.
func SetFlag(dir, name string, set bool) error {
	path := filepath.Join(dir, name)
	switch has, err := HasFlag(dir, name); {
	case err != nil || has == set:
		return err
	case set:
		return errors.Join(WriteSynced(path, nil, FileMode), SyncDir(dir))
	}
	if err := IfExists(os.Remove(path)); err != nil {
		return err
	}
	return SyncDir(dir)
}

// CheckName checks that name is one plain path element: letters, digits, '-',
// '_' and '.', not beginning with a '.'.
func CheckName(name string) error {
	if name == "" || len(name) > maxNameBytes || name[0] == '.' ||
		strings.ContainsFunc(name, notPlain) {
		return fmt.Errorf("%q: %w", name, ErrBadName)
	}
	return nil
}

const maxNameBytes = 128

func notPlain(r rune) bool {
	switch {
	case 'a' <= r && r <= 'z', 'A' <= r && r <= 'Z', '0' <= r && r <= '9',
		r == '-', r == '_', r == '.':
		return false
	}
	return true
}

// SettleFile syncs a file that an earlier process wrote and drops it from the page cache, so that
// it is read from the disk. Syncing alone is not enough: after a failed sync the kernel keeps the
// unwritten pages cached and marks them clean, and the next sync skips them.
func SettleFile(path string) error {
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	err = SyncFile(f)
	if err == nil {
		err = DropCached(f, 0)
	}
	return errors.Join(err, f.Close())
}

// SyncPath makes what was written to a file durable.
func SyncPath(path string) error {
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	return errors.Join(SyncFile(f), f.Close())
}
