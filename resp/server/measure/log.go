package measure

import (
	"slices"
	"sync"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
)

// The logs of COMMANDLOG note commands that ran for long, were long, or had a long reply. SLOWLOG
// shows the first of them.

const (
	ErrLogCount = "ERR count should be greater than or equal to -1"
	ErrLogType  = "ERR type should be one of the following: slow, large-request, large-reply"
)

const defaultLogEntries = 10 // how many entries SLOWLOG GET shows by default

// The logs, in the order of config.Process.CommandLogs.
const (
	LogSlow = iota
	LogRequest
	LogReply
)

// Log is one of the logs.
type Log struct {
	mu      sync.Mutex // guards what follows
	last    int64      // the id of the next entry
	entries []Entry
}

// Entry is a command in a log.
type Entry struct {
	ID        int64 // Add sets it
	At, Value int64 // in seconds since 1970, and in microseconds or bytes
	Args      []string
	Client    string // its address
	Name      string // what the client calls itself
}

// Add notes a command, and forgets the oldest ones that are more than limit.
func (l *Log) Add(e Entry, limit int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	e.ID = l.last
	l.last++
	l.entries = append(l.entries, e)
	if more := len(l.entries) - limit; more > 0 {
		clear(l.entries[:more])
		l.entries = l.entries[more:] // reslice rather than copy: the log may be long
	}
}

// Newest returns so many entries, all if count is -1, the newest first.
func (l *Log) Newest(count int64) []Entry {
	l.mu.Lock()
	entries := slices.Clone(l.entries)
	l.mu.Unlock()
	slices.Reverse(entries)
	if count >= 0 {
		entries = entries[:min(int64(len(entries)), count)]
	}
	return entries
}

// write writes the newest entries, all if count is -1.
func (l *Log) write(w *resp.Writer, count int64) {
	entries := l.Newest(count)
	w.Array(len(entries))
	for _, e := range entries {
		w.Array(6)
		w.Int(e.ID)
		w.Int(e.At)
		w.Int(e.Value)
		w.Array(len(e.Args))
		for _, arg := range e.Args {
			w.BulkString(arg)
		}
		w.BulkString(e.Client)
		w.BulkString(e.Name)
	}
}

func (l *Log) len() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return int64(len(l.entries))
}

func (l *Log) reset() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.entries = nil
}

// SlowlogContainer is SLOWLOG.
func SlowlogContainer() *command.Spec {
	return &command.Spec{
		Name: "slowlog", Arity: -2, Since: "2.2.12", Group: "server",
		Summary: "Commands about slow requests", Complexity: "That of the subcommand",
	}
}

// SlowlogCommands are the subcommands of SLOWLOG but for HELP.
func SlowlogCommands() []Command {
	return logCommands("SLOWLOG", "2.2.12", 0, func([][]byte) int { return LogSlow })
}

// SlowlogHelp returns what SLOWLOG HELP says of each subcommand.
func SlowlogHelp() []string {
	return []string{
		"GET [<count>]", " Show the newest entries, 10 if no count is given, all if it is -1.",
		" Each has: id, time, microseconds, arguments, the client's address, the client's name.",
		"LEN", " Return the number of entries.",
		"RESET", " Forget all entries.",
	}
}

// CommandlogContainer is COMMANDLOG, which Valkey has since 8.1.
func CommandlogContainer() *command.Spec {
	return &command.Spec{
		Name: "commandlog", Arity: -2, Since: "8.1.0", Group: "server",
		Summary: "Commands about slow and large requests", Complexity: "That of the subcommand",
	}
}

// CommandlogCommands are the subcommands of COMMANDLOG but for HELP.
func CommandlogCommands() []Command { return logCommands("COMMANDLOG", "8.1.0", 1, logNamed) }

// CommandlogHelp returns what COMMANDLOG HELP says of each subcommand.
func CommandlogHelp() []string {
	return []string{
		"GET <count> <type>", " Show the newest entries of a log, all if the count is -1.",
		" Each has: id, time, microseconds or bytes, arguments, the client's address, the " +
			"client's name.",
		"LEN <type>", " Return the number of entries.",
		"RESET <type>", " Forget all entries.",
		"Types are slow, large-request and large-reply.",
	}
}

// logNamed returns the log that the last argument names, or -1.
func logNamed(args [][]byte) int {
	return slices.IndexFunc([]string{"slow", "large-request", "large-reply"},
		func(name string) bool {
			return command.EqualFold(args[len(args)-1], name)
		})
}

// logCommands returns GET, LEN and RESET. named is the number of extra arguments that name the log;
// find selects the log from them.
func logCommands(container, since string, named int, find func(args [][]byte) int) []Command {
	on := func(f func(l *Log, args [][]byte, w *resp.Writer)) run {
		return func(s *Source, args [][]byte, w *resp.Writer) {
			if log := find(args); log >= 0 {
				f(&s.Logs[log], args, w)
			} else {
				w.Error(ErrLogType)
			}
		}
	}
	const flags = command.Admin | command.Loading | command.Stale
	getArity := -2 // SLOWLOG GET [count]
	if named > 0 {
		getArity = 4
	}
	get := func(l *Log, args [][]byte, w *resp.Writer) {
		if len(args) > 3+named {
			w.Errorf(resp.ErrSyntaxHelpF, string(args[1]), container)
			return
		}
		logGet(l, args, w)
	}
	return []Command{
		{Run: on(get), Spec: &command.Spec{
			Name: "get", Arity: getArity, Flags: flags, Since: since,
			Tips:       []string{"request_policy:all_nodes", "nondeterministic_output"},
			Summary:    "Lists the latest recorded requests",
			Complexity: "O(N) for N entries",
		}},
		{Run: on(func(l *Log, _ [][]byte, w *resp.Writer) { w.Int(l.len()) }), Spec: &command.Spec{
			Name: "len", Arity: 2 + named, Flags: flags, Since: since,
			Tips: []string{"request_policy:all_nodes", "response_policy:agg_sum",
				"nondeterministic_output"},
			Summary: "Counts the recorded requests", Complexity: "O(1)",
		}},
		{Run: on(func(l *Log, _ [][]byte, w *resp.Writer) { l.reset(); w.OK() }),
			Spec: &command.Spec{
				Name: "reset", Arity: 2 + named, Flags: flags, Since: since,
				Tips:       []string{"request_policy:all_nodes", "response_policy:all_succeeded"},
				Summary:    "Forgets the recorded requests",
				Complexity: "O(N) for N entries",
			}},
	}
}

func logGet(l *Log, args [][]byte, w *resp.Writer) {
	count := int64(defaultLogEntries)
	if len(args) > 2 {
		n, ok := command.ParseInt(args[2])
		if !ok || n < -1 {
			w.Error(ErrLogCount)
			return
		}
		count = n
	}
	l.write(w, count)
}
