package node

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redoubtdb/redoubt/metaraft/process"
	"github.com/redoubtdb/redoubt/metaraft/topology"
	"github.com/redoubtdb/redoubt/resp/server/cluster"
	"github.com/redoubtdb/redoubt/resp/server/health"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

// The monitor gives package health what it judges: this node's report (health_report.go), who is
// down, and on demand the reports of all nodes.
//
// While there is a metadata leader, the map's marks say who is down, and the monitor calls nobody.
// Without one the marks stand still, so each node probes the others until there is a leader again.
// In a large cluster they take turns (process.Rounds).

// methodReport takes nothing, and answers a health.Report that is not judged.
const methodReport = "node.report"

const (
	// watchInterval is how often a node judges the cluster for its log.
	watchInterval = time.Second
	// answerTimeout is how long a survey or a probe waits for the other nodes.
	answerTimeout = time.Second
	// recentTime is for how long, at least, a request with an unknown outcome counts as recent.
	recentTime = time.Minute
)

// monitor knows how the node and its cluster are doing.
type monitor struct {
	node    *Node
	started time.Time
	journal *health.Journal
	// aboutKeys names the directives about keys.
	aboutKeys []string

	wasReady atomic.Bool
	// silent has the nodes that missed the latest probe; nil while there is a metadata leader.
	silent atomic.Pointer[[]slotmap.NodeID]
	// oldUnknown is how many requests had an unknown outcome one or two recentTimes ago.
	oldUnknown atomic.Int64

	mu        sync.Mutex // guards gathering
	gathering *gathering // nil if none is under way
}

var _ cluster.Health = (*monitor)(nil)

// gathering is a survey that is being made.
type gathering struct {
	done   chan struct{}
	survey *health.Survey // set before done is closed
}

func newMonitor(n *Node) *monitor {
	cfg := n.Config.Load()
	return &monitor{
		node: n, started: time.Now(), journal: health.NewJournal(n.Log),
		aboutKeys: slices.DeleteFunc(cfg.Names(), func(s string) bool { return !cfg.ConcernsKeys(s) }),
	}
}

// Report returns what this node knows of itself and of the cluster. It calls nobody.
func (n *Node) Report() *health.Report {
	r := n.monitor.report()
	n.monitor.judgeAlone(r)
	return r
}

// Survey asks all nodes for their reports, and judges them. It takes about a second at most.
// Callers may get the same survey, and must not change it.
func (n *Node) Survey(ctx context.Context) (*health.Survey, error) { return n.monitor.Survey(ctx) }

// Events returns what this node has lately seen happen, the oldest first.
func (n *Node) Events() []health.Event { return n.monitor.journal.Events() }

// Health implements cluster.Inspector.
func (in *inspector) Health() cluster.Health { return in.monitor }

// Brief implements cluster.Health.
func (mo *monitor) Brief() *health.Report {
	r := mo.state()
	mo.judgeAlone(r)
	return r
}

// Unreachable implements cluster.Health.
func (mo *monitor) Unreachable(id slotmap.NodeID) bool {
	silent := mo.silent.Load()
	return silent != nil && slices.Contains(*silent, id) || mo.node.agent.IsUnreachable(id)
}

// observe begins an observation with this node's own report.
func (mo *monitor) observe(own *health.Report) health.Observation {
	return health.Observation{
		Map: mo.node.topology.Map(), Observer: own.ID, Time: own.Time,
		Reports: map[slotmap.NodeID]*health.Report{own.ID: own}, Behind: mo.node.topology.Behind(),
	}
}

// judgeAlone adds to this node's report what it knows of the whole cluster.
func (mo *monitor) judgeAlone(own *health.Report) {
	o := mo.observe(own)
	if silent := mo.silent.Load(); silent != nil {
		o.Silent = *silent
	} else {
		for _, n := range o.Map.Nodes() {
			if n.Failed && n.ID != own.ID {
				o.Silent = append(o.Silent, n.ID)
			}
		}
	}
	own.Adopt(health.Judge(o))
}

// Survey implements cluster.Health.
func (mo *monitor) Survey(ctx context.Context) (*health.Survey, error) {
	g := mo.join()
	select {
	case <-g.done:
		return g.survey, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	case <-mo.node.Ctx.Done():
		return nil, errors.New("the node is stopping")
	}
}

