package runner

import (
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/mutant"
	"github.com/redoubtdb/redoubt/jepsen/proc"
	"github.com/redoubtdb/redoubt/jepsen/report"
	"github.com/redoubtdb/redoubt/jepsen/workload"
)

// Settings say what the commands test, demo and mutants play. They are used after Prepare.
type Settings struct {
	Command    string
	System     report.System
	Addr       string // of a cluster that exists, "" to start one
	workloads  []string
	Faults     []string
	Masters    int
	Members    int // of each group: a master and its replicas
	Seconds    int
	Clients    int // of each workload
	Rate       int // operations a second, of each workload
	Seed       uint64
	Move       bool
	Replicas   bool
	Standalone bool     // every other client uses the standalone ports
	mutants    []string // nil: all
	Plant      bool
	Proxy      bool     // join the nodes by a proxy, even where namespaces are allowed
	eager      bool     // end the run at the first finding
	Out        string   // directory of the results
	Server     string   // path of redoubt-server
	Next       string   // the same, of the one that an upgrade brings; "": the same one
	named      string   // what -server says, for the command that repeats the run
	Extra      []string // further arguments for each node of Redoubt
}

// ResultsDir gets a directory for each run.
const ResultsDir = "jepsen-results"

// The usual cluster is also the smallest one that can be asked for.
const (
	UsualMasters = 3
	UsualMembers = 2
	maxNodes     = 30
)

// nodes is the size of the cluster.
func (s *Settings) nodes() int { return s.Masters * s.Members }

// nodesDir has the files of the nodes.
func (s *Settings) nodesDir() string { return filepath.Join(s.Out, string(s.System)+"-nodes") }

// shape describes the cluster in words.
func (s *Settings) shape() string {
	return fmt.Sprintf("%d masters with %s each", s.Masters, report.Counted(s.Members-1, "replica"))
}

// maxRate is more than one process can do.
const maxRate = 100_000

// Lists are names with commas between them, as the command line has them.
type Lists struct {
	Workloads, Mutants string
	Faults             string
	Chosen             bool // the faults were asked for, and are not the default
}

// UsualFaults lists the faults that are played if none are asked for.
func UsualFaults() string {
	var names []string
	for _, k := range faultKinds() {
		if !k.is(rare) {
			names = append(names, k.name)
		}
	}
	return strings.Join(names, ",")
}

// Prepare completes settings that come from the command line, and refuses those that make no sense
// or need what this machine lacks. It tells progress what it leaves out.
func (s *Settings) Prepare(l *Lists, progress io.Writer) error {
	s.named = s.Server
	s.take(l, progress)
	s.complete()
	return errors.Join(s.check(), s.findPrograms())
}

// take splits the lists into names. Faults that were not asked for by name are left out where
// this process cannot cause them, or must not; so are workloads that cannot be judged.
func (s *Settings) take(l *Lists, progress io.Writer) {
	impossible := func(fault string) bool {
		why := missing(fault)
		if why != nil {
			fmt.Fprintln(progress, "Left out:", why)
		}
		return why != nil
	}
	if s.Faults = strings.Split(l.Faults, ","); l.Workloads != "" {
		s.workloads = strings.Split(l.Workloads, ",")
	}
	if l.Mutants != "" {
		s.mutants = strings.Split(l.Mutants, ",")
	}
	switch {
	case l.Faults == "none", !l.Chosen && s.Addr != "":
		s.Faults = nil
	case l.Faults == "all":
		s.Faults = slices.DeleteFunc(FaultNames(), impossible)
	case !l.Chosen:
		s.Faults = slices.DeleteFunc(s.Faults, impossible)
	}
	if !proc.OwnNetwork() && !s.Proxy && s.Addr == "" && proc.TryNetwork() == nil {
		fmt.Fprintln(progress, "Nodes get no network of their own here: "+
			"a proxy joins the nodes, and loses no packets.")
	}
	// The keys of types have no prefix, and only Redoubt compares its members.
	if !s.startsRedoubt() {
		s.workloads = slices.DeleteFunc(s.workloads, func(w string) bool { return w == "types" })
	}
}

