// Package simtest has what the tests of simulated clusters share. Simulate runs a scenario in
// virtual time, Do and Await are its steps, and Finish checks that nothing is lost. A helper
// that only one package of scenarios needs stays in that package.
package simtest

import (
	"os"
	"runtime/debug"
	"testing"
)

const (
	// gcPercent lets the heap of this process grow further than usual before it is collected:
	// simulated clusters make a lot of garbage and hold little.
	gcPercent = 400
	// memoryLimit keeps that from taking all of a small machine.
	memoryLimit = 3 << 30
)

// Main is the TestMain of a package that simulates clusters.
func Main(m *testing.M) {
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(gcPercent)
		debug.SetMemoryLimit(memoryLimit)
	}
	os.Exit(m.Run())
}
