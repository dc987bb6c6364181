package lua

import (
	"strings"
	"time"

	glua "github.com/yuin/gopher-lua"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
)

// Limits on nesting in a run, since a Go stack overflow would end the process. All threads of a run
// share one Go stack. Metamethods and iterators that gopher-lua calls by itself use it too: only
// the number of threads and the calls of each limit those.
const (
	maxCallFrames  = 8000      // nested calls
	maxRegisters   = 256 << 10 // values on a thread's stack
	maxThreadCalls = 400       // nested calls of a coroutine, or below many calls of pcall
	maxNested      = 200       // nested calls from Go into Lua: pcall, resume, callbacks
	largeProtected = 8         // the outermost pcalls, which may each nest maxCallFrames calls
	maxResults     = 8000      // arguments and results of a library function
)

// Sizes of stacks, in values.
const (
	startRegisters  = 2048
	growRegisters   = 8192
	threadRegisters = 512
)

// state is a Lua state with the sandbox in it. One goroutine at a time uses it.
type state struct {
	engine  *Engine
	user    string // whose scripts it runs: see command.Ctx.User
	L       *glua.LState
	globals *glua.LTable
	start   *glua.LFunction // runs the program
	shield  *glua.LFunction
	shields []*glua.LState // threads for pcall, by depth
	watch   *watch
	allocs  allocMeter
	co      threads
	null    *glua.LUserData // cjson.null
	texts   *glua.LTable    // the table string, not locked
	sparse  *glua.LTable    // the metatable of tables with far keys, see table.go

	// Metatables that scripts may see: of the globals, of all strings, and of cjson's arrays.
	globalsMeta, textsMeta, arrayMeta *glua.LTable

	reals map[*glua.LTable]*glua.LTable // the real table of each locked proxy

	// What libraries of functions see: see function.go.
	libraryGlobals, libraryAPI *glua.LTable
	instances                  map[string]*instance // by the name of the library

	args  argumentBuffers // of redis.call
	inner resp.Writer     // replies of redis.call
	run   run
}

// run is what belongs to one run of a script.
type run struct {
	ctx *command.Ctx
	program
	proto  int // of redis.call's replies: 2 or 3
	random random
	loaded map[string]*chunk // by load and loadstring, by key
	raised position          // of the last error
	bug    any               // what a command panicked with
	depth  int               // calls of protect that are going on
	nested int               // calls from Go into Lua that are going on, on all threads
	floor  int               // nested when the running coroutine was resumed; 0 outside of any
	active []*coroutine      // coroutines that are going on, outermost first
	json   jsonConfig

	registering *registration // while a library registers its functions
	instance    *instance     // while a function runs
	emptied     emptied
	raising     bool // the panic of raise is under way
	overflowed  bool // a stack was full: that may leave any function half done
}

// newState makes a state with all that scripts see, locked.
func newState(e *Engine, user string) *state {
	s := &state{
		engine: e, user: user, watch: newWatch(e.memory, e.steps),
		reals: map[*glua.LTable]*glua.LTable{}, instances: map[string]*instance{},
		null: &glua.LUserData{Metatable: glua.LNil}, allocs: newAllocMeter(),
	}
	s.watch.state = s
	s.L = glua.NewState(glua.Options{
		SkipOpenLibs: true, CallStackSize: maxThreadCalls, // scripts run on other threads
		RegistrySize: startRegisters, RegistryGrowStep: growRegisters,
		RegistryMaxSize: maxRegisters,
	})
	s.shield = s.L.NewFunction(s.shielded)
	s.start = s.L.NewFunction(s.begin)
	s.co = s.openThreads()
	s.globals = s.L.NewTable()
	s.openLibraries()
	s.openMetatables()
	s.openFunctions()
	s.L.SetContext(s.watch) // last: it works only during a run
	return s
}

// runProgram runs a program, writes its reply and reports whether the state is as before.
func (s *state) runProgram(c *command.Ctx, p program) (intact bool) {
	s.watch.begin(c.Stopped)
	s.run = run{
		ctx: c, program: p, proto: 2, json: newJSONConfig(),
		random: s.engine.newRandom(c.Rand.Uint64()),
	}
	s.L.G.CurrentThread = s.L
	s.L.Push(s.start)
	err := s.protect(s.L, 0)
	if s.run.bug != nil {
		panic(s.run.bug)
	}
	if err == nil {
		s.reply(s.L.Get(-1))
	} else {
		s.replyError(err)
	}
	return s.end()
}

