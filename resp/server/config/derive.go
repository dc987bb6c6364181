package config

import (
	"cmp"
	"io/fs"
	"strconv"
	"strings"
	"time"
)

// busPortOffset is the distance from the client port to the bus port where cluster-port does not
// name one.
const busPortOffset = 10000

// derive fills Settings from the texts, which were checked when they went in.
func (c *Config) derive() {
	c.Settings = Settings{
		Network: c.network(), TLS: c.tls(), Process: c.process(), Clients: c.clients(),
		Security: c.security(), Memory: c.memory(), Compact: c.compact(),
		Stream:  Stream{c.int64("stream-node-max-entries"), c.int64("stream-node-max-bytes")},
		Storage: c.storage(), Cluster: c.cluster(), Raft: c.raft(), Standalone: c.standalone(),
	}
}

func (c *Config) network() Network {
	return Network{
		Bind: c.words("bind"), BindSource: c.str("bind-source-addr"), Port: c.int("port"),
		UnixSocket: c.str("unixsocket"), UnixSocketPerm: c.mode("unixsocketperm"),
		UnixSocketGroup: c.str("unixsocketgroup"),
		ProtectedMode:   c.bool("protected-mode"), HTTPPort: c.int("http-port"),
		IdleTimeout: c.span("timeout", time.Second), KeepAlive: c.span("tcp-keepalive", time.Second),
		EventLoop: c.bool("event-loop"),
	}
}

func (c *Config) tls() TLS {
	return TLS{
		Port: c.int("tls-port"), Cluster: c.bool("tls-cluster"), AuthClients: c.str("tls-auth-clients"),
		CertFile: c.str("tls-cert-file"), KeyFile: c.str("tls-key-file"),
		KeyPass:        c.str("tls-key-file-pass"),
		ClientCertFile: c.str("tls-client-cert-file"), ClientKeyFile: c.str("tls-client-key-file"),
		ClientKeyPass: c.str("tls-client-key-file-pass"),
		CACertFile:    c.str("tls-ca-cert-file"), CACertDir: c.str("tls-ca-cert-dir"),
		Protocols: c.str("tls-protocols"), Sessions: c.bool("tls-session-caching"),
		Serves: c.int("tls-port") != 0 || c.int("standalone-tls-port") != 0,
	}
}

func (c *Config) process() Process {
	return Process{
		LogLevel: c.str("loglevel"), LogFormat: c.str("log-format"), LogFile: c.str("logfile"),
		PidFile: c.str("pidfile"), Supervised: c.str("supervised"),
		ShutdownTimeout: c.span("shutdown-timeout", time.Second),
		OnSigint:        c.words("shutdown-on-sigint"), OnSigterm: c.words("shutdown-on-sigterm"),
		CommandLogs: [3]CommandLog{
			{c.int64("slowlog-log-slower-than"), c.int64("slowlog-max-len")},
			{c.int64("commandlog-request-larger-than"), c.int64("commandlog-large-request-max-len")},
			{c.int64("commandlog-reply-larger-than"), c.int64("commandlog-large-reply-max-len")},
		},
		LatencyThreshold: c.span("latency-monitor-threshold", time.Millisecond),
		LatencyTracking:  c.bool("latency-tracking"),
		Percentiles:      c.percentiles(),
		HotKeys: HotKeys{
			Top: int(c.int64("hotkeys-top-k")), Percent: c.int64("hotkeys-sampling-percentage"),
			Window: c.span("hotkeys-window-seconds", time.Second),
		},
	}
}

func (c *Config) percentiles() (out []float64) {
	for _, word := range c.words("latency-tracking-info-percentiles") {
		f, _ := strconv.ParseFloat(word, 64)
		out = append(out, f)
	}
	return out
}

func (c *Config) clients() Clients {
	out := Clients{
		Max: c.int("maxclients"), Databases: c.int("databases"),
		QueryLimit: c.int64("client-query-buffer-limit"), BulkLimit: c.int64("proto-max-bulk-len"),
		BusyAfter:   c.span("busy-reply-threshold", time.Millisecond),
		TrackingMax: c.int64("tracking-table-max-keys"), KeyspaceEvents: c.str("notify-keyspace-events"),
	}
	words := c.words("client-output-buffer-limit")
	for i := range out.Output {
		group := words[i*4:]
		out.Output[i] = OutputLimit{
			Hard: toUint(group[1]), Soft: toUint(group[2]), SoftTimeout: toSpan(group[3], time.Second),
		}
	}
	return out
}

func (c *Config) security() Security {
	return Security{
		RequirePass: c.str("requirepass"), MasterAuth: c.str("masterauth"),
		ACLFile: c.str("aclfile"), ACLLogMax: c.int64("acllog-max-len"),
		PubSubDefault:    c.str("acl-pubsub-default"),
		Rescue:           c.bool("acl-rescue"),
		ProtectedConfigs: Permission(c.str("enable-protected-configs")),
		DebugCommand:     Permission(c.str("enable-debug-command")),
	}
}

func (c *Config) memory() Memory {
	out := Memory{
		Max: toUint(c.str("maxmemory")), Policy: c.str("maxmemory-policy"),
		Samples: c.int("maxmemory-samples"), Tenacity: c.int("maxmemory-eviction-tenacity"),
		LFULogFactor: c.int("lfu-log-factor"), LFUDecayTime: c.int("lfu-decay-time"),
		Limit: c.Memory.Limit,
	}
	if share, ok := strings.CutSuffix(c.str("maxmemory-clients"), "%"); ok {
		out.ClientsPerc = int(toUint(share))
	} else {
		out.ClientsMax = toUint(share)
	}
	return out
}

