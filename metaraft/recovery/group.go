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

	"github.com/redoubtdb/redoubt/metaraft/identity"
	"github.com/redoubtdb/redoubt/metaraft/process"
	"github.com/redoubtdb/redoubt/shardgroup"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

// The commands for one data group, as its origin runs them. doc.go lists the steps.

const (
	// changeTimeout bounds a change of the map.
	changeTimeout = 10 * time.Second
	// leadTimeout is how long COMMIT waits for the successor's master. A large seed loads longer.
	leadTimeout = 10 * time.Second
)

// Topology is what the recovery of one group needs of the metadata group.
type Topology interface {
	Self() slotmap.NodeID
	Map() *slotmap.Map
	Changed() <-chan struct{}
	Change(ctx context.Context, c slotmap.Change) (*slotmap.Map, error)
}

// GroupDeps is what a Group is made of.
type GroupDeps struct {
	Topology    Topology
	Seeds       *Seeds
	Member      func() *shardgroup.Group // this node's data member; nil while none runs
	Newest      slotmap.Level            // the highest level that this node knows
	NodeTimeout func() time.Duration
	Logger      *slog.Logger
}

// Group is this node's side of recoveries of one data group.
type Group struct {
	dep  GroupDeps
	bus  *bus.Bus                  // set by Handle
	plan atomic.Pointer[groupPlan] // that this process has prepared, or is preparing; nil: none
}

// NewGroup returns a Group that answers no calls yet.
func NewGroup(d GroupDeps) *Group { return &Group{dep: d} }

// groupPlan is what the origin knows of its plan.
type groupPlan struct {
	id        string
	group     slotmap.GroupID
	interrupt context.CancelCauseFunc // ends PREPARE
	begun     atomic.Bool             // this node's map has had it
	written   atomic.Bool             // the seed is on the disk, and what follows is set

	generation uint64 // Seed.Generation
	lossy      bool   // Seed.Lossy
	lines      []string
}

var (
	errPreparing = errors.New("this node is still preparing a plan: try again later, or CANCEL it")
	errCancelled = errors.New("the plan was cancelled, by a command or because it is out of date: " +
		"a lost node is back, this one was marked as failed, or the group has changed; " +
		"try again from PREPARE")
)

// Prepare seals this node's group, builds a seed, and returns the plan's lines. It replaces an
// earlier plan of this node. After an error the plan is cancelled.
func (r *Group) Prepare(ctx context.Context, lost []slotmap.NodeID) ([]string, error) {
	p, err := r.prepare(ctx, lostNodes{named: lost})
	if err != nil {
		return nil, err
	}
	return p.lines, nil
}

// Takeover is Prepare and Commit, for a plan that gives up only what failed nodes have. The error
// is ErrHasMaster if there is nothing to recover.
func (r *Group) Takeover(ctx context.Context) error {
	p, err := r.prepare(ctx, lostNodes{allFailed: true})
	if err != nil {
		return err
	}
	if p.lossy {
		r.abandon(ctx, p)
		return fmt.Errorf("TAKEOVER would lose more than the failed nodes had (%s): "+
			"to accept that, use CLUSTER RECOVER PREPARE", strings.Join(p.lines[1:], "; "))
	}
	if err = r.Commit(ctx, p.id); err != nil {
		r.abandon(ctx, p)
	}
	return err
}

func (r *Group) prepare(ctx context.Context, lost lostNodes) (*groupPlan, error) {
	g := r.dep.Topology.Map().GroupOf(r.dep.Topology.Self())
	if g == nil {
		return nil, errNoMember
	}
	ctx, interrupt := context.WithCancelCause(ctx)
	defer interrupt(nil)
	p := &groupPlan{id: identity.NewID(), group: g.ID, interrupt: interrupt}
	earlier := r.plan.Load()
	if earlier != nil && !earlier.written.Load() {
		return nil, errPreparing
	}
	m, err := r.begin(ctx, p, earlier, lost)
	if err == nil {
		err = r.build(ctx, p, m)
	}
	if err != nil {
		if cause := context.Cause(ctx); errors.Is(cause, errCancelled) {
			err = cause
		}
		r.abandon(ctx, p)
		return nil, err
	}
	r.dep.Logger.Warn("a recovery is prepared", "plan", strings.Join(p.lines, "; "))
	return p, nil
}

// build writes the seed. m is a map in which the group is sealed for the plan.
func (r *Group) build(ctx context.Context, p *groupPlan, m *slotmap.Map) error {
	g := m.Group(p.group)
	survivors := slices.DeleteFunc(holders(m, g), func(n *slotmap.Node) bool {
		return slices.Contains(g.Recovery.Lost, n.ID)
	})
	seed, err := r.dep.Seeds.Load(ctx, p.id, g, survivors)
	if err == nil {
		err = seed.Write(m)
	}
	if err != nil {
		return fmt.Errorf("%w; the plan is cancelled", err)
	}
	if !r.dep.Topology.Map().Group(p.group).SealedFor(p.id) {
		r.dep.Seeds.remove(seed.store)
		return errCancelled
	}
	head := fmt.Sprintf("plan %s: a successor of group %s, with master %s", p.id, g.ID,
		g.Recovery.Origin)
	if lost := g.Recovery.Lost; len(lost) > 0 {
		head += fmt.Sprintf("; %s can return to it only empty", joinIDs(lost))
	}
	p.generation, p.lossy, p.lines = seed.Generation, seed.Lossy, []string{head}
	for _, line := range seed.Lines {
		p.lines = append(p.lines, slotsOf(m, g)+": "+line)
	}
	p.lines = append(p.lines, batchLines(m, seed.Lines)...)
	p.written.Store(true)
	return nil
}

