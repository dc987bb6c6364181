package process

import (
	"cmp"
	"context"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/resp/server/bind"
	"github.com/redoubtdb/redoubt/resp/server/config"
	"github.com/redoubtdb/redoubt/shardgroup"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/shardgroup/migrate"
	"github.com/redoubtdb/redoubt/slotmap"
)

const (
	// AdminTimeout bounds an administrative command.
	AdminTimeout = 10 * time.Second
	// SettleTimeout is how long a command waits for what usually follows within milliseconds:
	// ADDSLOTS, for example, until the slots are served.
	SettleTimeout = 2 * time.Second
	// CallTimeout bounds a call for which the other node may have to commit a change.
	CallTimeout = 5 * time.Second
	// pollInterval is how often a command looks whether what it asked for has happened.
	pollInterval = 10 * time.Millisecond
)

// Deps is what a node takes from the world around it.
type Deps struct {
	Storage persistence.Storage // owned by the node from Start on
	Bus     bus.Network
	Listen  func(addr string) (net.Listener, error) // for clients
	Logger  *slog.Logger
	Clock   func() int64 // the wall clock in ms since 1970, nil: the machine's

	// RedisDir is where a new node looks for the files of a redis-server; "": nowhere.
	RedisDir string

	LeaseClock func() time.Time // for simulations: see replica.Deps

	// AwaitGC waits while the process collects garbage; migrations call it between their pieces. If
	// it is nil they do not wait, which suits simulations: a collection may take any amount of
	// virtual time.
	AwaitGC func(context.Context)

	// CountLong, if set, is called with 1 before a long command, and with -1 after it.
	CountLong func(more int)

	// Newest is for tests: the highest level that this node knows, as if its build were older; 0:
	// all that the build knows.
	Newest slotmap.Level

	// Applying is for tests: it is called before a data member of this node applies an entry, and
	// may end the node.
	Applying func(entry []byte)

	// Probe is for tests: it takes part in the migrations from and to this node's group.
	Probe migrate.Probe
}

// Process is what all parts of a node share: dependencies, configuration, goroutines and shutdown.
type Process struct {
	Deps   Deps
	Log    *slog.Logger
	Config *config.Live
	Newest slotmap.Level // the highest level that this node knows
	Bus    *bus.Bus      // set while the node starts
	Ports  *bind.Ports

	Ctx        context.Context // ends with Stop
	Cancel     context.CancelFunc
	Goroutines sync.WaitGroup
	failed     atomic.Pointer[error] // why the node cannot go on
	quit       chan struct{}
	quitOnce   sync.Once

	AppendFsync string // as at the start: a change holds from the next one on
}

// New returns a process without a bus or ports.
func New(d Deps, cfg *config.Live) *Process {
	if d.Clock == nil {
		d.Clock = func() int64 { return time.Now().UnixMilli() }
	}
	p := &Process{
		Deps: d, Log: d.Logger, Config: cfg, Newest: cmp.Or(d.Newest, slotmap.NewestLevel),
		AppendFsync: cfg.Load().Storage.AppendFsync, quit: make(chan struct{}),
	}
	p.Ctx, p.Cancel = context.WithCancel(context.Background())
	return p
}

// Done is closed when the node wants to end: a client sent SHUTDOWN, or it failed.
func (p *Process) Done() <-chan struct{} { return p.quit }

// End closes Done.
func (p *Process) End() { p.quitOnce.Do(func() { close(p.quit) }) }

// Err is why the node failed; nil while it runs, and after SHUTDOWN.
func (p *Process) Err() error {
	if err := p.failed.Load(); err != nil {
		return *err
	}
	return nil
}

// Fail ends the node because of a fatal error.
func (p *Process) Fail(err error) {
	p.Log.Error("this node cannot go on", "error", err)
	p.failed.CompareAndSwap(nil, &err)
	p.End()
}

// Background runs f in a goroutine of the node, unless the node is stopping.
func (p *Process) Background(f func()) {
	if p.Ctx.Err() == nil {
		p.Goroutines.Go(f)
	}
}

// Until polls for a condition; false means that ctx or the node ended first.
func (p *Process) Until(ctx context.Context, cond func() bool) bool {
	for !cond() {
		if p.Ctx.Err() != nil || !Sleep(ctx, pollInterval) {
			return false
		}
	}
	return true
}

// UntilTimeout is Until for a node time-out at most.
func (p *Process) UntilTimeout(ctx context.Context, cond func() bool) bool {
	ctx, cancel := context.WithTimeout(ctx, p.NodeTimeout())
	defer cancel()
	return p.Until(ctx, cond)
}

// NodeTimeout is cluster-node-timeout.
func (p *Process) NodeTimeout() time.Duration { return p.Config.Load().Cluster.NodeTimeout }

// RequestTimeout is how long a command may wait for consensus before its outcome
// counts as unknown: some elections long.
func (p *Process) RequestTimeout() time.Duration { return max(5*p.NodeTimeout(), 5*time.Second) }

// ContactTimeout bounds a call on a new connection, which takes four round trips with a password.
// It stays short, since some callers try one dead address after the other.
func (p *Process) ContactTimeout() time.Duration {
	return min(max(p.NodeTimeout(), time.Second), 3*time.Second)
}

// BusyAfter is how long a script runs before other clients are answered BUSY.
func (p *Process) BusyAfter() time.Duration { return p.Config.Load().Clients.BusyAfter }

// MigrationBytes is shardgroup.Options.MigrationBytes, as configured now.
func (p *Process) MigrationBytes() int64 { return p.Config.Load().Raft.MigrationBytes }

// ReadConsistency is how a master proves that it still leads when it reads.
func (p *Process) ReadConsistency() shardgroup.ReadConsistency {
	if p.Config.Load().Raft.ReadConsistency == "lease" {
		return shardgroup.ReadLease
	}
	return shardgroup.ReadQuorum
}

// StaleReplicaReads reports whether replicas answer reads without asking their master.
func (p *Process) StaleReplicaReads() bool {
	return p.Config.Load().Raft.ReplicaReadConsistency == "stale"
}

// Syncs reports whether data groups sync their logs before they acknowledge.
func (p *Process) Syncs() bool { return p.AppendFsync == "always" }

// FreeSpace is persistence.SpaceReporter.FreeSpace, for any storage.
func (p *Process) FreeSpace() int64 {
	if t, ok := p.Deps.Storage.(persistence.SpaceReporter); ok {
		return t.FreeSpace()
	}
	return persistence.UnlimitedSpace
}

// Password is what this node and one that is to join prove to each other.
func (p *Process) Password() string {
	s := p.Config.Load().Security
	if s.MasterAuth != "" {
		return s.MasterAuth
	}
	return s.RequirePass
}
