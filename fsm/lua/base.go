package lua

import (
	"math"
	"strconv"
	"strings"

	glua "github.com/yuin/gopher-lua"

	"github.com/redoubtdb/redoubt/fsm/lua/syntax"
)

func (s *state) baseLibrary() []entry {
	return []entry{
		{"assert", s.baseAssert}, {"collectgarbage", s.baseCollect}, {"error", s.baseError},
		{"gcinfo", func(L *glua.LState) int { return push(L, glua.LNumber(shownMemory)) }},
		{"getmetatable", s.baseGetMetatable}, {"setmetatable", s.baseSetMetatable},
		{"ipairs", s.iterator(s.L.NewFunction(s.ipairsNext), glua.LNumber(0))},
		{"pairs", s.iterator(s.L.NewFunction(s.baseNext), glua.LNil)},
		{"next", s.baseNext}, {"load", s.baseLoad}, {"loadstring", s.baseLoadString},
		{"pcall", s.basePcall}, {"xpcall", s.baseXpcall},
		{"rawequal", s.baseRawEqual}, {"rawget", s.baseRawGet}, {"rawset", s.baseRawSet},
		{"select", s.baseSelect}, {"tonumber", s.baseToNumber}, {"tostring", s.baseToString},
		{"type", s.baseType}, {"unpack", s.baseUnpack},
	}
}

// push pushes the results of a library function and returns their number.
func push(L *glua.LState, values ...glua.LValue) int {
	for _, v := range values {
		L.Push(v)
	}
	return len(values)
}

func (s *state) baseAssert(L *glua.LState) int {
	if !glua.LVAsBool(s.checkAny(L, 1)) {
		s.fail(L, s.optString(L, 2, "assertion failed!"))
	}
	return L.GetTop()
}

func (s *state) baseError(L *glua.LState) int {
	value, level := L.Get(1), s.optInt(L, 2, 1)
	if isStringLike(value) && level > 0 {
		value = glua.LString(s.where(L, level) + plainString(value))
	}
	s.throw(L, value)
	return 0
}

// shownMemory is the memory use, in kilobytes, that is reported to scripts. Real use is not
// counted.
const shownMemory = 64

func (s *state) baseCollect(L *glua.LState) int {
	switch what := s.optString(L, 1, "collect"); what {
	case "count":
		return push(L, glua.LNumber(shownMemory))
	case "collect", "stop", "restart", "step", "setpause", "setstepmul":
		return push(L, glua.LNumber(0))
	default:
		s.argError(L, 1, "invalid option '"+what+"'")
	}
	return 0
}

func (s *state) baseGetMetatable(L *glua.LState) int {
	v := s.checkAny(L, 1)
	if v.Type() == glua.LTString {
		return push(L, s.textsMeta)
	}
	t, ok := v.(*glua.LTable)
	switch {
	case ok && s.real(t) == s.globals:
		return push(L, s.globalsMeta)
	case !ok || s.real(t) != t || t.Metatable == s.sparse:
		return push(L, glua.LNil)
	}
	if field := L.GetMetaField(t, "__metatable"); field != glua.LNil {
		return push(L, field)
	}
	return push(L, t.Metatable)
}

func (s *state) baseSetMetatable(L *glua.LState) int {
	if L.Get(1).Type() != glua.LTTable {
		s.typeError(L, 1, "table")
	}
	mt := L.Get(2) // keep a locked table's proxy: getmetatable would expose the real table
	if mt.Type() != glua.LTTable && (mt != glua.LNil || L.GetTop() < 2) {
		s.argError(L, 2, "nil or table expected")
	}
	t := s.checkOwnTable(L, 1)
	if L.GetMetaField(t, "__metatable") != glua.LNil {
		s.fail(L, "cannot change a protected metatable")
	}
	s.setMetatable(L, t, mt)
	return push(L, t)
}

// iterator returns pairs or ipairs.
func (s *state) iterator(next *glua.LFunction, first glua.LValue) glua.LGFunction {
	return func(L *glua.LState) int {
		s.checkTable(L, 1)
		return push(L, next, L.Get(1), first)
	}
}

func (s *state) ipairsNext(L *glua.LState) int {
	var k glua.LValue = glua.LNumber(s.checkInt(L, 2) + 1)
	v := rawGet(s.checkTable(L, 1), k)
	if v == glua.LNil {
		return push(L, v)
	}
	return push(L, k, v)
}

func (s *state) baseNext(L *glua.LState) int {
	k, v := s.next(s.checkTable(L, 1), L.Get(2))
	if k == glua.LNil {
		return push(L, k)
	}
	return push(L, k, v)
}

func (s *state) basePcall(L *glua.LState) int {
	s.checkAny(L, 1)
	if err := s.protect(L, L.GetTop()-1); err != nil {
		s.tick(L)
		return push(L, glua.LFalse, plainError(err.Object))
	}
	L.Insert(glua.LTrue, 1)
	return L.GetTop()
}

// plainError returns the text of the errors that redis.call raises, which are tables, and any other
// error as it is: Redis' own pcall does so.
func plainError(v glua.LValue) glua.LValue {
	if t, ok := v.(*glua.LTable); ok {
		if text := t.RawGetString("err"); isStringLike(text) {
			return text
		}
	}
	return v
}

