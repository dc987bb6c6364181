package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/metaraft"
	"github.com/redoubtdb/redoubt/metaraft/identity"
	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/shardgroup"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

// CLUSTER FAILOVER TAKEOVER is the operator's last resort when the majority of a group is gone for
// good: the group is rebuilt from what one member has. Acknowledged writes that only the lost ones
// had are lost.
//
// The command records the witness to copy from, if any, and commits one change of the map, with
// which the group begins a new generation that originates from this member. What follows is the
// work of each node's reconcile, so that it goes on after a crash:
//
//   - The origin closes its member, makes the first snapshot of the new generation from all that
//     the old store has, and leads alone. The old store is removed after that.
//   - Every other member, and witness, of the older generation stops serving as soon as its node
//     sees the map (Group.NoteGeneration), and is closed. The nodes stay in the group; in the new
//     generation they begin without data, as learners. They keep their old stores until they have
//     copied the new one's data (dropOlder): should the origin be lost before that, TAKEOVER can
//     begin one more generation with such a store.
//
// The change may be committed late, when the group has regained its majority and has a master. Then
// the origin does not begin the generation, and leaves the group to the member with the longest log
// (keepsOlder). A member that is silent and marked as failed counts as lost, as the operator has
// declared, unless the witness has entries that the command did not know of. Other silent members
// are waited for. So is a node that is still loading its keys, or has not seen the change yet and
// could still be elected. If the member with the longest log is lost after all, only the closed
// witness may have its last writes, and the next origin copies them from there
// (takeover_witness.go). An origin that has nothing of its own takes more care
// (takeover_empty.go).
//
// A rebuilt metadata group may have missed the change. A node that runs no member of the new
// generation yet then goes back to the one that it has closed (resumeOlder). One that does waits,
// even if that member is empty: the origin may be serving, out of reach.
//
// Each generation has its own stores and bus channels, so old members have no vote in the new
// generation. If a majority of the old members comes back and does not hear of the new map, it may
// go on acknowledging writes, which are lost. That is why the command is refused while another
// member leads, or any live node may have more of the log than this member. The exception is a
// witness from which the origin can copy the rest.

// Refusals of TAKEOVER.
var (
	errHasLeader = replyError("ERR the group has a leader: use CLUSTER FAILOVER; " +
		"TAKEOVER is for a group whose majority is gone for good")
	errUnheardLeader = replyError("ERR the group has a leader, which this node does not hear: " +
		"mend the link from the master to this node")
	errNoData   = replyError("ERR this node holds no data of a group")
	errRebuilds = replyError("ERR the group is being rebuilt from this node, and has no master yet: " +
		"that goes on by itself; if it waits for another node, the log names that one")
	errOtherOrigin = replyError("ERR the group is being rebuilt from another of its nodes: " +
		"repeat this only if that one is lost, and CLUSTER NODES shows no master")

	// ErrMovedAway is followed by the id of a node.
	ErrMovedAway = replyError("ERR the group that this node was in before has no leader. " +
		"To take that one over, go back to it first: CLUSTER REPLICATE ")
)

// takeover implements CLUSTER FAILOVER TAKEOVER. It answers when this node leads. A group whose
// members are held before an entry at which processes die may have a leader, which serves nothing.
func (ad *admin) takeover(ctx context.Context, g *shardgroup.Group) error {
	ctx, cancel := context.WithTimeout(ctx, adminTimeout)
	defer cancel()
	m := ad.topology.Map()
	if g.Leader() != "" && g.Held() == 0 {
		return ad.refuseTakeover(errHasLeader)
	}
	group := m.GroupOf(ad.topology.Self())
	if group == nil || group.ID != g.ID() || g.Witness() {
		return errNoData
	}
	if group.Generation <= g.Generation() { // otherwise a TAKEOVER is under way
		if err := ad.rebuild(ctx, m, group, g); err != nil && !ad.hasOtherOrigin(g) {
			return err
		}
	}
	leads := func() bool {
		now := ad.shard.group.Load()
		return now != nil && now.Generation() > g.Generation() && now.Leading()
	}
	ad.until(ctx, func() bool { return leads() || ad.hasOtherOrigin(g) })
	switch {
	case leads():
		return nil
	case ad.hasOtherOrigin(g):
		return errOtherOrigin
	}
	return errRebuilds
}

