package shardgroup

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

// How Raft's configuration follows the map. The map says who belongs to the group (want): its data
// members, a witness if they are even in number, and who is being forgotten. The group's leader
// changes the configuration one step at a time. Each step is a function of the map, the
// configuration and the peers' progress (nextStep), so the next leader goes on where the last one
// stopped:
//
//  1. A member that has lost its disk, or is gone for good, loses its vote: it can never use it.
//  2. A new data member comes in as a learner, and gets a vote when it has caught up and answers.
//  3. So does the witness, as soon as the data members that vote are even in number.
//  4. A member that is not wanted any more is removed when the group can spare its vote.
//  5. A leader that is not wanted itself hands over first. See also moved_leader.go.
//
// Step 4 may wait for the votes of steps 2 and 3. learners.go tells when a learner may vote, and
// how long a silent one is waited for; silent_witness.go, when another witness is asked for.
//
// A new leader's map may be stale. So it adds, promotes and removes no server until it has a map
// from after its election (upToDate).
//
// Witnesses must not be a majority of the voters: they keep only what some data member lacks, so
// every majority needs a data member. If a step would break that rule, or it is broken already, a
// witness is removed first.
//
// A node should not have two votes, as the witness and as a data member: its loss could end a group
// of four votes. So a witness goes to another node before its node becomes a data member
// (admin.Replicate), and is not placed on a node that has just left the group, if there is a
// choice. If there is no other node, or the copy takes too long, the witness is removed as soon as
// its node votes as a data member (secondVote). A witness on a node that has just left the group
// gets its vote only when the former one can go (doublesVote).
//
// The map does not know who votes. It drops the witness as soon as a third member is listed, and
// that witness votes on until the member does. If either has a fault before, or the member is given
// up, the leader asks for a witness (askWitness). The metadata leader treats it like any other.
//
// When a node is out of the configuration the leader tells the metadata group (removedMember,
// formerMember). Only then may the node forget what it has: its vote may have been needed.

// caughtUpEntries is the lag that always counts as caught up. See peerState.within.
const caughtUpEntries = 512

// want returns the membership that m asks for, cached until the map changes. It is empty if m lacks
// the group.
func (r *leaderTerm) want(m *slotmap.Map) wanted {
	if m != r.wantedBy {
		r.wanted, _ = want(m, r.g.opt.ID)
		r.wantedBy = m
	}
	return r.wanted
}

// members takes the next step towards the membership that the map asks for.
func (r *leaderTerm) members(ctx context.Context, m *slotmap.Map) {
	g := r.g
	w := r.want(m)
	if len(w.data) == 0 {
		return
	}
	r.reportRemoved(ctx, m, w)
	c := g.replica.Configuration()
	peers := g.peerStates(r.firstSeen(c, g.replica.LastIndex()))
	r.replaceSilentWitness(ctx, m, peers)
	r.markUnfit(peers)
	r.markExpected(ctx, m, c, peers)
	if r.askWitness(ctx, m, c, peers) && w.witness == "" && w.otherHost {
		w.placed = false // the map is about to name one
	}
	r.startHandOver(ctx, w, w.stepIfMoved(m, g.opt.ServerID, c, peers))
	s := nextStep(g.opt.ServerID, c, w, peers)
	if s.kind == stepTransfer {
		r.startHandOver(ctx, w, s)
		return
	}
	if s.kind == stepNone || !r.upToDate(m) {
		return
	}
	if !r.config.start() {
		return
	}
	r.wg.Go(func() {
		defer r.config.finish()
		if r.waitsForApplying(ctx, s) {
			return
		}
		if err := g.takeStep(ctx, s); err != nil {
			g.log.Warn("a membership change failed", "change", s.kind, "server", s.server, "error",
				err)
		}
	})
}

// startHandOver has a leader that must go hand over in the background, unless s is no step.
func (r *leaderTerm) startHandOver(ctx context.Context, w wanted, s step) {
	if s.kind == stepNone || !r.handingOver.start() {
		return
	}
	g := r.g
	r.wg.Go(func() {
		defer r.handingOver.finish()
		switch self := g.opt.ServerID; {
		case s.kind == stepDetour:
			r.detour(ctx)
		case w.hasMoved(self):
			_ = g.transfer(ctx, causeMoved, w.candidates()) // a later round tries again
		default:
			_ = g.transfer(ctx, causeLeaving, w.data)
		}
	})
}

