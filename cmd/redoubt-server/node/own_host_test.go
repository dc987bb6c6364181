package node

import (
	"context"
	"log/slog"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redoubtdb/redoubt/metaraft"
	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/persistence/memstore"
	"github.com/redoubtdb/redoubt/resp/server/bind"
	"github.com/redoubtdb/redoubt/resp/server/config"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/shardgroup/bus/memnet"
)

// These tests run in virtual time. Their pauses let a meeting, or a start, come to its end.

// withLoopback is the network of a host that reaches itself at 127.0.0.1 too.
type withLoopback struct {
	bus.Network
	host string
}

func (n withLoopback) Dial(ctx context.Context, addr string) (net.Conn, error) {
	port, own := strings.CutPrefix(addr, "127.0.0.1:")
	if !own {
		return n.Network.Dial(ctx, addr)
	}
	c, err := n.Network.Dial(ctx, n.loopback(port))
	if err != nil {
		c, err = n.Network.Dial(ctx, n.host+":"+port) // it may listen at all addresses
	}
	if err != nil {
		return nil, err
	}
	return connFrom{c, "127.0.0.1"}, nil
}

func (n withLoopback) Listen(addr string) (net.Listener, error) {
	if port, own := strings.CutPrefix(addr, "127.0.0.1:"); own {
		addr = n.loopback(port)
	}
	return n.Network.Listen(addr)
}

// loopback stands for 127.0.0.1 in the network that all hosts share.
func (n withLoopback) loopback(port string) string { return "lo." + n.host + ":" + port }

func (n withLoopback) HasAddress(host string) bool { return host == n.host || host == "127.0.0.1" }

// connFrom is a connection whose local end has another address.
type connFrom struct {
	net.Conn
	host string
}

func (c connFrom) LocalAddr() net.Addr { return hostAddr(net.JoinHostPort(c.host, "1")) }

type hostAddr string

func (hostAddr) Network() string  { return "tcp" }
func (a hostAddr) String() string { return string(a) }

func startWithLoopback(t *testing.T, network *memnet.Net, host, port string, args ...string) *Node {
	t.Helper()
	on := network.Host(host)
	args = append(args, "--port", port)
	return startOn(t, on, withLoopback{on, host}, memstore.New(), args...)
}

// mustMeet has a node meet the one on port 7000 of a host.
func mustMeet(t *testing.T, n *Node, host string) {
	t.Helper()
	if err := n.BeginMeeting(t.Context(), host, 7000, 0); err != nil {
		t.Fatal(err)
	}
	time.Sleep(10 * time.Second) // the join ends
}

// startOn starts a node on a host that reaches the others by peers.
func startOn(
	t *testing.T, host *memnet.Host, peers bus.Network, disk persistence.Storage, args ...string,
) *Node {
	t.Helper()
	return startListening(t, host.Listen, peers, disk, append(args, "--protected-mode", "no")...)
}

// startListening starts a node that opens its client ports with listen.
func startListening(
	t *testing.T, listen func(addr string) (net.Listener, error), peers bus.Network,
	disk persistence.Storage, args ...string,
) *Node {
	t.Helper()
	cfg, _, err := config.Parse(args, nil)
	if err != nil {
		t.Fatal(err)
	}
	n, err := Start(Deps{
		Storage: disk, Bus: peers, Listen: listen, Logger: slog.New(slog.DiscardHandler),
	}, config.NewLive(cfg))
	if err != nil {
		t.Fatal(err)
	}
	return n
}

