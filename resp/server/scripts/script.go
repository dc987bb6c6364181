// Package scripts answers SCRIPT and FUNCTION. It keeps the scripts that EVALSHA may name, and has
// the cluster's libraries of functions changed. To run any of them is the state machine's job.
package scripts

import (
	"context"
	"time"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Engine checks what the state machine will run. The text of an error is what the client sees.
type Engine interface {
	Compile(script []byte) error
	// ReadOnly reports whether a script declares the flag no-writes.
	ReadOnly(script []byte) bool
	Load(code []byte) (slotmap.Library, error)
}

// Running is a script or function that runs. Command is nil if there is none.
type Running struct {
	Command  [][]byte
	Function bool
	Since    time.Duration
}

// BusyText returns the BUSY error that other clients get while r runs too long.
func (r *Running) BusyText() string {
	if r.Function {
		return resp.ErrBusyFunction
	}
	return resp.ErrBusyScript
}

// Handler has what the commands need of the server.
type Handler struct {
	Cache   *Cache
	Engine  Engine
	Map     func() *slotmap.Map
	Running func() Running
	Kill    func() bool // ends the running script, and reports whether there was one
	// Change changes the libraries of the cluster. It returns once the map has the change.
	Change   func(ctx context.Context, c slotmap.Change) error
	Changing ChangeLock
	CatchUps *CatchUps

	// If set, these are called before SCRIPT LOAD and SCRIPT FLUSH are answered.
	Loaded  func(script []byte)
	Flushed func()
}

// Command is a subcommand of SCRIPT or FUNCTION.
type Command struct {
	Spec *command.Spec // its name without the container's

	// Run writes exactly one reply. args are the whole command, with valid arity. It may block
	// until ctx ends.
	Run func(h *Handler, ctx context.Context, args [][]byte, w *resp.Writer)

	// Early says that inside MULTI it runs before the commands that are queued.
	Early bool

	// Computes says that Run may use much CPU time, and never blocks.
	Computes bool
}

// kill serves SCRIPT KILL and FUNCTION KILL. Each can end only its own kind of program.
func (h *Handler) kill(w *resp.Writer, function bool) {
	switch running := h.Running(); {
	case running.Command != nil && running.Function != function:
		w.Error(running.BusyText())
	case h.Kill():
		w.OK()
	default:
		w.Error(resp.ErrNotBusy)
	}
}

func scriptKill(h *Handler, _ context.Context, _ [][]byte, w *resp.Writer)   { h.kill(w, false) }
func functionKill(h *Handler, _ context.Context, _ [][]byte, w *resp.Writer) { h.kill(w, true) }

const (
	errScriptFlush = "ERR SCRIPT FLUSH only support SYNC|ASYNC option"
	errScriptDebug = "ERR Use SCRIPT DEBUG YES/SYNC/NO"
	errNoDebugger  = "ERR the script debugger is not supported"
)

// ScriptContainer is SCRIPT.
func ScriptContainer() *command.Spec {
	return &command.Spec{
		Name: "script", Arity: -2, Group: "scripting", Since: "2.6.0",
		Summary: "Commands about scripts", Complexity: "That of the subcommand",
	}
}

// ScriptCommands are the subcommands of SCRIPT but for HELP.
func ScriptCommands() []Command {
	allNodes := []string{"request_policy:all_nodes", "response_policy:all_succeeded"}
	return []Command{
		{Run: scriptLoad, Early: true, Spec: &command.Spec{
			Name: "load", Arity: 3, Flags: command.NoScript | command.Stale, Since: "2.6.0",
			Tips:       allNodes,
			Summary:    "Puts a script into the cache",
			Complexity: "O(N) for a script of N bytes",
		}},
		{Run: scriptDebug, Spec: &command.Spec{
			Name: "debug", Arity: 3, Flags: command.NoScript, Since: "3.2.0",
			Summary: "Controls the script debugger", Complexity: "O(1)",
		}},
		{Run: scriptExists, Early: true, Spec: &command.Spec{
			Name: "exists", Arity: -3, Flags: command.NoScript, Since: "2.6.0",
			Tips:       []string{"request_policy:all_shards", "response_policy:agg_logical_and"},
			Summary:    "Tells which scripts are in the cache",
			Complexity: "O(N) with N being the number of scripts to check",
		}},
		{Run: scriptFlush, Early: true, Spec: &command.Spec{
			Name: "flush", Arity: -2, Flags: command.NoScript, Since: "2.6.0", Tips: allNodes,
			Summary:    "Empties the cache",
			Complexity: "O(N) for N scripts",
		}},
		{Run: scriptKill, Spec: &command.Spec{
			Name: "kill", Arity: 2, Flags: command.NoScript | command.AllowBusy, Since: "2.6.0",
			Tips:    []string{"request_policy:all_shards", "response_policy:one_succeeded"},
			Summary: "Stops the script that is running", Complexity: "O(1)",
		}},
	}
}

// ScriptHelp returns what SCRIPT HELP says of each subcommand.
func ScriptHelp() []string {
	return []string{
		"DEBUG (YES|SYNC|NO)", " The script debugger is not supported.",
		"EXISTS <sha1> [<sha1> ...]", " Which of the scripts are in the cache.",
		"FLUSH [ASYNC|SYNC]", " Empty the cache of this node.",
		"KILL", " Stop the script that is running.",
		"LOAD <script>", " Put a script into the cache of this node.",
	}
}

func scriptLoad(h *Handler, _ context.Context, args [][]byte, w *resp.Writer) {
	sha, err := h.Cache.Load(args[2], h.Engine.Compile)
	if err != nil {
		w.Error(err.Error())
		return
	}
	if h.Loaded != nil {
		h.Loaded(args[2])
	}
	w.BulkString(sha)
}

func scriptExists(h *Handler, _ context.Context, args [][]byte, w *resp.Writer) {
	w.Array(len(args) - 2)
	for _, sha := range args[2:] {
		if h.Cache.Find(sha) != nil {
			w.Int(1)
		} else {
			w.Int(0)
		}
	}
}

func scriptFlush(h *Handler, _ context.Context, args [][]byte, w *resp.Writer) {
	if len(args) > 3 || len(args) == 3 && !command.EqualFold(args[2], "SYNC") &&
		!command.EqualFold(args[2], "ASYNC") {
		w.Error(errScriptFlush)
		return
	}
	if h.Cache.Flush(); h.Flushed != nil {
		h.Flushed()
	}
	w.OK()
}

func scriptDebug(_ *Handler, _ context.Context, args [][]byte, w *resp.Writer) {
	switch {
	case command.EqualFold(args[2], "NO"):
		w.OK()
	case command.EqualFold(args[2], "YES"), command.EqualFold(args[2], "SYNC"):
		w.Error(errNoDebugger)
	default:
		w.Error(errScriptDebug)
	}
}
