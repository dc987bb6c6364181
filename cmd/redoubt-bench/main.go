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
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"math"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/redoubtdb/redoubt/resp/server/config"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM,
		syscall.SIGHUP)
	err := run(ctx, os.Args[1:], os.Stdout, os.Stderr)
	stop()
	if err != nil && !errors.Is(err, flag.ErrHelp) {
		fmt.Fprintln(os.Stderr, "redoubt-bench:", err)
		os.Exit(1)
	}
}

// run is the whole program; out gets the results, progress what goes on meanwhile.
func run(ctx context.Context, args []string, out, progress io.Writer) error {
	if len(args) == 1 && (args[0] == "--version" || args[0] == "-version") {
		fmt.Fprintln(out, config.VersionLine("bench"))
		return nil
	}
	b := &bench{out: out, progress: progress}
	if err := b.parse(args); err != nil {
		return err
	}
	err := b.mode.run(b, ctx)
	if ctx.Err() != nil {
		return errors.New("interrupted")
	}
	return err
}

// mode is one thing that this program measures.
type mode struct {
	name    string
	run     func(*bench, context.Context) error
	summary string
	choices []string // what -only chooses from
	rounds  bool     // -rounds has a meaning
	noRedis bool     // redis-server is not measured
	valkey  bool     // Valkey is
	sweeps  bool     // -only is a regular expression; the newer servers take part if they are there
}

// modes are in the order of the usage text.
func modes() []mode {
	return []mode{
		{name: "throughput", run: (*bench).throughput, choices: ids(workloads()), rounds: true,
			summary: "requests a second of a master with two replicas"},
		{name: "cpu", run: (*bench).cpu, choices: ids(workloads()), rounds: true,
			summary: "CPU seconds for a million of them, on the master and on a replica"},
		{name: "cluster", run: (*bench).cluster, choices: patternIDs(clusterPatterns()),
			rounds: true, noRedis: true, valkey: true,
			summary: "three masters with a replica each, beside Valkey with WAITAOF and without"},
		{name: "standalone", run: (*bench).standalone, choices: patternIDs(patterns()), rounds: true,
			summary: "the standalone port beside the cluster port, and twemproxy if it is installed"},
		{name: "cross", run: (*bench).cross, choices: crossingIDs(), rounds: true, noRedis: true,
			summary: "commands, transactions and scripts across three masters, and inside one"},
		{name: "metrics", run: (*bench).metrics, choices: patternIDs(patterns()), rounds: true,
			noRedis: true,
			summary: "requests a second with a scrape of /metrics each second, and without http-port"},
		{name: "groups", run: (*bench).groups, choices: ids(workloads()),
			summary: "requests a second and CPU time, from one to eight groups"},
		{name: "families", run: (*bench).families, choices: ids(familyWorkloads()), rounds: true,
			summary: "requests a second of one test for each family of commands"},
		{name: "sweep", run: (*bench).sweep, rounds: true, valkey: true, sweeps: true,
			summary: "CPU time of every command beside redis-server's, the worst ratios first"},
		{name: "latency", run: (*bench).latency, choices: []string{"set", "get"},
			summary: "latency at half of the peak rate, without and with a snapshot going on"},
		{name: "reads", run: (*bench).reads,
			summary: "throughput and latency of GET with each kind of consistency"},
		{name: "long", run: (*bench).long,
			summary: "what KEYS, SORT and the like take, and how long others wait"},
		{name: "memory", run: (*bench).memory, choices: valueKinds(),
			summary: "resident bytes a key, of strings and of small collections"},
		{name: "restart", run: (*bench).restart,
			summary: "time until keys are served again, from the log and from a snapshot"},
		{name: "scale", run: (*bench).scaling, noRedis: true,
			summary: "time and memory to load, save, restart and copy, at one and ten times the keys"},
		{name: "failover", run: (*bench).failover,
			summary: "how long writes stop when a master goes, and whether any are lost"},
		{name: "rebalance", run: (*bench).rebalance,
			summary: "how long a fourth master waits for its share, and writers meanwhile"},
		{name: "largekey", run: (*bench).largeKey, noRedis: true,
			summary: "how long commands wait while a hash of millions of fields moves"},
		{name: "busyslots", run: (*bench).busySlots, rounds: true, noRedis: true,
			summary: "how long writes wait when all of them go to slots that move"},
	}
}

// bench is one run of this program: what was asked for, and where everything goes.
type bench struct {
	mode      mode
	scale     float64
	rounds    int
	failovers int
	only      []string       // of the mode's choices; none: all
	matching  *regexp.Regexp // -only of the sweep
	seed      uint64
	systems   []system // the first is what the others are compared with
	extra     []string // further arguments for each Redoubt node
	dir       string

	out, progress io.Writer
	rows          [][]string // of the table that is printed next
}

const (
	maxCount         = 1000 // of -n, -rounds and -failover
	defaultFailovers = 3    // of each kind, at scale 1
)

