package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/metaraft"
	"github.com/redoubtdb/redoubt/resp/server/cluster"
	"github.com/redoubtdb/redoubt/shardgroup"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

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

// errUnclaimedKeys refuses RESET and REPLICATE: see mayHaveUnclaimedKeys.
var errUnclaimedKeys = replyError("ERR the metadata group was rebuilt, and this node may have " +
	"the only copy of keys whose slots the map has missed: start the other nodes of its group, " +
	"or send it CLUSTER FAILOVER TAKEOVER, and try again when the group has a master")

// errForgetLast is errOthersFailed for FORGET, which is sent to another node.
var errForgetLast = replyError("ERR all other nodes with the data of the node to be forgotten " +
	"have failed: start one of them, or FORGET them, first")

// errForgetSuccessor refuses FORGET of the node that a leaving master waits for.
var errForgetSuccessor = replyError("ERR the master of the node to be forgotten is being " +
	"forgotten too, and has no other replica to hand its keys to: give it one first")

// errForgetOnlyStaying refuses FORGET of the only node that is not leaving.
var errForgetOnlyStaying = replyError("ERR all other nodes are leaving the cluster, so that node " +
	"has to stay: start it if it is down. " +
	"If it is gone for good, stop the remaining nodes and remove their files")

// Errors of FORGET for the last member of a group that has no slots according to a rebuilt map.
var (
	errForgetClaims = replyError("ERR the metadata group was rebuilt, and has missed that the node " +
		"to be forgotten has slots: the map will show them when all groups have a master")
	errForgetUnasked = replyError("ERR the metadata group was rebuilt, and the node to be " +
		"forgotten may have slots that the map has missed: try again when its group has a master " +
		"that answers, or when the node is stopped and marked as failed")
)

// errForgetWaits is errTimedOut for FORGET.
var errForgetWaits = replyError("ERR the node is not forgotten yet, and the work goes on: one of " +
	"its groups copies data or has no leader, which CLUSTER GROUPS on their other members shows, " +
	"or another member's disk is slow")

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
	g, self := ms.groups.ownMember(), ms.topology.Self()
	group := ms.topology.Map().GroupOf(self)
	mine := masterOf(group) == self || group != nil && len(group.Members) == 1
	if mine && g != nil && g.MayHaveKeys() {
		return errKeysInside
	}
	// This member may not have applied the release yet, and RESET cannot wait for a leader. If the
	// check misses it, the slots are seized, and the group that has them can still claim them
	// (slotmap/rebuild.go).
	if mine && g != nil && g.MayHaveLeft(ms.topology.Map().Ranges(group.ID)) {
		return errMayHaveLeft
	}
	if ms.mayHaveUnclaimedKeys() {
		return errUnclaimedKeys
	}
	if ms.groups.hasUnopened() {
		return errNotOpen
	}
	if err := ms.identity.checkWritable(); err != nil { // beginAnew would fail after leaving
		return fmt.Errorf("ERR %w", err)
	}
	if ms.hasFormerKeys(ctx) || ms.groups.hasOlderCopy() {
		return errFormerKeys
	}
	if err := ms.checkMovedAway(ctx, ms.groups.ownMember()); err != nil {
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
	if err := ms.leaveInOrder(ctx, m, g); err != nil {
		for _, member := range ms.groups.running(nil) { // g may have been opened anew
			member.CancelGiveUp()
		}
		if errors.Is(err, errKeysInside) && ms.mayBeLeaving == ms.identity.record().serverID() {
			return ErrOnlyCopy // it was elected, or got keys, meanwhile, and will still leave
		}
		return err
	}
	if err := ms.groups.beginAnew(hard); err != nil {
		return fmt.Errorf("ERR the reset has begun, and goes on when the disk can be written; "+
			"send it again if the node is restarted before: %w", err)
	}
	return nil
}

