package node

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/metaraft"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

// CLUSTER REBUILD-METADATA is the operator's last resort when the majority of the metadata group is
// gone for good: then nothing in the map can change any more, although the data groups go on. For
// the data groups themselves there is TAKEOVER (takeover.go), which needs a metadata group.
//
// The node that gets the command picks, among all nodes that answer, the most up-to-date log by
// Raft's election rule: it has every committed entry that has survived. The new group starts with
// this node as its only voter, and with the map after that log's last entry, committed or not; but
// the slots and FORGET follow the newest map known to be committed. Versions of maps cannot
// rank the logs, since a former leader may have many changes that were never committed. A node may
// also have a committed map without its entries. If the chosen log does not produce that map,
// the group starts with the map instead. The first map is newer than any that the old group can
// make (slotmap/rebuild.go).
//
// A node that does not answer in time counts as lost, so all are asked only for their
// positions. The two maps may take a replay of the log, and have megabytes. They are fetched
// afterwards, one a call, and the command fails without them.
//
// The rebuilt group has its own store and channel, named after that map's version, so the old
// group's entries and votes do not count in it. A node that sees the map leaves the old group and
// waits until the new leader adds it (followRebuild). The leader sends the map to silent nodes
// (exchangeMaps): lost nodes that come back, or nodes still in the old group, perhaps with a
// majority. The old group's changes since the rebuild are discarded, except that groups can claim
// slots and nodes can return. Lost nodes that were forgotten are not sent the map. If a majority of
// them comes back, the leader that they elect fetches it from the nodes that it does not hear.
//
// Only an operator can know that a majority is gone and not just unreachable. The command is
// refused while a node reports a leader of the latest group, or a majority answers. If a script
// sent it to all nodes of a healthy cluster, only a node that is cut off would accept it; so a node
// that reaches none of several peers requires FORCE. A cluster that has forgotten all participants
// of a rebuild does not adopt their map (adopt).
//
// A disk that hangs may delay the rebuild until the lost nodes are back. So the command is refused
// if the node knows that its disk stalls, and it asks the others again if their answers have grown
// old (checkStillLost). A survivor with such a disk does not report a leader that it no longer
// hears (heardLeader).

const (
	methodMetaState = "meta.latest" // a stateRequest; the answer is a metaState
	methodNewer     = "node.newer"  // carries a map that the receiver may not have seen
	methodReturn    = "node.return" // a change of KindReturnNode; the answer is the map
)

// metaState is what a node knows of the metadata group: its leader, and the end of its own log.
type metaState struct {
	Self   string `json:"self,omitempty"`   // its own server id
	Leader string `json:"leader,omitempty"` // server id

	// The position of its last log entry, and the voters and the map as of that entry.
	Group   uint64          `json:"group"` // slotmap.Map.MetaGroup
	Term    uint64          `json:"term"`
	Index   uint64          `json:"index"`
	Voters  []string        `json:"voters"`
	Awaited []string        `json:"awaited,omitempty"` // for whom its torn log waits
	Map     json.RawMessage `json:"map,omitempty"`

	Version   uint64          `json:"version"` // of the newest map that it knows to be committed
	Committed json.RawMessage `json:"committed,omitempty"`

	// Hash is mapDigest of the map to which its log gives the version that was asked for. It is empty
	// if that map is known to be committed.
	Hash string `json:"hash,omitempty"`

	asked *slotmap.Node // the node that askMetaState called; nil in this node's own state
}

// compare says which of two logs is ahead, as Raft does.
func (l *metaState) compare(other *metaState) int {
	return cmp.Or(cmp.Compare(l.Group, other.Group), cmp.Compare(l.Term, other.Term),
		cmp.Compare(l.Index, other.Index))
}

// Refusals of REBUILD-METADATA.
var (
	ErrMetaHasLeader   = replyError("ERR the metadata group has a leader: nothing has to be rebuilt")
	errMetaHasMajority = replyError("ERR a majority of the metadata group answers, " +
		"and elects a leader by itself")
	ErrCutOff = replyError("ERR none of the other nodes answers: this one may be cut off from a " +
		"cluster that is well, and would take its changes back. " +
		"If all others are gone for good, add FORCE")
	errNoMeta = replyError("ERR this node has lost its data and is no member of the metadata group: " +
		"send the command to another one")
	errMetaIncarnation = replyError("ERR the newest map lists this node under another incarnation: " +
		"send the command to another one")
	errMetaStalled = replyError("ERR this node's disk is full or hangs: " +
		"send the command to another one")
	errMetaChanged      = replyError("ERR the metadata log of a node has changed meanwhile: try again")
	errRebuildCancelled = replyError("ERR the command has ended before all nodes were asked, " +
		"and has changed nothing")
	errMetaLost = replyError("ERR the metadata group has no leader, " +
		"and without one no group can be rebuilt. Start its nodes, or, " +
		"if most of them are gone for good, send CLUSTER REBUILD-METADATA first")
)

