package server

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"syscall"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/resp/server/cluster"
	"github.com/redoubtdb/redoubt/slotmap"
)

// MIGRATE sends keys to another server and deletes them here.
//
// To a server outside of this cluster they go in rounds of some keys each:
//
//  1. The revision of each key is noted, as WATCH does it, and of a stream a digest, since reading
//     from its groups changes no revision; then the key is read, with its expiry.
//  2. The target gets all keys of the round as RESTORE-ASKING, in one pipeline.
//  3. One entry of the log deletes the keys that the target has taken, each only if it is still
//     what was noted.
//  4. A key that was written meanwhile is sent again, and replaces what the target got from here.
//
// So a key is always at one of the two ends, and no write that was acknowledged here is lost. While
// a key travels both have it; where something fails in between, both keep it, and the client is
// told so by an error that begins with IOERR, as in Redis.
//
// Redis blocks the whole server during MIGRATE; here only the connection waits, and other MIGRATEs.
// One runs at a time: if two sent the same key, the older value could arrive last. That also bounds
// the values that are held in memory.
//
// Within this cluster keys do not move individually: the whole slot moves, if SETSLOT has announced
// that (cluster/setslot.go). A key that was sent to a node of this cluster could arrive after that
// node has got the slot, and undo newer writes. Any address may lead to such a node, so the
// connection is named after the cluster, whose nodes take no key from it (prepareRestoreAsking).
//
// On a standalone port MIGRATE works only at the master of its keys, and only to other servers.

const (
	migrateRoundKeys    = 128
	migrateRoundBytes   = 32 << 20    // a round ends with the value that reaches this total
	defaultMigrateLimit = time.Second // where the request has no time-out
)

// Redis' texts, but for the last five.
const (
	errMigrateKeys = "ERR When using MIGRATE KEYS option, the key argument must be set to " +
		"the empty string"
	errMigrateTargetF = "ERR Target instance replied with error: %s"
	errMigrateConnect = "IOERR error or timeout connecting to the client"
	errMigrateWrite   = "IOERR error or timeout writing to target instance"
	errMigrateRead    = "IOERR error or timeout reading to target instance"
	errMigrateKept    = "IOERR the target has taken keys that could not be deleted here: " +
		"both have them; send the command again with REPLACE"
	errMigrateInside = "ERR inside a cluster MIGRATE moves a whole slot: COPY or another database " +
		"are not possible"
	errMigrateChanging = "IOERR a key changes faster than it can be sent: " +
		"it stays here, and the target has an older copy"
	errMigrateOwnCluster = "ERR the target is a node of the same cluster: " +
		"announce the move of the slot with SETSLOT, and use the address in CLUSTER NODES"
	errMigrateElsewhere = "ERR MIGRATE works only on the master of its keys: " +
		"send it to that node, or use DUMP and RESTORE"
)

// migrateCommands are MIGRATE and the command with which it arrives at its target.
func migrateCommands() []front {
	const access = "RW access delete"
	return []front{
		{
			run: migrate, secret: migrateSecret, write: true, stays: true, migrates: true,
			spec: &command.Spec{
				Name: "migrate", Arity: -6, Flags: command.Write, FindKeys: migratedKeys,
				Keys: []command.KeySpec{
					{Flags: access, Index: 3, Step: 1},
					{Flags: access + " incomplete", Keyword: "KEYS", StartFrom: -2, Last: -1, Step: 1},
				},
				Also: []string{"dangerous"}, Since: "2.6.0", Group: "generic",
				Tips:       []string{"nondeterministic_output"},
				Summary:    "Sends keys to another server",
				Complexity: "O(N) for values of N bytes",
			},
		},
		{prepare: prepareRestoreAsking, write: true, spec: &command.Spec{
			Name: "restore-asking", Arity: -4, Internal: true,
			Flags: command.Write | command.DenyOOM | command.Asking,
			Keys:  []command.KeySpec{{Flags: "OW update", Index: 1, Step: 1}},
			Also:  []string{"keyspace", "dangerous"}, Since: "3.0.0", Group: "server",
			Summary:    "Stores a key that MIGRATE has sent",
			Complexity: "O(N) where N is the size of the value",
		}},
	}
}

