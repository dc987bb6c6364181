package mutant

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

// TestMutantsFit builds a server with all mistakes at once: each still finds its place in the
// source, and compiles, and its test is still there. redoubt-jepsen mutants shows whether they are
// noticed.
func TestMutantsFit(t *testing.T) {
	all, err := All()
	if err != nil {
		t.Fatal(err)
	}
	source, err := Source()
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	if err := Build(source, dir, filepath.Join(dir, "server"), all...); err != nil {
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
