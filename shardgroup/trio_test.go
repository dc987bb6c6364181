package shardgroup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/jepsen/tier"
	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/persistence/memstore"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/shardgroup/bus/memnet"
	"github.com/redoubtdb/redoubt/slotmap"
)

const testGroup slotmap.GroupID = "g"

// trio is a group of data members, without a metadata group, in virtual time.
type trio struct {
	t       *testing.T
	net     *memnet.Net
	table   *command.Table
	log     lockedBuffer
	members []*testMember
	room    atomic.Pointer[func(s *testMember) int64] // nil: disks have free space

	applying atomic.Pointer[func(s *testMember)] // nil, or called before each entry
	reads    atomic.Uint32                       // a ReadConsistency; 0 is ReadQuorum, as in a node
	memory   atomic.Pointer[fsm.MemoryRules]     // nil: no maxmemory

	cutOff atomic.Bool                  // the metadata group takes no changes
	old    atomic.Pointer[slotmap.Map]  // nil, or the map that all members still have
	hangs  atomic.Pointer[slotmap.Kind] // nil, or the changes that get no answer

	mu       sync.Mutex // guards topology
	topology *slotmap.Map
}

// testMember is one node with its member.
type testMember struct {
	*Group
	node   slotmap.NodeID
	disk   *memstore.Memory
	bus    *bus.Bus
	failed chan error   // has room for the first
	skew   atomic.Int64 // ms: how wrong its wall clock is
}

// lockedBuffer is where the members log.
type lockedBuffer struct {
	mu sync.Mutex // guards b
	b  bytes.Buffer
}

func (l *lockedBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

// count is how often a text stands in the log.
func (l *lockedBuffer) count(text string) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Count(l.b.String(), text)
}

// inBubble runs a test on a group whose data members are the nodes named, of which the
// first one founds the group.
func inBubble(t *testing.T, nodes string, test func(t *testing.T, g *trio)) {
	t.Helper()
	inBubbleWith(t, nodes, nil, test)
}

// inBubbleWith is inBubble for a group that knows more commands.
func inBubbleWith(
	t *testing.T, nodes string, more []*command.Spec, test func(t *testing.T, g *trio),
) {
	t.Helper()
	table, err := command.NewTable(command.Specs(), more)
	if err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		g := &trio{t: t, net: memnet.New(), table: table}
		names := strings.Fields(nodes)
		g.topology = mapOf(t, names)
		defer g.close()
		for i, name := range names {
			g.open(name, i == 0)
		}
		g.until("all members vote, and the slots are open", func() bool {
			l := g.leader()
			if l == nil {
				return false
			}
			c := l.replica.CommittedConfiguration() // no snapshot is taken before it is applied
			return c != nil && c.Voters() == len(names) && len(l.Machine().Owned()) > 0
		})
		test(t, g)
	})
}

// mapOf is a map in which one group of these nodes owns all slots.
func mapOf(t *testing.T, nodes []string) *slotmap.Map {
	t.Helper()
	node := func(name string) slotmap.Node {
		return slotmap.Node{ID: slotmap.NodeID(name), Incarnation: "1"}
	}
	m := slotmap.NewMap("c", node(nodes[0]), slotmap.Group{ID: testGroup})
	m = mustApply(t, m, slotmap.AssignSlots(testGroup,
		[]slotmap.Range{{Start: 0, End: slotmap.SlotCount - 1}}))
	for _, name := range nodes[1:] {
		m = mustApply(t, m, slotmap.AddNode(node(name),
			slotmap.Group{ID: slotmap.GroupID("of " + name)}, nil, 0, 0))
		m = mustApply(t, m, slotmap.MoveNode(slotmap.NodeID(name), testGroup))
	}
	return m
}

