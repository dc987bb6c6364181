package runner

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/proc"
	"github.com/redoubtdb/redoubt/jepsen/report"
	"github.com/redoubtdb/redoubt/jepsen/workload"
)

// The command all plays a short form of everything: a run with the faults that matter most, the
// demonstration, which has to fail on Redis, and some planted mistakes, which have to be noticed.
// With -hours it goes on with runs whose faults and workloads are chosen by chance.

// part is a command with what it shows.
type part struct {
	about string
	args  []string
}

// shortParts are the short form. It leaves out what this machine cannot do, and says so.
func shortParts(note io.Writer) (parts []part) {
	var faults []string
	for _, f := range []string{"kill", "pause", "partition", "failover", "pause-move", "power"} {
		if why := missing(f); why != nil {
			fmt.Fprintf(note, "without %s: %v\n", f, why)
			continue
		}
		faults = append(faults, f)
	}
	parts = append(parts, part{"nothing is lost, whatever happens to the nodes: " +
		strings.Join(faults, ", "), []string{"test", "-faults", strings.Join(faults, ",")}},
		part{"nor is a write lost or repeated on the standalone ports: " + standaloneFaults,
			[]string{"test", "-faults", standaloneFaults, "-standalone", "-clients", "6",
				"-workload", strings.Join(workload.Usual(), ",") + ",script,multikey"}})
	if proc.TryNetwork() == nil { // a Redis Cluster needs one
		parts = append(parts,
			part{"Redis Cluster loses writes, Redoubt does not", []string{"demo"}})
	}
	return append(parts, part{"planted mistakes are noticed", []string{"mutants", "-mutant",
		"answers-unsealed,counted-without-answer,early-expiry,forgetful-migration," +
			"messages-out-of-order,pipelines-sent-again,repeated-without-asking," +
			"split-transactions,unwatched"}})
}

// standaloneFaults are those that the short run plays with standalone ports.
const standaloneFaults = "kill,pause,partition"

// demoAttempts is how often a Redis Cluster may lose nothing, before something is wrong with the
// demonstration.
const demoAttempts = 3

// shownNothing reports whether a demonstration has only to be repeated.
func shownNothing(err error) bool {
	return errors.Is(err, errNothingLost) && !errors.Is(err, report.ErrWrong)
}

// errParts is returned when some of the parts have not come out as they should.
var errParts = errors.New("not everything came out as it should")

// AllOptions are the flags of the command all.
type AllOptions struct {
	Hours  float64
	Seed   uint64
	Dir    string // of the results
	Server string
	Proxy  bool
}

// CommandFunc runs a command line of redoubt-jepsen.
type CommandFunc func(ctx context.Context, args []string, out, progress io.Writer) error

// All plays the short form, and then goes on by chance for some hours. Each part is a command line
// that people can repeat, and is given to run.
func All(ctx context.Context, o AllOptions, run CommandFunc, out, progress io.Writer) error {
	var failed error
	play := func(name string, p part) {
		if ctx.Err() != nil {
			return
		}
		began := time.Now()
		results := filepath.Join(o.Dir, name)
		var said bytes.Buffer
		given := slices.Concat(p.args[:1], []string{"-out", results, "-server", o.Server,
			fmt.Sprintf("-proxy=%t", o.Proxy)}, p.args[1:])
		err := run(ctx, given, &said, progress)
		for n := 1; n < demoAttempts && shownNothing(err); n++ {
			err = run(ctx, given, &said, progress)
		}
		verdict := "ok  "
		if err != nil {
			failed = worse(failed, err)
			verdict = "FAIL"
			_, _ = said.WriteTo(out)
		} else if strings.HasPrefix(name, byChance) {
			_ = os.RemoveAll(results) // there will be many
		}
		fmt.Fprintf(out, "%s  %s (%.0f s)\n", verdict, p.about, time.Since(began).Seconds())
		if err != nil {
			fmt.Fprintf(out, "      %v\n", err)
		}
	}
	began := time.Now()
	for _, p := range shortParts(progress) {
		play(p.args[0], p)
	}
	chance := rand.New(rand.NewPCG(o.Seed, 0))
	possible := slices.DeleteFunc(FaultNames(), func(f string) bool { return missing(f) != nil })
	for time.Since(began).Hours() < o.Hours && ctx.Err() == nil {
		// Named by the time, so that it does not overwrite what an earlier command has found.
		play(byChance+time.Now().UTC().Format(dirTime), partByChance(chance, possible))
	}
	if ctx.Err() != nil {
		return errInterrupted
	}
	return failed
}

// worse returns the error of the command all after one more failed part: ErrWrong if any part has
// shown a broken promise.
func worse(sofar, err error) error {
	if errors.Is(sofar, report.ErrWrong) || errors.Is(err, report.ErrWrong) {
		return report.ErrWrong
	}
	return errParts
}

// byChance begins the names of runs whose faults nobody has chosen.
const byChance = "chance-"

// How many faults such a run has, each alone or with a second one, and how many workloads.
const (
	faultsByChance    = 4
	workloadsByChance = 8
)

// partByChance makes a run of some workloads, and of some of the faults that are possible here.
// About half of these happen together with another one. Now and then the cluster has another shape,
// reads in another way, or has standalone ports.
func partByChance(r *rand.Rand, possible []string) part {
	oneOf := func(words ...string) string { return words[r.IntN(len(words))] }
	anyFault := func() string {
		name := oneOf(possible...)
		if k, _ := faultNamed(name); k.is(aimed) {
			name += oneOf("", "", ":replica", ":meta")
		}
		return name
	}
	var faults []string
	for len(faults) < faultsByChance {
		one, other := anyFault(), anyFault()
		if r.IntN(2) == 0 && mayOverlap(one, other) {
			one += "+" + other
		}
		faults = append(faults, one)
	}
	workloads := workload.Names()
	r.Shuffle(len(workloads), reflect.Swapper(workloads))
	flags := fmt.Sprintf("-faults %s -workload %s -seed %d%s%s%s", strings.Join(faults, ","),
		strings.Join(workloads[:workloadsByChance], ","), r.IntN(1_000_000)+1,
		oneOf("", "", "", " -members 3", " -masters 4"),
		oneOf("", "", " -standalone"),
		oneOf("", "", "", " -- --read-consistency lease"))
	return part{flags, strings.Fields("test " + flags)}
}
