package server

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// What becomes of one command that a connection has read (dispatch).
//
//  1. It passes the checks, in their order (checks). The first that fails gives the error that the
//     client sees (reject).
//  2. Inside MULTI it is queued (multi.go). Otherwise the frontend runs it itself (runFront), or it
//     becomes an op for the state machine (runData), which is read at once (reads.go) or joins the
//     connection's request to the group (pipeline.go).
//
// The standalone port has fewer checks, and its ops go to the proxy (standalone.go). The Sentinel
// port has checks and commands of its own (sentinel.go).

// maxKeptKeys is the largest capacity of call.keys that is reused for the next command.
const maxKeptKeys = 1024

// call is one command on its way through the checks. A connection has one and uses it again.
type call struct {
	args  [][]byte
	spec  *command.Spec // nil until the command is known
	front *front        // nil: the state machine runs the command

	keys      []int // positions in args; scratch memory
	slot      int32 // of the keys, fsm.NoSlot without
	cross     bool  // the keys are in several slots
	write     bool
	asking    bool
	replica   bool          // to be served by this node as a replica
	forwarded bool          // its op goes to the proxy
	demoted   bool          // a script that may write, run read-only because this node is a replica
	sent      *command.Spec // spec and args as the client sent them; prepare changes them
	sentArgs  [][]byte
	bytes     int    // of the request
	share     int64  // the weight of its timing sample; 0: not timed (measure.go)
	failed    bool   // the reply, possibly still pending, is an error
	routed    bool   // the error comes from routing, not from the command itself
	wrong     string // the error for invalid arguments, from Spec.Check
}

// reset prepares for the next command.
func (q *call) reset(args [][]byte) {
	keys := q.keys[:0]
	if cap(keys) > maxKeptKeys {
		keys = nil
	}
	*q = call{args: args, keys: keys, slot: fsm.NoSlot}
}

// dispatch passes one command through the checks, then runs, queues, postpones or rejects it.
func (c *Conn) dispatch(args [][]byte) {
	if c.replies.skipNext {
		c.dispatchMute(args)
		return
	}
	q := &c.call
	q.reset(args)
	q.asking = c.session.asking
	text := q.passChecks(c)
	if q.write && (c.wroteTo == 0 || q.forwarded) && text == "" {
		c.noteWrite(q)
	}
	switch {
	case c.blocking.postponed():
		return
	case !c.pipeline.empty() && q.mustFollow(c, text != ""):
		c.pipeline.follow()
		return
	case text != "":
		q.reject(c, text)
	case c.srv.monitors.active.Load():
		q.runShown(c)
	default:
		q.runCounted(c)
	}
	if q.asking && !c.tx.open {
		c.session.asking = false // ASKING applies to one command or one transaction
	}
	if c.session.caching && !c.tx.open {
		f := c.srv.fronts[q.spec]
		c.session.caching = f != nil && f.keepsCaching // so does CLIENT CACHING
	}
	c.refusals.count(text != "")
}

func (q *call) passChecks(c *Conn) (text string) {
	checks := c.srv.checks
	if c.standalone {
		checks = c.srv.standaloneChecks
	} else if c.sentinel {
		return q.passSentinel(c)
	}
	for i := range checks {
		if text := checks[i].pass(c, q); text != "" {
			return text
		}
	}
	return ""
}

// emptyRequest handles a request without arguments. It gets no reply, but uses up a pending CLIENT
// REPLY SKIP or ASKING.
func (c *Conn) emptyRequest() {
	c.replies.skipNext = false
	c.session.asking = c.session.asking && c.tx.open
}

