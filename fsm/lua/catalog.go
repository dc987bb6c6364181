package lua

import (
	"strings"
	"sync/atomic"
	"weak"

	"github.com/redoubtdb/redoubt/slotmap"
)

// catalog finds the functions of one list of libraries, in a time that depends neither on their
// number nor on the length of their code.
type catalog struct {
	libraries []slotmap.Library
	functions map[string]listedFunction // by name, in lower case
}

type listedFunction struct {
	name    string
	flags   flags
	library *listedLibrary
}

type listedLibrary struct {
	code string
	// compiled is weak, so that the limits of Engine.known hold for all compiled libraries.
	compiled atomic.Pointer[weak.Pointer[library]]
}

func newCatalog(libraries []slotmap.Library) *catalog {
	c := &catalog{libraries: libraries, functions: map[string]listedFunction{}}
	for _, l := range libraries {
		listed := &listedLibrary{code: string(l.Code)}
		for _, f := range l.Functions {
			declared := flags{declared: true}
			for _, name := range f.Flags {
				declared.set(name)
			}
			c.functions[strings.ToLower(f.Name)] = listedFunction{f.Name, declared, listed}
		}
	}
	return c
}

// catalogOf returns the catalog of a list. A map never changes its list, so the address tells
// whether it is that of the last call.
func (e *Engine) catalogOf(libraries []slotmap.Library) *catalog {
	c := e.catalog.Load()
	if c == nil || len(c.libraries) != len(libraries) ||
		len(libraries) > 0 && &c.libraries[0] != &libraries[0] {
		c = newCatalog(libraries)
		e.catalog.Store(c)
	}
	return c
}

// compiled returns a library of a catalog.
func (e *Engine) compiled(listed *listedLibrary) (*library, error) {
	if last := listed.compiled.Load(); last != nil {
		if l := last.Value(); l != nil {
			return l, nil
		}
	}
	l, err := e.library(listed.code)
	if err == nil {
		listed.compiled.Store(new(weak.Make(l)))
	}
	return l, err
}
