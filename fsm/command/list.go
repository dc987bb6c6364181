package command

import (
	"slices"

	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// The commands of lists: those that work at the ends, those that look inside, those that move
// elements between lists, and last those that wait for an element.

func listSpecs() []*Spec {
	return inGroup("list", []*Spec{
		{Name: "lpush", Arity: -3, Flags: Write | DenyOOM | Fast, Do: Plain(runLpush),
			Keys: oneKey("RW insert"), Since: "1.0.0", Complexity: "O(N) for N elements",
			Summary: "Puts elements before a list"},
		{Name: "rpush", Arity: -3, Flags: Write | DenyOOM | Fast, Do: Plain(runRpush),
			Keys: oneKey("RW insert"), Since: "1.0.0", Complexity: "O(N) for N elements",
			Summary: "Puts elements behind a list"},
		{Name: "lpushx", Arity: -3, Flags: Write | DenyOOM | Fast, Do: Plain(runLpushx),
			Keys: oneKey("RW insert"), Since: "2.2.0", Complexity: "O(N) for N elements",
			Summary: "Puts elements before a list that exists"},
		{Name: "rpushx", Arity: -3, Flags: Write | DenyOOM | Fast, Do: Plain(runRpushx),
			Keys: oneKey("RW insert"), Since: "2.2.0", Complexity: "O(N) for N elements",
			Summary: "Puts elements behind a list that exists"},
		{Name: "lpop", Arity: -2, Flags: Write | Fast, Do: Parsed(parsePop, runLpop),
			Keys: oneKey("RW access delete"), Since: "1.0.0", Complexity: "O(N) for N elements",
			Summary: "Takes the first elements of a list"},
		{Name: "rpop", Arity: -2, Flags: Write | Fast, Do: Parsed(parsePop, runRpop),
			Keys: oneKey("RW access delete"), Since: "1.0.0", Complexity: "O(N) for N elements",
			Summary: "Takes the last elements of a list"},
		{Name: "llen", Arity: 2, Flags: ReadOnly | Fast, Do: Plain(runLlen),
			Keys: oneKey("RO"), Since: "1.0.0", Complexity: "O(1)",
			Summary: "Answers how many elements a list has"},
		{Name: "lindex", Arity: 3, Flags: ReadOnly, Do: Plain(runLindex),
			Keys: oneKey("RO access"), Since: "1.0.0",
			Complexity: "O(N) for the Nth element, O(1) at either end",
			Summary:    "Answers the element at a position of a list"},
		{Name: "lrange", Arity: 4, Flags: ReadOnly, Do: Parsed(parseRange, runLrange),
			Keys: oneKey("RO access"), Since: "1.0.0", Complexity: "O(S+N) for N elements behind S others",
			Summary: "Answers a part of a list"},
		{Name: "lpos", Arity: -3, Flags: ReadOnly, Do: Parsed(parsePos, runLpos),
			Keys: oneKey("RO access"), Since: "6.0.6", Complexity: "O(N) for N elements",
			Summary: "Finds elements in a list"},
		{Name: "lset", Arity: 4, Flags: Write | DenyOOM, Do: Plain(runLset),
			Keys: oneKey("RW update"), Since: "1.0.0",
			Complexity: "O(N) for the Nth element, O(1) at either end",
			Summary:    "Replaces the element at a position of a list"},
		{Name: "lrem", Arity: 4, Flags: Write, Do: Parsed(parseLrem, runLrem),
			Keys: oneKey("RW delete"), Since: "1.0.0", Complexity: "O(N) for N elements",
			Summary: "Removes elements that equal a value from a list"},
		{Name: "ltrim", Arity: 4, Flags: Write, Do: Parsed(parseRange, runLtrim),
			Keys: oneKey("RW delete"), Since: "1.0.0", Complexity: "O(N) for N elements removed",
			Summary: "Keeps only a part of a list"},
		{Name: "linsert", Arity: 5, Flags: Write | DenyOOM, Do: Parsed(parseLinsert, runLinsert),
			Keys: oneKey("RW insert"), Since: "2.2.0", Complexity: "O(N) for N elements before it",
			Summary: "Puts an element beside another one in a list"},
		{Name: "lmove", Arity: 5, Flags: Write | DenyOOM, Do: Parsed(parseMove, moveElement),
			Cross: BorrowsEnds,
			Keys:  twoKeys("RW access delete", "RW insert"), Since: "6.2.0", Complexity: "O(1)",
			Summary: "Moves an element from an end of a list to an end of a list"},
		{Name: "rpoplpush", Arity: 3, Flags: Write | DenyOOM, Do: Plain(runRpoplpush),
			Cross: BorrowsEnds,
			Keys:  twoKeys("RW access delete", "RW insert"), Since: "1.2.0", Complexity: "O(1)",
			Summary: "Moves the last element of a list to the head of a list", DeprecatedSince: "6.2.0",
			ReplacedBy: "`LMOVE` with the `RIGHT` and `LEFT` arguments"},
		{Name: "lmpop", Arity: -4, Flags: Write, Do: Parsed(parseListPop, runLmpop), Cross: TakesList,
			Keys: countedKeys(1, "RW access delete"), Since: "7.0.0",
			Complexity: "O(N+M) for N keys and M elements",
			Summary:    "Takes elements of the first list that has some"},
		{Name: "blpop", Arity: -3, Flags: Write | Blocking, Cross: TakesList,
			Do:   Parsed(parseBlockingPop, runBlpop),
			Keys: keysAt(1, -2, "RW access delete"), Since: "2.0.0", Level: slotmap.LevelSecond,
			Complexity: "O(N) for N keys",
			Summary:    "Takes the first element of the first list that has one, or waits for one"},
		{Name: "brpop", Arity: -3, Flags: Write | Blocking, Cross: TakesList,
			Do:   Parsed(parseBlockingPop, runBrpop),
			Keys: keysAt(1, -2, "RW access delete"), Since: "2.0.0", Level: slotmap.LevelSecond,
			Complexity: "O(N) for N keys",
			Summary:    "Takes the last element of the first list that has one, or waits for one"},
		{Name: "blmove", Arity: 6, Flags: Write | Blocking | DenyOOM, Cross: BorrowsEnds,
			Do:   Parsed(parseBlmove, runBlmove),
			Keys: twoKeys("RW access delete", "RW insert"), Since: "6.2.0", Level: slotmap.LevelSecond,
			Complexity: "O(1)",
			Summary:    "Moves an element from an end of a list to an end of a list, or waits for one"},
		{Name: "brpoplpush", Arity: 4, Flags: Write | Blocking | DenyOOM, Cross: BorrowsEnds,
			Do:   Parsed(parseBrpoplpush, runBlmove),
			Keys: twoKeys("RW access delete", "RW insert"), Since: "2.2.0", Level: slotmap.LevelSecond,
			Complexity:      "O(1)",
			Summary:         "Moves the last element of a list to the head of a list, or waits for one",
			DeprecatedSince: "6.2.0", ReplacedBy: "`BLMOVE` with the `RIGHT` and `LEFT` arguments"},
		{Name: "blmpop", Arity: -5, Flags: Write | Blocking, Do: Parsed(parseBlmpop, runBlmpop),
			Cross: TakesList,
			Keys:  countedKeys(2, "RW access delete"), Since: "7.0.0", Level: slotmap.LevelSecond,
			Complexity: "O(N+M) for N keys and M elements",
			Summary:    "Takes elements of the first list that has some, or waits for some"},
	})
}

// listSide is an end of a list.
type listSide bool

const (
	left  listSide = false
	right listSide = true
)

// parseSide reads LEFT or RIGHT.
func parseSide(a *Args, arg []byte) listSide {
	if EqualFold(arg, "RIGHT") {
		return right
	}
	if !EqualFold(arg, "LEFT") {
		a.Fail(resp.ErrSyntax)
	}
	return left
}

func (s listSide) push(l *keyspace.List, e []byte) {
	if s == left {
		l.PushFront(e)
	} else {
		l.PushBack(e)
	}
}

// pushed and popped name what happens at this end.
func (s listSide) pushed() Event {
	if s == left {
		return EventLPush
	}
	return EventRPush
}

func (s listSide) popped() Event {
	if s == left {
		return EventLPop
	}
	return EventRPop
}

// pop removes an element of l, which must not be empty.
func (s listSide) pop(l *keyspace.List) []byte {
	e, ok := l.PopFront, s == left
	if !ok {
		e = l.PopBack
	}
	b, _ := e()
	return b
}

func runLpush(c *Ctx)  { pushEnd(c, left) }
func runRpush(c *Ctx)  { pushEnd(c, right) }
func runLpushx(c *Ctx) { pushExisting(c, left) }
func runRpushx(c *Ctx) { pushExisting(c, right) }

func runLpop(c *Ctx, o popCounted) { popEnd(c, left, o) }
func runRpop(c *Ctx, o popCounted) { popEnd(c, right, o) }

// cut removes n elements, 1 <= n <= Len(), from this end, and calls fn for each of them. A trimmed
// list is noted for undo as a whole, and not element by element.
func (s listSide) cut(l *keyspace.List, n int, fn func(e []byte)) {
	stay := l.Len() - n
	if s == left {
		l.Range(0, n-1, func(_ int, e []byte) bool {
			fn(e)
			return true
		})
		l.Trim(n, n+stay-1)
		return
	}
	l.RangeBack(func(i int, e []byte) bool {
		if i >= stay {
			fn(e)
		}
		return i > stay
	})
	l.Trim(0, stay-1)
}

func pushEnd(c *Ctx, end listSide) {
	key := c.Args[1]
	l, created, ok := editOrNew(c, key, keyspace.NewList)
	if !ok {
		return
	}
	for _, e := range c.Args[2:] {
		end.push(l, e)
	}
	finishChange(c, key, l, created, end.pushed())
	c.W.Int(int64(l.Len()))
}

func pushExisting(c *Ctx, end listSide) {
	key := c.Args[1]
	l, ok := editList(c, key)
	switch {
	case !ok:
		return
	case l == nil:
		c.W.Int(0)
		return
	}
	for _, e := range c.Args[2:] {
		end.push(l, e)
	}
	c.Touched(key, end.pushed())
	c.W.Int(int64(l.Len()))
}

// popCounted is how many elements LPOP and RPOP take, and whether a count was given.
type popCounted struct {
	count int64
	told  bool // the reply is an array
}

func parsePop(a *Args) popCounted {
	if len(a.All) == 2 {
		return popCounted{count: 1}
	}
	n, ok := ParseInt(a.All[2])
	switch {
	case len(a.All) > 3:
		a.Failf(resp.ErrWrongArityF, appendLower(nil, a.All[0]))
	case !ok || n < 0:
		a.Fail(resp.ErrNotPositive)
	}
	return popCounted{n, true}
}

func popEnd(c *Ctx, end listSide, o popCounted) {
	key := c.Args[1]
	l, ok := getList(c, key)
	switch {
	case !ok:
	case l == nil && o.told:
		c.W.NullArray()
	case l == nil:
		c.W.Null()
	case o.told:
		popMany(c, key, end, o.count)
	default:
		l, _ = editList(c, key)
		c.W.Bulk(end.pop(l))
		finishChange(c, key, l, false, end.popped())
	}
}

// popMany removes up to count elements of the list at key, which exists, and
// replies with their array.
func popMany(c *Ctx, key []byte, end listSide, count int64) {
	if count == 0 {
		c.W.Array(0)
		return
	}
	l, _ := editList(c, key)
	n := int(min(count, int64(l.Len())))
	c.looks(n)
	c.W.Array(n)
	end.cut(l, n, c.W.Bulk)
	finishChange(c, key, l, false, end.popped())
}

func runLlen(c *Ctx) {
	l, ok := getList(c, c.Args[1])
	switch {
	case !ok:
	case l == nil:
		c.W.Int(0)
	default:
		c.W.Int(int64(l.Len()))
	}
}

func runLindex(c *Ctx) {
	l, ok := getList(c, c.Args[1])
	switch {
	case !ok:
		return
	case l == nil:
		c.W.Null()
		return
	}
	n, ok := intArg(c, c.Args[2])
	if !ok {
		return
	}
	if i, ok := elementAt(n, l.Len()); ok {
		c.seeks(l, i)
		c.W.Bulk(l.Index(i))
	} else {
		c.W.Null()
	}
}

// elementAt turns an index that may count from the end (-1 is the last element)
// into a position; false if there is no such element.
func elementAt(index int64, length int) (int, bool) {
	if index < 0 {
		index += int64(length)
	}
	return int(index), index >= 0 && index < int64(length)
}

func runLrange(c *Ctx, r bounds) {
	l, ok := getList(c, c.Args[1])
	switch {
	case !ok:
		return
	case l == nil:
		c.W.Array(0)
		return
	}
	first, last := r.within(l.Len())
	if c.TooLong(last - first + 1) {
		return
	}
	c.seeks(l, first)
	c.W.Array(last - first + 1)
	l.Range(first, last, func(_ int, e []byte) bool {
		c.W.Bulk(e)
		return true
	})
}

// within clips the range to a sequence of n elements. An empty one has last == first-1.
func (r bounds) within(n int) (first, last int) {
	length := int64(n)
	if r.start < 0 {
		r.start = max(r.start+length, 0)
	}
	if r.end < 0 {
		r.end += length
	}
	r.end = min(r.end, length-1)
	if r.start > r.end {
		return 0, -1
	}
	return int(r.start), int(r.end)
}

// Error texts of LPOS.
const (
	errPosRank = "ERR RANK can't be zero: use 1 to start from the first match, " +
		"2 from the second ... or use negative to start from the end of the list"
	errPosCount  = "ERR COUNT can't be negative"
	errPosMaxLen = "ERR MAXLEN can't be negative"
)

// posOptions are the arguments of LPOS.
type posOptions struct {
	skip     int64 // matches to pass over
	backward bool
	count    int64 // matches wanted, 0 for all
	counted  bool  // COUNT was given: the reply is an array
	maxLen   int64 // elements to look at, 0 for all
}

func runLpos(c *Ctx, o posOptions) {
	l, ok := getList(c, c.Args[1])
	if !ok {
		return
	}
	var found []int
	if l != nil {
		found = o.search(c, l, c.Args[2])
	}
	switch {
	case o.counted:
		c.W.Array(len(found))
		for _, i := range found {
			c.W.Int(int64(i))
		}
	case len(found) > 0:
		c.W.Int(int64(found[0]))
	default:
		c.W.Null()
	}
}

func parsePos(a *Args) (o posOptions) {
	o.count = 1
	for i := 3; i < len(a.All) && !a.Failed(); i += 2 {
		if i+1 == len(a.All) {
			a.Fail(resp.ErrSyntax)
			break
		}
		o.parse(a, a.All[i], a.All[i+1])
	}
	return o
}

func (o *posOptions) parse(a *Args, name, value []byte) {
	n, isInt := ParseInt(value)
	switch {
	case EqualFold(name, "RANK"):
		o.setRank(a, a.Int(value))
	case EqualFold(name, "COUNT"):
		o.count, o.counted = n, true
		if !isInt || n < 0 {
			a.Fail(errPosCount)
		}
	case EqualFold(name, "MAXLEN"):
		o.maxLen = n
		if !isInt || n < 0 {
			a.Fail(errPosMaxLen)
		}
	default:
		a.Fail(resp.ErrSyntax)
	}
}

func (o *posOptions) setRank(a *Args, rank int64) {
	if rank == 0 {
		a.Fail(errPosRank)
	}
	o.backward = rank < 0
	o.skip = max(rank, -rank, 1) - 1 // math.MinInt64 cannot be negated
}

// search returns the positions of the matches, in the order they are found.
func (o *posOptions) search(c *Ctx, l *keyspace.List, want []byte) (found []int) {
	skip, seen := o.skip, int64(0)
	visit := func(i int, e []byte) bool {
		if c.equal(e, want) {
			if skip > 0 {
				skip--
			} else {
				found = append(found, i)
			}
		}
		if seen++; c.needsCopy(int(seen) / comparedSteps) {
			return false
		}
		return (o.count == 0 || int64(len(found)) < o.count) && (o.maxLen == 0 || seen < o.maxLen)
	}
	if o.backward {
		l.RangeBack(visit)
	} else {
		l.Range(0, l.Len()-1, visit)
	}
	c.looks(int(seen) / comparedSteps)
	return found
}

func runLset(c *Ctx) {
	key := c.Args[1]
	l, ok := getList(c, key)
	switch {
	case !ok:
		return
	case l == nil:
		c.W.Error(resp.ErrNoSuchKey)
		return
	}
	n, ok := intArg(c, c.Args[2])
	if !ok {
		return
	}
	i, ok := elementAt(n, l.Len())
	if !ok {
		c.W.Error(resp.ErrIndexRange)
		return
	}
	l, _ = editList(c, key)
	c.seeks(l, i)
	l.Set(i, c.Args[3])
	c.Touched(key, EventLSet)
	c.W.OK()
}

func parseLrem(a *Args) (count int64) { return a.Int(a.All[2]) }

func runLrem(c *Ctx, count int64) {
	key := c.Args[1]
	l, ok := getList(c, key)
	if !ok {
		return
	}
	var at []int
	if l != nil {
		at = matches(c, l, c.Args[3], count)
	}
	if len(at) > 1 { // the undo log clones the list
		c.looks(l.Len() / comparedSteps)
	}
	if len(at) > 0 {
		l, _ = editList(c, key)
		l.Remove(at...)
		finishChange(c, key, l, false, EventLRem)
	}
	c.W.Int(int64(len(at)))
}

// matches returns where count elements equal e, from the tail if count is negative, all if it is 0:
// highest position first, so that the elements can be removed in this order.
func matches(c *Ctx, l *keyspace.List, e []byte, count int64) (at []int) {
	seen := 0
	visit := func(i int, x []byte) bool {
		seen++
		if c.equal(x, e) {
			at = append(at, i)
		}
		found := int64(len(at))
		return count == 0 || found != count && found != -count // math.MinInt64 means all
	}
	if count < 0 {
		l.RangeBack(visit)
	} else {
		l.Range(0, l.Len()-1, visit)
		slices.Reverse(at)
	}
	c.looks(max(seen/comparedSteps, l.Len()/passedSteps))
	return at
}

func runLtrim(c *Ctx, r bounds) {
	key := c.Args[1]
	l, ok := getList(c, key)
	if !ok {
		return
	}
	if l != nil {
		if first, last := r.within(l.Len()); last-first+1 < l.Len() {
			if first <= last { // otherwise all elements are dropped at once
				c.looks(l.Len() - (last - first + 1))
			}
			l, _ = editList(c, key)
			l.Trim(first, last)
		}
		finishChange(c, key, l, false, EventLTrim) // even if nothing was removed, as in Redis
	}
	c.W.OK()
}

// parseLinsert reports whether the element goes after the pivot.
func parseLinsert(a *Args) (after bool) {
	if after = EqualFold(a.All[2], "AFTER"); !after && !EqualFold(a.All[2], "BEFORE") {
		a.Fail(resp.ErrSyntax)
	}
	return after
}

func runLinsert(c *Ctx, after bool) {
	key := c.Args[1]
	l, ok := getList(c, key)
	switch {
	case !ok:
		return
	case l == nil:
		c.W.Int(0)
		return
	}
	at := matches(c, l, c.Args[3], 1)
	if len(at) == 0 {
		c.W.Int(-1)
		return
	}
	l, _ = editList(c, key)
	if after {
		l.InsertAfter(at[0], c.Args[4])
	} else {
		l.InsertBefore(at[0], c.Args[4])
	}
	c.Touched(key, EventLInsert)
	c.W.Int(int64(l.Len()))
}

// move says from which end of one list to which end of another.
type move struct{ from, to listSide }

func parseMove(a *Args) move { return move{parseSide(a, a.All[3]), parseSide(a, a.All[4])} }

func runRpoplpush(c *Ctx) { moveElement(c, move{right, left}) }

func moveElement(c *Ctx, m move) {
	source, target := c.Args[1], c.Args[2]
	l, ok := getList(c, source)
	switch {
	case !ok:
		return
	case l == nil:
		c.W.Null()
		return
	}
	if _, ok := getList(c, target); !ok {
		return
	}
	l, _ = editList(c, source)
	e := m.from.pop(l)
	if string(source) == string(target) {
		l.PushPopped(e, m.to == left)
		c.Touched(source, m.to.pushed())
		c.Notify(m.from.popped(), source)
	} else {
		t, created, _ := editOrNew(c, target, keyspace.NewList)
		t.PushPopped(e, m.to == left)
		finishChange(c, target, t, created, m.to.pushed())
		finishChange(c, source, l, false, m.from.popped())
	}
	c.W.Bulk(e)
}

// Error text of the commands that pop from the first of several keys.
const errPopCount = "ERR count should be greater than 0"

// popOptions are the arguments of LMPOP.
type popOptions struct {
	keys  [][]byte
	end   listSide
	count int64
}

func runLmpop(c *Ctx, o popOptions) {
	if !popFirstList(c, o.keys, o) {
		c.W.NullArray()
	}
}

// popFirstList pops from the first of the keys that has a list. It reports whether it has replied,
// which it has not if none of the keys exists.
func popFirstList(c *Ctx, keys [][]byte, o popOptions) bool {
	for _, key := range keys {
		l, ok := getList(c, key)
		if !ok {
			return true
		}
		if l != nil {
			c.W.Array(2)
			c.W.Bulk(key)
			popMany(c, key, o.end, o.count)
			return true
		}
	}
	return false
}

func parseListPop(a *Args) (o popOptions) {
	keys, rest := popKeys(a)
	if a.Failed() {
		return o
	}
	return popOptions{keys, parseSide(a, rest[0]), popCount(a, rest[1:])}
}

// popKeys reads the keys of LMPOP and ZMPOP and returns the arguments after them, at least one.
func popKeys(a *Args) (keys, rest [][]byte) {
	n, ok := ParseInt(a.All[1])
	switch {
	case !ok || n < 1:
		a.Fail(resp.ErrNumKeys)
	case n >= int64(len(a.All)-2): // the side to pop from must follow
		a.Fail(resp.ErrSyntax)
	default:
		return a.All[2 : 2+n], a.All[2+n:]
	}
	return nil, nil
}

// popCount reads the rest of the arguments, which may be COUNT and a number.
func popCount(a *Args, rest [][]byte) int64 {
	switch {
	case len(rest) == 0:
		return 1
	case !EqualFold(rest[0], "COUNT") || len(rest) == 1:
		a.Fail(resp.ErrSyntax)
		return 0
	}
	n, ok := ParseInt(rest[1])
	switch {
	case !ok || n < 1:
		a.Fail(errPopCount)
	case len(rest) > 2:
		a.Fail(resp.ErrSyntax)
	}
	return n
}

// BLPOP and the like wait until a list has elements, and then do what the commands without B do.
// See wait.go for how they wait.

func runBlpop(c *Ctx, millis int64) { blockingPop(c, left, millis) }
func runBrpop(c *Ctx, millis int64) { blockingPop(c, right, millis) }

func blockingPop(c *Ctx, end listSide, millis int64) {
	takeOrWait(c, keyspace.KindList, millis, func(key []byte, l *keyspace.List) {
		c.W.Array(2)
		c.W.Bulk(key)
		c.W.Bulk(end.pop(l))
		finishChange(c, key, l, false, end.popped())
	})
}

// blockingMove is a move and how long it may wait.
type blockingMove struct {
	move
	millis int64
}

func parseBlmove(a *Args) blockingMove {
	a.LimitWait(a.All[1:2])
	return blockingMove{parseMove(a), a.Seconds(a.All[5])}
}

func parseBrpoplpush(a *Args) blockingMove {
	a.LimitWait(a.All[1:2])
	return blockingMove{move{right, left}, a.Seconds(a.All[3])}
}

func runBlmove(c *Ctx, o blockingMove) {
	source := c.Args[1:2]
	if c.Get(source[0]) == nil &&
		c.Wait(Wait{Kind: keyspace.KindList, Keys: source, Millis: o.millis}) {
		return
	}
	moveElement(c, o.move)
}

type blockingListPop struct {
	popOptions
	millis int64
}

func parseBlmpop(a *Args) (o blockingListPop) {
	o.popOptions, o.millis = behindTimeout(a, parseListPop)
	a.LimitWait(o.keys)
	return o
}

func runBlmpop(c *Ctx, o blockingListPop) {
	if !popFirstList(c, c.Candidates(o.keys), o.popOptions) {
		waitOrNothing(c, keyspace.KindList, o.keys, o.millis)
	}
}
