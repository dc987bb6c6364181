package operate

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/urfave/cli/v3"

	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/access"
	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/local"
	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/show"
)

// The command lines. Without --addr they mean the local cluster of `up`, for which add and remove
// also start and stop the processes.

const (
	repeatHelp = "\n\nIt can be interrupted and repeated."
	nodeHelp   = "\n\nNODE is HOST:PORT, a port, or the first six or more letters of an id."
)

// Commands returns the commands of this package, in the order of the help.
func Commands() []*cli.Command {
	all := []*cli.Command{createCommand()}
	for _, command := range []func(*invocation) *cli.Command{
		addCommand, removeCommand, replaceCommand, drainCommand, rebalanceCommand,
	} {
		in := &invocation{}
		in.local = local.New(&in.access)
		c := command(in)
		c.Action = in.withHint(c.Action)
		all = append(all, c)
	}
	return all
}

// invocation is what the flags that all commands share are read into.
type invocation struct {
	access access.Access
	local  *local.Cluster
}

// withHint points to other local clusters if no node of this one answers.
func (in *invocation) withHint(action cli.ActionFunc) cli.ActionFunc {
	return func(ctx context.Context, cmd *cli.Command) error {
		err := action(ctx, cmd)
		if access.IsSilent(err) {
			return fmt.Errorf("%w%s", err, in.local.Others())
		}
		return err
	}
}

func (in *invocation) operator(cmd *cli.Command) *Operator {
	return &Operator{Access: &in.access, Out: cmd.Root().Writer, Wait: in.local.Wait}
}

// parseAddrs checks the addresses of new nodes.
func parseAddrs(words []string) (addrs []string, err error) {
	for _, word := range words {
		addr, err := access.ParseAddr(word)
		if err != nil {
			return nil, err
		}
		if slices.Contains(addrs, addr) {
			return nil, fmt.Errorf("%s is named twice", addr)
		}
		addrs = append(addrs, addr)
	}
	if len(addrs) == 0 {
		return nil, errors.New("the new nodes have to be named, each as HOST:PORT")
	}
	return addrs, nil
}

// oneNode is the ArgValidator of a command that is about one node.
func oneNode(_ context.Context, cmd *cli.Command) error {
	switch args := cmd.Args(); {
	case !args.Present():
		return fmt.Errorf("%s needs a node: HOST:PORT, its port, or the beginning of its id", cmd.Name)
	case args.Len() > 1:
		return fmt.Errorf("%s has no use for %q", cmd.Name, args.Get(1))
	}
	return nil
}

func createCommand() *cli.Command {
	var a access.Access
	return &cli.Command{
		Name:      "create",
		Usage:     "make a cluster of new nodes",
		ArgsUsage: "HOST:PORT...",
		Description: `Makes a cluster of nodes that run, alone and empty. Up to three nodes become one
master with its replicas; of more nodes, each master gets one replica. Nodes that are left over
become further replicas. The members of a group go to different machines and zones, and the masters
are spread evenly. It waits for nodes that are still starting, and returns when the cluster serves
and every replica has its vote. If the nodes are a cluster already, nothing changes.` +
			repeatHelp + `

Examples:
  redoubt-cluster create db1:7000 db2:7000 db3:7000
  redoubt-cluster create db{1..3}:700{0..2} --replicas 2`,
		Flags: append(a.LoginFlags(),
			&cli.StringSliceFlag{Name: "addr", Usage: "`HOST:PORT` of one more node"},
			&cli.IntFlag{Name: "masters", HideDefault: true, Usage: "`NUMBER` of masters"},
			&cli.IntFlag{Name: "replicas", HideDefault: true, Usage: "`NUMBER` of replicas of each"},
			&cli.DurationFlag{Name: "wait", Value: time.Minute,
				Usage: "`TIME` to wait for nodes that start, or for progress"},
		),
		Action: func(ctx context.Context, cmd *cli.Command) error {
			addrs, err := parseAddrs(append(cmd.StringSlice("addr"), cmd.Args().Slice()...))
			if err := errors.Join(err, a.CompleteLogin()); err != nil {
				return err
			}
			shape := Shape{Masters: cmd.Int("masters"), Replicas: replicasFlag(cmd)}
			if cmd.IsSet("masters") && shape.Masters < 1 {
				return errors.New("at least one master is needed")
			}
			o := Operator{Access: &a, Out: cmd.Root().Writer, Wait: cmd.Duration("wait")}
			return o.Create(ctx, addrs, shape)
		},
	}
}

