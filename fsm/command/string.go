package command

import (
	"math"
	"strconv"

	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/resp"
)

func stringSpecs() []*Spec {
	return inGroup("string", []*Spec{
		{Name: "set", Arity: -3, Flags: Write | DenyOOM, Do: Parsed(parseSet, runSet),
			Keys: []KeySpec{{
				Flags: "RW access update variable_flags", Index: 1, Step: 1,
				Notes:  "RW and ACCESS due to the optional `GET` argument",
				Varies: setFlags,
			}},
			Since: "1.0.0", Complexity: "O(1)",
			Summary: "Stores a string"},
		{Name: "setnx", Arity: 3, Flags: Write | DenyOOM | Fast, Do: Plain(runSetnx),
			Keys: oneKey("OW insert"), Since: "1.0.0", Complexity: "O(1)",
			Summary: "Stores a string unless the key exists"},
		{Name: "setex", Arity: 4, Flags: Write | DenyOOM, Do: Parsed(parseSetex, runSetex),
			Keys: oneKey("OW update"), Since: "2.0.0", Complexity: "O(1)",
			Summary: "Stores a string that expires after some seconds"},
		{Name: "psetex", Arity: 4, Flags: Write | DenyOOM, Do: Parsed(parsePsetex, runPsetex),
			Keys: oneKey("OW update"), Since: "2.6.0", Complexity: "O(1)",
			Summary: "Stores a string that expires after some milliseconds"},
		{Name: "getset", Arity: 3, Flags: Write | DenyOOM | Fast, Do: Plain(runGetset),
			Keys: oneKey("RW access update"), Since: "1.0.0", Complexity: "O(1)",
			Summary: "Stores a string and answers the one before", DeprecatedSince: "6.2.0",
			ReplacedBy: "`SET` with the `!GET` argument"},
		{Name: "getdel", Arity: 2, Flags: Write | Fast, Do: Plain(runGetdel),
			Keys: oneKey("RW access delete"), Since: "6.2.0", Complexity: "O(1)",
			Summary: "Answers a string and deletes its key"},
		{Name: "getex", Arity: -2, Flags: Write | Fast, Do: Parsed(parseGetex, runGetex),
			Keys: []KeySpec{{Flags: "RW access update", Index: 1, Step: 1,
				Notes: "RW and UPDATE because it changes the TTL"}},
			Since: "6.2.0", Complexity: "O(1)",
			Summary: "Answers a string and changes when it expires"},
		{Name: "get", Arity: 2, Flags: ReadOnly | Fast, Do: Plain(runGet),
			Keys: oneKey("RO access"), Since: "1.0.0", Complexity: "O(1)",
			Summary: "Answers a string"},
		{Name: "strlen", Arity: 2, Flags: ReadOnly | Fast, Do: Plain(runStrlen),
			Keys: oneKey("RO"), Since: "2.2.0", Complexity: "O(1)",
			Summary: "Answers how many bytes a string has"},
		{Name: "getrange", Arity: 4, Flags: ReadOnly, Do: Parsed(parseRange, runGetrange),
			Keys: oneKey("RO access"), Since: "2.4.0", Complexity: "O(N) for N bytes answered",
			Summary: "Answers a part of a string"},
		{Name: "substr", Arity: 4, Flags: ReadOnly, Do: Parsed(parseRange, runGetrange),
			Keys: oneKey("RO access"), Since: "1.0.0", Complexity: "O(N) for N bytes answered",
			Summary: "Answers a part of a string", DeprecatedSince: "2.0.0", ReplacedBy: "`GETRANGE`"},
		{Name: "mget", Arity: -2, Flags: ReadOnly | Fast, Do: Plain(runMget),
			Keys: allKeys("RO access"), Since: "1.0.0", Complexity: "O(N) for N keys",
			Summary: "Answers several strings",
			Tips:    []string{"request_policy:multi_shard"}},
		{Name: "append", Arity: 3, Flags: Write | DenyOOM | Fast, Do: Plain(runAppend),
			Keys: oneKey("RW insert"), Since: "2.0.0", Complexity: "O(1), amortized, for each byte",
			Summary: "Adds bytes to the end of a string"},
		{Name: "setrange", Arity: 4, Flags: Write | DenyOOM, Do: Parsed(parseSetrange, runSetrange),
			Keys: oneKey("RW update"), Since: "2.2.0", Complexity: "O(N) for N bytes written",
			Summary: "Overwrites a part of a string"},
		{Name: "mset", Arity: -3, Flags: Write | DenyOOM, Do: Parsed(parseMset, runMset),
			Keys: []KeySpec{{Flags: "OW update", Index: 1, Last: -1, Step: 2}}, Since: "1.0.1",
			Complexity: "O(N) for N keys",
			Summary:    "Stores several strings",
			Tips:       []string{"request_policy:multi_shard", "response_policy:all_succeeded"}},
		{Name: "msetnx", Arity: -3, Flags: Write | DenyOOM, Do: Parsed(parseMsetnx, runMsetnx),
			Keys: []KeySpec{{Flags: "OW insert", Index: 1, Last: -1, Step: 2}}, Since: "1.0.1",
			Complexity: "O(N) for N keys",
			Summary:    "Stores several strings unless one of the keys exists",
			Tips:       []string{"request_policy:multi_shard", "response_policy:agg_min"}},
		{Name: "incr", Arity: 2, Flags: Write | DenyOOM | Fast, Do: Plain(runIncr),
			Keys: oneKey("RW access update"), Since: "1.0.0", Complexity: "O(1)",
			Summary: "Adds one to an integer"},
		{Name: "decr", Arity: 2, Flags: Write | DenyOOM | Fast, Do: Plain(runDecr),
			Keys: oneKey("RW access update"), Since: "1.0.0", Complexity: "O(1)",
			Summary: "Takes one from an integer"},
		{Name: "incrby", Arity: 3, Flags: Write | DenyOOM | Fast, Do: Parsed(parseIncrby, addInt),
			Keys: oneKey("RW access update"), Since: "1.0.0", Complexity: "O(1)",
			Summary: "Adds to an integer"},
		{Name: "decrby", Arity: 3, Flags: Write | DenyOOM | Fast, Do: Parsed(parseDecrby, runDecrby),
			Keys: oneKey("RW access update"), Since: "1.0.0", Complexity: "O(1)",
			Summary: "Takes from an integer"},
		{Name: "incrbyfloat", Arity: 3, Flags: Write | DenyOOM | Fast, Do: Plain(runIncrbyfloat),
			Keys: oneKey("RW access update"), Since: "2.6.0", Complexity: "O(1)",
			Summary: "Adds to a decimal number"},
	})
}

