package node

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/redoubtdb/redoubt/metaraft"
	"github.com/redoubtdb/redoubt/metaraft/identity"
	"github.com/redoubtdb/redoubt/resp/server"
	"github.com/redoubtdb/redoubt/shardgroup"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/slotmap"
)

// How two nodes become members of one cluster (CLUSTER MEET).
//
// A node that was just made is a cluster by itself. Clusters are never merged: one node that is
// alone moves into the cluster of the other. Of two that are alone the one with the lower level
// moves (level.go), or else the one with less at stake (stakeOf), or else that with the higher id.
//
//  1. MEET asks the other node to describe itself (askNodeInfo), and decides which of the two has
//     to move. If that is the other node, it is invited to join.
//  2. The node that moves, the joiner, blocks changes of its own map (topology.blockChanges). It
//     notes in its config file which cluster it joins, and asks the other node to add it with its
//     group and its slots (callJoin; portions.go for a large request).
//  3. If both own a slot the joiner gives it up if it is empty, and asks again
//     (giveUpConflictingSlots). If there are keys in it the join is refused.
//  4. The answer has the new map and the cluster's key. The joiner writes both to its config file;
//     from then on it belongs to the new cluster, whatever happens (moveTo).
//
// MEET waits for all this, which takes some milliseconds. If it answered at once, as in Redis, a
// script that introduces each node to the one before would make several clusters of two. Other
// clients' commands that change the map wait too (changeForClient).
//
// If the answer is lost the cluster may have the joiner in its map or not. It keeps asking until it
// knows (finishJoining), and refuses to do anything else with its map until then, unless an
// operator ends the join (giveUpJoin). So does a joiner that has no space for step 4.
//
// No retry may undo a FORGET or a RESET that came after the MEET. A cluster that has forgotten the
// joiner refuses its open request (slotmap.AddNode). And a meeting, with its invitations, holds
// only for the nodes as MEET has found them: it ends when either has left a cluster (pastOf).

const (
	// joinRetry is the pause between two attempts to join.
	joinRetry = 200 * time.Millisecond
	// minHandshake is the shortest time that MEET goes on trying in the background.
	minHandshake = 5 * time.Second
	// maxJoinRetry bounds the pause while it is not known whether the node was taken in.
	maxJoinRetry = 2 * time.Second
	// maxPeersTold bounds the addresses in a nodeInfo, and maxNamesTold those by name.
	maxPeersTold = 16
	maxNamesTold = 4
	// maxNodeInfoBytes bounds a nodeInfo before it is decoded: a stranger may have sent it.
	maxNodeInfoBytes = 128 << 10
	// joinCallTimeout bounds one attempt.
	joinCallTimeout = 5 * time.Second
)

// Methods for callers that are not in the map, or not under their present incarnation.
const (
	methodNodeInfo = "node.hello"
	methodWho      = "node.who"
	methodInvite   = "node.invite"
	methodJoin     = "node.join"
	methodRejoin   = "node.rejoin"
)

// nodeInfo is a node's description of itself, which strangers may ask for too.
type nodeInfo struct {
	Cluster        string         `json:"cluster"`
	Node           slotmap.NodeID `json:"node"`
	Known          int            `json:"known"`             // nodes in its cluster, itself included
	Peers          []string       `json:"peers,omitempty"`   // bus addresses of some of the others
	Names          []string       `json:"names,omitempty"`   // some bus addresses by hostname
	Listed         bool           `json:"listed,omitempty"`  // its map lists the caller
	ListedAt       string         `json:"at,omitempty"`      // with this bus address
	EndedClusters  []string       `json:"left,omitempty"`    // clusters that ended when it left them
	FormerIDs      []string       `json:"was,omitempty"`     // server ids from before it was reset
	AbandonedJoins []string       `json:"gaveup,omitempty"`  // clusters that it has given up joining
	Level          slotmap.Level  `json:"level,omitempty"`   // of its cluster
	Newest         slotmap.Level  `json:"newest,omitempty"`  // highest level that its build knows
	Open           bool           `json:"open,omitempty"`    // its default user needs no password
	Trusts         bool           `json:"trusts,omitempty"`  // and may do everything: server.Open
	Run            string         `json:"run,omitempty"`     // names the process
	Stake          stake          `json:"stake,omitempty"`   // decides which of two lone nodes moves
	Joining        bool           `json:"joining,omitempty"` // another cluster may have added it
	Past           uint32         `json:"past,omitempty"`    // see pastOf
	Incarnation    string         `json:"incarnation,omitempty"`
	ListedAs       string         `json:"as,omitempty"` // the caller's incarnation in its map
}

// isCopy reports whether h describes the node id, but another process than run.
func (h *nodeInfo) isCopy(id slotmap.NodeID, run string) bool {
	return h.Node == id && h.Run != "" && h.Run != run
}

