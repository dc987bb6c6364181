//go:build !linux

package main

// slowMonitor is implemented on Linux only.
func slowMonitor() error { return nil }
