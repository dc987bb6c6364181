package server

import (
	"bytes"
	"fmt"
	"slices"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/resp/server/info"
	"github.com/redoubtdb/redoubt/resp/server/measure"
	"github.com/redoubtdb/redoubt/slotmap"
)

// How long commands take.
//
// A command's time is its execution time. It excludes a write's wait for the group's log, which the
// latency monitor records as the event "commit". The state machine times its commands (fsm.Notes),
// and the frontend times its own.
//
// Reading the clock twice would slow quick commands by a few percent. So only one in 64 is timed,
// with a weight of 64. Commands that may be slow and the first calls of each command are always
// timed. All commands are timed if the slow log's threshold is below a millisecond.
//
// CLUSTER SLOT-STATS (with cluster-slot-stats-enabled) and HOTKEYS START need the time, request
// size and reply size of every command.

// timedShare is how many quick commands there are for each that is timed.
const timedShare = 64

// tally is what a connection keeps to count its commands.
type tally struct {
	commands uint
	last     measure.Latest
}

// runCounted runs a command, and counts it for INFO.
func (q *call) runCounted(c *Conn) {
	if cfg := &c.srv.cfg.Load().Process.CommandLogs[measure.LogRequest]; int64(c.in.last) >= cfg.From {
		q.logCommand(c, measure.LogRequest, int64(c.in.last))
	}
	if q.front != nil {
		c.reads.prove() // before taking mark: prove may rewrite the output
	}
	spec, mark, direct := q.spec, c.out.Len(), c.pipeline.empty()
	q.bytes = c.in.last
	if c.shared.last.Load() != spec {
		c.shared.last.Store(spec)
	}
	if q.queues(c) {
		q.run(c) // EXEC counts it
		return
	}
	q.chooseTiming(c, c.srv.history.Stat(&c.tally.last, spec), c.session.database)
	if q.share == 0 || q.front == nil || q.front.prepare != nil {
		q.run(c)
	} else {
		shown, start := *q, time.Now()
		q.run(c)
		shown.took(c, int64(time.Since(start)), c.out.Len()-mark)
	}
	stat := c.srv.history.Stat(&c.tally.last, spec) // CONFIG RESETSTAT may have replaced it
	stat.Calls.Add(1)
	own := q.front != nil || q.stateless() // else reads.run or noteReplies counts the error
	if q.failed || own && direct && c.failedSince(mark) {
		stat.Failed.Add(1)
	}
}

// chooseTiming decides whether the time of a command is taken, and remembers what was sent.
// Valkey's form of HOTKEYS counts the command here, and needs no time.
func (q *call) chooseTiming(c *Conn, stat *measure.CommandStat, database uint32) {
	hot := &c.srv.history.Hot
	searched := hot.Active() && !hot.Count(q.spec, q.args, database)
	if q.share = q.shareOf(c, stat, searched); q.share > 0 {
		q.sent, q.sentArgs = q.spec, q.args
	}
}

// shareOf returns the weight of this command's timing sample, 0 if it is not timed. searched says
// that HOTKEYS START needs the time.
func (q *call) shareOf(c *Conn, stat *measure.CommandStat, searched bool) int64 {
	c.tally.commands++
	cfg := c.srv.cfg.Load()
	slow := cfg.Process.CommandLogs[measure.LogSlow].From
	switch {
	case cfg.Cluster.SlotStats || searched:
		return 1
	case !q.spec.Quick() || stat.Calls.Load() < timedShare:
		return 1
	case 0 <= slow && slow < int64(time.Millisecond/time.Microsecond):
		return 1
	case c.tally.commands%timedShare == 0:
		return timedShare
	}
	return 0
}

