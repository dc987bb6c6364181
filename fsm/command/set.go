package command

import (
	"slices"

	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/resp"
)

// The commands of sets: those that name members or take them at random, then those that make one
// set of several.

func setSpecs() []*Spec {
	return inGroup("set", []*Spec{
		{Name: "sadd", Arity: -3, Flags: Write | DenyOOM | Fast, Do: Plain(runSadd),
			Keys: oneKey("RW insert"), Since: "1.0.0", Complexity: "O(N) for N members",
			Summary: "Adds members to a set"},
		{Name: "srem", Arity: -3, Flags: Write | Fast, Do: Plain(runSrem),
			Keys: oneKey("RW delete"), Since: "1.0.0", Complexity: "O(N) for N members",
			Summary: "Removes members from a set"},
		{Name: "smove", Arity: 4, Flags: Write | Fast, Do: Plain(runSmove), Cross: BorrowsMember,
			Keys: twoKeys("RW access delete", "RW insert"), Since: "1.0.0", Complexity: "O(1)",
			Summary: "Moves a member from one set to another"},
		{Name: "scard", Arity: 2, Flags: ReadOnly | Fast, Do: Plain(runScard),
			Keys: oneKey("RO"), Since: "1.0.0", Complexity: "O(1)",
			Summary: "Answers how many members a set has"},
		{Name: "sismember", Arity: 3, Flags: ReadOnly | Fast, Do: Plain(runSismember),
			Keys: oneKey("RO"), Since: "1.0.0", Complexity: "O(1)",
			Summary: "Answers whether a set has a member"},
		{Name: "smismember", Arity: -3, Flags: ReadOnly | Fast, Do: Plain(runSmismember),
			Keys: oneKey("RO access"), Since: "6.2.0", Complexity: "O(N) for N members",
			Summary: "Answers which of some members a set has"},
		{Name: "smembers", Arity: 2, Flags: ReadOnly, Do: Plain(runSmembers),
			Keys: oneKey("RO access"), Since: "1.0.0", Complexity: "O(N) for N members",
			Summary: "Answers all members of a set",
			Tips:    []string{"nondeterministic_output_order"}},
		{Name: "srandmember", Arity: -2, Flags: ReadOnly, Do: Parsed(parseSrandmember, runSrandmember),
			Keys: oneKey("RO access"), Since: "1.0.0", Complexity: "O(N) for N members answered",
			Summary: "Answers members of a set by chance",
			Tips:    []string{"nondeterministic_output"}},
		{Name: "spop", Arity: -2, Flags: Write | Fast, Do: Parsed(parseSpop, runSpop),
			Keys: oneKey("RW access delete"), Since: "1.0.0", Complexity: "O(N) for N members",
			Summary: "Takes members of a set by chance",
			Tips:    []string{"nondeterministic_output"}},
		{Name: "sinter", Arity: -2, Flags: ReadOnly, Do: Plain(runSinter), Cross: Borrows,
			Keys: allKeys("RO access"), Since: "1.0.0",
			Complexity: "O(N*M) for M sets, the smallest of N members",
			Summary:    "Answers what is in all of some sets",
			Tips:       []string{"nondeterministic_output_order"}},
		{Name: "sunion", Arity: -2, Flags: ReadOnly, Do: Plain(runSunion), Cross: Borrows,
			Keys: allKeys("RO access"), Since: "1.0.0", Complexity: "O(N) for N members in all",
			Summary: "Answers what is in any of some sets",
			Tips:    []string{"nondeterministic_output_order"}},
		{Name: "sdiff", Arity: -2, Flags: ReadOnly, Do: Plain(runSdiff), Cross: Borrows,
			Keys: allKeys("RO access"), Since: "1.0.0", Complexity: "O(N) for N members in all",
			Summary: "Answers what is in the first set and in none of the others",
			Tips:    []string{"nondeterministic_output_order"}},
		{Name: "sinterstore", Arity: -3, Flags: Write | DenyOOM | Builds, Do: Plain(runSinterstore),
			Cross: Borrows,
			Keys:  targetAndSources("OW update", "RO access"), Since: "1.0.0",
			Complexity: "O(N*M) for M sets, the smallest of N members",
			Summary:    "Stores what is in all of some sets"},
		{Name: "sunionstore", Arity: -3, Flags: Write | DenyOOM | Builds, Do: Plain(runSunionstore),
			Cross: Borrows,
			Keys:  targetAndSources("OW update", "RO access"), Since: "1.0.0",
			Complexity: "O(N) for N members in all",
			Summary:    "Stores what is in any of some sets"},
		{Name: "sdiffstore", Arity: -3, Flags: Write | DenyOOM | Builds, Do: Plain(runSdiffstore),
			Cross: Borrows,
			Keys:  targetAndSources("OW update", "RO access"), Since: "1.0.0",
			Complexity: "O(N) for N members in all",
			Summary:    "Stores what is in the first set and in none of the others"},
		{Name: "sintercard", Arity: -3, Flags: ReadOnly, Do: Parsed(parseIntercard, runSintercard),
			Cross: Borrows,
			Keys:  countedKeys(1, "RO access"), Since: "7.0.0",
			Complexity: "O(N*M) for M sets, the smallest of N members",
			Summary:    "Counts what is in all of some sets"},
		{Name: "sscan", Arity: -3, Flags: ReadOnly, Do: Parsed(parseElementScan, runSscan),
			Keys: oneKey("RO access"), Since: "2.8.0",
			Complexity: "O(1) a step, O(N) for all of N members",
			Summary:    "Visits a set in steps",
			Tips:       []string{"nondeterministic_output"}},
	})
}