// stateRequest says which maps a metaState is to have.
type stateRequest struct {
	Scope   stateScope `json:"scope"`
	Version uint64     `json:"version,omitempty"` // of the asker's map, if the scope needs it
	// Libraries is hashLibraries of that map, for forStart.
	Libraries string `json:"libraries,omitempty"`
	// The asker's group, and its generation in that map, for forStart.
	Group      slotmap.GroupID `json:"group,omitempty"`
	Generation uint64          `json:"generation,omitempty"`
}

type stateScope string

const (
	// These replay no log. When all nodes start together nothing is applied yet, and each of them
	// asks all others.
	positionOnly stateScope = "position" // no map
	newerMap     stateScope = "newer"    // Committed, if it is newer than the asker's map
	forStart     stateScope = "users"    // Committed, by needsAtStart

	// These are for a rebuild.
	bothMaps      stateScope = ""
	latestOnly    stateScope = "latest"    // Map
	committedOnly stateScope = "committed" // Committed
	hashOnly      stateScope = "hash"      // Hash, for the version of the asker's map
)

func (r stateRequest) encode() []byte {
	body, _ := json.Marshal(r) // a string and a number cannot fail
	return body
}

// wantsCommitted reports whether the committed map m is of use to the asker.
func (r stateRequest) wantsCommitted(m *slotmap.Map) bool {
	switch r.Scope {
	case newerMap:
		return m.Version > r.Version
	case forStart:
		return r.needsAtStart(m)
	}
	return r.Scope == bothMaps || r.Scope == committedOnly
}

// serveMetaState answers a node that is about to rebuild the metadata group, or looks for a map.
func (ms *membership) serveMetaState(
	_ context.Context, _ bus.Identity, body []byte,
) ([]byte, error) {
	var r stateRequest
	if err := json.Unmarshal(body, &r); err != nil {
		return nil, err
	}
	latest, err := ms.metaState(r)
	if err != nil {
		return nil, err
	}
	return json.Marshal(latest)
}

func (ms *membership) metaState(r stateRequest) (*metaState, error) {
	member := ms.topology.metaMember()
	if member == nil {
		return nil, errNoMeta
	}
	latest, committed := ms.mapsFor(r.Scope, member)
	var hash string
	if r.Scope == hashOnly && r.Version > member.MaxAppliedVersion() {
		hash = mapDigest(member.MapAt(r.Version))
	}
	// The position is read after the maps, so that it shows if the log has changed under them.
	l := &metaState{Self: ms.identity.Record().ServerID(), Leader: ms.heardLeader(member),
		Group: member.Group(), Version: committed.Version, Hash: hash}
	if r.Scope == positionOnly {
		l.Version = max(l.Version, member.MaxAppliedVersion()) // what a replay would find
	}
	last := member.Replica().Last()
	l.Term, l.Index = last.Term, last.Index
	l.Voters = member.Replica().Configuration().VoterIDs()
	l.Awaited = member.Replica().AwaitedVoters()
	var err, err2 error
	if latest != nil {
		l.Map, err = latest.MarshalJSON()
	}
	if r.wantsCommitted(committed) {
		l.Committed, err2 = committed.MarshalJSON()
	}
	return l, errors.Join(err, err2)
}

// heardLeader returns the leader that a member knows, unless that one has long been silent: Raft
// does not notice a loss while it waits for the disk. A leader hears no leader, and truncates its
// log on a good disk too, so there only a stall counts.
func (ms *membership) heardLeader(member *metaraft.Member) string {
	r := member.Replica()
	stuck := r.Stalled() || r.MayBeStuck() && !r.IsLeader()
	if stuck && r.LeaderSilence() > leaderlessChecks*ms.nodeTimeout() {
		return ""
	}
	return member.Leader()
}

