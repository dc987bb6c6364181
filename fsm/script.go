package fsm

import (
	"bytes"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Errors for commands that a script must not call, worded as in Redis 7.0.
const (
	errScriptUnknown   = "ERR Unknown Redis command called from script"
	errScriptArity     = "ERR Wrong number of args calling Redis command from script"
	errScriptReadOnly  = "ERR Write commands are not allowed from read-only scripts."
	errScriptNonLocal  = "ERR Script attempted to access a non local key in a cluster node"
	errScriptCrossSlot = "ERR Script attempted to access keys that do not hash to the same slot"
)

// errInterrupted answers the calls of a script that has met an obstacle. No client sees it.
const errInterrupted = "ERR the script is undone, and runs again"

// runScript runs a script command, and undoes its writes if the script is aborted.
func (r *runner) runScript(op *Op) {
	r.script, r.caller, r.front = op.Spec, op.caller(), op.Front
	r.reads, r.calls, r.debug, r.forwarded = op.Reads, op.Calls, op.Debug, op.Forwarded
	defer func() {
		r.script, r.caller = nil, nil
		r.reads, r.calls, r.front, r.debug = nil, nil, nil, false
		r.inner.Args, r.inner.W = nil, nil // they would keep the script's memory alive
	}()
	if r.ctx.User = ""; r.caller != nil {
		r.ctx.User = r.caller.Name()
	}
	r.ctx.Again, op.ran, r.ctx.Made = op.ran, true, 0
	if r.evaluation != nil {
		r.evaluation.runs(op.Args)
		defer r.evaluation.runs(nil)
	}
	var mark undoPoint
	if r.recording != nil {
		mark = r.undoPoint()
		r.before = mark.number
		r.scriptTime = max(r.scriptTime+1, r.ctx.Now*1000)
		r.rand.Seed(mix(r.seed ^ mix(uint64(r.scriptTime)))) // each write is seeded anew
	}
	r.ctx.ErrorCounted = false
	from := r.ctx.W.Len()
	op.Spec.Run(&r.ctx)
	if n := op.Notes; n != nil { // Op.Calls is told only of the first run
		n.errorCounted = r.ctx.ErrorCounted && (!r.ctx.Again || n.errorCounted)
	}
	if !r.ctx.Aborted && r.obstacle == Served {
		if r.abortedBy != "" && errorFrom(r.ctx.W, from) == "" {
			r.abortedBy = "" // the script has caught the error
		}
		return
	}
	r.ctx.Aborted, r.abortedBy = false, errorFrom(r.ctx.W, from)
	if r.recording != nil {
		r.undoTo(mark)
	}
	if r.evaluation != nil {
		r.evaluation.resume()
	}
}

// errorFrom returns the text of the last reply, which begins at an offset; "" if it is no error. A
// reply that the writer has dropped counts as one.
func errorFrom(w *resp.Writer, from int) string {
	if w.Overflowed() || len(w.Bytes()) <= from {
		return "ERR the script's reply was dropped"
	}
	text, failed := bytes.CutPrefix(w.Bytes()[from:], []byte("-"))
	if !failed {
		return ""
	}
	return string(bytes.TrimSpace(text))
}

// call runs a command for a script and writes its reply to w. A script without declared keys is
// bound to the slot of the first key it touches, unless it may use several slots.
func (r *runner) call(args [][]byte, w *resp.Writer) {
	args = r.m.table.Translate(args)
	slot, mark := NoSlot, w.Len()
	spec, text := r.callable(args)
	if text == "" && !spec.Runs() {
		r.callFront(spec, args, w)
		return
	}
	switch {
	case text != "" || r.obstacle != Served:
	case r.remote == nil:
		slot, text = r.bind(spec, args)
	case NeedsGroup(spec, args):
		r.callRemote(spec, args, w)
		return
	}
	if r.obstacle != Served {
		w.Error(errInterrupted)
		return
	}
	switch {
	case text != "" || !r.ctx.Applying || !mutates(spec):
	case r.denied(spec):
		text = r.m.OOMError()
		r.abortedBy = text
	case !r.fits(args):
		text = r.recording.problem
	}
	if text != "" {
		w.Error(text)
		if len(args) > 0 {
			r.tellCall(Called{r.named(args), args, r.ctx.Database, w.Bytes()[mark:], true})
		}
		return
	}
	if r.reads != nil && spec.Flags.Has(command.ReadOnly) {
		r.reads()
	}
	defer func() {
		if p := recover(); p != nil {
			panic(r.report(spec.Name, p)) // the script ends here, and is undone as a whole
		}
	}()
	c := &r.inner
	*c = r.ctx
	c.Args, c.W, c.OnlyReads = args, w, onlyReads(spec, args)
	r.place(c, slot, r.ctx.Database)
	r.runIn(c, spec, slot)
	r.tellCall(Called{spec, args, c.Database, w.Bytes()[mark:], false})
	r.ctx.NeedTick = r.ctx.NeedTick || c.NeedTick
	r.ctx.Database = c.Database // SELECT holds for the rest of the script
}

// tellCall calls Op.Calls, unless the script has run before.
func (r *runner) tellCall(c Called) {
	if r.calls != nil && !r.ctx.Again {
		r.calls(c)
	}
}

// callable finds the command and checks whether this script may call it at all.
func (r *runner) callable(args [][]byte) (spec *command.Spec, text string) {
	if len(args) == 0 {
		return nil, errScriptUnknown
	}
	spec, _ = r.m.table.Resolve(args)
	switch {
	case spec == nil && r.named(args) != nil:
		return nil, errScriptArity
	case spec == nil:
		return nil, errScriptUnknown
	case !spec.Runs() && r.front == nil,
		spec.Flags.Has(command.NoScript) && !(r.debug && spec.Flags.Has(command.Debug)):
		return nil, resp.ErrScriptNoCall
	}
	if r.caller != nil {
		if text := r.caller.Refuse(spec, args); text != "" {
			return nil, text
		}
	}
	switch {
	case spec.Level > r.ctx.Level:
		return nil, resp.ErrLevel
	case mutates(spec) && !r.mayWrite():
		return nil, errScriptReadOnly
	}
	return spec, ""
}

// denied reports whether a write is refused because the keys take too much memory. A script that
// has begun to write may go on.
func (r *runner) denied(spec *command.Spec) bool {
	return r.ctx.Full && !r.ctx.AllowFull && spec.Flags.Has(command.DenyOOM) &&
		r.recording != nil && r.recording.number == r.before
}

// permits reports whether the script's caller may run a command, and whether the command exists.
func (r *runner) permits(args [][]byte) (yes, known bool) {
	if args = r.m.table.Translate(args); args == nil {
		return false, false
	}
	spec := r.named(args)
	return spec != nil && (r.caller == nil || r.caller.May(spec, args)), spec != nil
}

// named returns the command or subcommand that a request names, whatever its arguments, or nil.
func (r *runner) named(args [][]byte) *command.Spec {
	s := r.m.table.Lookup(args[0])
	if s != nil && len(s.Subs) > 0 && len(args) > 1 {
		return r.m.table.LookupSub(s, args[1])
	}
	return s
}

// mutates reports whether a read-only script must not call the command. Publishing counts as a
// write.
func mutates(s *command.Spec) bool {
	if !s.Runs() {
		return s.Flags.Has(command.Write)
	}
	return logged(s) || s.Flags.Has(command.MayReplicate) || s.Flags.Has(command.PubSub)
}

func (r *runner) mayWrite() bool {
	return r.ctx.Applying && (r.script == nil || !r.script.Flags.Has(command.ReadOnly))
}

// bind makes sure that the script may touch all keys of the command, takes what locks it needs, and
// returns the slot of the keys.
func (r *runner) bind(spec *command.Spec, args [][]byte) (slot int32, text string) {
	var err error
	if r.keys, err = spec.AppendKeyPositions(r.keys[:0], args); err != nil {
		return r.slot, "" // the command reports what is wrong with its arguments
	}
	switch in := r.m.Intent(); {
	case in != nil && in.meets(&Op{Spec: spec, Args: args, Slot: ManySlots}):
		return NoSlot, r.interrupt(Pending)
	case r.forwarded && (allSlots(spec) || spec.ReadsAnySlot(args)) && !r.m.servesAll():
		return NoSlot, r.interrupt(Crosses)
	case r.slot == ManySlots:
		if slot, text = r.served(args); spec.ReadsAnySlot(args) {
			slot = ManySlots
		}
	case len(r.keys) > 0:
		slot, text = r.bindTo(slotsOf(args, r.keys))
	default:
		slot = r.slot
	}
	if text != "" || !r.ctx.Applying {
		return slot, text
	}
	switch {
	case slot == ManySlots && spec.ReadsAnySlot(args):
		r.lockAll()
	case slot == ManySlots:
		for _, at := range r.keys {
			r.lock(int32(slotmap.KeySlot(args[at])))
		}
	case slot != NoSlot:
		r.lock(slot)
	}
	return slot, ""
}

// interrupt ends the script, even if it catches errors. The caller of its op undoes the op.
func (r *runner) interrupt(obstacle ViewResult) (text string) {
	r.obstacle = obstacle
	r.evaluation.Stop()
	return errInterrupted
}

// slotsOf returns the slot of the first key, and whether the keys span several slots.
func slotsOf(args [][]byte, keys []int) (first int32, several bool) {
	first = int32(slotmap.KeySlot(args[keys[0]]))
	for _, at := range keys[1:] {
		several = several || int32(slotmap.KeySlot(args[at])) != first
	}
	return first, several
}

// served returns the slot of the keys at r.keys, for a script that may use all slots that are
// served here.
func (r *runner) served(args [][]byte) (slot int32, text string) {
	for _, at := range r.keys {
		switch {
		case r.m.serves(slotmap.KeySlot(args[at])):
		case r.forwarded:
			return NoSlot, r.interrupt(Crosses)
		default:
			return NoSlot, errScriptNonLocal
		}
	}
	if len(r.keys) == 0 {
		return NoSlot, ""
	}
	slot, several := slotsOf(args, r.keys)
	if several {
		return ManySlots, ""
	}
	return slot, ""
}

// bindTo returns the slot of a command that the script may call there. The first such slot binds a
// script that has none, and only one with Ctx.OtherSlots may leave it. The gates of those others
// have not admitted the op, so each call asks. Its error is none on which libraries send the script
// again: a part of it may have run. As in Redis, a command whose own keys span several slots always
// gets the "non local key" error.
func (r *runner) bindTo(slot int32, several bool) (_ int32, text string) {
	switch {
	case several:
		return NoSlot, errScriptNonLocal
	case slot == r.slot:
	case !r.m.serves(uint16(slot)):
		return NoSlot, errScriptNonLocal
	case r.slot == NoSlot:
		r.slot = slot
	case !r.ctx.OtherSlots:
		return NoSlot, errScriptCrossSlot
	}
	return slot, ""
}

// micros is command.Ctx.Micros. An entry has one time, in milliseconds, but each script that is
// evaluated gets a microsecond of its own: scripts make names of TIME, such as the members of a
// rate limiter's window. Only their effects are logged, so no other member needs to know it.
func (r *runner) micros() int64 {
	if r.recording != nil && r.script != nil {
		return r.scriptTime
	}
	return r.ctx.Now * 1000
}
