// Package node makes one Redoubt process out of its parts: storage, bus, the control plane under
// metaraft/, the data groups and the frontend. It is importable, so that tests run whole clusters
// in one process.
//
// Besides the wiring it has the adapters by which the frontend reaches those parts:
//
//   - shard: commands with keys (shard.go)
//   - proxy: the same on a standalone port, and for other nodes' (proxy.go)
//   - admin: commands that change the cluster (admin.go, failover.go, migrate.go, recover.go)
//   - saves: snapshots on demand (saves.go)
//   - inspector: what the frontend shows (inspect.go)
//   - monitor: how the node and the cluster are doing (health.go, health_report.go)
//   - peers: where published messages go, and calls to all nodes (publish.go, ask.go)
//
// What only simulations ask of a Node is in simulation.go.
//
// Invariant: Start and Stop mirror each other, and every goroutine is waited for.
package node

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/fsm/lua"
	"github.com/redoubtdb/redoubt/metaraft/agent"
	"github.com/redoubtdb/redoubt/metaraft/identity"
	"github.com/redoubtdb/redoubt/metaraft/membership"
	"github.com/redoubtdb/redoubt/metaraft/process"
	"github.com/redoubtdb/redoubt/metaraft/recovery"
	"github.com/redoubtdb/redoubt/metaraft/topology"
	"github.com/redoubtdb/redoubt/persistence/aof"
	"github.com/redoubtdb/redoubt/resp/server"
	"github.com/redoubtdb/redoubt/resp/server/config"
	"github.com/redoubtdb/redoubt/shardgroup/backup"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/shardgroup/forward"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Deps is what a node takes from the world around it.
type Deps = process.Deps

// Node is one running Redoubt process.
type Node struct {
	*process.Process
	identity   *identity.Identity
	topology   *topology.Topology
	addresses  *topology.Addresses
	shard      *shard
	agent      *agent.Agent
	saves      *saves
	membership *membership.Membership
	seeds      *recovery.Seeds
	admin      *admin
	inspector  *inspector
	monitor    *monitor
	peers      *peers
	proxy      *forward.Proxy
	table      *command.Table // the state machine's
	server     *server.Server
	frontend   atomic.Pointer[server.Server] // server, once it knows the users
	started    atomic.Bool                   // see Loading
}

// Start makes a node of its parts and brings it up. Errors of what the operator
// configured (a taken port, a foreign data directory) come back from here.
func Start(d Deps, cfg *config.Live) (*Node, error) {
	var n *Node
	engine := lua.NewEngine(
		func() []slotmap.Library { return n.topology.Map().Libraries() }, scriptLog(d.Logger))
	specs := append(command.Specs(), lua.Specs(engine)...)
	table, err := server.MachineTable(specs)
	if err != nil {
		return nil, fmt.Errorf("node: the command table: %w", err)
	}
	redisData, err := findRedisData(d, cfg.Load())
	if err != nil {
		return nil, err
	}
	if faults := server.RenameCommands(table, cfg.Load()); faults != nil {
		return nil, faults
	}
	p := process.New(d, cfg)
	if p.Ports, err = newPorts(p.Ctx, d.Bus, cfg.Load(), d.Logger); err != nil {
		return nil, err
	}
	if n, err = compose(p, table); err != nil {
		return nil, err
	}
	if err := n.checkAlone(); err != nil {
		n.shutdown()
		return nil, err
	}
	greeted, err := n.startCluster()
	if err != nil {
		n.shutdown()
		return nil, err
	}
	if err := n.startFrontend(table, specs, engine); err != nil {
		n.shutdown()
		return nil, err
	}
	if err := n.load(func() error { return n.startGroups(greeted, redisData) }); err != nil {
		n.shutdown()
		return nil, err
	}
	return n, nil
}

// CheckCommands returns server.CheckCommands for this build's commands.
func CheckCommands(readFile func(name string) ([]byte, error)) config.Check {
	return func(cfg *config.Config) config.Faults {
		specs := append(command.Specs(), lua.Specs(nil)...) // no script runs
		return server.CheckCommands(specs, cfg, readFile)
	}
}

// LevelVerbose is Redis' log level between debug and notice.
const LevelVerbose = replica.LevelVerbose

// scriptLog writes what scripts log.
func scriptLog(log *slog.Logger) func(level int, text string) {
	levels := map[int]slog.Level{lua.LogDebug: slog.LevelDebug, lua.LogVerbose: LevelVerbose,
		lua.LogNotice: slog.LevelInfo, lua.LogWarning: slog.LevelWarn}
	return func(level int, text string) {
		log.Log(context.Background(), levels[level], "a script says", "text", text)
	}
}