// hasOtherOrigin reports whether the generation after g's is made from another node: its TAKEOVER
// came first, or it has turned out to have more of the log.
func (ad *admin) hasOtherOrigin(g *shardgroup.Group) bool {
	group := ad.topology.Map().Group(g.ID())
	return group != nil && group.Generation > g.Generation() && group.Origin != ad.topology.Self()
}

// refuseTakeover returns ErrMovedAway, with the node to REPLICATE, if a former group of this node
// may need a TAKEOVER. If not, it returns otherwise.
func (ad *admin) refuseTakeover(otherwise error) error {
	if former := ad.leaderlessFormer(ad.topology.Map()); former != nil {
		return replyError(ErrMovedAway.Error() + string(replicateTarget(former)))
	}
	return otherwise
}

// leaderlessFormer looks for a group without a leader that this node has moved away from, and whose
// data it still has; nil if there is none. REPLICATE cannot prevent that case: the others may die
// while it is carried out.
func (ad *admin) leaderlessFormer(m *slotmap.Map) *slotmap.Group {
	for _, g := range ad.groups.running(nil) {
		group := m.Group(g.ID())
		if group != nil && group.ID != ad.topology.myGroup(m) && !g.Witness() && g.Leader() == "" {
			return group
		}
	}
	return nil
}

// replicateTarget returns the node to name in CLUSTER REPLICATE in order to join a group.
func replicateTarget(g *slotmap.Group) slotmap.NodeID { return cmp.Or(masterOf(g), g.Members[0]) }

// hasMoreError refuses a TAKEOVER because another node may have more of the log, and says what to
// do. hasMetaLeader says whether there is a metadata leader, which can mark nodes as failed.
func hasMoreError(group *slotmap.Group, h *logPeer, hasMetaLeader bool) error {
	const giveUp = "To give its writes up, stop the witness, and repeat this when it is marked as " +
		"failed. Before you stop it, wait until raft_pending is empty on the other masters, which " +
		"may need its vote"
	advice := "send it CLUSTER FAILOVER TAKEOVER instead, or, if it is dead, " +
		"wait until it is marked as failed"
	switch {
	case h.unopened:
		advice = "it has not opened them yet: wait until it has loaded them, " +
			"or make room on its disk if that is full"
	case h.passed && slices.Contains(group.Members, h.ID):
		advice = "it has applied the entry before which this node is held: wait until its state is " +
			"copied, or, if it is held too, send it CLUSTER FAILOVER TAKEOVER instead"
	case h.runs && !h.answers:
		advice = "it is marked as failed, but runs: repeat this in a few seconds. " +
			"To give its writes up, stop it first"
	case slices.Contains(group.Members, h.ID):
	case h.answers && h.role == roleData:
		advice = "it has left the group, and still has the keys: send it CLUSTER REPLICATE " +
			string(replicateTarget(group)) + ", and then CLUSTER FAILOVER TAKEOVER"
	case !h.answers:
		advice = "it does not answer: start it or mend the link. If it is gone for good, " +
			"repeat this when it is marked as failed"
	case errors.Is(h.refusal, replica.ErrCompacted):
		advice = "it is or was the group's witness, and has deleted the log that this node lacks: " +
			"start a node that has the keys. " + giveUp
	case errors.Is(h.refusal, shardgroup.ErrBeganEmpty):
		advice = "it is or was the witness since the group began anew, without this node's keys: " +
			"see The last resorts in docs/runbook.md. " + giveUp
	default:
		advice = "it is or was the group's witness, and has just heard a master, is marked as " +
			"failed, or has a full disk: leave it running, and repeat this when that has passed"
	}
	if !hasMetaLeader {
		advice = "first the metadata group needs a leader. If it has none in a few seconds, " +
			"start its nodes, or, if half or more are gone for good or have lost their data, " +
			"send CLUSTER REBUILD-METADATA here and try again. If that node is still named then: " + advice
	}
	return replyError(fmt.Sprintf("ERR node %s (%s) may hold acknowledged writes that this node "+
		"lacks: %s", h.ID, h.ClientAddr(), advice))
}

