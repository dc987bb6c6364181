package command

import (
	"slices"
	"strconv"

	"github.com/redoubtdb/redoubt/fsm/command/cfloat"
	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/resp"
)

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

// parseHincrbyfloat only looks whether the number is one.
func parseHincrbyfloat(a *Args) []byte {
	by, ok := cfloat.ParseLong(a.All[3])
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
	sum, problem := addLongDouble(old, by)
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

// putField stores one field of the hash at key, which is a hash or missing. The field expires when
// it did before.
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
		case !o.matches(c, field) || past && c.Expired(h.ExpireAt(field)):
		case o.withoutValues:
			found = append(found, field)
		default:
			found = append(found, field, value)
		}
	})
	o.write(c, next, found)
}
