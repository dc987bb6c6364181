package lua

import (
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"

	glua "github.com/yuin/gopher-lua"

	"github.com/redoubtdb/redoubt/fsm/lua/syntax"
)

// jsonConfig are the settings a script can change for the rest of its run.
type jsonConfig struct {
	sparseConvert bool // write sparse arrays as objects instead of failing
	sparseRatio   int  // 0: no array is too sparse
	sparseSafe    int  // arrays up to this index are never too sparse
	encodeDepth   int
	decodeDepth   int
	precision     int // significant digits of numbers
	keepBuffer    bool
	encodeInvalid invalid
	decodeInvalid bool
	markArrays    bool // decoded arrays get a metatable with arrayMark
}

// invalid says what to do with a number that JSON does not have.
type invalid int

const (
	invalidError invalid = iota
	invalidNumber
	invalidNull
)

// maxJSONDepth bounds nested tables, whatever a script sets: Redis' stack holds no more.
const maxJSONDepth = 4000

func newJSONConfig() jsonConfig {
	return jsonConfig{
		sparseRatio: 2, sparseSafe: 10, encodeDepth: 1000, decodeDepth: 1000, precision: luaDigits,
		keepBuffer: true, decodeInvalid: true,
	}
}

// arrayMark, in its metatable, makes a table an array for cjson.encode, even if it is empty.
const arrayMark = "__is_cjson_array"

// jsonLibrary is cjson.
func (s *state) jsonLibrary() *glua.LTable {
	s.arrayMeta = s.locked(wrapped(s.L, arrayMark, glua.LTrue))
	return s.jsonModule(func() *jsonConfig { return &s.run.json })
}

// jsonModule makes the library for one set of settings.
func (s *state) jsonModule(config func() *jsonConfig) *glua.LTable {
	with := func(f func(*glua.LState, *jsonConfig) int) glua.LGFunction {
		return func(L *glua.LState) int { return f(L, config()) }
	}
	number := func(setting func(*jsonConfig) *int, high int) glua.LGFunction {
		return with(func(L *glua.LState, c *jsonConfig) int {
			return s.jsonInt(L, setting(c), high)
		})
	}
	truth := func(setting func(*jsonConfig) *bool) glua.LGFunction {
		return with(func(L *glua.LState, c *jsonConfig) int { return s.jsonBool(L, setting(c)) })
	}
	t := s.library([]entry{
		{"encode", with(s.jsonEncode)}, {"decode", with(s.jsonDecode)},
		{"encode_sparse_array", with(s.jsonSparse)},
		{"encode_max_depth", number(func(c *jsonConfig) *int {
			return &c.encodeDepth
		}, math.MaxInt32)},
		{"decode_max_depth", number(func(c *jsonConfig) *int {
			return &c.decodeDepth
		}, math.MaxInt32)},
		{"encode_number_precision", number(func(c *jsonConfig) *int {
			return &c.precision
		}, luaDigits)},
		{"encode_keep_buffer", truth(func(c *jsonConfig) *bool { return &c.keepBuffer })},
		{"encode_invalid_numbers", with(s.jsonInvalid)},
		{"decode_invalid_numbers", truth(func(c *jsonConfig) *bool { return &c.decodeInvalid })},
		{"decode_array_with_array_mt", truth(func(c *jsonConfig) *bool { return &c.markArrays })},
		{"new", func(L *glua.LState) int {
			own := newJSONConfig()
			return push(L, s.jsonModule(func() *jsonConfig { return &own }))
		}},
	})
	t.RawSetString("null", s.null)
	t.RawSetString("_NAME", glua.LString("cjson"))
	t.RawSetString("_VERSION", glua.LString("2.1.0"))
	return t
}

// jsonInt sets a number if one is given, and returns it.
func (s *state) jsonInt(L *glua.LState, setting *int, high int) int {
	if L.GetTop() > 1 {
		s.argError(L, 2, "found too many arguments")
	}
	n := s.optInt(L, 1, *setting)
	if n < 1 || n > high {
		s.argError(L, 1, fmt.Sprintf("expected integer between 1 and %d", high))
	}
	*setting = n
	return push(L, glua.LNumber(n))
}

// jsonBool sets a boolean if one is given, also as "on" or "off", and returns it.
func (s *state) jsonBool(L *glua.LState, setting *bool) int {
	switch v := L.Get(1).(type) {
	case *glua.LNilType:
	case glua.LBool:
		*setting = bool(v)
	default:
		text := s.checkString(L, 1)
		if text != "on" && text != "off" {
			s.argError(L, 1, "invalid option '"+text+"'")
		}
		*setting = text == "on"
	}
	return push(L, glua.LBool(*setting))
}