// mapDigest lets another node tell whether it has the same map. It is empty for nil.
func mapDigest(m *slotmap.Map) string {
	if m == nil {
		return ""
	}
	raw, _ := m.MarshalJSON() // strings and numbers cannot fail
	return fmt.Sprintf("%x", sha256.Sum256(raw))
}

// mapsFor returns the map after this node's whole log, nil if the scope does not ask for it, and
// the newest map that it knows to be committed.
func (ms *membership) mapsFor(
	scope stateScope, member *metaraft.Member,
) (latest, committed *slotmap.Map) {
	committed = ms.topology.Map()
	if scope != bothMaps && scope != latestOnly && scope != committedOnly {
		return nil, committed
	}
	latest, applied := member.Latest()
	if applied != nil && applied.Version > committed.Version {
		committed = applied
	}
	if scope == committedOnly {
		return nil, committed
	}
	return cmp.Or(latest, committed), committed
}

// bestAnswers returns the answer with the latest log, and the one with the newest committed map. It
// fails if the group needs no rebuild. The leader of a group from before a rebuild does not count:
// it may be waiting for a leader of the later group, to be entered there again (adopt).
func bestAnswers(answers map[string]*metaState) (last, newest *metaState, err error) {
	for _, a := range answers {
		if last == nil || a.compare(last) > 0 {
			last = a
		}
		if newest == nil || a.Version > newest.Version {
			newest = a
		}
	}
	for _, a := range answers {
		if a.Leader != "" && a.Group == last.Group {
			return nil, nil, ErrMetaHasLeader
		}
	}
	if majorityAnswered(last.Voters, answers) {
		return nil, nil, errMetaHasMajority
	}
	return last, newest, nil
}

// majorityAnswered reports whether more than half of the voters have an answer. One whose log is
// torn does not count while it waits for a voter without an answer: it elects nobody.
func majorityAnswered(voters []string, answers map[string]*metaState) bool {
	answered := 0
	silent := func(id string) bool { return answers[id] == nil }
	for _, id := range voters {
		if !silent(id) && !slices.ContainsFunc(answers[id].Awaited, silent) {
			answered++
		}
	}
	return 2*answered > len(voters)
}

// newestMaps fetches the map after the latest log, and the newest that is known to be committed.
// If that log does not continue the committed map, the latter is returned for both.
func (ms *membership) newestMaps(
	ctx context.Context, last, newest *metaState,
) (m, committed *slotmap.Map, err error) {
	if last, err = ms.askAgain(ctx, last, stateRequest{Scope: latestOnly}); err != nil {
		return nil, nil, err
	}
	if last.Version >= newest.Version { // it may know more than in its first answer
		newest = last
	}
	if newest, err = ms.askAgain(ctx, newest, stateRequest{Scope: committedOnly}); err != nil {
		return nil, nil, err
	}
	m, err = slotmap.Decode(last.Map)
	committed, err2 := slotmap.Decode(newest.Committed)
	if err := errors.Join(err, err2); err != nil {
		return nil, nil, fmt.Errorf("ERR the newest map: %w", err)
	}
	if m.Version <= committed.Version { // no surviving log goes beyond the committed map
		return committed, committed, nil
	}
	last, err = ms.askAgain(ctx, last, stateRequest{Scope: hashOnly, Version: committed.Version})
	if err != nil {
		return nil, nil, err
	}
	if last.Hash != "" && last.Hash != mapDigest(committed) { // the group has committed other entries
		ms.log.Warn("REBUILD-METADATA: the end of a log is left out, since other entries were committed",
			"node", last.Self, "version", m.Version, "committed", committed.Version)
		return committed, committed, nil
	}
	return m, committed, nil
}

// askAgain asks the node that gave an answer for a map. It fails if that answer holds no longer.
func (ms *membership) askAgain(
	ctx context.Context, before *metaState, r stateRequest,
) (now *metaState, err error) {
	if before.asked == nil {
		now, err = ms.metaState(r)
	} else {
		now, err = ms.askMetaState(ctx, before.asked, r, adminTimeout)
	}
	switch {
	case err != nil:
		return nil, fmt.Errorf("ERR node %s has the newest map, but has not sent it (%v): try again",
			before.Self, err)
	case now.Leader != "":
		return nil, ErrMetaHasLeader
	case now.Self != before.Self || now.compare(before) != 0:
		return nil, errMetaChanged
	case now.Version < before.Version && r.Scope != hashOnly: // that scope replays no log for it
		return nil, fmt.Errorf("ERR node %s has lost a map that it had: try again, and if this "+
			"stays so, stop that node first", before.Self)
	}
	return now, nil
}