func replicasFlag(cmd *cli.Command) *int {
	if !cmd.IsSet("replicas") {
		return nil
	}
	return new(cmd.Int("replicas"))
}

func addCommand(in *invocation) *cli.Command {
	return &cli.Command{
		Name:      "add",
		Usage:     "add a master with its replicas, or replicas",
		ArgsUsage: "[HOST:PORT...]",
		Description: `Takes nodes that run, alone and empty, into the cluster. They become one master
with its replicas (several, if --replicas is given and allows that), and get their share of the
slots. With --replica-of they become replicas instead. The local cluster starts the nodes itself if
none is named.` + repeatHelp + nodeHelp + `

Examples:
  redoubt-cluster add --addr db1:7000 db4:7000 db5:7000
  redoubt-cluster add --addr db1:7000 db4:7000 --replica-of db2:7000
  redoubt-cluster add`,
		Flags: append(in.local.Flags("wait", "replicas"), &cli.StringFlag{Name: "replica-of",
			Usage: "make them replicas in the group of this `NODE`"}),
		Action: in.add,
	}
}

func (in *invocation) add(ctx context.Context, cmd *cli.Command) error {
	args, err := in.local.OpenToStart(cmd)
	if err != nil {
		return err
	}
	o, of := in.operator(cmd), cmd.String("replica-of")
	add := func(addrs []string, shape Shape) error {
		if cmd.IsSet("replica-of") {
			return o.AddReplicas(ctx, addrs, of)
		}
		return o.AddMasters(ctx, addrs, shape)
	}
	if len(args) > 0 || !in.local.Meant() {
		addrs, err := parseAddrs(args)
		if err != nil {
			return err
		}
		return add(addrs, Shape{Replicas: replicasFlag(cmd)})
	}
	if err := o.begin(ctx); err != nil { // before any process is started
		return err
	}
	count := 1 + in.local.Replicas
	if cmd.IsSet("replica-of") {
		if _, err := o.find(ctx, of); err != nil {
			return err
		}
		count = 1
	}
	return in.local.Grow(ctx, count, func(addrs []string) error { return add(addrs, Shape{}) })
}

func removeCommand(in *invocation) *cli.Command {
	return &cli.Command{
		Name:      "remove",
		Usage:     "take out a replica, or a master with its replicas",
		ArgsUsage: "NODE",
		Description: `Takes a node out of the cluster, whether it runs or not. A master's slots move to
the other masters first, and its replicas leave with it. A master that would have no replica left
gets one from a master that has several. Nothing is done that would lose keys, or leave a group
without a majority. Nodes of the local cluster are stopped, and their files deleted.` +
			repeatHelp + nodeHelp + `

Examples:
  redoubt-cluster remove --addr db1:7000 db4:7000
  redoubt-cluster remove 7002`,
		Flags: append(in.local.Flags("wait"), &cli.BoolFlag{Name: "alone",
			Usage: "a master hands over to a replica, and its group stays"}),
		ArgValidator: oneNode,
		Action: func(ctx context.Context, cmd *cli.Command) error {
			if err := in.local.Open(cmd); err != nil {
				return err
			}
			return in.remover(cmd).Remove(ctx, cmd.Args().First(), cmd.Bool("alone"))
		},
	}
}

// remover returns an operator that also ends the nodes of the local cluster which it takes out.
func (in *invocation) remover(cmd *cli.Command) *Operator {
	o := in.operator(cmd)
	o.Discard = func(ctx context.Context, addr string) (bool, error) {
		if !in.local.Has(addr) {
			return false, nil
		}
		return true, in.local.Discard(context.WithoutCancel(ctx), addr)
	}
	return o
}

