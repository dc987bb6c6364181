// Package tree lists the commands of redoubt-cluster. The program runs them, and its manual page is
// made from them.
package tree

import (
	"context"
	"fmt"
	"slices"

	"github.com/urfave/cli/v3"

	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/backup"
	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/follow"
	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/load"
	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/local"
	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/operate"
	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/recovery"
	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/show"
	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/watch"
	"github.com/redoubtdb/redoubt/resp/server/config"
)

// Program is the name of the program.
const Program = "redoubt-cluster"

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
			follow.Extend(load.ImportCommand()),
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
		c.HideHelpCommand = true // or a directory could not be called "help", or "h"
	}
	return commands
}

const description = `A command means the cluster of the node that --addr or $REDOUBT_ADDR names.
Without either it means the local cluster of "up". User, password and TLS are
given as to redis-cli. Flags have one dash or two, and follow the command.

Work that takes long can be interrupted with Ctrl-C, and repeated.`

// rootHelp keeps the categories in their order, which the library's template would sort.
const rootHelp = `{{.Name}} - {{.Usage}}

Usage: {{.UsageText}}
{{$last := ""}}{{range .VisibleCommands}}{{if .Category}}{{if ne .Category $last}}
{{.Category}}:
{{$last = .Category}}{{end}}  {{printf "%-10s" .Name}}  {{.Usage}}
{{end}}{{end}}
{{.Description}}

{{.Name}} COMMAND -h has flags and examples. --version shows the release.
`

// Root returns the root command. Running it does not end the program: its errors are the caller's.
func Root() *cli.Command {
	return &cli.Command{
		Name:        Program,
		Usage:       "create, watch, change, back up and recover Redoubt clusters",
		UsageText:   Program + " COMMAND [FLAG...] [ARGUMENT...]",
		Description: description,
		Commands:    commands(),
		Flags: []cli.Flag{
			&cli.BoolFlag{Name: "version", Local: true, Usage: "show the release and the commit"},
		},
		CustomRootCommandHelpTemplate: rootHelp,
		EnableShellCompletion:         true,
		ConfigureShellCompletionCommand: func(c *cli.Command) {
			c.Hidden, c.Category, c.Usage = false, "Shell", "print the completion for bash, zsh or fish"
		},
		Action:         withoutCommand,
		OnUsageError:   usageError,
		ExitErrHandler: func(context.Context, *cli.Command, error) {},
	}
}

func usageError(_ context.Context, cmd *cli.Command, err error, isSubcommand bool) error {
	if isSubcommand {
		return show.UsageError(cmd, err)
	}
	return wrongCommand(fmt.Sprintf("%v: the command comes first, and then its flags;", err))
}

// withoutCommand runs if the first argument is no command.
func withoutCommand(_ context.Context, cmd *cli.Command) error {
	name := cmd.Args().First()
	switch like := cli.SuggestCommand(cmd.Commands, name); {
	case cmd.Bool("version"):
		_, err := fmt.Fprintln(cmd.Writer, config.VersionLine("cluster"))
		return err
	case name == "":
		return wrongCommand("a command is needed:")
	case show.Resembles(name, like):
		return wrongCommand(fmt.Sprintf("unknown command %q: did you mean %s?", name, like))
	}
	return wrongCommand(fmt.Sprintf("unknown command %q:", name))
}

func wrongCommand(text string) error {
	return show.WithStatus(fmt.Errorf("%s %s -h lists the commands", text, Program), show.UsageStatus)
}
