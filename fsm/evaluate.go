package fsm

import (
	"encoding/binary"
	"math"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/resp/long"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Scripts run once, on the leader, before their entry is made; the log carries what they did.
//
// If every member ran every script, its arithmetic would have to agree on every processor, its
// limits at every instruction, and a script that ends the process would do so again at each
// restart. So the leader evaluates a request with a script in it while it makes the entry:
//
//  1. The entry before has been applied, so the leader's state is current. Evaluate runs the
//     requests one after another on that state, under the locks of their slots, with the time and
//     the seed that the entry will have. It records each ordinary write that runs, whether a script
//     has called it or it is in the same request, and keeps the replies.
//  2. It undoes everything (keyspace.Keyspace.Undo) before it releases the locks, so no client has
//     seen the writes.
//  3. The entry carries, for each request, the writes it has made: one item, which all members
//     apply as a whole (Encoder.AddRequest). A write draws the same random numbers then, since both
//     times it is the same write of its entry (runner.reseed).
//  4. When the entry is applied on the leader the client gets the reply that was kept, and what the
//     script has published (Request.Messages).
//
// The recorded writes are valid only for the state that they were recorded on. Ticks and gate
// changes are proposed independently and may enter the log first. So the entry names the last entry
// that the leader had applied. If another entry was applied since, all members skip the effects,
// and the leader evaluates the requests again. The same holds for the later requests of an entry if
// the effects of one panic and are undone.
//
// A script that was stopped, or that panicked, has done nothing: its writes are taken back at once,
// and so is a transaction around it. One that ends with an error keeps what it wrote before, as in
// Redis.

// Evaluation is a handle on one or more running scripts. Other goroutines use it to wait for them
// or to stop them.
type Evaluation struct {
	writes bool // its scripts may write: see Evaluate
	stop   atomic.Bool
	ended  atomic.Bool
	done   chan struct{} // closed when the locks are free again
	once   sync.Once
	busy   chan struct{} // closed by TellBusy

	mu      sync.Mutex
	command [][]byte // the command whose script is running
	copied  bool     // command no longer points into the client's buffer
}

// Command returns the command whose script is running, or nil between scripts. Callers share
// one copy and must not modify it: the command may be long, and each BUSY reply asks for it.
func (e *Evaluation) Command() [][]byte {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.command != nil && !e.copied {
		e.command, e.copied = CloneArgs(e.command), true
	}
	return e.command
}

// runs records the command that is running. The arguments still belong to the client.
func (e *Evaluation) runs(command [][]byte) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.command, e.copied = command, false
}

// beginScripts tells Options.Scripts that scripts begin; ended tells it that they have ended.
func (m *Machine) beginScripts(writes bool) (e *Evaluation, ended func()) {
	return m.begin(writes, m.scripts)
}

// begin lists an evaluation, so that others do not block on its locks. tell may be nil.
func (m *Machine) begin(
	writes bool, tell func(*Evaluation) func(),
) (e *Evaluation, ended func()) {
	e = &Evaluation{writes: writes, done: make(chan struct{}), busy: make(chan struct{})}
	told := func() {}
	if tell != nil {
		told = tell(e)
	}
	m.running.add(e)
	return e, func() {
		m.running.remove(e)
		close(e.done)
		told()
	}
}

// evaluations lists the running evaluations. Any of them can block other clients: even a read-only
// script holds a lock that the next entry may need.
type evaluations struct {
	mu  sync.Mutex
	all []*Evaluation // the oldest first
}

func (s *evaluations) add(e *Evaluation) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.all = append(s.all, e)
}

func (s *evaluations) remove(e *Evaluation) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.all = slices.DeleteFunc(s.all, func(other *Evaluation) bool { return other == e })
}

// oldest returns nil if there is none.
func (s *evaluations) oldest() *Evaluation {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.all) == 0 {
		return nil
	}
	return s.all[0]
}

// Stop ends the script that is running, with an error and without any effect.
func (e *Evaluation) Stop() { e.stop.Store(true) }