func runSadd(c *Ctx) {
	key := c.Args[1]
	s, ok := getSet(c, key)
	if !ok {
		return
	}
	if s != nil && !slices.ContainsFunc(c.Args[2:], func(m []byte) bool { return !s.Has(m) }) {
		c.W.Int(0)
		return
	}
	s, created, _ := editOrNew(c, key, keyspace.NewSet)
	added := s.AddAll(c.Args[2:])
	finishChange(c, key, s, created, EventSAdd)
	c.W.Int(int64(added))
}

func runSrem(c *Ctx) {
	key := c.Args[1]
	s, ok := getSet(c, key)
	if !ok {
		return
	}
	if s == nil || !slices.ContainsFunc(c.Args[2:], s.Has) {
		c.W.Int(0)
		return
	}
	s, _ = editSet(c, key)
	removed := 0
	for _, m := range c.Args[2:] {
		if s.Remove(m) {
			removed++
		}
	}
	finishChange(c, key, s, false, EventSRem)
	c.W.Int(int64(removed))
}

func runSmove(c *Ctx) {
	source, target, member := c.Args[1], c.Args[2], c.Args[3]
	from := c.Get(source)
	if from == nil {
		c.W.Int(0) // whatever the target is
		return
	}
	s, ok := getSet(c, source)
	if !ok {
		return
	}
	t, ok := getSet(c, target)
	switch {
	case !ok:
		return
	case !s.Has(member):
		c.W.Int(0)
		return
	case string(source) == string(target):
		c.W.Int(1)
		return
	}
	s, _ = editSet(c, source)
	s.Remove(member)
	finishChange(c, source, s, false, EventSRem)
	if t == nil || !t.Has(member) {
		t, created, _ := editOrNew(c, target, keyspace.NewSet)
		t.Add(member)
		finishChange(c, target, t, created, EventSAdd)
	}
	c.W.Int(1)
}

// membersOf is s.Len for an s that may be nil.
func membersOf(s *keyspace.Set) int {
	if s == nil {
		return 0
	}
	return s.Len()
}

// isMember is s.Has for an s that may be nil, as the number replied.
func isMember(s *keyspace.Set, m []byte) int64 {
	if s != nil && s.Has(m) {
		return 1
	}
	return 0
}

