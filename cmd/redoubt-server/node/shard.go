package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/metaraft/agent"
	"github.com/redoubtdb/redoubt/metaraft/topology"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/resp/server"
	"github.com/redoubtdb/redoubt/shardgroup"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

// shard is the frontend's view of this node's own data group.
type shard struct {
	*agent.OwnGroup
	stale  func() bool // replica-read-consistency stale
	awaits func() bool // no keys may be served yet
	sleep  *debugSleep // commands wait for its end

	topology    *topology.Topology
	nodeTimeout func() time.Duration

	shownUp atomic.Uint64 // the Proposer of the member whose link was up
}

var (
	_ server.Shard = (*shard)(nil)
	_ server.Proof = (*shardgroup.Group)(nil)
)

// serving returns the group for a command with keys, nil if there is none that may run it.
func (s *shard) serving() *shardgroup.Group {
	s.sleep.awaitEnd()
	if s.awaits() {
		return nil
	}
	return s.Member()
}

// Do implements server.Shard.
func (s *shard) Do(_ context.Context, r *fsm.Request) error {
	g := s.serving()
	if g == nil {
		return server.ErrNotRun
	}
	return translate(g.Do(r))
}

// Submit implements server.Submitter.
func (s *shard) Submit(_ context.Context, requests []*fsm.Request, tell []func(err error)) {
	if g := s.serving(); g != nil {
		g.Submit(requests, tell)
		return
	}
	for _, f := range tell {
		f(shardgroup.ErrNotLeading)
	}
}

// Outcome implements server.Submitter.
func (*shard) Outcome(err error) error { return translate(err) }

// TakesLong implements server.Preparer.
func (s *shard) TakesLong(op *fsm.Op) bool {
	g := s.Member()
	return g != nil && g.TakesLong(op)
}

// Prepare implements server.Preparer.
func (s *shard) Prepare(ctx context.Context, op *fsm.Op, reserve func()) {
	if g := s.Member(); g != nil {
		g.Prepare(ctx, op, reserve)
	}
}

// Read implements server.Shard.
func (s *shard) Read(ctx context.Context, op *fsm.Op, w *resp.Writer, o server.ReadOptions) error {
	g := s.serving()
	switch {
	case g == nil:
		return server.ErrNotRun
	case o.Replica && !g.Leading():
		if s.mayBeStale(g) {
			return translate(g.ReadStale(ctx, op, w))
		}
		index, err := g.ReadReplica(ctx, op, w, readIndexOf(g, o.ReadIndex))
		if o.ReadIndex != nil {
			*o.ReadIndex = server.ReadIndex{Member: g.Proposer(), Index: index}
		}
		return translate(err)
	}
	return translate(g.Read(ctx, op, w))
}

// mayBeStale reports whether a member that does not lead may answer with whatever it has. One that
// clients take for the master may not, whatever is configured for replicas.
func (s *shard) mayBeStale(g *shardgroup.Group) bool {
	return s.stale() && !s.shownAsMaster(g)
}

// shownAsMaster reports whether clients may take this node for the master of g: it is elected, or
// the map names no other. It need not be ready to lead.
func (s *shard) shownAsMaster(g *shardgroup.Group) bool {
	master := s.topology.Map().Group(g.ID()).Master()
	return master == "" || master == s.topology.Self() || g.Replica().IsLeader()
}

// trustedTime is server.Deps.Time. A node without a group has only its own clock.
func (s *shard) trustedTime(wall int64) int64 {
	if g := s.Member(); g != nil {
		return g.TrustedTime(wall)
	}
	return wall
}

// Peek implements server.Peeker.
func (s *shard) Peek(op *fsm.Op, w *resp.Writer, now int64) (server.Proof, uint64) {
	g := s.serving()
	if g == nil {
		return nil, 0
	}
	term, ok := g.Peek(op, w, now)
	if !ok {
		return nil, 0
	}
	return g, term
}

// readIndexOf returns the read index in a if the member g obtained it, otherwise 0.
func readIndexOf(g *shardgroup.Group, a *server.ReadIndex) uint64 {
	if a == nil || a.Member != g.Proposer() {
		return 0
	}
	return a.Index
}

// PeekReplica implements server.Peeker.
func (s *shard) PeekReplica(op *fsm.Op, w *resp.Writer, a server.ReadIndex) bool {
	g := s.serving()
	if g == nil || g.Leading() {
		return false
	}
	index := readIndexOf(g, &a)
	return (index > 0 || s.mayBeStale(g)) && g.PeekReplica(op, w, index)
}

// Prefetch implements server.Peeker.
func (s *shard) Prefetch(database uint32, keys [][]byte) {
	if g := s.Member(); g != nil && g.Machine() != nil {
		g.Machine().Prefetch(database, keys)
	}
}

