package fsm

import (
	"cmp"
	"encoding/binary"
	"math"
	"slices"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/resp/long"
	"github.com/redoubtdb/redoubt/slotmap"
)

// The records of batches across groups, from LevelThird on. Integers are unsigned varints:
//
//	intent:      11, term, base, part
//	decision:    12, term, base, part, number of groups, each as a string,
//	             number of receipts, each: tunnel, receipt
//	settlement:  13, number of a batch, commit
//	barrier:     14
//	part:        a string of: anchor as a string, fence, number, level, time, seed, entries and
//	             bytes of streams' nodes, paused, all slots, number of slots, each slot; the rest is
//	             the number of writes, and the writes as in effects
//	loans:       number, then each: key as a string, kind, expire time, payload as a string
//
// An intent and a decision count only in an entry of the term, and right after the entry base.

// Record is what a request logs for a batch.
type Record struct {
	item    []byte
	intent  *Intent // that it begins, or nil
	settles uint64  // the batch, or 0
	counted bool
}

// Counted reports whether the record of an answered request had its effect.
func (c *Record) Counted() bool { return c.counted }

// Leaves returns the intent that a group has after the record, if it counts.
func (c *Record) Leaves(before *Intent) *Intent {
	switch {
	case before == nil:
		return c.intent
	case before.Number == c.settles:
		return nil
	}
	return before
}

// Settlement returns the record that ends the intent of a batch. It does nothing to another.
func Settlement(number uint64, commit bool) *Record {
	e := Encoder{buf: []byte{itemSettlement}}
	e.number(number)
	e.bool(commit)
	return &Record{item: e.buf, settles: number}
}

// Barrier returns a record that does nothing, but is synced: see NeedsSync.
func Barrier() *Record { return &Record{item: []byte{itemBarrier}} }

// TicketedReceipt is a receipt with the tunnel of its request.
type TicketedReceipt struct {
	Tunnel uint64
	Receipt
}

// maxDecidedReplyBytes bounds the replies in one decision. Further receipts have none.
const maxDecidedReplyBytes = 16 << 20

// Intent returns the record by which a closed part becomes its group's intent.
func (p *Part) Intent(b Batch, term uint64) *Record {
	e, in := p.record(itemIntent, b, term)
	return &Record{item: e.buf, intent: in}
}

// Decision returns the record that commits a batch. p is the anchor's part, and is closed. groups
// are the others, whose intents must have counted.
func (p *Part) Decision(
	b Batch, term uint64, groups []slotmap.GroupID, receipts []TicketedReceipt,
) *Record {
	e, _ := p.record(itemDecision, b, term)
	e.number(uint64(len(groups)))
	for _, group := range groups {
		e.bytes([]byte(group))
	}
	e.number(uint64(len(receipts)))
	room := maxDecidedReplyBytes
	for _, c := range receipts {
		c.NoReply = c.NoReply || len(c.Reply) > room
		c.limit()
		room -= len(c.Reply)
		e.number(c.Tunnel)
		e.buf = c.AppendTo(e.buf)
	}
	return &Record{item: e.buf}
}

// record begins an intent or a decision.
func (p *Part) record(item byte, b Batch, term uint64) (e Encoder, in *Intent) {
	var part Encoder
	part.bytes([]byte(b.Anchor))
	h := &p.header
	part.numbers(b.Fence, b.Number, uint64(h.Level), uint64(h.Now), h.Seed,
		uint64(h.Nodes.Entries), uint64(h.Nodes.Bytes))
	part.bool(p.paused)
	part.bool(p.all)
	part.number(uint64(len(p.slots)))
	for _, slot := range p.slots {
		part.number(uint64(slot))
	}
	part.number(uint64(p.effects.number))
	e.buf = []byte{item}
	e.numbers(term, p.effects.base, uint64(part.Size()+len(p.effects.writes)))
	e.buf = long.Append(append(e.buf, part.buf...), p.effects.writes)
	return e, &Intent{Batch: b, all: p.all, slots: p.slots}
}

func (e *Encoder) numbers(all ...uint64) {
	for _, n := range all {
		e.buf = binary.AppendUvarint(e.buf, n)
	}
}

func (e *Encoder) bool(b bool) {
	if e.buf = append(e.buf, 0); b {
		e.buf[len(e.buf)-1] = 1
	}
}

func (d *decoder) bool() bool { return d.upTo(1) == 1 }

// intent reads a part, which it aliases. It does not check the writes.
func (d *decoder) intent() *Intent {
	in := &Intent{encoded: d.bytes()}
	p := decoder{rest: in.encoded}
	in.Batch = Batch{slotmap.GroupID(p.bytes()), p.number(), p.number()}
	in.header = Header{
		Level: slotmap.Level(p.upTo(uint64(slotmap.NewestLevel))),
		Now:   int64(p.upTo(math.MaxInt64)), Seed: p.number(),
		Nodes: keyspace.NodeLimits{
			Entries: uint32(p.upTo(math.MaxUint32)), Bytes: uint32(p.upTo(math.MaxUint32)),
		},
	}
	in.paused, in.all = p.bool(), p.bool()
	in.slots = make([]uint16, p.count())
	for i := range in.slots {
		in.slots[i] = uint16(p.upTo(slotmap.SlotCount - 1))
	}
	if in.writes = p.rest; p.bad || in.Number == 0 || !slices.IsSorted(in.slots) {
		d.fail()
	}
	return in
}

