package lua

import (
	"strings"

	glua "github.com/yuin/gopher-lua"
)

// matcher matches one subject against one of Lua's patterns, by backtracking. That can take
// exponential time, and gopher-lua's own matcher cannot be interrupted.
type matcher struct {
	s                *state
	L                *glua.LState
	subject, pattern string
	captures         []capture // open or closed
	depth            int       // nested calls of match
}

type capture struct {
	start, length int
}

// Special lengths of a capture.
const (
	captureOpen     = -1
	capturePosition = -2
)

const (
	maxCaptures   = 32
	maxMatchDepth = 100_000
	noMatch       = -1
)

// first returns the first match at or after a position.
func (m *matcher) first(at int) (start, end int) {
	p := 0
	if strings.HasPrefix(m.pattern, "^") {
		p = 1
	}
	for ; at <= len(m.subject); at++ {
		m.captures = m.captures[:0]
		if end := m.match(at, p); end != noMatch {
			return at, end
		}
		if p == 1 {
			break
		}
	}
	return 0, noMatch
}

// match returns the end of the match of pattern[p:] at subject[at:], or noMatch.
func (m *matcher) match(at, p int) int {
	if m.depth++; m.depth > maxMatchDepth {
		m.s.fail(m.L, "pattern too complex")
	}
	end := m.matchHere(at, p)
	m.depth--
	return end
}

func (m *matcher) matchHere(at, p int) int {
	for p < len(m.pattern) {
		m.s.tick(m.L)
		rest := m.pattern[p:]
		switch {
		case strings.HasPrefix(rest, "()"):
			return m.openCapture(at, p+2, capturePosition)
		case rest[0] == '(':
			return m.openCapture(at, p+1, captureOpen)
		case rest[0] == ')':
			return m.closeCapture(at, p+1)
		case rest == "$":
			if at == len(m.subject) {
				return at
			}
			return noMatch
		case rest[0] == '%' && len(rest) > 1 &&
			(rest[1] == 'b' || rest[1] == 'f' || isDigit(rest[1])):
			if at, p = m.special(at, p+1); at == noMatch {
				return noMatch
			}
			continue
		}
		end := m.classEnd(p)
		suffix := byte(0)
		if end < len(m.pattern) {
			suffix = m.pattern[end]
		}
		switch suffix {
		case '*':
			return m.greedy(at, p, end, 0)
		case '+':
			return m.greedy(at, p, end, 1)
		case '-':
			return m.lazy(at, p, end)
		case '?':
			if m.single(at, p, end) {
				if r := m.match(at+1, end+1); r != noMatch {
					return r
				}
			}
			p = end + 1
		default:
			if !m.single(at, p, end) {
				return noMatch
			}
			at, p = at+1, end
		}
	}
	return at
}

// greedy matches a class as often as it can, at least least times.
func (m *matcher) greedy(at, p, end, least int) int {
	n := 0
	for m.single(at+n, p, end) {
		m.s.tick(m.L) // a set of many characters takes long for each
		n++
	}
	for ; n >= least; n-- {
		if r := m.match(at+n, end+1); r != noMatch {
			return r
		}
	}
	return noMatch
}

// lazy matches a class as seldom as it can.
func (m *matcher) lazy(at, p, end int) int {
	for {
		if r := m.match(at, end+1); r != noMatch {
			return r
		}
		if !m.single(at, p, end) {
			return noMatch
		}
		at++
	}
}

// special matches %b, %f or a back reference; p is after the percent sign. It returns where the
// subject and the pattern go on.
func (m *matcher) special(at, p int) (next, nextP int) {
	switch c := m.pattern[p]; c {
	case 'b':
		if p+2 >= len(m.pattern) {
			m.s.fail(m.L, "unbalanced pattern")
		}
		return m.balance(at, m.pattern[p+1], m.pattern[p+2]), p + 3
	case 'f':
		if p++; p >= len(m.pattern) || m.pattern[p] != '[' {
			m.s.fail(m.L, "missing '[' after '%f' in pattern")
		}
		end := m.classEnd(p)
		if m.inSet(m.char(at-1), p, end-1) || !m.inSet(m.char(at), p, end-1) {
			return noMatch, end
		}
		return at, end
	default:
		i := int(c) - '1'
		if i < 0 || i >= len(m.captures) || m.captures[i].length == captureOpen {
			m.s.fail(m.L, "invalid capture index")
		}
		if m.captures[i].length != capturePosition {
			text := m.subject[m.captures[i].start:][:m.captures[i].length]
			if strings.HasPrefix(m.subject[at:], text) {
				return at + len(text), p + 1
			}
		}
		return noMatch, p + 1
	}
}

// char returns a character of the subject, 0 outside of it.
func (m *matcher) char(at int) byte {
	if at < 0 || at >= len(m.subject) {
		return 0
	}
	return m.subject[at]
}