// redis-cli --cluster create was given 127.0.0.1 for its first node, so each of the others has met
// itself there. In the next attempt they take the address from which they reach each other.
func TestLoopbackIsUnlearned(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network, nodes := memnet.New(), map[string]*Node{}
		for _, host := range []string{"10.0.0.1", "10.0.0.2"} {
			n := startWithLoopback(t, network, host, "7000")
			defer n.Kill()
			if err := n.BeginMeeting(t.Context(), "127.0.0.1", 7000, 0); err != nil {
				t.Fatal(err)
			}
			nodes[host] = n
		}
		time.Sleep(10 * time.Second) // their maps get their addresses
		mustMeet(t, nodes["10.0.0.2"], "10.0.0.1")
		m := nodes["10.0.0.1"].Map()
		for host, n := range nodes {
			if known := m.Node(n.Self()); known == nil || known.Host != host {
				t.Errorf("the node on %s is known as %+v", host, known)
			}
		}
	})
}

// withOwnName is the network of a host whose name is "machine-" and its address. As on Debian, that
// name leads to a loopback address there.
type withOwnName struct{ withLoopback }

func (n withOwnName) Dial(ctx context.Context, addr string) (net.Conn, error) {
	time.Sleep(time.Millisecond) // no connection is there at once
	if port, own := strings.CutPrefix(addr, "machine-"+n.host+":"); own {
		time.Sleep(time.Millisecond) // the name is looked up
		addr = "127.0.0.1:" + port
	}
	return n.withLoopback.Dial(ctx, strings.TrimPrefix(addr, "machine-"))
}

func (n withOwnName) HasAddress(host string) bool { return host == n.host || bind.IsLoopback(host) }

// After a power failure one machine is back before the other. Its two nodes reach each other by
// name too, and keep the address at which the other machine can call them.
func TestLoopbackIsNotLearnedByName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hosts, network := []string{"10.0.0.1", "10.0.0.1", "10.0.0.2"}, memnet.New()
		disks := []persistence.Storage{
			memstore.New(), memstore.New(), memstore.New(),
		}
		nodes := make([]*Node, len(hosts))
		start := func(i int) {
			host := network.Host(hosts[i])
			nodes[i] = startOn(t, host, withOwnName{withLoopback{host, hosts[i]}}, disks[i],
				"--port", strconv.Itoa(7000+i), "--cluster-announce-hostname", "machine-"+hosts[i])
			t.Cleanup(nodes[i].Kill)
			time.Sleep(10 * time.Second) // the map gets the address
		}
		check := func(when string) {
			for i, n := range nodes {
				if known := nodes[0].Map().Node(n.Self()); known == nil || known.Host != hosts[i] {
					t.Fatalf("%s, the node on %s is known as %+v", when, hosts[i], known)
				}
			}
		}
		for i := range nodes {
			start(i)
			mustMeet(t, nodes[i], hosts[0])
		}
		check("at first")
		for _, n := range nodes {
			n.Kill()
		}
		for i := range nodes {
			start(i)
		}
		check("after the restart")
	})
}

// A second node on a machine is added by 127.0.0.1 to a cluster that has other machines too.
func TestAddedByLoopback(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New()
		near := startWithLoopback(t, network, "10.0.0.1", "7000")
		defer near.Kill()
		far := startWithLoopback(t, network, "10.0.0.2", "7000")
		defer far.Kill()
		added := startWithLoopback(t, network, "10.0.0.1", "7001")
		defer added.Kill()
		mustMeet(t, far, "10.0.0.1")
		if err := added.BeginMeeting(t.Context(), "127.0.0.1", 7000, 0); err != nil {
			t.Fatal(err)
		}
		time.Sleep(20 * time.Second)
		if known := far.Map().Node(added.Self()); known == nil || known.Host != "10.0.0.1" {
			t.Errorf("it is known as %+v", known)
		}
	})
}

