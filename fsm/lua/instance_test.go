package lua_test

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/redoubtdb/redoubt/fsm/lua"
	"github.com/redoubtdb/redoubt/slotmap"
)

// newLibraryHost returns a host, and a function that replaces its only library.
func newLibraryHost(t *testing.T) (h *host, load func(code string)) {
	var libraries []slotmap.Library
	h = newHostWith(t, lua.NewEngine(func() []slotmap.Library { return libraries }, nil))
	return h, func(code string) {
		t.Helper()
		l, err := h.engine.Load([]byte("#!lua name=l\n" + code))
		if err != nil {
			t.Fatal(err)
		}
		libraries = []slotmap.Library{l}
	}
}

func TestCallsCostTheSameInAnyLibrary(t *testing.T) {
	allocations := func(functions int) float64 {
		h, load := newLibraryHost(t)
		load(fmt.Sprintf(`local all, seen, calls, upper = {}, {}, 0, ('').upper
			for i = 1, %d do
				all[i] = function() calls = calls + 1 seen.last = i return upper('x') .. calls end
				redis.register_function('f' .. i, function() return all[i]() end)
			end`, functions))
		return testing.AllocsPerRun(100, func() {
			if got := h.do("FCALL", "F1", "0"); got != bulk("X1") {
				t.Fatalf("got %q", got)
			}
		})
	}
	// The margin is for a state that is replaced meanwhile.
	if small, large := allocations(1), allocations(200); large > small+50 {
		t.Errorf("a call makes %v allocations among 200 functions, and %v alone", large, small)
	}
}

func TestCallsLeaveNothingInTheirLibrary(t *testing.T) {
	const library = `
		local n, t = 0, {3, 1, 2, name = 'a', inner = {}, [90000] = 'far'}
		local key = {}
		local keyed, only = {[key] = true}, {}
		key = nil
		local function counter() local c = 0 return function() c = c + 1 return c end end
		local count, letters = counter(), ('abc'):gmatch('.')
		local function show(v)
			if type(v) ~= 'table' then return tostring(v) end
			local s = getmetatable(v) and 'meta{' or '{'
			for k, x in pairs(v) do s = s .. show(k) .. '=' .. show(x) .. ' ' end
			return s .. '}'
		end
		redis.register_function('show', function() return show{n, t, keyed, count(), t[90000]} end)
		redis.register_function('change', function() %s end)`
	const want = "{1=0 2={1=3 2=1 3=2 name=a inner={} 90000=far } 3={{}=true } 4=1 5=far }"
	for _, change := range []string{
		"n = 1", "n, t = t, n", "local function f() n = 1 end f()", "count()",
		"t.name = 'b'", "t.name = nil", "t.new = 1", "t.inner.x, t.y = 1, 2", "function t:f() end",
		"t[1] = 9", "t[4] = 9", "t[90000] = nil", "t[80000] = 1", "next(keyed).x = 1",
		"rawset(t, 'name', 1)", "table.insert(t, 1, 9)", "table.remove(t, 1)", "table.sort(t)",
		"setmetatable(t, {})", "setmetatable({}, {__newindex = t}).x = 1",
		"loadstring('local t = ... t.name = 1')(t)", "for k in pairs(t) do t[k] = nil end",
		"coroutine.wrap(function() t.name = 1 coroutine.yield() end)()",
		"while next(t) do t[next(t)] = nil end", "t.name = 1 n = 1 error('x', 0)",
		"only.x = 1 assert(only.x == 1 and not only.y) only.y = 1", "assert(letters() == 'a')",
	} {
		h, load := newLibraryHost(t)
		load(fmt.Sprintf(library, change))
		for range 2 {
			got := h.do("FCALL", "change", "0")
			if got != "$-1\r\n" && !strings.HasPrefix(got, "-ERR x") {
				t.Errorf("%s: %q", change, got)
			}
			if got := h.do("FCALL", "show", "0"); got != bulk(want) {
				t.Errorf("after %s: %q", change, got)
			}
		}
	}
}

func TestReplacedLibraryIsNotCalled(t *testing.T) {
	h, load := newLibraryHost(t)
	for i, name := range []string{"f", "f", "g"} {
		load(fmt.Sprintf("redis.register_function('%s', function() return %d end)", name, i))
		if got, want := h.do("FCALL", name, "0"), fmt.Sprintf(":%d\r\n", i); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	if got := h.do("FCALL", "f", "0"); !strings.Contains(got, "Function not found") {
		t.Errorf("a function that is gone answers %q", got)
	}
}

func TestKilledCallLeavesNothingInItsLibrary(t *testing.T) {
	h, load := newLibraryHost(t)
	h.stop = new(atomic.Bool)
	h.engine.SetLog(func(int, string) { h.stop.Store(true) })
	load(`local t = {n = 0}
		redis.register_function('f', function(_, args)
			t.n = t.n + 1
			while args[1] do redis.log(redis.LOG_DEBUG, 'kill me') end
			return t.n
		end)`)
	if got := h.do("FCALL", "f", "0", "endless"); !strings.Contains(got, "killed") {
		t.Fatalf("got %q", got)
	}
	h.stop.Store(false)
	if got := h.do("FCALL", "f", "0"); got != ":1\r\n" {
		t.Errorf("got %q", got)
	}
}
