package server

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/resp/server/acl"
	"github.com/redoubtdb/redoubt/slotmap"
)

// How clients are listed and closed. Each connection publishes its visible state in atomic fields
// (shared), so other goroutines can read it without a lock. CLIENT LIST prints that state and
// CLIENT KILL closes clients; both select clients by the same options (clientFilter).
//
// The server also closes clients when their total memory exceeds maxmemory-clients (evict). If that
// is unset a built-in limit applies: a few clients that never read, or send endless requests, could
// otherwise exhaust the process's memory.
//
// A client's memory is its read buffer, the commands queued in MULTI, its watched keys, its
// subscriptions and prefixes, its names, and its pending output. Each connection keeps its own sum
// (shared.memory), and the Server keeps the total. Above the limit the largest client is closed, as
// in Redis; clients with CLIENT NO-EVICT are exempt.

const (
	errClientTypeF = "ERR Unknown client type '%s'"
	errClientID    = "ERR Invalid client ID"
)

// shared is what other connections see of a client, in CLIENT LIST above all.
type shared struct {
	created time.Time
	unix    bool         // it has come over a unix socket
	active  atomic.Int64 // ns since created, when something last came from the client or went to it
	// last is always a spec of Server.table, since passKnown reuses it.
	last    atomic.Pointer[command.Spec]
	name    atomic.Pointer[string]
	libName atomic.Pointer[string]
	libVer  atomic.Pointer[string]
	queued  atomic.Int32 // commands queued in MULTI, -1 outside
	watched atomic.Int32 // number of watched keys
	proto   atomic.Int32
	flags   atomic.Uint32
	parked  atomic.Pointer[parked]  // the command that waits, if one does
	waiting atomic.Pointer[keyWait] // of a command that may wait for a key, parked or not
	memory  atomic.Int64            // bytes that the client holds (addMemory)
	evicted atomic.Bool             // closed because of maxmemory-clients
	changes atomic.Bool             // a command that may write is under way (awaitChanges)

	tracking atomic.Pointer[trackingMode] // nil: off
	database atomic.Uint32                // the selected database
	user     atomic.Pointer[acl.User]
	spared   atomic.Bool // by closeGone: the client changes users, and closes itself if need be

	password atomic.Pointer[string] // the acl.Hash of what it last logged in with
}

// Bits of shared.flags. CLIENT LIST derives further flags from other fields (flagLetters).
const (
	flagReadonly = 1 << iota
	flagClosing
	flagNoEvict
	flagBlocked // a command waits
	flagMonitor
	flagPubSub
	flagNoTouch        // reads do not count as use of their keys
	flagRedirect       // CLIENT CAPA redirect
	flagBrokenRedirect // the client that gets the invalidations is gone
	flagUnsubscribed   // a subscription of the client may have ended (hasSubscription)
)

func (s *shared) init() {
	s.created = time.Now()
	s.queued.Store(-1)
	s.proto.Store(2)
	for _, p := range []*atomic.Pointer[string]{&s.name, &s.libName, &s.libVer, &s.password} {
		p.Store(new(string))
	}
}

// touch notes that something came from the client or went to it.
func (s *shared) touch() { s.touchAt(time.Now()) }

func (s *shared) touchAt(now time.Time) { s.active.Store(int64(now.Sub(s.created))) }

// idle is how long nothing has come from the client or gone to it.
func (s *shared) idle() time.Duration {
	return time.Since(s.created) - time.Duration(s.active.Load())
}

// has reports whether the client has one of the flags.
func (s *shared) has(flags uint32) bool { return s.flags.Load()&flags != 0 }

func (s *shared) setFlag(flag uint32, on bool) {
	if on {
		s.flags.Or(flag)
	} else {
		s.flags.And(^flag)
	}
}

// clientType is what TYPE selects by.
type clientType uint8

const (
	typeAny clientType = iota
	typeNormal
	typeMaster
	typeReplica
	typePubSub
)

