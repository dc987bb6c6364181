package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v3"
)

// settings is the command line.
type settings struct {
	dir         string
	server      string
	base        int
	masters     int
	replicas    int
	sized       bool // -masters was given
	offset      int  // of the standalone ports: see standalone.go
	offsetGiven bool
	wait        time.Duration
	access
	extra   []string   // further arguments for each node that is started
	before  directives // the directives that an earlier run saved
	ports   []int      // of the nodes
	node    string     // the argument of remove and drain: see find
	weights string     // of rebalance
}

// The cluster that `make up` starts and `make down` stops.
const (
	defaultDir  = "redoubt"
	defaultPort = 7000
)

func runUnmoved(args []string) error {
	do := localCommands()[args[0]]
	if do == nil {
		return fmt.Errorf("unknown command %q: redoubt-cluster -h lists them", args[0])
	}
	s, err := parse(args[0], args[1:])
	if errors.Is(err, flag.ErrHelp) { // the flags have been listed
		return nil
	}
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), s.wait)
	defer cancel()
	return do(ctx, s)
}

// unmoved is a command that still parses its own flags.
func unmoved(name, usage string) *cli.Command {
	return &cli.Command{Name: name, Usage: usage, SkipFlagParsing: true, HideHelp: true,
		Action: func(_ context.Context, cmd *cli.Command) error {
			return runUnmoved(append([]string{name}, cmd.Args().Slice()...))
		}}
}

// localCommands returns the commands that manage a local cluster: all but import and recover.
func localCommands() map[string]func(context.Context, *settings) error {
	return map[string]func(context.Context, *settings) error{
		"up": up, "down": down, "status": status,
		"add": add, "remove": remove, "drain": drainNamed, "rebalance": rebalance,
	}
}

// parseFlags parses args. It prints the list of flags for -h, but not after an error.
func parseFlags(f *flag.FlagSet, args []string) error {
	f.SetOutput(io.Discard)
	err := f.Parse(args)
	switch {
	case errors.Is(err, flag.ErrHelp):
		fmt.Printf("Usage: redoubt-cluster %s [flags]\n", f.Name())
		f.SetOutput(os.Stdout)
		f.PrintDefaults()
	case err != nil:
		command, _, _ := strings.Cut(f.Name(), " ")
		return fmt.Errorf("%w: redoubt-cluster %s -h lists the flags", err, command)
	}
	return err
}

// namesNode reports whether a command is about one node.
func namesNode(command string) bool { return command == "remove" || command == "drain" }

// startsNodes reports whether a command may start nodes, and so takes directives for them.
func startsNodes(command string) bool { return command == "up" || command == "add" }

func parse(command string, args []string) (*settings, error) {
	s := &settings{}
	if err := s.parseFlags(command, args); err != nil {
		return nil, err
	}
	if err := s.access.complete(); err != nil {
		return nil, err
	}
	given := len(s.extra) > 0 || slices.Contains(args, "--")
	s.takePassword()
	if err := errors.Join(s.check(command), s.findFiles()); err != nil {
		return nil, err
	}
	var err error
	if startsNodes(command) {
		err = s.loadDirectives(given)
	}
	return s, errors.Join(err, s.loadPorts())
}

// parseFlags reads flags, the node that a command is about, and directives.
func (s *settings) parseFlags(command string, args []string) error {
	title := command
	if namesNode(command) {
		title += " NODE"
	}
	f := flag.NewFlagSet(title, flag.ContinueOnError)
	f.StringVar(&s.dir, "dir", defaultDir, "directory for the nodes' data, logs and pid files")
	f.StringVar(&s.server, "server", "",
		"path of redoubt-server (default: beside this program, or else in PATH)")
	f.IntVar(&s.base, "port", defaultPort, "client port of the first node")
	f.IntVar(&s.masters, "masters", 3, "number of masters of a new cluster")
	f.IntVar(&s.replicas, "replicas", 1, "replicas of each new master")
	f.DurationVar(&s.wait, "wait", time.Minute, "how long to wait for the cluster, or for progress")
	f.IntVar(&s.offset, offsetFlag, defaultOffset, "a node's standalone port lies so far above its "+
		"port, and its Sentinel port twice as far; 0: it has neither")
	s.access.flags(f)
	if command == "rebalance" {
		f.StringVar(&s.weights, "weights", "", "NODE=WEIGHT,...; a master has 1, "+
			"and with 0 it gets no slots")
	}
	err := parseFlags(f, args)
	if err != nil && startsNodes(command) && !errors.Is(err, flag.ErrHelp) {
		return fmt.Errorf("%w, and directives of redoubt-server stand behind --", err)
	}
	if err != nil {
		return err
	}
	if namesNode(command) { // NODE may come before or after the flags
		if s.node = f.Arg(0); s.node == "" {
			return fmt.Errorf("%s needs a node: its port, or the beginning of its id", command)
		}
		if err := parseFlags(f, f.Args()[1:]); err != nil {
			return err
		}
	}
	f.Visit(func(given *flag.Flag) {
		s.sized = s.sized || given.Name == "masters"
		s.offsetGiven = s.offsetGiven || given.Name == offsetFlag
	})
	s.extra = f.Args()
	if len(s.extra) > 0 && !startsNodes(command) {
		return fmt.Errorf("%s has no use for %q", command, s.extra[0])
	}
	return nil
}

func (s *settings) check(command string) error {
	switch {
	case s.tls && s.cert == "" && startsNodes(command):
		return fmt.Errorf("-tls needs -cert and -key: the nodes use them, too")
	case s.masters < 1 || s.replicas < 0:
		return fmt.Errorf("at least one master is needed")
	case s.offset < 0 || s.offset >= 5000 || s.offset > 0 && s.offset < s.masters*(1+s.replicas):
		return fmt.Errorf("-%s has to be 0, or from the number of nodes to 4999", offsetFlag)
	case s.base < 1 || s.base+s.masters*(1+s.replicas)+10000 > 65535:
		return fmt.Errorf("ports %d to %d and their bus ports (+10000) do not exist",
			s.base, s.base+s.masters*(1+s.replicas)-1)
	}
	return nil
}

// findFiles looks for the server in this program's directory and then in PATH, unless its path was
// given. It makes s.dir absolute.
func (s *settings) findFiles() error {
	if s.server == "" {
		self, err := os.Executable()
		if err != nil {
			return fmt.Errorf("finding redoubt-server: %w", err)
		}
		s.server = filepath.Join(filepath.Dir(self), "redoubt-server")
		if _, err := os.Stat(s.server); err != nil {
			if inPath, err := exec.LookPath("redoubt-server"); err == nil {
				s.server = inPath
			}
		}
	}
	dir, err := filepath.Abs(s.dir)
	s.dir = dir
	return err
}

func (s *settings) count() int     { return len(s.ports) }
func (s *settings) port(i int) int { return s.ports[i] }
func (s *settings) addr(i int) string {
	return fmt.Sprintf("127.0.0.1:%d", s.port(i))
}
func (s *settings) file(i int, ext string) string {
	return filepath.Join(s.dir, fmt.Sprintf("node-%d%s", s.port(i), ext))
}