// dispatchMute dispatches the command after CLIENT REPLY SKIP and drops its reply, unless the
// command turns replies on.
func (c *Conn) dispatchMute(args [][]byte) {
	c.replies.skipNext, c.replies.skipping = false, true
	c.pipeline.commit()
	c.replies.drop(c.out) // now: if RESET dropped them later, kept would be out of date
	kept := c.out.Len()
	c.dispatch(args)
	c.pipeline.commit()
	if c.blocking.postponed() {
		c.replies.skipNext = true
	}
	if c.replies.skipping && !c.replies.off {
		c.out.Truncate(min(kept, c.out.Len()))
	}
	c.replies.skipping = false
}

// check is one condition a command must meet before it runs. pass returns "" or the text of the
// error.
type check struct {
	name string
	pass func(c *Conn, q *call) string
}

// checks returns all checks in the order in which commands meet them. Clients can see the order by
// the error they get when several conditions fail; it is Redis'.
func checks() []check {
	return []check{
		{"known", passKnown},         // name, subcommand, number of arguments
		{"protected", passProtected}, // DEBUG, unless the configuration allows it
		{"authenticated", passAuthenticated},
		{"length", passLength},         // of each argument
		{"outside MULTI", passNoMulti}, // SAVE and the like
		{"keys", passKeys},             // finds keys and their slot; EXEC: those of the queue
		{"permitted", passPermitted},   // what the client's user may do
		{"loading", passLoading},       // LOADING, or MOVED
		{"arguments", passArguments},   // parses them
		{"writes", passWrites},         // finds out whether a script writes
		{"route", passRoute},           // MOVED, CROSSSLOT, CLUSTERDOWN
		{"level", passLevel},           // commands that some nodes do not know yet
		{"keyless", passKeyless},       // commands on the whole group
		{"memory", passMemory},         // OOM
		{"listening", passListening},   // clients that are subscribed
		{"script", passScript},         // BUSY
		{"pause", passPause},           // CLIENT PAUSE; waits
		{"reserved", passReserved},     // BLPOP and the like during a long write; waits
	}
}

const errProtected = "ERR DEBUG command not allowed. If the enable-debug-command option is set " +
	"to \"local\", you can run it from a local connection, otherwise you need to set this option " +
	"in the configuration file, and then restart the server."

func passKnown(c *Conn, q *call) string {
	if t := c.srv.table; t.Renames() {
		real := t.Translate(q.args)
		if real == nil {
			_, text := t.Offered().Resolve(q.args)
			return q.unknown(c, text, t.Offered())
		}
		q.args = real
	}
	spec, text := c.shared.last.Load(), ""
	if spec == nil || !spec.Matches(q.args) { // clients mostly repeat their last command
		spec, text = c.srv.table.Resolve(q.args)
	}
	if spec == nil {
		return q.unknown(c, text, c.srv.table)
	}
	q.spec = spec
	if !spec.Runs() {
		q.front = c.srv.fronts[spec]
		q.write = q.front != nil && q.front.write
		return q.implemented(c)
	}
	q.write = (&fsm.Op{Spec: spec, Waits: !c.tx.open && spec.MayWait(q.args)}).IsWrite()
	return ""
}

// unknown answers an unknown command. If it looks like HTTP, a hostile web page may have sent a
// browser here. Then the connection is closed without a reply, so that no later line of the request
// runs as a command.
func (q *call) unknown(c *Conn, text string, t *command.Table) string {
	name := q.args[0]
	if command.EqualFold(name, "POST") || command.EqualFold(name, "HOST:") {
		if c.srv.mayLogStranger() {
			c.srv.log.Warn("possible attack: a web client sent a request; connection closed",
				"addr", c.nc.RemoteAddr())
		}
		c.closing = true
	}
	q.spec = t.Named(q.args) // EXEC with a wrong number of arguments ends the transaction
	return text
}

// implemented guards against containers without a subcommand and specs without a handler.
func (q *call) implemented(c *Conn) string {
	f := q.front
	if f == nil || f.run == nil && f.inline == nil && f.prepare == nil {
		return fmt.Sprintf(resp.ErrWrongArityF, q.spec.Name)
	}
	return ""
}

