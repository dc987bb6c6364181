package replica

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/redoubtdb/redoubt/jepsen/stall"
	"github.com/redoubtdb/redoubt/jepsen/tier"
	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/persistence/memstore"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/shardgroup/bus/memnet"
)

const newTerm = "new term" // proposed by every new leader

// member is one node with one replica.
type member struct {
	*Replica
	running atomic.Pointer[Replica] // the same, for goroutines that watch
	t       *testing.T
	name    string
	net     *memnet.Net
	options Options
	retain  func() uint64
	wrapLog func(raft.LogStore) raft.LogStore // nil: the log as it is
	disk    *memstore.Memory
	store   *persistence.GroupStore
	bus     *bus.Bus
	fsm     *list
	follow  sync.WaitGroup
	up      bool
	logger  *slog.Logger  // nil: testLogger
	deaf    bool          // nobody reads Leadership
	pace    time.Duration // that its state machine takes for an entry
	torn    *rand.Rand    // nil, or what is sent comes in pieces: see tornLayer
}

func idOf(name string) string { return name + ":1" }

// isWitness reports whether a server is one: their names begin with w.
func isWitness(id string) bool { return strings.HasPrefix(id, "w") }

// trio is a group under test.
type trio struct {
	t       *testing.T
	net     *memnet.Net
	members []*member
	mu      sync.Mutex // guards what watchers see: the list of members, and acked
	acked   []string
	stop    chan struct{}
	watch   sync.WaitGroup
	overlap int // moments at which two members had a lease

	snapshotEntries uint64  // of members made from now on
	exposed         hazards // likewise
}

// inBubble runs a test in virtual time on a group of the given voters. Whatever
// the test leaves running is stopped; a goroutine that does not end fails it.
func inBubble(t *testing.T, names string, test func(t *testing.T, g *trio)) {
	t.Helper()
	inBubbleExposed(t, names, 0, test)
}

// inBubbleExposed takes wrappers out of all members.
func inBubbleExposed(t *testing.T, names string, h hazards, test func(t *testing.T, g *trio)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		g := &trio{t: t, net: memnet.New(), stop: make(chan struct{}), exposed: h}
		var c Configuration
		for name := range strings.FieldsSeq(names) {
			c.Servers = append(c.Servers, Server{ID: idOf(name), Voter: true})
		}
		for _, s := range c.Servers {
			m := g.add(strings.TrimSuffix(s.ID, ":1"))
			m.open()
			if err := Bootstrap(m.store, c); err != nil {
				t.Fatal(err)
			}
			m.start()
		}
		g.watch.Go(g.watchLeases)
		defer g.end()
		test(t, g)
	})
}

// end stops everything and checks what was watched.
func (g *trio) end() {
	close(g.stop)
	g.watch.Wait()
	for _, m := range g.members {
		m.expectHealthy()
		m.shutdown()
	}
	time.Sleep(maxLate) // of tornLayer
	if g.overlap > 0 {
		g.t.Errorf("two members had a lease at %d moments", g.overlap)
	}
}

// add makes a member that is not started.
func (g *trio) add(name string) *member {
	m := &member{t: g.t, name: name, net: g.net, disk: memstore.New()}
	m.options = Options{ID: idOf(name), TrailingEntries: 10, SnapshotEntries: g.snapshotEntries,
		IsWitness: isWitness, exposed: g.exposed}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.members = append(g.members, m)
	return m
}

// open opens bus and storage.
func (m *member) open() {
	m.t.Helper()
	var err error
	m.store, err = m.disk.OpenGroup("g", persistence.GroupOptions{})
	if err != nil {
		m.t.Fatal(err)
	}
	if m.wrapLog != nil {
		m.store.Log = m.wrapLog(m.store.Log)
	}
	m.bus, err = bus.Open(bus.Deps{
		Network: m.net.Host(m.name),
		Self: func() bus.Identity {
			return bus.Identity{Cluster: "c", Node: m.name, Incarnation: "1"}
		},
		Resolve: func(id string) (string, error) { return strings.TrimSuffix(id, ":1") + ":17000", nil },
	}, m.name+":17000")
	if err != nil {
		m.t.Fatal(err)
	}
}