// A node that has to keep its loopback address, as with the redis.conf that is delivered, does not
// get into a cluster that has other machines, whoever is told to meet whom.
func TestBoundToLoopbackStaysOut(t *testing.T) {
	for _, directive := range []string{"--bind", "--cluster-announce-ip"} {
		synctest.Test(t, func(t *testing.T) {
			network := memnet.New()
			near := startWithLoopback(t, network, "10.0.0.1", "7000")
			defer near.Kill()
			far := startWithLoopback(t, network, "10.0.0.2", "7000")
			defer far.Kill()
			added := startWithLoopback(t, network, "10.0.0.1", "7001", directive, "127.0.0.1")
			defer added.Kill()
			mustMeet(t, far, "10.0.0.1")
			err := added.BeginMeeting(t.Context(), "127.0.0.1", 7000, 0)
			if err == nil || !strings.Contains(err.Error(), "set bind or cluster-announce-ip") {
				t.Errorf("%s: MEET answers %v", directive, err)
			}
			_ = near.BeginMeeting(t.Context(), "127.0.0.1", 7001, 0)
			_ = far.BeginMeeting(t.Context(), "10.0.0.1", 7001, 0)
			time.Sleep(20 * time.Second)
			if known := far.Map().Node(added.Self()); known != nil {
				t.Errorf("%s: it has joined as %s", directive, known.BusAddr())
			}
		})
	}
}

// A cluster that was formed by 127.0.0.1 meets a node of another machine.
func TestLoopbackClusterGrows(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New()
		first := startWithLoopback(t, network, "10.0.0.1", "7000")
		defer first.Kill()
		second := startWithLoopback(t, network, "10.0.0.1", "7001")
		defer second.Kill()
		far := startWithLoopback(t, network, "10.0.0.2", "7000")
		defer far.Kill()
		mustMeet(t, second, "127.0.0.1")
		mustMeet(t, second, "10.0.0.2")
		for _, n := range []*Node{first, second} {
			if known := far.Map().Node(n.Self()); known == nil || known.Host != "10.0.0.1" {
				t.Errorf("a node is known as %+v", known)
			}
		}
	})
}

// withOuterName is the network of a host that is in a second network too, 10.1.0.0 beside 10.0.0.0.
// The names of all hosts lead there.
type withOuterName struct{ withLoopback }

func (n withOuterName) Dial(ctx context.Context, addr string) (net.Conn, error) {
	time.Sleep(time.Millisecond) // no connection is there at once
	addr, named := strings.CutPrefix(addr, "machine-")
	c, err := n.withLoopback.Dial(ctx, addr)
	if err != nil || !named {
		return c, err
	}
	time.Sleep(time.Millisecond) // the name is looked up
	return connFrom{c, strings.Replace(n.host, "10.0.", "10.1.", 1)}, nil
}

// The nodes have met in a private network, and their hostnames are those for clients, in another
// one. A restart does not take a node there.
func TestRestartKeepsTheNetwork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network, disk := memnet.New(), memstore.New()
		start := func(host string, disk persistence.Storage) *Node {
			on := network.Host(host)
			n := startOn(t, on, withOuterName{withLoopback{on, host}}, disk,
				"--port", "7000", "--cluster-announce-hostname", "machine-"+host)
			t.Cleanup(n.Kill)
			return n
		}
		first, second := start("10.0.0.1", memstore.New()), start("10.0.0.2", disk)
		mustMeet(t, second, "10.0.0.1")
		second.Kill()
		second = start("10.0.0.2", disk)
		time.Sleep(10 * time.Second) // it tells its peer its address
		known := first.addresses.Newest(first.Map().Node(second.Self()))
		if known.Host != "10.0.0.2" {
			t.Errorf("it is known as %s", known.Host)
		}
	})
}

// withSecondAddress is the network of a host that calls others from one address, and listens for
// them at another one.
type withSecondAddress struct {
	withLoopback
	source string
}

func (n withSecondAddress) Dial(ctx context.Context, addr string) (net.Conn, error) {
	c, err := n.withLoopback.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	return connFrom{c, n.source}, nil
}

func (n withSecondAddress) HasAddress(host string) bool {
	return host == n.source || n.withLoopback.HasAddress(host)
}

