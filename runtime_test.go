package redoubt_test

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// tried is the constraint of the files that rely on the inside of Go's runtime, and plain are those
// of the files that replace them. See cmd/redoubt-server/tuning/DESIGN.md.
const tried = "//go:build !go1.28 && !plainruntime"

var plain = []string{
	"//go:build go1.28 || plainruntime", "//go:build !linux || go1.28 || plainruntime",
}

// All such files change over at the same release of Go, since a slow sysmon needs syncs that do not
// rely on it. No go:linkname stands outside of them.
func TestRuntimeInternalsHaveOneSwitch(t *testing.T) {
	linkname := regexp.MustCompile(`(?m)^//go:linkname `)
	switched := regexp.MustCompile(`^//go:build .*(plainruntime|go1\.)`)
	seen := 0
	err := filepath.WalkDir(".", func(path string, _ fs.DirEntry, err error) error {
		if err != nil || filepath.Ext(path) != ".go" {
			return err
		}
		b, err := os.ReadFile(path)
		switch first, _, _ := strings.Cut(string(b), "\n"); {
		case first == tried:
			seen++
		case linkname.Match(b):
			t.Errorf("%s has a go:linkname, and does not begin with %q", path, tried)
		case switched.MatchString(first) && !slices.Contains(plain, first):
			t.Errorf("%s begins with %q, unlike the other files", path, first)
		}
		return err
	})
	if err != nil || seen == 0 {
		t.Errorf("%d files begin with %q (%v)", seen, tried, err)
	}
}