// mayHaveUnclaimedKeys reports whether this node may have the only copy of keys whose slots a
// rebuilt map has missed. Only a leader can claim those slots. Until then the map would let the
// group end, and its members delete their keys.
func (ms *membership) mayHaveUnclaimedKeys() bool {
	g := ms.groups.ownMember()
	m, self := ms.topology.Map(), ms.topology.Self()
	group := m.GroupOf(self)
	if m.MetaGroup() == 0 || g == nil || group == nil || m.Count(group.ID) > 0 {
		return false
	}
	return (m.Staying(group.ID, self) == 0 || m.OthersFailed(group, self)) && g.MayHaveKeys()
}

// hasFormerKeys reports whether this node has moved away from a group, and has the only copy of its
// keys: those who stayed there have failed, or lost their disks.
func (ms *membership) hasFormerKeys(ctx context.Context) bool {
	own := ms.groups.ownMember()
	return slices.ContainsFunc(ms.groups.running(nil), func(g *shardgroup.Group) bool {
		return g != own && ms.isOnlyCopy(ctx, g)
	})
}

// isOnlyCopy reports whether g, which may be nil, has keys that its group may have nowhere else. A
// closed member cannot tell whether it had keys, so it counts until its store has been deleted.
func (ms *membership) isOnlyCopy(ctx context.Context, g *shardgroup.Group) bool {
	return g != nil && !g.Witness() && !ms.groups.isRemoved(ctx, g) && g.OnlyCopy(ctx) &&
		ms.groups.mayStoreData(g.ID())
}

