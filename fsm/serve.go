package fsm

import (
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/resp/long"
	"github.com/redoubtdb/redoubt/slotmap"
)

// What the runner does for waiters; waiters.go tells the whole story.

// mayWait reports whether an op may leave a waiter: not in a transaction, a script or an
// evaluation.
func (r *runner) mayWait(op *Op) bool {
	return r.ctx.Applying && r.recording == nil && op.Spec.Flags.Has(command.Blocking)
}

// runWaiting runs a command that may wait.
func (r *runner) runWaiting(op *Op, w *resp.Writer) {
	r.ctx.OnWait = func(want command.Wait) { r.wait(op, want) }
	r.runCommand(op, w)
	r.ctx.OnWait = nil
}

// wait adds a waiter for the command at hand.
func (r *runner) wait(op *Op, want command.Wait) {
	ws := &r.m.waiters
	ws.last++
	w := &waiter{
		WaiterID: WaiterID{ws.last, r.proposer}, spec: op.Spec, database: op.Database,
		kind: want.Kind, gone: want.Gone, keys: CloneArgs(want.Keys), args: CloneArgs(want.Args),
		sender: r.sender,
	}
	if want.Args == nil {
		w.args = CloneArgs(op.Args)
	}
	if until := r.ctx.Now + want.Millis; want.Millis > 0 && until > 0 { // until <= 0: overflow
		w.until = until
	}
	w.findReaders()
	ws.add(w)
	r.left, r.waits = w, true
}

// CloneArgs returns a deep copy of args. The copied arguments share one allocation.
func CloneArgs(args [][]byte) [][]byte {
	size := 0
	for _, a := range args {
		size += len(a)
	}
	all := make([]byte, 0, size)
	out := make([][]byte, len(args))
	for i, a := range args {
		from := len(all)
		all = long.Append(all, a)
		out[i] = all[from:len(all):len(all)]
	}
	return out
}

// adopt attaches a request's client to the waiter that its command has added, if any.
func (ws *waiters) adopt(w *waiter, r *Request) {
	if w != nil && r != nil && r.Waiting != nil {
		r.Waiting.ID, r.Waiting.template = w.WaiterID, r.W.Fresh()
		r.Waiting.number, r.Waiting.slot = r.Client, r.Ops[0].Slot
		r.Waiting.waits.Store(true)
		w.client = r.Waiting
		ws.clients++
	}
}

// listen installs the hooks that report key changes to the waiters, or removes them if there are no
// waiters and no alarms.
func (r *runner) listen() {
	r.left = nil
	wanted := !r.m.waiters.none() || r.m.cross.alarms.Load().some()
	switch listens := r.ctx.OnChange != nil; {
	case !wanted && listens:
		r.ctx.OnChange, r.ctx.OnClear = nil, nil
	case wanted && !listens:
		r.ctx.OnChange, r.ctx.OnClear = r.onChange, r.onClear
	}
}

// changed notes that something has happened to a key while clients wait.
func (r *runner) changed(database uint32, key []byte) {
	r.m.waiters.changed(database, key, r.kindOf(database, key))
	if r.recording == nil {
		r.m.cross.alarms.Load().ring(database, key)
	}
}

// kindOf returns the kind of a key's value, 0 if there is none.
func (r *runner) kindOf(database uint32, key []byte) keyspace.Kind {
	if v := r.valueOf(database, key); v != nil {
		return v.Kind()
	}
	return 0
}

// valueOf returns a key's value, nil if there is none.
func (r *runner) valueOf(database uint32, key []byte) keyspace.Value {
	d := r.m.keys.Slot(slotmap.KeySlot(key)).In(database)
	v, expire, ok := d.Lookup(key)
	if !ok || expired(expire, r.ctx.ExpiryNow()) {
		return nil
	}
	return v
}

// serveWaiters runs the commands that wait for ready keys, and reports whether any key was ready.
// The caller has called beginUndo.
//
// When they have looked at more than maxEntryLooked elements, the rest get an error: they must not
// go on waiting for a key that has what they want. The write's own work is left out of this count,
// since an evaluation and the entry that it makes count that differently.
func (r *runner) serveWaiters() bool {
	ws := &r.m.waiters
	if len(ws.ready) == 0 {
		return false
	}
	item, recording, looked := r.item, r.recording, r.looked
	if recording != nil {
		r.recording = &effects{} // discarded: applying the entry serves the waiters again
	}
	limit := r.ctx.Looked + maxEntryLooked
	for i := 0; i < len(ws.ready); i++ { // serving may append to ws.ready
		r.serveQueue(ws.ready[i], limit)
	}
	clear(ws.ready)
	ws.ready = ws.ready[:0]
	r.item, r.recording, r.looked = item, recording, looked // the caller counts by Ctx.Looked
	return true
}

