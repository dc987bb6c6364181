package tunnel

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/shardgroup/bus/memnet"
)

const timeout = 2 * time.Second

// end is a node with one end of a tunnel.
type end struct {
	*Tunnel
	bus         *bus.Bus
	endpoint    *Endpoint
	timeout     atomic.Int64
	incarnation atomic.Value
	refuses     atomic.Bool
	accepted    chan *Tunnel
	ended       chan error // gets the result of Run
}

type message struct {
	kind byte
	body []byte
}

// connect opens a tunnel from the node a to the node b. Neither end runs yet.
func connect(t testing.TB, key string, at func(name string) (bus.Network, string)) (a, b *end) {
	a, b = &end{}, &end{}
	for name, e := range map[string]*end{"a": a, "b": b} {
		e.timeout.Store(int64(timeout))
		e.incarnation.Store("1")
		e.accepted, e.ended = make(chan *Tunnel, 1), make(chan error, 1)
		network, addr := at(name)
		var err error
		e.bus, err = bus.Open(bus.Deps{
			Network: network, Key: func() string { return key },
			Self: func() bus.Identity {
				return bus.Identity{Cluster: "c", Node: name, Incarnation: e.incarnation.Load().(string)}
			},
			Resolve: func(string) (string, error) { return b.bus.Addr().String(), nil },
			Admit: func(bus.Identity, bus.Channel) error {
				if e.refuses.Load() {
					return bus.ErrDenied
				}
				return nil
			},
		}, addr)
		check(t, err)
		t.Cleanup(func() { _ = e.bus.Close() })
		e.endpoint, err = Open(Deps{
			Bus: e.bus, Timeout: func() time.Duration { return time.Duration(e.timeout.Load()) },
			Serve: func(t *Tunnel) { e.accepted <- t; <-t.Done() },
		})
		check(t, err)
		t.Cleanup(e.endpoint.Close)
	}
	var err error
	a.Tunnel, err = a.endpoint.Dial(t.Context(), "b:1")
	check(t, err)
	b.Tunnel = <-b.accepted
	return a, b
}

func overTCP(string) (bus.Network, string) { return bus.TCPNetwork{}, "127.0.0.1:0" }

