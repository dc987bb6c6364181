package lua_test

import (
	"fmt"
	"runtime"
	"runtime/debug"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/fsm/lua"
	"github.com/redoubtdb/redoubt/jepsen/tier"
)

// Whatever way a script takes to a library, and whatever it then tries: nothing of it is there for
// the next one.
func TestEscapes(t *testing.T) {
	h := newHost(t)
	for _, library := range []string{"redis", "string", "table", "math", "coroutine", "bit",
		"cjson", "cmsgpack", "struct", "_G"} {
		for _, reach := range []string{
			"%", "getmetatable(setmetatable({}, %))", "getmetatable(%) or %",
			"getmetatable(getmetatable(setmetatable({}, setmetatable({}, %))))",
			"(function() for _, v in pairs({%}) do return v end end)()", "select(2, next({%}))",
			"unpack({%})",
			"rawget({x = %}, 'x')", "setmetatable({}, {__index = %}).__index or %",
			"_G._G['%'] or %",
			"coroutine.wrap(function(x) return x end)(%)",
			"select(2, pcall(function() return % end))",
			"select(2, pcall(error, %))",
			"select(2, xpcall(function() error(%) end, function(e) return e end))",
			"loadstring('return ...')(%)", "getmetatable('') or %",
		} {
			table := strings.ReplaceAll(reach, "%", library)
			for _, change := range []string{
				"T.call = 1", "T['call'] = 1", "rawset(T, 'call', 1)", "T.x, T.call = 1, 2",
				"table.insert(T, 1)",
				"table.remove(T)", "table.sort(T)", "function T.call() end", "setmetatable(T, {})",
				"setmetatable(T, nil)",
				"for k in pairs(T) do T[k] = nil end", "table.foreach(T, function(k) T[k] = 1 end)",
				"setmetatable({}, {__newindex = T}).call = 1",
				"rawset(setmetatable({}, T), 'x', 1) getmetatable(setmetatable({}, T)).call = 1",
			} {
				script := "local T = " + table + " " + change + " return 'changed'"
				changed := h.engine.Sealed()
				reply := h.eval(script)
				if found := changed(); len(found) > 0 {
					t.Fatalf("%s\n(%q) changes what the next script sees: %v", script, reply, found)
				}
			}
		}
	}
}

// stackBytes is half of the largest stack: Go doubles a stack, and refuses to go above 10^9 bytes.
const stackBytes = 256 << 20

// Nothing that a script nests, however deep, may reach the end of Go's stack, which no program
// survives.
func TestStackIsBounded(t *testing.T) {
	defer debug.SetMaxStack(debug.SetMaxStack(stackBytes))
	for _, tc := range []struct{ script, want string }{
		{"cjson.encode_max_depth(2147483647) local t = {} t[1] = t return cjson.encode(t)",
			"excessive nesting (4001)"},
		{"cjson.encode_max_depth(2147483647) local t = {} t.a = t return cjson.encode(t)",
			"excessive nesting (4001)"},
		{"local j = cjson.new() j.encode_max_depth(1e9) local t = {} t[1] = t return j.encode(t)",
			"excessive nesting (4001)"},
		{"cjson.decode_max_depth(2147483647) return cjson.decode(('['):rep(1e7))",
			"too many nested data structures (4001)"},
		{"return cjson.decode(('{\"a\":'):rep(1e6))", "too many nested data structures (1001)"},
		{"return cmsgpack.unpack(('\\145'):rep(1e7))", "Bad data format"},
		{"local t = {} t[1] = t return #cmsgpack.pack(t)", ":17\r\n"},
		{"local t = {} t[1] = t return t", "reached lua stack limit"},
		{"return (('a'):rep(200001)):match(('a?'):rep(100001))", "pattern too complex"},
		{"return loadstring('return ' .. ('('):rep(198) .. 'x' .. (('+x'):rep(499) .. " +
			"')'):rep(198)) == nil", ":1\r\n"},
		{"return loadstring('return ' .. ('('):rep(198) .. 'x' .. (('.x'):rep(499) .. " +
			"')'):rep(198)) ~= nil", ":1\r\n"},
		{"return loadstring('return ' .. ('- '):rep(100000) .. 'x') == nil", ":1\r\n"},
		{"return loadstring('x = ' .. ('function() return '):rep(100000)) == nil", ":1\r\n"},
		{"return loadstring(('{'):rep(100000)) == nil", ":1\r\n"},
		{nested(`('x'):gsub('x', F)`), ":1\r\n"},
		{nested(`table.sort({1, 2}, F)`), ":1\r\n"},
		{nested(`tostring(setmetatable({}, {__tostring = F}))`), ":1\r\n"},
		{nested(`local _ = setmetatable({}, {__index = F}).x`), ":1\r\n"},
		{nested(`setmetatable({}, {__newindex = F})[1] = 1`), ":1\r\n"},
		{nested(`local _ = setmetatable({}, {__concat = F}) .. 'x'`), ":1\r\n"},
		{nested(`local _ = -setmetatable({}, {__unm = F})`), ":1\r\n"},
		{nested(`load(F)`), ":1\r\n"},
		{nested(`coroutine.wrap(function() F() end)()`), ":1\r\n"},
		{nested(`xpcall(error, F)`), ":1\r\n"},
	} {
		// The coroutines take 900 MB, and the budget of memory must not end them early.
		h := newHostWith(t, lua.NewEngineWithMemory(2<<30))
		if got := h.eval(tc.script); !strings.Contains(got, tc.want) {
			t.Errorf("%s\n got %.300q\nwant %q", tc.script, got, tc.want)
		}
	}
}

