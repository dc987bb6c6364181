package lua

import (
	"bytes"
	"fmt"
	"strconv"
	"strings"

	glua "github.com/yuin/gopher-lua"

	"github.com/redoubtdb/redoubt/resp"
)

func (s *state) redisLibrary() *glua.LTable {
	t := s.library([]entry{
		{"call", func(L *glua.LState) int { return s.redisCall(L, true) }},
		{"pcall", func(L *glua.LState) int { return s.redisCall(L, false) }},
		{"log", s.redisLog}, {"sha1hex", s.redisSha1}, {"setresp", s.redisSetResp},
		{"error_reply", s.redisErrorReply}, {"status_reply", s.redisStatusReply},
		{"replicate_commands", func(L *glua.LState) int { return push(L, glua.LTrue) }},
		{"set_repl", s.redisSetRepl}, {"acl_check_cmd", s.redisACL},
		{"breakpoint", func(L *glua.LState) int { return push(L, glua.LFalse) }},
		{"debug", func(*glua.LState) int { return 0 }},
	})
	for _, c := range redisConstants() {
		t.RawSetString(c.name, c.value)
	}
	return t
}

// constant is a field of the table redis that is no function.
type constant struct {
	name  string
	value glua.LValue
}

func redisConstants() []constant {
	return []constant{
		// For scripts that come from Valkey: the release whose commands we have.
		{"SERVER_NAME", glua.LString("valkey")}, {"VALKEY_VERSION", glua.LString("9.1.0")},
		{"VALKEY_VERSION_NUM", glua.LNumber(9<<16 | 1<<8)},

		{"LOG_DEBUG", glua.LNumber(LogDebug)}, {"LOG_VERBOSE", glua.LNumber(LogVerbose)},
		{"LOG_NOTICE", glua.LNumber(LogNotice)}, {"LOG_WARNING", glua.LNumber(LogWarning)},
		{"REPL_NONE", glua.LNumber(0)}, {"REPL_AOF", glua.LNumber(1)},
		{"REPL_SLAVE", glua.LNumber(2)}, {"REPL_REPLICA", glua.LNumber(2)},
		{"REPL_ALL", glua.LNumber(3)},
		{"REDIS_VERSION_NUM", glua.LNumber(7<<16 | 4<<8 | 7)},
		{"REDIS_VERSION", glua.LString("7.4.7")},
	}
}

const errNoArguments = "ERR Please specify at least one argument for this redis lib call"

// redisCall runs a command. An error reply is raised by redis.call and returned by redis.pcall.
func (s *state) redisCall(L *glua.LState, raise bool) int {
	var reply glua.LValue
	args, ok := s.arguments(L)
	failed := true
	switch {
	case len(args) == 0 && ok:
		reply = fieldTable(L, "err", errNoArguments)
	case !ok:
		reply = fieldTable(L, "err", "ERR Lua redis lib command arguments must be strings or "+
			"integers")
	default:
		s.inner.Reset()
		s.inner.SetProto(s.run.proto)
		s.inner.SetLimit(min(s.engine.memory, maxReply))
		s.runCommand(args)
		s.watch.took(s.inner.Len() + int(s.run.ctx.Made))
		s.run.ctx.Made = 0
		if s.inner.Overflowed() {
			s.fits(L, -1) // the reply is cut off: the script must not see it
		}
		kind := s.inner.Bytes()[0]
		if (kind == '+' || kind == '*') && s.resultIsUnused(L) {
			return 0 // a table costs more than most commands
		}
		reply, failed = (&decoder{s: s, L: L, in: s.inner.Bytes()}).value(), kind == '-'
	}
	if failed && raise {
		s.throw(L, reply)
	}
	return push(L, reply)
}

// resultIsUnused reports whether the running library function was called as a statement.
func (s *state) resultIsUnused(L *glua.LState) bool {
	_, site, _ := s.frame(L, 1)
	return site.Statement
}

// maxReply is the size in bytes at which a command's reply to a script is cut off.
const maxReply = 128 << 20

// runCommand runs a command. A panic there is the machine's bug, not the script's: it must not
// end in a pcall, see runScript.
func (s *state) runCommand(args [][]byte) {
	defer func() {
		if r := recover(); r != nil {
			s.run.bug = r
			panic(r)
		}
	}()
	s.run.ctx.Call(args, &s.inner)
}

