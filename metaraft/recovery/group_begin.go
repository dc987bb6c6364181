package recovery

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/redoubtdb/redoubt/metaraft/process"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Whether a group may be sealed, and what an operator is told about one that has no master. All
// that refuses a PREPARE comes before the first change of the map.

const (
	// methodPing takes a group's id. The answer is a pong, in JSON.
	methodPing = "recovery.ping"
	// methodStored is how the TAKEOVER of release 0.2.0 asks a node that tells it no end of a log
	// whether it has a store. Without a "yes" it would go ahead, and drop the writes in that store.
	methodStored = "node.stored"
	// silenceTimeout is how long a node may take to answer before it counts as silent. The call may
	// need a new connection: four round trips, and a second more if the first packet is lost.
	silenceTimeout = 3 * time.Second
	// electionWait is for how many node time-outs a group whose majority answers may try to elect a
	// master. After that it is sealed like any other.
	electionWait = 5
	// beginAttempts bounds how often other changes of the map may come first.
	beginAttempts = 20
)

// ErrHasMaster is returned when the group of this node needs no recovery.
var ErrHasMaster = errors.New("this node's group has a master, and needs no recovery")

var errNoMember = errors.New("this node is in no group, or has just left it")

type pong struct {
	Knows  slotmap.Level `json:"knows"`
	Serves bool          `json:"serves"` // it is the group's master, and is not held
}

// pongs has an entry for each node that was asked, by server id: nil if it was silent.
type pongs map[string]*pong

// Handle makes the node answer origins on a bus. It is called once, before the bus listens.
func (r *Group) Handle(b *bus.Bus) {
	r.bus = b
	b.Handle(methodPing, func(_ context.Context, _ bus.Identity, id []byte) ([]byte, error) {
		g := r.dep.Member()
		serves := g != nil && g.ID() == slotmap.GroupID(id) && g.Leading() && g.Held() == 0
		return json.Marshal(pong{Knows: r.dep.Newest, Serves: serves})
	})
	b.Handle(methodStored, func(_ context.Context, from bus.Identity, _ []byte) ([]byte, error) {
		r.dep.Logger.Warn("a node of release 0.2.0 asks for this node's log", "peer", from.Node,
			"hint", "if it refuses TAKEOVER or FORGET, upgrade it, and repeat the command")
		return []byte("yes"), nil
	})
}

// ping asks those of the nodes that have no entry in answers yet.
func (r *Group) ping(ctx context.Context, id slotmap.GroupID, nodes []*slotmap.Node, all pongs) {
	ctx, cancel := context.WithTimeout(ctx, silenceTimeout)
	defer cancel()
	nodes = slices.DeleteFunc(slices.Clone(nodes), func(n *slotmap.Node) bool {
		_, asked := all[n.ServerID()]
		return asked
	})
	answers, _ := process.AskAll(nodes, func(n *slotmap.Node) (answer *pong, _ error) {
		body, err := r.bus.Call(ctx, n.ServerID(), methodPing, []byte(id))
		if errors.Is(err, bus.ErrNoMethod) {
			return &pong{Knows: slotmap.BaseLevel}, nil
		}
		if err != nil || json.Unmarshal(body, &answer) != nil {
			return nil, err
		}
		return answer, nil
	})
	for i, n := range nodes {
		all[n.ServerID()] = answers[i]
	}
}

// lostNodes says which silent nodes the operator gives up.
type lostNodes struct {
	named     []slotmap.NodeID
	allFailed bool // all that are marked as failed
}

func (l lostNodes) has(n *slotmap.Node) bool {
	return l.allFailed && n.Failed || slices.Contains(l.named, n.ID)
}