// metaLeaderTime is how long a node waits to hear from a metadata leader before it rebuilds the
// group. A node that has just started may know none of the cluster's present nodes, but their
// leader knows it and will call.
const metaLeaderTime = time.Second

// survivorTimeout is how long a rebuild waits for a node before it takes it for lost. The call may
// need a new connection: four round trips, and a second more if the first packet is lost.
const survivorTimeout = 3 * time.Second

// maxAnswerAge is how long a rebuild goes on, after its wait for silent nodes, without asking
// again. A voter that is started after that wait grants no vote for as long. Slow disks and links
// make it usual to ask again, which may take another survivorTimeout.
const maxAnswerAge = replica.ElectionFloor

// rebuildTimeout allows twice for the silence of lost nodes, for each of the two maps, and for the
// rest.
const rebuildTimeout = 2*survivorTimeout + 3*adminTimeout

// RebuildMetadata implements CLUSTER REBUILD-METADATA. With force it proceeds even if none of
// several peers answers.
func (ms *membership) RebuildMetadata(ctx context.Context, force bool) error {
	if !ms.groups.changing.start() {
		return errBusy
	}
	defer ms.groups.changing.finish()
	ctx, cancel := context.WithTimeout(ctx, rebuildTimeout)
	defer cancel()
	// A change of cluster-node-timeout restarts the member, and takes seconds if others are down.
	ms.until(ctx, func() bool {
		return ms.topology.metaMember() != nil || ms.identity.Record().Replaces != ""
	})
	hearing, stop := context.WithTimeout(ctx, metaLeaderTime)
	defer stop()
	if !ms.until(hearing, func() bool { return ms.topology.MetaLeader() != "" }) {
		ms.askContactsForMap() // newerMapLoop may not have got to that yet
	}
	m := ms.topology.Map()
	answers, err := ms.askSurvivors(ctx, m, force)
	if err != nil {
		return err
	}
	asked := time.Now()
	last, newest, err := bestAnswers(answers)
	if err != nil {
		return err
	}
	latest, committed, err := ms.newestMaps(ctx, last, newest)
	if err != nil {
		return err
	}
	if err := ms.checkMayRebuild(latest, newest.Self); err != nil {
		return err
	}
	confirm := func() error { // the lost nodes may have come back since
		if time.Since(asked) > maxAnswerAge {
			if err := ms.checkStillLost(ctx, committed, force); err != nil {
				return err
			}
		}
		ms.log.Error("REBUILD-METADATA: the metadata group begins anew with this node; "+
			"CHANGES OF THE CLUSTER THAT ONLY THE LOST NODES HAD ARE LOST", "version", latest.Version,
			"answered", len(answers)-1)
		return nil
	}
	first := latest.Rebuilt(committed, ms.dep.Clock(), rand.Uint32(), nodesOf(answers)...)
	if err := ms.groups.beginMeta(first, confirm); err != nil {
		return err
	}
	if !ms.until(ctx, func() bool {
		now := ms.topology.metaMember()
		return now != nil && now.IsLeader()
	}) {
		return errTimedOut
	}
	ms.sendMap(ms.topology.Map(), m.Nodes())
	return nil
}

// askSurvivors returns the positions of this node, and of the other nodes of m that answer.
func (ms *membership) askSurvivors(
	ctx context.Context, m *slotmap.Map, force bool,
) (map[string]*metaState, error) {
	own, err := ms.metaState(stateRequest{Scope: positionOnly})
	if err != nil {
		return nil, err
	}
	if own.Leader != "" {
		return nil, ErrMetaHasLeader
	}
	answers, emptied := ms.askMetaStates(ctx, m, survivorTimeout)
	if ctx.Err() != nil { // the calls were cut short, so the others' silence proves nothing
		return nil, errRebuildCancelled
	}
	if len(answers)+emptied == 0 && len(m.Nodes()) > 2 && !force {
		return nil, ErrCutOff
	}
	answers[ms.identity.Record().ServerID()] = own
	return answers, nil
}

