package server

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
)

const (
	errUnblockReason = "ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR"
	errInfoValueF    = "ERR %s cannot contain spaces, newlines or special characters."
	errInfoOptionF   = "ERR Unrecognized option '%s'"
)

func clientCommands() []front {
	const everybody = "O(N) for N clients"
	sub := func(name string, arity int, since, summary string, run runner) front {
		return front{run: run, spec: &command.Spec{
			Name: name, Arity: arity, Flags: command.NoScript | command.Loading | command.Stale,
			Since: since, Summary: summary, Complexity: "O(1)",
		}}
	}
	admin := func(name string, arity int, since, summary, complexity string, run runner) front {
		f := sub(name, arity, since, summary, run)
		f.spec.Flags |= command.Admin
		f.spec.Complexity = complexity
		return f
	}
	list := admin("list", -2, "2.4.0", "Lists the clients", everybody, clientList)
	info := sub("info", 2, "6.2.0", "Describes this connection", clientInfo)
	list.computes = true
	list.spec.Tips = []string{"nondeterministic_output"}
	info.spec.Tips = list.spec.Tips
	setInfo := sub("setinfo", 4, "7.2.0", "Notes the name or version of the client library",
		clientSetInfo)
	setInfo.spec.Tips = []string{"request_policy:all_nodes", "response_policy:all_succeeded"}
	capa := sub("capa", -3, "8.0.0", "Notes what the client can do", clientCapa)
	noTouch := sub("no-touch", 3, "7.2.0",
		"Keeps this connection's commands from counting as use of keys", clientNoTouch)
	for _, spec := range []*command.Spec{setInfo.spec, capa.spec, noTouch.spec} {
		spec.Flags |= command.AllowBusy
	}
	caching := sub("caching", 3, "6.0.0", "Chooses whether the next command's keys are tracked",
		clientCaching)
	caching.early = true
	container := &command.Spec{
		Name: "client", Arity: -2, Group: "connection", Since: "2.4.0",
		Summary: "Commands about client connections", Complexity: "That of the subcommand",
	}
	all := family(container,
		sub("trackinginfo", 2, "6.2.0", "Tells about client side caching", clientTrackingInfo),
		sub("reply", 3, "3.2.0", "Turns replies off and on", clientReply),
		admin("pause", -3, "3.0.0", "Makes clients wait for a while", "O(1)", clientPause),
		sub("tracking", -3, "6.0.0", "Turns client side caching on and off", clientTracking),
		admin("unblock", -3, "5.0.0", "Wakes a client that is blocked",
			"O(N) at most, for N clients", clientUnblock),
		onAllNodes(sub("setname", 3, "2.6.9", "Names this connection", clientSetName)),
		setInfo,
		sub("id", 2, "5.0.0", "Answers this connection's id", clientID),
		clientHelp(),
		sub("getname", 2, "2.6.9", "Answers this connection's name", clientGetName),
		admin("kill", -3, "2.4.0", "Closes connections", everybody, clientKill),
		noTouch,
		capa,
		admin("no-evict", 3, "7.0.0", "Protects this connection when clients use too much memory",
			"O(1)", clientNoEvict),
		sub("getredir", 2, "6.0.0", "Answers where invalidations go", clientGetRedir),
		admin("unpause", 2, "6.2.0", "Ends CLIENT PAUSE",
			"O(N) for N paused clients", clientUnpause),
		list,
		caching,
		info,
	)
	for i := range all {
		all[i].keepsCaching = true
	}
	return all
}

func clientID(_ *Server, c *Conn, _ [][]byte, w *resp.Writer) { w.Int(c.id) }

func clientGetName(_ *Server, c *Conn, _ [][]byte, w *resp.Writer) {
	if name := *c.shared.name.Load(); name != "" {
		w.BulkString(name)
	} else {
		w.Null()
	}
}

func clientSetName(_ *Server, c *Conn, args [][]byte, w *resp.Writer) {
	if !validClientName(args[2]) {
		w.Error(errClientName)
		return
	}
	c.describeAs(&c.shared.name, string(args[2]))
	w.OK()
}

