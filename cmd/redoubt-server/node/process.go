package node

import (
	"cmp"
	"context"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redoubtdb/redoubt/cmd/redoubt-server/bind"
	"github.com/redoubtdb/redoubt/metaraft/identity"
	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/resp/server/config"
	"github.com/redoubtdb/redoubt/shardgroup"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/shardgroup/migrate"
	"github.com/redoubtdb/redoubt/slotmap"
)

const (
	// adminTimeout bounds an administrative command.
	adminTimeout = 10 * time.Second
	// settleTimeout is how long a command waits for what usually follows within milliseconds:
	// ADDSLOTS, for example, until the slots are served.
	settleTimeout = 2 * time.Second
	// callTimeout bounds a call for which the other node may have to commit a change.
	callTimeout = 5 * time.Second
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

// process is what all parts of a node share: dependencies, configuration, goroutines and shutdown.
type process struct {
	dep    Deps
	log    *slog.Logger
	config *config.Live
	newest slotmap.Level // the highest level that this node knows
	run    string        // random id of this process, see nodeInfo.isCopy
	bus    *bus.Bus      // set while the node starts
	ports  *bind.Ports

	ctx      context.Context // ends with Stop
	cancel   context.CancelFunc
	wg       sync.WaitGroup
	failed   atomic.Pointer[error] // why the node cannot go on
	quit     chan struct{}
	quitOnce sync.Once

	appendFsync string // as at the start: a change holds from the next one on
}

func newProcess(d Deps, cfg *config.Live) *process {
	if d.Clock == nil {
		d.Clock = func() int64 { return time.Now().UnixMilli() }
	}
	p := &process{
		dep: d, log: d.Logger, config: cfg, newest: cmp.Or(d.Newest, slotmap.NewestLevel),
		run: identity.NewID(), appendFsync: cfg.Load().Storage.AppendFsync,
		quit: make(chan struct{}),
	}
	p.ctx, p.cancel = context.WithCancel(context.Background())
	return p
}

// Done is closed when the node wants to end: a client sent SHUTDOWN, or it failed.
func (p *process) Done() <-chan struct{} { return p.quit }

// end closes Done.
func (p *process) end() { p.quitOnce.Do(func() { close(p.quit) }) }

// Err is why the node failed; nil while it runs, and after SHUTDOWN.
func (p *process) Err() error {
	if err := p.failed.Load(); err != nil {
		return *err
	}
	return nil
}

// fail ends the node because of a fatal error.
func (p *process) fail(err error) {
	p.log.Error("this node cannot go on", "error", err)
	p.failed.CompareAndSwap(nil, &err)
	p.end()
}

// background runs f in a goroutine of the node, unless the node is stopping.
func (p *process) background(f func()) {
	if p.ctx.Err() == nil {
		p.wg.Go(f)
	}
}

// until polls for a condition; false means that ctx or the node ended first.
func (p *process) until(ctx context.Context, cond func() bool) bool {
	for !cond() {
		if p.ctx.Err() != nil || !sleep(ctx, pollInterval) {
			return false
		}
	}
	return true
}

// untilTimeout is until for a node time-out at most.
func (p *process) untilTimeout(ctx context.Context, cond func() bool) bool {
	ctx, cancel := context.WithTimeout(ctx, p.nodeTimeout())
	defer cancel()
	return p.until(ctx, cond)
}

// sleep waits for d; false means that ctx ended first.
func sleep(ctx context.Context, d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return true
	case <-ctx.Done():
		return false
	}
}

func (p *process) nodeTimeout() time.Duration { return p.config.Load().Cluster.NodeTimeout }

// requestTimeout is how long a command may wait for consensus before its outcome
// counts as unknown: some elections long.
func (p *process) requestTimeout() time.Duration { return max(5*p.nodeTimeout(), 5*time.Second) }

// contactTimeout bounds a call on a new connection, which takes four round trips with a password.
// It stays short, since some callers try one dead address after the other.
func (p *process) contactTimeout() time.Duration {
	return min(max(p.nodeTimeout(), time.Second), 3*time.Second)
}

func (p *process) busyAfter() time.Duration { return p.config.Load().Clients.BusyAfter }

func (p *process) migrationBytes() int64 { return p.config.Load().Raft.MigrationBytes }

func (p *process) readConsistency() shardgroup.ReadConsistency {
	if p.config.Load().Raft.ReadConsistency == "lease" {
		return shardgroup.ReadLease
	}
	return shardgroup.ReadQuorum
}

func (p *process) staleReplicaReads() bool {
	return p.config.Load().Raft.ReplicaReadConsistency == "stale"
}

// syncs reports whether data groups sync their logs before they acknowledge.
func (p *process) syncs() bool { return p.appendFsync == "always" }

// diskRoom is persistence.SpaceReporter.Room, for any storage.
func (p *process) diskRoom() int64 {
	if t, ok := p.dep.Storage.(persistence.SpaceReporter); ok {
		return t.Room()
	}
	return persistence.UnlimitedRoom
}

// busy admits one worker at a time.
type busy struct{ on atomic.Bool }

// start reports whether the caller is admitted. Then it has to call finish.
func (b *busy) start() bool { return b.on.CompareAndSwap(false, true) }

// finish admits the next worker.
func (b *busy) finish() { b.on.Store(false) }

// isOn reports whether a worker is admitted.
func (b *busy) isOn() bool { return b.on.Load() }

// lock is a mutex that may be held while waiting for a network or a disk. It is a channel because
// virtual time (testing/synctest) does not advance while a goroutine waits for a sync.Mutex.
type lock chan struct{}

func newLock() lock { return make(lock, 1) }

func (l lock) lock()   { l <- struct{}{} }
func (l lock) unlock() { <-l }

// dialForDeadline returns the context for one call to addr. It measures the round trip by dialing,
// so that a distant node gets the time that it needs, and a silent address costs only timeout. If
// that fails, the context has ended.
func (p *process) dialForDeadline(
	addr string, timeout time.Duration,
) (context.Context, context.CancelFunc) {
	const maxRoundTrips = 8 // of a call on a new connection, with TLS
	dialing, stop := context.WithTimeout(p.ctx, timeout)
	defer stop()
	began := time.Now()
	c, err := p.dep.Bus.Dial(dialing, addr)
	if err != nil {
		return dialing, stop
	}
	_ = c.Close()
	return context.WithTimeout(p.ctx, timeout+maxRoundTrips*time.Since(began))
}

// password is what this node and one that is to join prove to each other.
func (p *process) password() string {
	s := p.config.Load().Security
	if s.MasterAuth != "" {
		return s.MasterAuth
	}
	return s.RequirePass
}

// callAll runs call for all peers at once, and waits for it.
func callAll[Peer any](peers []Peer, call func(Peer)) {
	var wg sync.WaitGroup
	for _, peer := range peers {
		wg.Go(func() { call(peer) })
	}
	wg.Wait()
}