// rebuild begins a new generation of a group, provided that no live node may have more of the log
// than this member has or can copy, and that the metadata group has a leader.
func (ad *admin) rebuild(
	ctx context.Context, m *slotmap.Map, group *slotmap.Group, g *shardgroup.Group,
) error {
	peers, err := ad.checkLogPeers(ctx, m, group, g)
	if err != nil {
		return err
	}
	if !ad.untilTimeout(ctx, func() bool { return ad.topology.MetaLeader() != "" }) {
		return clientError(metaraft.ErrNoLeader)
	}
	// A node that has just started may have a stale map, which lacks the group's newer members.
	now, err := ad.topology.currentMap(ctx)
	if err != nil {
		return clientError(err)
	}
	if group = now.Group(group.ID); group == nil {
		return errNoData
	}
	if now.Version != m.Version {
		if peers, err = ad.checkLogPeers(ctx, now, group, g); err != nil {
			return err
		}
	}
	if peers.witness.ID != "" {
		if err := g.RecordWitness(peers.witness); err != nil {
			return fmt.Errorf("ERR this node cannot copy from the witness: %w", err)
		}
	}
	return ad.beginGeneration(ctx, group, g, peers.lost)
}

// lostNodeTimeout bounds the wait for the answer of a node that may be lost. It is independent of
// cluster-node-timeout, which may be longer than the command may take.
const lostNodeTimeout = time.Second

// proofTimeout is how long a node that answers may take to prove that it leads. It has to ask its
// group first.
const proofTimeout = 3 * lostNodeTimeout

// logPeer is another node that may have part of a group's log, with what askLogPeer found out.
type logPeer struct {
	*slotmap.Node
	more     bool // it may have what this member lacks and cannot copy; also if it is silent
	answers  bool
	leads    bool // it is the master, whether or not this member hears it
	runs     bool // it is marked as failed, but a new connection finds it
	role     role // in which it has more
	unopened bool // its store is not open yet, so the length of its log is unknown
	passed   bool // it has applied the entry before which this member is held

	// If its witness has more: what this member can copy from it, or else why it cannot.
	witness replica.WitnessLog
	refusal error
}

// methodStored asks whether a node has the store of this name; the answer is "yes" or "no".
const methodStored = "node.stored"

// askStored asks a node whether it has the store of a member.
func (gs *groups) askStored(ctx context.Context, n *slotmap.Node, key memberKey) (bool, error) {
	answer, err := gs.bus.Call(ctx, n.ServerID(), methodStored, []byte(key.store()))
	return string(answer) == "yes", err
}

// serveStored answers methodStored. It does not take mu, which is held for as long as a member
// loads its keys. For a data member the store of an older generation counts too: the node may be
// loading it. Older is meant by the question or by the map, since the asker may have missed a
// generation. A store that is being deleted does not count: nobody can get its entries.
func (gs *groups) serveStored(_ context.Context, _ bus.Identity, name []byte) ([]byte, error) {
	asked, _ := memberOfStore(string(name))
	m := gs.topology.Map()
	member := asked.role == roleData && gs.topology.myGroup(m) == asked.group
	present := max(asked.generation, generationOf(m, asked.group))
	deleting := gs.deleting.Load() // first, or a deletion could end between the two
	stored, err := gs.storedMembers()
	if slices.ContainsFunc(stored, func(s memberKey) bool {
		older := s.group == asked.group && s.role == roleData && s.generation < present
		return (s == asked || member && older) && (deleting == nil || s != *deleting)
	}) {
		return []byte("yes"), nil
	}
	return []byte("no"), err
}

// timeEachCall makes the contexts for a series of calls to one node. Each has its own time-out, or
// a distant node would never get through all of them. Once one has timed out, the rest fail too.
func timeEachCall(
	ctx context.Context, limit time.Duration,
) (next func() context.Context, done func()) {
	call, cancel := context.WithTimeout(ctx, limit)
	return func() context.Context {
		if call.Err() == nil {
			cancel()
			call, cancel = context.WithTimeout(ctx, limit)
		}
		return call
	}, func() { cancel() }
}

