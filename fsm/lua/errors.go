package lua

import (
	"fmt"
	"strconv"
	"strings"

	glua "github.com/yuin/gopher-lua"

	"github.com/redoubtdb/redoubt/fsm/lua/syntax"
)

// position is where an error came from, as Redis adds it to the reply.
type position struct {
	source string // name of the chunk, "@user_script"; empty: unknown
	line   int
}

// raise is called by gopher-lua when an error begins; the value is on top of the stack. It never
// returns.
func (s *state) raise(L *glua.LState) {
	value := L.Get(-1)
	if text, ok := value.(glua.LString); ok {
		value = s.caught(text)
	}
	if s.run.depth == 1 { // no pcall of the script will catch it
		s.run.raised = s.origin(L, value)
	}
	s.run.raising = true
	panic(&glua.ApiError{Type: glua.ApiErrorRun, Object: value, StackTrace: noTrace})
}

// origin returns the position of an error that begins.
func (s *state) origin(L *glua.LState, value glua.LValue) position {
	levels := 2 // the function that raises, or its caller if that is one of ours
	if value == errYield {
		levels++ // coroutine.yield stands between them: see threadCode
	}
	for level := range levels {
		if c, site, ok := s.frame(L, level); ok {
			return position{source: c.name, line: site.Line}
		}
	}
	return position{source: "=[C]", line: -1}
}

// caught returns the text of an error as scripts see it, and notes a stack overflow. gopher-lua has
// no other sign of one; a script that forges the text only costs a new state.
func (s *state) caught(message glua.LString) glua.LString {
	text := string(message)
	if strings.HasSuffix(text, "stack overflow") || strings.HasSuffix(text, "registry overflow") {
		s.run.overflowed = true
	}
	return s.newString(s.translate(text))
}

// frame returns where the function at a level of the stack is; false if it is none written in Lua.
// Level 0 is the function that is running.
func (s *state) frame(L *glua.LState, level int) (*chunk, syntax.Site, bool) {
	debug, ok := L.GetStack(level)
	if !ok {
		return nil, syntax.Site{}, false
	}
	fn, err := L.GetInfo("fSl", debug, glua.LNil)
	if f, isFn := fn.(*glua.LFunction); err != nil || !isFn || f.IsG {
		return nil, syntax.Site{}, false
	}
	return s.site(debug.Source, debug.CurrentLine)
}

// site returns a place of a chunk, which is known by its key.
func (s *state) site(key string, id int) (*chunk, syntax.Site, bool) {
	c := s.run.loaded[key]
	if key == s.run.chunk.key {
		c = s.run.chunk
	}
	if c == nil || id < 0 || id >= len(c.sites) {
		return nil, syntax.Site{}, false
	}
	return c, c.sites[id], true
}

func (c *chunk) at(site syntax.Site) string {
	return c.shown + ":" + strconv.Itoa(site.Line) + ": "
}

// where returns the prefix of a message, "user_script:1: ", for a level; empty if there is no Lua
// function.
func (s *state) where(L *glua.LState, level int) string {
	c, site, ok := s.frame(L, level)
	if !ok {
		return ""
	}
	return c.at(site)
}

// fail raises an error with the position of the function that called ours.
func (s *state) fail(L *glua.LState, message string) {
	s.throw(L, glua.LString(s.where(L, 1)+message))
}

// throw raises a value as it is.
func (s *state) throw(L *glua.LState, value glua.LValue) { L.Error(value, 0) }

// badOperand raises "attempt to <action> <operand> (a <type> value)". The calling Lua function
// knows the name of operand i.
func (s *state) badOperand(L *glua.LState, action string, i int, value glua.LValue) {
	_, site, _ := s.frame(L, 1)
	s.fail(L, attempt(action, site, i, value.Type().String()))
}

func attempt(action string, site syntax.Site, i int, kind string) string {
	if i >= len(site.Names) || site.Names[i] == "" {
		return "attempt to " + action + " a " + kind + " value"
	}
	return "attempt to " + action + " " + site.Names[i] + " (a " + kind + " value)"
}

// translate turns a message of gopher-lua into Lua's. Those begin with the key of a chunk and the
// number of a site; all others stay as they are.
func (s *state) translate(text string) string {
	const longest = 1024 // a longer one is forged, and its words would take eight times its size
	if !strings.HasPrefix(text, syntax.KeyMark) || len(text) > longest {
		return text
	}
	key, rest, _ := strings.Cut(text, ":")
	number, message, _ := strings.Cut(rest, ": ")
	id, _ := strconv.Atoi(number)
	c, site, ok := s.site(key, id)
	if !ok {
		return text
	}
	return c.at(site) + translated(message, site)
}