// join returns the gathering that is under way, and begins one if there is none.
func (mo *monitor) join() *gathering {
	mo.mu.Lock()
	defer mo.mu.Unlock()
	if mo.gathering == nil {
		g := &gathering{done: make(chan struct{})}
		mo.gathering = g
		mo.node.Background(func() {
			g.survey = mo.gather()
			mo.mu.Lock()
			defer mo.mu.Unlock()
			mo.gathering = nil
			close(g.done)
		})
	}
	return mo.gathering
}

// gather makes a survey.
func (mo *monitor) gather() *health.Survey {
	o := mo.observe(mo.report()) // all reports are of about the same moment
	var mu sync.Mutex            // guards o.Reports
	all := func(*slotmap.Node) bool { return true }
	o.Silent = mo.findSilent(o.Map, all, func(peer *slotmap.Node) bool {
		answer, heard := mo.call(peer, methodReport)
		if r := new(health.Report); json.Unmarshal(answer, r) == nil {
			mu.Lock()
			defer mu.Unlock()
			o.Reports[peer.ID] = r
		}
		return heard
	})
	o.Forgotten = mo.node.topology.ForgottenNodes()
	return health.Judge(o)
}

// probe returns the nodes that miss a round of probes.
func (mo *monitor) probe(rounds *process.Rounds) []slotmap.NodeID {
	due := mo.node.addresses.DueOrDisconnected(rounds)
	return mo.findSilent(mo.node.topology.Map(), due, func(peer *slotmap.Node) bool {
		_, heard := mo.call(peer, methodProbe)
		rounds.Note(peer.ServerID(), heard)
		return heard
	})
}

// findSilent asks the chosen ones of the other nodes, and returns those that were not heard.
func (mo *monitor) findSilent(
	m *slotmap.Map, chosen, ask func(*slotmap.Node) bool,
) (silent []slotmap.NodeID) {
	other := func(n *slotmap.Node) bool { return n.ID != mo.node.topology.Self() && chosen(n) }
	for _, n := range topology.ProbeNodes(m, other, func(n *slotmap.Node) bool { return !ask(n) }) {
		silent = append(silent, n.ID)
	}
	return silent
}

// call calls a node. One that lacks the method is heard too, and its answer is empty.
func (mo *monitor) call(peer *slotmap.Node, method string) (answer []byte, heard bool) {
	ctx, cancel := context.WithTimeout(mo.node.Ctx, answerTimeout)
	defer cancel()
	answer, err := mo.node.Bus.Call(ctx, peer.ServerID(), method, nil)
	return answer, err == nil || errors.Is(err, bus.ErrNoMethod)
}

// serveReport answers methodReport, also while the node starts: one without the method would be
// taken for a node of release 0.2.0.
func (mo *monitor) serveReport(context.Context, bus.Identity, []byte) ([]byte, error) {
	r := mo.report()
	if meta := r.Replica(""); meta != nil && !meta.Leading {
		meta.Members = nil // they are all nodes, and the observer knows them
	}
	return json.Marshal(r)
}

// watchLoop probes the other nodes if it must, and gives this node's findings to the journal.
func (mo *monitor) watchLoop() {
	n, led := mo.node, true
	var rounds process.Rounds
	unknown, counted := int64(0), time.Now()
	mo.journal.Note(time.Now(), n.topology.Map(), nil, n.NodeTimeout())
	for process.Sleep(n.Ctx, replica.UntilAligned(watchInterval)) {
		ledBefore := led
		if meta := n.topology.MetaMember(); meta != nil && meta.HeardLeader() != "" {
			led = true
			mo.silent.Store(nil)
			rounds.Reset()
		} else if led = false; !ledBefore { // an election is no reason
			mo.silent.Store(new(mo.probe(&rounds)))
		}
		if n.Ctx.Err() != nil {
			return // the probes have failed because of that
		}
		if time.Since(counted) >= recentTime {
			mo.oldUnknown.Store(unknown)
			unknown, counted = mo.unknownOutcomes(), time.Now()
		}
		mo.journal.Note(time.Now(), n.topology.Map(), mo.Brief().Findings, n.NodeTimeout())
	}
}