// maxStringBytes is the longest string a key may hold: Redis' default of
// proto-max-bulk-len. A constant, because every member must refuse the same.
const maxStringBytes = 512 << 20

// setOptions are the options of SET, GETEX and MSETEX.
type setOptions struct {
	onlyNew, onlyOld bool // NX, XX
	compare          comparison
	get              bool
	keepTTL          bool
	persist          bool
	form             expireForm // noExpire: there is no expire option
	expire           []byte
	number           int64 // that expire holds, see readExpire
}

// setFlags are those of the key of SET: it is only read for GET.
func setFlags(args [][]byte) string {
	if anyOf(args, 3, "GET") {
		return "RW access update"
	}
	return "OW update"
}

func parseSet(a *Args) setOptions {
	o := parseSetOptions(a, a.All[3:], ofSet)
	o.readExpire(a, "set")
	return o
}

func runSet(c *Ctx, o setOptions) {
	deadline, ok := o.deadline(c, "set")
	if !ok {
		return
	}
	if o.conditional() && !o.met(c) {
		return
	}
	if o.keepTTL {
		deadline, _ = c.ExpireAt(c.Args[1])
	}
	c.PutString(c.Args[1], c.Args[2], deadline, EventSet)
	if o.form != noExpire {
		c.Notify(EventExpire, c.Args[1])
	}
	if !o.get {
		c.W.OK()
	}
}

