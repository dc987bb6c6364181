package main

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
	"github.com/redoubtdb/redoubt/jepsen/workload"
)

// settings say what the commands test, demo and mutants play. They are used after prepare.
type settings struct {
	command   string
	system    system
	addr      string // of a cluster that exists, "" to start one
	workloads []string
	faults    []string
	masters   int
	members   int // of each group: a master and its replicas
	seconds   int
	clients   int // of each workload
	rate      int // operations a second, of each workload
	seed      uint64
	move      bool
	replicas  bool
	mutants   []string // nil: all
	plant     bool
	proxy     bool     // join the nodes by a proxy, even where namespaces are allowed
	eager     bool     // end the run at the first finding
	out       string   // directory of the results
	server    string   // path of redoubt-server
	next      string   // the same, of the one that an upgrade brings; "": the same one
	named     string   // what -server says, for the command that repeats the run
	extra     []string // further arguments for each node of Redoubt
}

// resultsDir gets a directory for each run.
const resultsDir = "jepsen-results"

// The usual cluster is also the smallest one that can be asked for.
const (
	usualMasters = 3
	usualMembers = 2
	maxNodes     = 30
)

// nodes is the size of the cluster.
func (s *settings) nodes() int { return s.masters * s.members }

// shape describes the cluster in words.
func (s *settings) shape() string {
	return fmt.Sprintf("%d masters with %s each", s.masters, counted(s.members-1, "replica"))
}

// maxRate is more than one process can do.
const maxRate = 100_000

// lists are names with commas between them, as the command line has them.
type lists struct {
	workloads, mutants string
	faults             string
	chosen             bool // the faults were asked for, and are not the default
}

// usualFaults lists the faults that are played if none are asked for.
func usualFaults() string {
	var names []string
	for _, k := range faultKinds() {
		if !k.is(rare) {
			names = append(names, k.name)
		}
	}
	return strings.Join(names, ",")
}

// prepare completes settings that come from the command line, and refuses those that make no sense
// or need what this machine lacks. It tells progress what it leaves out.
func (s *settings) prepare(l *lists, progress io.Writer) error {
	s.named = s.server
	s.take(l, progress)
	s.complete()
	return errors.Join(s.check(), s.findPrograms())
}

// take splits the lists into names. Faults that were not asked for by name are left out where
// this process cannot cause them, or must not; so are workloads that cannot be judged.
func (s *settings) take(l *lists, progress io.Writer) {
	impossible := func(fault string) bool {
		why := missing(fault)
		if why != nil {
			fmt.Fprintln(progress, "Left out:", why)
		}
		return why != nil
	}
	if s.faults = strings.Split(l.faults, ","); l.workloads != "" {
		s.workloads = strings.Split(l.workloads, ",")
	}
	if l.mutants != "" {
		s.mutants = strings.Split(l.mutants, ",")
	}
	switch {
	case l.faults == "none", !l.chosen && s.addr != "":
		s.faults = nil
	case l.faults == "all":
		s.faults = slices.DeleteFunc(faultNames(), impossible)
	case !l.chosen:
		s.faults = slices.DeleteFunc(s.faults, impossible)
	}
	if !proc.OwnNetwork() && !s.proxy && s.addr == "" && proc.TryNetwork() == nil {
		fmt.Fprintln(progress, "Nodes get no network of their own here: "+
			"a proxy joins the nodes, and loses no packets.")
	}
	// The keys of types have no prefix, and only Redoubt compares its members.
	if !s.startsRedoubt() {
		s.workloads = slices.DeleteFunc(s.workloads, func(w string) bool { return w == "types" })
	}
}

// startsRedoubt reports whether Redoubt is tested, in a cluster that this program starts.
func (s *settings) startsRedoubt() bool { return s.addr == "" && s.system != redis }

// dirTime is the time in the name of a run's directory. Two runs may begin in the same second.
const dirTime = "2006-01-02T15-04-05.000"

// complete fills in what was left open, and leaves out what only Redoubt can do.
func (s *settings) complete() {
	if s.addr != "" {
		s.system = visited
	}
	s.move, s.replicas = s.move && s.system == redoubt, s.replicas && s.system == redoubt
	if s.seed == 0 {
		s.seed = rand.Uint64N(1_000_000) + 1
	}
	if s.out == "" {
		s.out = filepath.Join(resultsDir, time.Now().UTC().Format(dirTime))
	}
}