// mayStoreData reports whether this node may have a data member's store of a group, of any
// generation.
func (gs *groups) mayStoreData(id slotmap.GroupID) bool {
	gs.mu.lock()
	defer gs.mu.unlock()
	stored, err := gs.storedMembers()
	return err != nil || slices.ContainsFunc(stored, func(s memberKey) bool {
		return s.group == id && s.role == roleData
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

// leaveInOrder leaves the cluster gracefully; g is this node's data member, nil for none. An error
// means that other nodes may still need this node's data or vote.
func (ms *membership) leaveInOrder(
	ctx context.Context, m *slotmap.Map, g *shardgroup.Group,
) error {
	if len(m.Nodes()) > 1 {
		if g != nil {
			// a master that was just started may need this node's vote
			ms.groups.awaitLeader(ctx, g)
		}
		if err := ms.leave(ctx, m); err != nil {
			return err
		}
		if err := ms.abandonSlotsIfNoSuccessor(ctx); err != nil {
			return err
		}
	}
	now := ms.groups.ownMember() // it may have been opened anew meanwhile
	if ms.isOnlyCopy(ctx, now) || g != now && ms.isOnlyCopy(ctx, g) {
		return ErrOnlyCopy
	}
	wasMaster := now != nil && now.Leading()
	needed := ms.groupsNeedVote(ctx) || ms.metaNeedsVote(ctx)
	// While this node waited for silent nodes, it may have taken writes as the master. Or the member
	// that had its keys has fallen silent too, and so could not say that it needs the vote. That may
	// also be in a group from which this node has moved away.
	if (wasMaster || !needed) && ms.isOnlyCopy(ctx, now) || !needed && ms.hasFormerKeys(ctx) {
		return ErrOnlyCopy
	}
	// A member that has just confirmed the keys is alive, even if it was silent about the vote.
	needed = needed || ms.isMemberWithKeys(ctx)
	if !needed && now != nil && now.MayServe() { // after all waits: it may have been elected
		if err := ms.giveUpSlots(ctx); err != nil { // its replicas may have left meanwhile
			return err
		}
		needed = now.MayServe()
	}
	// A node that is out of the map by now begins anew in any case, so a refusal would be untrue.
	if me := ms.topology.Map().Node(ms.topology.Self()); needed && me != nil {
		if member := ms.topology.metaMember(); member != nil && !ms.mayBeMarkedLeaving(me, member) {
			return ErrNotLeaving
		}
		return ErrVoteNeeded
	}
	if ctx.Err() != nil { // no question was sent, so the others' silence proves nothing
		return errResetCancelled
	}
	return nil
}

// giveUpSlots ends the service of this node's group if the node is its only data member.
func (ms *membership) giveUpSlots(ctx context.Context) error {
	if g := ms.groups.ownMember(); g == nil || !g.OnlyDataVoter() {
		return nil
	}
	return ms.shutSlots(ctx)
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
func (ms *membership) abandonSlots(ctx context.Context, id slotmap.GroupID) error {
	for {
		m := ms.topology.Map() // read first, so that shutSlots covers all slots of m
		if err := ms.shutSlots(ctx); err != nil {
			return err
		}
		err := ms.changeBriefly(ctx, m.Abandon(id))
		if err != nil || ms.topology.Map().Count(id) == 0 {
			return nil
		}
	}
}

// shutSlots commits an entry that shuts the gates of all slots of this node's group, if they are
// empty. It does nothing if the group has no leader, since such a group acknowledges no writes.
func (ms *membership) shutSlots(ctx context.Context) error {
	g := ms.groups.ownMember()
	ctx, cancel := context.WithTimeout(ctx, leaveTimeout)
	defer cancel()
	if g == nil || !ms.until(ctx, g.Leading) && g.Leader() == "" {
		return nil
	}
	err := g.GiveUp(ctx)
	switch {
	case errors.Is(err, shardgroup.ErrSlotsNotEmpty):
		return errKeysInside
	case err != nil:
		return fmt.Errorf("ERR this node's slots were not given up, though it may still leave: %w", err)
	}
	return nil
}

// leave has the cluster forget this node, and waits until all Raft groups that it was in have
// removed it: a group of two whose member vanished before that could never commit anything again.
// The wait is bounded, and what fails is left undone. An error means that keys would be lost with
// this node.
func (ms *membership) leave(ctx context.Context, m *slotmap.Map) error {
	ctx, cancel := context.WithTimeout(ctx, leaveTimeout)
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

// groupsNeedVote reports whether a group that has not removed this node in time needs it. A member
// that is closed meanwhile cannot tell, so it asks again if members have been opened anew.
func (ms *membership) groupsNeedVote(ctx context.Context) bool {
	needs := func(g *shardgroup.Group) bool { return ms.groupNeedsVote(ctx, g) }
	for {
		asked := ms.groups.running(nil)
		if slices.ContainsFunc(asked, needs) {
			return true
		}
		isNew := func(g *shardgroup.Group) bool { return !slices.Contains(asked, g) }
		if len(ms.groups.running(isNew)) == 0 {
			return false
		}
	}
}

// groupNeedsVote is groupsNeedVote for one member.
func (ms *membership) groupNeedsVote(ctx context.Context, g *shardgroup.Group) bool {
	if ms.goesOn(g) && g.VoteNeeded(ctx) {
		return true
	}
	// A group that ends needs no writes, unless a rebuilt map has missed that it has slots.
	mayServe := ms.goesOn(g) || ms.topology.Map().MetaGroup() != 0
	needed := g.MayHaveWrites() || ms.majorityNeedsWitness(g)
	return mayServe && needed && ms.dataMemberRemains(ctx, g)
}

// isMemberWithKeys reports whether this node may have keys of a group that goes on, and that is not
// known to have removed it.
func (ms *membership) isMemberWithKeys(ctx context.Context) bool {
	return slices.ContainsFunc(ms.groups.running(nil), func(g *shardgroup.Group) bool {
		return !g.Witness() && ms.goesOn(g) && g.MayHaveKeys() && !ms.groups.isRemoved(ctx, g) &&
			ms.groups.mayStoreData(g.ID())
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
	return !ms.topology.hasEnded(g.ID())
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
	answers[ms.identity.record().serverID()] = new(metaState)
	return majorityAnswered(c.VoterIDs(), answers)
}

// mayHaveTwoVoters reports whether the metadata group has two voters, or may have by now: the
// leader takes the votes of nodes that leave or have lost their disks.
func mayHaveTwoVoters(m *slotmap.Map, member *metaraft.Member) bool {
	if latest, _ := member.Latest(); latest != nil && latest.Version > m.Version {
		m = latest
	}
	c, staying := member.Replica().Configuration(), 0
	for _, s := range c.Servers {
		if n := m.ByServerID(s.ID); s.Voter && n != nil && !n.Leaving {
			staying++
		}
	}
	return c.Voters() >= 2 && staying <= 2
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

// dataMemberRemains reports whether a group that has not removed this witness has a data member
// that is not known to have left the cluster. That member may need the witness's writes or vote.
func (ms *membership) dataMemberRemains(ctx context.Context, g *shardgroup.Group) bool {
	m := ms.topology.Map()
	if m.Group(g.ID()) == nil || ms.groups.isRemoved(ctx, g) {
		return false
	}
	return slices.ContainsFunc(g.Replica().Configuration().Servers, func(s replica.Server) bool {
		node := m.ByServerID(s.ID)
		return node != nil && !slotmap.IsWitnessID(s.ID) && !ms.hasLeft(ctx, node)
	})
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

// sendLeave commits the change that marks this node as leaving. As with FORGET the node stays in
// the map until its groups have removed it. The wait for the result is short: the metadata leader
// may remove this node before the node has applied the change.
func (ms *membership) sendLeave(ctx context.Context) error {
	me := ms.identity.record()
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
func (ms *membership) markLeaving(ctx context.Context, me *record) error {
	if ms.topology.MetaLeader() != me.Node {
		if _, answered := ms.askRemoved(ctx, ms.topology.Map()); !answered {
			return metaraft.ErrNoLeader
		}
	}
	err := ms.changeBriefly(ctx, slotmap.SetLeaving(me.Node))
	switch {
	case err == nil, errors.Is(err, metaraft.ErrUnknownOutcome),
		errors.Is(err, metaraft.ErrNotVisible):
		ms.mayBeLeaving = me.serverID()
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
func (ms *membership) leaveAsLastMember(ctx context.Context, me *record) error {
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
		if own != nil && own.Leading() || needsWitness(m, me.Node) {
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

// needsWitness reports whether a group with a failed member has, or had, its witness on a node.
func needsWitness(m *slotmap.Map, id slotmap.NodeID) bool {
	return slices.ContainsFunc(m.Groups(), func(g *slotmap.Group) bool {
		return (g.Witness == id || slices.Contains(g.Former, id)) &&
			slices.ContainsFunc(g.Members, func(member slotmap.NodeID) bool { return m.Node(member).Failed })
	})
}

func (ms *membership) changeBriefly(ctx context.Context, c slotmap.Change) error {
	ctx, cancel := context.WithTimeout(ctx, leaveAnswerTimeout)
	defer cancel()
	_, err := ms.topology.Change(ctx, c)
	return err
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

// serveRemoved answers as the metadata leader: "yes" if the caller is out of the
// configuration.
func (ms *membership) serveRemoved(
	_ context.Context, from bus.Identity, _ []byte,
) ([]byte, error) {
	member := ms.topology.metaMember()
	if member == nil || !member.IsLeader() {
		return nil, errors.New("this node does not lead the metadata group")
	}
	id := slotmap.ServerID(slotmap.NodeID(from.Node), from.Incarnation)
	if !member.Replica().HasLeft(id) {
		return []byte("no"), nil
	}
	return []byte("yes"), nil
}

// handOver transfers leadership before a stop, so that no group has to wait for an election
// time-out. It returns when the successors lead: they may need this node's votes, if another member
// has just been started or is down.
func (gs *groups) handOver(ctx context.Context) {
	leading := func(g *shardgroup.Group) bool {
		return g.Replica().IsLeader() && len(g.Replica().Configuration().Servers) > 1
	}
	for _, g := range gs.running(leading) {
		if err := g.Transfer(ctx); err != nil {
			gs.log.Info("no leadership was handed over: the other members elect a leader",
				"group", g.ID(), "error", err)
			continue
		}
		gs.awaitSuccessor(ctx, g.Replica())
	}
	gs.handOverMeta(ctx, gs.topology.metaMember())
}

func (gs *groups) handOverMeta(ctx context.Context, member *metaraft.Member) {
	if member == nil || !member.IsLeader() || len(gs.topology.Map().Nodes()) < 2 {
		return
	}
	if err := member.StepDown(ctx); err != nil {
		gs.log.Info("no leadership was handed over: the other members elect a leader",
			"group", "meta", "error", err)
		return
	}
	gs.awaitSuccessor(ctx, member.Replica())
}

// awaitSuccessor waits, for a node time-out at most, until a member that has handed over knows the
// new leader.
func (gs *groups) awaitSuccessor(ctx context.Context, r *replica.Replica) {
	gs.untilTimeout(ctx, func() bool {
		leader, _ := r.Leader()
		return leader != ""
	})
}

// Forget implements CLUSTER FORGET: the node is removed from its group, then from the map, for the
// whole cluster at once.
func (ms *membership) Forget(ctx context.Context, id slotmap.NodeID) error {
	if id != "" && id == ms.identity.record().openJoin.JoinNode {
		// If the map has the node afterwards, the join has succeeded after all.
		if err := ms.giveUpJoin(ctx); err != nil || ms.topology.Map().Node(id) == nil {
			return err
		}
	}
	ms.awaitMasterInMap(ctx)
	m := ms.topology.Map()
	switch {
	case id == ms.topology.Self():
		return replyError(cluster.ErrForgetSelf)
	case m.Node(id) == nil && ms.forgotten.node(id) != nil:
		return nil
	case m.Node(id) == nil:
		return fmt.Errorf("ERR Unknown node %s", id)
	case masterOf(m.GroupOf(ms.topology.Self())) == id:
		return replyError(cluster.ErrForgetMaster)
	case isLastLiveMember(m, m.Node(id)), isLastFormerMember(m, m.Node(id)):
		return errForgetLast
	}
	ctx, cancel := context.WithTimeout(ctx, adminTimeout)
	defer cancel()
	if err := ms.awaitNoMissedSlots(ctx, id); err != nil {
		return err
	}
	err := ms.setLeaving(ctx, m, id)
	if node := m.Node(id); errors.Is(err, slotmap.ErrLastHolder) && ms.hasLeft(ctx, node) {
		if err := ms.removeDirectly(ctx, node); err != nil {
			return err
		}
	} else if errors.Is(err, slotmap.ErrLastHolder) && waitsToHandOver(m, node) {
		return errForgetSuccessor
	} else if errors.Is(err, slotmap.ErrBadChange) { // SetLeaving has no other reason for it
		return errForgetOnlyStaying
	} else if err != nil && !errors.Is(err, slotmap.ErrNoNode) {
		return clientError(err)
	}
	gone := func() bool { return ms.topology.Map().Node(id) == nil }
	removing, stop := context.WithTimeout(ctx, ms.contactTimeout()) // a node time-out may outlast ctx
	defer stop()
	if !ms.until(removing, gone) && ms.hasLeft(ctx, m.Node(id)) {
		// The node has left already, but a group without a leader cannot remove it. It will never
		// vote again, so take it out of the map directly.
		_ = ms.removeDirectly(ctx, m.Node(id))
	}
	if !ms.until(ctx, gone) {
		return errForgetWaits
	}
	ms.awaitAlone(ctx, m.Node(id))
	return nil
}

// awaitAlone waits a moment until a forgotten node that answers has begun anew. Before that a MEET
// would take it for a member, and do nothing.
func (ms *membership) awaitAlone(ctx context.Context, node *slotmap.Node) {
	if node.Failed {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, ms.nodeTimeout())
	defer cancel()
	ms.until(ctx, func() bool {
		them, err := ms.askWho(ctx, node.BusAddr())
		return err != nil || them.Node != node.ID || them.Cluster != ms.topology.Map().ClusterID
	})
}

// awaitNoMissedSlots repeats checkMissedSlots while the group does not answer: it may be electing a
// leader, or the node may have just died.
func (ms *membership) awaitNoMissedSlots(ctx context.Context, id slotmap.NodeID) error {
	for {
		err := ms.checkMissedSlots(ctx, ms.topology.Map(), id)
		if !errors.Is(err, errForgetUnasked) || !sleep(ctx, leavePollInterval) {
			return err
		}
	}
}

// checkMissedSlots refuses a FORGET that would end a group whose slots a rebuilt map has missed
// (shardgroup/claims.go). It goes without the group's answer only if the node is dead or has left.
func (ms *membership) checkMissedSlots(
	ctx context.Context, m *slotmap.Map, id slotmap.NodeID,
) error {
	n, g := m.Node(id), m.GroupOf(id)
	if m.MetaGroup() == 0 || g == nil || n.Leaving || m.Count(g.ID) > 0 || m.Staying(g.ID, n.ID) > 0 {
		return nil
	}
	if own := ms.shard.group.Load(); own != nil {
		switch has, err := own.HasSlots(ctx, m, g); {
		case has:
			return errForgetClaims
		case err == nil:
			return nil
		}
	}
	// A node that was just started is still marked as failed.
	them, err := ms.askWho(ctx, ms.addresses.busAddr(n))
	runs := err == nil && them.Node == n.ID && them.Cluster == m.ClusterID
	dead := n.Failed && !runs && ctx.Err() == nil // a call that was cut short proves nothing
	left := err == nil && them.hasLeft(n, m.ClusterID)
	if dead || left {
		return nil
	}
	return errForgetUnasked
}

// removeDirectly takes a node that has left out of the map, without waiting for its groups. Its
// errors are for the client.
func (ms *membership) removeDirectly(ctx context.Context, n *slotmap.Node) error {
	for {
		m := ms.topology.Map()
		if err := ms.checkFormerCopies(ctx, m, n.ID); err != nil {
			return err
		}
		_, err := ms.topology.Change(ctx, m.Leave(n.ID, n.Incarnation))
		newer := func() bool { return ms.topology.Map() != m }
		if !errors.Is(err, slotmap.ErrVersion) {
			return clientError(err)
		}
		if !ms.until(ctx, newer) {
			return errTimedOut
		}
	}
}

// checkFormerCopies refuses FORGET of the last member of a group with slots while a former member
// may have the keys, which it would delete when the group ends.
func (ms *membership) checkFormerCopies(
	ctx context.Context, m *slotmap.Map, id slotmap.NodeID,
) error {
	g := m.GroupOf(id)
	if g == nil || len(g.Members) > 1 || m.Count(g.ID) == 0 {
		return nil
	}
	for _, former := range g.Former {
		if former != id && ms.mayHaveCopy(ctx, m.Node(former), g) {
			return fmt.Errorf("ERR node %s has left the group of the node to be forgotten, and may "+
				"have the only copy of its keys: send it CLUSTER REPLICATE %s, and then "+
				"CLUSTER FAILOVER TAKEOVER, or, if it is gone for good, FORGET it first", former, id)
		}
	}
	return nil
}

// mayHaveCopy reports whether a node may have a data member's store of a group. One that does not
// answer may, unless it has left the cluster, or has failed and is being forgotten.
func (ms *membership) mayHaveCopy(ctx context.Context, n *slotmap.Node, g *slotmap.Group) bool {
	key := memberKey{g.ID, roleData, g.Generation}
	if n.ID == ms.topology.Self() {
		members, err := ms.groups.storedMembers()
		return err != nil || slices.Contains(members, key)
	}
	asking, cancel := context.WithTimeout(ctx, lostNodeTimeout)
	defer cancel()
	if stored, err := ms.groups.askStored(asking, n, key); err == nil {
		return stored
	}
	return !(n.Failed && n.Leaving) && !ms.hasLeft(ctx, n)
}

// setLeaving marks a node of the map m as leaving. If m is stale and the node has a new
// incarnation, it retries with a newer map.
func (ms *membership) setLeaving(ctx context.Context, m *slotmap.Map, id slotmap.NodeID) error {
	for {
		_, err := ms.changeForClient(ctx, m.SetLeaving(id))
		newer := func() bool { return ms.topology.Map() != m }
		if !errors.Is(err, slotmap.ErrIncarnation) || !ms.until(ctx, newer) {
			return err
		}
		m = ms.topology.Map()
	}
}

// isLastLiveMember reports whether a node is up and has or gets slots, while all other members of
// its group that stay have failed. It could not leave until one of them is back.
func isLastLiveMember(m *slotmap.Map, n *slotmap.Node) bool {
	g := m.Group(n.Group)
	return g != nil && !n.Failed && !n.Leaving && hasOrGetsSlots(m, g.ID) && m.OthersFailed(g, n.ID)
}

// waitsToHandOver reports whether the master of a node's group is up, and is being forgotten.
func waitsToHandOver(m *slotmap.Map, n *slotmap.Node) bool {
	master := m.Node(masterOf(m.Group(n.Group)))
	return master != nil && master.Leaving && !master.Failed
}

// isLastFormerMember is isLastLiveMember for the groups that list the node in Group.Former.
func isLastFormerMember(m *slotmap.Map, n *slotmap.Node) bool {
	return !n.Failed && !n.Leaving && slices.ContainsFunc(m.Groups(), func(g *slotmap.Group) bool {
		return slices.Contains(g.Former, n.ID) && m.Count(g.ID) > 0 && m.OthersFailed(g, n.ID)
	})
}

// hasOrGetsSlots reports whether a group has slots, or is the target of a migration under way.
func hasOrGetsSlots(m *slotmap.Map, id slotmap.GroupID) bool {
	return m.Count(id) > 0 || slices.ContainsFunc(m.Migrations(), func(mig *slotmap.Migration) bool {
		return mig.To == id && mig.Phase.Active()
	})
}

// hasLeft asks a node of the map whether it still belongs to this cluster.
func (ms *membership) hasLeft(ctx context.Context, node *slotmap.Node) bool {
	them, err := ms.askWho(ctx, node.BusAddr())
	return err == nil && them.hasLeft(node, ms.topology.Map().ClusterID)
}

// hasLeft reports whether the process that answers at a node's address does not belong to the
// cluster any more: it was reset while it could not reach the others, and has lost its data; or it
// never got the answer to its request to join, and an operator has ended the join: then it keeps
// its data for itself.
func (h *nodeInfo) hasLeft(node *slotmap.Node, cluster string) bool {
	stayedAlone := h.Node == node.ID && h.Cluster != cluster &&
		slices.Contains(h.AbandonedJoins, cluster)
	return stayedAlone || slices.Contains(h.FormerIDs, node.ServerID())
}

// forgetRepeatLimit is how long a repeated CLUSTER FORGET of the same node is answered OK:
// redis-cli sends it to every node of the cluster.
const forgetRepeatLimit = 60 * time.Second

// forgotten are the nodes that left the map a short while ago. Groups may still need their votes
// for the change of configuration that removes them.
type forgotten struct {
	log   *slog.Logger
	mu    sync.Mutex // guards nodes
	nodes map[slotmap.NodeID]formerNode
}

// formerNode is a node as the map had it last.
type formerNode struct {
	*slotmap.Node
	at time.Time
}

// watch records the nodes that leave the map, so that FORGET can be repeated on any node. It also
// warns when the cluster becomes a single group of two.
func (f *forgotten) watch(before, now *slotmap.Map) {
	if twoNodesOneGroup(now) && !twoNodesOneGroup(before) {
		f.log.Warn("a group of two has no third node for a witness: its writes wait for both members, " +
			"and the loss of either stops it")
	}
	for _, node := range before.Nodes() {
		if now.Node(node.ID) == nil {
			f.add(node)
		}
	}
}

func (f *forgotten) add(n *slotmap.Node) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.nodes == nil {
		f.nodes = make(map[slotmap.NodeID]formerNode)
	}
	f.nodes[n.ID] = formerNode{n, time.Now()}
}

// node is a node that has left, nil if none has that id.
func (f *forgotten) node(id slotmap.NodeID) *slotmap.Node {
	f.mu.Lock()
	defer f.mu.Unlock()
	for id, d := range f.nodes {
		if time.Since(d.at) > forgetRepeatLimit {
			delete(f.nodes, id)
		}
	}
	return f.nodes[id].Node
}

// twoNodesOneGroup reports whether a cluster of two nodes has them in one group.
func twoNodesOneGroup(m *slotmap.Map) bool {
	return len(m.Nodes()) == 2 && len(m.Groups()) == 1
}
