package config

import "math"

// Bounds of Redis' number types, which error texts print.
const (
	maxInt32  = math.MaxInt32
	maxInt64  = math.MaxInt64
	maxUint32 = math.MaxUint32
	maxUint64 = math.MaxUint64
	maxPort   = 65535
	megabyte  = 1 << 20
)

// Notes on directives that are known but do nothing, by reason.
const (
	noteOS         = "has no effect: the Go runtime or the service manager decides this"
	noteModules    = "has no effect: there is no module interface"
	noteReplStream = "has no effect: replicas follow their group's Raft log, there is no " +
		"replication stream or backlog"
	noteAOF = "has no effect: every group keeps a Raft log, which takes the place of the " +
		"append only file"
	noteRDB = "has no effect: snapshots are always checked and are written beside the " +
		"Raft log"
	noteMemory   = "has no effect: memory is returned by the Go runtime's collector"
	noteEncoding = "has no effect: containers choose their own layout"
	noteShown    = "only changes what OBJECT ENCODING says: containers choose their own layout"
	noteCiphers  = "has no effect: Go's TLS has safe suites only, and chooses among them"
	noteTickets  = "has no effect: clients keep their sessions themselves, for a week at most"
	noteForeign  = "has no effect: it sets what only other servers have"
	noteBundled  = "has no effect: the module's commands and types do NOT exist here"
	noteStop     = "is only about whether a single server writes dbfilename when it stops"
	noteLater    = "is accepted but not supported yet: it has NO effect"
)

func networkDirectives() []directive {
	return []directive{
		special("bind", "* -::*", parseBind).with(immutable),
		text("bind-source-addr", ""),
		integer("port", "6379", 0, maxPort).with(immutable),
		integer("http-port", "0", 0, maxPort).with(immutable),
		integer("tcp-backlog", "511", 0, maxInt32).with(immutable).says(noteOS).unless("511"),
		integer("socket-mark-id", "0", 0, maxUint32).with(immutable).says(noteOS).unless("0"),
		text("unixsocket", "").with(immutable),
		{name: "unixsocketperm", kind: kindOctal, def: "0", max: 0o777, flags: immutable},
		text("unixsocketgroup", "").with(immutable),
		boolean("protected-mode", "yes"),
		integer("timeout", "0", 0, maxInt32),
		integer("tcp-keepalive", "300", 0, maxInt32),
	}
}

func tlsDirectives() []directive {
	return []directive{
		integer("tls-port", "0", 0, maxPort).with(immutable),
		boolean("tls-cluster", "no").with(immutable).says("makes MIGRATE use TLS, and moves " +
			"the default bus port to tls-port + 10000; the bus is encrypted either way").unless("no"),
		boolean("tls-replication", "no").
			says("has no effect: nodes always encrypt what they say to each other").unless("no"),
		enum("tls-auth-clients", "yes", "no", "yes", "optional"),
		text("tls-cert-file", ""), text("tls-key-file", ""),
		text("tls-key-file-pass", "").with(sensitive),
		text("tls-client-cert-file", ""), text("tls-client-key-file", ""),
		text("tls-client-key-file-pass", "").with(sensitive),
		text("tls-ca-cert-file", ""), text("tls-ca-cert-dir", ""), text("tls-protocols", ""),
		text("tls-ciphers", "").says(noteCiphers).unless(""),
		text("tls-ciphersuites", "").says(noteCiphers).unless(""),
		text("tls-dh-params-file", "").says(noteCiphers).unless(""),
		boolean("tls-prefer-server-ciphers", "no").says(noteCiphers).unless("no"),
		boolean("tls-session-caching", "yes"),
		integer("tls-session-cache-size", "20480", 0, maxInt32).says(noteTickets).unless("20480"),
		integer("tls-session-cache-timeout", "300", 0, maxInt32).says(noteTickets).unless("300"),
	}
}

// processDirectives are those about the process as the operating system sees it, and its log.
func processDirectives() []directive {
	facilities := []string{"user", "local0", "local1", "local2", "local3", "local4", "local5",
		"local6", "local7"}
	shutdown := []string{"default", "save", "nosave", "now", "force"}
	return []directive{
		boolean("daemonize", "no").with(immutable).
			says("has no effect: the process stays in the foreground, let the service manager " +
				"start it").unless("no"),
		enum("supervised", "no", "upstart", "systemd", "auto", "no").with(immutable).says(
			"has no effect: systemd is told whenever it asks (Type=notify)").unless("no"),
		text("pidfile", "").with(immutable),
		enum("loglevel", "notice", "debug", "verbose", "notice", "warning"),
		enum("log-format", "logfmt", "legacy", "logfmt", "json").with(immutable),
		text("logfile", "").with(immutable),
		boolean("syslog-enabled", "no").with(immutable).
			says("has no effect: the log goes to logfile or standard output").unless("no"),
		text("syslog-ident", "redis").with(immutable).
			says("has no effect: the log goes to logfile or standard output"),
		enum("syslog-facility", "local0", facilities...).with(immutable).
			says("has no effect: the log goes to logfile or standard output"),
		boolean("crash-log-enabled", "yes").says(noteOS).unless("yes"),
		boolean("crash-memcheck-enabled", "yes").says(noteOS).unless("yes"),
		boolean("always-show-logo", "no").with(immutable).says("has no effect: there is no logo").
			unless("no"),
		boolean("set-proc-title", "yes").with(immutable).says(noteOS).unless("yes"),
		text("proc-title-template", "{title} {listen-addr} {server-mode}").checked(checkTitle).
			says(noteOS).unless("{title} {listen-addr} {server-mode}"),
		boolean("disable-thp", "yes").with(immutable).says(noteOS).unless("yes"),
		enum("oom-score-adj", "no", "no", "yes", "relative", "absolute").says(noteOS).unless("no"),
		special("oom-score-adj-values", "0 200 800", parseOomScores).says(noteOS).
			unless("0 200 800"),
		text("server_cpulist", "").also("server-cpulist").with(immutable).says(noteOS),
		text("bio_cpulist", "").also("bio-cpulist").with(immutable).says(noteOS),
		text("aof_rewrite_cpulist", "").also("aof-rewrite-cpulist").with(immutable).says(noteOS),
		text("bgsave_cpulist", "").also("bgsave-cpulist").with(immutable).says(noteOS),
		text("locale-collate", "").says("has no effect: strings are compared by their bytes").
			unless(""),
		boolean("hide-user-data-from-log", "yes").says("has no effect: it does not change the log"),
		text("ignore-warnings", "").says(noteOS),
		integer("io-threads", "1", 1, 128).with(immutable).says(noteOS).unless("1"),
		boolean("io-threads-do-reads", "no").with(immutable).says(noteOS).unless("no"),
		integer("hz", "10", 0, maxInt32).says(noteOS).unless("10"),
		boolean("dynamic-hz", "yes").says(noteOS).unless("yes"),
		boolean("jemalloc-bg-thread", "yes").says(noteMemory).unless("yes"),
		integer("shutdown-timeout", "10", 0, maxInt32),
		enum("shutdown-on-sigint", "default", shutdown...).with(multi | combines).says(noteStop).
			unless("default"),
		enum("shutdown-on-sigterm", "default", shutdown...).with(multi | combines).says(noteStop).
			unless("default"),
	}
}
