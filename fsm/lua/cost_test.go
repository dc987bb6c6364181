package lua_test

import (
	"fmt"
	"runtime"
	"testing"
)

// costOf returns the allocations and bytes of one statement in a loop.
func costOf(t *testing.T, statement string) (allocations, bytes uint64) {
	const turns = 2000
	h := newHost(t)
	script := "local call = redis.call for i = 1, ARGV[1] do " + statement + " end return 1"
	h.eval(script, "1")
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	if got := h.eval(script, fmt.Sprint(turns)); got != ":1\r\n" {
		t.Fatalf("%s: %q", statement, got)
	}
	runtime.ReadMemStats(&after)
	return (after.Mallocs - before.Mallocs) / turns, (after.TotalAlloc - before.TotalAlloc) / turns
}

func TestArgumentsAndUnusedRepliesAreNotAllocated(t *testing.T) {
	least, _ := costOf(t, "call('exists', 'a')")
	for _, call := range []string{
		"call('exists', 'a', 'b', 'c', 1, 22, 333, 4.5)", "call('type', 'a')",
		"call('mget', 'a', 'b')",
	} {
		if n, _ := costOf(t, call); n > least+1 {
			t.Errorf("%s makes %d allocations, the simplest call %d", call, n, least)
		}
	}
}

func TestCoroutinesThatEndLeaveTheirThread(t *testing.T) {
	if _, n := costOf(t, "coroutine.wrap(function() end)()"); n > 2000 {
		t.Errorf("a coroutine takes %d bytes", n)
	}
}

func TestCoroutinesOfOneThreadAreDistinct(t *testing.T) {
	h := newHost(t)
	for range 2 {
		got := h.eval(`local get
			local a = coroutine.create(function(x) get = function() return x end end)
			local results = select('#', coroutine.resume(a, 'first'))
			local b = coroutine.create(function(...) coroutine.yield(select('#', ...)) end)
			local _, arguments = coroutine.resume(b, 'second', nil)
			return table.concat({results, arguments, get(), tostring(a == b), coroutine.status(a),
				coroutine.status(b), select(2, coroutine.resume(a))}, ' ')`)
		const want = "1 2 first false dead suspended cannot resume dead coroutine"
		if got != bulk(want) {
			t.Errorf("got %q", got)
		}
	}
}

// next(t) goes on where it last found a key. It must still find those that are stored before it.
func TestNextFindsKeysThatReturn(t *testing.T) {
	for _, store := range []string{
		"t.a = 1", "t['a' .. ''] = 1", "rawset(t, 'a', 1)", "t[1] = 1", "table.insert(t, 1)",
		"setmetatable(t, {}) t.a = 1 setmetatable(t, nil)", "t[1e6] = 1",
		"setmetatable({}, {__newindex = t}).a = 1",
	} {
		got := newHost(t).eval(`local t, n = {1, 2, a = 1, b = 2, c = 3, d = 4}, 0
			for i = 1, 4 do t[next(t)] = nil end
			assert(next(t) == 'c' and not getmetatable(t)) ` + store + `
			while next(t) do t[next(t)], n = nil, n + 1 end
			return n`)
		if got != ":3\r\n" {
			t.Errorf("after %s: %q keys", store, got)
		}
	}
}

// gopher-lua's compiler takes 20 KB for each function, so a script is not wrapped in a second one.
func TestShortScriptIsCompiledAsOneFunction(t *testing.T) {
	const scripts = 100
	h := newHost(t)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	for i := range scripts {
		if err := h.engine.Compile(fmt.Appendf(nil, "return ARGV[1] .. %d", i)); err != nil {
			t.Fatal(err)
		}
	}
	runtime.ReadMemStats(&after)
	if n := (after.TotalAlloc - before.TotalAlloc) / scripts; n > 32<<10 {
		t.Errorf("a script takes %d bytes to compile", n)
	}
}

func TestGuardsAreOutOfReach(t *testing.T) {
	got := newHost(t).eval(`return {type('@store'), type('\27@store'), ('@concat') .. 1}`)
	if want := "*3\r\n" + bulk("string") + bulk("string") + bulk("@concat1"); got != want {
		t.Errorf("got %q", got)
	}
}
