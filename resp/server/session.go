package server

import (
	"bytes"
	"fmt"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/resp/server/acl"
	"github.com/redoubtdb/redoubt/resp/server/config"
	"github.com/redoubtdb/redoubt/resp/server/sentinel"
	"github.com/redoubtdb/redoubt/slotmap"
)

// session is what a client has told the server about itself and wants. The connection's goroutine
// owns it.
type session struct {
	authenticated bool
	user          *acl.User   // nil: the user was deleted
	known         *knownUsers // the version of the users that user comes from
	deletedSelf   string      // the user's name, if user is nil because this client deleted it
	free          bool        // user may do everything
	readonly      bool        // READONLY: reads may be served by this node as a replica
	caching       bool        // CLIENT CACHING: the next command is an exception to OPTIN or OPTOUT
	asking        bool        // ASKING: the gate decides on the next command, and not the map
	proto         int         // of the replies, 2 or 3
	database      uint32
	noTouch       bool // CLIENT NO-TOUCH: reads do not count as key accesses

	// What REPLCONF rdb-filter-only leaves out of the file that SYNC sends.
	noKeys, noFunctions bool
}

func (s *session) init(authenticated bool) {
	s.authenticated = authenticated
	s.proto = 2
}

// authenticated reports whether the client may use commands that need it.
func (c *Conn) authenticated() bool {
	return c.session.authenticated || c.srv.users().defaultUser.Open()
}

// setProto chooses the protocol version of the replies from now on.
func (c *Conn) setProto(v int) {
	c.session.proto = v
	c.out.SetProto(v)
	c.shared.proto.Store(int32(v))
}

// setDatabase chooses the database of the commands from now on.
func (c *Conn) setDatabase(n uint32) {
	c.session.database = n
	c.shared.database.Store(n)
}

func connectionCommands() []front {
	spec := func(name string, arity int, flags command.Flag, group, since,
		summary string) *command.Spec {
		return &command.Spec{Name: name, Arity: arity, Flags: flags | command.Fast, Group: group,
			Since: since,
			Also:  []string{"connection"}, Summary: summary, Complexity: "O(1)"}
	}
	const (
		always  = command.Loading | command.Stale
		anybody = always | command.NoScript | command.NoAuth | command.AllowBusy
	)
	pingSpec := spec("ping", -1, 0, "connection", "1.0.0", "Answers that the server is there")
	pingSpec.Tips = []string{"request_policy:all_shards", "response_policy:all_succeeded"}
	quitSpec := spec("quit", -1, anybody, "connection", "1.0.0", "Closes the connection")
	quitSpec.DeprecatedSince, quitSpec.ReplacedBy = "7.2.0", "just closing the connection"
	return []front{
		{spec: pingSpec, run: ping, pure: true, listening: true},
		{spec: spec("echo", 2, always, "connection", "1.0.0", "Answers its argument"), run: echo,
			pure: true},
		{spec: spec("select", 2, always, "connection", "1.0.0", "Chooses the database"),
			inline: selectDB, run: selectInExec, selects: true},
		{spec: quitSpec, run: quit, unqueued: true, listening: true},
		{spec: spec("reset", 1, anybody, "connection", "6.2.0",
			"Makes the connection like a new one"), run: reset, unqueued: true, listening: true},
		{spec: spec("readonly", 1, always, "cluster", "3.0.0",
			"Lets a replica serve this connection's reads"), run: readonly, quick: true,
			standalone: refuse(errNoCluster)},
		{spec: spec("readwrite", 1, always, "cluster", "3.0.0", "Takes READONLY back"),
			run: readwrite, quick: true, standalone: refuse(errNoCluster)},
		{spec: spec("asking", 1, 0, "cluster", "3.0.0",
			"Announces a command that was redirected by ASK"), run: asking, quick: true,
			standalone: refuse(errNoCluster)},
	}
}

// ping is PING. A subscribed RESP2 client gets the reply in the form of a message.
func ping(_ *Server, c *Conn, args [][]byte, w *resp.Writer) {
	if len(args) > 2 || c.session.proto == 3 || !c.shared.has(flagPubSub) {
		command.Ping(args, w)
		return
	}
	w.Array(2)
	w.BulkString("pong")
	w.BulkString(string(bytes.Join(args[1:], nil)))
}

