// Package health is the one model of how a cluster is doing. It has data and pure functions, and
// makes no calls.
//
// A node makes a Report of itself from what it knows (report.go). Metrics, CLUSTER INFO, /readyz
// and the log use only that. On demand a node gathers the reports of all nodes, and Judge makes a
// Survey of them (survey.go, judge.go). CLUSTER HEALTH answers it as JSON, for redoubt-cluster and
// the console, which judge nothing themselves. What is wrong is a Finding (finding.go).
//
// Reports cross the bus and surveys reach other programs: add fields, and never change one.
package health

import (
	"time"

	"github.com/redoubtdb/redoubt/slotmap"
)

// Report is what a node knows of itself and of the cluster without asking.
type Report struct {
	ID      slotmap.NodeID `json:"id"`
	Addr    string         `json:"addr"` // HOST:PORT for clients
	Machine string         `json:"machine"`
	Zone    string         `json:"zone,omitempty"`
	Console string         `json:"console,omitempty"` // its URL, "" without http-port
	Version string         `json:"version"`
	Level   slotmap.Level  `json:"level"` // the cluster's, in this node's map

	MapVersion    uint64    `json:"map_version"`
	Time          time.Time `json:"time"` // by this node's clock
	UptimeSeconds int64     `json:"uptime_seconds"`

	// Ready says that the node has caught up in its groups, and votes. A node that was ready stays
	// so when others are down. NotReady says why it is not.
	Ready    bool   `json:"ready"`
	NotReady string `json:"not_ready,omitempty"`

	Usage        Usage         `json:"usage"`
	Refusals     Refusals      `json:"refusals,omitzero"`
	Settings     Settings      `json:"settings,omitzero"`
	Disk         Disk          `json:"disk"`
	Limit        Limit         `json:"memory_limit,omitzero"`
	Certificates []Certificate `json:"certificates,omitempty"`

	// Replicas are this node's members of Raft groups: the metadata group, its data group, and
	// those of which it is a witness.
	Replicas []Replica `json:"replicas"`
	// Migrations are those whose progress this node knows, as the master of a source or a target.
	Migrations []Migration `json:"migrations,omitempty"`

	// Verdict, Slots, Down and Findings are about the whole cluster, as far as this node knows.
	Verdict  Verdict          `json:"verdict"`
	Slots    Slots            `json:"slots"`
	Down     []slotmap.NodeID `json:"down,omitempty"`
	Findings []Finding        `json:"findings,omitempty"`
}

// Usage is what a node holds and does.
type Usage struct {
	Keys           int   `json:"keys"`
	MemoryBytes    int64 `json:"memory_bytes"`     // used_memory
	MaxMemoryBytes int64 `json:"max_memory_bytes"` // 0: no limit
	Clients        int   `json:"clients"`
	OpsPerSecond   int64 `json:"ops_per_second"`

	// Commands and CommandMicros count the commands and their time, as INFO commandstats does. They
	// begin anew with a restart and with CONFIG RESETSTAT.
	Commands      int64 `json:"commands"`
	CommandMicros int64 `json:"command_micros"`
	Errors        int64 `json:"errors"` // error replies

	// Commits and CommitMicros count the entries of writes that the node has committed as a master,
	// and their time from being proposed to being applied.
	Commits      int64 `json:"commits"`
	CommitMicros int64 `json:"commit_micros"`

	// CrossBatches and CrossAborts count the batches across masters that the node has run as their
	// coordinator, and given up.
	CrossBatches uint64 `json:"cross_batches,omitempty"`
	CrossAborts  uint64 `json:"cross_aborts,omitempty"`
}

// Refusals says why a node that is up does not serve its clients. It is zero if the node does, and
// in the reports of release 0.3.0.
type Refusals struct {
	// OOM says that the keys may not grow, and that none can be evicted. A replica tells so too,
	// though only a master refuses writes.
	OOM bool `json:"oom,omitempty"`
	// Busy says that a script has run for longer than busy-reply-threshold. ScriptMillis is the age
	// of the oldest one that runs.
	Busy         bool  `json:"busy,omitempty"`
	ScriptMillis int64 `json:"script_millis,omitempty"`
	MaxClients   int   `json:"max_clients,omitempty"`  // maxclients, if the node has that many
	PauseMillis  int64 `json:"pause_millis,omitempty"` // what is left of a CLIENT PAUSE
	// ShutPort is the plain standalone port, if it admits nobody because it would admit anybody.
	ShutPort int `json:"shut_port,omitempty"`
}

// Settings is what is judged of a node's configuration. It is zero in the reports of release 0.3.0.
type Settings struct {
	Single      bool   `json:"single,omitempty"`      // cluster-enabled no
	AppendFsync string `json:"appendfsync,omitempty"` // the one in force
	// PasswordDiffers says that a password in the configuration is not the cluster's.
	PasswordDiffers bool `json:"password_differs,omitempty"`
	// PasswordTag is equal on nodes with the same password; "" if the cluster has users. A survey
	// leaves it out.
	PasswordTag string `json:"password_tag,omitempty"`
	// OpenPorts take clients without TLS and password, while a TLS port demands certificates.
	OpenPorts []int `json:"open_ports,omitempty"`
	// Keys has the values of the directives about keys, by name. A survey leaves it out.
	Keys map[string]string `json:"keys,omitempty"`
}

