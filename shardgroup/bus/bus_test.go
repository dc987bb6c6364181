package bus_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/shardgroup/bus/memnet"
)

// node is one end of a bus in a test.
type node struct {
	*bus.Bus
	id     atomic.Pointer[bus.Identity]
	secret string
	admit  func(bus.Identity, bus.Channel) error
}

// fleet is a few nodes on one network.
type fleet struct {
	t      *testing.T
	net    *memnet.Net
	nodes  map[string]*node
	log    *slog.Logger // of the nodes that are opened next
	stamps bus.Stamps   // likewise
}

func newFleet(t *testing.T) *fleet {
	return &fleet{t: t, net: memnet.New(), nodes: make(map[string]*node)}
}

// open starts a node; its incarnation is "1".
func (f *fleet) open(cluster, name, secret string) *node {
	f.t.Helper()
	n := &node{secret: secret}
	n.id.Store(&bus.Identity{Cluster: cluster, Node: name, Incarnation: "1"})
	b, err := bus.Open(bus.Deps{
		Network: f.net.Host(name),
		Logger:  f.log,
		Self:    func() bus.Identity { return *n.id.Load() },
		Resolve: func(serverID string) (string, error) {
			host, _, _ := strings.Cut(serverID, ":")
			return host + ":17000", nil
		},
		Admit: func(from bus.Identity, ch bus.Channel) error {
			if n.admit == nil {
				return nil
			}
			return n.admit(from, ch)
		},
		Stamps: f.stamps,
		Key:    func() string { return n.secret }, Password: func() string { return n.secret },
		ErrorCode: func(err error) string {
			if errors.Is(err, errKnown) {
				return "known"
			}
			return ""
		},
	}, name+":17000")
	if err != nil {
		f.t.Fatal(err)
	}
	n.Bus = b
	f.nodes[name] = n
	f.t.Cleanup(func() { _ = b.Close() })
	return n
}

func echo(_ context.Context, from bus.Identity, body []byte) ([]byte, error) {
	return append([]byte(from.Node+" "), body...), nil
}

// inBubble runs a test in virtual time, closing every bus within it: a
// goroutine that outlives Close would be a deadlock and fail the test.
func inBubble(t *testing.T, test func(t *testing.T, f *fleet)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { test(t, newFleet(t)) })
}

var chanG = bus.Channel{Kind: bus.KindGroup, Group: "g1"}

func TestCall(t *testing.T) {
	for _, secret := range []string{"", "s3cret"} {
		inBubble(t, func(t *testing.T, f *fleet) {
			a, b := f.open("c", "a", secret), f.open("c", "b", secret)
			b.Handle("echo", echo)
			for _, size := range []int{0, 5, 100_000, bus.MaxBody - 2} {
				body := bytes.Repeat([]byte("x"), size)
				got, err := a.Call(t.Context(), "b:1", "echo", body)
				if err != nil || !bytes.Equal(got, append([]byte("a "), body...)) {
					t.Fatalf("secret %q size %d: %d bytes, %v", secret, size, len(got), err)
				}
			}
			if links := a.Links(); len(links) != 2 || !links[0].Outgoing || links[0].Peer.Node != "b" {
				t.Fatalf("links: %+v", links)
			}
		})
	}
}

// The peer's machine has lost power and is back. The first call finds the connection half-open.
func TestCallAfterAReboot(t *testing.T) {
	inBubble(t, func(t *testing.T, f *fleet) {
		a := f.open("c", "a", "")
		f.net.DropRefusals("a")
		for range 2 {
			b := f.open("c", "b", "")
			b.Handle("echo", echo)
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			if _, err := a.Call(ctx, "b:1", "echo", nil); err != nil {
				t.Error(err)
			}
			cancel()
			f.net.Crash("b")
			_ = b.Close()
			time.Sleep(20 * time.Second) // the machine starts
		}
	})
}

