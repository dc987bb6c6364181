package lua

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	glua "github.com/yuin/gopher-lua"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/fsm/lua/syntax"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Functions: FCALL and FCALL_RO, and what FUNCTION LOAD needs to know about a library.
//
// A library is a script that registers functions. The map has the code of all libraries
// (slotmap.Library), so every node has the same ones. FCALL finds the function in a [catalog], and
// calls it in an [instance] of its library.
//
// While a library registers its functions it sees only redis.register_function, redis.log and
// Redis' version, as in Redis 7.0; when a function is called it sees what scripts see. Both are
// reached through a table of globals that only libraries have, whose __index is one or the other.

// loadTime is how long a library may take to register its functions.
const loadTime = 500 * time.Millisecond

// Texts of errors that FUNCTION LOAD answers.
const (
	errLibraryName = "Library names can only contain letters, numbers, or underscores(_) and " +
		"must be at least one character long"
	errLoadTimeout = "FUNCTION LOAD timeout"
	errNotLoading  = "redis.register_function can only be called on FUNCTION LOAD command"
)

var errLibraryTooLarge = fmt.Errorf("ERR "+slotmap.LibrariesTooLargeF, slotmap.MaxLibraryBytes)

// library is a compiled library of functions.
type library struct {
	slotmap.Library
	chunk *chunk
}

// Load reads a library. The text of the error is the reply.
func (e *Engine) Load(code []byte) (slotmap.Library, error) {
	l, err := e.library(string(code))
	if err != nil {
		return slotmap.Library{}, err
	}
	return l.Library, nil
}

// library returns a library by its code, from the cache if it is there.
func (e *Engine) library(code string) (*library, error) {
	if l := cached(e.known, code); l != nil {
		return l, nil
	}
	l, err := e.read(code)
	if err != nil {
		return nil, err
	}
	e.known.add(code, l, l.Size(), l.chunk.size())
	return l, nil
}

// read compiles a library and lets it register its functions.
func (e *Engine) read(code string) (l *library, err error) {
	if len(code) > slotmap.MaxLibraryBytes { // first: the words of its head take many times as much
		return nil, errLibraryTooLarge
	}
	name, source, err := libraryHead(code)
	if err != nil {
		return nil, err
	}
	l = &library{Name: name, Code: slotmap.Text(code)}
	if l.chunk, err = newChunk(source, "@user_function", syntax.GuardInnerFields); err != nil {
		return nil, replyError("ERR Error compiling function: " + err.Error())
	}
	s, problem := e.borrow(loader), ""
	l.Functions, problem = s.read(l.chunk)
	e.release(s, s.end())
	switch {
	case problem != "":
		return nil, replyError("ERR Error registering functions: " + problem)
	case len(l.Functions) == 0:
		return nil, replyError("ERR No functions registered")
	case l.Size() > slotmap.MaxLibraryBytes:
		return nil, errLibraryTooLarge
	}
	for i, f := range l.Functions { // a result of string.sub keeps the whole string alive
		l.Functions[i].Name = strings.Clone(f.Name)
		l.Functions[i].Description = slotmap.Text(strings.Clone(string(f.Description)))
	}
	return l, nil
}

// libraryHead reads the first line, "#!lua name=mylib".
func libraryHead(code string) (name, source string, err error) {
	if !strings.HasPrefix(code, "#!") {
		return "", "", replyError("ERR Missing library metadata")
	}
	line, _, found := strings.Cut(code, "\n")
	words, ok := resp.SplitWords(nil, []byte(line[len("#!"):]))
	if !found || !ok {
		return "", "", replyError("ERR Invalid library metadata")
	}
	engine := ""
	if len(words) > 0 && line[len("#!"):][0] != ' ' {
		engine, words = string(words[0]), words[1:]
	}
	named := false
	for _, w := range words {
		key, value, isPair := strings.Cut(string(w), "=")
		switch {
		case !isPair || !strings.EqualFold(key, "name"):
			return "", "", replyError("ERR Invalid metadata value given: " + string(w))
		case named:
			return "", "", replyError("ERR Invalid metadata value, name argument was given " +
				"multiple times")
		}
		name, named = value, true
	}
	switch {
	case !named:
		return "", "", replyError("ERR Library name was not given")
	case !goodName(name):
		return "", "", replyError("ERR " + errLibraryName)
	case !strings.EqualFold(engine, "lua"):
		return "", "", replyError("ERR Engine '" + engine + "' not found")
	}
	return name, code[len(line):], nil
}

