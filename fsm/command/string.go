package command

import (
	"bytes"
	"fmt"
	"math"
	"math/big"
	"strconv"

	"github.com/redoubtdb/redoubt/fsm/command/cfloat"
	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
	"github.com/zeebo/xxh3"
)

// The commands of strings: those that store and answer them, those that count, and last those that
// Redis and Valkey have added since 7.0, which write only on a condition. LCS compares two strings,
// which is a story of its own: string_lcs.go.

// stringIfLevel is the cluster level that adds the commands and options with conditions: SET with
// IFEQ and the like, DELEX, DELIFEQ, DIGEST, MSETEX and INCREX.
const stringIfLevel = slotmap.LevelSecond

// noteChangesTTL is what COMMAND INFO says of the key of GETEX and HGETEX.
const noteChangesTTL = "RW and UPDATE because it changes the TTL"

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
			Summary:         "Stores a string unless the key exists",
			DeprecatedSince: "2.6.12", ReplacedBy: "`SET` with the `NX` argument"},
		{Name: "setex", Arity: 4, Flags: Write | DenyOOM, Do: Parsed(parseSetex, runSetex),
			Keys: oneKey("OW update"), Since: "2.0.0", Complexity: "O(1)",
			Summary:         "Stores a string that expires after some seconds",
			DeprecatedSince: "2.6.12", ReplacedBy: "`SET` with the `EX` argument"},
		{Name: "psetex", Arity: 4, Flags: Write | DenyOOM, Do: Parsed(parsePsetex, runPsetex),
			Keys: oneKey("OW update"), Since: "2.6.0", Complexity: "O(1)",
			Summary:         "Stores a string that expires after some milliseconds",
			DeprecatedSince: "2.6.12", ReplacedBy: "`SET` with the `PX` argument"},
		{Name: "getset", Arity: 3, Flags: Write | DenyOOM | Fast, Do: Plain(runGetset),
			Keys: oneKey("RW access update"), Since: "1.0.0", Complexity: "O(1)",
			Summary: "Stores a string and answers the one before", DeprecatedSince: "6.2.0",
			ReplacedBy: "`SET` with the `!GET` argument"},
		{Name: "getdel", Arity: 2, Flags: Write | Fast, Do: Plain(runGetdel),
			Keys: oneKey("RW access delete"), Since: "6.2.0", Complexity: "O(1)",
			Summary: "Answers a string and deletes its key"},
		{Name: "getex", Arity: -2, Flags: Write | Fast, Do: Parsed(parseGetex, runGetex),
			Keys:  []KeySpec{{Flags: "RW access update", Index: 1, Step: 1, Notes: noteChangesTTL}},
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
		{Name: "mget", Arity: -2, Flags: ReadOnly | Fast, Do: Plain(runMget), Cross: ByKey,
			Keys: allKeys("RO access"), Since: "1.0.0", Complexity: "O(N) for N keys",
			Summary: "Answers several strings",
			Tips:    []string{"request_policy:multi_shard"}},
		{Name: "append", Arity: 3, Flags: Write | DenyOOM | Fast, Do: Plain(runAppend),
			Keys: oneKey("RW insert"), Since: "2.0.0", Complexity: "O(1), amortized, for each byte",
			Summary: "Adds bytes to the end of a string"},
		{Name: "setrange", Arity: 4, Flags: Write | DenyOOM, Do: Parsed(parseSetrange, runSetrange),
			Keys: oneKey("RW update"), Since: "2.2.0", Complexity: "O(N) for N bytes written",
			Summary: "Overwrites a part of a string"},
		{Name: "mset", Arity: -3, Flags: Write | DenyOOM, Do: Parsed(parseMset, runMset), Cross: Agrees,
			Keys: []KeySpec{{Flags: "OW update", Index: 1, Last: -1, Step: 2}}, Since: "1.0.1",
			Complexity: "O(N) for N keys",
			Summary:    "Stores several strings",
			Tips:       []string{"request_policy:multi_shard", "response_policy:all_succeeded"}},
		{Name: "msetnx", Arity: -3, Flags: Write | DenyOOM, Do: Parsed(parseMsetnx, runMsetnx),
			Cross: Borrows,
			Keys:  []KeySpec{{Flags: "OW insert", Index: 1, Last: -1, Step: 2}}, Since: "1.0.1",
			Complexity: "O(N) for N keys",
			Summary:    "Stores several strings unless one of the keys exists"},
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
		{Name: "delex", Arity: -2, Flags: Write | Fast, Do: Parsed(parseDelex, runDelex),
			Keys: []KeySpec{{
				Flags: "RW delete variable_flags", Index: 1, Step: 1, Varies: delexFlags,
			}},
			Since:      "8.4.0",
			Complexity: "O(1), and O(N) for IFDEQ and IFDNE of a string of N bytes",
			Level:      stringIfLevel,
			Summary:    "Deletes a key if its value is, or is not, a given one"},
		{Name: "delifeq", Arity: 3, Flags: Write | Fast, Do: Plain(runDelifeq),
			Keys: oneKey("RM delete"), Since: "9.0.0", Complexity: "O(1)", Level: stringIfLevel,
			Summary: "Deletes a key if its value is a given one"},
		{Name: "digest", Arity: 2, Flags: ReadOnly | Fast, Do: Plain(runDigest),
			Keys: oneKey("RO access"), Since: "8.4.0", Complexity: "O(N) for a string of N bytes",
			Level:   stringIfLevel,
			Summary: "Answers a hash of a string"},
		{Name: "msetex", Arity: -4, Flags: Write | DenyOOM, Do: Parsed(parseMsetex, runMsetex),
			Cross: Borrows,
			Keys:  []KeySpec{{Flags: "OW update", Index: 1, KeyNum: true, FirstKey: 1, Step: 2}},
			Since: "8.4.0", Complexity: "O(N) for N keys", Level: stringIfLevel,
			Summary: "Stores several strings that expire at the same time",
			Tips:    []string{"request_policy:multi_shard", "response_policy:all_succeeded"}},
		{Name: "increx", Arity: -2, Flags: Write | DenyOOM | Fast, Do: Parsed(parseIncrex, runIncrex),
			Level: stringIfLevel, Keys: oneKey("RW access update"), Since: "8.8.0",
			Complexity: "O(1)",
			Summary:    "Adds to a number within bounds, and changes when it expires"},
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
	number           int64 // the parsed value of expire, see readExpire
}