// A node does not tell an address at which no client reaches it: neither the one from which its
// machine calls, if bind leaves that out, nor an optional one that the machine lacks.
func TestToldAddressIsListenedOn(t *testing.T) {
	for _, bind := range []string{"127.0.0.1 10.0.0.2", "-10.0.0.9 10.0.0.2"} {
		synctest.Test(t, func(t *testing.T) {
			network := memnet.New()
			first := startWithLoopback(t, network, "10.0.0.1", "7000")
			defer first.Kill()
			on := network.Host("10.0.0.2")
			peers := withSecondAddress{withLoopback{on, "10.0.0.2"}, "10.0.0.8"}
			second := startOn(t, on, peers, memstore.New(), "--port", "7000", "--bind", bind)
			defer second.Kill()
			mustMeet(t, second, "10.0.0.1")
			if known := first.Map().Node(second.Self()); known == nil || known.Host != "10.0.0.2" {
				t.Errorf("bind %s: it is known as %+v", bind, known)
			}
		})
	}
}

// A member that is started with the bind of the delivered redis.conf says why nobody calls it.
func TestMemberBoundToLoopbackWarns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network, disk := memnet.New(), memstore.New()
		far := startWithLoopback(t, network, "10.0.0.2", "7000")
		defer far.Kill()
		on := network.Host("10.0.0.1")
		n := startOn(t, on, on, disk)
		mustMeet(t, n, "10.0.0.2")
		n.Kill()
		cfg, _, err := config.Parse([]string{"--bind", "127.0.0.1"}, nil)
		if err != nil {
			t.Fatal(err)
		}
		var log strings.Builder
		n, err = Start(Deps{
			Storage: disk, Bus: on, Listen: on.Listen, Logger: slog.New(slog.NewTextHandler(&log, nil)),
		}, config.NewLive(cfg))
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(10 * time.Second) // it has looked at its peers by now
		n.Kill()
		if !strings.Contains(log.String(), "set bind or cluster-announce-ip") {
			t.Errorf("the log has no advice:\n%s", &log)
		}
	})
}

// The address that a node announces leads nowhere any more. CONFIG SET gives it the right one,
// although the metadata leader cannot call it until then.
func TestAnnouncedAddressIsCorrected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network, disk := memnet.New(), memstore.New()
		first := startWithLoopback(t, network, "10.0.0.1", "7000")
		defer first.Kill()
		second := startWithLoopback(t, network, "10.0.0.2", "7000")
		defer second.Kill()
		mustMeet(t, second, "10.0.0.1")
		start := func(host string) *Node {
			on := network.Host(host)
			return startOn(t, on, on, disk, "--cluster-announce-ip", "10.0.0.3")
		}
		moved := start("10.0.0.3")
		mustMeet(t, moved, "10.0.0.1")
		moved.Kill()
		moved = start("10.0.0.4")
		defer moved.Kill()
		time.Sleep(time.Minute)
		v := moved.addresses
		err := v.Config.Set([][2]string{{"cluster-announce-ip", "10.0.0.4"}}, config.SetOptions{},
			func(_, next *config.Config) error { return v.Announce(t.Context(), next.Cluster.Announce) })
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(10 * time.Second) // the map gets the address, and the mark is lifted
		if known := first.Map().Node(moved.Self()); known.Failed || known.ClientHost() != "10.0.0.4" {
			t.Errorf("it is known as %+v", known)
		}
	})
}

// A node is all that is left of its cluster, and comes back at another address. No peer tells it
// which one. Clients that are told none stay with the one that they have called.
func TestLoneNodeDoesNotTellALostAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network, disk := memnet.New(), memstore.New()
		start := func(host string) *Node {
			on := network.Host(host)
			n := startOn(t, on, withLoopback{on, host}, disk, "--port", "7000")
			t.Cleanup(n.Kill)
			time.Sleep(10 * time.Second) // the map gets the address
			return n
		}
		n, other := start("10.0.0.1"), startWithLoopback(t, network, "10.0.0.2", "7000")
		defer other.Kill()
		mustMeet(t, n, "10.0.0.2")
		if err := n.membership.Forget(t.Context(), other.Self()); err != nil {
			t.Fatal(err)
		}
		time.Sleep(10 * time.Second) // the other node leaves
		for _, step := range []struct{ host, told string }{{"10.0.0.1", "10.0.0.1"}, {"10.0.0.3", ""}} {
			n.Kill()
			n = start(step.host)
			if told := n.Map().Node(n.Self()).ClientHost(); told != step.told {
				t.Errorf("the node on %s tells clients %q", step.host, told)
			}
		}
	})
}