// End is Stop for the script that is running and all that would follow. Evaluate then counts the
// script's whole request as not run.
func (e *Evaluation) End() {
	e.ended.Store(true)
	e.Stop()
}

// resume lets the next script run after Stop, and reports whether it may: not after End.
func (e *Evaluation) resume() bool {
	if e.stop.Store(false); e.ended.Load() {
		e.Stop()
		return false
	}
	return true
}

// Done is closed when the scripts have ended.
func (e *Evaluation) Done() <-chan struct{} { return e.done }

// Writes reports whether the scripts may write.
func (e *Evaluation) Writes() bool { return e.writes }

// TellBusy makes reads that wait for this evaluation, now or later, return Busy.
func (e *Evaluation) TellBusy() { e.once.Do(func() { close(e.busy) }) }

// Busy is closed by TellBusy.
func (e *Evaluation) Busy() <-chan struct{} { return e.busy }

// maxEffectsBytes bounds what the writes of one request take in an entry.
const maxEffectsBytes = 60 << 20

// maxUndoBytes bounds the values that the scripts of one entry create. The undo log keeps them all
// until the evaluation ends, even those that were deleted again. Once the bound is reached, the
// remaining requests wait for the next entry. At twice the bound the running request fails.
const maxUndoBytes = 512 << 20

const (
	errEffects = "ERR the script writes more than fits into one entry of the log, which takes 60 MiB"
	errKept    = "ERR the scripts and commands of this request make more than 1 GiB of values, " +
		"which has to be kept until they have ended"
	errRequestLooked = "ERR the writes of this request and its scripts look at too many elements"
)

// effects is the result of evaluating a request.
type effects struct {
	base     uint64 // the last applied index at the time of the evaluation
	writes   []byte // encoded as in an entry
	in       uint32 // database of the last write
	number   int    // of writes
	problem  string // error text if the request has exceeded a limit, else ""
	ran      int    // ops that replies answers
	replies  *resp.Writer
	refusals []Refusal // with offsets in replies
	lookups  lookups   // counted only on reply, since the request may be evaluated again

	obstacle ViewResult // that the op after those which ran has met

	messages []Message
	spoken   int // bytes of messages
}

// Refusal says where Request.Refuse has answered an op during an evaluation.
type Refusal struct {
	Op       *Op
	From, To int // offsets in Request.W
}

// Refusals returns the refused ops of a request that was evaluated and answered. Refuse cannot note
// them: the request may be abandoned, or evaluated again.
func (r *Request) Refusals() []Refusal { return r.refusals }

// Obstacle returns what has stopped an evaluated request. With Pending nothing of it has run, and
// it must be left out of the entry, reset by Requeue, and wait for the settlement. With Crosses the
// next op of a ticketed request has a script that needs another group. Otherwise it is Served.
func (r *Request) Obstacle() ViewResult {
	if r.effects == nil {
		return Served
	}
	return r.effects.obstacle
}

// Evaluates reports whether the request contains a script, and so has to be evaluated. That
// includes read-only scripts: a script could not be stopped while an entry is being applied.
func (r *Request) Evaluates() bool {
	for i := range r.Ops {
		if r.Ops[i].touches(scripting) {
			return true
		}
	}
	return false
}

// Stale reports whether the request was skipped because the state changed after its evaluation.
// Nothing of it has run; it must be reset by Requeue and evaluated again. A request whose ticket is
// of another term than its entry is stale too, and can never run.
func (r *Request) Stale() bool { return r.stale }

// Requeue makes a request that certainly did not run, and never will, wait for another entry.
func (r *Request) Requeue() {
	r.stale, r.effects = false, nil
	r.state.Store(requestWaiting)
}