// reportRemoved tells the metadata group of a node that is out of this group for good.
func (r *leaderTerm) reportRemoved(ctx context.Context, m *slotmap.Map, w wanted) {
	id, member := r.g.opt.ID, r.g.replica
	applied, latest := member.CommittedConfiguration(), member.Configuration()
	if applied == nil || !r.upToDate(m) {
		return
	}
	removed, former := removedMember(m, id, *applied, latest), formerMember(m, id, w, *applied, latest)
	switch {
	case removed == "" && former == "" || !member.ChangesCommitted(r.term):
	case removed != "":
		r.reportIfLeading(ctx, m.DropMember(removed, id))
	default:
		r.reportIfLeading(ctx, m.DropFormer(former, id))
	}
}

// reportIfLeading reports a removal, in the background, once a majority has answered. A leader that
// was paused may not know that it is deposed, nor of the members that its successors have added.
func (r *leaderTerm) reportIfLeading(ctx context.Context, report slotmap.Change) {
	if !r.calls.removals.start() {
		return
	}
	r.wg.Go(func() {
		defer r.calls.removals.finish()
		if r.g.replica.StillLeads(ctx, r.term) {
			r.send(ctx, report)
		}
	})
}

// askWitness updates slotmap.Group.AsksWitness. A group lacks a vote while it has an odd number of
// data members, of which an even number vote. The leader begins to ask when it has given up a
// member without a vote, or when such a member or a voting witness has a fault. Before that a new
// witness would only copy the data beside the new member. It stops when the group lacks no vote.
// askWitness reports whether the group asks.
func (r *leaderTerm) askWitness(
	ctx context.Context, m *slotmap.Map, c replica.Configuration, peers map[string]peerState,
) bool {
	if !r.upToDate(m) {
		return false
	}
	group, data := m.Group(r.g.opt.ID), r.want(m).data
	voters, failure, witness := 0, false, slotmap.NodeID("")
	for _, s := range c.Servers {
		n, member := m.Node(nodeOf(s.ID)), slices.Contains(data, s.ID)
		failed := n != nil && n.HasFault() && peers[s.ID].dead
		votingWitness := s.Voter && slotmap.IsWitnessID(s.ID)
		switch {
		case member && s.Voter:
			voters++
		case failed && (member || votingWitness), member && peers[s.ID].givenUp():
			failure = true
		case votingWitness:
			witness = nodeOf(s.ID)
		}
	}
	lacksVote := len(data)%2 != 0 && voters > 0 && voters%2 == 0
	asks := lacksVote && (failure || group.AsksWitness)
	if asks != group.AsksWitness {
		r.change(ctx, &r.calls.witness, slotmap.AskWitness(group.ID, asks, witness))
	}
	return asks
}

// firstSeen records when this leader first saw each server of c, and returns these times. A server
// that was removed and added again gets a new time.
func (r *leaderTerm) firstSeen(c replica.Configuration, lastIndex uint64) map[string]time.Time {
	if r.since == nil {
		r.since = make(map[string]time.Time)
	}
	maps.DeleteFunc(r.since, func(id string, _ time.Time) bool {
		_, in := c.Find(id)
		return !in
	})
	for _, s := range c.Servers {
		if _, ok := r.since[s.ID]; !ok {
			r.since[s.ID] = time.Now()
			r.safe.required = lastIndex // see hasSafe
		}
	}
	return r.since
}

// takeStep changes the configuration.
func (g *Group) takeStep(ctx context.Context, s step) error {
	g.log.Info("changing the membership", "change", s.kind, "server", s.server)
	switch s.kind {
	case stepLearner:
		g.syncs.forget(s.server)
		return g.replica.AddLearner(s.server)
	case stepPromote:
		return g.replica.Promote(ctx, s.server)
	default:
		return g.replica.Remove(ctx, s.server)
	}
}

// stepKind is one change of a Raft configuration.
type stepKind uint8