// checkStillLost asks the nodes again. It returns an error for the client if the group needs no
// rebuild any more, or one of them has a newer map than committed.
func (ms *membership) checkStillLost(
	ctx context.Context, committed *slotmap.Map, force bool,
) error {
	answers, err := ms.askSurvivors(ctx, ms.topology.Map(), force)
	if err != nil {
		return err
	}
	_, newest, err := bestAnswers(answers)
	if err == nil && newest.Version > committed.Version {
		return errMetaChanged
	}
	return err
}

// checkMayRebuild returns an error for the client if this node must not rebuild the group from m,
// above all if adopt would not show that map. from is the server id of a node that has it.
func (ms *membership) checkMayRebuild(m *slotmap.Map, from string) error {
	id, _, _ := slotmap.SplitServerID(from)
	switch now, member := ms.topology.Map(), ms.topology.metaMember(); {
	case member != nil && member.Replica().Stalled():
		return errMetaStalled
	case ms.identity.Record().IsReplacedIn(m):
		return errMetaIncarnation
	case m.ByForgotten(now):
		return fmt.Errorf("ERR node %s follows a rebuild by nodes that are unknown here: if they "+
			"were forgotten, stop that node and try again. Otherwise send the command to that one", id)
	case ms.topology.lacksThisNode(now, m):
		return fmt.Errorf("ERR node %s has the map of an earlier rebuild, which has missed this "+
			"node's join or its change of groups: send the command to that one", id)
	case m.Node(ms.topology.Self()) == nil:
		return errNotInMap
	}
	return nil
}

// askMetaStates asks all other nodes at once for their positions. emptied counts those that have
// come back without their data, and know nothing.
func (ms *membership) askMetaStates(
	ctx context.Context, m *slotmap.Map, timeout time.Duration,
) (answers map[string]*metaState, emptied int) {
	var mu sync.Mutex // guards answers and emptied
	answers = make(map[string]*metaState)
	ms.askOthers(m, func(n *slotmap.Node) {
		a, err := ms.askPosition(ctx, n, timeout)
		mu.Lock()
		defer mu.Unlock()
		switch {
		case err == nil:
			answers[a.Self] = a
		case errors.Is(err, errEmptied):
			emptied++
		}
	})
	return answers, emptied
}

// askPosition asks n over the usual connection and over a new one at once. The first may be
// half-open, if n's machine has lost power and is back. A firewall may drop the second.
func (ms *membership) askPosition(
	ctx context.Context, n *slotmap.Node, timeout time.Duration,
) (*metaState, error) {
	r := stateRequest{Scope: positionOnly}
	byAddress, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var second *metaState
	var wg sync.WaitGroup
	wg.Go(func() {
		a, err := ms.metaStateAtAddress(byAddress, ms.addresses.busAddr(n), r)
		if err == nil && a.Self == n.ServerID() {
			second, a.asked = a, n
		}
	})
	first, err := ms.askMetaState(ctx, n, r, timeout)
	if err == nil {
		cancel()
	}
	wg.Wait()
	if err != nil && second != nil {
		return second, nil
	}
	return first, err
}

// askOthers calls ask for all other nodes of a map at once, and waits for it.
func (ms *membership) askOthers(m *slotmap.Map, ask func(n *slotmap.Node)) {
	callAll(m.Nodes(), func(n *slotmap.Node) {
		if n.ID != ms.topology.Self() {
			ask(n)
		}
	})
}

// errEmptied is returned for a node that has come back without its data, and so has no map.
var errEmptied = errors.New("the node has lost its data")

// askMetaState asks n for its metaState. The call is refused if one of the two nodes does not know
// the other's incarnation. But n is alive then, and may know a leader, so a second call goes to its
// address. Each of the calls may take as long as timeout.
func (ms *membership) askMetaState(
	ctx context.Context, n *slotmap.Node, r stateRequest, timeout time.Duration,
) (*metaState, error) {
	byID, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	body, err := ms.bus.Call(byID, n.ServerID(), methodMetaState, r.encode())
	if errors.Is(err, bus.ErrWrongIncarnation) || errors.Is(err, bus.ErrDenied) {
		byAddress, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		body, err = ms.bus.CallMember(byAddress, ms.addresses.busAddr(n), methodMetaState, r.encode())
		if _, ok := errors.AsType[*bus.RemoteError](err); ok {
			return nil, errEmptied
		}
	}
	if err != nil {
		return nil, err
	}
	state := &metaState{Self: n.ServerID(), asked: n}
	return state, json.Unmarshal(body, state)
}

