package server

import (
	"bufio"
	"cmp"
	"context"
	crand "crypto/rand"
	"encoding/hex"
	"errors"
	"io"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/persistence/rdb"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

const (
	errWaitReplica = "ERR WAIT cannot be used with replica instances. Please also note that " +
		"since Redis 4.0 if a replica is configured to be writable (which is not the default) " +
		"writes to replicas are just local and are not propagated."
	errSwapDB    = "ERR SWAPDB is not allowed in cluster mode"
	errReplicaOf = "ERR REPLICAOF not allowed in cluster mode."
	errFailover  = "ERR FAILOVER not allowed in cluster mode. Use CLUSTER FAILOVER command " +
		"instead."
)

// Errors of WAITAOF.
const (
	errWaitAOFReplica = "ERR WAITAOF cannot be used with replica instances. Please also note " +
		"that writes to replicas are just local and are not propagated."
	errWaitAOFLocal = "ERR value is out of range, value must between 0 and 1"
)

// roleCommands are ROLE, WAIT and WAITAOF, and the commands that a cluster refuses.
func roleCommands() []front {
	return []front{
		{run: role, spec: &command.Spec{
			Name: "role", Arity: 1, Since: "2.8.12", Group: "server",
			Flags:      command.NoScript | command.Loading | command.Stale | command.Fast,
			Also:       []string{"admin", "dangerous"},
			Summary:    "Answers whether this node is a master or a replica",
			Complexity: "O(1)",
		}},
		{run: wait, quick: true, joins: wantsNoCopies, spec: &command.Spec{
			Name: "wait", Arity: 3, Since: "3.0.0", Group: "generic",
			Flags:      command.Blocking,
			Also:       []string{"connection"},
			Summary:    "Waits until replicas have what this connection has written",
			Complexity: "O(1)",
			Tips:       []string{"request_policy:all_shards", "response_policy:agg_min"},
		}},
		{run: waitAOF, quick: true, joins: wantsNoCopies, spec: &command.Spec{
			Name: "waitaof", Arity: 4, Since: "7.2.0", Group: "generic",
			Flags:      command.Blocking,
			Also:       []string{"connection"},
			Summary:    "Waits until what this connection has written is on the disks of replicas",
			Complexity: "O(1)",
			Tips:       []string{"request_policy:all_shards", "response_policy:agg_min"},
		}},
		{run: refuse(errSwapDB), standalone: refuse(errStandaloneSwapDB), spec: &command.Spec{
			Name: "swapdb", Arity: 3, Flags: command.Write | command.Fast, Since: "4.0.0",
			Group: "server", Also: []string{"keyspace", "dangerous"},
			Summary:    "Is refused in a cluster",
			Complexity: "O(1)",
		}},
		{run: refuse(errReplicaOf), standalone: standaloneReplicaOf, spec: &command.Spec{
			Name: "replicaof", Arity: 3, Flags: flagsChange | command.NoScript, Since: "5.0.0",
			Group:      "server",
			Summary:    "Is refused in a cluster: see CLUSTER REPLICATE",
			Complexity: "O(1)",
		}},
		{run: refuse(errReplicaOf), standalone: standaloneReplicaOf, spec: &command.Spec{
			Name: "slaveof", Arity: 3, Flags: flagsChange | command.NoScript, Since: "1.0.0",
			Group:           "server",
			Summary:         "Is refused in a cluster: see CLUSTER REPLICATE",
			Complexity:      "O(1)",
			DeprecatedSince: "5.0.0", ReplacedBy: "`REPLICAOF`",
		}},
		{run: refuse(errFailover), standalone: refuse(errStandaloneFailover), spec: &command.Spec{
			Name: "failover", Arity: -1, Flags: flagsAdmin | command.NoScript, Since: "6.2.0",
			Group:      "server",
			Summary:    "Is refused in a cluster: see CLUSTER FAILOVER",
			Complexity: "O(1)",
		}},
	}
}

func role(_ *Server, c *Conn, _ [][]byte, w *resp.Writer) {
	r := c.role()
	r.Write(w)
}

// wantsNoCopies reports whether WAIT or WAITAOF only asks for counts. Any other holds back the
// commands behind it, which must not run before the copies are there.
func wantsNoCopies(c *Conn, q *call) bool {
	counts := q.args[1 : len(q.args)-1]
	some := func(n []byte) bool { return string(n) != "0" }
	return !c.countsInGroups() && !slices.ContainsFunc(counts, some)
}

// wait answers how many replicas hold all that was written before. An acknowledged write is already
// on a majority; WAIT is for clients that want it on more nodes.
func wait(s *Server, c *Conn, args [][]byte, w *resp.Writer) {
	if !c.countsInGroups() && !s.cluster.Master() {
		w.Error(errWaitReplica)
		return
	}
	n, limit, text := parseWait(args)
	if text != "" {
		w.Error(text)
		return
	}
	want := Copies{Replicas: replicaCount(n)}
	count := func(ctx context.Context) (Copies, error) {
		held, err := s.inspect.Data().WaitReplicas(ctx, want.Replicas)
		return Copies{Replicas: held}, err
	}
	if c.countsInGroups() && !c.scripted.is {
		count = c.countInGroups(copiesQuestion{Want: want})
	}
	awaitCopies(c, want, limit, w, count, func(w *resp.Writer, held Copies) {
		w.Int(int64(held.Replicas))
	})
}

// waitAOF is WAIT for disks. It fails if this node's keys were replaced since the connection first
// wrote: another master may have led without those writes meanwhile.
func waitAOF(s *Server, c *Conn, args [][]byte, w *resp.Writer) {
	local, ok := command.ParseInt(args[1])
	n, limit, text := parseWait(args[1:])
	switch {
	case !ok:
		text = resp.ErrNotInteger
	case local < 0 || local > 1:
		text = errWaitAOFLocal
	case text == "" && n < 0:
		text = resp.ErrNotPositive
	case text == "" && !c.countsInGroups() && !s.cluster.Master():
		text = errWaitAOFReplica
	}
	if text != "" {
		w.Error(text)
		return
	}
	data, want := s.inspect.Data(), Copies{Local: int(local), Replicas: replicaCount(n)}
	state := cmp.Or(c.wroteTo, data.StateID())
	count := func(ctx context.Context) (Copies, error) { return data.WaitSynced(ctx, state, want) }
	if c.countsInGroups() && !c.scripted.is && state == data.StateID() {
		count = c.countInGroups(copiesQuestion{Want: want, Synced: true})
	}
	awaitCopies(c, want, limit, w, count, func(w *resp.Writer, held Copies) {
		if held.Local > 0 {
			c.written.forgetTerms()
		}
		w.Array(2)
		w.Int(int64(held.Local))
		w.Int(int64(held.Replicas))
	})
}

// awaitCopies replies with the result of count, which waits for want until its context ends.
func awaitCopies(
	c *Conn, want Copies, limit time.Duration, w *resp.Writer,
	count func(context.Context) (Copies, error), reply func(w *resp.Writer, held Copies),
) {
	held, err := count(c.srv.expired)
	if held.Covers(want) || err != nil || c.inExec() { // as in Redis, a transaction never waits
		answerWait(c, w, held, err, reply)
		return
	}
	c.blocking.await(limit, func(ctx context.Context) func(w *resp.Writer) {
		held, err := count(ctx)
		return func(w *resp.Writer) { answerWait(c, w, held, err, reply) }
	})
}

// answerWait answers WAIT and WAITAOF when the wait has ended.
func answerWait(
	c *Conn, w *resp.Writer, held Copies, err error, reply func(w *resp.Writer, held Copies),
) {
	switch {
	case errors.Is(err, ErrNotMaster) && !c.inExec():
		w.Error(resp.ErrUnblockedNewMaster)
		c.closing = true // as in Redis: the client has to look for the master
	case errors.Is(err, errWritesUnknown):
		w.Error(err.Error())
		c.written.forgetTerms()
	case err != nil && !errors.Is(err, context.Canceled) &&
		!errors.Is(err, context.DeadlineExceeded):
		w.Error(resp.ErrorText(err))
	default:
		reply(w, held)
	}
}

// replicaCount fits a client's number of replicas into an int.
func replicaCount(n int64) int { return int(max(0, min(n, math.MaxInt32))) }

// parseWait reads the number of replicas and the time-out, 0 for none.
func parseWait(args [][]byte) (n int64, limit time.Duration, text string) {
	n, ok := command.ParseInt(args[1])
	if !ok {
		return 0, 0, resp.ErrNotInteger
	}
	millis, ok := command.ParseInt(args[2])
	switch {
	case !ok:
		return 0, 0, resp.ErrTimeoutNotInteger
	case millis < 0:
		return 0, 0, resp.ErrTimeoutNegative
	}
	millis = min(millis, math.MaxInt64/int64(time.Millisecond))
	return n, time.Duration(millis) * time.Millisecond, ""
}

// SYNC sends the data of this node as an RDB file, with the cluster's functions: redis-cli --rdb
// and --cluster backup ask for it, and --functions-rdb for one with functions only. Nothing follows
// the file, since nodes replicate over the cluster bus. A redis-server that wants to be a replica
// begins with PSYNC; that ends the connection, or it would fetch all data each second.
//
// Each transfer keeps a frozen state in memory until it is sent, and its work is proportional to
// the data. So at most maxSyncs run at once, further clients wait, and encoding takes a processor
// for each piece.

const (
	errNoReplication = "ERR redis-server cannot be a replica of this node"
	errSyncPart      = "ERR this node does not have all keys: " +
		"fetch a file from the cluster port of each master"

	maxSyncs         = 8 // files that are sent at once
	syncPieceBytes   = 256 << 10
	syncTimeout      = 60 * time.Second // how long the client may stall, like repl-timeout
	syncEndMarkBytes = 40
)

func syncCommands() []front {
	const flags = command.Admin | command.NoScript | command.NoAsyncLoading | command.NoMulti
	return []front{
		{run: sendData, spec: &command.Spec{
			Name: "sync", Arity: 1, Flags: flags, Since: "1.0.0", Group: "server",
			Summary: "Sends the group's keys as an RDB file",
		}},
		{run: refuseReplica, spec: &command.Spec{
			Name: "psync", Arity: -3, Flags: flags, Since: "2.8.0", Group: "server",
			Summary: "Is refused: redis-server cannot be a replica",
		}},
		{run: replicaOptions, spec: &command.Spec{
			Name: "replconf", Arity: -1, Since: "3.0.0", Group: "server", Internal: true,
			Flags: command.Admin | command.NoScript | command.Loading | command.Stale |
				command.AllowBusy,
			Summary:    "Takes the options that a client sends before SYNC",
			Complexity: "O(1)",
		}},
	}
}

func refuseReplica(_ *Server, c *Conn, _ [][]byte, w *resp.Writer) {
	w.Error(errNoReplication)
	c.closing = true
}

// replicaOptions is REPLCONF. Only rdb-filter-only has an effect.
func replicaOptions(_ *Server, c *Conn, args [][]byte, w *resp.Writer) {
	if len(args)%2 == 0 {
		w.Error(resp.ErrSyntax)
		return
	}
	for i := 1; i < len(args); i += 2 {
		switch strings.ToLower(string(args[i])) {
		case "listening-port", "ip-address", "capa", "ack", "getack", "rdb-only":
		case "rdb-filter-only":
			c.session.noKeys = true
			c.session.noFunctions = !strings.Contains(strings.ToLower(string(args[i+1])),
				"functions")
		default:
			w.Error("ERR Unrecognized REPLCONF option: " + string(args[i]))
			return
		}
	}
	w.OK()
}

// permits is a semaphore that bounds concurrent commands, such as SYNC or MIGRATE.
type permits chan struct{}

// take waits for a permit, and reports whether it got one before ctx ended.
func (p permits) take(ctx context.Context) bool {
	select {
	case p <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}

func (p permits) free() { <-p }

// writeFile writes the file that the client wants.
func (s *Server) writeFile(c *Conn, w io.Writer) error {
	var codes []string
	if !c.session.noFunctions {
		for _, l := range s.topology.Map().Libraries() {
			codes = append(codes, string(l.Code))
		}
	}
	if c.session.noKeys {
		file := rdb.NewWriter(w)
		file.Header(rdb.Version)
		for _, code := range codes {
			file.Function([]byte(code))
		}
		return file.Footer()
	}
	if len(codes) == 0 {
		return s.admin.WriteData(c.Context(), w)
	}
	adder := rdb.NewFunctionAdder(w, codes)
	if err := s.admin.WriteData(c.Context(), adder); err != nil {
		return err
	}
	return adder.Close()
}

// sendData is SYNC. The file's length is not known in advance, so an EOF mark ends it.
func sendData(s *Server, c *Conn, _ [][]byte, w *resp.Writer) {
	c.handover.beforeBackup()
	if !s.syncs.take(c.Context()) {
		return // the client is gone
	}
	defer s.syncs.free()
	if text := c.lostPermission(); text != "" { // the other transfers may have taken days
		w.Error(text)
		return
	}
	if v := s.routes(); c.standalone && !c.session.noKeys && v.m.Count(v.group) < v.m.Assigned() {
		w.Error(errSyncPart)
		return
	}
	var random [syncEndMarkBytes / 2]byte
	_, _ = crand.Read(random[:]) // it never fails
	mark := hex.EncodeToString(random[:])
	out := &stream{c: c, head: "$EOF:" + mark + "\r\n"}
	defer out.freeProcessor()
	file := bufio.NewWriterSize(out, syncPieceBytes)
	err := s.writeFile(c, file)
	if err != nil && out.head != "" { // nothing was sent
		w.Error(resp.ErrorText(err))
		return
	}
	if err == nil {
		_, _ = file.WriteString(mark)
		err = file.Flush()
	}
	c.closing = true
	if err != nil {
		s.log.Warn("SYNC was broken off", "id", c.id, "addr", c.nc.RemoteAddr(), "error", err)
		c.kill()
	}
}

// stream sends what is written to it, no faster than the client takes it. The writing goroutine
// holds a processor between calls of Write.
type stream struct {
	c        *Conn
	head     string // to be sent first
	computes bool   // a processor of Server.computing is held
}

func (s *stream) freeProcessor() {
	if s.computes {
		s.computes = false
		s.c.srv.computing.Free()
	}
}

func (s *stream) Write(b []byte) (int, error) {
	s.freeProcessor()
	defer func() { s.computes = s.c.srv.computing.Take(s.c.ctx, nil) }()
	s.c.out.Raw([]byte(s.head))
	s.head = ""
	s.c.out.Raw(b)
	if err := s.c.flush(); err != nil {
		return 0, err
	}
	s.c.box.finish(s.c.Context(), syncTimeout)
	if s.c.box.stalled() { // pending messages alone do not count as a stall
		return 0, errOutputLimit
	}
	return len(b), nil
}

// CLUSTER BACKUP hands out the keys of all groups as of one moment (shardgroup/backup), with the
// users and the hashes of their passwords. Many users have +cluster only to find the masters. So it
// also takes the rights to SYNC and ACL LIST, which show the same.

func backupCommand() front {
	return front{run: serveBackup, spec: &command.Spec{
		Name: "backup", Arity: -3, Since: "7.0.0", Tips: []string{"nondeterministic_output"},
		Flags:      flagsChange | command.NoScript | command.NoMulti,
		Summary:    "Freeze all shards at one moment, and fetch their keys",
		Complexity: "O(N) where N is the number of slots, or the size of a piece",
	}}
}

func serveBackup(s *Server, c *Conn, args [][]byte, w *resp.Writer) {
	for _, needed := range [][][]byte{{[]byte("sync")}, {[]byte("acl"), []byte("list")}} {
		if text := passPermitted(c, &call{spec: s.table.Named(needed), args: needed}); text != "" {
			w.Error(text)
			return
		}
	}
	var answer []byte
	var err error
	n, isNumber := command.ParseInt(args[len(args)-1])
	isNumber = isNumber && n >= 0 && n <= math.MaxInt32
	switch step := strings.ToLower(string(args[2])); {
	case step == "begin" && (len(args) == 3 || len(args) == 4 && isNumber):
		var users []*slotmap.User
		for _, u := range s.users().all {
			users = append(users, &slotmap.User{Name: u.Name, Rules: u.Rules()})
		}
		answer, err = s.admin.BeginBackup(c.Context(), time.Duration(n)*time.Millisecond, users)
	case step == "read" && len(args) == 5 && isNumber:
		answer, err = s.admin.ReadBackup(c.Context(), string(args[3]), int(n))
	default:
		err = errors.New(resp.ErrSyntax)
	}
	if err != nil {
		w.Error(resp.ErrorText(err))
		return
	}
	w.Bulk(answer)
}
