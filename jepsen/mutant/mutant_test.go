package mutant

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// load returns all mistakes, and the source that they are for.
func load(t *testing.T) (source string, all []Mutant) {
	t.Helper()
	all, err := All()
	if err != nil {
		t.Fatal(err)
	}
	if source, err = Source(); err != nil {
		t.Fatal(err)
	}
	return source, all
}

// TestMutantsCompile builds a server with all mistakes at once.
func TestMutantsCompile(t *testing.T) {
	source, all := load(t)
	dir := t.TempDir()
	if err := Build(source, dir, filepath.Join(dir, "server"), all...); err != nil {
		t.Fatal(err)
	}
}

// Each mistake still finds its place in the source, and its test is still there. redoubt-jepsen
// mutants shows whether they are noticed.
func TestMutantsFit(t *testing.T) {
	source, all := load(t)
	if _, err := plant(source, all); err != nil {
		t.Fatal(err)
	}
	for _, m := range all {
		if m.Test != "" && !hasTest(t, filepath.Join(source, m.Package), m.Test) {
			t.Errorf("%s: there is no %s in %s", m.Name, m.Test, m.Package)
		}
	}
}

func hasTest(t *testing.T, dir, name string) bool {
	files, err := filepath.Glob(filepath.Join(dir, "*_test.go"))
	if err != nil {
		t.Fatal(err)
	}
	return slices.ContainsFunc(files, func(file string) bool {
		text, err := os.ReadFile(file)
		return err == nil && bytes.Contains(text, []byte("func "+name+"("))
	})
}

// The edits for stalls still find their places, that in Go's runtime too. The whole build takes
// minutes, and is left to redoubt-jepsen stalls.
func TestStallsFit(t *testing.T) {
	source, err := Source()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := plantWithStalls(source, nil); err != nil {
		t.Fatal(err)
	}
}

// Each statement gets a call with a number of its own, and stays in its line.
func TestWithStalls(t *testing.T) {
	const text = `package p
func f(c chan int) {
	@loop: for i := 0; i < 3; i++ {
		@select {
		case n := <-c:
			@switch n {
			case 1: @break loop
			}
		default:
			@go func() { @c <- 1 }()
		}
	}
}`
	want := strings.Replace(text, "\n", `; import _stall "`+modulePath+`/jepsen/stall"`+"\n", 1)
	for n := 7; strings.Contains(want, "@"); n++ {
		want = strings.Replace(want, "@", fmt.Sprintf("_stall.Point(%d); ", n), 1)
	}
	if got, err := withStalls(strings.ReplaceAll(text, "@", ""), new(7)); got != want {
		t.Errorf("got %s, %v\nwant %s", got, err, want)
	}
}
