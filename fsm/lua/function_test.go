package lua

import (
	"fmt"
	"runtime"
	"testing"
)

// LiveBytes is the size of the heap after a collection.
func LiveBytes() int {
	var m runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&m)
	return int(m.HeapAlloc)
}

// A short library may register long texts, or short parts of long ones.
func TestCacheOfLibrariesIsBounded(t *testing.T) {
	for text, refused := range map[string]bool{
		"('x'):rep(2e6)": false, "('x'):rep(4e6):sub(1, 1)": false, "('x'):rep(3e6)": true,
	} {
		e, before := NewEngine(nil, nil), LiveBytes()
		for i := range 17 {
			_, err := e.Load(fmt.Appendf(nil, "#!lua name=l%d\nlocal s = %s "+
				"redis.register_function{function_name = s, description = s, "+
				"callback = function() end}", i, text))
			if (err != nil) != refused {
				t.Errorf("%s: %v", text, err)
				break
			}
		}
		if kept := LiveBytes() - before; kept > maxScriptBytes {
			t.Errorf("%s: %d MB are kept", text, kept>>20)
		}
		if cached := len(e.known.entries) > 0; cached == refused {
			t.Errorf("%s: %d libraries are cached", text, len(e.known.entries))
		}
	}
}

func TestStateOfAStoppedLibraryIsDropped(t *testing.T) {
	for code, free := range map[string]int{
		"while true do end": 0, "local s = ('x'):rep(1e9)": 0, "missing()": 1,
	} {
		e := NewEngine(nil, nil)
		if _, err := e.Load([]byte("#!lua name=l\n" + code)); err == nil || len(e.free) != free {
			t.Errorf("%s: %d free states after %v", code, len(e.free), err)
		}
	}
}

// A script that did get at the real globals would not run with the rights of another user.
func TestUsersShareNoGlobals(t *testing.T) {
	e := NewEngine(nil, nil)
	for user := range 2 * maxFreeStates {
		s := e.borrow(fmt.Sprint(user))
		if s.globals.Len()+s.texts.Len() > 0 {
			t.Fatalf("user %d sees what another one has planted", user)
		}
		s.globals.Append(s.start)
		s.texts.Append(s.start)
		e.giveBack(s)
	}
}

// The event loop asks for the flags of each script, which may have left the cache long ago.
func TestFlagsAreReadWithoutCompiling(t *testing.T) {
	e := NewEngine(nil, nil)
	for script, want := range map[string]bool{
		"#!lua flags=no-writes\nreturn 1": true, "#!lua\nreturn 1": false, "return 1": false,
		"#!lua flags=no-writes,other\nreturn 1": false, "#!lua flags=no-writes": false,
	} {
		if got := e.ReadOnly([]byte(script)); got != want {
			t.Errorf("%q is read-only: %v", script, got)
		}
	}
	if n := len(e.scripts.entries); n > 0 {
		t.Errorf("%d scripts were compiled", n)
	}
}
