package server

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// DEBUG is for tests; passProtected enforces enable-debug-command. It has the subcommands that
// Redis' test suite uses against an external server, as far as they make sense here.
//
// On a standalone port those that look at keys run at the keys' master, POPULATE writes to all
// groups, and SET-ACTIVE-EXPIRE holds for all nodes. The others concern this node.

const (
	maxSleepSeconds = math.MaxInt32 // of DEBUG SLEEP

	errDebugInScript = "ERR scripts can call DEBUG PROTOCOL and DEBUG SLEEP only"
	errReloadOptions = "ERR DEBUG RELOAD takes no options here"
	errProtocolType  = "ERR Wrong protocol type name. Please use one of the following: " +
		"string|integer|double|bignum|null|array|set|map|attrib|push|verbatim|true|false"
	errPushRESP2   = "ERR RESP2 is not supported by this command"
	errDebugGroups = "ERR this subcommand looks at the keys of one master: " +
		"send it to the cluster port of each"
)

func debugCommands() []front {
	return []front{{run: runDebug, spec: &command.Spec{
		Name: "debug", Arity: -2, Flags: flagsServer | command.Protected | command.Debug,
		Since: "1.0.0", Group: "server",
		Summary: "Commands for tests and diagnosis", Complexity: "That of the subcommand",
	}}}
}

func debugHelp() []string {
	return []string{
		"DIGEST", " Return Redis' digest of all keys of this node.",
		"DIGEST-VALUE <key> [<key> ...]", " Return Redis' digests of the values of keys.",
		"ERROR <string>", " Answer an error with the given text.",
		"LOG <message>", " Write a message into the server's log.",
		"OBJECT <key>", " Describe the value of a key.",
		"PAUSE-CRON <0|1>", " Has no effect: nothing here waits for a cron.",
		"POPULATE <count> [<prefix>] [<size>]",
		" Create the keys <prefix>:0, <prefix>:1 and so on, but for those in slots of other nodes.",
		"PROTOCOL <type>", " Reply with an example of a type: string, integer, double, bignum, " +
			"null,",
		" array, set, map, attrib, push, verbatim, true, false.",
		"QUICKLIST-PACKED-THRESHOLD <size>",
		" Has no effect: lists hold elements of all sizes alike.",
		"RELOAD", " Write all data as a snapshot, read them again, and compare.",
		"LOADAOF", " The same: a snapshot takes the place of the append only file.",
		"SET-ACTIVE-EXPIRE <0|1>",
		" Say whether expired keys are deleted at once (1), or stay hidden for a while (0).",
		"SET-DISABLE-DENY-SCRIPTS <0|1>", " Say whether scripts may call DEBUG PROTOCOL and SLEEP.",
		"SLEEP <seconds>",
		" Let the whole node stand still, cluster bus included. Decimals are allowed.",
	}
}

func runDebug(s *Server, c *Conn, args [][]byte, w *resp.Writer) {
	if spec := command.DebugSpec(args); spec != nil {
		debugKeys(s, c, spec, args, w)
		return
	}
	sub, n := strings.ToUpper(string(args[1])), len(args)
	switch {
	case sub == "HELP" && n == 2:
		writeHelp(w, "debug", debugHelp())
	case sub == "SLEEP" && n == 3:
		s.admin.Sleep(c.Context(), parseSleep(args[2]))
		w.OK()
	case sub == "ERROR" && n == 3:
		w.Error(string(args[2]))
	case sub == "LOG" && n == 3:
		s.log.Warn("DEBUG LOG", "message", string(args[2]))
		w.OK()
	case sub == "PROTOCOL" && n == 3:
		debugProtocol(w, strings.ToLower(string(args[2])))
	case sub == "POPULATE" && n >= 3 && n <= 5:
		debugPopulate(s, c, args[2:], w)
	case (sub == "QUICKLIST-PACKED-THRESHOLD" || sub == "PAUSE-CRON") && n == 3:
		w.OK()
	case sub == "SET-DISABLE-DENY-SCRIPTS" && n == 3:
		on, _ := command.ParseInt(args[2])
		s.scriptsDebug.Store(on != 0)
		w.OK()
	case sub == "RELOAD" && n > 2:
		w.Error(errReloadOptions)
	case sub == "RELOAD" || sub == "LOADAOF" || sub == "SET-ACTIVE-EXPIRE" && n == 3:
		debugNode(s, c, sub, args, w)
	default:
		subSyntax(w, "DEBUG", args)
	}
}