// balance matches %bxy.
func (m *matcher) balance(at int, open, closing byte) int {
	if at >= len(m.subject) || m.subject[at] != open {
		return noMatch
	}
	nested := 1
	for i := at + 1; i < len(m.subject); i++ {
		switch m.subject[i] {
		case closing:
			if nested--; nested == 0 {
				return i + 1
			}
		case open:
			nested++
		}
	}
	return noMatch
}

func (m *matcher) openCapture(at, p, length int) int {
	if len(m.captures) == maxCaptures {
		m.s.fail(m.L, "too many captures")
	}
	m.captures = append(m.captures, capture{at, length})
	end := m.match(at, p)
	if end == noMatch {
		m.captures = m.captures[:len(m.captures)-1]
	}
	return end
}

func (m *matcher) closeCapture(at, p int) int {
	for i := len(m.captures) - 1; i >= 0; i-- {
		c := &m.captures[i]
		if c.length != captureOpen {
			continue
		}
		c.length = at - c.start
		end := m.match(at, p)
		if end == noMatch {
			m.captures[i].length = captureOpen
		}
		return end
	}
	m.s.fail(m.L, "invalid pattern capture")
	return noMatch
}

// classEnd returns the end of the class that begins at pattern[p]: one character, %x, or a set in
// brackets.
func (m *matcher) classEnd(p int) int {
	c := m.pattern[p]
	p++
	switch {
	case c == '%' && p == len(m.pattern):
		m.s.fail(m.L, "malformed pattern (ends with '%')")
	case c == '%':
		return p + 1
	case c != '[':
		return p
	}
	if strings.HasPrefix(m.pattern[p:], "^") {
		p++
	}
	for first := true; ; first = false {
		switch {
		case p >= len(m.pattern):
			m.s.fail(m.L, "malformed pattern (missing ']')")
		case m.pattern[p] == ']' && !first:
			return p + 1
		case m.pattern[p] == '%' && p+1 < len(m.pattern):
			p++ // so that %] does not close the set
		}
		p++
	}
}

// single reports whether the character at subject[at] is in the class at pattern[p:end].
func (m *matcher) single(at, p, end int) bool {
	if at >= len(m.subject) {
		return false
	}
	c := m.subject[at]
	switch m.pattern[p] {
	case '.':
		return true
	case '%':
		return inClass(c, m.pattern[p+1])
	case '[':
		return m.inSet(c, p, end-1)
	}
	return m.pattern[p] == c
}

// inSet reports whether c is in the set whose bracket is at pattern[p] and whose closing one is at
// pattern[last].
func (m *matcher) inSet(c byte, p, last int) bool {
	want := true
	if m.pattern[p+1] == '^' {
		want = false
		p++
	}
	for p++; p < last; p++ {
		in := m.pattern[p] == c
		switch {
		case m.pattern[p] == '%':
			p++
			in = inClass(c, m.pattern[p])
		case p+2 < last && m.pattern[p+1] == '-':
			in = m.pattern[p] <= c && c <= m.pattern[p+2]
			p += 2
		}
		if in {
			return want
		}
	}
	return !want
}

// inClass reports whether c is in the class %x; a class that is no letter stands for itself, an
// upper-case one for the opposite.
func inClass(c, class byte) bool {
	ranges := classRanges(class | 0x20)
	if ranges == "" || !isAlpha(class) {
		return class == c
	}
	in := false
	for i := 0; i < len(ranges); i += 2 {
		in = in || ranges[i] <= c && c <= ranges[i+1]
	}
	return in == (class >= 'a')
}

// classRanges returns the first and last characters of what a letter stands for.
func classRanges(letter byte) string {
	switch letter {
	case 'a':
		return "azAZ"
	case 'c':
		return "\x00\x1f\x7f\x7f"
	case 'd':
		return "09"
	case 'l':
		return "az"
	case 'p':
		return "!/:@[`{~"
	case 's':
		return "  \t\r"
	case 'u':
		return "AZ"
	case 'w':
		return "azAZ09"
	case 'x':
		return "09afAF"
	case 'z':
		return "\x00\x00"
	}
	return ""
}

func isAlpha(c byte) bool { return 'a' <= c|0x20 && c|0x20 <= 'z' }

// captured returns capture i; the whole match if there are none.
func (m *matcher) captured(i, start, end int) glua.LValue {
	if i == 0 && len(m.captures) == 0 {
		return m.s.newString(m.subject[start:end])
	}
	if i >= len(m.captures) {
		m.s.fail(m.L, "invalid capture index")
	}
	c := m.captures[i]
	switch c.length {
	case capturePosition:
		return glua.LNumber(c.start + 1)
	case captureOpen:
		m.s.fail(m.L, "unfinished capture")
	}
	return m.s.newString(m.subject[c.start:][:c.length])
}

// pushCaptures pushes all captures, or the whole match if there are none.
func (m *matcher) pushCaptures(start, end int) int {
	n := max(len(m.captures), 1)
	for i := range n {
		m.L.Push(m.captured(i, start, end))
	}
	return n
}

