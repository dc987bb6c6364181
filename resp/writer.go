package resp

import (
	"bytes"
	"cmp"
	"fmt"
	"math"
	"strconv"

	"github.com/redoubtdb/redoubt/resp/long"
)

// Writer encodes replies by appending to a buffer. The zero value is ready and
// speaks RESP2. A Writer is not safe for concurrent use.
//
// Aggregates (Array, Map, Set, Push) write their header only; the caller then
// writes the elements.
type Writer struct {
	buf   []byte
	limit int // of len(buf); 0: none
	resp3 bool
	mute  bool
	over  bool // the limit was exceeded; mute for good

	errors int

	budget   Budget // nil: none
	reserved int    // bytes of buf that it knows of
	checkAt  int    // below this length of buf neither the limit nor the budget can refuse
}

// SetProto chooses the protocol version of what is written from now on: 3 is
// RESP3, everything else RESP2.
func (w *Writer) SetProto(v int) { w.resp3 = v == 3 }

// Proto returns the protocol version, 2 or 3.
func (w *Writer) Proto() int {
	if w.resp3 {
		return 3
	}
	return 2
}

// SetMute makes every method that appends do nothing (true) or work again
// (false). Members that apply an entry without a client to answer use it.
func (w *Writer) SetMute(on bool) { w.mute = on || w.over }

// Muted reports whether replies are dropped.
func (w *Writer) Muted() bool { return w.mute }

// SetLimit bounds what may wait in the Writer. Once n bytes or more are there, what follows is
// dropped, whatever becomes of those bytes, and Overflowed reports it: a reply is missing, so the
// client must not get any more. The reply that is being written then is cut at an element. 0 is no
// limit.
func (w *Writer) SetLimit(n int) { w.limit, w.checkAt = n, min(n, budgetStep) }

// Limit returns what SetLimit has set.
func (w *Writer) Limit() int { return w.limit }

// Overflowed reports whether something was dropped because of the limit or the budget.
func (w *Writer) Overflowed() bool { return w.over }

func (w *Writer) overflow() { w.mute, w.over = true, true }

// A Budget bounds what several Writers hold together. They reserve from it as they grow
// long; its owner knows when to give back. Any goroutine may call it.
type Budget interface {
	// Reserve counts n more bytes, or returns false if there is no room for them.
	Reserve(n int) bool
}

// budgetStep is how much a Writer may grow without asking its Budget.
const budgetStep = 256 << 10

// SetBudget makes the Writer overflow, as at its limit, when b has no room.
func (w *Writer) SetBudget(b Budget) { w.budget = b }

// fits reports whether an element may be appended. All methods ask here. n is the length of the
// element's text; 0 will do for a short one.
func (w *Writer) fits(n int) bool {
	return !w.mute && (len(w.buf)+n < w.checkAt || w.check(n))
}

// check is the slow part of fits: it overflows at the limit, or if the budget has no room.
func (w *Writer) check(n int) bool {
	limit := cmp.Or(w.limit, math.MaxInt)
	if len(w.buf) >= limit {
		w.overflow()
		return false
	}
	if more := len(w.buf) + n - w.reserved; more > budgetStep {
		if w.budget != nil && !w.budget.Reserve(more) {
			w.overflow()
			return false
		}
		w.reserved += more
	}
	w.checkAt = min(w.reserved+budgetStep, limit)
	return true
}

// Bytes returns what was written. It aliases the Writer's buffer, and is valid
// until the next call that writes, truncates or resets.
func (w *Writer) Bytes() []byte { return w.buf }

// Len returns how many bytes were written.
func (w *Writer) Len() int { return len(w.buf) }

// Truncate drops everything after the first n bytes, taking back a reply that
// turned out wrong. It works on a muted Writer too.
func (w *Writer) Truncate(n int) { w.buf = w.buf[:n] }

// Reset drops everything written and keeps the buffer and the protocol.
func (w *Writer) Reset() {
	w.buf, w.errors = w.buf[:0], 0
	w.reserved, w.checkAt = 0, min(w.checkAt, budgetStep)
}

// Detach hands the buffer over to the caller and leaves the Writer empty, so that the buffer can be
// sent while new replies are being written. A buffer that is no longer needed may be given back as
// the argument.
func (w *Writer) Detach(next []byte) []byte {
	b := w.buf
	w.buf = next
	w.Reset()
	return b
}

// Raw appends b as it is. It must be whole protocol elements.
func (w *Writer) Raw(b []byte) {
	if w.fits(len(b)) {
		w.buf = long.Append(w.buf, b)
	}
}

// Fresh returns an empty Writer with the same protocol version, limit and budget.
func (w *Writer) Fresh() *Writer {
	return &Writer{resp3: w.resp3, limit: w.limit, budget: w.budget}
}

