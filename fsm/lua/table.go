package lua

import (
	"iter"
	"math"
	"strconv"

	glua "github.com/yuin/gopher-lua"
)

// How tables are read, written and walked.
//
// gopher-lua keeps each whole number from 1 to 2^26 in a table's array, and fills the array with
// nils up to it: seen[id] = true would take hundreds of megabytes. So an index more than maxGap
// past the end is stored as a farKey, which gopher-lua does not take for a number. Such a table is
// sparse. It has the metatable state.sparse, which scripts never see, and whose __index finds what
// the virtual machine has missed in the array. A table that is being [emptied] gets it too.
//
// Far keys move into the array when it reaches them, so all are above the table's length plus one.
// Whoever counts from 1 up to the first nil, or to the length, need not know of them.
//
// A table has room for one metatable. If the script sets one, the table has no far keys, and its
// array is padded with nils.

// maxGap is how far past the end an index still goes into the array.
const maxGap = 128

// farKey is an index that is stored outside the array.
type farKey int

func (k farKey) String() string      { return strconv.Itoa(int(k)) }
func (farKey) Type() glua.LValueType { return glua.LTUserData }

// removed is the tombstone of a far key that was set to nil, so that a walk can go on from it.
const removed = farKey(0)

// farValue returns the value of a far key, nil if the index is none.
func farValue(t *glua.LTable, i int) glua.LValue {
	if v := t.RawGetH(farKey(i)); v != removed {
		return v
	}
	return glua.LNil
}

// rawGet returns t[k] without regard to metatables.
func rawGet(t *glua.LTable, k glua.LValue) glua.LValue {
	v := t.RawGet(k)
	if i, ok := arrayIndex(k); ok && v == glua.LNil {
		return farValue(t, i)
	}
	return v
}

// rawSet does t[k] = v without regard to metatables.
func (s *state) rawSet(L *glua.LState, t *glua.LTable, k, v glua.LValue) {
	s.willChange(L, t)
	s.run.emptied.noteStore(t, k, v)
	if i, ok := arrayIndex(k); ok {
		s.setIndex(L, t, i, v)
		return
	}
	if text := badKey(k); text != "" {
		s.fail(L, text)
	}
	t.RawSet(k, v)
}

func (s *state) setIndex(L *glua.LState, t *glua.LTable, i int, v glua.LValue) {
	s.tick(L) // Len passes the nils that a reply or "..." has left behind the end
	end, sparse := t.Len(), t.Metatable == s.sparse
	switch {
	case i <= end:
		t.RawSetInt(i, v)
		dropNils(t, end)
	case sparse && farValue(t, i) != glua.LNil:
		if v == glua.LNil {
			v = removed
		}
		t.RawSetH(farKey(i), v)
	case v == glua.LNil:
	case i > end+maxGap && (sparse || t.Metatable == glua.LNil):
		t.Metatable = s.sparse
		t.RawSetH(farKey(i), v)
	default:
		s.growArray(L, t, end, i, v)
	}
}

// dropNils removes the nils between a table's length and end. gopher-lua would pass them at each
// Len.
func dropNils(t *glua.LTable, end int) {
	for range end - t.Len() {
		t.Remove(-1)
	}
}

// growArray stores a value past the end of the array.
func (s *state) growArray(L *glua.LState, t *glua.LTable, end, i int, v glua.LValue) {
	if more := (i - end) * bytesPerItem; more > bytesPerItem {
		s.fits(L, i*bytesPerItem)
		s.watch.took(more)
	}
	t.RawSetInt(i, v)
	s.takeFarKeys(t, end)
}

// takeFarKeys moves the far keys into the array that it has reached since its length was end.
func (s *state) takeFarKeys(t *glua.LTable, end int) {
	if t.Metatable != s.sparse {
		return
	}
	for i, last := end+1, t.Len(); i <= last+1; i++ {
		if v := farValue(t, i); v != glua.LNil && t.RawGetInt(i) == glua.LNil {
			t.RawSetInt(i, v)
			last = max(last, i)
		}
		t.RawSetH(farKey(i), glua.LNil)
	}
}