func echo(_ *Server, _ *Conn, args [][]byte, w *resp.Writer) { w.Bulk(args[1]) }

// selectDB acts while the pipeline is being read: the commands after it run in the new database.
func selectDB(c *Conn, q *call) {
	n, text := c.srv.parseSelect(q.args)
	if text != "" {
		c.fail(text)
		return
	}
	c.setDatabase(n)
	c.pipeline.answer((*resp.Writer).OK)
}

// selectInExec is SELECT inside a transaction. transaction.ops has already applied it to the later
// queued commands; this sets the connection's database once the transaction has run.
func selectInExec(s *Server, c *Conn, args [][]byte, w *resp.Writer) {
	n, text := s.parseSelect(args)
	if text != "" {
		w.Error(text)
		return
	}
	c.setDatabase(n)
	w.OK()
}

// parseSelect reads the argument of SELECT; text is what is wrong with it.
func (s *Server) parseSelect(args [][]byte) (database uint32, text string) {
	a := command.Args{All: args, Databases: s.databases}
	return command.ParseSelect(&a), a.Problem()
}

func quit(_ *Server, c *Conn, _ [][]byte, w *resp.Writer) {
	c.closing = true
	w.OK()
}

// reset makes the connection like a new one, but for its id, its age and CLIENT NO-EVICT.
func reset(s *Server, c *Conn, _ [][]byte, w *resp.Writer) {
	c.tx.end()
	c.replies.turnOn(c.out)
	c.stopMonitor()
	c.track(nil)
	c.takeMessages() // messages from before the reset precede its reply
	c.shared.setFlag(flagUnsubscribed, true)
	c.leaveChannels()
	c.countSubscriptions()
	c.session = session{}
	c.beginSession()
	c.setProto(c.session.proto)
	c.setDatabase(0)
	c.describeAs(&c.shared.name, "")
	c.shared.setFlag(flagReadonly|flagNoTouch, false)
	w.SimpleString("RESET")
}

func readonly(_ *Server, c *Conn, _ [][]byte, w *resp.Writer) {
	c.session.readonly = true
	c.shared.setFlag(flagReadonly, true)
	w.OK()
}

func readwrite(_ *Server, c *Conn, _ [][]byte, w *resp.Writer) {
	c.session.readonly = false
	c.shared.setFlag(flagReadonly, false)
	w.OK()
}

func asking(_ *Server, c *Conn, _ [][]byte, w *resp.Writer) {
	c.session.asking = true
	c.call.asking = false // so that dispatch does not clear the flag after two ASKINGs in a row
	w.OK()
}

const (
	errHelloOptionF = "ERR Syntax error in HELLO option '%s'"
	errHelloNoAuth  = "NOAUTH HELLO must be called with the client already authenticated, " +
		"otherwise the HELLO <proto> AUTH <user> <pass> option can be used to authenticate the " +
		"client and select the RESP protocol version at the same time"
	errClientName = "ERR Client names cannot contain spaces, newlines or special characters."
)

func helloCommands() []front {
	spec := func(name string, arity int, since, summary, complexity string) *command.Spec {
		return &command.Spec{
			Name: name, Arity: arity, Group: "connection", Since: since,
			Summary: summary, Complexity: complexity,
			Flags: command.NoScript | command.Loading | command.Stale | command.Fast |
				command.NoAuth | command.AllowBusy,
		}
	}
	return []front{
		{
			run: auth, secret: func(_ [][]byte, i int) bool { return i > 0 },
			spec: spec("auth", -2, "1.0.0", "Authenticates the connection",
				"O(N) for a user with N passwords"),
		},
		{
			run: hello, secret: helloSecret,
			spec: spec("hello", -1, "6.0.0",
				"Chooses the protocol version and describes the server", "O(1)"),
		},
	}
}

func auth(s *Server, c *Conn, args [][]byte, w *resp.Writer) {
	user, password := []byte(slotmap.DefaultUser), args[len(args)-1]
	switch {
	case len(args) > 3:
		w.Error(resp.ErrSyntax)
		return
	case len(args) == 3:
		user = args[1]
	case s.users().defaultUser.NeedsNoPassword():
		w.Error(resp.ErrNoPassword)
		return
	}
	if !c.authenticate(user, password) {
		w.Error(resp.ErrWrongPass)
		return
	}
	w.OK()
}