func passProtected(c *Conn, q *call) string {
	if !q.spec.Flags.Has(command.Protected) ||
		c.srv.cfg.Load().Security.DebugCommand.Allows(isLocal(c.nc.RemoteAddr())) {
		return ""
	}
	return errProtected
}

func passAuthenticated(c *Conn, q *call) string {
	if c.user() == nil {
		c.closing = true
		return resp.ErrNoAuth // never sent: the connection is closing
	}
	if q.spec.Flags.Has(command.NoAuth) || c.authenticated() {
		return ""
	}
	return resp.ErrNoAuth
}

// maxOptionBytes bounds the arguments of frontend commands that take only names and options.
const maxOptionBytes = 4 << 20

const errLongArgumentF = "ERR this command takes no argument of more than %d MiB"

// passLength refuses an argument above maxWriteBytes, which no key or element can exceed, or above
// maxOptionBytes if the command takes no data. Commands copy their arguments in one piece, which Go
// cannot interrupt: at 300 MB the node's heartbeats came too late.
func passLength(_ *Conn, q *call) string {
	limit := maxWriteBytes
	if q.front != nil && !q.front.takesData {
		limit = maxOptionBytes
	}
	for _, arg := range q.args {
		if len(arg) > limit {
			return fmt.Sprintf(errLongArgumentF, limit>>20)
		}
	}
	return ""
}

func passNoMulti(c *Conn, q *call) string {
	if c.tx.open && q.spec.Flags.Has(command.NoMulti) {
		return resp.ErrNotInMulti
	}
	return ""
}

func passKeys(c *Conn, q *call) string {
	if c.tx.open && q.isExec() {
		q.slot, q.cross, q.write = c.tx.slot, c.tx.cross, c.tx.write
		return ""
	}
	var err error
	q.keys, err = q.spec.AppendKeyPositions(q.keys, q.args)
	if err != nil {
		q.keys = q.keys[:0]
	}
	for _, at := range q.keys {
		slot := int32(slotmap.KeySlot(q.args[at]))
		if q.slot == fsm.NoSlot {
			q.slot = slot
		}
		q.cross = q.cross || slot != q.slot
	}
	return ""
}

// passArguments notes what is wrong with the arguments; the client is told when the command runs.
// Parsing may take seconds, so it comes after the user's permissions are checked.
func passArguments(c *Conn, q *call) string {
	if q.spec.Runs() {
		q.wrong = q.spec.Check(q.args, &c.reader)
	}
	return ""
}

// passWrites finds out whether a script writes. That compiles the script, which is expensive, so it
// comes after the user's permissions are checked.
func passWrites(c *Conn, q *call) string {
	if q.write && q.front != nil && q.front.reads != nil {
		q.write = !q.front.reads(c, q.args)
	} else if c.tx.open && q.isExec() {
		c.tx.reconsiderScripts()
		q.write = c.tx.write
	}
	return ""
}

func passRoute(c *Conn, q *call) string {
	if (q.cross || q.front != nil || c.tx.open) && c.srv.spans() {
		return passRouteAcross(c, q)
	}
	return q.routeBySlot(c)
}

// query returns what routing needs to know of a command with keys.
func (q *call) query(c *Conn) routeQuery {
	pubsub := q.spec.Flags.Has(command.PubSub)
	return routeQuery{
		asker: asker{readonly: c.session.readonly || pubsub, caller: &c.caller},
		slot:  uint16(q.slot), cross: q.cross && !(c.srv.crossSlots() && q.oneGroup(c)),
		write: q.write && !q.mayDemote(c), pubsub: pubsub,
		asking: q.asking, leaderOnly: q.spec.Flags.Has(command.MasterOnly),
	}
}

