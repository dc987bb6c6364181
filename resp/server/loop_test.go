package server

import (
	"context"
	"fmt"
	"io"
	"net"
	"runtime"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/resp/server/poll"
	"github.com/redoubtdb/redoubt/slotmap"
)

// looped runs a test in virtual time against a server whose connections are the event loop's.
func looped(t *testing.T, test func(t *testing.T, f *fixture)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		defer f.close()
		f.server.loop.kind = pipePolling()
		test(t, f)
	})
}

// Turns that take long hold nobody up, although nothing in them has said so before.
func TestLongTurn(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		release := make(chan struct{})
		f.server.checks = append(f.server.checks, check{"stands", func(_ *Conn, q *call) string {
			if q.spec.Name == "get" {
				<-release
			}
			return ""
		}})
		slow, others := make([]*client, 2*runtime.GOMAXPROCS(0)+3), []*client{f.dial(), f.dial()}
		for i := range slow {
			slow[i] = f.dial()
			slow[i].send("GET k\r\n")
			time.Sleep(10 * turnLimit)
		}
		for _, c := range others {
			c.want("+PONG|", "PING")
			c.want("+OK|", "SET k v")
		}
		close(release)
		for _, c := range slow {
			if got := c.take(); got != "$1|v|" {
				t.Errorf("a slow one got %q", got)
			}
			c.want("+PONG|", "PING")
		}
	})
}

// Nor does a group that does not take what is submitted.
func TestGroupThatHangs(t *testing.T) {
	looped(t, func(t *testing.T, f *fixture) {
		s := &hungShard{f.shard, make(chan struct{})}
		f.server.shard = s
		writer, reader := f.dial(), f.dial()
		writer.send("SET k v\r\n")
		time.Sleep(3 * turnLimit)
		reader.want("$-1|+PONG|", "GET k", "PING")
		close(s.release)
		if got := writer.take(); got != "+OK|" {
			t.Errorf("got %q", got)
		}
		reader.want("$1|v|", "GET k")
	})
}

// hungShard takes nothing until it is released.
type hungShard struct {
	*machineShard
	release chan struct{}
}

func (s *hungShard) Submit(ctx context.Context, requests []*fsm.Request, tell []func(err error)) {
	<-s.release
	s.machineShard.Submit(ctx, requests, tell)
}

// The writes of all who have sent something go to the group together.
func TestWritesGoTogether(t *testing.T) {
	looped(t, func(t *testing.T, f *fixture) {
		s := &submissions{machineShard: f.shard}
		f.server.shard = s
		f.lend().holds = func() { time.Sleep(turnLimit / 2) } // meanwhile nobody has a turn
		busy := f.dial()
		clients := []*client{f.dial(), f.dial(), f.dial(), f.dial()}
		for _, c := range clients {
			c.want("+PONG|", "PING")
		}
		busy.send("GET k\r\n")
		synctest.Wait()
		for i, c := range clients {
			c.send([]string{"INCR n\r\n", "MULTI\r\nINCR n\r\nEXEC\r\n"}[i%2])
			synctest.Wait()
		}
		time.Sleep(turnLimit)
		got := ""
		for _, c := range clients {
			got += strings.TrimPrefix(c.take(), "+OK|+QUEUED|*1|")
		}
		if got != ":1|:2|:3|:4|" || fmt.Sprint(s.sizes) != "[4]" {
			t.Errorf("got %q, in groups of %v", got, s.sizes)
		}
	})
}

// So do those in front of a command that needs their outcome. It runs when they are answered, and
// the pipeline goes on behind it.
func TestWaitBehindWrites(t *testing.T) {
	looped(t, func(t *testing.T, f *fixture) {
		f.withReplicas().set(1, false)
		s := &submissions{machineShard: f.shard}
		f.server.shard = s
		f.lend().holds = func() { time.Sleep(turnLimit / 2) } // meanwhile nobody has a turn
		busy := f.dial()
		clients := []*client{f.dial(), f.dial(), f.dial()}
		busy.send("GET k\r\n")
		synctest.Wait()
		for _, c := range clients {
			c.send("INCR n\r\nWAIT 1 0\r\nINCR n\r\nWAIT 2 1\r\nPING\r\n")
			synctest.Wait()
		}
		time.Sleep(turnLimit)
		got := ""
		for _, c := range clients {
			got += c.take() + " "
		}
		const want = ":1|:1|:4|:1|+PONG| :2|:1|:5|:1|+PONG| :3|:1|:6|:1|+PONG| "
		if got != want || fmt.Sprint(s.sizes) != "[3 3]" {
			t.Errorf("got %q, in groups of %v", got, s.sizes)
		}
	})
}

