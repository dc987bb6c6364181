// Command redoubt-cluster operates Redoubt clusters. It speaks to the nodes as a client does, so it
// runs on any machine that reaches them. Only up and down are about processes of this machine.
//
// Package tree lists the commands; each family of them is a package of its own.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"github.com/urfave/cli/v3"

	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/show"
	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/tree"
)

func main() {
	signals := []os.Signal{os.Interrupt, syscall.SIGTERM}
	if !signal.Ignored(syscall.SIGHUP) { // nohup stays in force
		signals = append(signals, syscall.SIGHUP)
	}
	ctx, stop := signal.NotifyContext(context.Background(), signals...)
	context.AfterFunc(ctx, stop) // a second signal ends the program at once
	os.Exit(report(tree.Root().Run(ctx, os.Args)))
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
	if strings.Contains(text, "', with args beginning with:") { // a server's unknown command
		text += "\nthis needs that command by its own name: if the server has a line of " +
			"rename-command for it, restart it without"
	}
	prefix := tree.Program + ":"
	for line := range strings.Lines(text) { // nodes, files and keys have a part in it
		fmt.Fprintln(os.Stderr, prefix, show.Plain(strings.TrimSuffix(line, "\n")))
		prefix = " "
	}
	if coder, ok := errors.AsType[cli.ExitCoder](err); ok {
		return coder.ExitCode()
	}
	return 1
}