// start starts the replica on what open opened.
func (m *member) start() {
	m.t.Helper()
	var layer StreamLayer
	layer, err := m.bus.Layer(bus.Channel{Kind: bus.KindGroup, Group: "g"})
	if err != nil {
		m.t.Fatal(err)
	}
	if m.torn != nil {
		layer = &tornLayer{StreamLayer: layer, rnd: m.torn}
	}
	m.fsm = &list{pace: m.pace}
	logger := m.logger
	if logger == nil {
		logger = testLogger(m.name)
	}
	m.Replica, err = Start(Deps{Store: m.store, Layer: layer, FSM: m.fsm, Logger: logger,
		Retain: m.retain}, m.options)
	if err != nil {
		m.t.Fatal(err)
	}
	m.running.Store(m.Replica)
	m.up = true
	if !m.deaf {
		m.follow.Go(m.lead)
	}
}

func testLogger(name string) *slog.Logger {
	if tier.LogFile() == "" {
		return nil
	}
	return slog.New(slog.NewTextHandler(tier.Log(),
		&slog.HandlerOptions{Level: slog.LevelDebug})).With("member", name)
}

// lead proposes the first entry of each term this member leads.
func (m *member) lead() {
	for {
		select {
		case change := <-m.Leadership():
			if change.Leader {
				m.follow.Go(func() { _ = m.Propose([]byte(newTerm)).Wait(m.ctx) })
			}
		case <-m.ctx.Done():
			return
		}
	}
}

// expectHealthy fails the test if the member has failed and the test did not look.
func (m *member) expectHealthy() {
	m.t.Helper()
	if m.Replica == nil {
		return
	}
	select {
	case err := <-m.Failed():
		m.t.Errorf("%s failed: %v", m.name, err)
	default:
	}
}

func (m *member) shutdown() {
	m.t.Helper()
	if !m.up {
		return
	}
	m.up = false
	// Stalls may add up to more than shutdownLimit. The bubble still finds goroutines that never end.
	if err := m.Shutdown(); err != nil && !stall.Enabled {
		m.t.Errorf("shutdown of %s: %v", m.name, err)
	}
	m.follow.Wait()
	_ = m.bus.Close()
	_ = m.store.Close()
}

// crash ends the member at once: disk and network are gone before it is.
func (m *member) crash() { m.t.Helper(); m.end((*memstore.Memory).Crash) }

// end is crash with a fault of the disk's choice.
func (m *member) end(disk func(*memstore.Memory)) {
	m.t.Helper()
	m.expectHealthy()
	disk(m.disk)
	m.net.Crash(m.name)
	m.shutdown()
	select {
	case err := <-m.Failed(): // unlike a killed process, it may have seen its disk go
		if !errors.Is(err, persistence.ErrClosed) {
			m.t.Errorf("%s failed: %v", m.name, err)
		}
	default:
	}
	m.disk.Reopen()
}

// restart starts a member that was shut down or crashed.
func (m *member) restart() {
	m.t.Helper()
	m.open()
	m.start()
}

func (g *trio) member(name string) *member {
	for _, m := range g.members {
		if m.name == name || idOf(m.name) == name {
			return m
		}
	}
	return nil
}

// watchLeases counts the moments at which two members have a lease.
func (g *trio) watchLeases() {
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	if stall.Enabled {
		tick.Reset(10 * time.Millisecond) // in that build the checks would take 40 % of the time
	}
	for {
		select {
		case <-tick.C:
			g.checkLeases()
		case <-g.stop:
			return
		}
	}
}

// checkLeases asks the first holder again when it finds a second one. A transfer takes no virtual
// time, so a whole one may lie between two questions.
func (g *trio) checkLeases() {
	g.mu.Lock()
	members := slices.Clone(g.members)
	g.mu.Unlock()
	var holder *Replica
	for _, m := range members {
		r := m.running.Load()
		if r == nil || !r.LeaseValid() {
			continue
		}
		if holder != nil && holder.LeaseValid() {
			g.overlap++
			return
		}
		holder = r
	}
}

// eventually waits, in virtual time.
func (g *trio) eventually(what string, ok func() bool) {
	g.t.Helper()
	for range 30_000 {
		if ok() {
			return
		}
		if g.t.Failed() {
			g.t.FailNow()
		}
		time.Sleep(time.Millisecond)
	}
	g.t.Fatalf("never: %s", what)
}