func TestLayer(t *testing.T) {
	for _, secret := range []string{"", "s3cret"} {
		inBubble(t, func(t *testing.T, f *fleet) {
			a, b := f.open("c", "a", secret), f.open("c", "b", secret)
			la, lb := layer(t, a), layer(t, b)
			near, err := la.Dial("b:1", time.Second)
			if err != nil {
				t.Fatal(err)
			}
			far, err := lb.Accept()
			if err != nil {
				t.Fatal(err)
			}
			go func() { _, _ = near.Write([]byte("ping")) }()
			got := make([]byte, 4)
			if _, err := io.ReadFull(far, got); err != nil || string(got) != "ping" {
				t.Fatalf("%q %v", got, err)
			}
			_ = lb.Close()
			if _, err := la.Dial("b:1", time.Second); !errors.Is(err, bus.ErrNoChannel) {
				t.Fatalf("after the layer's close: %v", err)
			}
			if _, err := far.Write([]byte("x")); err != nil {
				t.Fatalf("an accepted connection must outlive the layer: %v", err)
			}
			_, _ = near.Close(), far.Close()
		})
	}
}

// A member that stops does not wait for a machine that is switched off.
func TestCloseOfLayerEndsItsDials(t *testing.T) {
	inBubble(t, func(t *testing.T, f *fleet) {
		l, began := layer(t, f.open("c", "a", "")), time.Now()
		f.net.DropRefusals("a")
		time.AfterFunc(time.Second, func() { _ = l.Close() })
		if _, err := l.Dial("b:1", time.Minute); err == nil || time.Since(began) != time.Second {
			t.Errorf("after %v: %v", time.Since(began), err)
		}
	})
}

func layer(t *testing.T, n *node) *bus.Layer {
	t.Helper()
	l, err := n.Layer(chanG)
	if err != nil {
		t.Fatal(err)
	}
	return l
}

// Every way of not belonging, seen by calls and by layers alike.
func TestRefusals(t *testing.T) {
	denied := errors.New("forgotten node")
	for _, c := range []struct {
		name             string
		clusterA         string
		secretA, secretB string
		to               string
		admit            error
		want             error
	}{
		{name: "foreign cluster", clusterA: "other", to: "b:1", want: bus.ErrForeignCluster},
		{name: "wrong incarnation", clusterA: "c", to: "b:2", want: bus.ErrWrongIncarnation},
		{name: "wrong node", clusterA: "c", to: "z:1", want: bus.ErrWrongNode},
		{name: "bad secret", clusterA: "c", secretA: "x", secretB: "y", to: "b:1", want: bus.ErrAuth},
		{name: "caller without secret", clusterA: "c", secretB: "y", to: "b:1", want: bus.ErrAuth},
		{name: "callee without secret", clusterA: "c", secretA: "x", to: "b:1", want: bus.ErrAuth},
		{name: "not admitted", clusterA: "c", to: "b:1", admit: denied, want: bus.ErrDenied},
		{name: "foreign cluster with bad secret", clusterA: "other", secretA: "x", secretB: "y",
			to: "b:1", want: bus.ErrAuth},
	} {
		t.Run(c.name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, f *fleet) {
				a, b := f.open(c.clusterA, "a", c.secretA), f.open("c", "b", c.secretB)
				b.admit = func(bus.Identity, bus.Channel) error { return c.admit }
				b.Handle("echo", echo)
				_ = layer(t, b)
				alias, err := f.net.Host("b").Listen("z:17000") // "z" is an alias of b's address
				if err != nil {
					t.Fatal(err)
				}
				defer alias.Close()
				go forward(alias, f.net.Host("b"), "b:17000")

				la := layer(t, a)
				if _, err := la.Dial(c.to, time.Second); !errors.Is(err, c.want) {
					t.Errorf("dial: %v, want %v", err, c.want)
				}
				_, err = a.Call(t.Context(), c.to, "echo", nil)
				if !errors.Is(err, c.want) || !errors.Is(err, bus.ErrNotSent) {
					t.Errorf("call: %v, want %v and not sent", err, c.want)
				}
			})
		})
	}
}

// forward passes connections on: an address that leads to the wrong node.
func forward(l net.Listener, h *memnet.Host, to string) {
	for {
		in, err := l.Accept()
		if err != nil {
			return
		}
		out, err := h.Dial(context.Background(), to)
		if err != nil {
			_ = in.Close()
			continue
		}
		go func() { _, _ = io.Copy(out, in); _ = out.Close() }()
		go func() { _, _ = io.Copy(in, out); _ = in.Close() }()
	}
}

