package command

import (
	"encoding/binary"
	"math"

	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/resp"
)

// BITFIELD reads and writes integers of 1 to 64 bits anywhere in a string.

func bitfieldSpecs() []*Spec {
	return inGroup("bitmap", []*Spec{
		{Name: "bitfield", Arity: -2, Flags: Write | DenyOOM, Do: Parsed(parseBitfield, runBitfield),
			Keys: []KeySpec{{
				Flags: "RW access update variable_flags", Index: 1, Step: 1,
				Notes:  "This command allows both access and modification of the key",
				Varies: bitfieldFlags,
			}},
			Since: "3.2.0", Complexity: "O(N) for N operations",
			Summary: "Reads, writes and adds to integers of any width in a string"},
		{Name: "bitfield_ro", Arity: -2, Flags: ReadOnly | Fast,
			Do:   Parsed(parseBitfieldRO, runBitfield),
			Keys: oneKey("RO access"), Since: "6.0.0", Complexity: "O(N) for N operations",
			Summary: "Reads integers of any width in a string"},
	})
}

// bitfieldFlags are those of the key: it may only be read.
func bitfieldFlags(args [][]byte) string {
	if anyOf(args, 2, "SET", "INCRBY") {
		return "RW access update"
	}
	return "RO access"
}

// Error texts of BITFIELD.
const (
	errFieldType = "ERR Invalid bitfield type. Use something like i16 u8. " +
		"Note that u64 is not supported but i64 is."
	errFieldOverflow = "ERR Invalid OVERFLOW type specified"
	errFieldReadOnly = "ERR BITFIELD_RO only supports the GET subcommand"
)

// overflow says what becomes of a number that does not fit.
type overflow uint8

const (
	overflowWraps    overflow = iota // its lowest bits are stored
	overflowSaturate                 // the number that is nearest is stored
	overflowFails                    // nothing is stored
)

// fieldOp is one operation of BITFIELD.
type fieldOp struct {
	field    bitField
	write    bool // SET, or INCRBY if add
	add      bool
	number   int64
	overflow overflow
}

func parseBitfieldRO(a *Args) []fieldOp {
	ops := parseBitfield(a)
	for i := range ops {
		if ops[i].write {
			a.Fail(errFieldReadOnly)
		}
	}
	return ops
}

func parseBitfield(a *Args) (ops []fieldOp) {
	var over overflow
	for args := a.All[2:]; len(args) > 0 && !a.Failed(); {
		op := fieldOp{overflow: over}
		taken := 4
		switch {
		case EqualFold(args[0], "GET") && len(args) > 2:
			taken = 3
		case EqualFold(args[0], "SET") && len(args) > 3:
			op.write = true
		case EqualFold(args[0], "INCRBY") && len(args) > 3:
			op.write, op.add = true, true
		case EqualFold(args[0], "OVERFLOW") && len(args) > 1:
			over, args = parseOverflow(a, args[1]), args[2:]
			continue
		default:
			a.Fail(resp.ErrSyntax)
			return nil
		}
		if op.field = parseField(a, args[1], args[2]); op.write {
			op.number = a.Int(args[3])
		}
		ops, args = append(ops, op), args[taken:]
	}
	return ops
}

func parseOverflow(a *Args, arg []byte) overflow {
	switch {
	case EqualFold(arg, "WRAP"):
		return overflowWraps
	case EqualFold(arg, "SAT"):
		return overflowSaturate
	case EqualFold(arg, "FAIL"):
		return overflowFails
	}
	a.Fail(errFieldOverflow)
	return 0
}

// bitField is where an integer stands, and of which type it is.
type bitField struct {
	offset int64 // of its highest bit
	bits   int   // 1 to 64, or to 63 if unsigned
	signed bool
}

// parseField reads a type such as i16 and an offset, which counts whole fields behind a '#'.
func parseField(a *Args, kind, offset []byte) (f bitField) {
	f.signed = len(kind) > 0 && kind[0] == 'i'
	if !f.signed && (len(kind) == 0 || kind[0] != 'u') {
		a.Fail(errFieldType)
		return f
	}
	n, ok := ParseInt(kind[1:])
	if !ok || n < 1 || n > 64 || n == 64 && !f.signed {
		a.Fail(errFieldType)
		return f
	}
	if f.bits = int(n); len(offset) > 0 && offset[0] == '#' {
		at, ok := ParseInt(offset[1:])
		f.offset = checkedOffset(a, at*n, ok)
	} else {
		f.offset = bitOffset(a, offset)
	}
	return f
}