func runScard(c *Ctx) {
	if s, ok := getSet(c, c.Args[1]); ok {
		c.W.Int(int64(membersOf(s)))
	}
}

func runSismember(c *Ctx) {
	if s, ok := getSet(c, c.Args[1]); ok {
		c.W.Int(isMember(s, c.Args[2]))
	}
}

func runSmismember(c *Ctx) {
	s, ok := getSet(c, c.Args[1])
	if !ok {
		return
	}
	c.W.Array(len(c.Args) - 2)
	for _, m := range c.Args[2:] {
		c.W.Int(isMember(s, m))
	}
}

func runSmembers(c *Ctx) {
	if s, ok := getSet(c, c.Args[1]); ok && !c.TooLong(membersOf(s)) {
		writeMembers(c, s)
	}
}

// writeMembers replies with all members of s, which may be nil.
func writeMembers(c *Ctx, s *keyspace.Set) {
	c.W.Set(membersOf(s))
	if s != nil {
		s.Each(func(m []byte) bool {
			c.W.Bulk(m)
			return true
		})
	}
}

func parseSrandmember(a *Args) (d draw) {
	switch {
	case len(a.All) > 3:
		a.Fail(resp.ErrSyntax)
	case len(a.All) == 3:
		d = draw{count: parseDrawCount(a), many: true}
	}
	return d
}

func runSrandmember(c *Ctx, d draw) {
	s, ok := getSet(c, c.Args[1])
	switch {
	case !ok:
	case d.many:
		pick(c, membersOf(s), d.count, 1, func(i int) { c.W.Bulk(s.At(i)) })
	case s == nil:
		c.W.Null()
	default:
		c.W.Bulk(s.At(c.Rand.Intn(s.Len())))
	}
}

func parseSpop(a *Args) (d draw) {
	if len(a.All) > 3 {
		a.Fail(resp.ErrSyntax)
		return d
	}
	if d.many = len(a.All) == 3; d.many {
		var ok bool
		if d.count, ok = ParseInt(a.All[2]); !ok || d.count < 0 {
			a.Fail(resp.ErrNotPositive)
		}
	}
	return d
}

func runSpop(c *Ctx, d draw) {
	key := c.Args[1]
	if d.many {
		spopMany(c, key, d.count)
		return
	}
	s, ok := editSet(c, key)
	switch {
	case !ok:
	case s == nil:
		c.W.Null()
	default:
		m := popMember(c, s)
		finishChange(c, key, s, false, EventSPop)
		c.W.Bulk(m)
	}
}

// popMember removes a random member and returns it.
func popMember(c *Ctx, s *keyspace.Set) []byte {
	m := s.At(c.Rand.Intn(s.Len()))
	c.alsoLooks(popSteps + len(m)/stepBytes)
	s.Remove(m)
	return m
}

func spopMany(c *Ctx, key []byte, count int64) {
	s, ok := getSet(c, key)
	switch {
	case !ok:
		return
	case s == nil || count == 0:
		c.W.Set(0)
		return
	case count >= int64(s.Len()):
		c.Read(key) // Redis counts a hit when all members go
		c.looks(s.Len())
		writeMembers(c, s)
		c.Notify(EventSPop, key)
		c.Del(key, EventDel)
		return
	}
	s, _ = editSet(c, key)
	c.W.Set(int(count))
	for range count {
		c.W.Bulk(popMember(c, s))
	}
	c.Touched(key, EventSPop)
}

// combine makes one set of several, of which some may be nil: missing keys. The
// result is new; its operands do not change with it.
type combine func(c *Ctx, sets []*keyspace.Set) *keyspace.Set

