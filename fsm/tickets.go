package fsm

import (
	"encoding/binary"

	"github.com/redoubtdb/redoubt/resp"
)

// Requests with tickets: how every member comes to know the reply to a forwarded write.
//
// A proxy that has lost its tunnel to the leader must not send a write again unless it certainly
// did not run. So it asks the group's leader, which may be another member by then
// (shardgroup/tunnels.go). For that member to know, a forwarded request is logged differently:
//
//  1. It carries a Ticket, which names it. Members skip the request if its entry has another term
//     than the ticket. So once a later term has begun, it either has run or never will.
//  2. All its ops are logged, the reads between its writes too. If it has scripts, the replies of
//     their evaluation are logged with the effects.
//  3. It stops at the first op that a gate refuses. Otherwise a later write of a pipeline would
//     take effect before the refused one, which the proxy sends to the slot's new owner. It also
//     stops at a write for which its entry has done too much work already.
//  4. Every member makes the reply, and keeps a Receipt of it (receipts.go).
//  5. A waiter keeps the ticket of its command, and leaves a second receipt when it ends. Its proxy
//     renews it after a change of leader; TakeWaits does not.
//
// The state never depends on a receipt, nor on whether a member has written a reply.

// Ticket names a forwarded request. Entries may carry tickets from LevelThird on.
type Ticket struct {
	Tunnel uint64 // by which it came; 0: the request has no ticket
	Number uint64 // no other request of the tunnel has the same
	Term   uint64 // in which alone it may run
}

// sender is what an entry and a waiter keep of a ticketed request to make its receipts.
type sender struct {
	tunnel, number uint64
	resp3          bool
}

// Flags of a ticket in an entry, and in a snapshot.
const (
	ticketRESP3     = 1
	ticketEvaluated = 2
)

// outcome is what became of a ticketed request on the member that has its client.
type outcome struct {
	index uint64
	from  int     // offset in Request.W at which its replies begin
	ran   int     // ops that were answered
	left  *waiter // the waiter that it has added, or nil
	now   int64   // the log time then
}

// receipt returns the receipt of a request whose replies are in w.
func (o *outcome) receipt(number uint64, w *resp.Writer) Receipt {
	c := Receipt{Number: number, Index: o.index, Ran: o.ran, NoReply: w.Overflowed()}
	if !c.NoReply {
		c.Reply = w.Bytes()[o.from:]
	}
	if o.left != nil {
		c.Kind, c.Args = ReceiptWaits, o.left.args
		if o.left.until != 0 {
			c.Millis = o.left.until - o.now
		}
	}
	return c
}

// Receipt returns the receipt of a ticketed request that was answered. Its reply is a part of r.W,
// and is left out only if that has overflowed.
func (r *Request) Receipt() Receipt { return r.outcome.receipt(r.Ticket.Number, r.W) }

func (e *Encoder) sender(s sender, flags byte) {
	e.buf = binary.LittleEndian.AppendUint64(e.buf, s.tunnel)
	e.number(s.number)
	if s.resp3 {
		flags |= ticketRESP3
	}
	e.buf = append(e.buf, flags)
}

// sender reads what Encoder.sender has written. known are the flags that it may have been given.
func (d *decoder) sender(known byte) (s sender, flags byte) {
	s.tunnel, s.number = d.fixed64(), d.number()
	flags = d.byte()
	s.resp3 = flags&ticketRESP3 != 0
	if s.tunnel == 0 || flags&^(known|ticketRESP3) != 0 {
		d.fail()
	}
	return s, flags
}

// addTicketed appends a request with a ticket.
func (e *Encoder) addTicketed(r *Request) {
	var flags byte
	if r.effects != nil {
		flags = ticketEvaluated
	}
	e.buf = append(e.buf, itemTicket)
	e.sender(sender{r.Ticket.Tunnel, r.Ticket.Number, r.W.Proto() == 3}, flags)
	e.number(r.Ticket.Term)
	e.number(uint64(len(r.Ops)))
	if r.effects != nil {
		c := (&outcome{ran: r.effects.ran}).receipt(r.Ticket.Number, r.effects.replies)
		c.limit()
		e.buf = c.AppendTo(e.buf)
		e.addEffects(r.effects)
		return
	}
	for i := range r.Ops {
		switch op := &r.Ops[i]; {
		case op.Place != nil:
			e.buf = append(e.buf, itemPlaceholder)
		case op.IsWrite():
			e.AddOp(op)
		default:
			e.buf = append(e.buf, itemRead)
			e.AddOp(op)
		}
	}
}

