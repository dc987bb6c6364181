package command

import (
	"math"
	"math/big"

	"github.com/redoubtdb/redoubt/fsm/command/cfloat"
	"github.com/redoubtdb/redoubt/resp"
)

const errIntRangeF = "ERR value is out of range, value must between %d and %d" // sic

// maxInt64Digits is the length of the longest int64 in decimal, sign included.
const maxInt64Digits = 20

// ParseInt reads a decimal int64 in the one spelling Redis accepts: no spaces,
// no plus sign, no leading zeros, no "-0".
func ParseInt(b []byte) (int64, bool) {
	if len(b) == 0 || len(b) > maxInt64Digits {
		return 0, false
	}
	if len(b) == 1 && b[0] == '0' {
		return 0, true
	}
	digits, limit, negative := b, uint64(math.MaxInt64), b[0] == '-'
	if negative {
		digits, limit = b[1:], uint64(math.MaxInt64)+1
	}
	if len(digits) == 0 || digits[0] == '0' {
		return 0, false
	}
	var n uint64
	for _, c := range digits {
		if c < '0' || c > '9' || n > limit/10 {
			return 0, false
		}
		n = n*10 + uint64(c-'0')
	}
	if n > limit {
		return 0, false
	}
	if negative {
		return int64(-n), true
	}
	return int64(n), true
}

// intArg parses an integer argument. On failure it writes the error reply.
func intArg(c *Ctx, b []byte) (int64, bool) {
	n, ok := ParseInt(b)
	if !ok {
		c.W.Error(resp.ErrNotInteger)
	}
	return n, ok
}

// longDouble reads a long double, and counts the work.
func (a *Args) longDouble(b []byte) (*big.Float, bool) {
	a.steps += floatSteps(b)
	return cfloat.ParseLong(b)
}

// addLongDouble adds two numbers given as text and returns the sum's text. If
// that cannot be done the second result is the text of the error reply.
func addLongDouble(c *Ctx, a, b []byte) (sum []byte, problem string) {
	c.alsoLooks(floatSteps(a) + floatSteps(b))
	x, ok := cfloat.ParseLong(a)
	if !ok {
		return nil, resp.ErrNotFloat
	}
	y, ok := cfloat.ParseLong(b)
	if !ok {
		return nil, resp.ErrNotFloat
	}
	if x.IsInf() || y.IsInf() {
		return nil, resp.ErrNaNOrInfinity
	}
	z := cfloat.NewLong().Add(x, y)
	if cfloat.TooLarge(z) {
		return nil, resp.ErrNaNOrInfinity
	}
	return cfloat.FormatLong(z), ""
}

// EqualFold reports whether arg is the keyword, in whatever case.
func EqualFold(arg []byte, keyword string) bool {
	if len(arg) != len(keyword) {
		return false
	}
	for i, c := range arg {
		if lower(c) != lower(keyword[i]) {
			return false
		}
	}
	return true
}

// expireForm is how a request gives an expire time: in seconds or milliseconds, from now or since
// 1970.
type expireForm uint8

const (
	noExpire  expireForm = iota
	inSeconds            // EX
	inMillis             // PX
	atSeconds            // EXAT
	atMillis             // PXAT
)

// parseExpireForm reads the keyword of an expire option; noExpire if it is another one.
func parseExpireForm(arg []byte) expireForm {
	switch {
	case EqualFold(arg, "EX"):
		return inSeconds
	case EqualFold(arg, "PX"):
		return inMillis
	case EqualFold(arg, "EXAT"):
		return atSeconds
	case EqualFold(arg, "PXAT"):
		return atMillis
	}
	return noExpire
}

func (f expireForm) absolute() bool { return f == atSeconds || f == atMillis }
func (f expireForm) seconds() bool  { return f == inSeconds || f == atSeconds }

// deadline turns n into a time in ms since 1970; false if it does not fit.
func (f expireForm) deadline(n, now int64) (int64, bool) {
	if f.seconds() {
		if n > math.MaxInt64/1000 || n < math.MinInt64/1000 {
			return 0, false
		}
		n *= 1000
	}
	if f.absolute() {
		return n, true
	}
	if n > math.MaxInt64-now {
		return 0, false
	}
	return n + now, true
}
