package local

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v3"

	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/access"
	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/show"
)

// Create makes the nodes of an access a cluster with so many masters. It gives up when it has made
// no progress for wait.
type Create func(ctx context.Context, a *access.Access, masters int, wait time.Duration) error

// Up returns the command up.
func Up(create Create) *cli.Command {
	c := New(new(access.Access))
	return &cli.Command{
		Name:      "up",
		Usage:     "start a cluster on this machine",
		ArgsUsage: "[-- DIRECTIVE...]",
		Description: `Starts the nodes that do not run, forms the cluster if there is none, and waits
until it is ok. What stands behind "--" is for each redoubt-server, now and the next time.

New nodes get the password and the certificate that are given. A cluster with another --port or
--dir than usual needs them with every command.

Examples:
  redoubt-cluster up
  redoubt-cluster up --masters 1 --replicas 2 --port 8000 --dir queue
  redoubt-cluster up -- --maxmemory 1gb`,
		Flags: c.upFlags("server", "masters", "replicas", "wait", offsetFlag),
		OnUsageError: func(_ context.Context, cmd *cli.Command, err error, _ bool) error {
			return fmt.Errorf("%w, and directives of redoubt-server stand behind --",
				show.UsageError(cmd, err))
		},
		Action: func(ctx context.Context, cmd *cli.Command) error {
			if err := c.openForUp(cmd); err != nil {
				return err
			}
			return c.up(ctx, create, cmd.IsSet("masters"))
		},
	}
}

// Down returns the command down.
func Down() *cli.Command {
	c := New(new(access.Access))
	return &cli.Command{
		Name:  "down",
		Usage: "stop that cluster; its data stay",
		Description: `Stops the nodes that "up" has started. To get rid of the data too, delete the
directory afterwards.

Examples:
  redoubt-cluster down
  redoubt-cluster down --port 8000 --dir queue`,
		Flags:        c.upFlags("wait"),
		ArgValidator: show.NoArguments,
		Action: func(ctx context.Context, cmd *cli.Command) error {
			if err := c.openLocal(cmd); err != nil {
				return err
			}
			return c.down(ctx)
		},
	}
}

// upFlags is Flags without --addr.
func (c *Cluster) upFlags(shown ...string) []cli.Flag {
	return append(c.ownFlags("", shown), c.access.LoginFlags()...)
}

func (c *Cluster) openForUp(cmd *cli.Command) error {
	args, given := c.takeDirectives(cmd)
	if len(args) > 0 {
		return fmt.Errorf("up has no use for %q: directives of redoubt-server stand behind --",
			args[0])
	}
	if err := c.openLocal(cmd); err != nil {
		return err
	}
	return c.loadDirectives(given)
}

// up starts the nodes that are not running, forms the cluster if necessary, and waits until it is
// ok. sized says that the user has asked for a number of masters.
func (c *Cluster) up(ctx context.Context, create Create, sized bool) error {
	started, err := c.startAll(ctx, c.ports)
	if err != nil {
		return err
	}
	if ran := len(c.ports) - started; ran > 0 && (!slices.Equal(c.extra, c.before.Arguments) ||
		c.offsetGiven && c.offset != c.before.Offset) {
		fmt.Printf("%s ran already: the new directives take effect after `down` and `up`\n",
			show.Number(ran, "node"))
	}
	if err := c.saveDirectives(started > 0); err != nil {
		return err
	}
	formed, err := c.isFormed(ctx)
	if err == nil && !formed {
		err = c.form(ctx, create)
	}
	if err != nil {
		return err
	}
	if formed && sized && c.masters*(1+c.Replicas) != len(c.ports) {
		fmt.Printf("%s has a cluster of %d nodes already: `add` and `remove` change that\n",
			c.dir, len(c.ports))
	}
	if err := c.poll(ctx, func() error { return c.checkOK(ctx) }); err != nil {
		return err
	}
	c.printWays(ctx)
	return nil
}

// poll repeats f until it succeeds, for at most c.Wait.
func (c *Cluster) poll(ctx context.Context, f func() error) error {
	ctx, cancel := context.WithTimeout(ctx, c.Wait)
	defer cancel()
	return access.Poll(ctx, f)
}

// call runs one command on a node.
func (c *Cluster) call(ctx context.Context, port int, words ...string) (string, error) {
	reply, err := c.access.Call(ctx, addrOf(port), words...)
	return reply.String(), err
}

// isFormed reports whether the nodes have been made a cluster. It is an error if only some of them
// are in a cluster.
func (c *Cluster) isFormed(ctx context.Context) (bool, error) {
	var alone, joined []int // ports
	var info string
	for _, port := range c.ports {
		if err := c.poll(ctx, func() (err error) { // the node may still be loading
			info, err = c.call(ctx, port, "CLUSTER", "INFO")
			return err
		}); err != nil {
			return false, err
		}
		if access.InfoField(info, "cluster_known_nodes") == "1" {
			alone = append(alone, port)
		} else {
			joined = append(joined, port)
		}
	}
	if len(alone) > 0 && len(joined) > 0 {
		return false, fmt.Errorf("the node on port %d is not in the cluster of the others: "+
			"redis-cli -p %d CLUSTER MEET 127.0.0.1 %d takes it in", alone[0], alone[0], joined[0])
	}
	return len(joined) > 0 ||
		len(alone) == 1 && access.InfoField(info, "cluster_slots_assigned") != "0", nil
}

