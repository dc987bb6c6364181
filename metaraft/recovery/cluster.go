package recovery

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/redoubtdb/redoubt/metaraft"
	"github.com/redoubtdb/redoubt/metaraft/identity"
	"github.com/redoubtdb/redoubt/metaraft/process"
	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/shardgroup"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/slotmap"
)

// How the whole cluster is recovered when its metadata group has lost its majority.
//
// It is a two-phase commit among all survivors. The node that gets the command coordinates, and the
// plan's id is the id of the new cluster. PREPARE does this (cluster_plan.go):
//
//  1. It asks all nodes, and all that their maps list, until no new one appears. It is refused if a
//     node is silent and not named lost, or a survivor reaches a named one.
//  2. Each survivor stores a seal (identity.Seal), the coordinator first. It closes its member of
//     the metadata group, takes no more maps, and speaks only with survivors. Masters serve on.
//  3. It takes the map of the best metadata log, and the newest committed one.
//  4. Each master reports its gates and stages. Each group without one is sealed too, and a
//     surviving member loads a seed, which reports the same.
//  5. It makes the first map (slotmap.Map.Recovered). Each survivor stores that in its seal, and
//     the seeds are written. Nothing is left that needs much time or space.
//
// COMMIT is one write: the coordinator's config file, with the new id and the first map. From then
// on it refuses callers of the old cluster with bus.ErrRecovered. That refusal is the outcome for
// all others (cluster_survivor.go):
//
//   - A node that is sealed for the plan moves into the new cluster too.
//   - A node without data takes the new id, and rejoins under a new incarnation.
//   - Any other node was named lost. It writes a note and ends. Its data do not change.
//
// CANCEL removes the coordinator's seal, and so does its restart. The others ask it, and follow. If
// the coordinator is lost they stay sealed, since it may have committed. Then another PREPARE names
// it lost. That plan's seal covers the first one, which counts again if the second is cancelled.

// Members is the node's part in a recovery of the whole cluster.
type Members interface {
	// Seal stores a seal in place of the present one, nil for none, and closes or opens the members
	// as it says. After an error the present one still counts.
	Seal(*identity.Seal) error
	// ReadMeta calls read with the metadata store of a sealed node.
	ReadMeta(read func(*persistence.GroupStore) error) error
	// Running returns the members of data groups that run here.
	Running() []*shardgroup.Group
	// Enter moves a sealed node into the cluster of first. With found it has the only vote.
	Enter(first *slotmap.Map, found bool) error
	// Rename gives a node without data the id of the cluster that succeeds its own.
	Rename(cluster string) error
}

// ClusterDeps is what a Cluster is made of.
type ClusterDeps struct {
	Identity    *identity.Identity
	Members     Members
	Seeds       *Seeds
	Map         func() *slotmap.Map
	Meta        func() *metaraft.Member    // nil while none runs
	BusAddr     func(*slotmap.Node) string // the newest one known
	NodeTimeout func() time.Duration
	Stop        func(identity.Note) // writes the note, and ends the node
	Logger      *slog.Logger
}

// Cluster is this node's side of recoveries of the whole cluster.
type Cluster struct {
	dep     ClusterDeps
	bus     *bus.Bus // set by Handle
	methods map[string]bus.Handler

	commanding process.Lock                // held while PREPARE, COMMIT or CANCEL runs
	plan       atomic.Pointer[clusterPlan] // that this node coordinates; nil: none

	sealing   process.Lock           // held while the seal is changed
	seed      atomic.Pointer[Seed]   // loaded under the present seal, and not written yet
	successor atomic.Pointer[string] // the cluster in which a peer was last found: see OnRecovered
	stuck     atomic.Pointer[error]  // why follow has last failed; nil: it has not
	wake      chan struct{}          // makes Run look at once; capacity 1
}

// NewCluster returns a Cluster that answers no calls yet.
func NewCluster(d ClusterDeps) *Cluster {
	return &Cluster{
		dep: d, methods: make(map[string]bus.Handler),
		commanding: process.NewLock(), sealing: process.NewLock(),
		wake: make(chan struct{}, 1),
	}
}

// clusterPlan is what the coordinator knows of its plan.
type clusterPlan struct {
	seal      identity.Seal
	lost      []slotmap.NodeID
	interrupt context.CancelFunc // ends PREPARE
}

// settleTimeout is how long COMMIT and CANCEL wait for the other survivors. Those that take longer
// follow by themselves.
const settleTimeout = 5 * time.Second

var errClusterBusy = errors.New("this node is busy with another recovery command, try again")

// Answers reports whether a COMMIT or CANCEL of a plan is for the whole cluster.
func (c *Cluster) Answers(plan string) bool {
	return c.seal() != nil || c.dep.Map().FoundedBy(plan)
}

func (c *Cluster) seal() *identity.Seal { return c.dep.Identity.Record().Seal }

func (c *Cluster) self() slotmap.NodeID { return c.dep.Identity.Record().Node }

