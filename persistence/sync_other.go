//go:build !linux

package persistence

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

// syncData makes a file's data durable.
func syncData(f *segmentFile) error { return f.WritableFile.Sync() }

// syncFile makes a file durable.
func syncFile(f *os.File) error { return f.Sync() }

// pushOut does nothing: the sync at the end writes everything.
func pushOut(*os.File, int64, int64) error { return nil }

// dropCached does nothing: other systems have no such request.
func dropCached(*os.File, int64) error { return nil }

// isOpen returns false: other systems do not report whether a file is open.
func isOpen(string) bool { return false }

// punchHole is implemented on Linux only.
func punchHole(*os.File, int64, int64) error { return errors.ErrUnsupported }

// allocate is implemented on Linux only.
func allocate(*os.File, int64, int64) error { return errors.ErrUnsupported }

// blockBytes is the unit of a file system's counts.
func blockBytes(s *unix.Statfs_t) int64 { return int64(s.Bsize) }
