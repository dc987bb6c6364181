package command

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math"
	"slices"

	"github.com/redoubtdb/redoubt/fsm/command/hll"
	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/slotmap"
)

// A HyperLogLog estimates how many different elements it has been given. It is a string whose bytes
// are Redis' (package hll), so that GET, SET, DUMP and RESTORE carry it between the two.
//
// Redis keeps the last estimate in the string too: its PFCOUNT, though a read, writes there. Here
// reads change nothing. An estimate that came with a string from Redis is used as long as it holds.
// Other estimates are remembered outside of the replicated state (hll.Estimates).

func hyperloglogSpecs() []*Spec {
	return fromLevel(slotmap.LevelSecond, inGroup("hyperloglog", []*Spec{
		{Name: "pfadd", Arity: -2, Flags: Write | DenyOOM | Fast, Do: Plain(runPfadd),
			Keys: oneKey("RW insert"), Since: "2.8.9", Complexity: "O(N) for N elements",
			Summary: "Adds elements to a HyperLogLog"},
		{Name: "pfcount", Arity: -2, Flags: ReadOnly | MayReplicate, Cross: Borrows,
			Do: Parsed(parseSketches, runPfcount), Bounded: countsOne,
			Keys: []KeySpec{{
				Flags: "RW access", Index: 1, Last: -1, Step: 1,
				Notes: "RW because it may change the internal representation of the key, " +
					"and propagate to replicas",
			}},
			Since: "2.8.9", Complexity: "O(N) for N keys",
			Summary: "Estimates how many different elements were added to any of some HyperLogLogs"},
		{Name: "pfmerge", Arity: -2, Flags: Write | DenyOOM, Do: Parsed(parseSketches, runPfmerge),
			Cross: Borrows,
			Keys:  append(keysAt(1, 0, "RW access insert"), keysAt(2, -1, "RO access")...), Since: "2.8.9",
			Complexity: "O(N) for N keys",
			Summary:    "Adds to a HyperLogLog what others were given"},
		{Name: "pfselftest", Arity: 1, Flags: Admin, Do: Plain(runPfselftest), Internal: true,
			Since: "2.8.9", Complexity: "O(1), some milliseconds",
			Summary: "Tests the estimates of HyperLogLogs"},
		{Name: "pfdebug", Arity: 3, Flags: Write | DenyOOM | Admin, Do: Plain(runPfdebug),
			Internal: true,
			Keys:     keysAt(2, 0, "RW access"), Since: "2.8.9", Complexity: "O(1)",
			Summary: "Shows the inside of a HyperLogLog"},
	}))
}

// Error texts of HyperLogLogs.
const (
	errNoSketch      = "WRONGTYPE Key is not a valid HyperLogLog string value."
	errDamagedSketch = "INVALIDOBJ Corrupted HLL object detected"
	errDebugNoKey    = "ERR The specified key does not exist"
	errDebugDense    = "ERR HLL encoding is not sparse"
	errDebugUnknownF = "ERR Unknown PFDEBUG subcommand '%s'"
	errTestFailedF   = "ERR TESTFAILED %s"
)

// asSketch returns a key's value as a HyperLogLog to read from, nil if there is none. If ok is
// false it is something else, and the error is written.
func asSketch(c *Ctx, v keyspace.Value) (k hll.Sketch, ok bool) {
	s, ok := typed[*keyspace.String](c, v)
	if !ok || s == nil {
		return nil, ok
	}
	if k = s.Bytes(); !k.WellFormed() {
		c.W.Error(errNoSketch)
		return nil, false
	}
	return k, true
}

// putSketch stores a HyperLogLog that has changed, and owns its memory from now on.
func putSketch(c *Ctx, key []byte, k hll.Sketch) {
	k.ForgetEstimate()
	s, _ := editString(c, key)
	if s == nil {
		s = keyspace.NewString(k)
		s.SetSticky() // it is "raw" in Redis, however short
		c.Put(key, s, EventPFAdd)
		return
	}
	if s.Len() == len(k) {
		overwrite(s, k)
	} else {
		s.Set(k)
		s.SetSticky()
	}
	c.Touched(key, EventPFAdd)
}