// conditional reports whether SET has to look at the key before it writes.
func (o *setOptions) conditional() bool {
	return o.get || o.onlyNew || o.onlyOld || o.compare.given()
}

// met reports whether SET may write. It writes the former value if that was asked for; if SET must
// not write, the reply is complete.
func (o *setOptions) met(c *Ctx) bool {
	var old keyspace.Value
	if o.get {
		old = c.Read(c.Args[1])
	} else {
		old = c.Get(c.Args[1])
	}
	fits, ok := o.compare.fits(c, old)
	if !ok || o.get && !writeOld(c, old) {
		return false
	}
	if o.onlyNew && old != nil || o.onlyOld && old == nil || !fits {
		if !o.get {
			c.W.Null()
		}
		return false
	}
	return true
}

func runSetnx(c *Ctx) {
	if c.Get(c.Args[1]) != nil {
		c.W.Int(0)
		return
	}
	c.PutString(c.Args[1], c.Args[2], 0, EventSet)
	c.W.Int(1)
}

func parseSetex(a *Args) setOptions  { return parseExpiring(a, "setex", inSeconds) }
func parsePsetex(a *Args) setOptions { return parseExpiring(a, "psetex", inMillis) }

func parseExpiring(a *Args, name string, f expireForm) setOptions {
	o := setOptions{form: f, expire: a.All[2]}
	o.readExpire(a, name)
	return o
}

func runSetex(c *Ctx, o setOptions)  { setExpiring(c, "setex", o) }
func runPsetex(c *Ctx, o setOptions) { setExpiring(c, "psetex", o) }

func setExpiring(c *Ctx, name string, o setOptions) {
	if deadline, ok := o.deadline(c, name); ok {
		c.PutString(c.Args[1], c.Args[3], deadline, EventSet)
		c.Notify(EventExpire, c.Args[1])
		c.W.OK()
	}
}

func runGetset(c *Ctx) {
	if writeOld(c, c.Read(c.Args[1])) {
		c.PutString(c.Args[1], c.Args[2], 0, EventSet)
	}
}

func runGetdel(c *Ctx) {
	if writeOld(c, c.Read(c.Args[1])) {
		c.Del(c.Args[1], EventDel)
	}
}

// parseGetex leaves the number of an expire option alone: Redis looks at the key first.
func parseGetex(a *Args) setOptions { return parseSetOptions(a, a.All[2:], ofGetex) }

func runGetex(c *Ctx, o setOptions) {
	s, ok := read[*keyspace.String](c, c.Args[1])
	if !ok {
		return
	}
	if s == nil {
		c.W.Null()
		return
	}
	var number Args
	if o.readExpire(&number, "getex"); number.Failed() {
		c.W.Error(number.problem)
		return
	}
	deadline, ok := o.deadline(c, "getex")
	if !ok {
		return
	}
	c.W.Bulk(s.Bytes())
	switch {
	case o.form.absolute() && deadline <= c.Now:
		c.Del(c.Args[1], EventDel)
	case o.form != noExpire:
		c.SetExpireAt(c.Args[1], deadline)
	case o.persist:
		c.Persist(c.Args[1])
	}
}

// writeOld replies with the string that is about to be replaced. false: it is no
// string, and the error is written.
func writeOld(c *Ctx, old keyspace.Value) bool {
	s, ok := typed[*keyspace.String](c, old)
	if ok {
		writeString(c, s)
	}
	return ok
}

// optionsOf is the command whose options are read.
type optionsOf uint8

const (
	ofSet optionsOf = iota
	ofGetex
	ofMsetex
)