// askLogPeer asks a node whether it has more of the log than g, as a data member or as a witness,
// and fills in h. A member that does not run there may still have a store: the node may be loading
// its keys, which can take minutes, or waiting for disk space.
func (gs *groups) askLogPeer(ctx context.Context, g *shardgroup.Group, h *logPeer) {
	nextCall, done := timeEachCall(ctx, lostNodeTimeout)
	defer done()
	servers := [...]string{roleData: h.ServerID(), roleWitness: h.WitnessID()}
	for _, h.role = range []role{roleData, roleWitness} {
		more, err := g.PeerHasMore(nextCall(), servers[h.role])
		h.passed = err == nil && !more && g.HasPassedHold(nextCall(), servers[h.role])
		if more && h.role == roleWitness && !h.Failed { // if failed, it may never see the new map
			h.witness, h.refusal = g.AskCanCopy(nextCall(), servers[h.role])
			more = h.refusal != nil
		}
		if errors.Is(err, bus.ErrNoMethod) {
			h.unopened, err = gs.askStored(nextCall(), h.Node, memberKey{g.ID(), h.role, g.Generation()})
		}
		h.answers = err == nil
		if h.more = more || h.passed || h.unopened || !h.answers; h.more {
			return
		}
	}
}

// askLogPeers calls askLogPeer concurrently for all other nodes that may have part of the group's
// log. That includes nodes marked as failed, which may be back.
func (gs *groups) askLogPeers(
	ctx context.Context, m *slotmap.Map, group *slotmap.Group, g *shardgroup.Group,
) (others []*logPeer) {
	var wg sync.WaitGroup
	for _, node := range nodesWithLog(m, group, g) {
		if node.ID == gs.topology.Self() {
			continue
		}
		h := &logPeer{Node: node}
		others = append(others, h)
		proving, stop := context.WithTimeout(ctx, proofTimeout)
		defer stop()
		wg.Go(func() {
			if gs.askLogPeer(ctx, g, h); !h.answers {
				stop()
			}
		})
		wg.Go(func() { h.leads = g.PeerLeads(proving, node.ServerID()) })
		if node.Failed {
			wg.Go(func() { h.runs = gs.addresses.isRunning(node) })
		}
	}
	wg.Wait()
	return others
}

// isRunning reports whether a node answers over a new connection. For some seconds after it is
// back, other calls may wait behind a half-open connection, or a dial to its former machine.
func (v *addresses) isRunning(n *slotmap.Node) bool {
	them := v.inquire(v.busAddr(n), v.bus.CallMember)
	return them.Node == n.ID && them.Incarnation == n.Incarnation
}

// checkedPeers is what a TAKEOVER that may go on has learned of the log peers.
type checkedPeers struct {
	lost    []slotmap.NodeID   // marked as failed, and silent
	witness replica.WitnessLog // the longest one, if that has more than this member
}

// checkLogPeers returns an error if a log peer leads, or if one that is not lost may have more of
// the log than this member has, or can copy. A member that is held may take over from a leader:
// that is how an operator gives its entry up.
func (ad *admin) checkLogPeers(
	ctx context.Context, m *slotmap.Map, group *slotmap.Group, g *shardgroup.Group,
) (peers checkedPeers, err error) {
	for _, h := range ad.groups.askLogPeers(ctx, m, group, g) {
		switch {
		case h.leads && g.Held() == 0: // it may have no more now, but goes on acknowledging writes
			return checkedPeers{}, errUnheardLeader
		case h.Failed && !h.answers && !h.runs:
			peers.lost = append(peers.lost, h.ID)
		case h.more:
			return checkedPeers{}, hasMoreError(group, h, ad.topology.MetaLeader() != "")
		case peers.witness.Last.Before(h.witness.Last):
			peers.witness = h.witness
		}
	}
	return peers, nil
}

// beginGeneration commits the change of the map. All of the lost nodes must be marked as failed.
func (ad *admin) beginGeneration(
	ctx context.Context, group *slotmap.Group, g *shardgroup.Group, lost []slotmap.NodeID,
) error {
	_, err := ad.topology.Change(ctx,
		slotmap.Takeover(group.ID, ad.topology.Self(), g.Generation()+1, lost...))
	if errors.Is(err, slotmap.ErrNotFailed) {
		return fmt.Errorf("ERR %w: it may still hold acknowledged writes", err)
	}
	if err != nil {
		return clientError(err)
	}
	if ad.hasOtherOrigin(g) {
		return errOtherOrigin // the change has had no effect
	}
	ad.log.Error("TAKEOVER: the group is rebuilt from this member; "+
		"ACKNOWLEDGED WRITES MAY BE LOST", "group", g.ID(), "lost", lost)
	return nil
}