// Watch implements server.Shard.
func (s *shard) Watch(ctx context.Context, database uint32, key []byte) (fsm.Watch, error) {
	g := s.serving()
	if g == nil {
		return fsm.Watch{}, server.ErrNotRun
	}
	w, err := g.Watch(ctx, database, key)
	return w, translate(err)
}

// WatchWhole implements server.Shard.
func (s *shard) WatchWhole(
	ctx context.Context, database uint32, key []byte,
) (fsm.Watch, error) {
	g := s.serving()
	if g == nil {
		return fsm.Watch{}, server.ErrNotRun
	}
	w, err := g.WatchWhole(ctx, database, key)
	return w, translate(err)
}

// Opened implements server.Gates.
func (s *shard) Opened(slot uint16) bool {
	machine := s.Machine()
	if machine == nil {
		return true
	}
	gate, _ := machine.Gate(slot)
	return gate != fsm.GateNone
}

// Empty implements server.Gates.
func (s *shard) Empty(slot uint16) bool {
	machine := s.Machine()
	return machine == nil || machine.SlotLen(slot) == 0
}

// Held implements server.Shard.
func (s *shard) Held() bool {
	g := s.Member()
	return g != nil && g.Held() != 0
}

// Busy implements server.Scripts.
func (s *shard) Busy() bool {
	g := s.Member()
	return g != nil && g.Busy()
}

// OOM implements server.Memory.
func (s *shard) OOM() string {
	if g := s.Member(); g != nil {
		return g.OOM()
	}
	return ""
}

// RunningScript implements server.Scripts.
func (s *shard) RunningScript() (command [][]byte, since time.Duration) {
	if g := s.Member(); g != nil {
		return g.RunningScript()
	}
	return nil, 0
}

// KillScript implements server.Scripts.
func (s *shard) KillScript() bool {
	g := s.Member()
	return g != nil && g.KillScript()
}

// Leader implements server.Shard.
func (s *shard) Leader() slotmap.NodeID {
	if leader := s.KnownLeader(); leader != "" {
		return leader
	}
	return s.unreachableLeader()
}

// LeaderUnreachable implements server.CutDetector.
func (s *shard) LeaderUnreachable() bool {
	return s.KnownLeader() == "" && s.unreachableLeader() != ""
}

// detectionTimeouts is how many node time-outs it takes at most until the map shows a dead node as
// failed, an election of the metadata group included.
const detectionTimeouts = 3

// unreachableLeader returns the map's leader if this member has not heard one for long, and the
// cluster still reaches that node; else "". Probably only the link between the two is cut.
func (s *shard) unreachableLeader() slotmap.NodeID {
	g, m := s.Member(), s.topology.Map()
	if g == nil || m.Group(g.ID()) == nil ||
		g.Replica().LeaderSilence() < detectionTimeouts*s.nodeTimeout() ||
		!s.topology.GetsMapUpdates(slotmap.LastingSilence*s.nodeTimeout()) {
		return ""
	}
	leader := m.Node(m.Group(g.ID()).Leader)
	if leader == nil || leader.Failed || leader.ID == s.topology.Self() || masterLostData(m, g) {
		return ""
	}
	return leader.ID
}

// masterLostData reports whether the map's leader of g has come back without its data: g knows it
// only under another incarnation. It cannot lead before another leader has added it again.
func masterLostData(m *slotmap.Map, g *shardgroup.Group) bool {
	master, c := m.Node(m.Group(g.ID()).Master()), g.Replica().Configuration()
	if master == nil {
		return false
	}
	_, added := c.Find(master.ServerID())
	return !added && slices.ContainsFunc(c.Servers, func(s replica.Server) bool {
		id, _, _ := slotmap.SplitServerID(s.ID)
		return id == master.ID && !slotmap.IsWitnessID(s.ID)
	})
}

// redirectTime is how long a master that was told to stop stays after it has transferred
// leadership.
const redirectTime = 300 * time.Millisecond

// redirect leaves the frontend time to send clients to the new master, if there is one. Client
// libraries that find the port closed keep retrying it for up to half a second.
func (s *shard) redirect(ctx context.Context) {
	if s.Leading() || s.KnownLeader() == "" {
		return
	}
	t := time.NewTimer(redirectTime)
	defer t.Stop()
	select {
	case <-t.C:
	case <-ctx.Done():
	}
}

// translate turns the group's errors into the frontend's.
func translate(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, shardgroup.ErrNotOwned):
		return server.ErrNotOwned
	case errors.Is(err, shardgroup.ErrBusy):
		return fmt.Errorf("%w: %w", server.ErrBusy, err)
	case errors.Is(err, shardgroup.ErrDismissed):
		return server.ErrDismissed
	case errors.Is(err, shardgroup.ErrNoSpace):
		return fmt.Errorf("%w: %w", server.ErrNoSpace, err)
	case errors.Is(err, shardgroup.ErrNotRun):
		return fmt.Errorf("%w: %w", server.ErrNotRun, err)
	}
	return fmt.Errorf("%w: %w", server.ErrIndeterminate, err)
}