func (s *state) jsonSparse(L *glua.LState, c *jsonConfig) int {
	L.Pop(s.jsonBool(L, &c.sparseConvert)) // or its result would stand for a missing argument
	c.sparseRatio = max(s.optInt(L, 2, c.sparseRatio), 0)
	c.sparseSafe = max(s.optInt(L, 3, c.sparseSafe), 0)
	return push(L, glua.LBool(c.sparseConvert), glua.LNumber(c.sparseRatio),
		glua.LNumber(c.sparseSafe))
}

func (s *state) jsonInvalid(L *glua.LState, c *jsonConfig) int {
	if L.Get(1) == glua.LString("null") {
		c.encodeInvalid = invalidNull
	} else if L.Get(1) != glua.LNil {
		allowed := false
		s.jsonBool(L, &allowed)
		if c.encodeInvalid = invalidError; allowed {
			c.encodeInvalid = invalidNumber
		}
	}
	if c.encodeInvalid == invalidNull {
		return push(L, glua.LString("null"))
	}
	return push(L, glua.LBool(c.encodeInvalid == invalidNumber))
}

func (s *state) jsonEncode(L *glua.LState, c *jsonConfig) int {
	if L.GetTop() != 1 {
		s.argError(L, 1, "expected 1 argument")
	}
	e := &jsonEncoder{s: s, L: L, config: c}
	e.value(L.Get(1), 0)
	return push(L, s.newString(e.out.String()))
}

type jsonEncoder struct {
	s      *state
	L      *glua.LState
	config *jsonConfig
	out    strings.Builder
}

func (e *jsonEncoder) fail(kind, problem string) {
	e.s.fail(e.L, "Cannot serialise "+kind+": "+problem)
}

func (e *jsonEncoder) value(v glua.LValue, depth int) {
	e.s.tick(e.L)
	e.s.fits(e.L, e.out.Len())
	switch v := v.(type) {
	case glua.LBool:
		e.out.WriteString(v.String())
	case glua.LNumber:
		e.number(float64(v))
	case glua.LString:
		e.text(string(v))
	case *glua.LTable:
		e.table(e.s.real(v), depth+1)
	case *glua.LNilType, *glua.LUserData: // cjson.null
		e.out.WriteString("null")
	default:
		e.fail(v.Type().String(), "type not supported")
	}
}

func (e *jsonEncoder) number(f float64) {
	if math.IsInf(f, 0) || math.IsNaN(f) {
		switch e.config.encodeInvalid {
		case invalidError:
			e.fail("number", "must not be NaN or Inf")
		case invalidNull:
			e.out.WriteString("null")
			return
		}
	}
	e.out.WriteString(formatNumber(f, e.config.precision))
}

// text writes a string; bytes beyond ASCII stay as they are.
func (e *jsonEncoder) text(text string) {
	e.s.fits(e.L, e.out.Len()+len(text))
	e.out.WriteByte('"')
	for i := range len(text) {
		c := text[i]
		if c < ' ' || c == 0x7f { // it becomes six times as long
			e.s.tick(e.L)
			e.s.fits(e.L, e.out.Len())
		}
		if at := strings.IndexByte("\b\t\n\f\r\"\\/", c); at >= 0 {
			e.out.WriteByte('\\')
			e.out.WriteByte("btnfr\"\\/"[at])
		} else if c < ' ' || c == 0x7f {
			fmt.Fprintf(&e.out, `\u%04x`, c)
		} else {
			e.out.WriteByte(c)
		}
	}
	e.out.WriteByte('"')
}

func (e *jsonEncoder) table(t *glua.LTable, depth int) {
	if depth > min(e.config.encodeDepth, maxJSONDepth) {
		e.s.fail(e.L, fmt.Sprintf("Cannot serialise, excessive nesting (%d)", depth))
	}
	var n int
	if mt, ok := t.Metatable.(*glua.LTable); ok && mt != e.s.sparse &&
		glua.LVAsBool(e.s.real(mt).RawGetString(arrayMark)) {
		n = t.Len()
	} else if n = e.arrayLength(t); n == 0 {
		e.object(t, depth)
		return
	}
	e.out.WriteByte('[')
	for i := 1; i <= n; i++ {
		if i > 1 {
			e.out.WriteByte(',')
		}
		e.value(rawGet(t, glua.LNumber(i)), depth)
	}
	e.out.WriteByte(']')
}