// overwrite gives a string other bytes of the same length, and writes only parts that differ. What
// is replaced is kept until a transaction ends: a whole dense sketch would be 12 KB for each merge.
func overwrite(s *keyspace.String, b []byte) {
	const partBytes = 64
	for at := 0; at < len(b); at += partBytes {
		part := b[at:min(at+partBytes, len(b))]
		if at == 0 || !bytes.HasPrefix(s.Bytes()[at:], part) { // one write must make it "raw"
			s.SetRange(at, part)
		}
	}
}

func runPfadd(c *Ctx) {
	key := c.Args[1]
	k, ok := asSketch(c, c.Get(key))
	if !ok {
		return
	}
	changed := k == nil
	if changed {
		k = hll.New()
	} else if k.Dense() {
		c.W.Int(bitOf(addToDense(c, key, k)))
		return
	}
	known, whole := knownRegisters(k, len(c.Args))
	for _, element := range c.Args[2:] {
		register, n := hll.Observe(element)
		if known != nil {
			if known[register] >= n {
				continue
			}
			known[register] = n
		}
		countWalk(c, k)
		old, ok := byte(0), true // if the sketch is whole, the register is known to be lower
		if !whole {
			old, ok = k.Register(register)
		}
		if ok && old < n {
			if !changed {
				k, changed = slices.Clone(k), true
			}
			k, ok = k.Raise(register, n)
		}
		if !ok {
			c.W.Error(errDamagedSketch)
			return
		}
	}
	if changed {
		putSketch(c, key, k)
	}
	c.W.Int(bitOf(changed))
}

// addToDense is PFADD for the dense sketch at a key, and reports whether that has changed. It edits
// the string in place, since a dense sketch keeps its length and cannot be damaged.
func addToDense(c *Ctx, key []byte, k hll.Sketch) (changed bool) {
	var s *keyspace.String
	for _, element := range c.Args[2:] {
		register, n := hll.Observe(element)
		if old, _ := k.Register(register); old >= n {
			continue
		}
		if s == nil {
			s, _ = editString(c, key)
		}
		at, b := k.DensePatch(register, n)
		s.SetRange(at, b[:])
		k = s.Bytes()
	}
	if s != nil {
		at, b := k.StalePatch()
		s.SetRange(at, b[:])
		c.Touched(key, EventPFAdd)
	}
	return s != nil
}

// knownRegisters returns the registers of a sparse sketch, if that costs less than to walk over it
// for each of so many elements, and nil otherwise. Those of a sketch that is not whole are all 0.
func knownRegisters(k hll.Sketch, elements int) (all *hll.Registers, whole bool) {
	const few = 16
	if elements <= few {
		return nil, false
	}
	all = new(hll.Registers)
	if whole = k.MergeInto(all); !whole {
		clear(all[:])
	}
	return all, whole
}

// countWalk counts the work of finding a register: a sparse sketch is walked from its start.
func countWalk(c *Ctx, k hll.Sketch) {
	if !k.Dense() {
		c.alsoLooks(len(k) / sparseBytes)
	}
}

func parseSketches(a *Args) (keys [][]byte) {
	a.LimitRepeatedKeys(a.All[1:])
	return a.All[1:]
}

func countsOne(args [][]byte) bool { return len(args) == 2 }

func runPfcount(c *Ctx, keys [][]byte) {
	if c.TooLong(len(keys) * sketchSteps) {
		return
	}
	if len(keys) > 1 {
		all := new(hll.Registers)
		if _, ok := mergeSketches(c, keys, all); ok {
			c.W.Int(all.Estimate())
		}
		return
	}
	k, ok := asSketch(c, c.Get(keys[0]))
	if !ok {
		return
	}
	if n, ok := c.Estimates.Of(keys[0], k); ok {
		c.W.Int(n)
	} else {
		c.W.Error(errDamagedSketch)
	}
}

