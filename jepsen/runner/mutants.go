package runner

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/check"
	"github.com/redoubtdb/redoubt/jepsen/mutant"
	"github.com/redoubtdb/redoubt/jepsen/report"
	"github.com/redoubtdb/redoubt/resp/client"
)

// errUnnoticed is returned when a planted mistake was not found.
var errUnnoticed = errors.New("nobody has noticed some of the mistakes")

// Mutants runs servers with planted mistakes, one after the other, and prints which workload has
// noticed which mistake, and how soon.
func Mutants(ctx context.Context, s *Settings, out, progress io.Writer) error {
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
	var seen []*report.Sighting
	for _, m := range chosen {
		fmt.Fprintf(progress, "\n%s: %s\n", m.Name, m.About)
		if why := missing(m.Faults); why != nil {
			fmt.Fprintln(progress, why)
			continue
		}
		var found *report.Sighting
		if found, err = s.tryMutant(ctx, source, m, progress); err != nil {
			err = fmt.Errorf("%s: %w", m.Name, err)
			break // those before it are reported all the same
		}
		seen = append(seen, found)
	}
	if err == nil && len(seen) == 0 {
		return errors.New("this machine cannot have the faults that these mutants need")
	}
	report.PrintSightings(out, seen)
	if err := errors.Join(err, report.WriteMutants(out, s.Out, s.Args(), seen)); err != nil {
		return err
	}
	if report.Unnoticed(seen) > 0 {
		return errUnnoticed
	}
	return nil
}

// mutantAttempts is how often a mistake may go unnoticed before it counts as such: some need a
// moment that does not come in every run.
const mutantAttempts = 3

// tryMutant builds a mutant and plays runs with it, each until somebody notices something.
func (s *Settings) tryMutant(
	ctx context.Context, source string, m mutant.Mutant, progress io.Writer,
) (found *report.Sighting, err error) {
	if m.Test != "" {
		return s.tryTest(ctx, source, m, progress)
	}
	own := *s
	own.System, own.eager, own.Out = report.Redoubt, true, filepath.Join(s.Out, m.Name)
	if own.workloads == nil {
		own.workloads = m.Workloads
	}
	if own.Faults = nil; m.Faults != "none" {
		own.Faults = strings.Split(m.Faults, ",")
	}
	if err := own.adjust(m.Flags); err != nil {
		return nil, err
	}
	if err := os.MkdirAll(own.Out, 0o755); err != nil {
		return nil, err
	}
	remove, err := own.build(source, m)
	defer remove()
	if err != nil {
		return nil, err
	}
	for missed := range mutantAttempts {
		found = &report.Sighting{Mutant: m.Name, About: m.About, Faults: m.Faults,
			Workloads: own.workloads, By: make(map[string]time.Duration),
			Page: m.Name + "/" + report.PageFile, Missed: missed}
		r, err := play(ctx, &own, progress)
		if ctx.Err() != nil { // what was interrupted shows nothing
			return nil, ctx.Err()
		}
		if err != nil && !errors.Is(err, errFound) { // that does not count as noticed
			found.Problem = err.Error()
		}
		if r != nil {
			r.Planted = m.About
			r.search(found)
			found.DropIfLate(m.Within, r.Took)
			err = report.WritePage(filepath.Join(own.Out, report.PageFile),
				report.CommandLine(own.Args()), found.Problem, r.Result)
		}
		err = errors.Join(err, os.RemoveAll(own.nodesDir()))
		if err != nil || found.Noticed() {
			return found, err
		}
		own.Seed++
	}
	return found, nil
}

// adjust takes the flags of a patch. They are some of those of the command test.
func (s *Settings) adjust(flags []string) error {
	f := flag.NewFlagSet("flags of a patch", flag.ContinueOnError)
	f.SetOutput(io.Discard) // the error says enough
	f.IntVar(&s.Clients, "clients", s.Clients, "")
	f.IntVar(&s.Rate, "rate", s.Rate, "")
	f.IntVar(&s.Seconds, "seconds", s.Seconds, "")
	f.BoolVar(&s.Move, "move", s.Move, "")
	f.BoolVar(&s.Standalone, "standalone", s.Standalone, "")
	return f.Parse(flags)
}

// search looks for the mistake in what a run has shown.
func (r *playedRun) search(s *report.Sighting) {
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

// build makes a server with mistakes, and has the runs of these settings use it.
func (s *Settings) build(source string, planted ...mutant.Mutant) (remove func(), err error) {
	work, err := os.MkdirTemp("", "redoubt-jepsen")
	if err != nil {
		return func() {}, err
	}
	s.Server = filepath.Join(work, "redoubt-server")
	return func() { _ = os.RemoveAll(work) }, mutant.Build(source, work, s.Server, planted...)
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
