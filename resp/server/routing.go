package server

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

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

// asker is what routing needs to know of a client.
type asker struct {
	readonly bool // it has sent READONLY
	tls      bool // it speaks TLS, and is sent to ports where others do
}

func (c *Conn) asker() asker { return asker{readonly: c.session.readonly, tls: c.tls != nil} }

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

// location is who serves a command.
type location uint8

const (
	elsewhere location = iota
	atLeader           // this node, which leads the group
	atReplica          // this node, although it does not
)

// leadership is who leads this node's own group.
type leadership interface {
	Leading() bool
	Leader() slotmap.NodeID
}

// routes is one version of the map, with what routing on this node derives from it.
type routes struct {
	m        *slotmap.Map
	self     slotmap.NodeID
	group    slotmap.GroupID // self's; "" none
	complete bool            // every slot has an owner
	owned    slotBits        // the slots of group that stay with it
	moving   slotBits        // those that are being handed over from or to group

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
	v := newRoutes(m, self)
	s.seen.Store(v)
	return v
}

func newRoutes(m *slotmap.Map, self slotmap.NodeID) *routes {
	v := &routes{m: m, self: self, complete: m.State() == slotmap.StateOK}
	n := m.Node(self)
	if n == nil {
		return v
	}
	v.group = n.Group
	for slot := range uint16(slotmap.SlotCount) {
		owner := m.Owner(slot)
		to, _ := m.Handoff(slot)
		switch {
		case v.group == "":
		case to != "" && (owner == v.group || to == v.group):
			v.moving.add(slot)
		case owner == v.group:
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
	case cluster.Incomplete(v.m, cfg) && q.pubsub:
		if !cfg.AllowPubSubShardWhenDown {
			return elsewhere, resp.ErrClusterDown
		}
	case cluster.Incomplete(v.m, cfg):
		if !cfg.AllowReadsWhenDown {
			return elsewhere, resp.ErrClusterDown
		}
		if q.write {
			return elsewhere, resp.ErrClusterDownReads
		}
	}
	if v.moving.has(q.slot) && own.Leading() {
		return elsewhere, resp.ErrTryAgain // soon it is certain where the client has to go
	}
	if owner != v.group {
		return v.routeAway(q, owner, own, cfg)
	}
	if own.Leading() {
		return atLeader, ""
	}
	if q.readonly && !q.write && !q.leaderOnly {
		return atReplica, ""
	}
	return elsewhere, v.moved(q, own.Leader(), cfg)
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
	case n == nil:
		return resp.ErrClusterDown
	case leader == v.self:
		return resp.ErrTryAgain // elected, and not ready yet
	}
	host := cluster.Endpoint(n, cfg.EndpointType)
	return fmt.Sprintf(resp.ErrMovedF, q.slot, host, n.ClientPortFor(q.tls))
}