// debugInScript answers DEBUG when a script calls it. A script that sleeps only runs for longer.
func debugInScript(args [][]byte, w *resp.Writer) {
	sub, arg := "", ""
	if len(args) == 3 {
		sub, arg = strings.ToUpper(string(args[1])), strings.ToLower(string(args[2]))
	}
	switch {
	case sub == "PROTOCOL" && arg != "push": // a push is not a reply
		debugProtocol(w, arg)
	case sub == "SLEEP":
		time.Sleep(parseSleep(args[2]))
		w.OK()
	default:
		w.Error(errDebugInScript)
	}
}

// debugNode runs the subcommands that need the node's Debugger.
func debugNode(s *Server, c *Conn, sub string, args [][]byte, w *resp.Writer) {
	if sub == "SET-ACTIVE-EXPIRE" {
		on, _ := command.ParseInt(args[2])
		s.admin.SetActiveExpire(on != 0)
		if c.standalone {
			callActiveExpire.ask(c.ctx, s, on != 0)
		}
		w.OK()
		return
	}
	answerAdmin(w, s.admin.Reload(c.Context()))
}

const (
	callActiveExpire nodeCall[bool, nothing]           = "debug.active-expire"
	callDebugKeys    masterCall[debugQuestion, []byte] = "debug.keys"
)

func (s *Server) answerActiveExpire(_ context.Context, on bool) (nothing, error) {
	s.admin.SetActiveExpire(on)
	return nothing{}, nil
}

// debugQuestion is a subcommand that inspects keys. The answer is its reply.
type debugQuestion struct {
	Args     [][]byte `json:"args"`
	Database uint32   `json:"database"`
	Proto    int      `json:"proto"`
}

func (s *Server) answerDebugKeys(ctx context.Context, q debugQuestion) ([]byte, error) {
	if len(q.Args) < 2 || command.DebugSpec(q.Args) == nil {
		return nil, errors.New(resp.ErrSyntax)
	}
	var w resp.Writer
	w.SetProto(q.Proto)
	op := fsm.Op{Spec: command.DebugSpec(q.Args), Args: q.Args, Slot: fsm.NoSlot, Database: q.Database}
	err := s.shard.Read(ctx, &op, &w, ReadOptions{})
	return w.Bytes(), err
}

// debugKeysAtMaster is debugKeys for a standalone port.
func debugKeysAtMaster(s *Server, c *Conn, args [][]byte, w *resp.Writer) {
	m := s.topology.Map()
	var groups []slotmap.GroupID
	for _, key := range args[2:] {
		groups = append(groups, m.Owner(slotmap.KeySlot(key)))
	}
	if len(groups) == 0 {
		groups = groupsWithSlots(m)
	}
	if groups = slices.Compact(groups); len(groups) != 1 {
		w.Error(errDebugGroups)
		return
	}
	question := debugQuestion{args, c.session.database, c.session.proto}
	if reply, err := callDebugKeys.ask(c.ctx, s, groups[0], question); err != nil {
		w.Error(resp.ErrorText(err))
	} else {
		w.Raw(reply)
	}
}

// debugKeys runs a subcommand that inspects keys, as a read of the state machine.
func debugKeys(s *Server, c *Conn, spec *command.Spec, args [][]byte, w *resp.Writer) {
	if c.standalone {
		debugKeysAtMaster(s, c, args, w)
		return
	}
	op := fsm.Op{Spec: spec, Args: args, Slot: fsm.NoSlot, Database: c.session.database}
	err := s.shard.Read(c.Context(), &op, w, ReadOptions{Replica: !s.shard.Leading()})
	if err != nil {
		w.Error(s.redirect(&op, asker{readonly: true, caller: &c.caller}))
	}
}

// parseSleep parses seconds. An invalid number means zero, as in Redis.
func parseSleep(arg []byte) time.Duration {
	f, err := strconv.ParseFloat(string(arg), 64)
	if err != nil || !(f > 0) {
		return 0
	}
	return time.Duration(min(f, maxSleepSeconds) * float64(time.Second))
}

