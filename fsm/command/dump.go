package command

import (
	"errors"

	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/persistence/rdb"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Error texts of RESTORE.
const (
	errPayloadData = "ERR Bad data format"
	errTTLNegative = "ERR Invalid TTL value, must be >= 0"
	errIdleTime    = "ERR Invalid IDLETIME value, must be >= 0"
	errFrequency   = "ERR Invalid FREQ value, must be >= 0 and <= 255"
	errValueLarge  = "ERR the value takes more than 1 GiB, or one of its elements more than 60 MiB"
)

func dumpSpecs() []*Spec {
	return inGroup("generic", []*Spec{
		{Name: "dump", Arity: 2, Flags: ReadOnly, Do: Plain(runDump),
			Keys: oneKey("RO access"), Since: "2.6.0", Complexity: "O(N) where N is the size of the value",
			Summary: "Serializes the value of a key",
			Tips:    []string{"nondeterministic_output"}},
		{Name: "restore", Arity: -4, Flags: Write | DenyOOM, Do: Parsed(parseRestore, runRestore),
			Keys: oneKey("OW update"), Also: []string{"dangerous"}, Since: "2.6.0",
			Complexity: "O(N) where N is the size of the value",
			Summary:    "Makes a key of what DUMP has serialized"},
	})
}

func runDump(c *Ctx) {
	v := c.Get(c.Args[1])
	if v == nil {
		c.W.Null()
		return
	}
	if text, ok := v.(*keyspace.String); ok {
		c.looks(text.Len() / stepBytes)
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

// restoreOptions are the options of RESTORE. IDLETIME and FREQ have an effect on members that keep
// the like.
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
	r, newest := restorer{level: c.Level}, uint16(rdb.PayloadRedis)
	if c.Level >= fieldTimesLevel {
		newest = rdb.VersionValkey
	}
	if err := rdb.Restore(c.Args[3], newest, &r); err != nil {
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
	if o.ttl != 0 && o.ttl <= c.Now {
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

// setUsage tells this member how the key was used, as far as that is known.
func (o *restoreOptions) setUsage(c *Ctx, key []byte) {
	const second = 1000
	if o.idle >= 0 {
		c.setLastUse(key, max(c.Now-min(o.idle, c.Now/second)*second, 0))
	}
	if o.frequency >= 0 {
		c.setFrequency(key, uint8(o.frequency))
	}
}

// restorer makes a value of what a payload holds. That may be compressed: of each of its bytes come
// up to 88, or 44 elements, so the value is bounded.
type restorer struct {
	level slotmap.Level // of the entry
	value keyspace.Value
	bytes int // of its elements
}

var _ rdb.Handler = (*restorer)(nil)

var (
	errTwice  = errors.New("command: an element stands in the payload twice")
	errTooNew = errors.New("command: older members of the cluster do not know this type")
	errTooFar = errors.New("command: a field expires too late")

	errTooLarge = errors.New("command: the value is too large")
)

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
	size := len(e.A) + len(e.B)
	_, text := r.value.(*keyspace.String)
	if r.bytes += size + elementBytes; r.bytes > maxValueBytes || size > maxElementBytes && !text {
		return errTooLarge
	}
	take := r.value.Take
	if s, ok := r.value.(*keyspace.Stream); ok {
		take = s.TakeForeign
	}
	if !take(keyspace.Element(e)) {
		return errTwice
	}
	return nil
}