// begin runs the program's code.
func (s *state) begin(L *glua.LState) int {
	p := &s.run.program
	if p.function != "" {
		return s.callFunction(L, p)
	}
	s.globals.RawSetString("KEYS", s.strings(p.call.keys))
	s.globals.RawSetString("ARGV", s.strings(p.call.args))
	L.Push(p.chunk.function(s.globals))
	L.Call(0, 1)
	return 1
}

func (s *state) strings(list [][]byte) *glua.LTable {
	size := 0
	for _, b := range list {
		size += len(b)
	}
	var all strings.Builder // one allocation for all
	all.Grow(size)
	t := s.L.CreateTable(len(list), 0)
	for i, b := range list {
		all.Write(b)
		t.RawSetInt(i+1, glua.LString(all.String()[all.Len()-len(b):]))
	}
	return t
}

// end drops what the run has left in the state, and reports whether the state is as before.
func (s *state) end() (intact bool) {
	intact = s.watch.why == "" && !s.run.overflowed
	if s.run.instance != nil {
		s.run.instance.reset()
	}
	s.run = run{}
	s.L.SetTop(0)
	s.globals.RawSetString("KEYS", glua.LNil)
	s.globals.RawSetString("ARGV", glua.LNil)
	if cap(s.inner.Bytes()) > keptBytes {
		s.inner = resp.Writer{}
	}
	return intact
}

// function returns the program of a chunk as a function that sees these globals.
func (c *chunk) function(globals *glua.LTable) *glua.LFunction {
	return &glua.LFunction{Env: globals, Proto: c.proto}
}

const errNested = glua.LString("C stack overflow")

// enter counts a call from Go into Lua, until leave. An error skips leave, so protect and resume,
// which catch errors, restore the count.
func (s *state) enter(L *glua.LState) {
	if s.run.nested == maxNested {
		s.throw(L, errNested)
	}
	s.run.nested++
}

func (s *state) leave() { s.run.nested-- }

// protect calls the function below the nargs values on top of the stack, and leaves its results
// there, or returns the error.
//
// The call runs on a thread of its own. When an error begins, gopher-lua closes the variables that
// closures share with any function on the thread's stack; on the caller's own stack that would cut
// off variables which live on after the error was caught.
func (s *state) protect(L *glua.LState, nargs int) *glua.ApiError {
	if s.run.nested == maxNested {
		L.Pop(nargs + 1)
		return &glua.ApiError{Object: errNested}
	}
	thread := s.shieldThread(s.run.depth)
	defer s.notePanic() // the values that are moved may not fit on either stack
	thread.Push(s.shield)
	L.XMoveTo(thread, nargs+1)
	s.run.depth++
	running, nested := L.G.CurrentThread, s.run.nested
	s.run.nested++
	err := thread.PCall(nargs+1, glua.MultRet, nil)
	L.G.CurrentThread, s.run.nested = running, nested
	s.run.depth--
	if err == nil {
		thread.XMoveTo(L, thread.GetTop())
		return nil
	}
	thread.SetTop(0)
	e, ok := err.(*glua.ApiError)
	if !ok || e.Type == glua.ApiErrorPanic {
		s.watch.why = errInternal
		e = &glua.ApiError{Object: glua.LString(errInternal)}
	}
	return e
}

// shielded calls its first argument with the others, with our hook for errors.
func (s *state) shielded(L *glua.LState) int {
	L.Panic = s.raise
	defer s.withoutTrace()
	if fn, ok := L.Get(1).(*glua.LFunction); ok && fn.IsG { // a panic pays for each Go frame
		L.Remove(1)
		return fn.GFunction(L)
	}
	L.Call(L.GetTop()-1, glua.MultRet)
	return L.GetTop()
}

// noTrace is the stack trace of our errors. If there were none, gopher-lua would build one. That
// takes time quadratic in the depth and memory for each tail call so far, and may panic.
const noTrace = "-"

// withoutTrace passes a panic on as an error with noTrace. It leaves those of [state.raise] alone:
// a second panic would double the cost of an error.
func (s *state) withoutTrace() {
	if s.run.raising {
		s.run.raising = false
	} else if p := recover(); p != nil {
		e, ok := p.(*glua.ApiError)
		if !ok {
			e = &glua.ApiError{Type: glua.ApiErrorPanic}
		}
		e.StackTrace = noTrace
		panic(e)
	}
}

