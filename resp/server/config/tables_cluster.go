package config

func storageDirectives() []directive {
	const (
		first = "has no effect but on Redis' files, which a new node loads"
		dump  = "is the RDB file that a single server loads at first and then writes; a node in " +
			"cluster mode writes none"
		save = "sets points at which a snapshot is taken, besides those by the log's length " +
			"(raft-snapshot-entries), and a single server writes dbfilename; no acknowledged " +
			"write depends on them"
		fsync = "is the sync policy of the Raft log, from the next start on: when a node loses " +
			"power, everysec may lose the acknowledged writes of the last second, and no " +
			"may lose more"
		saveError = "has no effect: a write counts when it is in the log, whatever becomes of a " +
			"snapshot"
	)
	return []directive{
		text("dir", ".").with(protected | immutable),
		text("dbfilename", "dump.rdb").with(protected).
			checked(checkFileName("dbfilename", "filename", true)).says(dump).unless("dump.rdb"),
		special("save", "3600 1 300 100 60 10000", parseSave).with(appends).says(save).unless(""),
		enum("appendfsync", "always", "everysec", "always", "no").says(fsync).unless("always"),
		boolean("stop-writes-on-bgsave-error", "yes").says(saveError).unless("yes"),
		boolean("appendonly", "no").says(first),
		text("appendfilename", "appendonly.aof").with(immutable).
			checked(checkFileName("appendfilename", "filename", false)).says(first),
		text("appenddirname", "appendonlydir").with(immutable).
			checked(checkFileName("appenddirname", "dirname", false)).says(first),
		boolean("no-appendfsync-on-rewrite", "no").says(noteAOF),
		integer("auto-aof-rewrite-percentage", "100", 0, maxInt32).says(noteAOF),
		memory("auto-aof-rewrite-min-size", "67108864", 0, maxInt64).says(noteAOF),
		boolean("aof-load-truncated", "yes").says(first),
		boolean("aof-use-rdb-preamble", "yes").says(noteAOF),
		boolean("aof-timestamp-enabled", "no").says(noteAOF),
		boolean("aof-rewrite-incremental-fsync", "yes").says(noteAOF),
		boolean("aof-disable-auto-gc", "no").says(noteAOF),
		boolean("rdbcompression", "yes").says(noteRDB),
		boolean("rdbchecksum", "yes").with(immutable).says(noteRDB),
		boolean("rdb-save-incremental-fsync", "yes").says(noteRDB),
		boolean("rdb-del-sync-files", "no").says(noteRDB),
		enum("rdb-version-check", "strict", "strict", "relaxed").says(noteRDB),
	}
}

func replicationDirectives() []directive {
	const (
		majority = "has no effect: a write is acknowledged only when a majority of its group has it"
		stale    = "has no effect: see replica-read-consistency"
		readOnly = "has no effect: a replica never takes writes of its own"
		disk     = "has no effect: a node that can't write its log stops"
		priority = "has no effect: Raft elects the most up-to-date replica"
	)
	return []directive{
		special("replicaof", "", parseReplicaOf).also("slaveof").with(immutable),
		boolean("replica-serve-stale-data", "yes").also("slave-serve-stale-data").says(stale),
		boolean("replica-read-only", "yes").also("slave-read-only").says(readOnly).unless("yes"),
		boolean("replica-ignore-maxmemory", "yes").also("slave-ignore-maxmemory").says(noteReplStream),
		boolean("replica-ignore-disk-write-errors", "no").says(disk).unless("no"),
		boolean("replica-lazy-flush", "no").also("slave-lazy-flush").says(noteMemory).unless("no"),
		boolean("replica-announced", "yes"),
		integer("replica-priority", "100", 0, maxInt32).also("slave-priority").
			says(priority).unless("100"),
		text("replica-announce-ip", "").also("slave-announce-ip").checked(checkShown),
		integer("replica-announce-port", "0", 0, maxPort).also("slave-announce-port"),
		integer("min-replicas-to-write", "0", 0, maxInt32).also("min-slaves-to-write").
			says(majority).unless("0"),
		integer("min-replicas-max-lag", "10", 0, maxInt32).also("min-slaves-max-lag").
			says(majority).unless("10"),
		integer("repl-ping-replica-period", "10", 1, maxInt32).also("repl-ping-slave-period").
			says(noteReplStream),
		integer("repl-timeout", "60", 1, maxInt32).says(noteReplStream),
		memory("repl-backlog-size", "1048576", 1, maxInt64).says(noteReplStream),
		integer("repl-backlog-ttl", "3600", 0, maxInt64).says(noteReplStream),
		boolean("repl-disable-tcp-nodelay", "no").says(noteReplStream),
		boolean("dual-channel-replication-enabled", "no").says(noteReplStream),
		boolean("repl-diskless-sync", "yes").says(noteReplStream),
		integer("repl-diskless-sync-delay", "5", 0, maxInt32).says(noteReplStream),
		integer("repl-diskless-sync-max-replicas", "0", 0, maxInt32).says(noteReplStream),
		enum("repl-diskless-load", "disabled", "disabled", "on-empty-db", "swapdb").says(noteReplStream),
		enum("propagation-error-behavior", "ignore", "ignore", "panic", "panic-on-replicas").
			says(noteReplStream),
	}
}

