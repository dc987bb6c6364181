package server

import (
	"runtime/debug"
	"slices"
	"strings"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/resp/server/cluster"
	"github.com/redoubtdb/redoubt/resp/server/describe"
)

// front is a command that the frontend runs itself: its spec's Do is empty.
//
// Each family is a function `func xxxCommands() []front` that stands in the file of its family, its
// spec line beside the function that runs it; families lists them all. A container (CLIENT,
// CLUSTER, CONFIG) is a front whose spec has Subs and which has no run of its own; each subcommand
// is a front as well.
type front struct {
	spec *command.Spec

	// run is called on the connection's own goroutine, after every earlier command of the
	// connection is answered, with all checks passed: the arity is right, the client is
	// authenticated. It writes exactly one reply into w. args and what they alias are gone when it
	// returns. It may block; c.Context() ends when the client or the server goes. A command that
	// may wait long writes no reply but calls c.blocking.await. Inside MULTI run is called right
	// after EXEC, its reply in its place.
	run runner

	// standalone, if it is set, replaces run and wait on the standalone port.
	standalone runner

	// pure says that run is short, never blocks and touches nothing: it may be called after later
	// writes of the pipeline have run.
	pure bool

	// joins, if it is set, reports whether a call may join the pending request, as a pure one does.
	joins func(c *Conn, q *call) bool

	// whileLoading says that it gets no LOADING, though its spec, which is Redis', lacks that flag.
	whileLoading bool

	// seesKeys says that it needs the node's keys, and so gets LOADING whatever else is said.
	seesKeys bool

	// local says that an administrative command changes nothing but this node's statistics, and
	// waits for no log. Scripts may call only those: see script_calls.go.
	local bool

	// quick says that run is short and never blocks, so it needs no yieldLoop.
	quick bool

	// computes says that run may use much CPU time and never blocks. It takes a processor first
	// (resp/processors).
	computes bool

	// wait, if it is set, is called before run, and before the command has a processor.
	wait func(s *Server, c *Conn)

	// inline replaces run for a command that must not wait for earlier writes. It acts while the
	// pipeline is being read, and replies through pipeline.answer. If MULTI has queued the command,
	// run is used.
	inline func(c *Conn, q *call)

	// prepare replaces run for a command that is passed on to the state machine: it rewrites the
	// call, or returns the text of the error to answer.
	prepare func(c *Conn, q *call) string

	// early says that inside MULTI run is called when EXEC begins, even if the transaction then
	// aborts: preparing the later queued commands depends on its effect.
	early bool

	// secret reports whether the i-th argument is a secret, which MONITOR does not show.
	secret func(args [][]byte, i int) bool

	listening bool // allowed for a subscribed RESP2 client
	loads     bool // changes the libraries of functions
	sends     bool // publishes a message: CLIENT PAUSE treats it as a write
	selects   bool // SELECT: changes the database of later commands in a transaction
	migrates  bool // MIGRATE: a transaction cannot write after it
	watches   bool // WATCH: if it joins a request, that holds it (watch.go)
	unqueued  bool // runs inside MULTI instead of being queued
	function  bool // runs a function rather than a script
	takesData bool // its arguments may be keys, values, messages or code: see passLength

	// keepsCaching says that the command does not use up a pending CLIENT CACHING.
	keepsCaching bool

	stays bool // not redirected once a slot announced by SETSLOT has left this node
	write bool // may write, so it is routed to the leader

	// reads, if set, reports whether the script or function in args declares no-writes. It then
	// runs as a read.
	reads func(c *Conn, args [][]byte) bool
}

// runner is a function that runs a command: see front.run.
type runner func(s *Server, c *Conn, args [][]byte, w *resp.Writer)

// serve calls run, and counts its error.
func (f *front) serve(s *Server, c *Conn, args [][]byte, w *resp.Writer) {
	mark, run := w.Len(), f.run
	if c.standalone && f.standalone != nil {
		run = f.standalone
	} else if f.wait != nil {
		f.wait(s, c)
	}
	if f.computes {
		if !s.computing.Take(c.ctx, nil) {
			w.Error(errKilled)
			return
		}
		defer s.computing.Free()
	}
	s.guard(f.spec, w, func() { run(s, c, args, w) })
	if failed(w, mark) {
		s.history.Failed(string(w.Bytes()[mark+1:]))
	}
}

// failed reports whether the reply that begins at mark is an error.
func failed(w *resp.Writer, mark int) bool { return w.Len() > mark && w.Bytes()[mark] == '-' }

// guard runs a command. A panic in it is logged and answered with an error: one command must not
// end the node.
func (s *Server) guard(spec *command.Spec, w *resp.Writer, run func()) {
	mark := w.Len()
	defer func() {
		if p := recover(); p != nil {
			s.log.Error("a command panicked", "command", spec.Name, "panic", p,
				"stack", string(debug.Stack()))
			w.Truncate(mark)
			w.Error(resp.ErrInternal)
		}
	}()
	run()
}

// families gathers every command the frontend runs itself. own are the state machine's commands
// that run scripts and functions.
func families(own ownScripts) [][]front {
	return [][]front{
		takingData(connectionCommands()),
		helloCommands(),
		aclCommands(),
		clientCommands(),
		takingData(transactionCommands()),
		monitorCommands(),
		takingData(pubsubCommands()),
		takingData(scriptCommands(own)),
		clusterCommands(),
		takingData(migrateCommands()),
		computing(infoCommands()),
		takingData(computing(memoryCommands(own.memory))),
		configCommands(),
		takingData(computing(commandCommands())),
		roleCommands(),
		saveCommands(),
		syncCommands(),
		debugCommands(),
		expiryCommands(),
		computing(measureCommands()),
		moduleCommands(),
	}
}

