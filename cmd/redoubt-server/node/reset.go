package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/metaraft"
	"github.com/redoubtdb/redoubt/metaraft/identity"
	"github.com/redoubtdb/redoubt/resp/server/cluster"
	"github.com/redoubtdb/redoubt/shardgroup"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

// CLUSTER RESET deletes all that a node has. It has three steps.
//
//  1. checkReset and othersNeedVote refuse it, without any effect, if the node has to stay.
//  2. giveUpSlots ends the service of a group that has no other data member. leave has the cluster
//     forget the node, and waits a few seconds for that.
//  3. resetUnlessNeeded asks each of the node's groups once more, and deletes or refuses. After a
//     refusal the node may still leave by itself, as a forgotten one does.
//
// The third step has one rule: a member goes only if its group says that it has removed it
// (verdictOn). These are the exceptions, by which the rest of a dead cluster can be reset:
//
//   - The member has nothing to keep, and no other member that answers needs its vote.
//   - It is a witness, and all data members have left the cluster.
//   - Its group has ended; or it is about to, and another member has its keys too.
//   - The map no longer has this node, which then begins anew in any case.
//
// The metadata group has a rule of its own (metaNeedsVote), since it can be rebuilt.
//
// Members keep running while the node waits for answers: they get writes, are elected, or are
// opened anew. So the node asks first, and looks at its members last, under the lock under which it
// also closes them. An answer counts only for the member and the log that it was asked with.
// Checking one condition after another does not work: while the node waits for one answer, the
// earlier results become stale.

// errKeysInside refuses RESET of a master with keys.
var errKeysInside = replyError(cluster.ErrResetKeys)

// errOthersNeedVote refuses RESET where the others could never change the map again, nor elect a
// master.
var errOthersNeedVote = replyError("ERR the other nodes cannot go on without this one's vote, " +
	"and none of them answers: start one, or FORGET them, first. " +
	"To end the whole cluster, stop this node and remove its files")

// ErrOnlyCopy refuses to remove keys that no other node is known to have: the others have lost
// their data and are still being sent them, or do not answer.
var ErrOnlyCopy = replyError("ERR no other node is known to have all of this one's keys: " +
	"it leaves the cluster as soon as one has, if the metadata leader has heard of this RESET; " +
	"otherwise send it again. To discard them, stop this node and remove its files")

// ErrVoteNeeded refuses RESET while a group needs this node's vote for its majority, since other
// members are down, or a witness in its place has yet to copy the data.
var ErrVoteNeeded = replyError("ERR a group cannot go on without this node's vote " +
	"as long as another member is down or copies the data: it leaves the cluster as soon as it can, " +
	"or when RESET is sent again. " +
	"If the others are gone for good, stop this node and remove its files")

// ErrNotLeaving is ErrVoteNeeded for a node that could not be marked as leaving.
var ErrNotLeaving = replyError("ERR a group needs this node's vote, and the metadata leader was " +
	"not reached or has not let it go, so it stays: send RESET again later, " +
	"or FORGET to another node. " +
	"If the others are gone for good, stop this node and remove its files")

// errFormerKeys refuses RESET, and REPLICATE, where a group may still need what this node had as
// its member.
var errFormerKeys = replyError("ERR this node may have the only copy of keys, of a master that " +
	"it replicated before, or from before a TAKEOVER: start another node that has them, " +
	"or REPLICATE that master again if need be, and take the group over")

// errNotOpen refuses RESET while a store cannot be opened: it may have the only copy of keys.
var errNotOpen = replyError("ERR the disk is full, and what this node has on it cannot be " +
	"opened: make room first. To discard everything, stop this node and remove its files")

// errResetCancelled ends a RESET whose client was killed, or whose node stops.
var errResetCancelled = replyError("ERR the reset was cancelled; the node may still leave")

// methodRemoved asks the metadata leader whether a server is out of its configuration.
const methodRemoved = "node.released"

// leaveAnswerTimeout bounds the wait for one answer while a node leaves.
const leaveAnswerTimeout = time.Second

// leavePollInterval is how often a leaving node asks whether its groups have removed it.
const leavePollInterval = 50 * time.Millisecond

