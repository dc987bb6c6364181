package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/mutant"
	"github.com/redoubtdb/redoubt/jepsen/report"
	"github.com/redoubtdb/redoubt/jepsen/runner"
	"github.com/redoubtdb/redoubt/jepsen/workload"
)

func parseSettings(command string, args []string, progress io.Writer) (*runner.Settings, error) {
	s := &runner.Settings{
		Command: command, Masters: runner.UsualMasters, Members: runner.UsualMembers,
	}
	f := flag.NewFlagSet("redoubt-jepsen "+command, flag.ContinueOnError)
	f.SetOutput(progress)
	f.Usage = func() {
		fmt.Fprintf(progress, "Usage: %s [flags] [-- --directive value ... for Redoubt's nodes]\n",
			f.Name())
		f.PrintDefaults()
	}
	lists := listFlags(s, f)
	numberFlags(s, f)
	if err := f.Parse(args); err != nil {
		return nil, err
	}
	s.Extra = f.Args()
	return s, s.Prepare(lists, progress)
}

// faultsFlag is the value of -faults. It notes that the flag was given.
type faultsFlag runner.Lists

func (l *faultsFlag) Set(text string) error {
	l.Faults, l.Chosen = text, true
	return nil
}

func (l *faultsFlag) String() string { return l.Faults }

// listFlags declares the flags that say what is tested, and how.
func listFlags(s *runner.Settings, f *flag.FlagSet) *runner.Lists {
	l := &runner.Lists{Workloads: strings.Join(workload.Usual(), ",")}
	switch s.Command {
	case "demo":
		l.Workloads, l.Faults = "append,counter,register,set", "partition"
	case "mutants":
		// Each patch names its own workloads and faults.
		l.Workloads, l.Faults, l.Chosen = "", "none", true
		s.System, s.Move, s.Replicas = report.Redoubt, true, true
		f.StringVar(&l.Mutants, "mutant", "", "mistakes to plant, by name (default: all)")
	default:
		l.Faults = runner.UsualFaults()
		systemFlags(s, f)
	}
	f.StringVar(&l.Workloads, "workload", l.Workloads,
		"what clients do, all at the same time: "+strings.Join(workload.Names(), ", "))
	if s.Command != "mutants" {
		f.Var((*faultsFlag)(l), "faults",
			"what happens to the nodes, in turn: "+strings.Join(runner.FaultNames(), ", ")+
				`; "all", "none"; a+b for two at the same time; a:replica or a:meta hits a `+
				"replica or the leader of the metadata group, where a hits a master")
	}
	return l
}

// systemFlags declares the flags about the system under test.
func systemFlags(s *runner.Settings, f *flag.FlagSet) {
	f.StringVar((*string)(&s.System), "system", string(report.Redoubt),
		"what is tested: redoubt or redis")
	f.StringVar(&s.Addr, "addr", "",
		"host:port of a node of your own cluster, which is disturbed only with -faults failover; "+
			"a password is taken from "+runner.PasswordVariable)
	f.IntVar(&s.Masters, "masters", s.Masters, "masters of the cluster that is started")
	f.IntVar(&s.Members, "members", s.Members,
		"nodes of each shard of that cluster: a master and its replicas")
	f.BoolVar(&s.Move, "move", true,
		"have slots go from master to master all the time, with their keys; only with Redoubt")
	f.BoolVar(&s.Replicas, "replicas", true,
		"have clients read from replicas, too; only with Redoubt, which promises no old values")
	f.BoolVar(&s.Standalone, "standalone", false,
		"have every other client use the standalone ports, which must hide the cluster")
	f.StringVar(&s.Next, "next", "",
		"path of the redoubt-server that nodes run after the fault upgrade (default: the same)")
	f.BoolVar(&s.Plant, "plant", false,
		"tell the clients of each workload something wrong: it has to be noticed")
}

// numberFlags declares how much is done, and where the results go.
func numberFlags(s *runner.Settings, f *flag.FlagSet) {
	seconds := 30
	switch s.Command {
	case "demo":
		seconds = 20
	case "mutants":
		seconds = 25
	}
	f.IntVar(&s.Seconds, "seconds", seconds,
		"how long the clients work, at least; each fault happens once in any case")
	f.IntVar(&s.Clients, "clients", 5, "clients of each workload")
	f.IntVar(&s.Rate, "rate", 100, "operations a second of each workload, at most")
	f.Uint64Var(&s.Seed, "seed", 0,
		"decides what clients do and which nodes are hit; 0 takes one by chance")
	f.BoolVar(&s.Proxy, "proxy", false,
		"join the nodes by a proxy, as where network namespaces are not allowed")
	f.StringVar(&s.Out, "out", "",
		"directory for the results (default jepsen-results/ and the time)")
	f.StringVar(&s.Server, "server", "", "path of redoubt-server (default: beside this program)")
}

func runAll(ctx context.Context, args []string, out, progress io.Writer) error {
	var o runner.AllOptions
	f := flag.NewFlagSet("redoubt-jepsen all", flag.ContinueOnError)
	f.SetOutput(progress)
	f.Float64Var(&o.Hours, "hours", 0, "go on with faults by chance for so long")
	f.Uint64Var(&o.Seed, "seed", uint64(time.Now().Unix()), "decides what happens in these hours")
	f.StringVar(&o.Dir, "out", filepath.Join(runner.ResultsDir, "all"), "directory for the results")
	f.StringVar(&o.Server, "server", "", "path of redoubt-server (default: beside this program)")
	f.BoolVar(&o.Proxy, "proxy", false, "join the nodes by a proxy (see redoubt-jepsen test -h)")
	if err := f.Parse(args); err != nil {
		return err
	}
	if f.NArg() > 0 {
		return fmt.Errorf("%q is no flag", f.Arg(0))
	}
	return runner.All(ctx, o, run, out, progress)
}

func runStalls(ctx context.Context, args []string, out, progress io.Writer) error {
	var o runner.StallOptions
	f := flag.NewFlagSet("redoubt-jepsen stalls", flag.ContinueOnError)
	f.SetOutput(progress)
	f.Float64Var(&o.Hours, "hours", 0, "go on for so long (default: one round)")
	f.Uint64Var(&o.Seed, "seed", uint64(time.Now().Unix()),
		"of the first schedule; not of the stalls")
	f.StringVar(&o.Dir, "out", filepath.Join(runner.ResultsDir, "stalls"),
		"directory for the logs of failures")
	plant := func(list string) (err error) {
		o.Planted, err = mutant.Named(strings.Split(list, ",")...)
		return err
	}
	f.Func("mutant", "mistakes to plant, such as heartbeats-overtake", plant)
	if err := f.Parse(args); err != nil {
		return err
	}
	if f.NArg() > 0 {
		return fmt.Errorf("%q is not a flag", f.Arg(0))
	}
	return runner.Stalls(ctx, o, out, progress)
}

func runServe(ctx context.Context, args []string, out, progress io.Writer) error {
	f := flag.NewFlagSet("redoubt-jepsen serve", flag.ContinueOnError)
	f.SetOutput(progress)
	listen := f.String("listen", "127.0.0.1:8080", "address of the pages")
	dir := f.String("dir", runner.ResultsDir, "directory that has the results")
	if err := f.Parse(args); err != nil {
		return err
	}
	if f.NArg() > 0 {
		return fmt.Errorf("%q is no flag; -dir names the directory", f.Arg(0))
	}
	return report.Serve(ctx, *listen, *dir, out)
}
