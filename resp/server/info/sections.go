package info

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/resp/server/config"
)

const hoursPerDay = 24

func writeServer(d *Data, b *text) {
	cfg := d.Config
	up := time.Since(d.Started)
	b.put("redis_version", config.RedisVersion)
	commit, dirty := config.Commit()
	b.put("redis_git_sha1", commit)
	b.flag("redis_git_dirty", dirty)
	b.put("redis_build_id", "redoubt")
	b.put("redoubt_version", config.Version)
	mode, port := "cluster", cfg.Network.Port
	if d.Standalone {
		mode, port = "standalone", cmp.Or(cfg.Standalone.Port, cfg.Standalone.TLSPort)
	}
	b.put("redis_mode", mode)
	b.put("os", osName())
	b.put("arch_bits", strconv.IntSize)
	b.put("multiplexing_api", "netpoll")
	b.put("go_version", runtime.Version())
	b.put("process_id", os.Getpid())
	b.put("process_supervised", cfg.Process.Supervised)
	b.put("run_id", d.RunID)
	b.put("tcp_port", port)
	b.put("server_time_usec", time.Now().UnixMicro())
	b.put("uptime_in_seconds", int64(up.Seconds()))
	b.put("uptime_in_days", int64(up.Hours())/hoursPerDay)
	hz, _ := cfg.Value("hz")
	b.put("hz", hz)
	b.put("configured_hz", hz)
	b.put("lru_clock", lruClock(time.Now()))
	b.put("executable", executable())
	b.put("config_file", cfg.File)
	b.put("io_threads_active", 0)
	if zone := cfg.Cluster.Announce.Zone; zone != "" {
		b.put("availability_zone", zone)
	}
}

// lruClock is the Unix time in seconds, truncated to 24 bits as in Redis.
func lruClock(now time.Time) int64 {
	const bits = 24
	return now.Unix() & (1<<bits - 1)
}

var osName = sync.OnceValue(func() string {
	release, err := os.ReadFile("/proc/sys/kernel/osrelease")
	if err != nil {
		return runtime.GOOS + " " + runtime.GOARCH
	}
	return "Linux " + strings.TrimSpace(string(release)) + " " + machineName(runtime.GOARCH)
})

var executable = sync.OnceValue(func() string {
	path, _ := os.Executable()
	return path
})

// machineName is uname's word for an architecture.
func machineName(arch string) string {
	switch arch {
	case "amd64":
		return "x86_64"
	case "arm64":
		return "aarch64"
	}
	return arch
}

func writeClients(d *Data, b *text) {
	b.put("connected_clients", d.Clients)
	b.put("cluster_connections", d.Links())
	b.put("maxclients", d.Config.Clients.Max)
	b.put("client_recent_max_input_buffer", 0)
	b.put("client_recent_max_output_buffer", d.MostUnsent())
	b.put("blocked_clients", d.Blocked)
	b.put("tracking_clients", d.Tracking.Clients)
	b.put("pubsub_clients", d.Subscribers)
	b.put("watching_clients", d.Watching)
	b.put("clients_in_timeout_table", 0)
}

func writePersistence(d *Data, b *text) {
	p := d.Persistence
	b.flag("loading", d.Loading)
	b.put("async_loading", 0)
	b.put("current_cow_peak", 0)
	b.put("current_cow_size", 0)
	b.put("current_cow_size_age", 0)
	b.put("current_fork_perc", "0.00")
	b.put("current_save_keys_processed", 0)
	b.put("current_save_keys_total", 0)
	b.put("rdb_changes_since_last_save", p.ChangesSince)
	b.flag("rdb_bgsave_in_progress", p.Saving)
	b.put("rdb_last_save_time", p.Saved(d.Started).Unix())
	b.put("rdb_last_bgsave_status", okErr(!p.LastSaveFailed))
	b.put("rdb_last_bgsave_time_sec", lastTook(p))
	b.put("rdb_current_bgsave_time_sec", -1)
	b.put("rdb_saves", d.Counters.Saves)
	b.put("rdb_last_cow_size", 0)
	b.put("rdb_last_load_keys_expired", 0) // expired keys are loaded; ticks delete them later
	b.put("rdb_last_load_keys_loaded", d.LoadedKeys)
	b.put("aof_enabled", 0)
	b.flag("aof_rewrite_in_progress", p.Rewriting)
	b.flag("aof_rewrite_scheduled", p.RewriteScheduled)
	b.put("aof_last_rewrite_time_sec", -1)
	b.put("aof_current_rewrite_time_sec", -1)
	b.put("aof_last_bgrewrite_status", okErr(p.FailedRewrites == 0))
	b.put("aof_rewrites", d.Counters.Rewrites)
	b.put("aof_rewrites_consecutive_failures", p.FailedRewrites)
	b.put("aof_last_write_status", okErr(!p.DiskFull))
	b.put("aof_last_cow_size", 0)
	b.put("module_fork_in_progress", 0)
	b.put("module_fork_last_cow_size", 0)
}

func lastTook(p Persistence) int64 {
	if p.LastSave.IsZero() {
		return -1
	}
	return int64(p.LastSaveTook.Seconds())
}

func okErr(ok bool) string {
	if ok {
		return "ok"
	}
	return "err"
}