// begin makes p this node's plan in place of earlier, which may be nil, and seals the group. It
// returns a map that has the plan.
func (r *Group) begin(
	ctx context.Context, p, earlier *groupPlan, lost lostNodes,
) (*slotmap.Map, error) {
	answers := make(pongs)
	var term uint64
	for range beginAttempts {
		m, err := r.change(ctx, slotmap.NoChange())
		if err != nil {
			return nil, err
		}
		g := m.GroupOf(r.dep.Topology.Self())
		if g == nil || g.ID != p.group {
			return nil, errNoMember
		}
		if g.Term != term { // the group has had a master since the nodes were asked
			term, answers = g.Term, make(pongs)
		}
		plan, err := r.check(ctx, m, g, lost, answers)
		if err != nil {
			return nil, err
		}
		if r.plan.Load() != p && !r.plan.CompareAndSwap(earlier, p) && !r.plan.CompareAndSwap(nil, p) {
			return nil, errPreparing
		}
		plan.Plan = p.id
		next := slotmap.BeginRecovery(g.ID, plan, m.Version)
		if !m.Allows(slotmap.LevelThird) {
			next = slotmap.RaiseLevel(slotmap.LevelThird, m.Version)
		} else if g.Recovery != nil {
			next = slotmap.CancelRecovery(g.ID, g.Recovery.Plan)
		}
		switch m, err = r.change(ctx, next); {
		case err != nil && !errors.Is(err, slotmap.ErrVersion):
			return nil, err
		case err == nil && m.Group(g.ID).SealedFor(p.id):
			p.begun.Store(true)
			return m, nil
		case err == nil && next.Kind == slotmap.KindBeginRecovery:
			return nil, errCancelled
		}
	}
	return nil, errors.New("the map changes all the time: try again")
}

// check returns the recovery that may begin for a group, without an id.
func (r *Group) check(
	ctx context.Context, m *slotmap.Map, g *slotmap.Group, lost lostNodes, answers pongs,
) (plan slotmap.Recovery, err error) {
	plan.Origin = r.dep.Topology.Self()
	if g.Recovery != nil && g.Recovery.Origin != plan.Origin {
		return plan, errors.New(Advice(m, g))
	}
	for _, id := range lost.named {
		if m.Node(id) == nil {
			return plan, fmt.Errorf("unknown node %s", id)
		}
	}
	holding := holders(m, g)
	asked := slices.DeleteFunc(slices.Clone(m.Nodes()), func(n *slotmap.Node) bool {
		return m.Allows(slotmap.LevelThird) && // or else all must know that level
			!slices.Contains(holding, n) && !slices.Contains(lost.named, n.ID)
	})
	first := len(answers) == 0
	r.ping(ctx, g.ID, asked, answers)
	if first && r.findsMaster(ctx, m, g, answers) {
		return plan, fmt.Errorf("%w%s", ErrHasMaster, adviceOnOthers(m, g))
	}
	if err := cmp.Or(ctx.Err(), checkAnswers(asked, lost, answers)); err != nil {
		return plan, err
	}
	if m.Node(plan.Origin).Failed {
		return plan, errors.New("this node is marked as failed: try again in a few seconds")
	}
	for _, n := range holding {
		if answers[n.ServerID()] == nil {
			plan.Lost = append(plan.Lost, n.ID)
		}
	}
	for _, id := range plan.Lost { // the mark may have come while the nodes were asked
		if n := r.dep.Topology.Map().Node(id); n != nil && !n.Failed {
			return plan, fmt.Errorf("node %s is not marked as failed yet: try again in a few seconds", id)
		}
	}
	return plan, nil
}

// checkAnswers fails unless each node is either lost and silent, or answers and knows recoveries.
func checkAnswers(nodes []*slotmap.Node, lost lostNodes, answers pongs) error {
	var silent []slotmap.NodeID
	for _, n := range nodes {
		switch a := answers[n.ServerID()]; {
		case a == nil && !lost.has(n):
			silent = append(silent, n.ID)
		case a == nil:
		case slices.Contains(lost.named, n.ID):
			return fmt.Errorf("node %s is not lost: it answers", n.ID)
		case a.Knows < slotmap.LevelThird:
			return fmt.Errorf("node %s runs an older release: upgrade it first", n.ID)
		}
	}
	switch {
	case len(silent) == 0:
		return nil
	case lost.allFailed:
		return fmt.Errorf("no answer from %s: start them, or try again when they are marked as failed",
			joinIDs(silent))
	}
	return silentError(silent)
}

func silentError(ids []slotmap.NodeID) error {
	return fmt.Errorf("no answer from %s: start them, or name them after LOST", joinIDs(ids))
}