// computing sets computes on all fronts except the pure ones, which are short and must not queue
// for a processor.
func computing(fronts []front) []front {
	for i := range fronts {
		fronts[i].computes = !fronts[i].pure
	}
	return fronts
}

// takingData sets takesData on all fronts.
func takingData(fronts []front) []front {
	for i := range fronts {
		fronts[i].takesData = true
	}
	return fronts
}

// Flags that administrative commands have in common.
const (
	flagsAdmin  = command.Admin | command.Stale
	flagsChange = flagsAdmin | command.NoAsyncLoading
	flagsServer = command.Admin | command.NoScript | command.Loading | command.Stale
	flagsHelp   = command.Loading | command.Stale
)

// family makes the fronts of a container and its subcommands. A subcommand's spec is given with its
// bare name; its group is the container's if it has none.
func family(container *command.Spec, subs ...front) []front {
	for i := range subs {
		sub := subs[i].spec
		sub.Container = container.Name
		sub.Name = container.Name + "|" + sub.Name
		if sub.Group == "" {
			sub.Group = container.Group
		}
		// the one category that subcommands share
		if slices.Contains(container.Also, "connection") {
			sub.Also = append(sub.Also, "connection")
		}
		container.Subs = append(container.Subs, sub)
	}
	return append([]front{{spec: container}}, subs...)
}

// helpFront is a container's HELP. A line that starts with a blank explains the line before it.
func helpFront(container, since string, lines ...string) front {
	return front{
		spec: &command.Spec{Name: "help", Arity: 2, Flags: flagsHelp, Since: since,
			Summary: "Lists the subcommands", Complexity: "O(1)"},
		run: func(_ *Server, _ *Conn, _ [][]byte, w *resp.Writer) {
			writeHelp(w, container, lines)
		},
		pure: true,
	}
}

func writeHelp(w *resp.Writer, container string, lines []string) {
	w.Array(len(lines) + 3)
	w.SimpleString(strings.ToUpper(container) +
		" <subcommand> [<arg> [value] [opt] ...]. Subcommands are:")
	for _, line := range lines {
		if rest, ok := strings.CutPrefix(line, " "); ok {
			line = "    " + rest
		}
		w.SimpleString(line)
	}
	w.SimpleString("HELP")
	w.SimpleString("    Print this help.")
}

// subSyntax answers a wrong number of arguments that the arity does not catch.
func subSyntax(w *resp.Writer, container string, args [][]byte) {
	w.Errorf(resp.ErrSyntaxHelpF, string(args[1]), container)
}

// answerAdmin replies to an administrative command with err, or with OK.
func answerAdmin(w *resp.Writer, err error) {
	if err != nil {
		w.Error(resp.ErrorText(err))
		return
	}
	w.OK()
}

// clusterCommands is CLUSTER, which a package of its own answers.
func clusterCommands() []front {
	container := &command.Spec{
		Name: "cluster", Arity: -2, Since: "3.0.0", Group: "cluster",
		Summary: "Commands about nodes, groups and slots", Complexity: "That of the subcommand",
	}
	var subs []front
	for _, sub := range cluster.Commands() {
		run := func(s *Server, c *Conn, args [][]byte, w *resp.Writer) {
			h := s.cluster.For(c.session.database, c.caller)
			if keys := c.scripted.keys; keys != nil {
				h = h.Seeing(keys)
			}
			sub.Run(h, c.Context(), args, w)
		}
		if sub.Joins {
			run = keepingMasterAuth(run)
		}
		looks := !sub.Pure && !sub.Spec.Flags.Has(command.Admin) // may scan the map or many keys
		f := front{spec: sub.Spec, pure: sub.Pure, run: run, computes: looks, seesKeys: sub.SeesKeys,
			local: sub.Local}
		if sub.Wait != nil {
			f.wait = func(s *Server, c *Conn) { sub.Wait(s.cluster, c.Context()) }
		}
		if sub.Single {
			f.standalone = onlyIfAlone(run)
		}
		subs = append(subs, f)
	}
	backup := backupCommand()
	backup.standalone = onlyIfAlone(backup.run)
	subs = append(subs, backup, helpFront("cluster", "5.0.0", cluster.Help()...))
	for i := range subs {
		if subs[i].whileLoading = true; subs[i].standalone == nil {
			subs[i].standalone = refuse(errNoCluster)
		}
	}
	return family(container, subs...)
}

// onlyIfAlone lets a single server, which has no cluster port, run a subcommand of CLUSTER that
// redoubt-cluster needs. Clients that probe for a cluster use none of these.
func onlyIfAlone(run runner) runner {
	return func(s *Server, c *Conn, args [][]byte, w *resp.Writer) {
		if s.cfg.Load().Standalone.Alone {
			run(s, c, args, w)
		} else {
			w.Error(errNoCluster)
		}
	}
}

// commandCommands is COMMAND, which package describe answers. Without a subcommand it lists all
// commands, so the container has a run function too.
func commandCommands() []front {
	runs := func(run func(*command.Table, [][]byte, *resp.Writer)) runner {
		return func(s *Server, _ *Conn, args [][]byte, w *resp.Writer) {
			run(s.table.Offered(), args, w)
		}
	}
	var subs []front
	for _, sub := range describe.Commands() {
		subs = append(subs, front{spec: sub.Spec, run: runs(sub.Run)})
	}
	all := family(describe.Container(), append(subs,
		helpFront("command", "5.0.0", describe.Help()...))...)
	all[0].run = runs(describe.Info)
	return all
}

// onAllNodes tips clients of a cluster off to send a command to every node.
func onAllNodes(f front) front {
	f.spec.Tips = []string{"request_policy:all_nodes", "response_policy:all_succeeded"}
	return f
}
