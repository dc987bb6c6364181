package server

import (
	"context"
	"slices"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/slotmap"
)

// The frontend's part in writes of very many elements; fsm/prepared.go tells the whole story.
//
// Their values are made before their entries, which is in vain if their keys change meanwhile. Then
// the connection reserves those keys: their other writers wait, so that the rest of the group's
// clients need not. Only speed depends on that. A write that slips past a reservation, such as that
// of a script to a key that it has not declared, is applied like any other.

// longWriteTimeout bounds the preparation of a long write, and so how long other writers wait.
const longWriteTimeout = 30 * time.Second

// takesLong reports whether a write would delay other clients unless runLong runs it.
func (c *Conn) takesLong(op *fsm.Op) bool {
	return op.Spec.Flags.Has(command.Builds) && !op.Forwarded && c.srv.shard.TakesLong(op)
}

// runLong prepares a write, lets add put it or its transaction into the pipeline, and commits that.
func (c *Conn) runLong(op *fsm.Op, add func()) {
	c.yieldLoop()
	c.pipeline.commit()
	ctx, cancel := context.WithTimeout(c.ctx, longWriteTimeout)
	defer cancel()
	r := newReservation(c, op, ctx.Done())
	defer c.srv.reserved.CompareAndSwap(r, nil)
	c.srv.shard.Prepare(ctx, op, func() {
		c.srv.reserved.Store(r)
		context.AfterFunc(ctx, c.srv.clients.notifyBlocked)
	})
	add()
	c.pipeline.commit()
}

// reservation keeps other writers from the keys of a long write, in any database.
type reservation struct {
	owner *Conn
	keys  map[string]bool
	slot  int32 // all its keys are reserved, for the patterns of SORT; or fsm.NoSlot
	ended <-chan struct{}
}

func newReservation(owner *Conn, op *fsm.Op, ended <-chan struct{}) *reservation {
	r := &reservation{owner: owner, keys: map[string]bool{}, slot: fsm.NoSlot, ended: ended}
	keys, _ := op.Spec.KeyPositions(op.Args)
	for _, at := range keys {
		r.keys[string(op.Args[at])] = true
	}
	if slot, ok := op.Spec.PatternSlot(op.Args); ok {
		r.slot = int32(slot)
	}
	return r
}

// covers reports whether an op may write to a reserved key.
func (r *reservation) covers(op fsm.Op) bool {
	if len(op.Queue) > 0 {
		return slices.ContainsFunc(op.Queue, r.covers)
	}
	if op.Spec == nil || !op.IsWrite() {
		return false
	}
	keys, _ := op.Spec.KeyPositions(op.Args)
	return slices.ContainsFunc(keys, func(at int) bool {
		return r.keys[string(op.Args[at])] || int32(slotmap.KeySlot(op.Args[at])) == r.slot
	})
}

// await returns when a connection may run an op.
func (r *reservation) await(c *Conn, op fsm.Op) {
	if c == r.owner || c.standalone || !r.covers(op) {
		return
	}
	c.yieldLoop()
	select {
	case <-r.ended:
	case <-c.ctx.Done():
	case <-c.srv.ended:
	}
}

// passReserved postpones a command that may wait for a reserved key. In await its connection would
// not be read: if the client hung up, the command would still run and take an element.
func passReserved(c *Conn, q *call) string {
	r := c.srv.reserved.Load()
	if r == nil || r.over() || c.blocking.active || c.tx.open || !q.spec.MayWait(q.args) ||
		!r.covers(fsm.Op{Spec: q.spec, Args: q.args}) {
		return ""
	}
	c.blocking.postpone()
	if r.over() {
		c.notify() // it ended before this connection was marked as blocked
	}
	return ""
}

func (r *reservation) over() bool {
	select {
	case <-r.ended:
		return true
	default:
		return false
	}
}
