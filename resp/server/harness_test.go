package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/fsm/lua"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/resp/processors"
	"github.com/redoubtdb/redoubt/resp/server/config"
	"github.com/redoubtdb/redoubt/resp/server/scripts"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Nodes and groups of the cluster that tests see: this node and its replica in one group, a
// stranger in another.
const (
	nodeSelf    slotmap.NodeID  = "1111111111111111111111111111111111111111"
	nodePartner slotmap.NodeID  = "2222222222222222222222222222222222222222"
	nodeOther   slotmap.NodeID  = "3333333333333333333333333333333333333333"
	groupSelf   slotmap.GroupID = "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa"
	groupOther  slotmap.GroupID = "bbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb"
)

// replyTimeout is how long a test waits for what comes over a real connection.
const replyTimeout = 30 * time.Second

// fixture is a Server over a real state machine, with everything else faked.
type fixture struct {
	t        *testing.T
	server   *Server
	shard    *machineShard
	topology *fakeTopology
	config   *config.Live
	inspect  *struct{ Inspector } // tests may replace it
	peers    *fakePeers
	listener *pipeListener
	served   chan error

	beforeChange func() // of users; nil: nothing happens
	userFile     []byte // what the aclfile has; nil: there is none
}

// newFixture starts a server whose node leads the group of all slots. Call it inside a synctest
// bubble.
func newFixture(t *testing.T, options ...string) *fixture {
	t.Helper()
	return newFixtureOf(t, dataSpecs(), fakeEngine{}, options...)
}

// newScriptFixture is newFixture with real scripts.
func newScriptFixture(t *testing.T, options ...string) *fixture {
	t.Helper()
	var f *fixture
	engine := lua.NewEngine(func() []slotmap.Library { return f.topology.Map().Libraries() }, nil)
	f = newFixtureOf(t, append(command.Specs(), lua.Specs(engine)...), engine, options...)
	return f
}

func newFixtureOf(
	t *testing.T, specs []*command.Spec, engine scripts.Engine, options ...string,
) *fixture {
	t.Helper()
	cfg, _, err := config.Parse(append([]string{"--databases", "16"}, options...), nil)
	if err != nil {
		t.Fatal(err)
	}
	f := &fixture{t: t, config: config.NewLive(cfg), inspect: &struct{ Inspector }{},
		topology: newFakeTopology(t, slotmap.Range{Start: 0, End: slotmap.SlotCount - 1})}
	f.shard, f.peers = newMachineShard(t, specs), &fakePeers{}
	f.inspect.Inspector = &fakeInspector{}
	f.server, err = New(Deps{
		Config: f.config, Topology: f.topology, Shard: f.shard, Specs: specs, Scripts: engine,
		Databases:  func() int { return cfg.Clients.Databases },
		CrossSlots: func() bool { return f.config.Load().Cluster.AllowCrossSlot },
		Admin:      mapAdmin{f: f}, Inspect: f.inspect,
		KeptUsers: func() []*slotmap.User { return f.topology.kept },
		Peers:     f.peers, Events: f.shard.events, Log: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	f.listener = newPipeListener()
	f.served = make(chan error, 1)
	go func(l net.Listener) { f.served <- f.server.Serve(l) }(f.listener)
	return f
}

// mapAdmin is an Admin that changes the map's users and libraries, has an aclfile, and accepts any
// addresses. Its other methods panic.
type mapAdmin struct {
	Admin
	f *fixture
}

func (a mapAdmin) ChangeUsers(_ context.Context, c slotmap.Change) error {
	if len(c.Users)+len(c.Gone) > 0 && c.Cluster != a.f.topology.Map().ClusterID {
		a.f.t.Errorf("a change of users for the cluster %q", c.Cluster)
	}
	if a.f.beforeChange != nil {
		a.f.beforeChange()
	}
	m, err := a.f.topology.Map().Apply(c)
	if err == nil {
		a.f.topology.show(m)
	}
	return err
}

func (mapAdmin) Announce(context.Context, config.Announce) error { return nil }

func (a mapAdmin) ReadUserFile() ([]byte, error) {
	if a.f.userFile == nil {
		return nil, fs.ErrNotExist
	}
	return a.f.userFile, nil
}

func (a mapAdmin) WriteUserFile(content []byte) error {
	a.f.userFile = content
	return nil
}

func (a mapAdmin) ChangeLibraries(_ context.Context, c slotmap.Change) error {
	m, err := a.f.topology.Map().Apply(c)
	if err != nil { // clients see what follows the kind of error, as the node has it
		_, text, _ := strings.Cut(err.Error(), ": ")
		return errors.New("ERR " + cmp.Or(text, "Library not found"))
	}
	a.f.topology.show(m)
	return nil
}

// close ends the server; the bubble then sees whether a goroutine was left behind.
func (f *fixture) close() {
	f.server.Close()
	if err := <-f.served; !errors.Is(err, ErrClosed) {
		f.t.Errorf("Serve returned %v", err)
	}
}

// bubble runs a test in virtual time against a fresh server: one that serves each connection by a
// goroutine, and one that serves all of them by the event loop.
func bubble(t *testing.T, test func(t *testing.T, f *fixture), options ...string) {
	t.Helper()
	for _, kind := range []string{"goroutines", "loop"} {
		t.Run(kind, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFixture(t, options...)
				defer f.close()
				if kind == "loop" {
					f.server.loop.kind = pipePolling()
				}
				test(t, f)
				f.checkProcessors()
			})
		})
	}
}

