package scripts

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/persistence/rdb"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// The libraries of functions stand in the cluster's map. So one FUNCTION LOAD on any node loads a
// library on all, also on those that join later.

const (
	errFunctionFlush  = "ERR FUNCTION FLUSH only supports SYNC|ASYNC option"
	errFunctionPolicy = "ERR Wrong restore policy given, value should be either FLUSH, APPEND or " +
		"REPLACE."
	errNoLibraryName = "ERR library name argument was not given"
	errHardPattern   = "ERR the pattern takes too long to compare with long names"
)

// patternBudgetBytes is the budget of resp.GlobWithin for all names of one FUNCTION LIST.
const patternBudgetBytes = 2 * slotmap.MaxLibraryBytes

// FunctionContainer is FUNCTION.
func FunctionContainer() *command.Spec {
	return &command.Spec{
		Name: "function", Arity: -2, Group: "scripting", Since: "7.0.0",
		Summary: "Commands about functions", Complexity: "That of the subcommand",
	}
}

// FunctionCommands are the subcommands of FUNCTION but for HELP.
func FunctionCommands() []Command {
	const changes, limited = command.Write | command.NoScript, command.DenyOOM
	all := []string{"request_policy:all_shards", "response_policy:all_succeeded"}
	sub := func(
		name string, arity int, flags command.Flag, summary, complexity string, tips ...string,
	) *command.Spec {
		return &command.Spec{Name: name, Arity: arity, Flags: flags, Since: "7.0.0",
			Summary: summary, Complexity: complexity, Tips: tips}
	}
	return []Command{
		{Run: functionLoad, Spec: sub("load", -3, changes|limited,
			"Loads a library on all nodes", "O(1)", all...)},
		{Run: functionDelete, Spec: sub("delete", 3, changes,
			"Removes a library from all nodes", "O(1)", all...)},
		{Run: functionFlush, Spec: sub("flush", -2, changes,
			"Removes all libraries from all nodes", "O(N) with N being the number of functions",
			all...)},
		{Run: functionDump, Computes: true, Spec: sub("dump", 2, command.NoScript,
			"Returns all libraries as a payload", "O(N) with N being the number of functions")},
		{Run: functionRestore, Spec: sub("restore", -3, changes|limited,
			"Loads the libraries of a payload", "O(N) with N being the number of functions",
			all...)},
		{Run: functionList, Computes: true, Spec: sub("list", -2, command.NoScript,
			"Shows the libraries", "O(N) with N being the number of functions",
			"nondeterministic_output_order")},
		{Run: functionStats, Spec: sub("stats", 2, command.NoScript|command.AllowBusy,
			"Counts the functions", "O(1)", "nondeterministic_output", "request_policy:all_shards",
			"response_policy:special")},
		{Run: functionKill, Spec: sub("kill", 2, command.NoScript|command.AllowBusy,
			"Stops the function that is running", "O(1)", "request_policy:all_shards",
			"response_policy:one_succeeded")},
	}
}

// FunctionHelp returns what FUNCTION HELP says of each subcommand.
func FunctionHelp() []string {
	return []string{
		"DELETE <library-name>", " Remove a library from all nodes.",
		"DUMP", " Return all libraries as a payload for RESTORE.",
		"FLUSH [ASYNC|SYNC]", " Remove all libraries from all nodes.",
		"KILL", " Stop the function that is running.",
		"LIST [LIBRARYNAME <pattern>] [WITHCODE]", " Show the libraries and their functions.",
		"LOAD [REPLACE] <library-code>", " Load a library on all nodes.",
		"RESTORE <payload> [FLUSH|APPEND|REPLACE]", " Load the libraries of a payload.",
		"STATS", " Count libraries and functions.",
	}
}

func answer(w *resp.Writer, err error) {
	if err != nil {
		w.Error(resp.ErrorText(err))
		return
	}
	w.OK()
}

func functionLoad(h *Handler, ctx context.Context, args [][]byte, w *resp.Writer) {
	options, code := args[2:len(args)-1], args[len(args)-1]
	replace := false
	for _, o := range options {
		if !command.EqualFold(o, "REPLACE") {
			w.Error("ERR Unknown option given: " + string(o))
			return
		}
		replace = true
	}
	l, err := h.Engine.Load(code)
	if err == nil {
		err = h.addLibrary(ctx, l, replace)
	}
	if err != nil {
		w.Error(resp.ErrorText(err))
		return
	}
	w.BulkString(l.Name)
}