// A node that has never met another one, and so knows no address of its own, gets other directives.
func TestLoneNodeTellsItsNewDirectives(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		host, disk := memnet.New().Host("10.0.0.1"), memstore.New()
		for _, step := range []struct{ args, told string }{
			{"--port 7000", ":7000"},
			{"--port 7001", ":7001"},
			{"--port 7001 --cluster-announce-ip 192.0.2.1", "192.0.2.1:7001"},
		} {
			n := startOn(t, host, host, disk, strings.Fields(step.args)...)
			time.Sleep(10 * time.Second) // the map gets the address
			me := n.Map().Node(n.Self())
			if told := me.ClientHost() + ":" + strconv.Itoa(me.ClientPort()); told != step.told {
				t.Errorf("with %s the node tells clients %s", step.args, told)
			}
			n.Kill()
		}
	})
}

// A lone node gives its clients no address of a former bind that they cannot call.
func TestLoneNodeLeavesLoopback(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		on, disk := memnet.New().Host("10.0.0.1"), memstore.New()
		for _, step := range []struct{ bind, told string }{
			{"127.0.0.1", "127.0.0.1"}, {"*", ""}, {"10.0.0.1", "10.0.0.1"}, {"127.0.0.1 -10.0.0.2", ""},
		} {
			n := startOn(t, on, withLoopback{on, "10.0.0.1"}, disk, "--port", "7000", "--bind", step.bind)
			time.Sleep(10 * time.Second) // the map gets the address
			if told := n.Map().Node(n.Self()).ClientHost(); told != step.told {
				t.Errorf("with bind %s the node tells clients %q", step.bind, told)
			}
			n.Kill()
		}
	})
}

// renumbered is the network of a host whose address changes from 10.0.0.x to 10.1.0.x when before
// ends. Its connections break then.
type renumbered struct {
	bus.Network
	x      string
	before context.Context
}

func (n renumbered) prefix() string {
	if n.before.Err() == nil {
		return "10.0.0."
	}
	return "10.1.0."
}

func (n renumbered) Dial(ctx context.Context, addr string) (net.Conn, error) {
	rest, ok := strings.CutPrefix(addr, n.prefix())
	if !ok {
		return nil, syscall.EHOSTUNREACH
	}
	c, err := n.Network.Dial(ctx, "10.0.0."+rest)
	if err != nil {
		return nil, err
	}
	if n.before.Err() == nil {
		context.AfterFunc(n.before, func() { _ = c.Close() })
	}
	return connFrom{c, n.prefix() + n.x}, nil
}

func (n renumbered) HasAddress(host string) bool { return host == n.prefix()+n.x }

// All machines get new addresses while their nodes run, and MEET comes before a node has noticed.
func TestMeetRightAfterAllHaveMoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		before, move := context.WithCancel(t.Context())
		defer move()
		network, nodes := memnet.New(), map[string]*Node{}
		for _, x := range []string{"1", "2"} {
			host := network.Host("10.0.0." + x)
			nodes[x] = startOn(t, host, renumbered{host, x, before}, memstore.New(),
				"--port", "7000")
			defer nodes[x].Kill()
		}
		mustMeet(t, nodes["1"], "10.0.0.2")
		synctest.Wait() // the nodes have just checked their addresses
		move()
		mustMeet(t, nodes["1"], "10.1.0.2")
		for x, n := range nodes {
			if known := nodes["1"].Map().Node(n.Self()); known == nil || known.Host != "10.1.0."+x {
				t.Errorf("node %s is known as %+v", x, known)
			}
		}
	})
}

