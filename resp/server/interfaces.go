package server

import (
	"context"
	"errors"
	"io"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/resp/server/cluster"
	"github.com/redoubtdb/redoubt/resp/server/config"
	"github.com/redoubtdb/redoubt/resp/server/info"
	"github.com/redoubtdb/redoubt/slotmap"
)

// What the frontend needs of the node around it. The composition root implements all of it; errors
// that reach a client carry the text the client sees (an error code word first: "ERR ...").

// Shard is this node's own data group.
type Shard interface {
	Submitter
	Preparer
	Peeker
	Scripts
	Memory
	Gates
	CutDetector

	// Do runs the request's writes through the group's log, and the ops after them, in order. It
	// blocks.
	//   nil                every op is answered into r.W
	//   ErrNotRun          wrapped: certainly nothing of it ran, r.W is as it was
	//   ErrBusy            wrapped: the same, because of a script
	//   ErrDismissed       the same, because r.Dismissed reported true
	//   ErrNoSpace         wrapped: the same, for want of space on the disks
	//   ErrIndeterminate   wrapped: outcome unknown; r, r.W and all memory of its ops belong to Do
	//                      for ever
	// Any other error counts as ErrIndeterminate.
	Do(ctx context.Context, r *fsm.Request) error
	// Read answers one read-only op into w, linearizably unless the operator chose otherwise. An
	// error is ErrNotRun or ErrNotOwned, and then nothing was written.
	Read(ctx context.Context, op *fsm.Op, w *resp.Writer, o ReadOptions) error
	// Watch says what WATCH has to compare at EXEC. Errors as Read.
	Watch(ctx context.Context, database uint32, key []byte) (fsm.Watch, error)
	// WatchWhole also notices changes that WATCH ignores.
	WatchWhole(ctx context.Context, database uint32, key []byte) (fsm.Watch, error)
	// Leading reports whether this node leads its group: it serves the group's slots.
	Leading() bool
	// Leader is the group's leader as far as this node can tell; "" when unknown.
	Leader() slotmap.NodeID
	// Held reports whether this node applies nothing, since it dies again and again at an entry.
	Held() bool
}

// Proxy runs the ops of standalone ports, and those across masters, at the masters of their keys.
// It waits through failovers and migrations, for standalone-timeout at most.
type Proxy interface {
	// Submit answers every op of each request into r.W, in order, reads included, and sets the
	// offsets of its Places. Then it calls tell[i](nil), from any goroutine, maybe before Submit
	// returns. It never blocks, keeps neither slice, and keeps nothing of a request once it has told.
	//
	// What goes wrong is an error reply in the op's place; r.Refuse is never called. An op may
	// have the keys of several groups. A request with r.Waiting behaves as at the local group, but
	// never ends by EndMoved or EndNewTerm.
	Submit(requests []*fsm.Request, tell []func(err error))
	// Watch is Shard.Watch at the master of the key. An error has the text that the client sees.
	Watch(ctx context.Context, database uint32, key []byte) (fsm.Watch, error)
	// Unwatch ends watches that no EXEC is going to compare. It never blocks.
	Unwatch(watches []fsm.Watch)
	// Call runs a named handler at the present master of a group. It may run more than once.
	Call(ctx context.Context, group slotmap.GroupID, name string, body []byte) ([]byte, error)
	// Handle registers a handler for Call.
	Handle(name string, h CallHandler)
}

// Submitter is the part of a Shard that accepts requests asynchronously.
type Submitter interface {
	// Submit is Do for several requests at once, which become one entry if they can. tell[i] is
	// called once with what became of requests[i], from any goroutine, maybe before Submit returns.
	// Submit keeps neither slice. ctx ends when the server does.
	Submit(ctx context.Context, requests []*fsm.Request, tell []func(err error))
	// Outcome returns what Do would have returned, for an error that tell was called with.
	Outcome(err error) error
}

// Preparer is the part of a Shard that can do most of a write's work before the write.
type Preparer interface {
	// TakesLong reports whether a write would keep others waiting, unless it is prepared.
	TakesLong(op *fsm.Op) bool
	// Prepare returns when the write will be quick, or cannot be made so. It keeps nothing of op.
	// It calls reserve, once at most, if other writes to its keys have to wait for that.
	Prepare(ctx context.Context, op *fsm.Op, reserve func())
}

// Scripts is the part of a Shard that reports which script it runs, and can end it.
type Scripts interface {
	Busy() bool       // a script has been running for longer than busy-reply-threshold
	KillScript() bool // ends and undoes a script that takes long; false: there is none
	// RunningScript returns the command whose script is running, and for how long; nil: none.
	RunningScript() (command [][]byte, since time.Duration)
}

