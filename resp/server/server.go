// Package server is the frontend: it takes client connections, parses their commands, passes each
// through an ordered list of checks and hands it to this node's data group or runs it itself.
//
// Not its job: Raft, the state machine, and changing the cluster. It declares the small interfaces
// it needs (interfaces.go) and the composition root implements them.
//
// Invariants:
//   - Replies leave in the order of the commands of a connection, one reply a command.
//   - A write is answered by what the group's log says of it: done, certainly not run (then a
//     redirection or TRYAGAIN or CLUSTERDOWN), or INDETERMINATE. A word that makes clients retry
//     never stands for a write that may have run, nor in a pipeline of which something has run
//     (refusals.go).
//   - A request with unknown outcome keeps its memory: the connection goes on with fresh buffers.
//   - Every goroutine belongs to the Server and is gone when Close returns.
//
// The way of a command: conn.go reads and parses, dispatch.go passes it through the checks and
// chooses who runs it, routing.go says whether it runs on this node, pipeline.go gathers writes and
// the commands after them into one request, reads.go answers what is only read. output.go tells how
// replies and all else get to the client, waiting.go what becomes of commands that wait, and
// standalone.go and sentinel.go what differs on those ports.
package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp/processors"
	"github.com/redoubtdb/redoubt/resp/server/acl"
	"github.com/redoubtdb/redoubt/resp/server/certs"
	"github.com/redoubtdb/redoubt/resp/server/cluster"
	"github.com/redoubtdb/redoubt/resp/server/config"
	"github.com/redoubtdb/redoubt/resp/server/info"
	"github.com/redoubtdb/redoubt/resp/server/measure"
	"github.com/redoubtdb/redoubt/resp/server/poll"
	"github.com/redoubtdb/redoubt/resp/server/pubsub"
	"github.com/redoubtdb/redoubt/resp/server/scripts"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Limits on closing.
const (
	closeGraceSeconds      = 2 // how long Close lets commands in flight finish
	writeOnCloseGraceMilli = 1000
	lastRepliesSeconds     = 60
)

// Deps are what a Server is made of. All but Passwords, Dial, Time, Contact and Proxy are required.
type Deps struct {
	Config   *config.Live
	Topology Topology
	Shard    Shard
	Admin    Admin
	Inspect  Inspector
	Peers    Peers
	Events   *fsm.Events     // of the state machine; the Server becomes their listener
	Specs    []*command.Spec // the commands the state machine runs (families command and lua)
	Scripts  scripts.Engine
	Log      *slog.Logger

	Proxy      Proxy                  // for standalone ports, and ops across masters
	ProxyStats func() info.Forwarding // may be nil

	Databases  func() int  // how many databases clients may use
	CrossSlots func() bool // whether the keys of a command may stand in several slots

	// KeptUsers returns the users of the last cluster with users that this node has left. They are
	// there before the map of the lone node is shown.
	KeptUsers func() []*slotmap.User
	Passwords PasswordMemory // nil: no start takes the configuration's password for changed

	Dial Dialer // connects to other servers, for MIGRATE; nil: over TCP

	// Time corrects a reading of the wall clock, in ms since 1970, for TIME; nil: it is right.
	Time func(wall int64) int64

	// Contact is required for a Sentinel port.
	Contact Contact

	Loading func() Loading // nil: always Loaded
}

// Dialer connects to host:port.
type Dialer func(ctx context.Context, addr string) (net.Conn, error)

