package command

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/redoubtdb/redoubt/fsm/command/cfloat"
	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// SORT orders the elements of a list, set or sorted set by their own values, or by the values of
// keys named by substituting each element into a pattern (BY); it can reply with the values of
// other such keys (GET). These keys are not among the request's arguments, so the pattern's hash
// tag must place them in the slot of the sorted key. Redis Cluster has this rule since 7.4; earlier
// versions refuse such patterns.
//
// On the standalone port a pattern may name keys in any slot (Spec.ReadsAnySlot). It borrows
// other groups' keys. No copy is made for such a SORT, so a long one keeps other clients waiting.

func sortSpecs() []*Spec {
	const (
		complexity = "O(N+M*log(M)) for N elements, M of them in the reply"
		patterns   = "For the optional BY/GET keyword. It is marked 'unknown' because the key " +
			"names derive from the content of the key we sort"
		store = "For the optional STORE keyword. It is marked 'unknown' because the keyword " +
			"can appear anywhere in the argument array"
	)
	types := []string{"set", "sortedset", "list", "dangerous"}
	read := append(oneKey("RO access"), KeySpec{Flags: "RO access", Notes: patterns})
	return fromLevel(slotmap.LevelSecond, inGroup("generic", []*Spec{
		{Name: "sort", Arity: -2, Flags: Write | DenyOOM | Builds, Cross: Borrows,
			Do:   Parsed(func(a *Args) sortOptions { return parseSort(a, true) }, runSort),
			Also: types, Keys: append(slices.Clone(read), KeySpec{Flags: "OW update", Notes: store}),
			FindKeys: sortKeys, KeyPattern: sortPattern, Since: "1.0.0", Complexity: complexity,
			Summary: "Sorts the elements of a list, set or sorted set"},
		{Name: "sort_ro", Arity: -2, Flags: ReadOnly, Cross: Borrows,
			Do:   Parsed(func(a *Args) sortOptions { return parseSort(a, false) }, runSort),
			Also: types, Keys: read, FindKeys: func([][]byte) ([]int, error) { return []int{1}, nil },
			KeyPattern: sortPattern, Since: "7.0.0", Complexity: complexity,
			Summary: "Sorts the elements of a list, set or sorted set, and never stores them"},
	}))
}

// Error texts of SORT.
const (
	errSortSlotF = "ERR %s option of SORT denied in Cluster mode " +
		"when keys formed by the pattern may be in different slots."
	errSortMasters = "ERR the patterns of SORT may name keys of several masters: give them the " +
		"hash tag of the sorted key"
	errSortNumber  = "ERR One or more scores can't be converted into double"
	errSortWeights = "ERR the values to sort by take more than 1 GiB"
)

// sortKeys finds the key of the last STORE.
func sortKeys(args [][]byte) ([]int, error) {
	if len(args) < 2 {
		return nil, ErrKeyArguments
	}
	keys := []int{1}
	for i := 2; i < len(args); i++ {
		switch {
		case EqualFold(args[i], "LIMIT"):
			i += 2
		case IsAny(args[i], "BY", "GET"):
			i++
		case EqualFold(args[i], "STORE") && i+1 < len(args):
			i++
			keys = append(keys[:1], i)
		}
	}
	return keys, nil
}

// sortPattern returns the first BY or GET whose pattern makes names of keys from the elements, 0 if
// there is none.
func sortPattern(args [][]byte) (at int) {
	for i := 2; i < len(args)-1; i++ {
		switch {
		case EqualFold(args[i], "LIMIT"):
			i += 2
		case EqualFold(args[i], "STORE"):
			i++
		case IsAny(args[i], "BY", "GET"):
			if i++; bytes.IndexByte(args[i], '*') >= 0 {
				return i
			}
		}
	}
	return 0
}

type sortOptions struct {
	alpha, descending bool
	from, count       int64 // LIMIT; a count below 0: all
	by                []byte
	unsorted          bool // BY something that is the same for all elements
	get               [][]byte
	target            []byte // nil: the result is the reply
	anySlot           bool   // a pattern may name keys in other slots than that of the sorted key
}