// Memory is the part of a Shard that keeps to maxmemory.
type Memory interface {
	// OOM returns the error for commands that need memory, "" unless they have to be refused.
	OOM() string
}

// Gates is the part of a Shard that reports whether its group has begun to serve a slot that the
// map gives to it.
type Gates interface {
	Opened(slot uint16) bool
	Empty(slot uint16) bool // has no keys here, in any database
}

// CutDetector is the part of a Shard that can tell a broken link to its master from a failover.
type CutDetector interface {
	// LeaderUnreachable reports whether Leader names a node that this one has not heard for long.
	LeaderUnreachable() bool
}

// Peers are the other nodes of the cluster.
type Peers interface {
	// Publish sends a message to the other nodes. A sharded one goes to the members of its slot's
	// group, and to the nodes that want it. It does not wait, and keeps neither channel nor message.
	Publish(sharded bool, channel, message []byte)
	// WantShardMessages makes the other nodes send all sharded messages here, for some seconds.
	WantShardMessages(ctx context.Context)
	// Ask runs a named handler on all other nodes, and returns the answers that come within half a
	// second. It does not wait for a node that is known to be silent.
	Ask(ctx context.Context, name string, body []byte) (answers [][]byte)
	// Handle registers a handler for Ask.
	Handle(name string, h CallHandler)
}

// ReadOptions say how a read may be served.
type ReadOptions struct {
	// Replica: by this node, although it does not lead. The client has sent READONLY, or the
	// command has no key.
	Replica bool
	// ReadIndex caches the read index that a replica obtained for earlier reads. It may be nil.
	ReadIndex *ReadIndex
}

// ReadIndex is the read index that a replica got from its master. It is valid for all reads that
// had arrived when the replica asked.
type ReadIndex struct {
	// Member identifies the member that asked, 0: none did. A pointer would keep the keys of a
	// closed member in memory for as long as the client is idle.
	Member uint64
	Index  uint64 // of the log
}

// Topology is the cluster as this node knows it.
type Topology interface {
	cluster.Topology
	MetaLeader() slotmap.NodeID // leader of the metadata group; "" unknown
	Changed() <-chan struct{}   // closed when there is a newer map than at the time of the call
}

// Admin is everything that changes the cluster or the process.
type Admin interface {
	cluster.Admin
	Process
	Debugger
	DataWriter
	Backups
	Announcer
	ConfigFile
	UserFile
	UserChanger
	PauseChanger
	LibraryChanger
}

// Process serves the commands about the process and its disk.
type Process interface {
	// Shutdown returns once the stop has begun.
	Shutdown(ctx context.Context, o ShutdownOptions) error
	// Save takes a snapshot now.
	Save(ctx context.Context) error
	// BackgroundSave returns once it has begun, or an error. ErrScheduled: it begins when the
	// rewrite that is under way has ended, if it may wait for that.
	BackgroundSave(ctx context.Context, mayWait bool) error
	// BackgroundRewrite is the same, and makes the log as short as it can be.
	BackgroundRewrite(ctx context.Context) error
	// Sleep is DEBUG SLEEP: the whole node stands still, Raft included.
	Sleep(ctx context.Context, d time.Duration)
}

// ShutdownOptions are the modifiers of SHUTDOWN.
type ShutdownOptions struct {
	NoSave, Save, Now, Force, Abort bool
}

// Debugger serves subcommands of DEBUG that reach into the node.
type Debugger interface {
	// SetActiveExpire sets whether expired keys are deleted at once, or stay hidden for a while.
	SetActiveExpire(on bool)
	// Reload writes the data as a snapshot, reads that as a restart would, and compares the two.
	Reload(ctx context.Context) error
}

// DataWriter writes this node's data as an RDB file: all that was acknowledged before the call, as
// of one moment.
type DataWriter interface {
	WriteData(ctx context.Context, w io.Writer) error
}

// Backups serves CLUSTER BACKUP.
type Backups interface {
	// BeginBackup freezes all groups at one moment, and describes that in JSON. It pauses writes for
	// limit at most, 0 for the default. users count if the map has none. The backup ends with ctx.
	BeginBackup(ctx context.Context, limit time.Duration, users []*slotmap.User) ([]byte, error)
	// ReadBackup returns the next piece of one of a backup's files, and nothing at its end.
	ReadBackup(ctx context.Context, id string, file int) ([]byte, error)
}

// Announcer tells the cluster under which addresses this node wants to be known (CONFIG SET
// cluster-announce-...). It returns once the map has them, or why it can't. A new bus address may
// be accepted before the map has it.
type Announcer interface {
	Announce(ctx context.Context, a config.Announce) error
}

