package standalone

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/resp/client"
)

const sentinelPort = "26379"

// withSentinels is oneGroup with Sentinel ports, all of which name host 0.
func withSentinels(t *testing.T, f func(t *testing.T, c *sim.Cluster), args ...string) {
	t.Helper()
	oneGroup(t, func(t *testing.T, c *sim.Cluster) {
		awaitNamed(t, c, 0, 0, 1, 2)
		f(t, c)
	}, append([]string{"--sentinel-port", sentinelPort}, args...)...)
}

func connectSentinel(t *testing.T, c *sim.Cluster, host int) plain {
	t.Helper()
	conn, err := client.Open(context.Background(), c.Dial,
		net.JoinHostPort(c.Name(host), sentinelPort), patience)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(conn.Close)
	return plain{conn, t}
}

// hostAndPort is how a Sentinel writes the standalone port of a host.
func hostAndPort(c *sim.Cluster, host int) string {
	return c.IP(host) + " " + strconv.Itoa(sim.StandalonePort)
}

// namedBy returns the host that a Sentinel port names; -1 for none, or if it hangs up.
func namedBy(t *testing.T, c *sim.Cluster, sentinel int) int {
	t.Helper()
	p := connectSentinel(t, c, sentinel)
	defer p.Close()
	reply := p.Do("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster")
	if client.Broken(reply) {
		return -1
	}
	got := show(reply)
	for host := range c.Hosts {
		if got == "["+hostAndPort(c, host)+"]" {
			return host
		}
	}
	if got != "nil" {
		t.Fatalf("host %d names %s", sentinel, got)
	}
	return -1
}

func awaitNamed(t *testing.T, c *sim.Cluster, host int, sentinels ...int) {
	t.Helper()
	simtest.Await(t, fmt.Sprintf("hosts %v name host %d", sentinels, host), func() bool {
		return !slices.ContainsFunc(sentinels, func(s int) bool { return namedBy(t, c, s) != host })
	})
}

func switchMessage(c *sim.Cluster, name string, from, to int) string {
	return fmt.Sprintf("+switch-master %s %s %s]", name, hostAndPort(c, from), hostAndPort(c, to))
}

// listen subscribes to +switch-master.
func listen(t *testing.T, c *sim.Cluster, host int) plain {
	t.Helper()
	p := connectSentinel(t, c, host)
	p.gets("[subscribe +switch-master 1]", "SUBSCRIBE", "+switch-master")
	return p
}

// When the named node dies, the others name the new master and announce it under each name.
func TestSentinelFollowsKilledMaster(t *testing.T) {
	withSentinels(t, func(t *testing.T, c *sim.Cluster) {
		byChannel, byPattern := listen(t, c, 1), connectSentinel(t, c, 2)
		byPattern.must("PSUBSCRIBE", "*master")
		simtest.KillUntilFailed(t, c, 0)
		master := c.MasterSoon("key")
		for _, name := range []string{"mymaster", "b"} {
			want := switchMessage(c, name, 0, master)
			if got := byChannel.next(); got != "[message "+want {
				t.Errorf("got %s, want %s", got, want)
			}
			if got := byPattern.next(); got != "[pmessage *master "+want {
				t.Errorf("got %s, want %s", got, want)
			}
		}
		down := fmt.Sprintf("ip %s port %s runid %s flags s_down", c.IP(0), sentinelPort, c.ID(0))
		got := connectSentinel(t, c, 1).must("SENTINEL", "SENTINELS", "a")
		if !strings.Contains(got, down) || strings.Count(got, "runid") != 2 {
			t.Errorf("the other Sentinels: %s", got)
		}
		simtest.Start(t, c, 0)
		awaitNamed(t, c, master, 0, 1, 2)
	}, "--sentinel-master-names", "mymaster", "b")
}

// Clients drop their connections at +switch-master, so a living node stays named whoever is the
// master. A node that restarts names it too.
func TestSentinelKeepsLivingNode(t *testing.T) {
	withSentinels(t, func(t *testing.T, c *sim.Cluster) {
		listener := listen(t, c, 2)
		simtest.HandOver(t, c, 1)
		simtest.KillUntilFailed(t, c, 1)
		simtest.Start(t, c, 1)
		simtest.HandOver(t, c, 1)
		awaitNamed(t, c, 0, 0, 1, 2)
		listener.gets("[pong ]", "PING") // a message would come first
	})
}

// A node that stops has another one named at once, without waiting to be marked as failed.
func TestSentinelLeavesStoppingNode(t *testing.T) {
	withSentinels(t, func(t *testing.T, c *sim.Cluster) {
		c.Stop(0)
		began := time.Now()
		awaitNamed(t, c, c.MasterSoon("key"), 1, 2)
		if took := time.Since(began); took > time.Second {
			t.Errorf("another node is named after %v", took)
		}
	}, "--cluster-node-timeout", "5000")
}

// hangsUp fails the test unless the port closes the connection at the command, without a reply.
func (p plain) hangsUp(words ...string) {
	p.t.Helper()
	takesAtMost(p.t, time.Second, func() {
		if r := p.Do(words...); !client.Broken(r) {
			p.t.Errorf("%v: got %s, want a closed connection", words, show(r))
		}
	})
}

