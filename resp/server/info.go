package server

import (
	"runtime/debug"
	"slices"
	"sync/atomic"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/resp/server/acl"
	"github.com/redoubtdb/redoubt/resp/server/config"
	"github.com/redoubtdb/redoubt/resp/server/info"
)

// infoCommands are INFO, which a package of its own prints, and LOLWUT.
func infoCommands() []front {
	return []front{
		{spec: info.Spec(), run: func(s *Server, c *Conn, args [][]byte, w *resp.Writer) {
			w.Verbatim("txt", info.Text(args[1:], s.infoData(c)))
		}},
		{run: lolwut, pure: true, spec: &command.Spec{
			Name: "lolwut", Arity: -1, Flags: command.ReadOnly | command.Fast, Since: "5.0.0",
			Group: "server", Summary: "Answers the version",
		}},
	}
}

// lolwut replies with the Redis version that this server reports. It draws no art.
func lolwut(_ *Server, _ *Conn, args [][]byte, w *resp.Writer) {
	if len(args) >= 3 && command.EqualFold(args[1], "VERSION") {
		if _, ok := command.ParseInt(args[2]); !ok {
			w.Error(resp.ErrNotInteger)
			return
		}
	}
	w.Verbatim("txt", "Redis ver. "+config.RedisVersion+"\n")
}

// infoData gathers what INFO prints for a client.
func (s *Server) infoData(c *Conn) *info.Data {
	d := s.Info()
	d.Role, d.Standalone, d.Loading = c.role, c.standalone, s.loads(c.standalone)
	if c.standalone {
		s.addOtherGroups(d)
	}
	return d
}

// Info gathers what INFO prints on the cluster port. It asks no other node.
func (s *Server) Info() *info.Data {
	d := &info.Data{
		Config: s.cfg.Load(), RunID: s.history.RunID(), Started: s.started,
		Clients: s.clientCount(), Links: func() int { return len(s.inspect.Links()) },
		Memory:   s.readMemory,
		Commands: s.history.CommandStats, Errors: s.history.ErrorStats(),
		Percentiles: s.percentiles, HotWindow: s.history.Hot.LastWindow(),
		Persistence: s.inspect.Persistence(), Role: s.cluster.Role, Groups: s.inspect.Groups,
		MetaLeader: s.topology.MetaLeader(), Forwarding: s.proxyStats,
		Blocked: s.blocked.Load(), MostUnsent: s.backlogs.largest, Times: s.history.Times,
	}
	d.Loading = s.loads(false)
	d.Channels.Plain, d.Channels.Patterns, d.Channels.Sharded = s.hub.Sizes()
	d.Subscribers, d.Watching = s.hub.Subscribers(), s.watching.Load()
	s.tracked.addTo(d)
	s.remote.tracked.addTo(d)
	d.Programs = s.programs()
	d.Counters, d.Rates = s.history.Since(s.counters(), s.started)
	d.Databases = s.inspect.Data().Databases()
	keys := s.inspect.Data().Stats()
	d.LoadedKeys, d.StaleShare = keys.Loaded, keys.Expiry.StaleShare
	d.CurrentExcessNanos, d.ExpiryPaused = keys.CurrentExcessNanos, keys.Pause.On
	return d
}

// Stats are the counters of the frontend since it was made. All of them only grow.
type Stats struct {
	Connections  atomic.Int64 // accepted
	Rejected     atomic.Int64 // refused because of maxclients or protected mode
	Commands     atomic.Int64 // read from clients and dispatched, or called by scripts
	BytesIn      atomic.Int64
	BytesOut     atomic.Int64
	Requests     atomic.Int64 // handed to the group's log
	NotRun       atomic.Int64 // requests that certainly did not run
	Unknown      atomic.Int64 // requests with unknown outcome
	Evicted      atomic.Int64 // clients closed because of maxmemory-clients
	OutputClosed atomic.Int64 // clients dropped because of the output buffer limit
	QueryClosed  atomic.Int64 // and because of the query buffer limit

	Denied [acl.DeniedLogin + 1]atomic.Int64 // by acl.Denial
}

