package command

import (
	"bytes"

	"github.com/redoubtdb/redoubt/fsm/command/cfloat"
	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/resp"
)

// A range of a sorted set is given by ranks, by scores or, where all scores are equal, by the
// members themselves. Whatever the form, it is turned into ranks first; what follows is the same
// for all commands.

func zsetRangeSpecs() []*Spec {
	return inGroup("sorted-set", []*Spec{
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
		{Name: "zrangestore", Arity: -5, Flags: Write | DenyOOM | Builds,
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
		{Name: "zremrangebyrank", Arity: 4, Flags: Write, Do: Parsed(parseEnds(byRank), runZremrange),
			Keys: oneKey("RW delete"), Since: "2.0.0", Complexity: "O(M*log(N)) for M members of N",
			Summary: "Removes the members between two ranks"},
		{Name: "zremrangebyscore", Arity: 4, Flags: Write, Do: Parsed(parseEnds(byScore), runZremrange),
			Keys: oneKey("RW delete"), Since: "1.2.0", Complexity: "O(M*log(N)) for M members of N",
			Summary: "Removes the members between two scores"},
		{Name: "zremrangebylex", Arity: 4, Flags: Write, Do: Parsed(parseEnds(byLex), runZremrange),
			Keys: oneKey("RW delete"), Since: "2.8.9", Complexity: "O(M*log(N)) for M members of N",
			Summary: "Removes the members between two texts, where all scores are equal"},
	})
}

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
	past  int  // 1: behind all texts, -1: before them
	open  bool // what is equal is not in the range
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

// parseScoreEnd reads a score, behind a parenthesis if it is not in the range itself. Unlike ZADD
// it takes what C does: leading spaces, nothing at all, and numbers that are too large.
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

// compare is for ends of bytes. It returns -1 if a member stands before the end, 1 if behind it.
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

// parse reads the ends of the range and the options behind them. withScores and anyForm:
// WITHSCORES, or BYSCORE, BYLEX and REV, are among them.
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
		stored := keyspace.NewZSet()
		if from < to {
			z.Range(from, to, func(member []byte, score float64) bool {
				stored.Set(member, score)
				return true
			})
		}
		return stored
	})
	if ok {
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
		z, _ = editZSet(c, key)
		z.RemoveRange(from, to)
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
