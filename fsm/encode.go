package fsm

import (
	"bytes"
	"encoding/binary"
	"slices"

	"github.com/redoubtdb/redoubt/resp/long"
	"github.com/redoubtdb/redoubt/slotmap"
)

// The body of a KindCommands entry is a sequence of items; integers are unsigned varints unless
// said:
//
//	command:      1, slot+1, flags(1 byte), database if flagged, arguments
//	transaction:  2, slot+1, flags(1 byte), watches, number of commands, then each: command or
//	              placeholder
//	placeholder:  3      a frontend's command inside a transaction
//	effects:      4, index of the entry they build on, number, then each: slot+1, arguments;
//	              16386 and a database before slot+1 where it is not that of the write before, or 0;
//	              or 16387 alone, where waiters are served; or 16388 and the loans of the next write
//	withdrawal:   5, number and proposer of a waiter, ending(1 byte)
//	victims:      6, number, then each: slot, database, length, key, revision; always the last item
//	room:         7, bytes; always the first item
//	ticket:       8, tunnel(8 bytes), number, flags(1 byte), term, number of ops, then each: command,
//	              transaction, withdrawal, placeholder or read; if it is flagged as evaluated, a
//	              receipt (Receipt.AppendTo) and effects in place of the ops
//	read:         9, command or transaction
//	tunnel's end: 10, tunnel(8 bytes); it withdraws the tunnel's waiters
//	records:      11 to 14, see records.go; at most one, and only room stands before it
//	arguments:    number, then each: length, bytes
//	watches:      number, then each: length, key, flags(1 byte), database if flagged, revision,
//	              digest if flagged
//
// slot+1 is 0 without keys, and 16385 where they stand in several slots.
const (
	itemCommand     = 1
	itemTransaction = 2
	itemPlaceholder = 3
	itemEffects     = 4
	itemWithdrawal  = 5
	itemVictims     = 6
	itemRoom        = 7
	itemTicket      = 8
	itemRead        = 9
	itemTunnelEnd   = 10
	itemIntent      = 11
	itemDecision    = 12
	itemSettlement  = 13
	itemBarrier     = 14

	flagAsking     = 1 // older builds write it after ASKING; it has no effect
	flagWatchGates = 2 // of a transaction
	flagDatabase   = 4 // it is not database 0
	flagJoined     = 8 // of a command
	flagsKnown     = flagAsking | flagWatchGates | flagDatabase | flagJoined

	watchExists   = 1 // flags of a watched key
	watchDatabase = 2 // it is not in database 0
	watchDigest   = 4

	effectsDatabase = slotmap.SlotCount + 2
	effectsServe    = slotmap.SlotCount + 3
	effectsLoans    = slotmap.SlotCount + 4

	gateIfEmpty = 1 // flags of a gate's change
	gateDrop    = 2
	gateCame    = 4
)

// Encoder makes KindCommands entries. The zero value is ready.
type Encoder struct {
	buf     []byte // kept for the next entry, unless it is large
	earlier int64  // ms that a snapshot's reader adds to the expiries of staged keys
}

const (
	// encoderKeepBytes is how much memory an Encoder keeps between two entries: enough for a full
	// batch of requests.
	encoderKeepBytes = 4 << 20
	// itemBytes is enough for the numbers and flags between the arguments of two commands.
	itemBytes = 128
)

// Begin starts an entry.
func (e *Encoder) Begin(h Header) { e.buf = appendHeader(e.buf[:0], h) }

// AddRequest appends the writes of a request, or what it did when it was evaluated.
func (e *Encoder) AddRequest(r *Request) {
	if r.Record != nil {
		e.buf = long.Append(e.buf, r.Record.item)
		return
	}
	if r.Ticket.Tunnel != 0 {
		e.addTicketed(r)
		return
	}
	if r.effects != nil {
		e.addEffects(r.effects)
		return
	}
	for i := range r.Ops {
		if op := &r.Ops[i]; op.IsWrite() {
			e.AddOp(op)
		}
	}
}

// AddOp appends a write.
func (e *Encoder) AddOp(op *Op) {
	if d := op.withdraws; d != nil {
		if d.tunnel != 0 {
			e.buf = binary.LittleEndian.AppendUint64(append(e.buf, itemTunnelEnd), d.tunnel)
			return
		}
		if d.client != nil && d.client.waits.Load() {
			d.id = d.client.ID // the proposer applies the op, and must do what the entry says
		}
		e.buf = append(e.buf, itemWithdrawal)
		e.number(d.id.Number)
		e.number(d.id.Proposer)
		e.buf = append(e.buf, byte(d.how))
		return
	}
	if !op.isExec() {
		e.addCommand(op)
		return
	}
	e.begin(itemTransaction, op)
	e.number(uint64(len(op.Watch)))
	for i := range op.Watch {
		w := &op.Watch[i]
		e.bytes(w.Key)
		var flags byte
		if w.Exists {
			flags |= watchExists
		}
		if w.Digest != 0 {
			flags |= watchDigest
		}
		e.flags(flags, watchDatabase, w.Database)
		e.number(w.Rev)
		if w.Digest != 0 {
			e.number(w.Digest)
		}
	}
	e.number(uint64(len(op.Queue)))
	for i := range op.Queue {
		if q := &op.Queue[i]; q.Place != nil {
			e.buf = append(e.buf, itemPlaceholder)
		} else {
			e.addCommand(q)
		}
	}
}

