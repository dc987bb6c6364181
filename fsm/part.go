package fsm

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// A group's part in a batch across groups is an evaluation (evaluate.go) whose commands come from
// the coordinator, step by step. The leader runs them under undo and records the writes. Then it
// takes them back, and may log them as an intent or with the decision (intent.go).
//
// A part serves no waiter: they may change before its writes run again.

// Limits of a part.
const (
	maxPartWriteBytes = 32 << 20 // of its writes, with their loans
	maxResultBytes    = 64 << 20 // of the results of one Run
	maxSharedBytes    = 4 << 20  // likewise, if they are of several ops
)

// Part is an open or closed part. One goroutine at a time may use it.
type Part struct {
	// NoSpace makes writes fail. It is set while the disks are full.
	NoSpace bool

	m       *Machine
	alarms  *Alarms
	end     func() // nil once it is closed
	header  Header
	paused  bool
	effects effects
	all     bool     // see Intent
	slots   []uint16 // set by Close

	needsTick bool
	last      *command.Spec // a command is often repeated
	op        Op
	reply     resp.Writer
}

// OpenPart begins a part with the time and seed of h, or returns nil if the group has an intent.
// Nothing is applied until Close.
func (m *Machine) OpenPart(h Header, alarms *Alarms) *Part {
	e, ended := m.begin(true, nil)
	end := m.beginEvaluation(h, e)
	r := &m.run
	h.Now, r.ctx.MachineNow = r.ctx.Now, m.Now()
	p := &Part{m: m, alarms: alarms, header: h, paused: r.ctx.ExpiryPaused}
	p.end = func() { end(); ended() }
	p.effects.base, r.recording = m.Applied(), &p.effects
	if m.Intent() != nil {
		p.Close()
		return nil
	}
	return p
}

// Close takes the writes back, and unlocks the slots. It may be repeated.
func (p *Part) Close() {
	if p.end == nil {
		return
	}
	r := &p.m.run
	p.all, p.needsTick = p.all || r.locks.all, r.ctx.NeedTick
	for _, slot := range r.locks.held {
		if !p.all && p.m.serves(uint16(slot)) { // the others are those of loans
			p.slots = append(p.slots, uint16(slot))
		}
	}
	slices.Sort(p.slots)
	r.takeLookups()
	p.end()
	p.end = nil
}

// Wrote reports whether the part has run a write.
func (p *Part) Wrote() bool { return p.effects.number > 0 }

// NeedsTick reports whether a closed part has met a key that has expired by its time, but not by
// the log's. Its replies must not leave before another entry is applied.
func (p *Part) NeedsTick() bool { return p.needsTick }

// Run does encoded steps in an open part, and appends their results. judge may make a watch fail.
func (p *Part) Run(results, steps []byte, judge func(*Watch)) ([]byte, error) {
	e, s, shared := Encoder{buf: results}, Step{}, false
	for d := (decoder{rest: steps}); len(d.rest) > 0; {
		if d.step(&s); d.bad || p.end == nil {
			return nil, fmt.Errorf("%w: malformed step, or a closed part", ErrCorrupt)
		}
		result := Result{Status: Refused}
		if p.effects.problem == "" {
			result, shared = p.do(&s, judge), shared || s.Kind == StepShares
			if shared && e.Size()+len(result.Reply)+len(result.Loan.Payload) > maxSharedBytes {
				e.buf = results
				e.result(&Result{Status: Crowded})
				break
			}
			if len(p.effects.writes) > maxPartWriteBytes || p.reply.Overflowed() ||
				e.Size()+len(result.Reply)+len(result.Loan.Payload) > maxResultBytes {
				p.effects.problem = resp.ErrCrossLarge
			}
			if p.effects.problem != "" {
				result = failed(p.effects.problem)
			}
		}
		e.result(&result)
	}
	return e.buf, nil
}

func failed(text string) Result { return Result{Status: Failed, Reply: []byte(text)} }

func (p *Part) do(s *Step, judge func(*Watch)) Result {
	if s.Kind == StepCommand {
		return p.command(s)
	}
	r, key := &p.m.run, s.Args[0]
	slot := slotmap.KeySlot(key)
	switch {
	case s.Kind == StepShares:
		return Result{}
	case s.Kind == StepClearAlarm:
		p.alarms.change(s.Database, key, false)
		return Result{}
	case !p.m.serves(slot):
		return Result{Status: Refused}
	}
	r.lock(int32(slot))
	switch s.Kind {
	case StepLend:
		r.place(&r.ctx, int32(slot), s.Database)
		loan, ok := r.ctx.Lend(key, s.Share, s.Args[len(s.Args)-1])
		if !ok {
			return failed(resp.ErrCrossCopies)
		}
		return Result{Status: Lent, Loan: loan}
	case StepWatch:
		if judge(&s.Watch); !r.unchanged(&s.Watch) {
			return Result{Status: Changed}
		}
	case StepSetAlarm:
		if before := p.m.cross.alarms.Swap(p.alarms); before != p.alarms {
			before.ringAll()
		}
		p.alarms.change(s.Database, key, true)
	}
	return Result{}
}

