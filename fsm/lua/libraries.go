package lua

import (
	"fmt"
	"math"
	"math/bits"
	"sort"
	"strings"

	glua "github.com/yuin/gopher-lua"
)

func (s *state) tableLibrary() *glua.LTable {
	return s.library([]entry{
		{"concat", s.tabConcat}, {"foreach", s.tabForeach}, {"foreachi", s.tabForeachi},
		{"getn", func(L *glua.LState) int {
			return push(L, glua.LNumber(s.checkTable(L, 1).Len()))
		}},
		{"insert", s.tabInsert}, {"maxn", s.tabMaxn}, {"remove", s.tabRemove},
		{"setn", func(L *glua.LState) int {
			s.checkTable(L, 1)
			s.fail(L, "'setn' is obsolete")
			return 0
		}},
		{"sort", s.tabSort},
	})
}

func (s *state) tabConcat(L *glua.LState) int {
	separator, t := s.optString(L, 2, ""), s.checkTable(L, 1)
	from, to := s.optInt(L, 3, 1), s.optInt(L, 4, t.Len())
	var out strings.Builder
	for i := from; i <= to; i++ {
		s.tick(L)
		v := rawGet(t, glua.LNumber(i))
		if !isStringLike(v) {
			s.fail(L, fmt.Sprintf("invalid value (%s) at index %d in table for 'concat'", v.Type(),
				i))
		}
		text := plainString(v)
		s.fits(L, out.Len()+len(text)+len(separator))
		out.WriteString(text)
		if i < to {
			out.WriteString(separator)
		}
	}
	return push(L, s.newString(out.String()))
}

func (s *state) tabForeach(L *glua.LState) int {
	t, fn := s.checkTable(L, 1), s.checkFunction(L, 2)
	for k, v := range fields(t) {
		s.tick(L) // fn may be a library function, which runs no instruction
		if result := s.invoke(L, fn, k, v); result != glua.LNil {
			return push(L, result)
		}
	}
	return 0
}

func (s *state) tabForeachi(L *glua.LState) int {
	t, fn := s.checkTable(L, 1), s.checkFunction(L, 2)
	for i, n := 1, t.Len(); i <= n; i++ {
		s.tick(L)
		if result := s.invoke(L, fn, glua.LNumber(i), t.RawGetInt(i)); result != glua.LNil {
			return push(L, result)
		}
	}
	return 0
}

func (s *state) tabMaxn(L *glua.LState) int {
	t, highest := s.checkTable(L, 1), 0.0
	for k := range fields(t) {
		if n, ok := k.(glua.LNumber); ok {
			highest = max(highest, float64(n))
		}
	}
	return push(L, glua.LNumber(highest))
}

func (s *state) tabInsert(L *glua.LState) int {
	t := s.checkOwnTable(L, 1)
	end := t.Len() + 1
	pos, value := end, L.Get(2)
	switch L.GetTop() {
	case 2:
	case 3:
		pos, value = s.checkInt(L, 2), L.Get(3)
	default:
		s.fail(L, "wrong number of arguments to 'insert'")
	}
	if 1 <= pos && pos < end {
		t.Insert(pos, value)
		s.takeFarKeys(t, end-1)
		return 0
	}
	for i := end; i > pos; i-- { // pos is below 1, possibly very far
		s.tick(L)
		s.rawSet(L, t, glua.LNumber(i), rawGet(t, glua.LNumber(i-1)))
	}
	s.rawSet(L, t, glua.LNumber(pos), value)
	return 0
}

func (s *state) tabRemove(L *glua.LState) int {
	t := s.checkOwnTable(L, 1)
	end := t.Len()
	pos := s.optInt(L, 2, end)
	if pos < 1 || pos > end {
		return 0
	}
	v := t.Remove(pos)
	dropNils(t, end-1)
	return push(L, v)
}

func (s *state) tabSort(L *glua.LState) int {
	t := s.checkOwnTable(L, 1)
	less := func(a, b glua.LValue) bool { return s.less(L, a, b) }
	if L.GetTop() >= 2 && L.Get(2) != glua.LNil {
		fn := s.checkFunction(L, 2)
		less = func(a, b glua.LValue) bool { return glua.LVAsBool(s.invoke(L, fn, a, b)) }
	}
	items := make([]glua.LValue, t.Len()) // the function may change the table
	s.watch.took(len(items) * bytesPerItem)
	for i := range items {
		items[i] = t.RawGetInt(i + 1)
	}
	sort.Slice(items, func(i, j int) bool {
		s.tick(L)
		return less(items[i], items[j])
	})
	for i, v := range items {
		s.rawSet(L, t, glua.LNumber(i+1), v)
	}
	return 0
}