func runSinter(c *Ctx)      { replyCombined(c, intersect, overSmallest) }
func runSunion(c *Ctx)      { replyCombined(c, unite, overAll) }
func runSdiff(c *Ctx)       { replyCombined(c, subtract, overFirst) }
func runSinterstore(c *Ctx) { storeCombined(c, intersect, overSmallest, EventSInterStore) }
func runSunionstore(c *Ctx) { storeCombined(c, unite, overAll, EventSUnionStore) }
func runSdiffstore(c *Ctx)  { storeCombined(c, subtract, overFirst, EventSDiffStore) }

func replyCombined(c *Ctx, f combine, over walk) {
	sets, ok := getSets(c, c.Args[1:])
	if ok && !c.tooLongToCombine(stepsOver(over, sets, sizeOfSet)) {
		writeMembers(c, f(c, sets))
	}
}

func storeCombined(c *Ctx, f combine, over walk, e Event) {
	key := c.Args[1]
	sets, ok := getSets(c, c.Args[2:])
	if !ok {
		return
	}
	s, ok := build(c, stepsOver(over, sets, sizeOfSet), func() *keyspace.Set { return f(c, sets) })
	if !ok {
		return
	}
	if s.Len() == 0 {
		c.Del(key, EventDel)
	} else {
		c.Put(key, s, e)
	}
	c.W.Int(int64(s.Len()))
}

// walk says over which of several sets a command walks, to know how long it takes.
type walk uint8

const (
	overAll walk = iota
	overFirst
	overSmallest
)

// setSize is how many members a set has, and its longSteps.
type setSize struct{ members, long int }

func (s setSize) steps() int { return s.members + s.long }

// sizeOfSet returns the size of s, which may be nil.
func sizeOfSet(s *keyspace.Set) setSize {
	if s == nil {
		return setSize{}
	}
	return setSize{s.Len(), longSteps(s)}
}

// stepsOver returns how many members a walk meets, or looks up in other sets; more if they are
// long.
func stepsOver[S any](over walk, sets []S, sizeOf func(s S) setSize) int {
	first, all := sizeOf(sets[0]), 0
	least := first
	for _, s := range sets {
		size := sizeOf(s)
		if all += size.steps(); size.members < least.members {
			least = size
		}
	}
	switch others := max(1, len(sets)-1); over {
	case overFirst:
		return min(first.steps()*others, all) // see inAny
	case overSmallest:
		return least.steps() * others
	}
	return all
}

// getSets returns the sets at keys, nil for those that are missing. With more than maxNamed keys it
// drops duplicates among the sets after the first, which changes no result and can save hours.
func getSets(c *Ctx, keys [][]byte) ([]*keyspace.Set, bool) {
	sets := make([]*keyspace.Set, len(keys))
	for i, key := range keys {
		var ok bool
		if sets[i], ok = read[*keyspace.Set](c, key); !ok {
			return nil, false
		}
	}
	if len(sets) <= maxNamed {
		return sets, true
	}
	seen := make(map[*keyspace.Set]bool, len(sets))
	others := slices.DeleteFunc(sets[1:], func(s *keyspace.Set) bool {
		twice := seen[s]
		seen[s] = true
		return twice
	})
	return sets[:1+len(others)], true
}

func intersect(_ *Ctx, sets []*keyspace.Set) *keyspace.Set {
	out := keyspace.NewSet()
	eachCommon(sets, func(m []byte) bool {
		out.Add(m)
		return true
	})
	return out
}

// eachCommon calls fn for every member that all sets have until it returns
// false. It walks over the smallest set.
func eachCommon(sets []*keyspace.Set, fn func(m []byte) bool) {
	if slices.Contains(sets, nil) {
		return
	}
	bySize := slices.Clone(sets)
	slices.SortStableFunc(bySize, func(a, b *keyspace.Set) int { return a.Len() - b.Len() })
	bySize[0].Each(func(m []byte) bool {
		for _, s := range bySize[1:] {
			if !s.Has(m) {
				return true
			}
		}
		return fn(m)
	})
}

func unite(c *Ctx, sets []*keyspace.Set) *keyspace.Set {
	return keyspace.Union(sets, c.Applying || c.OnBuilt != nil)
}