func parseClientType(b []byte) (clientType, bool) {
	switch {
	case command.EqualFold(b, "NORMAL"):
		return typeNormal, true
	case command.EqualFold(b, "MASTER"), command.EqualFold(b, "PRIMARY"):
		return typeMaster, true
	case command.EqualFold(b, "REPLICA"), command.EqualFold(b, "SLAVE"):
		return typeReplica, true
	case command.EqualFold(b, "PUBSUB"):
		return typePubSub, true
	}
	return typeAny, false
}

// kind is the type of a client. Members of the cluster do not come by the client port.
func (s *shared) kind() clientType {
	if s.has(flagPubSub) {
		return typePubSub
	}
	return typeNormal
}

// class is the client's index into client-output-buffer-limit.
func (s *shared) class() int {
	if s.kind() == typePubSub {
		return 2
	}
	return 0
}

// allClients returns the connections, in no order. Nothing that clients send as they connect may
// call it, or a storm of them takes quadratic time.
func (s *Server) allClients() []*Conn {
	s.clients.mu.Lock()
	defer s.clients.mu.Unlock()
	return slices.AppendSeq(make([]*Conn, 0, len(s.clients.conns)), maps.Values(s.clients.conns))
}

// oldestFirst sorts clients, and returns them.
func oldestFirst(clients []*Conn) []*Conn {
	slices.SortFunc(clients, func(a, b *Conn) int { return cmp.Compare(a.id, b.id) })
	return clients
}

func (s *Server) client(id int64) *Conn {
	s.clients.mu.Lock()
	defer s.clients.mu.Unlock()
	return s.clients.conns[id]
}

func clientInfo(_ *Server, c *Conn, _ [][]byte, w *resp.Writer) {
	w.Verbatim("txt", c.line(c)+"\n")
}

func clientList(s *Server, self *Conn, args [][]byte, w *resp.Writer) {
	clients, text := s.selectClients(self, args[2:])
	if text != "" {
		w.Error(text)
		return
	}
	var b strings.Builder
	for _, c := range clients {
		b.WriteString(c.line(self))
		b.WriteByte('\n')
	}
	w.Verbatim("txt", b.String())
}

// selectClients returns the clients that the options of CLIENT LIST ask for. "ID id [id ...]" alone
// gives them in the order of the ids, as in Redis 7.0.
func (s *Server) selectClients(self *Conn, options [][]byte) (clients []*Conn, text string) {
	if len(options) > 1 && command.EqualFold(options[0], "ID") &&
		!slices.ContainsFunc(options[1:], isClientOption) {
		return s.clientsByID(options[1:])
	}
	var f clientFilter
	if text = f.parse(s, options); text != "" {
		return nil, text
	}
	return oldestFirst(slices.DeleteFunc(s.allClients(), func(c *Conn) bool {
		return c.dismissed() || !f.fits(c, self)
	})), ""
}

// clientsByID returns the clients with the given ids. It drops duplicates, which would let a small
// request produce a huge reply.
func (s *Server) clientsByID(ids [][]byte) (clients []*Conn, text string) {
	shown := map[*Conn]bool{nil: true}
	for _, b := range ids {
		id, ok := command.ParseInt(b)
		if !ok {
			return nil, errClientID
		}
		if c := s.client(id); !shown[c] {
			shown[c] = true
			clients = append(clients, c)
		}
	}
	return clients, ""
}

