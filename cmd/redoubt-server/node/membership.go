package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/redoubtdb/redoubt/metaraft"
	"github.com/redoubtdb/redoubt/metaraft/identity"
	"github.com/redoubtdb/redoubt/resp/server"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/slotmap"
)

// membership is how this node comes into a cluster and leaves it.
type membership struct {
	*process
	identity  *identity.Identity
	topology  *topology
	addresses *addresses
	own       *ownGroup
	groups    *groups
	joining   busy         // while finishJoining runs
	searching busy         // while findNewerMap asks the peers in turn
	portions  portions     // of another node's request to join
	outdated  atomic.Value // the incarnation for which logOutdated has logged

	frontend func() *server.Server // knows the users; returns nil while the node starts
}

// newMembership starts nothing: see handleCalls and resume.
func newMembership(
	p *process, i *identity.Identity, t *topology, v *addresses, gs *groups,
	frontend func() *server.Server,
) *membership {
	return &membership{
		process: p, identity: i, topology: t, addresses: v, own: gs.own, groups: gs,
		frontend: frontend,
	}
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
	ms.bus.HandleReturning(methodCallBack, ms.serveCallBack)
	ms.bus.Handle(methodRemoved, ms.serveRemoved)
	ms.bus.HandleReturning(methodMetaState, ms.serveMetaState) // forgotten nodes may ask too
}

// untilJoined is until, for as long as one attempt to join may take.
func (ms *membership) untilJoined(ctx context.Context, cond func() bool) bool {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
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

// resume continues what a crash or a lost disk interrupted, and tells the cluster
// where this process listens now.
func (ms *membership) resume() {
	joining := ms.identity.Record().Joining != ""
	ms.background(func() {
		if joining {
			ms.finishJoining()
		}
		ms.rejoin()
		ms.addresses.publishAddress()
	})
}