// resetRounds is how often RESET asks its groups, if its members change while it waits.
const resetRounds = 3

// Reset implements CLUSTER RESET: the node leaves its cluster, which may take a few node time-outs
// if others are silent, and then removes all it has. If it is its group's only data member, or the
// last one that is up, an entry of the group's log ends the service of the slots, provided that
// they are empty: clients may be writing all the time.
func (ms *membership) Reset(ctx context.Context, hard bool) error {
	ms.awaitMasterInMap(ctx)
	if !ms.untilJoined(ctx, ms.groups.changing.start) {
		return errBusy
	}
	defer ms.groups.changing.finish()
	if err := ms.checkReset(ctx); err != nil {
		return err
	}
	ms.topology.refuseJoins(true)
	defer ms.topology.refuseJoins(false)
	ms.untilTimeout(ctx, ms.topology.noJoins)
	m := ms.topology.Map()
	if ms.othersNeedVote(ctx, m) {
		return errOthersNeedVote
	}
	if err := ms.giveUpSlots(ctx); err != nil {
		return err
	}
	err := ms.leave(ctx, m)
	if err == nil {
		err = ms.resetUnlessNeeded(ctx, hard)
	}
	if err == nil {
		return nil
	}
	for _, g := range ms.groups.running(nil) {
		g.CancelGiveUp()
	}
	if errors.Is(err, errKeysInside) && ms.mayBeLeaving == ms.identity.Record().ServerID() {
		return ErrOnlyCopy // it was elected, or got keys, meanwhile, and will still leave
	}
	return err
}

// checkReset returns the refusals of RESET that come before the node has begun to leave.
func (ms *membership) checkReset(ctx context.Context) error {
	g, self := ms.groups.ownMember(), ms.topology.Self()
	group := ms.topology.Map().GroupOf(self)
	mine := masterOf(group) == self || group != nil && len(group.Members) == 1
	if mine && g != nil && g.MayHaveKeys() {
		if me := ms.topology.Map().Node(self); me != nil && me.Leaving {
			return ErrOnlyCopy // errKeysInside would hide that it is going to leave
		}
		return errKeysInside
	}
	if mine && g != nil && shardgroup.HasMissedSteps(ms.topology.Map(), g.ID(), g.Machine()) {
		return errMissedSteps
	}
	if ms.groups.hasUnopened() {
		return errNotOpen
	}
	if err := ms.identity.CheckWritable(); err != nil { // the wipe would fail after leaving
		return fmt.Errorf("ERR %w", err)
	}
	if ms.hasFormerKeys(ctx) || ms.groups.hasOlderCopy("") {
		return errFormerKeys
	}
	return ms.checkMovedAway(ctx, ms.groups.ownMember())
}

// hasFormerKeys reports whether this node has moved away from a group, and has the only copy of its
// keys: those who stayed there have failed, or lost their disks.
func (ms *membership) hasFormerKeys(ctx context.Context) bool {
	own := ms.groups.ownMember()
	return slices.ContainsFunc(ms.groups.running(nil), func(g *shardgroup.Group) bool {
		return g != own && !g.Witness() && !ms.groups.isRemoved(ctx, g) && g.OnlyCopy(ctx) &&
			slices.Contains(ms.groups.running(nil), g) // a closed member cannot tell if it had keys
	})
}

// checkMovedAway refuses RESET if g is the last member of a group with slots and has lost its data,
// while a former member still has the data or does not answer. RESET would end the group, and the
// former member would then delete the only copy.
func (ms *membership) checkMovedAway(ctx context.Context, g *shardgroup.Group) error {
	m, self := ms.topology.Map(), ms.topology.Self()
	group := m.GroupOf(self)
	if g == nil || group == nil || group.ID != g.ID() || g.Replica().LastIndex() > 0 ||
		m.Count(group.ID) == 0 || m.Staying(group.ID, self) > 0 {
		return nil
	}
	for _, h := range ms.groups.askLogPeers(ctx, m, group, g) {
		if h.answers && h.more && h.role == roleData && h.Group != group.ID {
			return hasMoreError(group, h, true)
		}
		if !h.answers && slices.Contains(group.Former, h.ID) && !ms.hasLeft(ctx, h.Node) {
			return fmt.Errorf("ERR node %s has left this one's group, may have the only copy of its "+
				"keys, and does not answer: start it, or, if it is gone for good, "+
				"send CLUSTER FAILOVER TAKEOVER first", h.ID)
		}
	}
	return nil
}

