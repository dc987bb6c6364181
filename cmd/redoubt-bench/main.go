// Command redoubt-bench measures Redoubt and redis-server side by side on this machine.
//
//	redoubt-bench                throughput: one group of three Redoubt nodes against a redis-server
//	                             master with two replicas, both syncing every write, driven by the
//	                             same redis-benchmark commands in turn; prints a table with ratios
//	redoubt-bench -failover 20   how long writes stop when the loaded master is killed, is told to
//	                             hand over by CLUSTER FAILOVER, and is stopped by SIGTERM
//	redoubt-bench -what latency  and so on: see -h
//
// Its job: to start what it measures on free ports of the loopback interface, to drive it, to
// print, and to leave nothing behind: every process it started ends with it. Not its job: to judge
// correctness beyond noticing that an acknowledged write is gone.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM,
		syscall.SIGHUP)
	err := run(ctx, os.Args[1:], os.Stdout, os.Stderr)
	stop()
	if errors.Is(err, flag.ErrHelp) {
		return
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "redoubt-bench:", err)
		os.Exit(1)
	}
}

// run is the whole program; out gets the results, progress what goes on meanwhile.
func run(ctx context.Context, args []string, out, progress io.Writer) error {
	s, err := parseSettings(args, progress)
	if err != nil {
		return err
	}
	dir, err := os.MkdirTemp(s.dir, "redoubt-bench-")
	if err != nil {
		return fmt.Errorf("making a directory for the data: %w", err)
	}
	f := &fleet{dir: dir}
	defer func() {
		f.killAll()
		_ = os.RemoveAll(dir)
	}()
	err = s.mode.run(ctx, &bench{settings: s, fleet: f, out: out, progress: progress})
	if ctx.Err() != nil {
		return errors.New("interrupted")
	}
	return err
}

// bench is one run of this program: what was asked for, and where everything goes.
type bench struct {
	*settings
	fleet    *fleet
	out      io.Writer // gets the results
	progress io.Writer // gets what goes on meanwhile
}

// note tells what goes on.
func (b *bench) note(format string, args ...any) { fmt.Fprintf(b.progress, format+"\n", args...) }

// print writes a result.
func (b *bench) print(text string) error {
	_, err := io.WriteString(b.out, text)
	return err
}

// mode is one thing that this program measures.
type mode struct {
	name         string
	summary      string
	flags        []string // flags that only some modes have a use for, and this one has
	benchmark    bool     // redis-benchmark makes its load
	needsRedoubt bool     // without Redoubt there is nothing to measure
	mayLackRedis bool     // a redis-server that is not there is left out, unless it was asked for
	maxScale     float64
	workloads    func() []workload // what -only chooses from; nil: allWorkloads
	run          func(context.Context, *bench) error
}

// special are the flags that not every mode has a use for.
func special() []string { return []string{"only", "rounds", "peer", "failover"} }

// modes are in the order of the usage text; the first is the default.
func modes() []mode {
	const most = 1000
	return []mode{
		{
			name: "throughput", summary: "requests a second of a master with two replicas",
			flags: []string{"only", "rounds", "peer"}, benchmark: true, maxScale: most,
			run: measureThroughput,
		},
		{
			name: "cluster", summary: "the same of three masters with a replica each, with CPU " +
				"time and p99",
			flags: []string{"only", "rounds"}, benchmark: true, maxScale: most, run: measureCluster,
			workloads: clusterWorkloads,
		},
		{
			name: "failover", summary: "how long writes stop when a master goes, and whether " +
				"acknowledged ones are lost",
			flags: []string{"failover"}, needsRedoubt: true, mayLackRedis: true, maxScale: 100,
			run: measureFailovers,
		},
		{
			name: "latency", summary: "latency at half of the peak rate, without and with a " +
				"snapshot going on",
			benchmark: true, maxScale: 50, run: measureLatency,
		},
		{
			name: "families", summary: "requests a second of one test for each family of commands",
			flags: []string{"only", "rounds"}, benchmark: true, maxScale: most,
			run:       measureFamilies,
			workloads: familyWorkloads,
		},
		{
			name: "memory", summary: "resident bytes a key, of strings and of small collections",
			flags: []string{"only"}, maxScale: 100, run: measureMemory,
			workloads: memoryWorkloads,
		},
		{name: "restart", summary: "time until keys are served again, from the log and from a " +
			"snapshot", maxScale: 3, run: measureRestart},
		{
			name: "cpu", summary: "CPU seconds for a million requests, on masters and on replicas",
			flags: []string{"only", "rounds"}, benchmark: true, maxScale: most, run: measureCPU,
		},
		{
			name: "groups", summary: "throughput and CPU from one to eight groups on this machine",
			flags: []string{"only"}, benchmark: true, needsRedoubt: true, maxScale: most,
			run: measureGroups,
		},
		{
			name: "reads", summary: "throughput and latency of GET with each kind of consistency",
			needsRedoubt: true, maxScale: 100, run: measureReads,
		},
		{
			name: "rebalance", summary: "how long a fourth master waits for its share of the " +
				"keys, and writers meanwhile",
			maxScale: 10, run: measureRebalance,
		},
		{
			name: "largekey", summary: "how long commands wait while the slot of a hash of " +
				"millions of fields moves",
			needsRedoubt: true, mayLackRedis: true, maxScale: 10, run: measureLargeKey,
		},
		{
			name: "busyslots", summary: "how long writes wait when all of them go to slots that move",
			flags: []string{"rounds"}, needsRedoubt: true, mayLackRedis: true, maxScale: 10,
			run: measureBusySlots,
		},
		{
			name: "long", summary: "what KEYS, SORT and the like take on a million elements, " +
				"and how long others wait",
			mayLackRedis: true, maxScale: 10, run: measureLongCommands,
		},
	}
}

func modeNames() string {
	var names []string
	for _, m := range modes() {
		names = append(names, m.name)
	}
	return strings.Join(names, ", ")
}

func findMode(name string) (mode, error) {
	all := modes()
	i := slices.IndexFunc(all, func(m mode) bool { return m.name == name })
	if i < 0 {
		return mode{}, fmt.Errorf("-what: there is no %q; there are %s", name, modeNames())
	}
	return all[i], nil
}

// refuse tells of a flag that was given but has no meaning in this mode.
func (m mode) refuse(given []string) error {
	for _, name := range given {
		if slices.Contains(special(), name) && !slices.Contains(m.flags, name) {
			return fmt.Errorf("-%s has no meaning with -what %s", name, m.name)
		}
	}
	return nil
}