// metaStateAtAddress asks whichever member of the cluster listens at addr. Neither side needs to
// know the other's incarnation.
func (ms *membership) metaStateAtAddress(
	ctx context.Context, addr string, r stateRequest,
) (*metaState, error) {
	body, err := ms.bus.CallMember(ctx, addr, methodMetaState, r.encode())
	if err != nil {
		return nil, err
	}
	state := new(metaState)
	return state, json.Unmarshal(body, state)
}

// nodesOf returns the sorted ids of the nodes that have answered.
func nodesOf(answers map[string]*metaState) (ids []slotmap.NodeID) {
	for server := range answers {
		id, _, _ := slotmap.SplitServerID(server)
		ids = append(ids, id)
	}
	slices.Sort(ids)
	return ids
}

// beginMeta makes this node the first member of the metadata group that begins with a map. The
// group's store is complete before the config file names it: that is the point of no return.
// confirm is called in between, with mu held, and may call the rebuild off.
func (gs *groups) beginMeta(m *slotmap.Map, confirm func() error) error {
	gs.mu.lock()
	defer gs.mu.unlock()
	if gs.closing {
		return errors.New("the node is stopping")
	}
	store, err := gs.openMetaStore(m, metaraft.StoreOptions())
	if err != nil {
		return err
	}
	err = metaraft.Found(store, gs.identity.Record().ServerID())
	if err := errors.Join(err, store.Close()); err != nil {
		return err
	}
	if err := confirm(); err != nil {
		_ = gs.identity.DropStore(metaStore(m)) // no map names it, so it does no harm if it stays
		return err
	}
	gs.topology.show(m)
	return gs.followRebuild()
}

// followRebuild moves this node's member from the metadata group that it is in to the one of the
// present map. The caller holds mu.
func (gs *groups) followRebuild() error {
	if err := gs.saveMapLocked(); err != nil { // or else a restart would find the old group
		return err
	}
	gs.log.Warn("the metadata group was rebuilt; this node leaves the old one")
	gs.closeMeta()
	if err := gs.openMeta(gs.topology.Map()); err != nil {
		gs.failUnlessFull(err)
		return err
	}
	gs.removeStrayStores()
	return nil
}

// sendMap sends a map to other nodes. Those that do not answer in time may learn of it later.
func (ms *membership) sendMap(m *slotmap.Map, nodes []*slotmap.Node) {
	if len(nodes) == 0 {
		return
	}
	body, err := json.Marshal(m)
	if err != nil {
		return
	}
	ctx, cancel := context.WithTimeout(ms.ctx, ms.contactTimeout())
	defer cancel()
	var wg sync.WaitGroup
	defer wg.Wait()
	for _, n := range nodes {
		if n.ID == ms.topology.Self() {
			continue
		}
		wg.Go(func() {
			_, err := ms.addresses.callChecked(ctx, ms.addresses.busAddr(n), methodNewer, body)
			if errors.Is(decodeError(err), slotmap.ErrForgotten) && ms.excluded.CompareAndSwap(false, true) {
				ms.log.Error("THE CLUSTER IS WELL AND HAS FORGOTTEN THIS NODE, which has rebuilt the "+
					"metadata group: they are two clusters now", "peer", n.ID)
			}
		})
	}
}

// serveNewer takes a map of which this node may not have heard.
func (ms *membership) serveNewer(_ context.Context, _ bus.Identity, body []byte) ([]byte, error) {
	m, err := slotmap.Decode(body)
	if err != nil {
		return nil, err
	}
	return nil, encodeError(ms.adopt(m))
}

// adopt makes another node's map the current one if it is newer, unless it comes from a rebuild by
// forgotten nodes. If the metadata group was rebuilt from an older map, which lacks this node or
// has it in another group, the node asks to be entered again first.
func (ms *membership) adopt(m *slotmap.Map) error {
	now := ms.topology.Map()
	if now.ClusterID == m.ClusterID && m.ByForgotten(now) {
		return slotmap.ErrForgotten
	}
	if !ms.topology.lacksThisNode(now, m) || ms.hasReturnedTo(m) {
		ms.topology.show(m)
		return nil
	}
	if !ms.returning.start() { // a second request, if it came late, would undo what was done since
		return nil
	}
	ms.background(func() {
		defer ms.returning.finish()
		ms.returnTo(now, m)
	})
	return nil
}