// checkProcessors fails the test if a connection that waits for something has a processor.
func (f *fixture) checkProcessors() {
	f.t.Helper()
	synctest.Wait()
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	for range max(runtime.GOMAXPROCS(0), 2) { // as many as there are
		taken, ok := f.server.rounds.Take(ctx, processors.First)
		if !ok {
			f.t.Error("a connection that waits has a processor")
			return
		}
		defer f.server.rounds.Free(taken)
	}
}

// set changes the configuration as CONFIG SET does.
func (f *fixture) set(name, value string) {
	f.t.Helper()
	if err := f.config.Set([][2]string{{name, value}}, config.SetOptions{}, nil); err != nil {
		f.t.Fatal(err)
	}
}

// dataSpecs are the state machine's commands, and stand-ins for the scripts.
func dataSpecs() []*command.Spec {
	return append(command.Specs(),
		fakeScript("eval", command.ScriptBody, command.MayReplicate),
		fakeScript("eval_ro", command.ScriptBody, command.ReadOnly),
		fakeScript("fcall", command.FunctionName, command.MayReplicate),
		fakeScript("fcall_ro", command.FunctionName, command.ReadOnly))
}

// fakeScript answers the script's text; "bad" ones do not compile.
func fakeScript(name string, program command.Program, flags command.Flag) *command.Spec {
	return &command.Spec{
		Name: name, Arity: -3, Flags: flags | command.NoScript | command.NoMandatoryKeys, Group: "fake",
		Keys: []command.KeySpec{{Index: 2, KeyNum: true, FirstKey: 1, Step: 1}}, Program: program,
		Do: command.Parsed(
			func(a *command.Args) int64 { return a.IntIn(a.All[2], 0, int64(len(a.All)-3)) },
			func(c *command.Ctx, _ int64) {
				if err := compileFake(c.Args[1]); err != nil {
					c.W.Error(err.Error())
					return
				}
				c.W.BulkString(name + " " + string(c.Args[1]))
			}),
	}
}

// fakeEngine knows which of the stand-ins compile.
type fakeEngine struct{}

func (fakeEngine) Compile(body []byte) error                       { return compileFake(body) }
func (fakeEngine) ReadOnly([]byte) bool                            { return false }
func (fakeEngine) Load(code []byte) (l slotmap.Library, err error) { return l, compileFake(code) }

func compileFake(body []byte) error {
	if strings.HasPrefix(string(body), "bad") {
		return errors.New("ERR Error compiling script")
	}
	return nil
}

// fakePeers notes what is sent to other nodes.
type fakePeers struct {
	sending func() // nil: it takes no time

	mu   sync.Mutex
	sent []string
}

