// Package cfloat reads and prints floating-point numbers as Redis does with C's library.
//
// INCRBYFLOAT and HINCRBYFLOAT calculate in C's long double, which on x86-64 has a 64-bit mantissa
// and a 15-bit exponent. A big.Float of that precision rounds alike, so replies equal Redis' to the
// last digit, and on every architecture.
//
// Scores and weights are doubles, which Redis reads by strtod. Go's ParseFloat rounds alike and
// reads nearly the same texts.
package cfloat

import (
	"bytes"
	"math"
	"math/big"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"
)

// Limits of x86's long double and of Redis' conversions.
const (
	longDoubleBits    = 64
	longDoubleMaxExp  = 16384  // a mantissa in [0.5, 1) times 2^16384 is the largest
	longDoubleMinExp  = -16445 // below the smallest denormal
	longDoubleTextMax = 5*1024 - 1
	decimalExpMax     = 20000 // beyond it a text of longDoubleTextMax is zero or infinite
)

// LongDecimals is how many digits after the point Redis prints of a long double.
const LongDecimals = 17

// NewLong returns a long double that is 0. What is computed into it is rounded as C rounds it.
func NewLong() *big.Float { return new(big.Float).SetPrec(longDoubleBits) }

// LargestLong returns C's LDBL_MAX.
func LargestLong() *big.Float {
	mantissa := NewLong().SetUint64(math.MaxUint64)
	return mantissa.SetMantExp(mantissa, longDoubleMaxExp-longDoubleBits)
}

// TooLarge reports whether x is infinite as a long double.
func TooLarge(x *big.Float) bool { return x.IsInf() || x.MantExp(nil) > longDoubleMaxExp }

// FormatLong prints x with 17 decimals and drops the zeros at the end.
func FormatLong(x *big.Float) []byte {
	const zeroExp = -60 // below 2^-60 all decimals are 0; Append would compute thousands of digits
	if x.MantExp(nil) <= zeroExp {
		return []byte("0")
	}
	text := x.Append(nil, 'f', LongDecimals)
	text = bytes.TrimSuffix(bytes.TrimRight(text, "0"), []byte("."))
	if string(text) == "-0" {
		return text[1:]
	}
	return text
}

// ParseLong reads what C's strtold reads, without spaces and not-a-number.
// It refuses what overflows, and what is so small that it would become zero.
func ParseLong(b []byte) (*big.Float, bool) {
	if len(b) == 0 || len(b) > longDoubleTextMax {
		return nil, false
	}
	text, negative := cutSign(string(b))
	x, ok := parseMagnitude(strings.ToLower(text))
	if !ok {
		return nil, false
	}
	if negative {
		x.Neg(x)
	}
	return x, true
}

// LongDigits estimates how many digits ParseLong computes for a text: its length plus its exponent.
// Counts of work depend on it, so it can change only with a level.
func LongDigits(b []byte) int {
	if len(b) > longDoubleTextMax {
		return 0
	}
	if at := bytes.LastIndexAny(b, "eEpP"); at >= 0 {
		magnitude, _ := cutSign(string(b[at+1:]))
		exp, _ := strconv.ParseUint(magnitude, 10, 64)
		return len(b) + int(min(exp, decimalExpMax))
	}
	return len(b)
}

func cutSign(s string) (rest string, negative bool) {
	switch {
	case strings.HasPrefix(s, "-"):
		return s[1:], true
	case strings.HasPrefix(s, "+"):
		return s[1:], false
	}
	return s, false
}

func parseMagnitude(s string) (*big.Float, bool) {
	if s == "inf" || s == "infinity" {
		return new(big.Float).SetInf(false), true
	}
	base, mark := 10, "e"
	if strings.HasPrefix(s, "0x") {
		base, mark, s = 16, "p", s[2:]
	}
	digits, exp, ok := cutExponent(s, mark)
	if !ok {
		return nil, false
	}
	whole, decimals, _ := strings.Cut(digits, ".")
	mantissa, ok := parseDigits(whole+decimals, base)
	if !ok {
		return nil, false
	}
	if mantissa.Sign() == 0 {
		return NewLong(), true
	}
	if exp < -decimalExpMax || exp > decimalExpMax {
		return nil, false
	}
	x := scale(mantissa, base, exp, len(decimals))
	if TooLarge(x) || x.MantExp(nil) < longDoubleMinExp {
		return nil, false
	}
	return x, true
}

