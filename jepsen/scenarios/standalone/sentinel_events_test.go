package standalone

import (
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/slotmap"
)

// What the Sentinel port lists and publishes, word for word, as client libraries read it.

// replicaName is the name under which a host is listed as a replica.
func replicaName(c *sim.Cluster, host int) string {
	return net.JoinHostPort(c.IP(host), strconv.Itoa(sim.StandalonePort))
}

// withNewestSentinels is withSentinels at the level that lists replicas.
func withNewestSentinels(t *testing.T, f func(t *testing.T, c *sim.Cluster), args ...string) {
	t.Helper()
	withSentinels(t, func(t *testing.T, c *sim.Cluster) {
		simtest.UntilLevel(t, c, slotmap.NewestLevel)
		f(t, c)
	}, args...)
}

// awaitAnswer waits until a Sentinel port's answer to a subcommand has the text.
func awaitAnswer(t *testing.T, c *sim.Cluster, host int, subcommand, text string) {
	t.Helper()
	p := connectSentinel(t, c, host)
	simtest.Await(t, subcommand+" has "+text, func() bool {
		return strings.Contains(p.must("SENTINEL", subcommand, "mymaster"), text)
	})
}

// The events of a failover and of the former master's return have the words of Redis' Sentinel.
func TestSentinelEvents(t *testing.T) {
	withNewestSentinels(t, func(t *testing.T, c *sim.Cluster) {
		p := connectSentinel(t, c, 1)
		p.must("PSUBSCRIBE", "*")
		hears := func(events ...string) {
			t.Helper()
			for _, e := range events {
				p.hears("[pmessage * " + e + "]")
			}
			p.hearsNothing()
		}
		id := simtest.KillUntilFailed(t, c, 0)
		old, now := hostAndPort(c, 0), hostAndPort(c, namedBy(t, c, 1))
		replica := fmt.Sprintf("slave %s %s @ mymaster %s", replicaName(c, 0), old, now)
		sentinel := fmt.Sprintf("sentinel %s %s %s @ mymaster %s", id, c.IP(0), sentinelPort, now)
		hears("+sdown master mymaster "+old, "+odown master mymaster "+old+" #quorum 2/2",
			"+switch-master mymaster "+old+" "+now, "+slave "+replica, "+sdown "+replica,
			"+sdown "+sentinel)
		simtest.Start(t, c, 0)
		hears("-sdown "+replica, "-sdown "+sentinel)
	})
}

// The other standalone ports are listed as replicas, under all words for that.
func TestSentinelListsReplicas(t *testing.T) {
	withNewestSentinels(t, func(t *testing.T, c *sim.Cluster) {
		p := connectSentinel(t, c, 0)
		entry := func(host int, flags, link string) string {
			return fmt.Sprintf("[name %s ip %s port %d runid %s flags %s down-after-milliseconds 1000 "+
				"role-reported slave master-link-status %s master-host %s master-port %[3]d "+
				"slave-priority 100]",
				replicaName(c, host), c.IP(host), sim.StandalonePort, c.ID(host), flags, link, c.IP(0))
		}
		lists := func(entries ...string) {
			t.Helper()
			awaitAnswer(t, c, 0, "MASTER", fmt.Sprint("num-slaves ", len(entries)))
			got := p.must("SENTINEL", "REPLICAS", "mymaster")
			missing := func(e string) bool { return !strings.Contains(got, e) }
			if slices.ContainsFunc(entries, missing) || strings.Count(got, "runid") != len(entries) {
				t.Errorf("got %s, want %s", got, entries)
			}
		}
		lists(entry(1, "slave", "ok"), entry(2, "slave", "ok"))
		for valkey, redis := range map[string]string{
			"REPLICAS x": "SLAVES x", "PRIMARY x": "MASTER x", "PRIMARIES": "MASTERS",
			"GET-PRIMARY-ADDR-BY-NAME x": "GET-MASTER-ADDR-BY-NAME x",
		} {
			p.gets(p.must(strings.Fields("SENTINEL "+redis)...), strings.Fields("SENTINEL "+valkey)...)
		}
		p.refused("is not supported", "SENTINEL", "IS-PRIMARY-DOWN-BY-ADDR", "a", "1", "0", "*")

		down := entry(2, "s_down,slave,disconnected s-down-time 0", "err")
		simtest.Do(t, c, 1, "CONFIG", "SET", "replica-announced", "no")
		simtest.KillUntilFailed(t, c, 2)
		lists(down)
	}, "--cluster-node-timeout", "1000")
}

// Jedis asks for its name, subscribes, and ignores messages with other names. go-redis does the
// same on two connections. Only the newest names are kept.
func TestSentinelAnnouncesNamesThatWereAskedFor(t *testing.T) {
	withSentinels(t, func(t *testing.T, c *sim.Cluster) {
		const kept = 64
		p := connectSentinel(t, c, 1)
		for i := range kept + 1 {
			p.must("SENTINEL", "GET-MASTER-ADDR-BY-NAME", fmt.Sprint("name", i))
		}
		p.must("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "two words")
		p.must("SUBSCRIBE", "+switch-master")
		other := listen(t, c, 1)
		simtest.KillUntilFailed(t, c, 0)
		master := c.MasterSoon("key")
		for _, listener := range []plain{p, other} {
			listener.hears("[message " + switchMessage(c, "mymaster", 0, master))
			for i := range kept {
				listener.hears("[message " + switchMessage(c, fmt.Sprint("name", i+1), 0, master))
			}
			listener.hearsNothing()
		}
	})
}

// All nodes tell what a node announces. Its clients stay connected, so they hear of no switch.
func TestSentinelTellsAnnouncedAddress(t *testing.T) {
	withNewestSentinels(t, func(t *testing.T, c *sim.Cluster) {
		listener := listen(t, c, 1)
		for _, host := range []int{0, 2} {
			simtest.Do(t, c, host, "CONFIG", "SET", "replica-announce-ip", "db.example",
				"replica-announce-port", fmt.Sprint(100+host),
				"sentinel-announce-port", fmt.Sprint(200+host))
		}
		awaitAnswer(t, c, 1, "GET-MASTER-ADDR-BY-NAME", "[db.example 100]")
		awaitAnswer(t, c, 1, "REPLICAS", "ip db.example port 102")
		awaitAnswer(t, c, 1, "SENTINELS", "ip db.example port 202")
		listener.hearsNothing()
	})
}

// A node that is back before it is marked as failed stays named. If it has another address by then,
// that is announced.
func TestSentinelFollowsMovedNode(t *testing.T) {
	withNewestSentinels(t, func(t *testing.T, c *sim.Cluster) {
		listener, old := listen(t, c, 1), hostAndPort(c, 0)
		kill := func() {
			c.Isolate(0) // or its goroutines would have another node named as they end
			c.Kill(0)
			c.Net.HealAll()
		}
		kill()
		simtest.Start(t, c, 0)
		listener.hearsNothing()

		kill()
		simtest.MoveAll(t, c, 0)
		listener.hears(fmt.Sprintf("[message +switch-master mymaster %s %s]", old, hostAndPort(c, 0)))

		kill()
		c.Hosts[0].Args = slices.Concat(c.Hosts[0].Args, []string{"--replica-announce-port", "100"})
		simtest.Restart(t, c, 0)
		listener.hears(fmt.Sprintf("[message +switch-master mymaster %s %s 100]",
			hostAndPort(c, 0), c.IP(0)))
		listener.hearsNothing()
	}, "--cluster-node-timeout", "15000")
}
