package command

import (
	"math"
	"slices"

	"github.com/redoubtdb/redoubt/fsm/command/cfloat"
	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/slotmap"
)

// How much work and memory a request may ask for.
//
// One goroutine applies a group's log, on every member, and again whenever one starts. So a request
// of a few kilobytes must not ask for hours of work, or for more memory than there is.
//
// Work is counted in the elements that a command looks at; other costs are converted to elements. A
// handler declares how many it is about to look at: a read calls TooLong, a write that makes a new
// value calls build, and others call looks. A read of more than Ctx.MaxElements runs again on a
// copy of its keys, where it holds no lock (fsm/long_read.go). A transaction is discarded when its
// commands have looked at too many (maxLooked in fsm/run.go), and the rest of an entry is refused
// when its writes have (maxEntryLooked); all members count alike. One command that would combine
// too many is refused (maxCombined). The waiters that a write serves have a bound together
// (serveWaiters in fsm/serve.go).
//
// Some requests are expensive whatever their keys hold: they name one key again and again, or wait
// for very many keys. Parsing refuses them, so they never enter the log.

// How many elements a read may look at.
const (
	LongRead  = 10_000 // while it blocks writers: some milliseconds
	QuickRead = 256    // while it blocks other clients: some microseconds
)

// Conversions of other work into elements. The unit is the time to reply with one element.
const (
	stepBytes     = 1 << 10 // bytes that are compared: one element
	comparedSteps = 16      // elements that are compared and not answered: one element
	passedSteps   = 2048    // elements of a list whose chunks are walked over: one element
	sharedSteps   = 1024    // elements of a value that is cloned: one element
	parsedBytes   = 128     // bytes of a waiter's command that are parsed again: one element
	entryFields   = 64      // fields of a stream's entry: one element; each further field is one
	deliverySteps = 8       // elements per entry delivered to a consumer, its undo included
	sketchSteps   = 64      // elements per HyperLogLog read
	sparseBytes   = 256     // bytes of a sparse one that are walked over: one element
	popSteps      = 4       // elements per member popped from a set, its undo included
	rankSteps     = 8       // elements per key that is found by its rank
	floatDigits   = 4       // digits of a huge or tiny long double: one element
	clearSteps    = 4096    // elements per database flushed
)

// What a request may ask for, whatever its keys hold.
const (
	// maxNamed is how often it may name the same key, where each time takes a walk over its value.
	maxNamed = 16
	// maxAwaited is how many keys a client may wait for: each takes some hundred bytes of memory on
	// every member.
	maxAwaited = 4096
	// maxWaiting bounds the bytes of a blocked command: every member keeps it twice.
	maxWaiting = 1 << 20
	// maxRepeats is how many elements a negative count may ask for, where Redis would write until its
	// memory ends, and how many keys SORT may look up for unusual patterns.
	maxRepeats = 10_000_000
	// maxAsked bounds the ids of an XDELEX or XACKDEL times the groups that are asked about each.
	maxAsked = 20_000_000
)

// maxCombined is how many elements one command may combine, or make a value of. So many take more
// than 6 GB, unless they are in copies: COPY makes thousands of those at almost no cost.
const maxCombined = 200_000_000

// Limits on values that can be far larger than their requests: those of RESTORE, and of SORT with
// GET and STORE. All members allocate that memory at the same moment.
const (
	maxValueBytes = 1 << 30
	// maxElementBytes bounds an element of a collection to what a write could create. A longer one
	// would fit into no log entry, and so could never migrate to another group.
	maxElementBytes = 60 << 20
	elementBytes    = 32 // approximate overhead of an element
)

const (
	errNamedOften = "ERR a key is named too often"
	errIDOften    = "ERR an ID is named too often"
	errAsked      = "ERR too many IDs for a stream with so many consumer groups"
	errCombined   = "ERR the command looks at too many elements"
	errAwaited    = "ERR a client cannot wait for so many keys"
	errWaiting    = "ERR a command that waits cannot be longer than 1 MiB"
)