// Evaluate runs requests on the present state, records their writes, and undoes them. h is the
// header of the entry that will carry the writes, ahead of all other commands. Before each request
// after the first it calls room with the bytes recorded so far, and stops if that returns false. It
// returns how many requests it has run: at least one, unless Evaluation.End was called.
func (m *Machine) Evaluate(h Header, requests []*Request, room func(bytes int) bool) (n int) {
	e, ended := m.beginScripts(true)
	defer ended()
	defer m.beginEvaluation(h, e)()
	r := &m.run
	r.timeOut()
	for size := 0; n < len(requests) && (n == 0 || r.takesMore() && room(size)); n++ {
		if !e.resume() {
			break
		}
		out := m.evaluate(requests[n])
		if e.ended.Load() {
			break // its scripts may have been cut short, so none of its writes may be committed
		}
		requests[n].effects = out
		size += len(out.writes)
		if requests[n].Ticket.Tunnel != 0 { // its replies are logged too
			size += out.replies.Len()
		}
	}
	return n
}

// beginEvaluation locks the machine, and lets its runner work under undo. end takes it all back.
func (m *Machine) beginEvaluation(h Header, e *Evaluation) (end func()) {
	m.applying.Lock()
	r := &m.run
	listener := r.ctx.OnEvent
	r.ctx.OnEvent, r.ctx.Stopped, r.evaluation = nil, &e.stop, e
	r.ctx.Databases, r.ctx.Full = m.limit, m.Full()
	now := max(h.Now, m.Now())
	r.begin(now, now, h)
	r.beginUndo()
	m.keys.CountMade(true)
	r.kept = 0
	r.room, _ = m.Room()
	return func() {
		r.undoAll()
		r.unlockSlots()
		m.keys.CountMade(false)
		r.ctx.OnEvent, r.ctx.Stopped, r.ctx.Databases = listener, nil, nil
		r.ctx.Full = false
		r.recording, r.evaluation = nil, nil
		m.applying.Unlock()
	}
}

// takesMore reports whether the evaluation is far enough from its bounds for another request.
func (r *runner) takesMore() bool {
	return r.kept < maxUndoBytes && r.room > leastRoom/2 && r.looked < maxLooked
}

// evaluate runs one request.
func (m *Machine) evaluate(request *Request) *effects {
	r := &m.run
	out := &effects{base: m.Applied(), ran: len(request.Ops), replies: request.W.Fresh()}
	r.recording = out
	mark := r.undoPoint()
	for i := range request.Ops {
		op := &request.Ops[i]
		if out.problem != "" {
			break
		}
		if op.Place != nil {
			op.SetPlace(out.replies.Len())
			continue
		}
		if !m.evaluateOp(request, op, out.replies) {
			out.ran, out.obstacle = i, r.obstacle
			break
		}
		if looked := r.ctx.Looked; r.serveWaiters() {
			r.countLooked(r.ctx.Looked - looked)
			r.recordServing()
		}
	}
	if len(out.writes) > maxEffectsBytes {
		out.problem = errEffects
	}
	if out.obstacle == Pending {
		r.undoTo(mark)
	} else if out.problem != "" {
		r.undoTo(mark)
		out.replies.Reset()
		out.refusals, out.ran, out.obstacle = nil, len(request.Ops), Served
		request.fail(out.replies, out.problem)
	}
	out.lookups, r.lookups = r.lookups, lookups{}
	return out
}

// evaluateOp runs an op, and reports whether the request goes on: none does at a pending slot, and
// one with a ticket does not after a refusal.
func (m *Machine) evaluateOp(request *Request, op *Op, w *resp.Writer) bool {
	r := &m.run
	if r.room < 0 {
		r.ctx.Full = true
		if op.touches(needsMemory) {
			op.SetPlace(NoPlace)
			w.Error(m.OOMError())
			return true
		}
	}
	if !op.IsWrite() {
		r.asReader()
		defer r.asWriter()
	}
	r.lockSlotsOf(op)
	switch {
	case r.admit(op) && r.tryWhole(op, w):
	case request.Ticket.Tunnel != 0 || r.obstacle == Pending:
		return false
	default:
		from := w.Len()
		request.refuse(w, op)
		r.recording.refusals = append(r.recording.refusals, Refusal{op, from, w.Len()})
	}
	return true
}

