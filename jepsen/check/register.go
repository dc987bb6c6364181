package check

import (
	"math"
	"slices"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/redoubtdb/redoubt/jepsen/client"
)

// budget bounds how long one register may take; those of our workloads take milliseconds.
const budget = 20 * time.Second

// Undecided is the name of a finding that says only that a key could not be judged.
const Undecided = "undecided"

// Registers judges registers with porcupine, one by one. What it refuses is searched for lost
// writes and stale reads, which say more than that there is no order.
func Registers(ops []Op) []Finding {
	keys, of := byKey(ops, Write, Get, Swap)
	var found []Finding
	for _, key := range keys {
		switch porcupine.CheckOperationsTimeout(register(), calls(of[key]), budget) {
		case porcupine.Ok:
		case porcupine.Unknown:
			found = append(found, finding(Impossible, Undecided, 0,
				"%s has too many operations to be judged within %v", key, budget))
		case porcupine.Illegal:
			old := outdated(key, of[key])
			if old == nil {
				old = []Finding{finding(Impossible, "not linearizable", of[key][0].op.Began,
					"no order explains what was read of %s in %d operations", key, len(of[key]))}
			}
			found = append(found, old...)
		}
	}
	return found
}

// calls prepares the operations on one key. Reads without an answer say nothing. Neither does a
// write of unknown outcome whose value no read has seen and no swap has expected: it may never have
// happened.
func calls(all []access) (out []porcupine.Operation) {
	read := make(map[int]bool)
	for _, a := range all {
		if a.Do == Swap {
			read[a.If] = true
		}
		if a.Do != Write && a.op.Outcome == client.Done {
			read[a.Got] = true
		}
	}
	for _, a := range all {
		if a.op.Outcome == client.Failed || a.op.Outcome == client.Unknown &&
			(a.Do == Get || !read[a.Value]) {
			continue
		}
		end := int64(a.op.Ended)
		if a.op.Outcome == client.Unknown {
			end = math.MaxInt64
		}
		out = append(out, porcupine.Operation{ClientId: a.op.Client, Input: a,
			Call: int64(a.op.Began), Return: end})
	}
	return out
}

// register is one key; its state is its value.
func register() porcupine.Model {
	return porcupine.Model{
		Init: func() any { return 0 },
		Step: func(state, input, _ any) (bool, any) {
			a, is := input.(access), state.(int)
			right := a.op.Outcome == client.Unknown || a.Got == is
			switch {
			case a.Do == Write:
				return true, a.Value
			case a.Do == Swap && a.If == is:
				return right, a.Value
			}
			return right, is
		},
	}
}

// wrote reports whether the step has certainly written its value.
func (a access) wrote() bool {
	return a.op.Outcome == client.Done && (a.Do == Write || a.Do == Swap && a.Got == a.If)
}

// outdated finds reads of a value although a newer one was acknowledged before they began: newer
// means that its write began after the other's answer. If the last read is one, the newer write is
// lost.
func outdated(key string, all []access) (found []Finding) {
	writer := map[int]access{0: {op: &Op{Ended: -1}}} // 0 was there before everything
	var last access
	for _, a := range all {
		if a.wrote() {
			writer[a.Value] = a
		}
		if a.Do != Write && a.op.Outcome == client.Done &&
			(last.op == nil || a.op.Began > last.op.Began) {
			last = a
		}
	}
	for _, r := range all {
		old, known := writer[r.Got]
		if r.Do == Write || r.op.Outcome != client.Done || !known {
			continue
		}
		i := slices.IndexFunc(all, func(w access) bool {
			return w.wrote() && w.op.Began > old.op.Ended && before(*w.op, *r.op)
		})
		if i < 0 {
			continue
		}
		f := finding(Stale, "stale read", r.op.Began,
			"%s was %d for %v; but this had overwritten that before: %v",
			key, r.Got, r.op, all[i].op)
		if r.op == last.op {
			f.Kind, f.Name, f.At = Lost, "lost write", all[i].op.Ended
		}
		found = append(found, f)
	}
	return found
}
