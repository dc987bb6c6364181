package persistence

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/redoubtdb/redoubt/persistence/internal/disk"
)

// Files outside of a Storage, which other programs use too: a single server's RDB file, and what a
// redis-server has left.

// WriteLongFile makes a new file of what write gives, and syncs it. It fails rather than take the
// space that a log on the same disk needs, and then leaves no file.
func WriteLongFile(path string, mode fs.FileMode, write func(io.Writer) error) error {
	if err := disk.IfExists(os.Remove(path)); err != nil {
		return err
	}
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, mode)
	if err != nil {
		return err
	}
	if err = write(&longFile{f: f}); err == nil {
		err = disk.SyncFile(f)
	}
	if err = errors.Join(err, f.Close()); err != nil {
		os.Remove(path)
	}
	return err
}

// longFile writes a file out in pieces, as a snapshot is: see pushBytes.
type longFile struct {
	f         *os.File
	size, out int64
}

// Write implements io.Writer.
func (l *longFile) Write(b []byte) (int, error) {
	n, err := l.f.Write(b)
	if l.size += int64(n); err != nil || l.size-l.out < pushBytes {
		return n, err
	}
	const groups = 2 // of a single server
	if s, err := disk.SpaceOf(l.f.Name()); err == nil && s.Total > 0 && s.Free < s.Reserve(groups) {
		return n, &fs.PathError{Op: "write", Path: l.f.Name(), Err: syscall.ENOSPC}
	}
	err = disk.PushOut(l.f, l.out, l.size-l.out)
	l.out = l.size
	_ = disk.DropCached(l.f, l.out) // a failure only costs memory
	return n, err
}

// Rename durably gives a file another name in its directory.
func Rename(path, to string) error {
	if err := os.Rename(path, to); err != nil {
		return err
	}
	return disk.SyncDir(filepath.Dir(to))
}

// RenameAsOld adds ".old" to the name of a file or directory, and a number if that name is taken.
func RenameAsOld(path string) (to string, err error) {
	to = path + ".old"
	for n := 2; ; n++ {
		if _, err := os.Lstat(to); errors.Is(err, fs.ErrNotExist) {
			return to, Rename(path, to)
		} else if err != nil {
			return "", err
		}
		to = fmt.Sprintf("%s.old.%d", path, n)
	}
}

// GroupsChanged returns when a group was last made or removed; zero if that is not known.
func (d *Dir) GroupsChanged() time.Time {
	info, err := os.Stat(filepath.Join(d.data, groupsName))
	if err != nil {
		return time.Time{}
	}
	return info.ModTime()
}