// migrateClientName is the name of the connections on which this cluster's nodes send keys.
func (s *Server) migrateClientName() string { return "migrate-" + s.topology.Map().ClusterID }

// prepareRestoreAsking rewrites RESTORE-ASKING as RESTORE, unless this cluster has sent it.
func prepareRestoreAsking(c *Conn, q *call) string {
	if *c.shared.name.Load() == c.srv.migrateClientName() {
		return errMigrateOwnCluster
	}
	q.args = slices.Clone(q.args)
	q.args[0] = []byte("restore")
	q.spec, q.front = c.srv.table.Lookup(q.args[0]), nil
	return q.spec.Check(q.args, &command.Args{})
}

// migration is one MIGRATE.
type migration struct {
	srv      *Server
	from     uint32 // the client's database
	caller   cluster.Caller
	host     string
	port     string
	database int64 // at the target
	limit    time.Duration
	copies   bool
	replace  bool
	auth     [][]byte // the arguments of AUTH
	keys     [][]byte

	standalone bool // the client's port is a standalone one
	begun      bool // the target has been sent something
}

// migratedKeys finds the keys of MIGRATE.
func migratedKeys(args [][]byte) (at []int, _ error) {
	for i := 6; i < len(args); i++ {
		switch arg := args[i]; {
		case command.EqualFold(arg, "AUTH"):
			i++
		case command.EqualFold(arg, "AUTH2"):
			i += 2
		case command.EqualFold(arg, "KEYS"):
			for i++; i < len(args) && len(args[3]) == 0; i++ {
				at = append(at, i)
			}
			return at, nil
		}
	}
	return []int{3}, nil
}

// migrateSecret reports whether an argument of MIGRATE is a name or a password.
func migrateSecret(args [][]byte, i int) bool {
	return i > 6 && (command.EqualFold(args[i-1], "AUTH") || command.EqualFold(args[i-1], "AUTH2")) ||
		i > 7 && command.EqualFold(args[i-2], "AUTH2")
}

// parseMigrate reads the arguments; text is what is wrong with them.
func parseMigrate(args [][]byte) (m migration, text string) {
	m = migration{host: string(args[1]), port: string(args[2]), keys: args[3:4]}
	for i := 6; i < len(args); i++ {
		more := len(args) - 1 - i
		switch arg := args[i]; {
		case command.EqualFold(arg, "COPY"):
			m.copies = true
		case command.EqualFold(arg, "REPLACE"):
			m.replace = true
		case command.EqualFold(arg, "AUTH") && more >= 1:
			m.auth = args[i+1 : i+2]
			i++
		case command.EqualFold(arg, "AUTH2") && more >= 2:
			m.auth = args[i+1 : i+3]
			i += 2
		case command.EqualFold(arg, "KEYS") && len(args[3]) > 0:
			return m, errMigrateKeys
		case command.EqualFold(arg, "KEYS"):
			m.keys = args[i+1:]
			i = len(args)
		default:
			return m, resp.ErrSyntax
		}
	}
	millis, ok1 := command.ParseInt(args[5])
	database, ok2 := command.ParseInt(args[4])
	if !ok1 || !ok2 {
		return m, resp.ErrNotInteger
	}
	m.database, m.limit = database, defaultMigrateLimit
	if millis > 0 {
		m.limit = time.Duration(min(millis, int64(24*time.Hour/time.Millisecond))) * time.Millisecond
	}
	return m, ""
}

