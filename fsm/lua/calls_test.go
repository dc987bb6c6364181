package lua_test

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/jepsen/redis"
	"github.com/redoubtdb/redoubt/jepsen/tier"
)

const libraryCalls = 5000 // random ones that are compared

// TestLibrariesAgainstRedis calls the libraries' functions with random arguments, most of which
// fit, here and in a real redis-server.
func TestLibrariesAgainstRedis(t *testing.T) {
	c, h := dial(t, redis.Redis7.Start(t, "--save", "").Addr), newHost(t)
	seed := tier.Seed(1)
	for i := range uint64(libraryCalls) {
		call := arguments{rand.New(rand.NewPCG(seed, i))}.call()
		script := showResults + "return show({pcall(" + call + ")}, 0)"
		if want, got := c.do(t, "EVAL", script, "0"), h.eval(script); got != want {
			t.Errorf("%s\nredis %.300q\n ours %.300q", call, want, got)
		}
	}
}

// showResults defines show, which prints a value with its type and all that is in it.
const showResults = `local function show(v, depth)
  if type(v) == "number" and v ~= v then return "nan" end
  if type(v) == "function" then return "function" end
  if type(v) ~= "table" then return type(v) .. ":" .. tostring(v) end
  local out = {}
  for k in pairs(v) do
    out[#out + 1] = show(k, depth + 1) .. "=" .. (depth < 5 and show(v[k], depth + 1) or "...")
  end
  table.sort(out) return "{" .. table.concat(out, ",") .. "}"
end
`

// arguments makes arguments for library functions.
type arguments struct{ *rand.Rand }

func (a arguments) oneOf(list ...string) string { return list[a.IntN(len(list))] }

func (a arguments) join(parts int, list ...string) string {
	return strings.Join(repeat(parts, func() string { return a.oneOf(list...) }), "")
}

// arg returns an argument of a kind.
func (a arguments) arg(kind byte) string {
	switch kind {
	case 'n':
		return a.oneOf("0", "1", "-1", "2", "3", "7", "10", "255", "256", "65536", "2^31", "2^32",
			"-2^31", "2^53",
			"2^63", "1e15", "1e100", "0.5", "-2.5", "1/3", "1/0", "-1/0", `"3"`, `"0x10"`,
			"1000000")
	case 's':
		return a.oneOf(`""`, `"a"`, `"abc"`, `"hello world"`, `"a,b,,c"`, `"key = val"`,
			`"(a(b)c)"`, `"\195\169"`, `"AbC"`,
			`"  12  "`, `"a.b*c"`, `"\n\t\"\\/"`, "12", "1.5")
	case 't':
		return a.oneOf("{}", "{1, 2, 3}", "{a = 1}", "{{}}", "{1, {2, {3}}}", `{"x", true, false}`,
			"{cjson.null}",
			`{a = {b = "c"}}`, "{3, 1, 2}", "{1.5, -0.25}", `{["1"] = 1}`)
	case 'p': // a pattern
		return "[=[" + strings.Join(repeat(a.IntN(5), func() string {
			return a.oneOf("a", ".", "%a", "%d", "%w", "%s", "[abc]", "[^abc]", "[%w_]", "%.", "b",
				"(", ")", "()", "%b()",
				"%f[%w]", "%1", "^", "$", "[a-c]", "[]]", "%p", "%u", "%x", "-", "%") + a.oneOf("",
				"", "", "*", "+", "-", "?")
		}), "") + "]=]"
	case 'r': // what string.gsub puts in
		return a.oneOf(a.arg('s'), `"%1"`, `"<%0>"`, `"%2"`, "{a = 1, b = false}", "string.upper",
			`"%"`)
	case 'f': // a format
		return `"` + strings.Join(repeat(1+a.IntN(2), func() string {
			return a.oneOf("", "x", "%%") + "%" +
				a.oneOf("", "", "-", "+", "0", " ", "+-", "-0") + a.oneOf("", "", "5", "12",
				"123") +
				a.oneOf("", "", ".0", ".3", ".", ".123") + a.join(1,
				strings.Split("diucxXoeEfgGqsy", "")...)
		}), "") + `"`
	case 'j':
		if a.IntN(2) == 0 {
			return a.oneOf(`'[1,2,3]'`, `'{"a":1,"b":[true,null]}'`, `'{"a":{"b":{}}}'`,
				`'[[],{}]'`, `'[1e2,-0.5]'`, `'{"a":1,"a":2}'`)
		}
		return "'" + a.join(1+a.IntN(6), "{", "}", "[", "]", ",", ":", `"a"`, `"b\\n"`, `"\\u0041"`,
			`"\\ud83d\\ude00"`, "1",
			"-1.5", "1e3", "0x1F", "01", "nan", "inf", "true", "false", "null", " ", "tru", "1.",
			".5", "-", "+1", "1e", "Infinity", `"`) + "'"
	case 'm': // MessagePack
		if a.IntN(2) == 0 {
			return "cmsgpack.pack(" + a.arg('a') + ", " + a.arg('a') + ")"
		}
		return fmt.Sprintf(`"\%d\%d\%d"`, a.IntN(256), a.IntN(256), a.IntN(256))
	case 'c': // a format of struct
		return `"` + a.join(1+a.IntN(4), "b", "B", "h", "H", "i", "I", "l", "L", "i3", "I8", "i16",
			"f", "d", "s", "x", "c2", "c0",
			"<", ">", "!", "!4", "!3", " ", "T") + `"`
	case 'd': // what struct unpacks, and from where
		return `"\1\2\3\0\5\6\7\8\9\255\11\12", ` + a.oneOf("1", "2", "5")
	}
	return a.oneOf(a.arg('n'), a.arg('s'), a.arg('t'), "nil", "true", "false", "cjson.null", "type")
}

// call returns a function with its arguments.
func (a arguments) call() string {
	function, kinds, _ := strings.Cut(a.oneOf(
		"string.find sp", "string.match sp", "string.find spna", "string.gsub spr",
		"string.gsub spsn", "string.format faa",
		"string.format fnn", "string.sub snn", "string.byte snn", "string.upper s",
		"string.lower s", "string.reverse s",
		"string.len s", "string.char nn", "cjson.encode a", "cjson.encode t", "cjson.decode j",
		"cjson.decode j",
		"cmsgpack.pack aa", "cmsgpack.unpack m", "cmsgpack.unpack_one mn",
		"cmsgpack.unpack_limit mnn", "struct.pack caa",
		"struct.pack cns", "struct.unpack cd", "struct.size c", "bit.band nn", "bit.bor nn",
		"bit.bxor nn", "bit.lshift nn",
		"bit.rshift nn", "bit.arshift nn", "bit.rol nn", "bit.ror nn", "bit.bnot n", "bit.bswap n",
		"bit.tobit n",
		"table.concat tsnn", "math.floor n", "math.ceil n", "math.abs n", "math.fmod nn",
		"math.modf n", "math.frexp n",
		"math.max nn", "math.min nn", "math.sqrt n", "math.ldexp nn", "tonumber sn", "select naa",
		"unpack tnn",
	), " ")
	for i := range len(kinds) {
		kind := kinds[i]
		// whose formats take nearly any string
		if a.IntN(12) == 0 && !strings.HasPrefix(function, "struct") {
			kind = 'a'
		}
		function += ", " + a.arg(kind)
	}
	return function
}
