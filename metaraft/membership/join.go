package membership

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/redoubtdb/redoubt/metaraft/identity"
	"github.com/redoubtdb/redoubt/metaraft/process"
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
//  2. The node that moves, the joiner, blocks changes of its own map (topology.BlockChanges). It
//     notes in its config file which cluster it joins, and asks the other node to add it with its
//     group and its slots (callJoin; portions.go for a large request).
//  3. If both own a slot the joiner gives it up if it is empty, and asks again
//     (giveUpConflictingSlots). If there are keys in it the join is refused.
//  4. The answer has the new map and the cluster's key. The joiner writes both to its config file;
//     from then on it belongs to the new cluster, whatever happens (MoveTo).
//
// MEET waits for all this, which takes some milliseconds. If it answered at once, as in Redis, a
// script that introduces each node to the one before would make several clusters of two. Other
// clients' commands that change the map wait too (ChangeForClient).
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
)

// Methods for callers that are not in the map, or not under their present incarnation.
const (
	methodInvite = "node.invite"
	methodJoin   = "node.join"
	methodRejoin = "node.rejoin"
)

// joinRequest asks a cluster to take a node in.
type joinRequest struct {
	Cluster string         `json:"cluster"` // the id of the cluster that the joiner expects
	Change  slotmap.Change `json:"change"`
	Public  []byte         `json:"public"` // for the cluster's key in the answer: protect.go

	// MayRefuse allows ErrRefused as the answer. A joiner whose earlier request may still be
	// committed has to go on asking.
	MayRefuse bool `json:"may_refuse,omitempty"`
}

// Errors of CLUSTER MEET.
var (
	ErrTwoClusters = process.ReplyError("ERR both nodes belong to clusters of several nodes " +
		"already, and two clusters cannot be merged; RESET the nodes of one of them and let them meet " +
		"one by one")
	errStillListed = errors.New("that cluster lists this node, whose join was given up: " +
		"forget it there first")
	errLeftSince = errors.New("the node may have been forgotten or reset since this MEET was " +
		"sent: send it again")
	errCopies = process.ReplyError("ERR the node that is alone has the id of another one that runs, " +
		"as its files were copied: send it CLUSTER RESET HARD first")
	errCopyOfMember = errors.New("the node that is alone has been a member of that cluster, " +
		"and its files do not show it: if they were copied, send it CLUSTER RESET HARD first; " +
		"otherwise FORGET it there")
	errBusy = process.ReplyError("ERR this node is busy with a join, a RESET or a recovery, try again")
)

// meetsSameID reports whether a MEET would bring two running processes with one id together: both
// sides have it, or one is alone and the other's cluster has it. Non-members show no stamps.
func (ms *Membership) meetsSameID(them *nodeInfo) bool {
	if them.isCopy(ms.topology.Self(), ms.runID) {
		return true
	}
	lone, addr := ms.nodeInfo(), them.ListedAt
	if known := ms.topology.Map().Node(them.Node); known != nil && them.Known == 1 {
		lone, addr = *them, ms.addresses.BusAddr(known)
	}
	if lone.Known > 1 || addr == "" {
		return false
	}
	listed := ms.inquire(addr, ms.Bus.CallAddr)
	return listed.isCopy(lone.Node, lone.Run)
}

// MeetOnceAsJoiner joins the node at addr if this node is still alone, and still has the given
// pastOf, unless that is nil.
func (ms *Membership) MeetOnceAsJoiner(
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
		return false, ErrTwoClusters
	}
	if past != nil && *past != me.Past {
		return false, refuse(errLeftSince)
	}
	return ms.joinOnce(ctx, addr, them)
}

// joinOnce asks the node at addr, which them describes, to add this node to its cluster, and moves
// into that cluster. Changes stay blocked for as long as the config file notes an open join.
func (ms *Membership) joinOnce(ctx context.Context, addr string, them nodeInfo) (bool, error) {
	if !ms.agent.Changing.Start() {
		return false, errBusy
	}
	defer ms.agent.Changing.Finish()
	defer func() {
		if !ms.identity.IsJoining() {
			ms.topology.AllowChanges()
		}
	}()
	first, err := ms.beginAttempt(ctx, them)
	if err != nil {
		return false, err
	}
	change, err := ms.joinChange(ctx, addr, them, first)
	if err != nil {
		return false, err
	}
	if err := ms.identity.NoteJoin(identity.OpenJoin{Joining: addr, JoinCluster: them.Cluster,
		JoinNode: them.Node, JoinPeers: slices.Concat(them.Names, them.Peers)}); err != nil {
		return false, err
	}
	done, err := ms.requestJoin(ctx, addr,
		joinRequest{Cluster: them.Cluster, Change: change, MayRefuse: first})
	if ms.identity.IsJoining() { // the outcome is unknown, or the disk is full
		ms.Background(ms.finishJoining)
	}
	return done, err
}