// invitation asks a node that is alone to join the inviter's cluster.
type invitation struct {
	Contact string  `json:"contact"`        // bus address
	Past    *uint32 `json:"past,omitempty"` // that the invited node must still have; see pastOf
}

// joinRequest asks a cluster to take a node in.
type joinRequest struct {
	Cluster string         `json:"cluster"` // the id of the cluster that the joiner expects
	Change  slotmap.Change `json:"change"`
	Public  []byte         `json:"public"` // for the cluster's key in the answer: protect.go

	// MayRefuse allows errRefused as the answer. A joiner whose earlier request may still be
	// committed has to go on asking.
	MayRefuse bool `json:"may_refuse,omitempty"`
}

// errRefused ends an attempt to join for good; the text says why.
var errRefused error = refusedError{}

// Errors of CLUSTER MEET.
var (
	errTwoClusters = replyError("ERR both nodes belong to clusters of several nodes already, " +
		"and two clusters cannot be merged; " +
		"RESET the nodes of one of them and let them meet one by one")
	errStillListed = errors.New("that cluster lists this node, whose join was given up: " +
		"forget it there first")
	errLeftSince = errors.New("the node may have been forgotten or reset since this MEET was " +
		"sent: send it again")
	errCopies = replyError("ERR the node that is alone has the id of another one that runs, as " +
		"its files were copied: send it CLUSTER RESET HARD first")
	errCopyOfMember = errors.New("the node that is alone has been a member of that cluster, " +
		"and its files do not show it: if they were copied, send it CLUSTER RESET HARD first; " +
		"otherwise FORGET it there")
	errBusy = replyError("ERR this node is busy with a join, a RESET or a recovery, try again")
)

// membership is how this node comes into a cluster and leaves it.
type membership struct {
	*process
	identity  *identity.Identity
	topology  *topology
	addresses *addresses
	shard     *shard
	groups    *groups
	forgotten *forgotten
	joining   busy         // while finishJoining runs
	searching busy         // while findNewerMap asks the peers in turn
	portions  portions     // of another node's request to join
	outdated  atomic.Value // the incarnation for which logOutdated has logged

	frontend atomic.Pointer[server.Server] // knows the users; nil while the node starts
}

// handleCalls registers what this node answers on the bus.
func (ms *membership) handleCalls() {
	ms.bus.HandleOpen(methodNodeInfo, ms.serveNodeInfo)
	ms.bus.HandleOpen(methodWho, ms.serveWho)
	ms.bus.HandleOpen(methodInvite, ms.serveInvite)
	ms.bus.HandleOpen(methodJoin, ms.serveJoin)
	ms.bus.HandleOpen(methodPortion, ms.servePortion)
	ms.bus.HandleOpen(methodWhole, ms.serveWhole)
	ms.bus.HandleReturning(methodRejoin, ms.serveRejoin)
	ms.bus.HandleReturning(methodAddresses, ms.addresses.serveAddresses)
	ms.bus.HandleReturning(methodCallBack, ms.addresses.serveCallBack)
	ms.bus.Handle(methodRemoved, ms.serveRemoved)
	ms.bus.Handle(methodShouldLead, ms.serveShouldLead)
	ms.bus.Handle(methodAwaitMap, ms.serveAwaitMap)
	ms.bus.HandleReturning(methodMetaState, ms.serveMetaState) // forgotten nodes may ask too
}

func (ms *membership) serveNodeInfo(
	_ context.Context, from bus.Identity, _ []byte,
) ([]byte, error) {
	h, m := ms.nodeInfo(), ms.topology.Map()
	h.Incarnation = ms.identity.Record().Incarnation
	if asker := m.Node(slotmap.NodeID(from.Node)); asker != nil {
		h.Listed, h.ListedAt, h.ListedAs = true, ms.addresses.busAddr(asker), asker.Incarnation
	}
	for _, peer := range m.Nodes() {
		if peer.ID != h.Node && !peer.Failed && len(h.Peers) < maxPeersTold {
			h.Peers = append(h.Peers, peer.BusAddr())
		}
		if peer.Hostname != "" && !peer.Failed && len(h.Names) < maxNamesTold {
			h.Names = append(h.Names, namedAddr(peer))
		}
	}
	return json.Marshal(h)
}

func (ms *membership) nodeInfo() nodeInfo {
	m, me := ms.topology.Map(), ms.identity.Record()
	return nodeInfo{
		Cluster: m.ClusterID, Node: me.Node, Known: len(m.Nodes()),
		EndedClusters: me.EndedClusters, FormerIDs: me.FormerIDs, AbandonedJoins: me.StillAbandoned(),
		Level: m.Level, Newest: ms.newest, Open: needNoPassword(m.Users()), Run: ms.run,
		Stake: stakeOf(m), Joining: ms.identity.IsJoining(), Past: pastOf(me),
		Trusts: len(m.Users()) > 0 && ms.openness() == server.Open,
	}
}

