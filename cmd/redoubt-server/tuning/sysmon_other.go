//go:build !linux

package tuning

// slowSysmon is implemented on Linux only.
func slowSysmon() error { return nil }