// othersNeedVote reports whether this node has the only vote in the metadata group, and none of the
// other nodes answers, to which it could be given.
func (ms *membership) othersNeedVote(ctx context.Context, m *slotmap.Map) (need bool) {
	ms.groups.mu.lock()
	member, last := ms.topology.metaMember(), ms.groups.lastVoter()
	ms.groups.mu.unlock()
	for _, peer := range m.Nodes() {
		if !last || peer.ID == ms.topology.Self() || ms.hasNoEntry(member, peer) {
			continue
		}
		them, err := ms.askWho(ctx, ms.addresses.busAddr(peer))
		if err == nil && them.Node == peer.ID && them.Cluster == m.ClusterID {
			return false
		}
		need = need || err != nil || !them.hasLeft(peer, m.ClusterID)
	}
	return need
}

// hasNoEntry reports whether a peer has got nothing of the metadata log, and so can be left behind:
// it does not know that it was added, or can be reset. One with slots may know, and have keys. Only
// the group's sole voter can tell.
func (ms *membership) hasNoEntry(member *metaraft.Member, peer *slotmap.Node) bool {
	added := ms.topology.first.Load().ByServerID(peer.ServerID()) == nil
	return added && ms.topology.Map().Count(peer.Group) == 0 && member.HasNoEntry(peer.ServerID())
}

// giveUpSlots ends the service of this node's group if the node is its only data member.
func (ms *membership) giveUpSlots(ctx context.Context) error {
	g := ms.groups.ownMember()
	if g == nil || !g.OnlyDataVoter() {
		return nil
	}
	_, err := ms.shutSlots(ctx, g)
	return err
}

// abandonSlotsIfNoSuccessor calls abandonSlots if this node leads a group whose other staying
// members have all failed, or have no vote yet. Otherwise the slots would remain with those
// members, and could not be reassigned if they never come back, or can never be elected.
func (ms *membership) abandonSlotsIfNoSuccessor(ctx context.Context) error {
	self := ms.topology.Self()
	m, own := ms.topology.Map(), ms.groups.ownMember()
	g := m.GroupOf(self)
	if own == nil || !own.Leading() || g == nil {
		return nil
	}
	// With keys RESET is refused by the caller, whose error says that the node may still leave.
	onlyLearners := m.Staying(g.ID, self) > 0 && own.OnlyDataVoter() && !own.MayHaveKeys()
	if !m.OthersFailed(g, self) && !(onlyLearners && m.Count(g.ID) > 0) {
		return nil
	}
	return ms.abandonSlots(ctx, g.ID)
}

// abandonSlots shuts the slots of this node's group in its log, if they are empty, and then
// unassigns them in the map. It repeats this if the group was given more slots in the meantime.
// It ends if the running member is of another group or generation, as just after REPLICATE or a
// TAKEOVER: the gates that it would shut are not those of the map's group.
func (ms *membership) abandonSlots(ctx context.Context, id slotmap.GroupID) error {
	for {
		g := ms.groups.ownMember()
		m := ms.topology.Map() // read first, so that shutSlots covers all slots of m
		if g == nil || g.ID() != id || g.Generation() != generationOf(m, id) {
			return nil
		}
		if shut, err := ms.shutSlots(ctx, g); !shut {
			return err // a leader that this node does not hear may serve the slots
		}
		if m.Count(id) > 0 {
			ms.log.Warn("RESET gives up this group's slots, since no other member can take them over: "+
				"assign them with ADDSLOTS", "slots", m.Count(id))
		}
		err := ms.changeBriefly(ctx, m.Abandon(id))
		if err != nil || ms.topology.Map().Count(id) == 0 {
			return nil
		}
	}
}

