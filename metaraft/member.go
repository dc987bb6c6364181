package metaraft

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Deps is what a member is made of.
type Deps struct {
	// OpenStore opens the store of the member's log and snapshots, which the member closes.
	OpenStore func(persistence.GroupOptions) (*persistence.GroupStore, error)
	Bus       *bus.Bus
	Logger    *slog.Logger // nil: nowhere

	// OnMap, if set, is given the first map this node knows and every newer one, or the newest of
	// several, in order, from one goroutine.
	OnMap func(*slotmap.Map)
	// NodeMap returns the node's map, which may have come from other nodes, and so be newer than this
	// member's log; nil: Member.Map.
	NodeMap func() *slotmap.Map
	// KeepsLevel, if set, is asked before this member raises the cluster's level, and can put it off.
	KeepsLevel func() bool
}

// Options of a member.
type Options struct {
	Self        string        // server id
	NodeTimeout time.Duration // a node silent for longer has failed; elections take half of it

	// Genesis founds a cluster: it is the map of a lone node, and becomes the first entry if the
	// log is empty. It is nil for a joining node, which gets the log from the cluster's leader.
	Genesis *slotmap.Map
	// Known is the newest map that this node has seen. Map returns it until the log yields a newer
	// one. It also selects the metadata group (slotmap.Map.MetaGroup).
	Known *slotmap.Map

	// Newest is the highest level that this node knows; 0: all that the build knows.
	Newest slotmap.Level

	// After how many entries a snapshot is due, and how many then stay in the log; 0:
	// defaultSnapshotEntries, defaultTrailingEntries.
	SnapshotEntries, TrailingEntries uint64
}

// The metadata log is short-lived: its state is small.
const (
	defaultSnapshotEntries  = 1024
	defaultTrailingEntries  = 512
	snapshotBytes           = 16 << 20 // of entries: libraries and users make large ones
	defaultNodeTimeout      = time.Second
	minControllerTick       = 20 * time.Millisecond
	maxControllerTick       = time.Second
	controllerTicksPerLimit = 10
	// controllerCalmTicks is the interval between rounds while all nodes answer. It is short enough
	// to notice a silent node well before its time-out.
	controllerCalmTicks = 4
)

func (o Options) withDefaults() (Options, error) {
	if o.NodeTimeout <= 0 {
		o.NodeTimeout = defaultNodeTimeout
	}
	if o.SnapshotEntries == 0 {
		o.SnapshotEntries = defaultSnapshotEntries
	}
	if o.TrailingEntries == 0 {
		o.TrailingEntries = defaultTrailingEntries
	}
	o.Newest = cmp.Or(o.Newest, slotmap.NewestLevel)
	if _, _, ok := slotmap.SplitServerID(o.Self); !ok {
		return o, fmt.Errorf("metaraft: %q is no server id", o.Self)
	}
	if o.Genesis != nil && (len(o.Genesis.Nodes()) != 1 || o.Genesis.ByServerID(o.Self) == nil) {
		return o, errors.New("metaraft: the first map must be that of this node alone")
	}
	if o.Known == nil {
		o.Known = o.Genesis
	}
	return o, nil
}

// Member is this node's membership in the metadata group.
type Member struct {
	deps    Deps
	opt     Options
	log     *slog.Logger
	machine *machine
	replica *replica.Replica
	store   *persistence.GroupStore

	group   uint64        // slotmap.Map.MetaGroup
	run     string        // random; tells this member's tickets from those before a restart
	seq     atomic.Uint64 // of the latest ticket
	shown   atomic.Pointer[slotmap.Map]
	changed broadcast // fires when shown changes
	applied broadcast // an entry was applied
	behind  behind
	unsent  atomic.Pointer[unsent] // nil if the latest change for a leader was sent

	ctx    context.Context // ends with Close
	cancel context.CancelFunc
	wg     sync.WaitGroup
	marker sync.WaitGroup // markApplied, which may wait for space until the store is closed
	once   sync.Once
	closed error
}

