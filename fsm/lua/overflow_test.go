package lua

import (
	"maps"
	"reflect"
	"sync/atomic"
	"testing"

	glua "github.com/yuin/gopher-lua"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
)

// A stack may overflow in the middle of any library function. The script can catch that and go on,
// so it is not enough to drop the state afterwards: unless the overflow ends the run, it must leave
// all threads clean and watched.
//
// Each call begins with no room, and gets one more until it ends as it does on an empty stack.
func TestEveryFunctionAtAFullStack(t *testing.T) {
	f := &fullStack{t: t, engine: NewEngine(nil, nil)}
	f.renew()
	for _, call := range f.calls() {
		for _, place := range []string{"main", "pcall", "coroutine"} {
			want := f.try(call, place, "", 0)
			for _, limit := range []string{"registers", "frames", "nested"} {
				room := 0
				for f.try(call, place, limit, room) != want {
					if room++; room == smallRegisters/2 {
						t.Fatalf("%s in %s: no number of %s gives %q", call, place, limit, want)
					}
				}
				if room == 0 && limit != "nested" { // not every function calls back
					t.Fatalf("%s in %s: the %s were not used up", call, place, limit)
				}
			}
		}
		f.checkLibraries()
	}
}

// The state is dropped all the same, wherever the overflow was and whoever has caught it.
func TestStateIsDroppedAfterAnOverflow(t *testing.T) {
	const prologue = `local function frames() frames() end
		local function registers(...) registers(1, 2, 3, 4, 5, 6, 7, 8, ...) end
		local function nested() string.gsub('x', 'x', nested) end `
	f := &fullStack{t: t, engine: NewEngine(nil, nil)}
	for _, place := range []string{"f()", "pcall(f)", "coroutine.resume(coroutine.create(f))"} {
		for call, want := range map[string]bool{
			"frames()": false, "registers()": false, "nested()": false, "error('x')": true,
		} {
			f.renew()
			_, kept := f.run(prologue + "local function f() " + call + " end " + place)
			if kept != want {
				t.Errorf("%s in %s: the state is kept: %v", call, place, kept)
			}
		}
	}
}

// Stacks that are soon full.
const smallFrames, smallRegisters = 32, 128

// fullStack runs scripts in a state with small stacks. They have a function full(f, ...), which
// calls f with only so much room below one of the limits.
type fullStack struct {
	t      *testing.T
	engine *Engine
	s      *state
	limit  string
	room   int

	libraries map[[2]any]glua.LValue // as they were in the new state
}

func (f *fullStack) renew() {
	s := newState(f.engine, "")
	s.L.Options.RegistryMaxSize = 0 // no stack grows
	for range 4 {
		s.withStack(s.L, smallFrames, smallRegisters, func() {
			thread, _ := s.L.NewThread()
			thread.SetContext(s.watch)
			s.shields = append(s.shields, thread)
		})
	}
	s.globals.RawSetString("full", s.L.NewFunction(f.full))
	f.s, f.libraries = s, s.contents()
}

// calls returns arguments for full: each function of the libraries, without arguments and with good
// ones, and what reaches the guards and the callbacks.
func (f *fullStack) calls() []string {
	calls := []string{
		"pcall, error, {}", "xpcall, error, many", "pcall, pcall, many", "tostring, meta",
		"string.gsub, 'ab', '(.)(.)', many", "string.gsub, 'a', 'a', meta", "unpack, {many()}",
		"table.sort, {meta, meta}", "loadstring, 'return'", "(pairs({})), {1}",
		"(ipairs({})), {1}, 0", "string.gmatch('ab', '(.)(.)')", "coroutine.wrap(many)",
		"coroutine.wrap(coroutine.yield), 1, 2", "coroutine.wrap(function() error('x') end)",
		"function() return many() end", "function() return nosuch end",
		"function() meta[1] = meta.x .. meta % '1' .. meta end",
		"function() for i = '1', 1 do return {[i + 999] = -'1'} end end",
	}
	add := func(name string) {
		calls = append(calls, name)
		for _, args := range []string{ // the fewest first: dropping the others would make room
			"function() end", "2", "{2, 1}", "'count'", "true", "coroutine.create(many)",
			"many, many", "{2, 1}, many", "2, 2", "'b', '1'", "{}, {}, 1", "'2', 2, 2",
		} {
			if f.try(name+", "+args, "main", "", 0) == "+done\r\n" {
				calls = append(calls, name+", "+args)
				return
			}
		}
		if name != "error" && name != "table.setn" && name != "coroutine.yield" {
			f.t.Errorf("no good arguments for %s", name)
		}
	}
	for name, v := range fields(f.s.globals) {
		if library, ok := v.(*glua.LTable); ok && name.String() != "_G" {
			for member, v := range fields(f.s.real(library)) {
				if v.Type() == glua.LTFunction {
					add(name.String() + "." + member.String())
				}
			}
		} else if v.Type() == glua.LTFunction && name.String() != "full" {
			add(name.String())
		}
	}
	return calls
}