// submissions applies requests at once, in order.
type submissions struct {
	*machineShard
	sizes      []int
	replyBytes int
}

func (s *submissions) Submit(_ context.Context, requests []*fsm.Request, tell []func(err error)) {
	s.sizes = append(s.sizes, len(requests))
	for i, r := range requests {
		err := s.apply(r)
		s.replyBytes += r.W.Len()
		tell[i](err)
	}
}

// The replies of one entry are all made before any is sent. Together they keep to
// maxmemory-clients, and a client with a short reply does not suffer for the others.
func TestRepliesOfOneEntryAreBounded(t *testing.T) {
	const valueBytes, copies, limit, clients = 100_000, 20, 4 << 20, 20
	looped(t, func(t *testing.T, f *fixture) {
		s := &submissions{machineShard: f.shard}
		f.server.shard = s
		busy, modest := f.dial(), f.dial()
		busy.want(fmt.Sprintf(":%d|", valueBytes), fmt.Sprintf("SETRANGE big %d x", valueBytes-1))
		modest.want("+PONG|", "PING")
		f.set("maxmemory-clients", fmt.Sprint(limit))
		f.set("client-output-buffer-limit", fmt.Sprintf("normal %d 0 0", limit))
		var greedy []*client
		for i := range clients {
			greedy = append(greedy, f.dial())
			greedy[i].want("+PONG|", "PING")
		}
		f.lend().holds = func() { time.Sleep(turnLimit / 2) } // meanwhile nobody has a turn
		busy.send("GET k\r\n")
		synctest.Wait()
		for _, c := range greedy {
			c.send("INCR n\r\nMGET" + strings.Repeat(" big", copies) + "\r\n")
			synctest.Wait()
		}
		modest.send("INCR n\r\n")
		time.Sleep(time.Second) // virtual: until the busy client's turn has ended
		if got := modest.take(); got != fmt.Sprintf(":%d|", clients+1) {
			t.Errorf("the modest client gets %q", got)
		}
		if s.replyBytes < limit || s.replyBytes > 3*limit {
			t.Errorf("%d bytes of replies in groups of %v", s.replyBytes, s.sizes)
		}
		if left := f.server.replyMemory.Load(); left != 0 {
			t.Errorf("%d bytes are still counted", left)
		}
	})
}

// Nothing more is written for a client that has lost a reply: it could not be answered.
func TestNoWriteBehindADroppedReply(t *testing.T) {
	looped(t, func(t *testing.T, f *fixture) {
		f.server.shard = &submissions{machineShard: f.shard}
		c, other := f.dial(), f.dial()
		other.want(":300001|", "SETRANGE big 300000 x")
		f.server.replyMemory.Add(3 * f.server.clientMemoryLimit())
		c.send("RPUSH a v\r\nGET big\r\nBLPOP a 0\r\nINCR n\r\n")
		synctest.Wait()
		other.want(":0|", "EXISTS n")
	})
}

// An idle connection holds none of the memory that it needed while it was busy.
func TestIdleConnectionHoldsNoBuffers(t *testing.T) {
	looped(t, func(t *testing.T, f *fixture) {
		c := f.dial()
		c.want("+OK|$5000|"+strings.Repeat("x", 5000)+"|", "SET k "+strings.Repeat("x", 5000), "GET k")
		conn := f.server.client(1)
		held, buffers := conn.shared.memory.Load(), conn.in.buf != nil || conn.out.Bytes() != nil
		if held > minReadBufferBytes || conn.loop.scratch != nil || buffers {
			t.Errorf("it holds %d bytes", held)
		}
		c.send("SET k 1")
		synctest.Wait()
		if conn.loop.scratch == nil {
			t.Error("half a request is nowhere")
		}
		c.want("+OK|$2|12|", "2", "GET k")
	})
}