// dualStack is the network of the host 10.0.0.x, which is fd00::x too from the time ready on.
// Before that it calls IPv6 addresses from its link-local one, as Linux does.
type dualStack struct {
	bus.Network
	x     string
	ready time.Time
}

func (n dualStack) Dial(ctx context.Context, addr string) (net.Conn, error) {
	time.Sleep(time.Millisecond) // no connection is there at once
	rest, six := strings.CutPrefix(addr, "[fd00::")
	if !six {
		return n.Network.Dial(ctx, addr)
	}
	time.Sleep(time.Millisecond) // this connection is the last one
	c, err := n.Network.Dial(ctx, "10.0.0."+strings.Replace(rest, "]", "", 1))
	if err != nil {
		return nil, err
	}
	if time.Now().Before(n.ready) {
		return connFrom{c, "fe80::" + n.x}, nil
	}
	return connFrom{c, "fd00::" + n.x}, nil
}

func (n dualStack) HasAddress(host string) bool {
	return host == "10.0.0."+n.x || host == "fe80::"+n.x ||
		host == "fd00::"+n.x && !time.Now().Before(n.ready)
}

// Three nodes meet the first one, and the second one is restarted before or after its machine has
// its IPv6 address. It keeps the address at which the others and its clients reach it.
func TestRestartKeepsAUsableAddress(t *testing.T) {
	for _, tc := range []struct {
		name, bind, prefix string
		late               time.Duration
	}{
		{"link-local", "*", "fd00::", 2 * time.Second},
		{"IPv4 only", "0.0.0.0", "10.0.0.", 0},
		{"both families", "*", "10.0.0.", 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			network, disk := memnet.New(), memstore.New()
			first := startDualStack(t, network, "1", 0, memstore.New())
			second := startDualStack(t, network, "2", 0, disk, "--bind", tc.bind)
			mustMeet(t, second, tc.prefix+"1")
			mustMeet(t, startDualStack(t, network, "3", 0, memstore.New()), "fd00::1")
			second.Kill()
			second = startDualStack(t, network, "2", tc.late, disk, "--bind", tc.bind)
			time.Sleep(10 * time.Second) // it would have told another address by now
			known := first.addresses.Newest(first.Map().Node(second.Self()))
			if known.Host != tc.prefix+"2" || known.Failed {
				t.Errorf("%s: it is known as %+v", tc.name, known)
			}
		})
	}
}

// A machine calls from another of its IPv6 addresses, as when a temporary or a public one is ready
// first. Its node moves only if neither that address nor the peer is in the former subnet.
func TestRestartKeepsTheAddressInASubnet(t *testing.T) {
	for _, tc := range []struct{ former, source, want string }{
		{"fd01::2", "fd01::abc", "fd01::2"},
		{"fd00::2", "2001:db8::2", "fd00::2"},
		{"fd01::2", "fd02::2", "fd02::2"},
	} {
		synctest.Test(t, func(t *testing.T) {
			network, disk := memnet.New(), memstore.New()
			first := startDualStack(t, network, "1", 0, memstore.New())
			mustMeet(t, startDualStack(t, network, "3", 0, memstore.New()), "fd00::1")
			on := network.Host("10.0.0.2")
			peers := withRoutes{dualStack{Network: on}, new(atomic.Pointer[[]string])}
			peers.set(tc.former)
			second := startOn(t, on, peers, disk, "--port", "7000")
			mustMeet(t, second, "fd00::1")
			second.Kill()
			peers.set(tc.source + " " + tc.former)
			second = startOn(t, on, peers, disk, "--port", "7000")
			defer second.Kill()
			time.Sleep(3 * time.Second) // until the former address is ready
			if own := second.addresses.OwnHost(); own != tc.want {
				t.Errorf("calling from %s it takes %s at first", tc.source, own)
			}
			peers.set(tc.want + " " + tc.source + " " + tc.former)
			time.Sleep(10 * time.Second) // it would have told another address by now
			known := first.addresses.Newest(first.Map().Node(second.Self()))
			if known.Host != tc.want {
				t.Errorf("calling from %s it is known as %s", tc.source, known.Host)
			}
		})
	}
}

