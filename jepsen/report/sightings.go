package report

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"text/tabwriter"
	"time"
)

// Sighting is how a mutant was found.
type Sighting struct {
	Mutant  string                   `json:"mutant"`
	About   string                   `json:"about"`
	Faults  string                   `json:"faults"`
	By      map[string]time.Duration `json:"by"`              // when each workload noticed it
	Alarm   bool                     `json:"alarm,omitempty"` // the nodes have shown it
	Problem string                   `json:"problem,omitempty"`
	Missed  int                      `json:"missed,omitempty"` // runs before, which noticed nothing

	Workloads []string `json:"workloads"` // that were played
	Page      string   `json:"page"`      // with the details, beside the matrix
}

// Noticed reports whether anybody has found the mutant.
func (s *Sighting) Noticed() bool { return len(s.By) > 0 || s.Alarm }

// Unnoticed counts the mutants that nobody has found.
func Unnoticed(seen []*Sighting) (n int) {
	for _, s := range seen {
		if !s.Noticed() {
			n++
		}
	}
	return n
}

// DropIfLate counts a mistake as unnoticed if nobody has noticed it within a limit; 0 is no limit.
// An alarm has no time of its own, so it gets that of the run's end.
func (s *Sighting) DropIfLate(within, took time.Duration) {
	times := slices.Collect(maps.Values(s.By))
	if s.Alarm {
		times = append(times, took)
	}
	if within == 0 || len(times) == 0 || slices.Min(times) <= within {
		return
	}
	s.Problem = fmt.Sprintf("It was noticed after %.1f s, and has to be within %v.",
		slices.Min(times).Seconds(), within)
	s.By, s.Alarm = nil, false
}

// WriteMutants writes the matrix into a directory, for people and for programs.
func WriteMutants(out io.Writer, dir string, args []string, seen []*Sighting) error {
	page := filepath.Join(dir, "mutants.html")
	command := CommandLine(args)
	printReport(out, page, command)
	f, err := os.Create(page)
	if err != nil {
		return err
	}
	err = render(f, "mutants.html", struct {
		Workloads []string
		Seen      []*Sighting
		Command   string
	}{played(seen), seen, command})
	all := results{Date: time.Now().UTC(), Args: args, Verdict: good}
	if Unnoticed(seen) > 0 {
		all.Verdict = wrong
	}
	return errors.Join(err, f.Close(), writeJSON(filepath.Join(dir, mutantsFile), seen),
		writeJSON(filepath.Join(dir, resultsFile), all))
}

// played returns the workloads that any of the mutants was tried with.
func played(seen []*Sighting) (workloads []string) {
	for _, f := range seen {
		workloads = append(workloads, f.Workloads...)
	}
	slices.Sort(workloads)
	return slices.Compact(workloads)
}

// PrintSightings prints the matrix of mutants and workloads, with seconds. A dot is a workload that
// has noticed nothing.
func PrintSightings(out io.Writer, seen []*Sighting) {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintf(w, "mistake\tfaults\t%s\tnodes\n", strings.Join(played(seen), "\t"))
	for _, f := range seen {
		fmt.Fprintf(w, "%s\t%s", f.Mutant, f.Faults)
		for _, name := range played(seen) {
			at, ok := f.By[name]
			switch {
			case ok:
				fmt.Fprintf(w, "\t%.1f", at.Seconds())
			case slices.Contains(f.Workloads, name):
				fmt.Fprint(w, "\t·")
			default:
				fmt.Fprint(w, "\t")
			}
		}
		fmt.Fprintf(w, "\t%s\n", map[bool]string{true: "yes", false: "·"}[f.Alarm])
	}
	_ = w.Flush()
	for _, f := range seen {
		if !f.Noticed() {
			fmt.Fprintf(out, "NOBODY HAS NOTICED %s: %s %s\n", f.Mutant, f.About, f.Problem)
		} else if f.Missed > 0 {
			fmt.Fprintf(out, "%s was noticed only in run %d; the seconds are of that run\n", f.Mutant,
				f.Missed+1)
		}
	}
}
