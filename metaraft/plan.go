package metaraft

import (
	"slices"
	"time"

	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

// MaxVoters is the most voters the metadata group has; all other nodes are learners.
const MaxVoters = 5

// View is all that Plan looks at.
type View struct {
	Map    *slotmap.Map
	Config replica.Configuration
	Self   string                     // server id of the leader, who plans
	Health map[slotmap.NodeID]Health  // of every node of the map that is in Config
	Ready  func(serverID string) bool // it answers and has caught up: it may vote, or lead
	Limit  time.Duration              // a node silent for longer has failed
	Calm   bool                       // nodes and roles have not changed for calmTime

	SlowLearners  int    // how many are not Ready since they were too slow for a vote
	LastSuccessor string // the server to which this leader has last tried to transfer leadership
}

// Health is what the leader knows of a node.
type Health struct {
	Silence time.Duration // since it was last heard or, if later, since the leader began to listen
	Heard   bool          // the leader has heard it at all
	Stalled bool          // the latest news of it is that its disk hangs

	OutOfContact bool // it has not answered the leader itself for slotmap.LastingSilence
}

// hangs reports whether the node's disk has hung for long.
func (h Health) hangs() bool { return h.Stalled && h.OutOfContact }

// ActionKind says what an Action does.
type ActionKind string

// The kinds of actions.
const (
	ActChange   ActionKind = "change"
	ActLearn    ActionKind = "add-learner"
	ActPromote  ActionKind = "promote"
	ActDemote   ActionKind = "demote"
	ActRemove   ActionKind = "remove"
	ActTransfer ActionKind = "transfer"
)

// Action is one thing for the controller to do: a change of the map, or a change of the metadata
// group's configuration.
type Action struct {
	Kind   ActionKind
	Change slotmap.Change // ActChange
	Server string         // all others
}

// Plan decides what is to be done next. It is a pure function. The actions are in order; only the
// last may change the Raft configuration or the leader, after which the controller must plan again.
func Plan(v View) []Action {
	p := planner{View: v}
	p.planHealth()
	p.planDisks()
	p.planRemovals()
	p.planWitnesses()
	p.planServers()
	p.planSpread()
	return p.actions
}

type planner struct {
	View
	actions []Action
}

func (p *planner) change(c slotmap.Change) {
	p.actions = append(p.actions, Action{Kind: ActChange, Change: c})
}

func (p *planner) serverAction(kind ActionKind, serverID string) {
	p.actions = append(p.actions, Action{Kind: kind, Server: serverID})
}

// silent reports whether a node has not been heard for longer than the limit.
func (p *planner) silent(id slotmap.NodeID) bool {
	h, ok := p.Health[id]
	return ok && h.Silence > p.Limit
}

// alive reports whether a node can be given work: it is neither silent nor marked as failed, and
// its disk does not hang. The leader itself always is.
func (p *planner) alive(n *slotmap.Node) bool {
	return p.isSelf(n) || !n.HasFault() && !p.silent(n.ID) && !p.Health[n.ID].hangs()
}

// isSelf reports whether the node is the one that plans.
func (p *planner) isSelf(n *slotmap.Node) bool { return n.ServerID() == p.Self }

// isBack reports whether a marked node has been heard recently enough to lose its mark.
func (p *planner) isBack(h Health) bool { return h.Heard && h.Silence <= p.Limit/2 }

// planHealth marks nodes as failed, or up again.
func (p *planner) planHealth() {
	for _, n := range p.Map.Nodes() {
		h, known := p.Health[n.ID]
		switch {
		case p.isSelf(n) && n.Failed:
			p.change(slotmap.SetHealth(n.ID, false))
		case p.isSelf(n) || !known:
		case !n.Failed && h.Silence > p.Limit:
			p.change(slotmap.SetHealth(n.ID, true))
		case n.Failed && p.isBack(h):
			p.change(slotmap.SetHealth(n.ID, false))
		}
	}
}

// planDisks records in the map whose disks hang. The next leader needs that, or it would give those
// nodes work until it has watched them as long. So does WitnessWillMove.
func (p *planner) planDisks() {
	for _, n := range p.Map.Nodes() {
		switch h := p.Health[n.ID]; {
		case !n.DiskHangs && h.hangs():
			p.change(slotmap.SetDiskHangs(n.ID, true))
		case n.DiskHangs && (p.isSelf(n) || p.isBack(h) && !h.Stalled):
			p.change(slotmap.SetDiskHangs(n.ID, false))
		}
	}
}

// planRemovals takes forgotten nodes out of the map that no group needs, the metadata group
// included: a voter is demoted first, and the leader transfers leadership and leaves the rest to
// its successor.
func (p *planner) planRemovals() {
	for _, n := range p.Map.Nodes() {
		switch {
		case !p.mayGo(n):
		case n.Group != "":
			p.change(p.Map.Leave(n.ID, n.Incarnation))
		case !p.Map.IsFormer(n.ID): // a former member stays until its ending group is removed
			p.change(slotmap.RemoveNode(n.ID))
		}
	}
}

// mayGo reports whether a node is forgotten and no group needs it.
func (p *planner) mayGo(n *slotmap.Node) bool {
	g := p.Map.Group(n.Group)
	return n.Leaving && !p.isSelf(n) && !p.needed(n) && (g == nil || p.Map.IsEnding(g))
}

// needed reports whether a node votes in the metadata group, or a data group that is not abandoned
// may need its vote or its log.
func (p *planner) needed(n *slotmap.Node) bool {
	if s, _ := p.Config.Find(n.ServerID()); s.Voter {
		return true
	}
	return slices.ContainsFunc(p.Map.Groups(), func(g *slotmap.Group) bool {
		return !p.Map.IsEnding(g) && g.MayNeed(n.ID)
	})
}
