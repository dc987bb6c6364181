package proc

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/redoubtdb/redoubt/jepsen/tier"
	"github.com/redoubtdb/redoubt/resp/client"
)

// Clusters behind the kernel's NAT. The nodes and this process are inside, in machineNet. One more
// machine is the gateway: it has publicIP on a link to a machine outside, and forwards ports of
// that address to the nodes. No route leads from outside to a node, or from this process to
// publicIP, so a client that is told the other side's address fails.

const (
	publicNet = "198.51.100."
	publicIP  = publicNet + "200"

	keyOfSlot0 = "{06S}"
)

// require ends the test at an error.
func require(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// natCluster is a cluster behind a gateway.
type natCluster struct {
	*Cluster
	t                *testing.T
	machines         *Machines
	gateway, outside int // among the machines
}

// behindNAT prepares n nodes, none of which runs, and a gateway that forwards nothing yet.
func behindNAT(t *testing.T, n int) *natCluster {
	t.Helper()
	m, err := NewMachines(n+1, 1)
	require(t, err)
	c, err := NewOn(m, serverBinary(t), t.TempDir(), "--protected-mode", "no")
	require(t, err)
	c.nodes = c.nodes[:n]
	closeWithTest(t, c, m)
	space, err := newSpace()
	require(t, err)
	m.spaces = append(m.spaces, space)
	nat := &natCluster{Cluster: c, t: t, machines: m, gateway: n, outside: n + 1}
	require(t, m.On(nat.gateway, func() error {
		return os.WriteFile("/proc/sys/net/ipv4/ip_forward", []byte("1"), 0)
	}))
	require(t, m.On(nat.gateway, func() error {
		return ip(fmt.Sprintf("link add name public type veth peer name public netns /proc/%d/fd/%d",
			os.Getpid(), space.Fd()), "addr add "+publicIP+"/24 dev public", "link set public up")
	}))
	// The switch goes by the last byte of an address, so it takes replies to this one to the gateway.
	outsideIP := publicNet + strings.TrimPrefix(m.Addr(nat.gateway), machineNet)
	require(t, m.On(nat.outside, func() error {
		return ip("addr add "+outsideIP+"/24 dev public", "link set public up")
	}))
	for i := range n {
		require(t, m.On(i, func() error { return ip("route add " + outsideIP + " dev net0") }))
	}
	return nat
}

// onNAT is onMachines for a test that needs NAT.
func onNAT(t *testing.T, test func(t *testing.T)) {
	t.Helper()
	tier.Need(t, "nft")
	probe := exec.Command("unshare", "--map-root-user", "--net", "sh", "-c",
		"ip link add name one type veth peer name two && nft -f -")
	probe.Stdin = strings.NewReader(forwarding(1, machineNet+"1:1", true))
	if out, err := probe.CombinedOutput(); err != nil {
		t.Skipf("no NAT in network namespaces here: %v: %s", err, out)
	}
	onMachines(t, test)
}

// forwarding returns the rules that lead a port of publicIP to addr. If they hide clients, the node
// sees the gateway's address in place of theirs, as with Docker's proxy.
func forwarding(port int, addr string, hide bool) string {
	rules := fmt.Sprintf(`add table ip nat
		add chain ip nat before { type nat hook prerouting priority -100; }
		add chain ip nat after { type nat hook postrouting priority 100; }
		add rule ip nat before ip daddr %s tcp dport %d dnat to %s
		`, publicIP, port, addr)
	if host, _, _ := net.SplitHostPort(addr); hide {
		rules += "add rule ip nat after ip daddr " + host + " masquerade\n"
	}
	return rules
}

// forward gives the gateway the rules of forwarding.
func (c *natCluster) forward(port int, addr string, hide bool) {
	c.t.Helper()
	cmd := exec.Command("nft", "-f", "-")
	cmd.Stdin = strings.NewReader(forwarding(port, addr, hide))
	if out, err := c.runOn(c.gateway, cmd); err != nil {
		c.t.Fatalf("nft: %v\n%s", err, out)
	}
}

// runOn runs a program on a machine, and returns its output.
func (c *natCluster) runOn(machine int, cmd *exec.Cmd) (out string, err error) {
	err = c.machines.On(machine, func() error {
		b, err := cmd.CombinedOutput()
		out = strings.TrimSpace(string(b))
		return err
	})
	return out, err
}

func (c *natCluster) dialFromOutside(ctx context.Context, addr string) (net.Conn, error) {
	return c.machines.Dial(ctx, c.outside, addr)
}

// side is where clients are.
type side struct {
	name    string
	network string // how the addresses begin that they reach
	addr    func(node int) string
	cli     func(args ...string) (string, error)
}

// on runs redis-cli -c with a command, at a node.
func (s side) on(node int, words ...string) (string, error) {
	host, port, _ := net.SplitHostPort(s.addr(node))
	return s.cli(append([]string{"-c", "-h", host, "-p", port}, words...)...)
}

// Cluster clients inside and outside write at the same time, through a failover, and an operator
// outside moves slots. The gateway hides clients from every second node.
func TestClusterClientsBehindNAT(t *testing.T) { onNAT(t, clusterClientsBehindNAT) }

func clusterClientsBehindNAT(t *testing.T) {
	const firstPublicPort, sentinelPublicPort = 8001, 26379
	c := behindNAT(t, 6)
	c.Standalone, c.Sentinel = true, true
	for i, p := range c.nodes {
		c.forward(firstPublicPort+i, c.Addr(i), i%2 == 0)
		p.args = append(p.args, "--cluster-announce-client-ipv4", publicIP,
			"--cluster-announce-client-port", strconv.Itoa(firstPublicPort+i),
			"--cluster-inside-networks", machineNet+"0/24", "!"+c.machines.Addr(c.gateway))
	}
	c.forward(sentinelPublicPort, c.SentinelAddr(1), false)
	require(t, c.Form(1))
	inside := side{"inside", machineNet, c.Addr, c.CLI}
	outside := side{"outside", publicNet,
		func(node int) string { return fmt.Sprint(publicIP, ":", firstPublicPort+node) },
		func(args ...string) (string, error) {
			return c.runOn(c.outside, CLICommand(t.Context(), args...))
		}}
	for _, pair := range [][2]side{{inside, outside}, {outside, inside}} {
		here, there := pair[0], pair[1]
		across := side{addr: there.addr, cli: here.cli}
		if out, _ := across.on(0, "PING"); !strings.Contains(out, "unreachable") {
			t.Fatalf("from %s, an address for %s answers %q", here.name, there.name, out)
		}
		for i := range c.Len() {
			eventually(t, fmt.Sprintf("node %d tells all addresses for %s", i, here.name), func() bool {
				slots, _ := here.on(i, "CLUSTER", "SLOTS")
				return strings.Count(slots, here.network) == c.Len()
			})
		}
		out, _ := here.cli("--cluster", "check", here.addr(1))
		contains(t, "--cluster check from "+here.name, out, agreed, covered, "1 slaves")
	}
	for addr, s := range map[string]side{
		c.SentinelAddr(1): inside, fmt.Sprint(publicIP, ":", sentinelPublicPort): outside,
	} {
		s.addr = func(int) string { return addr }
		eventually(t, "Sentinel names an address for "+s.name, func() bool {
			out, _ := s.on(1, "SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster")
			return strings.HasPrefix(out, s.network)
		})
	}
	killed := masterOfSlot0(t, c.Cluster)
	writeThroughFailover(t, c.Cluster, killed, inside, outside)

	require(t, c.Start(killed))
	settle(t, c.Cluster)
	if out, _ := inside.on(1, "SET", keyOfSlot0, "moved"); out != "OK" {
		t.Fatal(out)
	}
	out, err := outside.cli("--cluster", "reshard", outside.addr(1), "--cluster-slots", "1",
		"--cluster-from", c.Call(masterOfSlot0(t, c.Cluster), "CLUSTER", "MYID").Value.String(),
		"--cluster-to", c.Call(1, "CLUSTER", "MYID").Value.String(), "--cluster-yes")
	if err != nil {
		t.Fatalf("reshard from outside: %v\n%s", err, out)
	}
	eventually(t, "the slot has moved with its key", func() bool {
		return c.Call(1, "GET", keyOfSlot0).Value.String() == "moved"
	})
}

// masterOfSlot0 returns the node that serves slot 0.
func masterOfSlot0(t *testing.T, c *Cluster) int {
	t.Helper()
	for i := range c.Len() {
		if c.Call(i, "EXISTS", keyOfSlot0).Err == nil {
			return i
		}
	}
	t.Fatal("nobody serves slot 0")
	return 0
}

// writeThroughFailover has a client on each side count up a key of each master, while one is
// killed. They ask nodes 1 and 2 in turn, and follow their redirections.
func writeThroughFailover(t *testing.T, c *Cluster, master int, sides ...side) {
	tags := []string{"{b}", "{c}", "{a}"} // of the three masters
	counts := make([]atomic.Int64, len(sides)*len(tags))
	ctx, stop := context.WithCancel(t.Context())
	var clients sync.WaitGroup
	defer clients.Wait()
	defer stop()
	for i, s := range sides {
		clients.Go(func() {
			for n := 0; ctx.Err() == nil; n++ {
				key, count := tags[n%len(tags)]+s.name, &counts[i*len(tags)+n%len(tags)]
				out, _ := s.on(1+n%2, "INCR", key)
				switch value, err := strconv.ParseInt(out, 10, 64); {
				case strings.Contains(out, "unreachable"), err == nil && value <= count.Load():
					t.Errorf("from %s, INCR %s after %d: %s", s.name, key, count.Load(), out)
					return
				case err == nil:
					count.Store(value)
				}
			}
		})
	}
	allGoOn := func(when string) {
		for i := range counts {
			before := counts[i].Load()
			eventually(t, fmt.Sprintf("%s, the client %s writes %s", when, sides[i/len(tags)].name,
				tags[i%len(tags)]), func() bool { return counts[i].Load() > before+2 })
		}
	}
	allGoOn("at first")
	require(t, c.Signal(master, syscall.SIGKILL))
	allGoOn("after the failover")
}

// A plain client outside needs one forwarded standalone port, and no announced address. On one
// connection it writes to all masters, and does not notice that one is killed.
func TestPlainClientBehindNAT(t *testing.T) { onNAT(t, plainClientBehindNAT) }

func plainClientBehindNAT(t *testing.T) {
	c := behindNAT(t, 4)
	c.Standalone = true
	require(t, c.FormGroups(2))
	c.forward(6379, c.StandaloneAddr(3), true)
	conn, err := client.Open(t.Context(), c.dialFromOutside, publicIP+":6379", clientTimeout*4)
	require(t, err)
	defer conn.Close()
	for round := 1; round <= 20; round++ {
		if round == 10 {
			require(t, c.Signal(masterOfSlot0(t, c.Cluster), syscall.SIGKILL))
		}
		for _, key := range []string{"b", "a"} { // of the two masters
			if r := conn.Do("INCR", key); r.Err != nil || r.Value.Integer() != round {
				t.Fatalf("INCR %s number %d: %s, %v", key, round, r.Value, r.Err)
			}
		}
	}
}
