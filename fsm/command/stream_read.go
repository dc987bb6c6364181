package command

import (
	"bytes"
	"iter"
	"slices"

	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/resp"
)

// XREAD and XREADGROUP return entries that the client has not seen yet. They run in two steps:
// resolve determines the starting ids, and serve looks for entries after them. A blocked client
// waits with the resolved ids, so "$" keeps the value that it had when the command arrived. For
// what XREADGROUP does to its group, see stream_group.go.

func keysBehindStreams(from int) []KeySpec {
	return []KeySpec{{
		Flags: "RO access", Keyword: "STREAMS", StartFrom: from, Last: -1, Step: 1, Limit: 2,
	}}
}

// Error texts of XREAD and XREADGROUP.
const (
	errReadUnbalancedF = "ERR Unbalanced '%s' list of streams: for each stream key an ID or '%s' " +
		"must be specified."
	errReadGroupF = "ERR The %s option is only supported by XREADGROUP. You called XREAD " +
		"instead."
	errReadNoGroup = "ERR Missing GROUP option for XREADGROUP"
	errReadNewestF = "ERR The %s ID is meaningless in the context of XREADGROUP: you want to " +
		"read the history of this consumer by specifying a proper ID, or use the > ID to get new " +
		"messages. The %[1]s ID would just return an empty result set."
	errReadNew = "ERR The > ID can be specified only when calling XREADGROUP using the " +
		"GROUP <group> <consumer> option."
	errReadNoGroupF = "NOGROUP No such key '%s' or consumer group '%s' in XREADGROUP with " +
		"GROUP option"
)

// readKeysFrom returns a function that finds the positions of the keys after STREAMS. least is the
// lowest valid position of STREAMS, which in XREADGROUP must leave room for GROUP.
func readKeysFrom(least int) func(args [][]byte) ([]int, error) {
	return func(args [][]byte) ([]int, error) { return findReadKeys(args, least) }
}

// findReadKeys finds the keys after STREAMS. It skips the values of options, since a group or a
// consumer may be named STREAMS too. Checking the options is left to the command.
func findReadKeys(args [][]byte, least int) (keys []int, err error) {
	at := 1
	for at < len(args) && !EqualFold(args[at], "STREAMS") {
		switch {
		case EqualFold(args[at], "BLOCK"), EqualFold(args[at], "COUNT"):
			at += 2
		case EqualFold(args[at], "GROUP"):
			at += 3
		default:
			at++
		}
	}
	left := len(args) - at - 1
	if left < 2 || at < least {
		return nil, ErrKeyArguments
	}
	for i := range left / 2 {
		keys = append(keys, at+1+i)
	}
	return keys, nil
}

// readWaits reports whether a command has the option BLOCK.
func readWaits(args [][]byte) bool { return blockOption(args) > 0 }

// blockOption returns the position of the last option BLOCK, 0 if there is none.
func blockOption(args [][]byte) (found int) {
	for at := 1; at < len(args) && !EqualFold(args[at], "STREAMS"); at++ {
		switch {
		case EqualFold(args[at], "BLOCK"):
			found = at
			at++
		case EqualFold(args[at], "COUNT"):
			at++
		case EqualFold(args[at], "GROUP"):
			at += 2
		}
	}
	return found
}

// readOptions is what XREAD and XREADGROUP are asked for.
type readOptions struct {
	waits     bool  // BLOCK
	timeout   int64 // ms, 0: for ever
	count     int64 // maximum entries per stream, 0: all
	keys, ids [][]byte

	group    []byte // nil: XREAD
	consumer []byte
	noAck    bool
	entries  int // that the consumer has got so far, of all streams
}

// ReadGroup returns the consumer group of a valid XREADGROUP, and nil for XREAD.
func ReadGroup(args [][]byte) []byte { return parseRead(&Args{All: args}, true).group }

func parseXread(a *Args) readOptions      { return parseRead(a, false) }
func parseXreadgroup(a *Args) readOptions { return parseRead(a, true) }

