package resp

import (
	"bytes"
	"math"
)

// Parser decodes requests from a buffer that fills bit by bit. The zero value
// is ready. It keeps offsets into the caller's buffer, not bytes, so a request
// cut at any place goes on where it stopped:
//
//	for {
//		args, n, err := p.Next(buf, limits)
//		...                  // err: answer it, close
//		if n == 0 { break }  // append more to buf, call again with all of it
//		buf = buf[n:]        // args stay valid: they alias the bytes passed over
//	}
//	p.Recycle()              // when no args of this round are needed any more
type Parser struct {
	spans []span   // the arguments found so far of the request at hand
	arena [][]byte // arguments handed out since the last Recycle

	pos    int  // the next byte to look at, from the start of the request
	scan   int  // where the search for a line's end goes on; never before pos
	left   int  // arguments still to come; 0 at the start of a request
	inBulk bool // an argument's size is known, its bytes are not complete
	size   int  // that size
}

// span is one argument's place in the request.
type span struct{ start, end int }

// What Recycle keeps for the next round, in elements.
const (
	maxArenaKept = 4096
	minArena     = 32
)

// Next returns the first request in buf and the number of bytes it took. When the request is not
// complete, n is 0 and err nil: the caller calls again with the same bytes from the same start and
// more after them; the buffer may have moved. A request of no arguments (n > 0, args empty) is to
// be skipped, as Redis does. Args alias buf (but those of an inline request with quotes) and the
// Parser's arena, and stay valid until Recycle, or until the caller overwrites buf. After an error,
// which is a *ProtocolError, the Parser is of no more use.
//
// As in Redis, the two bytes that end an argument are passed over, not looked at.
func (p *Parser) Next(buf []byte, lim Limits) (args [][]byte, n int, err error) {
	if p.left == 0 {
		if len(buf) == 0 {
			return nil, 0, nil
		}
		if buf[0] != '*' {
			return p.inline(buf, lim)
		}
		if args, n := p.parseShort(buf, lim); n > 0 {
			return args, n, nil
		}
		if ok, err := p.begin(buf, lim); !ok || err != nil {
			return nil, 0, err
		}
	}
	for p.left > 0 {
		if ok, err := p.argument(buf, lim); !ok || err != nil {
			return nil, 0, err
		}
	}
	return p.finish(buf)
}

// Recycle takes back all arguments handed out: they must not be used any more.
// A request that is only partly read is not touched.
func (p *Parser) Recycle() {
	if cap(p.arena) > maxArenaKept {
		p.arena = nil
		return
	}
	clear(p.arena) // else the arena would keep the callers' old buffers alive
	p.arena = p.arena[:0]
}

// Memory is how many bytes a long request takes in the Parser, besides those in the caller's
// buffer: several times as many, if its arguments are short.
func (p *Parser) Memory() int {
	const spanBytes, argumentBytes = 16, 24
	if cap(p.spans) <= maxArenaKept {
		return 0
	}
	return cap(p.spans) * (spanBytes + argumentBytes)
}

// parseShort takes a request in one pass if it is short, complete and valid, as most are. Otherwise
// n is 0, and the Parser is where it was.
func (p *Parser) parseShort(buf []byte, lim Limits) (args [][]byte, n int) {
	count, rest := shortHeader('*', buf)
	if count < 1 || count > min(maxShortArgs, lim.MaxArgs) || lim.Unauthenticated ||
		lim.MaxInline <= maxShortDigits {
		return nil, 0
	}
	args = p.alloc(count)
	for i := range args {
		var size int
		size, rest = shortHeader('$', rest)
		if size < 0 || size > lim.MaxBulk || len(rest) < size+len("\r\n") {
			clear(args)
			p.arena = p.arena[:len(p.arena)-count]
			return nil, 0
		}
		args[i], rest = rest[:size:size], rest[size+len("\r\n"):]
	}
	p.scan = 0 // an earlier call may have seen a part of the first line
	return args, len(buf) - len(rest)
}

// begin reads "*<count>".
func (p *Parser) begin(buf []byte, lim Limits) (ok bool, err error) {
	line, ok, err := p.line(buf, lim.MaxInline, tooBigMultibulkLine)
	if !ok {
		return false, err
	}
	n, ok := parseInt(line[1:])
	if !ok {
		return false, &ProtocolError{badMultibulk}
	}
	if err := lim.checkArgs(n); err != nil {
		return false, err
	}
	p.left = int(max(n, 0))
	return true, nil
}

// argument reads "$<size>", then the bytes.
func (p *Parser) argument(buf []byte, lim Limits) (ok bool, err error) {
	if !p.inBulk {
		if ok, err := p.bulk(buf, lim); !ok {
			return false, err
		}
	}
	end := p.pos + p.size
	if len(buf)-2 < end {
		return false, nil
	}
	p.spans = append(p.spans, span{p.pos, end})
	p.pos, p.scan, p.inBulk = end+2, end+2, false
	p.left--
	return true, nil
}

// bulk reads "$<size>".
func (p *Parser) bulk(buf []byte, lim Limits) (ok bool, err error) {
	line, ok, err := p.line(buf, lim.MaxInline, tooBigBulkLine)
	if !ok {
		return false, err
	}
	if len(line) == 0 {
		return false, notBulk('\r')
	}
	if line[0] != '$' {
		return false, notBulk(line[0])
	}
	n, ok := parseInt(line[1:])
	if !ok {
		return false, &ProtocolError{badBulk}
	}
	if err := lim.checkBulk(n); err != nil {
		return false, err
	}
	p.size, p.inBulk = int(n), true
	return true, nil
}