func (s *state) baseXpcall(L *glua.LState) int {
	s.checkAny(L, 2)
	handler := L.Get(2)
	L.SetTop(1)
	err := s.protect(L, 0)
	if err == nil {
		L.Insert(glua.LTrue, 1)
		return L.GetTop()
	}
	s.tick(L)
	L.SetTop(0)
	push(L, handler, err.Object)
	if err = s.protect(L, 1); err != nil {
		s.tick(L)
		return push(L, glua.LFalse, err.Object)
	}
	return push(L, glua.LFalse, L.Get(1))
}

func (s *state) baseRawEqual(L *glua.LState) int {
	return push(L, glua.LBool(L.RawEqual(s.checkAny(L, 1), s.checkAny(L, 2))))
}

func (s *state) baseRawGet(L *glua.LState) int {
	return push(L, rawGet(s.checkTable(L, 1), s.checkAny(L, 2)))
}

func (s *state) baseRawSet(L *glua.LState) int {
	t := s.checkOwnTable(L, 1)
	s.checkAny(L, 3)
	if problem := badKey(L.Get(2)); problem != "" {
		s.throw(L, glua.LString(problem))
	}
	s.rawSet(L, t, L.Get(2), L.Get(3))
	return push(L, t)
}

func (s *state) baseSelect(L *glua.LState) int {
	n := L.GetTop()
	if L.Get(1) == glua.LString("#") {
		return push(L, glua.LNumber(n-1))
	}
	i := s.checkInt(L, 1)
	if i < 0 {
		i += n
	}
	if i < 1 {
		s.argError(L, 1, "index out of range")
	}
	return max(n-i, 0)
}

func (s *state) baseType(L *glua.LState) int {
	return push(L, glua.LString(s.checkAny(L, 1).Type().String()))
}

// baseToString returns a value as a string, by its metamethod if it has one.
func (s *state) baseToString(L *glua.LState) int {
	v := s.checkAny(L, 1)
	if t, ok := v.(*glua.LTable); ok {
		if fn := L.GetMetaField(t, "__tostring"); fn != glua.LNil {
			return push(L, s.invoke(L, fn, v))
		}
	}
	return push(L, glua.LString(display(v)))
}

func display(v glua.LValue) string {
	switch {
	case isStringLike(v):
		return plainString(v)
	case v.Type() == glua.LTUserData:
		return "userdata: (nil)" // cjson.null, the only one
	}
	return v.String()
}

func (s *state) baseToNumber(L *glua.LState) int {
	base := s.optInt(L, 2, 10)
	if base == 10 {
		if n, ok := toNumber(s.checkAny(L, 1)); ok {
			return push(L, glua.LNumber(n))
		}
		return push(L, glua.LNil)
	}
	text := strings.Trim(s.checkString(L, 1), " \t\n\v\f\r")
	if base < 2 || base > 36 {
		s.argError(L, 2, "base out of range")
	}
	digits := strings.TrimPrefix(strings.TrimPrefix(text, "-"), "+")
	if base == 16 && len(digits) > 1 && digits[0] == '0' && digits[1]|0x20 == 'x' {
		digits = digits[2:]
	}
	n, err := strconv.ParseUint(digits, base, 64)
	switch {
	case err != nil && n != math.MaxUint64:
		return push(L, glua.LNil)
	case strings.HasPrefix(text, "-"):
		n = -n
	}
	return push(L, glua.LNumber(n))
}

func (s *state) baseUnpack(L *glua.LState) int {
	t := s.checkTable(L, 1)
	from := s.optInt(L, 2, 1)
	to := s.optInt(L, 3, t.Len())
	n := max(to-from+1, 0)
	if n > maxResults-L.GetTop() {
		s.fail(L, "too many results to unpack")
	}
	s.watch.took(n * bytesPerItem)
	for i := range n {
		L.Push(rawGet(t, glua.LNumber(from+i)))
	}
	return n
}

func (s *state) baseLoadString(L *glua.LState) int {
	source := s.checkString(L, 1)
	return s.load(L, source, s.optString(L, 2, source))
}

// baseLoad compiles what a function returns piece by piece.
func (s *state) baseLoad(L *glua.LState) int {
	reader, name := s.checkFunction(L, 1), s.optString(L, 2, "=(load)")
	var source strings.Builder
	for {
		s.tick(L)
		piece := s.invoke(L, reader)
		if piece != glua.LNil && !isStringLike(piece) {
			return push(L, glua.LNil, glua.LString("reader function must return a string"))
		}
		text := plainString(piece)
		source.WriteString(text)
		if text == "" || source.Len() > syntax.MaxSource {
			return s.load(L, source.String(), name)
		}
	}
}

// load compiles a chunk for the script and pushes it as a function, or nil and the error.
func (s *state) load(L *glua.LState, source, name string) int {
	s.watch.took(len(source) * 100) // what compiling takes, at least
	fields := syntax.PlainFields
	if s.run.instance != nil { // the chunk may be given a table of the library
		fields = syntax.GuardAllFields
	}
	c, err := newChunk(source, name, fields)
	if err != nil {
		return push(L, glua.LNil, s.newString(err.Error()))
	}
	if s.run.loaded == nil {
		s.run.loaded = map[string]*chunk{}
	}
	s.run.loaded[c.key] = c
	return push(L, c.function(s.globals))
}