// pastOf returns a checksum that changes whenever a node begins anew or gives up a join. It is 0
// for a node that has done neither.
func pastOf(r *identity.Record) uint32 {
	return crc32.ChecksumIEEE([]byte(strings.Join(slices.Concat(r.FormerIDs, r.AbandonedJoins), " ")))
}

// stake ranks what a lone node would lose by moving into another cluster. With slots it has
// clients, who need its users.
type stake int

// The stakes, from low to high. Nodes send each other these numbers.
const (
	stakeNone  stake = 1
	stakeSlots stake = 3
)

func stakeOf(m *slotmap.Map) stake {
	if m.Assigned() > 0 {
		return stakeSlots
	}
	return stakeNone
}

// meeting is a MEET that goes on in the background.
type meeting struct {
	addr    string
	other   slotmap.NodeID // "": the address has not answered
	refusal chan error     // capacity 1; gets the error if the meeting is refused for good
	over    atomic.Bool    // MEET has seen its end: no further attempt may undo a RESET that follows

	// Both nodes' pastOf when MEET was sent. Of an address that has not answered it is taken for 0.
	ownPast, otherPast uint32
}

// Meet implements CLUSTER MEET. It returns an error if it finds that the meeting cannot succeed,
// for example because the passwords differ. Otherwise it answers OK when the nodes are together, or
// after settleTimeout; the meeting then goes on, and a refusal is only logged.
func (ms *membership) Meet(ctx context.Context, host string, port, busPort int) error {
	mt, err := ms.beginMeeting(ctx, meetAddr(host, port, busPort))
	if mt == nil || mt.other == "" {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, settleTimeout)
	defer cancel()
	mt.over.Store(ms.until(ctx, func() bool { return len(mt.refusal) > 0 || ms.hasMet(ctx, mt) }))
	if len(mt.refusal) == 0 {
		return nil
	}
	if err = <-mt.refusal; errors.Is(err, errTwoClusters) {
		return errTwoClusters
	}
	return fmt.Errorf("ERR %w", err)
}

// meetAddr is the bus address that the arguments of MEET name.
func meetAddr(host string, port, busPort int) string {
	return net.JoinHostPort(host, strconv.Itoa(cmp.Or(busPort, port+busPortOffset)))
}

// hasMet reports whether this node and the other one both know that they are in one cluster. If
// the two have just founded it, both must also have the level to which it rises at once.
func (ms *membership) hasMet(ctx context.Context, mt *meeting) bool {
	m := ms.topology.Map()
	if m.Node(mt.other) == nil {
		return false
	}
	them, err := ms.askNodeInfo(ctx, mt.addr)
	if err != nil || them.Cluster != m.ClusterID {
		return false
	}
	return len(m.Nodes()) != 2 || min(m.Level, them.Level) >= min(ms.newest, them.Newest)
}

// beginMeeting starts a meeting. An address that does not answer is tried for the handshake
// time-out and then given up, as in Redis. With a node of the same cluster, which may have moved,
// only addresses are exchanged, and the result is nil.
func (ms *membership) beginMeeting(ctx context.Context, addr string) (*meeting, error) {
	before := ms.nodeInfo()
	them, err := ms.askNodeInfo(ctx, addr)
	refusal := refusedMeeting(err)
	if err == nil {
		refusal = ms.checkMeet(addr, them)
	}
	if err == nil && ms.meetsSameID(&them) {
		return nil, errCopies
	}
	if refusal != nil || err == nil && them.Cluster == ms.nodeInfo().Cluster {
		switch err := ms.addresses.swapAddresses(ctx, addr, joinCallTimeout); {
		case err == nil:
			return nil, nil
		case bus.IsCopy(err):
			return nil, fmt.Errorf("ERR one of the two nodes was copied: %w", err)
		}
	}
	if refusal != nil {
		ms.log.Warn("meeting refused", "address", addr, "error", refusal)
		if errors.Is(refusal, errNoNodePassword) {
			ms.tellRefusal(ctx, addr)
		}
		return nil, refusal
	}
	mt := &meeting{addr: addr, other: them.Node, refusal: make(chan error, 1),
		ownPast: before.Past, otherPast: them.Past}
	ms.background(func() { ms.meet(mt) })
	return mt, nil
}

