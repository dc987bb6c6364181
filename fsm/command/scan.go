package command

import (
	"bytes"
	"strconv"

	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// defaultScanCount is how many positions SCAN and the like visit without COUNT.
const defaultScanCount = 10

// scanOptions are the options of SCAN, HSCAN, SSCAN and ZSCAN.
type scanOptions struct {
	count int
	match []byte // nil: everything
	kind  []byte // TYPE, SCAN only; nil: every type

	withoutValues bool // NOVALUES, HSCAN only

	steps int // that were taken so far: see matches
	vain  int // bytes spent on backtracking, less vainFactor per byte of the names

	// dropped is how many redundant stars were removed from the client's pattern. They still count
	// for steps, which decide whether a transaction is discarded: all builds must agree on that.
	dropped int
	classes bool // match may have a class behind a star, where it is read again and again

	classCost int // bytes by which the longest class behind a star exceeds classUnit
	classWork int // elements that reading this class has counted as so far
}

const (
	errNoValues    = "ERR NOVALUES option can only be used in HSCAN"
	errHardPattern = "ERR the pattern takes too long to compare with long names"
)

// elementScan is what HSCAN and the like are asked for. Redis reads the options only when the key
// is there.
type elementScan struct {
	cursor  uint64
	options [][]byte
}

func parseElementScan(a *Args) elementScan {
	return elementScan{parseScanCursor(a, a.All[2]), a.All[3:]}
}

// over returns where to go on in v and with which options; if they are wrong the error is written.
// All of a small container is visited at once whatever COUNT says, as Redis does for its compact
// encodings.
func (e elementScan) over(c *Ctx, v container) (cursor uint64, o scanOptions, ok bool) {
	var a Args
	o = parseScanOptions(&a, e.options, false)
	if o.withoutValues && v.Kind() != keyspace.KindHash {
		a.Fail(errNoValues)
	}
	if a.Failed() {
		c.W.Error(a.problem)
		return 0, o, false
	}
	switch v.Encoding() {
	case "listpack", "intset":
		o.count = max(o.count, v.Len())
		return 0, o, true
	}
	return e.cursor, o, true
}

func parseScanCursor(a *Args, arg []byte) uint64 {
	digits, negative := bytes.CutPrefix(arg, []byte("-"))
	if !negative {
		digits = bytes.TrimPrefix(arg, []byte("+"))
	}
	if len(arg) == 0 {
		return 0 // C's strtoul reads it as zero
	}
	n, err := strconv.ParseUint(string(digits), 10, 64)
	if err != nil {
		a.Fail(resp.ErrInvalidCursor)
	}
	if negative {
		n = -n
	}
	return n
}

// parseScanOptions reads MATCH, COUNT and, of SCAN, TYPE. Of other commands it reads NOVALUES.
func parseScanOptions(a *Args, args [][]byte, ofKeys bool) (o scanOptions) {
	o.count = defaultScanCount
	for len(args) > 0 && !a.Failed() {
		if !ofKeys && EqualFold(args[0], "NOVALUES") {
			o.withoutValues, args = true, args[1:]
			continue
		}
		switch {
		case len(args) == 1:
			a.Fail(resp.ErrSyntax)
			return o
		case EqualFold(args[0], "COUNT"):
			n := a.Int(args[1])
			if n < 1 {
				a.Fail(resp.ErrSyntax)
			}
			o.count = int(n)
		case EqualFold(args[0], "MATCH"):
			o.setPattern(args[1])
		case EqualFold(args[0], "TYPE") && ofKeys:
			o.kind = args[1]
		default:
			a.Fail(resp.ErrSyntax)
		}
		args = args[2:]
	}
	return o
}

func (o *scanOptions) setPattern(pattern []byte) {
	o.match, o.dropped = resp.ShortGlobStars(pattern)
	star := bytes.IndexByte(o.match, '*')
	o.classes, o.classCost = star >= 0 && bytes.IndexByte(o.match[star:], '[') >= 0, 0
	if o.classes {
		o.classCost = max(resp.LongestClass(o.match[star:])-classUnit, 0)
	}
}

// classUnit is how many bytes of a class are read for one element.
const classUnit = 32

// attemptBytes returns about how much of the pattern one attempt to match a name reads at most.
func (o *scanOptions) attemptBytes(name []byte) int {
	const classBytes = 400 // that resp.ShortGlob may leave of a class
	reach := len(name)
	if o.classes {
		reach *= classBytes
	}
	return min(reach, len(o.match)+o.dropped)
}

// matches reports whether the element or key passes MATCH. A pathological pattern rescans a long
// name many times, so matches declares the worst case to TooLong, which moves the read to a copy.
func (o *scanOptions) matches(c *Ctx, name []byte) bool {
	if o.match == nil || isAll(o.match) {
		return true
	}
	o.steps += 1 + len(name)*o.attemptBytes(name)/stepBytes
	if o.gaveUp() || c.TooLong(o.steps) {
		return false
	}
	if o.classCost > 0 && o.classTooLong(c, name) {
		o.vain = vainBytes + 1 // see gaveUp
		return false
	}
	budget := vainBytes + vainFactor*len(name) - o.vain
	left := budget
	fits := resp.GlobWithin(o.match, name, &left)
	o.vain = vainBytes - left
	if o.classCost > 0 {
		work := (len(name) + budget - left) * o.classCost / classUnit
		o.classWork += work
		o.steps += work
		c.looks(o.steps)
	}
	return fits
}

// classTooLong reports whether a long class may take more than maxCombined for the name. Among
// writes the names before it count too, since all members may have to run the command.
func (o *scanOptions) classTooLong(c *Ctx, name []byte) bool {
	worst := (1 + vainFactor) * len(name) * o.classCost / classUnit
	if c.Applying {
		worst += o.classWork
	}
	return worst > maxCombined && c.Level >= slotmap.LevelSecond
}

// A command may spend vainBytes on backtracking, plus vainFactor for each byte of the names that it
// matches. Without a limit, a pathological pattern and some long names could take hours.
const (
	vainBytes  = 16 << 20
	vainFactor = 8
)

func (o *scanOptions) gaveUp() bool { return o.vain > vainBytes }

// isAll reports whether the pattern is a lone star, which matches even an empty
// name, as in Redis.
func isAll(pattern []byte) bool { return len(pattern) == 1 && pattern[0] == '*' }

// write replies with the cursor and the elements, which may alias the key space.
func (o *scanOptions) write(c *Ctx, next uint64, elements [][]byte) {
	if o.gaveUp() {
		c.W.Error(errHardPattern)
		return
	}
	c.W.Array(2)
	c.W.BulkString(strconv.FormatUint(next, 10))
	c.W.Array(len(elements))
	for _, e := range elements {
		c.W.Bulk(e)
	}
}