// nodesWithLog lists the nodes that may have part of a group's log: its present and former members
// and witnesses, by the map or by Raft's configuration.
func nodesWithLog(
	m *slotmap.Map, group *slotmap.Group, g *shardgroup.Group,
) (nodes []*slotmap.Node) {
	ids := slices.Concat(group.Members, group.Former, []slotmap.NodeID{group.Witness})
	for _, s := range g.Replica().Configuration().Servers {
		id, _, _ := slotmap.SplitServerID(s.ID)
		ids = append(ids, id)
	}
	slices.Sort(ids)
	for _, id := range slices.Compact(ids) {
		if node := m.Node(id); node != nil {
			nodes = append(nodes, node)
		}
	}
	return nodes
}

// originatesFrom reports whether the present generation of a group was rebuilt from this older
// member.
func (gs *groups) originatesFrom(m *slotmap.Map, s memberKey) bool {
	g := m.Group(s.group)
	return g != nil && g.Origin == gs.identity.Record().Node && s.role == roleData &&
		s.generation < g.Generation
}

// keepsOlder reports whether the older member s, from which a group is to be rebuilt, must keep
// running. The TAKEOVER may have been committed late: meanwhile the data group has regained its
// majority and elected a master, whose writes this member may lack. That master may even have seen
// the change first and closed its member. So this node asks the other members once more. If one has
// a longer log, the group begins yet another generation, with that member as the origin. The caller
// holds mu.
func (gs *groups) keepsOlder(m *slotmap.Map, s memberKey, g *shardgroup.Group) bool {
	if !gs.originatesFrom(m, s) || g.Held() != 0 {
		return false
	}
	group := m.Group(s.group)
	if begins := (memberKey{s.group, roleData, group.Generation}); gs.mayBegin == begins {
		return false
	}
	if !gs.asking.start() {
		return true
	}
	gs.background(func() {
		defer gs.asking.finish()
		gs.askBeforeBeginning(group, g)
	})
	return true
}

// takeoverPending reports whether a group is to be rebuilt from the stored member s, and the
// process ended before the rebuild began. Then s is started once more, for keepsOlder. The caller
// holds mu.
func (gs *groups) takeoverPending(m *slotmap.Map, s memberKey, stored []memberKey) bool {
	later := func(o memberKey) bool {
		return o.group == s.group && o.role == roleData && o.generation > s.generation
	}
	return gs.originatesFrom(m, s) && !gs.older[s] && !slices.ContainsFunc(stored, later)
}

// askBeforeBeginning lets a group's new generation begin on this node, unless another member of the
// older generation leads it or has a longer log. In that case it commits a further generation, with
// that member as the origin.
func (gs *groups) askBeforeBeginning(group *slotmap.Group, older *shardgroup.Group) {
	from, err := gs.whoHasMore(group, older)
	if gs.ctx.Err() != nil {
		return // this node is stopping, so the lack of answers proves nothing
	}
	if err != nil {
		gs.mu.lock()
		defer gs.mu.unlock()
		gs.warnOfWait(group.ID, err)
		return // the next reconcile asks again
	}
	if from == "" {
		gs.mu.lock()
		gs.mayBegin = memberKey{group.ID, roleData, group.Generation}
		gs.mu.unlock()
		gs.reconcile()
		return
	}
	gs.passOrigin(group, from)
}

// passOrigin commits the generation after group's, with another member as the origin.
func (gs *groups) passOrigin(group *slotmap.Group, from slotmap.NodeID) {
	ctx, cancel := context.WithTimeout(gs.ctx, adminTimeout)
	defer cancel()
	_, err := gs.topology.Change(ctx,
		slotmap.Takeover(group.ID, from, group.Generation+1).MadeBy(group.ID, group.Generation))
	if err != nil { // the next reconcile asks again
		gs.log.Warn("TAKEOVER comes late, and cannot be taken back yet", "group", group.ID,
			"node", from, "error", err)
		return
	}
	gs.log.Warn("TAKEOVER comes late, as another node has more of the group's log: it is taken back",
		"group", group.ID, "node", from)
}