func (s *state) strFind(L *glua.LState) int  { return s.search(L, true) }
func (s *state) strMatch(L *glua.LState) int { return s.search(L, false) }

// search serves string.find and string.match.
func (s *state) search(L *glua.LState, find bool) int {
	subject, pattern := s.checkString(L, 1), s.checkString(L, 2)
	at := min(max(fromEnd(s.optPosition(L, 3, 1), len(subject))-1, 0), len(subject))
	if find && (glua.LVAsBool(L.Get(4)) || !strings.ContainsAny(pattern, "^$*+?.([%-")) {
		i := s.index(L, subject[at:], pattern)
		if i < 0 {
			return push(L, glua.LNil)
		}
		return push(L, glua.LNumber(at+i+1), glua.LNumber(at+i+len(pattern)))
	}
	m := matcher{s: s, L: L, subject: subject, pattern: pattern}
	start, end := m.first(at)
	switch {
	case end == noMatch:
		return push(L, glua.LNil)
	case !find:
		return m.pushCaptures(start, end)
	}
	n := push(L, glua.LNumber(start+1), glua.LNumber(end))
	if len(m.captures) > 0 {
		n += m.pushCaptures(start, end)
	}
	return n
}

// index is strings.Index that can be stopped: that one may compare all of text at each position.
func (s *state) index(L *glua.LState, subject, text string) int {
	const headBytes = 256
	head := text[:min(len(text), headBytes)]
	for at := 0; ; at++ {
		i := strings.Index(subject[at:], head)
		if i < 0 {
			return -1
		}
		if at += i; strings.HasPrefix(subject[at:], text) {
			return at
		}
		s.tick(L)
	}
}

func (s *state) strGmatch(L *glua.LState) int {
	subject, pattern := s.checkString(L, 1), s.checkString(L, 2)
	at := 0
	return push(L, L.NewFunction(func(L *glua.LState) int {
		m := matcher{s: s, L: L, subject: subject, pattern: pattern}
		for ; at <= len(subject); at++ {
			m.captures = m.captures[:0]
			if end := m.match(at, 0); end != noMatch {
				start := at
				at = max(end, start+1)
				return m.pushCaptures(start, end)
			}
		}
		return push(L, glua.LNil)
	}))
}

func (s *state) strGsub(L *glua.LState) int {
	subject, pattern, by := s.checkString(L, 1), s.checkString(L, 2), L.Get(3)
	limit := s.optInt(L, 4, len(subject)+1)
	if t := by.Type(); !isStringLike(by) && t != glua.LTTable && t != glua.LTFunction {
		s.argError(L, 3, "string/function/table expected")
	}
	m := matcher{s: s, L: L, subject: subject, pattern: pattern}
	var out strings.Builder
	at, n := 0, 0
	for n < limit && at <= len(subject) {
		s.tick(L) // matching an empty pattern does not
		start, end := m.first(at)
		if end == noMatch {
			break
		}
		n++
		text := m.replacement(by, start, end)
		s.fits(L, out.Len()+start-at+len(text))
		s.watch.took(len(text))
		out.WriteString(subject[at:start])
		out.WriteString(text)
		if at = end; end == start && end < len(subject) {
			out.WriteByte(subject[end])
		}
		if end == start {
			at++
		}
		if strings.HasPrefix(pattern, "^") {
			break
		}
	}
	out.WriteString(subject[min(at, len(subject)):])
	return push(L, s.newString(out.String()), glua.LNumber(n))
}

// replacement returns what string.gsub puts in place of a match.
func (m *matcher) replacement(by glua.LValue, start, end int) string {
	var value glua.LValue
	switch by := by.(type) {
	case *glua.LTable:
		m.s.enter(m.L) // __index may be a function
		value = m.L.GetTable(by, m.captured(0, start, end))
		m.s.leave()
	case *glua.LFunction:
		m.L.Push(by)
		m.s.enter(m.L)
		m.L.Call(m.pushCaptures(start, end), 1)
		m.s.leave()
		value = m.L.Get(-1)
		m.L.Pop(1)
	default:
		return m.template(plainString(by), start, end)
	}
	switch {
	case !glua.LVAsBool(value):
		return m.subject[start:end]
	case !isStringLike(value):
		m.s.fail(m.L, "invalid replacement value (a "+value.Type().String()+")")
	}
	return plainString(value)
}

// template fills in the captures %0..%9 of a replacement string.
func (m *matcher) template(text string, start, end int) string {
	var out strings.Builder
	for {
		plain, rest, found := strings.Cut(text, "%")
		out.WriteString(plain)
		if !found {
			return out.String()
		}
		if rest == "" {
			rest = "\x00" // as C ends a string
		}
		switch c := rest[0]; {
		case c == '0':
			out.WriteString(m.subject[start:end])
		case isDigit(c):
			out.WriteString(plainString(m.captured(int(c-'1'), start, end)))
		default:
			out.WriteByte(c)
		}
		m.s.tick(m.L)
		m.s.fits(m.L, out.Len())
		text = rest[1:]
	}
}