// Server is the frontend of one node.
type Server struct {
	cfg        *config.Live
	topology   Topology
	shard      Shard
	proxy      Proxy
	proxyStats func() info.Forwarding
	loop       *loop // serves connections that need no goroutine
	hangups    hangups
	admin      Admin
	inspect    Inspector
	cluster    *cluster.Handler // of CLUSTER
	log        *slog.Logger
	stats      *Stats
	history    measure.History
	started    time.Time

	table            *command.Table // every command, the frontend's too
	fronts           map[*command.Spec]*front
	checks           []check
	standaloneChecks []check
	scripts          *scripts.Handler
	scriptCalls      scriptCalls
	scriptsDebug     atomic.Bool // see DEBUG SET-DISABLE-DENY-SCRIPTS
	pause            pause
	reserved         atomic.Pointer[reservation] // nil: no long write keeps others from its keys
	computing        processors.Long             // for commands that compute
	compiling        processors.Long             // for scripts
	matching         processors.Long             // for PUBSUB CHANNELS (activeChannels)
	publishing       processors.Long             // for messages with many subscribers
	rounds           processors.Short            // for connections with their own goroutine (loop.go)
	executing        processors.Short            // for long transactions (Conn.paceExec)
	handshakes       *processors.Long            // for TLS (tls.go)
	syncs            permits                     // for files of SYNC (replication.go)
	migrations       permits                     // one MIGRATE to another server at a time
	rewriting        permits                     // one CONFIG REWRITE or ACL SAVE at a time
	queues           sync.Pool                   // unused *shortQueue values (multi.go)
	monitors         monitors
	hub              *pubsub.Hub[*Conn] // who listens to which channels (publish.go)
	sentinel         sentinelPort
	peers            Peers
	dialer           Dialer

	events      *fsm.Events // see events.go
	undelivered undelivered
	notified    atomic.Pointer[notified]
	tracked     trackers               // of the cluster port (tracking.go)
	remote      remote                 // see calls.go
	updating    sync.Mutex             // serializes updateWanted
	masters     sharedWait             // for the group to have a master that is known
	settling    sharedWait             // for hand-overs to finish: see awaitKeys
	seen        atomic.Pointer[routes] // of the newest map

	accounts     accounts // users.go
	certificates certs.Store

	ctx     context.Context // ends when Close stops waiting for commands
	cancel  context.CancelFunc
	expired context.Context // ended from the start, for calls that must not wait
	wg      sync.WaitGroup  // accept loops, connections, writers
	clients registry
	ended   chan struct{} // closed by the first Close
	ending  sync.Once
	serving sync.Once

	databases  func() int             // how many there are
	crossSlots func() bool            // see Deps
	time       func(wall int64) int64 // see Deps
	loading    func() Loading         // see Deps

	// See isDue.
	strangers atomic.Int64 // when an unauthenticated client was last logged
	purged    atomic.Int64 // when MEMORY PURGE last did something

	blocked      atomic.Int64 // clients with flagBlocked
	watching     atomic.Int64 // clients that watch a key
	backlogs     backlogs     // see output.go
	clientMemory atomic.Int64 // bytes that all clients hold (client_list.go)
	replyMemory  atomic.Int64 // bytes of long replies that are still being made (replyBudget)
	evicting     sync.Mutex   // held by the goroutine that runs evict
}

// New makes a Server. It serves nobody until Serve is called.
func New(d Deps) (*Server, error) {
	if d.Config == nil || d.Topology == nil || d.Shard == nil || d.Admin == nil ||
		d.Inspect == nil || d.Peers == nil || d.Events == nil || d.KeptUsers == nil ||
		d.Scripts == nil || d.Databases == nil || d.CrossSlots == nil || d.Log == nil {
		return nil, errors.New("server: incomplete Deps")
	}
	s := &Server{
		cfg: d.Config, topology: d.Topology, shard: d.Shard, admin: d.Admin, inspect: d.Inspect,
		log: d.Log, databases: d.Databases, crossSlots: d.CrossSlots, peers: d.Peers,
		time: d.Time, loading: d.Loading, proxy: d.Proxy, proxyStats: d.ProxyStats,
		events: d.Events, dialer: d.Dial, checks: checks(), stats: &Stats{}, started: time.Now(),
		ended: make(chan struct{}), handshakes: processors.HalfLong(),
		syncs: make(permits, maxSyncs), migrations: make(permits, 1), rewriting: make(permits, 1),
		hub: newHub(),
	}
	s.standaloneChecks = standaloneChecks()
	if s.dialer == nil {
		s.dialer = dialTCP
	}
	if s.loading == nil {
		s.loading = func() Loading { return Loaded }
	}
	s.scripts = s.newScripts(d.Scripts)
	slotCost := func(slot uint16) cluster.SlotCost {
		return cluster.SlotCost(s.history.Slots.Of(slot))
	}
	s.cluster = cluster.New(cluster.Deps{
		Config: d.Config, Topology: d.Topology, Group: d.Shard, Admin: d.Admin, Inspect: d.Inspect,
		Data: func() cluster.Data { return d.Inspect.Data() }, Log: d.Log,
		SlotCost:   slotCost,
		Background: func(run func(ctx context.Context)) { s.wg.Go(func() { run(s.ctx) }) },
	})
	if err := s.buildTable(d.Specs); err != nil {
		return nil, fmt.Errorf("server: command table: %w", err)
	}
	if faults := RenameCommands(s.table, s.cfg.Load()); faults != nil {
		return nil, faults
	}
	s.scriptCalls = s.newScriptCalls(d.Specs)
	if err := s.sentinel.init(s, d.Contact); err != nil {
		return nil, fmt.Errorf("server: commands of the Sentinel port: %w", err)
	}
	s.accounts.commands, s.accounts.changing = acl.NewCommands(s.table), make(permits, 1)
	s.accounts.kept, s.accounts.password.memory = d.KeptUsers, d.Passwords
	if err := s.loadUsers(); err != nil {
		return nil, fmt.Errorf("server: users: %w", err)
	}
	s.loop = newEventLoop(s, poll.System[*Conn]())
	if err := s.certificates.Load(&s.cfg.Load().TLS); err != nil {
		return nil, err
	}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.expired = expiredContext()
	s.tracked.srv = s
	s.initRemote()
	s.events.Tell(s)
	s.updateWanted()
	s.startRemote()
	if s.accounts.password.pending.Load() != nil {
		s.wg.Go(func() { s.changePasswordSoon(s.remote.ctx) })
	}
	s.history.Hot.Configure(measure.HotOptions(s.cfg.Load().Process.HotKeys))
	s.cfg.Subscribe(s.configChanged)
	return s, nil
}