// The threads of pcall and of coroutines share one Go stack, so what they nest adds up.
func TestStackIsBoundedAcrossThreads(t *testing.T) {
	defer debug.SetMaxStack(debug.SetMaxStack(stackBytes))
	const script = `local thread, left, F = 0, 0
local o = setmetatable({}, {}) local mt = getmetatable(o)
local function begin() thread = thread + 1 left = (thread <= 8 and 7980 or 390) / %d F() end
F = function()
  left = left - 1
  if left > 0 then %s
  elseif thread < 100 then assert(pcall(begin))
  elseif thread < tonumber(ARGV[1]) then coroutine.wrap(begin)()
  else
    local _, why = loadstring('return ' .. ('('):rep(197) .. 'x' ..
      (('.a'):rep(500) .. ('%%x'):rep(500) .. ')'):rep(197))
    error(why) -- too complex only once it is compiled
  end
end
mt.__index, mt.__lt = F, F
begin()`
	for _, tc := range []struct {
		frames                   int // of Lua, for each call of F
		statement, threads, want string
	}{
		{2, "table.sort({1, 2}, F)", "200", "C stack overflow"},
		{2, "string.gsub('x', 'x', F)", "200", "C stack overflow"},
		{2, "string.gsub('x', 'x', o)", "200", "C stack overflow"},
		{1, "local _ = o.x", "200", "too complex"},
		{1, "local _ = o <= o", "200", "too complex"},
		{1, "F()", "201", "C stack overflow"},
	} {
		t.Run(tc.statement, func(t *testing.T) {
			got := newHost(t).eval(fmt.Sprintf(script, tc.frames, tc.statement), tc.threads)
			if !strings.Contains(got, tc.want) {
				t.Errorf("got %q, want %q", got[max(len(got)-200, 0):], tc.want)
			}
		})
	}
}

// nested returns a script in which a function calls itself by way of the statement, on all threads
// that pcall has.
func nested(statement string) string {
	return `local F, left = nil, 200 F = function() left = left - 1 if left > 0 then pcall(F) end ` +
		statement + ` end pcall(F) return 1`
}

