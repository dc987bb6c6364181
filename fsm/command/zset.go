package command

import (
	"math"
	"strconv"

	"github.com/redoubtdb/redoubt/fsm/command/cfloat"
	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Sorted sets: this file has the commands that name members, take them from the ends or by chance.
// Those that take ranges stand in zset_range.go, those that make one set of several in
// zset_combine.go.

// zsetLevel is that of clusters which have sorted sets. Below it no entry has their commands, and
// RESTORE refuses them.
const zsetLevel = slotmap.LevelSecond

func zsetSpecs() []*Spec {
	specs := inGroup("sorted-set", []*Spec{
		{Name: "zadd", Arity: -4, Flags: Write | DenyOOM | Fast, Do: Parsed(parseZadd, runZadd),
			Keys: oneKey("RW update"), Since: "1.2.0", Complexity: "O(log(N)) a member, in a set of N",
			Summary: "Gives members of a sorted set their scores"},
		{Name: "zincrby", Arity: 4, Flags: Write | DenyOOM | Fast, Do: Parsed(parseZincrby, runZadd),
			Keys: oneKey("RW access update"), Since: "1.2.0", Complexity: "O(log(N)) in a set of N",
			Summary: "Adds to the score of a member"},
		{Name: "zscore", Arity: 3, Flags: ReadOnly | Fast, Do: Plain(runZscore),
			Keys: oneKey("RO access"), Since: "1.2.0", Complexity: "O(1)",
			Summary: "Answers the score of a member"},
		{Name: "zmscore", Arity: -3, Flags: ReadOnly | Fast, Do: Plain(runZmscore),
			Keys: oneKey("RO access"), Since: "6.2.0", Complexity: "O(N) for N members",
			Summary: "Answers the scores of several members"},
		{Name: "zcard", Arity: 2, Flags: ReadOnly | Fast, Do: Plain(runZcard),
			Keys: oneKey("RO"), Since: "1.2.0", Complexity: "O(1)",
			Summary: "Answers how many members a sorted set has"},
		{Name: "zrank", Arity: -3, Flags: ReadOnly | Fast, Do: Parsed(parseZrank, runZrank),
			Keys: oneKey("RO access"), Since: "2.0.0", Complexity: "O(log(N)) in a set of N",
			Summary: "Answers how many members stand before one"},
		{Name: "zrevrank", Arity: -3, Flags: ReadOnly | Fast, Do: Parsed(parseZrank, runZrevrank),
			Keys: oneKey("RO access"), Since: "2.0.0", Complexity: "O(log(N)) in a set of N",
			Summary: "Answers how many members stand behind one"},
		{Name: "zrem", Arity: -3, Flags: Write | Fast, Do: Plain(runZrem),
			Keys: oneKey("RW delete"), Since: "1.2.0", Complexity: "O(M*log(N)) for M members of N",
			Summary: "Removes members from a sorted set"},
		{Name: "zpopmin", Arity: -2, Flags: Write | Fast, Do: Parsed(parseZpop, runZpopmin),
			Keys: oneKey("RW access delete"), Since: "5.0.0", Complexity: "O(M*log(N)) for M members of N",
			Summary: "Takes the members with the lowest scores"},
		{Name: "zpopmax", Arity: -2, Flags: Write | Fast, Do: Parsed(parseZpop, runZpopmax),
			Keys: oneKey("RW access delete"), Since: "5.0.0", Complexity: "O(M*log(N)) for M members of N",
			Summary: "Takes the members with the highest scores"},
		{Name: "zmpop", Arity: -4, Flags: Write, Do: Parsed(parseZmpop, runZmpop),
			Keys: countedKeys(1, "RW access delete"), Since: "7.0.0",
			Complexity: "O(K+M*log(N)) for K keys and M members of N",
			Summary:    "Takes members from an end of the first sorted set that is not empty"},
		{Name: "zrandmember", Arity: -2, Flags: ReadOnly, Do: Parsed(parseZrandmember, runZrandmember),
			Keys: oneKey("RO access"), Since: "6.2.0", Complexity: "O(N) for N members answered",
			Summary: "Answers members of a sorted set by chance",
			Tips:    []string{"nondeterministic_output"}},
		{Name: "zscan", Arity: -3, Flags: ReadOnly, Do: Parsed(parseElementScan, runZscan),
			Keys: oneKey("RO access"), Since: "2.8.0",
			Complexity: "O(1) a step, O(N) for all of N members",
			Summary:    "Visits a sorted set in steps",
			Tips:       []string{"nondeterministic_output"}},
	})
	specs = append(append(specs, zsetRangeSpecs()...), zsetCombineSpecs()...)
	for _, s := range specs {
		s.Level = zsetLevel
	}
	return specs
}

// Error texts of ZADD.
const (
	errAddConditions = "ERR XX and NX options at the same time are not compatible"
	errAddOrder      = "ERR GT, LT, and/or NX options at the same time are not compatible"
	errAddIncrOnce   = "ERR INCR option supports a single increment-element pair"
)

// zaddOptions is what ZADD and ZINCRBY are asked for.
type zaddOptions struct {
	onlyNew, onlyOld        bool // NX, XX
	onlyGreater, onlyLesser bool // GT, LT
	countChanged            bool // CH
	add                     bool // INCR: the number is added to the score
	pairs                   [][]byte
}

func parseZadd(a *Args) zaddOptions    { return parseScores(a, zaddOptions{}) }
func parseZincrby(a *Args) zaddOptions { return parseScores(a, zaddOptions{add: true}) }

func parseScores(a *Args, o zaddOptions) zaddOptions {
	o.pairs = a.All[2:]
	for len(o.pairs) > 0 && o.take(o.pairs[0]) {
		o.pairs = o.pairs[1:]
	}
	switch {
	case len(o.pairs) == 0 || len(o.pairs)%2 != 0:
		a.Fail(resp.ErrSyntax)
	case o.onlyNew && o.onlyOld:
		a.Fail(errAddConditions)
	case o.onlyNew && (o.onlyGreater || o.onlyLesser) || o.onlyGreater && o.onlyLesser:
		a.Fail(errAddOrder)
	case o.add && len(o.pairs) > 2:
		a.Fail(errAddIncrOnce)
	}
	for i := 0; i < len(o.pairs) && !a.Failed(); i += 2 {
		if _, ok := cfloat.ParseDouble(o.pairs[i]); !ok {
			a.Fail(resp.ErrNotFloat)
		}
	}
	return o
}

// take reads an option; false if it is none.
func (o *zaddOptions) take(arg []byte) bool {
	for _, option := range [...]struct {
		name string
		set  *bool
	}{
		{"NX", &o.onlyNew}, {"XX", &o.onlyOld}, {"GT", &o.onlyGreater}, {"LT", &o.onlyLesser},
		{"CH", &o.countChanged}, {"INCR", &o.add},
	} {
		if EqualFold(arg, option.name) {
			*option.set = true
			return true
		}
	}
	return false
}

// score returns the score that a member gets, which has one already if there. ok is false if it
// stays as it is.
func (o *zaddOptions) score(old, given float64, there bool) (score float64, ok bool) {
	if !there {
		return given, !o.onlyOld
	}
	if o.add {
		given += old
	}
	return given, !o.onlyNew && !(o.onlyGreater && given <= old) && !(o.onlyLesser && given >= old)
}

func runZadd(c *Ctx, o zaddOptions) {
	key := c.Args[1]
	z, created, ok := editOrNew(c, key, keyspace.NewZSet)
	if !ok {
		return
	}
	var score float64
	added, changed := 0, 0
	for i := 0; i < len(o.pairs); i += 2 {
		member := o.pairs[i+1]
		given, _ := cfloat.ParseDouble(o.pairs[i])
		old, there := z.Score(member)
		score, ok = o.score(old, given, there)
		switch {
		case !ok || there && score == old:
			continue
		case math.IsNaN(score): // the sum of two infinities; there is one pair only
			c.W.Error(resp.ErrScoreNaN)
			return
		case there:
			changed++
		default:
			added++
		}
		z.Set(member, score)
	}
	if added+changed > 0 {
		finishChange(c, key, z, created, o.event())
	}
	o.reply(c, score, ok, added, changed)
}

func (o *zaddOptions) event() Event {
	if o.add {
		return EventZIncr
	}
	return EventZAdd
}

// reply answers the score of the one pair that INCR allows, null if a condition was not met, or how
// many members are new.
func (o *zaddOptions) reply(c *Ctx, score float64, met bool, added, changed int) {
	switch {
	case o.add && met:
		c.W.Double(score)
	case o.add:
		c.W.Null()
	case o.countChanged:
		c.W.Int(int64(added + changed))
	default:
		c.W.Int(int64(added))
	}
}

// scoreOf is z.Score for a z that may be nil.
func scoreOf(z *keyspace.ZSet, member []byte) (float64, bool) {
	if z == nil {
		return 0, false
	}
	return z.Score(member)
}

// zcard is z.Len for a z that may be nil.
func zcard(z *keyspace.ZSet) int {
	if z == nil {
		return 0
	}
	return z.Len()
}

func writeScore(c *Ctx, score float64, ok bool) {
	if ok {
		c.W.Double(score)
	} else {
		c.W.Null()
	}
}

func runZscore(c *Ctx) {
	if z, ok := getZSet(c, c.Args[1]); ok {
		score, ok := scoreOf(z, c.Args[2])
		writeScore(c, score, ok)
	}
}

func runZmscore(c *Ctx) {
	z, ok := getZSet(c, c.Args[1])
	if !ok {
		return
	}
	c.W.Array(len(c.Args) - 2)
	for _, member := range c.Args[2:] {
		score, ok := scoreOf(z, member)
		writeScore(c, score, ok)
	}
}

func runZcard(c *Ctx) {
	if z, ok := getZSet(c, c.Args[1]); ok {
		c.W.Int(int64(zcard(z)))
	}
}

// parseZrank reads WITHSCORE, which is there since 7.2.
func parseZrank(a *Args) (withScore bool) {
	switch {
	case len(a.All) > 4:
		a.Failf(resp.ErrWrongArityF, appendLower(nil, a.All[0]))
	case len(a.All) == 4 && !EqualFold(a.All[3], "WITHSCORE"):
		a.Fail(resp.ErrSyntax)
	}
	return len(a.All) == 4
}

func runZrank(c *Ctx, withScore bool)    { writeRank(c, withScore, false) }
func runZrevrank(c *Ctx, withScore bool) { writeRank(c, withScore, true) }

func writeRank(c *Ctx, withScore, reverse bool) {
	z, ok := getZSet(c, c.Args[1])
	if !ok {
		return
	}
	var rank int
	var score float64
	there := false
	if z != nil {
		rank, score, there = z.Rank(c.Args[2])
	}
	if there && reverse {
		rank = z.Len() - 1 - rank
	}
	switch {
	case !there && withScore:
		c.W.NullArray()
	case !there:
		c.W.Null()
	case withScore:
		c.W.Array(2)
		c.W.Int(int64(rank))
		c.W.Double(score)
	default:
		c.W.Int(int64(rank))
	}
}

func runZrem(c *Ctx) {
	key := c.Args[1]
	z, ok := editZSet(c, key)
	if !ok {
		return
	}
	removed := 0
	for _, member := range c.Args[2:] {
		if z != nil && z.Remove(member) {
			removed++
		}
	}
	if removed > 0 {
		finishChange(c, key, z, false, EventZRem)
	}
	c.W.Int(int64(removed))
}

// parseZpop reads how many members ZPOPMIN and ZPOPMAX take; -1: not given.
func parseZpop(a *Args) (count int64) {
	switch {
	case len(a.All) > 3:
		a.Fail(resp.ErrSyntax)
	case len(a.All) == 2:
		return -1
	}
	count, ok := ParseInt(a.All[2])
	if !ok || count < 0 {
		a.Fail(resp.ErrNotPositive)
	}
	return count
}

func runZpopmin(c *Ctx, count int64) { popRanked(c, count, false) }
func runZpopmax(c *Ctx, count int64) { popRanked(c, count, true) }

func popRanked(c *Ctx, count int64, highest bool) {
	key := c.Args[1]
	z, ok := editZSet(c, key)
	switch {
	case !ok:
	case z == nil || count == 0:
		c.W.Array(0)
	default:
		r := memberReply{scores: true, nested: count > 0 && c.W.Proto() == 3}
		takeRanked(c, key, z, max(count, 1), highest, r)
	}
}

// takeRanked replies with members from an end and removes them.
func takeRanked(c *Ctx, key []byte, z *keyspace.ZSet, count int64, highest bool, r memberReply) {
	n := int(min(count, int64(z.Len())))
	from, event := 0, EventZPopMin
	if highest {
		from, event = z.Len()-n, EventZPopMax
	}
	r.ranks(c, z, from, from+n, highest)
	z.RemoveRange(from, from+n)
	finishChange(c, key, z, false, event)
}

// zmpopOptions are the arguments of ZMPOP.
type zmpopOptions struct {
	keys    [][]byte
	highest bool
	count   int64
}

func parseZmpop(a *Args) (o zmpopOptions) {
	keys, rest := popKeys(a)
	if a.Failed() {
		return o
	}
	o = zmpopOptions{keys: keys, highest: EqualFold(rest[0], "MAX")}
	if !o.highest && !EqualFold(rest[0], "MIN") {
		a.Fail(resp.ErrSyntax)
	}
	o.count = popCount(a, rest[1:])
	return o
}

func runZmpop(c *Ctx, o zmpopOptions) {
	if !popFirstRanked(c, o.keys, o) {
		c.W.NullArray()
	}
}

// popFirstRanked is popFirstList for sorted sets.
func popFirstRanked(c *Ctx, keys [][]byte, o zmpopOptions) bool {
	for _, key := range keys {
		z, ok := editZSet(c, key)
		if !ok {
			return true
		}
		if z != nil {
			c.W.Array(2)
			c.W.Bulk(key)
			takeRanked(c, key, z, o.count, o.highest, memberReply{scores: true, nested: true})
			return true
		}
	}
	return false
}

func parseZrandmember(a *Args) draw { return parseDraw(a, "WITHSCORES") }

func runZrandmember(c *Ctx, d draw) {
	z, ok := getZSet(c, c.Args[1])
	switch {
	case !ok:
	case d.many:
		r := replyOf(c, d.withValues)
		pick(c, zcard(z), d.count, r.width(), func(rank int) {
			member, score := z.At(rank)
			r.write(c, member, score)
		})
	case z == nil:
		c.W.Null()
	default:
		member, _ := z.At(c.Rand.Intn(z.Len()))
		c.W.Bulk(member)
	}
}

func runZscan(c *Ctx, s elementScan) {
	z, ok := getZSet(c, c.Args[1])
	switch {
	case !ok:
		return
	case z == nil:
		new(scanOptions).write(c, 0, nil)
		return
	}
	cursor, o, ok := s.over(c, z)
	if !ok || c.TooLong(min(o.count, z.Len())) {
		return
	}
	var found [][]byte
	text := resp.AppendDouble
	if !z.Sticky() {
		text = appendPackedScore
	}
	next := z.Scan(cursor, o.count, func(member []byte, score float64) {
		if o.matches(c, member) {
			found = append(found, member, text(nil, score))
		}
	})
	o.write(c, next, found)
}

// appendPackedScore appends a score as Redis' listpack holds it, and ZSCAN shows it: whole numbers
// have all their digits.
func appendPackedScore(b []byte, score float64) []byte {
	if math.Abs(score) <= math.MaxInt64/2 && score == math.Trunc(score) {
		return strconv.AppendInt(b, int64(score), 10)
	}
	return resp.AppendDouble(b, score)
}

// memberReply is how members are replied with: alone, or with their scores, which stand in RESP3
// with their member in an array of their own.
type memberReply struct{ scores, nested bool }

func replyOf(c *Ctx, scores bool) memberReply {
	return memberReply{scores, scores && c.W.Proto() == 3}
}

// width is how many elements of the array a member takes.
func (r memberReply) width() int {
	if r.scores && !r.nested {
		return 2
	}
	return 1
}

func (r memberReply) write(c *Ctx, member []byte, score float64) {
	if r.nested {
		c.W.Array(2)
	}
	c.W.Bulk(member)
	if r.scores {
		c.W.Double(score)
	}
}

// ranks replies with the members of the ranks from..to-1, upwards or downwards.
func (r memberReply) ranks(c *Ctx, z *keyspace.ZSet, from, to int, reverse bool) {
	c.W.Array((to - from) * r.width())
	walk := z.Range
	if reverse {
		walk = z.RangeBack
	}
	walk(from, to, func(member []byte, score float64) bool {
		r.write(c, member, score)
		return true
	})
}
