package forward

import (
	"encoding/binary"
	"errors"
	"math"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp/long"
	"github.com/redoubtdb/redoubt/slotmap"
)

// The messages of a tunnel. Integers are unsigned varints unless said; a string is its length and
// its bytes, and arguments are a count and that many strings.
const (
	// From the proxy.
	kindPiece    byte = 1 // see appendPiece
	kindWithdraw byte = 2 // number of a piece that may wait
	kindDismiss  byte = 3 // number of a piece whose scripts are not to begin any more
	kindUnwatch  byte = 4 // id of a watch
	kindCall     byte = 5 // number, name; the rest is the body
	kindCancel   byte = 6 // number of a call
	kindCross    byte = 7 // a piece for the coordinator

	// From the leader.
	kindHello   byte = 128 // group, generation, term, id of the tunnel, index as in kindTold
	kindOutcome byte = 129 // see outcome
	kindTold    byte = 130 // all outcomes up to this index of the log have been sent
	kindAnswer  byte = 131 // number of a call, status (1 byte); the rest is the body, or the error
	kindBye     byte = 132 // the leader takes no more, and has sent what it knows
)

var errMalformed = errors.New("forward: malformed message")

// A piece is: number, client, protocol version, output limit, number of ops, then each op:
//
//	op:           flags, then unless it is a place: slot+2, database, and one of the next two
//	transaction:  number of watches, each: key, database, exists, revision, id;
//	              number of commands, each an op that is no transaction
//	command:      arguments; of a script also the name of its spec, and with opCaller the name
//	              and the rules of its user
const (
	opTransaction = 1 << iota
	opWaits
	opNoTouch
	opWatchGates
	opScript
	opTimed
	opPlace // a command of the frontend inside a transaction
	opPublishes
	opCaller
	opDebug

	opFlagsKnown = 1<<iota - 1
)

// maxReplyBytes bounds a client's output limit at the leader. A writer exceeds its limit by one
// element at most, so that an outcome fits into a message.
const maxReplyBytes = 1 << 30

// ruled is the command.Caller of a client whose script is forwarded.
type ruled interface{ Rules() string }

func appendNumbers(b []byte, all ...uint64) []byte {
	for _, n := range all {
		b = binary.AppendUvarint(b, n)
	}
	return b
}

func appendString[S string | []byte](b []byte, s S) []byte {
	return append(binary.AppendUvarint(b, uint64(len(s))), s...)
}

func appendArgs(b []byte, args [][]byte) []byte {
	b = binary.AppendUvarint(b, uint64(len(args)))
	for _, a := range args {
		b = long.Append(appendNumbers(b, uint64(len(a))), a)
	}
	return b
}

// bit returns flag if is is true, else 0.
func bit(is bool, flag uint64) uint64 {
	if is {
		return flag
	}
	return 0
}

// appendPiece encodes ops of a request. It leaves out the commands of the frontend between them.
func appendPiece(b []byte, number uint64, r *fsm.Request, ops []fsm.Op) []byte {
	b = appendNumbers(b, number, uint64(r.Client), uint64(r.W.Proto()), uint64(r.W.Limit()),
		uint64(countSent(ops)))
	for i := range ops {
		if ops[i].Place == nil {
			b = appendOp(b, &ops[i])
		}
	}
	return b
}

// countSent returns how many of ops go to the leader.
func countSent(ops []fsm.Op) (n int) {
	for i := range ops {
		if ops[i].Place == nil {
			n++
		}
	}
	return n
}

func isTransaction(op *fsm.Op) bool { return op.Spec.Flags.Has(command.Exec) }

func isScript(op *fsm.Op) bool { return op.Spec.Flags.Has(command.Script) }

func flagsOf(op *fsm.Op) uint64 {
	if op.Place != nil {
		return opPlace | bit(op.Place.Publishes, opPublishes)
	}
	flags := bit(isTransaction(op), opTransaction) | bit(op.Waits, opWaits) |
		bit(op.NoTouch, opNoTouch) | bit(op.WatchGates, opWatchGates) |
		bit(op.Notes != nil && op.Notes.Timed, opTimed)
	if isScript(op) {
		flags |= opScript | bit(op.Notes != nil && op.Notes.Caller != nil, opCaller) |
			bit(op.Debug, opDebug)
	}
	return flags
}

