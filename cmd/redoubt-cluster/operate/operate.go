// Package operate has the commands of redoubt-cluster that change a running cluster: create, add,
// remove, replace, drain and rebalance. It speaks only CLUSTER commands, and starts no process.
//
// Every command works in the same way:
//
//  1. It asks for a survey of the cluster (package health), and of each node that is to join.
//  2. A pure function decides what is left to do, or refuses. Nothing has changed so far.
//  3. It prints the plan.
//  4. It takes the steps. A step looks at a new survey, and ends if that shows its goal. Otherwise
//     it sends the command that leads there, and looks again (await).
//
// The program keeps no record of what it has begun. The steps are ordered so that the cluster is
// safe between any two of them, and so that step 2 can tell from the survey how far they have come.
// So a command can be interrupted at any point and repeated.
package operate

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/access"
	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/show"
	"github.com/redoubtdb/redoubt/resp/server/health"
	"github.com/redoubtdb/redoubt/slotmap"
)

const (
	// The pause between two surveys doubles within these bounds: a survey calls every node.
	minPause = 20 * time.Millisecond
	maxPause = 500 * time.Millisecond
	// quietTime is how long a step runs before it shows what it waits for.
	quietTime = time.Second
)

// Operator runs one command on one cluster.
type Operator struct {
	Access *access.Access
	Out    io.Writer     // for the plan and the results; progress goes to standard error
	Wait   time.Duration // how long a step may make no progress
	// Discard, if set, is called for each node that is out of the cluster. It reports whether it has
	// ended the node's process.
	Discard func(ctx context.Context, addr string) (bool, error)

	survey  *health.Survey            // the latest
	named   map[slotmap.NodeID]string // the addresses under which the user has named nodes
	leaving []slotmap.NodeID          // the nodes that this command takes out
	line    *show.Progress            // while a step runs
}

// errNoCluster is returned when the node that should lead to the cluster is alone and has no slots.
var errNoCluster = errors.New("is in no cluster: name a node that is, or make one with " +
	"redoubt-cluster create")

// begin surveys the cluster of --addr. It waits for elections, and fails if a majority is lost.
func (o *Operator) begin(ctx context.Context) error {
	v, err := o.Access.View(ctx)
	if err != nil {
		return err
	}
	if v.Single {
		return access.SingleError(v.From)
	}
	fillHost(ctx, v.Survey, v.From)
	if o.use(v.Survey, v.From); isBlank(v.Survey) {
		return fmt.Errorf("the node at %s %w", v.From, errNoCluster)
	}
	if checkLeaders(v.Survey) == nil {
		return nil
	}
	return o.await(ctx, checkLeaders)
}

// use makes the cluster of the node at addr, which has answered s, the one to work on.
func (o *Operator) use(s *health.Survey, addr string) {
	o.survey = s
	o.name(s.Observer, addr)
}

func (o *Operator) name(id slotmap.NodeID, addr string) {
	if o.named == nil {
		o.named = map[slotmap.NodeID]string{}
	}
	o.named[id] = addr
}

// look renews the survey. It asks only nodes that stay in the cluster: one that has been forgotten
// would describe a new cluster of its own.
func (o *Operator) look(ctx context.Context) error {
	err := errors.New("no node that stays in the cluster is up")
	for _, n := range slices.Concat([]health.Node{*o.observer()}, o.survey.Nodes) {
		if !n.Up || !o.stays(&n) {
			continue
		}
		var s *health.Survey
		if s, err = o.Access.SurveyAt(ctx, o.addr(&n)); err != nil {
			continue
		}
		if s.Observer == n.ID && s.Node(n.ID) != nil {
			fillHost(ctx, s, o.addr(&n))
			o.survey = s
			return nil
		}
		err = fmt.Errorf("another node answers at %s", o.addr(&n))
	}
	return err
}

func (o *Operator) observer() *health.Node { return o.survey.Node(o.survey.Observer) }

func (o *Operator) stays(n *health.Node) bool {
	return !n.Leaving && !slices.Contains(o.leaving, n.ID)
}

// addr returns where this program reaches a node.
func (o *Operator) addr(n *health.Node) string {
	if addr := o.named[n.ID]; addr != "" {
		return addr
	}
	return o.Access.AddrOf(n)
}

