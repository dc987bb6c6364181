package server

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/resp/server/info"
	"github.com/redoubtdb/redoubt/resp/server/tracking"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Client side caching: a client that has sent CLIENT TRACKING ON is told when something that it has
// read here may have changed.
//
// A table (trackers) remembers which clients have read which keys. A change of a key removes it and
// sends its clients an invalidation; with BCAST clients hear of all keys with a prefix, and nothing
// is remembered. If a value that a client has read changes, an invalidation always follows the
// value:
//
//  1. The key is tracked before it is read (Conn.trackReads), and the state machine reports a
//     change after making it (fsm.Listener). So any change after the read finds the key tracked. A
//     read that follows its client's writes in one entry is reported among the changes, and tracked
//     in that order.
//  2. A change may also come between tracking and reading: then the client gets the new value, and
//     the key is no longer tracked. But the invalidation goes through the outbox, which is not
//     emptied before the replies of the current round are written (output.go). It arrives after the
//     value, so the client drops the value: needlessly, but safely.
//  3. With REDIRECT another connection gets the invalidation, perhaps before the value. Clients
//     that use it have to note that they are reading before they ask, as with Redis.
//
// Some changes have no key events (fsm.Listener.KeysReplaced). After FLUSHALL, an installed
// snapshot, or a move to another group, clients are told to drop everything; after a slot is
// released, the keys of that slot. So a client learns of every change that this node sees. A
// deposed master may see changes late, so its clients are also told to drop everything, and read
// from the new master.
//
// The clients of standalone ports have a table of their own, for which the events come from the
// masters of all groups (events.go). CLIENT TRACKING ON returns when they are sent. A key is
// tracked before the read leaves this node, so rules 1 to 3 hold however late an event comes. An
// event from before the read only makes the client drop a good value. Whenever events may have been
// missed, all these clients are told to drop everything.

const (
	errCaching = "ERR CLIENT CACHING can be called only when the client is in tracking mode with " +
		"OPTIN or OPTOUT mode enabled"
	errCachingYes   = "ERR CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode."
	errCachingNo    = "ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode."
	errRedirectTo   = "ERR The client ID you want redirect to does not exist"
	errRedirectOnce = "ERR A client can only redirect to a single other client"
	errPrefix       = "ERR PREFIX option requires BCAST mode to be enabled"
	errSwitchBcast  = "ERR You can't switch BCAST mode on/off" + errSwitchTail
	errBcastOpt     = "ERR OPTIN and OPTOUT are not compatible with BCAST"
	errOptBoth      = "ERR You can't specify both OPTIN mode and OPTOUT mode"
	errSwitchOpt    = "ERR You can't switch OPTIN/OPTOUT mode" + errSwitchTail
	errSwitchTail   = " before disabling tracking for this client, and then re-enabling it " +
		"with a different mode."
	errOverlapF = "ERR Prefix '%s' overlaps with %s prefix '%s'. Prefixes for a single client " +
		"must not overlap."
)

// invalidateChannel is the channel on which RESP2 clients get invalidations.
const invalidateChannel = "__redis__:invalidate"

// trackers are the tracking clients of one kind of port, and what they have cached.
type trackers struct {
	tracking.Table
	srv        *Server
	standalone bool
	clients    atomic.Int64
}

// trackers returns those that the client belongs to while it tracks.
func (c *Conn) trackers() *trackers {
	if c.standalone {
		return &c.srv.remote.tracked
	}
	return &c.srv.tracked
}

// addTo adds the sizes to what INFO shows.
func (t *trackers) addTo(d *info.Data) {
	keys, items, prefixes := t.Sizes()
	d.Tracking.Clients += int(t.clients.Load())
	d.Tracking.Keys += keys
	d.Tracking.Items += items
	d.Tracking.Prefixes += prefixes
}