func writeKeyspace(d *Data, b *text) {
	now := time.Now().UnixMilli()
	for _, db := range d.Databases {
		b.put(fmt.Sprint("db", db.Number), fmt.Sprintf("keys=%d,expires=%d,avg_ttl=%d,subexpiry=%d",
			db.Keys, db.Expires, max(db.MeanExpiry-now, 0), db.TimedHashes))
	}
}

func writeStats(d *Data, b *text) {
	const kilo = 1024
	errors := int64(0)
	for _, n := range d.Errors {
		errors += n
	}
	c, r := d.Counters, d.Rates
	b.put("total_connections_received", c.Connections)
	b.put("total_commands_processed", c.Commands)
	b.put("instantaneous_ops_per_sec", r.Commands)
	b.put("total_net_input_bytes", c.BytesIn)
	b.put("total_net_output_bytes", c.BytesOut)
	b.put("instantaneous_input_kbps", fmt.Sprintf("%.2f", r.BytesIn/kilo))
	b.put("instantaneous_output_kbps", fmt.Sprintf("%.2f", r.BytesOut/kilo))
	b.put("rejected_connections", c.Rejected)
	for _, name := range [...]string{
		"sync_full", "sync_partial_ok", "sync_partial_err",
		"latest_fork_usec",
		"total_forks", "migrate_cached_sockets", "slave_expires_tracked_keys",
		"active_defrag_hits", "active_defrag_misses", "active_defrag_key_hits",
		"active_defrag_key_misses", "total_active_defrag_time", "current_active_defrag_time",
		"io_threaded_reads_processed", "io_threaded_writes_processed",
	} {
		b.put(name, 0)
	}
	b.put("pubsub_channels", d.Channels.Plain)
	b.put("pubsub_patterns", d.Channels.Patterns)
	b.put("pubsubshard_channels", d.Channels.Sharded)
	b.put("tracking_total_keys", d.Tracking.Keys)
	b.put("tracking_total_items", d.Tracking.Items)
	b.put("tracking_total_prefixes", d.Tracking.Prefixes)
	b.put("expired_subkeys", c.ExpiredFields)
	b.put("expired_keys", c.Expired)
	b.put("expired_stale_perc", fmt.Sprintf("%.2f", d.StaleShare*100))
	b.put("expired_time_cap_reached_count", c.FullTicks)
	b.put("expire_cycle_cpu_milliseconds", time.Duration(c.ExpiryNanos).Milliseconds())
	b.flag("expiry_paused", d.ExpiryPaused)
	b.put("evicted_keys", c.EvictedKeys)
	b.put("total_eviction_exceeded_time", time.Duration(c.ExcessNanos).Milliseconds())
	// CONFIG RESETSTAT also restarts the current period above maxmemory.
	b.put("current_eviction_exceeded_time",
		time.Duration(min(d.CurrentExcessNanos, c.ExcessNanos)).Milliseconds())
	b.put("keyspace_hits", c.Hits)
	b.put("keyspace_misses", c.Misses)
	b.put("evicted_clients", c.Evicted)
	b.put("evicted_scripts", c.EvictedScripts)
	b.put("unexpected_error_replies", 0)
	b.put("total_error_replies", errors)
	b.put("client_query_buffer_limit_disconnections", c.QueryClosed)
	b.put("client_output_buffer_limit_disconnections", c.OutputClosed)
	b.put("acl_access_denied_auth", c.Denied.Logins)
	b.put("acl_access_denied_cmd", c.Denied.Commands)
	b.put("acl_access_denied_key", c.Denied.Keys)
	b.put("acl_access_denied_channel", c.Denied.Channels)
}

func writeCPU(_ *Data, b *text) {
	system, user := ProcessorTimes()
	b.put("used_cpu_sys", seconds(system))
	b.put("used_cpu_user", seconds(user))
	b.put("used_cpu_sys_children", seconds(0))
	b.put("used_cpu_user_children", seconds(0))
}

func seconds(d time.Duration) string { return fmt.Sprintf("%.6f", d.Seconds()) }

func writeCommandStats(d *Data, b *text) {
	commands := d.Commands()
	for _, name := range slices.Sorted(maps.Keys(commands)) {
		c := commands[name]
		b.put("cmdstat_"+name, fmt.Sprintf(
			"calls=%d,usec=%d,usec_per_call=%.2f,rejected_calls=%d,failed_calls=%d",
			c.Calls, c.Micros, ratio(uint64(c.Micros), uint64(c.Calls)), c.Rejected, c.Failed))
	}
}

func writeLatencyStats(d *Data, b *text) {
	percentiles := d.Percentiles()
	for _, name := range slices.Sorted(maps.Keys(percentiles)) {
		var list []string
		for _, p := range percentiles[name] {
			list = append(list, fmt.Sprintf("p%v=%.3f", p.Percent, p.Micros))
		}
		b.put("latency_percentiles_usec_"+name, strings.Join(list, ","))
	}
}

func writeErrorStats(d *Data, b *text) {
	for _, code := range slices.Sorted(maps.Keys(d.Errors)) {
		b.put("errorstat_"+code, fmt.Sprintf("count=%d", d.Errors[code]))
	}
}