func migrate(s *Server, c *Conn, args [][]byte, w *resp.Writer) {
	m, text := parseMigrate(fsm.CloneArgs(args))
	if text != "" {
		w.Error(text)
		return
	}
	m.srv, m.from, m.caller, m.standalone = s, c.session.database, c.caller, c.standalone
	run := func(ctx context.Context) func(*resp.Writer) {
		found, text := m.run(ctx)
		return func(w *resp.Writer) {
			switch {
			case text != "":
				w.Error(text)
			case found:
				w.OK()
			default:
				w.SimpleString("NOKEY")
			}
		}
	}
	if c.inExec() { // nothing is parked in a transaction
		ctx, cancel := context.WithCancel(c.ctx)
		defer cancel()
		if c.closing { // say, it has deleted its own user: closeGone skips such a client
			cancel()
		}
		run(ctx)(w)
		return
	}
	c.blocking.work(run)
}

// run sends the keys. found reports whether there were any, text is the first error.
func (m *migration) run(ctx context.Context) (found bool, text string) {
	if to := m.targetNode(ctx); to != nil && m.standalone {
		return false, errMigrateOwnCluster
	} else if to != nil {
		return m.moveSlots(ctx, to)
	}
	if !m.srv.migrations.take(ctx) {
		return false, errMigrateConnect // the client is gone
	}
	defer m.srv.migrations.free()
	var t *target
	defer func() { t.close() }()
	for keys := m.keys; len(keys) > 0; {
		dumped, rest, problem := m.read(ctx, keys)
		if problem != "" {
			return found, problem
		}
		if keys = rest; len(dumped) == 0 {
			continue
		}
		found = true
		if t == nil {
			if t, problem = m.dial(ctx); problem == "" {
				problem = t.setName(m.srv.migrateClientName())
			}
			if problem != "" {
				return found, problem
			}
		}
		problem, broken := m.round(ctx, t, dumped)
		if text == "" {
			text = problem
		}
		if broken {
			return found, text
		}
	}
	return found, text
}

// targetNode returns the node of this cluster that the keys are to go to, nil for another server.
// redis-cli calls one node by the name that it was started with, such as localhost, which the map
// need not have. So the target is asked who it is if SETSLOT has announced a move of the slot.
func (m *migration) targetNode(ctx context.Context) *slotmap.Node {
	to := m.srv.cluster.NodeAt(m.host, m.port)
	if to != nil || len(m.keys) == 0 || !m.srv.cluster.Announced(slotmap.KeySlot(m.keys[0])) {
		return to
	}
	t, text := m.dial(ctx)
	if text != "" {
		return nil // sending the keys fails too, and says why
	}
	defer t.close()
	return m.srv.topology.Map().Node(t.nodeID())
}

// moveSlots moves the slots of those keys that are here to another node of this cluster.
func (m *migration) moveSlots(ctx context.Context, to *slotmap.Node) (found bool, text string) {
	var sent slotBits
	for _, key := range m.keys {
		slot := slotmap.KeySlot(key)
		if sent.has(slot) {
			continue
		}
		switch note, err := m.srv.shard.Watch(ctx, m.from, key); {
		case errors.Is(err, ErrNotOwned): // the slot is gone
		case err != nil:
			return false, m.refused(key)
		case note.Exists && (m.copies || m.database != int64(m.from)):
			return false, errMigrateInside
		case note.Exists:
			if text = m.moveAll(ctx, slot, to); text != "" {
				return true, text
			}
			sent.add(slot)
			found = true
		}
	}
	return found, ""
}

func (m *migration) moveAll(ctx context.Context, slot uint16, to *slotmap.Node) (text string) {
	ctx, cancel := context.WithTimeout(ctx, m.limit)
	defer cancel()
	switch err := m.srv.cluster.For(m.from, m.caller).Migrate(ctx, slot, to); {
	case err == nil:
		return ""
	case ctx.Err() != nil: // the migration goes on
		return errMigrateRead
	default:
		return resp.ErrorText(err)
	}
}

// dumpedKey is a key serialized for the target.
type dumpedKey struct {
	note    fsm.Watch // its revision when it was read
	life    int64     // TTL in ms, 0 for none
	payload []byte    // in the format of DUMP
}