// TestStop: a script that never ends by itself ends soon after it is told to, whatever it does, and
// says so.
func TestStop(t *testing.T) {
	const prologue = `local s, r = ('x'):rep(1e6) .. 'a', ('x'):rep(1e6) .. 'b' local t = {} t[s] = 1
local dead, holes, list = {}, {}, {} for i = 1, 2e4 do dead['k' .. i] = 1 holes[i] = 1 end
for i = 1, 2e4 - 1 do dead['k' .. i] = nil holes[i] = nil end for i = 1, 7000 do list[i] = i end
local function f() end local function many(...) return unpack(list) end
local texts = {} for i = 1, ARGV[1] do texts[i] = s end
local x = ('x'):rep(1e5) redis.call('BEGUN') `
	for _, work := range []string{
		"", "local x = 1", "repeat until false", "for i = 1, 1e18 do end",
		"for i = 1, math.huge do end",
		"pcall(error)", "pcall(function() while true do end end)", "redis.call('exists', 'k')",
		"redis.call('set', 'k', 1)",
		"coroutine.wrap(function() while true do end end)()",
		"pcall(coroutine.wrap(function() while true do end end))",
		"local c = coroutine.wrap(function() while true do coroutine.yield() end end) while true " +
			"do c() end",
		"xpcall(function() while true do end end, function() while true do end end)",
		"local function f() return f() end return f()", "loadstring('return 1')",
		"tostring(setmetatable({}, {__tostring = function() while true do end end}))",
		"table.sort({1, 2, 3}, function() while true do end end)",
		"('x'):gsub('x', function() while true do end end)",
		"string.find(string.rep('a', 60), string.rep('a?', 60) .. string.rep('a', 60))",
		"string.gsub(string.rep('a', 60), string.rep('a?', 60) .. string.rep('a', 60), '')",
		"string.find(string.rep('a', 50000), string.rep('.-', 20) .. 'b')",
		"string.rep('a', 100000):match('(a*)*b')",
		"s:find('^[' .. ('y'):rep(1e6) .. 'x]*c')", `cjson.encode(('\1'):rep(1e8))`,
		"table.insert({}, -1e12, 1)", "string.rep('x', 100)", "string.rep('x', 1e7)",
		// These take the longer the longer strings and lists are.
		"local _ = s == r", "local _ = s ~= r", "local _ = s < r", "local _ = s >= r",
		"if s == r then return end",
		"local _ = t[s]", "t[s] = 1", "local _ = rawget(t, s)", "rawset(t, s, 1)",
		"local _ = rawequal(s, r)",
		"next(t, s)", "for _ in pairs(t) do end", "local _ = ({[r] = 1})[r]",
		"pcall(error, s, 1)", "pcall(function() error(s) end)",
		"pcall(function() return _G[s] end)",
		"('a'):gsub('a', t) local _ = ('a'):find(s, 1, true)", "s:find(r, 1, true)", "s:match(r)",
		"tonumber(s)",
		"s:byte(1)", "table.sort({s, r})", "s:lower()", "redis.sha1hex(s)",
		"redis.call('exists', s)", "loadstring(s)",
		"pcall(cjson.decode, '[' .. s)", "cjson.encode(s)", "cmsgpack.unpack(cmsgpack.pack(s))",
		"pcall(struct.pack, s)", "s:format()",
		"cjson.encode(dead)", "cmsgpack.pack(dead)", "cmsgpack.pack(holes)", "table.maxn(holes)",
		"table.foreach(dead, type)", "for _ in pairs(dead) do end", "next(holes)", "f(1, many(1))",
		"local function g(...) f(...) end g(many(1))",
		"local function r(n) if n == 0 then return many(1) end return 1, r(n - 1) end r(3000)",
		"local function r(n) if n == 0 then return many(1) end return select(1, r(n - 1)) end " +
			"r(3000)",
		// These call library functions, so no instruction runs meanwhile.
		"table.foreach(texts, string.find)", "table.foreachi(texts, string.find)",
		"s:gsub('', setmetatable(list, {__index = table.maxn}))", "load(math.random)",
		// These leave garbage.
		"local _ = x .. 'y'", "pcall(error, x .. 'y')", "pcall(function() return _G[x] end)",
		"local t = {} t.a = t",
	} {
		t.Run(work, func(t *testing.T) {
			texts := "0" // making them is slow
			if strings.Contains(work, "texts") {
				texts = "1e5"
			}
			mustStop(t, prologue+"while true do "+work+" end", texts)
		})
	}
}

// A single call of a library function can be stopped too, however long it would take.
func TestStopInOneCall(t *testing.T) {
	for call, prologue := range map[string]string{
		// For Go's search the last eight letters have the same hash as eight times x.
		"s:find(x)":           "local x = ('x'):rep(4e6) local s, x = x .. x, x .. 'ayzhdear'",
		"math.max(unpack(t))": "local z, t = ('0'):rep(4e6), {} for i = 1, 7000 do t[i] = z end",
		"table.maxn(t)": `local t = {} for i = 1, 6e4 do t[5e6 + i] = 1 end
			for i = 1, 6e3 do t[i * 100] = 1 t[i * 100 - 100] = nil end table.remove(t)`,
	} {
		t.Run(call, func(t *testing.T) {
			mustStop(t, prologue+" redis.call('BEGUN') while true do "+call+" end")
		})
	}
}

