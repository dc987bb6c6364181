package check

import (
	"fmt"
	"hash/maphash"
	"slices"

	"github.com/anishathalye/porcupine"

	"github.com/redoubtdb/redoubt/resp/client"
)

// Together is how many registers are used together, and how many accounts a bank has.
const Together = 4

// MaxUnknown is how many writes of unknown outcome such registers should have at most. None can be
// left out, since it may have moved a value or made room for one, and each doubles what has to be
// tried.
const MaxUnknown = 4

// MultiKeys judges registers that are used together with porcupine, as one state.
func MultiKeys(ops []Op) (found []Finding) {
	keys, of := byKey(ops, WriteTwo, DeleteTwo, Rename, GetAll)
	for _, key := range keys {
		var calls []porcupine.Operation
		for _, a := range of[key] {
			if a.op.Outcome == client.Done || a.op.Outcome == client.Unknown && a.Writes() {
				calls = append(calls, a.call())
			}
		}
		found = append(found, linearize(key, of[key], together(), calls, removedValues)...)
	}
	return found
}

// together is the registers of one key; its state is their values.
func together() porcupine.Model {
	seed := maphash.MakeSeed()
	return porcupine.Model{
		Hash: func(state any) uint64 { return maphash.Comparable(seed, state) },
		Init: func() any { return [Together]int{} },
		Step: func(state, input, _ any) (bool, any) {
			a, has := input.(access), state.([Together]int)
			if a.Do == GetAll {
				return slices.Equal(a.Values, has[:]), state
			}
			first, second, got := &has[a.Values[0]], &has[a.Values[1]], 0
			switch {
			case a.Do == WriteTwo:
				*first, *second = a.Value, a.Value
			case a.Do == DeleteTwo:
				got, *first, *second = min(*first, 1)+min(*second, 1), 0, 0
			case *first != 0:
				got, *first, *second = 1, 0, *first
			}
			return a.op.Outcome == client.Unknown || got == a.Got, has
		},
	}
}

// removedValues finds reads of a value in a register that was deleted or renamed after the value
// had been written.
func removedValues(key string, all []access) (found []Finding) {
	writers := make(map[int]*Op)
	for _, a := range all {
		if a.Do == WriteTwo {
			writers[a.Value] = a.op
		}
	}
	for _, r := range all {
		if r.Do != GetAll || r.op.Outcome != client.Done {
			continue
		}
		for i, value := range r.Values {
			j := slices.IndexFunc(all, func(a access) bool {
				return writers[value] != nil && before(*writers[value], *a.op) &&
					removedFor(r.op, i, a, all)
			})
			if j >= 0 {
				found = append(found, deletedValue(fmt.Sprint(key, ":", i), value, r.op, all[j].op))
			}
		}
	}
	return found
}

// removedFor reports whether a step has removed register i before a read, and no other one can
// have been renamed to it between the two.
func removedFor(read *Op, i int, a access, all []access) bool {
	removes := a.Do == Rename && a.Values[0] == i || a.Do == DeleteTwo && slices.Contains(a.Values, i)
	return removes && before(*a.op, *read) && !slices.ContainsFunc(all, func(b access) bool {
		return b.Do == Rename && b.Values[1] == i && b.op.Outcome != client.Failed &&
			!before(*b.op, *a.op) && b.op.Began <= read.Ended
	})
}
