package command

import (
	"crypto/sha1"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"strconv"

	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/resp"
)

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

// debugObject describes a value, also one that is past its time. Values have no address that would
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
			element.mix(resp.AppendDouble(nil, e.Score))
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

// debugDigest is that of all databases.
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
