package standalone

import (
	"bufio"
	"io"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
)

// Each event of each master comes once, under the master's name for it. The cluster port of the
// same node tells only of its own group, as a replica.
func TestNotificationsOfAllMasters(t *testing.T) {
	threeGroups(t, func(t *testing.T, c *sim.Cluster) {
		p, listener, cluster := connect(t, c, 4), connect(t, c, 3), onClusterPort(t, c, 3)
		listener.must("PSUBSCRIBE", "__keyevent@*")
		cluster.must("PSUBSCRIBE", "__keyevent@*")
		connect(t, c, 3).gets("OK", "CONFIG", "SET", "notify-keyspace-events", "E$gx")
		event := func(name, key string) string {
			return "[pmessage __keyevent@* __keyevent@0__:" + name + " " + key + "]"
		}
		for host := range 3 {
			key := keyAt(c, host, "key")
			p.must("SET", key, "1", "PX", "100")
			listener.hears(event("set", key), event("expire", key), event("expired", key))
		}
		own := keyAt(c, 0, "key")
		cluster.hears(event("set", own), event("expire", own), event("del", own))
		p.must("RPUSH", "list", "of another class")
		listener.hearsNothing()
		cluster.hearsNothing()

		simtest.FailOverTo(t, c, 3)
		p.must("SET", own, "1")
		listener.hears(event("set", own))
		listener.hearsNothing()
	})
}

const dropAll = "[message __redis__:invalidate nil]"

func drop(keys ...string) string {
	return "[message __redis__:invalidate [" + strings.Join(keys, " ") + "]]"
}

// tracker returns a client that tracks with some options, and the one that gets its invalidations.
func tracker(t *testing.T, c *sim.Cluster, host int, options ...string) (p, listener plain) {
	t.Helper()
	p, listener = connect(t, c, host), connect(t, c, host)
	id := listener.must("CLIENT", "ID")
	listener.must("SUBSCRIBE", "__redis__:invalidate")
	p.gets("OK", append([]string{"CLIENT", "TRACKING", "ON", "REDIRECT", id}, options...)...)
	return p, listener
}

func TestTrackingKeysOfAllMasters(t *testing.T) {
	threeGroups(t, func(t *testing.T, c *sim.Cluster) {
		writer := connect(t, c, 5)
		for _, host := range []int{0, 3} { // a master and a replica
			p, listener := tracker(t, c, host)
			for owner := range 3 {
				key := keyAt(c, owner, "key")
				p.must("GET", key)
				writer.must("INCR", key)
				writer.must("INCR", key)
				listener.hears(drop(key))
				p.must("EVAL", "return redis.call('GET', KEYS[1])", "1", key)
				simtest.Do(t, c, owner, "INCR", key)
				listener.hears(drop(key))
			}
			listener.hearsNothing()
		}

		far, other := keyAt(c, 1, "far"), keyAt(c, 2, "other")
		p, listener := tracker(t, c, 3, "OPTIN")
		p.must("GET", other)
		p.must("CLIENT", "CACHING", "YES")
		p.must("GET", far)
		writer.must("INCR", other)
		writer.must("INCR", far)
		listener.hears(drop(far))

		_, listener = tracker(t, c, 3, "BCAST", "PREFIX", "far")
		writer.must("INCR", other)
		writer.must("INCR", far)
		listener.hears(drop(far))
		simtest.Do(t, c, 2, "FLUSHALL")
		listener.hears(dropAll)
	})
}

// NOLOOP hides a client's own writes, and not those of a client with the same id on another node.
func TestTrackingWithNoLoop(t *testing.T) {
	threeGroups(t, func(t *testing.T, c *sim.Cluster) {
		const id = 300
		withID := func(open func(*testing.T, *sim.Cluster, int) plain, host int) plain {
			for {
				if p := open(t, c, host); p.must("CLIENT", "ID") == strconv.Itoa(id) {
					return p
				} else {
					p.Close()
				}
			}
		}
		key, p, listener := keyAt(c, 1, "key"), withID(connect, 3), connect(t, c, 3)
		p.must("CLIENT", "TRACKING", "ON", "NOLOOP", "REDIRECT", listener.must("CLIENT", "ID"))
		listener.must("SUBSCRIBE", "__redis__:invalidate")
		for _, twin := range []plain{withID(connect, 5), withID(onClusterPort, 1)} {
			p.must("GET", key)
			p.must("INCR", key)
			listener.hearsNothing()
			twin.must("INCR", key)
			listener.hears(drop(key))
		}
	})
}