// looks records how many elements the command examines.
func (c *Ctx) looks(elements int) { c.Looked = max(c.Looked, c.Before+elements) }

// alsoLooks adds elements on top of the command's calls of looks, earlier or later.
func (c *Ctx) alsoLooks(elements int) {
	c.Before += elements
	c.Looked += elements
}

// longSteps returns how many elements more a value counts as, because its elements are long, for a
// command that copies, hashes or compares their bytes. It is 0 for most values.
func longSteps(v keyspace.Value) int {
	return max(int(keyspace.WeightOf(v)/stepBytes)-v.Count(), 0)
}

// TooLong declares how many elements a read is about to look at, and reports whether they exceed
// MaxElements. If so the handler must return; it is called again on a copy of its keys.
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

// Conversions of the work on streams into elements.
const (
	usualWalk   = 2048 // listpack items in a node of the default size: a walk over them is free
	walkedSteps = 64   // listpack items beyond those: one element
	movedSteps  = 1024 // groups or consumers among which one is inserted or removed: one element
)

// walks counts a walk over the nodes of a stream: see keyspace.Stream.
func (c *Ctx) walks(walked int) { c.alsoLooks(max(walked-usualWalk, 0) / walkedSteps) }

// tooManyToFind reports whether the walks to the ids may exceed maxCombined. If so the error is
// written. Nodes of the default size never do.
func (c *Ctx) tooManyToFind(s *keyspace.Stream, ids []keyspace.StreamID) bool {
	elements := 0
	for _, id := range ids {
		elements += max(s.MostWalked(id)-usualWalk, 0) / walkedSteps
	}
	return c.tooManyToCombine(elements)
}

// copySteps returns how many elements it counts as to clone a value. A clone shares all but the
// lists of its pages, and the groups and consumers of a stream.
func copySteps(v keyspace.Value) int {
	n := v.Count() / sharedSteps
	if s, ok := v.(*keyspace.Stream); ok {
		for _, g := range s.Groups() {
			n += 1 + len(g.Consumers())
		}
	}
	return n
}

// topOf is Stream.Top, and counts the work.
func topOf(c *Ctx, s *keyspace.Stream) keyspace.StreamID {
	id, walked := s.Top()
	c.walks(walked)
	return id
}

// hasEntry is StreamFinder.Has, and counts the work.
func hasEntry(c *Ctx, f *keyspace.StreamFinder, id keyspace.StreamID) bool {
	found, walked := f.Has(id)
	c.walks(walked)
	return found
}

// deleteEntry is Stream.Delete, and counts the work.
func deleteEntry(c *Ctx, s *keyspace.Stream, id keyspace.StreamID) bool {
	deleted, walked := s.Delete(id)
	c.walks(walked)
	return deleted
}

// removeRanks is ZSet.RemoveRange, and counts the work. rest is its result if that is prepared, or
// nil; the count is the same.
func removeRanks(c *Ctx, z *keyspace.ZSet, from, to int, rest *keyspace.ZSet) {
	c.alsoLooks(removalSteps(z, to-from))
	before, rebuilds := keyspace.WeightOf(z), z.RebuildsToRemove(to-from)
	if rest != nil {
		z.ReplaceWith(rest)
	} else {
		z.RemoveRange(from, to)
	}
	if rebuilds {
		c.alsoLooks(longSteps(z))
	} else {
		c.alsoLooks(int((before - keyspace.WeightOf(z)) / stepBytes))
	}
}

// removalSteps returns how many elements it counts as to remove a range of n short members.
func removalSteps(z *keyspace.ZSet, n int) int {
	if z.RebuildsToRemove(n) {
		return n/comparedSteps + z.Len() - n
	}
	return n
}

// seeks counts the walk to a position of a list, from the nearer end.
func (c *Ctx) seeks(l *keyspace.List, at int) {
	c.alsoLooks(max(min(at, l.Len()-at), 0) / passedSteps)
}

