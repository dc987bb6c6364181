package watch

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v3"

	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/access"
	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/local"
	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/show"
	"github.com/redoubtdb/redoubt/resp/server/health"
)

const (
	// steadyTime is how long the cluster has to stay settled. One survey would not do: a node that
	// was sent a signal just now may still answer it.
	steadyTime    = time.Second
	surveyPause   = 200 * time.Millisecond
	defaultLimit  = 5 * time.Minute
	namedProblems = 3 // in the line about progress
)

// warnings are the findings that wait mentions: the next restart may stop a group, or clients are
// refused already. It does not wait for their end, since a restart may be the remedy.
var warnings = []health.Code{
	health.NoSpareNode, health.NoSpareMachine, health.SingleServer, health.DiskSlow,
	health.OutOfMemory, health.ScriptBusy, health.MaxClients, health.ClientsPaused, health.PortShut,
}

// Wait returns the command wait.
func Wait() *cli.Command {
	var a access.Access
	l := local.New(&a)
	return &cli.Command{
		Name:  "wait",
		Usage: "wait until the next node of a rolling restart may be stopped",
		Description: `Ends with 0 once every node is up and has caught up, and every group has its
master and all its votes, and no disk is full. The named node may be the one
that is restarted.

Examples:
  systemctl restart redoubt && redoubt-cluster wait --addr 192.0.2.11:7000
  redoubt-cluster wait --addr 192.0.2.11:7000 --timeout 0   # only check`,
		Flags: append(l.Flags(), &cli.DurationFlag{Name: "timeout", Value: defaultLimit,
			Usage: "`TIME` after which it gives up, and ends with 1"}),
		ArgValidator: show.NoArguments,
		Action: func(ctx context.Context, cmd *cli.Command) error {
			if err := l.Open(cmd); err != nil {
				return err
			}
			limit := cmd.Duration("timeout")
			if cmd.IsSet("wait") && !cmd.IsSet("timeout") { // as the other commands call it
				limit = l.Wait
			}
			s, err := await(ctx, a.View, limit)
			if err != nil {
				return err
			}
			out := cmd.Root().Writer
			fmt.Fprintf(out, "Ready for the next restart: %s up and caught up\n",
				show.Number(len(s.Nodes), "node"))
			for _, f := range s.Findings {
				if slices.Contains(warnings, f.Code) {
					fmt.Fprintln(out, "But:", show.Plain(f.Text))
				}
			}
			return nil
		},
	}
}

// await returns a survey once the cluster has been settled for steadyTime. It gives up at the first
// survey after the limit that is not.
func await(
	ctx context.Context, view func(context.Context) (access.View, error), limit time.Duration,
) (*health.Survey, error) {
	progress := show.NewProgress()
	defer progress.End()
	var since time.Time // the end of the first of the settled surveys in a row
	for began := time.Now(); ; {
		asked := time.Now()
		v, err := view(ctx)
		if access.IsMistake(err) || errors.Is(err, access.ErrOldRelease) {
			return nil, err
		}
		switch missing := unsettled(v, err); {
		case ctx.Err() != nil:
			return nil, ctx.Err()
		case len(missing) > 0 && time.Since(began) >= limit:
			return nil, fmt.Errorf("gave up waiting after %v; do not stop another node:\n%s", limit,
				strings.Join(missing, "\n"))
		case len(missing) > 0:
			since = time.Time{}
			progress.Say("Waiting: " + strings.Join(missing[:min(len(missing), namedProblems)], "; "))
		case since.IsZero():
			since = time.Now()
		case asked.Sub(since) >= steadyTime:
			return v.Survey, nil
		}
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-time.After(surveyPause):
		}
	}
}

// unsettled lists what stands against stopping a node.
func unsettled(v access.View, err error) []string {
	switch {
	case err != nil:
		return strings.Split(err.Error(), "\n")
	case v.CutOff != "":
		return []string{"the node at " + v.CutOff + " is cut off from others"}
	case !v.Settled && len(v.Unsettled) == 0:
		return []string{v.Summary}
	case !v.Settled:
		return v.Unsettled
	case v.Slots.Served == 0: // it may have come back with an empty disk, as a cluster of its own
		return []string{"the cluster of the node at " + v.From + " has no slots"}
	}
	for _, f := range v.Findings {
		// Its votes store no writes. That is not in Settled, which replace and add wait for.
		if f.Code == health.DiskFull {
			return []string{strings.TrimSuffix(f.Text, ".")}
		}
	}
	return nil
}
