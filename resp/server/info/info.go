// Package info prints INFO from data: the frontend gathers them (Data), Text prints the sections
// that a client asks for.
//
// It queries only the operating system, and keeps only answers that never change.
package info

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp/server/cluster"
	"github.com/redoubtdb/redoubt/resp/server/config"
	"github.com/redoubtdb/redoubt/shardgroup/timing"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Spec describes INFO.
func Spec() *command.Spec {
	return &command.Spec{
		Name: "info", Arity: -1, Flags: command.Loading | command.Stale, Since: "1.0.0",
		Group: "server", Also: []string{"dangerous"},
		Summary: "Answers this node's state and counters", Complexity: "O(1)",
		Tips: []string{"nondeterministic_output", "request_policy:all_shards",
			"response_policy:special"},
	}
}

// Data are what INFO prints. What takes a while to find out is a function, which only the section
// that prints it calls: monitors ask for single sections many times a second.
type Data struct {
	Config  *config.Config
	RunID   string // 40 hex digits
	Started time.Time

	Standalone bool // the client came to the standalone port
	Loading    bool // it gets LOADING

	Clients  int
	Channels Channels
	Programs Programs
	Tracking Tracking
	Memory   func() *Memory
	Counters Counters // since the last CONFIG RESETSTAT
	Rates    Rates
	Commands func() map[string]CommandStats // by name
	Errors   map[string]int64               // replies by error code

	Blocked     int64        // clients with a command that waits
	Subscribers int          // clients with a subscription
	Watching    int64        // clients with a watched key
	MostUnsent  func() int64 // the most bytes that wait for one client

	Times       func() map[string]timing.Counts // by command
	Percentiles func() map[string][]Percentile  // by command
	HotWindow   HotWindow

	LoadedKeys         int64 // of the last snapshot that was loaded
	ExpiryPaused       bool
	StaleShare         float64 // estimated share of keys with a TTL that have expired
	CurrentExcessNanos int64   // since the keys last took less than maxmemory; 0: they do now

	Databases   []Database // that have keys, by number
	Persistence Persistence
	Role        func() cluster.Role
	Groups      func() []cluster.GroupStatus // the Raft groups of which this node is a member
	MetaLeader  slotmap.NodeID               // "" unknown
	Links       func() int                   // connections of the cluster bus
	Forwarding  func() Forwarding            // nil: the node has no proxy
}

// Forwarding is a node's part in forwarding, and in batches across masters.
type Forwarding struct {
	ProxyStats
	PendingSlots  int   // of its group's intent
	PendingMillis int64 // the age of that
}

// ProxyStats is forward.Stats.
type ProxyStats struct {
	Tunnels, Sessions                            int
	Forwarded, Resolved, Repeated, Indeterminate uint64
	Batches, Ops, Aborts                         uint64
	Waiters                                      int
}

func writeForwarding(d *Data, b *text) {
	var f Forwarding
	if d.Forwarding != nil {
		f = d.Forwarding()
	}
	b.put("forward_tunnels_out", f.Tunnels)
	b.put("forward_tunnels_in", f.Sessions)
	b.put("forward_sent", f.Forwarded)
	b.put("forward_resolved", f.Resolved)
	b.put("forward_repeated", f.Repeated)
	b.put("forward_indeterminate", f.Indeterminate)
	b.put("cross_batches", f.Batches)
	b.put("cross_ops", f.Ops)
	b.put("cross_aborts", f.Aborts)
	b.put("cross_blocked_clients", f.Waiters)
	b.put("cross_pending_slots", f.PendingSlots)
	b.put("cross_pending_ms", f.PendingMillis)
}

// HotWindow is the window of time that HOTKEYS GET shows while hotkeys-top-k is above 0.
type HotWindow struct {
	Samples int64         // uses of keys that were counted
	Length  time.Duration // 0: none is complete
}

func writeHotKeys(d *Data, b *text) {
	b.put("hotkeys_last_window_samples", d.HotWindow.Samples)
	b.put("hotkeys_last_window_duration_ms", d.HotWindow.Length.Milliseconds())
}

// Programs are the scripts and functions that this node keeps.
type Programs struct {
	Scripts, Functions, Libraries int
	ScriptBytes, LibraryBytes     int // of their text
}

// Channels are those that clients of this node listen to.
type Channels struct{ Plain, Patterns, Sharded int }

