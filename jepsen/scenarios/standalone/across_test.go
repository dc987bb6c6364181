package standalone

import (
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
)

// across runs f with a key of each of three groups, and a client at a replica.
func across(t *testing.T, f func(t *testing.T, c *sim.Cluster, p plain, a, b, d string)) {
	t.Helper()
	threeGroups(t, func(t *testing.T, c *sim.Cluster) {
		f(t, c, connect(t, c, 5), keyAt(c, 0, "a"), keyAt(c, 1, "b"), keyAt(c, 2, "d"))
		simtest.Verify(t, c)
	})
}

// exec runs commands as a transaction, and shows the reply.
func (p plain) exec(lines ...string) string {
	p.t.Helper()
	p.must("MULTI")
	for _, line := range lines {
		p.must(strings.Fields(line)...)
	}
	return show(p.Do("EXEC"))
}

// coordinated adds up a counter of INFO over all nodes that run.
func coordinated(c *sim.Cluster, name string) (sum int) {
	for host := range 6 {
		_, rest, _ := strings.Cut(c.Call(host, "INFO", "forwarding").Value.String(), name+":")
		line, _, _ := strings.Cut(rest, "\r")
		n, _ := strconv.Atoi(line)
		sum += n
	}
	return sum
}

func TestTransactionsAcrossMasters(t *testing.T) {
	across(t, func(t *testing.T, c *sim.Cluster, p plain, a, b, d string) {
		other := connect(t, c, 1)
		p.gets("OK", "MSET", a, "1", b, "2")
		for _, step := range []struct{ before, want string }{
			{"PING", "[2 PONG 1 [2 2 1]]"}, {"INCR " + b, "nil"}, {"DEL " + d, "nil"},
			{"EVAL redis.call('SET',KEYS[1],1)redis.call('DEL',KEYS[1]) 1 " + d, "nil"},
		} {
			p.must("WATCH", b, d)
			other.must(strings.Fields(step.before)...)
			if got := p.exec("INCR "+a, "PING", "INCR "+d, "MGET "+a+" "+b+" "+d); got != step.want {
				t.Errorf("after %s: %s", step.before, got)
			}
		}
		if got := p.exec("LPUSH "+a+" x", "INCR "+b); !strings.HasSuffix(got, "value 4]") {
			t.Errorf("an error stops the transaction: %s", got)
		}
		onClusterPort(t, c, 1).gets("4", "GET", b)
	})
}

// An op above a limit has no effect, and takes no other with it.
func TestLimitsAcrossMasters(t *testing.T) {
	across(t, func(t *testing.T, c *sim.Cluster, p plain, a, b, d string) {
		long := strings.Repeat("x", 9<<20)
		p.gets("OK", "SET", a, long)
		replies := p.Pipeline([]string{"MSET", b, "1", d, "1"}, []string{"RENAME", a, b},
			[]string{"MSET", b, long, d, long}, []string{"MGET", b, d})
		for i, want := range []string{"OK", "8 MiB", "16 MiB", "[1 1]"} {
			if got := show(replies[i]); !strings.Contains(got, want) {
				t.Errorf("reply %d is %.200s, want %s", i, got, want)
			}
		}
		p.refused("hash tag", "COPY", a, d, "REPLACE")
		delayAll(c, time.Millisecond)
		takesAtMost(t, 1500*time.Millisecond, func() {
			p.refused("1 second", "EVAL",
				"while true do redis.pcall('INCR', KEYS[1]) redis.pcall('INCR', KEYS[2]) end", "2", b, d)
		})

		simtest.Do(t, c, 0, "CONFIG", "SET", "maxmemory", "8mb")
		simtest.Await(t, "OOM", func() bool { return c.Call(0, "APPEND", a, "").Err != nil })
		p.refused("OOM", "MSET", a, "2", b, "2")
		if got := p.exec("INCR "+b, "APPEND "+a+" x"); !strings.HasPrefix(got, "-EXECABORT") {
			t.Errorf("without memory: %s", got)
		}
		p.gets("[1 1]", "MGET", b, d)
		p.gets("2", "DEL", a, b)
	})
}

// Between long lists only elements travel.
func TestMoveBetweenLongLists(t *testing.T) {
	across(t, func(t *testing.T, c *sim.Cluster, p plain, _, b, d string) {
		const fill = "for i = 1, 200 do redis.call('RPUSH', KEYS[1], unpack(ARGV)) end"
		elements := strings.Fields(strings.Repeat("element ", 5000))
		p.must(append([]string{"EVAL", fill, "1", b}, elements...)...)
		p.must(append([]string{"EVAL", fill, "1", d}, elements...)...)
		p.gets("element", "RPOPLPUSH", d, b)
		sent := func() (bytes int) {
			for from := range 3 {
				for to := range 3 {
					for _, tunnel := range c.Tunnels(from, to) {
						bytes += tunnel.Bytes()
					}
				}
			}
			return bytes
		}
		before := sent()
		p.gets("element", "RPOPLPUSH", b, d)
		p.gets("1000000", "LLEN", b)
		if bytes := sent() - before; bytes <= 0 || bytes >= 4<<10 {
			t.Errorf("the masters have sent each other %d bytes", bytes)
		}
	})
}