func appendOp(b []byte, op *fsm.Op) []byte {
	flags := flagsOf(op)
	if flags&opPlace != 0 {
		return appendNumbers(b, flags)
	}
	b = appendNumbers(b, flags, uint64(op.Slot-fsm.ManySlots), uint64(op.Database))
	if flags&opTransaction != 0 {
		return appendTransaction(b, op)
	}
	b = appendArgs(b, op.Args)
	if flags&opScript != 0 {
		b = appendString(b, op.Spec.Name) // the frontend runs some EVALs as EVAL_RO
	}
	if flags&opCaller != 0 {
		user := op.Notes.Caller
		b = appendString(appendString(b, user.Name()), user.(ruled).Rules())
	}
	return b
}

func appendTransaction(b []byte, op *fsm.Op) []byte {
	b = appendNumbers(b, uint64(len(op.Watch)))
	for i := range op.Watch {
		w := &op.Watch[i]
		b = appendNumbers(appendString(b, w.Key), uint64(w.Database), bit(w.Exists, 1), w.Rev, w.ID)
	}
	b = appendNumbers(b, uint64(len(op.Queue)))
	for i := range op.Queue {
		b = appendOp(b, &op.Queue[i])
	}
	return b
}

// decoder reads a message. The first error sets bad, and all later reads return zero. The slices
// that it returns alias the message.
type decoder struct {
	rest []byte
	bad  bool
}

func (d *decoder) fail() { d.bad, d.rest = true, nil }

func (d *decoder) err() error {
	if d.bad {
		return errMalformed
	}
	return nil
}

// end is like err, but also fails if bytes are left over.
func (d *decoder) end() error {
	if len(d.rest) > 0 {
		d.fail()
	}
	return d.err()
}

func (d *decoder) number() uint64 {
	n, size := binary.Uvarint(d.rest)
	if size <= 0 {
		d.fail()
		return 0
	}
	d.rest = d.rest[size:]
	return n
}

// upTo reads a number that must not exceed most.
func (d *decoder) upTo(most int) int {
	n := d.number()
	if n > uint64(most) {
		d.fail()
		return 0
	}
	return int(n)
}

// count reads the length of a sequence whose elements take at least one byte each.
func (d *decoder) count() int {
	n := d.upTo(math.MaxInt)
	if n > len(d.rest) {
		d.fail()
		return 0
	}
	return n
}

func (d *decoder) bool() bool { return d.upTo(1) == 1 }

func (d *decoder) database() uint32 { return uint32(d.upTo(math.MaxInt32)) }

func (d *decoder) bytes() []byte {
	n := d.count()
	b := d.rest[:n:n]
	d.rest = d.rest[n:]
	return b
}

// args reads arguments, at least one, and appends them to all.
func (d *decoder) args(all [][]byte) [][]byte {
	n := d.count()
	if n == 0 {
		d.fail()
	}
	for range n {
		all = append(all, d.bytes())
	}
	return all
}

func (d *decoder) receipt() fsm.Receipt {
	c, rest, err := fsm.DecodeReceipt(d.rest)
	if d.rest = rest; err != nil {
		d.fail()
	}
	return c
}

// pieceDecoder reads a piece at the leader.
type pieceDecoder struct {
	decoder
	piece  *piece
	table  *command.Table
	front  func(fsm.FrontCall)
	caller func(name, rules []byte) command.Caller
	last   *command.Spec // a command is often repeated
}

// decode fills the piece. Its ops alias the message.
func (d *pieceDecoder) decode() error {
	p, r := d.piece, &d.piece.request
	p.number, r.Client = d.number(), int64(d.number())
	r.W.SetProto(d.upTo(3))
	limit := d.upTo(math.MaxInt)
	if limit == 0 || limit > maxReplyBytes {
		limit = maxReplyBytes
	}
	r.W.SetLimit(limit)
	n := d.count()
	for i := 0; i < n && !d.bad; i++ {
		r.Ops = append(r.Ops, fsm.Op{})
		d.op(&r.Ops[i], position{i, 0})
		if r.Ops[i].Waits && n > 1 {
			d.fail()
		}
	}
	if n == 0 {
		d.fail()
	}
	return d.end()
}

