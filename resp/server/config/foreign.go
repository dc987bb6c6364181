package config

import (
	"cmp"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/redoubtdb/redoubt/resp"
)

// What the files of Redis 6.2 to 8.12 and of Valkey 8 to 9.2 may say besides the tables. It counts
// only in files and on the command line: CONFIG GET and SET do not know it.

// foreignNames are directives that nothing here corresponds to. Their values are not looked at.
const foreignNames = `
gopher-enabled list-max-ziplist-entries list-max-ziplist-value lua-replicate-commands

active-defrag-cycle-us aof-load-broken aof-load-broken-max-size aof-load-corrupt-tail-max-size
array-slice-size array-sparse-kmax array-sparse-kmin auto-failover-on-shutdown backup-sealed-ttl
backupdirname bgsave-default-method client-default-resp cluster-announce-human-nodename
cluster-blacklist-ttl cluster-bus-port-protected-mode cluster-compatibility-sample-ratio
cluster-config-save-behavior cluster-manual-failover-timeout cluster-message-gossip-perc
cluster-ping-interval cluster-replica-priority cluster-slot-migration-handoff-max-lag-bytes
cluster-slot-migration-log-max-len cluster-slot-migration-max-archived-tasks
cluster-slot-migration-sync-buffer-drain-timeout cluster-slot-migration-write-pause-timeout
debug-context enable-debug-assert events-per-io-thread extended-redis-compatibility
forkless-infrastructure-enabled forkless-policy hash-max-template-entries hash-min-template-entries
hash-rdb-load-max-template-entries hash-rdb-load-min-template-entries
hash-rdb-load-template-disassembly-threshold hash-seed io-threads-always-active key-load-delay
key-memory-histograms lazyexpire-nested-arbitrary-keys loading-process-events-interval-bytes
log-timestamp-format lookahead lua-enable-deprecated-api lua-enable-insecure-api
max-new-connections-per-cycle max-new-tls-connections-per-cycle maxclients-reserved
maxmemory-scripts min-io-threads-avoid-copy-reply min-string-size-avoid-copy-reply
min-string-size-avoid-copy-reply-threaded mptcp off-cpu-tracking prefetch-batch-max-size
priority-preemptive-poll-interval-us priority-subnets rdb-key-save-delay rdma-bind
rdma-completion-vector rdma-port rdma-rx-size repl-compression repl-compression-level
repl-compression-max-latency repl-mptcp repl-rdb-channel repl-throttling-enabled
replica-full-sync-buffer-limit req-res-logfile slot-migration-max-failover-repl-bytes
slowlog-entry-max-argc slowlog-entry-max-string-len stream-idmp-duration stream-idmp-maxsize
tls-alt-cert-file tls-alt-key-file tls-alt-key-file-pass tls-auto-reload-interval tls-groups
use-exit-on-panic watchdog-period

bf-error-rate bf-expansion-factor bf-initial-size cf-bucket-size cf-expansion-factor cf-initial-size
cf-max-expansions cf-max-iterations ts-chunk-size-bytes ts-compaction-policy ts-duplicate-policy
ts-encoding ts-global-password ts-global-user ts-ignore-max-time-diff ts-ignore-max-val-diff
ts-libmr-protocol ts-num-threads ts-retention-policy ts-topology-events
vset-force-single-threaded-execution`

// modulePrefixes begin the other directives of the modules that come with Redis or Valkey.
const modulePrefixes = "search- search. bf. json. json- lua. rejson. redisgears_2. vectorset."

// bundledModules are those modules, by their files. They only add commands and types, which are
// refused where they occur. Any other one may guard access or data.
const bundledModules = `redisbloom redisearch rejson redistimeseries rediscompat redisgears vset
libjson libsearch libvalkey_bloom libvalkeylua valkey-rdma`

// harmful returns why the start is refused if a directive that we lack has another value than
// harmless, or no reason.
func harmful(name string) (harmless string, reason refusal) {
	switch name {
	case "tls-auth-clients-user":
		return "off", "certificates do not log clients in here: they would be the default user. " +
			"Give the users passwords, and remove this line"
	case "tls-expected-peer-name":
		return "", "nodes know each other by the cluster's key, and no name in a certificate is " +
			"checked. Give all nodes the same masterauth or requirepass, and remove this line"
	case "preload-file":
		return "", "this file would not be loaded: use redoubt-cluster import, and remove this line"
	case "import-mode":
		return "no", "keys would expire and be evicted all the same: " +
			"use redoubt-cluster import --follow, and remove this line"
	}
	return "", ""
}