// requestClient returns the fsm.Request.Client of a standalone port's client, by which NOLOOP knows
// its own writes. A master gets requests from all nodes, so each process counts from a random base.
func (c *Conn) requestClient() int64 { return c.srv.remote.clientBase + c.id }

// trackingMode is what CLIENT TRACKING ON has asked for. It never changes.
type trackingMode struct {
	bcast, optin, optout, noloop bool

	bytes    int      // approximate memory of the prefixes
	redirect int64    // the client that gets the invalidations, 0: this one
	prefixes []string // with bcast; sorted
}

// trackReads arranges for the keys that op reads to be tracked. For a script these are its declared
// keys, if it reads anything. If writes may precede op in its entry (others), tracking is deferred
// to op.Reads, so that the client's own earlier writes do not invalidate the read.
func (c *Conn) trackReads(op *fsm.Op, others bool) {
	m := c.shared.tracking.Load()
	reads := op.Spec.Flags.Has(command.Script) || op.Spec.Flags.Has(command.ReadOnly)
	if reads && op.Forwarded && !c.standalone {
		c.invalidateForeign(op)
	}
	switch spec, args := op.Spec, op.Args; {
	case m.bcast || m.optin && !c.session.caching || m.optout && c.session.caching:
	case op.Forwarded && reads:
		c.trackKeys(spec, args) // Op.Reads would not be in order with the events
	case spec.Flags.Has(command.Script):
		op.Reads = func() { c.trackKeys(spec, args) }
	case spec.Flags.Has(command.ReadOnly) && others:
		args = fsm.CloneArgs(args) // the connection may be reading the next request by then
		op.Reads = func() { c.trackKeys(spec, args) }
	case spec.Flags.Has(command.ReadOnly):
		c.trackKeys(spec, args)
	}
}

// trackKeys notes that the client is going to have the values of a command's keys. Any goroutine
// may call it.
func (c *Conn) trackKeys(spec *command.Spec, args [][]byte) {
	limit := c.srv.cfg.Load().Clients.TrackingMax
	keys, _ := spec.KeyPositions(args)
	for _, at := range keys {
		c.srv.invalidateForgotten(c.trackers().Track(c.id, args[at], limit))
	}
}

// invalidateForgotten invalidates keys that were removed from the tracking table.
func (s *Server) invalidateForgotten(forgotten []tracking.Forgotten) {
	for _, f := range forgotten {
		s.invalidate([]string{f.Key}, f.Clients)
	}
}

// invalidateChanged invalidates what an entry has changed. Clients with BCAST hear of all keys with
// a prefix at once.
func (t *trackers) invalidateChanged(events []fsm.KeyEvent) {
	s, announced := t.srv, map[string][]fsm.KeyEvent{}
	for _, e := range events {
		if e.Read != nil {
			e.Read()
			continue
		}
		if e.Event == command.EventNew || e.Event == command.EventKeyMiss {
			continue
		}
		own := int64(0) // the writer, if it has set NOLOOP
		if m := s.trackingOf(e.Client); m != nil && m.noloop && !m.bcast {
			own = e.Client
		}
		readers := slices.DeleteFunc(t.Forget(e.Key, own), func(id int64) bool {
			m := s.trackingOf(id)
			return m == nil || m.bcast // it has read the key before it asked for BCAST
		})
		s.invalidate([]string{string(e.Key)}, readers)
		for _, prefix := range t.Prefixes(e.Key) {
			announced[prefix] = append(announced[prefix], e)
		}
	}
	for _, prefix := range slices.Sorted(maps.Keys(announced)) {
		s.broadcast(announced[prefix], t.Listeners(prefix))
	}
}