// beginAttempt blocks changes of the map. first says that no earlier request can have added this
// node to a cluster that still exists. Only then may it refuse to join: otherwise it has to go on
// asking until it knows.
func (ms *Membership) beginAttempt(ctx context.Context, them nodeInfo) (first bool, err error) {
	pending := ms.identity.Record().JoinCluster
	// A copy of a cluster's founder that was reset takes it for ended, and may be a member of it.
	first = pending == "" || pending != them.Cluster && slices.Contains(them.EndedClusters, pending)
	if first { // a note that stayed would keep the level, and block changes after the next start
		if err := ms.endJoin(nil); err != nil {
			return false, err
		}
	} else if pending != them.Cluster {
		return false, errBusy
	}
	return first, ms.topology.BlockChanges(ctx)
}

// endJoin notes that no cluster has added this node, and returns why.
func (ms *Membership) endJoin(why error) error {
	return errors.Join(ms.identity.NoteJoin(identity.OpenJoin{}), why)
}

// joinChange returns the change that adds this node to the other one's cluster, or why it cannot
// ask for that now.
func (ms *Membership) joinChange(
	ctx context.Context, addr string, them nodeInfo, first bool,
) (change slotmap.Change, err error) {
	if err := ms.checkCaughtUp(); err != nil {
		return change, err
	}
	if err := ms.addresses.CheckReachable(append(them.Peers, addr)...); err != nil && first {
		return change, refuse(err)
	}
	if err := ms.addresses.ShowHost(ctx, addr); err != nil {
		return change, err
	}
	if err := checkJoinLevels(ms.nodeInfo(), them); err != nil {
		if errors.Is(err, slotmap.ErrLevel) && !them.Listed { // no earlier request can add it now
			return change, ms.endJoin(err)
		}
		return change, err
	}
	// This fails if another node has joined this one: the next attempt finds out who has to move.
	if change, err = ms.topology.Map().Join(); err != nil {
		return change, err
	}
	change.Level = ms.Newest
	if !first {
		return change, nil
	}
	change.Again = ms.hasAbandoned(them.Cluster) && them.Level >= slotmap.LevelThird
	return change, ms.checkFirstRequest(ctx, them)
}

// hasAbandoned reports whether this node has given up a join of that cluster.
func (ms *Membership) hasAbandoned(cluster string) bool {
	return slices.Contains(ms.identity.Record().AbandonedJoins, cluster)
}

// checkFirstRequest returns why this node must not begin to join the other one's cluster.
func (ms *Membership) checkFirstRequest(ctx context.Context, them nodeInfo) error {
	switch m := ms.topology.Map(); {
	case them.Joining:
		// That node adds nobody now. It may be asking this one, and if the outcomes of both requests
		// were unknown, each node would refuse the other for ever.
		return errors.New("the other node is joining a cluster")
	case them.Listed && ms.hasAbandoned(them.Cluster):
		return refuse(errStillListed)
	case LevelWillRise(m, ms.Newest):
		return errors.New("the level is about to rise")
	case ms.own.HasMissedSteps(ctx, ms.topology.MyGroup(m)):
		return refuse(shardgroup.ErrMissedSteps)
	case them.ListedAs == ms.identity.Record().Incarnation: // though this node has not asked
		return refuse(errCopyOfMember)
	}
	if err := ms.checkOpenCluster(them); err != nil {
		return refuse(err)
	}
	return nil
}

// requestJoin sends the request, and ends the open join if the answer tells its outcome. done says
// that this node is in the other cluster.
func (ms *Membership) requestJoin(
	ctx context.Context, addr string, r joinRequest,
) (done bool, err error) {
	m, key, err := ms.callJoin(ctx, addr, r)
	var conflict *slotmap.SlotConflictError
	switch {
	case err == nil && !m.Admitted(r.Change):
		return false, ms.endJoin(refuse(errStillListed))
	case err == nil:
		err = ms.agent.MoveTo(m, key)
		return !ms.identity.IsJoining(), err
	case errors.Is(err, slotmap.ErrForgotten):
		if ms.abandonJoin() == nil {
			return false, refuse(errLeftSince)
		}
	case errors.As(err, &conflict):
		return false, errors.Join(ms.endJoin(nil), ms.giveUpConflictingSlots(ctx, conflict.Slots))
	case r.MayRefuse && notAdmitted(err):
		return false, ms.endJoin(err)
	}
	return false, err
}

// checkCaughtUp returns an error while the map may not describe what this node has. After a start
// it is the saved one at first, which may lack slots and users.
func (ms *Membership) checkCaughtUp() error {
	member, m := ms.topology.MetaMember(), ms.topology.Map()
	switch {
	case member == nil || m.Version < max(member.MaxAppliedVersion(), latestMap(member, m).Version):
		return errors.New("the metadata log is not applied yet")
	case !ms.own.ServesMap(m, ms.topology.MyGroup(m)):
		return errors.New("the group has not opened all of its slots yet")
	}
	return nil
}

