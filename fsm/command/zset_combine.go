package command

import (
	"bytes"
	"cmp"
	"math"
	"slices"

	"github.com/redoubtdb/redoubt/fsm/command/cfloat"
	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/resp"
)

// ZUNION, ZINTER and ZDIFF make one sorted set of several. Sets take part as if all their scores
// were 1.

func zsetCombineSpecs() []*Spec {
	return fromLevel(zsetLevel, inGroup("sorted-set", []*Spec{
		{Name: "zunion", Arity: -3, Flags: ReadOnly, Cross: Borrows,
			Do:   replyZcombined(zunite, overAll, combineForm{weighted: true}),
			Keys: countedKeys(1, "RO access"), Since: "6.2.0",
			Complexity: "O(N+M*log(M)) for N members in all and M answered",
			Summary:    "Answers what is in any of some sorted sets, with combined scores"},
		{Name: "zinter", Arity: -3, Flags: ReadOnly, Cross: Borrows,
			Do:   replyZcombined(zintersect, overSmallest, combineForm{weighted: true}),
			Keys: countedKeys(1, "RO access"), Since: "6.2.0",
			Complexity: "O(N*K+M*log(M)) for K sets, the smallest of N members, and M answered",
			Summary:    "Answers what is in all of some sorted sets, with combined scores"},
		{Name: "zdiff", Arity: -3, Flags: ReadOnly, Cross: Borrows,
			Do:   replyZcombined(zsubtract, overFirst, combineForm{}),
			Keys: countedKeys(1, "RO access"), Since: "6.2.0",
			Complexity: "O(N*K) for K sets, the first of N members",
			Summary:    "Answers what is in the first sorted set and in none of the others"},
		{Name: "zunionstore", Arity: -4, Flags: Write | DenyOOM | Builds, Cross: Borrows,
			Do:   storeZcombined(zunite, overAll, combineForm{weighted: true}, EventZUnionStore),
			Keys: targetAndCounted("OW update", "RO access"), Since: "2.0.0",
			Complexity: "O(N+M*log(M)) for N members in all and M stored",
			Summary:    "Stores what is in any of some sorted sets, with combined scores"},
		{Name: "zinterstore", Arity: -4, Flags: Write | DenyOOM | Builds, Cross: Borrows,
			Do: storeZcombined(zintersect, overSmallest, combineForm{weighted: true},
				EventZInterStore),
			Keys: targetAndCounted("OW update", "RO access"), Since: "2.0.0",
			Complexity: "O(N*K+M*log(M)) for K sets, the smallest of N members, and M stored",
			Summary:    "Stores what is in all of some sorted sets, with combined scores"},
		{Name: "zdiffstore", Arity: -4, Flags: Write | DenyOOM | Builds, Cross: Borrows,
			Do:   storeZcombined(zsubtract, overFirst, combineForm{}, EventZDiffStore),
			Keys: targetAndCounted("OW update", "RO access"), Since: "6.2.0",
			Complexity: "O(N*K) for K sets, the first of N members",
			Summary:    "Stores what is in the first sorted set and in none of the others"},
		{Name: "zintercard", Arity: -3, Flags: ReadOnly, Cross: Borrows,
			Do:   Parsed(parseCombine(1, combineForm{limit: true}), runZintercard),
			Keys: countedKeys(1, "RO access"), Since: "7.0.0",
			Complexity: "O(N*K) for K sets, the smallest of N members",
			Summary:    "Counts what is in all of some sorted sets"},
	}))
}

const errNoInputKeyF = "ERR at least 1 input key is needed for '%s' command"

// aggregate says how a member's scores in several sets are combined.
type aggregate uint8

const (
	sumOfScores aggregate = iota
	lowestScore
	highestScore
)

// combineOptions is what ZUNION and the like are asked for.
type combineOptions struct {
	keys    [][]byte
	weights [][]byte // one a key, or none: all are 1
	by      aggregate
	scores  bool
	limit   int64 // ZINTERCARD: count no further, 0: no limit
	// problem is an error in the options. Redis reports it only after it has checked the keys'
	// types.
	problem string
}

// combineForm says which options a command has.
type combineForm struct{ weighted, scores, limit bool }