// broadcast tells clients with BCAST what has changed.
func (s *Server) broadcast(events []fsm.KeyEvent, clients []int64) {
	keys := func(but int64) (keys []string) {
		for _, e := range events {
			if e.Client == 0 || e.Client != but {
				keys = append(keys, string(e.Key))
			}
		}
		slices.Sort(keys)
		return slices.Compact(keys)
	}
	var others []int64
	for _, id := range clients {
		if m := s.trackingOf(id); m != nil && m.noloop {
			s.invalidate(keys(id), []int64{id})
		} else {
			others = append(others, id)
		}
	}
	s.invalidate(keys(0), others)
}

// trackingOf returns nil for a client that is gone, or does not track.
func (s *Server) trackingOf(id int64) *trackingMode {
	if c := s.client(id); c != nil {
		return c.shared.tracking.Load()
	}
	return nil
}

// invalidateSlots invalidates all that clients may know of some slots.
func (t *trackers) invalidateSlots(first, last uint16) {
	if first == 0 && last == slotmap.SlotCount-1 {
		t.invalidateEverything()
		return
	}
	t.srv.invalidateForgotten(t.ForgetSlots(first, last))
	t.dropAll(func(m *trackingMode) bool { return m.bcast })
}

// invalidateEverything tells all tracking clients to drop their caches.
func (t *trackers) invalidateEverything() {
	t.Clear() // first, so that keys read after the invalidation stay tracked
	t.dropAll(func(*trackingMode) bool { return true })
}

// dropAll tells the clients whose mode satisfies fits to drop their caches.
func (t *trackers) dropAll(fits func(m *trackingMode) bool) {
	if t.clients.Load() == 0 {
		return
	}
	var clients []int64
	for _, c := range t.srv.allClients() {
		if m := c.shared.tracking.Load(); m != nil && c.standalone == t.standalone && fits(m) {
			clients = append(clients, c.id)
		}
	}
	t.srv.sendInvalidations(clients, (*resp.Writer).Null)
}

// invalidate tells clients that keys have changed.
func (s *Server) invalidate(keys []string, clients []int64) {
	if len(keys) == 0 || len(clients) == 0 {
		return
	}
	s.sendInvalidations(clients, func(w *resp.Writer) {
		w.Array(len(keys))
		for _, key := range keys {
			w.BulkString(key)
		}
	})
}

// sendInvalidations sends an invalidation to clients. The function what writes its list of keys.
func (s *Server) sendInvalidations(clients []int64, what func(w *resp.Writer)) {
	inBand := newMessage(func(w *resp.Writer) {
		w.Push(2)
		w.BulkString("invalidate")
		what(w)
	})
	published := newMessage(func(w *resp.Writer) {
		w.Push(3)
		w.BulkString("message")
		w.BulkString(invalidateChannel)
		what(w)
	})
	published.listening = true
	published.resp3, inBand.resp2 = inBand.resp3, nil
	for _, id := range clients {
		s.sendInvalidation(id, inBand, published)
	}
}

// sendInvalidation sends an invalidation to a client or to its REDIRECT target. In RESP2 only a
// target that is subscribed can receive it.
func (s *Server) sendInvalidation(id int64, inBand, published *message) {
	c := s.client(id)
	if c == nil {
		return
	}
	m := c.shared.tracking.Load()
	switch {
	case m == nil:
		return
	case m.redirect == 0:
		c.push(inBand)
		return
	}
	to := s.client(m.redirect)
	switch {
	case to == nil:
		c.shared.setFlag(flagBrokenRedirect, true)
		broken := newMessage(func(w *resp.Writer) {
			w.Push(2)
			w.BulkString("tracking-redir-broken")
			w.Int(m.redirect)
		})
		broken.resp2 = nil
		c.push(broken)
	case to.shared.has(flagPubSub):
		to.push(published)
	default:
		to.push(inBand)
	}
}