// Append appends the content of o, and takes over what o has reserved from their budget. If o has
// overflowed, w overflows too.
func (w *Writer) Append(o *Writer) {
	w.reserved += o.reserved
	w.AppendReplies(o.buf, o.errors, o.over)
}

// AppendReplies is Append for a Writer in another process, given its Bytes, Errors and Overflowed.
func (w *Writer) AppendReplies(b []byte, errors int, overflowed bool) {
	w.errors += errors
	if w.Raw(b); overflowed {
		w.overflow()
	}
}

// OK writes the simple string OK.
func (w *Writer) OK() {
	if w.fits(0) {
		w.buf = append(w.buf, "+OK\r\n"...)
	}
}

// SimpleString writes s as a status reply. CR and LF become spaces.
func (w *Writer) SimpleString(s string) { w.line('+', s) }

// Error writes an error reply. The message starts with its code ("ERR ...",
// "WRONGTYPE ...") and without the '-'; CR and LF become spaces.
func (w *Writer) Error(msg string) {
	w.errors++
	w.line('-', msg)
}

// Errors returns how many errors were written since Reset, those that were taken back included.
func (w *Writer) Errors() int { return w.errors }

// Errorf is Error with a format.
func (w *Writer) Errorf(format string, a ...any) {
	if w.fits(0) {
		w.Error(fmt.Sprintf(format, a...))
	}
}

// Int writes an integer reply.
func (w *Writer) Int(n int64) { w.header(':', n) }

// Bulk writes b as a bulk string; nil is the empty string, not null.
func (w *Writer) Bulk(b []byte) {
	if !w.fits(len(b)) {
		return
	}
	if len(w.buf)+len(b) >= long.MinBytes {
		w.buf = long.Grow(w.buf, maxHeader+len(b)+len("\r\n"))
	}
	w.appendHeader('$', int64(len(b)))
	w.buf = append(long.Append(w.buf, b), '\r', '\n')
}

// BulkString writes s as a bulk string.
func (w *Writer) BulkString(s string) {
	if !w.fits(len(s)) {
		return
	}
	w.appendHeader('$', int64(len(s)))
	w.buf = append(append(w.buf, s...), '\r', '\n')
}

// Pair appends two strings: a field of a Map and its value, or both in an Array.
func (w *Writer) Pair(name, value string) {
	w.BulkString(name)
	w.BulkString(value)
}

// BulkInt writes n as the bulk string of its decimal digits.
func (w *Writer) BulkInt(n int64) {
	var digits [20]byte
	w.Bulk(strconv.AppendInt(digits[:0], n, 10))
}

// Null writes the absent value: RESP2's null bulk string, RESP3's null.
func (w *Writer) Null() { w.either("$-1\r\n", "_\r\n") }

// NullArray writes the absent array: RESP2's null array, RESP3's null.
func (w *Writer) NullArray() { w.either("*-1\r\n", "_\r\n") }

// Bool writes a truth value: 1 or 0 in RESP2.
func (w *Writer) Bool(b bool) {
	if b {
		w.either(":1\r\n", "#t\r\n")
	} else {
		w.either(":0\r\n", "#f\r\n")
	}
}

// either writes two where the client speaks RESP2, three where RESP3.
func (w *Writer) either(two, three string) {
	switch {
	case !w.fits(0):
	case w.resp3:
		w.buf = append(w.buf, three...)
	default:
		w.buf = append(w.buf, two...)
	}
}

// header writes a type byte, a number and the line's end.
func (w *Writer) header(kind byte, n int64) {
	if w.fits(0) {
		w.appendHeader(kind, n)
	}
}

// appendHeader is header for a caller that has asked fits.
func (w *Writer) appendHeader(kind byte, n int64) {
	if 0 <= n && n <= 9 {
		w.buf = append(w.buf, kind, byte('0'+n), '\r', '\n')
		return
	}
	w.buf = strconv.AppendInt(append(w.buf, kind), n, 10)
	w.buf = append(w.buf, '\r', '\n')
}

// line writes a type byte, s with its line breaks made spaces, and the line's end.
func (w *Writer) line(kind byte, s string) {
	if !w.fits(len(s)) {
		return
	}
	start := len(w.buf) + 1
	w.buf = append(append(w.buf, kind), s...)
	for i := start; i < len(w.buf); i++ {
		if w.buf[i] == '\r' || w.buf[i] == '\n' {
			w.buf[i] = ' '
		}
	}
	w.buf = append(w.buf, '\r', '\n')
}

// Double writes f as AppendDouble does: in RESP2 a bulk string, in RESP3 a double.
func (w *Writer) Double(f float64) {
	if !w.fits(0) {
		return
	}
	if w.resp3 {
		w.buf = append(AppendDouble(append(w.buf, ','), f), '\r', '\n')
		return
	}
	var digits [maxDouble]byte
	w.Bulk(AppendDouble(digits[:0], f))
}

