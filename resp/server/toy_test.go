package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/fsm/lua"
	freeports "github.com/redoubtdb/redoubt/jepsen/ports"
	"github.com/redoubtdb/redoubt/resp/server/cluster"
	"github.com/redoubtdb/redoubt/resp/server/config"
	"github.com/redoubtdb/redoubt/slotmap"
)

// toyCluster is one map that its nodes share. It stands for the metadata group.
type toyCluster struct {
	mu sync.Mutex
	m  *slotmap.Map
}

func (c *toyCluster) change(changes ...slotmap.Change) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, change := range changes {
		next, err := c.m.Apply(change)
		if err != nil {
			return err
		}
		c.m = next
	}
	return nil
}

// toyNode is a whole node over real TCP, without Raft: its keys are its own, and the map is in
// memory. It exists to show the frontend to a real redis-cli.
type toyNode struct {
	Admin // nil: a toy has only the methods below, and those of cluster_cli_test.go
	*fakeInspector
	*machineShard
	world *toyWorld
	port  int
	made  int // identities it has had

	server *Server

	mu      sync.Mutex // guards below
	id      slotmap.NodeID
	cluster *toyCluster
	down    bool
	file    string
}

// toyWorld is all nodes of a test.
type toyWorld struct {
	t     *testing.T
	mu    sync.Mutex // held while nodes grows, and while another goroutine than the test's reads it
	nodes []*toyNode
}

// startToys starts n lone nodes.
func startToys(t *testing.T, n int) *toyWorld {
	t.Helper()
	w := &toyWorld{t: t}
	for range n {
		w.start()
	}
	return w
}

func (w *toyWorld) start() *toyNode {
	w.t.Helper()
	ln, port := listenSomewhere(w.t)
	engine := lua.NewEngine(nil, nil)
	specs := append(command.Specs(), lua.Specs(engine)...)
	n := &toyNode{fakeInspector: &fakeInspector{}, machineShard: newMachineShard(w.t, specs),
		world: w, port: port}
	n.reset(true)
	w.mu.Lock()
	w.nodes = append(w.nodes, n)
	w.mu.Unlock()
	cfg, _, err := config.Parse([]string{"/toy.conf", "--port", strconv.Itoa(port)},
		func(string) ([]byte, error) { return nil, nil })
	if err != nil {
		w.t.Fatal(err)
	}
	s, err := New(Deps{Config: config.NewLive(cfg), Topology: n, Shard: n, Admin: n, Inspect: n,
		KeptUsers: noUsers,
		Peers:     &fakePeers{}, Events: n.events, Specs: specs, Scripts: engine, Databases: sixteen,
		CrossSlots: never, Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		w.t.Fatal(err)
	}
	n.server = s
	served := make(chan error, 1)
	go func() { served <- s.Serve(ln) }()
	w.t.Cleanup(func() {
		s.Close()
		<-served
	})
	return n
}

// listenSomewhere listens on a free port.
func listenSomewhere(t *testing.T) (net.Listener, int) {
	t.Helper()
	row, err := freeports.Claim(1)
	if err != nil {
		t.Fatal(err)
	}
	defer row.Release()
	ln, err := net.Listen("tcp", freeports.Local(row.Numbers[0]))
	if err != nil {
		t.Fatal(err)
	}
	return ln, row.Numbers[0]
}

func (n *toyNode) addr() string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(n.port)) }

// reset makes a cluster of one, with a new identity if hard.
func (n *toyNode) reset(hard bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if hard {
		n.made++
		n.id = slotmap.NodeID(fmt.Sprintf("%035d%05d", n.made, n.port))
	}
	group := slotmap.GroupID(strings.Replace(string(n.id), "0", "a", 1))
	node := slotmap.Node{ID: n.id, Incarnation: strconv.Itoa(n.made), Port: n.port,
		BusPort: n.port + 10000}
	n.cluster = &toyCluster{m: slotmap.NewMap(string(n.id), node, slotmap.Group{ID: group})}
}

func (n *toyNode) at() (*toyCluster, slotmap.NodeID) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.cluster, n.id
}

func (n *toyNode) Map() *slotmap.Map {
	c, _ := n.at()
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.m
}

func (*toyNode) Behind() []slotmap.NodeID          { return nil }
func (*toyNode) Changed() <-chan struct{}          { return nil }
func (*toyNode) Displaced(*slotmap.Node) bool      { return false }
func (*toyNode) AcceptsClients(*slotmap.Node) bool { return false }
func (n *toyNode) Self() slotmap.NodeID            { _, id := n.at(); return id }
func (n *toyNode) MetaLeader() slotmap.NodeID      { return n.Self() }
func (n *toyNode) Leading() bool                   { return n.Leader() == n.Self() }
func (n *toyNode) group() slotmap.GroupID          { return n.Map().Node(n.Self()).Group }
func (n *toyNode) Held() bool                      { return false }