// parseSetOptions reads the options of SET, or of a command that shares some of them.
func parseSetOptions(a *Args, args [][]byte, of optionsOf) (o setOptions) {
	for i := 0; i < len(args); i++ {
		arg := args[i]
		f := parseExpireForm(arg)
		switch {
		case f != noExpire:
			if o.keepTTL || o.persist || o.form != noExpire && o.form != f || i+1 == len(args) {
				a.Fail(resp.ErrSyntax)
				return o
			}
			i++
			o.form, o.expire = f, args[i]
		case of == ofGetex && EqualFold(arg, "PERSIST") && o.form == noExpire:
			o.persist = true
		case of != ofGetex && EqualFold(arg, "KEEPTTL") && o.form == noExpire:
			o.keepTTL = true
		case of != ofGetex && EqualFold(arg, "NX") && !o.onlyOld && !o.compare.given():
			o.onlyNew = true
		case of != ofGetex && EqualFold(arg, "XX") && !o.onlyNew && !o.compare.given():
			o.onlyOld = true
		case of == ofSet && EqualFold(arg, "GET"):
			o.get = true
		case of == ofSet && !o.onlyNew && !o.onlyOld && i+1 < len(args) &&
			o.compare.read(arg, args[i+1]):
			i++
			a.Needs(stringIfLevel)
		default:
			a.Fail(resp.ErrSyntax)
			return o
		}
	}
	return o
}

// readExpire reads the number of the expire option, if there is one.
func (o *setOptions) readExpire(a *Args, name string) {
	if o.form == noExpire || a.Failed() {
		return
	}
	if o.number = a.Int(o.expire); !a.Failed() && o.number <= 0 {
		a.Failf(resp.ErrInvalidExpireF, name)
	}
}

// deadline returns when the key shall expire, in ms, 0 for never. false: that does not fit, and the
// error is written.
func (o *setOptions) deadline(c *Ctx, name string) (int64, bool) {
	if o.form == noExpire {
		return 0, true
	}
	ms, ok := o.form.deadline(o.number, c.Now)
	if !ok {
		c.W.Errorf(resp.ErrInvalidExpireF, name)
	}
	return ms, ok
}

func runGet(c *Ctx) {
	if s, ok := getString(c, c.Args[1]); ok {
		writeString(c, s)
	}
}

func runStrlen(c *Ctx) {
	s, ok := getString(c, c.Args[1])
	switch {
	case !ok:
	case s == nil:
		c.W.Int(0)
	default:
		c.W.Int(int64(s.Len()))
	}
}

// bounds are a range with both ends included; negative ones count from the end.
type bounds struct{ start, end int64 }

func parseRange(a *Args) bounds { return bounds{a.Int(a.All[2]), a.Int(a.All[3])} }

func runGetrange(c *Ctx, r bounds) {
	s, ok := getString(c, c.Args[1])
	switch {
	case !ok:
	case s == nil:
		c.W.Bulk(nil)
	default:
		from, to := byteRange(r.start, r.end, int64(s.Len()))
		c.W.Bulk(s.Bytes()[from:to])
	}
}

// byteRange turns a range with both ends included, negative counting from the
// end, into a half-open one within n bytes.
func byteRange(start, end, n int64) (from, to int64) {
	if start < 0 && end < 0 && start > end {
		return 0, 0 // also where both would be cut to the first byte
	}
	if start < 0 {
		start = max(start+n, 0)
	}
	if end < 0 {
		end = max(end+n, 0)
	}
	end = min(end, n-1)
	if start > end {
		return 0, 0
	}
	return start, end + 1
}

func runMget(c *Ctx) {
	c.W.Array(len(c.Args) - 1)
	for _, key := range c.Args[1:] {
		s, _ := c.Get(key).(*keyspace.String) // another type reads as nothing
		writeString(c, s)
	}
}

// writeString replies with the content of s, null if there is none.
func writeString(c *Ctx, s *keyspace.String) {
	if s == nil {
		c.W.Null()
		return
	}
	c.W.Bulk(s.Bytes())
}

func runAppend(c *Ctx) {
	key, tail := c.Args[1], c.Args[2]
	s, ok := editString(c, key)
	switch {
	case !ok:
		return
	case s == nil:
		c.PutString(key, tail, 0, EventAppend)
		c.W.Int(int64(len(tail)))
		return
	case !stringFits(c, int64(s.Len()), int64(len(tail))):
		return
	}
	s.Append(tail)
	c.Touched(key, EventAppend)
	c.W.Int(int64(s.Len()))
}

