package command

import (
	"encoding/binary"
	"math"
	"math/bits"

	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// The commands of bitmaps, which are strings: first those of single bits and ranges of them, then
// BITFIELD. Bit 0 is the highest of the first byte, and past the last byte all bits are 0: a write
// there makes the string longer.

func bitmapSpecs() []*Spec {
	return fromLevel(slotmap.LevelSecond, inGroup("bitmap", []*Spec{
		{Name: "setbit", Arity: 4, Flags: Write | DenyOOM, Do: Parsed(parseSetbit, runSetbit),
			Keys: oneKey("RW access update"), Since: "2.2.0", Complexity: "O(1)",
			Summary: "Sets or clears a bit and answers what it was"},
		{Name: "getbit", Arity: 3, Flags: ReadOnly | Fast, Do: Parsed(parseGetbit, runGetbit),
			Keys: oneKey("RO access"), Since: "2.2.0", Complexity: "O(1)",
			Summary: "Answers a bit"},
		{Name: "bitcount", Arity: -2, Flags: ReadOnly, Do: Plain(runBitcount),
			Keys: oneKey("RO access"), Since: "2.6.0", Complexity: "O(N) for N bytes",
			Summary: "Counts the bits that are set"},
		{Name: "bitpos", Arity: -3, Flags: ReadOnly, Do: Parsed(parseBitpos, runBitpos),
			Keys: oneKey("RO access"), Since: "2.8.7", Complexity: "O(N) for N bytes",
			Summary: "Finds the first bit that is set, or clear"},
		{Name: "bitop", Arity: -4, Flags: Write | DenyOOM, Do: Parsed(parseBitop, runBitop),
			Cross: Borrows,
			Keys:  append(keysAt(2, 0, "OW update"), keysAt(3, -1, "RO access")...), Since: "2.6.0",
			Complexity: "O(N) for N bytes in all",
			Summary:    "Stores what a bitwise operation makes of several strings"},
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
	}))
}

// bitOffset parses a bit offset, which must be within the maximum size of a string.
func bitOffset(a *Args, b []byte) int64 {
	n, ok := ParseInt(b)
	return checkedOffset(a, n, ok)
}

func checkedOffset(a *Args, n int64, ok bool) int64 {
	if !ok || n < 0 || n/8 >= maxStringBytes {
		a.Fail(resp.ErrBitOffset)
		return 0
	}
	return n
}

// bitWrite is what SETBIT is asked for.
type bitWrite struct {
	offset int64
	on     bool
}

func parseSetbit(a *Args) (o bitWrite) {
	o.offset = bitOffset(a, a.All[2])
	bit, ok := ParseInt(a.All[3])
	if !ok || bit != 0 && bit != 1 {
		a.Fail(resp.ErrBitNotInteger)
	}
	o.on = bit == 1
	return o
}

func runSetbit(c *Ctx, o bitWrite) {
	key := c.Args[1]
	s, ok := getString(c, key)
	if !ok {
		return
	}
	at, mask := int(o.offset/8), byte(0x80)>>(o.offset%8)
	b, there := byteAt(s, at)
	was := b&mask != 0
	if !there || was != o.on {
		if b &^= mask; o.on {
			b |= mask
		}
		writeBytes(c, key, at, []byte{b})
	}
	c.W.Int(bitOf(was))
}

// writeBytes overwrites a part of the string at key, extending or creating the string as needed.
func writeBytes(c *Ctx, key []byte, at int, part []byte) {
	if s, _ := editString(c, key); s != nil {
		s.SetRange(at, part)
		c.Touched(key, EventSetBit)
		return
	}
	s := keyspace.NewString(nil)
	s.SetRange(at, part)
	c.Put(key, s, EventSetBit)
}

// byteAt returns a byte of s, which may be nil, and whether at is within s.
func byteAt(s *keyspace.String, at int) (b byte, there bool) {
	if s == nil || at >= s.Len() {
		return 0, false
	}
	return s.Bytes()[at], true
}

func bitOf(on bool) int64 {
	if on {
		return 1
	}
	return 0
}

func parseGetbit(a *Args) (offset int64) { return bitOffset(a, a.All[2]) }

func runGetbit(c *Ctx, offset int64) {
	if s, ok := getString(c, c.Args[1]); ok {
		b, _ := byteAt(s, int(offset/8))
		c.W.Int(int64(b >> (7 - offset%8) & 1))
	}
}

// unitIsBit reads BIT or BYTE, which says what a range counts.
func unitIsBit(a *Args, arg []byte) bool {
	if EqualFold(arg, "BIT") {
		return true
	}
	if !EqualFold(arg, "BYTE") {
		a.Fail(resp.ErrSyntax)
	}
	return false
}

// bitsOf turns a range of bits or bytes with both ends included, negative counting from the end,
// into a half-open one of bits within a string of n bytes.
func (r bounds) bitsOf(n int64, inBits bool) (from, to int64) {
	unit := int64(8)
	if inBits {
		n, unit = n*8, 1
	}
	if r.start < 0 {
		r.start = max(r.start+n, 0)
	}
	if r.end < 0 {
		r.end = max(r.end+n, 0)
	}
	if r.end = min(r.end, n-1); r.start > r.end {
		return 0, 0
	}
	return r.start * unit, (r.end + 1) * unit
}

// runBitcount reads its range only when there is a string, as Redis does.
func runBitcount(c *Ctx) {
	var a Args
	if parseBitcount(&a, c.Args[2:], 0); a.Failed() { // before the look at the key
		c.W.Error(a.problem)
		return
	}
	s, ok := getString(c, c.Args[1])
	switch {
	case !ok:
		return
	case s == nil:
		c.W.Int(0)
		return
	}
	from, to := parseBitcount(&a, c.Args[2:], int64(s.Len()))
	c.looks(bitSteps(from, to))
	c.W.Int(countBits(s.Bytes(), from, to))
}

// bitSteps returns the cost of scanning the bits from..to-1, in elements (see work.go).
func bitSteps(from, to int64) int { return int(max(to-from, 0) / 8 / stepBytes) }

// parseBitcount reads the range to count in a string of n bytes.
func parseBitcount(a *Args, args [][]byte, n int64) (from, to int64) {
	switch len(args) {
	case 0:
		return 0, n * 8
	case 2, 3:
	default:
		a.Fail(resp.ErrSyntax)
		return 0, 0
	}
	r := bounds{a.Int(args[0]), a.Int(args[1])}
	inBits := len(args) == 3 && unitIsBit(a, args[2])
	if a.Failed() || r.start < 0 && r.end < 0 && r.start > r.end {
		return 0, 0 // even if both ends would be clamped to the first bit
	}
	return r.bitsOf(n, inBits)
}

// countBits counts the bits that are set from..to-1.
func countBits(b []byte, from, to int64) (n int64) {
	if from >= to {
		return 0
	}
	b = b[from/8 : (to+7)/8]
	n -= int64(bits.OnesCount8(b[0] &^ (0xff >> (from % 8))))
	n -= int64(bits.OnesCount8(b[len(b)-1] & (0xff >> ((to+7)%8 + 1))))
	for ; len(b) >= 8; b = b[8:] {
		n += int64(bits.OnesCount64(binary.LittleEndian.Uint64(b)))
	}
	for _, c := range b {
		n += int64(bits.OnesCount8(c))
	}
	return n
}

func parseBitpos(a *Args) (on bool) {
	bit := a.Int(a.All[2])
	if bit != 0 && bit != 1 {
		a.Fail(resp.ErrBitArgument)
	}
	return bit == 1
}

// runBitpos reads its range only when there is a string, as Redis does.
func runBitpos(c *Ctx, on bool) {
	var a Args
	if parseBitposRange(&a, c.Args[3:], 0); a.Failed() { // before the look at the key
		c.W.Error(a.problem)
		return
	}
	s, ok := getString(c, c.Args[1])
	switch {
	case !ok:
		return
	case s == nil:
		c.W.Int(-bitOf(on))
		return
	}
	from, to, open := parseBitposRange(&a, c.Args[3:], int64(s.Len()))
	pos := findBit(s.Bytes(), on, from, to)
	if pos < 0 {
		c.looks(bitSteps(from, to))
	} else {
		c.looks(bitSteps(from, pos))
	}
	if pos < 0 && !on && open && from < to {
		pos = to // the first bit past the end of the string
	}
	c.W.Int(pos)
}

// parseBitposRange reads the range to search in a string of n bytes. open: its end was not given.
func parseBitposRange(a *Args, args [][]byte, n int64) (from, to int64, open bool) {
	if len(args) > 3 {
		a.Fail(resp.ErrSyntax)
		return 0, 0, false
	}
	r, inBits := bounds{0, -1}, false
	if len(args) > 0 {
		r.start = a.Int(args[0])
	}
	if len(args) > 2 {
		inBits = unitIsBit(a, args[2])
	}
	if len(args) > 1 {
		r.end = a.Int(args[1])
	}
	from, to = r.bitsOf(n, inBits)
	return from, to, len(args) < 2
}

// findBit returns the first bit from..to-1 that is set, or clear; -1 if there is none.
func findBit(b []byte, on bool, from, to int64) int64 {
	var other uint64 // eight bytes without such a bit
	if !on {
		other = ^other
	}
	for at := from / 8; at*8 < to; at++ {
		for at*8 > from && to/8-at >= 8 && binary.LittleEndian.Uint64(b[at:]) == other {
			at += 8
		}
		if at*8 >= to {
			break
		}
		found := b[at] ^ byte(other)
		if at == from/8 {
			found &= 0xff >> (from % 8)
		}
		if found != 0 {
			if pos := at*8 + int64(bits.LeadingZeros8(found)); pos < to {
				return pos
			}
			break
		}
	}
	return -1
}

const errBitopNot = "ERR BITOP NOT must be called with a single source key."

// bitOperation is what BITOP does.
type bitOperation uint8

const (
	bitAnd bitOperation = iota
	bitOr
	bitXor
	bitNot
)

func parseBitop(a *Args) bitOperation {
	a.LimitRepeatedKeys(a.All[3:])
	switch name := a.All[1]; {
	case EqualFold(name, "AND"):
		return bitAnd
	case EqualFold(name, "OR"):
		return bitOr
	case EqualFold(name, "XOR"):
		return bitXor
	case EqualFold(name, "NOT"):
		if len(a.All) != 4 {
			a.Fail(errBitopNot)
		}
		return bitNot
	}
	a.Fail(resp.ErrSyntax)
	return 0
}

func runBitop(c *Ctx, op bitOperation) {
	target, keys := c.Args[2], c.Args[3:]
	sources, longest, steps := make([][]byte, len(keys)), 0, 0
	for i, key := range keys {
		s, ok := read[*keyspace.String](c, key)
		if !ok {
			return
		}
		if s != nil {
			sources[i] = s.Bytes()
			longest, steps = max(longest, s.Len()), steps+s.Len()/stepBytes
		}
	}
	if c.tooManyToCombine(steps) {
		return
	}
	if longest == 0 {
		c.Del(target, EventDel)
		c.W.Int(0)
		return
	}
	c.looks(steps + longest/stepBytes)
	result := make([]byte, longest)
	if copy(result, sources[0]); op == bitNot {
		invert(result)
	}
	op.applyAll(result, sources[1:])
	s := keyspace.NewString(result)
	s.SetSticky() // it is "raw" in Redis, however short
	c.Put(target, s, EventSet)
	c.W.Int(int64(longest))
}

// applyAll changes dst to what the operation makes of it and sources that are at most as long.
func (op bitOperation) applyAll(dst []byte, sources [][]byte) {
	shortest := len(dst)
	for _, src := range sources {
		op.apply(dst, src)
		shortest = min(shortest, len(src))
	}
	if op == bitAnd {
		clear(dst[shortest:])
	}
}

// apply combines the first len(src) bytes of dst with src.
func (op bitOperation) apply(dst, src []byte) {
	for ; len(src) >= 8; dst, src = dst[8:], src[8:] {
		a, b := binary.LittleEndian.Uint64(dst), binary.LittleEndian.Uint64(src)
		binary.LittleEndian.PutUint64(dst, op.combine(a, b))
	}
	for i, b := range src {
		dst[i] = byte(op.combine(uint64(dst[i]), uint64(b)))
	}
}

func (op bitOperation) combine(a, b uint64) uint64 {
	switch op {
	case bitAnd:
		return a & b
	case bitOr:
		return a | b
	}
	return a ^ b
}

func invert(b []byte) {
	for ; len(b) >= 8; b = b[8:] {
		binary.LittleEndian.PutUint64(b, ^binary.LittleEndian.Uint64(b))
	}
	for i := range b {
		b[i] = ^b[i]
	}
}

// BITFIELD reads and writes integers of 1 to 64 bits anywhere in a string.

// bitfieldFlags returns the key's flags: read-only unless the request has SET or INCRBY.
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

// parseField reads a type such as i16 and an offset, which counts whole fields after a '#'.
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

// window returns the bytes that the field may touch, zeros for those past the end.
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

// wrap truncates n to the field's width, and sign-extends it for a signed field.
func (f bitField) wrap(n int64) int64 {
	if f.signed {
		return n << (64 - f.bits) >> (64 - f.bits)
	}
	return int64(uint64(n) << (64 - f.bits) >> (64 - f.bits))
}

// result returns the field's new value, given the old one. If ok is false nothing is stored.
func (op *fieldOp) result(old int64) (n int64, ok bool) {
	least, most := op.field.limits()
	var above, below bool
	switch n = old + op.number; {
	case !op.add:
		n = op.number
		above, below = n > most, n < least
		if below && (!op.field.signed || most-n < 0) {
			above = true // Redis treats this underflow as an overflow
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