// exceedsCombined reports whether the elements exceed maxCombined, which the first level lacks.
func (c *Ctx) exceedsCombined(elements int) bool {
	return elements > maxCombined && c.Level >= slotmap.LevelSecond
}

// tooManyToCombine is exceedsCombined, and writes the error.
func (c *Ctx) tooManyToCombine(elements int) bool {
	if !c.exceedsCombined(elements) {
		return false
	}
	c.W.Error(errCombined)
	return true
}

// tooLongToCombine is TooLong for a read of several sets. Among writes it may be refused, since all
// members may have to run it.
func (c *Ctx) tooLongToCombine(elements int) bool {
	return c.Applying && c.tooManyToCombine(elements) || c.TooLong(elements)
}

// equal reports whether two elements are equal, and counts the work if they have a long prefix in
// common.
func (c *Ctx) equal(a, b []byte) bool {
	for len(a) == len(b) && len(a) > stepBytes && string(a[:stepBytes]) == string(b[:stepBytes]) {
		a, b = a[stepBytes:], b[stepBytes:]
		c.alsoLooks(1)
	}
	return string(a) == string(b)
}

// ParseSteps returns how many elements it counts as to parse a waiter's command once more.
func ParseSteps(args [][]byte) int {
	size := 0
	for _, arg := range args {
		size += elementBytes + len(arg)
	}
	return size / parsedBytes
}

// CompareSteps returns how many elements it counts as to compare so many, and answer none.
func CompareSteps(elements int) int { return elements / comparedSteps }

// floatSteps returns how many elements it counts as to read a long double, and to print one of its
// size. It is 0 for most numbers.
func floatSteps(text []byte) int {
	const usualDigits = 64
	return max(cfloat.LongDigits(text)-usualDigits, 0) / floatDigits
}

// doubleSteps returns how many elements it counts as to read the double f from a text. It is 0 for
// most numbers. Subnormal ones, and those with many digits, may need exact arithmetic, whose time
// grows with the digits and the exponent.
func doubleSteps(text []byte, f float64) int {
	const (
		usualLen       = len("-1.2345678901234567e-300")
		smallestNormal = 0x1p-1022
		perStep        = 8  // digits, or powers of two
		quickDigits    = 19 // they fit into 64 bits
	)
	subnormal := f != 0 && math.Abs(f) <= smallestNormal // a subnormal text may round up to it
	if !subnormal && len(text) <= usualLen && mantissaDigits(text) <= quickDigits {
		return 0
	}
	_, exp := math.Frexp(f)
	return (len(text) + max(exp, -exp)) / perStep
}

// mantissaDigits counts the digits of a decimal number before its exponent.
func mantissaDigits(text []byte) (n int) {
	for _, c := range text {
		if c == 'e' || c == 'E' {
			break
		}
		if '0' <= c && c <= '9' {
			n++
		}
	}
	return n
}

// LimitRepeatedKeys fails the request if it names a key more than maxNamed times.
func (a *Args) LimitRepeatedKeys(keys [][]byte) {
	if repeatedTooOften(keys, func(key []byte) string { return string(key) }) {
		a.Fail(errNamedOften)
	}
}

// LimitWait fails the request if it waits for more than maxAwaited keys, or is longer than
// maxWaiting bytes.
func (a *Args) LimitWait(keys [][]byte) {
	if len(keys) > maxAwaited {
		a.Fail(errAwaited)
		return
	}
	const id = 2*maxInt64Digits + 1 // the longest id that can replace "$": see readOptions.wait
	size := 0
	for _, arg := range a.All {
		size += max(len(arg), id)
	}
	if size > maxWaiting {
		a.Fail(errWaiting)
	}
}

// LimitRepeatedIDs fails the request if it names an id more than maxNamed times.
func (a *Args) LimitRepeatedIDs(ids []keyspace.StreamID) {
	if repeatedTooOften(ids, func(id keyspace.StreamID) keyspace.StreamID { return id }) {
		a.Fail(errIDOften)
	}
}

// repeatedTooOften reports whether more than maxNamed items have the same name.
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
