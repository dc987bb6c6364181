package slotmap

import (
	"encoding/base64"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// Text is a string of arbitrary bytes. It is encoded as base64, since JSON replaces invalid UTF-8.
type Text string

// MarshalText implements encoding.TextMarshaler.
func (t Text) MarshalText() ([]byte, error) {
	return base64.StdEncoding.AppendEncode(nil, []byte(t)), nil
}

// UnmarshalText implements encoding.TextUnmarshaler.
func (t *Text) UnmarshalText(b []byte) error {
	plain, err := base64.StdEncoding.AppendDecode(nil, b)
	*t = Text(plain)
	return err
}

// Library is a library of functions (FUNCTION LOAD). All nodes of the cluster have the same ones,
// also those that join later. The caller that makes the change has checked the code.
type Library struct {
	Name      string     `json:"name"`
	Code      Text       `json:"code"`
	Functions []Function `json:"functions"`
}

// Function is what a library has registered.
type Function struct {
	Name        string   `json:"name"`
	Description Text     `json:"description,omitempty"`
	Flags       []string `json:"flags,omitempty"` // in the order in which FUNCTION LIST shows them
}

// MaxLibraryBytes bounds the code of all libraries together, with the functions that it registers:
// each node keeps the whole map in its config file, and sends it to joining nodes.
const MaxLibraryBytes = 4 << 20

// MaxLibraries is more than the number of libraries that fit in MaxLibraryBytes: the first line of
// a library and the one function that it must register take over 64 bytes.
const MaxLibraries = MaxLibraryBytes / 64

// LibrariesTooLargeF is what clients are told about MaxLibraryBytes.
const LibrariesTooLargeF = "all libraries together may take %d bytes"

// Size is how many bytes a library counts towards MaxLibraryBytes.
func (l *Library) Size() int {
	n := len(l.Code)
	for _, f := range l.Functions {
		n += f.size()
	}
	return n
}

// size is how many bytes a function counts towards MaxLibraryBytes. It includes the JSON overhead,
// since a short loop can register thousands of functions.
func (f *Function) size() int {
	n := len(`{"name":"","description":"","flags":[]},`) + len(f.Name) + len(f.Description)
	for _, flag := range f.Flags {
		n += len(`"",`) + len(flag)
	}
	return n
}

// Libraries returns all libraries sorted by name.
func (m *Map) Libraries() []Library { return m.libraries }

// Function returns the function of a name, in whatever case; nil: there is none. The time does not
// depend on the number of functions: the frontend asks in its event loop, for each FCALL.
func (m *Map) Function(name string) *Function {
	if len(name) > m.longestFunction { // ToLower may take many times the memory of the name
		return nil
	}
	return m.functions[strings.ToLower(name)]
}

// setLibraries replaces the libraries, and the index of their functions.
func (d *draft) setLibraries(all []Library) {
	d.libraries, d.functions, d.longestFunction, d.dirty = all, nil, 0, true
	if len(all) > 0 {
		d.functions = map[string]*Function{}
	}
	for _, l := range all {
		for i, f := range l.Functions {
			d.functions[strings.ToLower(f.Name)] = &l.Functions[i]
			d.longestFunction = max(d.longestFunction, len(f.Name))
		}
	}
}

// AddLibraries adds all of the libraries or none. A library that exists with the same code is left
// alone. It fails with ErrLibrary if a library exists with different code and replace is not set,
// or if two libraries would have a function of the same name.
func AddLibraries(libraries []Library, replace bool) Change {
	return Change{Kind: KindAddLibraries, Libraries: libraries, Force: replace}
}

// SetLibraries replaces all libraries.
func SetLibraries(libraries []Library) Change {
	return Change{Kind: KindSetLibraries, Libraries: libraries}
}

// DropLibrary removes a library. Absent: ErrNoLibrary.
func DropLibrary(name string) Change { return Change{Kind: KindDropLibrary, Name: name} }

func applyAddLibraries(d *draft, c Change) error {
	return d.addLibraries(c.Libraries, c.Force)
}

func applySetLibraries(d *draft, c Change) error {
	if len(d.libraries)+len(c.Libraries) == 0 {
		return nil
	}
	d.setLibraries(nil)
	return d.addLibraries(c.Libraries, false)
}

func applyDropLibrary(d *draft, c Change) error {
	i, ok := findLibrary(d.libraries, c.Name)
	if !ok {
		return ErrNoLibrary
	}
	d.setLibraries(slices.Delete(slices.Clone(d.libraries), i, i+1))
	return nil
}

// addLibraries implements AddLibraries. Libraries need LevelSecond; a single-node cluster is raised
// to that level at once, since it has no other builds to wait for.
func (d *draft) addLibraries(libraries []Library, replace bool) error {
	added := map[string]Library{} // to insert each into the sorted list would take quadratic time
	for _, l := range libraries {
		old, there := added[l.Name]
		if i, ok := findLibrary(d.libraries, l.Name); ok && !there {
			old, there = d.libraries[i], true
		}
		if there && old.Code == l.Code {
			continue
		}
		if there && !replace {
			return fmt.Errorf("%w: Library '%s' already exists", ErrLibrary, l.Name)
		}
		added[l.Name] = l
	}
	switch {
	case len(added) == 0:
		return nil
	case len(d.nodes) == 1:
		d.Level = max(d.Level, LevelSecond)
	case !d.Allows(LevelSecond):
		return fmt.Errorf("%w: functions need level %d", ErrLevel, LevelSecond)
	}
	d.setLibraries(mergeLibraries(d.libraries, added))
	return checkLibraries(&d.Map)
}

// mergeLibraries returns a new sorted list. An added library replaces the old one of its name.
func mergeLibraries(old []Library, added map[string]Library) []Library {
	all := make([]Library, 0, len(old)+len(added))
	for _, name := range slices.Sorted(maps.Keys(added)) {
		i, replaces := findLibrary(old, name)
		all = append(append(all, old[:i]...), added[name])
		if replaces {
			i++
		}
		old = old[i:]
	}
	return append(all, old...)
}

func findLibrary(libraries []Library, name string) (int, bool) {
	return slices.BinarySearchFunc(libraries, name, func(l Library, name string) int {
		return strings.Compare(l.Name, name)
	})
}

func checkLibraries(m *Map) error {
	if !increasing(m.libraries, func(l Library) string { return l.Name }) {
		return fmt.Errorf("%w: they are not sorted by name", ErrLibrary)
	}
	size, functions := 0, map[string]bool{}
	for _, l := range m.libraries {
		size += l.Size()
		for _, f := range l.Functions {
			name := strings.ToLower(f.Name) // function names are case-insensitive
			if functions[name] {
				return fmt.Errorf("%w: Function %s already exists", ErrLibrary, f.Name)
			}
			functions[name] = true
		}
	}
	if size > MaxLibraryBytes {
		return fmt.Errorf("%w: "+LibrariesTooLargeF, ErrLibrary, MaxLibraryBytes)
	}
	return nil
}