// leader waits for a leader, among the members that are not excluded, that may
// read.
func (g *trio) leader(not ...*member) *member {
	g.t.Helper()
	var found *member
	g.eventually("a leader that may read", func() bool {
		for _, m := range g.members {
			if m.up && !slices.Contains(not, m) && m.LeaseValid() {
				found = m
				return true
			}
		}
		return false
	})
	return found
}

// put proposes an entry and remembers it if it was acknowledged.
func (g *trio) put(m *member, entry string) error {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
	defer cancel()
	err := m.running.Load().Propose([]byte(entry)).Wait(ctx)
	if err == nil {
		g.mu.Lock()
		defer g.mu.Unlock()
		g.acked = append(g.acked, entry)
	}
	return err
}

// ackedCount is how many entries were acknowledged.
func (g *trio) ackedCount() int {
	g.mu.Lock()
	defer g.mu.Unlock()
	return len(g.acked)
}

// lastAcked is the entry that was acknowledged last.
func (g *trio) lastAcked() string {
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(g.acked) == 0 {
		return ""
	}
	return g.acked[len(g.acked)-1]
}

// reader reads from every member, as it may, until stopped: what was
// acknowledged before a read began must be seen by it.
func (g *trio) reader(stop <-chan struct{}) (byLease, byQuorum int) {
	for {
		select {
		case <-stop:
			return byLease, byQuorum
		case <-time.After(time.Millisecond):
		}
		for _, m := range g.members {
			r := m.running.Load()
			acked := g.lastAcked()
			if acked == "" {
				continue
			}
			seen := r.machine.inner.(*list).has(acked)
			if r.LeaseValid() {
				byLease++
				if !seen {
					g.t.Errorf("%s reads by lease without %q, which was acknowledged before", m.name, acked)
				}
			}
			ctx, cancel := context.WithTimeout(g.t.Context(), 50*time.Millisecond)
			if r.Confirm(ctx) == nil {
				byQuorum++
				if !r.machine.inner.(*list).has(acked) {
					g.t.Errorf("%s reads by quorum without %q, which was acknowledged before", m.name, acked)
				}
			}
			cancel()
		}
	}
}

func (g *trio) mustPut(m *member, entry string) {
	g.t.Helper()
	if err := g.put(m, entry); err != nil {
		g.t.Fatalf("put %q: %v", entry, err)
	}
}

// converge waits until all members that are up have the same entries, and
// checks that every acknowledged one is among them, once.
func (g *trio) converge() {
	g.t.Helper()
	var all [][]string
	defer func() {
		if g.t.Failed() {
			g.describe()
		}
	}()
	g.eventually("all have the same entries", func() bool {
		all = all[:0]
		for _, m := range g.members {
			if m.up {
				all = append(all, m.fsm.all())
			}
		}
		for _, entries := range all {
			if !slices.Equal(entries, all[0]) || len(entries) < g.ackedCount() {
				return false
			}
		}
		return true
	})
	g.eventually("all know the same members", g.sameMembers)
	count := make(map[string]int)
	for _, e := range all[0] {
		count[e]++
	}
	for _, e := range g.acked {
		if count[e] != 1 {
			g.t.Errorf("acknowledged %q is there %d times", e, count[e])
		}
	}
}

// sameMembers reports whether the members that are up have the same configuration.
func (g *trio) sameMembers() bool {
	var first *Configuration
	for _, m := range g.members {
		if !m.up {
			continue
		}
		c := m.Configuration()
		if first == nil {
			first = &c
		}
		if !slices.Equal(c.Servers, first.Servers) {
			return false
		}
	}
	return true
}

// describe logs how the members stand.
func (g *trio) describe() {
	for _, m := range g.members {
		first, _ := m.store.Log.FirstIndex()
		leader, term := m.Leader()
		g.t.Logf("%s: up %v %s term %d leader %q, log %d to %d, commit %d, applied %d, "+
			"snapshot %d, %d entries, %d acked",
			m.name, m.up, m.State(), term, leader, first, m.LastIndex(), m.CommitIndex(), m.AppliedIndex(),
			m.SnapshotIndex(), len(m.fsm.all()), g.ackedCount())
	}
}

func (g *trio) others(m *member) []*member {
	return slices.DeleteFunc(slices.Clone(g.members), func(x *member) bool { return x == m })
}

// isolate cuts a member off from all others.
func (g *trio) isolate(m *member) {
	for _, x := range g.others(m) {
		g.net.CutBoth(m.name, x.name)
	}
}