func TestUnknownChannelAndMethod(t *testing.T) {
	inBubble(t, func(t *testing.T, f *fleet) {
		a, _ := f.open("c", "a", ""), f.open("c", "b", "")
		if _, err := layer(t, a).Dial("b:1", time.Second); !errors.Is(err, bus.ErrNoChannel) {
			t.Fatal(err)
		}
		_, err := a.Call(t.Context(), "b:1", "nothing", nil)
		if !errors.Is(err, bus.ErrNoMethod) || !errors.Is(err, bus.ErrNotSent) {
			t.Fatal(err)
		}
		if _, err := a.Layer(chanG); err == nil {
			t.Fatal("one channel opened twice")
		}
	})
}

// A non-member reaches open methods only, whatever its cluster, but not without
// the secret.
func TestStranger(t *testing.T) {
	inBubble(t, func(t *testing.T, f *fleet) {
		a, b, s := f.open("other", "a", ""), f.open("c", "b", ""), f.open("c", "s", "pass")
		for _, n := range []*node{b, s} {
			n.HandleOpen("meet", echo)
			n.Handle("echo", echo)
			n.admit = func(bus.Identity, bus.Channel) error { return errors.New("nobody") }
		}
		if got, err := a.CallAddr(t.Context(), "b:17000", "meet", []byte("hi")); err != nil ||
			string(got) != "a hi" {
			t.Fatalf("%q %v", got, err)
		}
		if _, err := a.CallAddr(t.Context(), "b:17000", "echo", nil); !errors.Is(err, bus.ErrNoMethod) {
			t.Fatalf("a stranger reached a member's method: %v", err)
		}
		if _, err := a.CallAddr(t.Context(), "s:17000", "meet", nil); !errors.Is(err, bus.ErrAuth) {
			t.Fatalf("without the secret: %v", err)
		}
		synctest.Wait()
		if links := a.Links(); len(links) != 0 {
			t.Fatalf("links left: %+v", links)
		}
	})
}

var errKnown = errors.New("known to ErrorCode")

type codedError struct{ code string }

func (e codedError) Error() string { return "slot is busy" }
func (e codedError) Code() string  { return e.code }

func TestHandlerErrors(t *testing.T) {
	inBubble(t, func(t *testing.T, f *fleet) {
		a, b := f.open("c", "a", ""), f.open("c", "b", "")
		b.Handle("coded", func(context.Context, bus.Identity, []byte) ([]byte, error) {
			return nil, fmt.Errorf("apply: %w", codedError{"slot-busy"})
		})
		b.Handle("plain", func(context.Context, bus.Identity, []byte) ([]byte, error) {
			return nil, io.ErrUnexpectedEOF
		})
		b.Handle("known", func(context.Context, bus.Identity, []byte) ([]byte, error) {
			return nil, errKnown
		})
		for method, want := range map[string]bus.RemoteError{
			"known": {Code: "known", Msg: "known to ErrorCode"},
			"coded": {Code: "slot-busy", Msg: "apply: slot is busy"},
			"plain": {Code: "error", Msg: "unexpected EOF"},
		} {
			var got *bus.RemoteError
			_, err := a.Call(t.Context(), "b:1", method, nil)
			if !errors.As(err, &got) || *got != want || errors.Is(err, bus.ErrNotSent) {
				t.Errorf("%s: %v", method, err)
			}
		}
		b.Unhandle("plain")
		if _, err := a.Call(t.Context(), "b:1", "plain", nil); !errors.Is(err, bus.ErrNoMethod) {
			t.Errorf("after Unhandle: %v", err)
		}
	})
}

// The dial that measures the round trip makes the connection for the call. One that no call has
// used is closed.
func TestDialAhead(t *testing.T) {
	inBubble(t, func(t *testing.T, f *fleet) {
		a, b := f.open("c", "a", "key"), f.open("c", "b", "key")
		b.HandleReturning("back", echo)
		for calls := range 3 {
			before := f.net.Dials()
			ctx, cancel := a.DialAhead(t.Context(), "b:17000", time.Second)
			for range calls {
				if _, err := a.CallMember(ctx, "b:17000", "back", nil); err != nil {
					t.Error(err)
				}
			}
			cancel()
			synctest.Wait()
			if dials := f.net.Dials() - before; dials != max(calls, 1) || f.net.Conns() != 0 {
				t.Errorf("%d calls: %d dials, %d connections are left", calls, dials, f.net.Conns())
			}
		}
	})
}