const (
	stepNone     stepKind = iota
	stepLearner           // add as a learner
	stepPromote           // learner to voter
	stepRemove            // take out
	stepTransfer          // this leader must go; successor.go chooses who takes over
	stepDetour            // the same, but its successor only passes the leadership on
)

// String is how logs name the kind.
func (k stepKind) String() string {
	return [...]string{"none", "add learner", "promote", "remove", "hand over", "detour"}[k]
}

// step is the next thing a leader does to its group's configuration.
type step struct {
	kind   stepKind
	server string
}

// wanted is the membership the map asks for, as Raft server ids.
type wanted struct {
	data    []string
	witness string   // "" none
	leaving []string // servers of nodes that are being forgotten
	// leavingMembers are those of leaving that the map still lists as members, not as former ones.
	leavingMembers []string

	nodes     map[string]bool // both server ids of every node in the map: these may come back
	placed    bool            // the map names a witness, or will not place one
	otherHost bool            // a node besides that of the map's witness could take the role
}

// want reads a group's membership from the map.
func want(m *slotmap.Map, id slotmap.GroupID) (wanted, bool) {
	g := m.Group(id)
	if g == nil {
		return wanted{}, false
	}
	w := wanted{nodes: make(map[string]bool)}
	for _, member := range g.Members {
		switch n := m.Node(member); {
		case n == nil:
		case n.Leaving:
			w.leaving = append(w.leaving, n.ServerID())
			w.leavingMembers = append(w.leavingMembers, n.ServerID())
		default:
			w.data = append(w.data, n.ServerID())
		}
	}
	for _, id := range g.Former {
		if n := m.Node(id); n != nil && n.Leaving {
			w.leaving = append(w.leaving, n.ServerID(), n.WitnessID())
		}
	}
	if n := m.Node(g.Witness); n != nil && !n.Leaving {
		w.witness = n.WitnessID()
	}
	for _, n := range m.Nodes() {
		w.nodes[n.ServerID()], w.nodes[n.WitnessID()] = true, true
		w.otherHost = w.otherHost || n.ID != g.Witness && isWitnessCandidate(n, id)
	}
	w.placed = w.witness != "" || !w.otherHost || len(w.data)%2 != 0
	return w, true
}

// isWitnessCandidate reports whether n may be the group's witness, and has no fault. Its disk may
// be full.
func isWitnessCandidate(n *slotmap.Node, group slotmap.GroupID) bool {
	return n.MayWitness(group) && !n.HasFault()
}

// servers lists the wanted servers.
func (w *wanted) servers() []string {
	if w.witness == "" {
		return slices.Clone(w.data)
	}
	return append(slices.Clone(w.data), w.witness)
}

// removedMember finds a data member that is being forgotten and is out of Raft's configuration
// already, the latest and the one that is committed: the map may drop it from the group.
func removedMember(
	m *slotmap.Map, id slotmap.GroupID, have ...replica.Configuration,
) slotmap.NodeID {
	g := m.Group(id)
	if g == nil {
		return ""
	}
	for _, member := range g.Members {
		n := m.Node(member)
		if n == nil || !n.Leaving {
			continue
		}
		ofNode := func(s replica.Server) bool {
			return nodeOf(s.ID) == member && !slotmap.IsWitnessID(s.ID)
		}
		if !slices.ContainsFunc(have, func(c replica.Configuration) bool {
			return slices.ContainsFunc(c.Servers, ofNode)
		}) {
			return member
		}
	}
	return ""
}

