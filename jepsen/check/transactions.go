package check

import (
	"slices"

	"github.com/redoubtdb/redoubt/resp/client"
)

// Transactions judges transactions that write and read registers. Unlike a list, a register does
// not show what it was before, so less follows from a read:
//
//	wr  the one read the value that the other one wrote
//	rw  the one read a value, and the other one wrote after that had been written
//	ww  the one wrote before the other one's value was read, so it wrote before the other one did
//
// "After" and "before" are by real time, or since a transaction read the value that it overwrote.
// As with lists, transactions that form a cycle cannot have run one after the other.
//
// Registers that only single commands use are left to Registers, which overlooks nothing.
func Transactions(ops []Op) (found []Finding) {
	keys, of := byKey(ops, Write, Get)
	g := newGraph(ops, writing())
	any := false
	for _, key := range keys {
		if !slices.ContainsFunc(of[key], func(a access) bool { return len(a.op.Steps) > 1 }) {
			continue
		}
		any = true
		found = append(found, g.addRegister(key, of[key])...)
	}
	if !any {
		return nil
	}
	for i := range ops {
		found = append(found, futureRead(&ops[i], Get, Write)...)
	}
	g.addTime()
	return append(found, g.anomalies()...)
}

func writing() wording {
	return wording{
		ww: "%[2]s wrote %[3]d to %[4]s after %[1]s had written to it",
		wr: "%[2]s read the %[3]d that %[1]s had written to %[4]s",
		rw: "%[1]s read %[4]s before %[2]s wrote %[3]d to it",
		rt: "%[1]s had its answer before %[2]s began",
	}
}

// version is a value that a transaction has left in a register.
type version struct {
	value int
	op    *Op
	over  int // the value that it had read there before, -1 if none
}

// addRegister adds what one register says of the order, and returns what is wrong by itself.
func (g *graph) addRegister(key string, all []access) (found []Finding) {
	var versions []version
	between := make(map[int]*Op) // values that their own transaction has overwritten
	for _, o := range operations(all) {
		v, wrong := g.within(key, o, between)
		found = append(found, wrong...)
		if v.op != nil && g.seen[g.index[o]] {
			versions = append(versions, v)
		}
	}
	for _, a := range all {
		if a.Do != Get || a.op.Outcome != client.Done {
			continue
		}
		if o := between[a.Got]; o != nil && o != a.op {
			found = append(found, finding(Impossible, "G1b (intermediate read)", a.op.Ended,
				"%s was %d, which its own transaction had overwritten: %v; read by %v",
				key, a.Got, o, a.op))
			continue
		}
		g.addRead(key, a, versions)
	}
	return found
}

// operations are those that the accesses belong to.
func operations(all []access) (ops []*Op) {
	for _, a := range all {
		if len(ops) == 0 || ops[len(ops)-1] != a.op {
			ops = append(ops, a.op)
		}
	}
	return ops
}

// within goes through the steps of one transaction. It has to read what it has written itself.
func (g *graph) within(key string, o *Op, between map[int]*Op) (v version, found []Finding) {
	v.over = -1
	is := -1 // what it knows of the register
	for _, s := range o.Steps {
		switch {
		case s.Key != key:
		case s.Do == Write:
			if v.op != nil {
				between[v.value] = o
			}
			v.value, v.op, is = s.Value, o, s.Value
		case s.Do == Get && o.Outcome == client.Done:
			if is >= 0 && s.Got != is {
				found = append(found, finding(Impossible, "internal", o.Ended,
					"a transaction does not see %s as itself has left it: %v", key, o))
			}
			if is = s.Got; v.op == nil {
				v.over = s.Got
			}
		}
	}
	return v, found
}

// addRead adds what follows from one read. Of those that wrote later only the first count, and of
// those that wrote before only the last: real time orders the others.
func (g *graph) addRead(key string, r access, versions []version) {
	i := slices.IndexFunc(versions, func(v version) bool { return v.value == r.Got })
	if i < 0 && r.Got != 0 || i >= 0 && versions[i].op == r.op {
		return // nobody wrote it, which Registers tells, or the transaction itself
	}
	var later, earlier []version
	for _, v := range versions {
		switch {
		case v.op == r.op || v.value == r.Got:
		case r.Got == 0 || v.over == r.Got || before(*versions[i].op, *v.op):
			later = append(later, v)
		case before(*v.op, *r.op):
			earlier = append(earlier, v)
		}
	}
	for _, v := range later {
		if !slices.ContainsFunc(later, func(o version) bool { return before(*o.op, *v.op) }) {
			g.add(r.op, v.op, rw, key, v.value)
		}
	}
	if i < 0 {
		return
	}
	from := versions[i].op
	g.add(from, r.op, wr, key, r.Got)
	for _, v := range earlier {
		if !slices.ContainsFunc(earlier, func(o version) bool { return before(*v.op, *o.op) }) {
			g.add(v.op, from, ww, key, r.Got)
		}
	}
}