// less is Lua's a < b, with its errors, which have no position here.
func (s *state) less(L *glua.LState, a, b glua.LValue) bool {
	kind, other := a.Type(), b.Type()
	switch {
	case kind != other:
		s.throw(L, glua.LString(fmt.Sprintf("attempt to compare %s with %s", kind, other)))
	case kind == glua.LTNumber:
		return a.(glua.LNumber) < b.(glua.LNumber)
	case kind == glua.LTString:
		return a.(glua.LString) < b.(glua.LString)
	case kind == glua.LTTable:
		if fn := L.GetMetaField(a, "__lt"); fn != glua.LNil && fn == L.GetMetaField(b, "__lt") {
			return glua.LVAsBool(s.invoke(L, fn, a, b))
		}
	}
	s.throw(L, glua.LString(fmt.Sprintf("attempt to compare two %s values", kind)))
	return false
}

func (s *state) mathLibrary() *glua.LTable {
	entries := []entry{
		{"frexp", s.mathFrexp}, {"modf", s.mathModf}, {"random", s.mathRandom},
		{"randomseed", func(L *glua.LState) int {
			s.run.random = newRandom(uint64(toInt64(s.checkNumber(L, 1))))
			return 0
		}},
		{"max", s.extreme(func(a, b float64) bool { return a > b })},
		{"min", s.extreme(func(a, b float64) bool { return a < b })},
	}
	for _, f := range []struct {
		name string
		f    func(x float64) float64
	}{
		{"abs", math.Abs}, {"acos", math.Acos}, {"asin", math.Asin}, {"atan", math.Atan},
		{"ceil", math.Ceil},
		{"cos", math.Cos}, {"cosh", math.Cosh}, {"exp", math.Exp}, {"floor", math.Floor},
		{"log", math.Log},
		{"log10", log10}, {"sin", math.Sin}, {"sinh", math.Sinh}, {"sqrt", math.Sqrt},
		{"tan", math.Tan},
		{"tanh", math.Tanh}, {"deg", func(x float64) float64 { return x / (math.Pi / 180) }},
		{"rad", func(x float64) float64 { return x * (math.Pi / 180) }},
	} {
		entries = append(entries, entry{f.name, func(L *glua.LState) int {
			return push(L, glua.LNumber(f.f(s.checkNumber(L, 1))))
		}})
	}
	for _, f := range []struct {
		name string
		f    func(x, y float64) float64
	}{
		{"atan2", math.Atan2}, {"fmod", math.Mod}, {"pow", math.Pow},
		{"ldexp", func(x, y float64) float64 { return math.Ldexp(x, toInt(y)) }},
	} {
		entries = append(entries, entry{f.name, func(L *glua.LState) int {
			y := s.checkNumber(L, 2) // first, as C evaluates it
			return push(L, glua.LNumber(f.f(s.checkNumber(L, 1), y)))
		}})
	}
	t := s.library(entries)
	t.RawSetString("mod", t.RawGetString("fmod"))
	t.RawSetString("pi", glua.LNumber(math.Pi))
	t.RawSetString("huge", glua.LNumber(math.Inf(1)))
	return t
}

// log10 is exact for powers of ten, as in C. math.Log10 is not, so a number close to such a power
// is measured from that power.
func log10(x float64) float64 {
	if 0 < x && x < 0x1p-1022 { // subnormal: math.Log10 may be far off
		return log10(x*1e22) - 22
	}
	rough := math.Log10(x)
	if n := math.Round(rough); math.Abs(rough-n) < 1e-12 {
		power := math.Pow10(int(n))
		return n + math.Log1p((x-power)/power)/math.Ln10
	}
	return rough
}

// extreme returns math.max or math.min.
func (s *state) extreme(better func(a, b float64) bool) glua.LGFunction {
	return func(L *glua.LState) int {
		best := s.checkNumber(L, 1)
		for i := 2; i <= L.GetTop(); i++ {
			if n := s.checkNumber(L, i); better(n, best) {
				best = n
			}
		}
		return push(L, glua.LNumber(best))
	}
}