// mergeSketches raises all to the registers of several HyperLogLogs, and reports whether one of
// them is dense. If ok is false the error is written.
func mergeSketches(c *Ctx, keys [][]byte, all *hll.Registers) (dense, ok bool) {
	for _, key := range keys {
		k, ok := asSketch(c, c.Read(key))
		if !ok {
			return false, false
		}
		if k == nil {
			continue
		}
		if dense = dense || k.Dense(); !k.MergeInto(all) {
			c.W.Error(errDamagedSketch)
			return false, false
		}
	}
	return dense, true
}

func runPfmerge(c *Ctx, keys [][]byte) {
	c.looks(len(keys) * sketchSteps)
	key := keys[0]
	var known hll.Registers // of the target
	if _, ok := mergeSketches(c, keys[:1], &known); !ok {
		return
	}
	all := new(hll.Registers)
	dense, ok := mergeSketches(c, keys[1:], all)
	if !ok {
		return
	}
	k, _ := asSketch(c, c.Get(key))
	if k = slices.Clone(k); k == nil {
		k = hll.New()
	}
	if dense {
		k, _ = k.ToDense()
	}
	for register, n := range all.Above(&known) {
		countWalk(c, k)
		k, _ = k.Raise(register, n)
	}
	putSketch(c, key, k)
	c.W.OK()
}

func runPfdebug(c *Ctx) {
	what, key := c.Args[1], c.Args[2]
	if c.Get(key) == nil {
		c.W.Error(errDebugNoKey)
		return
	}
	k, ok := asSketch(c, c.Get(key))
	if !ok {
		return
	}
	c.looks(len(hll.Registers{}))
	switch {
	case EqualFold(what, "GETREG"):
		writeRegisters(c, k)
	case EqualFold(what, "DECODE") && k.Dense():
		c.W.Error(errDebugDense)
	case EqualFold(what, "DECODE"):
		if runs, ok := k.Describe(); ok {
			c.W.BulkString(runs)
		} else {
			c.W.Error(errDamagedSketch)
		}
	case EqualFold(what, "ENCODING") && k.Dense():
		c.W.SimpleString("dense")
	case EqualFold(what, "ENCODING"):
		c.W.SimpleString("sparse")
	case EqualFold(what, "TODENSE") && k.Dense():
		c.W.Int(0)
	case EqualFold(what, "TODENSE"):
		if k, ok = k.ToDense(); !ok {
			c.W.Error(errDamagedSketch)
			return
		}
		putSketch(c, key, k)
		c.W.Int(1)
	default:
		c.W.Errorf(errDebugUnknownF, what)
	}
}

// writeRegisters replies with all registers. In Redis this makes the sketch dense.
func writeRegisters(c *Ctx, k hll.Sketch) {
	all := new(hll.Registers)
	if !k.MergeInto(all) {
		c.W.Error(errDamagedSketch)
		return
	}
	c.W.Array(len(all))
	for _, n := range all {
		c.W.Int(int64(n))
	}
}

// runPfselftest adds different elements to a sketch that begins sparse and to one that is dense,
// and looks at both at each power of ten. It stops far below Redis' ten millions, which take
// seconds.
func runPfselftest(c *Ctx) {
	const (
		most      = 100_000
		errorRate = 1.04 / 128 // the expected one: 1.04 / sqrt(registers)
		tolerance = 6          // times as much
	)
	c.looks(most)
	k := hll.New()
	dense, _ := k.ToDense()
	seed, checkpoint := c.Rand.Uint64(), 1
	for i := 1; i <= most; i++ {
		register, n := hll.Observe(binary.LittleEndian.AppendUint64(nil, uint64(i)^seed))
		k, _ = k.Raise(register, n)
		dense, _ = dense.Raise(register, n)
		if i < checkpoint {
			continue
		}
		a, b := new(hll.Registers), new(hll.Registers)
		if k.MergeInto(a); !dense.MergeInto(b) || *a != *b {
			c.W.Errorf(errTestFailedF, "dense/sparse disagree")
			return
		}
		off := math.Abs(float64(a.Estimate() - int64(i)))
		if off > math.Ceil(errorRate*tolerance*float64(i)) {
			c.W.Errorf(errTestFailedF, fmt.Sprintf("Too big error. card:%d abserr:%.0f", i, off))
			return
		}
		checkpoint *= 10
	}
	c.W.OK()
}