func (c *Config) compact() Compact {
	return Compact{
		HashLen: c.int64("hash-max-listpack-entries"), HashValue: c.int64("hash-max-listpack-value"),
		ZSetLen: c.int64("zset-max-listpack-entries"), ZSetValue: c.int64("zset-max-listpack-value"),
		SetLen: c.int64("set-max-intset-entries"), TextSetLen: c.int64("set-max-listpack-entries"),
		TextSetValue: c.int64("set-max-listpack-value"), ListSize: c.int64("list-max-listpack-size"),
	}
}

func (c *Config) storage() Storage {
	out := Storage{
		Dir: c.str("dir"), AppendFsync: c.str("appendfsync"),
		StopWritesOnError: c.bool("stop-writes-on-bgsave-error"),
	}
	if c.withoutAOF() {
		out.AppendFsync = "always"
	}
	for words := c.words("save"); len(words) > 0; words = words[2:] {
		p := SavePoint{After: toSpan(words[0], time.Second), Changes: toInt(words[1])}
		out.SavePoints = append(out.SavePoints, p)
	}
	return out
}

func (c *Config) cluster() Cluster {
	out := Cluster{
		ConfigFile:  c.str("cluster-config-file"),
		NodeTimeout: c.span("cluster-node-timeout", time.Millisecond),
		BusPort:     c.int("cluster-port"),
		Announce: Announce{
			Host: c.str("cluster-announce-ip"), Hostname: c.str("cluster-announce-hostname"),
			Port: c.int("cluster-announce-port"), TLSPort: c.int("cluster-announce-tls-port"),
			BusPort: c.int("cluster-announce-bus-port"), Zone: c.str("availability-zone"),
			Client: c.clientAddress(), ForSentinels: c.forSentinels(),
		},
		EndpointType:             c.str("cluster-preferred-endpoint-type"),
		RequireFullCoverage:      c.bool("cluster-require-full-coverage"),
		AllowReadsWhenDown:       c.bool("cluster-allow-reads-when-down"),
		AllowPubSubShardWhenDown: c.bool("cluster-allow-pubsubshard-when-down"),
		ReplicaNoFailover:        c.bool("cluster-replica-no-failover"),
		AllowCrossSlot:           c.bool("cluster-allow-cross-slot"),
		SlotStats:                c.bool("cluster-slot-stats-enabled"),
	}
	out.inside, _ = toNetworks(c.words("cluster-inside-networks")) // checked when it was set
	if out.Port = c.clientPort(); out.BusPort == 0 {
		out.BusPort = out.Port + busPortOffset
	}
	// As in Redis 7.0, cluster-announce-port alone is the port by which this node is known.
	if a := &out.Announce; a.TLSPort == 0 && out.Port != c.int("port") {
		a.Port, a.TLSPort = 0, a.Port
	}
	return out
}

// ClientPorts are the ports that clients are told, without TLS and with it; 0: there is none.
func (c *Config) ClientPorts(a Announce) (plain, tls int) {
	if plain = c.Network.Port; plain != 0 {
		plain = cmp.Or(a.Port, plain)
	}
	if tls = c.TLS.Port; tls != 0 {
		tls = cmp.Or(a.TLSPort, tls)
	}
	return plain, tls
}

// clientPort is the port by which other nodes know this node, and the base of the default bus port.
// It is tls-port if tls-cluster is set or there is no plain port.
func (c *Config) clientPort() int {
	if port := c.int("port"); port != 0 && !c.bool("tls-cluster") {
		return port
	}
	if port := c.int("tls-port"); port != 0 {
		return port
	}
	return c.int("port")
}

func (c *Config) raft() Raft {
	return Raft{
		ReadConsistency:        c.str("read-consistency"),
		ReplicaReadConsistency: c.str("replica-read-consistency"),
		LogEngine:              c.str("raft-log-engine"),
		SnapshotEntries:        c.int64("raft-snapshot-entries"),
		TrailingEntries:        c.int64("raft-trailing-entries"),
		MigrationBytes:         c.int64("cluster-slot-migration-bandwidth"),
	}
}

// str panics on a name that is not in the tables: that is a fault in this file.
func (c *Config) str(name string) string {
	i, ok := c.reg.find(name)
	if !ok {
		panic("config: no directive " + name)
	}
	return c.text[i]
}

func (c *Config) words(name string) []string { return strings.Fields(c.str(name)) }
func (c *Config) bool(name string) bool      { return c.str(name) == "yes" }
func (c *Config) int(name string) int        { return int(toInt(c.str(name))) }
func (c *Config) int64(name string) int64    { return toInt(c.str(name)) }

func (c *Config) span(name string, unit time.Duration) time.Duration {
	return toSpan(c.str(name), unit)
}

func (c *Config) mode(name string) fs.FileMode {
	n, _ := strconv.ParseUint(c.str(name), 8, 32)
	return fs.FileMode(n)
}

func toInt(s string) int64   { n, _ := strconv.ParseInt(s, 10, 64); return n }
func toUint(s string) uint64 { n, _ := strconv.ParseUint(s, 10, 64); return n }

// toSpan parses a number of units, saturating at the largest Duration.
func toSpan(s string, unit time.Duration) time.Duration {
	const longest = time.Duration(maxInt64)
	n := toInt(s)
	if n > int64(longest/unit) {
		return longest
	}
	return time.Duration(n) * unit
}
