// Package sweep finds the commands that cost Redoubt much more processor time than Redis.
//
// Its job: to have a case for every command, and to run it on servers that somebody else has
// started. Not its job: to print, or to compare replies.
//
// A case is an operation of one or a few commands. Each server gets the same batch of operations,
// over one connection, in pipelines of 128. What the operations need, such as an element for each
// pop, is made before the batch and is not timed. What counts is the clock of the server's process,
// which has nanoseconds and includes all threads. Trial batches find a length that takes the
// slowest server about 5 ms. Then the servers take turns for some rounds, and a case's figure is
// the sum of its rounds. A collection of garbage or a snapshot can fall into so short a time, so a
// case with a high ratio is measured anew with longer batches, and that figure counts.
//
// An error reply fails a case. So does a reply that shows no work, unless the case allows it.
package sweep

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"regexp"
	"slices"
	"time"

	"github.com/redoubtdb/redoubt/fsm/command"
)

const (
	batchTime       = 5 * time.Millisecond // with its preparation, at scale 1
	maxBatch        = 1 << 14              // operations at scale 1
	firstBatch      = 2                    // operations
	maxGrowth       = 24                   // from one trial batch to the next
	suspectRatio    = 3                    // above it a case is measured anew
	suspectStretch  = 3                    // with batches that are so much longer
	pipelineLength  = 128                  // operations
	wrappedTogether = 8                    // operations in a transaction or a script
)

// Server is a process that holds all slots. The sweep deletes its keys and functions.
type Server struct {
	Name string
	Pid  int
	Dial func(context.Context) (net.Conn, error)

	// For the tools.
	Addr string
	Dir  string // where it keeps dump.rdb, if it does
	Tool string // the redoubt-cluster of its build
}

// Wrap says what stands around the operations.
type Wrap int

// The values of Wrap.
const (
	Alone Wrap = iota
	InMulti
	InScript
)

// Way is how operations reach the servers.
type Way struct {
	Name       string
	Wrap       Wrap
	Standalone bool     // the servers do not present a cluster
	Ours       []Server // builds of Redoubt; the first is the one in question
	Rivals     []Server // a case is compared with the first that can run it
}

func (w Way) takes(c *Case) bool {
	switch {
	case c.cluster && w.Standalone:
		return false
	case w.Wrap == InMulti:
		return !c.alone && c.flags&command.NoMulti == 0
	case w.Wrap == InScript:
		return !c.alone && c.flags&command.NoScript == 0
	}
	return true
}

// Options say what is measured, and for how long.
type Options struct {
	Seed   uint64
	Rounds int
	Scale  float64        // factor for the length of batches
	Only   *regexp.Regexp // matches the name of a way, a blank and the title of a case
}

// Result is the processor time for one operation of a case, in seconds.
type Result struct {
	Title  string
	Rival  string
	Theirs float64
	Ours   []float64 // in the order of Way.Ours
	Err    error     // the case has failed, and has no figures
}

// Ratio is the cost of the first build of Redoubt, divided by the rival's.
func (r Result) Ratio() float64 { return r.Ours[0] / r.Theirs }

// WorstFirst sorts results. Those that have failed come last.
func WorstFirst(results []Result) {
	rank := func(r Result) float64 {
		if r.Err != nil {
			return 0
		}
		return r.Ratio()
	}
	slices.SortStableFunc(results, func(a, b Result) int { return cmp.Compare(rank(b), rank(a)) })
}

// Select returns the cases that the options choose for a way.
func (o Options) Select(cases []Case, w Way) []Case {
	return slices.DeleteFunc(slices.Clone(cases), func(c Case) bool {
		return !w.takes(&c) || !o.Only.MatchString(w.Name+" "+c.Title)
	})
}

// Measure runs one case.
func (o Options) Measure(ctx context.Context, w Way, c Case) Result {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	r := Result{Title: c.Title}
	runs, err := o.begin(ctx, w, &c)
	if err == nil {
		err = o.compare(runs, &r)
	}
	if err == nil && r.Ratio() > suspectRatio {
		o.Scale *= suspectStretch
		err = o.compare(runs, &r)
	}
	r.Err = err
	return r
}

// begin tries a case on the servers, and returns its runs: a rival's, and then ours.
func (o Options) begin(ctx context.Context, w Way, c *Case) (runs []*run, err error) {
	var refusals error
	for _, s := range w.Rivals {
		r, err := newRun(ctx, s, c, w.Wrap, o.Seed)
		if err == nil {
			runs = append(runs, r)
			break
		}
		refusals = errors.Join(refusals, fmt.Errorf("%s: %w", s.Name, err))
	}
	if runs == nil {
		return nil, fmt.Errorf("no rival runs it: %w", refusals)
	}
	for _, s := range w.Ours {
		r, err := newRun(ctx, s, c, w.Wrap, o.Seed)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", s.Name, err)
		}
		runs = append(runs, r)
	}
	return runs, nil
}

// compare finds the length of a batch, and measures the rounds.
func (o Options) compare(runs []*run, r *Result) error {
	n, err := o.batchLength(runs)
	sums := make([]float64, len(runs))
	for round := 0; round < o.Rounds && err == nil; round++ {
		err = inTurn(runs, n)
		for i, run := range runs {
			sums[i] += run.last.timed.Seconds() / float64(n*o.Rounds)
		}
	}
	r.Rival, r.Theirs, r.Ours = runs[0].Name, sums[0], sums[1:]
	return err
}

// batchLength runs longer and longer batches, until one tells how many operations fit.
func (o Options) batchLength(runs []*run) (int, error) {
	for {
		n, longest := runs[0].last.operations, time.Duration(0)
		for _, r := range runs {
			longest = max(longest, r.last.all)
		}
		fit := int(o.Scale * min(maxBatch, float64(n)*float64(batchTime)/float64(longest)))
		if fit <= n*maxGrowth {
			return max(firstBatch, fit), nil
		}
		if err := inTurn(runs, n*maxGrowth); err != nil {
			return 0, err
		}
	}
}

func inTurn(runs []*run, operations int) error {
	for _, r := range runs {
		if err := r.batch(operations); err != nil {
			return fmt.Errorf("%s: %w", r.Name, err)
		}
	}
	return nil
}