// cutExponent splits off an exponent, which is 0 if there is none. One too large
// for an int is as good as the largest.
func cutExponent(s, mark string) (digits string, exp int, ok bool) {
	digits, tail, found := strings.Cut(s, mark)
	if !found {
		return digits, 0, true
	}
	magnitude, negative := cutSign(tail)
	if magnitude == "" || strings.Trim(magnitude, "0123456789") != "" {
		return "", 0, false
	}
	exp, err := strconv.Atoi(magnitude)
	if err != nil {
		exp = decimalExpMax + 1
	}
	if negative {
		exp = -exp
	}
	return digits, exp, true
}

// parseDigits reads an unsigned integer; unlike big.Int alone it takes no sign
// and no underscore.
func parseDigits(s string, base int) (*big.Int, bool) {
	if s == "" || strings.Trim(s, "0123456789abcdef") != "" {
		return nil, false
	}
	return new(big.Int).SetString(s, base)
}

// scale returns mantissa * base^-decimals * b^exp rounded once, where b is 10 for
// decimal numbers and 2 for hexadecimal ones.
func scale(mantissa *big.Int, base, exp, decimals int) *big.Float {
	x := NewLong()
	if base == 16 {
		x.SetInt(mantissa)
		return x.SetMantExp(x, exp-4*decimals)
	}
	exp -= decimals
	power := new(big.Int).Exp(big.NewInt(10), big.NewInt(int64(max(exp, -exp))), nil)
	if exp >= 0 {
		return x.SetInt(power.Mul(power, mantissa))
	}
	// Exact operands, so that the quotient is rounded only once.
	return x.Quo(new(big.Float).SetInt(mantissa), new(big.Float).SetInt(power))
}

// ParseDouble reads a number as ZADD takes it: no spaces, nothing that is not a number, nothing too
// large or too small for a float64.
func ParseDouble(b []byte) (float64, bool) {
	f, exact, ok := Strtod(b)
	return f, ok && exact
}

// parseShortDouble reads up to fifteen digits with an optional point among them, which is nearly
// every score, without allocating: both the digits and the power of ten are exact, so that their
// quotient is rounded once.
func parseShortDouble(b []byte) (float64, bool) {
	const exactDigits = 15
	digits, negative := bytes.CutPrefix(b, []byte("-"))
	if len(digits) == 0 || len(digits) > exactDigits || digits[len(digits)-1] == '.' {
		return 0, false
	}
	n, power := int64(0), int64(0) // power: of ten, after the point
	for _, c := range digits {
		switch {
		case '0' <= c && c <= '9':
			n, power = n*10+int64(c-'0'), power*10
		case c == '.' && power == 0:
			power = 1
		default:
			return 0, false
		}
	}
	f := float64(n) / float64(max(power, 1))
	if negative {
		f = -f
	}
	return f, true
}

// Strtod reads what C's function does, and wants all of b. exact: the number is neither too large
// for a float64, which makes it infinite, nor so small that it became zero.
func Strtod(b []byte) (f float64, exact, ok bool) {
	if f, ok := parseShortDouble(b); ok {
		return f, true, true
	}
	if len(b) > longestInfinity && slices.ContainsFunc(b, isNotASCII) {
		return 0, false, false
	}
	text, hexadecimal := string(bytes.ToLower(b)), false
	if unsigned, _ := cutSign(text); len(unsigned) > 2 && unsigned[:2] == "0x" {
		hexadecimal = true
		if bytes.IndexByte(b, 'p') < 0 && bytes.IndexByte(b, 'P') < 0 {
			text += "p0" // Go wants an exponent there
		}
	}
	f, err := strconv.ParseFloat(text, 64)
	if bytes.IndexByte(b, '_') >= 0 || err != nil && !math.IsInf(f, 0) || math.IsNaN(f) {
		return 0, false, false
	}
	return f, err == nil && (f != 0 || isZero(text, hexadecimal)), true
}

// ToLower turns U+0130 into i, so this spelling is accepted as infinity. No longer text outside
// ASCII is a number. Those are refused at once: ToLower may take ten times their memory.
const longestInfinity = len("-\u0130nf\u0130n\u0130ty")

func isNotASCII(c byte) bool { return c >= utf8.RuneSelf }

// isZero reports whether the digits of a number, exponent aside, are all zero.
func isZero(text string, hexadecimal bool) bool {
	for _, c := range text {
		switch {
		case c == 'p' || c == 'e' && !hexadecimal:
			return true
		case '1' <= c && c <= '9' || 'a' <= c && c <= 'f':
			return false
		}
	}
	return true
}
