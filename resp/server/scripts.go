package server

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/resp/server/scripts"
	"github.com/redoubtdb/redoubt/slotmap"
)

// How scripts and functions are prepared for the state machine, which runs them. Package scripts
// has what is kept of them.

// scriptSpecs are the state machine's EVAL or FCALL, and its read-only variant.
type scriptSpecs struct{ run, read *command.Spec }

func (p *scriptSpecs) add(s *command.Spec) {
	if s.Flags.Has(command.ReadOnly) {
		p.read = s
	} else {
		p.run = s
	}
}

// ownScripts are the state machine's script commands, and MEMORY, of which the frontend runs most
// subcommands.
type ownScripts struct {
	eval, fcall scriptSpecs
	memory      *command.Spec
}

var errNoScripts = errors.New("EVAL, FCALL and their _RO are missing")

// findScripts picks the ownScripts from the state machine's commands by their Program and flags.
func findScripts(data []*command.Spec) (own ownScripts, err error) {
	for _, s := range data {
		switch {
		case s.Program == command.ScriptBody:
			own.eval.add(s)
		case s.Program == command.FunctionName:
			own.fcall.add(s)
		case s.Flags.Has(command.Memory):
			own.memory = s
		}
	}
	if own.eval.run == nil || own.eval.read == nil || own.fcall.run == nil || own.fcall.read == nil {
		return own, errNoScripts
	}
	return own, nil
}

// shownSpec is a script command as COMMAND INFO shows it.
func shownSpec(own *command.Spec, name string) *command.Spec {
	s := *own
	s.Name, s.Do, s.Program = name, command.Handler{}, command.NoProgram
	s.Flags &^= command.MayReplicate | command.Write
	return &s
}

// scriptCommands are SCRIPT and FUNCTION, which package scripts answers, and all that runs scripts
// and functions.
func scriptCommands(own ownScripts) []front {
	runs := func(subs []scripts.Command) (all []front) {
		for _, sub := range subs {
			all = append(all, front{spec: sub.Spec, early: sub.Early, computes: sub.Computes,
				loads: sub.Spec.Flags.Has(command.Write),
				run: func(_ *Server, c *Conn, args [][]byte, w *resp.Writer) {
					sub.Run(c.scriptHandler(), c.Context(), args, w)
				}})
		}
		return all
	}
	return slices.Concat(
		family(scripts.ScriptContainer(), append(runs(scripts.ScriptCommands()),
			helpFront("script", "5.0.0", scripts.ScriptHelp()...))...),
		family(scripts.FunctionContainer(), append(runs(scripts.FunctionCommands()),
			helpFront("function", "7.0.0", scripts.FunctionHelp()...))...),
		evalCommands(own.eval), fcallCommands(own.fcall))
}

// evalCommands are the four forms of EVAL. They become the state machine's EVAL and EVAL_RO, with
// the body from the cache where only its name was given; the log never depends on a node's cache.
func evalCommands(own scriptSpecs) []front {
	sha := func(own *command.Spec, name string) *command.Spec {
		s := shownSpec(own, name)
		s.Keys = slices.Clone(s.Keys)
		for i := range s.Keys {
			s.Keys[i].Notes = "" // Redis has a note on EVAL's keys only
		}
		return s
	}
	reads := scriptSpecs{own.read, own.read}
	return []front{
		{spec: shownSpec(own.run, "eval"), prepare: prepareEval(own), write: true, reads: readsEval},
		{spec: sha(own.run, "evalsha"), prepare: prepareEvalSHA(own), write: true,
			reads: readsEvalSHA},
		{spec: shownSpec(own.read, "eval_ro"), prepare: prepareEval(reads)},
		{spec: sha(own.read, "evalsha_ro"), prepare: prepareEvalSHA(reads)},
	}
}

// fcallCommands are FCALL and FCALL_RO, which become the state machine's of these names.
func fcallCommands(own scriptSpecs) []front {
	return []front{
		{spec: shownSpec(own.run, "fcall"), function: true, prepare: prepareFcall(own), write: true,
			reads: readsFcall},
		{spec: shownSpec(own.read, "fcall_ro"), function: true,
			prepare: prepareFcall(scriptSpecs{own.read, own.read})},
	}
}