// findsMaster reports whether a member serves the group. If a majority answers, it leaves them the
// time for an election.
func (r *Group) findsMaster(
	ctx context.Context, m *slotmap.Map, g *slotmap.Group, answers pongs,
) bool {
	live := slices.DeleteFunc(voters(m, g), func(n *slotmap.Node) bool {
		return answers[n.ServerID()] == nil
	})
	member := r.dep.Member()
	mayElect := len(live) > len(voters(m, g))/2 && member != nil && member.Held() == 0
	deadline := time.Now().Add(electionWait * r.dep.NodeTimeout())
	for {
		for _, a := range answers {
			if a != nil && a.Serves {
				return true
			}
		}
		if !mayElect || time.Now().After(deadline) || !process.Sleep(ctx, retryInterval) {
			return false
		}
		answers = make(pongs)
		r.ping(ctx, g.ID, live, answers)
	}
}

// checkStillLost fails if a lost node of a sealed group answers. The map will cancel the plan when
// it has marked that node as ok.
func (r *Group) checkStillLost(ctx context.Context, m *slotmap.Map, g *slotmap.Group) error {
	lost, answers := lostNodes{named: g.Recovery.Lost}, make(pongs)
	nodes := slices.DeleteFunc(holders(m, g), func(n *slotmap.Node) bool { return !lost.has(n) })
	r.ping(ctx, g.ID, nodes, answers)
	if err := checkAnswers(nodes, lost, answers); err != nil {
		return fmt.Errorf("the plan is out of date: %w", err)
	}
	return nil
}

// holders returns the nodes that may hold a part of a group's log.
func holders(m *slotmap.Map, g *slotmap.Group) []*slotmap.Node {
	return slices.DeleteFunc(slices.Clone(m.Nodes()), func(n *slotmap.Node) bool {
		return n.Group != g.ID && !g.MayNeed(n.ID)
	})
}

// voters returns the nodes that have a group's votes, unless its members are just changing.
func voters(m *slotmap.Map, g *slotmap.Group) []*slotmap.Node {
	return slices.DeleteFunc(slices.Clone(m.Nodes()), func(n *slotmap.Node) bool {
		return n.Group != g.ID && n.ID != g.Witness
	})
}

// Advice says what an operator can do about a group without a master. It is "" if the map shows no
// reason why the group should not elect one.
func Advice(m *slotmap.Map, g *slotmap.Group) string {
	if r := g.Recovery; r != nil {
		return fmt.Sprintf("the group is sealed for plan %s: send node %s (%s) CLUSTER RECOVER "+
			"COMMIT or CANCEL with that id", r.Plan, r.Origin, m.Node(r.Origin).ClientAddr())
	}
	var failed []slotmap.NodeID
	whom := "a spare node CLUSTER REPLICATE " + string(cmp.Or(g.Leader, g.Members[0])) + ", and then"
	for _, n := range holders(m, g) {
		if n.Failed {
			failed = append(failed, n.ID)
		} else if n.Group == g.ID {
			whom = "node " + string(n.ID)
		}
	}
	switch {
	case len(failed) > 0:
		return fmt.Sprintf("start the failed nodes; if they are gone for good, run redoubt-cluster "+
			"recover, or send %s CLUSTER RECOVER PREPARE LOST %s", whom, joinIDs(failed))
	case g.Generation > 0 && g.Seed == "" && g.Leader == "":
		return "a TAKEOVER of release 0.2.0 is unfinished: send " + whom + " CLUSTER RECOVER PREPARE"
	}
	return ""
}

// adviceOnOthers is Advice for all groups but one that are sealed, or whose master has failed.
func adviceOnOthers(m *slotmap.Map, own *slotmap.Group) (text string) {
	for _, g := range m.Groups() {
		serves := g.Recovery == nil && g.Leader != "" && !m.Node(g.Leader).Failed
		if advice := Advice(m, g); g != own && !serves && advice != "" {
			text += fmt.Sprintf(". For %s: %s", slotsOf(m, g), advice)
		}
	}
	return text
}

// slotsOf names a group by its slots.
func slotsOf(m *slotmap.Map, g *slotmap.Group) string {
	return cmp.Or(slotmap.FormatRanges(m.Ranges(g.ID)), "no slots")
}

func joinIDs(ids []slotmap.NodeID) string {
	return strings.Trim(fmt.Sprint(slices.Sorted(slices.Values(ids))), "[]")
}
