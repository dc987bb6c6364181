package health

import (
	"slices"
	"testing"
)

// The suggested command replaces a machine only if all of its nodes are down.
func TestWhatToReplace(t *testing.T) {
	for want, dead := range map[string][]int{
		"c:7003 NEW-HOST:PORT": {3}, "c NEW-HOST:PORT NEW-HOST:PORT": {3, 4},
	} {
		w := newWorld(t, 1, "a b d c c")
		w.kill(dead...)
		found := Judge(w.Observation).Findings
		want = "redoubt-cluster replace --addr a:7000 " + want
		if !slices.ContainsFunc(found, func(f Finding) bool { return f.Command == want }) {
			t.Errorf("no %q in %+v", want, found)
		}
	}
}