func subtract(_ *Ctx, sets []*keyspace.Set) *keyspace.Set {
	out := keyspace.NewSet()
	if sets[0] == nil {
		return out
	}
	others := make([]zsource, len(sets)-1)
	for i := range others {
		others[i].plain = sets[1+i]
	}
	has := inAny(others, sizeOfSet(sets[0]).steps())
	sets[0].Each(func(m []byte) bool {
		if !has(m) {
			out.Add(m)
		}
		return true
	})
	return out
}

// inAny returns a function that reports whether any of the sets has a member. times is the expected
// number of calls. If probing each set would cost more than building their union, it builds the
// union first. Long members count as several in both costs.
func inAny(sets []zsource, times int) func(member []byte) bool {
	const gathering = 4 // steps that it takes to gather a member
	members := 0
	for i := range sets {
		members += sets[i].size().steps()
	}
	if times*len(sets) <= times+gathering*members {
		return func(member []byte) bool {
			return slices.ContainsFunc(sets, func(s zsource) bool {
				_, there := s.score(member)
				return there
			})
		}
	}
	all := keyspace.NewSet()
	for i := range sets {
		sets[i].each(func(member []byte, _ float64) bool {
			all.Add(member)
			return true
		})
	}
	return all.Has
}

// Error text of SINTERCARD.
const errLimitNegative = "ERR LIMIT can't be negative"

// intercard is what SINTERCARD is asked for; limit 0 is none.
type intercard struct {
	keys  [][]byte
	limit int64
}

func parseIntercard(a *Args) (o intercard) {
	o.keys = a.Keys(1)
	for rest := a.All[2+len(o.keys):]; len(rest) > 0 && !a.Failed(); rest = rest[2:] {
		if len(rest) == 1 || !EqualFold(rest[0], "LIMIT") {
			a.Fail(resp.ErrSyntax)
			return o
		}
		var ok bool
		if o.limit, ok = ParseInt(rest[1]); !ok || o.limit < 0 {
			a.Fail(errLimitNegative)
		}
	}
	return o
}

func runSintercard(c *Ctx, o intercard) {
	sets, ok := getSets(c, o.keys)
	if !ok {
		return
	}
	sources := make([]zsource, len(sets))
	for i := range sets {
		sources[i].plain = sets[i]
	}
	countCommon(c, sources, o.limit)
}

// countCommon replies with how many members all sets have, up to a limit unless that is 0. A read
// with a limit may end early, so it is as long as the part of the smallest set that it walks over.
func countCommon(c *Ctx, sets []zsource, limit int64) {
	steps := stepsOver(overSmallest, sets, zsource.size)
	bySize(sets)
	members, each := sets[0].len(), sets[0].each
	endsEarly := limit > 0 && limit < int64(members)
	if (c.Applying || !endsEarly) && c.tooLongToCombine(steps) {
		return
	}
	if endsEarly {
		each = sets[0].eachScattered
	}
	n, seen, stepsEach := int64(0), 0, steps/max(members, 1)
	each(func(member []byte, _ float64) bool {
		if seen++; endsEarly && c.TooLong(seen*stepsEach) {
			return false
		}
		for i := range sets[1:] {
			if _, there := sets[1+i].score(member); !there {
				return true
			}
		}
		n++
		return n != limit
	})
	c.W.Int(n)
}

func runSscan(c *Ctx, e elementScan) {
	s, ok := getSet(c, c.Args[1])
	switch {
	case !ok:
		return
	case s == nil:
		new(scanOptions).write(c, 0, nil)
		return
	}
	cursor, o, ok := e.over(c, s)
	if !ok || c.TooLong(min(o.count, s.Len())) {
		return
	}
	var found [][]byte
	next := s.Scan(cursor, o.count, func(m []byte) {
		if o.matches(c, m) {
			found = append(found, m)
		}
	})
	o.write(c, next, found)
}