// authenticate logs the client in as a user if the password is right. Otherwise the client keeps
// its present user.
func (c *Conn) authenticate(name, password []byte) bool {
	hash := acl.Hash(password)
	known, u := c.srv.findUser(string(name), hash, c.awaitNewerMap)
	if u == nil {
		c.useUpTurn() // or thousands of strangers could go on at the same time
		context := "toplevel"
		if c.inExec() {
			context = "multi"
		}
		c.srv.noteDenied(c, acl.DeniedLogin, context, string(c.call.args[0]), string(name))
		return false
	}
	c.session.authenticated, c.session.deletedSelf = true, ""
	c.become(known, u)
	c.shared.password.Store(&hash)
	return true
}

// findUser returns the user with this name and password, nil for none. Another node may just have
// created the user or changed the password, so it waits for a newer map before it fails. The wait
// does not depend on the name, so that it does not reveal which names exist.
func (s *Server) findUser(
	name, passwordHash string, await func(newer <-chan struct{}) bool,
) (known *knownUsers, u *acl.User) {
	for {
		newer := s.topology.Changed()
		known = s.users()
		u = known.named[name]
		if name == slotmap.DefaultUser {
			u = known.defaultUser
		}
		if u != nil && u.Accepts(passwordHash) {
			return known, u
		}
		if len(known.m.Nodes()) < 2 || !await(newer) {
			return known, nil
		}
	}
}

// hello changes nothing unless it succeeds.
func hello(s *Server, c *Conn, args [][]byte, w *resp.Writer) {
	proto, text := helloProto(args)
	var login, name [][]byte
	for rest := args[min(2, len(args)):]; len(rest) > 0 && text == ""; {
		switch {
		case command.EqualFold(rest[0], "AUTH") && len(rest) >= 3:
			login, rest = rest[1:3], rest[3:]
		case command.EqualFold(rest[0], "SETNAME") && len(rest) >= 2:
			text, name, rest = refuseName(rest[1]), rest[1:2], rest[2:]
		default:
			text = fmt.Sprintf(errHelloOptionF, rest[0])
		}
	}
	if text == "" && login != nil && !c.sentinel && !c.authenticate(login[0], login[1]) {
		text = resp.ErrWrongPass
	}
	if text == "" && !c.authenticated() && !c.sentinel {
		text = errHelloNoAuth
	}
	if text != "" {
		w.Error(text)
		return
	}
	if name != nil {
		c.describeAs(&c.shared.name, string(name[0]))
	}
	if proto != 0 {
		c.setProto(proto)
	}
	if c.sentinel {
		sentinel.Hello(c.session.proto, c.id, w)
		return
	}
	s.describe(c, w)
}

// helloSecret reports whether the i-th argument is a name or password after AUTH.
func helloSecret(args [][]byte, i int) bool {
	return i > 1 && command.EqualFold(args[i-1], "AUTH") ||
		i > 2 && command.EqualFold(args[i-2], "AUTH")
}

// helloProto returns the version that is asked for; 0 if none is given.
func helloProto(args [][]byte) (proto int, text string) {
	if len(args) < 2 {
		return 0, ""
	}
	n, ok := command.ParseInt(args[1])
	switch {
	case !ok:
		return 0, resp.ErrProtoNotInteger
	case n < 2 || n > 3:
		return 0, resp.ErrNoProto
	}
	return int(n), ""
}

func refuseName(name []byte) (text string) {
	if !validClientName(name) {
		return errClientName
	}
	return ""
}

// describe writes what HELLO tells about the server.
func (s *Server) describe(c *Conn, w *resp.Writer) {
	role := "replica"
	if c.standalone || s.shard.Leading() {
		role = "master"
	}
	fields, zone := 7, s.cfg.Load().Cluster.Announce.Zone
	if zone != "" {
		fields++
	}
	w.Map(fields)
	w.BulkString("server")
	w.BulkString("redis")
	w.BulkString("version")
	w.BulkString(config.RedisVersion)
	w.BulkString("proto")
	w.Int(int64(c.session.proto))
	w.BulkString("id")
	w.Int(c.id)
	w.BulkString("mode")
	w.BulkString(c.mode())
	w.BulkString("role")
	w.BulkString(role)
	w.BulkString("modules")
	w.Array(0)
	if zone != "" {
		w.Pair("availability_zone", zone)
	}
}
