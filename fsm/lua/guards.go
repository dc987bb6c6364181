package lua

import (
	"math"
	"strconv"
	"strings"

	glua "github.com/yuin/gopher-lua"

	"github.com/redoubtdb/redoubt/fsm/lua/syntax"
)

// This file has what gopher-lua's virtual machine does in another way than Lua, or without a bound:
// the guards that package syntax puts into programs, and metatables for the types that have none in
// Lua.

// guardNamed returns a guard as a method of the state that calls it: compiled code is shared.
func guardNamed(name string) func(*state, *glua.LState) int {
	switch name {
	case syntax.GuardConcat:
		return (*state).guardConcat
	case syntax.GuardStore:
		return (*state).guardStore
	case syntax.GuardKey:
		return (*state).guardKey
	case syntax.GuardTable:
		return (*state).guardTable
	case syntax.GuardItems:
		return (*state).guardItems
	case syntax.GuardNumber:
		return (*state).guardNumber
	case syntax.GuardModulo:
		return (*state).guardModulo
	case syntax.GuardGlobal:
		return (*state).refuseStore
	}
	panic("lua: unknown guard " + name)
}

// linkGuards puts the guards in place of the constants that stand for them: see syntax.Chunk.
func linkGuards(p *glua.FunctionProto, key string) {
	for i, constant := range p.Constants {
		text, _ := constant.(glua.LString)
		if name, ok := strings.CutPrefix(string(text), key); ok {
			guard := guardNamed(name)
			p.Constants[i] = &glua.LFunction{IsG: true, GFunction: func(L *glua.LState) int {
				return guard(L.Context().(*watch).state, L)
			}}
		}
	}
	for _, inner := range p.FunctionPrototypes {
		linkGuards(inner, key)
	}
}

// refuseStore is the store into a locked table, or into a global.
func (s *state) refuseStore(L *glua.LState) int {
	s.fail(L, errReadOnlyTable)
	return 0
}

func (s *state) guardModulo(L *glua.LState) int { return s.calculate(L, "__mod", modulo) }

// guardNumber converts a bound or step of a for loop to a number. Argument 2 names it in the error.
func (s *state) guardNumber(L *glua.LState) int {
	n, ok := toNumber(L.Get(1))
	if !ok {
		s.fail(L, "'for' "+plainString(L.Get(2))+" must be a number")
	}
	return push(L, glua.LNumber(n))
}

// guardStore does t[k] = v, honouring metatables.
func (s *state) guardStore(L *glua.LState) int {
	t, k, v := L.Get(1), L.Get(2), L.Get(3)
	for range glua.MaxTableGetLoop {
		tb, ok := t.(*glua.LTable)
		if !ok {
			s.badOperand(L, "index", 0, t)
		}
		if tb.Metatable == glua.LNil || tb.Metatable == s.sparse || tb.RawGet(k) != glua.LNil {
			s.rawSet(L, tb, k, v)
			return 0
		}
		if s.real(tb) != tb {
			s.fail(L, errReadOnlyTable)
		}
		switch next := L.GetMetaField(t, "__newindex").(type) {
		case *glua.LNilType:
			s.rawSet(L, tb, k, v)
			return 0
		case *glua.LFunction:
			s.invoke(L, next, t, k, v)
			return 0
		default:
			t = next
		}
	}
	s.fail(L, "loop in settable")
	return 0
}

// invoke calls a function and returns its first result.
func (s *state) invoke(L *glua.LState, fn glua.LValue, args ...glua.LValue) glua.LValue {
	L.Push(fn)
	push(L, args...)
	s.enter(L)
	L.Call(len(args), 1)
	s.leave()
	result := L.Get(-1)
	L.Pop(1)
	return result
}

// guardKey checks a computed key of a constructor, and returns what to store the value by.
func (s *state) guardKey(L *glua.LState) int {
	k := L.Get(1)
	if text := badKey(k); text != "" {
		s.fail(L, text)
	}
	i, ok := arrayIndex(k)
	if ok && i > L.ToInt(2)+maxGap {
		return push(L, farKey(i))
	}
	s.watch.took(i * bytesPerItem)
	return push(L, k)
}