// Map, Changed and Change are a Topology, which fails when it is cut off.
func (g *trio) Map() *slotmap.Map {
	if old := g.old.Load(); old != nil {
		return old
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.topology
}

func (g *trio) Changed() <-chan struct{} { return nil }

func (g *trio) ReachableWitness(context.Context, *slotmap.Map, *slotmap.Group) slotmap.NodeID {
	return ""
}

func (g *trio) Change(ctx context.Context, c slotmap.Change) (*slotmap.Map, error) {
	if kind := g.hangs.Load(); kind != nil && c.Kind == *kind {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	if g.cutOff.Load() {
		return nil, errors.New("cut off")
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	next, err := g.topology.Apply(c)
	if err == nil {
		g.topology = next
	}
	return g.topology, err
}

func (g *trio) open(name string, founds bool) {
	g.t.Helper()
	s := &testMember{node: slotmap.NodeID(name), disk: memstore.New(),
		failed: make(chan error, 1)}
	g.members = append(g.members, s)
	g.start(s, g.Map().Group(testGroup).Witness == s.node, founds)
}

// readByLease makes all members read as with read-consistency lease.
func (g *trio) readByLease() { g.reads.Store(uint32(ReadLease)) }

// restart stops a member and opens it again.
func (g *trio) restart(s *testMember) {
	g.t.Helper()
	witness := s.Witness()
	g.stop(s)
	g.start(s, witness, false)
}

func (g *trio) start(s *testMember, witness, founds bool) {
	g.t.Helper()
	name := string(s.node)
	var err error
	s.bus, err = bus.Open(bus.Deps{
		Network: g.net.Host(name),
		Self: func() bus.Identity {
			return bus.Identity{Cluster: "c", Node: name, Incarnation: "1"}
		},
		Resolve: func(id string) (string, error) {
			host, _, _ := strings.Cut(id, ":")
			return host + ":17000", nil
		},
	}, name+":17000")
	if err != nil {
		g.t.Fatal(err)
	}
	g.openMember(s, witness, founds)
}

// openMember opens the member of a node whose bus runs.
func (g *trio) openMember(s *testMember, witness, founds bool) {
	g.t.Helper()
	name := string(s.node)
	id, check := name+":1", CheckDataSnapshot
	if witness {
		id, check = id+"~w", CheckWitnessSnapshot
	}
	store, err := s.disk.OpenGroup("g", persistence.GroupOptions{CheckSnapshot: check})
	if err != nil {
		g.t.Fatal(err)
	}
	if founds {
		if err := Bootstrap(store, name+":1"); err != nil {
			g.t.Fatal(err)
		}
	}
	fail := func(err error) {
		select {
		case s.failed <- err:
		default:
		}
	}
	s.Group, err = Open(Deps{
		Store: store, Bus: s.bus, Topology: g, Table: g.table, Fail: fail, Memory: g.memory.Load,
		Logger: slog.New(slog.NewTextHandler(&g.log, nil)).With("node", name),
		FreeSpace: func() int64 {
			if room := g.room.Load(); room != nil {
				return (*room)(s)
			}
			return persistence.UnlimitedSpace
		},
		Applying: func([]byte) {
			if applying := g.applying.Load(); applying != nil {
				(*applying)(s)
			}
		},
	}, Options{
		ID: testGroup, Node: s.node, ServerID: id, Witness: witness, NodeTimeout: time.Second,
		RequestTimeout: 5 * time.Second,
		Clock:          func() int64 { return time.Now().UnixMilli() + s.skew.Load() },
		Reads:          func() ReadConsistency { return ReadConsistency(g.reads.Load()) },
	})
	if err != nil {
		g.t.Fatal(err)
	}
}

func (g *trio) close() {
	if g.t.Failed() {
		fmt.Fprint(tier.Log(), g.log.b.String())
	}
	for _, s := range g.members {
		g.stop(s)
	}
}

// stop closes a member, as its node does when the member has failed.
func (g *trio) stop(s *testMember) {
	if s.Group == nil {
		return
	}
	_ = s.Group.Close()
	_ = s.bus.Close()
	s.Group = nil
}

// leader is the member that leads and may serve, nil if there is none.
func (g *trio) leader() *testMember {
	for _, s := range g.members {
		if s.Group != nil && s.Leading() && s.replica.LeaseValid() {
			return s
		}
	}
	return nil
}

func (g *trio) followers() (out []*testMember) {
	l := g.leader()
	for _, s := range g.members {
		if s != l {
			out = append(out, s)
		}
	}
	return out
}

// until waits in virtual time.
func (g *trio) until(what string, ok func() bool) {
	g.t.Helper()
	for range 120_000 {
		if ok() {
			return
		}
		time.Sleep(time.Millisecond)
	}
	g.t.Fatalf("never: %s", what)
}

// do runs one command on the leader and returns its reply.
func (g *trio) do(line string) (string, error) {
	g.t.Helper()
	var l *testMember
	g.until("a leader", func() bool { l = g.leader(); return l != nil })
	return g.doOn(l, line)
}

// doOn runs one command on a member.
func (g *trio) doOn(s *testMember, line string) (string, error) {
	g.t.Helper()
	return g.doOp(s, g.op(line))
}

func (g *trio) doOp(s *testMember, op fsm.Op) (string, error) {
	w := new(resp.Writer)
	refuse := func(w *resp.Writer, _ *fsm.Op) { w.Error("REFUSED") }
	err := s.Do(&fsm.Request{Ops: []fsm.Op{op}, W: w, Refuse: refuse})
	return string(w.Bytes()), err
}

func (g *trio) op(line string) fsm.Op {
	g.t.Helper()
	var args [][]byte
	for f := range strings.FieldsSeq(line) {
		args = append(args, []byte(f))
	}
	spec, text := g.table.Resolve(args)
	if spec == nil {
		g.t.Fatalf("%q: %s", line, text)
	}
	op := fsm.Op{Spec: spec, Args: args, Slot: fsm.NoSlot}
	if len(args) > 1 {
		op.Slot = int32(slotmap.KeySlot(args[1]))
	}
	return op
}

// fill writes n keys.
func (g *trio) fill(n int) {
	g.t.Helper()
	for i := range n {
		line := fmt.Sprintf("SET key:%d %d", i, i)
		if out, err := g.do(line); err != nil || out != "+OK\r\n" {
			g.t.Fatalf("%s: %q, %v", line, out, err)
		}
	}
}

// applied waits until every open member has applied what the leader has.
func (g *trio) applied() {
	g.t.Helper()
	g.until("all have applied the same", func() bool {
		l := g.leader()
		if l == nil {
			return false
		}
		for _, s := range g.members {
			if s.Group != nil && s.Machine().Applied() != l.Machine().Applied() {
				return false
			}
		}
		return true
	})
}