// fieldWindow is how many bytes a field touches at most.
const fieldWindow = 9

// window returns the bytes that the field may touch, zeros for those behind the end.
func (f bitField) window(b []byte) (w [fieldWindow]byte) {
	if at := f.offset / 8; at < int64(len(b)) {
		copy(w[:], b[at:])
	}
	return w
}

func (f bitField) get(b []byte) int64 {
	w, shift := f.window(b), f.offset%8
	n := binary.BigEndian.Uint64(w[:])<<shift | uint64(w[8])>>(8-shift)
	if f.signed {
		return int64(n) >> (64 - f.bits)
	}
	return int64(n >> (64 - f.bits))
}

// set returns the bytes at offset/8 with the field changed to n.
func (f bitField) set(b []byte, n int64) []byte {
	w, shift := f.window(b), f.offset%8
	mask, high := ^uint64(0)<<(64-f.bits), uint64(n)<<(64-f.bits)
	first := binary.BigEndian.Uint64(w[:])
	binary.BigEndian.PutUint64(w[:], first&^(mask>>shift)|high>>shift)
	w[8] = w[8]&^byte(mask<<(8-shift)) | byte(high<<(8-shift))
	return w[:(shift+int64(f.bits)+7)/8]
}

// limits returns the least and the largest number of the field's type.
func (f bitField) limits() (least, most int64) {
	if f.signed {
		most = math.MaxInt64 >> (64 - f.bits)
		return -most - 1, most
	}
	return 0, math.MaxInt64 >> (63 - f.bits)
}

// wrap returns the number that the lowest bits of n are.
func (f bitField) wrap(n int64) int64 {
	if f.signed {
		return n << (64 - f.bits) >> (64 - f.bits)
	}
	return int64(uint64(n) << (64 - f.bits) >> (64 - f.bits))
}

// result returns what the field becomes, which was old. false: nothing is stored.
func (op *fieldOp) result(old int64) (n int64, ok bool) {
	least, most := op.field.limits()
	var above, below bool
	switch n = old + op.number; {
	case !op.add:
		n = op.number
		above, below = n > most, n < least
		if below && (!op.field.signed || most-n < 0) {
			above = true // Redis takes what is so far below for a huge number
		}
	case op.number >= 0:
		above = n > most || n < old
	default:
		below = n < least || n > old
	}
	switch {
	case !above && !below:
		return n, true
	case op.overflow == overflowWraps:
		return op.field.wrap(n), true
	case op.overflow == overflowFails:
		return 0, false
	case above:
		return most, true
	}
	return least, true
}

func runBitfield(c *Ctx, ops []fieldOp) {
	key, length, get := c.Args[1], writtenBytes(ops), getString
	if length == 0 {
		get = read[*keyspace.String]
	}
	s, ok := get(c, key)
	if !ok {
		return
	}
	created, changed := false, false
	if length > 0 {
		s, created, _ = editOrNew(c, key, emptyString)
		if length > s.Len() {
			s.SetRange(length-1, []byte{0})
			changed = true
		}
	}
	c.W.Array(len(ops))
	for i := range ops {
		changed = ops[i].run(c, s) || changed
	}
	switch {
	case created:
		c.Put(key, s, EventSetBit)
	case changed:
		c.Touched(key, EventSetBit)
	}
}

func emptyString() *keyspace.String { return keyspace.NewString(nil) }

// writtenBytes returns how long the string has to be for what the operations write, 0 if they only
// read.
func writtenBytes(ops []fieldOp) (length int) {
	for i := range ops {
		if f := &ops[i].field; ops[i].write {
			length = max(length, int(f.offset+int64(f.bits)+7)/8)
		}
	}
	return length
}

// run replies with what the operation finds or makes, and reports whether it has changed s.
func (op *fieldOp) run(c *Ctx, s *keyspace.String) (changed bool) {
	var b []byte
	if s != nil {
		b = s.Bytes()
	}
	old := op.field.get(b)
	if !op.write {
		c.W.Int(old)
		return false
	}
	n, ok := op.result(old)
	switch {
	case !ok:
		c.W.Null()
		return false
	case op.add:
		c.W.Int(n)
	default:
		c.W.Int(old)
	}
	if n != old {
		s.SetRange(int(op.field.offset/8), op.field.set(b, n))
	}
	return n != old
}