// A member that was away knows an address and no name: with the cluster's key it reaches what is
// there for such members, and nothing else; without the key, or from another cluster, nothing.
func TestReturningMember(t *testing.T) {
	inBubble(t, func(t *testing.T, f *fleet) {
		a, b := f.open("c", "a", "key"), f.open("c", "b", "key")
		b.HandleReturning("back", echo)
		b.Handle("echo", echo)
		b.admit = func(bus.Identity, bus.Channel) error { return errors.New("not in this incarnation") }
		if got, err := a.CallMember(t.Context(), "b:17000", "back", []byte("hi")); err != nil ||
			string(got) != "a hi" {
			t.Errorf("%q %v", got, err)
		}
		if _, err := a.CallMember(t.Context(), "b:17000", "echo", nil); !errors.Is(err, bus.ErrNoMethod) {
			t.Errorf("it reached a method for those whom the others know: %v", err)
		}
		if _, err := a.CallAddr(t.Context(), "b:17000", "back", nil); !errors.Is(err, bus.ErrNoMethod) {
			t.Errorf("a stranger reached a member's method: %v", err)
		}
		thief := f.open("c", "thief", "guess")
		if _, err := thief.CallMember(t.Context(), "b:17000", "back", nil); !errors.Is(err, bus.ErrAuth) {
			t.Errorf("without the key: %v", err)
		}
		_, err := f.open("other", "x", "key").CallMember(t.Context(), "b:17000", "back", nil)
		if !errors.Is(err, bus.ErrForeignCluster) {
			t.Errorf("from another cluster: %v", err)
		}
	})
}

// Both ends learn which of them lacks the password, or that the two differ.
func TestWhoLacksThePassword(t *testing.T) {
	for _, c := range []struct{ caller, callee, want string }{
		{"", "p", "the peer has a password and this node has none"},
		{"p", "", "this node has a password and the peer has none"},
		{"p", "q", "another password"},
	} {
		inBubble(t, func(t *testing.T, f *fleet) {
			f.open("c", "b", c.callee).HandleOpen("meet", echo)
			_, err := f.open("d", "a", c.caller).CallAddr(t.Context(), "b:17000", "meet", nil)
			if !errors.Is(err, bus.ErrAuth) || !strings.Contains(err.Error(), c.want) {
				t.Errorf("%q to %q: %v", c.caller, c.callee, err)
			}
		})
	}
}

// A node is reset while a peer of its old cluster connects: the peer does not reach the channel
// that the new node has opened.
func TestIdentityChangesDuringTheHandshake(t *testing.T) {
	inBubble(t, func(t *testing.T, f *fleet) {
		a, b := f.open("c", "a", "s3cret"), f.open("c", "b", "s3cret")
		f.net.Delay("a", "b", 50*time.Millisecond)
		f.net.Delay("b", "a", 50*time.Millisecond)
		for after := time.Duration(0); after < 400*time.Millisecond; after += 10 * time.Millisecond {
			b.id.Store(&bus.Identity{Cluster: "c", Node: "b", Incarnation: "1"})
			old := layer(t, b)
			go func() { _, _ = a.Dial(chanG, "b:1", time.Second) }()
			time.Sleep(after)
			_ = old.Close()
			b.id.Store(&bus.Identity{Cluster: "new", Node: "b", Incarnation: "2"})
			now := layer(t, b)
			go func() {
				if conn, err := now.Accept(); err == nil {
					_ = conn.Close()
					t.Errorf("%v after the dial the node is another one: the peer reaches it", after)
				}
			}()
			time.Sleep(time.Second)
			_ = now.Close()
		}
	})
}

// Peers call a member that is not there with every heartbeat, maybe for days.
func TestCallsOfAbsentMembersDoNotFillTheLog(t *testing.T) {
	for _, absent := range []string{"b:1", "b:2"} {
		inBubble(t, func(t *testing.T, f *fleet) {
			var log bytes.Buffer
			caller := layer(t, f.open("c", "a", ""))
			f.log = slog.New(slog.NewTextHandler(&log, nil))
			f.open("c", "b", "")
			for range 200 {
				if _, err := caller.Dial(absent, time.Second); err == nil {
					t.Fatal("it is there")
				}
				time.Sleep(150 * time.Millisecond)
			}
			synctest.Wait()
			if n := strings.Count(log.String(), "connection refused"); n == 0 || n > 10 {
				t.Errorf("%s: %d lines", absent, n)
			}
		})
	}
}