func (e *Encoder) loans(all []command.Loan) {
	e.number(uint64(len(all)))
	for i := range all {
		e.loan(&all[i])
	}
}

func (e *Encoder) loan(l *command.Loan) {
	e.bytes(l.Key)
	e.numbers(uint64(l.Kind), uint64(l.Expire))
	e.bytes(l.Payload)
}

func (d *decoder) loans() (all []command.Loan) {
	for n := d.count(); n > 0 && !d.bad; n-- {
		all = append(all, d.loan())
	}
	return all
}

func (d *decoder) loan() command.Loan {
	return command.Loan{Key: d.bytes(), Kind: keyspace.Kind(d.upTo(math.MaxUint8)),
		Expire: int64(d.upTo(math.MaxInt64)), Payload: d.bytes()}
}

// isRecord reports whether the next item is a record.
func (d *decoder) isRecord() bool {
	return len(d.rest) > 0 && itemIntent <= d.rest[0] && d.rest[0] <= itemBarrier
}

// applyRecord applies the record that is the next item. r is nil if another member proposed it.
func (m *Machine) applyRecord(r *Request) (err error) {
	if r != nil && r.Record == nil {
		return ErrBatchMismatch
	}
	it, counted := &m.items, true
	switch it.byte() {
	case itemIntent:
		var in *Intent
		if in, counted, err = m.readPart(); counted {
			var own Encoder // the entry's memory is not ours to keep
			own.bytes(in.encoded)
			m.cross.intent.Store((&decoder{rest: own.buf}).intent())
		}
	case itemDecision:
		counted, err = m.applyDecision()
	case itemSettlement:
		number, commit, in := it.number(), it.bool(), m.Intent()
		if err = it.decoder.err(); err == nil && in != nil && in.Number == number {
			err = m.finish(in, commit)
		}
	}
	if r != nil && r.Claim() {
		r.Record.counted = counted
	}
	return err
}

// readPart reads the beginning of an intent or a decision, and reports whether the state is still
// the one that the part has run on.
func (m *Machine) readPart() (in *Intent, current bool, err error) {
	it := &m.items
	term, base := it.number(), it.number()
	in = it.intent()
	if err = it.decoder.err(); err != nil {
		return nil, false, err
	}
	it.writes = in.writes
	it.eachWrite(func(int, *Op) {})
	if err = it.decoder.err(); err != nil || it.err != nil {
		return nil, false, cmp.Or(err, it.err)
	}
	return in, term == m.term && base == m.Applied() && m.Intent() == nil, nil
}

// applyDecision commits a batch. A group without slots decides nothing, so that it can leave the
// cluster once its batches are settled.
func (m *Machine) applyDecision() (counted bool, err error) {
	in, current, err := m.readPart()
	if err != nil {
		return false, err
	}
	it := &m.items
	var groups []slotmap.GroupID
	for _, group := range it.strings() {
		groups = append(groups, slotmap.GroupID(group))
	}
	var receipts []TicketedReceipt
	for n := it.count(); n > 0 && !it.bad; n-- {
		receipts = append(receipts, TicketedReceipt{it.number(), it.receipt()})
	}
	if it.bad || !current || m.open == 0 {
		return false, it.decoder.err()
	}
	m.commit(in.Number, groups)
	for i := range receipts {
		c := &receipts[i]
		c.Index = m.status.begun.Load()
		m.receipts.add(c.Tunnel, &c.Receipt)
	}
	return true, m.finish(in, true)
}

// frozenCross is the replicated part of a crossState. Its field, auxCross, is written only if there
// is something:
//
//	number of commitments, each: group as a string, number; if there is an intent: passed over, part
type frozenCross struct {
	intent     *Intent
	committed  []Commitment
	passedOver bool
}

func (c *crossState) freeze() frozenCross {
	f := frozenCross{intent: c.intent.Load(), passedOver: c.passedOver}
	if all := c.committed.Load(); all != nil {
		f.committed = *all
	}
	return f
}

func (c *crossState) restore(f *frozenCross) {
	c.intent.Store(f.intent)
	c.committed.Store(new(f.committed))
	c.passedOver = f.passedOver
}

// encode returns the field, nil if none is needed.
func (f *frozenCross) encode() []byte {
	if f.intent == nil && len(f.committed) == 0 {
		return nil
	}
	var e Encoder
	e.number(uint64(len(f.committed)))
	for _, c := range f.committed {
		e.bytes([]byte(c.Group))
		e.number(c.Number)
	}
	if f.intent != nil {
		e.bool(f.passedOver)
		e.bytes(f.intent.encoded)
	}
	return e.buf
}

func decodeCross(field []byte) (f frozenCross, err error) {
	d := decoder{rest: slices.Clone(field)}
	for n := d.count(); n > 0 && !d.bad; n-- {
		f.committed = append(f.committed, Commitment{slotmap.GroupID(d.bytes()), d.number()})
	}
	if len(d.rest) > 0 {
		f.passedOver, f.intent = d.bool(), d.intent()
	}
	return f, d.end()
}