func inBubble(t *testing.T, test func(t *testing.T, net *memnet.Net, a, b *end)) {
	synctest.Test(t, func(t *testing.T) {
		net := memnet.New()
		a, b := connect(t, "key", func(name string) (bus.Network, string) {
			return net.Host(name), name + ":17000"
		})
		test(t, net, a, b)
	})
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func (e *end) run(t testing.TB, h Handler) {
	var running sync.WaitGroup
	running.Go(func() { e.ended <- e.Run(h) })
	t.Cleanup(func() { e.Close(); running.Wait() })
}

// collect runs the end, and returns its messages.
func (e *end) collect(t testing.TB) <-chan message {
	got := make(chan message, 1000)
	e.run(t, Handler{Message: func(kind byte, body []byte) error {
		got <- message{kind, bytes.Clone(body)}
		return nil
	}})
	return got
}

func (e *end) echo(t testing.TB) {
	e.run(t, Handler{
		Message: func(kind byte, body []byte) error { return e.SendInOrder(kind, body) },
		Drained: e.Flush,
	})
}

// pattern returns bytes in which a part that is lost, repeated or moved shows.
func pattern(size int) []byte {
	b := make([]byte, 0, size+4)
	for len(b) < size {
		b = binary.BigEndian.AppendUint32(b, uint32(size+len(b)))
	}
	return b[:size]
}

func TestMessagesArriveWhole(t *testing.T) {
	inBubble(t, func(t *testing.T, _ *memnet.Net, a, b *end) {
		got := a.collect(t)
		b.echo(t)
		if a.Peer().Node != "b" || b.Peer().Node != "a" {
			t.Errorf("peers: %v, %v", a.Peer(), b.Peer())
		}
		sizes := []int{0, 1, 5000, FrameBytes - headBytes, FrameBytes, FrameBytes + 1,
			2 * FrameBytes, 3<<20 + 7}
		for i, size := range sizes {
			body, began := pattern(size), time.Now()
			check(t, a.Send(byte(i), body[:size/3], nil, body[size/3:]))
			clear(body)
			a.Flush()
			m := <-got
			if m.kind != byte(i) || !bytes.Equal(m.body, pattern(size)) || time.Since(began) > 0 {
				t.Errorf("%d bytes: got %d of kind %d after %v",
					size, len(m.body), m.kind, time.Since(began))
			}
		}
	})
}

func TestOrder(t *testing.T) {
	inBubble(t, func(t *testing.T, _ *memnet.Net, a, b *end) {
		a.collect(t)
		got := b.collect(t)
		synctest.Wait()
		check(t, errors.Join(a.Send(1), a.SendInOrder(2), a.Send(3, pattern(1<<20)), a.SendInOrder(4),
			a.Send(5), a.Send(6, pattern(FrameBytes+1)), a.Send(7), a.SendInOrder(8, pattern(9))))
		a.FlushSoon()
		var kinds []byte
		for range 8 {
			kinds = append(kinds, (<-got).kind)
		}
		if want := []byte{1, 2, 5, 7, 3, 4, 6, 8}; !slices.Equal(kinds, want) {
			t.Errorf("got %v, want %v", kinds, want)
		}
		if synctest.Wait(); a.Queued() != 0 {
			t.Errorf("%d bytes are still queued", a.Queued())
		}
	})
}

// A long message takes many time-outs on a narrow link. It neither ends the tunnel nor keeps a
// later short one waiting until its end.
func TestLongMessageOnNarrowLink(t *testing.T) {
	inBubble(t, func(t *testing.T, net *memnet.Net, a, b *end) {
		net.Narrow("b", "a", 20<<10)
		got := a.collect(t)
		b.collect(t)
		check(t, b.Send(1, pattern(4<<20)))
		b.Flush()
		time.Sleep(timeout)
		check(t, b.Send(2))
		b.Flush()
		for _, want := range []byte{2, 1} {
			select {
			case m := <-got:
				if m.kind != want {
					t.Fatalf("got kind %d, want %d", m.kind, want)
				}
			case err := <-a.ended:
				t.Fatal(err, b.Err())
			}
		}
	})
}

func TestFaultsEndBothEnds(t *testing.T) {
	faults := map[string]func(net *memnet.Net, a, b *end){
		"cut":          func(net *memnet.Net, _, _ *end) { net.CutBoth("a", "b") },
		"cut forward":  func(net *memnet.Net, _, _ *end) { net.Cut("a", "b") },
		"cut backward": func(net *memnet.Net, _, _ *end) { net.Cut("b", "a") },
		"crash":        func(net *memnet.Net, _, _ *end) { net.Crash("b") },
		"close":        func(_ *memnet.Net, a, _ *end) { a.Close() },
		"endpoint":     func(_ *memnet.Net, _, b *end) { b.endpoint.Close() },
		"not admitted": func(_ *memnet.Net, _, b *end) { b.refuses.Store(true) },
		"reset":        func(_ *memnet.Net, a, _ *end) { a.incarnation.Store("2") },
		"links closed": func(_ *memnet.Net, _, b *end) {
			b.bus.CloseLinks(func(peer bus.Identity) bool { return peer.Node == "a" })
		},
	}
	for name, fault := range faults {
		for _, busy := range []bool{false, true} {
			inBubble(t, func(t *testing.T, net *memnet.Net, a, b *end) {
				a.collect(t)
				b.collect(t)
				time.Sleep(3*timeout + time.Millisecond)
				check(t, errors.Join(a.Err(), b.Err()))
				fault(net, a, b)
				for range 25 {
					if busy {
						_, _ = a.Send(1, pattern(FrameBytes)), b.Send(1, pattern(FrameBytes))
						a.Flush()
						b.Flush()
					}
					time.Sleep(timeout / 20)
				}
				if len(a.ended) == 0 || len(b.ended) == 0 || a.Send(1) == nil || a.Queued() > 0 {
					t.Errorf("%s, busy %v: the ends have %v and %v", name, busy, a.Err(), b.Err())
				}
			})
		}
	}
}

func TestPausedPeer(t *testing.T) {
	inBubble(t, func(t *testing.T, _ *memnet.Net, a, _ *end) {
		began := time.Now()
		a.collect(t)
		if err := <-a.ended; !errors.Is(err, ErrSilent) || time.Since(began) != timeout {
			t.Errorf("%v after %v", err, time.Since(began))
		}
	})
}

// An idle tunnel stays, with a few bytes for each time-out, even if the ends' time-outs differ.
func TestIdle(t *testing.T) {
	inBubble(t, func(t *testing.T, _ *memnet.Net, a, b *end) {
		b.timeout.Store(int64(30 * timeout))
		a.run(t, Handler{Drained: func() { t.Error("Drained without a message") }})
		b.collect(t)
		before := a.bus.Links()[0].Sent
		time.Sleep(100 * timeout)
		check(t, errors.Join(a.Err(), b.Err()))
		if sent := a.bus.Links()[0].Sent - before; sent > 100*looksPerTimeout*headBytes {
			t.Errorf("%d bytes were sent", sent)
		}
	})
}

func TestRefusedDial(t *testing.T) {
	inBubble(t, func(t *testing.T, _ *memnet.Net, a, b *end) {
		if _, err := a.endpoint.Dial(t.Context(), "b:2"); !errors.Is(err, bus.ErrWrongIncarnation) {
			t.Errorf("another incarnation: %v", err)
		}
		b.refuses.Store(true)
		if _, err := a.endpoint.Dial(t.Context(), "b:1"); !errors.Is(err, bus.ErrDenied) {
			t.Errorf("not admitted: %v", err)
		}
	})
}

func TestHandlerEndsTunnel(t *testing.T) {
	inBubble(t, func(t *testing.T, _ *memnet.Net, a, b *end) {
		a.collect(t)
		calls := 0
		b.run(t, Handler{Message: func(byte, []byte) error { calls++; return io.ErrShortWrite }})
		check(t, errors.Join(a.Send(1), a.Send(2)))
		a.Flush()
		if err := <-b.ended; err != io.ErrShortWrite || calls != 1 || <-a.ended == nil {
			t.Errorf("%v after %d calls", err, calls)
		}
	})
}

// A sender that waits for room gets everything to a slow reader, and its queue stays short.
func TestSlowReader(t *testing.T) {
	inBubble(t, func(t *testing.T, _ *memnet.Net, a, b *end) {
		const count, size = 500, 50_000
		last := make(chan struct{})
		a.run(t, Handler{})
		got := 0
		b.run(t, Handler{Message: func(kind byte, _ []byte) error {
			if time.Sleep(timeout / 10); kind != byte(got) {
				t.Errorf("message %d has kind %d", got, kind)
			}
			if got++; got == count {
				close(last)
			}
			return nil
		}})
		body, waits := pattern(size), 0
		for i := range count {
			for ; a.Queued() >= RoomBytes; waits++ {
				a.Flush()
				time.Sleep(timeout / 10)
			}
			if check(t, a.Send(byte(i), body)); a.Queued() > RoomBytes+size+FrameBytes {
				t.Fatalf("%d bytes are queued", a.Queued())
			}
		}
		a.Flush()
		if <-last; waits == 0 {
			t.Error("there was always room")
		}
	})
}

func TestLimits(t *testing.T) {
	inBubble(t, func(t *testing.T, _ *memnet.Net, a, _ *end) {
		mib := pattern(1 << 20)
		if err := a.Send(1, slices.Repeat([][]byte{mib}, 65)...); err != ErrTooLarge {
			t.Errorf("a request of 65 MiB: %v", err)
		}
		a.limits.queued = 1 << 20
		check(t, errors.Join(a.Send(1, mib, mib), a.Send(2), a.Send(3, mib)))
		if err := a.Send(4); err != ErrOverflow || a.Err() != ErrOverflow || a.Queued() != 0 {
			t.Errorf("beyond the limit: %v, with %d bytes queued", err, a.Queued())
		}
	})
}

// Over TCP, Flush writes in its caller's goroutine. Several callers fill the socket while nobody
// reads, so some write is left to the writer's goroutine in the middle of a frame.
func TestFlushOverTCP(t *testing.T) {
	for _, key := range []string{"", "key"} {
		a, b := connect(t, key, overTCP)
		a.timeout.Store(int64(time.Hour))
		b.timeout.Store(int64(time.Hour))
		const senders, count = 4, 600
		var next [senders]int
		all := make(chan struct{}, senders)
		body := func(i int) []byte { return pattern(i * 37 % 20_000) }
		a.run(t, Handler{Message: func(kind byte, got []byte) error {
			if !bytes.Equal(got, body(next[kind])) {
				t.Errorf("key %q: message %d of sender %d differs", key, next[kind], kind)
			}
			if next[kind]++; next[kind] == count {
				all <- struct{}{}
			}
			return nil
		}})
		var sending sync.WaitGroup
		for kind := range byte(senders) {
			sending.Go(func() {
				for i := range count {
					_ = a.Send(kind, body(i))
					a.Flush()
				}
			})
		}
		sending.Wait()
		b.echo(t)
		for range senders {
			select {
			case <-all:
			case err := <-a.ended:
				t.Fatal(err)
			}
		}
	}
}

// roundTrips returns a function that sends a batch over TCP, and waits for its echo.
func roundTrips(t testing.TB, batch int) func() {
	a, b := connect(t, "key", overTCP)
	a.timeout.Store(int64(time.Hour))
	b.timeout.Store(int64(time.Hour))
	back, got := make(chan struct{}, 1), 0
	a.run(t, Handler{Message: func(byte, []byte) error {
		if got++; got%batch == 0 {
			back <- struct{}{}
		}
		return nil
	}})
	b.echo(t)
	body := pattern(60)
	return func() {
		for range batch {
			_ = a.Send(1, body[:10], body[10:])
		}
		a.Flush()
		<-back
	}
}

func TestBatchesDoNotAllocate(t *testing.T) {
	if n := testing.AllocsPerRun(200, roundTrips(t, 16)); n > 0 {
		t.Errorf("%v allocations for a round trip", n)
	}
}

func BenchmarkRoundTrip(b *testing.B) {
	trip := roundTrips(b, 16)
	b.ReportAllocs()
	for b.Loop() {
		trip()
	}
}