// arguments returns the arguments of a call, which are valid until the next one; false: one of them
// is neither string nor number.
func (s *state) arguments(L *glua.LState) (args [][]byte, ok bool) {
	const numberBytes = 25 // at most
	size := 0
	for i := range L.GetTop() {
		switch v := L.Get(i + 1).(type) {
		case glua.LString:
			size += len(v) // the same string may stand there thousands of times
		case glua.LNumber:
			size += numberBytes
		default:
			return nil, false
		}
	}
	s.fits(L, size)
	s.watch.took(size)
	text, args := s.args.room(size)
	for i := range L.GetTop() {
		from := len(text)
		switch v := L.Get(i + 1).(type) {
		case glua.LString:
			text = append(text, v...)
		case glua.LNumber:
			if s.engine.format1 { // the digits that it has stored then
				text = appendNumber(text, float64(v), 17)
			} else {
				text = resp.AppendDouble(text, float64(v)+0) // -0 becomes 0
			}
		}
		args = append(args, text[from:len(text):len(text)])
	}
	if len(args) <= keptArguments && size <= keptBytes {
		s.args = argumentBuffers{text, args}
	}
	return args, true
}

// argumentBuffers is the memory that a state uses again for the arguments of each call.
type argumentBuffers struct {
	text []byte
	list [][]byte
}

// The largest buffers that a state keeps.
const (
	keptBytes     = 64 << 10
	keptArguments = 2048
)

// room returns empty buffers. text has a capacity of at least size bytes.
func (b argumentBuffers) room(size int) (text []byte, list [][]byte) {
	if b.text == nil || size > cap(b.text) { // the old list would keep the old text alive
		return make([]byte, 0, size), nil
	}
	return b.text[:0], b.list[:0]
}

// fieldTable returns an error or a status as scripts see it.
func fieldTable(L *glua.LState, name, text string) *glua.LTable {
	return wrapped(L, name, glua.LString(text))
}

// countedField marks the error of a command, which INFO has counted when the script called it.
// Scripts see the field, as they do in Redis.
const countedField = "ignore_error_stats_update"

// isCounted reports whether v is an error with that mark.
func isCounted(v glua.LValue) bool {
	t, ok := v.(*glua.LTable)
	return ok && t.RawGetString(countedField) == glua.LTrue
}

// raiseError raises an error reply.
func (s *state) raiseError(L *glua.LState, text string) int {
	s.throw(L, fieldTable(L, "err", text))
	return 0
}

func (s *state) redisErrorReply(L *glua.LState) int  { return s.textReply(L, "err") }
func (s *state) redisStatusReply(L *glua.LState) int { return s.textReply(L, "ok") }

func (s *state) textReply(L *glua.LState, name string) int {
	text, ok := L.Get(1).(glua.LString)
	if !ok || L.GetTop() != 1 {
		return push(L, fieldTable(L, "err", "ERR wrong number or type of arguments"))
	}
	message := string(text)
	if name == "err" {
		message = strings.TrimRight(strings.TrimPrefix(message, "-"), "\r\n")
		if !strings.Contains(message, " ") {
			message = "ERR " + message
		}
	}
	return push(L, wrapped(L, name, s.newString(message)))
}

// maxLoggedBytes bounds a line of the log.
const maxLoggedBytes = 64 << 10

// redisLog writes strings and numbers into the node's log. It logs nothing when a script runs a
// second time, or when a library registers its functions again.
func (s *state) redisLog(L *glua.LState) int {
	if L.GetTop() < 2 {
		return s.raiseError(L, "ERR redis.log() requires two arguments or more.")
	}
	level, ok := toNumber(L.Get(1))
	if !ok {
		return s.raiseError(L, "ERR First argument must be a number (log level).")
	}
	n := toInt64(level)
	if n < LogDebug || n > LogWarning {
		return s.raiseError(L, "ERR Invalid log level.")
	}
	if c := s.run.ctx; c != nil && (c.Again || s.run.registering != nil) {
		return 0
	}
	var words []string
	for i, size := 2, 0; i <= L.GetTop() && size < maxLoggedBytes; i++ {
		if v := L.Get(i); isStringLike(v) {
			words = append(words, plainString(v))
			size += len(words[len(words)-1])
		}
	}
	text := strings.Join(words, " ")
	s.engine.log(int(n), text[:min(len(text), maxLoggedBytes)])
	return 0
}

func (s *state) redisSha1(L *glua.LState) int {
	if L.GetTop() != 1 {
		return s.raiseError(L, "ERR wrong number of arguments")
	}
	return push(L, glua.LString(digest(plainString(L.Get(1)))))
}