// setMetatable gives a table a metatable of the script's, or takes it away.
func (s *state) setMetatable(L *glua.LState, t *glua.LTable, mt glua.LValue) {
	if t.Metatable != s.sparse {
		t.Metatable = mt
		return
	}
	if mt == glua.LNil {
		return
	}
	t.Metatable = mt
	for k := range farKeys(t) {
		s.setIndex(L, t, int(k), farValue(t, int(k)))
		t.RawSetH(k, glua.LNil)
	}
}

// farKeys walks over a table's far keys, removed ones too.
func farKeys(t *glua.LTable) iter.Seq[farKey] {
	return func(yield func(farKey) bool) {
		for k, _ := t.Next(glua.LNil); k != glua.LNil; k, _ = t.Next(k) {
			if far, ok := k.(farKey); ok && !yield(far) {
				return
			}
		}
	}
}

// fields walks over a table.
func fields(t *glua.LTable) iter.Seq2[glua.LValue, glua.LValue] {
	return func(yield func(k, v glua.LValue) bool) {
		k, v := next(t, glua.LNil)
		for k != glua.LNil && yield(k, v) {
			k, v = next(t, k)
		}
	}
}

// next returns the field after k. gopher-lua would skip the first field after the array if k was
// the array's last item and has been removed meanwhile.
func next(t *glua.LTable, k glua.LValue) (key, value glua.LValue) {
	if i, ok := arrayIndex(k); ok && t.RawGetInt(i) == glua.LNil {
		switch {
		case t.RawGetH(farKey(i)) != glua.LNil: // first: Len may have many nils to pass
			k = farKey(i)
		case i <= t.Len():
		case t.Len() == 0:
			k = glua.LNil
		default:
			k = glua.LNumber(t.Len())
		}
	}
	key, value = t.Next(k)
	for value == removed {
		key, value = t.Next(key)
	}
	if far, ok := key.(farKey); ok {
		key = glua.LNumber(far)
	}
	return key, value
}

// emptied is the table from which a key was last removed. gopher-lua keeps the places of removed
// keys, and next(t) would pass them all again at each call.
type emptied struct {
	table *glua.LTable
	// first is what next(t) has returned last, or nil. No key has been stored before it since: the
	// table has the metatable state.sparse, through which even t.name = v reaches rawSet.
	first glua.LValue
}

// noteStore is called before t[k] = v.
func (e *emptied) noteStore(t *glua.LTable, k, v glua.LValue) {
	switch {
	case t != e.table:
		if v == glua.LNil {
			*e = emptied{table: t}
		}
	case v != glua.LNil && rawGet(t, k) == glua.LNil:
		*e = emptied{}
	}
}

// next is Lua's function of that name.
func (s *state) next(t *glua.LTable, k glua.LValue) (key, value glua.LValue) {
	e := &s.run.emptied
	if t != e.table || k != glua.LNil || t.Metatable != glua.LNil && t.Metatable != s.sparse {
		return next(t, k)
	}
	if e.first != nil {
		if k = e.first; rawGet(t, k) != glua.LNil {
			return k, rawGet(t, k)
		}
	}
	if key, value = next(t, k); key != glua.LNil {
		e.first, t.Metatable = key, s.sparse
	}
	return key, value
}

// badKey says why a value cannot be a key; empty if it can.
func badKey(k glua.LValue) string {
	n, ok := k.(glua.LNumber)
	switch {
	case k == glua.LNil:
		return "table index is nil"
	case ok && math.IsNaN(float64(n)):
		return "table index is NaN"
	}
	return ""
}

const bytesPerItem = 16

// arrayIndex returns the key as an index of the array.
func arrayIndex(k glua.LValue) (int, bool) {
	n, ok := k.(glua.LNumber)
	if !ok || !(1 <= n && n < glua.LNumber(glua.MaxArrayIndex)) || n != glua.LNumber(int(n)) {
		return 0, false
	}
	return int(n), true
}