// Disk is the state of a node's data directory.
type Disk struct {
	FreeBytes      int64 `json:"free_bytes"` // beyond the reserve; -1: unknown
	LogBytes       int64 `json:"log_bytes"`
	Full           bool  `json:"full,omitempty"`
	SnapshotFailed bool  `json:"snapshot_failed,omitempty"` // the latest one
	SetAsideStores int   `json:"set_aside_stores,omitempty"`
}

// Limit is the memory that a node's process may have, by its container or by GOMEMLIMIT.
type Limit struct {
	Bytes    uint64 `json:"bytes"`               // 0: no limit
	KeyBytes int64  `json:"key_bytes,omitempty"` // left for the keys; 0 if maxmemory fits into it
	Short    bool   `json:"short,omitempty"`     // the process is near it, whatever its keys take
}

// Certificate is one that a node shows to others.
type Certificate struct {
	Directive string    `json:"directive"` // tls-cert-file or tls-client-cert-file
	Expires   time.Time `json:"expires"`   // the earliest end in its chain
}

// Kind says what a member of a Raft group holds.
type Kind string

// The kinds of members.
const (
	KindMetadata Kind = "metadata"
	KindData     Kind = "data"
	KindWitness  Kind = "witness"
)

// Replica is a node's member of one Raft group, and the group as that member sees it.
type Replica struct {
	Kind    Kind            `json:"kind"`
	Group   slotmap.GroupID `json:"group,omitempty"`  // "" for the metadata group
	Leader  slotmap.NodeID  `json:"leader,omitempty"` // "" unknown
	Leading bool            `json:"leading,omitempty"`
	Term    uint64          `json:"term"`

	LastIndex    uint64 `json:"last_index"`
	CommitIndex  uint64 `json:"commit_index"`
	AppliedIndex uint64 `json:"applied_index"`

	// Members are those of Raft's configuration. Only the leader knows their lag.
	Members []Member `json:"members"`

	Pending string `json:"pending,omitempty"` // as raft_pending of INFO, without migrations
	Moving  bool   `json:"moving,omitempty"`  // keys of slots are on their way, to or from the group
	Advice  string `json:"advice,omitempty"`  // what to do, if the group waits for an operator
	Stalled bool   `json:"stalled,omitempty"` // a write to the disk hangs
	// SlowMillis is how long each of the latest writes to the log has taken at least, if that is too
	// long for cluster-node-timeout.
	SlowMillis int64 `json:"slow_millis,omitempty"`

	// Of the node's own data group only. INFO raft explains them.
	Held             uint64                     `json:"held,omitempty"`
	Mismatches       uint64                     `json:"mismatches,omitempty"`
	Panics           uint64                     `json:"panics,omitempty"`
	TimeAheadSeconds float64                    `json:"time_ahead_seconds,omitempty"`
	WrongClocks      map[slotmap.NodeID]float64 `json:"wrong_clocks,omitempty"` // seconds ahead
	// Indeterminate counts the requests of the last minute or two whose outcome stayed unknown.
	Indeterminate int64  `json:"indeterminate,omitempty"`
	Intent        Intent `json:"intent,omitzero"`
}

// Intent is a group's share of a batch across masters whose outcome it has yet to learn. It is zero
// if there is none.
type Intent struct {
	Anchor slotmap.GroupID `json:"anchor"` // the group that decides
	Slots  int             `json:"slots"`  // that wait for the outcome
	Millis int64           `json:"millis"` // since when
}

// Member is one member of a Raft group.
type Member struct {
	Node    slotmap.NodeID `json:"node"`
	Addr    string         `json:"addr,omitempty"` // "" if the map no longer has the node
	Voter   bool           `json:"voter"`
	Witness bool           `json:"witness,omitempty"`

	// Up says that the member takes part in its group. CaughtUp says that it also has what was
	// committed a moment ago.
	Up       bool `json:"up"`
	CaughtUp bool `json:"caught_up"`
	// Lag counts the entries that the member lacks; -1: unknown.
	Lag int64 `json:"lag"`
	// Lost says that the node has lost this member's data, and has another incarnation now.
	Lost bool `json:"lost,omitempty"`
	// Unreachable says that it is a follower which the reporting follower cannot call.
	Unreachable bool `json:"unreachable,omitempty"`
}

// Replica returns the node's member of a group, "" for the metadata group, or nil.
func (r *Report) Replica(group slotmap.GroupID) *Replica {
	for i := range r.Replicas {
		if r.Replicas[i].Group == group {
			return &r.Replicas[i]
		}
	}
	return nil
}

// HasMetadataLeader reports whether the node knows a leader of the metadata group.
func (r *Report) HasMetadataLeader() bool {
	meta := r.Replica("")
	return meta != nil && meta.Leader != ""
}

// Adopt copies into a report what a survey says of the whole cluster.
func (r *Report) Adopt(s *Survey) {
	r.Verdict, r.Slots, r.Findings = s.Verdict, s.Slots, s.Findings
	for _, n := range s.Nodes {
		if !n.Up {
			r.Down = append(r.Down, n.ID)
		}
	}
}