// took notes how long a command ran, and how long its reply is.
func (q *call) took(c *Conn, nanos int64, replyBytes int) {
	all := c.srv.cfg.Load()
	if !q.isExec() { // its commands have been counted
		if all.Cluster.SlotStats && q.slot >= 0 {
			c.srv.history.Slots.Add(q.slot, nanos, int64(q.bytes), int64(replyBytes))
		}
		c.srv.history.Hot.Add(q.spec, q.args, nanos, int64(q.bytes+replyBytes))
	}
	cfg := &all.Process
	c.srv.history.Stat(nil, q.spec).Took(nanos, q.share, cfg.LatencyTracking)
	q.logCommand(c, measure.LogSlow, nanos/int64(time.Microsecond))
	q.logCommand(c, measure.LogReply, int64(replyBytes))
	if cfg.LatencyThreshold > 0 && nanos >= int64(cfg.LatencyThreshold) {
		event := measure.EventCommand
		if q.spec.Flags.Has(command.Fast) {
			event = measure.EventFast
		}
		c.srv.history.Latency.Add(event, time.Duration(nanos))
	}
}

// serveQueued runs a command of the frontend that was queued.
func (q *call) serveQueued(c *Conn, w *resp.Writer) {
	if !q.front.sends && !q.front.pure {
		c.endPublishing()
	}
	c.paceExec()
	start, from := time.Now(), w.Len()
	if text := q.forbiddenByNow(c); text != "" {
		w.Error(text)
		c.srv.history.Failed(text)
	} else {
		c.tx.running = q
		q.front.serve(c.srv, c, q.args, w)
		c.tx.running = nil
	}
	if failed(w, from) {
		c.srv.history.Stat(nil, q.spec).Failed.Add(1)
	}
	if q.share > 0 {
		q.took(c, int64(time.Since(start)), w.Len()-from)
	}
}

// refuseQueued answers a command of a transaction that does not run.
func (q *call) refuseQueued(c *Conn, w *resp.Writer, text string) {
	w.Error(text)
	c.srv.history.Failed(text)
	c.srv.history.Stat(nil, q.spec).Failed.Add(1)
}

// noteTime records the times that the state machine measured for an op and its queued commands.
func (c *Conn) noteTime(op *fsm.Op) {
	if n := op.Notes; n != nil && n.Timed {
		q := call{spec: n.Spec, args: n.Args, share: n.Share, slot: op.Slot, bytes: n.RequestBytes}
		q.took(c, n.Nanos, n.ReplyBytes)
	}
	for i := range op.Queue {
		c.noteTime(&op.Queue[i])
	}
}

// noteReplies calls noteTime for the ops of the request and counts its error replies. The replies
// begin at offset from; errors is the writer's error count before the request.
func (p *pipeline) noteReplies(from, errors int) {
	c, ops := p.c, p.request.Ops
	for i := range ops {
		if (ops[i].Notes != nil || ops[i].Queue != nil) && !ops[i].Waits { // see blocking.run
			c.noteTime(&ops[i])
		}
	}
	if c.out.Errors() != errors && !c.out.Overflowed() {
		c.countErrors(ops, c.out.Bytes()[from:])
	}
}

// countErrorOf counts the reply to op, which begins at mark, if it is an error.
func (c *Conn) countErrorOf(op *fsm.Op, mark int) {
	if failed(c.out, mark) && !c.out.Overflowed() {
		c.countErrors([]fsm.Op{*op}, c.out.Bytes()[mark:])
	}
}

// countErrors counts the errors among the replies to ops, also inside those of transactions. It
// returns what follows these replies.
func (c *Conn) countErrors(ops []fsm.Op, replies []byte) (rest []byte) {
	for i := range ops {
		if ops[i].Place != nil || len(replies) == 0 {
			continue // its reply is not there yet
		}
		if ops[i].Queue != nil && replies[0] == '*' && replies[1] != '-' { // the transaction has run
			replies = c.countErrors(ops[i].Queue, replies[bytes.IndexByte(replies, '\n')+1:])
			continue
		}
		n := resp.Skip(replies)
		if replies[0] == '-' {
			if !ops[i].ErrorCounted() {
				c.srv.history.Failed(string(replies[1:n]))
			}
			if spec := c.srv.table.Find([]byte(ops[i].Spec.Name)); spec != nil {
				c.srv.history.Stat(nil, spec).Failed.Add(1)
			}
		}
		replies = replies[n:]
	}
	return replies
}