// addLibrary keeps the code out of the metadata log if the cluster has it already: applications
// load their libraries at each start, on all masters.
func (h *Handler) addLibrary(ctx context.Context, l slotmap.Library, replace bool) error {
	same := func(o slotmap.Library) bool { return o.Name == l.Name && o.Code == l.Code }
	for {
		if err := h.Changing.take(ctx); err != nil {
			return err
		}
		if !h.has(same) { // under the lock: the client before may have added it
			break
		}
		h.Changing.free()
		if err := h.catchUp(ctx); err != nil || h.has(same) {
			return err
		}
	}
	defer h.Changing.free()
	return h.Change(ctx, slotmap.AddLibraries([]slotmap.Library{l}, replace))
}

func functionDelete(h *Handler, ctx context.Context, args [][]byte, w *resp.Writer) {
	answer(w, h.dropLibrary(ctx, args[2]))
}

// dropLibrary keeps the name out of the metadata log unless a library has it. It may be of any
// length, and take many times as much memory while it is encoded.
func (h *Handler) dropLibrary(ctx context.Context, name []byte) error {
	named := func(l slotmap.Library) bool { return l.Name == string(name) }
	if !h.has(named) {
		if err := h.catchUp(ctx); err != nil {
			return err
		}
	}
	if !h.has(named) {
		return slotmap.ErrNoLibrary
	}
	return h.changeAlone(ctx, slotmap.DropLibrary(string(name)))
}

// has reports whether this node's map, which may be stale, has a library that fits.
func (h *Handler) has(fits func(slotmap.Library) bool) bool {
	return slices.ContainsFunc(h.Map().Libraries(), fits)
}

// CatchUps numbers the empty changes of catchUp. The zero value is ready.
type CatchUps struct {
	begun     atomic.Uint64
	succeeded uint64 // the latest that did; guarded by Handler.Changing
}

// catchUp brings the newest map by an empty change. All clients that came before it began share
// it. One for each of thousands of clients would leave no room on the bus for ACL DELUSER.
func (h *Handler) catchUp(ctx context.Context) error {
	earlier := h.CatchUps.begun.Load()
	if err := h.Changing.take(ctx); err != nil {
		return err
	}
	defer h.Changing.free()
	if h.CatchUps.succeeded > earlier {
		return nil
	}
	own := h.CatchUps.begun.Add(1)
	err := h.Change(ctx, slotmap.AddLibraries(nil, false))
	if err == nil {
		h.CatchUps.succeeded = own
	}
	return err
}

// changeAlone is Change under the ChangeLock.
func (h *Handler) changeAlone(ctx context.Context, c slotmap.Change) error {
	if err := h.Changing.take(ctx); err != nil {
		return err
	}
	defer h.Changing.free()
	return h.Change(ctx, c)
}

// ChangeLock lets a node propose one change of libraries at a time. Each may keep all nodes busy
// with megabytes. Behind a thousand of them, ACL DELUSER or the report of a failover would wait for
// minutes.
type ChangeLock chan struct{}

// NewChangeLock returns a ChangeLock that is free.
func NewChangeLock() ChangeLock { return make(ChangeLock, 1) }

// earlierChangesWait is how long a change waits for the ChangeLock.
const earlierChangesWait = 10 * time.Second

var errEarlierChanges = errors.New("ERR functions were not changed: " +
	"earlier changes still wait for the metadata group")

func (l ChangeLock) take(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, earlierChangesWait)
	defer cancel()
	select {
	case l <- struct{}{}:
		return nil
	case <-ctx.Done():
		return errEarlierChanges
	}
}

func (l ChangeLock) free() { <-l }

func functionFlush(h *Handler, ctx context.Context, args [][]byte, w *resp.Writer) {
	switch {
	case len(args) > 3:
		w.Errorf(resp.ErrSyntaxHelpF, string(args[1]), "FUNCTION")
	case len(args) == 3 && !command.EqualFold(args[2], "SYNC") &&
		!command.EqualFold(args[2], "ASYNC"):
		w.Error(errFunctionFlush)
	default:
		answer(w, h.changeAlone(ctx, slotmap.SetLibraries(nil)))
	}
}

func functionDump(h *Handler, _ context.Context, _ [][]byte, w *resp.Writer) {
	var codes []string
	for _, l := range h.Map().Libraries() {
		codes = append(codes, string(l.Code))
	}
	w.Bulk(rdb.DumpFunctions(codes))
}