// command runs a command, if the group may.
func (p *Part) command(s *Step) (result Result) {
	if p.last == nil || !p.last.Matches(s.Args) {
		p.last, _ = p.m.table.Resolve(s.Args)
	}
	if p.last == nil || !p.last.Runs() || scripting(p.last) {
		return failed(errScriptUnknown)
	}
	r, op := &p.m.run, &p.op
	*op = Op{Spec: p.last, Args: s.Args, Database: s.Database, NoTouch: s.Flags&StepNoTouch != 0}
	if s.Flags&StepBorrows != 0 {
		op.cross = &crossOp{loans: s.Loans, lacks: func(key []byte) bool {
			if p.m.serves(slotmap.KeySlot(key)) {
				return false
			}
			result.Status, result.Keys = Lacks, append(result.Keys, bytes.Clone(key))
			return true
		}}
	}
	switch {
	case !p.aim(op):
		return Result{Status: Refused}
	case p.NoSpace && op.IsWrite():
		return failed(resp.ErrDiskFull)
	case (r.ctx.Full || r.room < 0) && needsMemory(op.Spec) && s.Flags&StepAllowFull == 0:
		return failed(p.m.OOMError())
	case s.Flags&StepWaits != 0:
		r.ctx.OnWait = func(w command.Wait) {
			result.Status, result.Reply = Waited, w.Args[len(w.Args)-1]
		}
	}
	before := r.undoPoint()
	p.run(op, s.Flags)
	r.ctx.OnWait = nil
	if s.Flags&StepTries != 0 || result.Status == Lacks {
		r.undoTo(before)
	}
	if result.Status == Done {
		result.Reply, result.Errors, result.Slots = p.reply.Bytes(), p.reply.Errors(), p.m.open
	}
	return result
}

// aim sets the slot of a command, and reports whether the group serves what that needs.
func (p *Part) aim(op *Op) (ok bool) {
	r := &p.m.run
	if op.Slot = NoSlot; allSlots(op.Spec) {
		if p.all = true; op.Spec.Pick != command.ByCursor {
			return !p.m.hasStrayKeys()
		}
		op.Slot = int32(command.ScanSlot(op.Args[1]))
		return p.m.serves(uint16(op.Slot))
	}
	if op.cross != nil {
		op.Slot = ManySlots
		return true // see crossOp.lacks
	}
	if r.keys, _ = op.Spec.AppendKeyPositions(r.keys[:0], op.Args); len(r.keys) > 0 {
		var several bool
		if op.Slot, several = slotsOf(op.Args, r.keys); several {
			op.Slot = ManySlots
		}
	}
	return r.admit(op)
}

// hasStrayKeys reports whether a slot that is not served has keys, as after a migration.
func (m *Machine) hasStrayKeys() bool {
	for slot := range uint16(slotmap.SlotCount) {
		if !m.serves(slot) && m.keys.Slot(slot).Len() > 0 {
			return true
		}
	}
	return false
}

// run runs a command into p.reply.
func (p *Part) run(op *Op, flags StepFlags) {
	r, w := &p.m.run, &p.reply
	w.Reset()
	w.SetLimit(maxResultBytes)
	if w.SetProto(2); flags&StepRESP3 != 0 {
		w.SetProto(3)
	}
	if !op.IsWrite() {
		r.asReader()
		defer r.asWriter()
	}
	r.lockSlotsOf(op)
	r.ctx.Looked, r.ctx.Before = 0, 0
	r.tryOp(op, w)
}

// runBorrowing runs a command with its loans, if it has any. An evaluation records them with it.
func (r *runner) runBorrowing(op *Op, w *resp.Writer) {
	if op.cross == nil {
		r.runCommand(op, w)
		return
	}
	c, loans, lent := &r.ctx, op.cross.loans, make(map[string]bool, len(op.cross.loans))
	for i := range loans {
		lent[string(loans[i].Key)] = true
	}
	c.Borrowed = func(key []byte) bool {
		return lent[string(key)] || op.cross.lacks != nil && op.cross.lacks(key)
	}
	if e := r.recording; e != nil {
		before, enc := r.undoPoint(), Encoder{buf: e.writes}
		enc.number(effectsLoans)
		enc.loans(loans)
		e.writes, e.number = enc.buf, e.number+1
		defer func() {
			if e.number == before.number+1 { // the command is no write, or its arguments are wrong
				r.undoTo(before)
			}
		}()
	}
	r.place(c, ManySlots, op.Database)
	for i := range loans {
		r.lock(int32(slotmap.KeySlot(loans[i].Key)))
		c.Borrow(&loans[i])
	}
	r.m.keys.Made() // copies do not count against maxmemory
	r.runCommand(op, w)
	for i := range loans {
		c.GiveBack(&loans[i])
	}
	c.Borrowed = nil
}
