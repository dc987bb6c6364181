package access

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/redoubtdb/redoubt/resp/client"
	"github.com/redoubtdb/redoubt/resp/server/health"
)

// How a survey is found. Any node can give one, so the command should not depend on a single node.
//
//  1. The named nodes are asked, and after them those that earlier surveys have listed. The next
//     one is asked as soon as one fails, or is slow. The first answer counts.
//  2. A node of release 0.2.0, or one that has just started, has no survey, but lists other nodes.
//  3. A node that is cut off sees a cluster that is down. So if the answer is that bad, the nodes
//     that it misses are asked too, and the view with more nodes counts.
//
// The first answer fixes which cluster is meant. A node that has left it since, or another node at
// its address, is passed over.

const (
	// surveyTimeout bounds one node's survey, with the connection. The node itself waits a part of
	// it for those that are silent.
	surveyTimeout = 4 * time.Second
	// nextNodeDelay is how long a node may take before the next one is asked too.
	nextNodeDelay = 250 * time.Millisecond
)

// ErrOldRelease is returned when a node does not know CLUSTER HEALTH.
var ErrOldRelease = errors.New("it runs a release before 0.3.0, which cannot survey its cluster")

// View is a survey, and where it comes from.
type View struct {
	*health.Survey
	From string // the address of the node that has made it
	// CutOff is the address of a node that has answered first, but reaches fewer nodes; or "".
	CutOff string
	Single bool // it comes from a single server
}

// answer is what one node has said.
type answer struct {
	addr   string
	survey *health.Survey
	others []string // the nodes that it lists, if it has no survey
	single bool
	err    error
}

// SurveyAt returns the survey of one node, whichever cluster it is in. It refuses a single server.
func (a *Access) SurveyAt(ctx context.Context, addr string) (*health.Survey, error) {
	got := a.ask(ctx, addr)
	if got.err == nil && got.single {
		return nil, SingleError(addr)
	}
	return got.survey, got.err
}

// Survey returns the survey of the cluster, from any node that answers. Only one goroutine at a
// time may call it or View.
func (a *Access) Survey(ctx context.Context) (*health.Survey, error) {
	v, err := a.View(ctx)
	return v.Survey, err
}

// View is Survey that also says who has answered.
func (a *Access) View(ctx context.Context) (View, error) {
	if a.cluster == "" && a.named && len(a.Addrs) > 1 {
		if err := a.checkOneCluster(ctx); err != nil {
			return View{}, err
		}
	}
	first, failed := a.askInTurn(ctx, slices.Concat(a.Addrs, a.learned))
	if first.survey == nil {
		return View{}, a.noSurvey(ctx, failed)
	}
	a.cluster = first.survey.Cluster
	v := View{Survey: first.survey, From: first.addr, Single: first.single}
	if missed := a.addrsOf(v.Survey, false); len(missed) > 0 &&
		(v.Verdict == health.Down || 2*len(missed) >= len(v.Nodes)) {
		for _, other := range a.askAll(ctx, missed) {
			if s := other.survey; s != nil && s.Cluster == a.cluster &&
				len(a.addrsOf(s, true)) > len(a.addrsOf(v.Survey, true)) {
				v = View{Survey: s, From: other.addr, CutOff: first.addr}
			}
		}
	}
	a.learned = slices.Concat(a.addrsOf(v.Survey, true), a.addrsOf(v.Survey, false))
	return v, nil
}

// AddrOf returns the address at which this program reaches a node of a survey.
func (a *Access) AddrOf(n *health.Node) string {
	if a.TLS && n.TLSAddr != "" {
		return n.TLSAddr
	}
	return n.Addr
}

// addrsOf returns the addresses of the nodes that are up, or of those that are not.
func (a *Access) addrsOf(s *health.Survey, up bool) (addrs []string) {
	for _, n := range s.Nodes {
		if n.Up == up {
			addrs = append(addrs, a.AddrOf(&n))
		}
	}
	return addrs
}

// checkOneCluster returns an error if the named nodes that answer are in different clusters.
func (a *Access) checkOneCluster(ctx context.Context) error {
	var first answer
	for _, got := range a.askAll(ctx, a.Addrs) {
		switch {
		case IsMistake(got.err):
			return got.err
		case got.survey == nil:
		case first.survey == nil:
			first = got
		case got.survey.Cluster != first.survey.Cluster:
			return fmt.Errorf("%s and %s are nodes of different clusters: %w", first.addr, got.addr,
				ErrSeveralClusters)
		}
	}
	return nil
}

