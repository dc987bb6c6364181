package disk

import (
	"cmp"
	"errors"
	"os"
	"runtime"
	"syscall"

	"golang.org/x/sys/unix"
)

// SyncData makes a file's data durable, with only the metadata needed to read it (fdatasync).
func SyncData(_ interface{ Sync() error }, raw syscall.RawConn) error {
	return awaitDisk(raw, syscall.SYS_FDATASYNC, 0, 0, 0)
}

// SyncFile is f.Sync by way of awaitDisk.
func SyncFile(f *os.File) error {
	raw, err := f.SyscallConn()
	if err != nil {
		return err
	}
	if err := awaitDisk(raw, syscall.SYS_FSYNC, 0, 0, 0); err != nil {
		return &os.PathError{Op: "sync", Path: f.Name(), Err: err}
	}
	return nil
}

// awaitDisk makes a system call on a file, and lets other goroutines run from its start. After an
// ordinary call they may have to wait until the runtime's monitor thread has noticed that it
// blocks. In a node that takes milliseconds (cmd/redoubt-server/tuning/DESIGN.md). No argument
// may be a pointer.
func awaitDisk(file syscall.RawConn, trap, a, b, c uintptr) error {
	errno := syscall.EINTR
	closed := file.Control(func(fd uintptr) {
		for errno == syscall.EINTR {
			errno = blockingCall(trap, fd, a, b, c)
		}
	})
	switch {
	case closed != nil:
		return os.ErrClosed
	case errno != 0:
		return errno
	}
	return nil
}

// syncRangeWrite is WAIT_BEFORE | WRITE | WAIT_AFTER: sync_file_range(2) writes the range and waits
// for the write to finish.
const syncRangeWrite = 1 | 2 | 4

// PushOut writes a range of a file to the disk now. It does not make the range durable: the file's
// metadata is not written.
func PushOut(f *os.File, off, n int64) error {
	raw, err := f.SyscallConn()
	if err != nil {
		return err
	}
	var control error
	if trap := syncRangeTrap(); trap != 0 {
		err = awaitDisk(raw, trap, uintptr(off), uintptr(n), syncRangeWrite)
	} else {
		control = raw.Control(func(fd uintptr) {
			err = syscall.SyncFileRange(int(fd), off, n, syncRangeWrite)
		})
	}
	if errors.Is(err, syscall.EINVAL) || errors.Is(err, syscall.ENOSYS) ||
		errors.Is(err, syscall.ESPIPE) {
		err = nil // the file system does not support sync_file_range
	}
	return errors.Join(control, err)
}

// syncRangeTrap is the number of sync_file_range, or 0 on other architectures. Some of those split
// or reorder its arguments, and package syscall has no constant there.
func syncRangeTrap() uintptr {
	switch runtime.GOARCH {
	case "amd64":
		return 277
	case "arm64":
		return 84
	}
	return 0
}

// DropCached drops the clean pages of a file's first n bytes from the page cache; of all its bytes
// if n is 0.
func DropCached(f *os.File, n int64) error {
	raw, err := f.SyscallConn()
	if err != nil {
		return err
	}
	control := raw.Control(func(fd uintptr) {
		err = unix.Fadvise(int(fd), 0, n, unix.FADV_DONTNEED)
	})
	return errors.Join(control, err)
}

// isOpen reports whether some process has a file open: in that case the kernel refuses a write
// lease.
func isOpen(path string) bool {
	f, err := os.Open(path)
	if err != nil {
		return false
	}
	defer f.Close() // releases the lease
	_, err = unix.FcntlInt(f.Fd(), unix.F_SETLEASE, unix.F_WRLCK)
	return errors.Is(err, syscall.EAGAIN)
}

// PunchHole frees the space of a range of a file, which reads as zeros then.
func PunchHole(f *os.File, off, n int64) error {
	return fallocate(f, unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, off, n)
}

// Allocate takes the space for a range of a file, which grows if need be.
func Allocate(f *os.File, off, n int64) error { return fallocate(f, 0, off, n) }

func fallocate(f *os.File, mode uint32, off, n int64) error {
	for {
		err := unix.Fallocate(int(f.Fd()), mode, off, n)
		if !errors.Is(err, syscall.EINTR) {
			return err
		}
	}
}

// blockBytes is the unit of a file system's counts. Bsize is only the best size for a transfer.
func blockBytes(s *unix.Statfs_t) int64 { return int64(cmp.Or(s.Frsize, s.Bsize)) }
