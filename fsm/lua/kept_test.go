package lua_test

import (
	"fmt"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/redoubtdb/redoubt/fsm/lua"
)

// Scripts that end leave their values in ever fewer nested calls, so that none overwrites what the
// one before has left.
func TestEndedScriptsKeepNoMemory(t *testing.T) {
	const budget = 64 << 20
	long := strings.Repeat("x", 2e6)
	for value, arg := range map[string]string{
		"('x'):rep(2e6)":                       "",
		"ARGV[2]":                              long,
		"redis.call('GET', 'k')":               "",
		"{} for i = 1, 1e5 do v[i] = true end": "",
	} {
		h := newHostWith(t, lua.NewEngineWithMemory(budget))
		h.do("SET", "k", long)
		script := "local v = " + value + " local function f(n) if n > 0 then f(n - 1) end " +
			"return v end f(tonumber(ARGV[1])) return 1"
		before := lua.LiveBytes()
		for depth := 100; depth > 0; depth-- {
			if got := h.eval(script, strconv.Itoa(depth), arg); got != ":1\r\n" {
				t.Fatalf("%s: %q", value, got)
			}
		}
		if kept := lua.LiveBytes() - before; kept > budget/2 {
			t.Errorf("%s: %d MB are kept", value, kept>>20)
		}
		runtime.KeepAlive(h)
	}
}

// The same for compiled code.
func TestEndedScriptsKeepNoCode(t *testing.T) {
	const budget = 64 << 20
	code := strings.Repeat("function(a) "+strings.Repeat("a()", 10_000)+" end,", 3)
	h := newHostWith(t, lua.NewEngineWithMemory(budget))
	before := lua.LiveBytes()
	for depth := 50; depth > 0; depth-- {
		script := fmt.Sprintf("local function f(n) if n < 0 then return {%s} end "+
			"if n > 0 then f(n - 1) end end f(%d) return 1", code, depth)
		if got := h.do("EVAL_RO", script, "0"); got != ":1\r\n" {
			t.Fatal(got)
		}
	}
	for i := range 1001 { // empties the cache of scripts
		_ = h.engine.Compile([]byte("return " + strconv.Itoa(i)))
	}
	if kept := lua.LiveBytes() - before; kept > budget/2 {
		t.Errorf("%d MB are kept", kept>>20)
	}
	runtime.KeepAlive(h)
}

// A state that is dropped must not stay behind the end of the pool.
func TestDroppedStatesAreNotKept(t *testing.T) {
	const budget, states = 64 << 20, 8
	var running, ended sync.WaitGroup
	running.Add(states)
	e := lua.NewEngineWithMemory(budget)
	e.SetLog(func(int, string) { running.Done(); running.Wait() })
	for range states { // scripts at the same time fill the pool
		h := newHostWith(t, e)
		ended.Go(func() { h.eval("redis.log(redis.LOG_DEBUG, 'x')") })
	}
	ended.Wait()
	h := newHostWith(t, e)
	before := lua.LiveBytes()
	for range states {
		h.eval("local v = ('x'):rep(6e7) local function f() return #v end f() return 1")
	}
	if kept := lua.LiveBytes() - before; kept > budget/2 {
		t.Errorf("%d MB are kept", kept>>20)
	}
	runtime.KeepAlive(h)
}

// Each of these texts is short, and compiles to a few hundred kilobytes.
func TestCachesCountCompiledCode(t *testing.T) {
	const limit, format = 1 << 20, "redis.register_function('f%d', function(a) %s end)"
	for name, body := range map[string]string{
		"operators": strings.Repeat("a = a"+strings.Repeat("%a", 49)+" ", 20),
		"functions": strings.Repeat("a = function() end ", 250),
	} {
		for kind, compile := range map[string]func(*lua.Engine, string) error{
			"scripts": func(e *lua.Engine, code string) error { return e.Compile([]byte(code)) },
			"libraries": func(e *lua.Engine, code string) error {
				_, err := e.Load([]byte("#!lua name=l\n" + code))
				return err
			},
		} {
			synctest.Test(t, func(t *testing.T) { // no library runs out of time
				e := lua.NewEngine(nil, nil)
				e.SetCodeLimit(limit)
				before := lua.LiveBytes()
				for i := range 20 {
					code := fmt.Sprintf(format, i, body)
					if err := compile(e, code); err != nil {
						t.Fatal(err)
					}
				}
				// Beyond the limit there are the last entry, and the state that loads libraries.
				if kept := lua.LiveBytes() - before; kept > 3*limit {
					t.Errorf("%s of %s keep %d KB", kind, name, kept>>10)
				}
				runtime.KeepAlive(e)
			})
		}
	}
}
