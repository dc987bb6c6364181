package server

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/resp/server/poll"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Commands that wait: for replicas, for the end of CLIENT PAUSE or of a long write (passReserved),
// for a key (see below).
//
// None of them blocks the goroutine of its connection. That goroutine keeps reading, so it notices
// a disconnect, and keeps sending messages. To preserve order it runs no further command; new input
// waits in the read buffer.
//
//   - A command that has begun is parked (blocking.park), and some goroutine gives its reply later
//     (parked.answer). The first answer wins: a reply, a time-out and CLIENT UNBLOCK may come at
//     once.
//   - A command that must not begin yet is postponed (blocking.postpone): it stays in the read
//     buffer, and is tried again whenever the client sends more or the connection is notified.
//
// Nothing waits in a transaction, as in Redis.

// maxAheadBytes is how much input is read per second while a command is blocked, unless it waits
// for a key. Reading never stops entirely, because a disconnect is seen only after all the data
// that precedes it.
const maxAheadBytes = 64 << 10

// throttled reports whether the client's input is read slowly (awaitNotice). That of a client that
// waits for a key is not, or it would take an element while its disconnect waits behind that input.
// As in Redis, client-query-buffer-limit and maxmemory-clients bound what it may send meanwhile.
func (b *blocking) throttled() bool {
	return b.active && b.c.in.waiting() >= maxAheadBytes && !b.waitsForKey()
}

// parked is a command that waits for its reply.
type parked struct {
	c *Conn
	// ctx ends when there is nothing to wait for any more: the client is gone, or CLIENT UNBLOCK
	// wants the command to answer as if it had timed out.
	ctx    context.Context
	cancel context.CancelFunc
	spec   *command.Spec
	mute   bool     // CLIENT REPLY SKIP applies; used by the connection's goroutine only
	works  bool     // the command has effects (see blocking.work)
	waiter *keyWait // nil: it waits for no key

	notes *fsm.Notes // of a command whose time is taken, nil otherwise

	memory int64 // bytes that the state machine keeps for it

	ended    atomic.Bool // the state machine has told how the wait for a key ended
	answered atomic.Bool
	reply    func(w *resp.Writer) // set once, before ready
	ready    atomic.Bool
}

// answer gives the reply, which the connection's goroutine will write. It reports whether the
// command had none yet.
func (p *parked) answer(reply func(w *resp.Writer)) bool {
	if p.answered.Swap(true) {
		return false
	}
	p.reply = reply
	p.ready.Store(true)
	p.c.notify()
	return true
}

// blocking lets the commands of one connection wait. The parked command is kept in Conn.shared,
// where other goroutines find it.
type blocking struct {
	c       *Conn
	active  bool // a command waits, so that no further one is run
	watched bool // by hangups
}

// newParked prepares the command at hand to wait.
func (b *blocking) newParked() *parked {
	p := &parked{c: b.c, spec: b.c.call.spec, mute: b.c.replies.skipping}
	p.ctx, p.cancel = context.WithCancel(b.c.ctx)
	return p
}

// park lets the command at hand wait. It has written no reply.
func (b *blocking) park(p *parked) {
	b.block()
	b.c.shared.parked.Store(p)
}

func (b *blocking) block() {
	b.active = true
	b.show(true)
}

// show tells other connections whether a command of this one waits.
func (b *blocking) show(blocked bool) {
	c := b.c
	if c.shared.has(flagBlocked) == blocked {
		return
	}
	c.shared.setFlag(flagBlocked, blocked)
	if blocked {
		c.srv.blocked.Add(1)
	} else {
		c.srv.blocked.Add(-1)
	}
}

// background is what a command does on another goroutine. It returns a function that writes the
// reply.
type background func(ctx context.Context) (reply func(w *resp.Writer))

// await parks the command at hand and runs f on another goroutine. limit 0 is none.
func (b *blocking) await(limit time.Duration, f background) {
	b.runInBackground(b.newParked(), func(ctx context.Context) func(w *resp.Writer) {
		if limit > 0 {
			var cancel context.CancelFunc
			ctx, cancel = context.WithTimeout(ctx, limit)
			defer cancel()
		}
		return f(ctx)
	})
}

// work is await for a command that does something meanwhile. CLIENT UNBLOCK does not end it: the
// client would be told that nothing has happened.
func (b *blocking) work(f background) {
	p := b.newParked()
	p.works = true
	b.runInBackground(p, f)
}

func (b *blocking) runInBackground(p *parked, f background) {
	s := b.c.srv
	b.park(p)
	s.wg.Go(func() {
		reply, panicked := (func(w *resp.Writer))(nil), resp.Writer{}
		s.guard(p.spec, &panicked, func() { reply = f(p.ctx) })
		if reply == nil {
			reply = func(w *resp.Writer) { w.Raw(panicked.Bytes()) }
		}
		p.answer(reply)
	})
}