func (q *call) routeBySlot(c *Conn) string {
	if q.slot == fsm.NoSlot {
		return ""
	}
	ask := q.query(c)
	where, text := c.srv.route(ask)
	if text != "" && c.handover.awaitRoute(ask.slot, text) {
		where, text = c.srv.route(ask)
	}
	if text != "" && q.front != nil && q.front.stays && c.srv.cluster.Gone(ask.slot) {
		text = ""
	}
	q.atReplica(where == atReplica)
	q.routed = text != ""
	return text
}

// mayDemote reports whether the command is a script that may write, sent to a replica by a READONLY
// client. The replica runs it read-only.
func (q *call) mayDemote(c *Conn) bool {
	script := q.isScript() && !q.spec.Flags.Has(command.Write)
	return script && c.session.readonly && !c.srv.shard.Leading()
}

// atReplica notes that the command is served by this node as a replica: it cannot write then.
func (q *call) atReplica(yes bool) {
	q.replica, q.demoted = yes, yes && q.write
	q.write = q.write && !yes
}

// aboveLevel reports whether some node of the cluster may not know the command.
func (q *call) aboveLevel(s *Server) bool {
	return q.spec.Runs() && q.spec.Level > slotmap.BaseLevel && !s.topology.Map().Allows(q.spec.Level)
}

// passLevel looks at a transaction again at EXEC: CLUSTER RESET lowers the level while connections
// stay.
func passLevel(c *Conn, q *call) string {
	unknown := func(q call) bool { return q.aboveLevel(c.srv) }
	if q.aboveLevel(c.srv) || q.isExec() && slices.ContainsFunc(c.tx.queue, unknown) {
		return resp.ErrLevel
	}
	return ""
}

// passKeyless routes the state machine's commands without keys. They apply to this node's own
// group: writes need the leader, and reads are served in any role.
func passKeyless(c *Conn, q *call) string {
	script := q.isScript()
	if q.slot != fsm.NoSlot || q.front != nil && !script {
		return ""
	}
	if q.spec.Flags.Has(command.AllSlots | command.ReadOnly) {
		c.handover.awaitKeys()
	}
	if q.spec.Flags.Has(command.AllSlots | command.Write) {
		c.yieldLoop()
		if err := cmp.Or(c.srv.AwaitMoves(c.ctx), c.srv.cluster.TakeMoveFailure()); err != nil {
			return err.Error()
		}
	}
	if c.srv.shard.Leading() {
		return ""
	}
	if q.write && !script {
		return c.srv.notLeading()
	}
	q.atReplica(true)
	return ""
}

// passMemory refuses denyoom commands, and any command that MULTI would queue, when maxmemory is
// reached. Scripts are checked for each command that they call: see fsm/evict.go.
func passMemory(c *Conn, q *call) string {
	needs := q.spec.Flags.Has(command.DenyOOM) || q.queues(c) || c.tx.needsMemory && q.isExec()
	if !needs || q.forwarded {
		return ""
	}
	if text := c.srv.shard.OOM(); text != "" && (q.write || c.srv.shard.Leading()) {
		return text
	}
	return ""
}

// passScript refuses all but a few commands while a script has been running for too long.
func passScript(c *Conn, q *call) string {
	if c.srv.shard.Busy() && !q.spec.Flags.Has(command.AllowBusy) {
		return c.srv.busyText()
	}
	return ""
}

// passPause postpones a command that CLIENT PAUSE holds.
func passPause(c *Conn, q *call) string {
	p := &c.srv.pause
	changes := q.changes() || c.tx.changes && q.isExec()
	if changes && !c.shared.changes.Load() {
		c.shared.changes.Store(true) // before checking for a pause: see awaitChanges
	}
	if !p.active.Load() {
		return ""
	}
	if p.holds(changes) {
		c.blocking.postpone()
		if !p.holds(changes) {
			c.notify() // the pause ended before this connection was marked as blocked
		}
	}
	return ""
}

