package disk

import (
	"errors"
	"os"
	"runtime"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

// Neither other goroutines nor the garbage collector wait for a call of awaitDisk. A lock stands in
// for the disk: a frozen file system holds up writes, but not syncs.
func TestAwaitDisk(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	dir := t.TempDir()
	holder, err := os.Open(dir)
	check(t, err)
	check(t, syscall.Flock(int(holder.Fd()), syscall.LOCK_EX))
	waiter, err := os.Open(dir)
	check(t, err)
	raw, err := waiter.SyscallConn()
	check(t, err)
	locked := make(chan error, 1)
	go func() { locked <- awaitDisk(raw, syscall.SYS_FLOCK, syscall.LOCK_EX, 0, 0) }()
	for range 5 {
		runtime.GC()
	}
	if len(locked) > 0 {
		t.Fatalf("the call has not waited: %v", <-locked)
	}
	check(t, holder.Close())
	check(t, <-locked)

	if err := awaitDisk(raw, syscall.SYS_FLOCK, 0, 0, 0); !errors.Is(err, syscall.EINVAL) {
		t.Errorf("a wrong call: %v", err)
	}
	check(t, waiter.Close())
	if err := SyncFile(waiter); !errors.Is(err, os.ErrClosed) {
		t.Errorf("a closed file: %v", err)
	}
}

// These are the sizes that virtiofs reports, as in Docker on a Mac.
func TestBlocksAreNotTransfers(t *testing.T) {
	if got := blockBytes(&unix.Statfs_t{Bsize: 1 << 20, Frsize: 4096}); got != 4096 {
		t.Errorf("a block has %d bytes", got)
	}
}