// formerMember finds a node that the map has taken out of the group, as a member or as its witness,
// and that is out of Raft's configuration too, the latest and the one that is committed: it may be
// forgotten.
//
// A node that could be the witness stays in Group.Former until the present one votes. Otherwise the
// witness might be moved back behind a cut link, again and again, and no copy would ever end. But
// a witness with a full disk has to move, and that node may be the only place for it.
func formerMember(
	m *slotmap.Map, id slotmap.GroupID, w wanted, have ...replica.Configuration,
) slotmap.NodeID {
	g := m.Group(id)
	if g == nil {
		return ""
	}
	awaitsVote := w.witness != "" && !m.Node(g.Witness).DiskFull &&
		slices.ContainsFunc(have, func(c replica.Configuration) bool {
			return !slices.Contains(c.VoterIDs(), w.witness)
		})
	for _, node := range g.Former {
		if n := m.Node(node); awaitsVote && n != nil && isWitnessCandidate(n, id) {
			continue
		}
		ofNode := func(s replica.Server) bool {
			return nodeOf(s.ID) == node && s.ID != w.witness && !slices.Contains(w.data, s.ID)
		}
		if !slices.ContainsFunc(have, func(c replica.Configuration) bool {
			return slices.ContainsFunc(c.Servers, ofNode)
		}) {
			return node
		}
	}
	return ""
}

// peerState is what the leader knows of one server.
type peerState struct {
	lag   uint64
	alive bool // it has answered within the node time-out
	dead  bool // not alive, and known to this leader for a node time-out at least
	// unreachable says that requests to it fail. It may still count as alive.
	unreachable bool
	// copying says that it is sent a snapshot, which may take minutes. It answers nothing meanwhile.
	copying          bool
	noRoom           bool // see replica.Peer
	recentlyCaughtUp bool // see replica.Peer
	tooSlow          bool // see replica.Peer
	unfit            bool // if it is a learner, it is too slow, or has to store or apply more first
	expected         bool // if it is a dead learner, it is worth waiting for all the same
}

// heard reports whether the server answers, or takes a snapshot.
func (p peerState) heard() bool { return p.alive || p.copying }

// givenUp reports whether a learner is not waited for any more.
func (p peerState) givenUp() bool { return p.dead && !p.expected }

// within reports whether the server answers, and lacks at most so many entries or only the latest.
func (p peerState) within(entries uint64) bool {
	return p.alive && (p.lag <= entries || p.recentlyCaughtUp)
}

// peerStates summarizes the leader's Progress. since has the time at which this leader first saw
// each server in its configuration; a server that is not in since never counts as dead.
func peerStates(
	peers []replica.Peer, last uint64, since map[string]time.Time, now time.Time,
	limit time.Duration,
) map[string]peerState {
	states := make(map[string]peerState, len(peers))
	for _, p := range peers {
		var lag uint64
		if last > p.Matched {
			lag = last - p.Matched
		}
		silent := now.Sub(p.LastContact) >= limit
		known, ok := since[p.ID]
		states[p.ID] = peerState{lag: lag, alive: !silent, dead: silent && ok && now.Sub(known) >= limit,
			copying: now.Sub(p.Delivery) < limit, recentlyCaughtUp: p.RecentlyCaughtUp,
			noRoom: p.NoRoom, unreachable: p.Unreachable, tooSlow: p.TooSlow}
	}
	return states
}

// nextStep is wantedStep, unless witnesses would be a majority of the voters afterwards.
func nextStep(self string, have replica.Configuration, w wanted, peers map[string]peerState) step {
	s := wantedStep(self, have, w, peers)
	if witnessesAreMajority(s.votersAfter(have)) {
		return step{stepRemove, w.spareWitness(have, peers)}
	}
	return s
}

// votersAfter lists the servers that vote after this step.
func (s step) votersAfter(have replica.Configuration) []string {
	voters := have.VoterIDs()
	if s.kind == stepPromote {
		return append(voters, s.server)
	}
	removed := func(id string) bool { return s == step{stepRemove, id} }
	return slices.DeleteFunc(voters, removed)
}

// witnessesAreMajority reports whether more than half of these voters are witnesses.
func witnessesAreMajority(voters []string) bool {
	witnesses := 0
	for _, id := range voters {
		if slotmap.IsWitnessID(id) {
			witnesses++
		}
	}
	return 2*witnesses > len(voters)
}

// spareWitness returns a voting witness that is dead, or else one that is not wanted. A majority
// has two witnesses or more, and only one is wanted. If at least half of the voters are witnesses,
// the leader keeps its majority without the spare one.
func (w *wanted) spareWitness(have replica.Configuration, peers map[string]peerState) (out string) {
	for _, id := range have.VoterIDs() {
		if slotmap.IsWitnessID(id) && (peers[id].dead || out == "" && id != w.witness) {
			out = id
		}
	}
	return out
}