// shieldThread returns the thread for calls of protect at a depth. Nearly all are at a small one,
// so only those get large stacks.
func (s *state) shieldThread(depth int) *glua.LState {
	if depth == len(s.shields) {
		calls := maxCallFrames
		if depth >= largeProtected {
			calls = maxThreadCalls
		}
		var thread *glua.LState
		s.withStack(s.L, calls, startRegisters, func() { thread, _ = s.L.NewThread() })
		thread.SetContext(s.watch)
		s.shields = append(s.shields, thread)
	}
	return s.shields[depth]
}

// withStack calls a function in which L makes a thread with a stack of this size. The thread needs
// our context after that: gopher-lua would give it one of its own.
func (s *state) withStack(L *glua.LState, calls, registers int, f func()) {
	saved := L.Options
	L.Options.CallStackSize, L.Options.RegistrySize = calls, registers
	L.RemoveContext()
	defer func() { // f may overflow the stack of L, which is used again
		L.SetContext(s.watch)
		L.Options = saved
	}()
	f()
}

// entry is a member of a library.
type entry struct {
	name string
	fn   glua.LGFunction
}

// library makes a table of functions.
func (s *state) library(entries []entry) *glua.LTable {
	t := s.L.CreateTable(0, len(entries))
	for _, e := range entries {
		t.RawSetString(e.name, s.L.NewFunction(e.fn))
	}
	return t
}

// openLibraries fills the globals. Only what Redis 7.4 has is there, and none of it can be changed.
func (s *state) openLibraries() {
	g := s.globals
	for _, e := range s.baseLibrary() {
		g.RawSetString(e.name, s.L.NewFunction(e.fn))
	}
	g.RawSetString("_VERSION", glua.LString("Lua 5.1"))
	s.texts = s.stringLibrary()
	for _, l := range []struct {
		name string
		t    *glua.LTable
	}{
		{"string", s.texts}, {"table", s.tableLibrary()}, {"math", s.mathLibrary()},
		{"coroutine", s.coroutineLibrary()}, {"bit", s.bitLibrary()},
		{"cjson", s.jsonLibrary()},
		{"cmsgpack", s.msgpackLibrary()}, {"struct", s.structLibrary()},
		{"redis", s.redisLibrary()}, {"_G", g},
	} {
		g.RawSetString(l.name, s.locked(l.t))
	}
	if !s.engine.format1 { // a script of that time has failed at these names, and must again
		g.RawSetString("os", s.locked(s.osLibrary()))
		g.RawSetString("server", g.RawGetString("redis")) // Valkey's name
	}
	mt := s.L.CreateTable(0, 1)
	mt.RawSetString("__index", s.L.NewFunction(func(L *glua.LState) int {
		s.fail(L, "Script attempted to access nonexistent global variable '"+plainString(L.Get(2))+
			"'")
		return 0
	}))
	g.Metatable, s.globalsMeta = s.indexedBy(mt.RawGetString("__index")), s.locked(mt)
	texts := s.L.CreateTable(0, 1)
	texts.RawSetString("__index", g.RawGetString("string"))
	s.textsMeta = s.locked(texts)
}

// osLibrary has only clock, for measuring how long a part of a script takes. Its seconds are those
// that have passed since the state was made, and not the processor's.
func (s *state) osLibrary() *glua.LTable {
	t, began := s.L.CreateTable(0, 1), time.Now()
	t.RawSetString("clock", s.L.NewFunction(func(L *glua.LState) int {
		L.Push(glua.LNumber(time.Since(began).Seconds()))
		return 1
	}))
	return t
}

// indexedBy returns a metatable that calls fn for missing keys. fn gets an empty locked table in
// place of the real one, which so never stands in a register of Lua.
func (s *state) indexedBy(fn glua.LValue) *glua.LTable {
	empty, mt := s.locked(s.L.CreateTable(0, 0)), s.L.CreateTable(0, 1)
	empty.Metatable.(*glua.LTable).RawSetString("__index", fn)
	mt.RawSetString("__index", empty)
	return mt
}

const errReadOnlyTable = "Attempt to modify a readonly table"

// locked returns a table that scripts can read t through, and not change. It is empty itself, so
// that every store reaches its metatable.
func (s *state) locked(t *glua.LTable) *glua.LTable {
	proxy, mt := s.L.CreateTable(0, 0), s.L.CreateTable(0, 2)
	mt.RawSetString("__index", t)
	mt.RawSetString("__newindex", s.L.NewFunction(s.refuseStore))
	proxy.Metatable = mt
	s.reals[proxy] = t
	return proxy
}

// real returns the table that a locked one stands for, any other as it is.
func (s *state) real(t *glua.LTable) *glua.LTable {
	if t.Metatable != glua.LNil {
		if r, ok := s.reals[t]; ok {
			return r
		}
	}
	return t
}
