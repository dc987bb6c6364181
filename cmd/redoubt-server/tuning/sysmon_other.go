//go:build !linux || go1.28 || plainruntime

package tuning

// slowSysmon leaves sysmon as it is. Ordinary system calls rely on it to let other goroutines run,
// and syncs are such calls in this build.
func slowSysmon() error { return nil }
