package check

import (
	"cmp"
	"slices"
	"time"

	"github.com/redoubtdb/redoubt/resp/client"
)

// How far times may be off. Nothing may end early, but clients and nodes count in milliseconds.
// Masters let things end by entries of their logs, which may come late on a busy machine.
const (
	early = 20 * time.Millisecond
	late  = 2 * time.Second
)

// lifetime is how long the value of a step is there after the step has run.
func (a access) lifetime() time.Duration { return time.Duration(a.Millis) * time.Millisecond }

// isThereDuring reports whether the value of a is there during all of b, by its time: a has run
// before, and b ends before it can be over.
func isThereDuring(a access, b *Op) bool {
	return before(*a.op, *b) && b.Ended < a.op.Began+a.lifetime()-early
}

// over reports whether the time of a's value was over before b began.
func over(a access, b *Op) bool {
	return a.op.Outcome == client.Done && a.op.Ended+a.lifetime()+late < b.Began
}

// Expiring judges values that are there for a limited time. Where clocks jump it asks only for what
// holds under any clock: a value that was seen to be gone or was overwritten does not come back, a
// value has a time to live until somebody takes that away, and after that it stays.
func Expiring(ops []Op) (found []Finding) {
	keys, of := byKey(ops, Keep, Look, Expire, Persist, TimeLeft)
	for _, key := range keys {
		writers := make(map[int]access)
		var reads []access
		var gone []*Op // reads that found nothing
		for _, a := range of[key] {
			switch {
			case a.Do == Keep && a.op.Outcome != client.Failed:
				writers[a.Value] = confirmed(a, of[key])
			case a.looked():
				if reads = append(reads, a); a.Got == 0 {
					gone = append(gone, a.op)
				}
			}
		}
		for _, r := range reads {
			found = append(found, judgeExpiring(key, r, writers, of[key])...)
			if w, ok := writers[r.Got]; ok {
				found = append(found, readAfterGone(key, r, w, gone)...)
			}
		}
	}
	return found
}

// looked reports whether the step was told an expiring value.
func (a access) looked() bool { return a.Do != Keep && a.op.Outcome == client.Done }

// timers returns the steps that may have been the last to set the time of w's value before a read:
// w itself, those that have found the value, and those of unknown outcome.
func timers(w access, read *Op, all []access) []access {
	some := []access{w}
	for _, a := range all {
		if (a.Do == Expire || a.Do == Persist) && a.op != read && a.op.Began <= read.Ended &&
			(a.op.Outcome == client.Unknown || a.looked() && a.Got == w.Value) {
			some = append(some, a)
		}
	}
	return slices.DeleteFunc(slices.Clone(some), func(a access) bool {
		return slices.ContainsFunc(some[1:], func(b access) bool {
			return before(*b.op, *read) && (a.Do == Keep || before(*a.op, *b.op))
		})
	})
}

// mayEndBy reports whether the time that a step has set can be over at some moment, if the step has
// not run before another one.
func (a access) mayEndBy(end, notBefore time.Duration) bool {
	return a.Do != Persist &&
		(a.op.AnyClock || end >= max(a.op.Began, notBefore)+a.lifetime()-early)
}

// confirmed takes the first read of a value for the answer to its write, if that had none.
func confirmed(w access, all []access) access {
	if w.op.Outcome == client.Done {
		return w
	}
	o := *w.op
	for _, r := range all {
		if r.looked() && r.Got == w.Value &&
			(o.Outcome != client.Done || r.op.Ended < o.Ended) {
			o.Outcome, o.Ended = client.Done, r.op.Ended
		}
	}
	return access{w.Step, &o}
}

// readAfterGone finds out whether a value is read after it was gone.
func readAfterGone(key string, r, w access, gone []*Op) []Finding {
	for _, o := range gone {
		if before(*w.op, *o) && before(*o, *r.op) {
			return []Finding{finding(Resurrected, "there again", r.op.Began,
				"%s was %d for %v, and nothing before that for %v", key, r.Got, r.op, o)}
		}
	}
	return nil
}

// judgeExpiring judges one read.
func judgeExpiring(key string, r access, writers map[int]access, all []access) []Finding {
	var latest access // of the writes that were done before the read
	for _, w := range writers {
		if before(*w.op, *r.op) && (latest.op == nil || w.op.Began > latest.op.Began) {
			latest = w
		}
	}
	if r.Got != 0 {
		w, known := writers[r.Got]
		switch {
		case !known:
			return []Finding{finding(Impossible, "unwritten", r.op.Began,
				"%s was %d, which nobody wrote: %v", key, r.Got, r.op)}
		case latest.op != nil && before(*w.op, *latest.op):
			return []Finding{finding(Stale, "stale read", r.op.Began,
				"%s was %d for %v; but this had overwritten that before: %v",
				key, r.Got, r.op, latest.op)}
		}
		return judgeTime(key, r, timers(w, r.op, all))
	}
	if latest.op == nil {
		return nil
	}
	for _, w := range writers { // any that may have been the last before the read
		if before(*w.op, *latest.op) || before(*r.op, *w.op) {
			continue
		}
		ran := max(w.op.Began, latest.op.Began) // at the earliest, if it was the last
		if slices.ContainsFunc(timers(w, r.op, all), func(a access) bool {
			return a.mayEndBy(r.op.Ended, ran)
		}) {
			return nil
		}
	}
	return []Finding{finding(Lost, "gone before its time", latest.op.Ended,
		"%s was nothing for %v, although its time was not over: %v", key, r.op, latest.op)}
}