// ticketHead is how a ticketed request begins in an entry.
type ticketHead struct {
	sender
	term      uint64
	ops       uint64
	evaluated bool
}

func (d *decoder) ticketHead() (h ticketHead) {
	var flags byte
	h.sender, flags = d.sender(ticketEvaluated)
	h.term, h.ops, h.evaluated = d.number(), d.number(), flags&ticketEvaluated != 0
	return h
}

// takes consumes the next byte if it is the given item's, and reports whether it is.
func (d *decoder) takes(item byte) bool {
	if len(d.rest) == 0 || d.rest[0] != item {
		return false
	}
	d.rest = d.rest[1:]
	return true
}

// keptReplyBytes is the largest buffer of Machine.receiptReply that is kept for the next request.
const keptReplyBytes = 64 << 10

// receiptWriter returns the empty writer for a reply that only a receipt needs.
func (m *Machine) receiptWriter(s sender) *resp.Writer {
	buf := m.receiptReply.Bytes()[:0]
	if cap(buf) > keptReplyBytes {
		buf = nil
	}
	m.receiptReply = s.writer()
	m.receiptReply.Detach(buf)
	return &m.receiptReply
}

// writer returns a writer that overflows when a reply is too long for a receipt.
func (s sender) writer() (w resp.Writer) {
	if s.resp3 {
		w.SetProto(3)
	}
	w.SetLimit(MaxReceiptReplyBytes + 1)
	w.SetBudget(receiptBudget{})
	return w
}

// receiptBudget keeps a single long string out of a writer, which its limit does not.
type receiptBudget struct{}

// Reserve implements resp.Budget.
func (receiptBudget) Reserve(n int) bool { return n <= MaxReceiptReplyBytes }

// applyTicketed applies the ticketed request whose itemTicket was just read. r is nil if no client
// of this member waits for the reply.
func (m *Machine) applyTicketed(r *Request) error {
	h := m.items.ticketHead()
	switch {
	case m.items.bad:
		return m.items.decoder.err()
	case r != nil && (h.ops != uint64(len(r.Ops)) || h.evaluated != (r.effects != nil)):
		return ErrBatchMismatch
	case h.evaluated:
		return m.applyEvaluated(&h, r)
	case h.term != m.term:
		if r != nil {
			r.stale = true
		}
		return m.skipOps(h.ops)
	}
	m.run.sender = h.sender
	err := m.applyOps(&h, r)
	m.run.sender = sender{}
	return err
}

// applyOps runs the ops of a ticketed request until one is refused or waits, and keeps the receipt.
func (m *Machine) applyOps(h *ticketHead, r *Request) error {
	var w *resp.Writer
	if r != nil {
		w = r.W
	} else {
		w = m.receiptWriter(h.sender)
	}
	o := outcome{index: m.status.begun.Load(), from: w.Len(), now: m.Now()}
	left := h.ops
	for left > 0 && o.left == nil {
		left--
		m.run.left = nil
		ok, err := m.applyOp(r, o.ran, w)
		if err != nil {
			return err
		}
		if !ok {
			break
		}
		o.ran, o.left = o.ran+1, m.run.left
	}
	c := o.receipt(h.number, w)
	m.receipts.add(h.tunnel, &c)
	if r != nil {
		r.outcome = o
	}
	return m.skipOps(left)
}