// ConfigFile is the file that the node was started with, for CONFIG REWRITE. Writing replaces it
// atomically.
type ConfigFile interface {
	ReadConfigFile() ([]byte, error)
	WriteConfigFile(content []byte) error
}

// UserFile is the file that aclfile names. Writing replaces it atomically.
type UserFile interface {
	ReadUserFile() ([]byte, error)
	WriteUserFile(content []byte) error
}

// UserChanger changes the users of the cluster's map. It returns once this node has the new map.
type UserChanger interface {
	ChangeUsers(ctx context.Context, c slotmap.Change) error
}

// PauseChanger changes the pauses of expiry in the map. It returns once this node has the new map.
type PauseChanger interface {
	ChangePause(ctx context.Context, c slotmap.Change) error
}

// LibraryChanger changes the cluster's libraries of functions. It returns once the map has the
// change.
type LibraryChanger interface {
	ChangeLibraries(ctx context.Context, c slotmap.Change) error
}

// Inspector shows what runs inside this node. All of it is cheap: it may be called for every INFO.
type Inspector interface {
	cluster.Inspector
	Data() DataInspector           // this node's own data group
	Persistence() info.Persistence // snapshots and log, for INFO persistence
}

// DataInspector looks into the keys and the replication of this node's own group, locally and
// without a quorum.
type DataInspector interface {
	cluster.Data
	SyncWaiter
	Databases() []info.Database // those that have keys, by number
	Stats() KeyStats
	// WaitReplicas returns how many replicas hold everything committed before the call, once they
	// are n or ctx is over. ErrNotMaster: another node leads by now.
	WaitReplicas(ctx context.Context, n int) (int, error)
}

// SyncWaiter is what WAITAOF needs.
type SyncWaiter interface {
	// StateID changes whenever this node's keys are replaced, which may drop acknowledged writes.
	StateID() uint64
	// WaitSynced returns how many disks hold everything committed before the call, once they cover
	// want or ctx is over. ErrNotMaster: another node leads by now, or state is not the StateID.
	WaitSynced(ctx context.Context, state uint64, want Copies) (Copies, error)
}

// Copies counts the nodes that have a write: this one (0 or 1), and its replicas.
type Copies struct{ Local, Replicas int }

// Covers reports whether both numbers are as high as those wanted.
func (c Copies) Covers(want Copies) bool {
	return c.Local >= want.Local && c.Replicas >= want.Replicas
}

// KeyStats counts keys since the process was started.
type KeyStats struct {
	Hits, Misses uint64 // key lookups by clients' reads
	Expired      uint64
	Evicted      uint64
	Bytes        int64 // current memory use of the keys
	Loaded       int64 // from the last snapshot that was loaded
	Expiry       fsm.Expiry
	Pause        fsm.Pause // of expiry, as the group's log has it

	ExpiredFields uint64 // of hashes

	// For how long the keys have taken more than maxmemory: in all, and since they last took less.
	ExcessNanos, CurrentExcessNanos int64
}

// Outcomes of calls of a Shard and a DataInspector.
var (
	// ErrNotRun is returned when a request certainly did not run and never will.
	ErrNotRun = errors.New("not run")
	// ErrNoSpace is returned when a request certainly did not run, because the disks have no room
	// for its writes.
	ErrNoSpace = errors.New("no space for writes")
	// ErrBusy is returned when a request certainly did not run, because a script has been running
	// for too long.
	ErrBusy = errors.New("a script is running")
	// ErrDismissed is returned when a request certainly did not run, because its client is being
	// closed (fsm.Request.Dismissed).
	ErrDismissed = errors.New("the client is being closed")
	// ErrIndeterminate is returned when it is unknown whether a request ran or will run.
	ErrIndeterminate = errors.New("outcome unknown")
	// ErrNotMaster is returned when this node is no master any more.
	ErrNotMaster = errors.New("not a master any more")
	// ErrNotOwned is returned when the state machine does not own the slot of a read.
	ErrNotOwned = errors.New("slot not owned")
)

// Errors of the server itself.
var (
	// ErrClosed is returned by Serve after Close.
	ErrClosed = errors.New("server closed")

	// errOutputLimit ends a connection whose client does not read its replies.
	errOutputLimit = errors.New("output buffer limit")
	// errIdle ends a connection whose client did nothing for the configured time.
	errIdle = errors.New("idle")
	// errQueryLimit ends a connection whose client sends a request that is too long.
	errQueryLimit = errors.New("query buffer limit")
)