// wantedStep decides the one change that brings the configuration closer to what is wanted. Order:
// first out are servers that can never vote again, and a node's second vote, since they only weaken
// the quorum; then data members come in, then the witness; then the other unwanted servers go,
// where the group can spare the vote.
func wantedStep(
	self string, have replica.Configuration, w wanted, peers map[string]peerState,
) step {
	wantedIDs := w.servers()
	var unwanted []string
	in := make(map[string]bool, len(have.Servers)) // id -> voter
	for _, s := range have.Servers {
		in[s.ID] = s.Voter
		if !slices.Contains(wantedIDs, s.ID) && s.ID != self {
			unwanted = append(unwanted, s.ID)
		}
	}
	for _, id := range unwanted {
		if peers[id].dead && (!w.nodes[id] || w.blocksLearner(id, peers)) ||
			superseded(id, have, peers) {
			return step{stepRemove, id}
		}
	}
	if id := secondVote(have, in, unwanted, peers); id != "" {
		return step{stepRemove, id}
	}
	if s := nextData(self, in, w.data, peers); s.kind != stepNone {
		return s
	}
	if s := nextWitness(in, w, peers); s.kind != stepNone && !w.doublesVote(s, have, in, peers) {
		return s
	}
	for _, out := range w.removalOrder(unwanted) {
		replaced := slotmap.IsWitnessID(out) && in[w.witness]
		surplus := in[out] && peers[out].dead && have.Voters()%2 == 0
		if catchingUp(in, w.data, peers) && !replaced && !surplus {
			continue
		}
		if !in[out] || canSpare(have, out, peers) &&
			(have.Voters()%2 == 0 || w.complete(out, in, peers)) {
			return step{stepRemove, out}
		}
	}
	if !slices.Contains(wantedIDs, self) {
		return step{kind: stepTransfer}
	}
	return step{}
}

// secondVote returns an unwanted witness whose node also votes as a data member, "" if there is
// none that should go first. It stays if the voters would be even in number without it. It also
// stays while a voter is dead, whose removal helps more.
func secondVote(
	have replica.Configuration, in map[string]bool, unwanted []string, peers map[string]peerState,
) string {
	if have.Voters()%2 != 0 || hasDeadVoter(have, peers) {
		return ""
	}
	for _, id := range unwanted {
		if slotmap.IsWitnessID(id) && in[id] && in[nodeServer(id)] {
			return id
		}
	}
	return ""
}

// doublesVote reports whether a step promotes a witness whose node still votes as a former data
// member, and goes on doing so until a new one has caught up. As in secondVote, that is accepted if
// the voters are even in number, or one is dead.
func (w *wanted) doublesVote(
	s step, have replica.Configuration, in map[string]bool, peers map[string]peerState,
) bool {
	return s.kind == stepPromote && in[nodeServer(s.server)] && catchingUp(in, w.data, peers) &&
		have.Voters()%2 != 0 && !hasDeadVoter(have, peers)
}

func hasDeadVoter(have replica.Configuration, peers map[string]peerState) bool {
	return slices.ContainsFunc(have.VoterIDs(), func(id string) bool { return peers[id].dead })
}

// blocksLearner reports whether a dead server is being forgotten while a data member is too slow
// for a vote beside it. The removal must not wait for that vote.
func (w *wanted) blocksLearner(dead string, peers map[string]peerState) bool {
	return slices.Contains(w.leaving, dead) &&
		slices.ContainsFunc(w.data, func(id string) bool { return peers[id].tooSlow })
}

// superseded reports whether the node of a server that is not wanted answers under another
// incarnation: what the server had on its disk is lost, and its vote with it. If the new
// incarnation got its vote first, a group of three would briefly have four voters, one of which can
// never vote. Losing the new incarnation then would leave it without a majority.
func superseded(id string, have replica.Configuration, peers map[string]peerState) bool {
	node, incarnation, _ := slotmap.SplitServerID(id)
	return slices.ContainsFunc(have.Servers, func(s replica.Server) bool {
		n, i, _ := slotmap.SplitServerID(s.ID)
		return n == node && i != incarnation && peers[s.ID].alive
	})
}

