package fsm

import (
	"fmt"

	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/resp"
)

// What becomes of a command whose handler panics (adr/0026).
//
// A committed entry is applied by every member, now and at every restart. If a panic ended the
// process, one request could end a group for good. So a write runs under the keyspace's undo log:
// after a panic the whole op is undone, and its client gets one error. A transaction or a script is
// undone as a whole. The runner, not the handler, holds the locks of slots, and releases them as
// usual.
//
// All members must reach the same state. They run a handler alike, with one difference: the member
// with the client writes the replies, and the others drop them. So a write that panics while it
// writes replies runs once more without them, as on the other members, and that result is kept.
//
// Only a keyspace.Damage panic stops the member. Hash indexes are seeded at random, so a fault in
// one is local to this member, and the others have run the command.
//
// A read that panics has nothing to undo, and gets the same error. Stack overflow and exhausted
// memory cannot be recovered from and end the process: see shardgroup/replica/suspect.go.

// attempt runs a write if its slots are served here (ok). The caller holds their locks. An error
// means that the state is damaged.
func (r *runner) attempt(op *Op, w *resp.Writer) (ok bool, err error) {
	mark := w.Len()
	ok, panicked, err := r.runUndoable(op, w)
	if !panicked || err != nil {
		return ok, err
	}
	text := resp.ErrPanicked
	if !w.Muted() {
		r.repeatSeed()
		r.lookups = lookups{} // the second run counts them again
		if _, panicked, err = r.runUndoable(op, r.m.muted); !panicked {
			text = resp.ErrReplyPanicked
		}
	}
	op.SetPlace(NoPlace)
	w.Truncate(mark)
	w.Error(text)
	return true, err
}

// runUndoable runs a write, and takes back what it did if it panics.
func (r *runner) runUndoable(op *Op, w *resp.Writer) (ok, panicked bool, err error) {
	told := len(r.m.told)
	defer func() {
		if p := recover(); p != nil {
			panicked, err = true, r.undo(r.report(op.name(), p))
			r.m.told = r.m.told[:told]
		}
	}()
	r.beginUndo()
	r.ctx.Looked, r.ctx.Before = 0, 0
	if ok = r.admit(op); ok {
		r.runOp(op, w)
		r.serveWaiters()
	}
	r.endUndo()
	return ok, false, nil
}

// undo takes back the write that has panicked.
func (r *runner) undo(p reported) (err error) {
	defer func() {
		if again := recover(); again != nil {
			err = fmt.Errorf("%w: a command that panicked cannot be undone: %v", ErrDamaged, again)
		}
	}()
	if d, ok := p.value.(keyspace.Damage); ok {
		return fmt.Errorf("%w: %w", ErrDamaged, d)
	}
	r.abandon()
	r.undoAll()
	return nil
}

// beginUndo starts the undo logs of keys and waiters.
func (r *runner) beginUndo() {
	r.m.keys.BeginUndo()
	r.made = 0
	r.m.waiters.beginUndo()
	r.listen()
}

// endUndo keeps the changes made since beginUndo.
func (r *runner) endUndo() {
	r.m.keys.EndUndo()
	r.m.waiters.endUndo()
}

// undoAll undoes the changes made since beginUndo.
func (r *runner) undoAll() {
	r.m.keys.Undo()
	r.m.waiters.undoTo(r.m.waiters.undo.from)
	r.m.waiters.endUndo()
	r.left, r.waits = nil, false
}

// stateMark is a position in the undo logs of keys and waiters.
type stateMark struct {
	keys    keyspace.UndoMark
	waiters waitersMark
}

func (m *Machine) mark() stateMark { return stateMark{m.keys.UndoMark(), m.waiters.mark()} }

// undoTo undoes the changes made after the mark.
func (m *Machine) undoTo(to stateMark) {
	m.keys.UndoTo(to.keys)
	m.waiters.undoTo(to.waiters)
}

// abandon resets the runner's context after a command has panicked.
func (r *runner) abandon() {
	r.ctx.Args, r.ctx.W, r.ctx.Applying, r.script = nil, nil, r.applier, nil
	r.ctx.OnWait, r.ctx.OnlyReads, r.ctx.Borrowed = nil, false, nil
}

// tryOp runs an op that changes nothing, or that is being evaluated. If it panics it has done
// nothing and is answered with an error.
func (r *runner) tryOp(op *Op, w *resp.Writer) {
	length, mark := w.Len(), undoPoint{}
	if r.recording != nil {
		mark = r.undoPoint()
	}
	defer func() {
		if p := recover(); p != nil {
			r.report(op.name(), p)
			r.abandon()
			if r.recording != nil {
				r.undoTo(mark)
			}
			op.SetPlace(NoPlace)
			w.Truncate(length)
			w.Error(resp.ErrPanicked)
		}
	}()
	r.runOp(op, w)
}

// reported is a panic that Options.Panicked has been told of.
type reported struct{ value any }

// report calls Options.Panicked once per panic, at the first recover, where the stack still shows
// the panic's origin.
func (r *runner) report(command string, p any) reported {
	if known, ok := p.(reported); ok {
		return known
	}
	if r.m.panicked != nil {
		r.m.panicked(command, p)
	}
	return reported{p}
}