// line returns the CLIENT LIST line of c; self is the client that asks. Sizes that this server does
// not track are zero, and so are those of the read buffer unless c is self.
func (c *Conn) line(self *Conn) string {
	h := &c.shared
	request, free := 0, 0
	if c == self {
		request, free = c.in.sizes()
	}
	pieces, unsent := c.box.waiting()
	last := "NULL"
	if spec := h.last.Load(); spec != nil {
		last = spec.Name
	}
	channels, patterns, sharded := c.hub.Counts(c)
	line := fmt.Sprintf("id=%d addr=%v laddr=%v fd=-1 name=%s age=%d idle=%d flags=%s db=%d "+
		"sub=%d psub=%d ssub=%d multi=%d watch=%d qbuf=%d qbuf-free=%d argv-mem=0 multi-mem=0 "+
		"rbs=0 rbp=0 obl=0 oll=%d omem=%d tot-mem=%d events=r cmd=%s user=%s redir=%d resp=%d "+
		"lib-name=%s lib-ver=%s",
		c.id, c.nc.RemoteAddr(), c.nc.LocalAddr(), head(*h.name.Load()), h.age(), seconds(h.idle()),
		h.flagLetters(), h.database.Load(),
		channels, patterns, sharded, h.queued.Load(), h.watched.Load(), request, free, pieces, unsent,
		h.memory.Load(), last, h.userName(), h.redirection(), h.proto.Load(),
		head(*h.libName.Load()), head(*h.libVer.Load()))
	if capa := h.capaLetters(); capa != "" {
		line += " capa=" + capa
	}
	return line
}

// age is for how many seconds the client has been connected.
func (s *shared) age() int64 { return seconds(time.Since(s.created)) }

// userName is the name of the client's user.
func (s *shared) userName() string {
	if u := s.user.Load(); u != nil {
		return u.Name
	}
	return slotmap.DefaultUser
}

func seconds(d time.Duration) int64 { return int64(d / time.Second) }

// flagLetters is the flags field of CLIENT LIST.
func (s *shared) flagLetters() string {
	letters, mode := "", s.tracking.Load()
	for _, f := range []struct {
		letter string
		on     bool
	}{
		{"O", s.has(flagMonitor)},
		{"P", s.has(flagPubSub)},
		{"x", s.queued.Load() >= 0},
		{"b", s.has(flagBlocked)},
		{"t", mode != nil},
		{"R", s.has(flagBrokenRedirect)},
		{"B", mode != nil && mode.bcast},
		{"c", s.has(flagClosing)},
		{"U", s.unix},
		{"r", s.has(flagReadonly)},
		{"e", s.has(flagNoEvict)},
		{"T", s.has(flagNoTouch)},
	} {
		if f.on {
			letters += f.letter
		}
	}
	return cmp.Or(letters, "N")
}

const (
	errNoSuchUserF    = "ERR No such user '%s'"
	errKillID         = "ERR client-id should be greater than 0"
	errNotIntF        = "ERR %s is not an integer or out of range"
	errNotPositiveF   = "ERR %s should be greater than 0"
	errDBFilterF      = "ERR %s number should be between 0 and %d"
	errUnknownLetterF = "ERR Unknown %s found in the %s filter: %s"
)

// clientFilter selects connections for CLIENT LIST and CLIENT KILL, by the options that Valkey 9
// knows: "ID id [id ...]", and "name value" with all others. A connection must fit all of them.
type clientFilter struct {
	conditions []clientCondition
	spareSelf  bool
}

// clientCondition is one filter option. If an option is repeated, the last value wins.
type clientCondition struct {
	option string
	fits   func(c *Conn) bool
}

func (f *clientFilter) fits(c, self *Conn) bool {
	return (c != self || !f.spareSelf) &&
		!slices.ContainsFunc(f.conditions, func(q clientCondition) bool { return !q.fits(c) })
}

// parse reads the options; text is what is wrong with them.
func (f *clientFilter) parse(s *Server, options [][]byte) (text string) {
	for len(options) > 0 && text == "" {
		name, used := strings.ToUpper(string(options[0])), 2
		switch {
		case len(options) == 1:
			return resp.ErrSyntax
		case name == "SKIPME":
			text = f.skipMe(options[1])
		case name == "ID" || name == "NOT-ID":
			used, text = f.ids(name, options[1:])
		default:
			text = f.option(s, name, options[1])
		}
		options = options[used:]
	}
	return text
}

