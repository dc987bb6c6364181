package command

import (
	"crypto/sha1"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"math"
	"strconv"

	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/resp"
)

// The commands of the server and of connections that the state machine runs, because they look at
// keys or because scripts call them; last the subcommands of DEBUG that look at keys. All others
// are the frontend's.

func serverSpecs() []*Spec {
	return []*Spec{
		{Name: "dbsize", Arity: 1, Flags: ReadOnly | Fast | AllSlots, Do: Plain(runDbsize), Cross: Sums,
			Since: "1.0.0", Group: "server", Complexity: "O(1)",
			Summary: "Answers how many keys there are",
			Tips:    []string{"request_policy:all_shards", "response_policy:agg_sum"}},
		{Name: "flushall", Arity: -1, Flags: Write | AllSlots | AllDatabases, Cross: Agrees,
			Do:   Parsed(parseFlush, runFlushall),
			Also: []string{"dangerous"}, Since: "1.0.0", Group: "server", Complexity: "O(N) for N keys",
			Summary: "Removes all keys of all databases",
			Tips:    []string{"request_policy:all_shards", "response_policy:all_succeeded"}},
		{Name: "flushdb", Arity: -1, Flags: Write | AllSlots, Do: Parsed(parseFlush, runFlushdb),
			Cross: Agrees,
			Also:  []string{"dangerous"}, Since: "1.0.0", Group: "server", Complexity: "O(N) for N keys",
			Summary: "Removes all keys of this database",
			Tips:    []string{"request_policy:all_shards", "response_policy:all_succeeded"}},
		{Name: "select", Arity: 2, Flags: Loading | Stale | Fast, Do: Parsed(ParseSelect, runSelect),
			Also: []string{"connection"}, Since: "1.0.0", Group: "connection", Complexity: "O(1)",
			Summary: "Chooses the database"},
		{Name: "ping", Arity: -1, Flags: Fast, Do: Plain(func(c *Ctx) { Ping(c.Args, c.W) }),
			Also: []string{"connection"}, Since: "1.0.0", Group: "connection", Complexity: "O(1)",
			Summary: "Answers that the server is there",
			Tips:    []string{"request_policy:all_shards", "response_policy:all_succeeded"}},
		{Name: "echo", Arity: 2, Flags: Loading | Stale | Fast,
			Do:   Plain(func(c *Ctx) { c.W.Bulk(c.Args[1]) }),
			Also: []string{"connection"}, Since: "1.0.0", Group: "connection", Complexity: "O(1)",
			Summary: "Answers its argument"},
		{Name: "time", Arity: 1, Flags: Loading | Stale | Fast, Do: Plain(runTime),
			Since: "2.6.0", Group: "server", Complexity: "O(1)",
			Summary: "Answers the time",
			Tips:    []string{"nondeterministic_output"}},
		{
			Name: "memory", Arity: -2, Flags: Memory,
			Since: "4.0.0", Group: "server",
			Summary:    "Looks at memory",
			Complexity: "That of the subcommand",
			Subs: []*Spec{ // the frontend adds those about the process
				{
					Name: "memory|usage", Container: "memory", Arity: -3, Flags: ReadOnly,
					Keys: keysAt(2, 0, "RO"), Since: "4.0.0", Group: "server",
					Summary:    "Answers how much memory a key takes",
					Complexity: "O(1)",
					Do:         Parsed(parseMemoryUsage, runMemoryUsage),
				},
			},
		},
	}
}

func runDbsize(c *Ctx) { c.W.Int(int64(c.Len())) }

// parseFlush reads ASYNC and SYNC, which are the same here: memory is reclaimed in the background
// either way.
func parseFlush(a *Args) (o struct{}) {
	if n := len(a.All); n > 2 ||
		n == 2 && !EqualFold(a.All[1], "ASYNC") && !EqualFold(a.All[1], "SYNC") {
		a.Fail(resp.ErrSyntax)
	}
	return o
}

func runFlushall(c *Ctx, _ struct{}) {
	c.ClearAll()
	c.W.OK()
}

func runFlushdb(c *Ctx, _ struct{}) {
	c.Clear()
	c.W.OK()
}

// ParseSelect reads the argument of SELECT. Where there is only one database, the answer to others
// is that of a Redis Cluster.
func ParseSelect(a *Args) (database uint32) {
	database = a.Database(a.All[1])
	if a.problem == resp.ErrDBIndex && a.oneDatabase() {
		a.problem = resp.ErrSelectInCluster
	}
	return database
}

// runSelect is what a script calls: the database holds for the rest of it. Clients have the
// frontend's SELECT.
func runSelect(c *Ctx, database uint32) {
	c.Database = database
	c.W.OK()
}

// Ping answers PING: of scripts here, of clients in the frontend.
func Ping(args [][]byte, w *resp.Writer) {
	switch len(args) {
	case 1:
		w.SimpleString("PONG")
	case 2:
		w.Bulk(args[1])
	default:
		w.Errorf(resp.ErrWrongArityF, "ping")
	}
}

// runTime replies with the context's time, in seconds and microseconds.
func runTime(c *Ctx) {
	micros := c.Now * 1000
	if c.Micros != nil {
		micros = c.Micros()
	}
	c.W.Array(2)
	c.W.BulkString(strconv.FormatInt(micros/1e6, 10))
	c.W.BulkString(strconv.FormatInt(micros%1e6, 10))
}