func (s *state) mathFrexp(L *glua.LState) int {
	fraction, exp := math.Frexp(s.checkNumber(L, 1))
	return push(L, glua.LNumber(fraction), glua.LNumber(exp))
}

func (s *state) mathModf(L *glua.LState) int {
	x := s.checkNumber(L, 1)
	if math.IsInf(x, 0) {
		return push(L, glua.LNumber(x), glua.LNumber(math.Copysign(0, x)))
	}
	whole, fraction := math.Modf(x)
	return push(L, glua.LNumber(whole), glua.LNumber(fraction))
}

// mathRandom gives the numbers that Redis gives after the same math.randomseed.
func (s *state) mathRandom(L *glua.LState) int {
	r := s.run.random.next()
	low, high := 1, 0
	switch L.GetTop() {
	case 0:
		return push(L, glua.LNumber(r))
	case 1:
		high = s.checkInt(L, 1)
	case 2:
		low, high = s.checkInt(L, 1), s.checkInt(L, 2)
	default:
		s.fail(L, "wrong number of arguments")
	}
	if low > high {
		s.argError(L, L.GetTop(), "interval is empty")
	}
	return push(L, glua.LNumber(math.Floor(r*float64(high-low+1))+float64(low)))
}

// random is POSIX' linear congruential generator of 48 bits.
type random struct{ state uint64 }

// newRandom returns a generator; 32 bits of the seed count.
func newRandom(seed uint64) random { return random{state: seed<<32>>16 | 0x330e} }

// next returns a number from 0 up to 1, made of 31 random bits.
func (r *random) next() float64 {
	r.state = (r.state*0x5deece66d + 0xb) & (1<<48 - 1)
	return float64(r.state>>17%math.MaxInt32) / math.MaxInt32
}

// bitLibrary is the library of operations on 32-bit integers.
func (s *state) bitLibrary() *glua.LTable {
	one := func(f func(uint32) uint32) glua.LGFunction {
		return func(L *glua.LState) int {
			return push(L, glua.LNumber(int32(f(s.checkBits(L, 1)))))
		}
	}
	many := func(f func(a, b uint32) uint32) glua.LGFunction {
		return func(L *glua.LState) int {
			n := s.checkBits(L, 1)
			for i := 2; i <= L.GetTop(); i++ {
				n = f(n, s.checkBits(L, i))
			}
			return push(L, glua.LNumber(int32(n)))
		}
	}
	shift := func(f func(a uint32, n int) uint32) glua.LGFunction {
		return func(L *glua.LState) int {
			return push(L, glua.LNumber(int32(f(s.checkBits(L, 1), int(s.checkBits(L, 2)&31)))))
		}
	}
	return s.library([]entry{
		{"tobit", one(func(a uint32) uint32 { return a })},
		{"bnot", one(func(a uint32) uint32 { return ^a })},
		{"bswap", one(bits.ReverseBytes32)},
		{"band", many(func(a, b uint32) uint32 { return a & b })},
		{"bor", many(func(a, b uint32) uint32 { return a | b })},
		{"bxor", many(func(a, b uint32) uint32 { return a ^ b })},
		{"lshift", shift(func(a uint32, n int) uint32 { return a << n })},
		{"rshift", shift(func(a uint32, n int) uint32 { return a >> n })},
		{"arshift", shift(func(a uint32, n int) uint32 { return uint32(int32(a) >> n) })},
		{"rol", shift(bits.RotateLeft32)},
		{"ror", shift(func(a uint32, n int) uint32 { return bits.RotateLeft32(a, -n) })},
		{"tohex", s.bitToHex},
	})
}

// checkBits reads a number as 32 bits: it wraps around, and halves go to the even neighbour. Added
// to this constant, a number has its integer in the low bits of its fraction.
func (s *state) checkBits(L *glua.LState, i int) uint32 {
	return uint32(math.Float64bits(s.checkNumber(L, i) + 3<<51))
}

func (s *state) bitToHex(L *glua.LState) int {
	n, digits, format := s.checkBits(L, 1), int32(8), "%08x"
	if L.GetTop() >= 2 {
		digits = int32(s.checkBits(L, 2))
	}
	if digits < 0 {
		digits, format = -digits, "%08X"
	}
	digits = max(0, min(digits, 8))
	return push(L, glua.LString(fmt.Sprintf(format, n)[8-digits:]))
}