// shutSlots commits an entry that shuts the gates of all slots of g's group, if they are empty. It
// does nothing if g knows no leader.
func (ms *membership) shutSlots(ctx context.Context, g *shardgroup.Group) (shut bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, leaveTimeout)
	defer cancel()
	if !ms.until(ctx, g.Leading) && g.Leader() == "" {
		return false, nil
	}
	err = g.GiveUp(ctx)
	switch {
	case errors.Is(err, shardgroup.ErrSlotsNotEmpty):
		return false, errKeysInside
	case err != nil:
		return false,
			fmt.Errorf("ERR this node's slots were not given up, though it may still leave: %w", err)
	}
	return true, nil
}

// leave has the cluster of the map m forget this node, as far as it can in a few seconds. An error
// means that keys would be lost with this node.
func (ms *membership) leave(ctx context.Context, m *slotmap.Map) error {
	if len(m.Nodes()) <= 1 {
		return nil
	}
	if g := ms.groups.ownMember(); g != nil {
		ms.groups.awaitLeader(ctx, g) // a master that was just started may need this node's vote
	}
	if err := ms.awaitRemoval(ctx, m); err != nil {
		return err
	}
	return ms.abandonSlotsIfNoSuccessor(ctx)
}

// awaitRemoval has this node marked as leaving, and waits until all Raft groups that it was in have
// removed it: a group of two whose member vanished before that could never commit anything again.
// The wait is bounded, and what fails is left undone.
func (ms *membership) awaitRemoval(ctx context.Context, m *slotmap.Map) error {
	ctx, cancel := context.WithTimeout(ctx, ms.removalTimeout(ctx, m))
	defer cancel()
	ms.groups.handOver(ctx)
	for removed := false; !removed && ctx.Err() == nil; {
		now := ms.topology.Map()
		me := now.Node(ms.topology.Self())
		if me != nil && len(now.Nodes()) == 1 {
			return nil // all others have gone
		}
		if me != nil && !me.Leaving { // Leaving is cleared if the last staying member goes first
			if err := ms.sendLeave(ctx); err != nil {
				return err
			}
		}
		if removed, _ = ms.askRemoved(ctx, m); !removed {
			sleep(ctx, leavePollInterval)
		}
	}
	if ctx.Err() != nil {
		ms.log.Warn("the metadata group has not removed this node in time")
	}
	shared := func(g *shardgroup.Group) bool { return len(g.Replica().Configuration().Servers) > 1 }
	for _, g := range ms.groups.running(shared) {
		for ms.goesOn(g) && !ms.groups.isRemoved(ctx, g) && sleep(ctx, leavePollInterval) {
			continue
		}
	}
	return nil
}

// removalTimeout returns how long awaitRemoval waits. Handing over and leaving take about fifty
// round trips, so it grows with the time that it takes to connect to most of the nodes.
func (ms *membership) removalTimeout(ctx context.Context, m *slotmap.Map) time.Duration {
	const (
		factor  = 25 // a new connection takes two round trips at least
		longest = 20 * time.Second
	)
	var nodes []string
	for _, n := range m.Nodes() {
		nodes = append(nodes, n.ServerID())
	}
	ctx, cancel := context.WithTimeout(ctx, leaveAnswerTimeout)
	defer cancel()
	began := time.Now()
	if !ms.bus.ConnectsToMajority(ctx, nodes) {
		return leaveTimeout
	}
	return min(leaveTimeout+factor*time.Since(began), longest)
}

// sendLeave commits the change that marks this node as leaving. As with FORGET the node stays in
// the map until its groups have removed it. The wait for the result is short: the metadata leader
// may remove this node before the node has applied the change.
func (ms *membership) sendLeave(ctx context.Context) error {
	me := ms.identity.Record()
	err := ms.markLeaving(ctx, me)
	if errors.Is(err, slotmap.ErrLastHolder) {
		return ms.leaveAsLastMember(ctx, me)
	}
	if err != nil && ctx.Err() == nil && !errors.Is(err, metaraft.ErrNoLeader) {
		ms.log.Warn("leaving without the cluster's consent", "error", err)
	}
	return nil
}