// askAll asks nodes at the same time. Once one has given a survey, it does not wait long for the
// others.
func (a *Access) askAll(ctx context.Context, addrs []string) (all []answer) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	answers := make(chan answer)
	for _, addr := range addrs {
		go func() { answers <- a.ask(ctx, addr) }()
	}
	for range addrs {
		got := <-answers
		if all = append(all, got); got.survey != nil {
			defer time.AfterFunc(nextNodeDelay, cancel).Stop()
		}
	}
	return all
}

// askInTurn returns the first survey of the cluster. Without one it returns what the nodes have
// said instead; a named node's complaint about the command line ends the search.
func (a *Access) askInTurn(ctx context.Context, queue []string) (first answer, failed []answer) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	answers, asked := make(chan answer), map[string]bool{}
	for {
		queue = slices.DeleteFunc(queue, func(addr string) bool { return asked[addr] })
		var slow <-chan time.Time
		if len(queue) > 0 {
			addr := queue[0]
			asked[addr], slow = true, time.After(nextNodeDelay)
			go func() {
				select {
				case answers <- a.ask(ctx, addr):
				case <-ctx.Done():
				}
			}()
		} else if len(failed) == len(asked) {
			return answer{}, failed
		}
		select {
		case <-ctx.Done():
			return answer{}, failed
		case <-slow:
		case got := <-answers:
			switch {
			case got.err == nil && (a.cluster == "" || got.survey.Cluster == a.cluster):
				return got, nil
			case got.err == nil:
				got.err = fmt.Errorf("the node at %s is no longer in the cluster", got.addr)
			case IsMistake(got.err) && slices.Contains(a.Addrs, got.addr):
				return answer{}, []answer{got}
			}
			failed, queue = append(failed, got), append(queue, got.others...)
		}
	}
}

// noSurvey is the error when no node has given a survey. It is ErrOldRelease only if all nodes are
// old.
func (a *Access) noSurvey(ctx context.Context, failed []answer) error {
	if errors.Is(ctx.Err(), context.Canceled) {
		return ctx.Err()
	}
	var errs []error
	for _, got := range failed {
		if !errors.Is(got.err, ErrOldRelease) {
			errs = append(errs, got.err)
		}
	}
	switch {
	case len(errs) > 0 && len(errs) < len(failed):
		return errors.Join(append(errs, errors.New("the other nodes run a release before 0.3.0"))...)
	case len(errs) > 0:
		return a.noAnswer(errs)
	case ctx.Err() != nil:
		return explained{"no node has answered in time", ctx.Err()}
	}
	return explained{"all nodes run a release before 0.3.0, which cannot survey its cluster: " +
		"upgrade one node first", ErrOldRelease}
}

// ask asks one node for its survey.
func (a *Access) ask(ctx context.Context, addr string) answer {
	ctx, cancel := context.WithTimeout(ctx, surveyTimeout)
	defer cancel()
	got := answer{addr: addr}
	c, err := a.open(ctx, addr, surveyTimeout, func(c *client.Conn) (err error) {
		if err = a.login(c, addr); err == nil || errors.Is(err, ErrLoading) {
			got.single, err = checkNode(c, addr) // other standalone ports give no survey
		}
		return err
	})
	if got.err = err; err != nil {
		return got
	}
	defer c.Close()
	defer context.AfterFunc(ctx, c.Close)()
	reply := c.Do("CLUSTER", "HEALTH")
	switch err := reply.Err; {
	case err == nil:
		got.survey, got.err = parseSurvey(addr, reply.Value.Bytes())
	case ctx.Err() != nil:
		got.err = a.explain(ctx, addr, ctx.Err())
	case FromStandalonePort(err):
		got.err = StandaloneError(addr)
	case hasCode(err, "NOPERM"):
		got.err = fmt.Errorf("the node at %s: %v: %w", addr, err, ErrNoPermission)
	case hasCode(err, "LOADING"):
		got.err, got.others = fmt.Errorf("the node at %s answers, but %w", addr, ErrLoading), others(c)
	case strings.Contains(strings.ToLower(err.Error()), "unknown subcommand"):
		got.err, got.others = fmt.Errorf("the node at %s: %w", addr, ErrOldRelease), others(c)
	default:
		got.err = fmt.Errorf("the node at %s: %w", addr, err)
	}
	return got
}

// others returns the addresses of the other nodes that a node knows.
func others(c *client.Conn) (addrs []string) {
	text, _ := c.Text("CLUSTER", "NODES")
	members, _ := ParseMembers(text)
	for _, m := range members {
		if !m.Myself {
			addrs = append(addrs, m.Addr)
		}
	}
	return addrs
}

func parseSurvey(addr string, text []byte) (*health.Survey, error) {
	var s health.Survey
	if err := json.Unmarshal(text, &s); err != nil || len(s.Nodes) == 0 {
		return nil, fmt.Errorf("the node at %s answers CLUSTER HEALTH with %.40q", addr, text)
	}
	return &s, nil
}
