// Command redoubt-jepsen tries to make Redoubt lose a write.
//
//	redoubt-jepsen test     starts a cluster, has clients use it while it kills, stops and cuts
//	                        off nodes, and judges all that the clients were told
//	redoubt-jepsen demo     does the same to a Redis Cluster and to Redoubt, and compares
//	redoubt-jepsen mutants  plants mistakes in Redoubt, and shows which workload notices which
//	redoubt-jepsen all      plays a short form of these, and goes on for as many hours as one likes
//	redoubt-jepsen stalls   plays simulated clusters in which single goroutines stall
//	redoubt-jepsen check F  judges the history in a file again
//	redoubt-jepsen repeat D plays the run again whose results are in a directory
//	redoubt-jepsen serve    shows the results of all runs in a browser
//
// This package has the command lines; jepsen/runner plays the runs, and jepsen/report shows them.
//
// It ends with 1 if something was wrong with what clients were told, and with 2 if it could not
// find out. It leaves nothing behind but the results: processes end with it, and so does their
// network.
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

	"github.com/redoubtdb/redoubt/jepsen/proc"
	"github.com/redoubtdb/redoubt/jepsen/report"
	"github.com/redoubtdb/redoubt/jepsen/runner"
	"github.com/redoubtdb/redoubt/resp/server/config"
)

func main() {
	code, inside := 0, true
	if needsNetwork(os.Args[1:]) {
		code, inside = proc.EnterNetwork(os.Args[1:]...)
	}
	if inside {
		ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM,
			syscall.SIGHUP)
		code = exitCode(run(ctx, os.Args[1:], os.Stdout, os.Stderr))
		stop()
	}
	os.Exit(code)
}

// needsNetwork reports whether nodes will be started.
func needsNetwork(args []string) bool {
	if len(args) == 2 && args[0] == "repeat" {
		before, err := report.ArgsOf(args[1])
		return err == nil && needsNetwork(before)
	}
	starts := []string{"test", "demo", "mutants", "all"}
	return len(args) > 0 && slices.Contains(starts, args[0]) &&
		!slices.ContainsFunc(args, func(a string) bool {
			name := strings.TrimLeft(a, "-")
			return name == "proxy" || name == "proxy=true" || strings.HasPrefix(name, "addr")
		})
}

func exitCode(err error) int {
	if err == nil || errors.Is(err, flag.ErrHelp) {
		return 0
	}
	fmt.Fprintln(os.Stderr, "redoubt-jepsen:", err)
	if errors.Is(err, report.ErrWrong) {
		return 1
	}
	return 2
}

const usage = `Usage:
  redoubt-jepsen test [flags]    disturb a cluster of Redoubt, and judge what its clients were told
  redoubt-jepsen demo [flags]    do the same to a Redis Cluster and to Redoubt
  redoubt-jepsen mutants [flags] plant mistakes in Redoubt, and see which workload notices them
  redoubt-jepsen all [flags]     a short form of these; with -hours faults by chance for so long
  redoubt-jepsen stalls [flags]  simulated clusters in which single goroutines stall
  redoubt-jepsen check FILE      judge a history again, such as redoubt.jsonl of a run
  redoubt-jepsen repeat DIR      play a run again whose results are in a directory
  redoubt-jepsen serve [flags]   show the results of all runs in a browser
  redoubt-jepsen COMMAND -h      show the flags of a command
  redoubt-jepsen --version       show the release and the commit
`

// run is the whole program; out gets the results, progress what goes on meanwhile.
func run(ctx context.Context, args []string, out, progress io.Writer) error {
	command := ""
	if len(args) > 0 {
		command = args[0]
	}
	switch command {
	case "test", "demo", "mutants":
		s, err := parseSettings(command, args[1:], progress)
		if err != nil {
			return err
		}
		switch command {
		case "demo":
			return runner.Demo(ctx, s, out, progress)
		case "mutants":
			return runner.Mutants(ctx, s, out, progress)
		}
		return runner.Test(ctx, s, out, progress)
	case "all":
		return runAll(ctx, args[1:], out, progress)
	case "stalls":
		return runStalls(ctx, args[1:], out, progress)
	case "check":
		if len(args) == 2 && !asksForHelp(args[1]) {
			return runner.Recheck(args[1], out)
		}
	case "repeat":
		if len(args) == 2 && !asksForHelp(args[1]) {
			return repeat(ctx, args[1], out, progress)
		}
	case "--version", "-version":
		fmt.Fprintln(out, config.VersionLine("jepsen"))
		return nil
	case "serve":
		return runServe(ctx, args[1:], out, progress)
	}
	fmt.Fprint(progress, usage)
	if len(args) == 0 || slices.ContainsFunc(args, asksForHelp) {
		return flag.ErrHelp
	}
	return fmt.Errorf("%q is none of these", strings.Join(args, " ")) // it must not end with 0
}

func asksForHelp(arg string) bool {
	return slices.Contains([]string{"-h", "-help", "--help", "help"}, arg)
}

// repeat plays a run again whose results are in a directory.
func repeat(ctx context.Context, dir string, out, progress io.Writer) error {
	args, err := report.ArgsOf(dir)
	if err != nil {
		return err
	}
	fmt.Fprintln(progress, report.CommandLine(args))
	return run(ctx, args, out, progress)
}