// describeAs sets the client's name, library name or library version, and accounts for its memory.
func (c *Conn) describeAs(as *atomic.Pointer[string], text string) {
	before := as.Swap(&text)
	c.addMemory(int64(len(text) - len(*before)))
}

// validClientName reports whether a name fits into CLIENT LIST.
func validClientName(name []byte) bool {
	for _, b := range name {
		if b < '!' || b > '~' {
			return false
		}
	}
	return true
}

// clientSetInfo is CLIENT SETINFO. It is new in Redis 7.2, but client libraries send it regardless
// of the server's version.
func clientSetInfo(_ *Server, c *Conn, args [][]byte, w *resp.Writer) {
	to := &c.shared.libName
	switch {
	case command.EqualFold(args[2], "LIB-NAME"):
	case command.EqualFold(args[2], "LIB-VER"):
		to = &c.shared.libVer
	default:
		w.Errorf(errInfoOptionF, args[2])
		return
	}
	if !validClientName(args[3]) {
		w.Errorf(errInfoValueF, args[2])
		return
	}
	c.describeAs(to, string(args[3]))
	w.OK()
}

// replyMode is what CLIENT REPLY has chosen.
type replyMode struct {
	off      bool // all output after the first kept bytes is dropped
	kept     int  // length of the output that is sent despite off: earlier replies, messages
	skipNext bool // the reply to the next command is dropped
	skipping bool // the reply to the current command is dropped
}

// drop drops the replies in w that the client does not want.
func (m *replyMode) drop(w *resp.Writer) {
	if m.off {
		w.Truncate(min(m.kept, w.Len()))
	}
}

// keep protects the current content of w from drop.
func (m *replyMode) keep(w *resp.Writer) {
	if m.off {
		m.kept = w.Len()
	}
}

// turnOn ends CLIENT REPLY OFF: it drops what was to be dropped, and nothing from now on.
func (m *replyMode) turnOn(w *resp.Writer) {
	m.drop(w)
	m.off = false
}

func clientReply(_ *Server, c *Conn, args [][]byte, w *resp.Writer) {
	switch {
	case command.EqualFold(args[2], "ON"):
		c.replies.turnOn(c.out)
		c.replies.skipping = false
		w.OK()
	case command.EqualFold(args[2], "OFF"):
		if !c.replies.off {
			c.replies.off, c.replies.kept = true, w.Len()
		}
	case command.EqualFold(args[2], "SKIP"):
		c.replies.skipNext = !c.replies.off
	default:
		w.Error(resp.ErrSyntax)
	}
}

func clientNoEvict(_ *Server, c *Conn, args [][]byte, w *resp.Writer) {
	c.shared.switchFlag(flagNoEvict, args[2], w)
}

func clientNoTouch(_ *Server, c *Conn, args [][]byte, w *resp.Writer) {
	c.shared.switchFlag(flagNoTouch, args[2], w)
	c.session.noTouch = c.shared.has(flagNoTouch)
}

// switchFlag turns a flag ON or OFF.
func (s *shared) switchFlag(flag uint32, value []byte, w *resp.Writer) {
	on := command.EqualFold(value, "ON")
	if !on && !command.EqualFold(value, "OFF") {
		w.Error(resp.ErrSyntax)
		return
	}
	s.setFlag(flag, on)
	w.OK()
}

// capaRedirect is the letter of the one capability that Valkey knows: the client understands
// REDIRECT, which only standalone servers send.
const capaRedirect = "r"

// clientCapa records the client's capabilities. Like Valkey, it ignores unknown ones.
func clientCapa(_ *Server, c *Conn, args [][]byte, w *resp.Writer) {
	for _, capa := range args[2:] {
		if command.EqualFold(capa, "redirect") {
			c.shared.setFlag(flagRedirect, true)
		}
	}
	w.OK()
}

func (s *shared) capaLetters() string {
	if s.has(flagRedirect) {
		return capaRedirect
	}
	return ""
}