func functionRestore(h *Handler, ctx context.Context, args [][]byte, w *resp.Writer) {
	policy := "APPEND"
	switch {
	case len(args) > 4:
		w.Errorf(resp.ErrSyntaxHelpF, string(args[1]), "FUNCTION")
		return
	case len(args) == 4:
		policy = strings.ToUpper(string(args[3]))
	}
	if !slices.Contains([]string{"APPEND", "REPLACE", "FLUSH"}, policy) {
		w.Error(errFunctionPolicy)
		return
	}
	libraries, problem := h.loadPayload(args[2])
	if problem != "" {
		w.Error(problem)
		return
	}
	if len(libraries) == 0 && policy != "FLUSH" { // redis-cli sends this to each node that it adds
		w.OK()
		return
	}
	change := slotmap.AddLibraries(libraries, policy == "REPLACE")
	if policy == "FLUSH" {
		change = slotmap.SetLibraries(libraries)
	}
	if err := h.changeAlone(ctx, change); err != nil {
		// Only the errors of FUNCTION LOAD quote names.
		w.Error(strings.ReplaceAll(resp.ErrorText(err), "'", ""))
		return
	}
	w.OK()
}

// loadPayload returns the libraries of a payload, or the error to answer. It stops as soon as they
// cannot fit in the map: a short payload may hold long codes, and a short code long descriptions.
func (h *Handler) loadPayload(payload []byte) (libraries []slotmap.Library, problem string) {
	tooLarge := fmt.Sprintf("ERR "+slotmap.LibrariesTooLargeF, slotmap.MaxLibraryBytes)
	codes, err := rdb.RestoreFunctions(payload, slotmap.MaxLibraries, slotmap.MaxLibraryBytes)
	switch {
	case errors.Is(err, rdb.ErrTooLarge):
		return nil, tooLarge
	case err != nil:
		return nil, resp.ErrPayload
	}
	size := 0
	for _, code := range codes {
		l, err := h.Engine.Load([]byte(code))
		if err != nil {
			return nil, resp.ErrorText(err)
		}
		if size += l.Size(); size > slotmap.MaxLibraryBytes {
			return nil, tooLarge
		}
		libraries = append(libraries, l)
	}
	return libraries, ""
}

func functionList(h *Handler, _ context.Context, args [][]byte, w *resp.Writer) {
	fits, code := (func(name string) bool)(nil), false
	budget := patternBudgetBytes
	for i := 2; i < len(args); i++ {
		switch {
		case !code && command.EqualFold(args[i], "WITHCODE"):
			code = true
		case fits == nil && command.EqualFold(args[i], "LIBRARYNAME"):
			if i++; i == len(args) {
				w.Error(errNoLibraryName)
				return
			}
			pattern := resp.ShortGlob(resp.Lower(args[i]))
			fits = func(name string) bool { return resp.GlobWithin(pattern, resp.Lower(name), &budget) }
		default:
			w.Error("ERR Unknown argument " + string(args[i]))
			return
		}
	}
	var shown []slotmap.Library
	for _, l := range h.Map().Libraries() {
		if fits == nil || fits(l.Name) {
			shown = append(shown, l)
		}
	}
	if budget < 0 {
		w.Error(errHardPattern)
		return
	}
	w.Array(len(shown))
	for _, l := range shown {
		writeLibrary(w, l, code)
	}
}

func writeLibrary(w *resp.Writer, l slotmap.Library, code bool) {
	if code {
		w.Map(4)
	} else {
		w.Map(3)
	}
	w.Pair("library_name", l.Name)
	w.Pair("engine", "LUA")
	w.BulkString("functions")
	w.Array(len(l.Functions))
	for _, f := range l.Functions {
		w.Map(3)
		w.Pair("name", f.Name)
		w.BulkString("description")
		if f.Description == "" {
			w.Null()
		} else {
			w.BulkString(string(f.Description))
		}
		w.BulkString("flags")
		w.Set(len(f.Flags))
		for _, flag := range f.Flags {
			w.SimpleString(flag)
		}
	}
	if code {
		w.Pair("library_code", string(l.Code))
	}
}

func functionStats(h *Handler, _ context.Context, _ [][]byte, w *resp.Writer) {
	running := h.Running()
	if running.Command != nil && !running.Function {
		w.Error(resp.ErrBusyScript)
		return
	}
	libraries, functions := h.Map().Libraries(), 0
	for _, l := range libraries {
		functions += len(l.Functions)
	}
	w.Map(2)
	w.BulkString("running_script")
	if running.Command == nil {
		w.Null()
	} else {
		w.Map(3)
		w.BulkString("name")
		w.Bulk(running.Command[1])
		w.BulkString("command")
		w.Array(len(running.Command))
		for _, arg := range running.Command {
			w.Bulk(arg)
		}
		w.BulkString("duration_ms")
		w.Int(running.Since.Milliseconds())
	}
	w.BulkString("engines")
	w.Map(1)
	w.BulkString("LUA")
	w.Map(2)
	w.BulkString("libraries_count")
	w.Int(int64(len(libraries)))
	w.BulkString("functions_count")
	w.Int(int64(functions))
}