func (s *state) redisSetResp(L *glua.LState) int {
	if L.GetTop() != 1 {
		return s.raiseError(L, "ERR redis.setresp() requires one argument.")
	}
	n, _ := toNumber(L.Get(1))
	if n != 2 && n != 3 {
		return s.raiseError(L, "ERR RESP version must be 2 or 3.")
	}
	s.run.proto = int(n)
	return 0
}

// redisSetRepl checks its argument; the log replicates all or nothing.
func (s *state) redisSetRepl(L *glua.LState) int {
	if L.GetTop() != 1 {
		return s.raiseError(L, "ERR redis.set_repl() requires one argument.")
	}
	if n, _ := toNumber(L.Get(1)); toInt64(n)&^3 != 0 {
		return s.raiseError(L,
			"ERR Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.")
	}
	return 0
}

// redisACL reports whether the user who runs the script may run a command.
func (s *state) redisACL(L *glua.LState) int {
	if L.GetTop() == 0 {
		return s.raiseError(L, errNoArguments)
	}
	args, ok := s.arguments(L)
	if !ok {
		return s.raiseError(L, "ERR redis.acl_check_cmd() requires string arguments")
	}
	if s.run.ctx.Permits == nil {
		return push(L, glua.LTrue)
	}
	yes, known := s.run.ctx.Permits(args)
	if !known {
		return s.raiseError(L, "ERR Invalid command passed to redis.acl_check_cmd()")
	}
	return push(L, glua.LBool(yes))
}

// decoder turns the bytes of a reply, which are our own writer's, into Lua values.
type decoder struct {
	s  *state
	L  *glua.LState
	in []byte
}

// value reads one reply. RESP2's null is false, since a nil would end a table; RESP3's is nil.
func (d *decoder) value() glua.LValue {
	d.s.tick(d.L) // a value takes many times the memory of its bytes
	end := bytes.IndexByte(d.in, '\r')
	kind, line := d.in[0], d.in[1:end]
	d.in = d.in[end+len("\r\n"):]
	n := 0
	if strings.IndexByte("$*=%~|", kind) >= 0 {
		if n, _ = strconv.Atoi(string(line)); n < 0 {
			return glua.LFalse
		}
	}
	switch kind {
	case ':':
		i, _ := strconv.ParseInt(string(line), 10, 64)
		return glua.LNumber(i)
	case '$':
		return glua.LString(d.take(n))
	case '*':
		t := d.L.CreateTable(n, 0)
		for i := range n {
			t.RawSetInt(i+1, d.value())
		}
		return t
	case '+':
		return fieldTable(d.L, "ok", string(line))
	case '-':
		t := fieldTable(d.L, "err", string(line))
		t.RawSetString(countedField, glua.LTrue)
		return t
	case '_':
		return glua.LNil
	case '#':
		return glua.LBool(string(line) == "t")
	case ',':
		f, _ := strconv.ParseFloat(string(line), 64)
		return wrapped(d.L, "double", glua.LNumber(f))
	case '(':
		return wrapped(d.L, "big_number", glua.LString(line))
	case '=':
		text := d.take(n) // "txt:" and the string
		t := wrapped(d.L, "string", glua.LString(text[4:]))
		t.RawSetString("format", glua.LString(text[:3]))
		return wrapped(d.L, "verbatim_string", t)
	case '%':
		t := d.L.CreateTable(0, n)
		for range n {
			k := d.value()
			d.s.rawSet(d.L, t, k, d.value())
		}
		return wrapped(d.L, "map", t)
	case '|': // attributes are not for scripts
		for range 2 * n {
			d.value()
		}
		return d.value()
	case '~':
		t := d.L.CreateTable(0, n)
		for range n {
			d.s.rawSet(d.L, t, d.value(), glua.LTrue)
		}
		return wrapped(d.L, "set", t)
	}
	panic("lua: a reply of unknown type")
}

func (d *decoder) take(n int) string {
	text := string(d.in[:n])
	d.in = d.in[n+len("\r\n"):]
	return text
}

// wrapped puts a value into a table that names its type.
func wrapped(L *glua.LState, name string, v glua.LValue) *glua.LTable {
	t := L.CreateTable(0, 1)
	t.RawSetString(name, v)
	return t
}

