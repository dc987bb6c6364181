package command

import (
	"slices"
	"strconv"

	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// The commands of hashes: first those that set and get fields, then those of field expiry. All of
// them see a hash through fields.go, which hides expired fields.

// fieldTimesLevel is the level from which fields may expire. Below it the commands of field expiry
// do not enter the log, and RESTORE rejects payloads with field times.
const fieldTimesLevel = slotmap.LevelSecond

func hashSpecs() []*Spec {
	return inGroup("hash", []*Spec{
		{Name: "hset", Arity: -4, Flags: Write | DenyOOM | Fast, Do: Parsed(parseHset, runHset),
			Keys: oneKey("RW update"), Since: "2.0.0", Complexity: "O(N) for N fields",
			Summary: "Sets fields of a hash"},
		{Name: "hmset", Arity: -4, Flags: Write | DenyOOM | Fast, Do: Parsed(parseHmset, runHmset),
			Keys: oneKey("RW update"), Since: "2.0.0", Complexity: "O(N) for N fields",
			Summary: "Sets fields of a hash", DeprecatedSince: "4.0.0",
			ReplacedBy: "`HSET` with multiple field-value pairs"},
		{Name: "hsetnx", Arity: 4, Flags: Write | DenyOOM | Fast, Do: Plain(runHsetnx),
			Keys: oneKey("RW insert"), Since: "2.0.0", Complexity: "O(1)",
			Summary: "Sets a field of a hash unless it exists"},
		{Name: "hdel", Arity: -3, Flags: Write | Fast, Do: Plain(runHdel),
			Keys: oneKey("RW delete"), Since: "2.0.0", Complexity: "O(N) for N fields",
			Summary: "Removes fields of a hash"},
		{Name: "hget", Arity: 3, Flags: ReadOnly | Fast, Do: Plain(runHget),
			Keys: oneKey("RO access"), Since: "2.0.0", Complexity: "O(1)",
			Summary: "Answers a field of a hash"},
		{Name: "hmget", Arity: -3, Flags: ReadOnly | Fast, Do: Plain(runHmget),
			Keys: oneKey("RO access"), Since: "2.0.0", Complexity: "O(N) for N fields",
			Summary: "Answers several fields of a hash"},
		{Name: "hgetall", Arity: 2, Flags: ReadOnly, Do: Plain(runHgetall),
			Keys: oneKey("RO access"), Since: "2.0.0", Complexity: "O(N) for N fields",
			Summary: "Answers a whole hash",
			Tips:    []string{"nondeterministic_output_order"}},
		{Name: "hkeys", Arity: 2, Flags: ReadOnly, Do: Plain(runHkeys),
			Keys: oneKey("RO access"), Since: "2.0.0", Complexity: "O(N) for N fields",
			Summary: "Answers the names of a hash's fields",
			Tips:    []string{"nondeterministic_output_order"}},
		{Name: "hvals", Arity: 2, Flags: ReadOnly, Do: Plain(runHvals),
			Keys: oneKey("RO access"), Since: "2.0.0", Complexity: "O(N) for N fields",
			Summary: "Answers the values of a hash's fields",
			Tips:    []string{"nondeterministic_output_order"}},
		{Name: "hlen", Arity: 2, Flags: ReadOnly | Fast, Do: Plain(runHlen),
			Keys: oneKey("RO"), Since: "2.0.0", Complexity: "O(1)",
			Summary: "Answers how many fields a hash has"},
		{Name: "hexists", Arity: 3, Flags: ReadOnly | Fast, Do: Plain(runHexists),
			Keys: oneKey("RO"), Since: "2.0.0", Complexity: "O(1)",
			Summary: "Answers whether a hash has a field"},
		{Name: "hstrlen", Arity: 3, Flags: ReadOnly | Fast, Do: Plain(runHstrlen),
			Keys: oneKey("RO"), Since: "3.2.0", Complexity: "O(1)",
			Summary: "Answers how many bytes a field of a hash has"},
		{Name: "hincrby", Arity: 4, Flags: Write | DenyOOM | Fast, Do: Parsed(parseHincrby, runHincrby),
			Keys: oneKey("RW access update"), Since: "2.0.0", Complexity: "O(1)",
			Summary: "Adds to an integer in a hash"},
		{Name: "hincrbyfloat", Arity: 4, Flags: Write | DenyOOM | Fast,
			Do:   Parsed(parseHincrbyfloat, runHincrbyfloat),
			Keys: oneKey("RW access update"), Since: "2.6.0", Complexity: "O(1)",
			Summary: "Adds to a decimal number in a hash"},
		{Name: "hrandfield", Arity: -2, Flags: ReadOnly, Do: Parsed(parseHrandfield, runHrandfield),
			Keys: oneKey("RO access"), Since: "6.2.0", Complexity: "O(N) for N fields answered",
			Summary: "Answers fields of a hash by chance",
			Tips:    []string{"nondeterministic_output"}},
		{Name: "hscan", Arity: -3, Flags: ReadOnly, Do: Parsed(parseElementScan, runHscan),
			Keys: oneKey("RO access"), Since: "2.8.0", Complexity: "O(1) a step, O(N) for all of N fields",
			Summary: "Visits a hash in steps",
			Tips:    []string{"nondeterministic_output"}},
		{Name: "hexpire", Arity: -6, Flags: Write | Fast,
			Do:   Parsed(parseHexpire, runHexpire),
			Keys: oneKey("RW update"), Since: "7.4.0",
			Level: fieldTimesLevel, Complexity: "O(N) for N fields",
			Summary: "Lets fields of a hash expire in some seconds"},
		{Name: "hpexpire", Arity: -6, Flags: Write | Fast,
			Do:   Parsed(parseHexpire, runHpexpire),
			Keys: oneKey("RW update"), Since: "7.4.0",
			Level: fieldTimesLevel, Complexity: "O(N) for N fields",
			Summary: "Lets fields of a hash expire in some milliseconds"},
		{Name: "hexpireat", Arity: -6, Flags: Write | Fast,
			Do:   Parsed(parseHexpire, runHexpireat),
			Keys: oneKey("RW update"), Since: "7.4.0",
			Level: fieldTimesLevel, Complexity: "O(N) for N fields",
			Summary: "Lets fields of a hash expire at a Unix time in seconds"},
		{Name: "hpexpireat", Arity: -6, Flags: Write | Fast,
			Do:   Parsed(parseHexpire, runHpexpireat),
			Keys: oneKey("RW update"), Since: "7.4.0",
			Level: fieldTimesLevel, Complexity: "O(N) for N fields",
			Summary: "Lets fields of a hash expire at a Unix time in milliseconds"},
		{Name: "hpersist", Arity: -5, Flags: Write | Fast, Do: Parsed(parseHpersist, runHpersist),
			Keys: oneKey("RW update"), Since: "7.4.0",
			Level: fieldTimesLevel, Complexity: "O(N) for N fields",
			Summary: "Lets fields of a hash not expire any more"},
		{Name: "httl", Arity: -5, Flags: ReadOnly | Fast, Do: Parsed(parseHttl, runHttl),
			Keys: oneKey("RO access"), Since: "7.4.0",
			Level: fieldTimesLevel, Complexity: "O(N) for N fields",
			Summary: "Answers in how many seconds fields of a hash expire"},
		{Name: "hpttl", Arity: -5, Flags: ReadOnly | Fast, Do: Parsed(parseHttl, runHpttl),
			Keys: oneKey("RO access"), Since: "7.4.0",
			Level: fieldTimesLevel, Complexity: "O(N) for N fields",
			Summary: "Answers in how many milliseconds fields of a hash expire"},
		{Name: "hexpiretime", Arity: -5, Flags: ReadOnly | Fast, Do: Parsed(parseHttl, runHexpiretime),
			Keys: oneKey("RO access"), Since: "7.4.0",
			Level: fieldTimesLevel, Complexity: "O(N) for N fields",
			Summary: "Answers at which Unix times in seconds fields of a hash expire"},
		{Name: "hpexpiretime", Arity: -5, Flags: ReadOnly | Fast,
			Do:   Parsed(parseHttl, runHpexpiretime),
			Keys: oneKey("RO access"), Since: "7.4.0",
			Level: fieldTimesLevel, Complexity: "O(N) for N fields",
			Summary: "Answers at which Unix times in milliseconds fields of a hash expire"},
		{Name: "hgetex", Arity: -5, Flags: Write | Fast, Do: Parsed(parseHgetex, runHgetex),
			Keys:  []KeySpec{{Flags: "RW access update", Index: 1, Step: 1, Notes: noteChangesTTL}},
			Since: "8.0.0", Level: fieldTimesLevel, Complexity: "O(N) for N fields",
			Summary: "Answers fields of a hash and changes when they expire"},
		{Name: "hsetex", Arity: -6, Flags: Write | DenyOOM | Fast, Do: Parsed(parseHsetex, runHsetex),
			Keys: oneKey("RW update"), Since: "8.0.0",
			Level: fieldTimesLevel, Complexity: "O(N) for N fields",
			Summary: "Sets fields of a hash and when they expire"},
		{Name: "hgetdel", Arity: -5, Flags: Write | Fast, Do: Parsed(parseHgetdel, runHgetdel),
			Keys: oneKey("RW access delete"), Since: "8.0.0",
			Level: fieldTimesLevel, Complexity: "O(N) for N fields",
			Summary: "Answers fields of a hash and removes them"},
	})
}

func parseHset(a *Args) pairs  { return parseFields(a, "hset") }
func parseHmset(a *Args) pairs { return parseFields(a, "hmset") }

func parseFields(a *Args, name string) pairs {
	if len(a.All)%2 == 1 {
		a.Failf(resp.ErrWrongArityF, name)
	}
	return a.All[2:]
}

func runHset(c *Ctx, fields pairs) {
	if added, ok := setFields(c, fields); ok {
		c.W.Int(int64(added))
	}
}

func runHmset(c *Ctx, fields pairs) {
	if _, ok := setFields(c, fields); ok {
		c.W.OK()
	}
}

// setFields stores fields and their values and returns how many fields are new. If it fails the
// error is written.
func setFields(c *Ctx, fields pairs) (added int, ok bool) {
	key := c.Args[1]
	h, created, ok := editOrNew(c, key, keyspace.NewHash)
	if !ok {
		return 0, false
	}
	dropPast(c, key, h, fields, 2)
	for ; len(fields) > 0; fields = fields[2:] {
		if h.Set(fields[0], fields[1]) {
			added++
		}
		h.SetExpire(fields[0], 0)
	}
	finishChange(c, key, h, created, EventHSet)
	return added, true
}

func runHsetnx(c *Ctx) {
	key, field := c.Args[1], c.Args[2]
	h, ok := getHash(c, key)
	if !ok {
		return
	}
	if _, there := fieldOf(c, h, field); there {
		c.W.Int(0)
		return
	}
	putField(c, key, field, c.Args[3], EventHSet)
	c.W.Int(1)
}

func runHdel(c *Ctx) {
	if h, ok := getHash(c, c.Args[1]); ok {
		c.W.Int(int64(removeFields(c, h, c.Args[2:])))
	}
}

// removeFields removes fields of the hash h, nil if there is none, at the command's first key.
func removeFields(c *Ctx, h *keyspace.Hash, fields [][]byte) (removed int) {
	if !slices.ContainsFunc(fields, func(f []byte) bool {
		_, there := fieldOf(c, h, f)
		return there
	}) {
		return 0
	}
	key := c.Args[1]
	h, _ = editHash(c, key)
	dropPast(c, key, h, fields, 1)
	for _, field := range fields {
		if h.Delete(field) {
			removed++
		}
	}
	finishChange(c, key, h, false, EventHDel)
	return removed
}

func runHget(c *Ctx) {
	h, ok := getHash(c, c.Args[1])
	if ok {
		writeField(c, h, c.Args[2])
	}
}

func runHmget(c *Ctx) {
	h, ok := getHash(c, c.Args[1])
	if !ok {
		return
	}
	c.W.Array(len(c.Args) - 2)
	for _, field := range c.Args[2:] {
		writeField(c, h, field)
	}
}

// writeField replies with the field's value, null if there is none. h may be nil.
func writeField(c *Ctx, h *keyspace.Hash, field []byte) {
	if value, ok := fieldOf(c, h, field); ok {
		c.W.Bulk(value)
		return
	}
	c.W.Null()
}

func runHgetall(c *Ctx) {
	h, ok := getHash(c, c.Args[1])
	if !ok || c.TooLong(storedFields(h)) {
		return
	}
	c.W.Map(fieldsOf(c, h))
	eachField(c, h, func(field, value []byte) {
		c.W.Bulk(field)
		c.W.Bulk(value)
	})
}

func runHkeys(c *Ctx) { writeHalves(c, func(field, _ []byte) []byte { return field }) }
func runHvals(c *Ctx) { writeHalves(c, func(_, value []byte) []byte { return value }) }

// writeHalves replies with one half of each pair.
func writeHalves(c *Ctx, half func(field, value []byte) []byte) {
	h, ok := getHash(c, c.Args[1])
	if !ok || c.TooLong(storedFields(h)) {
		return
	}
	c.W.Array(fieldsOf(c, h))
	eachField(c, h, func(field, value []byte) { c.W.Bulk(half(field, value)) })
}

func runHlen(c *Ctx) {
	if h, ok := getHash(c, c.Args[1]); ok {
		c.W.Int(int64(fieldsOf(c, h)))
	}
}

func runHexists(c *Ctx) {
	h, ok := getHash(c, c.Args[1])
	if !ok {
		return
	}
	if _, there := fieldOf(c, h, c.Args[2]); there {
		c.W.Int(1)
	} else {
		c.W.Int(0)
	}
}

func runHstrlen(c *Ctx) {
	if h, ok := getHash(c, c.Args[1]); ok {
		value, _ := fieldOf(c, h, c.Args[2])
		c.W.Int(int64(len(value)))
	}
}

const errNaNOrInfinityArg = "ERR value is NaN or Infinity"

func parseHincrby(a *Args) int64 { return a.Int(a.All[3]) }

func runHincrby(c *Ctx, by int64) {
	key, field := c.Args[1], c.Args[2]
	h, ok := getHash(c, key)
	if !ok {
		return
	}
	var old int64
	if value, there := fieldOf(c, h, field); there {
		if old, ok = ParseInt(value); !ok {
			c.W.Error(resp.ErrHashNotInteger)
			return
		}
	}
	sum, ok := addInts(old, by)
	if !ok {
		c.W.Error(resp.ErrOverflow)
		return
	}
	putField(c, key, field, strconv.AppendInt(nil, sum, 10), EventHIncrBy)
	c.W.Int(sum)
}

// parseHincrbyfloat validates the increment, and returns it as text.
func parseHincrbyfloat(a *Args) []byte {
	by, ok := a.longDouble(a.All[3])
	switch {
	case !ok:
		a.Fail(resp.ErrNotFloat)
	case by.IsInf():
		a.Fail(errNaNOrInfinityArg)
	}
	return a.All[3]
}

func runHincrbyfloat(c *Ctx, by []byte) {
	key, field := c.Args[1], c.Args[2]
	h, ok := getHash(c, key)
	if !ok {
		return
	}
	old, there := fieldOf(c, h, field)
	if !there {
		old = []byte("0")
	}
	sum, problem := addLongDouble(c, old, by)
	switch problem {
	case "":
		putField(c, key, field, sum, EventHIncrByFloat)
		c.W.Bulk(sum)
	case resp.ErrNotFloat:
		c.W.Error(resp.ErrHashNotFloat)
	default:
		c.W.Error(problem)
	}
}

// putField stores one field of the hash at key, which is a hash or missing. The field keeps its
// expiry.
func putField(c *Ctx, key, field, value []byte, e Event) {
	h, created, _ := editOrNew(c, key, keyspace.NewHash)
	dropPast(c, key, h, [][]byte{field}, 1)
	h.Set(field, value)
	finishChange(c, key, h, created, e)
}

func parseHrandfield(a *Args) draw { return parseDraw(a, "WITHVALUES") }

func runHrandfield(c *Ctx, d draw) {
	h, ok := getHash(c, c.Args[1])
	if !ok || fieldsOf(c, h) < storedFields(h) && c.TooLong(storedFields(h)) {
		return
	}
	places := placesOf(c, h)
	switch {
	case d.many:
		write := func(i int) { writePair(c, h, places.at(i), d.withValues) }
		width := 1
		if d.withValues && c.W.Proto() == 2 {
			width = 2
		}
		pick(c, fieldsOf(c, h), d.count, width, write)
	case h == nil:
		c.W.Null()
	default:
		field, _ := h.At(places.at(c.Rand.Intn(fieldsOf(c, h))))
		c.W.Bulk(field)
	}
}

// writePair writes the pair at position i: in RESP3 the two in an array of their own.
func writePair(c *Ctx, h *keyspace.Hash, i int, withValue bool) {
	field, value := h.At(i)
	if !withValue {
		c.W.Bulk(field)
		return
	}
	if c.W.Proto() == 3 {
		c.W.Array(2)
	}
	c.W.Bulk(field)
	c.W.Bulk(value)
}

func runHscan(c *Ctx, s elementScan) {
	h, ok := getHash(c, c.Args[1])
	switch {
	case !ok:
		return
	case h == nil:
		new(scanOptions).write(c, 0, nil)
		return
	}
	cursor, o, ok := s.over(c, h)
	if !ok || c.TooLong(min(o.count, h.Len())) {
		return
	}
	var found [][]byte
	past := pastFields(c, h) > 0
	next := h.Scan(cursor, o.count, func(field, value []byte) {
		switch {
		case !o.matches(c, field) || past && isPast(c, h, field):
		case o.withoutValues:
			found = append(found, field)
		default:
			found = append(found, field, value)
		}
	})
	o.write(c, next, found)
}

// Redis and Valkey added field expiry after 7.0. The commands have the form of Valkey 9.

const errNumFields = "ERR numfields should be greater than 0 " +
	"and match the provided number of fields"

// What commands answer for a field, besides its time.
const (
	fieldMissing   = ttlNoKey
	fieldNoTime    = ttlNoTime
	fieldUnchanged = 0 // a condition does not hold
	fieldChanged   = 1
	fieldDeleted   = 2 // the time has passed already
)

// fieldsAt reads "FIELDS numfields field [field ...]", with width arguments a field, at a position.
// A wrong number is answered with problem.
func fieldsAt(a *Args, at, width int, problem string) [][]byte {
	n := a.Int(a.All[at+1])
	if fields := a.All[at+2:]; n > 0 && n <= int64(len(fields)) && int(n)*width == len(fields) {
		return fields
	}
	a.Fail(problem)
	return nil
}

// optionsBefore returns where FIELDS stands and the options before it, which begin at from.
func optionsBefore(a *Args, from int) (options [][]byte, at int) {
	for at = from; at < len(a.All)-1; at++ {
		if EqualFold(a.All[at], "FIELDS") {
			return a.All[from:at], at
		}
	}
	a.Fail(errNumFields)
	return nil, 0
}

// fieldExpire is what HEXPIRE is asked for.
type fieldExpire struct {
	expireOptions
	fields [][]byte
}

func parseHexpire(a *Args) (o fieldExpire) {
	options, at := optionsBefore(a, 3)
	if a.Failed() {
		return o
	}
	o.expireOptions = parseExpireOptions(a, options)
	o.fields = fieldsAt(a, at, 1, errNumFields)
	o.number = a.Int(a.All[2])
	return o
}

func runHexpire(c *Ctx, o fieldExpire)    { expireFields(c, "hexpire", inSeconds, o) }
func runHpexpire(c *Ctx, o fieldExpire)   { expireFields(c, "hpexpire", inMillis, o) }
func runHexpireat(c *Ctx, o fieldExpire)  { expireFields(c, "hexpireat", atSeconds, o) }
func runHpexpireat(c *Ctx, o fieldExpire) { expireFields(c, "hpexpireat", atMillis, o) }

// fieldDeadline converts a time given in form f to an absolute expiry, never 0. If the time is out
// of range it writes the error.
func fieldDeadline(c *Ctx, name string, f expireForm, n int64) (ms int64, ok bool) {
	if ms, ok = f.deadline(n, c.Now); !ok || n < 0 || ms > keyspace.MaxFieldExpiry {
		c.W.Errorf(resp.ErrInvalidExpireF, name)
		return 0, false
	}
	return max(ms, 1), true
}

func expireFields(c *Ctx, name string, f expireForm, o fieldExpire) {
	deadline, ok := fieldDeadline(c, name, f, o.number)
	if !ok {
		return
	}
	changeFields(c, o.fields, EventHExpire, func(h *keyspace.Hash, field []byte) (result int64) {
		result = fieldMissing
		if _, there := fieldOf(c, h, field); there {
			if result = fieldUnchanged; o.allow(h.ExpireAt(field), deadline) {
				result = retime(c, h, field, deadline, f)
			}
		}
		c.W.Int(result)
		return result
	})
}

func parseHpersist(a *Args) [][]byte { return onlyFields(a, errNumFields) }

// onlyFields reads the fields of a command without other options.
func onlyFields(a *Args, problem string) [][]byte {
	if !EqualFold(a.All[2], "FIELDS") {
		a.Fail(resp.ErrSyntax)
		return nil
	}
	return fieldsAt(a, 2, 1, problem)
}

func runHpersist(c *Ctx, fields [][]byte) {
	changeFields(c, fields, EventHPersist, func(h *keyspace.Hash, field []byte) (result int64) {
		result = fieldMissing
		if _, there := fieldOf(c, h, field); there {
			result = retime(c, h, field, 0, noExpire)
		}
		c.W.Int(result)
		return result
	})
}

// retime sets the expiry of an existing field, 0 for never. If the deadline has passed it deletes
// the field.
func retime(c *Ctx, h *keyspace.Hash, field []byte, deadline int64, f expireForm) (result int64) {
	switch {
	case deadline == 0 && h.ExpireAt(field) == 0:
		return fieldNoTime
	case deadline != 0 && c.passed(deadline, f):
		h.Delete(field)
		return fieldDeleted
	}
	h.SetExpire(field, deadline)
	return fieldChanged
}

// changeFields replies with an array of what change replies for each field, and notes what it has
// done: fieldDeleted is named hexpired, fieldChanged by e. The hash is nil if there is none.
func changeFields(
	c *Ctx, fields [][]byte, e Event, change func(h *keyspace.Hash, field []byte) int64,
) {
	key := c.Args[1]
	h, ok := editHash(c, key)
	if !ok {
		return
	}
	changed := false
	c.W.Array(len(fields))
	for _, field := range fields {
		switch change(h, field) {
		case fieldDeleted:
			e, changed = EventHExpired, true
		case fieldChanged:
			changed = true
		}
	}
	if changed {
		finishChange(c, key, h, false, e)
	}
}

func parseHttl(a *Args) [][]byte { return onlyFields(a, resp.ErrSyntax) }

func runHttl(c *Ctx, fields [][]byte)         { writeFieldTimes(c, fields, c.Now, true) }
func runHpttl(c *Ctx, fields [][]byte)        { writeFieldTimes(c, fields, c.Now, false) }
func runHexpiretime(c *Ctx, fields [][]byte)  { writeFieldTimes(c, fields, 0, true) }
func runHpexpiretime(c *Ctx, fields [][]byte) { writeFieldTimes(c, fields, 0, false) }

func writeFieldTimes(c *Ctx, fields [][]byte, since int64, seconds bool) {
	h, ok := getHash(c, c.Args[1])
	if !ok {
		return
	}
	c.W.Array(len(fields))
	for _, field := range fields {
		_, there := fieldOf(c, h, field)
		if !there {
			c.W.Int(fieldMissing)
			continue
		}
		writeRemaining(c, h.ExpireAt(field), since, seconds)
	}
}

// fieldOptions are those of HGETEX and HSETEX.
type fieldOptions struct {
	form    expireForm
	expire  []byte // not parsed yet: Valkey looks at the key first
	persist bool   // HGETEX
	keep    bool   // HSETEX: KEEPTTL

	onlyNewKey, onlyOldKey       bool // HSETEX: NX and XX
	onlyNewFields, onlyOldFields bool // HSETEX: FNX and FXX

	fields [][]byte // and their values, for HSETEX
}

func parseHgetex(a *Args) fieldOptions { return parseFieldOptions(a, 1) }
func parseHsetex(a *Args) fieldOptions { return parseFieldOptions(a, 2) }

// parseFieldOptions reads the options of HGETEX, with one argument a field, or of HSETEX, with two.
func parseFieldOptions(a *Args, width int) (o fieldOptions) {
	options, at := optionsBefore(a, 2)
	for len(options) > 0 && !a.Failed() {
		used := 1
		f := parseExpireForm(options[0])
		if f != noExpire && (o.form == noExpire || o.form == f) && len(options) > 1 {
			o.form, o.expire = f, options[1]
			used = 2
		} else if !o.flag(options[0], width == 2) {
			a.Fail(resp.ErrSyntax)
		}
		options = options[used:]
	}
	if o.contradicts() {
		a.Fail(resp.ErrSyntax)
	}
	if !a.Failed() {
		o.fields = fieldsAt(a, at, width, errNumFields)
	}
	return o
}

// flag takes an option without a value and reports whether it is one.
func (o *fieldOptions) flag(arg []byte, sets bool) bool {
	switch {
	case !sets && EqualFold(arg, "PERSIST"):
		o.persist = true
	case sets && EqualFold(arg, "KEEPTTL"):
		o.keep = true
	case sets && EqualFold(arg, "NX"):
		o.onlyNewKey = true
	case sets && EqualFold(arg, "XX"):
		o.onlyOldKey = true
	case sets && EqualFold(arg, "FNX"):
		o.onlyNewFields = true
	case sets && EqualFold(arg, "FXX"):
		o.onlyOldFields = true
	default:
		return false
	}
	return true
}

func (o *fieldOptions) contradicts() bool {
	return o.form != noExpire && (o.persist || o.keep) ||
		o.onlyNewKey && o.onlyOldKey || o.onlyNewFields && o.onlyOldFields
}

// deadline is fieldDeadline for the expire option; 0 if there is none.
func (o *fieldOptions) deadline(c *Ctx, name string) (ms int64, ok bool) {
	if o.form == noExpire {
		return 0, true
	}
	n, ok := intArg(c, o.expire)
	if !ok {
		return 0, false
	}
	return fieldDeadline(c, name, o.form, n)
}

func runHgetex(c *Ctx, o fieldOptions) {
	if _, ok := read[*keyspace.Hash](c, c.Args[1]); !ok {
		return
	}
	deadline, ok := o.deadline(c, "hgetex")
	if !ok {
		return
	}
	e := EventHPersist
	if deadline != 0 {
		e = EventHExpire
	}
	changeFields(c, o.fields, e, func(h *keyspace.Hash, field []byte) int64 {
		value, there := fieldOf(c, h, field)
		if !there {
			c.W.Null()
			return fieldMissing
		}
		c.W.Bulk(value)
		if !o.persist && deadline == 0 {
			return fieldUnchanged
		}
		return retime(c, h, field, deadline, o.form)
	})
}

func parseHgetdel(a *Args) [][]byte { return onlyFields(a, errNumFields) }

func runHgetdel(c *Ctx, fields [][]byte) {
	changeFields(c, fields, EventHDel, func(h *keyspace.Hash, field []byte) int64 {
		value, there := fieldOf(c, h, field)
		if !there {
			c.W.Null()
			return fieldMissing
		}
		c.W.Bulk(value)
		h.Delete(field)
		return fieldChanged
	})
}

func runHsetex(c *Ctx, o fieldOptions) {
	h, ok := getHash(c, c.Args[1])
	switch {
	case !ok:
		return
	case o.onlyNewKey && h != nil || o.onlyOldKey && h == nil:
		c.W.Int(0)
		return
	}
	deadline, ok := o.deadline(c, "hsetex")
	switch {
	case !ok:
		return
	case !o.allows(c, h):
		c.W.Int(0)
		return
	}
	o.set(c, deadline)
	c.W.Int(1)
}

// allows reports whether FNX and FXX let the fields of h, which may be nil, be set.
func (o *fieldOptions) allows(c *Ctx, h *keyspace.Hash) bool {
	for i := 0; i < len(o.fields) && (o.onlyNewFields || o.onlyOldFields); i += 2 {
		if _, there := fieldOf(c, h, o.fields[i]); there == o.onlyNewFields {
			return false
		}
	}
	return true
}

// set stores the fields, which expire at a time, 0 for never. If that time has passed they are
// deleted again: listeners hear of both, as in Valkey.
func (o *fieldOptions) set(c *Ctx, deadline int64) {
	key, passed := c.Args[1], deadline != 0 && c.passed(deadline, o.form)
	h, created, _ := editOrNew(c, key, keyspace.NewHash)
	dropPast(c, key, h, o.fields, 2)
	for i := 0; i < len(o.fields); i += 2 {
		h.Set(o.fields[i], o.fields[i+1])
		if !o.keep && !passed {
			h.SetExpire(o.fields[i], deadline)
		}
	}
	finishChange(c, key, h, created, EventHSet)
	if deadline != 0 {
		c.Notify(EventHExpire, key)
	}
	if passed {
		h, _ = editHash(c, key)
		for i := 0; i < len(o.fields); i += 2 {
			h.Delete(o.fields[i])
		}
		finishChange(c, key, h, false, EventHExpired)
	}
}
