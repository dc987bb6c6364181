package check

import (
	"math"
	"slices"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/redoubtdb/redoubt/resp/client"
)

// budget bounds how long one register may take; those of our workloads take milliseconds.
const budget = 20 * time.Second

// Undecided is the name of a finding that says only that a key could not be judged.
const Undecided = "undecided"

// Registers judges registers with porcupine, one by one. What it refuses is searched for lost
// writes, deleted values and stale reads, which say more than that there is no order.
func Registers(ops []Op) (found []Finding) {
	keys, of := byKey(ops, Write, Get, Swap, Replace, Update, Create, Delete)
	for _, key := range keys {
		found = append(found, linearize(key, of[key], register(), calls(of[key]), outdated)...)
	}
	return found
}

// linearize has porcupine look for an order of the calls on a key. If there is none, explain may
// find out why.
func linearize(key string, all []access, model porcupine.Model, calls []porcupine.Operation,
	explain func(key string, all []access) []Finding) []Finding {
	switch porcupine.CheckOperationsTimeout(model, calls, budget) {
	case porcupine.Ok:
		return nil
	case porcupine.Unknown:
		return []Finding{finding(Impossible, Undecided, 0,
			"%s has too many operations to be judged within %v", key, budget)}
	}
	if found := explain(key, all); found != nil {
		return found
	}
	return []Finding{finding(Impossible, "not linearizable", all[0].op.Began,
		"no order explains what was read of %s in %d operations", key, len(all))}
}

// call is a step for porcupine. One of unknown outcome never ends.
func (a access) call() porcupine.Operation {
	end := int64(a.op.Ended)
	if a.op.Outcome == client.Unknown {
		end = math.MaxInt64
	}
	return porcupine.Operation{ClientId: a.op.Client, Input: a, Call: int64(a.op.Began), Return: end}
}

// calls prepares the operations on one register. Reads without an answer say nothing.
//
// Each call that never ends doubles what porcupine may have to try, so most writes of unknown
// outcome are only counted. A deletion can explain no more than that the key was missing once. A
// value that no read has seen and no swap may have found can explain no more than that the key was
// there. Which of them it was does not matter, and it may as well have run just before the step
// that needs it. So each adds to a reserve when it begins, and such a step takes one out.
func calls(all []access) (out []porcupine.Operation) {
	read := make(map[int]bool)
	for _, a := range all {
		if a.Do == Swap && a.op.Outcome == client.Unknown {
			read[a.If] = true
		}
		if a.read() {
			read[a.Got] = true
		}
	}
	for _, a := range all {
		c := a.call()
		switch {
		case a.op.Outcome == client.Done:
		case a.op.Outcome == client.Failed || a.Do == Get:
			continue
		case a.Do == Delete:
			c.Input, c.Return = reserve{deletions: 1}, c.Call
		case read[a.Value]:
		case a.Do == Swap && a.If != 0: // the key was there anyway
			continue
		default:
			c.Input, c.Return = reserve{values: 1}, c.Call
		}
		out = append(out, c)
	}
	return out
}

// reserve counts writes of unknown outcome that have begun, and that no step has needed yet.
type reserve struct{ deletions, values int }

// registerState is the value of a register, and what may still happen to it.
type registerState struct {
	value int
	reserve
}

// unseen stands for a value from the reserve.
const unseen = -1

// register is one key.
func register() porcupine.Model {
	return porcupine.Model{
		Init: func() any { return registerState{} },
		Step: func(state, input, _ any) (bool, any) {
			s := state.(registerState)
			if more, ok := input.(reserve); ok {
				s.deletions, s.values = s.deletions+more.deletions, s.values+more.values
				return true, s
			}
			a := input.(access)
			switch missing, there := a.needs(); {
			case missing && s.value != 0 && s.deletions > 0:
				s.value, s.deletions = 0, s.deletions-1
			case there && s.value == 0 && s.values > 0:
				s.value, s.values = unseen, s.values-1
			}
			var got int
			got, s.value = a.onRegister(s.value)
			return a.op.Outcome == client.Unknown || got == a.Got || a.Do == Write, s
		},
	}
}

// needs reports whether the key has to be missing for a step's answer, or to be there with any
// value. Of a step without an answer it reports what that needs in order to write.
func (a access) needs() (missing, there bool) {
	switch {
	case a.op.Outcome == client.Unknown:
		return a.Do == Create || a.Do == Swap && a.If == 0, false
	case a.Do == Create:
		return a.Got == 1, a.Got == 0
	case a.Do == Delete:
		return a.Got == 0, a.Got == 1
	}
	return a.read() && a.Got == 0, false
}

// onRegister returns what a step is told by a register with some value, and the value after it.
func (s Step) onRegister(is int) (got, next int) {
	switch {
	case s.Do == Get, s.Do == Swap && s.If != is:
		return is, is
	case s.Do == Create && is == 0:
		return 1, s.Value
	case s.Do == Create:
		return 0, is
	case s.Do == Delete && is != 0:
		return 1, 0
	}
	return is, s.Value
}

// read reports whether the step was told the value of its register.
func (a access) read() bool {
	return a.op.Outcome == client.Done && a.Do != Write && a.Do != Create && a.Do != Delete
}

// wrote reports whether the step has certainly written its value; that of a deletion is 0.
func (a access) wrote() bool {
	return a.op.Outcome == client.Done && a.Do != Get && (a.Do != Swap || a.Got == a.If) &&
		(a.Do != Create || a.Got == 1)
}

// outdated finds reads of a value although it was deleted before they began, or a newer one was
// acknowledged. If the last read is one, the newer write is lost.
func outdated(key string, all []access) (found []Finding) {
	var last access
	for _, a := range all {
		if a.read() && (last.op == nil || a.op.Began > last.op.Began) {
			last = a
		}
	}
	for _, r := range all {
		newer := newerWrites(r, all)
		if len(newer) == 0 {
			continue
		}
		f := finding(Stale, "stale read", r.op.Began,
			"%s was %d for %v; but this had overwritten that before: %v",
			key, r.Got, r.op, newer[0].op)
		if i := slices.IndexFunc(newer, func(w access) bool { return w.Do == Delete }); i >= 0 {
			f = deletedValue(key, r.Got, r.op, newer[i].op)
		} else if r.op == last.op {
			f.Kind, f.Name, f.At = Lost, "lost write", newer[0].op.Ended
		}
		found = append(found, f)
	}
	return found
}

func deletedValue(key string, value int, read, deletion *Op) Finding {
	return finding(Resurrected, "deleted and there again", read.Began,
		"%s was %d for %v; but this had removed that before: %v", key, value, read, deletion)
}

// newerWrites returns the writes that were acknowledged before a read, and began after the answer
// to whatever may have written what it has read.
func newerWrites(r access, all []access) (newer []access) {
	if !r.read() {
		return nil
	}
	known, written := r.Got == 0, time.Duration(-1) // 0 was there before everything
	for _, w := range all {
		switch {
		case w.Do == Get || w.Value != r.Got || w.op.Began > r.op.Ended:
		case w.op.Outcome == client.Unknown:
			return nil
		case w.wrote():
			known, written = true, max(written, w.op.Ended)
		}
	}
	for _, w := range all {
		if known && w.wrote() && w.op.Began > written && before(*w.op, *r.op) {
			newer = append(newer, w)
		}
	}
	return newer
}
