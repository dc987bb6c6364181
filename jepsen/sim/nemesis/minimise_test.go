package nemesis

import (
	"bytes"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/mutant"
	"github.com/redoubtdb/redoubt/jepsen/tier"
)

// lossySchedule loses writes by one of its steps: the operator has chosen not to sync.
const lossySchedule = `
cluster seed=1 hosts=3 masters=1 spares=0 trip=0s disk=0s --appendfsync no
100ms failover 1 - 0s
200ms save 0,2 - 0s
500ms power 0,1,2 - 0s
600ms start 0,1,2 - 0s
`

var minimiseFlag = flag.String("minimise", "", "a file with a schedule that fails, or its log")

// TestMinimise cuts the schedule of -minimise down to the steps that matter, and writes the result
// beside that file. A schedule has to pass five times, times the scale, before that is believed.
//
// Without a file it does that for lossySchedule. A result that is worth keeping goes into
// testdata/schedules, with a comment on what it has found.
func TestMinimise(t *testing.T) {
	path := *minimiseFlag
	if path == "" {
		s, err := ParseSchedule(lossySchedule)
		if err != nil {
			t.Fatal(err)
		}
		if s = Minimise(s, failsIn(t, 2)); len(s.Steps) != 1 || s.Steps[0].Kind != KindPower {
			t.Errorf("what is left is\n%v", s)
		}
		return
	}
	s, fails := readSchedule(t, path), failsIn(t, tier.Scaled(5))
	if !fails(s) {
		t.Fatal("the schedule does not fail; REDOUBT_SCALE plays it more often")
	}
	s, path = Minimise(s, fails), path+".schedule"
	if err := os.WriteFile(path, []byte(s.String()), 0o644); err != nil {
		t.Fatal(err)
	}
	fmt.Fprintf(os.Stderr, "%s has what is left:\n%v", path, s)
}

// failsIn returns a function that plays a schedule until it fails, so many times at most. Each run
// has a process of its own, since one that fails would fail this test too.
func failsIn(t *testing.T, runs int) func(*Schedule) bool {
	t.Helper()
	path := filepath.Join(t.TempDir(), "schedule")
	return func(s *Schedule) bool {
		if err := os.WriteFile(path, []byte(s.String()), 0o644); err != nil {
			t.Fatal(err)
		}
		for range runs {
			cmd := exec.Command(os.Args[0], "-test.run", "^TestRandomSchedules$", "-schedule", path)
			cmd.Env = append(os.Environ(), "REDOUBT_SCALE=", "REDOUBT_LOG=")
			out, err := cmd.CombinedOutput()
			if bytes.Contains(out, []byte(mutant.Finding)) {
				t.Logf("it fails with %d steps", len(s.Steps))
				return true
			}
			if err != nil {
				t.Fatalf("%v: %s", err, out)
			}
		}
		return false
	}
}

// Whichever steps a failure needs, they are what is left.
func TestMinimiseLeavesWhatIsNeeded(t *testing.T) {
	const steps = 7
	for set := range 1 << steps {
		var all, needed []Step
		for i := range steps {
			all = append(all, Step{At: time.Duration(i)})
			if set>>i&1 == 1 {
				needed = append(needed, all[i])
			}
		}
		same := func(a, b Step) bool { return a.At == b.At }
		got := Minimise(&Schedule{Steps: all}, func(s *Schedule) bool {
			return !slices.ContainsFunc(needed, func(st Step) bool {
				return !slices.ContainsFunc(s.Steps, func(o Step) bool { return same(st, o) })
			})
		})
		if !slices.EqualFunc(got.Steps, needed, same) {
			t.Errorf("%v are needed, and %v are left", needed, got.Steps)
		}
	}
}
