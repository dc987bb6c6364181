// Package runner plays what redoubt-jepsen is asked for: it starts a cluster of real processes,
// disturbs it while clients work, and judges what they were told. test.go tells a run from
// beginning to end. The other commands are built on that, but for Stalls, which runs tests.
package runner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/check"
	"github.com/redoubtdb/redoubt/jepsen/proc"
	"github.com/redoubtdb/redoubt/jepsen/report"
	"github.com/redoubtdb/redoubt/jepsen/workload"
)

// A run, from beginning to end (play):
//
//  1. Nodes start and form a cluster, on a network that this process controls (package proc).
//  2. The clients of all workloads begin, and keep a history of what they are told (package
//     workload). Beside them the mover migrates their slots (mover.go).
//  3. The disturber plays the faults in turn (disturber.go). After each one it waits until the
//     cluster is in order again.
//  4. The clients stop, and every key is read once more.
//  5. The histories are judged (judge.go, package check). Redoubt also has to have served in time
//     (calm.go) and only with a majority (majority.go), its members have to be alike, and its nodes
//     free of alarms and leaks (alarms.go).
//  6. The account, the page and the results are written (package report).
//
// A finding is something that the store has done wrong. An error means that the run shows nothing,
// as when a fault had no effect. A run can have both, and then the findings decide.

const (
	answerTimeout = 2 * time.Second
	finishTimeout = time.Minute // for the reads in the end
	leastWrites   = 2           // acknowledged a second in each workload, or the run shows nothing
	plantedWrites = 200         // by then a reader has met what was hidden
)

// errInterrupted is returned by what a signal has ended.
var errInterrupted = errors.New("interrupted")

// playedRun is the result of a run, with what it takes to judge it.
type playedRun struct {
	*report.Result
	histories []*workload.History
	busy      []report.Fault // when the machine was too busy for nodes to answer in time
}

// newResult begins the result of a run. It says what was planted, lest the store be blamed for it.
func (s *Settings) newResult() *playedRun {
	r := &playedRun{Result: &report.Result{System: s.System}}
	if s.Plant {
		r.Planted = "the clients of each workload were told something wrong, mostly of one write."
	}
	return r
}

// disturbed is when answers could not be expected.
func (r *playedRun) disturbed() []report.Fault { return slices.Concat(r.Faults, r.busy) }

// Test is one run, its account and its page.
func Test(ctx context.Context, s *Settings, out, progress io.Writer) error {
	r, err := play(ctx, s, progress)
	if r == nil {
		return err
	}
	report.PrintAccounts(out, r.Accounts)
	report.PrintFindings(out, r.Findings)
	if r.Planted != "" {
		fmt.Fprintln(out, "Planted:", r.Planted)
	}
	fmt.Fprintf(out, "No slot was without service for more than %.1f s.\n", r.Pause.Seconds())
	if err = report.Write(out, s.Out, s.Args(), err, r.Result); err != nil {
		return err
	}
	fmt.Fprintln(out, "Nothing acknowledged was lost, and nothing that was read is impossible.")
	return nil
}

// note tells what goes on.
type note func(format string, args ...any)

// notes writes them, with the time since began.
func notes(progress io.Writer, began *time.Time) note {
	return func(format string, args ...any) {
		fmt.Fprintf(progress, "%5.1f s  %s\n", time.Since(*began).Seconds(),
			fmt.Sprintf(format, args...))
	}
}

// play runs a cluster, its clients and its faults, and judges what the clients were told. A run
// that has begun and could not be finished returns both a result and an error.
func play(ctx context.Context, s *Settings, progress io.Writer) (r *playedRun, err error) {
	if s.Addr != "" {
		return visit(ctx, s, progress)
	}
	began := time.Now()
	note := notes(progress, &began)
	nodes := s.nodesDir() // an earlier run may have left them
	if err := errors.Join(os.RemoveAll(nodes), os.MkdirAll(nodes, 0o755)); err != nil {
		return nil, err
	}
	if s.need(clocks) && s.Command != "mutants" { // those are built already
		remove, err := s.buildClock(note)
		defer remove()
		if err != nil {
			return nil, err
		}
	}
	note("%v: starting %s", s.System, s.shape())
	d := &disturber{
		system: s.System, masters: s.Masters,
		rand: rand.New(rand.NewPCG(s.Seed, 0)), note: note, next: cmp.Or(s.Next, s.Server),
	}
	if err := d.start(s, nodes); err != nil {
		return nil, errors.Join(err, d.close())
	}
	defer func() {
		err = errors.Join(err, d.close())
		if err == nil && (s.System == report.Redis || r.Total().Wrong() == 0) {
			err = os.RemoveAll(nodes) // otherwise their logs may tell why
		}
	}()
	began = time.Now()
	note("the cluster serves; clients begin: %s", strings.Join(s.workloads, ", "))
	d.began = began
	r = s.newResult()
	r.Shape = s.shape()
	files := openFiles(d.cluster)
	ports := standalonePorts(d.cluster)
	histories, err := load(ctx, s, d, ports, r)
	r.Took = time.Since(began)
	if err == nil {
		note("clients have stopped; reading everything once more")
		err = finish(ctx, histories)
	}
	if err == nil {
		r.Findings, err = s.examine(ctx, d.cluster, files)
	}
	if s.System == report.Redoubt {
		logs := readLogs(d.cluster)
		r.Findings = slices.Concat(endings(err), r.Findings, logs.alarms(), logs.secondLeaders(),
			longOutages(r.Faults, r.busy), minorities(r.Faults), redirections(ports, began))
		r.Events = logs.events()
		note("%s", r.Events)
	}
	return r, errors.Join(err, r.judge(s, histories))
}

