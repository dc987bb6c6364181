package server

import (
	"fmt"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redoubtdb/redoubt/resp/server/cluster"
	"github.com/redoubtdb/redoubt/resp/server/config"
	"github.com/redoubtdb/redoubt/resp/server/info"
	"github.com/redoubtdb/redoubt/resp/server/measure"
)

// infoFields asks for INFO and returns its fields and section titles.
func (d *desk) infoFields(args ...string) (fields map[string]string, titles []string) {
	d.t.Helper()
	_, text, _ := strings.Cut(d.ask(append([]string{"INFO"}, args...)...), "|")
	fields = map[string]string{}
	for line := range strings.SplitSeq(strings.TrimRight(text, "|"), "|") {
		if title, ok := strings.CutPrefix(line, "# "); ok {
			titles = append(titles, title)
		} else if name, value, ok := strings.Cut(line, ":"); ok {
			fields[name] = value
		}
	}
	return fields, titles
}

func TestInfoReply(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.want("INFO cluster keyspace", "$44|# Cluster|cluster_enabled:1||# Keyspace||")
	d.want("INFO nosuch", "$0||")
	d.proto = 3
	d.want("INFO cluster", "=34|txt:# Cluster|cluster_enabled:1||")
}

// TestInfoHasWhatToolsRead names the fields that redis-cli, exporters and client libraries read.
func TestInfoHasWhatToolsRead(t *testing.T) {
	t.Parallel()
	d := newDesk(t, "--maxmemory", "1gb", "--port", "7000")
	d.inspect.keys = map[uint16][]string{1: {"a", "b"}}
	d.inspect.databases = []info.Database{{Number: 7, Keys: 5, Expires: 3, TimedHashes: 2}}
	d.inspect.persistence = info.Persistence{LastSave: time.Unix(99, 0),
		LastSaveTook: 3 * time.Second, ChangesSince: 5, LogBytes: 7}
	fields, _ := d.infoFields("everything")
	for name, want := range map[string]string{
		"redis_version": "7.4.7", "redis_mode": "cluster", "tcp_port": "7000", "role": "master",
		"connected_slaves": "0", "cluster_enabled": "1",
		"db0":       "keys=2,expires=0,avg_ttl=0,subexpiry=0",
		"db7":       "keys=5,expires=3,avg_ttl=0,subexpiry=2",
		"maxmemory": "1073741824", "maxmemory_human": "1.00G", "maxmemory_policy": "noeviction",
		"process_memory_limit": "0", "used_memory_limit": "1073741824",
		"loading":            "0",
		"rdb_last_save_time": "99", "rdb_last_bgsave_status": "ok", "rdb_last_bgsave_time_sec": "3",
		"rdb_changes_since_last_save": "5", "aof_enabled": "0",
		"raft_log_bytes": "7", "raft_read_consistency": "quorum", "hz": "10",
		"master_failover_state": "no-failover", "second_repl_offset": "-1",
		"redoubt_version": config.Version,
	} {
		if fields[name] != want {
			t.Errorf("%s is %q, want %q", name, fields[name], want)
		}
	}
	for _, name := range []string{
		"run_id", "process_id", "uptime_in_seconds", "connected_clients", "blocked_clients",
		"maxclients", "used_memory", "used_memory_rss", "used_memory_peak",
		"mem_fragmentation_ratio", "total_system_memory", "total_connections_received",
		"total_commands_processed", "instantaneous_ops_per_sec",
		"total_net_input_bytes", "total_net_output_bytes", "rejected_connections", "expired_keys",
		"evicted_keys", "keyspace_hits", "keyspace_misses",
		"pubsub_channels", "master_replid", "master_repl_offset", "used_cpu_sys", "used_cpu_user",
		"lru_clock", "executable", "config_file",
	} {
		if _, ok := fields[name]; !ok {
			t.Errorf("%s is missing", name)
		}
	}
	if len(fields["run_id"]) != 40 {
		t.Errorf("run_id is %q", fields["run_id"])
	}
	again, _ := d.infoFields("server")
	if again["run_id"] != fields["run_id"] {
		t.Error("run_id changes")
	}
}