// arrayLength returns the highest index if all keys are positive integers, 0 if the table is an
// object.
func (e *jsonEncoder) arrayLength(t *glua.LTable) int {
	highest, items := 0, 0
	for k := range fields(t) {
		n, ok := k.(glua.LNumber)
		if !ok || n < 1 || n != glua.LNumber(math.Floor(float64(n))) || n > math.MaxInt32 {
			return 0
		}
		highest, items = max(highest, int(n)), items+1
	}
	c := e.config
	if c.sparseRatio > 0 && highest > items*c.sparseRatio && highest > c.sparseSafe {
		if !c.sparseConvert {
			e.fail("table", "excessively sparse array")
		}
		return 0
	}
	return highest
}

func (e *jsonEncoder) object(t *glua.LTable, depth int) {
	e.out.WriteByte('{')
	comma := ""
	for k, v := range fields(t) {
		e.out.WriteString(comma)
		comma = ","
		switch k := k.(type) {
		case glua.LNumber:
			e.out.WriteByte('"')
			e.number(float64(k))
			e.out.WriteByte('"')
		case glua.LString:
			e.text(string(k))
		default:
			e.fail(k.Type().String(), "table key must be a number or string")
		}
		e.out.WriteByte(':')
		e.value(v, depth)
	}
	e.out.WriteByte('}')
}

func (s *state) jsonDecode(L *glua.LState, c *jsonConfig) int {
	if L.GetTop() != 1 {
		s.argError(L, 1, "expected 1 argument")
	}
	d := &jsonDecoder{s: s, L: L, config: c, in: s.checkString(L, 1)}
	if len(d.in) >= 2 && (d.in[0] == 0 || d.in[1] == 0) {
		s.fail(L, "JSON parser does not support UTF-16 or UTF-32")
	}
	d.next()
	v := d.value(0)
	d.next()
	d.expect("the end", jsonEnd)
	return push(L, v)
}

// Kinds of tokens, as errors name them. The kind of an invalid token is its error text.
const (
	jsonObjectBegin = "T_OBJ_BEGIN"
	jsonObjectEnd   = "T_OBJ_END"
	jsonArrayBegin  = "T_ARR_BEGIN"
	jsonArrayEnd    = "T_ARR_END"
	jsonString      = "T_STRING"
	jsonNumber      = "T_NUMBER"
	jsonBoolean     = "T_BOOLEAN"
	jsonNull        = "T_NULL"
	jsonColon       = "T_COLON"
	jsonComma       = "T_COMMA"
	jsonEnd         = "T_END"
	jsonInvalid     = "invalid token"
)

// jsonDecoder reads JSON.
type jsonDecoder struct {
	s      *state
	L      *glua.LState
	config *jsonConfig
	in     string
	pos    int

	// The present token:
	kind    string
	start   int
	literal glua.LValue // of a string, number, boolean or null
}

// expect fails if the token is of none of these kinds.
func (d *jsonDecoder) expect(what string, kinds ...string) {
	if slices.Contains(kinds, d.kind) {
		return
	}
	d.s.fail(d.L, fmt.Sprintf("Expected %s but found %s at character %d", what, d.kind, d.start+1))
}

func (d *jsonDecoder) value(depth int) glua.LValue {
	d.expect("value", jsonString, jsonNumber, jsonBoolean, jsonNull, jsonObjectBegin,
		jsonArrayBegin)
	if d.kind != jsonObjectBegin && d.kind != jsonArrayBegin {
		return d.literal
	}
	if depth++; depth > min(d.config.decodeDepth, maxJSONDepth) {
		d.s.fail(d.L, fmt.Sprintf("Found too many nested data structures (%d) at character %d",
			depth, d.start+1))
	}
	if d.kind == jsonArrayBegin {
		return d.array(depth)
	}
	return d.object(depth)
}

func (d *jsonDecoder) object(depth int) glua.LValue {
	t := d.L.CreateTable(0, 1)
	if d.next(); d.kind == jsonObjectEnd {
		return t
	}
	for ; ; d.next() {
		d.expect("object key string", jsonString)
		key := d.literal
		d.next()
		d.expect("colon", jsonColon)
		d.next()
		t.RawSet(key, d.value(depth))
		d.next()
		if d.expect("comma or object end", jsonComma, jsonObjectEnd); d.kind == jsonObjectEnd {
			return t
		}
	}
}

func (d *jsonDecoder) array(depth int) glua.LValue {
	t := d.L.CreateTable(4, 0)
	if d.config.markArrays {
		t.Metatable = d.s.arrayMeta
	}
	if d.next(); d.kind == jsonArrayEnd {
		return t
	}
	for ; ; d.next() {
		t.Append(d.value(depth))
		d.next()
		if d.expect("comma or array end", jsonComma, jsonArrayEnd); d.kind == jsonArrayEnd {
			return t
		}
	}
}

