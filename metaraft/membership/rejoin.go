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
	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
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
// request, would take the old data for lost, and a recovery would make a second master. The
// operator can still import its keys.

// rejoinLogInterval is the least time between two rounds of attempts whose failures are logged.
const rejoinLogInterval = 10 * time.Second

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
func (ms *Membership) rejoin() {
	var logged time.Time
	for ms.Ctx.Err() == nil && ms.identity.Record().Replaces != "" {
		logDue := time.Since(logged) >= rejoinLogInterval
		answered := ms.addresses.TellPeers() // also learns the peers' new addresses
		others := slices.DeleteFunc(append(ms.addresses.Contacts(), ms.addresses.PeerAddrs()...),
			func(addr string) bool { return slices.Contains(answered, addr) })
		for _, addr := range append(answered, others...) { // each silent machine costs a time-out
			err := ms.rejoinAt(addr)
			if err == nil || ms.Ctx.Err() != nil {
				break
			}
			if logDue {
				logged = time.Now()
				ms.Log.Warn("rejoining the cluster failed, trying on", "peer", addr, "error", err)
			}
		}
		process.Sleep(ms.Ctx, joinRetry)
	}
}

// rejoinAt asks the node at addr to renew this node's incarnation. This node then moves into the
// cluster or, if it has been forgotten, begins anew alone.
func (ms *Membership) rejoinAt(addr string) error {
	if ms.identity.Resetting() {
		return nil // RESET has ended this incarnation, which must not take the place of another
	}
	me := ms.identity.Record()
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
	if !ms.agent.Changing.Start() {
		return errBusy
	}
	defer ms.agent.Changing.Finish()
	if ms.identity.Record().ServerID() != me.ServerID() {
		return nil // a RESET came first: the answer is for the former identity
	}
	if err != nil {
		ms.Log.Warn("the cluster has forgotten this node: it begins anew, alone")
		return ms.agent.BeginAnew(false)
	}
	return ms.agent.MoveTo(m, me.Key)
}

// confirmIncarnation makes a provisional incarnation final, if the node at addr can have the map
// changed. The trial asks to replace the new incarnation by itself. That has no effect, and only a
// committed entry yields the refusal.
func (ms *Membership) confirmIncarnation(addr string, me *identity.Record) error {
	if !me.Provisional() {
		return nil
	}
	trial := rejoinRequest{Node: me.Node, Old: me.Incarnation, Incarnation: me.Incarnation}
	_, err := ms.askRejoin(addr, trial)
	if err != nil && !errors.Is(err, slotmap.ErrIncarnation) && !errors.Is(err, slotmap.ErrNoNode) {
		return err
	}
	if err := ms.identity.MakeFinal(); err != nil {
		if !persistence.IsDiskFull(err) {
			ms.Fail(err)
		}
		return err
	}
	if ms.identity.Record().ServerID() != me.ServerID() {
		return errBusy // a RESET came first
	}
	return nil
}

// logOutdated says once that the cluster has replaced all incarnations that this node knows of.
func (ms *Membership) logOutdated() {
	me := ms.identity.Record()
	if ms.outdated.Swap(me.Incarnation) != me.Incarnation {
		ms.Log.Error("this node's files are out of date, and it cannot rejoin: the cluster knows it "+
			"under a later incarnation. If that runs elsewhere, stop this process. Otherwise put back "+
			"the newest files; or FORGET this node on another one, which deletes its keys, "+
			"and add it again", "id", me.Node)
	}
}

// askForAll sends a rejoinRequest for each incarnation by which the cluster may know this node,
// until one matches. If the disk was lost again before an answer came, it is unknown which earlier
// request took effect; and a recovery may have missed the latest one.
func (ms *Membership) askForAll(addr string, me *identity.Record) (m *slotmap.Map, err error) {
	r := rejoinRequest{Node: me.Node, Incarnation: me.Incarnation}
	for _, r.Old = range append([]string{me.Replaces}, me.LostToo...) {
		m, err = ms.askRejoin(addr, r)
		if !errors.Is(err, slotmap.ErrIncarnation) {
			break
		}
	}
	return m, err
}

func (ms *Membership) askRejoin(addr string, r rejoinRequest) (*slotmap.Map, error) {
	body, err := json.Marshal(r)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ms.Ctx, process.CallTimeout)
	defer cancel()
	answer, err := ms.Bus.CallMember(ctx, addr, methodRejoin, body)
	if err != nil {
		return nil, decodeError(err)
	}
	return slotmap.Decode(answer)
}

// serveRejoin renews a member's incarnation.
func (ms *Membership) serveRejoin(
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