func runMemoryUsage(c *Ctx, _ struct{}) {
	key := c.Args[2]
	if v, _ := c.uncounted(key); v == nil {
		c.W.Null()
		return
	}
	c.W.Int(c.bytesOf(key))
}

// parseMemoryUsage accepts SAMPLES but ignores it: the sizes of keys are tracked as they change.
func parseMemoryUsage(a *Args) (o struct{}) {
	args := a.All[3:]
	for ; len(args) >= 2 && EqualFold(args[0], "SAMPLES"); args = args[2:] {
		if a.Int(args[1]) < 0 {
			break
		}
	}
	if len(args) > 0 {
		a.Fail(resp.ErrSyntax)
	}
	return o
}

// DebugSpec returns what the state machine runs for one of DEBUG's subcommands that look at keys,
// nil for others. It stands in no table: DEBUG itself is the frontend's. Keys are looked up
// wherever they are on this node.
func DebugSpec(args [][]byte) *Spec {
	s := &Spec{Name: "debug", Flags: ReadOnly | AllSlots}
	switch sub := args[1]; {
	case EqualFold(sub, "DIGEST") && len(args) == 2:
		s.Do = Plain(debugDigest)
	case EqualFold(sub, "DIGEST-VALUE"):
		s.Do = Plain(debugDigestValue)
	case EqualFold(sub, "OBJECT") && len(args) == 3:
		s.Do = Plain(debugObject)
	default:
		return nil
	}
	return s
}

// debugObject describes a value, even an expired one. Values have no address that would
// mean anything.
func debugObject(c *Ctx) {
	v := c.stored(c.Args[2])
	if v == nil {
		c.W.Error(resp.ErrNoSuchKey)
		return
	}
	const envelope = 11 // bytes of a payload that are not the value's: type, version, checksum
	c.W.SimpleString("Value at:0x0 refcount:1 encoding:" + c.EncodingOf(v) +
		" serializedlength:" + strconv.Itoa(len(dump(v))-envelope) + " lru:0 lru_seconds_idle:0")
}

// redisDigest is Redis' hash of keys and values, by which it can be compared with this server. What
// has an order is mixed in; what has none is combined by exclusive or, so that any order gives the
// same digest.
type redisDigest [sha1.Size]byte

func (d *redisDigest) combine(b []byte) {
	for i, x := range sha1.Sum(b) {
		d[i] ^= x
	}
}

func (d *redisDigest) mix(b []byte) {
	d.combine(b)
	*d = sha1.Sum(d[:])
}

func (d *redisDigest) mixNumber(n uint32) { d.mix(binary.BigEndian.AppendUint32(nil, n)) }

func (d *redisDigest) reply(c *Ctx) { c.W.SimpleString(hex.EncodeToString(d[:])) }

// value adds a value and whether it expires.
func (d *redisDigest) value(v keyspace.Value, expire int64) {
	kind := uint32(v.Kind())
	if v.Kind() != keyspace.KindStream { // Redis begins with 0, and has modules before streams
		kind--
	}
	d.mixNumber(kind)
	if s, ok := v.(*keyspace.Stream); ok {
		d.entries(s)
	} else {
		d.elements(v)
	}
	if expire != 0 {
		d.combine([]byte("!!expire!!"))
	}
}

// entries adds a stream's entries. Its groups don't count.
func (d *redisDigest) entries(s *keyspace.Stream) {
	s.Range(keyspace.StreamID{}, keyspace.LastStreamID(), func(e *keyspace.StreamEntry) bool {
		d.mix(fmt.Appendf(nil, "%d.%d", e.ID.Ms, e.ID.Seq))
		e.Each(func(field, value []byte) {
			d.mix(field)
			d.mix(value)
		})
		return true
	})
}

func (d *redisDigest) elements(v keyspace.Value) {
	v.Elements(0, v.Count(), func(e keyspace.Element) bool {
		var element redisDigest
		switch v.Kind() {
		case keyspace.KindSet:
			d.combine(e.A)
			return true
		case keyspace.KindZSet:
			element.mix(e.A)
			element.mix(digestScore(e.Score))
		case keyspace.KindHash:
			element.mix(e.A)
			element.mix(e.B)
		default:
			d.mix(e.A)
			return true
		}
		d.combine(element[:])
		return true
	})
}

// digestScore returns a score with the 17 digits of Redis 7.0, so that all releases of Redoubt have
// the same digests.
func digestScore(score float64) []byte {
	if math.IsInf(score, 0) {
		return resp.AppendDouble(nil, score)
	}
	return strconv.AppendFloat(nil, score, 'g', 17, 64)
}

func debugDigestValue(c *Ctx) {
	c.W.Array(len(c.Args) - 2)
	for _, key := range c.Args[2:] {
		var d redisDigest
		if v, expire := c.uncounted(key); v != nil {
			d.value(v, expire)
		}
		d.reply(c)
	}
}

// debugDigest replies with the digest of all databases.
func debugDigest(c *Ctx) {
	var all redisDigest
	c.eachKeyOfAll(all.mixNumber, func(key []byte, v keyspace.Value, expire int64) {
		if c.Expired(expire) {
			return
		}
		var d redisDigest
		d.mix(key)
		d.value(v, expire)
		all.combine(d[:])
	})
	all.reply(c)
}
