package cross

import (
	"slices"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/slotmap"
)

// The end of a batch that was evaluated: steps 2 to 5 of the package comment.

// finish ends a batch that was evaluated, and answers its jobs if it commits.
func (b *batch) finish() Verdict {
	if !slices.ContainsFunc(b.parts, func(p *part) bool { return p.wrote }) {
		if !b.each(b.parts, func(p *part) error { return p.group.End(b.ctx, b.name, Confirm) }) {
			return Aborted
		}
		b.writeReplies()
		b.answer()
		return Committed
	}
	own := b.part(b.name.Anchor)
	if own == nil || !own.open && !b.each([]*part{own}, b.run) {
		b.fails(errNoAnchor)
		b.endAll(Drop)
		return Aborted
	}
	others := slices.DeleteFunc(slices.Clone(b.parts), func(p *part) bool { return p == own })
	verdict := Aborted
	if b.fails(b.anchor.Unlock(b.name.Number)); b.failure == nil &&
		b.each(others, func(p *part) error { return p.group.End(b.ctx, b.name, Intend) }) {
		verdict = b.decide(others)
	}
	switch verdict {
	case Aborted:
		b.tell([]*part{own}, Drop)
		b.tell(others, Abort)
	case Committed:
		b.tell(others, Commit)
	}
	return verdict
}

// decide has the anchor commit the batch. Its jobs are answered before the anchor's tunnels learn
// that the entry is applied (shardgroup.Tunnel.Told).
func (b *batch) decide(others []*part) Verdict {
	groups := make([]slotmap.GroupID, len(others))
	for i, p := range others {
		groups[i] = p.id
	}
	b.writeReplies()
	told := make(chan Verdict, 1)
	b.anchor.Decide(b.name, groups, b.receipts(), func(v Verdict) {
		switch v {
		case Committed:
			b.answer()
		case Unknown:
			for _, t := range b.turns {
				t.job.Client.Lose()
			}
		}
		told <- v
	})
	verdict := Unknown
	select {
	case verdict = <-told:
	case <-b.ctx.Done():
	}
	if verdict != Committed {
		b.fails(errNoDecision)
	}
	return verdict
}

// endAll ends all parts that were asked to open.
func (b *batch) endAll(how Ending) { b.tell(b.parts, how) }

// tell ends parts or intents, and does not wait. A part that is not reached ends by itself, and its
// leader asks about an intent.
func (b *batch) tell(parts []*part, how Ending) {
	for _, p := range parts {
		if p.open {
			b.c.tasks.Go(func() { _ = p.group.End(b.ctx, b.name, how) })
		}
	}
}

// writeReplies writes the replies of all turns into their requests.
func (b *batch) writeReplies() {
	for _, t := range b.turns {
		w := t.job.Request.W
		w.Reset()
		for _, write := range t.replies {
			write(w)
		}
	}
}

// receipts returns those of the jobs that their proxies would ask for.
func (b *batch) receipts() (all []fsm.TicketedReceipt) {
	for _, t := range b.turns {
		r := t.job.Request
		if t.waits == nil && slices.ContainsFunc(r.Ops, func(op fsm.Op) bool { return op.IsWrite() }) {
			all = append(all, fsm.TicketedReceipt{Tunnel: r.Ticket.Tunnel, Receipt: fsm.Receipt{
				Number: r.Ticket.Number, Ran: t.ran, Reply: r.W.Bytes(), NoReply: r.W.Overflowed(),
			}})
		}
	}
	return all
}

// answer sends the outcomes of a batch that has taken effect. The requests of the jobs that have
// ended must not be touched afterwards.
func (b *batch) answer() {
	for _, t := range b.turns {
		switch j := t.job; {
		case t.waits == nil:
			for _, m := range t.messages {
				j.Request.AddMessage(m)
			}
			j.Client.Answer(fsm.Receipt{Ran: t.ran})
		case j.waiter == nil:
			j.Client.Answer(fsm.Receipt{
				Kind: fsm.ReceiptWaits, Ran: 1, Args: t.waits.args, Millis: t.waits.millis,
			})
		}
	}
}