// abandon drops this node's plan, and cancels it in the map. If that fails, Run does it.
func (r *Group) abandon(ctx context.Context, p *groupPlan) {
	if r.plan.CompareAndSwap(p, nil) && r.dep.Topology.Map().Group(p.group).SealedFor(p.id) {
		_, _ = r.change(context.WithoutCancel(ctx), slotmap.CancelRecovery(p.group, p.id))
	}
}

// Commit carries out the plan that this node has prepared. It may be repeated.
func (r *Group) Commit(ctx context.Context, id string) error {
	m, p := r.dep.Topology.Map(), r.plan.Load()
	switch g := groupOfPlan(m, id); {
	case g == nil:
		return unknownPlan(id)
	case g.Seed == id:
		return nil
	case g.Recovery.Origin != r.dep.Topology.Self():
		return errors.New(Advice(m, g))
	case p == nil || p.id != id:
		return errCancelled
	case !p.written.Load():
		return errPreparing
	default:
		if err := r.checkStillLost(ctx, m, g); err != nil {
			return err
		}
	}
	m, err := r.change(ctx, slotmap.FinishRecovery(p.group, id, p.generation))
	if err != nil {
		return fmt.Errorf("%w; the plan may still be carried out: repeat the command to see", err)
	}
	r.plan.CompareAndSwap(p, nil)
	if g := m.Group(p.group); g == nil || g.Seed != id {
		return errCancelled
	}
	r.dep.Logger.Warn("the group is recovered; what only the lost nodes had is lost",
		"plan", strings.Join(p.lines, "; "))
	ctx, cancel := context.WithTimeout(ctx, leadTimeout)
	defer cancel()
	for !r.hasReported(p.group) && process.Sleep(ctx, retryInterval/10) {
	}
	return nil
}

// hasReported reports whether the map names a master of a group.
func (r *Group) hasReported(id slotmap.GroupID) bool {
	g := r.dep.Topology.Map().Group(id)
	return g == nil || g.Leader != ""
}

// Cancel gives up a plan of any node. Without an id it is the plan for this node's group.
func (r *Group) Cancel(ctx context.Context, id string) error {
	m, err := r.change(ctx, slotmap.NoChange())
	if err != nil {
		return fmt.Errorf("nothing is cancelled: this node has no plan for the whole cluster, and "+
			"cannot learn whether a group has one: %w", err)
	}
	if g := m.GroupOf(r.dep.Topology.Self()); id == "" && g != nil && g.Recovery != nil {
		id = g.Recovery.Plan
	}
	if id == "" {
		return errors.New("no recovery of this node's group is under way")
	}
	g := groupOfPlan(m, id)
	if g == nil {
		return unknownPlan(id)
	}
	if m, err = r.change(ctx, slotmap.CancelRecovery(g.ID, id)); err != nil {
		return err
	}
	if groupOfPlan(m, id) != nil {
		return committedPlan(id)
	}
	if p := r.plan.Load(); p != nil && p.id == id {
		r.forget(p)
	}
	return nil
}

// forget drops a plan that the map has ended.
func (r *Group) forget(p *groupPlan) {
	r.plan.CompareAndSwap(p, nil)
	p.interrupt(errCancelled)
}

// groupOfPlan returns the group that a plan seals, or has founded; nil if there is none.
func groupOfPlan(m *slotmap.Map, id string) *slotmap.Group {
	for _, g := range m.Groups() {
		if g.SealedFor(id) || id != "" && g.Seed == id {
			return g
		}
	}
	return nil
}

func committedPlan(id string) error { return fmt.Errorf("too late: plan %s is committed", id) }

func unknownPlan(id string) error {
	return fmt.Errorf("unknown plan %s: it was cancelled, or is out of date; PREPARE a new one", id)
}

func (r *Group) change(ctx context.Context, c slotmap.Change) (*slotmap.Map, error) {
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	m, err := r.dep.Topology.Change(ctx, c)
	if err != nil {
		return nil, fmt.Errorf("the metadata group has not confirmed the change: %w", err)
	}
	return m, nil
}

// Run keeps this node's plan and the map in step. It returns when ctx ends.
func (r *Group) Run(ctx context.Context) {
	for {
		changed := r.dep.Topology.Changed()
		r.dropStale(ctx)
		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-time.After(replica.UntilAligned(time.Second)):
		}
	}
}

// dropStale forgets this node's plan if the map has ended it, and cancels a plan in the map that
// names this node as its origin and that this process does not know.
func (r *Group) dropStale(ctx context.Context) {
	if p := r.plan.Load(); p != nil && p.begun.Load() &&
		!r.dep.Topology.Map().Group(p.group).SealedFor(p.id) {
		r.forget(p)
	}
	self := r.dep.Topology.Self()
	g := r.dep.Topology.Map().GroupOf(self) // before the plan is read: begin sets that first
	if g == nil || g.Recovery == nil || g.Recovery.Origin != self {
		return
	}
	if p := r.plan.Load(); p == nil || p.id != g.Recovery.Plan {
		_, _ = r.change(ctx, slotmap.CancelRecovery(g.ID, g.Recovery.Plan)) // or else next time
	}
}