// markLeaving sends the change, and notes for metaNeedsVote whether it may take effect. A node that
// is cut off does not send it, and so remains free to go.
func (ms *membership) markLeaving(ctx context.Context, me *identity.Record) error {
	if ms.topology.MetaLeader() != me.Node {
		if _, answered := ms.askRemoved(ctx, ms.topology.Map()); !answered {
			return metaraft.ErrNoLeader
		}
	}
	err := ms.changeBriefly(ctx, slotmap.SetLeaving(me.Node))
	switch {
	case err == nil, errors.Is(err, metaraft.ErrUnknownOutcome),
		errors.Is(err, metaraft.ErrNotVisible):
		ms.mayBeLeaving = me.ServerID()
	case errors.Is(err, slotmap.ErrLastHolder):
		ms.mayBeLeaving = ""
	}
	return err
}

// leaveAsLastMember is sendLeave for a node whose group has no other staying member to serve its
// slots. The group's replica may just have moved to another master, so that Raft still counts two
// members and the slots are still served: they are shut first, and then unassigned. Live members
// that are leaving too must go before this node; otherwise the map would have to keep them, in a
// group that still counts this node's vote. If they are all dead, the slots stay assigned.
//
// A node that is out of the map deletes all its data, whatever RESET answers. So the node stays in
// the map if it has the only copy of keys, or if another group may still need its vote.
func (ms *membership) leaveAsLastMember(ctx context.Context, me *identity.Record) error {
	m := ms.topology.Map()
	g := m.GroupOf(me.Node)
	switch {
	case g == nil:
	case len(g.Members) == 1:
		if ms.hasLostGroup(g) { // there is no leader to wait for
			_ = ms.changeBriefly(ctx, m.Abandon(g.ID))
		} else if err := ms.abandonSlots(ctx, g.ID); err != nil {
			return err
		}
		_ = ms.markLeaving(ctx, me)
	case !slices.ContainsFunc(g.Members, func(id slotmap.NodeID) bool {
		return id != me.Node && !(m.Node(id).Leaving && m.Node(id).Failed)
	}):
		own := ms.groups.ownMember()
		if own != nil && own.OnlyCopy(ctx) {
			return ErrOnlyCopy
		}
		if own != nil && own.Leading() || failedGroupMayNeed(m, me.Node) {
			return nil // a leader removes the other members first
		}
		_ = ms.changeBriefly(ctx, m.Leave(me.Node, me.Incarnation))
	} // otherwise the caller tries again: this map is old, or the others have not left yet
	return nil
}

// hasLostGroup reports whether this node is all that is left of its group and has lost its data.
// The group has no voter then, and can never serve its slots again.
func (ms *membership) hasLostGroup(g *slotmap.Group) bool {
	own := ms.groups.ownMember()
	return own != nil && own.ID() == g.ID && len(g.Members) == 1 && g.Witness == "" &&
		len(g.Former) == 0 && len(own.Replica().Configuration().Servers) == 0
}

// failedGroupMayNeed reports whether a group with a failed member may need a node's vote or log.
func failedGroupMayNeed(m *slotmap.Map, id slotmap.NodeID) bool {
	return slices.ContainsFunc(m.Groups(), func(g *slotmap.Group) bool {
		return g.MayNeed(id) &&
			slices.ContainsFunc(g.Members, func(member slotmap.NodeID) bool { return m.Node(member).Failed })
	})
}

func (ms *membership) changeBriefly(ctx context.Context, c slotmap.Change) error {
	ctx, cancel := context.WithTimeout(ctx, leaveAnswerTimeout)
	defer cancel()
	_, err := ms.topology.Change(ctx, c)
	return err
}

// resetUnlessNeeded deletes all that this node has, unless a group still needs it.
func (ms *membership) resetUnlessNeeded(ctx context.Context, hard bool) (err error) {
	v := askAgain
	for round := 0; v == askAgain && round < resetRounds; round++ {
		if g := ms.groups.ownMember(); g != nil && g.MayServe() {
			if err := ms.giveUpSlots(ctx); err != nil { // its replicas may have left meanwhile
				return err
			}
		}
		if v, err = ms.wipeUnlessNeeded(ctx, ms.askGroups(ctx), hard); v == mayGo || err != nil {
			return err
		}
	}
	if v == onlyCopy {
		return ErrOnlyCopy
	}
	me, member := ms.topology.Map().Node(ms.topology.Self()), ms.topology.metaMember()
	if me != nil && member != nil && !ms.mayBeMarkedLeaving(me, member) {
		return ErrNotLeaving
	}
	return ErrVoteNeeded
}

