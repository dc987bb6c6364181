package membership

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/redoubtdb/redoubt/metaraft"
	"github.com/redoubtdb/redoubt/metaraft/agent"
	"github.com/redoubtdb/redoubt/metaraft/identity"
	"github.com/redoubtdb/redoubt/metaraft/process"
	"github.com/redoubtdb/redoubt/metaraft/topology"
	"github.com/redoubtdb/redoubt/resp/server"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Membership is how this node comes into a cluster and leaves it.
type Membership struct {
	*process.Process
	identity  *identity.Identity
	topology  *topology.Topology
	addresses *topology.Addresses
	own       *agent.OwnGroup
	agent     *agent.Agent
	runID     string       // random id of this process, see nodeInfo.isCopy
	joining   process.Busy // while finishJoining runs
	searching process.Busy // while findNewerMap asks the peers in turn
	portions  portions     // of another node's request to join
	outdated  atomic.Value // the incarnation for which logOutdated has logged

	frontend func() *server.Server // knows the users; returns nil while the node starts
}

// New starts nothing: see HandleCalls and Resume.
func New(
	p *process.Process, i *identity.Identity, t *topology.Topology, v *topology.Addresses,
	ag *agent.Agent, frontend func() *server.Server,
) *Membership {
	return &Membership{
		Process: p, identity: i, topology: t, addresses: v, own: ag.Own, agent: ag,
		runID: identity.NewID(), frontend: frontend,
	}
}

// HandleCalls registers what this node answers on the bus.
func (ms *Membership) HandleCalls() {
	ms.Bus.HandleOpen(topology.MethodNodeInfo, ms.serveNodeInfo)
	ms.Bus.HandleOpen(topology.MethodWho, ms.serveWho)
	ms.Bus.HandleOpen(methodInvite, ms.serveInvite)
	ms.Bus.HandleOpen(methodJoin, ms.serveJoin)
	ms.Bus.HandleOpen(methodPortion, ms.servePortion)
	ms.Bus.HandleOpen(methodWhole, ms.serveWhole)
	ms.Bus.HandleReturning(methodRejoin, ms.serveRejoin)
	ms.Bus.HandleReturning(methodCallBack, ms.serveCallBack)
	ms.Bus.Handle(methodRemoved, ms.serveRemoved)
	ms.Bus.HandleReturning(MethodMetaState, ms.ServeMetaState) // forgotten nodes may ask too
}

// UntilJoined is Until, for as long as one attempt to join may take.
func (ms *Membership) UntilJoined(ctx context.Context, cond func() bool) bool {
	ctx, cancel := context.WithTimeout(ctx, process.CallTimeout)
	defer cancel()
	return ms.Until(ctx, cond)
}

// ChangeForClient is topology.Change, but waits while this node joins a cluster or restarts its
// member of the metadata group. Changes of users and functions are not carried into another
// cluster: it has its own, and the client may have other rights there.
//
// A change whose connection was lost may still arrive until its deadline (bus/late.go). The client
// is answered only then, or the change could undo the one that the client makes next.
func (ms *Membership) ChangeForClient(ctx context.Context, c slotmap.Change) (*slotmap.Map, error) {
	ctx, cancel := context.WithTimeout(ctx, process.AdminTimeout)
	defer cancel()
	if c.Kind.OfUsersOrLibraries() {
		c.Cluster = cmp.Or(c.Cluster, ms.topology.Map().ClusterID)
	}
	for {
		m, err := ms.topology.Change(ctx, c)
		if errors.Is(err, metaraft.ErrUnknownOutcome) && errors.Is(err, bus.ErrConnectionLost) {
			<-ctx.Done()
		}
		if !errors.Is(err, process.ErrChanging) || !ms.UntilJoined(ctx, ms.topology.TakesChanges) {
			return m, err
		}
		if c.Cluster == "" || c.Cluster == ms.topology.Map().ClusterID {
			continue
		}
		if c.Kind == slotmap.KindChangeUsers {
			return nil, slotmap.ErrVersion // the caller decides anew
		}
		return nil, process.ErrChanging
	}
}

// JoiningError says what an operator can do about a join that does not come to an end.
func (ms *Membership) JoiningError() error {
	if seal := ms.identity.Record().Seal; seal != nil {
		return fmt.Errorf("ERR %w", seal.Advice())
	}
	j := ms.identity.Record().OpenJoin
	if j.JoinCluster == "" {
		return process.ErrChanging
	}
	return fmt.Errorf("ERR this node is joining the cluster of %s, "+
		"which may have taken it in already; if that does not end, "+
		"CLUSTER MEET another node there, or CLUSTER FORGET %s to stay alone",
		j.Joining, j.JoinNode)
}

// Resume continues what a crash or a lost disk interrupted, and tells the cluster
// where this process listens now.
func (ms *Membership) Resume() {
	joining := ms.identity.Record().Joining != ""
	ms.Background(func() {
		if joining {
			ms.finishJoining()
		}
		ms.rejoin()
		ms.addresses.PublishAddress()
	})
}