func parseSort(a *Args, stores bool) sortOptions {
	o := sortOptions{count: -1}
	for rest := a.All[2:]; len(rest) > 0 && !a.Failed(); rest = rest[1:] {
		switch name, more := rest[0], len(rest)-1; {
		case IsAny(name, "ASC", "DESC"):
			o.descending = EqualFold(name, "DESC")
		case EqualFold(name, "ALPHA"):
			o.alpha = true
		case EqualFold(name, "LIMIT") && more >= 2:
			o.from, o.count = a.Int(rest[1]), a.Int(rest[2])
			rest = rest[2:]
		case EqualFold(name, "STORE") && stores && more >= 1:
			o.target = rest[1]
			rest = rest[1:]
		case EqualFold(name, "BY") && more >= 1:
			o.by = rest[1]
			if o.unsorted = bytes.IndexByte(o.by, '*') < 0; !o.unsorted {
				o.checkSlot(a, "BY", o.by)
			}
			rest = rest[1:]
		case EqualFold(name, "GET") && more >= 1:
			if o.get = append(o.get, rest[1]); string(rest[1]) != "#" {
				o.checkSlot(a, "GET", rest[1])
			}
			rest = rest[1:]
		default:
			a.Fail(resp.ErrSyntax)
		}
	}
	return o
}

// checkSlot notes or refuses a pattern of keys that may be in another slot than the sorted key.
func (o *sortOptions) checkSlot(a *Args, option string, pattern []byte) {
	if slot, ok := patternSlot(pattern); ok && slot == slotmap.KeySlot(a.All[1]) {
		return
	}
	if o.anySlot = true; !a.AnySlot {
		a.Failf(errSortSlotF, option)
	}
}

// ReadsAnySlot reports whether the command has a pattern that may name keys in any slot. It can run
// only as one whose keys are in several slots.
func (s *Spec) ReadsAnySlot(args [][]byte) bool {
	return s.KeyPattern != nil && parseSort(&Args{All: args, AnySlot: true}, true).anySlot
}

// patternSlot returns the slot of the keys that a pattern makes; false: there may be several.
func patternSlot(pattern []byte) (uint16, bool) {
	head, _, varies := bytes.Cut(pattern, []byte("*"))
	if !varies {
		return slotmap.KeySlot(pattern), true
	}
	_, tag, _ := bytes.Cut(head, []byte("{"))
	return slotmap.KeySlot(head), bytes.IndexByte(tag, '}') > 0
}

func runSort(c *Ctx, o sortOptions) {
	if o.anySlot && c.Borrowed == nil && !c.HasAllSlots() {
		c.W.Error(errSortMasters)
		return
	}
	v := c.Read(c.Args[1])
	switch v.(type) {
	case nil, *keyspace.List, *keyspace.Set, *keyspace.ZSet:
	default:
		c.W.Error(resp.ErrWrongType)
		return
	}
	lookups, usual := o.lookups(v)
	if !usual && lookups > maxRepeats {
		c.W.Error(resp.ErrOutOfRange)
		return
	}
	c.looks(lookups)
	if l, ok := v.(*keyspace.List); ok && o.unsorted {
		c.seeks(l, int(o.from))
	}
	size := lookups
	if v != nil && o.by == nil {
		size = max(size, v.Count()+longSteps(v))
	}
	if o.target != nil {
		storeSorted(c, v, o, size)
		return
	}
	if c.TooLong(size) {
		return
	}
	elements, looked, problem := sortedElements(c, v, o)
	c.looks(looked)
	if problem != "" {
		c.W.Error(problem)
		return
	}
	c.W.Array(len(elements) * max(len(o.get), 1))
	eachSorted(c, elements, o.get, func(b []byte, ok bool) {
		if ok {
			c.W.Bulk(b)
		} else {
			c.W.Null()
		}
	})
}

const (
	// usualLookups is the pattern cost per element that is allowed for a value of any size.
	usualLookups = 32
	// patternBytes of a pattern cost as much as another lookup.
	patternBytes = 64
)