// verdict says whether RESET may delete a member. Of several verdicts the greatest counts.
type verdict int

const (
	mayGo      verdict = iota
	askAgain           // the member, or its log, is newer than the answer
	voteNeeded         // its group may need it
	onlyCopy           // nobody else is known to have its keys
)

// leaveAnswers are what this node's groups have said about its leaving.
type leaveAnswers struct {
	groups        map[*shardgroup.Group]groupAnswer
	membersLeft   []slotmap.GroupID // see takeoversWithoutMembers
	metaNeedsVote bool
}

// groupAnswer is what one data group has said. If it was silent, only lastIndex is set.
type groupAnswer struct {
	lastIndex   uint64 // of the member's log before the group was asked
	removed     bool   // the leader has removed the member
	needsVote   bool   // a member that answers needs its vote
	copied      bool   // another data member has its keys too, or the map lacks the group
	membersLeft bool   // it is a witness, and all data members have left the cluster
}

// askGroups asks all data groups at once. It asks the metadata group last, which removes a node
// only after them.
func (ms *membership) askGroups(ctx context.Context) leaveAnswers {
	members := ms.groups.running(nil)
	got := make([]groupAnswer, len(members))
	var asking sync.WaitGroup
	for i, g := range members {
		asking.Go(func() { got[i] = ms.askGroup(ctx, g) })
	}
	asking.Wait()
	all := leaveAnswers{groups: make(map[*shardgroup.Group]groupAnswer)}
	for i, g := range members {
		all.groups[g] = got[i]
	}
	all.membersLeft = ms.takeoversWithoutMembers(ctx)
	all.metaNeedsVote = ms.metaNeedsVote(ctx)
	return all
}

// takeoversWithoutMembers returns those of groupsAwaitingWitness whose other members have all left
// the cluster, so that nobody will copy.
func (ms *membership) takeoversWithoutMembers(ctx context.Context) []slotmap.GroupID {
	ms.groups.mu.lock()
	m := ms.topology.Map()
	awaited := ms.groups.groupsAwaitingWitness(m)
	ms.groups.mu.unlock()
	remains := func(id slotmap.NodeID) bool {
		return id != ms.topology.Self() && !ms.hasLeft(ctx, m.Node(id))
	}
	return slices.DeleteFunc(awaited, func(id slotmap.GroupID) bool {
		return slices.ContainsFunc(m.Group(id).Members, remains)
	})
}

func (ms *membership) askGroup(ctx context.Context, g *shardgroup.Group) groupAnswer {
	a := groupAnswer{lastIndex: g.Replica().LastIndex()}
	if ms.goesOn(g) {
		a.removed, a.needsVote = g.AskToLeave(ctx)
	} else {
		a.removed = ms.groups.isRemoved(ctx, g)
	}
	switch {
	case a.removed:
	case g.Witness():
		a.membersLeft = !a.needsVote && ms.mayNeedWitness(g) && !ms.dataMemberRemains(ctx, g)
	default:
		a.copied = g.MayHaveKeys() && !g.OnlyCopy(ctx)
	}
	return a
}

// wipeUnlessNeeded judges all members by the answers, and deletes them if all may go.
func (ms *membership) wipeUnlessNeeded(
	ctx context.Context, all leaveAnswers, hard bool,
) (verdict, error) {
	gs := ms.groups
	gs.mu.lock()
	defer gs.mu.unlock()
	v := mayGo
	if all.metaNeedsVote {
		v = voteNeeded
	}
	for _, id := range gs.groupsAwaitingWitness(ms.topology.Map()) {
		if !slices.Contains(all.membersLeft, id) {
			v = voteNeeded
		}
	}
	if gs.hasUnopenedLocked() || gs.hasOlderCopyLocked("") {
		v = onlyCopy
	}
	for _, g := range gs.open {
		a, asked := all.groups[g]
		if !asked {
			v = max(v, askAgain)
			continue
		}
		v = max(v, ms.verdictOn(g, a))
	}
	// A node that is out of the map by now begins anew in any case, so a refusal would be untrue.
	if v != mayGo && ms.topology.Map().Node(ms.topology.Self()) != nil {
		return v, nil
	}
	if ctx.Err() != nil { // no question was sent, so the others' silence proves nothing
		return v, errResetCancelled
	}
	if err := gs.beginAnewLocked(hard); err != nil {
		return mayGo, fmt.Errorf("ERR the reset has begun, and goes on when the disk can be "+
			"written; send it again if the node is restarted before: %w", err)
	}
	return mayGo, nil
}