// examine asks the nodes, when the clients have gone, whether all is in order. files is how many
// each had open in the beginning. Ctrl-C ends the nodes too, so what they say, or fail to say,
// after ctx has ended is no finding.
func (s *Settings) examine(
	ctx context.Context, c *proc.Cluster, files []int,
) (found []check.Finding, err error) {
	if s.System == report.Redoubt {
		if found, err = compareMembers(ctx, c); err != nil {
			return nil, err
		}
		found = append(found, leaks(ctx, c, files)...)
		if len(s.Extra) == 0 { // they may say when snapshots are taken
			err = s.lacksSnapshots(ctx, c)
		}
	}
	if s.Move && err == nil {
		found = append(found, scattered(ctx, c)...)
	}
	if ctx.Err() != nil {
		return found, errInterrupted
	}
	return found, err
}

// staysFalse reports whether a condition does not come true in time. It gives up when ctx ends,
// and reports false then.
func staysFalse(ctx context.Context, limit time.Duration, cond func() bool) bool {
	return !proc.Until(limit, func() bool { return ctx.Err() != nil || cond() })
}

// lacksSnapshots returns an error if a node has no snapshot, though several have been due.
func (s *Settings) lacksSnapshots(ctx context.Context, c *proc.Cluster) error {
	const several = 4
	for i := range c.Len() {
		applied, _ := strconv.Atoi(c.Info(i, "raft_applied_index", "INFO", "raft"))
		if applied > several*s.snapshotEntries() && staysFalse(ctx, settleTimeout, func() bool {
			return c.Info(i, "raft_snapshot_index", "INFO", "raft") != "0"
		}) {
			return fmt.Errorf("%s has taken no snapshot in %d entries", c.Addr(i), applied)
		}
	}
	return nil
}

// finish reads everything once more.
func finish(ctx context.Context, histories []*workload.History) (err error) {
	ctx, cancel := context.WithTimeout(ctx, finishTimeout)
	defer cancel()
	for _, h := range histories {
		err = errors.Join(err, h.Finish(ctx))
	}
	return err
}

// load has clients work while the faults are played, and notes in r what was done to the nodes.
func load(
	ctx context.Context, s *Settings, d *disturber, ports *workload.Standalone, r *playedRun,
) ([]*workload.History, error) {
	working, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	histories, end := s.startClients(working, workload.Options{
		Dial: proc.Dial, Addrs: d.cluster.Addrs(), Began: d.began, Replicas: s.Replicas,
		Standalone: ports,
	}, "")
	m := &mover{cluster: d.cluster, rand: rand.New(rand.NewPCG(s.Seed, 1))}
	var others sync.WaitGroup
	others.Go(func() { r.busy = busyTimes(working, d.cluster.Dir, d.began) })
	if s.Move {
		others.Go(func() { m.run(working) })
	}
	if s.eager {
		others.Go(func() { judgeMeanwhile(working, d.cluster, histories, stop) })
	}
	var err error
	if r.Faults, err = d.play(working, s.Faults, s.Seconds); err == nil {
		err = s.awaitProgress(working, histories, m)
	}
	if err == nil {
		err = errors.Join(awaitBatch(working, d.cluster, histories), d.allRun())
	}
	if errors.Is(context.Cause(working), errFound) {
		err = errFound
	}
	stop(nil)
	others.Wait()
	if s.Move {
		r.Moves = m.String()
		d.note("%v", m)
	}
	if s.Move && m.moved.Load() == 0 && err == nil {
		err = errNothingMoved
	}
	end()
	return histories, err
}

// errFound ends a run that was to stop at its first finding.
var errFound = errors.New("something wrong was found, so the run has ended")

// judgeMeanwhile judges the histories again and again, and stops the run when one shows something
// wrong.
func judgeMeanwhile(ctx context.Context, c *proc.Cluster, histories []*workload.History,
	stop context.CancelCauseFunc) {
	for wait(ctx, time.Second) == nil {
		if len(readLogs(c).alarms()) > 0 || slices.ContainsFunc(histories,
			func(h *workload.History) bool { return len(h.Judge()) > 0 }) {
			stop(errFound)
		}
	}
}

// awaitProgress waits until each workload has enough writes and a slot has moved, which takes
// longer on a busy machine. If they never come, judge and load return the error.
func (s *Settings) awaitProgress(ctx context.Context, all []*workload.History, m *mover) error {
	for end := time.Now().Add(settleTimeout); time.Now().Before(end); {
		if (!s.Move || m.moved.Load() > 0) && !slices.ContainsFunc(all, s.tooShort) {
			return nil
		}
		if err := wait(ctx, time.Second); err != nil {
			return err
		}
	}
	return nil
}

// tooShort reports whether a history shows nothing yet.
func (s *Settings) tooShort(h *workload.History) bool {
	writes := report.NewAccount(h.Workload.Name, h.Ops(), nil).Writes
	if s.Plant {
		return writes < plantedWrites && len(h.Judge()) == 0
	}
	return writes < leastWrites*s.Seconds
}

// startClients has the clients of all workloads work until ctx ends. end waits for that.
func (s *Settings) startClients(ctx context.Context, o workload.Options, prefix string) (
	all []*workload.History, end func()) {
	var working sync.WaitGroup
	for i, name := range s.workloads {
		w, err := workload.New(name, prefix)
		if err != nil {
			panic(err) // check knows all names
		}
		o.Timeout, o.Forget, o.AnyClock = answerTimeout, s.Plant, s.need(clocks)
		o.Clients, o.Rate, o.Seed = s.Clients, s.Rate, s.Seed+uint64(i)
		h := workload.NewHistory(w, o)
		all = append(all, h)
		working.Go(func() { h.Run(ctx) })
	}
	return all, working.Wait
}