func TestBlockingAcrossMasters(t *testing.T) {
	across(t, func(t *testing.T, c *sim.Cluster, p plain, a, b, d string) {
		first, second, third := connect(t, c, 0), connect(t, c, 4), connect(t, c, 2)
		first.begin("BRPOP", a, b, d, "0")
		second.begin("BLMOVE", b, a, "RIGHT", "LEFT", "0")
		third.begin("BZPOPMIN", b, d, "0")
		p.gets("1", "ZADD", d, "1", "m")
		third.hears("[" + d + " m 1]")
		p.gets("3", "LPUSH", b, "1", "2", "3")
		first.hears("[" + b + " 1]")
		second.hears("2")
		p.gets("["+a+" 2]", "BLPOP", d, a, b, "0")
		takesAtMost(t, 1100*time.Millisecond, func() { p.gets("nil", "BLPOP", a, d, "1") })

		id := first.must("CLIENT", "ID")
		first.begin("BLPOP", a, d, "0")
		second.begin("BLPOP", a, d, "0")
		connect(t, c, 0).gets("1", "CLIENT", "UNBLOCK", id)
		first.hears("nil")
		second.Close()
		simtest.Await(t, "nobody waits", func() bool { return coordinated(c, "blocked_clients") == 0 })
		p.gets("1", "RPUSH", d, "stays")
		time.Sleep(time.Second)
		p.gets("1", "LLEN", d)
	})
}

// Waits outlast a migration and the loss of each master, and cost nothing meanwhile.
func TestWaitsAcrossMastersOutlastFaults(t *testing.T) {
	for victim := range 3 {
		across(t, func(t *testing.T, c *sim.Cluster, p plain, a, b, d string) {
			s, u := keyAt(c, 0, "s"), keyAt(c, 1, "u")
			p.must("XADD", u, "1", "old", "v")
			popper, reader := connect(t, c, 3), connect(t, c, 4)
			popper.begin("BLPOP", a, b, d, "0")
			reader.begin("XREAD", "BLOCK", "0", "STREAMS", s, u, "$", "$")
			before := coordinated(c, "cross_batches")
			time.Sleep(5 * time.Second)
			if n := coordinated(c, "cross_batches") - before; n > 0 {
				t.Errorf("%d batches while nothing happens", n)
			}
			moveSlot(t, c, b, 1, 2)
			c.Kill(victim)
			p.gets("1", "RPUSH", b, "v")
			p.must("XADD", u, "2", "new", "v")
			popper.hears("[" + b + " v]")
			reader.hears("[[" + u + " [[2-0 [new v]]]]]")
			simtest.Start(t, c, victim)
		})
	}
}

// A pipeline over all masters is a batch or two, unless the anchor is away.
func TestScatteredPipeline(t *testing.T) {
	threeGroups(t, func(t *testing.T, c *sim.Cluster) {
		var keys []string
		anchor := 0
		for host := range 3 {
			if sim.GroupOf(c, host) == c.Node(0).Map().Anchor() {
				anchor = host
			} else {
				keys = append(keys, keyAt(c, host, "k"))
			}
		}
		proxy := (anchor + 1) % 3
		p, done := connect(t, c, proxy), 0
		count := func() {
			var all [][]string
			for i := range 100 {
				all = append(all, []string{"INCR", keys[i%2]})
			}
			for i, r := range p.Pipeline(all...) {
				if want := strconv.Itoa(done + i/2 + 1); show(r) != want {
					t.Fatalf("reply %d is %s, want %s", i, show(r), want)
				}
			}
			done += 50
		}
		count()
		before := forwarded(c, proxy, "sent")
		if count(); forwarded(c, proxy, "sent")-before > 3 {
			t.Errorf("%d pieces", forwarded(c, proxy, "sent")-before)
		}
		p.gets("[100 100]", "MGET", keys[0], keys[1]) // so the batch is settled
		group := c.Node(0).Map().Anchor()
		for host := range 6 {
			if id := c.ID(host); slices.Contains(c.Node(proxy).Map().Group(group).Members, id) {
				c.Kill(host)
			}
		}
		time.Sleep(time.Second)
		takesAtMost(t, 5*time.Second, count)
	})
}

// Only the link to the anchor is cut, so a master learns the outcome through another node.
func TestOutcomeThroughAnotherNode(t *testing.T) {
	simtest.Simulate(t, 3, 3, func(t *testing.T, c *sim.Cluster) {
		masters := simtest.AnchorAndOthers(c)
		key := keyAt(c, masters[1], "k")
		simtest.SetUnsettled(t, c, masters[0], masters[1], keyAt(c, masters[0], "own"), key)
		takesAtMost(t, 4*time.Second, func() { onClusterPort(t, c, masters[1]).gets("new", "GET", key) })
	}, sim.Standalone()...)
}
