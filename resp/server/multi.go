package server

import (
	"cmp"
	"slices"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Limits of a transaction, besides maxWriteBytes. Redis has none; here a transaction is one entry
// of the log.
const (
	maxQueuedCommands = 100_000
	maxWatchedKeys    = 100_000
)

const (
	errTransactionTooLarge = "ERR transaction is too large: it must fit into one entry of the " +
		"log, which takes 60 MiB"
	errTooManyWatched    = "ERR too many watched keys"
	errCallAfterLoad     = "ERR a transaction cannot call functions after it has changed them"
	errWriteAfterMigrate = "ERR a transaction cannot write after MIGRATE: send the write after EXEC"
)

// transaction holds the commands queued since MULTI, and the watched keys.
type transaction struct {
	c       *Conn
	open    bool
	spoiled bool        // a command was refused: EXEC aborts
	queue   []call      // their arguments are copies
	lent    *shortQueue // from Server.queues; queue begins in it
	bytes   int         // of arguments
	memory  int64       // what the queue and the watched keys take

	// Of all queued commands together, for EXEC's own routing.
	slot  int32
	cross bool
	write bool

	needsMemory bool // some queued command has the flag denyoom
	changes     bool // CLIENT PAUSE WRITE holds some queued command
	pauses      bool // some queued command is the frontend's, or may have to be prepared (runLong)
	migrates    bool // some queued command is MIGRATE
	loads       bool // some queued command changes functions

	running *call // the queued command of the frontend that EXEC runs now, or nil

	watch   []fsm.Watch
	watched map[watchedKey]*fsm.AbsentWatch // the keys of watch; nil for one that existed
	// The state's id and the map's Fence at the first WATCH.
	watchedState, watchedFence uint64
}

// Approximate memory overhead of a queued command, an argument, and a watched key.
const (
	queuedBytes   = 250
	argumentBytes = 24
	watchedBytes  = 300
)

// addMemory adds n bytes, possibly negative, to the transaction's and the client's memory.
func (tx *transaction) addMemory(n int64) {
	tx.memory += n
	tx.c.addMemory(n)
}

func transactionCommands() []front {
	spec := func(name string, arity int, flags command.Flag, since, summary,
		complexity string) *command.Spec {
		return &command.Spec{Name: name, Arity: arity, Group: "transactions", Since: since,
			Flags:   flags | command.NoScript | command.Loading | command.Stale,
			Summary: summary, Complexity: complexity}
	}
	watch := spec("watch", -2, command.Fast|command.AllowBusy|command.MasterOnly, "2.2.0",
		"Makes EXEC depend on the keys staying as they are", "O(N) for N keys")
	watch.Keys = []command.KeySpec{{Flags: "RO", Index: 1, Last: -1, Step: 1}}
	exec := spec("exec", 1, command.SkipSlowlog|command.Exec, "1.2.0",
		"Runs the commands queued since MULTI", "That of the queued commands")
	return []front{
		{spec: spec("multi", 1, command.Fast|command.AllowBusy, "1.2.0", "Begins a transaction",
			"O(1)"), inline: beginMulti, unqueued: true},
		{spec: exec, inline: execMulti, unqueued: true},
		{spec: spec("discard", 1, command.Fast|command.AllowBusy, "2.0.0",
			"Drops the commands queued since MULTI",
			"O(N) for N queued commands"), inline: discardMulti, unqueued: true},
		{spec: watch, run: watchKeys, joins: mayHoldWatch, watches: true, unqueued: true,
			seesKeys: true},
		{spec: spec("unwatch", 1, command.Fast|command.AllowBusy, "2.2.0",
			"Forgets all watched keys", "O(1)"), run: unwatch, quick: true},
	}
}

func beginMulti(c *Conn, _ *call) {
	if c.tx.open {
		c.fail(resp.ErrNestedMulti)
		return
	}
	c.tx.open, c.tx.slot = true, fsm.NoSlot
	c.shared.queued.Store(0)
	c.pipeline.acknowledge("+OK\r\n")
}

func discardMulti(c *Conn, _ *call) {
	if !c.tx.open {
		c.fail(resp.ErrDiscardWithoutMulti)
		return
	}
	c.tx.end()
	c.pipeline.answer((*resp.Writer).OK)
}

// end forgets the queue and all watched keys.
func (tx *transaction) end() {
	c := tx.c
	c.pipeline.settleWatch()
	tx.endWatches()
	tx.recycleQueue()
	c.addMemory(-tx.memory)
	*tx = transaction{c: c}
	c.shared.queued.Store(-1)
}

// inExec reports whether what runs now is part of a transaction.
func (c *Conn) inExec() bool { return c.call.isExec() }

func (q *call) isExec() bool { return q.spec != nil && q.spec.Flags.Has(command.Exec) }

// enqueue keeps a command for EXEC, unless that is going to abort anyhow.
func (tx *transaction) enqueue(q *call) {
	c := tx.c
	if tx.spoiled {
		c.pipeline.acknowledge(replyQueued)
		return
	}
	size := sizeOf(q.args)
	tx.bytes += size
	tx.addMemory(int64(size + queuedBytes + argumentBytes*len(q.args)))
	if len(tx.queue) >= maxQueuedCommands || tx.bytes > maxWriteBytes {
		tx.spoiled, tx.queue = true, nil
		c.fail(errTransactionTooLarge)
		return
	}
	if text := tx.checkOrder(q); text != "" {
		tx.spoiled, tx.queue = true, nil
		c.fail(text)
		return
	}
	tx.keep(q)
	tx.write = tx.write || q.write
	tx.changes = tx.changes || q.changes()
	tx.pauses = tx.pauses || q.front != nil || q.spec.Flags.Has(command.Builds)
	tx.needsMemory = tx.needsMemory || q.spec.Flags.Has(command.DenyOOM)
	if q.slot != fsm.NoSlot {
		tx.cross = tx.cross || q.cross || tx.slot != fsm.NoSlot && tx.slot != q.slot
		if tx.slot == fsm.NoSlot {
			tx.slot = q.slot
		}
	}
	c.shared.queued.Store(int32(len(tx.queue)))
	c.pipeline.acknowledge(replyQueued)
}

// shortQueue is the memory for the queue of most transactions.
type shortQueue [16]call

// keep appends a copy of a command to the queue.
func (tx *transaction) keep(q *call) {
	if tx.queue == nil {
		if tx.lent, _ = tx.c.srv.queues.Get().(*shortQueue); tx.lent == nil {
			tx.lent = new(shortQueue)
		}
		tx.queue = tx.lent[:0]
	}
	tx.queue = append(tx.queue, *q)
	kept := &tx.queue[len(tx.queue)-1]
	kept.args, kept.keys = fsm.CloneArgs(q.args), nil
}

// recycleQueue is called when nothing refers to the queued calls any more.
func (tx *transaction) recycleQueue() {
	if tx.lent != nil {
		clear(tx.lent[:])
		tx.c.srv.queues.Put(tx.lent)
	}
	tx.queue, tx.lent = nil, nil
}

// checkOrder refuses a command that depends on a queued command of the frontend, since those run
// only after the transaction's entry is applied. A DEL behind MIGRATE would run first.
func (tx *transaction) checkOrder(q *call) (text string) {
	switch f := q.front; {
	case f != nil && f.migrates:
		tx.migrates = true
	case tx.migrates && (q.write || q.demoted):
		return errWriteAfterMigrate
	case f != nil && f.loads:
		tx.loads = true
	case f != nil && f.function && tx.loads:
		return errCallAfterLoad
	}
	return ""
}

// reconsiderScripts decides once more, for EXEC, which of the queued scripts write. Since they were
// queued this node may have become the master, or a function may have been replaced.
func (tx *transaction) reconsiderScripts() {
	if !tx.write && !tx.c.standalone && !tx.c.srv.shard.Leading() {
		return
	}
	for i := range tx.queue {
		if q := &tx.queue[i]; !q.write && q.front != nil && q.front.reads != nil {
			q.write, q.replica, q.demoted = !q.front.reads(tx.c, q.args), false, false
			tx.write, tx.changes = tx.write || q.write, tx.changes || q.changes()
		}
	}
}

const replyQueued = "+QUEUED\r\n"

// execMulti ends a transaction by running it: as one op, for which the queue and the notes of WATCH
// are turned into what the state machine takes. It goes through the log if anything in it writes.
func execMulti(c *Conn, q *call) {
	switch {
	case !c.tx.open:
		c.fail(resp.ErrExecWithoutMulti)
		return
	case c.tx.spoiled:
		c.tx.end()
		c.fail(resp.ErrExecAbort)
		return
	}
	if c.tx.pauses || len(c.tx.queue) >= maxDirect {
		c.yieldLoop()
	}
	dropped := c.pipeline.dropWatch(&c.tx)
	c.pipeline.settleWatch()
	tx := c.tx
	if !q.forwarded { // else the master of the keys does that
		tx.failAppeared()
		tx.failIncomparable()
		c.unwatch(tx.watch)
	}
	c.tx.watch = nil // they end with the op
	c.tx.lent = nil  // the copy has it
	c.tx.memory = 0  // the queue still counts while it runs, which may take long
	defer c.addMemory(-tx.memory)
	c.tx.end()
	op := fsm.Op{Spec: q.spec, Args: q.args, Slot: tx.slot, Forwarded: q.forwarded,
		Watch: tx.watch, WatchGates: tx.watchesElsewhere()}
	c.execSteps = 0
	defer c.freeProcessor() // paceExec may take one
	var ok bool
	if op.Queue, ok = tx.ops(); !ok {
		c.unwatch(op.Watch)
		c.fail(errKilled)
		return
	}
	several := func(op fsm.Op) bool { return op.Slot == fsm.ManySlots }
	if tx.cross || slices.ContainsFunc(op.Queue, several) {
		// ManySlots checks only the gates of the ops' keys, which may not include tx.slot.
		op.Slot, op.WatchGates = fsm.ManySlots, len(op.Watch) > 0
	}
	own := places(op.Queue)
	if len(own) == 0 && !tx.pauses {
		tx.recycleQueue()
	}
	if dropped || op.IsWrite() || q.forwarded && (len(op.Watch) > 0 || len(own) < len(op.Queue)) {
		execWrite(c, op, own)
		return
	}
	c.pipeline.commit()
	execRead(c, op, own, q.replica || tx.slot == fsm.NoSlot && !c.srv.shard.Leading())
}

// watchesElsewhere reports whether a watched key is in another slot than the queued commands' keys:
// the gate of its slot must then be checked separately.
func (tx *transaction) watchesElsewhere() bool {
	return slices.ContainsFunc(tx.watch, func(w fsm.Watch) bool {
		return int32(slotmap.KeySlot(w.Key)) != tx.slot
	})
}

// execWrite runs a transaction that goes through the log, or to the proxy.
func execWrite(c *Conn, op fsm.Op, own []*fsm.Place) {
	size := transactionSize(&op)
	if size > maxWriteBytes {
		c.unwatch(op.Watch)
		c.fail(errTransactionTooLarge)
		return
	}
	add := func() {
		c.pipeline.own = append(c.pipeline.own, own...)
		c.pipeline.add(op, size)
	}
	for i := range op.Queue { // prepare at most one: the result holds memory until it is applied
		if q := &op.Queue[i]; q.Spec != nil && c.takesLong(q) {
			c.runLong(q, add)
			return
		}
	}
	add()
	if len(own) > 0 {
		c.pipeline.commit() // frontend commands may change the session for later commands
	}
}

// transactionSize returns an upper bound on the encoded size of a transaction in an entry.
func transactionSize(op *fsm.Op) int {
	const perKey, perCommand = 25, 15 // revision, flags, database; slot, flags, database, count
	size := 0
	for i := range op.Watch {
		size += perKey + len(op.Watch[i].Key)
	}
	for i := range op.Queue {
		size += perCommand + sizeOf(op.Queue[i].Args)
	}
	return size
}

// execRead runs a transaction that writes nothing.
func execRead(c *Conn, op fsm.Op, own []*fsm.Place, replica bool) {
	if len(op.Watch) == 0 && len(own) == len(op.Queue) && !c.dismissed() {
		c.out.Array(len(own))
		for _, p := range own {
			p.Reply(c.out)
		}
		return
	}
	c.reads.one = op
	c.reads.run(replica)
	c.noteTime(&c.reads.one)
	if len(own) > 0 {
		c.reads.prove() // before insert shifts the replies in the output
		c.pipeline.insert(own)
	}
}

// places returns the reply positions of the frontend's commands among ops.
func places(ops []fsm.Op) (own []*fsm.Place) {
	for i := range ops {
		if p := ops[i].Place; p != nil {
			own = append(own, p)
		}
	}
	return own
}

// ops turns queued commands into ops. Frontend commands run after the transaction: they could block
// or change the connection. ok is false if the client is dismissed meanwhile: scripts may take
// minutes to compile.
func (tx *transaction) ops() (ops []fsm.Op, ok bool) {
	c := tx.c
	ops, database := make([]fsm.Op, len(tx.queue)), c.session.database
	for i := range tx.queue {
		c.paceExec()
		if c.dismissed() {
			return nil, false
		}
		q := &tx.queue[i]
		q.sent, q.sentArgs, q.forwarded = q.spec, q.args, c.call.forwarded
		if tx.write && q.front != nil && q.front.reads != nil {
			q.write = true // its flags count when it runs: a function may yet be replaced
		}
		text := cmp.Or(q.forbiddenAtExec(c), q.wrong)
		stat := c.srv.history.Stat(&c.tally.last, q.spec)
		q.chooseTiming(c, stat, database)
		stat.Calls.Add(1)
		if text == "" && q.front != nil && q.front.prepare != nil {
			text = q.front.prepare(c, q)
		}
		ops[i] = fsm.Op{Slot: fsm.NoSlot}
		switch {
		case text != "":
			ops[i].Place = &fsm.Place{Reply: func(w *resp.Writer) { q.refuseQueued(c, w, text) }}
		case q.front != nil && q.front.early:
			ops[i].Place = &fsm.Place{Reply: q.runEarly(c)}
		case q.front != nil && q.front.prepare == nil:
			if q.front.selects {
				if n, wrong := c.srv.parseSelect(q.args); wrong == "" {
					database = n
				}
			}
			ops[i].Place = &fsm.Place{Reply: func(w *resp.Writer) { q.serveQueued(c, w) },
				Publishes: q.front.sends}
		default:
			q.fillOp(&ops[i], c, true)
			ops[i].Database = database
		}
	}
	return ops, tx.checkAgain(ops)
}

// checkAgain applies the user's permissions to ops once more if they have changed since EXEC began.
// It reports whether the user still exists.
func (tx *transaction) checkAgain(ops []fsm.Op) bool {
	c, before := tx.c, tx.c.session.user
	switch c.user() {
	case nil:
		c.closing = true
		return false
	case before:
		return true
	}
	for i := range ops {
		if ops[i].Place != nil { // see serveQueued
			continue
		}
		q := &tx.queue[i]
		q.spec, q.args = q.sent, q.sentArgs
		ops[i].Notes = q.notes(c)
		if text := q.forbiddenAtExec(c); text != "" {
			refuse := func(w *resp.Writer) { q.refuseQueued(c, w, text) }
			ops[i] = fsm.Op{Slot: fsm.NoSlot, Place: &fsm.Place{Reply: refuse}}
		}
	}
	return true
}

// runEarly runs a frontend command now and keeps its reply.
func (q *call) runEarly(c *Conn) func(w *resp.Writer) {
	var reply resp.Writer
	reply.SetProto(c.session.proto)
	q.front.serve(c.srv, c, q.args, &reply)
	return func(w *resp.Writer) { w.Raw(reply.Bytes()) }
}
