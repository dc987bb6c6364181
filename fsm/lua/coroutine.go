package lua

import (
	"fmt"
	"slices"

	glua "github.com/yuin/gopher-lua"
)

// A coroutine runs on a thread of gopher-lua, which takes tens of kilobytes. So a thread does not
// end with its coroutine's function: it waits for the next function (threadCode). Only an error
// ends a thread, since that may leave anything on its stack.

// coroutine is what scripts see of one.
type coroutine struct {
	thread *glua.LState    // nil: it is dead
	fn     *glua.LFunction // nil: it has begun
}

func (c *coroutine) String() string      { return fmt.Sprintf("thread: %p", c) }
func (*coroutine) Type() glua.LValueType { return glua.LTThread }

// threads is what a state needs to run coroutines.
type threads struct {
	create, resume *glua.LFunction // gopher-lua's
	loop, yield    glua.LValue     // see threadCode
	idle           []*glua.LState
}

// maxIdleThreads is how many threads without a coroutine a state keeps.
const maxIdleThreads = 8

// threadCode makes the function of all threads, and coroutine.yield of coYield. gopher-lua does not
// adjust the values of a resume to the number that the caller of yield expects, and cannot yield in
// a tail call.
const threadCode = `local yield, finish = ...
local function loop(f, ...) return loop(finish(f(...))) end
local function same(...) return ... end
return {loop, function(...) return same(yield(...)) end}`

func (s *state) openThreads() threads {
	lib := s.invoke(s.L, s.L.NewFunction(glua.OpenCoroutine)).(*glua.LTable)
	get := func(name string) *glua.LFunction { return lib.RawGetString(name).(*glua.LFunction) }
	code, err := s.L.LoadString(threadCode)
	if err != nil {
		panic(err)
	}
	addRegister(code.Proto)
	own := s.invoke(s.L, code, s.L.NewFunction(s.coYield), s.L.NewFunction(s.finish)).(*glua.LTable)
	return threads{
		create: get("create"), resume: get("resume"),
		loop: own.RawGetInt(1), yield: own.RawGetInt(2),
	}
}

func (s *state) coroutineLibrary() *glua.LTable {
	t := s.library([]entry{
		{"create", func(L *glua.LState) int { return push(L, s.newCoroutine(L)) }},
		{"resume", func(L *glua.LState) int {
			s.checkCoroutine(L, 1)
			return s.resume(L)
		}},
		{"wrap", s.coWrap},
		{"status", func(L *glua.LState) int {
			return push(L, glua.LString(s.status(s.checkCoroutine(L, 1))))
		}},
		{"running", func(L *glua.LState) int {
			if len(s.run.active) == 0 {
				return push(L, glua.LNil)
			}
			return push(L, s.run.active[len(s.run.active)-1])
		}},
	})
	t.RawSetString("yield", s.co.yield)
	return t
}

// newCoroutine returns a coroutine for the function that is the first argument.
func (s *state) newCoroutine(L *glua.LState) *coroutine {
	fn, ok := L.Get(1).(*glua.LFunction)
	if !ok || fn.IsG {
		s.argError(L, 1, "Lua function expected")
	}
	if n := len(s.co.idle); n > 0 {
		thread := s.co.idle[n-1]
		s.co.idle = slices.Delete(s.co.idle, n-1, n)
		return &coroutine{thread, fn}
	}
	return &coroutine{s.newThread(L), fn}
}

// newThread returns a thread that waits for a function. It overwrites the arguments.
func (s *state) newThread(L *glua.LState) *glua.LState {
	const bytes = 64 << 10 // that the stack takes
	s.watch.took(bytes)
	L.SetTop(1)
	L.Replace(1, s.co.loop)
	s.withStack(L, 1+maxThreadCalls, threadRegisters, func() { s.co.create.GFunction(L) })
	thread := L.Get(-1).(*glua.LState)
	thread.SetContext(s.watch)
	return thread
}

func (s *state) checkCoroutine(L *glua.LState, i int) *coroutine {
	c, ok := L.Get(i).(*coroutine)
	if !ok {
		s.argError(L, i, "coroutine expected")
	}
	return c
}

// resume runs the coroutine that is the first argument with the others, and pushes what
// coroutine.resume returns.
func (s *state) resume(L *glua.LState) int {
	c := L.Get(1).(*coroutine)
	if status := s.status(c); status != "suspended" {
		return push(L, glua.LFalse, glua.LString("cannot resume "+status+" coroutine"))
	}
	if s.run.nested == maxNested {
		return push(L, glua.LFalse, errNested)
	}
	running, nested, floor := L.G.CurrentThread, s.run.nested, s.run.floor
	s.run.nested++
	s.run.floor = s.run.nested
	s.run.active = append(s.run.active, c)
	defer s.notePanic()
	n := s.switchTo(L, c)
	s.run.active, s.run.raising = s.run.active[:len(s.run.active)-1], false
	L.G.CurrentThread, s.run.nested, s.run.floor = running, nested, floor
	s.tick(L)
	if n > 1 && L.Get(-n) == glua.LFalse {
		if text, ok := L.Get(-n + 1).(glua.LString); ok {
			L.Replace(-n+1, s.caught(text))
		}
	}
	return n
}

// switchTo runs the thread of the coroutine that is the first argument, until that yields or ends.
func (s *state) switchTo(L *glua.LState, c *coroutine) (results int) {
	thread := c.thread
	L.Replace(1, thread)
	if c.fn != nil {
		L.Insert(c.fn, 2)
		c.fn = nil
	}
	results = s.co.resume.GFunction(L)
	switch {
	case thread.Dead:
		c.thread = nil
	case c.thread == nil && len(s.co.idle) < maxIdleThreads:
		s.co.idle = append(s.co.idle, thread)
	}
	return results
}

// finish ends the running coroutine, and yields the results of its function.
func (s *state) finish(*glua.LState) int {
	s.run.active[len(s.run.active)-1].thread = nil
	return yields
}

// yields is what a Go function returns to gopher-lua to yield its arguments.
const yields = -1

// notePanic ends the run at a panic that passes resume or protect. It may leave the caller's
// variables open, or values on the other thread, so the state is not used again.
func (s *state) notePanic() {
	if p := recover(); p != nil {
		if s.watch.why == "" {
			s.watch.why = errInternal
		}
		panic(p)
	}
}

// status tells what a coroutine is doing. gopher-lua would ask who its caller's caller is, which
// may be a thread of protect.
func (s *state) status(c *coroutine) string {
	switch i := slices.Index(s.run.active, c); {
	case i >= 0 && i == len(s.run.active)-1:
		return "running"
	case i >= 0:
		return "normal"
	case c.thread == nil:
		return "dead"
	}
	return "suspended"
}

func (s *state) coWrap(L *glua.LState) int {
	c := s.newCoroutine(L)
	return push(L, L.NewFunction(func(L *glua.LState) int {
		L.Insert(c, 1)
		n := s.resume(L)
		if L.Get(-n) != glua.LFalse {
			return n - 1
		}
		problem := L.Get(-n + 1)
		if text, ok := problem.(glua.LString); ok {
			problem = glua.LString(s.where(L, 1) + string(text))
		}
		s.throw(L, problem)
		return 0
	}))
}

const errYield = glua.LString("attempt to yield across metamethod/C-call boundary")

// coYield refuses to yield where a library function would be left half done.
func (s *state) coYield(L *glua.LState) int {
	if s.run.nested != s.run.floor {
		s.throw(L, errYield)
	}
	return yields
}
