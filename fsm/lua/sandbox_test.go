package lua_test

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/fsm/lua"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Errors that scripts may catch, where naive engines fall over.
func TestDepth(t *testing.T) {
	for _, tc := range []struct{ script, want string }{
		{"local function r() return r() + 1 end return pcall(r)", "$-1\r\n"},
		{"local function r(n) if n == 0 then return 0 end return 1 + r(n - 1) end return r(7000)",
			":7000\r\n"},
		{"local function r(n) return pcall(r, n + 1) end return r(0)", ":1\r\n"},
		{"local function f() table.sort({1, 2}, error) end for i = 1, 300 do pcall(f) " +
			"coroutine.resume(coroutine.create(f)) ;('x'):gsub('x', type):gsub('s', {}) " +
			"table.foreach({1}, type) end return pcall(type, 1)", ":1\r\n"},
		{"local t = {} t[1] = t return t", "-ERR reached lua stack limit\r\n"},
		{"local t = setmetatable({}, {}) getmetatable(t).__index = t return pcall(function() " +
			"return t.x end)", "$-1\r\n"},
		{"return loadstring('return ' .. ('('):rep(300) .. '1' .. (')'):rep(300)) == nil",
			":1\r\n"},
		{"return loadstring('return ' .. ('1+'):rep(100000) .. 'x') == nil", ":1\r\n"},
		{"return loadstring('return ' .. ('x.'):rep(100000) .. 'x') == nil", ":1\r\n"},
		{"return loadstring('local a = {' .. ('{},'):rep(30000) .. '}') == nil", ":1\r\n"},
		{"return loadstring(('if x then elseif y then end '):rep(5000)) ~= nil", ":1\r\n"},
		{"local s = 'local a = 0' for i = 1, 250 do s = s .. ' local a' .. i .. ' = 1' end " +
			"return loadstring(s) == nil", ":1\r\n"},
	} {
		if got := newHost(t).eval(tc.script); got != tc.want {
			t.Errorf("%s\n got %.300q\nwant %q", tc.script, got, tc.want)
		}
	}
}

// What one script does must not be visible to the next one in the same state.
func TestNothingLeaks(t *testing.T) {
	probe := `local out = {}
local function walk(name, t, depth)
  for k, v in pairs(t) do
    out[#out + 1] = name .. "." .. tostring(k) .. "=" .. type(v)
    if type(v) == "table" and v ~= _G and depth < 3 then
      walk(name .. "." .. tostring(k), v, depth + 1)
    end
  end
end
walk("_G", _G, 0)
out[#out + 1] = tostring(getmetatable("")) .. tostring(coroutine.running())
out[#out + 1] = collectgarbage("count")
return out`
	h := newHost(t)
	want := h.eval(probe)
	if !strings.Contains(want, "_G.redis.call=function") {
		t.Fatalf("the probe sees nothing: %q", want)
	}
	for _, script := range []string{
		"x = 1", "rawset(_G, 'x', 1)", "_G.x = 1", "string.x = 1", "string.format = nil",
		"redis.call = nil",
		"getmetatable('').__index = nil", "setmetatable(_G, {})", "setmetatable(string, nil)",
		"table.insert(redis, 1)",
		"table.sort(_G)", "KEYS = 1", "KEYS[1] = 'leak' ARGV.x = 1",
		"cjson.encode_max_depth(1) cjson.encode_sparse_array(true)",
		"math.randomseed(7)", "redis.setresp(3)", "loadstring('x = 1')()",
		"local t = {} t.t = t return t",
		"coroutine.wrap(function() coroutine.yield(1) end)()", "error('x')", "pcall(error, {})",
		"coroutine.yield()", "redis.call('nosuch')",
		"return function() end", "for k in pairs(_G) do pcall(rawset, _G, k, nil) end",
	} {
		h.eval(script)
		if got := h.eval(probe); got != want {
			t.Fatalf("%q is seen by the next script:\n%s\n%s", script, got, want)
		}
		if got := h.eval("return cjson.encode({{1}})"); got != bulk("[[1]]") {
			t.Fatalf("%q changes cjson for the next script: %q", script, got)
		}
	}
	h.eval("local function r() return r() + 1 end r()") // the next script gets a new state
	address := regexp.MustCompile(`\$\d+\r\ntable: 0x[0-9a-f]+`)
	got := h.eval(probe)
	if address.ReplaceAllString(got, "") != address.ReplaceAllString(want, "") {
		t.Fatalf("a stack overflow is seen by the next script:\n%s\n%s", got, want)
	}
}

// math.random differs from run to run, and follows the entry's generator.
func TestRandomFollowsTheEntry(t *testing.T) {
	const script = "return {math.random(1000000), math.random(1000000)}"
	h := newHost(t)
	h.rand = command.NewRand(5)
	first, second := h.eval(script), h.eval(script)
	h.rand = command.NewRand(5)
	if again := h.eval(script); first == second || again != first {
		t.Errorf("%q, %q; with the first seed again %q", first, second, again)
	}
}

// Readers run scripts at the same time as the applier.
func TestConcurrentStates(t *testing.T) {
	h := newHost(t)
	var wg sync.WaitGroup
	for g := range 8 {
		wg.Go(func() {
			own := *h
			own.rand = command.NewRand(uint64(g))
			for i := range 50 {
				script := fmt.Sprintf("local t = {} for i = 1, 50 do t[i] = i * %d end return "+
					"t[50] + %d", g, i%5)
				if got, want := own.eval(script), fmt.Sprintf(":%d\r\n", 50*g+i%5); got != want {
					t.Errorf("%s: %q, want %q", script, got, want)
					return
				}
			}
		})
	}
	wg.Wait()
}

func TestCompile(t *testing.T) {
	h := newHost(t)
	if err := h.engine.Compile([]byte("return 1")); err != nil {
		t.Error(err)
	}
	for script, want := range map[string]string{
		"return {": "ERR Error compiling script (new function): user_script:1: " +
			"unexpected symbol near '<eof>'",
		"#!js\nreturn 1": "ERR Unexpected engine in script shebang: #!js",
		"#!lua\nreturn = ": "ERR Error compiling script (new function): user_script:2: " +
			"unexpected symbol near '='",
	} {
		if err := h.engine.Compile([]byte(script)); err == nil || err.Error() != want {
			t.Errorf("%q: %v, want %s", script, err, want)
		}
	}
}

// A library logs when it is loaded, and not when its functions are called.
func TestLibraryLogsOnce(t *testing.T) {
	const code = "#!lua name=l\nredis.log(redis.LOG_NOTICE, 'loaded')\n" +
		"redis.register_function('f', function() redis.log(redis.LOG_VERBOSE, 'called', {}, 2) end)"
	var logged []string
	library := slotmap.Library{Name: "l", Code: slotmap.Text(code),
		Functions: []slotmap.Function{{Name: "f"}}}
	h := newHostWith(t, lua.NewEngine(func() []slotmap.Library {
		return []slotmap.Library{library}
	},
		func(level int, text string) { logged = append(logged, fmt.Sprint(level, " ", text)) }))
	if _, err := h.engine.Load([]byte(code)); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if got := h.do("FCALL", "f", "0"); got != "$-1\r\n" {
			t.Errorf("got %q", got)
		}
	}
	if want := []string{"2 loaded", "1 called 2", "1 called 2"}; !slices.Equal(logged, want) {
		t.Errorf("logged %q, want %q", logged, want)
	}
}
