//go:build !linux

package main

// hasHugePages reports whether joinPages can do anything: see hugepages_linux.go.
func hasHugePages() bool { return false }

func joinPages(<-chan struct{}) {}
