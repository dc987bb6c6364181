package node

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/redoubtdb/redoubt/metaraft"
	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

// How a node comes back without its data.
//
// It has forgotten its votes, so it takes a new incarnation, and asks the cluster to replace the
// old one. But the data may only be missing, on a volume that was not mounted. So the new
// incarnation is provisional at first: it is in memory only, and runs no member of any group. If
// the node is restarted with its data, it has merely been down.
//
// The incarnation is written to the files before the first request that could put it into the map,
// and only when the metadata group has just answered a trial request (confirmIncarnation). After
// that the old directory is refused, even if no answer came: the cluster may have accepted the
// request, would take the old data for lost, and a TAKEOVER would make a second master.

// rejoinRequest asks the cluster to replace a node's incarnation. The caller authenticates with the
// cluster's key, which has survived with the old incarnation in its cluster-config-file.
type rejoinRequest struct {
	Node        slotmap.NodeID `json:"node"`
	Old         string         `json:"old"`
	Incarnation string         `json:"incarnation"`
}

// rejoin brings a node that lost its data back into its cluster, as a learner under a
// new incarnation. It tries every node it ever knew, or has heard of since, as by MEET, until one
// takes it in, or RESET has made it another node.
func (ms *membership) rejoin() {
	for ms.ctx.Err() == nil && ms.identity.record().Replaces != "" {
		ms.addresses.tellPeers() // also learns the peers' new addresses
		for _, addr := range append(ms.addresses.contacts(), ms.addresses.peerAddrs()...) {
			err := ms.rejoinAt(addr)
			if err == nil || ms.ctx.Err() != nil {
				break
			}
			ms.log.Warn("rejoining the cluster failed, trying on", "peer", addr, "error", err)
		}
		sleep(ms.ctx, joinRetry)
	}
}

// rejoinAt asks the node at addr to renew this node's incarnation. This node then moves into the
// cluster or, if it has been forgotten, begins anew alone.
func (ms *membership) rejoinAt(addr string) error {
	if ms.identity.resetting() {
		return nil // RESET has ended this incarnation, which must not take the place of another
	}
	me := ms.identity.record()
	if err := ms.confirmIncarnation(addr, me); err != nil {
		return err
	}
	m, err := ms.askForAll(addr, me)
	if errors.Is(err, slotmap.ErrIncarnation) {
		ms.logOutdated()
	}
	if err != nil && !errors.Is(err, slotmap.ErrNoNode) {
		return err
	}
	if !ms.groups.changing.start() {
		return errBusy
	}
	defer ms.groups.changing.finish()
	if ms.identity.record().serverID() != me.serverID() {
		return nil // a RESET came first: the answer is for the former identity
	}
	if err != nil {
		ms.log.Warn("the cluster has forgotten this node: it begins anew, alone")
		return ms.groups.beginAnew(false)
	}
	return ms.groups.moveTo(m, me.Key)
}

// confirmIncarnation makes a provisional incarnation final, if the node at addr can have the map
// changed. The trial asks to replace the new incarnation by itself. That has no effect, and only a
// committed entry yields the refusal.
func (ms *membership) confirmIncarnation(addr string, me *record) error {
	if !me.provisional {
		return nil
	}
	trial := rejoinRequest{Node: me.Node, Old: me.Incarnation, Incarnation: me.Incarnation}
	_, err := ms.askRejoin(addr, trial)
	if err != nil && !errors.Is(err, slotmap.ErrIncarnation) && !errors.Is(err, slotmap.ErrNoNode) {
		return err
	}
	if ms.addresses.endIfOriginalRuns() { // the network may have been down at the start
		return errIsCopy
	}
	if err := ms.identity.makeFinal(); err != nil {
		if !persistence.IsDiskFull(err) {
			ms.fail(err)
		}
		return err
	}
	if ms.identity.record().serverID() != me.serverID() {
		return errBusy // a RESET came first
	}
	return nil
}

// logOutdated says once that the cluster has replaced all incarnations that this node knows of.
func (ms *membership) logOutdated() {
	me := ms.identity.record()
	if ms.outdated.Swap(me.Incarnation) != me.Incarnation {
		ms.log.Error("this node's files are out of date, and it cannot rejoin: the cluster knows it "+
			"under a later incarnation. If that runs elsewhere, stop this process. Otherwise put back "+
			"the newest files; or FORGET this node on another one, which deletes its keys, "+
			"and add it again", "id", me.Node)
	}
}

// askForAll sends a rejoinRequest for each incarnation by which the cluster may know this node,
// until one matches. If the disk was lost again before an answer came, it is unknown which earlier
// request took effect; and a rebuilt metadata group may have missed the latest one.
func (ms *membership) askForAll(addr string, me *record) (m *slotmap.Map, err error) {
	r := rejoinRequest{Node: me.Node, Incarnation: me.Incarnation}
	for _, r.Old = range append([]string{me.Replaces}, me.LostToo...) {
		m, err = ms.askRejoin(addr, r)
		if !errors.Is(err, slotmap.ErrIncarnation) {
			break
		}
	}
	return m, err
}