// verdictOn judges a member, as it is now, by its group's answer. It does not wait.
func (ms *membership) verdictOn(g *shardgroup.Group, a groupAnswer) verdict {
	if !a.removed {
		hasKeys := !g.Witness() && g.MayHaveKeys()
		switch {
		case hasKeys && !a.copied:
			return onlyCopy
		case a.needsVote, hasKeys && ms.goesOn(g), ms.mayNeedWitness(g) && !a.membersLeft:
			return voteNeeded
		}
	}
	switch {
	case a.lastIndex != g.Replica().LastIndex(): // somebody leads, and may count on this member
		return askAgain
	case !g.Witness() && g.MayServe():
		return voteNeeded
	}
	return mayGo
}

// mayNeedWitness reports whether g is a witness whose writes or vote a silent data member may need.
// A group that ends needs neither, unless a rebuilt map has missed that it has slots.
func (ms *membership) mayNeedWitness(g *shardgroup.Group) bool {
	m := ms.topology.Map()
	mayHaveSlots := m.Group(g.ID()) != nil && (ms.goesOn(g) || m.MetaGroup() != 0)
	return mayHaveSlots && (g.MayHaveWrites() || ms.majorityNeedsWitness(g))
}

// dataMemberRemains reports whether a witness's group has a data member that is not known to have
// left the cluster. One that Raft's configuration lacks counts too: a node without data can take
// the group over, and copy from the witness.
func (ms *membership) dataMemberRemains(ctx context.Context, g *shardgroup.Group) bool {
	m := ms.topology.Map()
	c := g.Replica().Configuration()
	return slices.ContainsFunc(m.Nodes(), func(n *slotmap.Node) bool {
		_, configured := c.Find(n.ServerID())
		listed := n.Group == g.ID() && n.ID != ms.topology.Self()
		return (configured || listed) && !ms.hasLeft(ctx, n)
	})
}

// majorityNeedsWitness reports whether g is a witness in a group with slots, whose other voters may
// never form a majority: too many of them have failed, are leaving, or are gone.
func (ms *membership) majorityNeedsWitness(g *shardgroup.Group) bool {
	m, voters := ms.topology.Map(), g.Replica().Configuration().VoterIDs()
	if !g.Witness() || !hasOrGetsSlots(m, g.ID()) ||
		!slices.Contains(voters, ms.groups.serverID(memberKeyOf(g))) {
		return false
	}
	others := 0
	for _, id := range voters {
		if n := m.ByServerID(id); n != nil && n.ID != ms.topology.Self() && !n.Failed && !n.Leaving {
			others++
		}
	}
	return 2*others <= len(voters)
}

// goesOn reports whether a group has neither ended nor is about to: only then it removes members.
func (ms *membership) goesOn(g *shardgroup.Group) bool {
	if m := ms.topology.Map(); m.Group(g.ID()) != nil {
		return !m.IsEnding(m.Group(g.ID()))
	}
	return ms.topology.Map().Group(g.ID()) != nil
}

