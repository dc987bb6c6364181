package command

import (
	"math"

	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Consumer groups share the entries of a stream (stream.go) among their consumers. An entry that
// was given to a consumer is pending until that acknowledges it, or another one claims it. This
// file has what XREADGROUP does to a group, XGROUP, the commands of pending entries, and last
// XINFO.

func streamGroupSpecs() []*Spec {
	return fromLevel(streamLevel, inGroup("stream", []*Spec{
		{Name: "xack", Arity: -4, Flags: Write | Fast, Do: Plain(runXack),
			Keys: oneKey("RW update"), Since: "5.0.0",
			Complexity: "O(log(N)) an entry, with N pending",
			Summary:    "Acknowledges entries that a group has pending"},
		{Name: "xackdel", Arity: -6, Flags: Write | Fast, Do: Plain(runXackdel),
			Keys: oneKey("RW update delete"), Since: "8.2.0",
			Complexity: "O(G) an entry with G consumer groups",
			Summary:    "Acknowledges entries and removes them from the stream"},
		{Name: "xpending", Arity: -3, Flags: ReadOnly, Do: Parsed(parseXpending, runXpending),
			Keys: oneKey("RO access"), Since: "5.0.0",
			Complexity: "O(N) for N entries answered or consumers",
			Summary:    "Answers what a group has pending",
			Tips:       []string{"nondeterministic_output"}},
		{Name: "xclaim", Arity: -6, Flags: Write | Fast, Do: Plain(runXclaim),
			Keys: oneKey("RW update"), Since: "5.0.0",
			Complexity: "O(log(N)) an entry, with N pending",
			Summary:    "Makes pending entries those of another consumer",
			Tips:       []string{"nondeterministic_output"}},
		{Name: "xautoclaim", Arity: -6, Flags: Write | Fast, Do: Parsed(parseXautoclaim, runXautoclaim),
			Keys: oneKey("RW delete"), Since: "6.2.0",
			Complexity: "O(1) for a small COUNT",
			Summary:    "Makes entries that are pending for long those of another consumer",
			Tips:       []string{"nondeterministic_output"}},
		xgroupSpec(),
		xinfoSpec(),
	}))
}

func xgroupSpec() *Spec {
	sub := func(name string, arity int, flags Flag, keys, since, summary string, do Handler) *Spec {
		s := &Spec{
			Name: "xgroup|" + name, Container: "xgroup", Arity: arity, Flags: flags,
			Since: since, Group: "stream", Summary: summary, Complexity: "O(1)", Do: do,
		}
		if keys != "" {
			s.Keys = keysAt(2, 0, keys)
		}
		return s
	}
	remove := sub("delconsumer", 5, Write, "RW delete", "5.0.0",
		"Removes a consumer and what it has pending", Plain(runXgroupDelConsumer))
	remove.Complexity = "O(N) for N pending entries"
	return &Spec{
		Name: "xgroup", Arity: -2, Since: "5.0.0", Group: "stream",
		Summary:    "Manages consumer groups",
		Complexity: "That of the subcommand",
		Subs: []*Spec{
			sub("create", -5, Write|DenyOOM, "RW insert", "5.0.0",
				"Makes a consumer group", Parsed(parseXgroup, runXgroupCreate)),
			sub("createconsumer", 5, Write|DenyOOM, "RW insert", "6.2.0",
				"Makes a consumer", Plain(runXgroupCreateConsumer)),
			remove,
			sub("destroy", 4, Write, "RW delete", "5.0.0",
				"Removes a consumer group", Plain(runXgroupDestroy)),
			sub("help", 2, Loading|Stale, "", "5.0.0",
				"Lists the subcommands", Plain(runXgroupHelp)),
			sub("setid", -5, Write, "RW update", "5.0.0",
				"Says how far a group has read", Parsed(parseXgroup, runXgroupSetID)),
		},
	}
}

func xinfoSpec() *Spec {
	return &Spec{
		Name: "xinfo", Arity: -2, Since: "5.0.0", Group: "stream",
		Summary:    "Looks at streams and their consumer groups",
		Complexity: "That of the subcommand",
		Subs: []*Spec{
			{
				Name: "xinfo|consumers", Container: "xinfo", Arity: 4, Flags: ReadOnly,
				Keys: keysAt(2, 0, "RO access"), Since: "5.0.0", Group: "stream",
				Summary:    "Lists the consumers of a group",
				Complexity: "O(N) for N consumers",
				Tips:       []string{"nondeterministic_output"},
				Do:         Plain(runXinfoConsumers),
			},
			{
				Name: "xinfo|groups", Container: "xinfo", Arity: 3, Flags: ReadOnly,
				Keys: keysAt(2, 0, "RO access"), Since: "5.0.0", Group: "stream",
				Summary:    "Lists the consumer groups of a stream",
				Complexity: "O(N) for N groups",
				Do:         Plain(runXinfoGroups),
			},
			{
				Name: "xinfo|help", Container: "xinfo", Arity: 2, Flags: Loading | Stale,
				Since: "5.0.0", Group: "stream",
				Summary:    "Lists the subcommands",
				Complexity: "O(1)",
				Do:         Plain(runXinfoHelp),
			},
			{
				Name: "xinfo|stream", Container: "xinfo", Arity: -3, Flags: ReadOnly,
				Keys: keysAt(2, 0, "RO access"), Since: "5.0.0", Group: "stream",
				Summary:    "Describes a stream, with FULL its groups and entries too",
				Complexity: "O(N) for N nodes of entries",
				Do:         Plain(runXinfoStream),
			},
		},
	}
}

// Error texts of the commands of consumer groups.
const (
	errGroupNoKey = "ERR The XGROUP subcommand requires the key to exist. Note that for " +
		"CREATE you may want to use the MKSTREAM option to create an empty stream automatically."
	errGroupNoneF    = "NOGROUP No such consumer group '%s' for key name '%s'"
	errGroupNoKeyF   = "NOGROUP No such key '%s' or consumer group '%s'"
	errGroupExists   = "BUSYGROUP Consumer Group name already exists"
	errGroupRead     = "ERR value for ENTRIESREAD must be positive or -1"
	errClaimIdleF    = "ERR Invalid min-idle-time argument for %s"
	errClaimOptionF  = "ERR Invalid %s option argument for XCLAIM"
	errClaimUnknownF = "ERR Unrecognized XCLAIM option '%s'"
)

// activeLevel is the level from which consumers are as in Redis 7.2: one is made and seen when it
// asks, and is active when an entry becomes pending for it. Below it, asking in vain does nothing,
// and the active time is the seen time.
const activeLevel = slotmap.LevelThird

// addConsumer makes a consumer; nil if there is one with this name.
func addConsumer(c *Ctx, g *keyspace.StreamGroup, name []byte) *keyspace.StreamConsumer {
	consumer := g.AddConsumer(name, c.Now)
	if consumer != nil && c.Level >= activeLevel {
		g.SetTimes(consumer, c.Now, keyspace.NeverActive)
	}
	return consumer
}

// consumerOf returns the named consumer, creating it if needed, and sets its seen time to now.
func consumerOf(c *Ctx, key []byte, g *keyspace.StreamGroup, name []byte) *keyspace.StreamConsumer {
	if consumer := g.Consumer(name); consumer != nil {
		active := consumer.Active()
		if c.Level < activeLevel {
			active = c.Now
		}
		g.SetTimes(consumer, c.Now, active)
		return consumer
	}
	c.Notify(EventXGroupCreateConsumer, key)
	c.alsoLooks(len(g.Consumers()) / movedSteps)
	return addConsumer(c, g, name)
}

// readerOf returns the consumer of XREADGROUP, which is made if it is new.
func (o *readOptions) readerOf(
	c *Ctx, key []byte,
) (s *keyspace.Stream, g *keyspace.StreamGroup, reader *keyspace.StreamConsumer) {
	s = c.Edit(key).(*keyspace.Stream)
	g = s.Group(o.group)
	return s, g, consumerOf(c, key, g, o.consumer)
}

// findsNothing notes that the consumer has asked for new entries of a stream that has none.
func (o *readOptions) findsNothing(c *Ctx, key []byte) {
	if o.group != nil && c.Level >= activeLevel {
		o.readerOf(c, key)
		c.groupsChanged(key)
	}
}

// deliver gives the consumer the entries that the group has not read.
func (o *readOptions) deliver(c *Ctx, key []byte, from keyspace.StreamID) {
	_, g, consumer := o.readerOf(c, key)
	defer c.groupsChanged(key)
	start, n := c.W.Len(), int64(0)
	c.walks(g.Consume(from, c.Level < slotmap.LevelThird, func(e *keyspace.StreamEntry) bool {
		writeStreamEntry(c, e)
		if !o.noAck {
			g.Deliver(consumer, keyspace.Pending{ID: e.ID, Delivered: c.Now, Count: 1})
			g.SetTimes(consumer, c.Now, c.Now)
		}
		n++
		return n != o.count
	}))
	o.delivered(c, start, n)
}

// delivered ends the answer for one stream, which has n entries from an offset on.
func (o *readOptions) delivered(c *Ctx, start int, n int64) {
	o.entries += int(n)
	c.looks(o.entries * deliverySteps)
	c.W.InsertArray(start, int(n))
}

// repeat answers what is pending for the consumer.
func (o *readOptions) repeat(c *Ctx, key []byte, from keyspace.StreamID) {
	s, g, consumer := o.readerOf(c, key)
	defer c.groupsChanged(key)
	start, n, limit := c.W.Len(), int64(0), o.count
	if limit == 0 {
		limit = math.MaxInt64
	}
	entries := s.Finder()
	for more := true; more && n < limit; n++ {
		p, ok := g.PendingOf(consumer, from)
		if !ok {
			break
		}
		if writeOneEntry(c, entries, p.ID) {
			p.Delivered, p.Count = c.Now, p.Count+1
			g.Deliver(consumer, p)
		} else { // it was deleted
			c.W.Array(2)
			writeStreamID(c, p.ID)
			c.W.NullArray()
		}
		from, more = p.ID.Next()
	}
	o.delivered(c, start, n)
}

// editGroup returns a stream and one of its groups to change; if one of them is missing the error
// is written.
func editGroup(c *Ctx, key, group []byte) (s *keyspace.Stream, g *keyspace.StreamGroup) {
	s, ok := readToEdit[*keyspace.Stream](c, key)
	if !ok {
		return nil, nil
	}
	if s != nil {
		g = s.Group(group)
	}
	if g == nil {
		c.W.Errorf(errGroupNoKeyF, textC(key), textC(group))
	}
	return s, g
}

// xgroupOptions are those of XGROUP CREATE and SETID.
type xgroupOptions struct {
	makes bool // MKSTREAM
	read  int64
}

func parseXgroup(a *Args) xgroupOptions {
	o := xgroupOptions{read: keyspace.ReadUnknown}
	creates := EqualFold(a.All[1], "CREATE")
	for at := 5; at < len(a.All) && !a.Failed(); at++ {
		switch {
		case creates && EqualFold(a.All[at], "MKSTREAM"):
			o.makes = true
		case EqualFold(a.All[at], "ENTRIESREAD") && at+1 < len(a.All):
			at++
			if o.read = a.Int(a.All[at]); o.read < keyspace.ReadUnknown {
				a.Fail(errGroupRead)
			}
		default:
			a.Failf(resp.ErrSyntaxHelpF, clipC(a.All[1], maxQuotedBytes), "XGROUP")
		}
	}
	return o
}

// readOf returns ENTRIESREAD. As in Redis 8, it is no more than were ever added to the stream.
func (o xgroupOptions) readOf(c *Ctx, s *keyspace.Stream) int64 {
	if c.Level >= slotmap.LevelThird && o.read > 0 && uint64(o.read) > s.Added() {
		return int64(s.Added())
	}
	return o.read
}

// xgroupStream returns the stream of an XGROUP subcommand to change. ok is false if the error is
// written; only CREATE may have none.
func xgroupStream(c *Ctx, makes bool) (s *keyspace.Stream, ok bool) {
	s, ok = editStream(c, c.Args[2])
	if ok && s == nil && !makes {
		c.W.Error(errGroupNoKey)
		return nil, false
	}
	return s, ok
}

// xgroupOf is xgroupStream for subcommands that need the group, too.
func xgroupOf(c *Ctx) (*keyspace.Stream, *keyspace.StreamGroup) {
	s, ok := xgroupStream(c, false)
	if !ok {
		return nil, nil
	}
	g := s.Group(c.Args[3])
	if g == nil {
		c.W.Errorf(errGroupNoneF, textC(c.Args[3]), textC(c.Args[2]))
	}
	return s, g
}

// groupStart reads the id after which a group begins; "$" is the stream's last id. It also rejects
// surplus arguments, which Redis checks only at this point.
func groupStart(
	c *Ctx, s *keyspace.Stream, options int, read func(*Args, []byte, uint64) keyspace.StreamID,
) (id keyspace.StreamID, ok bool) {
	var a Args
	switch {
	case len(c.Args) > 5+options:
		a.Failf(resp.ErrSyntaxHelpF, clipC(c.Args[1], maxQuotedBytes), "XGROUP")
	case string(c.Args[4]) == "$":
		return s.Last(), true
	default:
		id = read(&a, c.Args[4], 0)
	}
	if a.Failed() {
		c.W.Error(a.problem)
	}
	return id, !a.Failed()
}

func runXgroupCreate(c *Ctx, o xgroupOptions) {
	key := c.Args[2]
	s, ok := xgroupStream(c, o.makes)
	if !ok {
		return
	}
	created := s == nil
	if created {
		s = keyspace.NewStream()
	}
	last, ok := groupStart(c, s, 3, (*Args).StreamID)
	switch {
	case !ok:
		return
	case !s.AddGroup(c.Args[3], last, o.readOf(c, s)):
		c.W.Error(errGroupExists)
		return
	case created:
		c.Put(key, s, EventXGroupCreate)
	default:
		c.alsoLooks(len(s.Groups()) / movedSteps)
		c.groupsChanged(key)
		c.Notify(EventXGroupCreate, key)
	}
	c.W.OK()
}

func runXgroupSetID(c *Ctx, o xgroupOptions) {
	s, g := xgroupOf(c)
	if g == nil {
		return
	}
	if last, ok := groupStart(c, s, 2, (*Args).anyStreamID); ok {
		g.SetLast(last, o.readOf(c, s))
		c.Notify(EventXGroupSetID, c.Args[2])
		c.W.OK()
	}
}

func runXgroupDestroy(c *Ctx) {
	s, ok := xgroupStream(c, false)
	if !ok {
		return
	}
	if !s.RemoveGroup(c.Args[3]) {
		c.W.Int(0)
		return
	}
	c.alsoLooks(len(s.Groups()) / movedSteps)
	c.groupsChanged(c.Args[2])
	c.Notify(EventXGroupDestroy, c.Args[2])
	c.W.Int(1)
}

func runXgroupCreateConsumer(c *Ctx) {
	_, g := xgroupOf(c)
	switch {
	case g == nil:
	case addConsumer(c, g, c.Args[4]) == nil:
		c.W.Int(0)
	default:
		c.alsoLooks(len(g.Consumers()) / movedSteps)
		c.groupsChanged(c.Args[2])
		c.Notify(EventXGroupCreateConsumer, c.Args[2])
		c.W.Int(1)
	}
}

func runXgroupDelConsumer(c *Ctx) {
	_, g := xgroupOf(c)
	if g == nil {
		return
	}
	consumer := g.Consumer(c.Args[4])
	if consumer == nil {
		c.W.Int(0)
		return
	}
	c.W.Int(int64(consumer.Len()))
	c.alsoLooks(len(g.Consumers()) / movedSteps)
	g.RemoveConsumer(consumer)
	c.groupsChanged(c.Args[2])
	c.Notify(EventXGroupDelConsumer, c.Args[2])
}

func runXgroupHelp(c *Ctx) {
	writeHelp(c, "XGROUP",
		"CREATE <key> <group> <id|$> [MKSTREAM] [ENTRIESREAD <entries-read>]",
		"    Make a group that reads what comes behind an id; with MKSTREAM also the stream.",
		"CREATECONSUMER <key> <group> <consumer>",
		"    Make a consumer.",
		"DELCONSUMER <key> <group> <consumer>",
		"    Remove a consumer and what it has pending.",
		"DESTROY <key> <group>",
		"    Remove a group.",
		"SETID <key> <group> <id|$> [ENTRIESREAD <entries-read>]",
		"    Say how far a group has read.",
	)
}

func runXack(c *Ctx) {
	s, ok := readToEdit[*keyspace.Stream](c, c.Args[1])
	if !ok {
		return
	}
	var g *keyspace.StreamGroup
	if s != nil {
		g = s.Group(c.Args[2])
	}
	if g == nil {
		c.W.Int(0)
		return
	}
	var a Args
	ids := streamIDs(&a, c.Args[3:])
	if a.Failed() {
		c.W.Error(a.problem)
		return
	}
	acknowledged := 0
	for _, id := range ids {
		if g.Acknowledge(id) {
			acknowledged++
		}
	}
	c.groupsChanged(c.Args[1])
	c.W.Int(int64(acknowledged))
}

// xpendingOptions is what XPENDING is asked for.
type xpendingOptions struct {
	summary  bool
	minIdle  int64 // ms
	from, to keyspace.StreamID
	count    int64
	consumer []byte // nil: all
}

func parseXpending(a *Args) (o xpendingOptions) {
	args := a.All[3:]
	switch o.summary = len(args) == 0; {
	case o.summary:
		return o
	case len(args) < 3 || len(args) > 6:
		a.Fail(resp.ErrSyntax)
		return o
	case EqualFold(args[0], "IDLE"):
		o.minIdle = a.Int(args[1])
		if args = args[2:]; len(args) < 3 {
			a.Fail(resp.ErrSyntax)
			return o
		}
	}
	o.count = a.Int(args[2])
	o.from, o.to = a.streamFrom(args[0]), a.streamTo(args[1])
	if len(args) > 3 {
		o.consumer = args[3]
	}
	return o
}

func runXpending(c *Ctx, o xpendingOptions) {
	s, ok := getStream(c, c.Args[1])
	if !ok {
		return
	}
	var g *keyspace.StreamGroup
	if s != nil {
		g = s.Group(c.Args[2])
	}
	switch {
	case g == nil:
		c.W.Errorf(errGroupNoKeyF, textC(c.Args[1]), textC(c.Args[2]))
	case o.summary:
		writePendingSummary(c, g)
	default:
		o.list(c, g)
	}
}

func writePendingSummary(c *Ctx, g *keyspace.StreamGroup) {
	c.W.Array(4)
	c.W.Int(int64(g.Len()))
	first, ok := g.PendingFrom(keyspace.StreamID{})
	if !ok {
		c.W.Null()
		c.W.Null()
		c.W.NullArray()
		return
	}
	writeStreamID(c, first.ID)
	writeStreamID(c, g.LastPending())
	c.looks(len(g.Consumers()))
	start, n := c.W.Len(), 0
	for _, consumer := range g.Consumers() {
		if consumer.Len() > 0 {
			c.W.Array(2)
			c.W.BulkString(consumer.Name)
			c.W.BulkInt(int64(consumer.Len()))
			n++
		}
	}
	c.W.InsertArray(start, n)
}

func (o *xpendingOptions) list(c *Ctx, g *keyspace.StreamGroup) {
	next := g.PendingFrom
	if o.consumer != nil {
		consumer := g.Consumer(o.consumer)
		if consumer == nil {
			c.W.Array(0)
			return
		}
		next = func(id keyspace.StreamID) (keyspace.Pending, bool) {
			return g.PendingOf(consumer, id)
		}
	}
	start, n, seen := c.W.Len(), int64(0), 0
	for id, more := o.from, true; more && n < o.count; seen++ {
		p, ok := next(id)
		if !ok || p.ID.Compare(o.to) > 0 || c.TooLong(seen) {
			break
		}
		id, more = p.ID.Next()
		if idle := c.Now - p.Delivered; o.minIdle == 0 || idle >= o.minIdle {
			c.W.Array(4)
			writeStreamID(c, p.ID)
			c.W.BulkString(g.Owner(p).Name)
			c.W.Int(max(0, idle))
			c.W.Int(int64(p.Count))
			n++
		}
	}
	c.W.InsertArray(start, int(n))
}

// claim is what XCLAIM and XAUTOCLAIM are asked for.
type claim struct {
	minIdle   int64
	delivered int64 // ms
	retries   int64 // -1: not given
	force     bool
	justID    bool
	last      keyspace.StreamID

	consumer *keyspace.StreamConsumer // below activeLevel nil until it gets the first entry
	given    []keyspace.StreamID
}

// parseClaim reads the options of XCLAIM, which follow the ids.
func parseClaim(a *Args, now int64) (o claim, ids []keyspace.StreamID) {
	o = claim{delivered: now, retries: -1}
	minIdle, ok := ParseInt(a.All[4])
	if o.minIdle = max(0, minIdle); !ok {
		a.Failf(errClaimIdleF, "XCLAIM")
	}
	at := 5
	for ; at < len(a.All); at++ {
		id, _, ok := parseStreamID(a.All[at], 0, false)
		if !ok {
			break
		}
		ids = append(ids, id)
	}
	for at < len(a.All) && !a.Failed() {
		at += o.take(a, a.All[at], a.All[at+1:], now)
	}
	if o.delivered < 0 || o.delivered > now {
		o.delivered = now
	}
	return o, ids
}

// take reads an option and returns how many arguments it took.
func (o *claim) take(a *Args, arg []byte, rest [][]byte, now int64) int {
	switch {
	case EqualFold(arg, "FORCE"):
		o.force = true
		return 1
	case EqualFold(arg, "JUSTID"):
		o.justID = true
		return 1
	case len(rest) > 0 && EqualFold(arg, "LASTID"):
		o.last = a.StreamID(rest[0], 0)
		return 2
	}
	for _, option := range [...]struct {
		name  string
		value *int64
	}{{"IDLE", &o.delivered}, {"TIME", &o.delivered}, {"RETRYCOUNT", &o.retries}} {
		if len(rest) == 0 || !EqualFold(arg, option.name) {
			continue
		}
		n, ok := ParseInt(rest[0])
		if !ok {
			a.Failf(errClaimOptionF, option.name)
		}
		if option.name == "IDLE" {
			n = now - n
		}
		*option.value = n
		return 2
	}
	a.Failf(errClaimUnknownF, textC(arg))
	return 1
}

func runXclaim(c *Ctx) {
	key := c.Args[1]
	s, g := editGroup(c, key, c.Args[2])
	if g == nil {
		return
	}
	a := Args{All: c.Args}
	o, ids := parseClaim(&a, c.Now)
	a.LimitRepeatedIDs(ids) // each repetition adds the entry to the reply again
	if a.Failed() {
		c.W.Error(a.problem)
		return
	}
	if c.tooManyToFind(s, ids) {
		return
	}
	defer c.groupsChanged(key)
	if o.last.Compare(g.Last()) > 0 {
		g.SetLast(o.last, g.Read())
	}
	o.asks(c, g)
	entries := s.Finder()
	for _, id := range ids {
		p, pending := g.Pending(id)
		switch {
		case !hasEntry(c, entries, id):
			g.Acknowledge(id)
		case pending && o.minIdle > 0 && c.Now-p.Delivered < o.minIdle:
		case pending:
			o.give(c, g, p)
		case o.force:
			o.give(c, g, keyspace.Pending{ID: id, Count: 1})
		}
	}
	o.write(c, entries)
}

// asks notes that the consumer asks for entries.
func (o *claim) asks(c *Ctx, g *keyspace.StreamGroup) {
	if c.Level >= activeLevel {
		o.consumer = consumerOf(c, c.Args[1], g, c.Args[3])
	}
}

// give makes an entry the consumer's.
func (o *claim) give(c *Ctx, g *keyspace.StreamGroup, p keyspace.Pending) {
	if o.consumer == nil {
		o.consumer = consumerOf(c, c.Args[1], g, c.Args[3])
	}
	p.Delivered = o.delivered
	switch {
	case o.retries >= 0:
		p.Count = uint64(o.retries)
	case !o.justID:
		p.Count++
	}
	g.Deliver(o.consumer, p)
	g.SetTimes(o.consumer, c.Now, c.Now)
	o.given = append(o.given, p.ID)
}

// write answers the entries that were given.
func (o *claim) write(c *Ctx, entries *keyspace.StreamFinder) {
	c.W.Array(len(o.given))
	for _, id := range o.given {
		if o.justID {
			writeStreamID(c, id)
		} else {
			writeOneEntry(c, entries, id)
		}
	}
}

// xautoclaimOptions is what XAUTOCLAIM is asked for.
type xautoclaimOptions struct {
	minIdle int64
	from    keyspace.StreamID
	count   int64
	justID  bool
}

func parseXautoclaim(a *Args) xautoclaimOptions {
	o := xautoclaimOptions{count: 100}
	minIdle, ok := ParseInt(a.All[4])
	if !ok {
		a.Failf(errClaimIdleF, "XAUTOCLAIM")
	}
	o.minIdle, o.from = max(0, minIdle), a.streamFrom(a.All[5])
	for at := 6; at < len(a.All) && !a.Failed(); at++ {
		switch {
		case EqualFold(a.All[at], "COUNT") && at+1 < len(a.All):
			at++
			if o.count, ok = ParseInt(a.All[at]); !ok || o.count < 1 || o.count > math.MaxInt64/16 {
				a.Fail(resp.ErrCountNotPositive)
			}
		case EqualFold(a.All[at], "JUSTID"):
			o.justID = true
		default:
			a.Fail(resp.ErrSyntax)
		}
	}
	return o
}

// runXautoclaim looks at ten times as many entries as it may answer, and answers where to go on.
func runXautoclaim(c *Ctx, o xautoclaimOptions) {
	s, g := editGroup(c, c.Args[1], c.Args[2])
	if g == nil {
		return
	}
	defer c.groupsChanged(c.Args[1])
	claims := claim{delivered: c.Now, retries: -1, justID: o.justID}
	claims.asks(c, g)
	entries := s.Finder()
	var deleted []keyspace.StreamID
	next, more, looked := o.from, true, int64(0)
	for left := o.count; looked < 10*o.count && left > 0 && more; looked++ {
		p, ok := g.PendingFrom(next)
		if !ok {
			break
		}
		next, more = p.ID.Next()
		switch {
		case !hasEntry(c, entries, p.ID):
			g.Acknowledge(p.ID)
			deleted = append(deleted, p.ID)
			left--
		case o.minIdle == 0 || c.Now-p.Delivered >= o.minIdle:
			claims.give(c, g, p)
			left--
		}
	}
	c.looks(int(looked) * deliverySteps)
	var cursor keyspace.Pending
	if more {
		cursor, _ = g.PendingFrom(next)
	}
	c.W.Array(3)
	writeStreamID(c, cursor.ID)
	claims.write(c, entries)
	c.W.Array(len(deleted))
	for _, id := range deleted {
		writeStreamID(c, id)
	}
}

// XINFO shows a stream, its groups and their consumers.

func runXinfoHelp(c *Ctx) {
	writeHelp(c, "XINFO",
		"CONSUMERS <key> <group>",
		"    List the consumers of a group.",
		"GROUPS <key>",
		"    List the groups of a stream.",
		"STREAM <key> [FULL [COUNT <count>]]",
		"    Describe a stream.",
	)
}

// xinfoArg returns the stream that is asked about; if there is none the error is written.
func xinfoArg(c *Ctx) *keyspace.Stream {
	s, ok := getStream(c, c.Args[2])
	if ok && s == nil {
		c.W.Error(resp.ErrNoSuchKey)
	}
	return s
}

func runXinfoConsumers(c *Ctx) {
	s := xinfoArg(c)
	if s == nil {
		return
	}
	g := s.Group(c.Args[3])
	if g == nil {
		c.W.Errorf(errGroupNoneF, textC(c.Args[3]), textC(c.Args[2]))
		return
	}
	c.looks(len(g.Consumers()))
	c.W.Array(len(g.Consumers()))
	for _, consumer := range g.Consumers() {
		c.W.Map(4)
		c.W.BulkString("name")
		c.W.BulkString(consumer.Name)
		writeInfo(c, "pending", int64(consumer.Len()))
		writeInfo(c, "idle", max(0, c.Now-consumer.Seen()))
		inactive := consumer.Active()
		if inactive != keyspace.NeverActive {
			inactive = max(0, c.Now-inactive)
		}
		writeInfo(c, "inactive", inactive)
	}
}

func runXinfoGroups(c *Ctx) {
	s := xinfoArg(c)
	if s == nil {
		return
	}
	c.looks(len(s.Groups()))
	c.W.Array(len(s.Groups()))
	for _, g := range s.Groups() {
		c.W.Map(6)
		c.W.BulkString("name")
		c.W.BulkString(g.Name)
		writeInfo(c, "consumers", int64(len(g.Consumers())))
		writeInfo(c, "pending", int64(g.Len()))
		writeGroupProgress(c, g)
	}
}

func writeInfo(c *Ctx, name string, n int64) {
	c.W.BulkString(name)
	c.W.Int(n)
}

func writeInfoID(c *Ctx, name string, id keyspace.StreamID) {
	c.W.BulkString(name)
	writeStreamID(c, id)
}

// writeGroupProgress writes three pairs: up to where the group has read, how many entries these
// are, and how many are left, the last two null if unknown.
func writeGroupProgress(c *Ctx, g *keyspace.StreamGroup) {
	writeInfoID(c, "last-delivered-id", g.Last())
	known := func(name string, n int64, ok bool) {
		c.W.BulkString(name)
		if ok {
			c.W.Int(n)
		} else {
			c.W.Null()
		}
	}
	known("entries-read", g.Read(), g.Read() != keyspace.ReadUnknown)
	lag, ok := g.Lag()
	known("lag", lag, ok)
}

// xinfoStreamOptions is what XINFO STREAM is asked for.
type xinfoStreamOptions struct {
	full  bool
	count int64 // of entries, and of pending ones in each list; 0: all
	seen  int64 // items replied so far: entries, pending entries, groups and consumers
}

func parseXinfoStream(a *Args) xinfoStreamOptions {
	o := xinfoStreamOptions{full: len(a.All) > 3, count: 10}
	counted := len(a.All) == 6 && EqualFold(a.All[4], "COUNT")
	if o.full && (!EqualFold(a.All[3], "FULL") || len(a.All) != 4 && !counted) {
		a.Failf(resp.ErrSyntaxHelpF, clipC(a.All[1], maxQuotedBytes), "XINFO")
		return o
	}
	if counted {
		if n := a.Int(a.All[5]); n >= 0 {
			o.count = n
		}
	}
	return o
}

// runXinfoStream looks at the key before the options, as Redis does.
func runXinfoStream(c *Ctx) {
	s := xinfoArg(c)
	if s == nil {
		return
	}
	a := Args{All: c.Args}
	o := parseXinfoStream(&a)
	if a.Failed() {
		c.W.Error(a.problem)
		return
	}
	pairs := 10
	if o.full {
		pairs = 9
	}
	c.W.Map(pairs)
	writeInfo(c, "length", int64(s.Len()))
	keys, nodes := s.TreeSize()
	c.looks(keys)
	writeInfo(c, "radix-tree-keys", int64(keys))
	writeInfo(c, "radix-tree-nodes", int64(nodes))
	writeInfoID(c, "last-generated-id", s.Last())
	writeInfoID(c, "max-deleted-entry-id", s.MaxDeleted())
	writeInfo(c, "entries-added", int64(s.Added()))
	writeInfoID(c, "recorded-first-entry-id", s.First())
	if !o.full {
		writeInfo(c, "groups", int64(len(s.Groups())))
		writeEdge(c, s, "first-entry", s.First())
		writeEdge(c, s, "last-entry", topOf(c, s))
		return
	}
	c.W.BulkString("entries")
	o.seen = writeStreamRange(c, s, keyspace.StreamID{}, keyspace.LastStreamID(), o.count, false, 0)
	c.W.BulkString("groups")
	c.W.Array(len(s.Groups()))
	for _, g := range s.Groups() {
		o.group(c, g)
		o.seen += int64(1 + len(g.Consumers()))
	}
	c.looks(int(o.seen))
}

func writeEdge(c *Ctx, s *keyspace.Stream, name string, id keyspace.StreamID) {
	c.W.BulkString(name)
	if !writeOneEntry(c, s.Finder(), id) {
		c.W.Null()
	}
}

func (o *xinfoStreamOptions) group(c *Ctx, g *keyspace.StreamGroup) {
	c.W.Map(7)
	c.W.BulkString("name")
	c.W.BulkString(g.Name)
	writeGroupProgress(c, g)
	writeInfo(c, "pel-count", int64(g.Len()))
	c.W.BulkString("pending")
	o.pending(c, g.PendingFrom, func(p keyspace.Pending) {
		c.W.Array(4)
		writeStreamID(c, p.ID)
		c.W.BulkString(g.Owner(p).Name)
	})
	c.W.BulkString("consumers")
	c.W.Array(len(g.Consumers()))
	for _, consumer := range g.Consumers() {
		c.W.Map(5)
		c.W.BulkString("name")
		c.W.BulkString(consumer.Name)
		writeInfo(c, "seen-time", consumer.Seen())
		writeInfo(c, "active-time", consumer.Active())
		writeInfo(c, "pel-count", int64(consumer.Len()))
		c.W.BulkString("pending")
		next := func(id keyspace.StreamID) (keyspace.Pending, bool) {
			return g.PendingOf(consumer, id)
		}
		o.pending(c, next, func(p keyspace.Pending) {
			c.W.Array(3)
			writeStreamID(c, p.ID)
		})
	}
}

// pending answers pending entries: what begin writes, when they were delivered, and how often.
func (o *xinfoStreamOptions) pending(
	c *Ctx, next func(keyspace.StreamID) (keyspace.Pending, bool), begin func(p keyspace.Pending),
) {
	start, n := c.W.Len(), int64(0)
	p, ok := next(keyspace.StreamID{})
	for ok && (o.count == 0 || n < o.count) && !c.TooLong(int(o.seen)) {
		begin(p)
		c.W.Int(p.Delivered)
		c.W.Int(int64(p.Count))
		n, o.seen = n+1, o.seen+1
		id, more := p.ID.Next()
		if p, ok = next(id); !more {
			break
		}
	}
	c.W.InsertArray(start, int(n))
}