// A node that listens by IPv4 alone does not join under its IPv6 address.
func TestMeetInTheOtherFamily(t *testing.T) {
	for _, announced := range []string{"", "10.0.0.3"} {
		synctest.Test(t, func(t *testing.T) {
			network := memnet.New()
			first := startDualStack(t, network, "1", 0, memstore.New())
			mustMeet(t, startDualStack(t, network, "2", 0, memstore.New()), "fd00::1")
			n := startDualStack(t, network, "3", 0, memstore.New(),
				"--bind", "0.0.0.0", "--cluster-announce-ip", announced)
			mustMeet(t, n, "fd00::1")
			if known := first.Map().Node(n.Self()); (known != nil) != (announced != "") {
				t.Errorf("announcing %q it is known as %+v", announced, known)
			}
		})
	}
}

func startDualStack(
	t *testing.T, network *memnet.Net, x string, late time.Duration, disk persistence.Storage,
	args ...string,
) *Node {
	t.Helper()
	on := network.Host("10.0.0." + x)
	n := startOn(t, on, dualStack{on, x, time.Now().Add(late)}, disk,
		append(args, "--port", "7000")...)
	t.Cleanup(n.Kill)
	return n
}

// A machine lacks its address for a while. Its node does not stay with the one that it took then.
func TestLostAddressComesBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New()
		first := startWithLoopback(t, network, "10.0.0.1", "7000")
		defer first.Kill()
		on := network.Host("10.0.0.2")
		peers := withRoutes{withLoopback{on, "10.0.0.2"}, new(atomic.Pointer[[]string])}
		peers.set("10.0.0.2 10.9.0.2")
		second := startOn(t, on, peers, memstore.New(), "--port", "7000")
		defer second.Kill()
		mustMeet(t, second, "10.0.0.1")
		for _, want := range []string{"10.9.0.2", "10.0.0.2", "10.9.0.2", "10.0.0.2"} {
			peers.set(want + " 10.9.0.2") // the second interface is always up
			time.Sleep(30 * time.Second)  // it checks its address, and tells a new one
			if got := first.Map().Node(second.Self()).Host; got != want {
				t.Fatalf("it is known as %s, not %s", got, want)
			}
		}
	})
}

// withRoutes is the network of a host whose addresses change. It calls from the first one.
type withRoutes struct {
	bus.Network
	addrs *atomic.Pointer[[]string]
}

func (n withRoutes) set(addrs string) {
	list := strings.Fields(addrs)
	n.addrs.Store(&list)
}

func (n withRoutes) Dial(ctx context.Context, addr string) (net.Conn, error) {
	addrs := *n.addrs.Load()
	if len(addrs) == 0 {
		return nil, syscall.ENETUNREACH
	}
	c, err := n.Network.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	return connFrom{c, addrs[0]}, nil
}

func (n withRoutes) HasAddress(host string) bool { return slices.Contains(*n.addrs.Load(), host) }