// lookups returns how many keys the patterns make SORT look up; long patterns and elements count
// extra. usual is false if the cost per element exceeds usualLookups. Such a request of a few
// kilobytes could store gigabytes or run for minutes.
func (o *sortOptions) lookups(v keyspace.Value) (n int, usual bool) {
	by, get := 0, 0
	if o.by != nil {
		by = lookupCost(o.by)
	}
	for _, pattern := range o.get {
		get += lookupCost(pattern)
	}
	long := 0 // long elements make long key names, even if LIMIT leaves only one result
	if v != nil {
		n, long = v.(container).Len(), longSteps(v)
	}
	results := n
	if o.count >= 0 {
		results = int(min(int64(n), o.count))
	}
	if _, isSet := v.(*keyspace.Set); o.unsorted && !isSet { // only the results are read
		n = results
	}
	return (n+long)*by + (results+long)*get, max(by, get) <= usualLookups
}

func lookupCost(pattern []byte) int { return 1 + len(pattern)/patternBytes }

func storeSorted(c *Ctx, v keyspace.Value, o sortOptions, size int) {
	s, ok := build(c, size, func() sortedList { return sortIntoList(c, v, o) })
	if !ok {
		return
	}
	c.looks(s.looked)
	c.alsoLooks(min(s.gotBytes, maxValueBytes) / stepBytes)
	switch {
	case s.problem != "":
		c.W.Error(s.problem)
		return
	case s.list.Len() == 0:
		c.Del(o.target, EventDel)
	default:
		c.Put(o.target, s.list, EventSortStore)
	}
	c.W.Int(int64(s.list.Len()))
}

// sortedList is what SORT stores, or what is wrong.
type sortedList struct {
	list     *keyspace.List
	problem  string
	looked   int // elements that the weights count as
	gotBytes int // read for GET; they may be far more than what is sorted
}

func sortIntoList(c *Ctx, v keyspace.Value, o sortOptions) (s sortedList) {
	var elements [][]byte
	elements, s.looked, s.problem = sortedElements(c, v, o)
	s.list = keyspace.NewList()
	eachSorted(c, elements, o.get, func(b []byte, _ bool) {
		if o.get != nil {
			s.gotBytes += len(b) + elementBytes
			if s.gotBytes > maxValueBytes || len(b) > maxElementBytes {
				s.problem = errValueLarge
			}
		}
		if s.problem == "" {
			s.list.PushBack(b)
		}
	})
	return s
}

// eachSorted calls visit for each element, or for the result of each GET pattern on it. ok is false
// if a pattern finds nothing.
func eachSorted(c *Ctx, elements, get [][]byte, visit func(b []byte, ok bool)) {
	for _, e := range elements {
		if get == nil {
			visit(e, true)
		}
		for _, pattern := range get {
			visit(lookupPattern(c, pattern, e))
		}
	}
}

// sortedElements returns the elements that are asked for, in order, or what is wrong.
func sortedElements(
	c *Ctx, v keyspace.Value, o sortOptions,
) (all [][]byte, looked int, problem string) {
	n := 0
	if holder, ok := v.(container); ok {
		n = holder.Len()
	}
	from := min(max(o.from, 0), int64(n))
	to := int64(n)
	if o.count >= 0 {
		to = from + min(o.count, to-from)
	}
	if _, isSet := v.(*keyspace.Set); o.unsorted && !isSet {
		return elementsInOrder(v, n, int(from), int(to), o.descending), 0, ""
	} else if o.unsorted { // a set has no order: use one that is the same on all members
		o.alpha, o.by = true, nil
	}
	all = elementsInOrder(v, n, 0, n, false)
	if looked, problem = sortElements(c, all, o); problem != "" {
		return nil, looked, problem
	}
	return all[from:to], looked, ""
}

// elementsInOrder returns the elements at some positions of n, which are counted from the end if
// backwards is set.
func elementsInOrder(v keyspace.Value, n, from, to int, backwards bool) [][]byte {
	if backwards {
		from, to = n-to, n-from
	}
	all := make([][]byte, 0, to-from)
	switch v := v.(type) {
	case *keyspace.List:
		v.Range(from, to-1, func(_ int, e []byte) bool {
			all = append(all, e)
			return true
		})
	case *keyspace.Set:
		for i := from; i < to; i++ {
			all = append(all, v.At(i))
		}
	case *keyspace.ZSet:
		v.Range(from, to, func(e []byte, _ float64) bool {
			all = append(all, e)
			return true
		})
	}
	if backwards {
		slices.Reverse(all)
	}
	return all
}