// meetsSameID reports whether a MEET would bring two running processes with one id together: both
// sides have it, or one is alone and the other's cluster has it. Strangers show no stamps.
func (ms *membership) meetsSameID(them *nodeInfo) bool {
	if them.isCopy(ms.topology.Self(), ms.run) {
		return true
	}
	lone, addr := ms.nodeInfo(), them.ListedAt
	if known := ms.topology.Map().Node(them.Node); known != nil && them.Known == 1 {
		lone, addr = *them, ms.addresses.busAddr(known)
	}
	if lone.Known > 1 || addr == "" {
		return false
	}
	listed := ms.addresses.inquire(addr, ms.bus.CallAddr)
	return listed.isCopy(lone.Node, lone.Run)
}

// checkMeet returns why this node and the other one can never meet as they are, nil if they can. If
// the other one has to join, it will call this node as a stranger.
func (ms *membership) checkMeet(addr string, them nodeInfo) error {
	me := ms.nodeInfo()
	switch {
	case me.Cluster == them.Cluster:
		return nil
	case me.Known > 1 && them.Known > 1:
		return errTwoClusters
	}
	if err := ms.addresses.checkReachable(append(them.Peers, addr)...); err != nil {
		return replyError("ERR " + err.Error())
	}
	if err := checkMeetLevels(me, them); err != nil {
		return replyError("ERR " + err.Error())
	}
	if err := ms.checkOpenCluster(them); err != nil && me.mustJoin(them) {
		return replyError("ERR " + err.Error())
	}
	if err := ms.admitStranger(callerAt(addr)); err != nil {
		return replyError("ERR " + err.Error())
	}
	if err := ms.admitOpenCall(callerAt(addr), methodJoin); err != nil {
		return fmt.Errorf("ERR %w", err)
	}
	return nil
}

// tellRefusal invites a node that is going to be refused, so that its log too says what to set.
func (ms *membership) tellRefusal(ctx context.Context, addr string) {
	ctx, cancel := context.WithTimeout(ctx, ms.contactTimeout())
	defer cancel()
	_ = ms.invite(ctx, addr, nil)
}

// busAddr is the address of a node that there is no connection to.
type busAddr string

func (busAddr) Network() string  { return "tcp" }
func (a busAddr) String() string { return string(a) }

// meet retries meetOnce until this node and the other one are in one cluster. A refusal, the
// handshake time-out or a RESET ends it.
func (ms *membership) meet(mt *meeting) {
	ctx, cancel := context.WithTimeout(ms.ctx, max(minHandshake, 5*ms.nodeTimeout()))
	defer cancel()
	me := ms.identity.Record().ServerID()
	for me == ms.identity.Record().ServerID() && !mt.over.Load() {
		done, err := ms.meetOnce(ctx, mt, me)
		if done {
			return
		}
		if errors.Is(err, errRefused) {
			mt.refusal <- err
		} else if sleep(ctx, joinRetry) {
			continue
		}
		ms.log.Warn("meeting failed", "address", mt.addr, "error", err)
		return
	}
}

// meetOnce makes one attempt to meet, unless the meeting is over or this node no longer has
// serverID. done means that nothing is left to do.
func (ms *membership) meetOnce(
	ctx context.Context, mt *meeting, serverID string,
) (done bool, err error) {
	them, err := ms.askNodeInfo(ctx, mt.addr)
	if err != nil {
		return false, err
	}
	if ms.identity.Record().ServerID() != serverID || mt.over.Load() {
		return true, nil // either node may have been reset while the other one was asked
	}
	me := ms.nodeInfo()
	switch {
	case me.Node == them.Node:
		return true, nil
	case me.Cluster == them.Cluster:
		if mt.other == "" { // beginMeeting has not reached it, and either node may have moved
			_ = ms.addresses.swapAddresses(ctx, mt.addr, joinCallTimeout)
		}
		return true, nil
	case me.Known > 1 && them.Known > 1:
		return false, fmt.Errorf("%w: %w", errRefused, errTwoClusters)
	case me.Past != mt.ownPast, them.Known == 1 && them.Past != mt.otherPast:
		return false, fmt.Errorf("%w: %w", errRefused, errLeftSince)
	case me.mustJoin(them):
		return ms.joinOnce(ctx, mt.addr, them)
	}
	return false, ms.invite(ctx, mt.addr, &them.Past)
}

// invite tells the node at addr to join this one's cluster. The next attempt to meet shows whether
// it has.
func (ms *membership) invite(ctx context.Context, addr string, past *uint32) error {
	contact, err := ms.contactFor(ctx, addr)
	if err != nil {
		return err
	}
	body, err := json.Marshal(invitation{Contact: contact, Past: past})
	if err != nil {
		return err
	}
	_, err = ms.bus.CallAddr(ctx, addr, methodInvite, body)
	switch err = decodeError(err); {
	case errors.Is(err, errRefused):
		return fmt.Errorf("the node at %s cannot join, and says: %w", addr, err)
	case err != nil:
		return fmt.Errorf("inviting: %w", err)
	}
	return fmt.Errorf("invited to call this node at %s, but it has not joined", contact)
}