// run queues or runs a command that has passed all checks.
func (q *call) run(c *Conn) {
	f := q.front
	switch {
	case q.queues(c):
		c.tx.enqueue(q)
	case q.wrong != "":
		c.fail(q.wrong)
	case f == nil && q.stateless():
		q.runStateless(c)
	case f == nil:
		q.runData(c)
	case f.prepare != nil:
		q.runPrepared(c)
	case f.inline != nil:
		f.inline(c, q)
	default:
		q.runFront(c)
	}
}

// queues reports whether a command waits for EXEC.
func (q *call) queues(c *Conn) bool { return c.tx.open && (q.front == nil || !q.front.unqueued) }

// stateless reports whether a command of the state machine looks at no key: TIME, OBJECT HELP and
// the like.
func (q *call) stateless() bool {
	return q.slot == fsm.NoSlot && !q.write && !q.spec.Flags.Has(command.AllSlots) && !q.spec.HasKeys()
}

// runStateless runs a stateless command locally, even if the group is unavailable.
func (q *call) runStateless(c *Conn) {
	spec, args, wall := q.spec, q.args, time.Now().UnixMilli()
	now := wall
	if c.srv.time != nil {
		now = c.srv.time(wall)
	}
	c.pipeline.answer(func(w *resp.Writer) {
		c.srv.guard(spec, w, func() {
			spec.Run(&command.Ctx{Args: args, W: w, Now: now, MachineNow: now, Rand: &command.Rand{},
				Micros: func() int64 { return time.Now().UnixMicro() + (now-wall)*1000 }})
		})
	})
}

// runData hands a command of the state machine to the group. A read runs at once; a write joins the
// pending request. A read that follows writes joins their request only if it is fast, since a slow
// one would delay all clients of the entry.
func (q *call) runData(c *Conn) {
	q.write = q.write && !q.spec.StoresNothing(q.args)
	if !q.write && q.forwarded {
		q.forwardRead(c)
		return
	}
	if !q.write && (q.replica || !c.pipeline.empty() && !q.spec.JoinsWrites(q.args)) {
		c.pipeline.commit()
	}
	if !q.write && c.pipeline.empty() {
		q.fillOp(&c.reads.one, c, false)
		c.reads.run(q.replica)
		c.noteTime(&c.reads.one)
		return
	}
	size := sizeOf(q.args)
	if size > maxWriteBytes {
		c.fail(errWriteTooLarge)
		return
	}
	if c.pipeline.mayWait() {
		c.pipeline.join(q, size)
		return
	}
	if q.spec.MayWait(q.args) {
		c.blocking.run(q.op(c), size)
		return
	}
	if q.spec.Flags.Has(command.Builds) {
		op := &fsm.Op{Spec: q.spec, Args: q.args, Slot: q.opSlot(c), Database: c.session.database}
		if !q.forwarded && c.takesLong(op) {
			c.runLong(op, func() { c.pipeline.add(q.op(c), size) })
			return
		}
	}
	c.pipeline.add(q.op(c), size)
}

// op makes an op of a command of the state machine.
func (q *call) op(c *Conn) (op fsm.Op) {
	q.fillOp(&op, c, !c.pipeline.empty() && !q.spec.MayWait(q.args))
	return op
}

// fillOp builds the op in place, since an op is large to copy. others says whether writes may run
// before it in the same entry.
func (q *call) fillOp(op *fsm.Op, c *Conn, others bool) {
	*op = fsm.Op{}
	op.Spec, op.Args, op.Slot, op.Database = q.spec, q.args, q.opSlot(c), c.session.database
	op.NoTouch, op.Notes, op.Forwarded = c.session.noTouch, q.notes(c), q.forwarded
	if c.shared.tracking.Load() != nil {
		c.trackReads(op, others)
	}
	if q.spec.Flags.Has(command.Script) {
		op.Calls, op.Front, op.Debug = c.srv.scriptCalls.of(q), c.front(), c.srv.scriptsDebug.Load()
	}
}

// argOverheadBytes is the maximum encoding overhead of one argument in an entry.
const argOverheadBytes = 5

