//go:build go1.28 || plainruntime

package disk

import "syscall"

// blockingCall is an ordinary system call: the runtime finds out by itself that it blocks.
func blockingCall(trap, fd, a, b, c uintptr) syscall.Errno {
	_, _, errno := syscall.Syscall6(trap, fd, a, b, c, 0, 0)
	return errno
}
