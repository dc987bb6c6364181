// Package watch has the commands that look at a cluster and change nothing: status and wait. They
// show what the nodes have judged (resp/server/health).
package watch

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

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
  1  it serves, but cannot lose a node, refuses writes or new clients, or
     needs attention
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
			if areAllFull(err) {
				return turnedAway(cmd, err)
			} else if err != nil {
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
	return exit(v.Verdict, err)
}

// exit makes a verdict the exit status, unless it could not be printed.
func exit(v health.Verdict, printing error) error {
	switch {
	case printing != nil:
		return show.WithStatus(printing, int(health.Down))
	case v == health.Healthy:
		return nil
	}
	return cli.Exit("", int(v))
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

// areAllFull reports whether each node that was asked has turned the connection away.
func areAllFull(err error) bool {
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		return !slices.ContainsFunc(joined.Unwrap(), func(e error) bool { return !areAllFull(e) })
	}
	return errors.Is(err, access.ErrMaxClients)
}

// brief is what status prints as JSON without a survey.
type brief struct {
	State    string           `json:"state"`
	Verdict  health.Verdict   `json:"verdict"`
	Summary  string           `json:"summary"`
	Findings []health.Finding `json:"findings"`
}

// turnedAway ends status when the nodes that it knows serve only the clients that they have.
func turnedAway(cmd *cli.Command, refusal error) (err error) {
	s := &health.Survey{
		Verdict: health.Degraded,
		Summary: "The nodes that were asked take no new clients, so nothing else is known.",
	}
	for line := range strings.SplitSeq(refusal.Error(), "\n") {
		s.Findings = append(s.Findings, health.Finding{
			Code: health.MaxClients, Level: health.Warning,
			Text: strings.ToUpper(line[:1]) + line[1:] + ".",
			Next: health.MaxClientsAdvice + " (docs/runbook.md#clients-are-refused). " +
				"To see the rest of a cluster, name another node in --addr.",
		})
	}
	if out := cmd.Root().Writer; cmd.Bool("json") {
		err = writeJSON(out, brief{s.Verdict.String(), s.Verdict, s.Summary, s.Findings})
	} else {
		_, err = io.WriteString(out, page{Survey: s, colour: show.HasColour(os.Stdout)}.String())
	}
	return exit(s.Verdict, err)
}

// failed ends status without a survey. It never ends with 1, which says that the cluster serves.
func failed(cmd *cli.Command, err error) error {
	line := cmd.Root().Args().Slice() // the parser may have stopped before the flag
	if cmd.Bool("json") || slices.Contains(line, "--json") || slices.Contains(line, "-json") {
		_ = writeJSON(cmd.Root().Writer, brief{"unknown", health.Down, "no node has given a survey",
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