// postpone puts the current command back into the read buffer and blocks the connection. Behind a
// command that may wait for a key it does nothing but keep the current one from joining.
func (b *blocking) postpone() {
	if b.c.pipeline.mayWait() {
		b.c.pipeline.joined.room = 0
		return
	}
	b.c.in.unread()
	b.block()
	b.c.srv.stats.Commands.Add(-1)
}

func (b *blocking) postponed() bool { return b.active && b.c.shared.parked.Load() == nil }

// waitsForKey reports whether the command that is parked has left a waiter in the state machine.
func (b *blocking) waitsForKey() bool {
	p := b.c.shared.parked.Load()
	return p != nil && p.waiter != nil
}

// resume unblocks the connection, unless a parked command still waits, and writes that command's
// reply.
func (b *blocking) resume() {
	c := b.c
	p := c.shared.parked.Load()
	if p != nil && !p.ready.Load() {
		return
	}
	b.active = false
	b.show(false)
	if p == nil {
		return // the command was postponed, and is parsed again
	}
	c.shared.parked.Store(nil)
	c.shared.waiting.Store(nil)
	p.cancel()
	c.addMemory(-p.memory)
	mark := c.out.Len()
	p.reply(c.out)
	c.countFailure(mark)
	if c.failedSince(mark) { // it was counted as a call when it began to wait
		c.srv.history.Stat(nil, p.spec).Failed.Add(1)
	}
	if p.mute && !c.replies.off {
		c.out.Truncate(mark)
	}
}

// end ends a command that waits, since its client is gone. If it has been answered meanwhile the
// client gets the reply.
func (b *blocking) end() {
	c, s := b.c, b.c.srv
	p := c.shared.parked.Load()
	if p == nil {
		return
	}
	p.cancel()
	switch {
	case p.waiter == nil || p.ready.Load():
	case s.clients.closing.Load():
		s.release(p)
	default:
		s.endWaitBeforeClose(p)
	}
	if p.ready.Load() {
		b.resume()
		_ = c.flush()
	}
}

// notify makes the connection check for messages, the reply to a command that waits, the end of a
// pause. Any goroutine may call it.
func (c *Conn) notify() {
	if !c.notified.Swap(true) {
		c.wake()
	}
}

// wake interrupts the connection's wait for input, so that it checks for other work.
func (c *Conn) wake() {
	if c.loop.socket == nil {
		_ = c.box.nc.SetReadDeadline(time.Unix(1, 0))
	}
	select {
	case c.woken <- struct{}{}:
	default:
	}
	if c.loop.socket != nil {
		c.srv.loop.notice(c)
	}
}

// awaitNotice throttles the reads of a blocked client. It waits one second for each maxAheadBytes
// that are buffered, or until the connection is woken.
func (c *Conn) awaitNotice() (notified bool, err error) {
	limit := time.Duration(c.in.waiting()/maxAheadBytes) * time.Second
	t := time.NewTimer(limit - c.shared.idle())
	defer t.Stop()
	select {
	case <-c.woken:
		return true, nil
	case <-t.C:
		return false, nil
	case <-c.ctx.Done():
		return false, net.ErrClosed
	}
}

// Commands that wait for a key, such as BLPOP.
//
// They wait in the state machine; fsm/waiters.go tells the whole story. Here such a command begins
// a request: that waits for its outcome as long as its client does, and earlier writes must not
// (shardgroup/inflight.go). Later commands of the pipeline may join it (joined.go). If the command
// leaves a waiter instead of a reply, it is parked. The state machine reports when and how the wait
// ends. A disconnect and CLIENT UNBLOCK end it by another request; if that races with a push, the
// order in the log decides. That request may follow the command at once, before it is known whether
// the command waits.

// goneWaitPause is the pause between two attempts to end the wait of a client that is gone.
const goneWaitPause = 100 * time.Millisecond

// waitingArgBytes is about what a command that waits takes for each argument, besides its bytes.
const waitingArgBytes = 128

// keyWait is a command that may wait for a key.
type keyWait struct {
	fsm.Waiting
	forwarded bool // the proxy has it
}

// run begins a request with a command that may have to wait for a key.
func (b *blocking) run(op fsm.Op, size int) {
	c := b.c
	reads := !op.IsWrite()
	if reads {
		c.yieldLoop()
	}
	c.reads.prove() // before runIfAny marks the output
	if reads && c.reads.runIfAny(op) {
		return
	}
	op.Waits = true
	memory := int64(2*size + waitingArgBytes*len(op.Args))
	p, slots, slot := b.newParked(), slotsOf(&op), op.Slot
	left := &keyWait{forwarded: op.Forwarded}
	left.End = func(how fsm.Ending, reply *resp.Writer) {
		p.ended.Store(true)
		p.answer(func(w *resp.Writer) {
			b.answerEnd(w, slots, how, reply)
			if how == fsm.EndServed {
				c.noteTime(&fsm.Op{Notes: p.notes, Slot: slot})
			}
		})
	}
	left.Spec, left.Args = op.Spec, fsm.CloneArgs(op.Args)
	left.Gone = func() bool { return p.ctx.Err() != nil || poll.HasHungUp(c.box.nc) }
	c.pipeline.request.Waiting = &left.Waiting
	c.shared.waiting.Store(left)
	c.srv.hangups.watch(c)
	c.pipeline.then = func(known bool) {
		if !known || !left.Waits() {
			b.didNotWait(p, &op, known)
			return
		}
		if n := op.Notes; n != nil && n.Timed { // the time is recorded when the waiter is served
			n.Args = fsm.CloneArgs(n.Args)
			p.notes = n
		}
		p.waiter, p.memory = left, memory
		c.addMemory(p.memory)
		b.park(p)
	}
	c.pipeline.add(op, size)
	if c.pipeline.mayWait() && !c.pipeline.takesJoined() {
		c.pipeline.follows = true
	}
}

