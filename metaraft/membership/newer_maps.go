package membership

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/metaraft"
	"github.com/redoubtdb/redoubt/metaraft/agent"
	"github.com/redoubtdb/redoubt/metaraft/process"
	"github.com/redoubtdb/redoubt/metaraft/topology"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

// How a node gets the maps that the metadata log does not bring it.
//
// The log comes too late for a node that has just started, and never to one that was forgotten
// while it was away. Such a node would go on with old users, old code or old keys. So it asks other
// nodes:
//
//   - all of them at its start, before it answers clients (FetchMapAtStart);
//   - again and again while it lacks a leader, or its log stands still (NewerMapLoop). Without a
//     metadata leader that includes members that its own map lacks (askContactForMap).
//
// Nodes answer only with committed maps, so a newer one can be trusted, even if it says that this
// node was removed.
//
// Before it asks anybody, a starting node takes the newest map that it has applied (ShowApplied).

// StartMapTimeout is how long a starting node waits for a silent peer before it goes by its map.
const StartMapTimeout = 500 * time.Millisecond

// FetchMapAtStart adopts a peer's map if clients must not be served without it (needsAtStart).
// All nodes are asked, since any of them may be down or have a stale map. All that have such a map
// send it: there would be no time to ask a second one if the first were slow. Other changes are
// left to the log, or each start would fetch a map of megabytes from every node.
func (ms *Membership) FetchMapAtStart() {
	record, saved := ms.identity.Record(), ms.topology.Map()
	request := stateRequest{Scope: forStart, Version: saved.Version, Libraries: hashLibraries(saved)}
	if me := saved.ByServerID(record.ServerID()); me != nil {
		request.Group, request.Generation = me.Group, agent.GenerationOf(saved, me.Group)
	}
	var mu sync.Mutex // one map is decoded at a time, so that copies of an adopted one are skipped
	ms.askOthers(saved, func(n *slotmap.Node) {
		// Call by address: after a loss of data this node's incarnation is not in the peer's map.
		addr := ms.addresses.BusAddr(n)
		ctx, cancel := ms.Bus.DialAhead(ms.Ctx, addr, StartMapTimeout)
		defer cancel()
		a, err := ms.metaStateAtAddress(ctx, addr, request)
		mu.Lock()
		defer mu.Unlock()
		if err != nil || a.Committed == nil || a.Version <= ms.topology.Map().Version {
			return
		}
		m, err := slotmap.Decode(a.Committed)
		if err != nil {
			return
		}
		own := ms.topology.Map()
		if request.groupIsOutdated(m) || !sameUsers(m, own) || !topology.SameLibraries(m, own) {
			ms.topology.Show(m)
		}
	})
	if m := ms.topology.Map(); m.ClusterID == saved.ClusterID && record.IsReplacedIn(m) {
		ms.logOutdated()
	}
}

// needsAtStart reports whether m, compared with the asker's map, has
//   - other users: a client that logs in with old credentials stays logged in;
//   - other functions: no code may run that was replaced;
//   - a recovery of its group: the old members may be a majority, and would serve their old keys.
func (r stateRequest) needsAtStart(m *slotmap.Map) bool {
	users := max(m.UsersAt(), m.MetaGroup()) > r.Version // a rebuild may have taken a change back
	return users || r.groupIsOutdated(m) ||
		m.Version > r.Version && r.Libraries != "" && r.Libraries != hashLibraries(m)
}

// groupIsOutdated reports whether m has a later generation of the asker's group, or that group has
// ended, which it may have done after a recovery.
func (r stateRequest) groupIsOutdated(m *slotmap.Map) bool {
	if r.Group != "" && m.Group(r.Group) == nil {
		return m.Version > r.Version
	}
	return agent.GenerationOf(m, r.Group) > r.Generation
}

// sameUsers reports whether two maps have the same users, from the same change. Users that were
// changed and changed back differ, or else a map from in between could be adopted afterwards.
func sameUsers(a, b *slotmap.Map) bool {
	same := func(a, b *slotmap.User) bool { return *a == *b }
	return a.UsersAt() == b.UsersAt() && slices.EqualFunc(a.Users(), b.Users(), same)
}

// hashLibraries lets another node tell whether it has the same functions.
func hashLibraries(m *slotmap.Map) string {
	h := sha256.New()
	for _, l := range m.Libraries() {
		fmt.Fprintln(h, len(l.Code), string(l.Code))
	}
	return fmt.Sprintf("%x", h.Sum(nil))
}

// leaderlessChecks is how many node time-outs without a metadata leader, or without a leader of its
// own group, make a node ask the others for their maps.
const leaderlessChecks = 3