// round sends the dumped keys and, without COPY, deletes those that the target accepted. broken
// reports an error after which the migration cannot continue.
func (m *migration) round(
	ctx context.Context, t *target, dumped []dumpedKey,
) (text string, broken bool) {
	replace := m.replace
	var again [][]byte // keys that have changed since they were read
	for began := time.Now(); ; replace = true {
		m.begun = true
		arrived, refused, problem := t.restore(dumped, replace)
		if text == "" {
			text = refused
		}
		if !m.copies && len(arrived) > 0 {
			changed, kept := m.remove(ctx, arrived)
			if kept != "" {
				return kept, true
			}
			again = append(again, changed...)
		}
		switch {
		case problem != "":
			return problem, true
		case len(again) == 0:
			return text, false
		case time.Since(began) > m.limit:
			return errMigrateChanging, false
		}
		if dumped, again, problem = m.read(ctx, again); problem != "" {
			return problem, true
		}
	}
}

// read notes the revisions of keys and then reads them, as many as a round takes; rest are the
// others. Those that are not there are left out.
func (m *migration) read(
	ctx context.Context, keys [][]byte,
) (dumped []dumpedKey, rest [][]byte, text string) {
	size := 0
	for i, key := range keys {
		if i >= migrateRoundKeys || size >= migrateRoundBytes {
			return dumped, keys[i:], ""
		}
		note, err := m.srv.shard.WatchWhole(ctx, m.from, key)
		if err != nil {
			return nil, nil, m.refused(key)
		}
		if !note.Exists {
			continue
		}
		note.Key = key
		p := dumpedKey{note: note}
		found, err := m.readOne(ctx, &p)
		if err != nil {
			return nil, nil, m.refused(key)
		}
		if found {
			dumped = append(dumped, p)
			size += len(p.payload)
		}
	}
	return dumped, nil, ""
}

// readOne reads a value and how long it has to live, at one moment.
func (m *migration) readOne(ctx context.Context, p *dumpedKey) (found bool, err error) {
	var w resp.Writer
	op := m.transaction(p.note.Key, "pttl", "dump")
	if err := m.srv.shard.Read(ctx, &op, &w, ReadOptions{}); err != nil {
		return false, err
	}
	// *2 :<life> $<length> <payload>
	parts := bytes.SplitN(w.Bytes(), []byte("\r\n"), 4)
	if len(parts) < 4 || string(parts[2]) == "$-1" {
		return false, nil
	}
	if life, ok := command.ParseInt(parts[1][1:]); ok && life >= 0 {
		p.life = max(life, 1)
	}
	p.payload = parts[3][:len(parts[3])-len("\r\n")]
	return true, nil
}

// transaction builds a transaction of the named commands, each with key as its only argument.
func (m *migration) transaction(key []byte, names ...string) fsm.Op {
	table, slot := m.srv.table, int32(slotmap.KeySlot(key))
	op := fsm.Op{Spec: table.Lookup([]byte("exec")), Slot: slot, Database: m.from}
	for _, name := range names {
		op.Queue = append(op.Queue, fsm.Op{
			Spec: table.Lookup([]byte(name)), Args: [][]byte{[]byte(name), key},
			Slot: slot, Database: m.from,
		})
	}
	return op
}

// refused is the error for a key that this node does not serve any more.
func (m *migration) refused(key []byte) string {
	if m.begun { // a redirection would say that nothing was done
		return errMigrateKept
	}
	if m.standalone {
		return errMigrateElsewhere
	}
	return m.srv.redirect(&fsm.Op{Slot: int32(slotmap.KeySlot(key))}, asker{caller: &m.caller})
}