// notAdmitted reports whether the other cluster has certainly not added this node.
func notAdmitted(err error) bool {
	var remote *bus.RemoteError
	return errors.Is(err, bus.ErrNotSent) || slotmap.ErrorCode(err) != "" ||
		errors.Is(err, ErrRefused) || errors.As(err, &remote) && remote.Code == codeNotJoined
}

// finishJoining repeats the request to join until it is known whether this node is a member of the
// other cluster, or RESET has made it another node, or an operator ends the join. The node that was
// asked first may have left that cluster, so the others there are asked in turn, and by name too:
// all may have other addresses by now.
func (ms *Membership) finishJoining() {
	if !ms.joining.Start() {
		return
	}
	defer ms.joining.Finish()
	pause := joinRetry
	for turn := 0; process.Sleep(ms.Ctx, pause); turn++ {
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
			_ = ms.giveUpJoin(ms.Ctx) // the next turn shows whether that has worked
			continue
		}
		ctx, cancel := context.WithTimeout(ms.Ctx, process.CallTimeout)
		_, err := ms.MeetOnceAsJoiner(ctx, addr, new(pastOf(me)))
		cancel()
		if errors.Is(err, ErrRefused) {
			ms.Log.Warn("joining failed", "address", addr, "error", err)
			return
		}
		if err != nil {
			ms.Log.Info("joining goes on: the cluster may have this node already", "address", addr,
				"error", err)
		}
	}
}

// giveUpJoin ends a join of unknown outcome when the operator sends FORGET for the node that was
// asked. This node stays alone. The other cluster may list it with the slots that it had then, so a
// new join is refused while that cluster lists it. Map.Admitted catches the case that the contacted
// node has a stale map without this node.
func (ms *Membership) giveUpJoin(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, process.AdminTimeout)
	defer cancel()
	if !ms.Until(ctx, ms.agent.Changing.Start) {
		return errBusy
	}
	defer ms.agent.Changing.Finish()
	j := ms.identity.Record().OpenJoin
	if j.JoinCluster == "" {
		return nil
	}
	ms.Log.Warn("the join is given up; the other cluster may list this node until it forgets it",
		"address", j.Joining, "cluster", j.JoinCluster)
	if err := ms.abandonJoin(); err != nil {
		return fmt.Errorf("ERR %w", err)
	}
	ms.topology.AllowChanges()
	return nil
}

// abandonJoin notes in the config file that the open join has ended, and this node stays alone.
func (ms *Membership) abandonJoin() error {
	return ms.identity.Amend(func(r *identity.Record) {
		r.AbandonedJoins = identity.AppendBounded(r.AbandonedJoins, r.JoinCluster)
		r.OpenJoin = identity.OpenJoin{}
	})
}

// giveUpConflictingSlots begins to give up slots that the other cluster owns too. If this node has
// keys in them the join is refused, and nothing is lost. Clients may write keys until the group has
// released the slots; then it keeps them, and the next attempt to join is refused.
func (ms *Membership) giveUpConflictingSlots(ctx context.Context, slots []slotmap.Range) error {
	machine := ms.own.Machine()
	if machine == nil {
		return errors.New("the group is not running yet")
	}
	for s := range slotmap.SlotsOf(slots) {
		if machine.SlotLen(s) > 0 {
			return fmt.Errorf("%w: both sides own slot %d, and this node has keys in it", ErrRefused, s)
		}
	}
	ms.Log.Info("giving up empty slots that the other cluster owns", "slots", slots)
	_, err := ms.topology.Commit(ctx, ms.topology.MetaMember(), slotmap.BeginHandoff(slots, ""))
	if err != nil {
		return fmt.Errorf("giving up slots: %w", err)
	}
	return errors.New("slots are being given up")
}

// callJoin answers with the map that has this node, and the cluster's key.
func (ms *Membership) callJoin(
	ctx context.Context, addr string, r joinRequest,
) (*slotmap.Map, string, error) {
	pair := newKeyPair()
	r.Public = pair.PublicKey().Bytes()
	body, err := json.Marshal(r)
	if err != nil {
		return nil, "", err
	}
	ctx, cancel := context.WithTimeout(ctx, process.CallTimeout)
	defer cancel()
	answer, err := ms.Bus.CallAddr(ctx, addr, methodJoin, body)
	if errors.Is(err, bus.ErrTooLarge) {
		answer, err = ms.joinInPortions(ctx, addr, body)
	}
	if err != nil {
		return nil, "", decodeError(err)
	}
	return openJoinAnswer(answer, pair, ms.Password())
}
