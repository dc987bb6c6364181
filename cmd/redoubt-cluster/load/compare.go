package load

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"math"
	"sync/atomic"
	"time"

	"github.com/tidwall/resp"
	"github.com/zeebo/xxh3"

	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/target"
	"github.com/redoubtdb/redoubt/persistence/layout"
	"github.com/redoubtdb/redoubt/persistence/rdb"
)

// The third pass reads a file once more, and asks the cluster for each of its keys.
//
// For a restore it asks with PEXPIRETIME and DUMP. Most payloads are the file's, byte for byte.
// Others hold the same value in another order or encoding, so their elements are compared by a
// digest. A value that is too large for one command is not read back; its length was checked when
// it was built (large.go).

// clockSlack is how far the cluster's time may be ahead of this machine's.
const clockSlack = 2 * time.Second

// comparison counts each key in one way.
type comparison struct {
	values bool // compare values and times to live, and not only ask whether keys exist

	same      atomic.Int64
	unread    atomic.Int64 // they exist, and their values were not read back
	expired   atomic.Int64 // they are gone, and their time has come
	missing   keyCount
	different keyCount
}

// wanted is a key of the file while the answers about it come in.
type wanted struct {
	expireMs int64
	lastMs   int64  // rdb.Value.LastMs
	payload  []byte // nil: the value is not compared

	waiting       int // requests without an answer
	gone, differs bool
}

// compare is the third pass.
func (im *importer) compare(ctx context.Context, c *comparison) error {
	return im.pass(ctx, "Comparing", &comparePass{importer: im, comparison: c}, c.answered)
}

// comparePass is the handler of the third pass.
type comparePass struct {
	*importer
	*comparison
	asking
}

func (c *comparePass) payloadBytes() int {
	if !c.values {
		return 0
	}
	return c.limits.Stream
}

func (*comparePass) Function([]byte) error { return nil }

func (c *comparePass) Value(v rdb.Value) error {
	if c.leavesOut(v) || c.refused[v.Offset] {
		return c.pipelines.Err()
	}
	if c.isExpired(v) { // it was not sent
		c.comparison.expired.Add(1)
		return c.pipelines.Err()
	}
	want := &wanted{expireMs: v.ExpireMs, lastMs: v.LastMs}
	requests := []*target.Request{target.NewRequest(v.DB, v.Name, "PEXPIRETIME", v.Name)}
	switch {
	case !c.values:
		requests[0] = target.Exists(v)
	case v.Payload != nil && v.Expanded <= int64(c.limits.Stream):
		want.payload = bytes.Clone(v.Payload)
		dump := target.NewRequest(v.DB, v.Name, "DUMP", v.Name)
		dump.AnswerBytes = len(v.Payload)
		requests = append(requests, dump)
	}
	for _, r := range requests {
		r.Note = want
	}
	want.waiting = len(requests)
	return c.pipelines.Add(requests...)
}

// answered takes an answer to EXISTS, PEXPIRETIME or DUMP, and counts the key at its last one.
func (c *comparison) answered(r *target.Request, answer resp.Value) error {
	const noKey = -2 // of PEXPIRETIME, which says -1 for a key that does not expire
	w, soon := r.Note.(*wanted), time.Now().Add(clockSlack).UnixMilli()
	switch {
	case answer.Type() == resp.Error:
		return fmt.Errorf("asking for key %q: %s", r.Key, answer)
	case !c.values:
		w.gone = answer.Integer() == 0
	case answer.IsNull(), answer.Type() == resp.Integer && answer.Integer() == noKey:
		w.gone = true
	case answer.Type() == resp.Integer:
		w.differs = w.differs || max(int64(answer.Integer()), 0) != w.expireMs
	default:
		w.differs = w.differs || !sameValue(w.payload, answer.Bytes(), soon)
	}
	switch w.waiting--; {
	case w.waiting > 0:
	case w.gone && w.lastMs <= soon:
		c.expired.Add(1)
	case w.gone:
		c.missing.add(r.Key)
	case w.differs:
		c.different.add(r.Key)
	case w.payload == nil:
		c.unread.Add(1)
	default:
		c.same.Add(1)
	}
	return nil
}

// evicted is the error for missing keys; nil if there are none.
func (c *comparison) evicted(command string) error {
	if c.missing.n == 0 {
		return nil
	}
	return fmt.Errorf("%d keys were loaded and are gone again, as when the cluster evicts keys or "+
		"a client deletes them. Raise maxmemory, and repeat the %s with --keep: %s",
		c.missing.n, command, &c.missing)
}

// sameValue reports whether two payloads hold the same value, but for fields of a hash that expire
// by nowMs.
func sameValue(a, b []byte, nowMs int64) bool {
	if bytes.Equal(a, b) {
		return true
	}
	one, other := &digest{nowMs: nowMs}, &digest{nowMs: nowMs}
	return rdb.Restore(a, one) == nil && rdb.Restore(b, other) == nil &&
		one.kind == other.kind && one.sum == other.sum
}

// digest is an rdb.Handler that sums up the hashes of a value's elements. Where their order has a
// meaning, each is hashed with its position.
type digest struct {
	nowMs    int64
	kind     rdb.Kind
	position uint64
	sum      uint64
}

func (*digest) Aux(_, _ []byte) error            { return nil }
func (*digest) ResizeDB(_ int, _, _ int64) error { return nil }
func (*digest) EndKey() error                    { return nil }

func (d *digest) BeginKey(k rdb.Key) error {
	d.kind = k.Kind
	return nil
}

func (d *digest) Element(e rdb.Element) error {
	if d.kind == rdb.Stream { // RESTORE may cut the entries into other nodes
		switch part, _, _, _ := layout.ReadPart(e.B); part {
		case layout.StreamNodes, layout.StreamActive: // not every server keeps active times
			return nil
		case layout.StreamNode:
			return rdb.StreamEntries(e, func(entry rdb.StreamEntry) error {
				d.add(entry.Ms, entry.Seq, entry.Pairs...)
				return nil
			})
		}
	}
	if e.Expire == 0 || e.Expire > d.nowMs {
		d.add(math.Float64bits(e.Score), uint64(e.Expire), e.A, e.B)
	}
	return nil
}

// add adds an element of two numbers and some texts.
func (d *digest) add(x, y uint64, texts ...[]byte) {
	if d.kind == rdb.List || d.kind == rdb.Stream {
		d.position++
	}
	var numbers [16]byte
	binary.LittleEndian.PutUint64(numbers[:], x)
	binary.LittleEndian.PutUint64(numbers[8:], y)
	hash := xxh3.HashSeed(numbers[:], d.position)
	for _, text := range texts {
		hash = xxh3.HashSeed(text, hash)
	}
	d.sum += hash
}