// track begins or, with nil, ends the tracking of a client.
func (c *Conn) track(m *trackingMode) {
	t, before := c.trackers(), c.shared.tracking.Load()
	if before == nil && m != nil {
		t.count(1)
		if c.standalone {
			c.yieldLoop()
			c.srv.remote.followers.Await(c.ctx) // before the mode is set: it hears of no earlier gap
		}
	}
	if m != nil {
		for _, prefix := range m.prefixes {
			t.Listen(c.id, prefix)
		}
	}
	c.shared.tracking.Store(m)
	c.addMemory(int64(m.weight() - before.weight()))
	c.shared.setFlag(flagBrokenRedirect, false)
	c.session.caching = false
	if before != nil && m == nil {
		for _, prefix := range before.prefixes {
			t.Unlisten(c.id, prefix)
		}
		t.count(-1)
		t.Sweep(func(id int64) bool { return c.srv.client(id) == nil })
	}
}

// count changes the number of clients, and with it the events that are asked for.
func (t *trackers) count(more int64) {
	t.clients.Add(more)
	t.srv.updateWanted()
	if t.standalone {
		t.srv.remote.followers.Update()
	}
}

// weight returns the mode's approximate memory in bytes.
func (m *trackingMode) weight() int {
	if m == nil {
		return 0
	}
	return m.bytes
}

func clientTracking(s *Server, c *Conn, args [][]byte, w *resp.Writer) {
	m, text := s.parseTracking(args[3:])
	on := command.EqualFold(args[2], "ON")
	switch {
	case text != "":
	case !on && !command.EqualFold(args[2], "OFF"):
		text = resp.ErrSyntax
	case on:
		text = m.follow(c.shared.tracking.Load())
	default:
		m = nil
	}
	if text != "" {
		w.Error(text)
		return
	}
	c.track(m)
	w.OK()
}

func (s *Server) parseTracking(options [][]byte) (m *trackingMode, text string) {
	m = &trackingMode{}
	for i := 0; i < len(options); i++ {
		more := i+1 < len(options)
		switch name := options[i]; {
		case command.EqualFold(name, "REDIRECT") && more:
			i++
			if text := m.redirectTo(s, options[i]); text != "" {
				return nil, text
			}
		case command.EqualFold(name, "PREFIX") && more:
			i++
			m.prefixes = append(m.prefixes, string(options[i]))
		case command.EqualFold(name, "BCAST"):
			m.bcast = true
		case command.EqualFold(name, "OPTIN"):
			m.optin = true
		case command.EqualFold(name, "OPTOUT"):
			m.optout = true
		case command.EqualFold(name, "NOLOOP"):
			m.noloop = true
		default:
			return nil, resp.ErrSyntax
		}
	}
	return m, ""
}

func (m *trackingMode) redirectTo(s *Server, id []byte) (text string) {
	n, ok := command.ParseInt(id)
	switch {
	case m.redirect != 0:
		return errRedirectOnce
	case !ok:
		return resp.ErrNotInteger
	case s.client(n) == nil:
		return errRedirectTo
	}
	m.redirect = n
	return ""
}

// follow validates m and the switch to it from before, and merges in the existing prefixes. before
// is nil if the client does not track yet.
func (m *trackingMode) follow(before *trackingMode) (text string) {
	switch {
	case len(m.prefixes) > maxNames:
		return errTooManyNames
	case !m.bcast && len(m.prefixes) > 0:
		return errPrefix
	case before != nil && before.bcast != m.bcast:
		return errSwitchBcast
	case m.bcast && (m.optin || m.optout):
		return errBcastOpt
	case m.optin && m.optout:
		return errOptBoth
	case before != nil && (m.optin && before.optout || m.optout && before.optin):
		return errSwitchOpt
	case !m.bcast:
		return ""
	}
	var known []string
	if before != nil {
		known = before.prefixes
	}
	if text := overlap(m.prefixes, known); text != "" {
		return text
	}
	if len(m.prefixes) == 0 {
		m.prefixes = []string{""} // all keys
	}
	m.prefixes = slices.Concat(m.prefixes, known)
	slices.Sort(m.prefixes)
	m.prefixes = slices.Compact(m.prefixes)
	for _, prefix := range m.prefixes {
		m.bytes += prefixBytes + len(prefix)
	}
	return ""
}