// pending is returned by a step that has not reached its goal. It says what the step waits for.
type pending struct {
	text    string
	working bool // the cluster is at work, even if the text stays the same
}

func (p pending) Error() string { return p.text }

func waiting(format string, args ...any) error {
	return pending{text: fmt.Sprintf(format, args...)}
}

// errSent is returned by a step whose command has succeeded. The next survey shows the result.
var errSent = pending{text: "waiting for all nodes to learn of the change"}

// send sends a node a command that may be repeated. Most errors pass, as when a leader changes or
// a node has an older map, so they count as pending.
func (o *Operator) send(ctx context.Context, n *health.Node, words ...string) error {
	_, err := o.Access.Call(ctx, o.addr(n), words...)
	switch {
	case err == nil:
		return errSent
	case isLasting(err):
		return fmt.Errorf("the node at %s: %w", o.addr(n), err)
	}
	return waiting("not yet done at %s: %v", o.addr(n), err)
}

// isLasting reports whether an error comes again at each try, whatever the cluster does.
func isLasting(err error) bool {
	return access.IsMistake(err) || errors.Is(err, access.ErrOldRelease) || slices.ContainsFunc(
		[]string{"NOPERM", "DENIED", "unknown command", "unknown subcommand"},
		func(words string) bool { return strings.Contains(err.Error(), words) })
}

// await repeats a step, each time with a new survey, until it returns something else than pending.
func (o *Operator) await(ctx context.Context, step func(*health.Survey) error) error {
	return o.repeat(ctx, o.Wait, func() error {
		if err := o.look(ctx); err != nil {
			if access.IsMistake(err) {
				return err
			}
			return waiting("%v", err)
		}
		return step(o.survey)
	})
}

// repeat calls try until it returns something else than pending, and shows what it waits for. It
// gives up when try has said nothing new for limit.
func (o *Operator) repeat(ctx context.Context, limit time.Duration, try func() error) error {
	line := show.NewProgress()
	o.line = line
	defer line.End()
	seen, sent, news, began := map[string]bool{}, false, time.Now(), time.Now()
	for pause := minPause; ; pause = min(2*pause, maxPause) {
		err := try()
		p, isPending := errors.AsType[pending](err)
		switch {
		case ctx.Err() != nil:
			return errInterrupted
		case !isPending:
			return err
		case p.working || !seen[p.text]:
			seen[p.text], news = true, time.Now()
		case time.Since(news) > limit:
			return fmt.Errorf("gave up waiting after %v without progress: %s", limit, p.text)
		}
		if p == errSent && !sent {
			sent = true // the first time, the result is likely to be there already
			continue
		}
		if time.Since(began) > quietTime {
			line.Say(p.text)
		}
		select {
		case <-ctx.Done():
		case <-time.After(pause):
		}
	}
}

var errInterrupted = fmt.Errorf("%w: the cluster goes on with what it has begun; repeat the "+
	"command to finish the rest", context.Canceled)

// settle waits until every group has all its votes, and every node has the newest map. While a node
// is down that cannot be had, and settle returns at once.
func (o *Operator) settle(ctx context.Context) error {
	return o.await(ctx, func(s *health.Survey) error {
		if slices.ContainsFunc(s.Nodes, func(n health.Node) bool { return !n.Up }) {
			return nil
		}
		return checkSettled(s)
	})
}

// finish ends a command that has changed the cluster, and tells how that is doing now.
func (o *Operator) finish(ctx context.Context) error {
	if err := o.settle(ctx); err != nil {
		return err
	}
	o.say("The cluster is %s: %s", o.survey.Verdict, o.survey.Summary)
	for _, f := range o.survey.Findings {
		if f.Level != health.Note && f.Text != o.survey.Summary {
			o.say("  %s", f.Text)
		}
	}
	return nil
}

// say prints a line. Hostnames and zones in it cannot control the terminal.
func (o *Operator) say(format string, args ...any) {
	if o.line != nil {
		o.line.End()
	}
	fmt.Fprintln(o.Out, show.Plain(fmt.Sprintf(format, args...)))
}