// redirect returns the error for an op that certainly did not run here: where it belongs by now, or
// that the client should try again.
func (s *Server) redirect(op *fsm.Op, by asker) string {
	slot := slotOfOp(op)
	if slot == fsm.NoSlot {
		if !op.IsWrite() || s.shard.Leading() {
			return resp.ErrTryAgain
		}
		return s.notLeading()
	}
	where, text := s.route(routeQuery{
		slot: uint16(slot), write: op.IsWrite(), asker: by, cross: apart(s.routes().m, op),
	})
	if where != elsewhere {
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

// oneGroup reports whether a command may use its keys together although they are in several slots:
// all of these are one group's, and the configuration allows it.
func (q *call) oneGroup(c *Conn) bool {
	if !c.srv.crossSlots() {
		return false
	}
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

// opSlot returns the slot of a call's op. Where keys may be in several slots, scripts may use all
// that are served here.
func (q *call) opSlot(c *Conn) int32 {
	if q.cross || q.spec.Flags.Has(command.Script) && c.srv.crossSlots() {
		return fsm.ManySlots
	}
	return q.slot
}

// notLeading is the error for a write without keys on a node that does not lead its group.
func (s *Server) notLeading() string {
	switch s.shard.Leader() {
	case "":
		return resp.ErrClusterDown
	case s.topology.Self():
		return resp.ErrTryAgain
	}
	return resp.ErrReadOnlyReplica
}

const (
	masterLimit = time.Second      // how long a command waits: less than client libraries do
	masterBackoff  = 10 * time.Second // after that was in vain, a connection's commands do not wait
	masterPoll  = 2 * time.Millisecond
)

// sharedWait lets connections wait for the same thing, such as a master: one of them polls, and
// wakes the others.
type sharedWait struct {
	mu   sync.Mutex
	over chan struct{} // closed when the one who looks has finished; nil: nobody looks
}

// await returns when known reports true, or ctx ends.
func (m *sharedWait) await(ctx context.Context, known func() bool) bool {
	for !known() {
		m.mu.Lock()
		over := m.over
		if over != nil {
			m.mu.Unlock()
			select {
			case <-over:
				continue
			case <-ctx.Done():
				return false
			}
		}
		over = make(chan struct{})
		m.over = over
		m.mu.Unlock()
		for !known() && sleep(ctx, masterPoll) {
		}
		m.mu.Lock()
		m.over = nil
		m.mu.Unlock()
		close(over)
		if ctx.Err() != nil {
			return false
		}
	}
	return true
}

// sleep waits, and reports whether ctx goes on.
func sleep(ctx context.Context, d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return true
	case <-ctx.Done():
		return false
	}
}

// masterKnown reports whether this node serves its group's slots, or knows who does.
func (s *Server) masterKnown() bool {
	leader := s.shard.Leader()
	return s.shard.Leading() || leader != "" && leader != s.topology.Self()
}

// handoverWait lets one connection's commands wait for a master or a slot.
type handoverWait struct {
	c      *Conn
	timedOut time.Time // when one has last waited in vain
}

// awaitMaster waits until the master of this node's group is known, and reports whether it is.
func (h *handoverWait) awaitMaster() bool {
	s := h.c.srv
	if s.masterKnown() {
		return true
	}
	if h.gaveUp() {
		return false
	}
	h.c.yieldLoop()
	ctx, cancel := context.WithTimeout(h.c.ctx, masterLimit)
	defer cancel()
	if s.masters.await(ctx, s.masterKnown) {
		return true
	}
	h.timedOut = time.Now()
	return false
}

// gaveUp reports whether a wait of this connection has timed out lately. Then further commands are
// refused at once, or a pipeline would take a second for each of them.
func (h *handoverWait) gaveUp() bool { return time.Since(h.timedOut) < masterBackoff }

// awaitRoute reports whether a command that routing refused with text should be routed once more:
// its slot is this node's group's, which had no master and has one now, or it has gone to another
// group meanwhile.
func (h *handoverWait) awaitRoute(slot uint16, text string) bool {
	if text != resp.ErrTryAgain && text != resp.ErrClusterDown {
		return false
	}
	v := h.c.srv.routes()
	return v.moving.has(slot) && h.awaitSlot(slot) || v.owned.has(slot) && h.awaitMaster()
}

// inHandover reports whether a slot is being handed over from or to this node's group, or the group
// was given it and does not serve it yet.
func (s *Server) inHandover(slot uint16) bool {
	v := s.routes()
	gates, ok := s.shard.(Gates)
	return v.moving.has(slot) || ok && v.owned.has(slot) && !gates.Opened(slot)
}

// awaitSlot waits until a slot's hand-over has ended, and reports whether it has.
func (h *handoverWait) awaitSlot(slot uint16) bool {
	for began := time.Now(); h.c.srv.inHandover(slot); {
		h.c.yieldLoop()
		if h.gaveUp() || !sleep(h.c.ctx, masterPoll) {
			return false
		}
		if time.Since(began) >= masterLimit {
			h.timedOut = time.Now()
			return false
		}
	}
	return true
}

// awaitHandover is awaitSlot, but reports false if there is no slot or it is not in a hand-over.
func (h *handoverWait) awaitHandover(slot int32) bool {
	return slot >= 0 && h.c.srv.inHandover(uint16(slot)) && h.awaitSlot(uint16(slot))
}

// awaitOwner waits until the map names the new owner of a slot that has left this group, and
// returns the redirection, or CROSSSLOT if the slots now have different owners. A group releases a
// slot before the map names the next owner.
func (h *handoverWait) awaitOwner(slots []uint16) (text string) {
	c := h.c
	for began := time.Now(); ; {
		m := c.srv.routes().m
		apart := slices.ContainsFunc(slots, func(s uint16) bool {
			return m.Owner(s) != m.Owner(slots[0])
		})
		where, text := c.srv.route(routeQuery{
			asker: c.asker(), slot: slots[0], write: true, cross: apart,
		})
		if where == elsewhere && text != resp.ErrTryAgain {
			return text
		}
		c.yieldLoop()
		if time.Since(began) >= masterLimit || !sleep(c.ctx, masterPoll) {
			return resp.ErrTryAgain
		}
	}
}

// awaitKeys waits until no slot is on its way, and what has left this group is deleted. DBSIZE,
// KEYS and SCAN would show keys that the new master shows too, or that neither does.
func (h *handoverWait) awaitKeys() {
	srv := h.c.srv
	if srv.settled() || h.gaveUp() {
		return
	}
	h.c.yieldLoop()
	ctx, cancel := context.WithTimeout(h.c.ctx, masterLimit)
	defer cancel()
	if !srv.settling.await(ctx, srv.settled) {
		h.timedOut = time.Now()
	}
}

// repeat runs again what certainly did not run, while this node leads: a master that hands over
// refuses everything until it is a replica. err is why it did not run.
func (h *handoverWait) repeat(err error, run func() error) error {
	h.c.yieldLoop()
	for began := time.Now(); errors.Is(err, ErrNotRun) && !h.gaveUp(); err = run() {
		if time.Since(began) >= masterLimit {
			h.timedOut = time.Now()
			return err
		}
		if !sleep(h.c.ctx, masterPoll) || !h.awaitMaster() || !h.c.srv.shard.Leading() {
			return err
		}
	}
	return err
}

// settled reports whether this node's group has the keys of its slots, and no others. Once that is
// so it stays so until the map changes.
func (s *Server) settled() bool {
	v := s.routes()
	gates, ok := s.shard.(Gates)
	if !ok || v.settled.Load() {
		return true
	}
	for slot := range uint16(slotmap.SlotCount) {
		if v.moving.has(slot) || v.owned.has(slot) && !gates.Opened(slot) ||
			!v.owned.has(slot) && !gates.Empty(slot) {
			return false
		}
	}
	v.settled.Store(true)
	return true
}

// refusedOp is an op of a request that was refused since its slot was on its way, and waits for it.
type refusedOp struct {
	from, to int // where the refusal stands
	slot     uint16
	op       fsm.Op
	waiting  *fsm.Waiting // of a command that may wait for a key, nil for others
}

// answerRefused answers an op when its slot has arrived: it runs here, or the client is sent away.
func (p *pipeline) answerRefused(r *refusedOp) {
	c := p.c
	text := resp.ErrTryAgain
	if c.handover.awaitSlot(r.slot) {
		text = c.srv.redirect(&r.op, c.asker())
	}
	switch {
	case text != resp.ErrTryAgain:
		c.out.Error(text)
	case r.op.IsWrite():
		p.runRefused(r)
	default:
		c.reads.runOrFail(&r.op)
	}
}

// runRefused runs a write by itself.
func (p *pipeline) runRefused(r *refusedOp) {
	c := p.c
	w := c.newWriter()
	request := &fsm.Request{
		Ops: []fsm.Op{r.op}, W: w, Client: c.id, Waiting: r.waiting,
		Refuse: func(w *resp.Writer, op *fsm.Op) {
			w.Error(c.srv.redirect(op, c.asker()))
		},
	}
	err := p.propose(request)
	switch {
	case err == nil:
		c.publishAll(request)
		r.op.MovePlaces(c.out.Len())
		c.out.Append(w)
		p.insert(places(r.op.Queue))
	case errors.Is(err, ErrNotRun):
		c.out.Error(c.srv.redirect(&r.op, c.asker()))
	case errors.Is(err, ErrBusy):
		c.out.Error(c.srv.busyText())
	case errors.Is(err, ErrNoSpace):
		c.out.Error(resp.ErrDiskFull)
	default:
		c.srv.stats.Unknown.Add(1)
		c.out.Error(resp.ErrIndeterminate)
		c.in.abandon() // Do may still look at the arguments
		if r.waiting != nil {
			p.abandon() // which tells blocking.run
		}
	}
}

// prepareScripted waits for the slots of a request that has a script in it, if they are on their
// way. What is refused then is not run later: such a request is answered before its entry is made,
// and perhaps when this connection has given it up, so that refusing must not touch the connection.
func (p *pipeline) prepareScripted() {
	r := p.request
	for i := range r.Ops {
		p.c.handover.awaitHandover(slotOfOp(&r.Ops[i]))
	}
	s, by := p.c.srv, p.c.asker()
	r.Refuse = func(w *resp.Writer, op *fsm.Op) { w.Error(s.redirect(op, by)) }
}