// setFlags returns the key's flags for SET: the key is read only if the GET option is given.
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
	if o.compare.given() {
		o.countComparison(c, old)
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

// countComparison counts a hit for the value that SET compares, as Redis 8 does unless the GET
// option has failed first. IFEQ follows Valkey, which counts none.
func (o *setOptions) countComparison(c *Ctx, old keyspace.Value) {
	if old == nil || o.compare.word == "IFEQ" || c.Lookups == nil {
		return
	}
	if _, isString := old.(*keyspace.String); isString || !o.get {
		c.Lookups.Hits++
	}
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
	case o.form.absolute() && c.passed(deadline, o.form):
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
		return 0, 0 // even if both ends would be clamped to the first byte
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

// addInt adds by to the integer that the key holds. A missing key counts as 0.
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
	sum, problem := addLongDouble(c, text, c.Args[2])
	if problem != "" {
		c.W.Error(problem)
		return
	}
	c.W.Bulk(sum)
	c.PutStringKeepTTL(c.Args[1], sum, EventIncrByFloat)
}

// SET with IFEQ and the like, DELEX and DELIFEQ change a string only if it is what the client
// believes it to be. MSETEX sets all keys or none.

const (
	errDigestLength   = "ERR must be exactly 16 hexadecimal characters"
	errDelexCondition = "ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE"
	errDelexType      = "ERR Key should be of string type if conditions are specified"
	errMsetexKeys     = "ERR invalid numkeys value or out of range"
)

// digestLength is that of a digest in hexadecimal.
const digestLength = 16

// comparison is a condition that a string must meet to be changed: IFEQ and IFNE compare its value,
// IFDEQ and IFDNE its digest. The zero value always holds.
type comparison struct {
	word  string
	value []byte
}

func (q *comparison) given() bool { return q.word != "" }

// read takes an option and its value, and reports whether it is a comparison, and the only one.
func (q *comparison) read(option, value []byte) bool {
	for _, word := range [...]string{"IFEQ", "IFNE", "IFDEQ", "IFDNE"} {
		if EqualFold(option, word) && (!q.given() || q.word == word) {
			q.word, q.value = word, value
			return true
		}
	}
	return false
}

// fits reports whether old, nil if there is no key, is what the comparison asks for. If ok is false
// that cannot be said, and the error is written.
func (q *comparison) fits(c *Ctx, old keyspace.Value) (fits, ok bool) {
	if !q.given() {
		return true, true
	}
	s, ok := typed[*keyspace.String](c, old)
	switch {
	case !ok:
		return false, false
	case s == nil:
		return q.word == "IFNE" || q.word == "IFDNE", true
	case q.word == "IFEQ":
		return bytes.Equal(s.Bytes(), q.value), true
	case q.word == "IFNE":
		return !bytes.Equal(s.Bytes(), q.value), true
	case len(q.value) != digestLength:
		c.W.Error(errDigestLength)
		return false, false
	}
	return EqualFold(q.value, digest(c, s)) == (q.word == "IFDEQ"), true
}

// digest is the hash XXH3 of a string, as Redis 8 shows it.
func digest(c *Ctx, s *keyspace.String) string {
	c.looks(s.Len() / stepBytes)
	return fmt.Sprintf("%0*x", digestLength, xxh3.Hash(s.Bytes()))
}

func runDigest(c *Ctx) {
	switch s, ok := getString(c, c.Args[1]); {
	case !ok:
	case s == nil:
		c.W.Null()
	default:
		c.W.BulkString(digest(c, s))
	}
}

// delexFlags says that DELEX without a condition reads nothing.
func delexFlags(args [][]byte) string {
	if len(args) == 2 {
		return "RM delete"
	}
	return "RW delete"
}

// parseDelex leaves an unknown condition alone: Redis looks at the key first.
func parseDelex(a *Args) (q comparison) {
	switch len(a.All) {
	case 2:
	case 4:
		if !q.read(a.All[2], a.All[3]) {
			q.word = "unknown"
		}
	default:
		a.Failf(resp.ErrWrongArityF, "delex")
	}
	return q
}

func runDelex(c *Ctx, q comparison) {
	lookup := c.Get
	if q.given() {
		lookup = c.Read
	}
	old := lookup(c.Args[1])
	if _, isString := old.(*keyspace.String); old != nil && q.given() {
		switch {
		case !isString:
			c.W.Error(errDelexType)
			return
		case q.word == "unknown":
			c.W.Error(errDelexCondition)
			return
		}
	}
	deleteIf(c, old, &q)
}

func runDelifeq(c *Ctx) {
	deleteIf(c, c.Get(c.Args[1]), &comparison{"IFEQ", c.Args[2]})
}

// deleteIf deletes the key, whose value is old, if old meets the comparison.
func deleteIf(c *Ctx, old keyspace.Value, q *comparison) {
	switch fits, ok := q.fits(c, old); {
	case !ok:
	case fits && c.Del(c.Args[1], EventDel):
		c.W.Int(1)
	default:
		c.W.Int(0)
	}
}

// manyOptions are those of MSETEX.
type manyOptions struct {
	setOptions
	pairs pairs
}

func parseMsetex(a *Args) (o manyOptions) {
	n, ok := ParseInt(a.All[1])
	switch {
	case !ok || n < 1 || n > math.MaxInt32:
		a.Fail(errMsetexKeys)
		return o
	case n > int64(len(a.All)-2)/2:
		a.Fail(resp.ErrSyntax)
		return o
	}
	end := 2 + 2*int(n)
	o.pairs, o.setOptions = a.All[2:end], parseSetOptions(a, a.All[end:], ofMsetex)
	o.readExpire(a, "msetex")
	return o
}

func runMsetex(c *Ctx, o manyOptions) {
	deadline, ok := o.deadline(c, "msetex")
	if !ok {
		return
	}
	for i := 0; i < len(o.pairs) && (o.onlyNew || o.onlyOld); i += 2 {
		if there := c.Get(o.pairs[i]) != nil; there == o.onlyNew {
			c.W.Int(0)
			return
		}
	}
	for i := 0; i < len(o.pairs); i += 2 {
		key, value := o.pairs[i], o.pairs[i+1]
		if o.keepTTL {
			c.PutStringKeepTTL(key, value, EventSet)
			continue
		}
		c.PutString(key, value, deadline, EventSet)
		if o.form != noExpire {
			c.Notify(EventExpire, key)
		}
	}
	c.W.Int(1)
}

// INCREX increments within bounds and sets an expiry, so that a rate limiter needs no script. It
// comes from Redis 8.8; NX and XX come from Valkey 9.2.

const (
	errIncrexENX      = "ERR ENX flag requires an expiration"
	errIncrexBounds   = "ERR LBOUND can't be greater than UBOUND"
	errIncrexInt      = " is not an integer or out of range"
	errIncrexFloat    = " is not a valid float"
	errIncrexOverflow = "ERR applied increment would overflow"
	errIncrexInfinity = "ERR applied increment would be Infinity"
	errIncrexByInf    = "ERR BYFLOAT increment cannot be Infinity"
	errIncrexValueInf = "ERR value cannot be Infinity"
)

// increxOptions are those of INCREX. Numbers are in the fields that belong to the form of the
// increment.
type increxOptions struct {
	setOptions      // NX, XX, and when it expires
	onlyFirst  bool // ENX: set the expiry only if the key has none
	saturate   bool

	ints   struct{ by, low, high int64 }
	floats struct{ by, low, high *big.Float } // by is nil for integers
}

// parseIncrex takes each option once, and finds what is wrong in Redis' order.
func parseIncrex(a *Args) (o increxOptions) {
	var by, low, high []byte
	o.ints.by = 1
	for rest := a.All[2:]; len(rest) > 0 && !a.Failed(); {
		used := 2
		switch word := rest[0]; {
		case o.flag(word):
			used = 1
		case len(rest) == 1:
			a.Fail(resp.ErrSyntax)
		case EqualFold(word, "BYINT") && by == nil:
			by, o.ints.by = rest[1], increxInt(a, rest[1], "Increment", 0)
		case EqualFold(word, "BYFLOAT") && by == nil:
			by, o.floats.by = rest[1], increxFloat(a, rest[1], "Increment", new(big.Float))
			if o.floats.by.IsInf() {
				a.Fail(errIncrexByInf)
			}
		case EqualFold(word, "LBOUND") && low == nil:
			low = rest[1]
		case EqualFold(word, "UBOUND") && high == nil:
			high = rest[1]
		case parseExpireForm(word) != noExpire && o.form == noExpire && !o.persist:
			o.form, o.expire = parseExpireForm(word), rest[1]
		default:
			a.Fail(resp.ErrSyntax)
		}
		rest = rest[min(used, len(rest)):]
	}
	if !o.readBounds(a, low, high) {
		a.Fail(errIncrexBounds)
	}
	if o.onlyFirst && o.form == noExpire {
		a.Fail(errIncrexENX)
	}
	o.readExpire(a, "increx")
	return o
}

// flag takes an option without a value, and reports whether it is one that may come now.
func (o *increxOptions) flag(word []byte) bool {
	switch {
	case EqualFold(word, "SATURATE") && !o.saturate:
		o.saturate = true
	case EqualFold(word, "NX") && !o.onlyOld:
		o.onlyNew = true
	case EqualFold(word, "XX") && !o.onlyNew:
		o.onlyOld = true
	case EqualFold(word, "ENX") && !o.persist && !o.onlyFirst:
		o.onlyFirst = true
	case EqualFold(word, "PERSIST") && !o.persist && !o.onlyFirst && o.form == noExpire:
		o.persist = true
	default:
		return false
	}
	return true
}

// readBounds reads LBOUND and UBOUND, each nil if it is not given, and reports whether they are in
// order.
func (o *increxOptions) readBounds(a *Args, low, high []byte) bool {
	if o.floats.by == nil {
		o.ints.low = increxInt(a, low, "LBOUND", math.MinInt64)
		o.ints.high = increxInt(a, high, "UBOUND", math.MaxInt64)
		return o.ints.low <= o.ints.high
	}
	largest := cfloat.LargestLong()
	o.floats.low = increxFloat(a, low, "LBOUND", new(big.Float).Neg(largest))
	o.floats.high = increxFloat(a, high, "UBOUND", largest)
	return o.floats.low.Cmp(o.floats.high) <= 0
}

func increxInt(a *Args, b []byte, name string, without int64) int64 {
	if b == nil {
		return without
	}
	n, ok := ParseInt(b)
	if !ok {
		a.Fail("ERR " + name + errIncrexInt)
	}
	return n
}

func increxFloat(a *Args, b []byte, name string, without *big.Float) *big.Float {
	if b == nil {
		return without
	}
	x, ok := a.longDouble(b)
	if !ok {
		a.Fail("ERR " + name + errIncrexFloat)
		return without
	}
	return x
}

func runIncrex(c *Ctx, o increxOptions) {
	deadline, ok := o.deadline(c, "increx")
	if !ok {
		return
	}
	s, ok := getString(c, c.Args[1])
	if !ok {
		return
	}
	text := []byte("0")
	if s != nil {
		text = s.Bytes()
	}
	declined := o.onlyNew && s != nil || o.onlyOld && s == nil
	var sum []byte
	e := EventIncrBy
	if o.floats.by != nil {
		sum, e = o.addFloat(c, text, declined), EventIncrByFloat
	} else {
		sum = o.addInt(c, text, declined)
	}
	if sum != nil {
		o.store(c, sum, deadline, e)
	}
}

// addInt replies, and returns the text of the new value, nil if there is none. declined says that
// the key does not meet NX or XX.
func (o *increxOptions) addInt(c *Ctx, text []byte, declined bool) []byte {
	old, ok := intArg(c, text)
	if !ok {
		return nil
	}
	by, low, high := o.ints.by, o.ints.low, o.ints.high
	sum, fits := addInts(old, by)
	outside := !fits || sum < low || sum > high
	switch {
	case declined || outside && !o.saturate:
		c.W.Array(2)
		c.W.Int(old)
		c.W.Int(0)
		return nil
	case outside && (!fits && by > 0 || fits && sum > high):
		sum = high
	case outside:
		sum = low
	}
	added := sum - old
	if (sum < old) != (added < 0) {
		c.W.Error(errIncrexOverflow)
		return nil
	}
	c.W.Array(2)
	c.W.Int(sum)
	c.W.Int(added)
	return strconv.AppendInt(nil, sum, 10)
}

// addFloat is addInt for C's long doubles (package cfloat).
func (o *increxOptions) addFloat(c *Ctx, text []byte, declined bool) []byte {
	c.alsoLooks(floatSteps(text))
	old, ok := cfloat.ParseLong(text)
	switch {
	case !ok:
		c.W.Error(resp.ErrNotFloat)
		return nil
	case old.IsInf():
		c.W.Error(errIncrexValueInf)
		return nil
	}
	sum := cfloat.NewLong().Add(old, o.floats.by)
	above, below := sum.Cmp(o.floats.high) > 0, sum.Cmp(o.floats.low) < 0
	switch {
	case declined || (above || below) && !o.saturate:
		c.W.Array(2)
		c.W.DoubleText(cfloat.FormatLong(old))
		c.W.DoubleText([]byte("0"))
		return nil
	case above:
		sum = o.floats.high
	case below:
		sum = o.floats.low
	}
	added := cfloat.NewLong().Sub(sum, old)
	if cfloat.TooLarge(added) {
		c.W.Error(errIncrexInfinity)
		return nil
	}
	result := cfloat.FormatLong(sum)
	c.W.Array(2)
	c.W.DoubleText(result)
	c.W.DoubleText(cfloat.FormatLong(added))
	return result
}

// store puts the new value in place, and lets it expire as the options say.
func (o *increxOptions) store(c *Ctx, sum []byte, deadline int64, e Event) {
	key := c.Args[1]
	old, _ := c.ExpireAt(key)
	switch {
	case o.persist:
		c.PutString(key, sum, 0, e)
		if old != 0 {
			c.Notify(EventPersist, key)
		}
	case o.form == noExpire || o.onlyFirst && old != 0:
		c.PutString(key, sum, old, e)
	case c.passed(deadline, o.form):
		c.Del(key, EventDel)
	default:
		c.PutString(key, sum, deadline, e)
		c.Notify(EventExpire, key)
	}
}