// goodName reports whether a library or a function may have the name.
func goodName(name string) bool {
	return name != "" && !strings.ContainsFunc(name, func(r rune) bool {
		return r != '_' && (r < '0' || r > '9') && (r < 'A' || r > 'Z') && (r < 'a' || r > 'z')
	})
}

// read lets a library register its functions, and returns them, or why it failed. The caller ends
// the run.
func (s *state) read(c *chunk) (functions []slotmap.Function, problem string) {
	late := new(atomic.Bool)
	defer time.AfterFunc(loadTime, func() { late.Store(true) }).Stop()
	s.watch.begin(late)
	s.run = run{chunk: c, json: newJSONConfig()}
	s.L.G.CurrentThread = s.L
	s.L.Push(s.L.NewFunction(func(L *glua.LState) int {
		functions = s.register(L).functions
		return 0
	}))
	err := s.protect(s.L, 0)
	switch {
	case late.Load():
		return nil, errLoadTimeout
	case err != nil:
		return nil, errorText(err)
	}
	return functions, ""
}

// openFunctions makes the globals of libraries.
func (s *state) openFunctions() {
	api := s.library([]entry{{"register_function", s.registerFunction}, {"log", s.redisLog}})
	for _, c := range redisConstants() {
		if !strings.HasPrefix(c.name, "REPL_") {
			api.RawSetString(c.name, c.value)
		}
	}
	api.Metatable = s.globals.Metatable // reading a missing field is an error
	s.libraryAPI = s.L.CreateTable(0, 1)
	s.libraryAPI.RawSetString("redis", s.locked(api))
	s.libraryAPI.RawSetString("server", s.libraryAPI.RawGetString("redis"))
	s.libraryAPI.Metatable = s.globals.Metatable
	s.libraryGlobals = s.L.CreateTable(0, 0)
	s.libraryGlobals.Metatable = s.L.CreateTable(0, 1)
}

// registerFunction is redis.register_function, with a name and a function, or with one table.
func (s *state) registerFunction(L *glua.LState) int {
	f, callback, problem := slotmap.Function{}, (*glua.LFunction)(nil), ""
	switch reg := s.run.registering; {
	case reg == nil:
		problem = errNotLoading
	case L.GetTop() < 1 || L.GetTop() > 2:
		problem = "wrong number of arguments to redis.register_function"
	case L.GetTop() == 1:
		f, callback, problem = s.namedArguments(L)
	default:
		f, callback, problem = plainArguments(L)
	}
	switch reg := s.run.registering; {
	case problem != "":
	case !goodName(f.Name):
		problem = errLibraryName
	case reg.callbacks[f.Name] != nil:
		problem = "Function already exists in the library"
	default:
		reg.functions, reg.callbacks[f.Name] = append(reg.functions, f), callback
		return 0
	}
	return s.raiseError(L, "ERR "+problem)
}

func plainArguments(L *glua.LState) (f slotmap.Function, callback *glua.LFunction, problem string) {
	if !isStringLike(L.Get(1)) {
		return f, nil, "first argument to redis.register_function must be a string"
	}
	callback, ok := L.Get(2).(*glua.LFunction)
	if !ok {
		return f, nil, "second argument to redis.register_function must be a function"
	}
	f.Name = plainString(L.Get(1))
	return f, callback, ""
}