// A node that is cut off closes the connections of its Sentinel port, at any command that a client
// may begin with, and those of its subscribers.
func TestCutOffSentinel(t *testing.T) {
	withSentinels(t, func(t *testing.T, c *sim.Cluster) {
		listener := listen(t, c, 0)
		simtest.IsolateUntilFailed(t, c, 0, 1)
		awaitNamed(t, c, -1, 0)
		listener.hangsUp("PING")
		for _, line := range []string{
			"HELLO 3", "PING", "AUTH secret", "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster",
			"SENTINEL MASTERS", "SENTINEL REPLICAS mymaster", "SUBSCRIBE +switch-master",
		} {
			connectSentinel(t, c, 0).hangsUp(strings.Fields(line)...)
		}
		p := connectSentinel(t, c, 0)
		p.refused("NOQUORUM", "SENTINEL", "CKQUORUM", "mymaster")
		if got := p.must("INFO"); !strings.Contains(got, "status=sdown") {
			t.Errorf("INFO: %s", got)
		}
		master := namedBy(t, c, 1)
		c.Net.HealAll()
		awaitNamed(t, c, master, 0, 1, 2)
	})
}

// A client that has moved on would leave a living node if the former one announced the switch after
// a short cut.
func TestSentinelAnnouncesNothingLate(t *testing.T) {
	withSentinels(t, func(t *testing.T, c *sim.Cluster) {
		listener := listen(t, c, 0)
		simtest.IsolateUntilFailed(t, c, 0, 1)
		listener.gets("[pong ]", "PING") // it does not count as cut off yet
		c.Net.HealAll()
		awaitNamed(t, c, namedBy(t, c, 1), 0, 1, 2)
		time.Sleep(time.Second)
		listener.hangsUp("PING")
	}, "--cluster-node-timeout", "5000")
}

// The map with which a node starts may name a node that clients have left.
func TestStartedSentinelWaitsForTheLeadersMap(t *testing.T) {
	withSentinels(t, func(t *testing.T, c *sim.Cluster) {
		simtest.KillUntilFailed(t, c, 0)
		master := namedBy(t, c, 1)
		c.Isolate(0)
		simtest.Restart(t, c, 0)
		connectSentinel(t, c, 0).hangsUp("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster")
		c.Net.HealAll()
		simtest.Await(t, "an answer", func() bool {
			named := namedBy(t, c, 0)
			if named == 0 {
				t.Fatal("the node names itself")
			}
			return named == master
		})
	})
}

// The port needs no password, and gives no data and changes nothing even with one.
func TestSentinelPortOnlyTellsAddresses(t *testing.T) {
	withSentinels(t, func(t *testing.T, c *sim.Cluster) {
		admin := simtest.ConnectTo(t, c, 0)
		simtest.Do(t, c, 0, "ACL", "SETUSER", "admin", "on", ">secret", "~*", "&*", "+@all")
		if _, err := admin.Ask("AUTH", "admin", "secret"); err != nil {
			t.Fatal(err)
		}
		listener := listen(t, c, 0)
		if _, err := admin.Ask("ACL", "SETUSER", "default", "off", "-@all", "resetchannels"); err != nil {
			t.Fatal(err)
		}
		connect(t, c, 0).refused("NOAUTH", "PING")

		p := connectSentinel(t, c, 0)
		p.gets("[sentinel [mymaster]]", "ROLE")
		p.gets("OK", "CLIENT", "SETINFO", "LIB-NAME", "test")
		p.gets(string(c.ID(0)), "SENTINEL", "MYID")
		if got := p.must("HELLO", "2"); !strings.Contains(got, "mode sentinel") {
			t.Errorf("HELLO: %s", got)
		}
		if got := p.must("INFO"); !strings.Contains(got, "master0:name=mymaster,status=ok") ||
			strings.Contains(got, "config_file") {
			t.Errorf("INFO: %s", got)
		}
		p.gets("OK", "AUTH", "of-the-old-sentinels")
		p.gets("OK", "AUTH", "nobody", "wrong")
		p.must("HELLO", "2", "AUTH", "admin", "wrong")
		p.gets("OK", "AUTH", "admin", "secret")
		for _, line := range []string{
			"GET a", "SET a b", "GET", "MULTI", "EXEC", "EVAL return 0", "PUBLISH +switch-master x",
			"SSUBSCRIBE a", "MONITOR", "CONFIG GET *", "CLIENT LIST", "CLIENT KILL ID 1", "ACL LIST",
			"CLUSTER NODES", "SHUTDOWN", "SYNC", "RESET", "NONSENSE",
		} {
			p.refused("ERR unknown command", strings.Fields(line)...)
		}
		p.refused("SENTINEL FAILOVER is not supported", "SENTINEL", "FAILOVER", "mymaster")
		p.refused("wrong number", "SENTINEL", "MASTER")
		p.refused("wrong number", "SENTINEL")
		p.refused("unknown subcommand", "SENTINEL", "NONSENSE")
		p.refused("allows 32", "SUBSCRIBE", strings.Repeat("x", 257))
		for i := range 32 {
			p.must("PSUBSCRIBE", strconv.Itoa(i))
		}
		p.refused("allows 32", "SUBSCRIBE", "more")
		p.refused("only (P|S)SUBSCRIBE", "SENTINEL", "MASTERS")

		if list, err := admin.Ask("CLIENT", "LIST"); strings.Count(list.String(), "user=admin") != 1 {
			t.Errorf("AUTH on the Sentinel port has logged a client in: %v, %v", list, err)
		}
		if _, err := admin.Ask("SENTINEL", "MASTERS"); err == nil {
			t.Error("the cluster port knows SENTINEL")
		}
		if n, err := admin.Ask("PUBLISH", "+switch-master", "forged"); err != nil || n.String() != "0" {
			t.Errorf("PUBLISH: %v, %v", n, err)
		}
		listener.gets("[pong ]", "PING") // a message would come first
	})
}