// Over real sockets: clients come, talk in pieces, listen, are killed and go at any moment, and
// those who stay have all their replies in order.
func TestLoopOverTCP(t *testing.T) {
	t.Parallel()
	const clients, rounds = 40, 60
	f := newFixture(t)
	t.Cleanup(f.close)
	addr := f.listen()
	var all sync.WaitGroup
	for i := range clients {
		all.Go(func() {
			nc, err := net.Dial("tcp", addr)
			if err != nil {
				t.Error(err)
				return
			}
			defer nc.Close()
			_ = nc.SetDeadline(time.Now().Add(replyTimeout))
			for round := range rounds {
				talk := fmt.Sprintf("SET k%d %d\r\nGET k%d\r\nLRANGE none 0 -1\r\n"+
					"MULTI\r\nINCR all\r\nPING\r\nEXEC\r\nECHO %d\r\n", i, round, i, round)
				end := fmt.Sprintf("$%d\r\n%d\r\n", len(fmt.Sprint(round)), round)
				cut := (i + round) % len(talk)
				_, _ = io.WriteString(nc, talk[:cut])
				_, _ = io.WriteString(nc, talk[cut:])
				if i%4 == 3 && round == rounds/2 {
					return // without having read the replies
				}
				got, buf := "", make([]byte, 1000)
				for strings.Count(got, "\r\n") < 12 {
					n, err := nc.Read(buf)
					if err != nil {
						t.Errorf("client %d, round %d: %v behind %q", i, round, err, got)
						return
					}
					got += string(buf[:n])
				}
				if !strings.HasPrefix(got, "+OK\r\n"+end+"*0\r\n+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n:") ||
					!strings.HasSuffix(got, "\r\n+PONG\r\n"+end) {
					t.Errorf("client %d, round %d: %q", i, round, got)
					return
				}
			}
		})
	}
	all.Wait()
	for end := time.Now().Add(replyTimeout); f.server.clientCount() > 0; time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("%d clients are left", f.server.clientCount())
		}
	}
	if !f.server.loop.started.Load() {
		t.Error("there was no event loop")
	}
}

// Clients of real sockets that are killed, or idle for too long, are closed.
func TestLoopClosesConnections(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	t.Cleanup(f.close)
	addr := f.listen()
	for _, command := range [][2]string{{"client", "kill"}, {"timeout", "1"}} {
		nc := dialReal(t, addr)
		_, _ = io.WriteString(nc, "PING\r\n")
		if _, err := io.ReadFull(nc, make([]byte, len("+PONG\r\n"))); err != nil {
			t.Fatal(err)
		}
		if command[0] == "client" {
			oldestFirst(f.server.allClients())[0].dismiss()
		} else {
			f.set(command[0], command[1])
		}
		if rest, err := io.ReadAll(nc); len(rest) > 0 || err != nil {
			t.Errorf("%s: %q, %v", command, rest, err)
		}
	}
}

// A client that sends without end, and is served quickly, does not keep the worker from the others.
func TestEndlessPipeline(t *testing.T) {
	const sent, ready, patience = 60, 10, 3 // in reads
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		defer f.close()
		reads, served := 0, 0
		pipes, _ := pipePolling().Open()
		p := &scriptedPoller{pipePoller: pipes.(*pipePoller)}
		p.reads = []func(b []byte) (int, error){
			func([]byte) (int, error) {
				served = reads
				return 0, poll.ErrNotReady
			},
			func(b []byte) (int, error) {
				if reads++; reads == ready {
					p.tell(f.server.client(1), stateMore)
				}
				if reads > sent {
					return 0, poll.ErrNotReady
				}
				return copy(b, strings.Repeat("\r\n", len(b)/2)), nil // its buffer is full each time
			},
		}
		f.server.loop.kind = poll.Kind[*Conn]{
			Serves: func(net.Conn) bool { return true },
			Open:   func() (poll.Poller[*Conn], error) { return p, nil },
		}
		f.stalled()
		synctest.Wait()
		f.stalled()
		synctest.Wait()
		p.tell(f.server.client(2), stateMore)
		synctest.Wait()
		if served < ready || served > ready+patience {
			t.Errorf("readable since read %d of the other, it had a turn behind read %d", ready, served)
		}
	})
}

// Clients whose pipelines are long give way to others after some hundred commands, however many
// they are, and their replies all come.
func TestLongPipelinesTakeTurns(t *testing.T) {
	const long, each = 20, 20_000 // clients, commands
	const ready = long * each / 2
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		defer f.close()
		stream := strings.Repeat("PING\r\n", each)
		run, served, rest := 0, 0, 0
		pipes, _ := pipePolling().Open()
		p := &scriptedPoller{pipePoller: pipes.(*pipePoller)}
		for range long {
			taken := 0
			rest += len(stream)
			p.reads = append(p.reads, func(b []byte) (int, error) {
				n := copy(b, stream[taken:])
				taken, rest = taken+n, rest-n
				if n == 0 {
					return 0, poll.ErrNotReady
				}
				return n, nil
			})
		}
		p.reads = append(p.reads, func([]byte) (int, error) {
			served = run
			return 0, poll.ErrNotReady
		})
		f.server.loop.kind = poll.Kind[*Conn]{
			Serves: func(net.Conn) bool { return true },
			Open:   func() (poll.Poller[*Conn], error) { return p, nil },
		}
		f.server.checks = append(f.server.checks, check{"counts", func(*Conn, *call) string {
			if run++; run == ready {
				p.tell(f.server.client(long+1), stateMore)
			}
			return ""
		}})
		var clients []*client
		for range long {
			clients = append(clients, f.dial())
			synctest.Wait()
		}
		f.stalled()
		synctest.Wait()
		for rest > 0 { // they become readable, again if their buffers were not full
			for id := range long {
				p.tell(f.server.client(int64(id+1)), stateMore)
			}
			synctest.Wait()
		}
		if served < ready || served > ready+3*maxDirect {
			t.Errorf("readable at command %d of the others, it had a turn behind command %d", ready,
				served)
		}
		time.Sleep(time.Minute)
		for i, c := range clients {
			if got := strings.Count(c.take(), "+PONG|"); got != each {
				t.Errorf("client %d has %d replies", i, got)
			}
		}
	})
}