// remove deletes the keys that have not changed since they were read, and returns the others. text
// is the error if none was deleted, or if the outcome is unknown.
func (m *migration) remove(
	ctx context.Context, arrived []dumpedKey,
) (changed [][]byte, text string) {
	var w resp.Writer
	r := &fsm.Request{W: &w, Refuse: func(w *resp.Writer, _ *fsm.Op) { w.Error("moved") }}
	for i := range arrived {
		op := m.transaction(arrived[i].note.Key, "del")
		op.Watch = []fsm.Watch{arrived[i].note}
		r.Ops = append(r.Ops, op)
	}
	switch err := m.srv.shard.Do(ctx, r); {
	case errors.Is(err, ErrNotRun), errors.Is(err, ErrBusy), errors.Is(err, ErrNoSpace):
		return nil, errMigrateKept
	case err != nil:
		return nil, resp.ErrIndeterminate
	}
	replies := w.Bytes()
	for i := range arrived {
		reply, rest, _ := bytes.Cut(replies, []byte("\r\n"))
		switch string(reply) {
		case "*1": // the transaction ran; skip the reply of DEL
			_, rest, _ = bytes.Cut(rest, []byte("\r\n"))
		case "*-1":
			changed = append(changed, arrived[i].note.Key)
		default:
			return nil, errMigrateKept
		}
		replies = rest
	}
	return changed, ""
}

// writePreamble writes the commands that the target gets before the keys, and counts them.
func (m *migration) writePreamble(w *resp.Writer) (commands int) {
	if len(m.auth) > 0 {
		w.Array(1 + len(m.auth))
		w.BulkString("AUTH")
		for _, word := range m.auth {
			w.Bulk(word)
		}
		commands++
	}
	if m.database != 0 {
		w.Array(2)
		w.BulkString("SELECT")
		w.BulkString(strconv.FormatInt(m.database, 10))
		commands++
	}
	return commands
}

// targetError wraps an error reply of the target for the client. line includes the leading "-".
func targetError(line []byte) string { return fmt.Sprintf(errMigrateTargetF, line[1:]) }

const (
	maxTargetLineBytes = 64 << 10 // of a reply of a target
	targetPieceBytes   = 64 << 10 // the size of one write to the target
	maxHelloElements   = 10_000   // of a reply to HELLO, which lists the target's modules
)

// dialTCP is the default Dialer.
func dialTCP(ctx context.Context, addr string) (net.Conn, error) {
	var d net.Dialer
	return d.DialContext(ctx, "tcp", addr)
}

// target is a connection to the server that MIGRATE sends keys to. close accepts a nil target.
type target struct {
	nc    net.Conn
	in    *bufio.Reader
	limit time.Duration // of each read and write
	stop  func() bool   // unregisters the callback that closes nc when the context ends
}

// dial connects to the target of a migration, and gives it the password and the database.
func (m *migration) dial(ctx context.Context) (t *target, text string) {
	encrypted, err := m.srv.certificates.Client()
	if err != nil {
		return nil, "ERR " + err.Error()
	}
	dialing, cancel := context.WithTimeout(ctx, m.limit)
	defer cancel()
	nc, err := m.srv.dialer(dialing, net.JoinHostPort(m.host, m.port))
	switch {
	case errors.Is(err, syscall.ECONNREFUSED): // Redis reports this as a write error
		return nil, errMigrateWrite
	case err != nil:
		return nil, errMigrateConnect
	}
	if encrypted != nil {
		secure := tls.Client(nc, encrypted)
		if secure.HandshakeContext(dialing) != nil { // a write's deadline would not limit its reads
			_ = nc.Close()
			return nil, errMigrateConnect
		}
		nc = secure
	}
	t = &target{nc: nc, in: bufio.NewReaderSize(nc, maxTargetLineBytes), limit: m.limit}
	t.stop = context.AfterFunc(ctx, func() { _ = nc.Close() })
	var w resp.Writer
	commands := m.writePreamble(&w)
	if text = t.write(w.Bytes()); text != "" {
		t.close()
		return nil, text
	}
	for range commands {
		line, text := t.line()
		switch {
		case text != "" || string(line) == "+OK":
		case line[0] == '-':
			text = targetError(line)
		default:
			text = errMigrateRead
		}
		if text != "" {
			t.close()
			return nil, text
		}
	}
	return t, ""
}

