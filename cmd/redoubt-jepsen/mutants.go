package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/check"
	"github.com/redoubtdb/redoubt/jepsen/mutant"
	"github.com/redoubtdb/redoubt/resp/client"
)

// errUnnoticed is returned when a planted mistake was not found.
var errUnnoticed = errors.New("nobody has noticed some of the mistakes")

// sighting is how a mutant was found.
type sighting struct {
	Mutant  string                   `json:"mutant"`
	About   string                   `json:"about"`
	Faults  string                   `json:"faults"`
	By      map[string]time.Duration `json:"by"`              // when each workload noticed it
	Alarm   bool                     `json:"alarm,omitempty"` // the nodes have shown it (alarms.go)
	Problem string                   `json:"problem,omitempty"`
	Missed  int                      `json:"missed,omitempty"` // runs before, which noticed nothing

	Workloads []string `json:"workloads"` // that were played
	Page      string   `json:"page"`      // with the details, beside the matrix
}

// Noticed reports whether anybody has found the mutant.
func (s *sighting) Noticed() bool { return len(s.By) > 0 || s.Alarm }

// unnoticed counts the mutants that nobody has found.
func unnoticed(seen []*sighting) (n int) {
	for _, s := range seen {
		if !s.Noticed() {
			n++
		}
	}
	return n
}

// mutants runs servers with planted mistakes, one after the other, and prints which workload has
// noticed which mistake, and how soon.
func mutants(ctx context.Context, s *settings, out, progress io.Writer) error {
	chosen, err := mutant.All()
	if s.mutants != nil {
		chosen, err = mutant.Named(s.mutants...)
	}
	if err != nil {
		return err
	}
	source, err := mutant.Source()
	if err != nil {
		return err
	}
	var seen []*sighting
	for _, m := range chosen {
		fmt.Fprintf(progress, "\n%s: %s\n", m.Name, m.About)
		if why := missing(m.Faults); why != nil {
			fmt.Fprintln(progress, why)
			continue
		}
		var found *sighting
		if found, err = s.tryMutant(ctx, source, m, progress); err != nil {
			err = fmt.Errorf("%s: %w", m.Name, err)
			break // those before it are reported all the same
		}
		seen = append(seen, found)
	}
	if err == nil && len(seen) == 0 {
		return errors.New("this machine cannot have the faults that these mutants need")
	}
	printSightings(out, seen)
	if err := errors.Join(err, s.reportMutants(out, seen)); err != nil {
		return err
	}
	if unnoticed(seen) > 0 {
		return errUnnoticed
	}
	return nil
}

// mutantAttempts is how often a mistake may go unnoticed before it counts as such: some need a
// moment that does not come in every run.
const mutantAttempts = 3

// tryMutant builds a mutant and plays runs with it, each until somebody notices something.
func (s *settings) tryMutant(
	ctx context.Context, source string, m mutant.Mutant, progress io.Writer,
) (found *sighting, err error) {
	if m.Test != "" {
		return s.tryTest(ctx, source, m, progress)
	}
	own := *s
	own.system, own.eager, own.out = redoubt, true, filepath.Join(s.out, m.Name)
	if own.workloads == nil {
		own.workloads = m.Workloads
	}
	if own.faults = nil; m.Faults != "none" {
		own.faults = strings.Split(m.Faults, ",")
	}
	if err := own.adjust(m.Flags); err != nil {
		return nil, err
	}
	if err := os.MkdirAll(own.out, 0o755); err != nil {
		return nil, err
	}
	remove, err := own.build(source, m)
	defer remove()
	if err != nil {
		return nil, err
	}
	for missed := range mutantAttempts {
		found = &sighting{Mutant: m.Name, About: m.About, Faults: m.Faults,
			Workloads: own.workloads, By: make(map[string]time.Duration),
			Page: m.Name + "/" + reportFile, Missed: missed}
		r, err := play(ctx, &own, progress)
		if ctx.Err() != nil { // what was interrupted shows nothing
			return nil, ctx.Err()
		}
		if err != nil && !errors.Is(err, errFound) { // that does not count as noticed
			found.Problem = err.Error()
		}
		if r != nil {
			r.Planted = m.About
			found.search(r)
			found.dropIfLate(m.Within, r.Took)
			err = writePage(filepath.Join(own.out, reportFile), commandLine(own.again()),
				found.Problem, r)
		}
		err = errors.Join(err, os.RemoveAll(filepath.Join(own.out, string(redoubt)+"-nodes")))
		if err != nil || found.Noticed() {
			return found, err
		}
		own.seed++
	}
	return found, nil
}

