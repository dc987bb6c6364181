package fsm

import (
	"encoding/binary"
	"fmt"
	"math"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/slotmap"
)

// decoder reads an entry's body. The first error sets bad, and all later reads return zero. The
// slices that it returns alias the entry.
type decoder struct {
	rest []byte
	bad  bool
}

func (d *decoder) fail() { d.bad, d.rest = true, nil }

func (d *decoder) err() error {
	if d.bad {
		return fmt.Errorf("%w: malformed body", ErrCorrupt)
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
	if len(d.rest) > 0 && d.rest[0] < 0x80 { // most numbers take one byte
		n := d.rest[0]
		d.rest = d.rest[1:]
		return uint64(n)
	}
	return d.longNumber()
}

func (d *decoder) longNumber() uint64 {
	n, size := binary.Uvarint(d.rest)
	if size <= 0 {
		d.fail()
		return 0
	}
	d.rest = d.rest[size:]
	return n
}

// count reads the length of a sequence whose elements take at least one byte each.
func (d *decoder) count() int {
	n := d.number()
	if n > uint64(len(d.rest)) {
		d.fail()
		return 0
	}
	return int(n)
}

func (d *decoder) byte() byte {
	if len(d.rest) == 0 {
		d.fail()
		return 0
	}
	b := d.rest[0]
	d.rest = d.rest[1:]
	return b
}

// database reads the number of a database.
func (d *decoder) database() uint32 {
	n := d.number()
	if n > math.MaxInt32 {
		d.fail()
	}
	return uint32(n)
}

// slot decodes a number that Encoder.slot has written.
func (d *decoder) slot(n uint64) int32 {
	switch {
	case n == slotmap.SlotCount+1:
		return ManySlots
	case n > slotmap.SlotCount:
		d.fail()
		return NoSlot
	}
	return int32(n) - 1
}

// bytes returns a string; its capacity ends with it, so that appending copies.
func (d *decoder) bytes() []byte {
	n := d.count()
	b := d.rest[:n:n]
	d.rest = d.rest[n:]
	return b
}

// strings reads a count, and then that many strings.
func (d *decoder) strings() (all [][]byte) {
	for range d.count() {
		all = append(all, d.bytes())
	}
	return all
}

func (d *decoder) fixed64() uint64 {
	if len(d.rest) < 8 {
		d.fail()
		return 0
	}
	n := binary.LittleEndian.Uint64(d.rest)
	d.rest = d.rest[8:]
	return n
}

// items reads the commands of an entry one after another into one Op, whose memory it uses again.
type items struct {
	decoder
	table *command.Table
	op    Op
	args  [][]byte      // of all commands of op, or of write
	last  *command.Spec // the last command resolved, or nil
	err   error         // an error other than a malformed body

	writes []byte // if op.effects: the rest of the entry, starting at the number of writes
	write  Op     // the write that readWrites decoded last

	prefetched int  // how many of the next items have had their keys prefetched
	stopped    bool // the latest write has stopped its request: see joined.go
}

func (it *items) reset(body []byte) {
	it.decoder = decoder{rest: body}
	it.err, it.prefetched, it.stopped = nil, 0, false
}

// more reports whether another item follows.
func (it *items) more() bool { return len(it.rest) > 0 }

// next reads one item. The op is valid until the next call.
func (it *items) next() (*Op, error) {
	it.args = it.args[:0]
	op := &it.op
	queue, watch := op.Queue[:0], op.Watch[:0]
	*op = Op{}
	op.Queue, op.Watch = queue, watch
	switch it.byte() {
	case itemCommand:
		it.command(op)
	case itemTransaction:
		it.transaction(op)
	case itemEffects:
		it.effects(op)
	case itemWithdrawal:
		*op = Withdraw(WaiterID{it.number(), it.number()}, it.ending())
	case itemTunnelEnd:
		if *op = WithdrawTunnel(it.fixed64()); op.withdraws.tunnel == 0 {
			it.fail()
		}
	default:
		it.fail()
	}
	if it.bad {
		return nil, it.decoder.err()
	}
	return op, it.err
}

// peekKeys appends the likely key of each of the next items, its first argument, and consumes
// nothing. It stops when keys is full, or at an item that is not a plain command in database 0.
func (it *items) peekKeys(keys [][]byte) [][]byte {
	for d := it.decoder; len(keys) < cap(keys) && d.nextCommand(); {
		d.number() // the slot
		if d.byte()&flagDatabase != 0 {
			break
		}
		var key []byte
		for i := range d.count() {
			if arg := d.bytes(); i == 1 {
				key = arg
			}
		}
		keys = append(keys, key)
	}
	return keys
}

// nextCommand reads up to the slot of the next item, and reports whether that is a plain command.
// It passes what ticketed requests have before their commands.
func (d *decoder) nextCommand() bool {
	for len(d.rest) > 0 {
		switch d.byte() {
		case itemCommand:
			return true
		case itemRead, itemPlaceholder:
		case itemTicket:
			if d.ticketHead().evaluated {
				return false
			}
		default:
			return false
		}
	}
	return false
}

// The largest buffers that are kept between entries: for arguments, and for the commands and
// watched keys of a transaction.
const (
	keptArgs = 1 << 10
	keptOps  = 1 << 6
)

// release forgets the entry, keeping the memory for the next one.
func (it *items) release() {
	it.args = reusable(it.args, keptArgs)
	it.op.Queue, it.op.Watch = reusable(it.op.Queue, keptOps), reusable(it.op.Watch, keptOps)
	it.rest, it.writes, it.write.Args = nil, nil, nil
}

// reusable returns the slice emptied, for reuse. It returns nil if the capacity exceeds most:
// clearing a large slice would slow down every later entry.
func reusable[T any](all []T, most int) []T {
	if cap(all) > most {
		return nil
	}
	clear(all[:cap(all)])
	return all[:0]
}

func (it *items) ending() Ending {
	how := Ending(it.byte())
	if how == EndServed || how > endingLast {
		it.fail()
	}
	return how
}

func (it *items) place(op *Op) {
	slot, flags := it.slot(it.number()), it.byte()
	if flags&^flagsKnown != 0 {
		it.fail()
	}
	op.Slot, op.WatchGates, op.Joined = slot, flags&flagWatchGates != 0, flags&flagJoined != 0
	if flags&flagDatabase != 0 {
		op.Database = it.database()
	}
}

func (it *items) command(op *Op) {
	it.place(op)
	it.arguments(op)
}

func (it *items) arguments(op *Op) {
	from := len(it.args)
	for range it.count() {
		it.args = append(it.args, it.bytes())
	}
	op.Args = it.args[from:len(it.args):len(it.args)]
	if it.bad || len(op.Args) == 0 {
		it.fail()
		return
	}
	if it.last != nil && it.last.Matches(op.Args) { // a command is often repeated
		op.Spec = it.last
		return
	}
	var text string
	if op.Spec, text = it.table.Resolve(op.Args); op.Spec == nil || !op.Spec.Runs() {
		it.err = fmt.Errorf("%w: %q %s", ErrUnknownCommand, op.Args[0], text)
		return
	}
	it.last = op.Spec
}

func (it *items) transaction(op *Op) {
	it.place(op)
	for range it.count() {
		op.Watch = append(op.Watch, it.watch())
	}
	for range it.count() {
		op.Queue = append(op.Queue, Op{Slot: NoSlot})
		switch q := &op.Queue[len(op.Queue)-1]; it.byte() {
		case itemCommand:
			it.queued(q)
		case itemPlaceholder:
		default:
			it.fail()
		}
		if it.bad {
			return
		}
	}
}

// queued reads a command of a transaction. The oldest build also logs MEMORY STATS and the other
// subcommands without a key. They change nothing and are the frontend's now, so each becomes a
// placeholder.
func (it *items) queued(op *Op) {
	before := it.err
	if it.command(op); it.err == nil || len(op.Args) != 2 {
		return
	}
	if s := it.table.Lookup(op.Args[0]); s != nil && s.Flags.Has(command.Memory) {
		*op, it.err = Op{Slot: NoSlot}, before
	}
}

func (it *items) watch() Watch {
	w, flags := Watch{Key: it.bytes()}, it.byte()
	if flags&^(watchExists|watchDatabase|watchDigest) != 0 {
		it.fail()
	}
	w.Exists = flags&watchExists != 0
	if flags&watchDatabase != 0 {
		w.Database = it.database()
	}
	w.Rev = it.number()
	if flags&watchDigest != 0 {
		w.Digest = it.number()
	}
	return w
}

// DecodeTick returns the body of a tick.
func DecodeTick(entry []byte) (TickBody, error) {
	h, body, err := splitEntry(entry)
	if err != nil {
		return TickBody{}, err
	}
	if h.Kind != KindTick {
		return TickBody{}, fmt.Errorf("%w: kind %d is no tick", ErrCorrupt, h.Kind)
	}
	return decodeTick(body)
}

func decodeTick(body []byte) (TickBody, error) {
	d := decoder{rest: body}
	t := TickBody{SafeIndex: d.fixed64()}
	if len(d.rest) > 0 {
		t.Pause = pauseFrom(d.fixed64())
	}
	return t, d.end()
}

// decodeDigest returns the id of a comparison.
func decodeDigest(body []byte) (id uint64, err error) {
	d := decoder{rest: body}
	id = d.fixed64()
	return id, d.end()
}

func decodeGates(body []byte) ([]GateChange, error) {
	d := decoder{rest: body}
	n := d.count()
	changes := make([]GateChange, 0, n)
	for range n {
		from, to := d.number(), d.number()
		c := GateChange{From: uint16(from), To: uint16(to), Gate: Gate(d.byte()), Epoch: d.number()}
		flags := d.byte()
		c.IfEmpty, c.Drop = flags&gateIfEmpty != 0, flags&gateDrop != 0
		if flags&gateCame != 0 {
			c.Came = d.number()
		}
		if from|to > math.MaxUint16 || flags&^(gateIfEmpty|gateDrop|gateCame) != 0 || !c.valid() {
			d.fail()
			break
		}
		changes = append(changes, c)
	}
	return changes, d.end()
}
