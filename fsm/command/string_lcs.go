package command

import (
	"slices"

	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// LCS finds a longest common subsequence of two strings: it computes the LCS length for each pair
// of prefixes, and then walks back from the ends. Redis keeps all these lengths, and so limits the
// product of the two sizes. The walk needs to know only which of two neighbours is longer, so we
// keep one bit per pair. We apply Redis' limit too, which bounds these to 16 MiB, and bounds time.

func lcsSpecs() []*Spec {
	return fromLevel(slotmap.LevelSecond, []*Spec{
		{Name: "lcs", Arity: -3, Flags: ReadOnly, Do: Parsed(parseLCS, runLCS), Cross: Borrows,
			Keys: keysAt(1, 1, "RO access"), Since: "7.0.0", Group: "string",
			Complexity: "O(N*M) for strings of N and M bytes",
			Summary:    "Finds what two strings have in common, in the same order"},
	})
}

// Error texts of LCS.
const (
	errLCSTypes  = "ERR The specified keys must contain string values"
	errLCSBoth   = "ERR If you want both the length and indexes, please just use IDX."
	errLCSMemory = "ERR Insufficient memory, transient memory for LCS exceeds proto-max-bulk-len"
)

const (
	maxLCSPairs  = 512 << 20 / 4 // what Redis' table has room for, by default
	maxLCSString = 1<<32 - 2     // bytes
	errLCSLong   = "ERR String too long for LCS"
)

type lcsOptions struct {
	length   bool  // LEN: nothing but the length
	ranges   bool  // IDX: where the equal parts are
	shortest int64 // MINMATCHLEN of these parts
	lengths  bool  // WITHMATCHLEN: how long each of them is

	problem string // an error that Redis reports only after it has looked up the keys
}

func parseLCS(a *Args) (o lcsOptions) {
	var options Args
	for rest := a.All[3:]; len(rest) > 0 && !options.Failed(); rest = rest[1:] {
		switch name := rest[0]; {
		case EqualFold(name, "IDX"):
			o.ranges = true
		case EqualFold(name, "LEN"):
			o.length = true
		case EqualFold(name, "WITHMATCHLEN"):
			o.lengths = true
		case EqualFold(name, "MINMATCHLEN") && len(rest) > 1:
			o.shortest = options.Int(rest[1])
			rest = rest[1:]
		default:
			options.Fail(resp.ErrSyntax)
		}
	}
	if o.ranges && o.length {
		options.Fail(errLCSBoth)
	}
	o.problem = options.problem
	return o
}

// lcsPairs is how many pairs of bytes count as one element of work (see work.go).
const lcsPairs = 16

func runLCS(c *Ctx, o lcsOptions) {
	a, okA := stringOrNothing(c, c.Args[1])
	b, okB := stringOrNothing(c, c.Args[2])
	switch {
	case !okA || !okB:
		c.W.Error(errLCSTypes)
	case o.problem != "":
		c.W.Error(o.problem)
	case len(a) >= maxLCSString || len(b) >= maxLCSString:
		c.W.Error(errLCSLong)
	case (len(a)+1)*(len(b)+1) > maxLCSPairs:
		c.W.Error(errLCSMemory)
	case c.TooLong(max(len(a), 1) * max(len(b), 1) / lcsPairs):
	case o.length:
		c.W.Int(int64(longestCommon(a, b, nil)))
	case o.ranges:
		writeLCSRanges(c, a, b, o)
	default:
		writeLCS(c, a, b)
	}
}

// stringOrNothing returns the string at a key, and false if there is something else.
func stringOrNothing(c *Ctx, key []byte) ([]byte, bool) {
	v := c.Get(key)
	if s, ok := v.(*keyspace.String); ok {
		return s.Bytes(), true
	}
	return nil, v == nil
}

// longestCommon returns the length of the longest common subsequence. In up, if there is one, it
// notes where to go on from a pair of different bytes: to the byte before in a, or in b.
func longestCommon(a, b []byte, up *pairBits) int {
	row := make([]uint32, len(b)+1) // for the current prefix of a, and each prefix of b
	for i, x := range a {
		diagonal := uint32(0) // row[j] for the previous prefix of a
		for j, y := range b {
			above, left := row[j+1], row[j]
			switch {
			case x == y:
				row[j+1] = diagonal + 1
			case above > left:
				if up != nil {
					up.set(i, j)
				}
			default:
				row[j+1] = left
			}
			diagonal = above
		}
	}
	return int(row[len(b)])
}

// pairBits has a bit for each pair of bytes of two strings.
type pairBits struct {
	words []uint64
	width int // bytes of the second string
}

func newPairBits(a, b []byte) *pairBits {
	return &pairBits{make([]uint64, len(a)*len(b)/64+1), len(b)}
}

func (p *pairBits) set(i, j int) { p.words[(i*p.width+j)/64] |= 1 << ((i*p.width + j) % 64) }

func (p *pairBits) has(i, j int) bool {
	return p.words[(i*p.width+j)/64]>>((i*p.width+j)%64)&1 != 0
}

// commonPart is a part that both strings have: its first byte in a and in b, and its length.
type commonPart struct{ a, b, length int }

// commonParts returns the parts of a longest common subsequence, the last one first, and its
// length.
func commonParts(a, b []byte) (parts []commonPart, total int) {
	up := newPairBits(a, b)
	total = longestCommon(a, b, up)
	var part commonPart
	finish := func() {
		if part.length > 0 {
			parts = append(parts, part)
		}
		part = commonPart{}
	}
	for i, j := len(a)-1, len(b)-1; i >= 0 && j >= 0; {
		switch {
		case a[i] == b[j]:
			part = commonPart{i, j, part.length + 1}
			i, j = i-1, j-1
		case up.has(i, j):
			finish()
			i--
		default:
			finish()
			j--
		}
	}
	finish()
	return parts, total
}

func writeLCS(c *Ctx, a, b []byte) {
	parts, total := commonParts(a, b)
	text := make([]byte, 0, total)
	for _, part := range slices.Backward(parts) {
		text = append(text, a[part.a:part.a+part.length]...)
	}
	c.W.Bulk(text)
}

func writeLCSRanges(c *Ctx, a, b []byte, o lcsOptions) {
	parts, total := commonParts(a, b)
	c.W.Map(2)
	c.W.BulkString("matches")
	at, n := c.W.Len(), 0
	for _, part := range parts {
		if int64(part.length) < o.shortest {
			continue
		}
		n++
		c.W.Array(2 + int(bitOf(o.lengths)))
		for _, from := range [...]int{part.a, part.b} {
			c.W.Array(2)
			c.W.Int(int64(from))
			c.W.Int(int64(from + part.length - 1))
		}
		if o.lengths {
			c.W.Int(int64(part.length))
		}
	}
	c.W.InsertArray(at, n)
	c.W.BulkString("len")
	c.W.Int(int64(total))
}
