// Package watch has the commands that look at a cluster and change nothing: status and wait. They
// show what the nodes have judged (resp/server/health).
package watch

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"slices"

	"github.com/urfave/cli/v3"

	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/access"
	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/local"
	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/show"
	"github.com/redoubtdb/redoubt/resp/server/health"
)

// The codes of the findings that only this program can make.
const (
	noAnswer health.Code = "no-answer"
	cutOff   health.Code = "cut-off"
)

// Status returns the command status.
func Status() *cli.Command {
	var a access.Access
	l := local.New(&a)
	return &cli.Command{
		Name:  "status",
		Usage: "say whether the cluster is healthy, and what to do if not",
		Description: `Shows a verdict, the nodes of each group, and what to do. The exit status is
the verdict:

  0  healthy
  1  it serves, but cannot lose a node or needs attention
  2  slots are down, no node answers, or the command line is wrong

Examples:
  redoubt-cluster status --addr 192.0.2.11:7000
  redoubt-cluster status --addr 192.0.2.11:7000,192.0.2.12:7000 --json`,
		Flags: append(l.Flags(), &cli.BoolFlag{Name: "json", Usage: "print JSON, for scripts"}),
		OnUsageError: func(_ context.Context, cmd *cli.Command, err error, _ bool) error {
			return failed(cmd, show.UsageError(cmd, err))
		},
		Action: func(ctx context.Context, cmd *cli.Command) error {
			if err := show.NoArguments(ctx, cmd); err != nil {
				return failed(cmd, err)
			}
			if err := l.Open(cmd); err != nil {
				return failed(cmd, err)
			}
			v, err := a.View(ctx)
			if err != nil {
				return failed(cmd, fmt.Errorf("%w%s", err, l.Others()))
			}
			return status(cmd, withCutOff(v), &a)
		},
	}
}

func status(cmd *cli.Command, v access.View, a *access.Access) (err error) {
	if out := cmd.Root().Writer; cmd.Bool("json") {
		err = writeJSON(out, struct {
			State string `json:"state"`
			From  string `json:"from"`
			*health.Survey
		}{v.Verdict.String(), v.From, v.Survey})
	} else {
		p := page{Survey: v.Survey, access: a, colour: show.HasColour(os.Stdout)}
		_, err = io.WriteString(out, p.String())
	}
	switch {
	case err != nil:
		return show.WithStatus(err, int(health.Down))
	case v.Verdict == health.Healthy:
		return nil
	}
	return cli.Exit("", int(v.Verdict))
}

// withCutOff adds the finding that the node which has answered first is cut off.
func withCutOff(v access.View) access.View {
	if v.CutOff != "" {
		v.Verdict = max(v.Verdict, health.Degraded)
		at := 0 // the worst findings stay first
		for at < len(v.Findings) && v.Findings[at].Level == health.Critical {
			at++
		}
		v.Findings = slices.Insert(v.Findings, at, health.Finding{
			Code: cutOff, Level: health.Warning,
			Text: fmt.Sprintf("The node at %s runs, but is cut off from others. "+
				"This is the view of %s.", v.CutOff, v.From),
			Next: "Check the network between the machines, and the firewall for the bus ports.",
		})
	}
	return v
}

// failed ends status without a survey. It never ends with 1, which says that the cluster serves.
func failed(cmd *cli.Command, err error) error {
	line := cmd.Root().Args().Slice() // the parser may have stopped before the flag
	if cmd.Bool("json") || slices.Contains(line, "--json") || slices.Contains(line, "-json") {
		_ = writeJSON(cmd.Root().Writer, struct {
			State    string           `json:"state"`
			Verdict  health.Verdict   `json:"verdict"`
			Summary  string           `json:"summary"`
			Findings []health.Finding `json:"findings"`
		}{"unknown", health.Down, "no node has given a survey",
			[]health.Finding{{Code: noAnswer, Level: health.Critical, Text: err.Error()}}})
	}
	return show.WithStatus(err, int(health.Down))
}

func writeJSON(out io.Writer, value any) error {
	e := json.NewEncoder(out)
	e.SetIndent("", "  ")
	e.SetEscapeHTML(false)
	return e.Encode(value)
}