// Each store passes the nils behind a table's end, and a reply or "..." may leave very many there.
// So table.sort must stop while it stores its result: here the kill comes in its last comparison.
func TestStopWhileStoring(t *testing.T) {
	mustStopWithin(t, "table.sort({0, 0}, redis.log)")
}

// An error passes nested calls of coroutine.wrap with no instruction in between, and each copies
// its text.
func TestStopAtTheEndOfACoroutine(t *testing.T) {
	mustStopWithin(t, "coroutine.wrap(function() return redis.log(0, 0) end)()")
}

// mustStopWithin kills a call when it logs. It must not get to the next line.
func mustStopWithin(t *testing.T, call string) {
	t.Helper()
	h := newHost(t)
	h.stop = new(atomic.Bool)
	h.engine.SetLog(func(int, string) { h.stop.Store(true) })
	got := h.eval(call + "\nreturn 1")
	if !strings.HasPrefix(got, "-ERR Script killed") || !strings.Contains(got, "@user_script:1.") {
		t.Errorf("got %q", got)
	}
}

// A long text is found behind places that have only its beginning.
func TestFindLongText(t *testing.T) {
	got := newHost(t).eval(`local x = ('x'):rep(300) local s = 'a' .. x .. 'b' .. x .. 'xc'
		return table.concat({tostring(s:find(x .. 'd')), s:find(x .. 'c', 2)}, ' ')`)
	if got != bulk("nil 304 604") {
		t.Errorf("got %q", got)
	}
}

// mustStop tells a script to stop once it has called BEGUN.
func mustStop(t *testing.T, script string, args ...string) {
	t.Helper()
	h := newHost(t)
	h.stop, h.begun = new(atomic.Bool), make(chan struct{})
	reply := make(chan string, 1)
	go func() { reply <- h.eval(script, args...) }()
	<-h.begun
	select {
	case got := <-reply:
		t.Fatalf("it ended by itself: %.200q", got)
	case <-time.After(5 * time.Millisecond): // nothing tells that a loop has begun
	}
	h.stop.Store(true)
	select {
	case got := <-reply:
		if !strings.HasPrefix(got, "-ERR Script killed by user with SCRIPT KILL...") {
			t.Errorf("reply %.200q", got)
		}
	case <-time.After(20 * time.Second):
		t.Fatal("it goes on")
	}
}

