package command

import (
	"slices"

	"github.com/redoubtdb/redoubt/fsm/keyspace"
)

// How much work and memory a request may ask for.
//
// One goroutine applies a group's log, on every member, and again whenever one starts. So a request
// of a few kilobytes must not ask for hours of work, or for more memory than there is.
//
// Work is counted in elements that a command looks at; what else takes time counts as so many
// elements, about. Handlers say how many they are about to look at: reads by TooLong, writes that
// make a new value by build, others by looks. A read that looks at more than Ctx.Most runs again on
// a copy of its keys, where it keeps nobody waiting (fsm/long_read.go). A transaction is discarded
// when its commands have looked at too many (maxLooked in fsm/run.go); all members come to the same
// number.
//
// What no number of elements explains is refused when the request is read, before it is in the log:
// the same key again and again, or very many keys to wait for.

// How many elements a read may look at.
const (
	LongRead  = 10_000 // while it keeps those waiting who write: some milliseconds
	QuickRead = 256    // while it keeps other clients waiting: some microseconds
)

// What takes about as long as an element that is answered, or as so many of them.
const (
	stepBytes     = 1 << 10 // bytes that are compared: one element
	comparedSteps = 16      // elements that are compared and not answered: one element
	passedSteps   = 2048    // elements of a list whose chunks a change walks over: one element
	entryFields   = 64      // fields of a stream's entry: one element; each further field is one
	deliverySteps = 8       // an entry that a consumer gets, with what takes that back: so many
	sketchSteps   = 64      // a HyperLogLog that is read: so many elements
	clearSteps    = 4096    // a database that is cleared: so many elements
)

// What a request may ask for, whatever its keys hold.
const (
	// maxNamed is how often it may name the same key, where each time takes a walk over its value.
	maxNamed = 16
	// maxAwaited is how many keys a client may wait for: each takes some hundred bytes of memory on
	// every member.
	maxAwaited = 4096
	// maxWaiting is how many bytes a command may have that waits: every member keeps it twice.
	maxWaiting = 1 << 20
	// maxRepeats is how many elements a negative count may ask for, where Redis would write until its
	// memory ends, and how many keys SORT may look up for unusual patterns.
	maxRepeats = 10_000_000
	// maxAsked bounds the ids of an XDELEX or XACKDEL times the groups that are asked about each.
	maxAsked = 20_000_000
)

// How large a value may get that can be far larger than its request: that of RESTORE, and of SORT
// with GET and STORE. All members take that memory at the same moment.
const (
	maxValueBytes = 1 << 30
	// maxElementBytes is how long an element may be, but for a string: as long as a write can make
	// it. What is longer fits into no entry of the log, and could never move to another master.
	maxElementBytes = 60 << 20
	elementBytes    = 32 // that an element takes besides its own, about
)

const (
	errNamedOften = "ERR a key is named too often"
	errIDOften    = "ERR an ID is named too often"
	errAsked      = "ERR too many IDs for a stream with so many consumer groups"
	errAwaited    = "ERR a client cannot wait for so many keys"
	errWaiting    = "ERR a command that waits cannot be longer than 1 MiB"
)

// looks notes at how many elements the command looks.
func (c *Ctx) looks(elements int) { c.Looked = max(c.Looked, c.Before+elements) }

// alsoLooks adds elements to whatever the command has told looks, or will tell it.
func (c *Ctx) alsoLooks(elements int) {
	c.Before += elements
	c.Looked += elements
}

// longSteps returns how many elements more a value counts as, because its elements are long, for a
// command that copies, hashes or compares their bytes. It is 0 for most values.
func longSteps(v keyspace.Value) int {
	return max(int(keyspace.WeightOf(v)/stepBytes)-v.Count(), 0)
}

// TooLong is asked by a read that is about to look at so many elements. If it says yes the handler
// returns, and is called again where it keeps nobody waiting.
func (c *Ctx) TooLong(elements int) bool {
	c.looks(elements)
	return c.needsCopy(elements)
}

// needsCopy is TooLong for a read that may end early, and says afterwards how far it has looked.
func (c *Ctx) needsCopy(elements int) bool {
	if c.MaxElements == 0 || elements <= c.MaxElements {
		return false
	}
	c.NeedCopy = true
	return true
}

// LimitRepeatedKeys refuses keys one of which is named more than maxNamed times.
func (a *Args) LimitRepeatedKeys(keys [][]byte) {
	if repeatedTooOften(keys, func(key []byte) string { return string(key) }) {
		a.Fail(errNamedOften)
	}
}

// LimitWait refuses more than maxAwaited keys to wait for, and more than maxWaiting bytes in all.
func (a *Args) LimitWait(keys [][]byte) {
	if len(keys) > maxAwaited {
		a.Fail(errAwaited)
		return
	}
	const id = 2*maxInt64Digits + 1 // which may take the place of "$": see readOptions.wait
	size := 0
	for _, arg := range a.All {
		size += max(len(arg), id)
	}
	if size > maxWaiting {
		a.Fail(errWaiting)
	}
}

// LimitRepeatedIDs refuses ids one of which is named more than maxNamed times.
func (a *Args) LimitRepeatedIDs(ids []keyspace.StreamID) {
	if repeatedTooOften(ids, func(id keyspace.StreamID) keyspace.StreamID { return id }) {
		a.Fail(errIDOften)
	}
}

// repeatedTooOften reports whether one name is that of more than maxNamed things.
func repeatedTooOften[T any, N comparable](all []T, name func(T) N) bool {
	if len(all) <= maxNamed {
		return false
	}
	times := make(map[N]int, len(all))
	return slices.ContainsFunc(all, func(one T) bool {
		n := name(one)
		times[n]++
		return times[n] > maxNamed
	})
}