// tryWhole is tryOp that undoes the op, and reports false, if a script of it meets an obstacle.
func (r *runner) tryWhole(op *Op, w *resp.Writer) bool {
	before, length := r.undoPoint(), w.Len()
	if r.tryOp(op, w); r.obstacle != Served {
		r.undoTo(before)
		w.Truncate(length)
	}
	return r.obstacle == Served
}

// undoPoint is a moment of an evaluation to which undoTo can go back.
type undoPoint struct {
	stateMark
	writes int
	in     uint32
	number int
	item   uint64

	messages, spoken int
}

func (r *runner) undoPoint() undoPoint {
	e := r.recording
	return undoPoint{
		stateMark: r.m.mark(), writes: len(e.writes), in: e.in, number: e.number, item: r.item,
		messages: len(e.messages), spoken: e.spoken,
	}
}

// undoTo undoes the changes made after the given point, and drops them from the recording.
func (r *runner) undoTo(to undoPoint) {
	r.m.undoTo(to.stateMark)
	r.recording.writes, r.recording.in = r.recording.writes[:to.writes], to.in
	r.recording.number, r.item = to.number, to.item
	r.recording.messages, r.recording.spoken = r.recording.messages[:to.messages], to.spoken
}

// fits reports whether a write with these arguments keeps the request within maxEffectsBytes.
// Without the check, a script that writes in an endless loop would exhaust memory.
func (r *runner) fits(args [][]byte) bool {
	if r.recording == nil {
		return true
	}
	size := len(r.recording.writes) + r.recording.spoken
	for _, a := range args {
		size += len(a)
	}
	if size > maxEffectsBytes {
		r.recording.problem = errEffects
	}
	return r.recording.problem == ""
}

// evaluateWrite runs a write and records it. A write with invalid arguments is not recorded:
// validity can depend on this node's configuration (command.Ctx.Databases), so the write might
// succeed when the entry is applied.
func (r *runner) evaluateWrite(c *command.Ctx, s *command.Spec, slot int32) {
	before := r.undoPoint()
	r.recordWrite(slot, c.Database, c.Args)
	r.expire(s, c)
	misses := len(r.lookups.misses)
	looked := c.Looked
	c.Before = looked
	if !s.Try(c) {
		r.undoTo(before)
	}
	r.countLooked(c.Looked - looked)
	r.lookups.misses = r.lookups.misses[:misses] // the write reports its misses when it is applied
	made := r.m.keys.Made()
	r.ctx.Made += made
	if needsMemory(s) {
		r.room -= made
	}
	if r.kept += made; r.kept > 2*maxUndoBytes {
		r.recording.problem = errKept
	}
}

// countLooked adds work that all members will repeat, and fails the request if that is too much.
func (r *runner) countLooked(elements int) {
	if r.looked += elements; r.looked > maxEntryLooked {
		r.recording.problem = errRequestLooked
	}
}

// recordWrite adds a write to what the request has done. It gets random numbers of its own, which
// it will draw again when the entry is applied.
func (r *runner) recordWrite(slot int32, database uint32, args [][]byte) {
	r.reseed()
	r.recording.number++
	e := Encoder{buf: r.recording.writes}
	if database != r.recording.in {
		r.recording.in = database
		e.number(effectsDatabase)
		e.number(uint64(database))
	}
	e.slot(slot)
	e.arguments(args)
	r.recording.writes = e.buf
}

// recordServing records that waiters were served at this point among the writes.
func (r *runner) recordServing() {
	r.recording.number++
	r.recording.writes = binary.AppendUvarint(r.recording.writes, effectsServe)
}

// addEffects appends what an evaluated request has done.
func (e *Encoder) addEffects(r *effects) {
	e.buf = append(e.buf, itemEffects)
	e.number(r.base)
	e.number(uint64(r.number))
	e.buf = long.Append(e.buf, r.writes)
}

