package main

import (
	"syscall"
	"time"
)

// nap sleeps more exactly than a timer of Go's, whose grain is a millisecond where nothing else
// goes on.
func nap(d time.Duration) {
	t := syscall.NsecToTimespec(d.Nanoseconds())
	_ = syscall.Nanosleep(&t, nil) // one that is cut short by a signal is only shorter
}