// metaNeedsVote reports whether the metadata group may need this voter, while some node stays. That
// is so if it has one of the last two votes, or if the group may have begun to remove it, and has
// not finished. How many votes it can spare then cannot be told here: others may be leaving too,
// and the leader may have taken the vote of a failed node first, by an entry that this node need
// not have.
//
// A voter also stays while a majority answers. The group can remove it then, but its election may
// take longer than RESET waits, and the other voters may be reset meanwhile.
func (ms *membership) metaNeedsVote(ctx context.Context) bool {
	ms.groups.mu.lock() // there is no member while it is being restarted
	m, member := ms.topology.Map(), ms.topology.metaMember()
	ms.groups.mu.unlock()
	me := m.Node(ms.topology.Self())
	if member == nil || me == nil {
		return false
	}
	c := member.Replica().Configuration()
	if own, _ := c.Find(me.ServerID()); !own.Voter {
		return false
	}
	if !ms.mayBeMarkedLeaving(me, member) && !mayHaveTwoVoters(m, member) &&
		!ms.metaMajorityAnswers(ctx, m, c) {
		return false
	}
	if removed, _ := ms.askRemoved(ctx, m); removed {
		return false
	}
	return slices.ContainsFunc(m.Nodes(), func(other *slotmap.Node) bool {
		unaware := c.Voters() == 1 && ms.hasNoEntry(member, other)
		return other != me && !other.Leaving && !unaware && !ms.hasLeft(ctx, other)
	})
}

// metaMajorityAnswers reports whether this voter and those that answer are a majority of c.
func (ms *membership) metaMajorityAnswers(
	ctx context.Context, m *slotmap.Map, c replica.Configuration,
) bool {
	answers, _ := ms.askMetaStates(ctx, m, lostNodeTimeout)
	answers[ms.identity.Record().ServerID()] = new(metaState)
	return majorityAnswered(c.VoterIDs(), answers)
}

// mayHaveTwoVoters reports whether the metadata group has two voters, or may have by now: the
// leader takes the votes of nodes that leave or have lost their disks. The others also count
// two for as long as they lack the entry that gives the third vote.
func mayHaveTwoVoters(m *slotmap.Map, member *metaraft.Member) bool {
	m = latestMap(member, m)
	c, staying := member.Replica().Configuration(), 0
	for _, s := range c.Servers {
		if n := m.ByServerID(s.ID); s.Voter && n != nil && !n.Leaving {
			staying++
		}
	}
	return c.Voters() >= 2 && staying <= 2 || member.AwaitsThirdVoter()
}

// mayBeMarkedLeaving reports whether the metadata leader may have this node as leaving. The node's
// map need not show it: the news of the commit may be missing, or lost by a restart.
func (ms *membership) mayBeMarkedLeaving(me *slotmap.Node, member *metaraft.Member) bool {
	if me.Leaving || ms.mayBeLeaving == me.ServerID() {
		return true
	}
	latest, _ := member.Latest()
	if latest == nil {
		return false
	}
	logged := latest.ByServerID(me.ServerID())
	return logged != nil && logged.Leaving
}

// askRemoved asks whether the metadata group has removed this node (serveRemoved). It asks all
// other nodes, of which only the leader answers, so there is no answer while this node leads.
func (ms *membership) askRemoved(ctx context.Context, m *slotmap.Map) (removed, answered bool) {
	ctx, cancel := context.WithTimeout(ctx, leaveAnswerTimeout)
	defer cancel()
	answers := make(chan string, len(m.Nodes()))
	for _, peer := range m.Nodes() {
		if peer.ID == ms.topology.Self() {
			answers <- ""
			continue
		}
		ms.background(func() {
			// A peer that does not lead returns an error, and so an empty answer.
			answer, _ := ms.bus.Call(ctx, peer.ServerID(), methodRemoved, nil)
			answers <- string(answer)
		})
	}
	for range m.Nodes() {
		select {
		case answer := <-answers:
			if answer != "" {
				return answer == "yes", true
			}
		case <-ctx.Done():
			return false, false
		}
	}
	return false, false
}

// serveRemoved answers as the metadata leader: "yes" if the caller is out of the configuration. It
// hears a majority first: a leader that was paused may not know that it is deposed, nor of the
// nodes that have joined since.
func (ms *membership) serveRemoved(
	ctx context.Context, from bus.Identity, _ []byte,
) ([]byte, error) {
	member := ms.topology.metaMember()
	if member == nil || !member.IsLeader() {
		return nil, errors.New("this node does not lead the metadata group")
	}
	id := slotmap.ServerID(slotmap.NodeID(from.Node), from.Incarnation)
	term := member.Replica().Term()
	if !member.Replica().HasLeft(id) {
		return []byte("no"), nil
	}
	if !member.Replica().StillLeads(ctx, term) {
		return nil, metaraft.ErrNoLeader
	}
	return []byte("yes"), nil
}