func (s *state) namedArguments(
	L *glua.LState,
) (f slotmap.Function, callback *glua.LFunction, problem string) {
	t, ok := L.Get(1).(*glua.LTable)
	if !ok {
		return f, nil, "calling redis.register_function with a single argument is only " +
			"applicable to Lua table (representing named arguments)."
	}
	named := false
	for k, v := range fields(s.real(t)) {
		if !isStringLike(k) {
			return f, nil, "named argument key given to redis.register_function is not a string"
		}
		isText := isStringLike(v)
		switch key := strings.ToLower(plainString(k)); key {
		case "function_name", "description":
			switch {
			case !isText:
				return f, nil, key + " argument given to redis.register_function must be a string"
			case key == "description":
				f.Description = slotmap.Text(plainString(v))
			default:
				f.Name, named = plainString(v), true
			}
		case "callback":
			if callback, ok = v.(*glua.LFunction); !ok {
				return f, nil, "callback argument given to redis.register_function must be a " +
					"function"
			}
		case "flags":
			if problem = s.functionFlags(v, &f); problem != "" {
				return f, nil, problem
			}
		default:
			return f, nil, "unknown argument given to redis.register_function"
		}
	}
	switch {
	case !named:
		problem = "redis.register_function must get a function name argument"
	case callback == nil:
		problem = "redis.register_function must get a callback argument"
	}
	return f, callback, problem
}

// functionFlags reads the flags of a function.
func (s *state) functionFlags(v glua.LValue, f *slotmap.Function) (problem string) {
	t, ok := v.(*glua.LTable)
	if !ok {
		return "flags argument to redis.register_function must be a table representing function " +
			"flags"
	}
	given := map[string]bool{}
	for i := 1; t.RawGetInt(i) != glua.LNil; i++ {
		text, _ := t.RawGetInt(i).(glua.LString)
		name := strings.ToLower(string(text))
		if !slices.Contains(flagNames(), name) {
			return "unknown flag given"
		}
		given[name] = true
	}
	for _, name := range flagNames() {
		if given[name] {
			f.Flags = append(f.Flags, name)
		}
	}
	return ""
}

// functionSpecs are the commands that call functions in the machine, made of EVAL and EVAL_RO.
func functionSpecs(e *Engine, fcall, readOnly command.Spec) []*command.Spec {
	fcall.Name, fcall.Since, fcall.Summary = "fcall", "7.0.0", "Calls a function"
	fcall.Complexity = "That of the function"
	fcall.Do = command.Parsed(parseFcall, func(c *command.Ctx, o call) { e.fcall(c, o, false) })
	readOnly.Name, readOnly.Summary = "fcall_ro", "Calls a read-only function"
	readOnly.Complexity = fcall.Complexity
	fcall.Program, readOnly.Program = command.FunctionName, command.FunctionName
	readOnly.Do = command.Parsed(parseFcall, func(c *command.Ctx, o call) { e.fcall(c, o, true) })
	return []*command.Spec{&fcall, &readOnly}
}

// parseFcall reads function numkeys key [key ...] arg [arg ...].
func parseFcall(a *command.Args) call {
	if _, ok := command.ParseInt(a.All[2]); !ok {
		a.Fail("ERR Bad number of keys provided")
	}
	return parseCall(a)
}

// fcall serves FCALL and FCALL_RO: it calls the function and writes one reply.
func (e *Engine) fcall(c *command.Ctx, o call, readOnly bool) {
	if c.Libraries == nil {
		c.Libraries = e.libraries()
	}
	f, ok := e.catalogOf(c.Libraries).functions[strings.ToLower(string(c.Args[1]))]
	if !ok {
		c.W.Error(resp.ErrNoFunction)
		c.Aborted = true // it was deleted after the frontend had looked
		return
	}
	l, err := e.compiled(f.library)
	if err != nil {
		c.W.Error(err.Error())
		c.Aborted = true // FUNCTION LOAD has accepted it
		return
	}
	p := program{chunk: l.chunk, flags: f.flags, library: l.Name, function: f.name, call: o}
	e.execute(c, p, readOnly)
}