// serveInvite lets this node join the inviter.
func (ms *membership) serveInvite(
	ctx context.Context, _ bus.Identity, body []byte,
) ([]byte, error) {
	var inv invitation
	if err := json.Unmarshal(body, &inv); err != nil {
		return nil, fmt.Errorf("malformed invitation: %w", err)
	}
	if ms.frontend.Load() == nil { // checkOpenCluster could refuse wrongly
		return nil, errors.New("the node is still starting")
	}
	ctx, cancel := context.WithTimeout(ctx, joinCallTimeout)
	defer cancel()
	_, err := ms.meetOnceAsJoiner(ctx, inv.Contact, inv.Past)
	if errors.Is(err, bus.ErrDenied) {
		ms.log.Warn("meeting refused", "address", inv.Contact, "error", err)
	}
	return nil, err
}

// meetOnceAsJoiner joins the node at addr if this node is still alone, and still has the given
// pastOf, unless that is nil.
func (ms *membership) meetOnceAsJoiner(
	ctx context.Context, addr string, past *uint32,
) (bool, error) {
	them, err := ms.askNodeInfo(ctx, addr)
	if err != nil {
		return false, err
	}
	me := ms.nodeInfo()
	if me.Cluster == them.Cluster {
		return true, nil
	}
	if me.Known > 1 {
		return false, errTwoClusters
	}
	if past != nil && *past != me.Past {
		return false, fmt.Errorf("%w: %w", errRefused, errLeftSince)
	}
	return ms.joinOnce(ctx, addr, them)
}

// joinOnce asks the node at addr, which them describes, to add this node to its cluster, and moves
// into that cluster.
func (ms *membership) joinOnce(ctx context.Context, addr string, them nodeInfo) (bool, error) {
	if !ms.groups.changing.start() {
		return false, errBusy
	}
	defer ms.groups.changing.finish()
	pending := ms.identity.Record().OpenJoin.JoinCluster
	// open: an earlier attempt may have added this node to a cluster that still exists. A copy of
	// its founder that was reset takes it for ended, and may be a member all the same.
	ended := pending != them.Cluster && slices.Contains(them.EndedClusters, pending)
	open := pending != "" && !ended
	defer func() {
		if !open {
			ms.topology.allowChanges()
		}
	}()
	if !open { // a note that stayed would keep the level, and block changes after the next start
		if err := ms.identity.NoteJoin(identity.OpenJoin{}); err != nil {
			return false, err
		}
	}
	if err := ms.topology.blockChanges(ctx); err != nil {
		return false, err
	}
	if open && pending != them.Cluster {
		return false, errBusy
	}
	// That node adds nobody now. It may be asking this one, and if the outcomes of both requests
	// were unknown, each node would refuse the other for ever.
	if !open && them.Joining {
		return false, errors.New("the other node is joining a cluster")
	}
	again := !open && slices.Contains(ms.identity.Record().AbandonedJoins, them.Cluster)
	if again && them.Listed {
		return false, fmt.Errorf("%w: %w", errRefused, errStillListed)
	}
	if err := ms.checkCaughtUp(); err != nil {
		return false, err
	}
	if err := ms.addresses.checkReachable(append(them.Peers, addr)...); err != nil && !open {
		return false, fmt.Errorf("%w: %w", errRefused, err)
	}
	if err := ms.addresses.showHost(ctx, addr); err != nil {
		return false, err
	}
	if levelWillRise(ms.topology.Map(), ms.newest) && !open {
		return false, errors.New("the level is about to rise")
	}
	if err := checkJoinLevels(ms.nodeInfo(), them); err != nil {
		if errors.Is(err, slotmap.ErrLevel) && !them.Listed { // no earlier request can add it now
			open = false
			return false, errors.Join(ms.identity.NoteJoin(identity.OpenJoin{}), err)
		}
		return false, err
	}
	if err := ms.checkOpenCluster(them); err != nil && !open {
		return false, fmt.Errorf("%w: %w", errRefused, err)
	}
	if g := ms.topology.myGroup(ms.topology.Map()); !open && ms.shard.hasMissedSteps(ctx, g) {
		return false, fmt.Errorf("%w: %w", errRefused, shardgroup.ErrMissedSteps)
	}
	change, err := ms.topology.Map().Join()
	if err != nil {
		return false, err // another node has joined this one: the next attempt finds out who has to move
	}
	if !open && them.ListedAs == change.Node.Incarnation { // though this node has not asked
		return false, fmt.Errorf("%w: %w", errRefused, errCopyOfMember)
	}
	change.Level, change.Again = ms.newest, again && them.Level >= slotmap.LevelThird
	others := slices.Concat(them.Names, them.Peers)
	if err := ms.identity.NoteJoin(identity.OpenJoin{Joining: addr, JoinCluster: them.Cluster,
		JoinNode: them.Node, JoinPeers: others}); err != nil {
		return false, err
	}
	m, key, err := ms.callJoin(ctx, addr,
		joinRequest{Cluster: them.Cluster, Change: change, MayRefuse: !open})
	var conflict *slotmap.SlotConflictError
	switch {
	case err == nil && !m.Admitted(change):
		open = false
		return false, errors.Join(ms.identity.NoteJoin(identity.OpenJoin{}),
			fmt.Errorf("%w: %w", errRefused, errStillListed))
	case err == nil:
		if err = ms.groups.moveTo(m, key); !ms.identity.IsJoining() { // or else the disk is full
			open = false
			return true, err
		}
	case errors.Is(err, slotmap.ErrForgotten):
		if ms.abandonJoin() == nil { // or else the disk is full
			open = false
			return false, fmt.Errorf("%w: %w", errRefused, errLeftSince)
		}
	case errors.As(err, &conflict):
		open = false
		return false, errors.Join(ms.identity.NoteJoin(identity.OpenJoin{}),
			ms.giveUpConflictingSlots(ctx, conflict.Slots))
	case !open && notAdmitted(err):
		return false, errors.Join(ms.identity.NoteJoin(identity.OpenJoin{}), err)
	}
	open = true // the cluster may have added this node: it must not do anything else until it knows
	ms.background(ms.finishJoining)
	return false, err
}