// whoHasMore returns the other member of the older generation that leads it or has the longest log;
// nobody if this node has the most. It fails if the origin has to wait for a member.
func (gs *groups) whoHasMore(
	group *slotmap.Group, older *shardgroup.Group,
) (slotmap.NodeID, error) {
	switch leader := older.Leader(); {
	case leader == gs.identity.Record().Node: // nobody has more, but a member could succeed it
		if n := older.NotSuperseded(gs.ctx, group); n != nil {
			return "", fmt.Errorf("node %s lacks the new map", n.ID)
		}
		return "", nil
	case slices.Contains(group.Members, leader):
		return leader, nil
	}
	ctx, cancel := context.WithTimeout(gs.ctx, gs.contactTimeout()) // for three calls in a row
	longest, notRunning, silent := older.LongestLog(ctx, group)
	cancel()
	if longest != "" {
		return longest, nil
	}
	unopened, fellSilent := gs.askWhoStores(notRunning, memberKeyOf(older))
	if len(unopened) > 0 {
		return "", fmt.Errorf("node %s has not opened its keys, or lacks the new map", unopened[0].ID)
	}
	return "", gs.checkMarked(append(silent, fellSilent...))
}

// checkMarked returns an error unless the current map has all silent nodes marked as failed. This
// node's map is no proof: the one with the TAKEOVER always has the lost nodes marked, and they may
// be back since.
func (gs *groups) checkMarked(silent []*slotmap.Node) error {
	if len(silent) > 0 && !slices.ContainsFunc(silent, gs.isAwaited) {
		err := metaraft.ErrNoLeader // not waited for: the silent nodes may be back by then
		if gs.topology.MetaLeader() != "" {
			_, err = gs.topology.currentMap(gs.ctx)
		}
		if err != nil {
			return fmt.Errorf("the metadata group does not confirm that node %s has failed: %w",
				silent[0].ID, err)
		}
	}
	if i := slices.IndexFunc(silent, gs.isAwaited); i >= 0 {
		return fmt.Errorf("%w: %s", errWaitsForNode, silent[i].ID)
	}
	return nil
}

// saveNewGeneration writes the map to the config file before a later generation of a group gets
// its first store: with a map from before the TAKEOVER this node would start again with what is
// left of the older one. The caller holds mu.
func (gs *groups) saveNewGeneration(s memberKey) error {
	if s.generation == 0 {
		return nil
	}
	return gs.saveMapLocked()
}

// errTakeoverMissed is returned when a rebuilt map arrives that lacks the generation which this
// node was about to begin. An empty member of it would keep the older one closed for good.
var errTakeoverMissed = errors.New("a rebuilt map has missed the TAKEOVER")

// checkTakeoverMissed returns errTakeoverMissed if this node is the origin of s by the map decided,
// has not filled its store yet, and the map now is back at an older generation.
func (gs *groups) checkTakeoverMissed(
	decided, now *slotmap.Map, s memberKey, fresh *persistence.GroupStore,
) error {
	g := now.Group(s.group)
	if g == nil || g.Generation >= s.generation ||
		!gs.originatesFrom(decided, memberKey{s.group, s.role, g.Generation}) {
		return nil
	}
	if blank, err := replica.IsBlank(fresh); err != nil || !blank {
		return err
	}
	return errTakeoverMissed
}