func (ms *membership) askRejoin(addr string, r rejoinRequest) (*slotmap.Map, error) {
	body, err := json.Marshal(r)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ms.ctx, joinCallTimeout)
	defer cancel()
	answer, err := ms.bus.CallMember(ctx, addr, methodRejoin, body)
	if err != nil {
		ms.addresses.endIfRefused(err)
		return nil, decodeError(err)
	}
	return slotmap.Decode(answer)
}

// serveRejoin renews a member's incarnation.
func (ms *membership) serveRejoin(
	ctx context.Context, from bus.Identity, body []byte,
) ([]byte, error) {
	var r rejoinRequest
	if err := json.Unmarshal(body, &r); err != nil {
		return nil, fmt.Errorf("malformed request to rejoin: %w", err)
	}
	if r.Old == "" || from.Node != string(r.Node) || from.Incarnation != r.Incarnation {
		return nil, errors.New("malformed request to rejoin: " +
			"a node asks for itself, and names what it replaces")
	}
	old := r.Old
	if node := ms.topology.Map().Node(r.Node); node != nil && node.Incarnation == r.Incarnation {
		old = r.Incarnation // the answer to an earlier request was lost
	}
	m, err := ms.topology.Change(ctx, slotmap.RenewIncarnation(r.Node, old, r.Incarnation))
	if err != nil {
		return nil, encodeError(err)
	}
	return json.Marshal(m)
}

// resume continues what a crash or a lost disk interrupted, and tells the cluster
// where this process listens now.
func (ms *membership) resume() {
	joining := ms.identity.record().Joining != ""
	ms.background(func() {
		if joining {
			ms.finishJoining()
		}
		if addr := <-ms.addresses.original; addr != "" {
			ms.addresses.endAsCopy(addr)
			return
		}
		ms.rejoin()
		ms.addresses.publishAddress()
	})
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
		ms.background(ms.addresses.dropFalseMoves)
		ms.exchangeMaps()
		member := ms.topology.metaMember()
		if member != nil && member.Replica().MayBeStuck() {
			ms.askPeersForMap(member)
			continue
		}
		if member == nil || len(ms.topology.Map().Nodes()) < 2 ||
			member.Leader() != "" && !ms.shard.leaderUnknown() {
			leaderless = 0
			continue
		}
		if leaderless++; leaderless >= leaderlessChecks {
			ms.findNewerMap(member)
		}
	}
}

// findNewerMap adopts the first newer map of this cluster that another node has. If a metadata
// leader is known, only that node is asked. Nodes serve only committed maps, so such a map can be
// trusted even if it says that this node was removed.
func (ms *membership) findNewerMap(member *metaraft.Member) {
	if leader := ms.topology.Map().Node(ms.topology.MetaLeader()); leader != nil {
		if m := ms.fetchMap(member, leader); m != nil {
			_ = ms.adopt(m) // the leader may have moved to a rebuilt metadata group
		}
		return
	}
	// There may be a leader after all, if its address or this node's has changed.
	ms.addresses.tellPeers()
	ms.askPeersForMap(member)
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
	ctx, cancel := context.WithTimeout(ms.ctx, ms.contactTimeout())
	defer cancel()
	version := ms.topology.Map().Version
	m, err := member.FetchMap(ctx, peer.ServerID(), version)
	if err == nil {
		ms.askForMetaLeader(ctx, peer)
	}
	denied := errors.Is(err, bus.ErrDenied)
	if denied || errors.Is(err, bus.ErrWrongIncarnation) {
		m, err = ms.mapAtAddress(ctx, peer, version)
	}
	now := ms.topology.Map()
	if err != nil || m == nil || m.ClusterID != now.ClusterID || m.Version <= now.Version {
		return nil
	}
	if denied && !ms.topology.lacksThisNode(now, m) {
		me := ms.identity.record()
		if n := m.Node(me.Node); n != nil && n.Incarnation != me.Incarnation {
			ms.logOutdated()
		}
		return nil
	}
	return m
}

// askForMetaLeader notes if a peer knows a metadata leader, while this node knows neither that one
// nor its own group's. See shard.unreachableLeader.
func (ms *membership) askForMetaLeader(ctx context.Context, peer *slotmap.Node) {
	if ms.topology.MetaLeader() != "" || !ms.shard.leaderUnknown() {
		return
	}
	state, err := ms.metaStateAtAddress(ctx, peer, stateRequest{Scope: positionOnly})
	if err == nil && state.Leader != "" {
		ms.topology.checkedAt.Store(new(time.Now()))
	}
}

// mapAtAddress is the committed map of whichever member of the cluster has the address of a node,
// nil if it is not newer than version.
func (ms *membership) mapAtAddress(
	ctx context.Context, n *slotmap.Node, version uint64,
) (*slotmap.Map, error) {
	state, err := ms.metaStateAtAddress(ctx, n, stateRequest{Scope: newerMap, Version: version})
	if err != nil || state.Committed == nil {
		return nil, err
	}
	return slotmap.Decode(state.Committed)
}