// scriptedPoller has connections that read what the test says, by their ids.
type scriptedPoller struct {
	*pipePoller
	reads []func(b []byte) (int, error)
}

type scriptedSocket struct {
	poll.Socket
	read func(b []byte) (int, error)
}

func (s *scriptedSocket) Read(b []byte) (int, error) { return s.read(b) }

func (p *scriptedPoller) Socket(nc net.Conn, c *Conn) (poll.Socket, error) {
	s, err := p.pipePoller.Socket(nc, c)
	return &scriptedSocket{s, p.reads[c.id-1]}, err
}

func (*scriptedPoller) Add(poll.Socket) error { return nil }

// Short commands do not wait for a processor while long ones have all, and keep the worker.
func TestHelpWaitsForNobody(t *testing.T) {
	looped(t, func(t *testing.T, f *fixture) {
		for range max(runtime.GOMAXPROCS(0), 2) {
			f.server.computing.Take(context.Background(), nil)
			defer f.server.computing.Free()
		}
		for range 50 {
			f.dial().send("LOLWUT\r\nMEMORY HELP\r\n")
		}
		other, began := f.dial(), time.Now()
		other.send("PING\r\n")
		for other.take() != "+PONG|" {
			time.Sleep(time.Millisecond)
		}
		if took := time.Since(began); took > 2*turnLimit {
			t.Errorf("another client waited for %v", took)
		}
	})
}

// Clients whose keys have gone to another group, which nobody knows yet, wait for that without
// keeping the worker.
func TestMovedWaitersHoldNobodyUp(t *testing.T) {
	looped(t, func(t *testing.T, f *fixture) {
		f.addPartner()
		for range 50 {
			f.dial().send("BLPOP k 0\r\n")
		}
		other := f.dial()
		synctest.Wait()
		f.topology.change(t, slotmap.BeginHandoff(everySlot(), groupOther))
		f.shard.gates(t, fsm.GateNone, 2)
		began := time.Now()
		other.send("PING\r\n")
		for other.take() != "+PONG|" {
			time.Sleep(time.Millisecond)
		}
		if took := time.Since(began); took > 2*turnLimit {
			t.Errorf("another client waited for %v", took)
		}
	})
}

// gatedShard lets each Submit wait until the test closes the gate that it sends.
type gatedShard struct {
	*machineShard
	gates chan chan struct{}
}

func (s gatedShard) Submit(ctx context.Context, r []*fsm.Request, tell []func(error)) {
	gate := make(chan struct{})
	s.gates <- gate
	<-gate
	s.machineShard.Submit(ctx, r, tell)
}

// A worker is replaced while it submits a withdrawal in the middle of a pass, and returns while its
// successor submits. It must not go on with the pass, which is over.
func TestReplacedWorkerReturnsDuringASubmit(t *testing.T) {
	looped(t, func(t *testing.T, f *fixture) {
		gone, writer := f.dial(), f.dial()
		gone.want("", "BLPOP q 0")
		s := gatedShard{f.shard, make(chan chan struct{})}
		f.server.shard = s
		readers, reads := []*client{f.dial(), f.dial(), f.dial()}, 0
		f.lend().holds = func() {
			switch reads++; reads {
			case 1:
				time.Sleep(turnLimit / 2) // so the other two are in one pass
			case 2:
				f.server.client(1).HungUp()
			}
		}
		for _, c := range readers {
			c.send("GET k\r\n")
			synctest.Wait()
		}
		withdrawal := <-s.gates
		time.Sleep(3 * turnLimit)
		writer.send("SET k v\r\n")
		write := <-s.gates
		close(withdrawal)
		synctest.Wait()
		close(write)
		writer.want("+OK|")
	})
}