func TestInfoReplication(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.populate()
	d.inspect.replication = cluster.ReplicationStatus{Offset: 50, ReplID: strings.Repeat("f", 40),
		LastIO: 2 * time.Second,
		Replicas: []cluster.ReplicaStatus{
			{Node: nodePartner, Offset: 49, Lag: time.Second, Online: true}, {Node: nodeSelf},
			{Node: "gone"}}}
	fields, _ := d.infoFields("replication")
	for name, want := range map[string]string{"role": "master", "connected_slaves": "1",
		"slave0":             "ip=10.0.0.2,port=7002,state=online,offset=49,lag=1",
		"master_repl_offset": "50", "master_replid": strings.Repeat("f", 40)} {
		if fields[name] != want {
			t.Errorf("master: %s is %q, want %q", name, fields[name], want)
		}
	}
	d.shard.setLeader(nodePartner)
	fields, _ = d.infoFields("replication")
	for name, want := range map[string]string{"role": "slave", "connected_slaves": "0",
		"master_host": "10.0.0.2", "master_port": "7002", "master_link_status": "down",
		"master_link_down_since_seconds": "2", "slave_repl_offset": "50", "slave_read_only": "1"} {
		if fields[name] != want {
			t.Errorf("replica: %s is %q, want %q", name, fields[name], want)
		}
	}
}

func TestInfoRatesAndReset(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := newDesk(t)
		d.server.stats.Commands.Add(500)
		time.Sleep(5 * time.Second)
		check := func(when string, want map[string]string) {
			t.Helper()
			fields, _ := d.infoFields("stats")
			for name, value := range want {
				if fields[name] != value {
					t.Errorf("%s: %s is %q, want %q", when, name, fields[name], value)
				}
			}
		}
		check("after five seconds", map[string]string{"total_commands_processed": "500",
			"instantaneous_ops_per_sec": "100"})
		time.Sleep(100 * time.Millisecond)
		check("at once again", map[string]string{"instantaneous_ops_per_sec": "100"})
		d.want("CONFIG RESETSTAT", "+OK|")
		d.server.stats.Commands.Add(20)
		time.Sleep(1900 * time.Millisecond)
		check("after RESETSTAT", map[string]string{"total_commands_processed": "20",
			"instantaneous_ops_per_sec": "10"})
	})
}

func TestErrorAndCommandStats(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	get := d.server.table.Lookup([]byte("get"))
	call := func(took time.Duration) *measure.CommandStat {
		stat := d.server.history.Stat(nil, get)
		stat.Calls.Add(1)
		stat.Took(int64(took), 1, true)
		return stat
	}
	call(3 * time.Microsecond)
	call(2 * time.Microsecond).Failed.Add(1)
	d.server.history.Failed("MOVED 1 a:1")
	d.server.history.Failed("MOVED 2 b:1")
	for i := range 2 * measure.MaxErrorCodes {
		d.server.history.Failed(fmt.Sprintf("CODE%d x", i))
	}
	fields, _ := d.infoFields("errorstats", "commandstats", "stats")
	for name, want := range map[string]string{
		"cmdstat_get":         "calls=2,usec=5,usec_per_call=2.50,rejected_calls=0,failed_calls=1",
		"errorstat_MOVED":     "count=2",
		"errorstat_OTHER":     fmt.Sprintf("count=%d", measure.MaxErrorCodes+1),
		"total_error_replies": fmt.Sprint(2 + 2*measure.MaxErrorCodes),
	} {
		if fields[name] != want {
			t.Errorf("%s is %q, want %q", name, fields[name], want)
		}
	}
	d.want("CONFIG RESETSTAT", "+OK|")
	if fields, _ := d.infoFields("errorstats", "commandstats"); len(fields) > 0 {
		t.Errorf("after RESETSTAT: %v", fields)
	}
	call(0)
	fields, _ = d.infoFields("commandstats")
	if !strings.HasPrefix(fields["cmdstat_get"], "calls=1,") {
		t.Errorf("a call after RESETSTAT: %v", fields)
	}
}