// complete reports whether every wanted server is a voter. Until then no voter is removed from an
// odd number of voters, even a dead one that may come back: three voters tolerate one failure, two
// tolerate none. If out is being forgotten, learners that are given up are not waited for, nor is a
// witness that cannot vote before they do. Nor does a dead one wait for a witness without room for
// the keys. They are sent only because the dead one lacks some; afterwards a marker is enough.
func (w *wanted) complete(out string, in map[string]bool, peers map[string]peerState) bool {
	forgotten := slices.Contains(w.leaving, out)
	for _, id := range w.servers() {
		stuck := peers[id].givenUp() ||
			id == w.witness && (!w.witnessMayVote(in) || peers[id].noRoom && peers[out].dead)
		if !in[id] && !(forgotten && stuck) {
			return false
		}
	}
	return w.placed
}

// removalOrder sorts servers for removal. First come those that will never return, since they
// cannot vote anyway. Servers that are being forgotten come next, before a witness that is no
// longer needed: if the witness went first, the two remaining voters would tolerate no failure.
func (w *wanted) removalOrder(unwanted []string) []string {
	rank := func(id string) (n int) {
		if w.nodes[id] {
			n = 2
		}
		if !slices.Contains(w.leaving, id) {
			n++
		}
		return n
	}
	slices.SortStableFunc(unwanted, func(a, b string) int { return rank(a) - rank(b) })
	return unwanted
}

// canSpare reports whether a majority of the voters is not dead, with out and without it. out is
// never the leader itself. A leader without a majority is about to step down: those that seem dead
// to it may only have paused, or it is cut off itself.
func canSpare(have replica.Configuration, out string, peers map[string]peerState) bool {
	living := 0
	for _, s := range have.Servers {
		if s.Voter && s.ID != out && !peers[s.ID].dead {
			living++
		}
	}
	if peers[out].dead {
		return 2*living > have.Voters()
	}
	return 2*living > have.Voters()-1
}

// nextData adds a missing data member or gives a caught-up one its vote.
func nextData(self string, in map[string]bool, data []string, peers map[string]peerState) step {
	for _, id := range data {
		voter, member := in[id]
		switch {
		case !member:
			return step{stepLearner, id}
		case !voter && id != self && peers[id].within(caughtUpEntries) && !peers[id].unfit:
			return step{stepPromote, id}
		}
	}
	return step{}
}

// nextWitness adds the witness as a learner, or promotes it once it has caught up and may vote.
func nextWitness(in map[string]bool, w wanted, peers map[string]peerState) step {
	if w.witness == "" {
		return step{}
	}
	voter, member := in[w.witness]
	switch p := peers[w.witness]; {
	case !member:
		return step{stepLearner, w.witness}
	case !voter && w.witnessMayVote(in) && p.within(caughtUpEntries) && !p.noRoom:
		return step{stepPromote, w.witness}
	}
	return step{}
}

// witnessMayVote reports whether the voting data members are even in number; otherwise one more
// vote would only enlarge the quorum. It is also true while a voting data member is being
// forgotten, since its removal may have to wait for the witness's vote.
func (w *wanted) witnessMayVote(in map[string]bool) bool {
	return votes(in, w.data)%2 == 0 || votes(in, w.leavingData()) > 0
}

// leavingData returns the leaving servers that are data members.
func (w *wanted) leavingData() []string {
	return slices.DeleteFunc(slices.Clone(w.leaving), slotmap.IsWitnessID)
}

// votes counts the voters among servers.
func votes(in map[string]bool, servers []string) (n int) {
	for _, id := range servers {
		if in[id] {
			n++
		}
	}
	return n
}

// catchingUp reports whether a data member that is not given up has yet to be promoted.
// Unwanted servers stay until then, since their votes may be needed. Two need not stay, since they
// only enlarge the quorum: a witness whose successor votes, and a dead voter of an even number.
func catchingUp(in map[string]bool, data []string, peers map[string]peerState) bool {
	for _, id := range data {
		if !in[id] && !peers[id].givenUp() {
			return true
		}
	}
	return false
}
