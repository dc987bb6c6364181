package server

import (
	"errors"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
)

// saveCommands are those about snapshots and the end of the process.
func saveCommands() []front {
	const (
		all    = "O(N) for N keys"
		flags  = command.Admin | command.NoScript | command.NoAsyncLoading
		ending = "O(1), or O(N) for N keys with a snapshot"
	)
	return []front{
		{run: save, spec: &command.Spec{
			Name: "save", Arity: 1, Flags: flags | command.NoMulti, Since: "1.0.0", Group: "server",
			Summary: "Takes a snapshot and waits for it", Complexity: all,
		}},
		{run: backgroundSave, spec: &command.Spec{
			Name: "bgsave", Arity: -1, Flags: flags, Since: "1.0.0", Group: "server",
			Summary: "Starts a snapshot and does not wait for it", Complexity: "O(1)",
		}},
		{run: backgroundRewrite, spec: &command.Spec{
			Name: "bgrewriteaof", Arity: 1, Flags: flags, Since: "1.0.0", Group: "server",
			Summary: "Starts a snapshot, which shortens the log", Complexity: "O(1)",
		}},
		{run: lastSave, spec: &command.Spec{
			Name: "lastsave", Arity: 1, Flags: command.Loading | command.Stale | command.Fast,
			Since: "1.0.0", Group: "server",
			Also: []string{"admin", "dangerous"}, Tips: []string{"nondeterministic_output"},
			Summary:    "Answers when the last snapshot was stored",
			Complexity: "O(1)",
		}},
		{run: shutdown, spec: &command.Spec{
			Name: "shutdown", Arity: -1, Flags: flagsServer | command.NoMulti | command.AllowBusy,
			Since: "1.0.0", Group: "server",
			Summary:    "Stops this node",
			Complexity: ending,
		}},
	}
}

// save compacts the group's log into a snapshot. Nothing that was acknowledged depends on it.
func save(s *Server, c *Conn, _ [][]byte, w *resp.Writer) {
	c.handover.beforeBackup()
	answerAdmin(w, s.admin.Save(c.Context()))
}

func backgroundSave(s *Server, c *Conn, args [][]byte, w *resp.Writer) {
	if len(args) > 2 || len(args) == 2 && !command.EqualFold(args[1], "SCHEDULE") {
		w.Error(resp.ErrSyntax)
		return
	}
	c.handover.beforeBackup()
	answerSave(w, s.admin.BackgroundSave(c.Context(), len(args) == 2), "Background saving")
}

// backgroundRewrite is BGREWRITEAOF. The Raft log stands in for the append only file, and a
// snapshot compacts it.
func backgroundRewrite(s *Server, c *Conn, _ [][]byte, w *resp.Writer) {
	answerSave(w, s.admin.BackgroundRewrite(c.Context()), "Background append only file rewriting")
}

// ErrScheduled is returned by BackgroundSave and BackgroundRewrite when they begin later.
var ErrScheduled = errors.New("scheduled")

func answerSave(w *resp.Writer, err error, what string) {
	switch {
	case err == nil:
		w.SimpleString(what + " started")
	case errors.Is(err, ErrScheduled):
		w.SimpleString(what + " scheduled")
	default:
		w.Error(resp.ErrorText(err))
	}
}

func lastSave(s *Server, _ *Conn, _ [][]byte, w *resp.Writer) {
	p := s.inspect.Persistence()
	w.Int(p.Saved(s.started).Unix())
}

// shutdown has no reply when it works: the connection closes with the process, and no sooner, since
// scripts start the next process at that moment. ABORT is answered.
func shutdown(s *Server, c *Conn, args [][]byte, w *resp.Writer) {
	o, ok := parseShutdown(args[1:])
	if !ok {
		w.Error(resp.ErrSyntax)
		return
	}
	if o.Save && s.shard.Busy() { // the snapshot would wait for the script
		w.Error(s.busyText())
		return
	}
	err := s.admin.Shutdown(c.Context(), o)
	switch {
	case err != nil:
		w.Error(resp.ErrorText(err))
	case o.Abort:
		w.OK()
	default:
		c.closing, c.shutsDown = true, true
	}
}

// parseShutdown reads the modifiers of SHUTDOWN: SAVE and NOSAVE exclude each other, ABORT excludes
// all.
func parseShutdown(args [][]byte) (o ShutdownOptions, ok bool) {
	for _, arg := range args {
		switch {
		case command.EqualFold(arg, "NOSAVE"):
			o.NoSave = true
		case command.EqualFold(arg, "SAVE"):
			o.Save = true
		case command.EqualFold(arg, "NOW"):
			o.Now = true
		case command.EqualFold(arg, "FORCE"):
			o.Force = true
		case command.EqualFold(arg, "ABORT"):
			o.Abort = true
		default:
			return o, false
		}
	}
	return o, !(o.Save && o.NoSave) && !(o.Abort && o != ShutdownOptions{Abort: true})
}

const errModuleDisabled = "ERR MODULE command not allowed. If the enable-module-command option " +
	"is set to \"local\", you can run it from a local connection, otherwise you need to set this " +
	"option in the configuration file, and then restart the server."

// moduleCommands is MODULE. There are no modules: it answers as a server does that has none, so
// that tools that list modules keep working.
func moduleCommands() []front {
	container := &command.Spec{
		Name: "module", Arity: -2, Since: "4.0.0", Group: "server",
		Summary: "Commands about modules, which are not supported", Complexity: "That of the subcommand",
	}
	none := func(_ *Server, _ *Conn, _ [][]byte, w *resp.Writer) { w.Array(0) }
	refuse := func(_ *Server, _ *Conn, _ [][]byte, w *resp.Writer) { w.Error(errModuleDisabled) }
	const flags = command.Admin | command.NoScript
	return family(container,
		front{run: none, pure: true, spec: &command.Spec{
			Name: "list", Arity: 2, Flags: flags, Since: "4.0.0",
			Tips:       []string{"nondeterministic_output_order"},
			Summary:    "Answers an empty list",
			Complexity: "O(1)",
		}},
		front{run: refuse, spec: &command.Spec{Name: "load", Arity: -3,
			Flags: flags | command.NoAsyncLoading, Since: "4.0.0",
			Summary:    "Is refused: there are no modules",
			Complexity: "O(1)"}},
		front{run: refuse, spec: &command.Spec{
			Name: "loadex", Arity: -3, Flags: flags | command.NoAsyncLoading, Since: "7.0.0",
			Summary: "Is refused: there are no modules", Complexity: "O(1)",
		}},
		front{run: refuse, spec: &command.Spec{Name: "unload", Arity: 3,
			Flags: flags | command.NoAsyncLoading, Since: "4.0.0",
			Summary:    "Is refused: there are no modules",
			Complexity: "O(1)"}},
		helpFront("module", "5.0.0",
			"LIST", " List the modules: none, this server has no module interface.",
			"LOAD <path> [<arg> ...]", " Refused.",
			"LOADEX <path> [CONFIG <name> <value> ...] [ARGS <arg> ...]", " Refused.",
			"UNLOAD <name>", " Refused.",
		),
	)
}