// fillNewGeneration copies the state of the older generation into the store of one that is rebuilt
// from this node, and removes the older stores. decided is the map by which s is being started. It
// fails while the origin has to wait, and leaves the store blank if a later generation has begun.
// The caller holds mu.
func (gs *groups) fillNewGeneration(
	decided *slotmap.Map, s memberKey, fresh *persistence.GroupStore,
) error {
	m := gs.topology.Map()
	if err := gs.checkTakeoverMissed(decided, m, s, fresh); err != nil {
		return err
	}
	if generationOf(m, s.group) != s.generation {
		return nil // a later one has begun meanwhile, which may originate from this very member
	}
	members, err := gs.storedMembers()
	if err != nil {
		return err
	}
	older := slices.DeleteFunc(members, func(o memberKey) bool {
		return o.group != s.group || !gs.originatesFrom(m, o)
	})
	if len(older) == 0 {
		return nil
	}
	unfinished, err := replica.IsBlank(fresh)
	if err != nil {
		return err
	}
	attempt := &copyAttempt{gs: gs, m: m}
	if unfinished {
		older, err = attempt.addWitnessedStore(older)
		if attempt.empty {
			gs.wasEmpty = s
		}
		if err != nil {
			return err
		}
	}
	extend := func(o memberKey, store *persistence.GroupStore) error {
		if !unfinished {
			return nil
		}
		const replacesKeys = false // the command has checked that (Group.AskCanCopy)
		return attempt.copyFromWitness(o, store, older, replacesKeys)
	}
	old, generation, err := gs.latestStore(older, extend)
	if err != nil {
		return err
	}
	if unfinished {
		if superseded, err := gs.isSuperseded(m.Group(s.group)); superseded || err != nil {
			return errors.Join(err, old.Close())
		}
		if gs.wasEmpty == s {
			if err := attempt.checkEmptyOrigin(m.Group(s.group), old, generation); err != nil {
				return errors.Join(err, old.Close())
			}
		}
		attempt.logGivenUp(s.group)
	}
	err = shardgroup.Recover(old, fresh, gs.serverID(s), s.group, m, gs.table, gs.log)
	if err := errors.Join(err, old.Close()); err != nil {
		return err
	}
	for _, o := range older {
		if err := gs.removeStore(o, identity.Proof{}); err != nil {
			return err
		}
	}
	return nil
}

// latestStore opens the store of the newest of these generations that is not blank, or of the
// oldest if all are, and returns its generation too. It sorts older, the newest first. extend,
// unless it is nil, may add to each store before that is looked at. The caller holds mu.
func (gs *groups) latestStore(
	older []memberKey, extend func(memberKey, *persistence.GroupStore) error,
) (*persistence.GroupStore, uint64, error) {
	sortNewestFirst(older)
	for i, s := range older {
		store, err := gs.openStore(s)
		if err != nil {
			return nil, 0, err
		}
		if extend != nil {
			if err := extend(s, store); err != nil {
				return nil, 0, errors.Join(err, store.Close())
			}
		}
		blank, err := replica.IsBlank(store)
		if err == nil && (!blank || i == len(older)-1) {
			return store, s.generation, nil
		}
		if err := errors.Join(err, store.Close()); err != nil {
			return nil, 0, err
		}
	}
	return nil, 0, errNoData
}

func sortNewestFirst(s []memberKey) {
	slices.SortFunc(s, func(a, b memberKey) int { return cmp.Compare(b.generation, a.generation) })
}

// olderPosition returns the end of the log in this node's newest store of an older generation of
// s's group; zero if there is none, or s is a witness. The caller holds mu.
func (gs *groups) olderPosition(s memberKey) (shardgroup.Position, error) {
	if s.role != roleData || s.generation == 0 {
		return shardgroup.Position{}, nil
	}
	stored, err := gs.storedMembers() // at a start gs.older lacks those of a rebuilt map's generation
	older := slices.DeleteFunc(stored, func(o memberKey) bool {
		return o.group != s.group || o.role != roleData || o.generation >= s.generation ||
			gs.open[o] != nil
	})
	if err != nil || len(older) == 0 {
		return shardgroup.Position{}, err
	}
	store, generation, err := gs.latestStore(older, nil)
	if err != nil {
		return shardgroup.Position{}, err
	}
	last, err := replica.LastOf(store)
	return shardgroup.PositionIn(generation, last), errors.Join(err, store.Close())
}

// foundOlder records a store of an older generation that was found at start-up. For a witness it
// also serves the last log position, which the origin may still ask for. The caller holds mu.
func (gs *groups) foundOlder(s memberKey) {
	if s.role == roleWitness && !gs.older[s] {
		err := gs.withStore(s, func(store *persistence.GroupStore) error {
			return shardgroup.AnswerForWitness(gs.bus, s.group, s.generation, store)
		})
		if err != nil {
			gs.log.Warn("the log of a former witness cannot be read", "group", s.group, "error", err)
		}
	}
	gs.older[s] = true
	gs.witnesses.add(s)
}