// didNotWait is called after a blocking command that was not parked. If the outcome is unknown, op
// must not be read: the group may still write to it.
func (b *blocking) didNotWait(p *parked, op *fsm.Op, known bool) {
	p.cancel()
	b.c.shared.waiting.Store(nil)
	if known {
		b.c.noteTime(op)
	}
}

// answerEnd answers a client whose wait has ended.
func (b *blocking) answerEnd(w *resp.Writer, slots []uint16, how fsm.Ending, reply *resp.Writer) {
	switch how {
	case fsm.EndServed:
		w.Append(reply)
	case fsm.EndTimeout:
		w.NullArray()
	case fsm.EndUnblocked:
		w.Error(resp.ErrUnblockedByClient)
	case fsm.EndGone:
		b.c.closing = true // it gets no reply, so nothing behind it may run
	case fsm.EndMoved:
		w.Error(b.c.handover.awaitOwner(slots))
	case fsm.EndNewTerm:
		w.Error(resp.ErrUnblockedNewMaster)
		b.c.closing = true // as in Redis: the client has to look for the master
	default:
		w.Error(resp.ErrIndeterminate)
	}
}

// slotsOf returns the slots of the keys of a command.
func slotsOf(op *fsm.Op) (slots []uint16) {
	keys, _ := op.Spec.KeyPositions(op.Args)
	for _, at := range keys {
		slots = append(slots, slotmap.KeySlot(op.Args[at]))
	}
	return slots
}

// withdrawal returns a request that ends a client's wait for a key.
func withdrawal(client *keyWait, how fsm.Ending) *fsm.Request {
	op := client.Withdraw(how)
	op.Forwarded = client.forwarded
	return &fsm.Request{Ops: []fsm.Op{op}, W: &resp.Writer{}}
}

// endWaiter ends the wait of a command in the log, and reports whether it did: it may have ended by
// itself before.
func (c *Conn) endWaiter(ctx context.Context, client *keyWait, how fsm.Ending) (bool, error) {
	r, do := withdrawal(client, how), c.srv.shard.Do
	if client.forwarded {
		do = c.srv.forwardWithdrawal
	}
	if err := do(ctx, r); err != nil {
		return false, err
	}
	return string(r.W.Bytes()) == ":1\r\n", nil
}

// release ends the wait of a client whose node is about to stop. A push that is under way may serve
// the client before that: then the reply is there when release returns.
func (s *Server) release(p *parked) {
	if p.ready.Load() {
		return
	}
	if p.waiter.forwarded { // like a Redis that stops, it closes the connection without an error
		_, _ = p.c.endWaiter(s.ctx, p.waiter, fsm.EndGone)
		return
	}
	_, err := p.c.endWaiter(s.ctx, p.waiter, fsm.EndNewTerm)
	if err != nil && !errors.Is(err, ErrNotRun) {
		p.answer(func(w *resp.Writer) { w.Error(resp.ErrIndeterminate) })
	}
}

// endWaitBeforeClose ends the wait of a client that has disconnected or was dismissed. CLIENT LIST
// and INFO still show it, so whoever sees it go pushes behind the withdrawal. Its connection is
// still open on this side: what was pushed meanwhile goes there. If the wait cannot be ended now,
// for whatever reason, a push may still serve it.
func (s *Server) endWaitBeforeClose(p *parked) {
	if _, err := p.c.endWaiter(s.ctx, p.waiter, fsm.EndGone); err != nil {
		p.answer(func(w *resp.Writer) { w.Error(resp.ErrIndeterminate) })
		s.wg.Go(func() { s.endGoneWait(p) })
	}
}

// endGoneWait withdraws the waiter of a disconnected client, so that it consumes no element. It
// retries until the wait has ended; if another member now leads, its first entry ends all waits.
func (s *Server) endGoneWait(p *parked) {
	for !p.ended.Load() {
		_, err := p.c.endWaiter(s.ctx, p.waiter, fsm.EndGone)
		if err == nil || !sleep(s.ctx, goneWaitPause) {
			return
		}
	}
}