// scriptCalls receives the commands that scripts call. It counts each and shows it to the monitors.
type scriptCalls struct {
	usual, demoted func(fsm.Called) // by call.demoted
	// known has the frontend's spec for each of the state machine's.
	known map[*command.Spec]*command.Spec
}

func (s *Server) newScriptCalls(data []*command.Spec) scriptCalls {
	known := map[*command.Spec]*command.Spec{}
	for _, container := range data {
		for _, spec := range append([]*command.Spec{container}, container.Subs...) {
			known[spec] = s.table.Find([]byte(spec.Name))
		}
	}
	return scriptCalls{
		usual:   func(c fsm.Called) { s.countCalled(c, false) },
		demoted: func(c fsm.Called) { s.countCalled(c, true) },
		known:   known,
	}
}

// of returns fsm.Op.Calls for a script.
func (calls *scriptCalls) of(q *call) func(fsm.Called) {
	if q.demoted {
		return calls.demoted
	}
	return calls.usual
}

func (s *Server) countCalled(c fsm.Called, demoted bool) {
	if c.Refused {
		s.countRefused(c, demoted)
		return
	}
	s.stats.Commands.Add(1)
	known := s.scriptCalls.known[c.Spec]
	if known == nil { // a command of the frontend
		known = s.table.Find([]byte(c.Spec.Name))
	}
	if known != nil {
		stat := s.history.Stat(nil, known)
		stat.Calls.Add(1)
		if len(c.Reply) > 0 && c.Reply[0] == '-' {
			stat.Failed.Add(1)
			s.history.Failed(string(c.Reply[1:]))
		}
	}
	if s.monitors.active.Load() {
		s.monitors.showCalled(c)
	}
}

// countRefused counts a command that a script was not allowed to call.
func (s *Server) countRefused(c fsm.Called, demoted bool) {
	text := strings.TrimPrefix(string(c.Reply), "-")
	if demoted && strings.HasPrefix(text, errScriptWrites) {
		text = resp.ErrReadOnlyReplica // see refuseScriptWrites
	}
	s.history.Failed(text)
	if c.Spec == nil {
		return
	}
	if known := s.table.Find([]byte(c.Spec.Name)); known != nil {
		s.history.Stat(nil, known).Rejected.Add(1)
	}
}

// compiler is an Engine that compiles for one client, on a few processors only: a client can have
// it compile new scripts all the time.
type compiler struct {
	scripts.Engine
	c *Conn
}

func (c *Conn) compiler() compiler { return compiler{c.srv.scripts.Engine, c} }

// take waits for a processor. It gives up only if the client is dismissed, which Server.Close also
// does in the end. Any other client's script would go on to the group, and be compiled there.
func (e compiler) take() bool { return e.c.srv.compiling.Take(context.Background(), e.c.dismissed) }

func (e compiler) Compile(script []byte) error {
	if !e.take() {
		return errors.New(errKilled)
	}
	defer e.c.srv.compiling.Free()
	return e.Engine.Compile(script)
}

func (e compiler) Load(code []byte) (slotmap.Library, error) {
	if !e.take() {
		return slotmap.Library{}, errors.New(errKilled)
	}
	defer e.c.srv.compiling.Free()
	if text := e.c.lostPermission(); text != "" {
		return slotmap.Library{}, errors.New(text)
	}
	return e.Engine.Load(code)
}

// shebang begins a script that declares flags.
const shebang = "#!"

func readsEval(c *Conn, args [][]byte) bool {
	s, script := c.srv.scripts, args[1]
	if !bytes.HasPrefix(script, []byte(shebang)) {
		return false
	}
	if s.Cache.Find([]byte(scripts.SHAOf(script))) == nil {
		c.yieldLoop()
		if c.compiler().Compile(script) != nil {
			return false
		}
	}
	return s.Engine.ReadOnly(script)
}

func readsEvalSHA(c *Conn, args [][]byte) bool {
	return c.srv.scripts.Engine.ReadOnly(c.findScript(args[1]))
}

// become turns a call into the state machine's script command and returns what is wrong with its
// arguments. A replica can run it only as one that reads.
func (q *call) become(own scriptSpecs) (problem string) {
	q.spec = own.run
	if !q.write {
		q.spec = own.read
	}
	q.front = nil
	return q.spec.Check(q.args, &command.Args{})
}