// guardTable makes the result of a constructor sparse, if guardKey has given it a far key.
func (s *state) guardTable(L *glua.LState) int {
	t := L.Get(1).(*glua.LTable)
	for range farKeys(t) {
		t.Metatable = s.sparse
		s.takeFarKeys(t, L.ToInt(2))
		break
	}
	return push(L, t)
}

// guardItems stores the last items of a constructor, from the index in argument 2 on.
func (s *state) guardItems(L *glua.LState) int {
	t, first := s.checkOwnTable(L, 1), L.ToInt(2)
	for i := range L.GetTop() - 2 {
		s.rawSet(L, t, glua.LNumber(first+i), L.Get(3+i))
	}
	return push(L, t)
}

// guardConcat concatenates its arguments, from the right to the left.
func (s *state) guardConcat(L *glua.LState) int {
	last := L.GetTop()
	right := L.Get(last)
	for last > 1 {
		first := last
		for isStringLike(right) && first > 1 && isStringLike(L.Get(first-1)) {
			first--
		}
		if first == last {
			last--
			right = s.metaConcat(L, L.Get(last), right, last)
			continue
		}
		L.Replace(last, right)
		right, last = s.join(L, first, last), first
	}
	return push(L, right)
}

// join concatenates a range of arguments, which are strings and numbers.
func (s *state) join(L *glua.LState, first, last int) glua.LString {
	parts, size := make([]string, 0, 8), 0
	for i := first; i <= last; i++ {
		part := plainString(L.Get(i))
		parts, size = append(parts, part), size+len(part)
	}
	s.fits(L, size)
	return s.newString(strings.Join(parts, ""))
}

// metaConcat concatenates argument at with a value; one of them is neither string nor number.
func (s *state) metaConcat(L *glua.LState, left, right glua.LValue, at int) glua.LValue {
	for _, v := range []glua.LValue{left, right} {
		if fn, ok := L.GetMetaField(v, "__concat").(*glua.LFunction); ok {
			return s.invoke(L, fn, left, right)
		}
	}
	if isStringLike(left) {
		s.badOperand(L, "concatenate", at, right)
	}
	s.badOperand(L, "concatenate", at-1, left)
	return nil
}

// openMetatables gives metatables to the types that have none in Lua, so that what gopher-lua would
// do or say differently comes to us: calling, indexing and calculating with a nil, and numbers in
// strings, of which it reads "010" as 8.
func (s *state) openMetatables() {
	L := s.L
	plain := s.misuse()
	L.SetMetatable(glua.LNil, plain)
	L.SetMetatable(glua.LTrue, plain)
	L.SetMetatable(s.start, plain) // all functions
	L.SetMetatable(L, plain)       // all coroutines
	s.null.Metatable = plain

	s.sparse = s.library([]entry{{"__index", s.baseRawGet}, {"__newindex", s.baseRawSet}})

	number := s.misuse()
	for event := range calculations() {
		number.RawSetString(event, glua.LNil)
	}
	L.SetMetatable(glua.LNumber(0), number)

	text := s.misuse()
	text.RawSetString("__index", s.texts)
	text.RawSetString("__len", glua.LNil)
	L.SetMetatable(glua.LString(""), text)
}

// misuse makes a metatable of which every event is an error, but arithmetic where both operands
// turn out to be numbers.
func (s *state) misuse() *glua.LTable {
	mt := s.L.CreateTable(0, 16)
	set := func(event string, fn glua.LGFunction) { mt.RawSetString(event, s.L.NewFunction(fn)) }
	bad := func(event, action string) {
		set(event, func(L *glua.LState) int {
			operand := 0
			if _, site, _ := s.frame(L, 1); site.Method && action == "index" {
				operand = 1 // the name of the method comes first
			}
			s.badOperand(L, action, operand, L.Get(1))
			return 0
		})
	}
	bad("__index", "index")
	bad("__newindex", "index")
	bad("__call", "call")
	bad("__len", "get length of")
	set("__unm", func(L *glua.LState) int {
		n, ok := toNumber(L.Get(1))
		if !ok {
			s.badOperand(L, "perform arithmetic on", 0, L.Get(1))
		}
		return push(L, glua.LNumber(-n))
	})
	for event, f := range calculations() {
		set(event, func(L *glua.LState) int { return s.calculate(L, event, f) })
	}
	return mt
}

