// Package tier is what tests know of how they are run. Four environment variables say that, and
// they are read here alone:
//
//	REDOUBT_SEED    the first seed of random tests
//	REDOUBT_SCALE   a factor for their numbers of seeds and steps; from 10 on, tests that have a
//	                long form play it
//	REDOUBT_LOG     a file for the logs of the nodes that run inside a test's process
//	REDOUBT_SERVER  a redoubt-server for the tests of real processes, so that they build none;
//	                Tool looks for a redoubt-cluster beside it
//
// A test does not know its tier: tiers.txt says which tests make test leaves for later, and the
// program in runner acts on that.
package tier

import (
	"fmt"
	"io"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime/debug"
	"strconv"
	"strings"
	"sync"
	"testing"
)

const (
	seedVariable   = "REDOUBT_SEED"
	scaleVariable  = "REDOUBT_SCALE"
	logVariable    = "REDOUBT_LOG"
	serverVariable = "REDOUBT_SERVER"

	longScale = 10
)

// MissingMark stands before the name of a program in the message of a test that is skipped for it.
const MissingMark = "missing program: "

// Seed returns the first seed, which is usual unless REDOUBT_SEED is set.
func Seed(usual uint64) uint64 {
	text := os.Getenv(seedVariable)
	if text == "" {
		return usual
	}
	seed, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		panic(fmt.Sprintf("%s=%s: not a whole number from 0 on", seedVariable, text))
	}
	return seed
}

// Scale returns REDOUBT_SCALE, or 1.
func Scale() float64 {
	text := os.Getenv(scaleVariable)
	if text == "" {
		return 1
	}
	scale, err := strconv.ParseFloat(text, 64)
	if err != nil || !(scale >= 0 && scale <= 1e6) {
		panic(fmt.Sprintf("%s=%s: not a number from 0 to a million", scaleVariable, text))
	}
	return scale
}

// Scaled returns a test's usual number of seeds or steps times the scale, and at least 1.
func Scaled(usual int) int { return max(1, int(math.Round(float64(usual)*Scale()))) }

// Long reports whether tests play their long forms: all cases instead of a sample, or full sizes.
func Long() bool { return Scale() >= longScale }

// Seeds calls play in a subtest for each of Scaled(usual) seeds, from Seed(0) on. One that fails
// prints the command that repeats it. Seeds returns how many were played, which -run may lessen.
func Seeds(t *testing.T, usual int, play func(t *testing.T, seed uint64)) (played int) {
	t.Helper()
	for i := range uint64(Scaled(usual)) {
		seed := Seed(0) + i
		t.Run(strconv.FormatUint(seed, 10), func(t *testing.T) {
			played++
			t.Cleanup(func() {
				if t.Failed() {
					t.Log("to repeat: " + repeat(t.Name(), seed))
				}
			})
			play(t, seed)
		})
	}
	return played
}

// repeat returns the command that plays one seed of a test of this package.
func repeat(test string, seed uint64) string {
	settings := fmt.Sprintf("%s=%d", seedVariable, seed)
	if Long() { // the case may not be in the sample
		settings += fmt.Sprintf(" %s=%d", scaleVariable, longScale)
	}
	info, _ := debug.ReadBuildInfo()
	return fmt.Sprintf("%s go test -count=1 -run '%s' %s", settings,
		strings.ReplaceAll(Pattern(test), "'", "."), strings.TrimSuffix(info.Path, ".test"))
}

// Pattern returns the argument of -run or -skip that matches one test or subtest.
func Pattern(test string) string {
	return "^" + strings.ReplaceAll(regexp.QuoteMeta(test), "/", "$/^") + "$"
}

// LogFile returns REDOUBT_LOG, which is empty if nobody wants the logs.
func LogFile() string { return os.Getenv(logVariable) }

// Log returns a writer that appends to LogFile, or io.Discard.
func Log() io.Writer { return openLog() }

var openLog = sync.OnceValue(func() io.Writer {
	if LogFile() == "" {
		return io.Discard
	}
	file, err := os.OpenFile(LogFile(), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	if err != nil {
		panic(fmt.Sprintf("%s: %v", logVariable, err))
	}
	return file
})

// Server returns the program under test: REDOUBT_SERVER, or else what build makes in a directory
// of the test.
func Server(t testing.TB, build func(dir string, flags ...string) (string, error)) string {
	t.Helper()
	if path := os.Getenv(serverVariable); path != "" {
		return path
	}
	path, err := build(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	return path
}

// Tool returns the redoubt-cluster beside REDOUBT_SERVER, or else what build makes in a directory
// of the test.
func Tool(t testing.TB, build func(dir string) (string, error)) string {
	t.Helper()
	if server := os.Getenv(serverVariable); server != "" {
		path := filepath.Join(filepath.Dir(server), "redoubt-cluster")
		if _, err := os.Stat(path); err == nil {
			return path
		}
	}
	path, err := build(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	return path
}

// Need skips the test unless all of these programs are on PATH.
func Need(t testing.TB, programs ...string) {
	t.Helper()
	for _, program := range programs {
		if _, err := exec.LookPath(program); err != nil {
			Missing(t, program)
		}
	}
}

// Missing skips the test for want of a program, which the summary of make test then names.
func Missing(t testing.TB, program string) {
	t.Helper()
	t.Skip(MissingMark + program)
}