// NewerMapLoop asks other nodes for their map while this node knows no leader of the metadata group
// or of its own group. A node that was forgotten while it was down is in no Raft configuration, so
// no leader will tell it. A former master with a full disk cannot learn of its successor from a log
// either.
//
// It also asks while the metadata log or a snapshot may wait for a disk that is full or hangs,
// since the node would otherwise go on with old users and masters. Raft stands still then, so the
// leader that it names may be a former one, even this node. Adopting a map needs no disk.
func (ms *Membership) NewerMapLoop() {
	leaderless, rounds := 0, new(process.Rounds)
	for process.Sleep(ms.Ctx, replica.UntilAligned(max(ms.NodeTimeout(), time.Second))) {
		member := ms.topology.MetaMember()
		if member != nil && member.Replica().MayBeStuck() {
			ms.askPeersForMap(member, new(process.Rounds)) // any one of them may have the newest
			continue
		}
		alone := len(ms.topology.Map().Nodes()) < 2
		if member == nil || member.Leader() != "" && (alone || !ms.own.LeaderUnknown()) {
			leaderless, rounds = 0, new(process.Rounds)
			continue
		}
		if leaderless++; leaderless >= leaderlessChecks {
			ms.findNewerMap(member, rounds)
		}
	}
}

// findNewerMap adopts the first newer map of this cluster that another node has. If a metadata
// leader is known, only that node is asked.
func (ms *Membership) findNewerMap(member *metaraft.Member, rounds *process.Rounds) {
	if leader := ms.topology.Map().Node(ms.topology.MetaLeader()); leader != nil {
		if m, _ := ms.fetchMap(member, leader); m != nil {
			ms.topology.Show(m)
		}
		return
	}
	// There may be a leader after all, if its address or this node's has changed.
	ms.addresses.TellDuePeers()
	// Each silent peer costs a time-out, which must not delay the next exchange. Only that call
	// tells a starting node of one that has joined meanwhile, before an operator recovers there.
	if ms.searching.Start() {
		ms.Background(func() {
			defer ms.searching.Finish()
			ms.askPeersForMap(member, rounds)
		})
	}
	ms.Background(ms.askContactsForMap)
}

// askContactsForMap asks all contacts at once, and waits for them.
func (ms *Membership) askContactsForMap() {
	process.CallAll(ms.addresses.Contacts(), ms.askContactForMap)
}

// askContactForMap asks a contact (Addresses.Contacts) for a newer map. Nodes that joined while
// this one was down may need its vote, need it to pass on their addresses, or have forgotten it.
func (ms *Membership) askContactForMap(addr string) {
	me, version := ms.identity.Record(), ms.topology.Map().Version
	m, err := ms.mapAtAddress(addr, version)
	if err != nil || m == nil {
		return
	}
	// If a rebuild has missed this node's map, it may be the contact that was forgotten.
	forgotten := m.Node(me.Node) == nil && !m.LacksVersion(version)
	if forgotten || m.ByServerID(me.ServerID()) != nil {
		ms.topology.Show(m)
	}
}

// latestMap returns the map to which the whole metadata log leads, or m if that is no newer. Every
// entry counts: a former process may have applied it, and died before it noted that.
func latestMap(member *metaraft.Member, m *slotmap.Map) *slotmap.Map {
	if latest, _ := member.Latest(); latest != nil && latest.Version > m.Version {
		return latest
	}
	return m
}

// askPeersForMap asks one node after the other, until it has adopted a newer map.
func (ms *Membership) askPeersForMap(member *metaraft.Member, rounds *process.Rounds) {
	due := rounds.Next()
	for _, peer := range ms.topology.Map().Nodes() {
		if peer.ID == ms.topology.Self() || !due(peer.ServerID()) {
			continue
		}
		m, nothing := ms.fetchMap(member, peer)
		rounds.Note(peer.ServerID(), nothing)
		if m != nil {
			ms.Log.Info("another node has a newer map", "peer", peer.ID, "version", m.Version)
			ms.topology.Show(m)
			return
		}
	}
}

// fetchMap returns a peer's map, nil if it is not newer. It falls back to a call by address if
// either node does not know the other's incarnation: the peer may have rejoined after losing its
// data, or another process may have taken this node's place. nothing reports that the peer has
// answered, and has told of neither a map nor a leader.
func (ms *Membership) fetchMap(
	member *metaraft.Member, peer *slotmap.Node,
) (_ *slotmap.Map, nothing bool) {
	version := ms.topology.Map().Version
	m, err := member.FetchMap(ms.Ctx, peer.ServerID(), version, ms.ContactTimeout())
	if err == nil && !ms.askForMetaLeader(peer) && m == nil {
		return nil, true
	}
	denied := errors.Is(err, bus.ErrDenied)
	if denied || errors.Is(err, bus.ErrWrongIncarnation) {
		m, err = ms.mapAtAddress(ms.addresses.BusAddr(peer), version)
	}
	now := ms.topology.Map()
	if err != nil || m == nil || m.ClusterID != now.ClusterID || m.Version <= now.Version {
		return nil, false
	}
	if denied {
		me := ms.identity.Record()
		if n := m.Node(me.Node); n != nil && n.Incarnation != me.Incarnation {
			ms.logOutdated()
		}
		return nil, false
	}
	return m, false
}