// Limits of what the logs show of a command, as Redis has them.
const (
	maxLoggedArgs     = 32
	maxLoggedArgBytes = 128
)

// logCommand notes a command in one of the logs if its value reaches that log's threshold.
func (q *call) logCommand(c *Conn, log int, value int64) {
	cfg := c.srv.cfg.Load().Process.CommandLogs[log]
	if cfg.From < 0 || cfg.Max == 0 || value < cfg.From || q.spec.Flags.Has(command.SkipSlowlog) {
		return
	}
	e := measure.Entry{At: time.Now().Unix(), Value: value, Args: loggedArgs(q),
		Client: c.nc.RemoteAddr().String(), Name: head(*c.shared.name.Load())}
	c.srv.history.Logs[log].Add(e, int(cfg.Max))
}

// loggedArgs shortens the arguments of a command, and hides secrets.
func loggedArgs(q *call) []string {
	shown := q.args
	if len(shown) > maxLoggedArgs {
		shown = shown[:maxLoggedArgs-1]
	}
	out := make([]string, len(shown), maxLoggedArgs)
	for i, arg := range shown {
		switch {
		case q.front != nil && q.front.secret != nil && q.front.secret(q.args, i):
			out[i] = redacted
		case len(arg) > maxLoggedArgBytes:
			out[i] = fmt.Sprintf("%s... (%d more bytes)", arg[:maxLoggedArgBytes],
				len(arg)-maxLoggedArgBytes)
		default:
			out[i] = string(arg)
		}
	}
	if more := len(q.args) - len(shown); more > 0 {
		out = append(out, fmt.Sprintf("... (%d more arguments)", more))
	}
	return out
}

// measureCommands are LATENCY, SLOWLOG, COMMANDLOG and HOTKEYS, which package measure answers.
func measureCommands() []front {
	runs := func(subs []measure.Command) (all []front) {
		for _, sub := range subs {
			all = append(all, front{spec: sub.Spec, local: true, run: func(
				s *Server, _ *Conn, args [][]byte, w *resp.Writer,
			) {
				sub.Run(&measure.Source{
					History: &s.history, Table: s.table, Owned: s.ownedSlots,
					Threshold: s.cfg.Load().Process.LatencyThreshold,
				}, args, w)
			}})
		}
		return all
	}
	return slices.Concat(
		family(measure.SlowlogContainer(), append(runs(measure.SlowlogCommands()),
			helpFront("slowlog", "6.2.0", measure.SlowlogHelp()...))...),
		family(measure.CommandlogContainer(), append(runs(measure.CommandlogCommands()),
			helpFront("commandlog", "8.1.0", measure.CommandlogHelp()...))...),
		family(measure.LatencyContainer(), append(runs(measure.LatencyCommands()),
			helpFront("latency", "2.8.13", measure.LatencyHelp()...))...),
		family(measure.HotKeysContainer(), append(runs(measure.HotKeysCommands()),
			helpFront("hotkeys", "8.6.0", measure.HotKeysHelp()...))...),
	)
}

// SlowCommands returns the newest n entries of the slow log, the newest first.
func (s *Server) SlowCommands(n int64) []measure.Entry {
	return s.history.Logs[measure.LogSlow].Newest(n)
}

// ownedSlots returns the slots of this node's shard.
func (s *Server) ownedSlots() []slotmap.Range {
	v := s.routes()
	return v.m.Ranges(v.group)
}

// percentiles returns what INFO latencystats shows.
func (s *Server) percentiles() map[string][]info.Percentile {
	cfg := &s.cfg.Load().Process
	if !cfg.LatencyTracking {
		return nil
	}
	return s.history.Percentiles(cfg.Percentiles)
}
