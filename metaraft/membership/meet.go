package membership

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"strconv"
	"sync/atomic"

	"github.com/redoubtdb/redoubt/metaraft/process"
	"github.com/redoubtdb/redoubt/metaraft/topology"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/slotmap"
)

// CLUSTER MEET: which of two nodes has to join the other. join.go tells the whole story.

// invitation asks a node that is alone to join the inviter's cluster.
type invitation struct {
	Contact string  `json:"contact"`        // bus address
	Past    *uint32 `json:"past,omitempty"` // that the invited node must still have; see pastOf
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
// after SettleTimeout; the meeting then goes on, and a refusal is only logged.
func (ms *Membership) Meet(ctx context.Context, host string, port, busPort int) error {
	mt, err := ms.BeginMeeting(ctx, MeetAddr(host, port, busPort))
	if mt == nil || mt.other == "" {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, process.SettleTimeout)
	defer cancel()
	mt.over.Store(ms.Until(ctx, func() bool { return len(mt.refusal) > 0 || ms.hasMet(ctx, mt) }))
	if len(mt.refusal) == 0 {
		return nil
	}
	if err = <-mt.refusal; errors.Is(err, ErrTwoClusters) {
		return ErrTwoClusters
	}
	return fmt.Errorf("ERR %w", err)
}

// MeetAddr is the bus address that the arguments of MEET name.
func MeetAddr(host string, port, busPort int) string {
	return net.JoinHostPort(host, strconv.Itoa(cmp.Or(busPort, port+topology.BusPortOffset)))
}

// hasMet reports whether this node and the other one both know that they are in one cluster. If
// the two have just founded it, both must also have the level to which it rises at once.
func (ms *Membership) hasMet(ctx context.Context, mt *meeting) bool {
	m := ms.topology.Map()
	if m.Node(mt.other) == nil {
		return false
	}
	them, err := ms.askNodeInfo(ctx, mt.addr)
	if err != nil || them.Cluster != m.ClusterID {
		return false
	}
	return len(m.Nodes()) != 2 || min(m.Level, them.Level) >= min(ms.Newest, them.Newest)
}

// BeginMeeting starts a meeting. An address that does not answer is tried for the handshake
// time-out and then given up, as in Redis. With a node of the same cluster, which may have moved,
// only addresses are exchanged, and the result is nil.
func (ms *Membership) BeginMeeting(ctx context.Context, addr string) (*meeting, error) {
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
		switch err := ms.addresses.SwapAddresses(ctx, addr, process.CallTimeout); {
		case err == nil:
			return nil, nil
		case bus.IsCopy(err):
			return nil, fmt.Errorf("ERR one of the two nodes was copied: %w", err)
		}
	}
	if refusal != nil {
		ms.Log.Warn("meeting refused", "address", addr, "error", refusal)
		if errors.Is(refusal, errNoNodePassword) {
			ms.tellRefusal(ctx, addr)
		}
		return nil, refusal
	}
	mt := &meeting{addr: addr, other: them.Node, refusal: make(chan error, 1),
		ownPast: before.Past, otherPast: them.Past}
	ms.Background(func() { ms.meet(mt) })
	return mt, nil
}

// checkMeet returns why this node and the other one can never meet as they are, nil if they can. If
// the other one has to join, it will call this node as a non-member.
func (ms *Membership) checkMeet(addr string, them nodeInfo) error {
	me := ms.nodeInfo()
	switch {
	case me.Cluster == them.Cluster:
		return nil
	case me.Known > 1 && them.Known > 1:
		return ErrTwoClusters
	}
	if err := ms.addresses.CheckReachable(append(them.Peers, addr)...); err != nil {
		return process.ReplyError("ERR " + err.Error())
	}
	if err := checkMeetLevels(me, them); err != nil {
		return process.ReplyError("ERR " + err.Error())
	}
	if err := ms.checkOpenCluster(them); err != nil && me.mustJoin(them) {
		return process.ReplyError("ERR " + err.Error())
	}
	if err := ms.AdmitNonMember(callerAt(addr)); err != nil {
		return process.ReplyError("ERR " + err.Error())
	}
	if err := ms.AdmitOpenCall(callerAt(addr), methodJoin); err != nil {
		return fmt.Errorf("ERR %w", err)
	}
	return nil
}

