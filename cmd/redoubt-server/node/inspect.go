package node

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/metaraft"
	"github.com/redoubtdb/redoubt/metaraft/agent"
	"github.com/redoubtdb/redoubt/metaraft/identity"
	"github.com/redoubtdb/redoubt/metaraft/process"
	"github.com/redoubtdb/redoubt/metaraft/recovery"
	"github.com/redoubtdb/redoubt/metaraft/topology"
	"github.com/redoubtdb/redoubt/resp/server"
	"github.com/redoubtdb/redoubt/resp/server/cluster"
	"github.com/redoubtdb/redoubt/resp/server/info"
	"github.com/redoubtdb/redoubt/shardgroup"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/shardgroup/verify"
	"github.com/redoubtdb/redoubt/slotmap"
)

// inspector shows what runs inside this node.
type inspector struct {
	*process.Process
	identity  *identity.Identity
	topology  *topology.Topology
	addresses *topology.Addresses
	shard     *shard
	agent     *agent.Agent
	saves     *saves
	monitor   *monitor
	waits     [measures]replicaWaits
}

var _ server.Inspector = (*inspector)(nil)

// Persistence implements server.Inspector.
func (in *inspector) Persistence() info.Persistence {
	p := in.saves.status()
	p.DiskFull = in.agent.FreeSpace() < 0
	if size := in.agent.SetAside.Load(); size != nil {
		p.SetAsideStores, p.SetAsideBytes = size.Stores, size.Bytes
	}
	return p
}

// Groups implements server.Inspector: the metadata group first, then this node's data
// group, then the groups that it is a witness of or has moved away from.
func (in *inspector) Groups() []cluster.GroupStatus {
	var out []cluster.GroupStatus
	m := in.topology.Map()
	if member := in.topology.MetaMember(); member != nil {
		status := in.statusOf(member.Replica(), cluster.GroupMeta, "", m)
		status.Pending = member.Pending()
		out = append(out, status)
	}
	own := in.topology.MyGroup(m)
	if g := m.Group(own); g != nil && g.Recovery != nil && in.shard.Member() == nil {
		out = append(out, cluster.GroupStatus{
			Kind: cluster.GroupData, ID: own, State: "sealed", Pending: recovery.Advice(m, g),
		})
	}
	var others []cluster.GroupStatus
	for _, g := range in.agent.RunningNow() {
		switch {
		case g.ID() == own && !g.Witness():
			status := in.statusOf(g.Replica(), cluster.GroupData, own, m)
			status.Pending = in.groupPending()
			p := g.Comparisons()
			status.Compared, status.Mismatches = p.Checked, p.Mismatches
			status.Activity.Commits = g.Commits()
			status.Panics, status.Held = g.Panics(), g.Held()
			status.TimeAhead, status.WrongClocks = g.TimeAhead(), g.WrongClocks()
			out = append(out, status)
		case !g.Witness():
			status := in.statusOf(g.Replica(), cluster.GroupData, g.ID(), m)
			status.Pending = "this node has moved away, and its former group has not removed it yet"
			others = append(others, status)
		default:
			others = append(others, in.statusOf(g.Replica(), cluster.GroupWitness, g.ID(), m))
		}
	}
	if in.addresses.AwaitsPeer() { // the cause of whatever else is pending
		for i := range out {
			out[i].Pending = topology.WhyNoPeer
		}
	}
	return append(out, others...)
}

// statusOf reads the Raft side of a member.
func (in *inspector) statusOf(
	r *replica.Replica, kind cluster.GroupKind, id slotmap.GroupID, m *slotmap.Map,
) cluster.GroupStatus {
	leader, term := r.Leader()
	leaderID, _, _ := slotmap.SplitServerID(leader)
	s := cluster.GroupStatus{
		Kind: kind, ID: id, State: r.State(), Leader: leaderID, Term: term,
		LastIndex: r.LastIndex(), CommitIndex: r.CommitIndex(), AppliedIndex: r.AppliedIndex(),
		SnapshotIndex: r.SnapshotIndex(), Activity: r.Activity(),
	}
	progress := make(map[string]replica.Peer)
	if r.IsLeader() {
		s.LeaseValid = r.LeaseValid()
		for _, p := range r.Progress() {
			progress[p.ID] = p
		}
	}
	for _, srv := range r.Configuration().Servers {
		node, _, _ := slotmap.SplitServerID(srv.ID)
		member := cluster.MemberStatus{Node: node, ServerID: srv.ID, Voter: srv.Voter,
			LastContact: -1}
		member.Witness = slotmap.IsWitnessID(srv.ID)
		member.Unreachable = in.agent.IsUnreachable(node)
		if p, ok := progress[srv.ID]; ok {
			member.Matched = p.Matched
			if !p.LastContact.IsZero() {
				member.LastContact = time.Since(p.LastContact)
			}
		}
		if srv.ID == leader {
			member.Matched, member.LastContact = s.LastIndex, 0
		}
		s.Members = append(s.Members, member)
	}
	return s
}

