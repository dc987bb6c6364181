package fsm

import (
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// runner runs commands one after another, reusing one context. It knows nothing of connections. The
// machine has one runner for the applier and a pool of them for views.
type runner struct {
	m        *Machine
	applier  bool
	ctx      command.Ctx
	noClient bool        // the current write has no client on this member
	lookups  lookups     // by the present op
	cell     *statCell   // where lookups are added up
	inner    command.Ctx // of the command a script calls
	rand     command.Rand
	seed     uint64
	item     uint64 // number of the write in its entry
	keys     []int
	keyCopy  keyCopy // see long_read.go

	proposer uint64  // of the entry
	sender   sender  // of the request that is being applied, if it has a ticket
	left     *waiter // the waiter that the current op has added, or nil
	waits    bool    // the current op has added one, or would have: see joined.go
	onChange func(database uint32, key []byte)
	onClear  func(database uint32) (compared int)

	slot       int32          // that the present op may touch; ManySlots: any, NoSlot: not known yet
	script     *command.Spec  // the script that is running
	before     int            // writes that the request had recorded before the script began
	abortedBy  string         // the error with which the script was aborted, or denied memory
	caller     command.Caller // of the script
	behind     *Place         // see Message.After
	reads      func()         // the script's Op.Reads
	evaluation *Evaluation    // the evaluation that the script belongs to, or nil
	obstacle   ViewResult     // Pending or Crosses if the op cannot run here and now, else Served
	remote     Remote         // of a Scripter

	// Of the script: Op.Forwarded, Op.Debug, Op.Calls and Op.Front.
	forwarded, debug bool
	calls            func(Called)
	front            func(FrontCall)

	evaluatedMisses []miss // key misses recorded with the effects that are being applied

	locks     slotLocks // that the applier holds
	recording *effects  // of the request that is being evaluated, nil otherwise
	counting  bool      // runCommand calls countMade
	made      int64     // bytes of values that the current op has created: see countMade
	kept      int64     // bytes of values that the whole evaluation has created
	room      int64     // what the evaluation has left of Machine.Room
	looked    int       // elements that the writes of the entry or evaluation have looked at

	scriptTime int64 // µs since 1970: see micros
}

// readSeed gives reads random numbers of their own. Those of writes must be the same on every
// member, whatever reads ran in between.
const readSeed = 0x5bd1e995_9e3779b9

func (r *runner) init(m *Machine, applier bool) {
	r.m, r.applier, r.slot = m, applier, NoSlot
	r.cell = m.stats.cell()
	r.ctx = command.Ctx{Keys: m.keys, Rand: &r.rand, Applying: applier, OnEvent: r.ctx.OnEvent,
		Lookups: &r.lookups.Lookups, Compact: m.compact, Estimates: &m.estimates}
	r.ctx.Call, r.ctx.Permits, r.ctx.Publish = r.call, r.permits, r.publish
	r.ctx.Micros, r.ctx.HasAllSlots = r.micros, m.servesAll
	r.onChange, r.onClear = r.changed, m.waiters.cleared
	r.ctx.OnFieldsExpired = r.fieldsExpired
	if m.events != nil {
		r.ctx.Wants, r.ctx.OnMiss = m.events.wantsEvent, r.missed
	}
	if applier {
		r.ctx.Prepared = r.preparedValue
	} else {
		r.ctx.Databases = m.limit
	}
	r.inner = r.ctx
}

// begin sets the time, level and seed for the ops that follow. now is the time that commands see;
// machine is the time of the state, which for a view may be earlier.
func (r *runner) begin(now, machine int64, h Header) {
	r.ctx.Now, r.ctx.MachineNow, r.ctx.NeedTick, r.ctx.NeedCopy = now, machine, false, false
	r.ctx.Level, r.seed, r.item, r.proposer = h.Level, h.Seed, 0, h.Proposer
	r.ctx.Nodes, r.looked = h.Nodes, 0
	r.ctx.ExpiryPaused = r.m.Pause().On
}

// reseed gives the next write of an entry its own random numbers, whatever other ops have drawn.
func (r *runner) reseed() {
	r.item++
	r.repeatSeed()
}

// repeatSeed gives the same write its random numbers once more.
func (r *runner) repeatSeed() { r.rand.Seed(mix(r.seed ^ mix(r.item))) }

// asReader lets the applier run a read as a view would, until asWriter.
func (r *runner) asReader() {
	r.ctx.Applying, r.ctx.Databases = false, r.m.limit
	r.rand.Seed(mix(r.seed ^ mix(r.item) ^ readSeed))
}

func (r *runner) asWriter() {
	r.ctx.Applying = true
	if r.recording == nil {
		r.ctx.Databases = nil
	}
}

// runOp runs an op that was admitted. It writes one reply; in a transaction's reply it leaves out
// the elements that the frontend adds.
func (r *runner) runOp(op *Op, w *resp.Writer) {
	if op.effects {
		r.runEffects(op)
		return
	}
	if op.timed() {
		defer r.measure(op.Notes, w)()
	}
	r.slot, r.ctx.Libraries = op.Slot, nil
	switch {
	case op.withdraws != nil:
		r.withdraw(op.withdraws, w)
	case op.isExec():
		r.exec(op, w)
	case r.mayWait(op) && op.Joined:
		r.runJoined(op, w)
	case r.mayWait(op):
		r.runWaiting(op, w)
	case op.cross != nil:
		r.runBorrowing(op, w)
	default:
		r.runCommand(op, w)
	}
}

// maxLooked is how many elements the commands of a transaction may look at before it is discarded.
// The last one may look at more. Without a bound, a transaction of some megabytes could keep all
// members busy for hours, and again whenever they start.
const maxLooked = 20_000_000

// maxEntryLooked bounds the work of an entry's plain writes and, apart from that, of the writes
// that its scripts record. Nothing stops an entry that is in the log, even if its clients are gone.
const maxEntryLooked = 10 * maxLooked

// maxMade is how many bytes of values a transaction may create. Beyond it the transaction is
// discarded, unless its remaining commands need no memory. The undo log keeps all these values
// until EXEC ends, even those that were deleted again. Without a bound, a transaction of a kilobyte
// could exhaust the memory of all members at once, and again at each restart.
const maxMade = 1 << 30

const (
	errLooked = "EXECABORT Transaction discarded because it looks at too many elements."
	errMade   = "EXECABORT Transaction discarded because it makes more than 1 GiB of values, " +
		"which has to be kept until it has ended."
)

// exec runs a transaction unless a watched key has changed. A command's own error leaves the others
// done, as in Redis. But if this node keeps a script from doing its part, all is discarded.
func (r *runner) exec(op *Op, w *resp.Writer) {
	op.SetPlace(NoPlace)
	for i := range op.Watch {
		if key := &op.Watch[i]; !r.unchanged(key) || op.WatchGates && !r.visible(key) {
			w.NullArray()
			return
		}
	}
	before := r.beforeExec(w)
	r.ctx.Looked = 0
	w.Array(len(op.Queue))
	defer func() { r.behind = nil }()
	for i := range op.Queue {
		switch q := &op.Queue[i]; {
		case q.Spec == nil || !q.Spec.Runs():
			q.SetPlace(w.Len())
			if q.Place != nil && q.Place.Publishes {
				r.behind = q.Place
			}
		case r.ctx.Looked > maxLooked && r.keepsWaiting() && r.ctx.Level >= slotmap.LevelSecond:
			r.discard(op, w, before, errLooked)
			return
		case r.made > maxMade && needsMemory(q.Spec) && r.ctx.Level >= slotmap.LevelSecond:
			r.discard(op, w, before, errMade)
			return
		default:
			r.ctx.Before, r.slot, r.abortedBy = r.ctx.Looked, op.Slot, ""
			r.runQueued(q, w)
			if r.abortedBy != "" && r.recording != nil && op.IsWrite() {
				r.discard(op, w, before, resp.ExecAbortFor(r.abortedBy))
				return
			}
		}
	}
}

// keepsWaiting reports whether the op blocks other clients, that is, does not run on a copy.
func (r *runner) keepsWaiting() bool { return r.ctx.Keys == r.m.keys }

// execStart is the moment before the first command of a transaction.
type execStart struct {
	undoPoint
	told, reply int
}

func (r *runner) beforeExec(w *resp.Writer) (s execStart) {
	s.reply = w.Len()
	switch {
	case r.recording != nil:
		s.undoPoint = r.undoPoint()
	case r.ctx.Applying:
		s.stateMark, s.told = r.m.mark(), len(r.m.told)
		r.beginCount()
	}
	return s
}

// discard takes back what a transaction has done, and answers why it was discarded.
func (r *runner) discard(op *Op, w *resp.Writer, to execStart, why string) {
	switch {
	case r.recording != nil:
		r.undoTo(to.undoPoint)
	case r.ctx.Applying:
		r.m.undoTo(to.stateMark)
		r.m.told = r.m.told[:to.told]
	}
	op.SetPlace(NoPlace)
	w.Truncate(to.reply)
	w.Error(why)
}

func (r *runner) runQueued(op *Op, w *resp.Writer) {
	if op.timed() {
		defer r.measure(op.Notes, w)()
	}
	r.ctx.OnlyReads = onlyReads(op.Spec, op.Args)
	r.runCommand(op, w)
	r.ctx.OnlyReads = false
}

// measure notes how long a command runs, from now until the function that it returns is called.
func (r *runner) measure(n *Notes, w *resp.Writer) (end func()) {
	start, from := r.m.clock(), w.Len()
	return func() { n.Nanos, n.ReplyBytes = r.m.clock()-start, w.Len()-from }
}

func (r *runner) unchanged(w *Watch) bool {
	slot := r.m.keys.Slot(slotmap.KeySlot(w.Key))
	now := observe(slot, w.Database, w.Key, r.ctx.ExpiryNow())
	if w.Digest != 0 && w.Digest != streamDigest(slot, w.Database, w.Key) {
		return false
	}
	return now.Exists == w.Exists && now.Rev == w.Rev && !r.losesFields(w)
}

// losesFields reports whether a watched hash has expired fields. That counts as a change: the
// client may have read them, and the revision changes only when they are deleted.
func (r *runner) losesFields(w *Watch) bool {
	v, _, _ := r.m.keys.Slot(slotmap.KeySlot(w.Key)).In(w.Database).Lookup(w.Key)
	return pastFields(v, r.ctx.ExpiryNow()) > 0
}

// visible reports whether this group serves a watched key's slot, and so sees changes of the key.
func (r *runner) visible(w *Watch) bool { return r.m.serves(slotmap.KeySlot(w.Key)) }

// runCommand runs a single command.
func (r *runner) runCommand(op *Op, w *resp.Writer) {
	c := &r.ctx
	c.Args, c.W = op.Args, w
	c.Untouched = op.NoTouch
	r.place(c, op.Slot, op.Database)
	if c.Gate = nil; op.readsGates() {
		c.Gate = r.gate
	}
	if scripting(op.Spec) {
		r.runScript(op)
	} else {
		if op.Reads != nil {
			r.noteRead(op)
		}
		r.runIn(c, op.Spec, op.Slot)
	}
	if r.counting {
		r.countMade(op.Spec)
	}
	c.Args, c.W = nil, nil
}

// place gives a context the keys of a slot in a database.
func (r *runner) place(c *command.Ctx, slot int32, database uint32) {
	c.Database = database
	switch {
	case slot < 0:
		c.Dict = nil
	case database == 0: // fast path for the common case
		c.Dict = c.Keys.Slot(uint16(slot)).In(0)
	default:
		c.Dict = c.DictIn(uint16(slot))
	}
}

// runIn runs a command other than a script in a prepared context. slot is the slot of its keys.
func (r *runner) runIn(c *command.Ctx, s *command.Spec, slot int32) {
	if c.Applying && flushes(s) {
		r.lockFlushed(s, c.Database)
	}
	switch {
	case !c.Applying || !logged(s):
		s.Run(c)
	case r.recording != nil:
		r.evaluateWrite(c, s, slot)
	default:
		r.expire(s, c)
		if allSlots(s) { // FLUSHALL names no keys
			r.runFlush(c, s)
		} else {
			s.Run(c)
		}
	}
}

// runFlush runs FLUSHALL or FLUSHDB, which delete staged keys too. In a batch they do not: their
// source is flushed at the same moment, and may have staged newer keys since.
func (r *runner) runFlush(c *command.Ctx, s *command.Spec) {
	if !s.Try(c) {
		return
	}
	if !r.m.cross.replaying {
		r.m.flushStages(s.Flags.Has(command.AllDatabases), c.Database)
	}
	if s.Flags.Has(command.AllDatabases) {
		r.m.status.flushes.Add(1)
	}
	r.m.noteFlush()
	r.m.cross.alarms.Load().ringAll()
}

// expire deletes a write's expired keys, and its hashes whose fields have all expired, before the
// handler runs.
func (r *runner) expire(s *command.Spec, c *command.Ctx) {
	if at, ok := r.m.keys.NextExpiry(); !ok || !expired(at, c.ExpiryNow()) {
		return // no key at all has expired
	}
	var err error
	if r.keys, err = s.AppendKeyPositions(r.keys[:0], c.Args); err != nil {
		return // the command will fail, and bind has locked none of its slots
	}
	for _, at := range r.keys {
		key := c.Args[at]
		d := c.DictOf(key)
		if v, when, ok := d.Lookup(key); ok && gone(v, when, c.Now) {
			r.expireKey(c, d, key, when, c.Now)
		}
	}
}

// expireKey deletes a key that is gone at now: by its own expiry, when, or by all of its fields'.
func (r *runner) expireKey(c *command.Ctx, d *keyspace.Dict, key []byte, when, now int64) {
	defer r.m.actAs(0)()
	v, _, _ := d.Lookup(key)
	if h, ok := v.(*keyspace.Hash); ok && !expired(when, now) {
		r.fieldsExpired(h.Len())
	}
	d.Delete(key)
	if !expired(when, now) {
		c.Notify(command.EventHExpired, key)
		c.Notify(command.EventDel, key)
		return
	}
	// An evaluation is undone; count when the entry is applied.
	if r.recording == nil && r.m.appliesOwnEntry() {
		r.m.stats.expired.Add(1)
	}
	c.Notify(command.EventExpired, key)
}

// expireFields deletes as many of a hash's expired fields as the budget allows.
func (r *runner) expireFields(
	c *command.Ctx, d *keyspace.Dict, key []byte, now int64, left *keyspace.ExpiryBudget,
) {
	defer r.m.actAs(0)()
	h := d.Edit(key).(*keyspace.Hash)
	before := h.Len()
	h.DeleteExpired(now, left)
	r.fieldsExpired(before - h.Len())
	d.Touch(key)
	c.Notify(command.EventHExpired, key)
}
