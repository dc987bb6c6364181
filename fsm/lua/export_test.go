package lua

import (
	"fmt"

	glua "github.com/yuin/gopher-lua"
)

// NewEngineWithMemory returns an Engine whose scripts may take so many bytes.
func NewEngineWithMemory(bytes int) *Engine {
	e := NewEngine(nil, nil)
	e.memory = bytes
	return e
}

// Sealed returns a function that reports which fields of the libraries, and of the metatables of
// all types, are others now than they were, in the state that the next script will run in.
func (e *Engine) Sealed() func() []string {
	s := e.borrow("")
	defer e.giveBack(s)
	before := s.contents()
	return func() (changed []string) {
		after := s.contents()
		for field, value := range after {
			if before[field] != value {
				changed = append(changed, fmt.Sprint(field))
			}
		}
		if len(after) != len(before) {
			changed = append(changed, fmt.Sprintf("%d fields instead of %d", len(after),
				len(before)))
		}
		return changed
	}
}

// contents returns what all tables hold that scripts must not change, by table and key.
func (s *state) contents() map[[2]any]glua.LValue {
	all := map[[2]any]glua.LValue{}
	note := func(t *glua.LTable) {
		all[[2]any{t, "metatable"}] = t.Metatable
		t.ForEach(func(k, v glua.LValue) { all[[2]any{t, k}] = v })
	}
	for locked, t := range s.reals {
		note(locked)
		note(t)
		note(locked.Metatable.(*glua.LTable))
	}
	for _, v := range []glua.LValue{glua.LNil, glua.LTrue, glua.LNumber(0), glua.LString(""),
		s.start, s.L, s.null} {
		note(s.L.GetMetatable(v).(*glua.LTable))
	}
	return all
}

// SetLog sets what redis.log calls.
func (e *Engine) SetLog(log func(level int, text string)) { e.log = log }

// SetCodeLimit sets how many bytes of compiled code each cache keeps.
func (e *Engine) SetCodeLimit(bytes int) { e.scripts.codeLimit, e.known.codeLimit = bytes, bytes }