// startsRedoubt reports whether Redoubt is tested, in a cluster that this program starts.
func (s *Settings) startsRedoubt() bool { return s.Addr == "" && s.System != report.Redis }

// dirTime is the time in the name of a run's directory. Two runs may begin in the same second.
const dirTime = "2006-01-02T15-04-05.000"

// complete fills in what was left open, and leaves out what only Redoubt can do.
func (s *Settings) complete() {
	if s.Addr != "" {
		s.System = report.Visited
	}
	if s.System != report.Redoubt {
		s.Move, s.Replicas = false, false
	}
	if s.Seed == 0 {
		s.Seed = rand.Uint64N(1_000_000) + 1
	}
	if s.Out == "" {
		s.Out = filepath.Join(ResultsDir, time.Now().UTC().Format(dirTime))
	}
}

// need reports whether one of the faults needs something.
func (s *Settings) need(what need) bool {
	return slices.ContainsFunc(s.Faults, func(f string) bool { return needs(f, what) })
}

// missing returns why this process cannot cause a fault, nil if it can.
func missing(fault string) error {
	if needs(fault, disks) {
		if !proc.OwnNetwork() {
			return fmt.Errorf("%s needs root, and namespaces for its file systems", fault)
		}
		if err := proc.TryDisk(); err != nil { // in a user namespace everybody seems to be root
			return fmt.Errorf("%s needs root and loop devices: %w", fault, err)
		}
	}
	if needs(fault, network) || needs(fault, clocks) { // a clock is a file in a node's directory
		if err := proc.TryNetwork(); err != nil {
			return fmt.Errorf("%s: %w", fault, err)
		}
	}
	if needs(fault, clocks) {
		if _, err := mutant.Source(); err != nil {
			return fmt.Errorf("%s needs a server of its own: %w", fault, err)
		}
	}
	return nil
}

// check refuses what makes no sense.
func (s *Settings) check() error {
	if len(s.Extra) > 0 && !strings.HasPrefix(s.Extra[0], "--") {
		return fmt.Errorf("%q is neither a flag nor an argument for nodes", s.Extra[0])
	}
	for _, name := range s.workloads {
		if _, err := workload.New(name, ""); err != nil {
			return err
		}
	}
	for _, name := range s.Faults {
		if err := checkFault(name); err != nil {
			return err
		}
		if err := missing(name); err != nil {
			return err
		}
		if s.System == report.Redis && hasKind(name, func(k faultKind) bool {
			return k.is(redoubtOnly) || k.need == disks || k.need == clocks
		}) {
			return fmt.Errorf("%s is only for Redoubt", name)
		}
	}
	switch {
	case s.workloads == nil && s.Command != "mutants":
		return errors.New("-workload is empty")
	case s.workloads != nil && len(s.workloads) == 0:
		return errors.New("no workload is left: types does not go with -addr or Redis")
	case s.Addr != "" && s.Faults != nil && !slices.Equal(s.Faults, []string{"failover"}):
		return errors.New("with -addr the only fault is failover: the others need the nodes' machines")
	case s.Standalone && !s.startsRedoubt():
		return errors.New("-standalone goes with neither -addr nor Redis")
	case s.Masters < UsualMasters || s.Members < UsualMembers || s.Members > maxNodes/s.Masters:
		return fmt.Errorf("-masters is at least %d and -members at least %d, for %d nodes at most",
			UsualMasters, UsualMembers, maxNodes)
	case s.Seconds < 1 || s.Clients < 1 || s.Rate < 1 || s.Rate > maxRate:
		return fmt.Errorf("-seconds, -clients and -rate are at least 1, -rate at most %d", maxRate)
	case s.Command == "test" && s.Addr == "" &&
		s.System != report.Redoubt && s.System != report.Redis:
		return fmt.Errorf("-system is redoubt or redis, not %q", string(s.System))
	case s.Command == "demo" || s.System == report.Redis: // its nodes need directories of their own
		return proc.TryNetwork()
	}
	return nil
}

