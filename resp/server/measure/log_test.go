package measure

import (
	"testing"
	"time"
)

// Who wants to see all commands makes the log long. A full one costs each command no more than a
// short one does.
func TestLongLog(t *testing.T) {
	const limit = 500_000
	l, began := &Log{}, time.Now()
	for i := range 2 * limit {
		l.Add(Entry{}, limit)
		if took := time.Since(began); took > 30*time.Second {
			t.Fatalf("%d entries took %v", i, took)
		}
	}
	if n, oldest := l.len(), l.entries[0].ID; n != limit || oldest != limit {
		t.Errorf("there are %d entries, from %d on", n, oldest)
	}
}
