// Package node is the composition root: it makes one Redoubt process out of its parts (storage,
// bus, metadata group, data groups, frontend) and is importable, so that tests run whole clusters
// in one process.
//
// A Node is made of these, each of which uses only those above it:
//
//   - process: configuration, goroutines, the end (process.go, ports.go)
//   - identity: who this node is, in the cluster config file and in the data directory
//     (metaraft/identity)
//   - topology: the newest map (topology.go)
//   - addresses: where this node and the others are found (addresses.go, own_host.go), and when
//     they see this node's stamp (stamps.go)
//   - shard: this node's own data group, as the frontend uses it (shard.go)
//   - groups: which members of Raft groups run here, and in which cluster (groups.go, cluster.go,
//     restart.go)
//   - saves: snapshots on demand (saves.go)
//   - membership: how the node joins, leaves and comes back without its data (join.go, forget.go,
//     reset.go, rejoin.go), how it asks others for their maps
//     (newer_maps.go), who may speak to it (protect.go), who is at its peers' addresses
//     (displaced.go), and whether clients reach a master that is marked as failed
//     (marked_masters.go)
//   - admin: what the other commands change (admin.go, failover.go, migrate.go)
//   - inspector: what the frontend shows (inspect.go)
//   - peers: where published messages go (publish.go)
//
// What only simulations ask of a Node is in simulation.go.
//
// Invariants:
//   - A node whose disk was lost never speaks under its old incarnation.
//   - A group's data is removed only when the committed map, and the group's own configuration, no
//     longer name this node.
//   - Start and Stop mirror each other; every goroutine is waited for.
//
// Lock order: groups.mu, then identity.mu or topology.mu. None is held while waiting for consensus
// except groups.mu during a change of cluster, which nothing else may interleave with.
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
	"github.com/redoubtdb/redoubt/metaraft/identity"
	"github.com/redoubtdb/redoubt/metaraft/recovery"
	"github.com/redoubtdb/redoubt/resp/server"
	"github.com/redoubtdb/redoubt/resp/server/config"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Node is one running Redoubt process.
type Node struct {
	*process
	identity   *identity.Identity
	topology   *topology
	addresses  *addresses
	shard      *shard
	groups     *groups
	saves      *saves
	membership *membership
	seeds      *recovery.Seeds
	admin      *admin
	inspector  *inspector
	peers      *peers
	server     *server.Server
	frontend   atomic.Pointer[server.Server] // server, once it knows the users
}

// Start makes a node of its parts and brings it up. Errors of what the operator
// configured (a taken port, a foreign data directory) come back from here.
func Start(d Deps, cfg *config.Live) (*Node, error) {
	var n *Node
	engine := lua.NewEngine(
		func() []slotmap.Library { return n.topology.Map().Libraries() }, scriptLog(d.Logger))
	specs := append(command.Specs(), lua.Specs(engine)...)
	fronts, err := server.FrontSpecs(specs)
	if err != nil {
		return nil, fmt.Errorf("node: the command table: %w", err)
	}
	table, err := command.NewTable(specs, fronts)
	if err != nil {
		return nil, fmt.Errorf("node: the command table: %w", err)
	}
	p := newProcess(d, cfg)
	if p.ports, err = newPorts(p.ctx, d.Bus, cfg.Load(), d.Logger); err != nil {
		return nil, err
	}
	if n, err = compose(p, table); err != nil {
		return nil, err
	}
	greeted, err := n.startCluster()
	if err != nil {
		n.shutdown()
		return nil, err
	}
	// The groups' logs are opened before a client can connect.
	n.addresses.tellPeersWhile(func() { n.groups.reconcile() })
	if err := n.Err(); err != nil {
		n.shutdown()
		return nil, err
	}
	if greeted { // a start that has failed before this, as on damaged files, is not counted
		n.addresses.saveStamps(true)
	}
	n.wg.Go(func() { n.addresses.stampLoop(greeted, n.groups.progress) })
	if err := n.startFrontend(specs, engine); err != nil {
		n.shutdown()
		return nil, err
	}
	cfg.Subscribe(n.groups.configChanged)
	n.wg.Go(n.groups.reconcileLoop)
	n.wg.Go(func() { n.admin.recovery.Run(n.ctx) })
	n.wg.Go(n.groups.saveMapLoop)
	n.wg.Go(n.membership.newerMapLoop)
	n.wg.Go(n.addresses.displacedLoop)
	n.wg.Go(n.addresses.markedMastersLoop)
	n.wg.Go(n.groups.ownMarkLoop)
	n.wg.Go(n.saves.pointsLoop)
	n.membership.resume()
	return n, nil
}

