package membership

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/redoubtdb/redoubt/metaraft"
	"github.com/redoubtdb/redoubt/metaraft/process"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/slotmap"
)

// The cluster's side of a join. join.go tells the whole story.

// serveJoin adds a node to this cluster and answers with the map that has it, and the key.
func (ms *Membership) serveJoin(ctx context.Context, _ bus.Identity, body []byte) ([]byte, error) {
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
		if r.MayRefuse && ms.frontend() != nil { // a node that starts does not know its users
			return nil, refuse(errOpenJoiner)
		}
		return nil, notJoinedError{errOpenJoiner}
	}
	if err := ms.topology.Map().CheckJoinerUsers(r.Change); err != nil && r.MayRefuse {
		return nil, refuse(err)
	}
	if err := ms.addresses.ShowHostTo(ctx, r.Change.Node); err != nil {
		return nil, notJoinedError{err}
	}
	r.Change.Cluster = r.Cluster
	m, err := ms.topology.Change(ctx, r.Change)
	if errors.Is(err, process.ErrChanging) || errors.Is(err, metaraft.ErrNotRun) ||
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
		return nil, process.ErrChanging // this node has moved to another cluster meanwhile
	}
	return sealJoinAnswer(m, me.Key, r.Public, ms.Password())
}

// lastingRefusal returns ErrRefused if the map's error for a joiner lasts until an operator changes
// something, and otherwise nil. A former incarnation that is leaving goes by itself.
func (ms *Membership) lastingRefusal(joiner slotmap.NodeID, err error) error {
	switch former := ms.topology.Map().Node(joiner); {
	case errors.Is(err, slotmap.ErrLibrary), errors.Is(err, slotmap.ErrUsers),
		errors.Is(err, slotmap.ErrSeized):
		return refuse(err)
	case errors.Is(err, slotmap.ErrIncarnation) && former != nil && !former.Leaving:
		return fmt.Errorf("%w: %w: send the cluster FORGET %s first", ErrRefused, err, joiner)
	}
	return nil
}