func calculations() map[string]func(a, b float64) float64 {
	return map[string]func(a, b float64) float64{
		"__add": func(a, b float64) float64 { return a + b },
		"__sub": func(a, b float64) float64 { return a - b },
		"__mul": func(a, b float64) float64 { return a * b },
		"__div": func(a, b float64) float64 { return a / b },
		"__pow": math.Pow,
	}
}

// modulo is a % b as Lua 5.1 defines it, rounding errors included; gopher-lua's is exact. The
// conversion keeps the compiler from fusing the product with the difference.
func modulo(a, b float64) float64 { return a - float64(math.Floor(a/b)*b) }

// calculate does the arithmetic of an event on numbers, strings and tables with metamethods.
func (s *state) calculate(L *glua.LState, event string, f func(a, b float64) float64) int {
	left, right := L.Get(1), L.Get(2)
	a, okA := toNumber(left)
	b, okB := toNumber(right)
	if okA && okB {
		return push(L, glua.LNumber(f(a, b)))
	}
	for _, v := range []glua.LValue{left, right} {
		if t, ok := v.(*glua.LTable); ok {
			if fn, ok := L.GetMetaField(t, event).(*glua.LFunction); ok {
				return push(L, s.invoke(L, fn, left, right))
			}
		}
	}
	if okA {
		s.badOperand(L, "perform arithmetic on", 1, right)
	}
	s.badOperand(L, "perform arithmetic on", 0, left)
	return 0
}

// formatNumber prints a number as C's "%.<digits>g".
func formatNumber(f float64, digits int) string {
	return string(appendNumber(make([]byte, 0, 32), f, digits))
}

// appendNumber appends what formatNumber returns.
func appendNumber(b []byte, f float64, digits int) []byte {
	switch {
	case f == math.Trunc(f) && f != 0 && math.Abs(f) < math.Pow10(digits):
		return strconv.AppendInt(b, int64(f), 10)
	case math.IsInf(f, 1):
		return append(b, "inf"...)
	case math.IsInf(f, -1):
		return append(b, "-inf"...)
	case math.IsNaN(f):
		return append(b, "-nan"...) // as Redis on x86 prints 0/0
	}
	return strconv.AppendFloat(b, f, 'g', digits, 64)
}

// isStringLike reports whether a value is a string or a number, which Lua turns into one where a
// string is needed.
func isStringLike(v glua.LValue) bool {
	switch v.(type) {
	case glua.LString, glua.LNumber:
		return true
	}
	return false
}

// plainString returns a string or number as a string, anything else as nothing.
func plainString(v glua.LValue) string {
	switch v := v.(type) {
	case glua.LString:
		return string(v)
	case glua.LNumber:
		return formatNumber(float64(v), luaDigits)
	}
	return ""
}

const luaDigits = 14 // that Lua prints of a number

// toNumber returns a number, or a string that reads as one.
func toNumber(v glua.LValue) (float64, bool) {
	switch v := v.(type) {
	case glua.LNumber:
		return float64(v), true
	case glua.LString:
		return syntax.ParseNumber(string(v))
	}
	return 0, false
}

// toInt64 cuts a number as x86 does: what does not fit becomes the most negative integer.
func toInt64(f float64) int64 {
	const limit = 1 << 63
	if f >= limit || f < -limit || math.IsNaN(f) {
		return math.MinInt64
	}
	return int64(f)
}

// toUint64 is toInt64 for what is printed or packed without a sign.
func toUint64(f float64) uint64 {
	switch {
	case f >= 1<<64:
		return 0
	case f >= 1<<63:
		return uint64(f)
	}
	return uint64(toInt64(f))
}

// toInt is toInt64 cut to C's int, as Lua takes most counts and indexes.
func toInt(f float64) int { return int(int32(toInt64(f))) }