// parseCombine reads the keys, whose number stands at a position, and the options.
func parseCombine(at int, form combineForm) func(a *Args) combineOptions {
	return func(a *Args) (o combineOptions) {
		n, rest := a.Int(a.All[at]), a.All[at+1:]
		switch {
		case a.Failed():
			return o
		case n < 1:
			a.Failf(errNoInputKeyF, appendLower(nil, a.All[0]))
			return o
		case n > int64(len(rest)):
			a.Fail(resp.ErrSyntax)
			return o
		}
		o.keys, rest = rest[:n], rest[n:]
		a.LimitRepeatedKeys(o.keys)
		var options Args
		for len(rest) > 0 && !options.Failed() {
			rest = rest[o.option(&options, rest, form):]
		}
		o.problem = options.problem
		return o
	}
}

// option reads one option and returns how many arguments it takes.
func (o *combineOptions) option(a *Args, rest [][]byte, form combineForm) int {
	switch {
	case form.weighted && len(rest) > len(o.keys) && EqualFold(rest[0], "WEIGHTS"):
		o.weights = rest[1 : 1+len(o.keys)]
		for _, weight := range o.weights {
			if _, ok := cfloat.ParseDouble(weight); !ok {
				a.Fail(resp.ErrWeightNotFloat)
			}
		}
		return 1 + len(o.keys)
	case form.weighted && len(rest) > 1 && EqualFold(rest[0], "AGGREGATE"):
		o.by = parseAggregate(a, rest[1])
		return 2
	case form.scores && EqualFold(rest[0], "WITHSCORES"):
		o.scores = true
		return 1
	case form.limit && len(rest) > 1 && EqualFold(rest[0], "LIMIT"):
		var ok bool
		if o.limit, ok = ParseInt(rest[1]); !ok || o.limit < 0 {
			a.Fail(errLimitNegative)
		}
		return 2
	}
	a.Fail(resp.ErrSyntax)
	return len(rest)
}

func parseAggregate(a *Args, arg []byte) aggregate {
	switch {
	case EqualFold(arg, "SUM"):
		return sumOfScores
	case EqualFold(arg, "MIN"):
		return lowestScore
	case EqualFold(arg, "MAX"):
		return highestScore
	}
	a.Fail(resp.ErrSyntax)
	return 0
}

// combine returns one score for two. Infinities that cancel each other out give 0.
func (by aggregate) combine(a, b float64) float64 {
	switch {
	case by == sumOfScores:
		return orZero(a + b)
	case by == lowestScore && b < a, by == highestScore && b > a:
		return b
	}
	return a
}

func orZero(score float64) float64 {
	if math.IsNaN(score) {
		return 0
	}
	return score
}

// zsource is a set that takes part: a sorted one, a plain one, or none.
type zsource struct {
	sorted *keyspace.ZSet
	plain  *keyspace.Set
	weight float64
}

// sources returns the sets at the keys. If something is wrong the error is already written.
func (o *combineOptions) sources(c *Ctx) ([]zsource, bool) {
	sources := make([]zsource, len(o.keys))
	for i, key := range o.keys {
		s := &sources[i]
		if s.weight = 1; o.weights != nil {
			s.weight, _ = cfloat.ParseDouble(o.weights[i])
		}
		switch v := c.Read(key).(type) {
		case nil:
		case *keyspace.ZSet:
			s.sorted = v
		case *keyspace.Set:
			s.plain = v
		default:
			c.W.Error(resp.ErrWrongType)
			return nil, false
		}
	}
	if o.problem != "" {
		c.W.Error(o.problem)
		return nil, false
	}
	return sources, true
}

func (s zsource) len() int { return zcard(s.sorted) + membersOf(s.plain) }

func (s zsource) size() setSize {
	if s.sorted == nil {
		return sizeOfSet(s.plain)
	}
	return setSize{s.sorted.Len(), longSteps(s.sorted)}
}

func (s *zsource) score(member []byte) (float64, bool) {
	if s.plain != nil {
		return 1, s.plain.Has(member)
	}
	return scoreOf(s.sorted, member)
}

// weigh returns a score times the set's weight. The conversion prevents a fused multiply-add, which
// only some processors would use.
func (s *zsource) weigh(score float64) float64 { return float64(s.weight * score) }

func (s *zsource) each(fn func(member []byte, score float64) bool) {
	switch {
	case s.sorted != nil:
		s.sorted.Range(0, s.sorted.Len(), fn)
	case s.plain != nil:
		s.plain.Each(func(member []byte) bool { return fn(member, 1) })
	}
}