// checkCaughtUp returns an error while the map may not describe what this node has. After a start
// it is the saved one at first, which may lack slots and users.
func (ms *membership) checkCaughtUp() error {
	member, m := ms.topology.metaMember(), ms.topology.Map()
	switch {
	case member == nil || m.Version < max(member.MaxAppliedVersion(), latestMap(member, m).Version):
		return errors.New("the metadata log is not applied yet")
	case !ms.shard.servesMap(m, ms.topology.myGroup(m)):
		return errors.New("the group has not opened all of its slots yet")
	}
	return nil
}

// notAdmitted reports whether the other cluster has certainly not added this node.
func notAdmitted(err error) bool {
	var remote *bus.RemoteError
	return errors.Is(err, bus.ErrNotSent) || slotmap.ErrorCode(err) != "" ||
		errors.Is(err, errRefused) || errors.As(err, &remote) && remote.Code == codeNotJoined
}

// finishJoining repeats the request to join until it is known whether this node is a member of the
// other cluster, or RESET has made it another node, or an operator ends the join. The node that was
// asked first may have left that cluster, so the others there are asked in turn, and by name too:
// all may have other addresses by now.
func (ms *membership) finishJoining() {
	if !ms.joining.start() {
		return
	}
	defer ms.joining.finish()
	pause := joinRetry
	for turn := 0; sleep(ms.ctx, pause); turn++ {
		me := ms.identity.Record()
		j := me.OpenJoin
		if j.JoinCluster == "" {
			return
		}
		contacts := append([]string{j.Joining}, j.JoinPeers...)
		addr := contacts[turn%len(contacts)]
		if addr == j.Joining {
			pause = min(2*pause, maxJoinRetry)
		}
		// A node that has asked adds no other. So the note is from a write that failed, or was not
		// cleared for lack of space.
		if m := ms.topology.Map(); len(m.Nodes()) > 1 && m.ClusterID != j.JoinCluster {
			_ = ms.giveUpJoin(ms.ctx) // the next turn shows whether that has worked
			continue
		}
		ctx, cancel := context.WithTimeout(ms.ctx, joinCallTimeout)
		_, err := ms.meetOnceAsJoiner(ctx, addr, new(pastOf(me)))
		cancel()
		if errors.Is(err, errRefused) {
			ms.log.Warn("joining failed", "address", addr, "error", err)
			return
		}
		if err != nil {
			ms.log.Info("joining goes on: the cluster may have this node already", "address", addr,
				"error", err)
		}
	}
}

// giveUpJoin ends a join of unknown outcome when the operator sends FORGET for the node that was
// asked. This node stays alone. The other cluster may list it with the slots that it had then, so a
// new join is refused while that cluster lists it. Map.Admitted catches the case that the contacted
// node has a stale map without this node.
func (ms *membership) giveUpJoin(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, adminTimeout)
	defer cancel()
	if !ms.until(ctx, ms.groups.changing.start) {
		return errBusy
	}
	defer ms.groups.changing.finish()
	j := ms.identity.Record().OpenJoin
	if j.JoinCluster == "" {
		return nil
	}
	ms.log.Warn("the join is given up; the other cluster may list this node until it forgets it",
		"address", j.Joining, "cluster", j.JoinCluster)
	if err := ms.abandonJoin(); err != nil {
		return fmt.Errorf("ERR %w", err)
	}
	ms.topology.allowChanges()
	return nil
}

