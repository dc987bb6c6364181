package lua

import (
	"testing"
	"time"

	glua "github.com/yuin/gopher-lua"
)

// Nothing stops the walk of table.maxn, cjson or a reply. So it must not pass the nils behind the
// array's end again for each far key, as in {[id] = 1, ...}.
func TestWalkOverFarKeysBehindNils(t *testing.T) {
	const nils, keys = 1_000_000, 100_000
	table := &glua.LTable{Metatable: glua.LNil}
	table.RawSetInt(nils, glua.LNil)
	for i := range keys {
		table.RawSetH(farKey(2*nils+i), glua.LTrue)
	}
	seen, deadline := 0, time.Now().Add(20*time.Second)
	for range fields(table) {
		if seen++; time.Now().After(deadline) {
			break
		}
	}
	if seen != keys {
		t.Errorf("the walk has seen %d of %d keys", seen, keys)
	}
}

// Each later Len would pass the nils that table.remove has left.
func TestRemoveLeavesNoNilsBehindTheEnd(t *testing.T) {
	s := newState(NewEngine(nil, nil), "")
	table := s.L.NewTable()
	table.RawSetInt(1, glua.LTrue)
	table.RawSetInt(100, glua.LTrue)
	s.invoke(s.L, s.L.NewFunction(s.tabRemove), table)
	if last := table.Remove(-1); last != glua.LTrue {
		t.Errorf("the array ends with %v", last)
	}
}

// A key that is planted behind the back of the state shows whether next passes the removed ones.
func TestNextDoesNotPassRemovedKeysAgain(t *testing.T) {
	s := newState(NewEngine(nil, nil), "")
	table := s.L.NewTable()
	for _, k := range []string{"a", "b", "c"} {
		table.RawSetString(k, glua.LTrue)
	}
	for range 2 {
		k, _ := s.next(table, glua.LNil)
		s.rawSet(s.L, table, k, glua.LNil)
	}
	table.RawSetString("a", glua.LTrue)
	if k, _ := s.next(table, glua.LNil); k != glua.LString("c") {
		t.Errorf("next has found %v", k)
	}
}
