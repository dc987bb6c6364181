package node

import (
	"cmp"
	"context"
	"slices"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/metaraft/membership"
	"github.com/redoubtdb/redoubt/metaraft/topology"
	"github.com/redoubtdb/redoubt/resp/server/cluster"
	"github.com/redoubtdb/redoubt/shardgroup"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Methods of Node that only simulations and tests use. The frontend calls the node's parts
// directly. Those that only look must not wait for the agent: the nemesis calls them, and could not
// strike while a member is being opened or closed.

// Map is the newest map that this node knows.
func (n *Node) Map() *slotmap.Map { return n.topology.Map() }

// Self is this node's id.
func (n *Node) Self() slotmap.NodeID { return n.topology.Self() }

// MetaLeader is the leader of the metadata group, "" unknown.
func (n *Node) MetaLeader() slotmap.NodeID { return n.topology.MetaLeader() }

// BeginMeeting is CLUSTER MEET, but does not wait for the join.
func (n *Node) BeginMeeting(ctx context.Context, host string, port, busPort int) error {
	_, err := n.membership.BeginMeeting(ctx, membership.MeetAddr(host, port, busPort))
	return err
}

// Groups is what CLUSTER GROUPS shows.
func (n *Node) Groups() []cluster.GroupStatus { return n.inspector.Groups() }

// Verify is CLUSTER VERIFY.
func (n *Node) Verify(ctx context.Context) ([]cluster.VerifyResult, error) {
	return n.inspector.Verify(ctx)
}

// Unsettled says what the groups still lack, "" when nothing: then the cluster can lose a node.
func (n *Node) Unsettled() string {
	member := n.topology.MetaMember()
	if member == nil {
		return "its member of the metadata group does not run"
	}
	if member.Group() != n.Map().MetaGroup() {
		return "its member is still in the metadata group from before a rebuild"
	}
	if n.addresses.AwaitsPeer() {
		return topology.WhyNoPeer
	}
	why := cmp.Or(n.inspector.groupPending(), member.Pending())
	if why == "" && n.agent.IsRestarting() {
		return restartsMembers
	}
	return why
}

// Kill closes everything without a transfer of leadership, as a crash would.
func (n *Node) Kill() { n.shutdown() }

// Serves reports whether this node is the one that serves a slot right now.
func (n *Node) Serves(slot uint16) bool {
	machine := n.shard.Machine()
	if machine == nil || !n.shard.Leading() {
		return false
	}
	gate, _ := machine.Gate(slot)
	return gate == fsm.GateOwned
}

// HoldsLease reports whether this node serves the slot and has a lease, whether or not it reads by
// it, and in which term of its group.
func (n *Node) HoldsLease(slot uint16) (term uint64, ok bool) {
	g := n.shard.Member()
	if g == nil || !n.Serves(slot) {
		return 0, false
	}
	term, ok = g.Replica().LeadingTerm()
	return term, ok && g.LeaseValid(term) && n.Serves(slot)
}

// Leaderless reports whether this node knows no leader of its group.
func (n *Node) Leaderless() bool {
	g := n.shard.Member()
	return g == nil || g.Leader() == ""
}

// Leadership names a term of a group: only one node may lead in it.
type Leadership struct {
	Meta    bool
	Cluster string          // of the metadata group
	Group   slotmap.GroupID // of a data group
	Term    uint64

	Generation uint64 // of a data group; for the metadata group slotmap.Map.MetaGroup
}

// Store is the name under which a node keeps what it has of a data group.
func (l Leadership) Store(witness bool) string {
	return shardgroup.StoreName{Group: l.Group, Generation: l.Generation, Witness: witness}.String()
}

// Leaderships lists the groups that this node leads right now, as a witness too.
func (n *Node) Leaderships() (out []Leadership) {
	if member := n.topology.MetaMember(); member != nil {
		if term, ok := member.Replica().LeadingTerm(); ok {
			out = append(out, Leadership{
				Meta: true, Cluster: member.Map().ClusterID, Generation: member.Group(), Term: term,
			})
		}
	}
	for _, g := range n.agent.RunningNow() {
		if term, ok := g.Replica().LeadingTerm(); ok {
			out = append(out, Leadership{Group: g.ID(), Generation: g.Generation(), Term: term})
		}
	}
	return out
}

// Applied is what a leader has applied.
type Applied struct {
	Index  uint64   // the newest entry
	Store  string   // the name under which the leader keeps it
	Voters []string // the server ids of the group's voters
}

// Applied returns what this node has applied as a leader; ok is false if it has ceased to lead.
func (n *Node) Applied(l Leadership) (a Applied, ok bool) {
	for _, g := range n.agent.RunningNow() {
		if g.ID() != l.Group || g.Generation() != l.Generation {
			continue
		}
		a := Applied{Index: g.Replica().AppliedIndex(), Store: l.Store(g.Witness())}
		a.Voters = g.Replica().Configuration().VoterIDs()
		if term, leads := g.Replica().LeadingTerm(); leads && term == l.Term {
			return a, true
		}
	}
	return Applied{}, false
}

// ChangesMembers reports whether the latest change of a group's members that this node has in its
// log is not known to be committed: it may be taken back.
func (n *Node) ChangesMembers(meta bool, group slotmap.GroupID) bool {
	var r *replica.Replica
	if member := n.topology.MetaMember(); meta && member != nil {
		r = member.Replica()
	}
	for _, g := range n.agent.RunningNow() {
		if !meta && g.ID() == group {
			r = g.Replica()
		}
	}
	if r == nil {
		return false
	}
	committed := r.CommittedConfiguration()
	return committed != nil && !slices.Equal(committed.Servers, r.Configuration().Servers)
}

// Awaited lists the voters for which members of this node wait, because their logs are torn.
func (n *Node) Awaited() (voters []string) {
	if member := n.topology.MetaMember(); member != nil {
		voters = append(voters, member.Replica().AwaitedVoters()...)
	}
	for _, g := range n.agent.RunningNow() {
		voters = append(voters, g.Replica().AwaitedVoters()...)
	}
	return voters
}

// PendingSlots returns how many slots of the node's group wait for the outcome of a batch.
func (n *Node) PendingSlots() int { return n.intent(n.shard.Member()).Slots }

// ServerID is the name under which this node votes. It changes when the node loses its data.
func (n *Node) ServerID() string { return n.identity.Record().ServerID() }

// MetaVoters lists the nodes that vote in the metadata group.
func (n *Node) MetaVoters() []slotmap.NodeID {
	member := n.topology.MetaMember()
	if member == nil {
		return nil
	}
	var out []slotmap.NodeID
	for _, s := range member.Replica().Configuration().Servers {
		if id, _, _ := slotmap.SplitServerID(s.ID); s.Voter {
			out = append(out, id)
		}
	}
	return out
}

// WitnessLog is how many bytes the log takes that this node keeps as a group's witness.
func (n *Node) WitnessLog(id slotmap.GroupID) (bytes uint64) {
	for _, g := range n.agent.RunningNow() {
		if g.Witness() && g.ID() == id {
			bytes += g.Replica().LogBytes()
		}
	}
	return bytes
}