// tellRefusal invites a node that is going to be refused, so that its log too says what to set.
func (ms *Membership) tellRefusal(ctx context.Context, addr string) {
	ctx, cancel := context.WithTimeout(ctx, ms.ContactTimeout())
	defer cancel()
	_ = ms.invite(ctx, addr, nil)
}

// meet retries meetOnce until this node and the other one are in one cluster. A refusal, the
// handshake time-out or a RESET ends it.
func (ms *Membership) meet(mt *meeting) {
	ctx, cancel := context.WithTimeout(ms.Ctx, max(minHandshake, 5*ms.NodeTimeout()))
	defer cancel()
	me := ms.identity.Record().ServerID()
	for me == ms.identity.Record().ServerID() && !mt.over.Load() {
		done, err := ms.meetOnce(ctx, mt, me)
		if done {
			return
		}
		if errors.Is(err, ErrRefused) {
			mt.refusal <- err
		} else if process.Sleep(ctx, joinRetry) {
			continue
		}
		ms.Log.Warn("meeting failed", "address", mt.addr, "error", err)
		return
	}
}

// meetOnce makes one attempt to meet, unless the meeting is over or this node no longer has
// serverID. done means that nothing is left to do.
func (ms *Membership) meetOnce(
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
		if mt.other == "" { // BeginMeeting has not reached it, and either node may have moved
			_ = ms.addresses.SwapAddresses(ctx, mt.addr, process.CallTimeout)
		}
		return true, nil
	case me.Known > 1 && them.Known > 1:
		return false, refuse(ErrTwoClusters)
	case me.Past != mt.ownPast, them.Known == 1 && them.Past != mt.otherPast:
		return false, refuse(errLeftSince)
	case me.mustJoin(them):
		return ms.joinOnce(ctx, mt.addr, them)
	}
	return false, ms.invite(ctx, mt.addr, &them.Past)
}

// invite tells the node at addr to join this one's cluster. The next attempt to meet shows whether
// it has.
func (ms *Membership) invite(ctx context.Context, addr string, past *uint32) error {
	contact, err := ms.contactFor(ctx, addr)
	if err != nil {
		return err
	}
	body, err := json.Marshal(invitation{Contact: contact, Past: past})
	if err != nil {
		return err
	}
	_, err = ms.Bus.CallAddr(ctx, addr, methodInvite, body)
	switch err = decodeError(err); {
	case errors.Is(err, ErrRefused):
		return fmt.Errorf("the node at %s cannot join, and says: %w", addr, err)
	case err != nil:
		return fmt.Errorf("inviting: %w", err)
	}
	return fmt.Errorf("invited to call this node at %s, but it has not joined", contact)
}

// serveInvite lets this node join the inviter.
func (ms *Membership) serveInvite(
	ctx context.Context, _ bus.Identity, body []byte,
) ([]byte, error) {
	var inv invitation
	if err := json.Unmarshal(body, &inv); err != nil {
		return nil, fmt.Errorf("malformed invitation: %w", err)
	}
	if ms.frontend() == nil { // checkOpenCluster could refuse wrongly
		return nil, errors.New("the node is still starting")
	}
	ctx, cancel := context.WithTimeout(ctx, process.CallTimeout)
	defer cancel()
	_, err := ms.MeetOnceAsJoiner(ctx, inv.Contact, inv.Past)
	if errors.Is(err, bus.ErrDenied) {
		ms.Log.Warn("meeting refused", "address", inv.Contact, "error", err)
	}
	return nil, err
}

// contactFor is this node's bus address as the node at addr reaches it.
func (ms *Membership) contactFor(ctx context.Context, addr string) (string, error) {
	if err := ms.addresses.ShowHost(ctx, addr); err != nil {
		return "", err
	}
	me := ms.topology.Map().Node(ms.topology.Self())
	if me == nil {
		return "", topology.ErrNotInMap
	}
	return me.BusAddr(), nil
}