func (p *fakePeers) Publish(sharded bool, channel, message []byte) {
	if p.sending != nil {
		p.sending()
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.sent = append(p.sent, fmt.Sprintf("%t %s %s", sharded, channel, message))
}

func (*fakePeers) WantShardMessages(context.Context)            {}
func (*fakePeers) Ask(context.Context, string, []byte) [][]byte { return nil }
func (*fakePeers) Handle(string, CallHandler)                   {}

// fakeTopology is a map that tests replace.
type fakeTopology struct {
	m     atomic.Pointer[slotmap.Map]
	looks atomic.Int64    // calls of Map
	kept  []*slotmap.User // Deps.KeptUsers; set before a map is shown

	mu      sync.Mutex // guards changed
	changed chan struct{}
}

func (f *fakeTopology) show(m *slotmap.Map) {
	f.m.Store(m)
	f.mu.Lock()
	defer f.mu.Unlock()
	close(f.changed)
	f.changed = make(chan struct{})
}

func (f *fakeTopology) Changed() <-chan struct{} {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.changed
}

func noUsers() []*slotmap.User { return nil }

func newFakeTopology(t *testing.T, own ...slotmap.Range) *fakeTopology {
	t.Helper()
	self := slotmap.Node{
		ID: nodeSelf, Incarnation: "1", Host: "10.0.0.1", Port: 7001, BusPort: 17001,
	}
	m := slotmap.NewMap("cluster", self, slotmap.Group{ID: groupSelf, Leader: nodeSelf})
	f := &fakeTopology{changed: make(chan struct{})}
	f.m.Store(m)
	if len(own) > 0 {
		f.change(t, slotmap.AssignSlots(groupSelf, own))
	}
	return f
}

func (f *fakeTopology) change(t *testing.T, changes ...slotmap.Change) {
	t.Helper()
	for _, c := range changes {
		m, err := f.m.Load().Apply(c)
		if err != nil {
			t.Fatalf("%s: %v", c.Kind, err)
		}
		f.show(m)
	}
}

func (f *fakeTopology) Map() *slotmap.Map {
	f.looks.Add(1)
	return f.m.Load()
}

func (*fakeTopology) Behind() []slotmap.NodeID          { return nil }
func (*fakeTopology) Displaced(*slotmap.Node) bool      { return false }
func (*fakeTopology) AcceptsClients(*slotmap.Node) bool { return false }
func (f *fakeTopology) Self() slotmap.NodeID            { return nodeSelf }
func (f *fakeTopology) MetaLeader() slotmap.NodeID      { return nodeSelf }

// machineShard is a data group of one: each request is an entry, applied at once.
type machineShard struct {
	full     atomic.Bool                     // there is no memory left
	shut     atomic.Bool                     // the slots have come by the map, and their gates not yet
	rules    atomic.Pointer[fsm.MemoryRules] // nil: no limit
	follower atomic.Bool
	leader   atomic.Pointer[slotmap.NodeID]
	lookedAt atomic.Int64 // slots, by Empty

	// do, if set, decides the outcome of a request instead; it may call apply.
	do func(ctx context.Context, r *fsm.Request) error
	// fault, if set, is the error of reads and watches.
	fault error

	events *fsm.Events

	mu      sync.Mutex
	machine *fsm.Machine
	index   uint64
	batches [][]string // per request, what its ops are
	reads   []string
}

func newMachineShard(t *testing.T, specs []*command.Spec) *machineShard {
	t.Helper()
	table, err := MachineTable(specs)
	if err != nil {
		t.Fatal(err)
	}
	s := &machineShard{events: &fsm.Events{}}
	s.machine = fsm.New(fsm.Options{
		Table: table, Databases: sixteen, Events: s.events, Memory: s.rules.Load,
	})
	s.gates(t, fsm.GateOwned, 1)
	s.setLeader(nodeSelf)
	return s
}

func (s *machineShard) gates(t *testing.T, g fsm.Gate, epoch uint64) {
	t.Helper()
	s.gate(t, fsm.GateChange{From: 0, To: slotmap.SlotCount - 1, Gate: g, Epoch: epoch})
}

func (s *machineShard) gate(t *testing.T, change fsm.GateChange) {
	t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.commit(fsm.EncodeGates(fsm.Header{}, []fsm.GateChange{change})); err != nil {
		t.Fatal(err)
	}
}

func (s *machineShard) setLeader(id slotmap.NodeID) {
	s.leader.Store(&id)
	s.follower.Store(id != nodeSelf)
}

func (s *machineShard) OOM() string {
	if s.full.Load() {
		return resp.ErrOOM
	}
	return ""
}
func (s *machineShard) Empty(n uint16) bool {
	s.lookedAt.Add(1)
	return s.machine.SlotLen(n) == 0
}

func (s *machineShard) Opened(uint16) bool { return !s.shut.Load() }
func (s *machineShard) Leading() bool      { return !s.follower.Load() }
func (s *machineShard) Held() bool         { return false }

func (s *machineShard) Leader() slotmap.NodeID { return *s.leader.Load() }

// It prepares no write, peeks at no key, has no script that takes long, and hears its leader.
func (*machineShard) TakesLong(*fsm.Op) bool                            { return false }
func (*machineShard) Prepare(context.Context, *fsm.Op, func())          {}
func (*machineShard) Peek(*fsm.Op, *resp.Writer, int64) (Proof, uint64) { return nil, 0 }
func (*machineShard) PeekReplica(*fsm.Op, *resp.Writer, ReadIndex) bool { return false }
func (*machineShard) Prefetch(uint32, [][]byte)                         {}
func (*machineShard) Busy() bool                                        { return false }
func (*machineShard) KillScript() bool                                  { return false }
func (*machineShard) RunningScript() ([][]byte, time.Duration)          { return nil, 0 }
func (*machineShard) LeaderUnreachable() bool                           { return false }

// restOfShard embeds a Shard one level deeper, so that a part that stands beside it wins.
type restOfShard struct{ Shard }

// usePeeker replaces that part of a server's Shard.
func usePeeker(s *Server, p Peeker) {
	s.shard = struct {
		Peeker
		restOfShard
	}{p, restOfShard{s.shard}}
}

// usePreparer replaces that part of a server's Shard.
func usePreparer(s *Server, p Preparer) {
	s.shard = struct {
		Preparer
		restOfShard
	}{p, restOfShard{s.shard}}
}

// Submit lets each request run by itself.
func (s *machineShard) Submit(
	ctx context.Context, requests []*fsm.Request, tell []func(err error),
) {
	for i, r := range requests {
		told := tell[i]
		go func() { told(s.Do(ctx, r)) }()
	}
}

func (*machineShard) Outcome(err error) error { return err }

func (s *machineShard) Do(ctx context.Context, r *fsm.Request) error {
	s.mu.Lock()
	s.batches = append(s.batches, names(r.Ops))
	s.mu.Unlock()
	if s.do != nil {
		return s.do(ctx, r)
	}
	return s.apply(r)
}

// apply commits a request and applies it.
func (s *machineShard) apply(r *fsm.Request) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	h := fsm.Header{Kind: fsm.KindCommands, Level: slotmap.NewestLevel, Now: time.Now().UnixMilli()}
	if r.Evaluates() {
		if r.Dismissed != nil && r.Dismissed() {
			return ErrDismissed
		}
		s.machine.Evaluate(h, []*fsm.Request{r}, nil)
	}
	var e fsm.Encoder
	e.Begin(h)
	e.AddRequest(r)
	if err := s.commit(e.Finish(), r); err != nil {
		return err
	}
	if r.Waiting != nil {
		s.tickLater()
	}
	return nil
}