// counters returns the current values of the counters.
func (s *Server) counters() info.Counters {
	stats, keys, saves := s.stats, s.inspect.Data().Stats(), s.inspect.Persistence()
	return info.Counters{
		Connections: stats.Connections.Load(), Rejected: stats.Rejected.Load(),
		Commands: stats.Commands.Load(),
		BytesIn:  stats.BytesIn.Load(), BytesOut: stats.BytesOut.Load(),
		Requests: stats.Requests.Load(), NotRun: stats.NotRun.Load(), Unknown: stats.Unknown.Load(),
		Evicted: stats.Evicted.Load(), OutputClosed: stats.OutputClosed.Load(),
		Hits: int64(keys.Hits), Misses: int64(keys.Misses), Expired: int64(keys.Expired),
		EvictedKeys: int64(keys.Evicted), ExcessNanos: keys.ExcessNanos,
		ExpiryNanos: keys.Expiry.Nanos, FullTicks: int64(keys.Expiry.FullTicks),
		Saves: saves.Saves, Rewrites: saves.Rewrites,
		QueryClosed: stats.QueryClosed.Load(), ExpiredFields: int64(keys.ExpiredFields),
		EvictedScripts: s.scripts.Cache.Evicted(),
		Denied: info.Denied{
			Logins: stats.Denied[acl.DeniedLogin].Load(), Commands: stats.Denied[acl.DeniedCommand].Load(),
			Keys: stats.Denied[acl.DeniedKey].Load(), Channels: stats.Denied[acl.DeniedChannel].Load(),
		},
	}
}

// memoryCommands are MEMORY. own is the state machine's MEMORY, which provides USAGE. If it is nil,
// the command does not exist.
func memoryCommands(own *command.Spec) []front {
	if own == nil {
		return nil
	}
	container := *own
	container.Subs = slices.Clone(own.Subs)
	sub := func(name, summary string, run runner) front {
		return front{run: run, spec: &command.Spec{
			Name: name, Arity: 2, Since: "4.0.0", Summary: summary, Complexity: "O(1)",
			Tips: []string{"nondeterministic_output", "request_policy:all_shards",
				"response_policy:special"},
		}}
	}
	purge := sub("purge", "Gives memory back to the system", memoryPurge)
	purge.spec.Tips = []string{"request_policy:all_shards", "response_policy:all_succeeded"}
	return family(&container,
		sub("doctor", "Answers what is wrong with memory", memoryDoctor),
		helpFront("memory", "4.0.0",
			"DOCTOR", " Return what is wrong with memory.",
			"MALLOC-STATS", " Return what the allocator knows.",
			"PURGE", " Give memory that is free back to the system.",
			"STATS", " Return what memory is used for.",
			"USAGE <key> [SAMPLES <count>]",
			" Return the bytes that a key takes. SAMPLES has no effect.",
		),
		sub("malloc-stats", "Answers what the allocator knows", mallocStats),
		purge,
		sub("stats", "Answers what memory is used for", memoryStats),
	)
}

// readMemory returns what the runtime knows about the process, and this node about its keys.
func (s *Server) readMemory() *info.Memory {
	m := info.ReadMemory()
	m.Used = uint64(max(s.inspect.Data().Stats().Bytes, fsm.StartupBytes))
	m.Startup = fsm.StartupBytes
	m.Peak = s.history.PeakMemory(m.Used)
	m.Clients = uint64(max(s.clientMemory.Load(), 0))
	return &m
}

// programs counts scripts and functions.
func (s *Server) programs() (p info.Programs) {
	p.Scripts, p.ScriptBytes = s.scripts.Cache.Size()
	for _, l := range s.topology.Map().Libraries() {
		p.Libraries++
		p.Functions += len(l.Functions)
		p.LibraryBytes += len(l.Code)
	}
	return p
}

func memoryDoctor(s *Server, _ *Conn, _ [][]byte, w *resp.Writer) {
	w.Verbatim("txt", s.readMemory().Doctor(s.cfg.Load().Memory.Max))
}

func mallocStats(_ *Server, _ *Conn, _ [][]byte, w *resp.Writer) {
	w.BulkString("Stats not supported for the current allocator")
}

// purgePause is the minimum interval between effective calls of MEMORY PURGE. A purge scans the
// whole heap, which can occupy all processors for seconds, and it is not an admin command.
const purgePause = 30 * time.Second

// memoryPurge collects garbage and returns free memory to the operating system at once.
func memoryPurge(s *Server, _ *Conn, _ [][]byte, w *resp.Writer) {
	if s.isDue(&s.purged, purgePause) {
		debug.FreeOSMemory()
	}
	w.OK()
}

func memoryStats(s *Server, _ *Conn, _ [][]byte, w *resp.Writer) {
	keys, _ := s.inspect.Data().Keys()
	stats := s.readMemory().Stats(keys)
	w.Map(len(stats))
	for _, stat := range stats {
		w.BulkString(stat.Name)
		switch v := stat.Value.(type) {
		case int64:
			w.Int(v)
		case float64:
			w.Double(v)
		}
	}
}