// sortWeight is the sort key of an element. It has no pointer: the runtime cannot interrupt a loop
// that stores pointers into fresh memory, and a collection that begins then stops all clients.
type sortWeight struct {
	number float64
	at     uint32 // position before sorting
	there  bool   // false: BY finds nothing
}

// sortElements sorts, or returns what is wrong. Without ALPHA all weights must be numbers. Those of
// BY are bounded together: a million elements may all name one value of many megabytes. looked
// is how many elements the weights count as.
func sortElements(c *Ctx, all [][]byte, o sortOptions) (looked int, problem string) {
	ok, weightBytes, steps := true, 0, 0
	weights := make([]sortWeight, len(all))
	texts := all // indexed by sortWeight.at
	if o.by != nil {
		texts = make([][]byte, len(all))
	}
	for i, e := range all {
		w := sortWeight{at: uint32(i), there: true}
		if o.by != nil {
			texts[i], w.there = lookupPattern(c, o.by, e)
			if weightBytes += len(texts[i]); weightBytes > maxValueBytes {
				return steps + weightBytes/stepBytes, errSortWeights
			}
		}
		if ok && w.there && !o.alpha {
			w.number, ok = sortNumber(texts[i])
			if steps += doubleSteps(texts[i], w.number); steps > maxCombined {
				return steps, errCombined
			}
		}
		weights[i] = w
	}
	if looked = steps + weightBytes/stepBytes; !ok {
		return looked, errSortNumber
	}
	slices.SortFunc(weights, func(a, b sortWeight) int {
		stable := cmp.Compare(a.at, b.at)
		if o.descending {
			a, b = b, a
		}
		if o.alpha { // missing weights sort first
			return cmp.Or(cmp.Compare(bitOf(a.there), bitOf(b.there)),
				bytes.Compare(texts[a.at], texts[b.at]), stable)
		}
		if order := cmp.Compare(a.number, b.number); order != 0 {
			return order // without a look at the elements
		}
		return cmp.Or(bytes.Compare(all[a.at], all[b.at]), stable)
	})
	arrange(all, weights)
	return looked, ""
}

// arrange puts the elements into the order of their weights, in place: it follows each cycle of
// that permutation. It overwrites at to mark the positions that are done.
func arrange(all [][]byte, weights []sortWeight) {
	for start := range uint32(len(all)) {
		first, to := all[start], start
		for from := weights[to].at; from != start; from = weights[to].at {
			all[to], weights[to].at = all[from], to
			to = from
		}
		all[to], weights[to].at = first, to
	}
}

// sortNumber reads a number as C does: spaces before it are skipped, a zero byte ends the text, and
// an empty one is zero.
func sortNumber(b []byte) (float64, bool) {
	b, _, _ = bytes.Cut(b, []byte{0})
	if len(b) == 0 {
		return 0, true
	}
	return cfloat.ParseDouble(bytes.TrimLeft(b, " \t\n\v\f\r"))
}

// lookupPattern returns the string at the key that a pattern makes of an element, or the field of
// the hash there if the pattern ends with "->field". "#" is the element itself.
func lookupPattern(c *Ctx, pattern, element []byte) (value []byte, ok bool) {
	if string(pattern) == "#" {
		return element, true
	}
	head, tail, varies := bytes.Cut(pattern, []byte("*"))
	if !varies {
		return nil, false
	}
	tail, field, _ := bytes.Cut(tail, []byte("->"))
	if len(field) == 0 {
		tail = pattern[len(head)+1:]
	}
	switch v := c.Read(slices.Concat(head, element, tail)).(type) {
	case *keyspace.String:
		if len(field) == 0 {
			return v.Bytes(), true
		}
	case *keyspace.Hash:
		if len(field) > 0 {
			return fieldOf(c, v, field)
		}
	}
	return nil, false
}
