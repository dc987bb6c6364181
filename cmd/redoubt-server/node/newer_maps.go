package node

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/metaraft"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

// How a node gets the maps that the metadata log does not bring it.
//
// The log comes too late for a node that has just started. It never comes to one that was forgotten
// while it was away, or is in a metadata group that others have rebuilt. Such a node would go on
// with old users, old code or old keys. So it asks other nodes:
//
//   - all of them at its start, before it answers clients (fetchMapAtStart);
//   - again and again while it lacks a leader, or its log stands still (newerMapLoop). Without a
//     metadata leader that includes members that its own map lacks (askContactForMap);
//   - as the metadata leader, those that it does not hear. After a rebuild it also sends them its
//     own map (exchangeMaps).
//
// Nodes answer only with committed maps, so a newer one can be trusted, even if it says that this
// node was removed. That does not hold across a rebuild, which may have missed this node, or be the
// work of forgotten nodes: see adopt in rebuild.go.
//
// Before it asks anybody, a starting node takes the newest map that it has applied (showApplied).

// startMapTimeout is how long a starting node waits for a silent peer before it goes by its map.
const startMapTimeout = 500 * time.Millisecond

// fetchMapAtStart adopts a peer's map if clients must not be served without it (needsAtStart).
// All nodes are asked, since any of them may be down or have a stale map. All that have such a map
// send it: there would be no time to ask a second one if the first were slow. Other changes are
// left to the log, or each start would fetch a map of megabytes from every node.
func (ms *membership) fetchMapAtStart() {
	record, saved := ms.identity.Record(), ms.topology.Map()
	request := stateRequest{Scope: forStart, Version: saved.Version, Libraries: hashLibraries(saved)}
	if me := saved.ByServerID(record.ServerID()); me != nil {
		request.Group, request.Generation = me.Group, generationOf(saved, me.Group)
	}
	var mu sync.Mutex // one map is decoded at a time, so that copies of an adopted one are skipped
	ms.askOthers(saved, func(n *slotmap.Node) {
		// Call by address: after a loss of data this node's incarnation is not in the peer's map.
		addr := ms.addresses.busAddr(n)
		ctx, cancel := ms.dialForDeadline(addr, startMapTimeout)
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
		if request.groupIsOutdated(m) || !sameUsers(m, own) || !sameLibraries(m, own) {
			_ = ms.adopt(m)
		}
	})
	if m := ms.topology.Map(); m.ClusterID == saved.ClusterID && record.IsReplacedIn(m) {
		ms.logOutdated()
	}
	// If adopt has asked to return, only the answer shows the new map, or ends this node.
	returning, stop := context.WithTimeout(ms.ctx, joinCallTimeout)
	defer stop()
	ms.until(returning, func() bool { return !ms.returning.on.Load() })
}

// needsAtStart reports whether m, compared with the asker's map, has
//   - other users: a client that logs in with old credentials stays logged in;
//   - other functions: no code may run that was replaced;
//   - a TAKEOVER of its group: the old members may be a majority, and would serve their old keys.
func (r stateRequest) needsAtStart(m *slotmap.Map) bool {
	users := max(m.UsersAt(), m.MetaGroup()) > r.Version // a rebuild may have taken a change back
	return users || r.groupIsOutdated(m) ||
		m.Version > r.Version && r.Libraries != "" && r.Libraries != hashLibraries(m)
}

// groupIsOutdated reports whether m has a later generation of the asker's group, or that group has
// ended, which it may have done after a TAKEOVER.
func (r stateRequest) groupIsOutdated(m *slotmap.Map) bool {
	if r.Group != "" && m.Group(r.Group) == nil {
		return m.Version > r.Version && !m.LacksVersion(r.Version) // a rebuild may have missed it
	}
	return generationOf(m, r.Group) > r.Generation
}

// sameUsers reports whether two maps have the same users, from the same change. Users that were
// changed and changed back differ, or else a map from in between could be adopted afterwards.
func sameUsers(a, b *slotmap.Map) bool {
	same := func(a, b *slotmap.User) bool { return *a == *b }
	return a.UsersAt() == b.UsersAt() && slices.EqualFunc(a.Users(), b.Users(), same)
}

// sameUsersAndCode reports whether two maps have the same users and functions.
func sameUsersAndCode(a, b *slotmap.Map) bool {
	return slices.Equal(a.Users(), b.Users()) && sameLibraries(a, b)
}