// TestMemory: a script that takes more and more memory, or makes others take it, ends by itself,
// and no pcall catches that.
func TestMemory(t *testing.T) {
	fields := make([]string, 100)
	for i := range fields {
		fields[i] = "t.f" + strconv.Itoa(i) + " = 1"
	}
	for _, work := range []string{
		"local s = 'x' while true do s = s .. s end", "return string.rep('x', 1e10)",
		"while true do pcall(string.rep, 'x', 1e10) end",
		"return ('x'):rep(1000):gsub('', ('y'):rep(1000000))",
		"return table.concat(keys, ('y'):rep(1e6))",
		"for i = 1, 7000 do keys[i] = x end return ('%s'):rep(7000):format(unpack(keys))",
		"local t = {} while true do t[#t + 1] = {} end", "local t = {} while true do t = {t} end",
		"local t = {} while true do t[#t + 1] = ('x'):rep(1e7) end",
		"while true do kept[#kept + 1] = {unpack(keys)} end",
		"setmetatable({}, {})[60000000] = 1", "setmetatable({[60000000] = 1}, {})",
		"local function f(n) return n > 0 and {[25000] = f(n - 1)} end f(900)",
		"setmetatable({[2200000] = 1, [4400000] = 1}, {})",
		"table.insert(setmetatable({}, {}), 60000000, 1)",
		"rawset(setmetatable({}, {}), 60000000, 1)",
		"local f while true do local g = f f = function() return g end end",
		"local co = {} while true do co[#co + 1] = coroutine.create(function() end) end",
		"local t = {} for i = 1, 1e9 do t[i + 0.5] = i end",
		"local t = {1} for i = 1, 40 do t = {t, t} end return t",
		"local t = {1} for i = 1, 40 do t = {t, t} end return cjson.encode(t)",
		"kept = redis.call('srandmember', 's', -3000000)",
		"kept = redis.call('hrandfield', 'h', -3000000, 'withvalues')",
		"kept = redis.call('mget', unpack(keys))", "kept = redis.call('lrange', 'l', 0, -1)",
		"for i = 1, 7000 do keys[i] = x end redis.call('exists', unpack(keys))",
		"redis.setresp(3) kept = redis.call('zrandmember', 'z', -1000000, 'withscores')",
		"while true do kept[#kept + 1] = redis.call('get', 'k') end",
		"for i = 1, 1e9 do local t = {} t.a = i kept[i] = t end",
		"for i = 1, 1e9 do kept['a' .. i] = i end",
		"for i = 1, 1e9 do kept = {a = kept} kept.b = 1 kept.c = 2 end",
		"for i = 1, 1e9 do local t = {kept} kept = t " + strings.Join(fields, " ") + " end",
		"x = x:rep(8) local function f(n) " +
			"return (x .. n):gsub('.$', function() return f(n + 1) end) end f(1)",
		"local sort = table.sort setmetatable(kept, {})[1e6] = 1 " +
			"local function f() sort(kept, f) end f()",
		"x = x:rep(10) while true do kept[#kept + 1] = redis.error_reply(x) end",
		"x = x:rep(200) while true do local co = coroutine.create(function() error(x) end) " +
			"kept[#kept + 1] = {coroutine.resume(co)} end",
		"local function all(...) return arg end local function f(n, ...) " +
			"if n > 0 then return f(n - 1, " + strings.Repeat("1, ", 100) + "...) end " +
			"while true do kept[#kept + 1] = all(...) end end f(800)",
	} {
		t.Run(work, func(t *testing.T) {
			const budget = 64 << 20
			h := newHostWith(t, lua.NewEngineWithMemory(budget))
			long := strings.Repeat("x", 10_000)
			for i := range 1000 {
				h.do("SADD", "s", long+strconv.Itoa(i))
				h.do("HSET", "h", strconv.Itoa(i), long)
				h.do("RPUSH", "l", long+long+long+long+long+long+long)
			}
			h.do("SET", "k", long)
			h.do("ZADD", "z", "1", "a")
			var before, after runtime.MemStats
			runtime.GC() // garbage is room for the script
			runtime.ReadMemStats(&before)
			got := h.eval("local x, kept, keys = ('x'):rep(1e5), {}, {} for i = 1, 7000 do " +
				"keys[i] = 'k' end " + work)
			runtime.ReadMemStats(&after)
			if !strings.Contains(got, "exceeded its budget of memory") {
				t.Errorf("reply %.200q", got)
			}
			if used := after.TotalAlloc - before.TotalAlloc; used > 10*budget {
				t.Errorf("%d MB were allocated", used>>20)
			}
		})
	}
}

// TestSizesAreNotBelieved: a length that data claim to have is no reason to take memory.
func TestSizesAreNotBelieved(t *testing.T) {
	h := newHost(t)
	for _, head := range []string{`\221\127\255\255\255`, `\223\127\255\255\255`,
		`\219\127\255\255\255`} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		got := h.eval(`return cmsgpack.unpack("` + head + `" .. ("\1"):rep(1000))`)
		runtime.ReadMemStats(&after)
		used := (after.TotalAlloc - before.TotalAlloc) >> 20
		if !strings.Contains(got, "Missing bytes") || used > 10 {
			t.Errorf("%s: %d MB for %.100q", head, used, got)
		}
	}
}

// TestLongArgumentsAreNotCopied: neither for a result that cannot fit, nor to read a few bytes.
func TestLongArgumentsAreNotCopied(t *testing.T) {
	for work, want := range map[string]string{
		"return ('%q'):format(s)":                                 "budget of memory",
		"for i = 1, 50 do cmsgpack.unpack_one(s, i) end return 1": ":1\r\n",
	} {
		const budget = 4 << 20
		h := newHostWith(t, lua.NewEngineWithMemory(budget))
		h.eval("return 1")
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		got := h.eval(`local s = ('\0'):rep(2e6) ` + work)
		runtime.ReadMemStats(&after)
		used := after.TotalAlloc - before.TotalAlloc
		if !strings.Contains(got, want) || used > budget {
			t.Errorf("%s: %d MB for %.100q", work, used>>20, got)
		}
	}
}