func parseSetrange(a *Args) (offset int64) {
	if offset = a.Int(a.All[2]); offset < 0 {
		a.Fail(resp.ErrOffsetRange)
	}
	return offset
}

func runSetrange(c *Ctx, offset int64) {
	key, part := c.Args[1], c.Args[3]
	s, ok := editString(c, key)
	if !ok {
		return
	}
	if len(part) == 0 {
		c.W.Int(stringLen(s))
		return
	}
	if !stringFits(c, offset, int64(len(part))) {
		return
	}
	if s == nil {
		s = keyspace.NewString(nil)
		s.SetRange(int(offset), part)
		c.Put(key, s, EventSetRange)
	} else {
		s.SetRange(int(offset), part)
		c.Touched(key, EventSetRange)
	}
	c.W.Int(int64(s.Len()))
}

// pairs are keys and their values in turn.
type pairs [][]byte

func parseMset(a *Args) pairs   { return parsePairs(a, "mset") }
func parseMsetnx(a *Args) pairs { return parsePairs(a, "msetnx") }

func parsePairs(a *Args, name string) pairs {
	if len(a.All)%2 == 0 {
		a.Failf(resp.ErrWrongArityF, name)
	}
	return a.All[1:]
}

func runMset(c *Ctx, p pairs) {
	p.put(c)
	c.W.OK()
}

func runMsetnx(c *Ctx, p pairs) {
	for i := 0; i < len(p); i += 2 {
		if c.Get(p[i]) != nil {
			c.W.Int(0)
			return
		}
	}
	p.put(c)
	c.W.Int(1)
}

func (p pairs) put(c *Ctx) {
	for i := 0; i < len(p); i += 2 {
		c.PutString(p[i], p[i+1], 0, EventSet)
	}
}

// stringFits reports whether a string that ends more bytes after offset is short
// enough; if not the error is written. Neither number is negative.
func stringFits(c *Ctx, offset, more int64) bool {
	if offset > maxStringBytes-more {
		c.W.Error(resp.ErrStringTooLong)
		return false
	}
	return true
}

func stringLen(s *keyspace.String) int64 {
	if s == nil {
		return 0
	}
	return int64(s.Len())
}

func runIncr(c *Ctx) { addInt(c, 1) }
func runDecr(c *Ctx) { addInt(c, -1) }

func parseIncrby(a *Args) int64 { return a.Int(a.All[2]) }
func parseDecrby(a *Args) int64 {
	by := a.Int(a.All[2])
	if by == math.MinInt64 {
		a.Fail(resp.ErrDecrOverflow)
	}
	return by
}

func runDecrby(c *Ctx, by int64) { addInt(c, -by) }

// addInt adds by to the integer that the key holds, none being zero.
func addInt(c *Ctx, by int64) {
	s, ok := getString(c, c.Args[1])
	if !ok {
		return
	}
	var n int64
	if s != nil {
		if n, ok = intArg(c, s.Bytes()); !ok {
			return
		}
	}
	sum, ok := addInts(n, by)
	if !ok {
		c.W.Error(resp.ErrOverflow)
		return
	}
	var digits [maxInt64Digits]byte
	c.PutStringKeepTTL(c.Args[1], strconv.AppendInt(digits[:0], sum, 10), EventIncrBy)
	c.W.Int(sum)
}

// addInts adds two integers; false: the sum does not fit.
func addInts(a, b int64) (int64, bool) {
	sum := a + b
	return sum, (b < 0) == (sum < a)
}

func runIncrbyfloat(c *Ctx) {
	s, ok := getString(c, c.Args[1])
	if !ok {
		return
	}
	text := []byte("0")
	if s != nil {
		text = s.Bytes()
	}
	sum, problem := addLongDouble(text, c.Args[2])
	if problem != "" {
		c.W.Error(problem)
		return
	}
	c.W.Bulk(sum)
	c.PutStringKeepTTL(c.Args[1], sum, EventIncrByFloat)
}