// try makes a call, checks the state, and returns the reply.
func (f *fullStack) try(call, place, limit string, room int) string {
	f.limit, f.room = limit, room
	reply, kept := f.run(`local function many() return 1, 2, 3, 4, 5, 6, 7, 8 end
		local meta = setmetatable({}, {__index = many, __newindex = many, __concat = many,
			__mod = many, __lt = many, __tostring = many})
		local function f()
			local captured local function keep() return captured end
			full(`+call+`)
			return {ok = 'done'}
		end
		if ARGV[1] == 'main' then return f() end
		if ARGV[1] == 'pcall' then return select(2, pcall(f)) end
		return select(2, coroutine.resume(coroutine.create(f)))`, []byte(place))
	if f.s.watch.why != "" && !kept {
		f.checkLibraries()
		f.renew()
	} else if damage := f.damage(); damage != "" {
		f.t.Fatalf("%s in %s, room for %d %s (%q): %s", call, place, room, limit, reply, damage)
	}
	return reply
}

func (f *fullStack) run(script string, args ...[]byte) (reply string, kept bool) {
	chunk, err := f.engine.compile([]byte(script))
	if err != nil {
		f.t.Fatal(err)
	}
	c := &command.Ctx{W: new(resp.Writer), Rand: command.NewRand(1)}
	c.Call = func(_ [][]byte, w *resp.Writer) { w.OK() }
	kept = f.s.runProgram(c, program{chunk: chunk, call: call{args: args}})
	return string(c.W.Bytes()), kept
}

func (f *fullStack) full(L *glua.LState) int {
	values := make([]glua.LValue, L.GetTop())
	for i := range values {
		values[i] = L.Get(i + 1)
	}
	nested := f.s.run.nested
	f.s.run.nested++
	switch f.limit {
	case "registers": // with no room, the last argument does not fit
		L.SetTop(max(free(L, "reg", "top")+1-f.room, 0))
	case "frames":
		var deeper *glua.LFunction
		left, call := free(L, "stack", "sp")-f.room, values
		deeper = L.NewFunction(func(L *glua.LState) int {
			if left--; left > 0 {
				L.Call(push(L, deeper)-1, 0)
			} else {
				L.Call(push(L, call...)-1, 0)
			}
			return 0
		})
		values = []glua.LValue{deeper}
	case "nested":
		f.s.run.nested = maxNested - f.room
	}
	L.Call(push(L, values...)-1, 0)
	f.s.run.nested = nested
	return 0
}

// damage tells how the state's threads differ from new ones; empty if they do not.
func (f *fullStack) damage() string {
	idle, _ := f.engine.compile(nil)
	killed := new(atomic.Bool)
	killed.Store(true)
	f.s.watch.begin(killed)
	for _, L := range f.s.shields {
		switch {
		case L.GetTop() != 0 || private(L, "stack").FieldByName("sp").Int() != 0:
			return "values or calls are left on a thread"
		case private(L, "uvcache").IsValid():
			return "a captured variable is open"
		case L.Options.CallStackSize != smallFrames || L.Options.RegistrySize != smallRegisters:
			return "a thread has other options"
		case L.CallByParam(glua.P{Fn: L.NewFunctionFromProto(idle.proto), Protect: true}) == nil:
			return "what runs on a thread cannot be killed"
		}
	}
	return ""
}

func (f *fullStack) checkLibraries() {
	if !maps.Equal(f.s.contents(), f.libraries) {
		f.t.Fatal("the libraries have changed")
	}
}

// private returns what an unexported field of a thread points to.
func private(L *glua.LState, name string) reflect.Value {
	return reflect.Indirect(reflect.ValueOf(L).Elem().FieldByName(name).Elem())
}

// free returns the room on one of a thread's two stacks.
func free(L *glua.LState, stack, top string) int {
	v := private(L, stack)
	return v.FieldByName("array").Cap() - int(v.FieldByName(top).Int())
}