func replaceCommand(in *invocation) *cli.Command {
	return &cli.Command{
		Name:      "replace",
		Usage:     "put new nodes in the place of a node, or of a machine",
		ArgsUsage: "NODE|HOST HOST:PORT...",
		Description: `Replaces a node, or all nodes of the machine HOST, whether they run or not.
The new nodes have to run, alone and empty, and may have the old ones' addresses. An old node is
forgotten only when the new ones have their data and votes. If a majority is lost, "recover" is
needed instead.` + repeatHelp + nodeHelp + `

Examples:
  redoubt-cluster replace --addr db1:7000 db3:7000 db4:7000
  redoubt-cluster replace --addr db1:7000 192.0.2.13 db4:7000 db4:7001`,
		Flags: in.local.Flags("wait"),
		Action: func(ctx context.Context, cmd *cli.Command) error {
			if !cmd.Args().Present() {
				return errors.New("replace needs the old node or machine, and then the new nodes")
			}
			addrs, err := parseAddrs(cmd.Args().Tail())
			if err := errors.Join(err, in.local.Open(cmd)); err != nil {
				return err
			}
			return in.remover(cmd).Replace(ctx, cmd.Args().First(), addrs)
		},
	}
}

func drainCommand(in *invocation) *cli.Command {
	return &cli.Command{
		Name:      "drain",
		Usage:     "move a master's slots away",
		ArgsUsage: "NODE",
		Description: `Moves all slots of a master to the other masters, while they are served. The
master stays in the cluster, and gets slots with the next rebalance.` + repeatHelp + nodeHelp + `

Examples:
  redoubt-cluster drain --addr db1:7000 db4:7000
  redoubt-cluster drain 7002`,
		Flags:        in.local.Flags("wait"),
		ArgValidator: oneNode,
		Action: func(ctx context.Context, cmd *cli.Command) error {
			if err := in.local.Open(cmd); err != nil {
				return err
			}
			return in.operator(cmd).Drain(ctx, cmd.Args().First())
		},
	}
}

func rebalanceCommand(in *invocation) *cli.Command {
	return &cli.Command{
		Name:  "rebalance",
		Usage: "spread the slots over the masters, and the masters over the machines",
		Description: `Moves as few slots as it takes to give each master its share. Then replicas take
over from masters, until those are spread evenly over the machines and zones. No write is lost.
Weights are not remembered.` + repeatHelp + nodeHelp + `

Examples:
  redoubt-cluster rebalance --addr db1:7000 --dry-run
  redoubt-cluster rebalance --addr db1:7000 --weights db1:7000=2,db4:7000=0
  redoubt-cluster rebalance --addr db1:7000 --only masters`,
		Flags: append(in.local.Flags("wait"),
			&cli.StringFlag{Name: "weights",
				Usage: "`NODE=WEIGHT,...`; a master has 1, and with 0 it gets no slots"},
			&cli.StringFlag{Name: "only", Usage: "`WHAT` to spread: slots or masters"},
			&cli.BoolFlag{Name: "dry-run", Usage: "only show what would move"},
		),
		ArgValidator: show.NoArguments,
		Action: func(ctx context.Context, cmd *cli.Command) error {
			only := cmd.String("only")
			b := Balance{Slots: only != "masters", Masters: only != "slots",
				Weights: cmd.String("weights"), DryRun: cmd.Bool("dry-run")}
			switch {
			case cmd.IsSet("only") && b.Slots == b.Masters:
				return fmt.Errorf("--only takes slots or masters, not %q", only)
			case b.Weights != "" && !b.Slots:
				return errors.New("--weights is about slots, which --only masters leaves alone")
			}
			if err := in.local.Open(cmd); err != nil {
				return err
			}
			return in.operator(cmd).Rebalance(ctx, b)
		},
	}
}

// Form makes the nodes of `up` a cluster, and prints nothing.
func Form(ctx context.Context, a *access.Access, masters int, wait time.Duration) error {
	o := Operator{Access: a, Out: io.Discard, Wait: wait}
	return o.Create(ctx, a.Addrs, Shape{Masters: masters})
}