// The words of a long first line would take many times its size.
func TestLongShebangIsNotTakenApart(t *testing.T) {
	e, code := newHost(t).engine, []byte("#!lua"+strings.Repeat(" a", 3<<20)+"\nreturn 1")
	for name, refuses := range map[string]func() bool{
		"script":  func() bool { return e.Compile(code) != nil },
		"flags":   func() bool { return !e.ReadOnly(code) },
		"library": func() bool { _, err := e.Load(code); return err != nil },
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		refused := refuses()
		runtime.ReadMemStats(&after)
		if used := int(after.TotalAlloc - before.TotalAlloc); !refused || used > 2*len(code) {
			t.Errorf("%s: %d MB, refused: %t", name, used>>20, refused)
		}
	}
}

// TestForgedErrorIsNotTakenApart: a script can raise a long text that looks like gopher-lua's.
func TestForgedErrorIsNotTakenApart(t *testing.T) {
	const budget = 16 << 20
	h := newHostWith(t, lua.NewEngineWithMemory(budget))
	h.eval("return 1")
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	got := h.eval(`loadstring('f()', '')
		pcall(error, '\27' .. redis.sha1hex('f()') .. ':0: ' .. ('a '):rep(2e6), 0) return 1`)
	runtime.ReadMemStats(&after)
	if used := after.TotalAlloc - before.TotalAlloc; got != ":1\r\n" || used > budget {
		t.Errorf("%d MB for %.100q", used>>20, got)
	}
}

// TestMemoryDoesNotAddUp: what a large script leaves behind is no room for the next one.
func TestMemoryDoesNotAddUp(t *testing.T) {
	h := newHostWith(t, lua.NewEngineWithMemory(64<<20))
	var first, last runtime.MemStats
	for i := range 6 {
		h.eval("local t = {} while true do t = {t} end")
		if runtime.ReadMemStats(&last); i == 0 {
			first = last
		}
	}
	if last.HeapSys > 2*first.HeapSys {
		t.Errorf("%d MB after one script, %d MB after six", first.HeapSys>>20, last.HeapSys>>20)
	}
}

// monkey calls everything that scripts can reach with everything, keeps what it gets, and tries to
// change it.
const monkey = `
local libraries = {_G, redis, string, table, math, coroutine, bit, cjson, cmsgpack, struct}
local pool = {unpack(libraries)}
pool[#pool + 1] = cjson.null
local function add(v)
  if v ~= nil then pool[#pool < 400 and #pool + 1 or math.random(400)] = v end
end
for _, v in ipairs({0, -1, 1, 2.5, 1e9, 1e308, -1e308, 0/0, 1/0, 2^53, true, false, '', 'x',
  'call', '%s', '%99.99f', '(a*)*b', '^.-$', '%b()', '%1', ('x'):rep(1e5), '{"a":[1]}', '[[[',
  '\145\1', '<i4', 'set', 'get', 'k', 'mget', 'keys', '*', 'return ...', 'i8c0', '__index',
  '__metatable', 'LREM'}) do add(v) end
add(function(...) return ... end) add(function() return redis end)
add(function(...) add(...) return #pool end)
add(coroutine.create(function(...) while true do add(coroutine.yield(...)) end end))
add({}) add({1, 2, 3}) add(setmetatable({}, {}))
for _, name in ipairs({'__index', '__newindex', '__call', '__eq', '__lt', '__le', '__concat',
  '__tostring', '__len', '__unm', '__add', '__metatable', '__mode', '__gc'}) do
  add(setmetatable({}, {[name] = function(...) add(...) return ... end}))
  add(setmetatable({}, {[name] = redis}))
end
local function any() return pool[math.random(#pool)] end
local functions = {}
for _, library in ipairs(libraries) do
  local names = {}
  for name, f in pairs(library) do if type(f) == 'function' then names[#names + 1] = name end end
  for _, name in ipairs(names) do functions[#functions + 1] = library[name] end
end
for _ = 1, 400 do
  local f = math.random(10) > 1 and functions[math.random(#functions)] or any()
  local got = {pcall(f, unpack({any(), any(), any(), any()}, 1, math.random(0, 4)))}
  for i = 2, math.min(#got, 5) do add(got[i]) end
  local t, k, v = any(), any(), any()
  pcall(function() t[k] = v end) pcall(function() t.call = v end) pcall(rawset, t, k, v)
  pcall(function()
    add(getmetatable(t)) add(t[k]) add(t .. v) add(t == v) add(t < v) add(t <= v)
    add(-t) add(t + v) add(#t) add(t(k, v))
  end)
end
return #pool`

