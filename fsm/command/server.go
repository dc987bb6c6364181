package command

import (
	"strconv"

	"github.com/redoubtdb/redoubt/resp"
)

func serverSpecs() []*Spec {
	return []*Spec{
		{Name: "dbsize", Arity: 1, Flags: ReadOnly | Fast | AllSlots, Do: Plain(runDbsize),
			Since: "1.0.0", Group: "server", Complexity: "O(1)",
			Summary: "Answers how many keys there are",
			Tips:    []string{"request_policy:all_shards", "response_policy:agg_sum"}},
		{Name: "flushall", Arity: -1, Flags: Write | AllSlots | AllDatabases,
			Do:   Parsed(parseFlush, runFlushall),
			Also: []string{"dangerous"}, Since: "1.0.0", Group: "server", Complexity: "O(N) for N keys",
			Summary: "Removes all keys of all databases",
			Tips:    []string{"request_policy:all_shards", "response_policy:all_succeeded"}},
		{Name: "flushdb", Arity: -1, Flags: Write | AllSlots, Do: Parsed(parseFlush, runFlushdb),
			Also: []string{"dangerous"}, Since: "1.0.0", Group: "server", Complexity: "O(N) for N keys",
			Summary: "Removes all keys of this database",
			Tips:    []string{"request_policy:all_shards", "response_policy:all_succeeded"}},
		{Name: "select", Arity: 2, Flags: Loading | Stale | Fast, Do: Parsed(ParseSelect, runSelect),
			Also: []string{"connection"}, Since: "1.0.0", Group: "connection", Complexity: "O(1)",
			Summary: "Chooses the database"},
		{Name: "ping", Arity: -1, Flags: Fast, Do: Plain(func(c *Ctx) { Ping(c.Args, c.W) }),
			Also: []string{"connection"}, Since: "1.0.0", Group: "connection", Complexity: "O(1)",
			Summary: "Answers that the server is there",
			Tips:    []string{"request_policy:all_shards", "response_policy:all_succeeded"}},
		{Name: "echo", Arity: 2, Flags: Loading | Stale | Fast,
			Do:   Plain(func(c *Ctx) { c.W.Bulk(c.Args[1]) }),
			Also: []string{"connection"}, Since: "1.0.0", Group: "connection", Complexity: "O(1)",
			Summary: "Answers its argument"},
		{Name: "time", Arity: 1, Flags: Loading | Stale | Fast, Do: Plain(runTime),
			Since: "2.6.0", Group: "server", Complexity: "O(1)",
			Summary: "Answers the time",
			Tips:    []string{"nondeterministic_output"}},
		{
			Name: "memory", Arity: -2, Flags: Memory,
			Since: "4.0.0", Group: "server",
			Summary:    "Looks at memory",
			Complexity: "That of the subcommand",
			Subs: []*Spec{ // the frontend adds those about the process
				{
					Name: "memory|usage", Container: "memory", Arity: -3, Flags: ReadOnly,
					Keys: keysAt(2, 0, "RO"), Since: "4.0.0", Group: "server",
					Summary:    "Answers how much memory a key takes",
					Complexity: "O(1)",
					Do:         Parsed(parseMemoryUsage, runMemoryUsage),
				},
			},
		},
	}
}

func runDbsize(c *Ctx) { c.W.Int(int64(c.Len())) }

// parseFlush reads ASYNC and SYNC, which are the same here: memory is reclaimed in the background
// either way.
func parseFlush(a *Args) (o struct{}) {
	if n := len(a.All); n > 2 ||
		n == 2 && !EqualFold(a.All[1], "ASYNC") && !EqualFold(a.All[1], "SYNC") {
		a.Fail(resp.ErrSyntax)
	}
	return o
}

func runFlushall(c *Ctx, _ struct{}) {
	c.ClearAll()
	c.W.OK()
}

func runFlushdb(c *Ctx, _ struct{}) {
	c.Clear()
	c.W.OK()
}

// ParseSelect reads the argument of SELECT. Where there is only one database, the answer to others
// is that of a Redis Cluster.
func ParseSelect(a *Args) (database uint32) {
	database = a.Database(a.All[1])
	if a.problem == resp.ErrDBIndex && a.oneDatabase() {
		a.problem = resp.ErrSelectInCluster
	}
	return database
}

// runSelect is what a script calls: the database holds for the rest of it. Clients have the
// frontend's SELECT.
func runSelect(c *Ctx, database uint32) {
	c.Database = database
	c.W.OK()
}

// Ping answers PING: of scripts here, of clients in the frontend.
func Ping(args [][]byte, w *resp.Writer) {
	switch len(args) {
	case 1:
		w.SimpleString("PONG")
	case 2:
		w.Bulk(args[1])
	default:
		w.Errorf(resp.ErrWrongArityF, "ping")
	}
}

// runTime replies with the context's time, which has milliseconds only, in seconds and
// microseconds.
func runTime(c *Ctx) {
	c.W.Array(2)
	c.W.BulkString(strconv.FormatInt(c.Now/1000, 10))
	c.W.BulkString(strconv.FormatInt(c.Now%1000*1000, 10))
}

func runMemoryUsage(c *Ctx, _ struct{}) {
	key := c.Args[2]
	if v, _ := c.uncounted(key); v == nil {
		c.W.Null()
		return
	}
	c.W.Int(c.bytesOf(key))
}

// parseMemoryUsage accepts SAMPLES without need of it: keys are counted as they change.
func parseMemoryUsage(a *Args) (o struct{}) {
	args := a.All[3:]
	for ; len(args) >= 2 && EqualFold(args[0], "SAMPLES"); args = args[2:] {
		if a.Int(args[1]) < 0 {
			break
		}
	}
	if len(args) > 0 {
		a.Fail(resp.ErrSyntax)
	}
	return o
}
