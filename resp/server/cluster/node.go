package cluster

import (
	"context"
	"log/slog"
	"time"

	"github.com/redoubtdb/redoubt/resp/server/config"
	"github.com/redoubtdb/redoubt/shardgroup/timing"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Deps are what a Handler needs of its node. All are required.
type Deps struct {
	Config   *config.Live
	Topology Topology
	Group    Group
	Admin    Admin
	Inspect  Inspector
	Data     func() Data
	Log      *slog.Logger

	// SlotCost returns what the commands of a slot have cost on this node.
	SlotCost func(slot uint16) SlotCost

	// Background runs a function on a goroutine that the server owns. ctx ends with the server.
	Background func(run func(ctx context.Context))
}

// Topology is the cluster as this node knows it.
type Topology interface {
	Map() *slotmap.Map    // never nil
	Self() slotmap.NodeID // changes only with CLUSTER RESET HARD
	// Displaced reports whether a node of another cluster answers at n's address.
	Displaced(n *slotmap.Node) bool
	// AcceptsClients reports whether n is a master with slots whose client port is open, though it
	// is marked as failed.
	AcceptsClients(n *slotmap.Node) bool
	// Behind returns the nodes for which the cluster waits before its level rises.
	Behind() []slotmap.NodeID
}

// Group is this node's own data group as its Raft knows it.
type Group interface {
	Leading() bool          // this node leads it and serves its slots
	Leader() slotmap.NodeID // "" unknown
}

// Admin is everything that changes the cluster. An error whose text starts with an error code is
// what the client sees.
type Admin interface {
	Membership
	Recovery
	SlotAdmin
	MigrationAdmin
	EpochAdmin
}

// Membership changes who is in the cluster and in which role. A nil error answers OK.
type Membership interface {
	Meet(ctx context.Context, host string, port, busPort int) error
	Forget(ctx context.Context, id slotmap.NodeID) error
	Replicate(ctx context.Context, master slotmap.NodeID) error
	Failover(ctx context.Context, mode FailoverMode) error
	Reset(ctx context.Context, hard bool) error
}

// FailoverMode is the argument of CLUSTER FAILOVER.
type FailoverMode uint8

// The modes of CLUSTER FAILOVER.
const (
	FailoverGraceful FailoverMode = iota
	FailoverForce
	FailoverTakeover
)

// SlotAdmin gives slots to this node's group and takes them away.
type SlotAdmin interface {
	// AwaitLatestMap returns when this node's map has all changes that were committed before the
	// call, by any node.
	AwaitLatestMap(ctx context.Context) error
	// RefreshMap returns when this node's map is as new as the metadata leader's. As a rule that
	// takes one round trip and no commit.
	RefreshMap(ctx context.Context) error
	AddSlots(ctx context.Context, ranges []slotmap.Range) error
	DelSlots(ctx context.Context, ranges []slotmap.Range) error
	FlushSlots(ctx context.Context) error
}

// MigrationAdmin moves slots with their keys between groups. Which migrations there are, how far
// they are, and why one failed, stands in the map: slotmap.Map.Migrations. All of it may be asked
// of any node.
type MigrationAdmin interface {
	// StartMigrations begins all of the migrations or none, and returns their ids in the same
	// order. Slots, To and For count; From is found from the slots, which must have one owner in
	// each of them. The migrations go on by themselves.
	StartMigrations(ctx context.Context, list []slotmap.Migration) (ids []string, err error)
	// QueueSlots has slots moved like StartMigrations, together with others: see
	// slotmap.QueueSlots. version is that of the map by which the caller has decided.
	QueueSlots(ctx context.Context, g slotmap.Migration, version uint64) error
	// CancelMigrations gives migrations up: the source keeps the slots with their keys. One that is
	// over stays as it is.
	CancelMigrations(ctx context.Context, ids []string) error
	// PauseMigrations stops the copying of migrations, or lets it go on. One that is over stays as
	// it is.
	PauseMigrations(ctx context.Context, ids []string, paused bool) error
	// AwaitMigration returns when a migration is over, and says how it ended: see Phase and Why. If
	// it is done, the slots are the target's in this node's map.
	AwaitMigration(ctx context.Context, id string) (slotmap.Migration, error)
	// MigrationProgress returns how far the copying is. It is known on the nodes that lead the
	// source and the target; false: it is not known here.
	MigrationProgress(id string) (MigrationProgress, bool)
}

// MigrationProgress is how much of a migration's keys the target has.
type MigrationProgress struct {
	Keys  int    // that the target has
	Total int    // that the source had when it was last asked
	Bytes uint64 // sent so far, repetitions included
	Left  int    // keys that have changed since they were sent, and are to be sent again
	Rate  int64  // bytes in a second, lately

	Problem string // the latest step's error, or ""; known only at the target
}

// bytesLeft estimates how many bytes are still to be sent.
func (p MigrationProgress) bytesLeft() int64 {
	if p.Keys == 0 {
		return 0
	}
	return int64(float64(p.Bytes) / float64(p.Keys) * float64(max(p.Total-p.Keys, 0)+p.Left))
}

// secondsLeft estimates the remaining time, or returns -1 if it is unknown.
func (p MigrationProgress) secondsLeft() int64 {
	if p.Rate == 0 || p.Keys == 0 {
		return -1
	}
	return (p.bytesLeft() + p.Rate - 1) / p.Rate
}

// EpochAdmin serves the commands about epochs and the cluster config file.
type EpochAdmin interface {
	BumpEpoch(ctx context.Context) (epoch uint64, bumped bool, err error) // "BUMPED n" or "STILL n"
	SetConfigEpoch(ctx context.Context, epoch uint64) error
	SaveConfig(ctx context.Context) error
}

// Inspector shows what runs inside this node. All of it but Verify is cheap: it may be called for
// every INFO.
type Inspector interface {
	// the metadata group first, then the data group, then witnesses this node hosts
	Groups() []GroupStatus
	Verify(ctx context.Context) ([]VerifyResult, error)
	Links() []LinkInfo
	Health() Health
}

// Data looks into the keys and the replication of this node's own group, locally and without a
// quorum.
type Data interface {
	SlotKeys
	DataState
}

// SlotKeys is the part of Data that waits for the locks of slots.
type SlotKeys interface {
	CountKeysInSlot(database uint32, slot uint16) int
	BytesInSlot(slot uint16) int64 // approximate memory of its keys in all databases
	KeysInSlot(database uint32, slot uint16, n int) [][]byte
}

// DataState is the rest of Data.
type DataState interface {
	Keys() (keys, expires int)
	HasRoom(bytes int64) bool // whether the bytes fit into maxmemory, after eviction if need be
	Loading() bool            // whether it is a master of slots, and has not applied its log yet
	Replication() ReplicationStatus
}

// GroupKind says what a Raft group is for.
type GroupKind uint8

// The kinds of groups a node has members of.
const (
	GroupMeta GroupKind = iota
	GroupData
	GroupWitness
)

// GroupStatus is one Raft group as its local member sees it.
type GroupStatus struct {
	Kind          GroupKind
	ID            slotmap.GroupID // "" for the metadata group
	State         string          // leader, follower, candidate, stopped, sealed
	Leader        slotmap.NodeID  // "" unknown
	Term          uint64
	LastIndex     uint64 // newest entry in the log
	CommitIndex   uint64
	AppliedIndex  uint64 // newest entry in the state machine
	SnapshotIndex uint64
	LeaseValid    bool // leader only: reads are served without a message
	Members       []MemberStatus
	Activity      timing.Activity

	// Of the node's own data group only; the counts begin when the member is opened.
	TimeAhead  time.Duration // of the log time over the voters' clocks
	Compared   uint64        // the newest entry at which the members' states were compared
	Mismatches uint64        // comparisons that found a difference
	Held       uint64        // the entry before which the member is held, 0: it is not
	Panics     uint64        // commands that panicked

	WrongClocks map[slotmap.NodeID]float64 // seconds ahead of the median, of those that disagree

	// Pending is what still differs from the map (members, votes, leader, slots), "" when nothing
	// does. The node's own data group and the metadata group have it.
	Pending string
}

// MemberStatus is one member of a group, as the local member sees it.
type MemberStatus struct {
	Node        slotmap.NodeID
	ServerID    string // node id and incarnation
	Voter       bool
	Witness     bool
	Unreachable bool          // it follows a master together with this node, whose calls to it fail
	Matched     uint64        // leader only: newest entry it is known to hold
	LastContact time.Duration // leader only: since it last answered; negative: never
}

// ReplicationStatus is what ROLE and INFO replication print.
type ReplicationStatus struct {
	// Offset grows with each write, and is the same on every member at the same entry.
	Offset   uint64
	Leading  bool
	Leader   slotmap.NodeID
	LinkUp   bool          // replica: it hears the leader, and has become able to replace it
	NeverUp  bool          // replica: the link has not been up yet
	LastIO   time.Duration // replica: time since it last heard from the leader
	Syncing  bool          // replica: receiving a snapshot
	Replicas []ReplicaStatus
	ReplID   string // 40 hex digits
}

// ReplicaStatus is one data replica as its master sees it.
type ReplicaStatus struct {
	Node   slotmap.NodeID
	Offset uint64
	Lag    time.Duration // since its last answer
	Online bool
}

// VerifyResult is one member's digest of one group's state, for CLUSTER VERIFY.
type VerifyResult struct {
	Group  slotmap.GroupID
	Node   slotmap.NodeID
	Index  uint64 // the entry at which the digest was taken
	Digest uint64
	Err    string // why there is none
}

// LinkInfo is one connection of the cluster bus, for CLUSTER LINKS.
type LinkInfo struct {
	Outgoing        bool
	Node            slotmap.NodeID
	Created         time.Time
	SendBufferBytes int
}