// With RESP3 an invalidation follows the value, even if the read's reply takes much longer.
func TestInvalidationFollowsTheValue(t *testing.T) {
	oneGroup(t, func(t *testing.T, c *sim.Cluster) {
		value := strings.Repeat("x", 1<<20)
		simtest.Do(t, c, 0, "SET", "key", value)
		nc, err := c.Dial(t.Context(), c.StandaloneAddr(1))
		if err != nil {
			t.Fatal(err)
		}
		defer nc.Close()
		in := bufio.NewReader(nc)
		_ = nc.SetDeadline(time.Now().Add(patience))
		send := func(text string) { _, _ = io.WriteString(nc, text) }
		send("HELLO 3\r\nCLIENT TRACKING ON\r\n")
		for line := ""; line != "+OK\r\n" && err == nil; {
			line, err = in.ReadString('\n')
		}
		const roundTrip = 40 * time.Millisecond
		c.MoveAway(roundTrip, 1)
		send("GET key\r\n")
		time.Sleep(roundTrip * 3 / 4)
		simtest.Do(t, c, 0, "SET", "key", "new")
		want := "$" + strconv.Itoa(len(value)) + "\r\n" + value + "\r\n" +
			">2\r\n$10\r\ninvalidate\r\n*1\r\n$3\r\nkey\r\n"
		got := make([]byte, len(want))
		if _, err := io.ReadFull(in, got); err != nil || string(got) != want {
			t.Errorf("got %.60q: %v", got, err)
		}
	})
}

// Whatever happens between a read and a write of its key, the client is told to drop the value. And
// afterwards it hears of single keys again.
func TestNoTrackingClientStaysStale(t *testing.T) {
	const proxy, master, replica = 5, 0, 3
	for name, disturb := range map[string]func(t *testing.T, c *sim.Cluster, key string){
		"failover": func(t *testing.T, c *sim.Cluster, _ string) {
			simtest.FailOverTo(t, c, replica)
		},
		"kill":          func(_ *testing.T, c *sim.Cluster, _ string) { c.Kill(master) },
		"silence":       func(_ *testing.T, c *sim.Cluster, _ string) { c.Isolate(master) },
		"proxy cut off": func(_ *testing.T, c *sim.Cluster, _ string) { c.Isolate(proxy) },
		"broken tunnel": func(t *testing.T, c *sim.Cluster, _ string) {
			breakTunnels(t, c, proxy, master)
		},
		"migration": func(t *testing.T, c *sim.Cluster, key string) {
			moveSlot(t, c, key, master, 1)
		},
	} {
		t.Run(name, func(t *testing.T) {
			threeGroups(t, func(t *testing.T, c *sim.Cluster) {
				key, writer := keyAt(c, master, "key"), connect(t, c, 4)
				p, listener := tracker(t, c, proxy)
				p.gets("nil", "GET", key)
				disturb(t, c, key)
				writer.gets("1", "INCR", key)
				if got := show(listener.Next(2 * time.Second)); got != dropAll && got != drop(key) {
					t.Fatalf("the client keeps its value: %s", got)
				}

				c.Net.HealAll()
				if c.Node(master) == nil {
					simtest.Restart(t, c, master)
				}
				simtest.Settled(t, c)
				time.Sleep(5 * time.Second)
				for got := show(listener.Do("PING")); got != "[pong ]"; {
					got = listener.next()
				}
				p.gets("1", "GET", key)
				listener.hearsNothing()
				writer.gets("2", "INCR", key)
				listener.hears(drop(key))
			})
		})
	}
}