// DoubleText is Double for a number that has more digits than a float64, and is text already.
func (w *Writer) DoubleText(text []byte) {
	if !w.resp3 {
		w.Bulk(text)
		return
	}
	if w.fits(len(text)) {
		w.buf = append(append(append(w.buf, ','), text...), '\r', '\n')
	}
}

// maxDouble is the longest text of a double: -1.2345678901234567e-308.
const maxDouble = 32

// AppendDouble appends the text of f in replies. As since Redis 7.2, a whole number up to 2^62 has
// all its digits, and any other is written by AppendShortest.
func AppendDouble(b []byte, f float64) []byte {
	if f != 0 && math.Abs(f) <= 1<<62 && f == math.Trunc(f) {
		return strconv.AppendInt(b, int64(f), 10)
	}
	return AppendShortest(b, f)
}

// AppendShortest appends the fewest digits that are read as f again, or inf, -inf, nan. It uses an
// exponent where Redis does.
func AppendShortest(b []byte, f float64) []byte {
	switch {
	case math.IsInf(f, 1):
		return append(b, "inf"...)
	case math.IsInf(f, -1):
		return append(b, "-inf"...)
	case math.IsNaN(f):
		return append(b, "nan"...)
	}
	var buf [maxDouble]byte
	digits, power, _ := bytes.Cut(strconv.AppendFloat(buf[:0], math.Abs(f), 'e', -1, 64), []byte("e"))
	first, _ := strconv.Atoi(string(power)) // the powers of ten of the first and the last digit
	last := first - max(len(digits)-len("0."), 0)
	if last >= 0 && last <= 7 || last < 0 && (last > -7 || max(first, -first) < 4) {
		return strconv.AppendFloat(b, f, 'f', -1, 64)
	}
	if f < 0 {
		b = append(b, '-')
	}
	b = append(append(b, digits...), 'e', power[0])
	return strconv.AppendInt(b, int64(max(first, -first)), 10)
}

// Verbatim writes text with a three-letter format ("txt", "mkd"): in RESP2 the
// text alone as a bulk string.
func (w *Writer) Verbatim(format, s string) {
	if !w.resp3 {
		w.BulkString(s)
		return
	}
	if len(format) != 3 {
		panic("resp: a verbatim string's format has three letters: " + format)
	}
	if !w.fits(len(s)) {
		return
	}
	w.appendHeader('=', int64(len(format)+1+len(s)))
	w.buf = append(append(append(w.buf, format...), ':'), s...)
	w.buf = append(w.buf, '\r', '\n')
}

// BigNumber writes a decimal integer of any size: in RESP2 a bulk string.
func (w *Writer) BigNumber(s string) {
	if w.resp3 {
		w.line('(', s)
		return
	}
	w.BulkString(s)
}

// Array writes the header of an array of n elements.
func (w *Writer) Array(n int) { w.header('*', int64(n)) }

// Map writes the header of a map of n pairs: in RESP2 an array of 2n elements.
func (w *Writer) Map(pairs int) { w.header(w.mapHeader(pairs)) }

// Set writes the header of a set of n members: in RESP2 an array.
func (w *Writer) Set(n int) { w.header(w.kind('~'), int64(n)) }

// Push writes the header of an out-of-band message of n elements: in RESP2 an
// array.
func (w *Writer) Push(n int) { w.header(w.kind('>'), int64(n)) }

// InsertArray puts the header of an array of n elements at offset at, in front
// of elements already written there. It is for replies whose length is known
// only at their end: take at := w.Len() before the first element.
func (w *Writer) InsertArray(at, n int) { w.insert(at, '*', int64(n)) }

// InsertMap is InsertArray for a map of n pairs.
func (w *Writer) InsertMap(at, pairs int) {
	kind, n := w.mapHeader(pairs)
	w.insert(at, kind, n)
}

// insert writes a header at the end, then moves it to its place.
func (w *Writer) insert(at int, kind byte, n int64) {
	if !w.fits(0) {
		return
	}
	end := len(w.buf)
	w.header(kind, n)
	var head [maxHeader]byte
	size := copy(head[:], w.buf[end:])
	long.Shift(w.buf[at:], size)
	copy(w.buf[at:], head[:size])
}

// maxHeader is the longest header: type, sign, 19 digits, CR LF.
const maxHeader = 23

// kind is the type byte of an aggregate that RESP2 sends as an array.
func (w *Writer) kind(three byte) byte {
	if w.resp3 {
		return three
	}
	return '*'
}

func (w *Writer) mapHeader(pairs int) (byte, int64) {
	if w.resp3 {
		return '%', int64(pairs)
	}
	return '*', 2 * int64(pairs)
}
