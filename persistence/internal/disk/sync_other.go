//go:build !linux

package disk

import (
	"errors"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// SyncData makes a file's data durable.
func SyncData(f interface{ Sync() error }, _ syscall.RawConn) error { return f.Sync() }

// SyncFile makes a file durable.
func SyncFile(f *os.File) error { return f.Sync() }

// PushOut does nothing: the sync at the end writes everything.
func PushOut(*os.File, int64, int64) error { return nil }

// DropCached does nothing: other systems have no such request.
func DropCached(*os.File, int64) error { return nil }

// isOpen returns false: other systems do not report whether a file is open.
func isOpen(string) bool { return false }

// PunchHole is implemented on Linux only.
func PunchHole(*os.File, int64, int64) error { return errors.ErrUnsupported }

// Allocate is implemented on Linux only.
func Allocate(*os.File, int64, int64) error { return errors.ErrUnsupported }

// blockBytes is the unit of a file system's counts.
func blockBytes(s *unix.Statfs_t) int64 { return int64(s.Bsize) }