// reply writes what a script returned.
func (s *state) reply(v glua.LValue) {
	w := s.run.ctx.W
	at := w.Len()
	if s.encode(v, 0, at+s.engine.memory) {
		s.run.ctx.ErrorCounted = isCounted(v)
		return
	}
	w.Truncate(at)
	if s.watch.why != "" {
		w.Error("ERR " + s.watch.why)
		return
	}
	w.Error("ERR reached lua stack limit")
}

// maxReplyDepth bounds the nested tables of a reply.
const maxReplyDepth = 1000

// encode writes one value as a reply. It gives up if that is nested too deeply, or would be longer
// than limit: tables that hold another twice can make a reply of any size.
func (s *state) encode(v glua.LValue, depth, limit int) bool {
	w := s.run.ctx.W
	if w.Overflowed() { // it grows no more, and so would never reach the limit
		return true
	}
	if w.Len() > limit {
		s.watch.why = errMemory
	}
	if depth > maxReplyDepth || s.watch.Done() != nil {
		return false
	}
	switch v := v.(type) {
	case glua.LString:
		w.BulkString(string(v))
	case glua.LNumber:
		w.Int(toInt64(float64(v)))
	case glua.LBool:
		switch {
		case s.run.proto == 3:
			w.Bool(bool(v))
		case bool(v):
			w.Int(1)
		default:
			w.Null()
		}
	case *glua.LTable:
		return s.encodeTable(s.real(v), depth, limit)
	default:
		w.Null()
	}
	return true
}

// encodeTable writes a table as the reply that one of its fields names, else as an array.
func (s *state) encodeTable(t *glua.LTable, depth, limit int) bool {
	w := s.run.ctx.W
	if text, ok := t.RawGetString("err").(glua.LString); ok {
		w.Error(strings.TrimRight(string(text), "\r\n"))
		return true
	}
	if text, ok := t.RawGetString("ok").(glua.LString); ok {
		w.SimpleString(string(text))
		return true
	}
	if n, ok := t.RawGetString("double").(glua.LNumber); ok {
		w.Double(float64(n))
		return true
	}
	if m, ok := t.RawGetString("map").(*glua.LTable); ok {
		return s.encodeFields(m, true, depth, limit)
	}
	if m, ok := t.RawGetString("set").(*glua.LTable); ok {
		return s.encodeFields(m, false, depth, limit)
	}
	if text, ok := t.RawGetString("big_number").(glua.LString); ok {
		w.BigNumber(strings.NewReplacer("\r", " ", "\n", " ").Replace(string(text)))
		return true
	}
	if v, ok := t.RawGetString("verbatim_string").(*glua.LTable); ok {
		text, okText := v.RawGetString("string").(glua.LString)
		format, okFormat := v.RawGetString("format").(glua.LString)
		if okText && okFormat {
			w.Verbatim((string(format) + "   ")[:3], string(text))
			return true
		}
	}
	n := 0
	for t.RawGetInt(n+1) != glua.LNil {
		n++
	}
	w.Array(n)
	for i := 1; i <= n; i++ {
		if !s.encode(t.RawGetInt(i), depth+1, limit) {
			return false
		}
	}
	return true
}

// encodeFields writes a map, or the set of a table's keys.
func (s *state) encodeFields(t *glua.LTable, values bool, depth, limit int) bool {
	n := 0
	for range fields(t) {
		n++
	}
	if values {
		s.run.ctx.W.Map(n)
	} else {
		s.run.ctx.W.Set(n)
	}
	for k, v := range fields(t) {
		if !s.encode(k, depth+1, limit) || values && !s.encode(v, depth+1, limit) {
			return false
		}
	}
	return true
}

// replyError writes the reply of a script that ended with an error.
func (s *state) replyError(err *glua.ApiError) {
	text := errorText(err)
	if s.watch.why == errKilled {
		text = "ERR " + errKilled // gopher-lua puts the place in front, and Redis does not
	}
	if at := s.run.raised; at.source != "" {
		text += fmt.Sprintf(" script: %s, on %s:%d.", s.run.name(), at.source, at.line)
	}
	s.run.ctx.W.Error(text)
	s.run.ctx.ErrorCounted = isCounted(err.Object)
}

// errorText returns an error as clients see it.
func errorText(err *glua.ApiError) string {
	t, ok := err.Object.(*glua.LTable)
	switch {
	case !ok:
		return "ERR " + display(err.Object)
	case isStringLike(t.RawGetString("err")):
		return plainString(t.RawGetString("err"))
	}
	return "ERR unknown error"
}
