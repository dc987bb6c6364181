package node

import (
	"bufio"
	"net"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redoubtdb/redoubt/persistence/memstore"
	"github.com/redoubtdb/redoubt/shardgroup/bus/memnet"
)

// lateAddress is the network of a machine whose only address, 10.0.0.1, comes at the time ready.
type lateAddress struct {
	*memnet.Host
	ready time.Time
}

func (n lateAddress) Listen(addr string) (net.Listener, error) {
	if !strings.HasPrefix(addr, "10.0.0.1:") || time.Now().Before(n.ready) {
		return nil, syscall.EADDRNOTAVAIL
	}
	return n.Host.Listen(addr)
}

// A machine gets an optional address of bind after its node has started. Another one never comes.
func TestOptionalAddressComesLate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		on := lateAddress{memnet.New().Host("10.0.0.1"), time.Now().Add(5 * time.Second)}
		n := startListening(t, on.Listen, on, memstore.New(), "--bind", "-10.0.0.9 -10.0.0.1")
		defer n.Kill()
		time.Sleep(7 * time.Second) // the address comes, and the node tries it again
		if !accepts(t, on.Host, "10.0.0.1:16379") {
			t.Error("the bus port is closed")
		}
		c, err := on.Dial(t.Context(), "10.0.0.1:6379")
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = c.Close() }()
		_, _ = c.Write([]byte("PING\r\n"))
		_ = c.SetReadDeadline(time.Now().Add(time.Second))
		if line, err := bufio.NewReader(c).ReadString('\n'); line != "+PONG\r\n" {
			t.Errorf("PING: %q, %v", line, err)
		}
	})
}

func accepts(t *testing.T, from *memnet.Host, addr string) bool {
	c, err := from.Dial(t.Context(), addr)
	if err == nil {
		_ = c.Close()
	}
	return err == nil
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
			second := startOn(t, on, peers, memstore.New(), "--port", "7000", "--bind", bind)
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
		first := startOn(t, on, on, memstore.New(), "--port", "7000", "--bind", bind)
		defer first.Kill()
		second := startOn(t, on, on, memstore.New(), "--port", "7001", "--bind", bind)
		defer second.Kill()
		mustMeet(t, second, "::1")
		if first.Map().Node(second.Self()) == nil {
			t.Error("they have not met")
		}
	})
}

// A machine has a public address and a private one, and only bind keeps strangers out. At an
// address that bind does not name, neither the bus nor the client port answers.
func TestNobodyJoinsPastBind(t *testing.T) {
	for bind, joins := range map[string]bool{
		"127.0.0.1 10.0.0.1":    false,
		"127.0.0.1 -::*":        false,
		"127.0.0.1 203.0.113.1": true,
		"0.0.0.0 -::1":          true,
	} {
		synctest.Test(t, func(t *testing.T) {
			network := memnet.New()
			public := network.Host("203.0.113.1")
			n := startOn(t, public, public, memstore.New(),
				append([]string{"--port", "7000", "--bind"}, strings.Fields(bind)...)...)
			defer n.Kill()
			stranger := startWithLoopback(t, network, "203.0.113.2", "7000")
			defer stranger.Kill()
			err := stranger.membership.Meet(t.Context(), "203.0.113.1", 7000, 0)
			time.Sleep(10 * time.Second) // virtual; the meeting comes to its end
			if joined := len(n.Map().Nodes()) == 2; joined != joins || joins && err != nil {
				t.Errorf("bind %s: joined is %v, and MEET answers %v", bind, joined, err)
			}
			for _, addr := range []string{"203.0.113.1:7000", "203.0.113.1:17000"} {
				if open := accepts(t, public, addr); open != joins {
					t.Errorf("bind %s: %s is open: %v", bind, addr, open)
				}
			}
		})
	}
}
