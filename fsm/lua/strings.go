package lua

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	glua "github.com/yuin/gopher-lua"
)

func (s *state) stringLibrary() *glua.LTable {
	t := s.library([]entry{
		{"byte", s.strByte}, {"char", s.strChar}, {"dump", s.strDump}, {"find", s.strFind},
		{"format", s.strFormat}, {"gmatch", s.strGmatch}, {"gsub", s.strGsub},
		{"len", func(L *glua.LState) int {
			return push(L, glua.LNumber(len(s.checkString(L, 1))))
		}},
		{"lower", s.mapped('A', 'Z')}, {"match", s.strMatch}, {"rep", s.strRep},
		{"reverse", s.strReverse},
		{"sub", s.strSub}, {"upper", s.mapped('a', 'z')},
	})
	t.RawSetString("gfind", t.RawGetString("gmatch")) // one function with two names, as in Redis
	return t
}

// fromEnd turns a position that may count from the end into one from the start.
func fromEnd(pos, length int) int {
	if pos < 0 {
		pos += length + 1
	}
	return max(pos, 0)
}

// slice returns a part of a string by its first and last position.
func slice(text string, from, to int) string {
	from, to = max(fromEnd(from, len(text)), 1), min(fromEnd(to, len(text)), len(text))
	if from > to {
		return ""
	}
	return text[from-1 : to]
}

func (s *state) strSub(L *glua.LState) int {
	text := s.checkString(L, 1)
	return push(L, s.newString(slice(text, s.checkPosition(L, 2), s.optPosition(L, 3, -1))))
}

func (s *state) strByte(L *glua.LState) int {
	text := s.checkString(L, 1)
	from := fromEnd(s.optPosition(L, 2, 1), len(text))
	text = slice(text, from, s.optPosition(L, 3, from))
	if len(text) > maxResults-L.GetTop() {
		s.fail(L, "stack overflow (string slice too long)")
	}
	for i := range len(text) {
		L.Push(glua.LNumber(text[i]))
	}
	return len(text)
}

func (s *state) strChar(L *glua.LState) int {
	out := make([]byte, L.GetTop())
	for i := range out {
		c := s.checkInt(L, i+1)
		if c < 0 || c > math.MaxUint8 {
			s.argError(L, i+1, "invalid value")
		}
		out[i] = byte(c)
	}
	return push(L, glua.LString(out))
}

// strDump returns only the header of a compiled Lua function. That is enough, since loadstring
// refuses compiled functions, as in Redis.
func (s *state) strDump(L *glua.LState) int {
	if s.checkFunction(L, 1).IsG {
		s.fail(L, "unable to dump given function")
	}
	return push(L, glua.LString("\x1bLuaQ"))
}

// mapped returns the function that changes the case of the letters from..to.
func (s *state) mapped(from, to byte) glua.LGFunction {
	return func(L *glua.LState) int {
		out := []byte(s.checkString(L, 1))
		for i, c := range out {
			if from <= c && c <= to {
				out[i] = c ^ ('a' - 'A')
			}
		}
		return push(L, s.newString(string(out)))
	}
}

func (s *state) strRep(L *glua.LState) int {
	text, n := s.checkString(L, 1), max(s.checkInt(L, 2), 0)
	if text != "" {
		s.fits(L, min(n, math.MaxInt/len(text))*len(text))
	}
	return push(L, s.newString(strings.Repeat(text, n)))
}

func (s *state) strReverse(L *glua.LState) int {
	out := []byte(s.checkString(L, 1))
	slices.Reverse(out)
	return push(L, s.newString(string(out)))
}

// strFormat is string.format, with C's conversions.
func (s *state) strFormat(L *glua.LState) int {
	format := s.checkString(L, 1)
	var out strings.Builder
	for arg := 1; ; {
		s.tick(L)
		text, rest, found := strings.Cut(format, "%")
		out.WriteString(text)
		switch {
		case !found:
			return push(L, s.newString(out.String()))
		case strings.HasPrefix(rest, "%"):
			out.WriteByte('%')
			format = rest[1:]
			continue
		}
		if arg++; arg > L.GetTop() {
			s.argError(L, arg, "no value")
		}
		var d directive
		d, format = s.directive(L, rest)
		text = s.formatted(L, d, arg)
		s.fits(L, out.Len()+len(text))
		out.WriteString(text)
	}
}

// directive is one conversion of a format, "%-5.2f".
type directive struct {
	flags     string
	width     int
	precision int // -1: none
	verb      byte
}