// Links implements server.Inspector.
func (in *inspector) Links() []cluster.LinkInfo {
	var out []cluster.LinkInfo
	for _, l := range in.Bus.Links() {
		out = append(out, cluster.LinkInfo{Outgoing: l.Outgoing, Node: slotmap.NodeID(l.Peer.Node),
			Created: l.Since})
	}
	return out
}

// Verify implements server.Inspector: the leader of each group has its data members
// compute the digest of their state after the same entry.
func (in *inspector) Verify(ctx context.Context) ([]cluster.VerifyResult, error) {
	var out []cluster.VerifyResult
	m := in.topology.Map()
	for _, g := range m.Groups() {
		if m.Count(g.ID) == 0 && len(g.Members) < 2 {
			continue
		}
		digests, err := in.verifyGroup(ctx, m, g)
		if err != nil {
			out = append(out, cluster.VerifyResult{Group: g.ID, Node: g.Master(),
				Err: err.Error()})
			continue
		}
		if verify.Mismatch(digests) {
			in.Log.Error("THE MEMBERS OF A GROUP HAVE DIFFERENT STATES", "group", g.ID,
				"digests", digests)
		}
		for _, d := range digests {
			out = append(out, cluster.VerifyResult{Group: g.ID, Node: d.Node, Index: d.Index,
				Digest: d.Sum, Err: d.Err})
		}
	}
	return out, nil
}

func (in *inspector) verifyGroup(
	ctx context.Context, m *slotmap.Map, g *slotmap.Group,
) ([]verify.Digest, error) {
	if own := in.shard.Member(); own != nil && own.ID() == g.ID && own.Leading() {
		return own.Verify(ctx)
	}
	leader := m.Node(g.Master())
	if leader == nil {
		return nil, fmt.Errorf("the group has no leader")
	}
	body, err := in.Bus.Call(ctx, leader.ServerID(), shardgroup.MethodOf(g, "verify"), nil)
	if err != nil {
		return nil, err
	}
	var digests []verify.Digest
	if err := json.Unmarshal(body, &digests); err != nil {
		return nil, fmt.Errorf("malformed answer: %w", err)
	}
	return digests, nil
}

// Data implements server.Inspector.
func (in *inspector) Data() server.DataInspector { return dataInspector{in} }

// dataInspector looks into this node's own group.
type dataInspector struct{ *inspector }

var _ server.DataInspector = dataInspector{}

func (d dataInspector) Keys() (keys, expires int) {
	if m := d.shard.Machine(); m != nil {
		return m.Keys(), m.Expires()
	}
	return 0, 0
}

func (d dataInspector) Stats() server.KeyStats {
	hits, misses := d.agent.Stats.Lookups()
	stats := server.KeyStats{Hits: hits, Misses: misses,
		Expired: d.agent.Stats.Expired(), Evicted: d.agent.Stats.Evicted(),
		Loaded: d.agent.Stats.Loaded(), Expiry: d.agent.Stats.Expiry()}
	stats.ExpiredFields = d.agent.Stats.ExpiredFields()
	stats.ExcessNanos, stats.CurrentExcessNanos = d.agent.Stats.ExcessNanos()
	if m := d.shard.Machine(); m != nil {
		stats.Bytes, stats.Pause = m.Bytes(), m.Pause()
	}
	return stats
}

func (d dataInspector) Databases() (sizes []info.Database) {
	if m := d.shard.Machine(); m != nil {
		for _, s := range m.Databases() {
			sizes = append(sizes, info.Database{Number: s.Database, Keys: s.Keys,
				Expires: s.Expires, MeanExpiry: s.MeanExpiry, TimedHashes: s.TimedHashes})
		}
	}
	return sizes
}

// CountKeysInSlot, like BytesInSlot and KeysInSlot, ignores the keys that the group has yet to
// delete from a slot that it no longer serves.

func (d dataInspector) CountKeysInSlot(database uint32, slot uint16) int {
	if m := d.shard.Machine(); m != nil && serves(m, slot) {
		return m.CountKeys(database, slot)
	}
	return 0
}

