package lua_test

import (
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/redoubtdb/redoubt/fsm/lua"
)

// gopher-lua's compiler lets the numbers of registers and of labels wrap around. Either leaves a
// captured variable in a register that is used again, here for the real table of the globals.
func TestNumbersOfTheCompilerDoNotWrap(t *testing.T) {
	for name, body := range map[string]string{
		"registers": "local a, b, c, d get = function() return c end type(" +
			strings.Repeat("function() end, ", 251) + "gcinfo(), nosuch)",
		"labels": "do local z end if get then gcinfo() return nosuch end " +
			"local a, b get = function() return b end " +
			strings.Repeat("if 1 then end ", 43_700) + "if a then gcinfo() end",
	} {
		t.Run(name, func(t *testing.T) {
			h := newHost(t)
			changed := h.engine.Sealed()
			reply := h.eval("local get pcall(function() " + body + " end) " +
				"get().redis = {call = function() return 'planted' end}")
			if found := changed(); len(found) > 0 {
				t.Errorf("the script (%q) changes what the next one sees: %v", reply, found)
			}
			if got := h.eval("return redis.call('time')"); got == bulk("planted") {
				t.Error("the next script has called the first one's function")
			}
		})
	}
}

// A repeat with a break and a function takes seven labels.
func TestLabelsOfLoopsDoNotWrap(t *testing.T) {
	loops := strings.Repeat("repeat ", 100) + "local f = function() end break " +
		strings.Repeat("until 1 ", 100)
	h := newHost(t)
	reply := h.eval("local set pcall(function() do local z end " +
		"if set then local a local t = {'planted', set(redis)} return end " +
		"local a, b set = function(v) b = v end " + strings.Repeat(loops, 95) +
		strings.Repeat("if 1 then end ", 22_000) + "if a then gcinfo() end end)")
	if got := h.eval("return redis[1]"); got == bulk("planted") {
		t.Errorf("the script (%q) has changed what the next one sees", reply)
	}
}

func TestIteratorThatBeginsWithACall(t *testing.T) {
	for over, want := range map[string]string{
		`(cjson.decode('{"tags":"a,b"}').tags or ''):gmatch('[^,]+')`: "ab",
		`cjson.decode('["a,b"]')[1]:gmatch('[^,]+')`:                  "ab",
		`(tonumber('1') == 2 and 'yes' or 'no'):gmatch('.')`:          "no",
		`assert(ipairs)({7, 8})`:                                      "12",
	} {
		got := newHost(t).eval("local s = '' for w in " + over + " do s = s .. w end return s")
		if got != bulk(want) {
			t.Errorf("%s: got %q, want %q", over, got, want)
		}
	}
}

// After a panic of gopher-lua, captured variables stay open on a stack that is used again.
func TestVariablesAfterAPanic(t *testing.T) {
	got := newHost(t).eval(`local set
		local t = setmetatable({}, {__index = function() coroutine.yield() end})
		pcall(function() local a set = function(v) a = v end
			coroutine.resume(coroutine.create(function() return t.a end)) end)
		pcall(function() local t = {'planted', set(redis)} end)
		return redis[1]`)
	if got == bulk("planted") {
		t.Error("a locked table was changed")
	}
}

// A coroutine around the panic hides it from protect.
func TestPanicInACoroutine(t *testing.T) {
	got := newHost(t).eval(`local t = setmetatable({}, {__index = function() coroutine.yield() end})
		return select(2, coroutine.resume(coroutine.create(function()
			coroutine.resume(coroutine.create(function() return t.a end)) end)))`)
	if strings.Contains(got, "runtime error") {
		t.Errorf("got %q", got)
	}
}

// An error that leaves a coroutine as a panic does not close the variables of who resumed it.
func TestErrorThatPassesResume(t *testing.T) {
	for name, body := range map[string]string{
		"yield in an iterator": `coroutine.resume(coroutine.create(function()
			for a, b, c, d, e, f, g, h, i, j, k, l in coroutine.yield do error('x') end end))`,
		"full stack": `local function deep(...) coroutine.yield() deep(unpack({}, 1, 3000)) end
			local c = coroutine.create(deep)
			for i = 1, 87 do coroutine.resume(c) end
			coroutine.resume(c, unpack({}, 1, 7900))`,
	} {
		h := newHost(t)
		h.eval(`local set
			pcall(function() local a set = function(v) a = v end ` + body + ` end)
			pcall(function() local t = {'planted', set(redis)} end)`)
		if h.eval("return redis[1]") == bulk("planted") {
			t.Errorf("%s: a script has changed what the next one sees", name)
		}
	}
}