// sameLibraries reports whether two maps have the same functions.
func sameLibraries(a, b *slotmap.Map) bool {
	return slices.EqualFunc(a.Libraries(), b.Libraries(),
		func(a, b slotmap.Library) bool { return a.Code == b.Code })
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

// newerMapLoop asks other nodes for their map while this node knows no leader of the metadata group
// or of its own group. A node that was forgotten while it was down is in no Raft configuration, so
// no leader will tell it. A former master with a full disk cannot learn of its successor from a log
// either. On the metadata leader the loop also exchanges maps with silent nodes.
//
// It also asks while the metadata log or a snapshot may wait for a disk that is full or hangs,
// since the node would otherwise go on with old users and masters. Raft stands still then, so the
// leader that it names may be a former one, even this node. Adopting a map needs no disk.
func (ms *membership) newerMapLoop() {
	leaderless := 0
	for sleep(ms.ctx, replica.UntilAligned(max(ms.nodeTimeout(), time.Second))) {
		ms.addresses.recheckMoves()
		ms.exchangeMaps()
		member := ms.topology.metaMember()
		if member != nil && member.Replica().MayBeStuck() {
			ms.askPeersForMap(member)
			continue
		}
		alone := len(ms.topology.Map().Nodes()) < 2
		if member == nil || member.Leader() != "" && (alone || !ms.shard.leaderUnknown()) {
			leaderless = 0
			continue
		}
		if leaderless++; leaderless >= leaderlessChecks {
			ms.findNewerMap(member)
		}
	}
}

// findNewerMap adopts the first newer map of this cluster that another node has. If a metadata
// leader is known, only that node is asked.
func (ms *membership) findNewerMap(member *metaraft.Member) {
	if leader := ms.topology.Map().Node(ms.topology.MetaLeader()); leader != nil {
		if m := ms.fetchMap(member, leader); m != nil {
			_ = ms.adopt(m) // the leader may have moved to a rebuilt metadata group
		}
		return
	}
	if ms.addresses.endIfOriginalIsAnnounced() {
		return
	}
	// There may be a leader after all, if its address or this node's has changed.
	ms.addresses.tellPeers()
	// Each silent peer costs a time-out, which must not delay the next tellPeers. Only that call
	// tells a starting node of one that has joined meanwhile, before the operator rebuilds there.
	if ms.searching.start() {
		ms.background(func() {
			defer ms.searching.finish()
			ms.askPeersForMap(member)
		})
	}
	ms.background(ms.askContactsForMap)
}

// askContactsForMap asks all contacts at once, and waits for them.
func (ms *membership) askContactsForMap() {
	callAll(ms.addresses.contacts(), ms.askContactForMap)
}

// askContactForMap asks a contact (see noteContacts) for a newer map. Nodes that joined while this
// one was down may need its vote, need it to pass on their addresses, or have forgotten it.
func (ms *membership) askContactForMap(addr string) {
	me, version := ms.identity.Record(), ms.topology.Map().Version
	m, err := ms.mapAtAddress(addr, version)
	if err != nil || m == nil {
		return
	}
	// If a rebuild has missed this node's map, it may be the contact that was forgotten.
	forgotten := m.Node(me.Node) == nil && !m.LacksVersion(version)
	if forgotten || m.ByServerID(me.ServerID()) != nil {
		_ = ms.adopt(m)
	}
}

// showApplied makes the map that a former process has applied the current one, if the config file
// has an older one. The older map may still accept revoked passwords, or lack the nodes whose votes
// this one needs. It may also list a member whose store was removed since, which would begin empty
// and might follow a deposed leader.
func (t *topology) showApplied(member *metaraft.Member) {
	if member.MaxAppliedVersion() <= t.Map().Version {
		return
	}
	if _, committed := member.Latest(); committed != nil {
		t.show(committed)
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
func (ms *membership) askPeersForMap(member *metaraft.Member) {
	for _, peer := range ms.topology.Map().Nodes() {
		if peer.ID == ms.topology.Self() {
			continue
		}
		if m := ms.fetchMap(member, peer); m != nil {
			ms.log.Info("another node has a newer map", "peer", peer.ID, "version", m.Version)
			if ms.adopt(m) == nil {
				return
			}
		}
	}
}

// fetchMap returns a peer's map, nil if it is not newer. It falls back to a call by address if
// either node does not know the other's incarnation: the peer may have rejoined after losing its
// data, or a rebuilt metadata group may have missed this node's rejoin. In that case this node has
// to ask, since the others cannot find it if its address has changed too.
func (ms *membership) fetchMap(member *metaraft.Member, peer *slotmap.Node) *slotmap.Map {
	version := ms.topology.Map().Version
	m, err := member.FetchMap(ms.ctx, peer.ServerID(), version, ms.contactTimeout())
	if err == nil {
		ms.askForMetaLeader(peer)
	}
	denied := errors.Is(err, bus.ErrDenied)
	if denied || errors.Is(err, bus.ErrWrongIncarnation) {
		m, err = ms.mapAtAddress(ms.addresses.busAddr(peer), version)
	}
	now := ms.topology.Map()
	if err != nil || m == nil || m.ClusterID != now.ClusterID || m.Version <= now.Version {
		return nil
	}
	if denied && !ms.topology.lacksThisNode(now, m) {
		me := ms.identity.Record()
		if n := m.Node(me.Node); n != nil && n.Incarnation != me.Incarnation {
			ms.logOutdated()
			ms.endIfSuccessorRuns(n)
		}
		return nil
	}
	return m
}

// askForMetaLeader notes if a peer knows a metadata leader, while this node knows neither that one
// nor its own group's. See shard.unreachableLeader.
func (ms *membership) askForMetaLeader(peer *slotmap.Node) {
	if ms.topology.MetaLeader() != "" || !ms.shard.leaderUnknown() {
		return
	}
	ctx, cancel := context.WithTimeout(ms.ctx, ms.contactTimeout())
	defer cancel()
	addr := ms.addresses.busAddr(peer)
	state, err := ms.metaStateAtAddress(ctx, addr, stateRequest{Scope: positionOnly})
	if err == nil && state.Leader != "" {
		ms.topology.checkedAt.Store(new(time.Now()))
	}
}

// mapAtAddress is the committed map of whichever member of the cluster listens at addr, nil if it
// is not newer than version.
func (ms *membership) mapAtAddress(addr string, version uint64) (*slotmap.Map, error) {
	ctx, cancel := context.WithTimeout(ms.ctx, ms.contactTimeout())
	defer cancel()
	state, err := ms.metaStateAtAddress(ctx, addr, stateRequest{Scope: newerMap, Version: version})
	if err != nil || state.Committed == nil {
		return nil, err
	}
	return slotmap.Decode(state.Committed)
}

// exchangeMaps lets the leader of a metadata group exchange maps with the nodes that it does not
// hear: they may still be in the old group, or have rebuilt it without this node. If they have
// forgotten this node they send it nothing, so it has to ask. Otherwise a majority of lost nodes
// that is started again would go on with its old data, beside the cluster.
func (ms *membership) exchangeMaps() {
	member, m := ms.topology.metaMember(), ms.topology.Map()
	if member == nil || !member.IsLeader() {
		return
	}
	var silent []*slotmap.Node
	for _, p := range member.Replica().Progress() {
		if n := m.ByServerID(p.ID); n != nil && time.Since(p.LastContact) > ms.nodeTimeout() {
			silent = append(silent, n)
		}
	}
	if m.MetaGroup() != 0 {
		ms.sendMap(m, silent)
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	for _, n := range silent {
		ms.background(func() { ms.findRebuiltByName(n, m.MetaGroup()) })
		wg.Go(func() {
			if newer := ms.fetchMap(member, n); newer != nil && newer.MetaGroup() > m.MetaGroup() {
				_ = ms.adopt(newer)
			}
		})
	}
}

// findRebuiltByName calls a node by its hostname, and exchanges addresses with it if it is in a
// later metadata group. Such a node has its own leader, and does not tell this one that it has
// moved. Earlier groups are not sought out: this node may be a copy, or forgotten, and would send
// its map to a healthy cluster.
func (ms *membership) findRebuiltByName(n *slotmap.Node, metaGroup uint64) {
	if n = ms.addresses.newest(n); n.Hostname == "" {
		return
	}
	ctx, cancel := context.WithTimeout(ms.ctx, ms.contactTimeout())
	defer cancel()
	state, err := ms.metaStateAtAddress(ctx, namedAddr(n), stateRequest{Scope: positionOnly})
	if err == nil && state.Group > metaGroup {
		_ = ms.addresses.swapAddresses(ms.ctx, namedAddr(n), ms.contactTimeout())
	}
}