func (d dataInspector) BytesInSlot(slot uint16) int64 {
	if m := d.shard.Machine(); m != nil && serves(m, slot) {
		return m.SlotBytes(slot)
	}
	return 0
}

func (d dataInspector) HasRoom(bytes int64) bool {
	m := d.shard.Machine()
	return m == nil || m.HasRoom(bytes)
}

func (d dataInspector) KeysInSlot(database uint32, slot uint16, count int) [][]byte {
	if m := d.shard.Machine(); m != nil && serves(m, slot) {
		return m.SlotKeys(database, slot, count)
	}
	return nil
}

func (d dataInspector) Loading() bool {
	g := d.shard.Member()
	return g != nil && !g.HasCaughtUp() && d.shard.shownAsMaster(g) &&
		d.topology.Map().Count(g.ID()) > 0
}

func serves(m *fsm.Machine, slot uint16) bool {
	gate, _ := m.Gate(slot)
	return gate != fsm.GateNone
}

func (d dataInspector) Replication() cluster.ReplicationStatus {
	var s cluster.ReplicationStatus
	g := d.shard.Member()
	if g == nil {
		return s
	}
	m := d.topology.Map()
	r := g.Replica()
	s.ReplID, s.Leading, s.Leader = string(g.ID()), g.Leading(), g.Leader()
	s.Offset = r.AppliedIndex()
	// A new member gets its vote when it has the data. Operators' scripts poll these fields to wait
	// for that.
	own, _ := r.Configuration().Find(d.identity.Record().ServerID())
	s.Syncing = !s.Leading && (s.Offset == 0 || !own.Voter || r.Installing())
	wasUp := g.HasCaughtUp() && !s.Syncing &&
		(d.shard.shownUp.Load() == g.Proposer() || !awaitsWitness(m, g))
	if wasUp {
		d.shard.shownUp.Store(g.Proposer()) // a later change of witnesses does not take the link down
	}
	s.LinkUp = s.Leader != "" && wasUp && !g.MissesWrites() && !r.Stalled()
	if !s.Leading {
		s.LastIO, s.NeverUp = r.LeaderSilence(), !wasUp
		return s
	}
	group := m.Group(g.ID())
	for _, p := range r.Progress() {
		node, _, _ := slotmap.SplitServerID(p.ID)
		if group == nil || slotmap.IsWitnessID(p.ID) || node == d.topology.Self() {
			continue
		}
		status := cluster.ReplicaStatus{Node: node, Offset: p.Matched}
		if !p.LastContact.IsZero() {
			status.Lag = time.Since(p.LastContact)
			status.Online = status.Lag < d.NodeTimeout() && p.Voter && !p.Delivery.After(p.LastContact)
		}
		s.Replicas = append(s.Replicas, status)
	}
	return s
}

// awaitsWitness reports whether a member could not replace its master yet, since their witness is
// about to get its vote.
func awaitsWitness(m *slotmap.Map, g *shardgroup.Group) bool {
	group := m.Group(g.ID())
	if group == nil || g.Replica().Configuration().Voters() > 2 {
		return false
	}
	lacksOne := group.Witness == "" && len(group.Members) == 2
	return slices.ContainsFunc(m.Nodes(), func(n *slotmap.Node) bool {
		mayBePlaced := lacksOne && n.Group != group.ID && !n.Leaving
		return (n.ID == group.Witness || mayBePlaced) && !n.Failed
	})
}

// Some of the answers of groupPending and Unsettled, which a health.Report tells apart.
const (
	noLeader        = "the group has no leader"
	slotsNotServed  = "slots are not served yet"
	keysOnTheirWay  = "keys of slots are on their way"
	restartsMembers = "it has yet to restart its members for a new cluster-node-timeout"
)

