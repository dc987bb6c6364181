package lua

import (
	"slices"

	glua "github.com/yuin/gopher-lua"

	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// A function finds its library's variables as the library's code has left them, whatever earlier
// calls did. The next call may run on another node or for another user, and the last one may have
// been undone.
//
// Yet a state runs a library's code only once. It keeps the result, an [instance], and takes back
// after each call what that has changed. A library's code sees no globals but redis, so all that it
// can leave behind is variables that functions have captured, tables, and iterators of gmatch:
//
//   - The variables that some function may assign to get their first values again.
//   - A table is copied before its first change, and gets its first contents again. Every change
//     passes [state.willChange]: in a library even t.name = v is a guard (syntax.Fields).
//   - An iterator cannot be set back. The code of a library that keeps one runs at each call.
//
// Instances last as long as their state, whose memory [Engine.release] bounds. That also frees
// those of deleted libraries.

// instance is what a library's code has made in one state.
type instance struct {
	chunk     *chunk
	callbacks map[string]*glua.LFunction
	variables map[*glua.Upvalue]glua.LValue // with their first values
	tables    map[*glua.LTable]bool         // true: this call has changed it
	changed   []savedTable
	once      bool // it cannot be set back
}

// savedTable is the first contents of a table.
type savedTable struct {
	table *glua.LTable
	first glua.LTable
}

// callFunction calls the program's function with its keys and its other arguments.
func (s *state) callFunction(L *glua.LState, p *program) int {
	in := s.instances[p.library]
	if in == nil || in.chunk != p.chunk || in.once {
		delete(s.instances, p.library)
		in = s.newInstance(L)
		s.instances[p.library] = in
	}
	s.run.instance = in
	callback := in.callbacks[p.function]
	if callback == nil { // the library's code did not register it this time
		return s.raiseError(L, resp.ErrNoFunction)
	}
	return push(L, s.invoke(L, callback, s.strings(p.call.keys), s.strings(p.call.args)))
}

// registration is the functions that a library registers.
type registration struct {
	functions []slotmap.Function
	callbacks map[string]*glua.LFunction
}

// register runs the code of the library that is running, and returns what it has registered.
func (s *state) register(L *glua.LState) *registration {
	reg := &registration{callbacks: map[string]*glua.LFunction{}}
	s.run.registering = reg
	visible := s.libraryGlobals.Metatable.(*glua.LTable)
	visible.RawSetString("__index", s.libraryAPI)
	defer visible.RawSetString("__index", s.globals)
	L.Push(s.run.chunk.function(s.libraryGlobals))
	L.Call(0, 0)
	s.run.registering = nil
	return reg
}

// newInstance runs the library's code, and notes all that its functions can reach and change.
func (s *state) newInstance(L *glua.LState) *instance {
	in := &instance{
		chunk: s.run.chunk, callbacks: s.register(L).callbacks,
		variables: map[*glua.Upvalue]glua.LValue{}, tables: map[*glua.LTable]bool{},
	}
	w := s.newWalk(L, in)
	for _, callback := range in.callbacks {
		w.add(callback)
	}
	for len(w.open) > 0 {
		v := w.open[len(w.open)-1]
		w.open = w.open[:len(w.open)-1]
		w.visit(v)
	}
	return in
}

// walk visits the values of an instance, without recursion: they may nest to any depth.
type walk struct {
	s       *state
	L       *glua.LState
	in      *instance
	seen    map[glua.LValue]bool
	open    []glua.LValue
	assigns map[*glua.FunctionProto]bool // see mayAssign
}

// newWalk returns a walk that passes over the functions of the sandbox.
func (s *state) newWalk(L *glua.LState, in *instance) *walk {
	w := &walk{s: s, L: L, in: in, seen: map[glua.LValue]bool{},
		assigns: map[*glua.FunctionProto]bool{}}
	api := s.real(s.libraryAPI.RawGetString("redis").(*glua.LTable))
	for _, t := range []*glua.LTable{api, s.texts} {
		t.ForEach(func(_, v glua.LValue) { w.seen[v] = true })
	}
	return w
}

func (w *walk) add(v glua.LValue) {
	w.s.tick(w.L)
	switch v.(type) {
	case *glua.LTable, *glua.LFunction:
		if !w.seen[v] {
			w.seen[v], w.open = true, append(w.open, v)
		}
	}
}

func (w *walk) visit(v glua.LValue) {
	switch v := v.(type) {
	case *glua.LTable:
		w.in.tables[v] = false
		for key, value := range fields(v) {
			w.add(key)
			w.add(value)
		}
	case *glua.LFunction:
		w.in.once = w.in.once || v.IsG
		for _, variable := range v.Upvalues {
			if w.add(variable.Value()); w.mayAssign(v.Proto) {
				w.in.variables[variable] = variable.Value()
			}
		}
	}
}

// mayAssign reports whether a function, or one inside it, assigns to any captured variable.
func (w *walk) mayAssign(p *glua.FunctionProto) bool {
	yes, known := w.assigns[p]
	if !known {
		assigns := func(instruction uint32) bool { return opcode(instruction) == glua.OP_SETUPVAL }
		yes = slices.ContainsFunc(p.Code, assigns) ||
			slices.ContainsFunc(p.FunctionPrototypes, w.mayAssign)
		w.assigns[p] = yes
	}
	return yes
}

// willChange must be called before any change of a table that the run may not have made itself.
func (s *state) willChange(L *glua.LState, t *glua.LTable) {
	in := s.run.instance
	if in == nil {
		return
	}
	if changed, own := in.tables[t]; own && !changed {
		copied := s.copyTable(L, t)
		in.tables[t], in.changed = true, append(in.changed, savedTable{t, *t})
		*t = *copied
	}
}

// copyTable returns a table with the same fields in the same order, far keys included.
func (s *state) copyTable(L *glua.LState, t *glua.LTable) *glua.LTable {
	copied := L.CreateTable(t.Len(), 1)
	copied.Metatable = t.Metatable
	for k, v := t.Next(glua.LNil); k != glua.LNil; k, v = t.Next(k) {
		s.tick(L)
		copied.RawSet(k, v)
	}
	return copied
}

// reset takes back what a call has changed.
func (in *instance) reset() {
	for variable, first := range in.variables {
		variable.SetValue(first)
	}
	for _, saved := range in.changed {
		*saved.table, in.tables[saved.table] = saved.first, false
	}
	in.changed = nil
}