func (f *clientFilter) skipMe(value []byte) (text string) {
	f.spareSelf = command.EqualFold(value, "YES")
	if !f.spareSelf && !command.EqualFold(value, "NO") {
		return resp.ErrSyntax
	}
	return ""
}

// ids parses the run of client ids after ID or NOT-ID. used includes the option's name.
func (f *clientFilter) ids(name string, args [][]byte) (used int, text string) {
	var ids []int64
	for _, arg := range args {
		id, ok := command.ParseInt(arg)
		if !ok && len(ids) > 0 {
			break
		}
		if !ok || id < 1 {
			return 0, errKillID
		}
		ids = append(ids, id)
	}
	f.add(name, func(c *Conn) bool { return slices.Contains(ids, c.id) })
	return 1 + len(ids), ""
}

// add adds a condition, negated if its name begins with NOT-.
func (f *clientFilter) add(name string, fits func(c *Conn) bool) {
	if strings.HasPrefix(name, "NOT-") {
		is := fits
		fits = func(c *Conn) bool { return !is(c) }
	}
	same := func(q clientCondition) bool { return q.option == name }
	f.conditions = slices.DeleteFunc(f.conditions, same)
	f.conditions = append(f.conditions, clientCondition{name, fits})
}

// unknownLetters is the error for the value of FLAGS or CAPA.
func unknownLetters(option, value string) string {
	what, negated := strings.CutPrefix(option, "NOT-")
	if !negated {
		option = "provided"
	}
	return fmt.Sprintf(errUnknownLetterF, strings.ToLower(what), option, value)
}

func (f *clientFilter) option(s *Server, name string, value []byte) (text string) {
	var fits func(c *Conn) bool
	want := string(value)
	switch strings.TrimPrefix(name, "NOT-") {
	case "TYPE":
		t, ok := parseClientType(value)
		if !ok {
			return fmt.Sprintf(errClientTypeF, value)
		}
		fits = func(c *Conn) bool { return c.shared.kind() == t }
	case "ADDR":
		fits = func(c *Conn) bool { return c.nc.RemoteAddr().String() == want }
	case "LADDR":
		fits = func(c *Conn) bool { return c.nc.LocalAddr().String() == want }
	case "IP":
		fits = func(c *Conn) bool {
			ip, _, _ := net.SplitHostPort(c.nc.RemoteAddr().String())
			return ip == want
		}
	case "USER":
		if s.users().named[want] == nil {
			return fmt.Sprintf(errNoSuchUserF, value)
		}
		fits = func(c *Conn) bool { return c.shared.userName() == want }
	case "NAME":
		fits = func(c *Conn) bool { return want != "" && *c.shared.name.Load() == want }
	case "LIB-NAME":
		fits = func(c *Conn) bool { return want != "" && *c.shared.libName.Load() == want }
	case "LIB-VER":
		fits = func(c *Conn) bool { return want != "" && *c.shared.libVer.Load() == want }
	case "DB":
		n, ok := command.ParseInt(value)
		switch last := s.databases() - 1; {
		case !ok:
			return fmt.Sprintf(errNotIntF, name)
		case n < 0 || n > int64(last):
			return fmt.Sprintf(errDBFilterF, name, last)
		}
		fits = func(c *Conn) bool { return int64(c.shared.database.Load()) == n }
	case "FLAGS":
		if strings.Trim(want, clientFlagLetters) != "" {
			return unknownLetters(name, want)
		}
		fits = func(c *Conn) bool { return hasLetters(c.shared.flagLetters(), want) }
	case "CAPA":
		if strings.Trim(want, capaRedirect) != "" {
			return unknownLetters(name, want)
		}
		fits = func(c *Conn) bool { return hasLetters(c.shared.capaLetters(), want) }
	default:
		return f.duration(name, value)
	}
	f.add(name, fits)
	return ""
}