// groupPending says what differs here between the map and this node's own group, "" when nothing
// does: missing members, votes that were not given yet, slots not yet served.
func (in *inspector) groupPending() string {
	m := in.topology.Map()
	me := m.Node(in.topology.Self())
	if me == nil {
		return "this node is not in its map"
	}
	g := in.shard.Member()
	if g == nil || g.ID() != me.Group {
		return "its group does not run"
	}
	if at := g.Held(); at != 0 {
		return fmt.Sprintf("the member is held before entry %d, at which its process died again "+
			"and again: %s", at, shardgroup.HoldAdvice)
	}
	group := m.Group(me.Group)
	if g.Leader() == "" {
		return in.leaderPending(m, g)
	}
	if g.Leader() != group.Leader {
		if g.Replica().Stalled() { // then it is the member that is out of date
			return "the group's log waits for this node's disk"
		}
		return fmt.Sprintf("the group's leader is %s, the map still shows %q",
			g.Leader(), group.Leader)
	}
	want := len(group.Members)
	if group.Witness != "" {
		want++
	} else if want%2 == 0 && len(m.Groups()) > 1 {
		return "the group has no witness yet"
	}
	c := g.Replica().Configuration()
	if id := failedLearner(m, group, c); id != "" && g.Leading() { // a follower's c may be old
		return fmt.Sprintf("replica %s has failed before it got a vote: start it, or FORGET it", id)
	}
	if len(c.Servers) != want || c.Voters() != want {
		return fmt.Sprintf("the group has %d members, %d with a vote; the map lists %d",
			len(c.Servers), c.Voters(), want)
	}
	// A new member replays the log from the start, so c may be a configuration from before it
	// joined.
	if own, _ := c.Find(me.ServerID()); !own.Voter {
		return "this node has yet to copy the group's data"
	}
	if !g.Replica().Restored() {
		return "this node still applies its log"
	}
	if !g.HasCaughtUp() || g.MissesWrites() || g.Lags() || g.Replica().Installing() ||
		g.Replica().Torn() {
		return "this node has yet to get what it has missed"
	}
	if why := witnessPending(m, group, c); why != "" {
		return why
	}
	return in.slotsPending(m, g)
}

// slotsPending is the part of groupPending that compares a leader's gates with the map.
func (in *inspector) slotsPending(m *slotmap.Map, g *shardgroup.Group) string {
	if !g.Leading() {
		return ""
	}
	switch gates := in.shard.CompareGates(m, g.ID()); {
	case gates.Missed:
		return shardgroup.ErrMissedSteps.Error()
	case !gates.All:
		return slotsNotServed
	case gates.FormerKeys || len(g.Machine().Stages()) > 0:
		return keysOnTheirWay
	}
	return ""
}

// leaderPending is groupPending for a member that knows no leader. It names TAKEOVER only after the
// group has had the time for an election.
func (in *inspector) leaderPending(m *slotmap.Map, g *shardgroup.Group) string {
	if g.Replica().Installing() { // heartbeats wait behind the snapshot
		return "this node has yet to copy the group's data"
	}
	const why = noLeader
	if w, ok := g.Replica().Awaited(); ok {
		return why + ": " + w.Describe(m.NameOf) + ". Start what is down; " +
			"if it is gone for good, send CLUSTER FAILOVER TAKEOVER"
	}
	switch group := m.Group(g.ID()); {
	case in.shard.KnownLeader() != "":
	case g.Replica().LeaderSilence() < detectionTimeouts*in.NodeTimeout():
	case masterLostData(m, g):
		return why + ", and its master has lost its data: start its nodes that are down; " +
			"if no majority has kept its data, send this node CLUSTER FAILOVER TAKEOVER"
	case len(group.Members) == 1 && g.Replica().LastIndex() == 0:
		return why + ", and this node, its only data member, has none of its log: " +
			"start the nodes that are down; if that does not help, send this node " +
			"CLUSTER RECOVER PREPARE, or, if the group has no slots, REPLICATE another master"
	case recovery.Advice(m, group) != "":
		return why + ": " + recovery.Advice(m, group)
	}
	return why
}

// failedLearner returns a staying member that has failed and has no vote, "" if there is none.
func failedLearner(m *slotmap.Map, g *slotmap.Group, c replica.Configuration) slotmap.NodeID {
	for _, id := range g.Members {
		n := m.Node(id)
		if s, _ := c.Find(n.ServerID()); n.Failed && !n.Leaving && !s.Voter {
			return id
		}
	}
	return ""
}

// witnessPending says why a group's witness is not yet where it is going to stay, "" if it is.
func witnessPending(m *slotmap.Map, g *slotmap.Group, c replica.Configuration) string {
	witness := m.Node(g.Witness)
	if witness == nil {
		return ""
	}
	if len(g.Members) == 1 { // until then the group needs both votes
		return "the group's witness is about to be removed"
	}
	if s, _ := c.Find(witness.WitnessID()); !s.Voter {
		return "the group's witness has no vote yet"
	}
	if metaraft.WitnessWillMove(m, g) {
		return "the group's witness is about to move to a safer node, or to one with fewer witnesses"
	}
	return ""
}
