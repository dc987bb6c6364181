package persistence

import (
	"errors"
	"testing"
)

// After a restart of the machine the numbers may be old ones. A process that opens them and ends
// before it has written any, as when it is killed while it reads the log, does not change that.
func TestMarksAreNotKeptUntilWritten(t *testing.T) {
	dir := t.TempDir()
	if err := createMarks(dir); err != nil { // they are of no boot, so not of this one
		t.Fatal(err)
	}
	for i, start := range []struct{ kept, writes bool }{{false, false}, {false, true}, {true, false}} {
		f, err := openMarks(dir, nil)
		if err != nil {
			t.Fatal(err)
		}
		if f.marks.Kept() != start.kept {
			t.Errorf("start %d: kept is %v", i, f.marks.Kept())
		}
		if start.writes {
			f.marks.Store(0, 1)
		}
		if err := errors.Join(f.marks.Flush(), f.Close()); err != nil {
			t.Fatal(err)
		}
	}
}