// eachScattered is each for a search that may end early. Members stand in the order in which they
// came, or of their scores, so those that are looked for may all be at one end. A walk in long
// strides meets them as soon as one in the order of a hash table does.
func (s *zsource) eachScattered(fn func(member []byte, score float64) bool) {
	n := s.len()
	if n <= QuickRead {
		s.each(fn)
		return
	}
	// The golden ratio spreads the positions most evenly.
	stride := int(int64(n) * 618_034 / 1_000_000)
	for gcd(n, stride) != 1 { // or the walk would miss some
		stride++
	}
	for i, at := 0, 0; i < n && fn(s.at(at)); i++ {
		at = (at + stride) % n
	}
}

func (s *zsource) at(i int) (member []byte, score float64) {
	if s.plain != nil {
		return s.plain.At(i), 1
	}
	return s.sorted.At(i)
}

func gcd(a, b int) int {
	for b != 0 {
		a, b = b, a%b
	}
	return a
}

// bySize sorts the smallest first. Sums depend on the order: rounding, and infinities.
func bySize(sources []zsource) {
	slices.SortStableFunc(sources, func(a, b zsource) int { return cmp.Compare(a.len(), b.len()) })
}

// zmember is a member of a result.
type zmember struct {
	name  []byte
	score float64
}

// zcombine returns the members of a result in any order.
type zcombine func(o *combineOptions, sources []zsource) []zmember

func zunite(o *combineOptions, sources []zsource) (all []zmember) {
	bySize(sources)
	at := make(map[string]int, sources[len(sources)-1].len())
	for i := range sources {
		s := &sources[i]
		s.each(func(member []byte, score float64) bool {
			score = orZero(s.weigh(score))
			if i, there := at[string(member)]; there {
				all[i].score = o.by.combine(all[i].score, score)
			} else {
				at[string(member)] = len(all)
				all = append(all, zmember{member, score})
			}
			return true
		})
	}
	return all
}

func zintersect(o *combineOptions, sources []zsource) (all []zmember) {
	bySize(sources)
	sources[0].each(func(member []byte, score float64) bool {
		score = orZero(sources[0].weigh(score))
		for i := range sources[1:] {
			s := &sources[1+i]
			other, there := s.score(member)
			if !there {
				return true
			}
			score = o.by.combine(score, s.weigh(other))
		}
		all = append(all, zmember{member, score})
		return true
	})
	return all
}

func zsubtract(_ *combineOptions, sources []zsource) (all []zmember) {
	has := inAny(sources[1:], sources[0].size().steps())
	sources[0].each(func(member []byte, score float64) bool {
		if !has(member) {
			all = append(all, zmember{member, score})
		}
		return true
	})
	return all
}

func runZintercard(c *Ctx, o combineOptions) {
	if sources, ok := o.sources(c); ok {
		countCommon(c, sources, o.limit)
	}
}

// combined returns the members of a result, sorted as a sorted set is.
func (o *combineOptions) combined(f zcombine, sources []zsource) []zmember {
	all := f(o, sources)
	slices.SortFunc(all, func(a, b zmember) int {
		if a.score != b.score {
			return cmp.Compare(a.score, b.score)
		}
		return bytes.Compare(a.name, b.name)
	})
	return all
}

// replyZcombined is the handler of a command that answers the result.
func replyZcombined(f zcombine, over walk, form combineForm) Handler {
	form.scores = true
	return Parsed(parseCombine(1, form), func(c *Ctx, o combineOptions) {
		sources, ok := o.sources(c)
		if !ok || c.tooLongToCombine(stepsOver(over, sources, zsource.size)) {
			return
		}
		all, r := o.combined(f, sources), replyOf(c, o.scores)
		c.W.Array(len(all) * r.width())
		for _, m := range all {
			r.write(c, m.name, m.score)
		}
	})
}

// storeZcombined is the handler of a command that stores the result.
func storeZcombined(f zcombine, over walk, form combineForm, e Event) Handler {
	return Parsed(parseCombine(2, form), func(c *Ctx, o combineOptions) {
		sources, ok := o.sources(c)
		if !ok {
			return
		}
		stored, ok := build(c, stepsOver(over, sources, zsource.size), func() *keyspace.ZSet {
			all := o.combined(f, sources)
			stored := keyspace.NewZSetFor(len(all))
			for _, m := range all {
				stored.Set(m.name, m.score)
			}
			return stored
		})
		if ok {
			storeZSet(c, stored, e)
		}
	})
}