// Prepare seals the survivors, makes a plan, and returns its lines. force goes on although the
// metadata group can do without. After an error the plan is cancelled.
func (c *Cluster) Prepare(
	ctx context.Context, named []slotmap.NodeID, force bool,
) (lines []string, err error) {
	if !c.commanding.TryLock() {
		return nil, errClusterBusy
	}
	defer c.commanding.Unlock()
	if p := c.plan.Load(); p != nil {
		return nil, p.seal.Advice()
	}
	survivors, lost, err := c.findSurvivors(ctx, named, force)
	if err != nil {
		return nil, err
	}
	ctx, interrupt := context.WithCancel(ctx)
	defer interrupt()
	p := &clusterPlan{identity.Seal{Plan: identity.NewID(), Survivors: survivors}, lost, interrupt}
	c.plan.Store(p)
	if lines, err = c.build(ctx, p); err != nil {
		_ = c.cancel(context.WithoutCancel(ctx), p) // Run tries again
		return nil, fmt.Errorf("%w; the plan is cancelled", err)
	}
	c.dep.Logger.Warn("a recovery of the whole cluster is prepared",
		"plan", strings.Join(lines, "; "))
	return lines, nil
}

// Commit carries out the plan that this node has prepared. After an error the plan stays.
func (c *Cluster) Commit(ctx context.Context, id string) error {
	if !c.commanding.TryLock() {
		return errClusterBusy
	}
	defer c.commanding.Unlock()
	if c.dep.Map().FoundedBy(id) {
		return nil // the command is repeated
	}
	p, err := c.ownPlan(id)
	if err != nil {
		return err
	}
	if err := c.checkLost(ctx, p.seal.Survivors, p.seal.Plan, p.lost); err != nil {
		return fmt.Errorf("the plan is out of date: %w; mend that and COMMIT it, or CANCEL it", err)
	}
	if err := c.enter(id); err != nil {
		return fmt.Errorf("this node cannot store the plan: %w; COMMIT it again, or CANCEL it", err)
	}
	c.plan.Store(nil)
	ctx, cancel := context.WithTimeout(ctx, settleTimeout)
	defer cancel()
	for !c.hasSettled(ctx, p) && process.Sleep(ctx, followInterval) {
	}
	return nil
}

// hasSettled reports whether the lost nodes can be forgotten on any survivor: all know the metadata
// leader, that has its voters, and the groups have reported their masters.
func (c *Cluster) hasSettled(ctx context.Context, p *clusterPlan) bool {
	m, meta := c.dep.Map(), c.dep.Meta()
	leaderless := func(n *slotmap.Node) bool {
		g := m.GroupOf(n.ID)
		return g != nil && (g.Leader == "" || slices.Contains(p.lost, g.Leader))
	}
	if meta == nil || meta.Pending() != "" || slices.ContainsFunc(p.seal.Survivors, leaderless) {
		return false
	}
	all, err := askAll[nodeStatus](ctx, c, p.seal.Survivors, methodStatus, request{})
	return err == nil &&
		!slices.ContainsFunc(all, func(s nodeStatus) bool { return s.Leader == "" })
}

// Cancel undoes the plan that this node has prepared, or is preparing. id may be empty.
func (c *Cluster) Cancel(ctx context.Context, id string) error {
	p, err := c.ownPlan(id)
	if err != nil {
		return err
	}
	p.interrupt()
	if !c.commanding.LockBefore(ctx) {
		return errClusterBusy
	}
	defer c.commanding.Unlock()
	if c.dep.Identity.Record().Cluster == p.seal.Plan {
		return committedPlan(p.seal.Plan)
	}
	if err := c.cancel(ctx, p); err != nil {
		return fmt.Errorf("the survivors stay sealed until this node can write: %w", err)
	}
	return nil
}

// cancel removes this node's seal, which decides the outcome, and then those of the others.
func (c *Cluster) cancel(ctx context.Context, p *clusterPlan) error {
	c.plan.Store(nil)
	if err := c.unseal(p.seal.Plan); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, settleTimeout)
	defer cancel()
	_, _ = askAll[struct{}](ctx, c, p.seal.Survivors, methodFollow, request{})
	return nil
}

// ownPlan returns the plan with that id, or any for "", if this node coordinates it.
func (c *Cluster) ownPlan(id string) (*clusterPlan, error) {
	p, seal := c.plan.Load(), c.seal()
	switch {
	case p != nil && (id == "" || id == p.seal.Plan):
		return p, nil
	case c.dep.Map().FoundedBy(id):
		return nil, committedPlan(id)
	case seal != nil && (id == "" || id == seal.Plan):
		return nil, seal.Advice()
	}
	return nil, unknownPlan(id)
}

// askAll calls a method on nodes at once, and returns their answers in the same order. It fails if
// one call does.
func askAll[A any](
	ctx context.Context, c *Cluster, nodes []*slotmap.Node, method string, r request,
) ([]A, error) {
	answers, errs := askEach[A](ctx, c, nodes, method, r)
	for i, err := range errs {
		if err != nil {
			return nil, fmt.Errorf("node %s: %w", nodes[i].ID, err)
		}
	}
	return answers, nil
}

// askEach is askAll with an error for each node.
func askEach[A any](
	ctx context.Context, c *Cluster, nodes []*slotmap.Node, method string, r request,
) ([]A, []error) {
	return process.AskAll(nodes, func(n *slotmap.Node) (A, error) {
		return askNode[A](ctx, c, n, method, r)
	})
}