// line returns the bytes up to the next CR and steps over it and the byte after it, once both are
// there.
func (p *Parser) line(buf []byte, limit int, tooBig string) (line []byte, ok bool, err error) {
	i := bytes.IndexByte(buf[p.scan:], '\r')
	if i < 0 {
		p.scan = len(buf)
		if len(buf)-p.pos > limit {
			return nil, false, &ProtocolError{tooBig}
		}
		return nil, false, nil
	}
	end := p.scan + i
	p.scan = end
	if end-p.pos > limit {
		return nil, false, &ProtocolError{tooBig}
	}
	if end+1 == len(buf) {
		return nil, false, nil
	}
	line = buf[p.pos:end]
	p.pos, p.scan = end+2, end+2
	return line, true, nil
}

// finish hands out the arguments of the complete request.
func (p *Parser) finish(buf []byte) (args [][]byte, n int, err error) {
	args = p.alloc(len(p.spans))
	for i, s := range p.spans {
		args[i] = buf[s.start:s.end:s.end]
	}
	n = p.pos
	p.reset()
	return args, n, nil
}

// reset forgets the request at hand.
func (p *Parser) reset() {
	p.pos, p.scan = 0, 0
	p.spans = p.spans[:0]
	if cap(p.spans) > maxArenaKept {
		p.spans = nil
	}
}

// alloc takes n slots from the arena. A full arena is replaced by a new one; arguments returned
// earlier stay valid.
func (p *Parser) alloc(n int) [][]byte {
	if cap(p.arena)-len(p.arena) < n {
		p.arena = make([][]byte, 0, max(n, min(2*cap(p.arena), maxArenaKept), minArena))
	}
	start := len(p.arena)
	p.arena = p.arena[:start+n]
	return p.arena[start : start+n : start+n]
}

// Bounds of a short request, which keep FirstArguments and parseShort quick on any input.
const (
	maxShortArgs   = 9
	maxShortDigits = 3 // of the size of an argument
)

// FirstArguments appends to args, up to its capacity, the first argument after the command name of
// each request at the start of buf. For most commands this is the key. It stops at the first
// request that has no such argument, or is not a short and complete array. It checks less than a
// Parser.
func FirstArguments(args [][]byte, buf []byte) [][]byte {
	for len(args) < cap(args) {
		var count, size int
		var first []byte
		if count, buf = shortHeader('*', buf); count < 2 || count > maxShortArgs {
			break
		}
		for i := range count {
			if size, buf = shortHeader('$', buf); size < 0 || len(buf) < size+len("\r\n") {
				return args
			}
			if i == 1 {
				first = buf[:size]
			}
			buf = buf[size+len("\r\n"):]
		}
		args = append(args, first)
	}
	return args
}

// shortHeader parses a header line with the type byte kind and a small number. It returns -1 if buf
// does not begin with one.
func shortHeader(kind byte, buf []byte) (n int, rest []byte) {
	if len(buf) == 0 || buf[0] != kind {
		return -1, nil
	}
	for at := 1; at <= 1+maxShortDigits && at+1 < len(buf); at++ {
		switch c := buf[at]; {
		case '0' <= c && c <= '9' && (n > 0 || at == 1): // no leading zero
			n = 10*n + int(c-'0')
		case c == '\r' && at > 1:
			return n, buf[at+len("\r\n"):]
		default:
			return -1, nil
		}
	}
	return -1, nil
}

// parseInt reads a decimal number the way the protocol writes it: an optional
// '-', digits without a leading zero, nothing else.
func parseInt(b []byte) (n int64, ok bool) {
	negative := len(b) > 0 && b[0] == '-'
	if negative {
		b = b[1:]
	}
	u, ok := parseDigits(b)
	switch {
	case !ok:
		return 0, false
	case !negative:
		return int64(u), u <= math.MaxInt64
	}
	return -int64(u), 1 <= u && u <= -math.MinInt64
}

func parseDigits(b []byte) (u uint64, ok bool) {
	const maxDigits = 19 // of an int64; they fit an uint64 whatever they are
	if len(b) == 0 || len(b) > maxDigits || (b[0] == '0' && len(b) > 1) {
		return 0, false
	}
	for _, c := range b {
		if c < '0' || c > '9' {
			return 0, false
		}
		u = u*10 + uint64(c-'0')
	}
	return u, true
}

// ProtocolError is returned when what a client sent cannot be framed. The client is told "ERR " and
// the text, then the connection is closed: the start of the next request cannot be found.
type ProtocolError struct {
	text string
}

func (e *ProtocolError) Error() string { return "Protocol error: " + e.text }

// Redis' words for each, after "Protocol error: ".
const (
	badMultibulk             = "invalid multibulk length"
	badBulk                  = "invalid bulk length"
	unauthenticatedMultibulk = "unauthenticated multibulk length"
	unauthenticatedBulk      = "unauthenticated bulk length"
	tooBigMultibulkLine      = "too big mbulk count string"
	tooBigBulkLine           = "too big bulk count string"
	tooBigInline             = "too big inline request"
	unbalancedQuotes         = "unbalanced quotes in request"
)

// notBulk is returned where '$' was expected and c came.
func notBulk(c byte) error {
	return &ProtocolError{"expected '$', got '" + string([]byte{c}) + "'"}
}