// need reports whether one of the faults needs something.
func (s *settings) need(what need) bool {
	return slices.ContainsFunc(s.faults, func(f string) bool { return needs(f, what) })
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
func (s *settings) check() error {
	if len(s.extra) > 0 && !strings.HasPrefix(s.extra[0], "--") {
		return fmt.Errorf("%q is neither a flag nor an argument for nodes", s.extra[0])
	}
	for _, name := range s.workloads {
		if _, err := workload.New(name, ""); err != nil {
			return err
		}
	}
	for _, name := range s.faults {
		if err := checkFault(name); err != nil {
			return err
		}
		if err := missing(name); err != nil {
			return err
		}
		if s.system == redis && hasKind(name, func(k faultKind) bool {
			return k.is(redoubtOnly) || k.need == disks || k.need == clocks
		}) {
			return fmt.Errorf("%s is only for Redoubt", name)
		}
	}
	switch {
	case s.workloads == nil && s.command != "mutants":
		return errors.New("-workload is empty")
	case s.workloads != nil && len(s.workloads) == 0:
		return errors.New("no workload is left: types does not go with -addr or Redis")
	case s.addr != "" && s.faults != nil && !slices.Equal(s.faults, []string{"failover"}):
		return errors.New("with -addr the only fault is failover: the others need the nodes' machines")
	case s.masters < usualMasters || s.members < usualMembers || s.members > maxNodes/s.masters:
		return fmt.Errorf("-masters is at least %d and -members at least %d, for %d nodes at most",
			usualMasters, usualMembers, maxNodes)
	case s.seconds < 1 || s.clients < 1 || s.rate < 1 || s.rate > maxRate:
		return fmt.Errorf("-seconds, -clients and -rate are at least 1, -rate at most %d", maxRate)
	case s.command == "test" && s.system != redoubt && s.system != redis && s.addr == "":
		return fmt.Errorf("-system is redoubt or redis, not %q", string(s.system))
	case s.command == "demo" || s.system == redis: // its nodes need directories of their own
		return proc.TryNetwork()
	}
	return nil
}

// findPrograms makes sure that the programs exist which the run needs.
func (s *settings) findPrograms() error {
	if s.addr != "" {
		return nil
	}
	for _, path := range []*string{&s.server, &s.next} {
		if strings.Contains(*path, "/") { // nodes run in directories of their own
			abs, err := filepath.Abs(*path)
			if *path = abs; err != nil {
				return err
			}
		}
	}
	if s.next != "" {
		if _, err := exec.LookPath(s.next); err != nil {
			return err
		}
	}
	if s.server == "" {
		self, err := os.Executable()
		if err != nil {
			return err
		}
		s.server = filepath.Join(filepath.Dir(self), "redoubt-server")
	}
	for program, hint := range map[string]string{
		s.server:       "make build makes it",
		"redis-cli":    "Debian has it in redis-tools",
		"redis-server": "Debian has it in redis-server",
	} {
		if program == "redis-server" && s.command != "demo" && s.system != redis {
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
func (s *settings) nodeArgs() []string {
	args := []string{
		"--protected-mode", "no", "--cluster-node-timeout", "2000", "--appendfsync", "always",
	}
	if s.system == redis {
		return append(args, "--appendonly", "yes", "--save", "", "--repl-diskless-sync-delay", "0")
	}
	args = append(args, "--raft-snapshot-entries", strconv.Itoa(s.snapshotEntries()),
		"--raft-trailing-entries", strconv.Itoa(s.snapshotEntries()/5))
	return append(args, s.extra...)
}

// snapshotEntries is after how many entries a node takes a snapshot. They are few: most mistakes of
// such systems were found around snapshots.
func (s *settings) snapshotEntries() int { return 50 * len(s.workloads) }

// again returns the arguments that make the same clients and faults. How the processes take turns
// is left to chance.
func (s *settings) again() []string {
	args := []string{s.command}
	add := func(more ...string) { args = append(args, more...) }
	if s.workloads != nil {
		add("-workload", strings.Join(s.workloads, ","))
	}
	switch {
	case s.addr != "":
		add("-addr", s.addr)
		if s.faults != nil {
			add("-faults", strings.Join(s.faults, ","))
		}
	case s.command == "mutants":
		if s.mutants != nil {
			add("-mutant", strings.Join(s.mutants, ","))
		}
	case len(s.faults) == 0:
		add("-faults", "none")
	default:
		add("-faults", strings.Join(s.faults, ","))
	}
	add("-seconds", fmt.Sprint(s.seconds), "-clients", fmt.Sprint(s.clients),
		"-rate", fmt.Sprint(s.rate), "-seed", fmt.Sprint(s.seed))
	if s.nodes() != usualMasters*usualMembers {
		add("-masters", fmt.Sprint(s.masters), "-members", fmt.Sprint(s.members))
	}
	if s.command == "test" && s.system == redis {
		add("-system", string(s.system))
	}
	if s.system == redoubt && s.command == "test" && !s.move {
		add("-move=false")
	}
	if s.system == redoubt && s.command == "test" && !s.replicas {
		add("-replicas=false")
	}
	if s.plant {
		add("-plant")
	}
	if s.named != "" {
		add("-server", s.named)
	}
	if s.next != "" {
		add("-next", s.next)
	}
	if s.proxy {
		add("-proxy")
	}
	if len(s.extra) > 0 {
		add(append([]string{"--"}, s.extra...)...)
	}
	return args
}