// effects reads what addEffects has written. It validates the writes but does not keep them:
// there may be millions, and an Op is over twenty times the size of a short encoded write.
// eachWrite decodes them again.
func (it *items) effects(op *Op) {
	op.effects, op.base, op.Slot = true, it.number(), NoSlot
	it.writes = it.rest
	it.readWrites(func(int, *Op) {})
}

// eachWrite calls fn for each write of the current item, which must be effects. The decoder keeps
// its position, even if fn panics.
func (it *items) eachWrite(fn func(i int, write *Op)) {
	next := it.rest
	defer func() { it.rest = next }()
	it.rest = it.writes
	it.readWrites(fn)
}

// readWrites reads a count, and that many writes. Each is valid only during its call of fn.
func (it *items) readWrites(fn func(i int, write *Op)) {
	in := uint32(0)
	for i := range it.count() {
		switch slot := it.number(); slot {
		case effectsServe:
			it.write = Op{serves: true}
		case effectsLoans:
			it.write = Op{cross: &crossOp{loans: it.loans()}}
		default:
			if slot == effectsDatabase {
				in, slot = it.database(), it.number()
			}
			it.write, it.args = Op{Slot: it.slot(slot), Database: in}, it.args[:0]
			it.arguments(&it.write)
		}
		if it.bad {
			return
		}
		fn(i, &it.write)
	}
}

// applyEffects applies the writes recorded for an evaluated request. r is nil if no client of this
// member waits for the reply. current is false if they were skipped.
func (m *Machine) applyEffects(op *Op, r *Request) (current, panicked bool, err error) {
	if current = op.base == m.Applied() && !m.undone; current {
		if m.run.noClient = r == nil; r != nil && r.effects != nil {
			m.run.evaluatedMisses = r.effects.lookups.misses
		}
		_, panicked, err = m.run.runUndoable(op, m.muted)
		m.undone = panicked && m.run.ctx.Level >= slotmap.LevelSecond
		m.run.noClient, m.run.evaluatedMisses, m.run.lookups = false, nil, lookups{}
		m.run.unlockSlots()
		m.memory.room -= m.run.made
		if err != nil {
			return false, false, err
		}
	}
	switch {
	case r == nil:
	case r.effects == nil:
		return false, false, ErrBatchMismatch
	case panicked: // the whole request was undone
		r.fail(r.W, resp.ErrPanicked)
	case current:
		for i := range r.Ops {
			r.Ops[i].MovePlaces(r.W.Len())
		}
		for _, f := range r.effects.refusals {
			r.refusals = append(r.refusals, Refusal{f.Op, r.W.Len() + f.From, r.W.Len() + f.To})
		}
		r.W.Append(r.effects.replies)
		r.messages = r.effects.messages
		m.run.lookups.Lookups = r.effects.lookups.Lookups
		m.run.takeLookups()
	default:
		r.stale = true
	}
	return current, panicked, nil
}

// fail answers the ops of a request with an error, except those that the frontend answers itself:
// MULTI or SELECT have had their effect.
func (r *Request) fail(w *resp.Writer, text string) {
	for i := range r.Ops {
		if op := &r.Ops[i]; op.Place != nil {
			op.SetPlace(w.Len())
		} else {
			op.SetPlace(NoPlace)
			w.Error(text)
		}
	}
}

// runEffects runs the writes of an evaluated request again, or settles a part.
func (r *runner) runEffects(op *Op) {
	if op.cross != nil {
		r.settle(op.cross)
	} else {
		r.runWrites()
	}
}

// runWrites runs items.writes.
func (r *runner) runWrites() {
	misses := r.evaluatedMisses
	var borrowing *crossOp
	r.m.items.eachWrite(func(i int, q *Op) {
		misses = r.m.tellMisses(misses, i)
		switch {
		case q.serves:
			r.serveWaiters()
		case q.cross != nil:
			borrowing = q.cross
		default:
			r.reseed()
			r.lockSlotsOf(q)
			r.slot, q.cross, borrowing = q.Slot, borrowing, nil
			r.runBorrowing(q, r.m.muted)
		}
	})
	r.m.tellMisses(misses, math.MaxInt)
}