func parseRead(a *Args, grouped bool) (o readOptions) {
	o.takeAll(a, grouped)
	switch {
	case o.keys == nil:
		a.Fail(resp.ErrSyntax)
	case grouped && o.group == nil:
		a.Fail(errReadNoGroup)
	case o.waits:
		a.LimitWait(o.keys)
	}
	return o
}

func (o *readOptions) takeAll(a *Args, grouped bool) {
	for at := 1; at < len(a.All) && !a.Failed() && o.keys == nil; {
		at += o.take(a, at, grouped)
	}
}

// take reads the option at a position and returns how many arguments it took.
func (o *readOptions) take(a *Args, at int, grouped bool) int {
	arg, rest := a.All[at], a.All[at+1:]
	switch {
	case EqualFold(arg, "BLOCK") && len(rest) > 0:
		o.waits = true
		o.timeout = a.Millis(rest[0])
		return 2
	case EqualFold(arg, "COUNT") && len(rest) > 0:
		o.count = max(0, a.Int(rest[0]))
		return 2
	case EqualFold(arg, "STREAMS") && len(rest) > 0:
		switch {
		case len(rest)%2 == 0:
		case grouped:
			a.Failf(errReadUnbalancedF, "xreadgroup", ">")
		default:
			a.Failf(errReadUnbalancedF, "xread", "$")
		}
		o.keys, o.ids = rest[:len(rest)/2], rest[len(rest)/2:]
		a.LimitRepeatedKeys(o.keys)
		return len(a.All)
	case EqualFold(arg, "GROUP") && len(rest) > 1:
		if !grouped {
			a.Failf(errReadGroupF, "GROUP")
		}
		o.group, o.consumer = rest[0], rest[1]
		return 3
	case EqualFold(arg, "NOACK"):
		if !grouped {
			a.Failf(errReadGroupF, "NOACK")
		}
		o.noAck = true
		return 1
	}
	a.Fail(resp.ErrSyntax)
	return 1
}

func runXread(c *Ctx, o readOptions) {
	if c.Ready != nil {
		o.only(c.Ready)
	}
	after, ok := o.resolve(c)
	if !ok || o.serve(c, after) || o.waits && c.Wait(o.wait(c, after)) {
		return
	}
	c.W.NullArray()
}

// wait returns what the client waits for when there are no entries after the ids of resolve.
func (o *readOptions) wait(c *Ctx, after []keyspace.StreamID) Wait {
	args := slices.Clone(c.Args)
	ids := args[len(args)-len(o.ids):]
	for i, id := range after {
		if id != keyspace.LastStreamID() {
			ids[i] = id.AppendTo(nil)
		}
	}
	return Wait{
		Kind: keyspace.KindStream, Keys: o.keys, Millis: o.timeout, Args: args, Gone: o.group != nil,
	}
}

// only restricts the read of a woken client to the stream that has changed.
func (o *readOptions) only(key []byte) {
	i := slices.IndexFunc(o.keys, func(k []byte) bool { return bytes.Equal(k, key) })
	o.keys, o.ids = o.keys[i:i+1], o.ids[i:i+1]
}

// lookup returns the value of a key. XREAD is applied only after a view has found nothing, and that
// has counted its lookups.
func (o *readOptions) lookup(c *Ctx, key []byte) keyspace.Value {
	if o.group == nil {
		return c.Get(key)
	}
	return c.Read(key)
}

// resolve returns, for each stream, the id after which to read. It represents ">", the entries that
// the group has not read, by the highest possible id. On failure it writes the error.
func (o *readOptions) resolve(c *Ctx) (after []keyspace.StreamID, ok bool) {
	after = make([]keyspace.StreamID, len(o.keys))
	for i, key := range o.keys {
		s, ok := typed[*keyspace.Stream](c, o.lookup(c, key))
		if !ok {
			return nil, false
		}
		if o.group != nil && (s == nil || s.Group(o.group) == nil) {
			c.W.Errorf(errReadNoGroupF, textC(key), textC(o.group))
			return nil, false
		}
		var a Args
		switch id := string(o.ids[i]); {
		case (id == "$" || id == "+") && o.group != nil:
			a.Failf(errReadNewestF, id)
		case id == ">" && o.group == nil:
			a.Fail(errReadNew)
		case id == "$", id == "+":
			after[i] = newest(c, s, id == "+")
		case id == ">":
			after[i] = keyspace.LastStreamID()
		default:
			after[i] = a.StreamID(o.ids[i], 0)
		}
		if a.Failed() {
			c.W.Error(a.problem)
			return nil, false
		}
	}
	return after, true
}