// translated returns Lua's text for an error of gopher-lua's virtual machine. Our metatables catch
// the misuse of values other than tables, so these errors concern tables, comparisons and limits.
func translated(text string, site syntax.Site) string {
	types := strings.Fields(text)
	left, right := "", ""
	if len(types) > 3 {
		left, right = types[len(types)-3], types[len(types)-1]
	}
	switch {
	case text == "attempt to call a non-function object":
		return attempt("call", site, 0, "table")
	case text == "__unm undefined":
		return attempt("perform arithmetic on", site, 0, "table")
	case text == "registry overflow":
		return "stack overflow"
	case strings.HasPrefix(text, "too many recursions in "): // gettable, settable
		return "loop in " + types[len(types)-1]
	// add operation between ...
	case strings.HasPrefix(text, "cannot perform ") && left == "number":
		return attempt("perform arithmetic on", site, 1, right)
	case strings.HasPrefix(text, "cannot perform "):
		return attempt("perform arithmetic on", site, 0, left)
	case strings.HasPrefix(text, "attempt to compare ") && left == right: // table with table
		return "attempt to compare two " + left + " values"
	}
	return text
}

// argError raises "bad argument #1 to 'name' (problem)".
func (s *state) argError(L *glua.LState, i int, problem string) {
	name := "?"
	if _, site, _ := s.frame(L, 1); len(site.Names) > 0 && site.Names[0] != "" {
		_, name, _ = strings.Cut(site.Names[0], "'") // of "field 'format'"
		name = strings.TrimSuffix(name, "'")
		if site.Method {
			if i--; i == 0 {
				s.fail(L, "calling '"+name+"' on bad self ("+problem+")")
			}
		}
	}
	s.fail(L, fmt.Sprintf("bad argument #%d to '%s' (%s)", i, name, problem))
}

// typeError raises "bad argument #1 to 'name' (string expected, got nil)".
func (s *state) typeError(L *glua.LState, i int, want string) {
	got := "no value"
	if i <= L.GetTop() {
		got = L.Get(i).Type().String()
	}
	s.argError(L, i, want+" expected, got "+got)
}

// The check functions read argument i of the running library function and raise Lua's error if it
// is of the wrong type; the opt functions take the default for a nil.

func (s *state) checkAny(L *glua.LState, i int) glua.LValue {
	if i > L.GetTop() {
		s.argError(L, i, "value expected")
	}
	return L.Get(i)
}

func (s *state) checkString(L *glua.LState, i int) string {
	v := L.Get(i)
	if !isStringLike(v) {
		s.typeError(L, i, "string")
	}
	return plainString(v)
}

func (s *state) optString(L *glua.LState, i int, missing string) string {
	if L.Get(i) == glua.LNil {
		return missing
	}
	return s.checkString(L, i)
}

func (s *state) checkNumber(L *glua.LState, i int) float64 {
	s.tick(L) // a call may have thousands of long strings to convert
	n, ok := toNumber(L.Get(i))
	if !ok {
		s.typeError(L, i, "number")
	}
	return n
}

func (s *state) checkInt(L *glua.LState, i int) int { return toInt(s.checkNumber(L, i)) }

func (s *state) optInt(L *glua.LState, i, missing int) int {
	if L.Get(i) == glua.LNil {
		return missing
	}
	return s.checkInt(L, i)
}

// checkPosition reads a position in a string, which is not cut to an int.
func (s *state) checkPosition(L *glua.LState, i int) int {
	return int(toInt64(s.checkNumber(L, i)))
}

func (s *state) optPosition(L *glua.LState, i, missing int) int {
	if L.Get(i) == glua.LNil {
		return missing
	}
	return s.checkPosition(L, i)
}

// checkTable returns a table to read from; for a locked proxy, the real table.
func (s *state) checkTable(L *glua.LState, i int) *glua.LTable {
	t, ok := L.Get(i).(*glua.LTable)
	if !ok {
		s.typeError(L, i, "table")
	}
	return s.real(t)
}

// checkOwnTable returns a table to write to; a locked one is an error.
func (s *state) checkOwnTable(L *glua.LState, i int) *glua.LTable {
	t := s.checkTable(L, i)
	if glua.LValue(t) != L.Get(i) {
		s.throw(L, glua.LString(errReadOnlyTable))
	}
	s.willChange(L, t)
	if t == s.run.emptied.table { // its items may move, or it may lose its metatable
		s.run.emptied = emptied{}
	}
	return t
}

func (s *state) checkFunction(L *glua.LState, i int) *glua.LFunction {
	f, ok := L.Get(i).(*glua.LFunction)
	if !ok {
		s.typeError(L, i, "function")
	}
	return f
}