// askForMetaLeader notes if a peer knows a metadata leader, while this node knows neither that one
// nor its own group's. See topology.Topology.GetsMapUpdates.
func (ms *Membership) askForMetaLeader(peer *slotmap.Node) (noted bool) {
	if ms.topology.MetaLeader() != "" || !ms.own.LeaderUnknown() {
		return false
	}
	ctx, cancel := context.WithTimeout(ms.Ctx, ms.ContactTimeout())
	defer cancel()
	state, err := decodeState(
		ms.Bus.Call(ctx, peer.ServerID(), MethodMetaState, stateRequest{Scope: positionOnly}.encode()))
	if noted = err == nil && state.Leader != ""; noted {
		ms.topology.NotePeerKnowsLeader()
	}
	return noted
}

// mapAtAddress is the committed map of whichever member of the cluster listens at addr, nil if it
// is not newer than version.
func (ms *Membership) mapAtAddress(addr string, version uint64) (*slotmap.Map, error) {
	ctx, cancel := context.WithTimeout(ms.Ctx, ms.ContactTimeout())
	defer cancel()
	state, err := ms.metaStateAtAddress(ctx, addr, stateRequest{Scope: newerMap, Version: version})
	if err != nil || state.Committed == nil {
		return nil, err
	}
	return slotmap.Decode(state.Committed)
}

// MethodMetaState takes a stateRequest, and answers with a metaState.
const MethodMetaState = "meta.latest"

// metaState is what a node knows of the metadata group: its leader, and the end of its own log.
// Only release 0.2.0 reads Self and the position.
type metaState struct {
	Self   string `json:"self,omitempty"`   // its own server id
	Leader string `json:"leader,omitempty"` // server id

	// The position of its last log entry, and the voters as of that entry.
	Group   uint64   `json:"group"` // slotmap.Map.MetaGroup
	Term    uint64   `json:"term"`
	Index   uint64   `json:"index"`
	Voters  []string `json:"voters"`
	Awaited []string `json:"awaited,omitempty"` // for whom its torn log waits

	Version   uint64          `json:"version"` // of the newest map that it knows to be committed
	Committed json.RawMessage `json:"committed,omitempty"`
}

// stateRequest says whether a metaState is to have a map. No answer replays the log: when all nodes
// start together nothing is applied yet, and each of them asks all others.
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
	positionOnly stateScope = "position" // no map
	newerMap     stateScope = "newer"    // Committed, if it is newer than the asker's map
	forStart     stateScope = "users"    // Committed, by needsAtStart
)

func (r stateRequest) encode() []byte {
	body, _ := json.Marshal(r) // a string and a number cannot fail
	return body
}

// wantsCommitted reports whether the committed map m is of use to the asker.
func (r stateRequest) wantsCommitted(m *slotmap.Map) bool {
	return r.Scope == newerMap && m.Version > r.Version || r.Scope == forStart && r.needsAtStart(m)
}

// ServeMetaState answers a node that looks for a newer map, or for the metadata leader.
func (ms *Membership) ServeMetaState(
	_ context.Context, _ bus.Identity, body []byte,
) ([]byte, error) {
	var r stateRequest
	err := json.Unmarshal(body, &r)
	if err != nil {
		return nil, err
	}
	member, m := ms.topology.MetaMember(), ms.topology.Map()
	if member == nil {
		return nil, errors.New("this node runs no member of the metadata group")
	}
	last := member.Replica().Last()
	state := metaState{
		Self: ms.identity.Record().ServerID(), Leader: member.HeardLeader(),
		Group: member.Group(), Term: last.Term, Index: last.Index, Version: m.Version,
		Voters: member.Replica().Configuration().VoterIDs(), Awaited: member.Replica().AwaitedVoters(),
	}
	if r.Scope == positionOnly {
		state.Version = max(m.Version, member.MaxAppliedVersion()) // what a replay would find
	}
	if r.wantsCommitted(m) {
		if state.Committed, err = m.MarshalJSON(); err != nil {
			return nil, err
		}
	}
	return json.Marshal(state)
}

// askOthers calls ask for all other nodes of a map at once, and waits for it.
func (ms *Membership) askOthers(m *slotmap.Map, ask func(n *slotmap.Node)) {
	process.CallAll(m.Nodes(), func(n *slotmap.Node) {
		if n.ID != ms.topology.Self() {
			ask(n)
		}
	})
}

// metaStateAtAddress asks whichever member of the cluster listens at addr. Neither side needs to
// know the other's incarnation.
func (ms *Membership) metaStateAtAddress(
	ctx context.Context, addr string, r stateRequest,
) (*metaState, error) {
	return decodeState(ms.Bus.CallMember(ctx, addr, MethodMetaState, r.encode()))
}

// decodeState returns the state that a call of MethodMetaState has answered.
func decodeState(body []byte, err error) (*metaState, error) {
	if err != nil {
		return nil, err
	}
	state := new(metaState)
	return state, json.Unmarshal(body, state)
}