// LevelVerbose is Redis' log level between debug and notice.
const LevelVerbose = slog.LevelInfo - 2

// scriptLog writes what scripts log.
func scriptLog(log *slog.Logger) func(level int, text string) {
	levels := map[int]slog.Level{lua.LogDebug: slog.LevelDebug, lua.LogVerbose: LevelVerbose,
		lua.LogNotice: slog.LevelInfo, lua.LogWarning: slog.LevelWarn}
	return func(level int, text string) {
		log.Log(context.Background(), levels[level], "a script says", "text", text)
	}
}

// compose finds out who this node is and makes its parts. Nothing runs yet.
func compose(p *process, table *command.Table) (*Node, error) {
	id, err := identity.Load(p.dep.Storage, p.newest, p.log)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", p.config.Load().Cluster.ConfigFile, err)
	}
	n, r := &Node{process: p, identity: id}, id.Record()
	m, err := initialMap(p, r)
	if err != nil {
		return nil, err
	}
	n.topology = newTopology(m, id, p.log, func(now *slotmap.Map) { n.groups.noteGenerations(now) })
	if n.addresses, err = newAddresses(p, id, n.topology); err != nil {
		return nil, err
	}
	n.groups = newGroups(p, id, n.topology, n.addresses, table)
	sleep := newDebugSleep()
	n.shard = &shard{
		ownGroup: n.groups.own, stale: p.staleReplicaReads, sleep: sleep, topology: n.topology,
		nodeTimeout: p.nodeTimeout, awaits: n.addresses.awaitsPeer,
	}
	n.saves = &saves{process: p, shard: n.shard}
	n.membership = newMembership(p, id, n.topology, n.addresses, n.groups, n.frontend.Load)
	n.seeds = recovery.NewSeeds(recovery.SeedDeps{
		Identity: n.identity, Storage: p.dep.Storage, Table: table, Room: p.diskRoom,
		Engine:     func() string { return p.config.Load().Raft.LogEngine },
		ReadSealed: n.groups.readSealed,
	})
	n.admin = &admin{
		process: p, topology: n.topology, shard: n.shard, groups: n.groups, saves: n.saves,
		membership: n.membership, sleep: sleep,
		whole: recovery.NewCluster(recovery.ClusterDeps{
			Identity: n.identity, Members: n.groups.sealing(), Seeds: n.seeds, Map: n.topology.Map,
			Meta: n.topology.metaMember, BusAddr: n.addresses.busAddr, NodeTimeout: p.nodeTimeout,
			Stop: n.stopAsLost, Logger: p.log,
		}),
		recovery: recovery.NewGroup(recovery.GroupDeps{
			Topology: n.topology, Seeds: n.seeds, Member: n.shard.member, Newest: p.newest,
			NodeTimeout: p.nodeTimeout, Logger: p.log,
		}),
	}
	n.inspector = &inspector{
		process: p, identity: id, topology: n.topology, addresses: n.addresses, shard: n.shard,
		groups: n.groups, saves: n.saves,
	}
	n.peers = &peers{
		process: p, topology: n.topology, id: rand.Uint64(), queues: make(map[string]*queue),
	}
	return n, nil
}

// startCluster brings up the bus and the metadata group. Peers may call as soon as the bus
// listens, so the callbacks in bus.Deps must be usable by then. greeted is from greetPeers.
func (n *Node) startCluster() (greeted bool, err error) {
	b, err := bus.Open(bus.Deps{
		Network: sleepingNetwork{n.dep.Bus, n.admin.sleep}, Logger: n.log,
		Self: n.identity.OnBus, Resolve: n.addresses.resolve, Admit: n.topology.admit,
		Key: n.identity.Key, Password: n.password, AdmitStranger: n.membership.admitStranger,
		AdmitOpenCall: n.membership.admitOpenCall, PasswordHint: hintPassword,
		Stamps: n.addresses.shownStamps(), Files: n.config.Load().ReservedFiles(),
		Harmless: n.addresses.isHarmless, HasLeft: n.membership.hasLeft,
		Succeeds:    func(id string) bool { return n.topology.Map().Succeeds(id) },
		OnRecovered: n.admin.whole.OnRecovered,
	})
	if err != nil {
		return false, fmt.Errorf("opening the cluster bus: %w", err)
	}
	n.bus = b
	n.addresses.handleCalls()
	n.groups.handleCalls()
	n.membership.handleCalls()
	n.seeds.Handle(b)
	n.admin.recovery.Handle(b)
	n.admin.whole.Handle(b)
	b.Handle(methodAwaitMap, n.serveAwaitMap)
	if err := n.ports.Open(n.config.Load().Cluster.BusPort, b.Listen); err != nil {
		return false, fmt.Errorf("opening the cluster bus: %w", err)
	}
	n.wg.Go(n.portsLoop)
	n.groups.removeStrayStores()
	greeted = n.addresses.greetPeers()
	if err := n.Err(); err != nil {
		return false, err
	}
	n.wg.Go(func() { n.admin.whole.Run(n.ctx) })
	return greeted, n.groups.openMeta(n.topology.Map())
}

