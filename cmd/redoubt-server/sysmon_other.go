//go:build !linux

package main

// slowSysmon is implemented on Linux only.
func slowSysmon() error { return nil }