// adjust takes the flags of a patch. They are some of those of the command test.
func (s *settings) adjust(flags []string) error {
	f := flag.NewFlagSet("flags of a patch", flag.ContinueOnError)
	f.SetOutput(io.Discard) // the error says enough
	f.IntVar(&s.clients, "clients", s.clients, "")
	f.IntVar(&s.rate, "rate", s.rate, "")
	f.IntVar(&s.seconds, "seconds", s.seconds, "")
	f.BoolVar(&s.move, "move", s.move, "")
	return f.Parse(flags)
}

// search looks for the mistake in what a run has shown.
func (s *sighting) search(r *result) {
	for _, h := range r.histories {
		if at, ok := noticed(h.Ops()); ok {
			s.By[h.Workload.Name] = at
		}
		for _, f := range slices.Concat(h.Wrong(), unanswered(h.Ops(), r.disturbed(), r.Took),
			r.gaps(h.Ops())) {
			if at, ok := s.By[h.Workload.Name]; !ok || f.At < at {
				s.By[h.Workload.Name] = f.At
			}
		}
	}
	s.Alarm = slices.ContainsFunc(r.Findings, func(f check.Finding) bool {
		return f.Name == alarmName
	})
}

// dropIfLate counts a mistake as unnoticed if nobody has noticed it within a limit; 0 is no limit.
// An alarm has no time of its own, so it gets that of the run's end.
func (s *sighting) dropIfLate(within, took time.Duration) {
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

// build makes a server with mistakes, and has the runs of these settings use it.
func (s *settings) build(source string, planted ...mutant.Mutant) (remove func(), err error) {
	work, err := os.MkdirTemp("", "redoubt-jepsen")
	if err != nil {
		return func() {}, err
	}
	s.server = filepath.Join(work, "redoubt-server")
	return func() { _ = os.RemoveAll(work) }, mutant.Build(source, work, s.server, planted...)
}

// noticed returns the moment from which on a history shows that something is wrong.
func noticed(ops []check.Op) (at time.Duration, ok bool) {
	if len(check.All(ops)) == 0 {
		return 0, false
	}
	from, to := time.Duration(0), time.Duration(0)
	for _, o := range ops {
		to = max(to, o.Ended)
	}
	const exact = 100 * time.Millisecond
	for to-from > exact {
		if middle := (from + to) / 2; len(check.All(knownAt(ops, middle))) > 0 {
			to = middle
		} else {
			from = middle
		}
	}
	return to, true
}

// knownAt returns what was known of a history at some moment.
func knownAt(ops []check.Op, t time.Duration) (known []check.Op) {
	for _, o := range ops {
		if o.Began > t {
			continue
		}
		if o.Ended > t {
			if o.Steps[0].Do == check.Hear {
				continue // it is told as a whole
			}
			o.Outcome, o.Ended = client.Unknown, t
		}
		known = append(known, o)
	}
	return known
}

// reportMutants writes the matrix for people and for programs.
func (s *settings) reportMutants(out io.Writer, seen []*sighting) error {
	page := filepath.Join(s.out, "mutants.html")
	command := commandLine(s.again())
	printReport(out, page, command)
	f, err := os.Create(page)
	if err != nil {
		return err
	}
	err = render(f, "mutants.html", struct {
		Workloads []string
		Seen      []*sighting
		Command   string
	}{played(seen), seen, command})
	all := results{Date: time.Now().UTC(), Args: s.again(), Verdict: good}
	if unnoticed(seen) > 0 {
		all.Verdict = wrong
	}
	return errors.Join(err, f.Close(), writeJSON(filepath.Join(s.out, mutantsFile), seen),
		writeJSON(filepath.Join(s.out, resultsFile), all))
}

// played returns the workloads that any of the mutants was tried with.
func played(seen []*sighting) (workloads []string) {
	for _, f := range seen {
		workloads = append(workloads, f.Workloads...)
	}
	slices.Sort(workloads)
	return slices.Compact(workloads)
}

// printSightings prints the matrix of mutants and workloads, with seconds. A dot is a workload that
// has noticed nothing.
func printSightings(out io.Writer, seen []*sighting) {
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