// applyOp runs the next op of a ticketed request, its i-th, unless it is refused (ok).
func (m *Machine) applyOp(r *Request, i int, w *resp.Writer) (ok bool, err error) {
	var asked *Op
	if r != nil {
		asked = &r.Ops[i]
	}
	if m.items.takes(itemPlaceholder) {
		if asked != nil {
			asked.SetPlace(w.Len())
		}
		return true, nil
	}
	m.prefetchWrites()
	op, reads, err := m.items.nextOfTicket()
	switch {
	case err != nil:
		return false, err
	case reads && asked != nil:
		asked.Forwarded = op.Forwarded // all members go by the entry
		return m.runRead(asked, w), nil
	case reads:
		return m.repeatRead(op, w), nil
	case m.overLimit(op) == resp.ErrEntryLooked: // it can run in the next entry
		return false, nil
	}
	return m.runWrite(op, w, r, asked)
}

// repeatRead runs a read whose client is on another member, and reports whether the gates let it.
// It counts neither as a hit or miss, nor as a use of its keys.
func (m *Machine) repeatRead(op *Op, w *resp.Writer) bool {
	switch {
	case !m.run.admit(op):
		return false
	case w.Overflowed(): // the receipt will have no reply
	case op.Spec == nil && !op.isExec(): // a transaction without commands
		w.Array(0)
	default:
		op.NoTouch = true
		for i := range op.Queue {
			op.Queue[i].NoTouch = true
		}
		m.run.asReader()
		m.run.tryOp(op, w)
		m.run.asWriter()
		m.run.lookups = lookups{}
	}
	return true
}

// nextOfTicket reads an op of a ticketed request, other than a placeholder. reads reports that it
// runs as a read.
func (it *items) nextOfTicket() (op *Op, reads bool, err error) {
	reads = it.takes(itemRead)
	if op, err = it.next(); err != nil {
		return nil, false, err
	}
	if op.Forwarded = true; op.effects || reads && (op.IsWrite() || op.touches(scripting)) {
		it.fail()
	}
	return op, reads, it.decoder.err()
}

// skipOps reads ops of a ticketed request that do not run.
func (m *Machine) skipOps(n uint64) error {
	for range n {
		if m.items.takes(itemPlaceholder) {
			continue
		}
		if _, _, err := m.items.nextOfTicket(); err != nil {
			return err
		}
	}
	return nil
}

// applyEvaluated applies the effects of a ticketed request, and keeps the receipt that was logged
// with them.
func (m *Machine) applyEvaluated(h *ticketHead, r *Request) error {
	it := &m.items
	c := it.receipt()
	op, err := it.next()
	if err != nil {
		return err
	}
	if !op.effects || c.Kind != ReceiptRan || uint64(c.Ran) > h.ops || h.ops > maxReceiptOps {
		it.fail()
		return it.decoder.err()
	}
	if h.term != m.term {
		m.undone = true // the effects that follow were recorded on top of these
	}
	o := outcome{index: m.status.begun.Load()}
	if r != nil {
		o.from = r.W.Len()
	}
	current, panicked, err := m.applyEffects(op, r)
	if err != nil || !current {
		return err
	}
	if panicked { // the logged replies are wrong, and only the proposer knows the ops
		c = Receipt{Ran: int(h.ops), NoReply: true}
	}
	c.Number, c.Index, o.ran = h.number, o.index, c.Ran
	m.receipts.add(h.tunnel, &c)
	if r != nil {
		r.outcome = o
	}
	return nil
}

// noteEndings keeps the receipts of the ticketed waiters that the entry has ended.
func (m *Machine) noteEndings(index uint64) {
	for i := range m.waiters.ended {
		e := &m.waiters.ended[i]
		if e.sender.tunnel == 0 {
			continue
		}
		c := Receipt{Number: e.sender.number, Index: index, Kind: ReceiptEnded, How: e.how}
		if e.reply != nil {
			c.Reply, c.NoReply = e.reply.Bytes(), e.reply.Overflowed()
		}
		m.receipts.add(e.sender.tunnel, &c)
	}
}

// WithdrawTunnel returns an op that ends the waits of all commands that came by a tunnel. They end
// by EndNewTerm, as they do when a new term ends their tunnel. It needs LevelThird.
func WithdrawTunnel(tunnel uint64) Op {
	return Op{Slot: NoSlot, withdraws: &withdrawal{tunnel: tunnel, how: EndNewTerm}}
}
