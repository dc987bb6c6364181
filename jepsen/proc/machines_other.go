//go:build !linux

package proc

import (
	"errors"
	"syscall"
)

// ownMachines returns an error here.
func ownMachines(int, uint64) (Network, error) {
	return nil, errors.New("proc: only Linux has network namespaces")
}

// OwnNetwork is false.
func OwnNetwork() bool { return false }

// EnterNetwork does nothing.
func EnterNetwork(...string) (code int, inside bool) { return 0, true }

// endsWithUs would let a process end with this one; this system cannot do that.
func endsWithUs() *syscall.SysProcAttr { return nil }
