package server

import (
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/resp/server/cluster"
	"github.com/redoubtdb/redoubt/resp/server/config"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Where a command with keys runs. The map says which group owns its slot (routes). The command runs
// here if this node leads that group, or is a replica of it and the client may read from one;
// otherwise the client is told where to go (route). An op that the group then refuses is routed
// again (redirect). During a failover or a slot's hand-over the command waits first (handover.go).
// On a standalone port the proxy routes instead (standalone.go), and so it does for ops across
// masters (across.go).

// asker is what routing needs to know of a client.
type asker struct {
	readonly bool            // it has sent READONLY
	caller   *cluster.Caller // decides which addresses redirections name
}

func (c *Conn) asker() asker { return asker{readonly: c.session.readonly, caller: &c.caller} }

// routeQuery is what routing needs to know of a command with keys.
type routeQuery struct {
	asker
	slot       uint16
	cross      bool // its keys are in several slots, which it may not use; slot is the first one's
	write      bool
	asking     bool // the client sent ASKING just before
	pubsub     bool // about a channel and no key: every member of the group serves it
	leaderOnly bool // not to be served by a replica, though it is no write
}

// location says where a command is served.
type location uint8

const (
	elsewhere location = iota
	atLeader           // this node, which leads the group
	atReplica          // this node, as a replica
)

// leadership is who leads this node's own group.
type leadership interface {
	Leading() bool
	Leader() slotmap.NodeID
	Held() bool
}

// routes is one version of the map, with what routing on this node derives from it.
type routes struct {
	m        *slotmap.Map
	self     slotmap.NodeID
	group    slotmap.GroupID // this node's group; "" none
	complete bool            // every slot has an owner
	shared   bool            // other groups own slots, and all nodes can serve proxies
	owned    slotBits        // the slots of group that stay with it
	moving   slotBits        // those that are being handed over from or to group

	displaced func(*slotmap.Node) bool // Topology.Displaced

	settled atomic.Bool // the group has the keys of owned, and no others: see awaitKeys
}

// slotBits is a set of slots, small enough to stay in the processor's cache.
type slotBits [slotmap.SlotCount / 64]uint64

func (b *slotBits) has(slot uint16) bool { return b[slot/64]>>(slot%64)&1 == 1 }
func (b *slotBits) add(slot uint16)      { b[slot/64] |= 1 << (slot % 64) }

// routes returns the routes of the present map. They are rebuilt only when the map has changed.
func (s *Server) routes() *routes {
	m, self := s.topology.Map(), s.topology.Self()
	if v := s.seen.Load(); v != nil && v.m == m && v.self == self {
		return v
	}
	v := newRoutes(m, self, s.topology.Displaced)
	s.seen.Store(v)
	return v
}

func newRoutes(m *slotmap.Map, self slotmap.NodeID, displaced func(*slotmap.Node) bool) *routes {
	v := &routes{m: m, self: self, complete: m.State() == slotmap.StateOK, displaced: displaced}
	n := m.Node(self)
	if n == nil {
		return v
	}
	v.group = n.Group
	v.shared = m.Allows(slotmap.LevelThird) && m.Count(v.group) < m.Assigned()
	for _, h := range m.Handoffs() {
		if h.To != "" && (h.From == v.group || h.To == v.group) {
			for slot := range slotmap.SlotsOf([]slotmap.Range{h.Range}) {
				v.moving.add(slot)
			}
		}
	}
	for slot := range slotmap.SlotsOf(m.Ranges(v.group)) {
		if !v.moving.has(slot) {
			v.owned.add(slot)
		}
	}
	return v
}

// owns reports whether a slot is the group's by the map, also while it is being handed over.
func (v *routes) owns(slot uint16) bool { return v.group != "" && v.m.Owner(slot) == v.group }

// route decides where a command with keys is served; if elsewhere, text is the error that says so.
func (s *Server) route(q routeQuery) (where location, text string) {
	return s.routes().route(q, s.shard, &s.cfg.Load().Cluster)
}

func (v *routes) route(
	q routeQuery, own leadership, cfg *config.Cluster,
) (where location, text string) {
	if v.complete && !q.cross && v.owned.has(q.slot) && own.Leading() {
		return atLeader, ""
	}
	owner := v.m.Owner(q.slot)
	switch {
	case owner == "":
		return elsewhere, resp.ErrSlotNotServed
	case q.cross:
		return elsewhere, resp.ErrCrossSlot
	}
	if text := v.down(q, cfg); text != "" {
		return elsewhere, text
	}
	if v.moving.has(q.slot) && own.Leading() {
		return elsewhere, resp.ErrTryAgain // the owner is known once the hand-over ends
	}
	if owner != v.group {
		return v.routeAway(q, owner, own, cfg)
	}
	if own.Leading() {
		return atLeader, ""
	}
	held := own.Held()
	if q.readonly && !q.write && !q.leaderOnly && !held {
		return atReplica, ""
	}
	if held && own.Leader() == v.self {
		return elsewhere, resp.ErrHeld
	}
	return elsewhere, v.moved(q, own.Leader(), cfg)
}

// down returns the error for a command that may not run while some slots have no owner, or "".
func (v *routes) down(q routeQuery, cfg *config.Cluster) string {
	switch {
	case !cluster.Incomplete(v.m, cfg), q.pubsub && cfg.AllowPubSubShardWhenDown:
	case q.pubsub, !cfg.AllowReadsWhenDown:
		return resp.ErrClusterDown
	case q.write:
		return resp.ErrClusterDownReads
	}
	return ""
}

// routeAway routes a command whose slot is another group's. One that was sent here by ASK is let
// through: the slot's gate in the state machine decides.
func (v *routes) routeAway(
	q routeQuery, owner slotmap.GroupID, own leadership, cfg *config.Cluster,
) (where location, text string) {
	if q.asking && own.Leading() {
		return atLeader, ""
	}
	return elsewhere, v.moved(q, v.m.Group(owner).Leader, cfg)
}

// moved sends the client to the leader of the slot's group.
func (v *routes) moved(q routeQuery, leader slotmap.NodeID, cfg *config.Cluster) string {
	n := v.m.Node(leader)
	switch {
	case n == nil, v.displaced(n):
		return resp.ErrClusterDown
	case leader == v.self:
		return resp.ErrTryAgain // elected, and not ready yet
	}
	ip, port := n.AddrFor(q.caller.Client(cfg), slotmap.ClusterPort)
	return fmt.Sprintf(resp.ErrMovedF, q.slot, cluster.Endpoint(n, ip, cfg.EndpointType), port)
}

// redirect returns the error for an op that certainly did not run here: where it belongs by now, or
// that the client should try again.
func (s *Server) redirect(op *fsm.Op, by asker) string {
	slot := slotOfOp(op)
	if slot == fsm.NoSlot {
		text := s.notLeading()
		if s.shard.Leading() || !op.IsWrite() && text == resp.ErrReadOnlyReplica {
			return resp.ErrTryAgain
		}
		return text
	}
	if by.readonly && s.shard.LeaderUnreachable() {
		by.readonly = false // the next attempt here would fail too
	}
	where, text := s.route(routeQuery{
		slot: uint16(slot), write: op.IsWrite(), asker: by, cross: apart(s.routes().m, op),
	})
	if where != elsewhere {
		return resp.ErrTryAgain
	}
	return s.afterMove(text)
}

// afterMove returns the error for an op that was routed here before its slots moved. If they have
// several masters now, the next attempt may be forwarded.
func (s *Server) afterMove(text string) string {
	if text == resp.ErrCrossSlot && s.spans() {
		return resp.ErrTryAgain
	}
	return text
}

// slotOfOp returns the slot by which an op is routed, or NoSlot.
func slotOfOp(op *fsm.Op) int32 {
	if op.Slot == fsm.ManySlots {
		return firstSlot(op)
	}
	return op.Slot
}

// firstSlot returns the slot of an op's first key.
func firstSlot(op *fsm.Op) int32 {
	for i := range op.Queue {
		if slot := firstSlot(&op.Queue[i]); slot != fsm.NoSlot {
			return slot
		}
	}
	if op.Spec == nil || op.Spec.Flags.Has(command.Exec) {
		return fsm.NoSlot
	}
	if keys, err := op.Spec.KeyPositions(op.Args); err == nil && len(keys) > 0 {
		return int32(slotmap.KeySlot(op.Args[keys[0]]))
	}
	return fsm.NoSlot
}

// apart reports whether the keys of an op are in slots of several groups by now.
func apart(m *slotmap.Map, op *fsm.Op) bool {
	if op.Slot != fsm.ManySlots || op.Spec == nil {
		return false
	}
	owner := m.Owner(uint16(max(firstSlot(op), 0)))
	if len(op.Queue) > 0 {
		return slices.ContainsFunc(op.Queue, func(q fsm.Op) bool {
			if q.Spec == nil {
				return false
			}
			keys, _ := q.Spec.KeyPositions(q.Args)
			return !ownsAll(m, owner, q.Args, keys)
		})
	}
	keys, _ := op.Spec.KeyPositions(op.Args)
	return !ownsAll(m, owner, op.Args, keys)
}

// crossSlots reports whether the keys of a command may be in several slots.
func (c *Conn) crossSlots() bool { return c.standalone || c.srv.crossSlots() }

// oneGroup reports whether all keys of a command are one group's.
func (q *call) oneGroup(c *Conn) bool {
	m := c.srv.routes().m
	owner := m.Owner(uint16(q.slot))
	if q.isExec() {
		return !slices.ContainsFunc(c.tx.queue, func(q call) bool {
			keys, _ := q.spec.KeyPositions(q.args)
			return !ownsAll(m, owner, q.args, keys)
		})
	}
	return ownsAll(m, owner, q.args, q.keys)
}

// ownsAll reports whether a group owns the slots of all keys.
func ownsAll(m *slotmap.Map, owner slotmap.GroupID, args [][]byte, keys []int) bool {
	return !slices.ContainsFunc(keys, func(at int) bool {
		return m.Owner(slotmap.KeySlot(args[at])) != owner
	})
}

// opSlot returns the slot of a call's op.
func (q *call) opSlot(c *Conn) int32 {
	if q.cross || q.spec.Flags.Has(command.Script) && c.crossSlots() ||
		c.standalone && q.spec.ReadsAnySlot(q.args) {
		return fsm.ManySlots
	}
	return q.slot
}

// notLeading is the error for a command without keys that needs a leader, which this node is not.
func (s *Server) notLeading() string {
	switch s.shard.Leader() {
	case "":
		return resp.ErrClusterDown
	case s.topology.Self():
		return resp.ErrTryAgain
	}
	return resp.ErrReadOnlyReplica
}