// stopAsLost ends a node that a recovery has named lost.
func (n *Node) stopAsLost(note identity.Note) {
	if n.Err() != nil {
		return
	}
	if err := n.identity.WriteNote(note); err != nil {
		n.log.Error("it could not be noted that this node is lost", "error", err)
	}
	n.fail(note.Explain(n.dep.Storage))
}

// administration is what the frontend may change.
type administration struct {
	*membership
	*admin
	*saves
	*addresses
}

var _ server.Admin = administration{}

// startFrontend opens the client port last, when everything that it needs is running.
func (n *Node) startFrontend(specs []*command.Spec, engine *lua.Engine) error {
	s, err := server.New(server.Deps{
		Config: n.config, Topology: n.topology, Shard: n.shard, Inspect: n.inspector,
		Admin: administration{n.membership, n.admin, n.saves, n.addresses},
		Peers: n.peers, Events: n.groups.events,
		Specs: specs, Scripts: engine, Log: n.log,
		Databases: n.groups.databases, CrossSlots: n.groups.crossSlots, Dial: n.dep.Bus.Dial,
		Time:      n.shard.trustedTime,
		KeptUsers: func() []*slotmap.User { return n.identity.Record().Kept.Users },
	})
	if err != nil {
		return fmt.Errorf("starting the frontend: %w", err)
	}
	n.server = s
	mapKnown := make(chan struct{})
	learnMap := func() {
		n.membership.fetchMapAtStart()
		n.frontend.Store(s)
		close(mapKnown)
	}
	if len(n.topology.Map().Nodes()) < 2 {
		learnMap() // there is no peer to wait for
	} else {
		n.wg.Go(learnMap)
	}
	n.peers.handle(s)
	n.wg.Go(n.slotsLoop)
	cfg := n.config.Load()
	if err := n.openClientPort(cfg.Network.Port, mapKnown, s.Serve); err != nil {
		return err
	}
	return n.openClientPort(cfg.TLS.Port, mapKnown, s.ServeTLS)
}

// slotsLoop lets the frontend look at each newer map: clients may listen to channels of slots that
// the group has lost.
func (n *Node) slotsLoop() {
	for {
		changed := n.topology.Changed()
		n.server.SlotsChanged()
		select {
		case <-n.ctx.Done():
			return
		case <-changed:
		}
	}
}

// Stop hands leadership over, closes everything and waits for it. ctx does not bound the closing.
func (n *Node) Stop(ctx context.Context) {
	led := n.shard.Leading()
	if led {
		n.awaitMoves(ctx)
	}
	n.groups.handOver(ctx)
	if led {
		n.shard.redirect(ctx)
	}
	n.addresses.countStop(ctx)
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
		n.log.Warn("stopping while slots are on their way: keep this node's data", "error", err)
	}
}

// writesGrace is how long writes that are under way may take when a node ends. Then their clients
// are told that the outcome is unknown, before the frontend closes the connections.
const writesGrace = time.Second

// shutdown undoes Start in the opposite order; it copes with a half-started node.
func (n *Node) shutdown() {
	n.cancel()
	n.end()
	if g := n.shard.member(); g != nil {
		g.EndScripts()
		defer time.AfterFunc(writesGrace, g.EndRequests).Stop()
	}
	if n.server != nil {
		n.server.Close()
	}
	n.groups.close()
	if n.bus != nil {
		n.bus.Close()
	}
	n.wg.Wait()
	if err := n.dep.Storage.Close(); err != nil {
		n.log.Warn("closing the data directory", "error", err)
	}
}