// compose finds out who this node is and makes its parts. Nothing runs yet.
func compose(p *process.Process, table *command.Table) (*Node, error) {
	id, err := identity.Load(p.Deps.Storage, p.Newest, p.Log)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", p.Config.Load().Cluster.ConfigFile, err)
	}
	n, r := &Node{Process: p, identity: id, table: table}, id.Record()
	m, err := agent.InitialMap(p, r)
	if err != nil {
		return nil, err
	}
	n.topology = topology.New(m, id, func(now *slotmap.Map) { n.agent.NoteGenerations(now) })
	if n.addresses, err = topology.NewAddresses(p, id, n.topology); err != nil {
		return nil, err
	}
	n.agent = agent.New(p, id, n.topology, n.addresses, table)
	sleep := newDebugSleep()
	n.shard = &shard{
		OwnGroup: n.agent.Own, stale: p.StaleReplicaReads, sleep: sleep, topology: n.topology,
		nodeTimeout: p.NodeTimeout, awaits: n.addresses.AwaitsPeer,
	}
	n.saves = &saves{Process: p, shard: n.shard}
	n.membership = membership.New(p, id, n.topology, n.addresses, n.agent, n.frontend.Load)
	n.seeds = recovery.NewSeeds(recovery.SeedDeps{
		Identity: n.identity, Storage: p.Deps.Storage, Table: table, FreeSpace: p.FreeSpace,
		Engine:     func() string { return p.Config.Load().Raft.LogEngine },
		ReadSealed: n.agent.ReadSealed,
	})
	n.admin = &admin{
		Process: p, topology: n.topology, shard: n.shard, agent: n.agent, saves: n.saves,
		membership: n.membership, sleep: sleep,
		whole: recovery.NewCluster(recovery.ClusterDeps{
			Identity: n.identity, Members: n.agent.Sealing(), Seeds: n.seeds, Map: n.topology.Map,
			Meta: n.topology.MetaMember, BusAddr: n.addresses.BusAddr, NodeTimeout: p.NodeTimeout,
			Stop: n.stopAsLost, Logger: p.Log,
		}),
		recovery: recovery.NewGroup(recovery.GroupDeps{
			Topology: n.topology, Seeds: n.seeds, Member: n.shard.Member, Newest: p.Newest,
			NodeTimeout: p.NodeTimeout, Logger: p.Log,
		}),
	}
	n.monitor = newMonitor(n)
	n.inspector = &inspector{
		Process: p, identity: id, topology: n.topology, addresses: n.addresses, shard: n.shard,
		agent: n.agent, saves: n.saves, monitor: n.monitor,
	}
	n.peers = &peers{
		Process: p, topology: n.topology, id: rand.Uint64(), queues: make(map[string]*queue),
		wanted: make(map[slotmap.NodeID]time.Time),
	}
	return n, nil
}

// startCluster brings up the bus and the metadata group. Peers may call as soon as the bus
// listens, so the callbacks in bus.Deps must be usable by then. greeted is from GreetPeers.
func (n *Node) startCluster() (greeted bool, err error) {
	b, err := bus.Open(bus.Deps{
		Network: sleepingNetwork{n.Deps.Bus, n.admin.sleep}, Logger: n.Log,
		Self: n.identity.OnBus, Resolve: n.addresses.Resolve, Admit: n.topology.Admit,
		Key: n.identity.Key, Password: n.Password, AdmitNonMember: n.membership.AdmitNonMember,
		AdmitOpenCall: n.membership.AdmitOpenCall, PasswordHint: membership.HintPassword,
		Stamps: n.addresses.ShownStamps(), Files: n.Config.Load().ReservedFiles(),
		Harmless: n.addresses.IsHarmless, HasLeft: n.membership.HasLeft,
		Succeeds:    func(id string) bool { return n.topology.Map().Succeeds(id) },
		OnRecovered: n.admin.whole.OnRecovered,
	})
	if err != nil {
		return false, fmt.Errorf("opening the cluster bus: %w", err)
	}
	n.Bus = b
	n.addresses.HandleCalls()
	n.agent.HandleCalls()
	n.membership.HandleCalls()
	n.seeds.Handle(b)
	n.admin.recovery.Handle(b)
	n.admin.whole.Handle(b)
	b.Handle(methodAwaitMap, n.serveAwaitMap)
	b.Handle(methodReport, n.monitor.serveReport)
	if err := n.Ports.Open(busPort(n.Config.Load()), b.Listen); err != nil {
		return false, fmt.Errorf("opening the cluster bus: %w", err)
	}
	n.Goroutines.Go(n.portsLoop)
	n.agent.RemoveStrayStores()
	greeted = n.addresses.GreetPeers()
	if err := n.Err(); err != nil {
		return false, err
	}
	n.Goroutines.Go(func() { n.admin.whole.Run(n.Ctx) })
	return greeted, n.agent.StartMeta()
}