// judgeTime judges a read that has found a value, by the steps that may have set its time. How much
// time it has left is judged only from below: a slot that moves may add to it.
func judgeTime(key string, r access, timers []access) []Finding {
	some := func(may func(access) bool) bool { return slices.ContainsFunc(timers, may) }
	forEver := some(func(a access) bool { return a.Do == Persist })
	switch {
	case !forEver && !r.op.AnyClock && !some(func(a access) bool { return !over(a, r.op) }):
		return []Finding{finding(Resurrected, "outlived its time", r.op.Began,
			"%s still was %d for %v, which was to be over by then: %v", key, r.Got, r.op, timers[0].op)}
	case r.Do != TimeLeft, r.Millis == -1 && forEver,
		r.Millis >= 0 && some(func(a access) bool { return a.mayEndBy(r.op.Ended+r.lifetime(), 0) }):
		return nil
	}
	return []Finding{finding(Lost, "wrong time to live", r.op.Began,
		"%s has not the time that it was given: %v; but %v", key, timers[0].op, r.op)}
}

// Locks judges locks, which end by themselves after a time: nobody else has one meanwhile, and it
// is free when the time of everybody who may have had it is over. Where clocks jump only their
// tokens can be judged (Fences).
func Locks(ops []Op) (found []Finding) {
	keys, of := byKey(ops, Lock, Unlock)
	for _, key := range keys {
		opened := make(map[int]*Op) // by whom it may have been given back
		for _, a := range of[key] {
			if a.Do == Unlock && a.op.Outcome != client.Failed {
				opened[a.Value] = a.op
			}
		}
		var refused []access // though nobody is known to have had it
		for _, a := range of[key] {
			switch {
			case a.op.Outcome != client.Done || a.op.AnyClock:
			case a.Do == Unlock:
				found = append(found, lostLock(key, a, of[key])...)
			case a.Got == 1:
				found = append(found, secondHolder(key, a, of[key], opened)...)
			case !mayBeHeld(a, of[key], opened):
				refused = append(refused, a)
			}
		}
		found = append(found, lockedByNobody(key, refused, of[key])...)
	}
	return found
}

// granted reports whether the step is known to have got a lock.
func (a access) granted() bool { return a.Do == Lock && a.op.Outcome == client.Done && a.Got == 1 }

// lostLock finds a holder that gives a lock back in time, and is told that it does not have it.
func lostLock(key string, back access, all []access) []Finding {
	for _, a := range all {
		if back.Got == 0 && a.granted() && a.Value == back.Value && isThereDuring(a, back.op) {
			return []Finding{finding(Lost, "lost lock", back.op.Ended,
				"%s was gone before its time was over: %v; but %v", key, a.op, back.op)}
		}
	}
	return nil
}

// secondHolder finds who certainly had the lock when somebody else was given it. Of two that asked
// at the same time either may have been the first.
func secondHolder(key string, got access, all []access, opened map[int]*Op) []Finding {
	outlasts := func(a, b access) bool { // a's lock cannot have ended before b had its answer
		by := opened[a.Value]
		return b.op.Ended < a.op.Began+a.lifetime()-early && (by == nil || by.Began > b.op.Ended)
	}
	for _, a := range all {
		if a.granted() && a.op != got.op && a.op.Began <= got.op.Began && outlasts(a, got) &&
			(before(*a.op, *got.op) || outlasts(got, a)) {
			return []Finding{finding(Lost, "two holders of a lock", got.op.Ended,
				"%s was given to two: %v; and %v", key, a.op, got.op)}
		}
	}
	return nil
}

// mayBeHeld reports whether somebody who was given a lock can have had it when it was refused.
func mayBeHeld(refused access, all []access, opened map[int]*Op) bool {
	return slices.ContainsFunc(all, func(a access) bool {
		by := opened[a.Value]
		return a.granted() && a.op.Began <= refused.op.Ended && !over(a, refused.op) &&
			(by == nil || !before(*by, *refused.op))
	})
}

// lockedByNobody finds the refusals that no request of unknown outcome explains. Each of those may
// have got the lock at any moment after it began, but only once, and only for its time.
func lockedByNobody(key string, refused, all []access) (found []Finding) {
	unknown := slices.DeleteFunc(slices.Clone(all), func(a access) bool {
		return a.Do != Lock || a.op.Outcome != client.Unknown
	})
	slices.SortFunc(unknown, func(a, b access) int { return cmp.Compare(a.op.Began, b.op.Began) })
	slices.SortFunc(refused, func(a, b access) int { return cmp.Compare(a.op.Ended, b.op.Ended) })
	held := time.Duration(-1) // until then, by the last of them
	for _, r := range refused {
		switch {
		case r.op.Began <= held:
		case len(unknown) > 0 && unknown[0].op.Began <= r.op.Ended:
			held, unknown = r.op.Ended+unknown[0].lifetime()+late, unknown[1:]
		default:
			found = append(found, finding(Resurrected, "locked by nobody", r.op.Began,
				"%s was not free for %v; but nobody can have had it any more", key, r.op))
		}
	}
	return found
}