// abandonJoin notes in the config file that the open join has ended, and this node stays alone.
func (ms *membership) abandonJoin() error {
	return ms.identity.Amend(func(r *identity.Record) {
		r.AbandonedJoins = identity.AppendBounded(r.AbandonedJoins, r.JoinCluster)
		r.OpenJoin = identity.OpenJoin{}
	})
}

// untilJoined is until, for as long as one attempt to join may take.
func (ms *membership) untilJoined(ctx context.Context, cond func() bool) bool {
	ctx, cancel := context.WithTimeout(ctx, joinCallTimeout)
	defer cancel()
	return ms.until(ctx, cond)
}

// changeForClient is topology.Change, but waits while this node joins a cluster or restarts its
// member of the metadata group. Changes of users and functions are not carried into another
// cluster: it has its own, and the client may have other rights there.
//
// A change whose connection was lost may still arrive until its deadline (bus/late.go). The client
// is answered only then, or the change could undo the one that the client makes next.
func (ms *membership) changeForClient(ctx context.Context, c slotmap.Change) (*slotmap.Map, error) {
	ctx, cancel := context.WithTimeout(ctx, adminTimeout)
	defer cancel()
	if c.Kind.OfUsersOrLibraries() {
		c.Cluster = cmp.Or(c.Cluster, ms.topology.Map().ClusterID)
	}
	for {
		m, err := ms.topology.Change(ctx, c)
		if errors.Is(err, metaraft.ErrUnknownOutcome) && errors.Is(err, bus.ErrConnectionLost) {
			<-ctx.Done()
		}
		if !errors.Is(err, errChanging) || !ms.untilJoined(ctx, ms.topology.takesChanges) {
			return m, err
		}
		if c.Cluster == "" || c.Cluster == ms.topology.Map().ClusterID {
			continue
		}
		if c.Kind == slotmap.KindChangeUsers {
			return nil, slotmap.ErrVersion // the caller decides anew
		}
		return nil, errChanging
	}
}

// joiningError says what an operator can do about a join that does not come to an end.
func (ms *membership) joiningError() error {
	if seal := ms.identity.Record().Seal; seal != nil {
		return fmt.Errorf("ERR %w", seal.Advice())
	}
	j := ms.identity.Record().OpenJoin
	if j.JoinCluster == "" {
		return errChanging
	}
	return fmt.Errorf("ERR this node is joining the cluster of %s, "+
		"which may have taken it in already; if that does not end, "+
		"CLUSTER MEET another node there, or CLUSTER FORGET %s to stay alone",
		j.Joining, j.JoinNode)
}

// giveUpConflictingSlots begins to give up slots that the other cluster owns too. If this node has
// keys in them the join is refused, and nothing is lost. Clients may write keys until the group has
// released the slots; then it keeps them, and the next attempt to join is refused.
func (ms *membership) giveUpConflictingSlots(ctx context.Context, slots []slotmap.Range) error {
	machine := ms.shard.machine()
	if machine == nil {
		return errors.New("the group is not running yet")
	}
	for s := range slotmap.SlotsOf(slots) {
		if machine.SlotLen(s) > 0 {
			return fmt.Errorf("%w: both sides own slot %d, and this node has keys in it", errRefused, s)
		}
	}
	ms.log.Info("giving up empty slots that the other cluster owns", "slots", slots)
	_, err := ms.topology.commit(ctx, ms.topology.metaMember(), slotmap.BeginHandoff(slots, ""))
	if err != nil {
		return fmt.Errorf("giving up slots: %w", err)
	}
	return errors.New("slots are being given up")
}