// A machine begins with fd00::2. Each step gives it other addresses, or restarts its node, or lets
// time pass. In the end the node is known by the address from which the machine calls.
func TestAddressSettles(t *testing.T) {
	for name, steps := range map[string][]string{
		"back before its route":  {"fd09::2", "30s", "fd09::2 fd00::2", "1m", "fd00::2 fd09::2"},
		"back without a route":   {"fd09::2", "30s", "fd09::2 fd00::2"},
		"back in one subnet":     {"fd00::a", "30s", "fd00::2 fd00::a"},
		"back at a restart":      {"fd00::a", "30s", "fd00::2 fd00::a", "restart"},
		"back after the second":  {"fd09::2", "30s", "", "5s", "fd09::2", "30s", "fd00::2 fd09::2"},
		"back after a third":     {"fd09::2", "30s", "fd08::2", "30s", "fd00::2 fd08::2"},
		"late at a restart":      {"fd09::2", "restart", "30s", "fd00::2 fd09::2"},
		"ready second":           {"", "5s", "fd09::2 fd00::2", "30s", "fd00::2 fd09::2"},
		"renumbered in a subnet": {"fd00::a fd00::2", "restart"},
		"renumbered":             {"fd09::2 fd00::2", "restart"},
	} {
		synctest.Test(t, func(t *testing.T) {
			network, disk := memnet.New(), memstore.New()
			first := startDualStack(t, network, "1", 0, memstore.New())
			mustMeet(t, startDualStack(t, network, "3", 0, memstore.New()), "fd00::1")
			on := network.Host("10.0.0.2")
			peers := withRoutes{dualStack{Network: on}, new(atomic.Pointer[[]string])}
			peers.set("fd00::2")
			n := startOn(t, on, peers, disk, "--port", "7000")
			defer func() { n.Kill() }()
			mustMeet(t, n, "fd00::1")
			for _, step := range append(steps, "30s") {
				if pause, err := time.ParseDuration(step); err == nil {
					time.Sleep(pause) // the node checks its address, and tells a new one
				} else if step == "restart" {
					n.Kill()
					n = startOn(t, on, peers, disk, "--port", "7000")
				} else {
					peers.set(step)
				}
			}
			got, want := first.Map().Node(n.Self()).Host, (*peers.addrs.Load())[0]
			if got != want {
				t.Errorf("%s: it is known as %s, not %s", name, got, want)
			}
		})
	}
}

// A node ends before it has saved the map with its first peer. At the next start it takes itself
// for a lone node, until it has applied its log. It does not stay without an address.
func TestStartWithTheMapOfALoneNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network, disk := memnet.New(), memstore.New()
		on := network.Host("10.0.0.1")
		n := startOn(t, on, withLoopback{on, "10.0.0.1"}, disk, "--port", "7000")
		peer := startWithLoopback(t, network, "10.0.0.1", "7001")
		defer peer.Kill()
		if err := n.addresses.ShowHost(t.Context(), "127.0.0.1:17001"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second) // the map with that address is saved
		alone, _ := disk.LoadConfig()
		if _, err := peer.membership.MeetOnceAsJoiner(t.Context(), "127.0.0.1:17000", nil); err != nil {
			t.Fatal(err)
		}
		time.Sleep(10 * time.Second) // the join ends
		n.Kill()
		disk.Reopen()
		if err := disk.SaveConfig(alone); err != nil {
			t.Fatal(err)
		}
		disk.SetFault(func(_, name string) error {
			if strings.HasPrefix(name, metaraft.StorePrefix) {
				time.Sleep(5 * time.Millisecond) // the log is applied only after the start
			}
			return nil
		})
		n = startOn(t, on, withLoopback{on, "10.0.0.1"}, disk, "--port", "7000")
		defer n.Kill()
		time.Sleep(10 * time.Second) // it would have told another address by now
		if host := peer.Map().Node(n.Self()).Host; host != "127.0.0.1" {
			t.Errorf("the node is known as %q", host)
		}
	})
}

// expecting is a network that keeps what Expect was last told.
type expecting struct {
	bus.Network
	hosts atomic.Value // of []string
}

func (e *expecting) Expect(hosts []string) { e.hosts.Store(hosts) }

// A node has the names of its peers looked up before it needs them.
func TestPeersAreExpected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New()
		first, second := network.Host("10.0.0.1"), network.Host("10.0.0.2")
		told := &expecting{Network: first}
		n := startOn(t, first, told, memstore.New(), "--port", "7000")
		defer n.Kill()
		defer startOn(t, second, second, memstore.New(), "--port", "7000").Kill()
		mustMeet(t, n, "10.0.0.2")
		if hosts, _ := told.hosts.Load().([]string); !slices.Contains(hosts, "10.0.0.2") {
			t.Errorf("expected hosts: %q", hosts)
		}
	})
}
