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
	"github.com/redoubtdb/redoubt/jepsen/workload"
)

func parseSettings(command string, args []string, progress io.Writer) (*settings, error) {
	s := &settings{command: command, masters: usualMasters, members: usualMembers}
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
	s.extra = f.Args()
	return s, s.prepare(lists, progress)
}

// faultsFlag is the value of -faults. It notes that the flag was given.
type faultsFlag lists

func (l *faultsFlag) Set(text string) error {
	l.faults, l.chosen = text, true
	return nil
}

func (l *faultsFlag) String() string { return l.faults }

// listFlags declares the flags that say what is tested, and how.
func listFlags(s *settings, f *flag.FlagSet) *lists {
	l := &lists{workloads: strings.Join(workload.Usual(), ",")}
	switch s.command {
	case "demo":
		l.workloads, l.faults = "append,counter,register,set", "partition"
	case "mutants":
		// Each patch names its own workloads and faults.
		l.workloads, l.faults, l.chosen = "", "none", true
		s.system, s.move, s.replicas = redoubt, true, true
		f.StringVar(&l.mutants, "mutant", "", "mistakes to plant, by name (default: all)")
	default:
		l.faults = usualFaults()
		systemFlags(s, f)
	}
	f.StringVar(&l.workloads, "workload", l.workloads,
		"what clients do, all at the same time: "+strings.Join(workload.Names(), ", "))
	if s.command != "mutants" {
		f.Var((*faultsFlag)(l), "faults",
			"what happens to the nodes, in turn: "+strings.Join(faultNames(), ", ")+
				`; "all", "none"; a+b for two at the same time; a:replica or a:meta hits a replica `+
				"or the leader of the metadata group, where a hits a master")
	}
	return l
}

// systemFlags declares the flags about the system under test.
func systemFlags(s *settings, f *flag.FlagSet) {
	f.StringVar((*string)(&s.system), "system", string(redoubt), "what is tested: redoubt or redis")
	f.StringVar(&s.addr, "addr", "",
		"host:port of a node of your own cluster, which is disturbed only with -faults failover; "+
			"a password is taken from "+passwordVariable)
	f.IntVar(&s.masters, "masters", s.masters, "masters of the cluster that is started")
	f.IntVar(&s.members, "members", s.members,
		"nodes of each shard of that cluster: a master and its replicas")
	f.BoolVar(&s.move, "move", true,
		"have slots go from master to master all the time, with their keys; only with Redoubt")
	f.BoolVar(&s.replicas, "replicas", true,
		"have clients read from replicas, too; only with Redoubt, which promises no old values")
	f.StringVar(&s.next, "next", "",
		"path of the redoubt-server that nodes run after the fault upgrade (default: the same)")
	f.BoolVar(&s.plant, "plant", false,
		"tell the clients of each workload something wrong: it has to be noticed")
}

// numberFlags declares how much is done, and where the results go.
func numberFlags(s *settings, f *flag.FlagSet) {
	seconds := 30
	switch s.command {
	case "demo":
		seconds = 20
	case "mutants":
		seconds = 25
	}
	f.IntVar(&s.seconds, "seconds", seconds,
		"how long the clients work, at least; each fault happens once in any case")
	f.IntVar(&s.clients, "clients", 5, "clients of each workload")
	f.IntVar(&s.rate, "rate", 100, "operations a second of each workload, at most")
	f.Uint64Var(&s.seed, "seed", 0,
		"decides what clients do and which nodes are hit; 0 takes one by chance")
	f.BoolVar(&s.proxy, "proxy", false,
		"join the nodes by a proxy, as where network namespaces are not allowed")
	f.StringVar(&s.out, "out", "",
		"directory for the results (default jepsen-results/ and the time)")
	f.StringVar(&s.server, "server", "", "path of redoubt-server (default: beside this program)")
}

func runAll(ctx context.Context, args []string, out, progress io.Writer) error {
	var o allOptions
	f := flag.NewFlagSet("redoubt-jepsen all", flag.ContinueOnError)
	f.SetOutput(progress)
	f.Float64Var(&o.Hours, "hours", 0, "go on with faults by chance for so long")
	f.Uint64Var(&o.Seed, "seed", uint64(time.Now().Unix()), "decides what happens in these hours")
	f.StringVar(&o.Dir, "out", filepath.Join(resultsDir, "all"), "directory for the results")
	f.StringVar(&o.Server, "server", "", "path of redoubt-server (default: beside this program)")
	f.BoolVar(&o.Proxy, "proxy", false, "join the nodes by a proxy (see redoubt-jepsen test -h)")
	if err := f.Parse(args); err != nil {
		return err
	}
	if f.NArg() > 0 {
		return fmt.Errorf("%q is no flag", f.Arg(0))
	}
	return all(ctx, o, run, out, progress)
}

func runStalls(ctx context.Context, args []string, out, progress io.Writer) error {
	var o stallOptions
	f := flag.NewFlagSet("redoubt-jepsen stalls", flag.ContinueOnError)
	f.SetOutput(progress)
	f.Float64Var(&o.Hours, "hours", 0, "go on for so long (default: one round)")
	f.Uint64Var(&o.Seed, "seed", uint64(time.Now().Unix()), "of the first schedule; not of the stalls")
	f.StringVar(&o.Dir, "out", filepath.Join(resultsDir, "stalls"), "directory for the logs of failures")
	f.Func("mutant", "mistakes to plant, such as heartbeats-overtake", func(list string) (err error) {
		o.Planted, err = mutant.Named(strings.Split(list, ",")...)
		return err
	})
	if err := f.Parse(args); err != nil {
		return err
	}
	if f.NArg() > 0 {
		return fmt.Errorf("%q is not a flag", f.Arg(0))
	}
	return stalls(ctx, o, out, progress)
}

func runServe(ctx context.Context, args []string, out, progress io.Writer) error {
	f := flag.NewFlagSet("redoubt-jepsen serve", flag.ContinueOnError)
	f.SetOutput(progress)
	listen := f.String("listen", "127.0.0.1:8080", "address of the pages")
	dir := f.String("dir", resultsDir, "directory that has the results")
	if err := f.Parse(args); err != nil {
		return err
	}
	if f.NArg() > 0 {
		return fmt.Errorf("%q is no flag; -dir names the directory", f.Arg(0))
	}
	return serve(ctx, *listen, *dir, out)
}