// serveChanged serves the waiters of keys that were deleted by expiry or eviction. Call listen
// before the deletions, and serveChanged after them.
func (m *Machine) serveChanged() {
	m.run.beginUndo()
	m.run.serveWaiters()
	m.run.endUndo()
	m.run.unlockSlots()
}

// serveQueue serves the waiters of one queue in order, while the key has the kind they wait for.
func (r *runner) serveQueue(first *place, limit int) {
	ws, after := &r.m.waiters, uint64(0)
	first.noted = false
	if first.kind == keyspace.KindStream && r.ctx.Level >= slotmap.LevelThird {
		r.serveReaders(first.database, first.key, limit)
		return
	}
	for {
		kind := r.kindOf(first.database, first.key)
		next := ws.next(first.database, first.key, first.kind, after)
		if next == nil || first.kind != 0 && first.kind != kind {
			return
		}
		after = next.number
		if first.kind != 0 || next.w.kind != kind {
			r.serve(next.w, next.key, limit)
		}
	}
}

// serve runs a waiter's command for a key that is ready. If it panics nothing of it is done, and
// the client gets an error. If Ctx.Looked is above limit, it gets an error without a run.
func (r *runner) serve(w *waiter, key []byte, limit int) {
	if r.passesOver(w) {
		return
	}
	out := r.m.muted
	defer r.m.actAs(0)()
	switch {
	case r.recording != nil:
	case w.client != nil:
		out = w.client.template.Fresh()
		r.m.client = w.client.number
	case w.sender.tunnel != 0:
		out = new(w.sender.writer())
	}
	if r.ctx.Looked > limit {
		out.Error(resp.ErrServedLooked)
		r.m.waiters.end(w, EndServed, out)
		return
	}
	r.ctx.Looked += command.ParseSteps(w.args)
	goesOn, panicked := r.tryWaiter(w, key, out)
	if panicked {
		text := resp.ErrPanicked
		if !out.Muted() { // as on the other members: see attempt
			if goesOn, panicked = r.tryWaiter(w, key, r.m.muted); !panicked {
				text = resp.ErrReplyPanicked
			}
		}
		out.Truncate(0)
		out.Error(text)
	}
	if !goesOn {
		r.m.waiters.end(w, EndServed, out)
	}
}

// tryWaiter runs a waiter's command, and undoes it if it panics or blocks again. goesOn reports
// that it has blocked again.
func (r *runner) tryWaiter(w *waiter, key []byte, out *resp.Writer) (goesOn, panicked bool) {
	before, made, looked := r.m.mark(), r.made, r.ctx.Looked
	c := &r.ctx
	c.Before = looked // the work of all waiters adds up
	defer func() {
		c.Ready, c.OnWait = nil, nil
		p := recover()
		if p == nil {
			return
		}
		p = r.report(w.spec.Name, p)
		if _, damaged := p.(reported).value.(keyspace.Damage); damaged {
			panic(p)
		}
		r.abandon()
		r.m.undoTo(before)
		r.m.keys.Made()
		r.made, c.Looked = made, looked
		goesOn, panicked = false, true
	}()
	op := Op{Spec: w.spec, Args: w.args, Slot: ManySlots, Database: w.database}
	r.lockSlotsOf(&op)
	c.Ready, c.OnWait = key, func(command.Wait) { goesOn = true }
	r.reseed()
	r.runCommand(&op, out)
	if goesOn { // blocked again: the attempt must not make any key ready
		r.m.undoTo(before)
	}
	return goesOn, false
}

// timeOut ends the waits that have timed out.
func (r *runner) timeOut() {
	ws := &r.m.waiters
	for w := ws.due(r.ctx.Now); w != nil; w = ws.due(r.ctx.Now) {
		ws.end(w, EndTimeout, nil)
	}
}

// withdrawal names a wait to end, and how it ends.
type withdrawal struct {
	id     WaiterID
	how    Ending
	client *Waiting // if it is set, id is taken from it when the op is encoded
	tunnel uint64   // if it is not 0, all waits of this tunnel end: see WithdrawTunnel
}

// Withdraw returns an op that ends a wait unless it has ended already. It answers 1 if it did, 0 if
// not.
func Withdraw(id WaiterID, how Ending) Op {
	return Op{Slot: NoSlot, withdraws: &withdrawal{id: id, how: how}}
}

// Withdraw is the function of that name for a client whose command may still be on its way. The op
// ends the wait only if it stands in a later entry than the command.
func (client *Waiting) Withdraw(how Ending) Op {
	return Op{Slot: NoSlot, withdraws: &withdrawal{client: client, how: how}}
}