// Size returns the number of bytes so far.
func (e *Encoder) Size() int { return len(e.buf) }

// Finish returns the entry, which belongs to the caller.
func (e *Encoder) Finish() []byte {
	entry := seal(e.buf)
	if cap(entry) <= encoderKeepBytes {
		return slices.Clip(bytes.Clone(entry))
	}
	e.buf = nil
	return entry
}

func (e *Encoder) addCommand(op *Op) {
	e.begin(itemCommand, op)
	e.arguments(op.Args)
}

func (e *Encoder) arguments(args [][]byte) {
	size := itemBytes
	for _, a := range args {
		size += binary.MaxVarintLen32 + len(a)
	}
	e.buf = long.Grow(e.buf, size) // at once: a large entry would be moved again and again
	e.number(uint64(len(args)))
	for _, a := range args {
		e.bytes(a)
	}
}

func (e *Encoder) begin(item byte, op *Op) {
	e.buf = append(e.buf, item)
	e.slot(op.Slot)
	var flags byte
	if op.WatchGates {
		flags |= flagWatchGates
	}
	if op.Joined {
		flags |= flagJoined
	}
	e.flags(flags, flagDatabase, op.Database)
}

// flags writes flags. Unless database is 0, it adds the flag other and writes the database too.
func (e *Encoder) flags(flags, other byte, database uint32) {
	if database == 0 {
		e.buf = append(e.buf, flags)
		return
	}
	e.buf = append(e.buf, flags|other)
	e.number(uint64(database))
}

func (e *Encoder) slot(slot int32) {
	if slot == ManySlots {
		slot = slotmap.SlotCount
	}
	e.number(uint64(slot + 1))
}

func (e *Encoder) number(n uint64) { e.buf = binary.AppendUvarint(e.buf, n) }

func (e *Encoder) bytes(b []byte) {
	e.number(uint64(len(b)))
	e.buf = long.Append(e.buf, b)
}

// EncodeNewTerm makes a new leader's first entry.
func EncodeNewTerm(h Header) []byte {
	h.Kind = KindNewTerm
	return seal(appendHeader(nil, h))
}

// TickBody is what a tick carries besides the time.
type TickBody struct {
	SafeIndex uint64 // every data member has the log up to here
	Pause     Pause  // what the leader's map says, if the group lacks it; needs LevelThird
}

// EncodeTick makes an entry that lets time go on and keys expire.
func EncodeTick(h Header, t TickBody) []byte {
	h.Kind = KindTick
	entry := binary.LittleEndian.AppendUint64(appendHeader(nil, h), t.SafeIndex)
	if t.Pause != (Pause{}) {
		entry = binary.LittleEndian.AppendUint64(entry, t.Pause.number())
	}
	return seal(entry)
}

// EncodeDigest makes an entry after which members compare their states; id names the comparison.
func EncodeDigest(h Header, id uint64) []byte {
	h.Kind = KindDigest
	return seal(binary.LittleEndian.AppendUint64(appendHeader(nil, h), id))
}

// EncodeGates makes an entry that changes gates, in the order given.
func EncodeGates(h Header, changes []GateChange) []byte {
	h.Kind = KindGates
	return seal(appendGates(appendHeader(nil, h), changes))
}

func (c *GateChange) flags() (f byte) {
	if c.IfEmpty {
		f |= gateIfEmpty
	}
	if c.Drop {
		f |= gateDrop
	}
	if c.Came != 0 {
		f |= gateCame
	}
	return f
}

// appendGates writes: number of changes, then each: from, to, gate(1 byte), epoch, flags(1 byte),
// Came if flagged.
func appendGates(b []byte, changes []GateChange) []byte {
	e := Encoder{buf: b}
	e.number(uint64(len(changes)))
	for i := range changes {
		c := &changes[i]
		e.number(uint64(c.From))
		e.number(uint64(c.To))
		e.buf = append(e.buf, byte(c.Gate))
		e.number(c.Epoch)
		e.buf = append(e.buf, c.flags())
		if c.Came != 0 {
			e.number(c.Came)
		}
	}
	return e.buf
}