func expiredContext() context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), 0)
	cancel()
	return ctx
}

// configChanged applies changes of the idle time-out, the size of the tracking table,
// notify-keyspace-events and the HOTKEYS directives.
func (s *Server) configChanged(before, now *config.Config) {
	if before.Network.IdleTimeout != now.Network.IdleTimeout {
		s.clients.wake()
		s.loop.sweep()
	}
	if before.Clients.TrackingMax != now.Clients.TrackingMax {
		for _, t := range []*trackers{&s.tracked, &s.remote.tracked} {
			s.invalidateForgotten(t.Trim(now.Clients.TrackingMax))
		}
	}
	if before.Clients.KeyspaceEvents != now.Clients.KeyspaceEvents {
		s.updateWanted()
		s.remote.followers.Update()
		s.remote.followers.Await(s.remote.ctx)
	}
	if before.Process.HotKeys != now.Process.HotKeys {
		s.history.Hot.Configure(measure.HotOptions(now.Process.HotKeys))
	}
}

// buildTable merges the commands of the frontend and of the state machine. Where both have a name,
// such as EVAL, the frontend's command wins.
func (s *Server) buildTable(data []*command.Spec) error {
	scripts, err := findScripts(data)
	if err != nil {
		return err
	}
	s.fronts = map[*command.Spec]*front{}
	var own []*command.Spec
	taken := map[string]bool{}
	for _, family := range families(scripts) {
		for i := range family {
			f := &family[i]
			s.fronts[f.spec] = f
			if f.spec.Container == "" {
				own = append(own, f.spec)
				taken[f.spec.Name] = true
			}
		}
	}
	rest := slices.DeleteFunc(slices.Clone(data), func(spec *command.Spec) bool {
		return taken[spec.Name]
	})
	s.table, err = command.NewTable(own, rest)
	return err
}

// FrontSpecs returns the specs of the commands that only the frontend runs; data are the state
// machine's.
func FrontSpecs(data []*command.Spec) ([]*command.Spec, error) {
	scripts, err := findScripts(data)
	if err != nil {
		return nil, fmt.Errorf("server: command table: %w", err)
	}
	taken := map[string]bool{}
	for _, spec := range data {
		taken[spec.Name] = true
	}
	var own []*command.Spec
	for _, family := range families(scripts) {
		for _, f := range family {
			if f.spec.Container == "" && !taken[f.spec.Name] {
				own = append(own, f.spec)
			}
		}
	}
	return own, nil
}

// Close stops accepting, lets what is in flight finish for a short while, drops all clients and
// waits until every goroutine of the Server has ended. It may be called more than once. What the
// Server was made of must outlive it: a Shard that is closed first would leave writes with unknown
// outcome.
func (s *Server) Close() {
	s.ending.Do(func() { close(s.ended) })
	s.clients.close()
	s.stopRemote()
	s.pause.stopTimer()
	done := make(chan struct{})
	go func() {
		s.wg.Wait()
		close(done)
	}()
	timeout := time.NewTimer(closeGraceSeconds * time.Second)
	defer timeout.Stop()
	select {
	case <-done:
	case <-timeout.C:
		s.cancel()
		s.clients.cut()
		<-done
	}
	s.loop.close()
	s.hangups.close()
	s.cancel()
}

// registry knows the listeners and connections of a Server.
type registry struct {
	mu        sync.Mutex // guards all below
	closed    bool
	lastID    int64
	listeners map[net.Listener]struct{}
	conns     map[int64]*Conn

	closing atomic.Bool // closed, for readers without the lock
}

// close refuses new connections, stops the accept loops and wakes connections that wait for a
// command.
func (r *registry) close() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.closed = true
	r.closing.Store(true)
	for ln := range r.listeners {
		_ = ln.Close()
	}
	for _, c := range r.conns {
		c.wake()
	}
}

// enter adds a goroutine to those that Close waits for, unless the Server is closed.
func (r *registry) enter(wg *sync.WaitGroup) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.closed {
		wg.Add(1)
	}
	return !r.closed
}

// wake makes every connection that waits for a command check for shutdown and a new configuration.
func (r *registry) wake() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, c := range r.conns {
		c.wake()
	}
}

// notifyBlocked notifies the connections on which a command waits.
func (r *registry) notifyBlocked() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, c := range r.conns {
		if c.shared.has(flagBlocked) {
			c.notify()
		}
	}
}

// cut drops all connections, whatever they are doing.
func (r *registry) cut() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, c := range r.conns {
		_ = c.box.nc.Close()
		c.pipeline.writing.Store(writesNoMore) // or it would run all commands that it has read
	}
}
