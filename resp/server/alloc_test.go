package server

import (
	"context"
	"io"
	"log/slog"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/resp/server/config"
	"github.com/redoubtdb/redoubt/resp/server/poll"
	"github.com/redoubtdb/redoubt/slotmap"
)

// nilShard answers at once and does nothing, so that what is measured is the frontend alone.
type nilShard struct{ machineShard }

func (*nilShard) Leading() bool { return true }

func (*nilShard) Do(_ context.Context, r *fsm.Request) error {
	r.Claim()
	for range r.Ops {
		r.W.OK()
	}
	return nil
}

func (*nilShard) Read(_ context.Context, op *fsm.Op, w *resp.Writer, _ ReadOptions) error {
	w.Bulk(op.Args[1])
	return nil
}

// loopConn sends the same bytes for ever and takes everything.
type loopConn struct{ in []byte }

func (l *loopConn) Read(b []byte) (int, error)       { return copy(b, l.in), nil }
func (l *loopConn) Write(b []byte) (int, error)      { return len(b), nil }
func (l *loopConn) Close() error                     { return nil }
func (l *loopConn) LocalAddr() net.Addr              { return &net.UnixAddr{} }
func (l *loopConn) RemoteAddr() net.Addr             { return &net.UnixAddr{} }
func (l *loopConn) SetDeadline(time.Time) error      { return nil }
func (l *loopConn) SetReadDeadline(time.Time) error  { return nil }
func (l *loopConn) SetWriteDeadline(time.Time) error { return nil }

