package main

import (
	"runtime"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// Go's runtime has a monitor thread, sysmon, which lets other goroutines run when a thread stays
// long in a system call. Every write to the log wakes it, and it then polls every 20 µs until the
// node is idle again. That took a fifth of the CPU time of a SET. The node does not need it that
// soon: sockets never block, and syncs tell the runtime beforehand that they will wait
// (persistence/sync_linux.go). See docs/adr/0049.
//
// The runtime has no setting for the interval, but Linux has one for how late a thread's sleeps may
// end: its timer slack. Without privileges a thread can set only its own, and sysmon runs no
// goroutines. So slowSysmon sets the slack of all threads, and all others then set theirs back.

const (
	// sysmonSlack is how late sysmon wakes. It needs two rounds to notice a call that blocks
	// without notice, so that call may hold up other goroutines for twice as much longer.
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
	usual, err := unix.PrctlRetInt(unix.PR_GET_TIMERSLACK, 0, 0, 0, 0)
	if err != nil {
		return err
	}
	_, _, errno := syscall.AllThreadsSyscall(
		unix.SYS_PRCTL, unix.PR_SET_TIMERSLACK, uintptr(sysmonSlack), 0)
	if errno != 0 {
		return errno
	}
	onEachThread(func() {
		_ = unix.Prctl(unix.PR_SET_TIMERSLACK, uintptr(usual), 0, 0, 0) // the same call succeeded above
	})
	return nil
}

// onEachThread calls f on every idle thread that can run goroutines, and on spareThreads new ones.
// It occupies one after the other: with GOMAXPROCS at 1, the runtime makes a new thread only when
// no idle one is left.
func onEachThread(f func()) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	n, _ := runtime.ThreadCreateProfile(nil)
	n += spareThreads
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