// Errors are counted, whoever answers them: the frontend, also in a transaction, or the end of a
// wait.
func TestErrorsAreCounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newScriptFixture(t)
		defer f.close()
		c, other := f.dial(), f.dial()
		for _, step := range []struct {
			command string
			failed  string // the command that has failed once more
		}{
			{"AUTH x", "auth"}, {"CONFIG SET nosuch 1", "config|set"},
			{"MULTI\r\nAUTH x\r\nEXEC", "auth"},
			{"BLPOP l 0", "blpop"},
		} {
			history := &f.server.history
			before, errors := history.CommandStats(), history.ErrorStats()
			c.do(step.command)
			if step.failed == "blpop" {
				other.want(":1|", "CLIENT UNBLOCK 1 ERROR")
				c.take()
				errors["ERR"]-- // it is UNBLOCKED
			}
			after := history.ErrorStats()
			n := history.CommandStats()[step.failed].Failed - before[step.failed].Failed
			if n != 1 || after["ERR"] != errors["ERR"]+1 {
				t.Errorf("%s: %d failures, errors before %v, after %v", step.command, n, errors,
					after)
			}
		}
	})
}

// INFO stays readable whatever the errors are.
func TestCodesOfOddErrors(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		f.withReplicas()
		c := f.dial()
		c.do("DEBUG ERROR alone", "DEBUG ERROR "+strings.Repeat("x", 1000))
		want := "|errorstat_alone:count=1|errorstat_" +
			strings.Repeat("x", measure.MaxErrorCodeBytes) + ":count=1|"
		if got := c.do("INFO errorstats"); !strings.Contains(got, want) {
			t.Errorf("got %q", got)
		}
	}, "--enable-debug-command", "yes")
}

// Clients that send MEMORY PURGE over and over do not make the node collect garbage all the time.
func TestPurges(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		collections := func() uint32 {
			var stats runtime.MemStats
			runtime.ReadMemStats(&stats)
			return stats.NumForcedGC
		}
		c, before := f.dial(), collections()
		for range 50 {
			c.want("+OK|", "MEMORY PURGE")
		}
		if got := collections() - before; got != 1 {
			t.Errorf("%d collections at once", got)
		}
		time.Sleep(2 * purgePause)
		c.want("+OK|", "MEMORY PURGE")
		if got := collections() - before; got != 2 {
			t.Errorf("%d collections after a while", got)
		}
	})
}

// Client libraries send INFO as they connect. If it visited the other clients, a storm of
// connections would take quadratic time. Here it would find one that nobody has counted.
func TestInfoVisitsNoClients(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		c, unseen := f.dial(), f.dial()
		unseen.do("PING")
		flags := &f.server.client(2).shared.flags
		flags.Or(flagBlocked)
		defer flags.And(^uint32(flagBlocked))
		if got := c.do("INFO everything"); !strings.Contains(got, "|blocked_clients:0|") {
			t.Error(got)
		}
	})
}

// INFO shows the output that waits for a client, and a blocked client, until these are gone.
func TestInfoOfWaitingClients(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		c, stalled := f.dial(), f.dial()
		shows := func(unsent, blocked int) {
			t.Helper()
			want := fmt.Sprintf("output_buffer:%d|blocked_clients:%d|", unsent, blocked)
			if got := c.do("INFO clients"); !strings.Contains(got, want) {
				t.Errorf("%q lacks %q", got, want)
			}
		}
		c.want("+OK|", "CLIENT PAUSE 100000 WRITE")
		stalled.want("", "SET k v")
		box := &f.server.client(2).box
		box.mu.Lock()
		_ = box.grow(minBacklogBytes)
		box.mu.Unlock()
		shows(minBacklogBytes, 1)
		c.want(":1|", "CLIENT KILL ID 2")
		synctest.Wait()
		shows(0, 0)
	})
}