// newest returns the id after which to read: the stream's last id or, if entry is set, the id just
// before its last entry.
func newest(c *Ctx, s *keyspace.Stream, entry bool) (id keyspace.StreamID) {
	switch {
	case s == nil:
	case entry && s.Len() > 0:
		id, _ = topOf(c, s).Previous()
	default:
		id = s.Last()
	}
	return id
}

// serve replies with the entries after the ids that resolve returned, or reports that there are
// none and has written nothing. If that takes too long it leaves the last streams to the next read.
func (o *readOptions) serve(c *Ctx, after []keyspace.StreamID) bool {
	start, looked, n, entries := c.W.Len(), c.Looked, 0, int64(0)
	for i, key := range o.keys {
		if n > 0 && c.Applying && c.exceedsCombined(c.Looked-looked) {
			break
		}
		s, _ := o.lookup(c, key).(*keyspace.Stream)
		if s == nil {
			continue
		}
		from, history := after[i], false
		if o.group != nil {
			g := s.Group(o.group)
			if g == nil {
				continue
			}
			if history = from != keyspace.LastStreamID(); !history {
				from = g.Last()
			}
		}
		if !history && topOf(c, s).Compare(from) <= 0 {
			o.findsNothing(c, key)
			continue
		}
		n++
		if c.W.Proto() == 2 {
			c.W.Array(2)
		}
		c.W.Bulk(key)
		from, _ = from.Next()
		switch {
		case o.group == nil:
			entries += writeStreamRange(c, s, from, keyspace.LastStreamID(), o.count, false, entries)
		case history:
			o.repeat(c, key, from)
		default:
			o.deliver(c, key, from)
		}
	}
	switch {
	case n == 0:
	case c.W.Proto() == 2: // an array of pairs
		c.W.InsertArray(start, n)
	default:
		c.W.InsertMap(start, n)
	}
	return n > 0
}

// Cursor is where a client waits in a stream: behind an id, or behind what a group has read.
type Cursor struct {
	InGroup bool
	group   []byte
	after   keyspace.StreamID
}

// Cursors returns the keys and cursors of an XREAD or XREADGROUP that waits, from its Wait.Args.
func Cursors(args [][]byte) iter.Seq2[[]byte, Cursor] {
	return func(yield func([]byte, Cursor) bool) {
		var o readOptions
		a := Args{All: args}
		o.takeAll(&a, true)
		for i, key := range o.keys {
			cursor := Cursor{InGroup: o.group != nil, group: o.group}
			if id := string(o.ids[i]); !cursor.InGroup && id != "$" && id != "+" {
				cursor.after = a.StreamID(o.ids[i], 0)
			}
			if !yield(key, cursor) {
				return
			}
		}
	}
}

// Compare sorts cursors: those of XREAD by their ids, then those of groups by name.
func (p *Cursor) Compare(q *Cursor) int {
	switch {
	case p.InGroup != q.InGroup:
		return int(bitOf(p.InGroup) - bitOf(q.InGroup))
	case p.InGroup:
		return bytes.Compare(p.group, q.group)
	}
	return p.after.Compare(q.after)
}

// StreamHead is a stream with the id of its last entry.
type StreamHead struct {
	Stream *keyspace.Stream
	top    keyspace.StreamID
}

// HeadOf returns the head of a stream, and counts the work.
func (c *Ctx) HeadOf(s *keyspace.Stream) StreamHead { return StreamHead{s, topOf(c, s)} }

// Answers reports whether a client that waits at a cursor may get entries, or the error that its
// group is gone. If not, its command would only wait again.
func (h StreamHead) Answers(at *Cursor) bool {
	if !at.InGroup {
		return h.top.Compare(at.after) > 0
	}
	g := h.Stream.Group(at.group)
	return g == nil || h.top.Compare(g.Last()) > 0
}