// startGroups opens the groups' stores, and starts the node's loops. redisData may be nil.
func (n *Node) startGroups(greeted bool, redisData *aof.Data) error {
	if err := n.loadRedisData(redisData); err != nil {
		return err
	}
	n.addresses.TellPeersWhile(func() { n.agent.Reconcile() })
	if err := n.Err(); err != nil {
		return err
	}
	if greeted { // a start that has failed before this, as on damaged files, is not counted
		n.addresses.SaveStamps(true)
	}
	n.Goroutines.Go(func() { n.addresses.StampLoop(greeted, n.agent.Progress) })
	n.Config.Subscribe(n.agent.ConfigChanged)
	n.Goroutines.Go(n.agent.ReconcileLoop)
	n.Goroutines.Go(func() { n.admin.recovery.Run(n.Ctx) })
	n.Goroutines.Go(n.agent.SaveMapLoop)
	n.Goroutines.Go(n.membership.NewerMapLoop)
	n.Goroutines.Go(n.addresses.DisplacedLoop)
	n.Goroutines.Go(n.addresses.MarkedMastersLoop)
	n.Goroutines.Go(n.agent.OwnMarkLoop)
	n.Goroutines.Go(n.saves.pointsLoop)
	n.Goroutines.Go(n.monitor.watchLoop)
	n.membership.Resume()
	if n.Config.Load().Standalone.Alone {
		if err := n.takeAllSlots(); err != nil {
			return fmt.Errorf("taking all slots: %w", err)
		}
	}
	return nil
}

// stopAsLost ends a node that a recovery has named lost.
func (n *Node) stopAsLost(note identity.Note) {
	if n.Err() != nil {
		return
	}
	if err := n.identity.WriteNote(note); err != nil {
		n.Log.Error("it could not be noted that this node is lost", "error", err)
	}
	n.Fail(note.Explain(n.Deps.Storage))
}

// administration is what the frontend may change.
type administration struct {
	*membership.Membership
	*admin
	*saves
	*topology.Addresses
	*backup.Service
}

var _ server.Admin = administration{}

// startFrontend makes the frontend. Its ports are opened by load (loading.go).
func (n *Node) startFrontend(
	table *command.Table, specs []*command.Spec, engine *lua.Engine,
) error {
	if err := n.openProxy(table); err != nil {
		return err
	}
	s, err := server.New(server.Deps{
		Config: n.Config, Topology: n.topology, Shard: n.shard, Inspect: n.inspector,
		Admin: administration{n.membership, n.admin, n.saves, n.addresses, n.newBackups()},
		Peers: n.peers, Events: n.agent.Events, Proxy: n.proxy,
		ProxyStats: n.forwarding,
		Specs:      specs, Scripts: engine, Log: n.Log,
		Databases: n.agent.Databases, CrossSlots: n.agent.CrossSlots, Dial: n.Deps.Bus.Dial,
		Time:      n.shard.trustedTime,
		Contact:   metaContact{n},
		Loading:   n.Loading,
		KeptUsers: func() []*slotmap.User { return n.identity.Record().Kept.Users },
		Passwords: n.identity,
	})
	if err != nil {
		return fmt.Errorf("starting the frontend: %w", err)
	}
	n.server = s
	n.peers.handle(s)
	n.Goroutines.Go(n.slotsLoop)
	return nil
}

// slotsLoop lets the frontend look at each newer map: clients may listen to channels of slots that
// the group has lost.
func (n *Node) slotsLoop() {
	for {
		changed := n.topology.Changed()
		n.server.SlotsChanged()
		select {
		case <-n.Ctx.Done():
			return
		case <-changed:
		}
	}
}

// Stop transfers leadership, closes everything and waits for it. ctx does not bound the closing.
func (n *Node) Stop(ctx context.Context) {
	led := n.shard.Leading()
	if led {
		n.awaitMoves(ctx)
	}
	n.agent.TransferAll(ctx)
	if led {
		n.shard.redirect(ctx)
	}
	n.addresses.CountStop(ctx)
	n.shutdown()
}

// awaitMoves waits for slots that redis-cli has sent, and leaves half of the time for the rest.
func (n *Node) awaitMoves(ctx context.Context) {
	if deadline, ok := ctx.Deadline(); ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Until(deadline)/2)
		defer cancel()
	}
	if err := n.server.AwaitMoves(ctx); err != nil {
		n.Log.Warn("stopping while slots are on their way: keep this node's data", "error", err)
	}
}

// writesGrace is how long writes that are under way may take when a node ends. Then their clients
// are told that the outcome is unknown, before the frontend closes the connections.
const writesGrace = time.Second

// shutdown undoes Start in the opposite order; it copes with a half-started node.
func (n *Node) shutdown() {
	n.Cancel()
	n.End()
	if g := n.shard.Member(); g != nil {
		g.EndScripts()
		defer time.AfterFunc(writesGrace, g.EndRequests).Stop()
	}
	if n.server != nil {
		late := time.AfterFunc(writesGrace, n.proxy.Close)
		n.server.Close()
		late.Stop()
		n.nameAnother()
	}
	if n.proxy != nil {
		n.proxy.Close()
	}
	n.saves.dumpAtStop()
	n.agent.Close()
	if n.Bus != nil {
		n.Bus.Close()
	}
	n.Goroutines.Wait()
	if err := n.Deps.Storage.Close(); err != nil {
		n.Log.Warn("closing the data directory", "error", err)
	}
}
