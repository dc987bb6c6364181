package command

import (
	"bytes"
	"math"

	"github.com/redoubtdb/redoubt/fsm/command/cfloat"
	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// The commands of one sorted set: those that name members or take them from the ends or at random,
// those that take ranges, and last those that wait for a member. Making one set of several (ZUNION,
// ZINTER, ZDIFF) is a story of its own: zset_combine.go.

// zsetLevel is the cluster level that adds sorted sets. Below it their commands do not enter the
// log, and RESTORE refuses them.
const zsetLevel = slotmap.LevelSecond

func zsetSpecs() []*Spec {
	return fromLevel(zsetLevel, inGroup("sorted-set", []*Spec{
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
		{Name: "zmpop", Arity: -4, Flags: Write, Do: Parsed(parseZmpop, runZmpop), Cross: TakesZSet,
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
		{Name: "zrange", Arity: -4, Flags: ReadOnly, Do: Parsed(parseMembersBy(1), runZrange),
			Keys: oneKey("RO access"), Since: "1.2.0", Complexity: "O(log(N)+M) for M members of N",
			Summary: "Answers a range of a sorted set"},
		{Name: "zrevrange", Arity: -4, Flags: ReadOnly,
			Do:   Parsed(parseMembers(byRank, true), runZrange),
			Keys: oneKey("RO access"), Since: "1.2.0", Complexity: "O(log(N)+M) for M members of N",
			Summary:         "Answers the members between two ranks, from the highest score down",
			DeprecatedSince: "6.2.0", ReplacedBy: "`ZRANGE` with the `REV` argument"},
		{Name: "zrangebyscore", Arity: -4, Flags: ReadOnly,
			Do:   Parsed(parseMembers(byScore, false), runZrange),
			Keys: oneKey("RO access"), Since: "1.0.5", Complexity: "O(log(N)+M) for M members of N",
			Summary: "Answers the members between two scores", DeprecatedSince: "6.2.0",
			ReplacedBy: "`ZRANGE` with the `BYSCORE` argument"},
		{Name: "zrevrangebyscore", Arity: -4, Flags: ReadOnly,
			Do:   Parsed(parseMembers(byScore, true), runZrange),
			Keys: oneKey("RO access"), Since: "2.2.0", Complexity: "O(log(N)+M) for M members of N",
			Summary:         "Answers the members between two scores, from the highest down",
			DeprecatedSince: "6.2.0", ReplacedBy: "`ZRANGE` with the `REV` and `BYSCORE` arguments"},
		{Name: "zrangebylex", Arity: -4, Flags: ReadOnly,
			Do:   Parsed(parseMembers(byLex, false), runZrange),
			Keys: oneKey("RO access"), Since: "2.8.9", Complexity: "O(log(N)+M) for M members of N",
			Summary:         "Answers the members between two texts, where all scores are equal",
			DeprecatedSince: "6.2.0", ReplacedBy: "`ZRANGE` with the `BYLEX` argument"},
		{Name: "zrevrangebylex", Arity: -4, Flags: ReadOnly,
			Do:   Parsed(parseMembers(byLex, true), runZrange),
			Keys: oneKey("RO access"), Since: "2.8.9", Complexity: "O(log(N)+M) for M members of N",
			Summary: "Answers the members between two texts, from the last down", DeprecatedSince: "6.2.0",
			ReplacedBy: "`ZRANGE` with the `REV` and `BYLEX` arguments"},
		{Name: "zrangestore", Arity: -5, Flags: Write | DenyOOM | Builds, Cross: Borrows,
			Do:   Parsed(parseMembersBy(2), runZrangestore),
			Keys: twoKeys("OW update", "RO access"), Since: "6.2.0",
			Complexity: "O(log(N)+M) for M members of N",
			Summary:    "Stores a range of a sorted set"},
		{Name: "zcount", Arity: 4, Flags: ReadOnly | Fast, Do: Parsed(parseEnds(byScore), runZcount),
			Keys: oneKey("RO access"), Since: "2.0.0", Complexity: "O(log(N)) in a set of N",
			Summary: "Counts the members between two scores"},
		{Name: "zlexcount", Arity: 4, Flags: ReadOnly | Fast, Do: Parsed(parseEnds(byLex), runZcount),
			Keys: oneKey("RO access"), Since: "2.8.9", Complexity: "O(log(N)) in a set of N",
			Summary: "Counts the members between two texts, where all scores are equal"},
		{Name: "zremrangebyrank", Arity: 4, Flags: Write | Builds,
			Do:   Parsed(parseEnds(byRank), runZremrange),
			Keys: oneKey("RW delete"), Since: "2.0.0", Complexity: "O(M*log(N)) for M members of N",
			Summary: "Removes the members between two ranks"},
		{Name: "zremrangebyscore", Arity: 4, Flags: Write | Builds,
			Do:   Parsed(parseEnds(byScore), runZremrange),
			Keys: oneKey("RW delete"), Since: "1.2.0", Complexity: "O(M*log(N)) for M members of N",
			Summary: "Removes the members between two scores"},
		{Name: "zremrangebylex", Arity: 4, Flags: Write | Builds,
			Do:   Parsed(parseEnds(byLex), runZremrange),
			Keys: oneKey("RW delete"), Since: "2.8.9", Complexity: "O(M*log(N)) for M members of N",
			Summary: "Removes the members between two texts, where all scores are equal"},
		{Name: "bzpopmin", Arity: -3, Flags: Write | Blocking | Fast, Cross: TakesZSet,
			Do:   Parsed(parseBlockingPop, runBzpopmin),
			Keys: keysAt(1, -2, "RW access delete"), Since: "5.0.0",
			Complexity: "O(log(N)) in a set of N",
			Summary:    "Takes the lowest member of the first sorted set that has one, or waits for one"},
		{Name: "bzpopmax", Arity: -3, Flags: Write | Blocking | Fast, Cross: TakesZSet,
			Do:   Parsed(parseBlockingPop, runBzpopmax),
			Keys: keysAt(1, -2, "RW access delete"), Since: "5.0.0",
			Complexity: "O(log(N)) in a set of N",
			Summary:    "Takes the highest member of the first sorted set that has one, or waits for one"},
		{Name: "bzmpop", Arity: -5, Flags: Write | Blocking, Do: Parsed(parseBzmpop, runBzmpop),
			Cross: TakesZSet,
			Keys:  countedKeys(2, "RW access delete"), Since: "7.0.0",
			Complexity: "O(K+M*log(N)) for K keys and M members of N",
			Summary:    "Takes members of the first sorted set that has some, or waits for some"},
	}))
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

// score returns a member's new score. there says that the member exists, with the score old. ok is
// false if the member is to be left unchanged.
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
	c.looks(n)
	r.ranks(c, z, from, from+n, highest)
	removeRanks(c, z, from, from+n, nil)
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
	next := z.Scan(cursor, o.count, func(member []byte, score float64) {
		if o.matches(c, member) {
			found = append(found, member, resp.AppendDouble(nil, score))
		}
	})
	o.write(c, next, found)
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

// A range of a sorted set is given by ranks, by scores or, where all scores are equal, by the
// members themselves. Whatever the form, it is turned into ranks first; what follows is the same
// for all commands.

// Error texts of ZRANGE.
const (
	errLimitByRank = "ERR syntax error, " +
		"LIMIT is only supported in combination with either BYSCORE or BYLEX"
	errScoresWithLex = "ERR syntax error, WITHSCORES not supported in combination with BYLEX"
)

// rangeForm says what the two ends of a range are.
type rangeForm uint8

const (
	byRank rangeForm = iota
	byScore
	byLex
)

// memberRange is a range of a sorted set.
type memberRange struct {
	form        rangeForm
	reverse     bool  // from the highest score down; ranks count from there, too
	first, last int64 // ranks, from the end if negative
	low, high   rangeEnd
}

// rangeEnd is an end of a range of scores or texts.
type rangeEnd struct {
	score float64
	text  []byte
	past  int  // 1: after all texts, -1: before them
	open  bool // the end itself is excluded
}

// parseEnds reads a range that is given by its two ends alone.
func parseEnds(form rangeForm) func(a *Args) memberRange {
	return func(a *Args) memberRange {
		r := memberRange{form: form}
		r.parse(a, a.All[2], a.All[3])
		return r
	}
}

// parse reads the two ends. The high one stands first in a reverse range.
func (r *memberRange) parse(a *Args, first, last []byte) {
	low, high := first, last
	if r.reverse {
		low, high = last, first
	}
	switch r.form {
	case byRank:
		r.first, r.last = a.Int(first), a.Int(last)
	case byScore:
		r.low, r.high = parseScoreEnd(a, low), parseScoreEnd(a, high)
	case byLex:
		r.low, r.high = parseLexEnd(a, low), parseLexEnd(a, high)
	}
}

// parseScoreEnd reads a score, exclusive if prefixed with "(". Unlike ZADD it accepts what C does:
// leading spaces, an empty string, and numbers that overflow.
func parseScoreEnd(a *Args, arg []byte) (e rangeEnd) {
	arg, e.open = bytes.CutPrefix(arg, []byte("("))
	if len(arg) == 0 {
		return e
	}
	var ok bool
	if e.score, _, ok = cfloat.Strtod(bytes.TrimLeft(arg, " \t\n\v\f\r")); !ok {
		a.Fail(resp.ErrMinMaxNotFloat)
	}
	return e
}

func parseLexEnd(a *Args, arg []byte) (e rangeEnd) {
	switch {
	case string(arg) == "-":
		e.past = -1
	case string(arg) == "+":
		e.past = 1
	case len(arg) > 0 && (arg[0] == '[' || arg[0] == '('):
		e.text, e.open = arg[1:], arg[0] == '('
	default:
		a.Fail(resp.ErrMinMaxNotString)
	}
	return e
}

// compare is for lexicographic ranges. It returns -1 if member sorts before the end, 1 if after it.
func (e *rangeEnd) compare(member []byte) int {
	if e.past != 0 {
		return -e.past
	}
	return bytes.Compare(member, e.text)
}

// ranks returns the ranks of the range in z: from..to-1.
func (r *memberRange) ranks(z *keyspace.ZSet) (from, to int) {
	if r.form == byRank {
		return r.countedRanks(int64(z.Len()))
	}
	if r.form == byScore {
		from = z.RankOf(r.low.score, r.low.open)
		return from, max(from, z.RankOf(r.high.score, !r.high.open))
	}
	from = z.Search(func(member []byte, _ float64) bool {
		side := r.low.compare(member)
		return side > 0 || side == 0 && !r.low.open
	})
	to = z.Search(func(member []byte, _ float64) bool {
		side := r.high.compare(member)
		return side > 0 || side == 0 && r.high.open
	})
	return from, max(from, to)
}

func (r *memberRange) countedRanks(n int64) (from, to int) {
	first, last := r.first, r.last
	if first < 0 {
		first = max(first+n, 0)
	}
	if last < 0 {
		last += n
	}
	last = min(last, n-1)
	if first > last {
		return 0, 0
	}
	if r.reverse {
		first, last = n-1-last, n-1-first
	}
	return int(first), int(last) + 1
}

// zrangeOptions is what ZRANGE and the like are asked for.
type zrangeOptions struct {
	memberRange
	source        []byte
	scores        bool
	offset, limit int64 // how many members to pass over, and how many to take then, all if negative
}

// parseMembers reads a range of the form that the command's name tells.
func parseMembers(form rangeForm, reverse bool) func(a *Args) zrangeOptions {
	return func(a *Args) zrangeOptions {
		o := zrangeOptions{source: a.All[1], limit: -1}
		o.form, o.reverse = form, reverse
		o.parse(a, a.All[2:], true, false)
		return o
	}
}

// parseMembersBy reads a range whose form is an option. The key it is taken from stands at position
// source.
func parseMembersBy(source int) func(a *Args) zrangeOptions {
	return func(a *Args) zrangeOptions {
		o := zrangeOptions{source: a.All[source], limit: -1}
		o.parse(a, a.All[source+1:], source == 1, true)
		return o
	}
}

// parse reads the ends of the range and the options after them. withScores allows WITHSCORES;
// anyForm allows BYSCORE, BYLEX and REV.
func (o *zrangeOptions) parse(a *Args, args [][]byte, withScores, anyForm bool) {
	o.options(a, args[2:], withScores, anyForm)
	switch {
	case o.limit != -1 && o.form == byRank:
		a.Fail(errLimitByRank)
	case o.scores && o.form == byLex:
		a.Fail(errScoresWithLex)
	}
	if !a.Failed() {
		o.memberRange.parse(a, args[0], args[1])
	}
}

func (o *zrangeOptions) options(a *Args, args [][]byte, withScores, anyForm bool) {
	formed := !anyForm
	for ; len(args) > 0 && !a.Failed(); args = args[1:] {
		switch arg := args[0]; {
		case withScores && EqualFold(arg, "WITHSCORES"):
			o.scores = true
		case len(args) > 2 && EqualFold(arg, "LIMIT"):
			o.offset, o.limit = a.Int(args[1]), a.Int(args[2])
			args = args[2:]
		case anyForm && !o.reverse && EqualFold(arg, "REV"):
			o.reverse = true
		case !formed && EqualFold(arg, "BYSCORE"):
			o.form, formed = byScore, true
		case !formed && EqualFold(arg, "BYLEX"):
			o.form, formed = byLex, true
		default:
			a.Fail(resp.ErrSyntax)
		}
	}
}

// taken returns the ranks of the members that are left of the range by LIMIT.
func (o *zrangeOptions) taken(z *keyspace.ZSet) (from, to int) {
	from, to = o.ranks(z)
	n := int64(to - from)
	if o.form == byRank {
		return from, to
	}
	if o.offset < 0 || o.offset >= n {
		return 0, 0
	}
	n -= o.offset
	if o.limit >= 0 {
		n = min(n, o.limit)
	}
	if o.reverse {
		to -= int(o.offset)
		return to - int(n), to
	}
	from += int(o.offset)
	return from, from + int(n)
}

func runZrange(c *Ctx, o zrangeOptions) {
	z, ok := getZSet(c, o.source)
	switch {
	case !ok:
	case z == nil:
		c.W.Array(0)
	default:
		from, to := o.taken(z)
		if !c.TooLong(to - from) {
			replyOf(c, o.scores).ranks(c, z, from, to, o.reverse)
		}
	}
}

func runZrangestore(c *Ctx, o zrangeOptions) {
	z, ok := read[*keyspace.ZSet](c, o.source)
	if !ok {
		return
	}
	from, to := 0, 0
	if z != nil {
		from, to = o.taken(z)
	}
	stored, ok := build(c, to-from, func() *keyspace.ZSet {
		stored := keyspace.NewZSetFor(to - from)
		if from < to {
			z.Range(from, to, func(member []byte, score float64) bool {
				stored.Set(member, score)
				return true
			})
		}
		return stored
	})
	if ok {
		c.alsoLooks(longSteps(stored))
		storeZSet(c, stored, EventZRangeStore)
	}
}

// storeZSet puts a result at the command's first key: see storeZSetAt.
func storeZSet(c *Ctx, z *keyspace.ZSet, e Event) { storeZSetAt(c, c.Args[1], z, e) }

// storeZSetAt puts a result at a key, or deletes that if the result is empty, and replies how many
// members there are.
func storeZSetAt(c *Ctx, key []byte, z *keyspace.ZSet, e Event) {
	if z.Len() == 0 {
		c.Del(key, EventDel)
	} else {
		c.Put(key, z, e)
	}
	c.W.Int(int64(z.Len()))
}

func runZcount(c *Ctx, r memberRange) {
	z, ok := getZSet(c, c.Args[1])
	switch {
	case !ok:
	case z == nil:
		c.W.Int(0)
	default:
		from, to := r.ranks(z)
		c.W.Int(int64(to - from))
	}
}

func runZremrange(c *Ctx, r memberRange) {
	key := c.Args[1]
	z, ok := getZSet(c, key)
	if !ok {
		return
	}
	from, to := 0, 0
	if z != nil {
		from, to = r.ranks(z)
	}
	if from < to {
		rest, _ := inAdvance(c, removalSteps(z, to-from), func() *keyspace.ZSet {
			z.RemoveRange(from, to) // z is a copy
			return z
		})
		if !c.Applying {
			return
		}
		z, _ = editZSet(c, key)
		removeRanks(c, z, from, to, rest)
		finishChange(c, key, z, false, r.removed())
	}
	c.W.Int(int64(to - from))
}

func (r *memberRange) removed() Event {
	switch r.form {
	case byScore:
		return EventZRemRangeByScore
	case byLex:
		return EventZRemRangeByLex
	}
	return EventZRemRangeByRank
}

// BZPOPMIN and the like wait until a sorted set has members, and then do what the commands without
// B do. See wait.go for how they wait.

func runBzpopmin(c *Ctx, millis int64) { blockingPopRanked(c, false, millis) }
func runBzpopmax(c *Ctx, millis int64) { blockingPopRanked(c, true, millis) }

func blockingPopRanked(c *Ctx, highest bool, millis int64) {
	takeOrWait(c, keyspace.KindZSet, millis, func(key []byte, z *keyspace.ZSet) {
		takeRankedOne(c, key, z, highest)
	})
}

// takeRankedOne replies with a key, the member at an end, and its score, and removes the member.
func takeRankedOne(c *Ctx, key []byte, z *keyspace.ZSet, highest bool) {
	at, event := 0, EventZPopMin
	if highest {
		at, event = z.Len()-1, EventZPopMax
	}
	member, score := z.At(at)
	c.W.Array(3)
	c.W.Bulk(key)
	c.W.Bulk(member)
	c.W.Double(score)
	removeRanks(c, z, at, at+1, nil)
	finishChange(c, key, z, false, event)
}

type blockingRankedPop struct {
	zmpopOptions
	millis int64
}

func parseBzmpop(a *Args) (o blockingRankedPop) {
	o.zmpopOptions, o.millis = behindTimeout(a, parseZmpop)
	a.LimitWait(o.keys)
	return o
}

func runBzmpop(c *Ctx, o blockingRankedPop) {
	if !popFirstRanked(c, c.Candidates(o.keys), o.zmpopOptions) {
		waitOrNothing(c, keyspace.KindZSet, o.keys, o.millis)
	}
}