const harmfulNames = "tls-auth-clients-user tls-expected-peer-name preload-file import-mode"

// lineNames begin the lines that are no directive with a value.
const lineNames = "include loadmodule rename-command role user"

func has(list, word string) bool { return slices.Contains(strings.Fields(list), word) }

// isForeign reports whether a lower-case name is a directive of other servers only.
func isForeign(name string) bool {
	begins := func(prefix string) bool { return strings.HasPrefix(name, prefix) }
	return has(foreignNames, name) || has(harmfulNames, name) ||
		slices.ContainsFunc(strings.Fields(modulePrefixes), begins)
}

// foreign takes a line that isForeign.
func (l *loader) foreign(words []string) error {
	if len(words) < 2 {
		return errWordCount
	}
	harmless, reason := harmful(words[0])
	if reason != "" && (len(words) != 2 || !strings.EqualFold(words[1], harmless)) {
		return reason
	}
	l.config.notice(words[0], noteForeign)
	return nil
}

// loadModule takes a line of loadmodule.
func (l *loader) loadModule(path string) error {
	module, _, _ := strings.Cut(filepath.Base(path), ".")
	if !has(bundledModules, module) {
		return errModule
	}
	l.config.notice("loadmodule "+module, noteBundled)
	return nil
}

// nearest returns the known first word of a line that most resembles name, or "".
func (r *registry) nearest(name string) string {
	known := strings.Fields(foreignNames + " " + harmfulNames + " " + lineNames)
	return resp.Nearest(name, slices.Values(slices.AppendSeq(known, maps.Keys(r.byName))))
}

// standIn returns what counts here for a word of a directive's value that only other servers know,
// or else the word itself.
func standIn(d *directive, word string) string {
	switch d.name + " " + strings.ToLower(word) {
	case "loglevel nothing":
		return "warning"
	case "maxmemory-policy volatile-lrm":
		return "volatile-lru"
	case "maxmemory-policy allkeys-lrm":
		return "allkeys-lru"
	case "repl-diskless-load flushdb", "repl-diskless-load flush-before-load":
		return "disabled"
	case "shutdown-on-sigint failover", "shutdown-on-sigterm failover",
		"shutdown-on-sigint safe", "shutdown-on-sigterm safe":
		return "default"
	case "rdbcompression lzf", "rdbcompression lz4", "rdbcompression zstd",
		"cluster-slot-stats-enabled cpu", "cluster-slot-stats-enabled net",
		"cluster-slot-stats-enabled mem":
		return "yes"
	case "cluster-replica-no-failover if-empty": // only a replica with all writes is elected
		return "no"
	}
	n, isNumber := parseInt(word)
	switch {
	case d.name == "notify-keyspace-events":
		return strings.Join(strings.FieldsFunc(word, isForeignEventClass), "")
	case d.name == "cluster-node-timeout" && isNumber && n >= 0,
		d.name == "io-threads" && isNumber && n > 0 && n <= maxForeignIOThreads:
		return strconv.FormatInt(min(max(n, d.min), int64(d.max)), 10)
	}
	return word
}

const maxForeignIOThreads = 256

func isForeignEventClass(c rune) bool { return strings.ContainsRune("ocaprSTIV", c) }

// withStandIns replaces the words that only other servers know, and notes that.
func (l *loader) withStandIns(d *directive, words []string) []string {
	ours := make([]string, len(words))
	for i, word := range words {
		ours[i] = standIn(d, word)
	}
	if slices.Equal(ours, words) {
		return words
	}
	ours = slices.Compact(ours)
	l.config.notice(d.name, "has the value "+cmp.Or(strings.Join(ours, " "), `""`)+
		" here, in place of "+strings.Join(words, " "))
	return ours
}

// chooseDatabases decides between databases and cluster-databases, if both are given. In Valkey
// they are two directives, one for each mode.
func (l *loader) chooseDatabases() {
	if len(l.databases) < 2 {
		return
	}
	i, _ := l.config.reg.find("databases")
	if l.config.text[i] = l.databases["databases"]; l.config.bool("cluster-enabled") {
		l.config.text[i] = l.databases["cluster-databases"]
	}
}