// Bounds of cluster-node-timeout. No election begins before a leader has been silent for 300 ms,
// and a shorter time-out would mark healthy nodes as failed on a busy machine. The upper bound
// exists because a restarted group waits half the time-out for its first master.
const (
	minNodeTimeoutMilli = 300
	maxNodeTimeoutMilli = 600_000
)

func clusterDirectives() []directive {
	const (
		validity = "has no effect: only a replica that has every acknowledged write can be elected"
		stay     = "has no effect: replicas stay where they were put"
		bus      = "has no effect: the cluster bus is made of Raft groups and has no link buffers " +
			"to limit"
	)
	return []directive{
		boolean("cluster-enabled", "yes").with(immutable),
		text("cluster-config-file", "nodes.conf").with(immutable),
		integer("cluster-node-timeout", "1000", minNodeTimeoutMilli, maxNodeTimeoutMilli),
		integer("cluster-port", "0", 0, maxPort).with(immutable),
		text("cluster-announce-ip", "").checked(checkShown),
		integer("cluster-announce-port", "0", 0, maxPort),
		integer("cluster-announce-tls-port", "0", 0, maxPort),
		integer("cluster-announce-bus-port", "0", 0, maxPort),
		text("cluster-announce-hostname", "").checked(checkHostname),
		text("cluster-announce-client-ipv4", "").checked(checkIPv4),
		text("cluster-announce-client-ipv6", "").checked(checkIPv6),
		integer("cluster-announce-client-port", "0", 0, maxPort),
		integer("cluster-announce-client-tls-port", "0", 0, maxPort),
		special("cluster-inside-networks", "", parseInsideNetworks),
		text("availability-zone", "").checked(checkShown),
		enum("cluster-preferred-endpoint-type", "ip", "ip", "hostname", "unknown-endpoint"),
		boolean("cluster-require-full-coverage", "yes"),
		boolean("cluster-allow-reads-when-down", "no"),
		boolean("cluster-allow-cross-slot", "no"),
		boolean("cluster-slot-stats-enabled", "no"),
		boolean("cluster-allow-pubsubshard-when-down", "yes").says(noteLater).unless("yes"),
		integer("cluster-replica-validity-factor", "10", 0, maxInt32).
			also("cluster-slave-validity-factor").says(validity),
		boolean("cluster-replica-no-failover", "no").also("cluster-slave-no-failover").
			says(noteLater).unless("no"),
		boolean("cluster-allow-replica-migration", "yes").says(stay),
		integer("cluster-migration-barrier", "1", 0, maxInt32).says(stay),
		memory("cluster-link-sendbuf-limit", "0", 0, maxUint64).says(bus).unless("0"),
	}
}

// raftDirectives are ours alone.
func raftDirectives() []directive {
	return []directive{
		enum("read-consistency", "quorum", "lease", "quorum"),
		enum("replica-read-consistency", "linearizable", "linearizable", "stale"),
		enum("raft-log-engine", "wal", "wal", "boltdb").with(immutable),
		integer("raft-snapshot-entries", "65536", 1, maxInt64),
		integer("raft-trailing-entries", "16384", 1, maxInt64),
		memory("cluster-slot-migration-bandwidth", "0", 0, maxInt64),
		boolean("event-loop", "yes"),
	}
}