// header is that of the requests that this member sends.
func (m *member) header() raft.RPCHeader {
	id := []byte(m.options.ID)
	return raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: id, Addr: id}
}

// list is a state machine that remembers every entry.
type list struct {
	mu        sync.Mutex
	entries   []string
	index     uint64
	term      uint64
	restore   int   // how many snapshots were restored
	halted    error // set by the entry "halt"
	onApply   func(index uint64, entry string)
	onRestore func()          // nil, or called by Restore
	tear      bool            // Restore fails half-way
	until     <-chan struct{} // nil, or when snapshots are written
	pace      time.Duration   // that an entry takes; not changed any more
}

func (l *list) Apply(index, term uint64, data []byte) {
	if l.pace > 0 {
		time.Sleep(l.pace)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if index <= l.index || term < l.term {
		panic(fmt.Sprintf("entry %d of term %d after %d of %d", index, term, l.index, l.term))
	}
	l.index, l.term = index, term
	if string(data) == "halt" {
		l.halted = errors.New("told to halt")
		return
	}
	l.entries = append(l.entries, string(data))
	if l.onApply != nil {
		l.onApply(index, string(data))
	}
}

func (l *list) Halted() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.halted
}

type listSnapshot struct {
	Index, Term uint64
	Entries     []string
}

func (s *listSnapshot) Write(w io.Writer) error { return json.NewEncoder(w).Encode(s) }
func (s *listSnapshot) Release()                {}

func (l *list) Snapshot() (Snapshot, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	s := &listSnapshot{l.index, l.term, slices.Clone(l.entries)}
	if l.until != nil {
		return slowSnapshot{s, l.until}, nil
	}
	return s, nil
}

// delay has snapshots written when a channel is closed.
func (l *list) delay(until <-chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.until = until
}

func (l *list) Restore(r io.Reader) error {
	var s listSnapshot
	if err := json.NewDecoder(r).Decode(&s); err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.onRestore != nil {
		l.onRestore()
	}
	if l.tear {
		l.entries = s.Entries[:len(s.Entries)/2]
		return errors.New("torn")
	}
	l.entries, l.index, l.term = s.Entries, s.Index, s.Term
	l.restore++
	return nil
}

// has reports whether an entry was applied; only the latest few are looked at,
// the caller asks for recent ones.
func (l *list) has(entry string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Contains(l.entries[max(0, len(l.entries)-200):], entry)
}

func (l *list) all() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(l.entries), func(e string) bool { return e == newTerm })
}

// keep forgets all but the latest entries, as if they had overwritten the others.
func (l *list) keep(n int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.entries = l.entries[len(l.entries)-n:]
}

// tornLayer is a network on which what a member sends comes in pieces, some of them late, and on
// which a connection breaks now and then with a part of a request, or of an answer, on its way.
type tornLayer struct {
	StreamLayer
	mu  sync.Mutex // guards rnd
	rnd *rand.Rand
}

// maxLate is how late a piece comes at most.
const maxLate = 30 * time.Millisecond

var errTorn = errors.New("the connection broke in the middle")

func (l *tornLayer) Dial(id string, timeout time.Duration) (net.Conn, error) {
	return l.tear(l.StreamLayer.Dial(id, timeout))
}

func (l *tornLayer) Accept() (net.Conn, error) { return l.tear(l.StreamLayer.Accept()) }

func (l *tornLayer) tear(c net.Conn, err error) (net.Conn, error) {
	if err != nil {
		return nil, err
	}
	return &tornConn{c, l}, nil
}

// roll is a number below n.
func (l *tornLayer) roll(n int) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.rnd.IntN(n)
}

type tornConn struct {
	net.Conn
	of *tornLayer
}

func (c *tornConn) Write(b []byte) (n int, err error) {
	const breaks, late = 500, 50 // one write in so many
	torn := c.of.roll(breaks) == 0
	for len(b) > n && err == nil {
		piece := 1 + c.of.roll(len(b)-n)
		var wrote int
		wrote, err = c.Conn.Write(b[n : n+piece])
		n += wrote
		if err == nil && torn {
			_ = c.Close()
			return n, errTorn
		}
		if c.of.roll(late) == 0 {
			time.Sleep(time.Duration(c.of.roll(int(maxLate))))
		}
	}
	return n, err
}
