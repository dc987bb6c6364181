package dense_test

import (
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/fsm/keyspace/dense"
)

// table is an array with its index, as hashes and sets have them.
type table struct {
	dense dense.Array[string]
	index dense.Index
}

func (t *table) nameAt(pos int) string { return *t.dense.At(pos) }

func (t *table) find(name string) int {
	return dense.Find(&t.dense, &t.index, []byte(name), func(e *string) string { return *e })
}

func (t *table) clone() *table { return &table{t.dense.Clone(), t.index.Clone()} }

// removed is what takes a removal back.
type removed struct {
	pos  int
	name string
}

// An array that grows to thousands of entries and shrinks again, is copied, and has removals taken
// back as a command is undone, has the entries of a plain slice at the same places, and finds them.
// So has every copy, which is written to as well.
func TestAgainstSlices(t *testing.T) {
	const steps, copies, most = 60_000, 4, 6000
	rnd := rand.New(rand.NewPCG(1, 2))
	tables, models := []*table{{}}, [][]string{nil}
	for step := range steps {
		at := rnd.IntN(len(tables))
		d, model := tables[at], models[at]
		grows := step/(2*most)%2 == 0
		switch n := len(model); {
		case rnd.IntN(2000) == 0:
			c, to := d.clone(), rnd.IntN(copies)
			if to >= len(tables) {
				tables, models = append(tables, nil), append(models, nil)
				to = len(tables) - 1
			}
			tables[to], models[to] = c, slices.Clone(model)
			continue
		case n == 0 || grows && rnd.IntN(4) > 0:
			name := fmt.Sprint(step)
			dense.Append(&d.dense, &d.index, name, d.nameAt)
			model = append(model, name)
		default: // some are removed, and perhaps come back
			var undo []removed
			for range min(n, 1+rnd.IntN(8)) {
				pos, last := rnd.IntN(len(model)), len(model)-1
				undo = append(undo, removed{pos, model[pos]})
				dense.Remove(&d.dense, &d.index, pos, d.nameAt)
				model[pos] = model[last]
				model = model[:last]
			}
			for _, r := range slices.Backward(undo[:rnd.IntN(2)*len(undo)]) {
				dense.Reinsert(&d.dense, &d.index, r.pos, r.name, d.nameAt)
				model = append(model, r.name)
				last := len(model) - 1
				model[r.pos], model[last] = model[last], model[r.pos]
			}
		}
		models[at] = model
		if step%5000 == 0 {
			for i := range tables {
				compare(t, tables[i], models[i])
			}
		}
	}
}

// Long names are found while an index grows to many segments, shrinks to none, and is copied. They
// are hashed only when they enter: later the index is given a wrong name for each.
func TestLongNamesAreHashedOnce(t *testing.T) {
	long := strings.Repeat("x", 8<<10)
	for _, oneIn := range []int{1, 5, 500} {
		rnd := rand.New(rand.NewPCG(5, 6))
		d, entering := &table{}, ""
		nameAt := func(pos int) string {
			if name := d.nameAt(pos); len(name) < len(long) || name == entering {
				return name
			}
			return long
		}
		var clones []*table
		for round, size := range []int{10, 20, 2, 20, 2500, 100, 3, 1000, 0, 20} {
			for d.dense.Len() < size {
				if entering = fmt.Sprint(round, d.dense.Len()); rnd.IntN(oneIn) == 0 {
					entering += long
				}
				dense.Append(&d.dense, &d.index, entering, nameAt)
			}
			for d.dense.Len() > size {
				pos := rnd.IntN(d.dense.Len())
				name := d.nameAt(pos)
				if dense.Remove(&d.dense, &d.index, pos, nameAt); rnd.IntN(3) == 0 {
					entering = name
					dense.Reinsert(&d.dense, &d.index, pos, name, nameAt)
				}
			}
			clones = append(clones, d.clone())
		}
		for _, d = range clones {
			for ; d.dense.Len() > 0; dense.Remove(&d.dense, &d.index, 0, nameAt) {
				if pos := d.dense.Len() - 1; d.find(d.nameAt(pos)) != pos {
					t.Fatalf("one in %d is long: the entry at %d is not found", oneIn, pos)
				}
			}
			if d.index.On() {
				t.Error("an empty array has an index")
			}
		}
	}
}

