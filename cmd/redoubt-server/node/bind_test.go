package node

import (
	"net"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/shardgroup/bus/memnet"
)

// A machine gets an optional address of bind after its node has started. Another one never comes.
func TestOptionalAddressComesLate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		on, readyAt := memnet.New().Host("10.0.0.1"), time.Now().Add(5*time.Second)
		listen := func(addr string) (net.Listener, error) {
			if addr != "10.0.0.1:6379" || time.Now().Before(readyAt) {
				return nil, syscall.EADDRNOTAVAIL
			}
			return on.Listen(addr)
		}
		n := startListening(t, listen, on, persistence.NewMemory(), "--bind", "-10.0.0.9 -10.0.0.1")
		defer n.Kill()
		time.Sleep(7 * time.Second) // the address comes, and the node tries it again
		mustAnswerClients(t, on, "10.0.0.1:6379")
	})
}

func mustAnswerClients(t *testing.T, on *memnet.Host, addr string) {
	t.Helper()
	c, err := on.Dial(t.Context(), addr)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = c.Close() }()
	_, _ = c.Write([]byte("PING\r\n"))
	_ = c.SetReadDeadline(time.Now().Add(time.Second))
	if _, err := c.Read(make([]byte, 1)); err != nil {
		t.Error(err)
	}
}

// A machine changes its address again and again, and the name in bind follows it.
func TestNameInBindMoves(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		on := memnet.New().Host("db")
		machine := withRoutes{on, new(atomic.Pointer[[]string])}
		machine.set("10.0.0.1")
		var lookups atomic.Int32
		listen := func(string) (net.Listener, error) {
			lookups.Add(1)
			return on.Listen((*machine.addrs.Load())[0] + ":6379")
		}
		n := startListening(t, listen, machine, persistence.NewMemory(), "--bind", "db")
		defer n.Kill()
		for _, host := range []string{"10.0.0.2", "10.0.0.1", "10.0.0.3"} {
			machine.set(host)
			time.Sleep(3100 * time.Millisecond) // it checks the address several times
			mustAnswerClients(t, on, host+":6379")
			if !n.bound.covers(net.ParseIP(host)) {
				t.Errorf("new nodes cannot meet it at %s", host)
			}
		}
		if got := lookups.Load(); got != 3 {
			t.Errorf("%d lookups for three addresses", got)
		}
	})
}

// A machine gets a new address. Its node takes that only if clients can connect there.
func TestNewAddressMustBeBound(t *testing.T) {
	for bind, want := range map[string]string{
		"127.0.0.1 10.0.0.2":           "10.0.0.2",
		"127.0.0.1 10.0.0.2 -10.0.0.9": "10.0.0.9",
		"0.0.0.0 -::1":                 "10.0.0.9",
	} {
		synctest.Test(t, func(t *testing.T) {
			network := memnet.New()
			first := startWithLoopback(t, network, "10.0.0.1", "7000")
			defer first.Kill()
			on := network.Host("10.0.0.2")
			peers := withRoutes{withLoopback{on, "10.0.0.2"}, new(atomic.Pointer[[]string])}
			peers.set("10.0.0.2")
			second := startOn(t, on, peers, persistence.NewMemory(), "--port", "7000", "--bind", bind)
			defer second.Kill()
			mustMeet(t, second, "10.0.0.1")
			peers.set("10.0.0.9")
			time.Sleep(15 * time.Second) // it checks its address, and tells a new one
			if got := first.Map().Node(second.Self()).Host; got != want {
				t.Errorf("bind %s: it is known as %s, not %s", bind, got, want)
			}
		})
	}
}

// With the bind of Redis' sample configuration, nodes meet at either loopback address.
func TestMeetAtSecondLoopback(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		on, bind := memnet.New().Host("127.0.0.1"), "127.0.0.1 -::1"
		first := startOn(t, on, on, persistence.NewMemory(), "--port", "7000", "--bind", bind)
		defer first.Kill()
		second := startOn(t, on, on, persistence.NewMemory(), "--port", "7001", "--bind", bind)
		defer second.Kill()
		mustMeet(t, second, "::1")
		if first.Map().Node(second.Self()) == nil {
			t.Error("they have not met")
		}
	})
}