// sizeOf returns an upper bound on the encoded size of args in an entry.
func sizeOf(args [][]byte) int {
	n := argOverheadBytes * len(args)
	for _, a := range args {
		n += len(a)
	}
	return n
}

// runPrepared runs a command of the state machine that the frontend has to rewrite first.
func (q *call) runPrepared(c *Conn) {
	if !q.write && !q.forwarded { // a read-only script runs on this goroutine and may take long
		c.yieldLoop()
	}
	sent, user := call{spec: q.spec, args: q.args}, c.session.user
	text := q.front.prepare(c, q)
	switch now := c.user(); { // the wait for the compiler may have been long
	case now == nil:
		c.closing, text = true, errUserDeleted
	case now != user && text == "":
		text = passPermitted(c, &sent)
	}
	if text != "" {
		c.fail(text)
		return
	}
	q.runData(c)
}

// runFront runs a command of the frontend once everything before it is answered.
func (q *call) runFront(c *Conn) {
	if !c.pipeline.empty() && q.joins(c) {
		if q.front.watches {
			c.pipeline.holdWatch(q)
			return
		}
		f, args := q.front, q.args
		c.pipeline.answer(func(w *resp.Writer) { f.serve(c.srv, c, args, w) })
		return
	}
	if !q.front.pure && !q.front.quick && c.authenticated() { // strangers yield only in findUser
		c.yieldLoop()
	}
	c.pipeline.commit()
	q.front.serve(c.srv, c, q.args, c.out)
	if (c.standalone || q.forwarded) && !q.front.pure {
		c.reads.forgetProofs() // it may have asked another master: see standalone.go
	}
}

// joins reports whether a command of the frontend need not wait for the pending request.
func (q *call) joins(c *Conn) bool {
	return q.front.pure || q.front.joins != nil && q.front.joins(c, q)
}

// mustFollow reports whether a command must stay in the read buffer until the pending request is
// answered. It then passes all checks again: the request may have taken minutes, and the client may
// have lost its rights.
func (q *call) mustFollow(c *Conn, rejected bool) bool {
	switch f, p := q.front, &c.pipeline; {
	case p.mayWait():
		return rejected || !p.takesJoined() || !q.mayJoin(c)
	case rejected, q.queues(c):
		return false
	case p.watch.held() && q.needsWatch(c):
		return true
	case q.forwarded != p.forwards() && (f == nil || f.prepare != nil || q.isExec()):
		return true
	case f == nil:
		return q.spec.MayWait(q.args)
	default:
		return f.inline == nil && f.prepare == nil && !q.joins(c)
	}
}

// reject answers a command that did not pass a check. Inside MULTI that spoils the transaction;
// EXEC itself ends it.
func (q *call) reject(c *Conn, text string) {
	exec := q.isExec()
	if q.spec != nil {
		c.srv.history.Stat(nil, q.spec).Rejected.Add(1)
	}
	switch {
	case c.closing:
		return
	case exec:
		c.tx.end()
	case c.tx.open:
		c.tx.spoiled = true
	}
	if exec && !q.routed {
		text = resp.ExecAbortFor(text)
	}
	c.fail(text)
}

// fail answers the current command with an error, in pipeline order.
func (c *Conn) fail(text string) {
	c.srv.history.Failed(text)
	c.call.failed = true
	if c.pipeline.empty() {
		c.out.Error(text)
		return
	}
	c.pipeline.answer(func(w *resp.Writer) { w.Error(text) })
}

// failedSince reports whether the reply that begins at mark is an error.
func (c *Conn) failedSince(mark int) bool {
	return c.pipeline.empty() && failed(c.out, mark)
}

// countFailure counts the reply that begins at mark if it is an error.
func (c *Conn) countFailure(mark int) {
	if c.failedSince(mark) {
		c.call.failed = true
		c.srv.history.Failed(string(c.out.Bytes()[mark+1:]))
	}
}