// prepareEval caches the script for EVALSHA. A script that does not compile is passed on, and the
// state machine reports the error.
func prepareEval(own scriptSpecs) func(*Conn, *call) string {
	return func(c *Conn, q *call) string {
		problem := q.become(own)
		if problem == "" && c.srv.scripts.Cache.Find([]byte(scripts.SHAOf(q.args[1]))) == nil {
			c.yieldLoop()
			_, _ = c.srv.scripts.Cache.Add(q.args[1], c.compiler().Compile)
		}
		return problem
	}
}

func prepareEvalSHA(own scriptSpecs) func(*Conn, *call) string {
	return func(c *Conn, q *call) string {
		problem, body := q.become(own), c.findScript(q.args[1])
		switch {
		case len(q.args[1]) == scripts.SHABytes && problem != "": // in Redis' order
			return problem
		case body == nil:
			return resp.ErrNoScript
		}
		args := make([][]byte, len(q.args))
		copy(args, q.args)
		args[0], args[1] = []byte(q.spec.Name), body
		q.args = args
		return ""
	}
}

// newScripts makes the part of scriptHandler that all clients share.
func (s *Server) newScripts(engine scripts.Engine) *scripts.Handler {
	return &scripts.Handler{
		Cache: scripts.NewCache(), Engine: engine, CatchUps: &scripts.CatchUps{},
		Map: s.topology.Map, Running: s.running, Changing: scripts.NewChangeLock(),
		Kill: s.shard.KillScript,
	}
}

// scriptHandler returns the handler of SCRIPT and FUNCTION for this client. It checks the client's
// permission again before it loads a library, and before it changes the map. The libraries of one
// payload can take hours to load, and their functions run with the rights of whoever calls them.
func (c *Conn) scriptHandler() *scripts.Handler {
	h := *c.srv.scripts
	h.Engine, h.Change = c.compiler(), c.changeLibraries
	if c.standalone {
		c.spanNodes(&h)
	}
	return &h
}

// running returns the script or function that is running.
func (s *Server) running() (r scripts.Running) {
	r.Command, r.Since = s.shard.RunningScript()
	if r.Command != nil {
		f := s.fronts[s.table.Lookup(r.Command[0])]
		r.Function = f != nil && f.function
	}
	return r
}

// busyText returns the BUSY error for the running script or function.
func (s *Server) busyText() string {
	running := s.running()
	return running.BusyText()
}

func (c *Conn) changeLibraries(ctx context.Context, change slotmap.Change) error {
	if text := c.lostPermission(); text != "" {
		return errors.New(text)
	}
	return c.srv.admin.ChangeLibraries(ctx, change)
}

func prepareFcall(own scriptSpecs) func(*Conn, *call) string {
	return func(c *Conn, q *call) string {
		if !awaitFunction(c, string(q.args[1])) {
			return resp.ErrNoFunction
		}
		return q.become(own)
	}
}

// awaitFunction reports whether the function exists, waiting briefly for a newer map if needed. A
// single node always has the newest map and does not wait.
func awaitFunction(c *Conn, name string) bool {
	m := c.srv.topology.Map()
	if found := m.Function(name) != nil; found || len(m.Nodes()) < 2 {
		return found
	}
	for {
		newer := c.srv.topology.Changed()
		if c.srv.topology.Map().Function(name) != nil {
			return true
		}
		if !c.awaitNewerMap(newer) {
			return false
		}
	}
}

func readsFcall(c *Conn, args [][]byte) bool {
	f := c.srv.topology.Map().Function(string(args[1]))
	return f != nil && slices.Contains(f.Flags, "no-writes")
}

// refuseScriptWrites rewrites the reply at mark if a script on a replica tried to write. The script
// ran read-only and got the error of EVAL_RO. Redis answers READONLY, which makes client libraries
// look for the master.
func refuseScriptWrites(w *resp.Writer, mark int) {
	reply := string(w.Bytes()[mark:])
	switch {
	case strings.HasPrefix(reply, "-ERR Can not execute a script with write flag"):
		w.Truncate(mark)
		w.Error(resp.ErrScriptAtReplica)
	case strings.HasPrefix(reply, "-"+errScriptWrites):
		_, where, _ := strings.Cut(strings.TrimSpace(reply), ".")
		w.Truncate(mark)
		w.Error(resp.ErrReadOnlyReplica + where)
	}
}

const errScriptWrites = "ERR Write commands are not allowed from read-only scripts."