// form makes the nodes a cluster. Ctrl-C has to wait for it: a later up could not finish this step,
// nor tell that replicas are missing.
func (c *Cluster) form(interrupt context.Context, create Create) error {
	fmt.Printf("Forming a cluster of %s with %s each\n",
		show.Number(c.masters, "master"), show.Number(c.Replicas, "replica"))
	if err := c.savePorts(); err != nil {
		return err
	}
	if err := create(context.WithoutCancel(interrupt), c.access, c.masters, c.Wait); err != nil {
		return fmt.Errorf("forming the cluster: %w", err)
	}
	if errors.Is(interrupt.Err(), context.Canceled) {
		return fmt.Errorf("the cluster is formed, and its nodes run: %w", interrupt.Err())
	}
	return nil
}

// checkOK returns an error unless every node sees the cluster ok, every replica has its master,
// every group has the votes it needs to lose a node, and no node that has come back is still marked
// as failed.
func (c *Cluster) checkOK(ctx context.Context) error {
	for _, port := range c.ports {
		info, err := c.call(ctx, port, "INFO", "raft", "replication")
		if err != nil {
			return err
		}
		state, err := c.call(ctx, port, "CLUSTER", "INFO")
		state = access.InfoField(state, "cluster_state")
		switch pending := access.InfoField(info, "raft_pending"); {
		case err != nil:
			return err
		case pending != "": // before cluster_state: if both are bad, this gives the reason
			return fmt.Errorf("the group of the node on port %d is not complete: %s", port, pending)
		case state != "ok":
			return fmt.Errorf("the node on port %d sees the cluster in state %q", port, state)
		case access.InfoField(info, "role") == "slave" &&
			access.InfoField(info, "master_link_status") != "up":
			return fmt.Errorf("the replica on port %d has no link to its master", port)
		}
	}
	all, err := c.members(ctx)
	for _, m := range all {
		if m.Failed && c.Has(m.Addr) {
			return fmt.Errorf("the node on port %d is marked as failed", m.Port)
		}
	}
	return err
}

func (c *Cluster) members(ctx context.Context) ([]access.Member, error) {
	text, err := c.call(ctx, c.ports[0], "CLUSTER", "NODES")
	if err != nil {
		return nil, err
	}
	return access.ParseMembers(text)
}

// printWays tells how to use the cluster. It asks the first node for its further ports, since that
// may have been running with other directives.
func (c *Cluster) printWays(ctx context.Context) {
	first, ask, secure := c.ports[0], c.access.RedisCLI(), ""
	if c.access.TLS {
		secure = "s"
	}
	port := func(directive string) string {
		reply, err := c.access.Call(ctx, addrOf(first), "CONFIG", "GET", directive)
		if err != nil || len(reply.Array()) != 2 || reply.Array()[1].String() == "0" {
			return ""
		}
		return reply.Array()[1].String()
	}
	if c.access.Password != "" && c.access.AdmitsWithoutPassword(ctx, addrOf(first)) {
		fmt.Println("\nClients get in WITHOUT the password: the nodes ran already, or the cluster " +
			"has users of its own. CONFIG SET requirepass on each node changes that.")
	}
	fmt.Printf("\nThe cluster is ok: %s, data in %s\n", portList(c.ports), c.dir)
	if p := port(c.standaloneDirective()); p != "" {
		fmt.Printf("  any client  redis%s://%s:%s, or redis-cli %s-p %s\n", secure, host, p, ask, p)
	}
	if p := port("sentinel-port"); p != "" {
		fmt.Printf("  Sentinel    %s:%s, with the master name mymaster\n", host, p)
	}
	if p := port("http-port"); p != "" {
		fmt.Printf("  console     http%s://%s:%s\n", secure, host, p)
	}
	fmt.Printf("  connect     redis-cli %s-c -p %d\n", ask, first)
	fmt.Printf("  look        %s\n", c.commandLine("status"))
	fmt.Printf("  stop        %s\n", c.commandLine("down"))
}

// commandLine returns the line that runs another command on this cluster.
func (c *Cluster) commandLine(command string) string {
	words := []string{os.Args[0], command}
	if absolute(defaultDir) != c.dir || c.base != access.DefaultPort ||
		os.Getenv(access.AddrVariable) != "" {
		words = append(words, "-port", strconv.Itoa(c.base), "-dir", c.dir)
	} else if command == "down" && os.Getenv("MAKELEVEL") != "" { // `make up` has called us
		return "make down"
	}
	if command != "down" {
		words = append(words, c.access.Arguments()...)
	}
	for i, word := range words {
		words[i] = show.Quote(word)
	}
	return strings.Join(words, " ")
}

// down stops all nodes.
func (c *Cluster) down(ctx context.Context) error {
	running := 0
	for _, port := range c.ports {
		if c.running(port) != 0 {
			running++
		}
	}
	err := c.stopAll(ctx, c.ports)
	switch {
	case running == 0:
		fmt.Printf("No node on %s was running with its data in %s%s\n", portList(c.ports), c.dir,
			c.Others())
	case err == nil:
		fmt.Printf("Stopped %s; their data stay in %s\n", show.Number(running, "node"), c.dir)
	}
	return err
}