// findPrograms makes sure that the programs exist which the run needs.
func (s *Settings) findPrograms() error {
	if s.Addr != "" {
		return nil
	}
	for _, path := range []*string{&s.Server, &s.Next} {
		if strings.Contains(*path, "/") { // nodes run in directories of their own
			abs, err := filepath.Abs(*path)
			if *path = abs; err != nil {
				return err
			}
		}
	}
	if s.Next != "" {
		if _, err := exec.LookPath(s.Next); err != nil {
			return err
		}
	}
	if s.Server == "" {
		self, err := os.Executable()
		if err != nil {
			return err
		}
		s.Server = filepath.Join(filepath.Dir(self), "redoubt-server")
	}
	for program, hint := range map[string]string{
		s.Server:       "make build makes it",
		"redis-cli":    "Debian has it in redis-tools",
		"redis-server": "Debian has it in redis-server",
	} {
		if program == "redis-server" && s.Command != "demo" && s.System != report.Redis {
			continue
		}
		if _, err := exec.LookPath(program); err != nil {
			return fmt.Errorf("%w; %s", err, hint)
		}
	}
	return nil
}

// nodeArgs are the arguments of each node. Both systems write every command to disk before they
// answer, and wait two seconds for a silent node.
func (s *Settings) nodeArgs() []string {
	args := []string{
		"--protected-mode", "no", "--cluster-node-timeout", "2000", "--appendfsync", "always",
	}
	if s.System == report.Redis {
		return append(args, "--appendonly", "yes", "--save", "", "--repl-diskless-sync-delay", "0")
	}
	args = append(args, "--loglevel", "verbose") // alarms.go reads Raft's lines
	args = append(args, "--raft-snapshot-entries", strconv.Itoa(s.snapshotEntries()),
		"--raft-trailing-entries", strconv.Itoa(s.snapshotEntries()/5))
	return append(args, s.Extra...)
}

// snapshotEntries is after how many entries a node takes a snapshot. They are few: most mistakes of
// such systems were found around snapshots.
func (s *Settings) snapshotEntries() int { return 50 * len(s.workloads) }

// Args returns the arguments that make the same clients and faults. How the processes take turns
// is left to chance.
func (s *Settings) Args() []string {
	args := []string{s.Command}
	add := func(more ...string) { args = append(args, more...) }
	if s.workloads != nil {
		add("-workload", strings.Join(s.workloads, ","))
	}
	switch {
	case s.Addr != "":
		add("-addr", s.Addr)
		if s.Faults != nil {
			add("-faults", strings.Join(s.Faults, ","))
		}
	case s.Command == "mutants":
		if s.mutants != nil {
			add("-mutant", strings.Join(s.mutants, ","))
		}
	case len(s.Faults) == 0:
		add("-faults", "none")
	default:
		add("-faults", strings.Join(s.Faults, ","))
	}
	add("-seconds", fmt.Sprint(s.Seconds), "-clients", fmt.Sprint(s.Clients),
		"-rate", fmt.Sprint(s.Rate), "-seed", fmt.Sprint(s.Seed))
	if s.nodes() != UsualMasters*UsualMembers {
		add("-masters", fmt.Sprint(s.Masters), "-members", fmt.Sprint(s.Members))
	}
	if s.Command == "test" && s.System == report.Redis {
		add("-system", string(s.System))
	}
	if s.System == report.Redoubt && s.Command == "test" && !s.Move {
		add("-move=false")
	}
	if s.System == report.Redoubt && s.Command == "test" && !s.Replicas {
		add("-replicas=false")
	}
	if s.Standalone && s.Command == "test" {
		add("-standalone")
	}
	if s.Plant {
		add("-plant")
	}
	if s.named != "" {
		add("-server", s.named)
	}
	if s.Next != "" {
		add("-next", s.Next)
	}
	if s.Proxy {
		add("-proxy")
	}
	if len(s.Extra) > 0 {
		add(append([]string{"--"}, s.Extra...)...)
	}
	return args
}