// debugProtocol replies with an example of a type. Clients' tests know these.
func debugProtocol(w *resp.Writer, name string) {
	numbers := func() {
		for i := range 3 {
			w.Int(int64(i))
		}
	}
	switch name {
	case "string":
		w.BulkString("Hello World")
	case "integer":
		w.Int(12345)
	case "double":
		w.Double(3.141)
	case "bignum":
		w.BigNumber("1234567999999999999999999999999999999")
	case "null":
		w.Null()
	case "array":
		w.Array(3)
		numbers()
	case "set":
		w.Set(3)
		numbers()
	case "map":
		w.Map(3)
		for i := range 3 {
			w.Int(int64(i))
			w.Bool(i == 1)
		}
	case "attrib":
		if w.Proto() == 3 {
			w.Raw([]byte("|1\r\n"))
			w.BulkString("key-popularity")
			w.Array(2)
			w.BulkString("key:123")
			w.Int(90)
		}
		w.BulkString("Some real reply following the attribute")
	case "push":
		if w.Proto() != 3 {
			w.Error(errPushRESP2)
			return
		}
		w.Push(2)
		w.BulkString("server-cpu-usage")
		w.Int(42)
		w.BulkString("Some real reply following the push reply")
	case "verbatim":
		w.Verbatim("txt", "This is a verbatim\nstring")
	case "true", "false":
		w.Bool(name == "true")
	default:
		w.Error(errProtocolType)
	}
}

// debugPopulate makes many keys, each by a SETNX in the log.
func debugPopulate(s *Server, c *Conn, args [][]byte, w *resp.Writer) {
	count, ok := command.ParseInt(args[0])
	prefix, size := "key", int64(0)
	if len(args) > 1 {
		prefix = string(args[1])
	}
	if len(args) > 2 {
		var isSize bool
		size, isSize = command.ParseInt(args[2])
		ok = ok && isSize
	}
	if !ok || count < 0 || size < 0 || size > maxWriteBytes {
		w.Error(resp.ErrNotPositive)
		return
	}
	p := populator{s: s, c: c, spec: s.table.Lookup([]byte("setnx"))}
	for i := int64(0); i < count && p.problem == ""; i++ {
		number := ":" + strconv.FormatInt(i, 10)
		value := []byte("value" + number)
		if size > 0 {
			value = append(value, make([]byte, size)...)[:size]
		}
		p.add([]byte(prefix+number), value)
	}
	if p.commit(); p.problem != "" {
		w.Error(p.problem)
		return
	}
	w.OK()
}

// populator batches the writes of DEBUG POPULATE into requests.
type populator struct {
	s       *Server
	c       *Conn
	spec    *command.Spec
	ops     []fsm.Op
	bytes   int
	problem string
}

func (p *populator) add(key, value []byte) {
	args := [][]byte{[]byte(p.spec.Name), key, value}
	p.ops = append(p.ops, fsm.Op{
		Spec: p.spec, Args: args, Slot: int32(slotmap.KeySlot(key)), Database: p.c.session.database,
	})
	p.bytes += sizeOf(args)
	if len(p.ops) >= maxRequestOps || p.bytes >= maxRequestBytes {
		p.commit()
	}
}

// commit writes what was gathered. Keys in slots of other nodes are left out.
func (p *populator) commit() {
	if len(p.ops) == 0 {
		return
	}
	if p.c.Context().Err() != nil {
		p.problem = errKilled
		return
	}
	r := &fsm.Request{
		Ops: p.ops, W: &resp.Writer{}, Refuse: func(*resp.Writer, *fsm.Op) {},
	}
	if p.c.standalone { // the proxy cuts a request wherever the group changes
		slices.SortFunc(r.Ops, func(a, b fsm.Op) int { return cmp.Compare(a.Slot, b.Slot) })
		p.c.prepareForwarded(r)
	}
	switch err := p.c.do(r); {
	case err == nil:
		for line := range strings.Lines(string(r.W.Bytes())) { // each is a number or an error
			if line[0] == '-' {
				p.problem = strings.TrimSpace(line[1:])
			}
		}
	case errors.Is(err, ErrNotRun):
		p.problem = p.s.redirect(&p.ops[0], asker{caller: &p.c.caller})
	case errors.Is(err, ErrBusy):
		p.problem = resp.ErrBusyScript
	case errors.Is(err, ErrNoSpace):
		p.problem = resp.ErrDiskFull
	default:
		p.problem = resp.ErrIndeterminate
	}
	p.ops, p.bytes = nil, 0
}
