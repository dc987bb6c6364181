package main

import (
	"io"
	"os"
	"path/filepath"
	"testing"
)

// logrotate renames the file and, as redis-server needs none, sends no signal.
func TestLogIsRotated(t *testing.T) {
	name := filepath.Join(t.TempDir(), "log")
	w, closeLog, err := openLog(name)
	if err != nil {
		t.Fatal(err)
	}
	defer closeLog()
	for _, line := range []string{"first", "second", "third"} {
		if _, err := io.WriteString(w, line); err != nil {
			t.Fatal(err)
		}
		if got, err := os.ReadFile(name); string(got) != line {
			t.Fatalf("the file has %q, not %q; %v", got, line, err)
		}
		if err := os.Rename(name, name+".1"); err != nil {
			t.Fatal(err)
		}
		if line == "second" { // logrotate may also make the next file itself
			if err := os.WriteFile(name, nil, 0o644); err != nil {
				t.Fatal(err)
			}
		}
	}
}