// duration parses MAXAGE and IDLE, which both give a minimum number of seconds.
func (f *clientFilter) duration(name string, value []byte) (text string) {
	n, ok := command.ParseInt(value)
	word := strings.ToLower(name)
	switch {
	case name != "MAXAGE" && name != "IDLE":
		return resp.ErrSyntax
	case !ok:
		return fmt.Sprintf(errNotIntF, word)
	case n < 1:
		return fmt.Sprintf(errNotPositiveF, word)
	case name == "IDLE":
		f.add(name, func(c *Conn) bool { return seconds(c.shared.idle()) >= n })
	default:
		f.add(name, func(c *Conn) bool { return c.shared.age() >= n })
	}
	return ""
}

// isClientOption reports whether an argument is the name of an option.
func isClientOption(arg []byte) bool {
	switch strings.TrimPrefix(strings.ToUpper(string(arg)), "NOT-") {
	case "ID", "TYPE", "ADDR", "LADDR", "IP", "USER", "NAME", "LIB-NAME", "LIB-VER", "DB", "FLAGS",
		"CAPA", "MAXAGE", "IDLE", "SKIPME":
		return true
	}
	return false
}

// clientFlagLetters are all letters that the flags field of CLIENT LIST may have in Valkey 9.
const clientFlagLetters = "OSMPxbtRBdcuAUreThIiEHN"

// hasLetters reports whether all letters of want are in have.
func hasLetters(have, want string) bool {
	for i := range len(want) {
		if strings.IndexByte(have, want[i]) < 0 {
			return false
		}
	}
	return true
}

const errNoSuchClient = "ERR No such client"

// clientKill closes connections: CLIENT KILL <ip:port>, or with options.
func clientKill(s *Server, c *Conn, args [][]byte, w *resp.Writer) {
	var f clientFilter
	if len(args) == 3 {
		_ = f.option(s, "ADDR", args[2])
		if s.killClients(&f, c) == 0 {
			w.Error(errNoSuchClient)
			return
		}
		w.OK()
		return
	}
	f.spareSelf = true
	if text := f.parse(s, args[2:]); text != "" {
		w.Error(text)
		return
	}
	w.Int(int64(s.killClients(&f, c)))
}

// killedWritesWait is how long CLIENT KILL waits for the writes of the clients that it closes.
const killedWritesWait = 5 * time.Second

// killClients closes the clients that match f, and waits for their writes that are under way. self
// is closed after its reply.
func (s *Server) killClients(f *clientFilter, self *Conn) (killed int) {
	var others []*Conn
	for _, c := range s.allClients() {
		if !f.fits(c, self) {
			continue
		}
		killed++
		if c != self {
			others = append(others, c)
			continue
		}
		c.closing = true
		c.shared.setFlag(flagClosing, true)
	}
	s.withdrawAll(self.ctx, dismissAll(others))
	self.awaitChanges(others, killedWritesWait)
	return killed
}

// withdrawals end the waits of clients for keys.
type withdrawals struct {
	local     []fsm.Op       // for the Shard
	forwarded []*fsm.Request // for the Proxy
}

// dismissAll closes clients, and returns what withdraws their waiters.
func dismissAll(clients []*Conn) (all withdrawals) {
	for _, c := range clients {
		c.dismiss()
		switch waiter := c.shared.waiting.Load(); {
		case waiter == nil:
		case waiter.forwarded:
			all.forwarded = append(all.forwarded, withdrawal(waiter, fsm.EndGone))
		default:
			all.local = append(all.local, waiter.Withdraw(fsm.EndGone))
		}
	}
	return all
}

// withdrawAll withdraws waiters before it returns, so that later pushes go to other clients. If a
// withdrawal fails, the connection retries it (endGoneWait).
func (s *Server) withdrawAll(ctx context.Context, all withdrawals) {
	var answers []<-chan struct{}
	for _, r := range all.forwarded {
		answers = append(answers, s.forward(r))
	}
	for ops := range slices.Chunk(all.local, maxRequestOps) {
		if s.shard.Do(ctx, &fsm.Request{Ops: ops, W: &resp.Writer{}}) != nil {
			break
		}
	}
	for _, answered := range answers {
		closesWithin(ctx, answered)
	}
}