// tickLater lets time go on when somebody has waited for long enough. s.mu is held.
func (s *machineShard) tickLater() {
	if at, ok := s.machine.NextExpiry(); ok && s.machine.Waiters() > 0 {
		time.AfterFunc(max(time.Until(time.UnixMilli(at+1)), time.Millisecond), s.tick)
	}
}

// commit applies an entry. s.mu is held.
func (s *machineShard) commit(entry []byte, batch ...*fsm.Request) error {
	s.index++
	err := s.machine.Apply(s.index, 1, entry, batch)
	s.machine.TellClients()
	return err
}

// tick lets time go on.
func (s *machineShard) tick() {
	s.mu.Lock()
	defer s.mu.Unlock()
	h := fsm.Header{Kind: fsm.KindTick, Level: slotmap.NewestLevel, Now: time.Now().UnixMilli()}
	_ = s.commit(fsm.EncodeTick(h, fsm.TickBody{}))
	s.tickLater()
}

func (s *machineShard) Read(_ context.Context, op *fsm.Op, w *resp.Writer, o ReadOptions) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.reads = append(s.reads, name(op))
	switch {
	case s.fault != nil:
		return s.fault
	case s.follower.Load() && !o.Replica:
		return ErrNotRun
	}
	if s.machine.View(op, w, time.Now().UnixMilli()) != fsm.Served {
		return ErrNotOwned
	}
	return nil
}

func (s *machineShard) Watch(_ context.Context, database uint32, key []byte) (fsm.Watch, error) {
	if s.fault != nil {
		return fsm.Watch{}, s.fault
	}
	return s.machine.WatchKey(database, key, time.Now().UnixMilli()), nil
}

func (s *machineShard) WatchWhole(
	_ context.Context, database uint32, key []byte,
) (fsm.Watch, error) {
	if s.fault != nil {
		return fsm.Watch{}, s.fault
	}
	return s.machine.WatchWhole(database, key, time.Now().UnixMilli()), nil
}

// sixteen is how many databases there are.
func sixteen() int { return 16 }

func never() bool { return false }

// taken returns what was asked of the shard since the last call.
func (s *machineShard) taken() (batches [][]string, reads []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	batches, reads, s.batches, s.reads = s.batches, s.reads, nil, nil
	return batches, reads
}

func names(ops []fsm.Op) []string {
	out := make([]string, len(ops))
	for i := range ops {
		out[i] = name(&ops[i])
	}
	return out
}

func name(op *fsm.Op) string {
	switch {
	case op.Place != nil:
		return "local"
	case op.Spec == nil:
		return "withdraw"
	}
	return op.Spec.Name
}