// prefixBytes is the approximate memory overhead of a prefix.
const prefixBytes = 300

// overlap returns an error if a given prefix overlaps another prefix. Like Redis, it names the
// first such prefix, paired with a known one if possible. Known prefixes may overlap each other:
// BCAST without PREFIX adds the empty prefix unchecked.
func overlap(given, known []string) (text string) {
	overlapping := overlappingPrefixes(slices.Concat(given, known))
	at := slices.IndexFunc(given, func(prefix string) bool { return overlapping[prefix] })
	if at < 0 {
		return ""
	}
	first, later := given[at], given[at+1:]
	overlaps := func(other string) bool {
		return strings.HasPrefix(first, other) || strings.HasPrefix(other, first)
	}
	if i := slices.IndexFunc(known, overlaps); i >= 0 {
		return fmt.Sprintf(errOverlapF, first, "an existing", known[i])
	}
	return fmt.Sprintf(errOverlapF, first, "another provided",
		later[slices.IndexFunc(later, overlaps)])
}

// overlappingPrefixes returns the prefixes that overlap another. It sorts all in place, so that
// each prefix is directly followed by its extensions.
func overlappingPrefixes(all []string) map[string]bool {
	slices.Sort(all)
	overlapping := map[string]bool{}
	for shortest, i := 0, 1; i < len(all); i++ {
		if strings.HasPrefix(all[i], all[shortest]) {
			overlapping[all[shortest]], overlapping[all[i]] = true, true
		} else {
			shortest = i
		}
	}
	return overlapping
}

// clientCaching chooses whether the keys of the next command are remembered, or those of the next
// transaction.
func clientCaching(_ *Server, c *Conn, args [][]byte, w *resp.Writer) {
	m := c.shared.tracking.Load()
	yes, no := command.EqualFold(args[2], "YES"), command.EqualFold(args[2], "NO")
	switch {
	case m == nil:
		w.Error(errCaching)
	case yes && !m.optin:
		w.Error(errCachingYes)
	case no && !m.optout:
		w.Error(errCachingNo)
	case !yes && !no:
		w.Error(resp.ErrSyntax)
	default:
		c.session.caching = true
		w.OK()
	}
}

func clientGetRedir(_ *Server, c *Conn, _ [][]byte, w *resp.Writer) {
	w.Int(c.shared.redirection())
}

// redirection is the client that gets the invalidations, 0: this one, -1: tracking is off.
func (s *shared) redirection() int64 {
	if m := s.tracking.Load(); m != nil {
		return m.redirect
	}
	return -1
}

func clientTrackingInfo(_ *Server, c *Conn, _ [][]byte, w *resp.Writer) {
	flags, prefixes := []string{"off"}, []string(nil)
	if m := c.shared.tracking.Load(); m != nil {
		flags, prefixes = m.flags(c), m.prefixes
	}
	w.Map(3)
	w.BulkString("flags")
	w.Set(len(flags))
	for _, flag := range flags {
		w.BulkString(flag)
	}
	w.BulkString("redirect")
	w.Int(c.shared.redirection())
	w.BulkString("prefixes")
	w.Array(len(prefixes))
	for _, prefix := range prefixes {
		w.BulkString(prefix)
	}
}

func (m *trackingMode) flags(c *Conn) []string {
	flags := []string{"on"}
	for _, f := range []struct {
		name string
		on   bool
	}{
		{"bcast", m.bcast},
		{"optin", m.optin}, {"caching-yes", m.optin && c.session.caching},
		{"optout", m.optout}, {"caching-no", m.optout && c.session.caching},
		{"noloop", m.noloop},
		{"broken_redirect", c.shared.has(flagBrokenRedirect)},
	} {
		if f.on {
			flags = append(flags, f.name)
		}
	}
	return flags
}