// parse reads and checks the command line, and finds the servers' programs.
func (b *bench) parse(args []string) (err error) {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	f := flag.NewFlagSet("redoubt-bench", flag.ContinueOnError)
	f.SetOutput(b.progress)
	f.Usage = func() { usage(f) }
	what := f.String("what", "throughput", "what to measure, see above")
	f.Float64Var(&b.scale, "n", 1, "factor for the number of requests, of keys, of failovers and "+
		"for durations; with 1 each mode takes some minutes")
	f.IntVar(&b.rounds, "rounds", 3, "how often everything is measured; the table shows medians")
	f.IntVar(&b.failovers, "failover", 0, "measure this many failovers of each kind")
	only := f.String("only", "", "comma-separated workloads or kinds of values; a wrong one "+
		"lists them. For the sweep, a regular expression for the titles of its rows")
	f.Uint64Var(&b.seed, "seed", 1, "from which the sweep makes its inputs")
	dir := f.String("dir", ".", "where data directories are made; on the disk to be measured")
	redoubt := f.String("redoubt", filepath.Join(filepath.Dir(self), "redoubt-server"),
		`redoubt-server, or "none"`)
	other := f.String("other", "none", "redoubt-server of another build, to be measured too")
	redis := f.String("redis", "redis-server", `redis-server to compare with, or "none"`)
	valkey := f.String("valkey", installed(self, "valkey-server", "valkey-server"),
		`valkey-server for cluster and sweep, or "none"; scripts/newer.sh installs one`)
	redis8 := f.String("redis8", installed(self, "redis-server", "none"),
		`redis-server 8 for the sweep, or "none"; that script installs it too`)
	if err := f.Parse(args); err != nil {
		return err
	}
	given := map[string]bool{}
	f.Visit(func(f *flag.Flag) { given[f.Name] = true })
	if !given["failover"] {
		b.failovers = b.scaled(defaultFailovers, 1)
	} else if !given["what"] {
		*what = "failover"
	}
	if *only != "" {
		b.only = strings.Split(*only, ",")
	}
	if err := b.choose(*what, given); err != nil {
		return err
	}
	if b.mode.noRedis {
		*redis = "none"
	}
	if _, err := exec.LookPath(*valkey); !b.mode.valkey ||
		err != nil && b.mode.sweeps && !given["valkey"] {
		*valkey = "none"
	}
	if !b.mode.sweeps {
		*redis8 = "none"
	}
	b.extra = f.Args()
	b.dir, err = filepath.Abs(*dir)
	return cmp.Or(err, b.find([]system{
		{redisName, *redis}, {valkeyName, *valkey}, {redis8Name, *redis8},
		{redoubtName, *redoubt}, {otherName, *other},
	}))
}

// installed returns the server that scripts/newer.sh has put beside this program, if it has.
func installed(self, server, otherwise string) string {
	found, _ := filepath.Glob(filepath.Join(filepath.Dir(self), server+"-*", "bin", server))
	if found == nil {
		return otherwise
	}
	return found[len(found)-1]
}

func usage(f *flag.FlagSet) {
	fmt.Fprint(f.Output(), "Usage: redoubt-bench [flags] [-- arguments for each redoubt-server]\n"+
		"       redoubt-bench --version\n\nWhat it measures (-what):\n")
	for _, m := range modes() {
		fmt.Fprintf(f.Output(), "  %-11s %s\n", m.name, m.summary)
	}
	fmt.Fprint(f.Output(), "\nFlags:\n")
	f.PrintDefaults()
}

// choose finds the mode, and makes sure that the flags that were given fit it.
func (b *bench) choose(what string, given map[string]bool) (err error) {
	i := slices.IndexFunc(modes(), func(m mode) bool { return m.name == what })
	if i < 0 {
		return fmt.Errorf("-what: there is no %q; -h lists what there is", what)
	}
	b.mode = modes()[i]
	switch {
	case !(b.scale > 0 && b.scale <= maxCount):
		return fmt.Errorf("-n %v: a factor above 0 and up to %d is needed", b.scale, maxCount)
	case b.rounds < 1 || b.rounds > maxCount:
		return fmt.Errorf("-rounds %d: between 1 and %d are possible", b.rounds, maxCount)
	case given["failover"] && (b.failovers < 1 || b.failovers > maxCount):
		return fmt.Errorf("-failover %d: between 1 and %d are possible", b.failovers, maxCount)
	case given["failover"] && given["n"]:
		return errors.New("-failover and -n both say how many failovers there are to be")
	case given["failover"] && what != "failover":
		return fmt.Errorf("-failover has no meaning with -what %s", what)
	case given["rounds"] && !b.mode.rounds:
		return fmt.Errorf("-rounds has no meaning with -what %s", what)
	case given["seed"] && !b.mode.sweeps:
		return fmt.Errorf("-seed has no meaning with -what %s", what)
	case b.mode.sweeps:
		b.matching, err = regexp.Compile("(?i)" + strings.Join(b.only, ","))
		return err
	case given["only"] && b.mode.choices == nil:
		return fmt.Errorf("-only has no meaning with -what %s", what)
	}
	for _, id := range b.only {
		if !slices.Contains(b.mode.choices, id) {
			return fmt.Errorf("-only: no %q here; there are %s", id, strings.Join(b.mode.choices, ","))
		}
	}
	return nil
}

// find keeps the systems that are wanted, and makes sure that their programs are there.
func (b *bench) find(all []system) error {
	for _, s := range all {
		if s.path == "none" {
			continue
		}
		found, err := exec.LookPath(s.path)
		if err != nil {
			return fmt.Errorf("%s: %w (-h says how to name another, or none)", s.name, err)
		}
		if s.path, err = filepath.Abs(found); err != nil {
			return err
		}
		b.systems = append(b.systems, s)
	}
	if b.systems == nil {
		return errors.New("there is nothing to measure")
	}
	return nil
}

// wants reports whether one of the mode's choices is to be measured.
func (b *bench) wants(id string) bool { return b.only == nil || slices.Contains(b.only, id) }

// scaled is a number of things at the scale that was asked for.
func (b *bench) scaled(number, least int) int {
	return max(least, int(math.Round(float64(number)*b.scale)))
}

// Limits of how far durations are scaled: what is measured with more keys need not take for ever.
const (
	leastDuration = 200 * time.Millisecond
	maxStretch    = 10
)

// lasting is a duration at the scale that was asked for.
func (b *bench) lasting(d time.Duration) time.Duration {
	return max(leastDuration, time.Duration(float64(d)*min(b.scale, maxStretch)))
}