// clientMemoryLimit is what all clients together may hold.
func (s *Server) clientMemoryLimit() int64 { return s.cfg.Load().Memory.ClientsLimit() }

// addMemory adds n bytes, possibly negative, to the client's memory, and evicts clients if needed.
func (c *Conn) addMemory(n int64) {
	c.shared.memory.Add(n)
	if all := c.srv.clientMemory.Add(n); n > 0 && all > c.srv.clientMemoryLimit() {
		c.srv.evict()
	}
}

// evict closes the largest clients until the remaining ones are within the memory limit.
func (s *Server) evict() {
	if !s.evicting.TryLock() {
		return // another goroutine is evicting
	}
	defer s.evicting.Unlock()
	for {
		victim, all := s.largestClient()
		if victim == nil || all <= s.clientMemoryLimit() {
			return
		}
		victim.shared.evicted.Store(true)
		s.stats.Evicted.Add(1)
		s.log.Warn("client closed: all clients together exceed maxmemory-clients, and it "+
			"holds most",
			"id", victim.id, "addr", victim.nc.RemoteAddr(), "bytes", victim.shared.memory.Load())
		victim.dismiss()
	}
}

// mustCloseNow reports whether a client that was evicted has no more time to take its last replies.
// evict ignores the memory of such clients, so that memory needs a bound of its own.
func (c *Conn) mustCloseNow() bool {
	return c.shared.evicted.Load() && c.srv.clientMemory.Load()/2 > c.srv.clientMemoryLimit()
}

// largestClient returns the evictable client with the most memory, and the total memory of all
// clients. It ignores clients that are already evicted.
func (s *Server) largestClient() (victim *Conn, all int64) {
	s.clients.mu.Lock()
	defer s.clients.mu.Unlock()
	most := int64(0)
	for _, c := range s.clients.conns {
		if c.shared.evicted.Load() {
			continue
		}
		held := c.shared.memory.Load()
		all += held
		if held > most && !c.shared.has(flagNoEvict) {
			victim, most = c, held
		}
	}
	return victim, all
}

// replyBudget counts a client's long replies until they are sent or left to its outbox. The group
// makes all replies of an entry before any is sent, and to evict a client then would free nothing.
// So they have a count of their own, Server.replyMemory.
//
// A client that is refused is closed, and loses the replies to its writes too. So this is a last
// resort: the limit is at least one client's output limit, and modest clients are refused last.
type replyBudget struct {
	c      *Conn
	bytes  atomic.Int64
	closed atomic.Bool
}

// modestShare is the part of the limit up to which a client is refused only at twice the limit.
const modestShare = 64

// Reserve implements resp.Budget.
func (b *replyBudget) Reserve(n int) bool {
	s, own := b.c.srv, b.bytes.Load()
	limit := max(s.clientMemoryLimit(), int64(hardLimit(s.cfg.Load().Clients.Output[0].Hard)))
	others := s.replyMemory.Load() - own
	if own+int64(n) <= limit/modestShare {
		others /= 2
	}
	if others > limit && !b.c.shared.has(flagNoEvict) {
		s.log.Warn("no room for a long reply: those of other clients exceed maxmemory-clients",
			"id", b.c.id)
		return false
	}
	b.bytes.Add(int64(n))
	s.replyMemory.Add(int64(n))
	if b.closed.Load() { // the group is answering a request that was abandoned
		b.release()
		return false
	}
	return true
}

func (b *replyBudget) release() {
	if b.bytes.Load() != 0 {
		b.c.srv.replyMemory.Add(-b.bytes.Swap(0))
	}
}

func (b *replyBudget) close() {
	b.closed.Store(true)
	b.release()
}