// clientUnblock ends a blocked command, either as if it had timed out or with an error.
func clientUnblock(s *Server, c *Conn, args [][]byte, w *resp.Writer) {
	switch id, ok := command.ParseInt(args[2]); {
	case len(args) > 4:
		w.Errorf(resp.ErrSyntaxHelpF, args[1], "CLIENT")
	case len(args) == 4 && !command.EqualFold(args[3], "TIMEOUT") &&
		!command.EqualFold(args[3], "ERROR"):
		w.Error(errUnblockReason)
	case !ok:
		w.Error(resp.ErrNotInteger)
	default:
		ended, err := s.unblockClient(c.ctx, id, len(args) == 4 &&
			command.EqualFold(args[3], "ERROR"))
		switch {
		case errors.Is(err, ErrIndeterminate):
			w.Error(resp.ErrIndeterminate)
		case ended:
			w.Int(1)
		default:
			w.Int(0)
		}
	}
}

// unblockClient ends the wait of a client. After an error the unblocking may still take effect.
func (s *Server) unblockClient(ctx context.Context, id int64, fail bool) (ended bool, err error) {
	c := s.client(id)
	if c == nil {
		return false, nil
	}
	p, waiter := c.shared.parked.Load(), c.shared.waiting.Load()
	switch {
	case p != nil && (p.works || p.answered.Load()):
		return false, nil
	case waiter != nil && fail:
		return c.endWaiter(ctx, waiter, fsm.EndUnblocked)
	case waiter != nil:
		return c.endWaiter(ctx, waiter, fsm.EndTimeout)
	case p == nil || p.waiter != nil:
		return false, nil
	case fail && !p.answer(func(w *resp.Writer) { w.Error(resp.ErrUnblockedByClient) }):
		return false, nil
	}
	p.cancel()
	return true, nil
}

const (
	errPauseMode     = "ERR CLIENT PAUSE mode must be WRITE or ALL"
	maxPauseDuration = 1000 * 24 * time.Hour
	changesPoll      = 2 * time.Millisecond // how often awaitChanges looks for writes under way
)

func clientPause(s *Server, c *Conn, args [][]byte, w *resp.Writer) {
	all := true
	if len(args) > 4 {
		w.Errorf(resp.ErrSyntaxHelpF, args[1], "CLIENT")
		return
	}
	if len(args) == 4 {
		all = command.EqualFold(args[3], "ALL")
		if !all && !command.EqualFold(args[3], "WRITE") {
			w.Error(errPauseMode)
			return
		}
	}
	ms, ok := command.ParseInt(args[2])
	switch {
	case !ok || ms > int64(maxPauseDuration/time.Millisecond):
		w.Error(resp.ErrTimeoutNotInteger)
	case ms < 0:
		w.Error(resp.ErrTimeoutNegative)
	default:
		limit := time.Duration(ms) * time.Millisecond
		s.pause.begin(limit, all, s.clients.notifyBlocked)
		c.awaitChanges(s.allClients(), limit)
		w.OK()
	}
}

func clientUnpause(s *Server, _ *Conn, _ [][]byte, w *resp.Writer) {
	s.pause.end()
	s.clients.notifyBlocked()
	w.OK()
}