func (d *pieceDecoder) op(op *fsm.Op, at position) {
	flags := uint64(d.upTo(opFlagsKnown))
	if at.queued == 0 && flags&opPlace != 0 || at.queued > 0 && flags&(opTransaction|opWaits) != 0 {
		d.fail()
		return
	}
	if flags&opPlace != 0 {
		op.Slot, op.Place = fsm.NoSlot, &fsm.Place{Publishes: flags&opPublishes != 0}
		return
	}
	op.Slot = int32(d.upTo(slotmap.SlotCount+1)) + fsm.ManySlots
	op.Database, op.Forwarded = d.database(), true
	op.Waits, op.NoTouch, op.WatchGates = flags&opWaits != 0, flags&opNoTouch != 0,
		flags&opWatchGates != 0
	if flags&(opTimed|opScript) != 0 {
		op.Notes, d.piece.hasNotes = &fsm.Notes{Timed: flags&opTimed != 0}, true
	}
	if flags&opTransaction != 0 {
		d.transaction(op, at)
		return
	}
	d.command(op, flags&opScript != 0)
	if flags&opScript != 0 && !d.bad {
		d.script(op, flags, at)
	}
}

func (d *pieceDecoder) transaction(op *fsm.Op, at position) {
	op.Spec = d.table.Lookup([]byte("exec"))
	for n := d.count(); n > 0 && !d.bad; n-- {
		op.Watch = append(op.Watch, fsm.Watch{
			Key: d.bytes(), Database: d.database(), Exists: d.bool(), Rev: d.number(), ID: d.number(),
		})
	}
	for n := d.count(); at.queued < n && !d.bad; {
		op.Queue, at.queued = append(op.Queue, fsm.Op{}), at.queued+1
		d.op(&op.Queue[at.queued-1], at)
	}
}

func (d *pieceDecoder) command(op *fsm.Op, script bool) {
	p, from := d.piece, len(d.piece.args)
	if p.args = d.args(p.args); d.bad {
		return
	}
	op.Args = p.args[from:len(p.args):len(p.args)]
	name := op.Args[0]
	if script {
		op.Args[0] = d.bytes()
	}
	if d.last == nil || !d.last.Matches(op.Args) {
		d.last, _ = d.table.Resolve(op.Args)
	}
	op.Spec, op.Args[0] = d.last, name
	if op.Spec == nil || !op.Spec.Runs() || isScript(op) != script {
		d.fail()
	}
}

func (d *pieceDecoder) script(op *fsm.Op, flags uint64, at position) {
	p := d.piece
	op.Front, op.Debug = d.front, flags&opDebug != 0
	op.Calls = func(c fsm.Called) { p.noteCall(at, &c) }
	if flags&opCaller != 0 {
		op.Notes.Caller = d.caller(d.bytes(), d.bytes())
	}
}

// outcome is what became of a piece, or of the wait that it has left. Its message is: the receipt
// without its reply, errors, overflowed, crosses, notes as a string; the rest is the reply.
type outcome struct {
	fsm.Receipt
	errors     int    // resp.Writer.Errors
	overflowed bool   // resp.Writer.Overflowed
	crosses    bool   // a script of the next op needs the keys of another group
	notes      []byte // see notes.go
}

// appendHead appends all but the reply, which may be too long to copy.
func (o *outcome) appendHead(b []byte) []byte {
	head := fsm.Receipt{
		Number: o.Number, Kind: o.Kind, Ran: o.Ran, Args: o.Args, Millis: o.Millis, How: o.How,
	}
	b = appendNumbers(head.AppendTo(b), uint64(o.errors), bit(o.overflowed, 1), bit(o.crosses, 1))
	return appendString(b, o.notes)
}

func (o *outcome) decode(b []byte) error {
	d := decoder{rest: b}
	o.Receipt = d.receipt()
	o.errors, o.overflowed, o.crosses, o.notes = d.upTo(math.MaxInt), d.bool(), d.bool(), d.bytes()
	o.Reply = d.rest
	return d.err()
}

// appendResolution encodes: complete; the rest are the receipts.
func appendResolution(b []byte, r fsm.Resolution) []byte {
	b = appendNumbers(b, bit(r.Complete, 1))
	for i := range r.Receipts {
		b = r.Receipts[i].AppendTo(b)
	}
	return b
}

func decodeResolution(b []byte) (fsm.Resolution, error) {
	d := decoder{rest: b}
	r := fsm.Resolution{Complete: d.bool()}
	for len(d.rest) > 0 {
		r.Receipts = append(r.Receipts, d.receipt())
	}
	return r, d.err()
}