// newLoop makes a connection on which each round reads the same requests.
func newLoop(t testing.TB, in string) *Conn {
	t.Helper()
	topology := &fakeTopology{changed: make(chan struct{})}
	m := slotmap.NewMap("cluster", slotmap.Node{ID: nodeSelf, Incarnation: "1"},
		slotmap.Group{ID: groupSelf, Leader: nodeSelf})
	m, err := m.Apply(slotmap.AssignSlots(groupSelf,
		[]slotmap.Range{{Start: 0, End: slotmap.SlotCount - 1}}))
	if err != nil {
		t.Fatal(err)
	}
	topology.m.Store(m)
	s, err := New(Deps{Config: config.NewLive(config.Default()), Topology: topology,
		KeptUsers: noUsers,
		Shard:     &nilShard{}, Specs: dataSpecs(),
		Scripts: fakeEngine{}, Databases: sixteen, CrossSlots: never, Admin: struct{ Admin }{},
		Inspect: &fakeInspector{}, Peers: &fakePeers{}, Events: &fsm.Events{},
		Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Close)
	return newConn(s, &loopConn{in: []byte(in)}, 1)
}

func oneRound(t testing.TB, c *Conn) {
	if err := c.fill(); err != nil && err != io.EOF {
		t.Fatal(err)
	}
	if err := c.round(); err != nil {
		t.Fatal(err)
	}
}

const (
	getRequest = "*2\r\n$3\r\nGET\r\n$16\r\nkey:000000000001\r\n"
	setRequest = "*3\r\n$3\r\nSET\r\n$16\r\nkey:000000000001\r\n$5\r\nvalue\r\n"
)

// warmUp is how many rounds come before those that count: the first calls of each command are
// timed, which allocates.
const warmUp = timedShare

func TestHotPathDoesNotAllocate(t *testing.T) {
	for name, in := range map[string]string{
		"GET": getRequest, "SET": setRequest, "PING": "PING\r\n",
		"pipeline": getRequest + setRequest + setRequest + getRequest + setRequest,
	} {
		c := newLoop(t, in)
		for range warmUp {
			oneRound(t, c)
		}
		if n := testing.AllocsPerRun(100, func() { oneRound(t, c) }); n != 0 {
			t.Errorf("%s: %v allocations", name, n)
		}
	}
}

// A transaction allocates the copies of its commands' arguments, and its ops.
func TestAllocationsOfTransaction(t *testing.T) {
	const commands = 8
	c := newLoop(t, "MULTI\r\n"+strings.Repeat(setRequest, commands)+"EXEC\r\n")
	for range warmUp {
		oneRound(t, c)
	}
	if n := testing.AllocsPerRun(100, func() { oneRound(t, c) }); n > 2*commands+4 {
		t.Errorf("%v allocations", n)
	}
}

// oneReading is a socket that can be read once after it was made ready.
type oneReading struct {
	loopConn
	ready bool
}

func (s *oneReading) Read(b []byte) (int, error) {
	if !s.ready {
		return 0, poll.ErrNotReady
	}
	s.ready = false
	return s.loopConn.Read(b)
}

func (s *oneReading) TryWrite(b []byte) (int, error) { return len(b), nil }

// onePoller has only such sockets.
type onePoller struct{ poll.Poller[*Conn] }

func (onePoller) Socket(nc net.Conn, _ *Conn) (poll.Socket, error) {
	return &oneReading{loopConn: *nc.(*loopConn)}, nil
}

func (onePoller) Look(ready []*Conn) []*Conn { return ready }

// Submit answers at once.
func (s *nilShard) Submit(ctx context.Context, requests []*fsm.Request, tell []func(err error)) {
	for i, r := range requests {
		tell[i](s.Do(ctx, r))
	}
}

// surePeeker answers each read, and leads for ever.
type surePeeker struct{}

func (p surePeeker) Peek(op *fsm.Op, w *resp.Writer, _ int64) (Proof, uint64) {
	w.Bulk(op.Args[1])
	return p, 1
}

func (surePeeker) Ticket() (_, _ uint64)                           { return 0, 1 }
func (surePeeker) Proved(_, _ uint64) bool                         { return true }
func (surePeeker) RequestProof(_, _ uint64, then func())           { then() }
func (surePeeker) AwaitProof(context.Context, uint64, uint64) bool { return true }

func (surePeeker) Prefetch(uint32, [][]byte) {}

func (surePeeker) PeekReplica(*fsm.Op, *resp.Writer, ReadIndex) bool { return false }

// oneTurn lets the event loop serve a connection whose client has sent something.
func oneTurn(c *Conn) {
	l := c.srv.loop
	c.loop.socket.(*oneReading).ready = true
	c.loop.state.Store(stateTaken | stateMore)
	l.queue, l.working = append(l.queue, c), true
	l.work()
}

// newTurns makes a connection of the event loop that is sent the same for each turn.
func newTurns(t testing.TB, in string) *Conn {
	t.Helper()
	c := newLoop(t, in)
	l := c.srv.loop
	usePeeker(c.srv, surePeeker{})
	l.poller, l.guard = onePoller{}, time.AfterFunc(time.Hour, func() {})
	l.guarded.Store(true)
	l.join(c)
	return c
}

func TestTurnsDoNotAllocate(t *testing.T) {
	pool := sync.Pool{New: func() any { return new(scratch) }}
	forgets := func() {
		for range 100 {
			pool.Put(pool.Get())
		}
	}
	if testing.AllocsPerRun(10, forgets) > 0 {
		t.Skip("under the race detector a sync.Pool forgets things by chance")
	}
	for name, in := range map[string]string{
		"GET": getRequest, "SET": setRequest, "PING": "PING\r\n",
		"pipeline": getRequest + setRequest + getRequest,
	} {
		c := newTurns(t, in)
		for range warmUp {
			oneTurn(c)
		}
		if sent := c.srv.stats.BytesOut.Load(); sent == 0 {
			t.Fatalf("%s: there is no reply", name)
		}
		if n := testing.AllocsPerRun(100, func() { oneTurn(c) }); n != 0 {
			t.Errorf("%s: %v allocations", name, n)
		}
	}
}

func benchmarkRound(b *testing.B, in string) {
	c := newLoop(b, in)
	b.ReportAllocs()
	for b.Loop() {
		oneRound(b, c)
	}
}

func BenchmarkGet(b *testing.B) { benchmarkRound(b, getRequest) }
func BenchmarkSet(b *testing.B) { benchmarkRound(b, setRequest) }

func benchmarkTurn(b *testing.B, in string) {
	c := newTurns(b, in)
	b.ReportAllocs()
	for b.Loop() {
		oneTurn(c)
	}
}

func BenchmarkTurnOfGet(b *testing.B) { benchmarkTurn(b, getRequest) }
func BenchmarkTurnOfSet(b *testing.B) { benchmarkTurn(b, setRequest) }

func BenchmarkPipelineOf16(b *testing.B) {
	in := ""
	for range 8 {
		in += getRequest + setRequest
	}
	benchmarkRound(b, in)
}