func (n *toyNode) Leader() slotmap.NodeID {
	if g := n.Map().GroupOf(n.Self()); g != nil {
		return g.Leader
	}
	return ""
}
func (n *toyNode) change(c ...slotmap.Change) error {
	cluster, _ := n.at()
	return cluster.change(c...)
}

// known gives a node its address, as the bus would find it out.
func (n *toyNode) known() error {
	node := *n.Map().Node(n.Self())
	node.Host = "127.0.0.1"
	return n.change(slotmap.SetAddress(node))
}

func (n *toyNode) Meet(_ context.Context, _ string, port, _ int) error {
	n.world.mu.Lock()
	nodes := n.world.nodes
	n.world.mu.Unlock()
	for _, other := range nodes {
		if other.port != port || other == n || n.Map() == other.Map() {
			continue
		}
		if len(other.Map().Nodes()) > 1 {
			return other.take(n)
		}
		return n.take(other)
	}
	return nil
}

// take lets a lone node into this node's cluster.
func (n *toyNode) take(joiner *toyNode) error {
	if err := errors.Join(n.known(), joiner.known()); err != nil {
		return err
	}
	join, err := joiner.Map().Join()
	if err != nil {
		return err
	}
	cluster, _ := n.at()
	if err := cluster.change(join); err != nil {
		return err
	}
	joiner.mu.Lock()
	defer joiner.mu.Unlock()
	joiner.cluster = cluster
	return nil
}

func (n *toyNode) Forget(_ context.Context, id slotmap.NodeID) error {
	node := n.Map().Node(id)
	if node == nil {
		return nil // forgotten a moment ago
	}
	if err := n.change(slotmap.SetLeaving(id)); err != nil {
		return err
	}
	_ = n.change(slotmap.DropMember(id, node.Group))
	return n.change(slotmap.RemoveNode(id))
}

func (n *toyNode) Replicate(_ context.Context, master slotmap.NodeID) error {
	return n.change(slotmap.MoveNode(n.Self(), n.Map().Node(master).Group))
}

func (n *toyNode) Failover(context.Context, cluster.FailoverMode) error {
	g := n.Map().Group(n.group())
	return n.change(slotmap.ReportLeader(g.ID, n.Self(), g.Term+1))
}

func (n *toyNode) Reset(_ context.Context, hard bool) error {
	id := n.Self()
	err := n.change(slotmap.Leave(id, ""))
	n.reset(hard)
	return err
}

func (n *toyNode) AddSlots(_ context.Context, r []slotmap.Range) error {
	return n.change(slotmap.AssignSlots(n.group(), r))
}
func (n *toyNode) DelSlots(_ context.Context, r []slotmap.Range) error {
	return n.change(slotmap.UnassignSlots(n.group(), r, true))
}
func (n *toyNode) FlushSlots(ctx context.Context) error {
	return n.DelSlots(ctx, n.Map().Ranges(n.group()))
}
func (n *toyNode) AwaitLatestMap(context.Context) error { return nil }

func (n *toyNode) RefreshMap(context.Context) error { return nil }
func (n *toyNode) StartMigrations(context.Context, []slotmap.Migration) ([]string, error) {
	return nil, errNoKeysMove
}
func (n *toyNode) QueueSlots(context.Context, slotmap.Migration, uint64) error {
	return errNoKeysMove
}
func (n *toyNode) CancelMigrations(context.Context, []string) error      { return errNoKeysMove }
func (n *toyNode) PauseMigrations(context.Context, []string, bool) error { return errNoKeysMove }
func (n *toyNode) AwaitMigration(context.Context, string) (slotmap.Migration, error) {
	return slotmap.Migration{}, errNoKeysMove
}
func (n *toyNode) MigrationProgress(string) (p cluster.MigrationProgress, ok bool) {
	return p, false
}
func (n *toyNode) BumpEpoch(context.Context) (uint64, bool, error) { return 0, false, nil }
func (n *toyNode) SetConfigEpoch(_ context.Context, epoch uint64) error {
	return n.change(slotmap.SetConfigEpoch(n.Self(), epoch))
}
func (n *toyNode) SaveConfig(context.Context) error { return nil }

// errNoKeysMove is what a toy answers to all that has to do with migrations.
var errNoKeysMove = errors.New("ERR this node is a toy")

func (n *toyNode) PrepareRecovery(context.Context, []slotmap.NodeID, bool) ([]string, error) {
	return []string{"plan 7f3e: nothing"}, nil
}
func (n *toyNode) CommitRecovery(context.Context, string) error { return nil }
func (n *toyNode) CancelRecovery(context.Context, string) error { return nil }
