package server

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/resp/server/tracking"
)

// Client side caching: a client that has sent CLIENT TRACKING ON is told when something that it has
// read here may have changed.
//
// Server.tracked remembers which clients have read which keys. A change of a key removes it and
// sends its clients an invalidation; with BCAST clients hear of all keys with a prefix, and nothing
// is remembered. For each value that a client has got there is an invalidation behind it, if the
// value changes:
//
//  1. The key is remembered before it is read (Conn.trackReads), and the state machine tells of a
//     change when it has been made (fsm.Listener). So whatever changes behind the read finds the
//     key there. A read behind writes of its own client, in one entry, is told among the changes,
//     and remembered in their order.
//  2. A change may also come between the two: then the client gets the new value, and nobody
//     remembers that. But the invalidation goes through the outbox, from which nothing is taken
//     before the replies of the present round have been written (output.go). It comes behind the
//     value, and the client drops that: once too often, never once too rarely.
//  3. With REDIRECT another connection gets it, perhaps before the value. Clients that use it have
//     to note that they are reading before they ask, as with Redis.
//
// Some changes have no event of their own (fsm.Listener.KeysReplaced): after FLUSHALL, a snapshot
// that took the state's place, or another group, clients are told to drop everything; if a slot is
// released, whatever they know of it. So a client hears of all changes that this node hears of. A
// master that leads no longer may hear of them late, so its clients are told to drop everything
// too, and go to the next one.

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

// invalidateChannel is where clients get invalidations that speak RESP2.
const invalidateChannel = "__redis__:invalidate"

// trackingMode is what CLIENT TRACKING ON has asked for. It never changes.
type trackingMode struct {
	bcast, optin, optout, noloop bool

	bytes    int      // that the prefixes take, about
	redirect int64    // the client that gets the invalidations, 0: this one
	prefixes []string // with bcast; sorted
}

// trackReads sees to it that the keys which an op is going to read for the client are remembered.
// Those of a script are its declared ones, if it reads anything at all. Behind writes of the same
// entry the state machine says when it reads: what the client has changed itself before is not
// news.
func (c *Conn) trackReads(op *fsm.Op, others bool) {
	m := c.shared.tracking.Load()
	switch spec, args := op.Spec, op.Args; {
	case m.bcast || m.optin && !c.session.caching || m.optout && c.session.caching:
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
		c.srv.invalidateForgotten(c.srv.tracked.Track(c.id, args[at], limit))
	}
}

// invalidateForgotten invalidates keys that are remembered no longer.
func (s *Server) invalidateForgotten(forgotten []tracking.Forgotten) {
	for _, f := range forgotten {
		s.invalidate([]string{f.Key}, f.Clients)
	}
}

// invalidateChanged invalidates what an entry has changed. Clients with BCAST hear of all keys with
// a prefix at once.
func (s *Server) invalidateChanged(events []fsm.KeyEvent) {
	announced := map[string][]fsm.KeyEvent{}
	for _, e := range events {
		if e.Read != nil {
			e.Read()
			continue
		}
		if e.Event == command.EventNew || e.Event == command.EventKeyMiss {
			continue
		}
		own := int64(0) // who does not want to hear of it
		if m := s.trackingOf(e.Client); m != nil && m.noloop && !m.bcast {
			own = e.Client
		}
		readers := slices.DeleteFunc(s.tracked.Forget(e.Key, own), func(id int64) bool {
			m := s.trackingOf(id)
			return m == nil || m.bcast // it has read the key before it asked for BCAST
		})
		s.invalidate([]string{string(e.Key)}, readers)
		for _, prefix := range s.tracked.Prefixes(e.Key) {
			announced[prefix] = append(announced[prefix], e)
		}
	}
	for _, prefix := range slices.Sorted(maps.Keys(announced)) {
		s.broadcast(announced[prefix], s.tracked.Listeners(prefix))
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
func (s *Server) invalidateSlots(first, last uint16) {
	s.invalidateForgotten(s.tracked.ForgetSlots(first, last))
	s.dropAll(func(m *trackingMode) bool { return m.bcast })
}

// invalidateEverything invalidates everything.
func (s *Server) invalidateEverything() {
	s.tracked.Clear() // first: what is remembered from now on is read from now on
	s.dropAll(func(*trackingMode) bool { return true })
}

// dropAll tells clients in some modes to drop all keys that they know.
func (s *Server) dropAll(fits func(m *trackingMode) bool) {
	var clients []int64
	for _, c := range s.allClients() {
		if m := c.shared.tracking.Load(); m != nil && fits(m) {
			clients = append(clients, c.id)
		}
	}
	s.sendInvalidations(clients, (*resp.Writer).Null)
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

// sendInvalidations tells clients to drop what.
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

// sendInvalidation sends it to a client, or to the one that it has redirected to: in RESP2 only
// that one can get it, if it listens to channels.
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
	s, before := c.srv, c.shared.tracking.Load()
	if m != nil {
		for _, prefix := range m.prefixes {
			s.tracked.Listen(c.id, prefix)
		}
	}
	c.shared.tracking.Store(m)
	c.addMemory(int64(m.weight() - before.weight()))
	c.shared.setFlag(flagBrokenRedirect, false)
	c.session.caching = false
	switch {
	case before == nil && m != nil:
		s.trackers.Add(1)
		s.updateWanted()
	case before != nil && m == nil:
		for _, prefix := range before.prefixes {
			s.tracked.Unlisten(c.id, prefix)
		}
		s.trackers.Add(-1)
		s.updateWanted()
		s.tracked.Sweep(func(id int64) bool { return s.client(id) == nil })
	}
}

// weight is what the mode holds of memory.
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

// follow checks whether the client may go on in this mode, and adds the prefixes that it has
// already. before is nil if it does not track yet.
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

// prefixBytes is what a prefix takes besides its text, about.
const prefixBytes = 300

// overlap looks for two prefixes that fit the same keys. As Redis does, it names the first given
// one that overlaps, and with it a known one if there is any. Known ones may overlap each other:
// BCAST without PREFIX adds the empty one, whatever is there.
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

// overlappingPrefixes returns those that overlap another one. It sorts all: then the prefixes that
// begin with another one stand right behind that.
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

// redirection is the client that gets the invalidations, 0: this one, -1: there are none.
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
