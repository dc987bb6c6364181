package command

import (
	"bytes"
	"errors"

	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/persistence/layout"
	"github.com/redoubtdb/redoubt/persistence/rdb"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// The commands of keys of any type, which Redis calls generic: those that delete, rename and copy
// keys, those of expire times, those that walk over all keys, OBJECT, and last DUMP and RESTORE.
// SORT is a story of its own: keys_sort.go.

func keysSpecs() []*Spec {
	return inGroup("generic", []*Spec{
		{Name: "del", Arity: -2, Flags: Write, Do: Plain(runDel), Cross: Sums,
			Keys: allKeys("RM delete"), Since: "1.0.0",
			Complexity: "O(N) for N keys; their memory is given back later",
			Summary:    "Deletes keys",
			Tips:       []string{"request_policy:multi_shard", "response_policy:agg_sum"}},
		{Name: "unlink", Arity: -2, Flags: Write | Fast, Do: Plain(runDel), Cross: Sums,
			Keys: allKeys("RM delete"), Since: "4.0.0",
			Complexity: "O(N) for N keys; their memory is given back later",
			Summary:    "Deletes keys",
			Tips:       []string{"request_policy:multi_shard", "response_policy:agg_sum"}},
		{Name: "exists", Arity: -2, Flags: ReadOnly | Fast, Do: Plain(runExists), Cross: Sums,
			Keys: allKeys("RO"), Since: "1.0.0", Complexity: "O(N) for N keys",
			Summary: "Counts which of some keys exist",
			Tips:    []string{"request_policy:multi_shard", "response_policy:agg_sum"}},
		{Name: "type", Arity: 2, Flags: ReadOnly | Fast, Do: Plain(runType),
			Keys: oneKey("RO"), Since: "1.0.0", Complexity: "O(1)",
			Summary: "Answers the type of a value"},
		{Name: "touch", Arity: -2, Flags: ReadOnly | Fast, Do: Plain(runTouch), Cross: Sums,
			Keys: allKeys("RO"), Since: "3.2.1", Complexity: "O(N) for N keys",
			Summary: "Uses some keys, and counts those that exist",
			Tips:    []string{"request_policy:multi_shard", "response_policy:agg_sum"}},
		{Name: "rename", Arity: 3, Flags: Write, Do: Plain(runRename), Cross: Borrows,
			Keys: twoKeys("RW access delete", "OW update"), Since: "1.0.0", Complexity: "O(1)",
			Summary: "Gives a value another key"},
		{Name: "renamenx", Arity: 3, Flags: Write | Fast, Do: Plain(runRenamenx), Cross: Borrows,
			Keys: twoKeys("RW access delete", "OW insert"), Since: "1.0.0", Complexity: "O(1)",
			Summary: "Gives a value another key unless that exists"},
		{Name: "copy", Arity: -3, Flags: Write | DenyOOM, Do: Parsed(parseCopy, runCopy),
			Cross: Borrows,
			Keys:  twoKeys("RO access", "OW update"), Since: "6.2.0",
			Complexity: "O(N) for N elements; they are shared until one of the two changes",
			Summary:    "Copies a value to another key"},
		{Name: "move", Arity: 3, Flags: Write | Fast, Do: Parsed(parseMoveKey, runMoveKey),
			Level: slotmap.LevelSecond, Keys: oneKey("RW access update"), Since: "1.0.0",
			Complexity: "O(1)",
			Summary:    "Gives a key to another database"},
		{Name: "expire", Arity: -3, Flags: Write | Fast, Do: Parsed(parseExpire, runExpire),
			Keys: oneKey("RW update"), Since: "1.0.0", Complexity: "O(1)",
			Summary: "Lets a key expire after some seconds"},
		{Name: "pexpire", Arity: -3, Flags: Write | Fast, Do: Parsed(parseExpire, runPexpire),
			Keys: oneKey("RW update"), Since: "2.6.0", Complexity: "O(1)",
			Summary: "Lets a key expire after some milliseconds"},
		{Name: "expireat", Arity: -3, Flags: Write | Fast, Do: Parsed(parseExpire, runExpireat),
			Keys: oneKey("RW update"), Since: "1.2.0", Complexity: "O(1)",
			Summary: "Lets a key expire at a time in seconds"},
		{Name: "pexpireat", Arity: -3, Flags: Write | Fast, Do: Parsed(parseExpire, runPexpireat),
			Keys: oneKey("RW update"), Since: "2.6.0", Complexity: "O(1)",
			Summary: "Lets a key expire at a time in milliseconds"},
		{Name: "persist", Arity: 2, Flags: Write | Fast, Do: Plain(runPersist),
			Keys: oneKey("RW update"), Since: "2.2.0", Complexity: "O(1)",
			Summary: "Keeps a key from expiring"},
		{Name: "ttl", Arity: 2, Flags: ReadOnly | Fast, Do: Plain(runTTL),
			Keys: oneKey("RO access"), Since: "1.0.0", Complexity: "O(1)",
			Summary: "Answers in how many seconds a key expires",
			Tips:    []string{"nondeterministic_output"}},
		{Name: "pttl", Arity: 2, Flags: ReadOnly | Fast, Do: Plain(runPttl),
			Keys: oneKey("RO access"), Since: "2.6.0", Complexity: "O(1)",
			Summary: "Answers in how many milliseconds a key expires",
			Tips:    []string{"nondeterministic_output"}},
		{Name: "expiretime", Arity: 2, Flags: ReadOnly | Fast, Do: Plain(runExpiretime),
			Keys: oneKey("RO access"), Since: "7.0.0", Complexity: "O(1)",
			Summary: "Answers when a key expires, in seconds"},
		{Name: "pexpiretime", Arity: 2, Flags: ReadOnly | Fast, Do: Plain(runPexpiretime),
			Keys: oneKey("RO access"), Since: "7.0.0", Complexity: "O(1)",
			Summary: "Answers when a key expires, in milliseconds"},
		{Name: "keys", Arity: 2, Flags: ReadOnly | AllSlots, Do: Plain(runKeys), Cross: Gathers,
			Also: []string{"dangerous"}, Since: "1.0.0", Complexity: "O(N) for N keys in the database",
			Summary: "Answers all keys that match a pattern",
			Tips:    []string{"request_policy:all_shards", "nondeterministic_output_order"}},
		{Name: "scan", Arity: -2, Flags: ReadOnly | AllSlots, Do: Parsed(parseScan, runScan),
			Cross: Picks,
			Pick:  ByCursor,
			Since: "2.8.0", Complexity: "O(1) a step, O(N) for all of N keys",
			Summary: "Visits all keys in steps",
			Tips: []string{"nondeterministic_output", "request_policy:special",
				"response_policy:special"}},
		{Name: "randomkey", Arity: 1, Flags: ReadOnly | AllSlots, Do: Plain(runRandomkey), Cross: Picks,
			Pick:  AtRandom,
			Since: "1.0.0", Complexity: "O(1)",
			Summary: "Answers a key by chance",
			Tips: []string{"request_policy:all_shards", "response_policy:special",
				"nondeterministic_output"}},
		{Name: "object", Arity: -2,
			Since: "2.2.3", Complexity: "That of the subcommand",
			Summary: "Looks at how values are kept",
			Subs: []*Spec{
				{
					Name: "object|encoding", Container: "object", Arity: 3, Flags: ReadOnly,
					Keys: keysAt(2, 0, "RO"), Since: "2.2.3", Group: "generic",
					Summary:    "Answers how a value is kept",
					Complexity: "O(1)",
					Tips:       []string{"nondeterministic_output"},
					Do:         Plain(runObjectEncoding),
				},
				{
					Name: "object|freq", Container: "object", Arity: 3, Flags: ReadOnly,
					Keys: keysAt(2, 0, "RO"), Since: "4.0.0", Group: "generic",
					Summary:    "Answers how often a key is used",
					Complexity: "O(1)",
					Tips:       []string{"nondeterministic_output"},
					Do:         Plain(runObjectFreq),
				},
				{
					Name: "object|help", Container: "object", Arity: 2, Flags: Loading | Stale,
					Also: []string{"keyspace"}, Since: "6.2.0", Group: "generic",
					Summary:    "Lists the subcommands",
					Complexity: "O(1)",
					Do:         Plain(runObjectHelp),
				},
				{
					Name: "object|idletime", Container: "object", Arity: 3, Flags: ReadOnly,
					Keys: keysAt(2, 0, "RO"), Since: "2.2.3", Group: "generic",
					Summary:    "Answers for how long a key was not used",
					Complexity: "O(1)",
					Tips:       []string{"nondeterministic_output"},
					Do:         Plain(runObjectIdletime),
				},
				{
					Name: "object|refcount", Container: "object", Arity: 3, Flags: ReadOnly,
					Keys: keysAt(2, 0, "RO"), Since: "2.2.3", Group: "generic",
					Summary:    "Answers how many references a value has",
					Complexity: "O(1)",
					Tips:       []string{"nondeterministic_output"},
					Do:         Plain(runObjectRefcount),
				},
			}},
		{Name: "dump", Arity: 2, Flags: ReadOnly, Do: Plain(runDump),
			Keys: oneKey("RO access"), Since: "2.6.0", Complexity: "O(N) where N is the size of the value",
			Summary: "Serializes the value of a key",
			Tips:    []string{"nondeterministic_output"}},
		{Name: "restore", Arity: -4, Flags: Write | DenyOOM | Builds,
			Do:   Parsed(parseRestore, runRestore),
			Keys: oneKey("OW update"), Also: []string{"dangerous"}, Since: "2.6.0",
			Complexity: "O(N) where N is the size of the value",
			Summary:    "Makes a key of what DUMP has serialized"},
	})
}

// runDel serves UNLINK too: memory is reclaimed in the background either way.
func runDel(c *Ctx) {
	n := int64(0)
	for _, key := range c.Args[1:] {
		if c.Del(key, EventDel) {
			n++
		}
	}
	c.W.Int(n)
}

func runExists(c *Ctx) {
	n := int64(0)
	for _, key := range c.Args[1:] {
		if v, _ := c.Peek(key); v != nil {
			n++
		}
	}
	c.W.Int(n)
}

// runTouch uses the keys even for a client that has said CLIENT NO-TOUCH.
func runTouch(c *Ctx) {
	c.Untouched = false
	n := int64(0)
	for _, key := range c.Args[1:] {
		if c.Get(key) != nil {
			n++
		}
	}
	c.W.Int(n)
}

func runType(c *Ctx) {
	v, _ := c.Peek(c.Args[1])
	c.W.SimpleString(typeName(v))
}

// typeName is the word TYPE replies with.
func typeName(v keyspace.Value) string {
	if v == nil {
		return "none"
	}
	return v.Kind().String()
}

func runRename(c *Ctx) {
	if _, found := rename(c, true); found {
		c.W.OK()
	}
}

func runRenamenx(c *Ctx) {
	renamed, found := rename(c, false)
	switch {
	case !found:
	case renamed:
		c.W.Int(1)
	default:
		c.W.Int(0)
	}
}

// rename gives the value of one key, and its expire time, to another key. If
// there is nothing to rename the error is written. A key renamed to itself stays
// untouched.
func rename(c *Ctx, replace bool) (renamed, found bool) {
	from, to := c.Args[1], c.Args[2]
	v := c.Get(from)
	if v == nil {
		c.W.Error(resp.ErrNoSuchKey)
		return false, false
	}
	if bytes.Equal(from, to) || !replace && c.Get(to) != nil {
		return false, true
	}
	expire, _ := c.ExpireAt(from)
	c.notifyAdded(to)
	c.Del(from, EventRenameFrom)
	c.put(to, v, expire, EventRenameTo)
	return true, true
}

// copyOptions are the options of COPY.
type copyOptions struct {
	replace  bool
	other    bool // DB is given
	database uint32
}

func runCopy(c *Ctx, o copyOptions) {
	from, to, there := c.Args[1], c.Args[2], c
	if o.other && o.database != c.Database {
		there = c.In(o.database)
	} else if bytes.Equal(from, to) {
		c.W.Error(resp.ErrSameObject)
		return
	}
	v := c.Read(from)
	if v == nil || !o.replace && there.Get(to) != nil {
		c.W.Int(0)
		return
	}
	expire, _ := c.ExpireAt(from)
	there.notifyAdded(to)
	c.looks(copySteps(v))
	there.put(to, v.Clone(), expire, EventCopyTo)
	c.W.Int(1)
}

// firstLevelDatabases is the number of databases that COPY's DB option accepts in builds of
// LevelFirst. Those builds copy only if the last DB option is 0.
const firstLevelDatabases = 16

func parseCopy(a *Args) (o copyOptions) {
	for i := 3; i < len(a.All) && !a.Failed(); i++ {
		switch arg := a.All[i]; {
		case EqualFold(arg, "REPLACE"):
			o.replace = true
		case EqualFold(arg, "DB") && i+1 < len(a.All):
			i++
			o.other, o.database = true, a.Database(a.All[i])
			if o.database >= firstLevelDatabases {
				a.Needs(slotmap.LevelSecond)
			}
		default:
			a.Fail(resp.ErrSyntax)
		}
	}
	if o.database != 0 {
		a.Needs(slotmap.LevelSecond)
	}
	return o
}

func parseMoveKey(a *Args) (database uint32) {
	if a.oneDatabase() {
		a.Fail(resp.ErrMoveInCluster)
	}
	return a.Database(a.All[2])
}

// runMoveKey gives a key's value, and its expire time, to the same key of another database.
func runMoveKey(c *Ctx, database uint32) {
	if database == c.Database {
		c.W.Error(resp.ErrSameObject)
		return
	}
	key, there := c.Args[1], c.In(database)
	v := c.Get(key)
	if v == nil || there.Get(key) != nil {
		c.W.Int(0)
		return
	}
	expire, _ := c.ExpireAt(key)
	there.notifyAdded(key)
	c.Del(key, EventMoveFrom)
	there.put(key, v, expire, EventMoveTo)
	c.W.Int(1)
}

// Errors of EXPIRE's options.
const (
	errExpireOptionF = "ERR Unsupported option %s"
	errExpireNX      = "ERR NX and XX, GT or LT options at the same time are not compatible"
	errExpireGTLT    = "ERR GT and LT options at the same time are not compatible"
)

func runExpire(c *Ctx, o expireOptions)    { expire(c, "expire", inSeconds, o) }
func runPexpire(c *Ctx, o expireOptions)   { expire(c, "pexpire", inMillis, o) }
func runExpireat(c *Ctx, o expireOptions)  { expire(c, "expireat", atSeconds, o) }
func runPexpireat(c *Ctx, o expireOptions) { expire(c, "pexpireat", atMillis, o) }

func expire(c *Ctx, name string, f expireForm, o expireOptions) {
	deadline, ok := f.deadline(o.number, c.Now)
	if !ok {
		c.W.Errorf(resp.ErrInvalidExpireF, name)
		return
	}
	old, found := c.ExpireAt(c.Args[1])
	switch {
	case !found || !o.allow(old, deadline):
		c.W.Int(0)
		return
	case c.passed(deadline, f):
		c.Del(c.Args[1], EventDel)
	default:
		c.SetExpireAt(c.Args[1], deadline)
	}
	c.W.Int(1)
}

// expireOptions are the time that EXPIRE is given, and which expire times it may replace.
type expireOptions struct {
	number                                        int64
	onlyNone, onlyExisting, onlyLater, onlySooner bool
}

// allow reports whether the expire time old, 0 for none, may become deadline. A
// key without one counts as living for ever.
func (o expireOptions) allow(old, deadline int64) bool {
	switch {
	case o.onlyNone && old != 0,
		o.onlyExisting && old == 0,
		o.onlyLater && (old == 0 || deadline <= old),
		o.onlySooner && old != 0 && deadline >= old:
		return false
	}
	return true
}

func parseExpire(a *Args) expireOptions {
	o := parseExpireOptions(a, a.All[3:])
	if !a.Failed() {
		o.number = a.Int(a.All[2])
	}
	return o
}

// parseExpireOptions reads NX, XX, GT and LT.
func parseExpireOptions(a *Args, args [][]byte) (o expireOptions) {
	for _, arg := range args {
		switch {
		case EqualFold(arg, "NX"):
			o.onlyNone = true
		case EqualFold(arg, "XX"):
			o.onlyExisting = true
		case EqualFold(arg, "GT"):
			o.onlyLater = true
		case EqualFold(arg, "LT"):
			o.onlySooner = true
		default:
			a.Failf(errExpireOptionF, clipC(arg, len(arg)))
			return o
		}
	}
	switch {
	case o.onlyNone && (o.onlyExisting || o.onlyLater || o.onlySooner):
		a.Fail(errExpireNX)
	case o.onlyLater && o.onlySooner:
		a.Fail(errExpireGTLT)
	}
	return o
}

func runPersist(c *Ctx) {
	if c.Persist(c.Args[1]) {
		c.W.Int(1)
	} else {
		c.W.Int(0)
	}
}

// What TTL and the like reply instead of a time.
const (
	ttlNoKey  = -2
	ttlNoTime = -1
)

func runTTL(c *Ctx)         { writeTTL(c, c.Now, true) }
func runPttl(c *Ctx)        { writeTTL(c, c.Now, false) }
func runExpiretime(c *Ctx)  { writeTTL(c, 0, true) }
func runPexpiretime(c *Ctx) { writeTTL(c, 0, false) }

// writeTTL replies with the expire time counted from since, in rounded seconds or
// in milliseconds.
func writeTTL(c *Ctx, since int64, seconds bool) {
	v, at := c.Peek(c.Args[1])
	if v == nil {
		c.W.Int(ttlNoKey)
		return
	}
	writeRemaining(c, at, since, seconds)
}

// writeRemaining replies with an expire time, 0 for none, as writeTTL does.
func writeRemaining(c *Ctx, at, since int64, seconds bool) {
	switch {
	case at == 0:
		c.W.Int(ttlNoTime)
	case seconds:
		c.W.Int(int64((uint64(max(at-since, 0)) + 500) / 1000))
	default:
		c.W.Int(max(at-since, 0))
	}
}

func runKeys(c *Ctx) {
	if c.TooLong(c.Len()) {
		return
	}
	var o scanOptions
	o.setPattern(c.Args[1])
	at, n := c.W.Len(), 0
	c.EachKey(func(key []byte, v keyspace.Value, expire int64) {
		if o.matches(c, key) && !c.Gone(v, expire) {
			c.W.Bulk(key)
			n++
		}
	})
	if o.gaveUp() {
		c.W.Truncate(at)
		c.W.Error(errHardPattern)
		return
	}
	c.W.InsertArray(at, n)
}

type keyScan struct {
	cursor uint64
	scanOptions
}

func parseScan(a *Args) keyScan {
	return keyScan{parseScanCursor(a, a.All[1]), parseScanOptions(a, a.All[2:], true)}
}

func runScan(c *Ctx, s keyScan) {
	if c.TooLong(min(s.count, c.Len())) {
		return
	}
	if c.Gate != nil {
		s.scanCluster(c)
		return
	}
	next, found := s.scan(c, s.cursor)
	s.write(c, next, found)
}

// scan visits the keys from a cursor of the keyspace on, and returns those that pass the options.
func (s *keyScan) scan(c *Ctx, cursor uint64) (next uint64, found [][]byte) {
	next = c.Scan(cursor, s.count, func(key []byte, v keyspace.Value, expire int64) {
		if !s.matches(c, key) {
			return
		}
		if s.kind != nil && c.Lookups != nil { // Redis looks each key up for its type
			c.Lookups.Hits++
		}
		if s.matchesType(v) && !c.Gone(v, expire) {
			found = append(found, key)
		}
	})
	return next, found
}

// matchesType reports whether the value passes TYPE; an unknown type matches none.
func (o *scanOptions) matchesType(v keyspace.Value) bool {
	return o.kind == nil || EqualFold(o.kind, typeName(v))
}

// randomKeyTries is how many expired keys RANDOMKEY meets before it goes looking
// for a live one in order.
const randomKeyTries = 100

func runRandomkey(c *Ctx) {
	if key, ok := randomKey(c); ok {
		c.W.Bulk(key)
	} else {
		c.W.Null()
	}
}

// randomKey returns a key that is not expired; false if there is none.
func randomKey(c *Ctx) ([]byte, bool) {
	for range min(randomKeyTries, c.Len()) {
		if key, v, expire := c.KeyAt(c.Rand.Intn(c.Len())); !c.Gone(v, expire) {
			return key, true
		}
		c.alsoLooks(rankSteps)
	}
	return c.firstKey()
}

func runObjectEncoding(c *Ctx) {
	if v := objectArg(c); v != nil {
		c.W.BulkString(c.EncodingOf(v))
	}
}

const (
	errNoLFU = "ERR An LFU maxmemory policy is not selected, " +
		"access frequency not tracked. " + errPolicies
	errLFU = "ERR An LFU maxmemory policy is selected, idle time not tracked. " + errPolicies

	errPolicies = "Please note that when switching between policies at runtime " +
		"LRU and LFU data will take some time to adjust."
)

func runObjectFreq(c *Ctx) {
	switch v, u := objectArg(c), c.tracked(); {
	case v == nil:
	case u == nil || !u.Frequency:
		c.W.Error(errNoLFU)
	default:
		c.W.Int(c.frequency(c.Args[2]))
	}
}

// runObjectIdletime replies with the idle time that this member has seen.
func runObjectIdletime(c *Ctx) {
	const second = 1000
	if objectArg(c) == nil {
		return
	}
	if u := c.tracked(); u != nil && u.Frequency {
		c.W.Error(errLFU)
		return
	}
	c.W.Int(c.idle(c.Args[2]) / second)
}

// runObjectRefcount shows small integers as shared, as Redis does unless it evicts by LRU or LFU.
func runObjectRefcount(c *Ctx) {
	switch v, u := objectArg(c), c.tracked(); {
	case v == nil:
	case isSharedInteger(v) && (u == nil || !u.Evicts):
		c.W.Int(sharedRefcount)
	default:
		c.W.Int(1)
	}
}

// objectArg returns the value of the key asked about; if there is none, nil is
// replied.
func objectArg(c *Ctx) keyspace.Value {
	onMiss := c.OnMiss
	c.OnMiss = nil // Redis counts a miss of OBJECT, but sends no event
	v, _ := c.Peek(c.Args[2])
	c.OnMiss = onMiss
	if v == nil {
		c.W.Null()
	}
	return v
}

// Redis keeps one copy of each of the smallest integers and counts references to
// it no more; OBJECT REFCOUNT shows this number for them.
const (
	sharedIntegers = 10000
	sharedRefcount = 1<<31 - 1
)

func isSharedInteger(v keyspace.Value) bool {
	s, ok := v.(*keyspace.String)
	if !ok || s.Sticky() {
		return false
	}
	n, ok := ParseInt(s.Bytes())
	return ok && 0 <= n && n < sharedIntegers
}

func runObjectHelp(c *Ctx) {
	writeHelp(c, "OBJECT",
		"ENCODING <key>",
		"    Return the kind of internal representation used in order to store the value",
		"    associated with a <key>.",
		"FREQ <key>",
		"    Return the access frequency index of the <key>. The returned integer is",
		"    proportional to the logarithm of the recent access frequency of the key.",
		"IDLETIME <key>",
		"    Return the idle time of the <key>, that is the approximated number of",
		"    seconds elapsed since the last access to the key.",
		"REFCOUNT <key>",
		"    Return the number of references of the value associated with the specified",
		"    <key>.",
	)
}

// writeHelp replies with the lines between the head and foot that every HELP has.
func writeHelp(c *Ctx, container string, lines ...string) {
	c.W.Array(len(lines) + 3)
	c.W.SimpleString(container + " <subcommand> [<arg> [value] [opt] ...]. Subcommands are:")
	for _, l := range lines {
		c.W.SimpleString(l)
	}
	c.W.SimpleString("HELP")
	c.W.SimpleString("    Print this help.")
}

// DUMP and RESTORE carry a value in the encoding of RDB files (package rdb).

// Error texts of RESTORE.
const (
	errPayloadData = "ERR Bad data format"
	errTTLNegative = "ERR Invalid TTL value, must be >= 0"
	errIdleTime    = "ERR Invalid IDLETIME value, must be >= 0"
	errFrequency   = "ERR Invalid FREQ value, must be >= 0 and <= 255"
	errValueLarge  = "ERR the value takes more than 1 GiB, or one of its elements more than 60 MiB"
)

func runDump(c *Ctx) {
	v := c.Get(c.Args[1])
	if v == nil {
		c.W.Null()
		return
	}
	c.looks(v.Count() + longSteps(v))
	if s, ok := v.(*keyspace.Stream); ok && c.needsCopy(s.Len()) { // Count has only its nodes
		return
	}
	if !c.TooLong(v.Count()) {
		c.W.Bulk(dump(v))
	}
}

func dump(v keyspace.Value) []byte {
	n := v.Count()
	return rdb.Dump(DumpKind(v), n, func(put func(rdb.Element)) {
		v.Elements(0, n, func(e keyspace.Element) bool {
			put(rdb.Element(e))
			return true
		})
	})
}

// DumpKind returns the kind of value that v is written as in the format of dumps and snapshots. The
// kinds have the same numbers in both packages.
func DumpKind(v keyspace.Value) rdb.Kind {
	if h, ok := v.(*keyspace.Hash); ok && h.NextExpiry() != 0 {
		return rdb.TimedHash
	}
	return rdb.Kind(v.Kind())
}

// restoreOptions are the options of RESTORE. IDLETIME and FREQ have an effect only on members that
// track LRU and LFU respectively.
type restoreOptions struct {
	ttl       int64
	replace   bool
	absolute  bool
	idle      int64 // seconds, -1: not given
	frequency int   // -1: not given
}

func parseRestore(a *Args) (o restoreOptions) {
	o.idle, o.frequency = -1, -1
	for i := 4; i < len(a.All) && !a.Failed(); i++ {
		more := i+1 < len(a.All)
		switch arg := a.All[i]; {
		case EqualFold(arg, "REPLACE"):
			o.replace = true
		case EqualFold(arg, "ABSTTL"):
			o.absolute = true
		case EqualFold(arg, "IDLETIME") && more && o.frequency < 0:
			i++
			if o.idle = a.Int(a.All[i]); o.idle < 0 {
				a.Fail(errIdleTime)
			}
		case EqualFold(arg, "FREQ") && more && o.idle < 0:
			i++
			n := a.Int(a.All[i])
			if n < 0 || n > 255 {
				a.Fail(errFrequency)
			}
			o.frequency = int(n)
		default:
			a.Fail(resp.ErrSyntax)
		}
	}
	return o
}

func runRestore(c *Ctx, o restoreOptions) {
	key := c.Args[1]
	exists := c.Get(key) != nil
	if !o.replace && exists {
		c.W.Error(resp.ErrBusyKey)
		return
	}
	var a Args
	if o.ttl = a.Int(c.Args[2]); o.ttl < 0 {
		a.Fail(errTTLNegative)
	}
	if a.Failed() {
		c.W.Error(a.problem)
		return
	}
	restore := func() *restorer {
		r := &restorer{level: c.Level}
		r.err = r.read(c.Args[3])
		return r
	}
	r, found := inAdvance(c, payloadSteps(c.Args[3]), restore)
	if !c.Applying {
		return
	}
	if !found {
		r = restore()
	}
	c.looks(r.bytes / stepBytes) // a short payload may expand, and store nothing
	if err := r.err; err != nil {
		switch {
		case errors.Is(err, rdb.ErrPayload):
			c.W.Error(resp.ErrPayload)
		case errors.Is(err, errTooLarge):
			c.W.Error(errValueLarge)
		default:
			c.W.Error(errPayloadData)
		}
		return
	}
	if o.ttl != 0 && !o.absolute {
		o.ttl += c.Now
	}
	if o.ttl != 0 && o.ttl <= c.ExpiryNow() {
		if exists {
			c.Del(key, EventDel)
		}
	} else {
		c.notifyAdded(key)
		c.put(key, r.value, o.ttl, EventRestore)
		o.setUsage(c, key)
	}
	c.W.OK()
}

// setUsage applies IDLETIME or FREQ, if given, to the key.
func (o *restoreOptions) setUsage(c *Ctx, key []byte) {
	const second = 1000
	if o.idle >= 0 {
		c.setLastUse(key, max(c.Now-min(o.idle, c.Now/second)*second, 0))
	}
	if o.frequency >= 0 {
		c.setFrequency(key, uint8(o.frequency))
	}
}

// boundsLevel is the level from which RESTORE limits the size of a value. Older builds have no
// limit.
const boundsLevel = slotmap.LevelSecond

// restorer builds a value from a payload. It limits the value's size, since one compressed byte can
// expand to 88 bytes, or 44 elements.
type restorer struct {
	level slotmap.Level // of the entry
	value keyspace.Value
	own   bool  // it is a stream in the form of our DUMP
	bytes int   // of its elements
	err   error // of read
}

var _ rdb.Handler = (*restorer)(nil)

var (
	errTwice  = errors.New("command: an element stands in the payload twice")
	errTooNew = errors.New("command: older members of the cluster do not know this type")
	errTooFar = errors.New("command: a field expires too late")

	errTooLarge = errors.New("command: the value is too large")
)

// read makes the value of a payload, as all builds of the level do.
func (r *restorer) read(payload []byte) error {
	r.own = rdb.IsOwnStream(payload)
	if r.level < boundsLevel { // fields of hashes do not expire there either
		return rdb.RestoreUnbounded(payload, r)
	}
	if r.level < slotmap.LevelThird {
		return rdb.RestoreAtSecond(payload, r)
	}
	return rdb.Restore(payload, r)
}

// payloadSteps estimates a payload's elements. It errs low, because preparing sends the payload to
// each member a second time. The first byte is the type.
func payloadSteps(payload []byte) int {
	const stringType, bytesEach = 0, 32
	if len(payload) == 0 || payload[0] == stringType {
		return 0
	}
	return len(payload) / bytesEach
}

func (*restorer) Aux(_, _ []byte) error            { return nil }
func (*restorer) ResizeDB(_ int, _, _ int64) error { return nil }
func (*restorer) EndKey() error                    { return nil }

func (r *restorer) BeginKey(k rdb.Key) (err error) {
	if k.Kind == rdb.ZSet && r.level < zsetLevel || k.Kind == rdb.Stream && r.level < streamLevel {
		return errTooNew
	}
	r.value, err = keyspace.NewValue(keyspace.Kind(k.Kind))
	return err
}

func (r *restorer) Element(e rdb.Element) error {
	if e.Expire > keyspace.MaxFieldExpiry {
		return errTooFar
	}
	if r.level < activeLevel && r.value.Kind() == keyspace.KindStream {
		// Older builds skip the active times in Redis' payloads, and refuse those behind ours.
		switch part, _, _, _ := layout.ReadPart(e.B); {
		case part == layout.StreamActive && r.own:
			return errTooNew
		case part == layout.StreamActive:
			return nil
		}
	}
	size := len(e.A) + len(e.B)
	_, text := r.value.(*keyspace.String)
	r.bytes += size + elementBytes
	if r.level >= boundsLevel && (r.bytes > maxValueBytes || size > maxElementBytes && !text) {
		return errTooLarge
	}
	if s, ok := r.value.(*keyspace.Stream); ok {
		return r.streamPart(s, keyspace.Element(e))
	}
	if !r.value.Take(keyspace.Element(e)) {
		return errTwice
	}
	return nil
}

// streamPart takes a part of a stream, which may need more memory there than in the payload.
func (r *restorer) streamPart(s *keyspace.Stream, e keyspace.Element) error {
	more, ok := s.TakeForeign(e, maxValueBytes-r.bytes)
	switch r.bytes += more; {
	case r.bytes > maxValueBytes:
		return errTooLarge
	case !ok:
		return errTwice
	}
	return nil
}
