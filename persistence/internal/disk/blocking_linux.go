//go:build !go1.28 && !plainruntime

package disk

import (
	"syscall"
	_ "unsafe" // for go:linkname
)

// blockingCall is syscall.Syscall6, but tells the runtime that the call will block.
//
//go:nosplit
//go:norace
func blockingCall(trap, fd, a, b, c uintptr) syscall.Errno {
	entersyscallblock()
	_, _, errno := syscall.RawSyscall6(trap, fd, a, b, c, 0, 0)
	exitsyscall()
	return errno
}

// The runtime keeps these two for outside users: go.dev/issue/67401.

//go:linkname entersyscallblock runtime.entersyscallblock
func entersyscallblock()

//go:linkname exitsyscall runtime.exitsyscall
func exitsyscall()