// returnTo asks the nodes of the rebuilt map m to enter this node as now has it, and shows the map
// that results. It asks again if either map has moved the node meanwhile: the old metadata group
// may still commit a REPLICATE, and the new one an earlier request.
func (ms *membership) returnTo(now, m *slotmap.Map) {
	id := ms.topology.Self()
	if now.Node(id) == nil { // RESET HARD came first
		return
	}
	request := now.ReturnNode(id, m)
	if _, err := m.Apply(request); errors.Is(err, slotmap.ErrIncarnation) {
		ms.fail(errReplaced) // m shows it already, and there may be no leader to answer
		return
	}
	body, err := json.Marshal(request)
	if err != nil {
		return
	}
	for _, node := range failedLast(m.Nodes()) {
		if !ms.topology.lacksThisNode(ms.topology.Map(), m) {
			return // it may be in the group that m has it in, and the request would take it out
		}
		next, err := ms.askReturn(node.BusAddr(), body)
		switch own := ms.topology.Map(); {
		case err == nil && next.Version < m.Version: // the peer is still in the old group
		case err == nil && ms.topology.lacksThisNode(own, next) &&
			!(samePlace(id, now, own) && samePlace(id, m, next)):
			ms.returnTo(own, next)
			return
		case err == nil:
			ms.log.Warn("the metadata group was rebuilt from an older map; " +
				"this node has returned to its place")
			ms.topology.show(next)
			return
		case errors.Is(err, slotmap.ErrNoNode): // it was forgotten in the meantime
			ms.topology.show(m)
			return
		case errors.Is(err, slotmap.ErrIncarnation):
			ms.fail(errReplaced) // or it might go on serving, with others of the old group
			return
		}
	}
}

// samePlace reports whether two maps list a node in the same group and incarnation, or not at all.
func samePlace(id slotmap.NodeID, a, b *slotmap.Map) bool {
	x, y := a.Node(id), b.Node(id)
	return x == y || x != nil && y != nil && x.Group == y.Group && x.Incarnation == y.Incarnation
}

// hasReturnedTo reports whether m lists this node, which has the store of m's metadata group. If
// the node's own map is from before that rebuild, it comes from an old copy of the config file, and
// must not undo what the node has done since.
func (ms *membership) hasReturnedTo(m *slotmap.Map) bool {
	if m.ByServerID(ms.identity.Record().ServerID()) == nil {
		return false
	}
	names, err := ms.dep.Storage.GroupNames()
	return err == nil && slices.Contains(names, metaStore(m))
}

// failedLast returns the nodes, those marked as failed last: a call to one may cost a time-out.
func failedLast(nodes []*slotmap.Node) []*slotmap.Node {
	var up, failed []*slotmap.Node
	for _, n := range nodes {
		if n.Failed {
			failed = append(failed, n)
		} else {
			up = append(up, n)
		}
	}
	return append(up, failed...)
}

func (ms *membership) askReturn(addr string, body []byte) (*slotmap.Map, error) {
	ctx, cancel := context.WithTimeout(ms.ctx, joinCallTimeout)
	defer cancel()
	answer, err := ms.addresses.callChecked(ctx, addr, methodReturn, body)
	if err != nil {
		return nil, decodeError(err)
	}
	return slotmap.Decode(answer)
}

// serveReturn enters a node again that the rebuilt metadata group had not heard of.
func (ms *membership) serveReturn(
	ctx context.Context, from bus.Identity, body []byte,
) ([]byte, error) {
	c, err := slotmap.DecodeChange(body)
	if err != nil {
		return nil, err
	}
	if c.Kind != slotmap.KindReturnNode || c.Node == nil || string(c.Node.ID) != from.Node {
		return nil, errors.New("malformed request to return: a node asks for itself")
	}
	// The old metadata group would refuse a node that it never had as forgotten. Check the member's
	// map, not the node's: the node shows a rebuilt map before its member has left the old group.
	if member := ms.topology.metaMember(); member == nil || member.Map().Version < c.Version {
		return nil, errors.New("this node is not in the rebuilt metadata group")
	}
	m, err := ms.topology.Change(ctx, c)
	if err != nil {
		return nil, encodeError(err)
	}
	return json.Marshal(m)
}
