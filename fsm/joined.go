package fsm

import (
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
)

// Commands that are pipelined behind one that may wait for a key.
//
// They must not run while that command waits. Mostly it does not wait, and an entry for each such
// command would be wasted. So they may join its request (Op.Joined, from LevelThird on):
//
//   - The request stops behind its first command if that leaves a waiter, or a gate refuses it.
//   - It stops before a joined write that a gate refuses, or that would wait. Only the first
//     command of a request ever leaves a waiter.
//
// The ops from there on do nothing and get no reply (Request.Skipped). The frontend submits them
// again later. Only writes stop a request, so all members skip the same ones.

// Skipped returns how many ops at the end of an answered request did not run.
func (r *Request) Skipped() int { return r.skipped }

// runUnlessStopped is runWrite for a request without a ticket. It answers a refused write too.
func (m *Machine) runUnlessStopped(op *Op, w *resp.Writer, r *Request, asked *Op) error {
	if m.items.skips(op) {
		return nil
	}
	mark := w.Len()
	m.run.waits = false
	ok, err := m.runWrite(op, w, r, asked)
	m.items.stopped = !ok || m.run.waits
	switch {
	case m.items.skips(op):
		w.Truncate(mark)
	case !ok && err == nil && r != nil:
		r.refuse(w, asked)
	}
	return err
}

// skips reports whether an op belongs to a request that has stopped.
func (it *items) skips(op *Op) bool { return op.Joined && it.stopped }

// runJoined runs a joined command that may wait. If it would, it is taken back.
func (r *runner) runJoined(op *Op, w *resp.Writer) {
	before, told := r.m.mark(), len(r.m.told)
	r.ctx.OnWait = func(command.Wait) { r.waits = true }
	r.runCommand(op, w)
	r.ctx.OnWait = nil
	if r.waits {
		r.m.undoTo(before)
		r.m.told, r.lookups = r.m.told[:told], lookups{}
	}
}