// Open opens the member's storage and lets it take part in the metadata group.
func Open(d Deps, o Options) (*Member, error) {
	o, err := o.withDefaults()
	if err != nil {
		return nil, err
	}
	if d.Logger == nil {
		d.Logger = slog.New(slog.DiscardHandler)
	}
	m := &Member{deps: d, opt: o, log: d.Logger.With("group", "meta"), run: nonce()}
	if d.NodeMap == nil {
		m.deps.NodeMap = m.Map
	}
	m.shown.Store(o.Known)
	if o.Known != nil {
		m.group = o.Known.MetaGroup()
	}
	m.machine = newMachine(m.publish)
	m.machine.newest = o.Newest
	m.behind.store(nil) // Behind lists no node until the leader has had time to ask
	m.ctx, m.cancel = context.WithCancel(context.Background())
	if err := m.start(); err != nil {
		m.cancel()
		return nil, fmt.Errorf("open metadata group: %w", err)
	}
	return m, nil
}

// nonce makes a name that no other process has.
func nonce() string {
	var b [8]byte
	_, _ = rand.Read(b[:]) // never fails
	return hex.EncodeToString(b[:])
}

// start opens what Close closes, in the opposite order: store, Raft, handlers, goroutines.
func (m *Member) start() (err error) {
	m.store, err = m.deps.OpenStore(StoreOptions())
	if err != nil {
		return err
	}
	if err = m.found(); err == nil {
		err = m.startReplica()
	}
	if err != nil {
		return errors.Join(err, m.store.Close())
	}
	m.handle()
	m.wg.Go(m.supervise)
	m.marker.Go(m.markApplied)
	if m.deps.OnMap != nil {
		m.wg.Go(func() { m.follow(m.deps.OnMap) })
	}
	return nil
}

// StoreOptions are those of a member's store.
func StoreOptions() persistence.GroupOptions {
	return persistence.GroupOptions{Engine: persistence.EngineBolt, CheckSnapshot: checkSnapshot}
}

// Found makes a server the first member, with the only vote, of the group that a fresh store is
// for. When it is opened its first map is Options.Known.
func Found(store *persistence.GroupStore, self string) error {
	return replica.Bootstrap(store,
		replica.Configuration{Servers: []replica.Server{{ID: self, Voter: true}}})
}

// found writes the first configuration if this node founds a cluster and has not done so yet.
func (m *Member) found() error {
	if m.opt.Genesis == nil {
		return nil
	}
	blank, err := replica.IsBlank(m.store)
	if err != nil || !blank {
		return err
	}
	if len(m.opt.Known.Nodes()) > 1 {
		return ErrBlank
	}
	return Found(m.store, m.opt.Self)
}

func (m *Member) startReplica() error {
	layer, err := m.deps.Bus.Layer(bus.Channel{Kind: bus.KindMeta, Group: m.suffix()})
	if err != nil {
		return err
	}
	m.replica, err = replica.Start(
		replica.Deps{Store: m.store, Layer: layer, FSM: m.machine, Logger: m.log},
		replica.Options{
			ID: m.opt.Self, NodeTimeout: m.opt.NodeTimeout, SnapshotBytes: snapshotBytes,
			SnapshotEntries: m.opt.SnapshotEntries, TrailingEntries: m.opt.TrailingEntries,
		})
	if err != nil {
		return errors.Join(err, layer.Close())
	}
	return nil
}

// Group is the name of the metadata group that this is a member of: slotmap.Map.MetaGroup.
func (m *Member) Group() uint64 { return m.group }

// suffix is appended to the names of bus channels and methods, to keep a rebuilt metadata group
// apart from the old one.
func (m *Member) suffix() string {
	if m.group == 0 {
		return ""
	}
	return "." + strconv.FormatUint(m.group, 10)
}

// Close leaves the group's network (not its membership) and waits for every goroutine. A leader
// should StepDown before.
func (m *Member) Close() error {
	m.once.Do(func() {
		m.unhandle()
		m.cancel()
		err := m.replica.Shutdown()
		m.wg.Wait()
		m.closed = errors.Join(err, m.store.Close())
		m.marker.Wait()
	})
	return m.closed
}

// Failed delivers the error that ended this member, once: the node must stop.
func (m *Member) Failed() <-chan error { return m.replica.Failed() }

// publish makes next the result of Map if it is newer, and wakes the goroutines that wait for a map
// or an entry. It is called under the machine's lock.
func (m *Member) publish(next *slotmap.Map, _ uint64) {
	shown := m.shown.Load()
	if next != nil && (shown == nil || next.Version > shown.Version) {
		m.shown.Store(next)
		m.changed.fire()
	}
	m.applied.fire()
}
