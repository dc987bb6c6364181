package command

import (
	"bytes"
	"math"

	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// The commands of streams: how ids are read and entries are answered, then the commands that add,
// show and remove entries. stream_read.go has those that read new ones, and stream_group.go those
// of consumer groups, and XINFO.

// streamLevel is the cluster level that adds streams. Below it their commands do not enter the log,
// and RESTORE refuses them.
const streamLevel = slotmap.LevelSecond

func streamSpecs() []*Spec {
	return fromLevel(streamLevel, inGroup("stream", []*Spec{
		{Name: "xadd", Arity: -5, Flags: Write | DenyOOM | Fast, Do: Parsed(parseXadd, runXadd),
			Keys: []KeySpec{{
				Notes: "UPDATE instead of INSERT because of the optional trimming feature",
				Flags: "RW update", Index: 1, Step: 1,
			}},
			Since: "5.0.0", Complexity: "O(1), and O(N) to remove N entries",
			Summary: "Appends an entry to a stream",
			Tips:    []string{"nondeterministic_output"}},
		{Name: "xtrim", Arity: -4, Flags: Write, Do: Parsed(parseXtrim, runXtrim),
			Keys: oneKey("RW delete"), Since: "5.0.0", Complexity: "O(N) for N entries that go",
			Summary: "Removes entries from the beginning of a stream",
			Tips:    []string{"nondeterministic_output"}},
		{Name: "xlen", Arity: 2, Flags: ReadOnly | Fast, Do: Plain(runXlen),
			Keys: oneKey("RO"), Since: "5.0.0", Complexity: "O(1)",
			Summary: "Answers how many entries a stream has"},
		{Name: "xrange", Arity: -4, Flags: ReadOnly, Do: Parsed(parseXrange, runXrange),
			Keys: oneKey("RO access"), Since: "5.0.0", Complexity: "O(N) for N entries answered",
			Summary: "Answers the entries between two ids"},
		{Name: "xrevrange", Arity: -4, Flags: ReadOnly, Do: Parsed(parseXrevrange, runXrange),
			Keys: oneKey("RO access"), Since: "5.0.0", Complexity: "O(N) for N entries answered",
			Summary: "Answers the entries between two ids, the last one first"},
		{Name: "xdel", Arity: -3, Flags: Write | Fast, Do: Plain(runXdel),
			Keys: oneKey("RW delete"), Since: "5.0.0", Complexity: "O(1) an entry",
			Summary: "Removes entries from a stream"},
		{Name: "xdelex", Arity: -5, Flags: Write | Fast, Do: Plain(runXdelex),
			Keys: oneKey("RW delete"), Since: "8.2.0", Complexity: "O(G) an entry with G consumer groups",
			Summary: "Removes entries from a stream, and looks at who still needs them"},
		{Name: "xsetid", Arity: -3, Flags: Write | DenyOOM | Fast, Do: Parsed(parseXsetid, runXsetid),
			Keys: oneKey("RW update"), Since: "5.0.0", Complexity: "O(1)",
			Summary: "Sets what a stream knows of its past"},
		{Name: "xread", Arity: -4, Flags: ReadOnly | Blocking, Do: Parsed(parseXread, runXread),
			Cross: ByStream,
			Waits: readWaits, Keys: keysBehindStreams(1), FindKeys: readKeysFrom(1), Since: "5.0.0",
			Complexity: "O(N) for N entries answered",
			Summary:    "Answers entries of streams behind given ids"},
		{Name: "xreadgroup", Arity: -7, Flags: Write | Blocking, Do: Parsed(parseXreadgroup, runXread),
			Cross: ByStream,
			Waits: readWaits, Keys: keysBehindStreams(4), FindKeys: readKeysFrom(4), Since: "5.0.0",
			Complexity: "O(N) for N entries answered",
			Summary:    "Gives entries of streams to a consumer of a group"},
	}))
}

const errStreamID = "ERR Invalid stream ID specified as stream command argument"

// StreamID reads the id of an entry, "ms-seq" or "ms". The argument missing is the default for seq.
func (a *Args) StreamID(b []byte, missing uint64) keyspace.StreamID {
	id, _, ok := parseStreamID(b, missing, false)
	if !ok {
		a.Fail(errStreamID)
	}
	return id
}

// anyStreamID is StreamID that also takes "-" and "+", the lowest and the highest id.
func (a *Args) anyStreamID(b []byte, missing uint64) keyspace.StreamID {
	switch string(b) {
	case "-":
		return keyspace.StreamID{}
	case "+":
		return keyspace.LastStreamID()
	}
	return a.StreamID(b, missing)
}

// streamFrom reads the lower end of a range, which "(" excludes.
func (a *Args) streamFrom(b []byte) keyspace.StreamID {
	if len(b) < 2 || b[0] != '(' {
		return a.anyStreamID(b, 0)
	}
	id, ok := a.StreamID(b[1:], 0).Next()
	if !ok {
		a.Fail("ERR invalid start ID for the interval")
	}
	return id
}

// streamTo reads the upper end of a range, which "(" excludes.
func (a *Args) streamTo(b []byte) keyspace.StreamID {
	if len(b) < 2 || b[0] != '(' {
		return a.anyStreamID(b, math.MaxUint64)
	}
	id, ok := a.StreamID(b[1:], math.MaxUint64).Previous()
	if !ok {
		a.Fail("ERR invalid end ID for the interval")
	}
	return id
}

// parseStreamID reads an id. open: the form "ms-*" is allowed, whose second part is still to be
// found.
func parseStreamID(b []byte, missing uint64, open bool) (id keyspace.StreamID, whole, ok bool) {
	const longest = 127
	if len(b) > longest {
		return id, true, false
	}
	b = clipC(b, longest)
	ms, seq, both := bytes.Cut(b, []byte("-"))
	id.Ms, ok = parseUnsigned(ms)
	switch {
	case !both:
		id.Seq = missing
	case open && string(seq) == "*":
		return id, false, ok
	case ok:
		id.Seq, ok = parseUnsigned(seq)
	}
	return id, true, ok
}

// parseUnsigned reads a number as C's strtoull does, which Redis uses for ids: leading spaces, a
// sign and leading zeros are allowed.
func parseUnsigned(b []byte) (n uint64, ok bool) {
	if n, ok := ParseInt(b); ok {
		return uint64(n), n >= 0
	}
	b = bytes.TrimLeft(b, " \t\n\v\f\r")
	negative := len(b) > 0 && b[0] == '-'
	if negative || len(b) > 0 && b[0] == '+' {
		b = b[1:]
	}
	for _, c := range b {
		digit := uint64(c - '0')
		if c < '0' || c > '9' || n > (math.MaxUint64-digit)/10 {
			return 0, false
		}
		n = n*10 + digit
	}
	if negative {
		n = -n
	}
	return n, len(b) > 0
}

// streamIDs reads ids.
func streamIDs(a *Args, args [][]byte) []keyspace.StreamID {
	ids := make([]keyspace.StreamID, len(args))
	for i, b := range args {
		ids[i] = a.StreamID(b, 0)
	}
	return ids
}

func writeStreamID(c *Ctx, id keyspace.StreamID) {
	var buf [2*maxInt64Digits + 1]byte
	c.W.Bulk(id.AppendTo(buf[:0]))
}

// writeStreamEntry replies with an entry: its id, then fields and values.
func writeStreamEntry(c *Ctx, e *keyspace.StreamEntry) {
	c.alsoLooks(max(e.Len()-entryFields, 0))
	c.W.Array(2)
	writeStreamID(c, e.ID)
	c.W.Array(2 * e.Len())
	e.Each(func(field, value []byte) {
		c.W.Bulk(field)
		c.W.Bulk(value)
	})
}

// writeStreamRange replies with the entries from..to, count of them at most, 0: all, and returns
// their number. before is the number of entries already in the command's reply.
func writeStreamRange(
	c *Ctx, s *keyspace.Stream, from, to keyspace.StreamID, count int64, reverse bool, before int64,
) (n int64) {
	walk := s.Range
	if reverse {
		walk = s.RangeBack
	}
	start := c.W.Len()
	c.walks(walk(from, to, func(e *keyspace.StreamEntry) bool {
		writeStreamEntry(c, e)
		n++
		return n != count && !c.TooLong(int(before+n)) // the total is not known in advance
	}))
	c.W.InsertArray(start, int(n))
	return n
}

// writeOneEntry replies with an entry, or reports that it is not there.
func writeOneEntry(c *Ctx, f *keyspace.StreamFinder, id keyspace.StreamID) (found bool) {
	e, walked := f.Find(id)
	c.walks(walked)
	if e != nil {
		writeStreamEntry(c, e)
	}
	return e != nil
}

// Error texts of the commands that add and remove entries.
const (
	errTrimTwice = "ERR syntax error, MAXLEN and MINID options at the same time are not " +
		"compatible"
	errTrimMaxLen  = "ERR The MAXLEN argument must be >= 0."
	errTrimLimit   = "ERR The LIMIT argument must be >= 0."
	errTrimNoLimit = "ERR syntax error, LIMIT cannot be used without specifying a trimming " +
		"strategy"
	errTrimExact   = "ERR syntax error, LIMIT cannot be used without the special ~ option"
	errTrimNothing = "ERR syntax error, XTRIM must be called with a trimming strategy"
	errAddZero     = "ERR The ID specified in XADD must be greater than 0-0"
	errAddLow      = "ERR The ID specified in XADD is equal or smaller than the target stream " +
		"top item"
	errAddExhausted = "ERR The stream has exhausted the last possible ID, unable to add more items"
	errSetIDAdded   = "ERR entries_added must be positive"
	errSetIDDeleted = "ERR The ID specified in XSETID is smaller than the provided " +
		"max_deleted_entry_id"
	errSetIDGone     = "ERR The ID specified in XSETID is smaller than current max_deleted_entry_id"
	errSetIDLow      = "ERR The ID specified in XSETID is smaller than the target stream top item"
	errSetIDAddedLow = "ERR The entries_added specified in XSETID is smaller than the target " +
		"stream length"
	errNumIDs      = "ERR Number of IDs must be a positive integer"
	errNumIDsMatch = "ERR The `numids` parameter must match the number of arguments"
	errNoIDs       = "ERR IDS option is required"
)

// Without LIMIT, approximate trimming (~) removes at most the entries of trimmedNodes full nodes,
// capped at maxTrimmed. If nodes have no limit on entries, the bound is usualTrimmed.
const (
	trimmedNodes = 100
	usualTrimmed = 10_000
	maxTrimmed   = 1_000_000
)

// trimOptions is what XADD and XTRIM read alike.
type trimOptions struct {
	keyspace.Trimming
	given bool // MAXLEN or MINID

	limited  bool // LIMIT
	refsSaid bool
}

// take reads the option at a position and returns the position after it, or at if it is not a
// trimming option.
func (o *trimOptions) take(a *Args, at int) (next int) {
	arg, more := a.All[at], len(a.All)-at-1
	switch {
	case more > 0 && (EqualFold(arg, "MAXLEN") || EqualFold(arg, "MINID")):
		return o.takeThreshold(a, at)
	case more > 0 && EqualFold(arg, "LIMIT"):
		if o.Limit = a.Int(a.All[at+1]); o.Limit < 0 {
			a.Fail(errTrimLimit)
		}
		o.limited = true
		return at + 2
	}
	refs, ok := parseReferences(arg)
	if !ok || o.refsSaid {
		return at
	}
	o.Refs, o.refsSaid = refs, true
	return at + 1
}

func (o *trimOptions) takeThreshold(a *Args, at int) (next int) {
	if o.given {
		a.Fail(errTrimTwice)
	}
	o.given, o.ByID = true, EqualFold(a.All[at], "MINID")
	if at++; at+1 < len(a.All) && len(a.All[at]) == 1 && bytes.ContainsAny(a.All[at], "~=") {
		o.Rough = a.All[at][0] == '~'
		at++
	}
	if o.ByID {
		o.MinID = a.StreamID(a.All[at], 0)
		return at + 1
	}
	n := a.Int(a.All[at])
	if n < 0 {
		a.Fail(errTrimMaxLen)
	}
	o.MaxLen = uint64(n)
	return at + 1
}

// check looks at the options together. needed: there must be a threshold.
func (o *trimOptions) check(a *Args, needed bool) {
	switch {
	case o.Limit > 0 && !o.given:
		a.Fail(errTrimNoLimit)
	case needed && !o.given:
		a.Fail(errTrimNothing)
	case o.limited && !o.Rough:
		a.Fail(errTrimExact)
	}
}

// trim removes entries of s and returns how many.
func (o *trimOptions) trim(c *Ctx, s *keyspace.Stream) (removed int64) {
	t := o.Trimming
	if t.Rough && !o.limited {
		t.Limit = usualTrimmed
		if n := c.Nodes.Entries; n != 0 && n != math.MaxUint32 {
			t.Limit = min(trimmedNodes*int64(n), maxTrimmed)
		}
	}
	removed, looked, walked := s.Trim(&t)
	c.walks(walked)
	if t.Refs != keyspace.KeepReferences { // entries may go one by one, each with its undo
		looked += int(removed) * deliverySteps
	}
	c.looks(looked)
	return removed
}

// parseReferences reads what happens to pending entries.
func parseReferences(arg []byte) (refs keyspace.References, ok bool) {
	switch {
	case EqualFold(arg, "KEEPREF"):
		return keyspace.KeepReferences, true
	case EqualFold(arg, "DELREF"):
		return keyspace.DropReferences, true
	case EqualFold(arg, "ACKED"):
		return keyspace.OnlyUnneeded, true
	}
	return 0, false
}

// xaddOptions is what XADD is asked for.
type xaddOptions struct {
	trim    trimOptions
	onlyOld bool // NOMKSTREAM: the stream must be there
	id      keyspace.StreamID
	given   bool // an id, or the first part of one
	whole   bool // both parts
	pairs   [][]byte
}

func parseXadd(a *Args) (o xaddOptions) {
	at := 2
	for at < len(a.All) && !a.Failed() && string(a.All[at]) != "*" {
		next := o.trim.take(a, at)
		if next == at && EqualFold(a.All[at], "NOMKSTREAM") {
			o.onlyOld = true
			next++
		}
		if next == at {
			o.given = true
			var ok bool
			if o.id, o.whole, ok = parseStreamID(a.All[at], 0, true); !ok {
				a.Fail(errStreamID)
			}
			break
		}
		at = next
	}
	o.trim.check(a, false)
	o.pairs = a.All[min(at+1, len(a.All)):]
	switch {
	case len(o.pairs) < 2 || len(o.pairs)%2 != 0:
		a.Failf(resp.ErrWrongArityF, "xadd")
	case o.given && o.whole && o.id == keyspace.StreamID{}:
		a.Fail(errAddZero)
	}
	return o
}

// next returns the id for a new entry: the one that was given, or one that follows from the time
// and never goes back; false if it is not above last.
func (o *xaddOptions) next(last keyspace.StreamID, now int64) (id keyspace.StreamID, ok bool) {
	switch {
	case o.given && o.whole:
		id = o.id
	case o.given && o.id.Ms != last.Ms:
		id.Ms = o.id.Ms
	case o.given && last.Seq == math.MaxUint64:
		return id, false
	case o.given || uint64(now) <= last.Ms:
		id, _ = last.Next()
	default:
		id.Ms = uint64(now)
	}
	return id, id.Compare(last) > 0
}

func runXadd(c *Ctx, o xaddOptions) {
	key := c.Args[1]
	s, created, ok := editOrNew(c, key, keyspace.NewStream)
	switch {
	case !ok:
		return
	case created && o.onlyOld:
		c.W.Null()
		return
	case s.Last() == keyspace.LastStreamID():
		c.W.Error(errAddExhausted)
		return
	}
	id, ok := o.next(s.Last(), c.Now)
	if !ok {
		c.W.Error(errAddLow)
		return
	}
	s.Add(id, o.pairs, c.Nodes)
	trimmed := o.trim.given && o.trim.trim(c, s) > 0
	if created {
		c.Put(key, s, EventXAdd)
	} else {
		c.Touched(key, EventXAdd)
	}
	if trimmed {
		c.Notify(EventXTrim, key)
	}
	writeStreamID(c, id)
}

func parseXtrim(a *Args) (o trimOptions) {
	for at := 2; at < len(a.All) && !a.Failed(); {
		next := o.take(a, at)
		if next == at {
			a.Fail(resp.ErrSyntax)
		}
		at = next
	}
	o.check(a, true)
	return o
}

func runXtrim(c *Ctx, o trimOptions) {
	key := c.Args[1]
	s, ok := editStream(c, key)
	if !ok {
		return
	}
	var removed int64
	if s != nil {
		removed = o.trim(c, s)
	}
	if removed > 0 {
		c.Touched(key, EventXTrim)
	}
	c.W.Int(removed)
}

func runXlen(c *Ctx) {
	s, ok := getStream(c, c.Args[1])
	switch {
	case !ok:
	case s == nil:
		c.W.Int(0)
	default:
		c.W.Int(int64(s.Len()))
	}
}

// xrangeOptions is what XRANGE and XREVRANGE are asked for.
type xrangeOptions struct {
	from, to keyspace.StreamID
	count    int64 // -1: all
	reverse  bool
}

func parseXrange(a *Args) xrangeOptions {
	o := xrangeOptions{from: a.streamFrom(a.All[2]), to: a.streamTo(a.All[3])}
	o.parseCount(a)
	return o
}

func parseXrevrange(a *Args) xrangeOptions {
	o := xrangeOptions{from: a.streamFrom(a.All[3]), to: a.streamTo(a.All[2]), reverse: true}
	o.parseCount(a)
	return o
}

func (o *xrangeOptions) parseCount(a *Args) {
	o.count = -1
	for at := 4; at < len(a.All); at += 2 {
		if at+1 == len(a.All) || !EqualFold(a.All[at], "COUNT") {
			a.Fail(resp.ErrSyntax)
			return
		}
		o.count = max(0, a.Int(a.All[at+1]))
	}
}

func runXrange(c *Ctx, o xrangeOptions) {
	s, ok := getStream(c, c.Args[1])
	switch {
	case !ok:
	case s == nil:
		c.W.Array(0)
	case o.count == 0:
		c.W.NullArray()
	default:
		writeStreamRange(c, s, o.from, o.to, max(0, o.count), o.reverse, 0)
	}
}

func runXdel(c *Ctx) {
	key := c.Args[1]
	s, ok := editStream(c, key)
	switch {
	case !ok:
		return
	case s == nil:
		c.W.Int(0)
		return
	}
	var a Args
	ids := streamIDs(&a, c.Args[2:])
	if a.Failed() {
		c.W.Error(a.problem)
		return
	}
	if c.tooManyToFind(s, ids) {
		return
	}
	deleted := 0
	for _, id := range ids {
		if deleteEntry(c, s, id) {
			deleted++
		}
	}
	if deleted > 0 {
		c.Touched(key, EventXDel)
	}
	c.W.Int(int64(deleted))
}

// What XDELEX and XACKDEL answer for an id.
const (
	entryUnknown = -1
	entryDeleted = 1
	entryNeeded  = 2 // by a group: it stays
)

// deletion is what XDELEX and XACKDEL are asked for.
type deletion struct {
	refs keyspace.References
	ids  [][]byte // not parsed yet: Redis does that only if there is a stream
}

// parseDeletion reads "[KEEPREF|DELREF|ACKED] IDS number id ...", in any order.
func parseDeletion(a *Args, args [][]byte) (d deletion) {
	for given := false; len(args) > 0 && !a.Failed(); {
		refs, ok := parseReferences(args[0])
		switch {
		case ok && !given:
			d.refs, given, args = refs, true, args[1:]
		case len(args) > 1 && EqualFold(args[0], "IDS"):
			n, ok := ParseInt(args[1])
			if args = args[2:]; !ok || n < 1 {
				a.Fail(errNumIDs)
			} else if n > int64(len(args)) {
				a.Fail(errNumIDsMatch)
			} else {
				d.ids, args = args[:n], args[n:]
			}
		default:
			a.Fail(resp.ErrSyntax)
		}
	}
	if d.ids == nil {
		a.Fail(errNoIDs)
	}
	return d
}

func runXdelex(c *Ctx) {
	if s, ok := editStream(c, c.Args[1]); ok {
		runDeletion(c, s, nil, c.Args[2:])
	}
}

func runXackdel(c *Ctx) {
	switch s, ok := readToEdit[*keyspace.Stream](c, c.Args[1]); {
	case !ok:
	case s == nil || s.Group(c.Args[2]) == nil:
		runDeletion(c, nil, nil, c.Args[3:])
	default:
		runDeletion(c, s, s.Group(c.Args[2]), c.Args[3:])
	}
}

// runDeletion serves XDELEX, and with a group XACKDEL. s is nil if there is nothing to delete from.
// The options are parsed only now, since Redis looks at the key first.
func runDeletion(c *Ctx, s *keyspace.Stream, g *keyspace.StreamGroup, options [][]byte) {
	var a Args
	var ids []keyspace.StreamID
	d := parseDeletion(&a, options)
	if s != nil {
		ids = streamIDs(&a, d.ids)
	}
	switch {
	case a.Failed():
		c.W.Error(a.problem)
	case s == nil:
		c.W.Array(len(d.ids))
		for range d.ids {
			c.W.Int(entryUnknown)
		}
	case !c.tooManyToFind(s, ids):
		d.deleteAll(c, s, g, ids)
	}
}

func (d *deletion) deleteAll(
	c *Ctx, s *keyspace.Stream, g *keyspace.StreamGroup, ids []keyspace.StreamID,
) {
	if d.refs != keyspace.KeepReferences {
		asked := len(ids) * len(s.Groups())
		if asked > maxAsked && c.Level >= slotmap.LevelSecond {
			c.W.Error(errAsked)
			return
		}
		c.looks(asked)
	}
	before := s.Len()
	c.W.Array(len(ids))
	for _, id := range ids {
		c.W.Int(d.delete(c, s, g, id))
	}
	if s.Len() < before {
		c.Touched(c.Args[1], EventXDel)
	} else {
		c.groupsChanged(c.Args[1])
	}
}

// delete deletes an entry if the options allow it, and returns the reply for its id. With a group
// it acknowledges the entry first, and skips one that is not pending.
func (d *deletion) delete(
	c *Ctx, s *keyspace.Stream, g *keyspace.StreamGroup, id keyspace.StreamID,
) int64 {
	if g != nil && !g.Acknowledge(id) {
		return entryUnknown
	}
	switch d.refs {
	case keyspace.OnlyUnneeded:
		if s.Needed(id) {
			return entryNeeded
		}
	case keyspace.DropReferences:
		s.Forget(id)
	}
	if deleteEntry(c, s, id) || g != nil {
		return entryDeleted
	}
	return entryUnknown
}

// xsetidOptions is what XSETID is asked for.
type xsetidOptions struct {
	last, maxDeleted keyspace.StreamID
	added            int64 // -1: not given
}

func parseXsetid(a *Args) xsetidOptions {
	o := xsetidOptions{last: a.StreamID(a.All[2], 0), added: -1}
	for at := 3; at < len(a.All) && !a.Failed(); at += 2 {
		switch {
		case at+1 == len(a.All):
			a.Fail(resp.ErrSyntax)
		case EqualFold(a.All[at], "ENTRIESADDED"):
			if o.added = a.Int(a.All[at+1]); o.added < 0 {
				a.Fail(errSetIDAdded)
			}
		case EqualFold(a.All[at], "MAXDELETEDID"):
			if o.maxDeleted = a.StreamID(a.All[at+1], 0); o.last.Compare(o.maxDeleted) < 0 {
				a.Fail(errSetIDDeleted)
			}
		default:
			a.Fail(resp.ErrSyntax)
		}
	}
	return o
}

func runXsetid(c *Ctx, o xsetidOptions) {
	key := c.Args[1]
	s, ok := editStream(c, key)
	switch {
	case !ok:
		return
	case s == nil:
		c.W.Error(resp.ErrNoSuchKey)
		return
	case c.Level >= slotmap.LevelThird && o.last.Compare(s.MaxDeleted()) < 0:
		c.W.Error(errSetIDGone)
		return
	case s.Len() > 0 && o.last.Compare(topOf(c, s)) < 0:
		c.W.Error(errSetIDLow)
		return
	case s.Len() > 0 && o.added >= 0 && int64(s.Len()) > o.added:
		c.W.Error(errSetIDAddedLow)
		return
	}
	added, maxDeleted := s.Added(), s.MaxDeleted()
	if o.added >= 0 {
		added = uint64(o.added)
	}
	if o.maxDeleted != (keyspace.StreamID{}) {
		maxDeleted = o.maxDeleted
	}
	s.SetLast(o.last, added, maxDeleted)
	c.Notify(EventXSetID, key)
	c.W.OK()
}
