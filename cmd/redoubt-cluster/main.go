// Command redoubt-cluster operates Redoubt clusters. It speaks to the nodes as a client does, so it
// runs on any machine that reaches them. Only up and down are about processes of this machine.
//
// This package has the tree of commands; each family of commands is a package below it.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"

	"github.com/urfave/cli/v3"

	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/backup"
	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/load"
	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/local"
	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/operate"
	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/recovery"
	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/show"
	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/watch"
	"github.com/redoubtdb/redoubt/resp/server/config"
)

const program = "redoubt-cluster"

// commands returns all commands, in the order of the help.
func commands() []*cli.Command {
	return slices.Concat(
		category("Watch a cluster",
			watch.Status(),
			watch.Wait(),
		),
		category("Change a cluster", operate.Commands()...),
		category("Copy data",
			backup.Command(),
			load.RestoreCommand(),
			load.ImportCommand(),
		),
		category("Repair",
			recovery.Command(),
		),
		category("Try it on this machine",
			local.Up(operate.Form),
			local.Down(),
		),
	)
}

func category(name string, commands ...*cli.Command) []*cli.Command {
	for _, c := range commands {
		c.Category = name
	}
	return commands
}

func main() {
	signals := []os.Signal{os.Interrupt, syscall.SIGTERM}
	if !signal.Ignored(syscall.SIGHUP) { // nohup stays in force
		signals = append(signals, syscall.SIGHUP)
	}
	ctx, stop := signal.NotifyContext(context.Background(), signals...)
	context.AfterFunc(ctx, stop) // a second signal ends the program at once
	os.Exit(report(run(ctx, os.Args[1:])))
}

func run(ctx context.Context, args []string) error {
	return tree().Run(ctx, append([]string{program}, args...))
}

// report prints a command's error, and returns the exit status. That is 1, unless the error is a
// cli.ExitCoder; one without a text has been reported already.
func report(err error) (status int) {
	if err == nil {
		return 0
	}
	text := err.Error()
	if errors.Is(err, context.Canceled) {
		text = strings.ReplaceAll(text, context.Canceled.Error(), "interrupted")
		if !strings.Contains(text, "repeat") {
			text += "; the command can be repeated"
		}
	}
	for line := range strings.Lines(text) { // nodes, files and keys have a part in it
		fmt.Fprintf(os.Stderr, "%s: %s\n", program, show.Plain(strings.TrimSuffix(line, "\n")))
	}
	if coder, ok := errors.AsType[cli.ExitCoder](err); ok {
		return coder.ExitCode()
	}
	return 1
}

// tree returns the root command.
func tree() *cli.Command {
	return &cli.Command{
		Name:     program,
		Usage:    "create, watch, change, back up and recover Redoubt clusters",
		Commands: commands(),
		Flags: []cli.Flag{
			&cli.BoolFlag{Name: "version", Local: true, Usage: "show the release and the commit"},
		},
		EnableShellCompletion: true,
		Action:                withoutCommand,
		OnUsageError: func(_ context.Context, cmd *cli.Command, err error, _ bool) error {
			return show.UsageError(cmd, err)
		},
		ExitErrHandler: func(context.Context, *cli.Command, error) {}, // main ends the program
	}
}

// withoutCommand runs if the first argument is no command.
func withoutCommand(_ context.Context, cmd *cli.Command) error {
	switch name := cmd.Args().First(); {
	case cmd.Bool("version"):
		fmt.Println(config.VersionLine("cluster"))
		return nil
	case name == "":
		return fmt.Errorf("a command is needed: %s -h lists them", program)
	default:
		return fmt.Errorf("unknown command %q: %s -h lists them", name, program)
	}
}
