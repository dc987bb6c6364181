package server

import (
	"slices"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Ops across masters on the cluster port, with cluster-allow-cross-slot.
//
// Such an op goes to this node's proxy, as those of a standalone port do (call.forwarded). A
// request is either forwarded or local, and a command of the other kind waits until it is answered
// (mustFollow). So the connection's order holds.
//
//   - Any node takes a command or a transaction whose keys have several masters. It is never
//     redirected, since no node would be a better one.
//   - All else is routed as ever. Only EXEC can know which kind a transaction is, so queued
//     commands get no MOVED. Nor does a WATCH after the first.
//   - A master forwards the scripts that are routed to it, since any may reach for other keys.
//   - A WATCH is made both here and through the proxy, so that EXEC can go either way.
//   - DBSIZE, FLUSHDB and the like mean this node's group. A transaction with one stays local.
//   - This node hears only of its own group's keys. A tracking client that reads others is told at
//     once to drop them.

// spans reports whether ops of the cluster port may cross masters, and there are other masters.
func (s *Server) spans() bool { return s.crossSlots() && s.proxy != nil && s.routes().shared }

// passRouteAcross is passRoute while Server.spans.
func passRouteAcross(c *Conn, q *call) string {
	watch := q.front != nil && q.front.watches
	switch {
	case q.front != nil && !q.isScript() && !watch && !q.isExec(), q.spec.Flags.Has(command.PubSub):
		return q.routeBySlot(c)
	case q.queues(c):
		if q.slot != fsm.NoSlot {
			where, _ := c.srv.route(q.query(c))
			q.atReplica(where == atReplica)
		}
		return ""
	}
	local := q.isExec() && slices.ContainsFunc(c.tx.queue, func(q call) bool {
		return q.spec.Flags.Has(command.AllSlots)
	})
	if !q.crossesMasters(c) && !(watch && len(c.tx.watch) > 0) {
		text := q.routeBySlot(c)
		q.forwarded = !local && q.hasScript(c) && !q.replica && c.srv.shard.Leading()
		return text
	}
	text := c.srv.routes().down(routeQuery{write: q.write}, &c.srv.cfg.Load().Cluster)
	if local {
		text = resp.ErrCrossSlot
	}
	q.forwarded, q.routed = true, text != ""
	return text
}

func (q *call) isScript() bool { return q.front != nil && q.front.prepare != nil }

// hasScript reports whether the command is a script, or the EXEC of one.
func (q *call) hasScript(c *Conn) bool {
	return q.isScript() ||
		q.isExec() && slices.ContainsFunc(c.tx.queue, func(q call) bool { return q.isScript() })
}

// crossesMasters reports whether the keys of a command have several owners. Those of EXEC include
// the watched ones.
func (q *call) crossesMasters(c *Conn) bool {
	if q.cross && !q.oneGroup(c) {
		return true
	}
	if !q.isExec() || !c.tx.open || len(c.tx.watch) == 0 {
		return false
	}
	m, slot := c.srv.routes().m, uint16(q.slot)
	if q.slot == fsm.NoSlot {
		slot = slotmap.KeySlot(c.tx.watch[0].Key)
	}
	return slices.ContainsFunc(c.tx.watch, func(w fsm.Watch) bool {
		return m.Owner(slotmap.KeySlot(w.Key)) != m.Owner(slot)
	})
}

// invalidateForeign tells a tracking client to drop those keys of a read that other groups own.
func (c *Conn) invalidateForeign(op *fsm.Op) {
	var foreign []string
	keys, _ := op.Spec.KeyPositions(op.Args)
	for _, at := range keys {
		if !c.srv.routes().owned.has(slotmap.KeySlot(op.Args[at])) {
			foreign = append(foreign, string(op.Args[at]))
		}
	}
	c.srv.invalidate(foreign, []int64{c.id})
}