// Tracking is what the node remembers for clients that cache.
type Tracking struct{ Clients, Keys, Items, Prefixes int }

// Database is the size of one database.
type Database struct {
	Number        uint32
	Keys, Expires int
	MeanExpiry    int64 // the mean of the times at which keys expire, ms since 1970; 0: none does
	TimedHashes   int   // of which fields expire
}

// AddDatabases returns the databases of two groups together. It changes neither list.
func AddDatabases(a, b []Database) (sum []Database) {
	all := slices.Concat(a, b)
	slices.SortFunc(all, func(a, b Database) int { return cmp.Compare(a.Number, b.Number) })
	for _, d := range all {
		if len(sum) == 0 || sum[len(sum)-1].Number != d.Number {
			sum = append(sum, d)
			continue
		}
		s := &sum[len(sum)-1]
		s.Keys, s.Expires = s.Keys+d.Keys, s.Expires+d.Expires
		s.TimedHashes += d.TimedHashes
		if d.Expires > 0 {
			share := float64(d.Expires) / float64(s.Expires)
			s.MeanExpiry += int64(float64(d.MeanExpiry-s.MeanExpiry) * share)
		}
	}
	return sum
}

// Counters count since some moment.
type Counters struct {
	Connections, Rejected int64 // accepted, and refused because of maxclients or protected mode
	Commands              int64
	BytesIn, BytesOut     int64
	Requests              int64 // handed to the group's log
	NotRun, Unknown       int64 // of those: refused, and with unknown outcome
	// clients closed because of maxmemory-clients, and of client-output-buffer-limit
	Evicted, OutputClosed  int64
	Hits, Misses           int64 // keys that reads of clients have found, and have not
	Expired, EvictedKeys   int64
	ExpiryNanos, FullTicks int64 // see fsm.Expiry
	ExcessNanos            int64 // for how long the keys have taken more than maxmemory
	Saves, Rewrites        int64 // see Persistence

	QueryClosed                   int64 // clients closed because of client-query-buffer-limit
	ExpiredFields, EvictedScripts int64
	Denied                        Denied
}

// Denied counts what ACL has refused.
type Denied struct{ Logins, Commands, Keys, Channels int64 }

// Minus returns what has been counted since another moment.
func (c Counters) Minus(o Counters) Counters {
	return Counters{
		Connections: c.Connections - o.Connections, Rejected: c.Rejected - o.Rejected,
		Commands: c.Commands - o.Commands,
		BytesIn:  c.BytesIn - o.BytesIn, BytesOut: c.BytesOut - o.BytesOut,
		Requests: c.Requests - o.Requests, NotRun: c.NotRun - o.NotRun, Unknown: c.Unknown - o.Unknown,
		Evicted: c.Evicted - o.Evicted, OutputClosed: c.OutputClosed - o.OutputClosed,
		Hits: c.Hits - o.Hits, Misses: c.Misses - o.Misses, Expired: c.Expired - o.Expired,
		EvictedKeys: c.EvictedKeys - o.EvictedKeys, ExcessNanos: c.ExcessNanos - o.ExcessNanos,
		ExpiryNanos: c.ExpiryNanos - o.ExpiryNanos, FullTicks: c.FullTicks - o.FullTicks,
		Saves: c.Saves - o.Saves, Rewrites: c.Rewrites - o.Rewrites,
		QueryClosed: c.QueryClosed - o.QueryClosed, ExpiredFields: c.ExpiredFields - o.ExpiredFields,
		EvictedScripts: c.EvictedScripts - o.EvictedScripts,
		Denied: Denied{c.Denied.Logins - o.Denied.Logins, c.Denied.Commands - o.Denied.Commands,
			c.Denied.Keys - o.Denied.Keys, c.Denied.Channels - o.Denied.Channels},
	}
}

// Rates are per second.
type Rates struct {
	Commands          int64
	BytesIn, BytesOut float64
}

// CommandStats count the calls of one command.
type CommandStats struct{ Calls, Micros, Rejected, Failed int64 }

// Percentile is the time that a share of a command's calls did not exceed.
type Percentile struct{ Percent, Micros float64 }