// serveJoin adds a node to this cluster and answers with the map that has it, and the key.
func (ms *membership) serveJoin(ctx context.Context, _ bus.Identity, body []byte) ([]byte, error) {
	var r joinRequest
	if err := json.Unmarshal(body, &r); err != nil {
		return nil, fmt.Errorf("malformed request to join: %w", err)
	}
	if r.Change.Kind != slotmap.KindAddNode || r.Change.Node == nil {
		return nil, errors.New("malformed request to join")
	}
	if ms.topology.Map().ClusterID != r.Cluster {
		return nil, notJoinedError{errors.New("this node is in another cluster by now")}
	}
	if j := r.Change.Joiner; j != nil && len(ms.topology.Map().Users()) == 0 &&
		ms.wouldOpenCluster(j.Users) {
		if r.MayRefuse && ms.frontend.Load() != nil { // a node that starts does not know its users
			return nil, fmt.Errorf("%w: %w", errRefused, errOpenJoiner)
		}
		return nil, notJoinedError{errOpenJoiner}
	}
	if err := ms.topology.Map().CheckJoinerUsers(r.Change); err != nil && r.MayRefuse {
		return nil, fmt.Errorf("%w: %w", errRefused, err)
	}
	if err := ms.addresses.showHostTo(ctx, r.Change.Node); err != nil {
		return nil, notJoinedError{err}
	}
	r.Change.Cluster = r.Cluster
	m, err := ms.topology.Change(ctx, r.Change)
	if errors.Is(err, errChanging) || errors.Is(err, metaraft.ErrNotRun) ||
		errors.Is(err, slotmap.ErrLevel) {
		return nil, notJoinedError{err}
	}
	if refusal := ms.lastingRefusal(r.Change.Node.ID, err); refusal != nil && r.MayRefuse {
		return nil, refusal
	}
	if err != nil {
		return nil, encodeError(err)
	}
	me := ms.identity.Record()
	if me.Cluster != m.ClusterID {
		return nil, errChanging // this node has moved to another cluster meanwhile
	}
	return sealJoinAnswer(m, me.Key, r.Public, ms.password())
}

// lastingRefusal returns errRefused if the map's error for a joiner lasts until an operator changes
// something, and otherwise nil. A former incarnation that is leaving goes by itself.
func (ms *membership) lastingRefusal(joiner slotmap.NodeID, err error) error {
	switch former := ms.topology.Map().Node(joiner); {
	case errors.Is(err, slotmap.ErrLibrary), errors.Is(err, slotmap.ErrUsers),
		errors.Is(err, slotmap.ErrSeized):
		return fmt.Errorf("%w: %w", errRefused, err)
	case errors.Is(err, slotmap.ErrIncarnation) && former != nil && !former.Leaving:
		return fmt.Errorf("%w: %w: send the cluster FORGET %s first", errRefused, err, joiner)
	}
	return nil
}

func (ms *membership) askNodeInfo(ctx context.Context, addr string) (nodeInfo, error) {
	ctx, cancel := context.WithTimeout(ctx, ms.contactTimeout())
	defer cancel()
	return callForInfo(ctx, ms.bus.CallAddr, addr, methodNodeInfo)
}

// serveWho tells this node's present and former identities, even to a stranger that is otherwise
// refused. FORGET and RESET on a node of release 0.2.0 ask for them.
func (ms *membership) serveWho(context.Context, bus.Identity, []byte) ([]byte, error) {
	h := ms.nodeInfo()
	return json.Marshal(nodeInfo{
		Cluster: h.Cluster, Node: h.Node, FormerIDs: h.FormerIDs, AbandonedJoins: h.AbandonedJoins,
	})
}

// addrCall is Bus.CallAddr, or Bus.CallMember if only a member of this cluster may answer.
type addrCall func(ctx context.Context, addr, method string, body []byte) ([]byte, error)

// callForInfo calls a method that answers with a nodeInfo. After an error that is empty.
func callForInfo(ctx context.Context, call addrCall, addr, method string) (nodeInfo, error) {
	body, err := call(ctx, addr, method, nil)
	if len(body) > maxNodeInfoBytes {
		err = bus.ErrTooLarge
	}
	if err != nil {
		return nodeInfo{}, fmt.Errorf("asking %s who it is: %w", addr, err)
	}
	var h nodeInfo
	if err := json.Unmarshal(body, &h); err != nil {
		return nodeInfo{}, fmt.Errorf("malformed answer of %s: %w", addr, err)
	}
	return h, nil
}

// callJoin answers with the map that has this node, and the cluster's key.
func (ms *membership) callJoin(
	ctx context.Context, addr string, r joinRequest,
) (*slotmap.Map, string, error) {
	pair := newKeyPair()
	r.Public = pair.PublicKey().Bytes()
	body, err := json.Marshal(r)
	if err != nil {
		return nil, "", err
	}
	ctx, cancel := context.WithTimeout(ctx, joinCallTimeout)
	defer cancel()
	answer, err := ms.bus.CallAddr(ctx, addr, methodJoin, body)
	if errors.Is(err, bus.ErrTooLarge) {
		answer, err = ms.joinInPortions(ctx, addr, body)
	}
	if err != nil {
		return nil, "", decodeError(err)
	}
	return openJoinAnswer(answer, pair, ms.password())
}

// contactFor is this node's bus address as the node at addr reaches it.
func (ms *membership) contactFor(ctx context.Context, addr string) (string, error) {
	if err := ms.addresses.showHost(ctx, addr); err != nil {
		return "", err
	}
	me := ms.topology.Map().Node(ms.topology.Self())
	if me == nil {
		return "", errNotInMap
	}
	return me.BusAddr(), nil
}