func clientHelp() front {
	return helpFront("client", "5.0.0",
		"CACHING (YES|NO)", " Whether the keys of the next command are tracked.",
		"GETREDIR", " Which connection gets the invalidations.",
		"GETNAME", " The name of this connection.",
		"ID", " The id of this connection.",
		"INFO", " This connection as a line of LIST.",
		"KILL <ip:port>", " Close the connection that comes from there.",
		"KILL <option> <value> [<option> <value> [...]]",
		" Close all connections that fit. Options are:",
		" * ADDR <ip:port>, LADDR <ip:port>, IP <ip>", "   The client's end, our end.",
		" * ID <id> [<id> ...], TYPE (NORMAL|MASTER|REPLICA|PUBSUB), USER <name>, DB <number>",
		" * NAME <name>, LIB-NAME <name>, LIB-VER <version>, FLAGS <letters>, CAPA <letters>",
		" * MAXAGE <seconds>, IDLE <seconds>", "   There, or idle, for so long at least.",
		" * SKIPME (YES|NO)", "   Whether to leave this connection alone (default: yes).",
		"   NOT- before a name selects the others, as in NOT-TYPE.",
		"LIST [<option> <value> [<option> <value> [...]]]",
		" A line for each connection that fits.",
		"CAPA <name> [<name> ...]", " Note what the client can do.",
		"NO-EVICT (ON|OFF)", " Protect this connection when clients use too much memory.",
		"NO-TOUCH (ON|OFF)", " Keep commands from counting as use of keys.",
		"PAUSE <milliseconds> [WRITE|ALL]", " Make clients wait, those that write or all.",
		"UNPAUSE", " End the pause.",
		"REPLY (ON|OFF|SKIP)", " Send replies, none, or none to the next command.",
		"SETINFO (LIB-NAME|LIB-VER) <value>", " Note the client library.",
		"SETNAME <name>", " Name this connection.",
		"TRACKING (ON|OFF) [<option> ...]",
		" Hear of changes of keys that were read here. Options:",
		" * REDIRECT <id>", "   Another connection gets the invalidations.",
		" * BCAST, PREFIX <prefix>", "   Hear of all keys, or of all with a prefix.",
		" * OPTIN, OPTOUT", "   Only after CACHING YES, or not after CACHING NO.",
		" * NOLOOP", "   Do not hear of what this connection changes.",
		"TRACKINGINFO", " What TRACKING has set.",
		"UNBLOCK <id> [TIMEOUT|ERROR]", " Wake a client that waits in a blocking command.",
	)
}

// changes reports whether CLIENT PAUSE WRITE holds the command.
func (q *call) changes() bool {
	return q.write || q.spec.Flags.Has(command.MayReplicate) ||
		q.front != nil && (q.front.sends || q.spec.Flags.Has(command.Write))
}

// awaitChanges waits, for at most limit, for the writes that others began before they were paused
// or killed. Otherwise a client that reads or copies keys after the reply to CLIENT PAUSE or CLIENT
// KILL could miss them. Each connection sets shared.changes before it checks for a pause or begins
// a request, and clears it when it sends the replies.
func (c *Conn) awaitChanges(others []*Conn, limit time.Duration) {
	c.shared.changes.Store(false) // c's writes are done; one of the others may wait for them
	ctx, cancel := context.WithTimeout(c.ctx, limit)
	defer cancel()
	for _, other := range others {
		for other.shared.changing() && sleep(ctx, changesPoll) {
		}
	}
}

// changing reports whether the client has a write under way, in the background or not.
func (s *shared) changing() bool {
	if s.changes.Load() {
		return true
	}
	p := s.parked.Load()
	return p != nil && p.works && !p.answered.Load()
}

// pause is CLIENT PAUSE: until it is over, commands are postponed at their check, all of them or
// those that write.
type pause struct {
	active atomic.Bool // false: no pause; read on the hot path

	mu    sync.Mutex // guards all below
	until time.Time
	all   bool
	timer *time.Timer // notifies postponed clients when the pause expires
}

// begin starts a pause. If one is running, the later end holds, and ALL wins over WRITE. over is
// called when the pause runs out.
func (p *pause) begin(d time.Duration, all bool, over func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	until := time.Now().Add(d)
	if p.running() {
		all = all || p.all
		if p.until.After(until) {
			until = p.until
		}
	}
	p.until, p.all = until, all
	if p.timer != nil {
		p.timer.Stop()
	}
	p.timer = time.AfterFunc(time.Until(until), over)
	p.active.Store(true)
}

// end ends the pause; the caller notifies the postponed clients.
func (p *pause) end() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.until = time.Time{}
	if p.timer != nil {
		p.timer.Stop()
	}
	p.active.Store(false)
}

// stopTimer is for a server that closes. The pause stays in force: what it holds must not run now.
func (p *pause) stopTimer() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.timer != nil {
		p.timer.Stop()
	}
}

// running is called with p.mu held.
func (p *pause) running() bool { return p.until.After(time.Now()) }

// holds reports whether a command has to wait.
func (p *pause) holds(changes bool) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.running() {
		p.active.Store(false)
		return false
	}
	return p.all || changes
}