func compare(t *testing.T, d *table, model []string) {
	t.Helper()
	if d.dense.Len() != len(model) || d.find("none") >= 0 {
		t.Fatalf("%d entries, not %d", d.dense.Len(), len(model))
	}
	for pos, name := range model {
		if got := *d.dense.At(pos); got != name || d.find(name) != pos {
			t.Fatalf("%s stands at %d, where %s is, and is found at %d", name, pos, got, d.find(name))
		}
	}
}

// numbers is an array of the numbers from 0 on.
func numbers(n int) *dense.Array[int] {
	a := &dense.Array[int]{}
	for i := range n {
		push(a, i)
	}
	return a
}

func push(a *dense.Array[int], v int) {
	if !a.BeginsPage() {
		a.Own(a.Len() - 1)
	}
	a.Push(v)
}

func entries(a *dense.Array[int]) (all []int) {
	a.Pages(func(items []int) bool {
		all = append(all, items...)
		return true
	})
	return all
}

// A long array is cloned again and again, and grows, shrinks and changes in between. The clones
// stay as they were, and Differences names each position at which one differs from the next.
func TestClonesOfLongArrays(t *testing.T) {
	rnd := rand.New(rand.NewPCG(3, 4))
	a, fresh := numbers(30_000), 30_000
	model := entries(a)
	clones, models := []dense.Array[int]{a.Clone()}, [][]int{slices.Clone(model)}
	for range 100 {
		for range rnd.IntN(1 << rnd.IntN(15)) {
			if len(model) > 0 {
				a.Own(len(model) - 1)
				a.Pop()
				model = model[:len(model)-1]
			}
		}
		for range 1 + rnd.IntN(1<<rnd.IntN(15)) {
			fresh++
			push(a, fresh)
			model = append(model, fresh)
		}
		for range rnd.IntN(1 << rnd.IntN(12)) {
			fresh++
			pos := rnd.IntN(len(model))
			e, _ := a.Own(pos)
			*e, model[pos] = fresh, fresh
		}
		clones, models = append(clones, a.Clone()), append(models, slices.Clone(model))
	}
	for i := range clones {
		if !slices.Equal(entries(&clones[i]), models[i]) {
			t.Fatalf("clone %d has changed", i)
		}
		if i > 0 {
			checkDifferences(t, &clones[i-1], &clones[i])
		}
	}
}

func checkDifferences(t *testing.T, old, now *dense.Array[int]) {
	t.Helper()
	type difference struct{ was, is *int }
	var got, want []difference
	for next, more := 0, true; more; more = next != 0 {
		next = dense.Differences(old, now, next, func(was, is *int) {
			got = append(got, difference{was, is})
		})
	}
	for pos := range max(old.Len(), now.Len()) {
		var d difference
		if pos < old.Len() {
			d.was = old.At(pos)
		}
		if pos < now.Len() {
			d.is = now.At(pos)
		}
		if d.was == nil || d.is == nil || *d.was != *d.is {
			want = append(want, d)
		}
	}
	if !slices.Equal(got, want) {
		t.Fatalf("%d differences were named, and there are %d", len(got), len(want))
	}
}

// Whoever clones an array stops its owner meanwhile.
func TestClonesAreCheap(t *testing.T) {
	const n = 1 << 20
	a := numbers(n)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	c := a.Clone()
	runtime.ReadMemStats(&after)
	if bytes := after.TotalAlloc - before.TotalAlloc; bytes > n/16 {
		t.Errorf("a clone of %d entries takes %d bytes", c.Len(), bytes)
	}
}

// An index that grows looks at its entries again, but never at many of them within a few commands.
func TestIndexGrowsEvenly(t *testing.T) {
	const n, window = 1_000_000, 16_000
	d, hashed, most := &table{}, 0, 0
	nameAt := func(pos int) string {
		hashed++
		return d.nameAt(pos)
	}
	for i := range n {
		dense.Append(&d.dense, &d.index, strconv.Itoa(i), nameAt)
		if i%window == 0 {
			most, hashed = max(most, hashed), 0
		}
	}
	if most > 7*window {
		t.Errorf("%d entries were hashed while %d were added", most, window)
	}
}
