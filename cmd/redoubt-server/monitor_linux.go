package main

import (
	"runtime"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// Go's runtime has a monitor thread, which takes the processor from a thread that stays long in a
// system call. Every write to the log wakes it, and it then polls every 20 µs until the node is
// idle again. That took a fifth of the processor time of a SET. The node does not need it that
// soon: sockets never block, and a sync of the log gives up its processor by itself
// (persistence/sync_linux.go). See docs/adr/0049.
//
// The runtime has no setting for the interval, but Linux has one for how late a thread's sleeps may
// end: its timer slack. Without privileges a thread can set only its own, and the monitor runs no
// Go code. So slowMonitor sets the slack of all threads, and all others then set theirs back.

const (
	// monitorSlack is how late the monitor wakes. Any other system call that blocks keeps its
	// processor for about twice as long.
	monitorSlack = time.Millisecond
	// spareThreads are made in advance, besides one for each processor. A thread that the monitor
	// had to make would inherit its slack, and run timers that much later.
	spareThreads = 8
)

// slowMonitor makes the runtime's monitor thread poll less often. It fails in a build with cgo.
//
// It must be called before the node uses its disk, since it stops the world until every thread has
// taken a signal.
func slowMonitor() error {
	usual, err := unix.PrctlRetInt(unix.PR_GET_TIMERSLACK, 0, 0, 0, 0)
	if err != nil {
		return err
	}
	_, _, errno := syscall.AllThreadsSyscall(
		unix.SYS_PRCTL, unix.PR_SET_TIMERSLACK, uintptr(monitorSlack), 0)
	if errno != 0 {
		return errno
	}
	onThreads(runtime.GOMAXPROCS(0)+spareThreads, func() {
		_ = unix.Prctl(unix.PR_SET_TIMERSLACK, uintptr(usual), 0, 0, 0) // it has just worked
	})
	return nil
}

// onThreads calls f on n different threads. With one processor, the runtime uses up its idle
// threads before it makes new ones.
func onThreads(n int, f func()) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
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