// resumeOlder lets closed members run again whose generation is the latest once more: a rebuilt map
// has missed the TAKEOVER, and no later member runs here. Their stores may have the only copy of
// keys, and the map's leader says nothing about the missed generation. The caller holds mu.
func (gs *groups) resumeOlder(m *slotmap.Map) {
	for s := range gs.older {
		if m.Group(s.group) == nil || s.generation < gs.latestGeneration(m, s.group) {
			continue
		}
		if err := gs.dropUnbegun(s); err != nil {
			gs.log.Warn("removing the empty store of a missed TAKEOVER", "group", s.group, "error", err)
		}
		gs.witnesses.remove(s)
		delete(gs.older, s)
		gs.formerStarted = false // the map need not list it
	}
}

// dropUnbegun removes the blank stores of later generations than s, as an origin has one while it
// waits. They would be started in place of s. The caller holds mu.
func (gs *groups) dropUnbegun(s memberKey) error {
	stored, err := gs.storedMembers()
	for _, later := range stored {
		if later.group != s.group || later.generation <= s.generation {
			continue
		}
		blank, failed := gs.isBlank(later)
		if blank && failed == nil {
			failed = gs.removeStore(later, identity.Proof{})
		}
		err = errors.Join(err, failed)
	}
	return err
}

// dropOlder removes the stores of older generations that are no longer needed. It reports whether
// none is left. The caller holds mu.
func (gs *groups) dropOlder(m *slotmap.Map) bool {
	for s := range gs.older {
		if !gs.replaced(m, s) {
			continue
		}
		gs.log.Info("removing what is left of an older generation of the group", "group", s.group)
		gs.witnesses.remove(s)
		if err := gs.removeStore(s, identity.Proof{}); err != nil {
			gs.log.Error("removing a group's data", "group", s.group, "error", err)
			if stored, err := gs.storedMembers(); err != nil || slices.Contains(stored, s) {
				gs.witnesses.add(s) // or the origin of a later TAKEOVER would wait for it for ever
			}
		}
	}
	return len(gs.older) == 0
}

// hasOlderCopy reports whether this node has data of an older generation that a group may still
// need. It ignores the group named by except, if any.
func (gs *groups) hasOlderCopy(except slotmap.GroupID) bool {
	gs.mu.lock()
	defer gs.mu.unlock()
	return gs.hasOlderCopyLocked(except)
}

func (gs *groups) hasOlderCopyLocked(except slotmap.GroupID) bool {
	m := gs.topology.Map()
	members := slices.Collect(maps.Keys(gs.older))
	members = slices.AppendSeq(members, maps.Keys(gs.open)) // the origin's may still run: keepsOlder
	return slices.ContainsFunc(members, func(s memberKey) bool {
		older := s.role == roleData && s.generation < gs.latestGeneration(m, s.group)
		return older && s.group != except && !gs.replaced(m, s)
	})
}

// groupsAwaitingWitness lists the groups whose TAKEOVER may still copy from a closed witness of
// this node: they have slots, and no master yet. The caller holds mu.
func (gs *groups) groupsAwaitingWitness(m *slotmap.Map) (ids []slotmap.GroupID) {
	for s := range gs.older {
		if s.role == roleWitness && !gs.replaced(m, s) && m.Count(s.group) > 0 {
			ids = append(ids, s.group)
		}
	}
	return ids
}

// replaced reports whether an older generation's store is not needed any more: in the present one
// this node has a vote, and so all data, or it is not a member and the group has a leader. A
// witness's store is needed until the group has a leader: the origin may copy from its log.
func (gs *groups) replaced(m *slotmap.Map, s memberKey) bool {
	group := m.Group(s.group)
	if group == nil {
		return true
	}
	if s.generation >= group.Generation { // a rebuilt map has missed the TAKEOVER
		return false
	}
	now := memberKey{s.group, roleOf(m, gs.identity.Record().Node, s.group), group.Generation}
	if now.role == roleNone || s.role == roleWitness {
		return group.Leader != ""
	}
	g := gs.open[now]
	if g == nil {
		return false
	}
	c := g.Replica().CommittedConfiguration()
	if c == nil {
		return false
	}
	me, _ := c.Find(gs.serverID(now))
	return me.Voter
}
