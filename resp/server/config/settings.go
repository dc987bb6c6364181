package config

import (
	"io/fs"
	"time"
)

// Settings is the typed form of the directives that something in the process acts on. It is derived
// from the texts.
type Settings struct {
	Network  Network
	TLS      TLS
	Process  Process
	Clients  Clients
	Security Security
	Memory   Memory
	Compact  Compact
	Stream   Stream
	Storage  Storage
	Cluster  Cluster
	Raft     Raft

	Standalone Standalone
}

// Network is where clients connect.
type Network struct {
	Bind            []string // addresses; a leading "-" means that it may be unavailable
	BindSource      string   // source address for dialing other nodes; "": any
	Port            int      // 0: none
	HTTPPort        int      // of metrics, probes and the console; 0: none
	UnixSocket      string
	UnixSocketPerm  fs.FileMode // 0: as the umask says
	UnixSocketGroup string
	ProtectedMode   bool
	IdleTimeout     time.Duration // 0: never
	KeepAlive       time.Duration // 0: off
	EventLoop       bool          // new plain TCP connections have no goroutine of their own
}

// TLS is the certificates and rules of encrypted connections.
type TLS struct {
	Port                          int    // 0: none
	Serves                        bool   // there is a port with TLS: this one, or a standalone one
	Cluster                       bool   // MIGRATE speaks TLS
	AuthClients                   string // no, yes, optional
	CertFile, KeyFile, KeyPass    string
	ClientCertFile, ClientKeyFile string // for MIGRATE; "": those above
	ClientKeyPass                 string
	CACertFile, CACertDir         string
	Protocols                     string
	Sessions                      bool // clients may resume TLS sessions
}

// Process is the log and the way the process ends.
type Process struct {
	LogLevel, LogFile, PidFile string
	LogFormat                  string
	Supervised                 string
	ShutdownTimeout            time.Duration
	OnSigint, OnSigterm        []string
	CommandLogs                [3]CommandLog // slow, large-request, large-reply
	LatencyThreshold           time.Duration // 0: off
	LatencyTracking            bool
	Percentiles                []float64 // that INFO latencystats shows
	HotKeys                    HotKeys
}

// HotKeys is how HOTKEYS counts the uses of keys, in Valkey's form.
type HotKeys struct {
	Top     int   // keys that are shown; 0: it is off
	Percent int64 // of the commands that are counted
	Window  time.Duration
}

// CommandLog is what a log of COMMANDLOG notes.
type CommandLog struct {
	From int64 // threshold in microseconds or bytes; negative: log nothing
	Max  int64 // entries
}

// Clients is the limits on connections.
type Clients struct {
	Max            int
	QueryLimit     int64          // bytes of unparsed requests
	BulkLimit      int64          // bytes of one argument
	BusyAfter      time.Duration  // when a script runs for longer, others get BUSY; 0: they wait
	Output         [3]OutputLimit // normal, replica, pubsub
	TrackingMax    int64          // keys
	Databases      int            // how many there are
	KeyspaceEvents string         // notify-keyspace-events, as CONFIG GET prints it
}

// OutputLimit is one class of client-output-buffer-limit; zero values mean no limit.
type OutputLimit struct {
	Hard, Soft  uint64 // bytes
	SoftTimeout time.Duration
}

// Permission is the value of the enable-... directives.
type Permission string

// Allows reports whether a client may; local: it is connected over loopback or a unix socket.
func (p Permission) Allows(local bool) bool { return p == "yes" || p == "local" && local }

// Security is who may do what.
type Security struct {
	RequirePass, MasterAuth string
	ACLFile                 string
	ACLLogMax               int64
	PubSubDefault           string
	Rescue                  bool // acl-rescue
	ProtectedConfigs        Permission
	DebugCommand            Permission
}

// Memory is maxmemory and what to do about it.
type Memory struct {
	Max          uint64 // bytes, 0: no limit
	Policy       string
	Samples      int
	Tenacity     int
	LFULogFactor int
	LFUDecayTime int // minutes
	ClientsMax   uint64
	ClientsPerc  int // share of Max, when ClientsMax is written in percent
	Limit        MemoryLimit
}

// Compact is how large containers may be that Redis keeps in a compact encoding.
type Compact struct {
	HashLen, HashValue int64
	ZSetLen, ZSetValue int64
	SetLen             int64

	TextSetLen, TextSetValue, ListSize int64
}

// Stream is how large the nodes of streams get; 0 is no limit.
type Stream struct{ NodeEntries, NodeBytes int64 }

// Storage is where and how the node keeps its data.
type Storage struct {
	Dir               string // absolute
	SavePoints        []SavePoint
	AppendFsync       string // always, everysec, no
	StopWritesOnError bool
}

// SavePoint asks for a snapshot once After has passed with at least Changes changes.
type SavePoint struct {
	After   time.Duration
	Changes int64
}

// Cluster is the node's part in the cluster and what it tells clients about itself.
type Cluster struct {
	ConfigFile               string
	NodeTimeout              time.Duration
	Port                     int // of clients, by which the other nodes know this one
	BusPort                  int // as reached by peers
	Announce                 Announce
	EndpointType             string // ip, hostname, unknown-endpoint
	RequireFullCoverage      bool
	AllowReadsWhenDown       bool
	AllowPubSubShardWhenDown bool
	ReplicaNoFailover        bool
	AllowCrossSlot           bool // commands whose keys are in several slots
	SlotStats                bool // the cost of each slot's commands is counted

	inside networks // see IsInside
}

// Announce is the addresses a node gives itself; zero values mean: as it really is.
type Announce struct {
	Host                   string
	Port, TLSPort, BusPort int
	Hostname               string
	Zone                   string // availability-zone
	Client                 ClientAddress
	ForSentinels           ForSentinels
}

// Raft is the directives that Redis does not have.
type Raft struct {
	ReadConsistency        string // lease, quorum
	ReplicaReadConsistency string // linearizable, stale
	LogEngine              string // wal, boltdb
	SnapshotEntries        int64
	TrailingEntries        int64
	MigrationBytes         int64 // bytes per second migrated into this node's group, 0: no limit
}