// next reads the next token.
func (d *jsonDecoder) next() {
	d.s.tick(d.L)
	const punctuation = "{}[]:,"
	rest := strings.TrimLeft(d.in[d.pos:], " \t\n\r")
	d.start = len(d.in) - len(rest)
	d.pos = d.start
	word := func(text, kind string, literal glua.LValue) {
		d.pos += len(text)
		d.kind, d.literal = kind, literal
	}
	switch {
	case rest == "":
		d.kind = jsonEnd
	case rest[0] == '"':
		d.kind = d.quoted()
	case strings.IndexByte(punctuation, rest[0]) >= 0:
		word(rest[:1], [...]string{
			jsonObjectBegin, jsonObjectEnd, jsonArrayBegin, jsonArrayEnd, jsonColon, jsonComma,
		}[strings.IndexByte(punctuation, rest[0])], nil)
	case strings.HasPrefix(rest, "null"):
		word("null", jsonNull, d.s.null)
	case strings.HasPrefix(rest, "true"):
		word("true", jsonBoolean, glua.LTrue)
	case strings.HasPrefix(rest, "false"):
		word("false", jsonBoolean, glua.LFalse)
	case isDigit(rest[0]) || strings.IndexByte("+-iInN", rest[0]) >= 0:
		d.kind = d.digits(rest)
	default:
		d.kind = jsonInvalid
	}
}

// numeral is what C reads as a number.
const numeral = `^[-+]?(?i:0x([0-9a-f]+\.?[0-9a-f]*|\.[0-9a-f]+)(p[-+]?\d+)?|` +
	`(\d+\.?\d*|\.\d+)(e[-+]?\d+)?|inf(inity)?|nan)`

// digits reads a number, as C does, or an infinity or not-a-number if those are allowed.
func (d *jsonDecoder) digits(rest string) (kind string) {
	text := rest[:len(rest)-len(strings.TrimLeftFunc(rest, func(r rune) bool {
		return r < utf8.RuneSelf && (isAlpha(byte(r)) || isDigit(byte(r)) ||
			strings.ContainsRune("+-.", r))
	}))]
	bad := "invalid number"
	if isAlpha(text[0]) {
		bad = jsonInvalid
	}
	if !d.config.decodeInvalid && notJSONNumber(text) {
		return bad
	}
	n, ok := syntax.ParseNumber(text)
	if !ok {
		text = regexp.MustCompile(numeral).FindString(text)
		if n, ok = syntax.ParseNumber(text); !ok {
			return bad
		}
	}
	d.pos += len(text)
	d.literal = glua.LNumber(n)
	return jsonNumber
}

// notJSONNumber reports whether a number is one that C reads and JSON does not have.
func notJSONNumber(text string) bool {
	text = strings.TrimPrefix(text, "-")
	if text == "" || !isDigit(text[0]) {
		return true
	}
	return len(text) > 1 && text[0] == '0' && (isDigit(text[1]) || text[1]|0x20 == 'x')
}

// quoted reads a string.
func (d *jsonDecoder) quoted() (kind string) {
	var out strings.Builder
	for d.pos++; ; {
		plain := strings.IndexAny(d.in[d.pos:], `"\`)
		if plain < 0 || d.pos+plain+1 == len(d.in) && d.in[d.pos+plain] == '\\' {
			d.start = len(d.in)
			return "unexpected end of string"
		}
		out.WriteString(d.in[d.pos:][:plain])
		d.pos += plain + 1
		if d.in[d.pos-1] == '"' {
			d.literal = d.s.newString(out.String())
			return jsonString
		}
		d.s.tick(d.L)
		escape := d.pos - 1
		d.pos++
		i := strings.IndexByte(`"\/bfnrtu`, d.in[d.pos-1])
		if i < 0 {
			d.start = escape
			return "invalid escape code"
		}
		r := rune("\"\\/\b\f\n\r\tu"[i])
		if r == 'u' {
			var ok bool
			if r, ok = d.unicode(); !ok {
				d.start = escape
				return "invalid unicode escape code"
			}
		}
		out.WriteRune(r)
	}
}

// unicode reads what follows \u: four hexadecimal digits, and once more so if they are the first
// half of a surrogate pair.
func (d *jsonDecoder) unicode() (rune, bool) {
	r, ok := d.hex()
	if ok && utf16.IsSurrogate(r) {
		if !strings.HasPrefix(d.in[d.pos:], `\u`) {
			return 0, false
		}
		d.pos += len(`\u`)
		low, _ := d.hex()
		r = utf16.DecodeRune(r, low)
		ok = r != utf8.RuneError
	}
	return r, ok
}

func (d *jsonDecoder) hex() (rune, bool) {
	text := d.in[d.pos:][:min(4, len(d.in)-d.pos)]
	d.pos += len(text)
	n, err := strconv.ParseUint(text, 16, 16)
	return rune(n), err == nil && len(text) == 4
}