// Persistence is the state of snapshots and of the log.
type Persistence struct {
	Saving    bool
	Rewriting bool // BGREWRITEAOF is under way

	Saves, Rewrites int64 // begun since the start: by SAVE, BGSAVE or save; by BGREWRITEAOF
	FailedRewrites  int64 // since the last one that succeeded

	RewriteScheduled bool      // it begins when the save has ended
	LastSave         time.Time // zero: there was none
	LastSaveFailed   bool      // regardless of what triggered the snapshot
	LastSaveTook     time.Duration
	ChangesSince     uint64 // changes of keys since the last snapshot
	LogBytes         int64
	DiskFull         bool // only the reserve is left
	SetAsideStores   int  // in set-aside/, where they wait for the operator
	SetAsideBytes    int64
}

// Saved is when the last snapshot was taken; before the first one, when the server started, as
// Redis says.
func (p *Persistence) Saved(started time.Time) time.Time {
	if p.LastSave.IsZero() {
		return started
	}
	return p.LastSave
}

// section is one part of INFO.
type section struct {
	name  string // as the client asks for it
	title string
	extra bool // only for "all" and "everything", or by name
	write func(d *Data, b *text)
}

// sections returns all sections in the order in which INFO prints them. Raft and Forwarding are
// ours.
func sections() []section {
	return []section{
		{name: "server", title: "Server", write: writeServer},
		{name: "clients", title: "Clients", write: writeClients},
		{name: "memory", title: "Memory", write: writeMemory},
		{name: "persistence", title: "Persistence", write: writePersistence},
		{name: "stats", title: "Stats", write: writeStats},
		{name: "replication", title: "Replication", write: writeReplication},
		{name: "cpu", title: "CPU", write: writeCPU},
		{name: "modules", title: "Modules", write: func(*Data, *text) {}},
		{name: "commandstats", title: "Commandstats", extra: true, write: writeCommandStats},
		{name: "errorstats", title: "Errorstats", write: writeErrorStats},
		{name: "latencystats", title: "Latencystats", extra: true, write: writeLatencyStats},
		{name: "cluster", title: "Cluster",
			write: func(d *Data, b *text) { b.flag("cluster_enabled", !d.Standalone) }},
		{name: "keyspace", title: "Keyspace", write: writeKeyspace},
		{name: "raft", title: "Raft", write: writeRaft},
		{name: "forwarding", title: "Forwarding", extra: true, write: writeForwarding},
		{name: "hotkeys", title: "Hotkeys", extra: true, write: writeHotKeys},
	}
}

// text collects "name:value" lines.
type text struct{ strings.Builder }

func (b *text) put(name string, value any) {
	b.WriteString(name)
	b.WriteByte(':')
	var digits [20]byte
	switch v := value.(type) { // the usual types are much quicker without fmt
	case string:
		b.WriteString(v)
	case int:
		b.Write(strconv.AppendInt(digits[:0], int64(v), 10))
	case int64:
		b.Write(strconv.AppendInt(digits[:0], v, 10))
	case uint64:
		b.Write(strconv.AppendUint(digits[:0], v, 10))
	default:
		fmt.Fprint(b, value)
	}
	b.WriteString("\r\n")
}

// flag puts a yes or no as 1 or 0.
func (b *text) flag(name string, yes bool) {
	value := 0
	if yes {
		value = 1
	}
	b.put(name, value)
}

// sectionBytes is about the mean length of a section.
const sectionBytes = 512

// Text prints the sections that the arguments of INFO name.
func Text(args [][]byte, d *Data) string {
	var b text
	chosen := chooseSections(args)
	b.Grow(len(chosen) * sectionBytes)
	for _, part := range chosen {
		if b.Len() > 0 {
			b.WriteString("\r\n")
		}
		b.WriteString("# " + part.title + "\r\n")
		part.write(d, &b)
	}
	return b.String()
}

// chooseSections returns the sections that the arguments name, in INFO's own order: the usual ones
// without arguments.
func chooseSections(args [][]byte) []section {
	usual, extra := len(args) == 0, false
	named := map[string]bool{}
	for _, arg := range args {
		switch name := strings.ToLower(string(arg)); name {
		case "default":
			usual = true
		case "all", "everything":
			usual, extra = true, true
		default:
			named[name] = true
		}
	}
	var out []section
	for _, part := range sections() {
		if named[part.name] || usual && (extra || !part.extra) {
			out = append(out, part)
		}
	}
	return out
}
