//go:build !go1.28 && !plainruntime

package tuning

import (
	"runtime"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// Go's runtime has a monitor thread, sysmon, which lets other goroutines run when a thread stays
// long in a system call. Every write to the log wakes it, and it then polls every 20 µs until the
// node is idle again. That took a fifth of the CPU time of a SET. The node does not need it that
// soon: sockets never block, and syncs tell the runtime beforehand that they will wait
// (persistence/internal/disk). See DESIGN.md.
//
// The runtime has no setting for the interval, but Linux has one for how late a thread's sleeps may
// end: its timer slack. Without privileges a thread can set only its own, and sysmon runs no
// goroutines. So slowSysmon sets the slack of all threads, and all others then set theirs back.

const (
	// sysmonSlack is how late sysmon wakes. It needs two rounds to notice an ordinary call that
	// blocks, so other goroutines may wait for such a call 4 ms longer.
	sysmonSlack = 2 * time.Millisecond
	// spareThreads are made in advance. A thread that sysmon had to make would inherit its slack,
	// and run timers that much later.
	spareThreads = 8
)

// slowSysmon makes sysmon poll less often. It fails in a build with cgo.
//
// It must be called before the node uses its disk, since it stops the world until every thread has
// taken a signal.
func slowSysmon() error {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	usual, err := timerSlack()
	if err != nil {
		return err
	}
	_, _, errno := syscall.AllThreadsSyscall(
		unix.SYS_PRCTL, unix.PR_SET_TIMERSLACK, uintptr(sysmonSlack), 0)
	if errno != 0 {
		return errno
	}
	var slow atomic.Int64
	slow.Store(int64(threads()))
	restore := func() {
		if slack, _ := timerSlack(); slack == sysmonSlack {
			_, _, _ = syscall.RawSyscall(unix.SYS_PRCTL, unix.PR_SET_TIMERSLACK, uintptr(usual), 0)
			slow.Add(-1)
		}
	}
	restore()
	onThreads(threads()+spareThreads, restore)
	// On a busy machine a thread may still have been on its way to becoming idle.
	for pause := time.Millisecond; slow.Load() > 1 && pause < time.Second; pause *= 4 {
		time.Sleep(pause)
		onThreads(threads(), restore)
	}
	return nil
}

// timerSlack is that of the calling thread. The call is raw, so the goroutine stays on the thread.
func timerSlack() (time.Duration, error) {
	ns, _, errno := syscall.RawSyscall(unix.SYS_PRCTL, unix.PR_GET_TIMERSLACK, 0, 0)
	if errno != 0 {
		return 0, errno
	}
	return time.Duration(ns), nil
}

func threads() int {
	n, _ := runtime.ThreadCreateProfile(nil)
	return n
}

// onThreads calls f on n different threads, which it occupies one after the other. With GOMAXPROCS
// at 1, the runtime makes a new thread only when no idle one is left.
func onThreads(n int, f func()) {
	var called, ended sync.WaitGroup
	called.Add(n)
	for range n {
		ended.Go(func() {
			f() // first: LockOSThread may make a thread, which inherits from this one
			runtime.LockOSThread()
			defer runtime.UnlockOSThread()
			called.Done()
			called.Wait()
		})
	}
	ended.Wait()
}