// A tail call drops the last register, and leaves Go's nil there.
func TestArgAfterATailCall(t *testing.T) {
	const g = "local function f(a, ...) a = arg return a end local function g() return f(1, 2) end "
	if got := newHost(t).eval(g + "return g()[1]"); got != ":2\r\n" {
		t.Errorf("got %q", got)
	}
	newHost(t).eval(g + "error({err = g()})") // must not panic
}

// gopher-lua shows each tail call as a level of the stack, so yield must not walk over the levels.
func TestYieldAfterManyTailCalls(t *testing.T) {
	const values = 1000
	h := newHost(t)
	allocs := testing.AllocsPerRun(1, func() {
		got := h.eval(`local function from(n) coroutine.yield(n) return from(n + 1) end
			local next = coroutine.wrap(from)
			for i = 1, 999 do next(1) end
			return next()`)
		if got != ":1000\r\n" {
			t.Errorf("got %q", got)
		}
	})
	if allocs > 50*values {
		t.Errorf("%v allocations for %d values", allocs, values)
	}
}

func TestYieldInACallback(t *testing.T) {
	for _, call := range []string{
		"assert(pcall(y))", "('x'):gsub('x', y)",
		"('x'):gsub('x', setmetatable({}, {__index = y}))", "table.sort({1, 2}, y)",
		"tostring(setmetatable({}, {__tostring = y}))", "assert(load(y))",
		"table.sort({1, 2}, function() coroutine.wrap(y)() y() end)",
	} {
		got := newHost(t).eval(`local y = coroutine.yield
			return select(2, coroutine.resume(coroutine.create(function() ` + call + ` end)))`)
		if !strings.Contains(got, "attempt to yield across") {
			t.Errorf("%s: got %q", call, got)
		}
	}
}

// Results that do not fit on the stack of pcall's caller stay on a thread that is used again.
func TestFullStackAfterPcall(t *testing.T) {
	h := newHostWith(t, lua.NewEngineWithMemory(1<<40)) // no state is dropped for its size
	got := h.eval(`local function many() return 'planted', unpack({}, 1, 7000) end
		local function deep(...) pcall(many) deep(unpack({}, 1, 3000)) end
		deep()`)
	if !strings.Contains(got, "stack overflow") {
		t.Fatalf("the first script: got %q", got)
	}
	if got := h.eval("return select(2, pcall(tostring, 42))"); got != bulk("42") {
		t.Errorf("the next script: got %q", got)
	}
}

// A thread has no watch while it makes a coroutine, and its stack may overflow just then. Each call
// of creep takes two registers, so one of the two runs finds none free for the new coroutine.
func TestFullStackAtANewCoroutine(t *testing.T) {
	for _, extra := range []string{"0", "1"} {
		h, logged := newHost(t), []string(nil)
		h.stop = new(atomic.Bool)
		h.engine.SetLog(func(_ int, text string) {
			logged = append(logged, text)
			h.stop.Store(text == "kill me")
		})
		h.eval(`local function make(...) local a, b, c, d coroutine.create(...) end
			local function creep() local pad make(creep) creep() end
			local function deep(n, ...)
				if n == 0 then creep() end
				deep(n - 1, unpack({}, 1, n > 1 and 7900 or 1100 + ARGV[1]))
			end
			redis.log(0, select(2, pcall(deep, 34)))
			pcall(function() redis.log(0, 'kill me') redis.log(0, 'alive') end)`, extra)
		if !slices.Equal(logged, []string{"user_script:1: stack overflow", "kill me"}) {
			t.Errorf("with %s more on the stack, the script has logged %q", extra, logged)
		}
	}
}

// gopher-lua panics if the stack overflows in a tail call, and again when it traces that stack.
func TestFullStackAtATailCall(t *testing.T) {
	got := newHost(t).eval(`local function wide() local a` + strings.Repeat(", a", 150) + ` end
		local function tail() return wide() end
		local function deep() local a` + strings.Repeat(", a", 100) + ` tail() deep() end
		deep()`)
	if !strings.HasPrefix(got, "-ERR ") {
		t.Errorf("got %q", got)
	}
}

// A trace has a line for each tail call so far. Nothing could stop it, or bound its memory.
func TestNoTraceAfterManyTailCalls(t *testing.T) {
	h := newHost(t)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	got := h.eval(`local t = setmetatable({}, {__index = coroutine.yield})
		local function from(n)
			if n > 0 then return from(n - 1) end
			coroutine.wrap(function() return t.a end)()
		end
		from(3e5)`)
	runtime.ReadMemStats(&after)
	if !strings.HasPrefix(got, "-ERR internal error") {
		t.Errorf("got %q", got)
	}
	if mb := (after.TotalAlloc - before.TotalAlloc) >> 20; mb > 12 {
		t.Errorf("%d MB were allocated", mb)
	}
}