// Chance calls the sandbox's functions: nothing may change for the next script, break the engine,
// or take long.
func TestMonkey(t *testing.T) {
	h := newHostWith(t, lua.NewEngineWithMemory(32<<20))
	first := tier.Seed(1)
	for seed := first; seed < first+uint64(tier.Scaled(150)); seed++ {
		h.rand = command.NewRand(seed)
		changed := h.engine.Sealed()
		start := time.Now()
		stop := new(atomic.Bool)
		h.stop = stop
		enough := time.AfterFunc(200*time.Millisecond, func() { stop.Store(true) })
		got := h.eval(monkey)
		enough.Stop()
		h.stop = nil
		if strings.Contains(got, "internal error") {
			t.Errorf("seed %d: %q", seed, got)
		}
		if took := time.Since(start); took > 20*time.Second { // it was told to end
			t.Errorf("seed %d took %s: %.200q", seed, took, got)
		}
		if strings.Contains(got, "exceeded") || strings.Contains(got, "killed") {
			continue // the engine has dropped the state
		}
		if found := changed(); len(found) > 0 {
			t.Fatalf("seed %d (%.200q) changes what the next script sees: %v", seed, got, found)
		}
	}
}

// functions returns a program with n functions, n being some thousands.
func functions(n int) string {
	const part = 1000
	return strings.Repeat("do "+strings.Repeat("x = function() end ", part)+"end ", n/part)
}

// A script stays compiled: what it then takes follows its text, and so does what compiling takes.
func TestMemoryOfCompiledScripts(t *testing.T) {
	h := newHost(t)
	var before, after runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&before)
	text := 0
	for i := range 5 {
		script := functions(5000) + "return " + strconv.Itoa(i)
		text += len(script)
		if err := h.engine.Compile([]byte(script)); err != nil {
			t.Fatal(err)
		}
	}
	runtime.GC()
	runtime.ReadMemStats(&after)
	if kept := int(after.HeapAlloc) - int(before.HeapAlloc); kept > 100*text {
		t.Errorf("%d KB of scripts keep %d MB", text>>10, kept>>20)
	}
	if err := h.engine.Compile([]byte(functions(50_000))); err == nil {
		t.Error("50,000 functions are compiled")
	}
	runtime.KeepAlive(h)
}

// A chain a .. b .. c keeps the names of its operands once, and not for each link.
func TestMemoryOfCompiledChains(t *testing.T) {
	h := newHost(t)
	script := "local a " + strings.Repeat("a = a"+strings.Repeat("..a", 49)+" ", 300)
	before := lua.LiveBytes()
	if err := h.engine.Compile([]byte(script)); err != nil {
		t.Fatal(err)
	}
	if kept := lua.LiveBytes() - before; kept > 150*len(script) {
		t.Errorf("%d KB of script keep %d KB", len(script)>>10, kept>>10)
	}
	runtime.KeepAlive(h)
}

// Short sources whose compiling would take minutes are refused, or compiled in time.
func TestCompilingIsBounded(t *testing.T) {
	nested := func(first, operand string) string {
		return "return " + strings.Repeat("(",
			90) + first + strings.Repeat(strings.Repeat(operand, 499)+")", 90)
	}
	var functions, constants strings.Builder
	for i := range 90 {
		fmt.Fprintf(&functions, "function f%d() local a0", i)
		for j := 1; j < 150; j++ {
			fmt.Fprintf(&functions, ", a%d", j)
		}
		functions.WriteString(" ")
	}
	for i := range 16_000 {
		fmt.Fprintf(&constants, "f(%d) ", i)
	}
	h := newHost(t)
	for name, source := range map[string]string{
		"sums": nested("x", "+x"), "negations": nested("x", "- -x"), "fields": nested("x", ".x"),
		"choices":   nested("x", " and x"),
		"variables": functions.String() + strings.Repeat("x() ", 200_000),
		"constants": constants.String() + strings.Repeat("f(15999) ", 80_000),
		"subnormal": "return ((((x" + strings.Repeat(strings.Repeat("+5e-324", 499)+")", 4),
	} {
		start := time.Now()
		err := h.engine.Compile([]byte(source))
		if took := time.Since(start); took > 20*time.Second {
			t.Errorf("%s: %d bytes took %s (%v)", name, len(source), took, err)
		}
	}
}
