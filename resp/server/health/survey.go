package health

import (
	"time"

	"github.com/redoubtdb/redoubt/slotmap"
)

// Verdict is how a cluster is doing. It is also the exit status of redoubt-cluster status.
type Verdict int

// The verdicts.
const (
	Healthy  Verdict = 0
	Degraded Verdict = 1 // it serves, but cannot lose a node or a machine, or needs attention
	Down     Verdict = 2 // slots are not served
)

// String returns "healthy", "degraded" or "down".
func (v Verdict) String() string {
	switch v {
	case Healthy:
		return "healthy"
	case Degraded:
		return "degraded"
	}
	return "down"
}

// Survey is the whole cluster as one node, the observer, has found it. It is the answer of CLUSTER
// HEALTH. Its texts contain zones and hostnames as users have set them.
type Survey struct {
	Verdict  Verdict   `json:"verdict"`
	Summary  string    `json:"summary"`  // one line, without the verdict's word
	Findings []Finding `json:"findings"` // the worst first

	// Settled says that every node is up and has caught up, and every group has a leader and all
	// its votes, so that the next node of a rolling restart may be stopped. Unsettled lists what
	// is missing. Migrations, placement and other findings do not count.
	Settled   bool     `json:"settled"`
	Unsettled []string `json:"unsettled,omitempty"`

	Cluster    string         `json:"cluster"` // its id
	Level      slotmap.Level  `json:"level"`
	MapVersion uint64         `json:"map_version"`
	Observer   slotmap.NodeID `json:"observer"`
	Time       time.Time      `json:"time"`

	Slots      Slots       `json:"slots"`
	Nodes      []Node      `json:"nodes"`  // by zone, machine and port
	Groups     []Group     `json:"groups"` // by first slot; those without slots last
	Metadata   Group       `json:"metadata"`
	Migrations []Migration `json:"migrations,omitempty"` // those under way
	Across     Across      `json:"across,omitzero"`

	// Forgotten are the nodes that have left within the last minute.
	Forgotten []Node `json:"forgotten,omitempty"`
}

// Slots counts slots. The three numbers add up to 16384.
type Slots struct {
	Served     int `json:"served"`
	Down       int `json:"down"`
	Unassigned int `json:"unassigned"`
}

// Across sums up the work across masters, of the nodes that answer and since they have started.
type Across struct {
	Batches      uint64 `json:"batches"`
	Aborts       uint64 `json:"aborts"`
	PendingSlots int    `json:"pending_slots"` // now, at the masters
}

// Role is a node's part in its data group.
type Role string

// The roles.
const (
	RoleMaster  Role = "master" // it leads; or nobody does, and the map names it
	RoleReplica Role = "replica"
)

// Node is one node of a survey.
type Node struct {
	ID       slotmap.NodeID  `json:"id"`
	Addr     string          `json:"addr"`               // HOST:PORT for clients
	TLSAddr  string          `json:"tls_addr,omitempty"` // the same with its TLS port, if it has one
	BusPort  int             `json:"bus_port"`           // at the host of Addr
	Hostname string          `json:"hostname,omitempty"`
	Machine  string          `json:"machine"` // the host of Addr
	Zone     string          `json:"zone,omitempty"`
	Group    slotmap.GroupID `json:"group,omitempty"`
	Role     Role            `json:"role"`

	Up      bool `json:"up"`                // it has answered the observer
	Failed  bool `json:"failed,omitempty"`  // the map's mark, which is stale without a leader
	Leaving bool `json:"leaving,omitempty"` // it is being forgotten

	// Report is nil if the node is not up, or runs release 0.2.0. It lacks the findings, which are
	// in the survey's, and the members of groups.
	Report *Report `json:"report,omitempty"`
}

// Group is one Raft group of a survey.
type Group struct {
	ID        slotmap.GroupID `json:"id,omitempty"` // "" for the metadata group
	Slots     []slotmap.Range `json:"slots,omitempty"`
	SlotCount int             `json:"slot_count"`
	Keys      int             `json:"keys"` // at its leader

	Leader  slotmap.NodeID `json:"leader,omitempty"` // who really leads; "" nobody
	Term    uint64         `json:"term"`
	Members []Member       `json:"members"` // the leader first, witnesses last

	Voters   int `json:"voters"`
	VotersUp int `json:"voters_up"`
	// Verdict is Down if clients are not served, and Degraded if the group cannot lose a node or a
	// machine, or a member is down.
	Verdict Verdict `json:"verdict"`
}

// Migration is a move of slots that is under way.
type Migration struct {
	ID     string                 `json:"id"`
	Slots  []slotmap.Range        `json:"slots"`
	From   slotmap.GroupID        `json:"from"`
	To     slotmap.GroupID        `json:"to"`
	Phase  slotmap.MigrationPhase `json:"phase"`
	Paused bool                   `json:"paused,omitempty"`

	// The progress is zero if it is unknown.
	Keys           int    `json:"keys"`       // that the target has
	TotalKeys      int    `json:"total_keys"` // that the source has
	Bytes          uint64 `json:"bytes"`      // sent so far
	BytesPerSecond int64  `json:"bytes_per_second"`
	Problem        string `json:"problem,omitempty"` // the error of the latest step
}

// Node returns a node, or nil.
func (s *Survey) Node(id slotmap.NodeID) *Node {
	for i := range s.Nodes {
		if s.Nodes[i].ID == id {
			return &s.Nodes[i]
		}
	}
	return nil
}

// Group returns a data group, or nil.
func (s *Survey) Group(id slotmap.GroupID) *Group {
	for i := range s.Groups {
		if s.Groups[i].ID == id {
			return &s.Groups[i]
		}
	}
	return nil
}

// Event is something that a node has seen happen.
type Event struct {
	Time  time.Time `json:"time"`
	Level Level     `json:"level"`
	Code  Code      `json:"code,omitempty"` // of a finding that has begun or ended
	Text  string    `json:"text"`

	// Replaced is the former master, if the event is that another node has taken over.
	Replaced slotmap.NodeID `json:"replaced,omitempty"`
}