func (t *target) close() {
	if t != nil {
		t.stop()
		_ = t.nc.Close()
	}
}

// nodeID asks the target for its node id; "" if it gives none.
func (t *target) nodeID() slotmap.NodeID {
	var w resp.Writer
	w.Array(2)
	w.BulkString("CLUSTER")
	w.BulkString("MYID")
	if text := t.write(w.Bytes()); text != "" {
		return ""
	}
	if head, text := t.line(); text != "" || head[0] != '$' {
		return ""
	}
	line, _ := t.line()
	return slotmap.NodeID(line)
}

// setName names the connection, by HELLO since every user may send that at any time. A target need
// not know the command, so its error counts only if it turns the connection away.
func (t *target) setName(name string) (text string) {
	var w resp.Writer
	w.Array(4)
	for _, word := range []string{"HELLO", "2", "SETNAME", name} {
		w.BulkString(word)
	}
	if text := t.write(w.Bytes()); text != "" {
		return text
	}
	for read, elements := 0, 1; read < elements; read++ {
		line, text := t.line()
		if text != "" {
			return text
		}
		switch n, _ := strconv.Atoi(string(line[1:])); {
		case bytes.HasPrefix(line, []byte("-DENIED")), bytes.HasPrefix(line, []byte("-ERR max")):
			return targetError(line)
		case line[0] == '*' && n > maxHelloElements-elements:
			return errMigrateRead
		case line[0] == '*' && n > 0:
			elements += n
		case line[0] == '$' && n >= 0:
			if _, err := t.in.Discard(n + len("\r\n")); err != nil {
				return errMigrateRead
			}
		}
	}
	return ""
}

// restore sends keys and returns those that have arrived. refused is the target's first error, text
// an I/O error, which leaves the outcome for the remaining keys unknown.
func (t *target) restore(
	dumped []dumpedKey, replace bool,
) (arrived []dumpedKey, refused, text string) {
	var w resp.Writer
	for i := range dumped {
		p := &dumped[i]
		words := 4
		if replace {
			words++
		}
		w.Array(words)
		w.BulkString("RESTORE-ASKING")
		w.Bulk(p.note.Key)
		w.BulkInt(p.life)
		w.Bulk(p.payload)
		if replace {
			w.BulkString("REPLACE")
		}
		if last := i == len(dumped)-1; last || w.Len() >= targetPieceBytes {
			if text = t.write(w.Bytes()); text != "" {
				return nil, "", text
			}
			w.Reset()
		}
	}
	for i := range dumped {
		line, text := t.line()
		switch {
		case text != "":
			return arrived, refused, text
		case string(line) == "+OK":
			arrived = append(arrived, dumped[i])
		case line[0] != '-': // not a valid reply to RESTORE
			return arrived, refused, errMigrateRead
		case refused == "":
			refused = targetError(line)
		}
	}
	return arrived, refused, ""
}

// write sends bytes; the time-out counts for each piece of them.
func (t *target) write(b []byte) (text string) {
	for len(b) > 0 {
		n := min(len(b), targetPieceBytes)
		_ = t.nc.SetWriteDeadline(time.Now().Add(t.limit))
		if _, err := t.nc.Write(b[:n]); err != nil {
			return errMigrateWrite
		}
		b = b[n:]
	}
	return ""
}

// line reads a reply, which is a line that is not empty.
func (t *target) line() (line []byte, text string) {
	_ = t.nc.SetReadDeadline(time.Now().Add(t.limit))
	line, err := t.in.ReadSlice('\n')
	line = bytes.TrimRight(line, "\r\n")
	if err != nil || len(line) == 0 {
		return nil, errMigrateRead
	}
	return line, ""
}