// Withdraws reports whether an op ends a wait, and whose if Waiting.Withdraw has made it.
func (op *Op) Withdraws() (client *Waiting, yes bool) {
	if op.withdraws == nil {
		return nil, false
	}
	return op.withdraws.client, true
}

// Ending returns how an op that Withdraws ends the wait.
func (op *Op) Ending() Ending { return op.withdraws.how }

// withdraw runs an op made by Withdraw.
func (r *runner) withdraw(d *withdrawal, out *resp.Writer) {
	if d.tunnel != 0 {
		r.m.endWaits(d.how, func(w *waiter) bool { return w.sender.tunnel == d.tunnel })
		out.OK()
		return
	}
	ws := &r.m.waiters
	w, ok := ws.all.Get(&waiter{WaiterID: d.id})
	if !ok || w.Proposer != d.id.Proposer {
		out.Int(0)
		return
	}
	ws.end(w, d.how, nil)
	out.Int(1)
}

// endWaits ends the wait of every waiter w for which is(w) is true.
func (m *Machine) endWaits(how Ending, is func(w *waiter) bool) {
	var over []*waiter
	m.waiters.all.Ascend(func(w *waiter) bool {
		if is(w) {
			over = append(over, w)
		}
		return true
	})
	for _, w := range over {
		m.waiters.end(w, how, nil)
	}
}

// TellClients answers the clients of this process whose waits the last entry has ended. The caller
// of Apply calls it afterwards, on the same goroutine.
func (m *Machine) TellClients() {
	for _, e := range m.over {
		if e.client != nil {
			e.client.End(e.how, e.reply)
		}
	}
	clear(m.over)
	m.over = m.over[:0]
}

// TakeWaits detaches the clients of this process from their waiters, and returns requests by which
// they go on waiting, oldest first, for the rest of their time. It is called before this process's
// own KindNewTerm entry, whose time is now. Waits that time out at that entry are left to it,
// and so are those with a ticket, which their proxies renew.
func (m *Machine) TakeWaits(now int64) (requests []*Request) {
	m.applying.Lock()
	defer m.applying.Unlock()
	now = max(now, m.Now())
	m.waiters.all.Ascend(func(w *waiter) bool {
		c := w.client
		if c == nil || expired(w.until, now) || w.sender.tunnel != 0 {
			return true
		}
		op := Op{Spec: w.spec, Args: w.args, Slot: c.slot, Database: w.database, Waits: true}
		if w.until != 0 {
			op.Args = w.spec.WithTimeout(w.args, max(w.until-now, 1))
		}
		requests = append(requests,
			&Request{Ops: []Op{op}, W: c.template.Fresh(), Client: c.number, Waiting: c})
		w.client, c.Again = nil, true
		m.waiters.clients--
		return true
	})
	return requests
}

// Abandon tells all waiting clients of this process that the outcome is unknown. It is called when
// the machine will get no more entries.
func (m *Machine) Abandon() {
	m.applying.Lock()
	defer m.applying.Unlock()
	m.waiters.all.Ascend(func(w *waiter) bool {
		if w.client != nil {
			w.client.End(EndUnknown, nil)
			w.client = nil
		}
		return true
	})
	m.waiters.clients = 0
	m.status.clients.Store(0)
}

// Disown detaches the waiters of these requests from their clients, which makes them orphans. It is
// for requests of the last entry that were applied but answered INDETERMINATE. Their messages are
// never sent.
func (m *Machine) Disown(requests []*Request) {
	for _, r := range requests {
		r.order.Own.End()
		if r.Waiting != nil && r.Claimed() {
			m.disown(r.Waiting)
		}
	}
}

func (m *Machine) disown(client *Waiting) {
	m.applying.Lock()
	defer m.applying.Unlock()
	ws := &m.waiters
	if w, ok := ws.all.Get(&waiter{WaiterID: client.ID}); ok && w.client == client {
		w.client = nil
		ws.clients--
		m.status.clients.Store(int64(ws.clients))
	}
}

// Orphaned reports whether there are orphans: waiters without a client in this process. On the
// leader their clients were answered INDETERMINATE.
func (m *Machine) Orphaned() bool { return m.status.waiters.Load() != m.status.clients.Load() }

// Orphans returns some of the waiters without a client in this process.
func (m *Machine) Orphans(limit int) (ids []WaiterID) {
	m.applying.RLock()
	defer m.applying.RUnlock()
	m.waiters.all.Ascend(func(w *waiter) bool {
		if w.client == nil {
			ids = append(ids, w.WaiterID)
		}
		return len(ids) < limit
	})
	return ids
}

// Waiters returns how many clients wait for keys.
func (m *Machine) Waiters() int { return int(m.status.waiters.Load()) }