// directive reads a conversion after its percent sign.
func (s *state) directive(L *glua.LState, text string) (d directive, rest string) {
	rest = strings.TrimLeft(text, "-+ #0")
	if d.flags = text[:len(text)-len(rest)]; len(d.flags) > 5 {
		s.fail(L, "invalid format (repeated flags)")
	}
	number := func() (n int) {
		for digits := 0; digits < 2 && rest != "" && isDigit(rest[0]); digits++ {
			n, rest = n*10+int(rest[0]-'0'), rest[1:]
		}
		return n
	}
	d.width, d.precision = number(), -1
	if strings.HasPrefix(rest, ".") {
		rest = rest[1:]
		d.precision = number()
	}
	switch {
	case rest == "":
		return d, ""
	case isDigit(rest[0]):
		s.fail(L, "invalid format (width or precision too long)")
	}
	d.verb = rest[0]
	return d, rest[1:]
}

func isDigit(c byte) bool { return '0' <= c && c <= '9' }

// formatted converts argument arg.
func (s *state) formatted(L *glua.LState, d directive, arg int) string {
	switch d.verb {
	case 'c':
		text := d.pad(string([]byte{byte(s.checkInt(L, arg))}))
		text, _, _ = strings.Cut(text, "\x00") // C's strings end there
		return text
	case 'd', 'i':
		n := toInt64(s.checkNumber(L, arg))
		if n == 0 && d.precision == 0 {
			return d.pad(strings.Trim(d.flags, "-0#")) // the sign alone; Go would print nothing
		}
		return d.print('d', "#", n)
	case 'u', 'o', 'x', 'X':
		n, verb, not := toUint64(s.checkNumber(L, arg)), d.verb, "+ "
		if verb == 'u' {
			verb = 'd'
		}
		if n == 0 || verb == 'd' {
			not += "#"
		}
		return d.print(verb, not, n)
	case 'e', 'E', 'f', 'g', 'G':
		return d.float(s.checkNumber(L, arg))
	case 'q':
		return s.quoted(L, s.checkString(L, arg))
	case 's':
		text := s.checkString(L, arg)
		if d.precision >= 0 {
			text = text[:min(d.precision, len(text))]
		}
		return d.pad(text)
	}
	s.fail(L, "invalid option '%"+strings.Trim(string([]byte{d.verb}), "\x00")+"' to 'format'")
	return ""
}

// quoted is the conversion %q, whose result may be four times as long as the text.
func (s *state) quoted(L *glua.LState, text string) string {
	escapes := [256]string{'"': `\"`, '\\': `\\`, '\n': "\\\n", '\r': `\r`, 0: `\000`}
	size := len(`""`)
	for i := range len(text) {
		size += max(len(escapes[text[i]]), 1)
	}
	s.fits(L, size)
	var out strings.Builder
	out.Grow(size)
	out.WriteByte('"')
	for i := range len(text) {
		if escape := escapes[text[i]]; escape != "" {
			out.WriteString(escape)
		} else {
			out.WriteByte(text[i])
		}
	}
	out.WriteByte('"')
	return out.String()
}

// pad brings text to the width with spaces.
func (d *directive) pad(text string) string {
	missing := strings.Repeat(" ", max(d.width-len(text), 0))
	if strings.Contains(d.flags, "-") {
		return text + missing
	}
	return missing + text
}

// print prints a value as package fmt does, without some of the flags.
func (d *directive) print(verb byte, not string, value any) string {
	layout := "%" + strings.Map(func(r rune) rune {
		if strings.ContainsRune(not, r) {
			return -1
		}
		return r
	}, d.flags)
	if d.width > 0 {
		layout += strconv.Itoa(d.width)
	}
	if d.precision >= 0 {
		layout += "." + strconv.Itoa(d.precision)
	}
	return fmt.Sprintf(layout+string(rune(verb)), value)
}

func (d *directive) float(f float64) string {
	if math.IsInf(f, 0) || math.IsNaN(f) {
		text := formatNumber(f, luaDigits)
		if f > 0 && strings.Contains(d.flags, "+") {
			text = "+" + text
		}
		if d.verb == 'E' || d.verb == 'G' {
			text = strings.ToUpper(text)
		}
		return d.pad(text)
	}
	if d.precision < 0 {
		d.precision = 6 // C's default, unlike Go's for 'g'
	}
	if d.precision == 0 && d.verb|0x20 == 'g' {
		d.precision = 1
	}
	return d.print(d.verb, "", f)
}
